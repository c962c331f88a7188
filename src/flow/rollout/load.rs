//! What the rollouts of all Applications occupy, for the limits of the fleet.
//!
//! A rollout counts only while it updates a cluster. One that is paused, halted, blocked or slow keeps no other waiting.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    eligibility::Fleet,
    model::{
        Placement, Uid,
        cluster::REGION_LABEL,
        rollout::{Phase, Turn},
    },
};

/// Applications that begin a rollout in one cluster at the same time.
pub const BEGINNING_MAX: usize = 10;

/// Something of which rollouts can have only so many at a time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Fleet,
    Region(String),
    Beginning(Uid),
}

/// What one rollout occupies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Footprint(BTreeSet<Slot>);

#[derive(Debug, Default)]
pub struct Load {
    footprints: BTreeMap<Uid, Footprint>,
    counts: BTreeMap<Slot, usize>,
}

impl Footprint {
    pub fn of(placement: &Placement, fleet: &Fleet) -> Self {
        let runs = placement
            .rollout
            .under_way()
            .filter(|rollout| rollout.phase == Phase::Progressing && !rollout.is_slow && !placement.rollout.paused);
        let Some(rollout) = runs else { return Self::default() };
        let is_updated = |turn: &Turn| turn.state.is_in_flight() && !turn.passed;
        let rows = placement.rows.iter().filter(|row| row.turn.as_ref().is_some_and(is_updated));
        let regions = rows.filter_map(|row| fleet.get(&row.cluster)?.labels.get(REGION_LABEL).cloned());
        Self(regions.map(Slot::Region).chain(rollout.first.clone().map(Slot::Beginning)).chain([Slot::Fleet]).collect())
    }
}

impl Load {
    /// Notes what an Application occupies now. Returns whether it gave anything up.
    pub fn set(&mut self, application: &Uid, footprint: Footprint) -> bool {
        let before = self.footprints.remove(application).unwrap_or_default();
        for slot in before.0.difference(&footprint.0) {
            if let Some(count @ 2..) = self.counts.remove(slot) {
                self.counts.insert(slot.clone(), count - 1);
            }
        }
        for slot in footprint.0.difference(&before.0) {
            *self.counts.entry(slot.clone()).or_default() += 1;
        }
        let gave_up = !before.0.is_subset(&footprint.0);
        if !footprint.0.is_empty() {
            self.footprints.insert(application.clone(), footprint);
        }
        gave_up
    }

    /// Whether an Application has to wait for a slot of which there are `max`.
    pub(super) fn is_full(&self, application: &Uid, slot: &Slot, max: usize) -> bool {
        let has = self.footprints.get(application).is_some_and(|footprint| footprint.0.contains(slot));
        !has && self.counts.get(slot).is_some_and(|count| *count >= max)
    }
}
