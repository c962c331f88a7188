//! One step of a rollout: look at every cluster, check the budgets and gates, and give the next clusters their turn.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Facts,
    content::Difference,
    health::{self, Times, after},
    load::{BEGINNING_MAX, Slot},
    waves::is_scaled_to_zero,
};
use crate::{
    eligibility::Candidate,
    failover::command,
    model::{
        Placement, Report, Timestamp, Uid,
        cluster::REGION_LABEL,
        placement::Row,
        rollout::{Phase, Rollout, RolloutPolicy, Turn, TurnState, WavePolicy},
        text::counted,
    },
    planted::{Bug, is_planted},
    rollup::first_of,
};

mod gates;
mod observe;

/// The default times, in multiples of the grace of 10 s.
const SOAK_GRACES: u64 = 6;
const FAIL_AFTER_GRACES: u64 = 6;
const DEADLINE_GRACES: u64 = 60;
/// Other rollouts wait for one wave at most this long: an hour.
const SLOT_GRACES: u64 = 360;
/// Between two looks at something that sends no report, such as a beat.
const POLL_MS: i64 = 500;

/// A cluster that takes part in the rollout.
pub struct Member<'a> {
    pub row: &'a Row,
    pub cluster: &'a Candidate,
    pub turn: Turn,
    report: Option<&'a Report>,
    has_candidate: bool,
    /// The candidate does not fit there in place.
    pub is_short: bool,
}

pub enum Outcome {
    /// With what it waits for.
    GoesOn(Phase, String),
    /// A budget or a gate is breached.
    Failed(String),
}

/// `Err` ends the step with this outcome.
type Check = Result<(), Outcome>;

pub struct Run<'a> {
    facts: &'a Facts<'a>,
    previous: &'a Arc<Placement>,
    policy: &'a RolloutPolicy,
    number: u64,
    rollout: &'a mut Rollout,
    difference: Difference<'a>,
    /// In the order in which they get the candidate.
    members: Vec<Member<'a>>,
    until: Option<Timestamp>,
}

/// The times for the clusters of a wave.
pub fn times(policy: &RolloutPolicy, wave: usize, replaces_pods: bool, grace_ms: u64) -> Times {
    let millis = |time: Option<&String>, graces: u64| {
        time.and_then(|time| RolloutPolicy::millis(time).ok()).unwrap_or(graces * grace_ms)
    };
    let soak = policy.waves.get(wave).and_then(|wave| wave.soak.as_ref()).or(policy.soak.as_ref());
    Times {
        // Pods that keep running see a changed ConfigMap up to a minute late.
        soak: millis(soak, if replaces_pods { SOAK_GRACES } else { 2 * SOAK_GRACES }),
        fail_after: millis(policy.fail_after.as_ref(), FAIL_AFTER_GRACES),
        deadline: millis(policy.progress_deadline.as_ref(), DEADLINE_GRACES),
    }
}

/// How many clusters may be updated at the same time during a wave of `size` clusters.
pub fn concurrent(policy: &RolloutPolicy, wave: usize, size: usize) -> usize {
    let limit = policy.waves.get(wave).and_then(|wave| wave.max_concurrent.as_ref()).or(policy.max_concurrent.as_ref());
    limit.and_then(|limit| limit.of(size)).map_or(usize::MAX, |limit| limit.max(1))
}

fn runs(row: &Row, component: &str) -> bool {
    row.components.get(component).is_some_and(|share| share.replicas != Some(0))
}

fn waits(phase: Phase, message: String) -> Check {
    Err(Outcome::GoesOn(phase, message))
}

impl<'a> Run<'a> {
    pub fn advance(&mut self) -> Outcome {
        self.observe();
        match self.rollout.phase {
            Phase::Halted => Outcome::GoesOn(Phase::Halted, self.rollout.message.clone()),
            Phase::CatchingUp => self.catch_up(),
            _ => self.run_waves().err().unwrap_or_else(|| self.catch_up()),
        }
    }

    /// The turns to store, and when to look again.
    pub fn finish(mut self) -> (BTreeMap<Uid, Turn>, Option<Timestamp>) {
        let slow_from = after(self.rollout.since, SLOT_GRACES * self.facts.grace_ms);
        let runs = self.rollout.phase == Phase::Progressing;
        self.rollout.is_slow = runs && slow_from <= self.facts.now;
        if runs && !self.rollout.is_slow {
            self.look_again(slow_from);
        }
        if self.is_proven() {
            self.rollout.first = None;
        }
        (self.members.into_iter().map(|member| (member.row.cluster.clone(), member.turn)).collect(), self.until)
    }

    /// `Ok` when the last wave is done.
    fn run_waves(&mut self) -> Check {
        self.check_failures()?;
        self.check_breach()?;
        if let Some(user) = &self.rollout.paused_by {
            return waits(Phase::Paused, format!("paused by {user}; to go on: {}", self.command("rollout resume")));
        }
        self.check_selection()?;
        loop {
            self.check_approval()?;
            self.run_wave()?;
            if self.rollout.wave + 1 >= self.rollout.waves.len() {
                return Ok(());
            }
            (self.rollout.wave, self.rollout.since) = (self.rollout.wave + 1, self.facts.stamp());
        }
    }

    /// `Ok` when this wave and all earlier ones are done.
    fn run_wave(&mut self) -> Check {
        if self.is_skipped(self.rollout.wave) {
            return self.grant();
        }
        self.check_obstacles()?;
        if !self.is_proven() {
            self.try_another()?;
        }
        let granted = self.grant();
        let deadline = self.times(0).deadline;
        let is_late = |turn: &Turn| {
            turn.state == TurnState::Updating && turn.unready.is_none() && after(turn.since, deadline) <= self.facts.now
        };
        if let Some(words) = self.words(is_late) {
            return waits(Phase::Blocked, words);
        }
        if let Some(words) = self.words(|turn| turn.state.is_in_flight() && turn.wave <= self.rollout.wave) {
            return waits(Phase::Progressing, words);
        }
        granted?;
        self.check_metric()
    }

    /// If no cluster of the waves so far can test the candidate, the next one joins this wave.
    fn try_another(&mut self) -> Check {
        let wave = self.rollout.wave;
        let can_test = |turn: &Turn| turn.state == TurnState::Pending || turn.state.is_in_flight();
        if self.count(|turn| turn.wave <= wave && can_test(turn)) > 0 {
            return Ok(());
        }
        let gate = (wave + 1..self.rollout.waves.len()).find(|wave| self.needs_approval(*wave));
        let is_next = |turn: &Turn| can_test(turn) && gate.is_none_or(|gate| turn.wave < gate);
        let running = self.members.iter_mut().filter(|member| !is_scaled_to_zero(member.row) && !member.is_short);
        let next = running.map(|member| &mut member.turn).filter(|turn| is_next(turn));
        if let Some(turn) = next.min_by_key(|turn| turn.wave) {
            let later = std::mem::replace(&mut turn.wave, wave);
            // Otherwise they would take the untested revision too as soon as they have room.
            for Member { turn, .. } in self.members.iter_mut().filter(|member| member.turn.state == TurnState::NoRoom) {
                *turn = Turn { wave: later, since: self.facts.stamp(), ..Turn::default() };
            }
            return Ok(());
        }
        match self.words(|turn| turn.wave <= wave) {
            Some(words) => waits(Phase::Blocked, format!("no cluster can test it; {words}")),
            None => Ok(()),
        }
    }

    /// Gives their turn to the clusters that may have it now. `Err` if any has to wait for other rollouts.
    fn grant(&mut self) -> Check {
        let wave = self.rollout.wave;
        let size = self.count(|turn| turn.wave == wave);
        let is_unlimited = self.is_skipped(wave) || is_planted(Bug::MaxConcurrentIgnored);
        let limit = if is_unlimited { usize::MAX } else { concurrent(self.policy, wave, size) };
        let mut free = limit.saturating_sub(self.count(|turn| turn.state.is_in_flight() && !turn.passed));
        let gate = (wave + 1..self.rollout.waves.len()).find(|wave| self.needs_approval(*wave)).unwrap_or(usize::MAX);
        let (mut begins, mut outcome) = (self.count(|turn| turn.granted) == 0, Ok(()));
        let untested = if is_unlimited { Vec::new() } else { self.untested() };
        let in_flight = || self.members.iter().filter(|member| member.turn.state.is_in_flight());
        let mut in_test: Vec<&str> =
            untested.iter().copied().filter(|name| in_flight().any(|member| runs(member.row, name))).collect();
        for index in 0..self.members.len() {
            let Member { turn, row, .. } = &self.members[index];
            let is_urgent = turn.was_broken && turn.wave < gate;
            let is_early = turn.wave > wave || free == 0 || in_test.iter().any(|name| runs(row, name));
            if turn.state != TurnState::Pending || !is_urgent && is_early {
                continue;
            }
            if let Some(words) = self.full_slot(&self.members[index], begins).filter(|_| !is_urgent) {
                outcome = waits(Phase::Queued, words);
                continue;
            }
            if std::mem::take(&mut begins) && !is_urgent {
                self.rollout.first = Some(row.cluster.clone());
            }
            free = free.saturating_sub(1);
            in_test.extend(untested.iter().filter(|name| runs(row, name)));
            self.give_turn(index);
        }
        outcome
    }

    /// Changed components that the clusters which have passed do not run. Each goes to one cluster first.
    fn untested(&self) -> Vec<&'a str> {
        let passed = || self.members.iter().filter(|member| member.turn.passed);
        let candidate = self.facts.history.revision(&self.rollout.revision).filter(|_| passed().next().is_some());
        let names =
            candidate.into_iter().flat_map(|revision| revision.components.iter()).map(|known| known.name.as_str());
        let changed = names.filter(|name| self.difference.components.contains(name));
        changed.filter(|name| !passed().any(|member| runs(member.row, name))).collect()
    }

    fn give_turn(&mut self, index: usize) {
        let Member { turn, report, row, .. } = &mut self.members[index];
        // The failure of a superseded candidate is no excuse for this one.
        let is_stable = self.facts.is_same(&row.revision, &self.rollout.from);
        turn.was_broken &= is_stable;
        let lines = || report.iter().flat_map(|report| &report.components);
        let unchanged = lines()
            .filter(|line| row.components.contains_key(&line.name))
            .filter(|line| is_stable && !self.difference.components.contains(line.name.as_str()));
        turn.ignored = unchanged
            .filter(|line| line.fault.is_some() || health::is_broken(line))
            .map(|line| line.name.clone())
            .collect();
        turn.restarts = health::restarts(lines().filter(|line| !turn.ignored.contains(&line.name)));
        (turn.granted, turn.wave) = (true, turn.wave.min(self.rollout.wave));
        health::enter(turn, self.facts.now, TurnState::Updating, observe::NO_REPORT.into());
        // No report comes if the candidate finds no room there.
        self.look_again(self.facts.now.plus_seconds(2));
    }

    /// The limit of the fleet that keeps a cluster from being updated now, in words.
    fn full_slot(&self, member: &Member<'_>, begins: bool) -> Option<String> {
        if self.rollout.is_emergency || self.rollout.phase == Phase::CatchingUp {
            return None;
        }
        let (settings, cluster) = (self.facts.settings, member.cluster);
        let full = |slot: Slot, max: Option<u32>| {
            let is_full = |max: &u32| self.facts.load.is_full(&self.previous.application_uid, &slot, *max as usize);
            max.filter(is_full).map(|max| format!("waiting for {}", counted(max, "other rollout")))
        };
        let in_region = || {
            let region = cluster.labels.get(REGION_LABEL)?;
            Some(format!(
                "{} in the region {region}",
                full(Slot::Region(region.clone()), settings.max_rollouts_per_region)?
            ))
        };
        let in_cluster = || {
            let others = full(Slot::Beginning(member.row.cluster.clone()), begins.then_some(BEGINNING_MAX as u32))?;
            Some(format!("{others} that began in {}", cluster.name))
        };
        let in_fleet = full(Slot::Fleet, settings.max_rollouts).map(|others| format!("{others} in the fleet"));
        in_fleet.or_else(in_region).or_else(in_cluster)
    }

    /// The candidate is stable. Clusters that return get it at the pace of the last wave, unless it fails in one of them.
    fn catch_up(&mut self) -> Outcome {
        let trouble = self.words(|turn| turn.state == TurnState::Failing && !turn.passed);
        let trouble = trouble.or_else(|| self.metric_against_catching_up());
        if trouble.is_none() && self.rollout.phase == Phase::CatchingUp {
            // Limits of the fleet do not apply, so nothing is queued.
            drop(self.grant());
        }
        let failed = self.words(|turn| turn.state == TurnState::Failed);
        let is_behind =
            |turn: &Turn| !turn.granted || !turn.passed && (turn.state.is_in_flight() || turn.state == TurnState::Away);
        match self.count(is_behind) {
            0 => {
                let updated = self.members.iter().filter(|member| member.turn.state != TurnState::NoRoom).count();
                let failed = failed.map(|words| format!("; failed within the budget in {words}")).unwrap_or_default();
                Outcome::GoesOn(
                    Phase::Succeeded,
                    format!("rolled out to {}{failed}", counted(updated as u64, "cluster")),
                )
            }
            _ => {
                let left = format!("waiting for {} to catch up", self.names(is_behind));
                Outcome::GoesOn(Phase::CatchingUp, trouble.map_or(left.clone(), |words| format!("{left}; {words}")))
            }
        }
    }

    /// Whether the candidate has been healthy in a cluster, or a user has vouched for it.
    fn is_proven(&self) -> bool {
        self.rollout.skipped.is_some() || self.members.iter().any(|member| member.turn.passed)
    }

    fn is_skipped(&self, wave: usize) -> bool {
        self.rollout.skipped.is_some_and(|skipped| wave <= skipped)
    }

    fn wave_policy(&self, wave: usize) -> Option<&'a WavePolicy> {
        self.policy.waves.get(wave)
    }

    fn times(&self, wave: usize) -> Times {
        times(self.policy, wave, self.difference.replaces_pods, self.facts.grace_ms)
    }

    fn look_again(&mut self, at: Timestamp) {
        let at = if at > self.facts.now { at } else { Timestamp::from_millis(self.facts.now.millis() + POLL_MS) };
        self.until = Some(self.until.map_or(at, |known| known.min(at)));
    }

    fn count(&self, is_meant: impl Fn(&Turn) -> bool) -> usize {
        self.members.iter().filter(|member| is_meant(&member.turn)).count()
    }

    fn names(&self, is_meant: impl Fn(&Turn) -> bool) -> String {
        let meant = self.members.iter().filter(|member| is_meant(&member.turn));
        let mut names: Vec<&str> = meant.map(|member| member.row.cluster_name.as_str()).collect();
        names.sort_unstable();
        first_of(&names)
    }

    /// `us: soaking until … (and 2 more clusters)`; `None` if no cluster is meant.
    fn words(&self, is_meant: impl Fn(&Turn) -> bool) -> Option<String> {
        let meant = self.members.iter().filter(|member| is_meant(&member.turn));
        let Member { row, turn, .. } =
            meant.min_by_key(|member| (member.turn.state == TurnState::Soaking, &member.row.cluster_name))?;
        let verb = if turn.state == TurnState::Soaking { "soaking " } else { "" };
        let more = match self.count(is_meant) as u64 - 1 {
            0 => String::new(),
            more => format!(" (and {})", counted(more, "more cluster")),
        };
        let ends = turn.troubled.filter(|_| turn.state == TurnState::Failing && self.rollout.phase.is_under_way());
        let ends =
            ends.map(|since| format!("; counts as failed at {}", after(since, self.times(turn.wave).fail_after)));
        let more = more + &ends.unwrap_or_default();
        Some(format!("{}: {verb}{}{more}", row.cluster_name, turn.message))
    }

    fn command(&self, verb: &str) -> String {
        command(verb, &self.previous.application)
    }
}
