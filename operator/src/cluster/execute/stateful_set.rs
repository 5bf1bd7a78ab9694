//! Steps that change the StatefulSet. They patch single fields and never use server-side apply: a field that
//! an apply omits gets its default, and the default of one replica would delete all other pods.

use holdfast_crds::names;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{DeleteParams, Patch};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::cluster::build;
use crate::cluster::desired::SpecHash;
use crate::cluster::execute::{StepContext, StepError, StepOutcome, delete, patch_observed, read};
use crate::kubernetes::{failed, patch_params, post_params};

pub(super) async fn create(context: StepContext<'_>, replicas: u32) -> Result<StepOutcome, StepError> {
    let cluster_id = context.observation.observed.status.cluster_id.as_deref();
    let set = build::stateful_set(context.desired, replicas, cluster_id, context.operator);
    let sets: Api<StatefulSet> = context.api();
    sets.create(&post_params(), &set).await.map_err(failed("create the StatefulSet"))?;
    Ok(StepOutcome::Done)
}

pub(super) async fn set_replicas(
    context: StepContext<'_>,
    uid: &str,
    from: u32,
    to: u32,
) -> Result<StepOutcome, StepError> {
    let (sets, set) = read_current(context, uid).await?;
    let replicas = set.spec.replicas.map_or(1, i64::from);
    if replicas == i64::from(to) {
        return Ok(StepOutcome::Done);
    }
    if replicas != i64::from(from) {
        return Err(StepError::Stale("the StatefulSet's replica count has changed"));
    }
    let patch = json!({"spec": {"replicas": to}});
    patch_observed(&sets, &set, patch, "scale the StatefulSet").await?;
    Ok(StepOutcome::Done)
}

pub(super) async fn update_template(
    context: StepContext<'_>,
    uid: &str,
    spec_hash: &SpecHash,
) -> Result<StepOutcome, StepError> {
    if *spec_hash != context.desired.spec_hash {
        return Err(StepError::Stale("the desired pod template has changed"));
    }
    let (sets, set) = read_current(context, uid).await?;
    let template = build::pod_template(&context.desired.identity, &context.desired.pods);
    // Replace the whole template, so that no field of the old one remains. The resource version makes the
    // patch fail after a concurrent modification.
    let patch = json!([
        {"op": "replace", "path": "/metadata/resourceVersion", "value": set.resource_version()},
        {"op": "replace", "path": "/spec/template", "value": template},
    ]);
    let patch = serde_json::from_value(patch).expect("these are operations of a JSON patch");
    let patched = sets.patch(&set.name_any(), &patch_params(), &Patch::Json::<()>(patch)).await;
    patched.map_err(failed("update the StatefulSet's pod template"))?;
    Ok(StepOutcome::Done)
}

pub(super) async fn orphan(context: StepContext<'_>, uid: &str) -> Result<StepOutcome, StepError> {
    let name = names::stateful_set(&context.desired.identity.name);
    let sets: Api<StatefulSet> = context.api();
    delete(&sets, &name, uid, DeleteParams::orphan(), "delete the StatefulSet and orphan its pods").await
}

pub(super) async fn read_current(
    context: StepContext<'_>,
    uid: &str,
) -> Result<(Api<StatefulSet>, StatefulSet), StepError> {
    let sets: Api<StatefulSet> = context.api();
    let set = read(&sets, &names::stateful_set(&context.desired.identity.name), uid, "read the StatefulSet")
        .await?;
    Ok((sets, set))
}
