//! How an edit would reach the clusters, for `hanse plan`.

use serde::{Deserialize, Serialize};

use super::{Course, History, advance, content::Difference, steer::why_not_back};
use crate::{
    failover::command,
    kinds::oam::not_published,
    model::{
        Placement,
        rollout::{MetricGate, Phase, Rollout, RolloutPolicy, Withheld, short},
        text::counted,
    },
};

/// Scripts read it, so fields are only ever added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Forecast {
    pub delivery: Delivery,
    pub message: String,
    /// This and the following fields are only for [`Delivery::Waves`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waves: Vec<PlannedWave>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric: Option<MetricGate>,
    /// Why the clusters would not go back by themselves after a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_rollback: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    AtOnce,
    Waves,
    Queued,
    Rejected,
    /// By the pause label, or until a new publish version.
    Held,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedWave {
    pub name: String,
    /// All of them, in order of names.
    pub clusters: Vec<String>,
    pub soak_ms: u64,
    /// Clusters that are updated at the same time.
    pub concurrent: usize,
    pub approval: bool,
}

impl Forecast {
    /// For an edit that makes no revision yet.
    pub fn held(is_paused: bool) -> Self {
        Self::new(Delivery::Held, format!("the edit {}", not_published(is_paused)))
    }

    fn new(delivery: Delivery, message: String) -> Self {
        Self { delivery, message, waves: Vec::new(), metric: None, no_rollback: None }
    }
}

/// What `course` does with the manifests of the edit; `None` if they are the stable ones and no rollout is under way.
pub fn forecast(
    history: &dyn History,
    (previous, course): (&Placement, &Course),
    policy: &RolloutPolicy,
    grace_ms: u64,
) -> Option<Forecast> {
    let digest = |name| history.content(name).map(|content| content.digest);
    let (delivery, message) = match (&course.state.withheld, course.state.under_way(), previous.rollout.under_way()) {
        (Some(Withheld::Rejected(rejection)), ..) if previous.rollout.rejected.contains(rejection) => {
            let (revision, why) = (short(&rejection.revision), &rejection.message);
            let retry = command("rollout retry", &previous.application);
            (
                Delivery::Rejected,
                format!(
                    "these manifests were rejected as {revision}: {why}; to try them again after the apply: {retry}"
                ),
            )
        }
        (Some(Withheld::Rejected(rejection)), ..) => {
            (Delivery::Rejected, format!("the edit would be rejected: {}", rejection.message))
        }
        (Some(Withheld::Queued), _, running) => {
            let running = running.map(|rollout| format!(" behind {}", short(&rollout.revision)));
            (Delivery::Queued, format!("the edit is queued{}", running.unwrap_or_default()))
        }
        (None, Some(rollout), _) => return Some(in_waves(history, (previous, course), rollout, policy, grace_ms)),
        (None, None, Some(ended)) => (
            Delivery::AtOnce,
            format!("the edit reaches all clusters at once, and ends the rollout of {}", short(&ended.revision)),
        ),
        (None, None, None) if digest(previous.stable()) == digest(&course.name) => return None,
        (None, None, None) => {
            (Delivery::AtOnce, "the edit reaches all clusters at once, without an automatic rollback".into())
        }
    };
    Some(Forecast::new(delivery, message))
}

fn in_waves(
    history: &dyn History,
    (previous, course): (&Placement, &Course),
    rollout: &Rollout,
    policy: &RolloutPolicy,
    grace_ms: u64,
) -> Forecast {
    let back = Difference::of(history, &rollout.revision, &rollout.from);
    let replaces_pods = Difference::of(history, &rollout.from, &rollout.revision).replaces_pods;
    let wave = |(index, name): (usize, &String)| {
        let is_in = |cluster| course.progress.get(cluster).is_some_and(|turn| turn.wave == index);
        let rows = previous.rows.iter().filter(|row| is_in(&row.cluster));
        let mut clusters: Vec<String> = rows.map(|row| row.cluster_name.clone()).collect();
        clusters.sort();
        PlannedWave {
            name: name.clone(),
            soak_ms: advance::times(policy, index, replaces_pods, grace_ms).soak,
            concurrent: advance::concurrent(policy, index, clusters.len()).min(clusters.len()),
            approval: policy.waves.get(index).is_some_and(|wave| wave.approval),
            clusters,
        }
    };
    let (from, waves) = (short(&rollout.from), rollout.waves.len());
    let mut message = match previous.rollout.under_way().map(|running| short(&running.revision)) {
        Some(running) if previous.rollout.count == course.state.count => {
            format!("the rollout of {running} goes on in wave {} of {waves}", rollout.wave + 1)
        }
        Some(running) => format!("the edit replaces {from} and {running} in {}", counted(waves as u64, "wave")),
        None => format!("the edit replaces {from} in {}", counted(waves as u64, "wave")),
    };
    if !matches!(rollout.phase, Phase::Progressing | Phase::AwaitingApproval) {
        message += &format!("; {:?}: {}", rollout.phase, rollout.message);
    }
    Forecast {
        waves: rollout.waves.iter().enumerate().map(wave).collect(),
        metric: policy.metric.clone(),
        no_rollback: why_not_back(policy, &[back], &rollout.from),
        ..Forecast::new(Delivery::Waves, message)
    }
}
