//! Inquiry: what the leader would decide, for users who ask beforehand.
//!
//! Owns: the copy of the state for an answer: the fleet with the same free rooms that decisions use, and the
//! Applications in question. Must never: write, reserve, or change when the leader decides something.
//!
//! The leader makes the copy in one step; [`Inquiry::answer`] is pure and runs in parallel.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;

use super::{Controller, index::StoredApplication, revisions::Snapshot};
use crate::{
    flow::{
        eligibility::{Fleet, Profiles},
        rollout::{Course, Delivery, Forecast},
        schedule::{Bound, PreemptionCandidate, Problem, Rebalance, bind, preempt},
        whatif::{
            account::{self, Account},
            drill::{self, Drill, Reserve, Tenant},
        },
    },
    hub::{desk::Unanswered, keys},
    kinds::APPLICATION,
    model::{Application, Now, ObjectName, Timestamp, Uid, binding::Binding},
    wire::{Asked, Question},
};

/// All inputs of one answer.
pub struct Inquiry {
    revision: u64,
    now: Timestamp,
    fleet: Fleet,
    profiles: Profiles,
    about: About,
}

enum About {
    One(Box<Subject>, Option<Forecast>),
    Loss { lost: BTreeSet<Uid>, tenants: Vec<Subject>, reserve: Option<Reserve> },
}

/// An Application that is asked about.
pub(super) struct Subject {
    application: Arc<Application>,
    pub(super) problem: Problem,
    priority: i32,
    /// The binding of another scheduler.
    binding: Option<Arc<Binding>>,
    /// Workloads that could make room for it.
    candidates: Vec<PreemptionCandidate>,
}

impl Controller {
    pub fn inquire(&mut self, now: Now, question: &Question) -> Result<Inquiry, Unanswered> {
        if !self.index.ready || self.index.revision < question.least {
            return Err(Unanswered::Behind);
        }
        if !matches!(question.asked, Asked::Explain(_)) && self.awaits_any_capacity(now) {
            return Err(Unanswered::Behind);
        }
        self.refresh_rooms(now);
        self.fleet.settle();
        let mut fleet = self.fleet.clone();
        let about = match &question.asked {
            Asked::Explain(name) | Asked::Rebalance(name) => {
                let stored = self.named(name).ok_or_else(|| refused(format!("there is no application {name}")))?;
                let uid = stored.view.metadata.uid.clone();
                let rebalance = match question.asked {
                    Asked::Rebalance(_) => Rebalance::Whole,
                    _ => self.rebalance_under_way(&stored),
                };
                self.release_claims(&uid, &mut fleet);
                let mut subject = self.subject(now, &stored)?;
                (subject.problem.held, subject.problem.rebalance) = (self.held(&uid), rebalance);
                About::One(Box::new(subject), None)
            }
            Asked::Plan(application) => {
                if let Some(scheduler) = application.spec.other_scheduler() {
                    return Err(refused(format!("the scheduler {scheduler:?} decides where it goes")));
                }
                let known = self.named(&application.metadata.object_name());
                let uid = known.as_ref().map(|stored| stored.view.metadata.uid.clone());
                let snapshot = rendered(application)?;
                let previous = uid.as_ref().and_then(|uid| self.placement(uid));
                let mut courses = self.courses(now, application, &snapshot, previous.as_ref());
                let forecast = previous
                    .as_ref()
                    .and_then(|previous| self.forecast(application, &snapshot, previous, &courses.newest));
                // A plan shows where the replicas are when the rollout has ended.
                if forecast.as_ref().is_none_or(|forecast| forecast.delivery != Delivery::Rejected) {
                    courses.newest = Course::at_once((&snapshot.name, &snapshot.revision), &application.spec.policies);
                }
                let mut problem = self.problem(now, application, &courses, previous);
                problem.rebalance = known.map(|stored| self.rebalance_under_way(&stored)).unwrap_or_default();
                if let Some(uid) = &uid {
                    problem.held = self.held(uid);
                    self.release_claims(uid, &mut fleet);
                }
                let priority = self.index.classes.of(&application.spec.policies);
                let preempts = self.index.classes.preempts(&application.spec.policies);
                let candidates = match preempts {
                    true => self.preemption_candidates(now, priority, uid.as_ref()).0,
                    false => Vec::new(),
                };
                let application = Arc::new((**application).clone());
                About::One(Box::new(Subject { application, problem, priority, binding: None, candidates }), forecast)
            }
            Asked::Drill(lose) => {
                let lost = drill::lost(&self.fleet, lose).map_err(refused)?;
                let homes = lost.iter().filter_map(|cluster| self.index.tenants.get(cluster));
                let tenants: BTreeSet<&Uid> = homes.flatten().collect();
                let stored = tenants.into_iter().filter_map(|uid| self.index.applications.get(uid));
                let stays = stored.filter(|stored| stored.view.metadata.deletion_timestamp.is_none());
                // An Application that cannot be rendered is not decided, in a drill or otherwise.
                let tenants = stays.filter_map(|stored| self.subject(now, stored).ok()).collect();
                About::Loss { lost, tenants, reserve: self.checks.reserve.clone() }
            }
        };
        let profiles = self.index.profiles.clone();
        Ok(Inquiry { revision: self.index.revision, now: now.wall, fleet, profiles, about })
    }

    /// In the copy, an Application may use the room that it claims, as in its decisions.
    fn release_claims(&self, uid: &Uid, fleet: &mut Fleet) {
        if let Some(placement) = self.placement(uid) {
            preempt::release(fleet, self.claims_of(&placement));
        }
    }

    /// Clusters in which removals of an Application wait for a user's confirmation.
    fn held(&self, uid: &Uid) -> BTreeSet<Uid> {
        self.brake.clusters_of(uid).into_iter().filter(|cluster| self.brake.holds(cluster, uid)).collect()
    }

    fn named(&self, name: &ObjectName) -> Option<StoredApplication> {
        self.index.named(&keys::key(&APPLICATION, &name.namespace, &name.name)).cloned()
    }

    /// Users want to know the current effect, not what a rebalance would start.
    fn rebalance_under_way(&self, stored: &StoredApplication) -> Rebalance {
        let placement = self.placement(&stored.view.metadata.uid);
        match self.rebalance(stored, placement.as_deref()) {
            Rebalance::UnderWay => Rebalance::UnderWay,
            _ => Rebalance::No,
        }
    }

    /// The inputs of the next decision about an Application: from its newest revision, or from its spec if that is not
    /// rendered yet.
    pub(super) fn subject(&self, now: Now, stored: &StoredApplication) -> Result<Subject, Unanswered> {
        let uid = &stored.view.metadata.uid;
        let newest = self.index.newest(uid).filter(|newest| newest.revision.spec_digest == stored.spec_digest);
        let snapshot = newest.map_or_else(|| rendered(&stored.view), |newest| Ok(Snapshot::stored(newest)))?;
        let previous = self.placement(uid);
        let courses = self.courses(now, &stored.view, &snapshot, previous.as_ref());
        Ok(Subject {
            problem: self.problem(now, &stored.view, &courses, previous),
            application: stored.view.clone(),
            priority: self.index.classes.of(&stored.view.spec.policies),
            binding: self.index.bindings.get(uid).cloned(),
            candidates: Vec::new(),
        })
    }
}

impl Inquiry {
    /// As JSON: an [`Account`] or a [`Drill`].
    pub fn answer(self) -> Result<Value, Unanswered> {
        let Self { revision, now, mut fleet, profiles, about } = self;
        let told = match about {
            About::One(subject, forecast) => {
                let Subject { application, problem, binding, candidates, .. } = *subject;
                let problem = Problem { profiles, ..problem };
                let ObjectName { namespace, name } = application.metadata.object_name();
                let told = match application.spec.other_scheduler() {
                    Some(scheduler) => {
                        let generation = application.metadata.generation;
                        let bound = Bound { scheduler, generation, binding: binding.as_deref() };
                        let solution = bind(&mut fleet, &problem, &bound);
                        account::describe(&fleet, &problem, &solution)
                    }
                    None => account::account(&mut fleet, &problem),
                };
                let held = problem.held.iter().filter_map(|cluster| Some(fleet.get(cluster)?.name.clone())).collect();
                let stored = problem.previous.as_deref().map(|placement| placement.claims.as_slice());
                let victims = match stored.filter(|claims| !claims.is_empty()) {
                    Some(claims) => account::leaving(claims),
                    None => account::leaving(&preempt::choose(&mut fleet, &problem, &candidates, "")),
                };
                let (application, revision) = (name, Some(revision));
                serde_json::to_value(Account {
                    application,
                    namespace,
                    revision,
                    victims,
                    held,
                    ..told.with_rollout(&fleet, &problem, forecast)
                })
            }
            About::Loss { lost, tenants, reserve } => {
                let mut tenants = tenants;
                tenants.iter_mut().for_each(|subject| subject.problem.profiles = profiles.clone());
                let tenants: Vec<Tenant<'_>> = tenants.iter().filter_map(Subject::tenant).collect();
                let told = drill::drill(&mut fleet, now, &lost, &tenants);
                serde_json::to_value(Drill { revision: Some(revision), reserve, ..told })
            }
        };
        told.map_err(|error| Unanswered::Unavailable(error.to_string()))
    }
}

impl Subject {
    pub(super) fn tenant(&self) -> Option<Tenant<'_>> {
        Tenant::of(&self.problem, self.application.spec.other_scheduler(), self.priority)
    }
}

fn refused(why: String) -> Unanswered {
    Unanswered::Refused(why)
}

fn rendered(application: &Application) -> Result<Snapshot, Unanswered> {
    Snapshot::preview(application)
        .map_err(|faults| refused(faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))
}
