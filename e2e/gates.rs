//! Rollouts behind a real Prometheus and an approval, as the health script for Argo CD reports them.

use std::process::Command;

use serde_json::{Value, json};

use crate::applications::{get, web, within};
use crate::control_plane::fleet;
use crate::federation::{Federation, SOON};
use crate::monitoring::Prometheus;
use crate::{assets, wait};

const NAMESPACE: &str = "gated";

/// JSON as a Lua expression.
fn lua(value: &Value) -> String {
    let table = |entries: Vec<String>| format!("{{{}}}", entries.join(","));
    match value {
        Value::Null => "nil".into(),
        Value::Array(items) => table(items.iter().map(lua).collect()),
        Value::Object(fields) => table(fields.iter().map(|(key, value)| format!("[{key:?}]={}", lua(value))).collect()),
        scalar => scalar.to_string(),
    }
}

/// `Healthy: …`. As in Argo CD, the script runs as Lua 5.1 without the standard libraries.
fn health(application: &Value) -> String {
    let program = format!(
        "getmetatable('').__index = nil
         local health = setfenv(assert(loadfile('deploy/argocd/health.lua')), {{obj = {}, ipairs = ipairs}})()
         io.write(health.status, ': ', health.message)",
        lua(application)
    );
    let output = Command::new(assets::lua()).args(["-e", &program]).current_dir(env!("CARGO_MANIFEST_DIR")).output();
    let output = output.expect("run Lua");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn wait_for_health(federation: &Federation, status: &str, words: &str) {
    let found = wait::until(&format!("{status} with {words:?}"), SOON, || {
        let found = health(&federation.application(NAMESPACE, "web"));
        if found.starts_with(status) && found.contains(words) { Ok(found) } else { Err(found) }
    });
    println!("{found}");
}

/// The metric counts the clusters in `$clusters`: 1 in the first wave, and 2 in the second.
#[test]
fn a_query_and_an_approval_gate_a_rollout_and_argo_cd_reads_each_state() {
    let members = fleet(2);
    let (federation, prometheus) = Prometheus::with_hub("127.0.0.1:1");
    let _agents = (federation.join(members[0], "eu"), federation.join(members[1], "us"));
    federation.make_namespace(NAMESPACE);
    let defaults = json!({"soak": "0s", "failAfter": "2s", "prometheus": {"url": prometheus.url}});
    federation.apply(&json!({"apiVersion": "hub.hanse.dev/v1alpha1", "kind": "FleetPolicy",
        "metadata": {"name": "default"}, "spec": {"rollout": defaults}}));
    let apply = |image: &str, metric: Value, approval: bool| {
        let waves = json!([{"clusters": ["eu"]}, {"name": "rest", "approval": approval}]);
        let rollout = json!({"type": "rollout", "properties": {"waves": waves, "metric": metric}});
        let mut application = web(NAMESPACE, "web", 1, "10m", json!([within(&["eu", "us"])[0], rollout]));
        application["spec"]["components"][0]["properties"]["image"] = image.into();
        let stored = federation.kubectl().args(["apply", "-f", "-"]).stdin(application).json();
        assert_eq!(health(&stored), "Progressing: waiting for the hub to read the spec");
    };
    let images = || {
        let deployments = members.iter().map(|member| get(member, NAMESPACE, "deployment", "web").unwrap());
        deployments.map(|web| web["spec"]["template"]["spec"]["containers"][0]["image"].clone()).collect::<Vec<_>>()
    };
    let approve =
        |flags: &[&str]| federation.hanse(&[&["approve", "web", "-n", NAMESPACE], flags].concat()).to_string();
    let count = r#"count(hanse_cluster_ready{member=~"$clusters"}) + 0"#;
    apply("web:1", json!({"query": count, "max": 2}), false);
    wait_for_health(&federation, "Healthy", "2 of 2");
    assert!(approve(&[]).contains("no rollout of gated/web is under way"));
    prometheus.wait_for("count(hanse_cluster_ready offset 1s) == 2");

    for (query, words) in [("sum(", "parse error"), ("0/0", "NaN"), ("hanse_cluster_ready", "2 series")] {
        apply("web:2", json!({"query": query, "max": 2}), true);
        wait_for_health(&federation, "Progressing", words);
    }
    apply("web:2", json!({"query": count, "min": 0, "max": 0, "compare": "Difference"}), true);
    wait_for_health(&federation, "Suspended", "hanse approve");
    assert!(approve(&["--revision", "v1"]).contains("not v1"));
    prometheus.wait_for(r#"hanse_rollouts{phase="AwaitingApproval"} == 1"#);
    assert_eq!(images(), ["web:2", "web:1"]);
    assert!(approve(&[]).contains("approved v5 for wave rest (us)"));
    wait_for_health(&federation, "Healthy", "2 of 2");
    let table = federation.kubectl().namespace(NAMESPACE).args(["get", "approvals"]).ok();
    println!("{table}");
    assert!(table.split_whitespace().skip(7).take(5).eq(["web-1-2", "web-v5", "rest", "us", "Approved"]));

    apply("web:3", json!({"query": count, "max": 1}), false);
    wait_for_health(&federation, "Degraded", "v5 serves in 2 of 2 clusters; v6: the metric is 2, above max 1");
    assert_eq!(images(), ["web:2", "web:2"]);

    apply("web:4", json!({"query": count, "max": 2}), true);
    wait_for_health(&federation, "Suspended", "hanse approve");
    let label = |label: &str| federation.kubectl().namespace(NAMESPACE).args(["label", "app", "web", label]).ok();
    label("controller.core.oam.dev/pause=true");
    wait_for_health(&federation, "Suspended", "Suspended: the Application is paused");
    prometheus.wait_for(r#"hanse_rollouts{phase="Paused"} == 1"#);
    label("controller.core.oam.dev/pause-");
    wait_for_health(&federation, "Suspended", "hanse approve");
    assert!(approve(&["--deny"]).contains("denied v7"));
    wait_for_health(&federation, "Degraded", "wave rest was denied by");
    prometheus.wait_for("hanse_rollbacks_total == 2 and hanse_revisions_rejected == 1");
}
