//! The ZooKeeper API.

pub(crate) mod access;
mod benchmark;
mod clients;
mod curator;
mod differential;
mod faults;
mod frames;
mod import;
mod namespaces;
mod one_store;
mod passwords;
mod sessions;
mod waits;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, poll};
use holdfast_zookeeper_wire::{Client, ConnectRequest, Op, Request, Response};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const LARGEST_FRAME: usize = 16 << 20;

async fn start(nodes: usize) -> Result<(Cluster, Vec<SocketAddr>)> {
    start_with_bug(nodes, None).await
}

async fn start_with_bug(nodes: usize, bug: Option<&str>) -> Result<(Cluster, Vec<SocketAddr>)> {
    let binary = if bug.is_some() { Binary::locate_seeded()? } else { Binary::locate()? };
    let env = bug.iter().map(|bug| ("HOLDFAST_SEEDED_BUG".to_owned(), (*bug).to_owned())).collect();
    let options = NodeOptions { args: Vec::new(), env }.with_zookeeper().with_workers();
    let cluster = Cluster::start_binary(&binary, nodes, &options).await?;
    cluster.wait_zookeeper().await.map(|addresses| (cluster, addresses))
}

pub(crate) fn largest_requests() -> NodeOptions {
    NodeOptions { args: vec![format!("--zookeeper-max-request-bytes={LARGEST_FRAME}")], env: Vec::new() }
        .with_zookeeper()
}

async fn connect(address: SocketAddr) -> Result<Client> {
    Ok(Client::connect(address, ConnectRequest::new(40_000)).await?)
}

/// Makes a linearizable read.
async fn read(client: &mut Client, op: Op, path: &str) -> Result<Response> {
    client.run(Request::new(Op::Sync, path)).await?;
    Ok(client.call(Request::new(op, path)).await?)
}

async fn pipeline(client: &mut Client, requests: &[Request]) -> Result<Vec<Response>> {
    client.send(requests).await?;
    let mut responses = Vec::new();
    for _ in requests {
        responses.push(client.receive().await?);
    }
    Ok(responses)
}

async fn expect_closed(client: &mut Client) -> Result<()> {
    let next = timeout(TIMEOUT, client.receive()).await?;
    ensure!(next.as_ref().is_err_and(|error| error.kind() != std::io::ErrorKind::InvalidData), "{next:?}");
    Ok(())
}

/// Waits until a node has logged a line with all these parts.
async fn expect_logged(cluster: &Cluster, node: usize, parts: &[&str]) -> Result<()> {
    let node = &cluster.nodes()[node];
    let check = async || {
        let log = std::fs::read_to_string(node.log()).unwrap_or_default();
        let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        if is_logged { Polled::Ready(()) } else { Polled::NotYet(node.log_tail()) }
    };
    poll(&format!("a line with {parts:?}"), TIMEOUT, check).await
}

/// Waits until `holdfast cluster health` fails with this text.
pub(crate) async fn expect_unhealthy(cluster: &Cluster, text: &str) -> Result<()> {
    let shell = holdfast_tests::harness::Shell::at(&cluster.endpoints())?;
    let check = async || match shell.run(&["cluster", "health"]) {
        Ok(output) if !output.status.success() && format!("{output:?}").contains(text) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    };
    poll(text, TIMEOUT, check).await
}
