//! What the leader reports to Prometheus.

use serde_json::json;

use super::{
    incidents::world,
    world::{World, divided},
};
use crate::{hub::metrics::ClusterFigures, kinds::CLUSTER};

fn scrape(world: &mut World, cluster: &str) -> ClusterFigures {
    let figures = world.controller.figures(world.now());
    figures.clusters.into_iter().find(|figures| figures.name == cluster).expect("the cluster")
}

#[test]
fn figures_show_a_loss_and_the_brake_also_under_a_new_leader() {
    let mut world = world();
    world.apply("pinned", 1, json!([{"name": "t", "type": "topology", "properties": {"clusters": ["eu"]}}]));
    world.settle();
    let eu = ClusterFigures { name: "eu".into(), ..ClusterFigures::default() };
    assert_eq!(scrape(&mut world, "eu"), ClusterFigures { is_ready: true, ..eu.clone() });
    for cluster in ["eu", "us"] {
        world.agent(cluster).up = false;
        world.pass(40_000);
    }
    world.restart();
    world.settle();
    let lost = ClusterFigures { is_silent: true, is_failed_over: true, failovers: 1, ..eu };
    let lost = ClusterFigures { stand_ins: 3, stand_ins_ready: 3, applications_waiting: 1, ..lost };
    assert_eq!((scrape(&mut world, "eu"), scrape(&mut world, "us").is_braked), (lost, true));
}

#[test]
fn figures_show_for_how_long_deliveries_and_moves_wait() {
    let mut world = world();
    world.agent("eu").up = false;
    world.apply("web", 12, divided());
    world.pass(1_000);
    assert_eq!(scrape(&mut world, "eu").delivery_lag_ms, 0);
    world.pass(5_000);
    assert_eq!(["eu", "us"].map(|cluster| scrape(&mut world, cluster).delivery_lag_ms), [5_000, 0]);
    world.agent("eu").up = true;
    world.agent("us").unready = true;
    world.edit(&CLUSTER, "", "eu", |cluster| cluster["spec"]["drain"] = json!(true));
    world.pass(65_000);
    let eu = scrape(&mut world, "eu");
    assert_eq!((eu.delivery_lag_ms, eu.move_wait_ms / 60_000), (0, 1));
}
