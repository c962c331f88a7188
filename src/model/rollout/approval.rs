//! ApprovalRequest: the question whether one wave of one rollout may start.

use serde::{Deserialize, Serialize};

use crate::Uid;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApprovalRequest {
    pub spec: ApprovalSpec,
    pub status: ApprovalStatus,
}

/// The hub writes all but `decision`. The request counts only for its `application_uid`, `rollout` and `wave`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ApprovalSpec {
    pub application_uid: Uid,
    /// [`super::RolloutStatus::number`].
    pub rollout: u64,
    /// Index of the wave.
    pub wave: usize,
    pub wave_name: String,
    pub revision: String,
    /// The first clusters of the wave, in words.
    pub clusters: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<ApprovalDecision>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApprovalDecision {
    Approved,
    Denied,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ApprovalStatus {
    /// The authenticated user who set the decision.
    pub decided_by: String,
}

/// `web-3-2` for the wave of index 1 in the third rollout of `web`.
pub fn request_name(application: &str, rollout: u64, wave: usize) -> String {
    format!("{application}-{rollout}-{}", wave.saturating_add(1))
}
