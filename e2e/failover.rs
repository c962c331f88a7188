//! Failover with real control planes, three replicas of the hub, and agents as their Deployment runs them.
//!
//! The stories share one fleet, because starting it costs more CPU than they do. No check needs the machine to be fast: a time
//! is only ever checked as "not before". `scenarios_hearing` has the stories in which the cluster is still heard.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::applications::{divided, get, replicas, versions, wait_for_pods, web, within};
use crate::control_plane::{Member, Part, fleet};
use crate::deployed::Deployed;
use crate::doors::Doors;
use crate::federation::{Federation, SOON};
use crate::group::REPLICAS;
use crate::wait;

/// Flags of a hub whose failover takes a twentieth of the default times.
pub const SCALED: [&str; 2] = ["--grace-seconds", "0.5"];
const MINUTE: Duration = Duration::from_secs(3);
/// The hub counts from the last heartbeat. That of a cluster which is Ready is at most this old.
const BEAT_AGE_MAX: Duration = Duration::from_secs(7);

const CLUSTERS: [&str; 3] = ["eu", "us", "ap"];
const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;
const NAMESPACE: &str = "shop";

struct Fleet {
    agents: Vec<Deployed>,
    hubs: Vec<Federation>,
    members: Vec<Member>,
    doors: Doors,
}

#[test]
fn failover_only_adds_and_is_undone() {
    let mut fleet = Fleet::start();
    fill_to_95_percent(&fleet);
    a_hub_without_its_uplink_moves_nothing(&fleet);
    a_partition_deletes_nothing_and_its_stand_ins_end(&mut fleet);
    after_a_power_cut_the_old_copy_comes_up_again(&mut fleet);
}

#[test]
fn a_drill_runs_replicas_elsewhere_ends_by_itself_and_reports() {
    let members = fleet(2);
    let hub = Federation::start_with(Ipv4Addr::LOCALHOST, &["--grace-seconds", "0.1"]);
    let _agents = [hub.join(members[EU], "eu"), hub.join(members[US], "us")];
    hub.make_namespace("drilled");
    for (name, policies) in [("web", divided()), ("pinned", within(&["eu"]))] {
        hub.apply(&web("drilled", name, 2, "10m", policies));
        hub.wait_until_running("drilled", name);
    }
    let before = versions(members[EU], "drilled");

    let report = hub.hanse(&["drill", "--lose", "eu", "--for-real", "--for", "35s"]);
    println!("{report}");
    let expected = ["began a drill", "StandInsReady", "Ready without eu: 1 of 2\n  not drilled/pinned"];
    assert!(expected.iter().all(|words| report.stdout.contains(words)), "{report}");
    assert_eq!(report.status.code(), Some(1), "pinned has no other cluster");
    wait_for_pods(members[US], "drilled", 1);
    assert_eq!(versions(members[EU], "drilled"), before);
}

/// Each cluster has 2 CPU: 400m for four replicas of `web`, which has the highest priority, and 1500m for three of `batch`.
fn fill_to_95_percent(fleet: &Fleet) {
    let hub = fleet.hub();
    hub.make_namespace(NAMESPACE);
    hub.kubectl().args(["create", "priorityclass", "highest", "--value=1000000"]).ok();
    let mut important = divided();
    important[0]["properties"]["priorityClassName"] = json!("highest");
    hub.apply(&web(NAMESPACE, "web", 12, "100m", important));
    hub.wait_until_running(NAMESPACE, "web");
    hub.apply(&web(NAMESPACE, "batch", 9, "500m", divided()));
    hub.wait_until_running(NAMESPACE, "batch");
    assert_eq!([fleet.replicas("web"), fleet.replicas("batch")], [[4; 3], [3; 3]]);
}

fn a_hub_without_its_uplink_moves_nothing(fleet: &Fleet) {
    let before = fleet.hub().works(NAMESPACE);
    [EU, US, AP].into_iter().for_each(|at| fleet.cut(at));
    sleep(5 * MINUTE);
    [EU, US, AP].into_iter().for_each(|at| drop(fleet.asks_a_user(at)));
    fleet.doors.open_all();
    [EU, US, AP].into_iter().for_each(|at| fleet.wait_for(at, "Ready", "True"));
    assert_eq!(fleet.hub().works(NAMESPACE), before, "nothing moves while the hub is cut off");
    // The brake holds for so long.
    sleep(5 * MINUTE);
}

/// The link of eu is cut for 20 minutes, and its pods never stop.
fn a_partition_deletes_nothing_and_its_stand_ins_end(fleet: &mut Fleet) {
    let before = versions(&fleet.members[EU], NAMESPACE);
    let cut = Instant::now();
    fleet.cut(EU);
    nothing_is_preempted_for_ten_minutes(fleet, cut);
    a_new_leader_continues_the_failover(fleet);
    sleep((20 * MINUTE).saturating_sub(cut.elapsed()));

    let healed = Instant::now();
    fleet.doors.open_all();
    fleet.wait_for_replicas("web", "to lose a stand-in", |web| web[US] + web[AP] < 12);
    // Conditions have their times in whole seconds.
    let waited = healed.elapsed() + Duration::from_secs(1);
    assert!(waited >= 10 * MINUTE, "stand-ins ended {waited:?} after the link was back");
    fleet.wait_for_replicas("web", "to be as before", |web| web == [4; 3]);
    fleet.wait_for_replicas("batch", "to be as before", |batch| batch == [3; 3]);
    assert_eq!(versions(&fleet.members[EU], NAMESPACE), before, "nothing in eu was written or deleted");
}

/// The leader is not disturbed meanwhile: a new one would preempt late in any case.
fn nothing_is_preempted_for_ten_minutes(fleet: &Fleet, cut: Instant) {
    fleet.wait_for(EU, "FailedOver", "True");
    let earliest = 10 * MINUTE - BEAT_AGE_MAX;
    wait::throughout("batch is not preempted", earliest.saturating_sub(cut.elapsed()), || {
        let conditions = fleet.hub().application(NAMESPACE, "batch")["status"]["conditions"].to_string();
        if conditions.contains("\"Preempted\"") && cut.elapsed() < earliest { Err(conditions) } else { Ok(()) }
    });
}

/// The leader is killed when eu has failed over, and its replicas of `web` still lack a place.
fn a_new_leader_continues_the_failover(fleet: &mut Fleet) {
    let begun = fleet.hub().condition("eu", "FailedOver");
    let leader = fleet.hub().leader();
    fleet.hubs[leader].kill_hub();
    fleet.hubs[leader].start_hub();
    fleet.wait_for_replicas("web", "to be whole outside eu", |web| web[US] + web[AP] == 12);
    assert_eq!(fleet.hub().condition("eu", "FailedOver"), begun, "it is the same failover");
}

/// us loses power. The stand-in of its Application never becomes ready, and neither does the old copy at first.
fn after_a_power_cut_the_old_copy_comes_up_again(fleet: &mut Fleet) {
    fleet.hub().kubectl().namespace(NAMESPACE).args(["delete", "application", "web", "batch"]).ok();
    // Without a policy it stays where it runs, and may fail over.
    for policies in [within(&["us"]), json!([])] {
        fleet.hub().apply(&web(NAMESPACE, "blog", 2, "100m", policies));
        fleet.hub().wait_until_running(NAMESPACE, "blog");
    }
    assert_eq!(fleet.replicas("blog"), [0, 2, 0]);
    let old_copy = |fleet: &Fleet| {
        let deployment = get(&fleet.members[US], NAMESPACE, "deployment", "blog").unwrap_or_default();
        ["uid", "generation"].map(|field| deployment["metadata"][field].clone())
    };
    let before = old_copy(fleet);

    [EU, AP].into_iter().for_each(|at| fleet.members[at].kill(Part::Scheduler));
    (0..2).for_each(|replica| fleet.agents[US].kill(replica));
    Part::ALL.into_iter().for_each(|part| fleet.members[US].kill(part));
    wait::until("a stand-in for blog", SOON, || {
        let found = [EU, AP].map(|at| replicas(&fleet.members[at], NAMESPACE, "blog"));
        if found.contains(&2) { Ok(()) } else { Err(format!("{found:?}")) }
    });
    of_clusters_that_fall_silent_in_turn_only_the_first_fails_over(fleet);

    fleet.members[US].start_parts(&[Part::ApiServer, Part::ControllerManager, Part::Scheduler]);
    fleet.members[US].kubectl().namespace(NAMESPACE).args(["delete", "pods", "--all", "--force"]).ok();
    (0..2).for_each(|replica| fleet.agents[US].start(&fleet.members[US], replica));
    fleet.connect(US);
    fleet.wait_for(US, "FailedOver", "False");
    sleep(MINUTE);
    assert_eq!(old_copy(fleet), before, "the old copy is not given up while it is not ready");
    fleet.members[US].start();
    wait_for_pods(&fleet.members[US], NAMESPACE, 2);
    fleet.wait_for_replicas("blog", "to run in us only", |blog| blog == [0, 2, 0]);
    fleet.hub().wait_until_running(NAMESPACE, "blog");
    assert_eq!(old_copy(fleet), before);
}

/// us has just failed over. Each of the others falls silent when the hub has judged the one before.
fn of_clusters_that_fall_silent_in_turn_only_the_first_fails_over(fleet: &Fleet) {
    let before = fleet.hub().works(NAMESPACE);
    for (at, why) in [(AP, "us failed over a short time ago"), (EU, "silent as well")] {
        fleet.cut(at);
        let message = fleet.asks_a_user(at);
        assert!(message.contains(why), "{message}");
    }
    assert_eq!(fleet.hub().works(NAMESPACE), before);
    fleet.doors.open_all();
}

impl Fleet {
    fn start() -> Fleet {
        let members: Vec<Member> = CLUSTERS.into_iter().map(Member::create).collect();
        let doors = Doors::new(REPLICAS + 2 * CLUSTERS.len());
        let hubs = Federation::start_replicas(Some(&doors), &SCALED);
        let mut fleet = Fleet { agents: Vec::new(), hubs, members, doors };
        for (at, cluster) in CLUSTERS.into_iter().enumerate() {
            fleet.members[at].add_nodes(1, "2", "16Gi", &[]);
            fleet.agents.push(Deployed::begin_to_join(&fleet.hubs[0], &fleet.members[at], cluster));
            fleet.connect(at);
        }
        for (at, cluster) in CLUSTERS.into_iter().enumerate() {
            fleet.hub().wait_for_cluster(cluster, "Ready");
            fleet.agents[at].wait_until_both_are_heard(&fleet.members[at]);
        }
        fleet
    }

    fn hub(&self) -> &Federation {
        &self.hubs[0]
    }

    /// The indexes that the doors have for the two processes of an agent.
    fn processes(at: usize) -> [usize; 2] {
        [0, 1].map(|replica| REPLICAS + 2 * at + replica)
    }

    /// Lets the processes of an agent that was just started pass the doors.
    fn connect(&self, at: usize) {
        let processes = Fleet::processes(at).into_iter().zip(self.agents[at].process_ids());
        processes.for_each(|(index, id)| self.doors.know(index, id));
    }

    /// Nothing passes between this cluster and the hub, and neither side is told.
    fn cut(&self, at: usize) {
        let hubs: Vec<usize> = (0..REPLICAS).collect();
        self.doors.shut(&Fleet::processes(at), &hubs);
        self.doors.shut(&hubs, &Fleet::processes(at));
    }

    /// Of a Deployment, in each member.
    #[track_caller]
    fn replicas(&self, name: &str) -> [u64; 3] {
        [EU, US, AP].map(|at| replicas(&self.members[at], NAMESPACE, name))
    }

    #[track_caller]
    fn wait_for_replicas(&self, name: &str, what: &str, is_so: impl Fn([u64; 3]) -> bool) {
        wait::until(&format!("{name} {what}"), SOON, || {
            let found = self.replicas(name);
            if is_so(found) { Ok(()) } else { Err(format!("{found:?} in {CLUSTERS:?}")) }
        });
    }

    #[track_caller]
    fn wait_for(&self, at: usize, type_: &str, status: &str) {
        self.wait_for_condition(at, type_, status, |condition| condition["status"] == status);
    }

    /// Waits until the hub has judged a silent cluster, which must be left to a user. Returns the message.
    #[track_caller]
    fn asks_a_user(&self, at: usize) -> String {
        let is_judged = |told: &Value| told["status"] == "True" || told["reason"] == "AwaitingConfirmation";
        let told = self.wait_for_condition(at, "FailedOver", "decided", is_judged);
        let (cluster, message) = (CLUSTERS[at], told["message"].as_str().unwrap_or_default());
        assert_eq!(told["status"], "False", "{cluster} failed over without a user");
        assert!(message.contains(&format!("hanse failover {cluster}")), "{message}");
        message.to_owned()
    }

    #[track_caller]
    fn wait_for_condition(&self, at: usize, type_: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        wait::until(&format!("{type_} of {} to be {what}", CLUSTERS[at]), SOON, || {
            let condition = self.hub().condition(CLUSTERS[at], type_);
            if is_so(&condition) { Ok(condition) } else { Err(condition) }
        })
    }
}
