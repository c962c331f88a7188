//! Old components that an edit removed and that stay for a while: how they affect the next decision, whether they block
//! new ones, and the events about them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Controller, applications::Matter, index::StoredApplication, revisions::Snapshot};
use crate::{
    flow::{
        rollout::Course,
        rollup,
        schedule::{PreemptionCandidate, Solution},
        slice::{
            self,
            staying::{self, Listed, Old, leaving},
        },
    },
    model::{
        Demand, Now, Placement, Resources, Timestamp, Uid,
        cluster::FAILED_OVER,
        placement::{Claim, Row, StandIn, Staying},
        revision::{RenderedComponent, Revision},
    },
};

/// Old components, by cluster, for which new ones have no room anywhere as long as they run.
pub type Crowding = BTreeSet<(Uid, String)>;

pub fn crowding(claims: &[Claim]) -> Crowding {
    let victims = claims.iter().flat_map(|claim| claim.victims.iter().map(move |victim| (claim, victim)));
    victims.map(|(claim, victim)| (claim.cluster.clone(), victim.component.clone())).collect()
}

/// Claims with the room that old components leave from one decision to the next. It is for the totals that take their place
/// and lack room: other Applications may have waited longer for it. No more is claimed than was freed.
pub fn with_inherited<'a>(
    mut claims: Vec<Claim>,
    now: Timestamp,
    (name, revision): (&str, &'a Revision),
    revisions: &dyn Fn(&str) -> Option<&'a Revision>,
    (previous, next): (&Placement, &Placement),
) -> Vec<Claim> {
    let lacks = |demand: &Demand| -> u64 {
        let alike = revision.components.iter().filter(|known| known.demand.as_ref() == Some(demand));
        alike.filter_map(|known| next.missing.get(&known.name)).copied().map(u64::from).sum()
    };
    let after = |row: &Row| next.rows.iter().find(|after| after.cluster == row.cluster);
    for (row, after) in previous.rows.iter().filter_map(|row| Some((row, after(row)?))) {
        for (old, staying, left) in left(row, after) {
            let known = revisions(&staying.revision).into_iter().flat_map(|before| before.components.iter());
            let Some(demand) = known.filter(|known| known.name == *old).find_map(|known| known.demand.as_ref()) else {
                continue;
            };
            let mut freed = Resources::default();
            freed.add(&demand.requests, left.into());
            let heirs = revision.components.iter().filter(|known| staying.until.contains(&known.name));
            for demand in heirs.filter_map(|heir| heir.demand.as_ref()) {
                let claimed = claims.iter().flat_map(|claim| &claim.pods).filter(|(known, _)| known == demand);
                let lacking = lacks(demand).saturating_sub(claimed.map(|(_, pods)| u64::from(*pods)).sum());
                let fitting = freed.fits(&demand.requests).unwrap_or(left.into());
                let pods = u32::try_from(fitting.min(lacking)).unwrap_or(u32::MAX);
                if pods > 0 {
                    freed.add(&demand.requests, -i64::from(pods));
                    add_pods(claim_in(&mut claims, now, name, row), demand, pods);
                }
            }
        }
    }
    claims
}

/// The claim in the cluster of a row; a new one if there is none.
fn claim_in<'c>(claims: &'c mut Vec<Claim>, now: Timestamp, revision: &str, row: &Row) -> &'c mut Claim {
    let known = claims.iter().position(|claim| claim.cluster == row.cluster).unwrap_or(claims.len());
    if known == claims.len() {
        claims.push(Claim {
            cluster: row.cluster.clone(),
            cluster_name: row.cluster_name.clone(),
            pods: Vec::new(),
            victims: Vec::new(),
            revision: revision.to_owned(),
            made: now,
        });
    }
    &mut claims[known]
}

fn add_pods(claim: &mut Claim, demand: &Demand, pods: u32) {
    match claim.pods.iter_mut().find(|(known, _)| known == demand) {
        Some((_, count)) => *count += pods,
        None => claim.pods.push((demand.clone(), pods)),
    }
}

/// Old components that run in a cluster, with the number of replicas that left.
fn left<'p>(before: &'p Row, after: &'p Row) -> impl Iterator<Item = (&'p String, &'p Staying, u32)> {
    let count = |row: &Row, name: &str| {
        let stays = row.staying.get(name).map(|staying| staying.replicas);
        stays.or_else(|| Some(row.components.get(name)?.replicas)).flatten().unwrap_or(0)
    };
    let old: BTreeMap<&String, &Staying> = before.staying.iter().chain(&after.staying).collect();
    old.into_iter().map(move |(name, staying)| (name, staying, count(before, name).saturating_sub(count(after, name))))
}

impl Controller {
    /// As [`staying::resumed`].
    pub(super) fn resumed(
        &self,
        uid: &Uid,
        previous: Arc<Placement>,
        course: &Course,
    ) -> (Arc<Placement>, Vec<RenderedComponent>) {
        staying::resumed(previous, (&course.name, &course.revision.components), course.turns.as_ref(), &|name| {
            self.revision_named(uid, name, None)
        })
    }

    /// Old components that may block a new one of the same Application that is placed nowhere.
    pub(super) fn left_by_edit(&self, matter: &Matter<'_>, solution: &Solution) -> Vec<PreemptionCandidate> {
        let metadata = &matter.stored.view.metadata;
        let revisions = |name: &str| self.revision_named(&metadata.uid, name, None);
        let rows = matter.problem.previous.as_deref().map(|previous| previous.rows.as_slice()).unwrap_or_default();
        let of_row = |row: &Row| -> Vec<PreemptionCandidate> {
            let listed = Listed::of(slice::objects(matter.revision(), &row.components));
            let is_nowhere = |name: &String| {
                solution.unplaced.contains_key(name)
                    && !solution.shares.values().any(|shares| shares.contains_key(name))
            };
            let is_in_the_way = |old: &Old<'_, '_>| {
                let before = revisions(old.revision).into_iter().flat_map(|before| before.components.iter());
                let before: BTreeSet<&String> = before.map(|component| &component.name).collect();
                let mut new = matter.revision().components.iter().map(|component| &component.name);
                new.any(|name| !before.contains(name) && is_nowhere(name))
            };
            let old =
                leaving(row, matter.revision(), &revisions).filter(|(old, _)| is_in_the_way(old)).map(|(old, _)| {
                    let pods = listed.left_of(old.component);
                    PreemptionCandidate {
                        application: metadata.object_name(),
                        application_uid: metadata.uid.clone(),
                        priority: self.index.priority(&metadata.uid),
                        cluster: row.cluster.clone(),
                        components: vec![(old.component.name.clone(), old.replicas)],
                        pods: pods.pods(old.replicas).map(|(demand, count)| (demand.clone(), count)).collect(),
                        divisible: false,
                        stays: 0,
                        is_last: false,
                    }
                });
            old.filter(|old| old.pods.iter().any(|(_, count)| *count > 0)).collect()
        };
        rows.iter().flat_map(of_row).collect()
    }

    /// A stored revision of an Application, or the one that is about to be stored.
    pub(super) fn revision_named<'a>(
        &'a self,
        uid: &Uid,
        name: &str,
        fresh: Option<&'a Snapshot>,
    ) -> Option<&'a Revision> {
        let fresh = fresh.filter(|snapshot| snapshot.name == name).map(|snapshot| snapshot.revision.as_ref());
        fresh.or_else(|| Some(self.index.snapshot(uid, name)?.revision.as_ref()))
    }

    /// Reports which old components stay for now, and which data stays for good.
    pub(super) fn tell_of_staying(
        &mut self,
        now: Now,
        stored: &StoredApplication,
        snapshot: Option<&Snapshot>,
        (previous, next): (&Placement, &Placement),
    ) {
        for words in rollup::staying(next).difference(&rollup::staying(previous)) {
            self.tell(now, stored, false, rollup::WAITING_FOR_REPLACEMENT, words.clone());
        }
        let standing_in =
            |placement| rollup::standing_in(placement, |cluster| self.outages.get(cluster) == Some(&None));
        for words in standing_in(next).difference(&standing_in(previous)) {
            self.tell(now, stored, true, FAILED_OVER, words.clone());
        }
        self.tell_of_failover_state(now, stored, previous, next);
        let is_back = |stand_in: &StandIn| !self.failover.is_lost(&stand_in.lost) && self.is_present(&stand_in.lost);
        if next.stand_ins.is_empty() && previous.stand_ins.iter().any(is_back) {
            let words = "the lost cluster is back: what ran in its place has ended".to_owned();
            self.tell(now, stored, false, "FailedBack", words);
        }
        let revisions = |name: &str| self.revision_named(&stored.view.metadata.uid, name, snapshot);
        let left = slice::left_behind(previous, next, &revisions);
        let left = left.into_iter().filter(|(row, _)| !self.is_dropped(&row.cluster));
        let words = |(row, object): (&Row, _)| {
            format!("{object} stays in {} with its data, which is not copied to another cluster", row.cluster_name)
        };
        let left: Vec<String> = left.map(words).collect();
        left.into_iter().for_each(|words| self.tell(now, stored, false, "DataStays", words));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Digest, ObjectName, placement::Share, quantity::CPU};

    fn revision(components: &[(&str, i64)]) -> Revision {
        let component = |&(name, cpu): &(&str, i64)| RenderedComponent {
            name: name.into(),
            demand: Some(Demand { requests: Resources::of([(CPU, cpu)]), ..Demand::default() }),
            ..RenderedComponent::default()
        };
        Revision {
            application: ObjectName::new("default", "web"),
            application_uid: "web".into(),
            number: 1,
            spec_digest: Digest::of(b"spec"),
            application_blob: Digest::of(b"application"),
            components: components.iter().map(component).collect(),
        }
    }

    /// Ten replicas of `web`, of 100m each, leave `eu`: the pods that are claimed, by their requests.
    fn claimed(new: &[(&str, i64)], missing: &[(&str, u32)]) -> Vec<(i64, u32)> {
        let (old, new) = (revision(&[("web", 100)]), revision(new));
        let row = Row { cluster: "eu".into(), ..Row::default() };
        let share = Share { replicas: Some(10), reason: String::new() };
        let before = Row { components: [("web".to_owned(), share)].into(), ..row.clone() };
        let until = new.components.iter().map(|component| component.name.clone()).collect();
        let staying = Staying { revision: "v1".into(), replicas: Some(0), until };
        let after = Row { staying: [("web".to_owned(), staying)].into(), ..row };
        let missing = missing.iter().map(|&(name, count)| (name.to_owned(), count)).collect();
        let previous = Placement { rows: vec![before], ..Placement::default() };
        let next = Placement { rows: vec![after], missing, ..Placement::default() };
        let revisions = |name: &str| (name == "v1").then_some(&old);
        let claims = with_inherited(Vec::new(), Timestamp::default(), ("v2", &new), &revisions, (&previous, &next));
        let pods = claims.iter().flat_map(|claim| &claim.pods);
        pods.map(|(demand, count)| (demand.requests.get(CPU), *count)).collect()
    }

    #[test]
    fn all_replacements_inherit_the_room_that_an_old_component_leaves() {
        assert_eq!(claimed(&[("a", 100), ("b", 100)], &[("a", 3), ("b", 7)]), [(100, 10)]);
        assert_eq!(claimed(&[("a", 100), ("b", 50)], &[("a", 3), ("b", 7)]), [(100, 3), (50, 7)]);
        assert_eq!(claimed(&[("a", 100), ("b", 50)], &[("b", 30)]), [(50, 20)]);
    }

    #[test]
    fn no_more_room_is_inherited_than_was_freed() {
        assert_eq!(claimed(&[("a", 2_000)], &[("a", 10)]), []);
        assert_eq!(claimed(&[("a", 300)], &[("a", 10)]), [(300, 3)]);
    }
}
