//! `core.oam.dev/v1beta1`: Application and ApplicationRevision, in the fields of KubeVela.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    Backing, Column, ColumnType, Hooks, Kind, NameRule, OWN_PREFIX, Origin, Scope, Status, Verb, age,
    cluster::{sign_requests, text_column},
    metadata, name, oam, rollout,
    schema::Schema,
    strict::Finding,
    text_at,
};
use crate::model::{
    Digest, FieldError, GroupVersionKind,
    cluster::{AWAITING_CONFIRMATION, FAILED_OVER},
    failover::FailoverRequest,
    object::{FieldErrorKind::Invalid, Metadata},
    rollout::{
        PAUSE_LABEL, Phase,
        request::{REQUEST_ANNOTATION, REQUEST_AUTHOR_ANNOTATION},
    },
    text::cut,
};

/// Held by an Application until its works are gone from every cluster.
pub const WORKS_FINALIZER: &str = "hanse.dev/works";
/// Trace id of the request that last changed what is rendered; written by the hub alone.
pub const TRACE_ANNOTATION: &str = "hanse.dev/trace";
/// Who last changed what is rendered: the author of the removals that follow from it; written by the hub alone.
pub const AUTHOR_ANNOTATION: &str = "hanse.dev/author";
/// A person asks by it for a rebalance: any text that was not there before, such as the time.
pub const REBALANCE_ANNOTATION: &str = "hanse.dev/rebalance";

/// A person confirms by it that this total is meant, though it is many times what runs and does not fit. It ends when no
/// component asks for that number any more: the same mistake later needs another confirmation.
pub const CONFIRM_ANNOTATION: &str = "hanse.dev/confirm-replicas";

/// With the value `true`, objects that run in a member already are taken over (decision 22). On an Application it counts
/// for all its objects.
pub const ADOPT_ANNOTATION: &str = "hanse.dev/adopt";

/// With the value `true`, a Service of type LoadBalancer counts as healthy without an address, because nothing in its cluster
/// will give it one. On a Service in a member, or on an Application for all its Services.
pub const WITHOUT_ADDRESS_ANNOTATION: &str = "hanse.dev/without-address";

/// What `kubectl apply` remembers of the last file it was given.
pub const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub fn application() -> Kind {
    Kind {
        gvk: GroupVersionKind::new("core.oam.dev", "v1beta1", "Application"),
        plural: "applications".into(),
        singular: "application".into(),
        short_names: vec!["app".into(), "apps".into()],
        // `all` for the command that everybody tries first.
        categories: vec!["all".into(), "oam".into(), "hanse".into()],
        scope: Scope::Namespaced,
        backing: Backing::Store,
        verbs: Verb::ALL.into(),
        refusals: vec![],
        status: Status::Served,
        schema: metadata::root([("spec", spec()), ("status", status())])
            .required(["spec"])
            .describe("The components to run, and the policies for them. The hub selects the clusters."),
        columns: vec![
            name(),
            Column {
                name: "Components",
                type_: ColumnType::String,
                description: "Names of the components.",
                priority: 0,
                cell: |app| names(&app["spec"]["components"], "name"),
            },
            Column {
                name: "Types",
                type_: ColumnType::String,
                description: "Types of the components.",
                priority: 1,
                cell: |app| names(&app["spec"]["components"], "type"),
            },
            Column {
                name: "Phase",
                type_: ColumnType::String,
                description: "Phase, as in KubeVela.",
                priority: 0,
                cell: |app| text_at(app, "/status/status"),
            },
            Column {
                name: "Healthy",
                type_: ColumnType::String,
                description: "Healthy services of all services in all clusters.",
                priority: 0,
                cell: healthy,
            },
            Column {
                name: "Clusters",
                type_: ColumnType::String,
                description: "Clusters that run the Application.",
                priority: 0,
                cell: clusters,
            },
            Column {
                name: "Survives",
                type_: ColumnType::Checked,
                description: "Where the Application would run after the loss of any one of its clusters, or why it would not.",
                priority: 0,
                cell: survives,
            },
            Column {
                name: "Placement",
                type_: ColumnType::String,
                description: "Replicas in each cluster and in total.",
                priority: 1,
                cell: |app| text_at(app, "/status/placement/sum"),
            },
            Column {
                name: "Revision",
                type_: ColumnType::String,
                description: "The newest revision.",
                priority: 1,
                cell: |app| text_at(app, "/status/latestRevision/name"),
            },
            age(),
            Column {
                name: "Message",
                type_: ColumnType::String,
                description: "Why the Application is not ready, and what stands in for a lost cluster.",
                priority: 0,
                cell: message,
            },
        ],
        selectable: vec!["status.status".into()],
        name: NameRule::Subdomain,
        hub_finalizer: Some(WORKS_FINALIZER),
        holds_objects: false,
        keeps_namespace: true,
        collection_deletion_max: Some(10),
        hooks: Hooks { prepare, check, posted: &["binding"], orphans: true },
    }
}

pub fn application_revision() -> Kind {
    Kind {
        gvk: GroupVersionKind::new("core.oam.dev", "v1beta1", "ApplicationRevision"),
        plural: "applicationrevisions".into(),
        singular: "applicationrevision".into(),
        short_names: vec!["apprev".into()],
        categories: vec!["oam".into()],
        scope: Scope::Namespaced,
        backing: Backing::Store,
        verbs: Verb::READ.into(),
        refusals: [Verb::Create, Verb::Update, Verb::Patch, Verb::Delete, Verb::DeleteCollection]
            .map(|verb| (verb, "the hub creates and deletes revisions; change the Application instead"))
            .into(),
        status: Status::None,
        schema: metadata::root([
            (
                "spec",
                Schema::free_form().describe(
                    "The Application at this revision, and the digests of its rendered \
                                              objects.",
                ),
            ),
            ("status", Schema::free_form().describe("State, clusters, author and source. Not in lists and watches.")),
        ])
        .describe("An immutable snapshot of an Application and its rendered objects."),
        columns: vec![
            name(),
            Column {
                name: "Application",
                type_: ColumnType::String,
                description: "The Application of the snapshot.",
                priority: 0,
                cell: |revision| match text_at(revision, "/spec/application/name") {
                    Value::Null => text_at(revision, "/spec/application/metadata/name"),
                    name => name,
                },
            },
            text_column("State", 0, "Serving, RollingOut, Queued, Rejected or Superseded.", |revision| {
                text_at(revision, "/status/state")
            }),
            Column {
                name: "Clusters",
                type_: ColumnType::Integer,
                description: "Number of clusters that are to run the revision.",
                priority: 0,
                cell: |revision| revision["status"]["clusters"].as_array().map(Vec::len).into(),
            },
            Column {
                name: "Spec",
                type_: ColumnType::String,
                description: "Short digest of spec, labels and annotations.",
                priority: 1,
                cell: |revision| match text_at(revision, "/spec/specDigest") {
                    Value::String(digest) => Value::String(digest.chars().take(12).collect()),
                    other => other,
                },
            },
            age(),
            text_column("Message", 0, "Why the revision is rejected, or what it waits for.", |revision| {
                revision["status"]["message"].clone()
            }),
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

fn prepare(new: &mut Value, old: Option<&Value>, origin: &Origin) -> Vec<Finding> {
    oam::drop_tracker_finalizer(new);
    let ended = end_confirmation(new);
    let ignored = ignore_copied_request(new, old);
    sign(new, old, origin);
    sign_requests(new, old, origin, &FailoverRequest::ALL.map(FailoverRequest::annotations));
    sign_requests(new, old, origin, &[(REQUEST_ANNOTATION, REQUEST_AUTHOR_ANNOTATION)]);
    ended.into_iter().chain(ignored).chain(oam::held_edit(new, old)).collect()
}

/// A manifest that was exported with a rollout request must not repeat the request when it is applied. It has the author of
/// the request, which only the hub writes. Returns a warning.
fn ignore_copied_request(new: &mut Value, old: Option<&Value>) -> Option<Finding> {
    let stored = old.and_then(|old| old["metadata"]["annotations"].get(REQUEST_ANNOTATION));
    let annotations = new.pointer_mut("/metadata/annotations")?.as_object_mut()?;
    let applied = annotations.get(LAST_APPLIED_ANNOTATION).and_then(Value::as_str).unwrap_or_default();
    // A patch that replaces a stored request inherits the author of that one.
    let is_copied = annotations.contains_key(REQUEST_AUTHOR_ANNOTATION)
        && (stored.is_none() || applied.contains(REQUEST_AUTHOR_ANNOTATION));
    if !is_copied || Some(annotations.get(REQUEST_ANNOTATION)?) == stored {
        return None;
    }
    annotations.remove(REQUEST_ANNOTATION);
    annotations.extend(stored.map(|request| (REQUEST_ANNOTATION.to_owned(), request.clone())));
    Some(Finding::new(format!(
        "metadata.annotations[{REQUEST_ANNOTATION}]: ignored, because it is a copy of an earlier request; remove it and \
         {REQUEST_AUTHOR_ANNOTATION} from the manifest"
    )))
}

/// Notes the request that last changed what is rendered.
fn sign(new: &mut Value, old: Option<&Value>, origin: &Origin) {
    let changed = old.is_none_or(|old| source_digest(old) != source_digest(new));
    let Some(metadata) = new["metadata"].as_object_mut() else { return };
    // Whatever the client sent, they are of the request that last changed what is rendered.
    let annotations = metadata.entry("annotations").or_insert_with(|| Value::Object(Default::default()));
    let Value::Object(annotations) = annotations else { return };
    for (key, fresh) in [(TRACE_ANNOTATION, &origin.trace), (AUTHOR_ANNOTATION, &origin.user)] {
        let value = match old {
            Some(old) if !changed => old["metadata"]["annotations"].get(key).cloned(),
            _ => Some(Value::String(fresh.clone())),
        };
        match value {
            Some(value) => drop(annotations.insert(key.into(), value)),
            None => drop(annotations.remove(key)),
        }
    }
}

/// Removes a confirmation of a total that no component has. Returns a warning about it.
fn end_confirmation(new: &mut Value) -> Option<Finding> {
    let annotations = new["metadata"]["annotations"].as_object()?;
    let confirmed = annotations.get(CONFIRM_ANNOTATION)?.as_str()?.parse::<u32>().ok()?;
    if asks_for(&new["spec"]["components"], confirmed) {
        return None;
    }
    new["metadata"]["annotations"].as_object_mut()?.remove(CONFIRM_ANNOTATION);
    Some(Finding::new(format!(
        "metadata.annotations[{CONFIRM_ANNOTATION}]: removed, because no component has {confirmed} replicas; `hanse confirm` \
         sets the right number"
    )))
}

/// Whether a trait or an object has this number of replicas.
fn asks_for(value: &Value, replicas: u32) -> bool {
    match value {
        Value::Object(fields) => {
            fields.get("replicas").is_some_and(|found| *found == replicas)
                || fields.values().any(|value| asks_for(value, replicas))
        }
        Value::Array(items) => items.iter().any(|item| asks_for(item, replicas)),
        _ => false,
    }
}

/// Of all that rendering reads of an Application, its own labels and annotations included: a change that leaves it as
/// it is makes no new revision. What the hub and kubectl note for themselves is never rendered.
pub fn source_digest(application: &Value) -> Digest {
    let texts = |field: &str| -> Value {
        let texts = application["metadata"][field].as_object().into_iter().flatten();
        let rendered = texts.filter(|(key, _)| is_rendered(key) && *key != LAST_APPLIED_ANNOTATION);
        rendered.map(|(key, value)| (key.clone(), value.clone())).collect()
    };
    // Compact JSON has no line breaks, so no two sources read alike.
    Digest::of(format!("{}\n{}\n{}", application["spec"], texts("labels"), texts("annotations")).as_bytes())
}

/// Whether objects get this label or annotation of their Application.
pub fn is_rendered(key: &str) -> bool {
    matches!(key, ADOPT_ANNOTATION | WITHOUT_ADDRESS_ANNOTATION) || !key.starts_with(OWN_PREFIX) && key != PAUSE_LABEL
}

/// Totals up to this are confirmed by a person; 0 where none is.
pub fn confirmed_replicas(metadata: &Metadata) -> u32 {
    metadata.annotations.get(CONFIRM_ANNOTATION).and_then(|replicas| replicas.parse().ok()).unwrap_or(0)
}

/// An annotation that asks for something is carried out or refused.
fn check(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let switches = [
        (ADOPT_ANNOTATION, "objects that run in a member already are taken over"),
        (WITHOUT_ADDRESS_ANNOTATION, "Services of type LoadBalancer count as healthy without an address"),
    ];
    let is_off = |(key, _): &(&str, &str)| new["metadata"]["annotations"].get(key).is_some_and(|on| on != "true");
    let switches = switches.into_iter().filter(is_off).map(|(key, effect)| {
        let detail = format!("may only be \"true\": {effect}");
        FieldError::new(format!("metadata.annotations[{key}]"), Invalid, detail)
    });
    let confirm = new["metadata"]["annotations"].get(CONFIRM_ANNOTATION);
    let confirm = confirm.filter(|replicas| replicas.as_str().is_none_or(|replicas| replicas.parse::<u32>().is_err()));
    let confirm = confirm.map(|_| {
        let detail = "must be a number of replicas, such as \"500\": the total that is confirmed";
        FieldError::new(format!("metadata.annotations[{CONFIRM_ANNOTATION}]"), Invalid, detail)
    });
    oam::check(new, old).into_iter().chain(switches).chain(confirm).chain(rollout::check_request(new, old)).collect()
}

fn spec() -> Schema {
    let port = || Schema::object([("from", Schema::string()), ("parameterKey", Schema::string())]).required(["from"]);
    let output = Schema::object([("name", Schema::string()), ("valueFrom", Schema::string())]).required(["name"]);
    let trait_ = Schema::object([
        ("type", Schema::string().describe("One of scaler, labels, annotations.")),
        ("properties", Schema::free_form()),
    ])
    .required(["type"]);
    let component = Schema::object([
        ("name", Schema::string().describe("Unique within the Application.")),
        ("type", Schema::string().describe("One of webservice, worker, k8s-objects.")),
        ("properties", Schema::free_form().describe("Parameters of the type.")),
        ("traits", Schema::array(trait_).describe("Changes to the component, applied in this order.")),
        ("dependsOn", Schema::array(Schema::string())),
        ("inputs", Schema::array(port())),
        ("outputs", Schema::array(output.clone())),
        ("scopes", Schema::map(Schema::string())),
        ("externalRevision", Schema::string()),
    ])
    .required(["name", "type"]);
    let policy = Schema::object([
        ("name", Schema::string()),
        ("type", Schema::string().describe("One of topology, placement, failover, rollout.")),
        ("properties", Schema::free_form().describe("Parameters of the type.")),
    ])
    .required(["type"]);
    Schema::object([
        ("components", Schema::array(component).describe("The parts of the Application.")),
        ("policies", Schema::array(policy).describe("Rules for the clusters and replicas.")),
        (
            "schedulerName",
            Schema::string().length_max(253).describe(
                "Name of the scheduler that places the Application by POST to its subresource binding. Default: \
                 hanse, the hub itself.",
            ),
        ),
        ("workflow", workflow(output)),
    ])
    .required(["components"])
    .describe("Components with their traits, and the policies for their placement.")
}

/// Of what is posted to the subresource `binding`: one Application's parts.
pub fn binding_schema() -> Schema {
    let share = Schema::object([
        ("name", Schema::string().describe("Name of the component.")),
        (
            "replicas",
            Schema::integer().minimum(0).maximum(i64::from(u32::MAX)).describe(
                "Number of replicas, if the \
                                                                                         component has any.",
            ),
        ),
    ])
    .required(["name"]);
    let cluster = Schema::object([("name", Schema::string()), ("components", Schema::array(share).length_min(1))])
        .required(["name", "components"]);
    let spec = Schema::object([
        ("generation", Schema::integer().minimum(1).describe("Generation of the Application that was placed.")),
        ("overcommit", Schema::boolean().describe("Accept a binding that exceeds the free capacity of a cluster.")),
        ("clusters", Schema::array(cluster)),
    ])
    .required(["generation", "clusters"]);
    let metadata = Schema::object([
        ("name", Schema::string()),
        ("namespace", Schema::string()),
        ("resourceVersion", Schema::string()),
        ("uid", Schema::string()),
    ]);
    Schema::object([
        ("apiVersion", Schema::string()),
        ("kind", Schema::string()),
        ("metadata", metadata),
        ("spec", spec),
    ])
    .required(["spec"])
}

fn workflow(output: Schema) -> Schema {
    let input = Schema::object([("from", Schema::string()), ("parameterKey", Schema::string())]).required(["from"]);
    let step = |more: [(&str, Schema); 2]| {
        let mut step = Schema::object([
            ("name", Schema::string()),
            ("type", Schema::string()),
            ("meta", Schema::object([("alias", Schema::string())])),
            ("if", Schema::string()),
            ("timeout", Schema::string()),
            ("dependsOn", Schema::array(Schema::string())),
            ("inputs", Schema::array(input.clone())),
            ("outputs", Schema::array(output.clone())),
            ("properties", Schema::free_form()),
        ])
        .required(["type"]);
        if let super::schema::Shape::Object(object) = &mut step.shape {
            object.properties.extend(more.map(|(name, schema)| (name.to_owned(), schema)));
        }
        step
    };
    let sub_step = step([("mode", Schema::string()), ("alias", Schema::string())]);
    let mode = || Schema::string().choices(["DAG", "StepByStep"]);
    Schema::object([
        ("ref", Schema::string()),
        ("mode", Schema::object([("steps", mode()), ("subSteps", mode())])),
        ("steps", Schema::array(step([("mode", mode()), ("subSteps", Schema::array(sub_step))]))),
    ])
}

/// Fields of a newer replica, and those beyond KubeVela's, are kept wherever the hub writes.
fn status() -> Schema {
    let text = Schema::string;
    let service_trait = Schema::object([
        ("type", text()),
        ("healthy", Schema::boolean()),
        ("pending", Schema::boolean()),
        ("message", text()),
        ("details", Schema::map(text())),
    ]);
    let service = Schema::object([
        ("name", text().describe("Name of the component.")),
        ("namespace", text()),
        ("cluster", text()),
        ("env", text()),
        ("workloadDefinition", Schema::object([("apiVersion", text()), ("kind", text())])),
        ("healthy", Schema::boolean()),
        ("workloadHealthy", Schema::boolean()),
        ("message", text().describe("Message from the member cluster.")),
        ("details", Schema::map(text())),
        ("traits", Schema::array(service_trait)),
    ])
    .open();
    let resource = Schema::object([
        ("apiVersion", text()),
        ("kind", text()),
        ("namespace", text()),
        ("name", text()),
        ("uid", text()),
        ("cluster", text()),
        ("creator", text()),
    ])
    .open();
    Schema::object([
        ("conditions", Schema::array(condition()).list_keys(["type"])),
        ("observedGeneration", Schema::integer()),
        ("status", text().describe("Phase: starting, rendering, runningWorkflow, running, unhealthy, deleting, …")),
        (
            "services",
            Schema::array(service).describe(
                "One entry for each component and cluster, unhealthy ones \
                                                      first.",
            ),
        ),
        (
            "latestRevision",
            Schema::object([("name", text()), ("revision", Schema::integer()), ("revisionHash", text())]),
        ),
        ("appliedResources", Schema::array(resource)),
        (
            "endpoints",
            Schema::array(Schema::free_form()).describe("External addresses of Services and Ingresses, by cluster."),
        ),
        ("workflow", Schema::free_form()),
        ("policy", Schema::any()),
        ("rollout", rollout::status_schema()),
        (
            "survives",
            Schema::object([
                ("status", text().choices(["True", "False", "Unknown"])),
                ("message", text()),
                ("checkedAt", Schema::time()),
                ("observedGeneration", Schema::integer()),
            ])
            .describe("Whether the Application would survive the loss of a cluster. Not in lists and watches."),
        ),
        (
            "serviceCounts",
            Schema::object([("healthy", Schema::integer()), ("total", Schema::integer())])
                .open()
                .describe("Counts of all services, including those not listed."),
        ),
        (
            "placement",
            Schema::free_form().describe(
                "The placement: replicas of each cluster, their sum, and the reasons of \
                                          clusters that run none.",
            ),
        ),
    ])
    .open()
    .describe(
        "Observed state: the phase, one service for each component and cluster, and the reasons of the placement.",
    )
}

pub(super) fn condition() -> Schema {
    Schema::object([
        ("type", Schema::string()),
        ("status", Schema::string().choices(["True", "False", "Unknown"])),
        ("reason", Schema::string()),
        ("message", Schema::string()),
        ("lastTransitionTime", Schema::time()),
        ("lastProbeTime", Schema::time().nullable()),
        ("observedGeneration", Schema::integer()),
    ])
    .required(["type", "status"])
}

const NAMES_SHOWN: usize = 3;

fn names(list: &Value, field: &str) -> Value {
    let names: Vec<_> = list.as_array().into_iter().flatten().filter_map(|item| item[field].as_str()).collect();
    match names.len().checked_sub(NAMES_SHOWN) {
        Some(more @ 1..) => format!("{},+{more}", names[..NAMES_SHOWN].join(",")).into(),
        _ => names.join(",").into(),
    }
}

fn services(app: &Value) -> impl Iterator<Item = &Value> {
    app["status"]["services"].as_array().into_iter().flatten()
}

/// The list of services may be cut, and includes those that stand-ins replace.
fn healthy(app: &Value) -> Value {
    let [total, healthy] =
        ["total", "healthy"].map(|count| app["status"]["serviceCounts"][count].as_u64().unwrap_or(0));
    if total == 0 { Value::Null } else { format!("{healthy}/{total}").into() }
}

/// `status.survives` has the whole message.
const SURVIVES_BYTES_MAX: usize = 64;

fn survives(app: &Value) -> Value {
    let survives = &app["status"]["survives"];
    let message = cut(survives["message"].as_str().unwrap_or_default().to_owned(), SURVIVES_BYTES_MAX);
    match survives["status"].as_str() {
        None => Value::Null,
        Some("True") => Value::Array(vec![message.into(), survives["checkedAt"].clone()]),
        Some("False") => format!("no: {message}").into(),
        Some(_) => format!("unknown: {message}").into(),
    }
}

fn clusters(app: &Value) -> Value {
    let clusters: BTreeSet<_> = services(app).filter_map(|service| service["cluster"].as_str()).collect();
    let names: Vec<_> = clusters.into_iter().collect();
    match names.len() {
        0 => Value::Null,
        1..=NAMES_SHOWN => names.join(",").into(),
        count => format!("{count} clusters").into(),
    }
}

/// Characters of a message in a table: enough for what is wrong and what helps.
const MESSAGE_MAX: usize = 300;

/// A pause, an edit or removals that wait for a user, and the first thing that is wrong: a service's message, or the reason
/// of a condition that is not met. Then the stand-ins.
fn message(app: &Value) -> Value {
    let service = services(app).find(|service| service["healthy"] == false && service["message"] != "");
    // The condition of a rollout names the wave and the cluster too.
    let phase = serde_json::from_value::<Phase>(app["status"]["rollout"]["phase"].clone());
    let service = service.filter(|_| !phase.is_ok_and(|phase| phase.is_under_way() || phase == Phase::RolledBack));
    let condition = |type_: &str, status: &str| {
        let mut conditions = app["status"]["conditions"].as_array().into_iter().flatten();
        conditions.find(|condition| condition["type"] == *type_ && condition["status"] == *status)
    };
    let wrong = service.filter(|_| condition("Ready", "True").is_none()).or_else(|| condition("Ready", "False"));
    let held = condition(oam::PAUSED, "True").or_else(|| condition(oam::PUBLISHED, "False"));
    // The condition of a paused rollout names the label itself.
    let held =
        held.filter(|held| held["type"] != oam::PAUSED || wrong.is_none_or(|it| it["reason"] != "RolloutPaused"));
    let told =
        [held, condition(AWAITING_CONFIRMATION, "True"), wrong, condition(FAILED_OVER, "True")].into_iter().flatten();
    let lines = told.filter_map(|found| found["message"].as_str()?.lines().next());
    let message = lines.collect::<Vec<_>>().join("; ");
    match message.char_indices().nth(MESSAGE_MAX) {
        Some((end, _)) => format!("{}…", &message[..end]).into(),
        None => message.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_message_in_a_table_shows_what_helps() {
        let condition =
            |type_: &str, status: &str, message: &str| json!({"type": type_, "status": status, "message": message});
        let shown = |conditions: Value, services: Value| {
            message(&json!({"status": {"conditions": conditions, "services": services}}))
        };
        let help = format!("{}: run `hanse confirm web`", "x".repeat(150));
        assert_eq!(shown(json!([condition("Ready", "False", &help)]), json!([])), help);
        let held = condition(AWAITING_CONFIRMATION, "True", "removal from eu waits");
        let sick = json!([{"healthy": false, "message": "Ready:0/1"}]);
        assert_eq!(shown(json!([held, condition("Ready", "True", "")]), json!([])), "removal from eu waits");
        assert_eq!(shown(json!([held]), sick), "removal from eu waits; Ready:0/1");
        let long = shown(json!([condition("Ready", "False", &"ä".repeat(1000))]), json!([]));
        assert!(long.as_str().is_some_and(|text| text.ends_with("ä…") && text.chars().count() == MESSAGE_MAX + 1));
    }

    #[test]
    fn an_exported_manifest_does_not_repeat_a_request() {
        let written = |annotations: Value, old: &Value| {
            let mut new = json!({"metadata": {"annotations": annotations}, "spec": {}});
            prepare(&mut new, Some(&json!({"metadata": {"annotations": old}})), &Origin::default());
            new["metadata"]["annotations"].take()
        };
        let mut exported = written(json!({REQUEST_ANNOTATION: "1"}), &Value::Null);
        assert_eq!(written(exported.clone(), &exported)[REQUEST_ANNOTATION], "1");
        assert_eq!(written(exported.clone(), &Value::Null)[REQUEST_ANNOTATION], Value::Null);
        let next = written(json!({REQUEST_ANNOTATION: "2", REQUEST_AUTHOR_ANNOTATION: ""}), &exported);
        exported[LAST_APPLIED_ANNOTATION] = exported.to_string().into();
        assert_eq!(written(exported, &next)[REQUEST_ANNOTATION], "2");
    }

    #[test]
    fn a_confirmation_is_for_the_total_that_was_shown() {
        let edited = |replicas: u32| {
            let scaler = json!({"type": "scaler", "properties": {"replicas": replicas}});
            let mut application = json!({
                "metadata": {"name": "web", "annotations": {CONFIRM_ANNOTATION: "500"}},
                "spec": {"components": [{"name": "web", "type": "webservice", "traits": [scaler]}]},
            });
            let warnings = prepare(&mut application, None, &Origin::default()).len();
            (application["metadata"]["annotations"].get(CONFIRM_ANNOTATION).is_some(), warnings)
        };
        assert_eq!([500, 499, 5000, 3].map(edited), [(true, 0), (false, 1), (false, 1), (false, 1)]);
    }

    #[test]
    fn the_source_is_all_that_rendering_reads_and_nothing_else() {
        let source = json!({
            "metadata": {"name": "web", "labels": {"team": "a"}, "annotations": {"note": "b"}},
            "spec": {"components": []},
        });
        let digest = source_digest(&source);
        let changed = |pointer: &str, value: Value| {
            let mut other = source.clone();
            let (parent, field) = pointer.rsplit_once('/').expect("a pointer");
            other.pointer_mut(parent).expect("the parent")[field.replace("~1", "/")] = value;
            source_digest(&other) != digest
        };
        for pointer in
            ["/metadata/labels/team", "/metadata/annotations/note", "/metadata/labels/more", "/spec/policies"]
        {
            assert!(changed(pointer, json!("x")), "{pointer}");
        }
        for pointer in [
            "/status",
            "/metadata/resourceVersion",
            "/metadata/finalizers",
            "/metadata/annotations/hanse.dev~1author",
            "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration",
        ] {
            assert!(!changed(pointer, json!("x")), "{pointer}");
        }
        // What an annotation says is not what a label says, nor is nothing different from an empty map.
        let moved =
            json!({"metadata": {"labels": {"note": "b"}, "annotations": {"team": "a"}}, "spec": source["spec"]});
        assert_ne!(source_digest(&moved), digest);
        let bare = |metadata: Value| source_digest(&json!({"metadata": metadata, "spec": {}}));
        assert_eq!(bare(json!({})), bare(json!({"labels": {}, "annotations": null})));
    }
}
