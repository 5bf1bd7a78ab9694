//! What one wants to know of a pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

/// Pods by name, each with its uid and how often it was started again.
pub(crate) type PodRuns = BTreeMap<String, (String, i32)>;

pub(crate) fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

pub(crate) fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// The machine that it is on; nothing while it has none.
pub(crate) fn node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// Whether it takes requests. One that is being deleted is on its way out, whatever its condition says.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready = conditions.any(|found| found.type_ == "Ready" && found.status == "True");
    is_ready && pod.metadata.deletion_timestamp.is_none()
}

/// Which pods run, and how often each was started again: equal as long as nobody was disturbed.
pub(crate) fn runs(pods: &[Pod]) -> PodRuns {
    pods.iter().map(|pod| (name(pod).to_owned(), (uid(pod).to_owned(), restarts(pod)))).collect()
}

/// How often its containers were started again.
fn restarts(pod: &Pod) -> i32 {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    containers.map(|container| container.restart_count).sum()
}
