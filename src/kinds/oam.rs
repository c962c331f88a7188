//! Labels, annotations and finalizers by which KubeVela lets an Application change what its controller does.
//!
//! Owns: what becomes of each here; docs/reference/oam.md has the same table for users. Must never: accept one that asks
//! for something and ignore it.

use serde_json::{Value, json};

use super::{
    application::{WORKS_FINALIZER, source_digest},
    strict::Finding,
};
use crate::model::{
    FieldError,
    object::FieldErrorKind::Forbidden,
    rollout::{PAUSE_LABEL, PUBLISH_ANNOTATION},
};

/// Condition of an Application that exists while it has the [`PAUSE_LABEL`].
pub const PAUSED: &str = "Paused";
/// Condition of an Application that exists, as `False`, while an edit is held back.
pub const PUBLISHED: &str = "Published";

/// KubeVela puts it on every Application; an exported Application still has it, and nothing here would take it off.
const TRACKER_FINALIZER: &str = "app.oam.dev/resource-tracker-finalizer";

/// On an Application: its deletion leaves what it runs. The second is what `kubectl delete --cascade=orphan` sets.
const ORPHAN_FINALIZERS: [&str; 2] = ["app.oam.dev/orphan-resource", ORPHAN_FINALIZER];
pub const ORPHAN_FINALIZER: &str = "orphan";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// As in KubeVela.
    Supported,
    /// Nothing has to be done for it.
    NoEffect,
    /// Refused, and why; with `true` only where the value is "true", since another one asks for nothing.
    Refused(bool, &'static str),
}

use Treatment::{NoEffect, Refused, Supported};

const IDENTITY: Treatment = Refused(
    false,
    "an Application cannot choose the identity it acts with; it acts with the rights of its namespace in each member",
);

pub const LABELS: &[(&str, Treatment)] =
    &[(PAUSE_LABEL, Supported), ("controller.core.oam.dev/scheduled-shard-id", NoEffect)];

pub const ANNOTATIONS: &[(&str, Treatment)] = &[
    (
        "app.oam.dev/autoUpdate",
        Refused(true, "definitions never change under an Application here; leave the annotation out"),
    ),
    ("app.oam.dev/cel-expressions", Refused(true, "expressions in properties are not supported yet; write the values")),
    (
        "app.oam.dev/controller-version-require",
        Refused(false, "it names a version of KubeVela's controller; leave the annotation out"),
    ),
    (
        "app.oam.dev/disable-health-check",
        Refused(false, "the health of every workload counts here; leave the annotation out"),
    ),
    ("app.oam.dev/force-param-mutations", NoEffect),
    ("app.oam.dev/group", IDENTITY),
    (PUBLISH_ANNOTATION, Supported),
    ("app.oam.dev/reconcile-interval", NoEffect),
    ("app.oam.dev/restart-workflow", Refused(false, "workflows are not supported yet; leave the annotation out")),
    ("app.oam.dev/service-account-name", IDENTITY),
    ("app.oam.dev/username", IDENTITY),
    ("app.oam.dev/workflowName", NoEffect),
    ("filter.oam.dev/annotation-keys", Supported),
    ("filter.oam.dev/label-keys", Supported),
    ("policy.oam.dev/apply-data-changes", NoEffect),
    ("policy.oam.dev/apply-policy-updates", NoEffect),
    ("policy.oam.dev/auto-revision", NoEffect),
    ("policy.oam.dev/skip-global", NoEffect),
];

/// What is refused of an Application's labels and annotations. One that was there before stays: the finalizers of an
/// Application must stay removable.
pub fn check(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut faults = Vec::new();
    for (field, table) in [("labels", LABELS), ("annotations", ANNOTATIONS)] {
        for (key, treatment) in table {
            let (Refused(only_true, detail), Some(value)) = (treatment, new["metadata"][field].get(*key)) else {
                continue;
            };
            let was_there = old.is_some_and(|old| old["metadata"][field].get(*key) == Some(value));
            if !was_there && (!only_true || value == "true") {
                faults.push(FieldError::new(format!("metadata.{field}[{key}]"), Forbidden, *detail));
            }
        }
    }
    faults
}

/// What an edit waits for: the end of a pause, or else a new version.
pub fn not_published(is_paused: bool) -> String {
    match is_paused {
        true => format!("is not published until the label {PAUSE_LABEL} is removed"),
        false => format!("is not published until the annotation {PUBLISH_ANNOTATION} has a new value"),
    }
}

/// The warning about an edit that has no effect yet.
pub fn held_edit(new: &Value, old: Option<&Value>) -> Option<Finding> {
    let is_paused = new["metadata"]["labels"][PAUSE_LABEL] == "true";
    let version = new["metadata"]["annotations"].get(PUBLISH_ANNOTATION).filter(|version| *version != "");
    let keeps_version =
        old.zip(version).is_some_and(|(old, version)| old["metadata"]["annotations"][PUBLISH_ANNOTATION] == *version);
    let digest = (is_paused || keeps_version).then(|| source_digest(new))?;
    let is_known =
        |old: &Value| source_digest(old) == digest || old["status"]["latestRevision"]["revisionHash"] == digest.short();
    (!old.is_some_and(is_known)).then(|| Finding::new(format!("this change {}", not_published(is_paused))))
}

/// Whether the deletion of an Application with these finalizers leaves what it runs.
pub fn orphans(finalizers: &[String]) -> bool {
    finalizers.iter().any(|held| ORPHAN_FINALIZERS.contains(&held.as_str()))
}

/// Finalizers of an Application that the hub takes off once nothing of the Application is left to do.
pub fn is_own_finalizer(finalizer: &str) -> bool {
    [WORKS_FINALIZER, TRACKER_FINALIZER].contains(&finalizer) || ORPHAN_FINALIZERS.contains(&finalizer)
}

/// Takes off the finalizer that KubeVela's controller would.
pub fn drop_tracker_finalizer(application: &mut Value) {
    let finalizers = application.pointer_mut("/metadata/finalizers").and_then(Value::as_array_mut);
    if let Some(finalizers) = finalizers {
        finalizers.retain(|finalizer| *finalizer != json!(TRACKER_FINALIZER));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn application(field: &str, key: &str, value: &str) -> Value {
        json!({"metadata": {field: {key: value}}})
    }

    #[test]
    fn what_would_be_ignored_is_refused_unless_it_was_there_before() {
        for (field, key, value, refused) in [
            ("annotations", "app.oam.dev/publishVersion", "alpha1", false),
            ("annotations", "app.oam.dev/username", "root", true),
            ("annotations", "filter.oam.dev/label-keys", "a", false),
            ("annotations", "app.oam.dev/reconcile-interval", "1m", false),
            ("annotations", "app.oam.dev/autoUpdate", "true", true),
            ("annotations", "app.oam.dev/autoUpdate", "false", false),
            ("labels", "team", "a", false),
        ] {
            let new = application(field, key, value);
            assert_eq!(!check(&new, None).is_empty(), refused, "{key}: {value}");
            assert_eq!(check(&new, Some(&new)), [], "{key}: it was there before");
            assert_eq!(
                !check(&new, Some(&application(field, key, "before"))).is_empty(),
                refused,
                "{key}: a new value"
            );
        }
    }

    #[test]
    fn the_finalizer_of_kubevela_is_taken_off_and_others_stay() {
        let mut exported = json!({"metadata": {"finalizers": [TRACKER_FINALIZER, "app.oam.dev/orphan-resource"]}});
        drop_tracker_finalizer(&mut exported);
        assert_eq!(exported, json!({"metadata": {"finalizers": ["app.oam.dev/orphan-resource"]}}));
    }

    /// Users read there what becomes of their Applications.
    #[test]
    fn the_reference_has_a_row_for_each() {
        let text = include_str!("../../docs/reference/oam.md");
        for (key, treatment) in LABELS.iter().chain(ANNOTATIONS) {
            let row = text.lines().find(|line| line.starts_with(&format!("| `{key}`"))).unwrap_or_default();
            let word = match treatment {
                Supported => "supported",
                NoEffect => "no effect",
                Refused(..) => "refused",
            };
            assert!(row.contains(&format!("| {word}")), "no row says of {key} that it is {word}: {row:?}");
        }
    }
}
