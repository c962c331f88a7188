//! What `hanse plan` says is what applying does.

use std::collections::BTreeMap;

use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::{Value, json};

use super::world::{REQUEST, World};
use crate::{
    flow::whatif::account::Account,
    kinds::{APPLICATION, CLUSTER},
    model::{Placement, Uid},
    wire::{Asked, Question},
};

const NAMES: [&str; 4] = ["ap", "eu", "sa", "us"];

/// Replicas by component and cluster.
type Shares = BTreeMap<(String, String), u32>;

fn plan(world: &mut World, application: &Value) -> Account {
    let application = serde_json::from_value(application.clone()).expect("an Application");
    let question = Question { least: world.store.revision(), asked: Asked::Plan(Box::new(application)) };
    let now = world.now();
    let told = world.controller.inquire(now, &question).and_then(|inquiry| inquiry.answer());
    serde_json::from_value(told.expect("an answer")).expect("an account")
}

fn planned(account: &Account) -> Shares {
    let shares = account.components.iter().flat_map(|component| {
        let chosen = component.clusters.iter();
        chosen.map(|chosen| ((component.name.clone(), chosen.cluster.clone()), chosen.replicas.unwrap_or(0)))
    });
    shares.collect()
}

fn placed(placement: &Placement) -> Shares {
    let shares = placement.rows.iter().flat_map(|row| {
        let shares = row.components.iter();
        shares.map(|(name, share)| ((name.clone(), row.cluster_name.clone()), share.replicas.unwrap_or(0)))
    });
    shares.collect()
}

/// Replicas of one or two components, and the CPU of each replica in multiples of [`REQUEST`]. Both have the same
/// size: beside new pods of another size, a plan counts only the room that is certain, and the hub may place more later.
fn components() -> impl Strategy<Value = Vec<(u32, i64)>> {
    let sizes = prop::sample::select(vec![1, 1, 1, 2, 3]);
    sizes.prop_flat_map(|size| prop::collection::vec((0u32..30, Just(size)), 1..3))
}

fn application(name: &str, components: &[(u32, i64)], policies: &Value) -> Value {
    let component = |(index, (replicas, size)): (usize, &(u32, i64))| {
        json!({
            "name": format!("{name}-{index}"), "type": "webservice",
            "properties": {"image": "nginx", "cpu": format!("{}m", size * REQUEST)},
            "traits": [{"type": "scaler", "properties": {"replicas": replicas}}],
        })
    };
    let components: Vec<Value> = components.iter().enumerate().map(component).collect();
    json!({
        "apiVersion": APPLICATION.gvk.api_version(), "kind": APPLICATION.gvk.kind,
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"components": components, "policies": policies},
    })
}

/// Creates the Application, or replaces its spec.
fn apply(world: &mut World, name: &str, mut application: Value) -> Uid {
    if let Some(uid) = world.app(name)["metadata"]["uid"].as_str() {
        world.edit(&APPLICATION, "default", name, |object| object["spec"] = application["spec"].take());
        return uid.into();
    }
    let uid = world.uid();
    application["metadata"]["uid"] = json!(uid);
    application["metadata"]["generation"] = json!(1);
    world.put(&APPLICATION, "default", name, application);
    uid
}

fn policies() -> impl Strategy<Value = Value> {
    let placement = |properties: Value| json!([{"name": "p", "type": "placement", "properties": properties}]);
    prop::sample::select(vec![
        json!([]),
        json!([{"name": "t", "type": "topology", "properties": {"clusters": ["eu", "us"]}}]),
        placement(json!({"mode": "Duplicated"})),
        placement(json!({"mode": "Divided"})),
        placement(json!({"mode": "Divided", "allOrNothing": true})),
        placement(json!({"mode": "Divided", "division": "Aggregated"})),
        placement(json!({"mode": "Divided", "spreadConstraints": [{"by": "cluster", "maxSkew": 3}]})),
        placement(json!({"mode": "Divided", "limits": [{"clusters": ["eu"], "max": 4}]})),
    ])
}

fn change(world: &mut World, cluster: &str, state: u32) {
    world.edit(&CLUSTER, "", cluster, |object| match state {
        0 => object["spec"]["unschedulable"] = true.into(),
        1 => object["spec"]["drain"] = true.into(),
        2 => object["spec"]["taints"] = json!([{"key": "t", "effect": "NoExecute"}]),
        _ => {}
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn what_a_plan_says_is_what_applying_does(
        (policies, other_policies) in (policies(), prop::option::weighted(0.3, policies())),
        rooms in prop::collection::vec(1i64..40, 1..5),
        (first, second) in (components(), components()),
        states in prop::collection::vec(0u32..9, 4),
        (is_edit, in_waves) in (prop::bool::weighted(0.8), prop::bool::weighted(0.3)),
    ) {
        let clusters: Vec<(&str, i64)> = NAMES.into_iter().zip(rooms.iter().copied()).collect();
        let mut world = World::with(&clusters);
        apply(&mut world, "old", application("old", &first, &policies));
        world.settle();
        for ((name, _), state) in clusters.iter().zip(states) {
            change(&mut world, name, state);
        }
        world.pass(20_000);
        let name = if is_edit { "old" } else { "new" };
        // If pods change their size, or components come or go, the result of a rollout depends on the timing of its waves.
        let scaled = first.iter().zip(second.iter().cycle()).map(|(old, new)| (new.0, old.1));
        let second = if in_waves { scaled.collect() } else { second };
        let mut application = application(name, &second, &other_policies.unwrap_or(policies));
        application["spec"]["components"][0]["properties"]["image"] = "next".into();
        world.set_rollouts(if in_waves { json!({"soak": "0s"}) } else { json!({"type": "AllAtOnce"}) });
        world.settle();
        let told = plan(&mut world, &application);
        let uid = apply(&mut world, name, application);
        world.pass(30_000);

        let placement = world.placement(&uid).unwrap_or_default();
        prop_assert_eq!(planned(&told), placed(&placement));
        // The figures in a stored reason are those of the last decision that changed something.
        prop_assert_eq!(Vec::from_iter(told.unplaced.keys()), Vec::from_iter(placement.unplaced.keys()));
    }
}
