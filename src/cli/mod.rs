//! The command line: one file per command, each an `Args` and a `run`.
//!
//! Owns: flags, exit codes and what is printed. Must never: decide anything that another surface would have to
//! decide again.
//!
//! Exit codes: 0 done, 1 the thing asked for failed or was refused, 2 usage.

mod admin;
mod adopt;
mod agent;
mod approve;
mod bench;
mod cluster;
mod confirm;
mod drain;
mod drill;
mod explain;
mod failover;
mod failovers;
mod history;
mod hub;
mod input;
mod offline;
mod plan;
mod quickstart;
mod rebalance;
mod render;
mod rollout;
mod terminal;
mod token;
mod told;
mod waiting;

use std::{io::IsTerminal, process::ExitCode};

use clap::{Parser, Subcommand};
use tracing_subscriber::EnvFilter;

/// Runs Applications on many Kubernetes clusters and places them by free capacity.
#[derive(Parser)]
#[command(name = "hanse", version, propagate_version = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Quickstart(quickstart::Args),
    Hub(Box<hub::Args>),
    /// Create and list join tokens for member clusters
    Token(token::Args),
    Agent(Box<agent::Args>),
    /// Accept, cordon, delete and list member clusters
    Cluster(cluster::Args),
    Rollout(rollout::Args),
    Rollback(rollout::Rollback),
    History(history::Args),
    Diff(history::Diff),
    Drain(drain::Args),
    Undrain(drain::Undrain),
    Failover(failover::Args),
    Failovers(failovers::Args),
    Failback(failover::Failback),
    Rebalance(rebalance::Args),
    Approve(approve::Args),
    Confirm(confirm::Args),
    Adopt(adopt::Args),
    Render(render::Args),
    Explain(explain::Args),
    Plan(plan::Args),
    Drill(drill::Args),
    /// Measure the performance of hanse on this machine
    Bench(bench::Args),
}

impl Command {
    /// The log level unless `RUST_LOG` sets another. Servers log what they do; other commands log only warnings.
    fn log(&self) -> &'static str {
        match self {
            Self::Hub(_) | Self::Agent(_) => "warn,hanse=info",
            // The tour and the benchmarks start and kill what their clients talk to.
            Self::Quickstart(_) | Self::Bench(_) => "warn,kube_client=off",
            _ => "warn",
        }
    }
}

/// The process's main function: parses, runs, and turns an error into one readable line.
pub fn main() -> ExitCode {
    // Where tests say that the process is to die; only their builds have such points (`FAILPOINTS`).
    let _points = fail::has_failpoints().then(fail::FailScenario::setup);
    let cli = Cli::parse();
    log_to_stderr(cli.command.log());
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&anyhow::Error::new(error).context("cannot start the runtime")),
    };
    runtime.block_on(run(cli.command)).unwrap_or_else(|error| fail(&error))
}

async fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Quickstart(args) => quickstart::run(args).await,
        Command::Hub(args) => hub::run(*args).await,
        Command::Token(args) => token::run(args).await,
        Command::Agent(args) => agent::run(*args).await,
        Command::Cluster(args) => cluster::run(args).await,
        Command::Rollout(args) => rollout::run(args).await,
        Command::Rollback(args) => rollout::back(args).await,
        Command::History(args) => history::run(args).await,
        Command::Diff(args) => history::diff(args).await,
        Command::Drain(args) => drain::run(args).await,
        Command::Undrain(args) => drain::undo(args).await,
        Command::Failover(args) => failover::run(args).await,
        Command::Failovers(args) => failovers::run(args).await,
        Command::Failback(args) => failover::back(args).await,
        Command::Rebalance(args) => rebalance::run(args).await,
        Command::Approve(args) => approve::run(args).await,
        Command::Confirm(args) => confirm::run(args).await,
        Command::Adopt(args) => adopt::run(args).await,
        Command::Render(args) => render::run(args).await,
        Command::Explain(args) => explain::run(args).await,
        Command::Plan(args) => plan::run(args).await,
        Command::Drill(args) => drill::run(args).await,
        Command::Bench(args) => bench::run(args).await,
    }
}

/// All commands and flags, for the tests that compare the documents with them.
#[cfg(test)]
pub fn definition() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}

/// Results go to stdout, the log to stderr.
fn log_to_stderr(default: &str) {
    // The Kubernetes client logs each failed request without its address. Its callers report the failure, with the cause.
    let default = format!("{default},kube_client::client::builder=off");
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default));
    let colours = std::io::stderr().is_terminal();
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_target(false).with_ansi(colours);
    log.with_writer(std::io::stderr).init();
}

fn fail(error: &anyhow::Error) -> ExitCode {
    format!("error: {error:#}").lines().for_each(|line| eprintln!("{}", terminal::printable(line)));
    ExitCode::FAILURE
}
