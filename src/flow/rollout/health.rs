//! What a report says about the revision of a cluster, and how the cluster's turn follows from that over time.

use crate::{
    model::{
        Report, Timestamp,
        placement::Row,
        report::{ComponentReport, Fault, Health, ObjectState, is_transient},
        rollout::{Turn, TurnState},
        run::RunState,
        text::cut,
    },
    planted::{Bug, is_planted},
};

/// Of the member's words in a turn.
const WORDS_BYTES_MAX: usize = 200;
/// Reports of restarts, without a complete soak between them, that count as a crash loop.
const STRIKES_MAX: u32 = 3;

/// The state of a cluster at one moment, with the reason in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Healthy,
    /// The member is at work, and says itself when it gives up.
    Progressing(String),
    /// Not ready, and nothing in the member will call that a failure.
    Unready(String),
    /// The fault of the revision, if it lasts: what it is, and the member's words.
    Faulty(&'static str, String),
    /// Not the fault of the revision.
    Excused(TurnState, String),
}

/// The times that apply to one cluster, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    pub soak: u64,
    pub fail_after: u64,
    pub deadline: u64,
}

/// One look at a cluster that runs the candidate.
pub struct Observation {
    pub now: Timestamp,
    /// Reports are complete up to this time.
    pub heard: Timestamp,
    pub verdict: Verdict,
    /// `None` until this generation is applied.
    pub restarts: Option<u32>,
    /// As of [`progress`].
    pub progress: u32,
    /// The state and the reason, if no fault here is the candidate's.
    pub excuse: Option<(TurnState, &'static str)>,
}

pub fn restarts<'a>(lines: impl IntoIterator<Item = &'a ComponentReport>) -> u32 {
    lines.into_iter().fold(0, |sum, line| sum.saturating_add(line.restarts))
}

/// A number that grows as pods are updated and become ready.
pub fn progress(report: &Report) -> u32 {
    let counts = report.components.iter().filter_map(|line| line.replicas);
    counts.fold(0, |sum, count| sum.saturating_add(count.updated).saturating_add(count.ready))
}

/// The name of a fault of the revision; `Err` with the state of the cluster if the fault is not the revision's.
fn blame(fault: Fault) -> Result<&'static str, TurnState> {
    match fault {
        Fault::CrashLoop => Ok("crash loop"),
        Fault::BadImage => Ok("image not found"),
        Fault::BadPod => Ok("pods cannot start"),
        Fault::Failed => Ok("workload failed"),
        Fault::Deadline => Ok("progress deadline exceeded"),
        Fault::NoNode => Err(TurnState::Unsuitable),
        Fault::Registry if is_planted(Bug::RegistryBlamed) => Ok("image not found"),
        Fault::Registry => Err(TurnState::Blocked),
    }
}

/// `report` is of the row's generation.
pub fn verdict(row: &Row, report: &Report) -> Verdict {
    if let Some(refused) = &report.refused {
        return Verdict::Excused(TurnState::Unsuitable, refused.message.clone());
    }
    // Old components that stay until their successors are healthy are not of this revision.
    let lines = || report.components.iter().filter(|line| row.components.contains_key(&line.name));
    let words = |line: &ComponentReport| format!("{}: {}", line.name, line.message);
    let faults = lines().filter_map(|line| Some((blame(line.fault?), line)));
    match (refusal(report), faults.min_by_key(|(blame, _)| blame.is_err())) {
        (_, Some((Ok(what), line))) => return Verdict::Faulty(what, words(line)),
        (Some(verdict), _) => return verdict,
        (None, Some((Err(state), line))) => return Verdict::Excused(state, words(line)),
        (None, None) => {}
    }
    let is_running = |run: &&crate::model::run::Run| run.state == RunState::Running && run.object.gvk.kind == "Job";
    if let Some(run) = report.runs.iter().find(is_running) {
        return Verdict::Progressing(format!("{} is not complete", run.object.kind_and_name()));
    }
    let replaces = |line: &ComponentReport| line.replicas.is_some_and(|count| count.outdated > 0);
    if let Some(line) = lines().find(|line| !line.healthy) {
        let mut deployments = report.objects.iter().filter(|object| object.object.gvk.kind == "Deployment");
        let has_deadline = replaces(line) && deployments.any(|object| object.health == Health::Progressing);
        return if has_deadline || !report.applied {
            Verdict::Progressing(words(line))
        } else {
            Verdict::Unready(words(line))
        };
    }
    if !report.applied {
        return Verdict::Progressing("not applied yet".into());
    }
    if let Some(line) = lines().find(|line| replaces(line)) {
        return Verdict::Excused(TurnState::Unsuitable, format!("{} does not replace its old pods", line.name));
    }
    let counted = lines().filter(|line| row.components[&line.name].replicas.is_some());
    match counted.filter_map(|line| line.replicas).map(|count| count.ready).max() {
        Some(1..) | None if !row.components.is_empty() => Verdict::Healthy,
        _ => Verdict::Excused(TurnState::Unsuitable, "no replica runs, so nothing tests the revision".into()),
    }
}

/// An object that is not written.
pub fn refusal(report: &Report) -> Option<Verdict> {
    let verdicts = report.objects.iter().filter_map(|object| {
        let words = || format!("{}: {}: {}", object.object.kind_and_name(), object.reason, object.message);
        let is_of_member = is_transient(&object.reason)
            || object.reason == "InternalError"
            || crate::observe::lack::says(&object.message, &crate::observe::lack::ROOM);
        match object.state {
            ObjectState::Refused if !is_of_member => Some(Verdict::Faulty("refused", words())),
            ObjectState::Refused | ObjectState::Paused => Some(Verdict::Excused(TurnState::Unsuitable, words())),
            _ => None,
        }
    });
    verdicts.min_by_key(|verdict| !matches!(verdict, Verdict::Faulty(..)))
}

/// Whether a component is so unhealthy that another revision cannot make it much worse. One bad pod of many is not.
pub fn is_broken(line: &ComponentReport) -> bool {
    let is_faulty = line.fault.is_some_and(|fault| blame(fault).is_ok());
    match line.replicas.filter(|count| count.desired > 0) {
        _ if line.healthy => false,
        Some(count) => count.ready == 0 || is_faulty && (count.ready <= count.desired / 2 || count.outdated > 0),
        None => is_faulty,
    }
}

/// The first moment at which `millis` have passed since a stored time, which is rounded down to a second.
pub fn after(since: Timestamp, millis: u64) -> Timestamp {
    Timestamp::from_millis(since.millis().saturating_add_unsigned(if millis == 0 { 0 } else { millis + 1000 }))
}

/// Sets the state of a turn; its time changes only with the state.
pub fn enter(turn: &mut Turn, now: Timestamp, state: TurnState, message: String) {
    if turn.state != state {
        (turn.state, turn.since) = (state, Timestamp::from_seconds(now.seconds()));
    }
    turn.message = cut(message, WORDS_BYTES_MAX);
}

/// Brings a turn up to date. Returns when time alone changes it next.
pub fn follow(turn: &mut Turn, seen: Observation, times: Times) -> Option<Timestamp> {
    let Observation { now, heard, verdict, restarts, progress, excuse } = seen;
    if is_planted(Bug::FaultIsHealthy) {
        return soak(turn, (now, heard), times);
    }
    let stamp = Timestamp::from_seconds(now.seconds());
    let is_overdue = |since: Timestamp| after(since, times.fail_after) <= now;
    let unready = turn.unready.take().filter(|(_, most)| *most >= progress && turn.state == TurnState::Updating);
    // Time in which a cluster was well or away does not count towards a failure.
    let was_well = turn.state == TurnState::Soaking && is_overdue(turn.since) && turn.strikes < STRIKES_MAX;
    if turn.state == TurnState::Away || was_well && matches!(verdict, Verdict::Faulty(..)) {
        turn.troubled = turn.troubled.and(Some(stamp));
    }
    let has_restarted = restarts.is_some_and(|restarts| restarts > turn.restarts);
    turn.restarts = restarts.unwrap_or(turn.restarts);
    if has_restarted {
        turn.strikes += 1;
        turn.troubled.get_or_insert(stamp);
        // The soak starts again.
        enter(turn, now, TurnState::Updating, String::new());
    }
    let loops = has_restarted && turn.strikes >= STRIKES_MAX && turn.troubled.is_some_and(is_overdue);
    let verdict = match verdict {
        Verdict::Healthy | Verdict::Progressing(_) | Verdict::Unready(_) if loops => {
            Verdict::Faulty("crash loop", format!("containers restarted {} times", turn.restarts))
        }
        verdict => verdict,
    };
    match (verdict, excuse) {
        (Verdict::Faulty(_, words), Some((state, excuse)))
        | (Verdict::Unready(words), Some((state @ TurnState::Blocked, excuse))) => {
            (turn.troubled, turn.strikes) = (None, 0);
            enter(turn, now, state, format!("{excuse}: {words}"));
            None
        }
        (Verdict::Faulty(what, words), None) => {
            let since = *turn.troubled.get_or_insert(stamp);
            let state = if is_overdue(since) { TurnState::Failed } else { TurnState::Failing };
            enter(turn, now, state, format!("{what}: {words}"));
            Some(after(since, times.fail_after))
        }
        (Verdict::Excused(state, words), _) => {
            enter(turn, now, state, words);
            None
        }
        (Verdict::Progressing(words), _) => {
            enter(turn, now, TurnState::Updating, words);
            [times.fail_after, times.deadline]
                .map(|time| after(turn.since, time))
                .into_iter()
                .filter(|at| *at > now)
                .min()
        }
        (Verdict::Unready(words), Some((state, _))) if turn.state == state => {
            enter(turn, now, state, words);
            None
        }
        (Verdict::Unready(words), excuse) => {
            enter(turn, now, TurnState::Updating, words.clone());
            let (since, _) = *turn.unready.insert(unready.unwrap_or((stamp, progress)));
            let end = after(since, times.deadline);
            if end <= now {
                enter(turn, now, excuse.map_or(TurnState::Failed, |(state, _)| state), format!("not ready: {words}"));
            }
            Some(if is_overdue(turn.since) { end } else { end.min(after(turn.since, times.fail_after)) })
        }
        (Verdict::Healthy, _) => soak(turn, (now, heard), times),
    }
}

fn soak(turn: &mut Turn, (now, heard): (Timestamp, Timestamp), times: Times) -> Option<Timestamp> {
    let needed = match (turn.passed, turn.troubled) {
        _ if is_planted(Bug::SoakIgnored) => 0,
        (false, _) => times.soak,
        (true, Some(_)) => times.soak.min(times.fail_after),
        (true, None) => 0,
    };
    let end = after(
        if turn.state == TurnState::Soaking { turn.since } else { Timestamp::from_seconds(now.seconds()) },
        needed,
    );
    // A cluster that died a moment ago is not silent yet.
    if needed > 0 && heard < end {
        enter(turn, now, TurnState::Soaking, format!("until {end}"));
        return Some(end);
    }
    (turn.passed, turn.was_broken, turn.troubled, turn.strikes) = (true, false, None, 0);
    enter(turn, now, TurnState::Healthy, String::new());
    None
}
