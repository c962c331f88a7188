//! `hub.hanse.dev/v1alpha1 FleetPolicy`: defaults for all Applications.

use super::{
    Backing, Hooks, Kind, NameRule, Scope, Status, Verb, age,
    cluster::{GROUP, VERSION, text_column},
    metadata, name, rollout,
    schema::Schema,
    text_at,
};
use crate::model::GroupVersionKind;

pub fn fleet_policy() -> Kind {
    Kind {
        gvk: GroupVersionKind::new(GROUP, VERSION, "FleetPolicy"),
        plural: "fleetpolicies".into(),
        singular: "fleetpolicy".into(),
        short_names: vec![],
        categories: vec!["hanse".into()],
        scope: Scope::Cluster,
        backing: Backing::Store,
        verbs: Verb::ALL.into(),
        refusals: vec![],
        status: Status::None,
        schema: metadata::root([(
            "spec",
            Schema::object([("failover", failover()), ("rollout", rollout::fleet_schema())]),
        )])
        .required(["spec"])
        .describe("Defaults for all Applications. There is one FleetPolicy, named default."),
        columns: vec![
            name(),
            text_column("Failover", 0, "Mode of failover.", |fleet| text_at(fleet, "/spec/failover/mode")),
            text_column("After", 0, "Time until a failover.", |fleet| text_at(fleet, "/spec/failover/after")),
            text_column("Survive", 0, "The loss to survive.", |fleet| text_at(fleet, "/spec/failover/survive/any")),
            text_column("Rollout", 0, "Type of rollouts.", |fleet| {
                fleet.pointer("/spec/rollout/type").cloned().unwrap_or_else(|| "Progressive".into())
            }),
            text_column("Soak", 0, "Time for which each wave has to be healthy.", |fleet| {
                text_at(fleet, "/spec/rollout/soak")
            }),
            age(),
        ],
        selectable: vec![],
        name: NameRule::Subdomain,
        hub_finalizer: None,
        holds_objects: false,
        keeps_namespace: false,
        collection_deletion_max: None,
        hooks: Hooks::default(),
    }
}

fn failover() -> Schema {
    let mode = Schema::string().choices(["Automatic", "Never", "Observe"]).describe(
        "Automatic (default): replicas of a lost cluster run elsewhere. Never: they wait for their cluster. Observe: \
         they wait, and the status says what Automatic would do.",
    );
    let after = Schema::string().describe("How long a cluster has to be silent first, for example 2m; at least 30s.");
    let failback = Schema::string().choices(["Automatic", "Manual"]).describe(
        "Automatic (default): stand-ins end when their cluster is healthy again. Manual: they wait for hanse failback.",
    );
    let survive = Schema::object([("any", Schema::string().choices(["cluster", "region"]))])
        .required(["any"])
        .describe("The loss for which the fleet is to have spare capacity.");
    Schema::object([("mode", mode), ("after", after), ("failback", failback), ("survive", survive)])
        .describe("Defaults of the policy failover. The policy of an Application overrides them field by field.")
}
