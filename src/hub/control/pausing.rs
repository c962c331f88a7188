//! Pausing: Applications about which nothing is decided ([`crate::flow::pause`]).

use std::collections::BTreeSet;

use super::{Controller, brake::Losses, index::StoredApplication};
use crate::{
    flow::pause,
    model::{Now, Placement, Uid, placement::AllowedRemovals, rollout::is_paused},
};

impl Controller {
    pub(super) fn is_paused(&self, application: &Uid) -> bool {
        self.index.applications.get(application).is_some_and(|stored| is_paused(&stored.view.metadata))
    }

    /// Whether an operator drains the cluster or has deleted it.
    pub(super) fn is_left(&self, cluster: &Uid) -> bool {
        !self.is_present(cluster) || self.drain(cluster).is_some()
    }

    /// Writes the pause and the status of a paused Application. Returns `false` if the Application needs a decision.
    pub(super) fn settle_paused(&mut self, now: Now, stored: &StoredApplication) -> bool {
        let uid = &stored.view.metadata.uid;
        if !is_paused(&stored.view.metadata) {
            return false;
        }
        let known = self.index.placement(uid);
        if known.as_ref().is_some_and(|known| pause::has_to_move(known, |cluster| self.is_left(cluster))) {
            return false;
        }
        self.stop_waiting(uid);
        let next = known.and_then(|known| pause::hold(&stored.view, &known, &self.index.reports_of(uid)));
        self.write(now, stored, None, next);
        true
    }

    /// The Application waits neither for room nor for a confirmation, so no other one waits behind it.
    pub(super) fn stop_waiting(&mut self, uid: &Uid) {
        self.waiting.remove(uid);
        self.runs_everywhere.remove(uid);
        for cluster in self.brake.on_decision(uid, &AllowedRemovals::new(), &Losses::new()) {
            self.clusters_due.mark(&cluster, 0);
        }
    }

    /// The clusters that a paused Application stays in while it leaves others, even if its policies no longer select them.
    pub(super) fn held_by_pause(&self, placement: Option<&Placement>) -> BTreeSet<Uid> {
        let rows =
            placement.filter(|known| self.is_paused(&known.application_uid)).into_iter().flat_map(|known| &known.rows);
        rows.map(|row| row.cluster.clone()).filter(|cluster| !self.is_left(cluster)).collect()
    }
}
