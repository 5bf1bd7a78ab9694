//! How a cluster begins: once, and only where there is no data.
//!
//! ```text
//!   Grant ─▶ CreateStatefulSet(1) ─▶ BindGrant ─▶ Bootstrap ─▶ Latch
//!     └────▶ Restore ─▶ CreateStatefulSet(1) ─▶ Latch ─▶ DeleteRestoreJob       with a backup
//!              └◀── DeleteRestoreJob ◀── DeletePod ◀── OrphanStatefulSet        somebody deleted the restored claim
//! ```
//!
//! The grant says which id the cluster will have, which claim and which node it begins with. It is written before anybody is
//! told, so two operators tell the same node the same thing. Where there are claims and no grant, `status` was lost: then
//! the nodes are asked what they have, and nothing is ever begun.

use holdfast_crds::cluster::{FromBackup, Grant};
use holdfast_crds::names;

use crate::cluster::observed::{JobState, Slot};
use crate::cluster::plan::past::has_bootstrapped;
use crate::cluster::plan::stateful_set::replicas_with_claims;
use crate::cluster::plan::{Activity, Guard, PodReason, Proposal, Situation, Step};

const BEGIN: &str = "bootstrap the cluster";

/// Reached only while no cluster is known and there is no data of one.
pub(super) fn begin(situation: &Situation<'_>) -> Option<Proposal> {
    let status = &situation.observed.status;
    if status.cluster_id.is_some() {
        return None;
    }
    Some(match &status.grant {
        Some(grant) => as_granted(situation, grant),
        None if situation.claims().next().is_none() => Proposal::step(activity(situation), Step::Grant),
        None => restored(situation).unwrap_or_else(|| ask_all(situation)),
    })
}

/// The Job has done its work once the cluster is known.
pub(super) fn clear_away(situation: &Situation<'_>) -> Option<Proposal> {
    let job = situation.observed.restore.as_ref()?;
    Some(Proposal::step(Activity::Restoring, Step::DeleteRestoreJob { job_uid: job.uid.clone() }))
}

fn activity(situation: &Situation<'_>) -> Activity {
    if situation.desired.from_backup.is_some() { Activity::Restoring } else { Activity::Founding }
}

fn as_granted(situation: &Situation<'_>, grant: &Grant) -> Proposal {
    let activity = activity(situation);
    let slot = situation.granted_slot();
    // First of all, because claims that somebody deletes would be made again.
    if let Some(set) = situation.observed.stateful_set.as_ref().filter(|set| set.replicas != 1) {
        let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 1 };
        return Proposal::step(activity, step);
    }
    if let Some((other, _)) = situation.claims().find(|(other, _)| *other != slot) {
        let claim = names::claim(situation.cluster(), other.0);
        let reason =
            format!("PVC {claim} already exists before bootstrap; delete it if its data is not needed");
        return Proposal::hold(activity, BEGIN, Guard::ForeignData, reason);
    }
    if let Some(proposal) = make_room(situation, slot) {
        return proposal;
    }
    if situation.observed.stateful_set.is_none() {
        let create = || Proposal::step(activity, Step::CreateStatefulSet { replicas: 1 });
        return restore(situation).unwrap_or_else(create);
    }
    let (Some(node), Some(claim)) = (situation.waiting(slot), situation.claim(slot)) else {
        return await_node(situation, slot);
    };
    if claim.is_deleting {
        return match situation.pod(slot).filter(|pod| !pod.is_deleting) {
            Some(pod) => Proposal::step(activity, Step::delete_pod(slot, pod, PodReason::Replaced)),
            None => await_node(situation, slot),
        };
    }
    if situation.desired.from_backup.is_some() {
        let reason = format!(
            "the restored member started without data; delete only PVC {}, and the operator restores the \
             backup again",
            names::claim(situation.cluster(), slot.0)
        );
        return Proposal::hold(activity, BEGIN, Guard::RestoreFailed, reason);
    }
    let is_bound = grant.claim_uid.as_ref() == Some(&claim.uid) && grant.node_id == Some(node.to_string());
    if is_bound {
        return Proposal::step(
            activity,
            Step::Bootstrap { slot, node, cluster_id: grant.cluster_id.clone() },
        );
    }
    if has_bootstrapped(&situation.observed.status) {
        return all_lost(situation, "the member chosen to bootstrap the cluster has lost its data");
    }
    Proposal::step(activity, Step::BindGrant { claim_uid: claim.uid.clone(), node })
}

/// Somebody deleted the claim that a backup was restored into, so that it is restored once more. The StatefulSet would put an
/// empty claim in its place.
fn make_room(situation: &Situation<'_>, slot: Slot) -> Option<Proposal> {
    let claim = situation.claim(slot);
    if situation.desired.from_backup.is_none() || claim.is_some_and(|claim| !claim.is_deleting) {
        return None;
    }
    if let Some(set) = &situation.observed.stateful_set {
        let step = Step::OrphanStatefulSet { stateful_set_uid: set.uid.clone() };
        return Some(Proposal::step(Activity::Restoring, step));
    }
    if let Some(pod) = situation.pod(slot).filter(|pod| !pod.is_deleting) {
        return Some(Proposal::step(Activity::Restoring, Step::delete_pod(slot, pod, PodReason::Replaced)));
    }
    // The claim is made before the Job, so this one is done, or cannot begin, or was an earlier resource's.
    if let Some(job) = &situation.observed.restore {
        let step = Step::DeleteRestoreJob { job_uid: job.uid.clone() };
        return Some(Proposal::step(Activity::Restoring, step));
    }
    let is_going = claim.is_some() || situation.pod(slot).is_some();
    is_going.then(|| {
        let reason = format!("PVC {} is being deleted", names::claim(situation.cluster(), slot.0));
        Proposal::hold(Activity::Restoring, "restore the backup again", Guard::InFlight, reason)
    })
}

/// Restores the backup, if there is one and it is not restored.
fn restore(situation: &Situation<'_>) -> Option<Proposal> {
    let backup = situation.desired.from_backup.as_ref()?;
    let Some(restore) = &situation.observed.restore else {
        return Some(Proposal::step(Activity::Restoring, Step::Restore));
    };
    let (cluster, job) = (situation.cluster(), names::restore_job(situation.cluster()));
    let FromBackup { claim_name, file } = backup;
    let (guard, reason) = match &restore.state {
        JobState::Running => {
            let reason = format!(
                "Job {job} is restoring {file} from PVC {claim_name}; if it does not finish, check its pod"
            );
            (Guard::InFlight, reason)
        }
        JobState::Failed(why) => {
            let reason = format!(
                "Job {job} failed to restore {file} from PVC {claim_name}: {why}. Check its pod's log, fix \
                 the cause and delete the Job to retry. To use a different backup, delete HoldfastCluster \
                 {cluster} and PVC {}, then create the cluster again",
                names::claim(cluster, situation.granted_slot().0)
            );
            (Guard::RestoreFailed, reason)
        }
        JobState::Succeeded => return None,
    };
    Some(Proposal::hold(Activity::Restoring, "start the restored member", guard, reason))
}

/// `status` was lost in the middle of a restoration: its Job tells.
fn restored(situation: &Situation<'_>) -> Option<Proposal> {
    if situation.observed.restore.is_none() || situation.observed.stateful_set.is_some() {
        return None;
    }
    restore(situation)
}

/// There are claims, and nothing says what is in them.
fn ask_all(situation: &Situation<'_>) -> Proposal {
    let replicas = replicas_with_claims(situation);
    let Some(set) = &situation.observed.stateful_set else {
        return Proposal::step(Activity::Restarting, Step::CreateStatefulSet { replicas });
    };
    if set.replicas < replicas {
        let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: replicas };
        return Proposal::step(Activity::Restarting, step);
    }
    match situation.claims().find(|(slot, _)| situation.answer(*slot).is_none()) {
        Some((slot, _)) => {
            let reason = format!(
                "every member must first report which cluster its data belongs to; {}",
                situation.account(slot)
            );
            Proposal::hold(Activity::Restarting, BEGIN, Guard::Unreachable, reason)
        }
        None => all_lost(situation, "PVCs exist, but all of them are empty"),
    }
}

/// Never is a cluster begun in the place of one that may have been.
pub(super) fn all_lost(situation: &Situation<'_>, what: &str) -> Proposal {
    let cluster = situation.cluster();
    let reason = format!(
        "{what}; create a new HoldfastCluster from a backup, or, if the data is not needed, delete \
         {cluster} and its PVCs and create it again"
    );
    Proposal::hold(Activity::Idle, BEGIN, Guard::AllDataLost, reason)
}

fn await_node(situation: &Situation<'_>, slot: Slot) -> Proposal {
    let is_hopeless = situation.pod(slot).is_some_and(|pod| situation.is_hopeless(pod));
    let guard = if is_hopeless { Guard::UpdateStalled } else { Guard::CatchingUp };
    Proposal::hold(activity(situation), BEGIN, guard, situation.account(slot))
}
