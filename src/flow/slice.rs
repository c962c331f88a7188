//! Slice: a solution → rows with the removals that it orders, and rows → works.
//!
//! Owns: what a work lists, what it removes, and when its generation increases. Must never: order the removal of an
//! object that no revision, earlier removal or report of this Application names.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use self::staying::Listed;
use super::{
    capacity::Room,
    cron,
    runs::{self, Memory},
    schedule::Solution,
};
use crate::model::{
    Digest, ObjectRef, Placement, Policy, Report, Uid, Work,
    placement::{AllowedRemovals, Patch, Row, Share, Staying},
    pointer,
    report::ObjectState,
    revision::{RenderedComponent, Revision},
    rollout::RolloutState,
    run::Run,
    work::{
        FENCED_FEATURE, Manifest, ORPHAN, PAUSED_FEATURE, PLACEMENT_AUTHOR, RELEASE_FEATURE, RUNS_FEATURE, Removal,
        RemovalReason, holds_data, holds_objects,
    },
};

/// Inputs of the next placement, besides the solution.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    pub previous: &'a Placement,
    /// The revision that is decided, and its name: clusters run it, or keep the one that they have.
    pub revision: (&'a str, &'a Revision),
    /// Finds the revisions that previous rows run.
    pub revisions: &'a dyn Fn(&str) -> Option<&'a Revision>,
    pub reports: &'a BTreeMap<Uid, Arc<Report>>,
    /// Names of the clusters in the solution.
    pub names: &'a dyn Fn(&Uid) -> String,
    /// UID of the `kube-system` namespace of a cluster.
    pub system_uid: &'a dyn Fn(&Uid) -> String,
    /// What other Applications of the namespace have run.
    pub others: &'a dyn runs::Others,
    /// Clusters whose row is dropped without removals: their Cluster was deleted with its workloads left running, or
    /// forgotten.
    pub dropped: &'a BTreeSet<Uid>,
    /// Clusters that are being drained, each with the request for it.
    pub drained: &'a BTreeMap<Uid, Cause<'a>>,
    /// What may leave a cluster, with the user who asked for it: the agent requires the same confirmation as the hub (rule
    /// 14).
    pub allowed: &'a AllowedRemovals,
    /// The deletion of the Application by a user.
    pub deleted: Option<Cause<'a>>,
    /// The deletion leaves its workloads running.
    pub orphans: bool,
    /// Whether the agent of a cluster responds.
    pub is_heard: &'a dyn Fn(&Uid) -> bool,
    /// Whether a cluster is deleted: nothing there is waited for.
    pub is_gone: &'a dyn Fn(&Uid) -> bool,
    /// Free room of a cluster, if it is known.
    pub room: &'a dyn Fn(&Uid) -> Option<&'a Room>,
    /// Policies of the newest revision.
    pub policies: &'a [Policy],
    /// Old components, by cluster, for which new ones have no room anywhere as long as they run.
    pub crowding: &'a BTreeSet<(Uid, String)>,
    /// Whether another Application of the namespace lists an object and does not run in this cluster: it may take the
    /// object over later.
    pub is_wanted: &'a dyn Fn(&Uid, &ObjectRef) -> bool,
    /// The last change of the Application: the cause for objects that its newest revision no longer lists.
    pub changed: Cause<'a>,
}

/// The request that caused a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cause<'a> {
    /// The user.
    pub author: &'a str,
    /// Trace id.
    pub trace: &'a str,
}

impl<'a> Change<'a> {
    /// The change for one cluster. `older` has the clusters that run another revision than the one that is decided.
    fn in_cluster(&self, cluster: &Uid, older: &BTreeMap<Uid, (&'a str, &'a Revision)>) -> Self {
        Self { revision: older.get(cluster).copied().unwrap_or(self.revision), ..*self }
    }

    /// Cluster → its revision, for clusters that lack room for the one that is decided or wait for their turn.
    fn older(&self, solution: &Solution) -> BTreeMap<Uid, (&'a str, &'a Revision)> {
        // A cluster that runs nothing has no revision to keep.
        let keeps = |row: &&Row| solution.kept.contains_key(&row.cluster) && solution.shares.contains_key(&row.cluster);
        let kept = self.previous.rows.iter().filter(keeps).map(|row| (&row.cluster, &row.revision));
        let mut known = BTreeMap::new();
        let mut find = |name: &String| {
            let look_up = || self.previous.revisions().find(|known| known == name).zip((self.revisions)(name));
            *known.entry(name.clone()).or_insert_with(look_up)
        };
        kept.chain(&solution.pending).filter_map(|(cluster, name)| Some((cluster.clone(), find(name)?))).collect()
    }

    /// The reason for a removal from a cluster, and its author. `moved` is the object's component, if that is still in the
    /// revision.
    fn removal(&self, cluster: &Uid, moved: Option<&str>) -> (RemovalReason, &'a str) {
        match (self.deleted, self.drained.get(cluster)) {
            (Some(deleted), _) if self.orphans => (RemovalReason::Orphaned, deleted.author),
            (Some(deleted), _) => (RemovalReason::ApplicationDeleted, deleted.author),
            (None, _) if moved.is_none() => (RemovalReason::NotInRevision, self.changed.author),
            (None, Some(drained)) => (RemovalReason::ClusterDrained, drained.author),
            (None, None) => {
                let allowed = moved.and_then(|component| self.allowed.get(cluster)?.get(component));
                (RemovalReason::PlacedElsewhere, allowed.map_or(PLACEMENT_AUTHOR, String::as_str))
            }
        }
    }

    /// Whether the Application still lists the object, in any component and cluster.
    fn lists(&self, object: &ObjectRef) -> bool {
        self.revision.1.components.iter().any(|component| component.lists(object))
    }

    /// Whether a removal from a cluster is not ordered yet, because another Application may need the data.
    fn withholds(&self, cluster: &Uid, removal: &Removal) -> bool {
        removal.is_given_up() && holds_data(&removal.object.gvk) && (self.is_wanted)(cluster, &removal.object)
    }

    fn trace(&self, cluster: &Uid) -> &'a str {
        self.deleted.as_ref().or(self.drained.get(cluster)).unwrap_or(&self.changed).trace
    }
}

/// The next placement. If nothing changed, it equals the previous one except for `decision`: rows with the same content
/// keep their generation, so no agent gets an update.
pub fn place<'a>(change: &Change<'a>, solution: Solution) -> Placement {
    let decision = change.previous.decision + 1;
    let older = change.older(&solution);
    let Solution { mut shares, refusals, unplaced, missing, unselected, holds, stand_ins, failover, .. } = solution;
    let (nothing, none) = (BTreeMap::new(), BTreeMap::new());
    let allowed = still_there(change.allowed, &shares);
    let here = |old: &'a Row| change.in_cluster(&old.cluster, &older);
    let mut staying = staying::staying(change, &shares, &here);
    let present = change.previous.rows.iter().filter(|old| !change.dropped.contains(&old.cluster));
    let order = |old: &'a Row| {
        let Row { cluster, .. } = old;
        removals_of(&here(old), old, shares.get(cluster).unwrap_or(&nothing), staying.get(cluster).unwrap_or(&none))
    };
    let mut removals: BTreeMap<Uid, Vec<Removal>> = present.map(|old| (old.cluster.clone(), order(old))).collect();
    let next = runs::Next {
        revision: change.revision.0,
        older: &older,
        shares: &shares,
        holds: &holds,
        stand_ins: &stand_ins,
        off: &failover.off,
        removals: &removals,
        system_uid: change.system_uid,
        others: change.others,
    };
    let Memory { rows: mut runs, past } = runs::carried(change.previous, change.reports, change.revision.1, next);
    let is_fenced =
        |components: &BTreeMap<String, Share>| failover.fences.keys().any(|name| components.contains_key(name));
    let mut rows = Vec::new();
    for old in &change.previous.rows {
        let components = shares.remove(&old.cluster).unwrap_or_default();
        if !change.dropped.contains(&old.cluster) {
            let removals = removals.remove(&old.cluster).unwrap_or_default().into_iter();
            let (withheld, removals): (_, Vec<_>) =
                removals.partition(|removal| change.withholds(&old.cluster, removal));
            let part = Part {
                fenced: is_fenced(&components) || !removals.is_empty() && (old.fenced || is_fenced(&old.components)),
                components,
                staying: staying.remove(&old.cluster).unwrap_or_default(),
                removals,
                withheld,
                runs: runs.remove(&old.cluster).unwrap_or_default(),
            };
            rows.extend(next_row(&here(old), Some(old), &old.cluster, part, decision));
        }
    }
    for (cluster, components) in shares {
        let runs = runs.remove(&cluster).unwrap_or_default();
        let part = Part { fenced: is_fenced(&components), components, runs, ..Part::default() };
        rows.extend(next_row(&change.in_cluster(&cluster, &older), None, &cluster, part, decision));
    }
    rows.sort_by(|one, other| (&one.cluster_name, &one.cluster).cmp(&(&other.cluster_name, &other.cluster)));
    Placement {
        application: change.previous.application.clone(),
        application_uid: change.previous.application_uid.clone(),
        decision,
        revision: change.revision.0.to_owned(),
        rows,
        refusals,
        unplaced,
        missing,
        unselected,
        holds,
        stand_ins,
        failover,
        rollout: RolloutState::default(),
        rebalanced: change.previous.rebalanced.clone(),
        claims: Vec::new(),
        preempted: BTreeMap::new(),
        past_runs: past,
        allowed,
    }
}

/// Of what may leave, the components that still run in the cluster.
fn still_there(allowed: &AllowedRemovals, shares: &BTreeMap<Uid, BTreeMap<String, Share>>) -> AllowedRemovals {
    let mut allowed = allowed.clone();
    allowed.retain(|cluster, components| {
        components.retain(|name, _| shares.get(cluster).is_some_and(|shares| shares.contains_key(name)));
        !components.is_empty()
    });
    allowed
}

/// What a cluster has to run and to remove.
#[derive(Default)]
struct Part {
    components: BTreeMap<String, Share>,
    staying: BTreeMap<String, Staying>,
    removals: Vec<Removal>,
    withheld: Vec<Removal>,
    runs: Vec<Run>,
    fenced: bool,
}

/// `None` once nothing runs, the agent has confirmed that, and no removal is withheld.
fn next_row(change: &Change<'_>, old: Option<&Row>, cluster: &Uid, part: Part, decision: u64) -> Option<Row> {
    let Part { components, staying, removals, withheld, runs, fenced } = part;
    let only_removes = components.is_empty() && staying.is_empty();
    // If only data is left, no removal tells the agent that the Application has left.
    let is_told = |old: &Row| {
        let report = change.reports.get(cluster);
        old.only_removes() && report.is_some_and(|report| report.generation == old.generation)
    };
    // The row remembers data for another Application, but no deletion and no drain waits for that one.
    let is_left = (change.is_gone)(cluster) || change.drained.contains_key(cluster);
    let remembers = !withheld.is_empty() && change.deleted.is_none() && !is_left;
    if only_removes && removals.is_empty() && !remembers && old.is_none_or(is_told) {
        return None;
    }
    // A row with only removals keeps the revision that it last ran: the newest one may never have been there.
    let revision = match old {
        Some(old) if only_removes => old.revision.clone(),
        _ => change.revision.0.to_owned(),
    };
    let row = Row {
        cluster: cluster.clone(),
        cluster_name: old.map_or_else(|| (change.names)(cluster), |old| old.cluster_name.clone()),
        generation: decision,
        revision,
        components,
        staying,
        removals,
        withheld,
        trace: change.trace(cluster).to_owned(),
        runs,
        fenced,
        paused: false,
        turn: None,
    };
    match old {
        Some(old) if same_content(old, &row) && !(old.paused && change.deleted.is_some()) => {
            Some(Row { generation: old.generation, trace: old.trace.clone(), paused: old.paused, ..row })
        }
        _ => Some(row),
    }
}

/// Whether both rows make the same work; reasons are not part of it.
fn same_content(one: &Row, other: &Row) -> bool {
    let replicas = |row: &Row| -> Vec<(String, Option<u32>)> {
        row.components.iter().map(|(name, share)| (name.clone(), share.replicas)).collect()
    };
    let elsewhere = |row: &Row| -> Vec<Run> { row.runs.iter().filter(|run| run.is_elsewhere()).cloned().collect() };
    one.revision == other.revision
        && one.fenced == other.fenced
        && one.staying == other.staying
        && one.removals == other.removals
        && replicas(one) == replicas(other)
        && elsewhere(one) == elsewhere(other)
}

/// Objects of this Application in the cluster that the new work no longer lists. Data that the Application still has
/// anywhere is never removed: a component that moves leaves its data where it is.
fn removals_of(
    change: &Change<'_>,
    old: &Row,
    components: &BTreeMap<String, Share>,
    staying: &BTreeMap<String, Staying>,
) -> Vec<Removal> {
    let report = change.reports.get(&old.cluster).map(Arc::as_ref);
    let confirmed = confirmed(old, report);
    let mut listed: BTreeSet<&ObjectRef> = objects(change.revision.1, components).collect();
    let kept = staying::manifests(staying, change.revisions, &Listed::of(listed.iter().copied()));
    listed.extend(kept.iter().map(|kept| &kept.manifest().object));
    let order = |object: &ObjectRef, revision: &str, component: Option<&str>| {
        let is_known = |name: &str| change.revision.1.components.iter().any(|known| known.name == name);
        // Data is only removed if it was removed from the Application, whichever cluster its component runs in.
        let moved =
            component.filter(|name| !holds_data(&object.gvk) && !components.contains_key(*name) && is_known(name));
        let (reason, author) = change.removal(&old.cluster, moved);
        Removal { object: object.clone(), uid: None, revision: revision.to_owned(), reason, author: author.to_owned() }
    };

    let mut ordered: BTreeMap<ObjectRef, Removal> = BTreeMap::new();
    // Earlier removals that are not complete keep their reason. But a CronJob waits for its Jobs only as long as its
    // Application exists.
    let earlier = old.removals.iter().filter(|removal| !confirmed.contains(&removal.object));
    for removal in earlier.chain(&old.withheld) {
        let is_hastened = change.deleted.is_some() && cron::waits_for_jobs(removal);
        let removal = match is_hastened {
            true => Removal { uid: removal.uid.clone(), ..order(&removal.object, &removal.revision, None) },
            false => removal.clone(),
        };
        ordered.insert(removal.object.clone(), removal);
    }
    let had = (change.revisions)(&old.revision).into_iter().flat_map(|revision| revision.components.iter());
    let had = had.filter(|known| old.components.contains_key(&known.name));
    let had = had.flat_map(|component| component.manifests.iter().map(move |manifest| (component, manifest)));
    let stayed = staying::manifests(&old.staying, change.revisions, &Listed::default());
    let stayed = stayed.iter().map(|kept| (kept.component, kept.manifest(), kept.staying.revision.as_str()));
    for (component, manifest, revision) in
        had.map(|(component, manifest)| (component, manifest, old.revision.as_str())).chain(stayed)
    {
        let order = || order(&manifest.object, revision, Some(&component.name));
        ordered.entry(manifest.object.clone()).or_insert_with(order);
    }
    // Objects of earlier generations that the agent still has, in case no row here ever had their revision.
    for object in report.iter().flat_map(|report| &report.objects) {
        let ours = matches!(object.state, ObjectState::Applied | ObjectState::Paused);
        if ours && !confirmed.contains(&object.object) {
            ordered.entry(object.object.clone()).or_insert_with(|| order(&object.object, &old.revision, None));
        }
    }
    let has_data = |object: &ObjectRef| holds_data(&object.gvk) && change.deleted.is_none() && change.lists(object);
    ordered.retain(|object, _| !listed.contains(object) && !has_data(object));
    let uids: BTreeMap<&ObjectRef, &Uid> = report
        .iter()
        .flat_map(|report| &report.objects)
        .filter_map(|object| Some((&object.object, object.uid.as_ref()?)))
        .collect();
    ordered
        .into_values()
        .map(|removal| {
            let uid = removal.uid.clone().or_else(|| uids.get(&removal.object).copied().cloned());
            Removal { uid, ..removal }
        })
        .collect()
}

/// Objects of a row that hold data.
pub fn data_of<'a>(row: &'a Row, revisions: &dyn Fn(&str) -> Option<&'a Revision>) -> BTreeSet<&'a ObjectRef> {
    let here = revisions(&row.revision).into_iter().flat_map(|revision| objects(revision, &row.components));
    let kept = staying::manifests(&row.staying, revisions, &Listed::default());
    let all = here.chain(kept.into_iter().map(|kept| &kept.manifest().object));
    let all = all.chain(row.withheld.iter().map(|removal| &removal.object));
    all.filter(|object| holds_data(&object.gvk)).collect()
}

/// Data that `next` neither runs nor removes where `previous` ran it: components that moved have left it behind.
pub fn left_behind<'a>(
    previous: &'a Placement,
    next: &'a Placement,
    revisions: &dyn Fn(&str) -> Option<&'a Revision>,
) -> Vec<(&'a Row, &'a ObjectRef)> {
    let mut left = Vec::new();
    for row in &previous.rows {
        let had = data_of(row, revisions);
        if had.is_empty() {
            continue;
        }
        let now = next.rows.iter().find(|next| next.cluster == row.cluster);
        let has = now.map(|now| data_of(now, revisions)).unwrap_or_default();
        let removed: BTreeSet<&ObjectRef> =
            now.iter().flat_map(|now| &now.removals).map(|removal| &removal.object).collect();
        left.extend(
            had.into_iter().filter(|object| !has.contains(object) && !removed.contains(object)).map(|it| (row, it)),
        );
    }
    left
}

/// Removals of the row's current generation that the agent reports as done.
pub fn confirmed<'r>(row: &Row, report: Option<&'r Report>) -> BTreeSet<&'r ObjectRef> {
    match report {
        Some(report) if report.generation == row.generation => report.removed.iter().collect(),
        _ => BTreeSet::new(),
    }
}

/// Whether a report confirms a removal, or confirms the generation of an empty row.
pub fn confirms(row: &Row, report: Option<&Report>) -> bool {
    let is_empty = || row.only_removes() && report.is_some_and(|report| report.generation == row.generation);
    if row.removals.is_empty() { is_empty() } else { !confirmed(row, report).is_empty() }
}

/// Whether the agent has confirmed all removals; silence does not count as a confirmation.
pub fn all_confirmed(row: &Row, report: Option<&Report>) -> bool {
    let confirmed = confirmed(row, report);
    row.removals.iter().all(|removal| confirmed.contains(&removal.object))
}

pub fn objects<'a>(
    revision: &'a Revision,
    components: &'a BTreeMap<String, Share>,
) -> impl Iterator<Item = &'a ObjectRef> {
    let here = revision.components.iter().filter(|component| components.contains_key(&component.name));
    here.flat_map(|component| &component.manifests).map(|manifest| &manifest.object)
}

/// Digests of patched manifests, cached by blob and patches, so that a thousand clusters with the same replicas cost
/// one digest.
#[derive(Debug, Default)]
pub struct Results {
    known: BTreeMap<(Digest, String), Digest>,
}

/// Beyond this many cached digests all are dropped: they only cost time to compute again.
const RESULTS_MAX: usize = 100_000;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("revision {0} is missing")]
    MissingRevision(String),
    #[error("blob {0} is missing")]
    MissingBlob(Digest),
    #[error("blob {0} is not JSON")]
    NotJson(Digest),
    #[error("blob {blob} cannot be patched at {pointer}")]
    Unpatchable { blob: Digest, pointer: String },
}

impl Results {
    /// The digest of `blob` with `patches` applied.
    pub fn of(
        &mut self,
        blob: &Digest,
        patches: &[Patch],
        bytes: impl FnOnce(&Digest) -> Option<Bytes>,
    ) -> Result<Digest, Error> {
        // Blobs are compact JSON with sorted keys, so an unpatched one is its own result.
        if patches.is_empty() {
            return Ok(*blob);
        }
        let text: String = patches.iter().map(|patch| format!("{}={}\n", patch.pointer, patch.value)).collect();
        let key = (*blob, text);
        if let Some(result) = self.known.get(&key) {
            return Ok(*result);
        }
        let content = bytes(blob).ok_or(Error::MissingBlob(*blob))?;
        let mut object = serde_json::from_slice(&content).map_err(|_| Error::NotJson(*blob))?;
        for patch in patches {
            if !pointer::set(&mut object, &patch.pointer, patch.value.clone()) {
                return Err(Error::Unpatchable { blob: *blob, pointer: patch.pointer.clone() });
            }
        }
        if self.known.len() >= RESULTS_MAX {
            self.known.clear();
        }
        let result = Digest::of_json(&object);
        self.known.insert(key, result);
        Ok(result)
    }
}

/// All that one cluster has to run and to remove. `revisions` finds a revision by name, `bytes` the content of a blob.
pub fn work<'r>(
    revisions: &dyn Fn(&str) -> Option<&'r Revision>,
    row: &Row,
    results: &mut Results,
    bytes: impl Fn(&Digest) -> Option<Bytes>,
) -> Result<Arc<Work>, Error> {
    let find = |name: &str| revisions(name).ok_or_else(|| Error::MissingRevision(name.to_owned()));
    let revision = find(&row.revision)?;
    row.staying.values().try_for_each(|staying| find(&staying.revision).map(drop))?;
    let listed = Listed::of(objects(revision, &row.components));
    let here =
        revision.components.iter().filter_map(|component| Some((component, row.components.get(&component.name)?)));
    let here = here.flat_map(|(component, share)| {
        (0..component.manifests.len()).map(move |index| (component, index, share.replicas))
    });
    let kept = staying::manifests(&row.staying, revisions, &listed);
    let kept = kept.iter().map(|kept| (kept.component, kept.index, kept.staying.replicas));
    let mut manifests = Vec::new();
    for (component, index, replicas) in here.chain(kept) {
        let manifest = &component.manifests[index];
        let patches: Vec<Patch> = patch(component, index, replicas).into_iter().collect();
        manifests.push(Manifest {
            component: component.name.clone(),
            object: manifest.object.clone(),
            blob: manifest.blob,
            result: results.of(&manifest.blob, &patches, &bytes)?,
            patches,
        });
    }
    // If a deletion leaves the workloads running, objects with an earlier removal stay too: nothing more is deleted for
    // this Application.
    let orphans = row.removals.iter().any(|removal| removal.reason == RemovalReason::Orphaned);
    let reason = |removal: &Removal| match removal.reason {
        RemovalReason::Orphaned => RemovalReason::ApplicationDeleted,
        reason => reason,
    };
    let removals = row.removals.iter().map(|removal| Removal { reason: reason(removal), ..removal.clone() });
    let features = [
        (orphans, ORPHAN),
        (row.runs.iter().any(Run::is_elsewhere), RUNS_FEATURE),
        (row.fenced, FENCED_FEATURE),
        (row.paused, PAUSED_FEATURE),
        (row.removals.iter().any(|removal| holds_objects(&removal.object.gvk)), RELEASE_FEATURE),
    ];
    Ok(Arc::new(Work {
        application: revision.application.clone(),
        application_uid: revision.application_uid.clone(),
        cluster: row.cluster.clone(),
        generation: row.generation,
        revision: row.revision.clone(),
        application_blob: revision.application_blob,
        manifests,
        removals: removals.collect(),
        features: features.into_iter().filter(|(needed, _)| *needed).map(|(_, name)| name.to_owned()).collect(),
        trace: row.trace.clone(),
        runs: row.runs.clone(),
    }))
}

/// The replicas of this cluster, if they differ from those in the manifest.
fn patch(component: &RenderedComponent, manifest: usize, replicas: Option<u32>) -> Option<Patch> {
    let at = component.replicas.as_ref().filter(|at| at.manifest == manifest)?;
    let replicas = replicas.filter(|&replicas| replicas != at.count)?;
    Some(Patch { pointer: at.pointer.clone(), value: replicas.into() })
}

pub mod staying;
#[cfg(test)]
mod tests;
