//! Asks several nodes at once which cluster they belong to, because two clusters must never grant the same locks.

use std::collections::BTreeMap;

use holdfast_api::cluster::{ClusterHealth, Phase};
use holdfast_api::terminal::printable;

use crate::membership::ClusterClient;

/// Describes the active clusters to which the endpoints lead, if there are several.
pub(crate) async fn rival_clusters(cluster: &ClusterClient) -> Option<String> {
    let mut active = BTreeMap::new();
    for (url, health) in cluster.health_of_each().await {
        if let Some(id) = health.and_then(active_cluster) {
            active.entry(id).or_insert(url);
        }
    }
    let listed = Vec::from_iter(active.iter().map(|(id, url)| format!("{id} at {url}")));
    (listed.len() > 1)
        .then(|| printable(&format!("{} clusters are active: {}", listed.len(), listed.join(", "))))
}

/// Returns the id of a node's cluster if that grants locks, now or after its quiet period.
fn active_cluster(health: ClusterHealth) -> Option<String> {
    let is_retired = health.operating.is_some_and(|state| state.retired);
    let view = health.status.cluster;
    view.cluster_id.filter(|_| view.phase == Phase::Serving && health.standby.is_none() && !is_retired)
}
