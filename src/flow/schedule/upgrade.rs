//! Upgrade: which clusters take the new revision, and which keep an older one.
//!
//! An edit is made in place: a cluster takes it if all that it runs fits with its new demand. If it does not, the
//! cluster gives up as many replicas as it has to, provided that these fit elsewhere, and takes the revision once they
//! have left. Otherwise it keeps its revision and says which room it lacks; other clusters do not wait for it.
//!
//! An Application that runs in one cluster gives that up as a whole, unless it may have data there. One that runs in
//! full in several clusters gives up none of them. Where nothing of it is healthy, it takes every edit at once, and pods
//! that find no node are reported in the words of the member's scheduler.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::{Decision, Eviction, Problem, Solution, Turns, explain::misfit, solver};
use crate::{
    capacity::Room,
    eligibility::{
        Candidate, Fleet,
        fleet::Id,
        policies::{Policies, Spread},
    },
    model::{
        Demand, Report, Timestamp, Uid,
        placement::{Refusal, Row, Why},
        revision::RenderedComponent,
    },
    observe::Reported,
};

/// Clusters named in one sentence; the refusals name all of them.
const NAMED_MAX: usize = 3;
/// Choices of clusters that are tried for one decision; each costs as much as the decision itself.
const TRIES_MAX: usize = 32;
/// The workload for which such replicas make room, in words.
const NEXT: &str = "its next revision";

/// What a cluster does that keeps an older revision.
#[derive(Debug, Clone, PartialEq)]
pub struct Keeps {
    /// The revision that it keeps, and the room that it lacks.
    pub why: Why,
    /// Component → how many of its replicas there fit with their new demand. Only components of which not all do.
    pub fits: BTreeMap<String, u32>,
    /// Component → replicas that leave to make room for the next revision.
    pub yields: BTreeMap<String, Eviction>,
}

/// What an edit means for the clusters that run older revisions.
#[derive(Default)]
pub struct Upgrade<'a> {
    /// Rooms of clusters that take the revision, with the new demand of all that they run.
    pub rooms: BTreeMap<Id, Room>,
    kept: BTreeMap<Id, Kept<'a>>,
    /// All clusters take it together, or none does.
    is_whole: bool,
}

/// A cluster that keeps its revision.
struct Kept<'a> {
    components: &'a [RenderedComponent],
    why: Why,
    fits: BTreeMap<&'a str, u32>,
    /// Replicas that do not fit.
    over: u32,
    state: State,
    /// Nothing leaves the cluster for the edit: a full copy cannot shrink, and data would stay behind.
    is_bound: bool,
}

/// State of the replicas that do not all fit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// None of them is healthy: ending them costs nothing.
    Broken,
    Serves,
    /// The agent does not respond, so nothing there changes.
    Silent,
}

/// A component with different demands in two revisions.
struct Edited<'a> {
    old: &'a RenderedComponent,
    new: &'a RenderedComponent,
    spread: Spread,
}

/// Decides; each cluster takes the revision, makes room for it, or keeps the one it has, in this order of preference.
pub fn decide(fleet: &mut Fleet, problem: &Problem) -> Decision {
    let decision = decide_once(fleet, problem);
    let Some(turns) = problem.turns.as_ref().filter(|turns| turns.stable.is_some() && !problem.lost.is_empty()) else {
        return decision;
    };
    // Stand-ins run an unproven revision only if they fit nowhere else.
    let turns = Some(Turns { spares_candidates: true, ..turns.clone() });
    let spared = decide_once(fleet, &Problem { turns, ..problem.clone() });
    if runs_no_less(&spared, &decision) { spared } else { decision }
}

/// Clusters that cannot take the revision in place.
pub fn short_of_room(fleet: &Fleet, problem: &Problem) -> BTreeSet<Uid> {
    Upgrade::of(fleet, problem).kept.keys().map(|&id| fleet.uid(id).clone()).collect()
}

fn decide_once(fleet: &mut Fleet, problem: &Problem) -> Decision {
    fleet.settle();
    let upgrade = Upgrade::of(fleet, problem);
    let broken: BTreeSet<Id> = upgrade.able(State::Broken).collect();
    let decision = upgrade.decide(fleet, problem, &broken);
    let mut able: Vec<Id> = upgrade.able(State::Serves).collect();
    able.sort_by_key(|id| (upgrade.kept[id].over, *id));
    // As many clusters make room at once as their replicas fit elsewhere; first those that have least to give up. If
    // not even the first one can, the others are tried one by one.
    let mut together = able.len();
    for _ in 0..TRIES_MAX.min(2 * able.len()) {
        let yielding = broken.iter().chain(able.iter().take(together)).copied().collect();
        let tried = upgrade.decide(fleet, problem, &yielding);
        if runs_no_less(&tried, &decision) {
            return tried;
        }
        if together == 1 {
            able.remove(0);
        }
        together = (together / 2).max(1);
        if able.is_empty() {
            break;
        }
    }
    decision
}

fn runs_no_less(decision: &Decision, than: &Decision) -> bool {
    let placed: BTreeMap<&String, u64> = replicas(decision);
    decision.unplaced.keys().all(|name| than.unplaced.contains_key(name))
        && replicas(than).iter().all(|(name, before)| placed.get(name).is_some_and(|placed| placed >= before))
}

/// Component → replicas in all clusters, or copies of a component that has no replicas.
fn replicas(decision: &Decision) -> BTreeMap<&String, u64> {
    let mut sums = BTreeMap::new();
    for (name, share) in decision.shares.values().flatten() {
        *sums.entry(name).or_default() += share.replicas.map_or(1, u64::from);
    }
    sums
}

impl<'a> Upgrade<'a> {
    fn of(fleet: &Fleet, problem: &'a Problem) -> Self {
        let mut upgrade = Self::default();
        let older = |row: &&Row| problem.running.revisions.contains_key(&row.revision);
        let rows: Vec<&Row> = problem.previous.iter().flat_map(|placement| &placement.rows).filter(older).collect();
        let Some(policies) = Policies::read(&problem.policies).ok().filter(|_| !rows.is_empty()) else {
            return upgrade;
        };
        let mut edited: BTreeMap<&str, Vec<Edited<'a>>> = BTreeMap::new();
        for row in &rows {
            edited.entry(&row.revision).or_insert_with(|| edits(problem, &policies, row));
        }
        let present = rows.iter().filter_map(|row| {
            let id = fleet.id(&row.cluster).filter(|&id| !fleet.at(id).deleting)?;
            Some((id, *row))
        });
        let present: Vec<(Id, &Row)> = present.collect();
        for &(id, row) in &present {
            let here = edited[row.revision.as_str()].iter().filter(|edit| row.components.contains_key(&edit.new.name));
            let here: Vec<&Edited<'a>> = here.collect();
            if here.is_empty() {
                continue;
            }
            let report = problem.reports.get(&row.cluster).map(AsRef::as_ref).filter(|_| !fleet.at(id).silent);
            match refit(fleet.at(id).room.as_ref(), (row, report), &here) {
                Fit { room, short } if short.is_empty() => drop(room.map(|room| upgrade.rooms.insert(id, room))),
                Fit { short, .. } => {
                    drop(upgrade.kept.insert(id, Kept::of(fleet.at(id), (row, report), problem, short)))
                }
            }
        }
        upgrade.is_whole = policies.all_or_nothing();
        if !upgrade.kept.is_empty() && upgrade.is_whole {
            upgrade.keep_all(problem, &present);
        }
        let has_turn = |id: &Id| problem.waits_with(fleet.uid(*id)).is_none();
        upgrade.rooms.retain(|id, _| has_turn(id));
        upgrade.kept.retain(|id, _| has_turn(id));
        upgrade
    }

    /// An edit that is all or nothing waits until every cluster can take it.
    fn keep_all(&mut self, problem: &'a Problem, rows: &[(Id, &Row)]) {
        self.rooms.clear();
        for &(id, row) in rows {
            let kept = || Kept {
                components: &problem.running.revisions[&row.revision],
                why: Why::KeepsRevision {
                    revision: row.revision.clone(),
                    detail: "the policy is all or nothing, and other clusters lack room".into(),
                },
                fits: BTreeMap::new(),
                over: 0,
                state: State::Serves,
                is_bound: true,
            };
            self.kept.entry(id).or_insert_with(kept);
        }
    }

    /// Clusters in this state that could give up replicas for their next revision. None if all clusters take it
    /// together: replicas would only move back and forth.
    fn able(&self, state: State) -> impl Iterator<Item = Id> {
        let may_give_up = move |kept: &Kept<'_>| kept.state == state && kept.over > 0 && !kept.is_bound;
        let kept = self.kept.iter().filter(move |(_, kept)| may_give_up(kept) && !self.is_whole);
        kept.map(|(&id, _)| id)
    }

    /// A component as a cluster is to run it. `None` if the revision that the cluster keeps does not have it.
    pub fn asked(&self, id: Id, component: &'a RenderedComponent) -> Option<&'a RenderedComponent> {
        match self.kept.get(&id) {
            Some(kept) => kept.components.iter().find(|known| known.name == component.name),
            None => Some(component),
        }
    }

    /// Clusters that keep an older revision, each with the reason.
    pub fn kept(&self) -> impl Iterator<Item = (Id, &Why)> {
        self.kept.iter().map(|(&id, kept)| (id, &kept.why))
    }

    /// Decides, with the clusters `yielding` giving up what does not fit there.
    fn decide(&self, fleet: &mut Fleet, problem: &Problem, yielding: &BTreeSet<Id>) -> Decision {
        let keeps = |(&id, kept): (&Id, &Kept<'_>)| {
            let yields = if yielding.contains(&id) { kept.yields(problem.now) } else { BTreeMap::new() };
            let fits = kept.fits.iter().map(|(name, fits)| ((*name).to_owned(), *fits)).collect();
            (id, Keeps { why: kept.why.clone(), fits, yields })
        };
        let kept: BTreeMap<Id, Keeps> = self.kept.iter().map(keeps).collect();
        let mut problem = Cow::Borrowed(problem);
        for (&id, keeps) in kept.iter().filter(|(_, keeps)| !keeps.yields.is_empty()) {
            add(problem.to_mut().evictions.entry(fleet.uid(id).clone()).or_default(), &keeps.yields);
        }
        Decision { kept, ..solver::decide(fleet, &problem, self) }
    }
}

impl Solution {
    /// Reports for each cluster that keeps its revision which room it lacks.
    pub(super) fn explain_kept(&mut self, fleet: &Fleet) {
        let mut told: BTreeMap<&String, Vec<String>> = BTreeMap::new();
        let refusals = &mut self.refusals;
        for (cluster, keeps) in self.kept.iter().filter(|(_, keeps)| keeps.yields.is_empty()) {
            let cluster_name = fleet.get(cluster).map(|known| known.name.clone()).unwrap_or_default();
            let here = self.shares.get(cluster);
            let short = keeps.fits.keys().filter(|name| here.is_some_and(|shares| shares.contains_key(*name)));
            for component in short {
                told.entry(component).or_default().push(format!("{cluster_name} {}", keeps.why));
                let (cluster, component, why) = (cluster.clone(), component.clone(), keeps.why.clone());
                refusals.push(Refusal { cluster, cluster_name: cluster_name.clone(), component, why });
            }
        }
        for (component, clusters) in told {
            let more = match clusters.len().saturating_sub(NAMED_MAX) {
                0 => String::new(),
                more => format!("; and {more} more"),
            };
            let words = format!("{}{more}", clusters[..clusters.len().min(NAMED_MAX)].join("; "));
            if !self.unplaced.contains_key(component) {
                self.behind.insert(component.clone());
                self.unplaced.insert(component.clone(), words);
            }
        }
        self.waiting |= !self.kept.is_empty();
    }

    /// Whether replicas lack room, of whatever revision.
    pub fn lacks_room(&self) -> bool {
        self.unconfirmed.is_empty() && self.unplaced.keys().any(|name| !self.behind.contains(name))
    }

    /// Whether some cluster that keeps its revision has made room for the next one.
    pub fn goes_on(&self) -> bool {
        let nothing = BTreeMap::new();
        self.kept.iter().filter(|(_, keeps)| !keeps.fits.is_empty()).any(|(cluster, keeps)| {
            let shares = self.shares.get(cluster).unwrap_or(&nothing);
            let count = |name: &String| shares.get(name).map_or(0, |share| share.replicas.unwrap_or(1));
            keeps.fits.iter().all(|(name, fits)| count(name) <= *fits)
        })
    }
}

/// Of two evictions of a component, the one counts that leaves fewer replicas.
fn add(known: &mut BTreeMap<String, Eviction>, more: &BTreeMap<String, Eviction>) {
    for (component, eviction) in more {
        let known = known.entry(component.clone()).or_insert_with(|| eviction.clone());
        if eviction.keeps < known.keeps {
            *known = eviction.clone();
        }
    }
}

impl<'a> Kept<'a> {
    fn of(
        cluster: &Candidate,
        (row, report): (&Row, Option<&Report>),
        problem: &'a Problem,
        short: Vec<Short<'a>>,
    ) -> Self {
        let is_broken = |short: &Short<'_>| Reported::of(row, report, &short.component.name).unhealthy >= short.had;
        let state = match cluster.silent {
            true => State::Silent,
            false if short.iter().all(is_broken) => State::Broken,
            false => State::Serves,
        };
        let mut here = problem.components.iter().filter(|component| row.components.contains_key(&component.name));
        let has_data = here.any(RenderedComponent::may_have_data);
        let is_bound = |short: &Short<'_>| match short.spread {
            Spread::Single => has_data,
            Spread::Duplicated => true,
            // If not one replica fits, the cluster gains nothing by giving up healthy ones.
            Spread::Divided => state == State::Serves && (has_data || short.fits == 0),
        };
        let told = short.iter().map(|Short { component, had, fits, scarce, .. }| {
            format!("room for {fits} of {had} replicas of {} as they are asked for now: {scarce}", component.name)
        });
        let detail = told.collect::<Vec<_>>().join("; ");
        Self {
            components: &problem.running.revisions[&row.revision],
            why: Why::KeepsRevision { revision: row.revision.clone(), detail },
            over: short.iter().map(|short| short.had - short.fits).sum(),
            fits: short.iter().map(|short| (short.component.name.as_str(), short.fits)).collect(),
            state,
            is_bound: short.iter().any(is_bound),
        }
    }

    /// Healthy replicas wait for their replacement, however long that takes.
    fn yields(&self, now: Timestamp) -> BTreeMap<String, Eviction> {
        let migrate_until = (self.state == State::Broken).then_some(now);
        let eviction = |&keeps: &u32| Eviction { keeps, by: NEXT.to_owned(), migrate_until };
        self.fits.iter().map(|(name, fits)| ((*name).to_owned(), eviction(fits))).collect()
    }
}

/// Components that run in a row with different demands than in the new revision: those that are not divided first, as
/// in [`Policies::groups`].
fn edits<'a>(problem: &'a Problem, policies: &Policies, row: &Row) -> Vec<Edited<'a>> {
    let edit = |new: &'a RenderedComponent| {
        let old = problem.running.component(&row.revision, &new.name)?;
        let spread = match policies.spread(&new.name).1 {
            // In every target.
            Spread::Divided if new.replicas.is_none() => Spread::Duplicated,
            spread => spread,
        };
        let same = (&old.demand, &old.companions) == (&new.demand, &new.companions);
        (!same).then_some(Edited { old, new, spread })
    };
    let mut edits: Vec<Edited<'a>> = problem.components.iter().filter_map(edit).collect();
    edits.sort_by_key(|edit| edit.spread == Spread::Divided);
    edits
}

/// A component of which not all replicas fit.
struct Short<'a> {
    component: &'a RenderedComponent,
    spread: Spread,
    had: u32,
    fits: u32,
    scarce: String,
}

struct Fit<'a> {
    /// Room that is left; `None` if the cluster's capacity is unknown.
    room: Option<Room>,
    short: Vec<Short<'a>>,
}

/// Fits what a cluster runs into its room with the new demands.
fn refit<'a>(room: Option<&Room>, (row, report): (&Row, Option<&Report>), edits: &[&Edited<'a>]) -> Fit<'a> {
    let had = |edit: &Edited<'_>| row.components[&edit.new.name].replicas;
    // Pods that are ending hold their room until they have ended.
    let holds = |edit: &Edited<'_>| {
        let line = report.and_then(|report| report.components.iter().find(|line| line.name == edit.new.name));
        let bound = line.and_then(|line| line.replicas).map_or(0, |count| count.bound);
        had(edit).map(|had| had.max(bound))
    };
    let mut room = room.cloned();
    if let Some(room) = &mut room {
        let before = edits.iter().flat_map(|edit| edit.old.pods(holds(edit)));
        before.for_each(|(demand, count)| room.give_back(demand, count));
    }
    let mut short = Vec::new();
    for edit in edits {
        let (new, replicas) = (edit.new, had(edit).unwrap_or(1));
        // A replica that requests no more than before fits where it is, even if the cluster's capacity is unknown.
        let is_sure = edit.old.companions == new.companions && is_within(new, edit.old);
        let is_broken = || Reported::of(row, report, &new.name).unhealthy >= replicas.max(1);
        let fits = match &room {
            _ if is_sure || edit.spread != Spread::Divided && is_broken() => replicas,
            None => 0,
            Some(room) => {
                let companions = new.companions.iter().map(|pods| (new.name.as_str(), &pods.demand, pods.count));
                let fits = |left: Room| new.demand.as_ref().map_or(replicas, |demand| left.for_demand(demand));
                misfit(companions, room).map_or(0, fits).min(replicas)
            }
        };
        if fits < replicas {
            let demands = new.demand.iter().chain(new.companions.iter().map(|pods| &pods.demand));
            let scarce =
                room.as_ref().map(|room| demands.map(|demand| room.scarce(demand)).find(|what| !what.is_empty()));
            let scarce = scarce.map_or_else(|| "its capacity is not known".into(), Option::unwrap_or_default);
            short.push(Short { component: new, spread: edit.spread, had: replicas, fits, scarce });
        }
        if let Some(room) = &mut room {
            new.pods(Some(fits)).for_each(|(demand, count)| room.take(demand, count));
        }
    }
    Fit { room, short }
}

/// Whether a replica requests no more than before, and no other nodes.
fn is_within(new: &RenderedComponent, old: &RenderedComponent) -> bool {
    let nothing = Demand::default();
    let (new, old) = (new.demand.as_ref().unwrap_or(&nothing), old.demand.as_ref().unwrap_or(&nothing));
    new.requests.0.iter().all(|(name, &amount)| amount <= old.requests.get(name))
        && (&new.node_selector, &new.tolerations) == (&old.node_selector, &old.tolerations)
}
