//! Rules 2 and 3: replicas decrease for a recorded reason only, and a healthy one is not removed before its replacement is
//! healthy.

use super::{Checker, INTENT_MS, handing::Fall, read};
use crate::{
    model::{
        Uid, Work,
        work::{Manifest, Removal, RemovalReason},
    },
    store::Change,
};

/// A leader knows by then that a cluster is silent.
const UNHEARD_MS: u64 = 20_000;

impl Checker {
    pub(super) fn note_leaving(&mut self, now_ms: u64, application: &Uid, change: &Change) {
        for head in [&change.previous, &change.current].into_iter().filter_map(read) {
            for hold in head["holds"].as_array().into_iter().flatten() {
                // What was to come in its stead goes where the room it was for is gone.
                for end in ["cluster", "waitsFor"] {
                    let cluster = Uid::from(hold[end].as_str().unwrap_or_default());
                    self.leaving.insert((cluster, application.clone()), now_ms);
                }
            }
            // What stands in for a lost cluster ends when that one is back.
            for stand_in in head["standIns"].as_array().into_iter().flatten() {
                for end in ["cluster", "lost"] {
                    let cluster = Uid::from(stand_in[end].as_str().unwrap_or_default());
                    self.leaving.insert((cluster, application.clone()), now_ms);
                }
            }
            for claim in head["claims"].as_array().into_iter().flatten() {
                let cluster = Uid::from(claim["cluster"].as_str().unwrap_or_default());
                for victim in claim["victims"].as_array().into_iter().flatten() {
                    let victim = Uid::from(victim["applicationUid"].as_str().unwrap_or_default());
                    self.leaving.insert((cluster.clone(), victim), now_ms);
                }
            }
        }
    }

    /// Rule 2: replicas fall by a person's word only.
    pub(super) fn fall(&mut self, now_ms: u64, new: &Work, manifest: &Manifest) {
        let before = self.replicas(manifest);
        let same = new.manifests.iter().find(|new| new.object == manifest.object);
        let after = same.map_or(0, |same| self.replicas(same));
        let left_ms =
            self.leaving.get(&(new.cluster.clone(), new.application_uid.clone())).copied().unwrap_or_default();
        // What an edit took out may stay for long: until what takes its place is healthy.
        let was_taken_out =
            |removal: &Removal| removal.object == manifest.object && removal.reason == RemovalReason::NotInRevision;
        let is_edited = new.removals.iter().any(was_taken_out);
        // Its replacement has another name, so `renaming` checks it.
        if after < before && !is_edited && self.divided_only && !self.departed.contains(&new.cluster) {
            let (cluster, application) = (new.cluster.clone(), new.application_uid.clone());
            self.falls.push(Fall { cluster, application, component: manifest.object.name.name.clone(), before, after });
        }
        if is_edited && before > 0 {
            self.taken_out.push((new.cluster.clone(), new.application_uid.clone(), manifest.component.clone()));
        }
        let meant_ms = self.handing.changed_ms(&new.application_uid).max(self.last_intent_ms);
        // Rule 1: whatever the placement gives as a reason, only a user takes something from a cluster that is not heard.
        let heard_ms = self.heard.get(&new.cluster).copied().unwrap_or_default();
        let is_unheard = now_ms > heard_ms + UNHEARD_MS && heard_ms > meant_ms + INTENT_MS;
        if (after < before || same.is_none()) && is_unheard {
            let (application, cluster, object) = (&new.application, &new.cluster, &manifest.object);
            let what = format!(
                "{application}: {object} was reduced in {cluster}, which has not been heard since {heard_ms} ms"
            );
            self.violate(now_ms, 1, what);
        }
        if after < before && !is_edited && now_ms > meant_ms.max(left_ms) + INTENT_MS {
            let (application, cluster, object) = (&new.application, &new.cluster, &manifest.object);
            let what =
                format!("{application} in {cluster}: {object} fell from {before} to {after}, and nobody said so");
            self.violate(now_ms, 2, what);
        }
    }

    /// Rule 3.
    pub(super) fn handed_over(&mut self, now_ms: u64) {
        for fall in std::mem::take(&mut self.falls) {
            if let Some(what) = self.handing.fault(now_ms, &fall, |cluster| !self.departed.contains(cluster)) {
                self.violate(now_ms, 3, what);
            }
        }
        for end in std::mem::take(&mut self.taken_out) {
            let decided = |cluster: Option<&Uid>, component: &str| {
                let works = self.works.iter().filter(|((place, application), _)| {
                    *application == end.1 && cluster.is_none_or(|cluster| cluster == place)
                });
                let manifests = works.flat_map(|(_, work)| &work.manifests);
                manifests.filter(|known| known.component == component).map(|known| self.replicas(known)).sum::<u32>()
            };
            if let Some(what) = self.renaming.fault(now_ms, &end, decided) {
                self.violate(now_ms, 3, what);
            }
        }
    }
}
