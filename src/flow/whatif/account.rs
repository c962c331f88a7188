//! Account: a decision as users and scripts see it, for every cluster: what changes, why, why not, and what would help.
//!
//! One format for all users of it: `hanse explain`, `hanse plan` with and without a hub, and the PlacementReview of the
//! API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Hint, hints::hints, outcome::outcome};
use crate::{
    eligibility::{Fleet, policies::Policies},
    model::{
        Placement, Resources, Uid,
        placement::{Claim, Refusal, Row, Share, Staying, Victim, Why},
        revision::RenderedComponent,
        text::named,
    },
    rollout::{self, Delivery, Forecast},
    rollup,
    schedule::{Problem, Solution, solve},
};

/// Scripts read it, so fields are only ever added.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Account {
    pub application: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Revision of the store; absent without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether what is decided now is what is stored: nothing would change.
    pub settled: bool,
    pub components: Vec<Component>,
    /// Component → what was missing.
    pub unplaced: BTreeMap<String, String>,
    pub hints: Vec<Hint>,
    /// Workloads of other Applications that leave, or would, to make room for what is missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub victims: Vec<Leaving>,
    /// Clusters from which the removal of components waits for a user's confirmation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<String>,
    /// Revision → the clusters that run it now; empty unless a rollout is under way or has failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub running: BTreeMap<String, Vec<String>>,
    /// The state of that rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
    /// Of a plan: how the edit would reach the clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Forecast>,
}

impl Account {
    /// Adds the present state of the rollout, and the forecast for an edit.
    pub fn with_rollout(mut self, fleet: &Fleet, problem: &Problem, forecast: Option<Forecast>) -> Self {
        self.rollout = forecast;
        self.settled &= self.rollout.is_none() || self.is_rejected();
        let Some(previous) = problem.previous.as_deref() else { return self };
        let active = previous.rollout.active();
        self.settled &= active.is_none();
        let summary = rollout::summary(previous, &problem.reports, |cluster| {
            fleet.get(cluster).is_some_and(|known| !known.silent)
        })
        .map(|notice| notice.message);
        self.progress = summary.or_else(|| Some(active?.message.clone()));
        for row in previous.rows.iter().filter(|row| self.progress.is_some() && !row.only_removes()) {
            self.running.entry(row.revision.clone()).or_default().push(row.cluster_name.clone());
        }
        self.running.values_mut().for_each(|clusters| clusters.sort());
        self
    }

    /// Whether no cluster would get the manifests of the edit.
    pub fn is_rejected(&self) -> bool {
        self.rollout.as_ref().is_some_and(|forecast| forecast.delivery == Delivery::Rejected)
    }

    /// A sentence for each component that leaves clusters and stays part of the Application.
    pub fn departures(&self) -> Vec<String> {
        let departure = |component: &Component| {
            let leaves = |refused: &&Refused| refused.leaves && refused.reason != REMOVED;
            let left: Vec<&Refused> = component.refusals.iter().filter(leaves).collect();
            let names: Vec<String> = left.iter().map(|refused| refused.cluster.clone()).collect();
            let stay = component.clusters.iter().filter_map(|chosen| chosen.from);
            let had: u64 = stay.chain(left.iter().filter_map(|refused| refused.from)).map(u64::from).sum();
            let effect = match component.total {
                Some(total) if total < had => format!("; {total} of {had} replicas stay"),
                Some(_) => "; its replicas move to other clusters".to_owned(),
                None => String::new(),
            };
            (!left.is_empty()).then(|| format!("{} will leave {}{effect}", component.name, named(&names)))
        };
        self.components.iter().filter_map(departure).collect()
    }
}

/// Reason of a component that is no longer part of the Application.
const REMOVED: &str = "Removed";

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Leaving {
    pub namespace: String,
    pub application: String,
    pub component: String,
    pub cluster: String,
    /// Replicas that it has there; absent if it has none to count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    /// Replicas it may keep there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Component {
    pub name: String,
    pub mode: String,
    /// Replicas in all clusters; absent where the component has none to count.
    pub total: Option<u64>,
    /// `30 = 12 + 10 + 8`, in the order of `clusters`.
    pub sum: Option<String>,
    /// Replicas that leave one cluster and start in another.
    pub moves: u64,
    /// In order of names.
    pub clusters: Vec<Chosen>,
    /// Every other cluster.
    pub refusals: Vec<Refused>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Chosen {
    pub cluster: String,
    pub replicas: Option<u32>,
    /// Its replicas now; absent if the component does not run there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    pub is_new: bool,
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Refused {
    pub cluster: String,
    /// A stable CamelCase word.
    pub reason: String,
    pub message: String,
    /// The component runs there now, and leaves.
    pub leaves: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    /// If it has too little room: what the node that comes nearest lacks for one more replica, in words.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lacks: String,
}

/// Decides, and describes where this decision and those that follow from it end.
pub fn account(fleet: &mut Fleet, problem: &Problem) -> Account {
    let mut solution = solve(fleet, problem);
    solution.keep_turns(fleet, problem);
    let mut outcome = outcome(fleet, problem, &solution);
    let (fleet, last, solution) = match &mut outcome {
        Some(outcome) => (&mut outcome.fleet, &outcome.problem, &outcome.solution),
        None => (fleet, problem, &solution),
    };
    let hints = hints(fleet, last, solution);
    Account { hints, ..describe(fleet, problem, solution) }
}

/// The workloads that make room, by these claims.
pub fn leaving(claims: &[Claim]) -> Vec<Leaving> {
    let of = |claim: &Claim, victim: &Victim| Leaving {
        namespace: victim.application.namespace.clone(),
        application: victim.application.name.clone(),
        component: victim.component.clone(),
        cluster: claim.cluster_name.clone(),
        from: victim.replicas.map(|(had, _)| had),
        to: victim.replicas.map(|(_, keeps)| keeps),
    };
    claims.iter().flat_map(|claim| claim.victims.iter().map(move |victim| of(claim, victim))).collect()
}

/// Describes a decision.
pub fn describe(fleet: &Fleet, problem: &Problem, solution: &Solution) -> Account {
    let mut names: Vec<&str> = problem.components.iter().map(|component| component.name.as_str()).collect();
    let before = problem.previous.iter().flat_map(|placement| &placement.rows);
    // Components that an edit removes are listed too.
    let gone: BTreeSet<&str> =
        before.flat_map(|row| row.components.keys().chain(row.staying.keys()).map(String::as_str)).collect();
    names.extend(gone.into_iter().filter(|name| problem.components.iter().all(|component| component.name != **name)));
    let policies = &Policies::read(&problem.policies).unwrap_or_default();
    let components: Vec<Component> = names
        .into_iter()
        .map(|name| ComponentAccount { fleet, problem, policies, solution, name }.component())
        .collect();
    let same = |component: &Component| {
        let kept = component.clusters.iter().all(|chosen| !chosen.is_new && chosen.from == chosen.replicas);
        kept && component.refusals.iter().all(|refused| !refused.leaves)
    };
    Account {
        settled: problem.previous.is_some() && components.iter().all(same),
        components,
        unplaced: solution.unplaced.clone(),
        ..Account::default()
    }
}

struct ComponentAccount<'a> {
    fleet: &'a Fleet,
    problem: &'a Problem,
    policies: &'a Policies,
    solution: &'a Solution,
    name: &'a str,
}

impl ComponentAccount<'_> {
    fn component(&self) -> Component {
        let component = self.problem.components.iter().find(|component| component.name == self.name);
        let before = before(self.problem.previous.as_deref(), self.name);
        let mut clusters: Vec<Chosen> = self
            .solution
            .shares
            .iter()
            .filter_map(|(uid, shares)| Some(self.chosen(uid, shares.get(self.name)?, before.get(uid).copied())))
            .collect();
        if component.is_none() {
            let rows = self.problem.previous.iter().flat_map(|placement| &placement.rows);
            clusters.extend(rows.filter_map(|row| Some(staying(row, row.staying.get(self.name)?))));
        }
        clusters.sort_by(|one, other| one.cluster.cmp(&other.cluster));
        let mine = self.solution.refusals.iter().filter(|refusal| refusal.component == self.name);
        let mut refusals: Vec<Refused> =
            mine.map(|refusal| self.refused(refusal, component, before.get(&refusal.cluster).copied())).collect();
        if component.is_none() {
            let leaving = |(uid, replicas): (&&Uid, &Option<u32>)| Refused {
                cluster: self.name_of(uid),
                reason: REMOVED.into(),
                message: "the application has no such component any more".into(),
                leaves: true,
                from: *replicas,
                ..Refused::default()
            };
            refusals.extend(before.iter().filter(|(uid, _)| !self.runs_in(uid)).map(leaving));
        }
        let counts: Option<Vec<u32>> = clusters.iter().map(|share| share.replicas).collect();
        let counts = counts.filter(|counts| match component {
            Some(component) => component.replicas.is_some(),
            None => !counts.is_empty(),
        });
        let had: u64 = before.values().map(|replicas| u64::from(replicas.unwrap_or(0))).sum();
        Component {
            name: self.name.to_owned(),
            mode: self.policies.mode(self.name).to_owned(),
            total: counts.as_deref().map(total),
            sum: counts.as_deref().map(sum),
            moves: moves(&clusters, had),
            clusters,
            refusals,
        }
    }

    fn runs_in(&self, cluster: &Uid) -> bool {
        self.solution.shares.get(cluster).is_some_and(|shares| shares.contains_key(self.name))
    }

    fn name_of(&self, uid: &Uid) -> String {
        let known = self.fleet.get(uid).map(|cluster| cluster.name.clone());
        let row = || {
            let mut rows = self.problem.previous.iter().flat_map(|placement| &placement.rows);
            rows.find(|row| row.cluster == *uid).map(|row| row.cluster_name.clone())
        };
        known.or_else(row).unwrap_or_else(|| uid.to_string())
    }

    fn chosen(&self, uid: &Uid, share: &Share, before: Option<Option<u32>>) -> Chosen {
        let is_held = self.solution.holds.iter().any(|hold| hold.cluster == *uid && hold.component == self.name);
        let mut rows = self.problem.previous.iter().flat_map(|placement| &placement.rows);
        let (before, reason) = match is_held {
            true => (
                rows.find(|row| row.cluster == *uid).and_then(|row| Some(row.components.get(self.name)?.replicas)),
                "stays until this cluster is ready and enough replicas are healthy in others".to_owned(),
            ),
            false => (before, share.reason.clone()),
        };
        Chosen {
            cluster: self.name_of(uid),
            replicas: share.replicas,
            from: before.flatten(),
            is_new: before.is_none(),
            reason,
        }
    }

    fn refused(
        &self,
        refusal: &Refusal,
        component: Option<&RenderedComponent>,
        before: Option<Option<u32>>,
    ) -> Refused {
        let room = || self.fleet.get(&refusal.cluster)?.room.as_ref();
        let demand = || component.and_then(|component| component.demand.as_ref());
        let lacks = match refusal.why {
            Why::NoRoom { .. } | Why::BelowMinimum { .. } => {
                room().zip(demand()).map(|(room, demand)| room.shortfall(demand)).filter(|lacks| !lacks.is_empty())
            }
            _ => None,
        };
        // A cluster may run some replicas and have no room for more.
        let stays = self.runs_in(&refusal.cluster);
        Refused {
            cluster: refusal.cluster_name.clone(),
            reason: refusal.why.reason().to_owned(),
            message: refusal.why.to_string(),
            leaves: before.is_some() && !stays,
            from: before.flatten().filter(|_| !stays),
            lacks: lacks.as_ref().map(Resources::to_string).unwrap_or_default(),
        }
    }
}

/// An old component that runs until those that replace it are healthy.
fn staying(row: &Row, known: &Staying) -> Chosen {
    Chosen {
        cluster: row.cluster_name.clone(),
        replicas: known.replicas,
        from: known.replicas,
        is_new: false,
        reason: format!("old component, stays {}", rollup::until(known)),
    }
}

/// Replicas by cluster, without those that are to leave anyway.
fn before<'a>(placement: Option<&'a Placement>, component: &str) -> BTreeMap<&'a Uid, Option<u32>> {
    let rows = placement.into_iter().flat_map(|placement| placement.rows.iter().map(move |row| (placement, row)));
    rows.filter_map(|(placement, row)| Some((&row.cluster, placement.staying(row, component)?))).collect()
}

/// Replicas that leave a cluster and start in another.
fn moves(clusters: &[Chosen], had: u64) -> u64 {
    let pairs = || clusters.iter().map(|chosen| (u64::from(chosen.from.unwrap_or(0)), chosen.replicas.unwrap_or(0)));
    let stays: u64 = pairs().map(|(from, to)| from.min(to.into())).sum();
    let comes: u64 = pairs().map(|(from, to)| u64::from(to).saturating_sub(from)).sum();
    comes.min(had.saturating_sub(stays))
}

fn total(counts: &[u32]) -> u64 {
    counts.iter().map(|&count| u64::from(count)).sum()
}

fn sum(counts: &[u32]) -> String {
    let parts: Vec<_> = counts.iter().map(ToString::to_string).collect();
    format!("{} = {}", total(counts), if parts.is_empty() { "0".to_owned() } else { parts.join(" + ") })
}
