//! Rules 1, 8, 9 and 11, of what the hub decides: generations only rise, a work is complete, and every object stays in it until
//! its removal is confirmed.

use std::sync::Arc;

use serde_json::Value;

use super::{Checker, IMAGE_POINTER, Shape, is_owned};
use crate::{
    hub::slices::Slices,
    model::{Work, pointer, work::holds_data},
    sim::{member::template_requests, world::Site},
    store::{Key, mvcc::Mvcc},
};

impl Checker {
    /// The index of works followed the store.
    pub fn sliced(&mut self, now_ms: u64, slices: &Slices, store: &Mvcc, sites: &[Site]) {
        let (revision, entries) = slices.list(None);
        if revision == 0 {
            return;
        }
        let mut before = std::mem::take(&mut self.works);
        for entry in entries {
            let work = entry.work;
            let key = (work.cluster.clone(), work.application_uid.clone());
            let old = before.remove(&key);
            if !old.as_ref().is_some_and(|old| Arc::ptr_eq(old, &work)) {
                self.unchecked = true;
                self.learn(&work, slices);
                self.work_changed(now_ms, old.as_deref(), &work, store, sites);
            }
            self.works.insert(key, work);
        }
        for ((cluster, application), old) in before {
            self.placed_ms.remove(&(cluster.clone(), application.clone()));
            if self.departed.contains(&cluster) {
                continue;
            }
            if !old.is_removal() {
                let what = format!("{application} lost its place in {cluster} though nobody ordered anything removed");
                self.violate(now_ms, 1, what);
            }
            self.unconfirmed(now_ms, &old, None, sites);
        }
        self.handed_over(now_ms);
    }

    fn learn(&mut self, work: &Work, slices: &Slices) {
        for manifest in &work.manifests {
            if self.shapes.contains_key(&manifest.result) {
                continue;
            }
            let bytes = slices.blob(&work.cluster, &manifest.blob);
            let Some(mut object) = bytes.and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok()) else {
                continue;
            };
            for patch in &manifest.patches {
                pointer::set(&mut object, &patch.pointer, patch.value.clone());
            }
            let replicas = object.pointer("/spec/replicas").and_then(Value::as_u64).map(|count| count as u32);
            let requests = object.pointer("/spec/template").map(template_requests);
            let image = object.pointer(IMAGE_POINTER).and_then(Value::as_str).map(str::to_owned);
            self.shapes.insert(manifest.result, Shape { replicas, requests, image });
        }
    }

    fn work_changed(&mut self, now_ms: u64, old: Option<&Work>, work: &Work, store: &Mvcc, sites: &[Site]) {
        let name = format!("{} in {}", work.application, work.cluster);
        let (cluster, application) = (work.cluster.clone(), work.application_uid.clone());
        let digest = work.digest();
        let decided = self.decided.entry((cluster.clone(), application.clone(), work.generation)).or_default();
        let known = decided.insert(self.store_life, digest);
        if known.is_some_and(|known| known != digest) {
            let what = format!("{name}: generation {} has two contents", work.generation);
            self.violate(now_ms, 9, what);
        }
        if let Some(old) = old.filter(|old| old.generation > work.generation) {
            let what = format!("{name}: generation fell from {} to {}", old.generation, work.generation);
            self.violate(now_ms, 9, what);
        }
        for blob in work.blobs().filter(|blob| store.get(&Key::blob(blob)).is_none()) {
            self.violate(now_ms, 11, format!("{name}: blob {} is not in the store", blob.short()));
        }
        for manifest in &work.manifests {
            let key = (cluster.clone(), application.clone(), manifest.object.clone());
            self.listed.insert(key, manifest.component.clone());
        }
        for removal in &work.removals {
            if removal.author.is_empty() || removal.revision.is_empty() {
                self.violate(now_ms, 1, format!("{name}: the removal of {} has no author or revision", removal.object));
            }
            if work.manifests.iter().any(|manifest| manifest.object == removal.object) {
                self.violate(now_ms, 8, format!("{name}: {} is both listed and removed", removal.object));
            }
            self.ordered.insert((cluster.clone(), application.clone(), removal.object.clone()));
        }
        match work.is_removal() {
            true => drop(self.placed_ms.remove(&(cluster.clone(), application))),
            false => drop(self.placed_ms.entry((cluster.clone(), application)).or_insert(now_ms)),
        }
        self.rise(now_ms, old, work);
        let Some(old) = old else { return };
        if old.revision != work.revision {
            self.handing.edited(now_ms, &work.application_uid);
        }
        for manifest in &old.manifests {
            let kept = work.manifests.iter().any(|new| new.object == manifest.object)
                || work.removals.iter().any(|removal| removal.object == manifest.object);
            // Data stays where a component that moved has left it.
            if !kept && !holds_data(&manifest.object.gvk) && is_owned(sites, old, &manifest.object) {
                self.violate(now_ms, 8, format!("{name}: {} is neither listed nor removed", manifest.object));
            }
            self.fall(now_ms, work, manifest);
        }
        self.unconfirmed(now_ms, old, Some(work), sites);
    }

    /// Rule 8: a removal stays until the object is gone, or is listed again.
    fn unconfirmed(&mut self, now_ms: u64, old: &Work, new: Option<&Work>, sites: &[Site]) {
        for removal in &old.removals {
            let kept = new.is_some_and(|new| {
                new.removals.iter().any(|kept| kept.object == removal.object)
                    || new.manifests.iter().any(|manifest| manifest.object == removal.object)
            });
            if !kept && !holds_data(&removal.object.gvk) && is_owned(sites, old, &removal.object) {
                let what = format!(
                    "{} in {}: the removal of {} was dropped while it is there",
                    old.application, old.cluster, removal.object
                );
                self.violate(now_ms, 8, what);
            }
        }
    }
}
