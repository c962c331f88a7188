//! The column SURVIVES and the reserve, with a real API server and the shipped permissions of the agent.

use serde_json::{Value, json};

use crate::applications::{get, objects, wait_for_pods};
use crate::deployed::Deployed;
use crate::federation::{Federation, SOON};
use crate::scenarios_placement::sized;
use crate::wait;

const NAMESPACE: &str = "survives";

/// A Deployment that needs the Secret `db` and a PriorityClass, and a Secret of a type whose content is validated.
fn shop(policies: Value) -> Value {
    let container = json!({"name": "web", "image": "nginx", "resources": {"requests": {"cpu": "100m"}},
        "args": ["--verbose"], "env": [{"name": "MODE", "value": "live"}], "envFrom": [{"secretRef": {"name": "db"}}]});
    let pod =
        json!({"containers": [container], "priorityClassName": "survives", "imagePullSecrets": [{"name": "pull"}]});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
        "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod}}});
    let pull = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pull"},
        "type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": "{\"auths\": {}}"}});
    objects(NAMESPACE, "shop", json!([deployment, pull]), policies)
}

#[track_caller]
fn wait_for_column(federation: &Federation, words: &str) {
    let table = wait::until(&format!("SURVIVES to say {words:?}"), SOON, || {
        let table = federation.kubectl().namespace(NAMESPACE).args(["get", "applications"]).ok();
        if table.contains("SURVIVES") && table.contains(words) { Ok(table) } else { Err(table) }
    });
    println!("{table}");
}

#[test]
fn what_would_stop_a_failover_is_found_before_the_loss() {
    let members = sized();
    let (eu, us) = (&members[0], &members[1]);
    let in_us = |command: &str| us.kubectl().namespace(NAMESPACE).args(command.split(' ')).ok();
    let federation = Federation::start();
    let edit =
        |label: &str| federation.kubectl().namespace(NAMESPACE).args(["label", "application", "shop", label]).ok();
    let _home = federation.join(eu, "eu");
    federation.make_namespace(NAMESPACE);
    eu.kubectl().args(["create", "priorityclass", "survives"]).ok();
    federation.apply(&shop(json!([])));
    federation.wait_until_running(NAMESPACE, "shop");
    let standby = Deployed::join(&federation, us, "us");

    wait_for_column(&federation, "no: Secret db, PriorityClass survives are missing in us");
    assert_eq!(get(us, NAMESPACE, "namespace", NAMESPACE), None, "a check writes nothing");

    // With `survive`, the agent creates the executor. Only a dry run finds out about the quota.
    in_us("create namespace survives");
    in_us("create priorityclass survives");
    in_us("create secret generic db");
    in_us("create quota none --hard=count/deployments.apps=0");
    let quota = r#"{"status":{"hard":{"count/deployments.apps":"0"},"used":{"count/deployments.apps":"0"}}}"#;
    in_us(&format!("patch quota none --subresource=status --patch={quota}"));
    federation.apply(&shop(json!([{"type": "failover", "properties": {"survive": {"any": "cluster"}}}])));
    wait_for_column(&federation, "no: us refuses Deployment web");
    federation.wait_until_status_says(NAMESPACE, "shop", &["SurvivalAtRisk", "exceeded quota"]);

    in_us("delete quota none");
    edit("repaired=true");
    wait_for_column(&federation, "us (checked ");
    assert_eq!((get(us, NAMESPACE, "deployment", "web"), get(us, NAMESPACE, "secret", "pull")), (None, None));
    let drill = federation.hanse(&["drill", "--lose", "eu"]);
    assert!(drill.stdout.contains("reserve: the worst single loss is eu; it needs 100m cpu"), "{drill}");
    println!("{}", drill.stdout);

    // Other scenarios use these members too.
    federation.kubectl().namespace(NAMESPACE).args(["delete", "application", "shop"]).ok();
    wait_for_pods(eu, NAMESPACE, 0);
    drop(standby);
    us.kubectl().namespace("hanse-system").args(["delete", "secrets,leases", "--all"]).ok();
}
