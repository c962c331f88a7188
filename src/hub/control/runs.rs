//! Runs: how the controller treats objects that run to completion. Once they have ended they need no room and no
//! replacement, and they only start again if their manifest runs something else.

use std::{
    borrow::Cow,
    cell::{LazyCell, OnceCell},
    collections::BTreeMap,
    sync::Arc,
};

use super::{
    Controller,
    index::{Index, StoredApplication},
};
use crate::{
    flow::{eligibility::policies::Policies, runs, schedule::Solution},
    model::{
        Digest, Now, ObjectRef, Placement, Policy, Report, Uid,
        object::Metadata,
        placement::Row,
        revision::{RenderedComponent, Revision},
        run::Run,
    },
};

/// The other Applications of a namespace, read when their runs are first asked for.
pub struct Neighbours<'a> {
    index: &'a Index,
    application: &'a Metadata,
    ended: OnceCell<BTreeMap<(Uid, ObjectRef, Digest), Run>>,
}

impl<'a> Neighbours<'a> {
    pub fn new(index: &'a Index, application: &'a Metadata) -> Self {
        Self { index, application, ended: OnceCell::new() }
    }

    fn read(&self) -> BTreeMap<(Uid, ObjectRef, Digest), Run> {
        let others = self.index.in_namespace(&self.application.namespace).filter(|uid| **uid != self.application.uid);
        let mut ended = BTreeMap::new();
        for other in others {
            let Some(placement) = self.index.placement(other) else { continue };
            let reports = self.index.reports_of(other);
            let runs = placement.rows.iter().flat_map(|row| {
                let runs = runs::known(row, reports.get(&row.cluster).map(Arc::as_ref));
                runs.into_iter().map(move |run| (row.cluster.clone(), run))
            });
            let past = placement.past_runs.iter().map(|past| (past.cluster.clone(), past.run.clone()));
            let ours = runs.chain(past).filter(|(_, run)| run.has_ended());
            ended.extend(ours.map(|(cluster, run)| ((cluster, run.object.clone(), run.content), run)));
        }
        ended
    }
}

impl runs::Others for Neighbours<'_> {
    fn ended(&self, cluster: &Uid, object: &ObjectRef, content: Digest) -> Option<Run> {
        let ended = self.ended.get_or_init(|| self.read());
        ended.get(&(cluster.clone(), object.clone(), content)).cloned()
    }
}

impl Controller {
    /// Whether a report contains news about a run that the placement does not have yet.
    pub(super) fn tells_of_runs(row: &Row, report: Option<&Report>) -> bool {
        let any = !row.runs.is_empty() || report.is_some_and(|report| !report.runs.is_empty());
        any && runs::known(row, report) != row.runs
    }

    /// The components that need room, without those that have ended.
    pub(super) fn asking(
        &self,
        application: &Uid,
        policies: &[Policy],
        components: &Arc<[RenderedComponent]>,
        previous: Option<&Placement>,
    ) -> Arc<[RenderedComponent]> {
        let reports = self.index.reports_of(application);
        let policies = LazyCell::new(|| Policies::read(policies).unwrap_or_default());
        match runs::without_ended(components, previous, &reports, |name| policies.mode(name) == "Duplicated") {
            Cow::Borrowed(_) => components.clone(),
            Cow::Owned(asking) => asking.into(),
        }
    }

    /// Whether a row has nothing left that runs, because all its pods have ended.
    pub(super) fn is_over(&self, application: &Uid, row: &Row) -> bool {
        let Some(snapshot) = self.index.snapshot(application, &row.revision) else { return false };
        let is_here =
            |component: &&RenderedComponent| row.components.contains_key(&component.name) && component.demand.is_some();
        let components: Vec<&RenderedComponent> = snapshot.revision.components.iter().filter(is_here).collect();
        !components.is_empty() && components.iter().all(|component| runs::is_over(component, &row.runs))
    }

    pub(super) fn system_uid(&self, cluster: &Uid) -> String {
        let join = self.index.clusters.get(cluster).and_then(|stored| stored.view.status.join.as_ref());
        join.map(|join| join.system_uid.clone()).unwrap_or_default()
    }

    /// Reports which objects an edit runs again, and which it does not although it changes them.
    pub(super) fn tell_of_runs(&mut self, now: Now, stored: &StoredApplication, revision: &Revision) {
        let Some(previous) = self.index.placement(&stored.view.metadata.uid) else { return };
        for (object, ran_before) in runs::changed_by(&previous, revision) {
            let (reason, message) = match ran_before {
                false => (
                    "RunsAgain",
                    "its pods change, which Kubernetes does not allow in place; it is deleted and made anew, so it runs again",
                ),
                true => (
                    "RanBefore",
                    "it has run with these pods before, so it does not run again; to run it again, change its pod template \
                     to one that is new (an annotation is enough)",
                ),
            };
            self.tell(now, stored, false, reason, format!("{object}: {message}"));
        }
    }
}

/// A component that has ended, and stays because no other cluster can take it, lacks nothing. `asking` are the
/// components without those that have ended.
pub fn settle_ended(solution: &mut Solution, components: &[RenderedComponent], asking: &[RenderedComponent]) {
    let has_ended = |name: &String| {
        let pods = |components: &[RenderedComponent]| {
            let known = components.iter().find(|component| component.name == *name);
            known.is_some_and(|known| known.pods(None).next().is_some())
        };
        pods(components) && !pods(asking)
    };
    let Solution { unplaced, shares, .. } = solution;
    unplaced.retain(|name, _| !(has_ended(name) && shares.values().any(|shares| shares.contains_key(name))));
}

/// Whether two placements differ only in what is known of runs, and in the progress of a rollout.
pub fn differ_in_progress(one: &Placement, other: &Placement) -> bool {
    let rows = |placement: &Placement| placement.rows.iter().any(|row| !row.runs.is_empty() || row.turn.is_some());
    let without = |placement: &Placement| Placement {
        decision: 0,
        rows: placement.rows.iter().map(|row| Row { runs: Vec::new(), turn: None, ..row.clone() }).collect(),
        past_runs: Vec::new(),
        rollout: Default::default(),
        ..placement.clone()
    };
    (rows(one) || rows(other)) && without(one) == without(other)
}
