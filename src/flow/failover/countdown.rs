//! When a component of a silent cluster fails over, for the status of its Application.
//!
//! The words follow from what is stored, not from the current time, so they do not change while it waits (rule 13).

use super::{
    cluster::{FailoverPhase, Watched},
    command,
    times::LONG_GRACES,
};
use crate::model::{ObjectName, Timestamp, cluster::READY, failover::FailoverPolicy, time::human_duration};

/// How far the failover of a silent cluster is.
#[derive(Debug, Clone, Copy)]
pub struct Countdown {
    phase: Option<FailoverPhase>,
    /// The last heartbeat was not later than this.
    since: Option<Timestamp>,
    patience_ms: u64,
    grace_ms: u64,
}

impl Countdown {
    pub fn of(watched: &Watched<'_>) -> Self {
        let ready = watched.cluster.status.conditions.get(READY);
        Self {
            phase: FailoverPhase::of(watched.cluster),
            since: ready.map(|ready| ready.last_transition_time.minus_millis(watched.grace_ms)),
            patience_ms: watched.patience_ms(),
            grace_ms: watched.grace_ms,
        }
    }

    /// What a component does next, with the command that ends its wait. `is_whole`: it runs in one cluster only.
    pub(crate) fn words(
        &self,
        policy: &FailoverPolicy,
        is_whole: bool,
        application: &ObjectName,
        cluster: &str,
    ) -> String {
        let default_ms = if is_whole { LONG_GRACES * self.grace_ms } else { 0 };
        let after_ms = policy.after_ms().unwrap_or(default_ms).max(self.patience_ms);
        let confirm = format!("if the cluster is lost: hanse failover {cluster}");
        match self.phase.zip(self.since) {
            Some((FailoverPhase::Lost, since)) => {
                let at = since.plus_seconds(after_ms.div_ceil(1000) as i64);
                format!("fails over at {at} (to fail over now: {})", command("failover", application))
            }
            Some((phase, _)) if phase.is_braked() => format!("waits for a user ({confirm})"),
            _ => format!("fails over after at least {} of silence ({confirm})", human_duration(after_ms)),
        }
    }
}
