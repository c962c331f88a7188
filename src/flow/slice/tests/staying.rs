//! Renamed components: the old one stays until the new one is healthy.

use std::slice::from_ref;

use super::*;
use crate::{
    model::{
        Demand, Resources, Sketch,
        demand::{HOSTNAME_LABEL, Spread, SpreadRule},
        quantity::{CPU, PODS},
        run::Run,
        sketch::Shape,
    },
    slice::staying::resumed,
};

const US: &str = "us-uid";

fn object(kind: &str, name: &str) -> ObjectRef {
    let group = match kind {
        "Deployment" => "apps",
        "Job" => "batch",
        _ => "",
    };
    ObjectRef { gvk: GroupVersionKind::new(group, "v1", kind), name: ObjectName::new("default", name) }
}

fn line(name: &str, ready: u32, message: &str) -> ComponentReport {
    let replicas = Some(ReplicaCount { desired: 2, ready, updated: 2, outdated: 0, bound: 2 });
    ComponentReport { name: name.into(), healthy: ready == 2, message: message.into(), replicas, ..Default::default() }
}

impl Story {
    /// The agent of a cluster has taken its newest generation, and says this of components.
    fn hear(&mut self, cluster: &str, lines: &[(&str, u32, &str)]) {
        let row = self.placement.rows.iter().find(|row| row.cluster.as_str() == cluster).expect("a row");
        let components = lines.iter().map(|&(name, ready, message)| line(name, ready, message)).collect();
        let report = Report { generation: row.generation, components, ..Report::default() };
        self.reports.insert(cluster.into(), Arc::new(report));
    }

    /// `web` runs in a cluster, with as many ready, and is then renamed to `shop`, which comes to `place`.
    fn renamed(ready: u32, place: &'static str) -> Self {
        let mut story = Self::new();
        story.revisions = [("v1".to_owned(), revision(&["web"])), ("v2".to_owned(), revision(&["shop"]))].into();
        story.decide_on("v1", &[("web", 2)]);
        story.hear(EU, &[("web", ready, "")]);
        story.go_on(place);
        story
    }

    /// The second revision is decided again.
    fn go_on(&mut self, place: &str) {
        self.decide_in("v2", &[(place, &[("shop", 2)])]);
    }

    fn stays(&self) -> bool {
        let listed = self.listed(EU).contains(&"web".to_owned());
        let eu = self.placement.rows.iter().find(|row| row.cluster.as_str() == EU);
        let removed = eu.iter().flat_map(|row| &row.removals).any(|removal| removal.object.name.name == "web");
        assert!(listed != removed, "{:?}", self.placement.rows);
        listed
    }
}

#[test]
fn rule_03_a_renamed_component_stays_until_the_new_one_is_healthy() {
    for place in [EU, US] {
        let mut story = Story::renamed(2, place);
        assert!(story.stays());
        for message in ["ImagePullBackOff: no such image", "FailedScheduling: 3 node(s) had untolerated taint"] {
            story.hear(place, &[("web", 2, ""), ("shop", 0, message)]);
            story.go_on(place);
            assert!(story.stays(), "{message}");
        }
        let generation = story.row().map(|row| row.generation);
        story.hear(place, &[("web", 0, ""), ("shop", 1, "")]);
        story.go_on(place);
        assert!(story.stays(), "pods of the old one may come back");
        assert_eq!(story.row().map(|row| row.generation), generation, "an agent is told nothing new meanwhile");
        story.hear(place, &[("web", 2, ""), ("shop", 2, "")]);
        story.silent = [place.into()].into();
        story.go_on(place);
        assert!(story.stays(), "what was heard last may be wrong by now");
        story.silent.clear();
        story.go_on(place);
        assert!(!story.stays());
        assert_eq!(story.ordered(), [("web".to_owned(), RemovalReason::NotInRevision)]);
        assert_eq!(story.cause().0, "alice");
        story.hear(place, &[("shop", 0, "CrashLoopBackOff")]);
        story.go_on(place);
        assert!(!story.stays(), "what is ordered stays ordered");
    }
}

#[test]
fn an_old_component_goes_at_once_where_waiting_is_of_no_use() {
    assert!(!Story::renamed(0, EU).stays(), "nothing of it is ready");

    let mut story = Story::renamed(2, EU);
    story.decide_on("v2", &[]);
    assert!(story.stays(), "the new one fits nowhere");
    story.crowding = [(EU.into(), "web".to_owned())].into();
    story.decide_on("v2", &[]);
    assert!(!story.stays(), "the new one fits nowhere until it is gone");

    let mut story = Story::renamed(2, US);
    story.gone = [EU.into()].into();
    story.go_on(US);
    assert!(!story.stays(), "a person deletes the cluster");

    let mut story = Story::renamed(2, EU);
    story.deleted = Some(Cause { author: "carol", trace: "" });
    story.decide_on("v2", &[]);
    assert_eq!(story.ordered().len(), 2);
    assert!(story.ordered().iter().all(|(_, reason)| *reason == RemovalReason::ApplicationDeleted));

    let mut story = Story::renamed(2, EU);
    story.revisions.insert("v3".into(), revision(&[]));
    story.decide_on("v3", &[]);
    assert!(!story.stays(), "the new one was taken out as well");
}

#[test]
fn a_component_that_is_renamed_twice_or_back_loses_nothing() {
    let mut story = Story::renamed(2, EU);
    story.hear(EU, &[("web", 2, ""), ("shop", 0, "")]);
    story.revisions.insert("v3".into(), revision(&["store"]));
    story.decide_on("v3", &[("store", 2)]);
    assert!(story.stays());
    assert_eq!(story.ordered(), [("shop".to_owned(), RemovalReason::NotInRevision)], "of which nothing was ready");
    story.hear(EU, &[("web", 2, ""), ("store", 2, "")]);
    story.decide_on("v3", &[("store", 2)]);
    assert!(!story.stays());

    let mut story = Story::renamed(2, US);
    story.hear(US, &[("shop", 2, "")]);
    story.revisions.insert("v3".into(), revision(&["web"]));
    let newest = &story.revisions["v3"].components;
    let (back, asked) =
        resumed(Arc::new(story.placement.clone()), ("", newest), None, &|name| story.revisions.get(name));
    let eu = back.rows.iter().find(|row| row.cluster.as_str() == EU).expect("its row");
    assert_eq!(eu.components["web"].replicas, Some(2), "placement begins with where it still runs");
    assert_eq!(asked, *story.revisions["v1"].components);
    story.decide_in("v3", &[(EU, &[("web", 2)])]);
    assert_eq!(story.listed(EU), ["web"]);
    assert_eq!(story.listed(US), ["shop"], "which now waits for the old one");
    story.hear(EU, &[("web", 2, "")]);
    story.decide_in("v3", &[(EU, &[("web", 2)])]);
    assert!(story.listed(US).is_empty());
}

/// A component with these objects.
fn component(name: &str, objects: &[ObjectRef], demand: &Demand) -> RenderedComponent {
    let manifest = |object: &ObjectRef| RenderedManifest {
        object: object.clone(),
        blob: blob_of(&object.name.name).0,
        run: (object.gvk.kind == "Job").then(|| Digest::of(b"run")),
    };
    RenderedComponent {
        name: name.into(),
        manifests: objects.iter().map(manifest).collect(),
        demand: Some(demand.clone()),
        replicas: Some(ReplicasAt { manifest: 0, pointer: "/spec/replicas".into(), count: 2 }),
        ..RenderedComponent::default()
    }
}

/// `web` with the old objects is renamed to `shop` with the new ones.
fn rename(old: &[ObjectRef], new: &[ObjectRef]) -> Story {
    rename_asking((old, &Demand::default()), (new, &Demand::default()))
}

fn rename_asking(old: (&[ObjectRef], &Demand), new: (&[ObjectRef], &Demand)) -> Story {
    let mut story = Story::new();
    for (name, part) in [("v1", component("web", old.0, old.1)), ("v2", component("shop", new.0, new.1))] {
        story.revisions.insert(name.into(), Revision { components: [part].into(), ..revision(&[]) });
    }
    story.decide_on("v1", &[("web", 2)]);
    story.hear(EU, &[("web", 2, "")]);
    story.go_on(EU);
    story
}

#[test]
fn only_objects_stay_that_may_run_beside_the_new_ones() {
    let (web, shop) = (object("Deployment", "web"), object("Deployment", "shop"));
    let (service, job) = (object("Service", "web-api"), object("Job", "web-init"));
    let story = rename(&[web.clone(), service.clone(), job], from_ref(&shop));
    assert_eq!(story.listed(EU), ["shop", "web", "web-api"], "a Service goes with its workload");
    assert_eq!(story.ordered(), [("web-init".to_owned(), RemovalReason::NotInRevision)], "a Job would run twice");

    let story = rename(&[web.clone(), service.clone()], from_ref(&web));
    assert_eq!(story.listed(EU), ["web", "web-api"], "the new component has the same Deployment");
    assert!(rename(from_ref(&web), from_ref(&web)).row().is_some_and(|row| row.staying.is_empty()));
}

fn cpu(milli: i64) -> Demand {
    Demand { requests: Resources::of([(CPU, milli)]), ..Demand::default() }
}

/// The member cannot run the new pods: the old ones go if, and only if, that helps.
#[test]
fn an_old_component_makes_way_where_it_is_in_the_way() {
    let (web, shop) = ([object("Deployment", "web")], [object("Deployment", "shop")]);
    let on_host = Spread { topology: HOSTNAME_LABEL.into(), rule: SpreadRule::OnePer };
    let apart = || Demand { spread: vec![on_host.clone()], ..cpu(1000) };
    let mounts = |claim: &str| Demand { claims: vec![claim.into()], ..cpu(1000) };
    let no_cpu = "FailedScheduling: 0/1 nodes are available: 1 Insufficient cpu.";
    let no_port = "FailedScheduling: 0/1 nodes: 1 node(s) didn't have free ports for the requested pod ports.";
    for (name, old, new, message, stays) in [
        ("it needs the capacity", cpu(1000), cpu(1000), no_cpu, false),
        ("no node is large enough for it", cpu(1000), cpu(9000), no_cpu, true),
        ("it is over the quota", cpu(1000), cpu(1000), "FailedCreate: pods is forbidden: exceeded quota: team", false),
        ("it needs the port", apart(), apart(), no_port, false),
        ("others have the port", cpu(1000), apart(), no_port, true),
        ("no node takes another volume", mounts("a"), mounts("b"), "FailedScheduling: exceed max volume count", false),
        ("others have the volumes", cpu(1000), mounts("b"), "FailedScheduling: exceed max volume count", true),
        ("two workloads would write to one volume", mounts("a"), mounts("a"), "", false),
        ("its image is missing", cpu(1000), cpu(1000), "ImagePullBackOff", true),
    ] {
        let mut story = rename_asking((&web, &old), (&shop, &new));
        let free = Resources::of([(CPU, 500), (PODS, 100)]);
        let mut room =
            Room::of(&Sketch { shapes: vec![Shape { count: 1, free, ..Shape::default() }], ..Sketch::default() });
        room.take(&new, 2);
        story.rooms.insert(EU.into(), room);
        story.hear(EU, &[("web", 2, ""), ("shop", 0, message)]);
        story.go_on(EU);
        assert_eq!(story.stays(), stays, "{name}");
    }
}

#[test]
fn a_component_with_another_name_for_the_same_workload_is_placed_where_that_runs() {
    let web = [object("Deployment", "web")];
    let mut story = Story::new();
    let old = component("web", &web, &cpu(1000));
    story.revisions.insert("v1".into(), Revision { components: [old.clone()].into(), ..revision(&[]) });
    story.decide_on("v1", &[("web", 2)]);
    let previous = Arc::new(story.placement.clone());
    let revisions = |name: &str| story.revisions.get(name);
    let shop = component("shop", &web, &cpu(2000));
    let (next, asked) = resumed(previous.clone(), ("", &[shop]), None, &revisions);
    assert_eq!(next.rows[0].components["shop"].replicas, Some(2));
    assert_eq!(asked, [RenderedComponent { name: "shop".into(), ..old.clone() }], "as it runs until now");
    let other = component("shop", &[object("Deployment", "shop")], &cpu(1000));
    assert_eq!(resumed(previous.clone(), ("", &[other]), None, &revisions), (previous.clone(), vec![]));
    assert_eq!(resumed(previous.clone(), ("", &[old]), None, &revisions), (previous, vec![]), "nothing changed");
}

/// Nothing is lost while as many replicas are missing elsewhere as the old component had.
#[test]
fn a_new_component_in_other_clusters_has_to_be_healthy_in_enough_of_them() {
    let mut story = Story::renamed(2, US);
    let placed: [(&str, &[(&str, u32)]); 2] = [(US, &[("shop", 1)]), ("ap-uid", &[("shop", 1)])];
    story.decide_in("v2", &placed);
    story.hear(US, &[("shop", 2, "")]);
    story.decide_in("v2", &placed);
    assert!(story.stays());
    story.hear("ap-uid", &[("shop", 2, "")]);
    story.silent = [EU.into()].into();
    story.decide_in("v2", &placed);
    assert!(story.stays(), "by the time that the old cluster hears of it, the new ones may be in trouble");
    story.silent.clear();
    story.decide_in("v2", &placed);
    assert!(!story.stays());
}

/// A Service whose port the old one has is never there while the old one is: the agent finds that out once it may remove it.
#[test]
fn what_a_member_refuses_beside_old_objects_is_not_waited_for() {
    let refused = |object: &ObjectRef, reason: &str| ObjectReport {
        object: object.clone(),
        uid: None,
        state: if reason.is_empty() { ObjectState::Applied } else { ObjectState::Refused },
        health: Health::Healthy,
        reason: reason.into(),
        message: String::new(),
    };
    let (deployment, service) = (object("Deployment", "shop"), object("Service", "shop-api"));
    let old = [object("Deployment", "web"), object("Service", "web-api")];
    for (name, old, workload, port, expected) in [
        ("its port is taken", &old[..], "", "Invalid", false),
        ("it may be taken in a moment", &old[..], "", "Timeout", true),
        ("the workload is refused", &old[..], "Invalid", "", true),
        ("nothing old is alike", &old[..1], "", "Invalid", true),
    ] {
        let mut story = rename(old, &[deployment.clone(), service.clone()]);
        let generation = story.placement.decision;
        let components = vec![line("web", 2, ""), line("shop", 1, "")];
        let objects = vec![refused(&deployment, workload), refused(&service, port)];
        let report = Report { generation, components, objects, ..Report::default() };
        story.reports.insert(EU.into(), Arc::new(report));
        story.go_on(EU);
        assert_eq!(story.stays(), expected, "{name}");
    }
}

#[test]
fn a_job_that_has_ended_does_not_run_again_because_its_component_was_renamed() {
    let job = object("Job", "migrate");
    let mut story = rename(from_ref(&job), from_ref(&job));
    let run = Run {
        object: job.clone(),
        content: Digest::of(b"run"),
        state: crate::model::run::RunState::Succeeded,
        elsewhere: String::new(),
        message: String::new(),
    };
    let generation = story.placement.decision;
    story.reports.insert(EU.into(), Arc::new(Report { generation, runs: vec![run], ..Report::default() }));
    story.go_on(EU);
    let known = |story: &Story| -> Vec<String> {
        let rows = story.placement.rows.iter().filter(|row| !row.components.is_empty());
        rows.flat_map(|row| &row.runs).map(|run| run.elsewhere.clone()).collect()
    };
    assert_eq!(known(&story), [""]);
    // Back to the first name, and to another cluster.
    story.decide_in("v1", &[(US, &[("web", 2)])]);
    assert_eq!(known(&story), ["eu"]);
}

/// Ten replicas, and room for a few more: the old ones go as the new ones become healthy.
#[test]
fn rule_03_a_renamed_total_without_room_for_both_is_replaced_bit_by_bit() {
    let mut story = Story::new();
    let total = |name: &str| {
        let mut revision = revision(&[name]);
        Arc::make_mut(&mut revision.components)[0].replicas =
            Some(ReplicasAt { manifest: 0, pointer: "/spec/replicas".into(), count: 10 });
        revision
    };
    story.revisions = [("v1".to_owned(), total("web")), ("v2".to_owned(), total("shop"))].into();
    let divided = json!({"mode": "Divided"});
    story.policies = vec![Policy { name: "p".into(), type_: "placement".into(), properties: divided }];
    story.decide_on("v1", &[("web", 10)]);
    story.hear(EU, &[("web", 10, "")]);
    let old = |story: &Story| story.row().and_then(|row| row.staying.get("web")?.replicas);
    story.decide_on("v2", &[("shop", 3)]);
    assert_eq!(old(&story), Some(10), "nothing of the new one is healthy");
    story.hear(EU, &[("web", 10, ""), ("shop", 0, "ImagePullBackOff")]);
    story.decide_on("v2", &[("shop", 3)]);
    assert_eq!(old(&story), Some(10), "and never is");
    story.hear(EU, &[("web", 10, ""), ("shop", 3, "")]);
    story.decide_on("v2", &[("shop", 3)]);
    assert_eq!(old(&story), Some(6), "three are, and room is made for the next");
    story.hear(EU, &[("web", 6, ""), ("shop", 3, "")]);
    story.decide_on("v2", &[("shop", 7)]);
    assert_eq!(old(&story), Some(6), "four more were ordered");
    story.hear(EU, &[("web", 6, ""), ("shop", 7, "")]);
    story.decide_on("v2", &[("shop", 7)]);
    assert_eq!(old(&story), Some(2));
    // None fits, and it would without the old one.
    let mut story = Story { reports: BTreeMap::new(), crowding: [(EU.into(), "web".to_owned())].into(), ..story };
    story.decide_on("v1", &[("web", 10)]);
    story.hear(EU, &[("web", 10, "")]);
    story.decide_on("v2", &[]);
    assert_eq!(old(&story), Some(9));
}
