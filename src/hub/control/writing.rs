//! Writing: the decision about an Application and its status, as one transaction and its events.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Controller,
    index::StoredApplication,
    lanes::{Plan, unchanged},
    revisions::Snapshot,
    runs::differ_in_progress,
};
use crate::{
    flow::{rollout, rollup},
    hub::{
        events::{About, Note},
        limits::STORED_OBJECT_BYTES_MAX,
        records,
    },
    kinds::{APPLICATION, application::WORKS_FINALIZER},
    model::{Now, Placement, Uid},
    store::{Operation, Transaction, object},
};

impl Controller {
    /// Writes the decision, if there is one, and the status, if it changed, in one transaction that only succeeds if
    /// the Application has not changed since it was read.
    pub(super) fn write(
        &mut self,
        now: Now,
        stored: &StoredApplication,
        snapshot: Option<Snapshot>,
        next: Option<Placement>,
    ) {
        let uid = &stored.view.metadata.uid;
        let before = summary(stored);
        let known = self.index.placement(uid);
        let placement = next.as_ref().or(known.as_deref());
        let status = self.status(now, stored, &before, snapshot.as_ref(), placement);
        let value = with_status(stored, &status);
        let fresh = snapshot.as_ref().is_some_and(|snapshot| !snapshot.pieces.is_empty());
        if value == stored.entry.value && next.is_none() && !fresh {
            return;
        }
        let moved = next.as_ref().filter(|next| !known.as_deref().is_some_and(|known| differ_in_progress(known, next)));
        self.tell_of_change(now, stored, snapshot.as_ref().filter(|_| fresh), moved, &before, &status);
        if let Some((known, next)) = known.as_deref().zip(moved) {
            self.tell_of_staying(now, stored, snapshot.as_ref(), (known, next));
        }
        for notice in
            known.as_deref().zip(next.as_ref()).into_iter().flat_map(|(known, next)| rollout::events(known, next))
        {
            self.tell(now, stored, notice.is_warning, notice.reason, notice.message);
        }
        let mut plan = self.application_plan(stored, value);
        if let Some(snapshot) = snapshot.filter(|_| fresh) {
            plan.revision = Some((snapshot.name, snapshot.revision));
            plan.pieces = snapshot.pieces;
        }
        if let Some(next) = next {
            self.add_placement(&mut plan, uid, next);
        }
        self.written_ms.insert(uid.clone(), now.monotonic_ms);
        self.begin(uid, plan);
    }

    pub(super) fn application_plan(&self, stored: &StoredApplication, value: Bytes) -> Plan {
        let key = stored.entry.key.clone();
        let pointer = Transaction {
            compares: vec![unchanged(key.clone(), Some(stored.entry.modified))],
            operations: vec![Operation::Put(key, value)],
        };
        Plan { pointer, ..Plan::default() }
    }

    /// Chunks first, the head with a compare on its predecessor, and the predecessor's chunks deleted with it.
    pub(super) fn add_placement(&self, plan: &mut Plan, uid: &Uid, next: Placement) {
        let (chunks, (head, value)) = records::encode(&next);
        plan.pieces.extend(chunks.into_iter().map(|(key, value)| Operation::Put(key, value)));
        let known = self.index.placements.get(uid);
        plan.pointer.compares.push(unchanged(head.clone(), known.map(|known| known.modified)));
        plan.pointer.operations.push(Operation::Put(head, value));
        let old = known.into_iter().flat_map(|known| records::chunk_keys(&known.placement));
        plan.pointer.operations.extend(old.map(Operation::Delete));
        plan.placement = Some(Arc::new(next));
    }

    fn status(
        &self,
        now: Now,
        stored: &StoredApplication,
        previous: &Value,
        snapshot: Option<&Snapshot>,
        placement: Option<&Placement>,
    ) -> Value {
        let uid = &stored.view.metadata.uid;
        let newest = self.index.newest(uid).map(|newest| (newest.name.as_str(), newest.revision.as_ref()));
        let revision = snapshot.map(|snapshot| (snapshot.name.as_str(), snapshot.revision.as_ref())).or(newest);
        let rows = placement.into_iter().flat_map(|placement| &placement.rows);
        let runs = rows.filter_map(|row| Some((&*row.revision, self.revision_named(uid, &row.revision, snapshot)?)));
        let name = |cluster: &Uid| Some(self.fleet.get(cluster)?.name.clone());
        let held = self.brake.clusters_of(uid).iter().filter_map(name).collect();
        rollup::status(
            now,
            &rollup::Facts {
                application: &stored.view,
                has_held_edit: stored.has_held_edit,
                previous,
                revision,
                revisions: &runs.collect(),
                placement,
                reports: &self.index.reports_of(uid),
                clusters: &self.outages,
                countdowns: &self.countdowns(now, placement),
                faults: self.render_faults.get(uid).map(|known| known.faults.as_slice()).unwrap_or_default(),
                plugin: self.plugins.failure(uid),
                class: self.index.classes.missing(&stored.view.spec.policies),
                held: &held,
                risk: self.checks.risk(&stored.view.metadata),
                failover_defaults: &self.index.failover_defaults,
            },
        )
    }

    pub(super) fn status_of_deleted(&self, now: Now, stored: &StoredApplication, placement: &Placement) -> Value {
        let previous = summary(stored);
        self.status(now, stored, &previous, None, Some(placement))
    }

    fn tell_of_change(
        &mut self,
        now: Now,
        stored: &StoredApplication,
        fresh: Option<&Snapshot>,
        next: Option<&Placement>,
        before: &Value,
        after: &Value,
    ) {
        if let Some(snapshot) = fresh {
            let objects: usize = snapshot.revision.components.iter().map(|component| component.manifests.len()).sum();
            self.tell(now, stored, false, "Rendered", format!("{}: {objects} objects", snapshot.name));
            self.tell_of_runs(now, stored, &snapshot.revision);
        }
        if let Some(next) = next {
            let sum = after["placement"]["sum"].as_str().unwrap_or_default();
            if next.unplaced.is_empty() {
                let names: Vec<_> = next.rows.iter().map(|row| row.cluster_name.as_str()).take(10).collect();
                self.tell(now, stored, false, "Placed", format!("{sum} in {}", names.join(", ")));
            }
            for (component, what) in &next.unplaced {
                self.tell(now, stored, true, rollup::why_unplaced(next, component), format!("{component}: {what}"));
            }
            if let Some(words) = rollup::making_room(next) {
                self.tell(now, stored, false, "Preempting", words);
            }
            for (component, words) in &next.preempted {
                self.tell(now, stored, true, "Preempted", format!("{component}: {words}"));
            }
        }
        let (old, new) = (before["status"].as_str().unwrap_or_default(), after["status"].as_str().unwrap_or_default());
        let message = || {
            let conditions = after["conditions"].as_array().into_iter().flatten();
            let ready =
                conditions.filter(|condition| condition["type"] == "Ready").find_map(|ready| ready["message"].as_str());
            ready.unwrap_or_default().to_owned()
        };
        match new {
            _ if old == new => {}
            "running" => self.tell(now, stored, false, "Running", message()),
            "unhealthy" => self.tell(now, stored, true, "Unhealthy", message()),
            _ => {}
        }
    }

    pub(super) fn tell(
        &mut self,
        now: Now,
        stored: &StoredApplication,
        warning: bool,
        reason: &'static str,
        message: String,
    ) {
        let metadata = &stored.view.metadata;
        let about = About { gvk: APPLICATION.gvk.clone(), name: metadata.object_name(), uid: metadata.uid.clone() };
        self.note(now, &Note { about, warning, reason: reason.into(), message });
    }
}

/// The phase and the conditions of the stored status. The next status depends on nothing else of it.
fn summary(stored: &StoredApplication) -> Value {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Status {
        status: Value,
        conditions: Value,
    }
    let Status { status, conditions } = stored.split.as_ref().and_then(|split| split.status().ok()).unwrap_or_default();
    Value::from_iter([("status", status), ("conditions", conditions)])
}

/// The stored form of an Application with this status and with the hub's finalizer.
fn with_status(stored: &StoredApplication, status: &Value) -> Bytes {
    let finalizers = &stored.view.metadata.finalizers;
    let has_finalizer = finalizers.iter().any(|finalizer| finalizer == WORKS_FINALIZER);
    if has_finalizer
        && let Some(value) = stored.split.as_ref().map(|split| split.with_status(status))
        && value.len() <= STORED_OBJECT_BYTES_MAX
    {
        return value;
    }
    let mut object = stored.object();
    if !has_finalizer {
        object["metadata"]["finalizers"] = finalizers.iter().map(String::as_str).chain([WORKS_FINALIZER]).collect();
    }
    object["status"] = status.clone();
    encode(object)
}

/// The stored form; if it would be too large, with a status of only conditions and counts.
pub(super) fn encode(mut object: Value) -> Bytes {
    let value = object::encode(&object);
    if value.len() <= STORED_OBJECT_BYTES_MAX {
        return value;
    }
    for (list, detail) in [("services", None), ("appliedResources", None), ("placement", Some("rows"))] {
        match detail {
            Some(detail) => object["status"][list][detail] = json!([]),
            None => object["status"][list] = json!([]),
        }
    }
    object::encode(&object)
}
