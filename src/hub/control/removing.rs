//! Removals from clusters: at whose request components leave, what rule 14 has to judge, and its confirmation.

use std::collections::BTreeSet;

use super::{
    Controller,
    applications::{Matter, cause},
    brake::Losses,
    draining::TELL_MS,
    hearing::CAPACITY_MS,
    index::StoredApplication,
};
use crate::{
    flow::{rollout::Course, schedule::Solution, transition::leaves_wholly},
    kinds::{
        application::{AUTHOR_ANNOTATION, TRACE_ANNOTATION},
        cluster::{CONFIRM_ANNOTATION, CONFIRM_AUTHOR_ANNOTATION},
    },
    model::{
        Cluster, Now, Uid,
        placement::{AllowedRemovals, Row},
        work::FAILBACK_AUTHOR,
    },
};

impl Controller {
    /// Removals that a user asked for, and those that rule 14 has to judge because no request named them. What a drain or a
    /// taint removes is in neither.
    ///
    /// This is the only place where a request ends: when the component is to stay after all. As long as `settles`, that is
    /// not known.
    pub(super) fn removals(
        &self,
        now: Now,
        matter: &Matter<'_>,
        course: &Course,
        solution: &Solution,
        settles: bool,
    ) -> (AllowedRemovals, Losses) {
        let (mut allowed, mut losses) = (AllowedRemovals::new(), Losses::new());
        let (problem, metadata) = (&matter.problem, &matter.stored.view.metadata);
        let Some(previous) = problem.previous.as_deref() else { return (allowed, losses) };
        let editor = cause(metadata, AUTHOR_ANNOTATION, TRACE_ANNOTATION).author;
        let editor = Some(editor).filter(|_| previous.spec() != course.spec());
        let has_other_policies = problem.last.as_ref().is_none_or(|last| last.policies != problem.policies);
        let is_known = |name: &String| course.revision.components.iter().any(|known| known.name == *name);
        let ending = problem.ending();
        let is_emptied =
            |cluster: &Uid| !self.is_present(cluster) || self.eviction(now, matter.stored, cluster).is_some();
        for Row { cluster, components, .. } in previous.rows.iter().filter(|row| !is_emptied(&row.cluster)) {
            for (component, share) in components.iter().filter(|(name, _)| is_known(name)) {
                let leaves = leaves_wholly(solution, cluster, component);
                let is_excluded = solution.excluded.get(cluster).is_some_and(|excluded| excluded.contains(component));
                let confirmed = self.brake.confirmed(&metadata.uid, cluster, component);
                let known = confirmed.or_else(|| previous.allowed.get(cluster)?.get(component));
                let known = known.filter(|author| *author != FAILBACK_AUTHOR);
                let known = known.filter(|_| leaves || is_excluded || settles).map(String::as_str);
                // All that it had there stood in for a cluster that counts again. What has no replicas goes with the rest.
                let stood_in = ending.get(cluster).is_some_and(|ending| match share.replicas {
                    Some(had) => ending.get(component).is_some_and(|replicas| *replicas >= had),
                    None => true,
                });
                let comes_home = leaves && !is_excluded && stood_in;
                let known = known.or(comes_home.then_some(FAILBACK_AUTHOR));
                let off_by = problem.failover.state.off.get(cluster).filter(|_| leaves);
                let known = known.or(off_by.map(String::as_str));
                // A new image is no request to leave a cluster that has lost its label.
                let asked = editor.filter(|_| if is_excluded { has_other_policies } else { leaves });
                match known.or(asked) {
                    Some(author) => {
                        let here = allowed.entry(cluster.clone()).or_default();
                        here.insert(component.clone(), author.to_owned());
                    }
                    None if leaves => drop(losses.entry(cluster.clone()).or_default().insert(component.clone())),
                    None => {}
                }
            }
        }
        (allowed, losses)
    }

    /// Adds removals that were judged and do not wait, if they are the decision of another scheduler: its user asked for
    /// them.
    pub(super) fn allow_bound(&self, stored: &StoredApplication, allowed: &mut AllowedRemovals, losses: Losses) {
        let metadata = &stored.view.metadata;
        let binding = self.index.bindings.get(&metadata.uid).filter(|_| stored.view.spec.other_scheduler().is_some());
        let Some(binding) = binding.filter(|binding| binding.generation == metadata.generation) else { return };
        for (cluster, components) in losses.into_iter().filter(|(cluster, _)| !self.brake.holds(cluster, &metadata.uid))
        {
            let components = components.into_iter().map(|name| (name, binding.author.clone()));
            allowed.entry(cluster).or_default().extend(components);
        }
    }

    /// What removals from a cluster wait for a confirmation.
    pub(super) fn held_removals(&self, uid: &Uid) -> Option<String> {
        let name = &self.index.clusters.get(uid)?.view.metadata.name;
        let works = self.index.tenants.get(uid).map_or(0, BTreeSet::len);
        let name_of = |uid: &Uid| Some(self.index.applications.get(uid)?.view.metadata.object_name().to_string());
        self.brake.words(uid, name, works, name_of)
    }

    /// Carries out a user's request to confirm removals from a cluster. Returns whether it is answered: then it is deleted,
    /// so that it never applies to later removals.
    pub(super) fn confirm_removals(&mut self, now: Now, uid: &Uid, view: &Cluster) -> bool {
        let annotation = |key: &str| view.metadata.annotations.get(key);
        let Some((digest, author)) = annotation(CONFIRM_ANNOTATION).zip(annotation(CONFIRM_AUTHOR_ANNOTATION)) else {
            return false;
        };
        if let Some(applications) = self.brake.confirm(uid, digest, author) {
            applications.iter().for_each(|application| self.mark(application, now.monotonic_ms, true));
            return true;
        }
        // A new leader does not know yet what waits.
        let is_undecided = |application: &Uid| {
            let due = self.due.get(application).filter(|due| due.decide);
            due.is_some_and(|due| due.at_ms <= now.monotonic_ms + CAPACITY_MS)
        };
        if self.index.tenants.get(uid).is_some_and(|tenants| tenants.iter().any(is_undecided)) {
            self.clusters_due.mark(uid, now.monotonic_ms + TELL_MS);
            return false;
        }
        if self.held_removals(uid).is_some() {
            let message = "other removals wait by now: the condition AwaitingConfirmation lists them".to_owned();
            self.tell_of_cluster(now, uid, true, "NotConfirmed", message);
        }
        true
    }
}
