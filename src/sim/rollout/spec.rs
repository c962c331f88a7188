//! The Application of the stories. Every edit brings a new image, by which the checks recognise it in works and members.

use serde_json::{Value, json};

use super::FOUNDERS;
use crate::sim::world::At;

pub const NAME: &str = "shop";
/// The component that some specs have besides the main one.
pub const WORKER: &str = "worker";
/// The main component has one of these names.
pub const MAIN: [&str; 2] = ["web", "site"];

#[derive(Debug, Clone, Copy)]
pub enum Edit {
    Image,
    /// Also another CPU request.
    Demand,
    /// Adds the worker and leaves the main component as it is, or removes the worker.
    Worker,
    /// Also the other name.
    Rename,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quality {
    Good,
    Crashes,
    Missing,
    RegistryDown,
    /// It comes with a ConfigMap whose name is taken in this member and in the later founders.
    RefusedFrom(At),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Image {
    /// Counts the edits.
    pub version: usize,
    pub quality: Quality,
}

#[derive(Debug, Clone, Copy)]
pub struct Spec {
    pub is_divided: bool,
    /// Of the main component.
    pub name: &'static str,
    pub main: Image,
    pub worker: Option<Image>,
    pub cpu_milli: u32,
    /// Replicas beyond those of the first spec.
    pub more: u32,
}

impl Quality {
    /// Whether its pods become ready.
    pub fn starts(self) -> bool {
        matches!(self, Self::Good | Self::RefusedFrom(_))
    }
}

impl Image {
    pub fn name(self) -> String {
        match (self.quality, self.version) {
            (Quality::Good | Quality::RefusedFrom(_), version) => format!("edit-{version}:good"),
            (Quality::Crashes, version) => format!("edit-{version}:crash"),
            (Quality::Missing, version) => format!("edit-{version}:missing"),
            (Quality::RegistryDown, version) => format!("down.example/edit-{version}:good"),
        }
    }

    pub fn is_refused_in(self, at: At) -> bool {
        matches!(self.quality, Quality::RefusedFrom(first) if (first..FOUNDERS).contains(&at))
    }
}

impl Spec {
    pub fn first(is_divided: bool) -> Self {
        let main = Image { version: 0, quality: Quality::Good };
        Self { is_divided, name: MAIN[0], main, worker: None, cpu_milli: 100, more: 0 }
    }

    pub fn edited(self, edit: Edit, version: usize, quality: Quality) -> Self {
        let main = Image { version, quality };
        match edit {
            Edit::Image => Self { main, ..self },
            Edit::Demand => Self { main, cpu_milli: self.cpu_milli % 300 + 100, ..self },
            Edit::Worker if self.worker.is_none() && self.main.quality == Quality::Good => {
                Self { worker: Some(main), ..self }
            }
            Edit::Worker => Self { main, worker: None, ..self },
            Edit::Rename => Self { main, name: MAIN[usize::from(self.name == MAIN[0])], ..self },
        }
    }

    /// By component.
    pub fn images(&self) -> impl Iterator<Item = (&'static str, Image)> {
        self.worker.map(|image| (WORKER, image)).into_iter().chain([(self.name, self.main)])
    }

    fn newest(&self) -> Image {
        self.worker.map_or(self.main, |worker| worker.max(self.main))
    }

    pub fn version(&self) -> usize {
        self.newest().version
    }

    pub fn quality(&self) -> Quality {
        self.newest().quality
    }

    /// Of each component: in all if it is divided, otherwise in each cluster.
    pub fn replicas(&self) -> u32 {
        self.more + if self.is_divided { 2 * FOUNDERS as u32 } else { 2 }
    }

    pub fn settings(&self) -> Value {
        let metadata = json!({"name": format!("settings-{}", self.main.version), "namespace": "default"});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    }

    pub fn application(&self) -> Value {
        let component = |(name, image): (&str, Image)| {
            let cpu = if name == WORKER { 50 } else { self.cpu_milli };
            json!({
                "name": name, "type": "worker", "properties": {"image": image.name(), "cpu": format!("{cpu}m")},
                "traits": [{"type": "scaler", "properties": {"replicas": self.replicas()}}],
            })
        };
        let mut components: Vec<Value> = self.images().map(component).collect();
        if matches!(self.main.quality, Quality::RefusedFrom(_)) {
            let mut settings = self.settings();
            settings["data"] = json!({"owner": NAME});
            components.push(json!({"name": "settings", "type": "k8s-objects", "properties": {"objects": [settings]}}));
        }
        let mode = if self.is_divided { "Divided" } else { "Duplicated" };
        json!({
            "apiVersion": "core.oam.dev/v1beta1", "kind": "Application",
            "metadata": {"name": NAME, "namespace": "default"},
            "spec": {"components": components, "policies": [{"name": "spread", "type": "placement", "properties": {"mode": mode}}]},
        })
    }
}
