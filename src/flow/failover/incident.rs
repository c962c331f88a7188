//! The record of an incident: one step for each thing that happens between the loss of a cluster and its return.
//!
//! Every step follows from a difference between what is stored and what is true now. So a new leader continues the record,
//! and nothing is written while nothing changes (rule 13).

use super::{
    cluster::{FailoverPhase, Verdict, Watched},
    grade::grade,
    impact::Impact,
    is_said_off,
    times::{GRADE_GRACES, patience_ms, probation_ms},
};
use crate::model::{
    incident::{FailoverHistory, Grade, Incident, IncidentStep, Silence, Uptimes},
    text::{counted, cut, named},
    time::human_duration,
};

/// The record is part of the Cluster: at most about 200 KiB.
const INCIDENTS_MAX: usize = 8;
const STEPS_MAX: usize = 24;
const REQUESTS_MAX: usize = 12;
const REQUESTED: &str = "FailoverRequested";
const MESSAGE_BYTES_MAX: usize = 512;
/// Steps of one reason within this time are one line: a thousand Applications are not placed in one moment.
const MERGE_MS: u64 = 5_000;

/// A new step, as an event of the Cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncidentEvent {
    pub is_warning: bool,
    pub reason: &'static str,
    pub message: String,
}

/// The record after a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorded {
    pub history: FailoverHistory,
    pub events: Vec<IncidentEvent>,
    /// After this time the loss can be graded.
    pub grade_in_ms: Option<u64>,
}

/// Continues the stored record. `None` if the cluster has no incident; then `impact` is not called.
pub fn record(
    watched: &Watched<'_>,
    verdict: &Verdict,
    uptimes: Option<&Uptimes>,
    impact: impl FnOnce() -> Impact,
) -> Option<Recorded> {
    use FailoverPhase::{Lost, Returned, Waiting};
    let (stored, before) = (&watched.cluster.status.failovers, FailoverPhase::of(watched.cluster));
    let begins = matches!((before, verdict.phase), (None | Some(Returned), Some(Waiting | Lost)));
    if !begins && stored.open().is_none() {
        return None;
    }
    let (mut history, impact) = (stored.clone(), impact());
    let incident = if begins { begin(watched, &impact, &mut history) } else { history.incidents.pop()? };
    let mut draft = Draft { watched, impact, history, incident, events: Vec::new() };
    let grade_in_ms = draft.note_grade(uptimes);
    if before != verdict.phase {
        draft.note_phase(before, verdict);
    }
    if verdict.phase == Some(Lost) {
        draft.note_requests(before != Some(Lost));
        let staying =
            draft.impact.staying.iter().map(|(why, names)| (why.to_string(), cut(named(names), MESSAGE_BYTES_MAX)));
        draft.incident.staying = staying.collect();
    }
    draft.note_stand_ins();
    if matches!(verdict.phase, None | Some(Returned)) && draft.impact.stand_ins == 0 {
        draft.end();
    }
    let Draft { mut history, incident, events, .. } = draft;
    history.incidents.push(incident);
    Some(Recorded { history, events, grade_in_ms })
}

/// A new incident. It ends the previous one, whose stand-ins may still run, and the oldest record gives way.
fn begin(watched: &Watched<'_>, impact: &Impact, history: &mut FailoverHistory) -> Incident {
    let began = watched.silent_since();
    if let Some(previous) = history.incidents.last_mut() {
        previous.ended.get_or_insert(began);
    }
    history.incidents.drain(..history.incidents.len().saturating_sub(INCIDENTS_MAX - 1));
    let (applications, pods) = (counted(impact.applications, "Application"), counted(impact.ready_pods, "ready pod"));
    let cause = watched.drilled_by().map_or("last heartbeat".to_owned(), |user| format!("{user} began a drill"));
    let message = format!("{cause}; the cluster ran {applications} with {pods}");
    // The condition `Ready` has caused the event of this step already.
    let steps = vec![IncidentStep { at: began, reason: "ClusterSilent".into(), message }];
    Incident {
        began,
        drill: watched.drilled_by().is_some(),
        applications: impact.applications,
        steps,
        ..Incident::default()
    }
}

/// The open incident while steps are added; `history` is without it.
struct Draft<'a> {
    watched: &'a Watched<'a>,
    impact: Impact,
    history: FailoverHistory,
    incident: Incident,
    events: Vec<IncidentEvent>,
}

impl Draft<'_> {
    fn note_phase(&mut self, before: Option<FailoverPhase>, verdict: &Verdict) {
        let (watched, message) = (self.watched, verdict.message.clone());
        match verdict.phase {
            Some(FailoverPhase::Waiting | FailoverPhase::WaitingAgain) => self.step(true, "FailoverWaits", message),
            Some(FailoverPhase::Lost) => {
                if watched.drilled_by().is_none() {
                    self.history.losses.add(watched.now);
                    let silence = Silence { since: watched.silent_since(), ready_pods: self.impact.ready_pods };
                    self.incident.ungraded.get_or_insert(silence);
                }
                if before.is_some_and(FailoverPhase::is_failed_over) {
                    if watched.requested_by().or(watched.drilled_by()).is_none() {
                        self.incident.lost_again = Some(watched.now);
                    }
                    return self.step(true, "LostAgain", message);
                }
                self.incident.failed_over = Some(watched.now);
                self.incident.requested_by = watched.requested_by().or(watched.drilled_by()).map(str::to_owned);
                self.step(true, "FailedOver", message);
            }
            Some(FailoverPhase::Returning) => self.step(false, "ClusterReturning", message),
            Some(FailoverPhase::Returned) => {
                let probation = human_duration(probation_ms(watched.grace_ms, &self.history));
                self.step(false, "FailedBack", format!("the cluster has been ready for {probation} and counts again"));
            }
            None if before == Some(FailoverPhase::Waiting) => {
                self.step(false, "FailoverCancelled", "the agent is heard again; nothing was moved".into());
            }
            None => {}
        }
    }

    /// `has_just_failed_over`: the step of that names the user of a request for the cluster already.
    fn note_requests(&mut self, has_just_failed_over: bool) {
        let state = if is_said_off(self.watched.cluster) { "off" } else { "lost" };
        let for_cluster = self.watched.requested_by().map(|user| format!("{user} said that the cluster is {state}"));
        for request in for_cluster.into_iter().chain(std::mem::take(&mut self.impact.requests)) {
            let request = cut(request, MESSAGE_BYTES_MAX);
            if self.incident.requests.len() < REQUESTS_MAX && !self.incident.requests.contains(&request) {
                self.incident.requests.push(request.clone());
                if !has_just_failed_over {
                    self.step(false, REQUESTED, request);
                }
            }
        }
    }

    fn note_stand_ins(&mut self) {
        let Impact { stand_ins, stand_ins_ready, replaced, .. } = self.impact;
        let replicas = counted(stand_ins, "replica");
        if stand_ins > self.incident.stand_ins {
            self.incident.stand_ins = stand_ins;
            let targets = named(&Vec::from_iter(self.impact.targets.iter().cloned()));
            let applications = counted(self.incident.applications.max(replaced), "Application");
            let mut message = format!("{replicas} in {targets}, for {replaced} of {applications}");
            let staying: Vec<String> = self.impact.staying.values().flatten().cloned().collect();
            if !staying.is_empty() {
                message += &format!("; waiting: {}", named(&staying));
            }
            self.step(false, "StandInsPlaced", message);
        }
        if stand_ins_ready == stand_ins && stand_ins > self.incident.stand_ins_ready {
            self.incident.stand_ins_ready = stand_ins;
            self.step(false, "StandInsReady", format!("{stand_ins} of {replicas} ready"));
        }
    }

    /// Grades the silence once the cluster has been ready for long enough; until then, returns the time that is left.
    fn note_grade(&mut self, uptimes: Option<&Uptimes>) -> Option<u64> {
        let (watched, silence) = (self.watched, self.incident.ungraded?);
        let lost = self.history.losses.recent.last().copied();
        let uptimes = uptimes.filter(|uptimes| Some(uptimes.measured) >= lost);
        // A new leader may hear a heartbeat before the uptimes: they are awaited until the cluster counts again.
        let due_ms = match uptimes {
            Some(_) => GRADE_GRACES * watched.grace_ms,
            None => probation_ms(watched.grace_ms, &self.history),
        };
        if let left_ms @ 1.. = due_ms.saturating_sub(watched.ready_ms()?) {
            return Some(left_ms);
        }
        let (grade, mut message) = grade(silence, uptimes);
        (self.incident.ungraded, self.incident.grade) = (None, self.incident.grade.max(Some(grade)));
        if grade == Grade::FalseAlarm && self.incident.requested_by.is_none() {
            self.history.false_alarms.add(watched.now);
            let patience = human_duration(patience_ms(watched.grace_ms, &self.history, watched.now));
            message += &format!("; the cluster now fails over after {patience} of silence");
        }
        match grade {
            Grade::Unknown => self.step(false, "NotGraded", message),
            Grade::FalseAlarm => self.step(true, "FalseAlarm", message),
            Grade::Outage => self.step(false, "OutageConfirmed", message),
        }
        None
    }

    fn end(&mut self) {
        self.incident.ended = Some(self.watched.now);
        if self.incident.stand_ins > 0 {
            self.step(false, "StandInsEnded", "no replica stands in for the cluster any more".into());
        }
    }

    fn step(&mut self, is_warning: bool, reason: &'static str, message: String) {
        let (at, message, steps) = (self.watched.now, cut(message, MESSAGE_BYTES_MAX), &mut self.incident.steps);
        steps.pop_if(|last| last.reason == reason && reason != REQUESTED && at.millis_since(last.at) < MERGE_MS);
        if steps.len() >= STEPS_MAX {
            steps.remove(STEPS_MAX / 2);
            self.incident.steps_omitted += 1;
        }
        steps.push(IncidentStep { at, reason: reason.into(), message: message.clone() });
        self.events.push(IncidentEvent { is_warning, reason, message });
    }
}
