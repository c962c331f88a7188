//! `hanse failovers`: the recent incidents of the fleet, and the time lines of those of one cluster.

use std::process::ExitCode;

use serde::Serialize;

use super::{
    admin::{Connection, print_lines},
    told::Output,
};
use crate::{
    flow::failover::cluster::FailoverPhase,
    kinds::CLUSTER,
    model::{
        Cluster, Timestamp,
        incident::{Incident, IncidentStep},
        text::counted,
        time::human_duration,
    },
};

/// List the incidents in which a cluster was lost, with a time line
#[derive(clap::Args)]
pub struct Args {
    /// Show only this cluster, with all its time lines [default: all clusters, with the newest time line]
    cluster: Option<String>,

    #[arg(short = 'o', long, value_enum, default_value_t = Output::Table)]
    output: Output,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Listed<'a> {
    cluster: &'a str,
    state: &'static str,
    #[serde(flatten)]
    incident: &'a Incident,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let clusters: Vec<Cluster> = match &args.cluster {
        Some(name) => vec![serde_json::from_value(admin.get(&CLUSTER, name).await?)?],
        None => serde_json::from_value(admin.list(&CLUSTER).await?["items"].take())?,
    };
    let mut incidents: Vec<Listed<'_>> = clusters.iter().flat_map(listed).collect();
    incidents.sort_by_key(|listed| (listed.incident.began, listed.cluster));
    match args.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&incidents)?),
        Output::Table if incidents.is_empty() => eprintln!("no incidents"),
        Output::Table => {
            print_list(&clusters, &incidents);
            let first = if args.cluster.is_some() { 0 } else { incidents.len() - 1 };
            incidents[first..].iter().for_each(|listed| print_time_line(listed.cluster, listed.incident));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn listed(cluster: &Cluster) -> impl Iterator<Item = Listed<'_>> {
    let open = match FailoverPhase::of(cluster) {
        Some(FailoverPhase::Lost) => "FailedOver",
        Some(FailoverPhase::Returned) | None => "StandInsRemain",
        Some(phase) => phase.reason(),
    };
    cluster.status.failovers.incidents.iter().map(move |incident| Listed {
        cluster: &cluster.metadata.name,
        state: if incident.ended.is_some() { "Ended" } else { open },
        incident,
    })
}

fn print_list(clusters: &[Cluster], incidents: &[Listed<'_>]) {
    let now = Timestamp(jiff::Timestamp::now());
    let head = ["CLUSTER", "BEGAN", "DURATION", "STATE", "DECIDED BY", "APPLICATIONS", "STAND-INS", "GRADE"];
    let line = |&Listed { cluster, state, incident }: &Listed<'_>| {
        let decided_by = incident.failed_over.map_or("-", |_| incident.requested_by.as_deref().unwrap_or("hub"));
        vec![
            cluster.to_owned(),
            incident.began.to_string(),
            human_duration(incident.ended.unwrap_or(now).millis_since(incident.began)),
            state.to_owned(),
            decided_by.to_owned(),
            incident.applications.to_string(),
            incident.stand_ins.to_string(),
            incident.grade.map_or(if incident.drill { "Drill" } else { "-" }.into(), |grade| format!("{grade:?}")),
        ]
    };
    print_lines([head.map(str::to_owned).into()].into_iter().chain(incidents.iter().map(line)).collect());
    let histories = || clusters.iter().map(|cluster| &cluster.status.failovers);
    let losses: u64 = histories().map(|history| history.losses.total).sum();
    let false_alarms: u64 = histories().map(|history| history.false_alarms.total).sum();
    println!("\nIn total: {}, {}", counted(losses, "failover"), counted(false_alarms, "false alarm"));
}

/// One line for each step, with the time since the beginning; then the Applications that stayed.
pub fn print_time_line(cluster: &str, incident: &Incident) {
    println!("\nTime line of {cluster}, from {}:", incident.began);
    let line = |IncidentStep { at, reason, message }: &IncidentStep| {
        vec![format!("  +{}", human_duration(at.millis_since(incident.began))), reason.clone(), message.clone()]
    };
    print_lines(incident.steps.iter().map(line).collect());
    if incident.steps_omitted > 0 {
        println!("  ({} in the middle omitted)", counted(incident.steps_omitted, "step"));
    }
    if !incident.staying.is_empty() {
        println!("\nApplications that were not replaced:");
        print_lines(incident.staying.iter().map(|(why, names)| vec![format!("  {why}:"), names.clone()]).collect());
    }
}
