//! `hub.hanse.dev/v1alpha1`: Cluster and the Work view.

use serde_json::{Value, json};

use super::{
    Backing, Column, ColumnType, Hooks, Kind, NameRule, Origin, Scope, Status, Verb, age,
    application::condition,
    drill::{self, DRILL_ANNOTATION, DRILL_AUTHOR_ANNOTATION},
    metadata, name, rollout,
    schema::{Format, Schema},
    text_at,
};
use crate::model::{
    GroupVersionKind,
    cluster::{AWAITING_CONFIRMATION, CAPACITY_KNOWN, DEGRADED, DRAINED, FAILED_OVER, ORPHANS, READY},
};

pub const GROUP: &str = "hub.hanse.dev";
pub const VERSION: &str = "v1alpha1";
/// Each is compared with every toleration, and with the taints before a change.
const TAINTS_MAX: usize = 100;
/// Held by a Cluster until what its deletion policy says is done.
pub const CLUSTER_FINALIZER: &str = "hanse.dev/cluster";

/// On a Cluster that is deleted: its own uid there says that nobody need wait for it any more.
pub const FORGET_ANNOTATION: &str = "hanse.dev/forget";
/// Who said so; written by the hub alone.
pub const FORGET_AUTHOR_ANNOTATION: &str = "hanse.dev/forget-author";

/// On a Cluster: the digest of the removals that a person agrees to (rule 14).
pub const CONFIRM_ANNOTATION: &str = "hanse.dev/confirm-removals";
/// Who agreed: the author of those removals; written by the hub alone.
pub const CONFIRM_AUTHOR_ANNOTATION: &str = "hanse.dev/confirm-author";

/// On a Cluster that is silent: a user says that it is lost, and others are to stand in for it at once.
/// With the value of `flow::failover::off_statement`, the user also says that it is off.
pub const FAILOVER_ANNOTATION: &str = "hanse.dev/failover";
/// Who said so; written by the hub alone.
pub const FAILOVER_AUTHOR_ANNOTATION: &str = "hanse.dev/failover-author";

/// Who had the cluster drained, and by which request; written by the hub alone.
pub const DRAIN_AUTHOR_ANNOTATION: &str = "hanse.dev/drain-author";
pub const DRAIN_TRACE_ANNOTATION: &str = "hanse.dev/drain-trace";

/// Who set the `NoExecute` taints of the cluster, and by which request; written by the hub alone.
pub const TAINT_AUTHOR_ANNOTATION: &str = "hanse.dev/taint-author";
pub const TAINT_TRACE_ANNOTATION: &str = "hanse.dev/taint-trace";

pub fn cluster() -> Kind {
    Kind {
        gvk: GroupVersionKind::new(GROUP, VERSION, "Cluster"),
        plural: "clusters".into(),
        singular: "cluster".into(),
        short_names: vec!["cl".into()],
        categories: vec!["hanse".into()],
        scope: Scope::Cluster,
        backing: Backing::Store,
        verbs: vec![Verb::Delete, Verb::Get, Verb::List, Verb::Patch, Verb::Update, Verb::Watch],
        refusals: vec![
            (Verb::Create, "a cluster is created when its agent joins; `hanse token create` prints the command"),
            (Verb::DeleteCollection, "delete each cluster by name"),
        ],
        status: Status::HubOnly,
        schema: metadata::root([("spec", cluster_spec()), ("status", cluster_status())])
            .describe("A member cluster. Placement policies select clusters by these labels."),
        columns: cluster_columns(),
        selectable: vec!["spec.accepted".into(), "spec.unschedulable".into()],
        name: NameRule::Label,
        hub_finalizer: Some(CLUSTER_FINALIZER),
        holds_objects: false,
        keeps_namespace: false,
        collection_deletion_max: None,
        hooks: Hooks {
            prepare: |new, old, origin| {
                prepare(new, old, origin);
                vec![]
            },
            check: |new, old| drill::check(new, old).into_iter().chain(rollout::check_order(new, old)).collect(),
            ..Hooks::default()
        },
    }
}

/// Notes when taints were set, and whose word an annotation is by which a person decides something. Whatever the client
/// sent there.
fn prepare(new: &mut Value, old: Option<&Value>, origin: &Origin) {
    rename_policy(new, old);
    date_taints(new, old, origin);
    drill::date(new, old, origin);
    sign(
        new,
        old,
        origin,
        |cluster| cluster["spec"]["drain"] == true,
        [DRAIN_AUTHOR_ANNOTATION, DRAIN_TRACE_ANNOTATION],
    );
    sign(new, old, origin, evicting_taints, [TAINT_AUTHOR_ANNOTATION, TAINT_TRACE_ANNOTATION]);
    let words = [
        (FORGET_ANNOTATION, FORGET_AUTHOR_ANNOTATION),
        (DRILL_ANNOTATION, DRILL_AUTHOR_ANNOTATION),
        (CONFIRM_ANNOTATION, CONFIRM_AUTHOR_ANNOTATION),
        (FAILOVER_ANNOTATION, FAILOVER_AUTHOR_ANNOTATION),
    ];
    sign_requests(new, old, origin, &words);
}

/// Notes the user who set the first annotation of each pair in the second one, whatever the client sent there.
pub(crate) fn sign_requests(new: &mut Value, old: Option<&Value>, origin: &Origin, words: &[(&str, &str)]) {
    let Some(annotations) = new.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) else { return };
    let old = old.map(|old| &old["metadata"]["annotations"]);
    let before = |key: &str| old.and_then(|old| old.get(key)).cloned();
    for &(word, author) in words {
        let noted = match annotations.get(word) {
            None => None,
            same if same == before(word).as_ref() => before(author),
            Some(_) => Some(json!(origin.user)),
        };
        match noted {
            Some(noted) => drop(annotations.insert(author.into(), noted)),
            None => drop(annotations.remove(author)),
        }
    }
}

/// A Cluster that was stored with the former name `Drain` gets the new one; a client that writes the former name is told.
fn rename_policy(new: &mut Value, old: Option<&Value>) {
    let former = |cluster: &Value| cluster["spec"]["deletionPolicy"] == "Drain";
    if former(new) && old.is_some_and(former) {
        new["spec"]["deletionPolicy"] = json!("Remove");
    }
}

/// Removals that follow from a request about the cluster are signed by the user who asked for them. `asked` is what was asked
/// for; its default asks for nothing.
fn sign<T: Default + PartialEq>(
    new: &mut Value,
    old: Option<&Value>,
    origin: &Origin,
    asked: fn(&Value) -> T,
    [author, trace]: [&'static str; 2],
) {
    let words = [(author, &origin.user), (trace, &origin.trace)];
    let asks = asked(new);
    let signed = (asks != T::default()).then(|| {
        let before = old.filter(|old| asked(old) == asks).map(|old| &old["metadata"]["annotations"]);
        words.map(|(key, said)| before.map_or_else(|| json!(said), |before| before[key].clone()))
    });
    let Some(metadata) = new["metadata"].as_object_mut() else { return };
    match signed {
        None => {
            if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
                words.iter().for_each(|(key, _)| drop(annotations.remove(*key)));
            }
        }
        Some(values) => {
            let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
            for ((key, _), value) in words.iter().zip(values) {
                annotations[*key] = value;
            }
        }
    }
}

/// Taints for which running replicas leave, without their times.
fn evicting_taints(cluster: &Value) -> Vec<(Value, Value)> {
    let taints = cluster["spec"]["taints"].as_array().into_iter().flatten();
    let evicting = taints.filter(|taint| taint["effect"] == "NoExecute");
    evicting.map(|taint| (taint["key"].clone(), taint["value"].clone())).collect()
}

/// A taint that was there before keeps its time, unless the client says another; a new one gets the time of the request.
fn date_taints(new: &mut Value, old: Option<&Value>, origin: &Origin) {
    let identity = |taint: &Value| (taint["key"].clone(), taint["effect"].clone());
    let before = old.and_then(|old| old["spec"]["taints"].as_array()).map(Vec::as_slice).unwrap_or_default();
    let taints = new.pointer_mut("/spec/taints").and_then(Value::as_array_mut);
    for taint in taints.into_iter().flatten().filter(|taint| taint.is_object() && taint["timeAdded"].is_null()) {
        let known = before.iter().find(|known| identity(known) == identity(taint));
        let added = known.map(|known| known["timeAdded"].clone()).filter(|time| !time.is_null());
        if let Some(added) = added.or_else(|| origin.at.map(|at| json!(at.to_string()))) {
            taint["timeAdded"] = added;
        }
    }
}

/// A work of one Application in one cluster, as the hub would send it. Derived from placements, never stored.
pub fn work() -> Kind {
    Kind {
        gvk: GroupVersionKind::new(GROUP, VERSION, "Work"),
        plural: "works".into(),
        singular: "work".into(),
        short_names: vec![],
        categories: vec!["hanse".into()],
        scope: Scope::Namespaced,
        backing: Backing::View,
        verbs: Verb::READ.into(),
        refusals: [Verb::Create, Verb::Update, Verb::Patch, Verb::Delete, Verb::DeleteCollection]
            .map(|verb| (verb, "a Work is a read-only view; change the Application or its policies"))
            .into(),
        status: Status::None,
        schema: metadata::root([
            ("spec", Schema::free_form().describe("Objects to apply and to remove, with their generation.")),
            ("status", Schema::free_form().describe("The newest report of the agent.")),
        ])
        .describe("The objects of one Application in one cluster. A read-only view named APPLICATION.CLUSTER."),
        columns: vec![
            name(),
            text_column("Application", 0, "Name of the Application.", |work| text_at(work, "/spec/application/name")),
            text_column("Cluster", 0, "Name of the cluster.", |work| match text_at(work, "/spec/clusterName") {
                Value::Null => text_at(work, "/spec/cluster"),
                name => name,
            }),
            text_column("Generation", 0, "Number of the last change.", |work| text_at(work, "/spec/generation")),
            text_column("Revision", 0, "Revision of the Application.", |work| text_at(work, "/spec/revision")),
            Column {
                type_: ColumnType::Integer,
                ..text_column("Manifests", 0, "Objects to apply.", |w| count(w, "manifests"))
            },
            Column {
                type_: ColumnType::Integer,
                ..text_column("Removals", 0, "Objects to remove.", |w| count(w, "removals"))
            },
            text_column("State", 0, "Applied, Pending, or Refused with the reason.", state_of_work),
        ],
        selectable: vec!["spec.cluster".into(), "spec.clusterName".into(), "spec.application.name".into()],
        name: NameRule::Subdomain,
        hub_finalizer: None,
        holds_objects: false,
        keeps_namespace: false,
        collection_deletion_max: None,
        hooks: Hooks::default(),
    }
}

/// A report of an older generation says nothing of this one.
fn state_of_work(work: &Value) -> Value {
    let (spec, report) = (&work["spec"], &work["status"]);
    match report["refused"]["reason"].as_str() {
        _ if report["generation"] != spec["generation"] => "Pending".into(),
        Some(reason) => format!("Refused: {reason}").into(),
        None if report["applied"] == true => "Applied".into(),
        None => "Pending".into(),
    }
}

fn count(work: &Value, list: &str) -> Value {
    json!(work["spec"][list].as_array().map_or(0, Vec::len))
}

fn cluster_spec() -> Schema {
    Schema::object([
        (
            "accepted",
            Schema::boolean().describe("Whether the join request is accepted. Setting it to false disconnects the \
                                        agent at once."),
        ),
        ("unschedulable", Schema::boolean().describe("Cordoned: existing workloads stay, no new ones are placed.")),
        (
            "drain",
            Schema::boolean().describe(
                "Drained: no new workloads are placed, and each existing one leaves when its replacement in another \
                 cluster is healthy. Setting it to false cancels the drain; workloads that have not left stay.",
            ),
        ),
        (
            "taints",
            Schema::array(cluster_taint()).list_keys(["key", "effect"]).length_max(TAINTS_MAX).describe(
                "Repel Applications whose placement policy does not tolerate the taint.",
            ),
        ),
        (
            "properties",
            Schema::map(Schema::int_or_string()).describe(
                "Facts about the cluster, such as cost or latency, for placement policies.",
            ),
        ),
        (
            "deletionPolicy",
            Schema::string().choices(["Orphan", "Remove"]).describe(
                "What deleting the Cluster does to the workloads there: Orphan (default) leaves them running, Remove deletes them first.",
            ),
        ),
    ])
}

fn cluster_taint() -> Schema {
    Schema::object([
        ("key", Schema::string().format(Format::LabelKey).describe("Key, in the format of label keys.")),
        ("value", Schema::string().format(Format::LabelValue)),
        (
            "effect",
            Schema::string().choices(["NoSchedule", "PreferNoSchedule", "NoExecute"]).describe(
                "NoSchedule: no new workloads. PreferNoSchedule: new workloads only if other clusters are full. \
                 NoExecute: existing workloads move as well.",
            ),
        ),
        ("timeAdded", Schema::time().describe("Set by the hub; tolerationSeconds counts from it.")),
    ])
    .required(["key", "effect"])
}

fn cluster_status() -> Schema {
    let amounts = || Schema::map(Schema::integer());
    let taint = Schema::object([("key", Schema::string()), ("value", Schema::string()), ("effect", Schema::string())]);
    let shape = Schema::object([
        ("count", Schema::integer()),
        ("free", amounts()),
        ("labels", Schema::map(Schema::string())),
        ("taints", Schema::array(taint)),
        ("mixed", Schema::boolean().describe("Some of these nodes may have labels that are not reported.")),
    ]);
    let rules = Schema::object([
        ("quota", amounts().describe("What the ResourceQuotas still permit.")),
        ("defaults", amounts().describe("Defaults of the LimitRanges for a container.")),
        ("claims", Schema::map(Schema::array(Schema::string())).describe("Zones of bound volumes, by claim.")),
    ]);
    let text = Schema::string;
    Schema::object([
        ("conditions", Schema::array(condition()).list_keys(["type"])),
        (
            "facts",
            Schema::object([
                ("kubernetesVersion", text()),
                ("agentVersion", text()),
                ("region", text()),
                ("zone", text()),
                ("systemUid", text().describe("UID of the member's kube-system namespace.")),
                ("fencing", Schema::boolean().describe("The agent can run fenced components.")),
                ("heartbeats", Schema::boolean().describe("Replicas that are not active send heartbeats.")),
            ])
            .describe("Reported by the agent; not used by selectors."),
        ),
        (
            "join",
            Schema::object([
                ("token", text()),
                ("keyFingerprint", text()),
                ("systemUid", text()),
                ("requestedAt", Schema::time().nullable()),
            ])
            .describe("The last join request."),
        ),
        (
            "certificate",
            Schema::object([
                ("keyFingerprint", text()),
                ("previousKeyFingerprint", text()),
                ("serial", text()),
                ("notAfter", Schema::time().nullable()),
            ]),
        ),
        (
            "sketch",
            Schema::object([
                ("sequence", Schema::integer()),
                ("nodes", Schema::integer()),
                ("shapes", Schema::array(shape)),
                ("allocatable", amounts()),
                ("free", amounts()),
                ("labels", Schema::array(text()).describe("Node labels that the shapes contain.")),
                ("namespaces", Schema::map(rules)),
                ("fault", text().describe("Why the report is not used.")),
            ])
            .describe("Free capacity by kind of node; cpu in thousandths of a core, memory in bytes."),
        ),
        ("lastBeat", Schema::time()),
        (
            "failovers",
            Schema::free_form().describe("Recent incidents in which the cluster was lost: `hanse failovers`."),
        ),
    ])
    .open()
}

fn cluster_columns() -> Vec<Column> {
    vec![
        name(),
        text_column(
            "Status",
            0,
            "Ready, Degraded (the API server does not answer), NotReady, Unknown (no heartbeats) or Pending, and whether the \
             cluster is cordoned or drained, has removals that wait for a confirmation (AwaitingConfirmation), or runs workloads \
             that no Application manages (Orphans).",
            |cluster| state(cluster).into(),
        ),
        text_column("Version", 0, "Version of Kubernetes.", |cluster| {
            text_at(cluster, "/status/facts/kubernetesVersion")
        }),
        text_column("Region", 0, "From the label of the Cluster, else from its nodes.", |cluster| {
            place(cluster, "region")
        }),
        text_column("Zone", 0, "From the label of the Cluster, else from its nodes.", |cluster| place(cluster, "zone")),
        Column {
            type_: ColumnType::Integer,
            ..text_column("Nodes", 0, "Number of nodes.", |cluster| cluster["status"]["sketch"]["nodes"].clone())
        },
        text_column("Free CPU", 0, "Cores not requested by pods.", |cluster| {
            free(cluster, "cpu").map_or(Value::Null, |milli| cores(milli).into())
        }),
        text_column("Free Memory", 0, "Memory not requested by pods.", |cluster| {
            free(cluster, "memory").map_or(Value::Null, |bytes| memory(bytes).into())
        }),
        Column {
            type_: ColumnType::Date,
            ..text_column("Last Beat", 0, "Time since the last message of the agent.", |cluster| {
                text_at(cluster, "/status/lastBeat")
            })
        },
        age(),
        text_column("Agent", 1, "Version of the agent.", |cluster| text_at(cluster, "/status/facts/agentVersion")),
        text_column("Certificate Until", 1, "Expiry of the certificate of the agent.", |cluster| {
            text_at(cluster, "/status/certificate/notAfter")
        }),
        text_column("Taints", 1, "Taints that repel Applications.", taints),
        text_column("Message", 1, "Why the cluster is not ready, and what waits for a decision of a user.", message),
    ]
}

pub(super) fn text_column(
    name: &'static str,
    priority: i32,
    description: &'static str,
    cell: fn(&Value) -> Value,
) -> Column {
    Column { name, type_: ColumnType::String, description, priority, cell }
}

pub(super) fn condition_of<'a>(object: &'a Value, type_: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == type_)
}

/// As `kubectl describe node` prints them.
fn taints(cluster: &Value) -> Value {
    let text = |taint: &Value, field: &str| taint[field].as_str().unwrap_or_default().to_owned();
    let taints = cluster["spec"]["taints"].as_array().into_iter().flatten().map(|taint| {
        let value = Some(text(taint, "value")).filter(|value| !value.is_empty());
        let value = value.map(|value| format!("={value}")).unwrap_or_default();
        format!("{}{value}:{}", text(taint, "key"), text(taint, "effect"))
    });
    match taints.collect::<Vec<_>>().join(",") {
        none if none.is_empty() => Value::Null,
        taints => taints.into(),
    }
}

/// All that is wrong with the cluster, or waits for a user.
fn message(cluster: &Value) -> Value {
    let is_told = |(type_, ends): &(&str, &str)| {
        let condition = condition_of(cluster, type_).filter(|condition| condition["status"] != *ends)?;
        condition["message"].as_str().filter(|message| !message.is_empty())
    };
    let told = [
        (AWAITING_CONFIRMATION, "False"),
        (READY, "True"),
        (CAPACITY_KNOWN, "True"),
        (DRAINED, "True"),
        (FAILED_OVER, ""),
        (ORPHANS, "False"),
    ];
    let told: Vec<&str> = told.iter().filter_map(is_told).collect();
    if told.is_empty() { Value::Null } else { told.join("; ").into() }
}

fn state(cluster: &Value) -> String {
    let ready = condition_of(cluster, READY);
    let is_degraded = ready.is_some_and(|condition| condition["reason"] == DEGRADED);
    let ready = ready.and_then(|condition| condition["status"].as_str());
    let state = match (cluster["spec"]["accepted"] == true, ready) {
        (false, _) => "Pending",
        (true, Some("True")) => "Ready",
        (true, Some("False")) if is_degraded => "Degraded",
        (true, Some("False")) => "NotReady",
        (true, _) => "Unknown",
    };
    let cordoned = if cluster["spec"]["unschedulable"] == true { ",SchedulingDisabled" } else { "" };
    let drained = match (cluster["spec"]["drain"] == true, condition_of(cluster, "Drained")) {
        (false, _) => "",
        (true, Some(drained)) if drained["status"] == "True" => ",Drained",
        (true, _) => ",Draining",
    };
    let awaiting = if condition_of(cluster, AWAITING_CONFIRMATION).is_some() { ",AwaitingConfirmation" } else { "" };
    let orphans = if condition_of(cluster, ORPHANS).is_some() { ",Orphans" } else { "" };
    let leaving = if cluster["metadata"]["deletionTimestamp"].is_string() { ",Deleting" } else { "" };
    format!("{state}{cordoned}{drained}{awaiting}{orphans}{leaving}")
}

fn place(cluster: &Value, what: &str) -> Value {
    match text_at(cluster, &format!("/metadata/labels/topology.kubernetes.io~1{what}")) {
        Value::Null => text_at(cluster, &format!("/status/facts/{what}")),
        label => label,
    }
}

/// `None` where it is not known. A sketch leaves out resources of which nothing is free.
fn free(cluster: &Value, resource: &str) -> Option<i64> {
    let sketch = cluster["status"]["sketch"].as_object()?;
    let is_known = sketch.get("fault").is_none_or(|fault| fault == "");
    is_known.then(|| sketch.get("free").and_then(|free| free[resource].as_i64()).unwrap_or(0))
}

fn cores(milli: i64) -> String {
    let text = format!("{:.1}", milli as f64 / 1000.0);
    text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
}

fn memory(bytes: i64) -> String {
    for (unit, size) in [("Ti", 1i64 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20)] {
        if bytes >= size {
            return format!("{:.1}{unit}", bytes as f64 / size as f64);
        }
    }
    if bytes < 1024 { "0".to_owned() } else { format!("{}Ki", bytes / 1024) }
}

/// Of clusters' and tokens' digests alike.
pub(super) fn digest() -> Schema {
    Schema::string().format(Format::Sha256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_says_in_one_word_how_it_is() {
        let cluster = |accepted: bool, ready: &str, cordoned: bool| {
            json!({"spec": {"accepted": accepted, "unschedulable": cordoned},
                   "status": {"conditions": [{"type": "Ready", "status": ready}]}})
        };
        assert_eq!(state(&json!({})), "Pending");
        assert_eq!(state(&cluster(true, "True", false)), "Ready");
        assert_eq!(state(&cluster(true, "Unknown", true)), "Unknown,SchedulingDisabled");
        assert_eq!(state(&cluster(true, "False", false)), "NotReady");
        let mut joined_again = cluster(true, "True", false);
        let orphans = json!({"type": ORPHANS, "status": "True", "message": "place them, or delete them"});
        joined_again["status"]["conditions"].as_array_mut().expect("a list").push(orphans);
        assert_eq!(state(&joined_again), "Ready,Orphans");
        let columns = cluster_columns();
        let message = columns.iter().find(|column| column.name == "Message").expect("a column");
        assert_eq!((message.cell)(&joined_again), "place them, or delete them");
        let held = json!({"type": AWAITING_CONFIRMATION, "status": "True", "message": "to confirm: kubectl …"});
        joined_again["status"]["conditions"].as_array_mut().expect("a list").push(held);
        assert_eq!(state(&joined_again), "Ready,AwaitingConfirmation,Orphans");
        assert_eq!((message.cell)(&joined_again), "to confirm: kubectl …; place them, or delete them");
    }

    #[test]
    fn taints_that_evict_are_signed_by_the_user_who_set_them() {
        let written = |user: &str, old: &Value, taints: Value| {
            let origin = Origin { user: user.into(), trace: "t".into(), ..Origin::default() };
            let annotations = old["metadata"]["annotations"].clone();
            let mut new = json!({"spec": {"taints": taints}, "metadata": {"annotations": annotations}});
            prepare(&mut new, Some(old), &origin);
            new
        };
        let author = |cluster: &Value| cluster["metadata"]["annotations"][TAINT_AUTHOR_ANNOTATION].clone();
        let taint = |key: &str, effect: &str| json!({"key": key, "effect": effect});
        let none = json!({"spec": {}, "metadata": {"annotations": {}}});
        let soft = written("ann", &none, json!([taint("a", "NoSchedule")]));
        assert_eq!(author(&soft), Value::Null);
        let hard = written("ann", &soft, json!([taint("a", "NoExecute")]));
        assert_eq!(author(&hard), "ann");
        let same = written("bob", &hard, json!([taint("a", "NoExecute"), taint("b", "NoSchedule")]));
        assert_eq!(author(&same), "ann");
        assert_eq!(author(&written("bob", &same, json!([taint("c", "NoExecute")]))), "bob");
        assert_eq!(author(&written("bob", &same, json!([]))), Value::Null);
    }

    #[test]
    fn a_drain_is_signed_by_who_asked_for_it() {
        let cluster = |drain: bool, annotations: Value| json!({"spec": {"drain": drain}, "metadata": {"annotations": annotations}});
        let written = |user: &str, old: &Value, mut new: Value| {
            let origin = Origin { user: user.into(), trace: "t".into(), ..Origin::default() };
            prepare(&mut new, Some(old), &origin);
            new
        };
        let signed = |user: &str| cluster(true, json!({DRAIN_AUTHOR_ANNOTATION: user, DRAIN_TRACE_ANNOTATION: "t"}));
        let none = cluster(false, json!({}));
        assert_eq!(written("ann", &none, cluster(true, json!({DRAIN_AUTHOR_ANNOTATION: "mallory"}))), signed("ann"));
        assert_eq!(written("bob", &signed("ann"), cluster(true, json!({}))), signed("ann"), "it is still ann's word");
        assert_eq!(written("bob", &signed("ann"), cluster(false, json!({DRAIN_AUTHOR_ANNOTATION: "ann"}))), none);
        let mut bare = json!({"spec": {"drain": true}, "metadata": {}});
        prepare(&mut bare, Some(&none), &Origin { user: "ann".into(), trace: "t".into(), ..Origin::default() });
        assert_eq!(bare, signed("ann"));
        let state = |reason: Value| {
            state(&json!({"spec": {"accepted": true, "drain": true}, "status": {"conditions": reason}}))
        };
        assert_eq!(state(json!([])), "Unknown,Draining");
        assert_eq!(state(json!([{"type": "Drained", "status": "True"}])), "Unknown,Drained");
    }

    #[test]
    fn whose_word_it_is_that_decides_something_is_the_hubs_to_note() {
        holds_of(FORGET_ANNOTATION, FORGET_AUTHOR_ANNOTATION);
        holds_of(CONFIRM_ANNOTATION, CONFIRM_AUTHOR_ANNOTATION);
    }

    fn holds_of(word: &str, author: &str) {
        let cluster = |annotations: Value| json!({"metadata": {"annotations": annotations}});
        let written = |user: &str, old: &Value, annotations: Value| {
            let mut new = cluster(annotations);
            prepare(&mut new, Some(old), &Origin { user: user.into(), ..Origin::default() });
            new
        };
        let none = cluster(json!({}));
        let said = json!({word: "uid"});
        let forged = json!({word: "uid", author: "mallory"});
        let noted = |user: &str| cluster(json!({word: "uid", author: user}));
        assert_eq!(written("ann", &none, said.clone()), noted("ann"));
        assert_eq!(written("ann", &none, forged.clone()), noted("ann"));
        for annotations in [said, forged] {
            assert_eq!(written("bob", &noted("ann"), annotations), noted("ann"), "it is still ann's word");
        }
        assert_eq!(written("bob", &none, json!({author: "mallory"})), none);
        assert_eq!(written("bob", &noted("ann"), json!({author: "ann"})), none);
    }

    #[test]
    fn a_work_is_applied_only_in_its_own_generation() {
        let work = |generation: u64, more: Value| {
            let mut report = json!({"generation": generation, "applied": true});
            json_patch::merge(&mut report, &more);
            state_of_work(&json!({"spec": {"generation": 3}, "status": report}))
        };
        assert_eq!(state_of_work(&json!({"spec": {"generation": 3}, "status": {}})), "Pending");
        assert_eq!((work(2, json!({})), work(3, json!({}))), ("Pending".into(), "Applied".into()));
        assert_eq!(work(3, json!({"refused": {"reason": "TooOld"}})), "Refused: TooOld");
    }

    #[test]
    fn amounts_are_short() {
        let free = |cluster: Value| free(&cluster, "cpu");
        assert_eq!((free(json!({})), free(json!({"status": {"sketch": {"free": {}}}}))), (None, Some(0)));
        assert_eq!(free(json!({"status": {"sketch": {"fault": "more free than there is"}}})), None);
        assert_eq!(memory(0), "0");
        let tainted = json!({"spec": {"taints": [
            {"key": "maintenance", "effect": "NoExecute"}, {"key": "team", "value": "a", "effect": "NoSchedule"}]}});
        assert_eq!(taints(&tainted), "maintenance:NoExecute,team=a:NoSchedule");
        let amounts = [cores(3900), cores(4000), memory(17_179_869_184), memory(5 << 20), memory(2048)];
        assert_eq!(amounts, ["3.9", "4", "16.0Gi", "5.0Mi", "2Ki"]);
    }

    #[test]
    fn a_taint_is_dated_when_it_is_set() {
        let at = |seconds| Origin { at: Some(crate::model::Timestamp::from_seconds(seconds)), ..Origin::default() };
        let taint = |key: &str| json!({"key": key, "effect": "NoExecute"});
        let mut first = json!({"spec": {"taints": [taint("a")]}});
        prepare(&mut first, None, &at(10));
        assert_eq!(first["spec"]["taints"][0]["timeAdded"], "1970-01-01T00:00:10Z");
        let mut second = json!({"spec": {"taints": [taint("b"), taint("a")]}});
        prepare(&mut second, Some(&first), &at(20));
        let times = |object: &Value| {
            object["spec"]["taints"]
                .as_array()
                .unwrap()
                .iter()
                .map(|taint| taint["timeAdded"].clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(times(&second), ["1970-01-01T00:00:20Z", "1970-01-01T00:00:10Z"], "one that stays keeps its time");
    }
}
