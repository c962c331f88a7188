//! The steps of the tour that roll out a good revision and a bad one.

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Member, Stage, deployment, poll};
use crate::{
    kinds::APPLICATION,
    model::rollout::{Phase, RolloutStatus, WaveStatus},
};

pub const TIMES: &str = "times are shortened: a new revision has to be healthy, or to fail, for 1 s instead of 60 s";
const NAME: &str = "news";
const FIRST: &str = "nginx:1.29";
const GOOD: &str = "nginx:1.30";
/// Simulated pods with this tag crash.
const BAD: &str = "nginx:crash";

/// The clusters of the Application. They are simulated, so that no real cluster gets a bad image.
fn members(stage: &Stage) -> impl Iterator<Item = &Member> {
    stage.members.iter().filter(|member| member.simulated.is_some()).take(3)
}

pub fn is_possible(stage: &Stage) -> bool {
    members(stage).count() > 1
}

pub async fn good(stage: &Stage) -> anyhow::Result<String> {
    apply(stage, FIRST).await?;
    runs_everywhere(stage, FIRST).await?;
    apply(stage, GOOD).await?;
    let waves = ended(stage, Phase::Succeeded).await?.waves;
    runs_everywhere(stage, GOOD).await?;
    ensure!(waves.len() > 1, "{GOOD} reached all clusters at once");
    let names =
        |wave: &WaveStatus| wave.clusters.iter().map(|cluster| &*cluster.name).collect::<Vec<_>>().join(" and ");
    Ok(format!("{GOOD} went to {}", waves.iter().map(names).collect::<Vec<_>>().join(", then to ")))
}

pub async fn bad(stage: &Stage) -> anyhow::Result<String> {
    let generation = |member: &Member| live(member)["metadata"]["generation"].as_u64();
    let before: Vec<_> = members(stage).map(generation).collect();
    apply(stage, BAD).await?;
    let why = ended(stage, Phase::RolledBack).await?.message;
    runs_everywhere(stage, GOOD).await?;
    let spared = members(stage).zip(&before).filter(|(member, before)| generation(member) == **before);
    let spared: Vec<&str> = spared.map(|(member, _)| member.name.as_str()).collect();
    ensure!(spared.len() + 1 == before.len(), "{BAD} reached {} clusters", before.len() - spared.len());
    stage.api.delete(&APPLICATION, "default", NAME).await?;
    poll("the Application is gone", || async { Ok(stage.api.get(&APPLICATION, "default", NAME).await?.is_none()) })
        .await?;
    Ok(format!("{why}, which is back at {GOOD}; {} never got {BAD}", spared.join(" and ")))
}

async fn apply(stage: &Stage, image: &str) -> anyhow::Result<()> {
    let clusters: Vec<&String> = members(stage).map(|member| &member.name).collect();
    let application = json!({
        "apiVersion": APPLICATION.gvk.api_version(), "kind": APPLICATION.gvk.kind, "metadata": {"name": NAME},
        "spec": {
            "components": [{"name": NAME, "type": "webservice", "properties": {"image": image, "cpu": "10m"}}],
            "policies": [
                {"name": "where", "type": "topology", "properties": {"clusters": clusters}},
                {"name": "quick", "type": "rollout", "properties": {"soak": "1s", "failAfter": "1s"}},
            ],
        },
    });
    stage.api.apply(&APPLICATION, &application).await
}

async fn status(stage: &Stage) -> anyhow::Result<Value> {
    Ok(stage.api.get(&APPLICATION, "default", NAME).await?.context("the Application is missing")?["status"].take())
}

async fn ended(stage: &Stage, phase: Phase) -> anyhow::Result<RolloutStatus> {
    let has_ended = || async { Ok(status(stage).await?["rollout"]["phase"] == json!(phase)) };
    poll(&format!("the rollout is {phase:?}"), has_ended).await?;
    Ok(RolloutStatus::deserialize(&status(stage).await?["rollout"])?)
}

async fn runs_everywhere(stage: &Stage, image: &str) -> anyhow::Result<()> {
    let has = |member: &Member| live(member)["spec"]["template"]["spec"]["containers"][0]["image"] == image;
    poll(&format!("{image} is healthy in all its clusters"), || async {
        Ok(members(stage).all(has) && status(stage).await?["serviceCounts"]["healthy"] == members(stage).count())
    })
    .await
}

/// The Deployment in the member itself.
fn live(member: &Member) -> Value {
    member
        .simulated
        .as_ref()
        .and_then(|cluster| cluster.read(|member| member.get(&deployment(NAME))))
        .unwrap_or_default()
}
