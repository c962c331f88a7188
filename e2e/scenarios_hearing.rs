//! What the hub makes of an agent whose node is lost, and of a cluster whose API server is away.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::applications::{divided, get, replicas, wait_for_pods, web, within};
use crate::control_plane::{Member, Part, fleet};
use crate::deployed::Deployed;
use crate::failover::SCALED;
use crate::federation::{Federation, SOON};
use crate::wait;

/// Namespace of an Application that would fail over if the cluster counted as lost.
const MOVABLE: &str = "hearing-movable";
/// Longer than all timeouts of the agent, and 30 minutes in the scaled times of the hub.
const AWAY: Duration = Duration::from_secs(90);

/// Changes what hanse applied.
#[track_caller]
fn drift(member: &Member) {
    member.kubectl().namespace("hearing").args(["scale", "deployment", "web", "--replicas=0"]).ok();
    member.kubectl().namespace("hearing").args(["delete", "service", "web"]).ok();
}

/// How long the hub went without a sign of life, at most.
struct Silence {
    last: Value,
    since: Instant,
    longest: Duration,
}

impl Silence {
    fn begin() -> Silence {
        Silence { last: Value::Null, since: Instant::now(), longest: Duration::ZERO }
    }

    #[track_caller]
    fn look(&mut self, federation: &Federation) {
        let last = federation.kubectl().args(["get", "cluster", "eu"]).json()["status"]["lastBeat"].clone();
        self.longest = self.longest.max(self.since.elapsed());
        if self.last != last {
            (self.last, self.since) = (last, Instant::now());
        }
    }
}

/// Does something else in between.
#[track_caller]
fn wait_until_repaired(member: &Member, mut meanwhile: impl FnMut()) {
    wait::until("the drift to be repaired", SOON, || {
        meanwhile();
        match (replicas(member, "hearing", "web"), get(member, "hearing", "service", "web")) {
            (2, Some(_)) => Ok(()),
            (count, service) => Err(format!("{count} replicas, Service: {}", service.is_some())),
        }
    });
}

/// One scenario, because both parts mostly wait.
#[test]
fn a_cluster_stays_ready_without_its_acting_agent_and_is_degraded_without_its_api_server() {
    let mut member = Member::create("pair");
    member.add_nodes(4, "16", "64Gi", &[]);
    let federation = Federation::start_with(Ipv4Addr::LOCALHOST, &SCALED);
    let mut agent = Deployed::join(&federation, &member, "eu");
    let _other = federation.join(fleet(1)[0], "us");
    ["hearing", "hearing-late", MOVABLE].iter().for_each(|namespace| federation.make_namespace(namespace));
    federation.apply(&web(MOVABLE, "web", 3, "50m", divided()));
    federation.wait_until_running(MOVABLE, "web");
    assert_ne!(replicas(&member, MOVABLE, "web"), 0);
    federation.apply(&web("hearing", "web", 2, "50m", within(&["eu"])));
    federation.wait_until_running("hearing", "web");
    agent.wait_until_both_are_heard(&member);
    let works = || ["hearing", MOVABLE].map(|namespace| federation.works(namespace));
    let (before, placed) = (federation.condition("eu", "Ready"), works());
    assert_eq!(before["status"], "True", "{before}");

    // The node of the replica that acts is lost.
    let lost = agent.acting(&member);
    agent.kill(lost);
    let (since, mut silence) = (Instant::now(), Silence::begin());
    drift(&member);
    wait_until_repaired(&member, || silence.look(&federation));
    println!("the other replica has repaired drift {:?} after the loss of the one that acted", since.elapsed());
    println!("the longest time without a sign of life was {:?}", silence.longest);
    assert_eq!(agent.acting(&member), 1 - lost);
    assert_eq!(works(), placed, "nothing moves for the loss of a node");
    assert_eq!(federation.condition("eu", "Ready"), before, "the cluster was Ready all the time");
    agent.start(&member, lost);
    agent.wait_until_both_are_heard(&member);

    agent.delete_lease(&member);
    assert_eq!(agent.acting(&member), 1 - lost, "the holder creates the Lease again");

    // Its connections stay open and nothing answers; then they are gone as well.
    let since = Instant::now();
    member.pause(Part::ApiServer);
    federation.wait_for_cluster("eu", "Degraded");
    println!("Degraded {:?} after the API server stopped answering", since.elapsed());
    member.kill(Part::ApiServer);
    let degraded = federation.condition("eu", "Ready");
    assert_eq!((&degraded["status"], &degraded["reason"]), (&json!("False"), &json!("Degraded")));
    // To the cluster with the most free capacity, if it could take anything.
    federation.apply(&web("hearing-late", "late", 1, "50m", json!([])));
    let late = federation.wait_until_running("hearing-late", "late");
    assert_eq!(late["status"]["placement"]["rows"][0]["cluster"], "us", "{}", late["status"]["placement"]);
    wait::throughout("the cluster is Degraded", AWAY.saturating_sub(since.elapsed()), || {
        let now = federation.condition("eu", "Ready");
        if now == degraded { Ok(()) } else { Err(now) }
    });
    assert_eq!(works(), placed, "nothing moves for an outage of the API server");
    assert!(agent.run(), "both processes outlive the API server");
    let log = agent.log(1 - lost);
    assert!(log.contains("the API server does not answer") && !log.contains("failed with error"), "{log}");

    member.start();
    let since = Instant::now();
    drift(&member);
    federation.wait_for_cluster("eu", "Ready");
    println!("Ready {:?} after the API server was back", since.elapsed());
    wait_until_repaired(&member, || ());
    println!("drift repaired {:?} after the API server was back", since.elapsed());
    assert_eq!(works(), placed);
    federation.apply(&web("hearing", "web", 3, "50m", within(&["eu"])));
    federation.wait_until_running("hearing", "web");
    wait_for_pods(&member, "hearing", 3);
}
