//! Rules 7, 8 and 9, of what an agent keeps: a ledger loses nothing, never goes back, and holds what the hub decided.

use super::Checker;
use crate::{agent::ledger::Write, model::work::holds_data, sim::world::Site};

impl Checker {
    /// An agent starts, with what its ledger holds.
    pub fn agent_started(&mut self, now_ms: u64, site: &Site) {
        let entries = site.ledger_entries();
        let known = self.ledgers.iter().filter(|((name, _), _)| *name == site.name);
        let lost = known.filter(|((_, application), generation)| {
            entries.get(application).is_none_or(|entry| entry.work.generation < **generation)
        });
        let lost = lost.map(|((_, application), generation)| (application.clone(), *generation)).collect::<Vec<_>>();
        for (application, generation) in lost {
            self.violate(now_ms, 7, format!("{}: the ledger lost {application} at generation {generation}", site.name));
        }
    }

    /// An agent joined anew, with an empty ledger.
    pub fn ledger_discarded(&mut self, site: &str) {
        self.ledgers.retain(|(name, _), _| name != site);
    }

    /// An agent wrote its ledger.
    pub fn ledger_written(&mut self, now_ms: u64, site: &Site, writes: &[Write]) {
        let name = &site.name;
        for write in writes {
            match write {
                Write::Entry { entry, .. } => {
                    let (application, generation) = (&entry.work.application_uid, entry.work.generation);
                    let known = self.ledgers.insert((name.clone(), application.clone()), generation);
                    if let Some(known) = known.filter(|known| *known > generation) {
                        let what = format!("{name}: {application} went back from generation {known} to {generation}");
                        self.violate(now_ms, 9, what);
                    }
                    let decided = self.decided.get(&(site.cluster.clone(), application.clone(), generation));
                    let digest = entry.work.digest();
                    if !decided.is_some_and(|decided| decided.values().any(|decided| *decided == digest)) {
                        let what = format!("{name}: generation {generation} of {application} is not what was decided");
                        self.violate(now_ms, 9, what);
                    }
                }
                Write::Forget(application) => {
                    self.ledgers.remove(&(name.clone(), application.clone()));
                    let mut left = site.member.objects().filter(|object| !holds_data(&object.gvk));
                    if let Some(left) = left.find(|object| site.member.owner(object) == Some(application.as_str())) {
                        self.violate(now_ms, 8, format!("{name}: {application} was forgotten while {left} is there"));
                    }
                }
                Write::Session(_) => {}
            }
        }
    }
}
