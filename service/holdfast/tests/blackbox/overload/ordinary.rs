//! Ordinary requests do not wait for each other on a node that has capacity.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};
use reqwest::RequestBuilder;
use serde_json::json;

async fn succeed(request: RequestBuilder) -> Result<usize> {
    let response = request.send().await?;
    let status = response.status();
    let text = response.text().await?;
    ensure!(status.is_success(), "{status}: {text}");
    Ok(text.len())
}

/// One after the other, with a quorum round each, these requests would exceed their timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn large_renewals_and_small_transactions_share_their_quorum_rounds() -> Result<()> {
    let (cluster, _relays) =
        Cluster::start_distant(&Binary::locate()?, 3, &NodeOptions::default(), Duration::from_millis(40))
            .await?;
    let http = cluster.http();
    let api = cluster.nodes()[cluster.wait_leader().await?].api_url();
    let session = format!("{api}/v1/sessions/large");
    let namespace = format!("{api}/v1/namespaces/default");
    let transact =
        |ops: Vec<_>| succeed(http.post(format!("{namespace}/txn")).json(&json!({ "success": ops })));
    succeed(http.put(&session).json(&json!({ "ttl_ms": 60_000 }))).await?;
    for batch in 0..3 {
        let put =
            |key| json!({ "put": { "key": format!("{batch}/{key}"), "value": "1", "session": "large" } });
        transact((0..100).map(put).collect()).await?;
    }
    try_join_all((0..150).map(|_| succeed(http.post(format!("{session}/keepalive"))))).await?;

    let lock = format!("{namespace}/locks/job");
    let claim = json!({ "session": "large", "mode": "shared", "label": "l".repeat(256) });
    try_join_all((0..40).map(|id| succeed(http.put(format!("{lock}/claims/{id}")).json(&claim)))).await?;
    let gets = (0..4).map(|key| json!({ "get": { "key": format!("0/{key}") } }));
    let ops: Vec<_> = gets.chain([json!({ "put": { "key": "out", "value": "1" } })]).collect();
    let mut transactions = Box::pin(try_join_all((0..100).map(|_| transact(ops.clone()))));
    // The transactions leave the memory for responses to others.
    loop {
        tokio::select! {
            done = &mut transactions => return done.map(drop),
            bytes = succeed(http.get(&lock)) => ensure!(8_192 < bytes?, "a small response needs no memory"),
        }
    }
}
