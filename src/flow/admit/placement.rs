//! The `placement` policy: all its faults, including what could not be carried out.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    policies::{check_clusters, check_selector},
    shortened,
};
use crate::{
    eligibility::expression::Expression,
    kinds::schema::check_subdomain,
    model::{
        object::FieldErrorKind::{Duplicate, Forbidden, Invalid, NotSupported, Required, TooMany},
        selector,
    },
    render::properties::Properties,
};

/// Items of one list in a policy.
const ITEMS_MAX: usize = 100;
const CONSTRAINTS_MAX: usize = 4;
/// Limit for weights, and for factors of values that clusters have.
const WEIGHT_MAX: i64 = 1_000_000;
const COUNT_MAX: i64 = u32::MAX as i64;

/// Least time between two periodic rebalances: moved replicas have to be healthy, and visible in sketches, well before
/// the next one.
const PERIOD_SECONDS_MIN: i64 = 60;

/// Fields for divided totals only.
const OF_DIVIDED: [&str; 6] = ["division", "limits", "maxMoves", "preferences", "rebalance", "weights"];

pub fn check(placement: &Properties<'_>) {
    placement.allow_only(&[
        "affinity",
        "allOrNothing",
        "clusterSelector",
        "clusters",
        "components",
        "division",
        "expression",
        "groups",
        "limits",
        "maxMoves",
        "mode",
        "preferences",
        "priorityClassName",
        "profile",
        "rebalance",
        "spreadConstraints",
        "tolerations",
        "total",
        "weights",
    ]);
    if placement.has("mode") {
        placement.choice("mode", &["Divided", "Duplicated"]);
    } else {
        let detail = "Divided: the number of replicas is a total for all clusters; Duplicated: it is the number in each \
             cluster";
        placement.fault("mode", Required, detail);
    }
    if mode_of(placement) == Some("Duplicated") {
        for name in OF_DIVIDED.into_iter().filter(|name| placement.has(name)) {
            placement.fault(
                name,
                Forbidden,
                "not with mode Duplicated, where each cluster runs the full number of \
                                              replicas",
            );
        }
    }
    check_clusters(placement);
    placement.texts("components");
    placement.flag("allOrNothing");
    number(placement, "total", 0);
    number(placement, "maxMoves", 0);
    if let Some(selector) = placement.properties("clusterSelector") {
        check_selector(&selector);
    }
    if let Some(Err(detail)) = placement.text("expression").map(Expression::read) {
        placement.fault("expression", Invalid, shortened(&detail));
    }
    if let Some(Err(detail)) = placement.text("profile").map(check_subdomain) {
        placement.fault("profile", Invalid, shortened(&detail));
    }
    if let Some(Err(detail)) = placement.text("priorityClassName").map(check_subdomain) {
        placement.fault("priorityClassName", Invalid, shortened(&detail));
    }
    items(placement, "groups", ITEMS_MAX).iter().for_each(|group| {
        group.allow_only(&["clusterSelector", "clusters", "name"]);
        group.text("name");
        check_target(group);
    });
    items(placement, "tolerations", ITEMS_MAX).iter().for_each(check_toleration);
    if let Some(affinity) = placement.properties("affinity") {
        check_affinity(&affinity);
    }
    if let Some(rebalance) = placement.properties("rebalance") {
        rebalance.allow_only(&["cost", "periodSeconds"]);
        number(&rebalance, "cost", 0);
        number(&rebalance, "periodSeconds", PERIOD_SECONDS_MIN);
    }
    check_spread(placement);
    check_division(placement);
    items(placement, "limits", ITEMS_MAX).iter().for_each(check_limit);
    for preference in items(placement, "preferences", ITEMS_MAX) {
        preference.allow_only(&["by", "order", "weight"]);
        preference.required_text("by");
        preference.require("order");
        preference.choice("order", &["Highest", "Lowest"]);
        number_up_to(&preference, "weight", 1, WEIGHT_MAX);
    }
}

fn mode_of<'p>(placement: &'p Properties<'_>) -> Option<&'p str> {
    placement.as_map().get("mode").and_then(Value::as_str)
}

/// The clusters that an item applies to. Without a selection it would apply to none, or to all, by accident.
fn check_target(item: &Properties<'_>) {
    let by_name = check_clusters(item);
    if let Some(selector) = item.properties("clusterSelector") {
        check_selector(&selector);
    }
    if !by_name && !item.has("clusterSelector") {
        item.fault("clusters", Required, "name clusters, or select them by clusterSelector ({} selects all)");
    }
}

fn check_toleration(toleration: &Properties<'_>) {
    toleration.allow_only(&["effect", "key", "operator", "tolerationSeconds", "value"]);
    let key = toleration.text("key").unwrap_or_default();
    let operator = toleration.choice("operator", &["Equal", "Exists"]).unwrap_or("Equal");
    let effect = toleration.choice("effect", &["NoExecute", "NoSchedule", "PreferNoSchedule"]);
    if !key.is_empty()
        && let Err(detail) = selector::check_key(key)
    {
        toleration.fault("key", Invalid, shortened(&detail));
    }
    if key.is_empty() && operator != "Exists" {
        toleration.fault("key", Required, "required, except with operator Exists");
    }
    let value = toleration.text("value").unwrap_or_default();
    if operator == "Exists" && !value.is_empty() {
        toleration.fault("value", Forbidden, "operator Exists takes no value");
    }
    if let Err(detail) = selector::check_value(value) {
        toleration.fault("value", Invalid, shortened(&detail));
    }
    number(toleration, "tolerationSeconds", 0);
    if toleration.has("tolerationSeconds") && effect != Some("NoExecute") {
        toleration.fault("effect", Invalid, "must be NoExecute if tolerationSeconds is set");
    }
}

/// Each term selects Applications, and no term is in both `with` and `apart`.
fn check_affinity(affinity: &Properties<'_>) {
    affinity.allow_only(&["apart", "with"]);
    if !affinity.has("apart") && !affinity.has("with") {
        affinity.fault("with", Required, "affinity needs with, apart or both");
    }
    let mut seen: Vec<(&str, Value)> = Vec::new();
    for list in ["with", "apart"] {
        for term in items(affinity, list, ITEMS_MAX) {
            term.allow_only(&["application", "selector", "topology"]);
            if term.text("application") == Some("") {
                term.fault("application", Required, "");
            }
            if let Some(selector) = term.properties("selector") {
                check_selector(&selector);
            }
            match (term.has("application"), term.has("selector")) {
                (true, true) => term.fault(
                    "selector",
                    Forbidden,
                    "select Applications by name or by selector, not \
                                                                   by both",
                ),
                (false, false) => {
                    term.fault(
                        "application",
                        Required,
                        "name an Application, or select Applications by selector \
                                                         ({} selects all)",
                    );
                }
                _ => {}
            }
            let topology = term.text("topology").unwrap_or("cluster");
            if let Err(detail) = selector::check_key(topology) {
                let detail =
                    format!("must be cluster, region, zone, provider or the key of a label: {}", shortened(&detail));
                term.fault("topology", Invalid, detail);
            }
            let mut whole = Value::Object(term.as_map().clone());
            whole["topology"] = topology.into();
            match seen.iter().find(|(_, known)| *known == whole) {
                Some((other, _)) if *other != list => {
                    term.fault("topology", Invalid, "with and apart contradict each other: both have this term");
                }
                Some(_) => term.fault("topology", Duplicate, "this term is listed twice"),
                None => seen.push((list, whole)),
            }
        }
    }
}

fn check_spread(placement: &Properties<'_>) {
    let mut seen = BTreeSet::new();
    for constraint in items(placement, "spreadConstraints", CONSTRAINTS_MAX) {
        constraint.allow_only(&["by", "maxGroups", "maxSkew", "minGroups"]);
        let by = constraint.required_text("by");
        if !by.is_empty() && !seen.insert(by.to_owned()) {
            constraint.fault("by", Duplicate, format!("there can be only one constraint by {:?}", shortened(by)));
        }
        if !by.is_empty()
            && let Err(detail) = selector::check_key(by)
        {
            constraint.fault(
                "by",
                Invalid,
                format!("must be cluster, region, zone, provider or the key of a label: {}", shortened(&detail)),
            );
        }
        let (min, max) = (number(&constraint, "minGroups", 1), number(&constraint, "maxGroups", 1));
        number(&constraint, "maxSkew", 1);
        if let Some((min, max)) = min.zip(max).filter(|(min, max)| min > max) {
            constraint.fault("maxGroups", Invalid, format!("{max} is less than minGroups, which is {min}"));
        }
        if !["maxGroups", "maxSkew", "minGroups"].iter().any(|name| constraint.has(name)) {
            constraint.fault("minGroups", Required, "a constraint needs minGroups, maxGroups or maxSkew");
        }
        if by == "cluster" && constraint.has("maxSkew") && mode_of(placement) == Some("Duplicated") {
            constraint.fault("maxSkew", Forbidden, "not with mode Duplicated, where each cluster has one copy");
        }
        let named = placement.as_map().get("clusters").and_then(Value::as_array).map(Vec::len);
        if let Some((min, named)) = min.zip(named).filter(|&(min, named)| by == "cluster" && min > named as i64) {
            constraint.fault("minGroups", Invalid, format!("{min} is more than the {named} clusters of the policy"));
        }
    }
}

fn check_division(placement: &Properties<'_>) {
    let division = placement.choice("division", &["Aggregated", "FreeCapacity", "Weighted"]).unwrap_or("FreeCapacity");
    let mut sum = 0;
    for rule in items(placement, "weights", ITEMS_MAX) {
        rule.allow_only(&["clusterSelector", "clusters", "perCluster", "weight"]);
        check_target(&rule);
        rule.require("weight");
        rule.flag("perCluster");
        sum += number_up_to(&rule, "weight", 0, WEIGHT_MAX).unwrap_or(1);
    }
    match (division, placement.has("weights")) {
        ("Weighted", false) => placement.fault("weights", Required, "required by division Weighted"),
        ("Weighted", true) if sum == 0 => {
            placement.fault("weights", Invalid, "all weights are zero; at least one must be positive")
        }
        ("Weighted", true) | (_, false) => {}
        (_, true) => placement.fault("weights", Forbidden, "only with division Weighted"),
    }
    if division == "Weighted" && placement.has("preferences") {
        let detail = "not with division Weighted, where the weights decide";
        placement.fault("preferences", Forbidden, detail);
    }
}

fn check_limit(limit: &Properties<'_>) {
    limit.allow_only(&["clusterSelector", "clusters", "max", "min"]);
    check_target(limit);
    let (min, max) = (number(limit, "min", 1), number(limit, "max", 0));
    if let Some((min, max)) = min.zip(max).filter(|(min, max)| min > max) {
        limit.fault("max", Invalid, format!("{max} is less than min, which is {min}"));
    }
    if !limit.has("min") && !limit.has("max") {
        limit.fault("max", Required, "a limit needs min, max or both");
    }
}

pub fn items<'a>(properties: &Properties<'a>, name: &str, most: usize) -> Vec<Properties<'a>> {
    let items = properties.items(name).unwrap_or_default();
    if items.len() > most {
        properties.fault(name, TooMany, format!("{}; at most {most}", items.len()));
        return Vec::new();
    }
    items
}

pub fn number(properties: &Properties<'_>, name: &str, least: i64) -> Option<i64> {
    number_up_to(properties, name, least, COUNT_MAX)
}

/// `None` also if it is out of bounds, which is reported.
pub fn number_up_to(properties: &Properties<'_>, name: &str, least: i64, most: i64) -> Option<i64> {
    let number = properties.integer(name)?;
    if (least..=most).contains(&number) {
        return Some(number);
    }
    properties.fault(name, NotSupported, format!("{number} is not between {least} and {most}"));
    None
}
