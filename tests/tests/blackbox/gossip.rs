//! Gossip: every node learns how the others do, nobody listens to who has no key, and a node without a leader finds it.

mod authentication;
mod health;
mod routing;
mod seeds;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use holdfast_api::gossip::{GossipView, NodeStatus};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};

/// A key as `openssl rand -base64 32` makes them, but easier to tell from another one.
pub(crate) const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
/// How long something that takes seconds may take on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Nodes that seal their gossip by the key in this file.
pub(crate) fn with_key(file: &Path) -> Result<NodeOptions> {
    let file = file.to_str().context("a path in UTF-8")?;
    Ok(NodeOptions { args: vec!["--gossip-key-file".to_owned(), file.to_owned()], env: vec![] })
}

/// What the node with this index has heard of all nodes.
async fn gossip_view(cluster: &Cluster, index: usize) -> Result<GossipView> {
    let url = format!("{}/v1/cluster/gossip", cluster.nodes()[index].api_url());
    let response = send(cluster.http().get(&url)).await.with_context(|| format!("get {url}"))?;
    serde_json::from_slice(&response.body).with_context(|| format!("{url} returned {}", response.text()))
}

/// Waits until the node with this index knows exactly these nodes, and holds them for this.
async fn wait_gossip_status(
    cluster: &Cluster,
    index: usize,
    expected: &[(&str, NodeStatus)],
) -> Result<GossipView> {
    let expected: BTreeMap<&str, NodeStatus> = expected.iter().copied().collect();
    let what = format!("the gossip view of n{index} to be {expected:?}");
    poll(&what, TIMEOUT, async || match gossip_view(cluster, index).await {
        Ok(view) => {
            let seen = view.nodes.iter().map(|node| (node.name.as_str(), node.status));
            if seen.collect::<BTreeMap<_, _>>() == expected {
                Polled::Ready(view)
            } else {
                Polled::NotYet(format!("{view:?}"))
            }
        }
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await
}
