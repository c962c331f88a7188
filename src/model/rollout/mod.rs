//! Rollouts: the policy, what a placement stores about them, requests of users, and `status.rollout`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::{
    policy::{
        Amount, Comparison, FleetRollout, MetricGate, OnFailure, PrometheusServer, RolloutPolicy, RolloutType,
        WavePolicy,
    },
    request::{Action, Answer, Request},
    status::{ClusterProgress, RolloutStatus, WaveStatus},
};
use super::{Digest, Timestamp, Uid, object::Metadata};

pub mod approval;
mod policy;
pub mod request;
mod status;

/// On a Cluster: an integer, 100 by default. Clusters with a lower one get a new revision first.
pub const ORDER_LABEL: &str = "hanse.dev/rollout-order";
/// On an Application, with the value `true`: nothing of it changes. KubeVela defines it.
pub const PAUSE_LABEL: &str = "controller.core.oam.dev/pause";
/// On an Application: edits have no effect until its value changes. KubeVela defines it.
pub const PUBLISH_ANNOTATION: &str = "app.oam.dev/publishVersion";

/// Whether an Application has the [`PAUSE_LABEL`]. A deletion ends the pause.
pub fn is_paused(application: &Metadata) -> bool {
    application.deletion_timestamp.is_none() && application.labels.get(PAUSE_LABEL).is_some_and(|value| value == "true")
}

/// What a placement stores about rollouts, besides the [`Turn`] of each row. A new leader continues from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutState {
    /// The revision whose replicas and policies were used, if that is not the one that was placed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<String>,
    /// The rollout under way, or the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Rollouts of this Application so far.
    pub count: u64,
    /// Why the manifests of the newest revision are not placed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Withheld>,
    /// Revisions that were stable before the present one, the latest last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<String>,
    /// The latest last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<Rejection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<Answer>,
    /// Digest of the last value of [`request::RETRY_ANNOTATION`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retried: Option<Digest>,
    /// Digest of the last `emergency` that a rollout began with: a reason counts once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emergency: Option<Digest>,
    /// It was decided while the Application had the [`PAUSE_LABEL`].
    #[serde(skip_serializing_if = "is_default")]
    pub paused: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Withheld {
    /// It waits for the rollout under way.
    Queued,
    Rejected(Rejection),
}

/// Manifests that are not tried again without a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The revision that had them.
    pub revision: String,
    /// Their digest, without replicas and the revision's own labels.
    pub content: Digest,
    /// `crash loop in us`.
    pub message: String,
    pub at: Timestamp,
}

/// The way of one revision through the clusters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rollout {
    /// The candidate: the revision that is rolled out.
    pub revision: String,
    /// The revision that was stable when it began.
    pub from: String,
    pub phase: Phase,
    /// What it waits for, or how it ended.
    pub message: String,
    pub started: Timestamp,
    /// When phase or wave last changed.
    pub since: Timestamp,
    /// Index of the wave that runs.
    pub wave: usize,
    /// Names of all waves.
    pub waves: Vec<String>,
    /// Digest of what the waves were planned from.
    pub plan: Option<Digest>,
    /// The cluster where it begins, until the candidate has been healthy in any.
    pub first: Option<Uid>,
    /// The user who paused it.
    pub paused_by: Option<String>,
    /// Name of a wave → the user who approved it.
    pub approved: BTreeMap<String, String>,
    /// Index of the last wave that a user skipped.
    pub skipped: Option<usize>,
    /// Since when the metric has been beyond its threshold.
    pub breached: Option<Timestamp>,
    /// It is exempt from the limits of the fleet.
    pub is_emergency: bool,
    /// Its wave has run for so long that other rollouts no longer wait for it.
    pub is_slow: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Phase {
    /// Too many other rollouts run.
    #[default]
    Queued,
    Progressing,
    AwaitingApproval,
    /// It cannot go on, and that is not the fault of the candidate.
    Blocked,
    Paused,
    /// The candidate failed, and a user has to decide whether clusters go back.
    Halted,
    /// The candidate is stable; clusters that were away have yet to get it.
    CatchingUp,
    Succeeded,
    RolledBack,
}

/// The part of one cluster in a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Turn {
    /// Index of its wave.
    pub wave: usize,
    pub state: TurnState,
    /// When `state` began; for `Soaking`, when the soak last began.
    pub since: Timestamp,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// It may run the candidate.
    #[serde(skip_serializing_if = "is_default")]
    pub granted: bool,
    /// It has completed its soak once.
    #[serde(skip_serializing_if = "is_default")]
    pub passed: bool,
    /// Its former revision was unhealthy, so a failure here says nothing about the candidate.
    #[serde(skip_serializing_if = "is_default")]
    pub was_broken: bool,
    /// Restarts of containers in the last report.
    #[serde(skip_serializing_if = "is_default")]
    pub restarts: u32,
    /// The first sign of a fault since the last complete soak.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub troubled: Option<Timestamp>,
    /// How often restarts were reported since then.
    #[serde(skip_serializing_if = "is_default")]
    pub strikes: u32,
    /// Since when it is unready without progress, and the most pods that were updated and ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unready: Option<(Timestamp, u32)>,
    /// Components that the candidate does not change, and that were faulty before it came.
    #[serde(skip_serializing_if = "is_default")]
    pub ignored: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum TurnState {
    /// It waits for its turn.
    #[default]
    Pending,
    /// It has the candidate, which is not ready yet.
    Updating,
    /// The candidate is ready, and not yet for long enough.
    Soaking,
    Healthy,
    /// A user chose not to wait for it.
    Skipped,
    /// The candidate shows a fault, and not yet for long enough.
    Failing,
    Failed,
    /// The cluster is not ready.
    Away,
    /// The hub finds no room for the candidate there.
    NoRoom,
    /// The cluster cannot test the candidate: pods wait for a node, it has no replicas, or it was unhealthy before.
    Unsuitable,
    /// Something that all clusters depend on fails, such as a registry.
    Blocked,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Phase {
    /// Whether the candidate is neither stable nor rejected yet.
    pub fn is_under_way(self) -> bool {
        !matches!(self, Self::CatchingUp | Self::Succeeded | Self::RolledBack)
    }
}

impl TurnState {
    /// Whether the candidate is being tested there.
    pub fn is_in_flight(self) -> bool {
        matches!(self, Self::Updating | Self::Soaking | Self::Failing)
    }
}

impl RolloutState {
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    pub fn under_way(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.phase.is_under_way())
    }

    /// The rollout, as long as reports and time can change it.
    pub fn active(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| !matches!(rollout.phase, Phase::Succeeded | Phase::RolledBack))
    }

    /// Names of the revisions that later decisions may need.
    pub fn revisions(&self) -> impl Iterator<Item = &str> {
        let ends = self.active().into_iter().flat_map(|rollout| [&rollout.revision, &rollout.from]);
        ends.chain(&self.spec).chain(&self.former).map(String::as_str)
    }
}

/// `v8` for the revision `web-v8`.
pub fn short(revision: &str) -> &str {
    revision.rsplit('-').next().unwrap_or(revision)
}
