//! Clusters: what is heard of them, and what their status says.
//!
//! A new leader gives every cluster a fresh term of grace. Silence makes a cluster Unknown and nothing else.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    Controller, Effect, FromAgent, Settings,
    applications::{cause, deletion},
    draining::TELL_MS,
    hearing::CAPACITY_MS,
    index::{StoredApplication, StoredCluster},
    lanes::{Plan, unchanged},
    liveness::{Liveness, State},
};
use crate::{
    flow::{
        capacity::measure,
        eligibility::{Candidate, policies::is_evicted},
        failover::cluster::Verdict,
        slice::Cause,
    },
    hub::{
        agents::roster::FROZEN,
        events::{About, Note},
    },
    kinds::{
        CLUSTER,
        cluster::{
            CLUSTER_FINALIZER, CONFIRM_ANNOTATION, CONFIRM_AUTHOR_ANNOTATION, DRAIN_AUTHOR_ANNOTATION,
            DRAIN_TRACE_ANNOTATION, FORGET_ANNOTATION, TAINT_AUTHOR_ANNOTATION, TAINT_TRACE_ANNOTATION,
        },
    },
    model::{
        Cluster, Condition, Conditions, Now, Resources, Sketch, Uid,
        cluster::{
            AWAITING_CONFIRMATION, CAPACITY_KNOWN, DEGRADED, DRAINED, DeletionPolicy, FAILED_OVER, Facts, ORPHANS,
            Outage, READY,
        },
        condition::Truth,
    },
    store::{Operation, Transaction, object},
};

/// A changed sketch is stored at most this often, and only when it changed by this part of what is allocatable.
const SKETCH_MS_MIN: u64 = 30_000;
const SKETCH_PART: i64 = 20;
/// The stored sketch is for people and for asking "what if": coarser than the one that is placed by.
const STORED_SHAPES_MAX: usize = 256;
const STORED_SKETCH_BYTES_MAX: usize = 512 << 10;
/// What was heard of a cluster since this process leads.
#[derive(Debug, Clone, Default)]
pub struct Member {
    pub liveness: Liveness,
    /// As of when it was looked at last.
    pub state: State,
    /// Since when it has been ready without a break.
    pub(super) ready_since_ms: Option<u64>,
    pub sketch: Option<Sketch>,
    pub(super) facts: Option<Facts>,
    /// Two holders of its identity were alive, and that is not stored yet.
    freezes: bool,
    /// Nothing waits for what runs there.
    dropped: bool,
    sketch_written_ms: Option<u64>,
}

impl Member {
    /// Whether any replica of its agent is heard.
    pub fn is_heard(&self) -> bool {
        !matches!(self.state, State::Awaited | State::Stopped | State::Unreachable)
    }

    /// Until when decisions wait for its report of capacity; `None` once there was one.
    pub fn capacity_awaited_ms(&self) -> Option<u64> {
        self.sketch.is_none().then_some(self.liveness.awaited_ms + CAPACITY_MS)
    }

    /// Whether its agent may still come to say what is free.
    pub fn is_awaited(&self, now: Now, settings: &Settings) -> bool {
        self.sketch.is_none() && now.monotonic_ms < self.liveness.unheard_until_ms(settings.silence_ms)
    }
}

impl Controller {
    pub(super) fn on_agent(&mut self, now: Now, message: FromAgent) {
        match message {
            FromAgent::Connected { cluster } | FromAgent::Beat { cluster } => self.on_voice(now, &cluster),
            FromAgent::Disconnected { cluster } => self.on_session_end(&cluster),
            FromAgent::Sketch { cluster, sketch } => {
                self.on_voice(now, &cluster);
                self.on_sketch(now, &cluster, sketch);
            }
            FromAgent::Facts { cluster, facts } => self.on_facts(now, &cluster, facts),
            FromAgent::Report { cluster, report } => {
                self.on_voice(now, &cluster);
                self.on_report(now, &cluster, *report);
            }
            FromAgent::Frozen { cluster } => {
                let stored = self.index.clusters.get(&cluster);
                let message = stored.map(|stored| frozen(&stored.view.metadata.name, now.wall)).unwrap_or_default();
                self.tell_of_cluster(now, &cluster, true, "IdentityFrozen", message);
                let stored = self.index.clusters.get(&cluster);
                let frozen = stored.is_some_and(|stored| stored.view.metadata.annotations.contains_key(FROZEN));
                self.member(&cluster).freezes = !frozen;
                self.clusters_due.mark(&cluster, now.monotonic_ms);
            }
            FromAgent::Preflight { cluster, result } => self.on_preflight(now, &cluster, result),
            FromAgent::Heard(heard) => self.on_heard(now, &heard),
            FromAgent::StoreWentBack { cluster, revision } => {
                let message = format!(
                    "the store was at revision {revision} before and is at {}: it was restored from an old copy; the hub decides \
                     nothing until it is restarted",
                    self.index.revision
                );
                if !self.halted {
                    self.effects.push(Effect::Fault(message.clone()));
                }
                self.halted = true;
                self.tell_of_cluster(now, &cluster, true, "StoreWentBack", message);
            }
        }
    }

    /// An agent may be heard a moment before the store's feed tells of its Cluster. One that never does is forgotten once
    /// it is silent.
    fn member(&mut self, cluster: &Uid) -> &mut Member {
        self.members.entry(cluster.clone()).or_default()
    }

    /// One that cannot be true is not believed: nothing new is placed there, and the Cluster says why.
    fn on_sketch(&mut self, now: Now, cluster: &Uid, sketch: Sketch) {
        let sketch = match measure::fault(&sketch) {
            Some(fault) if sketch.fault.is_empty() => Sketch::unbelieved(fault),
            _ => sketch,
        };
        let member = self.member(cluster);
        if member.sketch.as_ref() == Some(&sketch) {
            return;
        }
        let other_fault = member.sketch.as_ref().map_or("", |known| &known.fault) != sketch.fault;
        let due = match (other_fault, member.sketch_written_ms) {
            (false, Some(written)) => written + SKETCH_MS_MIN,
            _ => now.monotonic_ms,
        };
        if other_fault && !sketch.fault.is_empty() {
            self.tell_of_cluster(now, cluster, true, "CapacityReportInvalid", sketch.fault.clone());
        }
        let is_first = self.member(cluster).sketch.replace(sketch).is_none();
        self.reservations.mark_stale(cluster);
        self.check_later(now);
        if is_first {
            self.check_soon(now);
            self.on_capacity_heard(now, cluster);
        }
        self.clusters_due.mark(cluster, due.max(now.monotonic_ms));
    }

    /// A Cluster came, went or changed; wakes the Applications concerned, and all of them if it came or went.
    pub(super) fn on_cluster(&mut self, now: Now, uid: &Uid) -> bool {
        let Some(stored) = self.index.clusters.get(uid).cloned() else {
            self.brake.forget(uid);
            self.on_capacity_lost(now, uid);
            self.members.remove(uid);
            self.reservations.mark_stale(uid);
            self.outages.remove(uid);
            self.failover.forget(uid);
            self.clusters_due.remove(uid);
            self.lanes.remove(uid);
            self.retries.remove(uid);
            self.refusals.clear(uid);
            self.outbox.forget_cluster(uid);
            return self.fleet.remove(uid);
        };
        let frozen = stored.view.metadata.annotations.contains_key(FROZEN);
        let member = self.members.entry(uid.clone()).or_default();
        // Written once: a person who removes the annotation has decided.
        member.freezes &= !frozen;
        member.liveness.begin(now, &stored.view.status);
        let dropped = self.is_dropped(uid);
        let was_dropped = std::mem::replace(&mut self.member(uid).dropped, dropped);
        if dropped != was_dropped {
            for application in self.index.tenants.get(uid).cloned().unwrap_or_default() {
                self.mark(&application, now.monotonic_ms, true);
            }
        }
        self.clusters_due.mark(uid, now.monotonic_ms);
        // What is heard of it stays as it was heard.
        let known = self.fleet.get(uid).cloned();
        let heard = known.as_ref().map(|known| (known.silent, known.room.clone())).unwrap_or_default();
        let candidate = Candidate { silent: heard.0, room: heard.1, ..Candidate::of(&stored.view) };
        self.fleet.upsert(uid, candidate.clone());
        if known.as_ref().is_some_and(|known| chosen_by(known) != chosen_by(&candidate)) {
            self.settling.note(now.monotonic_ms);
        }
        self.reservations.mark_stale(uid);
        self.on_drill(now, &stored.view);
        self.on_truth(now, uid);
        self.on_failover(now, uid);
        match known {
            Some(known) => self.wake_for_facts(now, uid, &known, &candidate),
            None => return true,
        }
        false
    }

    /// Why a cluster is not ready; `None` if it is.
    fn outage(stored: &StoredCluster, member: &Member) -> Option<Outage> {
        match member.state {
            _ if stored.view.metadata.annotations.contains_key(FROZEN) => Some(Outage::IdentityFrozen),
            State::Awaited => Outage::of(stored.view.status.conditions.get(READY)),
            State::Ready => None,
            State::Degraded => Some(Outage::ApiServerSilent),
            State::Inactive => Some(Outage::AgentInactive),
            State::Stopped | State::Unreachable => Some(Outage::AgentSilent),
        }
    }

    pub(super) fn on_truth(&mut self, now: Now, uid: &Uid) {
        let (Some(stored), Some(member)) = (self.index.clusters.get(uid), self.members.get(uid)) else { return };
        let outage = Self::outage(stored, member);
        if self.outages.insert(uid.clone(), outage) == Some(outage) {
            return;
        }
        let known = self.fleet.get(uid).cloned();
        self.fleet.set_silent(uid, outage.is_some());
        self.check_soon(now);
        if outage.is_some() {
            self.on_capacity_lost(now, uid);
        }
        self.clusters_due.mark(uid, now.monotonic_ms);
        for application in self.index.tenants.get(uid).cloned().unwrap_or_default() {
            // What is to leave may wait for its voice, and so does a rebalance.
            let is_leaving = self.index.placement(&application).is_some_and(|placement| placement.is_leaving());
            let waits = is_leaving || self.is_rebalancing(&application) || self.failover.is_lost(uid);
            self.mark(&application, now.monotonic_ms, waits);
        }
        if let Some((known, heard)) = known.zip(self.fleet.get(uid).cloned()) {
            self.wake_waiting(now, uid, &known, &heard);
        }
    }

    /// What is left in clusters that are to be empty may have changed.
    pub(super) fn tell_of_leaving(&mut self, now: Now) {
        for (uid, cluster) in self.fleet.iter() {
            if cluster.deleting {
                self.clusters_due.mark(uid, now.monotonic_ms);
            } else if cluster.draining {
                self.clusters_due.mark(uid, now.monotonic_ms + TELL_MS);
            }
        }
    }

    /// Whether nothing waits for what runs there: its Cluster is gone, orphans it, or is to be forgotten.
    pub(super) fn is_dropped(&self, uid: &Uid) -> bool {
        let Some(stored) = self.index.clusters.get(uid) else { return true };
        let metadata = &stored.view.metadata;
        let forgotten = metadata.annotations.get(FORGET_ANNOTATION).is_some_and(|of| *of == uid.as_str());
        metadata.deletion_timestamp.is_some()
            && (forgotten || stored.view.spec.deletion_policy == DeletionPolicy::Orphan)
    }

    /// By whose request an Application has to leave a cluster: it is drained, or has a taint that the policies do not
    /// tolerate.
    pub(super) fn eviction(&self, now: Now, stored: &StoredApplication, uid: &Uid) -> Option<Cause<'_>> {
        self.drain(uid).or_else(|| {
            let metadata = &self.index.clusters.get(uid)?.view.metadata;
            let known = (uid, self.fleet.get(uid)?);
            is_evicted(&stored.view.spec, &self.index.profiles, known, now.wall)
                .then(|| cause(metadata, TAINT_AUTHOR_ANNOTATION, TAINT_TRACE_ANNOTATION))
        })
    }

    /// By whose request a cluster is being drained; absent where it is not.
    pub(super) fn drain(&self, uid: &Uid) -> Option<Cause<'_>> {
        let view = &self.index.clusters.get(uid)?.view;
        let metadata = &view.metadata;
        match metadata.deletion_timestamp {
            Some(_) => (!self.is_dropped(uid)).then(|| deletion(metadata)),
            None => view.spec.drain.then(|| cause(metadata, DRAIN_AUTHOR_ANNOTATION, DRAIN_TRACE_ANNOTATION)),
        }
    }

    pub(super) fn settle_clusters(&mut self, now: Now) {
        let due = self.clusters_due.iter().take_while(|(at_ms, _)| *at_ms <= now.monotonic_ms).map(|(_, uid)| uid);
        let due: BTreeSet<Uid> = due.filter(|uid| !self.lanes.contains_key(*uid)).cloned().collect();
        for uid in due {
            self.clusters_due.remove(&uid);
            match self.refusals.until_ms(&uid) {
                until_ms if until_ms > now.monotonic_ms => self.clusters_due.mark(&uid, until_ms),
                _ => self.settle_cluster(now, &uid),
            }
        }
    }

    fn settle_cluster(&mut self, now: Now, uid: &Uid) {
        let Some(stored) = self.index.clusters.get(uid).cloned() else { return };
        let metadata = &stored.view.metadata;
        let ours = metadata.finalizers.iter().any(|finalizer| finalizer == CLUSTER_FINALIZER);
        if metadata.deletion_timestamp.is_some() && ours && !self.index.tenants.contains_key(uid) {
            return self.finish_cluster(now, &stored);
        }
        if self.is_drain_open(&stored.view) {
            self.clusters_due.mark(uid, now.monotonic_ms + TELL_MS);
        }
        let is_answered = self.confirm_removals(now, uid, &stored.view);
        let mut object = stored.object();
        self.settle_drill(now, &stored.view, &mut object);
        let failover = self.settle_incident(now, &stored.view, &mut object);
        let sketched = self.write_status(now, uid, (&stored.view, failover), &mut object);
        if let Some(Member { sketch: Some(sketch), sketch_written_ms: Some(written_ms), .. }) = self.members.get(uid)
            && !sketched
            && differs(stored.view.status.sketch.as_ref(), sketch)
        {
            self.clusters_due.mark(uid, written_ms + SKETCH_MS_MIN);
        }
        if is_answered && let Some(annotations) = object::annotations_mut(&mut object) {
            [CONFIRM_ANNOTATION, CONFIRM_AUTHOR_ANNOTATION].iter().for_each(|key| drop(annotations.remove(*key)));
        }
        if self.members.get(uid).is_some_and(|member| member.freezes)
            && let Some(annotations) = object::annotations_mut(&mut object)
        {
            annotations.entry(FROZEN).or_insert_with(|| now.wall.to_string().into());
        }
        if metadata.deletion_timestamp.is_none() && !ours {
            let mut finalizers = metadata.finalizers.clone();
            finalizers.push(CLUSTER_FINALIZER.to_owned());
            object["metadata"]["finalizers"] = json!(finalizers);
        }
        if object == stored.object() {
            return;
        }
        if let Some(member) = self.members.get_mut(uid)
            && let Some((_, heard)) = member.liveness.heard
        {
            object["status"]["lastBeat"] = json!(heard.to_string());
            if sketched {
                member.sketch_written_ms = Some(now.monotonic_ms);
            }
        }
        self.tell_of_ready(now, uid, &stored.view, &object);
        let key = stored.entry.key.clone();
        let pointer = Transaction {
            compares: vec![unchanged(key.clone(), Some(stored.entry.modified))],
            operations: vec![Operation::Put(key, object::encode(&object))],
        };
        self.begin(uid, Plan { pointer, ..Plan::default() });
    }

    /// Patches what is known into the object; whether the sketch was among it.
    fn write_status(&self, now: Now, uid: &Uid, (view, failover): (&Cluster, Verdict), object: &mut Value) -> bool {
        let Some(member) = self.members.get(uid) else { return false };
        let mut conditions = view.status.conditions.clone();
        let set = |conditions: &mut Conditions, type_: &str, (status, reason, message): (Truth, &str, String)| {
            conditions.set(Condition {
                type_: type_.to_owned(),
                status,
                reason: reason.to_owned(),
                message,
                last_transition_time: now.wall,
                observed_generation: None,
            });
        };
        let known = view.status.conditions.get(READY);
        let ready = match view.metadata.annotations.get(FROZEN) {
            Some(since) => Some((Truth::False, "IdentityFrozen", frozen(&view.metadata.name, since))),
            // An outage is written once, as it was seen first, whichever replica leads.
            None => {
                member.liveness.ready(member.state).filter(|(_, reason, _)| known.is_none_or(|it| it.reason != *reason))
            }
        };
        if let Some(ready) = ready.filter(|_| view.spec.accepted || known.is_some()) {
            set(&mut conditions, READY, ready);
        }
        match self.held_removals(uid) {
            Some(words) => set(&mut conditions, AWAITING_CONFIRMATION, (Truth::True, "TooManyRemovals", words)),
            None => conditions.0.retain(|condition| condition.type_ != AWAITING_CONFIRMATION),
        }
        match self.drained(view) {
            Some(told) => set(&mut conditions, DRAINED, told),
            None => conditions.0.retain(|condition| condition.type_ != DRAINED),
        }
        match failover.phase {
            Some(phase) => {
                set(&mut conditions, FAILED_OVER, (phase.is_failed_over().into(), phase.reason(), failover.message))
            }
            None => conditions.0.retain(|condition| condition.type_ != FAILED_OVER),
        }
        match member.sketch.as_ref().filter(|sketch| !sketch.fault.is_empty()) {
            Some(sketch) => {
                let message = format!("the agent reports an invalid capacity: {}", sketch.fault);
                set(&mut conditions, CAPACITY_KNOWN, (Truth::False, "CapacityReportInvalid", message));
            }
            None => conditions.0.retain(|condition| condition.type_ != CAPACITY_KNOWN),
        }
        match member.facts.as_ref().and_then(|facts| facts.orphans.as_deref()) {
            // An agent that was just started has not counted them yet.
            None => {}
            Some("") => conditions.0.retain(|condition| condition.type_ != ORPHANS),
            Some(found) => {
                let message = format!(
                    "workloads that no Application manages run in this cluster ({found}): place their Applications here again, \
                     or delete the workloads in the cluster"
                );
                set(&mut conditions, ORPHANS, (Truth::True, "NotPlacedHere", message));
            }
        }
        put_if_changed(object, "conditions", &view.status.conditions, &conditions);
        if let Some(facts) = &member.facts {
            put_if_changed(object, "facts", &view.status.facts, facts);
        }
        let may_write = member.sketch_written_ms.is_none_or(|at_ms| now.monotonic_ms >= at_ms + SKETCH_MS_MIN);
        match &member.sketch {
            Some(sketch) if may_write && differs(view.status.sketch.as_ref(), sketch) => {
                object["status"]["sketch"] = stored(sketch);
                true
            }
            _ => false,
        }
    }

    fn tell_of_ready(&mut self, now: Now, uid: &Uid, before: &Cluster, object: &Value) {
        let conditions: Conditions = serde_json::from_value(object["status"]["conditions"].clone()).unwrap_or_default();
        let known = before.status.conditions.get(READY);
        let old = known.map(|condition| condition.status);
        let Some(ready) = conditions.get(READY).filter(|ready| Some(ready.status) != old) else { return };
        match (old, ready.status) {
            (None, Truth::True) => {
                self.tell_of_cluster(now, uid, false, "ClusterJoined", "its agent is connected".into())
            }
            (_, Truth::True) => {
                let was_degraded = known.is_some_and(|known| known.reason == DEGRADED);
                let what = if was_degraded { "its API server responds again" } else { "its agent is heard again" };
                self.tell_of_cluster(now, uid, false, "ClusterReady", what.into())
            }
            (_, Truth::Unknown) => self.tell_of_cluster(now, uid, true, "ClusterSilent", ready.message.clone()),
            (_, Truth::False) => self.tell_of_cluster(now, uid, true, "ClusterNotReady", ready.message.clone()),
        }
    }

    pub(super) fn tell_of_cluster(
        &mut self,
        now: Now,
        uid: &Uid,
        warning: bool,
        reason: &'static str,
        message: String,
    ) {
        let Some(stored) = self.index.clusters.get(uid) else { return };
        let about = About { gvk: CLUSTER.gvk.clone(), name: stored.view.metadata.object_name(), uid: uid.clone() };
        self.note(now, &Note { about, warning, reason: reason.into(), message });
    }
}

/// What to do about a cluster that was cloned.
fn frozen(name: &str, since: impl std::fmt::Display) -> String {
    format!(
        "stop one of the two agents that use the identity of this cluster, then run `hanse cluster unfreeze {name}` \
         (frozen since {since})"
    )
}

/// All by which policies select clusters, and people empty them.
fn chosen_by(cluster: &Candidate) -> impl PartialEq + '_ {
    (&cluster.labels, &cluster.taints, &cluster.properties, cluster.draining)
}

fn put_if_changed<T: PartialEq + serde::Serialize>(object: &mut Value, field: &str, before: &T, after: &T) {
    if before != after {
        object["status"][field] = json!(after);
    }
}

/// The form in which a sketch is stored; its sums alone where all of it would be too large.
fn stored(sketch: &Sketch) -> Value {
    let coarse = json!(measure::coarser(sketch, STORED_SHAPES_MAX));
    match coarse.to_string().len() {
        0..=STORED_SKETCH_BYTES_MAX => coarse,
        _ => {
            let Sketch { sequence, nodes, allocatable, free, .. } = sketch.clone();
            json!(Sketch { sequence, nodes, allocatable, free, ..Sketch::default() })
        }
    }
}

/// Whether a sketch is worth storing over the one that is: by a twentieth of what is allocatable in any resource, other
/// nodes, or other kinds of them. Its sequence is of no account.
fn differs(stored: Option<&Sketch>, fresh: &Sketch) -> bool {
    let Some(stored) = stored else { return true };
    let apart = |one: &Resources, other: &Resources| {
        let part = |name: &String| (stored.allocatable.get(name).max(fresh.allocatable.get(name)) / SKETCH_PART).max(1);
        let far = |name: &String| one.get(name).abs_diff(other.get(name)) >= part(name).unsigned_abs();
        one.0.keys().chain(other.0.keys()).any(far)
    };
    let kinds = |sketch: &Sketch| sketch.shapes.iter().map(|shape| shape.kind.clone()).collect::<BTreeSet<_>>();
    // One with more shapes than are stored has its kinds of nodes summed up.
    let other_kinds = || fresh.shapes.len() <= STORED_SHAPES_MAX && kinds(stored) != kinds(fresh);
    (stored.nodes, &stored.labels, &stored.fault) != (fresh.nodes, &fresh.labels, &fresh.fault)
        || apart(&stored.free, &fresh.free)
        || apart(&stored.allocatable, &fresh.allocatable)
        || other_kinds()
}
