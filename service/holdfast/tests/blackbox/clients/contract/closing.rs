//! The rules for closing a session or a client.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use jiff::Timestamp;
use serde_json::json;

use super::case::during;
use super::{Action, ContractCase, LONG_MS, WITH_BLOCKS, for_each, for_each_client, paths};

/// Closes a client or a session under a worker, which must have ended before the next holder begins.
async fn close_under_worker(case: &ContractCase, op: &str) -> Result<()> {
    // Rust has no blocks, so only the lock delay protects its work.
    case.session(LONG_MS, if case.name == "rust" { 1_500 } else { 0 }).await?;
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
    for_each_client(async |case| {
        close_under_worker(case, "end_session").await?;
        close_under_worker(case, "close").await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c12_closing_counts_as_a_loss_or_leaves_the_session_to_expire() -> Result<()> {
    for (keep_sessions, is_rejected) in [(false, false), (false, true), (true, false)] {
        for_each_client(async |case| {
            case.session(LONG_MS, LONG_MS).await?;
            case.call("lock", json!({ "session": "s" })).await?;
            let close = json!({ "keep_sessions": keep_sessions });
            if is_rejected {
                case.tap.on("lost=", Action::problem(ErrorCode::Forbidden));
                // A client may report the rejection, or only log it.
                case.send("close", close).await?;
            } else {
                case.call("close", close).await?;
            }
            let lock = case.status().await?.lock;
            let is_kept = keep_sessions || is_rejected;
            ensure!(
                lock.holders.len() == usize::from(is_kept) && lock.delay_remaining_ms.is_none() == is_kept,
                "{lock:?}"
            );
            case.expect_holding(0).await
        })
        .await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c12_closing_ends_waits_and_locks_and_admits_no_acquire() -> Result<()> {
    for keep_sessions in [false, true] {
        for_each(&WITH_BLOCKS, async |case| {
            let _rival = case.take_over().await?;
            let own = json!({ "lock": case.below("own") });
            case.call("lock", own.clone()).await?;
            case.call("work", json!({ "worker": "w", "rounds": 1, "forever": true })).await?;
            case.wait_for_queue(1).await?;
            case.call("close", json!({ "keep_sessions": keep_sessions })).await?;

            case.driver.event("w", "error").await?;
            let lost = case.call("lost", own).await?;
            ensure!(lost["reason"] == "closed", "{lost}");
            case.expect_failure("lock", json!({ "lock": case.below("new") })).await?;
            let queued = case.status().await?.lock.queue.len();
            ensure!(
                queued == usize::from(keep_sessions),
                "{queued} waiters with keep_sessions={keep_sessions}"
            );
            // The ids of the sessions that claims have created start like this.
            ensure!(case.tap.count("DELETE /v1/sessions/c-") == 0, "it has deleted a session by its number");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c12_the_session_of_a_block_that_does_not_end_is_left_to_expire() -> Result<()> {
    for_each(&WITH_BLOCKS, async |case| {
        case.session(9_000, 0).await?;
        let work =
            json!({ "worker": "w", "session": "s", "rounds": 1, "work_ms": LONG_MS, "cleanup_ms": LONG_MS });
        case.call("work", work).await?;
        case.driver.event("w", "step").await?;
        let began = Instant::now();
        during(case.call("close", json!({})), case.driver.event("w", "lost")).await?;
        ensure!(began.elapsed() > Duration::from_millis(4_900), "the block had only {:?}", began.elapsed());
        case.take_over().await?;
        ensure!(case.tap.count("DELETE") == 0, "it has released a lock whose block still runs");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c12_closing_deletes_at_most_8_sessions_at_once_and_gives_up_without_a_response() -> Result<()> {
    for_each(&WITH_BLOCKS, async |case| {
        for number in 0..20 {
            case.call("lock", json!({ "lock": case.below(number) })).await?;
        }
        case.tap.on("DELETE", Action::Freeze);
        let began = Instant::now();
        during(case.send("close", json!({})), case.tap.wait_request("DELETE")).await?;
        let mut deletes = case.tap.requests("DELETE");
        // No call has ended by then.
        deletes.retain(|it| it.arrived_at < began + Duration::from_millis(4_500));
        ensure!(paths(&deletes).len() <= 8, "{} deletions at once", paths(&deletes).len());
        Ok(())
    })
    .await
}
