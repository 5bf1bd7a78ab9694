//! All nodes move at once, so every address that they know is stale. One of them has a gossip seed.

use std::net::Ipv4Addr;

use anyhow::Result;
use holdfast_api::gossip::NodeStatus::Alive;
use holdfast_tests::harness::{Cluster, NodeOptions};

use super::wait_gossip_status;

/// The advertised host of both nodes. It resolves to 127.0.0.1 wherever they listen.
const NAME: &str = "localhost";
/// Their new addresses. All of 127.0.0.0/8 is loopback.
const ELSEWHERE: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3)];

#[tokio::test]
async fn members_that_all_moved_find_each_other_through_a_seed() -> Result<()> {
    let args = ["--advertise-host", NAME].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(2, &NodeOptions { args, env: vec![] }).await?;
    let result = move_all(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn move_all(cluster: &mut Cluster) -> Result<()> {
    cluster.kill_all()?;
    for (index, host) in ELSEWHERE.into_iter().enumerate() {
        cluster.node_mut(index).move_to(host.into());
    }
    let seed = cluster.nodes()[0].addresses().gossip.to_string();
    cluster.node_mut(1).set_env("HOLDFAST_GOSSIP_SEEDS", &seed);
    cluster.start_all()?;
    for index in 0..2 {
        wait_gossip_status(cluster, index, &[("n0", Alive), ("n1", Alive)]).await?;
    }
    // Neither can be elected without the other.
    cluster.wait_serving().await
}
