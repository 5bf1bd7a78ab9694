//! Far more writers than the cluster can serve, and half-sent requests that use up the memory for large bodies.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Metrics, Polled, http_builder, poll};
use reqwest::StatusCode;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::overload::flood;
use crate::overload::sessions::RenewedSessions;
use crate::rest::wire::{connect, raw_request};

const SESSIONS: usize = 60;
const WRITERS: usize = 1_500;
const LENGTH: Duration = Duration::from_secs(8);
/// Requests of 1 MiB that together fill a node's memory for bodies.
pub(super) const HALF_SENT: usize = 32;
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// Far above a node's normal use, and far below what admitting all requests would need.
const MEMORY_MIB_MAX: u64 = 700;
/// Timeout of one request after the overload, on a shared machine.
const SERVED_WITHIN: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of openapi::overload, and access::quotas::a_tenant_that_floods_a_node: make soak"]
async fn an_overloaded_cluster_sheds_work_and_keeps_every_session() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let result = overload(&cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn overload(cluster: &Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let before = cluster.status(leader).await?;
    let sessions = RenewedSessions::open(cluster.endpoints(), SESSIONS).await?;

    let half_sent = send_halves(cluster.nodes()[leader].addresses().api).await?;
    let endpoints = cluster.endpoints();
    let (outcomes, large, memory) = tokio::join!(
        flood::write(&endpoints, WRITERS, LENGTH),
        large_writes(&endpoints[leader]),
        largest_memory_mib(cluster),
    );
    drop(half_sent);
    let outcomes = outcomes?;
    let memory = memory?;
    large?;

    // Allow no time to recover: rejected requests are finished, and few were admitted.
    let http = http_builder().timeout(SERVED_WITHIN).build()?;
    for (number, endpoint) in endpoints.iter().enumerate() {
        let written = flood::put(&http, endpoint, &format!("after/{number}"), vec![b'x'; 100]).await?;
        ensure!(written, "node {number} refuses a write after the overload");
    }
    let large = poll("capacity for a large value", SERVED_WITHIN, async || {
        match flood::put(&http, &endpoints[leader], "after/large", vec![b'x'; LARGE_BYTES]).await {
            Ok(true) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    large.await?;
    for number in 0..LARGE_WRITES {
        let absent = http.get(format!("{}/v1/namespaces/default/config/large/{number}", endpoints[leader]));
        ensure!(send(absent).await?.status == StatusCode::NOT_FOUND, "a refused value is there");
    }
    ensure!(sessions.all_alive().await? == SESSIONS);
    let after = cluster.status(leader).await?;
    ensure!(
        (&after.leader, after.term) == (&before.leader, before.term),
        "the leader changed: {before:?}, then {after:?}"
    );
    ensure!(memory < MEMORY_MIB_MAX, "a node took {memory} MiB");

    let http = http_builder().build()?;
    let stored = flood::stored(&http, &endpoints[leader]).await?;
    let lost = outcomes.written.difference(&stored).next();
    ensure!(lost.is_none(), "{lost:?} was acknowledged and is not there");
    let applied = outcomes.rejected.intersection(&stored).next();
    ensure!(applied.is_none(), "{applied:?} was refused and is there");
    ensure!(outcomes.written.len() > WRITERS, "only {} writes were served", outcomes.written.len());
    let metrics = Metrics::scrape(&http, &cluster.nodes()[leader].ops_url()).await?;
    let rejected = metrics.sum("holdfast_http_requests_refused", &[]).context("rejections are counted")?;
    ensure!(rejected >= 1.0, "nothing was refused");
    Ok(())
}

/// Starts writes that use up the memory for large bodies, and completes none of them.
pub(super) async fn send_halves(api: SocketAddr) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for number in 0..HALF_SENT {
        let request = raw_request("PUT", format!("/v1/namespaces/default/config/half/{number}"));
        let mut stream = connect(api).await;
        stream.write_all(&request.header("Content-Length", LARGE_BYTES.to_string()).head()).await?;
        stream.write_all(&[b'x'; 1_000]).await?;
        streams.push(stream);
    }
    Ok(streams)
}

const LARGE_WRITES: usize = 3;

/// Sends large writes, all of which must be rejected.
async fn large_writes(endpoint: &str) -> Result<()> {
    let http = http_builder().timeout(Duration::from_secs(30)).build()?;
    let keys: Vec<_> = (0..LARGE_WRITES).map(|number| format!("large/{number}")).collect();
    let writes = keys.iter().map(|key| flood::put(&http, endpoint, key, vec![b'x'; LARGE_BYTES]));
    let written = futures_util::future::try_join_all(writes).await?;
    ensure!(!written.contains(&true), "a large value was written although the memory for bodies is in use");
    Ok(())
}

/// The peak resident memory of any node, sampled until the load ends.
async fn largest_memory_mib(cluster: &Cluster) -> Result<u64> {
    let until = tokio::time::Instant::now() + LENGTH;
    let mut largest = 0;
    while tokio::time::Instant::now() < until {
        for node in cluster.nodes() {
            let pid = node.process_id().context("the node runs")?;
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
            let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("VmRSS")?;
            let kib: u64 = resident.trim().trim_end_matches(" kB").parse()?;
            largest = largest.max(kib >> 10);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(largest)
}
