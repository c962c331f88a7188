//! Rollouts as users see them: which image runs where, and what the status says.

use serde_json::{Value, json};

use super::world::{World, divided};
use crate::{
    kinds::{APPLICATION, CLUSTER, FLEET_POLICY},
    model::{
        Uid,
        report::Fault,
        rollout::request::{REQUEST_ANNOTATION, REQUEST_AUTHOR_ANNOTATION},
    },
};

mod approvals;
mod edits;
mod faults;
mod metric;
mod pausing;
mod questions;
mod requests;
mod waves;

/// The default soak, with the time for delivery and reports.
const STEP_MS: u64 = 65_000;

/// The Application `web` in the clusters `a`, `b`, `c` …. Images are single letters: it starts with `o`, and `x` crashes.
struct Story {
    world: World,
    web: Uid,
    clusters: Vec<String>,
}

impl Story {
    /// Four replicas in each cluster, as a divided total.
    fn new(clusters: usize, rollout: Value) -> Self {
        let mut policies = divided();
        if let Some(policies) = policies.as_array_mut() {
            policies.push(json!({"name": "rollout", "type": "rollout", "properties": rollout}));
        }
        let mut story = Self { world: World::with(&[]), web: Uid::default(), clusters: Vec::new() };
        (0..clusters).for_each(|_| story.join());
        story.world.settle();
        story.web = story.world.apply("web", 4 * clusters as u32, policies);
        story.set_image("o");
        story
    }

    fn join(&mut self) {
        let name = char::from(b'a' + self.clusters.len() as u8).to_string();
        self.world.join(&name, 100);
        self.world.agent(&name).faults.insert("x".into(), Fault::CrashLoop);
        self.clusters.push(name);
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Value)) {
        self.world.edit(&APPLICATION, "default", "web", |web| edit(&mut web["spec"]));
        self.world.settle();
    }

    fn edit_cluster(&mut self, name: &str, edit: impl FnOnce(&mut Value)) {
        self.world.edit(&CLUSTER, "", name, edit);
        self.world.settle();
    }

    fn set_image(&mut self, image: &str) {
        self.edit(|spec| spec["components"][0]["properties"]["image"] = image.into());
    }

    fn scale(&mut self, replicas: u32) {
        self.edit(|spec| spec["components"][0]["traits"][0]["properties"]["replicas"] = replicas.into());
    }

    /// Sets the image, and adds a component of one object in the same edit.
    fn set_image_with(&mut self, image: &str, object: Value) {
        self.edit(|spec| {
            spec["components"][0]["properties"]["image"] = image.into();
            let extra = json!({"name": "extra", "type": "k8s-objects", "properties": {"objects": [object]}});
            spec["components"] = json!([spec["components"][0], extra]);
        });
    }

    fn fail(&mut self, clusters: &str, image: &str, fault: Fault) {
        for name in clusters.chars() {
            self.world.agent(&name.to_string()).faults.insert(image.into(), fault);
        }
    }

    /// The images of each cluster: `n o o`.
    fn images(&mut self) -> String {
        let of = |name: &String| self.world.agent(name).images.values().cloned().collect::<String>();
        self.clusters.iter().map(of).collect::<Vec<_>>().join(" ")
    }

    fn after_steps(&mut self, steps: u64) -> String {
        self.world.pass(steps * STEP_MS);
        self.images()
    }

    /// The number of clusters that ever had the image.
    fn reached(&self, image: &str) -> usize {
        self.world.agents.values().filter(|agent| agent.pulled.contains(image)).count()
    }

    fn replicas(&self) -> Vec<u32> {
        self.world.shares(&self.web).into_values().collect()
    }

    /// `False RollingOut: …`.
    fn condition(&self, type_: &str) -> String {
        let condition = World::condition(&self.world.app("web"), type_);
        let [status, reason, message] =
            ["status", "reason", "message"].map(|key| condition[key].as_str().unwrap_or_default());
        format!("{status} {reason}: {message}")
    }

    #[track_caller]
    fn expect(&self, type_: &str, words: &str) {
        let condition = self.condition(type_);
        assert!(condition.contains(words), "{condition}");
    }

    #[track_caller]
    fn expect_rest(&mut self) {
        self.world.pass(STEP_MS);
        let decisions = self.world.controller.decisions;
        self.world.pass(STEP_MS);
        assert_eq!(self.world.controller.decisions, decisions);
    }

    /// Returns the answer.
    fn ask(&mut self, mut request: Value) -> String {
        request["id"] = self.world.now_ms.to_string().into();
        self.world.edit(&APPLICATION, "default", "web", |web| {
            web["metadata"]["annotations"][REQUEST_ANNOTATION] = request.to_string().into();
            web["metadata"]["annotations"][REQUEST_AUTHOR_ANNOTATION] = "bob".into();
        });
        self.world.settle();
        self.world.app("web")["status"]["rollout"]["answer"]["message"].as_str().unwrap_or_default().to_owned()
    }
}

impl World {
    /// Rollouts take seconds.
    pub fn shorten_rollouts(&mut self) {
        self.set_rollouts(json!({"soak": "0s", "failAfter": "1s"}));
    }

    /// Sets `spec.rollout` of the FleetPolicy.
    pub fn set_rollouts(&mut self, rollout: Value) {
        self.put(&FLEET_POLICY, "", "default", json!({"metadata": {"name": "default"}, "spec": {"rollout": rollout}}));
    }
}

fn object(kind: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "extra"}})
}
