//! One line per component and cluster: whether it is healthy, and if not, why, in the member's words.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Facts;
use crate::{
    eligibility::policies::{Policies, Spread},
    failover::waits,
    model::{
        Component, ObjectRef, Report,
        cluster::Outage,
        failover::FailoverPolicy,
        object::GroupVersionKind,
        placement::{Row, Share},
        report::{ComponentReport, Health, ObjectReport, ObjectState, is_transient},
        revision::RenderedComponent,
        run::RunState,
    },
    runs::is_over,
};

pub struct Service<'a> {
    pub component: &'a str,
    pub cluster: &'a str,
    namespace: &'a str,
    workload: Option<&'a GroupVersionKind>,
    traits: Vec<&'a str>,
    pub healthy: bool,
    /// Never empty if the service is not healthy.
    pub message: String,
    /// The cluster has not applied its newest generation completely.
    pub behind: bool,
    /// The cluster is not ready, so its last report may be outdated.
    pub unknown: bool,
    /// It is lost with its cluster, and runs elsewhere instead.
    pub replaced: bool,
    /// There is a problem that waiting alone does not solve.
    pub broken: bool,
    /// The cluster refuses the work or an object of it, and a retry does not help.
    pub stalled: bool,
}

/// The components of an Application by name, as declared, and as rendered in the revision of each cluster.
struct Components<'a> {
    declared: BTreeMap<&'a str, &'a Component>,
    rendered: BTreeMap<&'a str, BTreeMap<&'a str, &'a RenderedComponent>>,
}

/// What a cluster reported of its components and objects.
struct Lines<'a> {
    components: BTreeMap<&'a str, &'a ComponentReport>,
    objects: BTreeMap<&'a ObjectRef, &'a ObjectReport>,
}

impl<'a> Lines<'a> {
    fn of(report: Option<&'a Report>) -> Self {
        let components = report.into_iter().flat_map(|report| &report.components);
        let objects = report.into_iter().flat_map(|report| &report.objects);
        Self {
            components: components.map(|line| (line.name.as_str(), line)).collect(),
            objects: objects.map(|line| (&line.object, line)).collect(),
        }
    }
}

/// Unhealthy ones first, of those the replaced ones last; then in order of component and cluster name.
pub fn services<'a>(facts: &Facts<'a>) -> Vec<Service<'a>> {
    let declared = facts.application.spec.components.iter().map(|component| (component.name.as_str(), component));
    let mut components = Components { declared: declared.collect(), rendered: BTreeMap::new() };
    let mut services = Vec::new();
    for row in facts.placement.map(|placement| placement.rows.as_slice()).unwrap_or_default() {
        components.rendered.entry(&row.revision).or_insert_with(|| {
            let known = facts.revisions.get(row.revision.as_str()).copied();
            let rendered = known.into_iter().flat_map(|revision| revision.components.iter());
            rendered.map(|component| (component.name.as_str(), component)).collect()
        });
        let lines = Lines::of(facts.reports.get(&row.cluster).map(|report| &**report));
        for (component, share) in &row.components {
            services.push(service(facts, &components, row, component, share, &lines));
        }
    }
    services.sort_by_key(|service| (service.healthy, service.replaced, service.component, service.cluster));
    services
}

fn service<'a>(
    facts: &Facts<'a>,
    components: &Components<'a>,
    row: &'a Row,
    component: &'a str,
    share: &Share,
    lines: &Lines<'_>,
) -> Service<'a> {
    let rendered = components.rendered[row.revision.as_str()].get(component).copied();
    let declared = components.declared.get(component).copied();
    let outage = facts.clusters.get(&row.cluster).copied().unwrap_or(Some(Outage::AgentSilent));
    let mut service = Service {
        component,
        cluster: &row.cluster_name,
        namespace: &facts.application.metadata.namespace,
        workload: rendered.and_then(|rendered| Some(&rendered.manifests.first()?.object.gvk)),
        traits: declared
            .into_iter()
            .flat_map(|declared| &declared.traits)
            .map(|trait_| trait_.type_.as_str())
            .collect(),
        healthy: false,
        message: String::new(),
        behind: true,
        unknown: outage.is_some(),
        replaced: facts.is_replaced(row, component),
        broken: false,
        stalled: false,
    };
    if let Some(message) = outage.and(rendered).and_then(|rendered| completed(row, rendered)) {
        return Service { healthy: true, behind: false, unknown: false, message, ..service };
    }
    match facts.reports.get(&row.cluster) {
        None => service.message = format!("waiting for the first report of cluster {}", row.cluster_name),
        Some(report) => judge(&mut service, row, rendered, share, report, lines),
    }
    if let Some(outage) = outage {
        service.healthy = false;
        // What has no pods is healthy without a word.
        let known = if service.message.is_empty() { "healthy" } else { &service.message };
        let is_waiting = outage == Outage::AgentSilent && !service.replaced;
        let why = is_waiting.then(|| why_not_replaced(facts, row, component)).flatten();
        let waits = why.map(|why| format!("; {why}")).unwrap_or_default();
        service.message = format!("{}{waits}; last known: {known}", outage.words(&row.cluster_name));
    }
    service
}

/// The message of a component whose pods have all succeeded, here or in another cluster. No outage changes that.
fn completed(row: &Row, component: &RenderedComponent) -> Option<String> {
    let runs =
        || row.runs.iter().filter(|run| component.manifests.iter().any(|manifest| manifest.object == run.object));
    let has_succeeded = is_over(component, &row.runs) && runs().all(|run| run.state == RunState::Succeeded);
    let run = runs().next().filter(|_| has_succeeded)?;
    Some(if run.is_elsewhere() { format!("completed in {}", run.elsewhere) } else { "completed".into() })
}

/// Why a component of a silent cluster is not replaced yet, and what a user can do about it.
fn why_not_replaced(facts: &Facts<'_>, row: &Row, component: &str) -> Option<String> {
    let (placement, spec, cluster) = (facts.placement?, &facts.application.spec, &row.cluster_name);
    let policy = FailoverPolicy::of(&spec.policies).or(facts.failover_defaults);
    let policies = Policies::read(&spec.policies).unwrap_or_default();
    let waits = waits((&policy, &policies), &facts.revision?.1.components, &placement.failover, &row.cluster);
    if let Some(wait) = waits.get(component) {
        return Some(format!(
            "{component} waits for this cluster, because {}",
            wait.words(&placement.application, cluster)
        ));
    }
    if !placement.failover.queued.is_empty() {
        return Some("more stand-ins start when those before them are ready".into());
    }
    let spread = policies.spread(component).1;
    let is_part = spread == Spread::Divided && row.components.get(component)?.replicas > Some(0);
    let has_begun = placement.unplaced.contains_key(component)
        || placement.stand_ins.iter().any(|known| known.lost == row.cluster && known.component == component);
    let is_ahead = (is_part || spread == Spread::Single) && !has_begun && spec.other_scheduler().is_none();
    let countdown = facts.countdowns.get(&row.cluster).filter(|_| is_ahead)?;
    Some(format!("{component} {}", countdown.words(&policy, !is_part, &placement.application, cluster)))
}

fn judge(
    service: &mut Service<'_>,
    row: &Row,
    rendered: Option<&RenderedComponent>,
    share: &Share,
    report: &Report,
    lines: &Lines<'_>,
) {
    if let Some(refused) = &report.refused {
        service.broken = true;
        service.stalled = !is_transient(&refused.reason);
        service.message = named(&refused.reason, &refused.message);
        return;
    }
    if report.generation != row.generation {
        service.message = format!(
            "generation {} is on its way to cluster {}, which has generation {}",
            row.generation, row.cluster_name, report.generation
        );
        return;
    }
    let reported = lines.components.get(service.component).copied();
    let manifests = rendered.map(|rendered| rendered.manifests.as_slice()).unwrap_or_default();
    let objects: Vec<&ObjectReport> =
        manifests.iter().filter_map(|manifest| lines.objects.get(&manifest.object).copied()).collect();
    let pending = objects.iter().any(|object| object.state == ObjectState::Pending);
    // Problems that a retry does not solve come first.
    let refused = objects.iter().filter(|object| object.state == ObjectState::Refused);
    let refused = refused.min_by_key(|object| is_transient(&object.reason));
    service.behind = reported.is_none() || pending || refused.is_some() || (!report.applied && objects.is_empty());
    service.healthy = !service.behind && reported.is_some_and(|reported| reported.healthy);
    service.broken = refused.is_some() || objects.iter().any(|object| object.health == Health::Unhealthy);
    service.stalled = refused.is_some_and(|object| !is_transient(&object.reason));
    service.message = match refused {
        Some(object) => format!("{}: {}", object.object, named(&object.reason, &object.message)),
        None => words(reported, share, &objects),
    };
    if service.message.is_empty() && !service.healthy {
        let waiting = objects.iter().find(|object| object.state == ObjectState::Pending);
        service.message = waiting.map_or_else(
            || "its health is not known yet".into(),
            |object| format!("{} is being applied", object.object),
        );
    }
}

fn named(reason: &str, message: &str) -> String {
    match (reason, message) {
        ("", "") => "refused without a reason".into(),
        ("", message) => message.to_owned(),
        (reason, "") => reason.to_owned(),
        (reason, message) => format!("{reason}: {message}"),
    }
}

fn words(reported: Option<&ComponentReport>, share: &Share, objects: &[&ObjectReport]) -> String {
    let Some(reported) = reported else { return String::new() };
    // KubeVela's own words for a workload that counts its replicas.
    let decided = share.replicas.filter(|_| !reported.scaled);
    // A Job that has ended has no replicas to count: `completed` says more than `Ready:0/0`.
    let counted = reported.replicas.filter(|replicas| share.replicas.is_some() || replicas.desired > 0);
    let ready = counted.map(|replicas| format!("Ready:{}/{}", replicas.ready, decided.unwrap_or(replicas.desired)));
    let said = |object: &&&ObjectReport| !object.reason.is_empty() || !object.message.is_empty();
    let detail = match reported.message.is_empty() {
        false => Some(reported.message.clone()),
        true => objects.iter().find(said).map(|object| named(&object.reason, &object.message)),
    };
    match (ready, detail.filter(|_| !reported.healthy)) {
        (Some(ready), Some(detail)) if detail.split([',', ';']).next() == Some(&ready) => detail,
        (Some(ready), Some(detail)) => format!("{ready}; {detail}"),
        (Some(words), None) | (None, Some(words)) => words,
        (None, None) => reported.message.clone(),
    }
}

impl Service<'_> {
    pub fn json(&self) -> Value {
        let traits = self.traits.iter().map(|type_| json!({"type": type_, "healthy": !self.behind}));
        let mut service = json!({
            "name": self.component,
            "namespace": self.namespace,
            "cluster": self.cluster,
            "healthy": self.healthy,
            "workloadHealthy": self.healthy,
            "message": self.message,
        });
        service["traits"] = traits.collect();
        if let Some(workload) = self.workload {
            service["workloadDefinition"] = json!({"apiVersion": workload.api_version(), "kind": workload.kind});
        }
        service
    }
}
