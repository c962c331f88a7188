//! Rule 5: a fenced component is active in at most one cluster.

use serde_json::{Value, json};

use super::{
    drills::drill,
    failover_policy::{MINUTE, total},
    failover_requests::{clusters, lose, message, request, runs_elsewhere, with_extra, world},
    priorities,
    world::World,
};
use crate::{
    flow::failover::off_statement,
    hub::control::{Event, FromAgent},
    kinds::{APPLICATION, CLUSTER, application::REBALANCE_ANNOTATION, cluster::FAILOVER_ANNOTATION},
    model::{
        Uid,
        cluster::Facts,
        failover::FailoverRequest::{Failback, Failover, IsOff},
    },
};

fn fenced() -> Value {
    json!({"name": "one", "type": "failover", "properties": {"fencing": "Required"}})
}

fn placement(properties: Value) -> Value {
    json!({"name": "p", "type": "placement", "properties": properties})
}

/// A fenced Deployment in `eu`.
fn running() -> (World, Uid) {
    let mut world = world();
    let web = world.apply("web", 2, json!([fenced()]));
    world.settle();
    assert_eq!(copies(&world), ["eu"]);
    (world, web)
}

/// The member clusters that have the Deployment, whatever the hub knows of them.
fn copies(world: &World) -> Vec<&'static str> {
    let agents = ["ap", "eu", "us"].into_iter().zip(world.agents.values());
    agents.filter(|(_, agent)| agent.objects.keys().any(|it| it.name.name == "web")).map(|(name, _)| name).collect()
}

fn drain(world: &mut World) {
    world.edit(&CLUSTER, "", "eu", |cluster| cluster["spec"]["drain"] = json!(true));
}

fn say_off(world: &mut World, name: &str) {
    let off = off_statement(&serde_json::from_value(world.cluster(name)).expect("a Cluster")).expect("it is silent");
    world.edit(&CLUSTER, "", name, |cluster| cluster["metadata"]["annotations"][FAILOVER_ANNOTATION] = json!(off));
    world.settle();
}

#[test]
fn rule_05_on_every_planned_move_the_old_copy_stops_first() {
    type Cause = fn(&mut World);
    let causes: [(&str, Cause); 5] = [
        ("drain", drain),
        ("taint", |world| {
            let taints = json!([{"key": "repair", "effect": "NoExecute"}]);
            world.edit(&CLUSTER, "", "eu", |cluster| cluster["spec"]["taints"] = taints);
        }),
        ("edit", |world| {
            world.apply("web", 2, json!([fenced(), placement(json!({"mode": "Duplicated", "clusters": ["ap"]}))]));
        }),
        ("preemption", |world| {
            priorities::class(world, "high", 100, "PreemptLowerPriority");
            let policy = placement(json!({"mode": "Duplicated", "clusters": ["eu"], "priorityClassName": "high"}));
            world.apply("high", 40, json!([policy]));
        }),
        ("deletion of the cluster", |world| {
            world.edit(&CLUSTER, "", "eu", |cluster| cluster["spec"]["deletionPolicy"] = json!("Remove"));
            world.delete(&CLUSTER, "", "eu");
        }),
    ];
    for (name, cause) in causes {
        let (mut world, _) = running();
        world.agent("eu").lingers = true;
        cause(&mut world);
        world.pass(10_000);
        world.restart();
        world.pass(10_000);
        assert_eq!(copies(&world), ["eu"], "{name}");
        assert_eq!(
            message(&world, "web", "Ready"),
            "web is fenced: it starts in ap when it has stopped in eu",
            "{name}"
        );
        world.agent("eu").lingers = false;
        world.pass(10_000);
        assert_eq!((copies(&world), &world.app("web")["status"]["status"]), (vec!["ap"], &json!("running")), "{name}");
    }
}

#[test]
fn rule_05_a_lost_copy_is_replaced_when_a_user_says_that_its_cluster_is_off_and_returns_at_a_request() {
    let one = placement(json!({"mode": "Duplicated", "spreadConstraints": [{"by": "cluster", "maxGroups": 1}]}));
    for policies in [json!([fenced()]), json!([fenced(), one])] {
        let mut world = world();
        let web = world.apply("web", 2, policies);
        world.settle();
        let home = copies(&world)[0];
        lose(&mut world, home);
        world.pass(11 * MINUTE);
        assert_eq!(copies(&world), [home]);
        say_off(&mut world, home);
        let other = clusters(&world, &web).remove(0);
        assert_ne!(other, home);

        // Its home now has the least room.
        (world.agent(home).up, world.agent(home).room) = (true, 1);
        world.pass(12 * MINUTE);
        assert_eq!(copies(&world), [&other]);
        assert!(
            message(&world, "web", "FailedOver").contains(&format!("in place of {home}; to return: hanse failback"))
        );
        let has_ended = |world: &World| world.cluster(home)["status"]["failovers"]["incidents"][0]["ended"].is_string();
        assert!(!has_ended(&world), "the incident lasts as long as its stand-in");
        assert!(request(&mut world, "web", Failback).is_err_and(|why| why.contains("room for 1 of 2")));
        (world.agent(home).room, world.agent(&other).lingers) = (2, true);
        world.settle();
        request(&mut world, "web", Failback).expect("accepted");
        assert_eq!(copies(&world), [&other]);
        world.agent(&other).lingers = false;
        world.settle();
        assert_eq!((copies(&world), has_ended(&world)), (vec![home], true));
    }
}

#[test]
fn rule_05_a_silent_copy_does_not_count_as_stopped() {
    let (mut world, web) = running();
    world.agent("eu").up = false;
    world.pass(MINUTE);
    drain(&mut world);
    world.pass(MINUTE);
    assert_eq!((copies(&world), world.ordered.len()), (vec!["eu"], 0));
    assert!(message(&world, "web", "Ready").ends_with("hanse failover eu --is-off"));
    say_off(&mut world, "eu");
    assert_eq!(clusters(&world, &web), ["ap"]);
}

#[test]
fn rule_05_a_statement_that_a_cluster_is_off_does_not_hold_for_its_next_silence() {
    let (mut world, _) = running();
    lose(&mut world, "eu");
    say_off(&mut world, "eu");
    world.agent("eu").up = true;
    world.pass(MINUTE);
    request(&mut world, "web", Failback).expect("accepted");
    world.settle();
    world.agent("eu").up = false;
    world.pass(6 * MINUTE);
    assert_eq!(copies(&world), ["eu"]);
}

#[test]
fn rule_05_a_cluster_in_a_drill_is_not_off() {
    let (mut world, _) = running();
    drill(&mut world, "10m");
    world.pass(MINUTE);
    say_off(&mut world, "eu");
    assert_eq!(copies(&world), ["eu"]);
}

#[test]
fn rule_05_a_copy_in_a_deleted_cluster_counts_until_a_user_says_that_it_has_stopped() {
    let (mut world, web) = running();
    assert!(request(&mut world, "web", IsOff).is_err());
    world.delete(&CLUSTER, "", "eu");
    world.pass(MINUTE);
    world.restart();
    world.pass(MINUTE);
    assert_eq!(copies(&world), ["eu"]);
    assert!(message(&world, "web", "Ready").ends_with("hanse failover -n default web --is-off"));
    request(&mut world, "web", IsOff).expect("accepted");
    assert_eq!(clusters(&world, &web), ["ap"]);
}

#[test]
fn a_fenced_copy_stays_at_a_rebalance_and_while_no_other_cluster_has_room() {
    let (mut world, _) = running();
    world.agent("ap").room = 400;
    world.settle();
    world.edit(&APPLICATION, "default", "web", |it| it["metadata"]["annotations"][REBALANCE_ANNOTATION] = json!("1"));
    world.settle();
    (world.agent("ap").room, world.agent("us").room) = (1, 1);
    world.settle();
    drain(&mut world);
    world.pass(MINUTE);
    assert_eq!((copies(&world), world.ordered.len()), (vec!["eu"], 0));
}

#[test]
fn rule_06_the_room_of_the_next_fenced_copy_is_kept_while_the_old_one_stops() {
    let (mut world, _) = running();
    (world.agent("ap").room, world.agent("us").room, world.agent("eu").lingers) = (2, 0, true);
    world.settle();
    drain(&mut world);
    world.settle();
    let other = world.apply("other", 2, json!([]));
    world.settle();
    world.agent("eu").lingers = false;
    world.settle();
    assert_eq!((copies(&world), total(&world, &other)), (vec!["ap"], 0));
}

#[test]
fn a_fenced_application_with_a_volume_needs_both_statements_and_keeps_its_volumes() {
    let mut world = world();
    with_extra(&mut world, "v1", "PersistentVolumeClaim", json!([fenced()]));
    lose(&mut world, "eu");
    say_off(&mut world, "eu");
    assert_eq!(copies(&world), ["eu"]);
    request(&mut world, "web", Failover).expect("accepted");
    world.agent("eu").up = true;
    world.settle();
    assert_eq!([world.running("ap").join(" "), world.running("eu").join(" ")], ["extra web", "extra"]);
}

#[test]
fn a_fenced_cron_job_moves_with_the_other_components_and_returns_with_them() {
    let mut world = world();
    let mut policy = fenced();
    policy["properties"]["fencedComponents"] = json!(["extra"]);
    let web = with_extra(&mut world, "batch/v1", "CronJob", json!([policy]));
    let running = |world: &mut World| ["ap", "eu"].map(|cluster| world.running(cluster).join(" "));
    lose(&mut world, "eu");
    say_off(&mut world, "eu");
    assert!(runs_elsewhere(&mut world, "ap", &web).is_empty(), "its schedule does not wait for eu");
    world.agent("eu").up = true;
    world.pass(12 * MINUTE);
    assert_eq!(running(&mut world), ["web extra", "web"]);
    request(&mut world, "web", Failback).expect("accepted");
    world.settle();
    assert_eq!(running(&mut world), ["", "web extra"]);
}

#[test]
fn a_fenced_copy_does_not_move_to_an_agent_that_would_refuse_it() {
    let (mut world, _) = running();
    let announce = |world: &mut World, name: &str, fencing: bool| {
        let cluster = Uid::from(world.cluster(name)["metadata"]["uid"].as_str().expect("a uid"));
        let facts = Facts { system_uid: name.to_owned(), fencing, ..Facts::default() };
        world.step(Event::Agent(FromAgent::Facts { cluster, facts }));
        world.settle();
    };
    announce(&mut world, "ap", false);
    announce(&mut world, "us", false);
    drain(&mut world);
    world.pass(MINUTE);
    assert_eq!((copies(&world), world.ordered.len()), (vec!["eu"], 0));
    assert!(message(&world, "web", "Ready").contains("2 with an agent that is too old"));
    announce(&mut world, "us", true);
    world.settle();
    assert_eq!(copies(&world), ["us"]);
}

#[test]
fn rule_05_a_new_fenced_component_waits_for_one_that_was_removed() {
    let (mut world, _) = running();
    world.agent("eu").up = false;
    let policies = json!([fenced(), placement(json!({"mode": "Duplicated", "clusters": ["us"]}))]);
    world.apply_components("web", &[("renamed", 2)], policies);
    world.pass(MINUTE);
    assert!(world.running("us").is_empty());
    assert!(message(&world, "web", "Ready").contains("starts in us when web has stopped in eu"));
    world.agent("eu").up = true;
    world.pass(10_000);
    assert!(copies(&world).is_empty());
    assert_eq!(world.running("us"), ["renamed"]);
}

#[test]
fn a_drain_moves_the_fenced_component_of_a_paused_application() {
    let (mut world, _) = running();
    world.set_paused("web", true);
    world.settle();
    drain(&mut world);
    world.pass(MINUTE);
    assert!(matches!(copies(&world)[..], ["ap" | "us"]), "{:?}", copies(&world));
}
