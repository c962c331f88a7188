//! Preflights and their results.

use super::{
    Invalid, limits,
    parts::{bounded, json, list, object_ref, read, text, told_message, uid},
    proto,
};
use crate::model::survival::{MISSING_MAX, PREFLIGHT_BYTES_MAX, Preflight, PreflightOutcome, PreflightResult};

impl From<&Preflight> for proto::Preflight {
    fn from(preflight: &Preflight) -> Self {
        Self {
            id: preflight.id,
            application: preflight.application.to_string(),
            namespace: preflight.namespace.clone(),
            prepares: preflight.prepares,
            objects: json(&preflight.objects),
            needs: preflight.needs.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<proto::Preflight> for Preflight {
    type Error = Invalid;

    fn try_from(preflight: proto::Preflight) -> Result<Self, Invalid> {
        bounded("preflight objects", PREFLIGHT_BYTES_MAX, preflight.objects.len())?;
        Ok(Self {
            id: preflight.id,
            application: uid("preflight application", preflight.application)?,
            namespace: text("namespace", limits::NAME_BYTES_MAX, preflight.namespace)?,
            prepares: preflight.prepares,
            objects: read(&preflight.objects, "preflight objects", "a list of objects")?,
            needs: preflight.needs.into_iter().map(|need| object_ref(Some(need))).collect::<Result<_, _>>()?,
        })
    }
}

impl From<&PreflightResult> for proto::PreflightResult {
    fn from(result: &PreflightResult) -> Self {
        use proto::PreflightOutcome as Wire;
        let of = |outcome: Wire| Self { id: result.id, outcome: outcome.into(), ..Self::default() };
        match &result.outcome {
            PreflightOutcome::Passed => of(Wire::Passed),
            PreflightOutcome::NoDryRun => of(Wire::NoDryRun),
            PreflightOutcome::Missing(objects) => {
                Self { missing: objects.iter().map(Into::into).collect(), ..of(Wire::Missing) }
            }
            PreflightOutcome::Refused(why) => Self { message: told_message(why.clone()), ..of(Wire::Refused) },
            PreflightOutcome::Unknown(why) => Self { message: told_message(why.clone()), ..of(Wire::Unknown) },
        }
    }
}

impl TryFrom<proto::PreflightResult> for PreflightResult {
    type Error = Invalid;

    fn try_from(result: proto::PreflightResult) -> Result<Self, Invalid> {
        use proto::PreflightOutcome as Wire;
        let outcome = match result.outcome() {
            Wire::Passed => PreflightOutcome::Passed,
            Wire::NoDryRun => PreflightOutcome::NoDryRun,
            Wire::Missing => {
                let missing = list("missing objects", MISSING_MAX, result.missing, |object| object_ref(Some(object)));
                PreflightOutcome::Missing(missing?)
            }
            Wire::Refused => PreflightOutcome::Refused(told_message(result.message)),
            Wire::Unknown => PreflightOutcome::Unknown(told_message(result.message)),
        };
        Ok(Self { id: result.id, outcome })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{
        FromDesk,
        model::{ObjectRef, Timestamp, condition::Truth, survival::Survival},
    };

    fn secret() -> ObjectRef {
        ObjectRef::of(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}})).expect("an object")
    }

    #[test]
    fn results_of_preflights_are_bounded() {
        let sent =
            |outcome| PreflightResult::try_from(proto::PreflightResult::from(&PreflightResult { id: 7, outcome }));
        for outcome in [
            PreflightOutcome::Passed,
            PreflightOutcome::NoDryRun,
            PreflightOutcome::Missing(vec![secret(); MISSING_MAX]),
            PreflightOutcome::Refused("no".into()),
            PreflightOutcome::Unknown("timeout".into()),
        ] {
            assert_eq!(sent(outcome.clone()), Ok(PreflightResult { id: 7, outcome }));
        }
        assert!(sent(PreflightOutcome::Missing(vec![secret(); MISSING_MAX + 1])).is_err());
        let odd = proto::PreflightResult { outcome: 99, message: "x".repeat(1 << 20), ..Default::default() };
        let read = PreflightResult::try_from(odd).expect("a result").outcome;
        assert!(matches!(read, PreflightOutcome::Unknown(why) if why.len() == limits::MESSAGE_TEXT_BYTES_MAX));
    }

    #[test]
    fn older_replicas_ignore_preflights_and_survivals() {
        let preflight = Arc::new(Preflight {
            id: 7,
            application: "app".into(),
            namespace: "shop".into(),
            prepares: true,
            objects: vec![json!({"kind": "Service"})],
            needs: vec![secret()],
        });
        let checked_at = Timestamp::from_seconds(9);
        let survival = Survival { status: Truth::True, message: "us".into(), checked_at, observed_generation: 2 };
        for told in [FromDesk::Preflight { session: 3, preflight }, FromDesk::Survivals(vec![("app".into(), survival)])]
        {
            let sent = proto::FromDesk::from(&told);
            assert_eq!(FromDesk::try_from(sent.clone()), Ok(told));
            assert_eq!(FromDesk::try_from(proto::FromDesk { addition: None, ..sent }), Ok(FromDesk::Beats(Vec::new())));
        }
    }
}
