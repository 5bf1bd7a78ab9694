//! A node that cannot serve closes its clients' connections so that they go elsewhere, and keeps no request pending for
//! a deposed leader.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use holdfast_tests::harness::{Cluster, EventStream, http_builder};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::contract::abandoned::{begin, wait_for_claims};
use crate::contract::api::ContractApi;
use crate::contract::runner::check_rule;
use crate::rest::wire::{raw_request, read_response};

const BASE: &str = "/v1/namespaces/default";
/// Less than the 10 s after which a proposal or a forwarded request times out.
const END_TIMEOUT: Duration = Duration::from_secs(8);

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_node_without_a_quorum_ends_its_requests_and_closes_their_connections() -> Result<()> {
    check_rule(async |cluster| {
        ContractApi::of(cluster, 0)?.open_session("holder", 600_000).await?;
        for after_leader in [0, 1] {
            let node = (cluster.wait_leader().await? + after_leader) % 3;
            isolate(cluster, node, &format!("lock-{after_leader}")).await?;
            cluster.wait_serving().await?;
        }
        Ok(depose_leader(cluster).await?)
    })
    .await
}

/// Reads an error response, after which the node must close the connection.
async fn last_response(mut connection: TcpStream, status: u16, code: &str) -> Result<Value> {
    let reply = timeout(END_TIMEOUT, read_response(&mut connection)).await.context("the request hangs")?;
    let reply = reply.map_err(|error| anyhow!("{error}"))?;
    ensure!(reply.header("Connection") == Some("close"), "{}", reply.shown());
    ensure!(timeout(END_TIMEOUT, connection.read(&mut [0])).await?? == 0, "the connection stays open");
    ensure!(reply.status == status && reply.value()["code"] == code, "{}", reply.shown());
    Ok(reply.value())
}

async fn isolate(cluster: &mut Cluster, node: usize, name: &str) -> Result<()> {
    let address = cluster.nodes()[node].addresses().api;
    let url = cluster.nodes()[node].api_url();
    let lock = format!("{BASE}/locks/{name}");
    ContractApi::of(cluster, node)?.try_lock(name, "held", "holder").await?.expect(201)?;
    let wait = |label: &str| json!({ "ttl_ms": 600_000, "wait_ms": 600_000, "label": label });
    let named =
        begin(address, &raw_request("PUT", format!("{lock}/claims/named")).json(&wait("named"))).await?;
    wait_for_claims(address, &lock, &["named"]).await?;
    let anonymous =
        begin(address, &raw_request("POST", format!("{lock}/claims")).json(&wait("anonymous"))).await?;
    wait_for_claims(address, &lock, &["named", "anonymous"]).await?;
    let http = http_builder().build()?;
    let mut streams = Vec::new();
    for path in [
        format!("{BASE}/watch"),
        format!("{BASE}/watch?consistency=stale"),
        format!("{lock}/events"),
        format!("{BASE}/elections/{name}/events"),
        "/v1/sessions/holder/events".to_owned(),
    ] {
        let opened = EventStream::open(&http, &format!("{url}{path}"), None).await?;
        streams.push(opened.map_err(|rejected| anyhow!("{path}: {rejected:?}"))?);
    }

    let others = [(node + 1) % 3, (node + 2) % 3];
    others.into_iter().try_for_each(|other| cluster.node_mut(other).pause())?;
    let mut resume = String::new();
    for stream in &mut streams {
        let problem: Value = stream.next_non_progress(END_TIMEOUT).await?.parse()?;
        ensure!(problem["code"] == "no-leader", "{problem}");
        ensure!(problem["request_id"].as_str() == stream.header("Request-Id"), "{problem}");
        problem["resume"].as_str().context("no resume position")?.clone_into(&mut resume);
        ensure!(stream.next().await?.is_none(), "the stream stays open");
    }
    ensure!(last_response(named, 504, "outcome-unknown").await?["replayable"] == true);
    ensure!(last_response(anonymous, 504, "outcome-unknown").await?["replayable"] == false);
    for request in [
        raw_request("POST", "/v1/sessions/holder/keepalive"),
        raw_request("GET", format!("{BASE}/watch")).header("Last-Event-ID", resume),
    ] {
        last_response(begin(address, &request).await?, 503, "no-leader").await?;
    }

    others.into_iter().try_for_each(|other| cluster.node_mut(other).resume())?;
    cluster.wait_serving().await?;
    wait_for_claims(address, &lock, &["named"]).await
}

/// A write that cannot be repeated is forwarded to a leader that never responds.
async fn depose_leader(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let follower = ContractApi::of(cluster, (leader + 1) % 3)?;
    cluster.node_mut(leader).pause()?;
    let reply =
        timeout(END_TIMEOUT, follower.put_config("key", "value", &[])).await.context("the write hangs")??;
    ensure!(reply.status == 504 && reply.body["replayable"] == false, "{reply:?}");
    cluster.node_mut(leader).kill()?;
    cluster.wait_leader().await?;
    follower.config("key").await?.expect(404).context("the write was sent again")?;
    Ok(())
}
