//! Outcome: where the decisions about an Application end.
//!
//! A change takes several decisions: old replicas leave when new ones are healthy, and only then can their room be used. A
//! plan has to show the last of these decisions, so it takes the same steps on a copy of the fleet.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    eligibility::Fleet,
    model::{
        Demand, Placement, Report, Uid,
        placement::{Row, Share},
        report::{ComponentReport, ReplicaCount},
    },
    schedule::{Problem, Solution, solve},
    transition::plan,
};

/// Decisions that are followed. Two or three are usual.
const STEPS_MAX: usize = 16;

/// The last decision and its inputs.
pub struct Outcome {
    pub fleet: Fleet,
    pub problem: Problem,
    pub solution: Solution,
}

/// What follows from `first`, the solver's answer to `problem`, if every replica becomes healthy and no other Application
/// takes the room that becomes free. `None` if that is `first` itself, or if the next step depends on a confirmation, a
/// rebalance, a rollout or a lost cluster.
pub fn outcome(fleet: &mut Fleet, problem: &Problem, first: &Solution) -> Option<Outcome> {
    let previous = problem.previous.as_deref()?;
    let fails_over = !problem.lost.is_empty() || !previous.stand_ins.is_empty();
    if fails_over || problem.turns.is_some() || !first.unconfirmed.is_empty() || !problem.rebalance.is_no() {
        return None;
    }
    let solution = plan(fleet, problem, |_, _| first.clone());
    if !solution.waiting && solution.holds.is_empty() {
        return None;
    }
    let mut last = Outcome { fleet: fleet.clone(), problem: problem.clone(), solution };
    for _ in 0..STEPS_MAX {
        let before = last.solution.clone();
        last.step();
        if is_same(&before, &last.solution) && before.kept == last.solution.kept {
            break;
        }
    }
    (!is_same(first, &last.solution)).then_some(last)
}

/// Whether both run the same replicas and lack the same components.
fn is_same(one: &Solution, other: &Solution) -> bool {
    fn replicas(solution: &Solution) -> impl Iterator<Item = (&Uid, &String, Option<u32>)> {
        let clusters = solution.shares.iter();
        clusters.flat_map(|(cluster, shares)| shares.iter().map(move |(name, share)| (cluster, name, share.replicas)))
    }
    replicas(one).eq(replicas(other)) && one.unplaced.keys().eq(other.unplaced.keys())
}

impl Outcome {
    /// Carries the solution out, and decides again.
    fn step(&mut self) {
        let Self { fleet, problem, solution } = self;
        let previous = problem.previous.take().unwrap_or_default();
        let rows = rows(&previous, solution);
        let (before, after) = (pods(problem, &previous.rows), pods(problem, &rows));
        for cluster in before.keys().chain(after.keys().filter(|cluster| !before.contains_key(*cluster))) {
            let Some(mut room) = fleet.get(cluster).and_then(|known| known.room.clone()) else { continue };
            let [before, after] = [&before, &after].map(|pods| pods.get(cluster).map_or(&[][..], Vec::as_slice));
            beyond(before, after).for_each(|(demand, count)| room.give_back(demand, count));
            beyond(after, before).for_each(|(demand, count)| room.take(demand, count));
            fleet.set_room(cluster, Some(room));
        }
        problem.reports = Arc::new(rows.iter().map(|row| (row.cluster.clone(), Arc::new(healthy(row)))).collect());
        problem.previous = Some(Arc::new(Placement { rows, holds: solution.holds.clone(), ..Placement::default() }));
        problem.last = None;
        *solution = plan(fleet, problem, solve);
    }
}

/// The report of a cluster in which all of the row is healthy.
fn healthy(row: &Row) -> Report {
    let line = |(name, share): (&String, &Share)| ComponentReport {
        name: name.clone(),
        healthy: true,
        replicas: share.replicas.map(|ready| ReplicaCount { ready, ..ReplicaCount::default() }),
        ..ComponentReport::default()
    };
    let components = row.components.iter().map(line).collect();
    Report {
        generation: row.generation,
        revision: row.revision.clone(),
        applied: true,
        components,
        ..Report::default()
    }
}

/// The rows of a solution. The revision that is placed has no name.
fn rows(previous: &Placement, solution: &Solution) -> Vec<Row> {
    let kept = previous.rows.iter().filter(|row| solution.kept.contains_key(&row.cluster));
    let kept: BTreeMap<&Uid, &str> = kept.map(|row| (&row.cluster, row.revision.as_str())).collect();
    let row = |(cluster, components): (Uid, BTreeMap<String, Share>)| {
        let revision = kept.get(&cluster).copied().unwrap_or_default().to_owned();
        Row { cluster, revision, components, ..Row::default() }
    };
    solution.shares.clone().into_iter().map(row).collect()
}

/// A number of pods with the same demand.
type Pods<'a> = (&'a Demand, u32);

/// The pods of each cluster, each demand once.
fn pods<'a>(problem: &'a Problem, rows: &[Row]) -> BTreeMap<Uid, Vec<Pods<'a>>> {
    let of = |row: &Row| {
        let mut all: Vec<Pods<'a>> = Vec::new();
        for (name, share) in &row.components {
            let newest = || problem.components.iter().find(|component| component.name == *name);
            let component = problem.running.component(&row.revision, name).or_else(newest);
            for (demand, count) in component.into_iter().flat_map(|component| component.pods(share.replicas)) {
                match all.iter_mut().find(|(known, _)| *known == demand) {
                    Some((_, sum)) => *sum = sum.saturating_add(count),
                    None => all.push((demand, count)),
                }
            }
        }
        (row.cluster.clone(), all)
    };
    rows.iter().map(of).collect()
}

/// The pods of `one` that `other` lacks.
fn beyond<'a>(one: &[Pods<'a>], other: &[Pods<'a>]) -> impl Iterator<Item = Pods<'a>> {
    one.iter().filter_map(|&(demand, count)| {
        let shared = other.iter().find(|(known, _)| *known == demand).map_or(0, |(_, count)| *count);
        (count > shared).then(|| (demand, count - shared))
    })
}
