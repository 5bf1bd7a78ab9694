//! Gossip: every node learns the health of the others, unauthenticated peers are ignored, and a node without a leader
//! finds it.

mod authentication;
mod health;
mod ipv6;
mod routing;
mod seeds;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use holdfast_api::gossip::{GossipView, NodeStatus};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};

/// A key in the format of `openssl rand -base64 32`, but easier to recognize.
pub(crate) const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
/// Timeout for steps that take seconds, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Options with which nodes protect their gossip with the key in `file`.
pub(crate) fn with_key(file: &Path) -> Result<NodeOptions> {
    let file = file.to_str().context("a path in UTF-8")?;
    Ok(NodeOptions { args: vec!["--gossip-key-file".to_owned(), file.to_owned()], env: vec![] })
}

/// Reads the gossip view of node `index`.
async fn gossip_view(cluster: &Cluster, index: usize) -> Result<GossipView> {
    let url = format!("{}/v1/cluster/gossip", cluster.nodes()[index].api_url());
    let response = send(cluster.http().get(&url)).await.with_context(|| format!("get {url}"))?;
    serde_json::from_slice(&response.body).with_context(|| format!("{url} returned {}", response.text()))
}

/// Waits until the gossip view of node `index` has exactly these nodes, with these statuses.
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
