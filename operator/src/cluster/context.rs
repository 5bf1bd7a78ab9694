//! State that the reconciles of all clusters share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use holdfast_crds::HoldfastClusterSpec;
use holdfast_crds::cluster::ImageSpec;
use k8s_openapi::api::core::v1::ObjectReference;

use crate::cluster::children::Monitor;
use crate::cluster::events::{ClusterEvent, EventPublisher};
use crate::cluster::plan::{Blocked, Step};
use crate::kubernetes::CapabilityCache;
use crate::metrics::OperatorMetrics;

/// For how long a warning is not repeated. What lasts is told again, because Kubernetes forgets events.
const WARNING_INTERVAL: Duration = Duration::from_secs(240);

/// What all looks share.
pub(crate) struct ClusterContext {
    pub(crate) kube: kube::Client,
    /// This installation of the operator.
    pub(crate) operator: String,
    /// The image of nodes whose resource names none.
    pub(crate) image: ImageSpec,
    pub(crate) events: EventPublisher,
    pub(crate) metrics: Arc<OperatorMetrics>,
    pub(crate) capabilities: CapabilityCache,
    pub(crate) memories: ReconcileMemories,
    pub(crate) monitor: Monitor,
}

/// What is remembered of a cluster between two looks. No step depends on it for its safety.
#[derive(Debug, Default)]
pub(super) struct ReconcileMemory {
    /// The uid of its resource.
    uid: Option<String>,
    /// How many looks have failed in a row.
    failures: u32,
    /// The last step that an event was written about.
    pub(super) last_reported: Option<Step>,
    /// The step that somebody refused, and why.
    pub(super) rejected: Option<(Step, Blocked)>,
    /// When a status was written that differed in words only.
    pub(super) text_written_at: Option<Instant>,
    /// When the API server last pruned the version and level fields from the status, if it still does.
    pub(super) levels_pruned_at: Option<Instant>,
    /// What was warned of lately, and when.
    warnings: HashMap<String, Instant>,
    /// A copy of the last valid spec, because `kubectl replace` drops the annotation that holds it.
    pub(super) last_valid: Option<HoldfastClusterSpec>,
}

/// The memories of all clusters, by namespace and name.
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
        let mut memories = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let memory = memories.entry(key).or_default();
        // Another resource of the same name has another past.
        if memory.uid != identity.uid {
            *memory = ReconcileMemory { uid: identity.uid.clone(), ..ReconcileMemory::default() };
        }
        access(memory)
    }

    /// Drops what is remembered of a cluster that is gone.
    pub(crate) fn forget(&self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
    }

    /// Counts a look that failed. Returns how many have failed in a row.
    pub(crate) fn failed(&self, identity: &ObjectReference) -> u32 {
        self.with(identity, |memory| {
            memory.failures = memory.failures.saturating_add(1);
            memory.failures
        })
    }

    /// Notes a look that did not fail. Returns how many had failed before it.
    pub(crate) fn succeeded(&self, identity: &ObjectReference) -> u32 {
        self.with(identity, |memory| std::mem::take(&mut memory.failures))
    }
}

impl ClusterContext {
    /// Writes a warning about a cluster, but not the same with every look.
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
