//! Rollouts with real control planes, three replicas of the hub, and agents as their Deployment runs them.
//!
//! The stories share one fleet. None needs the machine to be fast: a wave in which something has to happen cannot end before.

use std::time::Duration;

use serde_json::{Value, json};

use crate::applications::{application, get};
use crate::control_plane::{Member, Part};
use crate::deployed::Deployed;
use crate::federation::{Federation, SOON};
use crate::scenarios_jobs::{job, runs};
use crate::wait;

/// One for each wave.
const CLUSTERS: [&str; 3] = ["eu", "us", "ap"];
const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;
const NAMESPACE: &str = "waves";
/// Longer than the soak and than `failAfter`.
const A_WHILE: Duration = Duration::from_secs(5);

struct Fleet {
    agents: Vec<Deployed>,
    hubs: Vec<Federation>,
    members: Vec<Member>,
}

#[test]
fn revisions_go_out_in_waves_and_come_back() {
    let mut fleet = Fleet::start();
    three_waves_succeed_with_a_new_leader_and_an_approval(&mut fleet);
    a_revision_that_breaks_in_wave_two_goes_back(&fleet);
    a_member_that_is_away_catches_up(&mut fleet);
    a_changed_job_halts_and_a_rollback_does_not_run_the_old_one(&fleet);
}

fn three_waves_succeed_with_a_new_leader_and_an_approval(fleet: &mut Fleet) {
    // No new pod starts in us.
    fleet.members[US].pause(Part::Kwok);
    fleet.apply("web:2", "migrate:1", |waves| waves[AP]["approval"] = json!(true));
    fleet.wait_for_images(["web:2", "web:2", "web:1"]);
    let leader = fleet.hub().leader();
    fleet.hubs[leader].kill_hub();
    fleet.hubs[leader].start_hub();
    fleet.keeps_images(["web:2", "web:2", "web:1"]);
    let rollout = fleet.wait_for_phase("Progressing");
    assert_eq!((&rollout["number"], &rollout["wave"]), (&json!(1), &json!(US)), "{rollout}");

    fleet.members[US].resume(Part::Kwok);
    fleet.wait_for_phase("AwaitingApproval");
    fleet.keeps_images(["web:2", "web:2", "web:1"]);
    fleet.hanse(&["approve", "shop"]);
    fleet.hanse(&["rollout", "status", "shop", "-w"]);
    let rollout = fleet.wait_for_phase("Succeeded");
    assert!(rollout["waves"][AP]["approvedBy"].is_string(), "{rollout}");
    assert_eq!(fleet.images(), ["web:2"; 3]);
}

fn a_revision_that_breaks_in_wave_two_goes_back(fleet: &Fleet) {
    let replica_sets = || fleet.members[AP].kubectl().namespace(NAMESPACE).args(["get", "replicasets", "-o=name"]).ok();
    let before = replica_sets();
    fleet.apply("web:3", "migrate:1", |waves| waves[US]["soak"] = json!("10m"));
    fleet.wait_for_images(["web:3", "web:3", "web:2"]);
    fleet.crash(US, "web:3");
    fleet.wait_until_status_says(&["RevisionRejected", "v2 serves in 3 of 3 clusters; v3: crash loop in us"]);
    assert_eq!(fleet.images(), ["web:2"; 3]);
    assert_eq!(replica_sets(), before, "wave three never had it");
    let spec = &fleet.hub().application(NAMESPACE, "shop")["spec"];
    assert_eq!(spec["components"][0]["properties"]["image"], "web:3", "the spec is the user's");
    let history = fleet.hanse(&["history", "shop"]);
    assert!(history.contains("crash loop in us"), "{history}");
}

fn a_member_that_is_away_catches_up(fleet: &mut Fleet) {
    (0..2).for_each(|replica| fleet.agents[US].kill(replica));
    wait::until("us not to be ready", SOON, || {
        let ready = fleet.hub().condition("us", "Ready");
        if ready["status"] == "True" { Err(ready) } else { Ok(()) }
    });
    fleet.apply("web:4", "migrate:1", |_| ());
    fleet.wait_for_phase("CatchingUp");
    assert_eq!(fleet.images(), ["web:4", "web:2", "web:4"]);
    (0..2).for_each(|replica| fleet.agents[US].start(&fleet.members[US], replica));
    fleet.wait_for_images(["web:4"; 3]);
    fleet.hub().wait_until_running(NAMESPACE, "shop");
}

fn a_changed_job_halts_and_a_rollback_does_not_run_the_old_one(fleet: &Fleet) {
    fleet.apply("web:5", "migrate:2", |waves| waves[EU]["soak"] = json!("10m"));
    fleet.crash(EU, "web:5");
    fleet.wait_until_status_says(&["RolloutHalted", "no automatic rollback, because Job migrate differs from v4"]);
    assert_eq!(fleet.images(), ["web:5", "web:4", "web:4"]);
    let ran_as_due = || match [EU, US, AP].map(|at| runs(&[&fleet.members[at]], NAMESPACE, "migrate")) {
        [2, 1, 1] => Ok(()),
        counts => Err(format!("{counts:?} runs")),
    };
    wait::until("the new Job to run in eu", SOON, ran_as_due);

    fleet.hanse(&["rollback", "shop"]);
    fleet.wait_until_status_says(&["RevisionRejected", "v4 serves in 3 of 3 clusters; v5: rolled back by"]);
    assert_eq!(fleet.images(), ["web:4"; 3]);
    wait::throughout("no Job runs again", A_WHILE, ran_as_due);
}

impl Fleet {
    /// The first revision runs in all clusters when this returns.
    fn start() -> Fleet {
        let members = Vec::from(CLUSTERS.map(Member::create));
        let hubs = Federation::start_replicas(None, &[]);
        let join = |(member, cluster): (&Member, &str)| {
            member.add_nodes(1, "2", "4Gi", &[]);
            Deployed::join(&hubs[0], member, cluster)
        };
        let fleet = Fleet { agents: members.iter().zip(CLUSTERS).map(join).collect(), hubs, members };
        fleet.hub().apply(&json!({
            "apiVersion": "hub.hanse.dev/v1alpha1", "kind": "FleetPolicy", "metadata": {"name": "default"},
            "spec": {"rollout": {"soak": "2s", "failAfter": "2s"}},
        }));
        fleet.hub().make_namespace(NAMESPACE);
        fleet.apply("web:1", "migrate:1", |_| ());
        fleet.wait_for_images(["web:1"; 3]);
        fleet.hub().wait_until_running(NAMESPACE, "shop");
        fleet
    }

    fn hub(&self) -> &Federation {
        &self.hubs[0]
    }

    /// A Deployment and a Job with these images in each cluster.
    #[track_caller]
    fn apply(&self, web: &str, migrate: &str, change: impl FnOnce(&mut [Value; 3])) {
        let mut waves = CLUSTERS.map(|cluster| json!({"name": cluster, "clusters": [cluster]}));
        change(&mut waves);
        let components = json!([
            {"name": "web", "type": "webservice", "properties": {"image": web, "cpu": "50m"}},
            {"name": "migrate", "type": "k8s-objects", "properties": {"objects": [job("migrate", migrate, None)]}},
        ]);
        let policies = json!([
            {"name": "everywhere", "type": "topology", "properties": {"clusters": CLUSTERS}},
            {"name": "waves", "type": "rollout", "properties": {"waves": waves}},
        ]);
        self.hub().apply(&application(NAMESPACE, "shop", components, policies));
    }

    /// Expects success, and returns the output.
    #[track_caller]
    fn hanse(&self, arguments: &[&str]) -> String {
        let call = self.hub().hanse(&[arguments, &["-n", NAMESPACE]].concat());
        assert!(call.status.success(), "{call}");
        println!("{call}");
        call.stdout
    }

    /// Reports a crash loop for the pod of this image, as its kubelet would. kwok leaves a pod alone once it runs.
    #[track_caller]
    fn crash(&self, at: usize, image: &str) {
        let kubectl = || self.members[at].kubectl().namespace(NAMESPACE);
        let pod = wait::until(&format!("a pod of {image} to run"), SOON, || {
            let pods = kubectl().args(["get", "pods", "--field-selector=status.phase=Running"]).json();
            let mut pods = pods["items"].as_array().into_iter().flatten();
            pods.find(|pod| pod["spec"]["containers"][0]["image"] == image).cloned().ok_or("none")
        });
        let unready = ["Ready", "ContainersReady"].map(|type_| json!({"type": type_, "status": "False"}));
        let container = json!({
            "name": pod["spec"]["containers"][0]["name"], "image": image, "imageID": "", "ready": false, "restartCount": 3,
            "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s restarting failed container"}},
        });
        let patch = json!({"status": {"conditions": unready, "containerStatuses": [container]}}).to_string();
        let name = pod["metadata"]["name"].as_str().expect("a name");
        kubectl().args(["patch", "pod", name, "--subresource=status", "--patch", &patch]).ok();
    }

    /// Of the Deployment in each member.
    fn images(&self) -> [Value; 3] {
        [EU, US, AP].map(|at| {
            let deployment = get(&self.members[at], NAMESPACE, "deployment", "web").unwrap_or_default();
            deployment["spec"]["template"]["spec"]["containers"][0]["image"].clone()
        })
    }

    #[track_caller]
    fn wait_for_images(&self, wanted: [&str; 3]) {
        wait::until(&format!("the images {wanted:?}"), SOON, || match self.images() {
            found if found == wanted => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }

    #[track_caller]
    fn keeps_images(&self, wanted: [&str; 3]) {
        std::thread::sleep(A_WHILE);
        assert_eq!(self.images(), wanted);
    }

    /// Returns `status.rollout`.
    #[track_caller]
    fn wait_for_phase(&self, phase: &str) -> Value {
        let is_in_phase = |application: &Value| application["status"]["rollout"]["phase"] == phase;
        self.hub().wait_for_application(NAMESPACE, "shop", &format!("be {phase}"), is_in_phase)["status"]["rollout"]
            .take()
    }

    #[track_caller]
    fn wait_until_status_says(&self, words: &[&str]) {
        self.hub().wait_until_status_says(NAMESPACE, "shop", words);
    }
}
