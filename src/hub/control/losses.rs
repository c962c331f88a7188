//! Losses: what the controller knows about lost clusters, as inputs of [`crate::flow::failover`], and the events about its
//! decisions.

use std::collections::BTreeMap;

use super::{Controller, index::StoredApplication};
use crate::{
    flow::{
        eligibility::policies::is_evicted,
        failover::{ClusterState, Evidence, assess, countdown::Countdown, fence, is_said_off},
        rollup,
        schedule::Problem,
    },
    kinds::cluster::{FAILOVER_ANNOTATION, FAILOVER_AUTHOR_ANNOTATION},
    model::{Application, Now, Placement, Uid},
};

impl Controller {
    /// Adds to the inputs of a decision which clusters are lost, and what users have requested about them.
    pub(super) fn with_losses(&self, now: Now, application: &Application, mut problem: Problem) -> Problem {
        if problem.failover_policy().fencing.is_some() {
            let old = self.index.clusters.keys().filter(|cluster| self.lacks_fencing(cluster));
            problem.failover.without_fencing = old.cloned().collect();
        }
        let is_to_be_left = |cluster: &Uid| {
            let is_evicted = |known| is_evicted(&application.spec, &self.index.profiles, (cluster, known), now.wall);
            self.fleet.get(cluster).is_some_and(|known| known.draining || is_evicted(known))
        };
        let evidence = Evidence {
            application,
            fleet: &self.fleet,
            grace_ms: self.settings.grace_ms,
            is_any_lost: self.failover.is_any_lost(),
            state_of: &|cluster| self.cluster_state(now, cluster),
            off_by: &|cluster| self.off_by(cluster),
            is_to_be_left: &is_to_be_left,
        };
        let mut problem = assess(problem, &evidence);
        problem.failover.is_drill =
            problem.lost.iter().all(|(cluster, loss)| !loss.is_silent() || self.is_drilled(cluster));
        problem.failover.preferred = self.stand_ins.of_namespace(&application.metadata.namespace, problem.lost.keys());
        problem
    }

    /// For the clusters of a placement that are not ready.
    pub(super) fn countdowns(&self, now: Now, placement: Option<&Placement>) -> BTreeMap<Uid, Countdown> {
        let countdown = |cluster: &Uid| {
            self.outages.get(cluster)?.as_ref()?;
            Some((cluster.clone(), Countdown::of(&self.watched(now, &self.index.clusters.get(cluster)?.view)?)))
        };
        placement.into_iter().flat_map(|placement| &placement.rows).filter_map(|row| countdown(&row.cluster)).collect()
    }

    /// Whether the facts that the agent of a cluster sent last do not announce fencing.
    fn lacks_fencing(&self, cluster: &Uid) -> bool {
        let heard = self.members.get(cluster).and_then(|member| member.facts.as_ref());
        let stored = self.index.clusters.get(cluster).map(|stored| &stored.view.status.facts);
        heard.or(stored).is_some_and(|facts| !facts.system_uid.is_empty() && !facts.fencing)
    }

    /// An agent announces fencing for the first time: Applications with fenced components may have waited for that.
    pub(super) fn wake_fenced(&mut self, now: Now) {
        let placements = self.index.placements.iter().map(|(_, stored)| &stored.placement);
        let fenced = placements.filter(|placement| !placement.failover.fences.is_empty());
        let fenced: Vec<Uid> = fenced.map(|placement| placement.application_uid.clone()).collect();
        for application in &fenced {
            self.mark(application, now.monotonic_ms, true);
        }
    }

    fn cluster_state(&self, now: Now, cluster: &Uid) -> ClusterState {
        let view = self.index.clusters.get(cluster).map(|stored| &stored.view);
        let Some(view) = view.filter(|view| view.metadata.deletion_timestamp.is_none()) else {
            return ClusterState::Deleted;
        };
        let Some(watched) = self.failover.is_lost(cluster).then(|| self.watched(now, view)).flatten() else {
            return ClusterState::Counts;
        };
        let (patience_ms, is_confirmed) =
            (watched.patience_ms(), view.metadata.annotations.contains_key(FAILOVER_ANNOTATION));
        watched.lost_ms().map_or(ClusterState::Returning, |for_ms| ClusterState::Lost {
            for_ms,
            patience_ms,
            is_confirmed,
        })
    }

    /// The user who said during this silence of a cluster that it is off. A cluster in a drill is not.
    fn off_by(&self, cluster: &Uid) -> Option<String> {
        let view = &self.index.clusters.get(cluster)?.view;
        let annotation = |key: &str| view.metadata.annotations.get(key);
        let is_off = is_said_off(view) && !self.members.get(cluster)?.is_heard();
        (is_off && !self.is_drilled(cluster))
            .then(|| annotation(FAILOVER_AUTHOR_ANNOTATION).map_or("a user", String::as_str).to_owned())
    }

    /// Events about answers to requests, about fences, and about what `mode: Observe` would do.
    pub(super) fn tell_of_failover_state(
        &mut self,
        now: Now,
        stored: &StoredApplication,
        previous: &Placement,
        next: &Placement,
    ) {
        for words in next.failover.observed.iter().filter(|words| !previous.failover.observed.contains(words)) {
            self.tell(now, stored, true, rollup::WOULD_FAIL_OVER, words.clone());
        }
        for (request, answer) in &next.failover.answers {
            if previous.failover.answers.get(request) != Some(answer) {
                let reason = if answer.accepted { "RequestAccepted" } else { "RequestRefused" };
                self.tell(now, stored, !answer.accepted, reason, answer.message.clone());
            }
        }
        for (cluster, author) in next.failover.off.iter().filter(|(uid, _)| !previous.failover.off.contains_key(uid)) {
            let name = rollup::name_of(previous, cluster);
            self.tell(now, stored, true, "ClusterOff", format!("{author} said that {name} is off"));
        }
        let [before, after] = [previous, next].map(|placement| fence::waiting(placement, &self.outages));
        if let Some(words) = after.filter(|words| Some(words) != before.as_ref()) {
            self.tell(now, stored, false, rollup::WAITING_FOR_FENCE, words);
        }
    }
}
