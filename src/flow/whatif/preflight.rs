//! Preflight: what a cluster is asked about an Application that it would run after a failover.
//!
//! Must never: give the cluster the values of Secrets, ConfigMaps, environment variables or arguments. The Application is
//! not in its slice (rule 10).

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;

use crate::{
    kinds::application::LAST_APPLIED_ANNOTATION,
    model::{
        Digest, ObjectRef,
        revision::RenderedManifest,
        survival::{PREFLIGHT_BYTES_MAX, Preflight},
    },
    render::{needs, pod_spec_mut},
};

/// Finds the content of a blob.
pub type BlobReader<'a> = &'a dyn Fn(&Digest) -> Option<Bytes>;

/// `{}` in base64: a valid value for every type of Secret.
const PLACEHOLDER: &str = "e30=";
/// More than the group, version and kind of a needed object take in a message.
const KIND_BYTES: usize = 64;

/// What has to be checked in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Checklist {
    /// Blobs of the manifests that would be new there.
    pub manifests: BTreeSet<Digest>,
    /// Objects that would have to exist there already.
    pub needs: BTreeSet<ObjectRef>,
}

impl Checklist {
    /// Adds what the object of a manifest needs.
    pub fn add_needs(&mut self, manifest: &RenderedManifest, blobs: BlobReader<'_>) {
        // These may be large, and reference nothing.
        if !matches!(manifest.object.gvk.kind.as_str(), "ConfigMap" | "Secret") {
            self.needs.extend(read(blobs, &manifest.blob).iter().flat_map(needs));
        }
    }

    /// The objects and needs of a preflight. The error says why there is none: a blob is gone, or it would be too large.
    pub fn preflight(&self, blobs: BlobReader<'_>) -> Result<Preflight, &'static str> {
        let mut bytes: usize = self.needs.iter().map(|need| KIND_BYTES + need.name.to_string().len()).sum();
        let mut objects = Vec::new();
        for blob in &self.manifests {
            let object = redacted(read(blobs, blob).ok_or("its revision is no longer stored")?);
            bytes += object.to_string().len() + 1;
            objects.push(object);
        }
        if bytes >= PREFLIGHT_BYTES_MAX {
            return Err("its manifests are too large for a dry run");
        }
        // A dry run of a Namespace does not create it, so the objects in it cannot be tried.
        let namespaces = objects.iter().filter(|object| object["kind"] == "Namespace");
        let namespaces: Vec<Value> = namespaces.map(|namespace| namespace["metadata"]["name"].clone()).collect();
        objects.retain(|object| !namespaces.contains(&object["metadata"]["namespace"]));
        Ok(Preflight { objects, needs: self.needs.iter().cloned().collect(), ..Preflight::default() })
    }
}

fn read(blobs: BlobReader<'_>, blob: &Digest) -> Option<Value> {
    serde_json::from_slice(&blobs(blob)?).ok()
}

/// The manifest with placeholders for the values that may be confidential. It stays valid.
fn redacted(mut object: Value) -> Value {
    for (field, placeholder) in [("data", PLACEHOLDER), ("binaryData", PLACEHOLDER), ("stringData", "{}")] {
        let values = object.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten();
        values.for_each(|(_, value)| *value = placeholder.into());
    }
    if let Some(annotations) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(LAST_APPLIED_ANNOTATION);
    }
    for list in ["initContainers", "containers"] {
        pod_spec_mut(&mut object).and_then(|spec| spec.get_mut(list)).into_iter().for_each(redact_containers);
    }
    object
}

/// Commands, arguments, and the values of variables and HTTP headers, also in probes and hooks.
fn redact_containers(part: &mut Value) {
    part.as_array_mut().into_iter().flatten().for_each(redact_containers);
    for (field, value) in part.as_object_mut().into_iter().flatten() {
        match field.as_str() {
            "command" | "args" => *value = vec!["redacted"].into(),
            "value" => *value = "".into(),
            _ => redact_containers(value),
        }
    }
}
