//! The rules for the minimum and the maximum hold, and for a downgrade.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::claims::ClaimMode;
use holdfast_api::holds::LockStatus;
use jiff::Timestamp;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::{Action, CLAIMS, LONG_MS, WITH_BLOCKS, for_each, for_each_client, for_each_holder};

const HOUR_MS: u64 = 3_600_000;
const HOLDS: &str = "POST /claims/ /hold";
const CLAIMS_WITH_HOLD: &str = "PUT min_hold_ms";

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c9_a_minimum_hold_is_part_of_the_claim() -> Result<()> {
    for_each_holder(async |case| {
        let claim = json!({ "min_hold_ms": LONG_MS });
        case.call("lock", claim.clone()).await?;
        ensure!(case.tap.count(CLAIMS_WITH_HOLD) > 0 && case.tap.count(HOLDS) == 0);
        case.call("release", json!({})).await?;
        case.expect_error("lock", claim.clone(), "lock-held").await?;
        case.revoke().await?;

        case.tap.on(CLAIMS_WITH_HOLD, Action::problem(ErrorCode::InvalidField));
        case.expect_failure("lock", claim).await?;
        case.wait_for_no_holder().await.context("after its minimum hold was rejected")
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c9_a_minimum_hold_can_last_for_days_and_outlasts_a_cancelled_call() -> Result<()> {
    for_each_holder(async |case| {
        for hours in [23, 30 * 24] {
            case.call("lock", json!({ "min_hold_ms": hours * HOUR_MS })).await?;
            case.call("release", json!({})).await?;
            let hold = case.status().await?.hold.context("the lock has no hold")?;
            ensure!(hold.remaining_ms.div_ceil(HOUR_MS) == hours, "not {hours} h: {hold:?}");
            case.revoke().await?;
        }

        case.tap.on(CLAIMS, Action::HoldResponse);
        let is_granted = |status: &LockStatus| !status.lock.holders.is_empty() || status.hold.is_some();
        case.cancel_acquire(json!({ "min_hold_ms": LONG_MS }), is_granted).await?;
        case.wait_for_no_holder().await?;
        ensure!(case.status().await?.hold.is_some(), "the hold has ended with the call");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c10_a_maximum_hold_tells_the_holder_and_then_waits_for_the_lock_delay() -> Result<()> {
    for_each_client(async |case| {
        case.session(LONG_MS, 2_000).await?;
        let began = Instant::now();
        case.call("lock", json!({ "session": "s", "max_hold_ms": 500 })).await?;
        case.call("lost", json!({})).await?;
        ensure!(case.status().await?.lock.holders.len() == 1);
        case.take_over().await?;
        ensure!(began.elapsed() >= Duration::from_millis(2_500), "{:?}", began.elapsed());
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c10_a_release_after_the_maximum_hold_ends_the_claim_at_once() -> Result<()> {
    for_each_holder(async |case| {
        // `lock run` has ended its command, which then cannot release.
        case.session(LONG_MS, if case.is_lock_run() { 0 } else { LONG_MS }).await?;
        case.call("lock", json!({ "session": "s", "max_hold_ms": 4_000 })).await?;
        case.call("lost", json!({})).await?;
        case.expect_holding(0).await?;
        if !case.is_lock_run() {
            case.send("release", json!({})).await?;
        }
        case.wait_for_no_holder().await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c10_a_block_sees_its_maximum_hold_after_a_pause_and_has_time_to_end() -> Result<()> {
    const MAX_HOLD_MS: u32 = 2_000;
    for_each(&WITH_BLOCKS, async |case| {
        let work =
            json!({ "worker": "w", "rounds": 1, "work_ms": LONG_MS, "max_hold_ms": MAX_HOLD_MS, "cleanup_ms": 1_500 });
        case.call("work", work).await?;
        let limit_us = case.driver.event("w", "step").await?.at_us + i64::from(MAX_HOLD_MS) * 1_000;
        case.driver.signal(Signal::STOP)?;
        sleep(Duration::from_millis(MAX_HOLD_MS.into())).await;
        case.driver.signal(Signal::CONT)?;
        case.take_over().await?;
        let taken_at = Timestamp::now().as_microsecond();
        ensure!(case.driver.event("w", "lost").await?.reason == "deadline");
        ensure!(case.driver.event("w", "end").await?.at_us < taken_at, "the claim ended before the block");
        let late = case.driver.events().into_iter().find(|it| it.event == "step" && it.at_us > limit_us);
        ensure!(late.is_none(), "a step after the maximum hold: {late:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c11_a_downgrade_keeps_the_lock_and_admits_only_readers() -> Result<()> {
    for_each_client(async |case| {
        let granted = case.call("lock", json!({ "ttl_ms": 2_000 })).await?;
        case.tap.on_next(1, "/downgrade", Action::LoseResponse);
        case.call("downgrade", json!({})).await?;
        case.rival().shared().acquire().await?.release().await?;
        // The lock is renewed during this wait.
        let writer = case.rival().wait(Duration::from_secs(2)).acquire().await;
        ensure!(writer.is_err_and(|error| error.code() == Some(ErrorCode::WaitTimeout)));
        let holder = case.status().await?.lock.holders.remove(0);
        ensure!(holder.mode == ClaimMode::Shared && granted["token"] == holder.fencing_token);
        case.expect_holding(1).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c11_a_downgrade_that_finds_its_claim_ended_is_a_loss() -> Result<()> {
    for_each_client(async |case| {
        case.call("lock", json!({})).await?;
        case.revoke().await?;
        case.expect_error("downgrade", json!({}), "claim-ended").await?;
        case.expect_holding(0).await
    })
    .await
}
