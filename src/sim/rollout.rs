//! Rollouts: one Application in five clusters, with edits, requests and faults in the middle of its rollouts, from one seed.
//!
//! Owns: the stories, and how each episode has to end. [`promises`] has what must hold meanwhile, besides the rules of
//! [`super::check`]. An episode is an edit and some further acts; after it all faults are healed.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use self::{
    promises::{Budgets, FAIL_AFTER_MS, Promises, SOAK_MS},
    spec::{Edit, NAME, Quality, Spec},
};
use super::{
    chance::Chance,
    member::Config,
    world::{At, Settings, World},
};
use crate::{
    kinds::CLUSTER,
    model::{
        NodeFacts,
        cluster::REGION_LABEL,
        rollout::{Action, Phase, RolloutStatus},
    },
};

mod promises;
mod spec;
mod tests;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
/// Between two looks at the world.
const LOOK_MS: u64 = 20;
/// The last one may join later.
const CLUSTERS: [&str; 6] = ["af", "ap", "eu", "sa", "us", "za"];
const FOUNDERS: usize = CLUSTERS.len() - 1;
const EPISODES: usize = 3;

#[derive(Debug, Clone, Copy)]
enum Act {
    Edit(Edit, Quality),
    /// The spec that served when the episode began is applied again.
    Revert,
    /// To so many replicas more than at first.
    Scale(u32),
    Request(Action),
    /// A divided Application fails over after half a minute.
    CutOff(At),
    ApiServerAway(At),
    /// No node takes new pods.
    NodesClosed(At),
    Heal(At),
    /// Only the first drain of a story has an effect.
    Drain(At),
    Join,
    /// Milliseconds pass.
    Pass(u64),
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    seed: u64,
    is_divided: bool,
    /// The leader dies whenever it has stored a step of a rollout.
    kills_leaders: bool,
    budgets: Budgets,
    /// Prints acts, orders and the status.
    verbose: bool,
}

struct Story {
    setup: Setup,
    world: World,
    promises: Promises,
    /// As it was applied last.
    spec: Spec,
    /// What served at the end of the last episode, and the edits since.
    recent: Vec<Spec>,
    /// Every spec so far.
    history: Vec<Spec>,
    /// A user has asked to go back since the last edit; in this episode.
    is_undone: bool,
    went_back: bool,
    has_drained: bool,
    status: RolloutStatus,
    /// Revision of the store at the last look.
    seen: u64,
}

/// Tells the story of a seed. The error is the first promise or rule that is broken.
fn tell(seed: u64, verbose: bool) -> Result<(), String> {
    let mut chance = Chance::new(seed);
    let mut draw = |low, high| chance.between(low, high) as usize;
    let budgets = Budgets { concurrent: draw(1, 3), failures: draw(0, 1), away: draw(1, 2) };
    let setup =
        Setup { seed, is_divided: seed.is_multiple_of(2), kills_leaders: seed.is_multiple_of(3), budgets, verbose };
    let episodes: Vec<Vec<Act>> = (0..EPISODES).map(|_| some_episode(&mut chance)).collect();
    play(setup, &episodes)
}

fn play(setup: Setup, episodes: &[Vec<Act>]) -> Result<(), String> {
    let mut story = Story::new(setup);
    story.run(episodes).map_err(|why| {
        let RolloutStatus { phase, revision, message, .. } = &story.status;
        format!("seed {}, at {} ms: {why} ({revision} is {phase:?}: {message})", setup.seed, story.world.now_ms())
    })
}

fn some_episode(chance: &mut Chance) -> Vec<Act> {
    let mut acts = vec![some_edit(chance)];
    for _ in 0..chance.between(1, 6) {
        let pause_max = if chance.happens(250) { SECOND } else { 25 * SECOND };
        acts.push(Act::Pass(chance.between(0, pause_max)));
        let at = chance.between(0, FOUNDERS as u64 - 1) as At;
        let actions = [Action::Pause, Action::Resume, Action::Abort, Action::Skip, Action::Retry, Action::Rollback];
        acts.push(match chance.between(0, 19) {
            0..4 => some_edit(chance),
            4 => Act::Revert,
            5..7 => Act::Scale(chance.between(0, 3) as u32),
            7..11 => Act::Request(actions[chance.between(0, 5) as usize]),
            11..14 => Act::CutOff(at),
            14 => Act::ApiServerAway(at),
            15 => Act::NodesClosed(at),
            16 => Act::Heal(at),
            17 => Act::Drain(at),
            _ => Act::Join,
        });
    }
    // Sometimes the fault comes first.
    if chance.happens(250) {
        acts.swap(0, 2);
    }
    acts.push(Act::Pass(chance.between(0, 90 * SECOND)));
    acts
}

fn some_edit(chance: &mut Chance) -> Act {
    let edit = [Edit::Image, Edit::Image, Edit::Demand, Edit::Worker, Edit::Rename][chance.between(0, 4) as usize];
    match chance.between(0, 11) {
        0..6 => Act::Edit(edit, Quality::Good),
        6..9 => Act::Edit(edit, Quality::Crashes),
        9 => Act::Edit(edit, Quality::Missing),
        10 => Act::Edit(edit, Quality::RegistryDown),
        _ => Act::Edit(Edit::Image, Quality::RefusedFrom(chance.between(1, FOUNDERS as u64 - 1) as At)),
    }
}

impl Story {
    fn new(setup: Setup) -> Self {
        let replicas = if setup.kills_leaders { 3 } else { 1 };
        let spec = Spec::first(setup.is_divided);
        Self {
            setup,
            world: World::new(Settings { replicas, ..Settings::quiet(setup.seed) }),
            promises: Promises::new(setup.budgets),
            recent: vec![spec],
            history: vec![spec],
            spec,
            is_undone: false,
            went_back: false,
            has_drained: false,
            status: RolloutStatus::default(),
            seen: 0,
        }
    }

    fn run(&mut self, episodes: &[Vec<Act>]) -> Result<(), String> {
        self.say(format_args!("{:?}", self.setup));
        self.begin()?;
        for acts in episodes {
            acts.iter().try_for_each(|act| self.act(*act))?;
            self.end_episode()?;
        }
        // Stand-ins end; each further loss of a cluster doubles their time.
        self.until(45 * MINUTE, |story| story.promises.runs(&story.recent[0], story.replicas(&story.recent[0]), true))?;
        // The hub collects its garbage once a minute.
        self.pass(2 * MINUTE + 5 * SECOND)?;
        self.world.check_at_rest();
        self.world.check_silence(MINUTE);
        self.look()
    }

    fn begin(&mut self) -> Result<(), String> {
        let Budgets { concurrent, failures, away } = self.setup.budgets;
        let seconds = |ms: u64| format!("{}s", ms / SECOND);
        self.world.put_fleet_policy(&json!({"rollout": {
            "soak": seconds(SOAK_MS), "failAfter": seconds(FAIL_AFTER_MS),
            "maxConcurrent": concurrent, "maxFailures": failures, "maxAway": away,
        }}));
        self.world.check.divided_only = self.setup.is_divided;
        (0..FOUNDERS).for_each(|_| self.join());
        self.world.run_for(5 * SECOND);
        self.promises.vouch(&self.spec);
        self.world.put_application(&self.spec.application())?;
        self.world.run_for(5 * SECOND);
        self.pass(SECOND)
    }

    fn join(&mut self) {
        if let Some(name) = CLUSTERS.get(self.world.sites().len()) {
            self.world.join(name, Config::uniform(name, name, 1, 8000, 16 << 30), &[(REGION_LABEL, name)]);
            self.promises.join(name);
        }
    }

    fn act(&mut self, act: Act) -> Result<(), String> {
        // Otherwise a write takes seconds, in which nothing is checked.
        self.until(MINUTE, |story| story.world.leader().ok_or_else(|| "no replica leads".to_owned()))?;
        self.say(format_args!("{act:?}"));
        match act {
            Act::Edit(edit, quality) => self.edit(edit, quality)?,
            Act::Revert => {
                self.is_undone |= self.went_back;
                self.apply(Spec { more: self.spec.more, ..self.recent[0] })?;
            }
            Act::Scale(more) => self.apply(Spec { more, ..self.spec })?,
            Act::Request(action) => self.request(action),
            Act::CutOff(at) => self.world.set_cut(at, true, true),
            Act::ApiServerAway(at) => self.world.set_unreachable(at, true),
            Act::NodesClosed(at) => self.set_schedulable(at, false),
            Act::Heal(at) => {
                self.world.set_cut(at, false, false);
                self.world.set_unreachable(at, false);
                self.set_schedulable(at, true);
            }
            Act::Drain(_) if self.has_drained => return Ok(()),
            Act::Drain(at) => {
                self.has_drained = true;
                self.world.edit_object(&CLUSTER, "", CLUSTERS[at], |cluster| cluster["spec"]["drain"] = true.into());
            }
            Act::Join => self.join(),
            Act::Pass(ms) => self.pass(ms)?,
        }
        self.promises.note(self.world.now_ms(), act);
        Ok(())
    }

    /// Each edit starts from the last good spec, so it also repairs the edit before it.
    fn edit(&mut self, edit: Edit, quality: Quality) -> Result<(), String> {
        let good = self.recent.iter().rev().find(|spec| spec.quality() == Quality::Good).unwrap_or(&self.recent[0]);
        let spec = Spec { more: self.spec.more, ..*good }.edited(edit, self.history.len(), quality);
        for at in (0..FOUNDERS).filter(|at| spec.main.is_refused_in(*at)) {
            let foreign = spec.settings();
            self.world.in_member(at, |member, now| drop(member.apply_as(now, "kubectl", &foreign)));
        }
        self.history.push(spec);
        self.recent.push(spec);
        self.promises.expect(&spec);
        self.is_undone = false;
        self.apply(spec)
    }

    fn apply(&mut self, spec: Spec) -> Result<(), String> {
        self.spec = spec;
        self.world.put_application(&spec.application())
    }

    fn request(&mut self, action: Action) {
        match action {
            // The hub promises nothing about a faulty revision that a user calls healthy.
            Action::Skip if self.recent.iter().any(|spec| spec.quality() != Quality::Good) => return,
            Action::Skip => self.recent.iter().for_each(|spec| self.promises.vouch(spec)),
            Action::Abort | Action::Rollback => (self.is_undone, self.went_back) = (true, true),
            Action::Pause | Action::Resume | Action::Retry => {}
        }
        self.world.request_of_rollout(NAME, action);
    }

    fn set_schedulable(&mut self, at: At, schedulable: bool) {
        self.world.in_member(at, |member, now| {
            let nodes: Vec<NodeFacts> =
                member.nodes().filter(|node| node.schedulable != schedulable).cloned().collect();
            nodes.into_iter().for_each(|node| member.put_node(now, NodeFacts { schedulable, ..node }));
        });
    }

    fn end_episode(&mut self) -> Result<(), String> {
        (0..FOUNDERS).try_for_each(|at| self.act(Act::Heal(at)))?;
        self.pass(5 * SECOND)?;
        self.act(Act::Request(Action::Resume))?;
        self.pass(5 * SECOND)?;
        if self.spec.quality() == Quality::RegistryDown {
            self.pass(3 * FAIL_AFTER_MS)?;
            self.act(Act::Edit(Edit::Image, Quality::Good))?;
        }
        // A cluster that has failed over may keep its revision until it counts again.
        let served = self.until(15 * MINUTE, Self::outcome)?;
        self.promises.vouch(&served);
        self.promises.end_episode(&self.spec);
        (self.recent, self.went_back) = (vec![served], false);
        // A request can make the hub try it again.
        self.recent.extend(Some(self.spec).filter(|spec| spec.version() != served.version()));
        Ok(())
    }

    /// The spec that all members run, if the episode may end with it. No revision is lost: a good one serves unless a user
    /// went back. After a faulty one, an earlier one serves.
    fn outcome(&self) -> Result<Spec, String> {
        let is_over = matches!(self.status.phase, None | Some(Phase::Succeeded | Phase::RolledBack));
        // A cluster that refuses the stable revision never catches up.
        let is_refused = self.status.phase == Some(Phase::CatchingUp) && self.status.message.contains(": refused: ");
        if !(is_over || is_refused) || self.status.queued.is_some() {
            return Err("the rollout does not end".into());
        }
        let allowed = match self.spec.quality() {
            Quality::Good if !self.is_undone => std::slice::from_ref(&self.spec),
            _ if self.went_back => &self.history,
            _ => &self.recent,
        };
        let mut faults = BTreeSet::new();
        for spec in allowed.iter().filter(|spec| spec.quality().starts()) {
            match self.promises.runs(spec, self.replicas(spec), false) {
                Ok(()) => return Ok(*spec),
                Err(why) => faults.insert(why),
            };
        }
        Err(format!("the members do not run what is due: {faults:?}"))
    }

    /// Replicas come from the newest spec, if that has the component.
    fn replicas(&self, served: &Spec) -> Option<u32> {
        (served.name == self.spec.name).then(|| self.spec.replicas())
    }

    /// Lets time pass until `probe` succeeds; fails with its last error after `ms`.
    fn until<T>(&mut self, ms: u64, probe: impl Fn(&Self) -> Result<T, String>) -> Result<T, String> {
        let end_ms = self.world.now_ms() + ms;
        while probe(self).is_err() && self.world.now_ms() < end_ms {
            self.pass(5 * LOOK_MS)?;
        }
        probe(self).inspect_err(|_| self.say(format_args!("{}", self.application()["status"])))
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        (0..ms.div_ceil(LOOK_MS)).try_for_each(|_| {
            self.world.run_for(LOOK_MS);
            self.look()
        })
    }

    fn look(&mut self) -> Result<(), String> {
        self.promises.look_at_members(&self.world)?;
        let revision = self.world.store().revision();
        if std::mem::replace(&mut self.seen, revision) != revision {
            self.look_at_hub()?;
        }
        self.world.check.violations.first().map_or(Ok(()), |violation| Err(violation.to_string()))
    }

    fn look_at_hub(&mut self) -> Result<(), String> {
        let before = std::mem::replace(&mut self.status, self.world.rollout(NAME));
        if before != self.status {
            let RolloutStatus { phase, revision, stable, queued, message, waves, .. } = &self.status;
            let turns =
                waves.iter().map(|wave| wave.clusters.iter().map(|turn| format!("{} {:?}", turn.name, turn.state)));
            let turns = Vec::from_iter(turns.map(|wave| Vec::from_iter(wave).join(", "))).join(" | ");
            self.say(format_args!("  {stable} → {revision} (next {queued:?}) {phase:?} [{turns}] {message}"));
        }
        let orders = self.promises.take_orders(&self.world);
        orders.iter().for_each(|order| self.say(format_args!("  {}", self.promises.describe(order))));
        self.promises.check_orders(self.world.now_ms(), &orders)?;
        self.promises.check_status(self.world.now_ms(), &before, &self.status)?;
        if self.setup.is_divided {
            self.world.check_room();
        }
        let step = |status: &RolloutStatus| {
            (status.phase, Vec::from_iter(status.waves.iter().map(|wave| wave.counts.clone())))
        };
        let is_step = !orders.is_empty() || step(&before) != step(&self.status);
        if let Some(leader) = self.world.leader().filter(|_| self.setup.kills_leaders && is_step) {
            self.world.crash_replica(leader, false);
            self.world.start_hub();
            self.promises.led_ms = self.world.now_ms();
        }
        Ok(())
    }

    fn application(&self) -> Value {
        self.world.object(&crate::kinds::APPLICATION, "default", NAME).unwrap_or_default()
    }

    fn say(&self, line: std::fmt::Arguments<'_>) {
        if self.setup.verbose {
            println!("{:>8} {line}", self.world.now_ms());
        }
    }
}
