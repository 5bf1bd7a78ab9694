//! Rules for observers. They run in the slots that follow those of the voters.
//!
//! ```text
//!   out       SetReplicas ─▶ AddObserver …
//!   in        RemoveMember … ─▶ SetReplicas ─▶ DeleteClaim …
//!   new role  RemoveMember ─▶ DeleteClaim ─▶ DeletePod ─▶ AddMember or AddObserver
//! ```
//!
//! An observer never becomes a voter, nor a voter an observer. When the number of voters changes, each slot that
//! changes its role therefore gets a new member. Work on voters comes first, and does not need healthy observers.

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;

use crate::cluster::evidence::MemberEvidence;
use crate::cluster::observed::Slot;
use crate::cluster::plan::membership::{joining, next_to_join, remove};
use crate::cluster::plan::repair::delete_lost_pvc_below;
use crate::cluster::plan::{Activity, Blocked, Guard, ProposedAction, Situation, Step};

/// How long a rolling update waits for the new pod of an observer to become Ready.
const RESTART_SECONDS: i64 = 60;

/// The observers in the cluster's pods. Others were added by an administrator, and are left alone.
fn observers<'s>(situation: &'s Situation<'_>) -> impl Iterator<Item = &'s MemberEvidence> {
    let observers = situation.of_role(MemberRole::Observer);
    observers.filter(|observer| names::slot_of_pod(situation.cluster(), &observer.name).is_some())
}

/// Removes an observer that is surplus or loses its data. One in the slot of a future voter serves until that slot is
/// the next to be filled.
pub(super) fn remove_unwanted(situation: &Situation<'_>) -> Option<ProposedAction> {
    let votes =
        |slot: &Slot| situation.in_slot(*slot).is_some_and(|node| node.role == Some(MemberRole::Voter));
    let open = (0..situation.wanted()).map(Slot).filter(|slot| !votes(slot));
    let next: Vec<Slot> = open.take(situation.joining_max()).collect();
    let must_leave = |observer: &&MemberEvidence| {
        let can_wait = observer.slot.is_some_and(|slot| situation.is_wanted(slot) && !next.contains(&slot));
        (situation.is_surplus(observer) && !can_wait)
            || observer.state == MemberState::DataLost
            || (observer.state == MemberState::Alive && situation.is_losing_pvc(observer))
    };
    remove(situation, observers(situation).filter(must_leave).max_by_key(|observer| observer.slot)?)
}

/// Deletes the PVC of a removed member in an observer's slot.
pub(super) fn delete_lost_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    delete_lost_pvc_below(situation, situation.wanted_pods())
}

/// Adds a waiting member as an observer.
pub(super) fn add(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (slot, node) = next_to_join(situation, situation.desired.observer_slots())?;
    let step = Step::AddObserver { slot, node, membership_log_id: situation.membership_log_id()? };
    Some(ProposedAction::step(joining(situation), step))
}

/// Adds the pods of all missing observers.
pub(super) fn grow(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let to = situation.wanted_pods();
    let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to };
    (set.replicas < to).then(|| ProposedAction::step(Activity::ScalingOut, step))
}

/// Describes an observer that is restarting, so that a rolling update stops one at a time. One that stays down does not
/// count.
pub(super) fn restarting(situation: &Situation<'_>) -> Option<String> {
    let observer = observers(situation).find(|observer| {
        match observer.slot.and_then(|slot| situation.pod(slot)).filter(|pod| !pod.is_deleting) {
            Some(pod) => !pod.is_ready && !situation.is_older(pod.created, RESTART_SECONDS),
            None => observer.state == MemberState::Alive || situation.is_recent(observer),
        }
    })?;
    Some(format!("the observer {} is restarting", observer.name))
}

/// Reports the observers that are missing or unhealthy.
pub(super) fn problems(situation: &Situation<'_>) -> Vec<Blocked> {
    let problem = |slot: Slot| match situation.in_slot(slot).filter(|node| node.role.is_some()) {
        Some(observer) => situation.health_problem(observer),
        None => Some(situation.describe_slot(slot)),
    };
    let problems = situation.desired.observer_slots().map(Slot).filter_map(problem);
    problems
        .map(|problem| Blocked { guard: Guard::CatchingUp, reason: format!("observer {problem}") })
        .collect()
}
