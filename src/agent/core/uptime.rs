//! Since when the pods of all works run, so that the hub can grade a failover.
//!
//! The agent does not know whether the hub took its cluster for lost, so it measures in every session. Only ages are taken
//! from the clock of the member: its offset from the clock of the hub does not matter.

use super::{Core, Link};
use crate::{
    flow::failover::grade,
    model::{Now, Timestamp, incident::Uptimes},
};

/// Pods are measured twice, at least this far apart. After a power cut, the API server shows pods as ready until their node
/// reports, or until Kubernetes gives the node up after 50 seconds.
const AGAIN_MS: u64 = 75_000;

/// The measurements of one session.
#[derive(Debug, Default)]
pub struct Uptime {
    pub told: Option<Uptimes>,
    /// Absent after the second measurement. The heartbeats wake the core often enough.
    due_ms: Option<u64>,
}

impl Uptime {
    /// A session begins, or the API server is back.
    pub fn due() -> Self {
        Self { told: None, due_ms: Some(0) }
    }
}

impl Core {
    pub(super) fn measure_uptime(&mut self, now: Now) {
        let Link::Open(standing) = &self.link else { return };
        if self.uptime.due_ms.is_none_or(|due_ms| now.monotonic_ms < due_ms) || !self.api_fault.is_empty() {
            return;
        }
        let Some(pods) = self.capacity.ready_pods() else { return };
        let ours = pods.filter(|(_, workload, _)| !self.names.naming(workload).is_empty());
        let ages =
            ours.map(|((namespace, name), _, since)| (now.wall.millis_since(since), format!("{namespace}/{name}")));
        let session_ms = now.monotonic_ms.saturating_sub(standing.since_ms);
        let hub_time = Timestamp::from_millis(standing.welcome.hub_time.millis().saturating_add_unsigned(session_ms));
        let told = Some(grade::uptimes(hub_time, ages.collect()));
        self.uptime = Uptime { told, due_ms: self.uptime.told.is_none().then_some(now.monotonic_ms + AGAIN_MS) };
        self.outbox.facts = true;
    }
}
