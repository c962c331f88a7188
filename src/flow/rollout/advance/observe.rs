//! Which clusters take part in a rollout, and the state of each.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Member, Run};
use crate::{
    model::{
        Placement, Report, Timestamp, Uid,
        placement::{Row, Why},
        rollout::{Phase, Rollout, RolloutPolicy, Turn, TurnState},
    },
    planted::{Bug, is_planted},
    rollout::{
        Facts,
        content::Difference,
        health::{self, Observation, Verdict},
        waves,
    },
};

pub const NO_REPORT: &str = "waiting for the report of the agent";

impl<'a> Run<'a> {
    /// `progress` has the stored turns. The waves are planned again until the first cluster has its turn.
    pub fn new(
        facts: &'a Facts<'a>,
        previous: &'a Arc<Placement>,
        policy: &'a RolloutPolicy,
        (number, rollout): (u64, &'a mut Rollout),
        progress: &BTreeMap<Uid, Turn>,
    ) -> Self {
        let difference = Difference::of(facts.history, &rollout.from, &rollout.revision);
        let is_changed = |name: &String| difference.components.contains(name.as_str());
        let components = |name| facts.history.revision(name).map(|revision| &*revision.components).unwrap_or_default();
        let (stable, candidate) = (components(&rollout.from), components(&rollout.revision));
        let added: Vec<_> = candidate.iter().filter(|new| stable.iter().all(|old| old.name != new.name)).collect();
        let adds_pods = added.iter().any(|new| new.demand.is_some());
        // Such a cluster could report nothing, so it loses its components only when the candidate is stable.
        let is_emptied = |row: &Row| {
            added.is_empty()
                && difference.added.is_empty()
                && candidate.iter().all(|known| !row.components.contains_key(&known.name))
        };
        // A cluster in which nothing changes would pass any revision. But a new component may come to any cluster.
        let changes = |row: &Row| row.components.keys().any(is_changed) && !is_emptied(row);
        let changes_any = previous.rows.iter().any(|row| changes(row) && facts.is_same(&row.revision, &rollout.from));
        let is_planned = rollout.plan.is_some() && progress.values().any(|turn| turn.granted);
        let member = |row: &'a Row| {
            let cluster = facts.fleet.get(&row.cluster).filter(|cluster| !cluster.deleting && !row.only_removes())?;
            let has_candidate = facts.is_same(&row.revision, &rollout.revision);
            let takes_part = || {
                (adds_pods || !changes_any && !is_planned) && !is_emptied(row)
                    || changes(row)
                    || !facts.is_same(&row.revision, &rollout.from)
            };
            let first =
                || takes_part().then(|| Turn { since: facts.stamp(), granted: has_candidate, ..Turn::default() });
            let turn = progress.get(&row.cluster).cloned().or_else(first)?;
            Some(Member {
                row,
                cluster,
                turn,
                report: facts.reports.get(&row.cluster).map(Arc::as_ref),
                has_candidate,
                is_short: false,
            })
        };
        let mut members: Vec<Member<'a>> = previous.rows.iter().filter_map(member).collect();
        // Later, a cluster that is only starting its first pods would look the same.
        for member in members.iter_mut().filter(|member| !member.turn.granted) {
            let is_broken = || member.report.is_none() || member.broken().any(is_changed);
            member.turn.was_broken =
                (progress.is_empty() || member.turn.was_broken) && !member.cluster.silent && is_broken();
        }
        waves::sort(facts, previous, &rollout.revision, &mut members);
        if !is_planned && rollout.phase.is_under_way() {
            (rollout.waves, rollout.plan) = (waves::divide(policy, &mut members), Some(waves::digest(policy)));
            rollout.wave = rollout.wave.min(rollout.waves.len() - 1);
        } else {
            waves::add(policy, rollout, &mut members, |cluster| !progress.contains_key(cluster));
        }
        Self { facts, previous, policy, number, rollout, difference, members, until: None }
    }

    pub(super) fn observe(&mut self) {
        let bad_before = self.bad_without_candidate();
        for index in 0..self.members.len() {
            let mut turn = self.members[index].turn.clone();
            if let Some(next) = self.look_at(&self.members[index], &bad_before, &mut turn) {
                self.look_again(next);
            }
            self.members[index].turn = turn;
        }
    }

    /// Components that are broken in at least half of the clusters that do not owe their state to the candidate.
    fn bad_without_candidate(&self) -> BTreeSet<&'a String> {
        let mut votes: BTreeMap<&String, i64> = BTreeMap::new();
        for member in self.members.iter().filter(|member| !member.has_candidate && !member.cluster.silent) {
            // A revision that was superseded is no standard.
            let is_stable = |report: &&Report| self.facts.is_same(&report.revision, &self.rollout.from);
            for line in member.report.filter(is_stable).into_iter().flat_map(|report| &report.components) {
                *votes.entry(&line.name).or_default() += if health::is_broken(line) { 1 } else { -1 };
            }
        }
        votes.into_iter().filter(|(_, votes)| *votes >= 0).map(|(name, _)| name).collect()
    }

    /// Returns when time alone changes the turn next.
    fn look_at(&self, member: &Member<'_>, bad_before: &BTreeSet<&String>, turn: &mut Turn) -> Option<Timestamp> {
        let (now, row) = (self.facts.now, member.row);
        let is_catching_up = self.rollout.phase == Phase::CatchingUp;
        let (state, message) = match (self.facts.heard)(&row.cluster) {
            _ if turn.granted && self.is_skipped(turn.wave) && !(turn.passed && turn.state == TurnState::Healthy) => {
                (TurnState::Skipped, String::new())
            }
            _ if turn.state == TurnState::Failed || is_catching_up && turn.passed => return None,
            _ if member.cluster.silent && !is_planted(Bug::SilentGetsTurn) => {
                (TurnState::Away, "the cluster is not ready".into())
            }
            _ if !turn.granted => (TurnState::Pending, String::new()),
            _ if !member.has_candidate => (TurnState::NoRoom, self.why_kept(row)),
            // This leader has not heard it yet, so the stored report may be outdated.
            None => return Some(now),
            Some(heard) => {
                let report = member.report.filter(|report| report.generation == row.generation);
                let report = report.map(|report| self.about_candidate(report, turn));
                let report = report.as_deref();
                let mut unhealthy =
                    report.iter().flat_map(|report| &report.components).filter(|line| !line.healthy).peekable();
                let excuse = match unhealthy.peek().is_some() && unhealthy.all(|line| bad_before.contains(&line.name)) {
                    true => Some((TurnState::Blocked, "the stable revision fails too")),
                    false => turn.was_broken.then_some((TurnState::Unsuitable, "it was unhealthy before")),
                };
                let verdict = report
                    .map_or_else(|| Verdict::Progressing(NO_REPORT.into()), |report| health::verdict(row, report));
                // Restarts of workloads that are not written yet are missing, and would look new afterwards.
                let restarts =
                    report.filter(|report| report.applied).map(|report| health::restarts(&report.components));
                let seen =
                    Observation { now, heard, verdict, restarts, progress: report.map_or(0, health::progress), excuse };
                let mut times = self.times(turn.wave);
                if is_catching_up {
                    // A stable revision is not rejected, so no failure is final.
                    (times.fail_after, times.deadline) = (NEVER_MS, NEVER_MS);
                }
                return health::follow(turn, seen, times).filter(|_| turn.state != TurnState::Failed);
            }
        };
        health::enter(turn, now, state, message);
        None
    }

    /// A report without faults and Jobs that are older than the candidate.
    fn about_candidate<'r>(&self, report: &'r Report, turn: &Turn) -> Cow<'r, Report> {
        let mut report = Cow::Borrowed(report);
        if !turn.ignored.is_empty() || !report.runs.is_empty() {
            let Report { components, runs, .. } = report.to_mut();
            components.retain(|line| !turn.ignored.contains(&line.name));
            runs.retain(|run| self.difference.changed.contains(&run.object));
        }
        report
    }

    fn why_kept(&self, row: &Row) -> String {
        let mut refusals = self.previous.refusals.iter().filter(|refusal| refusal.cluster == row.cluster);
        let detail = refusals.find_map(|refusal| match &refusal.why {
            Why::KeepsRevision { detail, .. } => Some(detail.clone()),
            _ => None,
        });
        detail.unwrap_or_else(|| "waiting for room".into())
    }
}

/// Ten years.
const NEVER_MS: u64 = 3650 * 86_400_000;

impl<'a> Member<'a> {
    /// Components that are broken in the revision that the cluster is to run.
    fn broken(&self) -> impl Iterator<Item = &'a String> {
        let report = self.report.filter(|report| report.revision == self.row.revision);
        let is_refused = report.is_some_and(|report| matches!(health::refusal(report), Some(Verdict::Faulty(..))));
        let lines = report.into_iter().flat_map(|report| &report.components);
        lines.filter(move |line| health::is_broken(line) || is_refused && !line.healthy).map(|line| &line.name)
    }
}
