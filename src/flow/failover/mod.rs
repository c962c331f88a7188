//! Failover: when a cluster counts as lost ([`cluster`]), the record of it ([`incident`]), and what it means for an Application.
//!
//! Owns: how each lost cluster counts ([`assess`]), the answers to requests of users, why a component waits for its cluster
//! ([`waits`]), and the order of steps for a fenced component (rule 5).
//! [`crate::schedule`] chooses where stand-ins run. Must never: take silence for proof that a copy has stopped.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::{
    losses::{ClusterState, Evidence, assess, is_said_off, off_statement},
    waits::{Wait, owner_of_data, waits},
};
pub(crate) use self::{observe::observed, requests::pause, waits::may_run_twice};
use crate::{
    eligibility::Fleet,
    model::{ObjectName, Timestamp, Uid, failover::FailoverState, placement::StandIn},
    schedule::{Problem, Solution},
};

pub mod brake;
pub mod cluster;
pub mod countdown;
pub mod fence;
pub mod grade;
pub mod impact;
pub mod incident;
mod losses;
mod observe;
pub mod pace;
mod requests;
pub(crate) mod scaled;
pub mod times;
mod waits;

/// What a decision knows about failover, besides the lost clusters and the policy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverInputs {
    /// The stored state, with what has been requested and heard since.
    pub state: FailoverState,
    /// All lost clusters of the Application are in a drill.
    pub is_drill: bool,
    /// When a loss has lasted long enough for more to move: decide again then.
    pub until: Option<Timestamp>,
    /// By cluster: pods of stand-ins that count against [`pace::STARTING_MAX`] for this Application. `None`: no limit, for
    /// questions about the end of a failover.
    pub starting: Option<BTreeMap<Uid, u32>>,
    /// Clusters that stand in for the same lost clusters for Applications of the same namespace.
    pub preferred: BTreeSet<Uid>,
    /// Clusters whose agents refuse fenced works; empty for an Application without fencing.
    pub without_fencing: BTreeSet<Uid>,
    /// `maxReplicas` of the autoscalers that the Application lists, by the name of their workload.
    pub replicas_max: BTreeMap<String, u32>,
}

/// Completes the state to store, once the stand-ins of the decision are known.
pub(crate) fn conclude(fleet: &Fleet, problem: &Problem, solution: &mut Solution) {
    solution.failover.names = fence::names(fleet, solution);
    let Solution { failover: state, stand_ins, .. } = solution;
    let is_known = |now: &StandIn| {
        let mut before = problem.previous.iter().flat_map(|previous| &previous.stand_ins);
        before.any(|it| {
            (&it.cluster, &it.component) == (&now.cluster, &now.component)
                && it.lost == now.lost
                && it.replicas >= now.replicas
        })
    };
    if !stand_ins.iter().all(is_known) {
        state.moved = Some(problem.now);
        state.moved_in_drill = problem.failover.is_drill;
        state.moved_from.extend(problem.replaced().into_keys());
    }
    state.returning.retain(|cluster| stand_ins.iter().any(|stand_in| stand_in.lost == *cluster));
    state.needs_failback &= stand_ins.iter().any(|stand_in| !state.returning.contains(&stand_in.lost));
}

/// `hanse failover -n shop web`.
pub(crate) fn command(verb: &str, application: &ObjectName) -> String {
    format!("hanse {verb} -n {} {}", application.namespace, application.name)
}
