//! What must hold once every fault is healed: all clusters match the decisions, and nothing is written any more (rule 13).

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use super::{leaders::is_silent, located, reasons::unexplained};
use crate::{
    hub::records::Record,
    kinds,
    model::{
        Uid, Work,
        work::{Manifest, holds_data},
    },
    sim::world::World,
    store::object,
};

/// Steps of an incident that time alone causes after everything is healed: the grade and the return.
const TIMED_STEPS_MAX: usize = 2;

impl World {
    /// What must hold once everything is healed and at rest.
    pub fn check_at_rest(&mut self) {
        let now_ms = self.now_ms();
        let mut found: Vec<(u8, String)> = Vec::new();
        for site in self.sites() {
            if self.check.has_departed(&site.cluster) {
                continue;
            }
            let works = self.check.works().iter().filter(|((cluster, _), _)| *cluster == site.cluster);
            let works = works.map(|((_, application), work)| (application, work)).collect::<BTreeMap<_, _>>();
            let ledger = site.ledger_entries();
            for (application, work) in &works {
                let held = ledger.get(*application).map(|entry| entry.work.generation);
                if held != Some(work.generation) {
                    let what = format!(
                        "generation {} of {} is decided, the ledger holds {held:?}",
                        work.generation, work.application
                    );
                    found.push((11, format!("{}: {what}", site.name)));
                }
                for manifest in &work.manifests {
                    let object = located(work, &manifest.object);
                    if work
                        .runs
                        .iter()
                        .any(|run| run.object == manifest.object && (run.has_ended() || run.is_elsewhere()))
                    {
                        continue;
                    }
                    let foreign = site.member.uid(&object).is_some() && site.member.owner(&object).is_none();
                    if site.member.owner(&object) != Some(application.as_str()) && !foreign {
                        found.push((11, format!("{}: {object} is decided and not there", site.name)));
                    }
                }
            }
            for object in site.member.objects() {
                let Some(owner) = site.member.owner(object) else { continue };
                let listed = |work: &&Arc<Work>| work.manifests.iter().any(|m| located(work, &m.object) == *object);
                // An agent removes last: while somebody else's object has the name of what it is to apply, it waits.
                let waits = |work: &&Arc<Work>| {
                    let is_foreign = |manifest: &Manifest| {
                        let object = located(work, &manifest.object);
                        site.member.uid(&object).is_some() && site.member.owner(&object).is_none()
                    };
                    let is_ordered = work.removals.iter().any(|removal| located(work, &removal.object) == *object);
                    is_ordered && work.manifests.iter().any(is_foreign)
                };
                let work = works.get(&Uid::from(owner)).copied();
                let stays = site.was_orphaned || holds_data(&object.gvk);
                if !stays && !work.is_some_and(|work| listed(&work) || waits(&work)) {
                    found.push((8, format!("{}: {object} of {owner} was left behind", site.name)));
                }
            }
        }
        if let Some(why) = self.group.restless() {
            found.push((7, format!("the replicas do not come to rest: {why}")));
        }
        self.group.check_states();
        found.extend(self.group.check.violations.drain(..).map(|violation| (7, violation.to_string())));
        found.extend(self.untold().into_iter().map(|what| (15, what)));
        let name = |cluster: Value| cluster["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let clusters: Vec<String> = self.objects(&kinds::CLUSTER).into_iter().map(name).collect();
        for application in self.objects(&kinds::APPLICATION) {
            if application["metadata"].get("deletionTimestamp").is_some() {
                found.push((8, format!("{} is still being deleted", application["metadata"]["name"])));
            } else {
                found.extend(
                    unexplained(&application, clusters.iter().map(String::as_str)).into_iter().map(|what| (12, what)),
                );
            }
        }
        found.extend(self.said_empty().into_iter().map(|what| (15, what)));
        for (rule, what) in found {
            self.check.violate(now_ms, rule, what);
        }
    }

    /// What the hub does not know, though it was told.
    fn untold(&self) -> Vec<String> {
        let mut untold = Vec::new();
        for site in self.sites() {
            let Some(cluster) = self.object(&kinds::CLUSTER, "", &site.name) else { continue };
            if cluster["metadata"]["uid"] != site.cluster.as_str() || self.check.has_departed(&site.cluster) {
                continue;
            }
            if is_silent(&cluster) {
                untold.push(format!("{} speaks, and is called silent", site.name));
            }
            for work in self.check.works().values().filter(|work| work.cluster == site.cluster) {
                let application = work.application_uid.clone();
                let key = Record::Report { cluster: site.cluster.clone(), application }.key();
                let report = self.store().get(&key).and_then(|entry| object::decode(&entry.value).ok());
                let reported = report.as_ref().and_then(|report| report["generation"].as_u64());
                if reported != Some(work.generation) {
                    let (name, application, generation) = (&site.name, &work.application, work.generation);
                    let what = "the last report that the hub has";
                    untold.push(format!("{name}: {what} of {application} is on {reported:?} of {generation}"));
                }
            }
        }
        untold
    }

    /// Rule 13: lets `ms` pass in which nothing may be written, by the hub or in a member.
    pub fn check_silence(&mut self, ms: u64) {
        self.check_silence_between_steps(ms, TIMED_STEPS_MAX * self.sites().len());
    }

    /// If an incident makes a step meanwhile, the check begins again when its effects are over, at most `steps` times.
    fn check_silence_between_steps(&mut self, ms: u64, steps: usize) {
        let records = |world: &Self| -> Vec<Value> {
            world.objects(&kinds::CLUSTER).iter().map(|cluster| cluster["status"]["failovers"].clone()).collect()
        };
        let recorded = records(self);
        let counts = |world: &Self| world.sites().iter().map(|site| site.member.counts()).collect::<Vec<_>>();
        let (writes, members, log) = (self.check.hub_writes, counts(self), self.group.check.entries());
        self.run_for(ms);
        if steps > 0 && records(self) != recorded {
            self.run_for(ms);
            return self.check_silence_between_steps(ms, steps - 1);
        }
        // Forgetting history follows the writes after a while.
        if self.group.check.entries() > log {
            let what = format!("{} log entries when nothing changed", self.group.check.entries() - log);
            self.check.violate(self.now_ms(), 13, what);
        }
        let now_ms = self.now_ms();
        if self.check.hub_writes > writes {
            let what = format!("the hub wrote {} times when nothing changed", self.check.hub_writes - writes);
            self.check.violate(now_ms, 13, what);
        }
        if counts(self) != members {
            self.check.violate(now_ms, 13, "an agent wrote to its member when nothing changed".to_owned());
        }
    }
}
