//! The policy `failover`, and the FleetPolicy with its defaults.

use serde_json::Value;

use super::{ordered, rollout, shortened};
use crate::{
    eligibility::policies::Policies,
    failover::owner_of_data,
    model::{
        Application, FieldError,
        failover::{FLEET_POLICY_NAME, FailoverPolicy},
        object::FieldErrorKind::{Forbidden, Invalid, NotFound},
        parse_duration,
    },
    render::properties::{Faults, Properties},
};

/// No cluster counts as lost earlier.
const LOST_SECONDS: u64 = 30;

/// All faults of a FleetPolicy that its schema does not find, in order of their paths.
pub fn admit_fleet_policy(policy: &Value) -> Vec<FieldError> {
    let faults = Faults::default();
    if policy["metadata"]["name"] != FLEET_POLICY_NAME {
        let detail = format!("must be {FLEET_POLICY_NAME:?}: a fleet has one FleetPolicy");
        faults.push(FieldError::new("metadata.name", Invalid, detail));
    }
    Properties::visit(&policy["spec"]["failover"], "spec.failover", &faults, check_values);
    rollout::check_fleet(&policy["spec"]["rollout"], &faults);
    ordered(faults.into_vec())
}

/// The properties of the policy of an Application.
pub fn check(application: &Application, failover: &Properties<'_>) {
    failover.allow_only(&["after", "failback", "fencedComponents", "fencing", "mode", "survive"]);
    failover.choice("failback", &["Automatic", "Manual"]);
    failover.choice("mode", &["Automatic", "Never", "Observe"]);
    let survive = failover.typed("survive", "{any: cluster} or {any: region}", Value::as_object);
    if let Some(survive) = survive.and_then(|_| failover.properties("survive")) {
        survive.allow_only(&["any"]);
        survive.require("any");
        survive.choice("any", &["cluster", "region"]);
    }
    check_values(failover);
    check_fencing(application, failover);
}

fn check_fencing(application: &Application, failover: &Properties<'_>) {
    failover.choice("fencing", &["Required"]);
    if failover.has("fencedComponents") {
        failover.require("fencing");
    }
    for name in failover.texts("fencedComponents").into_iter().flatten().filter_map(Value::as_str) {
        if !has_component(application, name) {
            failover.fault("fencedComponents", NotFound, format!("there is no component {:?}", shortened(name)));
        }
    }
    let policy = FailoverPolicy::of(&application.spec.policies);
    let Ok(policies) = Policies::read(&application.spec.policies) else { return };
    for component in application.spec.components.iter().filter(|component| policy.fences(&component.name)) {
        let name = shortened(&component.name);
        if !policies.has_one_copy(&component.name) {
            let detail = format!(
                "the policies may place {name:?} in several clusters; name one cluster, or use mode Duplicated with the \
                 spread constraint {{by: cluster, maxGroups: 1}}"
            );
            failover.fault("fencing", Forbidden, detail);
        }
        if let Some(kind) = owner_of_data(component) {
            let detail = format!(
                "a fenced copy is stopped by deleting its objects, and deleting the {} of {name:?} may delete data; put \
                 that object into a component that is not in fencedComponents",
                shortened(&kind)
            );
            failover.fault("fencing", Forbidden, detail);
        }
    }
}

/// Refuses an edit that may rename a fenced component: the old one would run until the new one is healthy.
pub fn check_change(old: &Application, new: &Application) -> Option<FieldError> {
    let only_in = |one: &Application, other: &Application| {
        let policy = FailoverPolicy::of(&one.spec.policies);
        let mut names = one.spec.components.iter().map(|component| &component.name);
        names.find(|name| policy.fences(name) && !has_component(other, name)).map(|name| shortened(name))
    };
    let (removed, added) = (only_in(old, new)?, only_in(new, old)?);
    let detail = format!(
        "the fenced components {removed:?} and {added:?} would run at the same time; remove {removed:?} first, and add \
         {added:?} when it has stopped"
    );
    Some(FieldError::new("spec.components", Forbidden, detail))
}

fn has_component(application: &Application, name: &str) -> bool {
    application.spec.components.iter().any(|component| component.name == name)
}

/// What holds for an Application and for the fleet, and no schema can say.
fn check_values(failover: &Properties<'_>) {
    if failover.value("mode").is_some_and(|mode| mode == "Never") && failover.has("survive") {
        let detail =
            "may not be set with mode Never, under which nothing runs elsewhere after a loss: remove one of the two";
        failover.fault("survive", Invalid, detail);
    }
    let after = failover.typed("after", "a time such as 90s or 1h30m", Value::as_str);
    let after = after.map(|after| parse_duration(after).map(|after| after.as_secs()));
    match after {
        Some(Err(why)) => failover.fault("after", Invalid, why),
        Some(Ok(seconds)) if seconds < LOST_SECONDS => {
            failover.fault("after", Invalid, format!("at least {LOST_SECONDS}s: no cluster counts as lost earlier"));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn paths(faults: Vec<FieldError>) -> Vec<String> {
        faults.into_iter().map(|fault| fault.path).collect()
    }

    #[test]
    fn fencing_is_refused_where_it_cannot_hold() {
        let application = |component: &Value, failover: Value, clusters: &[&str]| {
            let policies = json!([{"type": "failover", "properties": failover},
                {"type": "topology", "properties": {"clusters": clusters}}]);
            json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"components": [component], "policies": policies}})
        };
        let worker = |name| json!({"name": name, "type": "worker", "properties": {"image": "db"}});
        let custom = json!({"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "db"}});
        let custom = json!({"name": "db", "type": "k8s-objects", "properties": {"objects": [custom]}});
        let (db, fenced) = (worker("db"), || json!({"fencing": "Required"}));
        let old = application(&db, fenced(), &["eu"]);
        assert_eq!(crate::admit::admit(&application(&db, fenced(), &["us"]), Some(&old), &[]), []);
        for (new, field) in [
            (application(&db, fenced(), &["eu", "us"]), ".fencing"),
            (application(&custom, fenced(), &["eu"]), ".fencing"),
            (application(&db, json!({"fencedComponents": ["db"]}), &["eu"]), ".fencing"),
            (application(&db, json!({"fencing": "Required", "fencedComponents": ["bd"]}), &["eu"]), "Components"),
            (application(&worker("renamed"), fenced(), &["eu"]), "spec.components"),
        ] {
            let found = paths(crate::admit::admit(&new, Some(&old), &[]));
            assert!(matches!(&found[..], [path] if path.ends_with(field)), "{found:?} for {new}");
        }
    }

    #[test]
    fn never_with_survive_is_refused() {
        for (mode, faults) in [("Never", 1), ("Automatic", 0), ("Observe", 0)] {
            let failover = json!({"mode": mode, "survive": {"any": "cluster"}});
            let fleet = json!({"metadata": {"name": "default"}, "spec": {"failover": failover}});
            assert_eq!(paths(admit_fleet_policy(&fleet)), vec!["spec.failover.survive"; faults]);
            let application = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {
                "components": [{"name": "web", "type": "worker", "properties": {"image": "web"}}],
                "policies": [{"type": "failover", "properties": failover}],
            }});
            assert_eq!(
                paths(crate::admit::admit(&application, None, &[])),
                vec!["spec.policies[0].properties.survive"; faults]
            );
        }
    }

    #[test]
    fn a_fleet_has_one_policy_with_a_valid_time() {
        let admit = |name, spec| paths(admit_fleet_policy(&json!({"metadata": {"name": name}, "spec": spec})));
        assert!(admit("default", json!({})).is_empty());
        assert!(admit("default", json!({"failover": {"after": "2m"}})).is_empty());
        assert_eq!(admit("other", json!({"failover": {"after": "3s"}})), ["metadata.name", "spec.failover.after"]);
    }

    #[test]
    fn a_value_of_the_wrong_type_is_refused_with_the_valid_ones() {
        for (field, valid) in [
            ("mode", "Never"),
            ("failback", "Manual"),
            ("fencing", "Required"),
            ("after", "90s"),
            ("survive", "region"),
        ] {
            let application = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {
                "components": [{"name": "web", "type": "worker", "properties": {"image": "web"}}],
                "policies": [{"type": "failover", "properties": {field: false}}],
            }});
            let faults = crate::admit::admit(&application, None, &[]);
            assert!(matches!(&faults[..], [fault] if fault.to_string().contains(valid)), "{faults:?}");
        }
        let faults = crate::kinds::FLEET_POLICY.schema.validate(&json!({"spec": {"failover": {"mode": false}}}), 9);
        assert!(faults.iter().any(|fault| fault.to_string().contains("Never")), "{faults:?}");
    }
}
