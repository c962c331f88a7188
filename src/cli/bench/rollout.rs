//! `rollout`: from the edit of an image until a watch on the hub shows that its rollout has succeeded.
//!
//! Every Application runs in every cluster, and pods are ready at once: the time is that of hub and agents.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use futures::{AsyncBufReadExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Row,
    hub::{Hub, application, applications, create, each, everywhere, merge},
    load::{Samples, milliseconds},
    members::{Members, Orders, name},
    rest::{CREATES_AT_ONCE, NAMESPACE},
};
use crate::model::{
    object::Metadata,
    rollout::{Phase, RolloutPolicy, RolloutStatus, TurnState},
};

const WAIT_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Number of simulated member clusters.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..))]
    clusters: u16,
    /// Percentage of the clusters in each wave.
    #[arg(long, value_delimiter = ',', default_values_t = [20, 30, 50], value_parser = clap::value_parser!(u32).range(1..=100))]
    waves: Vec<u32>,
    /// How long each cluster has to be healthy, e.g. 0 or 5s.
    #[arg(long = "soak", value_name = "TIME", default_value = "0", value_parser = RolloutPolicy::millis)]
    soak_ms: u64,
    /// Numbers of rollouts at the same time, one row for each.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100], value_parser = clap::value_parser!(u16).range(1..=250))]
    pub rollouts: Vec<u16>,
    /// How often each Application is rolled out.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
}

/// One row: `count` rollouts at the same time.
pub async fn run(directory: &Path, options: &Options, count: usize) -> anyhow::Result<Row> {
    ensure!(options.waves.iter().sum::<u32>() == 100, "the percentages of --waves must add up to 100");
    let (hub, clusters) = (Hub::start(directory).await?, usize::from(options.clusters));
    let orders = Orders { instant_pods: true, ..Orders::new(&hub.url, hub.invite((0..clusters).map(name)).await?) };
    let members = Members::start(directory, &orders).await?;
    hub.wait_for_clusters(clusters).await?;
    hub.make_namespace(NAMESPACE).await?;
    apply(&hub, options, count, 0).await?;
    hub.wait_for_running(NAMESPACE, count, WAIT_MAX).await?;

    let (hub_before, members_before, first) = (hub.usage()?, members.usage()?, hub.revision().await?);
    let mut times = Vec::new();
    for round in 1..=options.rounds {
        let (from, begin) = (hub.revision().await?, Instant::now());
        let both =
            futures::future::try_join(apply(&hub, options, count, round), ends(&hub, from, round, count, clusters));
        let ((), ended) = timeout(WAIT_MAX, both).await.context("not all rollouts have ended")??;
        times.extend(ended.into_values().map(|end| end - begin));
        hub.wait_for_running(NAMESPACE, count, WAIT_MAX).await?;
    }
    let (all, used) = (times.len() as u64, hub.usage()?.since(hub_before));
    let mut samples: Samples = times.into_iter().collect();
    let mut row: Row = serde_json::from_value(json!({
        "clusters": clusters,
        "waves_percent": options.waves,
        "soak_ms": options.soak_ms,
        "rollouts": count,
        "samples": all,
        "p90_ms": milliseconds(samples.percentile(90.0)),
        "hub_cpu_ms_per_rollout": used.cpu_ms / all,
        "hub_rss_bytes": used.rss_bytes,
        "hub_writes_per_rollout": (hub.revision().await? - first) / all,
        "agents_cpu_ms_per_rollout": members.usage()?.since(members_before).cpu_ms / all,
    }))?;
    samples.into_row("", &mut row);
    Ok(row)
}

/// Creates the Applications in round 0, and gives them another image in each later one.
async fn apply(hub: &Hub, options: &Options, count: usize, round: u64) -> anyhow::Result<()> {
    let waves: Vec<Value> = options.waves.iter().map(|percent| json!({"percent": percent})).collect();
    let properties = json!({"waves": waves, "soak": format!("{}s", options.soak_ms / 1000)});
    let policies = json!([everywhere()[0], {"name": "waves", "type": RolloutPolicy::TYPE, "properties": properties}]);
    let client = hub.client();
    each(count, CREATES_AT_ONCE, move |number| {
        let (client, path, name) = (client.clone(), applications(NAMESPACE), format!("app-{number:05}"));
        let mut object = application(&name, &policies);
        object["spec"]["components"][0]["properties"]["image"] = json!(format!("nginx:1.29.{round}"));
        async move {
            match round {
                0 => create(&client, &path, &object).await,
                _ => merge(&client, &format!("{path}/{name}"), &object).await,
            }
        }
    })
    .await
}

/// When each of `count` Applications was first seen to have completed its rollout number `round`.
async fn ends(
    hub: &Hub,
    from: u64,
    round: u64,
    count: usize,
    clusters: usize,
) -> anyhow::Result<BTreeMap<String, Instant>> {
    #[derive(Deserialize)]
    struct Event {
        object: Object,
    }
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        #[serde(default)]
        rollout: RolloutStatus,
    }
    let (mut ended, mut start) = (BTreeMap::new(), format!("&resourceVersion={from}"));
    // The hub ends the watch of a reader that falls behind. The next watch begins with the present state.
    loop {
        let path = format!("{}?watch=true{}", applications(NAMESPACE), std::mem::take(&mut start));
        let lines = hub.client().request_stream(http::Request::get(path).body(vec![])?).await?.lines();
        let mut lines = std::pin::pin!(lines);
        while let Some(line) = lines.try_next().await?.filter(|line| !line.starts_with(r#"{"type":"ERROR""#)) {
            let Object { metadata, status: Status { rollout } } = serde_json::from_str::<Event>(&line)?.object;
            let healthy: usize = rollout.waves.iter().filter_map(|wave| wave.counts.get(&TurnState::Healthy)).sum();
            match rollout.phase.filter(|phase| rollout.number == round && !phase.is_under_way()) {
                Some(Phase::Succeeded) if healthy == clusters => {
                    ended.entry(metadata.name).or_insert_with(Instant::now)
                }
                Some(_) => {
                    bail!("{} is healthy in {healthy} of {clusters} clusters: {}", metadata.name, rollout.message)
                }
                None => continue,
            };
            if ended.len() == count {
                return Ok(ended);
            }
        }
    }
}
