//! The order of the clusters, and their division into waves.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::json;

use super::{
    Facts,
    advance::Member,
    load::{BEGINNING_MAX, Slot},
};
use crate::{
    model::{
        Digest, Placement, Uid,
        placement::Row,
        rollout::{ORDER_LABEL, Rollout, RolloutPolicy, WavePolicy},
    },
    schedule::{Problem, Running, short_of_room},
};

/// A label value cannot begin with a minus sign, so the default leaves numbers for clusters that go earlier.
const DEFAULT_ORDER: i64 = 100;

/// Of all in a policy that decides which cluster is in which wave.
pub fn digest(policy: &RolloutPolicy) -> Digest {
    let selection = |wave: &WavePolicy| json!([wave.name, wave.target, wave.count, wave.percent]);
    Digest::of_json(&policy.waves.iter().map(selection).collect())
}

fn replicas(row: &Row) -> Option<u32> {
    row.components.values().filter_map(|share| share.replicas).reduce(u32::saturating_add)
}

pub fn is_scaled_to_zero(row: &Row) -> bool {
    replicas(row) == Some(0)
}

/// Sorts clusters in the order in which they get the revision `candidate`.
pub fn sort(facts: &Facts<'_>, previous: &Arc<Placement>, candidate: &str, members: &mut [Member<'_>]) {
    let short = lacking_room(facts, previous, candidate);
    members.iter_mut().for_each(|member| member.is_short = short.contains(&member.row.cluster));
    members.sort_by_cached_key(|Member { row, cluster, turn, is_short, .. }| {
        let label: i64 = cluster.labels.get(ORDER_LABEL).and_then(|order| order.parse().ok()).unwrap_or(DEFAULT_ORDER);
        // A rollout that was superseded has left its revision there.
        let is_stable = facts.is_same(&row.revision, previous.stable());
        let is_unsuitable = cluster.cordoned || cluster.draining || is_scaled_to_zero(row) || *is_short;
        let slot = Slot::Beginning(row.cluster.clone());
        let is_busy = facts.load.is_full(&previous.application_uid, &slot, BEGINNING_MAX);
        (!turn.granted, cluster.silent, label, !turn.was_broken, is_unsuitable, is_stable, is_busy, replicas(row))
    });
}

fn lacking_room(facts: &Facts<'_>, previous: &Arc<Placement>, candidate: &str) -> BTreeSet<Uid> {
    let components = |name: &str| Some(facts.history.revision(name)?.components.clone());
    let names: BTreeSet<&String> = previous.rows.iter().map(|row| &row.revision).collect();
    let revisions = names.into_iter().filter_map(|name| Some((name.clone(), components(name)?))).collect();
    let problem = Problem {
        policies: facts.policies.to_vec(),
        components: components(candidate).unwrap_or_default(),
        previous: Some(previous.clone()),
        reports: facts.reports.clone(),
        running: Running { revisions, resumed: Vec::new() },
        ..Problem::default()
    };
    short_of_room(facts.fleet, &problem)
}

/// Gives each of the sorted clusters its wave. Returns the names of the waves.
pub fn divide(policy: &RolloutPolicy, members: &mut [Member<'_>]) -> Vec<String> {
    let (all, rest) = (members.len(), policy.waves.len());
    for (place, member) in members.iter_mut().enumerate() {
        member.turn.wave = if rest == 0 { (place + 1).ilog2() as usize } else { rest };
    }
    for (index, wave) in policy.waves.iter().enumerate() {
        let by_percent = wave.percent.map(|percent| (all * percent as usize).div_ceil(100));
        let size = wave.count.map(|count| count as usize).or(by_percent).unwrap_or(all);
        let free = members.iter_mut().filter(|member| member.turn.wave == rest && member.cluster.is_in(&wave.target));
        free.take(size).for_each(|member| member.turn.wave = index);
    }
    let count = members.iter().map(|member| member.turn.wave + 1).max().unwrap_or(1).max(rest);
    let name = |index: usize| policy.waves.get(index).and_then(|wave| wave.name.clone());
    (0..count).map(|index| name(index).unwrap_or_else(|| (index + 1).to_string())).collect()
}

/// Gives a wave to the clusters that got their part during the rollout: the first that takes all such clusters, else a
/// last one. Without waves in the policy, the doubling goes on.
pub fn add(policy: &RolloutPolicy, rollout: &mut Rollout, members: &mut [Member<'_>], is_new: impl Fn(&Uid) -> bool) {
    let known = members.iter().filter(|member| !is_new(&member.row.cluster)).count();
    for (number, member) in (known + 1..).zip(members.iter_mut().filter(|member| is_new(&member.row.cluster))) {
        let takes = |wave: &WavePolicy| wave.count.or(wave.percent).is_none() && member.cluster.is_in(&wave.target);
        member.turn.wave = match policy.waves.len() {
            _ if !rollout.phase.is_under_way() => rollout.wave,
            0 => number.ilog2() as usize,
            rest => policy.waves.iter().position(takes).unwrap_or(rest),
        };
        let missing = rollout.waves.len()..=member.turn.wave;
        rollout.waves.extend(missing.map(|index| (index + 1).to_string()));
    }
}
