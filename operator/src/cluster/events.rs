//! Publishes an event for each executed step and each new guard, for `kubectl describe` and `kubectl get
//! events`.

use holdfast_crds::names;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Resource;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use tracing::debug;

use crate::cluster::observed::Slot;
use crate::controller::{ACTION_BYTES_MAX, NOTE_BYTES_MAX, truncate};
use crate::kubernetes::{FIELD_MANAGER, describe_error};

/// Publishes events about clusters.
#[derive(Clone)]
pub(crate) struct EventPublisher(Recorder);

/// The content of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterEvent {
    /// Whether the event needs a user's attention.
    pub(crate) is_warning: bool,
    /// The name of the step or guard.
    pub(crate) reason: &'static str,
    /// The message.
    pub(crate) note: String,
}

impl EventPublisher {
    /// Creates a publisher whose events name this operator replica.
    pub(crate) fn new(kube: kube::Client, instance: &str) -> Self {
        let reporter = Reporter { controller: FIELD_MANAGER.to_owned(), instance: Some(instance.to_owned()) };
        Self(Recorder::new(kube, reporter))
    }

    /// Publishes an event about a cluster and, with a slot, about its pod. A failure is only logged.
    pub(crate) async fn publish(&self, cluster: &ObjectReference, slot: Option<Slot>, event: ClusterEvent) {
        let ClusterEvent { is_warning, reason, note } = event;
        let event = Event {
            type_: if is_warning { EventType::Warning } else { EventType::Normal },
            reason: reason.to_owned(),
            // Events that differ only in their note are merged. Using the note as the action keeps
            // consecutive steps of the same kind apart.
            action: truncate(&note, ACTION_BYTES_MAX).to_owned(),
            note: Some(truncate(&note, NOTE_BYTES_MAX).to_owned()),
            secondary: slot.map(|slot| pod_of(cluster, slot)),
        };
        if let Err(error) = self.0.publish(&event, cluster).await {
            debug!(reason, error = describe_error(&error), "failed to write an event");
        }
    }
}

fn pod_of(cluster: &ObjectReference, slot: Slot) -> ObjectReference {
    let name = names::pod(cluster.name.as_deref().unwrap_or_default(), slot.0);
    ObjectReference {
        api_version: Some(Pod::api_version(&()).into_owned()),
        kind: Some(Pod::kind(&()).into_owned()),
        name: Some(name),
        namespace: cluster.namespace.clone(),
        ..ObjectReference::default()
    }
}
