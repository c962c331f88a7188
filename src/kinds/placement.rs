//! Placement in the API: questions about it, answered by the leader and forgotten, and decisions, published as others know
//! them.

use serde_json::{Value, json};

use super::{
    Backing, Column, ColumnType, Hooks, Kind, NameRule, Review, Scope, Status, Verb,
    cluster::{GROUP, VERSION, text_column},
    metadata, name,
    reviews::review,
    schema::Schema,
    text_at,
};
use crate::model::{
    FieldError, GroupVersionKind,
    object::FieldErrorKind::{Invalid, Required},
};

/// Slices of one decision have it in common; the Application's uid.
pub const DECISION_KEY_LABEL: &str = "multicluster.x-k8s.io/decision-key";
/// The place of a slice among them, from 0.
pub const DECISION_INDEX_LABEL: &str = "multicluster.x-k8s.io/decision-index";
/// The Application's name.
pub const PLACEMENT_KEY_LABEL: &str = "multicluster.x-k8s.io/placement-key";
/// Clusters in one slice (SIG-Multicluster KEP-5313).
pub const DECISIONS_MAX: usize = 100;

/// The clusters of one Application, as SIG-Multicluster's KEP-5313 shapes it. Derived from placements, never stored.
pub fn placement_decision() -> Kind {
    let reference = Schema::object([("name", Schema::string()), ("namespace", Schema::string())]).required(["name"]);
    let decision = Schema::object([
        ("clusterProfileRef", reference.describe("The cluster, by the name of its ClusterProfile.")),
        ("reason", Schema::string().describe("Replicas of each component, and the reason.")),
    ]);
    let schema = metadata::root([(
        "decisions",
        Schema::array(decision.required(["clusterProfileRef"]))
            .describe("At most 100 clusters; more are in further slices."),
    )]);
    let derived = "a PlacementDecision is a read-only view; change the Application or its policies";
    Kind {
        gvk: GroupVersionKind::new("multicluster.x-k8s.io", "v1alpha1", "PlacementDecision"),
        plural: "placementdecisions".into(),
        singular: "placementdecision".into(),
        short_names: vec![],
        categories: vec!["hanse".into()],
        scope: Scope::Namespaced,
        backing: Backing::View,
        verbs: Verb::READ.into(),
        refusals: [Verb::Create, Verb::Update, Verb::Patch, Verb::Delete, Verb::DeleteCollection]
            .map(|verb| (verb, derived))
            .into(),
        status: Status::None,
        schema: schema.required(["decisions"]).describe(
            "The clusters of one Application, for other tools. A read-only view; the slices of one decision share \
             the label multicluster.x-k8s.io/decision-key.",
        ),
        columns: vec![
            name(),
            text_column("Application", 0, "Name of the Application.", |decision| {
                text_at(decision, "/metadata/labels/multicluster.x-k8s.io~1placement-key")
            }),
            Column {
                type_: ColumnType::Integer,
                ..text_column("Clusters", 0, "Number of clusters in this slice.", |decision| {
                    json!(decision["decisions"].as_array().map_or(0, Vec::len))
                })
            },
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

/// `hanse explain` and `hanse plan`.
pub fn placement_review() -> Kind {
    let application = Schema::free_form().describe("An Application to plan: the answer says where it would run.");
    let spec = Schema::object([
        ("name", Schema::string().describe("Name of an existing Application: the answer says where it runs and why.")),
        ("application", application),
        ("rebalance", Schema::boolean().describe("With name: the answer says what a rebalance would move.")),
    ]);
    let hint = Schema::free_form().describe("A change that would help, and its effect.");
    let status = Schema::object([
        ("revision", Schema::integer().describe("Revision of the store that the answer is based on.")),
        ("application", Schema::string()),
        ("namespace", Schema::string()),
        ("settled", Schema::boolean().describe("True if nothing would change.")),
        (
            "components",
            Schema::array(Schema::free_form())
                .describe("For every cluster: present and future replicas with the reason, or why it runs none."),
        ),
        ("unplaced", Schema::map(Schema::string()).describe("What is missing, by component.")),
        ("hints", Schema::array(hint)),
        ("running", Schema::map(Schema::array(Schema::string())).describe("Clusters by revision, during a rollout.")),
        ("progress", Schema::string().describe("State of a rollout that is under way or has failed.")),
        ("rollout", Schema::free_form().describe("How the planned edit would reach the clusters.")),
    ]);
    let gvk = GroupVersionKind::new(GROUP, VERSION, "PlacementReview");
    let schema = metadata::root([("spec", spec), ("status", status)]).required(["spec"]);
    let description = "Answers where an Application runs or would run, and why, for every cluster. Requires the \
                       permission to get the Application.";
    Kind {
        scope: Scope::Namespaced,
        hooks: Hooks { check: one_application, ..Hooks::default() },
        ..review(Review::Placement, gvk, schema.describe(description))
    }
}

/// `hanse drill`.
pub fn drill_review() -> Kind {
    let set = Schema::object([("clusters", Schema::array(Schema::string())), ("clusterSelector", label_selector())]);
    let lose = Schema::array(set).describe("Sets of clusters, by name or labels; all are lost at the same time.");
    let status = Schema::object([
        ("revision", Schema::integer().describe("Revision of the store that the answer is based on.")),
        ("lost", Schema::array(Schema::string())),
        ("total", Schema::map(Schema::integer())),
        ("need", Schema::free_form().describe("What the Applications with survive need and lack after this loss.")),
        ("reserve", Schema::free_form().describe("The same for the worst single loss of the fleet.")),
        (
            "applications",
            Schema::array(Schema::free_form()).describe(
                "Applications in the lost clusters that the caller can get, in the order of their placement.",
            ),
        ),
    ]);
    let gvk = GroupVersionKind::new(GROUP, VERSION, "DrillReview");
    let schema = metadata::root([("spec", Schema::object([("lose", lose)])), ("status", status)]).required(["spec"]);
    let description = "Answers which replicas would move, and which would not fit, if clusters were lost. Requires \
                       the permission to list clusters, and shows the Applications that the caller can get.";
    Kind {
        hooks: Hooks { check: some_clusters, ..Hooks::default() },
        ..review(Review::Drill, gvk, schema.describe(description))
    }
}

pub(super) fn label_selector() -> Schema {
    let requirement = Schema::object([
        ("key", Schema::string()),
        ("operator", Schema::string()),
        ("values", Schema::array(Schema::string())),
    ]);
    Schema::object([("matchLabels", Schema::map(Schema::string())), ("matchExpressions", Schema::array(requirement))])
}

fn one_application(review: &Value, _: Option<&Value>) -> Vec<FieldError> {
    let named = review["spec"]["name"].as_str().is_some_and(|name| !name.is_empty());
    if review["spec"]["rebalance"] == true && !named {
        let detail = "only an existing Application can be rebalanced: specify name";
        return vec![FieldError::new("spec.rebalance", Invalid, detail)];
    }
    match (named, review["spec"]["application"].is_object()) {
        (true, false) | (false, true) => vec![],
        _ => vec![FieldError::new("spec", Invalid, "exactly one of name and application must be specified")],
    }
}

fn some_clusters(review: &Value, _: Option<&Value>) -> Vec<FieldError> {
    let sets = review["spec"]["lose"].as_array().map(Vec::as_slice).unwrap_or_default();
    if sets.is_empty() {
        return vec![FieldError::new("spec.lose", Required, "at least one set of clusters must be specified")];
    }
    let says_nothing =
        |set: &Value| set["clusters"].as_array().is_none_or(Vec::is_empty) && set["clusterSelector"].is_null();
    let faulty = (0..sets.len()).filter(|&place| says_nothing(&sets[place]));
    let detail = "clusters or clusterSelector must be specified";
    faulty.map(|place| FieldError::new(format!("spec.lose[{place}]"), Required, detail)).collect()
}
