//! The rules for holding a lock, and for its end.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::claims::ClaimMode;
use holdfast_api::locks::ForceReleaseRequest;
use jiff::Timestamp;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::{ContractCase, LONG_MS, for_each_client};

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c5_a_paused_worker_takes_no_step_after_its_lease() -> Result<()> {
    for_each_client(1, async |case| {
        case.call("work", json!({ "worker": "w", "rounds": 1, "ttl_ms": 2_000, "work_ms": LONG_MS })).await?;
        case.driver.event("w", "step").await?;
        case.driver.signal(Signal::STOP)?;
        case.take_over().await?;
        let taken_at = Timestamp::now().as_microsecond();
        case.driver.signal(Signal::CONT)?;
        ensure!(case.driver.event("w", "lost").await?.reason == "deadline");
        ensure!(case.driver.events().iter().all(|event| event.event != "step" || event.at_us < taken_at));
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c6_sessions_are_renewed_together_unless_a_node_rejects_that() -> Result<()> {
    const LOCKS: usize = 40;
    const TTL: Duration = Duration::from_secs(4);
    for_each_client(1, async |case| {
        for number in 0..LOCKS {
            let lock = format!("{}/{number}", case.driver.name);
            case.call("lock", json!({ "lock": lock, "ttl_ms": TTL.as_millis() })).await?;
        }
        let before = case.requests("");
        case.taps[0].freeze();
        sleep(TTL).await;
        let sent = case.requests("") - before;
        ensure!(sent < LOCKS / 2, "{sent} requests in one TTL");
        case.taps[1].reject(Some(("/v1/keepalives", ErrorCode::Overloaded)));
        sleep(TTL).await;
        ensure!(case.driver.holding().await? == LOCKS);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_lock_is_lost_with_its_claim_or_its_session() -> Result<()> {
    for_each_client(1, async |case| {
        let session = case.session(3_000, 0).await?;
        let other = format!("https://{}/../", case.driver.name);
        case.call("lock", json!({ "session": "s" })).await?;
        case.call("lock", json!({ "session": "s", "lock": other })).await?;
        let fencing_token = case.status().await?.lock.last_token;
        let force = ForceReleaseRequest { fencing_token, reason: "test".to_owned() };
        case.admin.force_release("default", case.driver.name, &force).await?;
        ensure!(case.call("lost", json!({})).await?["reason"] == "revoked");
        ensure!(case.driver.holding().await? == 1);
        case.admin.delete_session(&session).await?;
        ensure!(case.call("lost", json!({ "lock": other })).await?["reason"] == "revoked");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c8_a_release_is_repeated_and_skips_the_lock_delay() -> Result<()> {
    for_each_client(1, async |case| {
        case.session(3_000, LONG_MS).await?;
        case.call("lock", json!({ "session": "s" })).await?;
        case.taps.iter().for_each(|tap| tap.reject(Some(("DELETE", ErrorCode::Unauthenticated))));
        case.driver.expect_error(case.command("release", json!({})), "unauthenticated").await?;
        ensure!(case.driver.holding().await? == 0);
        case.taps.iter().for_each(|tap| tap.reject(None));
        case.take_over().await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c9_a_minimum_hold_is_part_of_the_claim_unless_the_cluster_is_too_old() -> Result<()> {
    for_each_client(1, async |case| {
        for (holds, code) in
            [None, Some(ErrorCode::InvalidField), Some(ErrorCode::NotCaughtUp)].into_iter().enumerate()
        {
            case.taps.iter().for_each(|tap| tap.reject(code.map(|code| ("PUT min_hold_ms", code))));
            case.call("lock", json!({ "min_hold_ms": LONG_MS })).await?;
            ensure!(case.requests("/hold ") == holds);
            case.call("release", json!({})).await?;
            case.driver.expect_error(case.command("lock", json!({})), "lock-held").await?;
            let fencing_token = case.status().await?.lock.last_token;
            let force = ForceReleaseRequest { fencing_token, reason: "test".to_owned() };
            case.admin.force_release("default", case.driver.name, &force).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c10_a_maximum_hold_tells_the_holder_and_then_waits_for_the_lock_delay() -> Result<()> {
    for_each_client(1, async |case| {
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
async fn c11_a_downgrade_keeps_the_lock_and_admits_only_readers() -> Result<()> {
    for_each_client(1, async |case| {
        let granted = case.call("lock", json!({ "ttl_ms": 2_000 })).await?;
        case.call("downgrade", json!({})).await?;
        case.rival().shared().acquire().await?.release().await?;
        // The lock is renewed during this wait.
        let writer = case.rival().wait(Duration::from_secs(2)).acquire().await;
        ensure!(writer.is_err_and(|error| error.code() == Some(ErrorCode::WaitTimeout)));
        let holder = case.status().await?.lock.holders.remove(0);
        ensure!(holder.mode == ClaimMode::Shared && granted["token"] == holder.fencing_token);
        ensure!(case.driver.holding().await? == 1);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c11_a_downgrade_that_finds_its_claim_ended_is_a_loss() -> Result<()> {
    for_each_client(1, async |case| {
        case.call("lock", json!({})).await?;
        let fencing_token = case.status().await?.lock.last_token;
        let force = ForceReleaseRequest { fencing_token, reason: "test".to_owned() };
        case.admin.force_release("default", case.driver.name, &force).await?;
        case.driver.expect_error(case.command("downgrade", json!({})), "claim-ended").await?;
        ensure!(case.driver.holding().await? == 0);
        Ok(())
    })
    .await
}

/// Closes a client or a session under a worker, which must have ended before the next holder begins.
async fn close_under_worker(case: &ContractCase, op: &str) -> Result<()> {
    // Rust has no blocks, so only the lock delay protects its work.
    case.session(LONG_MS, if case.driver.name == "rust" { 1_500 } else { 0 }).await?;
    let work = json!({ "worker": op, "session": "s", "rounds": 1, "work_ms": LONG_MS, "cleanup_ms": 500 });
    case.call("work", work).await?;
    case.driver.event(op, "step").await?;
    let next = async { anyhow::Ok((case.take_over().await?, Timestamp::now().as_microsecond())) };
    let (_, (rival, taken_at)) = tokio::try_join!(case.call(op, json!({ "session": "s" })), next)?;
    ensure!(case.driver.event(op, "end").await?.at_us < taken_at, "{op}: two holders");
    Ok(rival.release().await?)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c12_closing_lets_the_work_end_first() -> Result<()> {
    for_each_client(1, async |case| {
        close_under_worker(case, "end_session").await?;
        close_under_worker(case, "close").await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c12_closing_counts_as_a_loss_or_leaves_the_session_to_expire() -> Result<()> {
    for (keep_sessions, is_rejected) in [(false, false), (false, true), (true, false)] {
        for_each_client(1, async |case| {
            case.session(LONG_MS, LONG_MS).await?;
            case.call("lock", json!({ "session": "s" })).await?;
            case.taps
                .iter()
                .for_each(|tap| tap.reject(is_rejected.then_some(("lost=", ErrorCode::NotCaughtUp))));
            case.call("close", json!({ "keep_sessions": keep_sessions })).await?;
            let lock = case.status().await?.lock;
            let is_kept = keep_sessions || is_rejected;
            ensure!(
                lock.holders.len() == usize::from(is_kept) && lock.delay_remaining_ms.is_none() == is_kept,
                "{lock:?}"
            );
            ensure!(case.driver.holding().await? == 0);
            Ok(())
        })
        .await?;
    }
    Ok(())
}
