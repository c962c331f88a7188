//! Rollouts: the facts for [`rollout::steer`], and the Applications that wait for other rollouts.

use std::{cell::OnceCell, collections::BTreeSet, sync::Arc};

use serde_json::Value;

use super::{
    Controller,
    index::{Index, StoredApplication},
    revisions::Snapshot,
};
use crate::{
    flow::{
        rollout::{self, Content, Course, Facts, Footprint, Forecast, History, Load},
        schedule::Solution,
    },
    model::{
        Application, Now, Placement, Policy, Uid,
        application::ApplicationSpec,
        revision::Revision,
        rollout::{PAUSE_LABEL, Phase, RolloutPolicy, is_paused},
    },
};

/// Before queued rollouts look for a slot that became free, for each one that is queued: all of them look.
const PACE_MS_PER_QUEUED: u64 = 2;

#[derive(Default)]
pub struct Rollouts {
    load: Load,
    queued: BTreeSet<Uid>,
    /// A slot became free since the queued rollouts were last woken.
    has_freed: bool,
}

/// What to place for an Application.
pub struct Courses {
    pub newest: Course,
    /// The course without the last edit, if the placement was decided before it.
    pub last: Option<Course>,
}

impl Courses {
    /// The course of a solution's shares: while an edit waits for a user's confirmation, the one without it.
    pub fn decided(&self, solution: &Solution) -> &Course {
        self.last.as_ref().filter(|_| !solution.unconfirmed.is_empty()).unwrap_or(&self.newest)
    }
}

/// The stored revisions of an Application, and the newest one, which may not be stored.
struct Revisions<'a> {
    index: &'a Index,
    application: &'a Uid,
    newest: &'a Snapshot,
    content: OnceCell<Content>,
}

impl History for Revisions<'_> {
    fn revision(&self, name: &str) -> Option<&Arc<Revision>> {
        let stored = || Some(&self.index.snapshot(self.application, name)?.revision);
        (name == self.newest.name).then_some(&self.newest.revision).or_else(stored)
    }

    fn content(&self, name: &str) -> Option<&Content> {
        let revision = self.revision(name)?;
        Some(match self.index.snapshot(self.application, name) {
            Some(stored) => stored.content.get_or_init(|| Content::of(revision, |blob| self.index.blobs.get(blob))),
            None => self.content.get_or_init(|| Content::of(revision, |blob| self.newest.blobs.get(blob).cloned())),
        })
    }

    fn policies(&self, name: &str) -> Option<Vec<Policy>> {
        let application = self.index.blobs.get(&self.revision(name)?.application_blob)?;
        let mut application: Value = serde_json::from_slice(&application).ok()?;
        let ApplicationSpec { policies, .. } = serde_json::from_value(application["spec"].take()).ok()?;
        Some(policies)
    }
}

impl Controller {
    pub(super) fn courses(
        &self,
        now: Now,
        application: &Application,
        newest: &Snapshot,
        previous: Option<&Arc<Placement>>,
    ) -> Courses {
        let uid = previous.map_or(&application.metadata.uid, |previous| &previous.application_uid);
        let history = Revisions { index: &self.index, application: uid, newest, content: OnceCell::new() };
        let facts = Facts {
            now: now.wall,
            grace_ms: self.settings.grace_ms,
            application,
            newest: (&newest.name, &newest.revision),
            policies: &application.spec.policies,
            history: &history,
            previous,
            reports: &self.index.reports_of(uid),
            fleet: &self.fleet,
            settings: &self.index.rollout_settings,
            load: &self.rollouts.load,
            heard: &|cluster| {
                self.members.get(cluster).filter(|member| member.sketch.is_some())?.liveness.last_session()
            },
            is_given_up: &|object| self.is_given_up(application, object),
            is_taken_over: &|object| self.is_taken_over(application, object),
            approval: &|number, wave| {
                self.index
                    .approvals
                    .of(uid)
                    .find_map(|(_, _, request)| rollout::approval::decision(request, number, wave))
            },
            reading: &|number, gate| self.reading(now, uid, number, gate),
        };
        let last = || {
            let name = Some(previous?.spec()).filter(|name| *name != newest.name)?;
            let (revision, policies) = history.revision(name).zip(history.policies(name))?;
            Some(rollout::steer(&Facts { newest: (name, revision), policies: &policies, ..facts }))
        };
        Courses { newest: rollout::steer(&facts), last: last() }
    }

    /// How an edit, rendered as `newest`, would reach the clusters on this course.
    pub(super) fn forecast(
        &self,
        edit: &Application,
        newest: &Snapshot,
        previous: &Placement,
        course: &Course,
    ) -> Option<Forecast> {
        let application = &previous.application_uid;
        let mut metadata = edit.metadata.clone();
        metadata.uid = application.clone();
        // A label that the manifest does not have stays when the manifest is applied.
        if previous.rollout.paused {
            metadata.labels.entry(PAUSE_LABEL.into()).or_insert_with(|| "true".into());
        }
        if let Some((published, _)) = self.index.published(&metadata, newest.revision.spec_digest) {
            return (published.spec != edit.spec).then(|| Forecast::held(is_paused(&metadata)));
        }
        let history = Revisions { index: &self.index, application, newest, content: OnceCell::new() };
        let policy = RolloutPolicy::of(&course.policies, &self.index.rollout_settings.defaults);
        rollout::forecast(&history, (previous, course), &policy, self.settings.grace_ms)
    }

    /// The Application as of its newest revision, while a rollout is active: an edit that cannot be rendered must not stop the
    /// way back.
    pub(super) fn as_last_rendered(&self, stored: &StoredApplication) -> Option<(StoredApplication, Snapshot)> {
        let application = &stored.view.metadata.uid;
        self.index.placement(application)?.rollout.active()?;
        let newest = Snapshot::stored(self.index.newest(application)?);
        let history = Revisions { index: &self.index, application, newest: &newest, content: OnceCell::new() };
        let mut stored = stored.clone();
        Arc::make_mut(&mut stored.view).spec.policies = history.policies(&newest.name)?;
        Some((stored, newest))
    }

    /// Notes what the rollout of an Application occupies, by the placement that is stored or being written.
    pub(super) fn note_rollout(&mut self, application: &Uid) {
        let placement = self.placement(application).filter(|_| self.index.applications.contains_key(application));
        let footprint = placement.as_ref().map(|placement| Footprint::of(placement, &self.fleet));
        self.rollouts.has_freed |= self.rollouts.load.set(application, footprint.unwrap_or_default());
        let placement = placement.filter(|placement| !placement.rollout.paused);
        let phase = placement.as_ref().and_then(|placement| Some(placement.rollout.under_way()?.phase));
        match phase {
            Some(Phase::Queued) => self.rollouts.queued.insert(application.clone()),
            _ => self.rollouts.queued.remove(application),
        };
    }

    pub(super) fn wake_queued_rollouts(&mut self, now: Now) {
        if std::mem::take(&mut self.rollouts.has_freed) {
            let at_ms = now.monotonic_ms + PACE_MS_PER_QUEUED * self.rollouts.queued.len() as u64;
            for application in self.rollouts.queued.clone() {
                self.mark(&application, at_ms, true);
            }
        }
    }
}
