//! State that the reconciles of all clusters share.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_crds::HoldfastClusterSpec;
use holdfast_crds::cluster::ImageSpec;
use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::Mutex;

use crate::cluster::build::NetworkRules;
use crate::cluster::children::Monitor;
use crate::cluster::effects::UnusedNamespaces;
use crate::cluster::events::{ClusterEvent, EventPublisher};
use crate::cluster::plan::{Blocked, Step};
use crate::kubernetes::CapabilityCache;
use crate::metrics::OperatorMetrics;

/// Minimum interval between identical warnings. A lasting one is repeated because Kubernetes expires events.
const WARNING_INTERVAL: Duration = Duration::from_secs(240);

/// State that all reconciles of clusters share.
pub(crate) struct ClusterContext {
    pub(crate) kube: kube::Client,
    /// ID of this operator installation.
    pub(crate) operator: String,
    /// The namespaces that it watches. Empty means all.
    pub(crate) namespaces: Vec<String>,
    /// The default image of members.
    pub(crate) image: ImageSpec,
    /// The rules of each cluster's NetworkPolicy, if it is to have one.
    pub(crate) network_rules: Option<NetworkRules>,
    pub(crate) events: EventPublisher,
    pub(crate) metrics: Arc<OperatorMetrics>,
    pub(crate) capabilities: CapabilityCache,
    pub(crate) memories: ReconcileMemories,
    pub(crate) monitor: Monitor,
}

/// In-memory state of one cluster between reconciles. No step depends on it for safety.
#[derive(Debug, Default)]
pub(super) struct ReconcileMemory {
    /// The UID of the resource.
    uid: Option<String>,
    /// Number of consecutive failed reconciles.
    failures: u32,
    /// The last step for which an event was published.
    pub(super) last_reported: Option<Step>,
    /// The last step, if it was rejected, with the generation of the spec and the cause.
    pub(super) rejected: Option<(Step, i64, Blocked)>,
    /// Time of the last status write that changed only messages.
    pub(super) text_written_at: Option<Instant>,
    /// The last dry run of a switch.
    pub(super) rehearsal: Option<super::standby::Rehearsal>,
    /// The last time at which the other region was found to have no active cluster.
    pub(super) rival_asked_at: Option<jiff::Timestamp>,
    /// Recent warnings, with the time at which each was published.
    warnings: HashMap<String, Instant>,
    /// A copy of the last valid spec, because `kubectl replace` drops the annotation that holds it.
    pub(super) last_valid: Option<HoldfastClusterSpec>,
    /// The namespaces that an edit may replace, because the last reconcile found that their APIs serve no clients.
    pub(super) unused_namespaces: UnusedNamespaces,
}

/// The in-memory state of all clusters, by namespace and name.
#[derive(Debug, Default)]
pub(crate) struct ReconcileMemories(Mutex<HashMap<(String, String), ReconcileMemory>>);

impl ReconcileMemories {
    pub(super) fn with<T>(
        &self,
        identity: &ObjectReference,
        access: impl FnOnce(&mut ReconcileMemory) -> T,
    ) -> T {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let key = (text(&identity.namespace), text(&identity.name));
        let mut memories = self.0.lock();
        let memory = memories.entry(key).or_default();
        // A recreated resource of the same name starts afresh.
        if memory.uid != identity.uid {
            *memory = ReconcileMemory { uid: identity.uid.clone(), ..ReconcileMemory::default() };
        }
        access(memory)
    }

    /// Drops the state of a deleted cluster.
    pub(crate) fn forget(&self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.0.lock().remove(&key);
    }

    /// Counts a failed reconcile, and returns the number of consecutive failures.
    pub(crate) fn failed(&self, identity: &ObjectReference) -> u32 {
        self.with(identity, |memory| {
            memory.failures = memory.failures.saturating_add(1);
            memory.failures
        })
    }

    /// Resets the count of failed reconciles, and returns its previous value.
    pub(crate) fn succeeded(&self, identity: &ObjectReference) -> u32 {
        self.with(identity, |memory| std::mem::take(&mut memory.failures))
    }
}

impl ClusterContext {
    /// Publishes a warning event about a cluster, unless the same one was published recently.
    pub(crate) async fn warn(&self, cluster: &ObjectReference, reason: &'static str, note: String) {
        let is_due = self.memories.with(cluster, |memory| {
            memory.warnings.retain(|_, written| written.elapsed() < WARNING_INTERVAL);
            let known = memory.warnings.len();
            memory.warnings.entry(note.clone()).or_insert_with(Instant::now);
            known < memory.warnings.len()
        });
        if is_due {
            self.events.publish(cluster, None, ClusterEvent { is_warning: true, reason, note }).await;
        }
    }
}
