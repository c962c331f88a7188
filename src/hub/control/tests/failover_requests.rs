//! `hanse failover APP` and `hanse failback`.

use serde_json::{Value, json};

use super::{
    failover_policy::{MINUTE, set_defaults, total},
    world::{World, divided},
};
use crate::{
    kinds::{APPLICATION, CLUSTER, cluster::FAILOVER_ANNOTATION},
    model::{
        Uid,
        failover::FailoverRequest::{self, Failback, Failover},
        run::{Run, RunState},
    },
};

pub fn world() -> World {
    World::with(&[("ap", 30), ("eu", 40), ("us", 20)])
}

/// The message of the answer; an error if the request is refused.
pub fn request(world: &mut World, name: &str, request: FailoverRequest) -> Result<String, String> {
    let value = world.now_ms.to_string();
    world.edit(&APPLICATION, "default", name, |it| {
        it["metadata"]["annotations"][request.annotations().0] = json!(value)
    });
    world.settle();
    let uid = Uid::from(world.app(name)["metadata"]["uid"].as_str().expect("a uid"));
    let answer = world.placement(&uid).expect("a placement").failover.answers.remove(&request).expect("an answer");
    if answer.accepted { Ok(answer.message) } else { Err(answer.message) }
}

/// A cluster is silent for a minute, and a user says that it is lost.
pub fn lose(world: &mut World, cluster: &str) {
    world.agent(cluster).up = false;
    world.pass(MINUTE);
    world.edit(&CLUSTER, "", cluster, |it| it["metadata"]["annotations"][FAILOVER_ANNOTATION] = json!("true"));
    world.settle();
}

pub fn clusters(world: &World, application: &Uid) -> Vec<String> {
    world.shares(application).into_keys().collect()
}

pub fn message(world: &World, name: &str, condition: &str) -> String {
    World::condition(&world.app(name), condition)["message"].as_str().unwrap_or_default().to_owned()
}

/// The Application `web`: a Deployment, and a component `extra` with one object of this kind.
pub fn with_extra(world: &mut World, api: &str, kind: &str, policies: Value) -> Uid {
    let uid = world.apply("web", 2, policies);
    let job = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}}});
    let spec = match kind {
        "Job" => job,
        "CronJob" => json!({"schedule": "0 * * * *", "jobTemplate": {"spec": job}}),
        _ => json!({}),
    };
    let object = json!({"apiVersion": api, "kind": kind, "metadata": {"name": "extra"}, "spec": spec});
    world.edit(&APPLICATION, "default", "web", |application| {
        let components = application["spec"]["components"].as_array_mut().expect("components");
        components.push(json!({"name": "extra", "type": "k8s-objects", "properties": {"objects": [object]}}));
    });
    world.settle();
    uid
}

/// The runs that the work of a cluster lists, by the cluster where they ran.
pub fn runs_elsewhere(world: &mut World, cluster: &str, application: &Uid) -> Vec<String> {
    world.agent(cluster).works[application].runs.iter().map(|run| run.elsewhere.clone()).collect()
}

pub fn finish_job(world: &mut World, cluster: &str, application: &Uid) {
    let job =
        world.controller.index.newest(application).expect("a revision").revision.components[1].manifests[0].clone();
    let (content, state) = (job.run.expect("a run"), RunState::Succeeded);
    world.agent(cluster).runs =
        vec![Run { object: job.object, content, state, elsewhere: String::new(), message: String::new() }];
    world.settle();
}

fn aggregated() -> Value {
    json!([{"name": "p", "type": "placement", "properties": {"mode": "Divided", "division": "Aggregated"}}])
}

#[test]
fn an_application_with_a_volume_moves_at_a_request_and_no_volume_is_deleted() {
    let mut world = world();
    let web = with_extra(&mut world, "v1", "PersistentVolumeClaim", json!([]));
    assert!(request(&mut world, "web", Failover).is_err_and(|why| why.contains("no cluster of the Application")));
    lose(&mut world, "eu");
    assert_eq!(clusters(&world, &web), ["eu"], "a request from before the loss does not count");
    assert!(message(&world, "web", "Ready").contains("hanse failover -n default web"));
    request(&mut world, "web", Failover).expect("accepted");
    world.restart();
    world.pass(2 * MINUTE);
    assert_eq!(world.running("ap"), ["extra", "web"]);
    world.agent("eu").up = true;
    world.pass(11 * MINUTE);
    assert_eq!(world.running("ap"), ["extra", "web"], "it has the newer data");
    request(&mut world, "web", Failback).expect("accepted");
    world.settle();
    assert_eq!(world.running("ap"), ["extra"]);
    assert_eq!(world.running("eu"), ["extra", "web"]);
    lose(&mut world, "eu");
    assert_eq!(clusters(&world, &web), ["eu"], "each loss needs its own request");
}

#[test]
fn the_stand_in_of_a_database_is_removed_only_at_a_request() {
    let mut world = world();
    let web = with_extra(&mut world, "example.com/v1", "Database", json!([]));
    lose(&mut world, "eu");
    request(&mut world, "web", Failover).expect("accepted");
    world.agent("eu").up = true;
    world.pass(12 * MINUTE);
    assert_eq!((clusters(&world, &web).len(), world.ordered.len()), (2, 0));
    request(&mut world, "web", Failback).expect("accepted");
    assert_eq!(clusters(&world, &web), ["eu"]);
}

#[test]
fn a_job_moves_at_a_request_and_runs_only_if_it_has_not_finished() {
    for (kind, finished, policies) in [
        ("Job", true, json!([])),
        ("Job", true, aggregated()),
        ("Job", false, json!([])),
        ("CronJob", false, aggregated()),
    ] {
        let mut world = world();
        let web = with_extra(&mut world, "batch/v1", kind, policies);
        let home = clusters(&world, &web).remove(0);
        if finished {
            finish_job(&mut world, &home, &web);
        }
        lose(&mut world, &home);
        request(&mut world, "web", Failover).expect("accepted");
        let other = clusters(&world, &web).into_iter().find(|cluster| *cluster != home).expect("a stand-in");
        assert_eq!(world.running(&other), ["web", "extra"], "{kind}");
        assert_eq!(runs_elsewhere(&mut world, &other, &web), Vec::from_iter(finished.then_some(home)), "{kind}");
    }
}

#[test]
fn a_job_that_finished_in_the_stand_in_does_not_start_at_home() {
    let mut world = world();
    let web = with_extra(&mut world, "batch/v1", "Job", json!([]));
    lose(&mut world, "eu");
    request(&mut world, "web", Failover).expect("accepted");
    finish_job(&mut world, "ap", &web);
    world.agent("eu").up = true;
    world.settle();
    assert_eq!(runs_elsewhere(&mut world, "eu", &web), ["ap"]);
}

#[test]
fn a_job_does_not_follow_stand_ins_when_its_cluster_is_heard_again() {
    let mut world = world();
    let web = with_extra(&mut world, "batch/v1", "Job", aggregated());
    let home = clusters(&world, &web).remove(0);
    lose(&mut world, &home);
    world.agent(&home).up = true;
    world.pass(MINUTE);
    assert_eq!(world.placement(&web).expect("a placement").counts("extra").len(), 1);
}

#[test]
fn a_request_that_can_move_nothing_is_refused_with_the_reason() {
    for (type_, properties, why) in [
        ("topology", json!({"clusters": ["eu"]}), "select no other cluster"),
        ("failover", json!({"mode": "Never"}), "the policy failover says so"),
        ("failover", json!({"fencing": "Required"}), "hanse failover eu --is-off"),
    ] {
        let mut world = world();
        let web = world.apply("web", 2, json!([{"name": "p", "type": type_, "properties": properties}]));
        world.settle();
        lose(&mut world, "eu");
        assert!(request(&mut world, "web", Failover).is_err_and(|told| told.contains(why)), "{why}");
        assert!(message(&world, "web", "Ready").contains(why), "{why}");
        assert_eq!(clusters(&world, &web), ["eu"]);
    }
}

#[test]
fn a_request_for_a_cluster_that_has_failed_over_applies_at_once() {
    let mut world = world();
    let web = world.apply("web", 2, json!([]));
    world.settle();
    lose(&mut world, "eu");
    assert_eq!(clusters(&world, &web), ["ap", "eu"]);
}

#[test]
fn manual_failback_keeps_the_stand_ins_until_a_request() {
    let mut world = world();
    set_defaults(&mut world, json!({"failback": "Manual"}));
    let web = world.apply("web", 9, divided());
    world.settle();
    let before = world.shares(&web);
    lose(&mut world, "eu");
    assert!(request(&mut world, "web", Failback).is_err_and(|why| why.ends_with("not ready: eu")));
    world.agent("eu").up = true;
    world.pass(12 * MINUTE);
    world.restart();
    world.pass(MINUTE);
    assert_eq!(total(&world, &web), 9 + before["eu"]);
    assert!(message(&world, "web", "FailedOver").ends_with("hanse failback -n default web"));
    request(&mut world, "web", Failback).expect("accepted");
    assert_eq!(world.shares(&web), before);
}
