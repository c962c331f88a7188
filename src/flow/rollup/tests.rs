//! The status for given facts.

use super::*;
use crate::model::{
    Component, Digest, ObjectRef, Timestamp,
    application::ApplicationSpec,
    object::{GroupVersionKind, Metadata, ObjectName},
    placement::{Refusal, Why},
    report::{ComponentReport, Health, ObjectReport, ReplicaCount},
    revision::{RenderedComponent, RenderedManifest, ReplicasAt},
    work::{Removal, RemovalReason},
};

const NOW: Now = Now { wall: Timestamp(jiff::Timestamp::UNIX_EPOCH), monotonic_ms: 0 };

fn later() -> Now {
    Now { wall: Timestamp::from_seconds(1000), monotonic_ms: 1_000_000 }
}

#[test]
fn an_old_component_that_stays_is_part_of_the_sum() {
    let mut scene = Scene::new(&[("eu", 3), ("us", 2)]);
    let until = ["web".to_owned()].into();
    let old = |replicas| Staying { revision: "web-v0".into(), replicas, until: BTreeSet::clone(&until) };
    let rows = &mut scene.placement.as_mut().expect("a placement").rows;
    rows[0].staying = [("shop".to_owned(), old(Some(4))), ("text".to_owned(), old(None))].into();
    rows[1].staying = [("shop".to_owned(), old(Some(1)))].into();
    let sum = scene.status(NOW)["placement"]["sum"].clone();
    assert_eq!(sum, "5 = 3 + 2; old shop 5 = 4 + 1 until web is healthy; old text until web is healthy");
}

fn deployment() -> ObjectRef {
    ObjectRef { gvk: GroupVersionKind::new("apps", "v1", "Deployment"), name: ObjectName::new("default", "web") }
}

struct Scene {
    application: Application,
    previous: Value,
    revision: Revision,
    placement: Option<Placement>,
    reports: BTreeMap<Uid, Arc<Report>>,
    clusters: BTreeMap<Uid, Option<Outage>>,
    faults: Vec<FieldError>,
    held: BTreeSet<String>,
}

impl Scene {
    /// `web` placed as (cluster, replicas), all heard of, nothing reported yet.
    fn new(shares: &[(&str, u32)]) -> Self {
        let component = Component { name: "web".into(), type_: "webservice".into(), ..Component::default() };
        let rendered = RenderedComponent {
            name: "web".into(),
            type_: "webservice".into(),
            manifests: vec![RenderedManifest { object: deployment(), blob: Digest::of(b"web"), run: None }],
            demand: None,
            replicas: Some(ReplicasAt { manifest: 0, pointer: "/spec/replicas".into(), count: 1 }),
            ..RenderedComponent::default()
        };
        let row = |&(name, replicas): &(&str, u32)| Row {
            cluster: name.into(),
            cluster_name: name.into(),
            generation: 1,
            revision: "web-v1".into(),
            components: [("web".to_owned(), Share { replicas: Some(replicas), reason: "because".into() })].into(),
            ..Row::default()
        };
        let name = ObjectName::new("default", "web");
        Self {
            application: Application {
                metadata: Metadata {
                    name: "web".into(),
                    namespace: "default".into(),
                    generation: 3,
                    ..Metadata::default()
                },
                spec: ApplicationSpec { components: vec![component], ..ApplicationSpec::default() },
            },
            previous: Value::Null,
            revision: Revision {
                application: name.clone(),
                application_uid: "app".into(),
                number: 1,
                spec_digest: Digest::of(b"spec"),
                application_blob: Digest::of(b"app"),
                components: [rendered].into(),
            },
            placement: Some(Placement {
                application: name,
                application_uid: "app".into(),
                decision: 1,
                revision: "web-v1".into(),
                rows: shares.iter().map(row).collect(),
                ..Placement::default()
            }),
            reports: BTreeMap::new(),
            clusters: shares.iter().map(|&(name, _)| (name.into(), None)).collect(),
            faults: Vec::new(),
            held: BTreeSet::new(),
        }
    }

    fn report(&mut self, cluster: &str, ready: u32, healthy: bool, message: &str) {
        let object = ObjectReport {
            object: deployment(),
            uid: Some("uid".into()),
            state: ObjectState::Applied,
            health: if healthy { Health::Healthy } else { Health::Progressing },
            reason: String::new(),
            message: String::new(),
        };
        let replicas = Some(ReplicaCount { desired: 3, ready, updated: ready, outdated: 0, bound: ready });
        let component = ComponentReport {
            name: "web".into(),
            healthy,
            message: message.into(),
            replicas,
            ..ComponentReport::default()
        };
        let report = Report {
            generation: 1,
            applied: true,
            components: vec![component],
            objects: vec![object],
            ..Report::default()
        };
        self.reports.insert(cluster.into(), Arc::new(report));
    }

    fn edit(&mut self, cluster: &str, edit: impl FnOnce(&mut Report)) {
        let mut report = (*self.reports[&Uid::from(cluster)]).clone();
        edit(&mut report);
        self.reports.insert(cluster.into(), Arc::new(report));
    }

    fn status(&self, now: Now) -> Value {
        status(
            now,
            &Facts {
                failover_defaults: &Default::default(),
                has_held_edit: false,
                application: &self.application,
                previous: &self.previous,
                revision: Some(("web-v1", &self.revision)),
                revisions: &[("web-v1", &self.revision)].into(),
                placement: self.placement.as_ref(),
                reports: &self.reports,
                clusters: &self.clusters,
                countdowns: &BTreeMap::new(),
                faults: &self.faults,
                plugin: None,
                class: None,
                held: &self.held,
                risk: &Risk::Unknown,
            },
        )
    }
}

fn condition<'v>(status: &'v Value, type_: &str) -> &'v Value {
    let conditions = status["conditions"].as_array().expect("conditions");
    conditions.iter().find(|condition| condition["type"] == type_).unwrap_or(&Value::Null)
}

#[test]
fn an_application_that_runs_everywhere_is_running() {
    let mut scene = Scene::new(&[("ap", 3), ("eu", 4), ("us", 2)]);
    for (cluster, ready) in [("ap", 3), ("eu", 4), ("us", 2)] {
        scene.report(cluster, ready, true, "");
    }
    let status = scene.status(NOW);
    assert_eq!(status["status"], "running");
    assert_eq!(status["placement"]["sum"], "9 = 3 + 4 + 2");
    assert_eq!(condition(&status, "Ready")["status"], "True");
    assert_eq!(condition(&status, "Reconciling")["status"], "False");
    assert_eq!(status["observedGeneration"], 3);
    assert_eq!(status["latestRevision"]["name"], "web-v1");
    assert_eq!(
        status["services"][1],
        json!({
            "name": "web", "namespace": "default", "cluster": "eu", "healthy": true, "workloadHealthy": true,
            "message": "Ready:4/4", "traits": [], "workloadDefinition": {"apiVersion": "apps/v1", "kind": "Deployment"},
        })
    );
    assert_eq!(
        status["appliedResources"][0],
        json!({
            "cluster": "ap", "creator": "workflow", "apiVersion": "apps/v1", "kind": "Deployment",
            "namespace": "default", "name": "web",
        })
    );
}

#[test]
fn why_a_pod_does_not_run_stands_in_the_members_words() {
    let mut scene = Scene::new(&[("eu", 3), ("us", 3)]);
    scene.report("eu", 3, true, "");
    scene.report("us", 0, false, "ImagePullBackOff: no such image");
    scene.edit("us", |report| report.objects[0].health = Health::Unhealthy);
    let status = scene.status(NOW);
    assert_eq!(status["status"], "unhealthy");
    assert_eq!(status["services"][0]["cluster"], "us", "unhealthy first");
    assert_eq!(status["services"][0]["message"], "Ready:0/3; ImagePullBackOff: no such image");
    assert_eq!(
        condition(&status, "Ready")["message"],
        "1 of 2 services are healthy; web in us: Ready:0/3; ImagePullBackOff: no such image"
    );
}

#[test]
fn what_a_member_refuses_is_told() {
    let mut scene = Scene::new(&[("eu", 3)]);
    scene.report("eu", 0, false, "");
    scene.edit("eu", |report| {
        report.applied = false;
        report.objects[0].state = ObjectState::Refused;
        report.objects[0].reason = "Forbidden".into();
        report.objects[0].message = "exceeded quota".into();
    });
    let status = scene.status(NOW);
    assert_eq!(status["status"], "unhealthy");
    assert_eq!(status["services"][0]["message"], "Deployment default/web: Forbidden: exceeded quota");
    assert_eq!(status["appliedResources"], json!([]));
}

/// kstatus, and with it `kubectl wait` and Argo CD, looks at Stalled only where Reconciling is not True.
#[test]
fn what_waiting_does_not_mend_is_stalled_and_what_it_mends_is_not() {
    for (reason, is_stalled) in [("Invalid", true), ("InternalError", true), ("Timeout", false), ("Unreachable", false)]
    {
        let mut scene = Scene::new(&[("ap", 3), ("eu", 3)]);
        scene.report("ap", 1, false, "Ready:1/3");
        scene.report("eu", 0, false, "");
        scene.edit("eu", |report| {
            report.applied = false;
            report.objects[0].state = ObjectState::Refused;
            report.objects[0].reason = reason.into();
            report.objects[0].message = "field not declared in schema".into();
        });
        let status = scene.status(NOW);
        let (ready, stalled) = (condition(&status, "Ready"), condition(&status, "Stalled"));
        let expected = if is_stalled { ("True", "ApplyFailed") } else { ("False", "NotStalled") };
        assert_eq!((stalled["status"].as_str(), stalled["reason"].as_str()), (Some(expected.0), Some(expected.1)));
        assert_eq!(condition(&status, "Reconciling")["status"], if is_stalled { "False" } else { "True" }, "{reason}");
        assert_eq!((&ready["status"], &ready["observedGeneration"]), (&json!("False"), &json!(3)));
        let message = ready["message"].as_str().unwrap_or_default();
        assert!(message.contains("web in eu") && message.contains("not declared"), "the one that fails: {message}");
    }
}

#[test]
fn silence_is_neither_health_nor_absence() {
    let mut scene = Scene::new(&[("eu", 3), ("us", 3)]);
    scene.report("eu", 3, true, "");
    scene.report("us", 3, true, "");
    scene.clusters.insert("us".into(), Some(Outage::ApiServerSilent));
    let told = scene.status(NOW)["services"][0]["message"].clone();
    assert_eq!(told, "the API server of cluster us does not respond to its agent; last known: Ready:3/3");
    scene.clusters.insert("us".into(), Some(Outage::AgentSilent));
    let status = scene.status(NOW);
    assert_eq!(condition(&status, "Ready")["status"], "Unknown");
    assert_eq!(condition(&status, "Ready")["reason"], "ClusterSilent");
    assert_eq!(status["services"][0]["message"], "the agent of cluster us does not respond; last known: Ready:3/3");
    assert_eq!(status["services"].as_array().map(Vec::len), Some(2), "it is still placed there");
    scene.edit("us", |report| report.components[0].replicas = None);
    let message = &scene.status(NOW)["services"][0]["message"];
    assert_eq!(message, "the agent of cluster us does not respond; last known: healthy", "what has no pods");
}

#[test]
fn an_old_generation_is_not_current() {
    let mut scene = Scene::new(&[("eu", 3)]);
    scene.report("eu", 3, true, "");
    scene.edit("eu", |report| report.generation = 0);
    let status = scene.status(NOW);
    assert_eq!(status["status"], "runningWorkflow");
    assert_eq!(status["services"][0]["healthy"], false);
    assert_eq!(condition(&status, "Reconciling")["reason"], "Applying");
}

#[test]
fn removals_that_wait_for_a_refused_object_are_said_to_wait() {
    let mut scene = Scene::new(&[("eu", 3)]);
    scene.report("eu", 3, true, "");
    let removal = Removal {
        object: deployment(),
        uid: None,
        revision: "web-v0".into(),
        reason: RemovalReason::NotInRevision,
        author: "alice".into(),
    };
    scene.placement.as_mut().expect("a placement").rows[0].removals.push(removal);
    scene.edit("eu", |report| {
        report.applied = false;
        report.objects[0].state = ObjectState::Refused;
    });
    let message = condition(&scene.status(NOW), "Reconciling")["message"].clone();
    assert_eq!(message, "1 service is not applied yet; removals wait for it in eu");
}

#[test]
fn what_has_no_place_says_what_is_missing() {
    let mut scene = Scene::new(&[]);
    let placement = scene.placement.as_mut().expect("a placement");
    placement.unplaced.insert("web".into(), "room for 25 of 30 replicas".into());
    placement.refusals.push(Refusal {
        cluster: "eu".into(),
        cluster_name: "eu".into(),
        component: "web".into(),
        why: Why::NoRoom { room: 0, wanted: 30, scarce: "cpu".into() },
    });
    let status = scene.status(NOW);
    assert_eq!(status["status"], "runningWorkflow");
    assert_eq!(condition(&status, "Stalled")["status"], "True");
    assert_eq!(condition(&status, "Ready")["message"], "web: room for 25 of 30 replicas");
    assert_eq!(
        status["placement"]["refusals"][0],
        json!({"clusters": ["eu"], "component": "web", "reason": "NoRoom", "message": "room for 0 of 30 replicas: cpu"})
    );
}

#[test]
fn faults_of_rendering_stand_in_a_condition_and_what_runs_stays_listed() {
    let mut scene = Scene::new(&[("eu", 3)]);
    scene.report("eu", 3, true, "");
    scene.faults =
        vec![FieldError::new("spec.components[0].type", crate::model::object::FieldErrorKind::NotSupported, "x")];
    let status = scene.status(NOW);
    assert_eq!(status["status"], "rendering");
    assert_eq!(condition(&status, "Render")["message"], "spec.components[0].type: Unsupported value: x");
    assert_eq!(status["services"][0]["healthy"], true);
}

#[test]
fn unchanged_facts_change_no_byte() {
    let mut scene = Scene::new(&[("eu", 3), ("us", 3)]);
    scene.report("eu", 3, true, "");
    scene.clusters.insert("us".into(), Some(Outage::AgentSilent));
    scene.held.insert("us".into());
    let first = scene.status(NOW);
    scene.previous = first.clone();
    assert_eq!(first.to_string(), scene.status(later()).to_string());
    scene.report("us", 3, true, "");
    assert_ne!(first.to_string(), scene.status(later()).to_string());
}

#[test]
fn a_large_fleet_shows_its_unhealthy_ones_and_counts_the_rest() {
    let names: Vec<String> = (0..600).map(|index| format!("c{index:03}")).collect();
    let shares: Vec<(&str, u32)> = names.iter().map(|name| (name.as_str(), 1)).collect();
    let mut scene = Scene::new(&shares);
    for name in &names {
        scene.report(name, 1, name != "c599", "");
    }
    let status = scene.status(NOW);
    assert_eq!(status["services"].as_array().map(Vec::len), Some(SERVICES_MAX));
    assert_eq!(status["services"][0]["cluster"], "c599");
    assert_eq!(status["serviceCounts"], json!({"total": 600, "healthy": 599}));
    assert_eq!(status["placement"]["sum"].as_str().map(|sum| sum.ends_with("… in 600 clusters")), Some(true));
}
