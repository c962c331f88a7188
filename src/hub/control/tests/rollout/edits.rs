//! Edits, scales, joins and losses in the middle of a rollout.

use super::*;
use crate::model::run::{Run, RunState};

#[test]
fn scales_and_edits_without_a_rollout_reach_all_clusters_at_once() {
    let mut story = Story::new(3, json!({}));
    story.scale(15);
    story.expect("Ready", "True");
    story.set_image("n");
    story.scale(18);
    assert_eq!((story.images(), story.replicas()), ("n o o".into(), vec![6, 6, 6]));
    story.edit(|spec| spec["policies"][1]["properties"]["type"] = "AllAtOnce".into());
    assert_eq!(story.images(), "n n n");

    let mut story = Story::new(3, json!({}));
    story.world.set_rollouts(json!({"type": "AllAtOnce"}));
    story.set_image("n");
    assert_eq!(story.images(), "n n n");
}

#[test]
fn only_the_newest_edit_waits_for_the_rollout_under_way() {
    let mut story = Story::new(2, json!({}));
    ["n", "p", "q"].into_iter().for_each(|image| story.set_image(image));
    story.expect("Ready", "v4 is next");
    assert_eq!([1, 1, 1].map(|steps| story.after_steps(steps)), ["n n", "q n", "q q"]);
    assert_eq!(story.reached("p"), 0);
}

#[test]
fn a_newer_edit_starts_at_once_after_a_fault_or_in_an_emergency() {
    let mut story = Story::new(3, json!({}));
    story.set_image("n");
    story.set_image("p");
    story.fail("a", "n", Fault::CrashLoop);
    story.world.settle();
    assert_eq!(story.images(), "p o o");
    story.world.pass(STEP_MS);

    story.set_image("q");
    assert_eq!(story.images(), "p p p");
    story.edit(|spec| spec["policies"][1]["properties"]["emergency"] = "CVE".into());
    assert_eq!(story.images(), "q p p");
    story.set_image("r");
    assert_eq!(story.images(), "q p p", "a reason counts once");
}

#[test]
fn a_fix_that_crashes_too_stays_in_the_first_cluster() {
    let mut story = Story::new(3, json!({}));
    story.fail("abc", "y", Fault::CrashLoop);
    story.set_image("x");
    story.set_image("y");
    assert_eq!((story.after_steps(3), story.reached("y")), ("o o o".into(), 1));
}

#[test]
fn rule_08_an_edit_that_is_undone_ends_its_rollout() {
    for wait_ms in [0, 30_000, STEP_MS, 4 * STEP_MS] {
        let mut story = Story::new(4, json!({}));
        story.set_image("n");
        story.world.pass(wait_ms);
        story.set_image("o");
        assert_eq!(story.after_steps(if wait_ms > STEP_MS { 3 } else { 0 }), "o o o o");
        story.expect("Ready", "True");
        assert!(story.world.ordered.is_empty());
    }
}

#[test]
fn a_total_that_waits_for_a_confirmation_does_not_stop_the_way_back() {
    let mut story = Story::new(3, json!({}));
    story.set_image("x");
    story.scale(12_000);
    assert_eq!((story.after_steps(2), story.reached("x"), story.replicas()), ("o o o".into(), 1, vec![4; 3]));
}

#[test]
fn rule_06_a_cluster_that_joins_gets_the_stable_revision_as_far_as_that_fits() {
    let mut story = Story::new(2, json!({}));
    story.edit(|spec| spec["components"][0]["properties"] = json!({"image": "n", "cpu": "10m"}));
    story.join();
    story.world.agent("c").room = 5;
    for name in ["a", "b"] {
        story.edit_cluster(name, |cluster| cluster["spec"]["unschedulable"] = true.into());
    }
    story.scale(20);
    assert_eq!(story.images(), "n o o");
    assert!(story.world.agent("c").used() <= 500);
    assert_eq!((story.after_steps(3), story.replicas()), ("n n n".into(), vec![4, 4, 12]));
}

#[test]
fn a_loss_pauses_the_rollout_and_stand_ins_avoid_the_candidate() {
    let mut story = Story::new(4, json!({}));
    story.set_image("n");
    story.world.agent("d").up = false;
    assert_eq!((story.after_steps(1), story.replicas()), ("n o o o".into(), vec![4, 6, 6, 4]));
    assert_eq!(story.after_steps(1), "n n n o");
}

#[test]
fn a_new_component_grows_with_the_clusters_that_have_it() {
    let mut story = Story::new(3, json!({}));
    story.edit(|spec| {
        let mut api = spec["components"][0].clone();
        api["name"] = "api".into();
        spec["components"] = json!([spec["components"][0], api]);
    });
    assert_eq!(story.replicas(), [8, 4, 4]);
    story.expect("Stalled", "False");
    assert_eq!((story.after_steps(2), story.replicas()), ("oo oo oo".into(), vec![8; 3]));
}

#[test]
fn a_renamed_component_stays_where_it_was_whether_it_fails_or_not() {
    for (image, expected) in [("n", "n n n"), ("x", "o o o")] {
        let mut story = Story::new(3, json!({}));
        story.edit(|spec| spec["policies"][0]["properties"]["components"] = json!(["web"]));
        story.edit(|spec| {
            spec["policies"][0]["properties"]["components"] = json!(["shop"]);
            spec["components"][0]["name"] = "shop".into();
            spec["components"][0]["properties"]["image"] = image.into();
        });
        assert!(story.images().ends_with(" o o"));
        assert_eq!((story.after_steps(3), story.replicas()), (expected.into(), vec![4; 3]));
    }
}

#[test]
fn clusters_go_back_before_a_newer_edit_replaces_a_failing_candidate() {
    let mut story = Story::new(3, json!({}));
    story.set_image("n");
    story.world.pass(STEP_MS);
    story.set_image("p");
    story.fail("b", "n", Fault::CrashLoop);
    story.world.settle();
    assert_eq!(story.images(), "p o o");
}

#[test]
fn a_fix_does_not_wait_for_the_deadline_of_a_candidate_that_never_gets_ready() {
    let mut story = Story::new(2, json!({}));
    story.set_image("n");
    story.world.agent("a").unready = true;
    story.set_image("p");
    assert_eq!([story.images(), story.after_steps(1)], ["n o", "p o"]);
}

#[test]
fn neither_a_new_default_nor_an_edit_that_cannot_be_rendered_stops_the_way_back() {
    let mut story = Story::new(3, json!({}));
    story.set_image("x");
    story.world.set_rollouts(json!({"type": "AllAtOnce"}));
    story.edit(|spec| spec["components"][0]["type"] = "unknown".into());
    assert_eq!((story.after_steps(1), story.reached("x")), ("o o o".into(), 1));
}

#[test]
fn rule_05_a_component_stays_fenced_when_its_rename_is_rolled_back() {
    let mut story = Story::new(1, json!({}));
    let fenced =
        |name| json!([{"type": "failover", "properties": {"fencing": "Required", "fencedComponents": [name]}}]);
    story.edit(|spec| spec["policies"] = fenced("web"));
    story.edit(|spec| (spec["components"][0]["name"], spec["policies"]) = ("shop".into(), fenced("shop")));
    story.ask(json!({"action": "rollback"}));
    story.world.settle();
    let fences = story.world.placement(&story.web).expect("a placement").failover.fences;
    assert_eq!(Vec::from_iter(fences.keys()), ["web"]);
}

#[test]
fn a_cluster_that_replaces_the_first_one_runs_neither_version_of_its_job() {
    let job = |image| {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "job", "image": image}]});
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "job"}, "spec": {"template": {"spec": pod}}})
    };
    let complete = |story: &mut Story, cluster| {
        let manifest = story.world.controller.index.newest(&story.web).expect("a revision").revision.components[1]
            .manifests[0]
            .clone();
        let (content, state) = (manifest.run.expect("a run"), RunState::Succeeded);
        let run = Run { object: manifest.object, content, state, elsewhere: String::new(), message: String::new() };
        story.world.agent(cluster).runs = vec![run];
        story.world.settle();
        content
    };
    let runs_in_c = |story: &mut Story| {
        let runs = story.world.agent("c").works.values().flat_map(|work| &work.runs);
        Vec::from_iter(runs.filter(|run| run.has_ended()).map(|run| run.content))
    };
    let mut story = Story::new(2, json!({}));
    story.set_image_with("o", job("1"));
    story.after_steps(2);
    let [_, first] = ["a", "b"].map(|cluster| complete(&mut story, cluster));
    story.set_image_with("n", job("2"));
    let second = complete(&mut story, "a");
    story.join();
    story.edit_cluster("a", |cluster| cluster["spec"]["drain"] = true.into());
    assert_eq!(runs_in_c(&mut story).len(), 1);
    assert!([first, second].contains(&runs_in_c(&mut story)[0]));
    story.after_steps(3);
    assert_eq!(runs_in_c(&mut story), [second]);
    story.expect_rest();
}

#[test]
fn a_component_that_is_renamed_and_keeps_its_objects_is_rolled_out() {
    let components = |name, image| {
        let spec = json!({"replicas": 12, "template": {"spec": {"containers": [{"image": image}]}}});
        let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
        json!([{"name": name, "type": "k8s-objects", "properties": {"objects": [object]}}])
    };
    for (image, expected) in [("n", "n n n"), ("x", "o o o")] {
        let mut story = Story::new(3, json!({}));
        story.edit(|spec| spec["components"] = components("web", "o"));
        story.after_steps(2);
        story.edit(|spec| spec["components"] = components("shop", image));
        assert_eq!(story.reached(image), 1);
        assert_eq!((story.after_steps(2), story.replicas()), (expected.into(), vec![4; 3]));
        assert!(story.world.ordered.is_empty());
    }
}

#[test]
fn a_split_reaches_all_clusters_at_once_and_no_other_change_passes_with_it() {
    for (image, clusters) in [("o", 3), ("x", 1)] {
        let mut story = Story::new(3, json!({}));
        story.set_image_with("o", object("ConfigMap"));
        story.after_steps(4);
        let extra = story.world.app("web")["spec"]["components"][1].clone();
        story.world.apply("other", 1, divided());
        story.world.edit(&APPLICATION, "default", "other", |other| other["spec"]["components"] = json!([extra]));
        story.world.settle();
        story.edit(|spec| {
            spec["components"] = json!([spec["components"][0]]);
            spec["components"][0]["properties"]["image"] = image.into();
        });
        let rows = story.world.placement(&story.web).expect("a placement").rows;
        assert_eq!(rows.iter().filter(|row| row.revision == "web-v3").count(), clusters);
    }
}

#[test]
fn a_cluster_that_is_back_from_a_failover_gets_the_new_objects_of_its_revision() {
    let mut story = Story::new(3, json!({}));
    story.world.agent("c").up = false;
    story.after_steps(1);
    story.world.agent("c").up = true;
    story.world.settle();
    story.set_image_with("n", object("ConfigMap"));
    assert_eq!((story.after_steps(2), story.world.running("c").len()), ("n n n".into(), 2));
}
