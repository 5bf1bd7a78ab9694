//! The steps. Each names what it changes by uid or id, so that a stale one changes nothing.

use holdfast_api::cluster::NodeId;
use holdfast_crds::cluster::Intent;
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::cluster::desired::SpecHash;
use crate::cluster::observed::{Observed, ObservedPod, Slot};

/// One step: one change at the API server or in the cluster's membership.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Write into `status` that slot 0 may begin a cluster with an id that `act` draws. Nothing exists yet.
    Grant,
    /// Make the claim of slot 0 and the Job that restores the backup into it.
    Restore,
    /// Delete the restoring Job, which is done.
    DeleteRestoreJob { job_uid: String },
    /// Make the StatefulSet.
    CreateStatefulSet { replicas: u32 },
    /// Write into the grant which claim and node it is.
    BindGrant { claim_uid: String, node: NodeId },
    /// Tell the granted node to begin the cluster.
    Bootstrap { slot: Slot, node: NodeId, cluster_id: String },
    /// Write the cluster's id into `status`, and onto the StatefulSet and every claim of a member.
    Latch { cluster_id: String },
    /// Let the StatefulSet make more or fewer pods.
    SetReplicas { stateful_set_uid: String, from: u32, to: u32 },
    /// Give the StatefulSet another pod template. No pod restarts by that.
    UpdateTemplate { stateful_set_uid: String, spec_hash: SpecHash },
    /// Delete the StatefulSet and leave its pods, to make it again with another claim template.
    OrphanStatefulSet { stateful_set_uid: String },
    /// Let a claim grow.
    GrowClaim { slot: Slot, claim_uid: String, size: Quantity },
    /// Let a waiting node join as a learner.
    AddMember { slot: Slot, node: NodeId, membership_log_id: String },
    /// Let a learner that has caught up vote.
    Promote { node: NodeId, membership_log_id: String },
    /// Remove a member for ever.
    RemoveMember { node: NodeId, membership_log_id: String },
    /// Hand the leadership to another voter.
    TransferLeader { from: NodeId, to: NodeId },
    /// Delete a pod. The StatefulSet makes it again, unless it is no longer wanted.
    DeletePod { slot: Slot, pod_uid: String, way: DeletionWay, reason: PodReason },
    /// Delete a claim, and so the data of a node that never comes back.
    DeleteClaim { slot: Slot, claim_uid: String, keeps_volume: bool },
    /// Take the finalizer from the resource.
    Release,
}

/// How a pod is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionWay {
    /// By the eviction API, so that whoever drains a machine at the same time shares one budget with the operator.
    Evict,
    /// Directly, because it is not ready and no budget counts it.
    Delete,
}

/// Why a pod is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodReason {
    /// It was made from another template.
    Outdated,
    /// It does not run, and a new one might.
    Stuck,
    /// Its node was removed or lost its data, and the claim goes as well.
    Replaced,
    /// Its claim is gone, so it can never start.
    ClaimMissing,
}

impl PodReason {
    /// All that there are.
    const ALL: [Self; 4] = [Self::Outdated, Self::Stuck, Self::Replaced, Self::ClaimMissing];

    /// The word for it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outdated => "Outdated",
            Self::Stuck => "Stuck",
            Self::Replaced => "Replaced",
            Self::ClaimMissing => "ClaimMissing",
        }
    }

    /// The reason of this name.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }
}

impl Step {
    /// Deletes a pod in the way that it takes: a ready one may be counted by a budget.
    pub(super) fn delete_pod(slot: Slot, pod: &ObservedPod, reason: PodReason) -> Self {
        let way = if pod.is_ready { DeletionWay::Evict } else { DeletionWay::Delete };
        Self::DeletePod { slot, pod_uid: pod.uid.clone(), way, reason }
    }

    /// Its name, as events and `status` have it.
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
            Self::Promote { .. } => "Promote",
            Self::RemoveMember { .. } => "RemoveMember",
            Self::TransferLeader { .. } => "TransferLeader",
            Self::DeletePod { .. } => "DeletePod",
            Self::DeleteClaim { .. } => "DeleteClaim",
            Self::Release => "Release",
        }
    }

    /// What it is about, such as `pod prod-1`, or just `prod-1` where it is the member of that name.
    #[must_use]
    pub fn about(&self, cluster: &str, observed: &Observed) -> String {
        match self {
            Self::Grant | Self::BindGrant { .. } | Self::Latch { .. } | Self::Release => {
                format!("cluster {cluster}")
            }
            Self::Restore | Self::DeleteRestoreJob { .. } => format!("job {}", names::restore_job(cluster)),
            Self::CreateStatefulSet { .. }
            | Self::SetReplicas { .. }
            | Self::UpdateTemplate { .. }
            | Self::OrphanStatefulSet { .. } => format!("statefulset {}", names::stateful_set(cluster)),
            Self::Bootstrap { slot, .. } | Self::AddMember { slot, .. } | Self::DeletePod { slot, .. } => {
                format!("pod {}", names::pod(cluster, slot.0))
            }
            Self::GrowClaim { slot, .. } | Self::DeleteClaim { slot, .. } => about_pvc(cluster, *slot),
            Self::Promote { node, .. }
            | Self::RemoveMember { node, .. }
            | Self::TransferLeader { to: node, .. } => about_member(observed, *node),
        }
    }

    /// What it does, for people.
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
        }
    }

    /// What is written down before the step is taken.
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
            Self::AddMember { slot, node, membership_log_id } => {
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
            // The way follows from the pod.
            Self::DeletePod { slot, pod_uid, way: _, reason } => {
                intent.slot = number(slot);
                intent.pod_uid = Some(pod_uid.clone());
                intent.target = Some(reason.name().to_owned());
            }
            // What becomes of the volume is for the resource to say, until it is done.
            Self::DeleteClaim { slot, claim_uid, keeps_volume: _ } => {
                intent.slot = number(slot);
                intent.claim_uid = Some(claim_uid.clone());
            }
        }
        intent
    }
}

/// How a step about a node names it: people know pods, and ids only where nobody knows a name.
fn about_member(observed: &Observed, node: NodeId) -> String {
    observed.name_of(node).map_or_else(|| format!("member {node}"), str::to_owned)
}

/// How a step about a claim names it.
fn about_pvc(cluster: &str, slot: Slot) -> String {
    format!("PVC {}", names::claim(cluster, slot.0))
}
