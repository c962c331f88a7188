//! Objects that an Application may contain only with a grant of the platform. By default its permissions in a member end at
//! its namespace, so every member would refuse them (decision 28).
//!
//! Custom kinds within the namespace pass here, and each member decides about them.

use serde_json::Value;

use crate::{
    kinds::is_system_namespace,
    model::{FieldError, Grant, GroupVersionKind, grant::is_cluster_scoped, object::FieldErrorKind::Forbidden},
};

use super::shortened;

const RBAC: &str = "rbac.authorization.k8s.io";

/// The Application is in `own`; an Application from a file may have no namespace yet. The object stands at `path`.
pub fn check(own: &str, grants: &[Grant], object: &Value, path: &str) -> Option<FieldError> {
    let gvk = GroupVersionKind::of(object)?;
    let GroupVersionKind { group, kind, .. } = &gvk;
    let granted = || grants.iter().filter(|grant| grant.applies_to(own));
    let forbidden = |field: &str, detail: String| Some(FieldError::new(format!("{path}{field}"), Forbidden, detail));
    if (group == RBAC || is_cluster_scoped(group, kind)) && !granted().any(|grant| grant.permits_kind(&gvk)) {
        let why = if group == RBAC { "gives permissions" } else { "belongs to the whole cluster" };
        let kind = shortened(kind);
        let detail = format!(
            "a {kind} {why}; have the platform apply this {kind} in each member, or list {{group: {group:?}, kind: {kind}}} \
             in spec.kinds of a ClusterGrant for the namespace of the Application"
        );
        return forbidden("", detail);
    }
    let is_namespace = group.is_empty() && kind == "Namespace";
    let target = object["metadata"][if is_namespace { "name" } else { "namespace" }].as_str().unwrap_or_default();
    if is_namespace && target == own {
        return forbidden("", format!("leave it out: hanse makes namespace {own:?} in each member"));
    }
    let is_own = !is_namespace && (target.is_empty() || own.is_empty() || target == own);
    if is_own || granted().any(|grant| grant.permits_namespace(target)) {
        return None;
    }
    let way_out = match is_system_namespace(target) {
        true => "system namespaces cannot be granted".to_owned(),
        false => format!(
            "put the Application into namespace {:?}, which hanse then makes in each member, or have the platform list \
             that namespace in spec.targetNamespaces of a ClusterGrant",
            shortened(target)
        ),
    };
    match is_namespace {
        true => forbidden("", format!("an Application cannot bring a Namespace; {way_out}")),
        false => forbidden(
            ".metadata.namespace",
            format!("an Application may write in its own namespace only, which is {own:?}; {way_out}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn told(api_version: &str, kind: &str, metadata: Value) -> String {
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata});
        check("shop", &[], &object, "objects[0]").map(|fault| fault.to_string()).unwrap_or_default()
    }

    #[test]
    fn what_is_outside_the_namespace_is_refused_with_the_way_out() {
        for (api_version, kind, metadata, path, way_out) in [
            ("v1", "Namespace", json!({"name": "metrics"}), "", "put the Application into namespace \"metrics\""),
            ("v1", "Namespace", json!({"name": "shop"}), "", "leave it out"),
            (
                "apps/v1",
                "Deployment",
                json!({"namespace": "metrics"}),
                ".metadata.namespace",
                "into namespace \"metrics\"",
            ),
            ("rbac.authorization.k8s.io/v1", "Role", json!({}), "", "have the platform apply this Role"),
            ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", json!({}), "", "have the platform apply"),
            ("apiextensions.k8s.io/v1", "CustomResourceDefinition", json!({}), "", "have the platform apply"),
            ("storage.k8s.io/v1", "StorageClass", json!({"name": "fast"}), "", "have the platform apply"),
        ] {
            let told = told(api_version, kind, metadata);
            assert!(told.starts_with(&format!("objects[0]{path}: Forbidden: ")) && told.contains(way_out), "{told}");
        }
    }

    #[test]
    fn a_grant_permits_what_it_names_to_the_namespaces_that_it_names() {
        let grants = [
            Grant::of(&json!({"spec": {"namespaces": ["ops"], "kinds": [{"group": RBAC, "kind": "Role"}]}})),
            Grant::of(&json!({"spec": {"namespaces": ["ops"], "targetNamespaces": ["metrics", "ops"]}})),
        ];
        let rbac = "rbac.authorization.k8s.io/v1";
        for (api_version, kind, metadata, passes) in [
            (rbac, "Role", json!({}), true),
            (rbac, "Role", json!({"namespace": "metrics"}), true),
            (rbac, "Role", json!({"namespace": "bank"}), false),
            (rbac, "RoleBinding", json!({"namespace": "metrics"}), false),
            ("v1", "ConfigMap", json!({"namespace": "metrics"}), true),
            ("v1", "Namespace", json!({"name": "metrics"}), true),
            ("v1", "Namespace", json!({"name": "bank", "namespace": "metrics"}), false),
            ("v1", "Namespace", json!({"name": "ops"}), false),
            ("v1", "Namespace", json!({}), false),
        ] {
            let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata});
            assert_eq!(check("ops", &grants, &object, "").is_none(), passes, "{object}");
            assert!(check("shop", &grants, &object, "").is_some(), "{object}");
        }
    }

    #[test]
    fn what_is_inside_the_namespace_passes() {
        for (api_version, kind, metadata) in [
            ("apps/v1", "Deployment", json!({"namespace": "shop"})),
            ("apps/v1", "Deployment", json!({})),
            ("networking.k8s.io/v1", "Ingress", json!({})),
            ("storage.k8s.io/v1", "CSIStorageCapacity", json!({})),
            ("example.com/v1", "Namespace", json!({"name": "x"})),
        ] {
            assert_eq!(told(api_version, kind, metadata), "");
        }
        let elsewhere = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "metrics"}});
        assert_eq!(check("", &[], &elsewhere, "objects[0]"), None, "the namespace of the Application is not known");
    }
}
