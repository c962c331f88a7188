//! Fencing (rule 5): the old copy stops before the new one starts.
//!
//! The gate is the last step of every decision, so it does not matter why a component moves or which scheduler moves it.
//!
//! 1. The old copy is removed when another cluster has room for the component. A claim keeps that room.
//! 2. The new copy is ordered when the agent of the old cluster has confirmed the removal, or a user has said that the
//!    cluster is off.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::command;
use crate::{
    eligibility::Fleet,
    model::{
        Placement, Uid,
        cluster::Outage,
        failover::{FailoverPolicy, Fence},
        placement::{Claim, Row, Share, Why},
        revision::RenderedComponent,
    },
    planted::{Bug, is_planted},
    rollup::name_of,
    schedule::{Problem, Solution, misfit},
    slice,
};

/// Fenced components, each with the clusters that the scheduler chose for it.
pub(crate) type Chosen<'p> = Vec<(&'p RenderedComponent, Vec<Uid>)>;

/// The problem in which fenced components start from the cluster that they are moving to: between the two steps, and during
/// a failback, no row says where that is.
pub(crate) fn with_targets<'p>(fleet: &Fleet, problem: &'p Problem) -> Cow<'p, Problem> {
    let mut targets: BTreeMap<&Uid, BTreeSet<&String>> = BTreeMap::new();
    for (name, fence) in &problem.failover.state.fences {
        let mut stand_ins = problem.previous.iter().flat_map(|previous| &previous.stand_ins);
        let ending = stand_ins.find(|it| it.component == *name && !problem.lost.contains_key(&it.lost));
        if let Some(target) = ending.map(|stand_in| &stand_in.lost).or(fence.next.as_ref()) {
            targets.entry(target).or_default().insert(name);
        }
    }
    targets.retain(|cluster, names| obstacle(fleet, problem, cluster, names).is_none());
    let mut next = Cow::Borrowed(problem);
    for (cluster, names) in targets {
        for component in problem.components.iter().filter(|component| names.contains(&component.name)) {
            let share = Share { replicas: wanted(component), reason: "the copy before it has stopped".into() };
            next.to_mut().found.entry(cluster.clone()).or_default().insert(component.name.clone(), share);
        }
    }
    next
}

/// Why these components cannot start in a cluster now.
pub(super) fn obstacle(fleet: &Fleet, problem: &Problem, cluster: &Uid, names: &BTreeSet<&String>) -> Option<Why> {
    let Some(known) = fleet.get(cluster).filter(|known| !known.silent) else { return Some(Why::Silent) };
    if problem.failover.without_fencing.contains(cluster) {
        return Some(Why::AgentTooOld);
    }
    if known.cordoned {
        return Some(Why::Cordoned);
    }
    let Some(room) = &known.room else { return Some(Why::CapacityUnknown) };
    let components = problem.components.iter().filter(|component| names.contains(&component.name));
    let pods = components.flat_map(|it| it.pods(wanted(it)).map(|(demand, count)| (it.name.as_str(), demand, count)));
    misfit(pods, room).err().map(|(_, why)| why)
}

/// Reads the answer of the scheduler, before anything stays for its replacement.
pub(crate) fn chosen<'p>(problem: &'p Problem, solution: &Solution) -> Chosen<'p> {
    let policy = FailoverPolicy::of(&problem.policies);
    if policy.fencing.is_none() {
        return Vec::new();
    }
    let replaced = problem.replaced();
    let places = |name: &String| {
        let places = solution.shares.iter().filter(|(_, shares)| shares.contains_key(name)).map(|(cluster, _)| cluster);
        places.filter(|cluster| !replaced.get(cluster).is_some_and(|lost| lost.contains_key(name))).cloned().collect()
    };
    let fenced = problem.components.iter().filter(|component| policy.fences(&component.name));
    fenced.map(|component| (component, places(&component.name))).collect()
}

/// Stops copies that are to move, and withholds new ones while another one may be active.
pub(crate) fn gate(fleet: &Fleet, problem: &Problem, chosen: &Chosen<'_>, solution: &mut Solution) {
    solution.failover.fences = of_removed(problem);
    let removed = solution.failover.fences.keys().next().cloned();
    for (component, places) in chosen {
        let name = &component.name;
        let runs = problem.previous.as_deref().map(|previous| previous.counts(name)).unwrap_or_default();
        let stays = places.iter().any(|place| runs.contains_key(place));
        // Another scheduler may choose a cluster that would refuse the work.
        let is_too_old = |cluster: &Uid| problem.failover.without_fencing.contains(cluster);
        let target = places.first().filter(|place| !stays && !is_too_old(place));
        for &old in runs.keys().filter(|_| target.is_some()) {
            if is_heard(fleet, old) || problem.failover.state.off.contains_key(old) {
                solution.remove(old, name);
                solution.holds.retain(|hold| hold.cluster != *old || hold.component != *name);
            }
        }
        let mut active = active(problem, name, Some(component));
        if is_planted(Bug::SilenceFences) {
            active.retain(|cluster| is_heard(fleet, cluster));
        }
        // A component that has never run may be a removed one under another name.
        let known = problem.failover.state.fences.get(name);
        let is_new = runs.is_empty() && known.is_none_or(|fence| fence.active.is_empty());
        let after = removed.clone().filter(|_| is_new);
        let starts = target.filter(|target| after.is_none() && active.iter().all(|cluster| cluster == *target));
        for place in places.iter().filter(|place| !runs.contains_key(place) && Some(*place) != starts) {
            let why = if is_too_old(place) { "its agent is too old" } else { "another copy may be active" };
            solution.withhold(fleet, place, name, &format!("it is fenced, and {why}"));
        }
        active.extend(starts.cloned());
        let next = target.filter(|_| starts.is_none()).cloned();
        solution.failover.fences.insert(name.clone(), Fence { active, next, after });
    }
}

/// The fences of components that an edit has removed, and that are not known to have stopped.
fn of_removed(problem: &Problem) -> BTreeMap<String, Fence> {
    let mut fences = BTreeMap::new();
    for name in problem.failover.state.fences.keys() {
        if problem.components.iter().all(|component| component.name != *name) {
            fences.insert(name.clone(), Fence { active: active(problem, name, None), ..Fence::default() });
        }
    }
    fences.retain(|_, fence| !fence.active.is_empty());
    fences
}

/// Clusters where a component is not known to have stopped. `component` is `None` if an edit has removed it.
fn active(problem: &Problem, name: &str, component: Option<&RenderedComponent>) -> BTreeSet<Uid> {
    let state = &problem.failover.state;
    // A cluster that was deleted with its workloads left running has no row any more, and stays in the set.
    let mut active = state.fences.get(name).map(|fence| fence.active.clone()).unwrap_or_default();
    for row in problem.previous.iter().flat_map(|previous| &previous.rows) {
        let Row { cluster, components, removals, .. } = row;
        let was_here = active.remove(cluster)
            || removals.iter().any(|removal| component.is_some_and(|it| it.lists(&removal.object)));
        let is_removed = slice::all_confirmed(row, problem.reports.get(cluster).map(Arc::as_ref));
        let is_ordered = components.contains_key(name) || row.staying.contains_key(name);
        if is_ordered || was_here && !is_removed && !is_planted(Bug::OrderFences) {
            active.insert(cluster.clone());
        }
    }
    active.retain(|cluster| !state.off.contains_key(cluster));
    active
}

/// Names for [`crate::model::failover::FailoverState::names`].
pub(crate) fn names(fleet: &Fleet, solution: &Solution) -> BTreeMap<Uid, String> {
    let state = &solution.failover;
    let homes = solution.stand_ins.iter().filter(|it| state.fences.contains_key(&it.component)).map(|it| &it.lost);
    let clusters = state.fences.values().flat_map(|fence| fence.active.iter().chain(&fence.next)).chain(homes);
    let name = |cluster: &Uid| fleet.get(cluster).map(|known| &known.name).or(state.names.get(cluster)).cloned();
    clusters.filter_map(|cluster| Some((cluster.clone(), name(cluster)?))).collect()
}

/// Adds claims for the room of components whose old copy is stopping. `revision` is the name of the one that is decided. No
/// room is kept while the move waits for a user.
pub fn claim_room(fleet: &Fleet, problem: &Problem, solution: &Solution, revision: &str, claims: &mut Vec<Claim>) {
    let mut pods: BTreeMap<&Uid, Vec<_>> = BTreeMap::new();
    for component in problem.components.iter() {
        if let Some(Fence { active, next: Some(next), after: None }) = solution.failover.fences.get(&component.name)
            && active.iter().all(|cluster| is_heard(fleet, cluster))
            && claims.iter().all(|claim| claim.cluster != *next)
        {
            let own = component.pods(wanted(component)).map(|(demand, count)| (demand.clone(), count));
            pods.entry(next).or_default().extend(own);
        }
    }
    for (cluster, pods) in pods {
        let known = problem.previous.iter().flat_map(|previous| &previous.claims).find(|it| it.cluster == *cluster);
        claims.push(Claim {
            cluster: cluster.clone(),
            cluster_name: solution.failover.names.get(cluster).cloned().unwrap_or_default(),
            pods,
            victims: Vec::new(),
            revision: revision.to_owned(),
            made: known.map_or(problem.now, |known| known.made),
        });
    }
}

/// What the first fenced component that cannot start waits for, with the command that ends the wait. `clusters` are those
/// that exist.
pub fn waiting(placement: &Placement, clusters: &BTreeMap<Uid, Option<Outage>>) -> Option<String> {
    placement.failover.fences.iter().find_map(|(component, fence)| {
        let next = fence.next.as_ref()?;
        let (what, old) = match &fence.after {
            Some(removed) => (removed.as_str(), placement.failover.fences.get(removed)?.active.first()?),
            None => ("it", fence.active.iter().find(|old| *old != next)?),
        };
        let (from, to) = (name_of(placement, old), name_of(placement, next));
        let advice = match clusters.get(old) {
            None => format!(", which was deleted; if it has: {} --is-off", command("failover", &placement.application)),
            Some(Some(Outage::AgentSilent)) => format!("; if that cluster is off: hanse failover {from} --is-off"),
            Some(_) => String::new(),
        };
        Some(format!("{component} is fenced: it starts in {to} when {what} has stopped in {from}{advice}"))
    })
}

fn is_heard(fleet: &Fleet, cluster: &Uid) -> bool {
    fleet.get(cluster).is_some_and(|known| !known.silent)
}

fn wanted(component: &RenderedComponent) -> Option<u32> {
    component.replicas.as_ref().map(|replicas| replicas.count)
}
