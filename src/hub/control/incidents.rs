//! Incidents: which clusters count as lost, and the record of each loss.
//!
//! Gathers what this leader has heard for the decisions of [`crate::flow::failover`]. Their results are stored in the status
//! of the Cluster; the state here is derived from that, except for the time since most clusters, or a region, were silent.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Controller, clusters::Member, index::Touched, liveness::State};
use crate::{
    flow::{
        eligibility::Candidate,
        failover::{
            brake::{Census, Surroundings},
            cluster::{Contact, FailoverPhase, Verdict, Watched},
            impact::Impact,
            incident::{IncidentEvent, record},
            times::{CALM_GRACES, PAUSE_GRACES},
        },
    },
    kinds::cluster::{FAILOVER_ANNOTATION, FAILOVER_AUTHOR_ANNOTATION},
    model::{Cluster, Now, Uid, cluster::REGION_LABEL},
    store::object,
    wire::limits::BEAT_INTERVAL_MS,
};

/// The stand-ins of an incident are counted this long after a change, so that many changes cost one count.
const COUNT_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub struct Failover {
    /// Clusters that failed over without a user's request, each with the end of the pause that follows.
    pauses_ms: BTreeMap<Uid, u64>,
    /// Until when no cluster fails over without a request: most clusters were silent a moment ago.
    calm_ms: u64,
    /// The same for the clusters of a region that was silent as a whole.
    regions_calm_ms: BTreeMap<String, u64>,
    /// The stored phase of each cluster that has failed over, or waits for that.
    phases: BTreeMap<Uid, FailoverPhase>,
    /// Clusters that have failed over, until their incident ends.
    open: BTreeSet<Uid>,
}

impl Failover {
    pub fn is_lost(&self, cluster: &Uid) -> bool {
        self.phases.get(cluster).is_some_and(|phase| phase.is_failed_over())
    }

    pub fn is_any_lost(&self) -> bool {
        self.phases.values().any(|phase| phase.is_failed_over())
    }

    pub fn forget(&mut self, cluster: &Uid) {
        self.pauses_ms.remove(cluster);
        self.phases.remove(cluster);
        self.open.remove(cluster);
    }
}

impl Controller {
    /// A stored cluster, with what this leader has heard of it.
    pub(super) fn watched<'a>(&self, now: Now, cluster: &'a Cluster) -> Option<Watched<'a>> {
        let member = self.members.get(&cluster.metadata.uid)?;
        let ready_ms = member.ready_since_ms.map(|since_ms| now.monotonic_ms.saturating_sub(since_ms));
        Some(Watched {
            now: now.wall,
            grace_ms: self.settings.grace_ms,
            patience_ms_min: self.settings.silence_ms + 2 * BEAT_INTERVAL_MS,
            cluster,
            contact: match member.state {
                State::Awaited => Contact::Awaited,
                State::Ready | State::Degraded | State::Inactive => Contact::Heard { ready_ms },
                State::Stopped => Contact::Stopped,
                State::Unreachable => Contact::Unreachable,
            },
            last_beat: member.liveness.last_beat(),
            silent_ms: member.liveness.silent_ms(now.monotonic_ms),
        })
    }

    /// Decides whether a cluster counts as lost. Patches its record into `object`, and removes a request that has ended.
    pub(super) fn settle_incident(&mut self, now: Now, view: &Cluster, object: &mut Value) -> Verdict {
        let uid = &view.metadata.uid;
        let Some(watched) = self.watched(now, view) else { return Verdict::default() };
        let verdict = watched.judge(|| self.surroundings(now.monotonic_ms, view));
        let fails_over = verdict.phase == Some(FailoverPhase::Lost) && FailoverPhase::of(view) != verdict.phase;
        let is_requested = watched.requested_by().is_some();
        if fails_over && !is_requested && watched.drilled_by().is_none() {
            // The next cluster may be judged before this verdict is stored.
            self.failover.pauses_ms.insert(uid.clone(), now.monotonic_ms + PAUSE_GRACES * self.settings.grace_ms);
        }
        // A request holds for one silence.
        let is_answered = is_requested && matches!(watched.contact, Contact::Heard { .. });
        if is_answered && let Some(annotations) = object::annotations_mut(object) {
            [FAILOVER_ANNOTATION, FAILOVER_AUTHOR_ANNOTATION].iter().for_each(|key| drop(annotations.remove(*key)));
        }
        self.look_at_cluster(now, uid, verdict.valid_ms);
        let uptimes = self.members.get(uid).and_then(|member| member.facts.as_ref()?.uptimes.as_deref());
        let Some(recorded) = record(&watched, &verdict, uptimes, || self.impact(uid)) else {
            self.failover.open.remove(uid);
            return verdict;
        };
        if recorded.history.open().is_some_and(|incident| incident.failed_over.is_some()) {
            self.failover.open.insert(uid.clone());
        }
        if recorded.history != view.status.failovers {
            object["status"]["failovers"] = json!(recorded.history);
        }
        self.look_at_cluster(now, uid, recorded.grade_in_ms);
        for IncidentEvent { is_warning, reason, message } in recorded.events {
            self.tell_of_cluster(now, uid, is_warning, reason, message);
        }
        verdict
    }

    /// What the loss of a cluster means for the Applications there.
    pub(super) fn impact(&self, cluster: &Uid) -> Impact {
        let mut impact = Impact::default();
        let mut applications: BTreeSet<&Uid> = self.index.tenants.get(cluster).into_iter().flatten().collect();
        let incident = self.index.clusters.get(cluster).and_then(|stored| stored.view.status.failovers.open());
        if incident.is_some_and(|incident| incident.failed_over.is_some()) {
            // A fenced Application has left the cluster that it has a stand-in for.
            for (application, stored) in self.index.placements.iter() {
                if stored.placement.stand_ins.iter().any(|stand_in| stand_in.lost == *cluster) {
                    applications.insert(application);
                }
            }
        }
        for application in applications {
            let Some(placement) = self.index.placement(application) else { continue };
            impact.add(cluster, &placement, &self.index.reports_of(application));
            if let Some((stored, newest)) = self.index.applications.get(application).zip(self.index.newest(application))
            {
                impact.explain(
                    cluster,
                    &placement,
                    (&stored.view, &newest.revision.components),
                    &self.index.failover_defaults,
                );
            }
        }
        impact
    }

    /// Placements and reports may change the figures of open incidents.
    pub(super) fn follow_incidents(&mut self, now: Now, touched: &Touched) {
        if !touched.placements.is_empty() || !touched.reports.is_empty() {
            for cluster in self.failover.open.clone() {
                self.look_at_cluster(now, &cluster, Some(COUNT_MS));
            }
        }
    }

    /// Notes whether most clusters, or all of a region, are silent: for some time after that, none of them fails over by itself.
    pub(super) fn note_silence(&mut self, now_ms: u64) {
        let is_expected = |member: &Member| !matches!(member.state, State::Stopped | State::Unreachable);
        let Census { all, heard } = self.census(|uid, _| !self.is_known_lost(uid), is_expected);
        let calm_ms = now_ms + CALM_GRACES * self.settings.grace_ms;
        if heard * 2 < all {
            self.failover.calm_ms = calm_ms;
        }
        self.failover.regions_calm_ms.retain(|_, until_ms| now_ms < *until_ms);
        if heard == all {
            return;
        }
        let mut regions: BTreeMap<&String, Census> = BTreeMap::new();
        for (uid, known) in self.fleet.iter().filter(|(_, known)| is_counted(known)) {
            let Some(region) = known.labels.get(REGION_LABEL) else { continue };
            let census = regions.entry(region).or_default();
            census.all += 1;
            census.heard += usize::from(self.members.get(uid).is_some_and(is_expected));
        }
        let silent = regions.into_iter().filter(|(_, census)| census.all > 1 && census.heard == 0);
        self.failover.regions_calm_ms.extend(silent.map(|(region, _)| (region.clone(), calm_ms)));
    }

    /// A Cluster changed in the store: Applications there are decided again when it begins or ends to count as lost.
    pub(super) fn on_failover(&mut self, now: Now, uid: &Uid) {
        let Some(view) = self.index.clusters.get(uid).map(|stored| stored.view.clone()) else { return };
        // The pause may have begun under another leader.
        let automatic = view.status.failovers.incidents.iter().filter_map(|incident| {
            incident.lost_again.or(incident.failed_over.filter(|_| incident.requested_by.is_none()))
        });
        if let Some(at) = automatic.max() {
            let left_ms = (PAUSE_GRACES * self.settings.grace_ms).saturating_sub(now.wall.millis_since(at));
            self.failover.pauses_ms.entry(uid.clone()).or_insert(now.monotonic_ms + left_ms);
        }
        let phase = FailoverPhase::of(&view).filter(|phase| *phase != FailoverPhase::Returned);
        let before = match phase {
            Some(phase) => self.failover.phases.insert(uid.clone(), phase),
            None => self.failover.phases.remove(uid),
        };
        let decides = before.into_iter().chain(phase).any(FailoverPhase::is_failed_over);
        // A request for a cluster that is lost already lets more move.
        if before != phase || view.metadata.annotations.contains_key(FAILOVER_ANNOTATION) {
            for application in self.index.tenants.get(uid).cloned().unwrap_or_default() {
                self.mark(&application, now.monotonic_ms, decides);
            }
        }
    }

    fn surroundings(&self, now_ms: u64, view: &Cluster) -> Surroundings {
        let uid = &view.metadata.uid;
        let region = view.metadata.labels.get(REGION_LABEL).map(|region| {
            let is_near =
                |other: &Uid, known: &Candidate| other != uid && known.labels.get(REGION_LABEL) == Some(region);
            (region.clone(), self.census(is_near, Member::is_heard))
        });
        let pausing = self.failover.pauses_ms.iter().filter(|(other, until_ms)| *other != uid && now_ms < **until_ms);
        Surroundings {
            others: self.census(|other, _| other != uid && !self.is_known_lost(other), Member::is_heard),
            was_region_silent: region
                .as_ref()
                .is_some_and(|(name, _)| self.failover.regions_calm_ms.contains_key(name)),
            region,
            were_most_silent: now_ms < self.failover.calm_ms,
            failed_over: pausing.filter_map(|(other, _)| Some(self.fleet.get(other)?.name.clone())).collect(),
        }
    }

    /// Whether a cluster has failed over and is still silent. Its silence says nothing about the hub's network.
    fn is_known_lost(&self, cluster: &Uid) -> bool {
        self.failover.phases.get(cluster) == Some(&FailoverPhase::Lost)
            && !self.members.get(cluster).is_some_and(Member::is_heard)
    }

    fn census(&self, is_meant: impl Fn(&Uid, &Candidate) -> bool, is_heard: fn(&Member) -> bool) -> Census {
        let meant = self.fleet.iter().filter(|(uid, known)| is_counted(known) && is_meant(uid, known));
        meant.fold(Census::default(), |Census { all, heard }, (uid, _)| Census {
            all: all + 1,
            heard: heard + usize::from(self.members.get(uid).is_some_and(is_heard)),
        })
    }

    pub(super) fn look_at_cluster(&mut self, now: Now, uid: &Uid, in_ms: Option<u64>) {
        if let Some(in_ms) = in_ms {
            self.clusters_due.mark(uid, now.monotonic_ms + in_ms);
        }
    }
}

/// Whether the brake counts a cluster.
fn is_counted(cluster: &Candidate) -> bool {
    cluster.accepted && !cluster.deleting
}
