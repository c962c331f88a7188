//! Autoscalers: a stand-in starts with the replicas that an autoscaler ran last in the lost cluster, and never with fewer than
//! were placed there.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use crate::{
    eligibility::policies::{Policies, Spread},
    model::{Application, Uid, placement::StandIn, revision::RenderedComponent},
    schedule::{Loss, Problem, Solution},
};

/// The number comes from a member cluster. Unless the Application lists the autoscaler, it counts up to this multiple of the
/// replicas that were placed there.
const FACTOR_MAX: u32 = 4;

/// As [`super::FailoverInputs::replicas_max`].
pub fn limits(application: &Application) -> BTreeMap<String, u32> {
    let objects = application.spec.components.iter().filter_map(|it| it.properties["objects"].as_array()).flatten();
    let specs = objects.filter(|object| object["kind"] == "HorizontalPodAutoscaler").map(|object| &object["spec"]);
    let limit = |spec: &Value| {
        let most = u32::try_from(spec["maxReplicas"].as_u64()?).ok()?;
        Some((spec["scaleTargetRef"]["name"].as_str()?.to_owned(), most))
    };
    specs.filter_map(limit).collect()
}

/// The replicas beyond the `placed` ones that count for a lost cluster. Once it is heard, its stand-ins keep their size.
pub fn extra(problem: &Problem, cluster: &Uid, component: &RenderedComponent, placed: u32) -> u32 {
    let ran = || {
        let line = problem.reports.get(cluster)?.components.iter().find(|line| line.name == component.name)?;
        let own = line.workloads.iter().find(|workload| Some(&workload.object) == component.main_object());
        let (is_scaled, count) = own.map_or((line.scaled, line.replicas), |own| (own.scaled, Some(own.replicas)));
        let desired = count.filter(|_| is_scaled && component.replicas.is_some())?.desired;
        let standing = stand_ins(problem, component).filter(|it| it.lost == *cluster).map(|it| it.replicas);
        let standing = standing.fold(0, u32::saturating_add);
        let previous = problem.previous.as_deref()?;
        let has_tried =
            !previous.stand_ins.is_empty() || !previous.unplaced.is_empty() || !previous.failover.queued.is_empty();
        Some(match *problem.lost.get(cluster)? {
            // From now on what lacks room may preempt, and the report of a member must not cause that.
            Loss::Final if has_tried => standing.min(desired),
            loss if loss.is_silent() => desired,
            _ => standing,
        })
    };
    let listed = component.main_object().and_then(|object| problem.failover.replicas_max.get(&object.name.name));
    let most = listed.copied().unwrap_or(placed.saturating_mul(FACTOR_MAX));
    ran().map_or(0, |ran| ran.min(most).saturating_sub(placed))
}

/// The components with the replicas that the scheduler has to find room for. `hidden` are the replicas that do not count, by
/// lost cluster and component.
pub fn components(problem: &Problem, hidden: &BTreeMap<Uid, BTreeMap<String, u32>>) -> Arc<[RenderedComponent]> {
    let mut components = problem.components.clone();
    for (index, component) in problem.components.iter().enumerate() {
        let placed = hidden.iter().filter_map(|(cluster, lost)| Some((cluster, *lost.get(&component.name)?)));
        let scaled = placed.map(|(cluster, placed)| (placed, extra(problem, cluster, component, placed)));
        for (placed, extra) in scaled.filter(|(_, extra)| *extra > 0) {
            // An Application that a user has scaled to zero stays so.
            if let Some(replicas) = Arc::make_mut(&mut components)[index].replicas.as_mut().filter(|it| it.count > 0) {
                replicas.count = match spread(problem, component) {
                    Spread::Divided => replicas.count.saturating_add(extra),
                    Spread::Single | Spread::Duplicated => replicas.count.max(placed + extra),
                };
            }
        }
    }
    components
}

/// Full copies that are no stand-ins keep the declared number. `scaled` is the result of [`components`].
pub fn restore_copies(problem: &Problem, scaled: &[RenderedComponent], solution: &mut Solution) {
    let raised =
        problem.components.iter().zip(scaled).filter(|(declared, scaled)| declared.replicas != scaled.replicas);
    for (component, _) in raised.filter(|(component, _)| spread(problem, component) == Spread::Duplicated) {
        let rows = problem.previous.iter().flat_map(|previous| &previous.rows);
        for row in rows.filter(|row| stand_ins(problem, component).all(|it| it.cluster != row.cluster)) {
            let share = solution.shares.get_mut(&row.cluster).and_then(|shares| shares.get_mut(&component.name));
            if let Some((share, had)) = share.zip(row.components.get(&component.name)) {
                share.replicas = share.replicas.min(component.replicas.as_ref().map(|replicas| replicas.count));
                if share.replicas == had.replicas {
                    share.clone_from(had);
                }
            }
        }
    }
}

fn spread(problem: &Problem, component: &RenderedComponent) -> Spread {
    Policies::read(&problem.policies).unwrap_or_default().spread(&component.name).1
}

fn stand_ins<'p>(problem: &'p Problem, component: &RenderedComponent) -> impl Iterator<Item = &'p StandIn> {
    problem.previous.iter().flat_map(|previous| &previous.stand_ins).filter(|it| it.component == component.name)
}
