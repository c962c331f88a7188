//! History: the revisions of an Application as users read them.
//!
//! Owns: the state of a revision, its source without secret values, and what differs between two sources. Must never:
//! return a value of a Secret, or a digest of one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    kinds::application::{LAST_APPLIED_ANNOTATION, is_rendered},
    model::{
        Placement,
        rollout::{Phase, Withheld, short},
        text::cut,
    },
};

/// Of a value in a list of changes.
const VALUE_BYTES_MAX: usize = 48;
/// The only field of the object that replaces a secret value. Members refuse a Secret with such a value, so applying a
/// source by mistake overwrites nothing.
const HIDDEN: &str = "hidden";

/// `status` of an ApplicationRevision. It is derived when it is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionStatus {
    pub state: RevisionState,
    /// Why it is rejected, or what it waits for.
    pub message: String,
    /// The clusters that are to run it, in order of names.
    pub clusters: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionState {
    /// It is the stable revision.
    Serving,
    RollingOut,
    Queued,
    Rejected,
    Superseded,
}

/// The status of the revision `name`.
pub fn status(placement: &Placement, name: &str, is_newest: bool) -> RevisionStatus {
    let rows = placement.rows.iter().filter(|row| row.revision == name && !row.only_removes());
    let mut clusters: Vec<String> = rows.map(|row| row.cluster_name.clone()).collect();
    clusters.sort();
    let rejection = match &placement.rollout.withheld {
        Some(Withheld::Rejected(rejection)) if placement.spec() == name => Some(rejection),
        _ => placement.rollout.rejected.iter().find(|rejection| rejection.revision == name),
    };
    let (state, message) = match (placement.rollout.under_way(), rejection) {
        (Some(rollout), _) if rollout.revision == name => {
            let is_queued = rollout.phase == Phase::Queued && clusters.is_empty();
            (if is_queued { RevisionState::Queued } else { RevisionState::RollingOut }, rollout.message.clone())
        }
        _ if placement.stable() == name => (RevisionState::Serving, String::new()),
        (_, Some(rejection)) => (RevisionState::Rejected, rejection.message.clone()),
        (Some(rollout), _) if is_newest => (RevisionState::Queued, format!("waits for {}", short(&rollout.revision))),
        (None, _) if is_newest => (RevisionState::Queued, "not placed yet".into()),
        _ => (RevisionState::Superseded, String::new()),
    };
    RevisionStatus { state, message, clusters }
}

/// The Application of the revision `name` as its author wrote it. Each value of a Secret is replaced by the revision since
/// which it is unchanged. `earlier` has the revisions before it with their Applications, the newest first.
pub fn source(name: &str, mut application: Value, mut earlier: impl Iterator<Item = (String, Value)>) -> Value {
    if let Some(Value::Object(metadata)) = application.get_mut("metadata") {
        for texts in metadata.values_mut().filter_map(Value::as_object_mut) {
            texts.retain(|key, _| is_rendered(key) && key != LAST_APPLIED_ANNOTATION);
        }
        metadata.retain(|_, value| *value != json!({}));
    }
    let hidden = |revision: &str| json!({HIDDEN: format!("set in {}", short(revision))});
    let mut unchanged: Vec<_> = secret_values(&mut application)
        .into_iter()
        .map(|(key, place)| (key, std::mem::replace(&mut *place, hidden(name)), place))
        .collect();
    while !unchanged.is_empty()
        && let Some((revision, mut older)) = earlier.next()
    {
        let before: BTreeMap<_, _> = secret_values(&mut older).into_iter().collect();
        unchanged.retain(|(key, value, _)| before.get(key).is_some_and(|known| **known == *value));
        for (.., place) in &mut unchanged {
            **place = hidden(&revision);
        }
    }
    application
}

/// The values of all Secrets at any depth, each with a text that identifies it across revisions.
fn secret_values(value: &mut Value) -> Vec<(String, &mut Value)> {
    let secret = (value["kind"] == "Secret")
        .then(|| format!("{}/{}", value["metadata"]["namespace"], value["metadata"]["name"]));
    match (value, secret) {
        (Value::Object(fields), Some(secret)) => {
            let mut found = Vec::new();
            for (field, value) in fields {
                let key = format!("{secret}/{field}");
                match (field.as_str(), value) {
                    ("data" | "stringData", Value::Object(values)) => {
                        found.extend(values.iter_mut().map(|(name, value)| (format!("{key}/{name}"), value)));
                    }
                    ("data" | "stringData", value) => found.push((key, value)),
                    // A Secret that was exported from a cluster repeats its values there.
                    ("metadata", metadata) => {
                        let applied =
                            metadata.get_mut("annotations").and_then(|all| all.get_mut(LAST_APPLIED_ANNOTATION));
                        found.extend(applied.map(|value| (key, value)));
                    }
                    _ => {}
                }
            }
            found
        }
        (Value::Object(fields), None) => fields.values_mut().flat_map(secret_values).collect(),
        (Value::Array(items), _) => items.iter_mut().flat_map(secret_values).collect(),
        _ => Vec::new(),
    }
}

/// What differs between two results of [`source`], such as `web.image: nginx:1.29 → nginx:1.30`.
pub fn changes(old: &Value, new: &Value) -> Vec<String> {
    ["spec", "metadata"].into_iter().flat_map(|field| changes_at("", &old[field], &new[field])).collect()
}

fn changes_at(path: &str, old: &Value, new: &Value) -> Vec<String> {
    if old == new {
        return Vec::new();
    }
    let text = |value: &Value| match value {
        Value::String(text) if text.contains(char::is_control) => None,
        // Images differ at their ends.
        Value::String(text) if text.len() > VALUE_BYTES_MAX => match text.rsplit_once('/') {
            Some((_, end)) => Some(cut(format!("…/{end}"), VALUE_BYTES_MAX)),
            None => Some(cut(text.clone(), VALUE_BYTES_MAX)),
        },
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    };
    let mut found = Vec::new();
    if let Some((before, after)) = parts(old).zip(parts(new)) {
        for key in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
            let name = cut(key.clone(), crate::model::text::WORD_BYTES_MAX);
            let inner = if path.is_empty() { name } else { format!("{path}.{name}") };
            let is_wrapper = ["components", "properties", "traits", "objects"].contains(&key.as_str());
            match (before.get(key), after.get(key)) {
                (Some(old), Some(new)) => found.extend(changes_at(if is_wrapper { path } else { &inner }, old, new)),
                (None, _) => found.push(format!("{inner} added")),
                (_, None) => found.push(format!("{inner} removed")),
            }
        }
    }
    match text(old).zip(text(new)) {
        _ if !found.is_empty() => found,
        Some((old, new)) if old != new => vec![format!("{path}: {old} → {new}")],
        _ if path.is_empty() => vec!["order changed".into()],
        _ => vec![format!("{path} changed")],
    }
}

/// The fields of an object, or the items of a list by their names; `None` for a value that is compared as a whole.
fn parts(value: &Value) -> Option<BTreeMap<String, &Value>> {
    let name = |item: &Value| match item["kind"].as_str().zip(item["metadata"]["name"].as_str()) {
        Some((kind, name)) => Some(format!("{kind}/{name}")),
        None => item["name"].as_str().or(item["type"].as_str()).map(str::to_owned),
    };
    match value {
        Value::Object(fields) if !fields.contains_key(HIDDEN) => {
            Some(fields.iter().map(|(key, value)| (key.clone(), value)).collect())
        }
        Value::Array(items) => {
            let named: BTreeMap<_, _> = items.iter().filter_map(|item| Some((name(item)?, item))).collect();
            (named.len() == items.len()).then_some(named)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_shows_that_a_secret_has_changed_and_never_its_value() {
        let application = |password: &str| {
            let metadata = json!({"name": "db", "annotations": {LAST_APPLIED_ANNOTATION: "s3cr3t"}});
            let secret = json!({"kind": "Secret", "metadata": metadata,
                "data": {"user": "s3cr3t"}, "stringData": {"password": password}});
            json!({"metadata": metadata, "spec": {"components": [{"name": "raw", "properties": {"objects": [secret]}}]}})
        };
        let old = source("db-v1", application("s3cr3t-1"), std::iter::empty());
        let new = source("db-v2", application("s3cr3t-2"), std::iter::once(("db-v1".into(), application("s3cr3t-1"))));
        assert!(!format!("{old}{new}").contains("s3cr3t"), "{new}");
        assert_eq!(changes(&old, &new), ["raw.Secret/db.stringData.password changed"]);
    }

    #[test]
    fn changes_name_components_and_not_their_positions() {
        let component = |name: &str, image: &str| json!({"name": name, "properties": {"image": image}});
        let old = json!({"spec": {"components": [component("web", "nginx:1"), component("old", "a")]}});
        let new = json!({"spec": {"components": [component("api", "a"), component("web", "nginx:2")]}});
        assert_eq!(changes(&old, &new), ["api added", "old removed", "web.image: nginx:1 → nginx:2"]);
    }
}
