//! Pace: a failover starts a limited number of pods at a time in each cluster, so that image pulls and starting pods do not
//! harm what runs there.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    eligibility::{
        Fleet,
        policies::{Policies, Spread},
    },
    model::{Placement, Report, Uid, placement::Share, revision::RenderedComponent},
    observe::Reported,
    planted::{Bug, is_planted},
    schedule::{Problem, Solution},
};

/// Pods of stand-ins that are not ready yet, in one cluster. Decision 27 lists the exceptions.
pub const STARTING_MAX: u32 = 100;

/// By cluster: the pods of the stand-ins of a placement that are not known to be ready.
pub fn starting(
    placement: &Placement,
    components: &[RenderedComponent],
    reports: &BTreeMap<Uid, Arc<Report>>,
) -> BTreeMap<Uid, u32> {
    let mut starting: BTreeMap<Uid, u32> = BTreeMap::new();
    for stand_in in &placement.stand_ins {
        let row = placement.rows.iter().find(|row| row.cluster == stand_in.cluster);
        let component = components.iter().find(|component| component.name == stand_in.component);
        let Some((row, component)) = row.zip(component) else { continue };
        let ready = Reported::of(row, reports.get(&row.cluster).map(Arc::as_ref), &component.name).healthy;
        let unready = count(row.components.get(&component.name)).saturating_sub(ready).min(stand_in.replicas);
        let sum = starting.entry(row.cluster.clone()).or_default();
        *sum = sum.saturating_add(pods(component, unready));
    }
    starting.retain(|_, pods| *pods > 0);
    starting
}

/// Takes the stand-ins that may not start yet out of the answer of the scheduler, and notes their clusters.
pub(crate) fn limit(fleet: &Fleet, problem: &Problem, solution: &mut Solution) {
    solution.failover.queued.clear();
    let Some((starting, previous)) = problem.failover.starting.as_ref().zip(problem.previous.as_deref()) else {
        return;
    };
    let replaced = problem.replaced();
    let policies = Policies::read(&problem.policies).unwrap_or_default();
    let is_lost = |component: &RenderedComponent| replaced.values().any(|lost| lost.contains_key(&component.name));
    let is_part = |component: &RenderedComponent| {
        component.replicas.is_some() && policies.spread(&component.name).1 == Spread::Divided
    };
    for (cluster, shares) in solution.shares.clone() {
        let row = previous.rows.iter().find(|row| row.cluster == cluster);
        let had = |component: &RenderedComponent| row.and_then(|row| row.components.get(&component.name));
        let more =
            |component: &RenderedComponent| count(shares.get(&component.name)).saturating_sub(count(had(component)));
        let grown = || problem.components.iter().filter(|component| more(component) > 0);
        let (parts, wholes): (Vec<_>, Vec<_>) = grown().filter(|it| is_lost(it)).partition(|it| is_part(it));

        let mut free = STARTING_MAX.saturating_sub(starting.get(&cluster).copied().unwrap_or(0));
        let whole = wholes.iter().map(|component| pods(component, more(component))).fold(0, u32::saturating_add);
        let mut cuts: Vec<(&RenderedComponent, u32)> = Vec::new();
        if whole.min(STARTING_MAX) > free {
            cuts.extend(wholes.iter().map(|component| (*component, 0)));
        }
        free = free.saturating_sub(whole);
        for &component in parts.iter().filter(|component| component.demand.is_some()) {
            // The other pods of a component start with its first replica in a cluster.
            let others = if had(component).is_none() { pods(component, 1) - 1 } else { 0 };
            let allowed = more(component).min(free.saturating_sub(others.min(STARTING_MAX - 1)));
            free = free.saturating_sub(allowed.saturating_add(others));
            cuts.extend((allowed < more(component)).then_some((component, allowed)));
        }
        if cuts.is_empty() || is_planted(Bug::PaceIgnored) {
            continue;
        }
        if row.is_none() && cuts.len() == parts.len() + wholes.len() && cuts.iter().all(|(_, allowed)| *allowed == 0) {
            // What only goes along with the stand-ins waits with them.
            cuts = grown().map(|component| (component, 0)).collect();
        }
        for (component, allowed) in cuts {
            cut(fleet, solution, (&cluster, &component.name), had(component), allowed);
        }
        solution.failover.queued.insert(cluster);
    }
}

/// Lets a share grow by `allowed` replicas only.
fn cut(fleet: &Fleet, solution: &mut Solution, (cluster, name): (&Uid, &str), had: Option<&Share>, allowed: u32) {
    let why = format!("at most {STARTING_MAX} pods of a failover start at a time");
    let share = match had {
        _ if allowed > 0 => Share { replicas: Some(count(had) + allowed), reason: why },
        Some(had) => had.clone(),
        None => return solution.withhold(fleet, cluster, name, &why),
    };
    solution.shares.entry(cluster.clone()).or_default().insert(name.to_owned(), share);
}

fn count(share: Option<&Share>) -> u32 {
    share.map_or(0, |share| share.replicas.unwrap_or(1))
}

fn pods(component: &RenderedComponent, replicas: u32) -> u32 {
    component.pods(Some(replicas)).filter(|_| replicas > 0).map(|(_, count)| count).fold(0, u32::saturating_add)
}
