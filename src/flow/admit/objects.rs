//! Objects that an Application contains or renders: a member has to accept each of them, and no two may be the same.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    eligibility::policies::{Policies, Spread},
    kinds::OWN_PREFIX,
    model::{
        Application, Component, FieldError, Grant, GroupVersionKind, ObjectRef,
        object::FieldErrorKind::{Duplicate, Forbidden, Invalid, Required, TooLong, TooMany},
        revision::{Rendered, RenderedObjects},
    },
    render,
};

use super::{
    OBJECT_BYTES_MAX, OBJECTS_MAX,
    manifest::{self, Findings},
    name_fault, scope, shortened,
};

const WRITTEN: &str = "k8s-objects";

/// What is wrong with the objects of `k8s-objects` as they are written, whether or not the Application can be rendered.
pub fn check_written(application: &Application) -> Findings {
    let mut findings = Findings::default();
    written(application).for_each(|(path, object)| manifest::check(object, &path, &mut findings));
    findings
}

/// Objects of `k8s-objects` that are outside the namespace of the Application, and that no grant permits.
pub fn check_scope(application: &Application, grants: &[Grant]) -> impl Iterator<Item = FieldError> {
    written(application)
        .filter_map(|(path, object)| scope::check(&application.metadata.namespace, grants, object, &path))
}

/// The objects of `k8s-objects`, each with its path.
fn written(application: &Application) -> impl Iterator<Item = (String, &Value)> {
    let components = application.spec.components.iter().enumerate().filter(|(_, component)| is_written(component));
    components.flat_map(|(index, component)| {
        let objects = component.properties["objects"].as_array().into_iter().flatten().enumerate();
        objects.map(move |(number, object)| (path_of(index, component, number), object))
    })
}

fn is_written(component: &Component) -> bool {
    render::unversioned(&component.type_) == WRITTEN
}

pub fn check(application: &Application, rendered: &Rendered, faults: &mut Vec<FieldError>) {
    let components = application.spec.components.iter().zip(&rendered.components).enumerate();
    let policies = Policies::read(&application.spec.policies).unwrap_or_default();
    let mut first: BTreeMap<ObjectRef, String> = BTreeMap::new();
    for (index, (component, rendered)) in components {
        for (number, object) in rendered.objects.iter().enumerate() {
            let path = path_of(index, component, number);
            check_object(object, &path, faults);
            faults.extend(manifest::check_selector(object, &path).filter(|_| is_written(component)));
            match is_written(component) {
                // A name that is refused for the component is not refused for its object, too.
                true if name_fault(component).is_none() => check_name(object, &path, faults),
                true => {}
                false => check_rendered(object, &path, faults),
            }
            if ObjectRef::of(object).is_none() && GroupVersionKind::of(object).is_some() && !component.name.is_empty() {
                // Its name is given unless metadata is no map, or the component has none either.
                faults.push(FieldError::new(format!("{path}.metadata"), Invalid, "expected a map"));
            }
            let Some(identity) = identity(object) else { continue };
            if let Some(other) = first.get(&identity) {
                let detail = format!("{} is also an object of {other}", shortened(&identity.to_string()));
                faults.push(FieldError::new(path, Duplicate, detail));
            } else {
                first.insert(identity, path);
            }
        }
        if policies.spread(&rendered.name).1 == Spread::Divided {
            check_divided(index, component, rendered, faults);
        }
    }
    let count: usize = rendered.components.iter().map(|component| component.objects.len()).sum();
    if count > OBJECTS_MAX {
        let detail = format!("{count} objects; at most {OBJECTS_MAX}");
        faults.push(FieldError::new("spec.components", TooMany, detail));
    }
}

/// The path of the object, or of the component that renders it.
fn path_of(index: usize, component: &Component, number: usize) -> String {
    match is_written(component) {
        true => format!("spec.components[{index}].properties.objects[{number}]"),
        false => format!("spec.components[{index}]"),
    }
}

/// The name is the component's where none is written.
fn check_name(object: &Value, path: &str, faults: &mut Vec<FieldError>) {
    if let Err(detail) = manifest::check_name(object)
        && object["metadata"]["name"].is_string()
    {
        faults.push(FieldError::new(format!("{path}.metadata.name"), Invalid, detail));
    }
}

/// Properties that are copied into an object may make one that no member takes: the same port twice.
fn check_rendered(object: &Value, path: &str, faults: &mut Vec<FieldError>) {
    let mut findings = Findings::default();
    manifest::check(object, "", &mut findings);
    let kind = object["kind"].as_str().unwrap_or_default();
    faults.extend(findings.faults.into_iter().map(|fault| {
        let detail =
            format!("the {kind} of this component would be refused: {}", fault.to_string().trim_start_matches('.'));
        FieldError::new(path, Invalid, detail)
    }));
}

fn check_object(object: &Value, path: &str, faults: &mut Vec<FieldError>) {
    let mut fault =
        |field: &str, kind, detail: String| faults.push(FieldError::new(format!("{path}{field}"), kind, detail));
    match GroupVersionKind::of(object) {
        None => fault(".apiVersion", Required, String::new()),
        Some(gvk) if gvk == GroupVersionKind::new("", "v1", "List") => {
            fault(".kind", Invalid, "a List is not an object; write its items here".into());
        }
        Some(_) => {}
    }
    for key in object["metadata"]["labels"].as_object().into_iter().flat_map(|labels| labels.keys()) {
        if key.starts_with(OWN_PREFIX) {
            let detail = format!("labels with the prefix {} are reserved for the agent", OWN_PREFIX);
            fault(&format!(".metadata.labels[{}]", shortened(key)), Forbidden, detail);
        }
    }
    let bytes = object.to_string().len();
    if bytes > OBJECT_BYTES_MAX {
        fault("", TooLong, format!("the object has {bytes} bytes; at most {OBJECT_BYTES_MAX}"));
    }
}

/// The identity of an object for an API server, whatever its version.
fn identity(object: &Value) -> Option<ObjectRef> {
    let mut identity = ObjectRef::of(object)?;
    identity.gvk.version.clear();
    Some(identity)
}

/// With two workloads in one component, it is ambiguous which replicas the total means.
fn check_divided(index: usize, component: &Component, rendered: &RenderedObjects, faults: &mut Vec<FieldError>) {
    let counted = (0..rendered.objects.len()).filter(|&number| render::has_replicas(&rendered.objects[number]));
    for number in counted.skip(1) {
        let detail = "a placement policy divides the replicas of this component, so only one of its objects may \
                      have replicas; move this one to a component of its own";
        faults.push(FieldError::new(path_of(index, component, number), Invalid, detail));
    }
}
