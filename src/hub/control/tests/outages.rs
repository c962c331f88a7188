//! Outages at their extremes: nowhere to go, agents that are wrong or flap, and any number of clusters at once.

use serde_json::json;

use super::world::{World, divided};
use crate::{
    hub::control::{Event, FromAgent},
    kinds::{APPLICATION, CLUSTER},
    model::{Uid, cluster::Facts},
};

pub const MINUTE: u64 = 60_000;
const NAMES: [&str; 5] = ["eu", "us", "ap", "sa", "af"];

/// So many clusters with room for so many replicas each, and an Application with three replicas in each.
pub fn fleet(clusters: usize, room: i64) -> (World, Uid) {
    let mut world = World::with(&NAMES.map(|name| (name, room))[..clusters]);
    let web = world.apply("web", 3 * clusters as u32, divided());
    world.settle();
    (world, web)
}

pub fn has_failed_over(world: &World, cluster: &str) -> bool {
    World::condition(&world.cluster(cluster), "FailedOver")["status"] == "True"
}

fn writes(world: &mut World, during: impl FnOnce(&mut World)) -> u64 {
    let before = world.store.revision();
    during(world);
    world.store.revision() - before
}

#[test]
fn a_failover_onto_nothing_says_so_and_keeps_the_placement() {
    for (room, is_cordoned) in [(3, false), (20, true)] {
        let (mut world, web) = fleet(2, room);
        world.edit(&CLUSTER, "", "us", |cluster| cluster["spec"]["unschedulable"] = json!(is_cordoned));
        let before = world.shares(&web);
        world.agent("eu").up = false;
        world.pass(11 * MINUTE);
        let placed = World::condition(&world.app("web"), "Placed");
        assert_eq!((&placed["status"], &placed["reason"]), (&json!("False"), &json!("PartlyPlaced")), "{placed}");
        assert!(placed["message"].as_str().is_some_and(|message| message.contains("3 of 6")), "{placed}");
        assert_eq!(writes(&mut world, |world| world.pass(10 * MINUTE)), 0);
        assert_eq!((world.shares(&web), world.ordered.len()), (before, 0));

        world.agent("us").room = 20;
        world.edit(&CLUSTER, "", "us", |cluster| cluster["spec"]["unschedulable"] = json!(false));
        world.pass(10_000);
        assert_eq!(world.shares(&web)["us"], 6, "capacity is used as soon as there is some");
    }
}

#[test]
fn the_only_cluster_does_not_fail_over() {
    let (mut world, web) = fleet(1, 20);
    world.agent("eu").up = false;
    world.pass(2 * MINUTE);
    let told = World::condition(&world.cluster("eu"), "FailedOver");
    assert!(told["message"].as_str().is_some_and(|message| message.contains("no other cluster")), "{told}");
    assert_eq!((has_failed_over(&world, "eu"), world.shares(&web)["eu"]), (false, 3));
}

/// The hub cannot check what an agent says of its API server. It sees that nothing is applied.
#[test]
fn an_agent_that_says_ready_without_its_api_server_replaces_nothing() {
    let (mut world, web) = fleet(2, 20);
    world.agent("us").refuses = true;
    world.agent("eu").up = false;
    world.pass(11 * MINUTE);
    assert_eq!(World::condition(&world.cluster("us"), "Ready")["status"], "True");
    let ready = World::condition(&world.app("web"), "Ready");
    assert_eq!(ready["status"], "False", "{ready}");
    assert!(ready["message"].as_str().is_some_and(|message| message.contains("web in us")), "{ready}");
    assert_eq!(writes(&mut world, |world| world.pass(10 * MINUTE)), 0);
    world.agent("eu").up = true;
    world.pass(15 * MINUTE);
    assert_eq!((world.shares(&web)["eu"], world.ordered.len()), (3, 0));
}

#[test]
fn a_thousand_flaps_a_minute_move_nothing_and_write_nothing() {
    let (mut world, _) = fleet(3, 20);
    let cluster = Uid::from(world.cluster("eu")["metadata"]["uid"].as_str().expect("a uid"));
    let facts = |api_fault: &str| {
        let facts =
            Facts { system_uid: "s1".into(), api_fault: api_fault.into(), heartbeats: true, ..Facts::default() };
        FromAgent::Facts { cluster: cluster.clone(), facts }
    };
    world.pass(MINUTE);
    world.step(Event::Agent(facts("")));
    world.settle();
    world.agent("eu").up = false;
    let flap = |world: &mut World| {
        let connected = FromAgent::Connected { cluster: cluster.clone() };
        let disconnected = FromAgent::Disconnected { cluster: cluster.clone() };
        for message in [connected, facts(""), facts("connection refused"), disconnected] {
            world.step(Event::Agent(message));
            world.pass(15);
        }
    };
    assert_eq!(writes(&mut world, |world| (0..1000).for_each(|_| flap(world))), 0);
}

#[test]
fn a_cluster_that_comes_and_goes_every_minute_fails_over_once() {
    let (mut world, web) = fleet(3, 20);
    world.agent("eu").up = false;
    world.pass(MINUTE);
    let during = world.shares(&web);
    assert_eq!(during.values().sum::<u32>(), 12);
    for minute in 0..40 {
        world.agent("eu").up = minute % 2 == 0;
        world.pass(MINUTE);
        assert_eq!(world.shares(&web), during, "minute {minute}");
    }
}

#[test]
fn rule_04_of_any_number_of_silent_clusters_at_most_one_fails_over() {
    for (silent, expected) in [(1, 1), (2, 1), (3, 0), (4, 0), (5, 0)] {
        let (mut world, web) = fleet(5, 20);
        NAMES[..silent].iter().for_each(|name| world.agent(name).up = false);
        world.pass(3 * MINUTE);
        world.restart();
        world.pass(3 * MINUTE);
        let failed_over = NAMES.iter().filter(|name| has_failed_over(&world, name)).count() as u32;
        let replicas: u32 = world.shares(&web).values().sum();
        assert_eq!((failed_over, replicas, world.ordered.len()), (expected, 15 + 3 * expected, 0), "{silent} silent");
    }
}

#[test]
fn rule_01_no_silence_from_a_second_to_three_days_removes_anything() {
    for silent_ms in [1_000, MINUTE, 60 * MINUTE, 72 * 60 * MINUTE] {
        let (mut world, web) = fleet(2, 20);
        let before = (world.shares(&web), world.agent("eu").works.clone());
        world.agent("eu").up = false;
        for _ in 0..2 {
            // Most of a long time passes in one step.
            let passed_ms = (silent_ms / 2).min(11 * MINUTE);
            world.now_ms += silent_ms / 2 - passed_ms;
            world.pass(passed_ms);
            world.restart();
        }
        world.agent("eu").up = true;
        world.pass(15 * MINUTE);
        assert_eq!((world.shares(&web), world.agent("eu").works.clone()), before, "{silent_ms} ms");
    }
}

#[test]
fn a_deletion_is_done_in_four_clusters_and_in_the_lost_one_when_it_is_back() {
    let (mut world, _) = fleet(5, 20);
    world.agent("eu").up = false;
    world.pass(MINUTE);
    world.delete(&APPLICATION, "default", "web");
    world.pass(MINUTE);
    assert_eq!(NAMES.map(|name| world.running(name).len()), [1, 0, 0, 0, 0]);
    let ready = World::condition(&world.app("web"), "Ready");
    assert!(ready["message"].as_str().is_some_and(|message| message.contains("waiting for eu")), "{ready}");
    world.restart();
    world.agent("eu").up = true;
    world.pass(MINUTE);
    assert_eq!((world.running("eu").len(), world.app("web")), (0, json!(null)));
}

#[test]
fn a_total_that_is_reduced_during_a_loss_is_divided_as_before_after_the_return() {
    for (clusters, each) in [(2, 1), (3, 1), (3, 2)] {
        let (mut world, web) = fleet(clusters, 20);
        world.agent("eu").up = false;
        world.pass(MINUTE);
        let wanted = each * clusters as u32;
        world.apply("web", wanted, divided());
        world.pass(MINUTE);
        world.agent("eu").up = true;
        world.pass(9 * MINUTE);
        let during = world.shares(&web);
        assert_eq!(during.values().sum::<u32>() - during["eu"], wanted, "{during:?}");
        world.pass(2 * MINUTE);
        assert_eq!(Vec::from_iter(world.shares(&web).into_values()), vec![each; clusters], "after {during:?}");
    }
}
