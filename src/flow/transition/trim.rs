//! Trim: replicas that are to leave a cluster go as soon as nothing healthy is lost with them.
//!
//! | mode | what leaves |
//! |---|---|
//! | Divided | replicas one by one: unhealthy ones freely, a healthy one only while more than the wanted number are healthy |
//! | Single, Duplicated | with all that leaves the cluster, once all of it is healthy in another one |
//!
//! Nothing leaves while replicas are missing: the number ordered never falls below the wanted one. A component without
//! replicas to count leaves with the last counted one of its Application in the cluster. A silent cluster is never
//! trimmed. What a user deletes waits for nothing; replicas that make room for others wait for their replacement, if
//! there is one, until their time is over.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    eligibility::{Candidate, Fleet, policies::Policies},
    model::{
        Uid,
        placement::{Hold, Row, Share},
        revision::RenderedComponent,
    },
    observe::Reported,
    planted::{Bug, is_planted},
    schedule::{Eviction, Keeps, Problem, Solution},
};

mod overlap;

/// Adds to the solver's answer what may not leave yet, and reports it.
pub fn trim(fleet: &Fleet, problem: &Problem, solution: &mut Solution) {
    let Some(previous) = &problem.previous else { return };
    let falls = |row: &&Row| {
        let shares = solution.shares.get(&row.cluster);
        let now = |name: &String| shares.and_then(|shares| shares.get(name));
        row.components.iter().any(|(name, had)| now(name).is_none_or(|now| now.replicas < had.replicas))
    };
    if !previous.rows.iter().any(|row| falls(&row)) {
        return;
    }
    let trim = Trim {
        problem,
        sites: previous.rows.iter().map(|row| (&row.cluster, Site::of(fleet, problem, row))).collect(),
        kept: solution.kept.clone(),
    };
    let policies = Policies::read(&problem.policies).unwrap_or_default();
    let is_divided =
        |component: &&RenderedComponent| component.replicas.is_some() && policies.mode(&component.name) == "Divided";
    let (divided, whole): (Vec<_>, Vec<_>) = trim.components(solution).partition(is_divided);
    let mut holds: Vec<Hold> = divided.iter().flat_map(|component| trim.replicas(solution, component)).collect();
    holds.extend(trim.wholes(solution, &whole, &holds));
    if problem.overlap_seconds > 0 {
        trim.overlap(solution, &mut holds);
    }
    holds.sort();
    for hold in &mut holds {
        trim.keep(solution, hold);
    }
    trim.explain_reductions(solution);
    let evictions = holds.iter().flat_map(|hold| trim.evictions(&hold.cluster, &hold.component));
    let overdue =
        evictions.filter_map(|eviction| eviction.migrate_until).chain(holds.iter().filter_map(|hold| hold.until));
    solution.until = solution.until.into_iter().chain(overdue.filter(|end| *end > problem.now)).min();
    solution.holds = holds;
}

/// Whether all that a cluster runs of a component has left, or is to leave.
pub fn leaves_wholly(solution: &Solution, cluster: &Uid, component: &str) -> bool {
    let Some(share) = solution.shares.get(cluster).and_then(|shares| shares.get(component)) else { return true };
    let hold = solution.holds.iter().find(|hold| hold.cluster == *cluster && hold.component == component);
    hold.is_some_and(|hold| hold.replicas >= share.replicas)
}

/// A cluster that runs something, and what is known of it.
struct Site<'a> {
    row: &'a Row,
    is_heard: bool,
    /// The cluster is deleted: nothing there is waited for.
    is_gone: bool,
    reported: BTreeMap<&'a str, Reported>,
}

impl<'a> Site<'a> {
    fn of(fleet: &Fleet, problem: &Problem, row: &'a Row) -> Self {
        let known = fleet.get(&row.cluster);
        let is_heard = known.is_some_and(|known| !known.silent) || is_planted(Bug::LostEvicted);
        let report = problem.reports.get(&row.cluster).filter(|_| is_heard).map(AsRef::as_ref);
        let reported = row.components.keys().map(|name| (name.as_str(), Reported::of(row, report, name)));
        Self {
            row,
            is_heard,
            is_gone: known.is_none_or(|known: &Candidate| known.deleting),
            reported: reported.collect(),
        }
    }

    fn has(&self, component: &str) -> Option<&'a Share> {
        self.row.components.get(component)
    }

    fn reported(&self, component: &str) -> Reported {
        self.reported.get(component).copied().unwrap_or_default()
    }
}

struct Trim<'a> {
    problem: &'a Problem,
    sites: BTreeMap<&'a Uid, Site<'a>>,
    /// Clusters that keep an older revision.
    kept: BTreeMap<Uid, Keeps>,
}

/// Replicas that are to leave a cluster.
struct Over<'a> {
    cluster: &'a Uid,
    replicas: u32,
}

impl<'a> Trim<'a> {
    /// The components that are decided; while an edit waits for a user's confirmation, those of the last revision.
    fn components(&self, solution: &Solution) -> impl Iterator<Item = &'a RenderedComponent> + use<'a> {
        let last = self.problem.last.as_ref().filter(|_| !solution.unconfirmed.is_empty());
        last.map_or(&self.problem.components, |last| &last.components).iter()
    }

    /// Replicas of a total that stay for now although they are to leave.
    fn replicas(&self, solution: &Solution, component: &RenderedComponent) -> Vec<Hold> {
        let name = component.name.as_str();
        let wanted = component.replicas.as_ref().map_or(0, |replicas| u64::from(replicas.count));
        let decided = |cluster: &Uid| replicas_of(solution, cluster, name);
        let mut over: Vec<Over<'a>> = Vec::new();
        // `serving`: replicas that may be healthy, because nothing else is known of them.
        let (mut ordered, mut healthy, mut serving) = (0u64, 0u64, 0u64);
        for (&cluster, site) in self.sites.iter().filter(|(_, site)| !site.is_gone) {
            let had = site.has(name).and_then(|share| share.replicas).unwrap_or(0);
            ordered += u64::from(had.max(decided(cluster)));
            let known = site.reported(name);
            healthy += u64::from(known.healthy);
            serving += u64::from(had.saturating_sub(known.unhealthy)) * u64::from(site.is_heard);
            if had > decided(cluster) {
                over.push(Over { cluster, replicas: had - decided(cluster) });
            }
        }
        let begin = solution.shares.keys().filter(|cluster| !self.sites.contains_key(cluster));
        ordered += begin.map(|cluster| u64::from(decided(cluster))).sum::<u64>();
        let mut surplus = ordered.saturating_sub(wanted);
        if is_planted(Bug::HealthIgnored) {
            healthy = u64::MAX;
        }
        let mut holds = Vec::new();
        for Over { cluster, replicas } in over {
            let Some(site) = self.sites.get(cluster) else { continue };
            let known = site.reported(name);
            let replaced = replicas.min(u32::try_from(surplus).unwrap_or(u32::MAX));
            let had = site.has(name).and_then(|share| share.replicas).unwrap_or(0);
            let beyond = |eviction: &Eviction| had.saturating_sub(eviction.keeps).min(replicas);
            let ceded = self.evictions(cluster, name).map(beyond).max().unwrap_or(0);
            let overdue = self.overdue(cluster, name).map(beyond).max().unwrap_or(0);
            let goes = match site.is_heard {
                false => 0,
                true => {
                    let freely = replaced.min(known.unhealthy);
                    let spare = healthy.saturating_sub(wanted);
                    let is_spare = u64::from(known.healthy) <= spare && healthy >= wanted;
                    let more = if is_spare { u64::MAX } else { spare };
                    let more = more.min((replaced - freely).into()) as u32;
                    // Replicas that make room and have no replacement do not wait for one.
                    let unreplaced = ceded.min(replicas - replaced);
                    let goes = (freely + more + unreplaced).max(overdue);
                    // Rule 3: the last healthy replica does not make room for others.
                    let lost = |goes: u32| u64::from(goes.saturating_sub(known.unhealthy));
                    let last = if healthy > 0 { healthy } else { serving };
                    let goes = goes - u32::from(wanted > 0 && last > 0 && lost(goes) >= last);
                    serving = serving.saturating_sub(lost(goes));
                    healthy = healthy.saturating_sub((goes - freely).min(known.healthy).into());
                    goes
                }
            };
            surplus = surplus.saturating_sub(goes.into());
            if goes < replicas {
                let waits_for = if site.is_heard { self.lags(solution, cluster, name) } else { cluster.clone() };
                holds.push(self.hold(name, cluster, Some(replicas - goes), waits_for));
            }
        }
        holds
    }

    /// Components that a cluster runs in full stay there, with all that is to leave it, until all of that is healthy
    /// elsewhere.
    fn wholes(&self, solution: &Solution, components: &[&RenderedComponent], replicas: &[Hold]) -> Vec<Hold> {
        let waiting: BTreeSet<&Uid> = replicas.iter().map(|hold| &hold.cluster).collect();
        let (mut holds, mut left) = (Vec::new(), BTreeSet::new());
        for (&cluster, site) in self.sites.iter().filter(|(_, site)| !site.is_gone) {
            let has = |component: &&&RenderedComponent| site.has(&component.name).is_some();
            let shares = solution.shares.get(cluster);
            let leaves =
                |component: &&&RenderedComponent| shares.is_none_or(|shares| !shares.contains_key(&component.name));
            let leaving: Vec<&str> =
                components.iter().filter(has).filter(leaves).map(|component| component.name.as_str()).collect();
            if waiting.contains(cluster) || leaving.iter().any(|name| !self.may_go(solution, site, name, &left)) {
                holds.extend(leaving.into_iter().map(|name| {
                    let waits_for = if site.is_heard { self.lags(solution, cluster, name) } else { cluster.clone() };
                    self.hold(name, cluster, site.has(name).and_then(|share| share.replicas), waits_for)
                }));
            } else if !leaving.is_empty() {
                left.insert(cluster);
            }
        }
        holds
    }

    /// `left`: clusters that this decision has left already.
    fn may_go(&self, solution: &Solution, site: &Site<'_>, component: &str, left: &BTreeSet<&Uid>) -> bool {
        let cluster = &site.row.cluster;
        let mut places = places(solution, component).filter(|place| *place != cluster).peekable();
        let is_lost = || {
            let had = site.has(component).and_then(|share| share.replicas).unwrap_or(1);
            site.reported(component).unhealthy >= had
        };
        let is_evicted = self.evictions(cluster, component).next().is_some();
        let is_late = places.peek().is_none() || self.overdue(cluster, component).next().is_some();
        site.is_heard
            && (is_lost()
                || is_late && (!is_evicted || self.serves_elsewhere(cluster, component, left))
                || places.any(|place| self.is_whole(solution, place, component)) && self.is_enough(solution, component))
    }

    /// Whether what is to stay of a component is enough: as many healthy replicas as are wanted, or all that are healthy
    /// anywhere. A copy may have grown only as far as it fits.
    fn is_enough(&self, solution: &Solution, component: &str) -> bool {
        let known = self.components(solution).find(|known| known.name == component);
        let wanted = known.and_then(|known| known.replicas.as_ref()).map_or(1, |replicas| replicas.count);
        let stays = |cluster: &Uid| solution.shares.get(cluster).is_some_and(|shares| shares.contains_key(component));
        let healthy = |stay: bool| -> u64 {
            let sites = self.sites.iter().filter(|(cluster, site)| !site.is_gone && stays(cluster) == stay);
            sites.map(|(_, site)| u64::from(site.reported(component).healthy)).sum()
        };
        let (staying, leaving) = (healthy(true), healthy(false));
        staying >= (staying + leaving).min(wanted.into())
    }

    /// Whether all that is decided there is healthy.
    fn is_whole(&self, solution: &Solution, cluster: &Uid, component: &str) -> bool {
        let decided = solution.shares.get(cluster).and_then(|shares| shares.get(component));
        let had = |site: &&Site<'_>| site.has(component).map(|had| had.replicas) == decided.map(|share| share.replicas);
        self.sites.get(cluster).filter(had).is_some_and(|site| site.reported(component).is_whole)
    }

    /// The cluster where a component has to become healthy before a part can leave.
    fn lags(&self, solution: &Solution, cluster: &Uid, component: &str) -> Uid {
        let is_behind = |place: &&Uid| {
            let healthy = self.sites.get(place).map_or(0, |site| site.reported(component).healthy);
            **place != *cluster && healthy < replicas_of(solution, place, component)
        };
        let behind = places(solution, component).find(is_behind);
        let other = || places(solution, component).find(|place| *place != cluster);
        behind.or_else(other).unwrap_or(cluster).clone()
    }

    /// Rule 3: whether another cluster has a healthy replica that stays.
    fn serves_elsewhere(&self, cluster: &Uid, component: &str, left: &BTreeSet<&Uid>) -> bool {
        let stays = |other: &Uid, site: &Site<'_>| other != cluster && !left.contains(other) && !site.is_gone;
        let mut others = self.sites.iter().filter(|(other, site)| stays(other, site) && site.is_heard);
        others.any(|(_, site)| site.reported(component).healthy > 0)
    }

    /// Evictions whose replicas have waited long enough for their replacement.
    fn overdue(&self, cluster: &Uid, component: &str) -> impl Iterator<Item = &Eviction> {
        let is_over = |eviction: &&Eviction| eviction.migrate_until.is_some_and(|until| until <= self.problem.now);
        self.evictions(cluster, component).filter(is_over)
    }

    /// Replicas that make room for another Application, and for the next revision of this one.
    fn evictions(&self, cluster: &Uid, component: &str) -> impl Iterator<Item = &Eviction> {
        let for_others = self.problem.evictions.get(cluster).and_then(|evictions| evictions.get(component));
        let for_edit = self.kept.get(cluster).and_then(|keeps| keeps.yields.get(component));
        for_others.into_iter().chain(for_edit)
    }

    fn hold(&self, component: &str, cluster: &Uid, replicas: Option<u32>, waits_for: Uid) -> Hold {
        let known = self.problem.previous.iter().flat_map(|placement| placement.holds_in(cluster));
        let since = known.filter(|hold| hold.component == component).map(|hold| hold.since).next();
        let (component, since) = (component.to_owned(), since.unwrap_or(self.problem.now));
        Hold { component, cluster: cluster.clone(), replicas, waits_for, since, until: None }
    }

    /// Adds what stays to the answer.
    fn keep(&self, solution: &mut Solution, hold: &Hold) {
        let Some(had) = self.sites.get(&hold.cluster).and_then(|site| site.has(&hold.component)) else { return };
        let shares = solution.shares.entry(hold.cluster.clone()).or_default();
        let decided = shares.get(&hold.component).and_then(|share| share.replicas).unwrap_or(0);
        let replicas = hold.replicas.map(|number| decided + number);
        shares.insert(hold.component.clone(), Share { replicas, reason: had.reason.clone() });
    }

    /// Rule 2: a smaller share has a reason that says so, even if it was decided earlier than it is carried out.
    fn explain_reductions(&self, solution: &mut Solution) {
        for (cluster, site) in &self.sites {
            let Some(shares) = solution.shares.get_mut(cluster) else { continue };
            for (component, had) in &site.row.components {
                let Some(share) = shares.get_mut(component).filter(|share| share.replicas < had.replicas) else {
                    continue;
                };
                if share.reason == had.reason {
                    let (now, before) = (share.replicas.unwrap_or(0), had.replicas.unwrap_or(0));
                    share.reason = format!("{now}, down from {before}: as many are healthy elsewhere by now");
                }
            }
        }
    }
}

/// Clusters that are to run a component.
fn places<'s>(solution: &'s Solution, component: &str) -> impl Iterator<Item = &'s Uid> {
    solution.shares.iter().filter(move |(_, shares)| shares.contains_key(component)).map(|(cluster, _)| cluster)
}

/// A component without replicas to count is one.
fn replicas_of(solution: &Solution, cluster: &Uid, component: &str) -> u32 {
    let share = solution.shares.get(cluster).and_then(|shares| shares.get(component));
    share.map_or(0, |share| share.replicas.unwrap_or(1))
}

#[cfg(test)]
mod tests;
