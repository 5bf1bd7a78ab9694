//! A revision without an event delays nothing when it is the last write of a quiet cluster.

use anyhow::{Result, ensure};
use holdfast_tests::harness::Cluster;
use holdfast_tests::harness::openapi::send;
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test]
async fn every_node_renews_a_session_after_a_schema_is_bound_replaced_or_removed() -> Result<()> {
    const SCHEMA: &str = "namespaces/default/schema?prefix=db/";
    let cluster = Cluster::start(3).await?;
    let call = async |node: usize, method: Method, path: &str, body: Value| {
        let request =
            cluster.http().request(method, format!("{}/v1/{path}", cluster.nodes()[node].api_url()));
        let response = send(if body.is_null() { request } else { request.json(&body) }).await?;
        ensure!(response.status.is_success(), "{path} at node {node}: {}", response.text());
        Ok(())
    };
    call(0, Method::PUT, "sessions/holder", json!({ "ttl_ms": 600_000 })).await?;
    for (method, body) in
        [(Method::PUT, json!({ "type": "object" })), (Method::PUT, json!({})), (Method::DELETE, Value::Null)]
    {
        call(0, method, SCHEMA, body).await?;
        for node in 0..3 {
            call(node, Method::POST, "sessions/holder/keepalive", Value::Null).await?;
        }
    }
    Ok(())
}
