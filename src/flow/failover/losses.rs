//! How each cluster that is lost, or was, counts for one Application.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    FailoverInputs, requests, scaled,
    times::{FINAL_GRACES, LONG_GRACES, REST_GRACES},
};
use crate::{
    eligibility::Fleet,
    kinds::cluster::FAILOVER_ANNOTATION,
    model::{
        Application, Cluster, Placement, Timestamp, Uid,
        cluster::READY,
        condition::Truth,
        failover::{Failback, FailoverPolicy, FailoverState},
        rollout,
    },
    planted::{Bug, is_planted},
    schedule::{Loss, Problem},
};

/// What the controller knows of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// It has not failed over, or counts again.
    Counts,
    /// It has failed over, and is silent.
    Lost {
        for_ms: u64,
        /// The silence after which single replicas are replaced.
        patience_ms: u64,
        /// A user has said that it is lost.
        is_confirmed: bool,
    },
    /// It is heard again, and not yet for long enough.
    Returning,
    /// Its Cluster is deleted or being deleted.
    Deleted,
}

/// What is known beyond the [`Problem`].
pub struct Evidence<'a> {
    pub application: &'a Application,
    pub fleet: &'a Fleet,
    /// The silence after which a cluster is unreachable; all times follow from it.
    pub grace_ms: u64,
    /// Whether any cluster of the fleet has failed over.
    pub is_any_lost: bool,
    pub state_of: &'a dyn Fn(&Uid) -> ClusterState,
    /// The user who said that a cluster is off, as long as that cluster is silent.
    pub off_by: &'a dyn Fn(&Uid) -> Option<String>,
    /// Whether a drain or a taint makes the Application leave a cluster.
    pub is_to_be_left: &'a dyn Fn(&Uid) -> bool,
}

/// The clusters that matter to an Application.
pub(super) type Clusters<'p> = BTreeMap<&'p Uid, ClusterState>;

/// The value of the failover annotation by which a user says that a cluster is off; `None` while the cluster is heard. It
/// names the start of this silence, so it does not hold for a later one.
pub fn off_statement(cluster: &Cluster) -> Option<String> {
    let ready = cluster.status.conditions.get(READY).filter(|ready| ready.status == Truth::Unknown)?;
    Some(format!("off, silent since {}", ready.last_transition_time))
}

/// Whether a user has made the [`off_statement`] for this silence.
pub fn is_said_off(cluster: &Cluster) -> bool {
    off_statement(cluster).is_some_and(|off| cluster.metadata.annotations.get(FAILOVER_ANNOTATION) == Some(&off))
}

/// Sets [`Problem::lost`] and [`Problem::failover`], and answers new requests of users. A cluster that is back matters only to
/// Applications with stand-ins for it.
pub fn assess(problem: Problem, evidence: &Evidence<'_>) -> Problem {
    let nowhere = Placement::default();
    let previous = problem.previous.as_deref().unwrap_or(&nowhere);
    let is_application_paused = rollout::is_paused(&evidence.application.metadata);
    let is_asked = is_application_paused || requests::open(evidence.application, &previous.failover).next().is_some();
    if !evidence.is_any_lost && previous.stand_ins.is_empty() && previous.failover.is_empty() && !is_asked {
        return problem;
    }
    let policy = problem.failover_policy();
    let replaced: BTreeSet<&Uid> = previous.stand_ins.iter().map(|stand_in| &stand_in.lost).collect();
    let fenced = previous.failover.fences.values().flat_map(|fence| &fence.active);
    let clusters = previous.rows.iter().map(|row| &row.cluster).chain(replaced.iter().copied()).chain(fenced);
    let clusters: Clusters<'_> = clusters.map(|cluster| (cluster, (evidence.state_of)(cluster))).collect();
    let mut state = current(previous, &policy, evidence, &clusters);
    // The data at home is older than that of the stand-in.
    state.needs_failback |= problem.components.iter().any(|component| component.may_have_data());
    match is_application_paused {
        true => requests::pause(evidence.application, &mut state),
        false => requests::answer(&problem, previous, evidence, &clusters, &mut state),
    }

    let (mut lost, mut next_ms) = (BTreeMap::new(), None);
    let rest_ms = state
        .moved
        .filter(|_| !state.moved_in_drill && !is_planted(Bug::MovesTwice))
        .map_or(0, |moved| (REST_GRACES * evidence.grace_ms).saturating_sub(problem.now.millis_since(moved)));
    for (&cluster, known) in &clusters {
        let mut loss = None;
        if let ClusterState::Lost { for_ms, patience_ms, is_confirmed } = *known {
            let is_urgent = state.requested.contains(cluster) || state.off.contains_key(cluster);
            let steps = steps(if is_urgent { Some(0) } else { policy.after_ms() }, patience_ms, evidence.grace_ms);
            loss = steps.iter().rfind(|(at_ms, _)| *at_ms <= for_ms).map(|(_, loss)| *loss);
            let ahead = steps.iter().filter(|(at_ms, _)| *at_ms > for_ms).map(|(at_ms, _)| at_ms - for_ms);
            let is_paused = rest_ms > 0 && !is_urgent && !is_confirmed && !state.moved_from.contains(cluster);
            state.paused.extend(is_paused.then(|| cluster.clone()));
            next_ms = ahead.chain(next_ms).chain(is_paused.then_some(rest_ms)).min();
        }
        if loss.is_none() && replaced.contains(cluster) {
            loss = after_loss(previous, evidence, &state, cluster, known);
        }
        lost.extend(loss.map(|loss| (cluster.clone(), loss)));
    }
    state.moved_from.retain(|cluster| lost.contains_key(cluster));
    let until = next_ms.map(|in_ms| Timestamp::from_millis(problem.now.millis().saturating_add_unsigned(in_ms)));
    let replicas_max = scaled::limits(evidence.application);
    let failover = FailoverInputs { state, until, replicas_max, ..problem.failover.clone() };
    Problem { lost, failover, ..problem }
}

/// The silence in milliseconds from which each stage holds. `after_ms` is the time of the policy.
fn steps(after_ms: Option<u64>, patience_ms: u64, grace_ms: u64) -> [(u64, Loss); 3] {
    [
        (after_ms.unwrap_or(patience_ms), Loss::Short),
        (after_ms.unwrap_or(LONG_GRACES * grace_ms), Loss::Long),
        (after_ms.unwrap_or(0).max(FINAL_GRACES * grace_ms), Loss::Final),
    ]
}

/// How a cluster with stand-ins counts while nothing more moves away from it; `None` if its stand-ins are to end.
fn after_loss(
    previous: &Placement,
    evidence: &Evidence<'_>,
    state: &FailoverState,
    cluster: &Uid,
    known: &ClusterState,
) -> Option<Loss> {
    // Stand-ins that have to leave their own cluster go home rather than to a third one.
    let mut stand_ins = previous.stand_ins.iter().filter(|stand_in| stand_in.lost == *cluster);
    let are_kept = (state.needs_failback || state.application_paused)
        && stand_ins.any(|stand_in| !(evidence.is_to_be_left)(&stand_in.cluster));
    match known {
        ClusterState::Deleted => Some(Loss::Left),
        _ if state.returning.contains(cluster) => None,
        ClusterState::Counts if !are_kept => None,
        ClusterState::Counts | ClusterState::Returning if (evidence.is_to_be_left)(cluster) => Some(Loss::Left),
        _ => Some(Loss::Returned),
    }
}

/// The stored state with what is known of the clusters now: a statement of a user ends with the situation that it was about.
fn current(
    previous: &Placement,
    policy: &FailoverPolicy,
    evidence: &Evidence<'_>,
    clusters: &Clusters<'_>,
) -> FailoverState {
    let mut state = previous.failover.clone();
    let is_lost = |cluster: &Uid| matches!(clusters.get(cluster), Some(ClusterState::Lost { .. }));
    state.paused.clear();
    state.application_paused = false;
    state.requested.retain(is_lost);
    state.returning.retain(|cluster| !is_lost(cluster));
    state.off.retain(|cluster, _| clusters.get(cluster) == Some(&ClusterState::Deleted));
    if policy.fencing.is_some() {
        state.off.extend(clusters.keys().filter_map(|&cluster| Some((cluster.clone(), (evidence.off_by)(cluster)?))));
    }
    state.needs_failback = policy.failback == Some(Failback::Manual)
        || !state.off.is_empty()
        || previous.stand_ins.iter().any(|stand_in| policy.fences(&stand_in.component));
    state
}
