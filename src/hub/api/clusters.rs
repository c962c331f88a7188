//! Warnings for an object that is written: names of clusters that have not joined, and waves that select no cluster.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Api;
use crate::{
    flow::admit::{FAULTS_MAX, empty_wave, named_clusters, selecting_waves, unknown_cluster},
    kinds::{APPLICATION, FLEET_POLICY, Kind, strict::Finding},
};

/// Nothing where the spec is as it was, and before this replica has read the clusters.
pub fn unknown(api: &Api, kind: &Kind, new: &Value, old: Option<&Value>) -> Vec<Finding> {
    let has_policies = kind.gvk == APPLICATION.gvk || kind.gvk == FLEET_POLICY.gvk;
    if !has_policies || old.is_some_and(|old| old["spec"] == new["spec"]) {
        return Vec::new();
    }
    let (named, mut waves) = (named_clusters(new), selecting_waves(new));
    let has_any = !named.is_empty() || !waves.is_empty();
    let Some(clusters) = has_any.then(|| (api.clusters)()).flatten() else { return Vec::new() };
    let known: BTreeSet<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    let unknown = named.iter().filter(|(_, name)| !known.contains(name)).take(FAULTS_MAX);
    let unknown = unknown.map(|(path, name)| unknown_cluster(path, name, known.iter().copied()));
    waves.retain(|(_, set)| !clusters.iter().any(|cluster| set.contains(&cluster.name, &cluster.labels)));
    unknown.chain(waves.iter().map(|(path, _)| empty_wave(path))).collect()
}
