//! Which revision is stable, which is rolled out, and which waits or is rejected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Course, Facts,
    advance::{Outcome, Run, times},
    content::Difference,
    health::after,
    requests, served, waves,
};
use crate::{
    model::{
        Digest, Placement, Timestamp, Uid,
        placement::Row,
        rollout::{
            MetricGate, OnFailure, Phase, Rejection, Rollout, RolloutPolicy, RolloutState, RolloutType, Turn,
            TurnState, Withheld, is_paused, short,
        },
    },
    planted::{Bug, is_planted},
    schedule::Turns,
};

/// Former stable revisions that are kept for a rollback.
const FORMER_MAX: usize = 5;
const REJECTED_MAX: usize = 16;

/// The next state, while it is made.
pub struct Steering<'a> {
    pub facts: &'a Facts<'a>,
    pub previous: &'a Arc<Placement>,
    pub policy: RolloutPolicy,
    pub stable: String,
    pub state: RolloutState,
    pub progress: BTreeMap<Uid, Turn>,
    /// Clusters go back with this decision, so the next rollout begins with the one after it.
    goes_back: bool,
    metric: Option<MetricGate>,
    until: Option<Timestamp>,
}

/// What to place now. Equal facts give an equal course, and a course that is carried out changes only with new facts.
pub fn steer(facts: &Facts<'_>) -> Course {
    let is_placed = |previous: &&Arc<Placement>| facts.history.revision(&previous.revision).is_some();
    let Some(previous) = facts.previous.filter(is_placed) else {
        return Course { state: requests::dismissed(facts), ..Course::at_once(facts.newest, facts.policies) };
    };
    let mut steering = Steering {
        facts,
        previous,
        policy: RolloutPolicy::of(facts.policies, &facts.settings.defaults),
        stable: previous.stable().to_owned(),
        state: previous.rollout.clone(),
        progress: previous.rows.iter().filter_map(|row| Some((row.cluster.clone(), row.turn.clone()?))).collect(),
        goes_back: false,
        metric: None,
        until: None,
    };
    if is_paused(&facts.application.metadata) {
        requests::pause(facts.application, &mut steering.state);
    } else {
        steering.end_pause();
        steering.answer_requests();
        steering.take_newest();
        steering.advance();
    }
    steering.into_course()
}

impl<'a> Steering<'a> {
    /// Rows that run something.
    fn rows(&self) -> impl Iterator<Item = &'a Row> + use<'a> {
        self.previous.rows.iter().filter(|row| !row.only_removes())
    }

    pub fn rejection(&self, revision: &str) -> Option<&Rejection> {
        let digest = || Some(self.facts.history.content(revision)?.digest);
        self.state.rejected.iter().find(|rejection| Some(rejection.content) == digest())
    }

    /// The time of a pause is no evidence: soaks, and the times until a failure, begin again.
    fn end_pause(&mut self) {
        if !std::mem::take(&mut self.state.paused) || self.state.active().is_none() {
            return;
        }
        let now = self.facts.stamp();
        for turn in self.progress.values_mut() {
            turn.troubled = turn.troubled.and(Some(now));
            if turn.state.is_in_flight() {
                (turn.since, turn.unready) = (now, None);
            }
        }
        if let Some(rollout) = &mut self.state.rollout {
            (rollout.since, rollout.breached) = (now, None);
        }
    }

    /// Makes the newest revision the stable one or the candidate, unless it has to wait or is rejected.
    fn take_newest(&mut self) {
        let (facts, newest) = (self.facts, self.facts.newest.0);
        if facts.is_same(newest, &self.stable) {
            let is_catching_up = self.state.active().is_some_and(|rollout| rollout.phase == Phase::CatchingUp);
            if self.previous.spec() != newest && !is_catching_up {
                self.forget_rollout();
            }
            return newest.clone_into(&mut self.stable);
        }
        let is_lost = is_planted(Bug::QueuedEditLost) && self.state.withheld == Some(Withheld::Queued);
        if is_lost || self.goes_back || self.rejection(newest).is_some() {
            return;
        }
        if self.is_at_once() {
            self.forget_rollout();
            return self.promote(newest);
        }
        if facts.history.content(newest).is_some_and(|content| content.is_empty()) {
            return self.reject(newest, "it has no objects; to remove all, delete the Application".into());
        }
        let emergency = self.policy.emergency.as_ref().map(|reason| Digest::of(reason.as_bytes()));
        let is_emergency = emergency.is_some() && emergency != self.state.emergency;
        match self.state.under_way() {
            Some(rollout) if facts.is_same(newest, &rollout.revision) => {
                if rollout.plan != Some(waves::digest(&self.policy)) {
                    self.plan_again();
                }
            }
            // The next rollout may take long to reach the clusters in which this one fails.
            Some(rollout) if self.is_withdrawn(rollout) => {
                self.goes_back = true;
                return self.forget_rollout();
            }
            Some(rollout) if !is_emergency && !self.is_superseded(rollout) => return,
            _ => self.begin(),
        }
        self.state.emergency = emergency.or(self.state.emergency);
        if let Some(rollout) = &mut self.state.rollout {
            rollout.is_emergency |= is_emergency;
            newest.clone_into(&mut rollout.revision);
        }
    }

    /// Whether the newest revision reaches all clusters without a rollout.
    fn is_at_once(&self) -> bool {
        let facts = self.facts;
        let has_gates = self.policy.metric.is_some() || self.policy.waves.iter().any(|wave| wave.approval);
        let has_nothing_to_protect =
            || self.rows().nth(1).is_none() || !has_gates && self.rows().all(waves::is_scaled_to_zero);
        // An agent hands an object over only if both Applications change within seconds in its cluster.
        let hands_over = || {
            let Difference { added, removed, changed, .. } =
                Difference::of(facts.history, &self.stable, facts.newest.0);
            // No other change may pass with it.
            changed.len() == added.len() + removed.len()
                && (added.into_iter().any(facts.is_given_up) || removed.into_iter().any(facts.is_taken_over))
        };
        let is_suspect =
            self.state.under_way().is_some() && self.progress.values().any(|turn| turn.state == TurnState::Failed);
        // A new default of the fleet must not send candidates everywhere that have failed or are untested.
        let is_candidate =
            self.state.under_way().is_some_and(|rollout| facts.is_same(facts.newest.0, &rollout.revision));
        let own_type = || RolloutPolicy::of(facts.policies, &RolloutPolicy::default()).type_;
        let type_ = if is_candidate { own_type() } else { self.policy.type_ };
        type_ == Some(RolloutType::AllAtOnce)
            || facts.application.spec.other_scheduler().is_some()
            || self.state.under_way().is_none() && has_nothing_to_protect()
            || !has_gates && !is_suspect && hands_over()
    }

    /// A newer edit waits only for a rollout that has begun and is well.
    fn is_superseded(&self, rollout: &Rollout) -> bool {
        let is_failing = |turn: &Turn| turn.state == TurnState::Failing || turn.was_broken && !turn.passed;
        matches!(rollout.phase, Phase::Halted | Phase::Blocked)
            || rollout.breached.is_some()
            || !self.progress.values().any(|turn| turn.granted)
            || self.progress.values().any(is_failing)
    }

    /// Whether the candidate is unwell, and its clusters go back before a newer edit begins.
    fn is_withdrawn(&self, rollout: &Rollout) -> bool {
        let patience = times(&self.policy, 0, true, self.facts.grace_ms).fail_after;
        let is_stuck = |turn: &Turn| {
            turn.state == TurnState::Updating && !turn.was_broken && after(turn.since, patience) <= self.facts.now
        };
        let turns = || self.progress.values();
        let is_unwell = rollout.breached.is_some()
            || turns().any(|turn| turn.state == TurnState::Failing)
            || turns().any(is_stuck) && !turns().any(|turn| turn.passed);
        is_unwell && why_not_back(&self.policy, &self.ways_to(&self.stable), &self.stable).is_none()
    }

    fn begin(&mut self) {
        let paused_by = self.state.under_way().and_then(|rollout| rollout.paused_by.clone());
        let (from, now) = (self.stable.clone(), self.facts.stamp());
        self.state.rollout = Some(Rollout { from, started: now, since: now, paused_by, ..Rollout::default() });
        self.state.count += 1;
        self.progress.clear();
    }

    /// The policy has other waves. Approvals were for the old ones.
    fn plan_again(&mut self) {
        self.state.count += 1;
        if let Some(rollout) = &mut self.state.rollout {
            (rollout.plan, rollout.wave, rollout.skipped) = (None, 0, None);
            rollout.approved.clear();
        }
    }

    pub fn forget_rollout(&mut self) {
        self.state.rollout = None;
        self.progress.clear();
    }

    fn advance(&mut self) {
        let Some(mut rollout) = self.state.active().cloned() else { return };
        // The waves of a newer edit are not those of this rollout.
        let own = || {
            RolloutPolicy::of(
                &self.facts.history.policies(&rollout.revision).unwrap_or_default(),
                &self.facts.settings.defaults,
            )
        };
        let policy =
            if self.facts.is_same(self.facts.newest.0, &rollout.revision) { self.policy.clone() } else { own() };
        let mut run = Run::new(self.facts, self.previous, &policy, (self.state.count, &mut rollout), &self.progress);
        let outcome = run.advance();
        (self.progress, self.until) = run.finish();
        let (candidate, is_under_way) = (rollout.revision.clone(), rollout.phase.is_under_way());
        self.state.rollout = Some(rollout);
        match outcome {
            Outcome::GoesOn(phase, message) => {
                if is_under_way && !phase.is_under_way() {
                    self.promote(&candidate);
                }
                self.enter(phase, message);
            }
            Outcome::Failed(why) => match why_not_back(&policy, &self.ways_to(&self.stable), &self.stable) {
                Some(obstacle) => {
                    self.enter(Phase::Halted, format!("{why}; no automatic rollback, because {obstacle}"))
                }
                None => self.roll_back(why),
            },
        }
        let needs_metric = |rollout: &Rollout| match rollout.phase {
            Phase::CatchingUp => self.progress.values().any(|turn| turn.state == TurnState::Pending),
            phase => phase != Phase::Halted,
        };
        self.metric = policy.metric.filter(|_| self.state.active().is_some_and(needs_metric));
    }

    pub fn enter(&mut self, phase: Phase, message: String) {
        let Some(rollout) = &mut self.state.rollout else { return };
        if rollout.phase != phase {
            rollout.since = self.facts.stamp();
        }
        (rollout.phase, rollout.message) = (phase, message);
    }

    /// What changes in the clusters if all take this revision; one entry for each revision that runs.
    pub fn ways_to(&self, revision: &str) -> Vec<Difference<'a>> {
        let running: BTreeSet<&String> = self.rows().map(|row| &row.revision).collect();
        running.into_iter().map(|from| Difference::of(self.facts.history, from, revision)).collect()
    }

    /// Rejects the candidate.
    pub fn roll_back(&mut self, why: String) {
        let Some(candidate) = self.state.under_way().map(|rollout| rollout.revision.clone()) else { return };
        self.reject(&candidate, why.clone());
        self.enter(Phase::RolledBack, why);
        self.goes_back = true;
    }

    pub fn reject(&mut self, revision: &str, message: String) {
        let Some(content) = self.facts.history.content(revision).filter(|_| self.rejection(revision).is_none()) else {
            return;
        };
        let rejection =
            Rejection { revision: revision.into(), content: content.digest, message, at: self.facts.stamp() };
        push_bounded(&mut self.state.rejected, rejection, REJECTED_MAX);
    }

    fn promote(&mut self, revision: &str) {
        let former = std::mem::replace(&mut self.stable, revision.to_owned());
        push_bounded(&mut self.state.former, former, FORMER_MAX);
    }

    fn withheld(&self) -> Option<Withheld> {
        let newest = self.facts.newest.0;
        let aim = self.state.under_way().map_or(&self.stable, |rollout| &rollout.revision);
        let withheld = || self.rejection(newest).cloned().map_or(Withheld::Queued, Withheld::Rejected);
        (!self.facts.is_same(newest, aim)).then(withheld)
    }

    /// The revision to place, and the clusters that may take it.
    fn turns(&self) -> (&str, Option<Turns>) {
        if is_planted(Bug::CandidateStays) && !self.state.rejected.is_empty() {
            let keeps = self.rows().map(|row| (row.cluster.clone(), row.revision.clone())).collect();
            return (&self.stable, Some(Turns { keeps, ..Turns::default() }));
        }
        let Some(rollout) = self.state.active() else { return (&self.stable, None) };
        let is_granted = |row: &Row| self.progress.get(&row.cluster).map(|turn| turn.granted);
        let has_begun = rollout.phase.is_under_way() && self.progress.values().any(|turn| turn.granted);
        let placed = if has_begun { &rollout.revision } else { &self.stable };
        let (takes, waits): (Vec<_>, Vec<_>) = self.rows().partition(|row| {
            is_granted(row).unwrap_or(rollout.phase == Phase::CatchingUp) || self.facts.is_same(&row.revision, placed)
        });
        let turns = Turns {
            takes: takes.into_iter().map(|row| row.cluster.clone()).collect(),
            keeps: waits.into_iter().map(|row| (row.cluster.clone(), row.revision.clone())).collect(),
            stable: (has_begun && !is_planted(Bug::NewClusterGetsCandidate)).then(|| self.stable.clone()),
            spares_candidates: false,
        };
        (placed, Some(turns))
    }

    fn into_course(mut self) -> Course {
        let (facts, (placed, turns)) = (self.facts, self.turns());
        let course = served::course(facts, placed);
        self.state.spec = (course.name != facts.newest.0).then(|| facts.newest.0.to_owned());
        self.state.withheld = self.withheld();
        let begins_next = self.state.withheld == Some(Withheld::Queued)
            && self.state != self.previous.rollout
            && self.state.under_way().is_none_or(|rollout| self.is_superseded(rollout));
        let until = if begins_next { Some(facts.now) } else { self.until.filter(|_| self.state.active().is_some()) };
        Course { turns, state: self.state, progress: self.progress, metric: self.metric, until, ..course }
    }
}

/// Why clusters do not go these ways back to the revision `stable` by themselves.
pub fn why_not_back(policy: &RolloutPolicy, ways: &[Difference<'_>], stable: &str) -> Option<String> {
    if policy.on_failure == Some(OnFailure::Pause) {
        return Some("the policy says onFailure: Pause".into());
    }
    let object = ways.iter().find_map(|way| way.irreversible)?;
    Some(format!("{} differs from {}", object.kind_and_name(), short(stable)))
}

fn push_bounded<T>(list: &mut Vec<T>, item: T, max: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(max));
}
