//! Rebalance: which replicas of a settled total are worth moving, where nothing has to move.
//!
//! Owns: the gain of a move. A cluster's *part* is what it would have if the total were divided from scratch; a move
//! gains the percent of their parts by which the one cluster was fuller than the other one will be. A move to a more
//! preferred cluster gains [`PREFERRED`]; each of the last `n` replicas in a cluster that an `Aggregated` total does
//! not need gains `100 / n`.
//!
//! The best move is made first, one at a time, as long as it gains more than it costs: so stopping after some moves and
//! going on later leads to the same result, and a second rebalance moves nothing. Must never: violate the bounds, the
//! minimums or the spread, or touch a cluster that gets nothing new.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::integer::{Count, Slot, Task, keeps, weights};
use crate::{
    eligibility::rules::Tier,
    model::{Timestamp, Uid, application::Division},
};

/// Gain of a replica that moves to an earlier group of the policy, or to a more preferred cluster, in percent.
const PREFERRED: i128 = 100;
/// The cost if the policy states none, in percent.
const COST: u32 = 10;
/// If the policy does not bound moves, one in so many replicas of a total moves at once.
const PART_AT_ONCE: u32 = 5;
/// Thousandths of a percent.
const SCALE: i128 = 1_000;
const FAR: i128 = i64::MAX as i128;
/// Clusters that are tried for each replica that has to go.
const TRIED_MAX: usize = 8;

/// Whether replicas that could stay move if it is worth it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Rebalance {
    #[default]
    No,
    /// An earlier rebalance is not complete: until then nothing more moves.
    UnderWay,
    /// Only totals whose policy has a period for it.
    Periodic,
    /// A user asked for it.
    Asked,
    /// All moves that would follow, for a preview.
    Whole,
}

/// Limits of the moves of one decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    /// Percent.
    pub cost: u32,
    pub most: u32,
}

impl Rebalance {
    pub fn is_no(&self) -> bool {
        *self == Self::No
    }
}

impl Terms {
    pub fn new(cost: Option<u32>, max_moves: Option<u32>, wanted: u32, whole: bool) -> Self {
        let at_once = max_moves.unwrap_or_else(|| wanted.div_ceil(PART_AT_ONCE));
        Self { cost: cost.unwrap_or(COST), most: if whole { wanted } else { at_once } }
    }
}

/// The next rebalance after `now`, one in every `period_seconds`. The periods of different Applications do not begin at
/// the same time.
pub fn next(application: &Uid, period_seconds: u32, now: Timestamp) -> Timestamp {
    let period = i64::from(period_seconds.max(1)) * 1000;
    let digest = crate::model::Digest::of(application.as_str().as_bytes()).to_string();
    let offset = digest.bytes().fold(0i64, |sum, byte| (sum * 31 + i64::from(byte)) % period);
    let since = (now.millis() - offset).rem_euclid(period);
    Timestamp::from_millis(now.millis() - since + period)
}

/// The shares after all moves that are worth it; `shares` is an answer to the task.
pub fn rebalance(task: &Task<'_>, shares: &[u32], terms: &Terms) -> Vec<u32> {
    let (mut shares, weights) = (shares.to_vec(), weights(task.slots));
    let mut left = terms.most;
    while left > 0 {
        let balance = Balance { task, weights: &weights, shares: &shares, cost: i128::from(terms.cost) * SCALE };
        let Some(moved) = balance.best(left) else { break };
        left -= moved.replicas;
        shares[moved.from] -= moved.replicas;
        shares[moved.to] += moved.replicas;
    }
    shares
}

/// The shares without surplus replicas: while a rebalance is under way, these are the ones that its moves replace.
/// `None` if the constraints would not hold.
pub fn without_surplus(task: &Task<'_>, terms: &Terms) -> Option<Vec<u32>> {
    let cost = i128::from(terms.cost) * SCALE;
    let (mut shares, weights) = (task.slots.iter().map(|slot| slot.kept).collect::<Vec<_>>(), weights(task.slots));
    let runs: u64 = shares.iter().map(|&share| u64::from(share)).sum();
    let mut over = u32::try_from(runs.saturating_sub(task.wanted.into())).ok()?;
    while over > 0 {
        let order = Balance { task, weights: &weights, shares: &shares, cost }.fullest_first();
        // One replica, or all, if a minimum allows nothing between.
        let go = |from: usize| {
            let (share, min) = (shares[from], task.slots[from].min);
            if share > min || share == 1 { Some(1) } else { Some(share).filter(|&share| share <= over) }
        };
        let steps: Vec<(usize, u32)> =
            order.into_iter().filter_map(|from| Some((from, go(from)?))).take(TRIED_MAX).collect();
        // A replica that would move back at once, or that the constraints need, is not one that a move replaces.
        let stays_away = |(from, replicas): &&(usize, u32)| {
            let mut shares = shares.clone();
            shares[*from] -= replicas;
            let balance = Balance { task, weights: &weights, shares: &shares, cost };
            (over > *replicas || balance.hold(&shares)) && balance.best(terms.most).is_none_or(|next| next.to != *from)
        };
        let &(from, replicas) = steps.iter().find(stays_away).or(steps.first())?;
        shares[from] -= replicas;
        over -= replicas;
    }
    let balance = Balance { task, weights: &weights, shares: &shares, cost };
    let enough = |(slot, &share): (&Slot, &u32)| share == 0 || share >= slot.min;
    (balance.hold(&shares) && task.slots.iter().zip(&shares).all(enough)).then_some(shares)
}

/// Clusters that share a weight, by its number; a cluster with its own weight is a set by itself.
type Sets = BTreeMap<(Option<u16>, usize), Vec<usize>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shift {
    /// For all its replicas together.
    gain: i128,
    from: usize,
    to: usize,
    replicas: u32,
}

struct Balance<'a> {
    task: &'a Task<'a>,
    weights: &'a [u64],
    shares: &'a [u32],
    /// Of one replica.
    cost: i128,
}

impl Balance<'_> {
    fn best(&self, most: u32) -> Option<Shift> {
        let preferred = self.preferred(most);
        preferred.or_else(|| match self.task.division {
            Division::Aggregated => self.gathered(most),
            Division::FreeCapacity | Division::Weighted => self.between_sets(most).or_else(|| self.levelled(most)),
        })
    }

    /// Clusters that may lose a replica; the next one would move from the first.
    fn fullest_first(&self) -> Vec<usize> {
        let mut sources = self.sources();
        if self.task.division == Division::Aggregated {
            sources.sort_by_key(|&place| (Reverse(self.wish(place)), self.shares[place], Reverse(place)));
            return sources;
        }
        let set = |place: usize| (self.task.slots[place].shared, self.task.slots[place].shared.map_or(place, |_| 0));
        let mut sets: BTreeMap<(Option<u16>, usize), (u64, u64)> = BTreeMap::new();
        for place in (0..self.shares.len()).filter(|&place| self.is_open(place)) {
            let sum = sets.entry(set(place)).or_default();
            *sum = (sum.0 + u64::from(self.shares[place]), sum.1 + self.votes(place));
        }
        let fullness = |place: usize| sets.get(&set(place)).map(|&(share, votes)| fullness(share, votes, (1, 1)));
        let rank = |&place: &usize| (Reverse(self.wish(place)), Reverse((fullness(place), self.shares[place])), place);
        sources.sort_by_cached_key(rank);
        sources
    }

    /// Whether a cluster may lose or get a replica.
    fn is_open(&self, place: usize) -> bool {
        let slot = &self.task.slots[place];
        !slot.pinned && !slot.moves_away
    }

    fn free(&self, place: usize) -> u32 {
        self.task.slots[place].high().saturating_sub(self.shares[place])
    }

    fn wish(&self, place: usize) -> Tier {
        self.task.slots[place].tier.wished()
    }

    fn sources(&self) -> Vec<usize> {
        (0..self.shares.len()).filter(|&place| self.is_open(place) && self.shares[place] > 0).collect()
    }

    fn targets(&self) -> Vec<usize> {
        (0..self.shares.len()).filter(|&place| self.is_open(place) && self.free(place) > 0).collect()
    }

    /// A move from the least preferred cluster to the most preferred one.
    fn preferred(&self, most: u32) -> Option<Shift> {
        if self.cost >= PREFERRED * SCALE {
            return None;
        }
        let (mut sources, mut targets) = (self.sources(), self.targets());
        sources.sort_by_key(|&place| Reverse(self.wish(place)));
        targets.sort_by_key(|&place| (self.wish(place), self.turn(place), place));
        for &from in &sources {
            let better = targets.iter().take_while(|&&to| self.wish(to) < self.wish(from));
            let shift = |&to: &usize| self.block(from, to, most).map(|replicas| (to, replicas));
            if let Some((to, replicas)) = better.filter(|&&to| to != from).find_map(shift) {
                return Some(Shift { gain: PREFERRED * SCALE * i128::from(replicas), from, to, replicas });
            }
        }
        None
    }

    /// Among equally preferred clusters, the smallest value gets the next replica.
    fn turn(&self, place: usize) -> i128 {
        let (share, votes) = (i128::from(self.shares[place]), i128::from(self.votes(place)));
        match (self.task.division, votes) {
            (Division::Aggregated, _) => -share,
            (_, 0) => FAR,
            (_, votes) => (share + 1) * FAR / i128::from(u32::MAX) / votes,
        }
    }

    /// If clusters share a weight: a move from the set that is fullest by its weight to the emptiest one, from the
    /// cluster with most replicas to the one with fewest.
    fn between_sets(&self, most: u32) -> Option<Shift> {
        let open: Vec<usize> = (0..self.shares.len()).filter(|&place| self.is_open(place)).collect();
        if most == 0 || open.iter().all(|&place| self.task.slots[place].shared.is_none()) {
            return None;
        }
        let mut tiers: BTreeMap<Tier, Sets> = BTreeMap::new();
        for place in open {
            let shared = self.task.slots[place].shared;
            let set = (shared, shared.map_or(place, |_| 0));
            tiers.entry(self.wish(place)).or_default().entry(set).or_default().push(place);
        }
        tiers.values().filter_map(|sets| self.between(sets.values())).max()
    }

    fn between<'s>(&self, sets: impl Iterator<Item = &'s Vec<usize>>) -> Option<Shift> {
        let add = |sum: (u64, u64), next: (u64, u64)| (sum.0 + next.0, sum.1 + next.1);
        let each = |&place: &usize| (u64::from(self.shares[place]), self.votes(place));
        let sets: Vec<(&Vec<usize>, (u64, u64))> =
            sets.map(|places| (places, places.iter().map(each).fold((0, 0), add))).collect();
        let all = sets.iter().map(|(_, sum)| *sum).fold((0, 0), add);
        let from = sets.iter().filter_map(|(places, (share, votes))| {
            let holders = places.iter().copied().filter(|&place| self.shares[place] > 0);
            Some((fullness(*share, *votes, all), holders.max_by_key(|&place| (self.shares[place], place))?))
        });
        let to = sets.iter().filter_map(|(places, (share, votes))| {
            let takers = places.iter().copied().filter(|&place| self.free(place) > 0);
            Some((fullness(share + 1, *votes, all), takers.min_by_key(|&place| (self.shares[place], place))?))
        });
        let ((full, from), (empty, to)) = (from.max()?, to.min()?);
        let gain = full - empty;
        (from != to && gain > self.cost && self.holds(from, to, 1)).then_some(Shift { gain, from, to, replicas: 1 })
    }

    /// A move from the fullest cluster to the emptiest, among those that share a weight, if any do.
    fn levelled(&self, most: u32) -> Option<Shift> {
        let (sources, targets) = (self.sources(), self.targets());
        let class = |place: usize| (self.wish(place), self.task.slots[place].shared);
        let mut sums: BTreeMap<(Tier, Option<u16>), (u64, u64)> = BTreeMap::new();
        for place in (0..self.shares.len()).filter(|&place| self.is_open(place)) {
            let sum = sums.entry(class(place)).or_default();
            *sum = (sum.0 + u64::from(self.shares[place]), sum.1 + self.votes(place));
        }
        let mut best: Option<Shift> = None;
        for (like, sum) in &sums {
            let of_class = |places: &[usize]| -> Vec<usize> {
                places.iter().copied().filter(|&place| class(place) == *like).collect()
            };
            let (mut from, mut to) = (of_class(&sources), of_class(&targets));
            from.sort_by_cached_key(|&place| (-self.fullness(place, self.shares[place], *sum), place));
            to.sort_by_cached_key(|&place| (self.fullness(place, self.shares[place] + 1, *sum), place));
            for &source in &from {
                for &target in to.iter().filter(|&&target| target != source) {
                    let single = self.fullness(source, self.shares[source], *sum)
                        - self.fullness(target, self.shares[target] + 1, *sum);
                    // Later targets are no emptier, and more replicas at once gain less each.
                    if single <= self.cost || best.is_some_and(|best| best.gain >= single) {
                        break;
                    }
                    let Some(replicas) = self.block(source, target, most) else { continue };
                    let gain = self.gain(source, target, replicas, *sum);
                    if gain > self.cost * i128::from(replicas) {
                        let shift = Shift { gain: gain / i128::from(replicas), from: source, to: target, replicas };
                        best = best.into_iter().chain([shift]).max_by_key(|shift| (shift.gain, -(shift.from as i128)));
                        break;
                    }
                }
            }
        }
        best
    }

    /// The votes by which a cluster's part is measured.
    fn votes(&self, place: usize) -> u64 {
        match self.task.division {
            Division::Weighted => self.weights[place],
            _ => self.task.slots[place].high().into(),
        }
    }

    /// How full a cluster is with `share` replicas, relative to its part.
    fn fullness(&self, place: usize, share: u32, sum: (u64, u64)) -> i128 {
        fullness(share.into(), self.votes(place), sum)
    }

    fn gain(&self, from: usize, to: usize, replicas: u32, sum: (u64, u64)) -> i128 {
        let left = (0..replicas).map(|gone| self.fullness(from, self.shares[from] - gone, sum));
        let come = (1..=replicas).map(|more| self.fullness(to, self.shares[to] + more, sum));
        left.sum::<i128>() - come.sum::<i128>()
    }

    /// A move from the cluster with the fewest replicas to the one with most, if the others can take all of them.
    fn gathered(&self, most: u32) -> Option<Shift> {
        let mut holders = self.sources();
        holders.sort_by_key(|&place| (self.shares[place], Reverse(place)));
        for &from in &holders {
            let share = self.shares[from];
            let others = holders.iter().rev().copied().filter(|&to| to != from && self.wish(to) == self.wish(from));
            let takers: Vec<usize> = others.filter(|&to| self.free(to) > 0).collect();
            let room: u64 = takers.iter().map(|&to| u64::from(self.free(to))).sum();
            if 100 * SCALE <= self.cost * i128::from(share) || room < u64::from(share) || !self.can_empty(from, &takers)
            {
                continue;
            }
            let Some(to) = takers.into_iter().next() else { continue };
            let replicas = share.min(self.free(to)).min(most);
            if self.holds(from, to, replicas) {
                return Some(Shift { gain: 100 * SCALE / i128::from(share), from, to, replicas });
            }
        }
        None
    }

    /// Whether the constraints hold once the cluster is empty.
    fn can_empty(&self, from: usize, takers: &[usize]) -> bool {
        let mut shares = self.shares.to_vec();
        let mut left = std::mem::take(&mut shares[from]);
        for &to in takers {
            let part = left.min(self.free(to));
            shares[to] += part;
            left -= part;
        }
        left == 0 && self.hold(&shares)
    }

    /// How many replicas move at once: one, or what a minimum requires at either end; `None` if none may.
    fn block(&self, from: usize, to: usize, most: u32) -> Option<u32> {
        let few = self.task.slots[to].min.saturating_sub(self.shares[to]).max(1);
        let fits = |&replicas: &u32| {
            replicas <= most
                && replicas <= self.shares[from]
                && replicas <= self.free(to)
                && self.holds(from, to, replicas)
        };
        [few, self.shares[from].max(few)].into_iter().find(fits)
    }

    fn holds(&self, from: usize, to: usize, replicas: u32) -> bool {
        let mut shares = self.shares.to_vec();
        shares[from] -= replicas;
        shares[to] += replicas;
        let enough = |place: usize| shares[place] == 0 || shares[place] >= self.task.slots[place].min;
        enough(from) && enough(to) && self.hold(&shares)
    }

    fn hold(&self, shares: &[u32]) -> bool {
        self.task.counts.iter().all(|count: &Count| keeps(count, self.task, shares, |_| false))
    }
}

/// How full a cluster is with `share` replicas of a total, relative to its part of all votes, in thousandths of a
/// percent.
fn fullness(share: u64, own: u64, (total, votes): (u64, u64)) -> i128 {
    let own = i128::from(own) * i128::from(total);
    match own {
        0 if share == 0 => 0,
        0 => FAR,
        own => (i128::from(share) * i128::from(votes) * 100 * SCALE / own).min(FAR),
    }
}

#[cfg(test)]
mod tests;
