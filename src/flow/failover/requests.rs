//! The answers to `hanse failover APP` and `hanse failback`.

use std::collections::BTreeSet;

use super::{ClusterState, Evidence, fence, losses::Clusters, waits};
use crate::{
    eligibility::policies::Policies,
    model::{
        Application, Placement, Uid,
        failover::{FailoverAnswer, FailoverRequest, FailoverState},
        placement::Row,
    },
    rollup::{first_of, name_of},
    schedule::Problem,
};

/// What happens, or why nothing does.
type Outcome = Result<String, String>;

/// Requests that have no answer yet, each with the value of its annotation.
pub fn open<'a>(
    application: &'a Application,
    state: &'a FailoverState,
) -> impl Iterator<Item = (FailoverRequest, &'a String)> {
    FailoverRequest::ALL.into_iter().filter_map(|request| {
        let value = application.metadata.annotations.get(request.annotations().0)?;
        state.answers.get(&request).is_none_or(|answer| answer.request != *value).then_some((request, value))
    })
}

/// Notes the answer to each open request, and what follows from it.
pub fn answer(
    problem: &Problem,
    previous: &Placement,
    evidence: &Evidence<'_>,
    clusters: &Clusters<'_>,
    state: &mut FailoverState,
) {
    for (request, value) in open(evidence.application, &previous.failover) {
        let author = evidence.application.metadata.annotations.get(request.annotations().1);
        let author = author.map_or("a user", String::as_str);
        let outcome = match (request, evidence.application.spec.other_scheduler()) {
            (FailoverRequest::IsOff, _) => is_off(previous, clusters, author, state),
            (_, Some(scheduler)) => Err(format!("the scheduler {scheduler:?} places this Application")),
            (FailoverRequest::Failover, None) => fail_over(problem, previous, clusters, state),
            (FailoverRequest::Failback, None) => fail_back(problem, previous, evidence, state),
        };
        let accepted = outcome.is_ok();
        let message = outcome.map_or_else(|why| why, |what| format!("{what} (requested by {author})"));
        state.answers.insert(request, FailoverAnswer { request: value.clone(), accepted, message });
    }
}

/// Notes that the Application is paused, and refuses each open request.
pub fn pause(application: &Application, state: &mut FailoverState) {
    let refusal =
        |value: &String| FailoverAnswer { request: value.clone(), accepted: false, message: crate::pause::words() };
    let refusals: Vec<_> = open(application, state).map(|(request, value)| (request, refusal(value))).collect();
    state.answers.extend(refusals);
    state.queued.clear();
    state.application_paused = true;
}

fn fail_over(problem: &Problem, previous: &Placement, clusters: &Clusters<'_>, state: &mut FailoverState) -> Outcome {
    let is_lost = |row: &&Row| matches!(clusters.get(&row.cluster), Some(ClusterState::Lost { .. }));
    let lost: Vec<&Row> = previous.rows.iter().filter(is_lost).collect();
    let next = FailoverState { requested: lost.iter().map(|row| row.cluster.clone()).collect(), ..state.clone() };
    let (policy, policies) = (problem.failover_policy(), Policies::read(&problem.policies)?);
    let mut why = "no cluster of the Application counts as lost; for a silent one: hanse failover CLUSTER".to_owned();
    let mut moving = BTreeSet::new();
    for row in &lost {
        let waits = waits((&policy, &policies), &problem.components, &next, &row.cluster);
        for component in row.components.keys() {
            let cluster = &row.cluster_name;
            match waits.get(component.as_str()).map(|wait| wait.words(&previous.application, cluster)) {
                Some(words) => why = format!("{component} waits for {cluster}, because {words}"),
                None => drop(moving.insert(component.as_str())),
            }
        }
    }
    if moving.is_empty() {
        return Err(why);
    }
    *state = next;
    let (moving, from) = (first_of(&Vec::from_iter(moving)), names(previous, &state.requested));
    Ok(format!("{moving} may run elsewhere in place of {from}; no data is copied, and finished Jobs do not run again"))
}

fn fail_back(problem: &Problem, previous: &Placement, evidence: &Evidence<'_>, state: &mut FailoverState) -> Outcome {
    let mut homes: BTreeSet<Uid> = previous.stand_ins.iter().map(|stand_in| stand_in.lost.clone()).collect();
    if homes.is_empty() {
        return Err("nothing of the Application runs in place of a lost cluster".into());
    }
    let all = names(previous, &homes);
    homes.retain(|home| evidence.fleet.get(home).is_some_and(|known| !known.silent));
    if homes.is_empty() {
        return Err(format!("the stand-ins stay while their cluster is not ready: {all}"));
    }
    for home in &homes {
        // Only fenced components were removed there.
        let stand_ins =
            previous.stand_ins.iter().filter(|it| it.lost == *home && state.fences.contains_key(&it.component));
        let fenced: BTreeSet<&String> = stand_ins.map(|stand_in| &stand_in.component).collect();
        if let Some(why) = fence::obstacle(evidence.fleet, problem, home, &fenced).filter(|_| !fenced.is_empty()) {
            return Err(format!("{} cannot take the Application back: {why}", name_of(previous, home)));
        }
    }
    let message = format!("the Application returns to {}; no data is copied", names(previous, &homes));
    state.returning.extend(homes);
    Ok(message)
}

fn is_off(previous: &Placement, clusters: &Clusters<'_>, author: &str, state: &mut FailoverState) -> Outcome {
    let active = previous.failover.fences.values().flat_map(|fence| &fence.active);
    let deleted: BTreeSet<Uid> =
        active.filter(|uid| clusters.get(uid) == Some(&ClusterState::Deleted)).cloned().collect();
    if deleted.is_empty() {
        return Err("no fenced copy is in a deleted cluster; for a silent one: hanse failover CLUSTER --is-off".into());
    }
    state.off.extend(deleted.iter().map(|cluster| (cluster.clone(), author.to_owned())));
    Ok(format!("fenced components count as stopped in {}", names(previous, &deleted)))
}

fn names(placement: &Placement, clusters: &BTreeSet<Uid>) -> String {
    first_of(&clusters.iter().map(|cluster| name_of(placement, cluster)).collect::<Vec<_>>())
}
