//! The results of survival checks, as every replica keeps them: in memory, added to reads and tables, never stored.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::RwLock;

use crate::model::{Uid, survival::Survival};

/// A result that is this much older than a new one is dropped: its Application is deleted, or cannot be checked.
const AGE_SECONDS_MAX: i64 = 86_400;

/// By Application. A shared handle; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Survivals(Arc<RwLock<BTreeMap<Uid, Survival>>>);

impl Survivals {
    pub fn get(&self, application: &Uid) -> Option<Survival> {
        self.0.read().get(application).cloned()
    }

    pub fn all(&self) -> Vec<(Uid, Survival)> {
        self.0.read().clone().into_iter().collect()
    }

    /// Replaces the results of these Applications.
    pub fn learn(&self, survivals: Vec<(Uid, Survival)>) {
        let Some(newest) = survivals.iter().map(|(_, survival)| survival.checked_at).max() else { return };
        let oldest = newest.plus_seconds(-AGE_SECONDS_MAX);
        let mut known = self.0.write();
        known.retain(|_, survival| survival.checked_at > oldest);
        known.extend(survivals);
    }
}
