//! When an agent writes to its member: for a new work and for drift, within limits, and otherwise never.

use serde_json::json;

use super::{
    Event,
    rig::{at, deployment, start},
    running,
};
use crate::{
    agent::cluster::{Live, OWNER_LABEL},
    model::{protocol::ToHub, report::ObjectState, work::PAUSED_FEATURE},
};

#[test]
fn rule_13_converged_means_silent() {
    let mut rig = running();
    // Until orphans were counted.
    rig.pass(60_000);
    let (writes, looks, ledger, sent) = (rig.member.writes.len(), rig.member.looks, rig.ledger_writes, rig.sent.len());
    rig.pass(3_600_000);
    assert_eq!((rig.member.writes.len(), rig.member.looks, rig.ledger_writes), (writes, looks, ledger));
    assert!(rig.sent[sent..].iter().all(|message| *message == ToHub::Beat));
    // What others do to their own fields changes nothing, and is no news.
    rig.touch(&deployment("web"), |live| live["spec"]["theirs"] = json!(1));
    rig.touch(&deployment("web"), |live| live["metadata"]["annotations"] = json!({"a": "b"}));
    rig.pass(60_000);
    assert!(rig.sent[sent..].iter().all(|message| *message == ToHub::Beat));
    // A restart rewrites nothing, and a hub that sends the same again neither.
    rig.restart();
    rig.connect();
    let same = rig.work("app", 1, &[("web", "v1")]);
    rig.send(&same);
    rig.pass(60_000);
    assert_eq!((rig.member.writes.len(), rig.member.looks), (writes, looks));
}

#[test]
fn only_what_changed_is_written() {
    let mut rig = start();
    rig.connect();
    let first = rig.work("app", 1, &[("web", "v1"), ("api", "v1")]);
    rig.send(&first);
    rig.pass(2_000);
    let second = rig.work("app", 2, &[("web", "v1"), ("api", "v2")]);
    rig.send(&second);
    rig.pass(2_000);
    let applies = |name: &str| rig.member.writes.iter().filter(|write| write.ends_with(name)).count();
    assert_eq!((applies("web"), applies("api")), (1, 2));
}

#[test]
fn what_the_watch_tells_late_is_not_taken_for_drift() {
    let mut rig = running();
    let late = rig.member.objects[&deployment("web")].clone();
    let next = rig.work("app", 2, &[("web", "v2")]);
    rig.send(&next);
    let writes = rig.member.writes.len();
    rig.tell(Event::Live { gvk: deployment("web").gvk, live: Live::Applied(late) });
    rig.pass(600_000);
    assert_eq!(rig.member.writes.len(), writes);
}

#[test]
fn what_stood_in_the_way_and_goes_is_followed_by_ours() {
    let mut rig = start();
    rig.connect();
    let foreign = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop",
        "labels": {OWNER_LABEL: "other-app"}}});
    rig.member.store(&deployment("web"), foreign);
    let work = rig.work("app", 1, &[("web", "v1")]);
    rig.send(&work);
    rig.pass(60_000);
    assert!(rig.report("app").objects[0].message.contains("other-app"));
    rig.vanish(&deployment("web"));
    rig.pass(600_000);
    assert!(rig.report("app").applied);
}

#[test]
fn whoever_keeps_changing_our_fields_costs_few_writes() {
    let mut rig = running();
    let before = rig.member.writes.len();
    for _ in 0..3_600 {
        rig.touch(&deployment("web"), |live| live["spec"]["image"] = json!("theirs"));
        rig.pass(1_000);
    }
    let repairs = rig.member.writes.len() - before;
    assert!((5..40).contains(&repairs), "{repairs} repairs in an hour of fighting");
}

#[test]
fn a_pause_in_the_member_stops_writes_until_it_expires() {
    let mut rig = running();
    let until = at(rig.ms + 100_000).wall.to_string();
    rig.touch(&deployment("web"), |live| live["metadata"]["annotations"] = json!({"hanse.dev/paused-until": until}));
    rig.touch(&deployment("web"), |live| live["spec"]["image"] = json!("by hand"));
    rig.pass(90_000);
    assert_eq!(rig.report("app").objects[0].state, ObjectState::Paused);
    assert_eq!(rig.member.objects[&deployment("web")]["spec"]["image"], "by hand");
    rig.pass(20_000);
    assert_eq!(rig.member.objects[&deployment("web")]["spec"]["image"], "v1");
    assert!(rig.report("app").applied);
}

#[test]
fn a_paused_work_is_neither_applied_nor_repaired_until_the_next_one() {
    let mut rig = running();
    let mut paused = rig.work("app", 2, &[("web", "v1"), ("api", "v1")]);
    paused.features.push(PAUSED_FEATURE.into());
    let writes = rig.member.writes.len();
    rig.send(&paused);
    rig.pass(2_000);
    let states: Vec<_> = rig.report("app").objects.iter().map(|object| object.state).collect();
    assert_eq!(states, [ObjectState::Applied, ObjectState::Paused]);
    rig.touch(&deployment("web"), |live| live["spec"]["image"] = json!("by hand"));
    rig.restart();
    rig.connect();
    rig.pass(600_000);
    assert_eq!((rig.member.writes.len(), rig.report("app").objects[0].state), (writes, ObjectState::Paused));
    let resumed = rig.work("app", 3, &[("web", "v1"), ("api", "v1")]);
    rig.send(&resumed);
    rig.pass(2_000);
    assert!(rig.report("app").applied && rig.member.objects[&deployment("web")]["spec"]["image"] == "v1");
}

#[test]
fn writes_keep_to_the_budget() {
    let mut rig = start();
    rig.connect();
    for index in 0..1_000 {
        let name = format!("app-{index}");
        let work = rig.work(&name, 1, &[(&name, "v1")]);
        rig.send(&work);
    }
    assert_eq!(rig.member.writes.len(), 400, "the burst");
    rig.pass(1_000);
    assert_eq!(rig.member.writes.len(), 600);
    rig.pass(3_000);
    assert_eq!(rig.member.writes.len(), 1_000);
}
