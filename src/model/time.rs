//! Time as a value: steps are told what time it is, they never ask.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::text::cut;

/// Wall-clock time with the second resolution of Kubernetes objects where serialised (RFC 3339, UTC).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub jiff::Timestamp);

impl Timestamp {
    pub fn from_seconds(seconds: i64) -> Self {
        Self(jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::UNIX_EPOCH))
    }

    pub fn from_millis(millis: i64) -> Self {
        Self(jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::UNIX_EPOCH))
    }

    pub fn seconds(&self) -> i64 {
        self.0.as_second()
    }

    pub fn millis(&self) -> i64 {
        self.0.as_millisecond()
    }

    /// The time since `earlier`; 0 if that is later.
    pub fn millis_since(&self, earlier: Self) -> u64 {
        self.millis().saturating_sub(earlier.millis()).max(0) as u64
    }

    pub fn minus_millis(&self, millis: u64) -> Self {
        Self::from_millis(self.millis().saturating_sub_unsigned(millis))
    }

    pub fn plus_seconds(&self, seconds: i64) -> Self {
        Self::from_millis(self.millis().saturating_add(seconds.saturating_mul(1000)))
    }
}

/// Of a text that an error quotes.
const QUOTED_BYTES_MAX: usize = 32;

/// A time between one second and one year, as users write it: `90s`, `30m`, `1h30m`, `7d`. The error is for them.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let quoted = || cut(text.to_owned(), QUOTED_BYTES_MAX);
    let (mut rest, mut seconds) = (text, 0_u64);
    for (unit, factor) in [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)] {
        if let Some((number, after)) = rest.split_once(unit)
            && let Ok(number) = number.parse::<u64>()
        {
            (rest, seconds) = (after, seconds.saturating_add(number.saturating_mul(factor)));
        }
    }
    match seconds {
        _ if text.is_empty() || !rest.is_empty() => {
            Err(format!("{:?} is not a time; write whole numbers with d, h, m or s, e.g. 90s or 1h30m", quoted()))
        }
        1..=31_536_000 => Ok(Duration::from_secs(seconds)),
        _ => Err(format!("{:?} is not between one second and one year", quoted())),
    }
}

/// A duration in the two units that matter, as kubectl's users know it (apimachinery `duration.HumanDuration`).
pub fn human_duration(millis: u64) -> String {
    let seconds = millis / 1000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let two = |large: u64, unit: &str, rest: u64, small: &str| match rest {
        0 => format!("{large}{unit}"),
        rest => format!("{large}{unit}{rest}{small}"),
    };
    match () {
        () if seconds < 120 => format!("{seconds}s"),
        () if minutes < 10 => two(minutes, "m", seconds % 60, "s"),
        () if minutes < 180 => format!("{minutes}m"),
        () if hours < 8 => two(hours, "h", minutes % 60, "m"),
        () if hours < 48 => format!("{hours}h"),
        () if days < 8 => two(days, "d", hours % 24, "h"),
        () if days < 730 => format!("{days}d"),
        () if days < 8 * 365 => two(days / 365, "y", days % 365, "d"),
        () => format!("{}y", days / 365),
    }
}

impl Default for Timestamp {
    fn default() -> Self {
        Self(jiff::Timestamp::UNIX_EPOCH)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Self::from_seconds(self.seconds()).0)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl Serialize for Timestamp {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        jiff::Timestamp::deserialize(deserializer).map(Self)
    }
}

/// What a step is told about time. Durations are measured on `monotonic_ms`; `wall` is only for what people read
/// and for what outlives the process. The two may disagree: clocks are stepped, machines sleep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    pub wall: Timestamp,
    /// Milliseconds since an arbitrary start of this process; never goes back.
    pub monotonic_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_read_as_kubectl_writes_them() {
        for (seconds, expected) in [
            (-5, "0s"),
            (119, "119s"),
            (120, "2m"),
            (125, "2m5s"),
            (601, "10m"),
            (3 * 3600, "3h"),
            (3 * 3600 + 61, "3h1m"),
            (9 * 3600 + 61, "9h"),
            (50 * 3600, "2d2h"),
            (20 * 86_400, "20d"),
            (800 * 86_400, "2y70d"),
            (9 * 365 * 86_400, "9y"),
        ] {
            assert_eq!(human_duration(Timestamp::from_seconds(seconds).millis_since(Timestamp::default())), expected);
        }
    }
}
