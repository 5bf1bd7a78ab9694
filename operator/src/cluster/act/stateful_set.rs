//! The StatefulSet. It is created and changed field by field, never applied: what an apply leaves out gets the server's
//! default, and one replica by default would delete every other pod.

use holdfast_crds::names;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{DeleteParams, Patch};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::cluster::act::{ActError, Scene, Taken, change, delete, read};
use crate::cluster::build;
use crate::cluster::desired::SpecHash;
use crate::kubernetes::{changing, failed, making};

pub(super) async fn create(scene: Scene<'_>, replicas: u32) -> Result<Taken, ActError> {
    let lineage = scene.look.observed.status.cluster_id.as_deref();
    let set = build::stateful_set(scene.desired, replicas, lineage, scene.operator);
    let sets: Api<StatefulSet> = scene.api();
    sets.create(&making(), &set).await.map_err(failed("create the StatefulSet"))?;
    Ok(Taken::Done)
}

pub(super) async fn set_replicas(scene: Scene<'_>, uid: &str, from: u32, to: u32) -> Result<Taken, ActError> {
    let (sets, set) = present(scene, uid).await?;
    let replicas = set.spec.replicas.map_or(1, i64::from);
    if replicas == i64::from(to) {
        return Ok(Taken::Done);
    }
    if replicas != i64::from(from) {
        return Err(ActError::Stale("the StatefulSet's replica count has changed"));
    }
    let patch = json!({"spec": {"replicas": to}});
    change(&sets, &set, patch, "scale the StatefulSet").await?;
    Ok(Taken::Done)
}

pub(super) async fn update_template(
    scene: Scene<'_>,
    uid: &str,
    spec_hash: &SpecHash,
) -> Result<Taken, ActError> {
    if *spec_hash != scene.desired.spec_hash {
        return Err(ActError::Stale("the desired pod template has changed"));
    }
    let (sets, set) = present(scene, uid).await?;
    let template = build::pod_template(&scene.desired.identity, &scene.desired.pods);
    // The template is replaced as a whole, so that nothing of the last one stays. With the version that was read, the
    // change is refused if somebody else was faster.
    let patch = json!([
        {"op": "replace", "path": "/metadata/resourceVersion", "value": set.resource_version()},
        {"op": "replace", "path": "/spec/template", "value": template},
    ]);
    let patch = serde_json::from_value(patch).expect("these are operations of a JSON patch");
    let patched = sets.patch(&set.name_any(), &changing(), &Patch::Json::<()>(patch)).await;
    patched.map_err(failed("update the StatefulSet's pod template"))?;
    Ok(Taken::Done)
}

pub(super) async fn orphan(scene: Scene<'_>, uid: &str) -> Result<Taken, ActError> {
    let name = names::stateful_set(&scene.desired.identity.name);
    let sets: Api<StatefulSet> = scene.api();
    delete(&sets, &name, uid, DeleteParams::orphan(), "delete the StatefulSet and orphan its pods").await
}

pub(super) async fn present(
    scene: Scene<'_>,
    uid: &str,
) -> Result<(Api<StatefulSet>, StatefulSet), ActError> {
    let sets: Api<StatefulSet> = scene.api();
    let set =
        read(&sets, &names::stateful_set(&scene.desired.identity.name), uid, "read the StatefulSet").await?;
    Ok((sets, set))
}
