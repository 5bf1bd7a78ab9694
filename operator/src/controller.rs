//! Code that the controllers share: their context, namespace scoping, events and error handling.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_crds::cluster::ImageSpec;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::core::NamespaceResourceScope;
use kube::runtime::controller::{self, Action};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::runtime::watcher;
use kube::{Api, Resource};
use tokio_util::sync::CancellationToken;

use crate::kubernetes::{CallError, FIELD_MANAGER};

/// Requeue delay after a concurrent modification.
const STALE_RETRY: Duration = Duration::from_secs(1);
/// Requeue delay after a failed request to the API server.
const FAILURE_RETRY: Duration = Duration::from_secs(15);
/// The API server's limit for the note of an event.
pub(crate) const NOTE_BYTES_MAX: usize = 1_024;
/// Its limit for the action.
pub(crate) const ACTION_BYTES_MAX: usize = 128;

/// The context of the `HoldfastConfig` and `HoldfastBackup` controllers.
#[derive(Clone)]
pub struct ControllerContext {
    /// The Kubernetes client.
    pub kube: kube::Client,
    /// The namespaces to watch. Empty means all.
    pub namespaces: Vec<String>,
    /// The operator's own image, which backup Jobs run.
    pub image: ImageSpec,
}

impl ControllerContext {
    /// Creates an event recorder.
    pub(crate) fn recorder(&self) -> Recorder {
        Recorder::new(self.kube.clone(), Reporter::from(FIELD_MANAGER))
    }
}

/// Runs one controller for each namespace, or one for all if none is given, until `stop`. Reconciles in
/// progress are then dropped, which is safe at any point because the next one observes the state afresh.
pub(crate) async fn run_per_namespace<Running: Future<Output = ()>>(
    namespaces: &[String],
    stop: &CancellationToken,
    controller: impl Fn(Option<String>) -> Running,
) {
    let scopes: Vec<Option<String>> =
        if namespaces.is_empty() { vec![None] } else { namespaces.iter().cloned().map(Some).collect() };
    stop.run_until_cancelled(join_all(scopes.into_iter().map(controller))).await;
}

/// Returns the API for a kind of object in one namespace, or in all.
pub(crate) fn scoped_api<K>(kube: &kube::Client, scope: Option<&str>) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope>,
    K::DynamicType: Default,
{
    match scope {
        Some(namespace) => Api::namespaced(kube.clone(), namespace),
        None => Api::all(kube.clone()),
    }
}

/// Publishes an event about an object. A failure is only logged.
pub(crate) async fn publish_event(
    recorder: &Recorder,
    about: &ObjectReference,
    type_: EventType,
    reason: &str,
    note: &str,
) {
    // Events with the same action are merged, and keep the note of the first.
    let action = truncate(note, ACTION_BYTES_MAX).to_owned();
    let note = Some(truncate(note, NOTE_BYTES_MAX).to_owned());
    let event = Event { type_, reason: reason.to_owned(), note, action, secondary: None };
    if let Err(error) = recorder.publish(&event, about).await {
        tracing::debug!(%error, reason, "failed to write an event");
    }
}

/// Truncates a text to at most `bytes_max` bytes, at a character boundary.
pub(crate) fn truncate(text: &str, bytes_max: usize) -> &str {
    let end = (0..=bytes_max.min(text.len())).rev().find(|&end| text.is_char_boundary(end));
    &text[..end.unwrap_or_default()]
}

/// Returns the requeue action after a failed request to the API server.
pub(crate) fn requeue_after_error(error: &CallError) -> Action {
    Action::requeue(if error.is_stale() { STALE_RETRY } else { FAILURE_RETRY })
}

/// Logs the result of a reconcile. Only errors that may need user action are warnings.
pub(crate) fn log_result<T>(ended: Result<T, controller::Error<CallError, watcher::Error>>) {
    match ended {
        // An object may be deleted while it is queued.
        Ok(_) | Err(controller::Error::ObjectNotFound(_)) => {}
        Err(controller::Error::ReconcilerFailed(error, object)) if error.is_stale() => {
            tracing::debug!(%object, %error, "object changed concurrently; retrying");
        }
        Err(controller::Error::ReconcilerFailed(error, object)) => {
            tracing::warn!(%object, %error, "reconcile failed; retrying");
        }
        Err(controller::Error::QueueError(error)) => tracing::debug!(%error, "Kubernetes watch failed"),
        Err(controller::Error::RunnerError(error)) => tracing::error!(%error, "controller stopped"),
    }
}

#[cfg(test)]
mod tests {
    use super::truncate;

    #[test]
    fn a_note_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate("größe", 3), "gr");
        assert_eq!(truncate("größe", 4), "grö");
        assert_eq!(truncate("größe", 100), "größe");
        assert_eq!(truncate("", 3), "");
    }
}
