//! Pause: the placement of an Application with the [`PAUSE_LABEL`], and edits that are held back (decision 37).
//!
//! Owns: which works of a paused Application the agents do not write. Must never: keep an Application in a cluster that
//! an operator drains or deletes.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    failover,
    model::{
        Application, Placement, Report, Uid,
        object::Metadata,
        placement::Row,
        rollout::{PAUSE_LABEL, PUBLISH_ANNOTATION, is_paused},
    },
    rollout, slice,
};

/// The reason for whatever does not happen, as a clause.
pub fn words() -> String {
    format!("the Application is paused by the label {PAUSE_LABEL}")
}

/// The value of the [`PUBLISH_ANNOTATION`]; an empty one is none.
pub fn publish_version(application: &Metadata) -> Option<&String> {
    application.annotations.get(PUBLISH_ANNOTATION).filter(|version| !version.is_empty())
}

/// Whether an Application goes on with the spec of its newest revision, which was made from `published`.
pub fn holds_edits(application: &Metadata, published: &Metadata) -> bool {
    let version = publish_version(application);
    is_paused(application) || version.is_some() && version == publish_version(published)
}

/// Whether a paused Application is decided all the same: it has to leave a cluster, or a fenced component has stopped
/// for a move. `is_left` tells the clusters that are drained or deleted.
pub fn has_to_move(placement: &Placement, is_left: impl Fn(&Uid) -> bool) -> bool {
    placement.rows.iter().any(|row| is_left(&row.cluster))
        || placement.failover.fences.values().any(|fence| fence.next.is_some())
}

/// The placement of a paused Application that does not have to move: the same shares in paused works, no claim on room,
/// and a refusal for each request. `None` if `previous` is that already.
pub fn hold(
    application: &Application,
    previous: &Placement,
    reports: &BTreeMap<Uid, Arc<Report>>,
) -> Option<Placement> {
    let mut next = Placement { claims: Vec::new(), ..previous.clone() };
    rollout::pause(application, &mut next.rollout);
    failover::pause(application, &mut next.failover);
    let decision = previous.decision + 1;
    for row in &mut next.rows {
        // A work that a drain has changed is carried out first.
        let report = reports.get(&row.cluster).map(Arc::as_ref).filter(|report| report.generation == row.generation);
        let is_done = report.is_some_and(|report| report.applied) && slice::all_confirmed(row, report);
        set(row, row.paused || !previous.rollout.paused || is_done, decision);
    }
    (next != *previous).then_some(Placement { decision, ..next })
}

/// Sets which works of a new decision are paused: during a pause, those that the move does not need.
pub fn mark(previous: &Placement, next: &mut Placement, is_left: impl Fn(&Uid) -> bool) {
    let Placement { rows, holds, rollout, decision, .. } = next;
    for row in rows {
        let is_needed = || {
            row.generation == *decision
                || holds.iter().any(|hold| hold.waits_for == row.cluster)
                || !row.removals.is_empty() && (row.fenced || is_left(&row.cluster))
        };
        let paused = rollout.paused && (row.paused || !previous.rollout.paused) && !is_needed();
        set(row, paused, *decision);
    }
}

fn set(row: &mut Row, paused: bool, decision: u64) {
    if row.paused != paused {
        (row.paused, row.generation) = (paused, decision);
    }
}
