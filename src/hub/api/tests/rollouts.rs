//! Decisions in ApprovalRequests, and warnings about waves.

use axum::body::Body;
use http::Request;
use serde_json::json;

use super::{APPS, Hub, app, person};
use crate::{
    hub::{auth::VIEWER_GROUP, keys},
    kinds::APPROVAL_REQUEST,
    model::rollout::approval::ApprovalSpec,
    store::{Transaction, object},
};

#[tokio::test]
async fn an_approval_needs_the_right_is_signed_by_the_hub_and_is_final() {
    let hub = Hub::new().await;
    let all = "/apis/hub.hanse.dev/v1alpha1/namespaces/default/approvalrequests";
    let one = format!("{all}/web-1-2");
    let request = json!({"apiVersion": "hub.hanse.dev/v1alpha1", "kind": "ApprovalRequest",
        "metadata": {"name": "web-1-2", "namespace": "default"}, "spec": ApprovalSpec::default()});
    hub.post(all, &request).await.refused(405, "MethodNotAllowed", "the hub creates the request");
    let key = keys::key(&APPROVAL_REQUEST, "default", "web-1-2");
    hub.store.commit(Transaction::put(key, object::encode(&request))).await.expect("stored");

    let approval = json!({"spec": {"decision": "Approved"}, "status": {"decidedBy": "bob"}});
    let patch = Request::patch(&one).header("content-type", "application/merge-patch+json");
    let patch = patch.body(Body::from(approval.to_string())).expect("a request");
    hub.send(person(&[VIEWER_GROUP]), patch).await.refused(403, "Forbidden", "cannot patch");
    for (field, value) in request["spec"].as_object().expect("a spec") {
        let other = if value.is_number() { json!(7) } else { json!("other") };
        hub.merge(&one, json!({"spec": {field: other}})).await.refused(422, "Invalid", "only spec.decision");
    }
    assert_eq!(hub.merge(&one, approval.clone()).await.expect(200)["status"]["decidedBy"], "ann");
    assert!(hub.merge(&format!("{one}/status"), approval).await.code.is_client_error());
    for decision in [json!("Denied"), json!(null)] {
        hub.merge(&one, json!({"spec": {"decision": decision}})).await.refused(422, "Invalid", "is final");
    }
}

#[tokio::test]
async fn waves_that_select_no_cluster_get_a_warning() {
    let waves = json!([
        {"clusters": ["eu-wets"]},
        {"clusterSelector": {"matchLabels": {"stage": "canary"}}},
        {"clusterSelector": {"matchExpressions": [{"key": "stage", "operator": "DoesNotExist"}]}},
    ]);
    let mut web = app("web");
    web["spec"]["policies"] = json!([{"type": "rollout", "properties": {"waves": waves}}, {"type": "placement", "properties": {"mode": "Duplicated"}}]);
    let answer = Hub::new().await.post(APPS, &web).await;
    let warnings: Vec<&str> = answer.headers.get_all("warning").iter().filter_map(|text| text.to_str().ok()).collect();
    let [name, selector] = warnings[..] else { panic!("{warnings:?}") };
    assert!(name.contains("waves[0].clusters[0]") && name.contains("eu-west"), "{name}");
    assert!(selector.contains("waves[1].clusterSelector: the wave selects no cluster"), "{selector}");
}
