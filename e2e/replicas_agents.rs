//! Agents of a hub of three processes: the one an agent is connected to dies, the one that leads dies, and the member sees
//! nothing of it but the edits.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::applications::{replicas, versions, wait_for_pods, web, within};
use crate::control_plane::fleet;
use crate::federation::{Agent, Federation, SOON};
use crate::wait;

/// Which replica the agent's newest stream is to, once there are more than `streams` of them in its log; and how many.
#[track_caller]
fn connected(agent: &Agent, hubs: &[Federation], streams: usize) -> (usize, usize) {
    wait::until("the agent to open a stream", SOON, || {
        let log = agent.log();
        let opened: Vec<&str> = log.lines().filter(|line| line.contains("connected to the hub")).collect();
        let at = opened.last().and_then(|line| hubs.iter().position(|hub| line.contains(&hub.url)));
        match at {
            Some(at) if opened.len() > streams => Ok((at, opened.len())),
            _ => Err(log),
        }
    })
}

/// What the agent keeps of its works.
fn ledger(agent: &Agent) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(agent.directory.join("data/ledger/entries")).expect("the ledger");
    let file = |entry: fs::DirEntry| {
        (entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path()).expect("a file of the ledger"))
    };
    entries.map(|entry| file(entry.expect("an entry"))).collect()
}

/// The ledger once it holds what came of applying everything in it: that is written a moment after the member has it.
#[track_caller]
fn settled_ledger(agent: &Agent) -> BTreeMap<String, Vec<u8>> {
    wait::until("the ledger to hold what was made", SOON, || {
        let held = ledger(agent);
        let text = held.values().map(|bytes| String::from_utf8_lossy(bytes)).collect::<String>();
        let settled =
            text.contains("\"uid\":\"") && !text.contains("\"uid\":null") && !text.contains("\"result\":null");
        if settled { Ok(held) } else { Err(text) }
    })
}

#[test]
fn the_loss_of_its_replica_and_of_the_leader_costs_a_member_nothing() {
    let member = fleet(1)[0];
    let mut hubs = Federation::start_replicas(None, &[]);
    let agent = hubs[0].join(member, "eu");
    hubs[0].make_namespace("moves");
    hubs[0].apply(&web("moves", "web", 2, "50m", within(&["eu"])));
    hubs[0].wait_until_running("moves", "web");
    wait_for_pods(member, "moves", 2);
    let (before, held) = (versions(member, "moves"), settled_ledger(&agent));

    let (at, streams) = connected(&agent, &hubs, 0);
    hubs[at].kill_hub();
    let (moved, streams) = connected(&agent, &hubs, streams);
    assert_ne!(moved, at, "to one that lives");
    hubs[moved].wait_for_cluster("eu", "Ready");
    hubs[moved].wait_until_running("moves", "web");
    assert_eq!(versions(member, "moves"), before, "converged means silent");
    assert_eq!(ledger(&agent), held);
    hubs[moved].apply(&web("moves", "web", 3, "50m", within(&["eu"])));
    hubs[moved].wait_until_running("moves", "web");
    assert_eq!(replicas(member, "moves", "web"), 3);
    wait_for_pods(member, "moves", 3);

    hubs[at].start_hub();
    hubs[moved].wait_until_two_follow();
    let before = versions(member, "moves");
    let leads = hubs[moved].leader();
    hubs[leads].kill_hub();
    let alive = (leads + 1) % hubs.len();
    if leads == moved {
        connected(&agent, &hubs, streams);
    }
    hubs[alive].wait_for_cluster("eu", "Ready");
    hubs[alive].wait_until_running("moves", "web");
    assert_eq!(versions(member, "moves"), before);
    hubs[alive].apply(&web("moves", "web", 1, "50m", within(&["eu"])));
    hubs[alive].wait_until_running("moves", "web");
    assert_eq!(replicas(member, "moves", "web"), 1);
}

/// An agent with one process has no other replica that is heard meanwhile.
#[test]
fn a_cluster_stays_ready_when_the_replica_that_its_agent_is_connected_to_falls_silent() {
    let member = fleet(1)[0];
    let mut hubs = Federation::start_replicas(None, &[]);
    let mut agent = hubs[0].join(member, "eu");
    let leads = hubs[0].leader();
    let (mut at, mut streams) = connected(&agent, &hubs, 0);
    while at == leads {
        // Each process tries the replicas in an order of its own.
        agent.kill();
        agent.start(member);
        (at, streams) = connected(&agent, &hubs, streams);
    }
    hubs[leads].wait_for_cluster("eu", "Ready");
    let before = hubs[leads].condition("eu", "Ready");
    hubs[at].pause_hub();
    wait::throughout("the cluster is Ready", Duration::from_secs(25), || {
        let now = hubs[leads].condition("eu", "Ready");
        if now == before { Ok(()) } else { Err(now) }
    });
    let (moved, _) = connected(&agent, &hubs, streams);
    assert_ne!(moved, at);
}
