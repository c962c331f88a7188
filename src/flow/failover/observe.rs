//! `mode: Observe`: what a failover would do.

use crate::{
    eligibility::Fleet,
    model::failover::{FailoverMode, FailoverPolicy},
    rollup::{TERMS_MAX, in_place_of},
    schedule::{Problem, Solution},
};

/// What `plan` would start for lost clusters with `mode: Automatic`, and what would not fit. Empty in the other modes. No room
/// is reserved, so the answers for two Applications may count on the same room.
pub fn observed(fleet: &mut Fleet, problem: &Problem, plan: impl Fn(&mut Fleet, &Problem) -> Solution) -> Vec<String> {
    if !problem.lost.values().any(|loss| loss.is_silent()) || problem.failover_policy().mode() != FailoverMode::Observe
    {
        return Vec::new();
    }
    let mut automatic = problem.clone();
    automatic.failover_defaults.mode = Some(FailoverMode::Automatic);
    automatic.failover.starting = None;
    let own = automatic.policies.iter_mut().filter(|policy| policy.type_ == FailoverPolicy::TYPE);
    own.filter_map(|policy| policy.properties.as_object_mut()).for_each(|properties| drop(properties.remove("mode")));
    let replaced = automatic.replaced();
    if replaced == problem.replaced() {
        return Vec::new();
    }
    let solution = plan(fleet, &automatic);
    let name = |cluster| fleet.get(cluster).map_or("", |known| known.name.as_str());
    let started = in_place_of(solution.stand_ins.iter(), ["would run"; 2], name);
    let lacking = solution.unplaced.iter().filter(|(name, _)| replaced.values().any(|lost| lost.contains_key(*name)));
    let lacking = lacking.map(|(component, why)| format!("{component} would lack replicas: {why}"));
    started.into_iter().chain(lacking).take(TERMS_MAX).collect()
}
