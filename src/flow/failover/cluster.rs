//! When a cluster counts as lost, and when it counts again.
//!
//! The condition `FailedOver` of the Cluster stores the [`FailoverPhase`], so a new leader continues from it.

use super::{
    brake::{self, Census, Surroundings},
    times::{CALM_GRACES, FINAL_GRACES, LONG_GRACES, SHORT_GRACES, patience_ms, probation_ms},
};
use crate::{
    kinds::{
        cluster::{FAILOVER_ANNOTATION, FAILOVER_AUTHOR_ANNOTATION},
        drill::DrillRequest,
    },
    model::{
        Cluster, Timestamp,
        cluster::{AWAITING_CONFIRMATION, FAILED_OVER, READY, UNREACHABLE},
        condition::Truth,
        time::human_duration,
    },
    planted::{Bug, is_planted},
};

const RETURNING: &str = "Returning";
const ELSEWHERE: &str = "replicas that may run twice run in other clusters";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverPhase {
    /// Silent for long enough, but the brake holds.
    Waiting,
    Lost,
    /// Heard again, and not yet ready for long enough.
    Returning,
    /// Silent again while it was returning, and the brake holds: its stand-ins stay, and no others start.
    WaitingAgain,
    Returned,
}

/// What the leader hears of the agent of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// Nothing yet: the leader is new.
    Awaited,
    /// `ready_ms`: for how long this leader has seen the cluster ready without a break.
    Heard {
        ready_ms: Option<u64>,
    },
    /// Silent since a planned stop, a short time ago.
    Stopped,
    Unreachable,
}

/// A cluster as the leader sees it at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Watched<'a> {
    pub now: Timestamp,
    pub grace_ms: u64,
    /// However short the grace: clusters that were cut off together are all Unreachable before the brake counts them.
    pub patience_ms_min: u64,
    /// As it is stored.
    pub cluster: &'a Cluster,
    pub contact: Contact,
    /// The last heartbeat that this leader received.
    pub last_beat: Option<Timestamp>,
    /// Since that heartbeat, or since the leader began to wait for one, on its monotonic clock.
    pub silent_ms: u64,
}

/// What the condition `FailedOver` is to say.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Verdict {
    /// `None`: the cluster has no such condition.
    pub phase: Option<FailoverPhase>,
    pub message: String,
    /// After this time the verdict may be another one, even if nothing else happens.
    pub valid_ms: Option<u64>,
}

impl FailoverPhase {
    /// As it is stored.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        let condition = cluster.status.conditions.get(FAILED_OVER)?;
        Some(match (condition.status, condition.reason.as_str()) {
            (Truth::True, RETURNING) => Self::Returning,
            (Truth::True, AWAITING_CONFIRMATION) => Self::WaitingAgain,
            (Truth::True, _) => Self::Lost,
            (_, AWAITING_CONFIRMATION) => Self::Waiting,
            _ => Self::Returned,
        })
    }

    /// Whether other clusters stand in: the status of the condition.
    pub fn is_failed_over(self) -> bool {
        matches!(self, Self::Lost | Self::Returning | Self::WaitingAgain)
    }

    /// Whether the brake holds a failover back.
    pub fn is_braked(self) -> bool {
        matches!(self, Self::Waiting | Self::WaitingAgain)
    }

    /// The reason of the condition.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Waiting | Self::WaitingAgain => AWAITING_CONFIRMATION,
            Self::Lost => UNREACHABLE,
            Self::Returning => RETURNING,
            Self::Returned => "Returned",
        }
    }
}

impl Watched<'_> {
    /// The next phase. `surroundings` looks at the whole fleet, and is called only if the brake has to be asked.
    pub fn judge(&self, surroundings: impl FnOnce() -> Surroundings) -> Verdict {
        use FailoverPhase::{Lost, Returned, Returning, WaitingAgain};
        let stored = FailoverPhase::of(self.cluster);
        // A new leader does not know when the cause of the brake ended.
        let is_inherited = self.last_beat.is_none() && stored.is_some_and(FailoverPhase::is_braked);
        let calm_ms = if is_inherited { CALM_GRACES * self.grace_ms } else { 0 };
        let patience_left_ms = self.patience_ms().max(calm_ms).saturating_sub(self.silent_ms);
        match (stored, self.contact, self.requested_by()) {
            (Some(Lost | Returning | WaitingAgain), Contact::Heard { .. }, _) => self.returning(),
            (_, Contact::Awaited, _) | (Some(Lost), ..) | (Some(Returned), Contact::Heard { .. }, _) => {
                self.unchanged()
            }
            (Some(Returning | WaitingAgain), Contact::Stopped, None) => self.unchanged(),
            (_, Contact::Heard { .. }, _) | (_, Contact::Stopped, None) => Verdict::default(),
            (_, _, Some(user)) => lost(format!("{user} requested it")),
            _ if patience_left_ms > 0 => Verdict { valid_ms: Some(patience_left_ms), ..self.unchanged() },
            _ => self.overdue(&surroundings()),
        }
    }

    /// The silence after which this cluster fails over.
    pub fn patience_ms(&self) -> u64 {
        patience_ms(self.grace_ms, &self.cluster.status.failovers, self.now).max(self.patience_ms_min)
    }

    /// For how long a cluster that has failed over counts as silent; `None` while it is heard.
    pub fn lost_ms(&self) -> Option<u64> {
        let stored_ms = match (self.contact, self.last_beat) {
            (Contact::Heard { .. }, _) => return None,
            // The previous leader heard it, and this one may hear it at any moment.
            (Contact::Awaited, None) if FailoverPhase::of(self.cluster) == Some(FailoverPhase::Returning) => {
                return None;
            }
            // A silence after its return counts only once the brake has let it pass.
            _ if FailoverPhase::of(self.cluster) != Some(FailoverPhase::Lost) => return Some(0),
            (_, None) => self.stored_ms(Truth::Unknown).map_or(0, |unknown_ms| unknown_ms + self.grace_ms),
            (_, Some(_)) => 0,
        };
        // A user knows that it is lost: nothing has to be waited for.
        let requested_ms = self.requested_by().map_or(0, |_| LONG_GRACES * self.grace_ms);
        // A drill never lasts long enough to preempt.
        let most_ms = self.drilled_by().map_or(u64::MAX, |_| (FINAL_GRACES - 1) * self.grace_ms);
        Some(self.silent_ms.max(stored_ms).max(requested_ms).min(most_ms))
    }

    /// The user for whose drill the cluster counts as silent.
    pub fn drilled_by(&self) -> Option<&str> {
        DrillRequest::of(&self.cluster.metadata).map(|drill| drill.author)
    }

    /// The user who says that the cluster is lost.
    pub fn requested_by(&self) -> Option<&str> {
        let annotations = &self.cluster.metadata.annotations;
        let author = annotations.get(FAILOVER_AUTHOR_ANNOTATION).map_or("a user", String::as_str);
        annotations.contains_key(FAILOVER_ANNOTATION).then_some(author)
    }

    /// For how long the cluster has been ready, also under previous leaders; `None` if it is not.
    pub fn ready_ms(&self) -> Option<u64> {
        let Contact::Heard { ready_ms } = self.contact else { return None };
        Some(ready_ms?.max(self.stored_ms(Truth::True).unwrap_or(0)))
    }

    /// The last heartbeat, as far as this leader knows.
    pub(super) fn silent_since(&self) -> Timestamp {
        let stored_ms = self.stored_ms(Truth::Unknown).map_or(0, |unknown_ms| unknown_ms + self.grace_ms);
        self.last_beat.unwrap_or_else(|| self.now.minus_millis(self.silent_ms.max(stored_ms)))
    }

    /// For how long the stored condition `Ready` has had this status, by the wall clocks of the leaders.
    fn stored_ms(&self, status: Truth) -> Option<u64> {
        let ready = self.cluster.status.conditions.get(READY).filter(|ready| ready.status == status)?;
        Some(self.now.millis_since(ready.last_transition_time))
    }

    fn unchanged(&self) -> Verdict {
        let message = self.cluster.status.conditions.get(FAILED_OVER).map(|stored| stored.message.clone());
        Verdict { phase: FailoverPhase::of(self.cluster), message: message.unwrap_or_default(), valid_ms: None }
    }

    fn overdue(&self, surroundings: &Surroundings) -> Verdict {
        let Some(why) = brake::objection(surroundings) else {
            let (silence, Census { all, heard }) = (human_duration(self.silent_ms), surroundings.others);
            let verb = if self.drilled_by().is_some() { "counted" } else { "received" };
            return lost(format!(
                "the hub {verb} no heartbeat for {silence}, and heard {heard} of {all} other clusters"
            ));
        };
        let has_failed_over = FailoverPhase::of(self.cluster).is_some_and(FailoverPhase::is_failed_over);
        Verdict {
            phase: Some(if has_failed_over { FailoverPhase::WaitingAgain } else { FailoverPhase::Waiting }),
            message: format!("{why}; if the cluster is lost: hanse failover {}", self.cluster.metadata.name),
            valid_ms: Some(SHORT_GRACES * self.grace_ms),
        }
    }

    fn returning(&self) -> Verdict {
        let probation_ms = match () {
            () if is_planted(Bug::ReturnsEarly) => 0,
            () if is_planted(Bug::StandInsStay) => u32::MAX.into(),
            () => probation_ms(self.grace_ms, &self.cluster.status.failovers),
        };
        match self.ready_ms().map(|ready_ms| probation_ms.saturating_sub(ready_ms)) {
            Some(0) => Verdict { phase: Some(FailoverPhase::Returned), ..Verdict::default() },
            valid_ms => {
                let probation = human_duration(probation_ms);
                let message =
                    format!("the agent is heard; the cluster counts again when it has been ready for {probation}");
                Verdict { phase: Some(FailoverPhase::Returning), message, valid_ms }
            }
        }
    }
}

fn lost(why: String) -> Verdict {
    Verdict { phase: Some(FailoverPhase::Lost), message: format!("{why}: {ELSEWHERE}"), valid_ms: None }
}
