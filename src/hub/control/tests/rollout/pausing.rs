//! The annotation `app.oam.dev/publishVersion` and the label `controller.core.oam.dev/pause`.

use serde_json::{Value, json};

use super::{STEP_MS, Story, World, divided};
use crate::{
    kinds::{APPLICATION, CLUSTER},
    model::{
        failover::FailoverRequest,
        rollout::{PAUSE_LABEL, PUBLISH_ANNOTATION},
    },
};

impl World {
    pub fn set_paused(&mut self, name: &str, paused: bool) {
        self.edit(&APPLICATION, "default", name, |app| {
            app["metadata"]["labels"][PAUSE_LABEL] = paused.to_string().into()
        });
    }
}

impl Story {
    fn set_paused(&mut self, paused: bool) {
        self.world.set_paused("web", paused);
        self.world.settle();
    }

    /// One edit, after which no time passes.
    fn publish(&mut self, version: &str, image: &str) {
        self.world.edit(&APPLICATION, "default", "web", |web| {
            web["metadata"]["annotations"][PUBLISH_ANNOTATION] = version.into();
            web["spec"]["components"][0]["properties"]["image"] = image.into();
        });
    }

    fn newest(&self) -> Value {
        self.world.app("web")["status"]["latestRevision"]["revision"].clone()
    }

    fn paused_works(&self) -> usize {
        self.world.agents.values().flat_map(|agent| agent.works.values()).filter(|work| work.is_paused()).count()
    }
}

#[test]
fn edits_wait_for_a_new_publish_version() {
    let mut story = Story::new(2, json!({}));
    story.publish("1", "o");
    story.world.settle();
    story.set_image("n");
    story.scale(10);
    story.edit(|spec| spec["policies"][1] = json!({"type": "topology", "properties": {"clusters": ["a"]}}));
    story.world.restart();
    assert_eq!((story.after_steps(1), story.replicas(), story.newest()), ("o o".into(), vec![4, 4], json!(2)));
    story.expect("Published", "False SameVersion: an edit is not published");
    story.expect("Ready", "True");
    story.publish("2", "n");
    assert_eq!((story.after_steps(3), story.replicas()), ("n ".into(), vec![10]));
    assert_eq!(story.condition("Published"), " : ");
    story.publish("", "m");
    assert_eq!(story.after_steps(1), "m ");
}

#[test]
fn an_edit_made_while_its_version_is_being_stored_makes_no_second_revision() {
    let mut story = Story::new(1, json!({}));
    story.world.backlog = Some(Vec::new());
    story.publish("1", "n");
    story.world.pass(10);
    story.publish("1", "m");
    story.world.pass(10);
    story.world.catch_up();
    let images = story.after_steps(1);
    assert_eq!(story.newest(), 2, "one revision for one version");
    assert_eq!(images == "n", story.condition("Published").starts_with("False"), "{images}");
}

#[test]
fn a_pause_makes_no_revision_and_holds_edits_and_failover_until_it_ends() {
    let mut story = Story::new(3, json!({}));
    story.set_paused(true);
    story.set_paused(false);
    assert_eq!((story.newest(), story.paused_works()), (json!(1), 0));
    story.set_paused(true);
    story.scale(14);
    story.world.restart();
    story.world.settle();
    story.world.agent("c").up = false;
    story.world.pass(5 * STEP_MS);
    assert_eq!((story.replicas(), story.newest(), story.paused_works()), (vec![4, 4, 4], json!(1), 3));
    story.expect("Paused", PAUSE_LABEL);
    story.expect("Ready", "waits for this cluster, because the Application is paused");
    story.world.edit(&APPLICATION, "default", "web", |web| {
        web["metadata"]["annotations"][FailoverRequest::Failover.annotations().0] = "1".into();
    });
    story.world.settle();
    assert!(story.world.events().iter().any(|event| event.contains("RequestRefused") && event.contains(PAUSE_LABEL)));
    let placement = story.world.placement(&story.web);
    story.world.restart();
    story.world.pass(STEP_MS);
    assert_eq!(story.world.placement(&story.web), placement);

    story.edit_cluster("a", |cluster| cluster["spec"]["drain"] = true.into());
    story.world.pass(STEP_MS);
    assert_eq!(story.world.shares(&story.web)["b"], 8, "a drain moves only its own replicas");
    story.set_paused(false);
    story.world.pass(STEP_MS);
    assert_eq!((story.world.shares(&story.web)["b"], story.condition("Paused")), (14, " : ".into()));
}

#[test]
fn time_in_a_pause_is_neither_soak_nor_failure() {
    for (image, during, after) in [("n", "n o", "n n"), ("x", "x o", "o o")] {
        let mut story = Story::new(2, json!({}));
        story.set_image(image);
        story.set_paused(true);
        assert!(story.ask(json!({"action": "abort"})).contains(PAUSE_LABEL));
        assert_eq!(story.after_steps(3), during);
        story.expect("Reconciling", "RolloutPaused");
        story.world.restart();
        story.world.settle();
        story.set_paused(false);
        story.world.pass(STEP_MS / 2);
        assert_eq!(story.images(), during);
        assert_eq!(story.after_steps(1), after);
    }
}

#[test]
fn a_paused_application_holds_no_slot() {
    let mut story = Story::new(2, json!({}));
    story.world.set_rollouts(json!({"maxRollouts": 1}));
    story.world.apply("api", 2, divided());
    story.set_image("n");
    story
        .world
        .edit(&APPLICATION, "default", "api", |api| api["spec"]["components"][0]["properties"]["image"] = "m".into());
    story.world.settle();
    assert_eq!(story.reached("m"), 0);
    story.set_paused(true);
    assert_eq!(story.reached("m"), 1);
}

#[test]
fn drains_and_deletions_pass_a_pause() {
    let mut story = Story::new(3, json!({}));
    story.set_paused(true);
    story.set_image("n");
    story.edit_cluster("a", |cluster| cluster["spec"]["drain"] = true.into());
    assert_eq!((story.after_steps(1), story.replicas(), story.paused_works()), (" o o".into(), vec![6, 6], 2));
    story.world.delete(&CLUSTER, "", "b");
    story.world.pass(STEP_MS);
    assert_eq!((story.world.cluster("b"), story.world.agent("c").used()), (Value::Null, 1200));
    story.world.delete(&APPLICATION, "default", "web");
    story.world.settle();
    assert_eq!((story.world.app("web"), story.world.agent("c").used(), story.reached("n")), (Value::Null, 0, 0));
}

#[test]
fn an_application_that_is_created_paused_starts_when_the_pause_ends() {
    let mut world = World::with(&[("a", 10)]);
    world.apply("web", 1, json!([]));
    world.set_paused("web", true);
    world.restart();
    world.settle();
    assert!(world.running("a").is_empty() && world.app("web")["status"]["latestRevision"].is_null());
    world.set_paused("web", false);
    world.settle();
    assert_eq!(world.running("a"), ["web"]);
}

#[test]
fn an_edit_and_its_reversal_lose_nothing_at_any_speed() {
    // Version, image, and whether it is paused; then whether the other image may run.
    let ways: [(&[_], bool); 5] = [
        (&[("1", "n", false), ("1", "o", false)], false),
        (&[("2", "n", false), ("1", "o", false)], true),
        (&[("2", "n", false), ("2", "o", false), ("3", "o", false)], true),
        (&[("", "n", true), ("", "o", true), ("", "o", false)], false),
        (&[("2", "n", false), ("2", "n", true), ("1", "o", true), ("1", "o", false)], true),
    ];
    for (steps, may_run) in ways {
        for gap_ms in [0, 5, 2_000, STEP_MS] {
            let mut story = Story::new(2, json!({}));
            story.publish("1", "o");
            story.world.settle();
            for (version, image, paused) in steps {
                story.world.set_paused("web", *paused);
                story.publish(version, image);
                story.world.pass(gap_ms);
            }
            let end = (story.after_steps(3), story.replicas(), story.paused_works(), story.condition("Published"));
            assert_eq!(end, ("o o".into(), vec![4, 4], 0, " : ".into()), "{steps:?} {gap_ms}");
            assert!(story.world.ordered.is_empty() && (may_run || story.reached("n") == 0), "{steps:?} {gap_ms}");
            story.expect("Ready", "True");
        }
    }
}
