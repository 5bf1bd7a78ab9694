//! Membership changes and leadership transfers, sent to a follower.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Metrics, Node};
use reqwest::RequestBuilder;
use serde_json::{Value, json};

use crate::upgrade::requests::{NodeApi, expect, rejected};
use crate::upgrade::{SNAPSHOTS_INSTALLED, eventually};

/// Sends a request, which must succeed. Repeats it only after a retryable 409, as for a member that is still catching up.
async fn change(request: RequestBuilder) -> Result<Value> {
    let response = eventually("the cluster to accept a change", async || {
        let response = send(request.try_clone().context("clone the request")?).await?;
        let body: Value = serde_json::from_slice(&response.body)?;
        ensure!(response.status != 409 || body["retryable"] != true, "{body}");
        Ok((response.status, body))
    });
    let (status, body) = response.await?;
    ensure!(status == 200, "{request:?} returned {status}: {body}");
    Ok(body)
}

pub(super) async fn transfer(api: &NodeApi, to: &str) -> Result<()> {
    let transferred = change(api.post("/v1/cluster/transfer-leader").json(&json!({ "to": to }))).await?;
    ensure!(transferred["leader"] == to, "leadership did not go to {to}: {transferred}");
    Ok(())
}

/// Starts a node, adds it, promotes it, rebuilds it and removes it. The leader's log is purged, so the node
/// must install a snapshot.
pub(super) async fn join_and_leave(cluster: &Cluster, api: &NodeApi, mut joiner: Node) -> Result<()> {
    joiner.start()?;
    let changed = Box::pin(change_membership(cluster, api, &joiner)).await;
    changed.with_context(|| joiner.describe())
}

async fn change_membership(cluster: &Cluster, api: &NodeApi, joiner: &Node) -> Result<()> {
    let own = NodeApi::new(&joiner.api_url(), "default")?;
    let view =
        eventually("the new node to start", async || expect(own.get("/v1/cluster"), 200).await).await?;
    let node = &view["self"];
    let id = view["node_id"].as_str().context("a node has an id")?;
    let member = format!("/v1/cluster/members/{id}");
    let role = |view: &Value| {
        let members = view["members"].as_array().into_iter().flatten();
        members.filter(|member| member["id"] == id).map(|member| member["role"].clone()).collect::<Vec<_>>()
    };

    let first = cluster.status(cluster.wait_leader().await?).await?.membership_log_id;
    let add = json!({
        "id": id, "name": node["name"], "api": node["api"], "peer": node["peer"], "gossip": node["gossip"],
        "role": "voter", "expected_membership_log_id": first,
    });
    let added = change(api.post("/v1/cluster/members").json(&add)).await?;
    ensure!(role(&added) == ["learner"], "{added}");
    eventually("the new node to install a snapshot", async || {
        let installed =
            Metrics::scrape(cluster.http(), &joiner.ops_url()).await?.value(SNAPSHOTS_INSTALLED, &[]);
        ensure!(Some(1.0) <= installed, "it has installed {installed:?}");
        Ok(())
    })
    .await?;

    let promote = |expected: Value| {
        api.post(&format!("{member}/promote")).json(&json!({ "expected_membership_log_id": expected }))
    };
    rejected(promote(json!(first)), 412, "membership-changed").await?;
    let promoted = change(promote(added["membership_log_id"].clone())).await?;
    ensure!(role(&promoted) == ["voter"], "{promoted}");
    let rebuilt = change(api.post(&format!("{member}/rebuild"))).await?;
    ensure!(rebuilt["id"] == id, "{rebuilt}");

    let expected = promoted["membership_log_id"].as_str().context("a membership has an id")?;
    let removed = change(api.delete(&format!("{member}?expected_membership_log_id={expected}"))).await?;
    ensure!(role(&removed).is_empty(), "{removed}");
    Ok(())
}
