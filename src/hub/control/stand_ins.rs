//! The stand-ins of all Applications, as the decision about one of them needs them: where a namespace has failed over to,
//! how many pods are starting in each cluster, and which Applications wait for those.
//!
//! All of it is derived from placements and reports, so a new leader has it too.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::Controller;
use crate::{
    flow::{
        eligibility::policies::{Policies, Spread},
        failover::{
            pace,
            times::{SHORT_GRACES, STARTING_GRACES},
        },
        schedule::{Problem, Solution},
    },
    model::{Now, Timestamp, Uid},
};

#[derive(Debug, Default)]
pub struct StandIns {
    entries: BTreeMap<Uid, Entry>,
    /// (namespace, lost cluster) → cluster → number of Applications that moved there as a whole.
    moves: BTreeMap<(String, Uid), BTreeMap<Uid, usize>>,
    /// Cluster → Application → pods that are not ready, and when the last of them were ordered.
    starting: BTreeMap<Uid, BTreeMap<Uid, (u32, Timestamp)>>,
    /// Cluster → Applications that wait, the highest priority first.
    queues: BTreeMap<Uid, BTreeSet<(Reverse<i32>, Uid)>>,
}

/// What one Application adds to [`StandIns`].
#[derive(Debug, PartialEq)]
struct Entry {
    namespace: String,
    priority: i32,
    /// (lost cluster, cluster).
    moves: BTreeSet<(Uid, Uid)>,
    moved: Timestamp,
    starting: BTreeMap<Uid, u32>,
    queued: BTreeSet<Uid>,
}

impl StandIns {
    /// The clusters that Applications of a namespace have moved to from these lost clusters.
    pub fn of_namespace<'a>(&self, namespace: &str, lost: impl Iterator<Item = &'a Uid>) -> BTreeSet<Uid> {
        let known = lost.filter_map(|lost| self.moves.get(&(namespace.to_owned(), lost.clone())));
        known.flat_map(BTreeMap::keys).cloned().collect()
    }

    /// When an Application last got stand-ins, if some in this cluster are not ready.
    fn ordered(&self, cluster: &Uid, application: &Uid) -> Option<Timestamp> {
        self.starting.get(cluster)?.get(application).map(|(_, moved)| *moved)
    }

    /// The head of a queue, up to the first Application that does not wait for its own pods.
    fn next_in(&self, cluster: &Uid) -> Vec<Uid> {
        let mut next = Vec::new();
        for (_, application) in self.queues.get(cluster).into_iter().flatten() {
            next.push(application.clone());
            if self.ordered(cluster, application).is_none() {
                break;
            }
        }
        next
    }

    fn insert(&mut self, application: &Uid, entry: Entry) {
        for (lost, cluster) in &entry.moves {
            *self
                .moves
                .entry((entry.namespace.clone(), lost.clone()))
                .or_default()
                .entry(cluster.clone())
                .or_default() += 1;
        }
        for (cluster, pods) in &entry.starting {
            self.starting.entry(cluster.clone()).or_default().insert(application.clone(), (*pods, entry.moved));
        }
        for cluster in &entry.queued {
            self.queues.entry(cluster.clone()).or_default().insert((Reverse(entry.priority), application.clone()));
        }
        self.entries.insert(application.clone(), entry);
    }

    fn remove(&mut self, application: &Uid) -> Option<Entry> {
        let entry = self.entries.remove(application)?;
        for (lost, cluster) in &entry.moves {
            shrink(&mut self.moves, &(entry.namespace.clone(), lost.clone()), |known| {
                shrink(known, cluster, |count| *count -= 1)
            });
        }
        for cluster in entry.starting.keys() {
            shrink(&mut self.starting, cluster, |known| known.remove(application));
        }
        for cluster in &entry.queued {
            shrink(&mut self.queues, cluster, |known| known.remove(&(Reverse(entry.priority), application.clone())));
        }
        Some(entry)
    }
}

/// Changes a value, and removes it if it is empty then.
fn shrink<K: Ord, V: Default + PartialEq, T>(map: &mut BTreeMap<K, V>, key: &K, change: impl FnOnce(&mut V) -> T) {
    let Some(value) = map.get_mut(key) else { return };
    change(value);
    if *value == V::default() {
        map.remove(key);
    }
}

impl Controller {
    /// The placement or a report of an Application changed. Wakes the first Application that waits behind it in each cluster;
    /// that one wakes the next when it leaves the queue.
    pub(super) fn note_stand_ins(&mut self, application: &Uid) {
        let entry = self.stand_in_entry(application);
        if entry.as_ref() == self.stand_ins.entries.get(application) {
            return;
        }
        let before = self.stand_ins.remove(application);
        if let Some(entry) = entry {
            self.stand_ins.insert(application, entry);
        }
        for cluster in before.iter().flat_map(|before| before.starting.keys().chain(&before.queued)) {
            for first in self.stand_ins.next_in(cluster) {
                self.mark(&first, 0, true);
            }
        }
    }

    fn stand_in_entry(&self, application: &Uid) -> Option<Entry> {
        let placement =
            self.placement(application).filter(|it| !it.stand_ins.is_empty() || !it.failover.queued.is_empty())?;
        let policies = Policies::read(&self.index.applications.get(application)?.view.spec.policies).ok()?;
        let whole = placement.stand_ins.iter().filter(|it| policies.spread(&it.component).1 == Spread::Single);
        let revision = self.known_revision(application, &placement.revision)?;
        Some(Entry {
            namespace: placement.application.namespace.clone(),
            priority: self.index.priority(application),
            moves: whole.map(|stand_in| (stand_in.lost.clone(), stand_in.cluster.clone())).collect(),
            moved: placement.failover.moved.unwrap_or_default(),
            starting: pace::starting(&placement, &revision.components, &self.index.reports_of(application)),
            queued: placement.failover.queued.clone(),
        })
    }

    /// As [`crate::flow::failover::FailoverInputs::starting`]. A cluster counts as full while an Application of higher priority
    /// waits for it. Pods that have been starting for too long hold back only their own Application.
    pub(super) fn starting_pods(&self, now: Now, application: &Uid, problem: &Problem) -> Option<BTreeMap<Uid, u32>> {
        if !problem.lost.values().any(|loss| loss.is_silent()) {
            return None;
        }
        let oldest = now.wall.millis().saturating_sub_unsigned(STARTING_GRACES * self.settings.grace_ms);
        let starting = self.stand_ins.starting.iter().map(|(cluster, known)| {
            let recent = known.iter().filter(|(uid, (_, moved))| *uid == application || moved.millis() > oldest);
            (cluster.clone(), recent.map(|(_, (pods, _))| *pods).fold(0, u32::saturating_add))
        });
        let mut starting: BTreeMap<Uid, u32> = starting.collect();
        let own = Reverse(self.index.priority(application));
        for (cluster, queue) in &self.stand_ins.queues {
            let is_stuck = |other: &Uid| self.stand_ins.ordered(cluster, other).is_some_and(|at| at.millis() <= oldest);
            let mut before = queue.iter().take_while(|(rank, _)| *rank < own);
            if before.any(|(_, other)| other != application && !is_stuck(other)) {
                starting.insert(cluster.clone(), pace::STARTING_MAX);
            }
        }
        Some(starting)
    }

    /// Decides again about an Application that waits in a queue: no report says that pods have been starting for too long.
    pub(super) fn watch_queue(&mut self, now: Now, application: &Uid, solution: &Solution) {
        if !solution.failover.queued.is_empty() {
            self.mark(application, now.monotonic_ms + SHORT_GRACES * self.settings.grace_ms, true);
        }
    }
}
