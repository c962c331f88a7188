//! Preflights: whether this cluster could run a part of an Application if another cluster were lost.
//!
//! The agent looks for the objects that the pods need, then tries each manifest with a server-side dry run as the executor
//! of the namespace. It makes one call at a time, and only while no work waits. Must never: store an object of the
//! Application, or send the content of an object to the hub.

use std::{collections::VecDeque, sync::Arc};

use serde_json::Value;

use super::{Answer, Call, Core, Effect, member::Doing};
use crate::{
    agent::cluster::{EXECUTOR, OWNER_LABEL, Rejection},
    flow::{adopt, diff},
    model::{
        GroupVersionKind, Now, ObjectName, ObjectRef,
        survival::{MISSING_MAX, Preflight, PreflightOutcome, PreflightResult},
    },
};

/// The API server needs a moment until a new RoleBinding takes effect.
const BINDING_MS: u64 = 1_000;

/// The preflight in progress.
#[derive(Debug)]
pub struct Checking {
    preflight: Arc<Preflight>,
    steps: VecDeque<Step>,
    /// The call of the first step is not answered yet.
    awaits_answer: bool,
    /// No call is made before this time.
    pub pause_until_ms: Option<u64>,
    has_executor: bool,
    missing: Vec<ObjectRef>,
    refused: Option<String>,
    /// Why a step had no result.
    unknown: Option<String>,
}

#[derive(Debug)]
enum Step {
    FindExecutor,
    CreateExecutor,
    FindNeeded(ObjectRef),
    /// Whether the name of the object at this index is free.
    FindOwner(ObjectRef, usize),
    DryRun(ObjectRef, usize),
}

impl Checking {
    pub fn new(preflight: Arc<Preflight>) -> Self {
        let executor = (!preflight.objects.is_empty()).then_some(Step::FindExecutor);
        let needs = preflight.needs.iter().cloned().map(Step::FindNeeded);
        let objects = preflight.objects.iter().enumerate();
        let objects = objects.filter_map(|(index, object)| Some(Step::FindOwner(ObjectRef::of(object)?, index)));
        Self {
            steps: executor.into_iter().chain(needs).chain(objects).collect(),
            preflight,
            awaits_answer: false,
            pause_until_ms: None,
            has_executor: true,
            missing: Vec::new(),
            refused: None,
            unknown: None,
        }
    }

    /// `None` once the outcome is known.
    fn next_call(&self) -> Option<Call> {
        let namespace = self.preflight.namespace.clone();
        Some(match self.steps.front().filter(|_| self.refused.is_none() && self.missing.len() < MISSING_MAX)? {
            Step::FindExecutor => Call::Get(ObjectRef {
                gvk: GroupVersionKind::new("rbac.authorization.k8s.io", "v1", "RoleBinding"),
                name: ObjectName::new(&namespace, EXECUTOR),
            }),
            Step::CreateExecutor => Call::EnsureNamespace(namespace),
            Step::FindNeeded(object) | Step::FindOwner(object, _) => Call::Get(object.clone()),
            Step::DryRun(_, index) => {
                let object = self.preflight.objects[*index].clone();
                Call::DryRun { namespace, object: diff::prepared(object, OWNER_LABEL, &self.preflight.application) }
            }
        })
    }

    /// Takes the answer to a call; ignores it if the call was made for an earlier preflight.
    pub fn answered(&mut self, now: Now, answer: Answer) {
        if !std::mem::take(&mut self.awaits_answer) {
            return;
        }
        let Some(step) = self.steps.pop_front() else { return };
        match (step, answer) {
            (Step::FindExecutor, Answer::Got(Ok(None))) if self.preflight.prepares => {
                self.steps.push_front(Step::CreateExecutor);
            }
            (Step::FindExecutor, Answer::Got(found)) => {
                self.has_executor = matches!(found, Ok(Some(_)));
                self.unknown = found.err().map(|rejection| rejection.message);
            }
            (_, Answer::Namespace(Ok(_))) => self.pause_until_ms = Some(now.monotonic_ms + BINDING_MS),
            (_, Answer::Namespace(Err(rejection))) => {
                self.has_executor = false;
                self.rejected(&format!("namespace {}", self.preflight.namespace), rejection);
            }
            (Step::FindNeeded(object), Answer::Got(Ok(None))) => self.missing.push(object),
            (Step::FindOwner(object, index), Answer::Got(Ok(live))) => self.found(object, index, live.as_ref()),
            (Step::FindOwner(object, _), Answer::Got(Err(rejection))) if rejection.reason == "KindUnknown" => {
                self.rejected(&object.kind_and_name(), rejection);
            }
            (Step::DryRun(object, _), Answer::DryRun(Err(rejection))) => {
                self.rejected(&object.kind_and_name(), rejection);
            }
            (_, Answer::Got(Err(rejection))) => self.unknown = Some(rejection.message),
            _ => {}
        }
    }

    /// An object that exists gets no dry run: its manifest lacks values here, which would count as a change.
    fn found(&mut self, object: ObjectRef, index: usize, live: Option<&Value>) {
        let Some(live) = live else {
            if self.has_executor {
                self.steps.push_front(Step::DryRun(object, index));
            }
            return;
        };
        let is_usable = match live["metadata"]["labels"][OWNER_LABEL].as_str() {
            Some(owner) => owner == self.preflight.application.as_str(),
            None => diff::adopts(&self.preflight.objects[index]) && adopt::manager(live).is_none(),
        };
        if !is_usable {
            self.refused = Some(format!("{}: it exists and has another owner", object.kind_and_name()));
        }
    }

    fn rejected(&mut self, what: &str, rejection: Rejection) {
        match rejection.is_unanswered() || rejection.reason == "TooManyRequests" {
            true => self.unknown = Some(rejection.message),
            false => self.refused = Some(format!("{what}: {}", rejection.message)),
        }
    }

    fn result(self) -> PreflightResult {
        let outcome = match (self.refused, self.unknown) {
            _ if !self.missing.is_empty() => PreflightOutcome::Missing(self.missing),
            (Some(why), _) => PreflightOutcome::Refused(why),
            (None, Some(why)) => PreflightOutcome::Unknown(why),
            (None, None) if self.has_executor => PreflightOutcome::Passed,
            (None, None) => PreflightOutcome::NoDryRun,
        };
        PreflightResult { id: self.preflight.id, outcome }
    }
}

impl Core {
    /// Makes the next call of the preflight, or ends it. Works have had their turn before.
    pub(super) fn check(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_free = self.may_act() && self.budget_at_ms.is_none() && self.calls.len() < self.config.calls_max;
        let Some(checking) = &mut self.checking else { return };
        checking.pause_until_ms.take_if(|until_ms| *until_ms <= now.monotonic_ms);
        let is_calling = self.calls.values().any(|doing| matches!(doing, Doing::Preflight));
        if !is_free || is_calling || checking.pause_until_ms.is_some() {
            return;
        }
        let Some(call) = checking.next_call() else {
            self.outbox.preflight = self.checking.take().map(Checking::result);
            return;
        };
        match self.budget.take(now.monotonic_ms) {
            Ok(()) => {
                checking.awaits_answer = true;
                self.call(Doing::Preflight, call, effects);
            }
            Err(at_ms) => checking.pause_until_ms = Some(at_ms),
        }
    }
}
