//! Rule 14: removals that no request named are held until a user confirms them, and a confirmation is for these alone.

use serde_json::{Value, json};

use super::world::World;
use crate::{
    kinds::{
        APPLICATION, CLUSTER,
        cluster::{CONFIRM_ANNOTATION, CONFIRM_AUTHOR_ANNOTATION},
    },
    model::Uid,
};

fn by(labels: Value) -> Value {
    json!([{"name": "t", "type": "topology", "properties": {"clusterLabelSelector": labels}}])
}

fn set_labels(world: &mut World, cluster: &str, labels: Value) {
    world.edit(&CLUSTER, "", cluster, |cluster| cluster["metadata"]["labels"] = labels);
}

fn label(world: &mut World, cluster: &str, labels: Value) {
    set_labels(world, cluster, labels);
    world.settle();
}

/// What a cluster says of removals that wait for a confirmation; empty if there are none.
fn held(world: &World, cluster: &str) -> String {
    let condition = World::condition(&world.cluster(cluster), "AwaitingConfirmation");
    condition["message"].as_str().unwrap_or_default().to_owned()
}

fn request_confirmation(world: &mut World, cluster: &str) {
    let message = held(world, cluster);
    let digest = message.rsplit('=').next().expect("a digest");
    let word = json!({CONFIRM_ANNOTATION: digest, CONFIRM_AUTHOR_ANNOTATION: "dora"});
    world.edit(&CLUSTER, "", cluster, |cluster| cluster["metadata"]["annotations"] = word);
}

fn confirm(world: &mut World, cluster: &str) {
    request_confirmation(world, cluster);
    world.settle();
    assert_eq!(held(world, cluster), "");
    assert_eq!(world.cluster(cluster)["metadata"]["annotations"], json!({}), "it is of use once");
}

/// Twelve Applications in `us`, which loses the label that they ask for, while their replacements are not healthy.
fn mistaken() -> World {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    label(&mut world, "us", json!({"tier": "prod"}));
    (0..12).for_each(|n| drop(world.apply(&format!("app-{n:02}"), 1, by(json!({"tier": "prod"})))));
    world.settle();
    world.agent("eu").unready = true;
    label(&mut world, "eu", json!({"tier": "prod"}));
    label(&mut world, "us", json!({}));
    assert_ne!(held(&world, "us"), "");
    world
}

/// The replacements are healthy by now: whether `us` keeps all that it runs, until a user confirms its removal.
fn is_held_for_good(world: &mut World) -> bool {
    world.agent("eu").unready = false;
    world.settle();
    !held(world, "us").is_empty() && world.running("us").len() == 12
}

#[test]
fn rule_14_a_confirmation_ends_when_the_mistake_is_undone() {
    let mut world = mistaken();
    confirm(&mut world, "us");
    label(&mut world, "us", json!({"tier": "prod"}));
    label(&mut world, "us", json!({}));
    assert!(is_held_for_good(&mut world), "the same mistake again needs another confirmation");
}

/// However soon after the confirmation.
#[test]
fn rule_14_a_confirmation_ends_although_it_is_not_stored_yet() {
    let mut world = mistaken();
    request_confirmation(&mut world, "us");
    set_labels(&mut world, "us", json!({"tier": "prod"}));
    world.settle();
    label(&mut world, "us", json!({}));
    assert!(is_held_for_good(&mut world));
}

#[test]
fn rule_14_a_new_leader_learns_that_the_mistake_was_undone() {
    let mut world = mistaken();
    confirm(&mut world, "us");
    set_labels(&mut world, "us", json!({"tier": "prod"}));
    world.restart();
    world.settle();
    label(&mut world, "us", json!({}));
    assert!(is_held_for_good(&mut world));
}

#[test]
fn rule_14_nothing_awaits_a_confirmation_after_the_mistake_is_undone() {
    let mut world = mistaken();
    label(&mut world, "us", json!({"tier": "prod"}));
    assert_eq!(held(&world, "us"), "");
    assert_eq!(World::condition(&world.app("app-00"), "AwaitingConfirmation"), Value::Null);
}

#[test]
fn rule_14_removals_stay_confirmed_while_there_is_no_room_elsewhere() {
    let mut world = World::with(&[("eu", 15), ("us", 100)]);
    label(&mut world, "us", json!({"tier": "prod"}));
    let selector = json!({"matchLabels": {"tier": "prod"}});
    let properties = json!({"mode": "Divided", "clusterSelector": selector});
    let policies = json!([{"name": "p", "type": "placement", "properties": properties}]);
    (0..30).for_each(|n| drop(world.apply(&format!("app-{n:02}"), 1, policies.clone())));
    world.settle();
    set_labels(&mut world, "eu", json!({"tier": "prod"}));
    label(&mut world, "us", json!({}));
    assert!(held(&world, "us").starts_with("30 of 30"), "{}", held(&world, "us"));
    confirm(&mut world, "us");
    assert_eq!((world.running("eu").len(), world.running("us").len()), (15, 15));
    world.restart();
    world.settle();
    world.agent("eu").room = 100;
    world.pass(60_000);
    assert_eq!((held(&world, "us").as_str(), world.running("us").len()), ("", 0));
}

#[test]
fn rule_14_a_confirmation_is_for_components_and_not_for_whole_applications() {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    let policy = |component: &str, label: &str| {
        json!({"name": component, "type": "placement", "properties": {"mode": "Duplicated", "components": [component],
            "clusterSelector": {"matchLabels": {label: "a"}}}})
    };
    label(&mut world, "us", json!({"tier": "a", "team": "a"}));
    for n in 0..12 {
        let (web, api) = (format!("web-{n:02}"), format!("api-{n:02}"));
        let policies = json!([policy(&web, "tier"), policy(&api, "team")]);
        world.apply_components(&format!("app-{n:02}"), &[(&web, 1), (&api, 1)], policies);
    }
    world.settle();
    assert_eq!(world.running("us").len(), 24);
    world.agent("eu").unready = true;
    label(&mut world, "eu", json!({"tier": "a", "team": "a"}));
    label(&mut world, "us", json!({"team": "a"}));
    confirm(&mut world, "us");
    label(&mut world, "us", json!({}));
    world.agent("eu").unready = false;
    world.settle();
    assert_ne!(held(&world, "us"), "");
    let stay = world.running("us").iter().filter(|name| name.starts_with("api")).count();
    assert_eq!(stay, 12);
}

/// Users see an Application of theirs, and not the names of those in other namespaces.
#[test]
fn rule_14_only_the_cluster_names_the_applications() {
    let world = mistaken();
    assert!(held(&world, "us").contains("default/app-01"), "{}", held(&world, "us"));
    let condition = World::condition(&world.app("app-00"), "AwaitingConfirmation");
    let message = condition["message"].as_str().expect("a message");
    assert!(message.contains("us") && !message.contains("app-01"), "{message}");
}

/// Only a change of its policies asks for another cluster.
#[test]
fn rule_14_a_new_image_confirms_nothing() {
    let mut world = mistaken();
    world.agent("eu").unready = false;
    world.settle();
    for n in 0..12 {
        world.edit(&APPLICATION, "default", &format!("app-{n:02}"), |app| {
            app["spec"]["components"][0]["properties"]["image"] = json!("nginx:2");
            app["metadata"]["generation"] = json!(2);
        });
    }
    assert!(is_held_for_good(&mut world));
}

/// A change of an Application is its own confirmation, also if what it takes away waits for a long time.
#[test]
fn rule_14_what_users_moved_by_edits_is_not_held_later() {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    let to = |cluster: &str| json!([{"type": "topology", "properties": {"clusters": [cluster]}}]);
    (0..12).for_each(|n| drop(world.apply(&format!("app-{n:02}"), 1, to("us"))));
    world.settle();
    world.agent("eu").unready = true;
    (0..12).for_each(|n| drop(world.apply(&format!("app-{n:02}"), 1, to("eu"))));
    world.settle();
    world.restart();
    world.pass(11 * 60_000);
    assert_eq!((held(&world, "us").as_str(), world.running("us").len()), ("", 12));
    world.agent("eu").unready = false;
    world.settle();
    assert_eq!((held(&world, "us").as_str(), world.running("us").len()), ("", 0));
}

#[test]
fn rule_14_unrequested_removals_are_held_until_that_very_set_is_confirmed() {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    for name in ["eu", "us"] {
        world.edit(&CLUSTER, "", name, |cluster| cluster["metadata"]["labels"] = json!({"tier": "prod"}));
    }
    let applications: Vec<Uid> =
        (0..12).map(|n| world.apply(&format!("app-{n:02}"), 1, by(json!({"tier": "prod"})))).collect();
    world.settle();
    assert_eq!(world.running("us").len(), 12);
    world.edit(&CLUSTER, "", "us", |cluster| cluster["metadata"]["labels"] = json!({}));
    world.settle();
    world.restart();
    world.settle();
    assert!(world.ordered.is_empty(), "{:?}", world.ordered);
    assert_eq!(world.running("us").len(), 12);
    let condition = World::condition(&world.cluster("us"), "AwaitingConfirmation");
    assert_eq!(condition["status"], "True");
    assert_eq!(World::condition(&world.app("app-00"), "AwaitingConfirmation")["status"], "True");

    // Another set's digest is no yes.
    let word = json!({CONFIRM_ANNOTATION: "0123456789abcdef", CONFIRM_AUTHOR_ANNOTATION: "dora"});
    world.edit(&CLUSTER, "", "us", |us| us["metadata"]["annotations"] = word);
    world.settle();
    assert!(world.ordered.is_empty());
    assert!(world.events().iter().any(|event| event.starts_with("us NotConfirmed: other removals wait")));
    assert_eq!(world.cluster("us")["metadata"]["annotations"], json!({}));
    confirm(&mut world, "us");
    assert!(world.running("us").is_empty(), "{:?}", world.running("us"));
    assert_eq!(world.shares(&applications[0]), [("eu".to_owned(), 1)].into());
    assert_eq!(World::condition(&world.cluster("us"), "AwaitingConfirmation"), Value::Null);
}

#[test]
fn rule_14_what_is_confirmed_stays_confirmed_until_it_is_done_and_covers_nothing_else() {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    let is_held = |world: &World| !held(world, "us").is_empty();
    label(&mut world, "us", json!({"tier": "prod", "team": "a"}));
    (0..12).for_each(|n| drop(world.apply(&format!("app-{n:02}"), 1, by(json!({"tier": "prod"})))));
    (0..12).for_each(|n| drop(world.apply(&format!("team-{n:02}"), 1, by(json!({"team": "a"})))));
    world.settle();
    assert_eq!(world.running("us").len(), 24);

    // The replacements do not become healthy for a long time, and meanwhile another replica leads.
    world.agent("eu").unready = true;
    label(&mut world, "eu", json!({"tier": "prod", "team": "a"}));
    label(&mut world, "us", json!({"team": "a"}));
    assert!(is_held(&world));
    confirm(&mut world, "us");
    assert_eq!((is_held(&world), world.running("us").len()), (false, 24));
    world.restart();
    world.pass(11 * 60_000);
    assert_eq!((is_held(&world), world.running("us").len()), (false, 24));

    // Other removals are not confirmed with them.
    label(&mut world, "us", json!({}));
    assert!(is_held(&world));
    world.agent("eu").unready = false;
    world.settle();
    assert_eq!((is_held(&world), world.running("us").len()), (true, 12));
    confirm(&mut world, "us");
    assert_eq!((is_held(&world), world.running("us").len()), (false, 0));

    // The same Applications again, by another mistake.
    label(&mut world, "us", json!({"tier": "prod"}));
    assert_eq!(world.running("us").len(), 12);
    label(&mut world, "us", json!({}));
    assert_eq!((is_held(&world), world.running("us").len()), (true, 12));
}

/// Decisions are made some at a time; what goes is judged together all the same.
#[test]
fn rule_14_a_set_is_judged_whole_however_many_decisions_a_step_makes() {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    for name in ["eu", "us"] {
        world.edit(&CLUSTER, "", name, |cluster| cluster["metadata"]["labels"] = json!({"tier": "prod"}));
    }
    let there = json!([{"type": "topology", "properties": {"clusters": ["us"]}}]);
    (0..58).for_each(|n| drop(world.apply(&format!("stays-{n:02}"), 1, there.clone())));
    (0..12).for_each(|n| drop(world.apply(&format!("leaves-{n:02}"), 1, by(json!({"tier": "prod"})))));
    world.settle();
    assert_eq!(world.running("us").len(), 70);
    world.edit(&CLUSTER, "", "us", |cluster| cluster["metadata"]["labels"] = json!({}));
    world.settle();
    assert!(world.ordered.is_empty(), "{:?}", world.ordered);
    let condition = World::condition(&world.cluster("us"), "AwaitingConfirmation");
    assert!(condition["message"].as_str().is_some_and(|message| message.starts_with("12 of 70")), "{condition}");
}

#[test]
fn rule_14_what_a_person_named_is_not_held() {
    let mut world = World::with(&[("eu", 100), ("us", 100)]);
    let applications: Vec<Uid> = (0..12)
        .map(|n| {
            world.apply(&format!("app-{n:02}"), 1, json!([{"type": "placement", "properties": {"mode": "Duplicated"}}]))
        })
        .collect();
    world.settle();
    for n in 0..12 {
        world.delete(&APPLICATION, "default", &format!("app-{n:02}"));
    }
    world.settle();
    assert!(world.running("us").is_empty());
    assert!(applications.iter().all(|application| world.placement(application).is_none()));
}
