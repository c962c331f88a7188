//! The limits of failover, each as a story of one divided Application: how fast it moves, how often, and how long it stays away.

use serde_json::json;

use super::{CLUSTERS, Fault, LOST, MINUTE, Outage, Promise, SECOND, web};
use crate::{
    flow::planted::{Bug, plant},
    kinds::{CLUSTER, cluster::FAILOVER_ANNOTATION},
    sim::{
        member::Config,
        story::deployment,
        world::{Settings, World},
    },
};

/// The link of the first cluster has just been cut. Pods take five seconds to start.
fn begin(clusters: usize, replicas: u32) -> Result<Outage, String> {
    let mut world = World::new(Settings::quiet(1));
    for (name, region) in &CLUSTERS[..clusters] {
        world.join(name, Config { pod_start_ms: 5 * SECOND, ..Config::uniform(name, region, 3, 4000, 16 << 30) }, &[]);
    }
    world.run_for(5 * SECOND);
    let mut outage = Outage { world, fault: Fault::Partition, tenants: Vec::new(), is_turbulent: false, begun_ms: 0 };
    let divided = json!({"name": "spread", "type": "placement", "properties": {"mode": "Divided"}});
    outage.add("total", Promise::Moves(0), web(replicas, 1), &[divided])?;
    outage.world.run_for(10 * SECOND);
    outage.set_cut([LOST], true);
    Ok(outage)
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

/// The story holds, and fails with these words if the bug is planted.
#[track_caller]
fn assert_finds(bug: Bug, words: &str, story: fn() -> Result<(), String>) {
    assert_eq!(story(), Ok(()));
    let _planted = plant(bug);
    assert_eq!(story(), Err(words.to_owned()));
}

#[test]
fn at_most_a_hundred_pods_are_starting_in_a_member() {
    assert_finds(Bug::PaceIgnored, "too many pods start", || {
        let mut outage = begin(2, 240)?;
        outage.pass(MINUTE, |outage| {
            let found = outage.world.sites()[1].member.get(&deployment("total")).unwrap_or_default();
            let ready = found["status"]["readyReplicas"].as_u64().unwrap_or(0);
            require(found["spec"]["replicas"].as_u64() <= Some(ready + 100), "too many pods start")
        })?;
        outage.check_replaced()
    });
}

/// A user requests the first failover, so the brake does not hold the second one back.
#[test]
fn an_application_moves_once_in_an_hour() {
    assert_finds(Bug::MovesTwice, "it moved twice", || {
        let mut outage = begin(3, 6)?;
        outage.world.run_for(15 * SECOND);
        outage
            .world
            .edit_object(&CLUSTER, "", "eu", |it| it["metadata"]["annotations"][FAILOVER_ANNOTATION] = json!("true"));
        outage.world.run_for(MINUTE);
        outage.check_replaced()?;
        outage.set_cut([1], true);
        for _ in 0..58 {
            outage.world.run_for(MINUTE);
            require(outage.placed_elsewhere("total") == 6, "it moved twice")?;
        }
        outage.world.run_for(2 * MINUTE);
        outage.check_rules()?;
        require(outage.placed_elsewhere("total") == 9, "it did not move after the hour")
    });
}

#[test]
fn stand_ins_stay_twice_as_long_after_a_second_loss() {
    assert_finds(Bug::WaitNotDoubled, "stand-ins ended early", || {
        let mut outage = begin(2, 4)?;
        for is_cut in [false, true, false] {
            outage.world.run_for(90 * SECOND);
            outage.set_cut([LOST], is_cut);
        }
        outage.pass(20 * MINUTE - SECOND, |outage| {
            require(outage.placed_elsewhere("total") == 4, "stand-ins ended early")
        })?;
        outage.pass(2 * MINUTE, |_| Ok(()))?;
        require(outage.placed_elsewhere("total") == 2, "stand-ins did not end")
    });
}
