//! Components that an edit removed from the Application while it added others, and that run until those are healthy.
//!
//! For the hub, a renamed component is a removed one and a new one: without this, the old workload would be removed
//! even if the new one is not healthy (rule 3). Its objects stay in the work unchanged, so agents need no code for it.
//!
//! Owns: which components stay, where, and until when. Must never: keep what a user deleted, or count as healthy what
//! is silent or of another generation.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Change, objects};
use crate::{
    eligibility::policies::mode_of,
    model::{
        Demand, ObjectName, ObjectRef, Placement, Report, Uid,
        demand::{HOSTNAME_LABEL, SpreadRule},
        placement::{Row, Share, Staying},
        report::{ComponentReport, Health, ObjectReport, ObjectState, is_transient},
        revision::{RenderedComponent, RenderedManifest, Revision},
    },
    observe::lack,
    schedule::Turns,
};

/// Cluster → component → share.
type Shares = BTreeMap<Uid, BTreeMap<String, Share>>;
/// Finds a revision by name.
type Revisions<'f, 'r> = &'f dyn Fn(&str) -> Option<&'r Revision>;

/// While there is no room for both components, one in this many replicas leaves before its replacement is healthy.
const AHEAD: u64 = 10;

/// Old components that stay in each cluster. `here` is the change for one cluster.
pub fn staying<'a>(
    change: &Change<'a>,
    shares: &Shares,
    here: &dyn Fn(&'a Row) -> Change<'a>,
) -> BTreeMap<Uid, BTreeMap<String, Staying>> {
    if change.deleted.is_some() {
        return BTreeMap::new();
    }
    let rows = change.previous.rows.iter();
    let kept = rows.filter(|row| !change.dropped.contains(&row.cluster) && !(change.is_gone)(&row.cluster));
    let nothing = BTreeMap::new();
    let stays = |row: &'a Row| {
        let change = &here(row);
        let mut old = leaving(row, change.revision.1, change.revisions).peekable();
        old.peek()?;
        let decided = shares.get(&row.cluster).unwrap_or(&nothing);
        let place = Place { change, shares, row, listed: Listed::of(objects(change.revision.1, decided)) };
        let staying: BTreeMap<_, _> = old.filter_map(|(old, is_new)| place.keeps(&old, is_new)).collect();
        (!staying.is_empty()).then(|| (row.cluster.clone(), staying))
    };
    kept.filter_map(stays).collect()
}

/// A component that runs in a cluster and is not in the newest revision.
#[derive(Clone, Copy)]
pub struct Old<'p, 'r> {
    pub revision: &'p str,
    pub component: &'r RenderedComponent,
    pub replicas: Option<u32>,
}

/// Components of a row that `revision` does not have, each with whether it was part of the Application until now.
pub fn leaving<'p, 'r>(
    row: &'p Row,
    revision: &'p Revision,
    revisions: Revisions<'p, 'r>,
) -> impl Iterator<Item = (Old<'p, 'r>, bool)> {
    let stayed = row.staying.iter().map(|(name, known)| (name, known.revision.as_str(), known.replicas, false));
    let ran = row.components.iter().map(|(name, share)| (name, row.revision.as_str(), share.replicas, true));
    let old = stayed.chain(ran).filter(|(name, ..)| component_of(Some(revision), name).is_none());
    old.filter_map(|(name, revision, replicas, is_new)| {
        let component = component_of(revisions(revision), name)?;
        Some((Old { revision, component, replicas }, is_new))
    })
}

fn component_of<'r>(revision: Option<&'r Revision>, name: &str) -> Option<&'r RenderedComponent> {
    revision?.components.iter().find(|component| component.name == name)
}

/// Objects of the newest revision in a cluster, whatever the version of their kind.
#[derive(Default)]
pub struct Listed<'a>(BTreeSet<(&'a str, &'a str, &'a ObjectName)>);

impl<'a> Listed<'a> {
    pub fn of(objects: impl Iterator<Item = &'a ObjectRef>) -> Self {
        Self(objects.map(|object| (&*object.gvk.group, &*object.gvk.kind, &object.name)).collect())
    }

    /// Whether an object of an old component stays. An object that the newest revision has too belongs to that
    /// revision. A Job or a Pod that runs to completion would run in parallel with its successor.
    fn lets_stay(&self, manifest: &RenderedManifest) -> bool {
        let ObjectRef { gvk, name } = &manifest.object;
        let ends = manifest.run.is_some() && matches!(gvk.group.as_str(), "" | "batch");
        !ends && !self.0.contains(&(&*gvk.group, &*gvk.kind, name))
    }

    /// An old component with only the pods that stay.
    pub fn left_of(&self, component: &RenderedComponent) -> RenderedComponent {
        let stays = |index: usize| component.manifests.get(index).is_some_and(|manifest| self.lets_stay(manifest));
        let mut left = component.clone();
        left.demand = left.demand.filter(|_| component.workload().is_some_and(stays));
        left.companions.retain(|pods| stays(pods.manifest));
        left
    }
}

/// An object of a component that stays.
pub struct Kept<'p, 'r> {
    pub staying: &'p Staying,
    pub component: &'r RenderedComponent,
    /// Index into the manifests of the component.
    pub index: usize,
}

impl<'r> Kept<'_, 'r> {
    pub fn manifest(&self) -> &'r RenderedManifest {
        &self.component.manifests[self.index]
    }
}

/// Objects that a cluster keeps of old components, besides those of the newest revision.
pub fn manifests<'p, 'r>(
    staying: &'p BTreeMap<String, Staying>,
    revisions: Revisions<'_, 'r>,
    listed: &Listed<'_>,
) -> Vec<Kept<'p, 'r>> {
    let mut kept = Vec::new();
    for (name, staying) in staying {
        let Some(component) = component_of(revisions(&staying.revision), name) else { continue };
        let own = component.manifests.iter().enumerate().filter(|(_, manifest)| listed.lets_stay(manifest));
        kept.extend(own.map(|(index, _)| Kept { staying, component, index }));
    }
    kept
}

/// One cluster in which old components run.
struct Place<'a, 'c> {
    change: &'a Change<'c>,
    shares: &'a Shares,
    row: &'a Row,
    listed: Listed<'a>,
}

impl Place<'_, '_> {
    /// Whether an old component stays here, and how. `is_new`: it was part of the Application until now.
    fn keeps(&self, old: &Old<'_, '_>, is_new: bool) -> Option<(String, Staying)> {
        let name = &old.component.name;
        // Rule 5: its successor may be waiting for it to stop.
        if self.change.previous.failover.fences.contains_key(name) {
            return None;
        }
        let until = self.until(old)?;
        let has_objects = || old.component.manifests.iter().any(|manifest| self.listed.lets_stay(manifest));
        let is_lost = || is_new && self.has_nothing_ready(name);
        let (replicas, stays) = match self.share_of_rest(old, &until) {
            Some(rest) => (Some(rest), rest > 0),
            None => (old.replicas, !self.makes_way(old, &until) && !self.is_replaced(old, &until)),
        };
        let stays = stays && has_objects() && !is_lost();
        stays.then(|| (name.clone(), Staying { revision: old.revision.to_owned(), replicas, until }))
    }

    /// Replicas that stay here while the total that replaces them does not fit whole: as many leave as the new
    /// component has healthy ones, and a tenth more to make room for the next, as long as all its ordered replicas are
    /// healthy. `None` if the new component is no such total, or is placed whole.
    fn share_of_rest(&self, old: &Old<'_, '_>, until: &BTreeSet<String>) -> Option<u32> {
        let own = old.replicas?;
        let mut successors = self.successors(until).filter(|new| new.replicas.is_some());
        let new = successors.next().filter(|new| mode_of(self.change.policies, &new.name) == "Divided")?;
        let name = &old.component.name;
        // Clusters that do not have the new revision yet keep their part of the total.
        let kept = self.shares.values().filter_map(|shares| shares.get(name)?.replicas);
        let wanted = u64::from(kept.fold(new.replicas.as_ref()?.count, u32::saturating_sub));
        let shares = self.shares.values().filter_map(|shares| shares.get(&new.name)?.replicas);
        let ordered: u64 = shares.map(u64::from).sum();
        if successors.next().is_some() || ordered >= wanted || !self.is_heard(&self.row.cluster) {
            return None;
        }
        let rows = &self.change.previous.rows;
        let ready = rows.iter().filter_map(|row| Some(self.line(row, new)?.replicas?.ready));
        let ready = ready.map(u64::from).sum::<u64>().min(ordered);
        let is_crowded = || self.change.crowding.iter().any(|(_, crowding)| crowding == name);
        let helps = ready == ordered && (ordered > 0 || is_crowded());
        let ahead = if helps { (wanted / AHEAD).max(1) } else { 0 };
        let runs = |row: &Row| {
            let stayed = row.staying.get(name).map(|staying| staying.replicas);
            let runs = stayed.or_else(|| Some(row.components.get(name)?.replicas)).flatten();
            u64::from(runs.filter(|_| self.share(&row.cluster, old.component).is_none()).unwrap_or(0))
        };
        let all: u64 = rows.iter().map(runs).sum();
        let rest = wanted.saturating_sub(ready + ahead).min(all);
        // Rounded so that the parts of all clusters sum to the rest.
        let before: u64 = rows.iter().take_while(|row| row.cluster != self.row.cluster).map(runs).sum();
        let part = |until: u64| until * rest / all.max(1);
        u32::try_from(part(before + u64::from(own)) - part(before)).ok()
    }

    /// The components that it waits for: those that the same edit added. If a later edit removes one of them, all that
    /// were added since. `None` if none were: then it was not renamed.
    fn until(&self, old: &Old<'_, '_>) -> Option<BTreeSet<String>> {
        let newest = self.change.revision.1;
        let known = self.row.staying.get(&old.component.name).map(|staying| &staying.until);
        if let Some(known) = known.filter(|known| known.iter().all(|name| component_of(Some(newest), name).is_some())) {
            return Some(known.clone());
        }
        let before = (self.change.revisions)(old.revision);
        let added = newest.components.iter().map(|component| &component.name);
        let added: BTreeSet<String> = added.filter(|name| component_of(before, name).is_none()).cloned().collect();
        (!added.is_empty()).then_some(added)
    }

    fn successors<'n>(&'n self, until: &'n BTreeSet<String>) -> impl Iterator<Item = &'n RenderedComponent> {
        until.iter().filter_map(|name| component_of(Some(self.change.revision.1), name))
    }

    fn is_heard(&self, cluster: &Uid) -> bool {
        (self.change.is_heard)(cluster)
    }

    fn report(&self, row: &Row) -> Option<&Arc<Report>> {
        let report = self.change.reports.get(&row.cluster).filter(|report| report.generation == row.generation);
        report.filter(|_| self.is_heard(&row.cluster))
    }

    /// Whether its agent reports that no replica is ready, so that nothing is lost with it.
    fn has_nothing_ready(&self, component: &str) -> bool {
        let line = self.report(self.row).and_then(|report| line_of(report, component));
        line.and_then(|line| line.replicas).is_some_and(|count| count.ready == 0)
    }

    /// Whether the old component blocks a new one: two workloads would write to one volume, or the new one lacks what
    /// the old one uses.
    fn makes_way(&self, old: &Old<'_, '_>, until: &BTreeSet<String>) -> bool {
        let key = (self.row.cluster.clone(), old.component.name.clone());
        let is_here = |new: &&RenderedComponent| self.share(&self.row.cluster, new).is_some();
        let left = self.listed.left_of(old.component);
        let is_in_the_way = |new| shares_volume(&left, new) || self.lacks((&left, old.replicas), new);
        self.change.crowding.contains(&key) || self.successors(until).filter(is_here).any(is_in_the_way)
    }

    fn share(&self, cluster: &Uid, new: &RenderedComponent) -> Option<&Share> {
        self.shares.get(cluster)?.get(&new.name)
    }

    /// Whether the member reports that pods of the new component do not fit, and they would without the old one.
    fn lacks(&self, (old, replicas): (&RenderedComponent, Option<u32>), new: &RenderedComponent) -> bool {
        let Some(line) = self.line(self.row, new).filter(|line| !line.healthy) else { return false };
        let says = |phrases: &[&str]| lack::says(&line.message, phrases);
        let keeps_apart = |demand: &Demand| {
            demand.spread.iter().any(|spread| spread.topology == HOSTNAME_LABEL && spread.rule == SpreadRule::OnePer)
        };
        let any = |holds: &dyn Fn(&Demand) -> bool| old.pods(replicas).any(|(demand, _)| holds(demand));
        says(&lack::ROOM) && self.fits_without(old, replicas, new)
            || says(&lack::NODE) && any(&keeps_apart)
            || says(&lack::VOLUME) && any(&|demand| !demand.claims.is_empty())
    }

    /// Whether the cluster has room for the whole new component once the old one is gone.
    fn fits_without(&self, old: &RenderedComponent, replicas: Option<u32>, new: &RenderedComponent) -> bool {
        let Some(mut room) = (self.change.room)(&self.row.cluster).cloned() else { return false };
        let wanted = self.share(&self.row.cluster, new).and_then(|share| share.replicas);
        // Replicas that are decided already hold their room.
        old.pods(replicas).chain(new.pods(wanted)).for_each(|(demand, count)| room.give_back(demand, count));
        new.pods(wanted).all(|(demand, count)| {
            let fits = room.for_demand(demand) >= count;
            room.take(demand, count);
            fits
        })
    }

    /// Whether all components that replace it are healthy. A silent cluster keeps what it has: by the time that its
    /// agent learns of a removal, the new components may be unhealthy.
    fn is_replaced(&self, old: &Old<'_, '_>, until: &BTreeSet<String>) -> bool {
        self.is_heard(&self.row.cluster) && self.successors(until).all(|new| self.is_replaced_by(old, new))
    }

    /// If the new component is placed in this cluster, it has to be healthy here. Otherwise it has to be healthy
    /// everywhere, or with as many replicas as the old one has in clusters where the new one is not placed.
    fn is_replaced_by(&self, old: &Old<'_, '_>, new: &RenderedComponent) -> bool {
        if self.share(&self.row.cluster, new).is_some() {
            return self.is_healthy(self.row, new) || self.is_refused_beside(old, new);
        }
        let places = self.shares.values().filter(|shares| shares.contains_key(&new.name)).count();
        let rows = || self.change.previous.rows.iter();
        let healthy: Vec<&Row> = rows().filter(|row| self.is_healthy(row, new)).collect();
        let ready = healthy.iter().filter_map(|row| self.share(&row.cluster, new)).map(|share| amount(share.replicas));
        let name = &old.component.name;
        let had = rows().filter(|row| self.share(&row.cluster, new).is_none()).filter_map(|row| {
            let stayed = row.staying.get(name).map(|staying| amount(staying.replicas));
            stayed.or_else(|| row.components.get(name).map(|share| amount(share.replicas)))
        });
        !healthy.is_empty() && (healthy.len() == places || ready.sum::<u64>() >= had.sum())
    }

    /// The report of a cluster about the new component, if it runs there as it is decided now.
    fn line(&self, row: &Row, new: &RenderedComponent) -> Option<&ComponentReport> {
        let decided = self.share(&row.cluster, new)?;
        let has_it = row.components.get(&new.name)?.replicas == decided.replicas;
        line_of(self.report(row).filter(|_| has_it && row.revision == self.change.revision.0)?, &new.name)
    }

    fn is_healthy(&self, row: &Row, new: &RenderedComponent) -> bool {
        let wanted = row.components.get(&new.name).and_then(|share| share.replicas);
        self.line(row, new).is_some_and(|line| {
            let has_all = || line.replicas.zip(wanted).is_none_or(|(count, wanted)| count.ready >= wanted);
            line.healthy && (line.scaled || has_all())
        })
    }

    /// Whether the new component is healthy except for objects that the member refuses, while old objects of the same
    /// kinds exist: a Service whose port is taken, an Ingress whose host is. The agent finds out which old object
    /// conflicts, and removes nothing else before the new one exists (decision 21).
    fn is_refused_beside(&self, old: &Old<'_, '_>, new: &RenderedComponent) -> bool {
        let Some(report) = self.line(self.row, new).and_then(|_| self.report(self.row)) else { return false };
        let of = |manifest: &RenderedManifest| report.objects.iter().find(|line| line.object == manifest.object);
        let is_refused = |line: &ObjectReport| line.state == ObjectState::Refused && !is_transient(&line.reason);
        let has_alike = |object: &ObjectRef| {
            let mut kinds = old.component.manifests.iter().map(|manifest| &manifest.object.gvk);
            kinds.any(|gvk| gvk.group == object.gvk.group && gvk.kind == object.gvk.kind)
        };
        let workload = new.workload();
        let mut refused = 0;
        let others_are_healthy = new.manifests.iter().enumerate().all(|(index, manifest)| match of(manifest) {
            Some(line) if is_refused(line) && Some(index) != workload => {
                refused += 1;
                has_alike(&line.object)
            }
            Some(line) => line.state == ObjectState::Applied && line.health == Health::Healthy,
            None => false,
        });
        others_are_healthy && refused > 0
    }
}

fn line_of<'r>(report: &'r Report, component: &str) -> Option<&'r ComponentReport> {
    report.components.iter().find(|line| line.name == component)
}

/// A component without replicas to count is one.
fn amount(replicas: Option<u32>) -> u64 {
    replicas.unwrap_or(1).into()
}

/// Whether pods of both would write to one volume.
fn shares_volume(old: &RenderedComponent, new: &RenderedComponent) -> bool {
    let claims = |component: &RenderedComponent| -> BTreeSet<String> {
        component.pods(None).flat_map(|(demand, _)| demand.claims.clone()).collect()
    };
    !claims(old).is_disjoint(&claims(new))
}

/// The placement that the next decision starts from, and the former demands of its components. A component that is new
/// to it runs already where its workload does: because an edit was undone while the old component stayed, or because
/// only the component's name changed.
pub fn resumed(
    previous: Arc<Placement>,
    (placed, newest): (&str, &[RenderedComponent]),
    turns: Option<&Turns>,
    revisions: Revisions<'_, '_>,
) -> (Arc<Placement>, Vec<RenderedComponent>) {
    let is_placed = |name: &String| previous.rows.iter().any(|row| row.components.contains_key(name));
    let nowhere: Vec<_> = newest.iter().filter(|component| !is_placed(&component.name)).collect();
    let (mut rows, mut resumed) = (Vec::new(), BTreeMap::new());
    for (index, row) in previous.rows.iter().enumerate() {
        // Clusters take a revision one after the other, so a component may be new here and run elsewhere already.
        let fresh = match row.revision == placed {
            true => nowhere.clone(),
            false => newest.iter().filter(|component| !row.components.contains_key(&component.name)).collect(),
        };
        if fresh.is_empty() || turns.is_some_and(|turns| turns.waits_with(&row.cluster).is_some()) {
            continue;
        }
        let stayed = row.staying.iter().map(|(name, known)| (name, known.revision.as_str(), known.replicas));
        let ran = row.components.iter().map(|(name, share)| (name, row.revision.as_str(), share.replicas));
        for (name, revision, replicas) in stayed.chain(ran) {
            let Some(old) = component_of(revisions(revision), name) else { continue };
            let Some(new) = fresh.iter().find(|new| new.name == *name || runs_same(old, new)) else { continue };
            rows.push((index, new.name.clone(), Share { replicas, reason: "it runs there already".into() }));
            resumed.insert(&new.name, RenderedComponent { name: new.name.clone(), ..old.clone() });
        }
    }
    let resumed = resumed.into_values().collect();
    if rows.is_empty() {
        return (previous, resumed);
    }
    let mut placement = Placement::clone(&previous);
    for (index, name, share) in rows {
        placement.rows[index].components.insert(name, share);
    }
    (Arc::new(placement), resumed)
}

/// Whether both have the same object as their workload; for components without pods, the same first object.
fn runs_same(old: &RenderedComponent, new: &RenderedComponent) -> bool {
    old.main_object().zip(new.main_object()).is_some_and(|(old, new)| old.is_same(new))
}
