//! A wait that the node causes costs a client neither its session nor an event.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::AccessMode;
use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, Op, Request, flags};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::access::{connect_tls, start_secured};
use super::{TIMEOUT, connect, expect_logged, start};
use crate::access::routes::Api;

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_session_outlives_its_timeout_while_its_writes_wait_for_the_quota() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    let quota = json!({ "account": "cn:app", "write_bytes_per_second": 100_000 });
    Api::admin(&cluster, 0)?.put("/v1/access/quotas/slow", &quota).await?.expect(200)?;
    let mut client = connect_tls(&cluster, 0, Some("app"), ConnectRequest::new(4_000)).await?;
    client.run(Request::create("/lock", "", flags::EPHEMERAL)).await?;

    // The first writes use up the burst. The client never pings.
    while cluster.metric(0, "holdfast_quota_wait_seconds_total").await? < 5.0 {
        let response = timeout(TIMEOUT, client.call(Request::set("/lock", vec![0; 700_000]))).await??;
        ensure!(response.error == Code::OK);
    }
    ensure!(client.heartbeats >= 2, "a real client would have given up its connection");
    ensure!(cluster.metric(0, "holdfast_quota_waits_total").await? >= 1.0);
    expect_logged(&cluster, 0, &["writes wait for their account's quota", "cn:app"]).await
}

#[tokio::test]
async fn an_event_does_not_wait_for_a_ping() -> Result<()> {
    let (_cluster, servers) = start(1).await?;
    let mut writer = connect(servers[0]).await?;
    let mut watcher = Client::connect(servers[0], ConnectRequest::new(7_500)).await?;
    watcher.run(Request::watching(Op::Exists, "/")).await?;
    // The last renewal, which follows the request by a second, is then older than a third of the timeout.
    sleep(Duration::from_secs(4)).await;
    writer.run(Request::set("/", "")).await?;
    ensure!(timeout(TIMEOUT, watcher.event()).await??.path == "/");
    Ok(())
}
