//! The steps that replace a cluster by another: those of a recovery, and of a switch of regions.

use holdfast_crds::cluster::Intent;
use holdfast_crds::names;

use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::IntentState;
use crate::cluster::standby;

/// A step of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecoveryStep {
    /// Record that the proposal with this ID is confirmed.
    Begin { id: String },
    /// Forget the recovery, so that the old members start again.
    Cancel,
    /// Create the pod that prepares the PVC of a slot.
    PrepareClaim { slot: Slot },
    /// Record that this PVC is prepared.
    RecordClaim { claim_uid: String },
    /// Forget the old cluster, so that the new one is adopted.
    Finish,
    /// Remove a pod whose Kubernetes node cannot confirm that it has ended.
    AbandonPod { slot: Slot, pod_uid: String },
    /// Make the standby in a slot the successor of this cluster.
    Switch { slot: Slot, cluster_id: String },
    /// Forget this cluster, which has a planned successor, so that its pods become standbys.
    Demote { cluster_id: String },
}

impl RecoveryStep {
    pub(in crate::cluster) const fn name(&self) -> &'static str {
        match self {
            Self::Begin { .. } => "BeginRecovery",
            Self::Cancel => "CancelRecovery",
            Self::PrepareClaim { .. } => "PrepareClaim",
            Self::RecordClaim { .. } => "RecordClaim",
            Self::Finish => "FinishRecovery",
            Self::AbandonPod { .. } => "AbandonPod",
            Self::Switch { .. } => "Switch",
            Self::Demote { .. } => "Demote",
        }
    }

    pub(in crate::cluster) fn in_words(&self, cluster: &str) -> String {
        match self {
            Self::Begin { id } => format!("begin the recovery {id} of cluster {cluster}"),
            Self::Cancel => format!("cancel the recovery of cluster {cluster}"),
            Self::PrepareClaim { slot } => {
                format!("prepare PVC {} for the new cluster", names::claim(cluster, slot.0))
            }
            Self::RecordClaim { .. } => "record that a PVC is prepared".to_owned(),
            Self::Finish => format!("start the recovered cluster {cluster}"),
            Self::AbandonPod { slot, .. } => {
                format!("remove pod {} from its unreachable Kubernetes node", names::pod(cluster, slot.0))
            }
            Self::Switch { slot, cluster_id } => {
                format!("make {} the successor of cluster {cluster_id}", names::pod(cluster, slot.0))
            }
            Self::Demote { cluster_id } => {
                format!("make the members of the replaced cluster {cluster_id} standbys")
            }
        }
    }

    /// Adds the step's objects to its intent.
    pub(in crate::cluster) fn describe_in(&self, intent: &mut Intent) {
        match self {
            Self::Begin { id } => intent.target = Some(id.clone()),
            Self::PrepareClaim { slot } => intent.slot = i32::try_from(slot.0).ok(),
            Self::RecordClaim { claim_uid } => intent.claim_uid = Some(claim_uid.clone()),
            Self::AbandonPod { slot, pod_uid } => {
                intent.slot = i32::try_from(slot.0).ok();
                intent.pod_uid = Some(pod_uid.clone());
            }
            Self::Switch { slot, cluster_id } => {
                intent.slot = i32::try_from(slot.0).ok();
                intent.target = Some(cluster_id.clone());
            }
            Self::Demote { cluster_id } => intent.target = Some(cluster_id.clone()),
            Self::Cancel | Self::Finish => {}
        }
    }
}

/// Returns the state of an intent, if it is one of these steps.
pub(in crate::cluster::plan) fn intent_state(
    intent: &Intent,
    desired: &Desired,
    observed: &Observed,
) -> Option<IntentState> {
    let running = observed.status.recovery.as_ref().filter(|recovery| recovery.stops_members());
    let is_done = match (intent.step.as_str(), running) {
        ("AbandonPod", _) => {
            let mut pods = observed.slots.values().filter_map(|seen| seen.pod.as_ref());
            pods.all(|pod| Some(&pod.uid) != intent.pod_uid.as_ref())
        }
        ("Switch", _) => {
            let mut replaced = observed.responses().flat_map(|response| &response.predecessors);
            let is_done = replaced.any(|old| Some(&old.cluster_id) == intent.target.as_ref());
            if !is_done && standby::due_promotion(desired, observed).is_none() {
                return Some(IntentState::Void);
            }
            is_done
        }
        ("Demote", _) => observed.status.cluster_id != intent.target,
        ("BeginRecovery", Some(_)) | ("CancelRecovery" | "FinishRecovery", None) => true,
        ("CancelRecovery" | "FinishRecovery", Some(_)) => false,
        ("PrepareClaim", Some(_)) => observed.restore.is_some(),
        ("RecordClaim", Some(recovery)) => {
            recovery.prepared.iter().any(|uid| Some(uid) == intent.claim_uid.as_ref())
        }
        // If the confirmation still holds, the step is planned again.
        ("BeginRecovery" | "PrepareClaim" | "RecordClaim", None) => return Some(IntentState::Void),
        _ => return None,
    };
    Some(if is_done { IntentState::Done } else { IntentState::Pending })
}
