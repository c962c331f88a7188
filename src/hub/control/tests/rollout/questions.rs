//! What `hanse plan`, `hanse explain` and `hanse history` say about rollouts.

use serde_json::json;

use super::Story;
use crate::{
    flow::{
        history,
        rollout::{Delivery, Forecast},
        whatif::account::Account,
    },
    hub::control::tests::inquiries::{ask, explain},
    kinds::APPLICATION,
    model::rollout::PAUSE_LABEL,
    wire::Asked,
};

fn plan(story: &mut Story, image: &str) -> Option<Forecast> {
    let mut spec = story.world.app("web")["spec"].take();
    spec["components"][0]["properties"]["image"] = image.into();
    let edited = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
    let answer = ask(&mut story.world, Asked::Plan(serde_json::from_value(edited).expect("an Application")));
    serde_json::from_value::<Account>(answer.expect("an answer")).expect("an account").rollout
}

/// Of the newest revision and the two before it.
fn states(story: &Story) -> [String; 3] {
    let placement = story.world.placement(&story.web).expect("a placement");
    let newest = story.world.app("web")["status"]["latestRevision"]["revision"].as_u64().expect("a number");
    [2, 1, 0].map(|back| {
        let status = history::status(&placement, &format!("web-v{}", newest - back), back == 0);
        format!("{:?} {}", status.state, status.clusters.len())
    })
}

#[test]
fn a_plan_names_the_waves_that_follow() {
    let mut story = Story::new(4, json!({"onFailure": "Pause"}));
    assert_eq!(plan(&mut story, "o"), None);
    let forecast = plan(&mut story, "n").expect("a forecast");
    let waves: Vec<_> =
        forecast.waves.iter().map(|wave| format!("{} {}", wave.clusters.concat(), wave.soak_ms)).collect();
    assert_eq!(waves, ["a 60000", "bc 60000", "d 60000"]);
    assert_eq!(forecast.no_rollback.as_deref(), Some("the policy says onFailure: Pause"));
    story.set_image("n");
    assert_eq!([story.images(), story.after_steps(1)], ["n o o o", "n n n o"]);
    let deliveries = ["o", "n", "m"].map(|image| plan(&mut story, image).expect("a forecast").delivery);
    assert_eq!(deliveries, [Delivery::AtOnce, Delivery::Waves, Delivery::Queued]);
    story.set_image("m");
    assert_eq!(states(&story), ["Serving 1", "RollingOut 3", "Queued 0"]);
    story.world.edit(&APPLICATION, "default", "web", |web| web["metadata"]["labels"][PAUSE_LABEL] = "true".into());
    story.world.settle();
    assert_eq!(plan(&mut story, "k"), Some(Forecast::held(true)));
}

#[test]
fn plan_and_history_know_rejected_manifests() {
    let mut story = Story::new(3, json!({}));
    story.set_image("x");
    story.after_steps(1);
    assert_eq!(plan(&mut story, "x").expect("a forecast").delivery, Delivery::Rejected);
    story.set_image("o");
    assert_eq!(states(&story), ["Superseded 0", "Rejected 0", "Serving 3"]);
}

#[test]
fn explain_shows_a_renamed_component_in_the_clusters_that_wait() {
    let mut story = Story::new(3, json!({}));
    story.edit(|spec| spec["components"][0]["name"] = "shop".into());
    let told = explain(&mut story.world, "web");
    let old = told.components.iter().find(|component| component.name == "web").expect("the old component");
    assert!(old.refusals.is_empty() && old.total >= Some(8), "{told:?}");
    assert_eq!(told.running.values().map(|clusters| clusters.concat()).collect::<Vec<_>>(), ["bc", "a"]);
    assert!(!told.settled && told.unplaced.is_empty(), "{told:?}");
}
