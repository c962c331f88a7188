//! Survival: whether an Application would keep running if a cluster were lost, and the preflights that check it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ObjectRef, Timestamp, Uid, condition::Truth};

/// Feature of an agent that answers a [`Preflight`]. Older agents end the stream at such a message.
pub const PREFLIGHT_FEATURE: &str = "preflight";
/// Size of the objects of one preflight as JSON, together with the names of what they need.
pub const PREFLIGHT_BYTES_MAX: usize = 1 << 20;
/// Missing objects that the result of a preflight names.
pub const MISSING_MAX: usize = 16;
/// Length of [`Survival::message`].
pub const SURVIVAL_BYTES_MAX: usize = 512;
/// Condition of an Application that would not survive a loss although its `survive` asks for that.
pub const SURVIVAL_AT_RISK: &str = "SurvivalAtRisk";

/// The result of the last check of an Application: `status.survives`. It is kept in memory and never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Survival {
    pub status: Truth,
    /// The clusters that would run the Application, or why it would not survive, or why that is not known.
    pub message: String,
    /// Time of the oldest finding that the result depends on.
    pub checked_at: Timestamp,
    /// The generation of the Application that was checked.
    pub observed_generation: i64,
}

/// Whether an Application is to have the condition [`SURVIVAL_AT_RISK`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Risk {
    /// The condition stays as it is stored, for example after a change of the leader.
    #[default]
    Unknown,
    Absent,
    Found {
        reason: &'static str,
        message: String,
    },
}

/// Asks an agent whether its cluster could run a part of an Application. It orders nothing.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Preflight {
    /// The result repeats it.
    pub id: u64,
    pub application: Uid,
    pub namespace: String,
    /// The agent creates the namespace and its executor if they are missing.
    pub prepares: bool,
    /// For a server-side dry run; without the values that may be confidential.
    pub objects: Vec<Value>,
    /// Objects that have to exist in the cluster.
    pub needs: Vec<ObjectRef>,
}

/// The answer to the [`Preflight`] with this id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreflightResult {
    pub id: u64,
    pub outcome: PreflightOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PreflightOutcome {
    Passed,
    /// Nothing is missing. A dry run was not possible, because the namespace or its executor does not exist.
    NoDryRun,
    /// At most [`MISSING_MAX`] of the needed objects.
    Missing(Vec<ObjectRef>),
    /// The object that the cluster would refuse, and why.
    Refused(String),
    /// Why the preflight has no result.
    Unknown(String),
}
