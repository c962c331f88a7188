//! `hanse token`: join tokens for member clusters.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use anyhow::{Context, anyhow};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use clap::{Subcommand, ValueEnum};
use ring::rand::SecureRandom;
use serde_json::{Value, json};

use super::admin::{Admin, Connection, print_table};
use crate::{
    agent::{deploy, join::Token},
    kinds,
    model::{Timestamp, parse_duration, selector},
};

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a join token and print the command that joins a cluster
    Create(Create),
    /// List join tokens
    List(List),
}

#[derive(clap::Args)]
struct Create {
    /// Name of the new cluster [default: the --name of its agent]
    name: Option<String>,

    /// Let a rebuilt cluster take the name of an existing one
    #[arg(long, requires = "name")]
    replace: bool,

    /// Accept the cluster without `hanse cluster accept`
    #[arg(long)]
    auto_approve: bool,

    /// Lifetime of the token, e.g. 90s, 30m, 1h or 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    ttl: Duration,

    /// Label of the cluster, for placement. Can be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,

    /// URL at which the agent reaches the hub [default: the URL of the kubeconfig]
    #[arg(long, value_name = "URL")]
    hub: Option<String>,

    /// Container image of the agent, for -o yaml
    #[arg(long, value_name = "IMAGE", default_value = deploy::IMAGE)]
    image: String,

    /// The member cluster has one node: leave the PodDisruptionBudget of the agent out of -o yaml
    #[arg(long)]
    single_node: bool,

    /// Output format; yaml prints manifests for `kubectl apply` in the member cluster
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,

    #[command(flatten)]
    connection: Connection,
}

#[derive(clap::Args)]
struct List {
    #[arg(short, long, value_enum, default_value_t)]
    output: ListOutput,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Output {
    #[default]
    Text,
    Json,
    Yaml,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum ListOutput {
    #[default]
    Table,
    Json,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Create(create) => create.run().await,
        Command::List(list) => {
            let admin = list.connection.open().await?;
            match list.output {
                ListOutput::Table => Ok(print_table(&admin.table(&kinds::JOIN_TOKEN).await?)),
                ListOutput::Json => {
                    println!("{:#}", admin.list(&kinds::JOIN_TOKEN).await?);
                    Ok(ExitCode::SUCCESS)
                }
            }
        }
    }
}

impl Create {
    async fn run(self) -> anyhow::Result<ExitCode> {
        let admin = self.connection.open().await?;
        if let Some(name) = self.name.as_ref().filter(|_| !self.replace)
            && admin.get(&kinds::CLUSTER, name).await.is_ok()
        {
            eprintln!(
                "warning: a cluster {name} exists already, and this token does not join another one under its name. If {name} \
                 was rebuilt, create a token with --replace\n"
            );
        }
        let (token, expires_at) = self.make(&admin).await?;
        let hub = self.hub.clone().unwrap_or_else(|| admin.url.clone());
        let cluster = self.name.clone().unwrap_or_default();
        let command = command(&hub, &token, &cluster);
        match self.output {
            Output::Json => println!(
                "{:#}",
                json!({
                    "name": token.name,
                    "cluster": cluster,
                    "hub": hub,
                    "token": token.reveal(),
                    "expiresAt": expires_at,
                    "replace": self.replace,
                    "autoApprove": self.auto_approve,
                    "command": command,
                })
            ),
            Output::Yaml => {
                let manifests = deploy::member_manifests(&hub, &token.reveal(), &cluster, &self.image);
                let manifests = if self.single_node { deploy::without_budget(&manifests) } else { manifests };
                print!("{manifests}");
            }
            Output::Text => {
                eprintln!(
                    "Run this command with a kubeconfig of the member cluster before {expires_at}. The token works once:\n"
                );
                println!("{command}");
                if !self.auto_approve {
                    let name = self.name.as_deref().unwrap_or("NAME");
                    eprintln!("\nThen accept it: hanse cluster accept {name}");
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn make(&self, admin: &Admin) -> anyhow::Result<(Token, Timestamp)> {
        let secret = random::<32>()?;
        let suffix: String = random::<4>()?.iter().map(|byte| format!("{byte:02x}")).collect();
        let name = format!("{}-{suffix}", self.name.as_deref().unwrap_or("join"));
        let token = Token::new(&name, &BASE64_URL_SAFE_NO_PAD.encode(secret), admin.pin);
        let seconds = self.ttl.as_secs().try_into().context("--ttl is too long")?;
        let expires_at = Timestamp(jiff::Timestamp::now()).plus_seconds(seconds);
        let labels: BTreeMap<_, _> = self.labels.iter().cloned().collect();
        let mut spec = json!({
            "secretDigest": token.secret_digest(),
            "expiresAt": expires_at,
            "replace": self.replace,
            "autoApprove": self.auto_approve,
            "labels": labels,
        });
        if let Some(cluster) = &self.name {
            spec["cluster"] = json!(cluster);
        }
        let kind = &*kinds::JOIN_TOKEN;
        let object: Value = json!({
            "apiVersion": kind.gvk.api_version(),
            "kind": kind.gvk.kind,
            "metadata": {"name": name},
            "spec": spec,
        });
        admin.create(kind, &object).await?;
        Ok((token, expires_at))
    }
}

fn command(hub: &str, token: &Token, cluster: &str) -> String {
    let (dir, name) = match cluster {
        "" => ("./hanse-agent".to_owned(), " --name NAME"),
        cluster => (format!("./hanse-{cluster}"), ""),
    };
    format!("hanse agent --hub {hub} --token {}{name} --kubeconfig MEMBER.kubeconfig --dir {dir}", token.reveal())
}

pub fn random<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = ring::rand::SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| anyhow!("the system provides no random numbers"))?;
    Ok(bytes)
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not a label; write KEY=VALUE"))?;
    selector::check_key(key)?;
    selector::check_value(value)?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_to_live_are_numbers_with_a_unit() {
        assert_eq!(parse_duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("7d"), Ok(Duration::from_secs(7 * 86_400)));
        assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5400)));
        assert!(parse_duration(&"9".repeat(10_000)).is_err_and(|why| why.len() < 200));
        for bad in
            ["", "1h30", "30m1h", "1h1h", "h", "1", "-1h", "1.5h", "0s", "2y", "99999999999999999999d", "400d", "1ä"]
        {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }
}
