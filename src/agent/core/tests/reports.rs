//! Reports of health, and the sketch of free capacity that goes before them.

use super::{
    Event,
    rig::{Rig, at, deployment, status},
    running,
};
use crate::{
    agent::cluster::Capacity,
    model::{NodeFacts, PodFacts, Resources, protocol::ToHub, report::Health},
};

/// An agent that runs `web` in a member of so many empty nodes, and has said so.
fn measuring(nodes: usize, cpu: i64) -> Rig {
    let mut rig = running();
    let node = |n: usize| NodeFacts {
        name: format!("n{n}"),
        allocatable: Resources::of([("cpu", cpu), ("pods", 10)]),
        schedulable: true,
        ..NodeFacts::default()
    };
    rig.tell(Event::Capacity(Capacity::NodesReset((0..nodes).map(node).collect())));
    rig.tell(Event::Capacity(Capacity::PodsReset(vec![])));
    rig.pass(1_000);
    rig.sent.clear();
    rig
}

/// A pod of `web` is bound to the first node.
fn pod_of_web(rig: &mut Rig, cpu: i64) {
    let pod = PodFacts {
        namespace: "shop".into(),
        name: "web-1".into(),
        node: "n0".into(),
        requests: Resources::of([("cpu", cpu)]),
        workload: Some(deployment("web")),
        ..PodFacts::default()
    };
    rig.tell(Event::Capacity(Capacity::Pod(pod)));
}

/// Sketches with so much CPU, and reports with one pod, in the order in which they were sent.
fn counted(rig: &Rig, cpu: i64) -> Vec<&'static str> {
    rig.sent
        .iter()
        .filter_map(|message| match message {
            ToHub::Sketch(sketch) if sketch.free.get("cpu") == cpu => Some("sketch"),
            ToHub::Report(report) if report.components[0].replicas.is_some_and(|count| count.bound == 1) => {
                Some("report")
            }
            _ => None,
        })
        .collect()
}

#[test]
fn reports_follow_health_and_come_after_the_sketch_that_counts_their_pods() {
    let mut rig = measuring(1, 4000);
    pod_of_web(&mut rig, 1000);
    rig.pass(1_000);
    assert_eq!(counted(&rig, 3000), ["sketch", "report"]);
    assert_eq!(rig.report("app").objects[0].health, Health::Healthy);
    rig.touch(&deployment("web"), |live| live["status"] = status(0));
    rig.pass(1_000);
    assert_eq!(rig.report("app").objects[0].health, Health::Progressing);
}

/// Measuring ten thousand nodes takes a while: it is done less often, and the reports wait for it.
#[test]
fn where_nodes_are_many_they_are_measured_once_for_many_reports() {
    let mut rig = measuring(3000, 1);
    pod_of_web(&mut rig, 1);
    rig.pass(450);
    assert!(counted(&rig, 2999).is_empty(), "three thousand nodes wait 300 ms longer");
    rig.pass(200);
    assert_eq!(counted(&rig, 2999), ["sketch", "report"]);
}

#[test]
fn each_session_reports_twice_since_when_the_pods_of_works_run() {
    let mut rig = measuring(1, 4000);
    let ready = |rig: &mut Rig, name: &str, since_ms| {
        let (workload, ready_since) = (Some(deployment(name)), Some(at(since_ms).wall));
        let pod =
            PodFacts { namespace: "shop".into(), name: name.into(), workload, ready_since, ..PodFacts::default() };
        rig.tell(Event::Capacity(Capacity::Pod(pod)));
    };
    rig.disconnect();
    ready(&mut rig, "web", 500);
    ready(&mut rig, "not-of-a-work", 500);
    rig.connect();
    rig.pass(60_000);
    ready(&mut rig, "web", 50_000);
    rig.pass(200_000);
    let uptimes = |message: &ToHub| if let ToHub::Facts(facts) = message { facts.uptimes.clone() } else { None };
    let mut told: Vec<_> = rig.sent.iter().filter_map(uptimes).collect();
    told.dedup();
    let told: Vec<_> = told.iter().flat_map(|told| &told.groups).map(|pod| (&*pod.youngest, pod.since)).collect();
    assert_eq!(told, [("shop/web", at(500).wall), ("shop/web", at(50_000).wall)]);
}
