//! Approvals: the ApprovalRequest that a rollout needs, and the ones that still count.

use super::Approval;
use crate::{
    model::{
        Placement,
        rollout::{
            Phase,
            approval::{ApprovalDecision, ApprovalRequest, ApprovalSpec},
        },
    },
    rollup::first_of,
};

/// `None` unless the rollout waits for an approval.
pub fn awaited(placement: &Placement) -> Option<ApprovalSpec> {
    let rollout = placement.rollout.under_way().filter(|rollout| rollout.phase == Phase::AwaitingApproval)?;
    let rows = placement.rows.iter().filter(|row| row.turn.as_ref().is_some_and(|turn| turn.wave == rollout.wave));
    let names: Vec<&str> = rows.map(|row| row.cluster_name.as_str()).collect();
    Some(ApprovalSpec {
        application_uid: placement.application_uid.clone(),
        rollout: placement.rollout.count,
        wave: rollout.wave,
        wave_name: rollout.waves.get(rollout.wave)?.clone(),
        revision: rollout.revision.clone(),
        clusters: first_of(&names),
        decision: None,
    })
}

/// Whether a request of this Application stays: an open one while it is awaited, a decided one until the next rollout.
pub fn is_current(request: &ApprovalSpec, placement: &Placement) -> bool {
    request.rollout == placement.rollout.count
        && (request.decision.is_some() || awaited(placement).is_some_and(|awaited| awaited.wave == request.wave))
}

/// The decision in a request, if the request is for this rollout and wave.
pub fn decision(ApprovalRequest { spec, status }: &ApprovalRequest, rollout: u64, wave: usize) -> Option<Approval> {
    Some(match spec.decision.filter(|_| (spec.rollout, spec.wave) == (rollout, wave))? {
        ApprovalDecision::Approved => Approval::Approved(status.decided_by.clone()),
        ApprovalDecision::Denied => Approval::Denied(status.decided_by.clone()),
    })
}
