use std::{collections::BTreeMap, sync::Arc};

use serde_json::json;

use super::*;
use crate::{
    diff::{Cause, Seen},
    model::{
        ObjectName, ObjectRef, Placement, Report, Timestamp, Uid,
        placement::{Hold, Row, Share},
        revision::{RenderedComponent, RenderedManifest, Revision},
        run::PastRun,
        work::{PLACEMENT_AUTHOR, Removal, RemovalReason},
    },
};

fn job(image: &str) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "pay", "namespace": "shop"},
        "spec": {"backoffLimit": 2, "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "pay", "image": image}]}}}})
}

/// Stored by hubs and written into members: were it another one, every Job would run again at the next edit.
#[test]
fn the_digest_of_a_run_never_changes() {
    let digest = content(&job("pay:1")).expect("a Job runs to an end").to_string();
    assert_eq!(digest, "0ab2401d75b0769dc3aad9d59a689f692f65052c8636b04ba441878789349eb7");
}

#[test]
fn a_run_is_what_cannot_be_changed_in_place() {
    let first = content(&job("pay:1"));
    for (name, pointer, value, is_same) in [
        ("the revision's label", "/metadata/labels", json!({"app.oam.dev/appRevision": "a-v2"}), true),
        ("another limit", "/spec/backoffLimit", json!(5), true),
        ("another time to live", "/spec/ttlSecondsAfterFinished", json!(5), true),
        ("another image", "/spec/template/spec/containers/0/image", json!("pay:2"), false),
        ("an annotation of its pods", "/spec/template/metadata/annotations", json!({"again": "1"}), false),
        ("another number of completions", "/spec/completions", json!(2), false),
    ] {
        let mut edited = job("pay:1");
        assert!(crate::model::pointer::set(&mut edited, pointer, value), "{name}");
        assert_eq!(content(&edited) == first, is_same, "{name}");
    }
    let pod = |policy: &str| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"restartPolicy": policy}});
    assert!(content(&pod("Never")).is_some() && content(&pod("OnFailure")).is_some());
    assert!(content(&pod("Always")).is_none(), "it never ends");
    assert!(task(&pod("Always")).is_some_and(|task| task.is_fixed), "and cannot be changed in place either");
    assert!(task(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}})).is_none());
}

const SPARK: &str = "sparkoperator.k8s.io/v1beta2";
const VOLCANO: &str = "batch.volcano.sh/v1alpha1";

#[test]
fn custom_kinds_may_end_whatever_their_group_is_called() {
    let may_end = |group: &str, kind: &str| may_end(&GroupVersionKind::new(group, "v1", kind));
    assert!(may_end("sparkoperator.k8s.io", "SparkApplication") && may_end("batch.volcano.sh", "Job"));
    assert!(!may_end("networking.k8s.io", "Ingress") && !may_end("apps", "Deployment"));
}

#[test]
fn an_end_is_read_from_the_status() {
    let with = |api_version: &str, kind: &str, status: Value| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}, "spec": {"restartPolicy": "Never"}, "status": status});
    let condition = |type_: &str, status: &str| json!({"conditions": [{"type": type_, "status": status, "reason": "Why", "message": "words"}]});
    let timed = |type_: &str, status: &str| {
        let mut value = condition(type_, status);
        value["completionTime"] = json!("2026-01-01T00:00:00Z");
        value
    };
    let (well, badly) = (Some(RunState::Succeeded), Some(RunState::Failed));
    for (name, live, expected) in [
        ("a Job that runs", with("batch/v1", "Job", json!({"active": 1})), None),
        ("a Job that is about to complete", with("batch/v1", "Job", condition("SuccessCriteriaMet", "True")), None),
        ("a complete Job", with("batch/v1", "Job", condition("Complete", "True")), well),
        ("a failed Job", with("batch/v1", "Job", condition("Failed", "True")), badly),
        ("a Pod that runs", with("v1", "Pod", json!({"phase": "Running"})), None),
        ("a complete Pod", with("v1", "Pod", json!({"phase": "Succeeded"})), well),
        ("a failed Pod", with("v1", "Pod", json!({"phase": "Failed", "reason": "Evicted"})), badly),
        ("a PipelineRun that runs", with("tekton.dev/v1", "PipelineRun", condition("Succeeded", "Unknown")), None),
        ("a PipelineRun", with("tekton.dev/v1", "PipelineRun", timed("Succeeded", "True")), well),
        ("a failed PipelineRun", with("tekton.dev/v1", "PipelineRun", timed("Succeeded", "False")), badly),
        (
            "a failed Backup",
            with("velero.io/v1", "Backup", json!({"phase": "Failed", "completionTimestamp": "2026"})),
            badly,
        ),
        ("a kind that reconciles", with("example.io/v1", "Thing", condition("Failed", "True")), None),
        ("an installed operator", with("operators.example.io/v1", "Thing", json!({"phase": "Succeeded"})), None),
        (
            "a Spark application",
            with(
                SPARK,
                "SparkApplication",
                json!({"terminationTime": "2026", "applicationState": {"state": "COMPLETED"}}),
            ),
            well,
        ),
        (
            "a Spark application of which only the time is known",
            with(SPARK, "SparkApplication", json!({"terminationTime": "2026"})),
            well,
        ),
        (
            "a failed Spark application",
            with(
                SPARK,
                "SparkApplication",
                json!({"terminationTime": "2026", "applicationState": {"state": "FAILED"}}),
            ),
            badly,
        ),
        (
            "a Spark application that is tried again",
            with(
                SPARK,
                "SparkApplication",
                json!({"terminationTime": "2026", "applicationState": {"state": "PENDING_RERUN"}}),
            ),
            None,
        ),
        ("a Volcano Job that runs", with(VOLCANO, "Job", json!({"state": {"phase": "Running"}})), None),
        ("a Volcano Job", with(VOLCANO, "Job", json!({"state": {"phase": "Completed"}})), well),
        ("a Ray job", with("ray.io/v1", "RayJob", json!({"jobStatus": "SUCCEEDED", "endTime": "2026"})), well),
        ("a load test", with("k6.io/v1alpha1", "TestRun", json!({"stage": "finished"})), well),
    ] {
        assert_eq!(ended(&live).map(|(state, _)| state), expected, "{name}");
    }
    let mut killed = with("v1", "Pod", json!({"phase": "Failed"}));
    killed["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    assert_eq!(ended(&killed), None, "a Pod that ends because it is deleted");
    assert_eq!(ended(&with("batch/v1", "Job", condition("Failed", "True"))).expect("failed").1, "Why: words");
    // Only a kind that ends has a time to live: its other words are an end as well.
    for (status, expected) in [
        (json!({"phase": "Succeeded"}), well),
        (json!({"state": {"phase": "Failed"}}), badly),
        (condition("Failed", "True"), badly),
        (json!({"phase": "Restarting"}), None),
        (json!({"phase": "Sealed"}), None),
    ] {
        let mut live = with("example.io/v1", "Thing", status.clone());
        live["spec"]["ttlSecondsAfterFinished"] = json!(3);
        assert_eq!(ended(&live).map(|(state, _)| state), expected, "{status}");
    }
}

#[test]
fn an_object_is_changed_in_place_replaced_or_left_by_what_it_runs() {
    use RunState::{Running, Succeeded};
    let task = task(&job("pay:2")).expect("a Job runs to an end");
    let uid = Uid::from("live");
    let live = |image: Option<&str>| {
        let run = image.and_then(|image| content(&job(image)));
        Known::Present(Seen { uid: uid.clone(), run, ..Seen::default() })
    };
    let (apply, replace) = (Action::Apply(Cause::Changed), Action::Replace(uid.clone()));
    for (name, last, known, expected) in [
        ("it runs: another label", Some(run("pay:2", Running, "")), live(Some("pay:2")), &apply),
        ("it has ended: another label", Some(run("pay:2", Succeeded, "")), live(Some("pay:2")), &apply),
        ("other pods", Some(run("pay:1", Succeeded, "")), live(Some("pay:1")), &replace),
        ("other pods, made by an older agent", Some(run("pay:1", Running, "")), live(None), &replace),
        ("made by an older agent, no run known", None, live(None), &apply),
        ("ended and gone", Some(run("pay:2", Succeeded, "")), Known::Absent, &Action::Nothing),
        ("ended and not looked at", Some(run("pay:2", Succeeded, "")), Known::Nothing, &Action::Nothing),
        ("gone, and its end was not seen", Some(run("pay:2", Running, "")), Known::Absent, &Action::Nothing),
        ("runs elsewhere", Some(run("pay:2", Running, "us")), Known::Absent, &Action::Nothing),
        (
            "other pods, and what is wanted has run before",
            Some(run("pay:2", Succeeded, "")),
            live(Some("pay:1")),
            &replace,
        ),
        ("gone, and other pods are wanted", Some(run("pay:1", Succeeded, "")), Known::Absent, &apply),
    ] {
        assert_eq!(action(&task, last.as_ref(), &known, apply.clone()), *expected, "{name}");
    }
}

// --- what a placement remembers

fn reference() -> ObjectRef {
    ObjectRef::of(&job("pay:1")).expect("an object")
}

fn revision(image: &str) -> Revision {
    let manifest = RenderedManifest { object: reference(), blob: Digest::of(b""), run: content(&job(image)) };
    let demand = Some(crate::model::Demand::default());
    Revision {
        application: ObjectName::new("shop", "pay"),
        application_uid: "app".into(),
        number: 1,
        spec_digest: Digest::of(b""),
        application_blob: Digest::of(b""),
        components: [RenderedComponent {
            name: "pay".into(),
            manifests: vec![manifest],
            demand,
            ..RenderedComponent::default()
        }]
        .into(),
    }
}

fn run(image: &str, state: RunState, elsewhere: &str) -> Run {
    let content = content(&job(image)).expect("a Job");
    Run { object: reference(), content, state, elsewhere: elsewhere.into(), message: String::new() }
}

fn shares(clusters: &[&str]) -> BTreeMap<Uid, BTreeMap<String, Share>> {
    let share = || Share { replicas: None, reason: String::new() };
    clusters.iter().map(|&cluster| (Uid::from(cluster), [("pay".to_owned(), share())].into())).collect()
}

fn placement(rows: &[(&str, Vec<Run>)], past: &[(&str, Run)]) -> Placement {
    let row = |(cluster, runs): &(&str, Vec<Run>)| Row {
        cluster: Uid::from(*cluster),
        cluster_name: (*cluster).to_owned(),
        generation: 1,
        revision: "pay-v1".into(),
        components: shares(&[cluster]).remove(&Uid::from(*cluster)).unwrap_or_default(),
        runs: runs.clone(),
        ..Row::default()
    };
    let past_run = |(cluster, run): &(&str, Run)| PastRun {
        cluster: Uid::from(*cluster),
        cluster_name: (*cluster).to_owned(),
        system_uid: format!("system-{}", cluster.split('-').next().unwrap_or_default()),
        run: run.clone(),
    };
    Placement {
        application: ObjectName::new("shop", "pay"),
        application_uid: "app".into(),
        decision: 1,
        rows: rows.iter().map(row).collect(),
        past_runs: past.iter().map(past_run).collect(),
        ..Placement::default()
    }
}

struct Alone;

impl Others for Alone {
    fn ended(&self, _: &Uid, _: &ObjectRef, _: Digest) -> Option<Run> {
        None
    }
}

/// Another Application that has run `pay:1` in `eu`.
struct Neighbour;

impl Others for Neighbour {
    fn ended(&self, cluster: &Uid, object: &ObjectRef, content: Digest) -> Option<Run> {
        let run = run("pay:1", RunState::Succeeded, "");
        (cluster.as_str() == "eu" && *object == run.object && content == run.content).then_some(run)
    }
}

/// A cluster `eu-2` is `eu` joined again.
fn nothing() -> Next<'static> {
    static SHARES: BTreeMap<Uid, BTreeMap<String, Share>> = BTreeMap::new();
    static REMOVALS: BTreeMap<Uid, Vec<Removal>> = BTreeMap::new();
    static OFF: BTreeMap<Uid, String> = BTreeMap::new();
    Next {
        older: const { &BTreeMap::new() },
        revision: "pay-v2",
        stand_ins: &[],
        off: &OFF,
        shares: &SHARES,
        holds: &[],
        removals: &REMOVALS,
        system_uid: &|cluster| format!("system-{}", cluster.as_str().split('-').next().unwrap_or_default()),
        others: &Alone,
    }
}

fn leaves(cluster: &str) -> Hold {
    let since = Timestamp::from_seconds(0);
    Hold {
        component: "pay".into(),
        cluster: cluster.into(),
        replicas: None,
        waits_for: "us".into(),
        since,
        until: None,
    }
}

fn removal() -> Removal {
    Removal {
        object: reference(),
        uid: None,
        revision: "pay-v1".into(),
        reason: RemovalReason::ClusterDrained,
        author: PLACEMENT_AUTHOR.into(),
    }
}

/// What is known of runs by cluster.
type Rows = Vec<(&'static str, Vec<Run>)>;

struct Case {
    name: &'static str,
    before: Rows,
    past: Vec<(&'static str, Run)>,
    /// Where the component is from now on.
    clusters: &'static [&'static str],
    holds: Vec<Hold>,
    /// Clusters that have yet to remove it.
    removed: &'static [&'static str],
    after: Rows,
    /// Runs remembered of clusters that it has left.
    left: usize,
}

fn case(name: &'static str, before: Rows, clusters: &'static [&'static str], after: Rows) -> Case {
    Case { name, before, past: Vec::new(), clusters, holds: Vec::new(), removed: &[], after, left: 0 }
}

#[test]
fn a_copy_that_moves_takes_its_run_along() {
    use RunState::{Running, Succeeded};
    let done = |elsewhere: &str| run("pay:1", Succeeded, elsewhere);
    let on = |elsewhere: &str| run("pay:1", Running, elsewhere);
    let holds = || vec![leaves("eu")];
    for case in [
        case("stays", vec![("eu", vec![done("")])], &["eu"], vec![("eu", vec![done("")])]),
        case("moved at once", vec![("eu", vec![done("")])], &["us"], vec![("us", vec![done("eu")])]),
        Case {
            holds: holds(),
            ..case(
                "moves while it runs: the new cluster waits",
                vec![("eu", vec![on("")])],
                &["eu", "us"],
                vec![("eu", vec![on("")]), ("us", vec![on("eu")])],
            )
        },
        Case {
            holds: holds(),
            ..case(
                "moves before anything was heard of it: it may run",
                vec![("eu", vec![])],
                &["eu", "us"],
                vec![("us", vec![on("eu")])],
            )
        },
        Case {
            holds: holds(),
            ..case(
                "it ended where it was",
                vec![("eu", vec![done("")]), ("us", vec![on("eu")])],
                &["eu", "us"],
                vec![("eu", vec![done("")]), ("us", vec![done("eu")])],
            )
        },
        Case {
            holds: holds(),
            ..case(
                "of two that come one takes the run, the other has its own",
                vec![("eu", vec![on("")])],
                &["ap", "eu", "us"],
                vec![("ap", vec![on("eu")]), ("eu", vec![on("")])],
            )
        },
        Case {
            holds: holds(),
            ..case(
                "one that waits goes on waiting, whichever comes",
                vec![("eu", vec![on("")]), ("us", vec![on("eu")])],
                &["ap", "eu", "us"],
                vec![("eu", vec![on("")]), ("us", vec![on("eu")])],
            )
        },
        case("lost while it ran: it begins anew", vec![("eu", vec![on("")])], &["us"], vec![]),
        Case {
            removed: &["eu"],
            ..case("removed while it runs", vec![("eu", vec![on("")])], &["us"], vec![("us", vec![on("eu")])])
        },
        Case {
            removed: &["eu"],
            ..case(
                "removed before anything was heard of it",
                vec![("eu", vec![])],
                &["us"],
                vec![("us", vec![on("eu")])],
            )
        },
        Case {
            removed: &["eu"],
            ..case(
                "its removal is not confirmed yet",
                vec![("eu", vec![]), ("us", vec![on("eu")])],
                &["us"],
                vec![("us", vec![on("eu")])],
            )
        },
        case("lost while another waited", vec![("eu", vec![on("")]), ("us", vec![on("eu")])], &["us"], vec![]),
        case(
            "a copy more has a run of its own",
            vec![("eu", vec![done("")])],
            &["eu", "us"],
            vec![("eu", vec![done("")])],
        ),
        Case { left: 1, ..case("a copy less", vec![("eu", vec![done("")]), ("us", vec![])], &["us"], vec![]) },
        Case {
            past: vec![("eu", done(""))],
            ..case("it comes back", vec![("us", vec![])], &["eu", "us"], vec![("eu", vec![done("")])])
        },
        Case {
            past: vec![("eu", done(""))],
            ..case("the only copy comes back elsewhere", vec![], &["us"], vec![("us", vec![done("eu")])])
        },
    ] {
        let Case { name, before, past, clusters, holds, removed, after, left } = case;
        let previous = placement(&before, &past);
        let removals: BTreeMap<Uid, Vec<Removal>> =
            removed.iter().map(|&cluster| (cluster.into(), vec![removal()])).collect();
        let next = Next { shares: &shares(clusters), holds: &holds, removals: &removals, ..nothing() };
        let memory = carried(&previous, &BTreeMap::new(), &revision("pay:1"), next);
        let after: BTreeMap<Uid, Vec<Run>> =
            after.into_iter().map(|(cluster, runs)| (Uid::from(cluster), runs)).collect();
        assert_eq!(memory.rows, after, "{name}");
        assert_eq!(memory.past.len(), left, "{name}");
        let next = Next { removals: &BTreeMap::new(), ..next };
        let edited = carried(&previous, &BTreeMap::new(), &revision("pay:2"), next);
        let begun = edited.rows.keys().filter(|_| holds.is_empty()).count();
        assert_eq!(begun, 0, "{name}: other pods are another run");
    }
}

/// The next placement of `previous`, as far as runs matter.
fn edited(
    previous: &Placement,
    revision: &Revision,
    clusters: &'static [&'static str],
    others: &dyn Others,
) -> Placement {
    let name = format!("pay-v{}", previous.decision + 1);
    let shares = shares(if revision.components.is_empty() { &[] } else { clusters });
    let next = Next { revision: &name, shares: &shares, others, ..nothing() };
    let Memory { mut rows, past } = carried(previous, &BTreeMap::new(), revision, next);
    let rows: Rows =
        clusters.iter().map(|&cluster| (cluster, rows.remove(&cluster.into()).unwrap_or_default())).collect();
    let mut placement = placement(&rows, &[]);
    placement.rows.iter_mut().for_each(|row| row.revision.clone_from(&name));
    Placement { decision: previous.decision + 1, past_runs: past, ..placement }
}

#[test]
fn what_an_edit_brings_back_does_not_run_again() {
    use RunState::Succeeded;
    let done = |image: &str| vec![run(image, Succeeded, "")];
    let (first, second) = (revision("pay:1"), revision("pay:2"));
    let without = Revision { components: [].into(), ..revision("pay:1") };
    let before = || placement(&[("eu", done("pay:1"))], &[]);
    let mut other = edited(&before(), &second, &["eu"], &Alone);
    assert_eq!(other.rows[0].runs, [], "other pods are another run");
    assert_eq!(changed_by(&before(), &second).into_values().collect::<Vec<_>>(), [false]);
    other.rows[0].runs = done("pay:2");
    assert_eq!(changed_by(&other, &first).into_values().collect::<Vec<_>>(), [true]);
    let back = edited(&other, &first, &["eu"], &Alone);
    assert_eq!(back.rows[0].runs, done("pay:1"), "a rollback");
    assert_eq!(back.past_runs.len(), 1, "{:?}", back.past_runs);
    assert_eq!(edited(&back, &second, &["eu"], &Alone).rows[0].runs, done("pay:2"), "and forward again");
    assert_eq!(edited(&other, &first, &["us"], &Alone).rows[0].runs, [run("pay:1", Succeeded, "eu")], "elsewhere");
    let gone = edited(&before(), &without, &["eu"], &Alone);
    assert_eq!(edited(&gone, &first, &["eu"], &Alone).rows[0].runs, done("pay:1"), "taken out and put back");

    let lost = edited(&placement(&[("eu", done("pay:1")), ("us", done("pay:1"))], &[]), &first, &["us"], &Alone);
    let again = edited(&lost, &first, &["eu-2", "us"], &Alone);
    assert_eq!(again.rows[0].runs, done("pay:1"), "its cluster has joined again");
    assert_eq!(edited(&lost, &first, &["ap", "us"], &Alone).rows[0].runs, [], "a new cluster has its own run");

    let none = placement(&[], &[]);
    assert_eq!(edited(&none, &first, &["eu"], &Neighbour).rows[0].runs, done("pay:1"), "of another Application");
    assert_eq!(edited(&none, &first, &["us"], &Neighbour).rows[0].runs, [], "which ran in another cluster");
}

#[test]
fn only_the_last_versions_are_remembered() {
    let mut placement = placement(&[("eu", vec![])], &[]);
    for version in 0..30 {
        let image = format!("pay:{version}");
        placement = edited(&placement, &revision(&image), &["eu"], &Alone);
        placement.rows[0].runs = vec![run(&image, RunState::Succeeded, "")];
    }
    assert_eq!(placement.past_runs.len(), 10);
    assert_eq!(placement.past_runs[0].run, run("pay:28", RunState::Succeeded, ""));
    let same = edited(&placement, &revision("pay:29"), &["eu"], &Alone);
    assert_eq!(same.past_runs, placement.past_runs, "at rest nothing changes");
}

#[test]
fn the_schedule_of_a_cron_job_goes_on_in_one_cluster_at_a_time() {
    let cron =
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report", "namespace": "shop"}});
    let object = ObjectRef::of(&cron).expect("an object");
    let content = content(&cron).expect("has one schedule");
    let mut revision = revision("pay:1");
    Arc::make_mut(&mut revision.components)[0].manifests =
        vec![RenderedManifest { object: object.clone(), blob: Digest::of(b""), run: Some(content) }];
    let on =
        |elsewhere: &str| vec![Run { object: object.clone(), content, ..run("pay:1", RunState::Running, elsewhere) }];
    // A cluster that is only to remove it has no part any more.
    for (name, before, gone, clusters, holds, removed, after) in [
        ("has its place", vec![("eu", vec![])], &[][..], &["eu"][..], vec![], &[][..], vec![]),
        ("is to move", vec![("eu", vec![])], &[], &["eu", "us"], vec![leaves("eu")], &[], vec![("us", on("eu"))]),
        (
            "is being removed",
            vec![("eu", vec![]), ("us", on("eu"))],
            &[],
            &["us"],
            vec![],
            &["eu"],
            vec![("us", on("eu"))],
        ),
        (
            "its Jobs run on",
            vec![("eu", vec![]), ("us", on("eu"))],
            &["eu"],
            &["us"],
            vec![],
            &["eu"],
            vec![("us", on("eu"))],
        ),
        ("its Jobs have ended", vec![("eu", vec![]), ("us", on("eu"))], &["eu"], &["us"], vec![], &[], vec![]),
        (
            "got another place while its Jobs run on",
            vec![("eu", vec![])],
            &["eu"],
            &["us"],
            vec![],
            &["eu"],
            vec![("us", on("eu"))],
        ),
        (
            "moves on before it has begun",
            vec![("eu", vec![]), ("us", on("eu"))],
            &["eu"],
            &["asia", "us"],
            vec![leaves("us")],
            &["eu"],
            vec![("asia", on("eu")), ("us", on("eu"))],
        ),
        (
            "goes back before it has begun",
            vec![("eu", vec![]), ("us", on("eu"))],
            &["eu"],
            &["eu", "us"],
            vec![leaves("us")],
            &[],
            vec![("us", on("eu"))],
        ),
        (
            "goes back, and its old place was never left",
            vec![("eu", vec![]), ("us", on("eu"))],
            &[],
            &["eu", "us"],
            vec![leaves("us")],
            &[],
            vec![("us", on("eu"))],
        ),
        ("one copy less", vec![("eu", vec![]), ("us", vec![])], &[], &["us"], vec![], &["eu"], vec![]),
    ] {
        let mut previous = placement(&before, &[]);
        for row in previous.rows.iter_mut().filter(|row| gone.contains(&row.cluster_name.as_str())) {
            row.components.clear();
        }
        let order = || vec![Removal { object: object.clone(), ..removal() }];
        let removals: BTreeMap<Uid, Vec<Removal>> = removed.iter().map(|&cluster| (cluster.into(), order())).collect();
        let next = Next { shares: &shares(clusters), holds: &holds, removals: &removals, ..nothing() };
        let memory = carried(&previous, &BTreeMap::new(), &revision, next);
        let after: BTreeMap<Uid, Vec<Run>> =
            after.into_iter().map(|(cluster, runs)| (Uid::from(cluster), runs)).collect();
        assert_eq!((memory.rows, memory.past), (after, vec![]), "{name}");
    }
}

#[test]
fn reports_say_more_of_runs_than_a_placement_knows() {
    use RunState::{Running, Succeeded};
    let (on, done) = (run("pay:1", Running, ""), run("pay:1", Succeeded, ""));
    let row = |runs: Vec<Run>| placement(&[("eu", runs)], &[]).rows.remove(0);
    let report = |generation: u64, runs: Vec<Run>| Report { generation, runs, ..Report::default() };
    for (name, before, report, expected) in [
        ("nothing reported", vec![on.clone()], None, vec![on.clone()]),
        ("it began", vec![], Some(report(1, vec![on.clone()])), vec![on.clone()]),
        ("it ended", vec![on.clone()], Some(report(1, vec![done.clone()])), vec![done.clone()]),
        (
            "an end is no news to an older report",
            vec![done.clone()],
            Some(report(0, vec![on.clone()])),
            vec![done.clone()],
        ),
        ("an end stays, whatever an agent forgets", vec![done.clone()], Some(report(1, vec![])), vec![done.clone()]),
        ("cut off", vec![on.clone()], Some(report(1, vec![])), vec![]),
        ("not known yet to an older report", vec![on.clone()], Some(report(0, vec![])), vec![on]),
    ] {
        assert_eq!(known(&row(before), report.as_ref()), expected, "{name}");
    }
}

#[test]
fn what_has_ended_asks_for_no_room() {
    let components = revision("pay:1").components;
    let asks = |state: RunState, is_duplicated: bool| {
        let previous = placement(&[("eu", vec![run("pay:1", state, "")])], &[]);
        let reports: BTreeMap<Uid, Arc<Report>> = BTreeMap::new();
        let left = without_ended(&components, Some(&previous), &reports, |_| is_duplicated);
        left[0].demand.is_some()
    };
    assert!(asks(RunState::Running, false));
    assert!(!asks(RunState::Succeeded, false) && !asks(RunState::Failed, false));
    assert!(asks(RunState::Succeeded, true), "a cluster more would run it");
    assert!(is_over(&components[0], &[run("pay:1", RunState::Succeeded, "")]));
    assert!(!is_over(&components[0], &[run("pay:2", RunState::Succeeded, "")]));
}

/// The time for each of these grew with the square of the objects.
#[test]
fn ten_thousand_runs_are_known_by_their_objects() {
    let with_all = |image: &str| {
        let mut revision = revision(image);
        let only = Arc::make_mut(&mut revision.components)[0].manifests.remove(0);
        let named =
            |index: usize| ObjectRef { name: ObjectName::new("shop", &format!("pay-{index:05}")), ..reference() };
        Arc::make_mut(&mut revision.components)[0].manifests =
            (0..10_000).map(|index| RenderedManifest { object: named(index), ..only.clone() }).collect();
        revision
    };
    let (first, second) = (with_all("pay:1"), with_all("pay:2"));
    let objects = first.components[0].manifests.iter().map(|found| found.object.clone());
    let runs: Vec<Run> = objects.map(|object| Run { object, ..run("pay:1", RunState::Succeeded, "") }).collect();
    let previous = placement(&[("eu", runs.clone())], &[]);
    let (shares, reports, removals) = (shares(&["eu"]), BTreeMap::new(), BTreeMap::new());
    let memory = carried(&previous, &reports, &first, Next { shares: &shares, removals: &removals, ..nothing() });
    assert_eq!(memory.rows[&Uid::from("eu")], runs);
    assert_eq!(changed_by(&previous, &first).len(), 0);
    assert_eq!(changed_by(&previous, &second).len(), 10_000);
}
