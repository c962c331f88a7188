//! Stand-ins: which replicas run in place of those in a lost cluster.
//!
//! Whatever grows while a cluster is lost stands in for it, up to the replicas that are lost. When the cluster counts again,
//! exactly these are surplus.

use std::collections::BTreeMap;

use crate::{
    eligibility::policies::{Policies, Spread},
    model::{Placement, Uid, placement::StandIn},
    schedule::{Loss, Problem, Solution},
};

/// Cluster → component → replicas; 1 for a component that has none to count.
pub type Counts = BTreeMap<Uid, BTreeMap<String, u32>>;

/// What the solver answered; `None` where no cluster is or was lost.
pub fn counted(problem: &Problem, solution: &Solution) -> Option<Counts> {
    let previous = problem.previous.as_deref()?;
    (!problem.lost.is_empty() || !previous.stand_ins.is_empty()).then(|| counts(solution))
}

fn counts(solution: &Solution) -> Counts {
    let shares = solution.shares.iter().map(|(cluster, shares)| {
        let counted = shares.iter().map(|(name, share)| (name.clone(), share.replicas.unwrap_or(1)));
        (cluster.clone(), counted.collect())
    });
    shares.collect()
}

fn count(counts: &Counts, cluster: &Uid, component: &str) -> u32 {
    counts.get(cluster).and_then(|counts| counts.get(component)).copied().unwrap_or(0)
}

/// The stand-ins after this decision. `decided` is what the solver answered, before anything stayed for a while.
pub fn next(problem: &Problem, decided: &Counts, solution: &Solution) -> Vec<StandIn> {
    let Some(previous) = problem.previous.as_deref() else { return Vec::new() };
    let policies = Policies::read(&problem.policies).unwrap_or_default();
    let now = counts(solution);
    let is_silent = |cluster: &Uid| problem.lost.get(cluster).is_some_and(|loss| loss.is_silent());
    let mut next: BTreeMap<StandIn, u32> = BTreeMap::new();
    for known in &previous.stand_ins {
        let runs = count(&now, &known.cluster, &known.component);
        let left = match problem.lost.get(&known.lost) {
            Some(Loss::Left) => 0,
            Some(_) => {
                // One stays, so that the return of the cluster is still waited for.
                let is_sibling = |other: &StandIn| (&other.lost, &other.component) == (&known.lost, &known.component);
                let left =
                    |other: &StandIn| in_proportion(previous, other, count(&now, &other.cluster, &other.component));
                let is_kept = || {
                    previous.stand_ins.iter().any(|other| is_sibling(other) && left(other) > 0)
                        || next.iter().any(|(other, replicas)| is_sibling(other) && *replicas > 0)
                };
                match left(known) {
                    0 if !is_kept() => runs.min(1),
                    left => runs.min(left),
                }
            }
            None if is_silent(&known.cluster) => runs,
            // Its cluster counts again: only what may not leave yet.
            None => runs.saturating_sub(count(decided, &known.cluster, &known.component)),
        };
        next.insert(StandIn { replicas: 0, ..known.clone() }, known.replicas.min(left));
    }
    for (lost, components) in problem.replaced() {
        for (component, had) in components {
            let sum = |is_meant: &dyn Fn(&StandIn) -> bool| -> u32 {
                let meant = next.iter().filter(|(known, _)| known.component == component && is_meant(known));
                meant.map(|(_, replicas)| replicas).sum()
            };
            // What stood in there for another cluster is replaced for that one.
            let own = had.saturating_sub(sum(&|known| known.cluster == lost));
            let mut lacks = own.saturating_sub(sum(&|known| known.lost == lost && !is_silent(&known.cluster)));
            let before = previous.counts(&component);
            // A copy that ran there already is none, however it grows.
            let is_part = policies.spread(&component).1 == Spread::Divided;
            let may_stand_in = |cluster: &&Uid| !is_silent(cluster) && (is_part || !before.contains_key(*cluster));
            for cluster in now.keys().filter(may_stand_in) {
                let stood_in = sum_grown(&next, previous, cluster, &component);
                let more = count(&now, cluster, &component).saturating_sub(before.get(cluster).copied().unwrap_or(0));
                let taken = more.saturating_sub(stood_in).min(lacks);
                lacks -= taken;
                let (lost, cluster, component) = (lost.clone(), cluster.clone(), component.clone());
                *next.entry(StandIn { lost, cluster, component, replicas: 0 }).or_default() += taken;
            }
        }
    }
    next.retain(|_, replicas| *replicas > 0);
    next.into_iter().map(|(stand_in, replicas)| StandIn { replicas, ..stand_in }).collect()
}

/// What is left of a stand-in if its cluster `runs` fewer replicas: stand-ins and the cluster's own replicas shrink alike.
fn in_proportion(previous: &Placement, known: &StandIn, runs: u32) -> u32 {
    let row = previous.rows.iter().find(|row| row.cluster == known.cluster);
    let had = row.and_then(|row| row.components.get(&known.component)?.replicas).filter(|had| *had > runs);
    had.map(u64::from)
        .map_or(known.replicas, |had| ((u64::from(known.replicas) * u64::from(runs) + had / 2) / had) as u32)
}

/// Replicas in a cluster that were booked as stand-ins in this decision.
fn sum_grown(next: &BTreeMap<StandIn, u32>, previous: &Placement, cluster: &Uid, component: &str) -> u32 {
    let is_here = |known: &StandIn| known.cluster == *cluster && known.component == component;
    let now: u32 = next.iter().filter(|(known, _)| is_here(known)).map(|(_, replicas)| replicas).sum();
    let before = previous.stand_ins.iter().filter(|known| is_here(known)).map(|known| known.replicas);
    now.saturating_sub(before.sum())
}
