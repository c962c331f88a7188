//! The brake on removals that nobody named one by one (rule 14), as the agent checks it.
//!
//! The hub checks the same; the agent's check stands when the hub is wrong.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::brake::{WINDOW_MS, is_mass_removal, is_unnamed},
    model::{Uid, Work, work::FAILBACK_AUTHOR},
};

/// When unnamed removals last ran, by Application.
#[derive(Debug, Clone, Default)]
pub struct Brake {
    ran_at_ms: BTreeMap<Uid, i64>,
}

impl Brake {
    /// `ran` are ages in milliseconds at `now_ms`.
    pub fn new(ran: impl Iterator<Item = (Uid, i64)>, now_ms: u64) -> Self {
        Self { ran_at_ms: ran.map(|(application, age)| (application, now_ms as i64 - age)).collect() }
    }

    pub fn ran(&mut self, application: &Uid, now_ms: u64) {
        self.ran_at_ms.insert(application.clone(), now_ms as i64);
    }

    pub fn forget_old(&mut self, now_ms: u64) {
        self.ran_at_ms.retain(|_, at| now_ms as i64 - *at <= WINDOW_MS as i64);
    }

    /// Whether this many works at once are too many: `waiting` are those whose unnamed removals are to run, `works`
    /// counts all works of the cluster.
    pub fn holds(&self, waiting: &BTreeSet<&Uid>, works: usize, now_ms: u64) -> bool {
        let within = |at: &i64| now_ms as i64 - *at <= WINDOW_MS as i64;
        let ran = self.ran_at_ms.iter().filter(|(_, at)| within(at)).map(|(application, _)| application);
        is_mass_removal(waiting.iter().copied().chain(ran).collect::<BTreeSet<_>>().len(), works)
    }
}

/// Stand-ins need no confirmation to end. Instead, as many works lose theirs in this time as rule 14 allows at once.
const FAILBACK_MS: u64 = 60_000;

/// When works began to remove their stand-ins, by Application.
#[derive(Debug, Clone, Default)]
pub struct FailbackPace {
    began_ms: BTreeMap<Uid, u64>,
}

impl FailbackPace {
    /// Lets the removals of a work run, or says when to ask again. `works` counts all works of the cluster.
    pub fn admit(&mut self, work: &Work, works: usize, now_ms: u64) -> Result<(), u64> {
        // A fenced component is down until its removal is done.
        if work.is_fenced() || work.removals.iter().any(|removal| removal.author != FAILBACK_AUTHOR) {
            return Ok(());
        }
        self.began_ms.retain(|_, at_ms| now_ms < *at_ms + FAILBACK_MS);
        if !self.began_ms.contains_key(&work.application_uid) && is_mass_removal(self.began_ms.len() + 1, works) {
            return Err(self.began_ms.values().min().unwrap_or(&now_ms) + FAILBACK_MS);
        }
        self.began_ms.entry(work.application_uid.clone()).or_insert(now_ms);
        Ok(())
    }
}

/// Whether the work removes something that nobody named.
pub fn removes_unnamed(work: &Work) -> bool {
    work.removals.iter().any(is_unnamed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uids(count: usize) -> Vec<Uid> {
        (0..count).map(|index| Uid::from(format!("app-{index:03}"))).collect()
    }

    #[test]
    fn what_ran_within_ten_minutes_counts() {
        let applications = uids(11);
        let mut brake = Brake::default();
        applications[..10].iter().for_each(|application| brake.ran(application, 1000));
        let last = BTreeSet::from([&applications[10]]);
        assert!(brake.holds(&last, 20, 1000 + WINDOW_MS));
        assert!(!brake.holds(&last, 20, 1001 + WINDOW_MS));
        assert!(!brake.holds(&BTreeSet::from([&applications[0]]), 20, 1000), "the same work counts once");
    }

    #[test]
    fn a_restart_does_not_reset_the_brake() {
        let applications = uids(11);
        let brake = Brake::new(applications[..10].iter().map(|application| (application.clone(), 60_000)), 5);
        assert!(brake.holds(&BTreeSet::from([&applications[10]]), 20, 5));
    }
}
