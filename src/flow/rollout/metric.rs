//! The metric gate: what to ask Prometheus, when, and what its answers mean (decision 38).
//!
//! Must never: let a missing or ambiguous value pass or fail a revision.

use serde_json::Value;

use super::{Course, MetricOutcome};
use crate::{
    eligibility::Fleet,
    model::{
        ObjectName, Timestamp,
        rollout::{Comparison, MetricGate, Turn, TurnState},
        text::cut,
    },
};

/// Of an error of Prometheus, which the status repeats.
const ERROR_BYTES_MAX: usize = 200;

/// One instant query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    pub text: String,
    /// Default: now, by the clock of Prometheus.
    pub at: Option<Timestamp>,
}

/// The queries for one reading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Queries {
    pub candidate: Query,
    /// Its value is subtracted.
    pub baseline: Option<Query>,
}

/// Before the candidate is ready in a cluster, the metric there is that of the former revision.
fn serves_candidate(turn: &Turn) -> bool {
    matches!(turn.state, TurnState::Soaking | TurnState::Healthy | TurnState::Skipped)
        || turn.passed && turn.state.is_in_flight()
}

/// `None` without a gate, and while no cluster serves the candidate.
pub fn queries(course: &Course, application: &ObjectName, fleet: &Fleet) -> Option<Queries> {
    let (gate, rollout) = course.metric.as_ref().zip(course.state.active())?;
    let of = |is_meant: fn(&Turn) -> bool| {
        let meant = course.progress.iter().filter(|(_, turn)| is_meant(turn));
        let mut names: Vec<&str> = meant.filter_map(|(cluster, _)| Some(fleet.get(cluster)?.name.as_str())).collect();
        names.sort_unstable();
        // Names of clusters are DNS labels, so nothing needs escaping.
        let clusters = format!("(?:{})", names.join("|"));
        let values = MetricGate::VARIABLES.into_iter().zip([&application.name, &clusters, &application.namespace]);
        let text = values.fold(gate.query.clone(), |text, (variable, value)| text.replace(variable, value));
        (!names.is_empty()).then_some(Query { text, at: None })
    };
    let candidate = of(serves_candidate)?;
    let baseline = (gate.compare == Comparison::Difference).then(|| {
        let before = || Query { at: Some(rollout.started), ..candidate.clone() };
        of(|turn| turn.state == TurnState::Pending && !turn.was_broken).unwrap_or_else(before)
    });
    Some(Queries { candidate, baseline })
}

/// From when a reading covers the last soak that has ended. Stored times are rounded down to seconds.
pub(super) fn valid_from<'a>(turns: impl Iterator<Item = &'a Turn>) -> Option<Timestamp> {
    turns.filter(|turn| turn.passed).map(|turn| turn.since.plus_seconds(1)).max()
}

/// When to ask after a query at `asked`: after the interval, or earlier if the wave waits only for the metric.
pub fn next_query(course: &Course, asked: Timestamp, interval_ms: u64) -> Timestamp {
    let regular = Timestamp::from_millis(asked.millis().saturating_add_unsigned(interval_ms));
    let is_done = !course.progress.values().any(|turn| turn.state.is_in_flight());
    valid_from(course.progress.values()).filter(|from| is_done && asked < *from).unwrap_or(regular)
}

/// The one number in an answer of `/api/v1/query` with this HTTP status. The error is for users, and repeats no body that
/// is not from Prometheus.
pub fn parse(status: u16, body: &[u8]) -> Result<f64, String> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if let Some(error) = answer["error"].as_str().filter(|_| answer["errorType"].is_string()) {
        return Err(format!("Prometheus refuses the query: {}", cut(error.to_owned(), ERROR_BYTES_MAX)));
    }
    let result = &answer["data"]["result"];
    let sample = match (status, answer["data"]["resultType"].as_str(), result.as_array().map_or(0, Vec::len)) {
        (200, Some("scalar"), _) => result,
        (200, Some("vector"), 0) => return Err("the query matches no series".into()),
        (200, Some("vector"), 1) => &result[0]["value"],
        (200, Some("vector"), count) => {
            return Err(format!("the query returns {count} series; combine them, for example with sum() or max()"));
        }
        (200, Some(_), _) => return Err("the query returns a range or a string, not a number".into()),
        (200, None, _) => return Err("the answer is not from Prometheus; check the url in the FleetPolicy".into()),
        _ => return Err(format!("Prometheus answers with HTTP {status}; check url and tokenFile in the FleetPolicy")),
    };
    match sample[1].as_str().and_then(|text| text.parse::<f64>().ok()) {
        Some(value) if value.is_finite() => Ok(value),
        Some(value) => Err(format!("the query returns {value}, as after a division by zero")),
        None => Err("the query returns no number".into()),
    }
}

/// Compares the results of [`Queries`] with the thresholds.
pub fn judge(
    gate: &MetricGate,
    candidate: Result<f64, String>,
    baseline: Option<Result<f64, String>>,
) -> MetricOutcome {
    let (value, words) = match (candidate, baseline) {
        (Err(why), _) => return MetricOutcome::Unknown(why),
        (_, Some(Err(why))) => return MetricOutcome::Unknown(format!("for the stable revision, {why}")),
        (Ok(value), None) => (value, format!("the metric is {},", value as f32)),
        (Ok(new), Some(Ok(old))) => {
            let words = format!("the metric is {}, and {} for the stable revision", new as f32, old as f32);
            (new - old, format!("{words}: the difference is"))
        }
    };
    match (gate.min, gate.max) {
        (Some(min), _) if value < min => MetricOutcome::Breached(format!("{words} below min {min}")),
        (_, Some(max)) if value > max => MetricOutcome::Breached(format!("{words} above max {max}")),
        _ => MetricOutcome::Passed,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_one_finite_number_is_a_value() {
        let data = |type_: &str, result: Value| json!({"data": {"resultType": type_, "result": result}});
        let vector =
            |values: &[&str]| data("vector", values.iter().map(|value| json!({"value": [1, value]})).collect());
        for (status, answer, words) in [
            (200, vector(&["2.5e-1"]), "Ok(0.25)"),
            (200, data("scalar", json!([1, "3"])), "Ok(3.0)"),
            (200, vector(&[]), "no series"),
            (200, vector(&["1", "2"]), "2 series"),
            (200, vector(&["NaN"]), "returns NaN"),
            (200, vector(&["+Inf"]), "returns inf"),
            (200, data("string", json!([1, "3"])), "not a number"),
            (200, data("vector", json!([{"histogram": []}])), "no number"),
            (200, json!({"error": "secret"}), "not from Prometheus"),
            (400, json!({"errorType": "bad_data", "error": "parse error".repeat(99)}), "query: parse error"),
            (503, vector(&["1"]), "HTTP 503"),
        ] {
            let found = format!("{:?}", parse(status, answer.to_string().as_bytes()));
            assert!(found.contains(words) && found.len() < 300, "{found} for {answer}");
        }
    }

    #[test]
    fn thresholds_include_their_ends() {
        let gate = MetricGate { min: Some(1.0), max: Some(2.0), ..MetricGate::default() };
        for (value, baseline, words) in [
            (1.0, None, "Passed"),
            (7.0, Some(Ok(5.0)), "Passed"),
            (0.5, None, "the metric is 0.5, below min 1"),
            (8.0, Some(Ok(5.0)), "the metric is 8, and 5 for the stable revision: the difference is above max 2"),
            (1.5, Some(Err("no series".to_owned())), "Unknown"),
        ] {
            let found = format!("{:?}", judge(&gate, Ok(value), baseline));
            assert!(found.contains(words), "{found}");
        }
    }
}
