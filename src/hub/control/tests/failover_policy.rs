//! The policy `failover`, and its defaults for the fleet.

use serde_json::{Value, json};

use super::world::{World, divided};
use crate::{kinds::FLEET_POLICY, model::Uid};

pub const MINUTE: u64 = 60_000;

pub fn set_defaults(world: &mut World, failover: Value) {
    world.put(&FLEET_POLICY, "", "default", json!({"metadata": {"name": "default"}, "spec": {"failover": failover}}));
}

pub fn divided_with(properties: Value) -> Value {
    json!([divided()[0], {"name": "lost", "type": "failover", "properties": properties}])
}

pub fn total(world: &World, application: &Uid) -> u32 {
    world.shares(application).values().sum()
}

#[test]
fn an_application_overrides_the_defaults_of_the_fleet_field_by_field() {
    let mut world = World::with(&[("ap", 20), ("eu", 20), ("us", 20)]);
    set_defaults(&mut world, json!({"mode": "Never", "after": "2m"}));
    let plain = world.apply("plain", 9, divided());
    let own = world.apply("own", 9, divided_with(json!({"mode": "Automatic"})));
    world.settle();
    world.agent("eu").up = false;
    world.pass(MINUTE);
    assert_eq!((total(&world, &plain), total(&world, &own)), (9, 9));
    world.pass(2 * MINUTE);
    assert_eq!((total(&world, &plain), total(&world, &own)), (9, 12));
    set_defaults(&mut world, json!({}));
    world.settle();
    assert_eq!(total(&world, &plain), 12, "new defaults apply at once");
}

#[test]
fn observe_reports_what_would_run_elsewhere_and_moves_nothing() {
    let mut world = World::with(&[("ap", 20), ("eu", 20), ("us", 20)]);
    let web = world.apply("web", 9, divided_with(json!({"mode": "Observe"})));
    world.settle();
    world.agent("eu").up = false;
    world.pass(2 * MINUTE);
    let words = "3 replicas of web would run in ap, us in place of eu";
    let told = World::condition(&world.app("web"), "FailedOver");
    assert_eq!((total(&world, &web), &told["status"], &told["message"]), (9, &json!("False"), &json!(words)));
    assert!(world.events().contains(&format!("web WouldFailOver: {words}")));
    let decided = world.placement(&web);
    world.pass(10 * MINUTE);
    assert_eq!(world.placement(&web), decided);
    world.agent("eu").up = true;
    world.settle();
    assert_eq!(World::condition(&world.app("web"), "FailedOver"), Value::Null);
}
