//! Rule 12: a status says of every component and cluster that it is placed there, or why not.

use serde_json::Value;

use super::Checker;
use crate::model::placement::OTHER_CLUSTERS;

/// So long a cluster may be there, and a replica lead, before every status speaks of the cluster.
const SEEN_MS: u64 = 10_000;

impl Checker {
    /// Rule 12, of what the hub says of an Application: of every cluster that it has had time to see.
    pub(super) fn told(&mut self, now_ms: u64, application: Option<Value>) {
        let Some(application) = application.filter(is_decided) else { return };
        let began_ms = self.turns.values().map(|reign| reign.began_ms).max().unwrap_or_default();
        let seen = self.joined_ms.iter().filter(|(_, joined_ms)| began_ms.max(**joined_ms) + SEEN_MS <= now_ms);
        let untold = unexplained(&application, seen.map(|(name, _)| name.as_str()));
        untold.into_iter().for_each(|what| self.violate(now_ms, 12, what));
    }
}

/// Rule 12: a status says of every component and cluster that it is placed there, or why not.
pub(super) fn unexplained<'c>(application: &Value, clusters: impl Iterator<Item = &'c str>) -> Vec<String> {
    let placement = &application["status"]["placement"];
    let lines = || ["rows", "refusals"].iter().flat_map(|list| placement[list].as_array().into_iter().flatten());
    let told = |cluster: &str, component: &Value| {
        let explains = |line: &&Value| line["reason"].as_str().is_some_and(|reason| !reason.is_empty());
        let is_about = |line: &Value| {
            let clusters = line["clusters"].as_array().into_iter().flatten().chain([&line["cluster"]]);
            line["component"] == *component
                && clusters.into_iter().any(|known| *known == *cluster || *known == OTHER_CLUSTERS)
        };
        lines().filter(explains).any(is_about)
    };
    let components = application["spec"]["components"].as_array().into_iter().flatten();
    let mut names: Vec<&Value> = components.map(|component| &component["name"]).collect();
    if is_withheld(&application["status"]) {
        // Lines about another revision than the placed one name it.
        let placed = lines().filter(|line| line.get("revision").is_none());
        names = placed.map(|line| &line["component"]).filter(|name| names.contains(name)).collect();
    }
    let pairs = clusters.flat_map(|cluster| names.iter().map(move |name| (cluster, *name)));
    let untold = pairs.filter(|(cluster, name)| !told(cluster, name));
    untold.map(|(cluster, name)| format!("nothing says why {cluster} got nothing of {name}: {placement}")).collect()
}

/// Whether a status says that no cluster has the newest revision because of a rollout. That is the reason for all components
/// that only this revision has.
fn is_withheld(status: &Value) -> bool {
    let (rollout, newest) = (&status["rollout"], &status["latestRevision"]["name"]);
    let waves = rollout["waves"].as_array().into_iter().flatten();
    let mut states = waves.flat_map(|wave| wave["counts"].as_object().into_iter().flatten());
    let has_begun = states.any(|(state, _)| state != "Pending" && state != "Away");
    let is_candidate = rollout["revision"] == *newest && has_begun && rollout["phase"] != "RolledBack";
    rollout.is_object() && rollout["stable"] != *newest && !is_candidate
}

/// Whether a status tells of a decision about what is asked for now.
fn is_decided(application: &Value) -> bool {
    application["metadata"].get("deletionTimestamp").is_none()
        && application["status"].get("placement").is_some()
        && application["status"]["observedGeneration"] == application["metadata"]["generation"]
}
