//! Agenda: which Application or Cluster is handled next, and when.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::model::Uid;

/// When an Application is handled next, and whether its placement is decided again or only its status updated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Due {
    pub at_ms: u64,
    pub decide: bool,
}

/// Every Application that has to be handled, once. There may be thousands, so nothing here iterates over all of them.
///
/// Due Applications are ordered by priority, and with equal priority by waiting time.
#[derive(Default)]
pub struct Agenda {
    /// With the rank of due Applications.
    due: BTreeMap<Uid, (Due, Option<Rank>)>,
    by_time: BTreeSet<(u64, Uid)>,
    ripe: BTreeSet<(Rank, Uid)>,
}

/// The highest priority first; with equal priority the one that has waited longest, by its start time.
pub type Rank = (Reverse<i32>, u64);

impl Agenda {
    /// Not later than this; once an Application has to be decided again, that stays so.
    pub fn mark(&mut self, application: &Uid, at_ms: u64, decide: bool) {
        let next = match self.get(application) {
            Some(known) => Due { at_ms: known.at_ms.min(at_ms), decide: known.decide || decide },
            None => Due { at_ms, decide },
        };
        self.set(application, next);
    }

    pub fn set(&mut self, application: &Uid, next: Due) {
        if let Some((known, _)) = self.due.get_mut(application)
            && known.at_ms == next.at_ms
        {
            *known = next;
            return;
        }
        self.remove(application);
        self.due.insert(application.clone(), (next, None));
        self.by_time.insert((next.at_ms, application.clone()));
    }

    pub fn remove(&mut self, application: &Uid) {
        match self.due.remove(application) {
            Some((known, None)) => drop(self.by_time.remove(&(known.at_ms, application.clone()))),
            Some((_, Some(rank))) => drop(self.ripe.remove(&(rank, application.clone()))),
            None => {}
        }
    }

    pub fn get(&self, application: &Uid) -> Option<Due> {
        self.due.get(application).map(|(due, _)| *due)
    }

    pub fn len(&self) -> usize {
        self.due.len()
    }

    /// Moves Applications that have become due into the ordered queue. `rank` gets the time at which they became due.
    pub fn ripen(&mut self, now_ms: u64, rank: impl Fn(&Uid, u64) -> Rank) {
        while self.by_time.first().is_some_and(|(at_ms, _)| *at_ms <= now_ms)
            && let Some((at_ms, application)) = self.by_time.pop_first()
        {
            let rank = rank(&application, at_ms);
            if let Some((_, known)) = self.due.get_mut(&application) {
                *known = Some(rank);
            }
            self.ripe.insert((rank, application));
        }
    }

    /// Applications that were due at the last call of [`Self::ripen`], the highest priority first.
    pub fn ripe(&self) -> impl Iterator<Item = (&Uid, Due)> {
        self.ripe.iter().filter_map(|(_, application)| Some((application, self.get(application)?)))
    }

    /// The time of the first Application that may be handled.
    pub fn next_ms(&self, may_be: impl Fn(&Uid) -> bool) -> Option<u64> {
        let ripe = self.ripe.iter().find(|(_, application)| may_be(application));
        let ripe = ripe.and_then(|(_, application)| Some(self.get(application)?.at_ms));
        ripe.or_else(|| self.by_time.iter().find(|(_, application)| may_be(application)).map(|(at_ms, _)| *at_ms))
    }
}

/// When the status of each Cluster is computed next, in `monotonic_ms`. Only the earliest time is kept, so each computation has
/// to mark again what is still to come.
#[derive(Default)]
pub struct ClustersDue {
    times: BTreeMap<Uid, u64>,
    by_time: BTreeSet<(u64, Uid)>,
}

impl ClustersDue {
    /// Not later than this.
    pub fn mark(&mut self, cluster: &Uid, at_ms: u64) {
        if self.times.get(cluster).is_none_or(|known| at_ms < *known) {
            self.remove(cluster);
            self.times.insert(cluster.clone(), at_ms);
            self.by_time.insert((at_ms, cluster.clone()));
        }
    }

    pub fn remove(&mut self, cluster: &Uid) {
        if let Some((cluster, at_ms)) = self.times.remove_entry(cluster) {
            self.by_time.remove(&(at_ms, cluster));
        }
    }

    /// The earliest first.
    pub fn iter(&self) -> impl Iterator<Item = &(u64, Uid)> {
        self.by_time.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_applications_come_in_the_order_of_priority_and_time() {
        let [web, api, db] = ["web", "api", "db"].map(Uid::from);
        let mut agenda = Agenda::default();
        agenda.mark(&web, 30, true);
        agenda.mark(&api, 20, false);
        agenda.mark(&db, 40, false);
        // Sooner, and still to be decided.
        agenda.mark(&web, 10, false);
        agenda.mark(&web, 50, false);
        let ripe = |agenda: &mut Agenda, now_ms| -> Vec<(String, bool)> {
            agenda.ripen(now_ms, |uid, at_ms| (Reverse(if uid.as_str() == "db" { 7 } else { 0 }), at_ms));
            agenda.ripe().map(|(uid, due)| (uid.to_string(), due.decide)).collect()
        };
        assert_eq!(ripe(&mut agenda, 9), []);
        assert_eq!((agenda.next_ms(|_| true), agenda.next_ms(|uid| *uid != web)), (Some(10), Some(20)));
        assert_eq!(ripe(&mut agenda, 20), [("web".to_owned(), true), ("api".to_owned(), false)]);
        assert_eq!((agenda.next_ms(|_| true), agenda.next_ms(|uid| *uid != web)), (Some(10), Some(20)));
        assert_eq!(ripe(&mut agenda, 40)[0].0, "db", "the latest, and the most important");
        // A due Application keeps its place, and is decided once that is asked for.
        agenda.mark(&api, 35, true);
        assert_eq!(ripe(&mut agenda, 40)[2], ("api".to_owned(), true));
        // Later after all.
        agenda.set(&web, Due { at_ms: 60, decide: true });
        assert_eq!((ripe(&mut agenda, 50).len(), agenda.len()), (2, 3));
        agenda.remove(&api);
        agenda.remove(&api);
        agenda.remove(&db);
        assert_eq!((ripe(&mut agenda, 50), agenda.get(&api), agenda.next_ms(|_| true)), (vec![], None, Some(60)));
    }
}
