//! `hanse rollout` and `hanse rollback`: show a rollout, and make requests about it. No command changes a spec.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    admin::{Connection, Subject, is_temporary},
    history::revision_name,
    waiting::{self, PATIENCE},
};
use crate::{
    kinds::APPLICATION,
    model::rollout::{
        Action, PAUSE_LABEL, Request, RolloutStatus,
        request::{REQUEST_ANNOTATION, REQUEST_AUTHOR_ANNOTATION},
    },
};

mod status;

/// Show, pause, resume, abort, skip or retry the rollout of an Application
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show every wave and cluster, what it waits for, and since when
    Status(status::Args),
    /// Update no further cluster; a failure still causes a rollback
    Pause(Target),
    /// Continue a rollout that is paused or halted
    Resume(Target),
    /// Reject the revision that is rolled out; all clusters go back at once
    Abort(Back),
    /// Count the present wave as healthy, and begin the next one
    Skip(Target),
    /// Try a rejected or halted revision again
    Retry(Target),
}

#[derive(clap::Args)]
struct Target {
    #[command(flatten)]
    application: Subject,

    #[command(flatten)]
    connection: Connection,
}

#[derive(clap::Args)]
struct Back {
    /// Go back even if that deletes volumes or custom objects that the older revision does not have
    #[arg(long)]
    discard_data: bool,

    #[command(flatten)]
    target: Target,
}

/// Serve an earlier revision of an Application in all clusters at once; its spec stays as it is
#[derive(clap::Args)]
pub struct Rollback {
    /// A revision that was stable, e.g. v3 [default: the last one]
    #[arg(long, value_name = "REVISION")]
    to: Option<String>,

    #[command(flatten)]
    back: Back,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (action, target, discard_data) = match args.command {
        Command::Status(args) => return status::run(args).await,
        Command::Pause(target) => (Action::Pause, target, false),
        Command::Resume(target) => (Action::Resume, target, false),
        Command::Abort(back) => (Action::Abort, back.target, back.discard_data),
        Command::Skip(target) => (Action::Skip, target, false),
        Command::Retry(target) => (Action::Retry, target, false),
    };
    request(&target, action, None, discard_data).await
}

pub async fn back(Rollback { to, back }: Rollback) -> anyhow::Result<ExitCode> {
    request(&back.target, Action::Rollback, to.as_deref(), back.discard_data).await
}

/// Makes a request, prints the answer of the hub, and removes the request.
async fn request(target: &Target, action: Action, to: Option<&str>, discard_data: bool) -> anyhow::Result<ExitCode> {
    let admin = target.connection.open().await?;
    let name = target.application.name(&admin);
    let application = admin.get_in(&APPLICATION, &name).await?;
    let metadata = &application["metadata"];
    ensure!(metadata["deletionTimestamp"].is_null(), "{name} is being deleted");
    ensure!(metadata["labels"][PAUSE_LABEL] != "true", "{name} has the label {PAUSE_LABEL}; remove the label first");
    let RolloutStatus { number, wave, .. } = status_of(&application)?;
    let (id, to) = (uuid::Uuid::new_v4().to_string(), to.map(|to| revision_name(&name, to)));
    let request = Request { id, action, seen: Some((number, wave)), to, discard_data };
    let text = serde_json::to_string(&request)?;
    let reply = |application: &Value| {
        let answer = status_of(application).ok()?.answer.filter(|answer| answer.id == request.id)?;
        Some((answer.accepted, answer.message))
    };
    let annotations = json!({REQUEST_ANNOTATION: text, REQUEST_AUTHOR_ANNOTATION: null});
    let answer = waiting::ask(&admin, &name, annotations, reply).await;
    // Also after an error: a write whose outcome is unknown may have been stored.
    let removed = admin.remove_annotation(&APPLICATION, &name, (REQUEST_ANNOTATION, &text)).await;
    let fate = match &removed {
        Ok(_) => "the request is withdrawn",
        Err(error) if is_temporary(error) => "the request could not be withdrawn, and may still be carried out",
        Err(_) => "another write has replaced the request",
    };
    let answer = answer?.or_else(|| reply(removed.as_ref().ok()?));
    let answer = answer.with_context(|| format!("{name}: no answer within {} s; {fate}", PATIENCE.as_secs()))?;
    waiting::report(&name, answer)
}

/// Empty for an Application whose manifests have never changed.
fn status_of(application: &Value) -> anyhow::Result<RolloutStatus> {
    let status = Option::<RolloutStatus>::deserialize(&application["status"]["rollout"]);
    Ok(status.context("cannot read status.rollout; the hub may be newer than this command")?.unwrap_or_default())
}
