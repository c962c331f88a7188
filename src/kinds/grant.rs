//! `hub.hanse.dev/v1alpha1 ClusterGrant`: what Applications may contain beyond their own namespace.

use serde_json::Value;

use super::{
    Backing, Hooks, Kind, NameRule, Scope, Status, Verb, age,
    cluster::{GROUP, VERSION, text_column},
    is_system_namespace, metadata, name,
    schema::{Format, Schema},
};
use crate::model::{
    FieldError, Grant, GroupVersionKind,
    grant::is_cluster_scoped,
    object::FieldErrorKind::{Forbidden, Invalid},
};

/// Items of one list.
const ITEMS_MAX: usize = 256;

pub fn cluster_grant() -> Kind {
    Kind {
        gvk: GroupVersionKind::new(GROUP, VERSION, "ClusterGrant"),
        plural: "clustergrants".into(),
        singular: "clustergrant".into(),
        short_names: vec![],
        categories: vec!["hanse".into()],
        scope: Scope::Cluster,
        backing: Backing::Store,
        verbs: Verb::ALL.into(),
        refusals: vec![],
        status: Status::None,
        schema: metadata::root([("spec", spec())]).required(["spec"]).describe(
            "Permits Applications to contain cluster-scoped objects, RBAC objects, or objects of other namespaces. The \
             RBAC rules of each member cluster must permit them too.",
        ),
        columns: vec![
            name(),
            text_column("Namespaces", 0, "Namespaces that get the grant.", |grant| cell(&Grant::of(grant).namespaces)),
            text_column("Kinds", 0, "Permitted kinds.", |grant| {
                cell(&Grant::of(grant).kinds.into_iter().map(|granted| granted.kind).collect::<Vec<_>>())
            }),
            text_column("Targets", 0, "Permitted other namespaces.", |grant| cell(&Grant::of(grant).target_namespaces)),
            age(),
        ],
        selectable: vec![],
        name: NameRule::Subdomain,
        hub_finalizer: None,
        holds_objects: false,
        keeps_namespace: false,
        collection_deletion_max: None,
        hooks: Hooks { check: without_effect, ..Hooks::default() },
    }
}

fn cell(names: &[String]) -> Value {
    if names.is_empty() { Value::Null } else { names.join(",").into() }
}

fn spec() -> Schema {
    let namespaces = || Schema::array(Schema::string().format(Format::DnsLabel)).length_max(ITEMS_MAX);
    let kind = Schema::object([
        ("group", Schema::string().describe("API group, without a version. Empty for the core group.")),
        ("kind", Schema::string().describe("As in a manifest, for example ClusterRole.")),
    ]);
    let kinds = Schema::array(kind.required(["kind"])).length_max(ITEMS_MAX);
    Schema::object([
        ("namespaces", namespaces().length_min(1).describe("Namespaces of the hub whose Applications get the grant.")),
        ("kinds", kinds.describe("Cluster-scoped and RBAC kinds that the Applications may contain.")),
        ("targetNamespaces", namespaces().describe("Other namespaces that the Applications may create and write to.")),
    ])
    .required(["namespaces"])
}

/// Entries that would permit nothing.
fn without_effect(object: &Value, _: Option<&Value>) -> Vec<FieldError> {
    let grant = Grant::of(object);
    let mut faults = Vec::new();
    for (index, granted) in grant.kinds.iter().enumerate() {
        let mut invalid = |field: &str, detail: &str| {
            faults.push(FieldError::new(format!("spec.kinds[{index}].{field}"), Invalid, detail));
        };
        if granted.group.contains(['/', '*']) || granted.group == "v1" {
            invalid("group", "expected one API group without a version, such as rbac.authorization.k8s.io");
        }
        if !granted.kind.starts_with(|first: char| first.is_ascii_uppercase()) {
            invalid("kind", "expected one kind as in a manifest, such as ClusterRole");
        }
        if granted.group.is_empty() && granted.kind == "Namespace" {
            invalid("kind", "list the names of the namespaces in spec.targetNamespaces instead");
        } else if granted.group.is_empty() && !is_cluster_scoped("", &granted.kind) {
            invalid("group", "the core group has no such cluster-scoped kind; name its group, such as storage.k8s.io");
        }
    }
    for (index, _) in grant.target_namespaces.iter().enumerate().filter(|(_, name)| is_system_namespace(name)) {
        let path = format!("spec.targetNamespaces[{index}]");
        faults.push(FieldError::new(path, Forbidden, "Applications cannot write to system namespaces"));
    }
    faults
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn entries_that_would_permit_nothing_are_refused() {
        let kinds = json!([
            {"group": "storage.k8s.io", "kind": "StorageClass"},
            {"group": "storage.k8s.io/v1", "kind": "storageclasses"},
            {"kind": "Namespace"},
            {"kind": "StorageClass"},
            {"kind": "PersistentVolume"},
        ]);
        let grant = json!({"spec": {"kinds": kinds, "targetNamespaces": ["metrics", "hanse-system"]}});
        let paths: Vec<String> = without_effect(&grant, None).into_iter().map(|fault| fault.path).collect();
        assert_eq!(
            paths,
            [
                "spec.kinds[1].group",
                "spec.kinds[1].kind",
                "spec.kinds[2].kind",
                "spec.kinds[3].group",
                "spec.targetNamespaces[1]"
            ]
        );
    }
}
