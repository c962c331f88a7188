//! The agent's decisions: works in, calls on the member and reports out.
//!
//! Owns: which works are taken, what is written to the member and when, what is reported. One synchronous
//! [`Core::step`]; the shell in [`super::run`] and the simulator drive the same code. Must never: do IO, read a clock,
//! or delete anything that no removal names.

//!
//! The parts: [`intake`] takes works, [`holding`] says what happens to their objects, `order` and `replacing` what waits for
//! what, [`agenda`] tells which of them have to be looked at, `member` carries calls out and takes in what is seen, `transfer` and
//! `adoption` change whose an object is, `hub` speaks on the stream, [`brake`] and [`pace`] say how much at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;

use crate::{
    agent::{
        capacity,
        cluster::{Capacity, Deletion, Edit, Live, NamespaceFacts, Propagation, Rejection},
        ledger::{Broken, Entry, Loaded, Session, Write},
    },
    flow,
    model::{
        Digest, GroupVersionKind, Now, ObjectRef, Sketch, Uid,
        cluster::Facts,
        protocol::{ToAgent, ToHub, Welcome},
        report::Refused,
        survival::PreflightResult,
        work::Manifest,
    },
};

mod adoption;
pub mod agenda;
pub mod brake;
pub mod holding;
mod hub;
pub mod intake;
mod member;
mod names;
mod order;
mod orphans;
pub mod pace;
mod preflight;
mod replacing;
mod runs;
#[cfg(test)]
mod tests;
pub mod tracked;
mod transfer;
mod uptime;

use brake::{Brake, FailbackPace};
use holding::Holding;
use intake::{Blobs, Offer};
use names::Names;
use orphans::Orphans;
use pace::{Backoff, Budget, Jitter, Ready, Repairs};
use preflight::Checking;
use uptime::Uptime;

/// What the core is told.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A stream to the hub stands; it is answered with a `Hello`.
    LinkOpened,
    LinkMessage(ToAgent),
    LinkClosed(String),
    /// The stream took one [`Effect::Send`]. Only so many are on their way at once; what waits is state, not a queue.
    Sent,
    /// Answers [`Effect::Write`].
    Written {
        id: u64,
        result: Result<(), String>,
    },
    /// Answers [`Effect::Call`].
    Answered {
        id: u64,
        answer: Answer,
    },
    Live {
        gvk: GroupVersionKind,
        live: Live,
    },
    Capacity(Capacity),
    Facts(Facts),
    /// The member's API server stopped answering, with the first answer's fault, or answers again.
    Probed(Result<(), String>),
    /// The time that [`Core::wake_at`] named has come; harmless at any other time.
    Tick,
}

/// What the core asks for. Effects are carried out in order; each `Call` and `Write` is answered exactly once.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// To the stream that stands. Answered with [`Event::Sent`] once the stream took it.
    Send(ToHub),
    /// Give the stream up and connect anew.
    CloseLink(String),
    /// To the ledger, in order with all other writes.
    Write {
        id: u64,
        writes: Vec<Write>,
    },
    Call {
        id: u64,
        call: Call,
    },
    Watch(GroupVersionKind),
    Unwatch(GroupVersionKind),
}

/// A call on [`super::cluster::Cluster`].
#[derive(Debug, Clone, PartialEq)]
pub enum Call {
    EnsureNamespace(String),
    Get(ObjectRef),
    Apply {
        namespace: String,
        object: Value,
    },
    /// An apply that stores nothing.
    DryRun {
        namespace: String,
        object: Value,
    },
    /// What taking an object over would change; nothing is stored.
    Compare {
        namespace: String,
        object: Value,
    },
    /// As `Apply`, of an object that runs already; answered alike.
    Adopt {
        namespace: String,
        object: Value,
    },
    Delete {
        namespace: String,
        object: ObjectRef,
        uid: Uid,
        propagation: Propagation,
    },
    /// Answered as `Get`.
    Patch {
        namespace: String,
        object: ObjectRef,
        uid: Uid,
        edit: Edit,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    Namespace(Result<NamespaceFacts, Rejection>),
    Got(Result<Option<Value>, Rejection>),
    Applied(Result<Value, Rejection>),
    DryRun(Result<Value, Rejection>),
    Compared(Result<Vec<String>, Rejection>),
    Deleted(Result<Deletion, Rejection>),
}

impl Answer {
    /// Why the call failed, if it did.
    pub fn rejection(&self) -> Option<&Rejection> {
        match self {
            Self::Namespace(result) => result.as_ref().err(),
            Self::Got(result) => result.as_ref().err(),
            Self::Applied(result) | Self::DryRun(result) => result.as_ref().err(),
            Self::Compared(result) => result.as_ref().err(),
            Self::Deleted(result) => result.as_ref().err(),
        }
    }
}

/// Figures of the core. The defaults are the product's.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Random per process: tells a restarted agent from a second holder of its identity.
    pub instance: String,
    /// Where jitter comes from.
    pub seed: u64,
    /// Calls on the member that may be under way at once.
    pub calls_max: usize,
    /// Writes to the member per second, on average; `writes_burst` at once.
    pub writes_per_second: u64,
    pub writes_burst: u64,
    /// Labels of nodes that placement may ask for beside those that everybody knows.
    pub node_labels: BTreeSet<String>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            instance: String::new(),
            seed: 0,
            calls_max: 8,
            writes_per_second: 200,
            writes_burst: 400,
            node_labels: BTreeSet::new(),
        }
    }
}

/// The ledger is told this much later of what was applied, so that many applies are one write. Lost with a crash, it
/// costs applies that change nothing.
const LEDGER_DELAY_MS: u64 = 500;
/// An entry tells of every object of its work: of a large work it is written less often.
const LEDGER_OBJECTS_PER_MS: u64 = 2;
/// Between attempts to write a ledger that cannot be written.
const LEDGER_RETRY_MS: u64 = 1_000;
/// What the hub is told of why an API server does not answer.
const API_FAULT_BYTES_MAX: usize = 300;

/// One agent. Synchronous and deterministic: the same events give the same effects.
#[derive(Debug)]
pub struct Core {
    config: Config,
    session: Session,
    link: Link,
    works: BTreeMap<Uid, Holding>,
    offers: BTreeMap<Uid, Offer>,
    /// Refusals of works of which nothing is held, each with the generation that was refused.
    turned_away: BTreeMap<Uid, Refused>,
    broken: Vec<Broken>,
    blobs: Blobs,
    names: Names,
    /// Kinds in use, and whether their watch has begun.
    watches: BTreeMap<GroupVersionKind, bool>,
    namespaces: BTreeMap<String, Namespace>,
    capacity: capacity::Index,
    facts: Option<Facts>,
    /// Why the member's API server does not answer; empty while it does.
    api_fault: String,
    orphans: Orphans,
    checking: Option<Checking>,
    uptime: Uptime,
    outbox: Outbox,
    calls: BTreeMap<u64, member::Doing>,
    writes: BTreeMap<u64, Wrote>,
    last_id: u64,
    ready: Ready,
    /// Works to be looked at again, by time.
    timers: BTreeSet<(u64, Uid)>,
    /// Works of which the ledger has to be told, and when.
    unsaved: BTreeMap<Uid, u64>,
    save_at_ms: Option<u64>,
    budget: Budget,
    budget_at_ms: Option<u64>,
    brake: Brake,
    failback: FailbackPace,
    jitter: Jitter,
}

/// The stream to the hub.
#[derive(Debug)]
enum Link {
    Away,
    /// It stands; the new epoch is not durable yet.
    Opening {
        retry_at_ms: Option<u64>,
    },
    /// The hello is out. A hub that lost power says nothing at all, not even that it is gone.
    Greeting {
        until_ms: u64,
    },
    Open(Box<Standing>),
}

#[derive(Debug)]
struct Standing {
    welcome: Welcome,
    /// The hub is of another incarnation than what the ledger holds.
    foreign: bool,
    /// The hub has offered all works that changed before this stream began.
    is_current: bool,
    beat_at_ms: u64,
    heard_at_ms: u64,
    since_ms: u64,
}

/// What a namespace of ours is known to be.
#[derive(Debug, Default)]
struct Namespace {
    facts: Option<NamespaceFacts>,
    fresh_until_ms: u64,
    busy: bool,
    retry: Backoff,
}

/// What waits for the hub: state, not a queue.
#[derive(Debug, Default)]
struct Outbox {
    under_way: usize,
    facts: bool,
    fetch: BTreeSet<Digest>,
    preflight: Option<PreflightResult>,
    /// Works whose report may have changed, and when it is due.
    reports: BTreeMap<Uid, u64>,
    /// The report that this stream took last.
    told: BTreeMap<Uid, Told>,
    sketch_due_at_ms: Option<u64>,
    sketch: Option<Sketch>,
    sequence: u64,
}

#[derive(Debug)]
struct Told {
    digest: Digest,
    at_ms: u64,
}

/// A write to the ledger that is under way.
#[derive(Debug)]
enum Wrote {
    /// The new epoch; the hello follows.
    Epoch,
    Taken(Arc<Entry>),
    Saved(Vec<Uid>),
    Forgotten(Uid),
    Session,
}

impl Wrote {
    /// The Application whose entry is another one afterwards, or none.
    fn replaces(&self) -> Option<&Uid> {
        match self {
            Self::Taken(entry) => Some(&entry.work.application_uid),
            Self::Forgotten(application) => Some(application),
            Self::Epoch | Self::Saved(_) | Self::Session => None,
        }
    }
}

impl Core {
    /// Begins with what the ledger holds; the effects start its watches.
    pub fn start(config: Config, now: Now, loaded: Loaded) -> (Self, Vec<Effect>) {
        let ages = loaded
            .session
            .unnamed_removals
            .iter()
            .map(|(application, at)| (application.clone(), now.wall.millis().saturating_sub(at.millis()).max(0)));
        let mut core = Self {
            brake: Brake::new(ages, now.monotonic_ms),
            failback: FailbackPace::default(),
            jitter: Jitter(config.seed),
            budget: Budget::new(config.writes_per_second, config.writes_burst, now.monotonic_ms),
            capacity: capacity::Index::new(config.node_labels.clone()),
            config,
            session: loaded.session,
            link: Link::Away,
            works: BTreeMap::new(),
            offers: BTreeMap::new(),
            turned_away: BTreeMap::new(),
            broken: loaded.broken,
            blobs: Blobs::new(loaded.blobs),
            names: Names::default(),
            watches: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            facts: None,
            api_fault: String::new(),
            orphans: Orphans::default(),
            checking: None,
            uptime: Uptime::default(),
            outbox: Outbox::default(),
            calls: BTreeMap::new(),
            writes: BTreeMap::new(),
            last_id: 0,
            ready: Ready::default(),
            timers: BTreeSet::new(),
            unsaved: BTreeMap::new(),
            save_at_ms: None,
            budget_at_ms: None,
        };
        let mut effects = Vec::new();
        for entry in loaded.entries {
            let application = entry.work.application_uid.clone();
            core.works.insert(application.clone(), Holding::from_entry(entry));
            core.learn_runs(&application);
            core.enlist(&application);
            core.get_ready(&application);
        }
        let applications: Vec<Uid> = core.works.keys().cloned().collect();
        applications.iter().for_each(|application| core.wake_sharers(application));
        core.renew_watches(&mut effects);
        core.go_on(now, &mut effects);
        (core, effects)
    }

    pub fn step(&mut self, now: Now, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        match event {
            Event::LinkOpened => self.link_opened(now, &mut effects),
            Event::LinkMessage(message) => self.link_message(now, message, &mut effects),
            Event::LinkClosed(_) => self.link_closed(),
            Event::Sent => self.outbox.under_way = self.outbox.under_way.saturating_sub(1),
            Event::Written { id, result } => self.written(now, id, result, &mut effects),
            Event::Answered { id, answer } => self.answered(now, id, answer),
            Event::Live { gvk, live } => self.live(now, &gvk, live),
            Event::Capacity(change) => self.capacity(now, change),
            Event::Facts(facts) => self.take_facts(facts, &mut effects),
            Event::Probed(answer) => self.probed(answer, &mut effects),
            Event::Tick => {}
        }
        self.go_on(now, &mut effects);
        effects
    }

    /// When the next [`Event::Tick`] is due, in milliseconds of [`Now::monotonic_ms`].
    pub fn wake_at(&self) -> Option<u64> {
        let works = self.timers.first().map(|(at, _)| *at);
        let offers = self.offers.values().filter_map(|offer| match offer.stage {
            intake::Stage::RetryAt(at) => Some(at),
            intake::Stage::Fetching | intake::Stage::Writing => None,
        });
        let own = [self.save_at_ms, self.budget_at_ms, self.orphans.count_at_ms, self.link_wake_at()];
        let preflight = self.checking.as_ref().and_then(|checking| checking.pause_until_ms);
        own.into_iter().chain([works, preflight]).flatten().chain(offers).min()
    }

    /// How many works the ledger holds.
    pub fn work_count(&self) -> usize {
        self.works.len()
    }

    /// Whatever is due, whatever the event was.
    fn go_on(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while let Some((at, application)) = self.timers.first().cloned() {
            if at > now.monotonic_ms {
                break;
            }
            self.timers.pop_first();
            self.get_ready(&application);
        }
        self.retry_offers(now, effects);
        self.act(now, effects);
        self.check(now, effects);
        if self.save_at_ms.is_some_and(|at| at <= now.monotonic_ms) {
            self.save(now, effects);
        }
        self.count_orphans(now);
        self.measure_uptime(now);
        self.speak(now, effects);
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn write(&mut self, writes: Vec<Write>, wrote: Wrote, effects: &mut Vec<Effect>) {
        let id = self.next_id();
        self.writes.insert(id, wrote);
        effects.push(Effect::Write { id, writes });
    }

    fn get_ready(&mut self, application: &Uid) {
        self.ready.push(application.clone());
    }

    fn unsaved(&mut self, now: Now, application: &Uid) {
        let objects = self.works.get(application).map_or(0, |holding| holding.made.len() as u64);
        self.save_at(application, now.monotonic_ms + LEDGER_DELAY_MS + objects / LEDGER_OBJECTS_PER_MS);
    }

    fn save_at(&mut self, application: &Uid, at_ms: u64) {
        let at_ms = *self.unsaved.entry(application.clone()).or_insert(at_ms);
        self.save_at_ms = Some(self.save_at_ms.map_or(at_ms, |earlier| earlier.min(at_ms)));
    }

    /// Writes down what was applied and removed since. It waits while a write replaces or forgets the entry: written after
    /// that, the old one would return, without its blobs.
    fn save(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_due = |at: &u64| *at <= now.monotonic_ms;
        let due: Vec<Uid> =
            self.unsaved.iter().filter(|(_, at)| is_due(at)).map(|(application, _)| application.clone()).collect();
        let replaced: BTreeSet<Uid> = self.writes.values().filter_map(Wrote::replaces).cloned().collect();
        let (mut writes, mut saved) = (Vec::new(), Vec::new());
        for application in due {
            if replaced.contains(&application) {
                self.unsaved.insert(application, now.monotonic_ms + LEDGER_DELAY_MS);
                continue;
            }
            self.unsaved.remove(&application);
            if let Some(holding) = self.works.get(&application) {
                writes.push(Write::Entry { entry: Arc::new(holding.entry()), blobs: Vec::new() });
                saved.push(application);
            }
        }
        self.save_at_ms = self.unsaved.values().min().copied();
        if !writes.is_empty() {
            self.write(writes, Wrote::Saved(saved), effects);
        }
    }

    fn written(&mut self, now: Now, id: u64, result: Result<(), String>, effects: &mut Vec<Effect>) {
        let Some(wrote) = self.writes.remove(&id) else { return };
        match (wrote, result) {
            (Wrote::Epoch, Ok(())) => self.greet(now, effects),
            (Wrote::Epoch, Err(_)) => {
                if let Link::Opening { retry_at_ms } = &mut self.link {
                    *retry_at_ms = Some(now.monotonic_ms + LEDGER_RETRY_MS);
                }
            }
            (Wrote::Taken(entry), result) => self.taken(now, &entry, result, effects),
            (Wrote::Forgotten(application), Ok(())) => self.forget(&application, effects),
            // The hub answers the next report with another release.
            (Wrote::Forgotten(application), Err(_)) => {
                self.outbox.told.remove(&application);
                self.outbox.reports.insert(application, now.monotonic_ms + LEDGER_RETRY_MS);
            }
            (Wrote::Session, _) | (Wrote::Saved(_), Ok(())) => {}
            (Wrote::Saved(applications), Err(_)) => {
                for application in applications {
                    self.save_at(&application, now.monotonic_ms + LEDGER_RETRY_MS);
                }
            }
        }
    }

    /// Reads from the manifests of a work which of its objects run to an end.
    fn learn_runs(&mut self, application: &Uid) {
        let Some(holding) = self.works.get_mut(application) else { return };
        let work = holding.work.clone();
        let manifests = work.manifests.iter().filter(|manifest| flow::runs::may_end(&manifest.object.gvk));
        let task = |manifest: &Manifest| flow::runs::task(&self.blobs.manifest(manifest).ok()?);
        let tasks = manifests.filter_map(|manifest| Some((manifest.object.clone(), task(manifest)?)));
        holding.runs.learn(tasks.collect(), &work.runs);
        // What is to run now is no repair of what ran before.
        let (runs, objects) = (&holding.runs, holding.objects.iter_mut());
        let begin = objects.filter(|(object, _)| runs.is_to_begin(object));
        begin.for_each(|(_, object)| object.repairs = Repairs::default());
    }

    /// Makes the objects of a work findable.
    fn enlist(&mut self, application: &Uid) {
        let objects = self.works.get(application).into_iter().flat_map(|holding| holding.objects.keys());
        objects.for_each(|object| self.names.insert(application, object));
    }

    fn delist(&mut self, application: &Uid) {
        let objects = self.works.get(application).into_iter().flat_map(|holding| holding.objects.keys());
        objects.for_each(|object| self.names.remove(application, object));
    }

    /// Watches the kinds that works name and those of workloads, and no others.
    fn renew_watches(&mut self, effects: &mut Vec<Effect>) {
        let used: BTreeSet<GroupVersionKind> = self.names.kinds().cloned().chain(orphans::workloads()).collect();
        effects.extend(self.watches.keys().filter(|gvk| !used.contains(gvk)).cloned().map(Effect::Unwatch));
        effects.extend(used.iter().filter(|gvk| !self.watches.contains_key(gvk)).cloned().map(Effect::Watch));
        let is_begun = |gvk: &GroupVersionKind| self.watches.get(gvk).copied().unwrap_or(false);
        self.watches = used.into_iter().map(|gvk| (gvk.clone(), is_begun(&gvk))).collect();
    }

    fn take_facts(&mut self, facts: Facts, effects: &mut Vec<Effect>) {
        if self.facts.as_ref() == Some(&facts) {
            return;
        }
        if self.session.member.is_none() && !facts.system_uid.is_empty() {
            self.session.member = Some(Uid::from(facts.system_uid.clone()));
            self.write(vec![Write::Session(self.session.clone())], Wrote::Session, effects);
        }
        self.facts = Some(facts);
        self.outbox.facts = true;
        let works: Vec<Uid> = self.works.keys().cloned().collect();
        works.iter().for_each(|application| self.get_ready(application));
    }

    /// Back after an outage, however long it was: every pause ends, and every watch begins anew, since the old ones may hang
    /// on connections that nobody has closed.
    fn probed(&mut self, answer: Result<(), String>, effects: &mut Vec<Effect>) {
        let fault =
            answer.err().map(|why| if why.is_empty() { "no answer".to_owned() } else { why }).unwrap_or_default();
        if fault.is_empty() == self.api_fault.is_empty() {
            return;
        }
        self.api_fault = crate::model::text::cut(fault, API_FAULT_BYTES_MAX);
        self.outbox.facts = true;
        if !self.api_fault.is_empty() {
            return;
        }
        self.uptime = Uptime::due();
        self.namespaces.values_mut().for_each(|namespace| namespace.retry.clear());
        self.works.values_mut().for_each(Holding::end_pauses);
        effects.extend(self.watches.keys().cloned().map(Effect::Watch));
        let works: Vec<Uid> = self.works.keys().cloned().collect();
        works.iter().for_each(|application| self.get_ready(application));
    }

    /// As the hub is told: an agent that was started while its API server is away knows nothing but that.
    fn facts_to_tell(&self) -> Option<Facts> {
        let nothing = self.facts.is_none() && self.api_fault.is_empty();
        (!nothing).then(|| Facts {
            api_fault: self.api_fault.clone(),
            orphans: self.orphans.told.clone(),
            uptimes: self.uptime.told.clone().map(Box::new),
            heartbeats: true,
            fencing: true,
            ..self.facts.clone().unwrap_or_default()
        })
    }

    /// Whether it may write to the member: not while the hub told it to stand down, nor before it knows that this is
    /// the cluster that the ledger is for. A copied directory must not act elsewhere.
    fn may_act(&self) -> bool {
        let here = self.facts.as_ref().map(|facts| facts.system_uid.as_str());
        !self.session.stood_down && here.is_some() && here == self.session.member.as_ref().map(|uid| uid.as_str())
    }
}
