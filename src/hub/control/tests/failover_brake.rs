//! The brake after its cause has ended, and for a cluster that falls silent again while it returns.

use serde_json::{Value, json};

use super::{
    failover_policy::total,
    failover_requests::lose,
    outages::{MINUTE, fleet, has_failed_over},
    world::World,
};
use crate::{
    hub::control::{Event, FromAgent},
    kinds::{CLUSTER, cluster::FAILOVER_ANNOTATION},
    model::{Uid, cluster::REGION_LABEL},
    wire::Heard,
};

fn reason(world: &World, cluster: &str) -> Value {
    World::condition(&world.cluster(cluster), "FailedOver")["reason"].take()
}

/// A user has failed `eu` over, and it is back. The second Application is new, and has its only replica there.
fn returning() -> (World, [Uid; 2]) {
    let (mut world, web) = fleet(3, 20);
    world.agent("eu").up = false;
    world.pass(15_000);
    world.edit(&CLUSTER, "", "eu", |it| it["metadata"]["annotations"][FAILOVER_ANNOTATION] = json!("true"));
    world.settle();
    world.agent("eu").up = true;
    world.settle();
    let late = world.apply("late", 1, json!([{"name": "f", "type": "failover", "properties": {"after": "30s"}}]));
    world.settle();
    assert_eq!((reason(&world, "eu"), world.shares(&late)["eu"]), (json!("Returning"), 1));
    (world, [web, late])
}

#[test]
fn rule_04_a_returning_cluster_that_falls_silent_with_others_waits_for_a_user() {
    let (mut world, [web, late]) = returning();
    ["eu", "us"].iter().for_each(|name| world.agent(name).up = false);
    for _ in 0..2 {
        world.pass(6 * MINUTE);
        assert_eq!([reason(&world, "eu"), reason(&world, "us")], ["AwaitingConfirmation"; 2]);
        assert_eq!((total(&world, &web), total(&world, &late)), (12, 1), "stand-ins stay, and no others start");
        world.restart();
    }
    world.pass(MINUTE);
    lose(&mut world, "eu");
    assert_eq!(total(&world, &late), 2);
}

#[test]
fn a_planned_stop_buys_a_returning_cluster_five_minutes() {
    let (mut world, [_, late]) = returning();
    let cluster = Uid::from(world.cluster("eu")["metadata"]["uid"].as_str().expect("a uid"));
    world.agent("eu").up = false;
    world.step(Event::Agent(FromAgent::Heard(vec![Heard { cluster, api_fault: String::new(), stopping: true }])));
    world.pass(4 * MINUTE);
    assert_eq!((reason(&world, "eu"), total(&world, &late)), (json!("Returning"), 1));
    world.pass(2 * MINUTE);
    assert_eq!(total(&world, &late), 2);
}

#[test]
fn rule_04_a_cluster_that_is_lost_again_makes_the_next_one_wait() {
    for restarts in [false, true] {
        let (mut world, _) = returning();
        world.agent("eu").up = false;
        world.pass(MINUTE);
        if restarts {
            world.restart();
            world.settle();
        }
        world.agent("us").up = false;
        world.pass(MINUTE);
        assert_eq!([reason(&world, "eu"), reason(&world, "us")], ["Unreachable", "AwaitingConfirmation"]);
    }
}

#[test]
fn rule_04_the_brake_holds_for_five_minutes_after_a_region_is_heard_again() {
    for restarts in [false, true] {
        let (mut world, _) = fleet(5, 20);
        for name in ["eu", "af"] {
            world.edit(&CLUSTER, "", name, |cluster| cluster["metadata"]["labels"][REGION_LABEL] = json!("east"));
            world.agent(name).up = false;
        }
        world.pass(2 * MINUTE);
        world.agent("af").up = true;
        if restarts {
            world.restart();
        }
        world.pass(5 * MINUTE - 5_000);
        assert!(!has_failed_over(&world, "eu"), "restarts: {restarts}");
        world.pass(40_000);
        assert!(has_failed_over(&world, "eu"), "restarts: {restarts}");
    }
}
