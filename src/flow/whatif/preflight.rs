//! Preflight: what a cluster is asked about an Application that it would run after a failover.
//!
//! Must never: give the cluster the values of Secrets, ConfigMaps, annotations, environment variables or arguments. The
//! Application is not in its slice (rule 10).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;

use crate::{
    kinds::application::ADOPT_ANNOTATION,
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
/// Annotations that decide whether an object is accepted. Any other one may contain a token, or a copy of a Secret.
const KEPT_ANNOTATIONS: [&str; 3] =
    [ADOPT_ANNOTATION, "kubernetes.io/ingress.class", "kubernetes.io/service-account.name"];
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

/// What the objects of manifests need, by blob. A manifest is parsed once, for all clusters and losses.
#[derive(Debug, Default)]
pub struct NeedsCache(BTreeMap<Digest, BTreeSet<ObjectRef>>);

impl NeedsCache {
    pub fn of(&mut self, manifest: &RenderedManifest, blobs: BlobReader<'_>) -> &BTreeSet<ObjectRef> {
        self.0.entry(manifest.blob).or_insert_with(|| match manifest.object.gvk.kind.as_str() {
            // These may be large, and reference nothing.
            "ConfigMap" | "Secret" => BTreeSet::new(),
            _ => read(blobs, &manifest.blob).as_ref().map(needs).unwrap_or_default(),
        })
    }
}

impl Checklist {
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
    remove_annotations(&mut object);
    for list in ["initContainers", "containers"] {
        pod_spec_mut(&mut object).and_then(|spec| spec.get_mut(list)).into_iter().for_each(redact_containers);
    }
    object
}

/// Of the object and of all templates in it.
fn remove_annotations(part: &mut Value) {
    if let Some(annotations) = part.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.retain(|key, _| KEPT_ANNOTATIONS.contains(&key.as_str()));
    }
    match part {
        Value::Array(items) => items.iter_mut().for_each(remove_annotations),
        Value::Object(fields) => fields.values_mut().for_each(remove_annotations),
        _ => {}
    }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_manifest_is_parsed_once() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"priorityClassName": "high"}});
        let manifest = RenderedManifest {
            object: ObjectRef::of(&pod).expect("an object"),
            blob: Digest::of_json(&pod),
            run: None,
        };
        let mut cache = NeedsCache::default();
        assert_eq!(cache.of(&manifest, &|_| Some(Bytes::from(pod.to_string()))).len(), 1);
        assert_eq!(cache.of(&manifest, &|_| None).len(), 1);
    }
}
