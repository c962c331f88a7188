//! A fenced Application, and one with data, move between real clusters at the request of a user.

use std::{net::Ipv4Addr, time::Duration};

use serde_json::{Value, json};

use crate::applications::{get, objects, wait_for_pods, web};
use crate::control_plane::fleet;
use crate::federation::Federation;
use crate::wait;

const NAMESPACE: &str = "fenced";
const WITH_DATA: &str = "fenced-data";

/// A StatefulSet whose volumes are deleted with it.
fn store() -> Value {
    let labels = json!({"app": "store"});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "store"}, "spec": {
        "selector": {"matchLabels": labels},
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "store:1"}]}},
    }});
    objects(WITH_DATA, "store", json!([set]), json!([]))
}

#[test]
fn rule_05_a_fenced_copy_starts_when_its_cluster_is_off_or_the_old_pods_are_gone() {
    let members = fleet(2);
    let federation = Federation::start_with(Ipv4Addr::LOCALHOST, &["--grace-seconds", "7"]);
    let hanse = |arguments: &[&str], succeeds: bool, words: &str| {
        let call = federation.hanse(arguments);
        assert!(call.status.success() == succeeds && call.to_string().contains(words), "{call}");
    };
    let mut eu = federation.join(members[0], "eu");
    federation.make_namespace(NAMESPACE);
    let fenced = json!([{"name": "one", "type": "failover", "properties": {"fencing": "Required"}}]);
    federation.apply(&web(NAMESPACE, "db", 1, "50m", fenced));
    federation.make_namespace(WITH_DATA);
    federation.apply(&store());
    federation.wait_until_running(NAMESPACE, "db");
    federation.wait_until_running(WITH_DATA, "store");
    hanse(&["failover", "eu", "--is-off"], false, "is heard");
    hanse(&["failover", "db"], false, "no cluster db, and no Application db");
    hanse(&["failover", "-n", NAMESPACE, "db"], false, "no cluster of the Application counts as lost");

    eu.kill();
    let _us = federation.join(members[1], "us");
    federation.wait_for_cluster("eu", "Unknown");
    federation.wait_until_status_says(NAMESPACE, "db", &["hanse failover eu --is-off"]);
    hanse(&["failover", "eu", "--is-off"], true, "fenced components start elsewhere");
    wait_for_pods(members[1], NAMESPACE, 1);
    assert_eq!(get(members[1], WITH_DATA, "statefulset", "store"), None);
    hanse(&["failovers"], true, "data:");
    hanse(&["failover", "-n", WITH_DATA, "store"], true, "store may run elsewhere in place of eu");
    wait_for_pods(members[1], WITH_DATA, 1);
    federation.wait_until_running(WITH_DATA, "store");
    eu.start(members[0]);
    wait_for_pods(members[0], NAMESPACE, 0);
    federation.wait_for_cluster("eu", "Ready");
    hanse(&["failback", "-n", WITH_DATA, "store"], false, "add --discard-data");
    hanse(&["failback", "-n", WITH_DATA, "store", "--discard-data"], true, "returns to eu");
    wait_for_pods(members[1], WITH_DATA, 0);
    wait_for_pods(members[0], WITH_DATA, 1);

    // The ReplicaSet stands for pods that take long to end: simulated nodes remove the finalizers of pods.
    let in_member = |index: usize| members[index].kubectl().namespace(NAMESPACE);
    let set = in_member(1).args(["get", "replicasets", "--output=name"]).ok();
    let finalize = |finalizers: &[&str]| {
        let patch = json!({"metadata": {"finalizers": finalizers}}).to_string();
        in_member(1).args(["patch", set.trim(), "--type=merge", "--patch", &patch]).ok();
    };
    finalize(&["example.com/slow"]);
    hanse(&["failback", "-n", NAMESPACE, "db"], true, "returns to eu");
    wait_for_pods(members[1], NAMESPACE, 0);
    wait::throughout("eu to wait for us", Duration::from_secs(2), || {
        let found = in_member(0).args(["get", "deployments", "--output=name"]).ok();
        if found.is_empty() { Ok(()) } else { Err(found) }
    });
    finalize(&[]);
    wait_for_pods(members[0], NAMESPACE, 1);

    // The workloads of a deleted cluster keep running, so the fence stays until a user says that they have stopped.
    hanse(&["cluster", "delete", "eu"], true, "keep running");
    federation.wait_until_status_says(NAMESPACE, "db", &["db --is-off"]);
    assert_eq!(get(members[1], NAMESPACE, "deployment", "db"), None);
    hanse(&["failover", "-n", NAMESPACE, "db", "--is-off"], true, "requested by");
    wait_for_pods(members[1], NAMESPACE, 1);
}
