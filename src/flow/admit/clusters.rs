//! Names of clusters in the policies of an Application or the fleet. One that no cluster has is no fault, for the cluster may join later;
//! but a misspelt one would change nothing, and no other message would say so.

use serde_json::Value;

use super::shortened;
use crate::{kinds::strict::Finding, model::application::ClusterSet, render::known};

/// Lists of a policy whose items name clusters.
const LISTS: [&str; 4] = ["groups", "limits", "waves", "weights"];

/// The properties of each policy of an Application or a FleetPolicy, with their path.
fn policies(object: &Value) -> impl Iterator<Item = (String, &Value)> {
    let own = object["spec"]["policies"].as_array().into_iter().flatten().enumerate();
    let own = own.map(|(index, policy)| (format!("spec.policies[{index}].properties"), &policy["properties"]));
    own.chain(object["spec"].get("rollout").map(|rollout| ("spec.rollout".to_owned(), rollout)))
}

/// Every wave that selects by labels, with its path.
pub fn selecting_waves(object: &Value) -> Vec<(String, ClusterSet)> {
    let mut found = Vec::new();
    for (path, properties) in policies(object) {
        for (index, wave) in properties["waves"].as_array().into_iter().flatten().enumerate() {
            let set = serde_json::from_value::<ClusterSet>(wave.clone()).ok();
            let set = set.filter(|set| set.cluster_selector.is_some());
            found.extend(set.map(|set| (format!("{path}.waves[{index}].clusterSelector"), set)));
        }
    }
    found
}

/// What is said of a wave that selects no cluster of the fleet.
pub fn empty_wave(path: &str) -> Finding {
    Finding::new(format!("{path}: the wave selects no cluster; compare with `kubectl get clusters --show-labels`"))
}

/// Every name of a cluster, with its path.
pub fn named_clusters(object: &Value) -> Vec<(String, &str)> {
    let mut named = Vec::new();
    for (path, properties) in policies(object) {
        let lists = LISTS.iter().flat_map(|list| {
            let items = properties[list].as_array().into_iter().flatten().enumerate();
            items.map(move |(number, item)| (format!(".{list}[{number}]"), item))
        });
        for (place, holder) in [(String::new(), properties)].into_iter().chain(lists) {
            let names = holder["clusters"].as_array().into_iter().flatten().enumerate();
            let names = names.filter_map(|(number, name)| Some((number, name.as_str()?)));
            named.extend(names.map(|(number, name)| (format!("{path}{place}.clusters[{number}]"), name)));
        }
    }
    named
}

/// What is said of a name that none of the `known` clusters has.
pub fn unknown_cluster<'a>(path: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> Finding {
    let hint = known::nearest(name, known).map(|meant| format!("; did you mean {meant:?}?")).unwrap_or_default();
    Finding::new(format!("{path}: no cluster named {:?} has joined{hint}", shortened(name)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_place_where_a_cluster_is_named_is_looked_at() {
        let policies = json!([
            {"type": "topology", "properties": {"clusters": ["a"]}},
            {"type": "placement", "properties": {"mode": "Divided", "clusters": ["b"], "groups": [{"clusters": ["c"]}],
                "weights": [{"clusterSelector": {}}, {"clusters": ["d", "e"], "weight": 2}], "limits": [{"clusters": ["f"]}]}},
        ]);
        let application = json!({"spec": {"policies": policies}});
        let named = named_clusters(&application);
        assert_eq!(named.iter().map(|(_, name)| *name).collect::<String>(), "abcfde");
        assert_eq!(named[5].0, "spec.policies[1].properties.weights[1].clusters[1]");
        let told = unknown_cluster(&named[5].0, "eur", ["eu", "us"]).to_string();
        assert!(told.ends_with("clusters[1]: no cluster named \"eur\" has joined; did you mean \"eu\"?"), "{told}");
    }
}
