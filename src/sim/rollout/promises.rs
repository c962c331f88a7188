//! What rollouts promise, written down independently of the hub.
//!
//! Owns: which image each work orders, and how it fares in each member. Must never: take health or turns from the hub. The
//! status is read only for claims, which are then checked against works and members.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Act, SECOND,
    spec::{Image, MAIN, Quality, Spec, WORKER},
};
use crate::{
    model::rollout::{Phase, RolloutStatus, TurnState},
    sim::{
        check::IMAGE_POINTER,
        story::deployment,
        world::{At, World},
    },
};

pub const SOAK_MS: u64 = 10 * SECOND;
pub const FAIL_AFTER_MS: u64 = 10 * SECOND;
/// Between the clocks of two leaders; also enough for an agent to apply what it has received.
const SLACK_MS: u64 = 4 * SECOND;
/// The hub knows by then that a fault of a cluster has begun or ended.
const NOTICED_MS: u64 = 40 * SECOND;
/// Of the main component, which has ten replicas or more, or two in each of four clusters. A Deployment may lack a quarter.
const READY_MIN: u32 = 7;

/// In clusters.
#[derive(Debug, Clone, Copy)]
pub struct Budgets {
    pub concurrent: usize,
    pub failures: usize,
    pub away: usize,
}

/// Component → its image and its replicas, if it has any.
type Parts = BTreeMap<String, (Image, u32)>;

/// A work has changed.
pub struct Order {
    at: At,
    before: Parts,
}

#[derive(Default)]
struct Cluster {
    name: &'static str,
    ordered: Parts,
    /// With the replicas that are ready, of whatever image.
    running: Parts,
    /// Revision of the member at the last look.
    seen: u64,
    /// When each image was last ordered, and whether the member was healthy then.
    got: BTreeMap<Image, (u64, bool)>,
    /// The highest version of the main component that was ever ordered.
    highest: usize,
    /// Since when all pods have this image and are ready.
    ready_ms: BTreeMap<Image, u64>,
    soaked: BTreeSet<Image>,
    cut_ms: Option<u64>,
    /// Until when the hub may take it for away or sick.
    disturbed_ms: u64,
    /// Until when the hub may take its revision for unhealthy.
    unhealthy_ms: u64,
    is_drained: bool,
}

pub struct Promises {
    budgets: Budgets,
    clusters: Vec<Cluster>,
    /// By name.
    images: BTreeMap<String, Image>,
    /// Images that may go anywhere at once: they have served, or a user skipped their wave.
    vouched: BTreeSet<Image>,
    /// Of the edits that can be rejected in this episode.
    qualities: BTreeSet<Quality>,
    /// Since when the hub says that all clusters go back.
    rolled_back_ms: Option<u64>,
    /// When the leader last changed.
    pub led_ms: u64,
}

fn has(parts: &Parts, image: Image) -> bool {
    parts.values().any(|(known, _)| *known == image)
}

impl Cluster {
    /// Whether nothing but the image explains how it fares here.
    fn tests(&self, image: Image) -> bool {
        let is_fair = |&(at_ms, was_healthy): &(u64, bool)| was_healthy && self.disturbed_ms <= at_ms;
        has(&self.ordered, image) && self.got.get(&image).is_some_and(is_fair)
    }

    /// Whether it runs the Application and has yet to get this version of the main component.
    fn is_behind(&self, version: usize) -> bool {
        MAIN.iter().any(|name| self.ordered.contains_key(*name)) && self.highest < version
    }
}

impl Promises {
    pub fn new(budgets: Budgets) -> Self {
        let (clusters, images, vouched, qualities) = Default::default();
        Self { budgets, clusters, images, vouched, qualities, rolled_back_ms: None, led_ms: 0 }
    }

    pub fn join(&mut self, name: &'static str) {
        self.clusters.push(Cluster { name, ..Cluster::default() });
    }

    /// A user applies this spec.
    pub fn expect(&mut self, spec: &Spec) {
        self.images.extend(spec.images().map(|(_, image)| (image.name(), image)));
        self.qualities.insert(spec.quality());
    }

    pub fn vouch(&mut self, spec: &Spec) {
        self.expect(spec);
        self.vouched.extend(spec.images().map(|(_, image)| image));
    }

    pub fn end_episode(&mut self, newest: &Spec) {
        self.qualities.retain(|quality| *quality == newest.quality() || quality.starts());
    }

    pub fn note(&mut self, now_ms: u64, act: Act) {
        match act {
            Act::CutOff(at) => {
                self.clusters[at].cut_ms.get_or_insert(now_ms);
                self.clusters[at].disturbed_ms = u64::MAX;
            }
            Act::ApiServerAway(at) | Act::NodesClosed(at) => self.clusters[at].disturbed_ms = u64::MAX,
            Act::Heal(at) => {
                let cluster = &mut self.clusters[at];
                (cluster.cut_ms, cluster.disturbed_ms) = (None, cluster.disturbed_ms.min(now_ms + NOTICED_MS));
            }
            Act::Drain(at) => self.clusters[at].is_drained = true,
            _ => {}
        }
    }

    /// A cluster that is cut off changes nothing, a rollback reaches all others, and the Application always serves.
    pub fn look_at_members(&mut self, world: &World) -> Result<(), String> {
        let now_ms = world.now_ms();
        for at in 0..self.clusters.len() {
            self.read_member(world, at)?;
            let cluster = &mut self.clusters[at];
            let soaked = cluster.ready_ms.iter().filter(|(_, since_ms)| **since_ms + SOAK_MS <= now_ms + SLACK_MS);
            cluster.soaked.extend(soaked.map(|(image, _)| *image));
            let faulty = cluster.running.values().map(|(image, _)| *image).find(|image| !image.quality.starts());
            let is_broken = cluster.running.values().any(|(image, ready)| *ready == 0 || image.is_refused_in(at));
            if faulty.is_some() || is_broken || cluster.running.is_empty() {
                cluster.unhealthy_ms = now_ms + SLACK_MS;
            }
            let is_due = |since_ms: u64| (since_ms + NOTICED_MS).max(cluster.disturbed_ms) < now_ms;
            if let Some(image) = faulty.filter(|_| self.rolled_back_ms.is_some_and(is_due)) {
                return Err(format!("{} runs {} after the rollback", cluster.name, image.name()));
            }
        }
        match MAIN.iter().map(|name| self.ready(name)).sum::<u32>() {
            READY_MIN.. => Ok(()),
            ready => Err(format!("only {ready} replicas are ready in all clusters")),
        }
    }

    fn read_member(&mut self, world: &World, at: At) -> Result<(), String> {
        let (now_ms, member, cluster) = (world.now_ms(), &world.sites()[at].member, &mut self.clusters[at]);
        if std::mem::replace(&mut cluster.seen, member.revision()) == member.revision() {
            return Ok(());
        }
        let (before, ready_ms) = (std::mem::take(&mut cluster.running), std::mem::take(&mut cluster.ready_ms));
        for name in MAIN.into_iter().chain([WORKER]) {
            let Some(live) = member.get(&deployment(name)).filter(|live| live["spec"]["replicas"] != 0) else {
                continue;
            };
            let image = live.pointer(IMAGE_POINTER).and_then(|image| self.images.get(image.as_str()?));
            let image = *image.ok_or_else(|| format!("{} runs an image of no edit", cluster.name))?;
            let count = |field: &str| live["status"][field].as_u64().unwrap_or(0) as u32;
            cluster.running.insert(name.to_owned(), (image, count("readyReplicas")));
            if count("readyReplicas") > 0 && count("updatedReplicas") == count("replicas") && image.quality.starts() {
                cluster.ready_ms.insert(image, ready_ms.get(&image).copied().unwrap_or(now_ms));
            }
            if !has(&before, image) && cluster.cut_ms.is_some_and(|cut_ms| cut_ms + SLACK_MS < now_ms) {
                return Err(format!("{} is cut off, and changed to {}", cluster.name, image.name()));
            }
        }
        Ok(())
    }

    fn ready(&self, component: &str) -> u32 {
        self.clusters.iter().filter_map(|cluster| Some(cluster.running.get(component)?.1)).sum()
    }

    /// Whether all members run this spec and nothing else, with at least or exactly so many replicas.
    pub fn runs(&self, spec: &Spec, replicas: Option<u32>, is_exact: bool) -> Result<(), String> {
        for Cluster { name, running, ordered, ready_ms, is_drained, .. } in &self.clusters {
            for (component, (image, _)) in running.iter().chain(ordered) {
                if !spec.images().any(|known| known == (component.as_str(), *image)) || !ready_ms.contains_key(image) {
                    return Err(format!("{name} has {} as {component}, not edit {}", image.name(), spec.version()));
                }
            }
            if *is_drained {
                continue;
            }
            for (component, _) in spec.images() {
                let here = running.get(component).map_or(0, |(_, ready)| *ready);
                let ready = if spec.is_divided { self.ready(component) } else { here };
                let wanted = replicas.filter(|_| component != WORKER);
                let least = wanted.unwrap_or(Spec::first(spec.is_divided).replicas());
                if ready < least || is_exact && wanted.is_some_and(|wanted| ready > wanted) {
                    return Err(format!("{component} has {ready} of {least} replicas ready, {here} in {name}"));
                }
            }
        }
        Ok(())
    }

    /// The works that changed since the last call.
    pub fn take_orders(&mut self, world: &World) -> Vec<Order> {
        let (now_ms, mut orders) = (world.now_ms(), Vec::new());
        for (at, (cluster, site)) in self.clusters.iter_mut().zip(world.sites()).enumerate() {
            let parts = world.check.images(&site.cluster).filter(|(.., replicas)| *replicas > 0);
            let parts =
                parts.map(|(component, image, replicas)| (component.to_owned(), (self.images[image], replicas)));
            let before = std::mem::replace(&mut cluster.ordered, parts.collect());
            // A report that shows the recovery may wait for a leader.
            let was_healthy = cluster.unhealthy_ms + SLACK_MS < now_ms || cluster.unhealthy_ms == 0;
            for (image, _) in cluster.ordered.values().filter(|(image, _)| !has(&before, *image)) {
                cluster.got.insert(*image, (now_ms, was_healthy));
            }
            orders.extend((before != cluster.ordered).then_some(Order { at, before }));
        }
        orders
    }

    pub fn describe(&self, order: &Order) -> String {
        let Cluster { name, ordered, .. } = &self.clusters[order.at];
        let parts = ordered.iter().map(|(component, (image, count))| format!("{count} {component} {}", image.name()));
        format!("{name} is to run: {}", Vec::from_iter(parts).join(", "))
    }

    pub fn check_orders(&mut self, now_ms: u64, orders: &[Order]) -> Result<(), String> {
        for cluster in &mut self.clusters {
            let versions = MAIN.iter().filter_map(|name| Some(cluster.ordered.get(*name)?.0.version));
            cluster.highest = versions.fold(cluster.highest, usize::max);
        }
        for order in orders {
            let cluster = &self.clusters[order.at];
            for (component, &(image, _)) in &cluster.ordered {
                let is_proven = self.clusters.iter().any(|known| known.soaked.contains(&image));
                // A proven worker also spreads with scales and failovers.
                let is_free = component == WORKER || self.clusters.iter().any(|known| known.highest > image.version);
                if !(has(&order.before, image) || self.vouched.contains(&image) || is_proven && is_free) {
                    self.check_turn(now_ms, order, image, is_proven)
                        .map_err(|why| format!("{} got {}, although {why}", cluster.name, image.name()))?;
                }
            }
        }
        Ok(())
    }

    /// Why a cluster must not get an image now.
    fn check_turn(&self, now_ms: u64, order: &Order, image: Image, is_proven: bool) -> Result<(), String> {
        let cluster = &self.clusters[order.at];
        if cluster.cut_ms.is_some_and(|cut_ms| cut_ms.max(self.led_ms) + NOTICED_MS < now_ms) {
            return Err("it is cut off".into());
        }
        if cluster.got.values().all(|(at_ms, _)| *at_ms == now_ms) {
            let waits = |other: &Cluster| other.is_behind(image.version) && other.disturbed_ms < now_ms;
            let is_stable = is_proven && !self.clusters.iter().any(waits);
            return if is_stable { Ok(()) } else { Err("it is new, and the rollout has not ended".into()) };
        }
        if !cluster.tests(image) {
            return Ok(());
        }
        let testing = self.clusters.iter().filter(|other| other.tests(image) && !other.soaked.contains(&image));
        let testing: Vec<&str> = testing.map(|other| other.name).collect();
        match testing.len() {
            2.. if !is_proven => Err(format!("it has soaked nowhere, and {testing:?} were healthy")),
            count if count > self.budgets.concurrent => Err(format!("{testing:?} exceed maxConcurrent")),
            _ => self.check_failures(now_ms, image),
        }
    }

    fn check_failures(&self, now_ms: u64, image: Image) -> Result<(), String> {
        let failed = self.clusters.iter().enumerate().filter(|(at, cluster)| {
            image.is_refused_in(*at) && cluster.tests(image) && cluster.got[&image].0 + FAIL_AFTER_MS < now_ms
        });
        let failed: Vec<&str> = failed.map(|(_, cluster)| cluster.name).collect();
        if failed.len() > self.budgets.failures { Err(format!("{failed:?} exceed maxFailures")) } else { Ok(()) }
    }

    /// A rejection has a cause in the revision or a user, and a revision becomes stable only within the budgets.
    pub fn check_status(&mut self, now_ms: u64, before: &RolloutStatus, status: &RolloutStatus) -> Result<(), String> {
        let is_rolled_back = status.phase == Some(Phase::RolledBack);
        self.rolled_back_ms = is_rolled_back.then_some(self.rolled_back_ms.unwrap_or(now_ms));
        for rejection in status.rejected.iter().filter(|rejection| !before.rejected.contains(rejection)) {
            let causes = self.qualities.iter().filter_map(|quality| match quality {
                Quality::Crashes => Some("crash loop"),
                Quality::Missing => Some("image not found"),
                Quality::RefusedFrom(_) => Some("refused"),
                Quality::Good | Quality::RegistryDown => None,
            });
            if !causes.chain(["aborted by", "rolled back by"]).any(|cause| rejection.message.starts_with(cause)) {
                return Err(format!("{} is rejected without a fault of its own", rejection.revision));
            }
        }
        let is_stable = matches!(status.phase, Some(Phase::CatchingUp | Phase::Succeeded));
        let becomes_stable = is_stable && before.phase.is_some_and(Phase::is_under_way);
        let reachable = self.clusters.iter().filter(|cluster| cluster.disturbed_ms < now_ms);
        let mains = reachable.flat_map(|cluster| MAIN.iter().filter_map(|name| Some(cluster.ordered.get(*name)?.0)));
        let Some(image) = mains.max().filter(|image| becomes_stable && !self.vouched.contains(image)) else {
            return Ok(());
        };
        // Lack of room holds no other cluster up, and has no budget.
        let without_room = status.waves.iter().filter_map(|wave| wave.counts.get(&TurnState::NoRoom)).sum();
        match self
            .clusters
            .iter()
            .filter(|cluster| cluster.is_behind(image.version))
            .count()
            .saturating_sub(without_room)
        {
            behind if behind > self.budgets.away => Err(format!("{behind} clusters without it exceed maxAway")),
            _ => self.check_failures(now_ms, image),
        }
    }
}
