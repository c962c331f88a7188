//! Rules 4 and 6 across changes of the leader: a new leader gives every cluster a fresh term of grace, and places replicas only
//! in clusters whose agents it has heard.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Checker;
use crate::{
    hub::{control, keys},
    kinds,
    model::{Uid, Work, cluster::UNREACHABLE},
    store::{Operation, Revision, Transaction, object, raft::ReplicaId},
};

/// One turn at leading.
#[derive(Debug)]
pub struct Reign {
    pub replica: ReplicaId,
    /// When the leader's key was written, as a revision of the store.
    pub key: Revision,
    pub began_ms: u64,
    /// Clusters of which it has a sketch, and whose agents have spoken since it began.
    pub fresh: BTreeSet<Uid>,
}

impl Checker {
    /// An agent spoke to a replica.
    pub fn heard(&mut self, now_ms: u64, cluster: &Uid) {
        self.heard.insert(cluster.clone(), now_ms);
    }

    /// The leader was told of a cluster's sketch. It is fresh if the agent has spoken since the turn began, or if its
    /// stream was told to no leader before.
    pub fn sketch_told(&mut self, turn: u64, cluster: &Uid, stream_is_new: bool) {
        let heard_ms = self.heard.get(cluster).copied().unwrap_or_default();
        let fresh = |reign: &&mut Reign| stream_is_new || heard_ms >= reign.began_ms;
        if let Some(reign) = self.turns.get_mut(&turn).filter(fresh) {
            reign.fresh.insert(cluster.clone());
        }
    }

    /// A turn wants to write, so many milliseconds after it began by its own clock. Rule 4: it gives every cluster a fresh
    /// term of grace.
    pub fn proposed(&mut self, now_ms: u64, turn: u64, age_ms: u64, transaction: &Transaction) {
        if age_ms >= control::Settings::default().silence_ms {
            return;
        }
        let clusters = keys::prefix(&kinds::CLUSTER, None);
        for operation in &transaction.operations {
            let Operation::Put(key, value) = operation else { continue };
            let is_cluster = key.as_str().starts_with(&clusters);
            if is_cluster && !self.silent.contains(key) && object::decode(value).is_ok_and(|value| is_silent(&value)) {
                let replica = self.turns.get(&turn).map_or(0, |reign| reign.replica);
                let what = format!("replica {replica} calls {key} silent {age_ms} ms after it began to lead");
                self.violate(now_ms, 4, what);
            }
        }
    }

    /// Rule 6: a new leader decides on no cluster before its agent has been heard anew.
    pub(super) fn rise(&mut self, now_ms: u64, old: Option<&Work>, new: &Work) {
        let Some(reign) = self.deciding.and_then(|turn| self.turns.get(&turn)) else { return };
        let total = |work: &Work| work.manifests.iter().map(|manifest| self.replicas(manifest)).sum::<u32>();
        let (before, after) = (old.map_or(0, total), total(new));
        // What is given in full to each place is given to one that has it already, whatever its room.
        let concerns = self.divided_only || old.is_none_or(Work::is_removal);
        if concerns && after > before && !reign.fresh.contains(&new.cluster) {
            let (application, cluster, replica) = (&new.application, &new.cluster, reign.replica);
            let what = format!(
                "{application} in {cluster}: {before} became {after} by replica {replica}, which had not heard of its agent"
            );
            self.violate(now_ms, 6, what);
        }
    }
}

/// Whether a Cluster's status says that nothing is heard of it.
pub(super) fn is_silent(cluster: &Value) -> bool {
    let mut conditions = cluster["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["reason"] == UNREACHABLE)
}
