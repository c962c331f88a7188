//! Which clusters are there, by what this leader heard of their agents on its own monotonic clock.
//!
//! An agent has two replicas, and any of them counts: the one that acts speaks in its session, the other one gives
//! heartbeats. Without any sign of life a cluster becomes Unreachable. A cluster that is heard while its API server answers
//! no replica is Degraded, and one where no replica takes works is Inactive. All of them get nothing new and keep what they
//! have. Clocks of members play no part.

use super::{Controller, clusters::Member, drills::DrillClock};
use crate::{
    flow::planted::{Bug, is_planted},
    model::{
        Condition, Now, Timestamp, Uid,
        cluster::{AGENT_INACTIVE, AGENT_STOPPED, ClusterStatus, DEGRADED, Facts, READY, UNREACHABLE},
        condition::Truth,
    },
    wire::Heard,
};

/// In terms of grace: how long a cluster may be silent that this leader has never heard. Its agent may have to find the new
/// leader first.
const UNHEARD_GRACES: u64 = 9;
/// In terms of grace: what the goodbye of an agent buys. No more, for the agent of a cluster that is deleted at its provider
/// says goodbye as well.
const STOPPED_GRACES: u64 = 30;
/// In terms of grace: how long an agent may give heartbeats while no replica has a session. After the loss of one, the other
/// needs up to 20 seconds to take over.
const INACTIVE_GRACES: u64 = 6;

/// What was heard of the agent of one cluster since this process leads.
#[derive(Debug, Clone, Default)]
pub struct Liveness {
    /// Since when it is waited for, where nothing was heard yet.
    pub awaited_ms: u64,
    pub heard: Option<(u64, Timestamp)>,
    /// When a session was heard last, or any replica again after an outage; and from when on the agent counts as inactive.
    acted: Option<(Timestamp, u64)>,
    /// The replica that was heard last was told to stop.
    stopping: bool,
    /// Replicas without a session send heartbeats. Those of an older agent fall silent with their API server.
    sends_heartbeats: bool,
    /// What the session said last of the API server; its beats do not repeat it.
    session_fault: Option<String>,
    api: Api,
    /// While it is set, the cluster counts as silent whatever is heard.
    pub drill: Option<DrillClock>,
}

/// What replicas say of the member's API server.
#[derive(Debug, Clone, Default)]
enum Api {
    #[default]
    Untold,
    Answers,
    /// It answers none of them; the cluster is Degraded from then on.
    Away {
        since: Timestamp,
        from_ms: u64,
        fault: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum State {
    /// Not heard yet: what is stored counts.
    #[default]
    Awaited,
    Ready,
    Degraded,
    /// Heard, but no replica has had a session for long.
    Inactive,
    /// Silent since it said goodbye.
    Stopped,
    Unreachable,
}

impl Liveness {
    /// The store tells of the cluster. From then on this leader waits to hear it.
    pub fn begin(&mut self, now: Now, stored: &ClusterStatus) {
        if self.awaited_ms != 0 {
            return;
        }
        self.awaited_ms = now.monotonic_ms.max(1);
        self.sends_heartbeats |= stored.facts.heartbeats;
        if let (Api::Untold, Some(ready)) = (&self.api, stored.conditions.get(READY))
            && ready.reason == DEGRADED
            && !self.sends_heartbeats
        {
            let (since, fault) = (ready.last_transition_time, String::new());
            self.api = Api::Away { since, from_ms: now.monotonic_ms, fault };
        }
    }

    /// Until when it counts as there, if this leader never hears it.
    pub fn unheard_until_ms(&self, grace_ms: u64) -> u64 {
        self.awaited_ms + UNHEARD_GRACES * grace_ms
    }

    /// For how long nothing was heard, or waited for where nothing was heard yet.
    pub fn silent_ms(&self, now_ms: u64) -> u64 {
        let unheard_ms = now_ms.saturating_sub(self.heard.map_or(self.awaited_ms, |(heard_ms, _)| heard_ms));
        self.drill.map_or(unheard_ms, |drill| drill.age_ms(now_ms))
    }

    /// The last sign of life that counts.
    pub fn last_beat(&self) -> Option<Timestamp> {
        self.drill.map(|drill| drill.began).or(self.heard.map(|(_, at)| at))
    }

    /// The last sign of life of the replica that sends reports.
    pub fn last_session(&self) -> Option<Timestamp> {
        self.acted.map(|(at, _)| at)
    }

    pub fn state(&self, now_ms: u64, grace_ms: u64) -> State {
        match self.drill {
            Some(drill) if drill.age_ms(now_ms) >= grace_ms => State::Unreachable,
            _ => self.real_state(now_ms, grace_ms),
        }
    }

    fn real_state(&self, now_ms: u64, grace_ms: u64) -> State {
        let is_degraded = matches!(self.api, Api::Away { from_ms, .. } if from_ms <= now_ms);
        let silent_ms = self.heard.map(|(heard_ms, _)| now_ms.saturating_sub(heard_ms));
        let is_silent = silent_ms.map_or(now_ms >= self.unheard_until_ms(grace_ms), |ms| ms >= grace_ms);
        let is_stopped = self.stopping && silent_ms.is_some_and(|ms| ms < STOPPED_GRACES * grace_ms);
        match &self.api {
            _ if is_silent && is_degraded && !self.sends_heartbeats => State::Degraded,
            _ if is_silent && is_stopped => State::Stopped,
            _ if is_silent => State::Unreachable,
            _ if silent_ms.is_none() => State::Awaited,
            _ if is_degraded => State::Degraded,
            _ if self.acted.is_some_and(|(_, until_ms)| until_ms <= now_ms) => State::Inactive,
            Api::Untold => State::Awaited,
            Api::Answers | Api::Away { .. } => State::Ready,
        }
    }

    /// A session gave a sign of life. `stored` is the stored condition `Ready`.
    fn hear_session(&mut self, now: Now, grace_ms: u64, stored: Option<&Condition>) {
        match self.session_fault.clone() {
            Some(fault) => self.hear(now, &fault, false, grace_ms, stored),
            None => {
                self.heard = Some((now.monotonic_ms, now.wall));
                self.stopping = false;
                if matches!(self.api, Api::Untold) && stored.is_none_or(|ready| ready.reason != DEGRADED) {
                    self.api = Api::Answers;
                }
            }
        }
        self.acted = Some((now.wall, now.monotonic_ms + INACTIVE_GRACES * grace_ms));
    }

    /// `api_fault` is why the API server does not answer the replica; empty while it does. A grace only delays the end of
    /// `Ready`: a cluster that was not ready is not ready again before a session, or an API server that answers, proves it.
    fn hear(&mut self, now: Now, api_fault: &str, stopping: bool, grace_ms: u64, stored: Option<&Condition>) {
        if !api_fault.is_empty() && is_planted(Bug::DegradedIsLost) {
            return;
        }
        let before = self.real_state(now.monotonic_ms, grace_ms);
        let was_inactive = match self.heard {
            // What ran out while nothing was heard says nothing.
            Some((heard_ms, _)) => self.acted.is_some_and(|(_, until_ms)| until_ms <= heard_ms),
            None => stored.is_some_and(|ready| ready.reason == AGENT_INACTIVE),
        };
        if self.heard.is_none() && was_inactive {
            self.acted = Some((now.wall, now.monotonic_ms));
        } else if !was_inactive && !matches!(before, State::Ready | State::Inactive) {
            self.acted = Some((now.wall, now.monotonic_ms + INACTIVE_GRACES * grace_ms));
        }
        self.heard = Some((now.monotonic_ms, now.wall));
        self.stopping = stopping;
        match &self.api {
            _ if api_fault.is_empty() => self.api = Api::Answers,
            Api::Away { .. } => {}
            Api::Untold | Api::Answers => {
                let was_ready = match before {
                    State::Awaited => stored.is_some_and(|ready| ready.status == Truth::True),
                    other => other == State::Ready,
                };
                let from_ms = now.monotonic_ms + if was_ready { grace_ms } else { 0 };
                self.api = Api::Away { since: now.wall, from_ms, fault: api_fault.to_owned() };
            }
        }
    }

    /// The condition `Ready`; absent where there is nothing to say yet.
    pub fn ready(&self, state: State) -> Option<(Truth, &'static str, String)> {
        const KEPT: &str = "the cluster gets no new workloads and keeps the existing ones";
        let since = |at: Option<Timestamp>| match at {
            Some(at) => format!("since {at}"),
            None => "by the replica of the hub that leads".to_owned(),
        };
        let heard = since(self.last_beat());
        Some(match (state, &self.api) {
            (State::Awaited, _) => return None,
            (State::Degraded, Api::Away { since, fault, .. }) => {
                let message = format!("the API server has not answered the agent since {since} ({fault}); {KEPT}");
                (Truth::False, DEGRADED, message)
            }
            (State::Ready | State::Degraded, _) => (Truth::True, "AgentConnected", String::new()),
            (State::Inactive, _) => {
                let since = since(self.acted.map(|(at, _)| at));
                let message = format!("no replica of the agent has been active {since}: read its log; {KEPT}");
                (Truth::False, AGENT_INACTIVE, message)
            }
            (State::Stopped, _) => {
                let message = format!("the agent was stopped and has not been heard {heard}; {KEPT}");
                (Truth::Unknown, AGENT_STOPPED, message)
            }
            (State::Unreachable, _) if self.drill.is_some() => {
                (Truth::Unknown, UNREACHABLE, format!("the agent counts as silent {heard}, when a drill began; {KEPT}"))
            }
            (State::Unreachable, _) => {
                (Truth::Unknown, UNREACHABLE, format!("the agent has not been heard {heard}; {KEPT}"))
            }
        })
    }
}

impl Controller {
    /// A session gave a sign of life. What it said last of its API server still holds.
    pub(super) fn on_voice(&mut self, now: Now, cluster: &Uid) {
        self.hear(now, cluster, |liveness, grace_ms, stored| liveness.hear_session(now, grace_ms, stored));
    }

    /// Signs of life of replicas without a session.
    pub(super) fn on_heard(&mut self, now: Now, heard: &[Heard]) {
        for Heard { cluster, api_fault, stopping } in heard {
            self.hear(now, cluster, |liveness, grace_ms, stored| {
                liveness.sends_heartbeats = true;
                liveness.hear(now, api_fault, *stopping, grace_ms, stored);
            });
        }
    }

    /// The stream may come back before the grace is over: only silence counts. Other replicas speak for themselves.
    pub(super) fn on_session_end(&mut self, cluster: &Uid) {
        if let Some(member) = self.members.get_mut(cluster) {
            member.liveness.session_fault = None;
        }
    }

    pub(super) fn on_facts(&mut self, now: Now, cluster: &Uid, facts: Facts) {
        if facts.system_uid.is_empty() && facts.api_fault.is_empty() {
            // Of an agent that has not asked its API server yet.
            return self.on_voice(now, cluster);
        }
        let stored = self.index.clusters.get(cluster).map(|stored| stored.view.status.facts.clone());
        let member = self.members.entry(cluster.clone()).or_default();
        let known = member.facts.clone().or(stored).unwrap_or_default();
        let is_upgraded = facts.fencing && !known.fencing;
        let orphans = facts.orphans.clone().or_else(|| known.orphans.clone());
        let facts = match facts.system_uid.is_empty() {
            // Of an agent that was started while its API server is away: nothing else is known to it.
            true => Facts { api_fault: facts.api_fault, heartbeats: facts.heartbeats, fencing: facts.fencing, ..known },
            false => facts,
        };
        let facts = Facts { orphans, ..facts };
        member.liveness.session_fault = Some(facts.api_fault.clone());
        member.liveness.sends_heartbeats = facts.heartbeats;
        if member.facts.as_ref() != Some(&facts) {
            member.facts = Some(facts);
            self.clusters_due.mark(cluster, now.monotonic_ms);
        }
        if is_upgraded {
            self.wake_fenced(now);
        }
        self.on_voice(now, cluster);
    }

    fn hear(&mut self, now: Now, cluster: &Uid, hear: impl FnOnce(&mut Liveness, u64, Option<&Condition>)) {
        let stored = self.index.clusters.get(cluster).and_then(|stored| stored.view.status.conditions.get(READY));
        let member = self.members.entry(cluster.clone()).or_default();
        hear(&mut member.liveness, self.settings.silence_ms, stored);
        self.look_at(now, cluster);
    }

    /// Looks who has fallen silent, and whose API server has been away for too long, a few times within the grace.
    pub(super) fn watch_liveness(&mut self, now: Now) {
        if now.monotonic_ms < self.silence_check_ms {
            return;
        }
        let grace_ms = self.settings.silence_ms;
        self.note_silence(now.monotonic_ms);
        self.silence_check_ms = now.monotonic_ms + (grace_ms / 10).max(1);
        let is_other = |member: &Member| member.liveness.state(now.monotonic_ms, grace_ms) != member.state;
        let others: Vec<Uid> =
            self.members.iter().filter(|(_, member)| is_other(member)).map(|(uid, _)| uid.clone()).collect();
        others.iter().for_each(|uid| self.look_at(now, uid));
        let clusters = &self.index.clusters;
        self.members.retain(|uid, member| member.state != State::Unreachable || clusters.contains_key(uid));
    }

    pub(super) fn look_at(&mut self, now: Now, cluster: &Uid) {
        let Some(member) = self.members.get_mut(cluster) else { return };
        let state = member.liveness.state(now.monotonic_ms, self.settings.silence_ms);
        if std::mem::replace(&mut member.state, state) != state {
            member.ready_since_ms = (state == State::Ready).then_some(now.monotonic_ms);
            self.clusters_due.mark(cluster, now.monotonic_ms);
            self.on_truth(now, cluster);
        }
    }
}
