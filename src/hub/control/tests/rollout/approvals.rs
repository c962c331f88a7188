//! Waves that wait for a user.

use serde_json::{Value, json};

use super::Story;
use crate::{
    hub::keys,
    kinds::{APPLICATION, APPROVAL_REQUEST},
    store::{Operation, Transaction},
};

/// The image `n` runs in the first of three clusters, and the second wave waits.
fn waiting() -> Story {
    let mut story = Story::new(3, json!({"type": "AllAtOnce"}));
    let waves = json!([{"count": 1}, {"name": "rest", "approval": true}]);
    story.edit(|spec| spec["policies"][1]["properties"] = json!({"soak": "5s", "waves": waves}));
    story.set_image("n");
    assert_eq!(story.after_steps(1), "n o o");
    story.expect("Ready", "False AwaitingApproval");
    story
}

impl Story {
    fn approval_requests(&self) -> Vec<String> {
        let prefix = keys::prefix(&APPROVAL_REQUEST, Some("default"));
        self.world.keys(&prefix).iter().map(|key| key.as_str().replace(&prefix, "")).collect()
    }

    /// Returns the decided request.
    fn decide(&mut self, name: &str, decision: &str) -> Value {
        let mut request = self.world.object(&APPROVAL_REQUEST, "default", name).expect("a request");
        request["spec"]["decision"] = decision.into();
        request["status"] = json!({"decidedBy": "carol"});
        self.world.put(&APPROVAL_REQUEST, "default", name, request.clone());
        request
    }
}

#[test]
fn an_approval_starts_its_wave_and_no_wave_of_another_rollout_or_application() {
    let mut story = waiting();
    story.expect_rest();
    let mut approved = story.decide("web-1-2", "Approved");
    assert_eq!(approved["spec"]["clusters"], "b, c");
    story.world.settle();
    assert_eq!(story.images(), "n n n");
    story.after_steps(1);
    assert_eq!(story.world.app("web")["status"]["rollout"]["waves"][1]["approvedBy"], "carol");
    assert_eq!(story.approval_requests(), ["web-1-2"]);

    story.set_image("p");
    assert_eq!(story.after_steps(1), "p n n");
    story.world.put(&APPROVAL_REQUEST, "default", "web-1-2", approved.clone());
    approved["spec"]["applicationUid"] = "another".into();
    approved["spec"]["rollout"] = 2.into();
    story.world.put(&APPROVAL_REQUEST, "default", "web-2-2", approved);
    assert_eq!(story.after_steps(1), "p n n");
    assert_eq!(story.approval_requests(), ["web-2-2"]);
    story.decide("web-2-2", "Approved");
    story.world.restart();
    assert_eq!(story.after_steps(1), "p p p");
}

#[test]
fn a_denial_rolls_back_and_a_retry_asks_again() {
    let mut story = waiting();
    story.decide("web-1-2", "Denied");
    assert_eq!(story.after_steps(1), "o o o");
    story.expect("Stalled", "wave rest was denied by carol");
    story.ask(json!({"action": "retry"}));
    assert_eq!(story.after_steps(1), "n o o");
    assert_eq!(story.approval_requests(), ["web-2-2"]);
    story.ask(json!({"action": "abort"}));
    assert!(story.approval_requests().is_empty());
}

#[test]
fn a_deleted_request_is_created_again_and_goes_with_its_application() {
    let mut story = waiting();
    let operations = vec![Operation::Delete(keys::key(&APPROVAL_REQUEST, "default", "web-1-2"))];
    story.world.store.commit(Transaction { compares: vec![], operations }).expect("deleted");
    assert_eq!(story.after_steps(1), "n o o");
    assert_eq!(story.approval_requests(), ["web-1-2"]);
    story.world.delete(&APPLICATION, "default", "web");
    story.world.settle();
    assert!(story.approval_requests().is_empty());
}

#[test]
fn figures_count_rollouts_by_phase_and_each_rollback_once() {
    let scrape = |story: &mut Story| {
        story.after_steps(1);
        let figures = story.world.controller.figures(story.world.now());
        format!("{:?}, {} rejected, {} rollbacks", figures.rollouts, figures.rejected, figures.rollbacks)
    };
    let mut story = waiting();
    story.decide("web-1-2", "Denied");
    story.scale(15);
    story.scale(12);
    assert_eq!(scrape(&mut story), "{}, 1 rejected, 1 rollbacks");
    story.world.restart();
    assert_eq!(scrape(&mut story), "{}, 1 rejected, 0 rollbacks");
    story.set_image("p");
    assert_eq!(scrape(&mut story), "{AwaitingApproval: 1}, 0 rejected, 0 rollbacks");
}

#[test]
fn no_component_comes_to_a_cluster_or_leaves_it_without_its_approval() {
    let spec = |components: &[(&str, &str, &str)]| {
        let waves = json!([{"clusters": ["a"]}, {"approval": true}]);
        let mut policies = vec![json!({"type": "rollout", "properties": {"waves": waves}})];
        let component = |&(name, image, cluster): &(&str, &str, &str)| {
            let properties = json!({"mode": "Duplicated", "components": [name], "clusters": [cluster]});
            policies.push(json!({"type": "placement", "properties": properties}));
            json!({"name": name, "type": "worker", "properties": {"image": image}})
        };
        json!({"components": Vec::from_iter(components.iter().map(component)), "policies": policies})
    };
    for edit in [&[("web", "n", "a")][..], &[("web", "n", "a"), ("api", "o", "b"), ("new", "n", "b")]] {
        let mut story = Story::new(2, json!({}));
        story.edit(|known| {
            *known = spec(&[("web", "o", "a"), ("api", "o", "b")]);
            known["policies"][0]["properties"] = json!({"type": "AllAtOnce"});
        });
        story.after_steps(1);
        story.edit(|known| *known = spec(edit));
        assert_eq!(story.after_steps(3), "n o");
        story.expect("Ready", "AwaitingApproval");
    }
}
