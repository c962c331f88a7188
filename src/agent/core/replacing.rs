//! Old workloads that stay until the new ones of the same edit are healthy (rule 3, decision 21).
//!
//! Owns: which removals wait for the health of which objects. Must never: keep what was removed for another reason than an
//! edit, or what a new workload cannot run beside.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::{
    holding::{Holding, Outcome, Step},
    order,
    tracked::{Obstacle, ObstacleKind, TrackedObject},
};
use crate::{
    agent::cluster::Edit,
    flow::{
        diff::{Known, Seen},
        observe::{self, Observed, Pods, lack},
    },
    model::{
        GroupVersionKind, ObjectRef,
        report::{Health, WAITS_FOR_REPLACEMENT},
        work::{Manifest, Removal, RemovalReason},
    },
};

/// Waiting removals are looked at again this often.
const LOOK_MS: u64 = 5_000;
/// An old workload of which nothing has been ready for so long does not wait for its replacement. Pods of a node that
/// fails, or of a cluster that lost power, are back earlier.
const FAILED_MS: u64 = 600_000;
/// Time between two steps in which an old workload makes room: pods end, and others are bound in their place.
const STEP_MS: u64 = 10_000;
/// In one step, one in this many of its replicas leaves, and at least one.
const STEPS: u32 = 10;

#[derive(Debug, Clone, Default)]
pub struct Replacing {
    /// Manifests that may run pods, and removals that do; indexes into the work.
    new: Vec<usize>,
    old: Vec<usize>,
    judged_until_ms: u64,
    next_step_ms: u64,
    /// Old workloads that stay.
    staying: BTreeMap<ObjectRef, Stay>,
    /// A workload that still has pods of its previous manifest.
    rolling: Option<ObjectRef>,
}

#[derive(Debug, Clone)]
struct Stay {
    component: String,
    /// A new workload that is not healthy.
    until: ObjectRef,
    /// With how many replicas, if it has to make room.
    replicas: Option<u32>,
}

/// A new workload that is not healthy.
struct Unhealthy<'a> {
    manifest: &'a Manifest,
    since: u64,
    /// Its pods lack what an old workload may hold.
    lacks_room: bool,
    /// Replicas that an old workload keeps all the same: half of its own while none of them is ready, because what its pods
    /// lack may be held by a third workload.
    spares: u32,
    claims: &'a [String],
}

impl Replacing {
    pub fn of(manifests: &[Manifest], removals: &[Removal]) -> Self {
        let new = manifests.iter().enumerate().filter(|(_, manifest)| order::may_run_pods(&manifest.object.gvk));
        let old = removals.iter().enumerate().filter(|(_, removal)| runs_on(&removal.object.gvk));
        let old = old.filter(|(_, removal)| removal.reason == RemovalReason::NotInRevision);
        Self { new: new.map(|(at, _)| at).collect(), old: old.map(|(at, _)| at).collect(), ..Self::default() }
    }
}

/// Whether pods of this kind run until they are removed. Jobs would run twice beside their successors.
fn runs_on(gvk: &GroupVersionKind) -> bool {
    order::may_run_pods(gvk) && gvk.group != "batch"
}

fn seen(known: &Known) -> Option<&Seen> {
    match known {
        Known::Present(seen) if !seen.terminating => Some(seen),
        _ => None,
    }
}

/// Whether pods may be ready; unknown counts as ready.
fn has_ready_pods(observed: Option<&Observed>) -> bool {
    observed.is_none_or(|observed| match observed.replicas {
        Some(count) => count.ready > 0,
        None => observed.health != Health::Unhealthy,
    })
}

impl Holding {
    /// What happens instead of a removal that waits although everything new is written.
    pub(super) fn stay(
        &mut self,
        now_ms: u64,
        removal: &Removal,
        pods: &impl Fn(&ObjectRef) -> Pods,
    ) -> Option<Outcome> {
        let old = &removal.object;
        if removal.reason != RemovalReason::NotInRevision || self.first.contains(old) {
            return None;
        }
        if self.replacing.judged_until_ms <= now_ms {
            self.judge(now_ms, pods);
        }
        let message = self.awaited(old)?;
        let is_due = self.replacing.next_step_ms <= now_ms;
        let replicas = self.replacing.staying.get(old).filter(|_| is_due).and_then(|stay| stay.replicas);
        let tracked = self.objects.get_mut(old)?;
        let replicas = replicas.filter(|count| tracked.replicas() != Some(*count));
        let reason = WAITS_FOR_REPLACEMENT.to_owned();
        tracked.obstacle = Some(Obstacle { kind: ObstacleKind::Waits, reason, message });
        // The same moment for all, so that looks do not multiply.
        let mut outcome = Outcome::wait((now_ms / LOOK_MS + 1) * LOOK_MS);
        if let (Some(replicas), Some(seen)) = (replicas, seen(&tracked.known)) {
            self.replacing.next_step_ms = now_ms + STEP_MS;
            let fewer = Edit::Merge(json!({"spec": {"replicas": replicas}}));
            outcome.step = Some(Step::Patch(seen.uid.clone(), fewer));
        }
        Some(outcome)
    }

    /// What an old object waits for, in words.
    fn awaited(&self, old: &ObjectRef) -> Option<String> {
        let Replacing { staying, rolling, .. } = &self.replacing;
        let is_named_by_pods = order::stage_of(&old.gvk) == order::NAMED_BY_PODS;
        let component = self.made.get(old).map_or("", |made| made.component.as_str());
        let stay = match staying.get(old) {
            None if order::may_run_pods(&old.gvk) => None,
            // Without its Service and its ConfigMaps, an old workload would be of no use.
            None => staying.values().find(|stay| is_named_by_pods || stay.component == component),
            own => own,
        };
        let stays = stay.map(|stay| format!("stays until {}, which may take its place, is healthy", stay.until));
        let rolling = rolling.as_ref().filter(|_| is_named_by_pods);
        stays.or_else(|| rolling.map(|it| format!("stays until the old pods of {it} are replaced: they may use it")))
    }

    /// Finds the old workloads that stay. Once a second is enough, however many removals ask.
    fn judge(&mut self, now_ms: u64, pods: &impl Fn(&ObjectRef) -> Pods) {
        let work = self.work.clone();
        let new: Vec<&Manifest> = self.replacing.new.iter().filter_map(|at| work.manifests.get(*at)).collect();
        let old: Vec<&Removal> = self.replacing.old.iter().filter_map(|at| work.removals.get(*at)).collect();
        for old in &old {
            let Some(tracked) = self.objects.get_mut(&old.object) else { continue };
            let is_ready = has_ready_pods(tracked.observed.as_ref());
            tracked.unready_ms = (!is_ready).then(|| tracked.unready_ms.unwrap_or(now_ms));
        }
        let observed = |object: &ObjectRef| self.objects.get(object).and_then(|tracked| tracked.observed.as_ref());
        let is_rolling = |manifest: &&&Manifest| observed(&manifest.object).is_some_and(Observed::replaces_pods);
        let rolling = new.iter().find(is_rolling).map(|manifest| manifest.object.clone());
        let mut staying = BTreeMap::new();
        if !old.is_empty() {
            let unhealthy = new.iter().filter_map(|manifest| self.unhealthy(manifest, pods(&manifest.object)));
            let unhealthy: Vec<Unhealthy<'_>> = unhealthy.collect();
            let components: BTreeSet<&str> = match unhealthy.is_empty() {
                true => BTreeSet::new(),
                false => work.manifests.iter().map(|manifest| manifest.component.as_str()).collect(),
            };
            let stay = |old: &Removal| {
                let made = self.made.get(&old.object)?;
                // The hub has seen to what replaces a component that is gone (decision 24).
                let is_edited = components.contains(made.component.as_str());
                let new = unhealthy.iter().filter(|new| is_edited && new.since >= made.since).collect::<Vec<_>>();
                let stay = self.stay_beside(now_ms, &old.object, &new, pods)?;
                Some((old.object.clone(), Stay { component: made.component.clone(), ..stay }))
            };
            staying = old.into_iter().filter_map(stay).collect();
        }
        let judged_until_ms = now_ms + 1_000;
        self.replacing = Replacing { judged_until_ms, staying, rolling, ..std::mem::take(&mut self.replacing) };
    }

    /// Whether an old workload stays beside new ones that are not healthy.
    fn stay_beside(
        &self,
        now_ms: u64,
        old: &ObjectRef,
        new: &[&Unhealthy<'_>],
        pods: &impl Fn(&ObjectRef) -> Pods,
    ) -> Option<Stay> {
        let tracked = self.objects.get(old)?;
        let first = new.first().filter(|_| seen(&tracked.known).is_some())?;
        let has_failed = tracked.unready_ms.is_some_and(|since| now_ms.saturating_sub(since) >= FAILED_MS);
        let shares_claim = |new: &&Unhealthy<'_>| tracked.claims.iter().any(|claim| new.claims.contains(claim));
        if has_failed || tracked.replicas() == Some(0) || tracked.ends_first || new.iter().any(shares_claim) {
            return None;
        }
        let gets_room = |new: &&Unhealthy<'_>| new.lacks_room && tracked.replicas().unwrap_or(1) > new.spares;
        let replicas = match new.iter().any(gets_room) {
            false => None,
            true => Some(self.fewer(old, tracked, pods(old))?),
        };
        Some(Stay { component: String::new(), until: first.manifest.object.clone(), replicas })
    }

    /// With how many replicas an old workload stays to make room for a new one; `None` if it can only leave whole.
    fn fewer(&self, old: &ObjectRef, tracked: &TrackedObject, pods: Pods) -> Option<u32> {
        let has_replicas = matches!(old.gvk.kind.as_str(), "Deployment" | "StatefulSet") && old.gvk.group == "apps";
        let desired = tracked.replicas().filter(|_| has_replicas && !pods.scaled && !self.shared.contains(old))?;
        match desired {
            0 | 1 => None,
            // The pods of the last step have not ended.
            _ if pods.bound > desired => Some(desired),
            _ => Some(desired - (desired / STEPS).max(1)),
        }
    }

    fn unhealthy<'a>(&'a self, manifest: &'a Manifest, pods: Pods) -> Option<Unhealthy<'a>> {
        let object = &manifest.object;
        let state = self.state(object, manifest.result);
        let standing = self.standing(object, &manifest.component, state, pods);
        if observe::is_healthy(&standing) {
            return None;
        }
        let told = standing.observed.map(|observed| observed.message.as_str());
        let mut told = told.into_iter().chain(standing.pods.trouble.as_deref());
        // Pods that have room and are not ready come first: more room would not help them.
        let count = standing.observed.and_then(|observed| observed.replicas);
        let is_starting = count.is_some_and(|count| standing.pods.bound > count.ready);
        let spares = count.filter(|count| count.ready == 0).map_or(0, |count| count.desired / 2);
        let lacks_room = !is_starting
            && told
                .any(|message| [&lack::ROOM[..], &lack::NODE, &lack::VOLUME].iter().any(|it| lack::says(message, it)));
        let claims = self.objects.get(object).map(|tracked| &tracked.claims[..]);
        let since = self.made.get(object).map_or(0, |made| made.since);
        Some(Unhealthy { manifest, since, lacks_room, spares, claims: claims.unwrap_or_default() })
    }
}
