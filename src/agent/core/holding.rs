//! One work that the ledger holds, and what is known of its objects.
//!
//! Owns: what has to happen next to each object, in which order. Must never: let a removal begin before what may take the
//! place of the object is written, unless the member refuses that as long as the object is there; or look at an object on
//! which nothing happened.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::json;

use super::{
    agenda::{Agenda, Place, REMOVALS},
    pace::Jitter,
    replacing::Replacing,
    runs::Runs,
    tracked::{Obstacle, ObstacleKind, PASSING_FAILURES, TrackedObject},
    transfer::{self, Released},
};
use crate::{
    agent::{
        cluster::{Edit, OWNER_LABEL, Rejection},
        ledger::{Entry, Made},
    },
    flow::{
        cron,
        diff::{self, Action, Cause, Known, Refusal, Remembered, Seen},
        observe::{self, Pods, Standing},
    },
    model::{
        Digest, GroupVersionKind, Now, ObjectRef, Report, Timestamp, Uid, Work,
        report::{Notice, ObjectState, Refused},
        text::named,
        work::{Manifest, Removal, holds_data, holds_objects},
    },
    wire::limits::NOTICES_MAX,
};

/// A pause is looked at again this often, because nobody tells when the annotation of a namespace goes.
const PAUSE_LOOK_MS: u64 = 30_000;
const HELD: &str =
    "too many objects would be removed within ten minutes that no request named: the removal waits for confirmation";

#[derive(Debug, Clone)]
pub struct Holding {
    pub work: Arc<Work>,
    /// Everything that the work names, by manifest or by removal.
    pub objects: BTreeMap<ObjectRef, TrackedObject>,
    pub made: BTreeMap<ObjectRef, Made>,
    pub removed: BTreeSet<ObjectRef>,
    pub held: bool,
    /// A newer offer that could not be taken.
    pub refused: Option<Refused>,
    /// Of objects that run to an end.
    pub runs: Runs,
    pub agenda: Agenda,
    /// A removal is done since the ledger was told last.
    pub is_changed: bool,
    /// Something waits for a pause to end: the namespace is worth a look.
    pub is_paused: bool,
    /// The pause of the namespace, as it was when objects were looked at last.
    paused: Option<Timestamp>,
    /// Objects that other works name too.
    pub(super) shared: BTreeSet<ObjectRef>,
    pub(super) released: Released,
    /// A hub may yet tell of another Application that lists what is to be removed.
    pub(super) has_hub: bool,
    /// Removals that go before a new object is there.
    pub(super) first: BTreeSet<ObjectRef>,
    /// Objects that wait for another one of this work, by that one.
    pub(super) waiting: BTreeMap<ObjectRef, BTreeSet<ObjectRef>>,
    pub(super) replacing: Replacing,
    /// A removal waits for an object that is not written yet.
    is_held_back: bool,
    /// A removal may name the object of a manifest: in another version, or a cluster-scoped one with another namespace.
    has_aliases: bool,
    notices: Vec<Notice>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    Look,
    Apply(Cause),
    Delete(Uid),
    /// A CronJob that is to be removed: the Jobs that run end first.
    Suspend(Uid),
    /// A change that is no apply: the object stays.
    Patch(Uid, Edit),
    /// A manifest's object that cannot be changed: deleted here, and made anew when it is gone.
    Replace(Uid),
    /// Whether the member would take the object in the place of one of these old ones.
    AskInPlace(Vec<ObjectRef>),
    /// What taking it over would change.
    Compare,
}

/// What one look at an object comes to.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// It stands as its work says.
    is_settled: bool,
    pub(super) step: Option<Step>,
    wake_at_ms: Option<u64>,
}

impl Outcome {
    fn step(step: Step) -> Self {
        Self { step: Some(step), ..Self::default() }
    }

    pub(super) fn wait(at_ms: u64) -> Self {
        Self { wake_at_ms: Some(at_ms), ..Self::default() }
    }
}

fn kind_and_name(object: &ObjectRef) -> [&str; 3] {
    [&object.gvk.group, &object.gvk.kind, &object.name.name]
}

impl Holding {
    pub fn from_entry(entry: Entry) -> Self {
        let mut holding = Self {
            objects: BTreeMap::new(),
            made: entry.made.into_iter().map(|made| (made.object.clone(), made)).collect(),
            removed: entry.removed.into_iter().collect(),
            held: entry.held,
            refused: None,
            runs: Runs::new(entry.runs),
            work: entry.work,
            agenda: Agenda::default(),
            is_changed: false,
            is_paused: false,
            paused: None,
            shared: BTreeSet::new(),
            released: Released::new(),
            has_hub: false,
            first: BTreeSet::new(),
            waiting: BTreeMap::new(),
            replacing: Replacing::default(),
            is_held_back: false,
            has_aliases: false,
            notices: Vec::new(),
        };
        holding.track();
        holding
    }

    /// The entry of a newer work, keeping what is known of the objects of this one.
    pub fn entry_for(previous: Option<&Self>, work: Arc<Work>, held: bool) -> Entry {
        let mut made = previous.map(|previous| previous.made.clone()).unwrap_or_default();
        let now = 1 + made.values().map(|made| made.since).max().unwrap_or(0);
        let was_listed = |object: &ObjectRef| {
            previous.and_then(|previous| previous.objects.get(object)).map(|tracked| tracked.manifest.is_some())
        };
        for manifest in &work.manifests {
            let object = manifest.object.clone();
            let line = Made { object, uid: None, result: None, projection: None, component: String::new(), since: now };
            let line = made.entry(manifest.object.clone()).or_insert(line);
            line.component.clone_from(&manifest.component);
            if was_listed(&manifest.object) != Some(true) {
                line.since = now;
            }
        }
        let listed: BTreeSet<&ObjectRef> = work.manifests.iter().map(|manifest| &manifest.object).collect();
        for Removal { object, .. } in work.removals.iter().filter(|removal| !listed.contains(&removal.object)) {
            if was_listed(object) != Some(false) {
                made.entry(object.clone()).and_modify(|line| line.since = now);
            }
        }
        let runs = previous.map_or_else(|| work.runs.clone(), |previous| previous.runs.all());
        Entry { work, made: made.into_values().collect(), removed: Vec::new(), held, runs }
    }

    /// The newer work is durable: it takes this one's place.
    pub fn replace(&mut self, entry: &Entry) {
        if self.work.is_paused() {
            self.objects.values_mut().for_each(|object| object.clear(ObstacleKind::Paused));
        }
        self.work = entry.work.clone();
        for made in &entry.made {
            let line = self.made.entry(made.object.clone()).or_insert_with(|| made.clone());
            line.component.clone_from(&made.component);
            line.since = made.since;
        }
        self.removed.clear();
        self.held = entry.held;
        self.refused = None;
        self.first.clear();
        self.notices.clear();
        self.track();
    }

    /// Finds the place of everything that the work names. All of it is looked at once; what has another manifest than
    /// before is tried at once.
    fn track(&mut self) {
        let (work, mut known) = (self.work.clone(), std::mem::take(&mut self.objects));
        self.replacing = Replacing::of(&work.manifests, &work.removals);
        self.agenda = Agenda::default();
        let mut moved = |object: &ObjectRef| {
            let known = known.remove(object).unwrap_or_default();
            TrackedObject { manifest: None, removal: None, ..known }
        };
        for (index, manifest) in work.manifests.iter().enumerate() {
            let object = self.objects.entry(manifest.object.clone()).or_insert_with(|| moved(&manifest.object));
            if object.manifest.is_none() {
                let place = Place::of_manifest(&manifest.object.gvk, index);
                object.manifest = Some(place);
                object.ordered_ms = None;
                if object.wanted.replace(manifest.result) != Some(manifest.result) {
                    object.accept();
                }
                self.agenda.open(place);
            }
        }
        let listed: BTreeSet<_> = work.manifests.iter().map(|manifest| kind_and_name(&manifest.object)).collect();
        self.has_aliases = work.removals.iter().any(|removal| listed.contains(&kind_and_name(&removal.object)));
        for (index, removal) in work.removals.iter().enumerate() {
            let object = self.objects.entry(removal.object.clone()).or_insert_with(|| moved(&removal.object));
            if object.manifest.is_none() && object.wanted.take().is_some() {
                object.accept();
            }
            if object.removal.is_none() {
                let place = Place::of_removal(index);
                object.removal = Some(place);
                if !self.removed.contains(&removal.object) {
                    self.agenda.open(place);
                }
            }
        }
    }

    pub fn entry(&self) -> Entry {
        Entry {
            work: self.work.clone(),
            made: self.made.values().cloned().collect(),
            removed: self.removed.iter().cloned().collect(),
            held: self.held,
            runs: self.runs.all(),
        }
    }

    pub fn manifest_of(&self, object: &ObjectRef) -> Option<&Manifest> {
        self.work.manifests.get(self.objects.get(object)?.manifest?.index)
    }

    /// Whether its last removal is done and nothing that was made is left but data, which a component that moves leaves
    /// behind. A work that merely lists nothing is not finished: what it made still runs.
    pub fn is_finished(&self) -> bool {
        let is_left_behind = self.made.keys().all(|object| holds_data(&object.gvk));
        self.work.is_removal() && !self.agenda.has_removals_left() && is_left_behind
    }

    /// Something happened to this object: it is looked at in the next turn.
    pub fn touch(&mut self, object: &ObjectRef) {
        if let Some(object) = self.objects.get(object) {
            object.manifest.iter().chain(&object.removal).for_each(|place| self.agenda.touch(*place));
        }
    }

    /// A write has to wait until the namespace may be written to.
    pub fn park(&mut self, object: &ObjectRef) {
        if let Some(object) = self.objects.get(object) {
            object.manifest.iter().chain(&object.removal).for_each(|place| self.agenda.park(*place));
        }
    }

    /// The removal of an object is looked at again at this time.
    pub fn postpone_removal(&mut self, object: &ObjectRef, at_ms: u64) {
        if let Some(place) = self.objects.get(object).and_then(|object| object.removal) {
            self.agenda.wait(at_ms, place);
        }
    }

    /// What the member refused, or left unanswered, is tried again at once.
    pub fn end_pauses(&mut self) {
        self.objects.values_mut().for_each(|object| object.retry.clear());
        self.agenda.touch_open();
    }

    pub fn set_pause(&mut self, paused: Option<Timestamp>) {
        if std::mem::replace(&mut self.paused, paused) != paused {
            self.agenda.touch_open();
        }
    }

    /// What may happen next, in the order that [`super::order`] gives; removals may not begin at all unless `may_remove`.
    /// `is_synced` tells the kinds whose watch has begun, so that what the ledger wrote and the watch does not show is
    /// worth a look.
    pub fn next(
        &mut self,
        now: Now,
        is_synced: impl Fn(&GroupVersionKind) -> bool,
        pods: impl Fn(&ObjectRef) -> Pods,
        may_remove: bool,
        jitter: &mut Jitter,
    ) -> Option<(ObjectRef, Step)> {
        let work = self.work.clone();
        while let Some(place) = self.agenda.next(now.monotonic_ms, may_remove && !self.held) {
            let (object, outcome) = if place.stage < REMOVALS {
                let Some(manifest) = work.manifests.get(place.index) else { continue };
                let written = self.made.get(&manifest.object).and_then(|made| made.result) == Some(manifest.result);
                let may_look = !written || is_synced(&manifest.object.gvk);
                let action = self.manifest_action(manifest, now.wall);
                let known = self.objects.get(&manifest.object).map_or(&Known::Nothing, |object| &object.known);
                let action = cron::manifest(known, action);
                let (action, learnt) = self.runs.action(&manifest.object, known, action);
                self.is_changed |= learnt;
                let mut outcome = self.take(now, &manifest.object, action, may_look, jitter);
                self.release_waiting(&manifest.object);
                if outcome.step.is_none() && !work.is_paused() {
                    outcome.step = self.suspects(&manifest.object).map(Step::AskInPlace);
                }
                if outcome.is_settled && std::mem::take(&mut self.is_held_back) {
                    self.agenda.touch_removals();
                }
                (&manifest.object, outcome)
            } else {
                let Some(removal) = work.removals.get(place.index) else { continue };
                if !self.agenda.is_open(place) {
                    continue;
                }
                let Some(action) = self.removal_action(removal, now.wall) else { continue };
                self.tell_of_schedule(removal, &action);
                let due = self.delete_at(now, removal);
                let waits = match due {
                    _ if work.is_paused() || !matches!(action, Action::Delete(_) | Action::Suspend(_)) => None,
                    None => Some(Outcome::default()),
                    Some(at) if at > now.monotonic_ms => Some(Outcome::wait(at)),
                    Some(_) => self.stay(now.monotonic_ms, removal, &pods),
                };
                let outcome = match waits {
                    Some(outcome) => outcome,
                    None => self.take(now, &removal.object, action, true, jitter),
                };
                (&removal.object, outcome)
            };
            self.agenda.settle(place, outcome.is_settled, self.is_answered(object));
            if let Some(at) = outcome.wake_at_ms {
                self.agenda.wait(at, place);
            }
            if let Some(step) = outcome.step {
                return Some((object.clone(), step));
            }
        }
        None
    }

    fn manifest_action(&self, manifest: &Manifest, now: Timestamp) -> Action {
        let object = &manifest.object;
        let known = self.objects.get(object).map_or(&Known::Nothing, |object| &object.known);
        let (application, result) = (&self.work.application_uid, manifest.result);
        // Written whatever was written before, as if it were ours already.
        let taken_over = |seen: &Seen| {
            let taken = Known::Present(Seen { owner: Some(application.clone()), ..seen.clone() });
            diff::manifest(application, result, None, &taken, self.paused, now)
        };
        if let Known::Present(seen) = known
            && seen.owner.is_some()
            && seen.owner.as_ref() == self.released.get(object)
        {
            return taken_over(seen);
        }
        let action = diff::manifest(application, result, self.remembered(object), known, self.paused, now);
        let adopts = self.objects.get(object).is_some_and(|object| object.adopts);
        match (action, known) {
            (Action::Refuse(Refusal::NotOurs), Known::Present(seen)) if adopts => match taken_over(seen) {
                Action::Apply(_) => Action::Apply(Cause::Adopted),
                other => other,
            },
            (action, _) => action,
        }
    }

    /// `None` while a call on it is under way, an apply of an older generation perhaps: nobody can say that it is gone.
    fn removal_action(&self, removal: &Removal, now: Timestamp) -> Option<Action> {
        let object = self.objects.get(&removal.object).filter(|object| !object.busy)?;
        // What the work lists it does not remove, whatever else it says and under whichever reference.
        let is_listed =
            |manifest: &Manifest| match (&object.known, self.objects.get(&manifest.object).map(|listed| &listed.known))
            {
                (Known::Present(one), Some(Known::Present(other))) if one.uid == other.uid => true,
                _ => manifest.object.is_same(&removal.object),
            };
        if object.manifest.is_some() || self.has_aliases && self.work.manifests.iter().any(is_listed) {
            return Some(Action::Done);
        }
        let remembered = self.remembered(&removal.object);
        let action = diff::removal(&self.work.application_uid, removal, remembered, &object.known, self.paused, now);
        match action {
            Action::Look => Some(self.unreadable(object, removal).unwrap_or(action)),
            action if self.work.orphans() => Some(action),
            action => Some(cron::removal(removal, &object.known, action, now)),
        }
    }

    fn tell_of_schedule(&mut self, removal: &Removal, action: &Action) {
        let known = self.objects.get(&removal.object).map(|object| &object.known);
        let gap = known.filter(|_| matches!(action, Action::Delete(_))).and_then(|known| cron::gap(removal, known));
        if let Some(message) = gap {
            self.notice(Notice { reason: "CronJobMoved".into(), message });
        }
    }

    /// What to do about a removal whose object the agent may not read, or whose kind the member does not serve: what was
    /// written is deleted by its uid, and of what was never written nothing is there.
    fn unreadable(&self, tracked: &TrackedObject, removal: &Removal) -> Option<Action> {
        let obstacle = tracked.obstacle.as_ref().filter(|_| tracked.retry.failures >= PASSING_FAILURES)?;
        let made = self.made.get(&removal.object).and_then(|made| made.uid.clone());
        match (obstacle.reason.as_str(), made.or_else(|| removal.uid.clone())) {
            ("Forbidden", Some(uid)) => Some(Action::Delete(uid)),
            ("Forbidden", None) | ("KindUnknown", _) => Some(Action::Done),
            _ => None,
        }
    }

    /// When an object may be deleted; `None` while what may take its place is not written.
    fn delete_at(&mut self, now: Now, removal: &Removal) -> Option<u64> {
        let tracked = self.objects.get_mut(&removal.object)?;
        let since_ms = *tracked.ordered_ms.get_or_insert(now.monotonic_ms);
        if self.is_awaited(&removal.object) {
            self.is_held_back = true;
            return None;
        }
        Some(since_ms + transfer::patience_ms(removal, self.has_hub))
    }

    /// Whether the member, or ownership, has said something of it, or it was written and is only being repaired.
    fn is_answered(&self, object: &ObjectRef) -> bool {
        let Some(tracked) = self.objects.get(object) else { return true };
        let written = self.made.get(object).and_then(|made| made.result);
        let is_going = matches!(&tracked.known, Known::Present(seen) if seen.terminating);
        let was_written = written.is_some() && written == tracked.wanted;
        !tracked.busy && (was_written || is_going || tracked.obstacle.is_some())
    }

    /// Notes what people should know of this generation.
    pub(super) fn notice(&mut self, notice: Notice) {
        if self.notices.len() < NOTICES_MAX && !self.notices.contains(&notice) {
            self.notices.push(notice);
        }
    }

    fn remembered(&self, object: &ObjectRef) -> Option<Remembered<'_>> {
        let made = self.made.get(object)?;
        Some(Remembered { uid: made.uid.as_ref(), result: made.result, projection: made.projection })
    }

    fn take(&mut self, now: Now, object: &ObjectRef, action: Action, may_look: bool, jitter: &mut Jitter) -> Outcome {
        let Some(tracked) = self.objects.get_mut(object).filter(|tracked| !tracked.busy) else {
            return Outcome::default();
        };
        let paused = |message| Obstacle { kind: ObstacleKind::Paused, reason: "Paused".into(), message };
        match action {
            Action::Apply(_) | Action::Delete(_) | Action::Replace(_) | Action::Suspend(_) | Action::Resume(_)
                if self.work.is_paused() =>
            {
                tracked.obstacle = Some(paused("is not written until the pause of the Application ends".into()));
                return Outcome::default();
            }
            Action::Nothing => {
                tracked.accept();
                return Outcome { is_settled: true, ..Outcome::default() };
            }
            Action::Done => {
                if tracked.manifest.is_none() {
                    self.made.remove(object);
                }
                self.removed.insert(object.clone());
                self.is_changed = true;
                self.make_way(object);
                return Outcome { is_settled: true, ..Outcome::default() };
            }
            Action::Paused(until) => {
                let left = until.millis().saturating_sub(now.wall.millis()).max(0) as u64;
                let message = format!("writes are paused in the member until {until}");
                tracked.obstacle = Some(paused(message));
                self.is_paused = true;
                return Outcome::wait(now.monotonic_ms + left.min(PAUSE_LOOK_MS));
            }
            Action::AwaitJobs(jobs) if jobs.is_empty() => {
                return Outcome::wait(now.monotonic_ms + 1_000 * cron::SETTLE_SECONDS.unsigned_abs());
            }
            Action::AwaitJobs(jobs) => {
                let message = format!("is suspended and waits for the end of its Jobs: {}", named(&jobs));
                tracked.obstacle = Some(Obstacle { kind: ObstacleKind::Waits, reason: "JobsRunning".into(), message });
                return Outcome::default();
            }
            Action::Delete(_) => {
                tracked.clear(ObstacleKind::Ownership);
                tracked.clear(ObstacleKind::Waits);
            }
            Action::Refuse(_) | Action::Look => {}
            // What stood in the way is gone, or is ours.
            _ => tracked.clear(ObstacleKind::Ownership),
        }
        tracked.clear(ObstacleKind::Paused);
        if tracked.retry.not_before_ms > now.monotonic_ms {
            return Outcome::wait(tracked.retry.not_before_ms);
        }
        match action {
            Action::Look if may_look => Outcome::step(Step::Look),
            Action::Apply(Cause::Drift | Cause::Missing) if tracked.repairs.not_before_ms() > now.monotonic_ms => {
                Outcome::wait(tracked.repairs.not_before_ms())
            }
            Action::Apply(cause) => Outcome::step(Step::Apply(cause)),
            // A CronJob that was suspended because it was to leave goes on before it is let go.
            Action::Delete(uid) if self.work.orphans() || holds_objects(&object.gvk) => {
                Outcome::step(match cron::is_leaving(&tracked.known) {
                    true => Step::Patch(uid, Edit::Overlay(cron::stay())),
                    false => Step::Patch(uid, Edit::Merge(json!({"metadata": {"labels": {OWNER_LABEL: null}}}))),
                })
            }
            Action::Suspend(uid) if tracked.manifest.is_some() => {
                Outcome::step(Step::Patch(uid, Edit::Overlay(cron::leave(now.wall))))
            }
            Action::Suspend(uid) => Outcome::step(Step::Suspend(uid)),
            Action::Resume(uid) => Outcome::step(Step::Patch(uid, Edit::Overlay(cron::stay()))),
            Action::Delete(uid) => Outcome::step(Step::Delete(uid)),
            Action::Replace(uid) => Outcome::step(Step::Replace(uid)),
            Action::Refuse(refusal) => {
                let is_known = tracked.is_hindered_by(ObstacleKind::Ownership);
                let report = tracked.comparison.as_ref().filter(|_| refusal == Refusal::NotOurs);
                let report = report.map(|report| format!(". {report}")).unwrap_or_default();
                let (reason, message) = (refusal.reason().to_owned(), format!("{refusal}{report}"));
                tracked.obstacle = Some(Obstacle { kind: ObstacleKind::Ownership, reason, message });
                tracked.retry.fail(now.monotonic_ms, jitter);
                // It is looked at again now and then, because nobody tells when a foreign object goes.
                let step = match refusal {
                    Refusal::NotOurs if tracked.comparison.is_none() => Some(Step::Compare),
                    _ => is_known.then_some(Step::Look),
                };
                Outcome { step, ..Outcome::wait(tracked.retry.not_before_ms) }
            }
            Action::Look
            | Action::AwaitGone
            | Action::AwaitJobs(_)
            | Action::Nothing
            | Action::Done
            | Action::Paused(_) => Outcome::default(),
        }
    }

    /// What stands in the way of every write to the namespace stands in the way of each that is due.
    pub fn namespace_obstacle(&mut self, rejection: &Rejection) {
        let work = self.work.clone();
        for manifest in &work.manifests {
            if self.state(&manifest.object, manifest.result) != ObjectState::Applied
                && let Some(object) = self.objects.get_mut(&manifest.object)
            {
                object.obstacle = Some(Obstacle::rejected(rejection));
            }
        }
    }

    pub fn report(&self, pods: impl Fn(&ObjectRef) -> Pods) -> Report {
        let manifests = self.work.manifests.iter().map(|manifest| {
            let state = self.state(&manifest.object, manifest.result);
            self.standing(&manifest.object, &manifest.component, state, pods(&manifest.object))
        });
        let removals = self.work.removals.iter().filter(|removal| !self.removed.contains(&removal.object));
        let removals = removals.map(|removal| {
            let mut standing = self.standing(&removal.object, "", ObjectState::Removing, Pods::default());
            if self.held {
                standing.obstacle = Some(("Held", HELD));
            }
            standing
        });
        let standings: Vec<Standing<'_>> = manifests.chain(removals).collect();
        let removed: Vec<ObjectRef> = self.removed.iter().cloned().collect();
        let report = observe::report(&self.work, &standings, &removed, self.refused.clone());
        Report { runs: self.runs.told(), notices: self.notices.clone(), ..report }.fitted()
    }

    pub(super) fn standing<'a>(
        &'a self,
        object: &'a ObjectRef,
        component: &'a str,
        state: ObjectState,
        pods: Pods,
    ) -> Standing<'a> {
        let tracked = self.objects.get(object);
        let obstacle = tracked.and_then(|tracked| tracked.obstacle.as_ref());
        // What was seen last of a Job that is deleted after its end says that it is being deleted.
        let is_there =
            tracked.is_some_and(|tracked| matches!(&tracked.known, Known::Present(seen) if !seen.terminating));
        let (live, run) = (tracked.and_then(|tracked| tracked.observed.as_ref()), self.runs.observed(object));
        let uid = match tracked.map(|tracked| &tracked.known) {
            Some(Known::Present(seen)) => Some(&seen.uid),
            _ => self.made.get(object).and_then(|made| made.uid.as_ref()),
        };
        Standing {
            object,
            component,
            uid,
            state,
            obstacle: obstacle.map(|obstacle| (obstacle.reason.as_str(), obstacle.message.as_str())),
            observed: if is_there && !self.runs.is_elsewhere(object) { live.or(run) } else { run.or(live) },
            pods,
        }
    }

    pub(super) fn state(&self, object: &ObjectRef, result: Digest) -> ObjectState {
        let Some(tracked) = self.objects.get(object) else { return ObjectState::Pending };
        match &tracked.obstacle {
            Some(obstacle) if obstacle.kind == ObstacleKind::Paused => return ObjectState::Paused,
            Some(_) => return ObjectState::Refused,
            None if self.runs.observed(object).is_some() => return ObjectState::Applied,
            None => {}
        }
        let made = self.made.get(object).filter(|made| made.result == Some(result) && made.projection.is_some());
        match (made, &tracked.known) {
            // After a restart the ledger's word stands until the watch says otherwise.
            (Some(_), Known::Nothing) => ObjectState::Applied,
            (Some(made), Known::Present(seen)) if seen.projection == made.projection && !seen.terminating => {
                ObjectState::Applied
            }
            _ => ObjectState::Pending,
        }
    }
}
