//! The answers to `hanse rollout` and `hanse rollback`.

use super::{Facts, steer::Steering};
use crate::model::{
    Application, Digest,
    rollout::{
        Action, Answer, Phase, Request, Rollout, RolloutState, Turn, TurnState,
        request::{REQUEST_ANNOTATION, REQUEST_AUTHOR_ANNOTATION, RETRY_ANNOTATION},
        short,
    },
};

/// What happens, or why nothing does.
type Reply = Result<String, String>;

fn request(application: &Application) -> Option<Request> {
    serde_json::from_str(application.metadata.annotations.get(REQUEST_ANNOTATION)?).ok()
}

fn open_request(application: &Application, state: &RolloutState) -> Option<Request> {
    request(application).filter(|request| state.answer.as_ref().is_none_or(|answer| answer.id != request.id))
}

/// Notes that the Application is paused, and refuses its open request.
pub fn pause(application: &Application, state: &mut RolloutState) {
    if let Some(Request { id, .. }) = open_request(application, state) {
        state.answer = Some(Answer { id, accepted: false, message: crate::pause::words() });
    }
    state.paused = true;
}

fn retry_mark(facts: &Facts<'_>) -> Option<Digest> {
    facts.application.metadata.annotations.get(RETRY_ANNOTATION).map(|text| Digest::of(text.as_bytes()))
}

/// The state of a new Application. Requests that it is created with were for another one.
pub fn dismissed(facts: &Facts<'_>) -> RolloutState {
    let answer = |Request { id, .. }| Answer { id, accepted: false, message: "nothing is placed yet".into() };
    RolloutState {
        answer: request(facts.application).map(answer),
        retried: retry_mark(facts),
        ..RolloutState::default()
    }
}

impl Steering<'_> {
    pub fn answer_requests(&mut self) {
        let facts = self.facts;
        if let Some(mark) = retry_mark(facts)
            && self.state.retried.replace(mark) != Some(mark)
        {
            // In Git the annotation may change with any edit, also when there is nothing to retry.
            drop(self.retry());
        }
        let Some(request) = open_request(facts.application, &self.state) else { return };
        let user =
            facts.application.metadata.annotations.get(REQUEST_AUTHOR_ANNOTATION).map_or("a user", String::as_str);
        let reply = self.carry_out(&request, user);
        let accepted = reply.is_ok();
        let message = reply.map_or_else(|why| why, |what| format!("{what} (requested by {user})"));
        self.state.answer = Some(Answer { id: request.id, accepted, message });
    }

    fn carry_out(&mut self, request: &Request, user: &str) -> Reply {
        if request.seen.is_some_and(|(number, _)| number != self.state.count) {
            return Err("another rollout has begun since the request was made".into());
        }
        match request.action {
            Action::Pause => {
                let rollout = self.running()?;
                rollout.paused_by = Some(user.to_owned());
                Ok(format!("no further cluster gets {}", short(&rollout.revision)))
            }
            Action::Resume => self.resume(),
            Action::Skip => self.skip(request),
            Action::Retry => self.retry(),
            Action::Abort => self.abort(request, user),
            Action::Rollback => self.go_back(request, user),
        }
    }

    fn running(&mut self) -> Result<&mut Rollout, String> {
        let rollout = self.state.rollout.as_mut().filter(|rollout| rollout.phase.is_under_way());
        rollout.ok_or_else(|| "no rollout is under way".into())
    }

    fn resume(&mut self) -> Reply {
        let rollout = self.running()?;
        let (revision, is_halted) = (short(&rollout.revision).to_owned(), rollout.phase == Phase::Halted);
        if rollout.paused_by.take().is_none() && !is_halted {
            return Err(format!("the rollout is not paused: {}", rollout.message));
        }
        if is_halted {
            rollout.breached = None;
            let since = self.facts.stamp();
            for turn in self.progress.values_mut().filter(|turn| turn.state == TurnState::Failed) {
                *turn = Turn {
                    state: TurnState::Updating,
                    since,
                    troubled: None,
                    unready: None,
                    strikes: 0,
                    ..turn.clone()
                };
            }
            // An approval that was denied is asked for again.
            self.state.count += 1;
            self.enter(Phase::Progressing, String::new());
        }
        Ok(format!("the rollout of {revision} goes on"))
    }

    fn skip(&mut self, request: &Request) -> Reply {
        let rollout = self.running()?;
        let name = rollout.waves.get(rollout.wave).cloned().unwrap_or_default();
        if request.seen.is_some_and(|(_, wave)| wave != rollout.wave) {
            return Err(format!("wave {name} has begun since the request was made"));
        }
        match rollout.phase {
            Phase::AwaitingApproval => return Err(format!("wave {name} needs an approval, which cannot be skipped")),
            Phase::Paused => return Err("the rollout is paused; resume it first".into()),
            _ => {}
        }
        (rollout.skipped, rollout.breached) = (Some(rollout.wave), None);
        self.enter(Phase::Progressing, String::new());
        Ok(format!("wave {name} counts as healthy"))
    }

    fn retry(&mut self) -> Reply {
        let newest = self.facts.newest.0;
        if self.pardon(newest) {
            return Ok(format!("{} is tried again", short(newest)));
        }
        match self.state.under_way() {
            Some(rollout) if rollout.phase == Phase::Halted => self.resume(),
            _ => Err(format!("{} is not rejected", short(newest))),
        }
    }

    /// Returns whether the revision was rejected.
    fn pardon(&mut self, revision: &str) -> bool {
        let content = self.rejection(revision).map(|rejection| rejection.content);
        self.state.rejected.retain(|rejection| Some(rejection.content) != content);
        content.is_some()
    }

    fn abort(&mut self, request: &Request, user: &str) -> Reply {
        self.running()?;
        self.check_data(request, &self.stable)?;
        self.roll_back(format!("aborted by {user}"));
        Ok(format!("all clusters go back to {}", short(&self.stable)))
    }

    fn go_back(&mut self, request: &Request, user: &str) -> Reply {
        let (facts, stable) = (self.facts, self.stable.clone());
        if let Some(scheduler) = facts.application.spec.other_scheduler() {
            return Err(format!("the scheduler {scheduler:?} places this Application; apply the former spec instead"));
        }
        let to = self.rollback_target(request)?;
        self.check_data(request, &to)?;
        let why = format!("rolled back by {user}");
        match self.state.under_way() {
            Some(_) => self.roll_back(why.clone()),
            None => self.forget_rollout(),
        }
        for revision in [&stable, facts.newest.0] {
            self.reject(revision, why.clone());
        }
        self.pardon(&to);
        self.state.former.retain(|former| *former != to);
        self.stable = to;
        Ok(format!("all clusters go back to {}", short(&self.stable)))
    }

    fn rollback_target(&self, request: &Request) -> Result<String, String> {
        let (facts, is_under_way) = (self.facts, self.state.under_way().is_some());
        let is_stable = |name: &str| facts.is_same(name, &self.stable);
        let mut former = self.state.former.iter().rev().filter(|name| !is_stable(name));
        match &request.to {
            Some(to) if facts.history.revision(to).is_none() => Err(format!("there is no revision {to}")),
            Some(to) if is_stable(to) && !is_under_way => Err(format!("the manifests of {} serve already", short(to))),
            Some(to) if is_stable(to) || former.any(|name| facts.is_same(name, to)) => Ok(to.clone()),
            // It would reach all clusters at once, past every gate.
            Some(to) => Err(format!("{} is not among the last stable revisions; apply its spec instead", short(to))),
            None if is_under_way => Ok(self.stable.clone()),
            // A second user, or a second attempt, must not undo a revision that is well.
            None if self.rejection(facts.newest.0).is_some() => Err(format!(
                "{} is rolled back already, and {} serves; to go further back, name a revision with --to",
                short(facts.newest.0),
                short(&self.stable)
            )),
            None => former
                .find(|name| self.rejection(name).is_none())
                .cloned()
                .ok_or_else(|| "no earlier revision has other manifests".into()),
        }
    }

    fn check_data(&self, request: &Request, to: &str) -> Result<(), String> {
        match self.ways_to(to).iter().find_map(|way| way.deleted_data()).filter(|_| !request.discard_data) {
            Some(object) => Err(format!(
                "{} does not have {}, so going back deletes it with its data; confirm with --discard-data",
                short(to),
                object.kind_and_name()
            )),
            None => Ok(()),
        }
    }
}
