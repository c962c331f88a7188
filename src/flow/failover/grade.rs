//! Whether a failover was needed: the agent reports since when its pods run, and the hub compares that with the silence.

use crate::model::{
    Timestamp,
    incident::{Grade, POD_GROUPS_MAX, PodGroup, Silence, Uptimes},
};

/// A loss is a false alarm if so many of the pods ran all along. Some pods end in every healthy cluster.
const FALSE_ALARM_PERCENT: u64 = 90;
/// Pods named in a message.
const NAMED_MAX: usize = 3;

/// What an agent reports. `pods` are the age in milliseconds and the name of each ready pod; `measured` is the time of the
/// hub. A group has the age of its youngest pod, so no pod seems older than it is.
pub fn uptimes(measured: Timestamp, mut pods: Vec<(u64, String)>) -> Uptimes {
    pods.sort_by(|one, other| other.0.cmp(&one.0).then_with(|| one.1.cmp(&other.1)));
    let group = |pods: &[(u64, String)]| {
        let (age_ms, name) = pods.last()?;
        Some(PodGroup { since: measured.minus_millis(*age_ms), pods: pods.len() as u32, youngest: name.clone() })
    };
    Uptimes { measured, groups: pods.chunks(pods.len().div_ceil(POD_GROUPS_MAX).max(1)).filter_map(group).collect() }
}

/// The grade of a silence, and the evidence in words. `uptimes` were measured after the silence.
pub fn grade(silence: Silence, uptimes: Option<&Uptimes>) -> (Grade, String) {
    if silence.ready_pods == 0 {
        return (Grade::Unknown, "the cluster had no ready pods".into());
    }
    let Some(uptimes) = uptimes else {
        return (Grade::Unknown, "the agent has not reported since when its pods run".into());
    };
    // Kubernetes and the record keep whole seconds.
    let (old, new): (Vec<_>, Vec<_>) =
        uptimes.groups.iter().partition(|group| group.since.seconds() <= silence.since.seconds() + 1);
    let (ran, before) = (count(&old), u64::from(silence.ready_pods).max(count(&old)));
    let mut words = format!("{ran} of {before} pods ran all along{}", examples(&old));
    if !new.is_empty() {
        words += &format!("; {} started later{}", count(&new), examples(&new));
    }
    (if ran * 100 >= before * FALSE_ALARM_PERCENT { Grade::FalseAlarm } else { Grade::Outage }, words)
}

fn count(groups: &[&PodGroup]) -> u64 {
    groups.iter().map(|group| u64::from(group.pods)).sum()
}

fn examples(groups: &[&PodGroup]) -> String {
    let names: Vec<&str> = groups.iter().take(NAMED_MAX).map(|group| group.youngest.as_str()).collect();
    let more = if count(groups) > names.len() as u64 { ", …" } else { "" };
    if names.is_empty() { String::new() } else { format!(" ({}{more})", names.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of `before` pods, `old` ones are older than the silence and `new` ones younger.
    fn graded(before: u32, old: u32, new: u32) -> (Grade, String) {
        let pod = |number| (if number < old { 900_000 } else { 5_000 }, format!("shop/web-{number}"));
        let uptimes = uptimes(Timestamp::from_seconds(1000), (0..old + new).map(pod).collect());
        assert!(uptimes.groups.len() <= POD_GROUPS_MAX);
        grade(Silence { since: Timestamp::from_seconds(500), ready_pods: before }, Some(&uptimes))
    }

    #[test]
    fn a_loss_is_a_false_alarm_if_nine_of_ten_pods_ran_all_along() {
        for (name, (before, old, new), expected) in [
            ("a cut link", (10, 10, 0), Grade::FalseAlarm),
            ("scaled up meanwhile", (10, 9, 20), Grade::FalseAlarm),
            ("a lost node", (10, 8, 2), Grade::Outage),
            ("a power cut", (10, 0, 10), Grade::Outage),
            ("one pod is left", (10, 1, 0), Grade::Outage),
            ("nothing is ready", (10, 0, 0), Grade::Outage),
            ("an empty cluster", (0, 0, 0), Grade::Unknown),
            ("many pods", (1000, 950, 50), Grade::FalseAlarm),
            ("groups hide no restart", (1000, 899, 101), Grade::Outage),
        ] {
            assert_eq!(graded(before, old, new).0, expected, "{name}");
        }
        let words = "4 of 5 pods ran all along (shop/web-0, shop/web-1, shop/web-2, …); 1 started later (shop/web-4)";
        assert_eq!(graded(5, 4, 1).1, words);
    }
}
