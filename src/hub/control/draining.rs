//! Draining: the status of a cluster that a user has drained, and when it is updated.
//!
//! The drain itself is the Cluster's `spec.drain`, and which replicas leave is part of the usual decisions; nothing is
//! decided here.

use std::sync::Arc;

use super::Controller;
use crate::{
    flow::{
        rollup::{lingering, obstacle},
        slice::data_of,
    },
    model::{Cluster, Placement, Uid, condition::Truth, text::named},
};

/// Time between two updates of a drain's progress.
pub const TELL_MS: u64 = 1_000;

impl Controller {
    fn is_deciding(&self, application: &Uid) -> bool {
        self.due.get(application).is_some_and(|due| due.decide) || self.lanes.contains_key(application)
    }

    /// Whether the status of a drain may change although nothing is written.
    pub(super) fn is_drain_open(&self, view: &Cluster) -> bool {
        let tenants = self.index.tenants.get(&view.metadata.uid);
        view.spec.drain
            && tenants.is_some_and(|tenants| tenants.iter().any(|application| self.is_deciding(application)))
    }

    /// The progress of a cluster's drain; `None` if it is not drained.
    pub(super) fn drained(&self, view: &Cluster) -> Option<(Truth, &'static str, String)> {
        if !view.spec.drain {
            return None;
        }
        let uid = &view.metadata.uid;
        let (mut moving, mut removing, mut stuck, mut data) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for application in self.index.tenants.get(uid).into_iter().flatten() {
            let Some(placement) = self.placement(application) else { continue };
            let Some(row) = placement.rows.iter().find(|row| row.cluster == *uid) else { continue };
            // The end of an overlap is a decision that is due, but much later.
            let overlaps = placement.holds_in(uid).any(|hold| hold.until.is_some());
            match why_stuck(&placement, uid, row.components.keys()) {
                _ if row.only_removes() => {
                    let report = self.index.report(application, uid);
                    let why = lingering(row, report.map(Arc::as_ref)).next();
                    let why = why.map(|object| format!(", {} {}", object.object, object.message)).unwrap_or_default();
                    removing.push(format!("{}{why}", placement.application));
                }
                _ if self.is_deciding(application) && !overlaps => moving.push(placement.application.to_string()),
                Some(_) if self.is_over(application, row) => {}
                Some(why) => stuck.push(format!("{}: {why}", placement.application)),
                None => {
                    let reports = self.index.reports_of(application);
                    let why = placement
                        .holds_in(uid)
                        .filter_map(|hold| obstacle(&placement, &reports, &self.outages, hold))
                        .next();
                    let why = why.map(|why| format!(", {why}")).unwrap_or_default();
                    moving.push(format!("{}{why}", placement.application));
                    let revisions = |name: &str| Some(self.index.snapshot(application, name)?.revision.as_ref());
                    data.extend(data_of(row, &revisions).into_iter().map(ToString::to_string));
                }
            }
        }
        let left = moving.len() + removing.len() + stuck.len();
        if left == 0 {
            return Some((Truth::True, "NothingLeft", "no application of the hub runs there".into()));
        }
        let mut words = vec![format!("{left} {} left", if left == 1 { "application" } else { "applications" })];
        if !moving.is_empty() {
            words.push(format!("{} waiting for replacements ({})", moving.len(), named(&moving)));
        }
        if !removing.is_empty() {
            words.push(format!("{} being removed ({})", removing.len(), named(&removing)));
        }
        if !stuck.is_empty() {
            words.push(format!("{} that cannot leave ({})", stuck.len(), named(&stuck)));
        }
        if !data.is_empty() {
            words.push(format!("their data stays in the cluster: {}", named(&data)));
        }
        let reason = if moving.is_empty() && removing.is_empty() { "FitsNowhereElse" } else { "Moving" };
        Some((Truth::False, reason, format!("{}: {}", words[0], words[1..].join("; "))))
    }
}

/// Why a workload stays although its cluster is drained: the reason of its first component that is not to leave.
fn why_stuck<'a>(
    placement: &Placement,
    cluster: &Uid,
    mut components: impl Iterator<Item = &'a String>,
) -> Option<String> {
    let leaves = |name: &str| placement.holds_in(cluster).any(|hold| hold.component == name);
    let stays = components.find(|name| !leaves(name))?;
    let otherwise = match placement.rollout.under_way() {
        Some(_) => "a rollout removes or renames it; finish the rollout, or run hanse rollout abort",
        None => "its placement keeps it there",
    };
    let what = placement.unplaced.get(stays).map_or(otherwise, String::as_str);
    Some(format!("{stays}: {what}"))
}
