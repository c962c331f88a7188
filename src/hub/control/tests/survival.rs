//! Survival checks and the reserve: what the leader finds out before a cluster is lost.

use serde_json::{Value, json};

use super::{
    failover_requests::lose,
    priorities::class,
    world::{World, divided},
};
use crate::{
    flow::whatif::drill::Drill,
    hub::control::{Event, FromAgent},
    kinds::{APPLICATION, CLUSTER, FLEET_POLICY},
    model::{
        Uid,
        application::ClusterSet,
        cluster::REGION_LABEL,
        survival::{PreflightOutcome, PreflightResult, SURVIVAL_AT_RISK},
    },
    wire::{Asked, Question},
};

const MINUTE: u64 = 60_000;
/// Long enough for a decision and the round after it.
const ROUND: u64 = 15_000;

fn uid(object: &Value) -> Uid {
    object["metadata"]["uid"].as_str().expect("a uid").into()
}

fn survives(world: &World, name: &str) -> String {
    let known = world.survivals.get(&uid(&world.app(name)));
    known.map(|known| format!("{:?}: {}", known.status, known.message)).unwrap_or_default()
}

fn warning(world: &World, name: &str) -> Option<String> {
    World::condition(&world.app(name), SURVIVAL_AT_RISK)["message"].as_str().map(str::to_owned)
}

fn drill(world: &mut World, cluster: &str) -> Drill {
    let lose = ClusterSet { clusters: vec![cluster.into()], cluster_selector: None };
    let (now, question) = (world.now(), Question { least: 0, asked: Asked::Drill(vec![lose]) });
    let answer = world.controller.inquire(now, &question).and_then(|inquiry| inquiry.answer());
    serde_json::from_value(answer.expect("an answer")).expect("a drill")
}

fn failover(properties: Value) -> Value {
    json!({"type": "failover", "properties": properties})
}

fn objects(world: &mut World, name: &str, objects: Value) {
    world.apply(name, 1, json!([]));
    world.edit(&APPLICATION, "default", name, |application| {
        application["spec"]["components"] =
            json!([{"name": name, "type": "k8s-objects", "properties": {"objects": objects}}]);
    });
}

fn object(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})
}

/// A Deployment that needs a Secret.
fn deployment(name: &str, secret: &str) -> Value {
    let container = json!({
        "image": "nginx", "resources": {"requests": {"cpu": "100m"}}, "envFrom": [{"secretRef": {"name": secret}}],
        "args": ["--password=hunter2"], "env": [{"name": "PASSWORD", "value": "hunter2"}],
    });
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"template": {"metadata": {"annotations": {"token": "hunter2"}}, "spec": {"containers": [container]}}}})
}

/// All that `apply` adds runs in `eu`; the other clusters join later.
fn in_eu(others: &[(&str, i64)], apply: impl FnOnce(&mut World)) -> World {
    let mut world = World::with(&[("eu", 40)]);
    apply(&mut world);
    world.settle();
    for (name, room) in others {
        world.join(name, *room);
    }
    world.pass(ROUND);
    world
}

#[test]
fn each_application_says_where_it_would_run_or_why_not() {
    let world = in_eu(&[("us", 20)], |world| {
        world.apply("web", 2, json!([]));
        world.apply("copies", 1, json!([{"type": "placement", "properties": {"mode": "Duplicated"}}]));
        world.apply("pinned", 1, json!([{"type": "topology", "properties": {"clusters": ["eu"]}}]));
        world.apply("never", 1, json!([failover(json!({"mode": "Never"}))]));
        objects(world, "api", json!([deployment("api", "db")]));
        objects(world, "files", json!([deployment("files", "db"), object("PersistentVolumeClaim", "files")]));
        objects(world, "user", json!([deployment("user", "shared")]));
        objects(world, "provider", json!([object("Secret", "shared")]));
    });
    for (name, expected) in [
        ("web", "True: us"),
        ("copies", "True: eu,us"),
        ("pinned", "False: its policies keep it in eu"),
        ("never", "False: the mode of failover is Never"),
        ("api", "False: Secret db is missing in us"),
        ("files", "False: its volume is only in eu"),
        ("user", "True: us"),
    ] {
        assert_eq!((survives(&world, name).as_str(), warning(&world, name)), (expected, None), "{name}");
    }
}

#[test]
fn checks_are_repeated_after_an_edit_and_every_hour_and_write_nothing() {
    let mut world = in_eu(&[("us", 20)], |world| objects(world, "api", json!([deployment("api", "db")])));
    let quiet = world.app("api");
    world.agent("us").provided.insert("db".into());
    world.pass(6 * MINUTE);
    assert_eq!(survives(&world, "api"), "True: us", "a repair is seen soon");
    world.agent("us").provided.clear();
    let revision = world.store.revision();
    world.pass(50 * MINUTE);
    assert_eq!((world.agent("us").preflights.len(), world.store.revision()), (2, revision));
    world.pass(10 * MINUTE);
    assert_eq!((survives(&world, "api").as_str(), world.app("api")), ("False: Secret db is missing in us", quiet));
    objects(&mut world, "api", json!([deployment("api", "other")]));
    world.pass(ROUND);
    assert_eq!(survives(&world, "api"), "False: Secret other is missing in us");
}

#[test]
fn rule_10_only_the_chosen_cluster_gets_a_preflight_and_without_confidential_values() {
    let mut secret = object("Secret", "db");
    secret["metadata"]["annotations"] = json!({"kapp.k14s.io/original": "hunter2"});
    (secret["data"], secret["stringData"]) = (json!({"a": "hunter2="}), json!({"b": "hunter2"}));
    let mut world =
        in_eu(&[("ap", 2), ("us", 20)], |world| objects(world, "api", json!([deployment("api", "db"), secret])));
    assert_eq!(world.agent("ap").preflights, []);
    let [preflight] = &world.agent("us").preflights[..] else { panic!("one preflight") };
    assert_eq!((preflight.objects.len(), preflight.needs.len(), preflight.prepares), (2, 0, false));
    assert!(!format!("{preflight:?}").contains("hunter2"), "{preflight:?}");
}

#[test]
fn only_the_answer_to_the_current_question_counts() {
    let mut world = in_eu(&[("us", 20)], |world| drop(world.apply("web", 1, json!([]))));
    world.agent("us").is_old = true;
    world.survivals.clear();
    let answer = |world: &mut World, cluster: &str, id| {
        let result = PreflightResult { id, outcome: PreflightOutcome::Passed };
        world.step(Event::Agent(FromAgent::Preflight { cluster: uid(&world.cluster(cluster)), result }));
        world.settle();
        assert_eq!(survives(world, "web"), "");
    };
    world.apply("web", 2, json!([]));
    world.pass(ROUND);
    let id = world.agent("us").preflights[1].id;
    answer(&mut world, "eu", id);
    answer(&mut world, "us", id + 1);
    world.apply("web", 3, json!([]));
    world.pass(ROUND);
    answer(&mut world, "us", id);
    world.pass(MINUTE);
    assert_eq!(survives(&world, "web"), "Unknown: us: the agent does not answer; it may be too old");
}

#[test]
fn rule_13_a_refusal_with_changing_text_is_written_once() {
    let mut world = World::with(&[("eu", 40), ("us", 20)]);
    world.agent("us").refuses = true;
    world.apply("web", 1, json!([failover(json!({"survive": {"any": "cluster"}}))]));
    world.pass(MINUTE);
    assert!(warning(&world, "web").is_some());
    let (stored, shown) = (world.app("web"), survives(&world, "web"));
    world.pass(6 * MINUTE);
    assert_ne!(survives(&world, "web"), shown);
    assert_eq!(world.app("web"), stored);
}

#[test]
fn checks_give_way_to_decisions() {
    let mut world = World::with(&[("eu", 200), ("us", 200)]);
    for number in 0..100 {
        world.apply(&format!("web-{number}"), 2, divided());
    }
    world.pass(ROUND);
    assert_eq!(std::mem::take(&mut world.survivals).len(), 100);
    world.apply("web-0", 3, divided());
    world.backlog = Some(Vec::new());
    world.pass(9_000);
    assert_eq!(world.survivals.len(), 0, "one small batch a second while a decision is being stored");
    world.catch_up();
    world.settle();
    assert!(world.survivals.len() >= 99);
}

#[test]
fn the_reserve_is_shared_and_warns_without_blocking() {
    // Each loss needs room for 6 and finds it, although the sum of 18 exceeds the 9 that are free.
    let mut world = World::with(&[("ap", 9), ("eu", 9), ("us", 9)]);
    let fleet = json!({"metadata": {"name": "default"}, "spec": {"failover": {"survive": {"any": "cluster"}}}});
    world.put(&FLEET_POLICY, "", "default", fleet);
    world.apply("api", 9, divided());
    world.apply("web", 9, divided());
    world.pass(ROUND);
    assert_eq!((survives(&world, "web").as_str(), warning(&world, "web")), ("True: ap,eu,us", None));
    let reserve = drill(&mut world, "eu").reserve.expect("a reserve").need;
    assert_eq!((reserve.needed.get("cpu"), reserve.lacking.get("cpu")), (600, 0));

    // Alone, web would still fit.
    let api = world.apply("api", 12, divided());
    world.pass(ROUND);
    assert_eq!(world.shares(&api).values().sum::<u32>(), 12, "the edit is carried out");
    assert_eq!(survives(&world, "web"), "False: room for 6 of 9 without ap");
    let words = warning(&world, "web").expect("a warning");
    assert!(words.contains("no room for 300m cpu") && words.contains("room for 3 more in eu"), "{words}");
    assert!(world.events().contains(&format!("web SurvivalAtRisk: {words}")));
    let need = drill(&mut world, "eu").need.expect("a need");
    assert_eq!((need.needed.get("cpu"), need.lacking.get("cpu")), (700, 300));

    world.pass(MINUTE);
    let quiet = world.store.revision();
    world.restart();
    world.agent("us").up = false;
    world.pass(ROUND);
    world.agent("us").up = true;
    world.pass(ROUND);
    assert_eq!(world.store.revision(), quiet, "a new leader finds the same, also if an agent is late");
    world.agents.values_mut().for_each(|agent| agent.room = 11);
    world.pass(6 * MINUTE);
    assert_eq!(warning(&world, "web"), None);

    world.apply("web", 9, json!([divided()[0], failover(json!({"mode": "Never"}))]));
    world.pass(ROUND);
    assert_eq!(warning(&world, "web"), None, "Never opts out of the reserve of the fleet");
}

#[test]
fn free_capacity_in_the_same_region_is_no_reserve_for_its_loss() {
    let mut world = in_eu(&[("de", 20), ("us", 3)], |world| {
        for (any, replicas) in [("region", 4), ("cluster", 2)] {
            world.apply(any, replicas, json!([divided()[0], failover(json!({"survive": {"any": any}}))]));
        }
    });
    assert_eq!(warning(&world, "region"), None);
    assert!(world.agent("de").preflights[0].prepares);
    for name in ["de", "eu"] {
        world.edit(&CLUSTER, "", name, |cluster| cluster["metadata"]["labels"][REGION_LABEL] = json!("europe"));
    }
    world.pass(ROUND);
    // An incomplete total leaves a tenth of a cluster free.
    assert_eq!(survives(&world, "region"), "False: room for 2 of 4 without region europe");
    assert_eq!(warning(&world, "cluster"), None);
    assert_eq!(drill(&mut world, "us").reserve.expect("a reserve").loss, "region europe");
}

#[test]
fn a_drill_foresees_what_the_failover_moves() {
    for (ap, us) in [(30, 31), (9, 8), (3, 6)] {
        let mut world = in_eu(&[("ap", ap), ("us", us)], |world| {
            class(world, "high", 100, "Never");
            world.apply("single", 3, json!([]));
            world.apply("neighbour", 2, json!([]));
            world.apply("total", 6, divided());
            world.apply("another", 2, divided());
            world.apply(
                "urgent",
                4,
                json!([{"type": "placement", "properties": {"mode": "Divided", "priorityClassName": "high"}}]),
            );
            world.apply("never", 1, json!([failover(json!({"mode": "Never"}))]));
            objects(world, "files", json!([deployment("files", "db"), object("PersistentVolumeClaim", "files")]));
        });
        let foreseen = drill(&mut world, "eu");
        assert_eq!(foreseen.applications.len(), 7);
        world.agent("eu").up = false;
        world.pass(6 * MINUTE);
        for application in foreseen.applications {
            let changes = application.components[0].changes.iter().filter(|change| change.to > 0);
            let mut moved = world.shares(&uid(&world.app(&application.name)));
            moved.remove("eu");
            assert_eq!(moved, changes.map(|to| (to.cluster.clone(), to.to)).collect(), "{ap}, {us}: {application:?}");
        }
    }
}

#[test]
fn a_returning_cluster_has_room_for_the_replicas_of_the_next_one_that_is_lost() {
    let mut world = World::with(&[("eu", 20), ("us", 50)]);
    let web = world.apply("web", 7, divided());
    world.settle();
    let before = world.shares(&web);
    lose(&mut world, "eu");
    world.agent("eu").up = true;
    world.pass(ROUND);
    assert_eq!(survives(&world, "web"), "True: eu,us");
    lose(&mut world, "us");
    assert_eq!(world.shares(&web)["eu"], 7);
    world.agent("us").up = true;
    world.pass(12 * MINUTE);
    assert_eq!(world.shares(&web), before);
}
