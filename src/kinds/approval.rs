//! `hub.hanse.dev/v1alpha1 ApprovalRequest`: the leader creates it, and a user sets its decision once.

use serde_json::{Value, json};

use super::{
    Backing, Hooks, Kind, NameRule, Origin, Scope, Status, Verb, age,
    cluster::{GROUP, VERSION, text_column},
    metadata, name,
    schema::Schema,
    strict::Finding,
    text_at,
};
use crate::model::{FieldError, GroupVersionKind, object::FieldErrorKind::Forbidden};

/// The fields of the spec that say what is approved.
const SUBJECT: [&str; 6] = ["applicationUid", "clusters", "revision", "rollout", "wave", "waveName"];

pub fn approval_request() -> Kind {
    Kind {
        gvk: GroupVersionKind::new(GROUP, VERSION, "ApprovalRequest"),
        plural: "approvalrequests".into(),
        singular: "approvalrequest".into(),
        short_names: vec!["approval".into(), "approvals".into()],
        categories: vec!["hanse".into()],
        scope: Scope::Namespaced,
        backing: Backing::Store,
        verbs: Verb::ALL.into_iter().filter(|verb| *verb != Verb::Create).collect(),
        refusals: vec![(Verb::Create, "the hub creates the request when a rollout reaches a wave with approval: true")],
        status: Status::HubOnly,
        schema: metadata::root([("spec", spec()), ("status", status())])
            .required(["spec"])
            .describe("The question whether a wave of a rollout may start. hanse approve answers it."),
        columns: vec![
            name(),
            text_column("Revision", 0, "The revision that is rolled out.", |request| {
                text_at(request, "/spec/revision")
            }),
            text_column("Wave", 0, "The wave that waits.", |request| text_at(request, "/spec/waveName")),
            text_column("Clusters", 0, "The clusters of the wave.", |request| text_at(request, "/spec/clusters")),
            text_column("Decision", 0, "Pending, Approved or Denied.", |request| {
                request["spec"]["decision"].as_str().unwrap_or("Pending").into()
            }),
            text_column("By", 0, "The user who decided.", |request| text_at(request, "/status/decidedBy")),
            age(),
        ],
        selectable: vec!["spec.decision".into()],
        name: NameRule::Subdomain,
        hub_finalizer: None,
        holds_objects: false,
        keeps_namespace: false,
        collection_deletion_max: None,
        hooks: Hooks { prepare: sign, check, ..Hooks::default() },
    }
}

fn spec() -> Schema {
    let decision = "Approved: the wave starts. Denied: the revision counts as failed. A decision cannot be changed.";
    Schema::object([
        ("applicationUid", Schema::string().describe("The uid of the Application.")),
        ("rollout", Schema::integer().describe("status.rollout.number of the Application.")),
        ("wave", Schema::integer().describe("Index of the wave, from 0.")),
        ("waveName", Schema::string().describe("Name of the wave.")),
        ("revision", Schema::string().describe("The revision that is rolled out.")),
        ("clusters", Schema::string().describe("The first clusters of the wave, when the request was created.")),
        ("decision", Schema::string().choices(["Approved", "Denied"]).describe(decision)),
    ])
    .describe("The wave that waits. Users set only decision.")
}

fn status() -> Schema {
    Schema::object([
        ("decidedBy", Schema::string().describe("The authenticated user who set the decision.")),
        ("decidedAt", Schema::time().describe("When the decision was set.")),
    ])
    .describe("Written by the hub alone.")
}

fn is_decided(request: &Value) -> bool {
    !request["spec"]["decision"].is_null()
}

fn sign(new: &mut Value, old: Option<&Value>, origin: &Origin) -> Vec<Finding> {
    if is_decided(new) && !old.is_some_and(is_decided) {
        new["status"] = json!({"decidedBy": origin.user, "decidedAt": origin.at});
    }
    Vec::new()
}

fn check(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let Some(old) = old else { return Vec::new() };
    let is_changed = |field: &str| new["spec"][field] != old["spec"][field];
    let subject = SUBJECT.into_iter().filter(|field| is_changed(field));
    let subject =
        subject.map(|field| FieldError::new(format!("spec.{field}"), Forbidden, "only spec.decision can be set"));
    let decision = (is_decided(old) && is_changed("decision")).then(|| {
        let detail = format!(
            "the decision of {} is final; use `hanse rollout abort` or `hanse rollout retry`",
            old["status"]["decidedBy"]
        );
        FieldError::new("spec.decision", Forbidden, detail)
    });
    subject.chain(decision).collect()
}
