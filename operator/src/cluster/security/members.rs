//! The security state of the members, from their pods and responses.

use futures_util::future::join_all;
use holdfast_api::ErrorCode;
use holdfast_api::access::AccessStatus;
use holdfast_api::client::Client;
use k8s_openapi::api::core::v1::Pod;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;
use tracing::debug;

use crate::cluster::build::mode_of;
use crate::cluster::observe::Observation;
use crate::cluster::observed::Slot;
use crate::kubernetes::patch_params;
use crate::members::Members;

/// Annotation on pods. Any change to a pod makes its kubelet update the mounted Secrets, which it otherwise does only
/// every 60 to 90 seconds.
const ANNOTATION_REFRESH: &str = "holdfast.dev/refresh-secrets";

/// The pods that are secured, in the order of their slots.
pub(super) fn secured_pods(observation: &Observation) -> impl Iterator<Item = (&Slot, &Pod)> {
    observation.pods.iter().filter(|(_, pod)| mode_of(pod.spec.as_ref()).is_some())
}

/// Returns a client of each secured pod, or `None` for one that has just failed to respond.
fn clients(observation: &Observation, members: &Members) -> Vec<Option<Client>> {
    let client = |slot: &Slot| {
        let seen = observation.observed.slots.get(slot).filter(|seen| seen.answer.is_some())?;
        members.client(seen.pod.as_ref()?.ip.as_ref()?).ok()
    };
    secured_pods(observation).map(|(slot, _)| client(slot)).collect()
}

/// Requests the access state of each secured pod.
pub(super) async fn reports(observation: &Observation) -> Vec<Option<AccessStatus>> {
    let requests = clients(observation, &observation.members).into_iter();
    join_all(
        requests.map(|client| async move { Box::pin(client?.cluster_status()).await.ok()?.value.access }),
    )
    .await
}

/// Asks each secured pod whether it accepts a token. Only a member that enforces rejects one here.
pub(super) async fn probe(observation: &Observation, token: &str) -> Vec<Option<bool>> {
    let requests =
        clients(observation, &observation.members.with_token(token)).into_iter().map(|client| async move {
            match Box::pin(client?.cluster()).await {
                Ok(_) => Some(true),
                Err(error) => (error.code() == Some(ErrorCode::Unauthenticated)).then_some(false),
            }
        });
    join_all(requests).await
}

/// Makes the kubelet update the Secrets in a pod, once for each `version`.
pub(super) async fn refresh(pods: &Api<Pod>, pod: &Pod, version: &str) {
    if pod.annotations().get(ANNOTATION_REFRESH).is_some_and(|earlier| earlier == version) {
        return;
    }
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_REFRESH: version}}}));
    if let Err(error) = pods.patch(&pod.name_any(), &patch_params(), &patch).await {
        debug!(pod = pod.name_any(), %error, "failed to annotate the pod; its Secrets are updated later");
    }
}
