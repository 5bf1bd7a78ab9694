//! Requests the status of each member.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::client::Client;
use holdfast_api::cluster::MemberProblem;
use holdfast_crds::names;
use tracing::debug;

use crate::cluster::observe::Observation;
use crate::cluster::observe::levels::{ClusterLevels, with_level};
use crate::cluster::observed::{MemberResponse, Observed, Slot};

/// Timeout of a level request. A member waits up to 2 seconds for another member that hangs.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// Clients of all pods of a cluster that have an address. They keep their connections between requests.
#[derive(Debug)]
pub(crate) struct MemberClients {
    cluster: String,
    namespace: String,
    clients: BTreeMap<Slot, Client>,
}

impl MemberClients {
    /// Creates clients whose requests end within `timeout`.
    pub(crate) fn new(observation: &Observation, cluster: &str, namespace: &str, timeout: Duration) -> Self {
        let clients = observation.observed.slots.iter().filter_map(|(slot, seen)| {
            let address = seen.pod.as_ref()?.ip.as_deref()?;
            let client = observation.members.client(address);
            let client =
                client.inspect_err(|error| debug!(address, %error, "failed to create a client for a member"));
            Some((*slot, client.ok()?.with_attempt_timeout(timeout).with_deadline(timeout)))
        });
        Self { cluster: cluster.to_owned(), namespace: namespace.to_owned(), clients: clients.collect() }
    }

    /// The client of the pod in a slot.
    pub(crate) fn client(&self, slot: Slot) -> Option<&Client> {
        self.clients.get(&slot)
    }

    /// Requests the status of all pods in parallel, and stores the responses in `observed`.
    pub(crate) async fn query_all(&self, observed: &mut Observed) {
        let requests = self.clients.keys().copied().map(|slot| async move { (slot, self.of(slot).await) });
        for (slot, response) in join_all(requests).await {
            observed.slots.entry(slot).or_default().answer = response.map(|(response, _)| response);
        }
    }

    /// Like [`Self::query_all`], and also returns the versions, levels and stalls.
    pub(super) async fn query_all_with_levels(&self, observed: &mut Observed) -> ClusterLevels {
        let requests = self.clients.iter().map(|(slot, client)| async move {
            let client = client.with_attempt_timeout(LEVEL_TIMEOUT).with_deadline(LEVEL_TIMEOUT);
            (*slot, with_level(&client, self.of(*slot)).await)
        });
        let mut levels = ClusterLevels::default();
        for (slot, responses) in join_all(requests).await {
            let responses = responses.map(|((status, problems), level)| {
                levels.record_problems(&status.cluster.name, &problems);
                (status, level)
            });
            levels.record(observed, slot, responses);
        }
        levels
    }

    /// The response of the pod in a slot, unless another member responds there: pod addresses are reused.
    async fn of(&self, slot: Slot) -> Option<(MemberResponse, Vec<MemberProblem>)> {
        let pod = names::pod(&self.cluster, slot.0);
        let (response, problems) = query_health(self.client(slot)?, &pod).await?;
        let host = format!("{pod}.{}.{}.", names::nodes_service(&self.cluster), self.namespace);
        let name = &response.cluster.name;
        let api = &response.cluster.this_node.api;
        if *name != pod || !api.starts_with(&host) {
            debug!(pod, name, api, "a different member responded at the pod's address");
            return None;
        }
        Some((response, problems))
    }
}

/// Requests a member's cluster view and gossip view. Returns `None` if the cluster view does not arrive in
/// time.
pub(crate) async fn query_status(client: &Client, pod: &str) -> Option<MemberResponse> {
    Some(query_health(client, pod).await?.0)
}

/// Like [`query_status`], with the member's own problems.
async fn query_health(client: &Client, pod: &str) -> Option<(MemberResponse, Vec<MemberProblem>)> {
    let (health, gossip) = tokio::join!(Box::pin(client.cluster_health()), Box::pin(client.gossip()));
    let health = health.inspect_err(|error| debug!(pod, %error, "member status request failed")).ok()?.value;
    let cluster = health.status.cluster;
    let own = health.problems.into_iter().filter(|problem| problem.id == cluster.node_id).collect();
    let response = MemberResponse {
        last_log: health.last_log,
        standby: health.standby,
        is_retired: health.operating.is_some_and(|state| state.retired),
        predecessors: health.predecessors,
        successor: health.successor,
        has_standbys: health.has_standbys,
        allows_plaintext: health.zookeeper_plaintext,
        ..MemberResponse::new(cluster, gossip.ok().map(|gossip| gossip.value))
    };
    Some((response, own))
}
