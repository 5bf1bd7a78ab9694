//! Claims, and the volumes behind them.

use holdfast_crds::names;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Api;
use kube::api::{DeleteParams, Patch};
use serde_json::json;

use crate::cluster::act::{ActError, Scene, Taken, change, delete as delete_object, read};
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, Guard};
use crate::kubernetes::{changing, failed};

pub(super) async fn grow(
    scene: Scene<'_>,
    slot: Slot,
    uid: &str,
    size: &Quantity,
) -> Result<Taken, ActError> {
    let (claims, name): (Api<PersistentVolumeClaim>, _) = (scene.api(), claim(scene, slot));
    let claim = read(&claims, &name, uid, "read the PVC").await?;
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    match change(&claims, &claim, patch, "expand the PVC").await {
        // A quota is against it, or a storage class that the operator may not read.
        Err(ActError::Kubernetes(error)) if error.is_forbidden() => {
            let reason =
                format!("{error}; fix the cause or revert spec.storage.size (other steps are not blocked)");
            Ok(Taken::Held(Blocked { guard: Guard::VolumeExpansion, reason }))
        }
        changed => changed.map(|()| Taken::Done),
    }
}

pub(super) async fn delete(
    scene: Scene<'_>,
    slot: Slot,
    uid: &str,
    keeps_volume: bool,
) -> Result<Taken, ActError> {
    let seen = scene.look.observed.slots.get(&slot).and_then(|seen| seen.claim.as_ref());
    let Some(seen) = seen.filter(|claim| claim.uid == uid) else {
        return Err(ActError::Stale("the PVC no longer exists"));
    };
    if seen.is_deleting {
        return Ok(Taken::UnderWay);
    }
    let (claims, name): (Api<PersistentVolumeClaim>, _) = (scene.api(), claim(scene, slot));
    if keeps_volume {
        let claim = read(&claims, &name, uid, "read the PVC").await?;
        keep_volume(scene.kube, &claim).await?;
    }
    delete_object(&claims, &name, uid, DeleteParams::default(), "delete the PVC").await
}

/// A volume outlives its claim only if it says so itself.
async fn keep_volume(kube: &kube::Client, claim: &PersistentVolumeClaim) -> Result<(), ActError> {
    let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) else { return Ok(()) };
    let volumes: Api<PersistentVolume> = Api::all(kube.clone());
    let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    let patched = volumes.patch(name, &changing(), &Patch::Merge(patch)).await;
    patched
        .map_err(failed("set the PersistentVolume's reclaim policy to Retain (spec.storage.onScaleIn)"))?;
    Ok(())
}

fn claim(scene: Scene<'_>, slot: Slot) -> String {
    names::claim(&scene.desired.identity.name, slot.0)
}
