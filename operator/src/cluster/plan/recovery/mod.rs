//! The rule that rebuilds a cluster without a quorum, once a user has confirmed the proposal in `status.recovery`.
//!
//! ```text
//!   Proposed ─▶ Stopping ─▶ Rebuilding ─────────────────────────────────────────▶ Starting ─▶ Completed
//!               no pod      a Job makes the new cluster in the source's PVC,      it is adopted like data whose
//!                           then one for each other PVC moves its data aside      status was lost
//! ```
//!
//! No pod starts between the first Job and the last, so the old members can never form a quorum beside the new cluster. Every
//! Job can be repeated, and is deleted only after its success is in the status.

pub(super) mod proposal;
pub(super) mod step;

use holdfast_crds::cluster::{PromoteMode, RecoveryPhase, RecoveryStatus};
use holdfast_crds::names;

use self::step::RecoveryStep;
use crate::cluster::observed::{JobState, ObservedJob, ObservedPvc, Slot, VolumeState};
use crate::cluster::plan::deletion::stop_members;
use crate::cluster::plan::{Activity, Guard, ProposedAction, Situation, Step, standby};

const NEXT: &str = "start the recovered cluster";

/// Returns the next value of `status.recovery`.
pub(crate) fn status(situation: &Situation<'_>) -> Option<RecoveryStatus> {
    let mut earlier = situation.observed.status.recovery.clone();
    let is_adopted = situation.observed.status.cluster_id.is_some();
    match &mut earlier {
        Some(recovery) if recovery.stops_members() => earlier,
        Some(recovery) if recovery.phase == RecoveryPhase::Starting => {
            if is_adopted {
                recovery.phase = RecoveryPhase::Completed;
            }
            earlier
        }
        Some(_) | None => standby::propose(situation)
            .or_else(|| proposal::propose(situation))
            .or(earlier.filter(|recovery| recovery.phase == RecoveryPhase::Completed)),
    }
}

/// Returns the slot in which the new cluster begins.
pub(crate) fn source_slot(cluster: &str, recovery: &RecoveryStatus) -> Slot {
    Slot(recovery.member.as_ref().and_then(|member| names::slot_of_pod(cluster, member)).unwrap_or(0))
}

pub(super) fn recover(situation: &Situation<'_>) -> Option<ProposedAction> {
    let recovery = status(situation)?;
    let is_confirmed = match situation.desired.promotion() {
        Some(promotion) => recovery.switchover == (promotion.mode == PromoteMode::Planned),
        None => situation.desired.recovery.confirm.as_ref() == Some(&recovery.id),
    };
    if recovery.stops_members() {
        return Some(proceed(situation, &recovery, is_confirmed));
    }
    (recovery.phase == RecoveryPhase::Proposed && is_confirmed).then(|| begin(situation, recovery))
}

fn own_step(step: RecoveryStep) -> ProposedAction {
    ProposedAction::step(Activity::Recovering, Step::Recover(step))
}

fn begin(situation: &Situation<'_>, recovery: RecoveryStatus) -> ProposedAction {
    let newest =
        situation.observed.backup.as_ref().filter(|it| Some(&it.location) == recovery.backup.as_ref());
    if newest.is_some_and(|it| it.is_encrypted) && situation.desired.recovery.identity_secret_ref.is_none() {
        let reason = "the backup is encrypted; set spec.recovery.identitySecretRef";
        return ProposedAction::hold(Activity::Idle, "begin the recovery", Guard::RestoreFailed, reason);
    }
    own_step(RecoveryStep::Begin { id: recovery.id })
}

fn proceed(situation: &Situation<'_>, recovery: &RecoveryStatus, is_confirmed: bool) -> ProposedAction {
    let step = |step| ProposedAction::step(Activity::Recovering, step);
    let is_prepared = |pvc: &ObservedPvc| recovery.prepared.contains(&pvc.uid);
    let slot = source_slot(situation.cluster(), recovery);
    let is_source =
        |pvc: &&ObservedPvc| is_usable(pvc) && recovery.claim_uid.as_ref().is_none_or(|uid| *uid == pvc.uid);
    let source = situation.pvc(slot).filter(is_source);
    let is_rebuilt = source.is_some_and(is_prepared);
    let job = situation.observed.restore.as_ref();

    let is_stopping = recovery.phase == RecoveryPhase::Stopping;
    // A Job that is running or gone may have made the new cluster, and then the old members must never start again.
    let has_failed = !is_rebuilt && job.is_some_and(|job| matches!(job.state, JobState::Failed(_)));
    let is_withdrawn = !is_confirmed && (is_stopping || has_failed);
    let is_source_lost = recovery.member.is_some() && source.is_none();
    if is_withdrawn || is_source_lost || (is_stopping && situation.leader_view.is_some()) {
        return own_step(RecoveryStep::Cancel);
    }
    if let Some(stop) = stop_members(situation, Activity::Recovering, "rebuild the cluster") {
        return stop;
    }

    if let Some(job) = job {
        let is_its = |(_, pvc): &(Slot, &ObservedPvc)| job.claim_uid.as_ref() == Some(&pvc.uid);
        return match situation.pvcs().find(is_its) {
            Some((slot, pvc)) if is_usable(pvc) && !is_prepared(pvc) && !is_stopping => {
                await_job(situation, job, slot, pvc, is_rebuilt)
            }
            Some(_) | None => step(Step::DeleteRestoreJob { job_uid: job.uid.clone() }),
        };
    }
    if let Some((slot, pvc)) = situation.pvcs().find(|(_, pvc)| !is_usable(pvc)) {
        if pvc.is_deleting {
            let reason = format!("PVC {} is being deleted", names::claim(situation.cluster(), slot.0));
            return ProposedAction::hold(Activity::Recovering, NEXT, Guard::InFlight, reason);
        }
        let keeps_volume = pvc.volume != VolumeState::Lost;
        return step(Step::DeleteClaim { slot, claim_uid: pvc.uid.clone(), keeps_volume });
    }
    if !is_rebuilt {
        return own_step(RecoveryStep::PrepareClaim { slot });
    }
    match situation.pvcs().find(|(_, pvc)| !is_prepared(pvc) && pvc.volume != VolumeState::Pending) {
        Some((slot, _)) => own_step(RecoveryStep::PrepareClaim { slot }),
        None => own_step(RecoveryStep::Finish),
    }
}

/// Whether a pod can mount the PVC, as far as the operator knows.
pub(super) const fn is_usable(pvc: &ObservedPvc) -> bool {
    !pvc.is_deleting && !matches!(pvc.volume, VolumeState::Lost | VolumeState::OnGoneMachine(_))
}

fn await_job(
    situation: &Situation<'_>,
    job: &ObservedJob,
    slot: Slot,
    pvc: &ObservedPvc,
    is_rebuilt: bool,
) -> ProposedAction {
    let name = names::restore_job(situation.cluster());
    let claim = names::claim(situation.cluster(), slot.0);
    let (guard, reason) = match &job.state {
        JobState::Succeeded => return own_step(RecoveryStep::RecordClaim { claim_uid: pvc.uid.clone() }),
        JobState::Running => (
            Guard::InFlight,
            format!("Job {name} is preparing PVC {claim}; if that volume is lost, delete the PVC"),
        ),
        JobState::Failed(why) => {
            let otherwise = if is_rebuilt {
                "If the old data in it is not needed, delete the PVC"
            } else if situation.desired.is_standby() {
                "If the primary was resumed, set spec.standby.promote.mode to Forced, or retire it and create this resource again"
            } else {
                "To start the old members again, remove spec.recovery.confirm"
            };
            let reason = format!(
                "Job {name} failed to prepare PVC {claim}: {why}. Check its pod's log, and that spec.image is 0.3.0 or \
                 later; then delete the Job to retry. {otherwise}"
            );
            (Guard::RestoreFailed, reason)
        }
    };
    ProposedAction::hold(Activity::Recovering, NEXT, guard, reason)
}
