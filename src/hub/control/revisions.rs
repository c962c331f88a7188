//! Revisions: the rendered Application, and what has to be stored for a new revision.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use serde_json::{Value, json};

use super::{
    Controller,
    index::{self, StoredApplication},
};
use crate::{
    flow::render::{described, render},
    hub::{events::uid_of, keys},
    kinds::{APPLICATION, APPLICATION_REVISION, Kind},
    model::{Application, Digest, FieldError, Now, object::FieldErrorKind, revision::Revision},
    store::{Key, Operation, TRANSACTION_BYTES_MAX, blobs, object},
};

/// The size limit of a transaction, without its key and the leader's compare.
const REVISION_BYTES_MAX: usize = TRANSACTION_BYTES_MAX - (4 << 10);

/// Why a spec could not be rendered; it is only rendered again if it changes.
#[derive(Debug, Clone)]
pub struct RenderFaults {
    spec: Digest,
    pub faults: Vec<FieldError>,
}

/// The revision of an Application, and what has to be stored for it if it is new.
pub struct Snapshot {
    pub name: String,
    pub revision: Arc<Revision>,
    pub pieces: Vec<Operation>,
    /// Its manifests, if it is new.
    pub blobs: BTreeMap<Digest, Bytes>,
}

impl Snapshot {
    pub fn stored(known: &index::Snapshot) -> Self {
        Self { name: known.name.clone(), revision: known.revision.clone(), pieces: Vec::new(), blobs: BTreeMap::new() }
    }

    /// A revision without a name, for what-if questions. Fails as [`render`] does.
    pub fn preview(application: &Application) -> Result<Self, Vec<FieldError>> {
        Self::render(application, (String::new(), 0), Digest::of(&[]), &Value::Null)
    }

    fn render(
        application: &Application,
        (name, number): (String, u64),
        spec_digest: Digest,
        carried: &Value,
    ) -> Result<Self, Vec<FieldError>> {
        let rendered = render(application, &name)?;
        let mut blobs: BTreeMap<Digest, Bytes> = BTreeMap::new();
        let mut address = |value: &Value| {
            let bytes = Bytes::from(value.to_string());
            let digest = Digest::of(&bytes);
            blobs.insert(digest, bytes);
            digest
        };
        let revision = Revision {
            application: application.metadata.object_name(),
            application_uid: application.metadata.uid.clone(),
            number,
            spec_digest,
            application_blob: address(carried),
            components: rendered.components.into_iter().map(|component| described(component, &mut address)).collect(),
        };
        Ok(Self { name, revision: Arc::new(revision), pieces: Vec::new(), blobs })
    }
}

impl Controller {
    /// The newest revision if it is of this spec, else a new one. `None` where the spec cannot be rendered.
    pub(super) fn snapshot(&mut self, now: Now, stored: &StoredApplication) -> Option<Snapshot> {
        let uid = &stored.view.metadata.uid;
        let newest = self.index.newest(uid);
        if let Some(newest) = newest.filter(|newest| newest.revision.spec_digest == stored.spec_digest) {
            self.render_faults.remove(uid);
            return Some(Snapshot::stored(newest));
        }
        if self.render_faults.get(uid).is_some_and(|known| known.spec == stored.spec_digest) {
            return None;
        }
        let metadata = &stored.view.metadata;
        // A deleted Application of the same name may have left revisions that are not deleted yet.
        let mut number = newest.map_or(0, |newest| newest.revision.number) + 1;
        let key_of =
            |number| keys::key(&APPLICATION_REVISION, &metadata.namespace, &format!("{}-v{number}", metadata.name));
        while self.index.has_snapshot_key(&key_of(number)) {
            number += 1;
        }
        match make_snapshot(now, stored, number, key_of(number)) {
            Ok(snapshot) => {
                self.render_faults.remove(uid);
                Some(snapshot)
            }
            Err(faults) => {
                let message = faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
                self.tell(now, stored, true, "RenderFailed", message);
                self.render_faults.insert(uid.clone(), RenderFaults { spec: stored.spec_digest, faults });
                None
            }
        }
    }
}

fn make_snapshot(now: Now, stored: &StoredApplication, number: u64, key: Key) -> Result<Snapshot, Vec<FieldError>> {
    let name = format!("{}-v{number}", stored.view.metadata.name);
    let snapshot = Snapshot::render(&stored.view, (name, number), stored.spec_digest, &carried(stored))?;
    let revision = &snapshot.revision;
    let object = object::encode(&owned_object(now, stored, (&APPLICATION_REVISION, &snapshot.name), json!(revision)));
    if object.len() > REVISION_BYTES_MAX {
        let count: usize = revision.components.iter().map(|component| component.manifests.len()).sum();
        let detail =
            format!("renders {count} objects, whose list is too large for one revision: split the Application");
        return Err(vec![FieldError::new("spec.components", FieldErrorKind::TooMany, detail)]);
    }
    let mut pieces: Vec<Operation> = Vec::new();
    for (digest, bytes) in &snapshot.blobs {
        let transactions = blobs::transactions(digest, bytes)
            .map_err(|error| vec![FieldError::new("spec", FieldErrorKind::TooLong, error.to_string())])?;
        pieces.extend(transactions.into_iter().flat_map(|transaction| transaction.operations));
    }
    pieces.push(Operation::Put(key, object));
    Ok(Snapshot { pieces, ..snapshot })
}

/// The Application as it is part of every work: enough to create it again in an empty hub.
fn carried(stored: &StoredApplication) -> Value {
    let object = stored.object();
    let mut metadata = json!({"name": object["metadata"]["name"], "namespace": object["metadata"]["namespace"]});
    for field in ["labels", "annotations"] {
        if let Some(map) = object["metadata"].get(field) {
            metadata[field] = map.clone();
        }
    }
    json!({
        "apiVersion": APPLICATION.gvk.api_version(),
        "kind": APPLICATION.gvk.kind,
        "metadata": metadata,
        "spec": object["spec"],
    })
}

/// A new object that the hub creates for an Application.
pub fn owned_object(now: Now, stored: &StoredApplication, (kind, name): (&Kind, &str), spec: Value) -> Value {
    let metadata = &stored.view.metadata;
    let hash = Digest::of(format!("{}\n{name}", metadata.uid).as_bytes()).to_string();
    let mut object = json!({
        "apiVersion": kind.gvk.api_version(),
        "kind": kind.gvk.kind,
        "metadata": {
            "name": name,
            "namespace": metadata.namespace,
            "uid": uid_of(&hash),
            "generation": 1,
            "creationTimestamp": now.wall.to_string(),
            "labels": {"app.oam.dev/name": metadata.name},
            "ownerReferences": [{
                "apiVersion": APPLICATION.gvk.api_version(),
                "kind": APPLICATION.gvk.kind,
                "name": metadata.name,
                "uid": metadata.uid,
                "controller": true,
            }],
        },
    });
    object["spec"] = spec;
    object
}
