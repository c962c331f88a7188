//! Rollouts behind a metric gate.

use serde_json::json;

use super::Story;
use crate::{
    flow::rollout::{MetricOutcome, metric::Query},
    hub::control::Event,
    kinds::FLEET_POLICY,
};

/// The rollout of the image `n` has begun in the first of three clusters.
fn gated(outcome: Option<MetricOutcome>) -> Story {
    let mut story = Story::new(3, json!({"type": "AllAtOnce"}));
    story.set_prometheus(Some("http://prometheus"));
    let metric = json!({"query": "$namespace/$application $clusters", "max": 1, "compare": "Difference"});
    story.edit(|spec| spec["policies"][1]["properties"] = json!({"soak": "2s", "metric": metric}));
    story.world.metric = outcome;
    story.set_image("n");
    story
}

fn breached() -> Option<MetricOutcome> {
    Some(MetricOutcome::Breached("too many errors".into()))
}

impl Story {
    fn set_prometheus(&mut self, url: Option<&str>) {
        let spec = json!({"rollout": {"prometheus": url.map(|url| json!({"url": url}))}});
        self.world.put(&FLEET_POLICY, "", "default", json!({"metadata": {"name": "default"}, "spec": spec}));
        self.world.settle();
    }

    fn last_measurement(&self) -> u64 {
        self.world.measured.last().expect("a measurement").0
    }

    fn pass_measurement(&mut self, id: u64) {
        self.world.step(Event::Measured { id, outcome: MetricOutcome::Passed });
        self.world.settle();
    }

    /// The number of measurements in the next minute.
    fn measurements(&mut self) -> usize {
        self.world.measured.clear();
        self.world.pass(60_000);
        self.world.measured.len()
    }
}

#[test]
fn each_wave_is_compared_at_once_with_the_stable_clusters_and_the_last_one_with_the_start() {
    let mut story = gated(Some(MetricOutcome::Passed));
    story.world.pass(14_000);
    story.expect("Ready", "True");
    let started = story.world.placement(&story.web).and_then(|placement| Some(placement.rollout.rollout?.started));
    let query = |clusters: &str, at| Query { text: format!("default/web (?:{clusters})"), at };
    let [(_, first), .., (_, last)] = &story.world.measured[..] else { panic!("too few measurements") };
    assert_eq!((&first.candidate, &first.baseline), (&query("a", None), &Some(query("b|c", None))));
    assert_eq!((&last.candidate, &last.baseline), (&query("a|b|c", None), &Some(query("a|b|c", started))));
    assert_eq!(story.measurements(), 0);
}

#[test]
fn a_breach_outlasts_a_new_leader_and_a_gap_and_then_rolls_back() {
    let mut story = gated(breached());
    story.world.pass(40_000);
    story.world.metric = Some(MetricOutcome::Unknown("no answer".into()));
    story.world.restart();
    assert_eq!(story.after_steps(1), "n o o");
    story.expect("Ready", "RolloutBlocked");
    story.world.metric = breached();
    story.world.pass(15_000);
    assert_eq!((story.images().as_str(), story.reached("n")), ("o o o", 1));
    story.expect("Stalled", "too many errors");
}

#[test]
fn a_short_breach_only_delays_and_a_halted_rollout_is_not_measured() {
    let mut story = gated(breached());
    story.world.pass(30_000);
    story.world.metric = Some(MetricOutcome::Passed);
    assert_eq!(story.after_steps(1), "n n n");
    story.edit(|spec| spec["policies"][1]["properties"]["onFailure"] = "Pause".into());
    story.world.metric = breached();
    story.set_image("p");
    assert_eq!(story.after_steps(2), "p n n");
    story.expect("Stalled", "RolloutHalted");
    assert_eq!(story.measurements(), 0);
}

#[test]
fn without_a_value_the_rollout_waits_says_why_and_writes_nothing() {
    let mut story = gated(Some(MetricOutcome::Unknown("NaN".into())));
    story.after_steps(1);
    story.expect("Ready", "the metric has no value: NaN");
    let revision = story.world.store.revision();
    assert_eq!((story.measurements(), story.world.store.revision()), (6, revision));
    story.set_prometheus(None);
    story.expect("Ready", "has no spec.rollout.prometheus.url");
    story.world.metric = Some(MetricOutcome::Passed);
    assert_eq!(story.after_steps(1), "n o o");
    story.set_prometheus(Some("http://prometheus"));
    assert_eq!(story.after_steps(1), "n n n");
}

#[test]
fn a_reading_that_is_old_or_of_another_gate_or_server_opens_no_wave() {
    let mut story = gated(None);
    story.world.pass(10_000);
    let changes: [fn(&mut Story); 4] = [
        // This measurement began during the soak.
        |_| {},
        |story| story.world.pass(60_000),
        |story| story.edit(|spec| spec["policies"][1]["properties"]["metric"]["max"] = 0.into()),
        |story| story.set_prometheus(Some("http://other")),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let id = story.last_measurement();
        change(&mut story);
        story.pass_measurement(id);
        assert_eq!(story.images(), "n o o", "change {index}");
    }
    story.pass_measurement(story.last_measurement());
    assert_eq!(story.images(), "n n n");
}

#[test]
fn a_cluster_that_catches_up_passes_the_metric_too() {
    let mut story = gated(None);
    story.world.agent("c").up = false;
    story.world.pass(12_000);
    story.world.metric = Some(MetricOutcome::Passed);
    story.pass_measurement(story.last_measurement());
    assert_eq!((story.after_steps(2).as_str(), story.measurements()), ("n n o", 0));
    story.world.metric = breached();
    story.world.agent("c").up = true;
    assert_eq!(story.after_steps(2), "n n o");
    story.world.metric = Some(MetricOutcome::Passed);
    assert_eq!(story.after_steps(1), "n n n");
}
