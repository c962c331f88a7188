//! Drills: a cluster counts as silent for some time because a user requests it.
//!
//! Owns: when a drill begins and ends. Its agent is still heard ([`super::liveness`]), so the end takes effect at once. Must
//! never: let a drill outlast its duration, or delay the failover of a cluster that is really lost.

use serde_json::Value;

use super::{Controller, clusters::Member};
use crate::{
    kinds::drill::{DRILL_ANNOTATION, DRILL_AUTHOR_ANNOTATION, DRILL_BEGAN_ANNOTATION, DrillRequest},
    model::{Cluster, Now, Timestamp, Uid, time::human_duration},
    store::object,
};

/// The age of a drill. The wall clock is read once; from then on the monotonic clock of this leader counts.
#[derive(Debug, Clone, Copy)]
pub struct DrillClock {
    pub began: Timestamp,
    seen: Now,
}

impl DrillClock {
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        self.seen.wall.millis_since(self.began) + now_ms.saturating_sub(self.seen.monotonic_ms)
    }
}

impl Controller {
    pub(super) fn is_drilled(&self, cluster: &Uid) -> bool {
        self.members.get(cluster).is_some_and(|member| member.liveness.drill.is_some())
    }

    /// A Cluster changed in the store: its drill may have begun or ended.
    pub(super) fn on_drill(&mut self, now: Now, view: &Cluster) {
        let Some(member) = self.members.get_mut(&view.metadata.uid) else { return };
        let began = DrillRequest::of(&view.metadata).map(|drill| drill.began);
        if began != member.liveness.drill.map(|clock| clock.began) {
            member.liveness.drill = began.map(|began| DrillClock { began, seen: now });
            self.look_at(now, &view.metadata.uid);
        }
    }

    /// Removes the drill from `object` when its time is over, or when any cluster has really fallen silent.
    pub(super) fn settle_drill(&mut self, now: Now, view: &Cluster, object: &mut Value) {
        let uid = &view.metadata.uid;
        let Some(drill) = DrillRequest::of(&view.metadata) else { return };
        let Some(clock) = self.members.get(uid).and_then(|member| member.liveness.drill) else { return };
        let (age_ms, silence_ms) = (clock.age_ms(now.monotonic_ms), self.settings.silence_ms);
        let has_fallen_silent = |(_, member): &(&Uid, &Member)| {
            let silent_ms = member.liveness.heard.map(|(heard_ms, _)| now.monotonic_ms.saturating_sub(heard_ms));
            silent_ms.is_some_and(|silent_ms| (silence_ms..silence_ms + age_ms).contains(&silent_ms))
        };
        let silent = self.members.iter().filter(has_fallen_silent).find_map(|(other, _)| self.fleet.get(other));
        let (reason, why) = match (silent, drill.lasts_ms.saturating_sub(age_ms)) {
            (_, 0) => ("DrillEnded", "its time is over".to_owned()),
            (Some(silent), _) => ("DrillAborted", format!("cluster {} has really fallen silent", silent.name)),
            (None, left_ms) => return self.look_at_cluster(now, uid, Some(left_ms.min(silence_ms / 2))),
        };
        let message = format!("the drill of {} ended after {}: {why}", drill.author, human_duration(age_ms));
        self.tell_of_cluster(now, uid, age_ms < drill.lasts_ms, reason, message);
        if let Some(annotations) = object::annotations_mut(object) {
            for key in [DRILL_ANNOTATION, DRILL_AUTHOR_ANNOTATION, DRILL_BEGAN_ANNOTATION] {
                annotations.remove(key);
            }
        }
    }
}
