//! Rooms: the free room of each cluster with all reservations; computed again when something changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Controller, DOUBT_MS,
    lanes::Lane,
    reservations::{Doubt, Reserved, either, is_refused, outstanding},
};
use crate::{
    flow::slice::{self, staying::Listed},
    model::{
        Now, Placement, Report, Uid,
        placement::{Row, Share},
        revision::Revision,
    },
};

impl Controller {
    /// The outcome of a write is unknown: its room is held until that is clear.
    pub(super) fn doubt(&mut self, now: Now, uid: &Uid, lane: &Lane) {
        if let Some(placement) = lane.placement.clone() {
            let revision = lane.revision.clone();
            self.reservations.doubt(uid, Doubt { placement, revision, until_ms: now.monotonic_ms + DOUBT_MS });
        }
    }

    pub(super) fn doubt_lane(&mut self, now: Now, uid: &Uid) {
        if let Some(lane) = self.lanes.remove(uid) {
            self.doubt(now, uid, &lane);
            self.lanes.insert(uid.clone(), lane);
        }
    }

    /// Gives back room that has been held for long enough.
    pub(super) fn lapse(&mut self, now: Now) {
        let (doubts, refused) = self.reservations.lapse(now.monotonic_ms);
        for application in doubts {
            self.reserve(&application);
        }
        for (cluster, application) in refused {
            self.reserve_in(&application, &cluster);
        }
    }

    /// The placement that counts: the one being written, else the stored one.
    pub(super) fn placement(&self, application: &Uid) -> Option<Arc<Placement>> {
        let written = self.lanes.get(application).and_then(|lane| lane.placement.clone());
        written.or_else(|| self.index.placement(application))
    }

    /// Reserves what an Application's placement needs and is not seen yet. While another placement is being written, or
    /// the outcome of a write is unknown, all that either may need is held.
    pub(super) fn reserve(&mut self, application: &Uid) {
        self.note_stand_ins(application);
        self.note_rollout(application);
        let written = self.lanes.get(application).and_then(|lane| lane.placement.clone());
        let stored = self.index.placement(application);
        self.reservations.settle(application, stored.as_deref());
        let doubted = self.reservations.doubted(application).map(|doubt| doubt.placement.clone());
        let mut reserved: BTreeMap<Uid, Reserved> = BTreeMap::new();
        let mut claimed: BTreeSet<Uid> = BTreeSet::new();
        for placement in [stored, written, doubted].into_iter().flatten() {
            let rows = placement.rows.iter().map(|row| (row.cluster.clone(), self.outstanding(application, row)));
            let mut needed: BTreeMap<Uid, Reserved> = rows.collect();
            for claim in self.claims_of(&placement) {
                needed.entry(claim.cluster.clone()).or_default().extend(claim.pods.iter().cloned());
                claimed.insert(claim.cluster.clone());
            }
            for (cluster, more) in needed {
                let known = reserved.remove(&cluster).unwrap_or_default();
                reserved.insert(cluster, either(known, more));
            }
        }
        self.claims.hold(application, claimed);
        reserved.retain(|_, reserved| !reserved.is_empty());
        self.reservations.set_all(application, reserved);
    }

    /// A placement was stored. If this leader wrote it, its room has been reserved since the write began, and the end of
    /// the lane gives back the room of its predecessor.
    pub(super) fn reserve_stored(&mut self, application: &Uid) {
        let written = self.lanes.get(application).and_then(|lane| lane.placement.clone());
        let is_own = written.is_some() && written == self.index.placement(application);
        if !is_own || self.claims.is_claiming(application) {
            self.reserve(application);
        }
    }

    /// As [`Self::reserve`], after a report of one cluster.
    pub(super) fn reserve_in(&mut self, application: &Uid, cluster: &Uid) {
        if self.reservations.doubted(application).is_some() || self.claims.is_claiming(application) {
            return self.reserve(application);
        }
        let written = self.lanes.get(application).and_then(|lane| lane.placement.clone());
        let placements = [self.index.placement(application), written];
        let rows = placements
            .iter()
            .flatten()
            .filter_map(|placement| placement.rows.iter().find(|row| row.cluster == *cluster));
        let reserved = rows.map(|row| self.outstanding(application, row)).reduce(either).unwrap_or_default();
        self.reservations.set(cluster, application, reserved);
    }

    /// By the stored report and by a newer one, whichever has seen less: a pod that is gone has to start again from the
    /// moment that its agent reports that.
    pub(super) fn outstanding(&self, application: &Uid, row: &Row) -> Reserved {
        let Some(revision) = self.known_revision(application, &row.revision) else { return Vec::new() };
        let mut reserved = self.outstanding_of(application, row, &revision);
        for (name, staying) in &row.staying {
            let Some(old) = self.known_revision(application, &staying.revision) else { continue };
            let listed = Listed::of(slice::objects(&revision, &row.components));
            let components = old.components.iter().filter(|known| known.name == *name);
            let components = components.map(|component| listed.left_of(component)).collect();
            let share = Share { replicas: staying.replicas, reason: String::new() };
            let part = Row { components: [(name.clone(), share)].into(), ..row.clone() };
            let old = Revision { components, ..Revision::clone(&old) };
            reserved.extend(self.outstanding_of(application, &part, &old));
        }
        self.without_shared(application, row, &revision, &mut reserved);
        reserved
    }

    /// A revision that a placement names; it may still be being written.
    pub(super) fn known_revision(&self, application: &Uid, name: &str) -> Option<Arc<Revision>> {
        let fresh = self.lanes.get(application).and_then(|lane| lane.revision.as_ref());
        let doubted = self.reservations.doubted(application).and_then(|doubt| doubt.revision.as_ref());
        let fresh = fresh.into_iter().chain(doubted).find(|(known, _)| known == name);
        let stored = || self.index.snapshot(application, name).map(|snapshot| snapshot.revision.clone());
        fresh.map(|(_, revision)| revision.clone()).or_else(stored)
    }

    fn outstanding_of(&self, application: &Uid, row: &Row, revision: &Revision) -> Reserved {
        let given_up = self.reservations.has_given_up(&row.cluster, application);
        let by = |report: Option<&Arc<Report>>| {
            let reported = report.and_then(|report| self.index.snapshot(application, &report.revision));
            let reported = reported.map(|snapshot| snapshot.revision.as_ref());
            outstanding(row, revision, report.map(Arc::as_ref), reported, given_up)
        };
        let known = by(self.index.report(application, &row.cluster));
        match self.outbox.latest(&row.cluster, application) {
            Some(heard) => either(known, by(Some(heard))),
            None => known,
        }
    }

    /// Whether the member or its agent refuses a part of a work.
    pub(super) fn is_refused(&self, application: &Uid, cluster: &Uid) -> bool {
        let Some(placement) = self.index.placement(application) else { return false };
        let Some(row) = placement.rows.iter().find(|row| row.cluster == *cluster) else { return false };
        let snapshot = self.index.snapshot(application, &row.revision);
        let report = self.index.report(application, cluster);
        snapshot.zip(report).is_some_and(|(snapshot, report)| is_refused(row, &snapshot.revision, report))
    }

    /// Room that is free by now may be what an Application waits for.
    pub(super) fn look_for_those_that_wait(&mut self, now: Now) {
        if !self.waiting.is_empty() {
            self.refresh_rooms(now);
        }
    }

    /// Computes changed rooms from sketches and reservations, and wakes the Applications that they may help.
    pub(super) fn refresh_rooms(&mut self, now: Now) {
        for cluster in self.reservations.take_stale() {
            let sketch = self.members.get(&cluster).and_then(|member| member.sketch.as_ref());
            let sketch = sketch.filter(|sketch| sketch.fault.is_empty());
            let room = sketch.map(|sketch| self.reservations.room(&cluster, sketch));
            self.wake_for_room(now, &cluster, room.as_ref());
            self.fleet.set_room(&cluster, room);
        }
    }
}
