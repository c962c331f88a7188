//! Nodes, pods and what bounds them, as far as capacity and health can see them.

use std::collections::BTreeMap;

use super::{
    demand::Taint,
    object::{ObjectName, ObjectRef},
    quantity::Resources,
    report::Fault,
    time::Timestamp,
};

/// A node, as far as placement can see it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeFacts {
    pub name: String,
    pub allocatable: Resources,
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
    /// Ready and not cordoned.
    pub schedulable: bool,
}

/// A pod, as far as capacity and health can see it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodFacts {
    pub namespace: String,
    pub name: String,
    /// Empty until it is bound.
    pub node: String,
    pub requests: Resources,
    /// Succeeded or Failed: holds no room.
    pub finished: bool,
    pub ready: bool,
    /// Since when it has been ready without the restart of a container, on the clock of the member.
    pub ready_since: Option<Timestamp>,
    /// The workload it belongs to: a Deployment found through its ReplicaSet's name, else the controller itself.
    pub workload: Option<ObjectRef>,
    /// Why it does not run, in the member's words: `ImagePullBackOff: …`, `FailedScheduling: …`, `CrashLoopBackOff: …`.
    pub trouble: Option<String>,
    pub template: PodTemplate,
    pub fault: PodFault,
}

/// The labels by which a controller tells the templates of its pods apart; empty if a pod has none.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct PodTemplate {
    /// `pod-template-hash` or `controller-revision-hash`.
    pub hash: String,
    /// `pod-template-generation`, of a DaemonSet.
    pub generation: String,
}

/// What the status of a pod says against its template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PodFault {
    /// Of all its containers.
    pub restarts: u32,
    pub shown: Option<Fault>,
    /// A fault that the status does not show and does not rule out. If the pod had it before, it still has it.
    pub possible: Option<Fault>,
}

/// A ReplicaSet, as far as it tells which pods of a Deployment are of which template.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaSetFacts {
    pub name: ObjectName,
    /// The name of its Deployment and the digest of its template; `None` without a Deployment or without replicas.
    pub source: Option<(String, String)>,
    /// [`PodTemplate::hash`] of its pods.
    pub hash: String,
    /// Why it cannot create pods.
    pub fault: Option<Fault>,
}

/// An object of the member that sets the replicas of a workload: a HorizontalPodAutoscaler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalerFacts {
    pub name: String,
    /// In the scaler's own namespace.
    pub target: ObjectRef,
}

/// What bounds the pods of a namespace beside the nodes' room, from one object of the member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleFacts {
    /// Empty for a volume that no claim is bound to.
    pub namespace: String,
    pub name: String,
    pub rule: Rule,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// What a ResourceQuota leaves.
    Quota(Resources),
    /// What a LimitRange gives containers that say nothing.
    Defaults(Resources),
    /// Where the volume of a claim is; empty where it can be reached from everywhere.
    Zones { claim: String, zones: Vec<String> },
}

/// The kinds of objects that rules come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleKind {
    Quota,
    LimitRange,
    Volume,
}
