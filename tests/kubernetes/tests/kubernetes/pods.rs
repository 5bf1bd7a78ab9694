//! Accessors for pods.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

/// Pods by name, each with its uid and restart count.
pub(crate) type PodRuns = BTreeMap<String, (String, i32)>;

pub(crate) fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

pub(crate) fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// The Kubernetes node of a pod; empty until it is scheduled.
pub(crate) fn node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// Whether a pod is Ready and not terminating.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready = conditions.any(|found| found.type_ == "Ready" && found.status == "True");
    is_ready && pod.metadata.deletion_timestamp.is_none()
}

/// Whether a member's pod has a certificate.
pub(crate) fn is_secured(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers
        .flat_map(|container| container.env.iter().flatten())
        .any(|env| env.name == "HOLDFAST_TLS_CERT_FILE")
}

/// Returns a value that stays equal as long as no pod is replaced or restarted.
pub(crate) fn runs(pods: &[Pod]) -> PodRuns {
    pods.iter().map(|pod| (name(pod).to_owned(), (uid(pod).to_owned(), restarts(pod)))).collect()
}

/// The total restart count of a pod's containers.
fn restarts(pod: &Pod) -> i32 {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    containers.map(|container| container.restart_count).sum()
}
