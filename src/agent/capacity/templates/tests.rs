//! From objects as an API server has them to the restarts and the fault in a report.

use serde_json::{Value, json};

use crate::{
    agent::{capacity::Index, cluster::Capacity},
    flow::observe::{self, Standing, facts, fault},
    model::{
        ObjectRef,
        report::{
            Fault::{self, BadImage, BadPod, CrashLoop, Deadline, Failed, Registry},
            ObjectState,
        },
    },
};

fn workload(kind: &str, image: &str) -> Value {
    json!({"apiVersion": if kind == "Job" { "batch/v1" } else { "apps/v1" }, "kind": kind,
        "metadata": {"namespace": "shop", "name": "web", "generation": 2}, "status": {"observedGeneration": 2},
        "spec": {"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"image": image}]}}}})
}

fn metadata(name: &str, owner: &Value, labels: Value) -> Value {
    json!({"namespace": "shop", "name": name, "labels": labels, "ownerReferences": [{"controller": true,
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"]}]})
}

/// Its hash is its image.
fn replica_set(image: &str) -> Value {
    let (mut set, owner) = (workload("ReplicaSet", image), workload("Deployment", image));
    set["metadata"] = metadata(&format!("web-{image}"), &owner, json!({"pod-template-hash": image}));
    set["spec"]["template"]["metadata"]["labels"]["pod-template-hash"] = image.into();
    set
}

fn waiting(reason: &str, message: &str, restarts: u32) -> Value {
    json!({"restartCount": restarts, "state": {"waiting": {"reason": reason, "message": message}}})
}

fn running(ready: bool, restarts: u32) -> Value {
    json!({"restartCount": restarts, "ready": ready, "state": {"running": {}}})
}

fn with_condition(mut live: Value, type_: &str, reason: &str, message: &str) -> Value {
    live["status"]["conditions"] = json!([{"type": type_, "status": "True", "reason": reason, "message": message}]);
    live
}

fn put_pod(index: &mut Index, metadata: Value, container: Value) {
    index
        .apply(Capacity::Pod(facts::pod(&json!({"metadata": metadata, "status": {"containerStatuses": [container]}}))));
}

fn evidence_in(state: ObjectState, index: &Index, live: &Value) -> (u32, Option<Fault>) {
    let (object, observed) = (&ObjectRef::of(live).expect("an object"), observe::observe(live));
    let pods = index.pods_of(object, Some(&observed));
    Standing { object, component: "web", uid: None, state, obstacle: None, observed: Some(&observed), pods }.evidence()
}

fn evidence(index: &Index, live: &Value) -> (u32, Option<Fault>) {
    evidence_in(ObjectState::Applied, index, live)
}

#[test]
fn a_deployment_answers_only_for_the_replica_set_of_its_template() {
    let mut index = Index::default();
    let refused = with_condition(replica_set("root"), "ReplicaFailure", "FailedCreate", "a webhook denied the request");
    let sets = [replica_set("good"), replica_set("bad"), refused];
    index.apply(Capacity::ReplicaSetsReset(sets.iter().map(fault::replica_set).collect()));
    let of = |image: &str| metadata(image, &replica_set(image), json!({"pod-template-hash": image}));
    put_pod(&mut index, of("good"), running(true, 1));
    put_pod(&mut index, of("bad"), waiting("CrashLoopBackOff", "", 5));
    let late = |image: &str| {
        let message = "ReplicaSet \"web-bad\" has timed out progressing.";
        with_condition(workload("Deployment", image), "Progressing", "ProgressDeadlineExceeded", message)
    };
    assert_eq!(evidence(&index, &late("bad")), (5, Some(CrashLoop)));
    assert_eq!(evidence_in(ObjectState::Pending, &index, &late("bad")), (0, None), "the new manifest is not written");
    assert_eq!(evidence(&index, &late("good")), (1, None), "after a rollback");
    assert_eq!(evidence(&index, &late("new")), (0, None), "before its ReplicaSet is there");
    assert_eq!(evidence(&index, &late("root")), (0, Some(BadPod)));

    let mut deleted = of("bad");
    deleted["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    put_pod(&mut index, deleted, waiting("CrashLoopBackOff", "", 5));
    let mut live = late("bad");
    assert_eq!(evidence(&index, &live), (0, Some(Deadline)));
    live["metadata"]["generation"] = 3.into();
    assert_eq!(evidence(&index, &live), (0, None), "the condition is of the former generation");

    assert!(index.apply(Capacity::ReplicaSet(fault::replica_set(&sets[0]))).workloads.is_empty());
    assert_eq!(index.apply(Capacity::ReplicaSetsReset(Vec::new())).workloads.len(), 1);
    assert!(index.replica_sets.sets.is_empty() && index.replica_sets.by_deployment.is_empty());
}

#[test]
fn daemon_sets_and_stateful_sets_answer_only_for_their_present_revision() {
    for kind in ["DaemonSet", "StatefulSet"] {
        let (mut index, mut live) = (Index::default(), workload(kind, "x"));
        let pods = [
            ("1", "a", running(true, 1)),
            ("2", "b", waiting("CrashLoopBackOff", "", 5)),
            ("3", "a", running(true, 2)),
        ];
        for (generation, hash, container) in pods {
            let labels = json!({"controller-revision-hash": hash, "pod-template-generation": generation});
            put_pod(&mut index, metadata(generation, &live, labels), container);
        }
        for (generation, hash, expected) in [("3", "a", (3, None)), ("2", "b", (5, Some(CrashLoop)))] {
            live["metadata"]["annotations"] = json!({"deprecated.daemonset.template.generation": generation});
            live["status"]["updateRevision"] = hash.into();
            assert_eq!(evidence(&index, &live), expected, "{kind} {hash}");
        }
        live["metadata"]["generation"] = 4.into();
        live["metadata"]["annotations"]["deprecated.daemonset.template.generation"] = "4".into();
        assert_eq!(evidence(&index, &live), (0, None), "{kind} with the status of the former template");
    }
}

#[test]
fn a_fault_lasts_while_the_kubelet_tries_again() {
    let back_off = || waiting("ImagePullBackOff", "Back-off pulling image \"x\"", 0);
    let exited = |restarts: u32| json!({"restartCount": restarts, "state": {"terminated": {"exitCode": 1}}});
    for list in ["containerStatuses", "initContainerStatuses"] {
        let (mut index, live) = (Index::default(), workload("ReplicaSet", "x"));
        for (container, expected) in [
            (back_off(), (0, Some(Registry))),
            (waiting("ErrImagePull", "x: not found", 0), (0, Some(BadImage))),
            (back_off(), (0, Some(BadImage))),
            (back_off(), (0, Some(BadImage))),
            (waiting("ErrImagePull", "pull QPS exceeded", 0), (0, Some(Registry))),
            (back_off(), (0, Some(Registry))),
            (waiting("CreateContainerConfigError", "secret \"key\" not found", 0), (0, Some(BadPod))),
            (exited(0), (0, None)),
            (running(false, 1), (1, None)),
            (exited(1), (1, Some(CrashLoop))),
            (waiting("CrashLoopBackOff", "", 1), (1, Some(CrashLoop))),
            (running(false, 2), (2, Some(CrashLoop))),
            (running(true, 2), (2, None)),
            (running(false, 2), (2, None)),
        ] {
            let pod = json!({"metadata": metadata("a", &live, json!({})), "status": {list: [container]}});
            index.apply(Capacity::Pod(facts::pod(&pod)));
            assert_eq!(evidence(&index, &live), expected, "{pod}");
        }
    }
}

#[test]
fn retries_of_a_job_are_no_fault_until_it_fails() {
    let (mut index, job) = (Index::default(), workload("Job", "x"));
    put_pod(&mut index, metadata("a", &job, json!({})), waiting("InvalidImageName", "", 0));
    assert_eq!(evidence(&index, &job), (0, Some(BadImage)));
    put_pod(&mut index, metadata("a", &job, json!({})), waiting("CrashLoopBackOff", "", 3));
    assert_eq!(evidence(&index, &job), (0, None));
    assert_eq!(evidence(&index, &with_condition(job, "Failed", "BackoffLimitExceeded", "")), (0, Some(Failed)));
}
