//! Turns: placement while only some clusters may take the revision.
//!
//! The other clusters are placed as usual, each with the demands of the revision that it runs. So scales, drains and
//! failovers go on during a rollout, and room for the candidate is needed only where it has its turn.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Problem, Solution};
use crate::{
    eligibility::{
        Fleet,
        policies::{Policies, Spread},
    },
    model::{
        Placement, Uid,
        placement::{Row, Share, Why},
        revision::RenderedComponent,
    },
};

/// Which clusters may take the revision that is placed; [`crate::rollout`] says so.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Turns {
    pub takes: BTreeSet<Uid>,
    /// Cluster → the revision that it keeps.
    pub keeps: BTreeMap<Uid, String>,
    /// The revision for all other clusters, if the one that is placed is a candidate.
    pub stable: Option<String>,
    /// Clusters of `takes` get no new replicas: the first attempt of a failover.
    pub spares_candidates: bool,
}

impl Turns {
    /// The revision that a cluster runs until its turn; `None` if it may take the one that is placed.
    pub fn waits_with(&self, cluster: &Uid) -> Option<&String> {
        self.keeps.get(cluster).or(self.stable.as_ref()).filter(|_| !self.takes.contains(cluster))
    }
}

impl Problem {
    /// The components of a cluster that waits for its turn.
    pub fn waits_with(&self, cluster: &Uid) -> Option<&[RenderedComponent]> {
        Some(self.running.revisions.get(self.turns.as_ref()?.waits_with(cluster)?)?)
    }

    /// The components that a new cluster gets, if these are not the ones that are placed.
    pub(super) fn stable(&self) -> Option<&[RenderedComponent]> {
        Some(self.running.revisions.get(self.turns.as_ref()?.stable.as_ref()?)?)
    }

    /// Whether only the candidate has this component.
    fn is_new(&self, component: &str) -> bool {
        self.stable().is_some_and(|stable| stable.iter().all(|known| known.name != component))
    }

    /// Whether more replicas of a component are for the clusters that take the candidate with this decision. Otherwise the
    /// first clusters would get a part of every increase of a new total.
    pub(super) fn is_for_next_clusters(&self, component: &str) -> bool {
        self.is_new(component) && self.next_rows().next().is_some()
    }

    /// Clusters that may take the revision and do not have it yet.
    fn next_rows(&self) -> impl Iterator<Item = &Row> {
        self.previous.iter().flat_map(|previous| &previous.rows).filter(|row| {
            self.running.revisions.contains_key(&row.revision)
                && self.waits_with(&row.cluster).is_none()
                && !row.only_removes()
        })
    }

    /// The part of the Application that has its turn, and the whole: in replicas of a total if there is one, else in clusters.
    fn updated_share(&self, turns: &Turns, previous: &Placement, policies: &Policies) -> (u64, u64) {
        let in_replicas = |stable: &RenderedComponent| {
            let newest = self.components.iter().find(|known| known.name == stable.name).unwrap_or(stable);
            let all = u64::from(newest.replicas.as_ref()?.count);
            let waiting =
                previous.counts(&stable.name).into_iter().filter(|(cluster, _)| turns.keeps.contains_key(cluster));
            let waiting: u64 = waiting.map(|(_, count)| u64::from(count)).sum();
            (policies.spread(&stable.name).1 == Spread::Divided && waiting < all).then(|| (all - waiting, all))
        };
        let in_clusters = (turns.takes.len() as u64, (turns.takes.len() + turns.keeps.len()) as u64);
        self.stable().unwrap_or_default().iter().find_map(in_replicas).unwrap_or(in_clusters)
    }

    /// The total of a new component grows with the clusters that have the candidate.
    pub fn with_growing_totals(mut self) -> Self {
        let Some((turns, previous)) = self.turns.as_ref().zip(self.previous.as_ref()) else { return self };
        if !self.components.iter().any(|component| self.is_new(&component.name)) {
            return self;
        }
        let policies = Policies::read(&self.policies).unwrap_or_default();
        let (taking, all) = self.updated_share(turns, previous, &policies);
        let mut components = self.components.to_vec();
        for RenderedComponent { name, replicas, .. } in &mut components {
            if let Some(replicas) = replicas
                && self.is_new(name)
                && policies.spread(name).1 == Spread::Divided
            {
                let runs = previous.counts(name).into_iter().filter(|(cluster, _)| !self.lost.contains_key(cluster));
                let part = (u64::from(replicas.count) * taking).div_ceil(all.max(1)) as u32;
                // A cluster without a replica of it would pass without a test.
                let next = self.next_rows().filter(|row| !row.components.contains_key(name)).count() as u32;
                replicas.count =
                    part.max(runs.map(|(_, count)| count).fold(next, u32::saturating_add)).min(replicas.count);
            }
        }
        self.components = Arc::from(components);
        self
    }
}

impl Solution {
    /// Notes the revision of each cluster that waits for its turn, and leaves it the components that the candidate lacks.
    pub(crate) fn keep_turns(&mut self, fleet: &Fleet, problem: &Problem) {
        let last = problem.last.as_ref().filter(|_| !self.unconfirmed.is_empty());
        let (turns, placed) =
            last.map_or((&problem.turns, &problem.components), |last| (&last.turns, &last.components));
        let Some(turns) = turns else { return };
        let is_removed = |name: &String| placed.iter().all(|component| component.name != *name);
        let rows = problem.previous.iter().flat_map(|previous| &previous.rows);
        for row in rows.filter(|row| turns.keeps.contains_key(&row.cluster)) {
            let is_there = fleet.get(&row.cluster).is_some_and(|cluster| !cluster.deleting);
            let old = problem.waits_with(&row.cluster).unwrap_or_default();
            let has_pods = |name: &String| old.iter().any(|known| known.name == *name && known.demand.is_some());
            // Nothing replaces the pods of such a component, so they stay even if all else leaves the cluster.
            let stays = self.shares.contains_key(&row.cluster)
                || row.components.keys().all(is_removed)
                || row.components.keys().any(|name| is_removed(name) && has_pods(name));
            for (name, share) in row.components.iter().filter(|(name, _)| is_there && stays && is_removed(name)) {
                self.shares.entry(row.cluster.clone()).or_default().insert(name.clone(), share.clone());
            }
        }
        self.pending.clone_from(&turns.keeps);
        for (cluster, shares) in self.shares.iter_mut().filter(|(cluster, _)| !turns.keeps.contains_key(*cluster)) {
            let Some(stable) = turns.waits_with(cluster) else { continue };
            self.pending.insert(cluster.clone(), stable.clone());
            let components = problem.stable().unwrap_or_default().iter();
            for component in components.filter(|known| is_removed(&known.name) && known.pods(None).next().is_none()) {
                shares.insert(component.name.clone(), Share { replicas: None, reason: format!("part of {stable}") });
            }
        }
        if !turns.keeps.is_empty() {
            self.unplaced.retain(|name, _| !problem.is_new(name));
            self.missing.retain(|name, _| !problem.is_new(name));
            for refusal in self.refusals.iter_mut().filter(|refusal| problem.is_new(&refusal.component)) {
                let is_eligible = matches!(refusal.why, Why::NoRoom { .. } | Why::PreferredElsewhere { .. });
                if is_eligible && !turns.takes.contains(&refusal.cluster) {
                    refusal.why = Why::Delayed { detail: "the rollout has not reached the cluster".into() };
                }
            }
        }
    }
}
