//! The step that deletes a pod. The StatefulSet recreates it, which restarts the member with the current
//! template.

use holdfast_crds::names;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::DeleteParams;
use kube::core::Status;
use serde_json::json;

use crate::cluster::execute::{StepContext, StepError, StepOutcome, delete as delete_object};
use crate::cluster::observed::Slot;
use crate::cluster::plan::{Blocked, DeletionWay, Guard};
use crate::kubernetes::{failed, post_params};

pub(super) async fn delete(
    context: StepContext<'_>,
    slot: Slot,
    uid: &str,
    way: DeletionWay,
) -> Result<StepOutcome, StepError> {
    let seen = context.observation.observed.slots.get(&slot).and_then(|seen| seen.pod.as_ref());
    let Some(pod) = seen.filter(|pod| pod.uid == uid) else {
        return Err(StepError::Stale("the pod no longer exists"));
    };
    if pod.is_deleting {
        return Ok(StepOutcome::InProgress);
    }
    match way {
        DeletionWay::Evict => {
            evict(&context.api(), &names::pod(&context.desired.identity.name, slot.0), uid).await
        }
        // Never force the deletion: until the kubelet confirms it, the process may still run.
        DeletionWay::Delete => remove(context, slot, uid, false).await,
    }
}

/// Deletes a pod. If it `is_abandoned`, its name is free at once, although no kubelet has confirmed its end.
pub(super) async fn remove(
    context: StepContext<'_>,
    slot: Slot,
    uid: &str,
    is_abandoned: bool,
) -> Result<StepOutcome, StepError> {
    let name = names::pod(&context.desired.identity.name, slot.0);
    let how = DeleteParams { grace_period_seconds: is_abandoned.then_some(0), ..DeleteParams::default() };
    delete_object(&context.api::<Pod>(), &name, uid, how, "delete the pod").await
}

/// Evicts a pod through the eviction API, which respects the PodDisruptionBudget.
///
/// The body has no `apiVersion`, so the server reads it as the version that it serves, `policy/v1` or an
/// older one.
async fn evict(pods: &Api<Pod>, name: &str, uid: &str) -> Result<StepOutcome, StepError> {
    let eviction = json!({"metadata": {"name": name}, "deleteOptions": {"preconditions": {"uid": uid}}});
    let evicted = pods.create_subresource::<_, Status>("eviction", name, &post_params(), &eviction).await;
    match evicted.map_err(failed("evict the pod")) {
        Ok(_) => Ok(StepOutcome::Done),
        Err(error) if error.is_too_many_requests() => {
            let reason = format!("the PodDisruptionBudget does not allow evicting {name} yet ({error})");
            Ok(StepOutcome::Blocked(Blocked { guard: Guard::QuorumMargin, reason }))
        }
        Err(error) => Err(error.into()),
    }
}
