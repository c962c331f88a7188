//! A work: the manifests and removals of one Application for one cluster. Complete: whoever executes has no choice left.

use serde::{Deserialize, Serialize};

use super::{
    digest::Digest,
    object::{GroupVersionKind, ObjectName, ObjectRef, Uid},
    placement::Patch,
    run::Run,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Work {
    pub application: ObjectName,
    pub application_uid: Uid,
    pub cluster: Uid,
    /// Counts per (application uid, cluster uid) within one incarnation; an agent only goes forward.
    pub generation: u64,
    pub revision: String,
    /// Blob of the Application itself.
    pub application_blob: Digest,
    /// Applied in this order, before any removal.
    pub manifests: Vec<Manifest>,
    /// Executed last, and only these: nothing is ever removed for being absent.
    pub removals: Vec<Removal>,
    /// An agent that lacks one of these refuses the work instead of ignoring fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<String>,
    /// Trace id of the request that caused this generation, 32 hex characters; leads from apply to report.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// What is known of objects that run to an end, for an agent whose ledger does not have it. Not part of the digest: what
    /// is known grows within a generation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Run>,
}

/// Feature of a work with runs of other clusters: an agent that ignored them would begin them again.
pub const RUNS_FEATURE: &str = "runs";
/// A work with the removal of an object that [`holds_objects`] needs this feature: an older agent would delete the object.
pub const RELEASE_FEATURE: &str = "release";

/// Feature of a work with a fenced component (rule 5). The agent confirms a removal only when the pods of the object are gone,
/// and applies the work only while the hub confirms that it is current.
pub const FENCED_FEATURE: &str = "fenced";

/// Feature of a work whose Application is paused: the agent observes its objects, and neither writes nor removes any.
pub const PAUSED_FEATURE: &str = "paused";

/// Blob + patches = the object, whose digest must be `result`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub component: String,
    pub object: ObjectRef,
    pub blob: Digest,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub patches: Vec<Patch>,
    pub result: Digest,
}

/// The only order to delete there is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Removal {
    pub object: ObjectRef,
    /// The object's UID in the member, where a report named it. Without it the agent removes only what its own
    /// ledger says it made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// The revision that last listed the object.
    pub revision: String,
    pub reason: RemovalReason,
    /// Who caused it: the user of the request, who agreed to it, or [`PLACEMENT_AUTHOR`].
    pub author: String,
}

/// Whether objects of this kind hold data that another cluster cannot make anew from their manifest. While the Application
/// lists such an object, no work orders its removal: a component that moves leaves it behind.
pub fn holds_data(gvk: &GroupVersionKind) -> bool {
    holds_objects(gvk)
        || matches!(
            (gvk.group.as_str(), gvk.kind.as_str()),
            ("", "PersistentVolumeClaim" | "PersistentVolume")
                | ("snapshot.storage.k8s.io", "VolumeSnapshot")
                | ("cdi.kubevirt.io", "DataVolume")
        )
}

/// Whether deleting an object of this kind deletes other objects, which no removal names (rule 1). The agent gives such an
/// object up instead of deleting it.
pub fn holds_objects(gvk: &GroupVersionKind) -> bool {
    matches!(
        (gvk.group.as_str(), gvk.kind.as_str()),
        ("", "Namespace") | ("apiextensions.k8s.io", "CustomResourceDefinition")
    )
}

/// Author of what the hub decided by itself. Any other author but [`FAILBACK_AUTHOR`] is a person, or a tool of theirs, who
/// named it or agreed to that very set (rule 14).
pub const PLACEMENT_AUTHOR: &str = "placement";
/// Author of removals of what stood in for a lost cluster that is back: they only undo what the loss caused, so they need no
/// confirmation.
pub const FAILBACK_AUTHOR: &str = "failback";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RemovalReason {
    /// A newer revision no longer lists it.
    NotInRevision,
    /// The component no longer runs in this cluster.
    PlacedElsewhere,
    /// The Application was deleted by name.
    ApplicationDeleted,
    /// The cluster has to be emptied: it is drained, or has a `NoExecute` taint that the policies do not tolerate.
    ClusterDrained,
    /// The Application was deleted, and what it runs is to stay. Only in placements: the work has the feature
    /// [`ORPHAN`] instead.
    Orphaned,
}

/// Feature of a work whose removals take the owner's label off the objects, and delete nothing. An agent that lacks it
/// refuses the work.
pub const ORPHAN: &str = "Orphan";

impl Removal {
    /// Whether the Application has given the object up, so that another one may take it over.
    pub fn is_given_up(&self) -> bool {
        matches!(self.reason, RemovalReason::NotInRevision | RemovalReason::ApplicationDeleted)
    }
}

impl Work {
    /// The identity of its content, compared by hub and agent on resume.
    pub fn digest(&self) -> Digest {
        let mut content = serde_json::to_value(self).unwrap_or_default();
        content.as_object_mut().into_iter().for_each(|content| drop(content.remove("runs")));
        Digest::of_json(&content)
    }

    /// Every blob an agent needs before the work may enter its ledger.
    pub fn blobs(&self) -> impl Iterator<Item = Digest> + '_ {
        self.manifests.iter().map(|manifest| manifest.blob).chain([self.application_blob])
    }

    /// Whether its removals leave the objects where they are.
    pub fn orphans(&self) -> bool {
        self.features.iter().any(|feature| feature == ORPHAN)
    }

    /// Whether it has the [`FENCED_FEATURE`].
    pub fn is_fenced(&self) -> bool {
        self.features.iter().any(|feature| feature == FENCED_FEATURE)
    }

    /// Whether it has the [`PAUSED_FEATURE`].
    pub fn is_paused(&self) -> bool {
        self.features.iter().any(|feature| feature == PAUSED_FEATURE)
    }

    /// Nothing left to run: once its removals are confirmed it is finished.
    pub fn is_removal(&self) -> bool {
        self.manifests.is_empty()
    }
}
