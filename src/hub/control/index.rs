//! The content of the store, in the form that decisions need. Fed by the one adaptor; the only state that is trusted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;

use super::{approvals::Approvals, sharing::Names};
use crate::{
    flow::{
        eligibility::{Profile, Profiles, neighbours::affinity_of},
        failover::cluster::FailoverPhase,
        pause,
        rollout::Content,
        runs,
    },
    hub::{
        feed::Feed,
        keys,
        records::{Blobs, Placements, Record, changes_of},
    },
    kinds::{
        APPLICATION, APPLICATION_REVISION, APPROVAL_REQUEST, CLUSTER, EVENT, FLEET_POLICY, JOIN_TOKEN,
        PLACEMENT_PROFILE, PRIORITY_CLASS, application::source_digest,
    },
    model::{
        Application, Cluster, Digest, Placement, Report, Timestamp, Uid,
        application::Affinity,
        binding::Binding,
        cluster::{ClusterSpec, ClusterStatus},
        failover::{FailoverPolicy, FleetPolicy},
        object::Metadata,
        placement::{Refusal, Row},
        priority::PriorityClasses,
        revision::Revision as Rendered,
        rollout::{FleetRollout, is_paused},
        token::JoinToken,
    },
    store::{Entry, Key, Revision, object},
};

#[derive(Default)]
pub struct Index {
    pub revision: Revision,
    /// False before the first reset: nothing is known, and nothing is decided.
    pub ready: bool,
    pub applications: BTreeMap<Uid, StoredApplication>,
    pub clusters: BTreeMap<Uid, StoredCluster>,
    /// Application → number → revision.
    pub snapshots: BTreeMap<Uid, BTreeMap<u64, Snapshot>>,
    /// Objects that stored revisions name.
    pub names: Names,
    pub placements: Placements,
    /// Application → cluster → report.
    pub reports: BTreeMap<Uid, Arc<BTreeMap<Uid, Arc<Report>>>>,
    /// Cluster → Applications that have a row there.
    pub tenants: BTreeMap<Uid, BTreeSet<Uid>>,
    pub blobs: Blobs,
    /// Bindings of other schedulers, by Application.
    pub bindings: BTreeMap<Uid, Arc<Binding>>,
    /// The platform's rules for placement.
    pub profiles: Profiles,
    pub classes: PriorityClasses,
    /// `spec.failover` of the FleetPolicy.
    pub failover_defaults: FailoverPolicy,
    /// `spec.rollout` of the FleetPolicy.
    pub rollout_settings: FleetRollout,
    pub approvals: Approvals,
    priorities: BTreeMap<Uid, i32>,
    by_priority: BTreeMap<i32, BTreeSet<Uid>>,
    /// Affinity terms, by Application that has some.
    pub affinities: BTreeMap<Uid, Affinity>,
    /// Expiry of join tokens.
    pub tokens: BTreeMap<Key, Option<Timestamp>>,
    /// Application → clusters where it has a row, and whether components run there.
    homes: BTreeMap<Uid, BTreeMap<Uid, bool>>,
    uids: BTreeMap<Key, Uid>,
    snapshot_keys: BTreeMap<Key, (Uid, u64)>,
}

#[derive(Clone)]
pub struct StoredApplication {
    pub entry: Entry,
    /// `None` until it has a status.
    pub split: Option<object::Split>,
    pub view: Arc<Application>,
    pub spec_digest: Digest,
    /// `entry` has an edit that is not published: `view.spec` and `spec_digest` are those of the newest revision.
    pub has_held_edit: bool,
}

#[derive(Clone)]
pub struct StoredCluster {
    pub entry: Entry,
    pub view: Arc<Cluster>,
}

#[derive(Clone)]
pub struct Snapshot {
    pub name: String,
    pub key: Key,
    pub revision: Arc<Rendered>,
    /// Computed when the revision is first compared with another one.
    pub content: OnceLock<Content>,
}

/// What a feed event changed.
#[derive(Debug, Default)]
pub struct Touched {
    /// Applications whose spec or metadata changed, or that came.
    pub applications: BTreeSet<Uid>,
    pub gone: BTreeSet<Uid>,
    /// Clusters that came, went, or whose spec or metadata changed.
    pub clusters: BTreeSet<Uid>,
    pub placements: BTreeSet<Uid>,
    /// Applications that were placed in another cluster or left one, or whose name or labels changed while they run.
    pub moved: BTreeSet<Uid>,
    /// Applications that name the same objects as a revision that came or went.
    pub shared: BTreeSet<Uid>,
    /// Names of profiles that came, went or changed.
    pub profiles: BTreeSet<String>,
    /// Names of priority classes that came or went.
    pub classes: BTreeSet<String>,
    /// Applications with an ApprovalRequest that came, went or changed.
    pub approvals: BTreeSet<Uid>,
    /// The FleetPolicy has other defaults.
    pub fleet_policy: bool,
    /// (cluster, application).
    pub reports: BTreeSet<(Uid, Uid)>,
    pub events: Vec<(Key, Option<Entry>)>,
    pub faults: Vec<String>,
}

impl Index {
    pub fn priority(&self, application: &Uid) -> i32 {
        self.priorities.get(application).copied().unwrap_or(0)
    }

    /// Applications of lower priorities than this, the lowest first.
    pub fn lower(&self, priority: i32) -> impl Iterator<Item = &Uid> {
        self.by_priority.range(..priority).flat_map(|(_, applications)| applications)
    }

    fn rank(&mut self, application: &Uid) {
        let stored = self.applications.get(application);
        let priority = stored.map(|stored| self.classes.of(&stored.view.spec.policies));
        let before = self.priorities.get(application).copied();
        if before == priority {
            return;
        }
        if let Some(before) = before
            && let Some(others) = self.by_priority.get_mut(&before)
        {
            others.remove(application);
            if others.is_empty() {
                self.by_priority.remove(&before);
            }
        }
        match priority {
            Some(priority) => {
                self.priorities.insert(application.clone(), priority);
                self.by_priority.entry(priority).or_default().insert(application.clone());
            }
            None => drop(self.priorities.remove(application)),
        }
    }

    pub fn apply(&mut self, feed: &Feed) -> Touched {
        let mut touched = Touched::default();
        match feed {
            Feed::Progress(revision) => self.revision = *revision,
            Feed::Changed { revision, changes } => {
                self.revision = *revision;
                for (key, entry) in changes_of(changes) {
                    self.read(key, entry, &mut touched);
                }
            }
            Feed::Reset { entries, revision } => {
                *self = Self { revision: *revision, ready: true, ..Self::default() };
                for entry in entries.iter() {
                    self.read(&entry.key, Some(entry), &mut touched);
                }
            }
        }
        for application in self.placements.settle() {
            if self.settle_tenants(&application) {
                touched.moved.insert(application.clone());
            }
            touched.placements.insert(application);
        }
        touched
    }

    /// Applications that are placed whole, and whose status says that they are not in a cluster because a user has
    /// cordoned, drained or tainted it.
    pub fn kept_away(&self, cluster: &Uid) -> Vec<Uid> {
        let says = |refusal: &Refusal| refusal.why.is_set_by_user() && refusal.cluster == *cluster;
        let placements = self.placements.iter().map(|(_, stored)| &stored.placement);
        let whole = placements.filter(|placement| placement.unplaced.is_empty());
        let kept_away = whole.filter(|placement| placement.refusals.iter().any(says));
        kept_away.map(|placement| placement.application_uid.clone()).collect()
    }

    /// Returns whether the Application was placed in another cluster or left one.
    fn settle_tenants(&mut self, application: &Uid) -> bool {
        let before = self.homes.remove(application).unwrap_or_default();
        for cluster in before.keys() {
            if let Some(tenants) = self.tenants.get_mut(cluster) {
                tenants.remove(application);
                if tenants.is_empty() {
                    self.tenants.remove(cluster);
                }
            }
        }
        let Some(placement) = self.placement(application) else { return !before.is_empty() };
        let home = |row: &Row| (row.cluster.clone(), !row.components.is_empty());
        let homes: BTreeMap<Uid, bool> = placement.rows.iter().map(home).collect();
        for cluster in homes.keys() {
            self.tenants.entry(cluster.clone()).or_default().insert(application.clone());
        }
        let moved = homes != before;
        self.homes.insert(application.clone(), homes);
        moved
    }

    /// The Application under this key.
    pub fn named(&self, key: &Key) -> Option<&StoredApplication> {
        self.applications.get(self.uids.get(key)?)
    }

    /// The Applications of a namespace.
    pub fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &Uid> {
        let prefix = keys::prefix(&APPLICATION, Some(namespace));
        let from = self.uids.range(Key::new(prefix.as_str())..);
        from.take_while(move |(key, _)| key.as_str().starts_with(&prefix)).map(|(_, uid)| uid)
    }

    pub fn placement(&self, application: &Uid) -> Option<Arc<Placement>> {
        self.placements.get(application).map(|stored| stored.placement.clone())
    }

    pub fn newest(&self, application: &Uid) -> Option<&Snapshot> {
        self.snapshots.get(application)?.values().next_back()
    }

    pub fn snapshot(&self, application: &Uid, name: &str) -> Option<&Snapshot> {
        self.snapshots.get(application)?.values().find(|snapshot| snapshot.name == name)
    }

    pub fn report(&self, application: &Uid, cluster: &Uid) -> Option<&Arc<Report>> {
        self.reports.get(application)?.get(cluster)
    }

    /// By cluster.
    pub fn reports_of(&self, application: &Uid) -> Arc<BTreeMap<Uid, Arc<Report>>> {
        self.reports.get(application).cloned().unwrap_or_default()
    }

    /// Whether a revision of this name is stored, of whichever Application.
    pub fn has_snapshot_key(&self, key: &Key) -> bool {
        self.snapshot_keys.contains_key(key)
    }

    fn read(&mut self, key: &Key, entry: Option<&Entry>, touched: &mut Touched) {
        if self.blobs.set(key, entry) {
            return;
        }
        let is = |kind: &crate::kinds::Kind| key.as_str().starts_with(&keys::prefix(kind, None));
        let read = match Record::of(key) {
            Some(Record::Head(application)) => self.placements.set_head(application, entry),
            Some(Record::Chunk { application, decision, index }) => {
                self.placements.set_chunk((application, decision, index), entry)
            }
            Some(Record::Report { cluster, application }) => self.read_report(cluster, application, entry, touched),
            Some(Record::Binding(application)) => self.read_binding(application, entry, touched),
            None if is(&APPLICATION_REVISION) => self.read_snapshot(key, entry, touched),
            None if is(&APPLICATION) => self.read_application(key, entry, touched),
            None if is(&CLUSTER) => self.read_cluster(key, entry, touched),
            None if is(&PLACEMENT_PROFILE) => self.read_profile(key, entry, touched),
            None if is(&PRIORITY_CLASS) => self.read_class(key, entry, touched),
            None if is(&FLEET_POLICY) => self.read_fleet_policy(entry, touched),
            None if is(&JOIN_TOKEN) => self.read_token(key, entry),
            None if is(&EVENT) => {
                touched.events.push((key.clone(), entry.cloned()));
                Ok(())
            }
            None if is(&APPROVAL_REQUEST) => self.approvals.read(key, entry, touched),
            None => Ok(()),
        };
        if let Err(error) = read {
            touched.faults.push(format!("{key}: {error}"));
        }
    }

    fn read_application(
        &mut self,
        key: &Key,
        entry: Option<&Entry>,
        touched: &mut Touched,
    ) -> Result<(), object::Invalid> {
        let Some(entry) = entry else {
            if let Some(uid) = self.uids.remove(key) {
                self.remove_application(uid, touched);
            }
            return Ok(());
        };
        let known = self.uids.get(key).and_then(|uid| self.applications.get_mut(uid));
        let split = object::Split::of(&entry.value);
        if let Some(known) = known
            && known.split.as_ref().zip(split.as_ref()).is_some_and(|(old, new)| old.same_but_status(new))
        {
            // Most changes are the hub's own writes of the status.
            (known.entry, known.split) = (entry.clone(), split);
            return Ok(());
        }
        self.put_application(entry, touched)
    }

    /// The Application of the newest revision, and its digest, if the edit with the digest `edited` is held back.
    pub fn published(&self, metadata: &Metadata, edited: Digest) -> Option<(Application, Digest)> {
        let newest = &self.newest(&metadata.uid)?.revision;
        if newest.spec_digest == edited || !may_hold_edits(metadata) {
            return None;
        }
        let published: Application = serde_json::from_slice(&self.blobs.get(&newest.application_blob)?).ok()?;
        pause::holds_edits(metadata, &published.metadata).then_some((published, newest.spec_digest))
    }

    fn put_application(&mut self, entry: &Entry, touched: &mut Touched) -> Result<(), object::Invalid> {
        let mut spec_digest = source_digest(&object::decode(&entry.value)?);
        let mut view: Application = object::view(&entry.value)?;
        let published = self.published(&view.metadata, spec_digest);
        let has_held_edit = published.is_some();
        if let Some((published, digest)) = published {
            (view.spec, spec_digest) = (published.spec, digest);
        }
        let uid = view.metadata.uid.clone();
        // An Application that was deleted and created again under the same name is another one.
        if let Some(old) = self.uids.insert(entry.key.clone(), uid.clone()).filter(|old| *old != uid) {
            self.remove_application(old, touched);
        }
        let same = |known: &StoredApplication| {
            (known.spec_digest, known.has_held_edit) == (spec_digest, has_held_edit)
                && known.view.metadata == view.metadata
        };
        if !self.applications.get(&uid).is_some_and(same) {
            touched.applications.insert(uid.clone());
            if self.homes.contains_key(&uid) {
                touched.moved.insert(uid.clone());
            }
        }
        match affinity_of(&view.spec.policies) {
            Some(affinity) => drop(self.affinities.insert(uid.clone(), affinity)),
            None => drop(self.affinities.remove(&uid)),
        }
        let split = object::Split::of(&entry.value);
        let stored =
            StoredApplication { entry: entry.clone(), split, view: Arc::new(view), spec_digest, has_held_edit };
        self.applications.insert(uid.clone(), stored);
        self.rank(&uid);
        Ok(())
    }

    fn remove_application(&mut self, uid: Uid, touched: &mut Touched) {
        self.applications.remove(&uid);
        self.affinities.remove(&uid);
        self.rank(&uid);
        touched.gone.insert(uid);
    }

    fn read_cluster(&mut self, key: &Key, entry: Option<&Entry>, touched: &mut Touched) -> Result<(), object::Invalid> {
        let Some(entry) = entry else {
            if let Some(uid) = self.uids.remove(key) {
                self.clusters.remove(&uid);
                touched.clusters.insert(uid);
            }
            return Ok(());
        };
        let (view, fault) = match object::view::<Cluster>(&entry.value) {
            Ok(view) => (view, None),
            Err(fault) => (unreadable_cluster(&entry.value)?, Some(fault)),
        };
        let uid = view.metadata.uid.clone();
        if let Some(old) = self.uids.insert(key.clone(), uid.clone()).filter(|old| *old != uid) {
            self.clusters.remove(&old);
            touched.clusters.insert(old);
        }
        let same = |known: &StoredCluster| {
            let known = &*known.view;
            (&known.metadata, &known.spec, FailoverPhase::of(known))
                == (&view.metadata, &view.spec, FailoverPhase::of(&view))
        };
        if !self.clusters.get(&uid).is_some_and(same) {
            touched.clusters.insert(uid.clone());
        }
        self.clusters.insert(uid, StoredCluster { entry: entry.clone(), view: Arc::new(view) });
        fault.map_or(Ok(()), Err)
    }

    fn read_snapshot(
        &mut self,
        key: &Key,
        entry: Option<&Entry>,
        touched: &mut Touched,
    ) -> Result<(), object::Invalid> {
        if let Some((application, number)) = self.snapshot_keys.remove(key)
            && let Some(snapshots) = self.snapshots.get_mut(&application)
        {
            if let Some(Snapshot { revision, .. }) = snapshots.remove(&number) {
                self.names.remove(&revision);
                touched.shared.extend(self.names.sharing(&revision).cloned());
            }
            if snapshots.is_empty() {
                self.snapshots.remove(&application);
            }
        }
        if let Some(entry) = entry {
            let Object { metadata, mut spec } = object::view(&entry.value)?;
            // Blobs are written before the revision that lists them, and their keys come first in a listing.
            name_runs(&mut spec, &self.blobs);
            let (application, number) = (spec.application_uid.clone(), spec.number);
            self.names.insert(&spec);
            touched.shared.extend(self.names.sharing(&spec).cloned());
            self.snapshot_keys.insert(key.clone(), (application.clone(), number));
            let snapshot =
                Snapshot { name: metadata.name, key: key.clone(), revision: Arc::new(spec), content: OnceLock::new() };
            self.snapshots.entry(application.clone()).or_default().insert(number, snapshot);
            // A large revision is stored before its placement, so the Application may have been edited meanwhile.
            let stored = self.applications.get(&application).filter(|stored| may_hold_edits(&stored.view.metadata));
            if let Some(entry) = stored.map(|stored| stored.entry.clone()) {
                self.put_application(&entry, touched)?;
            }
        }
        Ok(())
    }

    fn read_report(
        &mut self,
        cluster: Uid,
        application: Uid,
        entry: Option<&Entry>,
        touched: &mut Touched,
    ) -> Result<(), object::Invalid> {
        let reports = Arc::make_mut(self.reports.entry(application.clone()).or_default());
        match entry {
            Some(entry) => drop(reports.insert(cluster.clone(), Arc::new(object::view(&entry.value)?))),
            None => drop(reports.remove(&cluster)),
        }
        if reports.is_empty() {
            self.reports.remove(&application);
        }
        touched.reports.insert((cluster, application));
        Ok(())
    }

    fn read_binding(
        &mut self,
        application: Uid,
        entry: Option<&Entry>,
        touched: &mut Touched,
    ) -> Result<(), object::Invalid> {
        match entry {
            Some(entry) => drop(self.bindings.insert(application.clone(), Arc::new(object::view(&entry.value)?))),
            None => drop(self.bindings.remove(&application)),
        }
        touched.applications.insert(application);
        Ok(())
    }

    fn read_profile(&mut self, key: &Key, entry: Option<&Entry>, touched: &mut Touched) -> Result<(), object::Invalid> {
        let name = key.as_str().strip_prefix(&keys::prefix(&PLACEMENT_PROFILE, Some(""))).unwrap_or_default();
        touched.profiles.insert(name.to_owned());
        match entry {
            Some(entry) => self.profiles.insert(name, Profile::of(&object::decode(&entry.value)?["spec"])),
            None => self.profiles.remove(name),
        }
        Ok(())
    }

    fn read_class(&mut self, key: &Key, entry: Option<&Entry>, touched: &mut Touched) -> Result<(), object::Invalid> {
        let name = key.as_str().strip_prefix(&keys::prefix(&PRIORITY_CLASS, Some(""))).unwrap_or_default().to_owned();
        touched.classes.insert(name.clone());
        match entry {
            Some(entry) => drop(self.classes.0.insert(name, object::view(&entry.value)?)),
            None => drop(self.classes.0.remove(&name)),
        }
        for application in self.applications.keys().cloned().collect::<Vec<_>>() {
            self.rank(&application);
        }
        Ok(())
    }

    fn read_fleet_policy(&mut self, entry: Option<&Entry>, touched: &mut Touched) -> Result<(), object::Invalid> {
        let policy: FleetPolicy = entry.map(|entry| object::view(&entry.value)).transpose()?.unwrap_or_default();
        touched.fleet_policy |=
            policy.spec.failover != self.failover_defaults || policy.spec.rollout != self.rollout_settings;
        self.rollout_settings = policy.spec.rollout;
        self.failover_defaults = policy.spec.failover;
        Ok(())
    }

    fn read_token(&mut self, key: &Key, entry: Option<&Entry>) -> Result<(), object::Invalid> {
        match entry {
            Some(entry) => {
                let token: JoinToken = object::view(&entry.value)?;
                self.tokens.insert(key.clone(), token.spec.expires_at);
            }
            None => drop(self.tokens.remove(key)),
        }
        Ok(())
    }
}

/// A Cluster whose spec or status this replica cannot read, perhaps written by a newer one, still exists: it keeps what
/// it runs and gets nothing new until it can be read.
fn unreadable_cluster(value: &Bytes) -> Result<Cluster, object::Invalid> {
    #[derive(Deserialize)]
    struct Stored {
        metadata: Metadata,
        #[serde(default)]
        spec: Value,
    }
    let Stored { metadata, spec } = object::view(value)?;
    let accepted = spec["accepted"].as_bool().unwrap_or_default();
    let metadata = Metadata { deletion_timestamp: None, ..metadata };
    let spec = ClusterSpec { accepted, unschedulable: true, ..ClusterSpec::default() };
    Ok(Cluster { metadata, spec, status: ClusterStatus::default() })
}

fn may_hold_edits(application: &Metadata) -> bool {
    is_paused(application) || pause::publish_version(application).is_some()
}

/// Older hubs stored revisions without the digests that identify the runs of their manifests.
fn name_runs(revision: &mut Rendered, blobs: &Blobs) {
    let components = Arc::make_mut(&mut revision.components);
    let manifests = components.iter_mut().flat_map(|component| &mut component.manifests);
    for manifest in manifests.filter(|manifest| manifest.run.is_none() && runs::may_end(&manifest.object.gvk)) {
        let content = blobs.get(&manifest.blob).and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
        manifest.run = content.and_then(|content| runs::content(&content));
    }
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
    spec: Rendered,
}

impl StoredApplication {
    pub fn object(&self) -> Value {
        // Its typed view was read from the same bytes.
        object::decode(&self.entry.value).unwrap_or_default()
    }
}

impl StoredCluster {
    pub fn object(&self) -> Value {
        object::decode(&self.entry.value).unwrap_or_default()
    }
}
