//! Events: each step that was taken and each change of what holds one back, for `kubectl describe` and `kubectl get
//! events`.

use holdfast_crds::names;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Resource;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use tracing::debug;

use crate::cluster::observed::Slot;
use crate::controller::{NOTE_BYTES_MAX, truncate};
use crate::kubernetes::{FIELD_MANAGER, describe_error};

/// What the API server takes of the action of an event.
const ACTION_BYTES_MAX: usize = 128;

/// Writes events.
#[derive(Clone)]
pub(crate) struct EventPublisher(Recorder);

/// What an event tells.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterEvent {
    /// Whether somebody should have a look.
    pub(crate) is_warning: bool,
    /// The name of the step, or of what holds it back.
    pub(crate) reason: &'static str,
    /// What and why.
    pub(crate) note: String,
}

impl EventPublisher {
    /// Signed by this copy of the operator.
    pub(crate) fn new(kube: kube::Client, instance: &str) -> Self {
        let reporter = Reporter { controller: FIELD_MANAGER.to_owned(), instance: Some(instance.to_owned()) };
        Self(Recorder::new(kube, reporter))
    }

    /// Writes one about a cluster, and about the pod in a slot if it is about one. One that cannot be written changes
    /// nothing.
    pub(crate) async fn publish(&self, cluster: &ObjectReference, slot: Option<Slot>, event: ClusterEvent) {
        let ClusterEvent { is_warning, reason, note } = event;
        let event = Event {
            type_: if is_warning { EventType::Warning } else { EventType::Normal },
            reason: reason.to_owned(),
            // Events that differ in nothing but their note count as one. So that a step after the same kind of step is
            // an event of its own, what it does is its action.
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
