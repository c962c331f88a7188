//! Order, waves, budgets and the limits of the fleet.

use super::*;
use crate::model::{cluster::REGION_LABEL, rollout::ORDER_LABEL};

#[test]
fn a_revision_goes_to_one_cluster_then_two_then_four() {
    let mut story = Story::new(8, json!({}));
    story.set_image("n");
    story.expect("Reconciling", "True RollingOut: v2, wave 1 of 4: a: soaking until");
    story.world.pass(55_000);
    assert_eq!(story.images(), "n o o o o o o o");
    story.world.pass(10_000);
    assert_eq!(story.images(), "n n n o o o o o");
    story.world.restart();
    assert_eq!(story.after_steps(1), "n n n n n n n o");
    assert_eq!(story.after_steps(2), "n n n n n n n n");
    story.expect("Ready", "True");
    assert_eq!(story.replicas(), [4; 8]);
    story.expect_rest();
}

#[test]
fn the_first_cluster_is_a_small_one_that_is_well_unless_a_label_says_otherwise() {
    let mut story = Story::new(4, json!({}));
    story.scale(15);
    let smallest = story.replicas().iter().position(|replicas| *replicas == 3);
    story.set_image("n");
    assert_eq!(story.images().split(' ').position(|image| image == "n"), smallest);

    let mut story = Story::new(4, json!({}));
    story.edit_cluster("a", |cluster| cluster["spec"]["unschedulable"] = true.into());
    story.world.agent("b").room = 4;
    story.world.agent("c").up = false;
    story.world.pass(12_000);
    story.edit(|spec| spec["components"][0]["properties"] = json!({"image": "n", "cpu": "200m"}));
    assert_eq!(story.images(), "o o o n");

    let mut story = Story::new(3, json!({}));
    story.edit_cluster("c", |cluster| cluster["metadata"]["labels"][ORDER_LABEL] = "1".into());
    story.set_image("n");
    assert_eq!(story.images(), "o o n");
}

#[test]
fn a_step_that_replaces_no_pod_takes_twice_as_long() {
    let mut story = Story::new(2, json!({}));
    story.set_image_with("o", object("ConfigMap"));
    story.world.pass(110_000);
    assert_eq!([story.world.running("a").len(), story.world.running("b").len()], [2, 1]);
    story.world.pass(15_000);
    assert_eq!(story.world.running("b").len(), 2);
}

#[test]
fn waves_go_by_selector_count_and_percent() {
    let waves = json!([{"clusters": ["f"], "soak": "2m"}, {"count": 2, "maxConcurrent": 1}, {"percent": 30}]);
    let mut story = Story::new(6, json!({"waves": waves}));
    story.set_image("n");
    for expected in ["o o o o o n", "n o o o o n", "n n o o o n", "n n n n o n", "n n n n n n"] {
        assert_eq!(story.after_steps(1), expected);
    }
}

#[test]
fn a_wave_that_selects_nothing_stops_the_rollout_until_the_policy_is_corrected() {
    let mut story = Story::new(3, json!({"waves": [{"name": "canary", "clusters": ["bb"]}]}));
    story.set_image("n");
    assert_eq!(story.after_steps(1), "o o o");
    story.expect("Ready", "wave canary selects no cluster");
    story.edit(|spec| spec["policies"][1]["properties"]["waves"][0]["clusters"] = json!(["b"]));
    assert_eq!(story.images(), "o n o");
}

#[test]
fn failures_count_against_the_budget_of_their_wave_and_of_the_rollout() {
    for (budget, in_wave, failing, expected) in [
        (1, None, "b", "n n n n"),
        (1, None, "bd", "o o o o"),
        (2, Some(1), "bc", "o o o o"),
        (2, None, "a", "o o o o"),
    ] {
        let waves = json!([{"count": 1}, {"count": 2, "maxFailures": in_wave}]);
        let mut story = Story::new(4, json!({"maxFailures": budget, "waves": waves}));
        story.fail(failing, "n", Fault::CrashLoop);
        story.set_image("n");
        assert_eq!(story.after_steps(4), expected, "{failing}");
    }
}

#[test]
fn a_cluster_that_is_away_blocks_nothing_and_catches_up() {
    let mut story = Story::new(3, json!({}));
    story.world.agent("a").up = false;
    story.world.pass(12_000);
    story.set_image("n");
    assert_eq!(story.after_steps(3), "o n n");
    assert_eq!(story.world.app("web")["status"]["rollout"]["phase"], "CatchingUp");
    story.world.agent("a").up = true;
    assert_eq!(story.after_steps(1), "n n n");
}

#[test]
fn more_clusters_away_than_the_budget_stop_the_rollout() {
    let mut story = Story::new(4, json!({"maxAway": 0}));
    story.set_image("n");
    story.world.agent("b").up = false;
    assert_eq!(story.after_steps(4), "n o o o");
    story.expect("Ready", "more clusters than maxAway (0)");
    story.world.agent("b").up = true;
    assert_eq!(story.after_steps(3), "n n n n");
}

#[test]
fn the_fleet_limits_the_rollouts_that_run_at_once() {
    for (limit, at_once) in
        [(json!({}), 20), (json!({"maxRollouts": 12}), 12), (json!({"maxRolloutsPerRegion": 11}), 11)]
    {
        let mut world = World::with(&[("a", 100), ("b", 100)]);
        for name in ["a", "b"] {
            world.edit(&CLUSTER, "", name, |cluster| cluster["metadata"]["labels"][REGION_LABEL] = "eu".into());
        }
        world.set_rollouts(limit);
        let names: Vec<String> = (0..21).map(|number| format!("app-{number}")).collect();
        names.iter().for_each(|name| drop(world.apply(name, 2, divided())));
        world.pass(10_000);
        for name in &names {
            world.edit(&APPLICATION, "default", name, |app| {
                app["spec"]["components"][0]["properties"]["image"] = "n".into()
            });
        }
        let updated = |world: &World| {
            world.agents.values().flat_map(|agent| agent.images.values()).filter(|image| *image == "n").count()
        };
        world.settle();
        world.restart();
        world.settle();
        assert_eq!(updated(&world), at_once);
        world.pass(4 * STEP_MS);
        assert_eq!(updated(&world), 42);
    }
}

#[test]
fn the_doubling_goes_on_for_clusters_that_come_during_the_rollout() {
    let mut story = Story::new(2, json!({}));
    story.set_image("n");
    (0..4).for_each(|_| story.join());
    story.world.settle();
    story.scale(24);
    story.after_steps(1);
    assert_eq!(story.reached("n"), 3);
}

#[test]
fn a_soak_of_a_year_keeps_other_rollouts_waiting_for_an_hour() {
    let mut story = Story::new(2, json!({"soak": "365d"}));
    story.world.set_rollouts(json!({"maxRollouts": 1}));
    story.world.apply("other", 2, divided());
    story.set_image("n");
    story
        .world
        .edit(&APPLICATION, "default", "other", |app| app["spec"]["components"][0]["properties"]["image"] = "p".into());
    story.world.pass(3_500_000);
    assert_eq!(story.reached("p"), 0);
    story.world.pass(200_000);
    assert_eq!(story.reached("p"), 2);
}
