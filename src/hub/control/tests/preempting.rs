//! Making room for what is more important: from the claim to the placement, whatever happens in between.

use serde_json::{Value, json};

use super::{priorities, world::World};
use crate::{
    kinds::{APPLICATION, CLUSTER, PRIORITY_CLASS},
    model::{ObjectName, Uid},
    wire::{Asked, Question},
};

fn divided(class: &str) -> Value {
    json!([{"name": "spread", "type": "placement", "properties": {"mode": "Divided", "priorityClassName": class}}])
}

fn class(world: &mut World, name: &str, value: i32) {
    priorities::class(world, name, value, "PreemptLowerPriority");
}

/// A full cluster with one Application without a class, and the class `high`.
fn full(replicas: u32, room: i64) -> (World, Uid) {
    let mut world = World::with(&[("eu", room)]);
    class(&mut world, "high", 100);
    let low = world.apply("low", replicas, divided(""));
    world.settle();
    assert_eq!(sum(&world, &low), replicas);
    (world, low)
}

fn sum(world: &World, application: &Uid) -> u32 {
    world.shares(application).values().sum()
}

fn message(world: &World, name: &str, condition: &str) -> String {
    World::condition(&world.app(name), condition)["message"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn what_lacks_room_gets_it_from_a_lower_class_and_gives_it_back() {
    let (mut world, low) = full(8, 10);
    world.agent("eu").up = false;
    let high = world.apply("high", 6, divided("high"));
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &high)), (4, 1), "the room is not seen yet");
    assert_eq!(message(&world, "high", "Preempting"), "4 replicas of default/low leave eu");
    assert_eq!(message(&world, "low", "Preempted"), "low: room in eu for default/high (priority 100 over 0)");
    let placement = world.app("high")["status"]["placement"].clone();
    let victim = json!({"namespace": "default", "application": "low", "component": "low", "replicas": 8, "keeps": 4});
    assert_eq!(placement["claims"], json!([{"cluster": "eu", "victims": [victim]}]));
    let row = &world.app("low")["status"]["placement"]["rows"][0];
    assert_eq!(row["reason"], "4 of 8, down from 8: makes room for default/high (priority 100 over 0)");

    world.agent("eu").up = true;
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &high)), (4, 6));
    assert_eq!(message(&world, "high", "Preempting"), "");
    assert_eq!(world.placement(&high).expect("a placement").claims, []);
    assert_ne!(message(&world, "low", "Preempted"), "", "it still lacks what it lost");
    world.pass(60_000);
    let quiet = world.store.revision();
    world.pass(120_000);
    assert_eq!(world.store.revision(), quiet, "nothing is written when nothing changes");

    world.join("us", 5);
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &high)), (8, 6));
    assert_eq!(message(&world, "low", "Preempted"), "");
    let events = world.events().join("\n");
    assert!(events.contains("high Preempting: 4 replicas of default/low leave eu"), "{events}");
    assert!(events.contains("low Preempted: low: room in eu for default/high"), "{events}");
}

/// A new leader has not heard yet of the cluster with room.
#[test]
fn nothing_is_preempted_while_there_may_be_room_that_is_not_known_yet() {
    let (mut world, low) = full(10, 10);
    world.join("us", 10);
    world.settle();
    world.agent("us").up = false;
    world.restart();
    let high = world.apply("high", 6, divided("high"));
    world.pass(20_000);
    assert_eq!((sum(&world, &low), sum(&world, &high)), (10, 0));
    world.agent("us").up = true;
    world.settle();
    assert_eq!((sum(&world, &low), world.shares(&high)), (10, [("us".to_owned(), 6)].into()));
    // One that stays away is not waited for.
    world.agent("us").up = false;
    world.restart();
    let more = world.apply("more", 6, divided("high"));
    world.pass(110_000);
    assert_eq!((sum(&world, &low), sum(&world, &more)), (4, 6));
}

/// Another Application has waited for the same room.
#[test]
fn rule_06_room_that_is_made_goes_to_no_other_application() {
    for restarts in [false, true] {
        let (mut world, low) = full(10, 10);
        let other = world.apply("other", 3, divided(""));
        world.settle();
        world.agent("eu").up = false;
        let high = world.apply("high", 6, divided("high"));
        world.settle();
        assert_eq!((sum(&world, &low), sum(&world, &other), sum(&world, &high)), (4, 0, 0));
        if restarts {
            world.restart();
        }
        // The pods end one after the other.
        world.agent("eu").up = true;
        for ending in [6, 3, 1] {
            world.agent("eu").ending = ending;
            world.pass(6_000);
            let free = (6 - ending) as u32;
            let part = free.saturating_sub(1);
            assert_eq!(
                (sum(&world, &low), sum(&world, &other), sum(&world, &high)),
                (4, 0, part),
                "restarts: {restarts}"
            );
        }
        world.agent("eu").ending = 0;
        world.settle();
        assert_eq!((sum(&world, &low), sum(&world, &other), sum(&world, &high)), (4, 0, 6), "restarts: {restarts}");
    }
}

#[test]
fn nothing_is_preempted_for_equal_priority_for_a_class_that_never_preempts_or_in_vain() {
    let (mut world, low) = full(10, 10);
    let object = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "kind", "uid": "kind"},
        "value": 200, "preemptionPolicy": "Never",
    });
    world.put(&PRIORITY_CLASS, "", "kind", object);
    world.apply("equal", 2, divided(""));
    world.apply("kind", 2, divided("kind"));
    let mut whole = divided("high");
    whole[0]["properties"]["allOrNothing"] = json!(true);
    world.apply("huge", 11, whole);
    world.pass(60_000);
    assert_eq!(sum(&world, &low), 10);
    assert_eq!(message(&world, "huge", "Preempting"), "");
    // Known from now on, and no longer in vain.
    world.edit(&PRIORITY_CLASS, "", "kind", |class| {
        drop(class.as_object_mut().expect("a class").remove("preemptionPolicy"))
    });
    world.settle();
    assert_eq!(sum(&world, &low), 8);
}

#[test]
fn a_claim_ends_with_its_application() {
    for deleted in [true, false] {
        let (mut world, low) = full(10, 10);
        world.agent("eu").up = false;
        let high = world.apply("high", 6, divided("high"));
        world.settle();
        assert_eq!(sum(&world, &low), 4);
        match deleted {
            true => world.delete(&APPLICATION, "default", "high"),
            false => drop(world.apply("high", 0, divided("high"))),
        }
        world.settle();
        assert_eq!(message(&world, "high", "Preempting"), "");
        world.agent("eu").up = true;
        world.settle();
        assert_eq!((sum(&world, &low), sum(&world, &high)), (10, 0), "deleted: {deleted}");
        assert_eq!(message(&world, "low", "Preempted"), "");
    }
}

#[test]
fn what_has_room_elsewhere_moves_there_new_before_old() {
    let (mut world, low) = full(10, 10);
    let us = world.join("us", 20);
    world.settle();
    world.agents.get_mut(&us).expect("an agent").unready = true;
    let in_eu = json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["eu"]}}]);
    let high = world.apply("high", 6, in_eu);
    world.settle();
    assert_eq!(world.shares(&low), [("eu".to_owned(), 10), ("us".to_owned(), 6)].into(), "none is well yet");
    assert_eq!(sum(&world, &high), 0);
    world.agents.get_mut(&us).expect("an agent").unready = false;
    world.settle();
    assert_eq!(world.shares(&low), [("eu".to_owned(), 4), ("us".to_owned(), 6)].into());
    assert_eq!(world.shares(&high), [("eu".to_owned(), 6)].into());
    assert_eq!(message(&world, "low", "Preempted"), "", "it has all it asked for");
}

#[test]
fn what_never_gets_well_elsewhere_is_waited_for_no_longer_than_five_minutes() {
    let (mut world, low) = full(10, 10);
    let us = world.join("us", 20);
    world.settle();
    world.agents.get_mut(&us).expect("an agent").unready = true;
    let in_eu = json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["eu"]}}]);
    let high = world.apply("high", 6, in_eu);
    world.pass(290_000);
    assert_eq!((world.shares(&low).get("eu"), sum(&world, &high)), (Some(&10), 0));
    world.pass(20_000);
    assert_eq!((world.shares(&low).get("eu"), sum(&world, &high)), (Some(&4), 6));
}

#[test]
fn no_further_victim_is_named_while_pods_take_their_time_to_end() {
    let mut world = World::with(&[("eu", 10)]);
    class(&mut world, "high", 100);
    class(&mut world, "mid", 50);
    let (low, mid) = (world.apply("low", 5, divided("")), world.apply("mid", 5, divided("mid")));
    world.settle();
    // Those of `low` take their time.
    world.agent("eu").up = false;
    let high = world.apply("high", 5, divided("high"));
    world.settle();
    world.agent("eu").ending = 5;
    world.agent("eu").up = true;
    world.pass(55_000);
    assert_eq!((sum(&world, &low), sum(&world, &mid), sum(&world, &high)), (1, 4, 0), "the last of a total stays");
    world.agent("eu").ending = 0;
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &mid), sum(&world, &high)), (1, 4, 5));
}

/// Longer than the last of them may take once all but those that stay have left.
#[test]
fn no_further_victim_is_named_while_more_pods_are_bound_than_may_be() {
    let mut world = World::with(&[("eu", 10)]);
    class(&mut world, "high", 100);
    class(&mut world, "mid", 50);
    let (low, mid) = (world.apply("low", 5, divided("")), world.apply("mid", 5, divided("mid")));
    world.settle();
    world.agent("eu").up = false;
    let high = world.apply("high", 3, divided("high"));
    world.settle();
    world.agent("eu").ending = 3;
    world.agent("eu").up = true;
    world.pass(200_000);
    assert_eq!((sum(&world, &low), sum(&world, &mid), sum(&world, &high)), (2, 5, 0));
    world.agent("eu").ending = 0;
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &mid), sum(&world, &high)), (2, 5, 3));
}

#[test]
fn a_victim_whose_priority_has_risen_stays() {
    let mut world = World::with(&[("eu", 10)]);
    class(&mut world, "high", 100);
    class(&mut world, "top", 200);
    let both = [world.apply("one", 5, divided("")), world.apply("two", 5, divided(""))];
    world.settle();
    // The claim is being written, and nothing has left.
    let high = world.apply("high", 5, divided("high"));
    world.pass(1_000);
    while world.placement(&high).is_none_or(|placement| placement.claims.is_empty()) {
        world.agent("eu").up = false;
        world.pass(5);
    }
    let named = world.placement(&high).expect("a placement").claims[0].victims[0].application.name.clone();
    world.apply(&named, 5, divided("top"));
    world.agent("eu").up = true;
    world.pass(6_000);
    let sums = both.each_ref().map(|application| sum(&world, application));
    assert_eq!((sums[usize::from(named == "two")], sums[usize::from(named == "one")], sum(&world, &high)), (5, 1, 4));
}

#[test]
fn an_edit_of_what_waits_is_an_edit_of_what_it_claims() {
    let (mut world, low) = full(10, 10);
    world.agent("eu").up = false;
    let high = world.apply("high", 6, divided("high"));
    world.settle();
    assert_eq!(sum(&world, &low), 4);
    world.apply("high", 2, divided("high"));
    world.pass(20_000);
    world.agent("eu").up = true;
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &high)), (7, 2), "what leaves already is enough, and comes back");
}

/// What leaves for the one is not seen yet, and is not asked of others again.
#[test]
fn a_cluster_makes_room_for_one_at_a_time() {
    let mut world = World::with(&[("eu", 20)]);
    class(&mut world, "high", 100);
    let low = [world.apply("one", 10, divided("")), world.apply("two", 10, divided(""))];
    world.settle();
    world.agent("eu").up = false;
    let first = world.apply("first", 6, divided("high"));
    world.settle();
    let second = world.apply("second", 2, divided("high"));
    world.pass(6_000);
    let left = |world: &World| low.iter().map(|application| sum(world, application)).sum::<u32>();
    assert_eq!(left(&world), 14);
    world.agent("eu").up = true;
    world.pass(30_000);
    assert_eq!((left(&world), sum(&world, &first), sum(&world, &second)), (12, 6, 2));
}

/// Replicas that a member's autoscaler set are not evicted.
#[test]
fn what_a_member_scales_is_no_victim() {
    let (mut world, low) = full(10, 10);
    world.agent("eu").scales = true;
    world.settle();
    world.apply("high", 6, divided("high"));
    world.pass(20_000);
    assert_eq!(sum(&world, &low), 10);
}

#[test]
fn a_brief_lack_of_room_preempts_nothing() {
    let (mut world, low) = full(10, 10);
    let high = world.apply("high", 6, divided("high"));
    world.pass(500);
    world.join("us", 10);
    world.settle();
    assert_eq!((sum(&world, &low), sum(&world, &high)), (10, 6));
}

/// One cluster makes room for one after the other.
#[test]
fn a_burst_of_important_ones_gets_what_it_needs_and_no_more_leave() {
    let mut world = World::with(&[("eu", 20), ("us", 20)]);
    class(&mut world, "high", 100);
    let low: Vec<Uid> = (0..10).map(|number| world.apply(&format!("low{number}"), 4, divided(""))).collect();
    world.settle();
    let high: Vec<Uid> = (0..6).map(|number| world.apply(&format!("high{number}"), 3, divided("high"))).collect();
    world.pass(120_000);
    let sums = |world: &World, all: &[Uid]| all.iter().map(|uid| sum(world, uid)).sum::<u32>();
    assert_eq!((sums(&world, &high), sums(&world, &low)), (18, 22));
}

/// 12 Applications have a copy in each cluster, and `high` needs all the room of `eu`.
#[test]
fn more_than_ten_that_would_lose_a_copy_wait_for_a_person() {
    let mut world = World::with(&[("eu", 24), ("us", 24)]);
    class(&mut world, "high", 100);
    let copies = json!([{"name": "p", "type": "placement", "properties": {"mode": "Duplicated"}}]);
    let low: Vec<Uid> = (0..12).map(|number| world.apply(&format!("low{number}"), 2, copies.clone())).collect();
    world.settle();
    let in_eu = json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["eu"]}}]);
    let high = world.apply("high", 24, in_eu);
    world.settle();
    let left: u32 = low.iter().map(|uid| sum(&world, uid)).sum();
    assert_eq!((left, sum(&world, &high)), (48, 0), "rule 14");
    assert_ne!(message(&world, "low0", "AwaitingConfirmation"), "");
}

#[test]
fn a_plan_names_the_victims() {
    let (mut world, _) = full(8, 10);
    let mut application = world.app("low");
    application["metadata"] = json!({"name": "new", "namespace": "default"});
    application["spec"]["policies"] = divided("high");
    application["spec"]["components"][0]["traits"][0]["properties"]["replicas"] = 6.into();
    let application = serde_json::from_value(application).expect("an application");
    let ask = |world: &mut World, asked: Asked| {
        let question = Question { least: world.store.revision(), asked };
        let now = world.now();
        let inquiry = world.controller.inquire(now, &question).expect("an inquiry");
        inquiry.answer().expect("an answer")
    };
    let told = ask(&mut world, Asked::Plan(Box::new(application)));
    let victims = json!([{"namespace": "default", "application": "low", "component": "low", "cluster": "eu", "from": 8, "to": 4}]);
    assert_eq!(
        (&told["victims"], &told["unplaced"]["low"]),
        (&victims, &json!("1 of 6 replicas are placed, 5 wait for room"))
    );
    world.agent("eu").up = false;
    world.apply("high", 6, divided("high"));
    world.settle();
    let told = ask(&mut world, Asked::Explain(ObjectName::new("default", "high")));
    assert_eq!(told["victims"], victims);
}

/// `low` has data in `eu`, and `us` has room for it. `high` needs the room in `eu`.
#[test]
fn what_may_have_data_does_not_move_for_others() {
    let claim = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "made-by-hand"}}]);
    for (kind, volumes, policies) in [
        ("StatefulSet", json!([]), json!([])),
        ("StatefulSet", json!([]), super::world::divided()),
        ("Deployment", claim, json!([])),
    ] {
        let mut world = World::with(&[("eu", 10)]);
        class(&mut world, "high", 100);
        let low = world.apply("low", 8, policies.clone());
        let pod = json!({"volumes": volumes,
            "containers": [{"image": "postgres", "resources": {"requests": {"cpu": "100m"}}}]});
        let database = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "low"},
        "spec": {"replicas": 8, "template": {"spec": pod}}});
        world.edit(&APPLICATION, "default", "low", |application| {
            application["spec"]["components"] =
                json!([{"name": "low", "type": "k8s-objects", "properties": {"objects": [database]}}]);
        });
        world.settle();
        world.join("us", 10);
        world.apply(
            "high",
            10,
            json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["eu"]}}]),
        );
        world.pass(400_000);
        assert_eq!(world.shares(&low), [("eu".to_owned(), 8)].into(), "{kind} {policies}");
    }
}

/// `low` runs whole in `eu` without a policy; `high` needs the room there.
#[test]
fn an_application_in_one_cluster_moves_for_others_and_does_not_end_for_them() {
    let in_eu = json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["eu"]}}]);
    for (elsewhere, moved) in [(10, true), (4, false)] {
        let mut world = World::with(&[("eu", 10)]);
        class(&mut world, "high", 100);
        let low = world.apply("low", 8, json!([]));
        world.settle();
        world.join("us", elsewhere);
        world.settle();
        let high = world.apply("high", 10, in_eu.clone());
        world.pass(400_000);
        let place = if moved { "us" } else { "eu" };
        assert_eq!(world.shares(&low), [(place.to_owned(), 8)].into());
        assert_eq!(sum(&world, &high), if moved { 10 } else { 1 }, "a tenth stays free");
    }
}

/// Both copies are to leave, or a cluster is deleted: they do not vouch for each other.
#[test]
fn copies_that_leave_together_are_no_replacement_for_each_other() {
    let mut world = World::with(&[("eu", 3), ("us", 3)]);
    class(&mut world, "high", 100);
    let copies = json!([{"name": "p", "type": "placement", "properties": {"mode": "Duplicated"}}]);
    let low = world.apply("low", 3, copies);
    world.settle();
    let in_us = json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["us"]}}]);
    world.agent("us").up = false;
    world.apply("high", 3, in_us);
    world.pass(2_000);
    world.delete(&CLUSTER, "", "eu");
    world.agent("us").up = true;
    world.pass(400_000);
    assert_eq!(world.shares(&low).get("us"), Some(&3));
}

/// H2, where all that is healthy runs in `us`, and `high` needs the room there.
#[test]
fn the_last_healthy_copy_never_leaves_for_others() {
    let policies = |mode: &str| json!([{"name": "p", "type": "placement", "properties": {"mode": mode}}]);
    let in_us = json!([{"name": "p", "type": "placement",
        "properties": {"mode": "Divided", "priorityClassName": "high", "clusters": ["us"]}}]);
    let mut left = Vec::new();
    for (mode, replicas) in [("Divided", 6), ("Duplicated", 3)] {
        let mut world = World::with(&[("eu", 3), ("us", 3)]);
        class(&mut world, "high", 100);
        let low = world.apply("low", replicas, policies(mode));
        world.agent("eu").unready = true;
        world.settle();
        assert_eq!(world.shares(&low), [("eu".to_owned(), 3), ("us".to_owned(), 3)].into());
        world.apply("high", 3, in_us.clone());
        world.pass(400_000);
        left.extend((!world.shares(&low).contains_key("us")).then_some(mode));
    }
    assert!(left.is_empty(), "{left:?}");
}

/// 9 of 12 replicas run; an edit asks for more than the cluster has for a single one.
#[test]
fn an_edit_that_fits_nowhere_ends_nothing() {
    let mut world = World::with(&[("eu", 10)]);
    let web = world.apply("web", 12, json!([{"name": "p", "type": "placement", "properties": {"mode": "Divided"}}]));
    world.settle();
    assert_eq!(world.shares(&web), [("eu".to_owned(), 9)].into());
    world.edit(&APPLICATION, "default", "web", |application| {
        application["spec"]["components"][0]["properties"]["cpu"] = json!("1100m");
        application["metadata"]["generation"] = 2.into();
    });
    world.pass(60_000);
    assert_eq!(world.shares(&web), [("eu".to_owned(), 9)].into());
}

#[test]
fn a_paused_application_makes_room_only_after_its_pause() {
    let (mut world, low) = full(10, 10);
    world.set_paused("low", true);
    let high = world.apply("high", 6, divided("high"));
    world.pass(30_000);
    assert_eq!((sum(&world, &low), message(&world, "high", "Preempting")), (10, String::new()));
    world.set_paused("low", false);
    world.pass(30_000);
    assert_eq!((sum(&world, &low), sum(&world, &high)), (4, 6));
}
