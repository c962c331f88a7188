//! Why a component waits for its lost cluster, and what a user can do about it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::command;
use crate::{
    eligibility::policies::{Policies, Spread},
    model::{
        Component, GroupVersionKind, ObjectName, Uid,
        failover::{FailoverMode, FailoverPolicy, FailoverState},
        revision::RenderedComponent,
    },
    planted::{Bug, is_planted},
};

/// Why a component of a lost cluster does not run elsewhere. Of several reasons, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// `mode: Never`.
    Never,
    /// Each cluster that the policies select has its own copy.
    NoOtherCluster,
    /// The Application is paused.
    Paused,
    /// It is fenced, and may still be active.
    Fenced,
    /// The Application may have data.
    Data,
    /// A Job or a CronJob.
    RunsOnce,
    DaemonSet,
    /// `mode: Observe`.
    Observed,
    /// The Application failed over less than an hour ago.
    MovedRecently,
}

impl Wait {
    /// The reason in a few words, as the heading of a list of Applications.
    pub fn heading(self) -> &'static str {
        match self {
            Self::Never => "mode Never",
            Self::NoOtherCluster => "no other cluster selected",
            Self::Paused => "paused",
            Self::Fenced => "fenced",
            Self::Data => "data",
            Self::RunsOnce => "Job or CronJob",
            Self::DaemonSet => "DaemonSet",
            Self::Observed => "mode Observe",
            Self::MovedRecently => "failed over a short time ago",
        }
    }

    /// The reason as a clause, with the command that ends the wait.
    pub fn words(self, application: &ObjectName, cluster: &str) -> String {
        let failover = command("failover", application);
        match self {
            Self::Never => "the policy failover says so".into(),
            Self::NoOtherCluster => "the policies select no other cluster for this copy".into(),
            Self::Paused => crate::pause::words(),
            Self::Fenced => {
                format!("a fenced copy may still run there (if it is off: hanse failover {cluster} --is-off)")
            }
            Self::Data => format!("the Application may have data there (to start without it: {failover})"),
            Self::RunsOnce => format!("a Job or CronJob may still run there (to start it elsewhere: {failover})"),
            Self::DaemonSet => "a DaemonSet belongs to the nodes of its cluster".into(),
            Self::MovedRecently => {
                format!("the Application failed over a short time ago (to move it again: {failover})")
            }
            Self::Observed => format!("the mode of failover is Observe (to fail over: {failover})"),
        }
    }
}

/// The components that wait if `cluster` is lost. `policy` includes the defaults of the fleet.
pub fn waits<'c>(
    (policy, policies): (&FailoverPolicy, &Policies),
    components: &'c [RenderedComponent],
    state: &FailoverState,
    cluster: &Uid,
) -> BTreeMap<&'c str, Wait> {
    let is_requested = state.requested.contains(cluster);
    let has_data = components.iter().any(RenderedComponent::may_have_data) && !is_planted(Bug::DataMoves);
    let spread = |component: &RenderedComponent| policies.spread(&component.name).1;
    let together = || components.iter().filter(|component| spread(component) == Spread::Single);
    // At a request, a DaemonSet goes along with the workloads that it would hold back.
    let takes_all = is_requested && together().any(|component| component.workload().is_some());
    let own = |component: &RenderedComponent| {
        let is_fenced = policy.fences(&component.name);
        let is_copy = spread(component) == Spread::Duplicated && !policies.is_spread(&component.name);
        let goes_along = takes_all && spread(component) == Spread::Single;
        let reasons = [
            (Wait::Never, policy.mode() == FailoverMode::Never && !is_planted(Bug::NeverIgnored)),
            (Wait::NoOtherCluster, is_copy && (component.demand.is_some() || !may_run_twice(component))),
            (Wait::Paused, state.application_paused),
            (Wait::Fenced, is_fenced && !state.off.contains_key(cluster)),
            (Wait::Data, has_data && !is_requested),
            (Wait::RunsOnce, runs_once(component) && !is_requested && !is_fenced),
            (Wait::DaemonSet, has_daemon_set(component) && !goes_along),
            (Wait::Observed, policy.mode() == FailoverMode::Observe && !is_requested),
            (Wait::MovedRecently, state.paused.contains(cluster) && !is_requested),
        ];
        reasons.into_iter().find_map(|(wait, holds)| holds.then_some(wait))
    };
    let shared = together().filter_map(own).min();
    let wait =
        |component: &RenderedComponent| if spread(component) == Spread::Single { shared } else { own(component) };
    components.iter().filter_map(|component| Some((component.name.as_str(), wait(component)?))).collect()
}

/// Whether a second copy does no harm: not of what runs to an end, nor of what belongs to the nodes of its cluster.
pub fn may_run_twice(component: &RenderedComponent) -> bool {
    !runs_once(component) && !has_daemon_set(component)
}

fn runs_once(component: &RenderedComponent) -> bool {
    component.manifests.iter().any(|manifest| manifest.run.is_some())
}

fn has_daemon_set(component: &RenderedComponent) -> bool {
    let mut kinds = component.manifests.iter().map(|manifest| &manifest.object.gvk);
    kinds.any(|gvk| gvk.group == "apps" && gvk.kind == "DaemonSet") && !is_planted(Bug::DaemonSetMoves)
}

/// The kind of an object whose deletion may delete data: a custom kind, or a StatefulSet that does not retain its volumes.
pub fn owner_of_data(component: &Component) -> Option<String> {
    let owner = |object: &Value| {
        let deletes = object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete";
        GroupVersionKind::of(object).filter(|gvk| gvk.is_custom() || deletes).map(|gvk| gvk.kind)
    };
    component.properties["objects"].as_array()?.iter().find_map(owner)
}
