//! The rules for requests, and for acquiring.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use super::{Connection, Driver, LONG_MS, for_each_client};
use crate::clients::lossy_proxy::LossyProxy;

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_a_busy_client_stays_on_its_endpoints() -> Result<()> {
    for_each_client(3, async |case| {
        for _ in 0..150 {
            case.driver.call(json!({ "op": "put", "key": "busy", "value": "v" })).await?;
        }
        case.call("lock", json!({})).await?;
        ensure!(case.requests("/config/busy") >= 150 && case.requests("/claims/") >= 1);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_frozen_endpoint_is_left_before_its_attempt_times_out() -> Result<()> {
    for_each_client(1, async |case| {
        case.taps[0].freeze();
        let began = Instant::now();
        case.call("lock", json!({})).await?;
        ensure!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
        case.call("release", json!({})).await?;
        ensure!(case.taps[0].count("DELETE") == 0, "the next call began at the frozen endpoint");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c3_a_retry_has_no_second_effect() -> Result<()> {
    for_each_client(1, async |case| {
        let proxy = LossyProxy::start(case.node).await?;
        let name = case.driver.name;
        let driver =
            Driver::start(name, Connection::Endpoints(std::slice::from_ref(&proxy.endpoint))).await?;
        let granted = driver.call(case.command("lock", json!({}))).await?;
        ensure!(granted["token"] == case.status().await?.lock.last_token);
        let first = driver.call(json!({ "op": "put", "key": name, "value": "1" })).await?;
        driver
            .call(json!({ "op": "put", "key": name, "value": "2", "if_revision": first["revision"] }))
            .await?;
        ensure!(proxy.lost("/claims/") == 1 && proxy.lost("/config/") == 2);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_leaves_its_queue_when_cancelled_and_outlasts_its_node() -> Result<()> {
    for_each_client(1, async |case| {
        let rival = case.take_over().await?;
        let cancelled = case.call("lock", json!({ "wait_ms": LONG_MS, "cancel_ms": 1_000 }));
        ensure!(tokio::try_join!(cancelled, case.wait_for_queue(1))?.0["cancelled"] == true);
        case.wait_for_queue(0).await?;
        let grant_unseen = async {
            case.wait_for_queue(1).await?;
            case.taps[0].freeze();
            Ok(rival.release().await?)
        };
        let (granted, ()) = tokio::try_join!(case.call("lock", json!({ "wait_ms": LONG_MS })), grant_unseen)?;
        ensure!(granted["token"] == case.status().await?.lock.last_token);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_an_acquire_leaves_an_endpoint_that_only_serves_reads() -> Result<()> {
    for_each_client(1, async |case| {
        case.taps[0].freeze_only("PUT /claims/");
        case.call("lock", json!({})).await?;
        let attempts = case.taps[0].count("PUT /v1/namespaces");
        ensure!(attempts <= 2, "{attempts} attempts");
        Ok(())
    })
    .await
}
