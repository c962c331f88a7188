//! A fleet in a file: its clusters, and the Applications with their placements where they are in it.
//!
//! As `kubectl get clusters,applications -A -o yaml` prints them. What is reserved and not yet seen in a sketch is known to
//! a hub alone, so a hub may have less room than its file.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use anyhow::{Context, bail};
use serde::Deserialize;
use serde_json::Value;

use super::input;
use crate::{
    flow::{
        eligibility::{
            Fleet, Neighbour, Neighbours, Profile, Profiles,
            neighbours::{affinity_of, matters},
        },
        render,
        schedule::{Last, Problem, Running},
        whatif::drill::Tenant,
    },
    model::{
        Application, Cluster, Grant, ObjectName, Placement, Policy, Uid,
        application::Named,
        failover::FleetPolicy,
        placement::{Row, Share},
        priority::PriorityClasses,
        revision::RenderedComponent,
    },
};

pub struct Known {
    clusters: Vec<Cluster>,
    applications: Vec<Placed>,
    classes: PriorityClasses,
    profiles: Profiles,
    pub grants: Vec<Grant>,
}

/// An Application, as its status says where it is.
pub struct Placed {
    pub name: ObjectName,
    problem: Problem,
    scheduler: Option<String>,
    named: Named,
}

pub fn read(path: &Path) -> anyhow::Result<Known> {
    let (mut clusters, mut applications): (Vec<Cluster>, Vec<Value>) = (Vec::new(), Vec::new());
    let mut classes = PriorityClasses::default();
    let mut profiles = Profiles::default();
    let mut grants = Vec::new();
    let mut fleet_policy = FleetPolicy::default();
    let mut names = BTreeSet::new();
    for document in input::documents(path)? {
        let name = document["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        match document["kind"].as_str() {
            Some("Application") if !name.is_empty() => applications.push(document),
            Some("PriorityClass") if !name.is_empty() => {
                let class = serde_json::from_value(document);
                let class =
                    class.with_context(|| format!("priority class {name:?} in {} cannot be read", path.display()))?;
                classes.0.insert(name, class);
            }
            Some("PlacementProfile") if !name.is_empty() => profiles.insert(&name, Profile::of(&document["spec"])),
            Some("ClusterGrant") if !name.is_empty() => grants.push(Grant::of(&document)),
            Some("FleetPolicy") => {
                let policy = serde_json::from_value(document);
                fleet_policy =
                    policy.with_context(|| format!("the FleetPolicy in {} cannot be read", path.display()))?;
            }
            Some("Cluster") if !name.is_empty() => {
                if !names.insert(name.clone()) {
                    bail!("{} holds two clusters named {name:?}", path.display());
                }
                clusters.push(cluster(path, name, document)?);
            }
            _ => bail!(
                "{} holds an object that is no Cluster, Application, ClusterGrant, FleetPolicy, PlacementProfile or \
                 PriorityClass with a name: kind {}",
                path.display(),
                document["kind"]
            ),
        }
    }
    let placed = |document: Value| {
        let name = document["metadata"]["name"].clone();
        placed(&clusters, document).with_context(|| format!("application {name} in {}", path.display()))
    };
    let applications = applications.into_iter().map(placed).collect::<anyhow::Result<Vec<_>>>()?;
    let mut known = Known { clusters, applications, classes, profiles, grants };
    let neighbours = |own: &Placed| known.neighbours(&own.name.namespace, &own.named, &own.problem.policies);
    let neighbours: Vec<Neighbours> = known.applications.iter().map(neighbours).collect();
    for (placed, neighbours) in known.applications.iter_mut().zip(neighbours) {
        placed.problem = Problem {
            neighbours,
            failover_defaults: fleet_policy.spec.failover.clone(),
            profiles: known.profiles.clone(),
            ..std::mem::take(&mut placed.problem)
        };
    }
    Ok(known)
}

impl Known {
    pub fn fleet(&self) -> Fleet {
        Fleet::of_clusters(&self.clusters)
    }

    /// Adds to a decision about an Application what the file says of it: where it runs, and what was asked for there.
    pub fn continued(&self, name: &ObjectName, problem: Problem) -> Problem {
        let Some(placed) = self.applications.iter().find(|placed| placed.name == *name) else { return problem };
        let Problem { previous, policies, components, .. } = placed.problem.clone();
        let is_edited = (&policies, &components) != (&problem.policies, &problem.components);
        // Rows of a file name no revision.
        let revisions = is_edited.then(|| (String::new(), components.clone())).into_iter().collect();
        let last = is_edited.then_some(Last { policies, components, turns: None });
        Problem { previous, last, running: Running { revisions, ..Running::default() }, ..problem }
    }

    /// What the platform has to say; of plug-ins nobody can be asked here.
    pub fn profiles(&self) -> &Profiles {
        &self.profiles
    }

    pub fn tenants(&self) -> Vec<Tenant<'_>> {
        let priority = |placed: &Placed| self.classes.of(&placed.problem.policies);
        let placed = self.applications.iter();
        placed.filter_map(|it| Tenant::of(&it.problem, it.scheduler.as_deref(), priority(it))).collect()
    }

    /// The others of a namespace that matter to one that is called `own`, with these policies.
    pub fn neighbours(&self, namespace: &str, own: &Named, policies: &[Policy]) -> Neighbours {
        let asks = affinity_of(policies);
        let mut others: Vec<Neighbour> = Vec::new();
        let beside = |other: &&Placed| other.name.namespace == namespace && other.named.name != own.name;
        for other in self.applications.iter().filter(beside) {
            let says = affinity_of(&other.problem.policies);
            if !matters(own, asks.as_ref(), &other.named, says.as_ref()) {
                continue;
            }
            let placed: BTreeSet<Uid> = other
                .problem
                .previous
                .iter()
                .flat_map(|placement| &placement.rows)
                .map(|row| row.cluster.clone())
                .collect();
            let affinity = says.unwrap_or_default();
            others.push(Neighbour { named: other.named.clone(), affinity, present: placed.clone(), placed });
        }
        others.sort_by(|one, other| one.named.name.cmp(&other.named.name));
        let is_empty = others.is_empty() && asks.is_none();
        Neighbours { own: if is_empty { Named::default() } else { own.clone() }, others }
    }
}

/// One that was written by hand need not have a uid: then its name is one.
fn cluster(path: &Path, name: String, document: Value) -> anyhow::Result<Cluster> {
    let mut cluster: Cluster = serde_json::from_value(document)
        .with_context(|| format!("cluster {name:?} in {} cannot be read", path.display()))?;
    if cluster.metadata.uid == Uid::default() {
        cluster.metadata.uid = Uid::from(name);
    }
    Ok(cluster)
}

/// A line of `status.placement.rows`.
#[derive(Deserialize)]
struct Line {
    cluster: String,
    component: String,
    replicas: Option<u32>,
    #[serde(default)]
    reason: String,
}

/// A line of `status.placement.holds`.
#[derive(Deserialize)]
struct Leaving {
    component: String,
    cluster: String,
    replicas: Option<u32>,
}

fn placed(clusters: &[Cluster], mut document: Value) -> anyhow::Result<Placed> {
    let status = document["status"]["placement"].take();
    let application: Application = serde_json::from_value(document)?;
    let lines: Vec<Line> = match &status["rows"] {
        Value::Null => Vec::new(),
        rows => serde_json::from_value(rows.clone()).context("status.placement cannot be read")?,
    };
    let mut rows: Vec<Row> = Vec::new();
    for Line { cluster, component, replicas, reason } in lines {
        let known = clusters.iter().find(|known| known.metadata.name == cluster);
        let known = known.with_context(|| format!("it runs in cluster {cluster:?}, which is not in the file"))?;
        let place = rows.iter().position(|row| row.cluster == known.metadata.uid).unwrap_or_else(|| {
            rows.push(Row {
                cluster: known.metadata.uid.clone(),
                cluster_name: cluster,
                generation: 1,
                revision: String::new(),
                components: Default::default(),
                ..Row::default()
            });
            rows.len() - 1
        });
        rows[place].components.insert(component, Share { replicas, reason });
    }
    let leaving: Vec<Leaving> = match &status["holds"] {
        Value::Null => Vec::new(),
        holds => serde_json::from_value(holds.clone()).context("status.placement.holds cannot be read")?,
    };
    // Nothing is known of health here: what is to leave counts as gone.
    for Leaving { component, cluster, replicas } in leaving {
        let Some(row) = rows.iter_mut().find(|row| row.cluster_name == cluster) else { continue };
        let left = |share: &Share| share.replicas?.checked_sub(replicas?).filter(|left| *left > 0);
        match row.components.get_mut(&component) {
            Some(share) if left(share).is_some() => share.replicas = left(share),
            _ => drop(row.components.remove(&component)),
        }
    }
    rows.retain(|row| !row.components.is_empty());
    let name = application.metadata.object_name();
    let placement = Placement {
        application: name.clone(),
        application_uid: application.metadata.uid.clone(),
        decision: status["decision"].as_u64().unwrap_or(1),
        rows,
        ..Placement::default()
    };
    let problem = Problem {
        components: components(&application)?.into(),
        previous: Some(Arc::new(placement)),
        policies: application.spec.policies.clone(),
        ..Problem::default()
    };
    let scheduler = application.spec.other_scheduler().map(str::to_owned);
    Ok(Placed { name, problem, scheduler, named: Named::of(&application) })
}

/// What is to be placed of an Application.
pub fn components(application: &Application) -> anyhow::Result<Vec<RenderedComponent>> {
    let faults = |faults: Vec<crate::model::FieldError>| {
        anyhow::anyhow!(faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    };
    render::components(application).map_err(faults)
}
