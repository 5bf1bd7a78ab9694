//! What the front ends share besides the service: the setup of connections, and a cache of values that depend on the cluster.

use std::sync::Arc;

pub use holdfast_admission::connections::{
    Accepted, Acceptor, Activity, ClientConnection, ConnectionLimit, ConnectionSlot, Exchange,
    OverflowConnection, PendingConnection, paced, raise_open_files,
};
use parking_lot::RwLock;

use crate::service::{ClusterLineage, Service};

/// The value, and the lineage that it is for.
pub struct OfCluster<T>(RwLock<Option<(Arc<ClusterLineage>, T)>>);

impl<T> Default for OfCluster<T> {
    fn default() -> Self {
        Self(RwLock::new(None))
    }
}

impl<T: Clone> OfCluster<T> {
    /// Returns the value, unless the node is in no cluster. `derive` receives the cluster's id and lineage.
    pub fn get(&self, service: &Service, derive: impl FnOnce(&str, &ClusterLineage) -> T) -> Option<T> {
        let lineage = service.lineage();
        if let Some((_, value)) = self.0.read().as_ref().filter(|(of, _)| Arc::ptr_eq(of, &lineage)) {
            return Some(value.clone());
        }
        let cluster_id = service.cluster_id()?;
        let value = derive(&cluster_id, &lineage);
        // The node's identity and its state differ while it joins, and for a moment after a takeover.
        if lineage.cluster_id == Some(cluster_id) {
            *self.0.write() = Some((lineage, value.clone()));
        }
        Some(value)
    }
}
