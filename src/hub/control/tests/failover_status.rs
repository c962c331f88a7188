//! What `kubectl get applications` shows during a failover.

use serde_json::json;

use super::{
    failover_requests::{finish_job, lose, request, with_extra, world},
    outages::{MINUTE, fleet},
    world::{World, divided},
};
use crate::{kinds::APPLICATION, model::failover::FailoverRequest};

fn cell(world: &World, column: &str) -> String {
    let column = APPLICATION.columns.iter().find(|known| known.name == column).expect("a column");
    (column.cell)(&world.app("web")).as_str().unwrap_or_default().to_owned()
}

#[test]
fn the_table_shows_stand_ins_until_they_end() {
    let (mut world, _) = fleet(2, 20);
    let row = |world: &World| ["Healthy", "Placement", "Message"].map(|column| cell(world, column));
    let (sum, words) = ("9 = 3 + 6, with 3 stand-ins", "3 replicas of web run in us in place of eu");
    lose(&mut world, "eu");
    assert_eq!(row(&world), ["1/1", sum, words]);
    world.agent("eu").up = true;
    world.settle();
    assert_eq!(
        row(&world),
        ["2/2", sum, &format!("{words}; the cluster is back, and has to stay healthy for some time")]
    );
    assert_eq!(World::condition(&world.app("web"), "FailedOver")["reason"], "ClusterReturning");
    world.pass(11 * MINUTE);
    assert_eq!(row(&world), ["2/2", "6 = 3 + 3", ""]);
}

#[test]
fn lost_replicas_without_room_are_not_wanted_twice() {
    let (mut world, _) = fleet(2, 3);
    lose(&mut world, "eu");
    assert_eq!(cell(&world, "Placement"), "6 wanted: 6 = 3 + 3, 3 wait");
}

#[test]
fn an_application_that_waits_names_the_time_and_the_command() {
    for (silent, ms, words) in [
        (&["eu"][..], 15_000, "after at least 5m of silence (if the cluster is lost: hanse failover eu)"),
        (&["eu"], MINUTE, "web fails over at 2027-01-15T08:05:0"),
        (&["eu"], MINUTE, "(to fail over now: hanse failover -n default web)"),
        (&["eu", "us"], MINUTE, "web waits for a user (if the cluster is lost: hanse failover eu)"),
    ] {
        let mut world = world();
        world.apply("web", 2, json!([]));
        world.settle();
        silent.iter().for_each(|name| world.agent(name).up = false);
        world.pass(ms);
        assert!(cell(&world, "Message").contains(words), "{}", cell(&world, "Message"));
    }
}

#[test]
fn a_completed_job_or_a_config_map_in_a_lost_cluster_leaves_the_application_running() {
    for (api, kind) in [("batch/v1", "Job"), ("v1", "ConfigMap")] {
        let mut world = world();
        let web = with_extra(&mut world, api, kind, divided());
        if kind == "Job" {
            ["ap", "eu"].iter().for_each(|name| finish_job(&mut world, name, &web));
        }
        lose(&mut world, "eu");
        assert_eq!(world.app("web")["status"]["status"], "running", "{kind}: {}", cell(&world, "Message"));
    }
}

#[test]
fn a_job_that_completed_in_another_cluster_is_healthy_in_the_lost_one() {
    let mut world = world();
    let web = with_extra(&mut world, "batch/v1", "Job", json!([]));
    lose(&mut world, "eu");
    request(&mut world, "web", FailoverRequest::Failover).expect("accepted");
    finish_job(&mut world, "ap", &web);
    let services = world.app("web")["status"]["services"].take();
    let job = services.as_array().into_iter().flatten().find(|it| it["name"] == "extra" && it["cluster"] == "eu");
    assert!(job.is_some_and(|job| job["healthy"] == true && job["message"] == "completed in ap"), "{services}");
}

#[test]
fn the_message_counts_ready_replicas_once() {
    let (mut world, _) = fleet(1, 20);
    world.agent("eu").unready = true;
    world.agent("eu").complaint = "Ready:0/3, 0 updated".into();
    world.settle();
    assert_eq!(cell(&world, "Message"), "Ready:0/3, 0 updated");
}
