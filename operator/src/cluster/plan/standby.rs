//! The rule for standbys, which replaces all rules about members until they are promoted, and the proposal for that promotion.

use holdfast_crds::cluster::{PromoteMode, RecoveryStatus};
use holdfast_crds::names;

use crate::cluster::desired::Desired;
use crate::cluster::observed::{ObservedPod, Slot};
use crate::cluster::plan::recovery::proposal::id_of;
use crate::cluster::plan::{
    Activity, Decision, Guard, PodReason, ProposedAction, Situation, Step, ownership, volumes,
};
use crate::cluster::standby::{self, Standby};

/// The lag up to which a standby's report of the retirement counts as current.
const SWITCHOVER_LAG_MS_MAX: u64 = 3_000;
/// The time that a forced promotion waits for a pod that is starting, and may have newer data.
const START_SECONDS: i64 = 60;

/// Keeps the desired number of standbys running. It always applies while the pods are standbys.
pub(super) fn follow(situation: &Situation<'_>) -> Option<ProposedAction> {
    let wanted = u32::try_from(situation.desired.pods.standby.as_ref()?.replicas).unwrap_or(1);
    let action = ownership::reject_leftovers(situation)
        .or_else(|| scale(situation, wanted))
        .or_else(|| await_promotion(situation))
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

/// Whether the resource was created with `promote`, as when it is applied from Git after its promoted data was lost. It would
/// silently go back to the data of the old primary.
pub(crate) fn is_promoted_at_creation(desired: &Desired) -> bool {
    desired.promotion().is_some() && desired.identity.generation <= 1
}

/// Reports why the promotion has not begun. A pod that cannot start may be the cause, so its update comes first.
fn await_promotion(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (guard, reason) = source(situation)?.err()?;
    replace_outdated(situation).or(Some(ProposedAction::hold(
        Activity::Recovering,
        "promote a standby",
        guard,
        reason,
    )))
}

/// Returns the standby to promote now, or the reason to wait. It is `None` without a promotion.
fn source<'a>(situation: &Situation<'a>) -> Option<Result<Standby<'a>, (Guard, String)>> {
    let promotion = situation.desired.promotion()?;
    let wait = |reason: String| Some(Err((Guard::CatchingUp, reason)));
    if is_promoted_at_creation(situation.desired) {
        let reason = "spec.standby.promote was set at creation; to promote the primary's present data, change any field of \
                      the spec, and otherwise create the resource again without it";
        return Some(Err((Guard::InvalidSpec, reason.to_owned())));
    }
    let Some(best) = standby::most_advanced(situation.observed) else {
        let problems = Vec::from_iter(standby::all(situation.observed).map(|standby| standby.problem()));
        return wait(
            format!("no responding standby has data. {}", problems.join("; ")).trim_end().to_owned(),
        );
    };
    if promotion.mode == PromoteMode::Forced {
        let is_starting = |slot: &Slot| {
            let is_new =
                situation.pod(*slot).is_none_or(|pod| !situation.is_older(pod.created, START_SECONDS));
            is_new && situation.response(*slot).is_none() && situation.pvc(*slot).is_some()
        };
        return match (0..situation.replicas()).map(Slot).find(is_starting) {
            Some(slot) => wait(format!(
                "{} is starting, and may have newer data",
                names::pod(situation.cluster(), slot.0)
            )),
            None => Some(Ok(best)),
        };
    }
    match (best.follows() && best.progress.lag_ms <= SWITCHOVER_LAG_MS_MAX, best.is_primary_retired) {
        (true, true) => Some(Ok(best)),
        (true, false) if promotion.admin_token_secret_ref.is_some() => {
            wait("the primary is not retired yet; see the condition PrimaryRetired".to_owned())
        }
        (true, false) => wait(format!(
            "the primary is not retired; set spec.standby.promote.adminTokenSecretRef, or run `holdfast cluster retire \
             --cluster-id {}` on it",
            best.view.cluster_id.as_deref().unwrap_or_default()
        )),
        (false, _) => wait(format!(
            "{}. If the primary is lost, set spec.standby.promote.mode to Forced",
            best.problem()
        )),
    }
}

/// Returns the recovery that promotes a standby, once it can begin.
pub(super) fn propose(situation: &Situation<'_>) -> Option<RecoveryStatus> {
    let Standby { slot, view, progress, .. } =
        source(situation)?.ok().filter(|_| !situation.desired.is_hibernating)?;
    let mut recovery = RecoveryStatus::default();
    recovery.cluster_id = view.cluster_id.clone()?;
    recovery.member = Some(view.name.clone());
    recovery.claim_uid = Some(situation.pvc(slot)?.uid.clone());
    recovery.switchover = situation.desired.promotion()?.mode == PromoteMode::Planned;
    recovery.id = id_of(&format!("{:?} {}", recovery.claim_uid, recovery.switchover));
    let loss = match &progress.complete_as_of {
        _ if recovery.switchover => "Nothing is lost, and sessions and locks are kept".to_owned(),
        Some(time) => format!("Writes that were acknowledged after {time} may be lost. All sessions end"),
        None => "It had never caught up, so later writes are lost. All sessions end".to_owned(),
    };
    recovery.message =
        format!("Promotes {}, which has revision {} or a later one. {loss}", view.name, view.revision);
    Some(recovery)
}
