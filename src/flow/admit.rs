//! Admit: all faults of an Application, at once, before it is stored.
//!
//! Owns: what an Application may contain. Must never: stop at the first fault, change what was written, or accept a field
//! that would be ignored: such a field is refused in words.
//!
//! Where KubeVela accepts an Application and hanse does not, the Application could never run as it is written: an object
//! without an apiVersion, two objects of one name, a name that cannot be a label, an object that every member refuses.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::{
    kinds::{is_system_namespace, strict::Finding},
    model::{
        Application, Component, FieldError, Grant,
        object::FieldErrorKind::{self, Duplicate, Forbidden, Invalid, Required, TooLong, TooMany, TypeInvalid},
        selector,
    },
};

use super::render::{ignored, render, unversioned};

mod binding;
mod clusters;
mod failover;
mod manifest;
mod modes;
mod objects;
mod placement;
mod policies;
mod profiles;
mod rollout;
mod scope;
#[cfg(test)]
mod tests;

pub use self::{
    binding::{Asked, admit_binding},
    clusters::{empty_wave, named_clusters, selecting_waves, unknown_cluster},
    failover::admit_fleet_policy,
    profiles::admit_profile,
};

/// Faults that one answer lists.
pub const FAULTS_MAX: usize = 100;
/// The limit of the protocol for one work.
pub const COMPONENTS_MAX: usize = 1_000;
/// Each may be about every component.
pub const POLICIES_MAX: usize = 1_000;
pub const OBJECTS_MAX: usize = 5_000;
/// One rendered object. It is stored in one transaction, whose bound of 1 MiB leaves room for the rest of it.
pub const OBJECT_BYTES_MAX: usize = 1_000_000;

/// All faults in order of their paths; empty if the Application is valid. The schema of the kind (unknown fields,
/// types) is checked before. `old` is the Application that it replaces; `grants` are those of all namespaces.
pub fn admit(application: &Value, old: Option<&Value>, grants: &[Grant]) -> Vec<FieldError> {
    let mut all = wrong(application, grants);
    all.extend(unsupported(application));
    let typed = |application: &Value| serde_json::from_value::<Application>(application.clone()).ok();
    if let Some((old, new)) = old.and_then(typed).zip(typed(application)) {
        // The meaning of a policy that cannot be read is unknown.
        if !all.iter().any(|fault| fault.path.starts_with("spec.policies")) {
            modes::check_change(&old, &new, &mut all);
            all.extend(failover::check_change(&old, &new));
        }
    }
    ordered(all)
}

/// Whether the Application contains objects that [`admit`] refuses without a grant.
pub fn needs_grant(application: &Value) -> bool {
    Application::deserialize(application)
        .is_ok_and(|application| objects::check_scope(&application, &[]).next().is_some())
}

/// Warnings about what a member may refuse: fields that only a newer Kubernetes may have. And properties without
/// effect.
pub fn warnings(application: &Value) -> Vec<Finding> {
    let application = serde_json::from_value::<Application>(application.clone());
    let told = |application: Application| {
        let written = objects::check_written(&application).warnings;
        written.into_iter().chain(ignored(&application)).chain(rollout::unused_gates(&application)).collect()
    };
    let found = application.map(told).unwrap_or_default();
    ordered(found).into_iter().map(|warning| Finding::new(format!("{}: {}", warning.path, warning.detail))).collect()
}

fn wrong(application: &Value, grants: &[Grant]) -> Vec<FieldError> {
    // Otherwise a list would be read as a map without fields.
    if !application.is_object() {
        return vec![FieldError::new("spec", Required, "")];
    }
    let application: Application = match serde_json::from_value(application.clone()) {
        Ok(application) => application,
        Err(error) => return vec![FieldError::new("spec", TypeInvalid, error.to_string())],
    };
    let mut faults = too_many(&application);
    if !faults.is_empty() {
        // Checking an unlimited number of them would take unlimited time.
        return faults;
    }
    check_application_name(&application, &mut faults);
    check_component_names(&application.spec.components, &mut faults);
    policies::check(&application, &mut faults);
    match render(&application, "") {
        Ok(rendered) => {
            objects::check(&application, &rendered, &mut faults);
            modes::check_totals(&application, &rendered, &mut faults);
        }
        Err(more) => faults.extend(more),
    }
    // A field with a fault from rendering gets no second one.
    let told: BTreeSet<String> = faults.iter().map(|fault| fault.path.clone()).collect();
    let written = objects::check_scope(&application, grants).chain(objects::check_written(&application).faults);
    faults.extend(written.filter(|fault| !told.contains(&fault.path)));
    faults
}

fn too_many(application: &Application) -> Vec<FieldError> {
    let spec = &application.spec;
    let lists = [
        ("spec.components", spec.components.len(), COMPONENTS_MAX),
        ("spec.policies", spec.policies.len(), POLICIES_MAX),
    ];
    let fault = |(path, count, most)| FieldError::new(path, TooMany, format!("{count}; at most {most}"));
    lists.into_iter().filter(|(_, count, most)| count > most).map(fault).collect()
}

/// Fields that this version of the hub would ignore.
fn unsupported(application: &Value) -> Vec<FieldError> {
    let spec = &application["spec"];
    let mut faults = Vec::new();
    let mut refuse = |value: &Value, path: String, detail: &str| {
        let says_nothing = match value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(map) => map.is_empty(),
            Value::Bool(_) | Value::Number(_) => false,
        };
        if !says_nothing {
            faults.push(FieldError::new(path, Forbidden, detail));
        }
    };
    for (index, component) in spec["components"].as_array().into_iter().flatten().enumerate() {
        for (field, detail) in [
            ("dependsOn", "an order between components is not supported yet; all components are applied at once"),
            ("inputs", "passing values between components is not supported yet"),
            ("outputs", "passing values between components is not supported yet"),
            ("externalRevision", "revisions of single components are not supported yet"),
            ("scopes", "scopes are not supported; KubeVela ignores them, too"),
        ] {
            refuse(&component[field], format!("spec.components[{index}].{field}"), detail);
        }
    }
    let workflow = &spec["workflow"];
    refuse(
        &workflow["steps"],
        "spec.workflow.steps".into(),
        "workflow steps are not supported yet; leave the workflow out",
    );
    refuse(&workflow["ref"], "spec.workflow.ref".into(), "workflows are not supported yet; leave the workflow out");
    faults
}

/// The name is a label of every object, so it must be a label value. The namespace is that of the objects.
fn check_application_name(application: &Application, faults: &mut Vec<FieldError>) {
    let namespace = &application.metadata.namespace;
    if is_system_namespace(namespace) {
        let detail =
            format!("{namespace:?} belongs to the system, and no member runs Applications there; choose another");
        faults.push(FieldError::new("metadata.namespace", Forbidden, detail));
    }
    let name = &application.metadata.name;
    if let Err(detail) = selector::check_value(name) {
        let detail = format!("{} (it becomes the label app.oam.dev/name of every object)", shortened(&detail));
        faults.push(FieldError::new("metadata.name", Invalid, detail));
    }
}

fn check_component_names(components: &[Component], faults: &mut Vec<FieldError>) {
    let mut first: BTreeMap<&str, usize> = BTreeMap::new();
    for (index, component) in components.iter().enumerate() {
        let path = format!("spec.components[{index}].name");
        let name = component.name.as_str();
        if name.is_empty() {
            faults.push(FieldError::new(path, Required, ""));
            continue;
        }
        if let Some(fault) = name_fault(component) {
            faults.push(FieldError::new(&path, fault.0, fault.1));
        }
        match first.get(name) {
            Some(other) => {
                let detail = format!("{:?} is also the name of spec.components[{other}]", shortened(name));
                faults.push(FieldError::new(path, Duplicate, detail));
            }
            None => drop(first.insert(name, index)),
        }
    }
}

/// A component's name is a label of its objects, and of webservice and worker it names a container.
fn name_fault(component: &Component) -> Option<(FieldErrorKind, String)> {
    let name = component.name.as_str();
    if name.len() > NAME_BYTES_MAX {
        return Some((TooLong, format!("{} bytes; at most {NAME_BYTES_MAX}", name.len())));
    }
    let runs_a_container = matches!(unversioned(&component.type_), "webservice" | "worker");
    if runs_a_container && !is_dns_label(name) {
        let detail = format!(
            "{name:?} must consist of lower case letters, digits and '-', and begin and end with a letter or digit"
        );
        return Some((Invalid, detail));
    }
    let as_label = selector::check_value(name).err()?;
    Some((Invalid, format!("{as_label} (it becomes the label app.oam.dev/component of its objects)")))
}

/// Kubernetes' bound on label values and on names of containers.
const NAME_BYTES_MAX: usize = 63;

/// RFC 1123, as Kubernetes reads it.
fn is_dns_label(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    name.chars().all(allowed) && !name.starts_with('-') && !name.ends_with('-')
}

/// A shortened text for errors: user input can have any length.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(80) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// In order of paths, `[2]` before `[10]`; the last entry counts those that are left out.
fn ordered(mut faults: Vec<FieldError>) -> Vec<FieldError> {
    faults.sort_by_cached_key(|fault| (order(&fault.path), fault.clone()));
    faults.dedup();
    let more = faults.len().saturating_sub(FAULTS_MAX);
    if more > 0 {
        faults.truncate(FAULTS_MAX - 1);
        faults.push(FieldError::new("spec", TooMany, format!("{} more faults are not shown", more + 1)));
    }
    faults
}

/// The path with its numbers in one width.
fn order(path: &str) -> String {
    let mut order = String::with_capacity(path.len() + 16);
    for (index, part) in path.split('[').enumerate() {
        let digits = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len());
        let width = if index > 0 && digits > 0 { 9usize.saturating_sub(digits) } else { 0 };
        order.push('[');
        order.extend(std::iter::repeat_n('0', width));
        order.push_str(part);
    }
    order
}
