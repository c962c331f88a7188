//! `hanse history` and `hanse diff`: the revisions of an Application, and what differs between them.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use similar::TextDiff;

use super::{
    admin::{Admin, Connection, Subject, if_found, print_lines},
    terminal::print_line,
    told::Output,
};
use crate::{
    flow::{
        history::{RevisionState, RevisionStatus, changes},
        render::APPLICATION_LABEL,
    },
    kinds::{APPLICATION, APPLICATION_REVISION},
    model::{ObjectName, Timestamp, rollout::short, time::human_duration},
};

/// Names of clusters, and changes, in one cell.
const SHOWN_MAX: usize = 3;
/// Unchanged lines around a change: enough to reach the name of a small component.
const CONTEXT_LINES: usize = 5;

/// List the revisions of an Application, with their states and changes
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    application: Subject,

    #[arg(short = 'o', long, value_enum, default_value_t = Output::Table)]
    output: Output,

    #[command(flatten)]
    connection: Connection,
}

/// Show the difference between two revisions of an Application; values of Secrets are hidden
#[derive(clap::Args)]
pub struct Diff {
    #[command(flatten)]
    application: Subject,

    /// A revision, e.g. v3 [default: the one that serves; if that is the newest, the one before it]
    from: Option<String>,

    /// A revision [default: the newest]
    to: Option<String>,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Entry {
    name: String,
    created: Timestamp,
    author: String,
    #[serde(flatten)]
    status: RevisionStatus,
    /// From the entry before.
    changes: Vec<String>,
    #[serde(skip)]
    source: Value,
}

/// The full name of a revision that a user wrote as `3`, `v3` or `web-v3`.
pub fn revision_name(application: &ObjectName, text: &str) -> String {
    match text.strip_prefix('v').unwrap_or(text).parse::<u64>() {
        Ok(number) => format!("{}-v{number}", application.name),
        Err(_) => text.to_owned(),
    }
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let entries = read(&admin, &args.application.name(&admin)).await?;
    match args.output {
        Output::Json => print_line(&serde_json::to_string_pretty(&entries)?),
        Output::Table => {
            let header = ["REVISION", "AGE", "AUTHOR", "STATE", "CLUSTERS", "CHANGES"].map(str::to_owned).to_vec();
            print_lines([header].into_iter().chain(entries.iter().map(cells)).collect());
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn diff(args: Diff) -> anyhow::Result<ExitCode> {
    let admin = args.connection.open().await?;
    let application = args.application.name(&admin);
    let entries = read(&admin, &application).await?;
    let find = |text: &str| {
        entries.iter().find(|entry| entry.name == revision_name(&application, text)).with_context(|| {
            let kept: Vec<&str> = entries.iter().map(|entry| short(&entry.name)).collect();
            format!("{application} has no revision {text}; it has {}", kept.join(", "))
        })
    };
    let (newest, older) = entries.split_last().with_context(|| format!("{application} has no revision yet"))?;
    let serving = older.iter().find(|entry| entry.status.state == RevisionState::Serving);
    let from = match &args.from {
        Some(text) => find(text)?,
        None => serving.or(older.last()).with_context(|| format!("{application} has only one revision"))?,
    };
    let to = args.to.as_deref().map_or(Ok(newest), find)?;
    let (old, new) = (serde_saphyr::to_string(&from.source)?, serde_saphyr::to_string(&to.source)?);
    if old == new {
        eprintln!("{} and {} do not differ", short(&from.name), short(&to.name));
    } else {
        let title = |entry: &Entry| format!("{} ({:?})", entry.name, entry.status.state);
        let lines = TextDiff::from_lines(old.as_str(), new.as_str());
        let text = lines.unified_diff().context_radius(CONTEXT_LINES).header(&title(from), &title(to)).to_string();
        print_line(text.trim_end());
    }
    Ok(ExitCode::SUCCESS)
}

/// The oldest first.
async fn read(admin: &Admin, application: &ObjectName) -> anyhow::Result<Vec<Entry>> {
    let uid = admin.get_in(&APPLICATION, application).await?["metadata"]["uid"].take();
    let list = admin.of_application(&APPLICATION_REVISION, APPLICATION_LABEL, application).await?;
    // A deleted Application of the same name may have left revisions.
    let listed = list["items"].as_array().into_iter().flatten().filter(|item| item["spec"]["applicationUid"] == uid);
    let mut listed: Vec<&Value> = listed.collect();
    listed.sort_by_key(|item| item["spec"]["number"].as_u64());
    let mut entries: Vec<Entry> = Vec::new();
    for name in listed.into_iter().filter_map(|item| item["metadata"]["name"].as_str()) {
        let found = admin.get_in(&APPLICATION_REVISION, &ObjectName::new(&application.namespace, name)).await;
        let Some(revision) = if_found(found)? else { continue };
        let (status, source) = (&revision["status"], revision["status"]["application"].clone());
        ensure!(source.is_object() && status["state"].is_string(), "the hub has no status of {name} yet; try again");
        entries.push(Entry {
            name: name.to_owned(),
            created: Timestamp::deserialize(&revision["metadata"]["creationTimestamp"])?,
            author: status["author"].as_str().unwrap_or_default().to_owned(),
            status: RevisionStatus::deserialize(status)?,
            changes: entries.last().map(|last| changes(&last.source, &source)).unwrap_or_default(),
            source,
        });
    }
    Ok(entries)
}

fn cells(Entry { name, created, author, status, changes, .. }: &Entry) -> Vec<String> {
    let age = human_duration(Timestamp(jiff::Timestamp::now()).millis_since(*created));
    let state = match status.state {
        RevisionState::Rejected => format!("Rejected: {}", status.message),
        state => format!("{state:?}"),
    };
    let clusters = match status.clusters.len() {
        0 => "-".into(),
        1..=SHOWN_MAX => status.clusters.join(","),
        count => format!("{count} clusters"),
    };
    let changes = match changes.len() {
        0 => "-".into(),
        1..=SHOWN_MAX => changes.join("; "),
        count => format!("{}; and {} more", changes[..SHOWN_MAX].join("; "), count - SHOWN_MAX),
    };
    vec![short(name).to_owned(), age, author.clone(), state, clusters, changes]
}
