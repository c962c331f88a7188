//! `hanse agent`: the agent of one member cluster, and `hanse agent check` before it joins.

use std::{net::SocketAddr, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context, bail};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

use crate::{
    agent::{
        self, check,
        cluster::{Cluster, kube::KubeCluster},
        core,
        dial::Trust,
        heartbeats,
        identity::{self, Identity, Keep},
        join,
        lease::{Lease, Term},
        ledger::{Ledger, directory::DirectoryLedger, secrets::SecretsLedger},
        link::{self, Turn},
        metrics::AgentMetrics,
        secrets::Secrets,
    },
    model::Timestamp,
};

/// After a turn that failed.
const RETRY: Duration = Duration::from_secs(2);

/// Run the agent of a member cluster until SIGTERM. The first start joins the hub
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    to: To,
    /// Directory for the state of the agent: its key, its certificate and its ledger
    #[arg(long, value_name = "DIR", env = "HANSE_AGENT_DIR", required_unless_present = "state_namespace")]
    dir: Option<PathBuf>,
    /// Keep the state in Secrets of this namespace of the member cluster instead. Several replicas can run; one is active
    #[arg(long, value_name = "NAMESPACE", conflicts_with = "dir")]
    state_namespace: Option<String>,
    #[command(flatten)]
    own: Own,
}

/// What the agent reports, about the cluster and about itself.
#[derive(clap::Args)]
struct Own {
    /// Name of the cluster, if the token names none
    #[arg(long, value_name = "NAME", default_value = "")]
    name: String,
    /// Additional node label that Applications can select nodes by. Can be repeated
    #[arg(long = "node-label", value_name = "KEY", env = "HANSE_NODE_LABELS", value_delimiter = ',')]
    node_labels: Vec<String>,
    /// Serve /metrics over HTTP on this address, for example 0.0.0.0:9460 [default: no port is opened]
    #[arg(long, value_name = "IP:PORT", env = "HANSE_METRICS_LISTEN")]
    metrics_listen: Option<SocketAddr>,
    /// Name of the pod that the agent runs in: the Lease names it while this replica is active
    #[arg(long, value_name = "NAME", env = "POD_NAME", default_value = "agent", hide = true)]
    pod_name: String,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Report missing permissions and connections, without changing anything
    Check {
        #[command(flatten)]
        to: To,
        /// State directory of an agent that has joined, instead of --token
        #[arg(long, value_name = "DIR", env = "HANSE_AGENT_DIR")]
        dir: Option<PathBuf>,
        /// Namespace with the state of the agent, if it runs as a Deployment
        #[arg(long, value_name = "NAMESPACE", conflicts_with = "dir")]
        state_namespace: Option<String>,
    },
}

/// The two ends.
#[derive(clap::Args)]
struct To {
    /// URL of the hub. Can be repeated, once for each replica of the hub
    #[arg(long = "hub", value_name = "URL", env = "HANSE_HUB", required = true)]
    hubs: Vec<String>,
    /// Join token from `hanse token create`; required for the first start
    #[arg(long, value_name = "TOKEN", env = "HANSE_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Kubeconfig of the member cluster [default: KUBECONFIG, ~/.kube/config or the ServiceAccount of the pod]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig [default: the current context]
    #[arg(long, value_name = "CONTEXT")]
    context: Option<String>,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let state = match (args.command, args.state_namespace, args.dir) {
        (Some(Command::Check { to, dir, state_namespace }), ..) => return check(to, dir, state_namespace).await,
        (None, Some(namespace), _) => State::Secrets(namespace),
        (None, None, Some(dir)) => State::Directory(dir),
        (None, None, None) => bail!("--dir or --state-namespace is required"),
    };
    let stop = CancellationToken::new();
    stop_on_signal(stop.clone())?;
    act(args.to, state, args.own, stop).await
}

/// Where what outlives the process is kept.
enum State {
    Directory(PathBuf),
    Secrets(String),
}

impl To {
    async fn member(&self) -> anyhow::Result<KubeCluster> {
        Ok(KubeCluster::connect(self.kubeconfig.as_deref(), self.context.as_deref()).await?)
    }

    fn token(&self) -> anyhow::Result<Option<join::Token>> {
        Ok(self.token.as_deref().filter(|token| !token.is_empty()).map(str::parse).transpose()?)
    }
}

async fn check(to: To, dir: Option<PathBuf>, state_namespace: Option<String>) -> anyhow::Result<ExitCode> {
    let member = to.member().await?;
    let stored = match (&dir, &state_namespace) {
        (Some(dir), _) => identity::Directory::at(dir).load()?,
        // Whether it may be read is among the questions.
        (None, Some(namespace)) => Secrets::new(member.client().clone(), namespace).load().unwrap_or_default(),
        (None, None) => None,
    };
    let joined = stored.and_then(|stored| stored.identity);
    let trust = match (to.token()?, joined) {
        (Some(token), _) => Some(Trust::Pin(token.pin)),
        (None, Some(identity)) => {
            Some(Trust::Authorities(identity.serving_authorities.into_iter().map(|der| der.0).collect()))
        }
        (None, None) => None,
    };
    let mut findings = check::member(&member, state_namespace.as_deref()).await;
    for url in &to.hubs {
        match &trust {
            Some(trust) => findings.extend(check::hub(url, trust, Timestamp(jiff::Timestamp::now())).await),
            None => {
                bail!("--token, or --dir of an agent that has joined, is required to verify the identity of the hub")
            }
        }
    }
    print!("{}", check::table(&findings));
    let all_good = findings.iter().all(check::Finding::is_good);
    Ok(if all_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn act(to: To, state: State, own: Own, stop: CancellationToken) -> anyhow::Result<ExitCode> {
    let instance = uuid::Uuid::new_v4().to_string();
    let metrics = AgentMetrics::default();
    match state {
        State::Directory(dir) => {
            // Before anything else: a second agent on the same directory must not even connect.
            let ledger = DirectoryLedger::open(&dir.join("ledger"))?;
            let keep = Arc::new(identity::Directory::open(&dir)?);
            let cluster = to.member().await?;
            let replica = Replica { to, own, cluster, keep, turn: Turn::default(), instance, metrics };
            replica.serve_metrics().await?;
            heartbeats::during(replica.heartbeats(), replica.serve(Box::new(ledger), stop)).await?;
        }
        State::Secrets(namespace) => {
            let client = to.member().await?.client().clone();
            let turn = Turn { term: Term::ahead(), ..Turn::default() };
            let guarded = turn.term.guard(&client);
            let secrets = Secrets::new(guarded.clone(), &namespace);
            let name = format!("{}_{instance}", own.pod_name);
            let (keep, cluster) = (Arc::new(secrets.clone()), KubeCluster::new(guarded));
            let replica = Replica { to, own, cluster, keep, turn, instance, metrics };
            replica.serve_metrics().await?;
            let mut lease = Lease::new(client, &namespace, &name);
            let term = replica.turn.term.clone();
            let taking_turns = async {
                let contending = tokio::spawn({
                    let (term, stop) = (term.clone(), stop.clone());
                    async move {
                        lease.contend(&term, &stop).await;
                        lease
                    }
                });
                let served = replica.take_turns(&secrets, &stop).await;
                stop.cancel();
                contending.await?.release(&term).await;
                served
            };
            heartbeats::during(replica.heartbeats(), taking_turns).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// This process, among those that are the agent of one cluster.
struct Replica {
    to: To,
    own: Own,
    cluster: KubeCluster,
    keep: Arc<dyn Keep>,
    turn: Turn,
    instance: String,
    metrics: AgentMetrics,
}

impl Replica {
    /// Until the process ends.
    async fn serve_metrics(&self) -> anyhow::Result<()> {
        let Some(address) = self.own.metrics_listen else { return Ok(()) };
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} for metrics"))?;
        tokio::spawn(self.metrics.clone().serve(listener, self.turn.clone()));
        Ok(())
    }

    fn heartbeats(&self) -> heartbeats::Config {
        heartbeats::Config {
            urls: self.to.hubs.clone(),
            keep: self.keep.clone(),
            cluster: Arc::new(self.cluster.clone()),
            seed: uuid::Uuid::new_v4().as_u64_pair().0,
            turn: self.turn.clone(),
        }
    }

    /// Acts whenever this replica holds the Lease, until `stop`. An API server that is away ends a turn, and never the
    /// process: it goes on within seconds when the API server is back.
    async fn take_turns(&self, secrets: &Secrets, stop: &CancellationToken) -> anyhow::Result<()> {
        let term = &self.turn.term;
        while stop.run_until_cancelled(term.begun()).await.is_some() {
            let acting = stop.child_token();
            let serving = self.serve(Box::new(SecretsLedger::new(secrets.clone())), acting.clone());
            let ending = async {
                term.over().await;
                tracing::warn!("the lease is lost: this replica becomes inactive");
                acting.cancel();
                std::future::pending().await
            };
            let served = tokio::select! {
                served = serving => served,
                () = ending => Ok(()),
            };
            let Err(error) = served else { continue };
            // A cluster that cannot join needs a person, who sees best that a process has ended.
            if secrets.load().is_ok_and(|stored| stored.and_then(|stored| stored.identity).is_none()) {
                return Err(error);
            }
            tracing::warn!("{error:#}");
            let _stopped = stop.run_until_cancelled(tokio::time::sleep(RETRY)).await;
        }
        Ok(())
    }

    async fn serve(&self, ledger: Box<dyn Ledger>, stop: CancellationToken) -> anyhow::Result<()> {
        let preparing = async {
            if let Err(rejection) = self.cluster.ensure_executor_role(agent::deploy::EXECUTOR, false).await {
                eprintln!(
                    "warning: ClusterRole hanse-executor: {rejection}\n  apply deploy/executor.yaml in the member cluster"
                );
            }
            identity(&self.to, &*self.keep, &self.cluster, self.own.name.clone()).await
        };
        let Some(joined) = stop.run_until_cancelled(preparing).await else { return Ok(()) };
        let (joined, rejoin) = joined?;
        println!("cluster {} of hub {}", joined.cluster_name, joined.hub);
        let seed = uuid::Uuid::new_v4().as_u64_pair().0;
        let (urls, keep, turn) = (self.to.hubs.clone(), self.keep.clone(), self.turn.clone());
        let link = link::start(link::Config { urls, keep, seed, rejoin, turn }, joined);
        let node_labels = self.own.node_labels.iter().cloned().collect();
        let config = core::Config { instance: self.instance.clone(), seed, node_labels, ..core::Config::default() };
        Ok(agent::run(config, Arc::new(self.cluster.clone()), ledger, link, self.metrics.clone(), stop).await?)
    }
}

/// What is kept, or what joining gives; and what to join again with, if the hub no longer knows the cluster.
async fn identity(
    to: &To,
    keep: &dyn Keep,
    cluster: &KubeCluster,
    name: String,
) -> anyhow::Result<(Identity, Option<join::Request>)> {
    let kept = keep.load()?.unwrap_or_default();
    let token = to.token()?.filter(|token| token.name != kept.token);
    let request = async |token| {
        let facts = cluster.facts().await.context("the member cluster")?;
        anyhow::Ok(join::Request { urls: to.hubs.clone(), token, cluster: name, system_uid: facts.system_uid })
    };
    let Some(identity) = kept.identity else {
        let token = token
            .context("this agent has not joined a hub: --token is required; create one with `hanse token create`")?;
        return Ok((join::join(&request(token).await?, keep, |waiting| println!("{waiting}")).await?, None));
    };
    let joined = &identity.cluster_name;
    let rejoin = match token {
        None => None,
        Some(token) if !identity.is_of_hub(&token.pin) => {
            eprintln!(
                "warning: the token is not used: it is for another hub than that of cluster {joined}. To join that hub, first \
                 delete the state of this agent"
            );
            None
        }
        Some(token) => {
            println!(
                "cluster {joined} has joined already: the new token is used only if the hub has deleted this cluster"
            );
            let request = request(token).await;
            request.inspect_err(|error| eprintln!("warning: the token is not used: {error:#}")).ok()
        }
    };
    Ok((identity, rejoin))
}

fn stop_on_signal(stop: CancellationToken) -> anyhow::Result<()> {
    let (mut term, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::spawn(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
    });
    Ok(())
}
