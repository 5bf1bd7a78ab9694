//! The rule that rebuilds a cluster without a quorum, once a user has confirmed the proposal in `status.recovery`.
//!
//! ```text
//!   Proposed ─▶ Stopping ─▶ Rebuilding ─────────────────────────────────────────▶ Starting ─▶ Completed
//!               no member   the source's pod makes the new cluster, and then      it is adopted like data whose
//!                           each other pod moves the old data in its PVC aside    status was lost
//! ```
//!
//! No member starts until every PVC is prepared or released, so the old members can never form a quorum beside the new cluster.
//! Each of those pods can be repeated, and is deleted only after its success is in the status.

pub(crate) mod proposal;
pub(super) mod step;

use holdfast_crds::cluster::{RecoveryPhase, RecoveryStatus};
use holdfast_crds::names;

use self::step::RecoveryStep;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{JobState, ObservedJob, ObservedPvc, Slot, VolumeState};
use crate::cluster::plan::deletion::stop_members;
use crate::cluster::plan::{Activity, Guard, ProposedAction, Situation, Step};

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
        Some(_) | None => proposal::propose(situation)
            .or(earlier.filter(|recovery| recovery.phase == RecoveryPhase::Completed)),
    }
}

/// Returns the slot in which the new cluster begins.
pub(crate) fn source_slot(cluster: &str, recovery: &RecoveryStatus) -> Slot {
    Slot(recovery.member.as_ref().and_then(|member| names::slot_of_pod(cluster, member)).unwrap_or(0))
}

/// Returns the length of the quiet period, unless it is automatic.
pub(crate) fn quiet_seconds(desired: &Desired, recovery: &RecoveryStatus) -> Option<i32> {
    desired.recovery.quiet_seconds.or_else(|| recovery.backup.as_ref()?.quiet_seconds)
}

pub(super) fn recover(situation: &Situation<'_>) -> Option<ProposedAction> {
    let recovery = status(situation)?;
    let is_confirmed = situation.desired.recovery.confirm.as_ref() == Some(&recovery.id);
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
    // A pod that is running or gone may have made the new cluster, and then the old members must never start again.
    let has_failed = !is_rebuilt && job.is_some_and(|job| matches!(job.state, JobState::Failed(_)));
    let is_wanted = is_confirmed && situation.observed.successor_found().is_none();
    // Only a switch may make a cluster of a standby, whatever a stored status says.
    let is_withdrawn = situation.desired.is_standby() || (!is_wanted && (is_stopping || has_failed));
    let is_source_lost = recovery.member.is_some() && source.is_none();
    if is_withdrawn || is_source_lost || (is_stopping && situation.leader_view.is_some()) {
        return own_step(RecoveryStep::Cancel);
    }
    // The confirmation says that these members are off.
    let unreachable = situation.pods().find(|(_, pod)| pod.is_deleting && Situation::is_unreachable(pod));
    if let Some((slot, pod)) = unreachable.filter(|_| situation.replicas() == 0) {
        return own_step(RecoveryStep::AbandonPod { slot, pod_uid: pod.uid.clone() });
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

/// Whether a pod has failed to prepare this PVC, or cannot run. The new cluster then does without that PVC, and retains its volume.
pub(super) fn cannot_prepare(job: &ObservedJob, pvc: &ObservedPvc) -> bool {
    job.claim_uid.as_ref() == Some(&pvc.uid) && (job.is_stranded || matches!(job.state, JobState::Failed(_)))
}

fn await_job(
    situation: &Situation<'_>,
    job: &ObservedJob,
    slot: Slot,
    pvc: &ObservedPvc,
    is_rebuilt: bool,
) -> ProposedAction {
    let name = job.title(situation.cluster());
    let claim = names::claim(situation.cluster(), slot.0);
    let (guard, reason) = match &job.state {
        JobState::Succeeded => return own_step(RecoveryStep::RecordClaim { claim_uid: pvc.uid.clone() }),
        _ if is_rebuilt && cannot_prepare(job, pvc) => {
            let release = Step::DeleteClaim { slot, claim_uid: pvc.uid.clone(), keeps_volume: true };
            return ProposedAction::step(Activity::Recovering, release);
        }
        JobState::Running => (
            Guard::InFlight,
            format!("{name} is preparing PVC {claim}; if that volume is lost, delete the PVC"),
        ),
        JobState::Failed(why) => {
            let reason = format!(
                "{name} failed to prepare PVC {claim}: {why}. Keep that PVC. Check the log, then delete {name} to \
                 retry. To start the old members again, remove spec.recovery.confirm"
            );
            (Guard::RestoreFailed, reason)
        }
    };
    ProposedAction::hold(Activity::Recovering, NEXT, guard, reason)
}
