//! Settling: while users are changing clusters, no Application leaves one.
//!
//! `kubectl label clusters --all ring-` is one request for each cluster. If each was decided on its own, every copy of an
//! Application would leave for a cluster that loses its label in the next moment, until one copy is left; and if the labels
//! came back one by one, all copies would leave for the first of them. So what would leave a cluster because of labels,
//! taints, properties or a drain does so a second after the last such change. Must never: keep anything new from being placed.

use std::collections::BTreeSet;

use crate::model::{Placement, Uid};

/// Clusters are settled after this time without a change.
const QUIET_MS: u64 = 1_000;
/// After this time decisions continue, even if clusters are still being changed.
const LONGEST_MS: u64 = 120_000;

#[derive(Debug, Default)]
pub struct Settling {
    since_ms: u64,
    until_ms: u64,
}

impl Settling {
    /// A cluster was changed.
    pub fn note(&mut self, now_ms: u64) {
        if now_ms >= self.until_ms {
            self.since_ms = now_ms;
        }
        self.until_ms = (now_ms + QUIET_MS).min(self.since_ms + LONGEST_MS);
    }

    /// Clusters that keep what they run of an Application for now.
    pub fn holds(&self, now_ms: u64, placement: Option<&Placement>) -> BTreeSet<Uid> {
        let Some(placement) = placement.filter(|_| now_ms < self.until_ms) else { return BTreeSet::new() };
        // A move that only waits for the traffic is not undone: its healthy replacements would be the surplus.
        let is_left = |cluster: &Uid| placement.holds_in(cluster).any(|hold| hold.until.is_some());
        placement.rows.iter().map(|row| row.cluster.clone()).filter(|cluster| !is_left(cluster)).collect()
    }

    /// When Applications that were kept in place have to be decided again.
    pub fn until_ms(&self) -> u64 {
        self.until_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_never_end_do_not_hold_for_ever() {
        let mut settling = Settling::default();
        let ends = |settling: &mut Settling, at_ms| {
            settling.note(at_ms);
            settling.until_ms()
        };
        assert_eq!(ends(&mut settling, 100), 1_100);
        assert_eq!(ends(&mut settling, 900), 1_900, "a second after the last");
        for at_ms in (1_000..120_100).step_by(500) {
            assert!(ends(&mut settling, at_ms) <= 120_100);
        }
        assert_eq!(ends(&mut settling, 120_100), 121_100, "the next ones are told apart from those");
    }
}
