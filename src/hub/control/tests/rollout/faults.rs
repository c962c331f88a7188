//! Whose fault it is, and the way back.

use super::*;

#[test]
fn a_revision_that_crashes_stops_at_the_first_cluster_and_goes_back() {
    let mut story = Story::new(3, json!({}));
    story.set_image("x");
    let spec = story.world.app("web")["spec"].clone();
    story.world.pass(50_000);
    assert_eq!(story.images(), "x o o");
    story.world.restart();
    story.world.pass(15_000);
    assert_eq!((story.images(), story.reached("x")), ("o o o".into(), 1));
    assert_eq!(story.condition("Ready"), "False RevisionRejected: v1 serves in 3 of 3 clusters; v2: crash loop in a");
    story.expect("Stalled", "True RevisionRejected");
    story.expect("Reconciling", "False");
    assert_eq!(story.world.app("web")["spec"], spec, "rule 16");
    story.expect_rest();

    // More revisions than the history keeps.
    (13..=24).for_each(|replicas| story.scale(replicas));
    assert_eq!((story.after_steps(2), story.replicas().iter().sum()), ("o o o".into(), 24));
    story.world.agent("c").up = false;
    story.world.pass(15_000);
    story.expect("Ready", "v1 serves in 2 of 3 clusters");
}

#[test]
fn earlier_waves_are_watched_and_all_clusters_go_back_at_once() {
    let mut story = Story::new(4, json!({}));
    story.set_image("n");
    story.world.pass(STEP_MS + 20_000);
    story.fail("a", "n", Fault::CrashLoop);
    assert_eq!((story.after_steps(1), story.reached("n")), ("o o o o".into(), 3));
}

#[test]
fn one_restart_starts_the_soak_again_and_many_are_a_crash_loop() {
    for (restarts, expected) in [(1, "n n"), (3, "o o")] {
        let mut story = Story::new(2, json!({}));
        story.set_image("n");
        for _ in 0..restarts {
            story.world.pass(40_000);
            story.world.agent("a").restarts += 1;
        }
        story.world.pass(50_000);
        assert_eq!(story.reached("n"), 1);
        assert_eq!(story.after_steps(1), expected);
    }
}

#[test]
fn a_refusal_counts_after_a_minute_and_unready_pods_after_ten() {
    let mut story = Story::new(2, json!({}));
    story.set_image("n");
    story.world.agent("a").refuses = true;
    story.after_steps(1);
    story.expect("Ready", "v2: refused in a; web in a: ");

    let mut story = Story::new(2, json!({}));
    story.set_image("n");
    story.world.agent("a").unready = true;
    assert_eq!([story.after_steps(9), story.after_steps(1)], ["n o", "o o"]);
    story.expect("Ready", "v2: not ready in a");
}

#[test]
fn an_outage_of_the_registry_or_of_a_dependency_rejects_nothing() {
    for (fault, images, words) in [
        (Fault::Registry, &["n"][..], "RolloutBlocked"),
        (Fault::CrashLoop, &["n", "o"], "the stable revision fails too"),
    ] {
        let mut story = Story::new(3, json!({}));
        story.set_image("n");
        images.iter().for_each(|image| story.fail("abc", image, fault));
        assert_eq!(story.after_steps(12), "n o o");
        story.expect("Ready", words);
        story.world.agents.values_mut().for_each(|agent| agent.faults.clear());
        assert_eq!(story.after_steps(2), "n n n");
        story.expect("Ready", "True");
    }
}

#[test]
fn another_cluster_is_tried_if_pods_find_no_node() {
    let mut story = Story::new(3, json!({}));
    story.fail("a", "n", Fault::NoNode);
    story.set_image("n");
    assert_eq!([story.after_steps(1), story.after_steps(1)], ["n n o", "n n n"]);
}

#[test]
fn a_cluster_that_dies_at_the_end_of_its_soak_proves_nothing() {
    let mut story = Story::new(4, json!({}));
    story.set_image("n");
    story.world.pass(53_000);
    story.world.agent("a").up = false;
    assert_eq!([story.after_steps(1), story.after_steps(1)], ["n o o o", "n o n o"]);
    story.after_steps(4);
    assert_eq!(story.world.app("web")["status"]["rollout"]["message"], "waiting for a to catch up");
}

#[test]
fn no_replicas_prove_nothing() {
    let mut story = Story::new(3, json!({}));
    story.set_image("x");
    story.scale(0);
    story.after_steps(5);
    story.expect("Ready", "no replica runs");
    assert_eq!(story.reached("x"), 1);
}

#[test]
fn clusters_whose_revision_is_unhealthy_get_a_fix_at_once() {
    let mut story = Story::new(4, json!({}));
    story.fail("bcd", "o", Fault::CrashLoop);
    story.world.settle();
    story.set_image("n");
    assert_eq!([story.images(), story.after_steps(1)], ["o n n n", "n n n n"]);
}

#[test]
fn it_stops_and_asks_where_going_back_may_do_harm() {
    for (policy, kind, words) in [
        (json!({}), "Secret", "Secret extra differs from v1"),
        (json!({}), "PersistentVolumeClaim", "PersistentVolumeClaim extra differs from v1"),
        (json!({"onFailure": "Pause"}), "ConfigMap", "onFailure: Pause"),
    ] {
        let mut story = Story::new(3, policy);
        story.set_image_with("x", object(kind));
        assert_eq!(story.after_steps(2), "x o o");
        story.expect("Stalled", "True RolloutHalted: v2: crash loop in a");
        story.expect("Stalled", words);
        story.expect_rest();
        story.set_image("n");
        assert_eq!([story.images(), story.after_steps(1)], ["n o o", "n n n"]);
    }
}

#[test]
fn a_revision_without_objects_is_rejected() {
    let mut story = Story::new(2, json!({}));
    story.edit(|spec| spec["components"] = json!([]));
    assert_eq!((story.after_steps(1), story.replicas()), ("o o".into(), vec![4, 4]));
    story.expect("Ready", "v2: it has no objects");
}

#[test]
fn an_old_fault_of_an_unchanged_component_rejects_nothing() {
    let mut story = Story::new(3, json!({}));
    story.edit(|spec| {
        let mut worker = spec["components"][0].clone();
        (worker["name"], worker["properties"]["image"]) = ("worker".into(), "w".into());
        spec["components"] = json!([spec["components"][0], worker]);
    });
    story.after_steps(2);
    story.fail("a", "w", Fault::CrashLoop);
    story.world.settle();
    story.set_image("n");
    assert_eq!(story.after_steps(2), "nw nw nw");
}

#[test]
fn a_short_fault_long_after_a_restart_rejects_nothing() {
    let mut story = Story::new(2, json!({"soak": "5m"}));
    story.set_image("n");
    story.world.agent("a").restarts = 1;
    story.after_steps(2);
    story.fail("a", "n", Fault::BadPod);
    story.world.settle();
    story.world.agent("a").faults.clear();
    assert_eq!(story.after_steps(5), "n n");
}

#[test]
fn clusters_that_waited_for_room_do_not_all_take_an_untested_revision() {
    let mut story = Story::new(3, json!({}));
    story.world.agents.values_mut().for_each(|agent| agent.room = 4);
    story.world.settle();
    story.edit(|spec| spec["components"][0]["properties"] = json!({"image": "x", "cpu": "200m"}));
    assert_eq!(story.after_steps(4), "o o o");
    story.world.agents.values_mut().for_each(|agent| agent.room = 100);
    assert_eq!((story.after_steps(2), story.reached("x")), ("o o o".into(), 1));
}
