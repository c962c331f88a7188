//! Preflights: which agent is asked about which Application, and when.
//!
//! Each cluster has one open preflight at a time. Must never: let one agent delay the preflights of other clusters, or take an
//! answer from another cluster than the one that was asked (rule 10).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::model::{
    Now, Timestamp, Uid,
    survival::{PreflightOutcome, PreflightResult},
};

/// A preflight that has passed is repeated after this many graces: 1 h.
pub const PASSED_GRACES: u64 = 360;
/// Any other one sooner, so that a repair is seen: 5 min.
const FAILED_GRACES: u64 = 30;
const TIMEOUT_MS: u64 = 60_000;

/// An Application and a cluster.
pub type Pair = (Uid, Uid);

#[derive(Debug, Default)]
pub struct Preflights {
    wanted: BTreeMap<Pair, Wanted>,
    due: BTreeSet<(u64, Pair)>,
    /// By cluster, while it has a preflight that is open or due.
    queues: BTreeMap<Uid, Queue>,
    /// Clusters with a queue and no open preflight.
    idle: VecDeque<Uid>,
    /// Ends of the open preflights, by time.
    timeouts: BTreeSet<(u64, Uid)>,
    last_id: u64,
}

#[derive(Debug)]
struct Wanted {
    /// Its entry in `due`, if it is not queued yet.
    due_ms: u64,
    /// The preflight whose answer counts.
    id: Option<u64>,
    outcome: Option<(PreflightOutcome, Timestamp)>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: BTreeSet<Uid>,
    /// Id, Application, and when the wait ends.
    open: Option<(u64, Uid, u64)>,
}

impl Preflights {
    /// Asks now and then periodically, unless that is the case already.
    pub fn want(&mut self, now: Now, pair: Pair) {
        if !self.wanted.contains_key(&pair) {
            self.due.insert((now.monotonic_ms, pair.clone()));
            self.wanted.insert(pair, Wanted { due_ms: now.monotonic_ms, id: None, outcome: None });
        }
    }

    /// Drops the outcome, and any answer that is still to come.
    pub fn forget(&mut self, pair: Pair) {
        if let Some(queue) = self.queues.get_mut(&pair.1) {
            queue.waiting.remove(&pair.0);
        }
        if let Some(wanted) = self.wanted.remove(&pair) {
            self.due.remove(&(wanted.due_ms, pair));
        }
    }

    /// The last outcome and its time.
    pub fn outcome(&self, pair: &Pair) -> Option<&(PreflightOutcome, Timestamp)> {
        self.wanted.get(pair)?.outcome.as_ref()
    }

    /// When [`Self::open`] or [`Self::expire`] has something to do, in `monotonic_ms`.
    pub fn deadline(&self) -> Option<u64> {
        let times =
            [self.idle.front().map(|_| 0), self.due.first().map(|it| it.0), self.timeouts.first().map(|it| it.0)];
        times.into_iter().flatten().min()
    }

    /// The next preflight to send, with its id. Clusters take turns.
    pub fn open(&mut self, now: Now) -> Option<(u64, Pair)> {
        while self.due.first().is_some_and(|(at_ms, _)| *at_ms <= now.monotonic_ms) {
            let (_, (application, cluster)) = self.due.pop_first()?;
            if !self.queues.contains_key(&cluster) {
                self.idle.push_back(cluster.clone());
            }
            self.queues.entry(cluster).or_default().waiting.insert(application);
        }
        loop {
            let cluster = self.idle.pop_front()?;
            let queue = self.queues.get_mut(&cluster)?;
            let Some(application) = queue.waiting.pop_first() else {
                self.queues.remove(&cluster);
                continue;
            };
            // Counted from the time, so that a late answer to an earlier leader matches no preflight.
            self.last_id = (self.last_id + 1).max(now.wall.millis().unsigned_abs());
            let until_ms = now.monotonic_ms + TIMEOUT_MS;
            queue.open = Some((self.last_id, application.clone(), until_ms));
            self.timeouts.insert((until_ms, cluster.clone()));
            let pair = (application, cluster);
            self.wanted.get_mut(&pair)?.id = Some(self.last_id);
            return Some((self.last_id, pair));
        }
    }

    /// Returns the Application that has a new outcome.
    pub fn answer(&mut self, now: Now, grace_ms: u64, cluster: &Uid, result: PreflightResult) -> Option<Uid> {
        let (id, application, until_ms) = self.queues.get_mut(cluster)?.open.take_if(|(id, ..)| *id == result.id)?;
        self.timeouts.remove(&(until_ms, cluster.clone()));
        self.idle.push_back(cluster.clone());
        let pair = (application, cluster.clone());
        self.wanted.get(&pair).filter(|wanted| wanted.id == Some(id))?;
        self.record(now, grace_ms, pair, result.outcome)
    }

    /// Gives up on agents that do not answer, for all that waits for them. Returns the Applications that have a new outcome.
    pub fn expire(&mut self, now: Now, grace_ms: u64) -> Vec<Uid> {
        let mut applications = Vec::new();
        while self.timeouts.first().is_some_and(|(at_ms, _)| *at_ms <= now.monotonic_ms)
            && let Some((_, cluster)) = self.timeouts.pop_first()
        {
            let Queue { waiting, open } = self.queues.remove(&cluster).unwrap_or_default();
            for application in waiting.into_iter().chain(open.map(|(_, application, _)| application)) {
                let outcome = PreflightOutcome::Unknown("the agent does not answer; it may be too old".into());
                applications.extend(self.record(now, grace_ms, (application, cluster.clone()), outcome));
            }
        }
        applications
    }

    fn record(&mut self, now: Now, grace_ms: u64, pair: Pair, outcome: PreflightOutcome) -> Option<Uid> {
        let wanted = self.wanted.get_mut(&pair)?;
        let has_passed = matches!(outcome, PreflightOutcome::Passed | PreflightOutcome::NoDryRun);
        let due_ms = now.monotonic_ms + grace_ms * if has_passed { PASSED_GRACES } else { FAILED_GRACES };
        self.due.remove(&(wanted.due_ms, pair.clone()));
        self.due.insert((due_ms, pair.clone()));
        *wanted = Wanted { due_ms, id: None, outcome: Some((outcome, now.wall)) };
        Some(pair.0)
    }
}
