//! The seeds of every test run, the long run, and planted bugs.

use std::ops::Range;

use super::*;
use crate::{
    flow::planted::{Bug, plant},
    sim::story::number,
};

const SEEDS: u64 = 21;
/// A story costs as much as so many stories of replicas alone.
const COST: u64 = 200;

fn assert_kept(seeds: Range<u64>, verbose: bool) {
    let broken: Vec<String> = seeds.filter_map(|seed| tell(seed, verbose).err()).collect();
    let replay = "HANSE_SEED=… cargo test --lib sim::rollout::tests::no_story -- --nocapture";
    assert!(broken.is_empty(), "{}\nreplay: {replay}", broken.join("\n"));
}

#[test]
fn no_story_breaks_a_promise_of_rollouts() {
    let seed = number("HANSE_SEED");
    assert_kept(seed.map_or(0..SEEDS, |seed| seed..seed + 1), seed.is_some());
}

#[test]
#[ignore = "takes as long as it is told to: make sim"]
fn long() {
    assert_kept(SEEDS..SEEDS + number("SEEDS").unwrap_or(100_000) / COST, false);
}

/// Each episode keeps all promises without a bug, and breaks the stated one with it.
#[test]
fn every_planted_bug_of_rollouts_is_found() {
    let edit = |quality| Act::Edit(Edit::Image, quality);
    let (good, moment, long) = (edit(Quality::Good), Act::Pass(3 * SECOND), Act::Pass(80 * SECOND));
    let episodes = [
        (
            vec![good, moment, Act::Join, moment, good],
            vec![
                (Bug::SoakIgnored, "it has soaked nowhere"),
                (Bug::MaxConcurrentIgnored, "exceed maxConcurrent"),
                (Bug::NewClusterGetsCandidate, "it is new"),
                (Bug::QueuedEditLost, "does not end"),
            ],
        ),
        (
            vec![edit(Quality::Crashes)],
            vec![
                (Bug::FaultIsHealthy, "crash, although it has soaked nowhere"),
                (Bug::CandidateStays, "after the rollback"),
            ],
        ),
        (vec![edit(Quality::RegistryDown)], vec![(Bug::RegistryBlamed, "without a fault of its own")]),
        (vec![edit(Quality::RefusedFrom(1))], vec![(Bug::MaxFailuresIgnored, "exceed maxFailures")]),
        (
            vec![Act::CutOff(3), Act::CutOff(4), long, good, long],
            vec![(Bug::SilentGetsTurn, "it is cut off"), (Bug::MaxAwayIgnored, "exceed maxAway")],
        ),
    ];
    let budgets = Budgets { concurrent: 1, failures: 1, away: 1 };
    let setup = Setup { seed: 1, is_divided: false, kills_leaders: false, budgets, verbose: false };
    let mut wrong = Vec::new();
    for (acts, bugs) in episodes {
        let episode = [acts];
        wrong.extend(play(setup, &episode).err().map(|why| format!("{episode:?} without a bug: {why}")));
        for (bug, expected) in bugs {
            let _planted = plant(bug);
            let told = play(setup, &episode);
            wrong.extend(
                (!told.as_ref().is_err_and(|why| why.contains(expected))).then(|| format!("{bug:?}: {told:?}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
