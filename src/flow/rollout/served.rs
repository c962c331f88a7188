//! An older revision as it is placed: its own manifests, with the replicas and policies of the newest one.

use std::{collections::BTreeMap, sync::Arc};

use super::{Course, Facts};
use crate::model::{Policy, failover::FailoverPolicy, revision::Revision};

/// All clusters take the revision `name`.
pub fn course(facts: &Facts<'_>, name: &str) -> Course {
    let (newest_name, newest) = facts.newest;
    let Some(revision) = facts.history.revision(name).filter(|_| name != newest_name) else {
        return Course::at_once(facts.newest, facts.policies);
    };
    let wanted: BTreeMap<_, _> = newest.components.iter().map(|known| (&known.name, &known.replicas)).collect();
    let (mut components, mut unknown) = (revision.components.to_vec(), Vec::new());
    for component in &mut components {
        match (wanted.get(&component.name), &mut component.replicas) {
            (Some(Some(wanted)), Some(replicas)) => replicas.count = wanted.count,
            (Some(_), _) => {}
            (None, _) => unknown.push(component.name.clone()),
        }
    }
    let revision = Arc::new(Revision { components: components.into(), ..Revision::clone(revision) });
    let own = (!unknown.is_empty()).then(|| facts.history.policies(name)).flatten().unwrap_or_default();
    let fencing = own_fencing((&own, facts.policies), &revision, &unknown);
    let policies: Vec<Policy> =
        own_placements(own, &unknown).chain(fencing).chain(facts.policies.iter().cloned()).collect();
    Course::at_once((name, &revision), &policies)
}

/// The newest policies say nothing about components that the newest revision lacks, so these keep their own. Otherwise
/// a rejected rename would move a divided component into one cluster.
fn own_placements(own: Vec<Policy>, components: &[String]) -> impl Iterator<Item = Policy> {
    let narrowed = move |mut policy: Policy| {
        let named = policy.properties["components"].as_array().filter(|named| !named.is_empty());
        let is_named = |name: &&String| named.is_none_or(|named| named.iter().any(|known| known == *name));
        let names: Vec<String> = components.iter().filter(is_named).cloned().collect();
        let properties = policy.properties.as_object_mut().filter(|_| !names.is_empty())?;
        properties.insert("components".into(), names.into());
        properties.remove("total");
        Some(policy)
    };
    own.into_iter().filter(|policy| policy.type_ == "placement").filter_map(narrowed)
}

/// Rule 5: such components stay fenced too. `None` if none of them was.
fn own_fencing((own, newest): (&[Policy], &[Policy]), revision: &Revision, unknown: &[String]) -> Option<Policy> {
    let (own, newest) = (FailoverPolicy::of(own), FailoverPolicy::of(newest));
    unknown.iter().find(|name| own.fences(name))?;
    let names = revision.components.iter().map(|component| component.name.clone());
    let fenced_components =
        names.filter(|name| if unknown.contains(name) { &own } else { &newest }.fences(name)).collect();
    let properties = serde_json::to_value(FailoverPolicy { fencing: own.fencing, fenced_components, ..newest }).ok()?;
    Some(Policy { name: String::new(), type_: FailoverPolicy::TYPE.into(), properties })
}
