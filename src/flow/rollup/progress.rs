//! The phase and the conditions of an Application.

use std::{collections::BTreeSet, sync::Arc};

use serde::Deserialize;

use super::{
    Facts, LINGERING_MAX, NO_CLUSTER_SELECTED, PARTLY_PLACED, PARTLY_UPDATED, TERMS_MAX, UNPLACED, WAITING_FOR_FENCE,
    WAITING_FOR_REPLACEMENT, WOULD_FAIL_OVER, awaiting_confirmation, first_of, lingering, making_room, name_of,
    obstacle, replicas_of, service::Service, standing_in, staying, sum, why_unplaced,
};
use crate::{
    failover::{command, fence},
    kinds::oam,
    model::{
        Conditions, FieldError, Now, Placement,
        cluster::{AWAITING_CONFIRMATION, FAILED_OVER},
        condition::{Condition, Truth},
        placement::Row,
        rollout::is_paused,
        survival::{Risk, SURVIVAL_AT_RISK},
    },
    pause,
    rollout::{self, Notice},
};

/// The progress of the Application, counted once for phase and conditions.
pub struct Progress<'a> {
    facts: &'a Facts<'a>,
    pub services: usize,
    pub healthy: usize,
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
    pub fn of(facts: &'a Facts<'a>, services: &[Service<'_>]) -> Self {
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
            rollout: facts
                .placement
                .and_then(|placement| rollout::summary(placement, facts.reports, |cluster| facts.is_heard(cluster))),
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
    pub fn phase(&self) -> &'static str {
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
            // A member may refuse the way back too.
            let refused = self.stalled.as_ref().filter(|_| notice.is_warning).map(|words| format!("; {words}"));
            return (Truth::False, notice.reason, format!("{}{}", notice.message, refused.unwrap_or_default()));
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

pub fn conditions(now: Now, facts: &Facts<'_>, progress: &Progress<'_>) -> Conditions {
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

fn join(faults: &[FieldError]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
