//! Random stories: a fleet, people who change their minds, and everything that can fail, from one seed.
//!
//! A story has these parts: people and faults at once; everything healed; faults alone, in which nothing is removed
//! from a cluster that has not been heard since; everything healed again; in some stories, a cluster that is lost for
//! minutes and comes back; after that nothing may be written any more.

use serde_json::{Value, json};

use super::{
    member::Config,
    mistakes,
    mutant::Mutant,
    world::{At, Settings, World},
};
use crate::{
    flow::planted::plant,
    kinds::{self, application::REBALANCE_ANNOTATION},
    model::{GroupVersionKind, NodeFacts, ObjectName, ObjectRef, cluster::REGION_LABEL, rollout::RolloutType},
};

const NAMES: [&str; 5] = ["eu", "us", "ap", "sa", "af"];
const APPLICATIONS: [&str; 12] =
    ["shop", "blog", "mail", "wiki", "bank", "chat", "docs", "feed", "game", "jobs", "maps", "news"];
/// Application, its class, and that one's value.
const CLASSES: [(&str, &str, i32); 2] = [("shop", "high", 100), ("wiki", "low", -100)];

pub struct Story {
    world: World,
    /// Only Divided Applications and lasting nodes: then what is decided must always fit.
    strict: bool,
    /// So many of [`APPLICATIONS`].
    applications: usize,
    /// One Application is more important than others, one less.
    ranked: bool,
    /// Numbers members' new nodes.
    nodes: u64,
    /// A cluster is lost for a long time.
    loses: bool,
    edits: RolloutType,
}

/// Tells the story of a seed to its end, or to the first broken rule.
pub fn tell(seed: u64, verbose: bool) -> World {
    tell_with(seed, RolloutType::Progressive, None, verbose)
}

fn tell_with(seed: u64, edits: RolloutType, mutant: Option<Mutant>, verbose: bool) -> World {
    let mishaps = if seed.is_multiple_of(3) { 0 } else { 15 };
    let replicas = if seed.is_multiple_of(4) { 1 } else { 3 };
    let _planted = mutant.and_then(Mutant::decision).map(plant);
    let mut world = World::new(Settings { seed, replicas, mishaps, mutant, verbose });
    world.check.divided_only = seed.is_multiple_of(2);
    let ranked = seed % 3 == 1;
    let applications = if seed.is_multiple_of(5) { APPLICATIONS.len() } else { 4 };
    // No planted bug needs it to be found.
    let loses = edits == RolloutType::Progressive && (seed % 4 == 2 || seed % 8 == 1);
    let mut story = Story { strict: world.check.divided_only, applications, ranked, world, nodes: 0, loses, edits };
    story.begin();
    // By chance alone, one story in a hundred has an Application that meets an object of another owner.
    if seed % 100 >= 95 {
        APPLICATIONS.iter().for_each(|name| story.settle_first(0, name));
    }
    let parts: [fn(&mut Story); 7] = [
        Story::everything,
        Story::heal_and_wait,
        Story::mistakes,
        Story::faults,
        Story::heal_and_wait,
        Story::loss,
        Story::end,
    ];
    for part in parts {
        if story.world.check.violations.is_empty() {
            part(&mut story);
        }
    }
    story.world
}

impl Story {
    fn begin(&mut self) {
        let count = self.world.chance.between(2, 4) as usize;
        for name in &NAMES[..count] {
            self.join(name);
        }
        if self.ranked {
            CLASSES.iter().for_each(|(_, class, value)| self.world.put_priority_class(class, *value));
        }
        if self.edits == RolloutType::Progressive {
            self.world.put_fleet_policy(&json!({"rollout": {"soak": "2s", "failAfter": "5s"}}));
        }
        self.pass(5_000);
    }

    fn everything(&mut self) {
        self.world.foul();
        for _ in 0..self.world.chance.between(8, 18) {
            if self.world.chance.happens(650) {
                self.person();
            } else {
                self.fault();
            }
            // Often the next comes before the last has been carried out.
            let pause_max = if self.world.chance.happens(400) { 250 } else { 4_000 };
            let pause = self.world.chance.between(10, pause_max);
            self.pass(pause);
        }
    }

    /// Only in stories of many Applications, which fill the clusters.
    fn mistakes(&mut self) {
        if self.applications == APPLICATIONS.len() {
            mistakes::drain(&mut self.world);
            mistakes::mislabel(&mut self.world);
        }
    }

    fn faults(&mut self) {
        self.world.foul();
        for _ in 0..8 {
            self.fault();
            let pause = self.world.chance.between(100, 20_000);
            self.pass(pause);
        }
    }

    fn heal_and_wait(&mut self) {
        self.world.settings.mishaps = 0;
        self.world.heal_replicas();
        for at in 0..self.world.sites().len() {
            self.world.set_cut(at, false, false);
            self.world.set_unreachable(at, false);
            self.world.start_agent(at);
        }
        self.pass(150_000);
    }

    /// A cluster is cut off, and back for longer than its stand-ins last.
    fn loss(&mut self) {
        if !self.loses {
            return;
        }
        let at = self.some_site();
        self.world.set_cut(at, true, true);
        let lost_ms = self.world.chance.between(20_000, 700_000);
        self.pass(lost_ms);
        self.world.set_cut(at, false, false);
        self.pass(720_000);
    }

    fn end(&mut self) {
        self.world.check_at_rest();
        self.world.check_silence(90_000);
    }

    /// Lets time pass in small pieces, with a look at the whole state after each.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(500) {
            self.world.run_for(ms.min(500));
            if !self.world.check.violations.is_empty() {
                return;
            }
            if self.strict {
                self.world.check_room();
            }
        }
    }

    fn join(&mut self, name: &str) {
        let nodes = self.world.chance.between(1, 4) as usize;
        let cpu = 1000 * self.world.chance.between(2, 6) as i64;
        let config = Config::uniform(name, name, nodes, cpu, 16 << 30);
        self.world.join(name, config, &[(REGION_LABEL, name)]);
    }

    fn some_site(&mut self) -> At {
        self.world.chance.between(0, self.world.sites().len() as u64 - 1) as At
    }

    fn person(&mut self) {
        let name = *self.world.chance.pick(&APPLICATIONS[..self.applications]).unwrap_or(&"shop");
        let at = self.some_site();
        let cluster = self.world.sites()[at].name.clone();
        match self.world.chance.between(0, 99) {
            0..32 => self.put(name, 12),
            // Everybody wants much, at once.
            32..39 => APPLICATIONS[..self.applications].iter().for_each(|name| self.put(name, 40)),
            39..51 => drop(self.world.delete_object(&kinds::APPLICATION, "default", name)),
            51..58 => {
                let cordon = self.world.chance.happens(500);
                self.world.edit_object(&kinds::CLUSTER, "", &cluster, |object| {
                    object["spec"]["unschedulable"] = cordon.into();
                });
            }
            58..66 => {
                let drain = self.world.chance.happens(600);
                self.world.edit_object(&kinds::CLUSTER, "", &cluster, |object| object["spec"]["drain"] = drain.into());
            }
            66..71 => {
                let request = self.world.now_ms().to_string();
                self.world.edit_object(&kinds::APPLICATION, "default", name, |object| {
                    object["metadata"]["annotations"][REBALANCE_ANNOTATION] = json!(request);
                });
            }
            71..78 => self.drift(at, name),
            78..84 => self.settle_first(at, name),
            84..89 if !self.strict => self.change_nodes(at),
            89..92 => self.depart(at, &cluster),
            92..96 if self.world.sites().len() < NAMES.len() => {
                let name = NAMES[self.world.sites().len()];
                self.join(name);
            }
            _ => {}
        }
    }

    fn put(&mut self, name: &str, replicas_max: u64) {
        let application = self.application(name, replicas_max);
        if let Err(why) = self.world.put_application(&application) {
            let now_ms = self.world.now_ms();
            self.world.check.violate(now_ms, 12, format!("the story's own Application is refused: {why}"));
        }
    }

    fn fault(&mut self) {
        let at = self.some_site();
        match self.world.chance.between(0, 10) {
            0..2 => self.world.set_cut(at, true, true),
            2 => self.world.set_cut(at, true, false),
            3 => self.world.set_cut(at, false, true),
            4 => self.world.set_cut(at, false, false),
            5 => {
                let power_cut = self.world.chance.happens(300);
                self.world.crash_hub(power_cut);
            }
            6 => self.world.start_hub(),
            7 => {
                let power_cut = self.world.chance.happens(300);
                self.world.crash_agent(at, power_cut);
            }
            8 => self.world.start_agent(at),
            9 => {
                let replica = self.world.chance.between(1, 3);
                let (up, down) = (self.world.chance.happens(500), self.world.chance.happens(500));
                self.world.set_cut_from(at, replica, up, down);
            }
            _ => {
                let unreachable = self.world.chance.happens(500);
                self.world.set_unreachable(at, unreachable);
            }
        }
    }

    /// Somebody works in the member itself: edits or deletes what is ours.
    fn drift(&mut self, at: At, name: &str) {
        let object = deployment(&format!("{name}-web"));
        let delete = self.world.chance.happens(500);
        self.world.in_member(at, |member, now| {
            if delete {
                member.remove(now, &object);
            } else {
                member.edit(now, &object, "kubectl", |object| {
                    object["spec"]["replicas"] = json!(0);
                    object["metadata"]["annotations"]["example.com/team"] = json!("theirs");
                });
            }
        });
    }

    /// Somebody else's object has the name that an Application may come to use.
    fn settle_first(&mut self, at: At, name: &str) {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("{name}-settings"), "namespace": "default"}, "data": {"whose": "theirs"},
        });
        let reference = ObjectRef::of(&object);
        self.world.in_member(at, |member, now| {
            if reference.is_some_and(|reference| member.uid(&reference).is_none()) {
                drop(member.apply_as(now, "kubectl", &object));
            }
        });
    }

    fn change_nodes(&mut self, at: At) {
        self.nodes += 1;
        let name = format!("extra-{}", self.nodes);
        let remove = self.world.chance.happens(400);
        self.world.in_member(at, |member, now| {
            let first = member.nodes().next().cloned();
            match first {
                Some(first) if remove => member.remove_node(now, &first.name),
                Some(first) => member.put_node(now, NodeFacts { name, ..first }),
                None => {}
            }
        });
    }

    /// The Cluster is deleted on the hub; one that was deleted joins again.
    fn depart(&mut self, at: At, cluster: &str) {
        if self.world.object(&kinds::CLUSTER, "", cluster).is_none() {
            self.world.join_again(at, &[(REGION_LABEL, cluster)]);
            return;
        }
        let policy = if self.world.chance.happens(500) { "Remove" } else { "Orphan" };
        self.world.edit_object(&kinds::CLUSTER, "", cluster, |object| {
            object["spec"]["deletionPolicy"] = policy.into();
        });
        self.world.delete_object(&kinds::CLUSTER, "", cluster);
    }

    fn application(&mut self, name: &str, replicas_max: u64) -> Value {
        // Nobody knows what a total comes to in every cluster while they come and go: one that is divided stays so.
        let old = self.world.object(&kinds::APPLICATION, "default", name);
        let was_divided = old.is_some_and(|old| old["spec"]["policies"][0]["type"] == "placement");
        let chance = &mut self.world.chance;
        let component = |suffix: &str, cpu: u64, version: u64, replicas: u64| {
            json!({
                "name": format!("{name}-{suffix}"), "type": "webservice",
                "properties": {"image": format!("shop/{suffix}:{version}"), "cpu": format!("{cpu}m"), "memory": "64Mi"},
                "traits": [{"type": "scaler", "properties": {"replicas": replicas}}],
            })
        };
        let (cpu, version, replicas) =
            (100 * chance.between(1, 10), chance.between(1, 3), chance.between(0, replicas_max));
        // Sometimes it has another name, without a draw of its own: the seeds of the mutants stay good.
        let web = if cpu == 700 { "site" } else { "web" };
        let mut components = vec![component(web, cpu, version, replicas)];
        let mut total = replicas;
        if chance.happens(400) {
            let replicas = chance.between(1, 4);
            components.push(component("worker", 200, 1, replicas));
            total += replicas;
        }
        if chance.happens(300) {
            let settings = json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": format!("{name}-settings")}, "data": {"version": version.to_string()}});
            components.push(json!({"name": format!("{name}-settings"), "type": "k8s-objects",
                "properties": {"objects": [settings]}}));
        }
        let named = |chance: &mut super::chance::Chance| {
            let count = chance.between(1, 3) as usize;
            json!({"clusters": NAMES.iter().take(count).collect::<Vec<_>>()})
        };
        let mut policies = Vec::new();
        if self.strict || chance.happens(600) || was_divided {
            let mut properties = json!({"mode": "Divided", "total": total});
            if chance.happens(300) {
                properties["clusterSelector"] = json!({"matchExpressions": [
                    {"key": REGION_LABEL, "operator": "NotIn", "values": [NAMES[chance.between(0, 3) as usize]]}]});
            }
            if let Some((_, class, _)) = CLASSES.iter().find(|(known, ..)| self.ranked && *known == name) {
                properties["priorityClassName"] = json!(class);
            }
            policies.push(json!({"name": "spread", "type": "placement", "properties": properties}));
        } else if chance.happens(600) {
            policies.push(json!({"name": "where", "type": "topology", "properties": named(chance)}));
        }
        policies.push(json!({"name": "edits", "type": "rollout", "properties": {"type": self.edits}}));
        json!({
            "apiVersion": "core.oam.dev/v1beta1", "kind": "Application",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"components": components, "policies": policies},
        })
    }
}

/// The value of an environment variable.
pub fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

pub fn deployment(name: &str) -> ObjectRef {
    ObjectRef { gvk: GroupVersionKind::new("apps", "v1", "Deployment"), name: ObjectName::new("default", name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Instant,
    };

    /// Seeds of every ordinary test run; more with `HANSE_SEEDS`.
    const SEEDS: u64 = 24;
    const SHARDS: u64 = 2;
    /// A story of a federation costs as much as so many of replicas alone.
    const COST: u64 = 100;

    fn complain(seed: u64, world: &World) -> String {
        let violations = world.check.violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n  ");
        format!(
            "seed {seed} breaks what must never break:\n  {violations}\nreplay: HANSE_SEED={seed} cargo test --lib \
             sim::story::tests::replay -- --nocapture"
        )
    }

    /// One of `SHARDS` parts of the seeds, so that they run beside each other.
    fn no_seed_breaks_a_rule(shard: u64) {
        let seeds = (1..=number("HANSE_SEEDS").unwrap_or(SEEDS)).filter(|seed| seed % SHARDS == shard);
        let failures = seeds.filter_map(|seed| {
            let world = tell(seed, false);
            (!world.check.violations.is_empty()).then(|| (seed, complain(seed, &world)))
        });
        let failures = failures.collect::<Vec<_>>();
        let failed = failures.iter().map(|(seed, _)| seed).collect::<Vec<_>>();
        assert!(failures.is_empty(), "seeds {failed:?} fail, the first:\n{}", failures[0].1);
    }

    #[test]
    fn no_even_seed_breaks_a_rule() {
        no_seed_breaks_a_rule(0);
    }

    #[test]
    fn no_odd_seed_breaks_a_rule() {
        no_seed_breaks_a_rule(1);
    }

    /// Other seeds than the ones above; a hundredth of what `SEEDS` says.
    #[test]
    #[ignore = "takes as long as it is told to: make sim"]
    fn long() {
        let count = number("SEEDS").unwrap_or(100_000) / COST;
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        let begin = Instant::now();
        let part = |core: u64| {
            let (mut simulated_ms, mut broken) = (0, Vec::new());
            for seed in (SEEDS + 1..=SEEDS + count).filter(|seed| seed % cores == core) {
                let world = tell(seed, false);
                simulated_ms += world.now_ms();
                if !world.check.violations.is_empty() {
                    broken.push(complain(seed, &world));
                }
            }
            (simulated_ms, broken)
        };
        let parts = std::thread::scope(|scope| {
            let threads = (0..cores).map(|core| scope.spawn(move || part(core))).collect::<Vec<_>>();
            threads.into_iter().map(|thread| thread.join().expect("no story panics")).collect::<Vec<_>>()
        });
        let simulated_s = parts.iter().map(|(ms, _)| ms / 1000).sum::<u64>();
        let wall = begin.elapsed().as_secs_f64();
        println!(
            "{count} seeds, {simulated_s} simulated seconds in {wall:.1} s: {:.0} a second",
            simulated_s as f64 / wall
        );
        let broken = parts.into_iter().flat_map(|(_, broken)| broken).collect::<Vec<_>>();
        assert!(
            broken.is_empty(),
            "{} of {count} seeds broke a rule:\n{}",
            broken.len(),
            broken[..broken.len().min(10)].join("\n")
        );
    }

    #[test]
    fn equal_seeds_give_equal_traces() {
        let lines = [1, 2].map(|seed| {
            let (one, other) = (tell(seed, true), tell(seed, true));
            let differs = one.trace.lines.iter().zip(&other.trace.lines).find(|(a, b)| a != b);
            assert_eq!(differs, None, "seed {seed}");
            assert_eq!((one.trace.lines.len(), one.trace.steps), (other.trace.lines.len(), other.trace.steps));
            assert_eq!(one.group.trace.digest, other.group.trace.digest, "seed {seed}");
            one.trace.lines
        });
        assert_ne!(lines[0], lines[1]);
    }

    /// A bug of each kind is planted, and the rules find it within the stated seeds. The bugs are tried on all cores.
    #[test]
    fn every_planted_bug_is_found() {
        let next = AtomicUsize::new(0);
        // None of these bugs is about rollouts.
        let breaks = |seed, mutant| !tell_with(seed, RolloutType::AllAtOnce, mutant, false).check.violations.is_empty();
        let finds = |seed, mutant| breaks(seed, Some(mutant)) && !breaks(seed, None);
        let search = || {
            let mut missed = Vec::new();
            while let Some((mutant, seeds)) = Mutant::ALL.get(next.fetch_add(1, Ordering::Relaxed)) {
                match seeds.clone().find(|seed| finds(*seed, *mutant)) {
                    Some(seed) => println!("{mutant:?} is found by seed {seed}"),
                    None => missed.push((*mutant, seeds.clone())),
                }
            }
            missed
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let missed = std::thread::scope(|scope| {
            let searches = (0..cores).map(|_| scope.spawn(search)).collect::<Vec<_>>();
            searches.into_iter().flat_map(|search| search.join().expect("no story panics")).collect::<Vec<_>>()
        });
        assert!(missed.is_empty(), "not found within the seeds: {missed:?}");
    }

    /// Prints one story: `HANSE_SEED=7 cargo test --lib sim::story::tests::replay -- --nocapture`.
    #[test]
    fn replay() {
        let Some(seed) = number("HANSE_SEED") else { return };
        let world = tell(seed, true);
        println!("{}", world.trace.lines.join("\n"));
        assert!(world.check.violations.is_empty(), "{}", complain(seed, &world));
    }
}
