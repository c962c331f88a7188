//! A rollout as users read it: `status.rollout`, the message of the conditions, and events.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use crate::{
    failover::command,
    model::{
        Placement, Report, Uid,
        placement::Row,
        rollout::{ClusterProgress, Phase, Rollout, RolloutStatus, TurnState, WaveStatus, Withheld, short},
    },
    rollup::first_of,
};

/// Clusters listed for one wave.
const LISTED_MAX: usize = 20;

/// The reason and the message of a condition or an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// It does not get better without a user.
    pub is_warning: bool,
    pub reason: &'static str,
    pub message: String,
}

/// `None` for an Application whose manifests have never changed.
pub fn status(placement: &Placement) -> Option<RolloutStatus> {
    let state = Some(&placement.rollout).filter(|state| !state.is_empty())?;
    let status = RolloutStatus {
        stable: placement.stable().to_owned(),
        number: state.count,
        queued: state.spec.clone().filter(|_| state.withheld == Some(Withheld::Queued)),
        former: state.former.clone(),
        rejected: state.rejected.clone(),
        answer: state.answer.clone(),
        ..RolloutStatus::default()
    };
    let Some(rollout) = &state.rollout else { return Some(status) };
    let rollout = &*shown(placement, rollout);
    Some(RolloutStatus {
        phase: Some(rollout.phase),
        revision: rollout.revision.clone(),
        message: rollout.message.clone(),
        since: Some(rollout.since),
        wave: rollout.wave,
        waves: rollout.waves.iter().enumerate().map(|(index, name)| wave(placement, rollout, index, name)).collect(),
        ..status
    })
}

/// The rollout of a paused Application keeps its stored phase, from which it goes on afterwards.
fn shown<'a>(placement: &Placement, rollout: &'a Rollout) -> Cow<'a, Rollout> {
    match placement.rollout.paused && rollout.phase.is_under_way() && rollout.phase != Phase::Halted {
        true => Cow::Owned(Rollout { phase: Phase::Paused, message: crate::pause::words(), ..rollout.clone() }),
        false => Cow::Borrowed(rollout),
    }
}

fn wave(placement: &Placement, rollout: &Rollout, index: usize, name: &str) -> WaveStatus {
    let turns = placement.rows.iter().filter_map(|row| Some((&row.cluster_name, row.turn.as_ref()?)));
    let mut turns: Vec<_> = turns.filter(|(_, turn)| turn.wave == index).collect();
    let mut counts = BTreeMap::new();
    turns.iter().for_each(|(_, turn)| *counts.entry(turn.state).or_default() += 1);
    turns.sort_by_key(|(_, turn)| (turn.state < TurnState::Failing, !turn.state.is_in_flight()));
    let clusters = turns.into_iter().take(LISTED_MAX).map(|(name, turn)| ClusterProgress {
        name: name.clone(),
        state: turn.state,
        since: turn.since,
        message: turn.message.clone(),
    });
    WaveStatus {
        name: name.into(),
        approved_by: rollout.approved.get(name).cloned(),
        counts,
        clusters: clusters.collect(),
    }
}

/// Why the newest revision does not run everywhere; `None` if no rollout is the reason.
pub fn summary(
    placement: &Placement,
    reports: &BTreeMap<Uid, Arc<Report>>,
    is_heard: impl Fn(&Uid) -> bool,
) -> Option<Notice> {
    let state = &placement.rollout;
    match (state.under_way(), &state.withheld) {
        (Some(rollout), withheld) => {
            let mut notice = of_phase(placement, &shown(placement, rollout));
            let fate = withheld.as_ref().map(|why| if *why == Withheld::Queued { "is next" } else { "is rejected" });
            notice.message.extend(fate.map(|fate| format!("; {} {fate}", short(placement.spec()))));
            Some(notice)
        }
        (None, Some(Withheld::Rejected(rejection))) => {
            let rows = || placement.rows.iter().filter(|row| !row.components.is_empty());
            let serves = |row: &&Row| {
                reports.get(&row.cluster).filter(|_| is_heard(&row.cluster)).is_some_and(|report| {
                    report.revision == placement.revision
                        && report.applied
                        && report.components.iter().all(|line| line.healthy)
                })
            };
            let (stable, serving, all) = (short(&placement.revision), rows().filter(serves).count(), rows().count());
            let message = format!(
                "{stable} serves in {serving} of {all} clusters; {}: {}",
                short(&rejection.revision),
                rejection.message
            );
            Some(Notice { is_warning: true, reason: "RevisionRejected", message })
        }
        (None, Some(Withheld::Queued)) => {
            let message = format!("{} is next", short(placement.spec()));
            Some(Notice { is_warning: false, reason: "RolloutQueued", message })
        }
        (None, None) => None,
    }
}

fn of_phase(placement: &Placement, rollout: &Rollout) -> Notice {
    let Rollout { phase, message, wave, waves, .. } = rollout;
    let revision = short(&rollout.revision);
    let reason = match phase {
        Phase::Queued => "RolloutQueued",
        Phase::Progressing => "RollingOut",
        Phase::AwaitingApproval => "AwaitingApproval",
        Phase::Blocked => "RolloutBlocked",
        Phase::Paused => "RolloutPaused",
        Phase::Halted => "RolloutHalted",
        Phase::CatchingUp => "CatchingUp",
        Phase::Succeeded => "RolledOut",
        Phase::RolledBack => "RolledBack",
    };
    let message = match phase {
        Phase::Halted => {
            format!("{revision}: {message}; apply a fix, or go back: {}", command("rollback", &placement.application))
        }
        Phase::RolledBack => format!("{revision}: {message}; all clusters go back to {}", short(&placement.revision)),
        Phase::CatchingUp | Phase::Succeeded => format!("{revision}: {message}"),
        _ => format!("{revision}, wave {} of {}: {message}", wave + 1, waves.len()),
    };
    Notice { is_warning: matches!(phase, Phase::Halted | Phase::RolledBack), reason, message }
}

/// What has happened between two placements.
pub fn events(before: &Placement, after: &Placement) -> Vec<Notice> {
    let (old, new) = (&before.rollout, &after.rollout);
    let mut events = Vec::new();
    let mut tell = |is_warning, reason, message| events.push(Notice { is_warning, reason, message });
    if let Some(answer) = new.answer.as_ref().filter(|_| new.answer != old.answer) {
        tell(
            !answer.accepted,
            if answer.accepted { "RequestAccepted" } else { "RequestRefused" },
            answer.message.clone(),
        );
    }
    if let Some(Withheld::Rejected(rejection)) = new.withheld.as_ref().filter(|_| new.withheld != old.withheld) {
        let retry = command("rollout retry", &after.application);
        tell(
            true,
            "RevisionRejected",
            format!("{}: {}; to try it again: {retry}", short(after.spec()), rejection.message),
        );
    }
    let Some(rollout) = &new.rollout else { return events };
    let last = old.rollout.as_ref().filter(|_| old.count == new.count);
    let is_failed = |row: &&Row| row.turn.as_ref().is_some_and(|turn| turn.state == TurnState::Failed);
    for row in after.rows.iter().filter(is_failed).take(LISTED_MAX) {
        if !before.rows.iter().filter(is_failed).any(|known| known.cluster == row.cluster) {
            let words = row.turn.as_ref().map(|turn| turn.message.as_str()).unwrap_or_default();
            tell(true, "ClusterFailed", format!("{} in {}: {words}", short(&rollout.revision), row.cluster_name));
        }
    }
    if last.is_none_or(|last| (last.phase, last.wave) != (rollout.phase, rollout.wave)) {
        let rows = after.rows.iter().filter(|row| row.turn.as_ref().is_some_and(|turn| turn.wave == rollout.wave));
        let names: Vec<&str> = rows.map(|row| row.cluster_name.as_str()).collect();
        let emergency = if rollout.is_emergency { " (emergency)" } else { "" };
        let message = match rollout.phase {
            Phase::Progressing => format!("updating {}{emergency}", first_of(&names)),
            _ => rollout.message.clone(),
        };
        events.push(of_phase(after, &Rollout { message, ..rollout.clone() }));
    }
    events
}
