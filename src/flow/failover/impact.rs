//! What the loss of one cluster means for its Applications, in figures.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::waits;
use crate::{
    eligibility::policies::{Policies, Spread},
    model::{
        Application, Placement, Report, Uid,
        failover::{FailoverPolicy, FailoverRequest},
        revision::RenderedComponent,
    },
    observe::Reported,
    runs::is_over,
};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Impact {
    /// Applications that have components in the cluster.
    pub applications: u32,
    /// Their ready pods there, by the last reports.
    pub ready_pods: u32,
    /// Applications that have stand-ins.
    pub replaced: u32,
    /// Replicas that stand in, and how many of them are ready.
    pub stand_ins: u32,
    pub stand_ins_ready: u32,
    /// Names of the clusters that run them.
    pub targets: BTreeSet<String>,
    /// Applications with a component that runs in no other cluster, or whose replacement does not fit.
    pub waiting: u32,
    /// By reason: names of the Applications with a component that is not replaced.
    pub staying: BTreeMap<&'static str, Vec<String>>,
    /// One sentence for each accepted `hanse failover APP`.
    pub requests: Vec<String>,
}

impl Impact {
    /// Adds one Application, with its reports by cluster.
    pub fn add(&mut self, lost: &Uid, placement: &Placement, reports: &BTreeMap<Uid, Arc<Report>>) {
        let row_of = |cluster: &Uid| placement.rows.iter().find(|row| row.cluster == *cluster);
        let mut stand_ins = placement.stand_ins.iter().filter(|stand_in| stand_in.lost == *lost).peekable();
        self.replaced += u32::from(stand_ins.peek().is_some());
        for stand_in in stand_ins {
            let Some(row) = row_of(&stand_in.cluster) else { continue };
            let ordered = row.components.get(&stand_in.component).and_then(|share| share.replicas).unwrap_or(1);
            let healthy = Reported::of(row, reports.get(&row.cluster).map(Arc::as_ref), &stand_in.component).healthy;
            // Replicas that are not ready are taken to be the new ones.
            let ready = stand_in.replicas.saturating_sub(ordered.saturating_sub(healthy));
            self.stand_ins = self.stand_ins.saturating_add(stand_in.replicas);
            self.stand_ins_ready = self.stand_ins_ready.saturating_add(ready);
            self.targets.insert(row.cluster_name.clone());
        }
        let Some(row) = row_of(lost).filter(|row| !row.components.is_empty()) else { return };
        self.applications += 1;
        let lines = reports.get(lost).into_iter().flat_map(|report| &report.components);
        self.ready_pods =
            lines.filter_map(|line| Some(line.replicas?.ready)).fold(self.ready_pods, u32::saturating_add);
        let runs_elsewhere =
            |name| placement.rows.iter().any(|other| other.cluster != *lost && other.components.contains_key(name));
        if row.components.keys().any(|name| placement.unplaced.contains_key(name) || !runs_elsewhere(name)) {
            self.waiting += 1;
        }
    }

    /// Adds why an Application stays in the cluster, and the user who requested that it does not. `defaults` are the fleet's.
    pub fn explain(
        &mut self,
        lost: &Uid,
        placement: &Placement,
        (application, components): (&Application, &[RenderedComponent]),
        defaults: &FailoverPolicy,
    ) {
        if placement.failover.requested.contains(lost) {
            let author = application.metadata.annotations.get(FailoverRequest::Failover.annotations().1);
            let author = author.map_or("a user", String::as_str);
            self.requests.push(format!("{author} requested the failover of {}", placement.application));
        }
        let Some(row) = placement.rows.iter().find(|row| row.cluster == *lost) else { return };
        let policy = FailoverPolicy::of(&application.spec.policies).or(defaults);
        let policies = Policies::read(&application.spec.policies).unwrap_or_default();
        let waits = waits((&policy, &policies), components, &placement.failover, lost);
        let stand_ins = || placement.stand_ins.iter().filter(|known| known.lost == *lost);
        let why = |name: &String| match waits.get(name.as_str()) {
            _ if application.spec.other_scheduler().is_some() => Some("another scheduler"),
            None if placement.unplaced.contains_key(name) => Some("fits in no other cluster"),
            _ if stand_ins().any(|known| known.component == *name) => None,
            Some(wait) => Some(wait.heading()),
            None if policies.spread(name).1 == Spread::Single => Some("not due yet"),
            None => (policy.after.is_some() && stand_ins().next().is_none()).then_some("not due yet"),
        };
        let mut here = components.iter().filter(|it| row.components.contains_key(&it.name) && !is_over(it, &row.runs));
        if let Some(why) = here.find_map(|component| why(&component.name)) {
            self.staying.entry(why).or_default().push(placement.application.to_string());
        }
    }
}
