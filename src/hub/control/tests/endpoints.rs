//! External addresses in the status, and the time that a move leaves traffic to follow.

use serde_json::{Value, json};

use super::world::{World, divided};
use crate::{
    kinds::{APPLICATION, CLUSTER, application::REBALANCE_ANNOTATION},
    model::Uid,
};

/// `web` with a load balancer in each cluster; without a policy it runs in `eu`.
fn exposed(policies: Value) -> (World, Uid) {
    let mut world = World::with(&[("ap", 20), ("eu", 21), ("us", 20)]);
    for cluster in ["ap", "eu", "us"] {
        world.agent(cluster).address = Some(format!("{cluster}.example"));
    }
    let web = world.apply("web", 6, policies);
    world.settle();
    (world, web)
}

fn endpoint(world: &World, cluster: &str) -> Value {
    let application = world.app("web");
    let mut endpoints = application["status"]["endpoints"].as_array().into_iter().flatten();
    endpoints.find(|endpoint| endpoint["cluster"] == cluster).cloned().unwrap_or_default()
}

fn drain(world: &mut World) {
    world.edit(&CLUSTER, "", "eu", |cluster| cluster["spec"]["drain"] = json!(true));
}

#[test]
fn a_silent_cluster_keeps_its_endpoints() {
    let (mut world, _) = exposed(divided());
    let expected = json!({"cluster": "eu", "component": "web", "kind": "Service", "name": "web", "addresses": ["eu.example"], "serving": true});
    assert_eq!(endpoint(&world, "eu"), expected);
    world.agent("eu").up = false;
    world.pass(60_000);
    assert_eq!(endpoint(&world, "eu"), expected);
}

#[test]
fn a_planned_move_keeps_all_old_replicas_for_two_minutes_after_the_new_ones_are_ready() {
    for policies in [json!([]), divided()] {
        let (mut world, web) = exposed(policies);
        let before = world.shares(&web)["eu"];
        ["ap", "us"].iter().for_each(|cluster| world.agent(cluster).unready = true);
        drain(&mut world);
        world.pass(150_000);
        assert!(endpoint(&world, "eu")["leavesAt"].is_null(), "traffic has nowhere to go");
        ["ap", "us"].iter().for_each(|cluster| world.agent(cluster).unready = false);
        world.pass(60_000);
        let overlapping = world.placement(&web).map(|placement| (placement.rows, placement.holds));
        world.restart();
        world.pass(15_000);
        world.edit(&CLUSTER, "", "eu", |cluster| cluster["metadata"]["labels"]["ring"] = json!("1"));
        world.pass(5_000);
        let quiet = world.store.revision();
        world.pass(35_000);
        assert_eq!(world.placement(&web).map(|placement| (placement.rows, placement.holds)), overlapping);
        assert_eq!((world.shares(&web).get("eu"), world.store.revision()), (Some(&before), quiet));
        assert!(endpoint(&world, "eu")["leavesAt"].is_string());
        for waits in
            [World::condition(&world.app("web"), "Reconciling"), World::condition(&world.cluster("eu"), "Drained")]
        {
            assert!(waits.to_string().contains("so that traffic can follow"), "{waits}");
        }
        world.pass(10_000);
        assert_eq!((world.running("eu").len(), endpoint(&world, "eu")), (0, Value::Null));
    }
}

#[test]
fn the_two_minutes_begin_again_if_the_replacement_fails() {
    let (mut world, web) = exposed(json!([]));
    drain(&mut world);
    for (unready, ms) in [(false, 100_000), (true, 5_000), (false, 115_000)] {
        ["ap", "us"].iter().for_each(|cluster| world.agent(cluster).unready = unready);
        world.pass(ms);
    }
    assert_eq!(world.shares(&web).get("eu"), Some(&6));
}

#[test]
fn a_part_without_a_ready_pod_leaves_at_once() {
    let (mut world, web) = exposed(divided());
    world.agent("eu").unready = true;
    world.settle();
    assert_eq!(endpoint(&world, "eu")["serving"], false);
    drain(&mut world);
    world.pass(10_000);
    assert_eq!(world.shares(&web).get("eu"), None);
}

#[test]
fn a_stand_in_stays_until_traffic_has_returned() {
    let (mut world, web) = exposed(json!([]));
    world.agent("eu").up = false;
    world.pass(6 * 60_000);
    world.agent("eu").up = true;
    world.pass(11 * 60_000);
    assert_eq!(world.shares(&web).len(), 2);
    world.pass(90_000);
    assert_eq!(world.shares(&web), [("eu".to_owned(), 6)].into());
}

#[test]
fn a_rebalance_and_a_changed_policy_end_after_the_overlap() {
    let placement = |properties: Value| json!([{"name": "p", "type": "placement", "properties": properties}]);
    let (mut world, web) = exposed(divided());
    world.apply("web", 6, placement(json!({"mode": "Divided", "clusters": ["ap", "us"]})));
    world.pass(110_000);
    assert_eq!(world.shares(&web).values().sum::<u32>(), 8);
    world.pass(20_000);
    assert_eq!(world.shares(&web), [("ap".to_owned(), 3), ("us".to_owned(), 3)].into());

    world.apply("web", 6, placement(json!({"mode": "Divided", "division": "Aggregated", "clusters": ["ap", "us"]})));
    world.edit(&APPLICATION, "default", "web", |web| web["metadata"]["annotations"][REBALANCE_ANNOTATION] = json!("1"));
    world.pass(110_000);
    assert_eq!(world.shares(&web).len(), 2);
    world.pass(120_000);
    assert_eq!(Vec::from_iter(world.shares(&web).into_values()), [6]);
}
