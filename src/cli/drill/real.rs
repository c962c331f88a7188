//! `hanse drill --for-real`: has the hub treat clusters as silent, and reports what happened. The hub ends the drill, also if
//! this command is killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    cli::{
        admin::{Admin, is_temporary, print_lines},
        failovers::print_time_line,
        told::{self, Output},
    },
    flow::whatif::drill::Drill,
    kinds::{
        APPLICATION, CLUSTER,
        drill::{DRILL_ANNOTATION, DrillRequest},
    },
    model::{
        Cluster, Conditions, ObjectName, Timestamp, cluster::READY, condition::Truth, incident::Incident, text::named,
        time::human_duration,
    },
};

const LOOK: Duration = Duration::from_secs(1);
/// The Applications are read so long before the end, while their clusters still count as silent.
const LAST_LOOK: Duration = Duration::from_secs(5);
/// How long after the end the hub may be unavailable.
const PATIENCE: Duration = Duration::from_secs(60);

/// Scripts read it, so fields are only ever added.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DrillReport {
    /// What the hub expected.
    forecast: Drill,
    /// By cluster; without those that were not silent for long enough.
    incidents: BTreeMap<String, Incident>,
    /// Affected Applications that were not Ready just before the end, with the reason. `None` if the drill ended earlier.
    not_ready: Option<BTreeMap<String, String>>,
    /// Why the drill has failed; empty if it has not.
    failures: Vec<String>,
}

pub async fn run(admin: &Admin, forecast: Drill, lasts_ms: u64, output: Output) -> anyhow::Result<ExitCode> {
    // The forecast counts every cluster that is not ready as lost.
    for Cluster { metadata, status, .. } in clusters(admin, &forecast.lost).await? {
        let name = &metadata.name;
        ensure!(DrillRequest::of(&metadata).is_none(), "cluster {name} is in a drill already");
        ensure!(status.conditions.is_true(READY), "cluster {name} is not ready: a drill needs a healthy fleet");
    }
    let mut begun = BTreeMap::new();
    let watched = tokio::select! {
        watched = conduct(admin, &forecast, lasts_ms, &mut begun) => watched,
        _ = tokio::signal::ctrl_c() => Ok(None),
    };
    for name in &forecast.lost {
        let ended = annotate(admin, name, Value::Null).await;
        ended.with_context(|| {
            format!("cannot end the drill of cluster {name}; the hub ends it when its time is over")
        })?;
    }
    let not_ready = watched?;
    let of_this_drill = |mut cluster: Cluster| {
        let (name, incident) = (cluster.metadata.name, cluster.status.failovers.incidents.pop()?);
        (begun.get(&name) == Some(&incident.began)).then_some((name, incident))
    };
    let incidents = clusters(admin, &forecast.lost).await?.into_iter().filter_map(of_this_drill).collect();
    let failures = failures(&forecast, &incidents, not_ready.is_some());
    let report = DrillReport { forecast, incidents, not_ready, failures };
    match output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        Output::Table => report.print(),
    }
    Ok(told::code(report.failures.is_empty()))
}

/// Begins the drills, notes their times in `begun`, and waits until one has ended. Returns [`DrillReport::not_ready`].
async fn conduct(
    admin: &Admin,
    forecast: &Drill,
    lasts_ms: u64,
    begun: &mut BTreeMap<String, Timestamp>,
) -> anyhow::Result<Option<BTreeMap<String, String>>> {
    let end = Instant::now() + Duration::from_millis(lasts_ms);
    for name in &forecast.lost {
        let cluster = annotate(admin, name, json!(format!("{}s", lasts_ms / 1000))).await?;
        let drill = DrillRequest::of(&cluster.metadata).context("this version of the hub does not support drills")?;
        begun.insert(name.clone(), drill.began);
    }
    let (names, lasts) = (named(&forecast.lost), human_duration(lasts_ms));
    eprintln!("the hub treats {names} as silent for {lasts}; the workloads there keep running. Ctrl-C ends the drill");
    let mut seen = None;
    loop {
        sleep(LOOK).await;
        if seen.is_none() && Instant::now() + LAST_LOOK >= end {
            seen = Some(not_ready(admin, forecast).await?);
        }
        match clusters(admin, &forecast.lost).await {
            Ok(found) if found.iter().any(|cluster| DrillRequest::of(&cluster.metadata).is_none()) => return Ok(seen),
            Err(error) if !is_temporary(&error) => return Err(error),
            _ => ensure!(Instant::now() < end + PATIENCE, "the hub has not confirmed the end of the drill"),
        }
    }
}

async fn annotate(admin: &Admin, name: &str, lasts: Value) -> anyhow::Result<Cluster> {
    let patch = json!({"metadata": {"annotations": {DRILL_ANNOTATION: lasts}}});
    Ok(serde_json::from_value(admin.patch(&CLUSTER, name, &patch).await?)?)
}

async fn clusters(admin: &Admin, names: &[String]) -> anyhow::Result<Vec<Cluster>> {
    let mut found = Vec::new();
    for name in names {
        found.push(serde_json::from_value(admin.get(&CLUSTER, name).await?)?);
    }
    Ok(found)
}

/// From one list, so that all Applications are seen at the same moment.
async fn not_ready(admin: &Admin, forecast: &Drill) -> anyhow::Result<BTreeMap<String, String>> {
    let affected: BTreeSet<ObjectName> =
        forecast.applications.iter().map(|affected| ObjectName::new(&affected.namespace, &affected.name)).collect();
    let why = |application: &Value| {
        let metadata = &application["metadata"];
        let name = affected.get(&ObjectName::new(metadata["namespace"].as_str()?, metadata["name"].as_str()?))?;
        let conditions: Conditions = serde_json::from_value(application["status"]["conditions"].clone()).ok()?;
        let ready = conditions.get(READY).filter(|ready| ready.status != Truth::True)?;
        Some((name.to_string(), ready.message.clone()))
    };
    Ok(admin.list(&APPLICATION).await?["items"].as_array().into_iter().flatten().filter_map(why).collect())
}

fn failures(forecast: &Drill, incidents: &BTreeMap<String, Incident>, is_complete: bool) -> Vec<String> {
    let of_cluster = |name: &String| match incidents.get(name).filter(|incident| incident.failed_over.is_some()) {
        None => Some(format!("{name} did not fail over")),
        Some(incident) if incident.stand_ins_ready < incident.stand_ins => {
            Some(format!("not all stand-ins for {name} became ready"))
        }
        Some(_) => None,
    };
    let early = (!is_complete).then(|| "it was ended early".to_owned());
    let short = (forecast.total.short + forecast.total.down > 0)
        .then(|| "not all replicas can run in other clusters".to_owned());
    early.into_iter().chain(forecast.lost.iter().filter_map(of_cluster)).chain(short).collect()
}

impl DrillReport {
    fn print(&self) {
        println!("Forecast:\n{}", told::drill(&self.forecast));
        self.incidents.iter().for_each(|(cluster, incident)| print_time_line(cluster, incident));
        if let Some(not_ready) = &self.not_ready {
            let all = self.forecast.applications.len();
            println!(
                "\nApplications that were Ready without {}: {} of {all}",
                named(&self.forecast.lost),
                all - not_ready.len()
            );
            print_lines(not_ready.iter().map(|(name, why)| vec![format!("  not {name}:"), why.clone()]).collect());
        }
        match self.failures.as_slice() {
            [] => println!("\nThe drill has passed."),
            failures => println!("\nThe drill has failed: {}.", failures.join("; ")),
        }
        if self.incidents.values().any(|incident| incident.stand_ins > 0) {
            println!("The stand-ins end as after a real loss; `hanse failovers` shows when.");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_fails_unless_every_cluster_was_replaced() {
        let forecast = Drill { lost: ["ap", "eu", "us"].map(str::to_owned).into(), ..Drill::default() };
        let incident = |stand_ins_ready| Incident {
            failed_over: Some(Timestamp::default()),
            stand_ins: 3,
            stand_ins_ready,
            ..Incident::default()
        };
        let incidents = [("eu".to_owned(), incident(3)), ("us".to_owned(), incident(0))].into();
        let expected = ["it was ended early", "ap did not fail over", "not all stand-ins for us became ready"];
        assert_eq!(failures(&forecast, &incidents, false), expected);
    }
}
