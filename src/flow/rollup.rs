//! Rollup: what was decided and what was reported → `status` of the Application, in OAM's shape.
//!
//! Owns: the phase, the conditions and the wording of a status. Must never: treat unknown as healthy or as gone, or
//! change a byte if no fact changed (rule 13).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};

use self::{
    progress::{Progress, conditions},
    service::Service,
};
use crate::{
    eligibility::policies::{Policies, Spread},
    failover::{countdown::Countdown, may_run_twice},
    model::{
        Application, FieldError, Now, ObjectName, Placement, Report, Uid,
        cluster::Outage,
        failover::FailoverPolicy,
        placement::{Claim, Hold, Row, Share, StandIn, Staying, Victim, by_reason},
        report::{ObjectReport, ObjectState, WAITS_FOR_REPLACEMENT},
        revision::{RenderedComponent, Revision},
        survival::Risk,
        text::counted,
    },
    rollout,
};

mod endpoints;
mod progress;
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

pub(crate) fn first_of(names: &[&str]) -> String {
    match names.len() {
        0..=5 => names.join(", "),
        more => format!("{} and {} more", names[..5].join(", "), more - 5),
    }
}
