//! Failover: how lost clusters count for each Application.
//!
//! [`super::incidents`] says which clusters are lost. What moves is decided in [`crate::flow::schedule`].

use std::collections::{BTreeMap, BTreeSet};

use super::Controller;
use crate::{
    flow::{
        eligibility::policies::is_evicted,
        failover::times::{FINAL_GRACES, LONG_GRACES},
        schedule::Loss,
    },
    model::{Application, Now, Placement, Policy, Uid, application::FailoverPolicy, placement::Row},
};

impl Controller {
    /// How a cluster counts for an Application that runs there, or that others stand in for there. `None` if it is not lost.
    /// `after_ms`: the time that the Application has set itself.
    fn loss(&self, now: Now, application: &Application, cluster: &Uid, after_ms: Option<u64>) -> Option<Loss> {
        let stored =
            self.index.clusters.get(cluster).filter(|stored| stored.view.metadata.deletion_timestamp.is_none());
        let Some(stored) = stored else { return Some(Loss::Left) };
        let watched = self.watched(now, &stored.view).filter(|_| self.failover.is_lost(cluster))?;
        let grace_ms = self.settings.grace_ms;
        let is_to_be_left = || {
            let known = self.fleet.get(cluster).map(|known| (cluster, known));
            let is_evicted = |known| is_evicted(&application.spec, &self.index.profiles, known, now.wall);
            stored.view.spec.drain || known.is_some_and(is_evicted)
        };
        Some(match watched.lost_ms() {
            // For this Application nothing moves yet.
            Some(lost_ms) if after_ms.is_some_and(|after_ms| lost_ms < after_ms) => Loss::Returned,
            Some(lost_ms) if lost_ms >= FINAL_GRACES * grace_ms => Loss::Final,
            Some(_) if after_ms.is_some() => Loss::Long,
            Some(lost_ms) if lost_ms >= LONG_GRACES * grace_ms => Loss::Long,
            Some(lost_ms) if lost_ms >= watched.patience_ms() => Loss::Short,
            _ if is_to_be_left() => Loss::Left,
            _ => Loss::Returned,
        })
    }

    /// Lost clusters that matter to an Application: it runs there, or others stand in for them. One that is back matters only
    /// to Applications with stand-ins.
    pub(super) fn lost(&self, now: Now, application: &Application, placement: &Placement) -> BTreeMap<Uid, Loss> {
        if self.failover.lost.is_empty() && placement.stand_ins.is_empty() {
            return BTreeMap::new();
        }
        let after_ms = FailoverPolicy::of(&application.spec.policies).after_ms();
        let rows = placement.rows.iter().map(|row| &row.cluster).filter(|cluster| self.is_present(cluster));
        let replaced: BTreeSet<&Uid> = placement.stand_ins.iter().map(|stand_in| &stand_in.lost).collect();
        let clusters = rows.chain(replaced.iter().copied());
        let lost = clusters.filter_map(|cluster| Some((cluster, self.loss(now, application, cluster, after_ms)?)));
        let matters = lost.filter(|(cluster, loss)| loss.is_silent() || replaced.contains(cluster));
        matters.map(|(cluster, loss)| (cluster.clone(), loss)).collect()
    }

    /// Decides again when a loss has lasted long enough for more to move.
    pub(super) fn watch_losses(&mut self, now: Now, application: &Uid, policies: &[Policy], placement: &Placement) {
        if self.failover.lost.is_empty() {
            return;
        }
        let after_ms = FailoverPolicy::of(policies).after_ms();
        let grace_ms = self.settings.grace_ms;
        for Row { cluster, .. } in &placement.rows {
            let Some(stored) = self.index.clusters.get(cluster) else { continue };
            let Some(watched) = self.watched(now, &stored.view).filter(|_| self.failover.is_lost(cluster)) else {
                continue;
            };
            let next = |lost_ms: u64| {
                let steps = [watched.patience_ms(), LONG_GRACES * grace_ms, FINAL_GRACES * grace_ms];
                let steps = steps.into_iter().chain(after_ms);
                steps.filter(|step| *step > lost_ms).min().map(|step| step - lost_ms)
            };
            if let Some(in_ms) = watched.lost_ms().and_then(next) {
                self.mark(application, now.monotonic_ms + in_ms, true);
            }
        }
    }
}
