//! `hanse approve`: decide the ApprovalRequest that a rollout waits for.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::admin::{Admin, Connection, Subject, if_found};
use crate::{
    kinds::{APPLICATION, APPROVAL_REQUEST},
    model::{
        ObjectName,
        rollout::{
            Phase, RolloutStatus,
            approval::{ApprovalDecision, ApprovalRequest, request_name},
            short,
        },
    },
};

/// The leader creates the request just after the status that names it.
const ATTEMPTS_MAX: usize = 50;
const PAUSE: Duration = Duration::from_millis(200);

/// Start the wave of a rollout that waits for an approval
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    application: Subject,

    /// Deny it instead: the revision counts as failed
    #[arg(long)]
    deny: bool,

    /// Fail unless this is the revision that waits, such as v8
    #[arg(long)]
    revision: Option<String>,

    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let name = args.application.name(&admin);
    let application = admin.get_in(&APPLICATION, &name).await?;
    let status: Option<RolloutStatus> =
        serde_json::from_value(application["status"]["rollout"].clone()).context("cannot read status.rollout")?;
    let status = status.unwrap_or_default();
    let revision = short(&status.revision);
    match status.phase.filter(|phase| phase.is_under_way()) {
        Some(Phase::AwaitingApproval) => {}
        Some(_) => bail!("{revision} of {name} does not wait for an approval now: {}", status.message),
        None => bail!("no rollout of {name} is under way"),
    }
    if let Some(meant) = &args.revision {
        ensure!(
            meant == revision || *meant == status.revision,
            "{revision} of {name} waits for an approval, not {meant}"
        );
    }
    let request = ObjectName::new(&name.namespace, &request_name(&name.name, status.number, status.wave));
    let open = created(&admin, &request, &application["metadata"]["uid"]).await?;
    let (decision, verb) =
        if args.deny { (ApprovalDecision::Denied, "denied") } else { (ApprovalDecision::Approved, "approved") };
    let patch = json!({"metadata": {"uid": open["metadata"]["uid"]}, "spec": {"decision": decision}});
    let decided = admin.patch_in(&APPROVAL_REQUEST, &request, &patch).await?;
    let ApprovalRequest { spec, status: signed } =
        serde_json::from_value(decided).context("cannot read the request")?;
    println!("{name}: {} {verb} {revision} for wave {} ({})", signed.decided_by, spec.wave_name, spec.clusters);
    Ok(ExitCode::SUCCESS)
}

async fn created(admin: &Admin, request: &ObjectName, application: &Value) -> anyhow::Result<Value> {
    for _ in 0..ATTEMPTS_MAX {
        match if_found(admin.get_in(&APPROVAL_REQUEST, request).await)? {
            Some(found) if found["spec"]["applicationUid"] == *application => return Ok(found),
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
    bail!("there is no ApprovalRequest {request}; check with `hanse rollout status` whether the rollout has changed")
}
