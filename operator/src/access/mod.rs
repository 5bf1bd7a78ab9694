//! The access controller: keeps the policy of each secured cluster equal to what Kubernetes declares, and
//! distributes the cluster's CA.
//!
//! | Module | Job |
//! |---|---|
//! | `queue` | Watches Kubernetes, and schedules one reconcile at a time for each cluster. |
//! | `reconciler` | Reconciles one cluster, and writes the status of its `HoldfastAccess` resources. |
//! | `observe` | Reads the namespaces and the `HoldfastAccess` resources. |
//! | `plan`, `planned` | Compute the desired policy. The first is pure. |
//! | `records` | The policy records, their names and their ownership. |
//! | `markers` | Records that only carry a fact to standbys and backups. Pure. |
//! | `apply` | Makes the cluster's policy equal to a plan. |
//! | `trust` | Writes the ConfigMaps with the CA and the endpoint. |
//! | `certificate`, `key_store` | Write the Secrets with client certificates. |
//! | `certificate_binding` | The binding on which such a certificate depends. Pure. |
//! | `regions`, `standby` | The part of a region while the other one is active. The first is pure. |
//!
//! The controller changes only records and ConfigMaps that it wrote. It keeps whatever belongs to an object that it
//! cannot read, so a failed request to the API server never revokes access.

mod apply;
mod certificate;
mod certificate_binding;
mod key_store;
mod markers;
mod observe;
mod plan;
mod planned;
mod queue;
mod reconciler;
mod records;
mod regions;
mod standby;
mod trust;

#[cfg(test)]
mod policy_test;

use tokio_util::sync::CancellationToken;

use crate::access::reconciler::AccessReconciler;
pub(crate) use crate::access::standby::{SwitchOutlook, switch_outlook};
pub(crate) use crate::access::trust::pending;
use crate::controller::ControllerContext;

/// Reason of the warning event on a cluster whose access could not be reconciled in full.
const INCOMPLETE: &str = "AccessIncomplete";

/// Reconciles the access to all clusters that the installation `operator` owns, until `stop`.
pub(crate) async fn run(context: ControllerContext, operator: String, stop: CancellationToken) {
    let reconciler = AccessReconciler { recorder: context.recorder(), context, operator };
    stop.run_until_cancelled(Box::pin(queue::run(&reconciler))).await;
}

/// Identifies a `HoldfastCluster`, which need not exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ClusterKey {
    namespace: String,
    name: String,
}

impl ClusterKey {
    fn of_cluster(cluster: &holdfast_crds::HoldfastCluster) -> Self {
        let metadata = cluster.metadata.clone();
        Self { namespace: metadata.namespace.unwrap_or_default(), name: metadata.name.unwrap_or_default() }
    }

    /// Returns the cluster that a `HoldfastAccess` refers to.
    fn of_access(access: &holdfast_crds::HoldfastAccess) -> Self {
        let namespace = access.spec.cluster_namespace.as_ref().or(access.metadata.namespace.as_ref());
        Self { namespace: namespace.cloned().unwrap_or_default(), name: access.spec.cluster_ref.clone() }
    }
}

impl ControllerContext {
    /// Whether the operator watches a namespace.
    fn watches(&self, namespace: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.iter().any(|watched| watched == namespace)
    }

    /// Returns each watched namespace, or `None` for all.
    fn scopes(&self) -> Vec<Option<&str>> {
        let named = self.namespaces.iter().map(|namespace| Some(namespace.as_str()));
        if self.namespaces.is_empty() { vec![None] } else { named.collect() }
    }
}
