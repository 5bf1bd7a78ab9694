//! Steps that expand or delete a PVC.

use holdfast_crds::names;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Api;
use kube::api::{DeleteParams, Patch};
use serde_json::json;

use crate::cluster::execute::{
    StepContext, StepError, StepOutcome, delete as delete_object, patch_observed, read,
};
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, Guard};
use crate::kubernetes::{failed, patch_params};

pub(super) async fn grow(
    context: StepContext<'_>,
    slot: Slot,
    uid: &str,
    size: &Quantity,
) -> Result<StepOutcome, StepError> {
    let pvcs: Api<PersistentVolumeClaim> = context.api();
    let name = pvc(context, slot);
    let pvc = read(&pvcs, &name, uid, "read the PVC").await?;
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    match patch_observed(&pvcs, &pvc, patch, "expand the PVC").await {
        // A quota forbids it, or a storage class that the operator cannot read.
        Err(StepError::Kubernetes(error)) if error.is_forbidden() => {
            let reason =
                format!("{error}; fix the cause or revert spec.storage.size (other steps are not blocked)");
            Ok(StepOutcome::Blocked(Blocked { guard: Guard::VolumeExpansion, reason }))
        }
        changed => changed.map(|()| StepOutcome::Done),
    }
}

pub(super) async fn delete(
    context: StepContext<'_>,
    slot: Slot,
    uid: &str,
    keeps_volume: bool,
) -> Result<StepOutcome, StepError> {
    let seen = context.observation.observed.slots.get(&slot).and_then(|seen| seen.claim.as_ref());
    let Some(seen) = seen.filter(|pvc| pvc.uid == uid) else {
        return Err(StepError::Stale("the PVC no longer exists"));
    };
    if seen.is_deleting {
        return Ok(StepOutcome::InProgress);
    }
    let pvcs: Api<PersistentVolumeClaim> = context.api();
    let name = pvc(context, slot);
    if keeps_volume {
        let pvc = read(&pvcs, &name, uid, "read the PVC").await?;
        retain_volume(context.kube, &pvc).await?;
    }
    delete_object(&pvcs, &name, uid, DeleteParams::default(), "delete the PVC").await
}

/// Sets the reclaim policy of a PVC's volume to `Retain`, so that the volume outlives the PVC.
async fn retain_volume(kube: &kube::Client, pvc: &PersistentVolumeClaim) -> Result<(), StepError> {
    let Some(name) = pvc.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) else { return Ok(()) };
    let volumes: Api<PersistentVolume> = Api::all(kube.clone());
    let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    let patched = volumes.patch(name, &patch_params(), &Patch::Merge(patch)).await;
    patched
        .map_err(failed("set the PersistentVolume's reclaim policy to Retain, before deleting its PVC"))?;
    Ok(())
}

fn pvc(context: StepContext<'_>, slot: Slot) -> String {
    names::claim(&context.desired.identity.name, slot.0)
}
