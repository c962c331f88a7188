//! The decision: component → cluster → replicas, with the reasons.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Demand, Timestamp,
    failover::FailoverState,
    object::{ObjectName, Uid},
    rollout::{RolloutState, Turn},
    run::{PastRun, Run},
    work::Removal,
};

/// Where one Application runs. Stored as a head and chunks of at most [`ROWS_PER_CHUNK`] rows.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    pub application: ObjectName,
    pub application_uid: Uid,
    /// Counts the decisions for this Application.
    pub decision: u64,
    /// Name of the ApplicationRevision that it was decided for. Clusters may run older ones.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// In order of cluster name, then uid.
    pub rows: Vec<Row>,
    /// Clusters that got nothing, each with its reason; in order of cluster name.
    pub refusals: Vec<Refusal>,
    /// Components that could not be placed, with what was missing. Their previous rows are kept.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unplaced: BTreeMap<String, String>,
    /// Of those, components that are placed in part → replicas that wait.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<String, u32>,
    /// Of those, components whose policies select no cluster: they stay where they run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unselected: BTreeSet<String>,
    /// What is to leave a cluster and is still there. Decisions read only its times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Hold>,
    /// What runs in place of replicas in lost clusters; in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stand_ins: Vec<StandIn>,
    #[serde(default, skip_serializing_if = "FailoverState::is_empty")]
    pub failover: FailoverState,
    #[serde(default, skip_serializing_if = "RolloutState::is_empty")]
    pub rollout: RolloutState,
    /// The request to rebalance ([`crate::kinds::application::REBALANCE_ANNOTATION`]) that was carried out last.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rebalanced: String,
    /// Room that is kept, or made, for what could not be placed yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<Claim>,
    /// Component → for whom it makes or made room, as long as it lacks what it lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub preempted: BTreeMap<String, String>,
    /// Runs that ended in clusters whose part has gone since: they do not begin again when it comes back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past_runs: Vec<PastRun>,
    /// What is to leave a cluster at the request of a user, and still runs there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub allowed: AllowedRemovals,
}

/// Cluster → component → the user who asked for its removal, or confirmed it (rule 14).
pub type AllowedRemovals = BTreeMap<Uid, BTreeMap<String, String>>;

impl Row {
    /// Whether the cluster runs nothing, and has only removals left.
    pub fn only_removes(&self) -> bool {
        self.components.is_empty() && self.staying.is_empty()
    }

    /// Names of the ApplicationRevisions that its work is made from, now or after a hand-over.
    pub fn revisions(&self) -> impl Iterator<Item = &str> {
        let staying = self.staying.values().map(|staying| staying.revision.as_str());
        let withheld = self.withheld.iter().map(|removal| removal.revision.as_str());
        [self.revision.as_str()].into_iter().chain(staying).chain(withheld)
    }
}

impl Placement {
    /// Name of the revision whose replicas and policies it was decided with.
    pub fn spec(&self) -> &str {
        self.rollout.spec.as_ref().unwrap_or(&self.revision)
    }

    /// Name of the revision that a new cluster gets.
    pub fn stable(&self) -> &str {
        self.rollout.under_way().map_or(&self.revision, |rollout| &rollout.from)
    }

    /// Names of the revisions that its works or later decisions need.
    pub fn revisions(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().flat_map(Row::revisions).chain(self.rollout.revisions()).chain([self.revision.as_str()])
    }

    /// Clusters that run an older revision than the one that was decided last.
    pub fn outdated(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| !row.components.is_empty() && row.revision != self.revision)
    }

    /// Whether anything is still in a cluster only until something else is healthy.
    pub fn is_leaving(&self) -> bool {
        !self.holds.is_empty() || self.rows.iter().any(|row| !row.staying.is_empty())
    }

    /// What of a component is to stay in a cluster: its replicas, if it has any to count. `None` where it has no part, or
    /// all of it is to leave.
    pub fn staying(&self, row: &Row, component: &str) -> Option<Option<u32>> {
        let share = row.components.get(component)?;
        let Some(hold) = self.holds_in(&row.cluster).find(|hold| hold.component == component) else {
            return Some(share.replicas);
        };
        let left = share.replicas?.saturating_sub(hold.replicas?);
        (left > 0).then_some(Some(left))
    }

    /// Cluster → replicas of a component there; 1 where it has none to count.
    pub fn counts(&self, component: &str) -> BTreeMap<&Uid, u32> {
        let counted = self.rows.iter().filter_map(|row| Some((&row.cluster, row.components.get(component)?)));
        counted.map(|(cluster, share)| (cluster, share.replicas.unwrap_or(1))).collect()
    }

    /// Whether a cluster that is lost has stand-ins for a component, or has some itself, and clusters that are heard run as
    /// many replicas as are wanted.
    pub fn is_replaced(&self, row: &Row, component: &str, wanted: u32, is_heard: impl Fn(&Uid) -> bool) -> bool {
        let concerns =
            |known: &StandIn| known.component == component && [&known.lost, &known.cluster].contains(&&row.cluster);
        let heard = self.rows.iter().filter(|row| is_heard(&row.cluster));
        let shares = heard.filter_map(|row| row.components.get(component));
        let runs: u64 = shares.map(|share| u64::from(share.replicas.unwrap_or(1))).sum();
        self.stand_ins.iter().any(concerns) && runs >= wanted.into()
    }

    /// What is to leave a cluster and is still there.
    pub fn holds_in(&self, cluster: &Uid) -> impl Iterator<Item = &Hold> {
        self.holds.iter().filter(move |hold| hold.cluster == *cluster)
    }
}

/// Room in one cluster that nobody else gets until the Application that claims it is placed, or asks for it no more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    pub cluster: Uid,
    pub cluster_name: String,
    /// What is to come: pods of these demands, so many of each.
    pub pods: Vec<(Demand, u32)>,
    /// Parts of Applications of lower priority that leave for it; none where there is room already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub victims: Vec<Victim>,
    /// The ApplicationRevision that asks for it.
    pub revision: String,
    pub made: Timestamp,
}

/// A component of another Application that makes room in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Victim {
    pub application: ObjectName,
    pub application_uid: Uid,
    pub component: String,
    /// Replicas that it had there, and that it may keep; absent where it has none to count, and keeps nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<(u32, u32)>,
}

impl Victim {
    /// Replicas that may stay.
    pub fn keeps(&self) -> u32 {
        self.replicas.map_or(0, |(_, keeps)| keeps)
    }

    /// Replicas that leave; what has none to count is one.
    pub fn leaves(&self) -> u32 {
        self.replicas.map_or(1, |(had, keeps)| had.saturating_sub(keeps))
    }
}

/// A part of a component that is to leave a cluster, and stays until nothing healthy is lost with it (rule 3).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hold {
    pub component: String,
    pub cluster: Uid,
    /// Replicas beyond those that are to run there; absent where the component has none to count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// The cluster where replicas have to become healthy first; `cluster` itself where its agent has to be heard first.
    pub waits_for: Uid,
    /// When it began.
    pub since: Timestamp,
    /// The replacement is healthy, and the part stays until this time so that traffic can follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
}

/// Replicas of a component that run in a cluster because another one is lost. They end when that one is back.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StandIn {
    /// The cluster that is lost, or was.
    pub lost: Uid,
    /// Where they run.
    pub cluster: Uid,
    pub component: String,
    /// 1 for a component that has none to count.
    pub replicas: u32,
}

pub const ROWS_PER_CHUNK: usize = 256;

/// One cluster's part. A row without components, and without any that stay, goes when its removals are confirmed.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    pub cluster: Uid,
    pub cluster_name: String,
    /// The decision that last changed this row: so it only ever goes up per (application uid, cluster uid), also where
    /// a row went and came back.
    pub generation: u64,
    /// Name of the ApplicationRevision that this cluster is to run.
    pub revision: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub components: BTreeMap<String, Share>,
    /// Components that `revision` no longer has, and that run until others have taken their place.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub staying: BTreeMap<String, Staying>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removals: Vec<Removal>,
    /// Removals that are not ordered: the objects hold data, and another Application lists them that does not run here. They
    /// are ordered once that Application runs here, which takes the objects over, or once it no longer lists them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<Removal>,
    /// Trace id of the request that caused this generation; part of the work, so it changes only with it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub trace: String,
    /// What is known of objects that run to an end. Only runs of other clusters are part of the generation: an agent knows
    /// its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Run>,
    /// A fenced component runs here, or is being removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced: bool,
    /// The Application is paused, and the agent does not write its objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Its part in the last rollout. Not part of the work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<Turn>,
}

/// What one component gets in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    /// Absent where the component has no replicas to count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// One sentence with the figures it was decided from.
    pub reason: String,
}

/// A component that an edit took out of the Application while it added others: it may have been renamed, so it runs until
/// those are healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Staying {
    /// Name of the ApplicationRevision that it is of.
    pub revision: String,
    /// As of [`Share`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// The components that have to be healthy before it goes.
    pub until: BTreeSet<String>,
}

/// Stands for all clusters that could run a component too, in one [`Refusal`] without a uid.
pub const OTHER_CLUSTERS: &str = "all other clusters";

/// Why a cluster got nothing: a typed reason with one stable message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Refusal {
    pub cluster: Uid,
    pub cluster_name: String,
    pub component: String,
    pub why: Why,
}

/// Many clusters have the same reason: component and reason → whom it is said of, in their order.
pub fn by_reason(refusals: &[Refusal]) -> BTreeMap<(&str, &Why), Vec<&Refusal>> {
    let mut told: BTreeMap<(&str, &Why), Vec<&Refusal>> = BTreeMap::new();
    for refusal in refusals {
        told.entry((&refusal.component, &refusal.why)).or_default().push(refusal);
    }
    told
}

/// The stable reasons for which a cluster runs nothing, or not all, of a component. `Display` gives the message that people
/// read: a phrase about the cluster. Reasons that were renamed are still read under their old name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[serde(tag = "reason", rename_all_fields = "camelCase")]
pub enum Why {
    #[error("is not accepted yet")]
    NotAccepted,
    #[error("is being deleted")]
    Deleting,
    #[error("is being drained")]
    Draining,
    #[error("is cordoned")]
    Cordoned,
    #[error("is not ready: its agent or its API server does not respond")]
    Silent,
    #[error("is not named in the policies")]
    NotNamed,
    #[error("no cluster with this name has joined")]
    NoSuchCluster,
    #[error("its labels do not match {selector}")]
    SelectorMismatch { selector: String },
    #[error("has not reported its capacity yet")]
    #[serde(alias = "NoSketch")]
    CapacityUnknown,
    #[error("room for {room} of {wanted} replicas: {scarce}")]
    NoRoom { room: u32, wanted: u32, scarce: String },
    /// `other` is empty where no cluster got the component.
    #[error("{}{detail}", instead(.other))]
    #[serde(alias = "OutScored")]
    PreferredElsewhere { other: String, detail: String },
    #[error("{component} does not run there")]
    #[serde(alias = "Together")]
    DependsOn { component: String },
    #[error("does not satisfy {expression}")]
    ExpressionFalse { expression: String },
    #[error("the expression of the policy fails for it: {detail}")]
    ExpressionFailed { detail: String },
    #[error("is in no group of the policy")]
    NoGroup,
    #[error("has the taint {taint}, which the policy does not tolerate")]
    Tainted { taint: String },
    #[error("the policy gives it no weight")]
    NoWeight,
    #[error("room for {room} replicas, fewer than the minimum of {min}")]
    BelowMinimum { room: u32, min: u32 },
    #[error("excluded by the spread over {by}: {detail}")]
    Spread { by: String, detail: String },
    #[error("waits until {component} fits: the policy is all or nothing")]
    AllOrNothing { component: String },
    #[error("{message} (a rule of the platform)")]
    RuleFalse { message: String },
    #[error("a rule of the platform fails for it: {detail} ({expression})")]
    RuleFailed { expression: String, detail: String },
    #[error("no application matching {with} runs in its {topology}: {detail}")]
    Affinity { topology: String, with: String, detail: String },
    #[error("{other} runs in its {topology}, and the two must be apart")]
    AntiAffinity { topology: String, other: String },
    #[error("{free} % of its {resource} is free, and the platform reserves {percent} %")]
    NoHeadroom { resource: String, free: i64, percent: u32 },
    #[error("{message} (a plug-in of the platform)")]
    PluginRefused { message: String },
    #[error("makes room for {by}")]
    Preempted { by: String },
    #[error("keeps {revision}: {detail}")]
    KeepsRevision { revision: String, detail: String },
    #[error("was lost, and gets new replicas again once it has been healthy for some time")]
    Returned,
    #[error("starts there later: {detail}")]
    Delayed { detail: String },
    #[error("its agent is too old for fenced components: upgrade it")]
    AgentTooOld,
}

/// Where it runs instead, for the sentence that goes on with the reason.
fn instead(other: &str) -> String {
    if other.is_empty() { String::new() } else { format!("placed on {other} instead: ") }
}

impl Why {
    /// Whether it ends when a user changes the cluster back.
    pub fn is_set_by_user(&self) -> bool {
        matches!(self, Self::Cordoned | Self::Draining | Self::Tainted { .. })
    }

    /// The reason alone.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotAccepted => "NotAccepted",
            Self::Deleting => "Deleting",
            Self::Draining => "Draining",
            Self::Cordoned => "Cordoned",
            Self::Silent => "Silent",
            Self::NotNamed => "NotNamed",
            Self::NoSuchCluster => "NoSuchCluster",
            Self::SelectorMismatch { .. } => "SelectorMismatch",
            Self::CapacityUnknown => "CapacityUnknown",
            Self::NoRoom { .. } => "NoRoom",
            Self::PreferredElsewhere { .. } => "PreferredElsewhere",
            Self::DependsOn { .. } => "DependsOn",
            Self::ExpressionFalse { .. } => "ExpressionFalse",
            Self::ExpressionFailed { .. } => "ExpressionFailed",
            Self::NoGroup => "NoGroup",
            Self::Tainted { .. } => "Tainted",
            Self::NoWeight => "NoWeight",
            Self::BelowMinimum { .. } => "BelowMinimum",
            Self::Spread { .. } => "Spread",
            Self::AllOrNothing { .. } => "AllOrNothing",
            Self::RuleFalse { .. } => "RuleFalse",
            Self::RuleFailed { .. } => "RuleFailed",
            Self::NoHeadroom { .. } => "NoHeadroom",
            Self::PluginRefused { .. } => "PluginRefused",
            Self::Affinity { .. } => "Affinity",
            Self::AntiAffinity { .. } => "AntiAffinity",
            Self::Preempted { .. } => "Preempted",
            Self::KeepsRevision { .. } => "KeepsRevision",
            Self::Returned => "Returned",
            Self::AgentTooOld => "AgentTooOld",
            Self::Delayed { .. } => "Delayed",
        }
    }
}

/// One value set in a manifest for one cluster, so that clusters share bytes though their replicas differ.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Patch {
    /// RFC 6901.
    pub pointer: String,
    pub value: Value,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_reasons_are_read_under_their_old_names() {
        for (old, new) in [
            (json!({"reason": "NoSketch"}), Why::CapacityUnknown),
            (
                json!({"reason": "OutScored", "other": "eu", "detail": "most room"}),
                Why::PreferredElsewhere { other: "eu".into(), detail: "most room".into() },
            ),
            (json!({"reason": "Together", "component": "api"}), Why::DependsOn { component: "api".into() }),
        ] {
            assert_eq!(serde_json::from_value::<Why>(old).ok(), Some(new.clone()));
            let written = json!(new);
            assert_eq!(
                (&written["reason"], serde_json::from_value(written.clone()).ok()),
                (&json!(new.reason()), Some(new))
            );
        }
    }
}
