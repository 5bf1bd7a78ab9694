//! The rules for the local lease, its renewal, and the loss of a lock.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_tests::harness::soak;
use jiff::Timestamp;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{
    Action, CLAIMS, ContractCase, KEEPALIVES, LONG_MS, TTL_MS, TappedRequest, WITH_BLOCKS, at, for_each,
    for_each_client, for_each_holder, paths,
};

const SHARED_KEEPALIVES: &str = "POST /v1/keepalives";
const OWN_KEEPALIVES: &str = "POST /v1/sessions/ /keepalive";

/// Acquires locks that each have a session.
async fn lock_many(case: &ContractCase, count: usize, ttl_ms: u64) -> Result<()> {
    for number in 0..count {
        case.call("lock", json!({ "lock": case.below(number), "ttl_ms": ttl_ms })).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c5_a_paused_worker_takes_no_step_after_its_lease() -> Result<()> {
    for_each_client(async |case| {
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
async fn c5_a_paused_holder_has_lost_its_lock_at_its_first_check() -> Result<()> {
    for_each_holder(async |case| {
        case.call("lock", json!({ "ttl_ms": 3_000 })).await?;
        case.driver.signal(Signal::STOP)?;
        let _rival = case.take_over().await?;
        // Only the clock can show the loss.
        case.tap.on("", Action::Freeze);
        // The check is sent before the process runs again.
        tokio::try_join!(biased; case.expect_holding(0), async { case.driver.signal(Signal::CONT) })?;
        case.tap.clear();
        case.expect_loss("deadline").await
    })
    .await
}

/// Lets the response to one request arrive late, and those to all later ones never.
async fn delay_last_response(case: &ContractCase, words: &str) -> Result<()> {
    case.tap.reset();
    case.tap.on_next(1, words, Action::HoldResponse);
    case.tap.on(words, Action::Freeze);
    case.tap.wait_for("a response of the node", 1, words, |it| it.status.is_some()).await?;
    sleep(Duration::from_millis(1_500)).await;
    case.tap.clear();
    case.tap.on(words, Action::Freeze);
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c5_a_lease_counts_from_when_its_request_was_sent() -> Result<()> {
    for_each_holder(async |case| {
        for words in [CLAIMS, KEEPALIVES] {
            let acquire = case.call("lock", json!({ "ttl_ms": TTL_MS }));
            if words == CLAIMS {
                tokio::try_join!(biased; delay_last_response(case, words), acquire)?;
                case.tap.on(KEEPALIVES, Action::Freeze);
            } else {
                acquire.await?;
                delay_last_response(case, words).await?;
            }
            let rival = case.take_over().await?;
            case.expect_holding(0)
                .await
                .with_context(|| format!("two holders after a late response to {words}"))?;
            case.tap.clear();
            case.expect_loss("deadline").await?;
            rival.release().await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c5_a_lease_that_has_ended_never_starts_again() -> Result<()> {
    for_each_client(async |case| {
        case.call("lock", json!({ "ttl_ms": 3_000 })).await?;
        // The node goes on renewing the session.
        case.tap.on(KEEPALIVES, Action::HoldResponse);
        case.expect_loss("deadline").await?;
        case.tap.clear();
        case.take_over().await?;
        case.expect_holding(0).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c6_sessions_are_renewed_together_unless_a_node_rejects_that() -> Result<()> {
    const LOCKS: usize = 40;

    for_each_client(async |case| {
        lock_many(case, LOCKS, TTL_MS).await?;
        case.tap.reset();
        case.tap.on(at(0, ""), Action::Freeze);
        sleep(Duration::from_millis(TTL_MS)).await;
        let sent = case.tap.count("");
        ensure!(sent < LOCKS / 2, "{sent} requests in one TTL");
        case.tap.on(SHARED_KEEPALIVES, Action::problem(ErrorCode::Overloaded));
        sleep(Duration::from_millis(TTL_MS)).await;
        case.expect_holding(LOCKS).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c6_a_renewal_is_due_every_fifth_of_the_ttl_and_outlasts_a_401_and_a_long_retry_after() -> Result<()>
{
    for_each_holder(async |case| {
        case.call("lock", json!({ "ttl_ms": TTL_MS })).await?;
        let first = case.tap.wait_success(KEEPALIVES).await?;
        case.tap.reset();
        case.tap.on_next(4, KEEPALIVES, Action::problem(ErrorCode::Unauthenticated));
        case.tap.on_next(4, KEEPALIVES, Action::retry_after(30));
        let interval = case.tap.wait_request(KEEPALIVES).await?.arrived_at - first.arrived_at;
        ensure!(
            !soak::is_too_slow(interval, Duration::from_millis(TTL_MS * 3 / 10)),
            "an interval of {interval:?}"
        );
        case.tap.wait_success(KEEPALIVES).await?;
        case.expect_holding(1).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c6_only_a_response_without_the_session_leads_to_its_own_keepalive() -> Result<()> {
    const LOCKS: usize = 12;
    const TTL_MS: u64 = 12_000;
    for_each_client(async |case| {
        lock_many(case, LOCKS, TTL_MS).await?;
        case.tap.reset();
        case.tap.on_next(2, SHARED_KEEPALIVES, Action::problem(ErrorCode::Unauthenticated));
        case.tap.wait_success(SHARED_KEEPALIVES).await?;
        let own = case.tap.count(OWN_KEEPALIVES);
        ensure!(own <= 1, "a 401 has led to {own} keepalives of single sessions");

        case.tap.on(SHARED_KEEPALIVES, Action::EditBody(|body| body["renewed"] = json!({})));
        case.tap.on(OWN_KEEPALIVES, Action::Freeze);
        let frozen =
            case.tap.wait_for("keepalives of single sessions", own + 1, OWN_KEEPALIVES, |_| true).await?;
        sleep(Duration::from_secs(1)).await;
        let running = paths(&case.tap.requests(OWN_KEEPALIVES)[own..]).len();
        ensure!(running <= 8, "{running} keepalives of single sessions run at once");

        // One of them stays slow.
        let slow = frozen[own].path();
        case.tap.clear();
        case.tap.on(slow, Action::Freeze);
        case.tap.on(SHARED_KEEPALIVES, Action::EditBody(|body| body["renewed"] = json!({})));
        sleep(Duration::from_millis(TTL_MS * 2 / 3)).await;
        let held = case.driver.holding().await?;
        ensure!(held >= LOCKS - 1, "one slow renewal has cost {} locks", LOCKS - held);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "the long form of the other scenarios of C6: make soak"]
async fn c6_a_keepalive_names_at_most_256_sessions() -> Result<()> {
    const LOCKS: usize = 300;
    let sessions = |request: &TappedRequest| request.body()["sessions"].as_array().map_or(0, Vec::len);
    for_each_client(async |case| {
        lock_many(case, LOCKS, 30_000).await?;
        case.tap.reset();
        case.tap
            .wait_for("a renewal of all sessions", 2, SHARED_KEEPALIVES, TappedRequest::has_succeeded)
            .await?;
        let most = case.tap.requests(SHARED_KEEPALIVES).iter().map(sessions).max().unwrap_or(0);
        ensure!(most <= 256, "a keepalive names {most} sessions");
        case.expect_holding(LOCKS).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_lock_is_lost_with_its_claim_or_its_session() -> Result<()> {
    for_each_client(async |case| {
        let session = case.session(3_000, 0).await?;
        let other = format!("https://{}/../", case.name);
        case.call("lock", json!({ "session": "s" })).await?;
        case.call("lock", json!({ "session": "s", "lock": other })).await?;
        case.revoke().await?;
        case.expect_loss("revoked").await?;
        case.expect_holding(1).await?;
        case.admin.delete_session(&session).await?;
        ensure!(case.call("lost", json!({ "lock": other })).await?["reason"] == "revoked");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_forced_handle_is_released_once_its_loss_is_signalled() -> Result<()> {
    /// The next keepalive comes long before the lock would open by itself.
    const TTL_MS: u64 = 30_000;
    for_each_client(async |case| {
        case.session(TTL_MS, 0).await?;
        for (fields, ends_session) in [
            (json!({ "ttl_ms": TTL_MS }), false),
            (json!({ "ttl_ms": TTL_MS, "also": [case.below("second")] }), false),
            (json!({ "session": "s" }), false),
            (json!({ "session": "s" }), true),
        ] {
            let what = format!("with {fields}, and the end of the session: {ends_session}");
            case.call("lock", fields).await?;
            if ends_session {
                case.force_end(&case.wait_for_holder().await?.session).await?;
            } else {
                case.revoke().await?;
            }
            let rival = case.take_over().await.context(what.clone())?;
            case.expect_holding(0).await.context(what)?;
            rival.release().await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_forced_block_is_released_when_it_has_ended() -> Result<()> {
    const TTL_MS: u64 = 30_000;
    for_each(&WITH_BLOCKS, async |case| {
        case.session(TTL_MS, 0).await?;
        for (worker, mut work, ends_session) in [
            ("own", json!({ "ttl_ms": TTL_MS }), false),
            ("own-ended", json!({ "ttl_ms": TTL_MS }), true),
            ("shared", json!({ "session": "s" }), false),
            ("shared-ended", json!({ "session": "s" }), true),
        ] {
            work["worker"] = worker.into();
            work["rounds"] = 1.into();
            work["work_ms"] = LONG_MS.into();
            work["cleanup_ms"] = 1_500.into();
            case.call("work", work).await?;
            case.driver.event(worker, "step").await?;
            if ends_session {
                case.force_end(&case.wait_for_holder().await?.session).await?;
            } else {
                case.revoke().await?;
            }
            let rival = case.take_over().await.context(worker)?;
            let taken_at = Timestamp::now().as_microsecond();
            ensure!(
                case.driver.event(worker, "end").await?.at_us < taken_at,
                "{worker}: the block still ran"
            );
            rival.release().await?;
        }
        Ok(())
    })
    .await
}

/// Gives the claims in the response to a keepalive another token.
fn change_tokens(json: &mut Value) {
    if let Some(token) = json.get_mut("fencing_token") {
        *token = json!(token.as_u64().unwrap_or(0) + 1);
    } else if let Some(fields) = json.as_object_mut() {
        fields.values_mut().for_each(change_tokens);
    } else if let Some(items) = json.as_array_mut() {
        items.iter_mut().for_each(change_tokens);
    }
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_lock_is_lost_unless_a_keepalive_lists_it_with_its_token() -> Result<()> {
    for_each_holder(async |case| {
        let acquire = async |mut fields: Value| {
            case.tap.reset();
            fields["ttl_ms"] = json!(TTL_MS);
            fields["wait_ms"] = json!(LONG_MS);
            case.call("lock", fields).await
        };
        acquire(json!({})).await?;
        case.revoke().await?;
        case.expect_loss("revoked").await.context("after a forced release")?;

        acquire(json!({})).await?;
        case.admin.delete_session(&case.wait_for_holder().await?.session).await?;
        case.expect_loss("revoked").await.context("after the end of its session")?;

        if !case.is_lock_run() {
            acquire(json!({ "also": [case.below("second")] })).await?;
            case.revoke().await?;
            case.expect_loss("revoked").await.context("after a forced release of one lock of a set")?;
        }

        acquire(json!({})).await?;
        case.tap.on(KEEPALIVES, Action::EditBody(change_tokens));
        case.expect_loss("revoked").await.context("after a keepalive with another token")
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_keepalive_from_before_the_grant_is_no_loss() -> Result<()> {
    for_each_client(async |case| {
        case.session(9_000, 0).await?;
        case.tap.on_next(1, KEEPALIVES, Action::HoldResponse);
        case.tap.on(KEEPALIVES, Action::Freeze);
        case.tap.wait_for("a keepalive", 1, KEEPALIVES, |it| it.status.is_some()).await?;
        let mut acquire = Box::pin(case.call("lock", json!({ "session": "s" })));
        // A client that confirms every grant needs the keepalives for that.
        let early = timeout(Duration::from_secs(2), &mut acquire).await;
        case.tap.clear();
        match early {
            Ok(granted) => granted?,
            Err(_) => acquire.await?,
        };
        case.tap.wait_success(KEEPALIVES).await?;
        case.tap.reset();
        case.tap.wait_success(KEEPALIVES).await?;
        case.expect_holding(1).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c7_a_loss_ends_the_work_for_good() -> Result<()> {
    for_each_client(async |case| {
        let work =
            json!({ "worker": "w", "rounds": 3, "ttl_ms": TTL_MS, "work_ms": LONG_MS, "forever": true });
        case.call("work", work).await?;
        case.driver.event("w", "step").await?;
        case.revoke().await?;
        let lost = case.driver.event("w", "lost").await?;
        ensure!(lost.reason == "revoked", "{lost:?}");
        case.driver.event("w", "done").await?;
        let tokens: BTreeSet<_> =
            case.driver.events().iter().map(|it| it.token).filter(|it| *it != 0).collect();
        ensure!(tokens.len() == 1 && paths(&case.tap.requests(CLAIMS)).len() == 1, "it has acquired again");
        Ok(())
    })
    .await
}
