//! Decisions as tables: what `explain`, `plan` and `drill` print for people.

use std::process::ExitCode;

use comfy_table::{ContentArrangement, Table, presets};

use crate::{
    flow::{
        rollout::{Forecast, PlannedWave},
        rollup::awaiting_confirmation,
        whatif::{
            Hint,
            account::{Account, Chosen, Leaving, Refused},
            drill::{Affected, Drill, Need},
        },
    },
    model::{
        rollout::{Comparison, MetricGate, short},
        text::named,
        time::human_duration,
    },
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    Json,
    Table,
}

/// 1 where something is not placed.
pub fn code(placed: bool) -> ExitCode {
    if placed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// One line for every cluster that was asked, yes or no.
pub fn account(told: &Account) -> String {
    let mut table = lines(["COMPONENT", "CLUSTER", "REPLICAS", "WHY"]);
    let mut notes = Vec::new();
    for component in &told.components {
        for chosen in &component.clusters {
            table.add_row([&component.name, &chosen.cluster, &share(chosen), &chosen.reason]);
        }
        for refused in &component.refusals {
            table.add_row([&component.name, &refused.cluster, &loss(refused), &why_not(refused)]);
        }
        let moves = match component.moves {
            0 => String::new(),
            moves => format!(", {moves} move"),
        };
        let sum = component.sum.as_ref();
        notes.extend(sum.map(|sum| format!("{}: {sum} ({}{moves})", component.name, component.mode)));
    }
    notes.extend(told.unplaced.iter().map(|(component, what)| format!("{component}: {what}")));
    if !told.held.is_empty() {
        notes.push(awaiting_confirmation(&told.held.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    notes.extend(told.victims.iter().map(leaving));
    notes.extend(told.hints.iter().map(hint));
    notes.extend(
        told.running.iter().map(|(revision, clusters)| format!("{} is placed in {}", short(revision), named(clusters))),
    );
    notes.extend(told.progress.clone());
    notes.extend(told.revision.map(|revision| match told.settled {
        true => format!("as of store revision {revision}; nothing would change"),
        false => format!("as of store revision {revision}"),
    }));
    notes.extend(told.rollout.iter().map(|known| format!("\n{}", forecast(known))));
    format!("{table}\n\n{}", notes.join("\n"))
}

/// A line for every wave.
fn forecast(Forecast { message, waves, metric, no_rollback, .. }: &Forecast) -> String {
    if waves.is_empty() {
        return format!("rollout: {message}");
    }
    let mut table = lines(["WAVE", "AT A TIME", "SOAK", "GATES", "CLUSTERS"]);
    for PlannedWave { name, clusters, soak_ms, concurrent, approval } in waves {
        let gates = [approval.then_some("approval"), Some("health"), metric.as_ref().map(|_| "metric")];
        let gates = gates.into_iter().flatten().collect::<Vec<_>>().join(", ");
        let clusters = if clusters.is_empty() { "-".into() } else { clusters.join(", ") };
        table.add_row([name, &concurrent.to_string(), &human_duration(*soak_ms), &gates, &clusters]);
    }
    let metric = metric.as_ref().map(|gate| format!("metric: {}\n", threshold(gate))).unwrap_or_default();
    let failure = match no_rollback {
        Some(why) => format!("the rollout halts and does not go back by itself, because {why}"),
        None => "all clusters go back by themselves".into(),
    };
    format!("rollout: {message}\n\n{table}\n\n{metric}on failure: {failure}")
}

fn threshold(MetricGate { query, min, max, compare }: &MetricGate) -> String {
    let bounds = [min.map(|min| format!("at least {min}")), max.map(|max| format!("at most {max}"))];
    let bounds = bounds.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    match compare {
        Comparison::Value => format!("{} must be {bounds}", query.trim()),
        Comparison::Difference => format!("{}, new minus stable revision, must be {bounds}", query.trim()),
    }
}

fn share(chosen: &Chosen) -> String {
    let count = |replicas: Option<u32>| replicas.map_or_else(|| "all".to_owned(), |count| count.to_string());
    match (chosen.is_new, chosen.from == chosen.replicas) {
        (true, _) | (false, true) => count(chosen.replicas),
        (false, false) => format!("{} → {}", count(chosen.from), count(chosen.replicas)),
    }
}

fn loss(refused: &Refused) -> String {
    match (refused.leaves, refused.from) {
        (false, _) => "-".to_owned(),
        (true, Some(from)) => format!("{from} → -"),
        (true, None) => "all → -".to_owned(),
    }
}

fn why_not(refused: &Refused) -> String {
    match refused.lacks.as_str() {
        "" => format!("{}: {}", refused.reason, refused.message),
        lacks => format!("{}: {}; {lacks} is lacking for one more", refused.reason, refused.message),
    }
}

fn leaving(known: &Leaving) -> String {
    let Leaving { namespace, application, component, cluster, from, to } = known;
    let count = from.map(|_| format!(" {}", share_of(*from, *to))).unwrap_or_default();
    format!("to make room in {cluster}: {component} of {namespace}/{application}{count}")
}

fn hint(hint: &Hint) -> String {
    format!("hint: {}", hint.message)
}

/// A line for every component that a rebalance would move.
pub fn rebalances(told: &[Account]) -> String {
    let mut table = lines(["NAMESPACE", "APPLICATION", "COMPONENT", "MOVES", "CHANGES"]);
    let (mut replicas, mut stay) = (0, 0);
    for account in told {
        stay += usize::from(account.settled);
        for component in account.components.iter().filter(|component| component.moves > 0) {
            replicas += component.moves;
            let changed = component.clusters.iter().filter(|chosen| chosen.from != chosen.replicas);
            let risen = changed.map(|chosen| format!("{}: {}", chosen.cluster, share_of(chosen.from, chosen.replicas)));
            let left = component.refusals.iter().filter(|refused| refused.leaves);
            let left = left.map(|refused| format!("{}: {}", refused.cluster, share_of(refused.from, Some(0))));
            let changes = risen.chain(left).collect::<Vec<_>>().join(", ");
            let moves = component.moves.to_string();
            table.add_row([&account.namespace, &account.application, &component.name, &moves, &changes]);
        }
    }
    let told = format!(
        "{replicas} replicas of {} applications would move, {stay} stay as they are",
        told.len().saturating_sub(stay)
    );
    if replicas == 0 { told } else { format!("{table}\n\n{told}") }
}

fn share_of(from: Option<u32>, to: Option<u32>) -> String {
    format!("{} → {}", from.unwrap_or(0), to.unwrap_or(0))
}

/// A line for every component that has a part in what is lost.
pub fn drill(told: &Drill) -> String {
    let mut table = lines(["NAMESPACE", "APPLICATION", "COMPONENT", "LOST", "NOT PLACED", "CHANGES", "WHY"]);
    let mut notes = Vec::new();
    for application in &told.applications {
        let Affected { namespace, name, components, hints, .. } = application;
        for component in components {
            let moves = component.changes.iter().map(|to| format!("{}: {} → {}", to.cluster, to.from, to.to));
            let (lost, unplaced) = (component.lost.to_string(), component.unplaced.to_string());
            let changes = moves.collect::<Vec<_>>().join(", ");
            table.add_row([namespace, name, &component.name, &lost, &unplaced, &changes, &component.message]);
        }
        notes.extend(hints.iter().map(|it| format!("{namespace}/{name}: {}", hint(it))));
    }
    let total = &told.total;
    notes.push(format!(
        "lost: {}\n{} of {} replicas of {} applications would run elsewhere, {} nowhere, {} need no replacement; {} \
         healthy ones would move\n{} applications would lack something, {} would be down",
        told.lost.join(", "),
        total.replaced,
        total.lost,
        total.applications,
        total.unplaced,
        total.lost.saturating_sub(total.replaced + total.unplaced),
        total.moved,
        total.short,
        total.down
    ));
    notes.extend(told.need.iter().map(|it| format!("survive: this loss {}", need(it))));
    notes.extend(
        told.reserve.iter().map(|it| format!("reserve: the worst single loss is {}; it {}", it.loss, need(&it.need))),
    );
    notes.extend(told.revision.map(|revision| format!("as of store revision {revision}")));
    format!("{table}\n\n{}", notes.join("\n"))
}

fn need(Need { needed, lacking }: &Need) -> String {
    match lacking.is_zero() {
        true => format!("needs {needed} in other clusters, which is free"),
        false => format!("needs {needed} in other clusters; there is no room for {lacking}"),
    }
}

fn lines<const N: usize>(header: [&str; N]) -> Table {
    let mut table = Table::new();
    // On a terminal, long sentences are wrapped inside of their column.
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_header(header);
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow::whatif::drill::Total;

    #[test]
    fn the_sum_of_a_drill_accounts_for_every_lost_replica() {
        let total = Total { applications: 3, lost: 7, replaced: 4, unplaced: 1, ..Total::default() };
        let text = drill(&Drill { total, ..Drill::default() });
        assert!(text.contains("4 of 7 replicas of 3 applications would run elsewhere, 1 nowhere, 2 need no"), "{text}");
    }
}
