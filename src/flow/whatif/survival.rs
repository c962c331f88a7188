//! Survival: what the loss of any one cluster, or of any one region, would mean for each Application.
//!
//! A [`Survey`] replans every single loss ([`Scenario`]) on its own copy of the fleet. So all losses count on the same free
//! capacity, and the Applications of one loss compete for it. The caller feeds in one Application at a time, at its own pace.
//! Must never: change a placement, or say that an Application survives if a finding is missing (rule 15).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    drill::{self, Component, Need, Reserve, Tenant},
    preflight::{BlobReader, Checklist, NeedsCache},
    replan::{Decided, HINTED_MAX, Replan},
};
use crate::{
    eligibility::{Fleet, policies::profiles_of},
    failover::Wait,
    model::{
        ObjectRef, Resources, Timestamp, Uid,
        cluster::REGION_LABEL,
        condition::Truth,
        failover::FailureDomain,
        quantity::{CPU, MEMORY, PODS},
        survival::{PreflightOutcome, SURVIVAL_BYTES_MAX},
        text::{cut, named},
    },
};

/// Clusters that a verdict names; more are counted.
const NAMED_MAX: usize = 3;

/// Clusters that are lost together.
#[derive(Debug, Clone)]
pub struct SingleLoss {
    /// `eu`, or `region europe`.
    name: String,
    pub domain: FailureDomain,
    pub clusters: BTreeSet<Uid>,
}

/// The findings of the scenarios that have been replanned.
#[derive(Debug, Default)]
pub struct Survey {
    /// By Application.
    pub outlooks: BTreeMap<Uid, Outlook>,
    /// `None` if no Application has `survive`.
    pub reserve: Option<Reserve>,
    /// Whether an Application is to survive the loss of a region.
    pub needs_regions: bool,
    /// Searches for hints so far.
    pub hinted: usize,
    pub needs: NeedsCache,
}

/// What the scheduler says about one Application, over all losses.
#[derive(Debug, Default)]
pub struct Outlook {
    /// The Application has `survive`.
    pub is_required: bool,
    /// By cluster that would get replicas.
    pub checklists: BTreeMap<Uid, Checklist>,
    /// Names of the clusters that would run it after some loss.
    survivors: BTreeSet<String>,
    /// The worst loss that it would not survive: the replicas that would not run, and why.
    gap: Option<(u64, SurvivalVerdict)>,
    /// Why the scheduler cannot say where it would run.
    unknown: Option<&'static str>,
}

/// Whether an Application would survive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivalVerdict {
    pub status: Truth,
    /// A stable word, for the condition.
    pub reason: &'static str,
    /// For the column.
    pub message: String,
    /// For the condition: with figures and what would help. It is stored, so it is the same as long as the facts are.
    pub warning: String,
}

/// One loss while it is replanned.
#[derive(Debug)]
pub struct Scenario {
    loss: SingleLoss,
    fleet: Fleet,
    pub replan: Replan,
    need: Option<Need>,
    /// Application, cluster, and what has to be checked there.
    checklists: Vec<(Uid, Uid, Checklist)>,
    /// By cluster: the objects of the Applications that would get replicas there.
    provided: BTreeMap<Uid, BTreeSet<ObjectRef>>,
}

/// Each cluster, then each region of several clusters.
pub fn single_losses(fleet: &Fleet) -> Vec<SingleLoss> {
    let mut regions: BTreeMap<&String, BTreeSet<Uid>> = BTreeMap::new();
    let mut losses = Vec::new();
    for (uid, cluster) in fleet.iter() {
        losses.push(SingleLoss {
            name: cluster.name.clone(),
            domain: FailureDomain::Cluster,
            clusters: [uid.clone()].into(),
        });
        if let Some(region) = cluster.labels.get(REGION_LABEL) {
            regions.entry(region).or_default().insert(uid.clone());
        }
    }
    for (region, clusters) in regions.into_iter().filter(|(_, clusters)| clusters.len() > 1) {
        losses.push(SingleLoss { name: format!("region {region}"), domain: FailureDomain::Region, clusters });
    }
    losses
}

impl Scenario {
    /// Clusters that are silent already count as lost too.
    pub fn begin(mut fleet: Fleet, now: Timestamp, loss: SingleLoss) -> Self {
        let silent = fleet.iter().filter(|(_, cluster)| cluster.silent).map(|(uid, _)| uid);
        let lost = silent.chain(&loss.clusters).cloned().collect();
        let replan = Replan::begin(&mut fleet, now, lost);
        Self { loss, fleet, replan, need: None, checklists: Vec::new(), provided: BTreeMap::new() }
    }

    /// Decides about the next Application in the order of [`Replan::position`].
    pub fn decide(&mut self, survey: &mut Survey, tenant: &Tenant<'_>, blobs: BlobReader<'_>) {
        let decided = self.replan.decide(&mut self.fleet, tenant);
        let checklists: Vec<_> = decided
            .grown
            .iter()
            .map(|to| (to, self.checklist(tenant, &decided, to, &mut survey.needs, blobs)))
            .collect();
        let required = tenant.problem.failover_policy().survive.map(|survive| survive.any);
        survey.needs_regions |= required == Some(FailureDomain::Region);
        if self.loss.domain > required.unwrap_or(FailureDomain::Cluster) {
            return;
        }
        let application = &tenant.placement.application_uid;
        let outlook = survey.outlooks.entry(application.clone()).or_default();
        outlook.is_required = required.is_some();
        let components = drill::changed(&self.fleet, tenant, &self.replan.lost, &decided.solution);
        let need = Need::of(tenant, &decided, &components);
        if outlook.is_required {
            self.need.get_or_insert_default().add(&need);
        }
        if tenant.scheduler.is_some() {
            outlook.unknown = Some("another scheduler places it");
            return;
        }
        if !decided.grown.is_empty() && has_plugin(tenant) {
            // The plug-in may refuse these clusters, so they must not learn of the Application.
            outlook.unknown = Some("a placement plug-in chooses its clusters");
        } else {
            self.checklists.extend(checklists.into_iter().map(|(to, list)| (application.clone(), to.clone(), list)));
        }
        let survivors = decided.solution.shares.keys().filter_map(|cluster| self.fleet.get(cluster));
        outlook.survivors.extend(survivors.map(|cluster| cluster.name.clone()));

        let unplaced = components.iter().map(|component| decided.missing(component)).sum();
        let weight = |component: &&Component| (decided.lacks_room(tenant, &component.name), decided.missing(component));
        let worst = components.iter().rev().filter(|component| decided.missing(component) > 0).max_by_key(weight);
        let Some(worst) = worst.filter(|_| outlook.gap.as_ref().is_none_or(|(known, _)| unplaced > *known)) else {
            return;
        };
        let mut verdict = self.gap(tenant, &decided, worst, &need);
        if outlook.is_required && decided.lacks_room(tenant, &worst.name) && survey.hinted < HINTED_MAX {
            survey.hinted += 1;
            let hints = self.replan.hints(&mut self.fleet, tenant, &decided);
            verdict.warning.extend(hints.iter().take(2).map(|hint| format!("; {}", hint.message)));
        }
        outlook.gap = Some((unplaced, verdict));
    }

    /// Adds to the survey what is known only after all decisions.
    pub fn finish(self, survey: &mut Survey) {
        for (application, cluster, Checklist { manifests, mut needs }) in self.checklists {
            needs.retain(|need| !self.provided.get(&cluster).is_some_and(|provided| provided.contains(need)));
            if !manifests.is_empty() || !needs.is_empty() {
                let known = survey.outlooks.entry(application).or_default().checklists.entry(cluster).or_default();
                known.manifests.extend(manifests);
                known.needs.extend(needs);
            }
        }
        let amounts = |of: &Resources| [CPU, MEMORY, PODS].map(|name| of.get(name));
        let size = |need: &Need| (amounts(&need.lacking), amounts(&need.needed));
        if let Some(need) =
            self.need.filter(|need| survey.reserve.as_ref().is_none_or(|known| size(need) > size(&known.need)))
        {
            survey.reserve = Some(Reserve { loss: self.loss.name, need });
        }
    }

    fn checklist(
        &mut self,
        tenant: &Tenant<'_>,
        decided: &Decided,
        cluster: &Uid,
        needs: &mut NeedsCache,
        blobs: BlobReader<'_>,
    ) -> Checklist {
        let row = tenant.placement.rows.iter().find(|row| row.cluster == *cluster);
        let runs = |name: &String| decided.solution.shares.get(cluster).is_some_and(|shares| shares.contains_key(name));
        let provided = self.provided.entry(cluster.clone()).or_default();
        let mut checklist = Checklist::default();
        for component in tenant.problem.components.iter().filter(|component| runs(&component.name)) {
            let is_new = row.is_none_or(|row| !row.components.contains_key(&component.name));
            for manifest in &component.manifests {
                provided.insert(manifest.object.clone());
                checklist.needs.extend(needs.of(manifest, blobs).iter().cloned());
                checklist.manifests.extend(is_new.then_some(manifest.blob));
            }
        }
        checklist
    }

    /// Why `worst` would lack replicas.
    fn gap(&self, tenant: &Tenant<'_>, decided: &Decided, worst: &Component, need: &Need) -> SurvivalVerdict {
        let loss = &self.loss.name;
        let Some(wait) = decided.waiting.get(&worst.name) else {
            let of = if tenant.problem.components.len() > 1 { format!(" of {}", worst.name) } else { String::new() };
            let message = match self.fleet.len() > self.replan.lost.len() {
                true => {
                    format!("room for {} of {}{of} without {loss}", worst.left, worst.left + decided.missing(worst))
                }
                false => "no other cluster is ready".to_owned(),
            };
            let warning = format!(
                "{message}: it needs {} in other clusters, and there is no room for {}",
                need.needed, need.lacking
            );
            return SurvivalVerdict { warning, ..SurvivalVerdict::new(Truth::False, "NoRoom", message) };
        };
        let has_volume = tenant.problem.components.iter().any(|component| {
            component.manifests.iter().any(|manifest| manifest.object.gvk.kind == "PersistentVolumeClaim")
                || component.pods(None).any(|(demand, _)| !demand.claims.is_empty())
        });
        let message = match wait {
            Wait::Data if has_volume => format!("its volume is only in {loss}"),
            Wait::Data => format!("its data is only in {loss}"),
            Wait::NoOtherCluster => format!("its policies keep it in {loss}"),
            Wait::Never => "the mode of failover is Never".to_owned(),
            Wait::Observed => "the mode of failover is Observe".to_owned(),
            Wait::Paused => "it is paused".to_owned(),
            Wait::Fenced => "it is fenced and waits for a user".to_owned(),
            Wait::RunsOnce => format!("its Job or CronJob stays in {loss}"),
            Wait::DaemonSet => format!("its DaemonSet stays in {loss}"),
            Wait::MovedRecently => "it failed over a short time ago".to_owned(),
        };
        SurvivalVerdict {
            warning: format!("{message}: {} {}", worst.name, worst.message),
            ..SurvivalVerdict::new(Truth::False, "DoesNotMove", message)
        }
    }
}

fn has_plugin(Tenant { problem, .. }: &Tenant<'_>) -> bool {
    let profiles =
        || profiles_of(&problem.policies, problem.components.iter().map(|component| component.name.as_str()));
    problem.profiles.have_plugins() && profiles().iter().any(|profile| problem.profiles.plugin(profile).is_some())
}

impl Outlook {
    /// `outcomes`: for each checklist the name of its cluster, and the outcome of the preflight. `None` as long as the
    /// verdict depends on an outcome that is missing.
    pub fn verdict(&self, outcomes: &[(&str, Option<&PreflightOutcome>)]) -> Option<SurvivalVerdict> {
        if let Some((_, verdict)) = &self.gap {
            return Some(verdict.clone());
        }
        let (mut unknown, mut note) = (self.unknown.map(str::to_owned), "");
        for (cluster, outcome) in outcomes {
            match outcome {
                None | Some(PreflightOutcome::Passed) => {}
                Some(PreflightOutcome::NoDryRun) => note = ", no dry run",
                Some(PreflightOutcome::Unknown(why)) => unknown = Some(format!("{cluster}: {why}")),
                Some(PreflightOutcome::Refused(why)) => {
                    // The text of a webhook may differ at each attempt, for example by a request id.
                    let warning = format!("{cluster} refuses an object; status.survives has the reason");
                    let verdict = SurvivalVerdict::new(Truth::False, "Refused", format!("{cluster} refuses {why}"));
                    return Some(SurvivalVerdict { warning, ..verdict });
                }
                Some(PreflightOutcome::Missing(objects)) => {
                    let names: Vec<String> = objects.iter().map(ObjectRef::kind_and_name).collect();
                    let verb = if names.len() == 1 { "is" } else { "are" };
                    let message = format!("{} {verb} missing in {cluster}", named(&names));
                    return Some(SurvivalVerdict::new(Truth::False, "ObjectMissing", message));
                }
            }
        }
        let clusters = match self.survivors.len() {
            0 => "nothing to move".to_owned(),
            1..=NAMED_MAX => self.survivors.iter().map(String::as_str).collect::<Vec<_>>().join(","),
            count => format!("{count} clusters"),
        };
        outcomes.iter().all(|(_, outcome)| outcome.is_some()).then(|| match unknown {
            Some(why) => SurvivalVerdict::new(Truth::Unknown, "NotChecked", why),
            None => SurvivalVerdict::new(Truth::True, "Survives", clusters + note),
        })
    }
}

impl SurvivalVerdict {
    fn new(status: Truth, reason: &'static str, message: String) -> Self {
        // Parts of the message come from a member cluster, and are printed in a table.
        let message = cut(message.replace(char::is_control, " "), SURVIVAL_BYTES_MAX);
        Self { status, reason, warning: message.clone(), message }
    }
}
