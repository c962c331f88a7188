//! The policy `failover`, its defaults for the fleet, and what a placement stores about failover.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Policy, Timestamp, Uid, rollout::FleetRollout, time::parse_duration};

/// The name of the only FleetPolicy.
pub const FLEET_POLICY_NAME: &str = "default";

/// `hub.hanse.dev/v1alpha1 FleetPolicy`: defaults for all Applications.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct FleetPolicy {
    pub spec: FleetPolicySpec,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct FleetPolicySpec {
    pub failover: FailoverPolicy,
    pub rollout: FleetRollout,
}

/// Whether and when replicas of a lost cluster run elsewhere: the properties of the policy `failover`, and `spec.failover` of
/// the FleetPolicy. Unknown fields are ignored, so that a field of a newer hub does not turn `Never` into the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailoverPolicy {
    pub mode: Option<FailoverMode>,
    /// As [`parse_duration`] reads it.
    pub after: Option<String>,
    pub failback: Option<Failback>,
    pub survive: Option<Survive>,
    /// Only an Application sets this.
    pub fencing: Option<Fencing>,
    /// The components that `fencing` is for; empty means all.
    pub fenced_components: BTreeSet<String>,
}

/// When stand-ins end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failback {
    /// When their cluster has been healthy for some minutes; the default.
    Automatic,
    /// At the request of a user.
    Manual,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fencing {
    /// A component is active in at most one cluster (rule 5).
    Required,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum FailoverMode {
    #[default]
    Automatic,
    /// Replicas wait for their cluster, and the status says what `Automatic` would do.
    Observe,
    /// Replicas wait for their cluster.
    Never,
}

/// The loss for which the fleet is to have spare capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survive {
    pub any: FailureDomain,
}

/// What is lost at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureDomain {
    Cluster,
    Region,
}

impl FailoverPolicy {
    pub const TYPE: &str = "failover";

    /// What an Application sets itself.
    pub fn of(policies: &[Policy]) -> Self {
        let policy = policies.iter().find(|policy| policy.type_ == Self::TYPE);
        policy.and_then(|policy| Self::deserialize(&policy.properties).ok()).unwrap_or_default()
    }

    /// Takes each field that is not set from the defaults of the fleet.
    pub fn or(mut self, fleet: &Self) -> Self {
        // An Application that turns failover off needs no reserve.
        self.survive = self.survive.or(fleet.survive.filter(|_| self.mode != Some(FailoverMode::Never)));
        self.mode = self.mode.or(fleet.mode);
        self.after = self.after.or_else(|| fleet.after.clone());
        self.failback = self.failback.or(fleet.failback);
        self
    }

    /// Whether a component may be active in only one cluster.
    pub fn fences(&self, component: &str) -> bool {
        self.fencing.is_some() && (self.fenced_components.is_empty() || self.fenced_components.contains(component))
    }

    pub fn mode(&self) -> FailoverMode {
        self.mode.unwrap_or_default()
    }

    /// How long a cluster has to be lost before anything of the Application runs elsewhere, in milliseconds. `None`: the
    /// built-in times.
    pub fn after_ms(&self) -> Option<u64> {
        let after = parse_duration(self.after.as_ref()?).ok()?;
        Some(after.as_millis() as u64)
    }
}

/// What a placement stores about failover, besides its stand-ins. A new leader continues from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailoverState {
    /// With `mode: Observe`: what would run elsewhere, one sentence for each component and lost cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub observed: Vec<String>,
    /// The answer to the last request of each type.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<FailoverRequest, FailoverAnswer>,
    /// Lost clusters for which a user has requested the failover of this Application. Each leaves the set when it is heard.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub requested: BTreeSet<Uid>,
    /// Stand-ins end only at the request of a user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_failback: bool,
    /// Clusters whose stand-ins end at the request of a user.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub returning: BTreeSet<Uid>,
    /// Clusters that are off, each with the user who said so.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub off: BTreeMap<Uid, String>,
    /// When stand-ins were last added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved: Option<Timestamp>,
    /// They were added for a drill, so the next move does not have to wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub moved_in_drill: bool,
    /// The clusters that they were added for, as long as these count as lost.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub moved_from: BTreeSet<Uid>,
    /// Lost clusters from which nothing moves yet, because the last move was less than an hour ago.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub paused: BTreeSet<Uid>,
    /// The Application is paused: no stand-in starts or ends.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub application_paused: bool,
    /// Clusters where more stand-ins start when fewer pods are starting there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub queued: BTreeSet<Uid>,
    /// By fenced component.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub fences: BTreeMap<String, Fence>,
    /// Names of the clusters of fences and their stand-ins, which may have no row.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<Uid, String>,
}

/// Where a fenced component may be active.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fence {
    /// Clusters where it was ordered and is not known to have stopped.
    pub active: BTreeSet<Uid>,
    /// The cluster where it starts when it has stopped in those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Uid>,
    /// A fenced component that an edit has removed, and that has to stop before this one starts for the first time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// What a user requests by an annotation of an Application. The value is any text that was not there before. The hub answers
/// each value once, so an old request never applies to a later loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FailoverRequest {
    /// Run elsewhere what waits for a lost cluster.
    Failover,
    /// End the stand-ins of clusters that are back.
    Failback,
    /// Fenced components have stopped in clusters that were deleted.
    IsOff,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverAnswer {
    /// The value of the annotation.
    pub request: String,
    pub accepted: bool,
    /// What happens, or why nothing does.
    pub message: String,
}

impl FailoverRequest {
    pub const ALL: [Self; 3] = [Self::Failover, Self::Failback, Self::IsOff];

    /// The annotation of the request, and the one in which the hub notes the user.
    pub fn annotations(self) -> (&'static str, &'static str) {
        match self {
            Self::Failover => ("hanse.dev/failover", "hanse.dev/failover-author"),
            Self::Failback => ("hanse.dev/failback", "hanse.dev/failback-author"),
            Self::IsOff => ("hanse.dev/is-off", "hanse.dev/is-off-author"),
        }
    }
}

impl FailoverState {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
