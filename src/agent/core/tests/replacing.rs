//! Old workloads, and what belongs to them, stay until the new ones of the same edit are healthy (rule 3).

use serde_json::{Value, json};

use super::{Rig, deployment, removal, rig::object, start};
use crate::{
    agent::core::tests::rig::status,
    model::{
        ObjectRef, Work,
        report::ObjectState,
        work::{Removal, RemovalReason::NotInRevision},
    },
};

fn made(name: &str, spec: Value) -> Value {
    object("apps/v1", "Deployment", name, spec)
}

fn with_claim(name: &str, claim: &str) -> Value {
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}});
    made(name, json!({"template": {"spec": {"volumes": [volume]}}}))
}

fn removed(object: &ObjectRef) -> Removal {
    Removal { object: object.clone(), ..removal("", None, NotInRevision, "ann") }
}

/// A rig that ran `old`, and was told a minute ago to run `new` instead; `broken` Deployments have no ready pod.
fn edited(old: &[(&str, Value)], new: &[(&str, Value)], broken: &[&str]) -> (Rig, Work) {
    let mut rig = start();
    rig.connect();
    let first = rig.work_of("app", 1, old);
    rig.send(&first);
    rig.pass(2_000);
    rig.member.broken = broken.iter().map(|name| deployment(name)).collect();
    let next = edit(&mut rig, &first, new);
    rig.pass(60_000);
    (rig, next)
}

fn edit(rig: &mut Rig, before: &Work, new: &[(&str, Value)]) -> Work {
    let mut next = rig.work_of("app", before.generation + 1, new);
    let is_gone = |old: &&ObjectRef| next.manifests.iter().all(|manifest| manifest.object != **old);
    let had = before.manifests.iter().map(|manifest| &manifest.object);
    let had = had.chain(before.removals.iter().map(|removal| &removal.object));
    next.removals = had.filter(is_gone).map(removed).collect();
    rig.send(&next);
    next
}

fn heal(rig: &mut Rig, name: &str) {
    rig.touch(&deployment(name), |live| live["status"] = status(1));
}

fn names(objects: &[ObjectRef]) -> Vec<&str> {
    objects.iter().map(|object| object.name.name.as_str()).collect()
}

#[test]
fn rule_03_a_renamed_workload_stays_until_the_new_one_is_healthy() {
    // In its component, and in another one of the Application.
    for component in ["web", "api"] {
        let old = [("web", made("old", json!({}))), ("web", made("side", json!({}))), ("api", made("api", json!({})))];
        let [_, side, api] = old.clone();
        let new = [side, api, (component, made("new", json!({"image": "broken"})))];
        let (mut rig, _) = edited(&old, &new, &["new"]);
        rig.restart();
        rig.connect();
        rig.pass(3_600_000);
        assert_eq!(rig.member.deletes, [], "{component}");
        let told = rig.report("app");
        let told = told.objects.iter().find(|line| line.object == deployment("old")).expect("is reported");
        assert_eq!((told.state, told.reason.as_str()), (ObjectState::Removing, "WaitingForReplacement"));
        assert_eq!(told.message, "stays until Deployment shop/new, which may take its place, is healthy");
        heal(&mut rig, "new");
        rig.pass(10_000);
        assert_eq!(rig.member.deletes, [deployment("old")], "{component}");
    }
}

#[test]
fn what_was_there_before_the_edit_replaces_nothing() {
    let (web, worker) = (("web", made("web", json!({"image": "v1"}))), ("web", made("worker", json!({}))));
    let (mut rig, before) = edited(&[web.clone(), worker], &[web], &[]);
    assert_eq!(rig.member.deletes, [deployment("worker")]);
    rig.member.deletes.clear();
    rig.touch(&deployment("web"), |live| live["status"] = status(0));
    let before = edit(&mut rig, &before, &[("web", made("web", json!({}))), ("web", made("next", json!({})))]);
    rig.pass(10_000);
    edit(&mut rig, &before, &[("web", made("web", json!({"image": "v2"})))]);
    rig.pass(10_000);
    assert_eq!(rig.member.deletes, [deployment("next")], "web does not run, and is older than this edit");
}

/// Conditions of a Deployment whose pods a quota refuses.
fn quota() -> Value {
    json!([{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message":
        "pods \"new\" is forbidden: exceeded quota: team, requested: pods=1, used: pods=1, limited: pods=1"}])
}

#[test]
fn rule_03_an_old_workload_stops_making_room_if_no_new_pod_starts() {
    let four = |name: &str| [("web", made(name, json!({"replicas": 4})))];
    let (mut rig, _) = edited(&four("old"), &four("new"), &["new"]);
    rig.touch(&deployment("new"), |live| live["status"]["conditions"] = quota());
    rig.pass(300_000);
    assert_eq!(rig.member.deletes, []);
    rig.touch(&deployment("old"), |live| assert_eq!(live["spec"]["replicas"], 2));
}

#[test]
fn an_old_workload_goes_at_once_if_the_new_one_cannot_run_beside_it() {
    let plain = |name: &str| made(name, json!({}));
    for (name, old, new, conditions, expected) in [
        ("both use one volume", with_claim("old", "data"), with_claim("new", "data"), None, true),
        ("each has a volume", with_claim("old", "one"), with_claim("new", "two"), None, false),
        ("no room for both", plain("old"), plain("new"), Some(quota()), true),
        ("Recreate", made("old", json!({"strategy": {"type": "Recreate"}})), plain("new"), None, true),
        ("scaled to zero", made("old", json!({"replicas": 0})), plain("new"), None, true),
    ] {
        let (mut rig, _) = edited(&[("web", old)], &[("web", new)], &["new"]);
        if let Some(conditions) = conditions {
            assert_eq!(rig.member.deletes, [], "{name}");
            rig.touch(&deployment("new"), |live| live["status"]["conditions"] = conditions);
            rig.pass(10_000);
        }
        assert_eq!(!rig.member.deletes.is_empty(), expected, "{name}");
    }
}

#[test]
fn an_old_workload_that_has_failed_for_long_is_not_kept() {
    let (mut rig, _) = edited(&[("web", made("old", json!({})))], &[("web", made("new", json!({})))], &["new"]);
    for (ready, minutes, expected) in [(0, 9, 0), (1, 20, 0), (0, 9, 0), (0, 2, 1)] {
        rig.touch(&deployment("old"), |live| live["status"] = status(ready));
        rig.pass(minutes * 60_000);
        assert_eq!(rig.member.deletes.len(), expected, "{ready} ready for {minutes} more minutes");
    }
}

#[test]
fn what_belongs_to_an_old_workload_stays_with_it() {
    let plain = |kind: &str, name: &str| object("v1", kind, name, json!({}));
    let of = |name: &str| {
        let settings = format!("{name}-settings");
        [("web", made(name, json!({}))), ("web", plain("Service", name)), ("other", plain("ConfigMap", &settings))]
    };
    let other = ("other", plain("Service", "other"));
    let old: Vec<_> = of("old").into_iter().chain([other, ("other", plain("Service", "kept"))]).collect();
    let new: Vec<_> = of("new").into_iter().chain([("other", plain("Service", "kept"))]).collect();
    let (mut rig, _) = edited(&old, &new, &["new"]);
    assert_eq!(names(&rig.member.deletes), ["other"], "the Service of another component");
    heal(&mut rig, "new");
    rig.pass(10_000);
    let mut gone = names(&rig.member.deletes);
    gone.sort_unstable();
    assert_eq!(gone, ["old", "old", "old-settings", "other"]);
}

/// The name of the ConfigMap changes with its content, as tools do it.
#[test]
fn what_old_pods_of_a_changed_workload_may_name_stays_until_they_are_replaced() {
    let of = |version: &str| {
        let settings = format!("settings-{version}");
        [("web", made("web", json!({"settings": settings}))), ("web", object("v1", "ConfigMap", &settings, json!({})))]
    };
    let (mut rig, before) = edited(&of("1"), &of("1"), &[]);
    rig.touch(&deployment("web"), |live| live["status"]["replicas"] = json!(2));
    edit(&mut rig, &before, &of("2"));
    rig.pass(3_600_000);
    assert_eq!(rig.member.deletes, []);
    heal(&mut rig, "web");
    rig.pass(10_000);
    assert_eq!(names(&rig.member.deletes), ["settings-1"]);
}
