//! Random stories about rule 5: users move a fenced Application while links are cut, agents pause, and hubs and agents crash.

use serde_json::json;

use super::{
    member::Config,
    story::deployment,
    world::{At, Settings, World},
};
use crate::{
    flow::{
        failover::off_statement,
        planted::{Bug, plant},
    },
    kinds::{APPLICATION, CLUSTER, cluster::FAILOVER_ANNOTATION},
    model::failover::FailoverRequest,
};

const NAMES: [&str; 3] = ["eu", "us", "ap"];
/// Seeds of every ordinary test run; more with `HANSE_SEEDS`.
const SEEDS: u64 = 6;

fn tell(seed: u64) -> World {
    let replicas = if seed.is_multiple_of(4) { 3 } else { 1 };
    let mut world = World::new(Settings { seed, replicas, mishaps: 15, mutant: None, verbose: false });
    world.check.fenced.insert(deployment("db"));
    for name in NAMES {
        world.join(name, Config::uniform(name, name, 1, 4_000, 16 << 30), &[]);
    }
    world.run_for(5_000);
    put(&mut world, None);
    for _ in 0..16 {
        let pause_max = if world.chance.happens(400) { 250 } else { 15_000 };
        let pause = world.chance.between(10, pause_max);
        world.run_for(pause);
        happen(&mut world);
    }
    world.settings.mishaps = 0;
    world.heal_replicas();
    heal(&mut world);
    world.run_for(60_000);
    world
}

/// The member that has the workload.
fn home(world: &World) -> Option<At> {
    world.sites().iter().position(|site| site.member.uid(&deployment("db")).is_some())
}

fn happen(world: &mut World) {
    let any = world.chance.between(0, 2) as At;
    let at = home(world).unwrap_or(any);
    match world.chance.between(0, 11) {
        0 | 1 => drop(world.edit_object(&CLUSTER, "", NAMES[at], |cluster| cluster["spec"]["drain"] = json!(true))),
        2 => put(world, Some(NAMES[any])),
        3 => put(world, None),
        4 => world.set_cut(at, true, true),
        5 => world.crash_agent(at, true),
        6 => {
            world.crash_hub(false);
            world.run_for(1_000);
            world.start_hub();
        }
        7 => switch_off(world, at),
        8 => {
            let (key, value) = (FailoverRequest::Failback.annotations().0, world.now_ms().to_string());
            world.edit_object(&APPLICATION, "default", "db", |it| it["metadata"]["annotations"][key] = json!(value));
        }
        9 => world.pause_agent(at),
        _ => heal(world),
    }
}

/// A user stops the workload in a cluster that is cut off, and says so. Its agent still has the work.
fn switch_off(world: &mut World, at: At) {
    world.set_cut(at, true, true);
    world.run_for(20_000);
    world.in_member(at, |member, now| {
        member.remove(now, &deployment("db"));
    });
    world.edit_object(&CLUSTER, "", NAMES[at], |cluster| {
        if let Some(off) = serde_json::from_value(cluster.clone()).ok().as_ref().and_then(off_statement) {
            cluster["metadata"]["annotations"][FAILOVER_ANNOTATION] = json!(off);
        }
    });
}

fn heal(world: &mut World) {
    for (at, name) in NAMES.iter().enumerate() {
        world.set_cut(at, false, false);
        world.start_agent(at);
        world.resume_agent(at);
        world.edit_object(&CLUSTER, "", name, |cluster| cluster["spec"]["drain"] = json!(false));
    }
}

fn put(world: &mut World, cluster: Option<&str>) {
    let mut policies = vec![json!({"name": "one", "type": "failover", "properties": {"fencing": "Required"}})];
    policies
        .extend(cluster.map(|name| json!({"name": "where", "type": "topology", "properties": {"clusters": [name]}})));
    let component = json!({"name": "db", "type": "worker", "properties": {"image": "db:1"}});
    let application = json!({"apiVersion": "core.oam.dev/v1beta1", "kind": "Application",
        "metadata": {"name": "db", "namespace": "default"}, "spec": {"components": [component], "policies": policies}});
    world.put_application(&application).expect("a valid Application");
}

#[test]
fn rule_05_no_story_has_two_copies_and_each_ends_with_one() {
    let seeds = std::env::var("HANSE_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(SEEDS);
    for seed in 1..=seeds {
        let world = tell(seed);
        assert_eq!(world.check.violations, [], "seed {seed}");
        assert!(home(&world).is_some(), "seed {seed}: {}", json!(world.object(&APPLICATION, "default", "db")));
    }
}

#[test]
fn planted_bugs_of_fencing_are_found() {
    for bug in [Bug::OrderFences, Bug::SilenceFences] {
        let _planted = plant(bug);
        let finds = |seed| tell(seed).check.violations.iter().any(|violation| violation.rule == 5);
        assert!((1..=20).any(finds), "{bug:?}");
    }
}
