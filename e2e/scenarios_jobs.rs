//! Jobs in real members, where a controller deletes them once they have ended.

use std::{collections::BTreeSet, thread, time::Duration};

use serde_json::{Value, json};

use crate::applications::{application, config_map, get, objects};
use crate::control_plane::{Member, fleet};
use crate::federation::{Federation, SOON};
use crate::wait;

const NAMESPACE: &str = "run-once";

pub fn job(name: &str, image: &str, time_to_live: Option<u32>) -> Value {
    let container = json!({ "name": "main", "image": image });
    let mut spec = json!({ "template": { "spec": { "restartPolicy": "Never", "containers": [container] } } });
    if let Some(seconds) = time_to_live {
        spec["ttlSecondsAfterFinished"] = seconds.into();
    }
    json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": name }, "spec": spec })
}

/// As `kubectl get job -o yaml` prints it in another cluster.
fn copied(mut job: Value) -> Value {
    let uid = "0c6cf3a0-6c53-4a5e-8c0d-5d2d3a1f9b11";
    let labels = json!({ "batch.kubernetes.io/controller-uid": uid, "batch.kubernetes.io/job-name": "x" });
    job["metadata"]["uid"] = uid.into();
    job["metadata"]["resourceVersion"] = "81234".into();
    job["metadata"]["labels"] = labels.clone();
    job["spec"]["selector"] = json!({ "matchLabels": { "batch.kubernetes.io/controller-uid": uid } });
    job["spec"]["template"]["metadata"] = json!({ "creationTimestamp": null, "labels": labels });
    job["status"] = json!({ "succeeded": 1 });
    job
}

fn release(jobs: Vec<Value>, value: &str, replicas: u32) -> Value {
    let objects: Vec<Value> = jobs.into_iter().chain([config_map("settings", value)]).collect();
    let web = json!({
        "name": "web", "type": "webservice", "properties": { "image": "web:1", "cpu": "50m" },
        "traits": [{ "type": "scaler", "properties": { "replicas": replicas } }],
    });
    let bundle = json!({ "name": "release", "type": "k8s-objects", "properties": { "objects": objects } });
    application(NAMESPACE, "release", json!([bundle, web]), json!([]))
}

/// How many Jobs of this name have begun a pod, whatever has become of them.
pub fn runs(members: &[&Member], namespace: &str, name: &str) -> usize {
    let selector =
        format!("--field-selector=involvedObject.kind=Job,involvedObject.name={name},reason=SuccessfulCreate");
    let uids = |member: &&Member| {
        let path = "--output=jsonpath={.items[*].involvedObject.uid}";
        let found = member.kubectl().namespace(namespace).args(["get", "events", &selector, path]).ok();
        found.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>()
    };
    members.iter().flat_map(uids).collect::<BTreeSet<_>>().len()
}

/// Waits until both Jobs ran so often.
#[track_caller]
fn wait_for_runs(members: &[&Member], count: usize) {
    wait::until(&format!("{count} runs of each Job"), SOON, || {
        let found = ["pay", "migrate"].map(|name| runs(members, NAMESPACE, name));
        if found == [count; 2] { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

fn wait_until_gone(members: &[&Member], name: &str) {
    wait::until(&format!("the Job {name} to be deleted"), SOON, || {
        let left = members.iter().find_map(|member| get(member, NAMESPACE, "job", name));
        left.map_or(Ok(()), |left| Err(left["status"].to_string()))
    });
}

#[test]
fn a_job_runs_once_for_what_its_manifest_says() {
    let members = fleet(2);
    let federation = Federation::start();
    let mut agents = [federation.join(members[0], "eu"), federation.join(members[1], "us")];
    let running = || federation.wait_until_running(NAMESPACE, "release");
    federation.make_namespace(NAMESPACE);

    let pay = |image: &str| vec![job("pay", image, Some(1)), copied(job("migrate", image, None))];
    federation.apply(&release(pay("pay:1"), "1", 1));
    running();
    wait_until_gone(&members, "pay");
    // A scale and an edit elsewhere in the Application.
    federation.apply(&release(pay("pay:1"), "2", 2));
    let placed = running();
    let home = placed["status"]["placement"]["rows"][0]["cluster"].as_str().expect("a cluster").to_owned();
    let (old, new) = if home == "eu" { (0, 1) } else { (1, 0) };
    assert_eq!(get(members[old], NAMESPACE, "configmap", "settings").expect("is there")["data"]["value"], "2");
    agents[old].kill();
    agents[old].start(members[old]);
    thread::sleep(Duration::from_secs(3));
    wait_for_runs(&members, 1);

    // Everything else moves.
    let drained = federation.hanse(&["drain", &home]);
    assert!(drained.status.success(), "{drained}");
    running();
    assert!(get(members[new], NAMESPACE, "configmap", "settings").is_some());
    assert!(get(members[old], NAMESPACE, "job", "migrate").is_none(), "nothing is left");
    wait_for_runs(&members, 1);

    // Other pods are another run, also of a Job that is there and cannot be changed.
    federation.apply(&release(pay("pay:2"), "3", 2));
    running();
    wait_until_gone(&members, "pay");
    wait_for_runs(&members, 2);
    federation.apply(&release(pay("pay:3"), "4", 2));
    running();
    let migrate = get(members[new], NAMESPACE, "job", "migrate").expect("it is there");
    assert_eq!(migrate["spec"]["template"]["spec"]["containers"][0]["image"], "pay:3");
    wait_for_runs(&members, 3);
}

/// Starts a Job each minute, whose pod no node takes: it runs until it is deleted.
fn minutely() -> Value {
    let mut template = job("", "report:1", None)["spec"].clone();
    template["template"]["spec"]["nodeSelector"] = json!({ "nowhere": "true" });
    let spec = json!({ "schedule": "* * * * *", "concurrencyPolicy": "Allow", "jobTemplate": { "spec": template } });
    json!({ "apiVersion": "batch/v1", "kind": "CronJob", "metadata": { "name": "report" }, "spec": spec })
}

#[test]
fn a_cron_job_that_moves_runs_in_one_cluster_at_a_time() {
    const NAMESPACE: &str = "run-cron";
    let members = fleet(2);
    let federation = Federation::start();
    let _agents = [federation.join(members[0], "eu"), federation.join(members[1], "us")];
    federation.make_namespace(NAMESPACE);
    federation.apply(&objects(NAMESPACE, "report", json!([minutely()]), json!([])));
    let placed = federation.wait_until_running(NAMESPACE, "report");
    let home = placed["status"]["placement"]["rows"][0]["cluster"].as_str().expect("a cluster").to_owned();
    let (old, new) = if home == "eu" { (members[0], members[1]) } else { (members[1], members[0]) };
    let jobs = |member: &Member| {
        let found = member.kubectl().namespace(NAMESPACE).args(["get", "jobs", "--output=name"]).ok();
        found.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    };
    wait::until("the first Job", SOON, || if jobs(old).is_empty() { Err("none") } else { Ok(()) });

    let drained = federation.hanse(&["drain", &home, "--timeout", "1s"]);
    assert!(!drained.status.success(), "it waits: {drained}");
    federation.wait_until_status_says(NAMESPACE, "report", &["is suspended and waits for the end of its Jobs"]);
    let running = jobs(old);
    // Over the next time of its schedule.
    thread::sleep(Duration::from_secs(65));
    assert_eq!((jobs(old), jobs(new)), (running, vec![]));
    assert!(get(new, NAMESPACE, "cronjob", "report").is_none());

    old.kubectl().namespace(NAMESPACE).args(["delete", "jobs", "--all"]).ok();
    wait::until("a Job in the new cluster", SOON, || if jobs(new).is_empty() { Err("none") } else { Ok(()) });
    assert!(get(old, NAMESPACE, "cronjob", "report").is_none());
    let events = federation.kubectl().namespace(NAMESPACE).args(["get", "events"]).ok();
    assert!(events.contains("CronJobMoved"), "{events}");
}
