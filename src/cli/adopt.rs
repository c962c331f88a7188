//! `hanse adopt`: objects that run in member clusters already become an Application's, without a restart.
//!
//! The agents do it; here it is reported first, then asked for and watched.

use std::{process::ExitCode, time::Duration};

use anyhow::anyhow;
use serde_json::{Value, json};
use tokio::{
    signal,
    time::{Instant, sleep},
};

use super::admin::{Admin, Connection, Subject, text};
use crate::{
    kinds::{APPLICATION, WORK, application::ADOPT_ANNOTATION},
    model::{ObjectName, parse_duration},
};

const ASK: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Take over objects that run in member clusters already, without a restart; says first what would change
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    application: Subject,

    /// Take them over; without it nothing is changed
    #[arg(long)]
    yes: bool,

    /// Stop waiting after this time, e.g. 90s or 5m; the agents continue
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "yes")]
    timeout: Option<Duration>,

    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let name = args.application.name(&admin);
    // An Application that is not there is an error, not one without such objects.
    admin.get_in(&APPLICATION, &name).await?;
    let found = standing(&admin, &name).await?;
    found.refused.iter().for_each(|line| println!("refused by the agent of {line}"));
    let success = if found.refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if found.unmanaged.is_empty() && !found.is_behind {
        println!("{name}: there are no existing objects to take over");
        return Ok(success);
    }
    found.unmanaged.iter().for_each(|line| println!("{line}"));
    if !args.yes {
        println!("nothing was changed; `hanse adopt {} -n {} --yes` takes them over", name.name, name.namespace);
        return Ok(ExitCode::SUCCESS);
    }
    annotate(&admin, &name, json!("true")).await?;
    let left = tokio::select! {
        left = taken_over(&admin, &name, Instant::now() + args.timeout.unwrap_or(TIMEOUT)) => left,
        interrupted = signal::ctrl_c() => Err(interrupted.map_or_else(Into::into, |()| anyhow!("interrupted"))),
    };
    // It was meant for what is there now, not for what may come: so it goes however this ends.
    annotate(&admin, &name, Value::Null).await?;
    let left = left?;
    if left.is_empty() {
        println!("{name}: they belong to the Application now");
        return Ok(success);
    }
    println!("not taken over:");
    left.iter().for_each(|line| println!("{line}"));
    Ok(ExitCode::FAILURE)
}

/// Waits until all is taken over, or the time is over; what is left then.
async fn taken_over(admin: &Admin, name: &ObjectName, until: Instant) -> anyhow::Result<Vec<String>> {
    loop {
        sleep(ASK).await;
        let now = standing(admin, name).await?;
        if (now.unmanaged.is_empty() && !now.is_behind) || Instant::now() >= until {
            return Ok(now.unmanaged);
        }
    }
}

async fn annotate(admin: &Admin, name: &ObjectName, value: Value) -> anyhow::Result<()> {
    let patch = json!({"metadata": {"annotations": {ADOPT_ANNOTATION: value}}});
    admin.patch_in(&APPLICATION, name, &patch).await.map(drop)
}

struct Standing {
    /// A line for each cluster whose agent refuses the Application as a whole.
    refused: Vec<String>,
    /// A line for each object that exists and is not the Application's.
    unmanaged: Vec<String>,
    /// An agent has not told of the newest revision yet.
    is_behind: bool,
}

async fn standing(admin: &Admin, name: &ObjectName) -> anyhow::Result<Standing> {
    let works = admin.of_application(&WORK, "hanse.dev/application", name).await?;
    Ok(read(works["items"].as_array().map(Vec::as_slice).unwrap_or_default()))
}

fn read(works: &[Value]) -> Standing {
    let mut standing = Standing { refused: Vec::new(), unmanaged: Vec::new(), is_behind: works.is_empty() };
    for work in works {
        let is_current = work["status"]["generation"] == work["spec"]["generation"];
        if let Some(message) = work["status"]["refused"]["message"].as_str().filter(|_| is_current) {
            standing.refused.push(format!("{}: {message}", text(&work["spec"]["clusterName"])));
        }
        standing.is_behind |= !is_current;
        let objects = work["status"]["objects"].as_array().into_iter().flatten();
        for object in objects.filter(|object| object["reason"] == "NotOurs") {
            let (cluster, what, message) = (&work["spec"]["clusterName"], &object["object"], &object["message"]);
            let line = format!("{}: {} {}: {}", text(cluster), text(&what["kind"]), text(&what["name"]), text(message));
            standing.unmanaged.push(line);
        }
        standing.is_behind |= work["status"]["objects"]
            .as_array()
            .is_some_and(|objects| objects.iter().any(|object| object["state"] == "Pending"));
    }
    standing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_refuses_the_application_is_named() {
        let refused = json!({"reason": "ForeignIncarnation", "message": "the hub was recovered"});
        let work = |status: Value| json!({"spec": {"clusterName": "eu", "generation": 2}, "status": status});
        let found = read(&[work(json!({"generation": 2, "refused": refused})), work(json!({"generation": 2}))]);
        assert_eq!(found.refused, ["eu: the hub was recovered"]);
    }
}
