//! The rules for a cluster with `spec.standby`. While its pods are standbys, `follow` replaces all rules about members.
//!
//! ```text
//!   standbys ─ Switch ─▶ one is a member ─▶ it is adopted, and the others join ─▶ active ─ Demote ─▶ standbys
//! ```
//!
//! The members keep the rules of succession. The operator only chooses a standby, and calls it.

use holdfast_crds::cluster::{PromoteMode, RecoveryPhase};
use holdfast_crds::names;

use crate::cluster::observed::{MemberResponse, ObservedPod, Slot};
use crate::cluster::plan::{
    Activity, Decision, Guard, PodReason, ProposedAction, RecoveryStep, Situation, Step, ownership, volumes,
};
use crate::cluster::standby;

/// The time that a forced promotion waits for a pod that is starting, and may have newer data.
const START_SECONDS: i64 = 60;

/// Keeps the desired number of standbys running. It always applies while the pods are standbys.
pub(super) fn follow(situation: &Situation<'_>) -> Option<ProposedAction> {
    let wanted = u32::try_from(situation.desired.pods.standby.as_ref()?.replicas).unwrap_or(1);
    let action = ownership::reject_leftovers(situation)
        .or_else(|| scale(situation, wanted))
        .or_else(|| promote(situation))
        .or_else(|| replace_outdated(situation))
        .or_else(|| await_pods(situation, wanted))
        .or_else(|| delete_surplus_pvc(situation, wanted))
        .or_else(|| volumes::update_pvc_template(situation))
        .or_else(|| volumes::try_to_grow(situation));
    Some(action.unwrap_or(ProposedAction { activity: Activity::Idle, decision: Decision::Done }))
}

fn scale(situation: &Situation<'_>, wanted: u32) -> Option<ProposedAction> {
    let Some(set) = &situation.observed.stateful_set else {
        return Some(ProposedAction::step(
            Activity::Restarting,
            Step::CreateStatefulSet { replicas: wanted },
        ));
    };
    let activity = if set.replicas < wanted { Activity::ScalingOut } else { Activity::ScalingIn };
    let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: wanted };
    (set.replicas != wanted).then(|| ProposedAction::step(activity, step))
}

/// Restarts a pod that does not serve at once, and any other only while all serve.
fn replace_outdated(situation: &Situation<'_>) -> Option<ProposedAction> {
    let serves = |slot: Slot| situation.pod(slot).is_some_and(|pod| pod.is_ready && !pod.is_deleting);
    let all_serve = (0..situation.replicas()).map(Slot).all(serves);
    // A pod without data loses nothing, but one whose PVC is being deleted would.
    let keeps_data = |slot: Slot| situation.pvc(slot).is_some_and(|pvc| !pvc.is_deleting);
    let is_due = |(slot, pod): &(Slot, &ObservedPod)| {
        situation.is_outdated(pod) && !pod.is_deleting && keeps_data(*slot) && (all_serve || !pod.is_ready)
    };
    let (slot, pod) = situation.pods().find(is_due)?;
    Some(ProposedAction::step(Activity::RollingUpdate, Step::delete_pod(slot, pod, PodReason::Outdated)))
}

fn await_pods(situation: &Situation<'_>, wanted: u32) -> Option<ProposedAction> {
    let responding = |slot: Slot| standby::all(situation.observed).find(|standby| standby.slot == slot);
    let slot =
        (0..wanted).map(Slot).find(|slot| !responding(*slot).is_some_and(|standby| standby.follows()))?;
    let is_broken = situation.pod(slot).is_some_and(|pod| situation.is_broken(pod));
    let reason = responding(slot).map_or_else(|| situation.describe_slot(slot), |standby| standby.problem());
    if responding(slot)
        .is_some_and(|it| matches!(it.progress.cause.as_deref(), Some("other-cluster" | "diverged")))
    {
        let reason = format!(
            "{reason}. The primary has another history, as after a recovery; to follow it, delete the PVCs and the pods of the standbys"
        );
        return Some(ProposedAction::hold(Activity::Idle, "follow the primary", Guard::ForeignData, reason));
    }
    let guard = if is_broken { Guard::UpdateStalled } else { Guard::CatchingUp };
    Some(ProposedAction::hold(Activity::Idle, "follow the primary", guard, reason))
}

/// It is reached only while the other standbys follow, so this data is not the newest copy.
fn delete_surplus_pvc(situation: &Situation<'_>, wanted: u32) -> Option<ProposedAction> {
    let (slot, pvc) = situation
        .pvcs()
        .find(|(slot, pvc)| wanted <= slot.0 && !pvc.is_deleting && situation.pod(*slot).is_none())?;
    Some(ProposedAction::step(
        Activity::ScalingIn,
        Step::DeleteClaim { slot, claim_uid: pvc.uid.clone(), keeps_volume: false },
    ))
}

/// Makes the members standbys once their cluster has handed over by plan. After a forced switch they can have the only copy of
/// some writes, and stay as they are.
pub(super) fn demote(situation: &Situation<'_>) -> Option<ProposedAction> {
    situation.desired.standby.as_ref()?;
    let own = situation.observed.status.cluster_id.as_ref()?;
    let is_replaced = |response: &MemberResponse| match &response.standby {
        // A pod that still has the flags of a standby follows the successor by itself.
        Some(_) => response.predecessors.iter().any(|old| old.cluster_id == *own && old.kept_sessions),
        None => {
            let has_handed_over = response.successor.as_ref().is_some_and(|it| !it.waiting && !it.forced);
            has_handed_over && response.cluster.cluster_id.as_ref() == Some(own)
        }
    };
    let step = Step::Recover(RecoveryStep::Demote { cluster_id: own.clone() });
    // Such a pod drops its state first, and shows nothing if it then cannot follow.
    let is_known_there = situation.observed.other_region.as_ref().is_some_and(|other| other.kept_sessions);
    (is_known_there || situation.observed.responses().any(is_replaced))
        .then(|| ProposedAction::step(Activity::Recovering, step))
}

/// Leaves any other cluster with a successor as it is. Its pods never become ready, so no later rule could finish.
pub(super) fn report_replaced(situation: &Situation<'_>) -> Option<ProposedAction> {
    let own = situation.observed.status.cluster_id.as_ref()?;
    let members = situation.observed.responses().filter(|it| it.cluster.cluster_id.as_ref() == Some(own));
    let named = members.filter_map(|it| it.successor.as_ref()).find(|it| !it.waiting);
    let found = situation.observed.successor_found().map(|cluster_id| (cluster_id, true));
    let (successor, is_forced) = named.map(|it| (it.cluster_id.as_str(), it.forced)).or(found)?;
    let advice = if is_forced {
        "list the writes that it lacks, then delete this resource and its PVCs, and create it again with spec.standby"
    } else {
        "set spec.standby to follow it, or delete this resource"
    };
    let reason = format!("cluster {successor} has replaced this one; {advice}");
    Some(ProposedAction::hold(Activity::Idle, "reconcile the cluster", Guard::Retired, reason))
}

/// Switches to a standby, or reports why not. A pod that cannot start may be the cause, so its update comes first.
fn promote(situation: &Situation<'_>) -> Option<ProposedAction> {
    Some(match next_step(situation)? {
        Ok(step) => ProposedAction::step(Activity::Recovering, Step::Recover(step)),
        Err((guard, reason)) => replace_outdated(situation).unwrap_or_else(|| {
            // A refused switch is over until a user acts.
            let activity = if guard == Guard::SwitchRefused { Activity::Idle } else { Activity::Recovering };
            ProposedAction::hold(activity, "promote a standby", guard, reason)
        }),
    })
}

/// Returns the next step of a promotion, or the reason to wait. It is `None` without a promotion.
fn next_step(situation: &Situation<'_>) -> Option<Result<RecoveryStep, (Guard, String)>> {
    let Situation { desired, observed, .. } = *situation;
    let promotion = standby::due_promotion(desired, observed);
    let wait = |reason: String| Some(Err((Guard::CatchingUp, reason)));
    // Once a standby has been called, it may have taken over, so no other is.
    if let Some(begun) = observed.status.recovery.as_ref().filter(|it| it.phase == RecoveryPhase::Starting) {
        let slot = super::recovery::source_slot(situation.cluster(), begun);
        let has_data = situation
            .pvc(slot)
            .is_some_and(|pvc| !pvc.is_deleting && Some(&pvc.uid) == begun.claim_uid.as_ref());
        if has_data && situation.response(slot).is_none() {
            let claim = names::claim(situation.cluster(), slot.0);
            let pod = situation.describe_slot(slot);
            return wait(format!(
                "the standby that was called may have taken over; only if it is lost, delete PVC {claim}. {pod}"
            ));
        }
        let is_wanted = promotion.is_some_and(|it| begun.switchover == (it.mode == PromoteMode::Planned));
        let again = RecoveryStep::Switch { slot, cluster_id: begun.cluster_id.clone() };
        return Some(Ok(if has_data && is_wanted { again } else { RecoveryStep::Cancel }));
    }

    let promotion = promotion?;
    if let Some(refusal) = standby::final_refusal(desired, observed) {
        let reason = format!(
            "{refusal}; a forced switch is tried only once, so to repeat it, remove spec.standby.promote and set it again"
        );
        return Some(Err((Guard::SwitchRefused, reason)));
    }
    // Git applies it again after its promoted data was lost, and it would silently go back to the data of the old primary.
    if desired.identity.generation <= 1 {
        let reason = "spec.standby.promote was set at creation; to promote the primary's present data, change any field of \
                      the spec, and otherwise remove it";
        return Some(Err((Guard::InvalidSpec, reason.to_owned())));
    }
    let Some(best) = standby::most_advanced(observed) else {
        let problems = Vec::from_iter(standby::all(observed).map(|standby| standby.problem()));
        return wait(
            format!("no responding standby has data. {}", problems.join("; ")).trim_end().to_owned(),
        );
    };
    let is_starting = |slot: &Slot| {
        let is_new = situation.pod(*slot).is_none_or(|pod| !situation.is_older(pod.created, START_SECONDS));
        is_new && situation.response(*slot).is_none() && situation.pvc(*slot).is_some()
    };
    let starting = (0..situation.replicas()).map(Slot).find(is_starting);
    if let Some(slot) = starting.filter(|_| promotion.mode == PromoteMode::Forced) {
        return wait(format!(
            "{} is starting, and may have newer data",
            names::pod(situation.cluster(), slot.0)
        ));
    }
    // The change may be what a check needs, and a restart right after the switch would stop the only member.
    if situation.pod(best.slot).is_some_and(|pod| situation.is_outdated(pod))
        && replace_outdated(situation).is_some()
    {
        return wait("the standbys are being updated".to_owned());
    }
    Some(Ok(RecoveryStep::Switch { slot: best.slot, cluster_id: best.view.cluster_id.clone()? }))
}
