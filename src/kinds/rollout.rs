//! What the kinds have for rollouts: `spec.rollout` of the FleetPolicy, `status.rollout`, requests, and the order of clusters.

use serde_json::Value;

use super::{
    placement::label_selector,
    schema::{Format, Schema, check_subdomain},
};
use crate::model::{
    FieldError,
    object::FieldErrorKind::Invalid,
    rollout::{ORDER_LABEL, Request, request::REQUEST_ANNOTATION},
    text::cut,
};

/// The status repeats the id.
const ID_BYTES_MAX: usize = 64;

fn text(description: &str) -> Schema {
    Schema::string().describe(description)
}

fn integer(description: &str) -> Schema {
    Schema::integer().describe(description)
}

fn amount(description: &str) -> Schema {
    Schema::int_or_string().describe(&format!("{description} A number, or a percentage such as 25%."))
}

pub fn fleet_schema() -> Schema {
    let type_ = text("Progressive (default): clusters get a revision in waves. AllAtOnce: all get it at once.");
    let on_failure = text("Rollback (default): clusters go back where that is safe. Pause: a user decides.");
    let waves = "Clusters that no wave takes form a last one. Default: 1, 2, 4, 8 … clusters.";
    Schema::object([
        ("type", type_.choices(["AllAtOnce", "Progressive"])),
        ("waves", Schema::array(wave()).describe(waves)),
        ("soak", text("How long a cluster has to be healthy. Default: 60s, and 120s if no pod is replaced.")),
        ("failAfter", text("How long a fault has to last before it counts. Default: 60s.")),
        ("progressDeadline", text("How long a workload without a deadline of its own may be unready. Default: 10m.")),
        ("maxConcurrent", amount("Clusters of a wave that are updated at the same time. Default: all.")),
        ("maxFailures", amount("Clusters that may fail in a rollout. Default: 0.")),
        ("maxAway", amount("Clusters that may be passed over because they cannot test a revision. Default: 50%.")),
        ("onFailure", on_failure.choices(["Pause", "Rollback"])),
        ("metric", metric()),
        ("maxRollouts", integer("Applications that update clusters at the same time. Default: no limit.")),
        ("maxRolloutsPerRegion", integer("As maxRollouts, for the clusters of one region.")),
        ("prometheus", prometheus()),
    ])
    .describe("Limits for rollouts, and defaults of the policy rollout. An Application overrides those field by field.")
}

fn wave() -> Schema {
    Schema::object([
        ("name", text("Default: the number of the wave, from 1.")),
        ("clusters", Schema::array(Schema::string()).describe("Selects clusters by name.")),
        ("clusterSelector", label_selector().describe("Selects clusters by labels.")),
        ("count", integer("The wave takes at most this many of the selected clusters.")),
        ("percent", integer("As count, in percent of all clusters of the rollout, rounded up.")),
        ("approval", Schema::boolean().describe("The wave starts only after hanse approve.")),
        ("soak", text("How long a cluster of this wave has to be healthy.")),
        ("maxConcurrent", amount("Clusters of this wave that are updated at the same time.")),
        ("maxFailures", amount("Clusters of this wave that may fail.")),
    ])
}

fn metric() -> Schema {
    let compare = text(
        "Value (default): the value for the clusters with the new revision. Difference: that value minus the one for the \
         clusters with the stable revision.",
    );
    Schema::object([
        (
            "query",
            text("PromQL with one value as its result. The hub fills in $clusters, $application and $namespace."),
        ),
        ("min", Schema::number().describe("The lowest value that passes.")),
        ("max", Schema::number().describe("The highest value that passes.")),
        ("compare", compare.choices(["Difference", "Value"])),
    ])
    .required(["query"])
    .describe("A threshold that has to hold after each wave.")
}

fn prometheus() -> Schema {
    let file = |what: &str| {
        text(&format!("Name of the file prometheus/NAME in the directory of each replica of the hub, with {what}."))
            .format(Format::DnsLabel)
    };
    Schema::object([
        ("url", text("Address without /api/v1/query, such as https://prometheus.example.com.").length_max(2048)),
        ("caFile", file("the authorities to trust instead of those of the system, as PEM")),
        ("tokenFile", file("a bearer token")),
    ])
    .required(["url"])
    .describe("The server that answers the queries of all metric gates.")
}

pub fn status_schema() -> Schema {
    let since = || Schema::time().describe("When the state last changed.");
    let state = "Pending, Updating, Soaking, Healthy, Skipped, Failing, Failed, Away, NoRoom, Unsuitable or Blocked.";
    let cluster = Schema::object([
        ("name", Schema::string()),
        ("state", text(state)),
        ("since", since()),
        ("message", text("What the cluster waits for, or what fails there.")),
    ]);
    let wave = Schema::object([
        ("name", Schema::string()),
        ("approvedBy", text("The user who approved the wave.")),
        ("counts", Schema::map(Schema::integer()).describe("All clusters of the wave, by state.")),
        ("clusters", Schema::array(cluster.open()).describe("At most 20 clusters, those with problems first.")),
    ]);
    let rejection = Schema::object([
        ("revision", Schema::string()),
        ("content", text("Digest of its manifests without replicas.")),
        ("message", text("Why it was rejected.")),
        ("at", Schema::time()),
    ]);
    let answer =
        Schema::object([("id", Schema::string()), ("accepted", Schema::boolean()), ("message", Schema::string())]);
    let phase = "Queued, Progressing, AwaitingApproval, Blocked, Paused, Halted, CatchingUp, Succeeded or RolledBack.";
    Schema::object([
        ("stable", text("The revision that new clusters get, and that a failed rollout goes back to.")),
        ("number", integer("Counts the rollouts of the Application.")),
        ("phase", text(phase)),
        ("revision", text("The revision that is rolled out.")),
        ("message", text("What the rollout waits for, or how it ended.")),
        ("since", since()),
        ("wave", integer("Index of the wave that runs, from 0.")),
        ("waves", Schema::array(wave.open()).describe("All waves, in order.")),
        ("queued", text("A newer revision that waits for this rollout.")),
        ("former", Schema::array(Schema::string()).describe("Revisions that were stable before, the latest last.")),
        ("rejected", Schema::array(rejection.open()).describe("Revisions that are not tried again without a request.")),
        ("answer", answer.open().describe("The answer to the last request of hanse rollout or hanse rollback.")),
    ])
    .open()
    .describe("The rollout under way, or the last one.")
}

/// Of an Application: the leader could not answer a request that it cannot read.
pub fn check_request(new: &Value, old: Option<&Value>) -> Option<FieldError> {
    check_changed((new, old), ("annotations", REQUEST_ANNOTATION), |text| {
        let request: Request = serde_json::from_str(text).map_err(|error| {
            format!(r#"must be a request such as {{"id": "1", "action": "pause"}}: {}"#, cut(error.to_string(), 200))
        })?;
        if !(1..=ID_BYTES_MAX).contains(&request.id.len()) {
            return Err(format!("id must have 1 to {ID_BYTES_MAX} bytes"));
        }
        request.to.map_or(Ok(()), |to| check_subdomain(&to).map_err(|why| format!("to names a revision, and {why}")))
    })
}

/// Of a Cluster.
pub fn check_order(new: &Value, old: Option<&Value>) -> Option<FieldError> {
    check_changed((new, old), ("labels", ORDER_LABEL), |text| {
        let detail = "must be a number, such as \"10\": clusters with a lower one get a new revision first";
        text.parse::<i64>().map(drop).map_err(|_| detail.into())
    })
}

/// A value that was stored before its rule existed does not block other edits.
fn check_changed(
    (new, old): (&Value, Option<&Value>),
    (map, key): (&str, &str),
    check: fn(&str) -> Result<(), String>,
) -> Option<FieldError> {
    let text = new["metadata"][map][key].as_str()?;
    let detail = check(text).err().filter(|_| old.is_none_or(|old| old["metadata"][map][key] != text))?;
    Some(FieldError::new(format!("metadata.{map}[{key}]"), Invalid, detail))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{APPLICATION, CLUSTER};

    #[test]
    fn requests_and_orders_that_cannot_be_read_are_refused() {
        for (request, faults) in [
            (json!({"id": "1", "action": "rollback", "to": "web-v1"}), 0),
            (json!("pause"), 1),
            (json!({"id": "1", "action": "stop"}), 1),
            (json!({"id": "1".repeat(65), "action": "pause"}), 1),
            (json!({"id": "1", "action": "rollback", "to": "v".repeat(254)}), 1),
        ] {
            let application = json!({"metadata": {"annotations": {REQUEST_ANNOTATION: request.to_string()}}});
            assert_eq!((APPLICATION.hooks.check)(&application, None).len(), faults, "{request}");
        }
        let [number, word] = ["10", "first"].map(|order| json!({"metadata": {"labels": {ORDER_LABEL: order}}}));
        let faults = |new: &Value, old: &Value| (CLUSTER.hooks.check)(new, Some(old)).len();
        assert_eq!([faults(&number, &word), faults(&word, &number), faults(&word, &word)], [0, 1, 0]);
    }
}
