//! Drills: a failover on request, which ends by itself and costs a real one nothing.

use serde_json::json;

use super::{
    outages::{MINUTE, fleet, has_failed_over},
    world::{World, divided},
};
use crate::kinds::{CLUSTER, Origin, PRIORITY_CLASS, drill::DRILL_ANNOTATION};

/// Of the cluster `eu`.
pub fn drill(world: &mut World, lasts: &str) {
    let origin = Origin { user: "alice".into(), at: Some(world.now().wall), ..Origin::default() };
    world.edit(&CLUSTER, "", "eu", |cluster| {
        let old = cluster.clone();
        cluster["metadata"]["annotations"][DRILL_ANNOTATION] = json!(lasts);
        (CLUSTER.hooks.prepare)(cluster, Some(&old), &origin);
    });
}

fn is_ready(world: &World) -> bool {
    World::condition(&world.cluster("eu"), "Ready")["status"] == "True"
}

#[test]
fn a_drill_fails_a_cluster_over_and_ends_on_time_under_another_leader() {
    let (mut world, web) = fleet(2, 20);
    let before = world.shares(&web);
    drill(&mut world, "10m");
    world.pass(27_000);
    assert_eq!((is_ready(&world), world.shares(&web)), (false, before.clone()));
    world.pass(33_000);
    assert_eq!(world.shares(&web)["us"], 6);
    world.restart();
    world.pass(MINUTE);
    let quiet = world.store.revision();
    world.pass(8 * MINUTE - 2_000);
    assert_eq!((is_ready(&world), world.store.revision()), (false, quiet));
    world.pass(4_000);
    assert!(is_ready(&world));
    world.pass(11 * MINUTE);
    assert_eq!((world.shares(&web), world.ordered.len()), (before, 0));
    let history = &world.cluster("eu")["status"]["failovers"];
    let incident = &history["incidents"][0];
    assert_eq!(json!([incident["drill"], incident["requestedBy"], incident["grade"]]), json!([true, "alice", null]));
    assert_eq!(history["losses"]["total"], 0, "the next wait is not doubled");
}

#[test]
fn a_real_loss_ends_a_drill_and_fails_over_at_the_usual_time() {
    let (mut world, web) = fleet(3, 20);
    drill(&mut world, "1h");
    world.pass(2 * MINUTE);
    world.agent("us").up = false;
    world.pass(40_000);
    assert!(is_ready(&world) && has_failed_over(&world, "us"));
    assert!(world.events().iter().any(|event| event.starts_with("eu DrillAborted")), "{:?}", world.events());
    let shares = world.shares(&web);
    assert!(shares["eu"] + shares["ap"] >= 9, "{shares:?}");
}

#[test]
fn what_a_drill_has_moved_fails_over_again_within_the_hour() {
    let (mut world, web) = fleet(2, 20);
    drill(&mut world, "1m");
    world.pass(15 * MINUTE);
    world.agent("us").up = false;
    world.pass(40_000);
    assert_eq!(world.shares(&web)["eu"], 6);
}

#[test]
fn a_drill_preempts_nothing() {
    let (mut world, web) = fleet(2, 5);
    world.put(&PRIORITY_CLASS, "", "high", json!({"metadata": {"name": "high"}, "value": 100}));
    let mut policies = divided();
    policies[0]["properties"]["priorityClassName"] = json!("high");
    world.apply("shop", 4, policies);
    world.settle();
    drill(&mut world, "30m");
    world.pass(20 * MINUTE);
    assert_eq!(world.shares(&web)["us"], 3);
    world.agent("eu").up = false;
    world.pass(15 * MINUTE);
    assert_eq!(world.shares(&web)["us"], 1, "a real loss does");
}
