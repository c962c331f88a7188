//! Preempting: makes room for replicas that could not be placed, from the decision that claims the room to the one that
//! uses it.
//!
//! A claim is stored with the placement of the Application that waits, so a new leader continues where the old one
//! stopped. While a claim exists, its room is reserved (rule 6): no other Application gets room that is freed. Once it
//! is stored, the Applications that are named in it are decided again with what they give up. The waiting Application
//! is decided again whenever the claimed room changes, and is placed there or elsewhere as soon as all of it fits. Then
//! its claims end.
//!
//! As long as an Application named in a claim has more pods than it may keep, claims do not change: no further
//! Application is named because pods take time to end. A cluster makes room for one Application at a time.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Controller,
    applications::Matter,
    index::StoredApplication,
    staying::{Crowding, crowding},
};
use crate::{
    flow::{
        eligibility::{Candidate, Fleet, policies::Policies},
        observe::Reported,
        planted::{Bug, is_planted},
        runs,
        schedule::{Eviction, Evictions, Loss, PreemptionCandidate, Reasons, Solution, preempt, solve_with},
        slice,
    },
    model::{
        Now, Placement, Timestamp, Uid,
        placement::{Claim, Row, Victim},
        revision::RenderedComponent,
    },
};

/// Time after all have left in which the last of their pods may still be ending.
const SETTLE_MS: u64 = 60_000;
/// Time for which evicted replicas wait for their replacement elsewhere; then they end without it.
const PATIENCE_MS: i64 = 300_000;
/// Time after which a claim ends although a victim still has its replicas: they were the last healthy ones.
const STUCK_MS: i64 = PATIENCE_MS + 30_000;
/// Decisions per search about whether a workload has room in another cluster.
const MOVES_MAX: usize = 64;
/// Time for which a workload is not asked again to move for others, because its replacement did not become healthy.
const REST_MS: u64 = 3_600_000;
/// Time for which an Application has to lack room before others are evicted for it: a write or a pod that ends just now
/// may be enough.
const LACKS_MS: u64 = 1_000;
/// Time between two searches for one Application that found nothing to evict.
const PAUSE_MS: u64 = 10_000;
/// Searches per step: each covers a large part of the fleet.
const SEARCHES_MAX: usize = 4;

#[derive(Debug, Default)]
pub struct Claims {
    /// Stored claims, by the Application that waits. The Applications that are named in them give up replicas.
    stored: BTreeMap<Uid, Vec<Claim>>,
    by_victim: BTreeMap<Uid, BTreeSet<Uid>>,
    /// Cluster → Applications that claim room there, by placements that are stored, being written or in doubt.
    by_cluster: BTreeMap<Uid, BTreeSet<Uid>>,
    clusters: BTreeMap<Uid, BTreeSet<Uid>>,
    /// Time since which all that an Application waits for have left.
    left_ms: BTreeMap<Uid, u64>,
    /// By Application that lacks room: the earliest time of its next search.
    search_ms: BTreeMap<Uid, u64>,
    /// Applications that were to move for others and could not, each with the end of its rest.
    resting_ms: BTreeMap<Uid, u64>,
    /// In this step.
    searches: usize,
}

impl Claims {
    pub fn begin_step(&mut self, now: Now) {
        self.searches = 0;
        self.resting_ms.retain(|_, until_ms| *until_ms > now.monotonic_ms);
    }

    /// The clusters in which an Application claims room.
    pub fn hold(&mut self, application: &Uid, clusters: BTreeSet<Uid>) {
        let before = self.clusters.remove(application).unwrap_or_default();
        for cluster in before.difference(&clusters) {
            if let Some(holders) = self.by_cluster.get_mut(cluster) {
                holders.remove(application);
                if holders.is_empty() {
                    self.by_cluster.remove(cluster);
                }
            }
        }
        if clusters.is_empty() {
            self.left_ms.remove(application);
            return;
        }
        for cluster in &clusters {
            self.by_cluster.entry(cluster.clone()).or_default().insert(application.clone());
        }
        self.clusters.insert(application.clone(), clusters);
    }

    /// Replaces the stored claims of an Application; returns the Applications that this concerns.
    fn store(&mut self, application: &Uid, claims: &[Claim]) -> BTreeSet<Uid> {
        let known = self.stored.get(application).map(Vec::as_slice).unwrap_or_default();
        if known == claims {
            return BTreeSet::new();
        }
        // A part has come, or more is to come.
        self.left_ms.remove(application);
        let named = |claims: &[Claim]| -> BTreeSet<Uid> {
            claims.iter().flat_map(|claim| &claim.victims).map(|victim| victim.application_uid.clone()).collect()
        };
        let (before, after) = (named(known), named(claims));
        for victim in before.difference(&after) {
            if let Some(of) = self.by_victim.get_mut(victim) {
                of.remove(application);
                if of.is_empty() {
                    self.by_victim.remove(victim);
                }
            }
        }
        for victim in &after {
            self.by_victim.entry(victim.clone()).or_default().insert(application.clone());
        }
        match claims.is_empty() {
            true => drop(self.stored.remove(application)),
            false => drop(self.stored.insert(application.clone(), claims.to_vec())),
        }
        before.union(&after).cloned().collect()
    }

    pub fn forget(&mut self, application: &Uid) {
        self.search_ms.remove(application);
        self.left_ms.remove(application);
    }

    pub fn is_claiming(&self, application: &Uid) -> bool {
        self.clusters.contains_key(application)
    }

    pub fn claims_in(&self, cluster: &Uid) -> impl Iterator<Item = &Uid> {
        self.by_cluster.get(cluster).into_iter().flatten()
    }

    pub fn waiting_for(&self, victim: &Uid) -> impl Iterator<Item = &Uid> {
        self.by_victim.get(victim).into_iter().flatten()
    }
}

impl Controller {
    /// The claims of a placement; none if its Application is deleted or being deleted.
    pub(super) fn claims_of<'p>(&self, placement: &'p Placement) -> &'p [Claim] {
        let stored = self.index.applications.get(&placement.application_uid);
        let stays = stored.is_some_and(|stored| stored.view.metadata.deletion_timestamp.is_none());
        if stays { &placement.claims } else { &[] }
    }

    /// The stored placement of an Application changed: Applications that make room for it are decided again.
    pub(super) fn on_claims(&mut self, now: Now, application: &Uid) {
        let placement = self.index.placement(application);
        let claims = placement.as_deref().map(|placement| self.claims_of(placement)).unwrap_or_default();
        for victim in self.claims.store(application, claims) {
            self.mark(&victim, now.monotonic_ms, true);
        }
    }

    /// An Application that makes room changed: Applications that wait for that are decided again.
    pub(super) fn on_victim(&mut self, now: Now, victim: &Uid) {
        for application in self.claims.waiting_for(victim).cloned().collect::<Vec<_>>() {
            self.mark(&application, now.monotonic_ms, true);
        }
    }

    /// The replicas that an Application gives up for others.
    pub(super) fn evictions(&self, victim: &Uid) -> Evictions {
        let mut evictions = Evictions::new();
        let priority = self.index.priority(victim);
        for application in self.claims.waiting_for(victim) {
            let (over, stored) = (self.index.priority(application), self.index.applications.get(application));
            let Some(stored) = stored.filter(|_| over > priority && !self.is_paused(victim)) else { continue };
            let by = format!("{} (priority {over} over {priority})", stored.view.metadata.object_name());
            for claim in self.claims.stored.get(application).into_iter().flatten() {
                for named in claim.victims.iter().filter(|named| named.application_uid == *victim) {
                    let migrate_until = Some(Timestamp::from_millis(claim.made.millis() + PATIENCE_MS));
                    let eviction = Eviction { keeps: named.keeps(), by: by.clone(), migrate_until };
                    let here = evictions.entry(claim.cluster.clone()).or_default();
                    let known = here.entry(named.component.clone()).or_insert_with(|| eviction.clone());
                    if eviction.keeps < known.keeps {
                        *known = eviction;
                    }
                }
            }
        }
        evictions
    }

    /// The claims after this decision; or the old components of the Application itself that an edit left running, if
    /// removing them makes room.
    pub(super) fn claim(&mut self, now: Now, matter: &Matter<'_>, solution: &Solution) -> (Vec<Claim>, Crowding) {
        let (uid, spec) = (&matter.stored.view.metadata.uid, &matter.stored.view.spec);
        let lacks = solution.lacks_room() && spec.other_scheduler().is_none();
        let own = if lacks { self.left_by_edit(matter, solution) } else { Vec::new() };
        // The loss of a cluster costs other Applications nothing at first.
        let preempts = lacks
            && matter
                .problem
                .lost
                .values()
                .all(|loss| matches!(loss, Loss::Final | Loss::Left) || is_planted(Bug::PreemptsEarly))
            && self.index.classes.preempts(&spec.policies)
            && self.index.lower(self.index.priority(uid)).next().is_some();
        let known = matter.problem.previous.as_deref().map(|previous| previous.claims.as_slice()).unwrap_or_default();
        if !lacks || own.is_empty() && !preempts && known.is_empty() {
            self.claims.forget(uid);
            return Default::default();
        }
        let is_back = matter.problem.lost.values().any(|loss| *loss == Loss::Returned);
        if !known.is_empty() && !is_back && self.stand(now, uid, matter.revision_name(), known) {
            return (matter.still_to_come(known, solution), Crowding::new());
        }
        let rests_ms = if known.is_empty() { LACKS_MS } else { 0 };
        let at_ms = *self.claims.search_ms.entry(uid.clone()).or_insert(now.monotonic_ms + rests_ms);
        if at_ms > now.monotonic_ms || self.claims.searches >= SEARCHES_MAX || self.awaits_sketches(now) {
            self.mark(uid, at_ms.max(now.monotonic_ms + LACKS_MS / 4), true);
            return (known.to_vec(), Crowding::new());
        }
        self.claims.searches += 1;
        let rooms = preempt::release(&mut self.fleet, known);
        let mut left = preempt::choose(&mut self.fleet, &matter.problem, &own, matter.revision_name());
        let crowding = crowding(&left);
        let (candidates, others) = match preempts && crowding.is_empty() {
            true => self.preemption_candidates(now, self.index.priority(uid), Some(uid)),
            false => Default::default(),
        };
        let claims = preempt::choose(&mut self.fleet, &matter.problem, &candidates, matter.revision_name());
        preempt::put_back(&mut self.fleet, rooms);
        if !crowding.is_empty() {
            self.claims.forget(uid);
            // Room that the old component leaves is reserved for the new one.
            left.iter_mut().for_each(|claim| claim.victims.clear());
            return (left, crowding);
        }
        match claims.is_empty() {
            true => drop(self.claims.search_ms.insert(uid.clone(), now.monotonic_ms + PAUSE_MS)),
            false => self.claims.forget(uid),
        }
        // Some Applications could not be considered, because they are moving or their cluster makes room for others.
        if claims.is_empty() && others {
            self.mark(uid, now.monotonic_ms + PAUSE_MS, true);
        }
        (claims, crowding)
    }

    /// Whether some cluster may have room that is not reported yet: a new leader knows of none at first.
    fn awaits_sketches(&self, now: Now) -> bool {
        self.fleet.iter().any(|(cluster, known)| {
            let is_awaited = || self.members.get(cluster).is_none_or(|member| member.is_awaited(now, &self.settings));
            known.room.is_none() && is_open(known) && is_awaited()
        })
    }

    /// Whether claimed room may still become free: until that is clear, no further Application is named.
    fn stand(&mut self, now: Now, application: &Uid, revision: &str, claims: &[Claim]) -> bool {
        let priority = self.index.priority(application);
        let is_lower = |victim: &Victim| {
            let known = self.index.applications.contains_key(&victim.application_uid);
            !known
                || self.index.priority(&victim.application_uid) < priority && !self.is_paused(&victim.application_uid)
        };
        let is_meant = |claim: &Claim| {
            let open = self.fleet.get(&claim.cluster).is_some_and(is_open);
            claim.revision == revision && open && claim.victims.iter().all(is_lower)
        };
        let overdue = claims.iter().filter(|claim| claim.made.millis() + STUCK_MS <= now.wall.millis());
        let overdue = overdue.flat_map(|claim| claim.victims.iter().map(move |victim| (&claim.cluster, victim)));
        let stuck = overdue.filter(|(cluster, victim)| self.keeps_more(cluster, victim));
        let stuck: Vec<&Uid> = stuck.map(|(_, victim)| &victim.application_uid).collect();
        let meant = stuck.is_empty() && claims.iter().all(is_meant);
        let mut named =
            claims.iter().flat_map(|claim| claim.victims.iter().map(move |victim| (&claim.cluster, victim)));
        let waits = named.any(|(cluster, victim)| !self.has_left(cluster, victim));
        let rest = stuck.into_iter().map(|victim| (victim.clone(), now.monotonic_ms + REST_MS));
        self.claims.resting_ms.extend(rest);
        if !meant || waits {
            self.claims.left_ms.remove(application);
            let ends = claims.iter().map(|claim| claim.made.millis() + STUCK_MS - now.wall.millis());
            if let Some(in_ms) = ends.filter(|in_ms| *in_ms > 0).min().filter(|_| meant) {
                self.mark(application, now.monotonic_ms + in_ms.unsigned_abs(), true);
            }
            return meant;
        }
        let until_ms = *self.claims.left_ms.entry(application.clone()).or_insert(now.monotonic_ms) + SETTLE_MS;
        if until_ms > now.monotonic_ms {
            self.mark(application, until_ms, true);
        }
        until_ms > now.monotonic_ms
    }

    /// Whether the placement of a victim has more there than it may keep.
    fn keeps_more(&self, cluster: &Uid, victim: &Victim) -> bool {
        let placement = self.placement(&victim.application_uid);
        let row = placement.as_deref().and_then(|placement| placement.rows.iter().find(|row| row.cluster == *cluster));
        let share = row.and_then(|row| row.components.get(&victim.component));
        share.is_some_and(|share| share.replicas.unwrap_or(1) > victim.keeps())
    }

    /// Whether the cluster runs no more of a victim than it may keep, according to its agent.
    fn has_left(&self, cluster: &Uid, victim: &Victim) -> bool {
        let Some(placement) = self.placement(&victim.application_uid) else { return true };
        let Some(row) = placement.rows.iter().find(|row| row.cluster == *cluster) else { return true };
        let report = self.index.report(&victim.application_uid, cluster).map(AsRef::as_ref);
        let report = report.filter(|report| report.generation == row.generation);
        let Some(share) = row.components.get(&victim.component) else {
            return row.removals.is_empty() || slice::all_confirmed(row, report);
        };
        let line = report.and_then(|report| report.components.iter().find(|line| line.name == victim.component));
        let bound = line.and_then(|line| line.replicas).map(|count| count.bound);
        share.replicas.is_some_and(|replicas| replicas <= victim.keeps())
            && bound.is_some_and(|bound| bound <= victim.keeps())
    }

    /// Workloads of lower priority in clusters that could get new replicas; and whether there are more that cannot be
    /// considered now: those that are moving, and those in clusters where an Application other than `application`
    /// claims room.
    pub(super) fn preemption_candidates(
        &self,
        now: Now,
        priority: i32,
        application: Option<&Uid>,
    ) -> (Vec<PreemptionCandidate>, bool) {
        let (mut candidates, mut others) = (Vec::new(), false);
        let mut moves = Moves::default();
        for uid in self.index.lower(priority) {
            let (Some(stored), Some(placement)) = (self.index.applications.get(uid), self.placement(uid)) else {
                continue;
            };
            if stored.view.metadata.deletion_timestamp.is_some() || stored.view.spec.other_scheduler().is_some() {
                continue;
            }
            // An Application that is paused or moving is considered afterwards; one that waits for a silent cluster
            // could take long.
            let is_heard = |cluster: &Uid| self.fleet.get(cluster).is_some_and(|known| !known.silent);
            if self.is_paused(uid) || placement.holds.iter().any(|hold| is_heard(&hold.waits_for)) {
                others = true;
                continue;
            }
            let mut own = Vec::new();
            for row in placement.rows.iter().filter(|row| !row.components.is_empty()) {
                if !self.fleet.get(&row.cluster).is_some_and(|known| is_open(known) && known.room.is_some()) {
                    continue;
                }
                match self.claims.claims_in(&row.cluster).any(|holder| Some(holder) != application) {
                    true => others = true,
                    false => own.extend(self.preemption_candidates_in(stored, row)),
                }
            }
            self.keep_the_last(&placement, &mut own);
            let rests = self.claims.resting_ms.contains_key(uid);
            own.retain(|candidate| {
                !candidate.is_last || !rests && self.has_room_elsewhere(now, &mut moves, stored, candidate)
            });
            candidates.extend(own);
        }
        (candidates, others)
    }

    /// Rule 3: where most of a component is healthy, one replica of a total stays. A component that leaves as a whole
    /// stays there too, unless that is the only cluster where it runs: then it may move.
    fn keep_the_last(&self, placement: &Placement, candidates: &mut Vec<PreemptionCandidate>) {
        let mut best: BTreeMap<&String, (u32, Option<u32>, &Uid)> = BTreeMap::new();
        let mut places: BTreeMap<&String, usize> = BTreeMap::new();
        for row in &placement.rows {
            let is_heard = self.fleet.get(&row.cluster).is_some_and(|known| !known.silent);
            let report = self.index.report(&placement.application_uid, &row.cluster).filter(|_| is_heard);
            for (name, share) in &row.components {
                let known = Reported::of(row, report.map(AsRef::as_ref), name);
                *places.entry(name).or_default() += 1;
                if known.unhealthy < share.replicas.unwrap_or(1) {
                    let here = (known.healthy, share.replicas, &row.cluster);
                    let best = best.entry(name).or_insert(here);
                    *best = (*best).max(here);
                }
            }
        }
        candidates.retain_mut(|candidate| {
            let is_best = |(name, _): &&(String, Option<u32>)| {
                best.get(name).is_some_and(|(_, _, cluster)| **cluster == candidate.cluster)
            };
            let last: Vec<&String> = candidate.components.iter().filter(is_best).map(|(name, _)| name).collect();
            let runs_elsewhere = last.iter().any(|name| places.get(name).is_some_and(|&places| places > 1));
            (candidate.stays, candidate.is_last) = match candidate.divisible {
                true => (u32::from(!last.is_empty()), false),
                false => (0, !last.is_empty()),
            };
            match candidate.divisible {
                true => candidate.components.iter().any(|(_, had)| *had > Some(candidate.stays)),
                false => !runs_elsewhere,
            }
        });
    }

    /// Whether a workload would run in another cluster if it had to leave this one: the room there is then promised to
    /// it.
    fn has_room_elsewhere(
        &self,
        now: Now,
        moves: &mut Moves,
        stored: &StoredApplication,
        candidate: &PreemptionCandidate,
    ) -> bool {
        if moves.number == MOVES_MAX {
            return false;
        }
        let Ok(subject) = self.subject(now, stored) else { return false };
        let mut problem = subject.problem;
        let leaving = |name: &String| candidate.components.iter().any(|(leaving, _)| leaving == name);
        let leaving: Vec<&RenderedComponent> =
            problem.components.iter().filter(|component| leaving(&component.name)).collect();
        let fleet = moves.fleet.get_or_insert_with(|| self.fleet.clone());
        if !could_run_elsewhere(fleet, candidate, &leaving) {
            return false;
        }
        moves.number += 1;
        problem.profiles = self.index.profiles.clone();
        let leaves = Eviction { keeps: 0, by: String::new(), migrate_until: None };
        let all = candidate.components.iter().map(|(name, _)| (name.clone(), leaves.clone()));
        problem.evictions.entry(candidate.cluster.clone()).or_default().extend(all);
        let solution = solve_with(fleet, &problem, Reasons::None);
        let fits = solution.unplaced.is_empty();
        if fits {
            solution.reserve(fleet, &problem);
        }
        fits
    }

    /// One candidate for each component whose replicas can leave one by one, and one for all other components.
    fn preemption_candidates_in(&self, stored: &StoredApplication, row: &Row) -> Vec<PreemptionCandidate> {
        let metadata = &stored.view.metadata;
        let written = self.lanes.get(&metadata.uid).and_then(|lane| lane.revision.as_ref());
        let written = written.filter(|(name, _)| *name == row.revision).map(|(_, revision)| revision);
        let known = || self.index.snapshot(&metadata.uid, &row.revision).map(|snapshot| &snapshot.revision);
        let Some(revision) = written.or_else(known) else { return Vec::new() };
        let has_data =
            |name: &String| revision.components.iter().any(|known| known.name == *name && known.may_have_data());
        let report = self.index.report(&metadata.uid, &row.cluster);
        let candidate = |divisible: bool| PreemptionCandidate {
            application: metadata.object_name(),
            application_uid: metadata.uid.clone(),
            priority: self.index.priority(&metadata.uid),
            cluster: row.cluster.clone(),
            components: Vec::new(),
            pods: Vec::new(),
            divisible,
            stays: 0,
            is_last: false,
        };
        let policies = Policies::read(&stored.view.spec.policies).unwrap_or_default();
        let (mut candidates, mut whole) = (Vec::new(), candidate(false));
        for component in revision.components.iter() {
            let Some(share) = row.components.get(&component.name) else { continue };
            if runs::is_over(component, &row.runs) {
                continue;
            }
            let line = report.and_then(|report| report.components.iter().find(|line| line.name == component.name));
            // Replicas that an autoscaler of the member sets are never evicted.
            if line.is_some_and(|line| line.scaled) {
                continue;
            }
            // Pods that are ending hold their room until they have ended: no other workload is evicted for that room.
            let bound = line.and_then(|line| line.replicas).map_or(0, |count| count.bound);
            let replicas = share.replicas.map(|replicas| replicas.max(bound));
            let divisible = replicas.is_some() && policies.mode(&component.name) == "Divided";
            let mut own = candidate(true);
            let to = if divisible { &mut own } else { &mut whole };
            to.components.push((component.name.clone(), replicas));
            to.pods.extend(component.pods(replicas).map(|(demand, number)| (demand.clone(), number)));
            if divisible && component.demand.is_some() {
                candidates.push(own);
            }
        }
        candidates.push(whole);
        // What may have data does not move for others: it would start elsewhere without its data.
        candidates.retain(|candidate| !candidate.components.iter().any(|(name, _)| has_data(name)));
        candidates.retain(|candidate| candidate.pods.iter().any(|(_, number)| *number > 0));
        candidates
    }

    /// Component → the Applications that it makes or made room for, as long as that has a visible effect.
    pub(super) fn preempted(
        &self,
        evictions: &Evictions,
        old: Option<&Placement>,
        solution: &Solution,
    ) -> BTreeMap<String, String> {
        let lacks = |name: &&String| solution.unplaced.contains_key(*name);
        let before = old.iter().flat_map(|old| &old.preempted).filter(|(name, _)| lacks(name));
        let mut told: BTreeMap<String, String> = before.map(|(name, words)| (name.clone(), words.clone())).collect();
        let mut words: BTreeMap<&String, Vec<String>> = BTreeMap::new();
        for (cluster, components) in evictions {
            let cluster = self.fleet.get(cluster).map_or(cluster.as_str(), |known| known.name.as_str());
            for (component, eviction) in components {
                words.entry(component).or_default().push(format!("room in {cluster} for {}", eviction.by));
            }
        }
        told.extend(words.into_iter().map(|(name, words)| (name.clone(), words.join(", "))));
        told
    }
}

/// Decisions of one search about other clusters for workloads that have to leave.
#[derive(Default)]
struct Moves {
    fleet: Option<Fleet>,
    number: usize,
}

/// Whether each of these components has room in some other cluster, whatever the policies say. That costs little, and
/// spares most of the decisions in a full fleet.
fn could_run_elsewhere(fleet: &mut Fleet, candidate: &PreemptionCandidate, components: &[&RenderedComponent]) -> bool {
    let here = fleet.id(&candidate.cluster);
    components.iter().all(|component| {
        component.pods(component.replicas.as_ref().map(|replicas| replicas.count)).all(|(demand, number)| {
            let capacities = fleet.capacities(demand);
            (0..).zip(capacities.iter()).any(|(id, fits)| Some(id) != here && *fits >= number)
        })
    })
}

/// Whether new replicas could be placed there. Missing facts after a change of leader do not count against a cluster.
pub fn is_open(cluster: &Candidate) -> bool {
    cluster.accepted && !cluster.cordoned && !cluster.deleting && !cluster.silent && !cluster.is_to_be_left()
}
