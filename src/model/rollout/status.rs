//! `status.rollout` of an Application.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Answer, Phase, Rejection, TurnState};
use crate::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutStatus {
    /// The revision that new clusters get, and that a failed rollout goes back to.
    pub stable: String,
    /// Counts the rollouts of the Application.
    pub number: u64,
    /// Of the rollout under way or the last one; absent if the last edit reached all clusters at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// The candidate of that rollout.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When phase or wave last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Index into `waves`.
    pub wave: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waves: Vec<WaveStatus>,
    /// A newer revision that waits for this rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued: Option<String>,
    /// Revisions that were stable before, the latest last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<Rejection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<Answer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WaveStatus {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
    /// All clusters of the wave, by state.
    pub counts: BTreeMap<TurnState, usize>,
    /// At most 20, those in trouble first.
    pub clusters: Vec<ClusterProgress>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterProgress {
    pub name: String,
    pub state: TurnState,
    pub since: Timestamp,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}
