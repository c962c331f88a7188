//! Outages: one Application of each kind in a quiet federation, and one long fault, from one seed.
//!
//! Owns: what failover promises, written down independently of the hub: what moves and when, that nothing else does, that the
//! lost cluster is not touched, and that all is as before afterwards. The rules of [`super::check`] hold throughout.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    check::INTENT_MS,
    member::Config,
    story::deployment,
    world::{At, Settings, World},
};
use crate::{
    kinds::CLUSTER,
    model::{
        Cluster, Uid,
        cluster::{FAILED_OVER, REGION_LABEL},
        condition::Truth,
    },
};

mod limits;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const DAY: u64 = 24 * 60 * MINUTE;
/// Names and regions. Each cluster has 4 CPU.
const CLUSTERS: [(&str, &str); 5] = [("eu", "eu"), ("eu-2", "eu"), ("us", "us"), ("ap", "ap"), ("sa", "sa")];
/// Every fault concerns this cluster, and every Application runs in it.
const LOST: At = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Partition,
    /// Both replicas of the agent die without a goodbye.
    AgentLost,
    ApiServerAway,
    /// No cluster is heard, and one is heard again a minute after the others.
    HubCutOff,
    /// Three of five clusters are cut off.
    MostCutOff,
    RegionCutOff,
    /// A second cluster is cut off a minute after the first has failed over.
    InTurn,
    /// The agent stands still with open connections, and continues later.
    AgentPaused,
}

impl Fault {
    const ALL: [Self; 8] = [
        Self::Partition,
        Self::AgentLost,
        Self::ApiServerAway,
        Self::HubCutOff,
        Self::MostCutOff,
        Self::RegionCutOff,
        Self::InTurn,
        Self::AgentPaused,
    ];

    fn fails_over(self) -> bool {
        matches!(self, Self::Partition | Self::AgentLost | Self::InTurn | Self::AgentPaused)
    }
}

/// What a failover does to an Application, in milliseconds after the loss.
#[derive(Debug, Clone, Copy)]
enum Promise {
    Stays,
    /// All its replicas run in other clusters from then on.
    Moves(u64),
    /// It may be preempted from then on.
    Yields(u64),
}

struct Tenant {
    name: &'static str,
    promise: Promise,
    /// Replicas by cluster before the fault.
    home: BTreeMap<Uid, u32>,
}

struct Outage {
    world: World,
    fault: Fault,
    tenants: Vec<Tenant>,
    /// Replicas of the hub crash, pause and have their clocks changed during the failover and during the return.
    is_turbulent: bool,
    begun_ms: u64,
}

/// Tells the story of a seed. The error is the first promise or rule that is broken.
fn tell(seed: u64) -> Result<(), String> {
    let (round, fault) = (seed / Fault::ALL.len() as u64, Fault::ALL[seed as usize % Fault::ALL.len()]);
    let is_turbulent = round % 2 == 1;
    let world = World::new(Settings { replicas: if is_turbulent { 3 } else { 1 }, ..Settings::quiet(seed) });
    let mut outage = Outage { world, fault, tenants: Vec::new(), is_turbulent, begun_ms: 0 };
    let lasts_ms = match (round, fault) {
        (0 | 1, Fault::Partition) => 13 * MINUTE,
        (0 | 1, _) => 2 * MINUTE,
        _ => outage.world.chance.between(10 * SECOND, 14 * MINUTE),
    };
    outage.run(lasts_ms).map_err(|why| format!("seed {seed}, {} s after {fault:?}: {why}", outage.age_ms() / SECOND))
}

impl Outage {
    fn run(&mut self, lasts_ms: u64) -> Result<(), String> {
        self.populate()?;
        // From then on no request of a user explains what happens.
        self.world.run_for(INTENT_MS + 5 * SECOND);
        let written = |world: &World| {
            let counts = world.sites()[LOST].member.counts();
            (counts.changes, counts.deletes)
        };
        let before = written(&self.world);
        self.fail(lasts_ms)?;
        self.heal()?;
        if written(&self.world) != before {
            return Err("objects of the lost cluster were changed or deleted".into());
        }
        self.world.check_at_rest();
        self.check_rules()
    }

    fn populate(&mut self) -> Result<(), String> {
        let policy = |type_: &str, properties: Value| json!({"name": type_, "type": type_, "properties": properties});
        let divided = || policy("placement", json!({"mode": "Divided"}));
        let important = policy("placement", json!({"mode": "Divided", "priorityClassName": "high"}));
        let failover = |properties| policy("failover", properties);
        self.world.put_priority_class("high", 100);
        self.join(&CLUSTERS[..=LOST]);
        self.add("single", Promise::Moves(5 * MINUTE), web(2, 1), &[])?;
        self.add("database", Promise::Stays, workload("apps/v1", "StatefulSet"), &[])?;
        self.add("daemon", Promise::Stays, workload("apps/v1", "DaemonSet"), &[])?;
        self.add("job", Promise::Stays, workload("batch/v1", "Job"), &[])?;
        self.join(&CLUSTERS[LOST + 1..]);
        self.add("total", Promise::Moves(30 * SECOND), web(10, 1), &[divided()])?;
        self.add("patient", Promise::Moves(3 * MINUTE), web(5, 1), &[divided(), failover(json!({"after": "3m"}))])?;
        self.add("never", Promise::Stays, web(5, 1), &[divided(), failover(json!({"mode": "Never"}))])?;
        self.add("copies", Promise::Stays, web(1, 1), &[policy("placement", json!({"mode": "Duplicated"}))])?;
        self.add("named", Promise::Stays, web(1, 1), &[policy("topology", json!({"clusters": ["eu"]}))])?;
        // After these two, no cluster has room for another replica of either.
        self.add("large", Promise::Moves(10 * MINUTE), web(5, 1300), &[important])?;
        self.add("filler", Promise::Yields(10 * MINUTE), web(10, 1300), &[divided()])
    }

    fn join(&mut self, clusters: &[(&str, &str)]) {
        for (name, region) in clusters {
            self.world.join(name, Config::uniform(name, region, 1, 4000, 16 << 30), &[(REGION_LABEL, region)]);
        }
        self.world.run_for(5 * SECOND);
    }

    fn add(
        &mut self,
        name: &'static str,
        promise: Promise,
        mut component: Value,
        policies: &[Value],
    ) -> Result<(), String> {
        component["name"] = name.into();
        self.world.put_application(&json!({
            "apiVersion": "core.oam.dev/v1beta1", "kind": "Application",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"components": [component], "policies": policies},
        }))?;
        self.world.run_for(3 * SECOND);
        let home = self.world.check.placement(name);
        if !home.contains_key(&self.world.sites()[LOST].cluster) {
            return Err(format!("{name} does not run in the cluster that is to be lost"));
        }
        self.tenants.push(Tenant { name, promise, home });
        Ok(())
    }

    fn fail(&mut self, lasts_ms: u64) -> Result<(), String> {
        self.begun_ms = self.world.now_ms();
        match self.fault {
            Fault::Partition | Fault::InTurn => {
                let both_ways = self.world.chance.happens(500);
                self.world.set_cut(LOST, true, both_ways);
            }
            Fault::AgentLost => self.world.crash_agent(LOST, true),
            Fault::AgentPaused => self.world.pause_agent(LOST),
            Fault::ApiServerAway => self.world.set_unreachable(LOST, true),
            Fault::HubCutOff => self.set_cut(0..CLUSTERS.len(), true),
            Fault::MostCutOff => self.set_cut([LOST, 2, 3], true),
            Fault::RegionCutOff => self.set_cut([LOST, 1], true),
        }
        self.disturb()?;
        if self.fault == Fault::InTurn {
            self.pass(self.delay_ms() + 90 * SECOND, Self::check_replaced)?;
            self.set_cut([2], true);
            return self.pass(lasts_ms.min(2 * MINUTE), |_| Ok(()));
        }
        self.pass(lasts_ms, Self::check_replaced)
    }

    fn heal(&mut self) -> Result<(), String> {
        self.set_cut(LOST + 1..CLUSTERS.len(), false);
        if self.fault == Fault::HubCutOff {
            self.pass(90 * SECOND, |_| Ok(()))?;
        }
        self.set_cut([LOST], false);
        self.world.set_unreachable(LOST, false);
        self.world.start_agent(LOST);
        self.world.resume_agent(LOST);
        let (healed_ms, stand_ins) = (self.world.now_ms(), self.placed_elsewhere("total"));
        let stay_ms = healed_ms + 10 * MINUTE - self.lead_ms();
        let stay = |outage: &Self| match outage.placed_elsewhere("total") < stand_ins && outage.world.now_ms() < stay_ms
        {
            true => Err("stand-ins ended before their cluster was healthy for ten minutes".to_owned()),
            false => Ok(()),
        };
        self.pass(MINUTE, stay)?;
        self.disturb()?;
        while let Some(Tenant { name, .. }) = self.tenants.iter().find(|tenant| self.has_moved(tenant)) {
            if self.world.now_ms() > healed_ms + 15 * MINUTE + self.delay_ms() {
                return Err(format!("{name} has not come home"));
            }
            self.pass(10 * SECOND, stay)?;
        }
        self.pass(MINUTE, stay)
    }

    fn set_cut(&mut self, sites: impl IntoIterator<Item = At>, is_cut: bool) {
        sites.into_iter().for_each(|at| self.world.set_cut(at, is_cut, is_cut));
    }

    /// Sets the wall clock of each agent by up to a day, and lets the replicas of the hub fail for some seconds.
    fn disturb(&mut self) -> Result<(), String> {
        for at in 0..CLUSTERS.len() {
            let step_ms = self.world.chance.between(0, 2 * DAY) as i64 - DAY as i64;
            self.world.step_clock(at, step_ms);
        }
        if self.is_turbulent {
            let calm_ms = self.world.chance.between(0, 40 * SECOND);
            self.pass(calm_ms, |_| Ok(()))?;
            self.world.foul();
            self.pass(4 * SECOND, |_| Ok(()))?;
            self.world.heal_replicas();
        }
        Ok(())
    }

    /// Lets time pass, with all checks and `check` after each second.
    fn pass(&mut self, ms: u64, check: impl Fn(&Self) -> Result<(), String>) -> Result<(), String> {
        (0..ms.div_ceil(SECOND)).try_for_each(|_| {
            self.world.run_for(SECOND);
            self.check_rules()?;
            self.check_unmoved()?;
            check(self)
        })?;
        self.check_brake()
    }

    fn age_ms(&self) -> u64 {
        self.world.now_ms() - self.begun_ms
    }

    /// How early the hub may act: it counts from the last heartbeat, and its clock may have jumped.
    fn lead_ms(&self) -> u64 {
        if self.is_turbulent { 20 * SECOND } else { 3 * SECOND }
    }

    /// How late replicas may be ready: a new leader waits 90 seconds for a cluster that it has never heard.
    fn delay_ms(&self) -> u64 {
        if self.is_turbulent { 150 * SECOND } else { 10 * SECOND }
    }

    fn has_moved(&self, tenant: &Tenant) -> bool {
        self.world.check.placement(tenant.name) != tenant.home
    }

    fn placed_elsewhere(&self, name: &str) -> u32 {
        let mut placed = self.world.check.placement(name);
        placed.remove(&self.world.sites()[LOST].cluster);
        placed.values().sum()
    }

    fn check_rules(&self) -> Result<(), String> {
        self.world.check.violations.first().map_or(Ok(()), |violation| Err(violation.to_string()))
    }

    /// Nothing moves that may not, or not yet.
    fn check_unmoved(&self) -> Result<(), String> {
        let may_move = |tenant: &Tenant| match tenant.promise {
            Promise::Stays => false,
            Promise::Moves(ms) | Promise::Yields(ms) => self.fault.fails_over() && self.age_ms() + self.lead_ms() >= ms,
        };
        let moved = self.tenants.iter().find(|tenant| !may_move(tenant) && self.has_moved(tenant));
        moved.map_or(Ok(()), |tenant| Err(format!("{} has moved", tenant.name)))
    }

    /// Everything that is due is ready in the other members, and no replica more.
    fn check_replaced(&self) -> Result<(), String> {
        let is_due = |tenant: &&Tenant| matches!(tenant.promise, Promise::Moves(ms) if self.fault.fails_over() && self.age_ms() >= ms + self.delay_ms());
        for Tenant { name, home, .. } in self.tenants.iter().filter(is_due) {
            let found = self.world.sites()[LOST + 1..].iter().filter_map(|site| site.member.get(&deployment(name)));
            let ready: u64 = found.filter_map(|found| found["status"]["readyReplicas"].as_u64()).sum();
            let wanted = u64::from(home.values().sum::<u32>());
            if ready != wanted {
                return Err(format!("{name} has {ready} of {wanted} replicas ready in other clusters"));
            }
        }
        Ok(())
    }

    /// Rule 4: no other cluster has failed over.
    fn check_brake(&self) -> Result<(), String> {
        for (name, _) in CLUSTERS[..self.world.sites().len()].iter().skip(usize::from(self.fault.fails_over())) {
            let stored = self.world.object(&CLUSTER, "", name).unwrap_or_default();
            let cluster: Cluster = serde_json::from_value(stored).map_err(|error| error.to_string())?;
            if cluster.status.conditions.get(FAILED_OVER).is_some_and(|told| told.status == Truth::True) {
                return Err(format!("{name} has failed over without a user"));
            }
        }
        Ok(())
    }
}

fn web(replicas: u32, cpu_milli: u32) -> Value {
    json!({
        "type": "webservice", "properties": {"image": "shop/web:1", "cpu": format!("{cpu_milli}m")},
        "traits": [{"type": "scaler", "properties": {"replicas": replicas}}],
    })
}

fn workload(api_version: &str, kind: &str) -> Value {
    let name = kind.to_lowercase();
    let pod = json!({"containers": [{"name": "main", "image": "shop/main:1"}]});
    let mut spec = json!({"template": {"metadata": {"labels": {"app": name}}, "spec": pod}});
    match kind {
        "Job" => spec["template"]["spec"]["restartPolicy"] = json!("Never"),
        _ => spec["selector"] = json!({"matchLabels": {"app": name}}),
    }
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    json!({"type": "k8s-objects", "properties": {"objects": [object]}})
}

mod tests {
    use std::ops::Range;

    use super::*;
    use crate::{
        flow::planted::{Bug, plant},
        sim::story::number,
    };

    /// Each fault once, and a partition with a turbulent hub.
    const SEEDS: u64 = Fault::ALL.len() as u64 + 1;
    /// An outage costs as much as so many stories of replicas alone.
    const COST: u64 = 500;

    fn assert_kept(seeds: Range<u64>) {
        let broken: Vec<String> = seeds.filter_map(|seed| tell(seed).err()).collect();
        let replay = "HANSE_SEED=… cargo test --lib sim::outage::tests::rule_04";
        assert!(broken.is_empty(), "{}\nreplay: {replay}", broken.join("\n"));
    }

    #[test]
    fn rule_04_an_outage_moves_what_may_move_and_nothing_else() {
        assert_kept(number("HANSE_SEED").map_or(0..SEEDS, |seed| seed..seed + 1));
    }

    #[test]
    #[ignore = "takes as long as it is told to: make sim"]
    fn long() {
        assert_kept(SEEDS..SEEDS + number("SEEDS").unwrap_or(100_000) / COST);
    }

    #[test]
    fn every_planted_bug_of_failover_is_found() {
        let bugs = [
            (Bug::LostEvicted, Fault::Partition, "has not been heard"),
            (Bug::NothingReplaced, Fault::Partition, "total has 8 of 10"),
            (Bug::NeverIgnored, Fault::Partition, "never has moved"),
            (Bug::SingleMovesEarly, Fault::Partition, "single has moved"),
            (Bug::DataMoves, Fault::Partition, "database has moved"),
            (Bug::DaemonSetMoves, Fault::Partition, "daemon has moved"),
            (Bug::PreemptsEarly, Fault::Partition, "has moved"),
            (Bug::ReturnsEarly, Fault::AgentLost, "stand-ins ended before"),
            (Bug::StandInsStay, Fault::AgentLost, "has not come home"),
            (Bug::DegradedIsLost, Fault::ApiServerAway, "total has moved"),
            (Bug::BrakeEndsEarly, Fault::HubCutOff, "total has moved"),
            (Bug::BrakeIgnoresMost, Fault::MostCutOff, "total has moved"),
            (Bug::BrakeIgnoresRegion, Fault::RegionCutOff, "total has moved"),
            (Bug::BrakeIgnoresPause, Fault::InTurn, "us has failed over"),
        ];
        let missed = bugs.into_iter().filter_map(|(bug, fault, expected)| {
            let _planted = plant(bug);
            let told = tell(fault as u64);
            (!told.as_ref().is_err_and(|why| why.contains(expected))).then(|| format!("{bug:?}: {told:?}"))
        });
        let missed: Vec<String> = missed.collect();
        assert!(missed.is_empty(), "{missed:#?}");
    }
}
