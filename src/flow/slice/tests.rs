//! Removals over sequences of edits, generations, and works.

mod staying;

use serde_json::{Value, json};

use super::*;
use crate::model::{
    object::{GroupVersionKind, ObjectName},
    placement::Why,
    report::{ComponentReport, Health, ObjectReport, ReplicaCount},
    revision::{RenderedManifest, ReplicasAt},
};
use crate::schedule::Keeps;

const EU: &str = "eu-uid";

fn config_map(name: &str) -> ObjectRef {
    ObjectRef { gvk: GroupVersionKind::new("", "v1", "ConfigMap"), name: ObjectName::new("default", name) }
}

fn blob_of(name: &str) -> (Digest, Bytes) {
    let bytes = Bytes::from(json!({"kind": "ConfigMap", "metadata": {"name": name}}).to_string());
    (Digest::of(&bytes), bytes)
}

/// A revision whose components each have one object of the same name.
fn revision(components: &[&str]) -> Revision {
    let component = |name: &&str| RenderedComponent {
        name: name.to_string(),
        type_: "worker".into(),
        manifests: vec![RenderedManifest { object: config_map(name), blob: blob_of(name).0, run: None }],
        demand: None,
        replicas: Some(ReplicasAt { manifest: 0, pointer: "/spec/replicas".into(), count: 1 }),
        ..RenderedComponent::default()
    };
    Revision {
        application: ObjectName::new("default", "app"),
        application_uid: "app-uid".into(),
        number: 1,
        spec_digest: Digest::of(b"spec"),
        application_blob: Digest::of(b"app"),
        components: components.iter().map(component).collect(),
    }
}

/// One Application in one cluster through a sequence of decisions.
struct Story {
    revisions: BTreeMap<String, Revision>,
    placement: Placement,
    reports: BTreeMap<Uid, Arc<Report>>,
    deleted: Option<Cause<'static>>,
    drained: BTreeMap<Uid, Cause<'static>>,
    dropped: BTreeSet<Uid>,
    allowed: AllowedRemovals,
    orphans: bool,
    silent: BTreeSet<Uid>,
    gone: BTreeSet<Uid>,
    /// Clusters that keep their revision.
    kept: BTreeSet<Uid>,
    rooms: BTreeMap<Uid, Room>,
    crowding: BTreeSet<(Uid, String)>,
    policies: Vec<Policy>,
    /// Objects that another Application lists, which runs elsewhere.
    wanted: Vec<&'static str>,
}

struct NoOthers;

impl runs::Others for NoOthers {
    fn ended(&self, _: &Uid, _: &ObjectRef, _: Digest) -> Option<Run> {
        None
    }
}

impl Story {
    fn new() -> Self {
        let placement = Placement {
            application: ObjectName::new("default", "app"),
            application_uid: "app-uid".into(),
            decision: 0,
            rows: Vec::new(),
            ..Placement::default()
        };
        Self {
            revisions: BTreeMap::new(),
            placement,
            reports: BTreeMap::new(),
            deleted: None,
            drained: BTreeMap::new(),
            dropped: BTreeSet::new(),
            allowed: AllowedRemovals::new(),
            orphans: false,
            silent: BTreeSet::new(),
            gone: BTreeSet::new(),
            kept: BTreeSet::new(),
            rooms: BTreeMap::new(),
            crowding: BTreeSet::new(),
            policies: Vec::new(),
            wanted: Vec::new(),
        }
    }

    /// Decides that `placed` of a new revision with `components` run in the cluster.
    fn decide(&mut self, components: &[&str], placed: &[(&str, u32)]) -> Option<&Row> {
        let name = format!("app-v{}", self.placement.decision + 1);
        self.revisions.insert(name.clone(), revision(components));
        self.decide_on(&name, placed)
    }

    fn decide_on(&mut self, name: &str, placed: &[(&str, u32)]) -> Option<&Row> {
        self.decide_in(name, &[(EU, placed)]);
        self.row()
    }

    fn decide_in(&mut self, name: &str, placed: &[(&str, &[(&str, u32)])]) {
        let share = |&(name, replicas): &(&str, u32)| {
            (name.to_owned(), Share { replicas: Some(replicas), reason: "because".into() })
        };
        let part = |&(cluster, placed): &(&str, &[(&str, u32)])| (cluster.into(), placed.iter().map(share).collect());
        let placed = placed.iter().filter(|(_, placed)| !placed.is_empty());
        let keeps = |cluster: &Uid| {
            let why = Why::KeepsRevision { revision: String::new(), detail: String::new() };
            (cluster.clone(), Keeps { why, fits: BTreeMap::new(), yields: BTreeMap::new() })
        };
        let kept = self.kept.iter().map(keeps).collect();
        let solution = Solution { shares: placed.map(part).collect(), kept, ..Solution::default() };
        let change = Change {
            orphans: self.orphans,
            previous: &self.placement,
            revision: (name, &self.revisions[name]),
            revisions: &|name| self.revisions.get(name),
            reports: &self.reports,
            names: &|cluster| cluster.as_str().trim_end_matches("-uid").into(),
            system_uid: &|_| String::new(),
            others: &NoOthers,
            dropped: &self.dropped,
            drained: &self.drained,
            allowed: &self.allowed,
            deleted: self.deleted,
            changed: Cause { author: "alice", trace: "changed" },
            is_heard: &|cluster| !self.silent.contains(cluster),
            is_gone: &|cluster| self.gone.contains(cluster),
            room: &|cluster| self.rooms.get(cluster),
            policies: &self.policies,
            crowding: &self.crowding,
            is_wanted: &|_, object| self.wanted.contains(&object.name.name.as_str()),
        };
        self.placement = place(&change, solution);
    }

    fn row(&self) -> Option<&Row> {
        self.placement.rows.first()
    }

    /// Names of what the work of a cluster lists.
    fn listed(&self, cluster: &str) -> Vec<String> {
        let Some(row) = self.placement.rows.iter().find(|row| row.cluster.as_str() == cluster) else {
            return Vec::new();
        };
        let bytes = |digest: &Digest| {
            let names = self.revisions.values().flat_map(objects_of);
            names.map(|name| blob_of(&name)).find(|(blob, _)| blob == digest).map(|(_, bytes)| bytes)
        };
        let work = work(&|name| self.revisions.get(name), row, &mut Results::default(), bytes).expect("a work");
        work.manifests.iter().map(|manifest| manifest.object.name.name.clone()).collect()
    }

    /// Author of the first removal, and the trace of the row.
    fn cause(&self) -> (&str, &str) {
        self.row().map(|row| (row.removals[0].author.as_str(), row.trace.as_str())).expect("a row")
    }

    fn ordered(&self) -> Vec<(String, RemovalReason)> {
        let removals = self.row().map(|row| row.removals.clone()).unwrap_or_default();
        removals.into_iter().map(|removal| (removal.object.name.name, removal.reason)).collect()
    }

    /// The agent reports the current generation: these objects applied and healthy, those removed.
    fn report(&mut self, applied: &[&str], removed: &[&str]) {
        let generation = self.row().map_or(0, |row| row.generation);
        let object = |name: &&str| ObjectReport {
            object: config_map(name),
            uid: Some(Uid::from(format!("{name}-uid"))),
            state: ObjectState::Applied,
            health: Health::Healthy,
            reason: String::new(),
            message: String::new(),
        };
        let report = Report {
            generation,
            components: applied.iter().map(|name| healthy(name)).collect(),
            objects: applied.iter().map(object).collect(),
            removed: removed.iter().map(|name| config_map(name)).collect(),
            ..Report::default()
        };
        self.reports.insert(EU.into(), Arc::new(report));
    }
}

fn objects_of(revision: &Revision) -> Vec<String> {
    let manifests = revision.components.iter().flat_map(|component| &component.manifests);
    manifests.map(|manifest| manifest.object.name.name.clone()).collect()
}

fn healthy(name: &str) -> ComponentReport {
    let replicas = Some(ReplicaCount { desired: 9, ready: 9, updated: 9, outdated: 0, bound: 9 });
    ComponentReport { name: name.into(), healthy: true, replicas, ..ComponentReport::default() }
}

#[test]
fn what_a_newer_revision_no_longer_lists_is_removed_with_its_author_and_uid() {
    let mut story = Story::new();
    story.decide(&["a", "b"], &[("a", 1), ("b", 1)]);
    story.report(&["a", "b"], &[]);
    let row = story.decide(&["a"], &[("a", 1)]).expect("a row").clone();
    let expected = Removal {
        object: config_map("b"),
        uid: Some("b-uid".into()),
        revision: "app-v1".into(),
        reason: RemovalReason::NotInRevision,
        author: "alice".into(),
    };
    assert_eq!(row.removals, [expected]);
    assert_eq!(row.generation, 2);
}

#[test]
fn editing_there_and_back_removes_nothing() {
    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.report(&["a"], &[]);
    story.decide(&["b"], &[("b", 1)]);
    assert_eq!((story.listed(EU), story.ordered()), (vec!["b".into(), "a".into()], vec![]));
    story.decide(&["a"], &[("a", 1)]);
    assert_eq!((story.listed(EU), story.ordered()), (vec!["a".into(), "b".into()], vec![]));
    story.report(&["a", "b"], &[]);
    story.decide_on("app-v3", &[("a", 1)]);
    assert_eq!(story.ordered(), [("b".to_owned(), RemovalReason::NotInRevision)], "b may have been applied meanwhile");
}

#[test]
fn a_removal_stays_until_this_generation_confirms_it() {
    let mut story = Story::new();
    story.decide(&["a", "b"], &[("a", 1), ("b", 1)]);
    story.decide(&["a"], &[("a", 1)]);
    story.decide(&["a", "c"], &[("a", 1), ("c", 1)]);
    assert_eq!(story.ordered(), [("b".to_owned(), RemovalReason::NotInRevision)]);
    let stale = Report { generation: 2, removed: vec![config_map("b")], ..Report::default() };
    story.reports.insert(EU.into(), Arc::new(stale));
    story.decide_on("app-v3", &[("a", 1), ("c", 1)]);
    assert_eq!(story.ordered().len(), 1, "an older generation's word does not count");
    story.report(&["a", "c"], &["b"]);
    story.decide_on("app-v3", &[("a", 1), ("c", 1)]);
    assert_eq!(story.ordered(), []);
}

#[test]
fn what_moved_away_is_removed_by_placement_and_the_row_goes_once_confirmed() {
    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.decide_on("app-v1", &[]);
    assert_eq!(story.ordered(), [("a".to_owned(), RemovalReason::PlacedElsewhere)]);
    assert_eq!(story.row().map(|row| row.removals[0].author.as_str()), Some("placement"));
    assert!(!all_confirmed(story.row().expect("a row"), None));
    story.report(&[], &["a"]);
    assert!(story.decide_on("app-v1", &[]).is_none());
    let back = story.decide_on("app-v1", &[("a", 1)]).map(|row| row.generation);
    assert_eq!(back, Some(4), "a row that comes back is newer than the one that went");
}

#[test]
fn data_is_removed_only_with_the_application_or_from_it() {
    let claim = GroupVersionKind::new("", "v1", "PersistentVolumeClaim");
    let with_claim = |component: &str| {
        let mut revision = revision(&[component]);
        let mut data = revision.components[0].manifests[0].clone();
        data.object = ObjectRef { gvk: claim.clone(), ..config_map("data") };
        Arc::make_mut(&mut revision.components)[0].manifests.push(data);
        revision
    };
    let start = || {
        let mut story = Story::new();
        story.revisions = [("v1".to_owned(), with_claim("db")), ("v2".to_owned(), with_claim("database"))].into();
        story.revisions.insert("v3".into(), revision(&[]));
        story.decide_on("v1", &[("db", 1)]);
        story.report(&["db"], &[]);
        let mut report = (*story.reports[&Uid::from(EU)]).clone();
        let data = ObjectRef { gvk: claim.clone(), ..config_map("data") };
        report.objects.push(ObjectReport { object: data, ..report.objects[0].clone() });
        story.reports.insert(EU.into(), Arc::new(report));
        story
    };
    let us = |name| [("us-uid", [(name, 1)])];
    let cause = Cause { author: "bob", trace: "t" };
    for (name, revision, component, is_drained, is_deleted, expected) in [
        ("moved", "v1", "db", false, false, vec![("db", RemovalReason::PlacedElsewhere)]),
        ("drained", "v1", "db", true, false, vec![("db", RemovalReason::ClusterDrained)]),
        ("listed by another component", "v2", "database", false, false, vec![("db", RemovalReason::NotInRevision)]),
        (
            "taken out of the Application, also while its cluster is drained",
            "v3",
            "",
            true,
            false,
            vec![("db", RemovalReason::NotInRevision), ("data", RemovalReason::NotInRevision)],
        ),
        (
            "the Application is deleted",
            "v1",
            "",
            false,
            true,
            vec![("db", RemovalReason::ApplicationDeleted), ("data", RemovalReason::ApplicationDeleted)],
        ),
    ] {
        let mut story = start();
        let before = story.placement.clone();
        story.drained = is_drained.then(|| (EU.into(), cause)).into_iter().collect();
        story.deleted = is_deleted.then_some(cause);
        let placed = us(component);
        let placed: Vec<(&str, &[(&str, u32)])> =
            placed.iter().filter(|_| !component.is_empty()).map(|(cluster, part)| (*cluster, &part[..])).collect();
        story.decide_in(revision, &placed);
        if revision == "v2" {
            let report = Report {
                generation: story.placement.decision,
                components: vec![healthy(component)],
                ..Report::default()
            };
            story.reports.insert("us-uid".into(), Arc::new(report));
            story.decide_in(revision, &placed);
        }
        let expected: Vec<_> = expected.into_iter().map(|(name, reason)| (name.to_owned(), reason)).collect();
        assert_eq!(story.ordered(), expected, "{name}");
        let left = left_behind(&before, &story.placement, &|name| story.revisions.get(name));
        let left: Vec<_> = left.iter().map(|(row, object)| (&*row.cluster_name, &*object.name.name)).collect();
        let stays = expected.iter().all(|(name, _)| name != "data");
        assert_eq!(left, if stays { vec![("eu", "data")] } else { vec![] }, "{name}");
    }
}

#[test]
fn data_that_another_application_lists_is_withheld_until_that_one_has_it_or_lists_it_no_more() {
    let claim = GroupVersionKind::new("", "v1", "PersistentVolumeClaim");
    let mut story = Story::new();
    let mut first = revision(&["web", "db", "data"]);
    Arc::make_mut(&mut first.components)[2].manifests[0].object.gvk = claim;
    story.revisions.insert("v1".into(), first);
    story.decide_on("v1", &[("web", 1), ("db", 1), ("data", 1)]);
    story.report(&["web", "db"], &[]);
    story.wanted = vec!["db", "data"];
    story.decide(&["web"], &[("web", 1)]);
    assert_eq!(story.ordered(), [("db".to_owned(), RemovalReason::NotInRevision)]);
    story.report(&["web"], &["db"]);
    story.decide_on("app-v2", &[("web", 1)]);
    assert_eq!(story.ordered(), []);
    let again = || Story { placement: story.placement.clone(), revisions: story.revisions.clone(), ..Story::new() };
    let (mut deleted, mut moved) = (again(), again());
    story.wanted.clear();
    story.decide_on("app-v2", &[("web", 1)]);
    assert_eq!(story.ordered(), [("data".to_owned(), RemovalReason::NotInRevision)]);

    // The Application leaves the cluster: its row remembers the data.
    moved.wanted = vec!["data"];
    moved.decide_on("app-v2", &[]);
    moved.report(&[], &["web"]);
    let row = moved.decide_on("app-v2", &[]).cloned().expect("a row that remembers the data");
    assert!(row.only_removes() && row.removals.is_empty() && row.withheld.len() == 1);
    moved.wanted.clear();
    moved.decide_on("app-v2", &[]);
    assert_eq!(moved.ordered(), [("data".to_owned(), RemovalReason::NotInRevision)]);

    // A deletion does not wait for the other Application.
    deleted.wanted = vec!["data"];
    deleted.deleted = Some(Cause { author: "bob", trace: "t" });
    deleted.decide_on("app-v2", &[]);
    assert_eq!(deleted.ordered(), [("web".to_owned(), RemovalReason::ApplicationDeleted)]);
    deleted.report(&[], &["web"]);
    let before = deleted.placement.clone();
    assert!(deleted.decide_on("app-v2", &[]).is_none());
    let left = left_behind(&before, &deleted.placement, &|name| deleted.revisions.get(name));
    assert_eq!(left.len(), 1, "its data stays");
}

#[test]
fn a_cluster_that_only_data_is_left_in_is_told_once_that_the_application_has_left() {
    let mut story = Story::new();
    let mut revision = revision(&["data"]);
    Arc::make_mut(&mut revision.components)[0].manifests[0].object.gvk =
        GroupVersionKind::new("", "v1", "PersistentVolumeClaim");
    story.revisions.insert("v1".into(), revision);
    story.decide_on("v1", &[("data", 1)]);
    let row = story.decide_on("v1", &[]).cloned().expect("a row until the agent knows");
    assert!(row.only_removes() && row.removals.is_empty() && row.generation == 2);
    assert!(!confirms(&row, None));
    assert_eq!(story.decide_on("v1", &[]).map(|row| row.generation), Some(2), "silence is no answer");
    story.report(&[], &[]);
    assert!(confirms(&row, story.reports.get(&Uid::from(EU)).map(Arc::as_ref)));
    assert!(story.decide_on("v1", &[]).is_none());
}

#[test]
fn a_removal_names_the_user_who_asked_for_it() {
    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.allowed = [(EU.into(), [("a".to_owned(), "dora".to_owned())].into())].into();
    story.decide_on("app-v1", &[]);
    assert_eq!(story.ordered(), [("a".to_owned(), RemovalReason::PlacedElsewhere)]);
    assert_eq!(story.cause().0, "dora");
}

#[test]
fn generations_go_up_with_content_only() {
    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    let first = story.row().cloned();
    story.decide_on("app-v1", &[("a", 1)]);
    assert_eq!(story.row().cloned(), first);
    story.decide_on("app-v1", &[("a", 2)]);
    assert_eq!(story.row().map(|row| row.generation), Some(3));
}

#[test]
fn deletion_and_drain_say_so_and_an_orphan_keeps_running() {
    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.drained = [(EU.into(), Cause { author: "bob", trace: "drained" })].into();
    story.decide_on("app-v1", &[]);
    assert_eq!(story.ordered(), [("a".to_owned(), RemovalReason::ClusterDrained)]);
    assert_eq!(story.cause(), ("bob", "drained"));

    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.deleted = Some(Cause { author: "carol", trace: "deleted" });
    story.decide_on("app-v1", &[]);
    assert_eq!(story.ordered(), [("a".to_owned(), RemovalReason::ApplicationDeleted)]);
    assert_eq!(story.cause(), ("carol", "deleted"), "who deleted it, not who changed it last");

    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    let revision = revision(&["a"]);
    (story.deleted, story.orphans) = (Some(Cause { author: "carol", trace: "deleted" }), true);
    let row = story.decide_on("app-v1", &[]).cloned().expect("a row until the agent has let go");
    assert_eq!(row.removals[0].reason, RemovalReason::Orphaned);
    let last = work(&|_| Some(&revision), &row, &mut Results::default(), |_| None).expect("a work");
    assert!(last.orphans() && last.removals[0].reason == RemovalReason::ApplicationDeleted, "{last:?}");

    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.dropped = [EU.into()].into();
    assert!(story.decide_on("app-v1", &[]).is_none());
}

#[test]
fn what_only_a_report_names_is_removed_too_and_what_is_not_ours_never() {
    let mut story = Story::new();
    story.decide(&["a"], &[("a", 1)]);
    story.report(&["a", "stray"], &[]);
    let mut report = (*story.reports[&Uid::from(EU)]).clone();
    let foreign =
        ObjectReport { object: config_map("foreign"), state: ObjectState::Refused, ..report.objects[0].clone() };
    report.objects.push(foreign);
    story.reports.insert(EU.into(), Arc::new(report));
    story.decide_on("app-v1", &[("a", 2)]);
    assert_eq!(story.ordered(), [("stray".to_owned(), RemovalReason::NotInRevision)]);
}

#[test]
fn clusters_share_blobs_though_their_replicas_differ() {
    let revision = revision(&["a"]);
    let (blob, bytes) = blob_of("a");
    let mut row = Story::new().decide(&["a"], &[("a", 3)]).cloned().expect("a row");
    let mut results = Results::default();
    let find = |digest: &Digest| (*digest == blob).then(|| bytes.clone());
    let revisions = |_: &str| Some(&revision);
    let three = work(&revisions, &row, &mut results, find).expect("a work");
    let mut patched: Value = serde_json::from_slice(&bytes).expect("json");
    patched["spec"] = json!({"replicas": 3});
    assert_eq!(three.manifests[0].blob, blob);
    assert_eq!(three.manifests[0].result, Digest::of_json(&patched));
    assert_eq!(work(&revisions, &row, &mut results, |_| None).as_ref(), Ok(&three), "remembered");

    row.components.insert("a".into(), Share { replicas: Some(1), reason: String::new() });
    let one = work(&revisions, &row, &mut results, |_| None).expect("no bytes are needed where nothing is patched");
    assert_eq!((one.manifests[0].result, one.manifests[0].patches.len()), (blob, 0));
    row.components.insert("a".into(), Share { replicas: Some(9), reason: String::new() });
    assert_eq!(work(&revisions, &row, &mut results, |_| None), Err(Error::MissingBlob(blob)));
    let missing = Err(Error::MissingRevision("app-v1".into()));
    assert_eq!(work(&|_| None, &row, &mut results, |_| None), missing);
}

mod properties {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Whatever the sequence of edits and of reports, every object that may be in the member is either listed by
        /// the newest work or ordered away by it.
        #[test]
        fn nothing_is_lost_over_any_sequence_of_edits(
            edits in prop::collection::vec((prop::collection::btree_set(0usize..4, 0..4), any::<bool>()), 1..10),
        ) {
            let names = ["a", "b", "c", "d"];
            let mut story = Story::new();
            let mut present: BTreeSet<&str> = BTreeSet::new();
            for (chosen, reports) in edits {
                let components: Vec<&str> = chosen.iter().map(|&index| names[index]).collect();
                let placed: Vec<(&str, u32)> = components.iter().map(|name| (*name, 1)).collect();
                story.decide(&components, &placed);
                let removed: BTreeSet<String> = story.ordered().into_iter().map(|(name, _)| name).collect();
                present.extend(&components);
                let listed = story.listed(EU);
                for name in &present {
                    prop_assert!(listed.iter().any(|it| it == name) != removed.contains(*name), "{name} of {present:?}");
                }
                if reports {
                    let gone: Vec<&str> = present.iter().copied().filter(|name| removed.contains(*name)).collect();
                    story.report(&components, &gone);
                    present.retain(|name| !gone.contains(name));
                }
            }
        }
    }
}

#[test]
fn a_cluster_that_keeps_its_revision_gets_nothing_of_the_next() {
    let mut story = Story::new();
    story.decide(&["web", "old"], &[("web", 2), ("old", 1)]);
    let before = story.row().cloned().expect("a row");
    story.kept = [EU.into()].into();
    let row = story.decide(&["web", "new"], &[("web", 2), ("old", 1)]).cloned();
    assert_eq!((row.as_ref(), story.placement.revision.as_str()), (Some(&before), "app-v2"), "its work is the same");
    let row = story.decide(&["web"], &[("web", 1), ("old", 1)]).expect("a row");
    assert_eq!((row.revision.as_str(), row.generation, row.removals.len()), ("app-v1", 3, 0), "it may be scaled");
    story.kept.clear();
    let row = story.decide(&["web"], &[("web", 1)]).expect("a row");
    assert_eq!((row.revision.as_str(), row.removals.len()), ("app-v4", 1));
}
