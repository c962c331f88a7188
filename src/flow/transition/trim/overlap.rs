//! Overlap: a cluster that loses an external address keeps its replicas for a while after their replacements are healthy.
//!
//! DNS and load balancers need that time. Until they have followed, the old address gets its full traffic, so replicas do not
//! leave one by one. Replicas that make room for others, and parts without a ready pod, do not wait.

use super::{Site, Trim, places};
use crate::{
    model::{Timestamp, placement::Hold},
    schedule::Solution,
};

impl Trim<'_> {
    /// Adds to `holds`, which wait for the health of replacements, what stays for the traffic.
    pub(super) fn overlap(&self, solution: &Solution, holds: &mut Vec<Hold>) {
        for (&cluster, site) in self.sites.iter().filter(|(_, site)| site.is_heard && !site.is_gone) {
            let Some(leaving) = self.serving_and_leaving(solution, site) else { continue };
            let is_of_it = |hold: &Hold| hold.cluster == *cluster && leaving.contains(&hold.component.as_str());
            let until = (!holds.iter().any(is_of_it)).then(|| self.overlap_end(site));
            if until.is_some_and(|until| until <= self.problem.now) {
                continue;
            }
            holds.retain(|hold| !is_of_it(hold));
            holds.extend(leaving.into_iter().map(|name| {
                let replicas = site.has(name).and_then(|share| share.replicas);
                Hold { until, ..self.hold(name, cluster, replicas, self.lags(solution, cluster, name)) }
            }));
        }
    }

    /// The components that leave a cluster wholly, if one of them has an endpoint that traffic has to be moved from.
    fn serving_and_leaving(&self, solution: &Solution, site: &Site<'_>) -> Option<Vec<&str>> {
        let cluster = &site.row.cluster;
        let report = self.problem.reports.get(cluster).filter(|report| !report.endpoints.is_empty())?;
        let stays = |name: &str| solution.shares.get(cluster).is_some_and(|shares| shares.contains_key(name));
        let names = self.components(solution).map(|component| component.name.as_str());
        let leaving: Vec<&str> = names.filter(|name| site.has(name).is_some() && !stays(name)).collect();
        let moves = |name: &str| leaving.contains(&name) && places(solution, name).next().is_some();
        let most_ready = report.components.iter().filter_map(|line| Some(line.replicas?.ready)).max();
        let makes_room = leaving.iter().any(|name| self.evictions(cluster, name).next().is_some());
        let has_traffic = most_ready != Some(0) && report.endpoints.iter().any(|endpoint| moves(&endpoint.component));
        (has_traffic && !makes_room).then_some(leaving)
    }

    /// In whole seconds, as it is stored. A clock that was set back does not prolong an overlap that has begun.
    fn overlap_end(&self, site: &Site<'_>) -> Timestamp {
        let latest =
            Timestamp::from_seconds(self.problem.now.seconds()).plus_seconds(self.problem.overlap_seconds.into());
        let known = self.problem.previous.iter().flat_map(|placement| placement.holds_in(&site.row.cluster));
        known.filter_map(|hold| hold.until).fold(latest, Timestamp::min)
    }
}
