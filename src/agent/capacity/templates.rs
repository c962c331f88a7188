//! Restarts and faults of pods by the template that they were made from, and the ReplicaSets that name the templates of
//! Deployments.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::observe::{PresentPods, fault::Template},
    model::{
        GroupVersionKind, ObjectName, ObjectRef,
        node::{PodTemplate, ReplicaSetFacts},
        report::Fault,
    },
};

#[cfg(test)]
mod tests;

/// The pods of one workload.
#[derive(Debug, Default)]
pub struct Templates(BTreeMap<PodTemplate, Sums>);

#[derive(Debug, Default)]
struct Sums {
    pods: u32,
    restarts: u64,
    /// (fault, name of the pod) → the member's words.
    faults: BTreeMap<(Fault, String), Option<String>>,
}

impl Templates {
    /// Adds a pod to the sums, or takes it out.
    pub(super) fn count(&mut self, name: &str, pod: &super::Slot, joins: bool) {
        let sums = self.0.entry(pod.template.clone()).or_default();
        let (restarts, key) = (u64::from(pod.fault.restarts), pod.fault.shown.map(|fault| (fault, name.to_owned())));
        if joins {
            (sums.pods, sums.restarts) = (sums.pods + 1, sums.restarts + restarts);
            sums.faults.extend(key.map(|key| (key, pod.trouble.clone())));
            return;
        }
        (sums.pods, sums.restarts) = (sums.pods.saturating_sub(1), sums.restarts.saturating_sub(restarts));
        if let Some(key) = key {
            sums.faults.remove(&key);
        }
        if sums.pods == 0 {
            self.0.remove(&pod.template);
        }
    }

    /// `set` is the ReplicaSet of `template`, if it has one.
    pub fn present(&self, template: &Template, set: Option<&ReplicaSetFacts>) -> PresentPods {
        let hash = match (template, set) {
            (Template::Unknown, _) => return PresentPods::default(),
            (Template::Any, _) => None,
            (Template::Named(_), Some(set)) => Some(&set.hash),
            // After a rollback a DaemonSet keeps pods of an earlier generation with the same hash.
            (Template::Named(name), None) => {
                Some(self.0.keys().find(|known| known.generation == *name).map_or(name, |known| &known.hash))
            }
        };
        let present = || self.0.iter().filter(|(known, _)| hash.is_none_or(|hash| known.hash == *hash));
        let first = present().filter_map(|(_, sums)| sums.faults.first_key_value()).min();
        PresentPods {
            hash: hash.cloned(),
            restarts: present().map(|(_, sums)| sums.restarts).sum::<u64>().try_into().unwrap_or(u32::MAX),
            fault: first.map(|((fault, _), _)| *fault).into_iter().chain(set.and_then(|set| set.fault)).min(),
            trouble: first.and_then(|(_, words)| words.clone()),
        }
    }
}

/// The ReplicaSets of Deployments that are to have pods.
#[derive(Debug, Default)]
pub struct ReplicaSets {
    sets: BTreeMap<ObjectName, ReplicaSetFacts>,
    by_deployment: BTreeMap<ObjectRef, BTreeSet<ObjectName>>,
}

impl ReplicaSets {
    pub fn of(&self, deployment: &ObjectRef, template: &Template) -> Option<&ReplicaSetFacts> {
        let Template::Named(wanted) = template else { return None };
        let mut sets = self.by_deployment.get(deployment)?.iter().filter_map(|name| self.sets.get(name));
        sets.find(|set| set.source.as_ref().is_some_and(|(_, digest)| digest == wanted))
    }

    /// Returns the Deployments whose ReplicaSets changed, as [`Self::put`] and [`Self::remove`] do.
    pub fn reset(&mut self, sets: Vec<ReplicaSetFacts>) -> BTreeSet<ObjectRef> {
        let listed: BTreeSet<&ObjectName> = sets.iter().map(|set| &set.name).collect();
        let gone: Vec<ObjectName> = self.sets.keys().filter(|name| !listed.contains(name)).cloned().collect();
        let mut touched: BTreeSet<ObjectRef> = gone.iter().filter_map(|name| self.remove(name)).collect();
        touched.extend(sets.into_iter().flat_map(|set| self.put(set)));
        touched
    }

    pub fn put(&mut self, set: ReplicaSetFacts) -> BTreeSet<ObjectRef> {
        if self.sets.get(&set.name) == Some(&set) {
            return BTreeSet::new();
        }
        let (before, after) = (self.remove(&set.name), deployment_of(&set));
        if let Some(deployment) = &after {
            self.by_deployment.entry(deployment.clone()).or_default().insert(set.name.clone());
            self.sets.insert(set.name.clone(), set);
        }
        before.into_iter().chain(after).collect()
    }

    pub fn remove(&mut self, name: &ObjectName) -> Option<ObjectRef> {
        let deployment = deployment_of(&self.sets.remove(name)?)?;
        let names = self.by_deployment.get_mut(&deployment)?;
        names.remove(name);
        if names.is_empty() {
            self.by_deployment.remove(&deployment);
        }
        Some(deployment)
    }
}

fn deployment_of(set: &ReplicaSetFacts) -> Option<ObjectRef> {
    let name = ObjectName::new(&set.name.namespace, &set.source.as_ref()?.0);
    Some(ObjectRef { gvk: GroupVersionKind::new("apps", "v1", "Deployment"), name })
}
