//! What a placement stores about runs, so that none starts a second time: not in another cluster after a drain, a taint
//! or a changed policy, and not by an agent that lost its ledger.
//!
//! A copy that moves keeps its run. While the run continues, the new cluster waits for its end; if it has ended, the
//! new cluster has nothing to run. A copy that is added runs: each cluster of a duplicated component has its own run.
//!
//! What an edit replaces or takes out is remembered as well: it does not run again when a later edit asks for it.

use std::{
    borrow::Cow,
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    cron,
    model::{
        Digest, ObjectRef, Placement, Report, Uid,
        placement::{Hold, Row, Share, StandIn},
        revision::{RenderedComponent, Revision},
        run::{PastRun, Run, RunState},
        work::Removal,
    },
};

/// Stored runs of earlier versions, and of clusters that a component has left. Older ones are forgotten, and would run
/// again.
const PAST_MAX: usize = 256;
/// Of these, runs of one object in one cluster.
const VERSIONS_MAX: usize = 10;

/// The decided parts of the next placement.
#[derive(Clone, Copy)]
pub struct Next<'a> {
    /// Name of its revision.
    pub revision: &'a str,
    /// Clusters that run another revision, each with that revision and its name.
    pub older: &'a BTreeMap<Uid, (&'a str, &'a Revision)>,
    pub shares: &'a BTreeMap<Uid, BTreeMap<String, Share>>,
    /// Replicas that are to leave a cluster and are still there.
    pub holds: &'a [Hold],
    /// What runs in place of lost clusters.
    pub stand_ins: &'a [StandIn],
    /// Clusters that are off: no run continues there.
    pub off: &'a BTreeMap<Uid, String>,
    /// Removals that the agents have yet to confirm.
    pub removals: &'a BTreeMap<Uid, Vec<Removal>>,
    /// UID of the `kube-system` namespace of a cluster.
    pub system_uid: &'a dyn Fn(&Uid) -> String,
    pub others: &'a dyn Others,
}

/// Other Applications of the namespace.
pub trait Others {
    /// The run of an object that one of them had in a cluster, if it has ended. The object may be on its way from there.
    fn ended(&self, cluster: &Uid, object: &ObjectRef, content: Digest) -> Option<Run>;
}

impl Next<'_> {
    fn has(&self, cluster: &Uid, component: &str) -> bool {
        self.shares.get(cluster).is_some_and(|shares| shares.contains_key(component))
    }
}

/// Runs that the next placement stores.
#[derive(Debug, Default, PartialEq)]
pub struct Memory {
    pub rows: BTreeMap<Uid, Vec<Run>>,
    pub past: Vec<PastRun>,
}

/// The known runs of a row, from the placement and the newest report.
pub fn known(row: &Row, report: Option<&Report>) -> Vec<Run> {
    let Some(report) = report else { return row.runs.clone() };
    let key = |run: &Run| (run.object.clone(), run.content);
    let reported: BTreeMap<_, &Run> =
        report.runs.iter().filter(|run| !run.is_elsewhere()).map(|run| (key(run), run)).collect();
    // A run that the agent no longer reports was deleted before its end.
    let stays = |run: &&Run| {
        run.has_ended() || run.is_elsewhere() || report.generation != row.generation || reported.contains_key(&key(run))
    };
    let mut runs: BTreeMap<_, &Run> = row.runs.iter().filter(stays).map(|run| (key(run), run)).collect();
    for (key, run) in reported {
        if !runs.get(&key).is_some_and(|known| known.has_ended() && !run.has_ended()) {
            runs.insert(key, run);
        }
    }
    runs.into_values().cloned().collect()
}

/// An object of the next revision that runs to completion.
struct Wanted<'a> {
    component: &'a str,
    object: &'a ObjectRef,
    content: Digest,
}

impl Wanted<'_> {
    fn is(&self, run: &Run) -> bool {
        run.content == self.content && run.object == *self.object
    }

    /// A run without a report may have started already. For custom kinds it is unknown whether they run at all.
    fn begins(&self) -> Option<Run> {
        matches!(self.object.gvk.group.as_str(), "" | "batch").then(|| Run {
            object: self.object.clone(),
            content: self.content,
            state: RunState::Running,
            elsewhere: String::new(),
            message: String::new(),
        })
    }
}

/// The runs to store once `next` is decided.
pub fn carried(
    previous: &Placement,
    reports: &BTreeMap<Uid, Arc<Report>>,
    revision: &Revision,
    next: Next<'_>,
) -> Memory {
    let mut memory = of_revision(previous, reports, revision, next);
    for (name, older) in next.older.values().copied().collect::<BTreeMap<_, _>>() {
        let mut own = of_revision(previous, reports, older, Next { revision: name, ..next }).rows;
        for (cluster, _) in next.older.iter().filter(|(_, (known, _))| *known == name) {
            memory.keep_older(previous, (cluster, older), own.remove(cluster).unwrap_or_default(), next);
        }
    }
    let mut versions: BTreeMap<(Uid, ObjectRef), Vec<Digest>> = BTreeMap::new();
    let is_kept = |past: &PastRun| {
        let versions = versions.entry((past.cluster.clone(), past.run.object.clone())).or_default();
        let is_kept = versions.len() < VERSIONS_MAX && !versions.contains(&past.run.content);
        versions.extend(is_kept.then_some(past.run.content));
        is_kept
    };
    let is_present = |past: &PastRun| memory.rows.get(&past.cluster).is_some_and(|runs| runs.contains(&past.run));
    let newest = std::mem::take(&mut memory.past).into_iter().filter(|past| !is_present(past));
    memory.past = newest.filter(is_kept).take(PAST_MAX).collect();
    // As `known` has them.
    memory.rows.values_mut().for_each(|runs| runs.sort());
    memory
}

impl Memory {
    /// Gives a cluster the runs of its older revision. Ended runs of the newer one are remembered until it takes that.
    fn keep_older(
        &mut self,
        previous: &Placement,
        (cluster, older): (&Uid, &Revision),
        mut own: Vec<Run>,
        next: Next<'_>,
    ) {
        let newer = self.rows.remove(cluster).unwrap_or_default();
        // It replaces a cluster that has the newer version already: the older one must not run after that.
        for inherited in newer.iter().filter(|run| run.is_elsewhere()) {
            let mut manifests = older.components.iter().flat_map(|component| &component.manifests);
            let content =
                manifests.find(|manifest| manifest.object == inherited.object).and_then(|manifest| manifest.run);
            let is_older = |run: &Run| run.object == inherited.object && Some(run.content) == content;
            let ended = self.past.iter().find(|past| is_older(&past.run) && past.cluster_name == inherited.elsewhere);
            if let Some(ended) = ended.filter(|_| !own.iter().any(|run| is_older(run) && !run.is_elsewhere())) {
                own.retain(|run| !is_older(run));
                own.push(ended.clone().elsewhere());
            }
        }
        let ended = newer.into_iter().filter(|run| run.has_ended() && !own.contains(run)).map(|run| {
            let row = previous.rows.iter().find(|row| row.cluster == *cluster);
            let cluster_name = row.map(|row| row.cluster_name.clone()).unwrap_or_default();
            PastRun { cluster: cluster.clone(), cluster_name, system_uid: (next.system_uid)(cluster), run }
        });
        self.past.splice(0..0, ended);
        self.rows.insert(cluster.clone(), own);
    }
}

/// The runs if all clusters took this revision. Past runs are in order of age, the newest first.
fn of_revision(
    previous: &Placement,
    reports: &BTreeMap<Uid, Arc<Report>>,
    revision: &Revision,
    next: Next<'_>,
) -> Memory {
    let of_component = |component: &'_ RenderedComponent| -> Vec<(usize, Digest)> {
        let runs = component.manifests.iter().enumerate();
        runs.filter_map(|(index, manifest)| Some((index, manifest.run?))).collect()
    };
    let mut memory = Memory::default();
    let before = LazyCell::new(|| Before::of(previous, reports, next));
    let mut past = previous.past_runs.clone();
    let mut asked = BTreeSet::new();
    for component in revision.components.iter() {
        for (index, content) in of_component(component) {
            let object = &component.manifests[index].object;
            before.carry(&Wanted { component: &component.name, object, content }, next, &mut past, &mut memory);
            asked.insert((object, content));
        }
    }
    let any_run = !asked.is_empty()
        || previous.rows.iter().any(|row| !row.runs.is_empty())
        || reports.values().any(|report| !report.runs.is_empty());
    let replaced = if any_run { before.replaced(&asked, next) } else { Vec::new() };
    Memory { past: replaced.into_iter().chain(memory.past).chain(past).collect(), rows: memory.rows }
}

/// The previous placement by cluster, with what is known of its runs.
struct Before<'a> {
    rows: BTreeMap<&'a Uid, (&'a Row, Runs)>,
    /// What is still to be removed.
    removing: BTreeMap<&'a Uid, BTreeMap<&'a ObjectRef, &'a Removal>>,
}

/// By object.
type Runs = BTreeMap<ObjectRef, Vec<Run>>;

impl<'a> Before<'a> {
    fn of(previous: &'a Placement, reports: &BTreeMap<Uid, Arc<Report>>, next: Next<'a>) -> Self {
        let removals = next.removals.iter().filter(|(cluster, _)| !next.off.contains_key(*cluster));
        let row = |row: &'a Row| {
            let mut runs = Runs::new();
            for run in known(row, reports.get(&row.cluster).map(Arc::as_ref)) {
                runs.entry(run.object.clone()).or_default().push(run);
            }
            (&row.cluster, (row, runs))
        };
        let objects = |removals: &'a Vec<Removal>| removals.iter().map(|removal| (&removal.object, removal)).collect();
        Self {
            rows: previous.rows.iter().map(row).collect(),
            removing: removals.map(|(cluster, removals)| (cluster, objects(removals))).collect(),
        }
    }

    fn has(&self, cluster: &Uid, component: &str) -> bool {
        self.rows.get(cluster).is_some_and(|(row, _)| row.components.contains_key(component))
    }

    fn run(&self, cluster: &Uid, wanted: &Wanted<'_>) -> Option<&Run> {
        self.rows.get(cluster)?.1.get(wanted.object)?.iter().find(|run| wanted.is(run))
    }

    /// Ended runs that no manifest asks for any more.
    fn replaced(&self, asked: &BTreeSet<(&ObjectRef, Digest)>, next: Next<'_>) -> Vec<PastRun> {
        let is_replaced = |run: &&Run| run.has_ended() && !asked.contains(&(&run.object, run.content));
        let rows = self.rows.iter();
        rows.flat_map(|(cluster, (_, runs))| {
            runs.values().flatten().filter(is_replaced).map(move |run| self.past(cluster, run, next))
        })
        .collect()
    }

    fn past(&self, cluster: &Uid, run: &Run, next: Next<'_>) -> PastRun {
        PastRun {
            cluster: cluster.clone(),
            cluster_name: self.name(cluster),
            system_uid: (next.system_uid)(cluster),
            run: run.clone(),
        }
    }

    /// `past` are the runs that the previous placement remembers; those that a cluster continues are taken from it.
    fn carry(&self, wanted: &Wanted<'_>, next: Next<'_>, past: &mut Vec<PastRun>, memory: &mut Memory) {
        let here = |cluster: &Uid| next.has(cluster, wanted.component);
        // The object may have been in a component of another name.
        let had = |cluster: &Uid| self.has(cluster, wanted.component) || self.run(cluster, wanted).is_some();
        let had: Vec<&Uid> = self.rows.keys().copied().filter(|cluster| had(cluster)).collect();
        // Runs that ended in clusters that do not run the component any more.
        let mut left: Vec<PastRun> = had
            .iter()
            .filter(|cluster| !here(cluster))
            .filter_map(|&cluster| {
                let run = self.run(cluster, wanted).filter(|run| run.has_ended())?;
                Some(self.past(cluster, run, next))
            })
            .collect();
        // No cluster runs this version now.
        let is_back = had.iter().all(|cluster| self.has_other(cluster, wanted));
        let mut leaving = self.leaving(wanted, next.holds);
        for cluster in next.shares.keys().filter(|cluster| here(cluster)) {
            let own = self.run(cluster, wanted);
            let run = match own {
                Some(run) if run.has_ended() || !run.is_elsewhere() => Some(run.clone()),
                _ => {
                    let system_uid = (next.system_uid)(cluster);
                    let back = take(past, |past| wanted.is(&past.run) && past.is_of(cluster, &system_uid));
                    let back = back.map(|past| past.run).or_else(|| self.of_others(cluster, own, wanted, next));
                    let back = back.or_else(|| self.of_replaced(cluster, wanted, next));
                    let moved = || {
                        // One that has waited for this very cluster has begun nothing.
                        let moved = self.moved(own, wanted, next.holds, &mut leaving);
                        moved.filter(|run| run.elsewhere != self.name(cluster))
                    };
                    let returns = || self.returns(cluster, own, wanted, next);
                    let taken_over = || (!left.is_empty()).then(|| left.remove(0).elsewhere());
                    let removed = || self.removed(own, wanted);
                    // Clusters that have it still continue their own runs.
                    let is_free = |past: &PastRun| is_back && wanted.is(&past.run) && !here(&past.cluster);
                    let last = || take(past, is_free).map(PastRun::elsewhere);
                    if own.is_none() && self.has(cluster, wanted.component) && !self.waits(cluster, wanted) {
                        back.or_else(last)
                    } else {
                        back.or_else(moved).or_else(returns).or_else(taken_over).or_else(removed).or_else(last)
                    }
                }
            };
            if let Some(run) = run {
                memory.rows.entry(cluster.clone()).or_default().push(run);
            }
        }
        past.retain(|past| !(wanted.is(&past.run) && here(&past.cluster)));
        memory.past.append(&mut left);
    }

    /// The run that another Application had in the cluster. Only a revision that is new there may have brought the object.
    fn of_others(&self, cluster: &Uid, own: Option<&Run>, wanted: &Wanted<'_>, next: Next<'_>) -> Option<Run> {
        let is_known = self.rows.get(cluster).is_some_and(|(row, _)| row.revision == next.revision);
        let asks = own.is_none() && !is_known;
        asks.then(|| next.others.ended(cluster, wanted.object, wanted.content)).flatten()
    }

    /// The ended run of a lost cluster that this one stands in for, or of a stand-in of this one. A cluster that ran the
    /// component before the loss has its own run.
    fn of_replaced(&self, cluster: &Uid, wanted: &Wanted<'_>, next: Next<'_>) -> Option<Run> {
        next.stand_ins.iter().find_map(|stand_in| {
            let other = match self.has(cluster, wanted.component) {
                false if stand_in.cluster == *cluster => &stand_in.lost,
                true if stand_in.lost == *cluster && stand_in.component == wanted.component => &stand_in.cluster,
                _ => return None,
            };
            let run = self.run(other, wanted).filter(|run| run.has_ended())?;
            Some(run.clone().said_elsewhere(&self.name(other)))
        })
    }

    /// Whether the cluster is known to run another version of the object.
    fn has_other(&self, cluster: &Uid, wanted: &Wanted<'_>) -> bool {
        let runs = self.rows.get(cluster).and_then(|(_, runs)| runs.get(wanted.object));
        runs.is_some_and(|runs| !runs.is_empty() && runs.iter().all(|run| run.content != wanted.content))
    }

    /// Whether the cluster has not begun the object because it ran elsewhere.
    fn waits(&self, cluster: &Uid, wanted: &Wanted<'_>) -> bool {
        let runs = self.rows.get(cluster).and_then(|(_, runs)| runs.get(wanted.object));
        runs.into_iter().flatten().any(Run::is_elsewhere)
    }

    /// Clusters that the component is to leave, and whose run no other cluster waits for yet.
    fn leaving<'h>(&self, wanted: &Wanted<'_>, holds: &'h [Hold]) -> Vec<&'h Uid> {
        let runs = || self.rows.values().filter_map(|(_, runs)| runs.get(wanted.object)).flatten();
        let is_awaited = |cluster: &Uid| runs().any(|run| run.elsewhere == self.name(cluster));
        let held = holds.iter().filter(|hold| hold.component == wanted.component).map(|hold| &hold.cluster);
        held.filter(|cluster| !is_awaited(cluster)).collect()
    }

    /// The run of the cluster that is replaced by a cluster that does not have the run yet, or waits for it (`own`). A
    /// run without a report may have started.
    fn moved(&self, own: Option<&Run>, wanted: &Wanted<'_>, holds: &[Hold], leaving: &mut Vec<&Uid>) -> Option<Run> {
        let is_awaited = |hold: &&Hold| {
            hold.component == wanted.component && own.is_some_and(|own| own.elsewhere == self.name(&hold.cluster))
        };
        let awaited = holds.iter().find(is_awaited).map(|hold| &hold.cluster);
        let from = awaited.or_else(|| (!leaving.is_empty()).then(|| leaving.remove(0)))?;
        let run = self.run(from, wanted).cloned().or_else(|| wanted.begins())?;
        Some(run.said_elsewhere(&self.name(from)))
    }

    /// The run that a cluster waits for, if the component is to leave that cluster again and stays in the cluster of
    /// the run.
    fn returns(&self, cluster: &Uid, own: Option<&Run>, wanted: &Wanted<'_>, next: Next<'_>) -> Option<Run> {
        let own = own?;
        let is_to_leave = |hold: &Hold| hold.cluster == *cluster && hold.component == wanted.component;
        let stays = self
            .rows
            .iter()
            .any(|(other, (row, _))| row.cluster_name == own.elsewhere && next.has(other, wanted.component));
        (stays && next.holds.iter().any(is_to_leave)).then(|| own.clone())
    }

    /// A run that continues in a cluster until its agent confirms the removal of the object. `own`: the run that the
    /// new cluster already waits for.
    fn removed(&self, own: Option<&Run>, wanted: &Wanted<'_>) -> Option<Run> {
        let removal = |cluster: &Uid| self.removing.get(cluster)?.get(wanted.object).copied();
        let mut removing = self.rows.iter().filter_map(|(cluster, row)| Some((cluster, row, removal(cluster)?)));
        removing.find_map(|(cluster, (row, runs), removal)| {
            // The object was there until now, without a report about it.
            let was_removed = || row.removals.iter().any(|removal| removal.object == *wanted.object);
            let is_untold = || cron::waits_for_jobs(removal) || !was_removed() && !runs.contains_key(wanted.object);
            let awaited = own.filter(|run| run.elsewhere == row.cluster_name);
            let running = || self.run(cluster, wanted).filter(|run| !run.has_ended() && !run.is_elsewhere());
            let run = awaited.or_else(running).cloned().or_else(|| wanted.begins().filter(|_| is_untold()))?;
            Some(run.said_elsewhere(&row.cluster_name))
        })
    }

    fn name(&self, cluster: &Uid) -> String {
        self.rows.get(cluster).map(|(row, _)| row.cluster_name.clone()).unwrap_or_default()
    }
}

fn take(past: &mut Vec<PastRun>, is_it: impl Fn(&PastRun) -> bool) -> Option<PastRun> {
    let index = past.iter().position(is_it)?;
    Some(past.remove(index))
}

/// Objects of a row whose runs have ended, with what they ran.
struct Ended<'a>(BTreeSet<(&'a ObjectRef, Digest)>);

impl<'a> Ended<'a> {
    fn of(runs: &'a [Run]) -> Self {
        Self(runs.iter().filter(|run| run.has_ended()).map(|run| (&run.object, run.content)).collect())
    }

    fn has(&self, component: &RenderedComponent, manifest: usize) -> bool {
        let manifest = component.manifests.get(manifest);
        manifest.is_some_and(|found| found.run.is_some_and(|content| self.0.contains(&(&found.object, content))))
    }
}

/// Whether a component runs pods, and all of them have ended.
pub fn is_over(component: &RenderedComponent, runs: &[Run]) -> bool {
    let ended = Ended::of(runs);
    let mut pods = component.workload().into_iter().chain(component.companions.iter().map(|pods| pods.manifest));
    component.demand.is_some() && pods.all(|manifest| ended.has(component, manifest))
}

/// The components without pods that have ended in every cluster: these need no room any more. A `duplicated` component
/// still needs room in clusters that do not have it yet.
pub fn without_ended<'c>(
    components: &'c [RenderedComponent],
    previous: Option<&Placement>,
    reports: &BTreeMap<Uid, Arc<Report>>,
    is_duplicated: impl Fn(&str) -> bool,
) -> Cow<'c, [RenderedComponent]> {
    let mut left = Cow::Borrowed(components);
    let Some(previous) = previous else { return left };
    for (place, component) in components.iter().enumerate() {
        let runs_to_an_end = |manifest: &crate::model::revision::RenderedManifest| manifest.run.is_some();
        if !component.manifests.iter().any(runs_to_an_end) || is_duplicated(&component.name) {
            continue;
        }
        let rows = previous.rows.iter().filter(|row| row.components.contains_key(&component.name));
        let runs: Vec<Vec<Run>> = rows.map(|row| known(row, reports.get(&row.cluster).map(Arc::as_ref))).collect();
        let ended: Vec<Ended<'_>> = runs.iter().map(|runs| Ended::of(runs)).collect();
        let is_done = |manifest: usize| !ended.is_empty() && ended.iter().all(|ended| ended.has(component, manifest));
        let workload = component.workload().is_some_and(is_done);
        if workload || component.companions.iter().any(|pods| is_done(pods.manifest)) {
            let component = &mut left.to_mut()[place];
            component.companions.retain(|pods| !is_done(pods.manifest));
            component.demand = component.demand.take().filter(|_| !workload);
        }
    }
    left
}

/// Jobs and Pods whose pods an edit changes, or that it brings back: whether the revision asks for what has run before,
/// so that they do not run again.
pub fn changed_by<'a>(previous: &'a Placement, revision: &Revision) -> BTreeMap<&'a ObjectRef, bool> {
    let manifests = revision.components.iter().flat_map(|component| &component.manifests);
    let now: BTreeMap<&ObjectRef, Digest> = manifests.filter_map(|found| Some((&found.object, found.run?))).collect();
    let is_asked = |run: &Run| now.get(&run.object) == Some(&run.content);
    let runs = || previous.rows.iter().flat_map(|row| &row.runs);
    let same: BTreeSet<&ObjectRef> = runs().filter(|run| is_asked(run)).map(|run| &run.object).collect();
    let is_changed = |run: &&Run| {
        matches!(run.object.gvk.group.as_str(), "" | "batch")
            && now.contains_key(&run.object)
            && !same.contains(&run.object)
    };
    let replaced = runs().filter(is_changed).map(|run| (&run.object, false));
    let past = previous.past_runs.iter().map(|past| &past.run).filter(|run| is_asked(run));
    replaced.chain(past.filter(is_changed).map(|run| (&run.object, true))).collect()
}
