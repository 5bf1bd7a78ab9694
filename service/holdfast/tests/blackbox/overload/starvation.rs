//! Clients that use up a node's memory for request bodies cannot cost another client its lock.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, Polled, poll};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::overload::shedding::{HALF_SENT, LARGE_BYTES, send_halves};
use crate::rest::sockets::send_all_then_read;
use crate::rest::wire::{RawRequest, RawResponse, connect, exchange, raw_request};

const NAMESPACE: &str = "/v1/namespaces/default";
const WAITERS: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The request with its body in chunked encoding, as Node and Go send a stream.
fn chunked(request: RawRequest) -> RawRequest {
    let chunk = |body: &[u8]| [format!("{:x}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat();
    let body = [request.body.as_deref().map(chunk).unwrap_or_default(), b"0\r\n\r\n".to_vec()].concat();
    request.header("Transfer-Encoding", "chunked").body(body)
}

async fn send(api: SocketAddr, request: RawRequest) -> Result<RawResponse> {
    Ok(exchange(api, &chunked(request).bytes()).await?)
}

async fn wait_metric(cluster: &Cluster, node: usize, name: &str, expected: u32) -> Result<()> {
    poll(name, TIMEOUT, async || match cluster.metric(node, name).await {
        Ok(value) if value == f64::from(expected) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}, not {expected}")),
    })
    .await
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn waiters_and_slow_uploads_do_not_block_keepalives_releases_or_small_writes() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let leader = cluster.wait_leader().await?;
    let apis: Vec<_> = cluster.nodes().iter().map(|node| node.addresses().api).collect();
    send(apis[0], raw_request("PUT", "/v1/sessions/holder").json(&json!({ "ttl_ms": 600_000 })))
        .await?
        .expect(201);
    let claim = |lock: usize| format!("{NAMESPACE}/locks/l{lock}/claims/held");
    let write = |bytes: usize| raw_request("PUT", format!("{NAMESPACE}/config/key")).body(vec![b'x'; bytes]);
    send(apis[0], write(1)).await?.expect(201);

    let mut others = Vec::new();
    for (node, api) in apis.iter().enumerate() {
        send(*api, raw_request("PUT", claim(node)).json(&json!({ "session": "holder" }))).await?.expect(201);
        for _ in 0..WAITERS {
            let waiter = raw_request("POST", format!("{NAMESPACE}/locks/l{node}/claims"));
            let waiter = chunked(waiter.json(&json!({ "ttl_ms": 60_000, "wait_ms": 60_000 })));
            let mut stream = connect(*api).await;
            stream.write_all(&waiter.bytes()).await?;
            others.push(stream);
        }
    }
    wait_metric(&cluster, leader, "holdfast_lock_waiting_requests", 2 * WAITERS).await?;
    for (node, api) in apis.iter().enumerate() {
        ensure!(cluster.metric(node, "holdfast_http_request_bytes").await? == 0.0, "waiters are charged");
        send(*api, write(LARGE_BYTES)).await?.expect(200);
    }

    for (node, api) in apis.iter().enumerate() {
        others.extend(send_halves(*api).await?);
        wait_metric(&cluster, node, "holdfast_http_request_bytes", u32::try_from(HALF_SENT * LARGE_BYTES)?)
            .await?;
    }
    // Each queues until its deadline.
    let large = [write(LARGE_BYTES), chunked(write(LARGE_BYTES))];
    let sent = apis.iter().flat_map(|api| large.iter().map(|large| send_all_then_read(*api, large)));
    for response in futures_util::future::try_join_all(sent).await? {
        response.rejected(429, "overloaded");
    }
    for (node, api) in apis.iter().enumerate() {
        send(*api, write(100)).await?.expect(200);
        send(*api, raw_request("POST", "/v1/sessions/holder/keepalive")).await?.expect(200);
        send(*api, raw_request("DELETE", claim(node))).await?.expect(204);
    }
    Ok(())
}
