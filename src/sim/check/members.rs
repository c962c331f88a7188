//! Rules 1, 5, 8 and 11, of what an agent does in its member: it deletes what a removal orders, applies what a work lists, and
//! changes nothing of others.

use serde_json::Value;

use super::{Checker, located};
use crate::{
    agent::{cluster::OWNER_LABEL, ledger::Entry},
    model::{ObjectRef, Uid},
    sim::world::Site,
};

impl Checker {
    /// An agent sends a delete: it is judged by what the agent knows now, and a newer work may come before it arrives.
    pub fn deleting(&mut self, site: &Site, object: &ObjectRef) {
        let owner = site.member.owner(object).map(Uid::from);
        if let Some(entry) = owner.and_then(|owner| site.ledger_entries().remove(&owner)) {
            self.deleting.insert((site.name.clone(), object.clone()), entry);
        }
    }

    /// An agent's delete hit an object of this owner.
    pub fn deleted(&mut self, now_ms: u64, site: &Site, object: &ObjectRef, owner: Option<&str>) {
        let place = &site.name;
        let Some(owner) = owner else {
            return self.violate(now_ms, 1, format!("{place}: {object} was deleted, which is not ours"));
        };
        let owner = Uid::from(owner);
        // What cannot be changed in place is replaced by the work that lists it.
        let is_fixed = matches!((object.gvk.group.as_str(), object.gvk.kind.as_str()), ("", "Pod") | ("batch", "Job"));
        let held = is_fixed.then(|| site.ledger_entries().remove(&owner)).flatten();
        let lists = |entry: &Entry| entry.work.manifests.iter().any(|m| located(&entry.work, &m.object) == *object);
        if held.as_ref().is_some_and(lists) {
            return;
        }
        if !self.ordered.contains(&(site.cluster.clone(), owner.clone(), object.clone())) {
            return self.violate(now_ms, 1, format!("{place}: {object} was deleted, which no removal ordered"));
        }
        let sent = self.deleting.remove(&(site.name.clone(), object.clone()));
        let Some(entry) = sent.or_else(|| site.ledger_entries().remove(&owner)) else {
            return self.violate(now_ms, 8, format!("{place}: {object} was deleted, of which the ledger says nothing"));
        };
        if !entry.work.removals.iter().any(|removal| removal.object == *object) {
            let what = format!("{place}: {object} was deleted, which generation {} lists", entry.work.generation);
            return self.violate(now_ms, 8, what);
        }
        // What has run to its end is not made again.
        let has_run = |object: &ObjectRef| entry.runs.iter().any(|run| run.object == *object);
        let component = self.listed.get(&(site.cluster.clone(), owner, object.clone()));
        let is_gone = |component: &String| entry.work.manifests.iter().all(|manifest| manifest.component != *component);
        // What is refused as long as the old object is there comes after it.
        let is_refused = |new: &ObjectRef| {
            let refusals = self.refusals.get(&(site.name.clone(), new.clone())).copied().unwrap_or_default();
            new.gvk == object.gvk && refusals >= 3
        };
        let mut unapplied = entry.work.manifests.iter().filter(|manifest| {
            let new = located(&entry.work, &manifest.object);
            let is_related = component.is_none_or(|known| *known == manifest.component || is_gone(known));
            is_related && !has_run(&manifest.object) && site.member.uid(&new).is_none() && !is_refused(&new)
        });
        if let Some(missing) = unapplied.next().map(|manifest| manifest.object.clone()) {
            self.violate(now_ms, 8, format!("{place}: {object} was removed before {missing} was applied"));
        }
    }

    /// Rule 5, after every apply: at most one member has a fenced workload.
    pub fn count_copies(&mut self, now_ms: u64, sites: &[Site], object: &ObjectRef) {
        let copies = || sites.iter().filter(|site| site.member.uid(object).is_some()).map(|site| &site.name);
        if self.fenced.contains(object) && copies().count() > 1 {
            self.violate(now_ms, 5, format!("{object} is fenced, and runs in {:?}", Vec::from_iter(copies())));
        }
    }

    /// A member refused to apply an object.
    pub fn refused(&mut self, site: &Site, object: &ObjectRef) {
        *self.refusals.entry((site.name.clone(), object.clone())).or_default() += 1;
    }

    /// An agent's apply succeeded; `before` is the owner of what was there.
    pub fn applied(
        &mut self,
        now_ms: u64,
        site: &Site,
        object: &ObjectRef,
        before: Option<Option<String>>,
        value: &Value,
    ) {
        let place = &site.name;
        let Some(owner) = value["metadata"]["labels"][OWNER_LABEL].as_str() else {
            return self.violate(now_ms, 8, format!("{place}: {object} was applied without its owner"));
        };
        // An Application gives up what it is to remove.
        let gives = |giver: &str| {
            let entries = site.ledger_entries();
            entries.get(&Uid::from(giver)).is_some_and(|entry| {
                let is_it = |known: &ObjectRef| located(&entry.work, known) == *object;
                entry.work.removals.iter().any(|removal| is_it(&removal.object))
                    && !entry.work.manifests.iter().any(|manifest| is_it(&manifest.object))
            })
        };
        let is_taken =
            |before: Option<String>| before.as_deref() != Some(owner) && !before.is_some_and(|old| gives(&old));
        if before.is_some_and(is_taken) {
            self.violate(now_ms, 8, format!("{place}: {object} was applied over what is not ours"));
        }
        if !self.listed.contains_key(&(site.cluster.clone(), Uid::from(owner), object.clone())) {
            self.violate(now_ms, 11, format!("{place}: {object} was applied, which no work lists"));
        }
    }
}
