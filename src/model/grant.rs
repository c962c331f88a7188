//! What the platform permits the Applications of some namespaces to contain beyond their own namespace.

use serde::Deserialize;
use serde_json::Value;

use super::GroupVersionKind;

/// Kinds of Kubernetes 1.37 and older without a namespace; all kinds of a group if none is named.
const CLUSTER_SCOPED: &[(&str, &[&str])] = &[
    ("", &["ComponentStatus", "Node", "PersistentVolume"]),
    ("admissionregistration.k8s.io", &[]),
    ("apiextensions.k8s.io", &[]),
    ("apiregistration.k8s.io", &[]),
    ("certificates.k8s.io", &["CertificateSigningRequest", "ClusterTrustBundle"]),
    ("flowcontrol.apiserver.k8s.io", &[]),
    ("networking.k8s.io", &["IPAddress", "IngressClass", "ServiceCIDR"]),
    ("node.k8s.io", &[]),
    ("resource.k8s.io", &["DeviceClass", "DeviceTaintRule", "ResourceSlice"]),
    ("scheduling.k8s.io", &["PriorityClass"]),
    ("storage.k8s.io", &["CSIDriver", "CSINode", "StorageClass", "VolumeAttachment", "VolumeAttributesClass"]),
];

/// The `spec` of a ClusterGrant. Grants only add: an Application may contain what any grant for its namespace permits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Grant {
    /// Namespaces of the hub whose Applications get the grant.
    pub namespaces: Vec<String>,
    /// Cluster-scoped and RBAC kinds that these Applications may contain.
    pub kinds: Vec<GrantedKind>,
    /// Other namespaces of member clusters that these Applications may create and write to.
    pub target_namespaces: Vec<String>,
}

/// A kind in all its versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct GrantedKind {
    /// Empty for the core group.
    pub group: String,
    pub kind: String,
}

impl Grant {
    /// The grant of a ClusterGrant object. An object that cannot be read grants nothing.
    pub fn of(object: &Value) -> Self {
        Self::deserialize(&object["spec"]).unwrap_or_default()
    }

    /// Whether Applications of this hub namespace get the grant.
    pub fn applies_to(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|granted| granted == namespace)
    }

    pub fn permits_kind(&self, gvk: &GroupVersionKind) -> bool {
        self.kinds.iter().any(|granted| granted.group == gvk.group && granted.kind == gvk.kind)
    }

    pub fn permits_namespace(&self, namespace: &str) -> bool {
        self.target_namespaces.iter().any(|granted| granted == namespace)
    }
}

/// Whether a kind of Kubernetes itself has no namespace, apart from Namespace and the RBAC kinds.
pub fn is_cluster_scoped(group: &str, kind: &str) -> bool {
    CLUSTER_SCOPED.iter().any(|(known, kinds)| *known == group && (kinds.is_empty() || kinds.contains(&kind)))
}
