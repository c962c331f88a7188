//! `hanse drain` and `hanse undrain`: move all workloads off a cluster, each after its replacement is healthy.
//!
//! The hub does the work and continues without this command, which only requests it and shows its progress.

use std::{process::ExitCode, time::Duration};

use anyhow::bail;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    admin::{Admin, Connection},
    waiting::Watched,
};
use crate::{
    kinds::CLUSTER,
    model::{cluster::DRAINED, parse_duration},
};

/// How often the hub is asked how far it is.
const ASK: Duration = Duration::from_secs(1);
/// After so many answers in a row that nothing more can leave, the command ends.
const STUCK_MAX: u32 = 3;

/// Move all workloads of a cluster to other clusters; each leaves when its replacement is healthy
#[derive(clap::Args)]
pub struct Args {
    /// Name of the cluster
    name: String,

    /// Do not wait until the drain is finished
    #[arg(long)]
    no_wait: bool,

    /// Stop waiting after this time, e.g. 90s, 30m or 1h; the drain continues
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,

    #[command(flatten)]
    connection: Connection,
}

/// Cancel the drain of a cluster; workloads that have not left stay
#[derive(clap::Args)]
pub struct Undrain {
    /// Name of the cluster
    name: String,

    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    ask(&admin, &args.name, true).await?;
    println!("draining cluster {}: it gets no new workloads", args.name);
    if args.no_wait {
        return Ok(ExitCode::SUCCESS);
    }
    watch(&admin, &args.name, args.timeout.map(|timeout| Instant::now() + timeout)).await
}

pub async fn undo(args: Undrain) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    ask(&admin, &args.name, false).await?;
    println!(
        "the drain of cluster {} is cancelled: workloads that have not left stay, and it can get new ones",
        args.name
    );
    Ok(ExitCode::SUCCESS)
}

async fn ask(admin: &Admin, name: &str, drain: bool) -> anyhow::Result<()> {
    admin.patch(&CLUSTER, name, &json!({"spec": {"drain": drain}})).await?;
    Ok(())
}

/// Prints what is left whenever that changes, until nothing is.
async fn watch(admin: &Admin, name: &str, until: Option<Instant>) -> anyhow::Result<ExitCode> {
    let (mut told, mut stuck) = (String::new(), 0);
    let watched =
        Watched { what: format!("the drain of {name}"), command: format!("kubectl get cluster {name} -o wide"), until };
    loop {
        let (cluster, _) = watched.read(async || admin.get(&CLUSTER, name).await).await?;
        if cluster["spec"]["drain"] != true {
            bail!("the drain of {name} was cancelled by another request");
        }
        let mut conditions = cluster["status"]["conditions"].as_array().into_iter().flatten();
        let drained = conditions.find(|condition| condition["type"] == DRAINED).unwrap_or(&Value::Null);
        let message = drained["message"].as_str().unwrap_or_default();
        if message != told {
            println!("{message}");
            told = message.to_owned();
        }
        if drained["status"] == "True" {
            return Ok(ExitCode::SUCCESS);
        }
        stuck = if drained["reason"] == "FitsNowhereElse" { stuck + 1 } else { 0 };
        if stuck >= STUCK_MAX {
            println!(
                "the remaining workloads leave when their policies select another cluster that has room. \
                 `hanse undrain {name}` cancels the drain"
            );
            return Ok(ExitCode::FAILURE);
        }
        if watched.is_overdue() {
            println!("the drain of {name} continues; `hanse undrain {name}` cancels it");
            return Ok(ExitCode::FAILURE);
        }
        sleep(ASK).await;
    }
}
