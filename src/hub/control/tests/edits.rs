//! Edits of what replicas ask for: each cluster takes them when it can.

use serde_json::{Value, json};

use super::world::{World, divided};
use crate::kinds::APPLICATION;

#[test]
fn an_edit_is_made_where_there_is_room_and_the_others_say_why_not() {
    let mut world = World::with(&[("eu", 10), ("us", 10)]);
    world.shorten_rollouts();
    let web = world.apply("web", 7, divided());
    world.settle();
    let resize = |world: &mut World, cpu: &str| {
        world.edit(&APPLICATION, "default", "web", |app| {
            app["spec"]["components"][0]["properties"]["cpu"] = json!(cpu);
            app["spec"]["policies"] = json!([{"name": "spread", "type": "placement",
                "properties": {"mode": "Divided", "clusters": ["us"]}}]);
        });
        world.pass(15_000);
    };
    resize(&mut world, "300m");
    let placement = world.placement(&web).expect("a placement");
    let runs: Vec<_> = placement.rows.iter().map(|row| (&*row.revision, row.components["web"].replicas)).collect();
    assert_eq!(runs, [("web-v1", Some(4)), ("web-v2", Some(3))], "{placement:#?}");
    let words = "web: 4 of 7 replicas fit nowhere else, and stay in clusters that they are to leave";
    assert_eq!(World::condition(&world.app("web"), "Ready")["message"], words);
    let lacks = "eu keeps web-v1: room for 3 of 4 replicas of web as they are asked for now: cpu";
    let reasons: Vec<_> = placement.refusals.iter().map(|r| format!("{} {}", r.cluster_name, r.why)).collect();
    assert_eq!(reasons, [lacks]);
    world.pass(60_000);
    let written = world.store.revision();
    world.restart();
    world.pass(60_000);
    assert_eq!(world.store.revision(), written, "waiting is silent");
    resize(&mut world, "100m");
    assert_eq!(world.shares(&web), [("us".to_owned(), 7)].into());
    assert_eq!(world.app("web")["status"]["status"], "running");
}

/// The replicas of three clusters fill them nearly, and an edit asks for twice as much.
#[test]
fn rule_03_an_edit_that_needs_more_room_costs_no_replica() {
    let mut world = World::with(&[("ap", 8), ("br", 4), ("cn", 5)]);
    world.shorten_rollouts();
    let limits =
        json!([{"clusters": ["ap"], "max": 7}, {"clusters": ["br"], "max": 2}, {"clusters": ["cn"], "max": 3}]);
    let policy = |limits: Value| json!([{"name": "p", "type": "placement", "properties": {"mode": "Divided", "limits": limits}}]);
    let web = world.apply("web", 12, policy(limits));
    world.settle();
    assert_eq!(world.shares(&web), [("ap".to_owned(), 7), ("br".to_owned(), 2), ("cn".to_owned(), 3)].into());
    world.edit(&APPLICATION, "default", "web", |app| {
        app["spec"]["components"][0]["properties"]["cpu"] = json!("200m");
        app["spec"]["policies"] = policy(json!([]));
    });
    for _ in 0..2_000 {
        world.pass(5);
        let runs: u32 = world.agents.values().flat_map(|agent| agent.objects.values()).map(|(_, count)| count).sum();
        assert!(runs >= 12, "{:?}", world.placement(&web));
    }
    let rows = world.placement(&web).expect("a placement").rows;
    let runs: Vec<_> = rows.iter().map(|row| (&*row.revision, row.components["web"].replicas)).collect();
    assert_eq!(runs, [("web-v1", Some(8)), ("web-v2", Some(2)), ("web-v2", Some(2))]);
    let ready = World::condition(&world.app("web"), "Ready");
    assert_eq!(ready["reason"], "PartlyUpdated");
    let lacks = "web: ap keeps web-v1: room for 4 of 8 replicas of web as they are asked for now: cpu";
    assert_eq!(ready["message"], lacks);
    world.agent("ap").room = 16;
    world.settle();
    assert_eq!(World::condition(&world.app("web"), "Ready")["status"], "True");
}

/// Another Application has waited for that very room.
#[test]
fn rule_06_room_that_an_old_component_leaves_goes_to_the_one_that_replaces_it() {
    for (room, others, restarts) in [(20, 2, false), (25, 6, false), (25, 6, true)] {
        let mut world = World::with(&[("eu", room)]);
        let web = world.apply_components("web", &[("web", 20)], divided());
        world.settle();
        let other = world.apply("other", others, json!([]));
        world.settle();
        assert_eq!(world.shares(&other), [].into());
        world.apply_components("web", &[("shop", 20)], divided());
        for _ in 0..60 {
            world.pass(5_000);
            if restarts {
                world.restart();
            }
            let runs = world.running("eu");
            assert!(!runs.contains(&"other".to_owned()), "{:#?}", world.placement(&web));
        }
        assert_eq!(world.running("eu"), ["shop"], "{:#?}", world.placement(&web));
        assert_eq!(world.shares(&web), [("eu".to_owned(), 20)].into());
        assert_eq!(world.placement(&web).expect("a placement").claims, []);
    }
}

/// Neither cluster can hold all ten.
#[test]
fn rule_03_a_total_that_is_to_run_in_one_cluster_keeps_what_runs() {
    let mut world = World::with(&[("ap", 6), ("eu", 6)]);
    let web = world.apply("web", 10, divided());
    world.settle();
    let before = world.shares(&web);
    assert_eq!(before.values().sum::<u32>(), 10);
    world.apply("web", 10, json!([]));
    world.pass(60_000);
    let after = world.shares(&web);
    assert!(before.iter().all(|(cluster, replicas)| after.get(cluster) >= Some(replicas)), "{after:?}");
}

#[test]
fn a_copy_grows_as_far_as_it_fits_and_further_when_room_comes() {
    let mut world = World::with(&[("eu", 10)]);
    let web = world.apply("web", 4, json!([]));
    let other = world.apply("other", 3, json!([]));
    world.settle();
    world.apply("web", 9, json!([]));
    world.pass(20_000);
    let part = world.shares(&web)["eu"];
    assert!((5..=7).contains(&part), "{part}");
    world.delete(&APPLICATION, "default", "other");
    world.pass(60_000);
    assert_eq!((world.shares(&web)["eu"], world.shares(&other).len()), (9, 0));
}
