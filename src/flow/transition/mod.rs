//! Transition: what every cluster runs next, from what is ordered there, what is wanted and what is healthy.
//!
//! Owns: the only code that changes what a cluster runs. No list of moves is kept: every decision starts from the rows
//! of the last one. [`solve`](crate::schedule::solve) decides where everything is to run, from all that is ordered; new
//! replicas are ordered at once, so their room is taken (rule 6); surplus ones leave by [`trim`]. So a new leader, a
//! repeated report and a cluster that comes back need no code of their own.
//!
//! The sequence ends because the solver prefers an answer within what is ordered already: a decision that follows on
//! another one orders nothing new.

use crate::{
    eligibility::Fleet,
    failover::{self, fence, pace},
    schedule::{Problem, Solution},
};

mod stand_ins;
mod trim;

pub use trim::leaves_wholly;

/// Decides by `decide`, and keeps what may not leave yet.
pub fn plan(fleet: &mut Fleet, problem: &Problem, decide: impl Fn(&mut Fleet, &Problem) -> Solution) -> Solution {
    let mut solution = next(fleet, problem, &decide);
    solution.failover.observed = failover::observed(fleet, problem, |fleet, problem| next(fleet, problem, &decide));
    solution
}

fn next(fleet: &mut Fleet, problem: &Problem, decide: impl Fn(&mut Fleet, &Problem) -> Solution) -> Solution {
    let aimed = fence::with_targets(fleet, problem);
    let mut solution = decide(fleet, &aimed);
    solution.failover = problem.failover.state.clone();
    solution.until = solution.until.into_iter().chain(problem.failover.until).min();
    pace::limit(fleet, problem, &mut solution);
    let fenced = fence::chosen(problem, &solution);
    let decided = stand_ins::counted(problem, &solution);
    trim::trim(fleet, problem, &mut solution);
    fence::gate(fleet, problem, &fenced, &mut solution);
    solution.stand_ins = decided.map(|decided| stand_ins::next(problem, &decided, &solution)).unwrap_or_default();
    keep_removed(problem, &mut solution);
    solution.keep_turns(fleet, problem);
    failover::conclude(fleet, problem, &mut solution);
    solution
}

/// A cluster that keeps its revision keeps all components in it, even those that the newest revision no longer has.
fn keep_removed(problem: &Problem, solution: &mut Solution) {
    let is_known = |name: &String| problem.components.iter().any(|component| component.name == *name);
    for row in problem.previous.iter().flat_map(|placement| &placement.rows) {
        let Some(shares) = solution.shares.get_mut(&row.cluster).filter(|_| solution.kept.contains_key(&row.cluster))
        else {
            continue;
        };
        let removed = row.components.iter().filter(|(name, _)| !is_known(name));
        shares.extend(removed.map(|(name, share)| (name.clone(), share.clone())));
    }
}
