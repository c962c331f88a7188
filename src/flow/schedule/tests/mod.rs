//! Decisions of the solver: fleets and problems in few words, and tests by subject.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{
    capacity::Room,
    eligibility::{Candidate, Neighbour, Profile, policies::profiles_of, rules},
    model::{
        Demand, Resources, Sketch,
        cluster::{ClusterTaint, TaintEffect},
        object::ObjectName,
        placement::{Row, Why},
        quantity::{CPU, PODS},
        revision::ReplicasAt,
        sketch::Shape,
    },
    whatif::{Change, Hint, Record, hints::hints},
};

mod bind;
mod companions;
mod drill;
mod edits;
mod exact;
mod following;
mod found;
mod hints;
mod leaving;
mod lost;
mod neighbours;
mod odd;
mod policies;
mod preempting;
mod profiles;
mod selection;
mod spreading;
mod together;
mod totals;

const STEP: i64 = 100;

fn component(name: &str, replicas: u32) -> RenderedComponent {
    RenderedComponent {
        name: name.into(),
        type_: "webservice".into(),
        manifests: Vec::new(),
        demand: Some(Demand { requests: Resources::of([(CPU, STEP)]), ..Demand::default() }),
        replicas: Some(ReplicasAt { manifest: 0, pointer: "/spec/replicas".into(), count: replicas }),
        ..RenderedComponent::default()
    }
}

fn policy(type_: &str, properties: serde_json::Value) -> Policy {
    Policy { name: type_.into(), type_: type_.into(), properties }
}

fn divided() -> Vec<Policy> {
    vec![policy("placement", json!({"mode": "Divided"}))]
}

fn cluster(name: &str, room: u32) -> Candidate {
    let free = Resources::of([(CPU, i64::from(room) * STEP), (PODS, 10_000)]);
    let sketch = Sketch { shapes: vec![Shape { count: 1, free, ..Shape::default() }], ..Sketch::default() };
    Candidate { name: name.into(), accepted: true, room: Some(Room::of(&sketch)), ..Candidate::default() }
}

/// Uids that order the other way round than names do, so that an order by uid cannot pass for one by name.
fn uid_of(name: &str) -> Uid {
    Uid::from(name.chars().map(|c| char::from(b'a' + (b'z' - c as u8 % 26) % 26)).collect::<String>())
}

fn fleet(clusters: &[(&str, u32)]) -> BTreeMap<Uid, Candidate> {
    clusters.iter().map(|&(name, room)| (uid_of(name), cluster(name, room))).collect()
}

struct Case {
    policies: Vec<Policy>,
    components: Vec<RenderedComponent>,
    fleet: BTreeMap<Uid, Candidate>,
    previous: Option<Placement>,
    found: BTreeMap<Uid, BTreeMap<String, Share>>,
    reports: BTreeMap<Uid, Arc<Report>>,
    held: BTreeSet<Uid>,
    neighbours: Neighbours,
    profiles: Profiles,
    /// Of earlier answers, by number: policies and components. The last one is of the previous answer.
    revisions: Vec<(Vec<Policy>, Vec<RenderedComponent>)>,
    running: Running,
    rebalance: Rebalance,
    lost: BTreeMap<Uid, Loss>,
    evictions: Evictions,
    confirmed: u32,
    now: Timestamp,
    /// The same fleet, kept from one decision to the next.
    kept: RefCell<Fleet>,
}

impl Case {
    fn new(policies: Vec<Policy>, replicas: u32, clusters: &[(&str, u32)]) -> Self {
        let components = vec![component("web", replicas)];
        Self {
            policies,
            components,
            fleet: fleet(clusters),
            previous: None,
            found: BTreeMap::new(),
            reports: BTreeMap::new(),
            held: BTreeSet::new(),
            neighbours: Neighbours::default(),
            profiles: Profiles::default(),
            revisions: Vec::new(),
            running: Running::default(),
            rebalance: Rebalance::No,
            lost: BTreeMap::new(),
            evictions: Evictions::new(),
            confirmed: 0,
            now: Timestamp::from_seconds(1_000_000),
            kept: RefCell::default(),
        }
    }

    fn problem(&self) -> Problem {
        let is_other = |(policies, components): &&(Vec<Policy>, Vec<RenderedComponent>)| {
            (policies, components) != (&self.policies, &self.components)
        };
        let last = self.revisions.last().filter(is_other);
        Problem {
            overlap_seconds: 0,
            now: self.now,
            policies: self.policies.clone(),
            components: self.components.clone().into(),
            previous: self.previous.clone().map(Arc::new),
            found: self.found.clone(),
            reports: Arc::new(self.reports.clone()),
            running: self.running.clone(),
            last: last.map(|(policies, components)| Last {
                turns: None,
                policies: policies.clone(),
                components: components.clone().into(),
            }),
            held: self.held.clone(),
            neighbours: self.neighbours.clone(),
            profiles: self.profiles.clone(),
            rebalance: self.rebalance,
            lost: self.lost.clone(),
            evictions: self.evictions.clone(),
            confirmed: self.confirmed,
            ..Problem::default()
        }
    }

    /// Decides on a fleet made for it, on one kept up to date change by change, and from its record: one answer.
    fn solve(&self) -> Solution {
        let mut fleet = Fleet::of(self.fleet.clone());
        let solution = solve(&mut fleet, &self.problem());
        assert_eq!(solution.broken, None);
        let mut kept = self.kept.borrow_mut();
        let gone: Vec<Uid> =
            kept.iter().map(|(uid, _)| uid.clone()).filter(|uid| !self.fleet.contains_key(uid)).collect();
        gone.iter().for_each(|uid| assert!(kept.remove(uid)));
        for (uid, candidate) in &self.fleet {
            kept.upsert(uid, candidate.clone());
        }
        assert_eq!(solve(&mut kept, &self.problem()), solution, "a kept fleet gives the same answer");
        let record = serde_json::to_string(&Record::of(&fleet, self.problem())).expect("JSON");
        let record: Record = serde_json::from_str(&record).expect("a record");
        assert_eq!(record.replay(), solution, "a record replays");
        solution
    }

    /// Decides, and subtracts new replicas from the rooms, as reservations do.
    fn settle(&mut self) -> Solution {
        let solution = self.solve();
        self.carry_out(&solution);
        solution
    }

    fn carry_out(&mut self, solution: &Solution) {
        let edited = (self.policies.clone(), self.components.clone());
        if solution.unconfirmed.is_empty() && self.revisions.last() != Some(&edited) {
            self.revisions.push(edited);
        }
        let newest = (self.revisions.len() - 1).to_string();
        let mut next = placement(&self.fleet, solution);
        for row in &mut next.rows {
            let mut known = self.previous.iter().flat_map(|placement| &placement.rows);
            let old = known.find(|old| old.cluster == row.cluster);
            let kept = old.filter(|_| solution.kept.contains_key(&row.cluster));
            row.revision = kept.map_or(&newest, |old| &old.revision).clone();
            let Some(room) = self.fleet.get_mut(&row.cluster).and_then(|cluster| cluster.room.as_mut()) else {
                continue;
            };
            let of = |revision: &str, name: &String| {
                let (_, components) = &self.revisions[revision.parse::<usize>().expect("a number")];
                components.iter().find(|known| known.name == *name)?.demand.clone()
            };
            for (name, share) in &row.components {
                let count = |share: Option<&Share>| share.and_then(|share| share.replicas).unwrap_or(0);
                let (now, had) = (count(Some(share)), count(old.and_then(|old| old.components.get(name))));
                let Some(demand) = of(&row.revision, name) else { continue };
                match old.and_then(|old| of(&old.revision, name)) {
                    Some(before) if before != demand => {
                        room.give_back(&before, had);
                        room.take(&demand, now);
                    }
                    _ => {
                        room.give_back(&demand, had.saturating_sub(now));
                        room.take(&demand, now.saturating_sub(had));
                    }
                }
            }
        }
        let running = next.rows.iter().map(|row| row.revision.clone());
        let components = |name: String| {
            let (_, components) = &self.revisions[name.parse::<usize>().expect("a number")];
            (name, components.clone().into())
        };
        self.running.revisions = running.map(components).collect();
        self.previous = Some(next);
    }

    /// Each replica of `web` asks for so many steps from now on.
    fn resize(&mut self, steps: i64) {
        let demand = self.components[0].demand.as_mut().expect("a demand");
        demand.requests = Resources::of([(CPU, steps * STEP)]);
    }

    fn at(&mut self, name: &str) -> &mut Candidate {
        self.fleet.get_mut(&uid_of(name)).expect("a known cluster")
    }

    fn scale(&mut self, replicas: u32) {
        self.components[0].replicas.as_mut().expect("replicas").count = replicas;
    }
}

fn placement(fleet: &BTreeMap<Uid, Candidate>, solution: &Solution) -> Placement {
    let row = |(uid, components): (&Uid, &BTreeMap<String, Share>)| Row {
        cluster: uid.clone(),
        cluster_name: fleet[uid].name.clone(),
        generation: 1,
        components: components.clone(),
        ..Row::default()
    };
    Placement {
        application: ObjectName::new("default", "web"),
        application_uid: "app".into(),
        decision: 1,
        rows: solution.shares.iter().map(row).collect(),
        ..Placement::default()
    }
}

/// Replicas of `web` by cluster name.
fn counts(case: &Case, solution: &Solution) -> BTreeMap<String, u32> {
    let count = |shares: &BTreeMap<String, Share>| shares.get("web").and_then(|share| share.replicas);
    let named = |(uid, shares)| Some((case.fleet[uid].name.clone(), count(shares)?));
    solution.shares.iter().filter_map(named).collect()
}

#[track_caller]
fn expect(case: &Case, solution: &Solution, expected: &[(&str, u32)]) {
    let expected: BTreeMap<String, u32> = expected.iter().map(|&(name, count)| (name.to_owned(), count)).collect();
    assert_eq!(counts(case, solution), expected, "{solution:#?}");
}

fn refusals(solution: &Solution) -> Vec<String> {
    solution.refusals.iter().map(|refusal| format!("{}: {}", refusal.cluster_name, refusal.why)).collect()
}

/// Replicas that fit in each cluster.
fn clusters() -> impl Strategy<Value = Vec<u32>> {
    prop::collection::vec(0u32..60, 1..7)
}

const NAMES: [&str; 7] = ["ap", "br", "cn", "de", "eu", "fr", "gb"];

fn divided_case(rooms: &[u32], replicas: u32) -> Case {
    let named: Vec<_> = NAMES.into_iter().zip(rooms.iter().copied()).collect();
    Case::new(divided(), replicas, &named)
}

fn placement_with(properties: serde_json::Value) -> Vec<Policy> {
    let mut all = json!({"mode": "Divided"});
    for (name, value) in properties.as_object().expect("a map") {
        all[name] = value.clone();
    }
    vec![policy("placement", all)]
}

fn taint(key: &str, effect: TaintEffect, seconds: i64) -> ClusterTaint {
    let time_added = Some(Timestamp::from_seconds(seconds));
    ClusterTaint { key: key.into(), value: String::new(), effect, time_added }
}

#[track_caller]
fn settles(case: &mut Case, expected: &[(&str, u32)]) {
    let solution = case.settle();
    expect(case, &solution, expected);
}

fn why(solution: &Solution, cluster: &str) -> String {
    let told = solution.refusals.iter().find(|refusal| refusal.cluster_name == cluster);
    told.map(|refusal| refusal.why.to_string()).unwrap_or_default()
}

fn regions(case: &mut Case, regions: &[(&str, &str)]) {
    for (name, region) in regions {
        case.at(name).labels.insert(crate::model::cluster::REGION_LABEL.into(), (*region).into());
    }
}
