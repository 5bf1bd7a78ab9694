//! A wait whose connection closes is cancelled, unless its client can resume it.

use std::net::SocketAddr;

use anyhow::Result;
use holdfast_tests::harness::{Cluster, Polled, poll};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::contract::api::{ContractApi, SETTLE_TIMEOUT};
use crate::contract::runner::check_rule;
use crate::rest::wire::{RawRequest, connect, exchange, raw_request};

const BASE: &str = "/v1/namespaces/default";

async fn call(node: SocketAddr, request: RawRequest, status: u16) -> Vec<u8> {
    let reply =
        exchange(node, &request.bytes()).await.unwrap_or_else(|error| panic!("{}: {error}", request.target));
    reply.expect(status).body
}

/// Sends a request on a connection that the client wants to keep open.
pub(super) async fn begin(node: SocketAddr, request: &RawRequest) -> Result<TcpStream> {
    let mut connection = connect(node).await;
    let request = String::from_utf8(request.bytes())?.replace("Connection: close\r\n", "");
    connection.write_all(request.as_bytes()).await?;
    Ok(connection)
}

/// Waits until exactly the claims with these labels hold or wait for the lock or election at `path`.
pub(super) async fn wait_for_claims(node: SocketAddr, path: &str, labels: &[&str]) -> Result<()> {
    poll(&format!("{path} to have the claims {labels:?}"), SETTLE_TIMEOUT, async || {
        let view: Value =
            serde_json::from_slice(&call(node, raw_request("GET", path), 200).await).unwrap_or_default();
        let lists = ["holders", "queue"].into_iter().filter_map(|list| view[list].as_array());
        let claims = view.get("leader").into_iter().chain(lists.flatten());
        if claims.filter_map(|claim| claim["label"].as_str()).eq(labels.iter().copied()) {
            Polled::Ready(())
        } else {
            Polled::NotYet(view.to_string())
        }
    })
    .await
}

#[tokio::test]
async fn a_wait_is_cancelled_with_its_connection_unless_it_can_be_resumed() -> Result<()> {
    check_rule(async |cluster| {
        // One session for each claim: a second wait of a session for the same lock would be a deadlock.
        for session in ["kept", "session"] {
            ContractApi::of(cluster, 0)?.open_session(session, 600_000).await?;
        }
        let leader = cluster.wait_leader().await?;
        for index in [leader, (leader + 1) % 3] {
            let node = cluster.nodes()[index].addresses().api;
            for (path, claims, mode) in [
                (format!("{BASE}/locks/lock-{index}"), "claims", json!({})),
                (format!("{BASE}/locks/semaphore-{index}"), "claims", json!({ "mode": "permits", "of": 1 })),
                (format!("{BASE}/elections/election-{index}"), "candidates", json!({})),
            ] {
                only_resumable_waits_stay(node, &path, claims, &mode).await?;
            }
        }
        Ok(no_grant_outlives_its_request(cluster).await?)
    })
    .await
}

async fn only_resumable_waits_stay(node: SocketAddr, path: &str, claims: &str, mode: &Value) -> Result<()> {
    let claims = format!("{path}/{claims}");
    let body = |label: &str, owner: &str, value: Value| {
        let mut body = mode.clone();
        body["label"] = label.into();
        body["wait_ms"] = 600_000.into();
        body["keep_waiting"] = (label == "kept").into();
        body[owner] = value;
        body
    };
    let own = |label| body(label, "ttl_ms", 600_000.into());
    let shared = |label: &str| body(label, "session", label.into());
    call(node, raw_request("POST", &claims).json(&own("holder")), 201).await;
    let mut labels = vec!["holder"];
    let mut connections = Vec::new();
    for (label, request) in [
        ("id", raw_request("PUT", format!("{claims}/mine")).json(&own("id"))),
        ("key", raw_request("POST", &claims).header("Idempotency-Key", "mine").json(&own("key"))),
        ("kept", raw_request("POST", &claims).json(&shared("kept"))),
        ("anonymous", raw_request("POST", &claims).json(&own("anonymous"))),
        ("session", raw_request("POST", &claims).json(&shared("session"))),
    ] {
        connections.push(begin(node, &request).await?);
        labels.push(label);
        wait_for_claims(node, path, &labels).await?;
    }
    drop(connections);
    wait_for_claims(node, path, &["holder", "id", "key", "kept"]).await
}

/// The grant is committed while the follower is paused, and the connection closes before the follower can deliver it.
async fn no_grant_outlives_its_request(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    let [direct, indirect] = [leader, follower].map(|index| cluster.nodes()[index].addresses().api);
    let path = format!("{BASE}/locks/race");
    let holder = format!("{path}/claims/holder");
    call(direct, raw_request("PUT", &holder).json(&json!({ "ttl_ms": 600_000, "label": "holder" })), 201)
        .await;
    let wait = json!({ "ttl_ms": 600_000, "wait_ms": 600_000, "label": "gone" });
    let connection = begin(indirect, &raw_request("POST", format!("{path}/claims")).json(&wait)).await?;
    wait_for_claims(direct, &path, &["holder", "gone"]).await?;
    cluster.node_mut(follower).pause()?;
    drop(connection);
    call(direct, raw_request("DELETE", &holder), 204).await;
    wait_for_claims(direct, &path, &["gone"]).await?;
    // The leader takes it back by itself, as it must if that node never returns.
    wait_for_claims(direct, &path, &[]).await?;
    cluster.node_mut(follower).resume()
}
