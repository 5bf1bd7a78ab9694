//! Three nodes that listen only on IPv6 form a cluster, gossip, forward writes and replace their leader.

use std::net::Ipv6Addr;

use anyhow::Result;
use holdfast_api::gossip::NodeStatus::Alive;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};

use super::{TIMEOUT, wait_gossip_status};

#[tokio::test]
async fn three_nodes_form_a_cluster_on_ipv6_alone() -> Result<()> {
    let mut cluster = Cluster::launch(3, &NodeOptions::default()).await?;
    // A waiting node has no recorded addresses yet.
    cluster.kill_all()?;
    for index in 0..3 {
        cluster.node_mut(index).move_to(Ipv6Addr::LOCALHOST.into());
    }
    cluster.start_all()?;
    for index in 0..3 {
        poll("the node to respond", TIMEOUT, async || match cluster.status(index).await {
            Ok(_) => Polled::Ready(()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await?;
    }
    cluster.bootstrap().await?;
    for index in 1..3 {
        cluster.add_voter(index).await?;
    }
    cluster.wait_serving().await?;
    for index in 0..3 {
        let view =
            wait_gossip_status(&cluster, index, &[("n0", Alive), ("n1", Alive), ("n2", Alive)]).await?;
        for record in view.nodes.iter().map(|node| &node.record) {
            let addresses = [&record.api, &record.peer, &record.gossip];
            assert!(addresses.iter().all(|address| address.starts_with("[::1]:")), "{record:?}");
        }
    }
    let leader = cluster.wait_leader().await?;
    let [writer, reader] = [1, 2].map(|offset| {
        format!("{}/v1/namespaces/default/config/family", cluster.nodes()[(leader + offset) % 3].api_url())
    });
    assert_eq!(send(cluster.http().put(&writer).body("six")).await?.status, 201);
    cluster.node_mut(leader).kill()?;
    assert_ne!(cluster.wait_leader().await?, leader);
    assert_eq!(send(cluster.http().get(&reader)).await?.text(), "six");
    Ok(())
}
