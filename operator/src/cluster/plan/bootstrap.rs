//! Rules for bootstrapping a cluster, which happens once and only if no data exists.
//!
//! ```text
//!   empty          Grant ─▶ CreateStatefulSet(1) ─▶ BindGrant ─▶ Bootstrap ─▶ Latch
//!   from a backup  Grant ─▶ Restore ─▶ CreateStatefulSet(1) ─▶ Latch ─▶ DeleteRestoreJob
//!   if the restored PVC is deleted   OrphanStatefulSet ─▶ DeletePod ─▶ DeleteRestoreJob ─▶ Restore ─▶ …
//! ```
//!
//! The grant fixes the cluster ID, and the PVC and node ID of the first member. It is recorded before the
//! bootstrap request, so two operators send the same request to the same member. PVCs without a grant mean that
//! the status was lost. The operator then asks the members about their data, and never bootstraps.

use holdfast_crds::cluster::Grant;
use holdfast_crds::names;

use crate::cluster::observed::{JobState, Slot};
use crate::cluster::plan::history::has_bootstrapped;
use crate::cluster::plan::stateful_set::replicas_for_pvcs;
use crate::cluster::plan::{Activity, Guard, PodReason, ProposedAction, Situation, Step};

const BOOTSTRAP: &str = "bootstrap the cluster";

/// Bootstraps the cluster. Reached only while neither the status nor any data has a cluster ID.
pub(super) fn begin(situation: &Situation<'_>) -> Option<ProposedAction> {
    let status = &situation.observed.status;
    if status.cluster_id.is_some() {
        return None;
    }
    Some(match &status.grant {
        Some(grant) => continue_bootstrap(situation, grant),
        None if situation.pvcs().next().is_none() => ProposedAction::step(activity(situation), Step::Grant),
        None => resume_restore(situation).unwrap_or_else(|| identify_data(situation)),
    })
}

/// Deletes the restore Job once the cluster ID is recorded.
pub(super) fn delete_restore_job(situation: &Situation<'_>) -> Option<ProposedAction> {
    let job = situation.observed.restore.as_ref()?;
    Some(ProposedAction::step(Activity::Restoring, Step::DeleteRestoreJob { job_uid: job.uid.clone() }))
}

fn activity(situation: &Situation<'_>) -> Activity {
    if situation.desired.from_backup.is_some() { Activity::Restoring } else { Activity::Founding }
}

fn continue_bootstrap(situation: &Situation<'_>, grant: &Grant) -> ProposedAction {
    let activity = activity(situation);
    let slot = situation.granted_slot();
    // Scale down first, or the StatefulSet would recreate the PVCs that a user deletes.
    if let Some(set) = situation.observed.stateful_set.as_ref().filter(|set| set.replicas != 1) {
        let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 1 };
        return ProposedAction::step(activity, step);
    }
    if let Some((other, _)) = situation.pvcs().find(|(other, _)| *other != slot) {
        let pvc = names::claim(situation.cluster(), other.0);
        let reason =
            format!("PVC {pvc} already exists before bootstrap; delete it if its data is not needed");
        return ProposedAction::hold(activity, BOOTSTRAP, Guard::ForeignData, reason);
    }
    if let Some(proposal) = prepare_restore_retry(situation, slot) {
        return proposal;
    }
    if situation.observed.stateful_set.is_none() {
        let create = || ProposedAction::step(activity, Step::CreateStatefulSet { replicas: 1 });
        return restore(situation).unwrap_or_else(create);
    }
    let (Some(node), Some(pvc)) = (situation.waiting(slot), situation.pvc(slot)) else {
        return await_member(situation, slot);
    };
    if pvc.is_deleting {
        return match situation.pod(slot).filter(|pod| !pod.is_deleting) {
            Some(pod) => ProposedAction::step(activity, Step::delete_pod(slot, pod, PodReason::Replaced)),
            None => await_member(situation, slot),
        };
    }
    if situation.desired.from_backup.is_some() {
        let reason = format!(
            "the restored member started without data; delete only PVC {}, and the operator restores the \
             backup again",
            names::claim(situation.cluster(), slot.0)
        );
        return ProposedAction::hold(activity, BOOTSTRAP, Guard::RestoreFailed, reason);
    }
    let is_bound = grant.claim_uid.as_ref() == Some(&pvc.uid) && grant.node_id == Some(node.to_string());
    if is_bound {
        return ProposedAction::step(
            activity,
            Step::Bootstrap { slot, node, cluster_id: grant.cluster_id.clone() },
        );
    }
    if has_bootstrapped(&situation.observed.status) {
        return all_data_lost(situation, "the member chosen to bootstrap the cluster has lost its data");
    }
    ProposedAction::step(activity, Step::BindGrant { claim_uid: pvc.uid.clone(), node })
}

/// Prepares another restore after a user has deleted the restored PVC. The StatefulSet must go first, because
/// it would create an empty PVC.
fn prepare_restore_retry(situation: &Situation<'_>, slot: Slot) -> Option<ProposedAction> {
    let pvc = situation.pvc(slot);
    if situation.desired.from_backup.is_none() || pvc.is_some_and(|pvc| !pvc.is_deleting) {
        return None;
    }
    if let Some(set) = &situation.observed.stateful_set {
        let step = Step::OrphanStatefulSet { stateful_set_uid: set.uid.clone() };
        return Some(ProposedAction::step(Activity::Restoring, step));
    }
    if let Some(pod) = situation.pod(slot).filter(|pod| !pod.is_deleting) {
        return Some(ProposedAction::step(
            Activity::Restoring,
            Step::delete_pod(slot, pod, PodReason::Replaced),
        ));
    }
    // The PVC is created before the Job, so this Job is finished, cannot start, or belongs to an earlier
    // resource.
    if let Some(job) = &situation.observed.restore {
        let step = Step::DeleteRestoreJob { job_uid: job.uid.clone() };
        return Some(ProposedAction::step(Activity::Restoring, step));
    }
    let is_terminating = pvc.is_some() || situation.pod(slot).is_some();
    is_terminating.then(|| {
        let reason = format!("PVC {} is being deleted", names::claim(situation.cluster(), slot.0));
        ProposedAction::hold(Activity::Restoring, "restore the backup again", Guard::InFlight, reason)
    })
}

/// Restores the backup, if the spec has one and the restore has not succeeded yet.
fn restore(situation: &Situation<'_>) -> Option<ProposedAction> {
    let backup = situation.desired.from_backup.as_ref()?;
    let Some(restore) = &situation.observed.restore else {
        return Some(ProposedAction::step(Activity::Restoring, Step::Restore));
    };
    let cluster = situation.cluster();
    let job = names::restore_job(situation.cluster());
    let (guard, reason) = match &restore.state {
        JobState::Running => {
            let reason = format!("Job {job} is restoring {backup}; if it does not finish, check its pod");
            (Guard::InFlight, reason)
        }
        JobState::Failed(why) => {
            let reason = format!(
                "Job {job} failed to restore {backup}: {why}. Check its pod's log, fix \
                 the cause and delete the Job to retry. To use a different backup, delete HoldfastCluster \
                 {cluster} and PVC {}, then create the cluster again",
                names::claim(cluster, situation.granted_slot().0)
            );
            (Guard::RestoreFailed, reason)
        }
        JobState::Succeeded => return None,
    };
    Some(ProposedAction::hold(Activity::Restoring, "start the restored member", guard, reason))
}

/// Resumes a restore during which the status was lost. The Job is the evidence for it.
fn resume_restore(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.restore.is_none() || situation.observed.stateful_set.is_some() {
        return None;
    }
    restore(situation)
}

/// Starts a pod on every PVC whose contents are unknown, so that its member can report them.
fn identify_data(situation: &Situation<'_>) -> ProposedAction {
    let replicas = replicas_for_pvcs(situation);
    let Some(set) = &situation.observed.stateful_set else {
        return ProposedAction::step(Activity::Restarting, Step::CreateStatefulSet { replicas });
    };
    if set.replicas < replicas {
        let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: replicas };
        return ProposedAction::step(Activity::Restarting, step);
    }
    match situation.pvcs().find(|(slot, _)| situation.response(*slot).is_none()) {
        Some((slot, _)) => {
            let reason = format!(
                "every member must first report which cluster its data belongs to; {}",
                situation.describe_slot(slot)
            );
            ProposedAction::hold(Activity::Restarting, BOOTSTRAP, Guard::Unreachable, reason)
        }
        None => all_data_lost(situation, "PVCs exist, but all of them are empty"),
    }
}

/// Blocks the plan: a new cluster is never bootstrapped in place of one that may have existed.
pub(super) fn all_data_lost(situation: &Situation<'_>, what: &str) -> ProposedAction {
    let cluster = situation.cluster();
    let restore = if situation.observed.status.cluster_id.is_some() {
        format!("recover it from a backup with `kubectl holdfast recover {cluster}`")
    } else {
        "create a new HoldfastCluster from a backup".to_owned()
    };
    let reason = format!(
        "{what}; {restore}, or, if the data is not needed, delete {cluster} and its PVCs and create it again"
    );
    ProposedAction::hold(Activity::Idle, BOOTSTRAP, Guard::AllDataLost, reason)
}

fn await_member(situation: &Situation<'_>, slot: Slot) -> ProposedAction {
    let needs_intervention = situation.pod(slot).is_some_and(|pod| situation.needs_intervention(pod));
    let guard = if needs_intervention { Guard::UpdateStalled } else { Guard::CatchingUp };
    ProposedAction::hold(activity(situation), BOOTSTRAP, guard, situation.describe_slot(slot))
}
