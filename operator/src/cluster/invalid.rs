//! Reports resources that are invalid and have no earlier valid spec to continue with. Their pods, if any, keep running.

use holdfast_crds::HoldfastCluster;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{ApiResource, DynamicObject, Patch};
use kube::core::error_boundary::InvalidObject;
use kube::{Api, Resource, ResourceExt};
use serde_json::json;

use crate::cluster::conditions;
use crate::cluster::context::ClusterContext;
use crate::cluster::events::ClusterEvent;
use crate::cluster::execute::write_status;
use crate::cluster::plan::Guard;
use crate::cluster::status::{self, StatusChange};
use crate::cluster::validate::InvalidSpec;
use crate::kubernetes::{CallError, failed, now, patch_params};

/// All errors of a spec in one message.
pub(crate) fn describe(faults: &[InvalidSpec]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Reports the errors of a resource in its status, and in an event when they change.
pub(crate) async fn report(
    context: &ClusterContext,
    cluster: &HoldfastCluster,
    faults: &[InvalidSpec],
) -> Result<(), CallError> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    context.metrics.record_unmanaged(&namespace, &name, Guard::InvalidSpec);
    let message = describe(faults);
    let earlier = cluster.status.clone().unwrap_or_default();
    let next = status::of_invalid(&earlier, &message, cluster.metadata.generation, now());
    if status::difference(&earlier, &next) == StatusChange::None {
        return Ok(());
    }
    write_status(&context.kube, cluster, next).await?;
    publish_warning(context, &cluster.object_ref(&()), message).await;
    Ok(())
}

/// Reports an object that cannot be deserialized. The status is only patched, because its other fields are
/// unknown.
pub(crate) async fn report_unreadable(
    context: &ClusterContext,
    broken: &InvalidObject,
) -> Result<(), CallError> {
    let InvalidObject { error, metadata } = broken;
    let name = metadata.name.as_deref().unwrap_or_default();
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    context.metrics.record_unmanaged(namespace, name, Guard::InvalidSpec);
    let kind = ApiResource::erase::<HoldfastCluster>(&());
    let clusters: Api<DynamicObject> = Api::namespaced_with(context.kube.clone(), namespace, &kind);
    let raw = clusters.get(name).await.map_err(failed("read the invalid HoldfastCluster"))?;
    let earlier = raw.data["status"]["conditions"].clone();
    let earlier: Vec<Condition> = serde_json::from_value(earlier).unwrap_or_default();
    let mut next = earlier.clone();
    conditions::invalid(&mut next, error, metadata.generation, now());
    if next == earlier {
        return Ok(());
    }
    let patch = json!({
        "metadata": {"resourceVersion": raw.metadata.resource_version},
        "status": {"observedGeneration": metadata.generation, "conditions": next, "phase": Guard::InvalidSpec.name()},
    });
    let patched = clusters.patch_status(name, &patch_params(), &Patch::Merge(patch)).await;
    patched.map_err(failed("update the status of the invalid HoldfastCluster"))?;
    publish_warning(context, &raw.object_ref(&kind), error.clone()).await;
    Ok(())
}

async fn publish_warning(context: &ClusterContext, cluster: &ObjectReference, note: String) {
    let event = ClusterEvent { is_warning: true, reason: Guard::InvalidSpec.name(), note };
    context.events.publish(cluster, None, event).await;
}
