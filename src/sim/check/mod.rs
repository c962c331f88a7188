//! Reads the whole state of a simulated world and lists which of the rules that never break are broken.
//!
//! Owns: what is remembered to tell it. Derived from what was stored, sent and written, never from what a part says of
//! itself. Must never: change the world.

mod drains;
mod falls;
mod handing;
mod leaders;
mod ledgers;
mod members;
mod reasons;
mod renaming;
mod rest;
mod room;
mod works;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;

pub use self::leaders::Reign;
use self::{
    drains::is_drained,
    handing::{Fall, Handing},
    leaders::is_silent,
    renaming::{End, Renaming},
};
use super::world::Site;
use crate::{
    agent::ledger::Entry,
    hub::{keys, records::Record},
    kinds,
    model::{Digest, ObjectRef, Resources, Uid, Work, work::Manifest},
    store::{Change, Key, object},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub at_ms: u64,
    /// The number of the invariant in `docs/architecture.md`.
    pub rule: u8,
    pub what: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "at {} ms, rule {}: {}", self.at_ms, self.rule, self.what)
    }
}

/// Who wrote to the hub's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    Person,
    Hub,
}

#[derive(Debug, Default)]
pub struct Checker {
    pub violations: Vec<Violation>,
    /// Transactions that the hub itself committed.
    pub hub_writes: u64,
    /// Per (cluster, application).
    works: BTreeMap<(Uid, Uid), Arc<Work>>,
    /// Per (cluster, application, generation), in each life of the store.
    decided: BTreeMap<(Uid, Uid, u64), BTreeMap<u32, Digest>>,
    store_life: u32,
    /// Every object that a work listed, and the component that did last.
    listed: BTreeMap<(Uid, Uid, ObjectRef), String>,
    /// How often a member refused an object, by site.
    refusals: BTreeMap<(String, ObjectRef), u32>,
    ordered: BTreeSet<(Uid, Uid, ObjectRef)>,
    /// Per (site, object): what the ledger said when its agent sent the delete.
    deleting: BTreeMap<(String, ObjectRef), Entry>,
    /// Per (site, application): what its ledger said last.
    ledgers: BTreeMap<(String, Uid), u64>,
    /// Clusters that a person deleted.
    departed: BTreeSet<Uid>,
    /// When a person last wrote something that is no Application: it may concern all of them.
    last_intent_ms: u64,
    /// Per (cluster, application): when a placement said last that a part is to leave, or makes room for others. That it goes
    /// was decided then.
    leaving: BTreeMap<(Uid, Uid), u64>,
    pub handing: Handing,
    pub renaming: Renaming,
    /// Of the transaction that is looked at.
    falls: Vec<Fall>,
    /// Workloads that it removes because an edit took them out.
    taken_out: Vec<End>,
    /// Of every manifest ever decided, by the digest of its result.
    shapes: BTreeMap<Digest, Shape>,
    /// Works or rooms changed since rule 6 was checked.
    unchecked: bool,
    /// Every turn at leading.
    pub turns: BTreeMap<u64, Reign>,
    /// The turn whose transaction is looked at.
    pub deciding: Option<u64>,
    /// When each cluster's agent was last heard by any replica.
    heard: BTreeMap<Uid, u64>,
    /// Clusters that are stored as silent.
    silent: BTreeSet<Key>,
    /// Per (cluster, application): since when something is decided to run there.
    placed_ms: BTreeMap<(Uid, Uid), u64>,
    /// Names of clusters, and since when they are there.
    joined_ms: BTreeMap<String, u64>,
    /// Every Application is divided by room.
    pub divided_only: bool,
    /// The workloads of fenced components.
    pub fenced: BTreeSet<ObjectRef>,
}

/// What a manifest asks of a cluster.
#[derive(Debug, Default)]
struct Shape {
    replicas: Option<u32>,
    /// Of one pod.
    requests: Option<Resources>,
    image: Option<String>,
}

/// Of the first container of a workload.
pub const IMAGE_POINTER: &str = "/spec/template/spec/containers/0/image";

/// A person's word explains what happens within this time.
pub const INTENT_MS: u64 = 60_000;

impl Checker {
    pub fn violate(&mut self, at_ms: u64, rule: u8, what: String) {
        self.violations.push(Violation { at_ms, rule, what });
    }

    /// A transaction was committed.
    pub fn committed(&mut self, now_ms: u64, author: Author, changes: &[Change]) {
        let applications = keys::prefix(&kinds::APPLICATION, None);
        match author {
            Author::Person if changes.iter().any(|change| !change.key.as_str().starts_with(&applications)) => {
                self.last_intent_ms = now_ms;
            }
            Author::Person => {}
            Author::Hub => self.hub_writes += 1,
        }
        for change in changes {
            if let Some(Record::Head(application)) = Record::of(&change.key) {
                self.note_leaving(now_ms, &application, change);
                if let Some(head) = read(&change.current) {
                    self.handing.placed(&application, &head);
                    self.renaming.placed(&application, &head);
                }
            }
            if change.key.as_str().starts_with(&keys::prefix(&kinds::CLUSTER, None)) {
                self.cluster_changed(now_ms, author, change);
            }
            let is_application = change.key.as_str().starts_with(&applications);
            if author == Author::Person && is_application {
                let (before, after) = (read(&change.previous), read(&change.current));
                let meant = |value: &Option<Value>| {
                    value.as_ref().map(|value| (value["spec"].clone(), value["metadata"]["deletionTimestamp"].clone()))
                };
                if let Some(written) = after.as_ref().or(before.as_ref()).filter(|_| meant(&before) != meant(&after)) {
                    let uid = uid_of(written);
                    self.renaming.person_changed(&uid, before.as_ref(), after.as_ref());
                    self.handing.person_changed(now_ms, uid, written);
                }
            }
            if author == Author::Hub && is_application {
                self.told(now_ms, read(&change.current));
                let spec = |entry: &Option<crate::store::Entry>| read(entry).map(|value| value["spec"].clone());
                if let Some(after) = spec(&change.current)
                    && spec(&change.previous) != Some(after)
                {
                    self.violate(now_ms, 16, format!("the hub wrote into the spec of {}", change.key));
                }
            }
        }
    }

    fn cluster_changed(&mut self, now_ms: u64, author: Author, change: &Change) {
        let name = |value: Value| value["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        match (read(&change.previous).map(name), read(&change.current).map(name)) {
            (None, Some(name)) => drop(self.joined_ms.insert(name, now_ms)),
            (Some(name), None) => drop(self.joined_ms.remove(&name)),
            _ => {}
        }
        if author == Author::Hub
            && let Some(cluster) = read(&change.current).filter(is_drained)
        {
            self.said_drained(now_ms, &uid_of(&cluster));
        }
        if read(&change.current).is_some_and(|value| is_silent(&value)) {
            self.silent.insert(change.key.clone());
        } else {
            self.silent.remove(&change.key);
        }
        let deleting = |value: &Value| value["metadata"].get("deletionTimestamp").is_some();
        let gone = read(&change.current).is_none_or(|value| deleting(&value));
        if author == Author::Person
            && gone
            && let Some(previous) = read(&change.previous)
        {
            self.departed.insert(uid_of(&previous));
        }
    }

    fn replicas(&self, manifest: &Manifest) -> u32 {
        self.shapes.get(&manifest.result).and_then(|shape| shape.replicas).unwrap_or_default()
    }

    /// The hub's store is an old one: what it says of works begins anew, what agents did stays.
    pub fn went_back(&mut self) {
        self.works.clear();
        self.placed_ms.clear();
        self.store_life += 1;
    }

    /// Replicas that are decided for an Application, by cluster uid.
    pub fn placement(&self, application: &str) -> BTreeMap<Uid, u32> {
        let works = self.works.values().filter(|work| work.application.name == application && !work.is_removal());
        works.map(|work| (work.cluster.clone(), work.manifests.iter().map(|m| self.replicas(m)).sum())).collect()
    }

    /// Component, image and replicas of each workload that is decided for a cluster.
    pub fn images(&self, cluster: &Uid) -> impl Iterator<Item = (&str, &str, u32)> {
        let works = self.works.values().filter(move |work| work.cluster == *cluster);
        works.flat_map(|work| &work.manifests).filter_map(|manifest| {
            let image = self.shapes.get(&manifest.result)?.image.as_deref()?;
            Some((manifest.component.as_str(), image, self.replicas(manifest)))
        })
    }

    pub fn works(&self) -> &BTreeMap<(Uid, Uid), Arc<Work>> {
        &self.works
    }

    pub fn has_departed(&self, cluster: &Uid) -> bool {
        self.departed.contains(cluster)
    }
}

/// The object as it is called in the member.
fn located(work: &Work, object: &ObjectRef) -> ObjectRef {
    let mut object = object.clone();
    if object.name.namespace.is_empty() {
        object.name.namespace.clone_from(&work.application.namespace);
    }
    object
}

fn is_owned(sites: &[Site], work: &Work, object: &ObjectRef) -> bool {
    let site = sites.iter().find(|site| site.cluster == work.cluster);
    site.is_some_and(|site| site.member.owner(&located(work, object)) == Some(work.application_uid.as_str()))
}

fn read(entry: &Option<crate::store::Entry>) -> Option<Value> {
    serde_json::from_slice(&object::json(&entry.as_ref()?.value).ok()?).ok()
}

fn uid_of(value: &Value) -> Uid {
    Uid::from(value["metadata"]["uid"].as_str().unwrap_or_default())
}
