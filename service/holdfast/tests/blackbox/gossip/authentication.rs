//! Gossip with a wrong key, without a key on a public address, and after a removal.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context as _, Result, ensure};
use holdfast_api::gossip::NodeStatus::Alive;
use holdfast_tests::harness::{Cluster, Metrics, NodeOptions, Polled, Scratch, Shell, poll};

use super::{KEY, TIMEOUT, wait_gossip_status, with_key};

const OTHER_KEY: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

/// The number of messages that a node dropped for a wrong key.
async fn wrong_key_drops(cluster: &Cluster, index: usize) -> Result<f64> {
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[index].ops_url()).await?;
    Ok(metrics.value("holdfast_gossip_dropped_total", &[("reason", "wrong-key")]).unwrap_or_default())
}

#[tokio::test]
async fn a_member_is_in_the_gossip_view_only_with_the_right_key_and_until_removed() -> Result<()> {
    let scratch = Scratch::new()?;
    let [right, wrong] = ["right.key", "wrong.key"].map(|name| scratch.path().join(name));
    std::fs::write(&right, KEY)?;
    std::fs::write(&wrong, OTHER_KEY)?;
    let mut cluster = Cluster::start_with(1, &with_key(&right)?).await?;
    let outsider = cluster.start_another(&with_key(&wrong)?).await?;
    let shell = Shell::at(&cluster.endpoints()[..1])?;
    shell.text(&["cluster", "add", &cluster.endpoints()[outsider]])?;
    let counted = poll("both nodes to count the wrong key", TIMEOUT, async || {
        let counts = [wrong_key_drops(&cluster, 0).await, wrong_key_drops(&cluster, outsider).await];
        if counts.iter().all(|count| count.as_ref().is_ok_and(|count| *count >= 1.0)) {
            Polled::Ready(())
        } else {
            Polled::NotYet(format!("{counts:?}"))
        }
    });
    counted.await.map_err(|error| cluster.explain(error))?;
    wait_gossip_status(&cluster, 0, &[("n0", Alive)]).await?;
    wait_gossip_status(&cluster, outsider, &[("n1", Alive)]).await?;

    // The key is reloaded without a restart.
    std::fs::write(&wrong, KEY)?;
    for index in [0, outsider] {
        let gossip_view = wait_gossip_status(&cluster, index, &[("n0", Alive), ("n1", Alive)]).await;
        gossip_view.map_err(|error| cluster.explain(error))?;
    }
    let removed = shell.text(&["cluster", "remove", "n1"])?;
    ensure!(removed.contains("removed"), "{removed}");
    wait_gossip_status(&cluster, 0, &[("n0", Alive)]).await?;
    wait_gossip_status(&cluster, outsider, &[("n1", Alive)]).await?;
    Ok(())
}

#[tokio::test]
async fn a_node_without_a_key_on_a_public_address_warns_once_and_disables_gossip() -> Result<()> {
    let args = ["--advertise-host", "localhost"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(1, &NodeOptions { args, env: vec![] }).await?;
    let node = cluster.node_mut(0);
    node.kill()?;
    node.gossip_at(Ipv4Addr::UNSPECIFIED.into());
    node.start()?;
    cluster.wait_serving().await?;

    let node = &cluster.nodes()[0];
    // Its first start, on loopback, logged no warning.
    let warnings = std::fs::read_to_string(node.log())?.matches("gossip is disabled").count();
    ensure!(warnings == 1, "{warnings} warnings of {}", node.describe());
    UdpSocket::bind(node.addresses().gossip).context("bind the gossip port, which the node must not use")?;
    Ok(())
}
