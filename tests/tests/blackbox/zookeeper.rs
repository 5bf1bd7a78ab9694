//! The ZooKeeper API.

pub(crate) mod access;
mod clients;
mod differential;
mod faults;
mod frames;
mod import;
mod one_store;
mod sessions;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};
use holdfast_zookeeper_wire::{Client, ConnectRequest, Op, Request, Response};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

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
    NodeOptions { args: vec!["--zookeeper-max-request-bytes=4000000".to_owned()], env: Vec::new() }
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
