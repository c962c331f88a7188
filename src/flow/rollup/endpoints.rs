//! `status.endpoints`: the external addresses of an Application in each cluster.
//!
//! Must never: change an entry because its cluster is silent. Users may still reach a cluster that the hub does not hear.

use serde_json::{Value, json};

use super::Facts;
use crate::model::report::ComponentReport;

/// About 500 usual entries. The list has to fit beside the largest spec; the Work views hold all.
const BYTES_MAX: usize = 64 << 10;

/// In order of the names of clusters.
pub fn endpoints(facts: &Facts<'_>) -> Vec<Value> {
    let Some(placement) = facts.placement else { return Vec::new() };
    let reported = placement.rows.iter().filter_map(|row| Some((row, facts.reports.get(&row.cluster)?)));
    let lines = reported.flat_map(|(row, report)| {
        let runs = |name: &String| row.components.contains_key(name) || row.staying.contains_key(name);
        report.endpoints.iter().filter(move |endpoint| runs(&endpoint.component)).map(move |endpoint| {
            let own = report.components.iter().find(|line| line.name == endpoint.component && line.replicas.is_some());
            let mut holds = placement.holds_in(&row.cluster).filter(|hold| hold.component == endpoint.component);
            let mut line = json!(endpoint);
            line["cluster"] = json!(row.cluster_name);
            // Without pods of its own, any other component may be its backend.
            line["serving"] = json!(own.map_or_else(|| report.components.iter().all(serves), serves));
            if let Some(until) = holds.find_map(|hold| hold.until) {
                line["leavesAt"] = json!(until);
            }
            line
        })
    });
    let mut bytes = 0;
    let fits = |line: &Value| {
        bytes += line.to_string().len();
        bytes <= BYTES_MAX
    };
    lines.take_while(fits).collect()
}

/// One ready pod is enough, as for a Service: a rollout must not take a cluster out of DNS.
fn serves(component: &ComponentReport) -> bool {
    component.healthy || component.replicas.is_some_and(|count| count.ready > 0)
}
