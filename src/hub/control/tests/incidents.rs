//! The record of a loss, its grade, and the waits that grow with the history of a cluster.

use serde_json::json;

use super::{
    failover_policy::divided_with,
    failover_requests::request,
    world::{World, divided},
};
use crate::{
    flow::failover::grade::uptimes,
    hub::control::{Event, FromAgent},
    kinds::{
        CLUSTER,
        cluster::{FAILOVER_ANNOTATION, FAILOVER_AUTHOR_ANNOTATION},
    },
    model::{
        Cluster,
        cluster::{FAILED_OVER, Facts},
        failover::FailoverRequest,
        incident::{FailoverHistory, Grade},
    },
};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

/// Three replicas of `web` in each of three clusters.
pub fn world() -> World {
    let mut world = World::with(&[("ap", 20), ("eu", 20), ("us", 20)]);
    world.apply("web", 9, divided());
    world.settle();
    world
}

fn view(world: &World, cluster: &str) -> Cluster {
    serde_json::from_value(world.cluster(cluster)).expect("a Cluster")
}

fn history(world: &World) -> FailoverHistory {
    view(world, "eu").status.failovers
}

fn is_failed_over(world: &World) -> bool {
    view(world, "eu").status.conditions.is_true(FAILED_OVER)
}

fn reasons(world: &World, cluster: &str) -> Vec<String> {
    let incident = view(world, cluster).status.failovers.incidents.pop().expect("an incident");
    incident.steps.into_iter().map(|step| step.reason).collect()
}

fn pass_with_eu(world: &mut World, is_up: bool, ms: u64) {
    world.agent("eu").up = is_up;
    world.pass(ms);
}

/// The agent of `eu` reports three pods of this age.
fn report_pods(world: &mut World, age_ms: u64) {
    let pods = (1..=3).map(|number| (age_ms, format!("default/web-{number}"))).collect();
    let uptimes = Some(Box::new(uptimes(world.now().wall, pods)));
    let facts = Facts { system_uid: "s1".into(), heartbeats: true, uptimes, ..Facts::default() };
    world.step(Event::Agent(FromAgent::Facts { cluster: view(world, "eu").metadata.uid, facts }));
}

#[test]
fn every_step_of_an_incident_has_a_record_and_an_event_under_changing_leaders() {
    let mut world = world();
    world.apply("pinned", 1, json!([{"name": "t", "type": "topology", "properties": {"clusters": ["eu"]}}]));
    world.settle();
    world.agent("us").unready = true;
    pass_with_eu(&mut world, false, MINUTE);
    assert_eq!(reasons(&world, "eu"), ["ClusterSilent", "FailedOver", "StandInsPlaced"]);
    world.restart();
    world.pass(MINUTE);
    world.agent("us").unready = false;
    world.pass(5_000);
    assert_eq!(history(&world).incidents[0].stand_ins_ready, 3, "a report is enough to count again");
    world.pass(55_000);
    let quiet = world.store.revision();
    world.pass(MINUTE);
    assert_eq!(world.store.revision(), quiet, "an open incident writes nothing");
    report_pods(&mut world, 1_000);
    pass_with_eu(&mut world, true, 5 * MINUTE);
    world.restart();
    world.pass(6 * MINUTE);

    let incident = history(&world).incidents.remove(0);
    let lines = incident.steps.iter().map(|step| {
        format!("{}m {}: {}", (step.at.millis_since(incident.began) + 5_000) / MINUTE, step.reason, step.message)
    });
    let expected = [
        "0m ClusterSilent: last heartbeat; the cluster ran 2 Applications with 4 ready pods",
        "0m FailedOver: the hub received no heartbeat for 30s, and heard 2 of 2 other clusters: replicas that may run \
         twice run in other clusters",
        "0m StandInsPlaced: 3 replicas in ap, us, for 1 of 2 Applications; waiting: default/pinned",
        "2m StandInsReady: 3 of 3 replicas ready",
        "4m ClusterReturning: the agent is heard; the cluster counts again when it has been ready for 10m",
        "6m OutageConfirmed: 0 of 4 pods ran all along; 3 started later (default/web-1, default/web-2, default/web-3)",
        "14m FailedBack: the cluster has been ready for 10m and counts again",
        "14m StandInsEnded: no replica stands in for the cluster any more",
    ];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
    assert!(incident.ended.is_some());
    let events = world.events();
    for step in &incident.steps {
        assert!(events.iter().any(|event| event.starts_with(&format!("eu {}: ", step.reason))), "{step:?}");
    }
}

#[test]
fn a_second_loss_within_a_day_doubles_the_wait_for_the_return() {
    let mut world = world();
    pass_with_eu(&mut world, false, MINUTE);
    pass_with_eu(&mut world, true, 11 * MINUTE);
    assert!(!is_failed_over(&world));
    pass_with_eu(&mut world, false, MINUTE);
    world.restart();
    pass_with_eu(&mut world, true, 19 * MINUTE);
    assert!(is_failed_over(&world));
    world.pass(2 * MINUTE);
    assert_eq!((is_failed_over(&world), history(&world).incidents.len()), (false, 2));
}

#[test]
fn a_false_alarm_is_counted_and_doubles_the_patience_with_that_cluster() {
    let mut world = world();
    pass_with_eu(&mut world, false, MINUTE);
    report_pods(&mut world, HOUR);
    pass_with_eu(&mut world, true, 11 * MINUTE);
    let history = history(&world);
    assert_eq!((history.false_alarms.total, history.incidents[0].grade), (1, Some(Grade::FalseAlarm)));
    world.restart();
    world.settle();
    pass_with_eu(&mut world, false, 55_000);
    assert!(!is_failed_over(&world));
    world.pass(10_000);
    assert!(is_failed_over(&world));
}

#[test]
fn pods_that_only_seem_ready_after_a_power_cut_are_no_false_alarm() {
    let mut world = world();
    pass_with_eu(&mut world, false, MINUTE);
    report_pods(&mut world, HOUR);
    pass_with_eu(&mut world, true, 75_000);
    report_pods(&mut world, 30_000);
    world.pass(MINUTE);
    let history = history(&world);
    assert_eq!((history.false_alarms.total, history.incidents[0].grade), (0, Some(Grade::Outage)));
}

#[test]
fn uptimes_from_before_the_loss_grade_nothing() {
    let mut world = world();
    report_pods(&mut world, HOUR);
    pass_with_eu(&mut world, false, MINUTE);
    pass_with_eu(&mut world, true, 11 * MINUTE);
    assert_eq!(history(&world).incidents[0].grade, Some(Grade::Unknown));
}

#[test]
fn the_record_names_the_brake_and_the_user_who_overrules_it() {
    let mut world = world();
    world.agent("us").up = false;
    pass_with_eu(&mut world, false, MINUTE);
    world.restart();
    world.pass(2 * MINUTE);
    world.edit(&CLUSTER, "", "eu", |cluster| {
        cluster["metadata"]["annotations"] = json!({FAILOVER_ANNOTATION: "true", FAILOVER_AUTHOR_ANNOTATION: "alice"});
    });
    world.settle();
    world.agent("us").up = true;
    report_pods(&mut world, HOUR);
    pass_with_eu(&mut world, true, 3 * MINUTE);
    assert_eq!(reasons(&world, "us"), ["ClusterSilent", "FailoverWaits", "FailoverCancelled"]);
    assert_eq!(reasons(&world, "eu")[..3], ["ClusterSilent", "FailoverWaits", "FailedOver"]);
    let FailoverHistory { incidents, false_alarms, .. } = history(&world);
    assert_eq!((incidents.len(), incidents[0].requested_by.as_deref()), (1, Some("alice")));
    assert_eq!((incidents[0].grade, false_alarms.total), (Some(Grade::FalseAlarm), 0), "the hub did not decide it");
}

#[test]
fn rule_04_a_new_leader_keeps_the_pause_after_a_cluster_that_is_back() {
    let mut world = world();
    pass_with_eu(&mut world, false, MINUTE);
    pass_with_eu(&mut world, true, 11 * MINUTE);
    world.restart();
    world.settle();
    world.agent("us").up = false;
    world.pass(MINUTE);
    assert_eq!(reasons(&world, "us"), ["ClusterSilent", "FailoverWaits"]);
}

#[test]
fn the_record_of_a_cluster_that_comes_and_goes_is_bounded() {
    let flapped = |mut world: World| {
        for _ in 0..14 {
            pass_with_eu(&mut world, false, 35_000);
            pass_with_eu(&mut world, true, 3_000);
        }
        history(&world)
    };
    let FailoverHistory { incidents, losses, .. } = flapped(world());
    assert_eq!((losses.total, incidents.len(), incidents[0].steps.len(), incidents[0].steps_omitted), (14, 1, 24, 7));
    assert!(incidents[0].steps[23].message.ends_with("ready for 120m"), "{incidents:?}");
    assert_eq!(flapped(World::with(&[("eu", 20)])).incidents.len(), 8, "alone, it never fails over");
}

#[test]
fn a_cluster_that_is_back_counts_as_heard_for_the_brake() {
    let mut world = World::with(&[("eu", 20), ("us", 20)]);
    pass_with_eu(&mut world, false, 31 * MINUTE);
    pass_with_eu(&mut world, true, MINUTE);
    world.agent("us").up = false;
    world.pass(MINUTE);
    assert_eq!(reasons(&world, "us")[..2], ["ClusterSilent", "FailedOver"]);
}

#[test]
fn the_record_names_the_applications_that_stay_and_later_requests() {
    let mut world = world();
    world.apply("never", 3, divided_with(json!({"mode": "Never"})));
    world.apply("observed", 3, divided_with(json!({"mode": "Observe"})));
    world.apply("late", 3, divided_with(json!({"after": "1h30m"})));
    world.apply("named", 1, json!([{"name": "t", "type": "topology", "properties": {"clusters": ["eu", "us"]}}]));
    world.settle();
    pass_with_eu(&mut world, false, MINUTE);
    let expected = json!({"mode Never": "default/never", "mode Observe": "default/observed",
        "not due yet": "default/late", "no other cluster selected": "default/named"});
    assert_eq!(json!(history(&world).incidents[0].staying), expected);
    world.edit(&CLUSTER, "", "eu", |cluster| {
        cluster["metadata"]["annotations"] = json!({FAILOVER_ANNOTATION: "true", FAILOVER_AUTHOR_ANNOTATION: "alice"});
    });
    request(&mut world, "late", FailoverRequest::Failover).expect("accepted");
    world.restart();
    world.pass(MINUTE);
    let incident = history(&world).incidents.remove(0);
    let requests = incident.steps.iter().filter(|step| step.reason == "FailoverRequested").map(|step| &step.message);
    assert_eq!(
        Vec::from_iter(requests),
        ["alice said that the cluster is lost", "a user requested the failover of default/late"]
    );
    assert_eq!(incident.staying.get("not due yet"), None);
}
