//! Metrics of one replica, as `/metrics` serves them to Prometheus.
//!
//! Every replica reports on itself, also without a quorum. Only the leader reports on the fleet. It computes these figures
//! when it is scraped, so they cost decisions nothing and are never left over from an earlier term.

use std::{collections::BTreeMap, fmt, time::Duration};

use parking_lot::Mutex;
use prometheus_client::{
    encoding::text,
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use tokio::sync::{mpsc, oneshot};

use crate::model::{Timestamp, rollout::Phase};

/// A leader that needs longer is reported as not leading.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

type Label = [(&'static str, String); 1];
/// Name, help text and value of a metric that each cluster has.
type PerCluster = (&'static str, &'static str, fn(&ClusterFigures) -> u64);
/// A request for the figures of the fleet.
pub type Scrape = oneshot::Sender<FleetFigures>;

#[derive(Debug, Default)]
pub struct Metrics {
    /// Placements that violated a postcondition and were discarded.
    pub placement_faults: Counter,
    certificates: Family<Label, Gauge>,
    leader: Mutex<Option<mpsc::Sender<Scrape>>>,
}

/// The replicas of the hub, as one of them sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaFigures {
    pub voters: usize,
    /// Voters that answer, including this replica.
    pub answering: usize,
    /// What the store of this replica takes on its disk.
    pub store_bytes: u64,
}

/// What only the leader reports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FleetFigures {
    pub clusters: Vec<ClusterFigures>,
    /// Rollouts that have not ended, by phase.
    pub rollouts: BTreeMap<Phase, i64>,
    /// Applications whose newest revision is rejected.
    pub rejected: i64,
    /// Since this replica became the leader.
    pub rollbacks: u64,
}

/// One accepted cluster, as the leader sees it. The help texts of the metrics describe the fields.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterFigures {
    pub name: String,
    pub is_ready: bool,
    pub is_silent: bool,
    pub is_failed_over: bool,
    pub is_braked: bool,
    pub holds_removals: bool,
    pub failovers: u64,
    pub false_alarms: u64,
    pub stand_ins: u64,
    pub stand_ins_ready: u64,
    pub applications_waiting: u64,
    pub move_wait_ms: u64,
    pub delivery_lag_ms: u64,
    pub certificate_expiry: Timestamp,
}

const GAUGES: [PerCluster; 11] = [
    ("ready", "1 if the cluster is Ready", |cluster| cluster.is_ready.into()),
    ("silent", "1 if no replica of its agent is heard", |cluster| cluster.is_silent.into()),
    ("failed_over", "1 if other clusters stand in for it", |cluster| cluster.is_failed_over.into()),
    ("failover_braked", "1 if its failover waits for a user", |cluster| cluster.is_braked.into()),
    ("removals_braked", "1 if removals from it wait for a user", |cluster| cluster.holds_removals.into()),
    ("stand_in_replicas", "Replicas that stand in for it", |cluster| cluster.stand_ins),
    ("stand_in_replicas_ready", "Ready replicas that stand in for it", |cluster| cluster.stand_ins_ready),
    ("applications_waiting", "Applications of the lost cluster that lack a replacement", |cluster| {
        cluster.applications_waiting
    }),
    ("move_wait_seconds", "Age of the oldest move that waits to leave it", |cluster| cluster.move_wait_ms / 1000),
    ("delivery_lag_seconds", "Longest time that its agent has not confirmed a work", |cluster| {
        cluster.delivery_lag_ms / 1000
    }),
    ("certificate_expiry_timestamp_seconds", "Expiry of the certificate of its agent", |cluster| {
        cluster.certificate_expiry.seconds().unsigned_abs()
    }),
];

const COUNTERS: [PerCluster; 2] = [
    ("failovers", "Times that the cluster began to count as lost", |cluster| cluster.failovers),
    ("false_alarms", "Automatic failovers during which its pods kept running", |cluster| cluster.false_alarms),
];

impl Metrics {
    /// Notes when a certificate of the hub expires.
    pub fn set_expiry(&self, certificate: &str, not_after: Timestamp) {
        self.certificates.get_or_create(&[("certificate", certificate.to_owned())]).set(not_after.seconds());
    }

    /// This replica counts as the leader for as long as it answers these requests.
    pub fn lead(&self) -> mpsc::Receiver<Scrape> {
        let (sender, scrapes) = mpsc::channel(1);
        *self.leader.lock() = Some(sender);
        scrapes
    }

    /// All metrics in the OpenMetrics text format. `replicas` is absent with a store in memory. Fails if a value is beyond
    /// what the format can hold.
    pub async fn text(&self, replicas: Option<ReplicaFigures>) -> Result<String, fmt::Error> {
        let fleet = tokio::time::timeout(LEADER_TIMEOUT, self.fleet()).await.ok().flatten();
        let mut registry = Registry::with_prefix("hanse");
        let faults = "Placements that violated a postcondition and were discarded";
        registry.register("placement_faults", faults, self.placement_faults.clone());
        let hub = registry.sub_registry_with_prefix("hub");
        hub.register("leader", "1 if this replica leads and decides", ConstGauge::new(i64::from(fleet.is_some())));
        hub.register("certificate_expiry_timestamp_seconds", "Expiry of a certificate", self.certificates.clone());
        if let Some(ReplicaFigures { voters, answering, store_bytes }) = replicas {
            hub.register("voters", "Replicas that vote", ConstGauge::new(voters));
            hub.register("voters_reachable", "Voters that answer this replica", ConstGauge::new(answering));
            hub.register("store_size_bytes", "Size of the store on disk", ConstGauge::new(store_bytes));
        }
        if let Some(fleet) = &fleet {
            register_clusters(registry.sub_registry_with_prefix("cluster"), &fleet.clusters);
            register_rollouts(&mut registry, fleet);
        }
        let mut text = String::new();
        text::encode(&mut text, &registry).map(|()| text)
    }

    async fn fleet(&self) -> Option<FleetFigures> {
        let leader = self.leader.lock().clone()?;
        let (scrape, figures) = oneshot::channel();
        leader.send(scrape).await.ok()?;
        figures.await.ok()
    }
}

/// Without names of Applications: there are too many, and the group `hanse:monitoring` may not read them.
fn register_rollouts(registry: &mut Registry, fleet: &FleetFigures) {
    use Phase::{AwaitingApproval, Blocked, CatchingUp, Halted, Paused, Progressing, Queued};
    let rollouts = Family::<Label, Gauge>::default();
    for phase in [Queued, Progressing, AwaitingApproval, Blocked, Paused, Halted, CatchingUp] {
        rollouts
            .get_or_create(&[("phase", format!("{phase:?}"))])
            .set(fleet.rollouts.get(&phase).copied().unwrap_or(0));
    }
    registry.register("rollouts", "Rollouts that have not ended", rollouts);
    let rejected = "Applications whose newest revision is rejected";
    registry.register("revisions_rejected", rejected, ConstGauge::new(fleet.rejected));
    let rollbacks = "Times that an Application rejected a revision, by itself or on request";
    registry.register("rollbacks", rollbacks, ConstCounter::new(fleet.rollbacks));
}

/// The label is not named `cluster`: many installations of Prometheus use that for the cluster of the scraped process.
fn register_clusters(registry: &mut Registry, clusters: &[ClusterFigures]) {
    let labelled: Vec<(Label, _)> =
        clusters.iter().map(|cluster| ([("member", cluster.name.clone())], cluster)).collect();
    for (name, help, value) in GAUGES {
        let family = Family::<Label, Gauge>::default();
        for (label, cluster) in &labelled {
            family.get_or_create(label).set(value(cluster).try_into().unwrap_or(i64::MAX));
        }
        registry.register(name, help, family);
    }
    for (name, help, value) in COUNTERS {
        let family = Family::<Label, Counter>::default();
        for (label, cluster) in &labelled {
            family.get_or_create(label).inc_by(value(cluster));
        }
        registry.register(name, help, family);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_replica_reports_on_clusters_only_while_it_leads() {
        let metrics = Metrics::default();
        let mut scrapes = metrics.lead();
        let eu = ClusterFigures { name: "eu".into(), false_alarms: 2, ..ClusterFigures::default() };
        tokio::spawn(async move {
            scrapes
                .recv()
                .await
                .map(|scrape| scrape.send(FleetFigures { clusters: vec![eu], ..FleetFigures::default() }))
        });
        let text = metrics.text(None).await.expect("metrics");
        assert!(text.contains("\nhanse_hub_leader 1\n"), "{text}");
        assert!(text.contains("\nhanse_cluster_false_alarms_total{member=\"eu\"} 2\n"), "{text}");
        let text = metrics.text(None).await.expect("metrics");
        assert!(text.contains("\nhanse_hub_leader 0\n") && !text.contains("hanse_cluster"), "{text}");
    }
}
