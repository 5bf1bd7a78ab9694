//! With the default settings, a cluster works at a round trip of 150 ms between its nodes.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::soak::amount;
use holdfast_tests::harness::{Cluster, NodeOptions, cpu};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::membership::admin::MembershipAdmin;

/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(75);
/// The host of the delaying proxies. All of 127.0.0.0/8 is this machine.
const PROXY_HOST: &str = "127.0.0.2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_nodes_keep_their_leader_confirm_reads_and_fail_over() -> Result<()> {
    let _cpu = cpu::half().await;
    let args = ["--advertise-host", PROXY_HOST].map(str::to_owned).to_vec();
    let mut cluster = Cluster::launch(3, &NodeOptions { args, env: vec![] }).await?;
    let result = work_at_a_distance(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn work_at_a_distance(cluster: &mut Cluster) -> Result<()> {
    let mut proxies = JoinSet::new();
    for peer in cluster.nodes().iter().map(|node| node.addresses().peer) {
        proxies.spawn(proxy(TcpListener::bind((PROXY_HOST, peer.port())).await?, peer));
    }
    cluster.bootstrap().await?;
    let term = cluster.status(0).await?.term;
    cluster.add_voter(1).await?;
    cluster.add_voter(2).await?;
    let session = format!("{}/v1/sessions/distant", cluster.endpoints()[0]);
    let created = send(cluster.http().put(&session).json(&json!({ "ttl_ms": 60_000 }))).await?;
    ensure!(created.status.is_success(), "{}", created.text());
    // Each needs a round of heartbeats, and together they outlast a lease and an election timeout.
    for _ in 0..amount(8, 200) {
        let renewed = send(cluster.http().post(format!("{session}/keepalive"))).await?;
        ensure!(renewed.status.is_success(), "{}", renewed.text());
    }
    ensure!(cluster.status(0).await?.term == term, "there was an election");

    let admin = MembershipAdmin::of(cluster);
    let transferred = admin.transfer(None).await?;
    ensure!(transferred.status.is_success(), "{}", transferred.text());
    let leader = cluster.wait_leader().await?;
    ensure!(leader != 0, "the leader stayed");
    cluster.node_mut(leader).kill()?;
    admin.write(cluster.wait_leader().await?).await
}

async fn proxy(listener: TcpListener, to: SocketAddr) {
    let mut directions = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let Ok(far) = TcpStream::connect(to).await else { continue };
        if near.set_nodelay(true).and(far.set_nodelay(true)).is_ok() {
            let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
            directions.spawn(delay(from_near, to_far));
            directions.spawn(delay(from_far, to_near));
        }
    }
}

/// Copies one direction of a connection, every byte [`DELAY`] after it arrived.
async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (queue, mut queued) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if queue.send((Instant::now() + DELAY, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = queued.recv().await {
            tokio::time::sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
