//! The steps. Each names its objects by UID or node ID, so a stale step changes nothing.

use holdfast_api::cluster::NodeId;
use holdfast_crds::cluster::Intent;
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::cluster::desired::SpecHash;
use crate::cluster::observed::{Observed, ObservedPod, Slot};
use crate::cluster::plan::RecoveryStep;

/// One change at the API server or in the Raft membership.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Authorize slot 0 to bootstrap, with a cluster ID that is generated on execution. No object exists yet.
    Grant,
    /// Create the PVC of slot 0 and the Job that restores the backup into it.
    Restore,
    /// Delete the finished restore Job.
    DeleteRestoreJob {
        job_uid: String,
    },
    CreateStatefulSet {
        replicas: u32,
    },
    /// Record the PVC and node ID of the authorized member in the grant.
    BindGrant {
        claim_uid: String,
        node: NodeId,
    },
    /// Bootstrap the cluster on the authorized member.
    Bootstrap {
        slot: Slot,
        node: NodeId,
        cluster_id: String,
    },
    /// Record the cluster ID in the status, on the StatefulSet and on every member's PVC.
    Latch {
        cluster_id: String,
    },
    /// Scale the StatefulSet.
    SetReplicas {
        stateful_set_uid: String,
        from: u32,
        to: u32,
    },
    /// Update the StatefulSet's pod template. This restarts no pod.
    UpdateTemplate {
        stateful_set_uid: String,
        spec_hash: SpecHash,
    },
    /// Delete the StatefulSet but not its pods, to recreate it with another PVC template.
    OrphanStatefulSet {
        stateful_set_uid: String,
    },
    /// Expand a PVC.
    GrowClaim {
        slot: Slot,
        claim_uid: String,
        size: Quantity,
    },
    /// Add a waiting member as a learner.
    AddMember {
        slot: Slot,
        node: NodeId,
        membership_log_id: String,
    },
    /// Add a waiting member as an observer.
    AddObserver {
        slot: Slot,
        node: NodeId,
        membership_log_id: String,
    },
    /// Promote a learner that has caught up.
    Promote {
        node: NodeId,
        membership_log_id: String,
    },
    /// Remove a member permanently.
    RemoveMember {
        node: NodeId,
        membership_log_id: String,
    },
    /// Transfer leadership to another voter.
    TransferLeader {
        from: NodeId,
        to: NodeId,
    },
    /// Delete a pod. The StatefulSet recreates it unless its slot is beyond the replica count.
    DeletePod {
        slot: Slot,
        pod_uid: String,
        way: DeletionWay,
        reason: PodReason,
    },
    /// Delete a PVC, and with it the data of a member that will never return.
    DeleteClaim {
        slot: Slot,
        claim_uid: String,
        keeps_volume: bool,
    },
    /// Remove the finalizer from the resource.
    Release,
    Recover(RecoveryStep),
}

/// How a pod is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionWay {
    /// Through the eviction API, so that the operator and a concurrent drain share one disruption budget.
    Evict,
    /// Directly, because the pod is not Ready and the budget does not count it.
    Delete,
}

/// The reason for deleting a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodReason {
    /// Its template is outdated.
    Outdated,
    /// It is unresponsive, and a restart may help.
    Stuck,
    /// Its member was removed or lost its data, and its PVC is being deleted too.
    Replaced,
    /// Its PVC is gone, so it can never start.
    ClaimMissing,
}

impl PodReason {
    const ALL: [Self; 4] = [Self::Outdated, Self::Stuck, Self::Replaced, Self::ClaimMissing];

    /// Returns the name used in `status.intent.target`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outdated => "Outdated",
            Self::Stuck => "Stuck",
            Self::Replaced => "Replaced",
            Self::ClaimMissing => "ClaimMissing",
        }
    }

    /// The inverse of [`Self::name`].
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }
}

impl Step {
    /// Builds the step that deletes a pod. A Ready pod is evicted, because the disruption budget counts it.
    pub(super) fn delete_pod(slot: Slot, pod: &ObservedPod, reason: PodReason) -> Self {
        let way = if pod.is_ready { DeletionWay::Evict } else { DeletionWay::Delete };
        Self::DeletePod { slot, pod_uid: pod.uid.clone(), way, reason }
    }

    /// Returns the name used in the status and in events.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Grant => "Grant",
            Self::Restore => "Restore",
            Self::DeleteRestoreJob { .. } => "DeleteRestoreJob",
            Self::CreateStatefulSet { .. } => "CreateStatefulSet",
            Self::BindGrant { .. } => "BindGrant",
            Self::Bootstrap { .. } => "Bootstrap",
            Self::Latch { .. } => "Latch",
            Self::SetReplicas { .. } => "SetReplicas",
            Self::UpdateTemplate { .. } => "UpdateTemplate",
            Self::OrphanStatefulSet { .. } => "OrphanStatefulSet",
            Self::GrowClaim { .. } => "GrowClaim",
            Self::AddMember { .. } => "AddMember",
            Self::AddObserver { .. } => "AddObserver",
            Self::Promote { .. } => "Promote",
            Self::RemoveMember { .. } => "RemoveMember",
            Self::TransferLeader { .. } => "TransferLeader",
            Self::DeletePod { .. } => "DeletePod",
            Self::DeleteClaim { .. } => "DeleteClaim",
            Self::Release => "Release",
            Self::Recover(step) => step.name(),
        }
    }

    /// Returns the step's subject, such as `pod prod-1`, or just `prod-1` for the member of that name.
    #[must_use]
    pub fn about(&self, cluster: &str, observed: &Observed) -> String {
        match self {
            Self::Grant | Self::BindGrant { .. } | Self::Latch { .. } | Self::Release | Self::Recover(_) => {
                format!("cluster {cluster}")
            }
            Self::Restore | Self::DeleteRestoreJob { .. } => {
                match observed.restore.as_ref().and_then(|job| job.slot) {
                    Some(slot) => format!("pod {}", names::pod(cluster, slot.0)),
                    None => format!("job {}", names::restore_job(cluster)),
                }
            }
            Self::CreateStatefulSet { .. }
            | Self::SetReplicas { .. }
            | Self::UpdateTemplate { .. }
            | Self::OrphanStatefulSet { .. } => format!("statefulset {}", names::stateful_set(cluster)),
            Self::Bootstrap { slot, .. }
            | Self::AddMember { slot, .. }
            | Self::AddObserver { slot, .. }
            | Self::DeletePod { slot, .. } => {
                format!("pod {}", names::pod(cluster, slot.0))
            }
            Self::GrowClaim { slot, .. } | Self::DeleteClaim { slot, .. } => about_pvc(cluster, *slot),
            Self::Promote { node, .. }
            | Self::RemoveMember { node, .. }
            | Self::TransferLeader { to: node, .. } => about_member(observed, *node),
        }
    }

    /// Describes the step for users.
    #[must_use]
    pub fn in_words(&self, cluster: &str, observed: &Observed) -> String {
        let about = self.about(cluster, observed);
        match self {
            Self::Grant => format!("authorize the bootstrap of {about}"),
            Self::Restore => format!("restore the backup with {about}"),
            Self::DeleteRestoreJob { .. } => format!("clean up {about}"),
            Self::CreateStatefulSet { replicas } => format!("create {about} with {replicas} pods"),
            Self::BindGrant { node, .. } => {
                format!("select {} to bootstrap {about}", about_member(observed, *node))
            }
            Self::Bootstrap { .. } => format!("bootstrap the cluster on {about}"),
            Self::Latch { cluster_id } => {
                format!("record the id {cluster_id} of {about} in its status, StatefulSet and PVCs")
            }
            Self::SetReplicas { from, to, .. } => format!("scale {about} from {from} to {to} pods"),
            Self::UpdateTemplate { .. } => format!("update the pod template of {about}"),
            Self::OrphanStatefulSet { .. } => format!("delete {about} and orphan its pods, to recreate it"),
            Self::GrowClaim { size, .. } => format!("expand {about} to {}", size.0),
            Self::AddMember { .. } => format!("add {about} as a learner"),
            Self::AddObserver { .. } => format!("add {about} as an observer"),
            Self::Promote { .. } => format!("promote {about} to voter"),
            Self::RemoveMember { .. } => format!("remove {about} from the cluster"),
            Self::TransferLeader { .. } => format!("transfer leadership to {about}"),
            Self::DeletePod { reason, .. } => match reason {
                PodReason::Outdated => format!("restart {about} to apply the current template"),
                PodReason::Stuck => format!("restart {about}, which is unresponsive"),
                PodReason::Replaced => format!("delete {about} to replace its member"),
                PodReason::ClaimMissing => format!("delete {about}, whose PVC is missing or being deleted"),
            },
            Self::DeleteClaim { .. } => format!("delete {about}, whose data is lost or no longer needed"),
            Self::Release => format!("remove the finalizer from {about}"),
            Self::Recover(step) => step.in_words(cluster),
        }
    }

    /// Returns the intent that is recorded before the step is executed.
    #[must_use]
    pub fn intent(&self, now: Timestamp, reason: &str) -> Intent {
        let mut intent = Intent {
            step: self.name().to_owned(),
            since: Time(now),
            slot: None,
            pod_uid: None,
            claim_uid: None,
            stateful_set_uid: None,
            node_id: None,
            membership_log_id: None,
            target: None,
            reason: reason.to_owned(),
        };
        let number = |slot: &Slot| i32::try_from(slot.0).ok();
        match self {
            Self::Grant | Self::Restore | Self::Release => {}
            Self::Recover(step) => step.describe_in(&mut intent),
            Self::DeleteRestoreJob { job_uid } => intent.target = Some(job_uid.clone()),
            Self::CreateStatefulSet { replicas } => intent.target = Some(replicas.to_string()),
            Self::BindGrant { claim_uid, node } => {
                intent.claim_uid = Some(claim_uid.clone());
                intent.node_id = Some(node.to_string());
            }
            Self::Bootstrap { slot, node, cluster_id } => {
                intent.slot = number(slot);
                intent.node_id = Some(node.to_string());
                intent.target = Some(cluster_id.clone());
            }
            Self::Latch { cluster_id } => intent.target = Some(cluster_id.clone()),
            Self::SetReplicas { stateful_set_uid, from: _, to } => {
                intent.stateful_set_uid = Some(stateful_set_uid.clone());
                intent.target = Some(to.to_string());
            }
            Self::UpdateTemplate { stateful_set_uid, spec_hash } => {
                intent.stateful_set_uid = Some(stateful_set_uid.clone());
                intent.target = Some(spec_hash.0.clone());
            }
            Self::OrphanStatefulSet { stateful_set_uid } => {
                intent.stateful_set_uid = Some(stateful_set_uid.clone());
            }
            Self::GrowClaim { slot, claim_uid, size } => {
                intent.slot = number(slot);
                intent.claim_uid = Some(claim_uid.clone());
                intent.target = Some(size.0.clone());
            }
            Self::AddMember { slot, node, membership_log_id }
            | Self::AddObserver { slot, node, membership_log_id } => {
                intent.slot = number(slot);
                intent.node_id = Some(node.to_string());
                intent.membership_log_id = Some(membership_log_id.clone());
            }
            Self::Promote { node, membership_log_id } | Self::RemoveMember { node, membership_log_id } => {
                intent.node_id = Some(node.to_string());
                intent.membership_log_id = Some(membership_log_id.clone());
            }
            Self::TransferLeader { from, to } => {
                intent.node_id = Some(from.to_string());
                intent.target = Some(to.to_string());
            }
            // The way is derived from the pod when the step is resumed.
            Self::DeletePod { slot, pod_uid, way: _, reason } => {
                intent.slot = number(slot);
                intent.pod_uid = Some(pod_uid.clone());
                intent.target = Some(reason.name().to_owned());
            }
            // The volume policy follows the current spec until the step is done.
            Self::DeleteClaim { slot, claim_uid, keeps_volume: _ } => {
                intent.slot = number(slot);
                intent.claim_uid = Some(claim_uid.clone());
            }
        }
        intent
    }
}

/// Names a member by its pod, or by its node ID if the name is unknown.
fn about_member(observed: &Observed, node: NodeId) -> String {
    observed.name_of(node).map_or_else(|| format!("member {node}"), str::to_owned)
}

/// Names the PVC of a slot.
fn about_pvc(cluster: &str, slot: Slot) -> String {
    format!("PVC {}", names::claim(cluster, slot.0))
}
