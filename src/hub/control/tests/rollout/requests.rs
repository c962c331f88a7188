//! `hanse rollout` and `hanse rollback`.

use super::*;
use crate::model::rollout::request::RETRY_ANNOTATION;

#[test]
fn a_rollout_is_paused_resumed_skipped_and_aborted() {
    let mut story = Story::new(4, json!({}));
    assert_eq!(story.ask(json!({"action": "pause"})), "no rollout is under way");
    story.set_image("n");
    story.ask(json!({"action": "pause"}));
    story.world.restart();
    assert_eq!(story.after_steps(2), "n o o o");
    story.expect("Ready", "paused by bob");
    story.ask(json!({"action": "resume"}));
    assert_eq!(story.ask(json!({"action": "skip", "seen": [1, 0]})), "wave 2 has begun since the request was made");
    assert_eq!(story.images(), "n n n o");
    story.ask(json!({"action": "skip", "seen": [1, 1]}));
    assert_eq!(story.images(), "n n n n");
    story.ask(json!({"action": "abort"}));
    assert_eq!(story.images(), "o o o o");
    story.expect("Ready", "v2: aborted by bob");
}

#[test]
fn rejected_manifests_are_tried_again_only_on_request() {
    let mut story = Story::new(2, json!({}));
    story.set_image("x");
    story.after_steps(1);
    story.set_image("o");
    story.expect("Ready", "True");
    story.set_image("x");
    assert_eq!(story.images(), "o o");
    story.ask(json!({"action": "retry"}));
    assert_eq!([story.images(), story.after_steps(2)], ["x o", "o o"]);
    story
        .world
        .edit(&APPLICATION, "default", "web", |web| web["metadata"]["annotations"][RETRY_ANNOTATION] = "1".into());
    story.world.settle();
    assert_eq!([story.images(), story.after_steps(2)], ["x o", "o o"]);
}

#[test]
fn a_rollback_serves_an_earlier_revision_with_the_newest_replicas() {
    let mut story = Story::new(1, json!({}));
    assert_eq!(story.ask(json!({"action": "rollback"})), "no earlier revision has other manifests");
    story.set_image("n");
    story.set_image("p");
    story.scale(7);
    story.ask(json!({"action": "rollback"}));
    assert_eq!((story.images(), story.replicas()), ("n".into(), vec![7]));
    assert!(story.ask(json!({"action": "rollback"})).contains("v4 is rolled back already"));
    story.ask(json!({"action": "rollback", "to": "web-v1"}));
    assert_eq!(story.images(), "o");
    story.expect_rest();
    story.ask(json!({"action": "retry"}));
    assert_eq!(story.images(), "p");
}

#[test]
fn going_back_deletes_no_volume_without_a_confirmation() {
    let mut story = Story::new(2, json!({}));
    story.set_image_with("x", object("PersistentVolumeClaim"));
    story.after_steps(1);
    for action in ["abort", "rollback"] {
        assert!(story.ask(json!({"action": action})).contains("--discard-data"));
    }
    assert!(story.world.ordered.is_empty());
    story.ask(json!({"action": "rollback", "discardData": true}));
    assert_eq!((story.images(), story.world.running("a")), ("o o".into(), vec!["web".to_owned()]));
}
