//! The outbox: events and reports, written together after a short delay.
//!
//! Only the newest report of a work counts, so a report that is replaced before it was written is never written. One
//! transaction is in progress at a time; later items share the next one. Must never: let one item prevent others from
//! being stored.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use super::{Controller, Effect, Purpose, lanes};
use crate::{
    hub::records::{self, Record},
    kinds::APPLICATION,
    model::{
        Now, Report, Uid,
        note::{About, Note},
        report::Notice,
    },
    store::{Error, Key, OPERATIONS_MAX, Operation, Outcome, Transaction},
};

/// How long the first item waits for others to share its transaction.
const DELAY_MS: u64 = 5;
/// Pause after a failure; doubles up to sixteen times that.
const RETRY_MS: u64 = 200;

#[derive(Debug, Default)]
pub struct Outbox {
    reports: BTreeMap<(Uid, Uid), Waiting>,
    operations: BTreeMap<Key, Operation>,
    due_ms: Option<u64>,
    /// Reports heard.
    heard: u64,
    /// Numbers of reports that are neither stored nor replaced by newer ones.
    waiting: BTreeSet<u64>,
    flying: Option<Flight>,
    /// Attempts in a row that stored nothing.
    failures: u32,
    /// After a transaction that the store refuses because of its content, the next ones hold half as much, until the
    /// faulty item is alone.
    halvings: u32,
}

#[derive(Debug)]
struct Flight {
    reports: BTreeMap<(Uid, Uid), Waiting>,
    operations: Vec<Operation>,
}

#[derive(Debug, Clone)]
struct Waiting {
    report: Arc<Report>,
    /// Counts the reports heard.
    number: u64,
}

/// An item that the store refuses in every transaction.
#[derive(Debug, PartialEq, Eq)]
pub enum Dropped {
    Report { cluster: Uid, application: Uid },
    Operation(Key),
}

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Written,
    /// The store was not available; it may accept the same transaction later.
    Missed,
    /// Every store would refuse it.
    Refused,
}

impl Fate {
    pub fn of(outcome: &Result<Outcome, Error>) -> Self {
        match outcome {
            Ok(Outcome::Committed(_)) => Self::Written,
            Err(Error::TooLarge(_) | Error::Malformed(_)) => Self::Refused,
            Ok(_) | Err(_) => Self::Missed,
        }
    }
}

impl Outbox {
    /// Reports up to this one are stored, or replaced by newer ones, or were never worth storing.
    pub fn settled(&self) -> u64 {
        self.waiting.first().map_or(self.heard, |first| first - 1)
    }

    pub fn add_operations(&mut self, now: Now, operations: Vec<Operation>) {
        if !operations.is_empty() {
            self.operations.extend(operations.into_iter().map(|operation| (operation.key().clone(), operation)));
            self.due_ms.get_or_insert(now.monotonic_ms + DELAY_MS);
        }
    }

    fn add_report(&mut self, now: Now, cluster: &Uid, application: &Uid, report: Report) {
        let waiting = Waiting { report: Arc::new(report), number: self.heard };
        self.waiting.insert(self.heard);
        if let Some(replaced) = self.reports.insert((cluster.clone(), application.clone()), waiting) {
            self.waiting.remove(&replaced.number);
        }
        self.due_ms.get_or_insert(now.monotonic_ms + DELAY_MS);
    }

    /// Reports of a deleted cluster are useless.
    pub fn forget_cluster(&mut self, cluster: &Uid) {
        let Self { reports, waiting, flying, .. } = self;
        for reports in [Some(reports), flying.as_mut().map(|flight| &mut flight.reports)].into_iter().flatten() {
            reports.retain(|(from, _), report| {
                if from == cluster {
                    waiting.remove(&report.number);
                }
                from != cluster
            });
        }
    }

    /// The newest report that is being written or will be.
    pub fn latest(&self, cluster: &Uid, application: &Uid) -> Option<&Arc<Report>> {
        let key = (cluster.clone(), application.clone());
        let waiting = self.reports.get(&key).or_else(|| self.flying.as_ref()?.reports.get(&key));
        waiting.map(|waiting| &waiting.report)
    }

    pub fn deadline(&self) -> Option<u64> {
        self.due_ms.filter(|_| self.flying.is_none())
    }

    /// The items to write now, events first, within the limits of a transaction; the rest follows.
    fn take(&mut self, now: Now) -> Option<Vec<Operation>> {
        if self.flying.is_some() || self.due_ms.is_none_or(|due| due > now.monotonic_ms) {
            return None;
        }
        let report = |((cluster, application), waiting): (&(Uid, Uid), &Waiting)| {
            let record = Record::Report { cluster: cluster.clone(), application: application.clone() };
            Operation::Put(record.key(), records::value(&*waiting.report))
        };
        let most = (OPERATIONS_MAX >> self.halvings.min(16)).max(1);
        let events = self.operations.values().cloned();
        let wanted: Vec<Operation> = events.chain(self.reports.iter().map(report)).take(most).collect();
        let batch = lanes::batches(wanted).into_iter().next().unwrap_or_default();
        let mut flight = Flight { reports: BTreeMap::new(), operations: Vec::new() };
        for operation in &batch {
            match Record::of(operation.key()) {
                Some(Record::Report { cluster, application }) => {
                    let key = (cluster, application);
                    flight.reports.extend(self.reports.remove(&key).map(|report| (key, report)));
                }
                _ => flight.operations.extend(self.operations.remove(operation.key())),
            }
        }
        self.set_due(now.monotonic_ms);
        self.flying = Some(flight);
        Some(batch)
    }

    fn set_due(&mut self, at_ms: u64) {
        self.due_ms = (!self.reports.is_empty() || !self.operations.is_empty()).then_some(at_ms);
    }

    /// The items of the last transaction are written, or wait again unless newer ones do. A single item that the store
    /// refuses is dropped.
    pub fn done(&mut self, now: Now, fate: Fate) -> Option<Dropped> {
        let flight = self.flying.take()?;
        if fate == Fate::Written {
            for waiting in flight.reports.values() {
                self.waiting.remove(&waiting.number);
            }
            self.failures = 0;
            self.halvings = self.halvings.saturating_sub(1);
            return None;
        }
        if fate == Fate::Refused && flight.reports.len() + flight.operations.len() == 1 {
            self.halvings = 0;
            let operation = flight.operations.into_iter().next();
            let dropped = operation.map(|operation| Dropped::Operation(operation.key().clone()));
            return dropped.or_else(|| {
                let ((cluster, application), waiting) = flight.reports.into_iter().next()?;
                self.waiting.remove(&waiting.number);
                Some(Dropped::Report { cluster, application })
            });
        }
        for (key, waiting) in flight.reports {
            match self.reports.entry(key) {
                Entry::Occupied(_) => {
                    self.waiting.remove(&waiting.number);
                }
                Entry::Vacant(free) => {
                    free.insert(waiting);
                }
            }
        }
        for operation in flight.operations {
            self.operations.entry(operation.key().clone()).or_insert(operation);
        }
        if fate == Fate::Refused {
            self.halvings += 1;
            self.set_due(now.monotonic_ms);
        } else {
            self.set_due(now.monotonic_ms + (RETRY_MS << self.failures.min(4)));
            self.failures += 1;
        }
        None
    }
}

impl Controller {
    /// A report is stored if it contains something new about a work that is decided.
    pub(super) fn on_report(&mut self, now: Now, cluster: &Uid, mut report: Report) {
        report.cluster = cluster.clone();
        self.outbox.heard += 1;
        let application = report.application.clone();
        let placed = self.placement(&application);
        if !placed.is_some_and(|placement| placement.rows.iter().any(|row| row.cluster == *cluster)) {
            return;
        }
        // Agents of this version keep the limits; others may send more than the store accepts.
        let report = report.fitted();
        let known = self.outbox.latest(cluster, &application).or_else(|| self.index.report(&application, cluster));
        if known.is_none_or(|known| **known != report) {
            let known = known.map(|known| known.notices.clone()).unwrap_or_default();
            let news: Vec<_> = report.notices.iter().filter(|notice| !known.contains(notice)).cloned().collect();
            self.tell_notices(now, cluster, &application, news);
            self.outbox.add_report(now, cluster, &application, report);
            self.reserve_in(&application, cluster);
        }
    }

    fn tell_notices(&mut self, now: Now, cluster: &Uid, application: &Uid, notices: Vec<Notice>) {
        let name = self.fleet.get(cluster).map(|known| known.name.clone()).unwrap_or_default();
        let Some(stored) = self.index.applications.get(application).filter(|_| !notices.is_empty()) else { return };
        let metadata = &stored.view.metadata;
        let about = About { gvk: APPLICATION.gvk.clone(), name: metadata.object_name(), uid: metadata.uid.clone() };
        for Notice { reason, message } in notices {
            self.note(
                now,
                &Note {
                    about: about.clone(),
                    warning: false,
                    reason: reason.into(),
                    message: format!("{name}: {message}"),
                },
            );
        }
    }

    pub(super) fn flush(&mut self, now: Now) {
        if let Some(operations) = self.outbox.take(now) {
            let compares = self.leader_compare().into_iter().collect();
            self.commit(Purpose::Outbox, Transaction { compares, operations });
        }
    }

    pub(super) fn on_outbox_done(&mut self, now: Now, outcome: &Result<Outcome, Error>) {
        let Some(dropped) = self.outbox.done(now, Fate::of(outcome)) else { return };
        let why = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let (cluster, application) = match dropped {
            Dropped::Report { cluster, application } => (cluster, application),
            Dropped::Operation(key) => {
                return self
                    .effects
                    .push(Effect::Fault(format!("{key} is dropped, the store does not take it: {why}")));
            }
        };
        let name = self.fleet.get(&cluster).map_or(cluster.as_str(), |known| known.name.as_str()).to_owned();
        let message = format!("the report of cluster {name} is dropped, the store does not take it: {why}");
        self.effects.push(Effect::Fault(format!("application {application}: {message}")));
        if let Some(stored) = self.index.applications.get(&application).cloned() {
            self.tell(now, &stored, true, "ReportDropped", message);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::model::Timestamp;

    fn at(monotonic_ms: u64) -> Now {
        Now { wall: Timestamp::from_seconds(0), monotonic_ms }
    }

    fn event(name: &str) -> Operation {
        Operation::Put(Key::new(format!("/hanse/core/events/default/{name}")), Bytes::from_static(b"{}"))
    }

    /// An outbox with reports of `a` to `e`, and a store that does not take that of `bad`.
    fn drain(outbox: &mut Outbox, bad: &str) -> (Vec<Key>, Vec<Dropped>) {
        let (mut now, mut written, mut dropped) = (10, Vec::new(), Vec::new());
        while let Some(operations) = outbox.take(at(now)) {
            let keys: Vec<Key> = operations.iter().map(|operation| operation.key().clone()).collect();
            let is_refused = keys.iter().any(|key| key.as_str().ends_with(bad));
            dropped.extend(outbox.done(at(now), if is_refused { Fate::Refused } else { Fate::Written }));
            if !is_refused {
                written.extend(keys);
            }
            now = outbox.deadline().unwrap_or(now).max(now);
        }
        (written, dropped)
    }

    #[test]
    fn one_item_that_no_transaction_takes_keeps_no_other_from_being_stored() {
        let mut outbox = Outbox::default();
        for application in ["a", "b", "c", "d", "e"] {
            outbox.heard += 1;
            outbox.add_report(at(0), &"eu".into(), &application.into(), Report::default());
        }
        outbox.add_operations(at(0), vec![event("one"), event("two")]);
        let (written, dropped) = drain(&mut outbox, "/c");
        assert_eq!(written.len(), 6);
        assert!(written[0].as_str().ends_with("/one"), "events first: {written:?}");
        assert_eq!(dropped, [Dropped::Report { cluster: "eu".into(), application: "c".into() }]);
        assert_eq!((outbox.settled(), outbox.deadline()), (5, None));
    }

    #[test]
    fn what_a_cluster_left_waiting_goes_with_it() {
        let mut outbox = Outbox::default();
        for cluster in ["eu", "us", "eu"] {
            outbox.heard += 1;
            outbox.add_report(at(0), &cluster.into(), &"app".into(), Report::default());
        }
        assert!(outbox.take(at(10)).is_some());
        outbox.heard += 1;
        outbox.add_report(at(10), &"eu".into(), &"other".into(), Report::default());
        outbox.forget_cluster(&"eu".into());
        outbox.done(at(10), Fate::Missed);
        assert_eq!(outbox.reports.keys().map(|(cluster, _)| cluster.as_str()).collect::<Vec<_>>(), ["us"]);
        assert_eq!(outbox.settled(), 1, "the second, of us, waits");
    }

    #[test]
    fn a_store_that_is_away_is_asked_ever_more_rarely() {
        let mut outbox = Outbox::default();
        outbox.add_operations(at(0), vec![event("one")]);
        let mut now = DELAY_MS;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            assert!(outbox.take(at(now)).is_some());
            outbox.done(at(now), Fate::Missed);
            let next = outbox.deadline().expect("it waits");
            pauses.push(next - now);
            now = next;
        }
        assert_eq!((pauses[0], pauses[3], pauses[7]), (200, 1600, 3200));
    }
}
