//! `hanse hub`: one replica of the hub, and the commands of an admin for the group of replicas.

mod recover;
pub mod replicas;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::{Subcommand, ValueEnum};

use crate::{
    hub::{self, Config, peers::joining::Invitation},
    store::raft,
};

const HEARTBEAT_MS: u64 = raft::Timing::HEARTBEAT.as_millis() as u64;

/// Run a replica of the hub until SIGTERM, or manage the replicas
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    #[command(flatten)]
    run: Run,
}

#[derive(Subcommand)]
enum Command {
    /// Print the command that starts one more replica of the hub
    Invite(replicas::Invite),
    /// Show the replicas: which one leads, how far the others are behind, and the hash of their state
    Status(replicas::Status),
    /// Permanently remove a replica from the group
    Remove(replicas::Remove),
    /// Recover from the permanent loss of most replicas with the data of one
    Recover(recover::Recover),
}

#[derive(clap::Args)]
struct Run {
    /// Directory for all data. The first start writes admin.kubeconfig there
    #[arg(long, value_name = "DIR", env = "HANSE_DIR")]
    dir: Option<PathBuf>,

    /// Listening address for kubectl and agents; port 0 selects a free port
    #[arg(long, value_name = "HOST:PORT", default_value = hub::config::LISTEN)]
    listen: String,

    /// URL that clients and agents connect to [default: the listening address]
    #[arg(long, value_name = "URL")]
    advertise: Option<String>,

    /// Additional name or address in the server certificate. Can be repeated
    #[arg(long = "tls-san", value_name = "NAME")]
    tls_sans: Vec<String>,

    /// Listening address for the other replicas; port 0 selects a free port
    #[arg(long, value_name = "HOST:PORT", default_value = hub::config::PEER_LISTEN)]
    peer_listen: String,

    /// Address that the other replicas connect to [default: the listening address]
    #[arg(long, value_name = "HOST:PORT")]
    peer_advertise: Option<String>,

    /// Join the hub with a token from `hanse hub invite`. Only for the first start
    #[arg(long, value_name = "TOKEN")]
    join: Option<Invitation>,

    /// Interval between heartbeats of the leader, at least the slowest round trip between replicas. Must be the same on all
    /// replicas. After four to eight intervals without a heartbeat a new leader is elected
    #[arg(long, value_name = "MS", default_value_t = HEARTBEAT_MS, value_parser = clap::value_parser!(u64).range(10..=5000))]
    heartbeat_ms: u64,

    /// How the leader confirms its leadership before a read: index asks a majority; lease asks none, and requires clocks
    /// that run at the same speed within 25 %
    #[arg(long, value_enum, default_value_t = Reads::Index)]
    reads: Reads,

    /// Life of agents' certificates, in seconds
    #[arg(long, value_name = "SECONDS", hide = true)]
    agent_certificate_seconds: Option<u64>,

    /// End when the standard input does: for whoever starts it as a part of something
    #[arg(long, hide = true)]
    stop_with_stdin: bool,

    /// Silence after which a cluster is Unknown (at least 7), and the unit of all times of a failover
    #[arg(long, value_name = "SECONDS", hide = true, value_parser = grace)]
    grace_seconds: Option<Duration>,
}

fn grace(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number between 0.1 and 3600")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Reads {
    Index,
    Lease,
}

impl From<Reads> for raft::Reads {
    fn from(reads: Reads) -> Self {
        match reads {
            Reads::Index => Self::Index,
            Reads::Lease => Self::Lease,
        }
    }
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.command {
        None => args.run.run().await,
        Some(Command::Invite(invite)) => invite.run().await,
        Some(Command::Status(status)) => status.run().await,
        Some(Command::Remove(remove)) => remove.run().await,
        Some(Command::Recover(recover)) => recover.run(),
    }
}

impl Run {
    async fn run(self) -> anyhow::Result<ExitCode> {
        let mut config = Config {
            listen: self.listen,
            advertise: self.advertise,
            tls_sans: self.tls_sans,
            peer_listen: self.peer_listen,
            peer_advertise: self.peer_advertise,
            heartbeat: Duration::from_millis(self.heartbeat_ms),
            reads: self.reads.into(),
            join: self.join,
            ..Config::new(self.dir.context("--dir is required")?)
        };
        if let Some(seconds) = self.agent_certificate_seconds {
            config.agent_certificate_lifetime = Duration::from_secs(seconds);
        }
        if let Some(grace) = self.grace_seconds {
            config.grace = grace;
        }
        let stop = async {
            match self.stop_with_stdin {
                true => drop(tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await),
                false => std::future::pending().await,
            }
        };
        hub::run(config, stop, |hub| {
            println!("the hub is ready at {}", hub.url);
            println!("try: KUBECONFIG={} kubectl get clusters", hub.kubeconfig.display());
        })
        .await?;
        Ok(ExitCode::SUCCESS)
    }
}
