//! `failover`: from the loss of a cluster until its replicas are ready elsewhere, with the default times of the hub. Before the
//! loss: what heartbeats cost, how long a drill takes, and whether late heartbeats cause a failover.
//!
//! Every Application has a replica in the cluster that is lost. Times are taken when a watch on the hub shows a change.

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use futures::{AsyncBufReadExt, Stream, StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{
    Row,
    hub::{CLUSTERS, Hub, applications, create, each, get, placed},
    load::{Samples, milliseconds},
    members::{Members, Orders, name},
    real,
    rest::{CREATES_AT_ONCE, NAMESPACE, SETTLING},
};
use crate::{
    hub::{
        allow_open_files,
        limits::{self, CLUSTER_GRACE},
    },
    kinds::DRILL_REVIEW,
    model::{
        Conditions,
        cluster::{FAILED_OVER, READY},
        condition::Truth,
        object::Metadata,
    },
};

/// Number of the member that is lost.
const LOST: usize = 0;
/// Its nodes have two pod slots for each Application: a pod that has just started counts twice, as used and as reserved, until
/// its report is stored.
const LOST_NODES: usize = 20;
/// Clusters of one Application, with one replica in each.
const SPREAD: usize = 3;
/// Clusters whose loss is drilled, each by itself.
const DRILLS: usize = 20;
/// An agent is paused for so long, and then runs for a grace. With the two seconds between heartbeats and the time to connect
/// again, that is just less than the 30 seconds after which its cluster fails over.
const PAUSE: Duration = Duration::from_secs(26);
const WAIT_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Number of simulated member clusters.
    #[arg(long, value_name = "N", default_value_t = 100)]
    clusters: usize,
    /// Use this number of real control planes instead (requires e2e/), and measure only the loss.
    #[arg(long, value_name = "N", conflicts_with_all = ["clusters", "rest_seconds", "pauses"])]
    real: Option<usize>,
    /// Number of Applications; each has a replica in the cluster that is lost.
    #[arg(long = "apps", value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=1000))]
    applications: u16,
    /// How long the cost of heartbeats is measured; 0 skips it.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    rest_seconds: u64,
    /// How often the heartbeats of a cluster are delayed to just before its failover; 0 skips it.
    #[arg(long, value_name = "N", default_value_t = 3)]
    pauses: usize,
}

pub async fn run(directory: &Path, options: &Options) -> anyhow::Result<Vec<Row>> {
    let (clusters, count) = (options.real.unwrap_or(options.clusters), usize::from(options.applications));
    ensure!(clusters >= SPREAD, "at least {SPREAD} clusters are required");
    // The processes of the members inherit the raised limit.
    let files = allow_open_files();
    let most = limits::room(files).machines / 2;
    ensure!(
        clusters <= most,
        "with {files} open files, one replica of the hub accepts the agents of at most {most} clusters"
    );
    let hub = Hub::start_with(directory, CLUSTER_GRACE).await?;
    let mut rows = Vec::new();
    if options.real.is_some() {
        let mut members = real::join(&hub, directory, clusters).await?;
        fill(&hub, clusters, count).await?;
        rows.push(loss(&hub, count, members.remove(LOST)).await?);
    } else {
        let mut tokens = hub.invite((0..clusters).map(name)).await?;
        // In a process of its own, which can be paused and killed.
        let apart = directory.join("lost");
        std::fs::create_dir(&apart)?;
        let orders = Orders { nodes: LOST_NODES, ..Orders::new(&hub.url, vec![tokens.remove(LOST)]) };
        let lost = Members::start(&apart, &orders).await?;
        let _others = Members::start(directory, &Orders::new(&hub.url, tokens)).await?;
        hub.wait_for_clusters(clusters).await?;
        fill(&hub, clusters, count).await?;
        if options.rest_seconds > 0 {
            rows.push(heartbeats(&hub, clusters, options.rest_seconds).await?);
        }
        rows.push(drills(&hub, clusters).await?);
        if options.pauses > 0 {
            rows.push(soak(&hub, &lost, options.pauses).await?);
        }
        // After a false failover nothing is left to measure.
        if rows.iter().all(|row| row["false_failovers"].as_u64().unwrap_or(0) == 0) {
            rows.push(loss(&hub, count, lost).await?);
        }
    }
    let kind = if options.real.is_some() { "kube-apiserver" } else { "embedded" };
    let with_fleet = |mut row: Value| {
        (row["clusters"], row["applications"], row["member_kind"]) = (json!(clusters), json!(count), json!(kind));
        Ok(serde_json::from_value(row)?)
    };
    rows.into_iter().map(with_fleet).collect()
}

async fn fill(hub: &Hub, clusters: usize, count: usize) -> anyhow::Result<()> {
    hub.make_namespace(NAMESPACE).await?;
    let client = hub.client();
    each(count, CREATES_AT_ONCE, move |number| {
        let others = (1..SPREAD).map(|next| 1 + (number + next) % (clusters - 1));
        let names: Vec<String> = others.chain([LOST]).map(name).collect();
        let placement =
            json!({"mode": "Divided", "division": "Weighted", "weights": [{"clusters": names, "weight": 1}]});
        let (client, object) = (client.clone(), placed(&format!("app-{number:05}"), SPREAD, &placement));
        async move { create(&client, &applications(NAMESPACE), &object).await }
    })
    .await?;
    hub.wait_for_running(NAMESPACE, count, WAIT_MAX).await?;
    check_all_affected(&get(&hub.client(), &applications(NAMESPACE)).await?)
}

/// The measurement would wait in vain for the failover of an Application that has no replica in the lost cluster.
fn check_all_affected(list: &Value) -> anyhow::Result<()> {
    let lost = name(LOST);
    for application in list["items"].as_array().context("a list without items")? {
        let mut rows = application["status"]["placement"]["rows"].as_array().into_iter().flatten();
        let known = &application["metadata"]["name"];
        ensure!(rows.any(|row| row["cluster"] == lost), "{lost} had no room for {known}: use fewer Applications");
    }
    Ok(())
}

async fn heartbeats(hub: &Hub, clusters: usize, seconds: u64) -> anyhow::Result<Value> {
    sleep(SETTLING).await;
    let (revision, before) = (hub.revision().await?, hub.usage()?);
    sleep(Duration::from_secs(seconds)).await;
    let used = hub.usage()?.since(before);
    Ok(json!({
        "case": "heartbeats",
        "agent_replicas": 2 * clusters,
        "seconds": seconds,
        "hub_core_percent": (used.cpu_ms / seconds) as f64 / 10.0,
        "hub_rss_bytes": used.rss_bytes,
        "hub_writes": hub.revision().await? - revision,
    }))
}

async fn drills(hub: &Hub, clusters: usize) -> anyhow::Result<Value> {
    let (version, kind) = (DRILL_REVIEW.gvk.api_version(), &DRILL_REVIEW.gvk.kind);
    let path = format!("/apis/{version}/{}", DRILL_REVIEW.plural);
    let mut times = Vec::new();
    for number in (LOST..clusters).step_by(clusters.div_ceil(DRILLS)) {
        let review = json!({"apiVersion": version, "kind": kind, "spec": {"lose": [{"clusters": [name(number)]}]}});
        let begin = Instant::now();
        create(&hub.client(), &path, &review).await?;
        times.push(begin.elapsed());
    }
    let mut row = Row::from_iter([("case".to_owned(), json!("drill")), ("drills".to_owned(), json!(times.len()))]);
    times.into_iter().collect::<Samples>().into_row("", &mut row);
    Ok(row.into())
}

async fn soak(hub: &Hub, late: &Members, pauses: usize) -> anyhow::Result<Value> {
    let (mut unknown, mut failed_over) = (0, BTreeSet::new());
    for _ in 0..pauses {
        let changes = watch(hub, CLUSTERS).await?.take_until(sleep(PAUSE + CLUSTER_GRACE));
        late.signal("STOP").await?;
        sleep(PAUSE).await;
        late.signal("CONT").await?;
        let changes: Vec<Object> = changes.try_collect().await?;
        unknown += usize::from(changes.iter().any(|cluster| cluster.is(READY, Truth::Unknown)));
        let lost = changes.into_iter().filter(|cluster| cluster.is(FAILED_OVER, Truth::True));
        failed_over.extend(lost.map(|cluster| cluster.metadata.name));
    }
    Ok(json!({
        "case": "late heartbeats",
        "pauses": pauses,
        "pause_ms": milliseconds(PAUSE),
        "pauses_noticed": unknown,
        "false_failovers": failed_over.len(),
    }))
}

/// `member` is killed by dropping it.
async fn loss<Member>(hub: &Hub, count: usize, member: Member) -> anyhow::Result<Value> {
    let (clusters, applications) = (watch(hub, CLUSTERS).await?, watch(hub, &applications(NAMESPACE)).await?);
    let mut changes = std::pin::pin!(futures::stream::select(clusters, applications));
    let (before, begin, mut timeline) = (hub.usage()?, Instant::now(), Timeline::default());
    drop(member);
    loop {
        let Timeline { decided, ready, .. } = &timeline;
        let stuck = || format!("of {count} Applications, {} were decided and {} are ready", decided.len(), ready.len());
        let change =
            timeout(WAIT_MAX.saturating_sub(begin.elapsed()), changes.try_next()).await.with_context(stuck)??;
        timeline.note(&change.context("the hub has ended the watches")?, begin.elapsed());
        if let Some(mut row) = timeline.figures(count) {
            row["hub_cpu_ms"] = json!(hub.usage()?.since(before).cpu_ms);
            return Ok(row);
        }
    }
}

/// Times since the loss.
#[derive(Debug, Default)]
struct Timeline {
    unknown: Option<Duration>,
    detected: Option<Duration>,
    /// Applications with stand-ins, and those of them that run completely.
    decided: BTreeSet<String>,
    ready: BTreeSet<String>,
    last_decision: Duration,
    last_ready: Duration,
}

impl Timeline {
    fn note(&mut self, object: &Object, at: Duration) {
        let (known, has_failed_over) = (&object.metadata.name, object.is(FAILED_OVER, Truth::True));
        if *known == name(LOST) {
            self.unknown = self.unknown.or(object.is(READY, Truth::Unknown).then_some(at));
            self.detected = self.detected.or(has_failed_over.then_some(at));
        } else if has_failed_over && object.metadata.namespace == NAMESPACE {
            if self.decided.insert(known.clone()) {
                self.last_decision = at;
            }
            if object.is(READY, Truth::True) && self.ready.insert(known.clone()) {
                self.last_ready = at;
            }
        }
    }

    /// `None` until `count` Applications are ready.
    fn figures(&self, count: usize) -> Option<Value> {
        let (unknown, detected) = self.unknown.zip(self.detected).filter(|_| self.ready.len() == count)?;
        Some(json!({
            "case": "loss",
            "unknown_ms": milliseconds(unknown),
            "detected_ms": milliseconds(detected),
            "decided_after_detection_ms": milliseconds(self.last_decision.saturating_sub(detected)),
            "ready_after_detection_ms": milliseconds(self.last_ready.saturating_sub(detected)),
            "whole_ms": milliseconds(self.last_ready),
        }))
    }
}

/// What is read of a Cluster or an Application.
#[derive(Debug, Deserialize)]
struct Object {
    metadata: Metadata,
    status: Status,
}

#[derive(Debug, Deserialize)]
struct Status {
    conditions: Conditions,
}

impl Object {
    fn is(&self, type_: &str, status: Truth) -> bool {
        self.status.conditions.get(type_).is_some_and(|condition| condition.status == status)
    }
}

/// Changes of a collection from now on.
async fn watch(hub: &Hub, path: &str) -> anyhow::Result<impl Stream<Item = anyhow::Result<Object>> + use<>> {
    #[derive(Deserialize)]
    struct Event {
        object: Object,
    }
    let path = format!("{path}?watch=true&timeoutSeconds=3600&resourceVersion={}", hub.revision().await?);
    let lines = hub.client().request_stream(http::Request::get(path).body(vec![])?).await?.lines();
    Ok(lines.map(|line| Ok(serde_json::from_str::<Event>(&line?).context("a watch has failed")?.object)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_that_the_loss_would_not_affect_is_an_error() {
        let placed_in = |number| json!({"status": {"placement": {"rows": [{"cluster": name(number)}]}}});
        assert!(check_all_affected(&json!({"items": [placed_in(LOST)]})).is_ok());
        assert!(check_all_affected(&json!({"items": [placed_in(LOST), placed_in(LOST + 1)]})).is_err());
    }

    #[test]
    fn the_last_application_counts_and_only_its_first_change() {
        let object = |namespace: &str, name: &str, ready: &str, failed_over: &str| {
            let condition = |(type_, status)| {
                json!({"type": type_, "status": status, "reason": "", "message": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"})
            };
            let conditions = [(READY, ready), (FAILED_OVER, failed_over)].map(condition);
            let object =
                json!({"metadata": {"name": name, "namespace": namespace}, "status": {"conditions": conditions}});
            serde_json::from_value::<Object>(object).expect("an object")
        };
        let mut timeline = Timeline::default();
        for (seconds, object) in [
            (1, object(NAMESPACE, "a", "True", "False")),
            (10, object("", &name(LOST), "Unknown", "False")),
            (30, object("", &name(LOST), "Unknown", "True")),
            (31, object(NAMESPACE, "a", "False", "True")),
            (32, object(NAMESPACE, "b", "True", "True")),
            (35, object(NAMESPACE, "a", "True", "True")),
        ] {
            assert_eq!(timeline.figures(2), None);
            timeline.note(&object, Duration::from_secs(seconds));
        }
        let expected = json!({"case": "loss", "unknown_ms": 10_000.0, "detected_ms": 30_000.0,
            "decided_after_detection_ms": 2_000.0, "ready_after_detection_ms": 5_000.0, "whole_ms": 35_000.0});
        assert_eq!(timeline.figures(2), Some(expected));
    }
}
