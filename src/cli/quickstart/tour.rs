//! The tour: what hanse does, step by step, each checked by itself.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::{
    fleet::Member,
    screen::Picture,
    stage::{POLL, STEP_MAX, Stage},
};
use crate::{
    agent::cluster::OWNER_LABEL,
    kinds,
    model::{GroupVersionKind, ObjectName, ObjectRef},
    sim::member::Counts,
};

mod rollout;

/// A hundredth of the default, so that the tour can wait for a failover and for its end.
pub const GRACE: Duration = Duration::from_millis(100);
const TIMES: &str = "times are shortened: a cluster fails over after 11 s instead of 30 s, and gets its workloads back \
    after 6 s instead of 10 min";
/// Replicas of web in Application shop, after it was scaled up.
const REPLICAS: u64 = 18;
/// Long enough for an agent that would rewrite something to have done it.
const SILENCE: Duration = Duration::from_secs(2);

/// Runs every step; stops at the first that fails.
pub async fn run(stage: &mut Stage, attach: &[String]) -> bool {
    let started = Instant::now();
    let url = stage.urls.join(", ");
    stage.screen.note(&format!("started a hub with three replicas at {url}; the member clusters are simulated"));
    stage.screen.note(TIMES);
    macro_rules! steps {
        ($($title:literal => $step:expr;)*) => {$(
            let begun = Instant::now();
            let outcome: anyhow::Result<String> = $step.await;
            let (detail, passed) = match outcome {
                Ok(detail) => (detail, true),
                Err(error) => (format!("{error:#}"), false),
            };
            stage.screen.step($title, &detail, begun.elapsed(), passed);
            if !passed {
                return false;
            }
        )*};
    }
    steps! {
        "member clusters join with a token" => join(stage, attach);
        "example Applications run" => apply(stage);
        "replicas are divided by free capacity" => divided(stage);
        "drift is repaired" => drift(stage);
        "scaling up uses free capacity" => scale(stage, REPLICAS);
    }
    if rollout::is_possible(stage) {
        stage.screen.note(rollout::TIMES);
        steps! {
            "a new revision is rolled out in waves" => rollout::good(stage);
            "a bad revision stops and goes back" => rollout::bad(stage);
        }
    } else {
        stage.screen.note("rollouts are not shown: they need two simulated clusters");
    }
    match Loss::choose(stage) {
        Some(loss) => {
            steps! {
                "replicas of a lost cluster run elsewhere" => loss.begin(stage);
                "they come home when the cluster is back" => loss.end(stage);
            }
        }
        None => stage.screen.note("failover is not shown: it needs two simulated clusters that run Application shop"),
    }
    steps! {
        "the hub survives a crash of its leader" => kill_leader(stage);
        "a restart of the hub changes nothing" => restart(stage);
        "deleting removes all objects" => delete(stage);
    }
    stage.screen.note(&format!("done in {:.1} s", started.elapsed().as_secs_f64()));
    true
}

async fn join(stage: &mut Stage, attach: &[String]) -> anyhow::Result<String> {
    stage.join(attach).await?;
    let count = stage.members.len();
    let names = stage.members.iter().take(5).map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
    Ok(if count > 5 { format!("{names} and {} more", count - 5) } else { names })
}

async fn apply(stage: &Stage) -> anyhow::Result<String> {
    let applied = stage.apply_examples().await?;
    stage
        .until("every Application runs", |picture| {
            let names = picture.lines.iter().map(|line| &line.application).collect::<std::collections::BTreeSet<_>>();
            names.len() == applied.len() && picture.is_running()
        })
        .await?;
    Ok(applied.join(", "))
}

/// The sum is the Application's own number, in the hub's words and in the members.
async fn divided(stage: &Stage) -> anyhow::Result<String> {
    let picture = stage.until("9 replicas of shop are ready", |picture| picture.total("shop", "web") == (9, 9)).await?;
    let line = picture.lines.iter().find(|line| line.application == "shop").context("Application shop is missing")?;
    let simulated = stage.members.iter().filter(|member| member.simulated.is_some());
    let told = simulated.filter_map(|member| line.cells.get(&member.name)).map(|(_, desired)| desired).sum::<u64>();
    let deployed: u64 = deployed(stage, "web").values().sum();
    ensure!(deployed == told, "the member clusters have {deployed} replicas of web, but the hub shows {told}");
    Ok(line.sum.clone())
}

/// Somebody changes a Deployment in a member; it is put back.
async fn drift(stage: &Stage) -> anyhow::Result<String> {
    let object = deployment("web");
    let holder = stage.members.iter().find_map(|member| {
        let cluster = member.simulated.clone()?;
        let before = cluster.read(|member| member.get(&object))?["spec"]["replicas"].as_u64()?;
        (before > 0).then(|| (member.name.clone(), cluster, before))
    });
    let (name, cluster, before) = holder.context("no simulated cluster runs web of Application shop")?;
    cluster.change(|member, now| member.edit(now, &object, "kubectl", |object| object["spec"]["replicas"] = json!(0)));
    let replicas = || cluster.read(|member| member.get(&object)).and_then(|object| object["spec"]["replicas"].as_u64());
    poll("the replicas are restored", || async { Ok(replicas() == Some(before)) }).await?;
    Ok(format!("web in {name} was scaled to 0 in the cluster and is back at {before}"))
}

async fn scale(stage: &Stage, replicas: u64) -> anyhow::Result<String> {
    let application =
        stage.api.get(&kinds::APPLICATION, "default", "shop").await?.context("Application shop is missing")?;
    let mut components = application["spec"]["components"].clone();
    *components.pointer_mut("/0/traits/0/properties/replicas").context("web of Application shop has no scaler")? =
        json!(replicas);
    let patch = json!({"spec": {"components": components}});
    stage.api.patch(&kinds::APPLICATION, "default", "shop", &patch).await?;
    let ready = |picture: &Picture| picture.total("shop", "web") == (replicas, replicas) && picture.is_running();
    let picture = stage.until("all replicas are ready", ready).await?;
    let line = picture.lines.iter().find(|line| line.application == "shop").context("Application shop is missing")?;
    Ok(line.sum.clone())
}

/// The loss of one simulated cluster.
struct Loss {
    /// Index of the member.
    lost: usize,
    /// Requests that its agent had sent to it before.
    writes: Counts,
    /// Replicas of web by simulated cluster, before.
    home: BTreeMap<String, u64>,
}

impl Loss {
    /// The last simulated cluster that runs web; `None` if no other one does.
    fn choose(stage: &Stage) -> Option<Self> {
        let home = deployed(stage, "web");
        let lost = stage.members.iter().rposition(|member| home.contains_key(&member.name))?;
        let writes = stage.members[lost].simulated.as_ref()?.counts();
        (home.len() > 1).then_some(Self { lost, writes, home })
    }

    async fn begin(&self, stage: &mut Stage) -> anyhow::Result<String> {
        stage.members[self.lost].kill().await;
        let name = &stage.members[self.lost].name;
        stage.until("the cluster is Unknown", |picture| picture.ready(name) == Some("Unknown")).await?;
        let elsewhere = |picture: &Picture| {
            let mut ready = picture.ready_replicas("shop", "web");
            ready.remove(name);
            ready
        };
        let is_whole = |picture: &Picture| elsewhere(picture).values().sum::<u64>() == REPLICAS;
        let picture = stage.until("all replicas of web are ready in other clusters", is_whole).await?;
        Ok(format!("{name} is lost; web runs in {}", in_words(&elsewhere(&picture))))
    }

    async fn end(&self, stage: &mut Stage) -> anyhow::Result<String> {
        stage.members[self.lost].start(&stage.urls)?;
        let Member { name, simulated, .. } = &stage.members[self.lost];
        stage.until("the cluster is Ready again", |picture| picture.ready(name) == Some("True")).await?;
        let is_home = |picture: &Picture| {
            picture.is_running()
                && picture.total("shop", "web") == (REPLICAS, REPLICAS)
                && deployed(stage, "web") == self.home
        };
        let picture = stage.until("web runs where it ran before", is_home).await?;
        let writes = simulated.as_ref().map(|cluster| cluster.counts()).unwrap_or_default();
        let is_untouched = (writes.changes, writes.deletes) == (self.writes.changes, self.writes.deletes);
        ensure!(is_untouched, "objects in {name} were changed");
        let ready = in_words(&picture.ready_replicas("shop", "web"));
        Ok(format!("web runs in {ready} again; nothing in {name} was changed"))
    }
}

/// `eu (3), us (2)`.
fn in_words(replicas: &BTreeMap<String, u64>) -> String {
    replicas.iter().map(|(cluster, count)| format!("{cluster} ({count})")).collect::<Vec<_>>().join(", ")
}

/// Its process is gone without a word. What it had acknowledged is there, writes go on, and no member is touched.
async fn kill_leader(stage: &mut Stage) -> anyhow::Result<String> {
    let before = stage.member_writes();
    let killed = stage.replicas.kill_leader().await?;
    let begun = Instant::now();
    // An object that concerns no member.
    let note = json!({"metadata": {"annotations": {"tour": "written without the old leader"}}});
    stage.api.patch(&kinds::NAMESPACE, "", "default", &note).await?;
    let written = begun.elapsed();
    poll("another replica is the leader", || async {
        Ok(stage.replicas.leader().await?.is_some_and(|leader| leader != killed))
    })
    .await?;
    let leader = stage.replicas.leader().await?.unwrap_or_default();
    let count = stage.members.len();
    stage
        .until("every agent has found another replica", |picture| picture.available() == count && picture.is_running())
        .await?;
    stage.replicas.start_all().await?;
    ensure!(stage.member_writes() == before, "objects in member clusters were changed");
    Ok(format!(
        "killed replica {killed}; replica {leader} is the new leader and accepted a write after {} ms",
        written.as_millis()
    ))
}

async fn restart(stage: &mut Stage) -> anyhow::Result<String> {
    let before = stage.member_writes();
    let revisions = revisions(stage).await?;
    stage.replicas.stop_all().await;
    stage.replicas.start_all().await?;
    let count = stage.members.len();
    stage
        .until("all replicas and clusters are back", |picture| picture.available() == count && picture.is_running())
        .await?;
    tokio::time::sleep(SILENCE).await;
    let after = stage.member_writes();
    ensure!(
        after == before,
        "objects in member clusters were changed: {before:?} changes and deletions before, {after:?} after"
    );
    ensure!(self::revisions(stage).await? == revisions, "Applications were changed");
    Ok("no change in member clusters or Applications".into())
}

async fn delete(stage: &Stage) -> anyhow::Result<String> {
    for application in stage.api.list(&kinds::APPLICATION).await? {
        let text = |field: &str| application["metadata"][field].as_str().unwrap_or_default().to_owned();
        stage.api.delete(&kinds::APPLICATION, &text("namespace"), &text("name")).await?;
    }
    stage.until("all Applications are gone", |picture| picture.lines.is_empty()).await?;
    let left =
        stage.members.iter().filter_map(|member| member.simulated.as_ref()).map(|cluster| {
            cluster.read(|member| member.objects().filter(|object| member.owner(object).is_some()).count())
        });
    let left = left.sum::<usize>();
    ensure!(left == 0, "{left} objects with the label {OWNER_LABEL} remain");
    Ok("all objects are gone from the member clusters".into())
}

/// Names and versions of all Applications.
async fn revisions(stage: &Stage) -> anyhow::Result<Vec<Value>> {
    let applications = stage.api.list(&kinds::APPLICATION).await?;
    Ok(applications.iter().map(|application| application["metadata"]["resourceVersion"].clone()).collect())
}

/// Replicas of a Deployment in each simulated member that has it.
fn deployed(stage: &Stage, name: &str) -> BTreeMap<String, u64> {
    let object = deployment(name);
    let replicas = |member: &Member| {
        let found = member.simulated.as_ref()?.read(|member| member.get(&object))?;
        Some((member.name.clone(), found["spec"]["replicas"].as_u64()?))
    };
    stage.members.iter().filter_map(replicas).collect()
}

fn deployment(name: &str) -> ObjectRef {
    ObjectRef { gvk: GroupVersionKind::new("apps", "v1", "Deployment"), name: ObjectName::new("default", name) }
}

async fn poll<F: Future<Output = anyhow::Result<bool>>>(what: &str, is_so: impl Fn() -> F) -> anyhow::Result<()> {
    let deadline = Instant::now() + STEP_MAX;
    while !is_so().await? {
        if Instant::now() > deadline {
            bail!("timeout after {} s: {what}", STEP_MAX.as_secs());
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
