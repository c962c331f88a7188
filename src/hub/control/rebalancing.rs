//! Rebalancing: when replicas that could stay move to a better place: because a user asked for it, or periodically.
//!
//! A request is an annotation of the Application, and carried out once: the last completed request is stored in the
//! placement, so a new leader continues where the old one stopped. Each decision moves as many replicas as the policy
//! allows at once, and the next one follows when those are healthy in their new place (rule 3); a request ends with the
//! decision that finds nothing worth moving. A periodic round is not stored: a new leader waits for the next one.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{Controller, agenda::Agenda, index::StoredApplication};
use crate::{
    flow::schedule::{Rebalance, Solution, rebalance},
    kinds::application::REBALANCE_ANNOTATION,
    model::{Application, Now, Placement, Uid, application::PlacementPolicy, placement::Row, report::ComponentReport},
};

/// Rounds of the Applications that are rebalanced periodically.
#[derive(Default)]
pub struct Rounds {
    pub next: Agenda,
    /// Applications whose round is not complete.
    open: BTreeSet<Uid>,
}

impl Rounds {
    pub fn forget(&mut self, application: &Uid) {
        self.next.remove(application);
        self.open.remove(application);
    }
}

impl Controller {
    /// Begins the rounds that are due.
    pub(super) fn begin_rounds(&mut self, now: Now) {
        let index = &self.index;
        self.rounds.next.ripen(now.monotonic_ms, |uid, at_ms| (Reverse(index.priority(uid)), at_ms));
        let ripe: Vec<Uid> = self.rounds.next.ripe().map(|(uid, _)| uid.clone()).collect();
        for application in ripe {
            self.rounds.next.remove(&application);
            self.rounds.open.insert(application.clone());
            self.mark(&application, now.monotonic_ms, true);
        }
    }

    /// The kind of rebalance for an Application's next decision. While something moves, nothing else is moved.
    pub(super) fn rebalance(&self, stored: &StoredApplication, previous: Option<&Placement>) -> Rebalance {
        let Some(previous) = previous else { return Rebalance::No };
        let due = match requested(&stored.view) {
            Some(request) if *request != previous.rebalanced => Rebalance::Asked,
            _ if self.hearing.is_to_be_divided_again(&stored.view.metadata.uid) => Rebalance::Asked,
            _ if self.rounds.open.contains(&stored.view.metadata.uid) => Rebalance::Periodic,
            _ => return Rebalance::No,
        };
        if self.has_come_to_rest(previous) && !self.is_paused(&previous.application_uid) {
            due
        } else {
            Rebalance::UnderWay
        }
    }

    /// Whether one of its rebalances is not complete.
    pub(super) fn is_rebalancing(&self, application: &Uid) -> bool {
        let asked = || {
            let known = self.index.applications.get(application)?;
            Some(*requested(&known.view)? != self.index.placement(application)?.rebalanced)
        };
        let again = self.hearing.is_to_be_divided_again(application);
        again || self.rounds.open.contains(application) || asked().unwrap_or(false)
    }

    /// Whether nothing moves, no pod is left of what has moved, and no cluster is silent. Until then the known room is
    /// not accurate, and healthy replicas could not leave.
    fn has_come_to_rest(&self, placement: &Placement) -> bool {
        let rests = |row: &Row| {
            let report = self.index.report(&placement.application_uid, &row.cluster);
            let report = report.filter(|report| report.generation == row.generation);
            row.components.iter().all(|(name, share)| {
                let line = report.and_then(|report| report.components.iter().find(|line| line.name == *name));
                let has_left = |line: &ComponentReport| match (line.replicas, share.replicas) {
                    (Some(count), Some(decided)) => line.scaled || count.bound <= decided,
                    _ => true,
                };
                line.is_some_and(has_left)
            })
        };
        let is_heard = |row: &Row| self.fleet.get(&row.cluster).is_some_and(|cluster| !cluster.silent);
        placement.holds.is_empty() && placement.rows.iter().all(|row| is_heard(row) && rests(row))
    }

    /// The request that this decision completes; otherwise the one that was completed last.
    pub(super) fn end_rebalance(
        &mut self,
        now: Now,
        stored: &StoredApplication,
        previous: Option<&Placement>,
        asked: Rebalance,
        solution: &Solution,
    ) -> String {
        let uid = &stored.view.metadata.uid;
        let looked = matches!(asked, Rebalance::Asked | Rebalance::Periodic);
        let is_over = looked && solution.rebalanced == 0 && solution.holds.is_empty();
        if is_over && asked == Rebalance::Periodic {
            self.rounds.open.remove(uid);
        }
        match period(&stored.view) {
            None => self.rounds.forget(uid),
            Some(_) if self.rounds.open.contains(uid) || self.rounds.next.get(uid).is_some() => {}
            Some(seconds) => {
                let in_ms = rebalance::next(uid, seconds, now.wall).millis() - now.wall.millis();
                self.rounds.next.mark(uid, now.monotonic_ms + in_ms.max(0) as u64, true);
            }
        }
        if solution.rebalanced > 0 {
            let why = match asked {
                _ if self.hearing.is_to_be_divided_again(uid) => "a cluster reported its capacity late",
                Rebalance::Asked => "a rebalance was requested",
                _ => "the policy rebalances periodically",
            };
            let message = format!("{} replicas move to other clusters: {why}", solution.rebalanced);
            self.tell(now, stored, false, "Rebalancing", message);
        }
        if is_over {
            self.hearing.end(uid);
        }
        let request = requested(&stored.view);
        let ended = request.filter(|_| asked == Rebalance::Asked && is_over);
        ended.cloned().unwrap_or_else(|| previous.map(|known| known.rebalanced.clone()).unwrap_or_default())
    }
}

fn requested(application: &Application) -> Option<&String> {
    application.metadata.annotations.get(REBALANCE_ANNOTATION).filter(|request| !request.is_empty())
}

/// The shortest period in its policies.
fn period(application: &Application) -> Option<u32> {
    let placements = application.spec.policies.iter().filter(|policy| policy.type_ == "placement");
    let read = placements.filter_map(|policy| {
        policy.properties.get("rebalance")?;
        serde_json::from_value::<PlacementPolicy>(policy.properties.clone()).ok()?.rebalance?.period_seconds
    });
    read.min()
}
