//! The ClusterGrants that admission needs for an object that is written.

use serde_json::Value;

use super::{Api, status::Result};
use crate::{
    flow::admit::needs_grant,
    hub::keys,
    kinds::{APPLICATION, CLUSTER_GRANT, Kind},
    model::Grant,
    store::{List, object},
};

/// Reads from the store, so that a grant counts on every replica as soon as its write is acknowledged. Nothing is read for
/// an object that needs no grant.
pub async fn read(api: &Api, kind: &Kind, object: &Value) -> Result<Vec<Grant>> {
    if kind.gvk != APPLICATION.gvk || !needs_grant(object) {
        return Ok(Vec::new());
    }
    let all = List { prefix: keys::prefix(&CLUSTER_GRANT, None), after: None, limit: 0, at: None };
    let entries = api.store.list(all).await?.entries;
    Ok(entries.iter().filter_map(|entry| Some(Grant::of(&object::decode(&entry.value).ok()?))).collect())
}
