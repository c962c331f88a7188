//! Divided: distributes a component's total replicas over clusters.
//!
//! Owns: the translation of a component and the fleet into the small integer problem ([`super::integer`]) and back,
//! with the reasons.
//!
//! Only the difference to the previous placement is divided. New replicas go where the policy says; surplus ones are
//! taken in the same proportions; those of a cluster that becomes ineligible move. If the difference does not fit, as
//! many replicas as fit are placed ([`super::part`]), and what runs stays.
//!
//! In a cluster that keeps an older revision, replicas have the requests of that revision ([`super::upgrade`]).

use std::{borrow::Cow, collections::BTreeMap};

use super::{
    Eviction, GroupEligibility,
    duplicated::no_cluster_fits,
    explain::{Rejections, Shortage, misfit},
    integer::{self, Answer, Count, Slot, Task, Verdict},
    part::part,
    rebalance::{Rebalance, Terms, rebalance},
    shortlist::Shortlist,
    solver::{Solver, makes_room},
};
use crate::{
    capacity::Room,
    eligibility::{
        fleet::{Domains, Id},
        policies::Group,
        rules::{Eligibility, EligibilityTable, Limit},
    },
    model::{
        Demand,
        application::{Division, PlacementPolicy, SpreadConstraint},
        placement::Why,
        revision::RenderedComponent,
    },
};

/// What the policy says about dividing a component.
struct Ask<'a> {
    division: Division,
    constraints: &'a [SpreadConstraint],
    max_moves: Option<u32>,
    afresh: bool,
}

/// A slot, and facts of its cluster that the integer problem does not need.
pub struct Part {
    pub slot: Slot,
    pub status: Eligibility,
    /// Why an eligible cluster cannot get replicas.
    pub why: Option<Why>,
}

impl<'a> Solver<'a> {
    pub fn divided(&mut self, group: &Group<'a>, policy: &PlacementPolicy, eligibility: &GroupEligibility) {
        let (counted, others): (Vec<_>, Vec<_>) =
            group.components.iter().copied().partition(|component| component.replicas.is_some());
        for component in &counted {
            self.divide_one(component, policy, eligibility);
        }
        // A component without replicas to count (a ConfigMap, a Job) goes wherever the counted components of its group
        // run.
        for component in others {
            let targets: Vec<Id> = match counted.is_empty() {
                true => self.eligible(eligibility).collect(),
                false => counted.iter().flat_map(|counted| self.holders(counted)).collect(),
            };
            for id in targets {
                self.give(id, component, None, || "where the divided components run".into());
            }
            if counted.is_empty() {
                for id in self.previous(component).keys().copied().collect::<Vec<_>>() {
                    if matches!(eligibility.of(id), Eligibility::NoNewReplicas(_)) {
                        self.keep(id, component);
                    }
                }
            }
            let otherwise = counted.first().map(|counted| Why::DependsOn { component: counted.name.clone() });
            self.refuse(Rejections::new(component, eligibility).otherwise(otherwise.unwrap_or(Why::NotNamed)));
        }
    }

    fn divide_one(
        &mut self,
        component: &'a RenderedComponent,
        policy: &PlacementPolicy,
        eligibility: &GroupEligibility,
    ) {
        let wanted = component.replicas.as_ref().map_or(0, |replicas| replicas.count);
        let demand = component.demand.clone().unwrap_or_default();
        let ask = Ask {
            division: policy.division,
            constraints: &policy.spread_constraints,
            max_moves: policy.max_moves,
            afresh: self.reweighs(component, policy),
        };
        let capacities = self.fleet.capacities(&demand);
        let domains: Vec<_> = ask.constraints.iter().map(|constraint| self.domains(constraint)).collect();

        // Clusters that run the component are evaluated one by one; of the others, only those that could get replicas.
        let mut parts: BTreeMap<Id, Part> = BTreeMap::new();
        for (id, had) in self.counts(component) {
            parts.insert(id, self.part(id, had, component, eligibility, capacities[id as usize]));
        }
        // The columns do not count companion pods, which every cluster runs besides the replicas.
        // Nor do they know the demands of other revisions.
        let is_alike = |known: &RenderedComponent| known.demand == component.demand && known.companions.is_empty();
        let has_column = is_alike(component) && self.for_newcomers(component).is_some_and(is_alike);
        let open = self.eligible(eligibility).filter(|_| !has_column);
        let waiting =
            self.problem.turns.iter().flat_map(|turns| turns.keeps.keys()).filter_map(|uid| self.fleet.id(uid));
        let kept = self.upgrade.kept().map(|(id, _)| id).chain(waiting);
        for id in self.taken_from().chain(eligibility.overridden()).chain(open).chain(kept) {
            let part = || self.part(id, 0, component, eligibility, capacities[id as usize]);
            parts.entry(id).or_insert_with(part);
        }
        let looked_at: Vec<Id> = parts.keys().copied().collect();
        let shortlist = Shortlist {
            table: &eligibility.table,
            capacities: &capacities,
            domains: &domains,
            looked_at: &looked_at,
            // Even with a total of zero, some cluster gets the workload.
            needed: wanted.max(1),
            weighted: ask.division == Division::Weighted,
        };
        let listed = shortlist.list();
        let open = |slot: Slot| Part { slot, status: Eligibility::Eligible, why: None };
        let mut parts: Vec<Part> = parts.into_values().chain(listed.slots.into_iter().map(open)).collect();
        parts.sort_unstable_by_key(|part| part.slot.id);
        if self.problem.is_for_next_clusters(&component.name) {
            parts.iter_mut().filter(|part| part.slot.current > 0).for_each(|part| part.slot.room = 0);
        }
        for part in &mut parts {
            let id = part.slot.id as usize;
            let held = part.slot.current > 0 && self.problem.held.contains(self.fleet.uid(part.slot.id));
            ask.fit(part, held, &eligibility.table, |number| domains[number].of.get(id).copied());
            self.decision.held |= held && part.why.is_some();
        }

        if parts.iter().map(|part| u64::from(part.slot.kept)).sum::<u64>() > wanted.into() {
            let reported = self.reported(component);
            for Part { slot, .. } in &mut parts {
                slot.unhealthy = reported.get(&slot.id).map_or(0, |known| known.unhealthy.min(slot.kept));
            }
        }

        let slots: Vec<Slot> = parts.iter().map(|part| part.slot.clone()).collect();
        let ids: Vec<Id> = slots.iter().map(|slot| slot.id).collect();
        let counts: Vec<Count> =
            ask.constraints.iter().zip(&domains).map(|(asked, of)| count(asked, of, &ids)).collect();
        let task = Task {
            wanted,
            slots: &slots,
            beyond: listed.beyond,
            division: ask.division,
            counts: &counts,
            max_moves: ask.max_moves,
            afresh: ask.afresh,
            falls: self.last(component).and_then(|last| last.replicas.as_ref()).is_some_and(|had| had.count > wanted),
            rebalances: Some(self.terms(policy, wanted)).filter(|_| !self.problem.rebalance.is_no()),
        };
        let answer = match integer::solve(&task) {
            Ok(Answer { verdict: verdict @ (Verdict::Part { .. } | Verdict::Unspreadable), .. }) => {
                let runs = self.counts(component).iter().map(|(_, count)| u64::from(*count)).sum();
                if let Some(why) = self.unconfirmed(component, wanted, runs) {
                    self.refer(component, why);
                    let shortage = Shortage { demand: demand.clone(), capacities, wanted, enough: u32::MAX };
                    return self.explain_room(component, &parts, (eligibility, shortage));
                }
                self.keep_free(&mut parts, component, wanted);
                let slots: Vec<Slot> = parts.iter().map(|part| part.slot.clone()).collect();
                part(&Task { slots: &slots, ..task.clone() }, verdict == Verdict::Unspreadable)
            }
            answer => answer,
        };
        let Answer { shares, verdict, left_out } = match answer {
            Ok(answer) => answer,
            Err(broken) => {
                self.broke(component, broken);
                return;
            }
        };

        let had: Vec<u32> = slots.iter().map(|slot| slot.current).collect();
        let terms = task.rebalances.filter(|_| self.is_asked(policy) && verdict == Verdict::Placed && shares == had);
        let shares = terms.map_or(shares, |terms| rebalance(&task, &had, &terms));
        let rebalanced =
            slots.iter().zip(&shares).map(|(slot, &share)| u64::from(slot.current.saturating_sub(share))).sum();
        let rebalanced = terms.map_or(0, |_| rebalanced);
        self.count_rebalanced(rebalanced);

        let placed: u64 = shares.iter().map(|&share| u64::from(share)).sum();
        let shortage = Shortage { demand: demand.clone(), capacities: capacities.clone(), wanted, enough: 1 };
        let room = parts.iter().map(|part| u64::from(part.slot.room)).sum::<u64>().saturating_add(listed.beyond);
        self.explain_verdict(component, &task, (verdict, placed, room), (eligibility, ask.constraints));

        let had: u64 = parts.iter().map(|part| u64::from(part.slot.current)).sum();
        let figures = Figures { wanted, room, had, division: ask.division, rebalanced: rebalanced > 0 };
        let mut rejections = Rejections::new(component, eligibility).without_room(shortage);
        for ((part, &share), left_out) in parts.iter().zip(&shares).zip(left_out) {
            let Part { slot, status, .. } = part;
            // At a total of zero, clusters that run the workload keep it with zero replicas.
            let stays = matches!(status, Eligibility::Eligible | Eligibility::NoNewReplicas(_));
            let present = share > 0 || (wanted == 0 && stays && self.has(component, slot.id).is_some());
            if present {
                let eviction = self.eviction(slot.id, component).filter(|eviction| share <= eviction.keeps);
                self.give(slot.id, component, Some(share), || figures.reason(slot, share, eviction));
            }
            self.settle_room(slot, share, component);
            if present {
                continue;
            }
            let why = match (status, &part.why) {
                (Eligibility::NoNewReplicas(why) | Eligibility::Ineligible(why) | Eligibility::Evicted(why), _) => {
                    Some(why.clone())
                }
                (Eligibility::Eligible, Some(why)) => Some(why.clone()),
                (Eligibility::Eligible, None) if slot.high() == 0 => {
                    Some(Why::NoRoom { room: 0, wanted, scarce: self.scarce(slot.id, &demand) })
                }
                (Eligibility::Eligible, None) if left_out && verdict == Verdict::Placed => Some(left_out_of(&ask)),
                (Eligibility::Eligible, None) => None,
            };
            if let Some(why) = why {
                rejections.explicit.insert(slot.id, why);
            }
        }
        let other = self.largest(&parts, &shares);
        let detail = match verdict {
            Verdict::Placed => format!("all {wanted} replicas are placed, and what runs stays"),
            Verdict::Part { .. } => format!("{placed} of {wanted} replicas are placed"),
            Verdict::Stuck(stay) => format!("{stay} of {wanted} replicas fit nowhere else"),
            Verdict::Unspreadable => "nothing new is placed until the spread can be kept".into(),
            Verdict::Moves(moves) => format!("{moves} replicas would have to move"),
        };
        for (asked, of) in ask.constraints.iter().zip(&domains).filter(|(asked, _)| asked.by != "cluster") {
            rejections.unlabelled.push((of.clone(), lacks_label(asked)));
        }
        if ask.division == Division::Weighted {
            rejections.unweighted = true;
        }
        let verdict_is_no = verdict != Verdict::Placed;
        self.refuse(rejections.otherwise(Why::PreferredElsewhere { other, detail }));
        if wanted == 0 && self.holders(component).is_empty() && !verdict_is_no {
            self.place_nothing(component, &parts, eligibility);
        }
    }

    fn part(
        &self,
        id: Id,
        had: u32,
        component: &'a RenderedComponent,
        eligibility: &GroupEligibility,
        capacity: u32,
    ) -> Part {
        let status = eligibility.of(id).clone();
        let asked = self.asked(id, component);
        // The column is valid only where this decision has placed nothing yet and none of the component's replicas run.
        let is_alike = asked.is_some_and(|asked| std::ptr::eq(asked, component));
        let capacity = match had > 0 || self.is_taken_from(id) || !component.companions.is_empty() || !is_alike {
            true => asked.map_or(0, |asked| self.room_for_more(id, asked, had)),
            false => capacity,
        };
        let could_stay = match status {
            Eligibility::Eligible | Eligibility::NoNewReplicas(_) | Eligibility::Ineligible(_) => had,
            Eligibility::Evicted(_) => 0,
        };
        let stays = if matches!(status, Eligibility::Ineligible(_) | Eligibility::Evicted(_)) { 0 } else { had };
        let keeps = self.eviction(id, component).map_or(u32::MAX, |eviction| eviction.keeps);
        let slot = Slot {
            id,
            current: had,
            kept: stays.min(keeps),
            kept_if_infeasible: could_stay.min(keeps),
            room: if status == Eligibility::Eligible { capacity } else { 0 },
            unhealthy: 0,
            weight: eligibility.table.weight(id),
            shared: eligibility.table.shared(id),
            tier: eligibility.table.tier(id),
            min: 0,
            pinned: matches!(status, Eligibility::NoNewReplicas(_)),
            moves_away: matches!(status, Eligibility::Ineligible(_)),
        };
        Part { slot, status, why: None }
    }

    fn room_for_more(&self, id: Id, asked: &RenderedComponent, had: u32) -> u32 {
        let nothing = Demand::default();
        let demand = asked.demand.as_ref().unwrap_or(&nothing);
        self.room_beside(id, asked).map_or(0, |room| room.for_more(demand, had))
    }

    /// Room for the replicas of a component after its companion pods, which come with the first replica. `None` if
    /// those do not fit.
    fn room_beside(&self, id: Id, asked: &RenderedComponent) -> Option<Cow<'_, Room>> {
        let room = self.room(id)?;
        if asked.companions.is_empty() || self.has(asked, id).is_some() {
            return Some(Cow::Borrowed(room));
        }
        let pods = asked.companions.iter().map(|pods| (asked.name.as_str(), &pods.demand, pods.count));
        misfit(pods, room).ok().map(Cow::Owned)
    }

    /// Subtracts new replicas from the room that this decision has left.
    fn settle_room(&mut self, slot: &Slot, share: u32, component: &'a RenderedComponent) {
        let more = share.saturating_sub(slot.current);
        let Some(asked) = self.asked(slot.id, component).filter(|_| self.counts_on && more > 0) else { return };
        let Some(mut left) = self.room_beside(slot.id, asked).map(Cow::into_owned) else { return };
        asked.demand.iter().for_each(|demand| left.take(demand, more));
        self.take(slot.id, left);
    }

    fn explain_verdict(
        &mut self,
        component: &RenderedComponent,
        task: &Task<'_>,
        (verdict, placed, room): (Verdict, u64, u64),
        (eligibility, constraints): (&GroupEligibility, &[SpreadConstraint]),
    ) {
        let wanted = task.wanted;
        let what = match verdict {
            Verdict::Placed => return,
            _ if let Some(unknown) = self.unknown_domain(constraints) => unknown,
            Verdict::Part { unspreadable: false, .. } if placed == 0 && room == 0 => {
                no_cluster_fits(self.fleet.len(), self.tally(eligibility))
            }
            Verdict::Part { missing: 1, unspreadable: false } => {
                format!("{placed} of {wanted} replicas are placed, 1 waits for room")
            }
            Verdict::Part { missing, unspreadable: false } => {
                format!("{placed} of {wanted} replicas are placed, {missing} wait for room")
            }
            Verdict::Part { unspreadable: true, .. } => {
                format!(
                    "{placed} of {wanted} replicas are placed, and no choice of clusters keeps the spread with more"
                )
            }
            Verdict::Stuck(stay) => {
                format!("{stay} of {wanted} replicas fit nowhere else, and stay in clusters that they are to leave")
            }
            Verdict::Unspreadable => {
                format!(
                    "no choice of clusters keeps the spread with {wanted} replicas; all of them stay where they are"
                )
            }
            Verdict::Moves(moves) => format!(
                "{moves} replicas would have to move, and the policy lets {} at once; {placed} run",
                task.max_moves.unwrap_or_default()
            ),
        };
        if let Verdict::Part { missing, .. } = verdict
            && placed > 0
        {
            self.decision.missing.insert(component.name.clone(), missing.try_into().unwrap_or(u32::MAX));
        }
        self.lack(component, what);
    }

    /// Reports for every cluster how many replicas it could take, even if it runs some.
    fn explain_room(
        &mut self,
        component: &'a RenderedComponent,
        parts: &[Part],
        (eligibility, shortage): (&GroupEligibility, Shortage),
    ) {
        let (demand, wanted) = (shortage.demand.clone(), shortage.wanted);
        let mut rejections = Rejections::new(component, eligibility).without_room(shortage);
        for part in parts.iter().filter(|part| part.status == Eligibility::Eligible) {
            let scarce = self.scarce(part.slot.id, &demand);
            rejections.explicit.insert(part.slot.id, Why::NoRoom { room: part.slot.high(), wanted, scarce });
        }
        self.refuse(rejections);
    }

    /// A total of zero that is placed for the first time: the cluster with most room gets the workload with zero
    /// replicas.
    fn place_nothing(&mut self, component: &RenderedComponent, parts: &[Part], eligibility: &GroupEligibility) {
        let open = parts.iter().filter(|part| part.status == Eligibility::Eligible);
        let best = |part: &&Part| {
            // Ranked as in the shortlist: by weight, if there are weights.
            let weight = eligibility.table.weight(part.slot.id);
            let room = if weight > 0 { 0 } else { part.slot.room };
            (std::cmp::Reverse(weight), std::cmp::Reverse(room), part.slot.id)
        };
        let roomiest = open.min_by_key(best).map(|part| part.slot.id);
        match roomiest.or_else(|| self.eligible(eligibility).next()) {
            Some(id) => self.give(id, component, Some(0), || "0 of 0: most room".into()),
            None => self.lack(component, "no cluster can take it".into()),
        }
    }

    fn largest(&self, parts: &[Part], shares: &[u32]) -> String {
        let most = parts.iter().zip(shares).filter(|&(_, &share)| share > 0);
        let most = most.min_by_key(|&(part, &share)| (std::cmp::Reverse(share), part.slot.id));
        most.map_or_else(String::new, |(part, _)| self.fleet.at(part.slot.id).name.clone())
    }

    /// Whether the weights differ from those of the last decision.
    fn reweighs(&self, component: &RenderedComponent, policy: &PlacementPolicy) -> bool {
        let Some(last) = &self.problem.last else { return false };
        let names = |known: &PlacementPolicy| known.components.is_empty() || known.components.contains(&component.name);
        let mut known = last.policies.iter().filter(|known| known.type_ == "placement");
        let before = known
            .find_map(|known| serde_json::from_value::<PlacementPolicy>(known.properties.clone()).ok().filter(names));
        policy.division == Division::Weighted
            && before.is_none_or(|before| (before.division, &before.weights) != (policy.division, &policy.weights))
    }

    /// Whether replicas may move now although they could stay.
    fn is_asked(&self, policy: &PlacementPolicy) -> bool {
        match self.problem.rebalance {
            Rebalance::No | Rebalance::UnderWay => false,
            Rebalance::Periodic => policy.rebalance.as_ref().is_some_and(|said| said.period_seconds.is_some()),
            Rebalance::Asked | Rebalance::Whole => true,
        }
    }

    /// How many replicas may move although they could stay, and at what gain.
    fn terms(&self, policy: &PlacementPolicy, wanted: u32) -> Terms {
        let cost = policy.rebalance.as_ref().and_then(|said| said.cost);
        Terms::new(cost, policy.max_moves, wanted, self.problem.rebalance == Rebalance::Whole)
    }

    pub fn domains(&mut self, constraint: &SpreadConstraint) -> std::sync::Arc<Domains> {
        match constraint.by.as_str() {
            "cluster" => Default::default(),
            by => self.fleet.domains(by),
        }
    }
}

impl Ask<'_> {
    /// Applies the policy's limits to a cluster's part. A cluster that is `held` loses nothing by them.
    fn fit(&self, part: &mut Part, held: bool, table: &EligibilityTable, domain: impl Fn(usize) -> Option<u32>) {
        let Limit { min, max } = table.limit(part.slot.id);
        let slot = &mut part.slot;
        slot.kept = slot.kept.min(max);
        slot.room = slot.room.min(max - slot.kept);
        if part.status != Eligibility::Eligible {
            return;
        }
        let lacks = |(number, constraint): (usize, &SpreadConstraint)| {
            let none = constraint.by != "cluster" && domain(number).is_none_or(|of| of == Domains::NONE);
            none.then(|| lacks_label(constraint))
        };
        part.why = if self.division == Division::Weighted && slot.weight == 0 {
            Some(Why::NoWeight)
        } else if slot.high() < min {
            Some(Why::BelowMinimum { room: slot.high(), min })
        } else {
            self.constraints.iter().enumerate().find_map(lacks)
        };
        match part.why {
            Some(_) if held => (slot.room, slot.pinned) = (0, true),
            Some(_) => (slot.kept, slot.room, slot.moves_away) = (0, 0, true),
            None => slot.min = min,
        }
    }
}

pub fn lacks_label(constraint: &SpreadConstraint) -> Why {
    Why::Spread { by: constraint.by.clone(), detail: "it has no such label".into() }
}

fn left_out_of(ask: &Ask<'_>) -> Why {
    match ask.constraints.is_empty() {
        true => Why::Spread { by: "minimums".into(), detail: "others take the replicas with theirs".into() },
        false => spread_out(ask.constraints, "others were chosen"),
    }
}

pub fn spread_out(constraints: &[SpreadConstraint], detail: &str) -> Why {
    let by: Vec<&str> = constraints.iter().map(|constraint| constraint.by.as_str()).collect();
    Why::Spread { by: by.join(" and "), detail: detail.to_owned() }
}

/// A constraint, with the groups of these clusters.
pub fn count(asked: &SpreadConstraint, of: &Domains, ids: &[Id]) -> Count {
    let by_cluster = asked.by == "cluster";
    Count {
        of: if by_cluster { Vec::new() } else { ids.iter().map(|&id| of.of[id as usize]).collect() },
        min: asked.min_groups.unwrap_or(0),
        max: asked.max_groups.unwrap_or(u32::MAX),
        skew: asked.max_skew,
    }
}

/// Numbers that the reasons quote.
struct Figures {
    wanted: u32,
    had: u64,
    room: u64,
    division: Division,
    rebalanced: bool,
}

impl Figures {
    fn reason(&self, slot: &Slot, share: u32, eviction: Option<&Eviction>) -> String {
        let Self { wanted, had, room, .. } = self;
        let how = || match self.division {
            Division::FreeCapacity => format!("by free capacity, {} of {room}", slot.room),
            Division::Weighted if slot.shared.is_some() => format!("by its part of the weight {}", slot.weight),
            Division::Weighted => format!("by weight {}", slot.weight),
            Division::Aggregated => format!("in as few clusters as may be, room for {}", slot.high()),
        };
        match (slot.current, share) {
            (before, share)
                if share < before
                    && let Some(Eviction { by, .. }) = eviction =>
            {
                format!("{share} of {wanted}, down from {before}: {}", makes_room(by))
            }
            (0, share) if self.rebalanced => format!("{share} of {wanted} by a rebalance {}", how()),
            (before, share) if self.rebalanced && share != before => {
                let way = if share > before { "up" } else { "down" };
                format!("{share} of {wanted}, {way} from {before} by a rebalance {}", how())
            }
            (0, share) => format!("{share} of {wanted} {}", how()),
            (before, share) if share > before => {
                format!("{share} of {wanted}, up from {before}: {} more {}", share - before, how())
            }
            (before, share) if share < before && u64::from(*wanted) < *had => {
                format!("{share} of {wanted}, down from {before}: the total went from {had} to {wanted}")
            }
            (before, share) if share < before => {
                format!("{share} of {wanted}, down from {before}: the policy has the rest elsewhere")
            }
            (_, share) => format!("{share} of {wanted}"),
        }
    }
}
