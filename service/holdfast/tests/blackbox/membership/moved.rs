//! Nodes restart at new addresses, as pods do, while their names still resolve to the old ones.

use std::net::Ipv4Addr;

use anyhow::Result;
use holdfast_tests::harness::{Cluster, NodeOptions};

use crate::membership::admin::MembershipAdmin;

/// The advertised host of every node. It resolves to 127.0.0.1 wherever they listen.
const NAME: &str = "localhost";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_stale_dns_names_find_each_other_follow_and_lead() -> Result<()> {
    let args = ["--advertise-host", NAME].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(3, &NodeOptions { args, env: vec![] }).await?;
    let result = move_followers(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn move_followers(cluster: &mut Cluster) -> Result<()> {
    let stays = cluster.wait_leader().await?;
    let [first, second] = [(stays + 1) % 3, (stays + 2) % 3];
    // All of 127.0.0.0/8 is loopback.
    for (moved, host) in [(first, 2), (second, 3)] {
        let node = cluster.node_mut(moved);
        node.kill()?;
        node.move_to(Ipv4Addr::new(127, 0, 0, host).into());
        node.start()?;
        // It serves once the leader has found its new address and reached it.
        cluster.wait_serving().await?;
    }

    let admin = MembershipAdmin::of(cluster);
    admin.make_lead(first).await?;
    admin.write(stays).await?;
    admin.write(second).await?;
    // The two that moved are the quorum, and neither can resolve the other.
    cluster.node_mut(stays).kill()?;
    admin.write(second).await
}
