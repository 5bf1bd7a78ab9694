//! How a cluster begins: exactly one node is told to, and everything that could tell of it later is written down.

use holdfast_api::cluster::{BootstrapRequest, NodeId};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::Grant;
use holdfast_crds::names::{self, ANNOTATION_CLUSTER_ID};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use kube::api::DeleteParams;
use serde_json::json;

use crate::cluster::act::{
    ActError, Scene, Taken, change, delete, make, membership, read, stateful_set, write_status,
};
use crate::cluster::build;
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, Guard};
use crate::kubernetes::{failed, making};

/// The slot that a cluster begins in.
const FIRST: Slot = Slot(0);

/// Draws the cluster's id and writes who may begin it. Of two operators that do so at once, one finds the resource
/// changed.
pub(super) async fn grant(scene: Scene<'_>) -> Result<Taken, ActError> {
    let status = status(scene);
    if status.grant.is_some() || status.cluster_id.is_some() {
        return Err(ActError::Stale("bootstrap is already authorized"));
    }
    let cluster_id = format!("{:032x}", rand::random::<u128>());
    let grant = Grant { cluster_id, slot: 0, claim_uid: None, node_id: None };
    write_status(scene.kube, scene.cluster, HoldfastClusterStatus { grant: Some(grant), ..status }).await?;
    Ok(Taken::Done)
}

/// Writes which disk and which node it is. From then on no other one can be meant.
pub(super) async fn bind_grant(scene: Scene<'_>, claim_uid: &str, node: NodeId) -> Result<Taken, ActError> {
    let status = status(scene);
    let Some(grant) = status.grant.clone() else {
        return Err(ActError::Stale("the bootstrap authorization (status.grant) no longer exists"));
    };
    let slot = u32::try_from(grant.slot).map_or(FIRST, Slot);
    let seen = scene.look.observed.slots.get(&slot);
    let is_claim = seen.and_then(|seen| seen.claim.as_ref()).is_some_and(|claim| claim.uid == claim_uid);
    if !is_claim || scene.look.observed.slot_of(node) != Some(slot) {
        return Err(ActError::Stale("the first pod now has a different member or PVC"));
    }
    let bound = Grant { claim_uid: Some(claim_uid.to_owned()), node_id: Some(node.to_string()), ..grant };
    write_status(scene.kube, scene.cluster, HoldfastClusterStatus { grant: Some(bound), ..status }).await?;
    Ok(Taken::Done)
}

/// Tells the node. It refuses if it is another one, or belongs to another cluster; the same call again changes nothing.
pub(super) async fn bootstrap(
    scene: Scene<'_>,
    slot: Slot,
    node: NodeId,
    cluster_id: &str,
) -> Result<Taken, ActError> {
    let request = BootstrapRequest { node_id: node, cluster_id: Some(cluster_id.to_owned()) };
    let begun = membership::client(scene, slot)?.bootstrap(&request).await;
    membership::outcome("bootstrap the cluster", begun)
}

/// Writes the cluster's id onto the StatefulSet and the claims of its members, and then into `status`: who finds it
/// there finds it everywhere.
pub(super) async fn latch(scene: Scene<'_>, cluster_id: &str) -> Result<Taken, ActError> {
    let observed = &scene.look.observed;
    let lineage = json!({"metadata": {"annotations": {ANNOTATION_CLUSTER_ID: cluster_id}}});
    let claims: Api<PersistentVolumeClaim> = scene.api();
    for (slot, seen) in &observed.slots {
        let (Some(claim), Some(answer)) = (&seen.claim, &seen.answer) else { continue };
        let is_member = answer.cluster.cluster_id.as_deref() == Some(cluster_id);
        if is_member && claim.cluster_id.as_deref() != Some(cluster_id) {
            let name = names::claim(&scene.desired.identity.name, slot.0);
            let found = read(&claims, &name, &claim.uid, "read the PVC").await?;
            change(&claims, &found, lineage.clone(), "record the cluster id on the PVC").await?;
        }
    }
    if let Some(set) =
        observed.stateful_set.as_ref().filter(|set| set.cluster_id.as_deref() != Some(cluster_id))
    {
        let (sets, found) = stateful_set::present(scene, &set.uid).await?;
        change(&sets, &found, lineage, "record the cluster id on the StatefulSet").await?;
    }
    let status = status(scene);
    if status.cluster_id.as_deref() != Some(cluster_id) {
        let latched = HoldfastClusterStatus { cluster_id: Some(cluster_id.to_owned()), ..status };
        write_status(scene.kube, scene.cluster, latched).await?;
    }
    Ok(Taken::Done)
}

/// Makes the first claim, and the Job that restores the backup into it.
pub(super) async fn restore(scene: Scene<'_>) -> Result<Taken, ActError> {
    let Some(backup) = &scene.desired.from_backup else {
        return Err(ActError::Stale("spec.bootstrap.fromBackup is no longer set"));
    };
    let (claims, jobs): (Api<PersistentVolumeClaim>, Api<Job>) = (scene.api(), scene.api());
    make(&claims, &build::first_claim(scene.desired), "create the first PVC").await?;
    let made = jobs.create(&making(), &build::restore_job(scene.desired, backup)).await;
    match made.map_err(failed("create the restore Job")) {
        Ok(_) => Ok(Taken::Done),
        // The last look found none of this cluster's.
        Err(error) if error.is_stale() => {
            let advice = "delete that Job if it is not needed, or use another name for the HoldfastCluster";
            let reason = format!("{error}; {advice}");
            Ok(Taken::Held(Blocked { guard: Guard::RestoreFailed, reason }))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn delete_restore_job(scene: Scene<'_>, uid: &str) -> Result<Taken, ActError> {
    let (jobs, name): (Api<Job>, _) = (scene.api(), names::restore_job(&scene.desired.identity.name));
    delete(&jobs, &name, uid, DeleteParams::background(), "delete the restore Job").await
}

fn status(scene: Scene<'_>) -> HoldfastClusterStatus {
    scene.cluster.status.clone().unwrap_or_default()
}
