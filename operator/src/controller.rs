//! What controllers share: where they look and how they tell, and what those of `HoldfastConfig` and `HoldfastBackup` are
//! given.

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

/// How soon to look again at an object that somebody changed in the meantime.
const STALE_RETRY: Duration = Duration::from_secs(1);
/// How soon to try again when the API server did not do what it was asked.
const FAILURE_RETRY: Duration = Duration::from_secs(15);
/// What the API server takes of the note of an event.
pub(crate) const NOTE_BYTES_MAX: usize = 1_024;

/// What both controllers are given.
#[derive(Clone)]
pub struct ControllerContext {
    /// The API server.
    pub kube: kube::Client,
    /// The namespaces whose resources are looked after; all of them when empty.
    pub namespaces: Vec<String>,
    /// The operator's own image, which the Jobs of backups run.
    pub image: ImageSpec,
}

impl ControllerContext {
    /// Writes events.
    pub(crate) fn recorder(&self) -> Recorder {
        Recorder::new(self.kube.clone(), Reporter::from(FIELD_MANAGER))
    }
}

/// Runs a controller for each of these namespaces, or one for all that there are when none is named, until `stop`. What is
/// under way then is dropped: it may end anywhere, and whoever goes on looks anew.
pub(crate) async fn run_per_namespace<Running: Future<Output = ()>>(
    namespaces: &[String],
    stop: &CancellationToken,
    controller: impl Fn(Option<String>) -> Running,
) {
    let scopes: Vec<Option<String>> =
        if namespaces.is_empty() { vec![None] } else { namespaces.iter().cloned().map(Some).collect() };
    stop.run_until_cancelled(join_all(scopes.into_iter().map(controller))).await;
}

/// All objects of a kind that a controller is about.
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

/// Writes an event about an object. One that cannot be written is no reason to stop.
pub(crate) async fn publish_event(
    recorder: &Recorder,
    about: &ObjectReference,
    type_: EventType,
    reason: &str,
    note: &str,
) {
    let note = Some(truncate(note, NOTE_BYTES_MAX).to_owned());
    let event = Event { type_, reason: reason.to_owned(), note, action: reason.to_owned(), secondary: None };
    if let Err(error) = recorder.publish(&event, about).await {
        tracing::debug!(%error, reason, "failed to write an event");
    }
}

/// As much of a text as fits.
pub(crate) fn truncate(text: &str, bytes_max: usize) -> &str {
    let end = (0..=bytes_max.min(text.len())).rev().find(|&end| text.is_char_boundary(end));
    &text[..end.unwrap_or_default()]
}

/// When to look again after a call to the API server failed.
pub(crate) fn requeue_after_error(error: &CallError) -> Action {
    Action::requeue(if error.is_stale() { STALE_RETRY } else { FAILURE_RETRY })
}

/// Logs how one look at an object ended, where somebody may have to act.
pub(crate) fn log_result<T>(ended: Result<T, controller::Error<CallError, watcher::Error>>) {
    match ended {
        // An object may be gone before its turn comes.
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
