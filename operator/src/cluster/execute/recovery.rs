//! The steps of a recovery.

use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{RecoveryPhase, RecoveryStatus};
use holdfast_crds::names::{self, ANNOTATION_CLUSTER_ID};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::cluster::build;
use crate::cluster::execute::bootstrap::{delete_restore_job, status};
use crate::cluster::execute::{
    StepContext, StepError, StepOutcome, create_if_missing, patch_observed, pods, read, stateful_set, switch,
    write_status,
};
use crate::cluster::observed::Slot;
use crate::cluster::plan::RecoveryStep;
use crate::kubernetes::{failed, now};

pub(super) async fn run(context: StepContext<'_>, step: &RecoveryStep) -> Result<StepOutcome, StepError> {
    let mut status = status(context);
    let earlier = status.recovery.take().ok_or(StepError::Stale("status.recovery no longer exists"));
    let recovery = match step {
        RecoveryStep::Begin { id } => {
            let mut recovery = earlier?;
            if *id != recovery.id {
                return Err(StepError::Stale("the proposed recovery has changed"));
            }
            recovery.phase = RecoveryPhase::Stopping;
            recovery.started = Some(Time(now()));
            recovery
        }
        RecoveryStep::RecordClaim { claim_uid } => {
            let mut recovery = earlier?;
            recovery.prepared.push(claim_uid.clone());
            recovery
        }
        RecoveryStep::Finish => {
            let mut recovery = earlier?;
            remove_cluster_id(context).await?;
            recovery.phase = RecoveryPhase::Starting;
            status = without_cluster(status);
            recovery
        }
        RecoveryStep::Cancel => return cancel(context, status).await,
        RecoveryStep::PrepareClaim { slot } => return prepare_claim(context, earlier?, *slot).await,
        RecoveryStep::AbandonPod { slot, pod_uid } => {
            return pods::remove(context, *slot, pod_uid, true).await;
        }
        RecoveryStep::Switch { slot, cluster_id } => {
            return Box::pin(switch::switch(context, *slot, cluster_id)).await;
        }
        RecoveryStep::Demote { cluster_id } => return Box::pin(switch::demote(context, cluster_id)).await,
    };
    write_status(context.kube, context.cluster, HoldfastClusterStatus { recovery: Some(recovery), ..status })
        .await?;
    Ok(StepOutcome::Done)
}

/// The status comes first: without its failed pod, the recovery would try again.
async fn cancel(context: StepContext<'_>, status: HoldfastClusterStatus) -> Result<StepOutcome, StepError> {
    write_status(context.kube, context.cluster, status).await?;
    match &context.observation.observed.restore {
        Some(job) => delete_restore_job(context, &job.uid).await,
        None => Ok(StepOutcome::Done),
    }
}

async fn prepare_claim(
    context: StepContext<'_>,
    mut recovery: RecoveryStatus,
    slot: Slot,
) -> Result<StepOutcome, StepError> {
    // From here on, removing the confirmation no longer starts the old members.
    if recovery.phase != RecoveryPhase::Rebuilding {
        recovery.phase = RecoveryPhase::Rebuilding;
        let status = HoldfastClusterStatus { recovery: Some(recovery.clone()), ..status(context) };
        write_status(context.kube, context.cluster, status).await?;
    }
    let pvcs: Api<PersistentVolumeClaim> = context.api();
    if recovery.backup.is_some() {
        create_if_missing(&pvcs, &build::first_claim(context.desired), "create the first PVC").await?;
    }
    let name = names::claim(&context.desired.identity.name, slot.0);
    let uid = pvcs.get(&name).await.map_err(failed("read the PVC"))?.uid().unwrap_or_default();
    let pod = build::recovery_pod(context.desired, &recovery, slot, &uid);
    create_if_missing(&context.api::<Pod>(), &pod, "create the pod that prepares a PVC").await?;
    Ok(StepOutcome::Done)
}

pub(super) async fn remove_cluster_id(context: StepContext<'_>) -> Result<(), StepError> {
    let observed = &context.observation.observed;
    let removal = json!({"metadata": {"annotations": {ANNOTATION_CLUSTER_ID: null}}});
    let pvcs: Api<PersistentVolumeClaim> = context.api();
    for (slot, seen) in &observed.slots {
        let Some(pvc) = seen.claim.as_ref().filter(|pvc| pvc.cluster_id.is_some()) else { continue };
        let name = names::claim(&context.desired.identity.name, slot.0);
        let found = read(&pvcs, &name, &pvc.uid, "read the PVC").await?;
        // An adopted PVC was this resource's only by the old ID.
        let mut patch = removal.clone();
        patch["metadata"]["annotations"][names::ANNOTATION_CLUSTER_UID] = json!(context.desired.identity.uid);
        patch_observed(&pvcs, &found, patch, "remove the cluster id from the PVC").await?;
    }
    if let Some(set) = observed.stateful_set.as_ref().filter(|set| set.cluster_id.is_some()) {
        let (sets, found) = stateful_set::read_current(context, &set.uid).await?;
        patch_observed(&sets, &found, removal, "remove the cluster id from the StatefulSet").await?;
    }
    Ok(())
}

/// Removes all that the status remembers of the old cluster.
pub(in crate::cluster) fn without_cluster(mut status: HoldfastClusterStatus) -> HoldfastClusterStatus {
    // The new cluster lacks the operator's bindings and the issuer keys.
    if let Some(security) = &mut status.security {
        security.provisioned = false;
    }
    HoldfastClusterStatus {
        cluster_id: None,
        grant: None,
        level: None,
        membership: None,
        members: Vec::new(),
        ..status
    }
}
