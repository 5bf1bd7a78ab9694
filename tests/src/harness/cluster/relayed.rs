//! Clusters whose nodes reach each other through relays, so that a test can cut or delay the traffic to one node.

use std::net::SocketAddr;

use anyhow::Result;

use super::Cluster;
use crate::harness::{NodeOptions, Relay};

/// The address at which the nodes reach each other. All of 127.0.0.0/8 is loopback.
const HOST: &str = "127.0.0.2";

/// The relays of a cluster, by node.
#[derive(Debug)]
pub struct Relays {
    /// The relays to the peer ports.
    pub peers: Vec<Relay>,
    _apis: Vec<Relay>,
}

impl Cluster {
    /// Starts `count` nodes behind relays, and makes the first `voters` of them a cluster.
    pub async fn start_relayed(count: usize, voters: usize, options: &NodeOptions) -> Result<(Self, Relays)> {
        let mut options = options.clone();
        options.args.extend(["--advertise-host", HOST].map(str::to_owned));
        let cluster = Self::launch(count, &options).await?;
        let relay = async |to: SocketAddr| Relay::start(SocketAddr::new(HOST.parse()?, to.port()), to).await;
        let mut peers = Vec::new();
        let mut apis = Vec::new();
        for node in cluster.nodes() {
            peers.push(relay(node.addresses().peer).await?);
            apis.push(relay(node.addresses().api).await?);
        }
        cluster.bootstrap().await?;
        for voter in 1..voters {
            cluster.add_voter(voter).await?;
            cluster.wait_node_serving(voter).await?;
        }
        Ok((cluster, Relays { peers, _apis: apis }))
    }
}
