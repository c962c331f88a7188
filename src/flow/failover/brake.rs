//! The brake on failovers (rule 4).
//!
//! Without a user's request one cluster at a time fails over, and only while the leader hears most of the others: if many
//! are silent, the network or the hub is the likely cause, and moving would harm. The loss of a region waits for a user, too.

use crate::{
    model::text::named,
    planted::{Bug, is_planted},
};

/// One of this many clusters may fail over within the pause, and at least one.
const CLUSTERS_PER_FAILOVER: usize = 50;

/// How many clusters there are, and how many of them the leader hears.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Census {
    pub all: usize,
    pub heard: usize,
}

/// The rest of the fleet, from the point of view of a silent cluster.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// Without those that have failed over: they are known to be lost.
    pub others: Census,
    /// The region of the cluster, and the other clusters in it.
    pub region: Option<(String, Census)>,
    /// Most clusters were silent less than [`super::times::CALM_GRACES`] ago.
    pub were_most_silent: bool,
    /// So were all clusters of its region.
    pub was_region_silent: bool,
    /// Names of other clusters that the hub failed over less than [`super::times::PAUSE_GRACES`] ago.
    pub failed_over: Vec<String>,
}

/// Why a cluster does not fail over without a user's request; `None` if it does.
pub fn objection(surroundings: &Surroundings) -> Option<String> {
    let Surroundings { others: Census { all, heard }, region, were_most_silent, was_region_silent, failed_over } =
        surroundings;
    if *all == 0 {
        return Some("there is no other cluster".into());
    }
    if heard * 2 <= *all && !is_planted(Bug::BrakeIgnoresMost) {
        let silent = all - heard;
        return Some(format!(
            "{silent} of {all} other clusters are silent as well: the network or the hub may be the cause"
        ));
    }
    if *were_most_silent && !is_planted(Bug::BrakeEndsEarly) && !is_planted(Bug::BrakeIgnoresMost) {
        return Some("most clusters were silent a moment ago".into());
    }
    if let Some((region, Census { all: 1.., heard: 0 })) = region
        && !is_planted(Bug::BrakeIgnoresRegion)
    {
        return Some(format!("all clusters of the region {region} are silent"));
    }
    if *was_region_silent && !is_planted(Bug::BrakeEndsEarly) && !is_planted(Bug::BrakeIgnoresRegion) {
        return Some("all clusters of its region were silent a moment ago".into());
    }
    let most = ((all + 1) / CLUSTERS_PER_FAILOVER).max(1);
    (failed_over.len() >= most && !is_planted(Bug::BrakeIgnoresPause))
        .then(|| format!("{} failed over a short time ago", named(failed_over)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_04_two_clusters_in_a_hundred_fail_over_while_most_are_heard() {
        for (all, heard, failed_over, waits) in [
            (0, 0, 0, true),
            (1, 1, 0, false),
            (4, 2, 0, true),
            (4, 3, 0, false),
            (98, 98, 1, true),
            (99, 99, 1, false),
            (99, 99, 2, true),
        ] {
            let failed_over = vec!["eu".to_owned(); failed_over];
            let surroundings = Surroundings { others: Census { all, heard }, failed_over, ..Surroundings::default() };
            assert_eq!(objection(&surroundings).is_some(), waits, "{surroundings:?}");
        }
    }
}
