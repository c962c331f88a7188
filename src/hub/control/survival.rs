//! Survival checks: the background work behind the column SURVIVES and the reserve (decisions 31 and 32).
//!
//! A round replans every single loss ([`crate::flow::whatif::survival`]). Then the clusters that would get replicas are asked
//! ([`super::preflights`]), and the verdicts go to all replicas of the hub. Owns: when this happens, in small batches. Must
//! never: delay decisions, or write anything but a change of the condition `SurvivalAtRisk` (rule 13).

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use serde::Deserialize;

use super::{
    Controller, Effect,
    index::StoredApplication,
    inquiry::Subject,
    preflights::{PASSED_GRACES, Preflights},
};
use crate::{
    flow::whatif::{
        drill::Reserve,
        replan::Position,
        survival::{Outlook, Scenario, SingleLoss, Survey, single_losses},
    },
    model::{
        Conditions, Digest, Now, Timestamp, Uid,
        condition::Truth,
        failover::FailureDomain,
        object::Metadata,
        survival::{Preflight, PreflightOutcome, PreflightResult, Risk, SURVIVAL_AT_RISK, Survival},
    },
    store::Revision,
};

/// From a change of free capacity to the next round: 5 min. After other changes it is half a grace.
const CAPACITY_GRACES: u64 = 30;

/// Work is counted in units of roughly 10 µs, because a step cannot read a clock. A batch ends at this cost.
const BATCH_COST: usize = 300;
/// The pause after a batch is a millisecond for this cost, so checks take about a twentieth of the time.
const COST_PER_PAUSE_MS: usize = 5;
const APPLICATION_COST: usize = 5;
const PREFLIGHT_COST: usize = 20;
const HINTS_COST: usize = 1_000;
/// Bytes of manifests that are parsed for one unit.
const BYTES_PER_COST: usize = 500;
/// Clusters of the fleet that add one unit to a decision, and to a copy of the fleet.
const CLUSTERS_PER_DECISION_COST: usize = 100;
const CLUSTERS_PER_COPY_COST: usize = 10;
/// The pause while Applications wait for a decision. Checks do not stop, because a large fleet is never at rest.
const BUSY_PAUSE_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub struct Checks {
    /// As of the last round.
    pub reserve: Option<Reserve>,
    round: Option<Round>,
    next_round_ms: Option<u64>,
    pause_until_ms: u64,
    checked: BTreeMap<Uid, Checked>,
    preflights: Preflights,
    /// Applications with new findings.
    unpublished: BTreeSet<Uid>,
}

#[derive(Debug)]
struct Round {
    /// Of the store at the start. Applications that are placed later wait for the next round.
    revision: Revision,
    began: Timestamp,
    losses: VecDeque<SingleLoss>,
    scenario: Option<Scenario>,
    /// Applications of the scenario: first they are put in order, then decided.
    unordered: BTreeSet<Uid>,
    ordered: BTreeMap<Position, Uid>,
    survey: Survey,
}

/// The findings about one Application.
#[derive(Debug)]
struct Checked {
    spec_digest: Digest,
    generation: i64,
    planned_at: Timestamp,
    outlook: Outlook,
    risk: Risk,
}

impl Checks {
    /// When the next batch is due, in `monotonic_ms`.
    pub fn deadline(&self) -> Option<u64> {
        let now = (self.round.is_some() || !self.unpublished.is_empty()).then_some(0);
        let due_ms = [now, self.next_round_ms, self.preflights.deadline()].into_iter().flatten().min()?;
        Some(due_ms.max(self.pause_until_ms))
    }

    /// For the status of an Application.
    pub fn risk(&self, application: &Metadata) -> &Risk {
        let checked = self.checked.get(&application.uid).filter(|known| known.generation == application.generation);
        checked.map_or(&Risk::Unknown, |known| &known.risk)
    }

    pub fn forget(&mut self, application: &Uid) {
        for cluster in
            self.checked.remove(application).into_iter().flat_map(|known| known.outlook.checklists.into_keys())
        {
            self.preflights.forget((application.clone(), cluster));
        }
    }

    fn plan_round(&mut self, at_ms: u64) {
        self.next_round_ms = Some(self.next_round_ms.map_or(at_ms, |known| known.min(at_ms)));
    }
}

impl Controller {
    /// An Application, a placement, a cluster or a rule has changed.
    pub(super) fn check_soon(&mut self, now: Now) {
        self.checks.plan_round(now.monotonic_ms + self.settings.grace_ms / 2);
    }

    /// Free capacity has changed, as it does all the time.
    pub(super) fn check_later(&mut self, now: Now) {
        self.checks.plan_round(now.monotonic_ms + CAPACITY_GRACES * self.settings.grace_ms);
    }

    pub(super) fn on_preflight(&mut self, now: Now, cluster: &Uid, result: PreflightResult) {
        let application = self.checks.preflights.answer(now, self.settings.grace_ms, cluster, result);
        self.checks.unpublished.extend(application);
    }

    /// Does one batch of work, if one is due.
    pub(super) fn check_survival(&mut self, now: Now) {
        if self.checks.deadline().is_none_or(|due_ms| due_ms > now.monotonic_ms) {
            return;
        }
        let expired = self.checks.preflights.expire(now, self.settings.grace_ms);
        self.checks.unpublished.extend(expired);
        let mut round = self.checks.round.take().or_else(|| self.begin_round(now));
        let (mut cost, mut survivals) = (0, Vec::new());
        while cost < BATCH_COST {
            let before = cost;
            if let Some(current) = &mut round {
                match self.advance(now, current) {
                    Some(spent) => cost += spent,
                    None => self.checks.reserve = round.take().and_then(|round| round.survey.reserve),
                }
            }
            if let Some((id, (application, cluster))) = self.checks.preflights.open(now) {
                cost += self.send_preflight(now, id, application, cluster);
            }
            if let Some(application) = self.checks.unpublished.pop_first() {
                survivals.extend(self.conclude(now, &application).map(|survival| (application, survival)));
                cost += APPLICATION_COST;
            }
            if cost == before {
                break;
            }
        }
        self.checks.round = round;
        self.effects.extend((!survivals.is_empty()).then_some(Effect::Survivals(survivals)));
        let least_ms = if self.due.ripe().next().is_some() || !self.lanes.is_empty() { BUSY_PAUSE_MS } else { 1 };
        self.checks.pause_until_ms = now.monotonic_ms + least_ms.max((cost / COST_PER_PAUSE_MS) as u64);
    }

    fn begin_round(&mut self, now: Now) -> Option<Round> {
        self.checks.next_round_ms.take_if(|at_ms| *at_ms <= now.monotonic_ms)?;
        // A cluster that has not reported to this leader yet is not full (rule 15).
        let is_awaited =
            |cluster| self.members.get(cluster).is_some_and(|member| member.is_awaited(now, &self.settings));
        if self.fleet.iter().any(|(cluster, known)| !known.silent && is_awaited(cluster)) {
            self.check_soon(now);
            return None;
        }
        self.checks.plan_round(now.monotonic_ms + PASSED_GRACES * self.settings.grace_ms);
        self.fleet.settle();
        // An Application that no longer runs anywhere is in no scenario, and must not keep its verdict.
        let outlooks =
            self.checks.checked.keys().map(|application| (application.clone(), Outlook::default())).collect();
        Some(Round {
            revision: self.index.revision,
            began: now.wall,
            losses: single_losses(&self.fleet).into(),
            scenario: None,
            unordered: BTreeSet::new(),
            ordered: BTreeMap::new(),
            survey: Survey { outlooks, ..Survey::default() },
        })
    }

    /// Takes the smallest step of a round and returns its cost; `None` if the round is over.
    fn advance(&mut self, now: Now, round: &mut Round) -> Option<usize> {
        if round.scenario.is_some() {
            return Some(APPLICATION_COST + self.advance_scenario(now, round).unwrap_or(0));
        }
        let Some(loss) = round.losses.pop_front() else {
            let (application, outlook) = round.survey.outlooks.pop_first()?;
            self.take_outlook(now, round, application, outlook);
            return Some(1);
        };
        if loss.domain == FailureDomain::Cluster || round.survey.needs_regions {
            round.unordered =
                loss.clusters.iter().filter_map(|it| self.index.tenants.get(it)).flatten().cloned().collect();
        }
        if round.unordered.is_empty() {
            return Some(1);
        }
        self.refresh_rooms(now);
        self.fleet.settle();
        round.scenario = Some(Scenario::begin(self.fleet.clone(), now.wall, loss));
        Some(1 + self.fleet.len() / CLUSTERS_PER_COPY_COST)
    }

    /// Orders or decides one Application, or ends the scenario. Returns the cost of a decision, if one was made.
    fn advance_scenario(&self, now: Now, round: &mut Round) -> Option<usize> {
        let scenario = round.scenario.as_mut()?;
        if let Some(application) = round.unordered.pop_first() {
            let position = scenario.replan.position(&self.to_check(now, &application)?.tenant()?)?;
            round.ordered.insert(position, application);
            return None;
        }
        let Some((_, application)) = round.ordered.pop_first() else {
            round.scenario.take()?.finish(&mut round.survey);
            return None;
        };
        let subject = self.to_check(now, &application)?;
        let (tenant, hinted) = (subject.tenant()?, round.survey.hinted);
        let parsing = Cell::new(0);
        scenario.decide(&mut round.survey, &tenant, &|blob| self.blob_to_parse(blob, &parsing));
        let each = tenant.placement.rows.len() + self.fleet.len() / CLUSTERS_PER_DECISION_COST;
        Some(each * tenant.problem.components.len() + (round.survey.hinted - hinted) * HINTS_COST + parsing.get())
    }

    /// Adds to `cost` what it takes to parse the blob.
    fn blob_to_parse(&self, blob: &Digest, cost: &Cell<usize>) -> Option<Bytes> {
        self.index.blobs.get(blob).inspect(|bytes| cost.set(cost.get() + bytes.len().div_ceil(BYTES_PER_COST)))
    }

    /// An Application whose spec has a stored revision, and that is not being deleted.
    fn checkable(&self, application: &Uid) -> Option<&StoredApplication> {
        let (stored, newest) = self.index.applications.get(application).zip(self.index.newest(application))?;
        (newest.revision.spec_digest == stored.spec_digest && stored.view.metadata.deletion_timestamp.is_none())
            .then_some(stored)
    }

    fn to_check(&self, now: Now, application: &Uid) -> Option<Subject> {
        let mut subject = self.subject(now, self.checkable(application)?).ok()?;
        subject.problem.profiles = self.index.profiles.clone();
        Some(subject)
    }

    /// Replaces the findings of the round before. Outcomes of preflights stay valid if the question is the same.
    fn take_outlook(&mut self, now: Now, round: &Round, application: Uid, outlook: Outlook) {
        let is_current = self.index.placements.get(&application).is_some_and(|known| known.modified <= round.revision);
        let Some(stored) = self.checkable(&application).filter(|_| is_current) else { return };
        let (spec_digest, generation) = (stored.spec_digest, stored.view.metadata.generation);
        let Checks { checked, preflights, unpublished, .. } = &mut self.checks;
        if let Some(old) = checked.remove(&application) {
            let is_edited = (old.spec_digest, old.outlook.is_required) != (spec_digest, outlook.is_required);
            for (cluster, checklist) in old.outlook.checklists {
                if is_edited || outlook.checklists.get(&cluster) != Some(&checklist) {
                    preflights.forget((application.clone(), cluster));
                }
            }
        }
        outlook.checklists.keys().for_each(|cluster| preflights.want(now, (application.clone(), cluster.clone())));
        unpublished.insert(application.clone());
        checked.insert(
            application,
            Checked { spec_digest, generation, planned_at: round.began, outlook, risk: Risk::Unknown },
        );
    }

    /// Returns the cost.
    fn send_preflight(&mut self, now: Now, id: u64, application: Uid, cluster: Uid) -> usize {
        let parsing = Cell::new(0);
        let make = || {
            let (stored, checked) = self.checkable(&application).zip(self.checks.checked.get(&application))?;
            // After an edit, the policies may no longer allow this cluster.
            let checklist =
                checked.outlook.checklists.get(&cluster).filter(|_| checked.spec_digest == stored.spec_digest)?;
            let (namespace, prepares) = (stored.view.metadata.namespace.clone(), checked.outlook.is_required);
            let preflight = checklist.preflight(&|blob| self.blob_to_parse(blob, &parsing));
            Some(preflight.map(|preflight| Preflight { id, application, namespace, prepares, ..preflight }))
        };
        match make().unwrap_or(Err("the Application has changed")) {
            Ok(preflight) => {
                self.effects.push(Effect::Preflight { cluster, preflight: Arc::new(preflight) });
            }
            Err(why) => {
                self.on_preflight(
                    now,
                    &cluster,
                    PreflightResult { id, outcome: PreflightOutcome::Unknown(why.into()) },
                );
            }
        }
        PREFLIGHT_COST + parsing.get()
    }

    /// The verdict about an Application, if all findings are there. A change of its condition is written.
    fn conclude(&mut self, now: Now, application: &Uid) -> Option<Survival> {
        let stored = self.checkable(application)?.clone();
        let checked =
            self.checks.checked.get_mut(application).filter(|known| known.spec_digest == stored.spec_digest)?;
        let (mut outcomes, mut checked_at) = (Vec::new(), checked.planned_at);
        for cluster in checked.outlook.checklists.keys() {
            let found = self.checks.preflights.outcome(&(application.clone(), cluster.clone()));
            checked_at = found.map_or(checked_at, |(_, at)| checked_at.min(*at));
            outcomes.push((self.fleet.get(cluster)?.name.as_str(), found.map(|(outcome, _)| outcome)));
        }
        let verdict = checked.outlook.verdict(&outcomes)?;
        checked.risk = match verdict.status {
            Truth::False if checked.outlook.is_required => {
                Risk::Found { reason: verdict.reason, message: verdict.warning }
            }
            Truth::Unknown if checked.outlook.is_required => Risk::Unknown,
            _ => Risk::Absent,
        };
        let observed_generation = checked.generation;
        let conditions = Conditions::deserialize(&stored.object()["status"]["conditions"]).unwrap_or_default();
        let (is_changed, news) = match (&checked.risk, conditions.get(SURVIVAL_AT_RISK)) {
            (Risk::Found { message, .. }, None) => (true, Some(message.clone())),
            (Risk::Found { message, .. }, Some(known)) => (known.message != *message, None),
            (risk, known) => (*risk == Risk::Absent && known.is_some(), None),
        };
        if is_changed {
            self.mark(application, now.monotonic_ms, false);
        }
        if let Some(message) = news {
            self.tell(now, &stored, true, SURVIVAL_AT_RISK, message);
        }
        Some(Survival { status: verdict.status, message: verdict.message, checked_at, observed_generation })
    }
}
