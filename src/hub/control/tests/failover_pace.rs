//! Where stand-ins start, how many, how fast and how often.

use serde_json::json;

use super::{
    failover_policy::{MINUTE, total},
    failover_requests::{clusters, lose, message, request, world},
    priorities,
    world::{World, divided},
};
use crate::{
    kinds::APPLICATION,
    model::{Uid, failover::FailoverRequest},
};

fn in_cluster(world: &World, applications: &[Uid], cluster: &str) -> u32 {
    applications.iter().filter_map(|uid| world.shares(uid).remove(cluster)).sum()
}

#[test]
fn applications_of_one_namespace_fail_over_to_one_cluster_as_far_as_they_fit() {
    let mut world = World::with(&[("ap", 21), ("eu", 100), ("sa", 20), ("us", 19)]);
    let all: Vec<Uid> = (0..6).map(|number| world.apply(&format!("app-{number}"), 5, json!([]))).collect();
    world.settle();
    lose(&mut world, "eu");
    assert_eq!(["ap", "sa", "us"].map(|cluster| in_cluster(&world, &all, cluster)), [20, 10, 0]);
}

#[test]
fn a_stand_in_has_the_replicas_that_an_autoscaler_ran_last() {
    let two = json!({"mode": "Duplicated", "spreadConstraints": [{"by": "cluster", "minGroups": 2, "maxGroups": 2}]});
    for policies in [json!([]), divided(), json!([{"name": "p", "type": "placement", "properties": two}])] {
        let mut world = world();
        let web = world.apply("web", 3, policies.clone());
        world.settle();
        let (before, placed) = (world.shares(&web), total(&world, &web));
        world.agent("eu").scales = true;
        world.agent("eu").objects.values_mut().for_each(|(_, replicas)| *replicas = 4);
        world.settle();
        lose(&mut world, "eu");
        assert_eq!(total(&world, &web), placed + 4, "{policies}");
        world.agent("eu").up = true;
        world.pass(MINUTE);
        assert_eq!(total(&world, &web), placed + 4, "{policies}");
        world.pass(10 * MINUTE);
        assert_eq!(world.shares(&web), before, "{policies}");
    }
}

#[test]
fn the_replicas_that_a_member_reports_are_bounded_and_preempt_nothing() {
    for (most, room, expected) in [(None, 100, 8u32), (Some(20), 100, 20), (None, 14, 4)] {
        let mut world = World::with(&[("eu", 2_000)]);
        priorities::class(&mut world, "high", 100, "PreemptLowerPriority");
        let (mut important, mut in_us) = (divided(), divided());
        important[0]["properties"]["priorityClassName"] = json!("high");
        in_us[0]["properties"]["clusters"] = json!(["us"]);
        let web = [world.apply("web", 2, important)];
        if let Some(most) = most {
            let spec = json!({"maxReplicas": most, "scaleTargetRef": {"kind": "Deployment", "name": "web"}});
            let scaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
                "metadata": {"name": "scaler"}, "spec": spec});
            world.edit(&APPLICATION, "default", "web", |application| {
                let components = application["spec"]["components"].as_array_mut().expect("components");
                components.push(json!({"name": "scaler", "type": "k8s-objects", "properties": {"objects": [scaler]}}));
            });
        }
        world.settle();
        world.join("us", room);
        let other = world.apply("other", 10, in_us);
        world.agent("eu").scales = true;
        world.agent("eu").objects.values_mut().for_each(|(_, replicas)| *replicas = 500);
        world.settle();
        lose(&mut world, "eu");
        world.pass(12 * MINUTE);
        let started = in_cluster(&world, &web, "us");
        // A total that does not fit whole leaves a tenth of the cluster free.
        assert!((expected - 2..=expected).contains(&started), "{started} of {expected}");
        assert_eq!(total(&world, &other), 10);
    }
}

#[test]
fn a_hundred_pods_start_at_a_time_and_the_highest_priority_first() {
    let mut world = World::with(&[("eu", 1_000)]);
    priorities::class(&mut world, "high", 100, "Never");
    let mut important = divided();
    important[0]["properties"]["priorityClassName"] = json!("high");
    let low = [world.apply("whole", 120, json!([])), world.apply("low", 30, divided())];
    let high = [world.apply("high", 250, important)];
    world.settle();
    world.join("us", 1_000);
    world.agent("us").unready = true;
    lose(&mut world, "eu");
    world.restart();
    world.pass(MINUTE);
    let started = |world: &World| (in_cluster(world, &high, "us"), in_cluster(world, &low, "us"));
    assert_eq!(started(&world), (100, 0));
    assert!(message(&world, "low", "Ready").contains("more stand-ins start when"));
    world.pass(5 * MINUTE);
    assert!(matches!(started(&world), (100, 1..)), "pods that never become ready hold back only their Application");
    world.agent("us").unready = false;
    world.pass(10_000);
    assert_eq!(started(&world), (250, 150));
}

#[test]
fn a_small_application_does_not_overtake_a_more_important_one_that_waits() {
    let mut world = World::with(&[("eu", 1_000)]);
    priorities::class(&mut world, "high", 100, "Never");
    let one = json!({"mode": "Duplicated", "priorityClassName": "high", "spreadConstraints": [{"by": "cluster", "maxGroups": 1}]});
    let high =
        ["a", "b"].map(|name| world.apply(name, 60, json!([{"name": "p", "type": "placement", "properties": one}])));
    let low = [world.apply("low", 30, divided())];
    world.settle();
    world.join("us", 1_000);
    world.agent("us").unready = true;
    lose(&mut world, "eu");
    assert_eq!((in_cluster(&world, &high, "us"), in_cluster(&world, &low, "us")), (60, 0));
}

#[test]
fn no_application_fails_over_twice_in_an_hour_without_a_request() {
    let mut world = World::with(&[("ap", 30), ("eu", 40), ("sa", 10), ("us", 20)]);
    let [web, urgent] = ["web", "urgent"].map(|name| world.apply(name, 2, json!([])));
    world.settle();
    lose(&mut world, "eu");
    world.pass(31 * MINUTE);
    world.restart();
    world.settle();
    world.agent("ap").up = false;
    world.pass(27 * MINUTE);
    assert_eq!(clusters(&world, &web), ["ap", "eu"]);
    assert!(message(&world, "web", "Ready").contains("failed over a short time ago"));
    request(&mut world, "urgent", FailoverRequest::Failover).expect("accepted");
    assert_eq!(clusters(&world, &urgent), ["ap", "eu", "us"]);
    world.pass(3 * MINUTE);
    assert_eq!(clusters(&world, &web), ["ap", "eu", "us"]);
}

#[test]
fn the_other_pods_of_a_component_count_among_the_hundred() {
    let mut world = World::with(&[("eu", 1_000)]);
    let web = [world.apply_bundle("web", (150, Some(30)), divided())];
    world.settle();
    world.join("us", 1_000);
    world.agent("us").unready = true;
    lose(&mut world, "eu");
    assert_eq!(in_cluster(&world, &web, "us"), 70);
    world.agent("us").unready = false;
    world.pass(10_000);
    assert_eq!(in_cluster(&world, &web, "us"), 150);
}
