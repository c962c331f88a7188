//! The policy `rollout`, and `spec.rollout` of the FleetPolicy.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    placement::{items, number, number_up_to},
    policies::{check_clusters, check_selector},
    shortened,
};
use crate::{
    eligibility::policies::Policies,
    model::{
        Application, FieldError,
        object::FieldErrorKind::{Duplicate, Forbidden, Invalid, Required, TooLong, TypeInvalid},
        rollout::{Amount, FleetRollout, MetricGate, RolloutPolicy},
        selector,
    },
    render::{
        known,
        properties::{Faults, Properties, mistyped},
    },
};

const WAVES_MAX: usize = 32;
const QUERY_BYTES_MAX: usize = 4096;
const REASON_BYTES_MAX: usize = 256;
/// Fields that promise to stop a revision.
const GATES: [&str; 2] = ["metric", "waves"];

/// The properties of the policy of an Application.
pub fn check(application: &Application, properties: &Value, path: &str, faults: &Faults) {
    check_readable::<RolloutPolicy>(properties, path, faults, |rollout| {
        rollout.allow_only(&[
            "emergency",
            "failAfter",
            "maxAway",
            "maxConcurrent",
            "maxFailures",
            "metric",
            "onFailure",
            "progressDeadline",
            "soak",
            "type",
            "waves",
        ]);
        bounded_text(rollout, "emergency", REASON_BYTES_MAX);
        if application.spec.other_scheduler().is_some() {
            refuse_gates(rollout, "another schedulerName");
        }
    });
}

/// `spec.rollout` of a FleetPolicy that has passed its schema.
pub fn check_fleet(properties: &Value, faults: &Faults) {
    check_readable::<FleetRollout>(properties, "spec.rollout", faults, |rollout| {
        number(rollout, "maxRollouts", 1);
        number(rollout, "maxRolloutsPerRegion", 1);
        match rollout.properties("prometheus") {
            Some(prometheus) => check_prometheus(&prometheus),
            None if rollout.has("metric") => rollout.fault("prometheus", Required, "metric needs a server to ask"),
            None => {}
        }
    });
}

/// A warning if the Application has gates, and its policies place it in one cluster.
pub fn unused_gates(application: &Application) -> Option<FieldError> {
    let spec = &application.spec;
    let index = spec.policies.iter().position(|policy| {
        policy.type_ == RolloutPolicy::TYPE && GATES.iter().any(|gate| policy.properties.get(gate).is_some())
    })?;
    let policies = Policies::read(&spec.policies).ok()?;
    let names = || spec.components.iter().map(|component| component.name.as_str());
    let groups: BTreeSet<_> = names().map(|name| policies.spread(name)).collect();
    let detail = "the Application runs in one cluster, so it has no rollout: edits pass no wave, approval or metric";
    (groups.len() == 1 && names().all(|name| policies.has_one_copy(name)))
        .then(|| FieldError::new(format!("spec.policies[{index}]"), Invalid, detail))
}

/// The common rules and `more`. What passes them has to be readable as `T`, or the hub would use the defaults instead.
fn check_readable<T: DeserializeOwned>(value: &Value, path: &str, faults: &Faults, more: impl FnOnce(&Properties<'_>)) {
    let own = Faults::default();
    Properties::visit(value, path, &own, |rollout| {
        check_values(rollout);
        more(rollout);
    });
    let own = own.into_vec();
    if own.is_empty()
        && !value.is_null()
        && let Err(error) = T::deserialize(value)
    {
        let detail = format!("{}; write counts without a decimal point", shortened(&error.to_string()));
        faults.push(FieldError::new(path, TypeInvalid, detail));
    }
    own.into_iter().for_each(|fault| faults.push(fault));
}

fn check_values(rollout: &Properties<'_>) {
    if rollout.choice("type", &["AllAtOnce", "Progressive"]) == Some("AllAtOnce") {
        refuse_gates(rollout, "type AllAtOnce");
    }
    rollout.choice("onFailure", &["Pause", "Rollback"]);
    millis(rollout, "failAfter");
    if millis(rollout, "progressDeadline") == Some(0) {
        rollout.fault("progressDeadline", Invalid, "at least 1s: no workload is ready at once");
    }
    amount(rollout, "maxAway");
    let failures = check_limits(rollout);
    check_waves(&items(rollout, "waves", WAVES_MAX), failures);
    if let Some(metric) = rollout.properties("metric") {
        check_metric(&metric);
    }
}

fn refuse_gates(rollout: &Properties<'_>, cause: &str) {
    for gate in GATES.into_iter().filter(|gate| rollout.has(gate)) {
        rollout.fault(gate, Forbidden, format!("not with {cause}, where all clusters get an edit at once"));
    }
}

/// The fields that both a policy and a wave have. Returns `maxFailures`, if that is a count.
fn check_limits(holder: &Properties<'_>) -> Option<u32> {
    millis(holder, "soak");
    if amount(holder, "maxConcurrent").is_some_and(|limit| limit.of(100) == Some(0)) {
        holder.fault("maxConcurrent", Invalid, "must be more than 0, or no cluster could be updated");
    }
    match amount(holder, "maxFailures")? {
        Amount::Count(count) => return Some(count),
        percent if percent.of(100) == Some(100) => {
            holder.fault("maxFailures", Invalid, "must be less than 100%, or the budget could never be exceeded");
        }
        Amount::Percent(_) => {}
    }
    None
}

fn check_waves(waves: &[Properties<'_>], failures_in_all: Option<u32>) {
    // Approvals are stored by name, so the numbers of unnamed waves, and of the wave for the rest, are taken.
    let unnamed = (0..=waves.len()).filter(|index| waves.get(*index).is_none_or(|wave| !wave.has("name")));
    let mut names: BTreeSet<String> = unnamed.map(|index| (index + 1).to_string()).collect();
    // Percent of all clusters: what the waves ask for, and what they take whatever the fleet is.
    let (mut asked, mut taken) = (0, 0);
    for wave in waves {
        if let Some(name) = wave.text("name") {
            match selector::check_value(name) {
                Err(detail) => wave.fault("name", Invalid, shortened(&detail)),
                Ok(()) if name.is_empty() => wave.fault("name", Required, "write a name, or remove the field"),
                Ok(()) if names.insert(name.to_owned()) => {}
                Ok(()) => wave.fault("name", Duplicate, format!("{name:?} is the name or number of another wave")),
            }
        }
        let percent = number_up_to(wave, "percent", 1, 100);
        asked += percent.unwrap_or(0);
        if percent.is_some() && asked > 100 {
            let detail =
                format!("the waves add up to {asked}%; each percent is the size of one wave, as in 20, 30, 50");
            wave.fault("percent", Invalid, detail);
        } else if taken >= 100 {
            let detail = "earlier waves take all clusters; limit them by count, percent or a selector";
            wave.tell(FieldError::new(wave.path(), Invalid, detail));
        }
        if selects_all(wave) && !wave.has("count") {
            taken += if wave.has("percent") { percent.unwrap_or(0) } else { 100 };
        }
        check_wave(wave, failures_in_all);
    }
}

fn selects_all(wave: &Properties<'_>) -> bool {
    let is_empty = |written: &Value| {
        serde_json::from_value::<selector::LabelSelector>(written.clone()).is_ok_and(|selector| selector.is_empty())
    };
    !wave.has("clusters") && wave.value("clusterSelector").is_none_or(is_empty)
}

fn check_wave(wave: &Properties<'_>, failures_in_all: Option<u32>) {
    wave.allow_only(&[
        "approval",
        "clusterSelector",
        "clusters",
        "count",
        "maxConcurrent",
        "maxFailures",
        "name",
        "percent",
        "soak",
    ]);
    wave.flag("approval");
    check_clusters(wave);
    if let Some(selector) = wave.properties("clusterSelector") {
        check_selector(&selector);
    }
    if wave.has("count") && wave.has("percent") {
        wave.fault("percent", Forbidden, "limit a wave by count or by percent, not by both");
    }
    let named = wave.value("clusters").and_then(Value::as_array).map(|names| names.len() as i64);
    let size = number(wave, "count", 1).into_iter().chain(named).min();
    let Some(failures) = check_limits(wave) else { return };
    if let Some(size) = size.filter(|size| i64::from(failures) >= *size) {
        let detail = format!("must be less than the size of the wave, {size}, or the budget could never be exceeded");
        wave.fault("maxFailures", Invalid, detail);
    } else if let Some(in_all) = failures_in_all.filter(|in_all| failures > *in_all) {
        wave.fault(
            "maxFailures",
            Invalid,
            format!("{failures} is more than maxFailures of all waves, which is {in_all}"),
        );
    }
}

fn check_metric(metric: &Properties<'_>) {
    metric.allow_only(&["compare", "max", "min", "query"]);
    metric.require("query");
    let is_difference = metric.choice("compare", &["Difference", "Value"]) == Some("Difference");
    if let Some(query) = bounded_text(metric, "query", QUERY_BYTES_MAX) {
        let words = query.split('$').skip(1).filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphabetic()).next());
        // PromQL has `$1`, `${name}` and the `$` of regular expressions.
        let variables: BTreeSet<String> =
            words.filter(|word| !word.is_empty()).map(|word| format!("${word}")).collect();
        if let Some(unknown) = variables.iter().find(|word| !MetricGate::VARIABLES.contains(&word.as_str())) {
            metric.fault("query", Invalid, known::unknown("variable", unknown, &MetricGate::VARIABLES));
        } else if is_difference && !variables.contains("$clusters") {
            metric.fault("query", Invalid, r#"compare Difference needs $clusters, as in {cluster=~"$clusters"}"#);
        }
    }
    if let Some((min, max)) = metric.float("min").zip(metric.float("max")).filter(|(min, max)| min > max) {
        metric.fault("max", Invalid, format!("{max} is less than min, which is {min}"));
    }
    if !metric.has("min") && !metric.has("max") {
        metric.fault("max", Required, "a metric needs min, max or both");
    }
}

fn check_prometheus(prometheus: &Properties<'_>) {
    let (scheme, rest) = prometheus.required_text("url").split_once("://").unwrap_or_default();
    let is_plain = rest.chars().all(|c| c.is_ascii_alphanumeric() || "-._~:/[]%".contains(c));
    if !matches!(scheme, "http" | "https") || !is_plain || rest.is_empty() || rest.starts_with(['/', ':']) {
        let detail = "must be an http or https address without user, password or parameters, such as \
                      https://prometheus.example.com";
        prometheus.fault("url", Invalid, detail);
    }
    for file in ["caFile", "tokenFile"].into_iter().filter(|file| scheme == "http" && prometheus.has(file)) {
        prometheus.fault(file, Forbidden, "only with an https address");
    }
}

/// `None` also if the text is blank or too long, which is reported.
fn bounded_text<'a>(holder: &Properties<'a>, name: &str, bytes_max: usize) -> Option<&'a str> {
    match holder.text(name)? {
        text if text.trim().is_empty() => holder.fault(name, Required, "the text is empty"),
        text if text.len() > bytes_max => {
            holder.fault(name, TooLong, format!("{} bytes; at most {bytes_max}", text.len()))
        }
        text => return Some(text),
    }
    None
}

fn millis(holder: &Properties<'_>, name: &str) -> Option<u64> {
    let value = holder.value(name)?;
    match value.as_str().map(|time| RolloutPolicy::millis(&shortened(time))) {
        Some(Ok(millis)) => return Some(millis),
        Some(Err(why)) => holder.fault(name, Invalid, why),
        None => holder.tell(mistyped(&holder.path_of(name), "a time with a unit, such as 0s or 5m", value)),
    }
    None
}

fn amount(holder: &Properties<'_>, name: &str) -> Option<Amount> {
    let value = holder.value(name)?;
    let amount = serde_json::from_value::<Amount>(value.clone()).ok().filter(|amount| amount.of(100).is_some());
    if amount.is_none() {
        holder.tell(mistyped(&holder.path_of(name), "a number of clusters or a percentage, such as 3 or 25%", value));
    }
    amount
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        admit::{admit, admit_fleet_policy, warnings},
        kinds::{FLEET_POLICY, strict},
    };

    fn application(rollout: &Value, clusters: &[&str]) -> Value {
        json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {
            "components": [{"name": "web", "type": "worker", "properties": {"image": "web"}}],
            "policies": [{"type": "rollout", "properties": rollout}, {"type": "topology", "properties": {"clusters": clusters}}],
        }})
    }

    fn fleet(rollout: &Value) -> Value {
        json!({"metadata": {"name": "default"}, "spec": {"rollout": rollout}})
    }

    #[track_caller]
    fn assert_one(faults: &[FieldError], field: &str, words: &str) {
        let is_it = matches!(faults, [fault] if fault.path.ends_with(field) && fault.detail.contains(words));
        assert!(is_it, "expected {field}: {words}, found {faults:?}");
    }

    #[test]
    fn all_fields_pass_in_an_application_and_in_the_fleet() {
        let mut rollout = json!({
            "type": "Progressive", "soak": "0s", "failAfter": "5s", "progressDeadline": "1h", "maxConcurrent": "50%",
            "maxFailures": 2, "maxAway": "100%", "onFailure": "Pause",
            "metric": {"query": "up{cluster=~\"$clusters\", job=~\"a$\"}", "min": -1, "max": 0.5, "compare": "Difference"},
            "waves": [
                {"name": "canary", "clusters": ["eu"], "soak": "5m"},
                {"clusterSelector": {"matchLabels": {"a": "b"}}, "count": 3, "maxFailures": 2, "maxConcurrent": 1},
                {"percent": 50},
                {"approval": true},
            ],
        });
        assert_eq!(admit(&application(&rollout, &["eu", "us"]), None, &[]), []);
        assert_eq!(warnings(&application(&rollout, &["eu", "us"])), []);
        assert!(warnings(&application(&rollout, &["eu"]))[0].to_string().contains("runs in one cluster"));
        rollout["prometheus"] = json!({"url": "https://[::1]:9090/prometheus/", "caFile": "ca", "tokenFile": "token"});
        let fleet = fleet(&rollout);
        assert_eq!(strict::unknown_fields(&FLEET_POLICY.schema, &fleet, 10), []);
        assert_eq!([FLEET_POLICY.schema.validate(&fleet, 10), admit_fleet_policy(&fleet)].concat(), []);
    }

    #[test]
    fn each_fault_has_its_path_and_says_what_helps() {
        let waves = |waves: Value| json!({"waves": waves});
        let metric = |metric: Value| json!({"metric": metric});
        for (rollout, field, words) in [
            (json!({}), "properties", "sets nothing"),
            (json!({"soak": 0}), "soak", "such as 0s"),
            (json!({"soak": "1"}), "soak", "not a time"),
            (json!({"maxFailure": 1}), "maxFailure", "did you mean \"maxFailures\""),
            (json!({"prometheus": {"url": "http://a"}}), "prometheus", "unknown field"),
            (json!({"progressDeadline": "0s"}), "progressDeadline", "at least 1s"),
            (json!({"maxConcurrent": "0%"}), "maxConcurrent", "more than 0"),
            (json!({"maxFailures": "100%"}), "maxFailures", "never be exceeded"),
            (json!({"maxAway": "101%"}), "maxAway", "such as 3 or 25%"),
            (json!({"emergency": "x".repeat(257)}), "emergency", "at most 256"),
            (json!({"type": "AllAtOnce", "waves": [{"count": 1}]}), "waves", "not with type"),
            (json!({"maxFailures": 1, "waves": [{"maxFailures": 2}]}), "[0].maxFailures", "of all waves"),
            (waves(json!([{"count": 2.0}])), "properties", "decimal point"),
            (waves(json!([{"count": 2, "maxFailures": 2}])), "[0].maxFailures", "never be exceeded"),
            (waves(json!([{"count": 1, "percent": 5}])), "[0].percent", "not by both"),
            (waves(json!([{"percent": 20}, {"percent": 100}])), "[1].percent", "120%"),
            (waves(json!([{"count": 1, "name": "a"}, {"name": "a"}])), "[1].name", "another wave"),
            (waves(json!([{"count": 1, "name": "2"}, {"approval": true}])), "[0].name", "another wave"),
            (waves(json!([{"clusterSelector": {}}, {"approval": true}])), "waves[1]", "take all"),
            (waves(json!([{"percent": 50}, {"percent": 50}, {}])), "waves[2]", "take all"),
            (waves(vec![json!({"count": 1}); 33].into()), "waves", "at most 32"),
            (metric(json!({"query": "up"})), "metric.max", "min, max or both"),
            (metric(json!({"query": "up", "min": 2, "max": 1})), "metric.max", "less than min"),
            (metric(json!({"query": "up{a='$cluster'}", "max": 1})), "query", "did you mean \"$clusters\""),
            (metric(json!({"query": "up", "max": 1, "compare": "Difference"})), "query", "needs $clusters"),
        ] {
            assert_one(&admit(&application(&rollout, &["eu"]), None, &[]), field, words);
        }
        let mut bound = application(&waves(json!([{"approval": true}])), &["eu"]);
        bound["spec"]["schedulerName"] = json!("other");
        assert_one(&admit(&bound, None, &[]), "waves", "schedulerName");
        for (rollout, field, words) in [
            (json!({"maxRollouts": 0}), "maxRollouts", "not between 1"),
            (json!({"maxConcurrent": 0}), "maxConcurrent", "more than 0"),
            (metric(json!({"query": "up", "max": 1})), "prometheus", "needs a server"),
            (json!({"prometheus": {"url": "https://ann:secret@a"}}), "url", "without user"),
            (json!({"prometheus": {"url": "a:9090"}}), "url", "http or https"),
            (json!({"prometheus": {"url": "http://a", "tokenFile": "token"}}), "tokenFile", "https"),
        ] {
            assert_one(&admit_fleet_policy(&fleet(&rollout)), field, words);
        }
    }
}
