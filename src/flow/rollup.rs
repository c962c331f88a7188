//! Rollup: what was decided and what was reported → `status` of the Application, in OAM's shape.
//!
//! Owns: the phase, the conditions and the wording of a status. Must never: treat unknown as healthy or as gone, or
//! change a byte if no fact changed (rule 13).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::Deserialize;
use serde_json::{Value, json};

use self::service::Service;
use crate::{
    eligibility::policies::{Policies, Spread},
    failover::{command, countdown::Countdown, fence, may_run_twice},
    kinds::oam,
    model::{
        Application, Conditions, FieldError, Now, ObjectName, Placement, Report, Uid,
        cluster::{AWAITING_CONFIRMATION, FAILED_OVER, Outage},
        condition::{Condition, Truth},
        failover::FailoverPolicy,
        placement::{Claim, Hold, Row, Share, StandIn, Staying, Victim, by_reason},
        report::{ObjectReport, ObjectState, WAITS_FOR_REPLACEMENT},
        revision::{RenderedComponent, Revision},
        rollout::is_paused,
        survival::{Risk, SURVIVAL_AT_RISK},
        text::counted,
    },
    pause,
    rollout::{self, Notice},
};

mod endpoints;
mod service;
#[cfg(test)]
mod tests;

/// Services listed in a status; the Work views hold all.
pub const SERVICES_MAX: usize = 500;
/// Applied resources, placement rows and refusals listed in a status, each.
pub const LISTED_MAX: usize = 500;
/// Reason of the conditions, and of the event, if no replicas are placed.
const UNPLACED: &str = "Unplaced";
/// Reason of the conditions, and of the event, if the policies of a component select no cluster.
pub const NO_CLUSTER_SELECTED: &str = "NoClusterSelected";
/// Reason if some replicas are placed, and the others wait for room.
pub const PARTLY_PLACED: &str = "PartlyPlaced";
/// Reason if all replicas run, but some of an older revision.
pub const PARTLY_UPDATED: &str = "PartlyUpdated";
/// Reason of the condition, and of the event, if something stays until its replacement is healthy.
pub const WAITING_FOR_REPLACEMENT: &str = WAITS_FOR_REPLACEMENT;
/// Reason of the condition, and of the event, that say what `mode: Observe` would have done.
pub const WOULD_FAIL_OVER: &str = "WouldFailOver";
/// Reason of the conditions, and of the event, if a fenced component waits until its old copy has stopped.
pub const WAITING_FOR_FENCE: &str = "WaitingForFence";
/// Objects that a status names because their removal takes time.
const LINGERING_MAX: usize = 5;
/// Terms spelled out in a sum.
pub(crate) const TERMS_MAX: usize = 20;

#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    pub application: &'a Application,
    /// The stored Application has an edit that is held back; `application` has the spec of the newest revision.
    pub has_held_edit: bool,
    /// The stored `status`, for the transition times of its conditions.
    pub previous: &'a Value,
    /// The newest revision, and its name.
    pub revision: Option<(&'a str, &'a Revision)>,
    /// By name: the revisions that clusters run.
    pub revisions: &'a BTreeMap<&'a str, &'a Revision>,
    pub placement: Option<&'a Placement>,
    pub reports: &'a BTreeMap<Uid, Arc<Report>>,
    /// Why a cluster is not ready; `None` if it is. A cluster that is not listed no longer exists.
    pub clusters: &'a BTreeMap<Uid, Option<Outage>>,
    /// For the clusters of the placement that are not ready.
    pub countdowns: &'a BTreeMap<Uid, Countdown>,
    /// Why the newest spec could not be rendered; empty if it was.
    pub faults: &'a [FieldError],
    /// Why the placement was decided without the answer of a plug-in.
    pub plugin: Option<&'a str>,
    /// The priority class that the Application names, if it does not exist.
    pub class: Option<&'a str>,
    /// Names of clusters whose removals wait for a user's confirmation.
    pub held: &'a BTreeSet<String>,
    /// What the last survival check means for the condition [`SURVIVAL_AT_RISK`].
    pub risk: &'a Risk,
    /// `spec.failover` of the FleetPolicy.
    pub failover_defaults: &'a FailoverPolicy,
}

impl Facts<'_> {
    fn is_heard(&self, cluster: &Uid) -> bool {
        self.clusters.get(cluster) == Some(&None)
    }

    /// A component of the newest revision.
    fn component(&self, name: &str) -> Option<&RenderedComponent> {
        self.revision?.1.components.iter().find(|known| known.name == name)
    }

    /// Whether what a silent cluster runs of a component runs elsewhere instead.
    fn is_replaced(&self, row: &Row, component: &str) -> bool {
        let Some(placement) = self.placement.filter(|placement| !placement.stand_ins.is_empty()) else { return false };
        let known = self.component(component);
        let wanted = known.and_then(|known| known.replicas.as_ref()).map_or(1, |replicas| replicas.count);
        // A component without pods, such as a ConfigMap, goes along with the stand-ins of others.
        let goes_along = |stand_in: &StandIn| {
            stand_in.lost == row.cluster
                && known.is_some_and(|known| known.demand.is_none() && may_run_twice(known))
                && self.is_heard(&stand_in.cluster)
                && placement.counts(component).contains_key(&stand_in.cluster)
        };
        !self.is_heard(&row.cluster)
            && (placement.is_replaced(row, component, wanted, |cluster| self.is_heard(cluster))
                || placement.stand_ins.iter().any(goes_along))
    }
}

/// The whole of `status`; equal facts give equal bytes.
pub fn status(now: Now, facts: &Facts<'_>) -> Value {
    let services = service::services(facts);
    let progress = Progress::of(facts, &services);
    let shown: Vec<Value> = services.iter().take(SERVICES_MAX).map(Service::json).collect();
    let mut status = json!({
        "status": progress.phase(),
        "observedGeneration": facts.application.metadata.generation,
        "conditions": conditions(now, facts, &progress),
        "serviceCounts": {"total": progress.services, "healthy": progress.healthy},
    });
    // `json!` would copy the lists.
    status["services"] = shown.into();
    status["appliedResources"] = applied_resources(facts).into();
    if let Some((name, revision)) = facts.revision {
        status["latestRevision"] =
            json!({"name": name, "revision": revision.number, "revisionHash": revision.spec_digest.short()});
    }
    if let Some(placement) = facts.placement {
        status["placement"] = placement_json(facts, placement);
    }
    if let Some(rollout) = facts.placement.and_then(rollout::status) {
        status["rollout"] = json!(rollout);
    }
    let endpoints = endpoints::endpoints(facts);
    if !endpoints.is_empty() {
        status["endpoints"] = endpoints.into();
    }
    status
}

/// The progress of the Application, counted once for phase and conditions.
struct Progress<'a> {
    facts: &'a Facts<'a>,
    services: usize,
    healthy: usize,
    /// Services whose cluster has not done what the newest generation says.
    behind: usize,
    /// Services of clusters whose agents do not respond.
    unknown: usize,
    /// The most severe problem, in words: a service that fails comes before one that is in progress.
    trouble: Option<String>,
    broken: bool,
    /// What a cluster refuses, if trying again does not help.
    stalled: Option<String>,
    /// Services that are behind and not stalled.
    applying: usize,
    removing: Vec<&'a str>,
    /// Clusters where removals wait because not everything before them is applied.
    delayed: Vec<&'a str>,
    /// Why the newest revision does not run everywhere.
    rollout: Option<Notice>,
}

impl<'a> Progress<'a> {
    fn of(facts: &'a Facts<'a>, services: &[Service<'_>]) -> Self {
        let rows = facts.placement.map(|placement| placement.rows.as_slice()).unwrap_or_default();
        let delayed = |row: &&Row| {
            let report = facts.reports.get(&row.cluster).filter(|report| report.generation == row.generation);
            !row.removals.is_empty() && report.is_some_and(|report| !report.applied)
        };
        let words =
            |service: &Service<'_>| format!("{} in {}: {}", service.component, service.cluster, service.message);
        let services: Vec<&Service<'_>> = services.iter().filter(|service| !service.replaced).collect();
        let unhealthy = services.iter().filter(|service| !service.healthy);
        let worst = unhealthy.min_by_key(|service| (!service.stalled, !service.broken, service.unknown));
        let stalled = services.iter().find(|service| service.stalled && !service.unknown);
        Self {
            facts,
            rollout: facts.placement.and_then(|placement| rollout::summary(placement, facts.reports)),
            services: services.len(),
            healthy: services.iter().filter(|service| service.healthy).count(),
            behind: services.iter().filter(|service| service.behind).count(),
            unknown: services.iter().filter(|service| service.unknown).count(),
            trouble: worst.map(|service| words(service)),
            broken: services.iter().any(|service| service.broken),
            stalled: stalled.map(|service| words(service)),
            applying: services.iter().filter(|service| service.behind && !service.stalled).count(),
            removing: rows.iter().filter(|row| !row.removals.is_empty()).map(|row| row.cluster_name.as_str()).collect(),
            delayed: rows.iter().filter(delayed).map(|row| row.cluster_name.as_str()).collect(),
        }
    }

    fn deleting(&self) -> bool {
        self.facts.application.metadata.deletion_timestamp.is_some()
    }

    fn unplaced(&self) -> Option<String> {
        let unplaced = &self.facts.placement?.unplaced;
        let sentences: Vec<_> = unplaced.iter().map(|(component, what)| format!("{component}: {what}")).collect();
        (!sentences.is_empty()).then(|| sentences.join("; "))
    }

    fn failed_rollout(&self) -> Option<&Notice> {
        self.rollout.as_ref().filter(|notice| notice.is_warning)
    }

    fn fence(&self) -> Option<String> {
        fence::waiting(self.facts.placement?, self.facts.clusters)
    }

    /// The reason for what is not placed.
    fn why_unplaced(&self) -> &'static str {
        let Some(placement) = self.facts.placement else { return UNPLACED };
        let reasons: BTreeSet<&str> = placement.unplaced.keys().map(|name| why_unplaced(placement, name)).collect();
        let first = [NO_CLUSTER_SELECTED, UNPLACED, PARTLY_PLACED, PARTLY_UPDATED];
        first.into_iter().find(|reason| reasons.contains(reason)).unwrap_or(UNPLACED)
    }

    /// KubeVela's words.
    fn phase(&self) -> &'static str {
        match () {
            () if self.deleting() => "deleting",
            () if !self.facts.faults.is_empty() => "rendering",
            () if self.facts.placement.is_none() => "starting",
            () if self.failed_rollout().is_some() => "workflowFailed",
            () if self.broken || self.unknown > 0 => "unhealthy",
            () if self.unplaced().is_some() || self.behind > 0 || self.healthy < self.services => "runningWorkflow",
            () if self.fence().is_some() || self.rollout.is_some() => "runningWorkflow",
            () => "running",
        }
    }

    fn ready(&self) -> (Truth, &'static str, String) {
        let counted = format!("{} of {} services are healthy", self.healthy, self.services);
        let told = || self.trouble.clone().map_or_else(|| counted.clone(), |trouble| format!("{counted}; {trouble}"));
        if self.deleting() {
            return (Truth::False, "Deleting", self.waiting());
        }
        if !self.facts.faults.is_empty() {
            return (Truth::False, "RenderFailed", join(self.facts.faults));
        }
        if let Some(notice) = self.rollout.as_ref().filter(|notice| notice.is_warning || self.unplaced().is_none()) {
            return (Truth::False, notice.reason, notice.message.clone());
        }
        if let Some(unplaced) = self.unplaced() {
            return (Truth::False, self.why_unplaced(), unplaced);
        }
        if let Some(words) = self.fence() {
            return (Truth::False, WAITING_FOR_FENCE, words);
        }
        match self.facts.placement {
            None => (Truth::False, "Starting", "waiting for the first placement decision".into()),
            Some(_) if self.broken => (Truth::False, "Unhealthy", told()),
            Some(_) if self.healthy + self.unknown < self.services => (Truth::False, "Progressing", told()),
            Some(_) if self.unknown > 0 => (Truth::Unknown, "ClusterSilent", told()),
            Some(_) => (Truth::True, "Available", counted),
        }
    }

    /// What stays until its replacement is healthy.
    fn waiting_for_replacement(&self) -> Option<String> {
        let placement = self.facts.placement?;
        let old = staying(placement).into_iter().take(TERMS_MAX);
        let words: Vec<String> = old.chain(self.leaving(placement)).collect();
        (!words.is_empty()).then(|| words.join("; "))
    }

    /// Replicas that stay where they are until their replacements are healthy.
    fn leaving(&self, placement: &Placement) -> Option<String> {
        let hold = placement.holds.first()?;
        let (from, to) = (name_of(placement, &hold.cluster), name_of(placement, &hold.waits_for));
        let what = hold.replicas.map_or_else(|| hold.component.clone(), |count| replicas_of(count, &hold.component));
        let stay = match hold.replicas {
            _ if hold.until.is_some() => format!("{} is healthy in {to}", hold.component),
            None | Some(1) if hold.waits_for == hold.cluster => format!("{what} stays in {from} until it is ready"),
            Some(_) if hold.waits_for == hold.cluster => format!("{what} stay in {from} until it is ready"),
            None | Some(1) => format!("{what} stays in {from} until its replacement in {to} is healthy"),
            Some(_) => format!("{what} stay in {from} until their replacements in {to} are healthy"),
        };
        let more = match placement.holds.len() - 1 {
            0 => String::new(),
            1 => "; and 1 more part waits".into(),
            more => format!("; and {more} more parts wait"),
        };
        let obstacle = obstacle(placement, self.facts.reports, self.facts.clusters, hold);
        let obstacle = obstacle.map(|why| format!(", {why}")).unwrap_or_default();
        Some(format!("{stay}{obstacle}{more}"))
    }

    fn waiting(&self) -> String {
        let orphans = self.deleting() && oam::orphans(&self.facts.application.metadata.finalizers);
        let mut words = match self.removing.as_slice() {
            [] if orphans => "the workloads keep running, and no cluster manages them any more".to_owned(),
            [] => "nothing is left to remove".to_owned(),
            names if orphans => {
                format!("the workloads stay; waiting for {} to confirm that it manages them no more", first_of(names))
            }
            names => {
                let waiting = format!("waiting for {} to confirm the removals", first_of(names));
                [waiting].into_iter().chain(self.lingering()).collect::<Vec<_>>().join("; ")
            }
        };
        words.push_str(&self.foreign_finalizers());
        words
    }

    /// Finalizers that the hub cannot remove, and that the deletion waits for.
    fn foreign_finalizers(&self) -> String {
        let finalizers = self.facts.application.metadata.finalizers.iter().map(String::as_str);
        let foreign: Vec<_> = finalizers.filter(|finalizer| !oam::is_own_finalizer(finalizer)).collect();
        match foreign.is_empty() || !self.deleting() {
            true => String::new(),
            false => format!(
                "; the deletion also waits for other controllers to take off their finalizers: {}",
                foreign.join(", ")
            ),
        }
    }

    /// Objects whose removal takes time, each with its reason.
    fn lingering(&self) -> Vec<String> {
        let rows = self.facts.placement.map(|placement| placement.rows.as_slice()).unwrap_or_default();
        let in_cluster = |row: &'a Row| {
            let objects = lingering(row, self.facts.reports.get(&row.cluster).map(Arc::as_ref));
            objects.map(|object| format!("{} in {}: {}", object.object, row.cluster_name, object.message))
        };
        let mut lingering = rows.iter().flat_map(in_cluster);
        let mut words: Vec<String> = lingering.by_ref().take(LINGERING_MAX).collect();
        match lingering.count() {
            0 => {}
            more => words.push(format!("and {more} more objects")),
        }
        words
    }

    /// An agent applies first and removes last, so an object stays until the one that replaces it is applied.
    fn delay(&self) -> String {
        match self.delayed.as_slice() {
            [] => String::new(),
            names => format!("; removals wait for it in {}", first_of(names)),
        }
    }

    fn behind(&self) -> String {
        let services = if self.behind == 1 { "1 service is".into() } else { format!("{} services are", self.behind) };
        format!("{services} not applied yet{}", self.delay())
    }

    fn reconciling(&self) -> (Truth, &'static str, String) {
        if self.deleting() {
            return (Truth::True, "Deleting", self.waiting());
        }
        if let Some(words) = self.fence() {
            return (Truth::True, WAITING_FOR_FENCE, words);
        }
        if let Some(Notice { is_warning, reason, message }) = &self.rollout {
            return ((!is_warning).into(), reason, message.clone());
        }
        // Removals that wait for a stalled service get no further either.
        let removing = self.removing.len() > if self.stalled.is_some() { self.delayed.len() } else { 0 };
        match () {
            () if self.applying > 0 => (Truth::True, "Applying", self.behind()),
            () if removing => (Truth::True, "Removing", self.waiting()),
            // Tools that follow kstatus look at Stalled only where this is False.
            () if self.stalled.is_some() => (Truth::False, "Stalled", self.behind()),
            () if self.waiting_for_replacement().is_some() => {
                (Truth::True, WAITING_FOR_REPLACEMENT, self.waiting_for_replacement().unwrap_or_default())
            }
            () if self.healthy + self.unknown < self.services && !self.broken => {
                (Truth::True, "Progressing", self.trouble.clone().unwrap_or_default())
            }
            () => (Truth::False, "Settled", String::new()),
        }
    }

    fn stalled(&self) -> (Truth, &'static str, String) {
        if let Some(notice) = self.failed_rollout().filter(|_| !self.deleting() && self.facts.faults.is_empty()) {
            return (Truth::True, notice.reason, notice.message.clone());
        }
        match (self.facts.faults.is_empty(), self.unplaced(), &self.stalled) {
            _ if self.deleting() => (Truth::False, "NotStalled", String::new()),
            (false, ..) => (Truth::True, "RenderFailed", join(self.facts.faults)),
            (true, Some(unplaced), _) => (Truth::True, self.why_unplaced(), unplaced),
            (true, None, Some(refused)) => (Truth::True, "ApplyFailed", refused.clone()),
            (true, None, None) => (Truth::False, "NotStalled", String::new()),
        }
    }
}

fn conditions(now: Now, facts: &Facts<'_>, progress: &Progress<'_>) -> Conditions {
    let mut conditions = Conditions::deserialize(&facts.previous["conditions"]).unwrap_or_default();
    let mut set = |type_: &str, (status, reason, message): (Truth, &str, String)| {
        conditions.set(Condition {
            type_: type_.to_owned(),
            status,
            reason: reason.to_owned(),
            message,
            last_transition_time: now.wall,
            observed_generation: Some(facts.application.metadata.generation),
        });
    };
    let rendered = facts.faults.is_empty();
    let revision = facts.revision.map(|(name, _)| name.to_owned());
    set("Parsed", (Truth::True, "Available", String::new()));
    set(
        "Render",
        match rendered {
            true => (Truth::True, "Available", String::new()),
            false => (Truth::False, "RenderFailed", join(facts.faults)),
        },
    );
    set(
        "Revision",
        match &revision {
            Some(name) => (Truth::True, "Available", name.clone()),
            None => (Truth::False, "NoRevision", String::new()),
        },
    );
    set(
        "Placed",
        match (facts.placement, progress.unplaced()) {
            (None, _) => (Truth::False, "NotDecided", String::new()),
            (Some(_), Some(unplaced)) => (Truth::False, progress.why_unplaced(), unplaced),
            (Some(placement), None) => (Truth::True, "Placed", sum(facts, placement)),
        },
    );
    set("Ready", progress.ready());
    set("Reconciling", progress.reconciling());
    set("Stalled", progress.stalled());
    let is_paused = is_paused(&facts.application.metadata);
    if is_paused {
        set(oam::PAUSED, (Truth::True, "PauseLabel", pause::words()));
    }
    if facts.has_held_edit {
        let reason = if is_paused { "Paused" } else { "SameVersion" };
        set(oam::PUBLISHED, (Truth::False, reason, format!("an edit {}", oam::not_published(is_paused))));
    }
    if let Some(why) = facts.plugin {
        set("PluginFailed", (Truth::True, "NoAnswer", why.to_owned()));
    }
    if let Some(class) = facts.class {
        let what = format!("priority class {class:?} does not exist: the Application has no priority until it does");
        set("PriorityClassMissing", (Truth::True, "NotFound", what));
    }
    let making_room = facts.placement.and_then(making_room);
    if let Some(words) = &making_room {
        set("Preempting", (Truth::True, "MakingRoom", words.clone()));
    }
    let standing_in = |placement| standing_in(placement, |cluster| facts.is_heard(cluster));
    let standing_in = facts.placement.map(standing_in).unwrap_or_default();
    let observed = facts.placement.map(|placement| placement.failover.observed.join("; ")).unwrap_or_default();
    if !standing_in.is_empty() {
        let kept = facts.placement.filter(|placement| placement.failover.needs_failback);
        let advice = kept.map(|placement| format!("to return: {}", command("failback", &placement.application)));
        let mut stand_ins = facts.placement.into_iter().flat_map(|placement| &placement.stand_ins);
        let is_back = stand_ins.all(|stand_in| facts.is_heard(&stand_in.lost));
        let advice = advice.or(is_back.then(|| "the cluster is back, and has to stay healthy for some time".into()));
        let words: Vec<String> = standing_in.iter().take(TERMS_MAX).cloned().chain(advice).collect();
        set(FAILED_OVER, (Truth::True, if is_back { "ClusterReturning" } else { "ClusterLost" }, words.join("; ")));
    } else if !observed.is_empty() {
        set(FAILED_OVER, (Truth::False, WOULD_FAIL_OVER, observed.clone()));
    }
    let preempted = facts.placement.filter(|placement| !placement.preempted.is_empty());
    if let Some(placement) = preempted {
        let words: Vec<_> = placement.preempted.iter().map(|(name, words)| format!("{name}: {words}")).collect();
        set("Preempted", (Truth::True, "LowerPriority", words.join("; ")));
    }
    if !facts.held.is_empty() {
        // Only the Cluster names the other Applications: they may be of other namespaces.
        let clusters: Vec<&str> = facts.held.iter().map(String::as_str).collect();
        set(AWAITING_CONFIRMATION, (Truth::True, "TooManyRemovals", awaiting_confirmation(&clusters)));
    }
    if let Risk::Found { reason, message } = facts.risk {
        set(SURVIVAL_AT_RISK, (Truth::True, reason, message.clone()));
    }
    // Some conditions exist only while they are true.
    conditions.0.retain(|condition| match condition.type_.as_str() {
        SURVIVAL_AT_RISK => *facts.risk != Risk::Absent,
        oam::PAUSED => is_paused,
        oam::PUBLISHED => facts.has_held_edit,
        "PluginFailed" => facts.plugin.is_some(),
        "PriorityClassMissing" => facts.class.is_some(),
        AWAITING_CONFIRMATION => !facts.held.is_empty(),
        "Preempting" => making_room.is_some(),
        FAILED_OVER => !standing_in.is_empty() || !observed.is_empty(),
        "Preempted" => preempted.is_some(),
        _ => true,
    });
    conditions
}

/// That removals from these clusters wait for a user's confirmation, and where the command for it is. A confirmation is for
/// the removals of all Applications together, which only the Cluster lists.
pub fn awaiting_confirmation(clusters: &[&str]) -> String {
    let shown = if let [only] = clusters { format!("cluster {only}") } else { "clusters".to_owned() };
    format!(
        "removal from {} waits for a confirmation: `kubectl get {shown} -o wide` shows the command",
        first_of(clusters)
    )
}

/// `old component web stays until webshop is healthy`.
pub fn staying(placement: &Placement) -> BTreeSet<String> {
    let all = placement.rows.iter().flat_map(|row| &row.staying);
    all.map(|(name, known)| format!("old component {name} stays {}", until(known))).collect()
}

/// `3 replicas of web run in ap, us in place of eu`: what runs elsewhere because a cluster is lost, or was lost a
/// short time ago.
pub fn standing_in(placement: &Placement, is_heard: impl Fn(&Uid) -> bool) -> BTreeSet<String> {
    let serving = placement.stand_ins.iter().filter(|stand_in| is_heard(&stand_in.cluster));
    in_place_of(serving, ["runs", "run"], |cluster| name_of(placement, cluster))
}

/// One sentence for each lost cluster and component, with the verb for one replica or the one for several.
pub(crate) fn in_place_of<'a>(
    stand_ins: impl Iterator<Item = &'a StandIn>,
    [one, several]: [&str; 2],
    name: impl Fn(&'a Uid) -> &'a str,
) -> BTreeSet<String> {
    let mut known: BTreeMap<(&Uid, &str), (u32, Vec<&str>)> = BTreeMap::new();
    for StandIn { lost, cluster, component, replicas } in stand_ins {
        let (sum, clusters) = known.entry((lost, component)).or_default();
        *sum = sum.saturating_add(*replicas);
        clusters.push(name(cluster));
    }
    let words = |((lost, component), (replicas, clusters)): ((&'a Uid, &str), (u32, Vec<&str>))| {
        let verb = if replicas == 1 { one } else { several };
        let (from, to) = (name(lost), first_of(&clusters));
        format!("{} {verb} in {to} in place of {from}", replicas_of(replicas, component))
    };
    known.into_iter().map(words).collect()
}

/// `until webshop is healthy`.
pub fn until(staying: &Staying) -> String {
    let until: Vec<&str> = staying.until.iter().map(String::as_str).collect();
    let verb = if until.len() == 1 { "is" } else { "are" };
    format!("until {} {verb} healthy", first_of(&until))
}

/// `2 replicas of default/batch leave eu`: what makes room for what is missing.
pub fn making_room(placement: &Placement) -> Option<String> {
    let leaves = |claim: &Claim, victim: &Victim| match victim.replicas {
        Some(_) => {
            let verb = if victim.leaves() == 1 { "leaves" } else { "leave" };
            format!("{} {verb} {}", replicas_of(victim.leaves(), &victim.application), claim.cluster_name)
        }
        None => format!("{} of {} leaves {}", victim.component, victim.application, claim.cluster_name),
    };
    let each = |claim| move |victim| leaves(claim, victim);
    let mut all = placement.claims.iter().flat_map(|claim| claim.victims.iter().map(each(claim)));
    let words: Vec<String> = all.by_ref().take(TERMS_MAX).collect();
    let more = all.count();
    match (words.is_empty(), more) {
        (true, _) => None,
        (false, 0) => Some(words.join(", ")),
        (false, more) => Some(format!("{}, and {more} more", words.join(", "))),
    }
}

fn claims(placement: &Placement) -> Vec<Value> {
    let victim = |victim: &Victim| {
        let ObjectName { namespace, name } = &victim.application;
        let mut told = json!({"namespace": namespace, "application": name, "component": victim.component});
        if let Some((had, keeps)) = victim.replicas {
            (told["replicas"], told["keeps"]) = (had.into(), keeps.into());
        }
        told
    };
    let claim = |claim: &Claim| json!({"cluster": claim.cluster_name, "victims": claim.victims.iter().map(victim).collect::<Vec<_>>()});
    placement.claims.iter().take(LISTED_MAX).map(claim).collect()
}

fn placement_json(facts: &Facts<'_>, placement: &Placement) -> Value {
    let line = |row: &Row, component: &str, share: &Share| {
        let mut line = json!({"cluster": row.cluster_name, "component": component, "reason": share.reason});
        if let Some(replicas) = share.replicas {
            line["replicas"] = replicas.into();
        }
        if row.revision != placement.revision {
            line["revision"] = row.revision.clone().into();
        }
        line
    };
    let rows = placement.rows.iter().flat_map(|row| row.components.iter().map(move |(name, share)| (row, name, share)));
    let rows: Vec<Value> = rows.take(LISTED_MAX).map(|(row, name, share)| line(row, name, share)).collect();
    let listed = &placement.refusals[..placement.refusals.len().min(LISTED_MAX)];
    let refusals = by_reason(listed).into_iter().map(|((component, why), refusals)| {
        let clusters: Vec<&str> = refusals.iter().map(|refusal| refusal.cluster_name.as_str()).collect();
        json!({"clusters": clusters, "component": component, "reason": why.reason(), "message": why.to_string()})
    });
    let mut told = json!({
        "decision": placement.decision,
        "sum": sum(facts, placement),
        "unplaced": placement.unplaced,
    });
    told["rows"] = rows.into();
    told["refusals"] = refusals.collect();
    if !placement.holds.is_empty() {
        told["holds"] = holds(placement).into();
    }
    if !placement.stand_ins.is_empty() {
        told["standIns"] = stand_ins(placement).into();
    }
    if !placement.failover.answers.is_empty() {
        told["answers"] = json!(placement.failover.answers);
    }
    if !placement.claims.is_empty() {
        told["claims"] = claims(placement).into();
    }
    if !placement.rebalanced.is_empty() {
        told["rebalanced"] = placement.rebalanced.clone().into();
    }
    told
}

/// The reason why a component is not placed as requested.
pub fn why_unplaced(placement: &Placement, component: &str) -> &'static str {
    let is_behind = || placement.outdated().any(|row| row.components.contains_key(component));
    match () {
        () if placement.unselected.contains(component) => NO_CLUSTER_SELECTED,
        () if placement.missing.contains_key(component) => PARTLY_PLACED,
        () if is_behind() => PARTLY_UPDATED,
        () => UNPLACED,
    }
}

/// Objects of a cluster whose removal takes time, each with its reason.
pub fn lingering<'a>(row: &Row, report: Option<&'a Report>) -> impl Iterator<Item = &'a ObjectReport> {
    let report = report.filter(|report| report.generation == row.generation);
    let objects = report.into_iter().flat_map(|report| &report.objects);
    objects.filter(|object| object.state == ObjectState::Removing && !object.reason.is_empty())
}

/// Why a replacement is not healthy, in the member's words, and how long it has been waited for; or why nothing is heard of
/// it; or until when the old part stays although it is healthy.
pub fn obstacle(
    placement: &Placement,
    reports: &BTreeMap<Uid, Arc<Report>>,
    clusters: &BTreeMap<Uid, Option<Outage>>,
    hold: &Hold,
) -> Option<String> {
    if let Some(until) = hold.until {
        let cluster = name_of(placement, &hold.cluster);
        return Some(format!("kept in {cluster} until {until} so that traffic can follow"));
    }
    if let Some(outage) = clusters.get(&hold.waits_for).copied().flatten() {
        return Some(format!("because {}", outage.words(name_of(placement, &hold.waits_for))));
    }
    let row = placement.rows.iter().find(|row| row.cluster == hold.waits_for)?;
    let report = reports.get(&hold.waits_for).filter(|report| report.generation == row.generation)?;
    let line = report.components.iter().find(|line| line.name == hold.component && !line.healthy)?;
    (!line.message.is_empty())
        .then(|| format!("waiting for {} since {}: {}", row.cluster_name, hold.since, line.message))
}

fn holds(placement: &Placement) -> Vec<Value> {
    let line = |hold: &Hold| {
        let mut line = json!({
            "component": hold.component,
            "cluster": name_of(placement, &hold.cluster),
            "waitsFor": name_of(placement, &hold.waits_for),
        });
        if let Some(replicas) = hold.replicas {
            line["replicas"] = replicas.into();
        }
        line
    };
    placement.holds.iter().take(LISTED_MAX).map(line).collect()
}

fn stand_ins(placement: &Placement) -> Vec<Value> {
    let line = |known: &StandIn| {
        let (cluster, lost) = (name_of(placement, &known.cluster), name_of(placement, &known.lost));
        json!({"component": known.component, "cluster": cluster, "lost": lost, "replicas": known.replicas})
    };
    placement.stand_ins.iter().take(LISTED_MAX).map(line).collect()
}

/// The name of a cluster that has a row or a fence.
pub fn name_of<'p>(placement: &'p Placement, cluster: &'p Uid) -> &'p str {
    let row = placement.rows.iter().find(|row| row.cluster == *cluster);
    row.map(|row| &row.cluster_name).or(placement.failover.names.get(cluster)).map_or(cluster.as_str(), String::as_str)
}

/// `30 = 12 + 10 + 8`, or `80 wanted: 43 = 12 + 15 + 16, 37 wait`; several components are told apart by name, `api 2 = 2; web 9
/// = 3 + 4 + 2`. Old components come last: `old web 2 = 2 until webshop is healthy`. An Application without replicas to count,
/// such as a Job, has copies: `3 copies`. Replicas in a lost cluster are part of the sum: `7 = 2 + 5, with 2 stand-ins`.
fn sum(facts: &Facts<'_>, placement: &Placement) -> String {
    let names: Vec<&str> = facts.application.spec.components.iter().map(|component| component.name.as_str()).collect();
    let mut sums = Vec::new();
    for name in &names {
        let terms: Vec<u32> = placement.rows.iter().filter_map(|row| placement.staying(row, name)?).collect();
        if terms.is_empty() {
            continue;
        }
        let label = if names.len() > 1 { format!("{name} ") } else { String::new() };
        let is_ending = |known: &StandIn| placement.holds_in(&known.cluster).any(|hold| hold.component == *name);
        let stand_ins = placement.stand_ins.iter().filter(|known| known.component == *name && !is_ending(known));
        let sum = match stand_ins.map(|known| u64::from(known.replicas)).sum::<u64>() {
            0 => sum_of(&terms),
            stand_ins => format!("{}, with {}", sum_of(&terms), counted(stand_ins, "stand-in")),
        };
        // Replicas in a lost cluster are both placed and missing.
        let declared = || {
            let spread = Policies::read(&facts.application.spec.policies).ok()?.spread(name).1;
            let has_lost = spread != Spread::Duplicated && !facts.countdowns.is_empty();
            Some(u64::from(facts.component(name)?.replicas.as_ref().filter(|_| has_lost)?.count))
        };
        sums.push(match placement.missing.get(*name) {
            Some(missing) => {
                let wanted = declared().unwrap_or(total(&terms) + u64::from(*missing));
                format!("{label}{wanted} wanted: {sum}, {missing} wait")
            }
            None => format!("{label}{sum}"),
        });
    }
    if sums.is_empty() {
        let stays = |row: &&Row| names.iter().any(|name| placement.staying(row, name).is_some());
        sums.extend(match placement.rows.iter().filter(stays).count() {
            0 => None,
            1 => Some("1 copy".to_owned()),
            copies => Some(format!("{copies} copies")),
        });
    }
    let mut old: BTreeMap<&String, (&Staying, Vec<u32>)> = BTreeMap::new();
    for (name, known) in placement.rows.iter().flat_map(|row| &row.staying) {
        old.entry(name).or_insert_with(|| (known, Vec::new())).1.extend(known.replicas);
    }
    sums.extend(old.into_iter().map(|(name, (known, terms))| match terms.is_empty() {
        true => format!("old {name} {}", until(known)),
        false => format!("old {name} {} {}", sum_of(&terms), until(known)),
    }));
    sums.join("; ")
}

fn total(terms: &[u32]) -> u64 {
    terms.iter().map(|&term| u64::from(term)).sum()
}

/// `30 = 12 + 10 + 8`.
fn sum_of(terms: &[u32]) -> String {
    let mut words: Vec<String> = terms.iter().take(TERMS_MAX).map(u32::to_string).collect();
    if terms.len() > TERMS_MAX {
        words.push(format!("… in {} clusters", terms.len()));
    }
    format!("{} = {}", total(terms), words.join(" + "))
}

/// Applied objects by cluster, from the newest reports.
fn applied_resources(facts: &Facts<'_>) -> Vec<Value> {
    let rows = facts.placement.map(|placement| placement.rows.as_slice()).unwrap_or_default();
    let reported = rows.iter().filter_map(|row| Some((row, facts.reports.get(&row.cluster)?)));
    let objects = reported.flat_map(|(row, report)| report.objects.iter().map(move |object| (row, object)));
    let applied = objects.filter(|(_, object)| matches!(object.state, ObjectState::Applied | ObjectState::Paused));
    let line = |(row, object): (&Row, &crate::model::report::ObjectReport)| {
        let (gvk, name) = (&object.object.gvk, &object.object.name);
        let mut line = json!({
            "cluster": row.cluster_name,
            "creator": "workflow",
            "apiVersion": gvk.api_version(),
            "kind": gvk.kind,
            "name": name.name,
        });
        if !name.namespace.is_empty() {
            line["namespace"] = name.namespace.as_str().into();
        }
        line
    };
    applied.take(LISTED_MAX).map(line).collect()
}

fn replicas_of(count: u32, what: impl std::fmt::Display) -> String {
    format!("{count} {} of {what}", if count == 1 { "replica" } else { "replicas" })
}

fn join(faults: &[FieldError]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

pub(crate) fn first_of(names: &[&str]) -> String {
    match names.len() {
        0..=5 => names.join(", "),
        more => format!("{} and {} more", names[..5].join(", "), more - 5),
    }
}
