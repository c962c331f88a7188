//! Rollout: which revision is placed, and which clusters may take it now (decision 36).
//!
//! Owns: whether an edit is a rollout ([`content`]), which revision is stable, candidate or rejected (`steer`,
//! `requests`), the waves (`waves`), what a report says about the candidate (`health`), and when the next clusters get it
//! (`advance`). Must never: change what a cluster runs, which [`crate::transition`] does from the [`Turns`] given here;
//! count silence as health or as failure; or reject a revision for a fault that is not its own.
//!
//! Everything starts from the stored placement and the reports, so a new leader needs no code of its own.

use std::{collections::BTreeMap, sync::Arc};

pub(crate) use self::requests::pause;
pub use self::{
    content::Content,
    forecast::{Delivery, Forecast, PlannedWave, forecast},
    load::{Footprint, Load},
    status::{Notice, events, status, summary},
    steer::steer,
};
use crate::{
    eligibility::Fleet,
    model::{
        Application, ObjectRef, Placement, Policy, Report, Timestamp, Uid,
        revision::Revision,
        rollout::{FleetRollout, MetricGate, RolloutState, Turn},
    },
    schedule::Turns,
};

mod advance;
pub mod approval;
pub mod content;
mod forecast;
mod health;
mod load;
pub mod metric;
mod requests;
mod served;
mod status;
mod steer;
mod waves;

/// The revisions of one Application, by name.
pub trait History {
    fn revision(&self, name: &str) -> Option<&Arc<Revision>>;
    fn content(&self, name: &str) -> Option<&Content>;
    /// `spec.policies` as of that revision.
    fn policies(&self, name: &str) -> Option<Vec<Policy>>;
}

/// Everything that [`steer`] reads.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub now: Timestamp,
    /// The unit of the default times.
    pub grace_ms: u64,
    pub application: &'a Application,
    /// The revision that is asked for, with its name.
    pub newest: (&'a str, &'a Arc<Revision>),
    /// The policies of `newest`.
    pub policies: &'a [Policy],
    pub history: &'a dyn History,
    pub previous: Option<&'a Arc<Placement>>,
    pub reports: &'a Arc<BTreeMap<Uid, Arc<Report>>>,
    pub fleet: &'a Fleet,
    pub settings: &'a FleetRollout,
    /// What the rollouts of all Applications occupy.
    pub load: &'a Load,
    /// When this leader last heard the replica of the agent that sends reports.
    pub heard: &'a dyn Fn(&Uid) -> Option<Timestamp>,
    /// Whether another Application of the namespace has an object and no longer asks for it.
    pub is_given_up: &'a dyn Fn(&ObjectRef) -> bool,
    /// Whether another Application of the namespace asks for an object.
    pub is_taken_over: &'a dyn Fn(&ObjectRef) -> bool,
    /// The decision of a user about the wave of this index in the rollout of this number.
    pub approval: &'a dyn Fn(u64, usize) -> Option<Approval>,
    /// The last result of this metric gate in the rollout of this number.
    pub reading: &'a dyn Fn(u64, &MetricGate) -> Option<Reading>,
}

/// With the name of the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Approval {
    Approved(String),
    Denied(String),
}

/// One result of a metric gate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// When the query was sent.
    pub asked: Timestamp,
    pub outcome: MetricOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetricOutcome {
    Passed,
    /// With value and threshold, in words.
    Breached(String),
    /// Why there is no value. The rollout waits.
    Unknown(String),
}

/// What to place, and what to store with the placement.
#[derive(Debug, Clone)]
pub struct Course {
    /// Name of the revision to place.
    pub name: String,
    /// That revision, with the replicas of the newest one.
    pub revision: Arc<Revision>,
    pub policies: Vec<Policy>,
    /// `None` if every cluster may take the revision.
    pub turns: Option<Turns>,
    pub state: RolloutState,
    /// By cluster.
    pub progress: BTreeMap<Uid, Turn>,
    /// The gate to take readings for.
    pub metric: Option<MetricGate>,
    /// When to decide again, even if nothing is reported.
    pub until: Option<Timestamp>,
}

impl Course {
    /// All clusters take this revision now.
    pub fn at_once((name, revision): (&str, &Arc<Revision>), policies: &[Policy]) -> Self {
        Self {
            name: name.to_owned(),
            revision: revision.clone(),
            policies: policies.to_vec(),
            turns: None,
            state: RolloutState::default(),
            progress: BTreeMap::new(),
            metric: None,
            until: None,
        }
    }

    /// Name of the revision whose replicas and policies are used.
    pub fn spec(&self) -> &str {
        self.state.spec.as_ref().unwrap_or(&self.name)
    }

    /// Stores the state of the rollout in the placement that follows from it.
    pub fn record(&self, placement: &mut Placement) {
        placement.rollout = self.state.clone();
        for row in &mut placement.rows {
            row.turn = self.progress.get(&row.cluster).cloned();
        }
    }
}

impl Facts<'_> {
    /// Whether two revisions differ in no more than replicas and their own labels.
    fn is_same(&self, one: &str, other: &str) -> bool {
        let digest = |name| Some(self.history.content(name)?.digest);
        one == other || digest(one).is_some_and(|one| Some(one) == digest(other))
    }

    /// The time as it is stored: in whole seconds.
    fn stamp(&self) -> Timestamp {
        Timestamp::from_seconds(self.now.seconds())
    }
}
