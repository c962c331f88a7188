//! Problems: all inputs of a decision about an Application, gathered in one place for decisions and what-if questions.

use std::{collections::BTreeSet, sync::Arc};

use super::{Controller, rollouts::Courses};
use crate::{
    flow::{
        failover::times::OVERLAP_GRACES,
        rollout::Course,
        schedule::{Last, Problem, Running},
    },
    kinds::application::confirmed_replicas,
    model::{Application, Now, Placement, revision::RenderedComponent},
};

impl Controller {
    /// The inputs of a decision about an Application, starting from its current placement. The platform's rules, held
    /// clusters and a rebalance are added later.
    pub(super) fn problem(
        &self,
        now: Now,
        application: &Application,
        Courses { newest: course, last }: &Courses,
        previous: Option<Arc<Placement>>,
    ) -> Problem {
        let components = &course.revision.components;
        let problem = Problem {
            now: now.wall,
            components: components.clone(),
            neighbours: self.neighbours(application),
            found: self.found(application, previous.as_deref(), components),
            confirmed: confirmed_replicas(&application.metadata),
            policies: course.policies.clone(),
            failover_defaults: self.index.failover_defaults.clone(),
            ..Problem::default()
        };
        let Some(previous) = previous else { return self.with_losses(now, application, problem) };
        let uid = previous.application_uid.clone();
        let (previous, resumed) = self.resumed(&uid, previous, course);
        let asking =
            |components: &Arc<[RenderedComponent]>| self.asking(&uid, &problem.policies, components, Some(&previous));
        let stable = course.turns.iter().flat_map(|turns| &turns.stable);
        let others = previous.rows.iter().map(|row| &row.revision).chain(stable).filter(|name| **name != course.name);
        let others: BTreeSet<&String> = others.collect();
        let runs = |name: &String| Some((name.clone(), asking(&self.index.snapshot(&uid, name)?.revision.components)));
        let without_edit = |Course { policies, revision, turns, .. }: &Course| Last {
            policies: policies.clone(),
            components: revision.components.clone(),
            turns: turns.clone(),
        };
        let problem = Problem {
            components: asking(components),
            running: Running { revisions: others.into_iter().filter_map(runs).collect(), resumed },
            turns: course.turns.clone(),
            last: last.as_ref().map(without_edit),
            reports: self.index.reports_of(&uid),
            overlap_seconds: (OVERLAP_GRACES * self.settings.grace_ms / 1000).try_into().unwrap_or(u32::MAX),
            evictions: self.evictions(&uid),
            previous: Some(previous),
            ..problem
        };
        self.with_losses(now, application, problem).with_growing_totals()
    }
}
