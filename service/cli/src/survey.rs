//! Asks several nodes at once which cluster they belong to, because two clusters must never grant the same locks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::cluster::{ClusterHealth, Phase};
use holdfast_api::terminal::printable;
use holdfast_api::{header, path};

use crate::membership::ClusterClient;
use crate::plain_http;

/// The time that a node has to respond.
const DEADLINE: Duration = Duration::from_secs(2);

/// The cluster at an address, in relation to a given one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Relation {
    Same,
    /// It has replaced that one.
    Successor,
}

/// Returns those of these API addresses at which a node of a cluster runs, or of one that has replaced it. That needs no credential,
/// because even a denial names its cluster.
pub async fn related_nodes<'a>(addresses: &'a [String], cluster_id: &str) -> Vec<(&'a str, Relation)> {
    let ask = async |address: &'a String| {
        let request = plain_http::client().ok()?.get(format!("http://{address}{}", path::CLUSTER));
        let response = request.timeout(DEADLINE).send().await.ok()?;
        let names_it = |name: &str| {
            let list = response.headers().get(name).and_then(|list| list.to_str().ok());
            list.is_some_and(|list| list.split(',').any(|id| id.trim() == cluster_id))
        };
        let relations =
            [(header::CLUSTER_ID, Relation::Same), (header::CLUSTER_REPLACES, Relation::Successor)];
        relations
            .into_iter()
            .find(|(name, _)| names_it(name))
            .map(|(_, relation)| (address.as_str(), relation))
    };
    join_all(addresses.iter().map(ask)).await.into_iter().flatten().collect()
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
