//! `hanse failover` and `hanse failback`: the decisions about a lost cluster that the hub leaves to a user.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::{
    admin::{Admin, Connection, Subject, if_found},
    waiting,
};
use crate::{
    flow::failover::{off_statement, owner_of_data},
    kinds::{APPLICATION, CLUSTER, cluster::FAILOVER_ANNOTATION, drill::DrillRequest},
    model::{
        Application, Cluster, ObjectName,
        failover::{FailoverAnswer, FailoverRequest},
    },
};

/// Run the workloads of a lost cluster, or one Application that waits for it, in other clusters
#[derive(clap::Args)]
pub struct Args {
    /// Name of a cluster or of an Application; cluster/NAME if both exist
    #[arg(value_name = "CLUSTER|APP")]
    name: String,

    /// Namespace of the Application [default: the namespace of the kubeconfig's context]
    #[arg(short = 'n', long)]
    namespace: Option<String>,

    /// State that the cluster is off, so that fenced components start elsewhere; with APP: its deleted clusters are
    #[arg(long)]
    is_off: bool,

    #[command(flatten)]
    connection: Connection,
}

/// End the stand-ins of an Application whose cluster is back
#[derive(clap::Args)]
pub struct Failback {
    #[command(flatten)]
    application: Subject,

    /// Also remove stand-ins whose deletion may delete the data that they have written
    #[arg(long)]
    discard_data: bool,

    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let (name, namespace) = (&args.name, args.namespace.as_deref().unwrap_or(&admin.namespace));
    if let Some(name) = name.strip_prefix("cluster/") {
        return lose(&admin, name, args.is_off).await;
    }
    let application = ObjectName::new(namespace, name);
    let is_cluster = args.namespace.is_none() && if_found(admin.get(&CLUSTER, name).await)?.is_some();
    let is_application =
        args.namespace.is_some() || if_found(admin.get_in(&APPLICATION, &application).await)?.is_some();
    match (is_cluster, is_application) {
        (true, false) => lose(&admin, name, args.is_off).await,
        (false, true) if args.is_off => request(&admin, &application, FailoverRequest::IsOff).await,
        (false, true) => request(&admin, &application, FailoverRequest::Failover).await,
        (true, true) => bail!("{name} is a cluster and an Application: write cluster/{name} or -n {namespace} {name}"),
        (false, false) => bail!("there is no cluster {name}, and no Application {name} in namespace {namespace}"),
    }
}

pub async fn back(args: Failback) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let name = args.application.name(&admin);
    let stored = admin.get_in(&APPLICATION, &name).await?;
    let is_guarded = stored["status"]["placement"]["standIns"].is_array() && !args.discard_data;
    let application: Application = serde_json::from_value(stored)?;
    if let Some(kind) = application.spec.components.iter().find_map(owner_of_data).filter(|_| is_guarded) {
        bail!(
            "{name}: deleting the {kind} of the stand-in may delete its data; save the data, then add --discard-data"
        );
    }
    request(&admin, &name, FailoverRequest::Failback).await
}

async fn lose(admin: &Admin, name: &str, is_off: bool) -> anyhow::Result<ExitCode> {
    let cluster: Cluster = serde_json::from_value(admin.get(&CLUSTER, name).await?)?;
    let Some(off) = off_statement(&cluster) else {
        bail!("the agent of cluster {name} is heard, so the cluster is not lost; to empty it: hanse drain {name}");
    };
    ensure!(!is_off || DrillRequest::of(&cluster.metadata).is_none(), "cluster {name} is in a drill, and is not off");
    let value = if is_off { off.as_str() } else { "true" };
    admin.patch(&CLUSTER, name, &json!({"metadata": {"annotations": {FAILOVER_ANNOTATION: value}}})).await?;
    println!(
        "cluster {name} counts as lost: replicas that may run twice start in other clusters; they end when {name} has been \
         healthy for 10 minutes"
    );
    if is_off {
        println!(
            "fenced components start elsewhere too, and stay there until `hanse failback`; keep their pods in {name} \
             stopped until its agent has removed them"
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Makes a request and prints the answer of the hub. A refusal is an error.
async fn request(admin: &Admin, name: &ObjectName, request: FailoverRequest) -> anyhow::Result<ExitCode> {
    // With fractions of a second: the value has to differ from the one before.
    let (key, value) = (request.annotations().0, jiff::Timestamp::now().to_string());
    let reply = |application: &Value| {
        let answers = application["status"]["placement"]["answers"].clone();
        let mut answers: BTreeMap<FailoverRequest, FailoverAnswer> = serde_json::from_value(answers).ok()?;
        answers
            .remove(&request)
            .filter(|answer| answer.request == value)
            .map(|answer| (answer.accepted, answer.message))
    };
    let answer = waiting::ask(admin, name, json!({key: value}), reply).await?.with_context(|| {
        format!(
            "{name}: the request is stored, but the hub has not answered yet; the events of the Application will say"
        )
    })?;
    waiting::report(name, answer)
}
