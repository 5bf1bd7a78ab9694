//! The rules of C4 for claims, for grants that may be old, and for calls that fail.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::query::ReadQuery;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::case::during;
use super::{Action, CLAIMS, LONG_MS, TTL_MS, at, for_each_client, for_each_holder};

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_lock_set_gets_a_session_with_the_name_of_the_client() -> Result<()> {
    for_each_client(async |case| {
        let second = case.below("second");
        let holders = async || {
            let status = case.admin.get_lock_status("default", &second, &ReadQuery::default()).await?;
            anyhow::Ok(status.value.lock.holders)
        };
        case.call("lock", json!({ "also": [second] })).await?;
        let holder = case.wait_for_holder().await?;
        ensure!(holder.label.is_some() || holder.session_name.is_some(), "no name: {holder:?}");
        ensure!(holders().await?.iter().any(|it| it.session == holder.session), "{second} is not held");
        case.call("release", json!({})).await?;
        ensure!(holders().await?.is_empty() && case.status().await?.lock.holders.is_empty());
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_an_acquire_leaves_an_endpoint_that_only_serves_reads() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on(at(0, CLAIMS), Action::Freeze);
        case.call("lock", json!({})).await?;
        let attempts = case.tap.count(at(0, CLAIMS));
        ensure!(attempts <= 2, "{attempts} attempts");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_grant_that_arrives_late_is_confirmed() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on_next(1, CLAIMS, Action::HoldResponse);
        case.tap.on(CLAIMS, Action::Freeze);
        let revoke_unseen = async {
            case.wait_for_holder().await?;
            case.revoke().await?;
            // More than a third of the TTL, and less than the lease.
            sleep(Duration::from_millis(TTL_MS / 3 + 300)).await;
            // The old grant arrives before any other response.
            let claim = case.tap.wait_request(CLAIMS).await?;
            case.tap.clear();
            case.tap.on(format!("PUT {}", claim.path()).as_str(), Action::Freeze);
            Ok(())
        };
        let acquire = case.call("lock", json!({ "ttl_ms": TTL_MS, "wait_ms": LONG_MS }));
        let (granted, ()) = during(acquire, revoke_unseen).await?;
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_grant_that_expired_during_a_pause_is_not_used() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        let pause = async {
            case.wait_for_queue(1).await?;
            case.driver.signal(Signal::STOP)?;
            rival.release().await?;
            let rival = case.take_over().await?;
            case.driver.signal(Signal::CONT)?;
            case.wait_for_queue(1).await.context("it has not queued again")?;
            Ok(rival.release().await?)
        };
        let (granted, ()) =
            during(case.call("lock", json!({ "ttl_ms": TTL_MS, "forever": true })), pause).await?;
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_rejected_claim_is_deleted_if_another_attempt_got_no_response() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        case.tap.on(at(0, CLAIMS), Action::Freeze);
        case.expect_error("lock", json!({}), "lock-held").await?;
        case.tap.wait_success("DELETE").await?;
        rival.release().await?;

        // The first attempt reaches the node only now.
        let delayed = case.tap.wait_request(at(0, CLAIMS)).await?;
        let path = delayed.path().trim_start_matches("/v1/namespaces/default/");
        let status = case.request(Method::PUT, path, &delayed.body()).await?.status();
        ensure!(status.is_client_error(), "the attempt without a response was granted later: {status}");
        Ok(())
    })
    .await
}
