//! ApprovalRequests: one for each rollout that waits for an approval.
//!
//! They follow the stored placement, so a request never precedes its rollout. Must never: overwrite a decision, or count
//! the request of another Application of the same name.

use std::{cmp::Reverse, collections::BTreeMap};

use serde_json::json;

use super::{Controller, Purpose, index::Touched, lanes::unchanged, revisions::owned_object};
use crate::{
    flow::rollout::approval::{awaited, is_current},
    hub::keys,
    kinds::APPROVAL_REQUEST,
    model::{
        Now, Uid,
        rollout::approval::{ApprovalRequest, request_name},
    },
    store::{Entry, Key, Operation, Revision, Transaction, object},
};

/// A write may fail, so the requests of its Application are compared again after this time.
const VERIFY_MS: u64 = 1_000;

/// The stored ApprovalRequests.
#[derive(Default)]
pub struct Approvals {
    requests: BTreeMap<(Uid, Key), (Revision, ApprovalRequest)>,
    applications: BTreeMap<Key, Uid>,
}

impl Approvals {
    pub fn read(&mut self, key: &Key, entry: Option<&Entry>, touched: &mut Touched) -> Result<(), object::Invalid> {
        if let Some(application) = self.applications.remove(key) {
            self.requests.remove(&(application.clone(), key.clone()));
            touched.approvals.insert(application);
        }
        let Some(entry) = entry else { return Ok(()) };
        let request: ApprovalRequest = object::view(&entry.value)?;
        let application = request.spec.application_uid.clone();
        self.requests.insert((application.clone(), key.clone()), (entry.modified, request));
        self.applications.insert(key.clone(), application.clone());
        touched.approvals.insert(application);
        Ok(())
    }

    /// The requests of one Application, each with its key and the revision of its last change.
    pub fn of<'a>(&'a self, application: &'a Uid) -> impl Iterator<Item = (&'a Key, Revision, &'a ApprovalRequest)> {
        let from = self.requests.range((application.clone(), Key::new(""))..);
        let own = from.take_while(move |((owner, _), _)| owner == application);
        own.map(|((_, key), (modified, request))| (key, *modified, request))
    }
}

impl Controller {
    pub(super) fn follow_approvals(&mut self, now: Now, touched: &Touched) {
        for application in &touched.approvals {
            self.mark(application, now.monotonic_ms, true);
        }
        for application in touched.approvals.iter().chain(&touched.placements).chain(&touched.gone) {
            if !self.approval_writes(now, application).is_empty() {
                self.approvals_due.mark(application, now.monotonic_ms, false);
            }
        }
    }

    pub(super) fn settle_approvals(&mut self, now: Now) {
        self.approvals_due.ripen(now.monotonic_ms, |_, at_ms| (Reverse(0), at_ms));
        let due: Vec<Uid> = self.approvals_due.ripe().map(|(application, _)| application.clone()).collect();
        for application in due {
            self.approvals_due.remove(&application);
            let writes = self.approval_writes(now, &application);
            if !writes.is_empty() {
                let compares = writes.iter().map(|(write, modified)| unchanged(write.key().clone(), *modified));
                let compares = self.leader_compare().into_iter().chain(compares).collect();
                let operations = writes.into_iter().map(|(write, _)| write).collect();
                self.commit(Purpose::Sweep, Transaction { compares, operations });
                self.approvals_due.mark(&application, now.monotonic_ms + VERIFY_MS, false);
            }
        }
    }

    /// Deletes outdated requests and creates the awaited one. Each write has the revision that its key must still have.
    fn approval_writes(&self, now: Now, application: &Uid) -> Vec<(Operation, Option<Revision>)> {
        let stored = self.index.applications.get(application);
        let stored = stored.filter(|stored| stored.view.metadata.deletion_timestamp.is_none());
        let placement = stored.and_then(|_| self.index.placement(application));
        let outdated = self.index.approvals.of(application).filter(|(_, _, request)| {
            !placement.as_deref().is_some_and(|placement| is_current(&request.spec, placement))
        });
        let missing = stored.zip(placement.as_deref().and_then(awaited)).and_then(|(stored, spec)| {
            let metadata = &stored.view.metadata;
            let name = request_name(&metadata.name, spec.rollout, spec.wave);
            let key = keys::key(&APPROVAL_REQUEST, &metadata.namespace, &name);
            let is_missing = self.index.approvals.of(application).all(|(known, ..)| *known != key);
            let request = owned_object(now, stored, (&APPROVAL_REQUEST, &name), json!(spec));
            is_missing.then(|| (Operation::Put(key, object::encode(&request)), None))
        });
        outdated.map(|(key, modified, _)| (Operation::Delete(key.clone()), Some(modified))).chain(missing).collect()
    }
}
