//! Control: the leader's controllers as one synchronous step. Everything that the hub decides is decided here.
//!
//! Owns: revisions, placements, statuses, the Ready of clusters, deletion, expiry. Must never: write a user's `spec`
//! (rule 16), order a removal because something is silent, missing or unknown (rule 1), or write when nothing changed
//! (rule 13).
//!
//! [`Controller::step`] gets an event and returns the effects to perform; [`run`] is the driver around it. The store's
//! feed is the source of truth ([`index`]); besides that, the controller only keeps what agents have sent since this
//! process leads ([`clusters`]) and what is being written ([`lanes`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

pub use self::driver::{Beats, run};
#[cfg(test)]
pub use self::turn::LEADER;
use self::{
    agenda::{Agenda, ClustersDue, Due},
    brake::{Brake, Losses},
    clusters::Member,
    expiry::Housekeeping,
    figures::{Rollbacks, Undelivered},
    hearing::Hearing,
    incidents::Failover,
    index::{Index, Touched},
    lanes::{Lane, Plan},
    outbox::Outbox,
    plugins::Plugins,
    preempting::Claims,
    readings::Readings,
    rebalancing::Rounds,
    refusals::Refusals,
    reservations::Reservations,
    revisions::RenderFaults,
    rollouts::Rollouts,
    settling::Settling,
    stand_ins::StandIns,
    survival::Checks,
    waking::Waiting,
};
use super::{
    events::{Note, Recorder},
    feed::Feed,
    limits::CLUSTER_GRACE,
    metrics::Metrics,
    prometheus::Measurement,
};
use crate::{
    flow::{
        eligibility::{Fleet, question::Ask},
        rollout::MetricOutcome,
    },
    model::{
        Now, Report, Sketch, Uid,
        cluster::{Facts, Outage},
        plugin::Judgements,
        survival::{Preflight, PreflightResult, Survival},
    },
    store::{Compare, Error, Key, Outcome, Revision, Transaction},
    wire::Heard,
};

mod agenda;
mod applications;
mod approvals;
mod brake;
mod clusters;
mod deletion;
mod draining;
mod drills;
mod driver;
mod expiry;
mod figures;
mod hearing;
mod incidents;
mod index;
mod inquiry;
mod lanes;
mod liveness;
mod losses;
mod neighbours;
mod outbox;
mod pausing;
mod plugins;
mod preempting;
mod preflights;
mod priorities;
mod problems;
mod profiles;
mod readings;
mod rebalancing;
mod refusals;
mod removing;
mod reservations;
mod revisions;
mod rollouts;
mod rooms;
mod runs;
mod settling;
mod sharing;
mod stand_ins;
mod staying;
mod survival;
#[cfg(test)]
mod tests;
pub mod turn;
mod waking;
mod writing;

/// Inputs of [`Controller::step`].
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// Changes in the store, in order.
    Store(Feed),
    Agent(FromAgent),
    /// The answer to [`Effect::Commit`].
    Done {
        id: u64,
        outcome: Result<Outcome, Error>,
    },
    /// The answer to [`Effect::Ask`], or why there is none.
    Answered {
        id: u64,
        answer: Result<Judgements, String>,
    },
    /// The answer to [`Effect::Measure`].
    Measured {
        id: u64,
        outcome: MetricOutcome,
    },
    /// An event about an object from another part of the hub, recorded under the same limits.
    Note(Note),
    /// [`Controller::deadline`] is reached; harmless at any other time.
    Tick,
}

/// Done by the driver, in order; only commits and questions are answered.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    Commit {
        id: u64,
        transaction: Transaction,
    },
    /// A plug-in has to be asked; it is answered once, within its timeout.
    Ask {
        id: u64,
        ask: Arc<Ask>,
    },
    /// Prometheus has to be asked; it is answered once, within its timeout.
    Measure {
        id: u64,
        measurement: Box<Measurement>,
    },
    Compact(Revision),
    /// For the agent of a cluster; it may get lost.
    Preflight {
        cluster: Uid,
        preflight: Arc<Preflight>,
    },
    /// New results of survival checks by Application, for every replica of the hub.
    Survivals(Vec<(Uid, Survival)>),
    /// Another process leads: stop deciding at once.
    StepDown,
    /// A stored object cannot be read, or a decision cannot be stored: for the log.
    Fault(String),
    /// A placement violated an invariant and was discarded: for the log, and counted.
    PlacementFault(String),
}

/// What the agents' sessions pass on. The cluster is always the authenticated one.
#[derive(Debug, Clone, PartialEq)]
pub enum FromAgent {
    Connected {
        cluster: Uid,
    },
    Disconnected {
        cluster: Uid,
    },
    /// Any sign of life of a session; its time is the step's.
    Beat {
        cluster: Uid,
    },
    /// Signs of life of replicas that have no session.
    Heard(Vec<Heard>),
    Sketch {
        cluster: Uid,
        sketch: Sketch,
    },
    Facts {
        cluster: Uid,
        facts: Facts,
    },
    Report {
        cluster: Uid,
        report: Box<Report>,
    },
    /// The answer to [`Effect::Preflight`].
    Preflight {
        cluster: Uid,
        result: PreflightResult,
    },
    /// Two agents use one identity: the cluster is frozen until a user decides. An annotation on the Cluster
    /// (`hub::agents::roster::FROZEN`) keeps both out until a user removes it.
    Frozen {
        cluster: Uid,
    },
    /// An agent proved that the store once was at `revision`, which it has not reached (again): the store went back in
    /// time. Nothing may be decided from it until a user has checked it.
    StoreWentBack {
        cluster: Uid,
        revision: Revision,
    },
}

#[derive(Debug, Clone)]
pub struct Settings {
    /// The unit of all times of a failover.
    pub grace_ms: u64,
    /// Silence of this length makes a cluster Unreachable; other times follow from it (`liveness`). It equals the grace, unless
    /// that is too short for the interval of heartbeats.
    pub silence_ms: u64,
    /// Where the sockets of placement plug-ins are.
    pub plugins: Option<PathBuf>,
    /// Where authorities and tokens for Prometheus are.
    pub prometheus: PathBuf,
    /// The leader's key and the revision at which this process wrote it; compared in every transaction.
    pub leader: Option<(Key, Revision)>,
    /// Metrics of the driver; the step does not read them.
    pub metrics: Arc<Metrics>,
}

impl Default for Settings {
    fn default() -> Self {
        let grace_ms = CLUSTER_GRACE.as_millis() as u64;
        Self {
            grace_ms,
            silence_ms: grace_ms,
            plugins: None,
            prometheus: PathBuf::new(),
            leader: None,
            metrics: Arc::default(),
        }
    }
}

#[derive(Default)]
pub struct Controller {
    settings: Settings,
    index: Index,
    /// Every Cluster as placement sees it.
    fleet: Fleet,
    /// What agents have sent about each Cluster since this process leads.
    members: BTreeMap<Uid, Member>,
    failover: Failover,
    stand_ins: StandIns,
    /// Why a cluster is not ready; `None` if it is.
    outages: BTreeMap<Uid, Option<Outage>>,
    reservations: Reservations,
    brake: Brake,
    recorder: Recorder,
    outbox: Outbox,
    house: Housekeeping,
    /// By Application or Cluster: what is being written.
    lanes: BTreeMap<Uid, Lane>,
    commits: BTreeMap<u64, Purpose>,
    commit_id: u64,
    /// Conflicts in a row, by object.
    retries: BTreeMap<Uid, u32>,
    refusals: Refusals,
    due: Agenda,
    /// Applications that would lose replicas without a request for it, until all due Applications have been decided.
    losing: BTreeMap<Uid, Losses>,
    clusters_due: ClustersDue,
    settling: Settling,
    hearing: Hearing,
    silence_check_ms: u64,
    /// Applications that more room, or a responding agent, may help, with the room that they need.
    waiting: Waiting,
    /// Applications with a component that runs in every selected cluster.
    runs_everywhere: BTreeSet<Uid>,
    /// Number of decisions, for tests of which Applications are decided again.
    #[cfg(test)]
    decisions: u64,
    render_faults: BTreeMap<Uid, RenderFaults>,
    plugins: Plugins,
    rounds: Rounds,
    rollouts: Rollouts,
    readings: Readings,
    /// Applications whose ApprovalRequests may need a write.
    approvals_due: Agenda,
    claims: Claims,
    checks: Checks,
    /// When each Application was last written, for pacing.
    written_ms: BTreeMap<Uid, u64>,
    undelivered: Undelivered,
    rollbacks: Rollbacks,
    deposed: bool,
    /// The store went back in time: it may be outdated, so nothing is decided from it.
    halted: bool,
    effects: Vec<Effect>,
}

/// What a commit was for.
#[derive(Debug, Clone)]
enum Purpose {
    Lane(Uid),
    Outbox,
    Sweep,
}

/// A write without a known outcome has either succeeded or failed for good after this time.
const DOUBT_MS: u64 = 10_000;
/// First pause after a conflict; doubles up to a hundred times that.
const RETRY_MS: u64 = 10;

impl Controller {
    pub fn new(settings: Settings) -> Self {
        Self { settings, ..Self::default() }
    }

    pub fn step(&mut self, now: Now, event: Event) -> Vec<Effect> {
        if self.deposed {
            return Vec::new();
        }
        match event {
            Event::Store(feed) => self.on_feed(now, &feed),
            Event::Agent(message) => self.on_agent(now, message),
            Event::Done { id, outcome } => self.on_done(now, id, outcome),
            Event::Answered { id, answer } => self.on_answer(now, id, answer),
            Event::Measured { id, outcome } => self.on_measured(now, id, outcome),
            Event::Note(note) => self.note(now, &note),
            Event::Tick => {}
        }
        if self.index.ready && !self.deposed {
            self.lapse(now);
            self.lapse_questions(now);
            self.watch_liveness(now);
            self.settle_clusters(now);
            self.look_for_those_that_wait(now);
            if !self.halted {
                self.begin_rounds(now);
                self.settle_applications(now);
                self.wake_queued_rollouts(now);
                self.settle_approvals(now);
                self.housekeep(now);
                self.check_survival(now);
            }
            self.look_for_those_that_wait(now);
            self.flush(now);
        }
        std::mem::take(&mut self.effects)
    }

    /// When to send the next [`Event::Tick`], in `monotonic_ms`; absent while there is nothing to wait for.
    pub fn deadline(&self) -> Option<u64> {
        if !self.index.ready || self.deposed {
            return None;
        }
        let free = |uid: &Uid| !self.lanes.contains_key(uid);
        let decides = !self.halted && self.has_free_lanes();
        let cluster = self.clusters_due.iter().find(|(_, uid)| free(uid)).map(|(at_ms, _)| *at_ms);
        let others = [
            Some(self.silence_check_ms),
            self.outbox.deadline(),
            self.reservations.deadline(),
            self.plugins.deadline(),
            decides.then(|| self.due.next_ms(free)).flatten(),
            decides.then(|| self.rounds.next.next_ms(|_| true)).flatten(),
            (!self.halted).then_some(self.house.next_ms),
            self.approvals_due.next_ms(|_| !self.halted),
            self.checks.deadline().filter(|_| !self.halted),
        ];
        others.into_iter().flatten().chain(cluster).min()
    }

    /// Whether the store has been read: before that, messages of known agents cannot be distinguished from those of
    /// unknown ones.
    pub fn is_ready(&self) -> bool {
        self.index.ready
    }

    /// The number of the first reports that are stored or contain nothing new.
    pub fn settled(&self) -> u64 {
        self.outbox.settled()
    }

    /// Whether nothing is being written: for tests and the simulator.
    pub fn is_idle(&self) -> bool {
        self.commits.is_empty()
    }

    fn on_feed(&mut self, now: Now, feed: &Feed) {
        let mut touched = self.index.apply(feed);
        for fault in std::mem::take(&mut touched.faults) {
            self.effects.push(Effect::Fault(fault));
        }
        if matches!(feed, Feed::Reset { .. }) {
            self.on_reset(now);
        }
        for (key, entry) in &touched.events {
            self.recorder.learn(key, entry.as_ref());
        }
        self.on_touched(now, &touched);
        self.count_rollbacks(&touched, matches!(feed, Feed::Reset { .. }));
        let revision = self.index.revision;
        let told = |lane: &Lane| lane.committed.is_some_and(|committed| committed <= revision);
        let done: Vec<Uid> = self.lanes.iter().filter(|(_, lane)| told(lane)).map(|(uid, _)| uid.clone()).collect();
        for uid in done {
            self.end_lane(&uid);
        }
    }

    /// Computes all derived state again. What agents sent stays: it does not come from the store.
    fn on_reset(&mut self, now: Now) {
        let lanes = std::mem::take(&mut self.lanes);
        let doubts = std::mem::take(&mut self.reservations).into_doubts();
        self.reservations = Reservations::with(doubts);
        // A write that was in progress may be stored in a moment.
        for (uid, lane) in lanes {
            self.doubt(now, &uid, &lane);
        }
        self.recorder = Recorder::default();
        self.fleet.clear();
        self.outages.clear();
        self.waiting = Waiting::default();
        self.plugins.start_over();
        self.rounds = Rounds::default();
        self.rollouts = Rollouts::default();
        self.claims = Claims::default();
        self.checks = Checks::default();
        self.stand_ins = StandIns::default();
        self.runs_everywhere.clear();
        let clusters = &self.index.clusters;
        self.members.retain(|uid, _| clusters.contains_key(uid));
        // The previous leader may have been in the middle of it.
        self.settling.note(now.monotonic_ms);
        self.house.start(now);
    }

    fn on_touched(&mut self, now: Now, touched: &Touched) {
        let mut chosen_anew = touched.fleet_policy;
        for object in touched.clusters.iter().chain(&touched.applications) {
            self.refusals.clear(object);
        }
        for cluster in &touched.clusters {
            chosen_anew |= self.on_cluster(now, cluster);
        }
        for application in &touched.gone {
            self.forget_application(application);
            self.on_claims(now, application);
            self.on_victim(now, application);
        }
        // An Application that is being deleted claims nothing any more, and another class means another priority.
        for application in &touched.applications {
            if self.claims.is_claiming(application) {
                self.reserve(application);
                self.on_claims(now, application);
            }
            self.on_victim(now, application);
        }
        for application in &touched.placements {
            self.reserve_stored(application);
            self.on_claims(now, application);
            self.on_victim(now, application);
        }
        self.follow_incidents(now, touched);
        self.follow_approvals(now, touched);
        if !touched.placements.is_empty() {
            self.tell_of_leaving(now);
        }
        for (cluster, application) in &touched.reports {
            let refused = self.is_refused(application, cluster);
            self.reservations.refused(now.monotonic_ms, (cluster, application), refused);
            self.reserve_in(application, cluster);
            self.note_stand_ins(application);
            self.on_report_stored(now, application, cluster);
        }
        let objects = [&touched.clusters, &touched.applications, &touched.placements];
        let are_rules_changed = !touched.profiles.is_empty() || !touched.classes.is_empty();
        if chosen_anew || are_rules_changed || objects.iter().any(|changed| !changed.is_empty()) {
            self.check_soon(now);
        }
        if chosen_anew {
            self.plugins.start_over();
            for application in self.index.applications.keys().cloned().collect::<Vec<_>>() {
                self.mark(&application, now.monotonic_ms, true);
            }
        } else {
            for application in &touched.applications {
                self.mark(application, now.monotonic_ms, true);
            }
            self.on_profiles(now, &touched.profiles);
            self.on_classes(now, &touched.classes);
            self.on_moved(now, &touched.moved);
            self.on_shared(now, touched);
        }
    }

    fn on_done(&mut self, now: Now, id: u64, outcome: Result<Outcome, Error>) {
        let Some(purpose) = self.commits.remove(&id) else { return };
        if let (Ok(Outcome::Conflict(held)), Some((_, modified))) = (&outcome, &self.settings.leader)
            && held.first().is_none_or(|entry| entry.as_ref().map(|entry| entry.modified) != Some(*modified))
        {
            self.deposed = true;
            self.effects.push(Effect::StepDown);
            return;
        }
        match purpose {
            Purpose::Lane(uid) => self.on_lane_done(now, &uid, id, outcome),
            Purpose::Outbox => self.on_outbox_done(now, &outcome),
            // The next round finds out whether it succeeded.
            Purpose::Sweep => {}
        }
    }

    fn on_lane_done(&mut self, now: Now, uid: &Uid, id: u64, outcome: Result<Outcome, Error>) {
        let next_id = self.commit_id + 1;
        let Some(lane) = self.lanes.get_mut(uid).filter(|lane| lane.id == id) else { return };
        match outcome {
            Ok(Outcome::Committed(revision)) => {
                self.retries.remove(uid);
                let next = lane.advance(next_id, revision);
                // Stored pieces do not mean that the transaction succeeds that makes them valid.
                if next.is_none() {
                    self.refusals.clear(uid);
                }
                match next {
                    Some(transaction) => self.commit(Purpose::Lane(uid.clone()), transaction),
                    None if revision <= self.index.revision => self.end_lane(uid),
                    None => {}
                }
            }
            // Another writer changed an input of this decision, or the outcome is unknown: decide again on the state of
            // the store by then.
            Ok(Outcome::Conflict(_)) => self.retry(now, uid),
            Ok(Outcome::Unknown) => {
                self.doubt_lane(now, uid);
                self.retry(now, uid);
            }
            Err(error @ Error::TooLarge(_)) => self.on_refused(now, uid, &error),
            Err(error) => {
                self.doubt_lane(now, uid);
                self.effects.push(Effect::Fault(format!("{uid}: {error}")));
                self.retry(now, uid);
            }
        }
    }

    /// The store will refuse this write, however often it is tried.
    fn on_refused(&mut self, now: Now, uid: &Uid, error: &Error) {
        let pause = self.refusals.add(now.monotonic_ms, uid).saturating_sub(now.monotonic_ms) / 1000;
        self.effects.push(Effect::Fault(format!("{uid} cannot be stored, next attempt in {pause} s: {error}")));
        if let Some(stored) = self.index.applications.get(uid).cloned() {
            let message = format!("what was decided cannot be stored: {error}; make the Application smaller");
            self.tell(now, &stored, true, "NotStored", message);
        }
        self.retry(now, uid);
    }

    fn retry(&mut self, now: Now, uid: &Uid) {
        let retries = self.retries.entry(uid.clone()).or_default();
        let pause = RETRY_MS << (*retries).min(7);
        *retries += 1;
        self.end_lane(uid);
        let at_ms = self.refusals.until_ms(uid).max(now.monotonic_ms + pause);
        if self.index.clusters.contains_key(uid) {
            self.clusters_due.remove(uid);
            self.clusters_due.mark(uid, at_ms);
        } else {
            self.due.set(uid, Due { at_ms, decide: true });
            // Other Applications may have been decided on what it was about to get.
            self.on_moved(now, &[uid.clone()].into());
        }
    }

    fn begin(&mut self, uid: &Uid, plan: Plan) {
        let (lane, transaction) = Lane::begin(self.commit_id + 1, plan, self.leader_compare().as_ref());
        let places = lane.placement.is_some();
        self.lanes.insert(uid.clone(), lane);
        self.commit(Purpose::Lane(uid.clone()), transaction);
        if places {
            self.reserve(uid);
        }
    }

    fn end_lane(&mut self, uid: &Uid) {
        if self.lanes.remove(uid).is_some_and(|lane| lane.placement.is_some()) {
            self.reserve(uid);
        }
    }

    /// The transaction already has the leader's compare.
    fn commit(&mut self, purpose: Purpose, transaction: Transaction) {
        self.commit_id += 1;
        self.commits.insert(self.commit_id, purpose);
        self.effects.push(Effect::Commit { id: self.commit_id, transaction });
    }

    fn leader_compare(&self) -> Option<Compare> {
        self.settings.leader.as_ref().map(|(key, modified)| Compare::Modified(key.clone(), *modified))
    }

    fn note(&mut self, now: Now, note: &Note) {
        let operations = self.recorder.record(now.wall, note);
        self.outbox.add_operations(now, operations);
    }
}
