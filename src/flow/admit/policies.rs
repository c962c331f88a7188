//! Policies: where an Application may run, and how its replicas are distributed.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{
    model::{
        Application, FieldError, Policy,
        failover::FailoverPolicy,
        object::FieldErrorKind::{Duplicate, Forbidden, Invalid, NotFound, NotSupported, Required},
        rollout::RolloutPolicy,
        selector,
    },
    render::{
        known,
        properties::{Faults, Properties},
    },
};

use super::{failover, placement, rollout, shortened};

const KNOWN: [&str; 4] = [FailoverPolicy::TYPE, "placement", RolloutPolicy::TYPE, "topology"];

/// Policies of KubeVela that are not supported yet.
const KUBEVELA: [&str; 11] = [
    "app-policy-schema",
    "apply-once",
    "env-binding",
    "garbage-collect",
    "health",
    "override",
    "read-only",
    "replication",
    "resource-update",
    "shared-resource",
    "take-over",
];

pub fn check(application: &Application, found: &mut Vec<FieldError>) {
    let faults = Faults::default();
    let mut names: BTreeMap<&str, usize> = BTreeMap::new();
    let components: BTreeSet<&str> =
        application.spec.components.iter().map(|component| component.name.as_str()).collect();
    // Component → the placement policy that is for it.
    let mut placed: BTreeMap<&str, usize> = BTreeMap::new();
    for (index, policy) in application.spec.policies.iter().enumerate() {
        let path = format!("spec.policies[{index}]");
        if let Some(other) = names.insert(&policy.name, index).filter(|_| !policy.name.is_empty()) {
            let detail = format!("{:?} is also the name of spec.policies[{other}]", shortened(&policy.name));
            faults.push(FieldError::new(format!("{path}.name"), Duplicate, detail));
        }
        let properties = format!("{path}.properties");
        match policy.type_.as_str() {
            "topology" => Properties::visit(&policy.properties, &properties, &faults, |properties| {
                check_topology(application, properties);
            }),
            "placement" => {
                Properties::visit(&policy.properties, &properties, &faults, placement::check);
                check_components(&components, index, policy, &mut placed, &faults);
            }
            FailoverPolicy::TYPE => {
                Properties::visit(&policy.properties, &properties, &faults, |properties| {
                    failover::check(application, properties)
                });
                check_single(application, index, "{mode: Never}", &faults);
            }
            RolloutPolicy::TYPE => {
                rollout::check(application, &policy.properties, &properties, &faults);
                check_single(application, index, "{soak: 5m}", &faults);
            }
            type_ => faults.push(unknown(type_, &path)),
        }
    }
    found.extend(faults.into_vec());
}

/// A policy of which an Application has one, and which has to set something.
fn check_single(application: &Application, index: usize, example: &str, faults: &Faults) {
    let policies = &application.spec.policies;
    // YAML reads `{mode:Never}` as one key without a value, and `kubectl apply` drops such keys.
    if policies[index].properties.as_object().is_some_and(|properties| properties.is_empty()) {
        let detail = format!("the policy sets nothing; check that a space follows each colon, as in {example}");
        faults.push(FieldError::new(format!("spec.policies[{index}].properties"), Required, detail));
    }
    if policies[..index].iter().any(|other| other.type_ == policies[index].type_) {
        let detail = "an Application has one policy of this type";
        faults.push(FieldError::new(format!("spec.policies[{index}].type"), Duplicate, detail));
    }
}

fn unknown(type_: &str, path: &str) -> FieldError {
    let path = format!("{path}.type");
    match type_ {
        "" => FieldError::new(path, Required, ""),
        type_ if KUBEVELA.contains(&type_) => {
            FieldError::new(path, NotSupported, known::unsupported("policy type", type_, &KNOWN))
        }
        type_ => FieldError::new(path, NotSupported, known::unknown("policy type", type_, &KNOWN)),
    }
}

fn check_topology(application: &Application, topology: &Properties<'_>) {
    topology.allow_only(&["allowEmpty", "clusterLabelSelector", "clusters", "namespace"]);
    topology.flag("allowEmpty");
    let clusters = check_clusters(topology);
    if let Some(labels) = topology.properties("clusterLabelSelector") {
        check_labels(&labels);
    }
    match (clusters, topology.has("clusterLabelSelector")) {
        (true, true) => {
            topology.fault("clusterLabelSelector", Forbidden, "select clusters by name or by labels, not by both");
        }
        // With nothing but a namespace it chooses no clusters, as if it were not there.
        (false, false) if !topology.has("namespace") => {
            topology.fault(
                "clusters",
                Required,
                "name clusters, or select them by clusterLabelSelector ({} selects \
                                                  all)",
            );
        }
        _ => {}
    }
    let own = &application.metadata.namespace;
    let is_other = |namespace: &&str| !own.is_empty() && namespace != own;
    if let Some(namespace) = topology.text("namespace").filter(is_other) {
        let detail = format!(
            "an Application runs in its own namespace only, which is {own:?}; put the Application into namespace {:?}",
            shortened(namespace)
        );
        topology.fault("namespace", Forbidden, detail);
    }
}

/// Whether clusters are named. An empty list could be read as none and as all.
pub fn check_clusters(policy: &Properties<'_>) -> bool {
    let Some(clusters) = policy.texts("clusters") else { return policy.has("clusters") };
    if clusters.is_empty() {
        policy.fault("clusters", Invalid, "the list is empty; name a cluster, or remove the field");
    }
    for (index, name) in clusters.iter().enumerate() {
        if name.as_str().is_some_and(str::is_empty) {
            policy.fault(&format!("clusters[{index}]"), Required, "");
        }
    }
    true
}

/// Each component has one placement policy at most, and a policy names components that exist.
fn check_components<'a>(
    components: &BTreeSet<&'a str>,
    index: usize,
    policy: &Policy,
    placed: &mut BTreeMap<&'a str, usize>,
    faults: &Faults,
) {
    let path = format!("spec.policies[{index}].properties.components");
    let list = policy.properties["components"].as_array();
    let mut meant = BTreeSet::new();
    for (number, name) in list.into_iter().flatten().enumerate() {
        let Some(name) = name.as_str() else { continue };
        match components.get(name) {
            Some(component) => drop(meant.insert(*component)),
            None => {
                let detail = format!("there is no component {:?}", shortened(name));
                faults.push(FieldError::new(format!("{path}[{number}]"), NotFound, detail));
            }
        }
    }
    let meant = if list.is_none_or(Vec::is_empty) { components } else { &meant };
    for &component in meant {
        if faults.is_full() {
            return;
        }
        if let Some(other) = placed.get(component) {
            let detail = format!("spec.policies[{other}] already places component {:?}", shortened(component));
            faults.push(FieldError::new(&path, Duplicate, detail));
        } else {
            placed.insert(component, index);
        }
    }
}

fn check_labels(labels: &Properties<'_>) {
    labels.check_values("a string", Value::is_string);
    for (key, value) in labels.as_map() {
        let value = value.as_str().map_or(Ok(()), selector::check_value);
        if let Err(detail) = selector::check_key(key).and(value) {
            labels.fault(&shortened(key), Invalid, shortened(&detail));
        }
    }
}

/// A label selector as Kubernetes has it.
pub fn check_selector(selector: &Properties<'_>) {
    selector.allow_only(&["matchExpressions", "matchLabels"]);
    if let Some(labels) = selector.properties("matchLabels") {
        check_labels(&labels);
    }
    for requirement in selector.items("matchExpressions").into_iter().flatten() {
        requirement.allow_only(&["key", "operator", "values"]);
        let key = requirement.required_text("key");
        if !key.is_empty()
            && let Err(detail) = selector::check_key(key)
        {
            requirement.fault("key", Invalid, shortened(&detail));
        }
        requirement.require("operator");
        let operator = requirement.choice("operator", &["DoesNotExist", "Exists", "Gt", "In", "Lt", "NotIn"]);
        let values: Vec<&str> = requirement.texts("values").into_iter().flatten().filter_map(Value::as_str).collect();
        let fault = match operator {
            Some("In" | "NotIn") if values.is_empty() => Some("this operator requires at least one value".to_owned()),
            Some("In" | "NotIn") => values.iter().find_map(|value| selector::check_value(value).err()),
            Some("Exists" | "DoesNotExist") if !values.is_empty() => Some("this operator takes no values".to_owned()),
            Some("Gt" | "Lt") if !matches!(values[..], [bound] if bound.parse::<i64>().is_ok()) => {
                Some("this operator requires one integer".to_owned())
            }
            _ => None,
        };
        if let Some(detail) = fault {
            requirement.fault("values", Invalid, shortened(&detail));
        }
    }
}
