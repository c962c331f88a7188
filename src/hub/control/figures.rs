//! Figures: the state of clusters and rollouts for `/metrics`, computed when the leader is scraped.

use std::collections::BTreeMap;

use super::{Controller, index::Touched};
use crate::{
    flow::{failover::cluster::FailoverPhase, rollout},
    hub::metrics::{ClusterFigures, FleetFigures},
    model::{
        Cluster, Now, Timestamp, Uid,
        cluster::{AWAITING_CONFIRMATION, READY},
        condition::Truth,
        rollout::Withheld,
    },
};

/// (cluster, Application, generation that the agent confirmed last) → the first scrape that found a newer one unconfirmed.
pub type Undelivered = BTreeMap<(Uid, Uid, u64), u64>;

/// Counted from what is stored, because a decision that meets a conflict is made twice.
#[derive(Default)]
pub struct Rollbacks {
    total: u64,
    /// The time of the last rejection, by Application.
    last: BTreeMap<Uid, Timestamp>,
}

impl Controller {
    /// Rejections that a reset of the feed finds are not new.
    pub(super) fn count_rollbacks(&mut self, touched: &Touched, is_reset: bool) {
        for application in &touched.placements {
            match self.index.placement(application).and_then(|placement| Some(placement.rollout.rejected.last()?.at)) {
                Some(at) => {
                    let before = self.rollbacks.last.insert(application.clone(), at);
                    self.rollbacks.total += u64::from(!is_reset && before < Some(at));
                }
                None => drop(self.rollbacks.last.remove(application)),
            }
        }
    }

    /// One pass over all rows of all placements. Decides nothing.
    pub fn figures(&mut self, now: Now) -> FleetFigures {
        let accepted = self.index.clusters.iter().filter(|(_, stored)| stored.view.spec.accepted);
        let mut figures: BTreeMap<&Uid, _> =
            accepted.map(|(uid, stored)| (uid, self.of_status(&stored.view))).collect();
        let mut undelivered = Undelivered::new();
        let mut fleet = FleetFigures { rollbacks: self.rollbacks.total, ..FleetFigures::default() };
        for (application, stored) in self.index.placements.iter() {
            let state = &stored.placement.rollout;
            // The status has the phase as users see it, also under the pause label.
            if let Some(phase) = state.active().and_then(|_| rollout::status(&stored.placement)?.phase) {
                *fleet.rollouts.entry(phase).or_default() += 1;
            }
            fleet.rejected += i64::from(matches!(state.withheld, Some(Withheld::Rejected(_))));
            for hold in &stored.placement.holds {
                if let Some(cluster) = figures.get_mut(&hold.cluster) {
                    cluster.move_wait_ms = cluster.move_wait_ms.max(now.wall.millis_since(hold.since));
                }
            }
            let reports = self.index.reports_of(application);
            for row in &stored.placement.rows {
                let confirmed = reports.get(&row.cluster).map_or(0, |report| report.generation);
                if confirmed < row.generation
                    && let Some(cluster) = figures.get_mut(&row.cluster).filter(|cluster| cluster.is_ready)
                {
                    let work = (row.cluster.clone(), application.clone(), confirmed);
                    let since_ms = self.undelivered.get(&work).copied().unwrap_or(now.monotonic_ms);
                    cluster.delivery_lag_ms = cluster.delivery_lag_ms.max(now.monotonic_ms.saturating_sub(since_ms));
                    undelivered.insert(work, since_ms);
                }
            }
        }
        self.undelivered = undelivered;
        FleetFigures { clusters: figures.into_values().collect(), ..fleet }
    }

    fn of_status(&self, cluster: &Cluster) -> ClusterFigures {
        let (status, phase) = (&cluster.status, FailoverPhase::of(cluster));
        let impact = status.failovers.open().map(|_| self.impact(&cluster.metadata.uid)).unwrap_or_default();
        ClusterFigures {
            name: cluster.metadata.name.clone(),
            is_ready: status.conditions.is_true(READY),
            is_silent: status.conditions.get(READY).is_some_and(|ready| ready.status == Truth::Unknown),
            is_failed_over: phase.is_some_and(FailoverPhase::is_failed_over),
            is_braked: phase.is_some_and(FailoverPhase::is_braked),
            holds_removals: status.conditions.is_true(AWAITING_CONFIRMATION),
            failovers: status.failovers.losses.total,
            false_alarms: status.failovers.false_alarms.total,
            stand_ins: impact.stand_ins.into(),
            stand_ins_ready: impact.stand_ins_ready.into(),
            applications_waiting: if phase == Some(FailoverPhase::Lost) { impact.waiting.into() } else { 0 },
            certificate_expiry: status.certificate.as_ref().and_then(|known| known.not_after).unwrap_or_default(),
            ..ClusterFigures::default()
        }
    }
}
