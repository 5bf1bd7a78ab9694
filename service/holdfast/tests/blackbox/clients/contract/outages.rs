//! The rules for outages that outlast a call. These scenarios mostly wait.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_tests::harness::{Polled, poll, soak};
use serde_json::json;
use tokio::time::sleep;

use super::case::during;
use super::{Action, CLAIMS, EVENT_TIMEOUT, WITH_BLOCKS, for_each_client, for_each_holder};

/// The time that a call has, without its wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c3_a_call_that_may_have_been_applied_ends_with_an_unknown_outcome() -> Result<()> {
    for_each_client(async |case| {
        // Only the first attempt leaves a doubt.
        case.tap.on_next(1, "", Action::LoseResponse);
        case.tap.on("", Action::problem(ErrorCode::NoLeader));
        let began = Instant::now();
        let result = case.driver.send(&case.put_command()).await?;
        let took = began.elapsed();
        let error = result["error"].to_string();
        ensure!(error.contains("unknown") || error.contains("may have been applied"), "{result}");
        // No attempt starts if its pause would pass the deadline.
        ensure!(took > CALL_TIMEOUT - Duration::from_secs(2), "the call gave up after {took:?}");
        ensure!(!soak::is_too_slow(took, CALL_TIMEOUT + Duration::from_secs(3)), "the call took {took:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_outlasts_an_outage_with_its_claim_and_one_warning() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        let warnings = || case.driver.file("warnings");
        let logs = WITH_BLOCKS.contains(&case.name);
        let outage = async {
            let waiter = case.wait_for_queue(1).await?.remove(0);
            case.tap.on("", Action::problem(ErrorCode::NoLeader));
            case.tap.disconnect();
            let duration = (CALL_TIMEOUT + Duration::from_secs(6)) * soak::amount(1, 2);
            sleep(duration).await;
            poll("a warning about the outage", EVENT_TIMEOUT, async || {
                if logs && warnings().is_empty() {
                    Polled::NotYet("none".to_owned())
                } else {
                    Polled::Ready(())
                }
            })
            .await?;
            let attempts = case.tap.count(CLAIMS);
            ensure!(
                attempts < 15 * usize::try_from(duration.as_secs())?,
                "{attempts} attempts in {duration:?}"
            );
            case.tap.clear();
            rival.release().await?;
            Ok(waiter.claim)
        };
        let (granted, claim) = during(case.call("lock", json!({ "forever": true })), outage).await?;
        case.expect_grant(&granted).await?;
        ensure!(case.wait_for_holder().await?.claim == claim, "it has given up its claim");
        ensure!(!logs || warnings().lines().count() == 1, "more than one warning for one outage");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_limit_that_passes_during_an_outage_ends_the_wait_with_the_error_of_its_last_call() -> Result<()>
{
    const LIMIT_MS: u64 = 8_000;
    for_each_holder(async |case| {
        let _rival = case.take_over().await?;
        let outage = async {
            case.wait_for_queue(1).await?;
            case.tap.on("", Action::problem(ErrorCode::NoLeader));
            case.tap.disconnect();
            Ok(())
        };
        let began = Instant::now();
        let (error, ()) =
            tokio::try_join!(case.expect_failure("lock", json!({ "wait_ms": LIMIT_MS })), outage)?;
        let took = began.elapsed();
        ensure!(error["code"] != "wait-timeout", "no node has reported the end of the wait: {error}");
        let limit = Duration::from_millis(LIMIT_MS);
        ensure!(limit <= took, "the wait ended after {took:?}");
        ensure!(!soak::is_too_slow(took, limit + CALL_TIMEOUT + Duration::from_secs(6)), "it took {took:?}");
        Ok(())
    })
    .await
}
