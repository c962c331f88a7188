//! `hanse rollout status`: the waves and clusters of a rollout, and its outcome.

use std::{io::IsTerminal, process::ExitCode, time::Duration};

use anyhow::ensure;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{Target, status_of};
use crate::{
    cli::{
        admin::aligned,
        terminal::{self, LiveText, print_line, printable},
        waiting::Watched,
    },
    kinds::{APPLICATION, application::source_digest, oam::PUBLISHED},
    model::{
        Conditions, ObjectName, Timestamp, parse_duration,
        rollout::{ClusterProgress, Phase, RolloutStatus, TurnState, WaveStatus, short},
        time::human_duration,
    },
};

/// How often the hub is asked.
const ASK: Duration = Duration::from_millis(500);
/// Characters of a bar.
const BAR: usize = 12;
/// Clusters on a terminal during a watch. Lines that have scrolled away cannot be replaced.
const LIVE_CLUSTERS_MAX: usize = 10;

#[derive(clap::Args)]
pub struct Args {
    /// Follow the newest revision until it is rolled out (exit code 0) or has failed (1)
    #[arg(short, long)]
    watch: bool,

    /// Stop watching after this time, e.g. 90s, 30m or 1h; the rollout continues
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "watch")]
    timeout: Option<Duration>,

    #[command(flatten)]
    target: Target,
}

/// What an Application says about its newest revision.
struct Progress {
    /// `None` while it is open.
    succeeded: Option<bool>,
    headline: String,
    /// Without waves if they are of an earlier edit.
    rollout: RolloutStatus,
}

pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let admin = args.target.connection.open().await?;
    let name = args.target.application.name(&admin);
    let watched = Watched {
        what: format!("the rollout of {name}"),
        command: format!("hanse rollout status -n {} {}", name.namespace, name.name),
        until: args.timeout.map(|timeout| Instant::now() + timeout),
    };
    let read = async || admin.get_in(&APPLICATION, &name).await;
    let (mut live, mut logged) = (LiveText::default(), Vec::new());
    loop {
        let (application, has_printed) = if args.watch { watched.read(&read).await? } else { (read().await?, false) };
        if has_printed {
            live = LiveText::default();
        }
        let (progress, now) = (Progress::of(&name, &application)?, Timestamp(jiff::Timestamp::now()));
        if !args.watch {
            print_line(&progress.table(now, usize::MAX));
        } else if std::io::stdout().is_terminal() {
            live.replace(&terminal::wrap(&progress.table(now, LIVE_CLUSTERS_MAX), terminal::width()));
        } else {
            let lines = progress.log();
            lines.iter().filter(|line| !logged.contains(*line)).for_each(|line| print_line(&format!("{now} {line}")));
            logged = lines;
        }
        match progress.succeeded {
            Some(false) => return Ok(ExitCode::FAILURE),
            None if args.watch => ensure!(!watched.is_overdue(), "timeout; {} continues", watched.what),
            _ => return Ok(ExitCode::SUCCESS),
        }
        sleep(ASK).await;
    }
}

impl Progress {
    fn of(name: &ObjectName, application: &Value) -> anyhow::Result<Self> {
        ensure!(application["metadata"]["deletionTimestamp"].is_null(), "{name} is being deleted");
        let (status, mut rollout) = (&application["status"], status_of(application)?);
        let conditions = Conditions::deserialize(&status["conditions"]).unwrap_or_default();
        let newest = status["latestRevision"]["name"].as_str().unwrap_or_default();
        let held = conditions.get(PUBLISHED);
        // Labels and annotations make a revision too, and do not change the generation.
        let is_rendered =
            held.is_some() || status["latestRevision"]["revisionHash"] == source_digest(application).short();
        let is_observed = status["observedGeneration"] == application["metadata"]["generation"];
        let ready =
            conditions.get("Ready").filter(|ready| is_observed && (is_rendered || ready.reason == "RenderFailed"));
        let Some(ready) = ready else {
            let headline = format!("{name}: waiting for the hub to process the last edit");
            return Ok(Self { succeeded: None, headline, rollout: RolloutStatus::default() });
        };
        let (succeeded, words) = match rollout.phase.filter(|_| is_rendered) {
            Some(phase) if phase.is_under_way() || rollout.queued.is_some() => {
                let has_failed = phase == Phase::Halted && rollout.queued.is_none();
                (has_failed.then_some(false), format!("{}: {}", ready.reason, ready.message))
            }
            // Clusters that are away, or have failed within the budget, keep the Application from being ready.
            Some(phase @ (Phase::Succeeded | Phase::CatchingUp)) if rollout.stable == newest => {
                (Some(true), format!("{phase:?}: {}: {}", short(newest), rollout.message))
            }
            phase => {
                if phase != Some(Phase::RolledBack) {
                    rollout.waves.clear();
                }
                match conditions.get("Stalled").filter(|_| conditions.is_true("Stalled")) {
                    Some(stalled) => (Some(false), format!("{}: {}", stalled.reason, stalled.message)),
                    None if conditions.is_true("Ready") => {
                        (Some(true), format!("{} serves, no rollout is under way; {}", short(newest), ready.message))
                    }
                    None => (None, format!("{}: {}", ready.reason, ready.message)),
                }
            }
        };
        // The outcome of an edit that is held back is still open.
        let note = held.map(|held| format!("; {}", held.message)).unwrap_or_default();
        Ok(Self {
            succeeded: succeeded.filter(|_| held.is_none()),
            headline: format!("{name}: {words}{note}"),
            rollout,
        })
    }

    /// With more than `clusters_max` clusters, only those that are being updated or in trouble are listed.
    fn table(&self, now: Timestamp, clusters_max: usize) -> String {
        let RolloutStatus { waves, .. } = &self.rollout;
        if waves.is_empty() {
            return self.headline.clone();
        }
        let age = |since| human_duration(now.millis_since(since));
        let lists_all = waves.iter().map(|wave| wave.clusters.len()).sum::<usize>() <= clusters_max;
        let is_listed = |cluster: &&ClusterProgress| {
            lists_all || cluster.state != TurnState::Pending && filled(cluster.state) < BAR
        };
        let mut lines = vec![["WAVE", "PROGRESS", "STATE", "SINCE", "MESSAGE"].map(str::to_owned).to_vec()];
        let mut left = clusters_max;
        for (index, wave) in waves.iter().enumerate() {
            let present = self.rollout.phase.zip(self.rollout.since).filter(|_| index == self.rollout.wave);
            let (state, since) = match present {
                Some((phase, since)) => (format!("{phase:?}"), age(since)),
                None if index < self.rollout.wave => ("Passed".into(), String::new()),
                None if self.rollout.phase == Some(Phase::RolledBack) => ("NotStarted".into(), String::new()),
                None => ("Pending".into(), String::new()),
            };
            let sum: usize = wave.counts.iter().map(|(state, count)| filled(*state) * count).sum();
            let mean = sum / wave.counts.values().sum::<usize>().max(1);
            lines.push(vec![wave.name.clone(), bar(mean), state, since, counts(wave)]);
            for ClusterProgress { name, state, since, message } in wave.clusters.iter().filter(is_listed).take(left) {
                let progress = bar(filled(*state));
                lines.push(vec![format!("  {name}"), progress, format!("{state:?}"), age(*since), printable(message)]);
                left -= 1;
            }
        }
        format!("{}\n\n{}", printable(&self.headline), aligned(&lines))
    }

    /// Lines that change only with the rollout.
    fn log(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for wave in &self.rollout.waves {
            for cluster in wave.clusters.iter().filter(|cluster| cluster.state != TurnState::Pending) {
                let line = format!("  wave {}, {}: {:?}", wave.name, cluster.name, cluster.state);
                lines.push(if cluster.message.is_empty() { line } else { format!("{line}: {}", cluster.message) });
            }
        }
        lines.iter().chain([&self.headline]).map(|line| printable(line)).collect()
    }
}

/// The filled characters of a cluster's bar. Its steps: it has the revision, the revision is ready, the soak is complete.
fn filled(state: TurnState) -> usize {
    match state {
        TurnState::Pending | TurnState::Away | TurnState::NoRoom => 0,
        TurnState::Updating | TurnState::Failing | TurnState::Failed | TurnState::Unsuitable | TurnState::Blocked => {
            BAR / 3
        }
        TurnState::Soaking => 2 * BAR / 3,
        TurnState::Healthy | TurnState::Skipped => BAR,
    }
}

fn bar(filled: usize) -> String {
    "█".repeat(filled) + &"░".repeat(BAR - filled)
}

/// `2 Soaking, 1 Healthy, approved by ann`.
fn counts(wave: &WaveStatus) -> String {
    let counts = wave.counts.iter().map(|(state, count)| format!("{count} {state:?}"));
    counts.chain(wave.approved_by.iter().map(|user| format!("approved by {user}"))).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Its newest revision is v2, and only the condition `holds` is true.
    fn application(rollout: Value, holds: &str) -> Value {
        let mut application = json!({"metadata": {"generation": 2}, "spec": {}});
        let conditions = ["Ready", "Stalled"].map(|type_| {
            let status = if type_ == holds { "True" } else { "False" };
            json!({"type": type_, "status": status, "reason": "R", "lastTransitionTime": Timestamp::default()})
        });
        application["status"] = json!({"observedGeneration": 2, "conditions": conditions, "rollout": rollout,
            "latestRevision": {"name": "web-v2", "revisionHash": source_digest(&application).short()}});
        application
    }

    fn progress(application: &Value) -> Progress {
        Progress::of(&ObjectName::new("default", "web"), application).expect("a status")
    }

    #[test]
    fn the_outcome_is_that_of_the_newest_revision() {
        for (rollout, holds, succeeded) in [
            (Value::Null, "", None),
            (Value::Null, "Ready", Some(true)),
            (json!({"phase": "Progressing"}), "Stalled", None),
            (json!({"phase": "Halted"}), "Stalled", Some(false)),
            (json!({"phase": "RolledBack"}), "Stalled", Some(false)),
            (json!({"phase": "RolledBack", "queued": "web-v2"}), "Stalled", None),
            (json!({"phase": "CatchingUp", "stable": "web-v2"}), "", Some(true)),
            (json!({"phase": "Succeeded", "stable": "web-v1"}), "Stalled", Some(false)),
        ] {
            assert_eq!(progress(&application(rollout.clone(), holds)).succeeded, succeeded, "{rollout}");
        }
    }

    #[test]
    fn the_former_rollout_is_not_reported_after_an_edit() {
        for (field, value) in [("generation", json!(3)), ("labels", json!({"team": "a"}))] {
            let mut edited = application(json!({"phase": "Succeeded", "stable": "web-v2"}), "Ready");
            assert_eq!(progress(&edited).succeeded, Some(true));
            edited["metadata"][field] = value;
            assert_eq!(progress(&edited).succeeded, None);
        }
    }

    #[test]
    fn a_short_table_lists_the_clusters_that_the_rollout_waits_for() {
        let wave = json!({"name": "1", "counts": {"Healthy": 1, "Updating": 1}, "clusters": [
            {"name": "eu", "state": "Healthy"}, {"name": "us", "state": "Updating", "message": "a\u{1b}b"}]});
        let progress = progress(&application(json!({"phase": "Progressing", "waves": [wave]}), ""));
        let table = progress.table(Timestamp::from_seconds(7), 1);
        assert!(table.ends_with("1 Updating, 1 Healthy\n  us   ████░░░░░░░░   Updating   7s      a b"), "{table}");
    }
}
