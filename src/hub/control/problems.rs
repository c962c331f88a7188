//! Problems: all inputs of a decision about an Application, gathered in one place for decisions and what-if questions.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;

use super::{Controller, revisions::Snapshot};
use crate::{
    flow::{
        failover::times::OVERLAP_GRACES,
        schedule::{Last, Problem, Running, Solution},
    },
    kinds::application::confirmed_replicas,
    model::{
        Application, Now, Placement,
        application::ApplicationSpec,
        revision::{RenderedComponent, Revision},
    },
};

impl Controller {
    /// The inputs of a decision about an Application, starting from its current placement, for the revision of this
    /// name; empty if that is not stored. The platform's rules, held clusters and a rebalance are added later.
    pub(super) fn problem(
        &self,
        now: Now,
        application: &Application,
        (revision, components): (&str, &Arc<[RenderedComponent]>),
        previous: Option<Arc<Placement>>,
    ) -> Problem {
        let policies = application.spec.policies.clone();
        let problem = Problem {
            now: now.wall,
            components: components.clone(),
            neighbours: self.neighbours(application),
            found: self.found(application, previous.as_deref(), components),
            confirmed: confirmed_replicas(&application.metadata),
            policies,
            failover_defaults: self.index.failover_defaults.clone(),
            ..Problem::default()
        };
        let Some(previous) = previous else { return self.with_losses(now, application, problem) };
        let uid = previous.application_uid.clone();
        let (previous, resumed) = self.resumed(&uid, previous, components);
        let asking =
            |components: &Arc<[RenderedComponent]>| self.asking(&uid, &problem.policies, components, Some(&previous));
        let others = previous.rows.iter().map(|row| &row.revision).filter(|name| **name != revision);
        let others: BTreeSet<&String> = others.collect();
        let runs = |name: &String| Some((name.clone(), asking(&self.index.snapshot(&uid, name)?.revision.components)));
        let problem = Problem {
            components: asking(components),
            running: Running { revisions: others.into_iter().filter_map(runs).collect(), resumed },
            last: self.last(&previous, revision),
            reports: self.index.reports_of(&uid),
            overlap_seconds: (OVERLAP_GRACES * self.settings.grace_ms / 1000).try_into().unwrap_or(u32::MAX),
            evictions: self.evictions(&uid),
            previous: Some(previous),
            ..problem
        };
        self.with_losses(now, application, problem)
    }

    /// The revision of the last decision, if it differs from `revision`.
    fn last(&self, previous: &Placement, revision: &str) -> Option<Last> {
        let name = Some(&previous.revision).filter(|name| *name != revision)?;
        let known = self.index.snapshot(&previous.application_uid, name)?;
        let application = self.index.blobs.get(&known.revision.application_blob)?;
        let mut application: Value = serde_json::from_slice(&application).ok()?;
        let ApplicationSpec { policies, .. } = serde_json::from_value(application["spec"].take()).ok()?;
        Some(Last { policies, components: known.revision.components.clone() })
    }

    /// The revision of a solution's shares: while an edit waits for a user's confirmation, the last one.
    pub(super) fn decided_revision(
        &self,
        snapshot: &Snapshot,
        problem: &Problem,
        solution: &Solution,
    ) -> (String, Arc<Revision>) {
        let last = problem.previous.as_deref().filter(|_| !solution.unconfirmed.is_empty());
        let known = last.and_then(|last| self.index.snapshot(&last.application_uid, &last.revision));
        let (name, revision) =
            known.map_or((&snapshot.name, &snapshot.revision), |known| (&known.name, &known.revision));
        (name.clone(), revision.clone())
    }
}
