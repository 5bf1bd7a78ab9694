//! What a node answers.

use holdfast_api::client::Client;
use tracing::debug;

use crate::members::Members;
use crate::observed::NodeAnswer;

/// What the node in a pod answers, if it does in time and if it is that pod's node: addresses of pods are given out
/// again.
///
/// `host` is how the node's own advertised addresses begin.
pub(super) async fn of(members: &Members, address: &str, pod: &str, host: &str) -> Option<NodeAnswer> {
    let client = members
        .client(address)
        .inspect_err(|error| debug!(pod, %error, "failed to create a client for a member"));
    let answer = answer(&client.ok()?, pod).await?;
    let (name, api) = (&answer.cluster.name, &answer.cluster.this_node.api);
    if name != pod || !api.starts_with(host) {
        debug!(pod, address, name, api, "a different member responded at the pod's address");
        return None;
    }
    Some(answer)
}

/// What a node answers, if it does in time.
pub(crate) async fn answer(client: &Client, pod: &str) -> Option<NodeAnswer> {
    let (cluster, gossip) = tokio::join!(Box::pin(client.cluster()), Box::pin(client.gossip()));
    let cluster = cluster.inspect_err(|error| debug!(pod, %error, "member status request failed")).ok()?;
    Some(NodeAnswer { cluster: cluster.value, gossip: gossip.ok().map(|gossip| gossip.value) })
}
