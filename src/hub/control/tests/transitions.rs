//! The rules of the model in `docs/models/transition`, in random stories about a total in clusters with little room.

use proptest::{prelude::*, test_runner::RngSeed};

use super::world::{Agent, REQUEST, World, divided};
use crate::{
    kinds::{APPLICATION, CLUSTER},
    model::{Uid, placement::Row},
};

const NAMES: [&str; 3] = ["ap", "eu", "us"];

#[derive(Debug, Clone)]
enum Change {
    Scale(u32),
    /// What a replica requests, in multiples of [`REQUEST`].
    Resize(i64),
    Drain(&'static str, bool),
    AddRoom(&'static str, i64),
    NewLeader,
}

fn cluster() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&NAMES[..])
}

/// Changes, each with the cluster that is silent meanwhile.
fn story() -> impl Strategy<Value = Vec<(Change, Option<&'static str>)>> {
    let change = prop_oneof![
        (3u32..25).prop_map(Change::Scale),
        (1i64..4).prop_map(Change::Resize),
        (cluster(), prop::bool::weighted(0.7)).prop_map(|(name, on)| Change::Drain(name, on)),
        (cluster(), 1i64..10).prop_map(|(name, more)| Change::AddRoom(name, more)),
        Just(Change::NewLeader),
    ];
    prop::collection::vec((change, prop::option::weighted(0.3, cluster())), 1..8)
}

struct Run {
    world: World,
    web: Uid,
    wanted: u32,
}

impl Run {
    fn apply(&mut self, change: Change) {
        let world = &mut self.world;
        match change {
            Change::Scale(total) => world.edit(&APPLICATION, "default", "web", |web| {
                self.wanted = total;
                web["spec"]["components"][0]["traits"][0]["properties"]["replicas"] = total.into();
            }),
            Change::Resize(size) => world.edit(&APPLICATION, "default", "web", |web| {
                web["spec"]["components"][0]["properties"]["cpu"] = format!("{}m", size * REQUEST).into();
            }),
            Change::Drain(name, on) => world.edit(&CLUSTER, "", name, |object| object["spec"]["drain"] = on.into()),
            Change::AddRoom(name, more) => world.agent(name).room += more,
            Change::NewLeader => world.restart(),
        }
    }

    fn running(&self) -> u32 {
        self.world.agents.values().flat_map(|agent| agent.objects.values()).map(|(_, replicas)| replicas).sum()
    }

    /// Lets time pass, and checks the rules that hold after every step.
    fn pass(&mut self, ms: u64, silent: Option<&str>) {
        let ordered_in_silent = |run: &Self| run.world.shares(&run.web).get(silent?).copied();
        for _ in 0..ms / 250 {
            let (running, ordered) = (self.running(), ordered_in_silent(self));
            self.world.pass(250);
            assert!(self.running() >= running.min(self.wanted), "{} of {running} replicas are left", self.running());
            assert_eq!(ordered_in_silent(self), ordered, "replicas of a silent cluster");
            let fits = |agent: &Agent| agent.used() <= agent.room * REQUEST;
            assert!(self.world.agents.values().all(fits), "a cluster runs more than it has room for");
        }
    }

    fn check_at_rest(&mut self) {
        let placement = self.world.placement(&self.web).expect("a placement");
        assert_eq!(placement.holds, []);
        assert!(self.running() <= self.wanted);
        let is_drained = |name: &String| self.world.cluster(name)["spec"]["drain"] == true;
        let is_done = self.running() == self.wanted
            && placement.outdated().next().is_none()
            && !self.world.shares(&self.web).keys().any(is_drained);
        assert_eq!(placement.unplaced.is_empty(), is_done, "what waits says why: {:?}", placement.unplaced);
        self.world.restart();
        self.world.pass(15_000);
        let generations = |rows: &[Row]| Vec::from_iter(rows.iter().map(|row| row.generation));
        let after = self.world.placement(&self.web).expect("a placement");
        assert_eq!(generations(&after.rows), generations(&placement.rows), "a new leader finds something to do");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_rules_of_the_model_hold_in_random_stories(rooms in prop::array::uniform3(3i64..16), story in story()) {
        let mut world = World::with(&Vec::from_iter(NAMES.into_iter().zip(rooms)));
world.shorten_rollouts();
        let web = world.apply("web", 8, divided());
        let mut run = Run { world, web, wanted: 8 };
        run.pass(3_000, None);
        for (change, silent) in story {
            if let Some(name) = silent {
                run.world.agent(name).up = false;
                run.world.pass(12_000);
            }
            run.apply(change);
            run.pass(1_000, silent);
            if let Some(name) = silent {
                run.world.agent(name).up = true;
                run.pass(2_000, None);
            }
        }
        run.pass(30_000, None);
        run.check_at_rest();
    }
}
