//! Objects with a past in a real API server: taken over, handed over, in the way of each other, and slow to go.

use serde_json::{Value, json};

use crate::applications::{config_map, get, objects, wait_for_pods, within};
use crate::control_plane::{Member, fleet};
use crate::federation::{Federation, SOON};
use crate::wait;

fn deployment(name: &str) -> Value {
    let labels = json!({ "app": name });
    let container = json!({ "name": "main", "image": "x:1", "resources": { "requests": { "cpu": "20m" } } });
    let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": [container] } });
    let spec = json!({ "replicas": 1, "selector": { "matchLabels": labels }, "template": template });
    json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name }, "spec": spec })
}

fn service(name: &str) -> Value {
    let spec =
        json!({ "type": "NodePort", "selector": { "app": "cart" }, "ports": [{ "port": 80, "nodePort": 31080 }] });
    json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": spec })
}

/// Which pods run: they are the same as long as nothing was restarted.
fn pods(member: &Member, label: &str) -> String {
    let arguments = ["get", "pods", "--selector", label, "--output=jsonpath={.items[*].metadata.uid}"];
    member.kubectl().namespace("past").args(arguments).ok()
}

#[test]
fn objects_with_a_past_change_hands_without_a_restart() {
    let member = fleet(1)[0];
    let federation = Federation::start();
    let _agent = federation.join(member, "eu");
    federation.make_namespace("past");
    let apply = |name: &str, list: Value| federation.apply(&objects("past", name, list, within(&["eu"])));
    let is_there = |kind: &str, name: &str| get(member, "past", kind, name).is_some();
    let mut search = deployment("search");

    // It runs already, as kubectl made it, with a field that the Application does not have.
    member.kubectl().args(["create", "namespace", "past"]).ok();
    let mut made = search.clone();
    made["spec"]["minReadySeconds"] = 1.into();
    member.kubectl().namespace("past").args(["apply", "-f", "-"]).stdin(&made).ok();
    wait_for_pods(member, "past", 1);
    let running = pods(member, "app=search");
    apply("mono", json!([search, deployment("cart"), service("front")]));
    federation.wait_until_status_says("past", "mono", &["hanse adopt", "spec.minReadySeconds (1 → null)"]);
    assert_eq!(get(member, "past", "deployment", "search").unwrap()["spec"]["minReadySeconds"], 1);
    let report = federation.hanse(&["adopt", "mono", "-n", "past"]);
    assert!(report.status.success() && report.stdout.contains("eu: Deployment search"), "{}", report.stdout);
    let adopted = federation.hanse(&["adopt", "mono", "-n", "past", "--yes"]);
    assert!(adopted.status.success(), "{}{}", adopted.stdout, adopted.stderr);
    federation.wait_until_running("past", "mono");
    let live = get(member, "past", "deployment", "search").unwrap();
    assert_eq!(live["spec"].get("minReadySeconds"), None, "what kubectl wrote came along");
    assert_eq!(pods(member, "app=search"), running);

    // Another Application lists it now; the Service gets another name and keeps its port.
    apply("mono", json!([deployment("cart"), service("shopfront")]));
    search["metadata"]["labels"] = json!({ "team": "finders" });
    apply("finder", json!([search]));
    federation.wait_until_running("past", "finder");
    wait::until("the Service to have its new name", SOON, || {
        let seen = (is_there("service", "front"), is_there("service", "shopfront"));
        if seen == (false, true) { Ok(()) } else { Err(format!("{seen:?}")) }
    });
    federation.wait_until_running("past", "mono");
    assert_eq!(pods(member, "app=search"), running);
    let events = federation.kubectl().namespace("past").args(["get", "events"]).ok();
    assert!(events.contains("RemovedFirst") && events.contains("Adopted"), "{events}");

    // The cart gets another name: the old one stays until the new one is healthy.
    let mut basket = deployment("basket");
    basket["spec"]["minReadySeconds"] = 500.into();
    apply("mono", json!([basket, service("shopfront")]));
    federation.wait_until_status_says(
        "past",
        "mono",
        &["Deployment past/cart in eu: stays until Deployment past/basket"],
    );
    assert!(is_there("deployment", "cart"));
    apply("mono", json!([deployment("basket"), service("shopfront")]));
    wait::until("the old cart to be gone", SOON, || {
        if is_there("deployment", "cart") { Err("it is there".to_owned()) } else { Ok(()) }
    });

    // What holds a deletion up is named; once it lets go, the Application goes.
    let hold = r#"{"metadata":{"finalizers":["example.com/hold"]}}"#;
    member.kubectl().namespace("past").args(["patch", "deployment", "basket", "--patch", hold]).ok();
    federation.kubectl().namespace("past").args(["delete", "application", "mono", "--wait=false"]).ok();
    federation.wait_until_status_says("past", "mono", &["Deployment past/basket", "since 20", "example.com/hold"]);
    let release = r#"{"metadata":{"finalizers":null}}"#;
    member.kubectl().namespace("past").args(["patch", "deployment", "basket", "--type=merge", "--patch", release]).ok();
    wait::until("the Application to be gone", SOON, || {
        let left = federation.kubectl().namespace("past").args(["get", "applications", "--output=name"]).ok();
        if left.trim() == "application.core.oam.dev/finder" { Ok(()) } else { Err(left) }
    });
    assert_eq!(pods(member, "app=search"), running);
}

#[test]
fn objects_outside_the_namespace_need_a_grant_of_the_hub_and_of_the_member() {
    let member = fleet(1)[0];
    let federation = Federation::start();
    let _agent = federation.join(member, "eu");
    federation.make_namespace("addons");
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "granted" } });
    let class = json!({ "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "granted" },
        "provisioner": "example.com/disks" });
    let mut settings = config_map("settings", "1");
    settings["metadata"]["namespace"] = "granted".into();
    let mut stray = class.clone();
    stray["metadata"]["namespace"] = "granted".into();
    let addon = objects("addons", "disks", json!([settings, stray, namespace]), within(&["eu"]));

    let refusal = federation.kubectl().args(["apply", "-f", "-"]).stdin(&addon).fails();
    assert_eq!(refusal.matches("ClusterGrant").count(), 3, "{refusal}");

    let kinds = json!([{ "group": "storage.k8s.io", "kind": "StorageClass" }]);
    federation.apply(
        &json!({ "apiVersion": "hub.hanse.dev/v1alpha1", "kind": "ClusterGrant", "metadata": { "name": "addons" },
        "spec": { "namespaces": ["addons"], "kinds": kinds, "targetNamespaces": ["granted"] } }),
    );
    federation.apply(&addon);
    federation.wait_until_status_says("addons", "disks", &["addons:hanse-executor", "forbidden"]);

    let create = || member.kubectl().args(["create"]);
    let rules = ["--verb=get,create,patch,delete", "--resource=storageclasses,namespaces,configmaps"];
    create().args(["clusterrole", "addons"]).args(rules).ok();
    create()
        .args(["clusterrolebinding", "addons", "--clusterrole=addons", "--serviceaccount=addons:hanse-executor"])
        .ok();
    federation.wait_until_running("addons", "disks");
    let exist = || {
        [("storageclass", "granted"), ("configmap", "settings")]
            .map(|(kind, name)| get(member, "granted", kind, name).is_some())
    };
    assert_eq!(exist(), [true, true]);

    // The namespace of a cluster-scoped object means nothing, and a Namespace has objects in it: the edit deletes nothing.
    let uids = || {
        ["storageclass", "namespace"]
            .map(|kind| get(member, "granted", kind, "granted").unwrap()["metadata"]["uid"].take())
    };
    let before = uids();
    federation.apply(&objects("addons", "disks", json!([settings, class]), within(&["eu"])));
    federation.wait_until_status_says("addons", "disks", &["disks-v2", "Settled"]);
    assert_eq!((uids(), exist()), (before, [true, true]));

    federation.kubectl().args(["delete", "clustergrant", "addons"]).ok();
    federation.kubectl().namespace("addons").args(["delete", "application", "disks", "--wait=false"]).ok();
    wait::until("the objects to be gone", SOON, || if exist() == [false, false] { Ok(()) } else { Err("they exist") });
}
