//! Content: the manifests of a revision without replicas and the revision's own labels, and how two revisions differ.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;

use super::History;
use crate::{
    model::{Digest, ObjectName, ObjectRef, revision::Revision, rollout::PUBLISH_ANNOTATION, work::holds_data},
    render::{REVISION_LABEL, has_replicas},
};

/// Kinds whose older manifest undoes all that the newer one did, by group.
const REVERSIBLE: [(&str, &str); 5] = [
    ("apps", "Deployment"),
    ("apps", "DaemonSet"),
    ("", "Service"),
    ("", "ConfigMap"),
    ("networking.k8s.io", "Ingress"),
];

/// Digests of what a revision runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// Of all manifests, in any order.
    pub digest: Digest,
    /// In the order of the revision.
    manifests: Vec<Digests>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Digests {
    whole: Digest,
    /// Without `metadata`, to which the labels of the Application are copied.
    body: Digest,
    pod_template: Option<Digest>,
}

/// Removes what differs between two revisions of the same content.
pub fn normalize(manifest: &mut Value) {
    let replicas = has_replicas(manifest).then_some(("/spec", "replicas"));
    let own = [("/metadata/labels", REVISION_LABEL), ("/metadata/annotations", PUBLISH_ANNOTATION)];
    for (pointer, key) in own.into_iter().chain(replicas) {
        if let Some(Value::Object(fields)) = manifest.pointer_mut(pointer) {
            fields.remove(key);
        }
    }
}

impl Content {
    /// A manifest whose blob is missing counts as different from all others.
    pub fn of(revision: &Revision, blob: impl Fn(&Digest) -> Option<Bytes>) -> Self {
        let digests = |address: &Digest| {
            let Some(mut manifest) = blob(address).and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok())
            else {
                return Digests { whole: *address, body: *address, pod_template: None };
            };
            normalize(&mut manifest);
            let whole = Digest::of_json(&manifest);
            manifest.get_mut("metadata").map(Value::take);
            let pod_template = manifest.pointer("/spec/template").map(Digest::of_json);
            Digests { whole, body: Digest::of_json(&manifest), pod_template }
        };
        let all = revision.components.iter().flat_map(|component| &component.manifests);
        let manifests: Vec<Digests> = all.map(|manifest| digests(&manifest.blob)).collect();
        let sorted: BTreeSet<String> = manifests.iter().map(|digests| digests.whole.to_string()).collect();
        Self { digest: Digest::of(String::from_iter(sorted).as_bytes()), manifests }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.manifests.is_empty()
    }
}

/// What changes in a cluster that goes from one revision to another.
#[derive(Debug, Default)]
pub(super) struct Difference<'a> {
    /// Components of either revision whose objects differ, or whose pods name objects that do.
    pub components: BTreeSet<&'a str>,
    /// Objects that differ in more than their metadata.
    pub changed: BTreeSet<&'a ObjectRef>,
    pub added: Vec<&'a ObjectRef>,
    pub removed: Vec<&'a ObjectRef>,
    /// An object whose change going back does not undo.
    pub irreversible: Option<&'a ObjectRef>,
    pub replaces_pods: bool,
}

/// Group, kind and name → the object, its component and its digests.
type Objects<'a> = BTreeMap<(&'a str, &'a str, &'a ObjectName), (&'a ObjectRef, &'a str, Digests)>;

fn objects<'a>(history: &'a dyn History, name: &str) -> Objects<'a> {
    let Some((revision, content)) = history.revision(name).zip(history.content(name)) else { return Objects::new() };
    let listed = revision.components.iter().flat_map(|component| {
        component.manifests.iter().map(move |manifest| (&manifest.object, component.name.as_str()))
    });
    let entry = |((object, component), digests): ((&'a ObjectRef, &'a str), &Digests)| {
        ((&*object.gvk.group, &*object.gvk.kind, &object.name), (object, component, *digests))
    };
    listed.zip(&content.manifests).map(entry).collect()
}

impl<'a> Difference<'a> {
    pub fn of(history: &'a dyn History, from: &str, to: &str) -> Self {
        let (mut old, mut difference) = (objects(history, from), Self::default());
        for (key, (object, component, new)) in objects(history, to) {
            let before = old.remove(&key);
            if before.is_some_and(|(.., old)| old.whole == new.whole) {
                continue;
            }
            difference.components.extend(before.map(|(_, component, _)| component).into_iter().chain([component]));
            difference.added.extend(before.is_none().then_some(object));
            difference.replaces_pods |= before.and_then(|(.., old)| old.pod_template) != new.pod_template;
            if before.is_none_or(|(.., old)| old.body != new.body) {
                difference.note_change(object);
            }
        }
        for (object, component, _) in old.into_values() {
            difference.components.insert(component);
            difference.removed.push(object);
            difference.note_change(object);
        }
        for component in history.revision(to).into_iter().flat_map(|revision| revision.components.iter()) {
            if component.references.iter().any(|name| difference.components.contains(name.as_str())) {
                difference.components.insert(&component.name);
            }
        }
        difference
    }

    fn note_change(&mut self, object: &'a ObjectRef) {
        self.changed.insert(object);
        if !REVERSIBLE.contains(&(&object.gvk.group, &object.gvk.kind)) {
            self.irreversible.get_or_insert(object);
        }
    }

    /// An object with data that the change deletes.
    pub fn deleted_data(&self) -> Option<&'a ObjectRef> {
        self.removed.iter().copied().find(|object| holds_data(&object.gvk) || object.gvk.is_custom())
    }
}
