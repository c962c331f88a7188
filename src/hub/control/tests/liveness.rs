//! Which clusters are there: silence, heartbeats of replicas without a session, API servers that are away.

use serde_json::{Value, json};

use super::world::World;
use crate::{
    hub::control::{Event, FromAgent},
    model::{Uid, cluster::Facts},
    wire::Heard,
};

impl World {
    fn say_facts(&mut self, name: &str, system_uid: &str, api_fault: &str) {
        let cluster = Uid::from(self.cluster(name)["metadata"]["uid"].as_str().expect("a cluster"));
        let facts = Facts {
            system_uid: system_uid.into(),
            api_fault: api_fault.into(),
            region: "r1".into(),
            heartbeats: true,
            ..Facts::default()
        };
        self.step(Event::Agent(FromAgent::Facts { cluster, facts }));
    }
}

/// With one cluster, whose agent has no session.
fn without_session() -> (World, Uid) {
    let mut world = World::with(&[("eu", 40)]);
    world.agent("eu").up = false;
    let eu = Uid::from(world.cluster("eu")["metadata"]["uid"].as_str().expect("a uid"));
    (world, eu)
}

/// A replica gives heartbeats for so long, one every two seconds.
fn beat(world: &mut World, eu: &Uid, ms: u64, api_fault: &str) {
    for _ in 0..ms / 2_000 {
        let heard = Heard { cluster: eu.clone(), api_fault: api_fault.into(), stopping: false };
        world.step(Event::Agent(FromAgent::Heard(vec![heard])));
        world.pass(2_000);
    }
}

fn ready(world: &World) -> Value {
    World::condition(&world.cluster("eu"), "Ready")
}

#[test]
fn a_cluster_is_ready_while_any_replica_of_its_agent_is_heard_and_unreachable_10_s_after_the_last() {
    let (mut world, eu) = without_session();
    let before = ready(&world);
    let written = world.store.revision();
    beat(&mut world, &eu, 50_000, "");
    assert_eq!((ready(&world), world.store.revision()), (before, written), "rule 13");
    world.pass(7_000);
    assert_eq!(ready(&world)["status"], "True");
    world.pass(4_000);
    let silent = ready(&world);
    assert_eq!((&silent["status"], &silent["reason"]), (&json!("Unknown"), &json!("Unreachable")));
    assert!(silent["message"].as_str().is_some_and(|text| text.contains("not been heard since 2027-")), "{silent}");
    // It is written once, by whichever leader.
    world.restart();
    world.pass(200_000);
    assert_eq!(ready(&world), silent);
    beat(&mut world, &eu, 2_000, "");
    assert_eq!(ready(&world)["status"], "True");
}

#[test]
fn a_cluster_that_this_leader_has_never_heard_is_not_lost_before_90_s() {
    let (mut world, _) = without_session();
    world.pass(8_000);
    world.restart();
    world.pass(89_000);
    assert_eq!(ready(&world)["status"], "True", "silence before this process led does not count");
    world.pass(4_000);
    assert_eq!(ready(&world)["reason"], "Unreachable");
}

#[test]
fn a_goodbye_buys_five_minutes_unless_another_replica_goes_on() {
    let goodbye = |world: &mut World, eu: &Uid| {
        let heard = Heard { cluster: eu.clone(), api_fault: String::new(), stopping: true };
        world.step(Event::Agent(FromAgent::Heard(vec![heard])));
    };
    let (mut world, eu) = without_session();
    goodbye(&mut world, &eu);
    world.pass(9_000);
    assert_eq!(ready(&world)["status"], "True", "a restart is no news");
    world.pass(4_000);
    let stopped = ready(&world);
    assert_eq!((&stopped["status"], &stopped["reason"]), (&json!("Unknown"), &json!("AgentStopped")));
    world.pass(285_000);
    assert_eq!(ready(&world), stopped);
    world.pass(5_000);
    assert_eq!(ready(&world)["reason"], "Unreachable");

    let (mut world, eu) = without_session();
    goodbye(&mut world, &eu);
    beat(&mut world, &eu, 2_000, "");
    world.pass(13_000);
    assert_eq!(ready(&world)["reason"], "Unreachable", "the last one said no goodbye");
}

#[test]
fn an_agent_that_is_heard_while_no_replica_takes_works_is_inactive() {
    let (mut world, eu) = without_session();
    beat(&mut world, &eu, 50_000, "");
    assert_eq!(ready(&world)["status"], "True", "the other replica has yet to take over");
    beat(&mut world, &eu, 14_000, "");
    let inactive = ready(&world);
    assert_eq!((&inactive["status"], &inactive["reason"]), (&json!("False"), &json!("AgentInactive")));
    world.restart();
    beat(&mut world, &eu, 100_000, "");
    assert_eq!(ready(&world), inactive, "another leader changes nothing");
    world.agent("eu").up = true;
    world.settle();
    assert_eq!(ready(&world)["status"], "True");
    // After an outage the agent has the same time again.
    world.agent("eu").up = false;
    beat(&mut world, &eu, 100_000, "no route to host");
    assert_eq!(ready(&world)["reason"], "Degraded");
    beat(&mut world, &eu, 50_000, "");
    assert_eq!(ready(&world)["status"], "True");
}

#[test]
fn a_cluster_that_was_not_ready_is_not_ready_after_a_silence_without_proof() {
    let (mut world, eu) = without_session();
    beat(&mut world, &eu, 4_000, "");
    world.pass(13_000);
    assert_eq!(ready(&world)["reason"], "Unreachable");
    beat(&mut world, &eu, 2_000, "connection refused");
    assert_eq!(ready(&world)["reason"], "Degraded");

    // A full etcd: the API server answers, and no replica can renew the Lease.
    let (mut world, eu) = without_session();
    beat(&mut world, &eu, 70_000, "");
    assert_eq!(ready(&world)["reason"], "AgentInactive");
    for fault in ["", "connection refused", ""] {
        world.pass(13_000);
        assert_eq!(ready(&world)["reason"], "Unreachable");
        beat(&mut world, &eu, 4_000, fault);
        let expected = if fault.is_empty() { "AgentInactive" } else { "Degraded" };
        assert_eq!(ready(&world)["reason"], expected);
    }
    beat(&mut world, &eu, 14_000, "connection refused");
    beat(&mut world, &eu, 2_000, "");
    assert_eq!(ready(&world)["reason"], "AgentInactive", "an outage of the API server proves nothing either");
    assert!(!world.events().iter().any(|event| event.starts_with("eu ClusterReady")), "{:?}", world.events());
    world.agent("eu").up = true;
    world.settle();
    assert_eq!(ready(&world)["status"], "True");
}

#[test]
fn an_older_agent_that_falls_silent_with_its_api_server_leaves_its_cluster_degraded() {
    let (mut world, eu) = without_session();
    let facts = |api_fault: &str| {
        let facts = Facts { system_uid: "s1".into(), api_fault: api_fault.into(), ..Facts::default() };
        Event::Agent(FromAgent::Facts { cluster: eu.clone(), facts })
    };
    world.step(facts(""));
    world.step(facts("connection refused"));
    world.pass(40_000);
    let degraded = ready(&world);
    assert_eq!((&degraded["status"], &degraded["reason"]), (&json!("False"), &json!("Degraded")));
    world.restart();
    world.pass(200_000);
    assert_eq!(ready(&world), degraded, "another leader changes nothing");
    world.step(facts(""));
    world.pass(2_000);
    assert_eq!(ready(&world)["status"], "True");
    world.pass(13_000);
    assert_eq!(ready(&world)["reason"], "Unreachable", "its API server answered when it was heard last");
}

#[test]
fn an_api_server_that_answers_one_replica_is_there() {
    let (mut world, eu) = without_session();
    for _ in 0..12 {
        beat(&mut world, &eu, 2_000, "no route to host");
        beat(&mut world, &eu, 2_000, "");
        assert_eq!(ready(&world)["status"], "True");
    }
    beat(&mut world, &eu, 14_000, "no route to host");
    assert_eq!(ready(&world)["reason"], "Degraded");
    // Silence is another matter than an API server that is away.
    world.pass(13_000);
    assert_eq!(ready(&world)["reason"], "Unreachable");
    beat(&mut world, &eu, 2_000, "");
    assert_eq!(ready(&world)["status"], "True");
}

#[test]
fn a_cluster_whose_api_server_is_away_is_degraded_and_gets_nothing_new() {
    let divided = || json!([{"name": "spread", "type": "placement", "properties": {"mode": "Divided"}}]);
    let mut world = World::with(&[("eu", 100), ("us", 40)]);
    world.say_facts("eu", "s1", "");
    let web = world.apply("web", 14, divided());
    world.settle();
    let before = world.shares(&web);
    assert_eq!(before.len(), 2);

    // A restart of the API server is no outage.
    world.say_facts("eu", "s1", "connection refused");
    world.pass(9_000);
    world.say_facts("eu", "s1", "");
    world.pass(40_000);
    let ready = World::condition(&world.cluster("eu"), "Ready");
    assert_eq!((&ready["status"], &ready["reason"]), (&json!("True"), &json!("AgentConnected")));

    world.say_facts("eu", "s1", "connection refused");
    world.pass(13_000);
    let eu = world.cluster("eu");
    let ready = World::condition(&eu, "Ready");
    assert_eq!((&ready["status"], &ready["reason"]), (&json!("False"), &json!("Degraded")));
    assert!(ready["message"].as_str().is_some_and(|text| text.contains("connection refused")), "{ready}");
    assert_eq!((&eu["status"]["facts"]["region"], &eu["status"]["facts"]["apiFault"]), (&json!("r1"), &json!(null)));
    assert!(world.events().iter().any(|event| event.starts_with("eu ClusterNotReady: the API server")));
    let api = world.apply("api", 10, divided());
    world.apply("web", 20, divided());
    world.settle();
    assert_eq!(world.shares(&api), [("us".to_owned(), 10)].into());
    assert_eq!(world.shares(&web)["eu"], before["eu"], "what it has stays");

    // Another leader, and an agent that was started meanwhile and knows nothing else, change neither that nor since when.
    world.restart();
    world.pass(10_000);
    world.say_facts("eu", "", "connection refused");
    world.pass(10_000);
    assert_eq!(World::condition(&world.cluster("eu"), "Ready"), ready);
    let written = world.store.revision();
    world.pass(60_000);
    assert_eq!(world.store.revision(), written, "an outage is written once");
    world.say_facts("eu", "s1", "");
    world.settle();
    assert_eq!(World::condition(&world.cluster("eu"), "Ready")["status"], "True");
    let late = world.apply("late", 60, divided());
    world.settle();
    assert!(world.shares(&late).contains_key("eu"), "{:?}", world.shares(&late));
}

#[test]
fn a_sketch_that_waits_to_be_stored_is_not_forgotten_when_facts_are_stored_first() {
    let mut world = World::with(&[("eu", 40)]);
    let sketch = |world: &World| world.cluster("eu")["status"]["sketch"].take();
    let before = sketch(&world);
    world.agent("eu").room = 80;
    world.settle();
    world.say_facts("eu", "s1", "");
    world.settle();
    assert_eq!(sketch(&world), before);
    world.pass(25_000);
    assert_ne!(sketch(&world), before);
}
