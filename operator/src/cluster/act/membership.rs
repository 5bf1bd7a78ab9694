//! Who belongs to the cluster: its leader is asked, and refuses by itself what is not safe.

use std::time::Duration;

use holdfast_api::client::{Answer, Client, ClientError};
use holdfast_api::cluster::{AddMemberRequest, JoinRole, NodeId, PromoteRequest, TransferRequest};
use holdfast_api::{Applied, ErrorCode};

use crate::cluster::act::{ActError, Scene, Taken};
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, Guard};

/// How long a change may take: it is an entry in the log of both memberships, with perhaps an election in between.
const PATIENCE: Duration = Duration::from_secs(15);

/// What the cluster refuses for the moment, and the guard that says the same.
const HELD: [(ErrorCode, Guard); 6] = [
    (ErrorCode::ChangeInFlight, Guard::InFlight),
    (ErrorCode::IdempotencyInFlight, Guard::InFlight),
    (ErrorCode::NotCaughtUp, Guard::CatchingUp),
    (ErrorCode::WouldLoseQuorum, Guard::QuorumMargin),
    (ErrorCode::LastVoter, Guard::QuorumMargin),
    (ErrorCode::NoLeader, Guard::QuorumLost),
];
/// What it refuses because something has changed.
const CHANGED: [ErrorCode; 2] = [ErrorCode::MembershipChanged, ErrorCode::MemberNotFound];

pub(super) async fn add(scene: Scene<'_>, slot: Slot, node: NodeId, log_id: &str) -> Result<Taken, ActError> {
    let answer = scene.look.observed.slots.get(&slot).and_then(|seen| seen.answer.as_ref());
    let Some(itself) = answer.map(|answer| &answer.cluster.this_node).filter(|itself| itself.id == node)
    else {
        return Err(ActError::Stale("the pod now runs a different member"));
    };
    let request = AddMemberRequest {
        id: node,
        name: itself.name.clone(),
        api: itself.api.clone(),
        peer: itself.peer.clone(),
        gossip: itself.gossip.clone(),
        role: JoinRole::Voter,
        expected_membership_log_id: log_id.to_owned(),
    };
    outcome("add a learner", leader(scene)?.add_member(&request).await)
}

pub(super) async fn promote(scene: Scene<'_>, node: NodeId, log_id: &str) -> Result<Taken, ActError> {
    let request = PromoteRequest { expected_membership_log_id: log_id.to_owned() };
    outcome("promote a learner", leader(scene)?.promote_member(node, &request).await)
}

pub(super) async fn remove(scene: Scene<'_>, node: NodeId, log_id: &str) -> Result<Taken, ActError> {
    outcome("remove a member", leader(scene)?.remove_member(node, log_id).await)
}

pub(super) async fn transfer(scene: Scene<'_>, from: NodeId, to: NodeId) -> Result<Taken, ActError> {
    if scene.look.observed.led().map(|led| led.node_id) != Some(from) {
        return Err(ActError::Stale("the leader has changed"));
    }
    let request = TransferRequest { to: Some(to) };
    outcome("transfer leadership", leader(scene)?.transfer_leader(&request).await)
}

/// A client of the node that leads.
fn leader(scene: Scene<'_>) -> Result<Client, ActError> {
    let observed = &scene.look.observed;
    let slot = observed.led().and_then(|led| observed.slot_of(led.node_id));
    client(scene, slot.ok_or(ActError::Stale("the cluster no longer has a leader"))?)
}

/// A client of the node in a slot, for calls that change something.
pub(super) fn client(scene: Scene<'_>, slot: Slot) -> Result<Client, ActError> {
    let pod = scene.look.observed.slots.get(&slot).and_then(|seen| seen.pod.as_ref());
    let address = pod
        .and_then(|pod| pod.ip.as_deref())
        .ok_or(ActError::Stale("the pod no longer has an IP address"))?;
    Ok(scene.look.members.client(address)?.with_attempt_timeout(PATIENCE).with_deadline(PATIENCE))
}

/// What an answer means for the step. One that was lost is found out by the next look.
pub(super) fn outcome<T>(
    doing: &'static str,
    answer: Result<Answer<T>, ClientError>,
) -> Result<Taken, ActError> {
    let Err(error) = answer else { return Ok(Taken::Done) };
    let code = error.code();
    if let Some((_, guard)) = HELD.into_iter().find(|(held, _)| Some(*held) == code) {
        return Ok(Taken::Held(Blocked { guard, reason: format!("{doing}: {error}") }));
    }
    if code.is_some_and(|code| CHANGED.contains(&code)) {
        return Err(ActError::Stale("the membership has changed"));
    }
    // What a proxy refuses, it refuses again, and no look will tell.
    let is_of_cluster = !matches!(error, ClientError::Protocol { .. });
    if is_of_cluster && error.applied() == Applied::Unknown {
        return Ok(Taken::UnderWay);
    }
    Err(ActError::Member { doing, source: Box::new(error) })
}

#[cfg(test)]
mod tests {
    use holdfast_api::client::{Answer, ClientError, ProtocolError};
    use holdfast_api::{ErrorCode, Problem};

    use super::{Taken, outcome};
    use crate::cluster::plan::Guard;

    fn refused(code: ErrorCode) -> Result<Answer<()>, ClientError> {
        Err(Problem::new(code, "because").into())
    }

    #[test]
    fn a_refusal_for_the_moment_is_a_reason_to_wait() {
        for (code, expected) in
            [(ErrorCode::NotCaughtUp, Guard::CatchingUp), (ErrorCode::WouldLoseQuorum, Guard::QuorumMargin)]
        {
            let Ok(Taken::Held(blocked)) = outcome("do it", refused(code)) else { panic!("{code:?}") };
            assert_eq!(blocked.guard, expected);
        }
    }

    #[test]
    fn a_lost_answer_is_no_error_and_another_membership_calls_for_another_look() {
        assert_eq!(outcome("do it", refused(ErrorCode::OutcomeUnknown)).unwrap(), Taken::UnderWay);
        assert!(outcome("do it", refused(ErrorCode::MembershipChanged)).unwrap_err().is_stale());
        assert!(!outcome("do it", refused(ErrorCode::Unauthenticated)).unwrap_err().is_stale());
    }

    #[test]
    fn what_a_proxy_refuses_is_an_error() {
        let foreign = ClientError::Protocol { status: 403, detail: ProtocolError::NotAProblem };
        assert!(!outcome::<()>("do it", Err(foreign)).unwrap_err().is_stale());
    }
}
