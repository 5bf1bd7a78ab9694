//! The steps that only a recovery has.

use holdfast_crds::cluster::Intent;
use holdfast_crds::names;

use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::IntentState;

/// A step of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecoveryStep {
    /// Record that the proposal with this ID is confirmed.
    Begin { id: String },
    /// Forget the recovery, so that the old members start again.
    Cancel,
    /// Create the Job that prepares the PVC of a slot.
    PrepareClaim { slot: Slot },
    /// Record that the Job for this PVC has succeeded.
    RecordClaim { claim_uid: String },
    /// Forget the old cluster, so that the new one is adopted.
    Finish,
}

impl RecoveryStep {
    pub(in crate::cluster) const fn name(&self) -> &'static str {
        match self {
            Self::Begin { .. } => "BeginRecovery",
            Self::Cancel => "CancelRecovery",
            Self::PrepareClaim { .. } => "PrepareClaim",
            Self::RecordClaim { .. } => "RecordClaim",
            Self::Finish => "FinishRecovery",
        }
    }

    pub(in crate::cluster) fn in_words(&self, cluster: &str) -> String {
        match self {
            Self::Begin { id } => format!("begin the recovery {id} of cluster {cluster}"),
            Self::Cancel => format!("cancel the recovery of cluster {cluster}"),
            Self::PrepareClaim { slot } => {
                format!("prepare PVC {} for the new cluster", names::claim(cluster, slot.0))
            }
            Self::RecordClaim { .. } => format!("record the success of job {}", names::restore_job(cluster)),
            Self::Finish => format!("start the recovered cluster {cluster}"),
        }
    }

    /// Adds the step's objects to its intent.
    pub(in crate::cluster) fn describe_in(&self, intent: &mut Intent) {
        match self {
            Self::Begin { id } => intent.target = Some(id.clone()),
            Self::PrepareClaim { slot } => intent.slot = i32::try_from(slot.0).ok(),
            Self::RecordClaim { claim_uid } => intent.claim_uid = Some(claim_uid.clone()),
            Self::Cancel | Self::Finish => {}
        }
    }
}

/// Returns the state of an intent, if it is one of these steps.
pub(in crate::cluster::plan) fn intent_state(intent: &Intent, observed: &Observed) -> Option<IntentState> {
    let running = observed.status.recovery.as_ref().filter(|recovery| recovery.stops_members());
    let is_done = match (intent.step.as_str(), running) {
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
