//! Applications: spec → revision → placement → status, one decision at a time.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Controller, Effect,
    agenda::Due,
    brake::Losses,
    draining::TELL_MS,
    index::StoredApplication,
    runs::{Neighbours, settle_ended},
    staying::{Crowding, with_inherited},
};
use crate::{
    flow::{
        eligibility::Fleet,
        failover::fence,
        pause,
        rollout::Course,
        schedule::{Bound, Problem, Reasons, Solution, bind, preempt, solve_with},
        slice::{self, Cause, Change},
        transition,
    },
    kinds::{
        application::{AUTHOR_ANNOTATION, TRACE_ANNOTATION},
        metadata::{DELETION_AUTHOR_ANNOTATION, DELETION_TRACE_ANNOTATION},
        oam,
    },
    model::{
        Now, Placement, Uid,
        object::Metadata,
        placement::{AllowedRemovals, Claim, OTHER_CLUSTERS, Refusal, Why},
        revision::Revision,
    },
};

/// What a placement says beside what its solution says.
struct Notes {
    rebalanced: String,
    claims: Vec<Claim>,
    preempted: BTreeMap<String, String>,
}

/// Between two statuses of an Application: a thousand reports cost a few writes, and users notice no delay. The
/// more Applications wait for theirs, the longer each does, so that a burst is delivered before it is told of.
const PACE_MS: u64 = 200;
const PACE_MS_PER_ROW: u64 = 1;
const PACE_MS_PER_WAITING: u64 = 2;
/// Decisions of one step: while the next ones are made these are being stored, and agents are heard in between.
const DECISIONS_MAX: usize = 64;
/// Objects that are being written at once. Beyond that nothing is decided: what is decided early is stored late, and costs
/// memory until then.
pub const LANES_MAX: usize = 256;
/// Refusals kept with a placement: those that say most come first.
const REFUSALS_MAX: usize = 256;

/// An Application that is decided.
pub(super) struct Matter<'a> {
    pub stored: &'a StoredApplication,
    course: &'a Course,
    pub problem: Problem,
}

impl Matter<'_> {
    /// What is left of claims when these shares are placed: what has come needs no claim any more.
    pub fn still_to_come(&self, claims: &[Claim], solution: &Solution) -> Vec<Claim> {
        let mut claims = claims.to_vec();
        for claim in &mut claims {
            let rows = self.problem.previous.iter().flat_map(|previous| &previous.rows);
            let had = rows.filter(|row| row.cluster == claim.cluster).flat_map(|row| &row.components);
            let had: BTreeMap<&String, u32> = had.map(|(name, share)| (name, share.replicas.unwrap_or(0))).collect();
            let now = solution.shares.get(&claim.cluster).into_iter().flatten();
            for (name, share) in now {
                let demand = self
                    .problem
                    .components
                    .iter()
                    .find(|known| known.name == *name)
                    .and_then(|known| known.demand.as_ref());
                let mut more = share.replicas.unwrap_or(0).saturating_sub(had.get(name).copied().unwrap_or(0));
                for (_, number) in claim.pods.iter_mut().filter(|(asked, _)| Some(asked) == demand) {
                    let came = more.min(*number);
                    (*number, more) = (*number - came, more - came);
                }
            }
            claim.pods.retain(|(_, number)| *number > 0);
        }
        claims.retain(|claim| !claim.pods.is_empty());
        claims
    }

    /// The revision that is placed.
    pub fn revision(&self) -> &Revision {
        &self.course.revision
    }

    /// Its name.
    pub fn revision_name(&self) -> &str {
        &self.course.name
    }
}

impl Controller {
    pub(super) fn mark(&mut self, application: &Uid, at_ms: u64, decide: bool) {
        self.due.mark(application, self.refusals.until_ms(application).max(at_ms), decide);
    }

    /// A stored report changes the status soon, and the placement where it confirms removals.
    pub(super) fn on_report_stored(&mut self, now: Now, application: &Uid, cluster: &Uid) {
        let Some(placement) = self.index.placement(application) else { return };
        let row = placement.rows.iter().find(|row| row.cluster == *cluster);
        let report = self.index.report(application, cluster).map(Arc::as_ref);
        let confirms = row.is_some_and(|row| slice::confirms(row, report));
        // What is to leave may go as soon as enough is healthy, here or elsewhere.
        let is_leaving = placement.is_leaving();
        for hold in placement.holds.iter().filter(|hold| hold.waits_for == *cluster) {
            self.clusters_due.mark(&hold.cluster, now.monotonic_ms + TELL_MS);
        }
        let rows = placement.rows.len() as u64;
        let pace = PACE_MS + PACE_MS_PER_ROW * rows + PACE_MS_PER_WAITING * self.due.len() as u64;
        let earliest = self.written_ms.get(application).map_or(0, |written| written + pace);
        let goes_on = self.is_rebalancing(application) || row.is_some_and(|row| Self::tells_of_runs(row, report));
        self.mark(application, earliest.max(now.monotonic_ms), confirms || is_leaving || goes_on);
        self.on_victim(now, application);
    }

    pub(super) fn forget_application(&mut self, uid: &Uid) {
        self.due.remove(uid);
        self.losing.remove(uid);
        self.stop_waiting(uid);
        self.render_faults.remove(uid);
        self.written_ms.remove(uid);
        self.plugins.forget(uid);
        self.readings.forget(uid);
        self.rounds.forget(uid);
        self.hearing.end(uid);
        self.claims.forget(uid);
        self.checks.forget(uid);
        self.retries.remove(uid);
        self.refusals.clear(uid);
        self.lanes.remove(uid);
        self.reservations.take_doubt(uid);
        self.reserve(uid);
    }

    /// Whether all decisions of a step can be written. A busy hub that decided for each lane as it becomes free would wake the
    /// store for every single decision.
    pub(super) fn has_free_lanes(&self) -> bool {
        self.lanes.len() + DECISIONS_MAX <= LANES_MAX
    }

    pub(super) fn settle_applications(&mut self, now: Now) {
        self.claims.begin_step(now);
        let (index, waiting) = (&self.index, &self.waiting);
        let rank = |uid: &Uid, at_ms| (Reverse(index.priority(uid)), waiting.since_ms(uid).unwrap_or(at_ms));
        self.due.ripen(now.monotonic_ms, rank);
        let ripe = self.due.ripe().filter(|(uid, _)| !self.lanes.contains_key(*uid));
        let most = if self.has_free_lanes() { DECISIONS_MAX } else { 0 };
        let mut due: Vec<(Uid, Due)> = ripe.map(|(uid, due)| (uid.clone(), due)).take(most + 1).collect();
        let more = due.len() > most;
        due.truncate(most);
        for (uid, due) in due {
            self.due.remove(&uid);
            let losses = self.settle_application(now, &uid, due.decide, false);
            match losses.is_empty() {
                true => drop(self.losing.remove(&uid)),
                false => drop(self.losing.insert(uid, losses)),
            }
        }
        if more {
            return;
        }
        // All that would go at once is judged together (rule 14), then decided with the verdict.
        let braked = std::mem::take(&mut self.losing);
        let mut by_cluster: BTreeMap<&Uid, Losses> = BTreeMap::new();
        for (application, losses) in &braked {
            for (cluster, components) in losses {
                by_cluster.entry(cluster).or_default().insert(application.clone(), components.clone());
            }
        }
        for (cluster, losing) in by_cluster {
            let works = self.index.tenants.get(cluster).map_or(0, BTreeSet::len);
            self.brake.judge(now.monotonic_ms, cluster, losing, works);
            self.clusters_due.mark(cluster, now.monotonic_ms);
        }
        for application in braked.keys() {
            self.settle_application(now, application, true, true);
        }
    }

    /// Of a placement that may or may not be stored and its successor only one will be, so the room of the one is free for
    /// the other, and for no other Application.
    fn settle_application(&mut self, now: Now, uid: &Uid, decide: bool, judged: bool) -> Losses {
        let doubt = self.reservations.take_doubt(uid);
        if doubt.is_some() {
            self.reserve(uid);
        }
        let losses = self.decide_application(now, uid, decide, judged);
        if let Some(doubt) = doubt {
            self.reservations.doubt(uid, doubt);
            self.reserve(uid);
        }
        losses
    }

    /// Decides, where asked to, and writes what is new. What it would lose unnamed is answered instead of done unless it
    /// has been `judged`.
    fn decide_application(&mut self, now: Now, uid: &Uid, decide: bool, judged: bool) -> Losses {
        let Some(stored) = self.index.applications.get(uid).cloned() else { return Losses::new() };
        if stored.view.metadata.deletion_timestamp.is_some() {
            self.settle_deleted(now, &stored);
            return Losses::new();
        }
        if self.settle_paused(now, &stored) {
            return Losses::new();
        }
        let rendered = self.snapshot(now, &stored).map(|snapshot| (stored.clone(), snapshot));
        let Some((stored, snapshot)) = rendered.or_else(|| self.as_last_rendered(&stored)) else {
            self.write(now, &stored, None, None);
            return Losses::new();
        };
        let known = self.index.placement(uid);
        // Whatever changes the status may also move a rollout on.
        let rolls_out = known.as_ref().is_some_and(|known| known.rollout.active().is_some());
        if !decide && !rolls_out && snapshot.pieces.is_empty() {
            self.write(now, &stored, Some(snapshot), None);
            return Losses::new();
        }
        self.refresh_rooms(now);
        let courses = self.courses(now, &stored.view, &snapshot, known.as_ref());
        let course = &courses.newest;
        let mut problem = self.problem(now, &stored.view, &courses, known.clone());
        let previous = problem.previous.clone();
        let Some(profiles) =
            self.consult(now, &stored, (course.spec(), &course.revision.components), previous.as_deref())
        else {
            return Losses::new();
        };
        let settling = self.settling.holds(now.monotonic_ms, previous.as_deref());
        problem.profiles = profiles;
        problem.failover.starting = self.starting_pods(now, uid, &problem);
        problem.held = &settling | &self.held_by_pause(previous.as_deref());
        problem.rebalance = self.rebalance(&stored, previous.as_deref());
        let mut matter = Matter { stored: &stored, course, problem };
        let mut solution = self.solve(now, &matter);
        let awaited = self.awaits_capacity(now, uid, previous.as_deref(), &solution);
        // Objects of another Application are taken over at once: it may delete them in five seconds.
        if let Some(until_ms) = awaited.filter(|_| matter.problem.found.is_empty()) {
            self.mark(uid, until_ms, true);
            if snapshot.pieces.is_empty() {
                self.write(now, &stored, Some(snapshot), None);
            }
            return Losses::new();
        }
        let grows_ms = self.waiting.grows_too_soon(now, uid, previous.as_deref(), &solution);
        let is_edit = !snapshot.pieces.is_empty()
            || known.as_ref().is_some_and(|known| known.rollout != courses.decided(&solution).state);
        if let Some(until_ms) = grows_ms.filter(|_| !is_edit) {
            self.mark(uid, until_ms, true);
            return Losses::new();
        }
        // An edit, and objects that another Application gives up, do not wait in the queue for room.
        let queues = matter.problem.found.is_empty() && (previous.is_none() || !is_edit);
        let others_ms = self.waits_for_others(now, uid, previous.as_deref(), &solution);
        if let Some(until_ms) = others_ms.filter(|_| queues) {
            self.mark(uid, until_ms, true);
            return Losses::new();
        }
        let settles = !settling.is_empty();
        let (mut allowed, losses) = self.removals(now, &matter, courses.decided(&solution), &solution, settles);
        if !settles {
            for cluster in self.brake.on_decision(uid, &allowed, &losses) {
                self.clusters_due.mark(&cluster, now.monotonic_ms + TELL_MS);
            }
        }
        if !judged && !losses.is_empty() {
            return losses;
        }
        self.allow_bound(&stored, &mut allowed, losses);
        let braked = self.brake.clusters_of(uid);
        // What is settled later may end a verdict.
        if settles && (solution.held || !allowed.is_empty() || !braked.is_empty()) {
            self.mark(uid, self.settling.until_ms(), true);
        }
        if !braked.is_subset(&settling) {
            matter.problem.held.extend(braked);
            solution = self.solve(now, &matter);
        }
        self.note_needs(now, &stored, &matter.problem.components, &solution);
        self.waiting.grew(now, uid, previous.as_deref(), &solution);
        self.watch_queue(now, uid, &solution);
        let decided = courses.decided(&solution);
        self.watch_metric(now, &stored.view.metadata, decided);
        if let Some(until) = solution.until.into_iter().chain(decided.until).min() {
            let in_ms = until.millis().saturating_sub(now.wall.millis()).max(0) as u64;
            self.mark(uid, now.monotonic_ms + in_ms, true);
        }
        let is_new = !snapshot.pieces.is_empty();
        if solution.goes_on() {
            self.mark(uid, now.monotonic_ms, true);
        }
        let (mut claims, crowding) = self.claim(now, &matter, &solution);
        fence::claim_room(&self.fleet, &matter.problem, &solution, &decided.name, &mut claims);
        let notes = Notes {
            rebalanced: self.end_rebalance(now, &stored, previous.as_deref(), matter.problem.rebalance, &solution),
            claims,
            preempted: self.preempted(&matter.problem.evictions, previous.as_deref(), &solution),
        };
        // What stays only for a moment is no news, and what was said before is said again after it.
        let is_brief = solution.held && settles;
        let known = known.as_deref();
        let next = self.place(now, &stored, (decided, is_new, is_brief), known, (solution, notes, &crowding, &allowed));
        self.write(now, &stored, Some(snapshot), next);
        Losses::new()
    }

    pub(super) fn is_present(&self, cluster: &Uid) -> bool {
        self.fleet.get(cluster).is_some_and(|candidate| !candidate.deleting)
    }

    fn solve(&mut self, now: Now, matter: &Matter<'_>) -> Solution {
        #[cfg(test)]
        {
            self.decisions += 1;
        }
        let stored = matter.stored;
        let problem = &matter.problem;
        let claimed = problem.previous.as_deref().map(|previous| self.claims_of(previous)).unwrap_or_default();
        let rooms = preempt::release(&mut self.fleet, claimed);
        let binding = self.index.bindings.get(&stored.view.metadata.uid).map(Arc::as_ref);
        let decide = |fleet: &mut Fleet, problem: &Problem| match stored.view.spec.other_scheduler() {
            Some(scheduler) => {
                bind(fleet, problem, &Bound { scheduler, generation: stored.view.metadata.generation, binding })
            }
            None => solve_with(fleet, problem, Reasons::Stored(REFUSALS_MAX)),
        };
        let mut solution = transition::plan(&mut self.fleet, problem, decide);
        settle_ended(&mut solution, &matter.course.revision.components, &problem.components);
        preempt::put_back(&mut self.fleet, rooms);
        if let Some(broken) = &solution.broken {
            self.effects.push(Effect::PlacementFault(format!("{}: {broken}", stored.view.metadata.object_name())));
            self.tell(now, stored, true, "PlacementFault", format!("{broken}; the last placement stays"));
        }
        solution
    }

    /// The next placement, where it differs in what matters. `is_new` says that the Application's revision is: then what
    /// its status said before is no answer to it.
    fn place(
        &self,
        now: Now,
        stored: &StoredApplication,
        (course, is_new, is_brief): (&Course, bool, bool),
        previous: Option<&Placement>,
        (solution, notes, crowding, allowed): (Solution, Notes, &Crowding, &AllowedRemovals),
    ) -> Option<Placement> {
        let waiting = solution.waiting;
        let none = nowhere(stored);
        let old = previous.unwrap_or(&none);
        let Notes { rebalanced, claims, preempted } = notes;
        let next =
            self.next_placement(now, stored, old, (&course.name, &course.revision), (solution, crowding, allowed));
        let revisions = |name: &str| self.revision_named(&old.application_uid, name, None);
        let claims = with_inherited(claims, now.wall, (&course.name, &course.revision), &revisions, (old, &next));
        let mut next = Placement { rebalanced, claims, preempted, ..next };
        course.record(&mut next);
        pause::mark(old, &mut next, |cluster| self.is_left(cluster));
        let same = previous.is_some()
            && !is_new
            && (&next.rows, &next.revision, &next.rollout) == (&old.rows, &old.revision, &old.rollout)
            && (&next.holds, &next.stand_ins, &next.failover) == (&old.holds, &old.stand_ins, &old.failover)
            && next.rebalanced == old.rebalanced
            && (&next.past_runs, &next.allowed) == (&old.past_runs, &old.allowed)
            && (&next.claims, &next.preempted) == (&old.claims, &old.preempted)
            && (is_brief || next.missing == old.missing && same_answers(old, &next, waiting));
        (!same).then_some(next)
    }

    pub(super) fn next_placement(
        &self,
        now: Now,
        stored: &StoredApplication,
        previous: &Placement,
        revision: (&str, &Revision),
        (solution, crowding, allowed): (Solution, &Crowding, &AllowedRemovals),
    ) -> Placement {
        let metadata = &stored.view.metadata;
        let clusters = || previous.rows.iter().map(|row| row.cluster.clone());
        slice::place(
            &Change {
                previous,
                revision,
                revisions: &|name| {
                    let known = self.index.snapshot(&metadata.uid, name).map(|snapshot| snapshot.revision.as_ref());
                    known.or((name == revision.0).then_some(revision.1))
                },
                reports: &self.index.reports_of(&metadata.uid),
                names: &|uid| self.fleet.get(uid).map(|candidate| candidate.name.clone()).unwrap_or_default(),
                system_uid: &|uid| self.system_uid(uid),
                others: &Neighbours::new(&self.index, metadata),
                dropped: &clusters().filter(|cluster| self.is_dropped(cluster)).collect(),
                drained: &clusters()
                    .filter_map(|cluster| Some((cluster.clone(), self.eviction(now, stored, &cluster)?)))
                    .collect(),
                allowed,
                deleted: metadata.deletion_timestamp.map(|_| deletion(metadata)),
                orphans: oam::orphans(&metadata.finalizers),
                is_heard: &|cluster| self.fleet.get(cluster).is_some_and(|known| !known.silent),
                is_gone: &|cluster| !self.is_present(cluster),
                room: &|cluster| self.fleet.get(cluster)?.room.as_ref(),
                policies: &stored.view.spec.policies,
                crowding,
                is_wanted: &|cluster, object| self.is_wanted(&stored.view, cluster, object),
                changed: cause(metadata, AUTHOR_ANNOTATION, TRACE_ANNOTATION),
            },
            solution,
        )
    }
}

/// The request that deleted an object.
pub fn deletion(metadata: &Metadata) -> Cause<'_> {
    cause(metadata, DELETION_AUTHOR_ANNOTATION, DELETION_TRACE_ANNOTATION)
}

pub fn cause<'a>(metadata: &'a Metadata, author: &str, trace: &str) -> Cause<'a> {
    let annotation = |key: &str| metadata.annotations.get(key).map(String::as_str).unwrap_or_default();
    Cause { author: annotation(author), trace: annotation(trace) }
}

/// Before the first decision.
pub fn nowhere(stored: &StoredApplication) -> Placement {
    Placement {
        application: stored.view.metadata.object_name(),
        application_uid: stored.view.metadata.uid.clone(),
        decision: 0,
        rows: Vec::new(),
        ..Placement::default()
    }
}

/// Whether two decisions lack the same components, and, while the Application waits for a cluster, say no to the same
/// clusters for the same kind of reason. Figures alone, and a sketch that is not there yet after a restart, are no news:
/// they are told with the next change. A component that has all it asked for keeps the reasons it was decided with, as
/// long as they cover all clusters and no user has ended one.
fn same_answers(old: &Placement, new: &Placement, waiting: bool) -> bool {
    let kind = |why: &Why| match why {
        Why::NoRoom { .. } | Why::DependsOn { .. } => "PreferredElsewhere",
        other => other.reason(),
    };
    fn about(refusal: &Refusal) -> (&str, &str) {
        (&refusal.component, &refusal.cluster_name)
    }
    let same = |(one, other): (&Refusal, &Refusal)| {
        let unknown_yet = other.why == Why::CapacityUnknown;
        one.cluster == other.cluster
            && one.component == other.component
            && (unknown_yet || kind(&one.why) == kind(&other.why))
    };
    let lacks = |refusal: &&Refusal| new.unplaced.contains_key(&refusal.component);
    let (before, now) = (|| old.refusals.iter().filter(lacks), || new.refusals.iter().filter(lacks));
    let told: BTreeSet<(&str, &str)> = old.refusals.iter().map(about).collect();
    let is_told = |refusal: &Refusal| {
        told.contains(&(refusal.component.as_str(), OTHER_CLUSTERS)) || told.contains(&about(refusal))
    };
    let set_by_users = |placement: &Placement| -> BTreeSet<(String, String)> {
        let refusals = placement.refusals.iter().filter(|refusal| refusal.why.is_set_by_user());
        refusals.map(|refusal| (refusal.component.clone(), refusal.cluster_name.clone())).collect()
    };
    old.unplaced.keys().eq(new.unplaced.keys())
        && old.unselected == new.unselected
        && new.refusals.iter().all(is_told)
        && set_by_users(old).is_subset(&set_by_users(new))
        && (!waiting || before().count() == now().count() && before().zip(now()).all(same))
}
