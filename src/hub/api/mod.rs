//! The Kubernetes API: generic over [`Kind`], so that kubectl, client-go and their like work on the hub's kinds as on
//! any.
//!
//! Owns: routing, content negotiation, the write pipeline, watches, discovery, and `Status` errors. Must never: decide
//! where anything runs, write what control owns, or ignore what it does not serve: that is refused in words.

mod bind;
mod body;
mod clusters;
mod commit;
mod delete;
mod discovery;
mod grants;
mod lane;
mod names;
pub mod namespaces;
mod openapi;
mod patch;
mod path;
pub mod ports;
mod protobuf;
mod query;
mod questions;
mod read;
mod reviews;
mod revisions;
mod selector;
mod serve;
mod status;
mod table;
mod views;
mod watch;
mod write;

use std::{collections::BTreeMap, sync::Arc};

use axum::Router;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use self::{
    lane::Lane,
    ports::{Admit, Clusters, Group, Overlay, View},
};
pub use self::{revisions::RevisionStatuses, views::Decisions};
use super::{
    auth::{Audit, Tokens},
    desk::Questions,
    limits,
    metrics::Metrics,
};
use crate::{
    kinds::{Kind, strict::Finding},
    model::{FieldError, Grant, GroupVersionKind, Timestamp, Uid},
    store::{self, Outcome, Store, Transaction},
};

/// What the API is made of.
pub struct Setup {
    pub store: Arc<dyn Store>,
    pub tokens: Tokens,
    pub audit: Arc<Audit>,
    pub metrics: Arc<Metrics>,
    pub views: BTreeMap<GroupVersionKind, Arc<dyn View>>,
    /// Where the hub has replicas.
    pub group: Option<Arc<dyn Group>>,
    /// The way to the leader, for what only it can answer.
    pub questions: Option<Questions>,
    pub overlays: BTreeMap<GroupVersionKind, Arc<dyn Overlay>>,
    pub admissions: BTreeMap<GroupVersionKind, Admit>,
    pub clusters: Clusters,
    /// `HOST:PORT`, as discovery names the server.
    pub address: String,
    /// Ends watches.
    pub stop: CancellationToken,
}

pub struct Api {
    setup: Setup,
    /// Requests under way, by lane.
    people: Arc<Lane>,
    anonymous: Arc<Lane>,
    watches: Arc<Lane>,
    /// Questions about placement.
    reviews: Arc<Lane>,
}

impl std::ops::Deref for Api {
    type Target = Setup;

    fn deref(&self) -> &Setup {
        &self.setup
    }
}

impl Api {
    pub fn new(setup: Setup) -> Arc<Self> {
        Arc::new(Self {
            setup,
            people: Lane::new(limits::PEOPLE_REQUESTS_MAX),
            anonymous: Lane::new(limits::ANONYMOUS_REQUESTS_MAX),
            watches: Lane::new(limits::WATCHES_MAX),
            reviews: Lane::new(limits::QUESTIONS_MAX),
        })
    }

    /// Everything that is not gRPC.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(serve::handle).with_state(self.clone())
    }

    fn now(&self) -> Timestamp {
        Timestamp(jiff::Timestamp::now())
    }

    async fn commit(&self, transaction: Transaction) -> Result<Outcome, store::Error> {
        commit::commit(&*self.store, transaction).await
    }

    fn view(&self, kind: &Kind) -> Option<Arc<dyn View>> {
        self.views.get(&kind.gvk).cloned()
    }

    fn overlay(&self, kind: &Kind, object: &mut Value) {
        if let Some(overlay) = self.overlays.get(&kind.gvk) {
            let uid = Uid::from(object["metadata"]["uid"].as_str().unwrap_or_default());
            overlay.apply(&uid, object);
        }
    }

    /// Everything that is wrong with an object, or the warnings where nothing is.
    fn admit(
        &self,
        kind: &Kind,
        object: &Value,
        old: Option<&Value>,
        grants: &[Grant],
    ) -> Result<Vec<Finding>, Vec<FieldError>> {
        let Some(admit) = self.admissions.get(&kind.gvk) else { return Ok(vec![]) };
        let faults = (admit.faults)(object, old, grants);
        if faults.is_empty() { Ok((admit.warnings)(object)) } else { Err(faults) }
    }
}

#[cfg(test)]
mod tests;
