//! Drill: what a failover would do if clusters were lost, as `hanse drill` shows it.
//!
//! Owns: the figures of the result; [`super::replan`] makes the decisions. Must never: change anything but the fleet that it
//! gets, which is a copy.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Hint,
    replan::{Decided, HINTED_MAX, Replan},
};
use crate::{
    eligibility::Fleet,
    model::{ObjectName, Placement, Resources, Timestamp, Uid, application::ClusterSet, placement::Share},
    schedule::{Problem, Solution},
};

/// An Application that runs in the fleet.
#[derive(Debug, Clone, Copy)]
pub struct Tenant<'a> {
    pub name: &'a ObjectName,
    /// The inputs of its decision before the loss.
    pub problem: &'a Problem,
    /// The previous placement of `problem`.
    pub placement: &'a Placement,
    /// The external scheduler of the Application, if it has one: lost replicas wait for its decision.
    pub scheduler: Option<&'a str>,
    /// Value of its priority class: higher ones are decided first.
    pub priority: i32,
}

impl<'a> Tenant<'a> {
    /// `None` if it runs nowhere.
    pub fn of(problem: &'a Problem, scheduler: Option<&'a str>, priority: i32) -> Option<Self> {
        let placement = problem.previous.as_deref()?;
        Some(Self { name: &placement.application, problem, placement, scheduler, priority })
    }
}

/// The result of a drill. Scripts read it, so fields are only ever added.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Drill {
    /// Revision of the store; absent without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Names of the clusters that are lost.
    pub lost: Vec<String>,
    pub total: Total,
    /// Applications that run in a lost cluster, in the order in which they are decided.
    pub applications: Vec<Affected>,
    /// What this loss takes of the reserve: the sum over the Applications with `survive`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub need: Option<Need>,
    /// As of the last survival check of the hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Reserve>,
}

/// The requests of the pods that a failover would start.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Need {
    pub needed: Resources,
    /// The part of that for which there is no room.
    pub lacking: Resources,
}

/// The free capacity that all Applications with `survive` share: what the worst single loss needs.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reserve {
    /// `eu`, or `region europe`: the loss that lacks most, else the one that needs most.
    pub loss: String,
    #[serde(flatten)]
    pub need: Need,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Total {
    pub applications: usize,
    /// Replicas in the lost clusters.
    pub lost: u64,
    /// Of those, what would run elsewhere.
    pub replaced: u64,
    /// Of those, what would have to run elsewhere and does not fit. The others run in full elsewhere already.
    pub unplaced: u64,
    /// Replicas that would leave clusters that are not lost.
    pub moved: u64,
    /// Applications with a component that does not fit.
    pub short: usize,
    /// Applications of which nothing would run.
    pub down: usize,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Affected {
    pub namespace: String,
    pub name: String,
    pub components: Vec<Component>,
    pub hints: Vec<Hint>,
    /// Only for an Application with `survive`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub need: Option<Need>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Component {
    pub name: String,
    /// Replicas in the lost clusters; 1 for each where there are none to count.
    pub lost: u64,
    /// Of those, what would run elsewhere.
    pub replaced: u64,
    /// Of those, what would have to run elsewhere and does not fit.
    pub unplaced: u64,
    /// Replicas that would leave clusters that are not lost.
    pub moved: u64,
    /// Replicas that would run.
    pub left: u64,
    /// Clusters whose replicas would change, the lost ones among them; in order of names.
    pub changes: Vec<Move>,
    /// What is missing, if the component does not fit or waits for its cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Move {
    pub cluster: String,
    pub from: u32,
    pub to: u32,
}

/// The new decision for each Application that runs in a lost cluster, in the order of decisions.
pub struct Replanned {
    /// Index into the tenants.
    pub tenant: usize,
    pub decided: Decided,
}

/// The clusters that are in any of the sets, and those that are silent; the error says why there are none.
pub fn lost(fleet: &Fleet, sets: &[ClusterSet]) -> Result<BTreeSet<Uid>, String> {
    let mut lost = BTreeSet::new();
    for set in sets {
        if let Some(stranger) = set.clusters.iter().find(|name| fleet.named(name).is_none()) {
            return Err(format!("no cluster named {stranger} has joined"));
        }
        let before = lost.len();
        let chosen = fleet.iter().filter(|(_, candidate)| candidate.is_in(set));
        lost.extend(chosen.map(|(uid, _)| uid.clone()));
        if let (true, Some(selector)) = (lost.len() == before, &set.cluster_selector) {
            return Err(format!("no cluster has the labels {selector}"));
        }
    }
    if lost.is_empty() {
        return Err("no cluster is said to be lost".into());
    }
    // What runs in a silent cluster cannot be counted on either.
    lost.extend(fleet.iter().filter(|(_, candidate)| candidate.silent).map(|(uid, _)| uid.clone()));
    Ok(lost)
}

/// Decides about every Application that runs in a lost cluster, in the order of a failover.
pub fn replan(fleet: &mut Fleet, replan: &mut Replan, tenants: &[Tenant<'_>]) -> Vec<Replanned> {
    let order = tenants.iter().enumerate().filter_map(|(index, tenant)| Some((replan.position(tenant)?, index)));
    let order: BTreeSet<_> = order.collect();
    order.into_iter().map(|(_, tenant)| Replanned { tenant, decided: replan.decide(fleet, &tenants[tenant]) }).collect()
}

/// Performs the drill and describes its result.
pub fn drill(fleet: &mut Fleet, now: Timestamp, lost: &BTreeSet<Uid>, tenants: &[Tenant<'_>]) -> Drill {
    let mut names: Vec<String> = lost.iter().filter_map(|uid| Some(fleet.get(uid)?.name.clone())).collect();
    names.sort();
    let mut decisions = Replan::begin(fleet, now, lost.clone());
    let (mut hinted, mut applications) = (0, Vec::new());
    for Replanned { tenant, decided } in replan(fleet, &mut decisions, tenants) {
        let tenant = &tenants[tenant];
        let components = changed(fleet, tenant, lost, &decided.solution);
        let short = components.iter().any(|component| decided.lacks_room(tenant, &component.name));
        hinted += usize::from(short);
        let hints = if short && hinted <= HINTED_MAX { decisions.hints(fleet, tenant, &decided) } else { Vec::new() };
        let need = tenant.problem.failover_policy().survive.map(|_| Need::of(tenant, &decided, &components));
        let ObjectName { namespace, name } = tenant.name.clone();
        applications.push(Affected { namespace, name, components, hints, need });
    }
    let mut drill = Drill { lost: names, applications, ..Drill::default() };
    drill.add_up();
    drill
}

impl Drill {
    /// Computes the sums over the listed Applications.
    pub fn add_up(&mut self) {
        let components = || self.applications.iter().flat_map(|application| &application.components);
        let any = |such: fn(&Component) -> bool| {
            self.applications.iter().filter(|application| application.components.iter().any(such)).count()
        };
        let down = |application: &&Affected| application.components.iter().all(|component| component.left == 0);
        self.need = None;
        for need in self.applications.iter().filter_map(|application| application.need.as_ref()) {
            self.need.get_or_insert_default().add(need);
        }
        self.total = Total {
            applications: self.applications.len(),
            lost: components().map(|component| component.lost).sum(),
            replaced: components().map(|component| component.replaced).sum(),
            unplaced: components().map(|component| component.unplaced).sum(),
            moved: components().map(|component| component.moved).sum(),
            short: any(|component| !component.message.is_empty()),
            down: self.applications.iter().filter(down).count(),
        };
    }
}

impl Need {
    /// Of one Application after its decision.
    pub fn of(tenant: &Tenant<'_>, decided: &Decided, components: &[Component]) -> Self {
        let mut need = Self::default();
        for told in components {
            let Some(component) = tenant.problem.components.iter().find(|known| known.name == told.name) else {
                continue;
            };
            for Move { from, to, .. } in told.changes.iter().filter(|change| change.to > change.from) {
                // A cluster that runs the component has its other pods already.
                let pods = component.pods(Some(to - from)).take(if *from == 0 { usize::MAX } else { 1 });
                pods.for_each(|(demand, count)| need.needed.add(&demand.requests, count.into()));
            }
            if let Some(demand) = component.demand.as_ref().filter(|_| decided.lacks_room(tenant, &told.name)) {
                need.lacking.add(&demand.requests, i64::try_from(decided.missing(told)).unwrap_or(i64::MAX));
            }
        }
        need.needed.add(&need.lacking, 1);
        need
    }

    pub fn add(&mut self, other: &Self) {
        self.needed.add(&other.needed, 1);
        self.lacking.add(&other.lacking, 1);
    }
}

/// What happens to each component that changes.
pub fn changed(fleet: &Fleet, tenant: &Tenant<'_>, lost: &BTreeSet<Uid>, solution: &Solution) -> Vec<Component> {
    let components =
        tenant.problem.components.iter().map(|component| told(fleet, tenant, &component.name, lost, solution));
    components.filter(|component| !component.changes.is_empty()).collect()
}

/// What happens to one component.
pub fn told(
    fleet: &Fleet,
    tenant: &Tenant<'_>,
    component: &str,
    lost: &BTreeSet<Uid>,
    solution: &Solution,
) -> Component {
    let had = tenant.placement.counts(component);
    let share = |shares: &BTreeMap<String, Share>| Some(shares.get(component)?.replicas.unwrap_or(1));
    let has: BTreeMap<&Uid, u32> =
        solution.shares.iter().filter_map(|(uid, shares)| Some((uid, share(shares)?))).collect();
    let name = |uid: &Uid| fleet.get(uid).map_or_else(|| uid.to_string(), |candidate| candidate.name.clone());
    let clusters: BTreeSet<&Uid> = had.keys().chain(has.keys()).copied().collect();
    let mut told = Component { name: component.to_owned(), ..Component::default() };
    let mut gained = 0u64;
    for uid in clusters {
        let (from, to) = (had.get(uid).copied().unwrap_or(0), has.get(uid).copied().unwrap_or(0));
        told.left += u64::from(to);
        gained += u64::from(to.saturating_sub(from));
        match lost.contains(uid) {
            true => told.lost += u64::from(from),
            false => told.moved += u64::from(from.saturating_sub(to)),
        }
        if from != to || had.contains_key(uid) != has.contains_key(uid) {
            told.changes.push(Move { cluster: name(uid), from, to });
        }
    }
    told.changes.sort_by(|one, other| one.cluster.cmp(&other.cluster));
    told.replaced = gained.saturating_sub(told.moved).min(told.lost);
    told.message = solution.unplaced.get(component).cloned().unwrap_or_default();
    // A component that runs in full in every cluster does not lack the replicas of a lost one.
    told.unplaced = if told.message.is_empty() { 0 } else { told.lost - told.replaced };
    told
}
