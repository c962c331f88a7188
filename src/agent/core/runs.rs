//! Runs of one work: what the agent knows of objects that run to an end.
//!
//! Owns: which run was begun here, how it ended, and what is said of an object that is gone since. Must never: forget a run
//! that has ended while the work lists its object with the same content.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{
    agent::cluster::RUN,
    flow::{
        cron::is_cron_job,
        diff::{Action, Known},
        observe::Observed,
        runs::{self, Ends, Task},
    },
    model::{
        Digest, ObjectRef, pointer,
        report::{Fault, Health, ReplicaCount},
        run::{Run, RunState},
    },
};

#[derive(Debug, Clone, Default)]
pub struct Runs {
    /// What the manifests of the work ask for.
    tasks: BTreeMap<ObjectRef, Task>,
    known: BTreeMap<ObjectRef, Run>,
    /// Custom kinds with a time to live whose status does not say that they run: whoever deletes them, they have ended.
    silent: BTreeSet<ObjectRef>,
    /// What is said of objects that are not there, or not to be made here.
    observed: BTreeMap<ObjectRef, Observed>,
}

impl Runs {
    pub fn new(known: Vec<Run>) -> Self {
        Self { known: known.into_iter().map(|run| (run.object.clone(), run)).collect(), ..Self::default() }
    }

    /// All that the ledger keeps.
    pub fn all(&self) -> Vec<Run> {
        self.known.values().cloned().collect()
    }

    /// What the hub is told: runs of this cluster, of what the work asks for.
    pub fn told(&self) -> Vec<Run> {
        let known = self.known.values().filter(|run| !run.is_elsewhere() && self.of(&run.object).is_some());
        known.cloned().collect()
    }

    /// A work was taken, in which the hub says what it knows. Of runs that go on here the ledger knows more.
    pub fn learn(&mut self, tasks: BTreeMap<ObjectRef, Task>, ordered: &[Run]) {
        self.tasks = tasks;
        let tasks = &self.tasks;
        self.known.retain(|object, run| tasks.contains_key(object) && !run.is_elsewhere());
        self.silent.retain(|object| tasks.contains_key(object));
        for run in ordered {
            let is_known = self.known.get(&run.object).is_some_and(|known| known.content == run.content);
            let is_news = run.has_ended() || run.is_elsewhere();
            if tasks.contains_key(&run.object) && is_news && !is_known {
                self.known.insert(run.object.clone(), run.clone());
            }
        }
        self.observe();
    }

    /// The run that the manifest asks for, if it was begun.
    fn of(&self, object: &ObjectRef) -> Option<&Run> {
        let task = self.tasks.get(object)?;
        self.known.get(object).filter(|run| run.content == task.content)
    }

    pub fn is_to_begin(&self, object: &ObjectRef) -> bool {
        self.has(object) && self.of(object).is_none()
    }

    pub fn has(&self, object: &ObjectRef) -> bool {
        self.tasks.contains_key(object)
    }

    /// A manifest as it is written: its object says what it runs.
    pub fn marked(&self, object: &ObjectRef, mut manifest: Value) -> Value {
        if let Some(task) = self.tasks.get(object).filter(|task| task.ends != Ends::Moved) {
            let annotation = format!("/metadata/annotations/{}", pointer::escape(RUN));
            pointer::set(&mut manifest, &annotation, task.content.to_string().into());
        }
        manifest
    }

    /// What is to be done, where `action` is what would be done about any other object; and whether more is known now.
    pub fn action(&mut self, object: &ObjectRef, known: &Known, action: Action) -> (Action, bool) {
        let Some(task) = self.tasks.get(object).copied() else { return (action, false) };
        let action = runs::action(&task, self.known.get(object), known, action);
        let is_gone = *known == Known::Absent && action == Action::Nothing;
        let unseen = self.known.get_mut(object).filter(|run| is_gone && !run.has_ended() && !run.is_elsewhere());
        let changed = unseen.is_some();
        unseen.into_iter().for_each(|run| run.state = RunState::Unknown);
        if changed {
            self.observe();
        }
        (action, changed)
    }

    /// A live object of ours was seen; whether more is known now. `is_as_written`: it is what the manifest says.
    pub fn see(&mut self, object: &ObjectRef, live: &Value, made: Option<Digest>, is_as_written: bool) -> bool {
        let Some(task) = self.tasks.get(object) else { return false };
        // Objects that an older agent made say nothing.
        let Some(content) = made.or(is_as_written.then_some(task.content)) else { return false };
        if task.ends == Ends::Surely && !runs::says_it_runs(live) {
            self.silent.insert(object.clone());
        } else {
            self.silent.remove(object);
        }
        // An object with another content is about to be deleted: what is known of the run that is asked for stays.
        if content != task.content && self.of(object).is_some_and(|run| run.has_ended() || run.is_elsewhere()) {
            return false;
        }
        let (state, message) = match runs::ended(live) {
            Some(ended) if task.ends != Ends::Never => ended,
            _ if task.ends == Ends::Surely => (RunState::Running, String::new()),
            _ => return false,
        };
        let run = Run { object: object.clone(), content, state, elsewhere: String::new(), message };
        let known = self.known.get(object).filter(|known| known.content == content && !known.is_elsewhere());
        if known.is_some_and(|known| known.has_ended() || *known == run) {
            return false;
        }
        self.known.insert(object.clone(), run);
        self.observe();
        true
    }

    /// The member told that the object was deleted. What had not ended is to run again; whether more is known now.
    pub fn deleted(&mut self, object: &ObjectRef) -> bool {
        let Some(run) = self.known.get_mut(object).filter(|run| !run.has_ended() && !run.is_elsewhere()) else {
            return false;
        };
        if self.silent.remove(object) {
            run.state = RunState::Unknown;
            self.observe();
        } else {
            self.known.remove(object);
        }
        true
    }

    /// Whether the object is not begun here because it runs, or ran, in another cluster.
    pub fn is_elsewhere(&self, object: &ObjectRef) -> bool {
        self.of(object).is_some_and(Run::is_elsewhere)
    }

    /// What is said of the object instead of what is seen: its run has ended, or goes on elsewhere.
    pub fn observed(&self, object: &ObjectRef) -> Option<&Observed> {
        self.observed.get(object)
    }

    fn observe(&mut self) {
        let settled = self.tasks.keys().filter_map(|object| self.of(object));
        let settled = settled.filter(|run| run.has_ended() || run.is_elsewhere());
        self.observed = settled.map(|run| (run.object.clone(), observed(run))).collect();
    }
}

fn observed(run: &Run) -> Observed {
    let place = if run.is_elsewhere() { format!(" in {}", run.elsewhere) } else { String::new() };
    if is_cron_job(&run.object.gvk) {
        // Healthy: its part in the other cluster goes only when everything is ready here.
        let message = format!("starts no Jobs before its removal{place} is complete");
        return Observed { health: Health::Healthy, message, ..Observed::default() };
    }
    // Of a Job or a Pod it is known that it has no pods any more.
    let has_pods = matches!(run.object.gvk.group.as_str(), "" | "batch");
    let change = if has_pods { "pod template (an annotation is enough)" } else { "spec" };
    let (health, reason, message) = match run.state {
        RunState::Running => (Health::Progressing, "RunsElsewhere", format!("waits for its end{place}")),
        RunState::Succeeded => (Health::Healthy, "", format!("completed{place}")),
        RunState::Failed if run.message.is_empty() => (Health::Unhealthy, "Failed", format!("failed{place}")),
        RunState::Failed => (Health::Unhealthy, "Failed", format!("failed{place}: {}", run.message)),
        RunState::Unknown => (
            Health::Unknown,
            "EndNotSeen",
            format!(
                "was deleted{place} before its end was seen, so whether it succeeded is unknown; it is not run again: to run \
                 it again, change its {change}"
            ),
        ),
    };
    let fault = (run.state == RunState::Failed).then_some(Fault::Failed);
    let replicas = has_pods.then(ReplicaCount::default);
    Observed { health, reason: reason.into(), message, replicas, fault, ..Observed::default() }
}
