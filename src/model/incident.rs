//! The record of what happened when a cluster was lost: `status.failovers` of a Cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Timestamp;

/// The recent incidents of one cluster. Only the hub writes it, together with the condition `FailedOver`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailoverHistory {
    /// Each time that the cluster began to count as lost.
    pub losses: Occurrences,
    /// Losses that the hub declared by itself while the pods kept running.
    pub false_alarms: Occurrences,
    /// The oldest first. Only the last one can be open.
    pub incidents: Vec<Incident>,
}

/// How often something happened since the cluster joined.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Occurrences {
    pub total: u64,
    /// The last few times, the oldest first.
    pub recent: Vec<Timestamp>,
}

/// From the last heartbeat of a cluster until the cluster counts again and its stand-ins have ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Incident {
    /// The last heartbeat before the incident.
    pub began: Timestamp,
    /// The cluster was heard, and counted as silent because a user requested a drill.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// Absent while the brake holds the failover back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_over: Option<Timestamp>,
    /// When the hub last decided by itself that the returning cluster was lost again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_again: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// The user who requested the failover; absent if the hub decided it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// Applications that ran in the cluster when the incident began.
    pub applications: u32,
    /// The highest number of stand-in replicas, and the highest number that was ready as a whole.
    pub stand_ins: u32,
    pub stand_ins_ready: u32,
    /// By reason: the first Applications that were not replaced, as of the last moment in which the cluster was lost.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub staying: BTreeMap<String, String>,
    /// The first requests of users; each is one step of the time line.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<String>,
    /// The silence that is not graded yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ungraded: Option<Silence>,
    /// Of several silences, the most severe grade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grade: Option<Grade>,
    /// The time line. A long one keeps its first and its last steps.
    pub steps: Vec<IncidentStep>,
    pub steps_omitted: u32,
}

/// What the hub knew of a cluster when it fell silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Silence {
    pub since: Timestamp,
    /// Ready pods of all Applications there, by the last reports.
    pub ready_pods: u32,
}

/// Whether a failover was needed, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grade {
    /// The agent did not report its pods, or the cluster had none.
    Unknown,
    /// The pods kept running: only the agent or its connection was away.
    FalseAlarm,
    /// Pods stopped or restarted.
    Outage,
}

/// One line of a time line; the Cluster gets an event with the same reason and message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentStep {
    pub at: Timestamp,
    /// A stable CamelCase word.
    pub reason: String,
    pub message: String,
}

/// Since when the ready pods of all works in a cluster have been running. All times are on the clock of the hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uptimes {
    pub measured: Timestamp,
    /// At most [`POD_GROUPS_MAX`], the oldest first.
    pub groups: Vec<PodGroup>,
}

/// In a cluster with more pods than this, pods of similar age form groups.
pub const POD_GROUPS_MAX: usize = 32;

/// Pods that have all been ready, without a restart, since a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodGroup {
    pub since: Timestamp,
    pub pods: u32,
    /// `namespace/name` of the youngest one.
    pub youngest: String,
}

/// Enough for every wait that doubles to reach its maximum.
const RECENT_MAX: usize = 5;

impl FailoverHistory {
    pub fn is_empty(&self) -> bool {
        self.incidents.is_empty()
    }

    /// The incident that has not ended.
    pub fn open(&self) -> Option<&Incident> {
        self.incidents.last().filter(|incident| incident.ended.is_none())
    }
}

impl Occurrences {
    pub fn add(&mut self, at: Timestamp) {
        self.total += 1;
        self.recent.push(at);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
    }

    /// How many of the recent ones are less than `window_ms` before `end`.
    pub fn within(&self, window_ms: u64, end: Timestamp) -> u32 {
        self.recent.iter().filter(|at| end.millis_since(**at) < window_ms).take(RECENT_MAX).count() as u32
    }
}
