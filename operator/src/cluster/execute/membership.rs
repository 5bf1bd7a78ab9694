//! Steps that change the Raft membership or the leader. The leader also rejects unsafe changes by itself.

use std::time::Duration;

use holdfast_api::client::{Answer, Client, ClientError};
use holdfast_api::cluster::{AddMemberRequest, JoinRole, NodeId, NodeView, PromoteRequest, TransferRequest};
use holdfast_api::{Applied, ErrorCode};

use crate::cluster::execute::{StepContext, StepError, StepOutcome};
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, Guard};

/// Timeout of a membership change, which must commit in both configurations and may span an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Errors that are temporary, each with the equivalent guard.
const TRANSIENT_ERRORS: [(ErrorCode, Guard); 6] = [
    (ErrorCode::ChangeInFlight, Guard::InFlight),
    (ErrorCode::IdempotencyInFlight, Guard::InFlight),
    (ErrorCode::NotCaughtUp, Guard::CatchingUp),
    (ErrorCode::WouldLoseQuorum, Guard::QuorumMargin),
    (ErrorCode::LastVoter, Guard::QuorumMargin),
    (ErrorCode::NoLeader, Guard::QuorumLost),
];
/// Errors that mean that the membership changed since the step was planned.
const STALE_ERRORS: [ErrorCode; 2] = [ErrorCode::MembershipChanged, ErrorCode::MemberNotFound];

pub(super) async fn add(
    context: StepContext<'_>,
    slot: Slot,
    node: NodeId,
    role: JoinRole,
    log_id: &str,
) -> Result<StepOutcome, StepError> {
    let response = context.observation.observed.slots.get(&slot).and_then(|seen| seen.answer.as_ref());
    let Some(itself) =
        response.map(|response| &response.cluster.this_node).filter(|itself| itself.id == node)
    else {
        return Err(StepError::Stale("the pod now runs a different member"));
    };
    if response.is_some_and(|response| response.standby.is_some()) {
        // It can get another node ID if it has to load the state again, so the next reconcile adds it.
        return Box::pin(super::switch::prepare_to_join(context, &client(context, slot)?)).await;
    }
    add_at(context, &leader(context)?, slot, itself, role, log_id).await
}

/// Asks a leader to add the node in a slot.
pub(super) async fn add_at(
    context: StepContext<'_>,
    leader: &Client,
    slot: Slot,
    itself: &NodeView,
    role: JoinRole,
    log_id: &str,
) -> Result<StepOutcome, StepError> {
    let request = AddMemberRequest {
        id: itself.id,
        name: itself.name.clone(),
        api: itself.api.clone(),
        peer: itself.peer.clone(),
        gossip: itself.gossip.clone(),
        role,
        expected_membership_log_id: log_id.to_owned(),
    };
    let ip =
        pod_ip(context, slot)?.parse().map_err(|_| StepError::Stale("the pod has no valid IP address"))?;
    // The leader must reach the node first, and DNS may have cached that a new pod's name does not exist.
    let added = leader.add_member_at(&request, ip).await;
    outcome(if role == JoinRole::Observer { "add an observer" } else { "add a learner" }, added)
}

pub(super) async fn promote(
    context: StepContext<'_>,
    node: NodeId,
    log_id: &str,
) -> Result<StepOutcome, StepError> {
    let request = PromoteRequest { expected_membership_log_id: log_id.to_owned() };
    outcome("promote a learner", leader(context)?.promote_member(node, &request).await)
}

pub(super) async fn remove(
    context: StepContext<'_>,
    node: NodeId,
    log_id: &str,
) -> Result<StepOutcome, StepError> {
    outcome("remove a member", leader(context)?.remove_member(node, log_id).await)
}

pub(super) async fn transfer(
    context: StepContext<'_>,
    from: NodeId,
    to: NodeId,
) -> Result<StepOutcome, StepError> {
    if context.observation.observed.led().map(|leader_view| leader_view.node_id) != Some(from) {
        return Err(StepError::Stale("the leader has changed"));
    }
    let request = TransferRequest { to: Some(to) };
    outcome("transfer leadership", leader(context)?.transfer_leader(&request).await)
}

/// Returns a client of the leader.
fn leader(context: StepContext<'_>) -> Result<Client, StepError> {
    let observed = &context.observation.observed;
    let slot = observed.led().and_then(|leader_view| observed.slot_of(leader_view.node_id));
    client(context, slot.ok_or(StepError::Stale("the cluster no longer has a leader"))?)
}

fn pod_ip(context: StepContext<'_>, slot: Slot) -> Result<&str, StepError> {
    let pod = context.observation.observed.slots.get(&slot).and_then(|seen| seen.pod.as_ref());
    pod.and_then(|pod| pod.ip.as_deref()).ok_or(StepError::Stale("the pod no longer has an IP address"))
}

/// Returns a client of the member in a slot, with the timeout for changes.
pub(super) fn client(context: StepContext<'_>, slot: Slot) -> Result<Client, StepError> {
    let address = pod_ip(context, slot)?;
    Ok(context
        .observation
        .members
        .client(address)?
        .with_attempt_timeout(CHANGE_TIMEOUT)
        .with_deadline(CHANGE_TIMEOUT))
}

/// Maps a member's response to the step's outcome. If the response was lost, the next reconcile observes the
/// result.
pub(super) fn outcome<T>(
    operation: &'static str,
    response: Result<Answer<T>, ClientError>,
) -> Result<StepOutcome, StepError> {
    let Err(error) = response else { return Ok(StepOutcome::Done) };
    let code = error.code();
    if let Some((_, guard)) = TRANSIENT_ERRORS.into_iter().find(|(held, _)| Some(*held) == code) {
        return Ok(StepOutcome::Blocked(Blocked { guard, reason: format!("{operation}: {error}") }));
    }
    if code.is_some_and(|code| STALE_ERRORS.contains(&code)) {
        return Err(StepError::Stale("the membership has changed"));
    }
    // A proxy would reject the request again, and no later observation would reveal that.
    let is_of_cluster = !matches!(error, ClientError::Protocol { .. });
    if is_of_cluster && error.applied() == Applied::Unknown {
        return Ok(StepOutcome::InProgress);
    }
    Err(StepError::Member { operation, source: Box::new(error) })
}

#[cfg(test)]
mod tests {
    use holdfast_api::client::{Answer, ClientError, ProtocolError};
    use holdfast_api::{ErrorCode, Problem};

    use super::{StepOutcome, outcome};
    use crate::cluster::plan::Guard;

    fn rejected(code: ErrorCode) -> Result<Answer<()>, ClientError> {
        Err(Problem::new(code, "because").into())
    }

    #[test]
    fn a_temporary_error_blocks_the_step() {
        for (code, expected) in
            [(ErrorCode::NotCaughtUp, Guard::CatchingUp), (ErrorCode::WouldLoseQuorum, Guard::QuorumMargin)]
        {
            let Ok(StepOutcome::Blocked(blocked)) = outcome("do it", rejected(code)) else {
                panic!("{code:?}")
            };
            assert_eq!(blocked.guard, expected);
        }
    }

    #[test]
    fn an_unknown_outcome_is_in_progress_and_a_changed_membership_is_stale() {
        assert_eq!(outcome("do it", rejected(ErrorCode::OutcomeUnknown)).unwrap(), StepOutcome::InProgress);
        assert!(outcome("do it", rejected(ErrorCode::MembershipChanged)).unwrap_err().is_stale());
        assert!(!outcome("do it", rejected(ErrorCode::Unauthenticated)).unwrap_err().is_stale());
    }

    #[test]
    fn a_rejection_by_a_proxy_is_an_error() {
        let foreign = ClientError::Protocol { status: 403, detail: ProtocolError::NotAProblem };
        assert!(!outcome::<()>("do it", Err(foreign)).unwrap_err().is_stale());
    }
}
