//! A node that receives nothing from the leader finds it through gossip.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use holdfast_api::gossip::NodeStatus::Alive;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Relay, Shell, poll};

use super::{TIMEOUT, wait_gossip_status};

/// The address at which the leader reaches the other node. All of 127.0.0.0/8 is loopback.
const OTHER_HOST: &str = "127.0.0.2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_the_leader_cannot_reach_still_forwards_requests() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let args = ["--advertise-host", OTHER_HOST].map(str::to_owned).to_vec();
    let far = cluster.start_another(&NodeOptions { args, env: vec![] }).await?;
    let result = cut_off(&cluster, far).await;
    result.map_err(|error| cluster.explain(error))
}

async fn cut_off(cluster: &Cluster, far: usize) -> Result<()> {
    let peer = cluster.nodes()[far].addresses().peer;
    let relay = Relay::start(SocketAddr::new(OTHER_HOST.parse()?, peer.port()), peer).await?;
    Shell::at(&cluster.endpoints()[..1])?.text(&["cluster", "add", &cluster.endpoints()[far]])?;
    cluster.wait_node_serving(far).await?;
    wait_gossip_status(cluster, far, &[("n0", Alive), ("n1", Alive)]).await?;

    drop(relay);
    let alone = poll("the node to lose its leader", TIMEOUT, async || match cluster.status(far).await {
        Ok(status) if status.leader.is_none() => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    alone.await?;
    let url = format!("{}/v1/namespaces/default/config/news", cluster.endpoints()[far]);
    let written = send(cluster.http().put(url).header("Content-Type", "text/plain").body("x")).await?;
    ensure!(written.status.is_success(), "{}", written.text());
    Ok(())
}
