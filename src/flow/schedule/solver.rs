//! The state of one decision: free room, shares given so far, and reasons for clusters that get none.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Decision, Eviction, Problem, duplicated::word, explain::Rejections, integer::Broken, upgrade::Upgrade};
use crate::{
    capacity::Room,
    eligibility::{
        fleet::{Fleet, Id},
        neighbours::{circle, closed},
        policies::{Group, Policies, Spread},
        profile::Found,
        rules::{Eligibility, EligibilityTable},
    },
    model::{
        Demand,
        placement::{Share, Why},
        revision::RenderedComponent,
    },
    observe::Reported,
};

pub struct Solver<'a> {
    pub problem: &'a Problem,
    pub fleet: &'a mut Fleet,
    pub upgrade: &'a Upgrade<'a>,
    /// Whether components that are placed later need to know how much room is left.
    pub counts_on: bool,
    /// Free room of the clusters where this decision has already placed something.
    rooms: BTreeMap<Id, Room>,
    /// Component → cluster → its previous share.
    previous: BTreeMap<&'a str, BTreeMap<Id, &'a Share>>,
    pub(super) decision: Decision,
}

/// The eligibility of each cluster for a group of components, in this decision.
#[derive(Debug, Clone)]
pub struct GroupEligibility {
    pub table: Arc<EligibilityTable>,
    /// Eligibility that holds for this decision only, and replaces that of the table.
    pub(super) overrides: BTreeMap<Id, Eligibility>,
}

impl GroupEligibility {
    pub fn of(&self, id: Id) -> &Eligibility {
        self.overrides.get(&id).unwrap_or_else(|| self.table.of(id))
    }

    pub fn overridden(&self) -> impl Iterator<Item = Id> {
        self.overrides.keys().copied()
    }
}

impl<'a> Solver<'a> {
    fn new(problem: &'a Problem, fleet: &'a mut Fleet, upgrade: &'a Upgrade<'a>) -> Self {
        let mut previous: BTreeMap<&str, BTreeMap<Id, &Share>> = BTreeMap::new();
        for row in problem.previous.iter().flat_map(|placement| &placement.rows) {
            let Some(id) = fleet.id(&row.cluster) else { continue };
            for (component, share) in &row.components {
                previous.entry(component).or_default().insert(id, share);
            }
        }
        let counts_on = problem.components.len() > 1;
        Self {
            problem,
            fleet,
            upgrade,
            counts_on,
            rooms: upgrade.rooms.clone(),
            previous,
            decision: Decision::default(),
        }
    }

    fn run(mut self) -> Decision {
        match Policies::read(&self.problem.policies) {
            Ok(policies) => {
                let components = &self.problem.components;
                let followers = policies.followers(components);
                let leading = components.iter().filter(|component| !followers.contains_key(component.name.as_str()));
                let mut eligibilities: BTreeMap<&str, GroupEligibility> = BTreeMap::new();
                for group in &policies.groups(leading) {
                    let eligibility = self.place(&policies, group);
                    eligibilities.extend(
                        group.components.iter().map(|component| (component.name.as_str(), eligibility.clone())),
                    );
                }
                for component in components.iter() {
                    if let Some(leaders) = followers.get(component.name.as_str()) {
                        self.follow(component, leaders, &eligibilities);
                    }
                }
            }
            // Nothing can be decided, so nothing changes.
            Err(fault) => self.change_nothing(&self.problem.components.iter().collect::<Vec<_>>(), &fault),
        }
        self.drop_unknown();
        self.decision
    }

    /// A cluster that keeps an older revision does not run components that this revision lacks.
    fn drop_unknown(&mut self) {
        let components = &self.problem.components;
        if self.problem.turns.is_some() {
            self.decision.shares.retain(|&id, shares| {
                let Some(known) = self.problem.waits_with(self.fleet.uid(id)) else { return true };
                shares.retain(|name, _| known.iter().any(|known| known.name == *name));
                !shares.is_empty()
            });
        }
        for (id, why) in self.upgrade.kept() {
            let Some(shares) = self.decision.shares.get_mut(&id) else { continue };
            let unknown = components.iter().filter(|component| self.upgrade.asked(id, component).is_none());
            let dropped: Vec<_> = unknown.filter(|component| shares.remove(&component.name).is_some()).collect();
            if shares.is_empty() {
                self.decision.shares.remove(&id);
            }
            for component in dropped {
                if self.holders(component).is_empty() {
                    self.lack(component, format!("{} {why}", self.fleet.at(id).name));
                }
            }
        }
    }

    /// All these components stay as they are, for this reason.
    fn change_nothing(&mut self, components: &[&RenderedComponent], reason: &str) {
        for component in components.iter() {
            for id in self.previous(component).keys().copied().collect::<Vec<_>>() {
                self.keep(id, component);
            }
            self.lack(component, reason.to_owned());
        }
    }

    /// Notes where a component runs although the policies exclude the cluster.
    fn exclude(&mut self, component: &RenderedComponent, is_excluded: impl Fn(&Self, Id) -> bool) {
        let runs = self.previous(component).keys().copied();
        for id in runs.filter(|&id| is_excluded(self, id)).collect::<Vec<_>>() {
            self.decision.excluded.entry(id).or_default().insert(component.name.clone());
        }
    }

    /// Places a component wherever any of `leaders` runs, because their pods reference its objects.
    fn follow(
        &mut self,
        component: &'a RenderedComponent,
        leaders: &BTreeSet<&str>,
        eligibilities: &BTreeMap<&str, GroupEligibility>,
    ) {
        let shares = self.decision.shares.iter();
        let leader_in =
            |shares: &BTreeMap<String, Share>| leaders.iter().find(|name| shares.contains_key(**name)).copied();
        let targets: Vec<(Id, &str)> = shares.filter_map(|(&id, shares)| Some((id, leader_in(shares)?))).collect();
        for &(id, leader) in &targets {
            self.give(id, component, None, || format!("{leader} needs it"));
        }
        self.exclude(component, |solver, id| {
            let excluded = solver.decision.excluded.get(&id);
            let runs = |name: &&&str| solver.previous.get(**name).is_some_and(|clusters| clusters.contains_key(&id));
            leaders.iter().filter(runs).all(|name| excluded.is_some_and(|excluded| excluded.contains(*name)))
        });
        let Some((first, eligibility)) = leaders.iter().find_map(|name| Some((*name, eligibilities.get(name)?))) else {
            return;
        };
        if targets.is_empty() {
            self.lack(component, format!("{first} needs it, and runs nowhere"));
        }
        self.refuse(Rejections::new(component, eligibility).otherwise(Why::DependsOn { component: first.to_owned() }));
    }

    fn place(&mut self, policies: &Policies, group: &Group<'a>) -> GroupEligibility {
        let found = match self.problem.profiles.find(policies.profile(group)) {
            Ok(found) => found,
            Err(fault) => {
                self.change_nothing(&group.components, &fault);
                return self.eligibility(policies, group, None);
            }
        };
        let mut eligibility = self.eligibility(policies, group, found);
        let selects = self.selects(group, policies, &eligibility.table);
        self.start_where_found(group, &eligibility);
        let strangers = self.strangers(policies, group, &mut eligibility);
        let is_unselected = !selects && (!policies.allows_empty() || self.runs(group));
        let unselected = is_unselected.then(|| self.keep_unselected(group, &mut eligibility, &strangers));
        let affinity = policies.of(group).and_then(|policy| policy.affinity.as_ref());
        if let Some(circle) = affinity.and_then(|affinity| circle(Some(affinity), &self.problem.neighbours)) {
            let homeless = |component: &&&RenderedComponent| self.previous(component).is_empty();
            for component in group.components.iter().filter(homeless).copied().collect::<Vec<_>>() {
                self.lack(component, circle.clone());
            }
        }
        match (group.spread, policies.of(group)) {
            (Spread::Single, _) => self.single(group, &eligibility),
            (Spread::Divided, Some(policy)) => self.divided(group, policy, &eligibility),
            _ => self.duplicated(policies, group, &eligibility),
        }
        self.keep_homeless(group);
        if let Some(unselected) = unselected {
            self.explain_unselected(group, unselected);
        }
        if !strangers.is_empty() {
            group.components.iter().for_each(|component| self.lack(component, strangers.clone()));
        }
        eligibility
    }

    /// Components that run nowhere yet start where their objects exist, if they may run there.
    fn start_where_found(&mut self, group: &Group<'a>, eligibility: &GroupEligibility) {
        let (problem, fleet) = (self.problem, &*self.fleet);
        let may_run = |id: &Id| matches!(eligibility.of(*id), Eligibility::Eligible | Eligibility::NoNewReplicas(_));
        for component in &group.components {
            let places =
                problem.found.iter().filter_map(|(uid, found)| Some((fleet.id(uid)?, found.get(&component.name)?)));
            let is_free = group.spread == Spread::Divided && !component.may_have_data();
            let is_open = |id: &Id| !is_free || self.can_resume(*id, component);
            let places: BTreeMap<Id, &Share> = places.filter(|(id, _)| may_run(id) && is_open(id)).collect();
            if !places.is_empty() {
                self.previous.entry(&component.name).or_insert(places);
            }
        }
    }

    /// Whether a cluster in which the objects of a component were found can run it now. A total that started in another
    /// one would run nowhere, or take room that is not known.
    fn can_resume(&self, id: Id, component: &RenderedComponent) -> bool {
        let (problem, cluster) = (self.problem, self.fleet.uid(id));
        let rows = problem.previous.iter().flat_map(|previous| &previous.rows).filter(|row| row.cluster == *cluster);
        let is_removed =
            rows.flat_map(|row| &row.removals).any(|removal| Some(&removal.object) == component.main_object());
        problem.waits_with(cluster).is_none()
            && problem.lost.get(cluster).is_none_or(|loss| !loss.is_silent())
            && (!is_removed || self.fleet.at(id).room.is_some())
    }

    fn eligibility(&mut self, policies: &Policies, group: &Group<'a>, found: Option<Found<'_>>) -> GroupEligibility {
        let expression = policies.of(group).and_then(|policy| policy.expression.as_deref());
        let expression = expression.map(|text| self.fleet.expression(text));
        let (key, rules) = policies.rules(group, expression, found);
        let table = self.fleet.eligibility(&key, &rules, self.problem.now);
        self.note_unheard(&table);
        let mut overrides = BTreeMap::new();
        for id in self.problem.held.iter().filter_map(|uid| self.fleet.id(uid)) {
            if let Eligibility::Ineligible(why) = table.of(id) {
                overrides.insert(id, Eligibility::NoNewReplicas(why.clone()));
                self.decision.held |= group.components.iter().any(|component| self.has(component, id).is_some());
            }
        }
        for component in &group.components {
            self.exclude(component, |_, id| matches!(table.of(id), Eligibility::Ineligible(_)));
        }
        self.add_evictions(group, &table, &mut overrides);
        for id in self.problem.lost.keys().filter_map(|uid| self.fleet.id(uid)) {
            if *table.of(id) == Eligibility::Eligible {
                overrides.entry(id).or_insert(Eligibility::NoNewReplicas(Why::Returned));
            }
        }
        if !self.problem.failover.without_fencing.is_empty() {
            let policy = self.problem.failover_policy();
            let is_fenced = group.components.iter().any(|component| policy.fences(&component.name));
            for id in self.problem.failover.without_fencing.iter().filter_map(|uid| self.fleet.id(uid)) {
                if is_fenced && *table.of(id) == Eligibility::Eligible {
                    overrides.entry(id).or_insert(Eligibility::NoNewReplicas(Why::AgentTooOld));
                }
            }
        }
        let spared = self.problem.turns.iter().filter(|turns| turns.spares_candidates).flat_map(|turns| &turns.takes);
        for id in spared.filter_map(|uid| self.fleet.id(uid)).filter(|id| *table.of(*id) == Eligibility::Eligible) {
            let why = Why::Delayed { detail: "its revision is not proven yet".into() };
            overrides.entry(id).or_insert(Eligibility::NoNewReplicas(why));
        }
        let lacks = |id: Id| group.components.iter().any(|component| self.asked(id, component).is_none());
        for (id, why) in self.upgrade.kept().filter(|(id, _)| *table.of(*id) == Eligibility::Eligible && lacks(*id)) {
            overrides.insert(id, Eligibility::NoNewReplicas(why.clone()));
        }
        let affinity = policies.of(group).and_then(|policy| policy.affinity.as_ref());
        if affinity.is_some() || !self.problem.neighbours.is_empty() {
            for (id, why) in closed(self.fleet, affinity, &self.problem.neighbours) {
                if *table.of(id) == Eligibility::Eligible {
                    overrides.insert(id, Eligibility::NoNewReplicas(why));
                }
            }
        }
        let eligibility = GroupEligibility { table, overrides };
        let holders = group.components.iter().flat_map(|component| self.previous(component).keys());
        let end = holders.filter_map(|&id| eligibility.table.end(id)).min();
        self.decision.until = self.decision.until.into_iter().chain(end).min();
        eligibility
    }

    fn note_unheard(&mut self, table: &EligibilityTable) {
        let unheard = table.holding(|status| *status == Eligibility::NoNewReplicas(Why::CapacityUnknown));
        if unheard.contains(&true) {
            let codes = table.codes().iter().zip(0..);
            self.decision.unheard.extend(codes.filter(|(code, _)| unheard[**code as usize]).map(|(_, id)| id));
        }
    }

    /// Clusters where the group makes room for others: components that leave together are evicted, a divided total gets
    /// no new replicas there.
    fn add_evictions(&self, group: &Group<'a>, table: &EligibilityTable, overrides: &mut BTreeMap<Id, Eligibility>) {
        for (uid, components) in &self.problem.evictions {
            let Some(id) = self.fleet.id(uid).filter(|_| !self.problem.held.contains(uid)) else { continue };
            let Some(eviction) = group.components.iter().find_map(|component| components.get(&component.name)) else {
                continue;
            };
            let why = Why::Preempted { by: eviction.by.clone() };
            match (group.spread, table.of(id)) {
                (_, Eligibility::Evicted(_)) => {}
                (Spread::Divided, Eligibility::Eligible) => drop(overrides.insert(id, Eligibility::NoNewReplicas(why))),
                (Spread::Divided, _) => {}
                (Spread::Single | Spread::Duplicated, _) => drop(overrides.insert(id, Eligibility::Evicted(why))),
            }
        }
    }

    /// The replicas that a component has to give up in a cluster, unless removals there wait for a user's confirmation.
    pub fn eviction(&self, id: Id, component: &RenderedComponent) -> Option<&'a Eviction> {
        let uid = self.fleet.uid(id);
        let eviction = self.problem.evictions.get(uid)?.get(&component.name)?;
        (!self.problem.held.contains(uid)).then_some(eviction)
    }

    /// Eligible clusters, in order of ids.
    pub fn eligible<'p>(&self, eligibility: &'p GroupEligibility) -> impl Iterator<Item = Id> + use<'p> {
        let codes = eligibility.table.codes().iter().zip(0..);
        codes
            .filter(|&(&code, id)| code == EligibilityTable::ELIGIBLE && !eligibility.overrides.contains_key(&id))
            .map(|(_, id)| id)
    }

    pub fn room(&self, id: Id) -> Option<&Room> {
        self.rooms.get(&id).or(self.fleet.at(id).room.as_ref())
    }

    pub fn scarce(&self, id: Id, demand: &Demand) -> String {
        self.room(id).map(|room| room.scarce(demand)).unwrap_or_default()
    }

    pub fn take(&mut self, id: Id, room: Room) {
        self.rooms.insert(id, room);
    }

    pub fn is_taken_from(&self, id: Id) -> bool {
        self.rooms.contains_key(&id)
    }

    pub fn taken_from(&self) -> impl Iterator<Item = Id> {
        self.rooms.keys().copied()
    }

    pub fn previous(&self, component: &RenderedComponent) -> &BTreeMap<Id, &'a Share> {
        static NONE: BTreeMap<Id, &Share> = BTreeMap::new();
        self.previous.get(component.name.as_str()).unwrap_or(&NONE)
    }

    /// Cluster → replicas it has.
    pub fn counts(&self, component: &RenderedComponent) -> Vec<(Id, u32)> {
        self.previous(component).iter().map(|(&id, share)| (id, share.replicas.unwrap_or(0))).collect()
    }

    pub fn has(&self, component: &RenderedComponent, id: Id) -> Option<&'a Share> {
        self.previous(component).get(&id).copied()
    }

    /// The reports about a component from clusters that are not silent.
    pub fn reported(&self, component: &RenderedComponent) -> BTreeMap<Id, Reported> {
        let rows = self.problem.previous.iter().flat_map(|placement| &placement.rows);
        let heard = rows.filter_map(|row| {
            let id = self.fleet.id(&row.cluster).filter(|&id| !self.fleet.at(id).silent)?;
            let report = self.problem.reports.get(&row.cluster)?;
            Some((id, Reported::of(row, Some(report), &component.name)))
        });
        heard.collect()
    }

    pub fn give(
        &mut self,
        id: Id,
        component: &RenderedComponent,
        replicas: Option<u32>,
        reason: impl FnOnce() -> String,
    ) {
        // An unchanged share keeps its reason, so that the decision equals the previous one.
        let share = match self.has(component, id) {
            Some(share) if share.replicas == replicas => share.clone(),
            _ => Share { replicas, reason: reason() },
        };
        self.decision.shares.entry(id).or_default().insert(component.name.clone(), share);
    }

    /// The component stays in the cluster as it is, except for replicas that are evicted.
    pub fn keep(&mut self, id: Id, component: &RenderedComponent) {
        let Some(share) = self.has(component, id).filter(|_| !self.fleet.at(id).deleting) else { return };
        let Some(Eviction { keeps, by, .. }) = self.eviction(id, component) else {
            return self.give(id, component, share.replicas, String::new);
        };
        let stays = share.replicas.map(|had| had.min(*keeps)).filter(|stays| *stays > 0);
        if stays.is_some() {
            self.give(id, component, stays, || makes_room(by));
        }
    }

    pub fn refuse(&mut self, rejections: Rejections) {
        self.decision.rejections.push(rejections);
    }

    /// A component as a cluster is to run it; `None` where the revision that the cluster keeps does not have it.
    pub fn asked(&self, id: Id, component: &'a RenderedComponent) -> Option<&'a RenderedComponent> {
        match self.problem.waits_with(self.fleet.uid(id)) {
            Some(components) => components.iter().find(|known| known.name == component.name),
            None => self.upgrade.asked(id, component),
        }
    }

    /// The component as a cluster gets it that runs nothing yet; `None` if the stable revision does not have it.
    pub fn for_newcomers(&self, component: &'a RenderedComponent) -> Option<&'a RenderedComponent> {
        self.problem.stable().map_or(Some(component), |stable| stable.iter().find(|known| known.name == component.name))
    }

    /// The component in the last decision, if users have changed the Application since.
    pub fn last(&self, component: &RenderedComponent) -> Option<&'a RenderedComponent> {
        self.problem.last.as_ref()?.components.iter().find(|last| last.name == component.name)
    }

    /// The edit waits for a user's confirmation because of this component.
    pub fn refer(&mut self, component: &RenderedComponent, what: String) {
        self.lack(component, what);
        self.decision.unconfirmed.insert(component.name.clone());
    }

    /// The solver has a defect: the component stays where it is, and the defect is reported.
    pub fn broke(&mut self, component: &RenderedComponent, broken: Broken) {
        for id in self.previous(component).keys().copied().collect::<Vec<_>>() {
            self.keep(id, component);
        }
        self.lack(component, broken.to_string());
        self.decision.broken = Some(broken);
    }

    /// The first reason stays: it is the most specific one.
    pub fn lack(&mut self, component: &RenderedComponent, what: String) {
        self.wait();
        self.decision.unplaced.entry(component.name.clone()).or_insert(what);
    }

    pub fn wait(&mut self) {
        self.decision.waiting = true;
    }

    pub fn holders(&self, component: &RenderedComponent) -> Vec<Id> {
        let shares = self.decision.shares.iter();
        shares.filter(|(_, shares)| shares.contains_key(&component.name)).map(|(&id, _)| id).collect()
    }

    pub fn count_rebalanced(&mut self, replicas: u64) {
        self.decision.rebalanced += replicas;
    }

    /// Number of clusters by reason; an eligible cluster counts as "without room".
    pub fn tally(&self, eligibility: &GroupEligibility) -> BTreeMap<&'static str, usize> {
        let word = |status: &Eligibility| match status {
            Eligibility::Eligible => "without room",
            Eligibility::NoNewReplicas(why) | Eligibility::Ineligible(why) | Eligibility::Evicted(why) => word(why),
        };
        let mut counts: BTreeMap<&'static str, usize> = BTreeMap::new();
        for (status, count) in eligibility.table.counts() {
            *counts.entry(word(status)).or_default() += count;
        }
        for (&id, overrides) in &eligibility.overrides {
            *counts.entry(word(overrides)).or_default() += 1;
            *counts.entry(word(eligibility.table.of(id))).or_default() -= 1;
        }
        counts.retain(|_, count| *count > 0);
        counts
    }
}

/// Why a part is smaller than it was.
pub fn makes_room(by: &str) -> String {
    format!("makes room for {by}")
}

/// Places all components, once it is decided which revision each cluster runs.
pub fn decide(fleet: &mut Fleet, problem: &Problem, upgrade: &Upgrade<'_>) -> Decision {
    let decision = Solver::new(problem, fleet, upgrade).run();
    let whole = || Policies::read(&problem.policies).is_ok_and(|policies| policies.all_or_nothing());
    match !decision.unplaced.is_empty() && decision.unconfirmed.is_empty() && whole() {
        true => keep_all(fleet, problem, upgrade, decision),
        false => decision,
    }
}

/// Whether a decision only takes replicas away that are more than the component asks for.
fn loses_only_surplus(component: &RenderedComponent, previous: &BTreeMap<Id, &Share>, decided: &Decision) -> bool {
    let share = |id: &Id| decided.shares.get(id)?.get(&component.name)?.replicas;
    let count = |(id, had): (&Id, &&Share)| Some(share(id).unwrap_or(0)).filter(|&now| Some(now) <= had.replicas);
    let counts: Option<Vec<u32>> = previous.iter().map(count).collect();
    let wanted = component.replicas.as_ref().map_or(0, |replicas| replicas.count);
    counts.is_some_and(|counts| counts.iter().map(|&count| u64::from(count)).sum::<u64>() >= wanted.into())
}

/// Keeps everything except surplus replicas as it is, because the Application is all or nothing and was not placed whole.
fn keep_all(fleet: &mut Fleet, problem: &Problem, upgrade: &Upgrade<'_>, decided: Decision) -> Decision {
    let missing = decided.unplaced.keys().next().cloned().unwrap_or_default();
    let mut solver = Solver::new(problem, fleet, upgrade);
    let components: BTreeSet<&str> = problem.components.iter().map(|component| component.name.as_str()).collect();
    for component in problem.components.iter() {
        let surplus_leaves = loses_only_surplus(component, solver.previous(component), &decided);
        for id in solver.previous(component).keys().copied().collect::<Vec<_>>() {
            let share = decided.shares.get(&id).and_then(|shares| shares.get(&component.name));
            match share {
                _ if !surplus_leaves => solver.keep(id, component),
                Some(share) => solver.give(id, component, share.replicas, || share.reason.clone()),
                None => {}
            }
        }
    }
    let mut kept = solver.decision;
    for (id, shares) in &decided.shares {
        for name in shares.keys().filter(|name| components.contains(name.as_str())) {
            if kept.shares.get(id).is_none_or(|shares| !shares.contains_key(name)) {
                let wanted = problem
                    .components
                    .iter()
                    .find(|known| known.name == *name)
                    .and_then(|known| known.replicas.as_ref());
                let part = decided.missing.get(name).zip(wanted).filter(|_| *name == missing);
                let why = match part {
                    Some((lacks, wanted)) => {
                        let (all, fit) = (wanted.count, wanted.count.saturating_sub(*lacks));
                        let detail = format!("all {all} replicas or none, and only {fit} fit");
                        Why::PreferredElsewhere { other: String::new(), detail }
                    }
                    None => Why::AllOrNothing { component: missing.clone() },
                };
                kept.specific.push((*id, name.clone(), why));
            }
        }
    }
    let unplaced = problem.components.iter().map(|component| {
        let why = || format!("nothing new is placed until {missing} is: {}", decided.unplaced[&missing]);
        let what = decided.unplaced.get(&component.name).cloned().unwrap_or_else(why);
        (component.name.clone(), what)
    });
    kept.unplaced = unplaced.collect();
    let missing = BTreeMap::new();
    Decision { shares: kept.shares, specific: kept.specific, unplaced: kept.unplaced, missing, ..decided }
}
