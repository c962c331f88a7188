//! Schedule: demand, fleet and previous placement → shares per cluster, or a reason for every "no".
//!
//! Owns: how a component is distributed over clusters (`duplicated`, `divided`), and the search for replicas that make
//! room ([`preempt`]). [`crate::eligibility`] says which clusters may run it, [`crate::capacity`] how much fits. Must
//! never: take anything away because of silence, exceed a cluster's room, or depend on the order of its input.
//!
//! A decision starts from the previous placement: what runs stays, and only the difference is decided. So solving twice
//! changes nothing, a recovered or new cluster moves nothing that is already divided, and a cluster that leaves moves
//! only its own replicas.
//!
//! Clusters may run different revisions ([`upgrade`]): one that has no room for an edit keeps its revision.
//!
//! A decision copies nothing of clusters that it does not touch: it reads columns that the [`Fleet`] keeps (decision
//! 13), and its reasons stay numbers until they are needed as text ([`Decision::into_solution`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(crate) use self::explain::misfit;
pub use self::{
    bind::{Bound, bind},
    preempt::{Eviction, Evictions, PreemptionCandidate},
    rebalance::Rebalance,
};
use self::{
    explain::{Rejections, is_by_choice},
    integer::Broken,
    solver::GroupEligibility,
};
pub use self::{
    lost::Loss,
    turns::Turns,
    upgrade::{Keeps, decide, short_of_room},
};
use serde::{Deserialize, Serialize};

use crate::{
    eligibility::{Fleet, Neighbours, Profiles, fleet},
    failover::FailoverInputs,
    model::{
        Placement, Policy, Report, Timestamp, Uid,
        failover::{FailoverPolicy, FailoverState},
        placement::{Hold, OTHER_CLUSTERS, Refusal, Share, StandIn, Why},
        revision::RenderedComponent,
    },
};

mod bind;
mod copies;
mod divide;
mod divided;
mod duplicated;
mod explain;
mod group_intersections;
mod integer;
mod lost;
mod multi_skew;
mod network;
mod part;
pub mod preempt;
pub mod rebalance;
mod shortlist;
mod solver;
mod spread;
#[cfg(test)]
mod tests;
mod turns;
mod unselected;
mod upgrade;

/// Everything that a decision about an Application is made from, except the fleet: one value for decisions and what-if
/// questions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Problem {
    /// For tolerations that end.
    pub now: Timestamp,
    /// `spec.policies` of an admitted Application; policies of other types are ignored here.
    pub policies: Vec<Policy>,
    /// The components of the revision to place, without those that have ended ([`crate::runs::without_ended`]).
    pub components: Arc<[RenderedComponent]>,
    pub previous: Option<Arc<Placement>>,
    /// Components that run nowhere yet, whose objects exist: cluster → component → what runs there. Placement starts from
    /// there, as from `previous`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub found: BTreeMap<Uid, BTreeMap<String, Share>>,
    /// By cluster: the last report of its agent about the Application.
    pub reports: Arc<BTreeMap<Uid, Arc<Report>>>,
    /// The components that clusters run in revisions other than this one.
    pub running: Running,
    /// `None` if every cluster may take the revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub turns: Option<Turns>,
    /// The revision of the last decision, if users have changed the Application since.
    pub last: Option<Last>,
    /// Clusters that keep what they run although the policies no longer select them, because the removals wait for the
    /// confirmation of a user (rule 14), or because users are still changing clusters.
    pub held: BTreeSet<Uid>,
    /// Other Applications that affinity terms may refer to.
    pub neighbours: Neighbours,
    /// The platform's rules for placement.
    pub profiles: Profiles,
    pub rebalance: Rebalance,
    /// Lost clusters in which it runs, or that others stand in for. What may run twice does not count there.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lost: BTreeMap<Uid, Loss>,
    /// `spec.failover` of the FleetPolicy.
    pub failover_defaults: FailoverPolicy,
    /// Set by [`crate::failover::assess`].
    pub failover: FailoverInputs,
    /// Replicas that it gives up to make room for others.
    #[serde(rename = "cessions")]
    pub evictions: Evictions,
    /// Totals up to this number are confirmed by a user, even if they are many times what runs and do not fit.
    pub confirmed: u32,
    /// How long a part with an external address stays after its replacement is healthy; 0 for no overlap.
    pub overlap_seconds: u32,
}

/// The components of revisions that clusters run, other than the one to place.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Running {
    /// By name of the revision.
    pub revisions: BTreeMap<String, Arc<[RenderedComponent]>>,
    /// Components of even older revisions, or with other names, that already run parts of the revision to place
    /// ([`crate::slice::staying::resumed`]).
    pub resumed: Vec<RenderedComponent>,
}

impl Running {
    /// A component of the revision to place, as clusters with the revision `revision` run it.
    pub fn component(&self, revision: &str, name: &str) -> Option<&RenderedComponent> {
        self.revisions.get(revision)?.iter().chain(&self.resumed).find(|known| known.name == name)
    }
}

impl Problem {
    /// The policy `failover` of the Application, with the defaults of the fleet.
    pub fn failover_policy(&self) -> FailoverPolicy {
        FailoverPolicy::of(&self.policies).or(&self.failover_defaults)
    }

    /// A component as a cluster is to run it: `keeps` says that the cluster keeps the revision that it has.
    pub fn component_in<'p>(
        &'p self,
        cluster: &Uid,
        keeps: bool,
        component: &'p RenderedComponent,
    ) -> &'p RenderedComponent {
        if let Some(components) = self.waits_with(cluster) {
            return components.iter().find(|known| known.name == component.name).unwrap_or(component);
        }
        let rows = self.previous.iter().filter(|_| keeps).flat_map(|previous| &previous.rows);
        let row = rows.into_iter().find(|row| row.cluster == *cluster);
        row.and_then(|row| self.running.component(&row.revision, &component.name)).unwrap_or(component)
    }
}

/// The revision of the last decision.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Last {
    pub policies: Vec<Policy>,
    pub components: Arc<[RenderedComponent]>,
    #[serde(default)]
    pub turns: Option<Turns>,
}

/// The result, with its reasons not yet in words.
#[derive(Debug, Clone, Default)]
pub struct Decision {
    shares: BTreeMap<fleet::Id, BTreeMap<String, Share>>,
    rejections: Vec<Rejections>,
    /// Component and cluster name, for clusters that policies name and that have not joined.
    strangers: Vec<(String, String)>,
    /// Reasons that replace those of `rejections`.
    specific: Vec<(fleet::Id, String, Why)>,
    unheard: Vec<fleet::Id>,
    unplaced: BTreeMap<String, String>,
    missing: BTreeMap<String, u32>,
    unselected: BTreeSet<String>,
    waiting: bool,
    held: bool,
    excluded: BTreeMap<fleet::Id, BTreeSet<String>>,
    kept: BTreeMap<fleet::Id, Keeps>,
    unconfirmed: BTreeSet<String>,
    until: Option<Timestamp>,
    broken: Option<Broken>,
    rebalanced: u64,
}

/// The result. Every component has shares, or an entry in `unplaced`, or both if only some of its replicas fit.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Solution {
    /// Cluster → component → share.
    pub shares: BTreeMap<Uid, BTreeMap<String, Share>>,
    /// In order of component, cluster name and uid.
    pub refusals: Vec<Refusal>,
    /// Component → what was missing, in one sentence.
    pub unplaced: BTreeMap<String, String>,
    /// Of those, the components that are placed in part → replicas that wait.
    pub missing: BTreeMap<String, u32>,
    /// Of those, components whose policies select no cluster: they stay where they run.
    pub unselected: BTreeSet<String>,
    /// Some target would get replicas if it had room or sent heartbeats: decide again when that changes.
    pub waiting: bool,
    /// Clusters that could get replicas if their capacity were known. Their ids are valid for the fleet of the
    /// decision.
    pub unheard: Vec<fleet::Id>,
    /// Some replicas stay only because their cluster is held ([`Problem::held`]).
    pub held: bool,
    /// Cluster → components that run there although the policies exclude the cluster: they leave it, or stay only until they
    /// fit elsewhere.
    pub excluded: BTreeMap<Uid, BTreeSet<String>>,
    /// Clusters that keep an older revision.
    pub kept: BTreeMap<Uid, Keeps>,
    /// Cluster → the revision that it runs until its turn; [`crate::transition`] sets it.
    pub pending: BTreeMap<Uid, String>,
    /// Of `unplaced`, components that run as many replicas as are wanted, but not everywhere of the newest revision.
    pub behind: BTreeSet<String>,
    /// Components whose change waits for the confirmation of a user. While there are any, the shares are those of the
    /// last revision: an edit that may be a mistake takes effect as a whole or not at all.
    pub unconfirmed: BTreeSet<String>,
    /// When the first toleration ends on which some share depends: decide again then.
    pub until: Option<Timestamp>,
    /// A defect of the solver, for the log; the component concerned stays as it is.
    pub broken: Option<Broken>,
    /// Replicas that are to leave a cluster and may not yet; [`crate::transition`] decides that.
    pub holds: Vec<Hold>,
    /// What runs in place of replicas in lost clusters; [`crate::transition`] counts it.
    pub stand_ins: Vec<StandIn>,
    /// What the next placement stores about failover; [`crate::transition`] sets it.
    pub failover: FailoverState,
    /// Replicas that move only because of a rebalance.
    pub rebalanced: u64,
}

/// Which refusals a solution lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reasons {
    All,
    None,
    /// For the store: at most this number, what clusters lack before what the user chose. For a component that is placed
    /// whole, one refusal stands for all clusters that could run it too.
    Stored(usize),
}

impl Reasons {
    fn max(self) -> usize {
        match self {
            Self::All => usize::MAX,
            Self::None => 0,
            Self::Stored(max) => max,
        }
    }
}

/// Decides, with every reason.
pub fn solve(fleet: &mut Fleet, problem: &Problem) -> Solution {
    solve_with(fleet, problem, Reasons::All)
}

pub fn solve_with(fleet: &mut Fleet, problem: &Problem, reasons: Reasons) -> Solution {
    lost::solve_counted(fleet, problem, |fleet, problem| solve_all(fleet, problem, reasons))
}

fn solve_all(fleet: &mut Fleet, problem: &Problem, reasons: Reasons) -> Solution {
    let edit = decide(fleet, problem);
    match problem.last.clone() {
        Some(Last { policies, components, turns }) if !edit.unconfirmed.is_empty() => {
            let edit = edit.into_solution(fleet, Reasons::All);
            let last = Problem { policies, components, turns, last: None, ..problem.clone() }.with_growing_totals();
            let kept = decide(fleet, &last).into_solution(fleet, Reasons::All);
            let mut solution = hold_back(problem, fleet, edit, kept);
            cut(&mut solution.refusals, reasons.max());
            solution
        }
        _ => edit.into_solution(fleet, reasons),
    }
}

impl Decision {
    /// Puts the reasons into words. `fleet` has to be the one of the decision.
    pub fn into_solution(self, fleet: &Fleet, reasons: Reasons) -> Solution {
        let Self {
            shares,
            rejections,
            strangers,
            specific,
            unheard,
            unplaced,
            missing,
            unselected,
            waiting,
            held,
            excluded,
            kept,
            unconfirmed,
            until,
            broken,
            rebalanced,
        } = self;
        let refusal = |id: fleet::Id, component: String, why: Why| Refusal {
            cluster: fleet.uid(id).clone(),
            cluster_name: fleet.at(id).name.clone(),
            component,
            why,
        };
        let stranger = |(component, name): (String, String)| Refusal {
            cluster: Uid::default(),
            cluster_name: name,
            component,
            why: Why::NoSuchCluster,
        };
        let mut refusals: Vec<Refusal> = strangers.into_iter().map(stranger).collect();
        let instead: BTreeSet<(fleet::Id, String)> = specific.iter().map(|(id, name, _)| (*id, name.clone())).collect();
        refusals.extend(specific.into_iter().map(|(id, component, why)| refusal(id, component, why)));
        for by_choice in [false, true] {
            for rejection in &rejections {
                let has =
                    |id: &fleet::Id| shares.get(id).is_some_and(|shares| shares.contains_key(&rejection.component));
                let sums_up = matches!(reasons, Reasons::Stored(_)) && !unplaced.contains_key(&rejection.component);
                let mut others = false;
                for id in (0..fleet.settled_len()).filter(|&id| rejection.is_by_choice(id) == by_choice) {
                    if refusals.len() >= reasons.max() {
                        break;
                    }
                    if has(&id) || !instead.is_empty() && instead.contains(&(id, rejection.component.clone())) {
                        continue;
                    }
                    match sums_up && rejection.is_alternative(id) {
                        true => others = true,
                        false => refusals.push(refusal(id, rejection.component.clone(), rejection.why(id, fleet))),
                    }
                }
                refusals.extend(others.then(|| Refusal {
                    cluster: Uid::default(),
                    cluster_name: OTHER_CLUSTERS.into(),
                    component: rejection.component.clone(),
                    why: rejection.otherwise.clone(),
                }));
            }
        }
        let shares = shares.into_iter().map(|(id, shares)| (fleet.uid(id).clone(), shares)).collect();
        let excluded = excluded.into_iter().map(|(id, components)| (fleet.uid(id).clone(), components)).collect();
        let kept = kept.into_iter().map(|(id, keeps)| (fleet.uid(id).clone(), keeps)).collect();
        let mut solution = Solution {
            shares,
            refusals,
            unplaced,
            missing,
            unselected,
            waiting,
            unheard,
            held,
            excluded,
            kept,
            pending: BTreeMap::new(),
            behind: BTreeSet::new(),
            unconfirmed,
            until,
            broken,
            holds: Vec::new(),
            stand_ins: Vec::new(),
            failover: FailoverState::default(),
            rebalanced,
        };
        solution.explain_kept(fleet);
        cut(&mut solution.refusals, reasons.max());
        solution
    }
}

impl Solution {
    /// Takes a component out of a cluster.
    pub(crate) fn remove(&mut self, cluster: &Uid, component: &str) {
        let Some(shares) = self.shares.get_mut(cluster) else { return };
        shares.remove(component);
        if shares.is_empty() {
            self.shares.remove(cluster);
        }
    }

    /// Takes a component out of a cluster where it may not start yet, and gives the reason.
    pub(crate) fn withhold(&mut self, fleet: &Fleet, cluster: &Uid, component: &str, detail: &str) {
        self.remove(cluster, component);
        self.refusals.push(Refusal {
            cluster: cluster.clone(),
            cluster_name: fleet.get(cluster).map(|known| known.name.clone()).unwrap_or_default(),
            component: component.to_owned(),
            why: Why::Delayed { detail: detail.to_owned() },
        });
        sort(&mut self.refusals);
    }

    /// Subtracts the replicas that are new since the placement before from the free rooms.
    pub fn reserve(&self, fleet: &mut Fleet, problem: &Problem) {
        for component in problem.components.iter() {
            let had = problem.previous.as_deref().map(|previous| previous.counts(&component.name)).unwrap_or_default();
            for (uid, shares) in &self.shares {
                let now = shares.get(&component.name).map_or(0, |share| share.replicas.unwrap_or(1));
                let more = now.saturating_sub(had.get(uid).copied().unwrap_or(0));
                let Some(mut room) = fleet.get(uid).and_then(|candidate| candidate.room.clone()) else { continue };
                if more > 0 {
                    let component = problem.component_in(uid, self.kept.contains_key(uid), component);
                    let companions = if had.contains_key(uid) { &[][..] } else { &component.companions };
                    component.demand.iter().for_each(|demand| room.take(demand, more));
                    companions.iter().for_each(|pods| room.take(&pods.demand, pods.count));
                    fleet.set_room(uid, Some(room));
                }
            }
        }
    }
}

/// The shares of the last revision, with the reasons why the edit waits.
fn hold_back(problem: &Problem, fleet: &Fleet, edit: Solution, kept: Solution) -> Solution {
    let keeps =
        |cluster: &Uid, component: &str| kept.shares.get(cluster).is_some_and(|shares| shares.contains_key(component));
    let edited = |name: &str| problem.components.iter().any(|component| component.name == name);
    let told = edit.refusals.iter().filter(|refusal| {
        edit.unconfirmed.contains(&refusal.component) || !keeps(&refusal.cluster, &refusal.component)
    });
    let removed = kept.refusals.iter().filter(|refusal| !edited(&refusal.component));
    let mut refusals: Vec<Refusal> = told.chain(removed).cloned().collect();
    let cause = edit.unconfirmed.first().cloned().unwrap_or_default();
    for (cluster, component) in edit.shares.iter().flat_map(|(uid, shares)| shares.keys().map(move |name| (uid, name)))
    {
        if !keeps(cluster, component) {
            let cluster_name = fleet.get(cluster).map(|known| known.name.clone()).unwrap_or_default();
            let why = Why::DependsOn { component: cause.clone() };
            refusals.push(Refusal { cluster: cluster.clone(), cluster_name, component: component.clone(), why });
        }
    }
    sort(&mut refusals);
    let mut solution =
        Solution { refusals, waiting: true, unconfirmed: edit.unconfirmed, unselected: edit.unselected, ..kept };
    solution.unplaced.extend(edit.unplaced);
    solution
}

/// Keeps at most `max` refusals, those about what clusters lack first; then restores the order.
fn cut(refusals: &mut Vec<Refusal>, max: usize) {
    sort(refusals);
    if refusals.len() > max {
        let by_choice = |refusal: &Refusal| is_by_choice(&refusal.why);
        refusals.sort_by_key(by_choice);
        refusals.truncate(max);
        sort(refusals);
    }
}

/// In order of component, cluster name and uid.
fn sort(refusals: &mut [Refusal]) {
    refusals.sort_by(|one, other| {
        (&one.component, &one.cluster_name, &one.cluster).cmp(&(&other.component, &other.cluster_name, &other.cluster))
    });
}
