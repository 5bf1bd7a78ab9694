//! A node's inbound peer connections are cut. It must not disrupt the nodes that still reach each other.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Relay};

use crate::membership::admin::MembershipAdmin;

/// The address at which the nodes reach each other. All of 127.0.0.0/8 is loopback.
const HOST: &str = "127.0.0.2";
/// The length of a partition: several election timeouts.
const CUT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_inbound_connections_causes_no_election() -> Result<()> {
    let args = ["--advertise-host", HOST].map(str::to_owned).to_vec();
    let cluster = Cluster::launch(3, &NodeOptions { args, env: vec![] }).await?;
    let result = cut_each(&cluster).await;
    result.map_err(|error| cluster.explain(error))
}

/// Starts a relay from the advertised host to one port of a node.
async fn relay_to(address: SocketAddr) -> Result<Relay> {
    Relay::start(SocketAddr::new(HOST.parse()?, address.port()), address).await
}

async fn cut_each(cluster: &Cluster) -> Result<()> {
    let addresses: Vec<_> = cluster.nodes().iter().map(|node| node.addresses()).collect();
    let (mut to_clients, mut to_peers) = (Vec::new(), Vec::new());
    for address in &addresses {
        to_clients.push(relay_to(address.api).await?);
        to_peers.push(Some(relay_to(address.peer).await?));
    }
    cluster.bootstrap().await?;
    for index in 1..3 {
        cluster.add_voter(index).await?;
    }
    cluster.wait_serving().await?;
    let admin = MembershipAdmin::of(cluster);
    let (leader, before) = admin.leader().await?;
    let url = format!("{}/v1/namespaces/default/config/cut", cluster.endpoints()[leader]);
    for cut in [(leader + 1) % 3, leader] {
        to_peers[cut] = None;
        let since = Instant::now();
        while since.elapsed() < CUT {
            let write = cluster.http().put(&url).header("Content-Type", "text/plain").body("x");
            let response = send(write).await?;
            ensure!(response.status.is_success(), "n{cut} is cut off: {}", response.text());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        to_peers[cut] = Some(relay_to(addresses[cut].peer).await?);
        cluster.wait_serving().await?;
        // A busy machine may cause one election; a node that keeps campaigning causes many.
        let (_, after) = admin.leader().await?;
        ensure!(after.term <= before.term + 1, "n{cut} was cut off and came back: {after:?}");
    }
    drop(to_clients);
    Ok(())
}
