//! What stops a wave: budgets, the metric, approvals, and clusters that cannot test the candidate.

use super::{Check, Member, Outcome, Run, waits};
use crate::{
    model::{
        Timestamp, Uid,
        rollout::{Amount, Phase, Turn, TurnState},
    },
    planted::{Bug, is_planted},
    rollout::{Approval, MetricOutcome, Reading, health::after, metric},
};

fn waits_for_metric(last: Option<Reading>) -> Check {
    match last.map(|last| last.outcome) {
        Some(MetricOutcome::Unknown(why)) => waits(Phase::Blocked, format!("the metric has no value: {why}")),
        _ => waits(Phase::Progressing, "waiting for the metric".into()),
    }
}

impl Run<'_> {
    pub(super) fn check_failures(&self) -> Check {
        let is_failed = |turn: &Turn| turn.state == TurnState::Failed;
        let exceeds = |budget: &Amount, wave: Option<usize>| {
            let is_in = |turn: &Turn| wave.is_none_or(|wave| turn.wave == wave);
            self.count(|turn| is_in(turn) && is_failed(turn)) > budget.of(self.count(is_in)).unwrap_or(0)
        };
        let in_all = self.policy.max_failures.as_ref();
        let in_wave = |wave| {
            let own = self.wave_policy(wave).and_then(|wave| wave.max_failures.as_ref());
            own.or(in_all.is_none().then_some(&Amount::Count(0))).is_some_and(|budget| exceeds(budget, Some(wave)))
        };
        // No budget lets a revision go on that has failed and is healthy nowhere.
        let is_hopeless = !self.is_proven() && self.count(|turn| turn.state.is_in_flight()) == 0;
        let Some(first) = self.members.iter().find(|member| is_failed(&member.turn)) else { return Ok(()) };
        if is_hopeless
            || in_all.is_some_and(|budget| exceeds(budget, None) && !is_planted(Bug::MaxFailuresIgnored))
            || (0..self.rollout.waves.len()).any(in_wave)
        {
            let what = first.turn.message.split(": ").next().unwrap_or_default();
            return Err(Outcome::Failed(format!("{what} in {}", self.names(is_failed))));
        }
        Ok(())
    }

    /// A metric has to be beyond its threshold for as long as any other fault. A missing value does not end a breach.
    pub(super) fn check_breach(&mut self) -> Check {
        let Some(gate) = self.policy.metric.as_ref().filter(|_| !self.is_skipped(self.rollout.wave)) else {
            self.rollout.breached = None;
            return Ok(());
        };
        match (self.facts.reading)(self.number, gate) {
            Some(Reading { asked, outcome: MetricOutcome::Breached(words) }) => {
                let since = *self.rollout.breached.get_or_insert(self.facts.stamp());
                match after(since, self.times(0).fail_after) <= asked {
                    true => Err(Outcome::Failed(words)),
                    false => waits(Phase::Progressing, words),
                }
            }
            Some(Reading { outcome: MetricOutcome::Passed, .. }) => {
                self.rollout.breached = None;
                Ok(())
            }
            other if self.rollout.breached.is_some() => waits_for_metric(other),
            _ => Ok(()),
        }
    }

    /// The metric has to pass after the last cluster has completed its soak.
    pub(super) fn check_metric(&self) -> Check {
        let from = metric::valid_from(self.members.iter().map(|member| &member.turn));
        let Some((gate, from)) = self.policy.metric.as_ref().zip(from) else { return Ok(()) };
        match (self.facts.reading)(self.number, gate) {
            Some(Reading { asked, outcome: MetricOutcome::Passed }) if asked >= from => Ok(()),
            other => waits_for_metric(other),
        }
    }

    /// Why the metric keeps a cluster waiting that has returned after the last wave.
    pub(super) fn metric_against_catching_up(&self) -> Option<String> {
        let gate = self.policy.metric.as_ref().filter(|_| self.count(|turn| turn.state == TurnState::Pending) > 0)?;
        match (self.facts.reading)(self.number, gate).map(|reading| reading.outcome) {
            Some(MetricOutcome::Passed) => None,
            Some(MetricOutcome::Breached(words) | MetricOutcome::Unknown(words)) => Some(words),
            None => Some("waiting for the metric".into()),
        }
    }

    /// A misspelt selector of the first wave would send the revision to all clusters at once.
    pub(super) fn check_selection(&self) -> Check {
        let has_begun = self.count(|turn| turn.granted) > 0;
        // The waves of the fleet are for all Applications, wherever each runs.
        if has_begun || self.policy.waves == self.facts.settings.defaults.waves {
            return Ok(());
        }
        let clusters = || self.previous.rows.iter().filter_map(|row| self.facts.fleet.get(&row.cluster));
        let mut waves = self.policy.waves.iter().zip(&self.rollout.waves);
        match waves.find(|(wave, _)| !clusters().any(|cluster| cluster.is_in(&wave.target))) {
            Some((_, name)) => waits(
                Phase::Blocked,
                format!("wave {name} selects no cluster that runs the Application; correct the policy rollout"),
            ),
            None => Ok(()),
        }
    }

    pub(super) fn needs_approval(&self, wave: usize) -> bool {
        let is_approved = self.rollout.waves.get(wave).is_some_and(|name| self.rollout.approved.contains_key(name));
        self.wave_policy(wave).is_some_and(|wave| wave.approval) && !is_approved
    }

    pub(super) fn check_approval(&mut self) -> Check {
        let wave = self.rollout.wave;
        // Objects may come and go in clusters that take no part, when the candidate becomes stable.
        let has_same_objects = self.difference.added.is_empty() && self.difference.removed.is_empty();
        if !self.needs_approval(wave) || has_same_objects && self.count(|turn| turn.wave >= wave) == 0 {
            return Ok(());
        }
        let name = self.rollout.waves.get(wave).cloned().unwrap_or_default();
        match (self.facts.approval)(self.number, wave) {
            Some(Approval::Approved(user)) => {
                self.rollout.approved.insert(name, user);
                Ok(())
            }
            Some(Approval::Denied(user)) => Err(Outcome::Failed(format!("wave {name} was denied by {user}"))),
            None => waits(Phase::AwaitingApproval, format!("waiting for an approval: {}", self.command("approve"))),
        }
    }

    /// Reasons for which no further cluster gets the candidate now.
    pub(super) fn check_obstacles(&mut self) -> Check {
        let is_suspect = |turn: &Turn| turn.troubled.is_some() && turn.state != TurnState::Failed;
        if let Some(words) = self.words(|turn| {
            is_suspect(turn) && turn.state.is_in_flight() || turn.passed && turn.state == TurnState::Updating
        }) {
            return waits(Phase::Progressing, words);
        }
        // Another cluster would only meet the same outage, or the same crash.
        let is_proven = self.is_proven();
        if let Some(words) = self.words(|turn| !is_proven && (turn.state == TurnState::Blocked || is_suspect(turn))) {
            return waits(Phase::Blocked, words);
        }
        let pauses = self.members.iter().filter_map(|member| Some((self.pauses_until(member, is_proven)?, member)));
        if let Some((end, member)) = pauses.max_by_key(|(end, _)| *end).filter(|(end, _)| *end > self.facts.now) {
            let words = format!("waiting for {} until {end}: {}", member.row.cluster_name, member.turn.message);
            self.look_again(end);
            return waits(Phase::Progressing, words);
        }
        let is_passed_over = |turn: &Turn| {
            turn.wave <= self.rollout.wave
                && !self.is_skipped(turn.wave)
                && matches!(turn.state, TurnState::Away | TurnState::Unsuitable | TurnState::Blocked)
        };
        let all = self.members.len();
        let budget = self.policy.max_away.as_ref().and_then(|budget| budget.of(all)).unwrap_or(all / 2);
        match self
            .words(is_passed_over)
            .filter(|_| self.count(is_passed_over) > budget && !is_planted(Bug::MaxAwayIgnored))
        {
            Some(words) => {
                waits(Phase::Blocked, format!("more clusters than maxAway ({budget}) cannot test it; {words}"))
            }
            None => Ok(()),
        }
    }

    /// Until when the rollout waits for a cluster before it goes on without it: for a while, and for its stand-ins.
    fn pauses_until(&self, Member { row, turn, .. }: &Member<'_>, is_proven: bool) -> Option<Timestamp> {
        let times = self.times(turn.wave);
        let is_whole = |cluster: &Uid| {
            let (row, report) =
                (self.previous.rows.iter().find(|row| row.cluster == *cluster), self.facts.reports.get(cluster));
            row.zip(report).is_some_and(|(row, report)| {
                report.generation == row.generation && report.components.iter().all(|line| line.healthy)
            })
        };
        let mut stand_ins = self.previous.stand_ins.iter().filter(|known| known.lost == row.cluster);
        let pause = match turn.state {
            _ if self.is_skipped(turn.wave) => return None,
            TurnState::Away if !turn.granted && turn.since <= self.rollout.started => return None,
            TurnState::Away if stand_ins.any(|known| !is_whole(&known.cluster)) => times.deadline,
            TurnState::NoRoom if is_proven => return None,
            TurnState::Away | TurnState::NoRoom | TurnState::Unsuitable | TurnState::Blocked => times.fail_after,
            _ => return None,
        };
        Some(after(turn.since, pause))
    }
}
