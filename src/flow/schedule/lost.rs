//! Lost: how replicas in lost clusters count.
//!
//! The solver decides as if the replicas that may run twice did not exist in a lost cluster, so it adds them elsewhere. The
//! row of the lost cluster stays as it is: nothing is removed there (rule 1). What runs in its place is remembered as
//! stand-ins ([`crate::transition`]). Once the cluster counts again, the solver decides as if its stand-ins did not exist,
//! and they leave like any surplus, after all that stays is healthy (rule 3).
//!
//! | component | while its cluster is lost |
//! |---|---|
//! | divided total | runs elsewhere |
//! | full copy in each target | one more copy, if the spread of the policy lacks one |
//! | in one cluster | runs elsewhere as a whole, after a longer time |
//! | with data, fenced, Job, CronJob, DaemonSet | waits for its cluster or for a user ([`crate::failover::waits`]) |

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Keeps, Problem, Solution};
use crate::{
    capacity::Room,
    eligibility::{
        Fleet,
        policies::{Policies, Spread},
    },
    failover::{may_run_twice, scaled, waits},
    model::{
        Policy, Uid,
        placement::{Placement, Row, Share, Why},
        revision::RenderedComponent,
    },
    planted::{Bug, is_planted},
};

/// How a lost cluster counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Loss {
    /// Lost for long enough to replace single replicas.
    Short,
    /// Long enough to move what runs in one cluster only.
    Long,
    /// Long enough to make room for it.
    Final,
    /// It is heard again, and not yet for long enough to count.
    Returned,
    /// It does not come back, or a user wants it empty: what runs in its place stays.
    Left,
}

impl Loss {
    pub fn is_silent(self) -> bool {
        matches!(self, Self::Short | Self::Long | Self::Final)
    }
}

/// Lost cluster → component → replicas that do not count there; 1 for a component that has none to count.
pub type Hidden = BTreeMap<Uid, BTreeMap<String, u32>>;

/// A problem as the solver sees it.
struct Counted {
    problem: Problem,
    hidden: Hidden,
}

impl Problem {
    /// The problem without the replicas that do not count: those in lost clusters, and stand-ins whose cluster is back.
    pub fn counted(&self) -> Cow<'_, Self> {
        Counted::of(self).map_or(Cow::Borrowed(self), |counted| Cow::Owned(counted.problem))
    }

    /// Stand-ins that are to end, because their cluster counts again: cluster → component → replicas. A copy that is not a
    /// part of a total ends as a whole, also if it has been scaled since.
    pub fn ending(&self) -> Hidden {
        let mut ending = Hidden::new();
        let Some(previous) = self.previous.as_deref().filter(|previous| !previous.stand_ins.is_empty()) else {
            return ending;
        };
        let policies = Policies::read(&self.policies).unwrap_or_default();
        for stand_in in previous.stand_ins.iter().filter(|stand_in| !self.lost.contains_key(&stand_in.lost)) {
            let is_part = policies.spread(&stand_in.component).1 == Spread::Divided;
            let all = || previous.counts(&stand_in.component).get(&stand_in.cluster).copied().unwrap_or(0);
            let known = ending.entry(stand_in.cluster.clone()).or_default().entry(stand_in.component.clone());
            let replicas = known.or_default();
            *replicas = if is_part { replicas.saturating_add(stand_in.replicas) } else { all() };
        }
        ending
    }

    /// Replicas that others replace because their cluster is lost, with those that an autoscaler added there.
    pub fn replaced(&self) -> Hidden {
        let mut hidden = self.previous.as_deref().map(|previous| hidden(self, previous)).unwrap_or_default();
        hidden.retain(|cluster, _| self.lost.get(cluster).is_some_and(|loss| loss.is_silent()));
        for (cluster, lost) in &mut hidden {
            for component in self.components.iter() {
                if let Some(replicas) = lost.get_mut(&component.name) {
                    *replicas += scaled::extra(self, cluster, component, *replicas);
                }
            }
        }
        hidden
    }
}

/// Solves the problem with the replicas that count, and leaves lost clusters as they are.
pub fn solve_counted(
    fleet: &mut Fleet,
    problem: &Problem,
    solve: impl FnOnce(&mut Fleet, &Problem) -> Solution,
) -> Solution {
    let Some(counted) = Counted::of(problem) else { return solve(fleet, problem) };
    let rooms = release(fleet, problem);
    let mut solution = solve(fleet, &counted.problem);
    rooms.into_iter().for_each(|(cluster, room)| fleet.set_room(&cluster, Some(room)));
    counted.restore(fleet, problem, &mut solution);
    solution
}

/// Gives the room of stand-ins that are to end back to the fleet: whatever still needs them may keep them. Returns the rooms
/// as they were.
fn release(fleet: &mut Fleet, problem: &Problem) -> BTreeMap<Uid, Room> {
    let mut before = BTreeMap::new();
    for (cluster, components) in problem.ending() {
        let Some(room) = fleet.get(&cluster).and_then(|known| known.room.clone()) else { continue };
        let mut released = room.clone();
        for component in problem.components.iter() {
            let demand = problem.component_in(&cluster, true, component).demand.as_ref();
            if let Some((replicas, demand)) = components.get(&component.name).zip(demand) {
                released.give_back(demand, *replicas);
            }
        }
        fleet.set_room(&cluster, Some(released));
        before.insert(cluster, room);
    }
    before
}

impl Counted {
    /// `None` if everything counts.
    fn of(problem: &Problem) -> Option<Self> {
        let previous = problem.previous.as_deref()?;
        if problem.lost.is_empty() && previous.stand_ins.is_empty() {
            return None;
        }
        let (hidden, ending) = (hidden(problem, previous), problem.ending());
        let mut next = previous.clone();
        for row in &mut next.rows {
            let uncounted = [&hidden, &ending].into_iter().filter_map(|uncounted| uncounted.get(&row.cluster));
            for (component, replicas) in uncounted.flatten() {
                subtract(&mut row.components, component, *replicas);
            }
        }
        let policies = problem.policies.iter().map(|policy| relaxed(policy, hidden.len() as u64)).collect();
        let components = scaled::components(problem, &hidden);
        let mut lost = problem.lost.clone();
        if lost.iter().any(|(cluster, loss)| loss.is_silent() && hidden.contains_key(cluster)) {
            // A returning cluster whose replicas are all needed again may stand in for one that is lost now.
            lost.retain(|cluster, loss| *loss != Loss::Returned || hidden.contains_key(cluster));
        }
        let problem = Problem { previous: Some(Arc::new(next)), lost, policies, components, ..problem.clone() };
        Some(Self { problem, hidden })
    }

    fn restore(&self, fleet: &Fleet, problem: &Problem, solution: &mut Solution) {
        let rows = || problem.previous.iter().flat_map(|previous| &previous.rows);
        self.start_nothing_twice(problem, solution);
        scaled::restore_copies(problem, &self.problem.components, solution);
        let is_there = |row: &&Row| fleet.get(&row.cluster).is_some_and(|known| !known.deleting);
        for row in rows().filter(is_there) {
            if let Some(hidden) = self.hidden.get(&row.cluster).filter(|_| !is_planted(Bug::LostEvicted)) {
                restore_row(fleet, problem, row, hidden, solution);
            }
        }
    }

    /// Components that may not run twice, and run in a lost cluster, do not follow the stand-ins of others into new ones,
    /// unless a user has requested it.
    fn start_nothing_twice(&self, problem: &Problem, solution: &mut Solution) {
        let Ok(policies) = Policies::read(&problem.policies) else { return };
        let rows = || problem.previous.iter().flat_map(|previous| &previous.rows);
        let is_lost = |row: &&Row| {
            self.hidden.contains_key(&row.cluster) && !problem.failover.state.requested.contains(&row.cluster)
        };
        let follows = |component: &&RenderedComponent| {
            !may_run_twice(component)
                && policies.spread(&component.name).1 == Spread::Divided
                && rows().filter(is_lost).any(|row| row.components.contains_key(&component.name))
        };
        for component in problem.components.iter().filter(follows) {
            for (cluster, shares) in &mut solution.shares {
                let runs_here =
                    rows().any(|row| row.cluster == *cluster && row.components.contains_key(&component.name));
                if !runs_here {
                    shares.remove(&component.name);
                }
            }
        }
        solution.shares.retain(|_, shares| !shares.is_empty());
    }
}

/// A lost cluster keeps all that it has. A smaller total applies there too.
fn restore_row(fleet: &Fleet, problem: &Problem, row: &Row, hidden: &BTreeMap<String, u32>, solution: &mut Solution) {
    let shares = solution.shares.entry(row.cluster.clone()).or_default();
    for component in problem.components.iter() {
        let Some(had) = row.components.get(&component.name) else { continue };
        let Some(hidden) = hidden.get(&component.name) else {
            shares.entry(component.name.clone()).or_insert_with(|| had.clone());
            continue;
        };
        let counts = shares.get(&component.name).and_then(|share| share.replicas).unwrap_or(0);
        let wanted = component.replicas.as_ref().map(|replicas| replicas.count);
        let now = had.replicas.zip(wanted).map(|(_, wanted)| wanted.min(counts.saturating_add(*hidden)));
        let share = match had.replicas.zip(now).filter(|(had, now)| now != had) {
            Some((had, now)) => {
                let way = if now < had { "down" } else { "up" };
                let reason = format!("{now}, {way} from {had}: the application asks for {}", wanted.unwrap_or(now));
                Share { replicas: Some(now), reason }
            }
            None => had.clone(),
        };
        shares.insert(component.name.clone(), share);
    }
    let needs_the_same = |component: &RenderedComponent| {
        let runs = problem.component_in(&row.cluster, true, component);
        (&runs.demand, &runs.companions) == (&component.demand, &component.companions)
    };
    let mut here = problem.components.iter().filter(|component| row.components.contains_key(&component.name));
    // The solver has not seen these replicas, so other demands are safe only while it adds nothing here.
    let is_old =
        |(name, share): (&String, &Share)| row.components.get(name).is_some_and(|had| share.replicas <= had.replicas);
    let fits = || shares.iter().all(is_old) && !super::short_of_room(fleet, problem).contains(&row.cluster);
    let takes_edits = problem.lost.get(&row.cluster) == Some(&Loss::Returned) && (here.all(needs_the_same) || fits());
    if problem.running.revisions.contains_key(&row.revision) && !takes_edits {
        let detail = "until the cluster counts again".to_owned();
        let why = Why::KeepsRevision { revision: row.revision.clone(), detail };
        let keeps = Keeps { why, fits: BTreeMap::new(), yields: BTreeMap::new() };
        solution.kept.entry(row.cluster.clone()).or_insert(keeps);
    }
    if !solution.kept.contains_key(&row.cluster) && problem.waits_with(&row.cluster).is_none() {
        add_new_objects(problem, row, shares);
    }
}

/// A cluster that takes an edit while its replicas do not count gets the new components without pods that go with them: its
/// pods may name their objects.
fn add_new_objects(problem: &Problem, row: &Row, shares: &mut BTreeMap<String, Share>) {
    let Some(old) = problem.running.revisions.get(&row.revision) else { return };
    let policies = Policies::read(&problem.policies).unwrap_or_default();
    let new = problem.components.iter().filter(|new| old.iter().all(|old| old.name != new.name));
    for component in new.filter(|new| new.pods(None).next().is_none() && may_run_twice(new)) {
        let spread = policies.spread(&component.name);
        let leads = |here: &&RenderedComponent| {
            here.references.contains(&component.name) || policies.spread(&here.name) == spread
        };
        if let Some(leader) =
            problem.components.iter().filter(|known| row.components.contains_key(&known.name)).find(leads)
        {
            shares
                .entry(component.name.clone())
                .or_insert(Share { replicas: None, reason: format!("where {} runs", leader.name) });
        }
    }
}

fn subtract(shares: &mut BTreeMap<String, Share>, component: &str, replicas: u32) {
    let Some(share) = shares.get_mut(component) else { return };
    match share.replicas.unwrap_or(1).saturating_sub(replicas) {
        0 => drop(shares.remove(component)),
        left => share.replicas = Some(left),
    }
}

/// A policy that asks for fewer groups: those of lost clusters may not be replaceable.
fn relaxed(policy: &Policy, lost: u64) -> Policy {
    let mut policy = policy.clone();
    let constraints = policy.properties.get_mut("spreadConstraints").and_then(|constraints| constraints.as_array_mut());
    for constraint in constraints.into_iter().flatten().filter(|_| lost > 0) {
        if let Some(least) = constraint["minGroups"].as_u64() {
            constraint["minGroups"] = least.saturating_sub(lost).max(1).into();
        }
    }
    policy
}

fn hidden(problem: &Problem, previous: &Placement) -> Hidden {
    let Ok(policies) = Policies::read(&problem.policies) else { return Hidden::new() };
    let policy = problem.failover_policy();
    let moves = |component: &RenderedComponent, loss: Loss| match policies.spread(&component.name).1 {
        Spread::Divided if component.replicas.is_some() => !is_planted(Bug::NothingReplaced),
        Spread::Divided | Spread::Duplicated => policies.is_spread(&component.name),
        Spread::Single => loss >= Loss::Long || is_planted(Bug::SingleMovesEarly),
    };
    let is_lost = |cluster: &Uid| problem.lost.get(cluster).is_some_and(|loss| *loss != Loss::Left);
    let is_silent = |cluster: &Uid| problem.lost.get(cluster).is_some_and(|loss| loss.is_silent());
    // Replicas of a total that nothing else runs: so many count in clusters that are back.
    let lacking = |component: &RenderedComponent| -> u32 {
        let wanted = component.replicas.as_ref().map_or(0, |replicas| replicas.count);
        let others = previous.counts(&component.name).into_iter().filter(|(cluster, _)| !is_lost(cluster));
        wanted.saturating_sub(others.map(|(_, replicas)| replicas).sum())
    };
    let mut lacking: BTreeMap<&str, u32> =
        problem.components.iter().map(|component| (component.name.as_str(), lacking(component))).collect();
    let is_replaced = |cluster: &Uid, component: &str| {
        let mut known =
            previous.stand_ins.iter().filter(|known| known.lost == *cluster && known.component == component);
        known.any(|known| !is_silent(&known.cluster))
    };
    let mut hidden = Hidden::new();
    for row in &previous.rows {
        let Some(&loss) = problem.lost.get(&row.cluster).filter(|loss| **loss != Loss::Left) else { continue };
        let mut here = BTreeMap::new();
        let waits = waits((&policy, &policies), &problem.components, &problem.failover.state, &row.cluster);
        for component in problem.components.iter() {
            let name = component.name.as_str();
            let Some(had) = row.components.get(name).map(|share| share.replicas.unwrap_or(1)) else { continue };
            let is_divided = policies.spread(name).1 == Spread::Divided;
            let counts = match loss {
                Loss::Returned if !is_replaced(&row.cluster, name) => had,
                Loss::Returned if is_divided => lacking.get(name).copied().unwrap_or(0).min(had),
                Loss::Returned => 0,
                loss if moves(component, loss) && !waits.contains_key(name) || is_replaced(&row.cluster, name) => 0,
                _ => had,
            };
            if let Some(lacking) = lacking.get_mut(name) {
                *lacking = lacking.saturating_sub(counts);
            }
            if counts < had {
                here.insert(name.to_owned(), had - counts);
            }
        }
        if !here.is_empty() {
            hidden.insert(row.cluster.clone(), here);
        }
    }
    hidden
}
