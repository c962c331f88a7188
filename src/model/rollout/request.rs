//! What users ask of a rollout. Requests are annotations, so the spec stays as its owner wrote it (rule 16).

use serde::{Deserialize, Serialize};

/// A [`Request`] as JSON; the commands write it.
pub const REQUEST_ANNOTATION: &str = "hanse.dev/rollout-request";
/// The user who last changed [`REQUEST_ANNOTATION`]; written by the hub alone.
pub const REQUEST_AUTHOR_ANNOTATION: &str = "hanse.dev/rollout-request-author";
/// Any new text asks for [`Action::Retry`]. No command writes it, so it can be kept in Git.
pub const RETRY_ANNOTATION: &str = "hanse.dev/retry";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The hub answers each id once.
    pub id: String,
    pub action: Action,
    /// The rollout and the index of the wave that the user saw. The request is refused if another rollout runs by now, and
    /// `skip` also if another wave does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<(u64, usize)>,
    /// For a rollback: the name of the revision. Default: the one that was stable before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Going back may delete volumes that the older revision does not have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_data: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// No further cluster gets the candidate. A failure still counts.
    Pause,
    /// Ends a pause or a halt.
    Resume,
    /// Rejects the candidate.
    Abort,
    /// The wave that runs counts as healthy.
    Skip,
    /// Tries a rejected or halted revision again.
    Retry,
    /// As `Abort` during a rollout; otherwise rejects the stable revision.
    Rollback,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// [`Request::id`].
    pub id: String,
    pub accepted: bool,
    /// What happens, or why nothing does.
    pub message: String,
}
