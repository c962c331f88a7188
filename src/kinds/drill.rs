//! The annotations of a Cluster by which a user has the hub treat it as silent for some time.

use serde_json::{Value, json};

use super::{Origin, cluster::condition_of};
use crate::model::{
    FieldError, Timestamp,
    cluster::{FAILED_OVER, READY},
    object::{FieldErrorKind, Metadata},
    time::parse_duration,
};

/// For how long, such as `10m`. The hub removes it at the end; a user may remove it earlier.
pub const DRILL_ANNOTATION: &str = "hanse.dev/drill";
/// The user who requested the drill, and when; written by the hub alone.
pub const DRILL_AUTHOR_ANNOTATION: &str = "hanse.dev/drill-author";
pub const DRILL_BEGAN_ANNOTATION: &str = "hanse.dev/drill-began";

const DRILL_MS_MAX: u64 = 2 * 3_600_000;

/// A drill as it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrillRequest<'a> {
    pub author: &'a str,
    pub began: Timestamp,
    pub lasts_ms: u64,
}

impl<'a> DrillRequest<'a> {
    /// `None` if the Cluster with this metadata has no drill.
    pub fn of(metadata: &'a Metadata) -> Option<Self> {
        let annotation = |key| metadata.annotations.get(key);
        Some(Self {
            lasts_ms: duration_ms(annotation(DRILL_ANNOTATION)?).ok()?,
            author: annotation(DRILL_AUTHOR_ANNOTATION)?,
            began: Timestamp(annotation(DRILL_BEGAN_ANNOTATION)?.parse().ok()?),
        })
    }
}

/// The duration of a drill, as users write it. The error is for them.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let lasts_ms = parse_duration(text)?.as_millis() as u64;
    if lasts_ms <= DRILL_MS_MAX { Ok(lasts_ms) } else { Err("a drill lasts at most 2h".into()) }
}

fn annotation<'a>(cluster: Option<&'a Value>, key: &str) -> Option<&'a Value> {
    cluster?["metadata"]["annotations"].get(key)
}

/// Notes when the drill began, whatever the client sent there. Another duration counts from the same time.
pub(super) fn date(new: &mut Value, old: Option<&Value>, origin: &Origin) {
    let Some(annotations) = new.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) else { return };
    let began = annotation(old, DRILL_BEGAN_ANNOTATION).cloned().or_else(|| origin.at.map(|at| json!(at)));
    match began.filter(|_| annotations.contains_key(DRILL_ANNOTATION)) {
        Some(began) => drop(annotations.insert(DRILL_BEGAN_ANNOTATION.into(), began)),
        None => drop(annotations.remove(DRILL_BEGAN_ANNOTATION)),
    }
}

/// A drill has a valid duration, and begins only in a healthy cluster.
pub(super) fn check(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let before = annotation(old, DRILL_ANNOTATION);
    let Some(text) = annotation(Some(new), DRILL_ANNOTATION).filter(|text| before != Some(text)) else { return vec![] };
    let is =
        |type_| old.and_then(|old| condition_of(old, type_)).is_some_and(|condition| condition["status"] == "True");
    let (kind, detail) = match duration_ms(text.as_str().unwrap_or_default()) {
        Err(why) => (FieldErrorKind::Invalid, why),
        Ok(_) if before.is_some() || is(READY) && !is(FAILED_OVER) => return vec![],
        Ok(_) => (
            FieldErrorKind::Forbidden,
            "a drill needs a cluster that is Ready and whose last failover has ended".into(),
        ),
    };
    vec![FieldError::new(format!("metadata.annotations[{DRILL_ANNOTATION}]"), kind, detail)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CLUSTER;

    fn cluster(ready: &str, annotations: Value) -> Value {
        json!({"metadata": {"annotations": annotations}, "status": {"conditions": [{"type": READY, "status": ready}]}})
    }

    #[test]
    fn a_client_cannot_move_the_beginning_of_a_drill() {
        let mut old = cluster("True", json!({}));
        for (seconds, lasts) in [(100, "10m"), (200, "2h")] {
            let mut new =
                cluster("True", json!({DRILL_ANNOTATION: lasts, DRILL_BEGAN_ANNOTATION: "2999-01-01T00:00:00Z"}));
            let origin =
                Origin { user: "alice".into(), at: Some(Timestamp::from_seconds(seconds)), ..Origin::default() };
            (CLUSTER.hooks.prepare)(&mut new, Some(&old), &origin);
            let metadata = serde_json::from_value(new["metadata"].clone()).expect("metadata");
            let drill = DrillRequest::of(&metadata).expect("a drill");
            assert_eq!((drill.author, drill.began.seconds()), ("alice", 100));
            old = new;
        }
    }

    #[test]
    fn a_drill_without_an_end_or_of_a_silent_cluster_is_refused() {
        for (ready, lasts, words) in
            [("True", "always", "is not a time"), ("True", "3h", "at most 2h"), ("Unknown", "10m", "is Ready")]
        {
            let (new, old) = (cluster(ready, json!({DRILL_ANNOTATION: lasts})), cluster(ready, json!({})));
            let errors = (CLUSTER.hooks.check)(&new, Some(&old));
            assert!(errors.iter().any(|error| error.detail.contains(words)), "{lasts}: {errors:?}");
        }
    }
}
