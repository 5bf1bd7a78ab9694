//! A node with a low file limit: connections are limited, and clients can keep their locks beyond that limit.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, Scratch, poll, raise_open_files};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::rest::wire::{connect, exchange, raw_request, read_response};

/// Files that the node may open.
const FILES: usize = 400;
/// Its connection limit: a quarter of the files.
const CONNECTIONS: usize = FILES / 4;
/// Its overflow connections, which serve one request each: a quarter of that limit.
const SPARE: usize = CONNECTIONS / 4;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn at_the_connection_limit_keepalives_work_and_the_node_recovers() -> Result<()> {
    let scratch = Scratch::new()?;
    let binary = Binary::locate()?.prepared(scratch.path(), &format!("ulimit -n {FILES}"))?;
    let cluster = Cluster::start_binary(&binary, 1, &NodeOptions::default()).await?;
    let api = cluster.nodes()[0].addresses().api;
    let session = raw_request("PUT", "/v1/sessions/kept").json(&json!({ "ttl_ms": 60_000 }));
    exchange(api, &session.bytes()).await?.expect(201);

    let read = raw_request("GET", "/v1/namespaces/default");
    let mut busy = Vec::new();
    // The harness has connections of its own, so the first rejection comes a little earlier.
    let rejected = loop {
        busy.push(half_sent(api, busy.len()).await?);
        ensure!(busy.len() <= CONNECTIONS, "a node takes more connections than it may");
        if busy.len() > CONNECTIONS - 10 {
            let response = exchange(api, &read.bytes()).await?;
            if response.status != 200 {
                break response;
            }
        }
    };
    rejected.rejected(429, "overloaded");
    ensure!(rejected.header("Retry-After").is_some() && rejected.header("Connection") == Some("close"));
    exchange(api, &raw_request("POST", "/v1/sessions/kept/keepalive").bytes()).await?.expect(200);
    exchange(api, &raw_request("GET", "/v1/cluster").bytes()).await?.expect(200);

    // Clients that stall at any step take all overflow connections, several times over.
    let keepalive = raw_request("POST", "/v1/sessions/kept/keepalive");
    let no_body_yet = keepalive.clone().header("Transfer-Encoding", "chunked").head();
    let mut spare = Vec::new();
    for sent in [no_body_yet.as_slice(), b"POST /v1/sess", b""] {
        for _ in 0..SPARE + 10 {
            let mut stream = connect(api).await;
            stream.write_all(sent).await?;
            spare.push(stream);
        }
    }
    exchange(api, &keepalive.bytes()).await?.expect(200);
    exchange(api, &raw_request("DELETE", "/v1/sessions/kept").bytes()).await?.expect(204);
    let last = spare.last_mut().expect("there are some");
    let mut nothing = [0; 1];
    let closed = tokio::time::timeout(SETTLE_TIMEOUT, last.read(&mut nothing)).await?;
    ensure!(matches!(closed, Ok(0) | Err(_)), "a silent overflow connection is closed");

    drop((busy, spare));
    wait_served(api).await
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn idle_connections_are_closed_to_admit_active_clients() -> Result<()> {
    let scratch = Scratch::new()?;
    let binary = Binary::locate()?.prepared(scratch.path(), &format!("ulimit -n {FILES}"))?;
    let cluster = Cluster::start_binary(&binary, 1, &NodeOptions::default()).await?;
    let api = cluster.nodes()[0].addresses().api;
    let mut silent = Vec::new();
    for _ in 0..CONNECTIONS + SPARE {
        silent.push(connect(api).await);
    }
    wait_served(api).await.map_err(|error| cluster.explain(error))?;
    drop(silent);
    Ok(())
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_holder_keeps_its_session_whatever_a_client_leaks_on_any_port() -> Result<()> {
    raise_open_files();
    let scratch = Scratch::new()?;
    let binary = Binary::locate()?.prepared(scratch.path(), "ulimit -n 256")?;
    let mut cluster = Cluster::start_binary(&binary, 1, &NodeOptions::default()).await?;
    let addresses = cluster.nodes()[0].addresses();
    let api = addresses.api;
    let lock = "/v1/namespaces/default/locks/job";
    let persistent = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).replace("Connection: close\r\n", "");
    let session = raw_request("PUT", "/v1/sessions/holder").json(&json!({ "ttl_ms": 5_000 }));
    let mut holder = connect(api).await;
    holder.write_all(persistent(session.bytes()).as_bytes()).await?;
    read_response(&mut holder).await?.expect(201);

    let keepalive = raw_request("POST", "/v1/sessions/holder/keepalive");
    let mut leaked = Vec::new();
    for (address, sent) in [
        (api, persistent(raw_request("GET", lock).bytes())),
        (api, persistent(raw_request("GET", format!("{lock}/events")).bytes())),
        (api, String::new()),
        (api, persistent(keepalive.clone().header("Content-Length", "2").head())),
        (addresses.ops, String::new()),
        (addresses.peer, String::new()),
    ] {
        for _ in 0..300 {
            let mut stream = connect(address).await;
            // The node may have closed it already.
            let _ = stream.write_all(sent.as_bytes()).await;
            leaked.push(stream);
        }
        exchange(api, &keepalive.bytes()).await?.expect(200);
        holder.write_all(persistent(keepalive.bytes()).as_bytes()).await?;
        read_response(&mut holder).await?.expect(200);
    }
    ensure!(cluster.node_mut(0).is_running()?);
    let log = std::fs::read_to_string(cluster.nodes()[0].log())?;
    ensure!(!log.contains("Too many open files"), "{}", cluster.nodes()[0].log_tail());
    Ok(())
}

/// Waits until a request on a new connection succeeds.
async fn wait_served(api: SocketAddr) -> Result<()> {
    let read = raw_request("GET", "/v1/namespaces/default");
    poll("a new client to be served", SETTLE_TIMEOUT, async || match exchange(api, &read.bytes()).await {
        Ok(response) if response.status == 200 => Polled::Ready(()),
        Ok(response) => Polled::NotYet(response.shown()),
        Err(error) => Polled::NotYet(error.to_string()),
    })
    .await
}

/// Opens a connection and stops in the middle of a request, so that the node does not close it as idle.
async fn half_sent(api: SocketAddr, number: usize) -> Result<TcpStream> {
    let mut stream = connect(api).await;
    let request = raw_request("PUT", format!("/v1/namespaces/default/config/half/{number}"));
    stream.write_all(&request.header("Content-Length", "10").head()).await?;
    stream.write_all(b"12345").await?;
    Ok(stream)
}
