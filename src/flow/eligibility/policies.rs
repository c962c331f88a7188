//! Policies: the parsed placement policies of an Application, and the components that they apply to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    Candidate,
    expression::Expression,
    filter::{Chosen, Filter, Taints, View},
    profile::{Found, Profiles},
    rules::{Eligibility, Rules},
};
use crate::model::{
    Timestamp, Uid,
    application::{ApplicationSpec, Mode, PlacementPolicy, Policy, Topology},
    profile::DEFAULT,
    revision::RenderedComponent,
};

/// How the replicas of components are distributed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spread {
    /// One cluster for all of them.
    Single,
    /// Every target gets all of them in full.
    Duplicated,
    /// Each component's total is divided over the targets.
    Divided,
}

impl Spread {
    /// As a placement policy spells it, where it does.
    pub fn name(self) -> &'static str {
        match self {
            Self::Single => "Single",
            Self::Duplicated => "Duplicated",
            Self::Divided => "Divided",
        }
    }
}

/// Components that are placed together, and what chooses their targets.
#[derive(Debug, Clone)]
pub struct Group<'a> {
    pub spread: Spread,
    pub components: Vec<&'a RenderedComponent>,
    policy: Option<usize>,
}

/// The placement policies of an Application, read.
#[derive(Debug, Clone, Default)]
pub struct Policies {
    topologies: Vec<Topology>,
    placements: Vec<PlacementPolicy>,
    /// The first placement policy that names a component, and the first that is for all of them.
    by_component: BTreeMap<String, usize>,
    for_all: Option<usize>,
    /// The policies as text: Applications with equal policies share derived values.
    texts: Vec<String>,
}

impl Policies {
    /// Reads what concerns placement. The error says which policy cannot be read; admission refuses such ones first.
    pub fn read(policies: &[Policy]) -> Result<Self, String> {
        let mut read = Self::default();
        for policy in policies {
            let faulty = |error: serde_json::Error| format!("policy {:?} cannot be read: {error}", policy.name);
            match policy.type_.as_str() {
                "topology" => {
                    let topology: Topology = properties(&policy.properties).map_err(faulty)?;
                    if !topology.chooses() {
                        continue;
                    }
                    read.topologies.push(topology);
                    // The texts of topologies come before those of placement policies.
                    read.texts.insert(read.topologies.len() - 1, policy.properties.to_string());
                }
                "placement" => {
                    let placement: PlacementPolicy = properties(&policy.properties).map_err(faulty)?;
                    let index = read.placements.len();
                    if placement.components.is_empty() {
                        read.for_all.get_or_insert(index);
                    }
                    for component in &placement.components {
                        read.by_component.entry(component.clone()).or_insert(index);
                    }
                    read.placements.push(placement);
                    read.texts.push(policy.properties.to_string());
                }
                _ => {}
            }
        }
        Ok(read)
    }

    /// Groups in the order in which they take room: what must fit whole first, what can be divided last.
    pub fn groups<'a>(&self, components: impl Iterator<Item = &'a RenderedComponent>) -> Vec<Group<'a>> {
        let mut groups: Vec<Group<'a>> = Vec::new();
        for component in components {
            let (policy, spread) = self.spread(&component.name);
            match groups.iter_mut().find(|group| group.policy == policy && group.spread == spread) {
                Some(group) => group.components.push(component),
                None => groups.push(Group { spread, components: vec![component], policy }),
            }
        }
        groups.sort_by_key(|group| group.spread);
        groups
    }

    /// Components that run wherever the components run that reference them: no placement policy applies to them, they
    /// have no pods to count, and other components reference their objects. Each with the components that it follows,
    /// in order of names.
    pub fn followers<'a>(&self, components: &'a [RenderedComponent]) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        if components.iter().all(|component| component.references.is_empty()) {
            return BTreeMap::new();
        }
        let could = |component: &RenderedComponent| {
            component.demand.is_none() && component.replicas.is_none() && self.spread(&component.name).0.is_none()
        };
        let by_name: BTreeMap<&str, &RenderedComponent> =
            components.iter().map(|component| (component.name.as_str(), component)).collect();
        let mut naming: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for component in components {
            for named in &component.references {
                naming.entry(named).or_default().insert(&component.name);
            }
        }
        // A follower of a follower runs where the first component of the chain runs.
        let leaders = |component: &'a RenderedComponent| {
            let (mut leaders, mut seen) = (BTreeSet::new(), BTreeSet::new());
            let mut ask = vec![component.name.as_str()];
            while let Some(name) = ask.pop() {
                for &other in naming.get(name).into_iter().flatten().filter(|&&other| seen.insert(other)) {
                    let follows = by_name.get(other).is_some_and(|other| could(other)) && naming.contains_key(other);
                    match follows {
                        true => ask.push(other),
                        false => drop(leaders.insert(other)),
                    }
                }
            }
            leaders
        };
        let following = components.iter().filter(|component| could(component));
        following
            .map(|component| (component.name.as_str(), leaders(component)))
            .filter(|(_, leaders)| !leaders.is_empty())
            .collect()
    }

    /// The placement policy of a component, and how its replicas are distributed.
    pub fn spread(&self, component: &str) -> (Option<usize>, Spread) {
        let policy = self.by_component.get(component).copied().into_iter().chain(self.for_all).min();
        let spread = match policy.map(|index| self.placements[index].mode) {
            Some(Mode::Divided) => Spread::Divided,
            Some(Mode::Duplicated) => Spread::Duplicated,
            None if self.topologies.is_empty() => Spread::Single,
            None => Spread::Duplicated,
        };
        (policy, spread)
    }

    /// Whether the policy of a component says over how many clusters or groups of them it is spread.
    pub fn is_spread(&self, component: &str) -> bool {
        let (policy, _) = self.spread(component);
        policy.is_some_and(|index| !self.placements[index].spread_constraints.is_empty())
    }

    /// Whether a component runs in one cluster at most, whatever the fleet is, and moves as a whole.
    pub fn has_one_copy(&self, component: &str) -> bool {
        let (policy, spread) = self.spread(component);
        let is_limited = policy.map(|index| &self.placements[index]).is_some_and(|policy| {
            let mut constraints = policy.spread_constraints.iter();
            policy.target.clusters.len() == 1 || constraints.any(|it| it.by == "cluster" && it.max_groups == Some(1))
        });
        let names_one = matches!(&self.topologies[..], [only] if only.clusters.len() == 1);
        spread == Spread::Single || spread == Spread::Duplicated && (is_limited || names_one)
    }

    /// How a component's replicas are distributed: `Divided`, `Duplicated`, or `Single` if one cluster gets them all.
    pub fn mode(&self, component: &str) -> &'static str {
        self.spread(component).1.name()
    }

    pub fn of(&self, group: &Group<'_>) -> Option<&PlacementPolicy> {
        group.policy.map(|index| &self.placements[index])
    }

    /// The rules that decide which clusters may run a group and in what order they are filled, and their text, by which
    /// the result is cached.
    pub fn rules<'p>(
        &'p self,
        group: &Group<'_>,
        expression: Option<Arc<Result<Expression, String>>>,
        found: Option<Found<'p>>,
    ) -> (String, Rules<'p>) {
        let counts = group.components.iter().any(|component| component.demand.is_some());
        let topologies = self.texts[..self.topologies.len()].iter();
        let policy = group.policy.map(|index| &self.texts[self.topologies.len() + index]);
        let mut key = if counts { "+".to_owned() } else { "-".to_owned() };
        for (mark, text) in topologies.map(|text| ('t', text)).chain(policy.map(|text| ('p', text))) {
            key.push(mark);
            key.push_str(text);
        }
        if let Some(found) = found {
            key.push('f');
            key.push_str(found.text);
        }
        (key, Rules::new(&self.topologies, self.of(group), expression, found, counts))
    }

    /// The clusters that an Application's topologies choose.
    pub fn chosen(&self) -> Chosen<'_> {
        Chosen::new(&self.topologies, None)
    }

    /// Whether the clusters chosen for a component may depend on their free room: by an expression or a profile.
    pub fn may_read_room(&self, component: &str, profiles: &Profiles) -> bool {
        let policy = self.spread(component).0.map(|index| &self.placements[index]);
        let profile = policy.and_then(|policy| policy.profile.as_deref());
        policy.is_some_and(|policy| policy.expression.is_some()) || !matches!(profiles.find(profile), Ok(None))
    }

    /// The profile that a group asks for by name.
    pub fn profile(&self, group: &Group<'_>) -> Option<&str> {
        self.of(group).and_then(|policy| policy.profile.as_deref())
    }

    /// Names of the profiles that apply to these components; the default profile if a policy names none.
    pub fn profiles<'n>(&self, components: impl Iterator<Item = &'n str>) -> BTreeSet<&str> {
        let by = |name: &str| self.spread(name).0.and_then(|index| self.placements[index].profile.as_deref());
        components.map(|name| by(name).unwrap_or(DEFAULT)).collect()
    }

    /// Cluster names that the policies of this group ask for by name.
    pub fn named(&self, group: &Group<'_>) -> BTreeSet<&str> {
        let topologies = self.topologies.iter().flat_map(|topology| &topology.clusters);
        let by_policy = self.of(group).into_iter().flat_map(|policy| &policy.target.clusters);
        topologies.chain(by_policy).map(String::as_str).collect()
    }

    /// Whether an Application may have no target at all.
    pub fn allows_empty(&self) -> bool {
        self.topologies.iter().any(|topology| topology.allow_empty)
    }

    /// Whether nothing new is to be placed unless all of the Application is.
    pub fn all_or_nothing(&self) -> bool {
        self.placements.iter().any(|policy| policy.all_or_nothing)
    }
}

/// Whether some component of an Application has to leave a cluster for a taint that its policy does not tolerate.
pub fn is_evicted(
    spec: &ApplicationSpec,
    profiles: &Profiles,
    (uid, cluster): (&Uid, &Candidate),
    now: Timestamp,
) -> bool {
    let Some(policies) = Policies::read(&spec.policies).ok().filter(|_| cluster.is_to_be_left()) else { return false };
    spec.components.iter().any(|component| {
        let policy = policies.spread(&component.name).0.map(|index| &policies.placements[index]);
        let tolerations = policy.map(|policy| policy.tolerations.as_slice()).unwrap_or_default();
        let verdict = Taints { tolerations }.judge(&View { uid, cluster, now });
        profiles.apply_taints(policy.and_then(|policy| policy.profile.as_deref()))
            && matches!(verdict.eligibility, Eligibility::Ineligible(_))
    })
}

fn properties<T: DeserializeOwned>(properties: &Value) -> Result<T, serde_json::Error> {
    match properties {
        Value::Null => T::deserialize(&Value::Object(Default::default())),
        properties => T::deserialize(properties),
    }
}

/// [`Policies::mode`] of a single component. For several, the policies are read once.
pub fn mode_of(policies: &[Policy], component: &str) -> &'static str {
    Policies::read(policies).unwrap_or_default().mode(component)
}

/// Names of the profiles by which components are placed under these policies.
pub fn profiles_of<'n>(policies: &[Policy], components: impl Iterator<Item = &'n str>) -> BTreeSet<String> {
    let policies = Policies::read(policies).unwrap_or_default();
    policies.profiles(components).into_iter().map(str::to_owned).collect()
}
