//! References from pods to objects of other components in the same Application: ConfigMaps, Secrets, ServiceAccounts
//! and claims.
//!
//! A pod does not start without such an object, so a component that contains one follows the components that reference
//! it (`flow::schedule`). Objects that no component contains have to exist in the member; if they do not, the member
//! reports that in its own words.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::demand::pod_spec;
use crate::model::{GroupVersionKind, ObjectName, ObjectRef, revision::RenderedObjects, text::WORD_BYTES_MAX};

/// Kind, namespace and name of an object of the core group.
type Name = (&'static str, String, String);

const KINDS: [&str; 4] = ["ConfigMap", "PersistentVolumeClaim", "Secret", "ServiceAccount"];

/// Sets for every component which others it references, in order of names.
pub fn resolve(components: &mut [RenderedObjects]) {
    let mut bringers: BTreeMap<Name, BTreeSet<&str>> = BTreeMap::new();
    for component in components.iter() {
        for object in component.objects.iter().filter_map(ObjectRef::of) {
            let kind = KINDS.into_iter().find(|kind| *kind == object.gvk.kind && object.gvk.group.is_empty());
            let Some(kind) = kind else { continue };
            let name = (kind, object.name.namespace, object.name.name);
            bringers.entry(name).or_default().insert(&component.name);
        }
    }
    let named = |component: &RenderedObjects| -> Vec<String> {
        let names: BTreeSet<Name> = component.objects.iter().flat_map(named_by).collect();
        let others: BTreeSet<&str> = names.iter().filter_map(|name| bringers.get(name)).flatten().copied().collect();
        others.into_iter().filter(|other| *other != component.name).map(str::to_owned).collect()
    };
    let references: Vec<Vec<String>> = components.iter().map(named).collect();
    for (component, references) in components.iter_mut().zip(references) {
        component.references = references;
    }
}

/// Whether the pods of an object reference another one, without which they do not start.
pub fn pods_name(object: &Value, other: &ObjectRef) -> bool {
    let is_it = |(kind, namespace, name): &Name| {
        other.gvk.group.is_empty()
            && *kind == other.gvk.kind
            && *namespace == other.name.namespace
            && *name == other.name.name
    };
    named_by(object).iter().any(is_it)
}

/// PersistentVolumeClaims that the pods of an object use.
pub fn claims_of(object: &Value) -> Vec<String> {
    let claims = named_by(object).into_iter().filter(|(kind, ..)| *kind == "PersistentVolumeClaim");
    claims.map(|(_, _, name)| name).collect()
}

/// Objects without which this one does not work: what its pods reference, unless that is optional, and its storage,
/// ingress, priority and runtime classes. Objects that Kubernetes creates in every namespace are left out.
pub fn needs(object: &Value) -> BTreeSet<ObjectRef> {
    let is_given =
        |kind, name: &str| matches!((kind, name), ("ServiceAccount", "default") | ("ConfigMap", "kube-root-ca.crt"));
    let mut needs = BTreeSet::new();
    let mut need = |group: &str, kind: &str, namespace: &str, name: &str| {
        // No object has a longer name; the dry run refuses the reference.
        if (1..=WORD_BYTES_MAX).contains(&name.len()) {
            needs.insert(ObjectRef {
                gvk: GroupVersionKind::new(group, "v1", kind),
                name: ObjectName::new(namespace, name),
            });
        }
    };
    for ((kind, namespace, name), is_optional) in references(object) {
        if !is_optional && !is_given(kind, &name) {
            need("", kind, &namespace, &name);
        }
    }
    let (spec, pod) = (&object["spec"], pod_spec(object).unwrap_or(&Value::Null));
    let mut class = |group, kind, name: &Value| need(group, kind, "", name.as_str().unwrap_or_default());
    class("networking.k8s.io", "IngressClass", &spec["ingressClassName"]);
    class("scheduling.k8s.io", "PriorityClass", &pod["priorityClassName"]);
    class("node.k8s.io", "RuntimeClass", &pod["runtimeClassName"]);
    let ephemeral = items(pod, "volumes").map(|volume| &volume["ephemeral"]["volumeClaimTemplate"]);
    for claim in ephemeral.chain(items(spec, "volumeClaimTemplates")).chain([object]) {
        class("storage.k8s.io", "StorageClass", &claim["spec"]["storageClassName"]);
    }
    needs
}

/// Includes optional references: an object that the Application contains is meant to exist.
fn named_by(object: &Value) -> BTreeSet<Name> {
    references(object).into_iter().map(|(name, _)| name).collect()
}

/// Every reference of the pods, and whether it is optional.
fn references(object: &Value) -> Vec<(Name, bool)> {
    let Some(spec) = pod_spec(object) else { return Vec::new() };
    let namespace = object.pointer("/metadata/namespace").and_then(Value::as_str).unwrap_or_default();
    let mut names = Vec::new();
    let mut note = |kind: &'static str, reference: &Value, field: &str| {
        if let Some(name) = reference[field].as_str() {
            names.push(((kind, namespace.to_owned(), name.to_owned()), reference["optional"] == true));
        }
    };
    let account = if spec.get("serviceAccountName").is_some() { "serviceAccountName" } else { "serviceAccount" };
    note("ServiceAccount", spec, account);
    for secret in items(spec, "imagePullSecrets") {
        note("Secret", secret, "name");
    }
    for container in ["initContainers", "containers"].into_iter().flat_map(|list| items(spec, list)) {
        for source in items(container, "envFrom") {
            note("ConfigMap", &source["configMapRef"], "name");
            note("Secret", &source["secretRef"], "name");
        }
        for variable in items(container, "env") {
            note("ConfigMap", &variable["valueFrom"]["configMapKeyRef"], "name");
            note("Secret", &variable["valueFrom"]["secretKeyRef"], "name");
        }
    }
    for volume in items(spec, "volumes") {
        note("ConfigMap", &volume["configMap"], "name");
        note("Secret", &volume["secret"], "secretName");
        note("PersistentVolumeClaim", &volume["persistentVolumeClaim"], "claimName");
        for source in items(&volume["projected"], "sources") {
            note("ConfigMap", &source["configMap"], "name");
            note("Secret", &source["secret"], "name");
        }
    }
    names
}

fn items<'v>(of: &'v Value, list: &str) -> impl Iterator<Item = &'v Value> {
    of.get(list).and_then(Value::as_array).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn component(name: &str, objects: Vec<Value>) -> RenderedObjects {
        RenderedObjects { name: name.into(), objects, ..RenderedObjects::default() }
    }

    fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": spec})
    }

    #[test]
    fn every_way_to_name_an_object_is_a_reference() {
        let ways = [
            ("ServiceAccount", json!({"serviceAccountName": "it"})),
            ("ServiceAccount", json!({"serviceAccount": "it"})),
            ("Secret", json!({"imagePullSecrets": [{"name": "it"}]})),
            ("ConfigMap", json!({"containers": [{"envFrom": [{"configMapRef": {"name": "it"}}]}]})),
            ("Secret", json!({"initContainers": [{"envFrom": [{"secretRef": {"name": "it"}}]}]})),
            ("ConfigMap", json!({"containers": [{"env": [{"valueFrom": {"configMapKeyRef": {"name": "it"}}}]}]})),
            ("Secret", json!({"containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "it"}}}]}]})),
            ("ConfigMap", json!({"volumes": [{"configMap": {"name": "it"}}]})),
            ("Secret", json!({"volumes": [{"secret": {"secretName": "it"}}]})),
            ("PersistentVolumeClaim", json!({"volumes": [{"persistentVolumeClaim": {"claimName": "it"}}]})),
            ("ConfigMap", json!({"volumes": [{"projected": {"sources": [{"configMap": {"name": "it"}}]}}]})),
            ("Secret", json!({"volumes": [{"projected": {"sources": [{"secret": {"name": "it"}}]}}]})),
        ];
        for (kind, spec) in ways {
            let brought = |name: &str| component("brings", vec![object("v1", kind, name, json!({}))]);
            let deployment = object("apps/v1", "Deployment", "web", json!({"template": {"spec": spec}}));
            let mut components = [component("web", vec![deployment]), brought("it")];
            resolve(&mut components);
            assert_eq!(components[0].references, ["brings"], "{kind} by {spec}");
            components[1] = brought("other");
            resolve(&mut components);
            assert!(components[0].references.is_empty(), "{kind} by {spec}");
        }
    }

    #[test]
    fn an_object_needs_its_classes_and_all_references_that_are_not_optional() {
        let claim = |class: &str| json!({"spec": {"storageClassName": class}});
        let pod = json!({
            "serviceAccountName": "default", "priorityClassName": "high", "runtimeClassName": "kata",
            "containers": [{"envFrom": [{"secretRef": {"name": "db"}}, {"secretRef": {"name": "x", "optional": true}}]}],
            "volumes": [{"ephemeral": {"volumeClaimTemplate": claim("local")}}],
        });
        let stateful = json!({"template": {"spec": pod}, "volumeClaimTemplates": [claim("ssd"), claim("")]});
        let named = |object| needs(&object).iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        assert_eq!(
            named(object("apps/v1", "StatefulSet", "db", stateful)),
            "Secret shop/db, RuntimeClass kata, PriorityClass high, StorageClass local, StorageClass ssd"
        );
        let ingress = object("networking.k8s.io/v1", "Ingress", "web", json!({"ingressClassName": "nginx"}));
        assert_eq!(named(ingress), "IngressClass nginx");
    }

    #[test]
    fn only_what_another_component_brings_into_the_same_namespace_counts() {
        let pod = object("v1", "Pod", "web", json!({"volumes": [{"configMap": {"name": "it"}}]}));
        let mut elsewhere = object("v1", "ConfigMap", "it", json!({}));
        elsewhere["metadata"]["namespace"] = "other".into();
        let config = object("v1", "ConfigMap", "it", json!({}));
        let mut components = [component("web", vec![pod.clone(), config]), component("far", vec![elsewhere])];
        resolve(&mut components);
        assert!(components.iter().all(|component| component.references.is_empty()));
        let own = object("example.com/v1", "ConfigMap", "it", json!({}));
        let mut components = [component("web", vec![pod]), component("own", vec![own])];
        resolve(&mut components);
        assert!(components[0].references.is_empty(), "a kind of the same name in another group");
    }
}
