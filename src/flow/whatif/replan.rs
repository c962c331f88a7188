//! Replan: the decisions of a failover, one Application after another, on a copy of the fleet.
//!
//! Owns: the order of these decisions, and what one leaves to the next. Must never: have its own rules for what moves. The
//! scheduler gets the inputs of a real failover that has lasted long enough to move everything, without preemption.
//!
//! Room that one Application gets is gone for the next; room that an Application leaves in a healthy cluster is not free
//! yet. Affinity terms see other Applications where they are placed by then.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Change, Hint,
    drill::{Component, Tenant},
    hints::hints,
};
use crate::{
    eligibility::{
        Fleet,
        policies::{Policies, Spread},
    },
    failover::{
        Wait,
        times::{LONG_GRACES, SHORT_GRACES},
        waits,
    },
    model::{
        ObjectName, Placement, Timestamp, Uid,
        placement::{Row, Share},
    },
    schedule::{Loss, Problem, Reasons, Solution, solve, solve_with},
};

/// Applications for which hints are searched: in a fleet that is too small, all need the same.
pub const HINTED_MAX: usize = 10;
/// The default grace of a hub. It only serves to compare the built-in times with `after` of a policy.
const GRACE_MS: u64 = 10_000;

/// One loss, and the decisions that have been made for it.
#[derive(Debug)]
pub struct Replan {
    now: Timestamp,
    pub lost: BTreeSet<Uid>,
    /// Clusters of the Applications that are decided.
    placed: BTreeMap<ObjectName, BTreeSet<Uid>>,
    /// By namespace: clusters that stand in for Applications that run in one cluster.
    standing_in: BTreeMap<String, BTreeSet<Uid>>,
}

/// The place of an Application in the order of a failover: milliseconds until it moves, priority, uid and name.
pub type Position = (u64, Reverse<i32>, Uid, ObjectName);

/// The decision about one Application.
#[derive(Debug)]
pub struct Decided {
    /// Without the lost clusters. `unplaced` has the components that would lack replicas, whatever the reason.
    pub solution: Solution,
    /// Of those, the components that failover does not move.
    pub waiting: BTreeMap<String, Wait>,
    /// Clusters that would get replicas.
    pub grown: BTreeSet<Uid>,
}

impl Decided {
    /// The replicas of a component that would not run. With an autoscaler, these can be more than were placed.
    pub fn missing(&self, component: &Component) -> u64 {
        let missing = self.solution.missing.get(&component.name).filter(|_| !component.message.is_empty());
        component.unplaced.max(missing.copied().unwrap_or(0).into())
    }

    /// Whether failover would move a component, and not find room for all of it.
    pub fn lacks_room(&self, tenant: &Tenant<'_>, component: &str) -> bool {
        tenant.scheduler.is_none()
            && self.solution.unplaced.contains_key(component)
            && !self.waiting.contains_key(component)
    }
}

impl Replan {
    /// Makes the lost clusters silent in `fleet`, which all further calls get too.
    pub fn begin(fleet: &mut Fleet, now: Timestamp, lost: BTreeSet<Uid>) -> Self {
        lost.iter().for_each(|cluster| fleet.set_silent(cluster, true));
        Self { now, lost, placed: BTreeMap::new(), standing_in: BTreeMap::new() }
    }

    /// `None` if the Application runs in no lost cluster.
    pub fn position(&self, tenant: &Tenant<'_>) -> Option<Position> {
        self.lost_rows(tenant).next()?;
        let after_ms = tenant.problem.failover_policy().after_ms().unwrap_or_else(|| {
            GRACE_MS * if self.problem(tenant, Loss::Short).replaced().is_empty() { LONG_GRACES } else { SHORT_GRACES }
        });
        Some((after_ms, Reverse(tenant.priority), tenant.placement.application_uid.clone(), tenant.name.clone()))
    }

    /// Decides about the next Application, and takes its room from the fleet.
    pub fn decide(&mut self, fleet: &mut Fleet, tenant: &Tenant<'_>) -> Decided {
        let problem = self.problem(tenant, Loss::Long);
        let moving: BTreeSet<String> = problem.replaced().into_values().flat_map(BTreeMap::into_keys).collect();
        let rows = || tenant.placement.rows.iter().filter(|row| !row.components.is_empty());
        let mut solution = match tenant.scheduler.is_some() || moving.is_empty() {
            true => {
                let shares = rows().map(|row| (row.cluster.clone(), row.components.clone())).collect();
                Solution { shares, ..Solution::default() }
            }
            false => solve_with(fleet, &problem, Reasons::None),
        };
        solution.shares.retain(|cluster, _| !self.lost.contains(cluster));
        solution.unplaced.retain(|component, _| moving.contains(component) && !solution.behind.contains(component));
        let policies = Policies::read(&problem.policies).unwrap_or_default();
        let waiting = self.explain_waiting(tenant, &policies, &moving, &mut solution);

        let before: BTreeMap<&Uid, &Row> = rows().map(|row| (&row.cluster, row)).collect();
        let grows = |(cluster, shares): &(&Uid, &BTreeMap<String, Share>)| {
            let had = |name| before.get(cluster)?.components.get(name);
            shares.iter().any(|(name, share)| had(name).is_none_or(|had| share.replicas > had.replicas))
        };
        let grown: BTreeSet<Uid> = solution.shares.iter().filter(grows).map(|(cluster, _)| cluster.clone()).collect();
        if !grown.is_empty() {
            solution.reserve(fleet, &problem);
            let is_whole = |name: &String| moving.contains(name) && policies.spread(name).1 == Spread::Single;
            let wholes = grown.iter().filter(|cluster| solution.shares[*cluster].keys().any(is_whole));
            self.standing_in.entry(tenant.name.namespace.clone()).or_default().extend(wholes.cloned());
        }
        self.placed.insert(tenant.name.clone(), solution.shares.keys().cloned().collect());
        Decided { solution, waiting, grown }
    }

    /// Adds to `unplaced` the components that stay in a lost cluster and have no full copy elsewhere.
    fn explain_waiting(
        &self,
        tenant: &Tenant<'_>,
        policies: &Policies,
        moving: &BTreeSet<String>,
        solution: &mut Solution,
    ) -> BTreeMap<String, Wait> {
        let (problem, policy) = (tenant.problem, tenant.problem.failover_policy());
        let mut waiting = BTreeMap::new();
        for row in self.lost_rows(tenant) {
            let reasons = waits((&policy, policies), &problem.components, &problem.failover.state, &row.cluster);
            for name in problem.components.iter().map(|component| &component.name) {
                let Some(share) = row.components.get(name).filter(|share| share.replicas != Some(0)) else { continue };
                let is_part = share.replicas.is_some() && policies.spread(name).1 == Spread::Divided;
                let has_copy = !is_part && solution.shares.values().any(|shares| shares.contains_key(name));
                if let Some(scheduler) = tenant.scheduler {
                    solution.unplaced.insert(name.clone(), format!("waits for the scheduler {scheduler:?}"));
                } else if !moving.contains(name) && !has_copy {
                    let wait = reasons.get(name.as_str()).copied().unwrap_or(Wait::NoOtherCluster);
                    let why = wait.words(tenant.name, &row.cluster_name);
                    solution.unplaced.insert(name.clone(), format!("waits for {}: {why}", row.cluster_name));
                    waiting.insert(name.clone(), wait);
                }
            }
        }
        waiting
    }

    /// What would help an Application that lacks room. The room that has been given out by now is not offered again.
    pub fn hints(&self, fleet: &mut Fleet, tenant: &Tenant<'_>, decided: &Decided) -> Vec<Hint> {
        let row = |(cluster, components): (&Uid, &BTreeMap<String, Share>)| {
            let known = tenant.placement.rows.iter().find(|row| row.cluster == *cluster);
            Row {
                cluster: cluster.clone(),
                cluster_name: fleet.get(cluster).map(|known| known.name.clone()).unwrap_or_default(),
                generation: known.map_or(0, |row| row.generation),
                revision: known.map(|row| row.revision.clone()).unwrap_or_default(),
                components: components.clone(),
                ..Row::default()
            }
        };
        let rows = decided.solution.shares.iter().map(row).chain(self.lost_rows(tenant).cloned()).collect();
        let previous = Some(Arc::new(Placement { rows, ..tenant.placement.clone() }));
        // Hints count placed replicas, so those in the lost clusters have to be gone.
        let counted = Problem { previous, ..self.problem(tenant, Loss::Long) }.counted().into_owned();
        let previous = counted.previous.as_deref().map(|known| Placement { stand_ins: Vec::new(), ..known.clone() });
        let problem = Problem { lost: BTreeMap::new(), previous: previous.map(Arc::new), ..counted };
        let solution = solve(fleet, &problem);
        let mut hints = hints(fleet, &problem, &solution);
        hints.retain(|hint| !matches!(hint.change, Change::Reconnect { .. }));
        hints
    }

    fn lost_rows<'t>(&self, tenant: &Tenant<'t>) -> impl Iterator<Item = &'t Row> {
        tenant.placement.rows.iter().filter(|row| self.lost.contains(&row.cluster) && !row.components.is_empty())
    }

    /// The inputs of the decision at this stage of the loss. No plug-in is asked.
    fn problem(&self, tenant: &Tenant<'_>, loss: Loss) -> Problem {
        let mut problem = Problem { now: self.now, ..tenant.problem.clone() };
        problem.lost.extend(self.lost_rows(tenant).map(|row| (row.cluster.clone(), loss)));
        problem.failover.preferred.extend(self.standing_in.get(&tenant.name.namespace).into_iter().flatten().cloned());
        for other in &mut problem.neighbours.others {
            match self.placed.get(&ObjectName::new(&tenant.name.namespace, &other.named.name)) {
                Some(clusters) => other.set_clusters(clusters),
                None => other.remove_clusters(&self.lost),
            }
        }
        problem
    }
}
