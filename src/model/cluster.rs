//! A member cluster as the hub knows it: `hub.hanse.dev/v1alpha1 Cluster`.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{
    condition::{Condition, Conditions, Truth},
    incident::{FailoverHistory, Uptimes},
    object::Metadata,
    sketch::Sketch,
    time::Timestamp,
};

pub const REGION_LABEL: &str = "topology.kubernetes.io/region";
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
pub const PROVIDER_LABEL: &str = "topology.hanse.dev/provider";

/// A typed view of the stored object. The cluster's identity is `metadata.uid`; its labels belong to the hub.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    pub metadata: Metadata,
    pub spec: ClusterSpec,
    pub status: ClusterStatus,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterSpec {
    /// Keep away what does not tolerate them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<ClusterTaint>,
    /// What the platform knows of the cluster: `cost`, `latency`, … Numbers in them are scores.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, Property>,
    /// The hub's yes to the join request: until then no certificate is signed. Setting it back to false cuts the
    /// agent off at once (revocation).
    pub accepted: bool,
    /// Cordoned: keeps what it runs, gets nothing new.
    pub unschedulable: bool,
    /// Drained: what can run elsewhere leaves, new before old.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drain: bool,
    /// What deleting the Cluster does to what runs there; `Orphan` unless told otherwise.
    pub deletion_policy: DeletionPolicy,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterTaint {
    pub key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub value: String,
    pub effect: TaintEffect,
    /// Noted by the hub when it is set; tolerations that end are counted from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_added: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum TaintEffect {
    /// Gets nothing new.
    #[default]
    NoSchedule,
    /// Gets something new only where others have no room.
    PreferNoSchedule,
    /// Gets nothing new, and what runs there moves.
    NoExecute,
}

/// A number or a word.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Property {
    Integer(i64),
    Text(String),
}

impl fmt::Display for ClusterTaint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, value, effect, .. } = self;
        let equals = if value.is_empty() { "" } else { "=" };
        write!(f, "{key}{equals}{value}:{effect:?}")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum DeletionPolicy {
    /// The workloads keep running, unmanaged.
    #[default]
    Orphan,
    /// The workloads are removed; the Cluster goes when the agent has confirmed the removals. Was named `Drain`.
    #[serde(alias = "Drain")]
    Remove,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterStatus {
    pub conditions: Conditions,
    /// Facts as the agent reports them; never used to match selectors.
    pub facts: Facts,
    /// The join request that waits for, or was granted, acceptance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinRequest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateStatus>,
    /// Quantised: written on a change of at least 5 % and at most every 30 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sketch: Option<Sketch>,
    /// Overlaid from memory on get and in tables; in the store it is the time of the last written change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_beat: Option<Timestamp>,
    /// The recent incidents in which the cluster was lost.
    #[serde(skip_serializing_if = "FailoverHistory::is_empty")]
    pub failovers: FailoverHistory,
}

/// What an agent says of its cluster; changes rarely.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Facts {
    /// As `/version` of the member says, `v1.36.3`.
    pub kubernetes_version: String,
    pub agent_version: String,
    /// The most frequent topology labels of its nodes; empty where they have none.
    pub region: String,
    pub zone: String,
    /// UID of the member's `kube-system` namespace: tells a cloned identity from a moved one.
    pub system_uid: String,
    /// Replicas of the agent without a session send heartbeats, so that silence means more than an API server that is away.
    pub heartbeats: bool,
    /// The agent takes works with fenced components.
    pub fencing: bool,
    /// Why the member's API server does not answer the agent; empty while it does. Never stored among the facts: the hub
    /// makes [`DEGRADED`] of it when it lasts.
    #[serde(skip)]
    pub api_fault: String,
    /// Workloads with the label of an Application that no work names: how many, and the names of some. Empty where there are
    /// none; `None` until the agent has counted them. Never stored among the facts: the hub makes [`ORPHANS`] of it.
    #[serde(skip)]
    pub orphans: Option<String>,
    /// Since when the pods of its works run; `None` until the agent has measured it. Never stored: the hub grades a failover
    /// by it.
    #[serde(skip)]
    pub uptimes: Option<Box<Uptimes>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JoinRequest {
    /// Name of the JoinToken that was used.
    pub token: String,
    /// SHA-256 of the public key (SubjectPublicKeyInfo) that asked, hex.
    pub key_fingerprint: String,
    pub system_uid: String,
    pub requested_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CertificateStatus {
    /// SHA-256 of the certificate's public key (SubjectPublicKeyInfo), hex.
    pub key_fingerprint: String,
    /// The key before it, good until the new one is used: the answer to a renewal may get lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_key_fingerprint: Option<String>,
    pub serial: String,
    pub not_after: Option<Timestamp>,
}

/// Condition types of a Cluster.
pub const ACCEPTED: &str = "Accepted";
/// False while something is left in a cluster that is being drained, True once nothing is; absent where it is not.
pub const DRAINED: &str = "Drained";
/// True: the agent is heard and its API server answers. Unknown: the agent is silent ([`UNREACHABLE`], or for a while
/// [`AGENT_STOPPED`]); what runs there stays decided. False: the API server does not answer the agent ([`DEGRADED`]), no
/// replica of the agent takes works ([`AGENT_INACTIVE`]), or the identity is frozen.
pub const READY: &str = "Ready";
/// True while workloads run there that no Application manages, left by an earlier placement; absent otherwise.
pub const ORPHANS: &str = "Orphans";
/// Reason of `Ready=Unknown` while no replica of the agent is heard.
pub const UNREACHABLE: &str = "Unreachable";
/// Reason of `Ready=Unknown` for some minutes after the agent was stopped in good order.
pub const AGENT_STOPPED: &str = "AgentStopped";
/// Reason of `Ready=False` while the agent is heard and none of its replicas has had a session for a minute.
pub const AGENT_INACTIVE: &str = "AgentInactive";
/// Reason of `Ready=False` while the member's API server does not answer its agent. The transition time of the condition
/// says since when.
pub const DEGRADED: &str = "Degraded";
/// True while others stand in for the cluster, because it is lost; False with a reason while a lost cluster waits for a
/// user's confirmation, and after it came back.
pub const FAILED_OVER: &str = "FailedOver";
/// False while what an agent says of its capacity cannot be true; absent otherwise.
pub const CAPACITY_KNOWN: &str = "CapacityKnown";
/// True while removals from the cluster wait for a user's confirmation; absent otherwise.
pub const AWAITING_CONFIRMATION: &str = "AwaitingConfirmation";

/// Why a cluster is not ready: its last reports may be outdated, and nothing changes there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    AgentSilent,
    AgentInactive,
    ApiServerSilent,
    IdentityFrozen,
}

impl Outage {
    /// As the stored condition [`READY`] tells it; `None` if the cluster is ready.
    pub fn of(ready: Option<&Condition>) -> Option<Self> {
        match ready.map(|ready| (ready.status, ready.reason.as_str())) {
            Some((Truth::True, _)) => None,
            Some((_, DEGRADED)) => Some(Self::ApiServerSilent),
            Some((_, AGENT_INACTIVE)) => Some(Self::AgentInactive),
            _ => Some(Self::AgentSilent),
        }
    }

    /// `the agent of cluster us does not respond`.
    pub fn words(self, cluster: &str) -> String {
        match self {
            Self::AgentSilent => format!("the agent of cluster {cluster} does not respond"),
            Self::AgentInactive => format!("no replica of the agent of cluster {cluster} is active"),
            Self::ApiServerSilent => format!("the API server of cluster {cluster} does not respond to its agent"),
            Self::IdentityFrozen => format!("two agents use the identity of cluster {cluster}"),
        }
    }
}
