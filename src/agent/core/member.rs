//! The core towards the member: turns, calls and what is seen.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    Answer, Call, Core, Effect, Link, Wrote, brake,
    holding::{Holding, Step},
    order::may_run_pods,
    tracked::TrackedObject,
};
use crate::{
    agent::{
        capacity::scalers::{Target, is_target},
        cluster::{
            Capacity, Deletion, Edit, Live, NamespaceFacts, OWNER_LABEL, PAUSED_UNTIL, Propagation, RUN, Rejection,
        },
        ledger::{Made, Write},
    },
    flow::{
        adopt,
        cron::{self, Cron},
        diff::{self, Cause, Known, Seen},
        render::APPLICATION_LABEL,
    },
    model::{Digest, GroupVersionKind, Now, ObjectName, ObjectRef, Timestamp, Uid, report::Notice},
};

/// How long a namespace counts as looked at.
const NAMESPACE_FRESH_MS: u64 = 30_000;

/// How the turn of a work ended.
enum Turn {
    /// It had all it could use.
    Ended,
    AwaitsCall,
    AwaitsBudget,
}

/// A call that is under way.
#[derive(Debug)]
pub(super) enum Doing {
    Namespace(String),
    /// A step of a preflight.
    Preflight,
    Look {
        application: Uid,
        object: ObjectRef,
    },
    Apply {
        application: Uid,
        object: ObjectRef,
        result: Digest,
        written: Box<Value>,
        cause: Cause,
    },
    Delete {
        application: Uid,
        object: ObjectRef,
    },
    /// Whether the member would take a new object in the place of an old one.
    Ask {
        application: Uid,
        new: ObjectRef,
        old: ObjectRef,
    },
    /// What taking the object over would change.
    Compare {
        application: Uid,
        object: ObjectRef,
    },
}

impl Core {
    /// Gives every work that is ready its turn, as far as calls and the budget reach.
    pub(super) fn act(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.budget_at_ms = None;
        if !self.may_act() {
            // Nothing is lost: facts, or a welcome, make every work ready again.
            self.ready.clear();
            return;
        }
        self.brake.forget_old(now.monotonic_ms);
        while self.calls.len() < self.config.calls_max {
            let Some(application) = self.ready.pop() else { return };
            // What did not come to its end goes on after the others: a large work holds up no small one.
            match self.turn(now, &application, effects) {
                Turn::Ended => {}
                Turn::AwaitsCall => self.ready.push(application),
                Turn::AwaitsBudget => return self.ready.push(application),
            }
        }
    }

    /// Carries out what the work can do now, object by object.
    fn turn(&mut self, now: Now, application: &Uid, effects: &mut Vec<Effect>) -> Turn {
        let may_remove = !matches!(&self.link, Link::Open(standing) if standing.foreign);
        let (released, has_hub) = (self.released_to(application), self.has_hub());
        let Some(holding) = self.works.get_mut(application) else { return Turn::Ended };
        (holding.released, holding.has_hub) = (released, has_hub);
        let namespace = holding.work.application.namespace.clone();
        let facts = self.namespaces.get(&namespace).and_then(|known| known.facts.as_ref());
        holding.set_pause(diff::paused_until(facts.and_then(|facts| facts.paused_until.as_deref())));
        if holding.agenda.has_parked()
            && self.has_namespace(now, application, &namespace, effects)
            && let Some(holding) = self.works.get_mut(application)
        {
            holding.agenda.unpark();
        }
        let turn = self.steps(now, application, &namespace, may_remove, effects);
        let Some(holding) = self.works.get_mut(application) else { return turn };
        let is_changed = std::mem::take(&mut holding.is_changed);
        let is_paused = std::mem::take(&mut holding.is_paused);
        if let Some(at) = holding.agenda.wake_at() {
            self.timers.insert((at, application.clone()));
        }
        if is_changed {
            self.unsaved(now, application);
        }
        if is_paused {
            self.has_namespace(now, application, &namespace, effects);
        }
        self.mark(now, application, is_changed);
        turn
    }

    fn steps(
        &mut self,
        now: Now,
        application: &Uid,
        namespace: &str,
        may_remove: bool,
        effects: &mut Vec<Effect>,
    ) -> Turn {
        while self.calls.len() < self.config.calls_max {
            let Some(holding) = self.works.get_mut(application) else { return Turn::Ended };
            let is_synced = |gvk: &GroupVersionKind| self.watches.get(gvk) == Some(&true);
            let pods = |object: &ObjectRef| self.capacity.pods_of(object, None);
            let next = holding.next(now, is_synced, pods, may_remove, &mut self.jitter);
            let Some((object, step)) = next else { return Turn::Ended };
            // Rule 5: the component may have started in another cluster while the hub was not heard.
            let is_fenced_off =
                matches!(step, Step::Apply(_)) && holding.work.is_fenced() && !self.is_current(application);
            if step != Step::Look {
                if is_fenced_off || !self.has_namespace(now, application, namespace, effects) {
                    self.with_holding(application, |holding| holding.park(&object));
                    continue;
                }
                if let Err(at) = self.budget.take(now.monotonic_ms) {
                    self.budget_at_ms = Some(at);
                    self.with_holding(application, |holding| holding.touch(&object));
                    return Turn::AwaitsBudget;
                }
            }
            let is_removal = matches!(step, Step::Delete(_) | Step::Suspend(_));
            if is_removal && !self.may_remove(now, application, &object, effects) {
                continue;
            }
            match step {
                Step::Look => self.look(application, object, effects),
                Step::Apply(cause) => self.apply(now, application, object, cause, effects),
                Step::Delete(uid) | Step::Replace(uid) => self.delete(application, object, uid, effects),
                Step::Suspend(uid) => {
                    self.patch(application, object, uid, Edit::Overlay(cron::leave(now.wall)), effects)
                }
                Step::Patch(uid, edit) => self.patch(application, object, uid, edit, effects),
                Step::AskInPlace(suspects) => self.ask_in_place(application, &object, suspects, effects),
                Step::Compare => self.compare(application, object, effects),
            }
        }
        Turn::AwaitsCall
    }

    fn with_holding(&mut self, application: &Uid, change: impl FnOnce(&mut Holding)) {
        if let Some(holding) = self.works.get_mut(application) {
            change(holding);
        }
    }

    fn tracked(&mut self, application: &Uid, object: &ObjectRef) -> Option<&mut TrackedObject> {
        self.works.get_mut(application)?.objects.get_mut(object)
    }

    /// Whether the namespace was looked at lately and may be written to; otherwise it is looked at, and its works are
    /// made ready again by the answer.
    fn has_namespace(&mut self, now: Now, application: &Uid, name: &str, effects: &mut Vec<Effect>) -> bool {
        let namespace = self.namespaces.entry(name.to_owned()).or_default();
        if namespace.facts.is_some() && namespace.fresh_until_ms > now.monotonic_ms {
            return true;
        }
        if namespace.busy {
            return false;
        }
        if namespace.retry.not_before_ms > now.monotonic_ms {
            self.timers.insert((namespace.retry.not_before_ms, application.clone()));
            return false;
        }
        namespace.busy = true;
        self.call(Doing::Namespace(name.to_owned()), Call::EnsureNamespace(name.to_owned()), effects);
        false
    }

    pub(super) fn call(&mut self, doing: Doing, call: Call, effects: &mut Vec<Effect>) {
        let id = self.next_id();
        self.calls.insert(id, doing);
        effects.push(Effect::Call { id, call });
    }

    fn look(&mut self, application: &Uid, object: ObjectRef, effects: &mut Vec<Effect>) {
        self.set_busy(application, &object);
        let doing = Doing::Look { application: application.clone(), object: object.clone() };
        self.call(doing, Call::Get(object), effects);
    }

    fn apply(&mut self, now: Now, application: &Uid, object: ObjectRef, cause: Cause, effects: &mut Vec<Effect>) {
        let Some(holding) = self.works.get(application) else { return };
        let Some(manifest) = holding.manifest_of(&object) else { return };
        let (namespace, result) = (holding.work.application.namespace.clone(), manifest.result);
        let written = self.blobs.manifest(manifest);
        let written = match written {
            Ok(value) => {
                let prepared = holding.runs.marked(&object, diff::prepared(value, OWNER_LABEL, application));
                let tracked = holding.objects.get(&object);
                match tracked.and_then(|tracked| Some((tracked.replicas()?, tracked.version))) {
                    Some((live, version)) if self.capacity.scalers.scales(&object) == Some(true) => {
                        // Taking over writes twice, so the version is another by then.
                        let version = if cause == Cause::Adopted { 0 } else { version };
                        diff::with_live_replicas(prepared, live, cause, version)
                    }
                    // Deleted meanwhile, it must not begin again by this.
                    _ if holding.runs.has(&object) => {
                        diff::of_this_very(prepared, tracked.map_or(&Known::Nothing, |tracked| &tracked.known))
                    }
                    _ => prepared,
                }
            }
            // It was proved when it was taken; only a broken memory ends here.
            Err(refused) => {
                let rejection = Rejection { reason: refused.reason, message: refused.message };
                return self.reject(now, application, &object, &rejection);
            }
        };
        if self.waits_for_others(now, application, &object, &written) {
            return;
        }
        self.set_busy(application, &object);
        let doing = Doing::Apply {
            application: application.clone(),
            object,
            result,
            written: Box::new(written.clone()),
            cause,
        };
        let call = match cause {
            Cause::Adopted => Call::Adopt { namespace, object: written },
            Cause::Missing | Cause::Changed | Cause::Drift => Call::Apply { namespace, object: written },
        };
        self.call(doing, call, effects);
    }

    fn delete(&mut self, application: &Uid, object: ObjectRef, uid: Uid, effects: &mut Vec<Effect>) {
        let Some(holding) = self.works.get(application) else { return };
        let namespace = holding.work.application.namespace.clone();
        // Neither a Job that is made anew nor the next copy of a fenced component may run beside the old pods.
        let is_job = object.gvk.group == "batch" && object.gvk.kind == "Job";
        let awaits_pods = is_job || holding.work.is_fenced() && may_run_pods(&object.gvk);
        let propagation = if awaits_pods { Propagation::Foreground } else { Propagation::Background };
        self.set_busy(application, &object);
        let doing = Doing::Delete { application: application.clone(), object: object.clone() };
        self.call(doing, Call::Delete { namespace, object, uid, propagation }, effects);
    }

    /// Whether a removal may begin: not where another Application lists the object, or too much that nobody named would go
    /// (rule 14).
    fn may_remove(&mut self, now: Now, application: &Uid, object: &ObjectRef, effects: &mut Vec<Effect>) -> bool {
        if let Some(taker) = self.wanted_by(application, object) {
            self.leave_to(now, application, object, &taker);
            return false;
        }
        let Some(holding) = self.works.get(application) else { return false };
        if let Err(at_ms) = self.failback.admit(&holding.work, self.works.len(), now.monotonic_ms) {
            self.with_holding(application, |holding| holding.postpone_removal(object, at_ms));
            return false;
        }
        if brake::removes_unnamed(&holding.work) {
            if self.is_braked(now, application) {
                if let Some(holding) = self.works.get_mut(application) {
                    holding.held = true;
                }
                self.unsaved(now, application);
                self.mark(now, application, true);
                return false;
            }
            self.brake.ran(application, now.monotonic_ms);
            self.session.unnamed_removals.retain(|_, at| at.plus_seconds(600) > now.wall);
            // Once per work is enough: the brake counts works.
            if self.session.unnamed_removals.insert(application.clone(), now.wall).is_none() {
                self.write(vec![Write::Session(self.session.clone())], Wrote::Session, effects);
            }
        }
        true
    }

    /// Answered with the object as it is then: what follows is decided from that.
    fn patch(&mut self, application: &Uid, object: ObjectRef, uid: Uid, edit: Edit, effects: &mut Vec<Effect>) {
        let Some(holding) = self.works.get(application) else { return };
        let namespace = holding.work.application.namespace.clone();
        self.set_busy(application, &object);
        let doing = Doing::Look { application: application.clone(), object: object.clone() };
        self.call(doing, Call::Patch { namespace, object, uid, edit }, effects);
    }

    fn is_braked(&self, now: Now, application: &Uid) -> bool {
        let waits = |holding: &Holding| {
            !holding.held && holding.agenda.has_removals_left() && brake::removes_unnamed(&holding.work)
        };
        let waiting = self.works.iter().filter(|(_, holding)| waits(holding)).map(|(application, _)| application);
        let held = self.works.iter().filter(|(_, holding)| holding.held).map(|(application, _)| application);
        // What is held already counts: otherwise the last ones of a large set would slip through.
        let touched: BTreeSet<&Uid> = waiting.chain(held).chain([application]).collect();
        self.brake.holds(&touched, self.works.len(), now.monotonic_ms)
    }

    fn set_busy(&mut self, application: &Uid, object: &ObjectRef) {
        if let Some(tracked) = self.tracked(application, object) {
            tracked.busy = true;
        }
    }

    fn reject(&mut self, now: Now, application: &Uid, object: &ObjectRef, rejection: &Rejection) {
        if let Some(holding) = self.works.get_mut(application)
            && let Some(tracked) = holding.objects.get_mut(object)
        {
            tracked.reject(rejection, now.monotonic_ms, &mut self.jitter);
            holding.advise(object);
            holding.touch(object);
        }
        self.mark(now, application, true);
    }

    pub(super) fn answered(&mut self, now: Now, id: u64, answer: Answer) {
        let Some(doing) = self.calls.remove(&id) else { return };
        match (doing, answer) {
            (Doing::Preflight, answer) => {
                if let Some(checking) = &mut self.checking {
                    checking.answered(now, answer);
                }
            }
            (Doing::Namespace(name), Answer::Namespace(result)) => self.namespace_answered(now, &name, result),
            (Doing::Look { application, object }, Answer::Got(result)) => {
                self.idle(&application, &object);
                match result {
                    Ok(live) => self.see(now, &application, &object, live.as_ref(), true),
                    Err(rejection) => self.reject(now, &application, &object, &rejection),
                }
            }
            (Doing::Apply { application, object, result, written, cause }, Answer::Applied(answer)) => {
                self.idle(&application, &object);
                match answer {
                    Ok(live) => self.applied(now, &application, &object, result, &written, cause, &live),
                    Err(rejection) => {
                        if let Some(tracked) = self.tracked(&application, &object) {
                            tracked.doubt(&rejection);
                        }
                        self.doubt_namespace(&application, &rejection);
                        self.reject(now, &application, &object, &rejection);
                    }
                }
            }
            (Doing::Delete { application, object }, Answer::Deleted(result)) => {
                self.idle(&application, &object);
                match result {
                    Ok(Deletion::Gone) => self.see(now, &application, &object, None, true),
                    Ok(Deletion::Pending) => self.going(&application, &object),
                    Err(rejection) => self.reject(now, &application, &object, &rejection),
                }
            }
            (Doing::Ask { application, new, old }, Answer::DryRun(result)) => {
                self.asked(now, &application, &new, &old, result.is_ok());
            }
            (Doing::Compare { application, object }, Answer::Compared(result)) => {
                self.compared(now, &application, &object, result);
            }
            // An answer of another kind than the call: a broken shell. The object is looked at again.
            (Doing::Namespace(name), _) => {
                self.namespaces.remove(&name);
            }
            (Doing::Ask { application, .. } | Doing::Compare { application, .. }, _) => self.get_ready(&application),
            (Doing::Look { application, object }, _)
            | (Doing::Apply { application, object, .. }, _)
            | (Doing::Delete { application, object }, _) => self.idle(&application, &object),
        }
    }

    /// A namespace that was deleted is made again.
    fn doubt_namespace(&mut self, application: &Uid, rejection: &Rejection) {
        let namespace = self.works.get(application).map(|holding| &holding.work.application.namespace);
        let known = namespace.and_then(|namespace| self.namespaces.get_mut(namespace));
        if let Some(known) = known.filter(|_| rejection.reason == "NotFound" || rejection.reason == "Forbidden") {
            known.fresh_until_ms = 0;
        }
    }

    fn idle(&mut self, application: &Uid, object: &ObjectRef) {
        if let Some(tracked) = self.tracked(application, object) {
            tracked.busy = false;
        }
        self.look_again(application, object);
    }

    /// Something happened to the object: its work gets a turn.
    fn look_again(&mut self, application: &Uid, object: &ObjectRef) {
        self.with_holding(application, |holding| holding.touch(object));
        self.get_ready(application);
    }

    fn namespace_answered(&mut self, now: Now, name: &str, result: Result<NamespaceFacts, Rejection>) {
        let namespace = self.namespaces.entry(name.to_owned()).or_default();
        namespace.busy = false;
        let rejected = match result {
            Ok(facts) => {
                namespace.facts = Some(facts);
                namespace.fresh_until_ms = now.monotonic_ms + NAMESPACE_FRESH_MS;
                namespace.retry.clear();
                None
            }
            Err(rejection) => {
                namespace.facts = None;
                namespace.retry.reject(&rejection, now.monotonic_ms, &mut self.jitter);
                Some(rejection)
            }
        };
        let mut touched = Vec::new();
        for (application, holding) in &mut self.works {
            if holding.work.application.namespace == name {
                rejected.iter().for_each(|rejection| holding.namespace_obstacle(rejection));
                touched.push(application.clone());
            }
        }
        for application in touched {
            self.get_ready(&application);
            self.mark(now, &application, rejected.is_some());
        }
    }

    #[allow(clippy::too_many_arguments, reason = "the parts of one answered call")]
    fn applied(
        &mut self,
        now: Now,
        application: &Uid,
        object: &ObjectRef,
        result: Digest,
        written: &Value,
        cause: Cause,
        live: &Value,
    ) {
        let projection = self.projection(application, object, written.clone(), live);
        if let Some(holding) = self.works.get_mut(application) {
            let made = Made {
                object: object.clone(),
                uid: Some(uid_of(live)),
                result: Some(result),
                projection: Some(projection),
                component: holding.manifest_of(object).map(|manifest| manifest.component.clone()).unwrap_or_default(),
                since: holding.made.get(object).map_or(0, |made| made.since),
            };
            holding.made.insert(object.clone(), made);
            holding.runs.see(object, live, run_of(live), true);
            if cause == Cause::Adopted {
                let message = format!("{object} ran in the cluster already and belongs to the Application now");
                holding.notice(Notice { reason: "Adopted".into(), message });
            }
            if let Some(tracked) = holding.objects.get_mut(object) {
                tracked.accept();
                if matches!(cause, Cause::Missing | Cause::Drift) {
                    tracked.repairs.done(now.monotonic_ms, &mut self.jitter);
                }
                // The watch may have told of a later state already.
                let version = version_of(live);
                if version == 0 || version >= tracked.version {
                    tracked.version = version;
                    tracked.known = Known::Present(Seen { projection: Some(projection), ..seen(live) });
                    tracked.observe(live);
                }
            }
        }
        self.unsaved(now, application);
        self.mark(now, application, true);
        // An Application that it was taken from learns so at once.
        for (other, known) in self.names.naming(object).into_iter().filter(|(other, _)| other != application) {
            self.see(now, &other, &known, Some(live), false);
        }
    }

    fn going(&mut self, application: &Uid, object: &ObjectRef) {
        if let Some(Known::Present(seen)) = self.tracked(application, object).map(|tracked| &mut tracked.known) {
            seen.terminating = true;
        }
    }

    /// Takes in how an object stands; `None` is known to be absent. `fresh`: it was asked for just now.
    fn see(&mut self, now: Now, application: &Uid, object: &ObjectRef, live: Option<&Value>, fresh: bool) {
        let Some(holding) = self.works.get(application) else { return };
        let version = live.map_or(0, version_of);
        if !fresh && version != 0 && holding.objects.get(object).is_some_and(|tracked| tracked.has_seen(version)) {
            // The watch tells of our own write, or of what is older than that.
            return;
        }
        let written =
            holding.manifest_of(object).zip(live).and_then(|(manifest, _)| self.blobs.manifest(manifest).ok());
        let adopts = written.as_ref().is_some_and(diff::adopts);
        let projection = written.zip(live).map(|(written, live)| {
            let written = holding.runs.marked(object, diff::prepared(written, OWNER_LABEL, application));
            self.projection(application, object, written, live)
        });
        let seen = live.map(|live| Seen { projection, ..self.seen(now, application, live) });
        let Some(tracked) = self.tracked(application, object) else { return };
        match live {
            None => {
                tracked.known = Known::Absent;
                tracked.observed = None;
                tracked.version = 0;
            }
            Some(live) => {
                if version != 0 && version < tracked.version {
                    return;
                }
                if version != tracked.version {
                    tracked.comparison = None;
                }
                tracked.version = version;
                tracked.adopts = adopts;
                tracked.known = Known::Present(seen.unwrap_or_default());
                tracked.observe(live);
            }
        }
        let learnt = live.is_some_and(|live| self.see_run(now, application, object, live));
        self.look_again(application, object);
        self.mark(now, application, fresh || learnt);
    }

    /// Whether a live object says something new of its run.
    fn see_run(&mut self, now: Now, application: &Uid, object: &ObjectRef, live: &Value) -> bool {
        let Some(holding) = self.works.get_mut(application).filter(|holding| holding.runs.has(object)) else {
            return false;
        };
        let made = holding.made.get(object).and_then(|made| made.result);
        let is_as_written = made.is_some() && made == holding.manifest_of(object).map(|manifest| manifest.result);
        let is_ours = text(live, "labels", OWNER_LABEL) == Some(application.as_str());
        let learnt = is_ours && holding.runs.see(object, live, run_of(live), is_as_written);
        if learnt {
            self.unsaved(now, application);
        }
        learnt
    }

    /// What stands at our fields of an object. Replicas that the member scales are not ours; until its autoscalers are
    /// known they are not where all is as it was written without them.
    fn projection(&self, application: &Uid, object: &ObjectRef, written: Value, live: &Value) -> Digest {
        let digest = |written: &Value| Digest::of_json(&diff::projection(written, live));
        let scaled = self.capacity.scalers.scales(object);
        if scaled == Some(false) || diff::replicas(&written).is_none() {
            return digest(&written);
        }
        let with = digest(&written);
        let without = digest(&diff::without_replicas(written));
        let made = self.works.get(application).and_then(|holding| holding.made.get(object));
        let remembered = made.and_then(|made| made.projection);
        if scaled == Some(true) || remembered == Some(without) { without } else { with }
    }

    /// The watch no longer shows it: it may be gone, or only without our label. It has to be looked at.
    fn lose_sight(&mut self, now: Now, application: &Uid, object: &ObjectRef) {
        let Some(tracked) = self.tracked(application, object) else { return };
        if matches!(tracked.known, Known::Present(_)) {
            tracked.known = Known::Nothing;
            tracked.version = 0;
            self.mark(now, application, false);
        }
        self.look_again(application, object);
    }

    pub(super) fn live(&mut self, now: Now, gvk: &GroupVersionKind, live: Live) {
        if !self.watches.contains_key(gvk) {
            return;
        }
        self.orphans.see(now, gvk, &live);
        match live {
            Live::Applied(object) => self.take_live(now, &object),
            Live::Deleted(object) => {
                for (application, known) in self.names.naming(&object) {
                    if self.works.get_mut(&application).is_some_and(|holding| holding.runs.deleted(&known)) {
                        self.unsaved(now, &application);
                    }
                    self.lose_sight(now, &application, &known);
                }
            }
            Live::Reset(objects) => {
                self.watches.insert(gvk.clone(), true);
                let listed: BTreeSet<ObjectRef> = objects.iter().filter_map(ObjectRef::of).collect();
                objects.iter().for_each(|object| self.take_live(now, object));
                let known: Vec<(Uid, ObjectRef)> = self.names.of_kind(gvk).cloned().collect();
                for (application, object) in known {
                    let anywhere = ObjectRef { name: ObjectName::new("", &object.name.name), ..object.clone() };
                    if listed.contains(&object) || listed.contains(&anywhere) {
                        // It may have waited for this list alone, and nothing in it may be news.
                        self.look_again(&application, &object);
                    } else {
                        self.lose_sight(now, &application, &object);
                    }
                }
            }
        }
    }

    fn take_live(&mut self, now: Now, live: &Value) {
        let Some(object) = ObjectRef::of(live) else { return };
        for (application, known) in self.names.naming(&object) {
            self.see(now, &application, &known, Some(live), false);
        }
    }

    pub(super) fn capacity(&mut self, now: Now, change: Capacity) {
        let touched = self.capacity.apply(change);
        if touched.room {
            self.sketch_changed(now);
        }
        if !touched.scaled.is_empty() {
            self.scaling_changed(now, &touched.scaled);
        }
        for workload in touched.workloads {
            for (application, _) in self.names.naming(&workload) {
                self.mark(now, &application, false);
            }
        }
    }

    /// What of these workloads is ours to compare is another question now: they are looked at again.
    fn scaling_changed(&mut self, now: Now, targets: &BTreeSet<Target>) {
        let of_work = |(application, holding): (&Uid, &Holding)| -> Vec<(Uid, ObjectRef)> {
            let scaled = holding.objects.keys().filter(|object| is_target(object, targets));
            scaled.map(|object| (application.clone(), object.clone())).collect()
        };
        let scaled: Vec<(Uid, ObjectRef)> = self.works.iter().flat_map(of_work).collect();
        for (application, object) in scaled {
            self.lose_sight(now, &application, &object);
        }
    }
}

pub(super) fn seen(live: &Value) -> Seen {
    let owner = text(live, "labels", OWNER_LABEL).map(Uid::from);
    Seen {
        uid: uid_of(live),
        manager: if owner.is_none() { adopt::manager(live) } else { None },
        owner_name: text(live, "labels", APPLICATION_LABEL).map(str::to_owned),
        owner,
        projection: None,
        terminating: live.pointer("/metadata/deletionTimestamp").is_some(),
        paused_until: pause_of(live),
        run: run_of(live),
        cron: Cron::of(live).map(Box::new),
    }
}

fn run_of(live: &Value) -> Option<Digest> {
    text(live, "annotations", RUN)?.parse().ok()
}

fn pause_of(live: &Value) -> Option<Timestamp> {
    diff::paused_until(text(live, "annotations", PAUSED_UNTIL))
}

pub(super) fn text<'a>(live: &'a Value, map: &str, key: &str) -> Option<&'a str> {
    live.get("metadata")?.get(map)?.get(key)?.as_str()
}

fn uid_of(live: &Value) -> Uid {
    Uid::from(live.pointer("/metadata/uid").and_then(Value::as_str).unwrap_or_default())
}

/// Resource versions are decimal and grow (KEP-5504); zero where one is not.
fn version_of(live: &Value) -> u64 {
    let version = live.pointer("/metadata/resourceVersion").and_then(Value::as_str);
    version.and_then(|text| text.parse().ok()).unwrap_or(0)
}
