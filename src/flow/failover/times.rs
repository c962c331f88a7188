//! The times of a failover. All are multiples of the grace after which a cluster counts as silent, 10 s by default.

use crate::{
    model::{Timestamp, incident::FailoverHistory},
    planted::{Bug, is_planted},
};

/// Silence after which single replicas are replaced: 30 s.
pub const SHORT_GRACES: u64 = 3;
/// Silence after which an Application that runs in one cluster moves: 5 min.
pub const LONG_GRACES: u64 = 30;
/// Silence after which other Applications make room: 10 min.
pub const FINAL_GRACES: u64 = 60;
/// Between two failovers of an Application without a request of a user: 1 h.
pub const REST_GRACES: u64 = 360;
/// Pods that are not ready after so many graces (5 min) no longer count as starting: one broken Application must not stop the
/// failover of all others.
pub const STARTING_GRACES: u64 = 30;
/// Between two clusters that fail over without a user's request: 30 min.
pub const PAUSE_GRACES: u64 = 180;
/// How long the brake holds after most clusters are heard again: 5 min.
pub const CALM_GRACES: u64 = 30;
/// How long a cluster has to be ready before its loss is graded: 2 min. After a power cut, the API server shows the pods
/// as ready until their nodes report or time out.
pub const GRADE_GRACES: u64 = 12;
/// How long a part with an external address stays after its replacement is healthy: 2 min.
pub const OVERLAP_GRACES: u64 = 12;
/// How long a cluster has to be ready before it counts again: 10 min, and at most 2 h.
const HEALTHY_GRACES: u64 = 60;
const HEALTHY_GRACES_MAX: u64 = 720;
const DAY_GRACES: u64 = 8_640;

/// The silence after which a cluster fails over. Each false alarm of the last week doubles it, up to 5 minutes.
pub fn patience_ms(grace_ms: u64, history: &FailoverHistory, now: Timestamp) -> u64 {
    let false_alarms = history.false_alarms.within(7 * DAY_GRACES * grace_ms, now);
    (SHORT_GRACES << false_alarms).min(LONG_GRACES) * grace_ms
}

/// How long a lost cluster has to be ready before it counts again. Each other loss in the day before the last one doubles it.
pub fn probation_ms(grace_ms: u64, history: &FailoverHistory) -> u64 {
    let losses = history.losses.recent.last().map_or(0, |last| history.losses.within(DAY_GRACES * grace_ms, *last));
    let further = if is_planted(Bug::WaitNotDoubled) { 0 } else { losses.saturating_sub(1) };
    (HEALTHY_GRACES << further).min(HEALTHY_GRACES_MAX) * grace_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(hours: &[i64]) -> FailoverHistory {
        let mut history = FailoverHistory::default();
        hours.iter().for_each(|hour| history.losses.add(Timestamp::from_seconds(hour * 3600)));
        FailoverHistory { false_alarms: history.losses.clone(), ..history }
    }

    #[test]
    fn each_further_loss_within_a_day_doubles_the_probation_up_to_two_hours() {
        let minutes = |hours: &[i64]| probation_ms(10_000, &history(hours)) / 60_000;
        let hours = [1, 2, 3, 4, 5, 6];
        assert_eq!([0, 1, 2, 3, 4, 5, 6].map(|losses| minutes(&hours[..losses])), [10, 10, 20, 40, 80, 120, 120]);
        assert_eq!([minutes(&[1, 2, 25]), minutes(&[1, 2, 26])], [20, 10]);
    }

    #[test]
    fn each_false_alarm_doubles_the_patience_for_a_week_up_to_five_minutes() {
        let seconds =
            |hours: &[i64], now: i64| patience_ms(10_000, &history(hours), Timestamp::from_seconds(now * 3600)) / 1000;
        let hours = [1, 2, 3, 4, 5];
        assert_eq!([0, 1, 2, 3, 4, 5].map(|alarms| seconds(&hours[..alarms], 6)), [30, 60, 120, 240, 300, 300]);
        assert_eq!([seconds(&[1], 168), seconds(&[1], 169)], [60, 30]);
    }
}
