//! Sharing: objects that several Applications of a namespace name. They are handed over in the member clusters (decision
//! 22).
//!
//! Owns: which Applications these are, and what one of them leaves for the others. Must never: order the removal of data
//! that another Application of the namespace lists.

use std::{
    collections::{BTreeMap, BTreeSet, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
    sync::Arc,
};

use super::{Controller, index::Touched, reservations::Reserved};
use crate::{
    flow::eligibility::policies::{Policies, Spread},
    kinds::application::ADOPT_ANNOTATION,
    model::{
        Application, Now, ObjectRef, Placement, Uid,
        placement::{Row, Share},
        report::ObjectState,
        revision::{RenderedComponent, Revision},
        work::holds_data,
    },
};

/// Revisions that are looked at for one object, some of each Application: if thousands of Applications use one name, each
/// decision costs the same.
const REVISIONS_MAX: usize = 256;

/// Which stored revisions name the workload of a component, or an object that holds data: hash of the object,
/// Application, number of the revision. Hashes cost a tenth of the names, of which a large hub has a million.
#[derive(Debug, Default)]
pub struct Names(BTreeSet<(u64, Uid, u64)>);

impl Names {
    pub fn insert(&mut self, revision: &Revision) {
        self.0.extend(entries(revision));
    }

    pub fn remove(&mut self, revision: &Revision) {
        for entry in entries(revision) {
            self.0.remove(&entry);
        }
    }

    /// Applications with a revision that names the object, and perhaps a few others.
    fn naming(&self, object: &ObjectRef) -> BTreeSet<&Uid> {
        let hash = hash_of(object);
        let from = (hash, Uid::default(), 0);
        let known = self.0.range(from..).take_while(|(known, ..)| *known == hash).take(REVISIONS_MAX);
        known.map(|(_, application, _)| application).collect()
    }

    /// Other Applications that name objects of a revision.
    pub fn sharing<'a>(&'a self, revision: &'a Revision) -> impl Iterator<Item = &'a Uid> {
        let others = shared(revision).flat_map(move |object| self.naming(object));
        others.filter(move |application| **application != revision.application_uid)
    }
}

fn entries(revision: &Revision) -> impl Iterator<Item = (u64, Uid, u64)> {
    shared(revision).map(move |object| (hash_of(object), revision.application_uid.clone(), revision.number))
}

/// The objects of a revision that matter when another Application lists them too.
fn shared(revision: &Revision) -> impl Iterator<Item = &ObjectRef> {
    revision.components.iter().flat_map(key_objects)
}

/// The workload first, or what stands for it, then data.
fn key_objects(component: &RenderedComponent) -> impl Iterator<Item = &ObjectRef> {
    let data = component.manifests.iter().map(|manifest| &manifest.object).filter(|object| holds_data(&object.gvk));
    component.main_object().into_iter().chain(data)
}

/// Equal for all versions of a kind.
fn hash_of(object: &ObjectRef) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&object.gvk.group, &object.gvk.kind, &object.name.namespace, &object.name.name).hash(&mut hasher);
    hasher.finish()
}

impl Controller {
    /// Whether another Application of the namespace lists the object, and none of these runs in the cluster. (The agent
    /// hands the object over to one that does.)
    pub(super) fn is_wanted(&self, application: &Application, cluster: &Uid, object: &ObjectRef) -> bool {
        let others = self.index.names.naming(object).into_iter().filter(|other| self.is_beside(other, application));
        let runs_here = others.filter_map(|other| self.runs_in(other, cluster, object));
        runs_here.reduce(|one, other| one || other) == Some(false)
    }

    /// Whether another Application of the namespace asks for the object.
    pub(super) fn is_taken_over(&self, application: &Application, object: &ObjectRef) -> bool {
        let others = self.index.names.naming(object).into_iter().filter(|other| self.is_beside(other, application));
        let mut newest = others.filter_map(|other| self.index.newest(other));
        newest.any(|newest| newest.revision.components.iter().any(|component| component.lists(object)))
    }

    /// Whether another Application of the namespace no longer asks for the object, and has yet to remove it.
    pub(super) fn is_given_up(&self, application: &Application, object: &ObjectRef) -> bool {
        let others = self.index.names.naming(object).into_iter().filter(|other| self.is_beside(other, application));
        let has = |placement: Arc<Placement>| {
            let stable = self.index.snapshot(&placement.application_uid, placement.stable());
            let mut removals = placement.rows.iter().flat_map(|row| row.removals.iter().chain(&row.withheld));
            removals.any(|removal| removal.object.is_same(object) && removal.is_given_up())
                || stable
                    .is_some_and(|stable| stable.revision.components.iter().any(|component| component.lists(object)))
                    && !self.is_taken_over(application, object)
        };
        others.filter_map(|other| self.placement(other)).any(has)
    }

    /// Whether an Application runs the component of this object in the cluster; `None` if it does not list the object.
    fn runs_in(&self, application: &Uid, cluster: &Uid, object: &ObjectRef) -> Option<bool> {
        if self.index.applications.get(application)?.view.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let newest = &self.index.newest(application)?.revision;
        newest.components.iter().find(|component| component.lists(object))?;
        let placement = self.placement(application);
        let mut rows = placement.iter().flat_map(|placement| &placement.rows).filter(|row| row.cluster == *cluster);
        // A cluster may keep an older revision, which does not list the object yet.
        let lists = |row: &Row| {
            let is_here = |component: &RenderedComponent| row.components.contains_key(&component.name);
            let revision = self.known_revision(application, &row.revision);
            revision.is_some_and(|revision| {
                revision.components.iter().any(|component| is_here(component) && component.lists(object))
            })
        };
        Some(rows.any(lists))
    }

    /// Where the objects of components that are not placed yet run for other components of the Application, or for other
    /// Applications of the namespace until these gave them up: cluster → component → what runs there. Volumes matter where
    /// no workload is found.
    pub(super) fn found(
        &self,
        application: &Application,
        previous: Option<&Placement>,
        components: &[RenderedComponent],
    ) -> BTreeMap<Uid, BTreeMap<String, Share>> {
        let rows = previous.map(|previous| previous.rows.as_slice()).unwrap_or_default();
        let is_placed = |name: &String| rows.iter().any(|row| row.components.contains_key(name));
        let mut found: BTreeMap<Uid, BTreeMap<String, Share>> = BTreeMap::new();
        for component in components.iter().filter(|component| !is_placed(&component.name)) {
            let mut places = key_objects(component).map(|object| {
                let own = self.places_within(application, rows, (component, object));
                if own.is_empty() { self.places_of(application, object) } else { own }
            });
            let places = places.find(|places| !places.is_empty());
            for (cluster, share) in places.unwrap_or_else(|| self.places_to_adopt(application, component)) {
                found.entry(cluster).or_default().insert(component.name.clone(), share);
            }
        }
        found
    }

    /// Clusters where another component of the Application had the object.
    fn places_within(
        &self,
        application: &Application,
        rows: &[Row],
        (component, object): (&RenderedComponent, &ObjectRef),
    ) -> BTreeMap<Uid, Share> {
        let replicas = component.replicas.as_ref().map(|replicas| replicas.count).filter(|_| !holds_data(&object.gvk));
        let rows = rows.iter().filter(|row| self.has_object(&application.metadata.uid, row, object).is_some());
        let share = Share { replicas, reason: "it runs there already".into() };
        rows.map(|row| (row.cluster.clone(), share.clone())).collect()
    }

    /// With the annotation, a user says that the objects run already in the clusters that the policies name. No agent
    /// reports objects that no Application lists.
    fn places_to_adopt(&self, application: &Application, component: &RenderedComponent) -> BTreeMap<Uid, Share> {
        let adopts = application.metadata.annotations.get(ADOPT_ANNOTATION).is_some_and(|adopts| adopts == "true");
        let Some(policies) = Policies::read(&application.spec.policies).ok().filter(|_| adopts) else {
            return BTreeMap::new();
        };
        let groups = policies.groups(std::iter::once(component));
        let named: BTreeSet<&str> = groups.iter().flat_map(|group| policies.named(group)).collect();
        // How a total is divided among several clusters is not known.
        let is_known = named.len() == 1 || groups.iter().all(|group| group.spread != Spread::Divided);
        let replicas = component.replicas.as_ref().map(|replicas| replicas.count).filter(|_| is_known);
        let share = Share { replicas, reason: "it runs there already and is taken over".into() };
        let clusters = self.fleet.iter().filter(|(_, known)| named.contains(known.name.as_str()));
        clusters.map(|(uid, _)| (uid.clone(), share.clone())).collect()
    }

    /// Clusters where an object runs for other Applications of the namespace. A workload counts only once they have given it
    /// up: two Applications may use one name by chance.
    fn places_of(&self, application: &Application, object: &ObjectRef) -> BTreeMap<Uid, Share> {
        let mut places = BTreeMap::new();
        let others = self.index.names.naming(object).into_iter().filter(|other| self.is_beside(other, application));
        for (other, placement) in others.filter_map(|other| Some((other, self.placement(other)?))) {
            for row in &placement.rows {
                let is_free = holds_data(&object.gvk) || self.runs_in(other, &row.cluster, object).is_none();
                if !is_free {
                    continue;
                }
                if let Some(replicas) = self.has_object(other, row, object) {
                    // A volume says where pods have to run, not how many do.
                    let replicas = replicas.filter(|_| !holds_data(&object.gvk));
                    let reason = format!("it runs there already, in the application {}", placement.application.name);
                    places.insert(row.cluster.clone(), Share { replicas, reason });
                }
            }
        }
        places
    }

    /// What a cluster has of the component of an object, also while it removes the object: its replicas, if it has any to
    /// count.
    fn has_object(&self, application: &Uid, row: &Row, object: &ObjectRef) -> Option<Option<u32>> {
        let ran = row.components.iter().map(|(name, share)| (name, row.revision.as_str(), share.replicas));
        let stayed = row.staying.iter().map(|(name, known)| (name, known.revision.as_str(), known.replicas));
        let listed = ran.chain(stayed).find_map(|(name, revision, replicas)| {
            let revision = self.known_revision(application, revision)?;
            let mut components = revision.components.iter();
            components.any(|component| component.name == *name && component.lists(object)).then_some(replicas)
        });
        listed.or_else(|| {
            let mut removals = row.removals.iter().chain(&row.withheld);
            let removal = removals.find(|removal| removal.object.is_same(object) && removal.is_given_up())?;
            let revision = self.known_revision(application, &removal.revision)?;
            let component = revision.components.iter().find(|component| component.lists(object))?;
            Some(component.replicas.as_ref().map(|replicas| replicas.count))
        })
    }

    /// Pods that another Application of the namespace runs, and that this one is to take over, need no more room.
    pub(super) fn without_shared(&self, uid: &Uid, row: &Row, revision: &Revision, reserved: &mut Reserved) {
        let Some(stored) = self.index.applications.get(uid).filter(|_| !reserved.is_empty()) else { return };
        let report = self.index.report(uid, &row.cluster);
        let is_own = |object: &ObjectRef| {
            let mut objects = report.into_iter().flat_map(|report| &report.objects);
            objects.any(|known| known.state == ObjectState::Applied && known.object.is_same(object))
        };
        for component in revision.components.iter().filter(|component| row.components.contains_key(&component.name)) {
            let known = component.main_object().filter(|object| !is_own(object)).zip(component.demand.as_ref());
            let Some((object, demand)) = known else { continue };
            let Some(share) = self.places_of(&stored.view, object).remove(&row.cluster) else { continue };
            let mut there = share.replicas.unwrap_or(1);
            for (_, replicas) in reserved.iter_mut().filter(|(known, _)| known == demand) {
                let taken = there.min(*replicas);
                (*replicas, there) = (*replicas - taken, there - taken);
            }
        }
        reserved.retain(|(_, replicas)| *replicas > 0);
    }

    /// Other Applications list other objects now, or run elsewhere: decides again which removals are withheld.
    pub(super) fn on_shared(&mut self, now: Now, touched: &Touched) {
        let moved = touched.moved.iter().filter_map(|uid| self.index.newest(uid));
        let woken = moved.flat_map(|newest| self.index.names.sharing(&newest.revision)).chain(&touched.shared);
        let removes = |uid: &&Uid| {
            let placement = self.index.placement(uid);
            let mut rows = placement.iter().flat_map(|placement| &placement.rows);
            rows.any(|row| !row.removals.is_empty() || !row.withheld.is_empty())
        };
        let woken: BTreeSet<Uid> = woken.filter(removes).cloned().collect();
        woken.iter().for_each(|application| self.mark(application, now.monotonic_ms, true));
    }
}
