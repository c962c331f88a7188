//! Duplicated: components that a cluster gets in full and together, in one cluster (`Single`) or in every target
//! (`Duplicated`).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    sync::Arc,
};

use self::spreading::Spreading;
use super::{
    GroupEligibility,
    explain::{Rejections, misfit},
    solver::Solver,
};
use crate::{
    capacity::Room,
    eligibility::{
        fleet::Id,
        policies::{Group, Policies, Spread},
        rules::{Eligibility, EligibilityTable, Tier},
    },
    model::{Demand, placement::Why, quantity::CPU, revision::RenderedComponent},
};

mod spreading;

/// Clusters named in one sentence; the refusals name all of them.
const NAMED_MAX: usize = 3;
const WITH_NAMESPACE: &str = "other applications of the namespace failed over to it";

/// Room that a cluster offers, its id, and the room that would be left.
type Best = (u64, Id, Room);

/// Pods that a cluster must take together.
struct Bundle<'a> {
    /// Component, demand, replicas.
    parts: Vec<(&'a str, &'a Demand, u32)>,
    /// By part: how many fit each cluster.
    capacities: Vec<Arc<Vec<u32>>>,
}

impl<'a> Solver<'a> {
    /// One cluster for the whole group: the one where it runs already (of several, one where it is healthy), else the
    /// one with most room.
    pub fn single(&mut self, group: &Group<'a>, eligibility: &GroupEligibility) {
        let bundle = self.bundle(group);
        let here = self.here(group);
        let stays = |id: &&Id| matches!(eligibility.of(**id), Eligibility::Eligible | Eligibility::NoNewReplicas(_));
        let reported: Vec<_> = match here.len() {
            0 | 1 => Vec::new(),
            _ => group.components.iter().map(|component| self.reported(component)).collect(),
        };
        let is_healthy = |id: Id| reported.iter().all(|known| known.get(&id).is_some_and(|known| known.is_whole));
        let healthy = |id: Id| -> u32 { reported.iter().filter_map(|known| Some(known.get(&id)?.healthy)).sum() };
        let home = here.iter().filter(stays).copied().min_by_key(|&id| (!is_healthy(id), Reverse(healthy(id))));
        let (other, detail) = if let Some(id) = home {
            for component in &group.components {
                let had = self.has(component, id).and_then(|share| share.replicas);
                let now = self.grown(id, component);
                self.give(id, component, now, || match had {
                    Some(_) => in_full(had, now, full(component)),
                    None => "where the application runs already".to_owned(),
                });
            }
            (self.fleet.at(id).name.clone(), "the application runs there already".to_owned())
        } else if let (Some((spare, id, room)), next) = self.roomiest(&bundle, eligibility) {
            let next = next.map(|(spare, id)| format!(", next is {} with {spare}", self.fleet.at(id).name));
            let (reason, detail) = match self.is_preferred(id) {
                true => (WITH_NAMESPACE.to_owned(), WITH_NAMESPACE.to_owned()),
                false => {
                    (format!("most room: {spare}{}", next.unwrap_or_default()), format!("it has most room, {spare}"))
                }
            };
            for component in &group.components {
                self.give(id, component, full(component), || reason.clone());
            }
            self.take(id, room);
            (self.fleet.at(id).name.clone(), detail)
        } else {
            for component in &group.components {
                self.lack(component, no_cluster_fits(self.fleet.len(), self.tally(eligibility)));
            }
            Default::default()
        };
        self.refuse_group(group, eligibility, &bundle, &BTreeMap::new(), &Why::PreferredElsewhere { other, detail });
    }

    /// Every target gets the group in full. A target that runs it keeps it, whatever its room; a new one must have room
    /// for all of it. Of ordered groups of clusters, the first one is used that runs it or could take it. If the policy
    /// has spread constraints, these choose among the targets.
    pub fn duplicated(&mut self, policies: &Policies, group: &Group<'a>, eligibility: &GroupEligibility) {
        let bundle = self.bundle(group);
        let here: BTreeSet<Id> = self.here(group).into_iter().collect();
        let stays = |id: Id| matches!(eligibility.of(id), Eligibility::Eligible | Eligibility::NoNewReplicas(_));
        let tier = |id: Id| eligibility.table.tier(id).group;
        let fitting: Vec<Id> =
            self.eligible(eligibility).filter(|id| !here.contains(id) && self.fits(&bundle, *id)).collect();
        let constraints = policies.of(group).map(|policy| policy.spread_constraints.as_slice()).unwrap_or_default();
        let Spreading { targets, first, left_out } = match constraints.is_empty() {
            true => {
                let targets = here.iter().copied().filter(|&id| stays(id));
                let first = targets.clone().map(tier).min().or_else(|| fitting.iter().copied().map(tier).min());
                let more = fitting.into_iter().filter(|&id| Some(tier(id)) == first);
                Spreading { targets: targets.chain(more).collect(), first, ..Spreading::default() }
            }
            false => self.spread_copies(group, constraints, eligibility, (&here, &fitting)),
        };
        if let Some(fault) = self.total_fault(policies, group, targets.len()) {
            group.components.iter().for_each(|component| self.refer(component, fault.clone()));
        }
        for &id in &targets {
            for component in &group.components {
                let had = self.has(component, id).and_then(|share| share.replicas);
                let now = self.grown(id, component);
                self.give(id, component, now, || in_full(had, now, full(component)));
            }
            if !here.contains(&id)
                && self.counts_on
                && let Some(Ok(room)) = self.room(id).map(|room| misfit(bundle.parts.iter().copied(), room))
            {
                self.take(id, room);
            }
        }
        let named: BTreeSet<Id> = policies.named(group).iter().filter_map(|name| self.fleet.named(name)).collect();
        let in_a_later = |id: Id| first.is_some_and(|first| tier(id) > first);
        match constraints.is_empty() {
            true => self.explain_missing(group, eligibility, (&bundle, first), (&targets, &named)),
            // With spread constraints, a cluster without room is not reported as missing: the spread holds without it.
            // It may be chosen once it has room.
            false => {
                let without = |id: Id| !targets.contains(&id) && !left_out.contains_key(&id) && !in_a_later(id);
                if self.is_waited_for(eligibility, &targets) || self.eligible(eligibility).any(without) {
                    self.wait();
                }
            }
        }
        for component in &group.components {
            if targets.is_empty() && !policies.allows_empty() {
                self.lack(component, no_cluster_fits(self.fleet.len(), self.tally(eligibility)));
            }
        }
        let other = targets.first().map_or_else(String::new, |&id| self.fleet.at(id).name.clone());
        let detail = "an earlier group of the policy has it".to_owned();
        self.refuse_group(group, eligibility, &bundle, &left_out, &Why::PreferredElsewhere { other, detail });
    }

    /// Replicas of a component in a cluster that has or gets a copy. If a copy that runs is to grow, as many are added as
    /// fit; an edit to many more than that waits for a user's confirmation.
    fn grown(&mut self, id: Id, component: &'a RenderedComponent) -> Option<u32> {
        let wanted = full(component)?;
        let had = self.has(component, id).and_then(|share| share.replicas).filter(|had| *had < wanted);
        let demand = self.asked(id, component).and_then(|asked| asked.demand.as_ref());
        let Some((had, demand)) = had.zip(demand).filter(|_| !self.is_scaled(id, component)) else {
            return Some(wanted);
        };
        let fits = self.room(id).map_or(0, |room| room.for_more(demand, had));
        if wanted - had <= fits {
            self.take_more(id, demand, wanted - had);
            return Some(wanted);
        }
        if let Some(why) = self.unconfirmed(component, wanted, had.into()) {
            self.refer(component, why);
            return Some(wanted);
        }
        let now = had + self.room(id).map_or(0, |room| room.for_part(demand)).min(fits);
        self.take_more(id, demand, now - had);
        let (missing, cluster) = (wanted - now, self.fleet.at(id).name.clone());
        let verb = if missing == 1 { "waits" } else { "wait" };
        let what = format!("{now} of {wanted} replicas are placed in {cluster}, {missing} {verb} for room");
        self.lack(component, what);
        let known = self.decision.missing.entry(component.name.clone()).or_default();
        *known = known.saturating_add(missing);
        Some(now)
    }

    /// Whether an autoscaler of the member sets the number of replicas.
    fn is_scaled(&self, id: Id, component: &RenderedComponent) -> bool {
        let report = self.problem.reports.get(self.fleet.uid(id));
        let mut lines = report.into_iter().flat_map(|report| &report.components);
        lines.any(|line| line.name == component.name && line.scaled)
    }

    /// Subtracts more replicas of a copy that runs from the room that this decision has left.
    fn take_more(&mut self, id: Id, demand: &Demand, more: u32) {
        if let Some(mut room) = self.room(id).filter(|_| self.counts_on && more > 0).cloned() {
            room.take(demand, more);
            self.take(id, room);
        }
    }

    /// If replicas were a total and are now counted per cluster, the new sum has to be the total that the policy
    /// states; otherwise, the reason why the edit waits.
    fn total_fault(&self, policies: &Policies, group: &Group<'a>, targets: usize) -> Option<String> {
        let total = policies.of(group)?.total?;
        let before = Policies::read(&self.problem.last.as_ref()?.policies).ok()?;
        let was_divided = |component: &&RenderedComponent| before.spread(&component.name).1 == Spread::Divided;
        let counts = group.components.iter().filter_map(|component| full(component)).map(u64::from);
        let each: u64 = counts.sum();
        let sum = each.saturating_mul(targets as u64);
        (group.components.iter().any(was_divided) && sum != total).then(|| {
            format!(
                "{each} replicas in each of {targets} clusters are {sum}, and the policy says a total of {total}; the revision \
                 that runs goes on"
            )
        })
    }

    /// Whether a cluster that is silent, or closed by other Applications, may become a target.
    fn is_waited_for(&self, eligibility: &GroupEligibility, targets: &BTreeSet<Id>) -> bool {
        let unheard = |status: &Eligibility| match status {
            Eligibility::NoNewReplicas(why) | Eligibility::Ineligible(why) => {
                matches!(why, Why::CapacityUnknown | Why::Silent | Why::NotAccepted)
            }
            Eligibility::Eligible | Eligibility::Evicted(_) => false,
        };
        let aside = |id: Id| {
            matches!(eligibility.of(id), Eligibility::NoNewReplicas(Why::Affinity { .. } | Why::AntiAffinity { .. }))
                && !targets.contains(&id)
        };
        eligibility.table.any(unheard) || eligibility.overridden().any(aside)
    }

    /// Reports where the group is missing. A cluster that a selector chooses may be cordoned or silent without a
    /// report; one that the policy names, or that lacks room, is reported.
    fn explain_missing(
        &mut self,
        group: &Group<'a>,
        eligibility: &GroupEligibility,
        (bundle, first): (&Bundle<'a>, Option<u16>),
        (targets, named): (&BTreeSet<Id>, &BTreeSet<Id>),
    ) {
        let mut waits = self.is_waited_for(eligibility, targets);
        let (mut without, mut more) = (Vec::new(), 0);
        let asked: BTreeSet<Id> = self.eligible(eligibility).chain(named.iter().copied()).collect();
        for &id in asked.difference(targets) {
            let status = eligibility.of(id);
            if *status == Eligibility::Eligible {
                if first.is_some_and(|first| eligibility.table.tier(id).group > first) {
                    continue;
                }
                waits = true;
            }
            if without.len() == NAMED_MAX {
                more += 1;
                continue;
            }
            let why = match status {
                Eligibility::NoNewReplicas(why) | Eligibility::Ineligible(why) | Eligibility::Evicted(why) => {
                    why.clone()
                }
                Eligibility::Eligible => match self.left(bundle, id) {
                    Err((_, why)) => why,
                    // It has room, but an earlier group of clusters has the Application.
                    Ok(_) => continue,
                },
            };
            without.push(format!("{}: {why}", self.fleet.at(id).name));
        }
        if waits {
            self.wait();
        }
        if without.is_empty() {
            return;
        }
        let mut told = without.join("; ");
        if more > 0 {
            told = format!("{told}; and {more} more");
        }
        for component in &group.components {
            self.lack(component, format!("not in every chosen cluster: {told}"));
        }
    }

    fn bundle(&mut self, group: &Group<'a>) -> Bundle<'a> {
        let parts = |component: &&'a RenderedComponent| {
            let component: &'a RenderedComponent = component;
            let asked = self.for_newcomers(component).unwrap_or(component);
            asked.pods(full(component)).map(|(demand, wanted)| (component.name.as_str(), demand, wanted))
        };
        let parts: Vec<_> = group.components.iter().flat_map(parts).collect();
        let capacities = parts.iter().map(|(_, demand, _)| self.fleet.capacities(demand)).collect();
        Bundle { parts, capacities }
    }

    /// Clusters that have any of the group.
    fn here(&self, group: &Group<'a>) -> Vec<Id> {
        let ids: BTreeSet<Id> =
            group.components.iter().flat_map(|component| self.previous(component).keys().copied()).collect();
        ids.into_iter().collect()
    }

    /// The best cluster that the bundle fits, with the room that is left there, and the next best one.
    fn roomiest(&self, bundle: &Bundle<'a>, eligibility: &GroupEligibility) -> (Option<Best>, Option<(u64, Id)>) {
        let claim = |id: Id| {
            ((self.is_preferred(id), Reverse(eligibility.table.tier(id))), self.spare(bundle, id), Reverse(id))
        };
        let could = |id: &Id| self.is_taken_from(*id) || bundle.could(*id);
        let mut claims: BinaryHeap<((bool, Reverse<Tier>), u64, _)> =
            self.eligible(eligibility).filter(could).map(claim).collect();
        let mut best = None;
        while let Some((_, spare, Reverse(id))) = claims.pop() {
            match (self.left(bundle, id), &best) {
                (Ok(room), None) => best = Some((spare, id, room)),
                (Ok(_), Some(_)) => return (best, Some((spare, id))),
                (Err(_), _) => {}
            }
        }
        (best, None)
    }

    /// Applications of one namespace often call each other, so they fail over to the same cluster.
    fn is_preferred(&self, id: Id) -> bool {
        let preferred = &self.problem.failover.preferred;
        !preferred.is_empty() && preferred.contains(self.fleet.uid(id))
    }

    fn fits(&self, bundle: &Bundle<'a>, id: Id) -> bool {
        match self.is_taken_from(id) {
            true => self.left(bundle, id).is_ok(),
            // A single part that fits is enough; several parts may compete for the same room.
            false => bundle.could(id) && (bundle.parts.len() < 2 || self.left(bundle, id).is_ok()),
        }
    }

    /// The room of a cluster after the bundle, or the first component that does not fit.
    fn left(&self, bundle: &Bundle<'a>, id: Id) -> Result<Room, (&'a str, Why)> {
        let nothing = Room::default();
        misfit(bundle.parts.iter().copied(), self.room(id).unwrap_or(&nothing))
    }

    /// How much room a cluster offers: the number of replicas of the group's most demanding component, or free
    /// millicores.
    fn spare(&self, bundle: &Bundle<'a>, id: Id) -> u64 {
        let Some(room) = self.room(id) else { return 0 };
        let counts = |place: usize| match self.is_taken_from(id) {
            true => room.for_demand(bundle.parts[place].1),
            false => bundle.capacities[place][id as usize],
        };
        let replicas = (0..bundle.parts.len()).map(counts).min();
        replicas.map_or_else(|| room.free(CPU).max(0) as u64, u64::from)
    }

    fn refuse_group(
        &mut self,
        group: &Group<'a>,
        eligibility: &GroupEligibility,
        bundle: &Bundle<'a>,
        explicit: &BTreeMap<Id, Why>,
        otherwise: &Why,
    ) {
        let parts: Vec<_> =
            bundle.parts.iter().map(|&(name, demand, wanted)| (name.to_owned(), demand.clone(), wanted)).collect();
        let taken: Vec<(Id, &str, Why)> = self
            .taken_from()
            .filter(|&id| *eligibility.of(id) == Eligibility::Eligible)
            .filter_map(|id| self.left(bundle, id).err().map(|(faulty, why)| (id, faulty, why)))
            .collect();
        for component in &group.components {
            let mut rejections = Rejections::new(component, eligibility).otherwise(otherwise.clone());
            rejections.bundle = parts.clone();
            rejections.explicit = explicit.clone();
            for (id, faulty, why) in &taken {
                let why = match *faulty == component.name {
                    true => why.clone(),
                    false => Why::DependsOn { component: (*faulty).to_owned() },
                };
                rejections.explicit.insert(*id, why);
            }
            self.refuse(rejections);
        }
    }
}

impl Bundle<'_> {
    /// Whether each part would fit the cluster alone.
    fn could(&self, id: Id) -> bool {
        self.parts.iter().zip(&self.capacities).all(|(&(_, _, wanted), fits)| fits[id as usize] >= wanted)
    }
}

impl EligibilityTable {
    /// Whether the eligibility of any cluster satisfies `holds`.
    pub fn any(&self, holds: impl Fn(&Eligibility) -> bool) -> bool {
        let meant = self.holding(holds);
        self.codes().iter().any(|&code| meant[code as usize])
    }
}

fn in_full(had: Option<u32>, now: Option<u32>, wanted: Option<u32>) -> String {
    if let Some((now, wanted)) = now.zip(wanted).filter(|(now, wanted)| now < wanted) {
        return format!("{now} of {wanted}: as many as fit");
    }
    match had.zip(now) {
        Some((had, now)) if now < had => format!("all replicas, down from {had}: the application asks for {now}"),
        Some((had, now)) if now > had => format!("all replicas, up from {had}: the application asks for {now}"),
        _ => "all replicas".into(),
    }
}

fn full(component: &RenderedComponent) -> Option<u32> {
    component.replicas.as_ref().map(|replicas| replicas.count)
}

/// A reason as part of a sentence that counts.
pub fn word(why: &Why) -> &'static str {
    match why {
        Why::NotAccepted => "not accepted",
        Why::Deleting => "being deleted",
        Why::Draining => "being drained",
        Why::Cordoned => "cordoned",
        Why::Silent => "without heartbeats",
        Why::CapacityUnknown => "without a report of their capacity",
        Why::NoRoom { .. } | Why::BelowMinimum { .. } => "without room",
        Why::NotNamed | Why::SelectorMismatch { .. } | Why::ExpressionFalse { .. } | Why::NoGroup | Why::NoWeight => {
            "not chosen by the policies"
        }
        Why::RuleFalse { .. } | Why::NoHeadroom { .. } | Why::PluginRefused { .. } => {
            "refused by a rule of the platform"
        }
        Why::RuleFailed { .. } => "for which a rule of the platform fails",
        Why::Affinity { .. } => "without the applications that it must run with",
        Why::AntiAffinity { .. } => "with applications that it must run apart from",
        Why::ExpressionFailed { .. } => "for which the expression of the policy fails",
        Why::NoSuchCluster => "unknown",
        Why::PreferredElsewhere { .. } => "less preferred",
        Why::DependsOn { .. } | Why::AllOrNothing { .. } => "without room for all components",
        Why::Tainted { .. } => "tainted",
        Why::Spread { .. } => "excluded by the spread",
        Why::Preempted { .. } => "making room for others",
        Why::AgentTooOld => "with an agent that is too old for fencing",
        Why::Delayed { .. } => "where it starts later",
        Why::Returned => "lost until a moment ago",
        Why::KeepsRevision { .. } => "with an older revision",
    }
}

/// Why no cluster got it, with counts: `no cluster can take it: 2 without room, 1 silent`.
pub fn no_cluster_fits(clusters: usize, counts: BTreeMap<&'static str, usize>) -> String {
    if clusters == 0 {
        return "no cluster has joined".into();
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|&(word, count)| (Reverse(count), word));
    let words: Vec<_> = counts.iter().map(|(word, count)| format!("{count} {word}")).collect();
    format!("no cluster can take it: {}", words.join(", "))
}
