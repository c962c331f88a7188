//! The policy `rollout`, and its defaults for the fleet.

use serde::{Deserialize, Serialize};

use crate::{Policy, application::ClusterSet};

/// The properties of the policy `rollout`. Times are as [`crate::parse_duration`] reads them, or `0s`. Unknown fields are
/// ignored, so that a field of a newer hub does not turn the others into their defaults.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutPolicy {
    #[serde(rename = "type")]
    pub type_: Option<RolloutType>,
    /// Clusters that no wave takes form a last one. Default: 1, 2, 4, 8 … clusters.
    pub waves: Vec<WavePolicy>,
    /// How long a cluster has to be healthy. Default: 60 s, and 120 s if no pod is replaced.
    pub soak: Option<String>,
    /// How long a fault has to last before it counts. Default: 60 s.
    pub fail_after: Option<String>,
    /// How long a workload without a deadline of its own may be unready. Default: 10 min.
    pub progress_deadline: Option<String>,
    /// Clusters of a wave that are updated at the same time. Default: all.
    pub max_concurrent: Option<Amount>,
    /// Clusters that may fail in all. Default: 0.
    pub max_failures: Option<Amount>,
    /// Clusters that may be passed over because they cannot test the revision. Default: half.
    pub max_away: Option<Amount>,
    pub on_failure: Option<OnFailure>,
    pub metric: Option<MetricGate>,
    /// Why this edit goes before all others. Only an Application sets this.
    pub emergency: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutType {
    /// The default.
    Progressive,
    AllAtOnce,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnFailure {
    /// The default.
    Rollback,
    Pause,
}

/// A wave takes the clusters that it selects and that no earlier wave has taken, up to `count` or `percent`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WavePolicy {
    /// Default: its number, from 1.
    pub name: Option<String>,
    #[serde(flatten)]
    pub target: ClusterSet,
    pub count: Option<u32>,
    /// Of all clusters of the rollout, rounded up.
    pub percent: Option<u32>,
    /// The wave starts only when a user has approved it.
    pub approval: bool,
    pub soak: Option<String>,
    pub max_concurrent: Option<Amount>,
    /// Clusters of this wave that may fail.
    pub max_failures: Option<Amount>,
}

/// A threshold for a PromQL query. `$clusters` in the query stands for a regular expression of cluster names.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MetricGate {
    pub query: String,
    pub min: Option<f64>,
    pub max: Option<f64>,
    pub compare: Comparison,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Comparison {
    /// The value for the clusters that run the candidate.
    #[default]
    Value,
    /// That value minus the one for the clusters that run the stable revision.
    Difference,
}

/// A number of clusters: `3` or `"25%"`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Amount {
    Count(u32),
    Percent(String),
}

/// `spec.rollout` of the FleetPolicy.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FleetRollout {
    #[serde(flatten)]
    pub defaults: RolloutPolicy,
    /// Applications that update clusters at the same time. Default: no limit.
    pub max_rollouts: Option<u32>,
    /// The same, for the clusters of one region.
    pub max_rollouts_per_region: Option<u32>,
    pub prometheus: Option<PrometheusServer>,
}

/// The server for all metric gates. Files are in the folder `prometheus` of each replica's directory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PrometheusServer {
    /// Without `/api/v1/query`.
    pub url: String,
    /// Authorities as PEM. Default: those of the system.
    pub ca_file: Option<String>,
    /// A bearer token.
    pub token_file: Option<String>,
}

impl MetricGate {
    /// What the hub replaces in a query.
    pub const VARIABLES: [&str; 3] = ["$application", "$clusters", "$namespace"];
}

impl Amount {
    /// The number out of `all`, rounded down; `None` if the text is no percentage up to 100.
    pub fn of(&self, all: usize) -> Option<usize> {
        match self {
            Self::Count(count) => Some(*count as usize),
            Self::Percent(text) => {
                let percent: usize = text.strip_suffix('%')?.parse().ok()?;
                (percent <= 100).then(|| all * percent / 100)
            }
        }
    }
}

impl RolloutPolicy {
    pub const TYPE: &str = "rollout";

    /// What an Application sets itself, and for each other field the default of the fleet.
    pub fn of(policies: &[Policy], fleet: &Self) -> Self {
        let policy = policies.iter().find(|policy| policy.type_ == Self::TYPE);
        let own = policy.and_then(|policy| Self::deserialize(&policy.properties).ok()).unwrap_or_default();
        let fleet = fleet.clone();
        let has_gates = !own.waves.is_empty() || own.metric.is_some();
        Self {
            type_: own.type_.or(fleet.type_.filter(|_| !has_gates)),
            waves: if own.waves.is_empty() { fleet.waves } else { own.waves },
            soak: own.soak.or(fleet.soak),
            fail_after: own.fail_after.or(fleet.fail_after),
            progress_deadline: own.progress_deadline.or(fleet.progress_deadline),
            max_concurrent: own.max_concurrent.or(fleet.max_concurrent),
            max_failures: own.max_failures.or(fleet.max_failures),
            max_away: own.max_away.or(fleet.max_away),
            on_failure: own.on_failure.or(fleet.on_failure),
            metric: own.metric.or(fleet.metric),
            emergency: own.emergency,
        }
    }

    /// A time of the policy in milliseconds. The error is for users.
    pub fn millis(time: &str) -> Result<u64, String> {
        match time {
            "0" | "0s" => Ok(0),
            time => crate::parse_duration(time).map(|time| time.as_millis() as u64),
        }
    }
}
