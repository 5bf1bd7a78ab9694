//! Asks several nodes at once which cluster they belong to, because two clusters must never grant the same locks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::client::{Client, ClientError};
use holdfast_api::cluster::{ClusterHealth, Phase};
use holdfast_api::terminal::printable;

use crate::membership::ClusterClient;

/// The time that a node has to respond.
const DEADLINE: Duration = Duration::from_secs(2);

/// Returns those of these API addresses at which a node of a cluster runs, or of one that has taken over from it. It sends no
/// credential, and a node that demands one counts as running.
pub async fn running_members<'a>(addresses: &'a [String], cluster_id: &str) -> Vec<&'a str> {
    let is_running = async |address: &str| {
        let Ok(client) = Client::new([address]) else { return false };
        let client = client.with_deadline(DEADLINE);
        match client.cluster().await {
            Ok(view) if view.value.cluster_id.as_deref() == Some(cluster_id) => true,
            Ok(_) => client.cluster_health().await.is_ok_and(|health| {
                health.value.predecessors.iter().any(|old| old.cluster_id == cluster_id && !old.restored)
            }),
            Err(ClientError::Problem(problem)) => matches!(problem.status(), 401 | 403),
            Err(_) => false,
        }
    };
    let found = join_all(addresses.iter().map(|address| is_running(address))).await;
    addresses.iter().zip(found).filter(|(_, is_running)| *is_running).map(|(address, _)| &**address).collect()
}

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
