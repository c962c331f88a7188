//! The metadata that every rendered object gets, whatever its type: OAM's labels, the Application's own labels and
//! annotations, a name and a namespace.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{Context, Draft, RENDERED_BYTES_MAX, names};
use crate::{
    kinds::{
        OWN_PREFIX,
        application::{LAST_APPLIED_ANNOTATION, is_rendered},
    },
    model::{
        Digest, FieldError,
        object::{FieldErrorKind::TooLong, Metadata},
        rollout::PAUSE_LABEL,
    },
};

/// On every object: the name of its Application.
pub const APPLICATION_LABEL: &str = "app.oam.dev/name";
const NAMESPACE: &str = "app.oam.dev/namespace";
const COMPONENT: &str = "app.oam.dev/component";
/// On every object: the name of its revision.
pub const REVISION_LABEL: &str = "app.oam.dev/appRevision";
const RESOURCE_TYPE: &str = "app.oam.dev/resourceType";
/// Comma-separated keys of the Application's labels that its objects do not get.
const LABEL_FILTER: &str = "filter.oam.dev/label-keys";
const ANNOTATION_FILTER: &str = "filter.oam.dev/annotation-keys";

/// Annotations that no object keeps.
const NEVER_COPIED: [&str; 4] =
    ["app.oam.dev/inplace-upgrade", LABEL_FILTER, ANNOTATION_FILTER, LAST_APPLIED_ANNOTATION];

/// Kubernetes' bound on label values.
const LABEL_BYTES_MAX: usize = 63;

type Texts = Map<String, Value>;

/// What every object gets of the Application's own labels and annotations.
pub struct Copied {
    labels: Texts,
    annotations: Texts,
    /// Keys that no object gets, even if they come from elsewhere.
    without_labels: BTreeSet<String>,
    without_annotations: BTreeSet<String>,
}

impl Copied {
    pub fn of(application: &Metadata) -> Self {
        let keys = |filter: &str| application.annotations.get(filter).into_iter().flat_map(|keys| keys.split(','));
        let without_labels: BTreeSet<_> = keys(LABEL_FILTER).map(|key| key.trim().to_owned()).collect();
        // Not trimmed, unlike the label keys: so KubeVela does.
        let mut without_annotations: BTreeSet<_> = keys(ANNOTATION_FILTER).map(str::to_owned).collect();
        without_annotations.extend(NEVER_COPIED.map(str::to_owned));
        let copied = |own: &BTreeMap<String, String>, is_copied: &dyn Fn(&String) -> bool| {
            let own = own.iter().filter(|(key, _)| is_copied(key));
            own.map(|(key, value)| (key.clone(), value.as_str().into())).collect()
        };
        Self {
            labels: copied(&application.labels, &|key| {
                !key.starts_with(OWN_PREFIX) && key != PAUSE_LABEL && !without_labels.contains(key)
            }),
            annotations: copied(&application.annotations, &|key| {
                is_rendered(key) && !without_annotations.contains(key)
            }),
            without_labels,
            without_annotations,
        }
    }

    /// The fault if all objects together exceed [`RENDERED_BYTES_MAX`].
    pub fn too_long(&self) -> FieldError {
        let size = |texts: &Texts| -> usize {
            texts.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum()
        };
        let (labels, annotations) = (size(&self.labels), size(&self.annotations));
        let (field, bytes, filter) = match labels > annotations {
            true => ("labels", labels, LABEL_FILTER),
            false => ("annotations", annotations, ANNOTATION_FILTER),
        };
        let detail = format!(
            "{bytes} bytes are copied to every object of the Application, and all objects together may have at most \
             {RENDERED_BYTES_MAX}; shorten the {field}, or list those that no object needs in the annotation {filter}"
        );
        FieldError::new(format!("metadata.{field}"), TooLong, detail)
    }
}

/// The labels that a pod template has, and by which its Deployment finds its pods.
pub fn selector_labels(context: &Context<'_>) -> Texts {
    texts([(COMPONENT, &context.component.name)])
}

pub fn pod_labels(context: &Context<'_>) -> Texts {
    texts([(APPLICATION_LABEL, &context.application.metadata.name), (COMPONENT, &context.component.name)])
}

pub fn complete(context: &Context<'_>, draft: Draft) -> Value {
    let Draft { key, mut object, .. } = draft;
    let is_namespace = object["apiVersion"] == "v1" && object["kind"] == "Namespace";
    let Value::Object(fields) = &mut object else { return object };
    let metadata = fields.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
    // KubeVela lets an object pass whose metadata is no map; admission refuses it for having no name.
    let Value::Object(metadata) = metadata else { return object };

    let mut labels = own_texts(metadata, "labels");
    labels.extend(identifying_labels(context, &key));
    let annotations = annotations(context, own_texts(metadata, "annotations"));
    metadata.insert("labels".into(), Value::Object(labels.clone()));

    if !is_filled(metadata.get("name")) {
        match (key.as_str(), context.component.name.as_str()) {
            ("", "") => drop(metadata.remove("name")),
            ("", component) => drop(metadata.insert("name".into(), component.into())),
            (_, component) => {
                // The hash is taken before anything that is the same for all objects of the Application is added.
                if let Some(Value::Object(labels)) = metadata.get_mut("labels") {
                    labels.remove(REVISION_LABEL);
                }
                let hash = names::hash(&object);
                object["metadata"]["name"] = format!("{component}-auxiliaryworkload-{hash}").into();
            }
        }
    }

    labels.insert(RESOURCE_TYPE.into(), if key.is_empty() { "WORKLOAD" } else { "TRAIT" }.into());
    labels.extend(common_labels(context));
    object["metadata"]["labels"] = Value::Object(labels);
    object["metadata"]["annotations"] = Value::Object(annotations);
    if !is_filled(object["metadata"].get("namespace")) && !is_namespace {
        object["metadata"]["namespace"] = namespace(context).into();
    }
    object
}

/// Labels for the component of an object, and its role in the component.
fn identifying_labels(context: &Context<'_>, key: &str) -> Texts {
    let mut labels = pod_labels(context);
    labels.insert(REVISION_LABEL.into(), revision_label(context.revision).into());
    if key.is_empty() {
        // A type may have a version (`webservice@v1`), and "@" is not allowed in a label value.
        labels.insert("workload.oam.dev/type".into(), context.component.type_.replace('@', "-").into());
    } else {
        labels.insert("trait.oam.dev/type".into(), "AuxiliaryWorkload".into());
        labels.insert("trait.oam.dev/resource".into(), key.into());
    }
    labels
}

/// The name of the ApplicationRevision. Where it is too long for a label, as that of a long Application name is from some
/// revision on, its end is replaced by a digest: members refuse objects with an invalid label.
fn revision_label(revision: &str) -> String {
    if revision.len() <= LABEL_BYTES_MAX {
        return revision.to_owned();
    }
    let digest = Digest::of(revision.as_bytes()).short();
    let kept: String = revision.chars().take(LABEL_BYTES_MAX - digest.len() - 1).collect();
    format!("{kept}-{digest}")
}

/// Labels that all objects of the component have: the Application's own labels, overridden by those that identify the
/// component.
fn common_labels(context: &Context<'_>) -> Texts {
    let mut labels = context.copied.labels.clone();
    labels.extend(pod_labels(context));
    labels.insert(NAMESPACE.into(), namespace(context).into());
    labels.insert(REVISION_LABEL.into(), revision_label(context.revision).into());
    labels.retain(|key, _| !context.copied.without_labels.contains(key));
    labels
}

fn annotations(context: &Context<'_>, own: Texts) -> Texts {
    let mut annotations = own;
    annotations.extend(context.copied.annotations.clone());
    annotations.retain(|key, _| !context.copied.without_annotations.contains(key));
    annotations
}

/// A map of the object's own metadata; empty if one of its values is no string.
fn own_texts(metadata: &Map<String, Value>, field: &str) -> Texts {
    let own = metadata.get(field).and_then(Value::as_object);
    own.filter(|own| own.values().all(Value::is_string)).cloned().unwrap_or_default()
}

/// An Application that was never stored may have no namespace.
fn namespace<'a>(context: &Context<'a>) -> &'a str {
    match context.application.metadata.namespace.as_str() {
        "" => "default",
        namespace => namespace,
    }
}

fn is_filled(value: Option<&Value>) -> bool {
    value.and_then(Value::as_str).is_some_and(|text| !text.is_empty())
}

fn texts<const N: usize>(pairs: [(&str, &String); N]) -> Texts {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.as_str().into())).collect()
}
