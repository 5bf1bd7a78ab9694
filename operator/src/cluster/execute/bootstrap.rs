//! Steps that bootstrap a cluster. Exactly one member is authorized, and the cluster ID is recorded on every
//! object from which it may later have to be recovered.

use holdfast_api::cluster::{BootstrapRequest, NodeId};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::Grant;
use holdfast_crds::names::{self, ANNOTATION_CLUSTER_ID};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use kube::api::DeleteParams;
use serde_json::json;

use crate::cluster::build;
use crate::cluster::execute::{
    StepContext, StepError, StepOutcome, create_if_missing, delete, membership, patch_observed, read,
    stateful_set, write_status,
};
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, Guard};
use crate::kubernetes::{failed, post_params};

/// The slot of the member that bootstraps the cluster.
const FIRST: Slot = Slot(0);

/// Generates the cluster ID and authorizes slot 0 to bootstrap. If two operators do so at once, one gets a
/// conflict.
pub(super) async fn grant(context: StepContext<'_>) -> Result<StepOutcome, StepError> {
    let status = status(context);
    if status.grant.is_some() || status.cluster_id.is_some() {
        return Err(StepError::Stale("bootstrap is already authorized"));
    }
    let cluster_id = format!("{:032x}", rand::random::<u128>());
    let grant = Grant { cluster_id, slot: 0, claim_uid: None, node_id: None };
    write_status(context.kube, context.cluster, HoldfastClusterStatus { grant: Some(grant), ..status })
        .await?;
    Ok(StepOutcome::Done)
}

/// Records the PVC and node ID of the authorized member. No other member can bootstrap after that.
pub(super) async fn bind_grant(
    context: StepContext<'_>,
    claim_uid: &str,
    node: NodeId,
) -> Result<StepOutcome, StepError> {
    let status = status(context);
    let Some(grant) = status.grant.clone() else {
        return Err(StepError::Stale("the bootstrap authorization (status.grant) no longer exists"));
    };
    let slot = u32::try_from(grant.slot).map_or(FIRST, Slot);
    let seen = context.observation.observed.slots.get(&slot);
    let is_same_pvc = seen.and_then(|seen| seen.claim.as_ref()).is_some_and(|pvc| pvc.uid == claim_uid);
    if !is_same_pvc || context.observation.observed.slot_of(node) != Some(slot) {
        return Err(StepError::Stale("the first pod now has a different member or PVC"));
    }
    let bound = Grant { claim_uid: Some(claim_uid.to_owned()), node_id: Some(node.to_string()), ..grant };
    write_status(context.kube, context.cluster, HoldfastClusterStatus { grant: Some(bound), ..status })
        .await?;
    Ok(StepOutcome::Done)
}

/// Sends the bootstrap request, which is idempotent. The member rejects it if its node ID differs or it
/// belongs to another cluster.
pub(super) async fn bootstrap(
    context: StepContext<'_>,
    slot: Slot,
    node: NodeId,
    cluster_id: &str,
) -> Result<StepOutcome, StepError> {
    let request = BootstrapRequest { node_id: node, cluster_id: Some(cluster_id.to_owned()) };
    let response = membership::client(context, slot)?.bootstrap(&request).await;
    membership::outcome("bootstrap the cluster", response)
}

/// Records the cluster ID on the members' PVCs and the StatefulSet. The status comes last, so an ID in the
/// status implies that the other objects have it.
pub(super) async fn record_cluster_id(
    context: StepContext<'_>,
    cluster_id: &str,
) -> Result<StepOutcome, StepError> {
    let observed = &context.observation.observed;
    let annotation = json!({"metadata": {"annotations": {ANNOTATION_CLUSTER_ID: cluster_id}}});
    let pvcs: Api<PersistentVolumeClaim> = context.api();
    for (slot, seen) in &observed.slots {
        let (Some(pvc), Some(response)) = (&seen.claim, &seen.answer) else { continue };
        let is_member = response.cluster.cluster_id.as_deref() == Some(cluster_id);
        if is_member && pvc.cluster_id.as_deref() != Some(cluster_id) {
            let name = names::claim(&context.desired.identity.name, slot.0);
            let found = read(&pvcs, &name, &pvc.uid, "read the PVC").await?;
            patch_observed(&pvcs, &found, annotation.clone(), "record the cluster id on the PVC").await?;
        }
    }
    if let Some(set) =
        observed.stateful_set.as_ref().filter(|set| set.cluster_id.as_deref() != Some(cluster_id))
    {
        let (sets, found) = stateful_set::read_current(context, &set.uid).await?;
        patch_observed(&sets, &found, annotation, "record the cluster id on the StatefulSet").await?;
    }
    let status = status(context);
    if status.cluster_id.as_deref() != Some(cluster_id) {
        let updated = HoldfastClusterStatus { cluster_id: Some(cluster_id.to_owned()), ..status };
        write_status(context.kube, context.cluster, updated).await?;
    }
    Ok(StepOutcome::Done)
}

/// Creates the first PVC and the Job that restores the backup into it.
pub(super) async fn restore(context: StepContext<'_>) -> Result<StepOutcome, StepError> {
    let Some(backup) = &context.desired.from_backup else {
        return Err(StepError::Stale("spec.bootstrap.fromBackup is no longer set"));
    };
    let pvcs: Api<PersistentVolumeClaim> = context.api();
    create_if_missing(&pvcs, &build::first_claim(context.desired), "create the first PVC").await?;
    create_restore_job(context, &build::restore_job(context.desired, backup)).await
}

async fn create_restore_job(context: StepContext<'_>, job: &Job) -> Result<StepOutcome, StepError> {
    let created = context.api::<Job>().create(&post_params(), job).await;
    match created.map_err(failed("create the restore Job")) {
        Ok(_) => Ok(StepOutcome::Done),
        // The observation found no restore Job of this cluster, so the existing Job is foreign.
        Err(error) if error.is_stale() => {
            let advice = "delete that Job if it is not needed, or use another name for the HoldfastCluster";
            let reason = format!("{error}; {advice}");
            Ok(StepOutcome::Blocked(Blocked { guard: Guard::RestoreFailed, reason }))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn delete_restore_job(
    context: StepContext<'_>,
    uid: &str,
) -> Result<StepOutcome, StepError> {
    if let Some(task) = &context.observation.observed.restore
        && let Some(slot) = task.slot
    {
        return super::pods::remove(context, slot, uid, task.is_stranded).await;
    }
    let jobs: Api<Job> = context.api();
    let name = names::restore_job(&context.desired.identity.name);
    delete(&jobs, &name, uid, DeleteParams::background(), "delete the restore Job").await
}

pub(super) fn status(context: StepContext<'_>) -> HoldfastClusterStatus {
    context.cluster.status.clone().unwrap_or_default()
}
