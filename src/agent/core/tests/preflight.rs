//! Preflights: what the agent finds in its cluster, and that it changes nothing there.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Event, Rig, running};
use crate::{
    agent::cluster::{EXECUTOR, Rejection},
    model::{
        ObjectRef,
        protocol::{ToAgent, ToHub},
        survival::{
            Preflight,
            PreflightOutcome::{self, *},
        },
    },
};

fn object(api_version: &str, kind: &str, name: &str) -> (ObjectRef, Value) {
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}});
    (ObjectRef::of(&object).expect("an object"), object)
}

/// For a Deployment of this name that needs the Secret `db`.
fn outcome(rig: &mut Rig, name: &str, prepares: bool) -> Option<PreflightOutcome> {
    let (objects, needs) = (vec![object("apps/v1", "Deployment", name).1], vec![object("v1", "Secret", "db").0]);
    let preflight =
        Preflight { id: 7, application: "other".into(), namespace: "shop".into(), prepares, objects, needs };
    let before = (rig.member.writes.len(), rig.ledger_writes);
    rig.tell(Event::LinkMessage(ToAgent::Preflight(Arc::new(preflight))));
    rig.pass(2_000);
    assert_eq!((rig.member.writes.len(), rig.ledger_writes), before);
    rig.sent.drain(..).find_map(|message| match message {
        ToHub::Preflight(result) if result.id == 7 => Some(result.outcome),
        _ => None,
    })
}

fn rejection(reason: &str) -> Rejection {
    Rejection { reason: reason.into(), message: "why".into() }
}

#[test]
fn a_preflight_finds_what_is_missing_refused_or_taken() {
    let mut rig = running();
    let (secret, (api, _)) = (object("v1", "Secret", "db"), object("apps/v1", "Deployment", "api"));
    rig.member.objects.extend([object("rbac.authorization.k8s.io/v1", "RoleBinding", EXECUTOR)]);
    assert_eq!(outcome(&mut rig, "api", false), Some(Missing(vec![secret.0.clone()])));
    rig.member.objects.extend([secret.clone()]);
    assert_eq!(outcome(&mut rig, "api", false), Some(Passed));
    assert_eq!(
        outcome(&mut rig, "web", false),
        Some(Refused("Deployment web: it exists and has another owner".into()))
    );
    rig.member.unreadable.insert(secret.0, rejection("Forbidden"));
    assert_eq!(outcome(&mut rig, "api", false), Some(Unknown("why".into())), "unreadable is not missing");
    rig.member.refusals.insert(api, rejection("Invalid"));
    assert_eq!(outcome(&mut rig, "api", false), Some(Refused("Deployment api: why".into())));
}

#[test]
fn a_preflight_creates_a_namespace_only_on_request_of_its_own_hub() {
    let mut rig = running();
    rig.member.objects.extend([object("v1", "Secret", "db")]);
    assert_eq!((outcome(&mut rig, "api", false), rig.member.asked.len()), (Some(NoDryRun), 0));
    assert_eq!((outcome(&mut rig, "api", true), rig.member.asked.len()), (Some(Passed), 1));
    rig.member.namespace_refusal = Some(rejection("Forbidden"));
    assert_eq!(outcome(&mut rig, "api", true), Some(Refused("namespace shop: why".into())));
    rig.connect_to("incarnation-2");
    assert_eq!(outcome(&mut rig, "api", true), None);
}
