//! The check of a node's level before it is added.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, Shell, poll};
use serde_json::json;

use super::TIMEOUT;
use crate::rest::wire::{exchange, raw_request};

#[tokio::test]
async fn a_rejected_node_can_join_another_cluster() -> Result<()> {
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), "next-level".to_owned())];
    let newer =
        Cluster::start_binary(&Binary::locate_seeded()?, 1, &NodeOptions { args: Vec::new(), env }).await?;
    let mut other = Cluster::start(1).await?;
    let node = other.start_another(&NodeOptions::default()).await?;
    let rejected = Shell::at(&newer.endpoints())?.run(&["cluster", "add", &other.nodes()[node].api_url()])?;
    let message = String::from_utf8(rejected.stderr)?;
    ensure!(message.contains("supports only level"), "{message}");
    other.add_voter(node).await
}

#[tokio::test]
async fn a_node_whose_name_does_not_lead_to_it_yet_is_added_by_its_ip_address() -> Result<()> {
    let ip = Ipv4Addr::new(127, 0, 0, 2);
    let mut cluster = Cluster::start(1).await?;
    let node = cluster.start_another(&NodeOptions::default()).await?;
    let id = cluster.status(node).await?.this.id;
    cluster.node_mut(node).kill()?;
    cluster.node_mut(node).move_to(ip.into());
    cluster.node_mut(node).start()?;
    poll("the node to respond", TIMEOUT, async || match cluster.status(node).await {
        Ok(_) => Polled::Ready(()),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await?;

    let at = cluster.nodes()[node].addresses();
    let [api, peer, gossip] =
        [at.api, at.peer, at.gossip].map(|address| format!("localhost:{}", address.port()));
    let body = json!({
        "id": id, "name": "n1", "api": api, "peer": peer, "gossip": gossip, "role": "observer",
        "expected_membership_log_id": cluster.status(0).await?.membership_log_id,
    });
    let add = async |query: &str| {
        let request = raw_request("POST", format!("/v1/cluster/members{query}")).json(&body);
        exchange(cluster.nodes()[0].addresses().api, &request.bytes()).await
    };
    let problem = add("").await?.rejected(400, "invalid-field");
    ensure!(problem["detail"].to_string().contains(&peer), "{problem}");
    add(&format!("?ip={ip}")).await?.expect(200);
    cluster.wait_node_serving(node).await
}
