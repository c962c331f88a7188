//! The agent's port to its member, on real API servers: what it writes, what it may not, and what it is told. All of it
//! with the rights in `deploy/` and no others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use futures::{FutureExt, StreamExt};
use hanse::agent::capacity::Index;
use hanse::agent::check;
use hanse::agent::cluster::kube::KubeCluster;
use hanse::agent::cluster::{Capacity, Cluster, Deletion, Edit, Live, OWNER_LABEL, Propagation, Rejection};
use hanse::agent::deploy;
use hanse::agent::lease::{Lease, Term};
use hanse::agent::ledger::secrets::SecretsLedger;
use hanse::agent::ledger::{Entry, Ledger, Session, Write};
use hanse::agent::secrets::Secrets;
use hanse::flow::{diff, observe};
use hanse::model::report::{Fault, Health};
use hanse::model::{Digest, GroupVersionKind, ObjectName, ObjectRef, Uid, Work};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::control_plane::{Member, fleet};
use crate::wait;

const SOON: Duration = Duration::from_secs(60);

/// A shared member with the agent's roles in it, seen as the agent's ServiceAccount sees it.
struct Ground {
    member: &'static Member,
    runtime: Runtime,
    agent: KubeCluster,
}

/// Applies the manifests of `deploy/`, without the Deployment of the agent.
fn grant_rights(member: &Member) {
    let manifests = deploy::member_manifests("https://hub.invalid", "none", "", deploy::IMAGE);
    let rights: Vec<&str> = manifests.split("\n---\n").filter(|part| !part.contains("kind: Deployment")).collect();
    let apply = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
    member.kubectl().args(apply).stdin(rights.join("\n---\n")).ok();
}

fn ground() -> Ground {
    let member = fleet(1)[0];
    grant_rights(member);
    let token = member.kubectl().namespace("hanse-system").args(["create", "token", "hanse-agent"]).ok();
    let runtime = Runtime::new().expect("a runtime");
    let agent = runtime.block_on(async {
        let read = kube::config::Kubeconfig::read_from(&member.kubeconfig).expect("a kubeconfig");
        let admin = kube::Config::from_custom_kubeconfig(read, &Default::default()).await.expect("a config");
        let mut own = kube::Config::new(admin.cluster_url);
        own.root_cert = admin.root_cert;
        own.auth_info.token = Some(token.trim().to_owned().into());
        KubeCluster::new(kube::Client::try_from(own).expect("a client"))
    });
    Ground { member, runtime, agent }
}

impl Ground {
    fn namespace(&self, name: &str) {
        self.runtime.block_on(self.agent.ensure_namespace(name)).expect("a namespace");
        // The authorizer learns of the binding a moment later.
        let probe = object(name, "v1", "ConfigMap", "probe", json!({}));
        wait::until("the executor to have its rights", SOON, || {
            self.apply(name, &probe).map(drop).map_err(|rejection| rejection.to_string())
        });
    }

    fn apply(&self, namespace: &str, object: &Value) -> Result<Value, Rejection> {
        self.runtime.block_on(self.agent.apply(namespace, object))
    }

    fn get(&self, object: &ObjectRef) -> Option<Value> {
        self.runtime.block_on(self.agent.get(object)).expect("an answer")
    }

    fn delete(&self, namespace: &str, object: &ObjectRef, uid: &Uid) -> Result<Deletion, Rejection> {
        self.runtime.block_on(self.agent.delete(namespace, object, uid, Propagation::Background))
    }
}

fn object(namespace: &str, api_version: &str, kind: &str, name: &str, fields: Value) -> Value {
    let mut object = json!({"apiVersion": api_version, "kind": kind,
        "metadata": {"name": name, "namespace": namespace, "labels": {OWNER_LABEL: "app-1"}}});
    for (field, value) in fields.as_object().expect("fields") {
        object[field] = value.clone();
    }
    object
}

fn web(namespace: &str, replicas: i64) -> Value {
    let labels = json!({"app": "web"});
    let resources = json!({"requests": {"cpu": "0.1", "memory": "65536Ki"}});
    let container = json!({"name": "web", "image": "none", "ports": [{"containerPort": 80}], "resources": resources});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    object(namespace, "apps/v1", "Deployment", "web", json!({"spec": spec}))
}

fn reference(object: &Value) -> ObjectRef {
    ObjectRef::of(object).expect("an object")
}

fn uid(object: &Value) -> Uid {
    Uid::from(object["metadata"]["uid"].as_str().expect("a uid"))
}

fn reason<T: std::fmt::Debug>(answer: Result<T, Rejection>) -> String {
    answer.expect_err("a rejection").reason
}

#[test]
fn the_manifests_are_what_an_api_server_takes_and_the_check_says_yes_to_their_rights() {
    let ground = ground();
    let manifests = deploy::member_manifests("https://hub.invalid", "none", "eu", deploy::IMAGE);
    let dry = ["apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "-f", "-"];
    ground.member.kubectl().args(dry).stdin(manifests).ok();
    let findings = ground.runtime.block_on(check::member(&ground.agent, Some("hanse-system")));
    let table = check::table(&findings);
    assert!(findings.iter().all(check::Finding::is_good), "{table}");
    assert!(table.contains("Kubernetes v1."), "{table}");
}

#[test]
fn what_the_member_defaults_and_others_add_is_no_drift_and_a_change_of_ours_is() {
    let (ground, namespace) = (ground(), "port-drift");
    ground.namespace(namespace);
    let desired = web(namespace, 1);
    let stored = ground.apply(namespace, &desired).expect("applied");
    let projected = diff::projection(&desired, &stored);
    let requests = &stored["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"];
    assert_eq!(requests, &json!({"cpu": "100m", "memory": "64Mi"}), "the member writes quantities its own way");
    let again = ground.apply(namespace, &desired).expect("applied");
    assert_eq!(again["metadata"]["generation"], stored["metadata"]["generation"], "the same again changes nothing");

    let people = || ground.member.kubectl().namespace(namespace);
    people().args(["annotate", "deployment", "web", "theirs=1"]).ok();
    people().args(["set", "env", "deployment/web", "THEIRS=1"]).ok();
    let live = ground.get(&reference(&desired)).expect("is there");
    assert_eq!(diff::projection(&desired, &live), projected);
    people().args(["scale", "deployment", "web", "--replicas=3"]).ok();
    let live = ground.get(&reference(&desired)).expect("is there");
    assert_ne!(diff::projection(&desired, &live), projected);

    let repaired = ground.apply(namespace, &desired).expect("applied");
    assert_eq!(diff::projection(&desired, &repaired), projected);
    assert_eq!(repaired["metadata"]["annotations"]["theirs"], "1", "a foreign field is left alone");
    assert_eq!(repaired["spec"]["template"]["spec"]["containers"][0]["env"][0]["name"], "THEIRS");
}

#[test]
fn an_application_stays_in_its_namespace() {
    let (ground, namespace) = (ground(), "port-inside");
    ground.namespace(namespace);
    let system = object("kube-system", "v1", "ConfigMap", "intruder", json!({"data": {"a": "b"}}));
    assert_eq!(reason(ground.apply(namespace, &system)), "Forbidden");
    for protected in ["kube-system", "kube-anything", "hanse-system", ""] {
        let answer = ground.runtime.block_on(ground.agent.ensure_namespace(protected));
        assert_eq!(reason(answer), "ProtectedNamespace", "{protected:?}");
    }
    let role = object(namespace, "rbac.authorization.k8s.io/v1", "ClusterRole", "port-inside", json!({"rules": []}));
    let rejection = ground.apply(namespace, &role).expect_err("cluster-scoped");
    assert_eq!(rejection.reason, "Forbidden");
    assert!(rejection.message.contains("cannot patch resource \"clusterroles\""), "{rejection}");
    let subject = json!([{"kind": "ServiceAccount", "name": "hanse-executor", "namespace": namespace}]);
    let admin = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"});
    let binding = json!({"roleRef": admin, "subjects": subject});
    let climb = object(namespace, "rbac.authorization.k8s.io/v1", "RoleBinding", "climb", binding);
    assert_eq!(reason(ground.apply(namespace, &climb)), "Forbidden");
}

/// `deploy/restrict-agent.yaml`, which administrators of a member cluster may apply.
#[test]
fn the_optional_policy_limits_the_agent_to_allowed_namespaces() {
    let member = Member::create("restricted");
    grant_rights(&member);
    member.kubectl().args(["apply", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/restrict-agent.yaml")]).ok();
    member.kubectl().args(["create", "namespace", "flux-system"]).ok();
    let agent = || member.kubectl().args(["--as=system:serviceaccount:hanse-system:hanse-agent"]);
    let mut probes = 0;
    wait::until("the policy to take effect", SOON, || {
        // Another value each time: kubectl sends nothing that changes nothing.
        probes += 1;
        let probe = format!("probe={probes}");
        let call = agent().args(["label", "namespace", "flux-system", "--overwrite", &probe]).call();
        if call.stderr.contains("but not change or delete them") { Ok(()) } else { Err(call.to_string()) }
    });

    let make_executor = |namespace| agent().namespace(namespace).args(["create", "serviceaccount", "hanse-executor"]);
    let refused = make_executor("flux-system").fails();
    assert!(refused.contains("unless it has the label hanse.dev/allowed=true"), "{refused}");
    let own = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "shop", "labels": {"app.kubernetes.io/managed-by": "hanse"}}});
    agent().args(["apply", "--server-side", "-f", "-"]).stdin(own).ok();
    make_executor("shop").ok();

    member.kubectl().args(["label", "namespace", "flux-system", "hanse.dev/allowed=true"]).ok();
    wait::until("the label to take effect", SOON, || {
        let call = make_executor("flux-system").call();
        if call.status.success() { Ok(()) } else { Err(call.to_string()) }
    });
    let bind = ["create", "rolebinding", "hanse-executor", "--clusterrole=hanse-executor"];
    let account = "--serviceaccount=flux-system:hanse-executor";
    member.kubectl().namespace("flux-system").args(bind).args([account]).ok();
    let token = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"name": "token", "annotations": {"kubernetes.io/service-account.name": "default"}}});
    wait::until("the executor to be refused a token by the policy", SOON, || {
        let executor =
            member.kubectl().namespace("flux-system").args(["--as=system:serviceaccount:flux-system:hanse-executor"]);
        let call = executor.args(["create", "-f", "-"]).stdin(&token).call();
        if call.stderr.contains("may not create tokens") { Ok(()) } else { Err(call.to_string()) }
    });
}

#[test]
fn a_cluster_scoped_object_that_the_member_grants_is_written_without_a_namespace() {
    let (ground, namespace) = (ground(), "port-granted");
    ground.namespace(namespace);
    let executor = format!("--serviceaccount={namespace}:hanse-executor");
    let grant = ["create", "clusterrole", "port-grant", "--verb=get,create,patch", "--resource=priorityclasses"];
    ground.member.kubectl().args(grant).ok();
    let bind = ["create", "clusterrolebinding", "port-grant", "--clusterrole=port-grant", &executor];
    ground.member.kubectl().args(bind).ok();
    let class = object(namespace, "scheduling.k8s.io/v1", "PriorityClass", "port-granted", json!({"value": 7}));
    let stored = wait::until("the grant to be known", SOON, || {
        ground.apply(namespace, &class).map_err(|rejection| rejection.to_string())
    });
    assert_eq!(stored["metadata"].get("namespace"), None);
}

#[test]
fn a_no_comes_in_the_members_words() {
    let (ground, namespace) = (ground(), "port-words");
    ground.namespace(namespace);
    let unknown = object(namespace, "example.com/v1", "Thing", "x", json!({}));
    assert_eq!(reason(ground.apply(namespace, &unknown)), "KindUnknown");
    let invalid = object(namespace, "v1", "Service", "web", json!({"spec": {"ports": [{"port": 70000}]}}));
    let rejection = ground.apply(namespace, &invalid).expect_err("a port out of range");
    assert_eq!(rejection.reason, "Invalid");
    assert!(rejection.message.contains("must be between 1 and 65535"), "{rejection}");

    let quota = json!({"spec": {"hard": {"pods": "0"}}});
    let quota =
        json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "none"}, "spec": quota["spec"]});
    ground.member.kubectl().namespace(namespace).args(["apply", "-f", "-"]).stdin(quota).ok();
    let desired = web(namespace, 1);
    wait::until("the quota to be met", SOON, || {
        let live = ground.apply(namespace, &desired).expect("a Deployment is no pod");
        let observed = observe::observe(&live);
        let told = observed.health == Health::Unhealthy && observed.message.contains("exceeded quota: none");
        if told { Ok(()) } else { Err(format!("{observed:?}")) }
    });
    let nobody = Runtime::new().expect("a runtime").block_on(async {
        let mut config = kube::Config::new("https://127.0.0.1:1".parse().expect("a url"));
        config.accept_invalid_certs = true;
        KubeCluster::new(kube::Client::try_from(config).expect("a client")).facts().await
    });
    assert_eq!(reason(nobody), "Unreachable");
}

#[test]
fn a_deletion_meets_only_the_object_it_names() {
    let (ground, namespace) = (ground(), "port-delete");
    ground.namespace(namespace);
    let config = object(namespace, "v1", "ConfigMap", "web", json!({"data": {"a": "b"}}));
    let stored = ground.apply(namespace, &config).expect("applied");
    let name = reference(&config);
    let another = Uid::from("00000000-0000-0000-0000-000000000000");
    assert_eq!(ground.delete(namespace, &name, &another), Ok(Deletion::Gone), "the name is another object's now");
    assert!(ground.get(&name).is_some());
    let patch = r#"{"metadata":{"finalizers":["example.com/wait"]}}"#;
    let people = || ground.member.kubectl().namespace(namespace);
    people().args(["patch", "configmap", "web", "--type=merge", "-p", patch]).ok();
    assert_eq!(ground.delete(namespace, &name, &uid(&stored)), Ok(Deletion::Pending));
    assert!(ground.get(&name).is_some());
    people().args(["patch", "configmap", "web", "--type=merge", "-p", r#"{"metadata":{"finalizers":null}}"#]).ok();
    assert_eq!(ground.get(&name), None);
    assert_eq!(ground.delete(namespace, &name, &uid(&stored)), Ok(Deletion::Gone));
}

#[test]
fn an_object_that_is_orphaned_loses_our_label_and_nothing_else() {
    let (ground, namespace) = (ground(), "port-orphan");
    ground.namespace(namespace);
    let config = object(namespace, "v1", "ConfigMap", "web", json!({"data": {"a": "b"}}));
    let stored = ground.apply(namespace, &config).expect("applied");
    let edit = Edit::Merge(json!({"metadata": {"labels": {OWNER_LABEL: null}}}));
    let orphan = |uid: &Uid| ground.runtime.block_on(ground.agent.patch(namespace, &reference(&config), uid, &edit));
    let another = Uid::from("00000000-0000-0000-0000-000000000000");
    assert_eq!(orphan(&another), Ok(None), "the name is another object's now");
    let left = orphan(&uid(&stored)).expect("orphaned").expect("still there");
    assert_eq!((&left["metadata"]["labels"], &left["data"]), (&Value::Null, &json!({"a": "b"})));
}

#[test]
fn what_is_laid_over_a_manifest_leaves_what_the_manifest_says() {
    let (ground, namespace) = (ground(), "port-overlay");
    ground.namespace(namespace);
    let cron = |suspend: Value| {
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
        let mut spec = json!({"schedule": "0 0 1 1 *", "jobTemplate": {"spec": {"template": template}}});
        if !suspend.is_null() {
            spec["suspend"] = suspend;
        }
        object(namespace, "batch/v1", "CronJob", "report", json!({"spec": spec}))
    };
    let uid = uid(&ground.apply(namespace, &cron(Value::Null)).expect("applied"));
    let lay = |uid: &Uid, fields: Value| {
        let (name, edit) = (reference(&cron(Value::Null)), Edit::Overlay(fields));
        ground.runtime.block_on(ground.agent.patch(namespace, &name, uid, &edit))
    };
    let over = json!({"metadata": {"annotations": {"example.com/leaves": "now"}}, "spec": {"suspend": true}});
    assert_eq!(lay(&"00000000-0000-0000-0000-000000000000".into(), over.clone()), Ok(None));
    for (suspend, expected) in [(Value::Null, json!(false)), (json!(true), json!(true)), (json!(false), json!(false))] {
        let live = lay(&uid, over.clone()).expect("laid over").expect("still there");
        assert_eq!(
            (&live["spec"]["suspend"], &live["metadata"]["annotations"]["example.com/leaves"]),
            (&json!(true), &json!("now"))
        );
        ground.apply(namespace, &cron(suspend)).expect("applied");
        let live = lay(&uid, json!({"metadata": {}})).expect("taken off").expect("still there");
        assert_eq!((&live["spec"]["suspend"], &live["metadata"]["annotations"]), (&expected, &Value::Null));
    }
}

#[test]
fn a_namespace_is_made_once_and_tells_of_its_pause() {
    let (ground, namespace) = (ground(), "port-paused");
    ground.namespace(namespace);
    let version = || {
        let versions = "jsonpath={.items[*].metadata.resourceVersion}";
        let role = ["get", "rolebinding,serviceaccount", "hanse-executor", "-o", versions];
        ground.member.kubectl().namespace(namespace).args(role).ok()
    };
    let before = version();
    let facts = ground.runtime.block_on(ground.agent.ensure_namespace(namespace)).expect("a namespace");
    assert_eq!((facts.paused_until, version()), (None, before));
    let pause = "hanse.dev/paused-until=2030-01-01T00:00:00Z";
    ground.member.kubectl().args(["annotate", "namespace", namespace, pause]).ok();
    let facts = ground.runtime.block_on(ground.agent.ensure_namespace(namespace)).expect("a namespace");
    assert_eq!(facts.paused_until.as_deref(), Some("2030-01-01T00:00:00Z"));
}

#[test]
fn watches_begin_with_all_there_is_and_tell_every_change() {
    let (ground, namespace) = (ground(), "port-watch");
    ground.namespace(namespace);
    let desired = web(namespace, 2);
    let stored = ground.apply(namespace, &desired).expect("applied");
    let gvk = GroupVersionKind::new("apps", "v1", "Deployment");
    ground.runtime.block_on(async {
        let ours = |live: &Value| reference(live) == reference(&desired);
        let mut news = ground.agent.watch(&gvk);
        let Some(Live::Reset(all)) = news.next().await else { panic!("a watch begins with a reset") };
        let first = all.iter().find(|live| ours(live)).expect("ours is listed");
        assert_eq!((uid(first), first["metadata"].get("managedFields")), (uid(&stored), None));
        assert_eq!((&first["kind"], &first["apiVersion"]), (&json!("Deployment"), &json!("apps/v1")));
        let healthy = async {
            while let Some(live) = news.next().await {
                if let Live::Applied(live) = live
                    && ours(&live)
                    && observe::observe(&live).health == Health::Healthy
                {
                    return;
                }
            }
        };
        tokio::time::timeout(SOON, healthy).await.expect("two pods are ready");
        ground
            .agent
            .delete(namespace, &reference(&desired), &uid(&stored), Propagation::Background)
            .await
            .expect("deleted");
        let gone = async { while news.next().await != Some(Live::Deleted(reference(&desired))) {} };
        tokio::time::timeout(SOON, gone).await.expect("the deletion is told");
    });
}

#[test]
fn capacity_counts_nodes_and_pods_with_their_workload_and_trouble() {
    let (ground, namespace) = (ground(), "port-capacity");
    ground.namespace(namespace);
    let mut desired = web(namespace, 1);
    desired["spec"]["template"]["spec"]["nodeSelector"] = json!({"nowhere": "true"});
    ground.apply(namespace, &desired).expect("applied");
    let workload =
        ObjectRef { gvk: GroupVersionKind::new("apps", "v1", "Deployment"), name: ObjectName::new(namespace, "web") };
    let (nodes, trouble) = ground.runtime.block_on(async {
        let mut news = ground.agent.watch_capacity();
        let (mut nodes, mut trouble) = (0, None);
        let both = async {
            while nodes == 0 || trouble.is_none() {
                let pods = match news.next().await.expect("it goes on") {
                    Capacity::NodesReset(all) => {
                        nodes =
                            all.iter().filter(|node| node.schedulable && node.allocatable.get("cpu") == 8000).count();
                        continue;
                    }
                    Capacity::PodsReset(all) => all,
                    Capacity::Pod(pod) => vec![pod],
                    _ => continue,
                };
                let ours = pods.into_iter().find(|pod| pod.workload.as_ref() == Some(&workload));
                if let Some(told) = ours.and_then(|pod| pod.trouble) {
                    trouble = Some(told);
                }
            }
        };
        tokio::time::timeout(SOON, both).await.expect("nodes and a pod in trouble");
        (nodes, trouble)
    });
    assert_eq!(nodes, 3);
    let trouble = trouble.expect("a trouble");
    assert!(trouble.starts_with("FailedScheduling: 0/3 nodes are available"), "{trouble}");
    let facts = ground.runtime.block_on(ground.agent.facts()).expect("facts");
    assert!(facts.kubernetes_version.starts_with("v1.") && !facts.system_uid.is_empty(), "{facts:?}");
}

#[test]
fn faults_are_those_of_the_present_template() {
    let (ground, namespace) = (ground(), "port-faults");
    ground.namespace(namespace);
    let (mut news, mut index) = (ground.runtime.block_on(async { ground.agent.watch_capacity() }), Index::default());
    for kind in ["Deployment", "StatefulSet", "DaemonSet"] {
        let labels = json!({"app": kind});
        let container = json!({"name": "web", "image": "nginx", "resources": {"requests": {"cpu": "1000"}}});
        let refused = (kind == "Deployment").then_some(Fault::BadPod);
        // The pods of the first template fit no node, and admission refuses those of the second.
        for (class, expected) in [("", Some(Fault::NoNode)), ("absent", refused), ("", Some(Fault::NoNode))] {
            let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
                "spec": {"priorityClassName": class, "containers": [container]}}});
            let desired = object(namespace, "apps/v1", kind, &kind.to_lowercase(), json!({"spec": spec}));
            ground.apply(namespace, &desired).expect("applied");
            wait::until("the fault of the present template", SOON, || {
                while let Some(Some(change)) = news.next().now_or_never() {
                    index.apply(change);
                }
                let observed = observe::observe(&ground.get(&reference(&desired)).expect("it is there"));
                let pods = index.pods_of(&reference(&desired), Some(&observed)).present;
                (pods.hash.is_some() && pods.fault == expected).then_some(()).ok_or(format!("{kind} {class}: {pods:?}"))
            });
        }
        ground.member.kubectl().namespace(namespace).args(["delete", kind, "--all"]).ok();
    }
}

fn entry(generation: u64, application: &'static [u8]) -> Write {
    let work = Work {
        application: ObjectName::new("shop", "web"),
        application_uid: "port-ledger".into(),
        cluster: "eu".into(),
        generation,
        revision: "web-v1".into(),
        application_blob: Digest::of(application),
        manifests: vec![],
        removals: vec![],
        features: vec![],
        trace: String::new(),
        runs: Vec::new(),
    };
    let entry = Entry { work: Arc::new(work), made: vec![], removed: vec![], held: false, runs: vec![] };
    Write::Entry { entry: Arc::new(entry), blobs: vec![(Digest::of(application), Bytes::from_static(application))] }
}

#[test]
fn a_ledger_in_secrets_is_there_for_the_next_process_and_keeps_no_more_than_it_lists() {
    static LARGE: [u8; 1 << 20] = [7; 1 << 20];
    let ground = ground();
    let secrets = ground.runtime.block_on(async { Secrets::new(ground.agent.client().clone(), "hanse-system") });
    let open = || {
        let mut ledger = SecretsLedger::new(secrets.clone());
        let loaded = ledger.load().expect("loads");
        (ledger, loaded)
    };
    let (mut ledger, _) = open();
    let session = Session { epoch: 3, ..Session::default() };
    ledger.write(&[Write::Session(session.clone()), entry(1, &LARGE)]).expect("writes");
    let (mut ledger, loaded) = open();
    assert_eq!((loaded.session, loaded.entries.len(), loaded.broken), (session, 1, vec![]));
    ledger.write(&[entry(2, b"small")]).expect("writes");
    let blobs = ["get", "secrets", "-l", "hanse.dev/agent-state=blob", "-o", "name"];
    let blobs = || ground.member.kubectl().namespace("hanse-system").args(blobs).ok().lines().count();
    assert_eq!(blobs(), 1, "the two pieces of the large one are swept");
    let (mut ledger, loaded) = open();
    assert_eq!(loaded.entries[0].work.generation, 2);
    ledger.write(&[Write::Forget("port-ledger".into())]).expect("writes");
    assert_eq!((blobs(), open().1.entries.len()), (0, 0));
}

#[test]
fn one_replica_holds_the_lease_and_the_next_takes_it_when_it_is_given_up() {
    let ground = ground();
    ground.runtime.block_on(async {
        let contend = |name: &'static str| {
            let (term, stop) = (Term::ahead(), CancellationToken::new());
            let mut lease = Lease::new(ground.agent.client().clone(), "hanse-system", name);
            let (its_term, its_stop) = (term.clone(), stop.clone());
            let contending = tokio::spawn(async move {
                lease.contend(&its_term, &its_stop).await;
                lease.release(&its_term).await;
            });
            (term, stop, contending)
        };
        let (first, stop, contending) = contend("first");
        tokio::time::timeout(SOON, first.begun()).await.expect("the first one begins");
        let (second, ..) = contend("second");
        let early = tokio::time::timeout(Duration::from_secs(7), second.begun()).await;
        assert!(early.is_err() && first.is_on(), "the second one waits");
        stop.cancel();
        contending.await.expect("it ends");
        assert!(!first.is_on());
        tokio::time::timeout(Duration::from_secs(10), second.begun()).await.expect("the second one begins");
    });
}
