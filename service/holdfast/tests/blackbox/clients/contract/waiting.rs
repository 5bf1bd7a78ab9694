//! The rules of C4 for the calls of a wait, and for what ends it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::case::during;
use super::{
    Action, CLAIMS, ContractCase, LONG_MS, TTL_MS, TappedRequest, at, for_each_client, for_each_holder, paths,
};
use crate::clients::journal::check_no_overlap;

/// Waits for this many requests that ask to wait, and returns all of them.
async fn waiting_requests(case: &ContractCase, count: usize) -> Result<Vec<TappedRequest>> {
    case.tap.wait_for("requests that wait", count, CLAIMS, |it| it.wait_ms() > 0).await
}

/// Waits until the only waiter has another claim than this one.
async fn wait_for_new_claim(case: &ContractCase, old: &str) -> Result<()> {
    let what = "the client to queue again with a new id";
    case.wait_status(what, |it| it.lock.queue.iter().any(|waiter| waiter.claim != old).then_some(())).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_keeps_its_place_in_short_calls() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        let outlast_ttl = async {
            let waiter = case.wait_for_queue(1).await?.remove(0);
            case.queue_rival().await?;
            let first = waiting_requests(case, 1).await?.remove(0);
            ensure!(first.wait_ms() <= TTL_MS / 3, "it waits for more than a third of the TTL: {first:?}");
            sleep(Duration::from_millis(TTL_MS + 500)).await;
            let queue = case.status().await?.lock.queue;
            ensure!(queue.len() == 2 && queue[0].claim == waiter.claim, "it has lost its place: {queue:?}");
            Ok(rival.release().await?)
        };
        let acquire = case.call("lock", json!({ "ttl_ms": TTL_MS, "forever": true }));
        let (granted, ()) = during(acquire, outlast_ttl).await?;
        case.expect_grant(&granted).await?;

        let calls = waiting_requests(case, 2).await?;
        ensure!(paths(&calls).len() == 1, "the calls have the ids {:?}", paths(&calls));
        ensure!(calls.len() <= 10, "{} calls, where four are enough", calls.len());
        for call in calls {
            ensure!(call.wait_ms() <= TTL_MS / 3 && call.body()["keep_waiting"] == true, "{call:?}");
        }
        // `lock run` shows its position.
        ensure!(
            case.is_lock_run() || case.tap.count("GET /claims/") == 0,
            "it reads its claim while it waits"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_ends_at_its_limit_with_a_call_that_does_not_keep_waiting() -> Result<()> {
    const LIMIT_MS: u64 = 8_000;
    for_each_holder(async |case| {
        let _rival = case.take_over().await?;
        let began = Instant::now();
        case.expect_error("lock", json!({ "wait_ms": LIMIT_MS }), "wait-timeout").await?;
        ensure!(
            began.elapsed() >= Duration::from_millis(LIMIT_MS - 10),
            "it ended after {:?}",
            began.elapsed()
        );
        let calls = case.tap.requests(CLAIMS);
        let first = calls.first().context("there is one")?;
        let last = calls.last().context("there is one")?;
        ensure!(
            first.wait_ms() <= 1_000 && first.body()["keep_waiting"] == true,
            "the first call is {first:?}"
        );
        ensure!(last.wait_ms() < 5_000 && last.body()["keep_waiting"] != true, "the last call is {last:?}");
        case.wait_for_queue(0).await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_timeout_whose_response_is_lost_stays_one() -> Result<()> {
    for_each_client(async |case| {
        let _rival = case.take_over().await?;
        case.tap.on_next(1, CLAIMS, Action::LoseResponse);
        case.expect_error("lock", json!({ "wait_ms": 1_000 }), "wait-timeout").await?;
        let attempts = case.tap.requests(CLAIMS);
        ensure!(paths(&attempts).len() == 1, "it has queued again after its limit");
        ensure!(attempts.len() > 1 && attempts.iter().all(|it| it.wait_ms() >= 1), "{attempts:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_leaves_its_queue_when_cancelled_and_outlasts_its_node() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        case.cancel_acquire(json!({ "wait_ms": LONG_MS }), |status| !status.lock.queue.is_empty()).await?;
        case.wait_for_queue(0).await?;

        case.tap.reset();
        let grant_unseen = async {
            case.wait_for_queue(1).await?;
            let long =
                case.tap.wait_for("a long call", 1, CLAIMS, |it| it.wait_ms() > 1_000).await?.remove(0);
            case.tap.on(at(long.endpoint, ""), Action::Freeze);
            rival.release().await?;
            Ok((long.arrived_at, case.tap.wait_request(at(1 - long.endpoint, CLAIMS)).await?))
        };
        let (granted, (began, hedge)) =
            during(case.call("lock", json!({ "wait_ms": LONG_MS })), grant_unseen).await?;
        case.expect_grant(&granted).await?;
        // The response is overdue after 6 s, and the attempt times out after 10 s.
        let hedged_after = hedge.arrived_at - began;
        let expected = Duration::from_secs(5)..Duration::from_secs(10);
        ensure!(expected.contains(&hedged_after), "the further attempt came after {hedged_after:?}");
        ensure!(hedge.wait_ms() == 1, "the further attempt does not have the rest of the wait: {hedge:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_outlasts_a_retryable_429() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        for code in [ErrorCode::Overloaded, ErrorCode::QueueFull] {
            case.tap.on_next(3, CLAIMS, Action::problem(code));
        }
        let release = async {
            case.wait_for_queue(1).await?;
            // A request that creates the session may only queue, and be followed by one that waits.
            waiting_requests(case, 1).await?;
            Ok(rival.release().await?)
        };
        let (granted, ()) = during(case.call("lock", json!({ "forever": true })), release).await?;
        let calls = waiting_requests(case, 1).await?;
        ensure!(paths(&calls).len() == 1, "the calls have the ids {:?}", paths(&calls));
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_queues_again_after_an_administrator_has_ended_its_claim_or_session() -> Result<()> {
    for_each_holder(async |case| {
        let mut waits = vec![json!({ "ttl_ms": TTL_MS, "forever": true })];
        if !case.is_lock_run() {
            waits.push(json!({ "ttl_ms": TTL_MS, "wait_ms": LONG_MS, "also": [case.below("second")] }));
        }
        for wait in waits {
            let rival = case.take_over().await?;
            let claims = if wait["also"].is_null() {
                format!("locks/{}/claims", case.name)
            } else {
                "lock-sets".to_owned()
            };
            let end_both = async {
                let waiter = case.wait_for_queue(1).await?.remove(0);
                case.api(Method::DELETE, &format!("{claims}/{}", waiter.claim), json!(null)).await?;
                wait_for_new_claim(case, &waiter.claim).await.context("after the end of its claim")?;
                let waiter = case.wait_for_queue(1).await?.remove(0);
                case.admin.delete_session(&waiter.session).await?;
                wait_for_new_claim(case, &waiter.claim).await.context("after the end of its session")?;
                Ok(rival.release().await?)
            };
            during(case.call("lock", wait), end_both).await?;
            case.wait_for_holder().await?;
            case.expect_holding(1).await?;
            case.call("release", json!({})).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_queues_again_after_a_grant_that_it_has_not_seen() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        let revoke_unseen = async {
            case.wait_for_queue(1).await?;
            case.tap.on(CLAIMS, Action::Close);
            case.tap.disconnect();
            rival.release().await?;
            case.revoke().await?;
            case.tap.clear();
            Ok(())
        };
        let (granted, ()) = during(case.call("lock", json!({ "forever": true })), revoke_unseen).await?;
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_wait_queues_again_after_a_pause_beyond_its_ttl() -> Result<()> {
    for_each_holder(async |case| {
        let rival = case.take_over().await?;
        let pause = async {
            let waiter = case.wait_for_queue(1).await?.remove(0);
            case.driver.signal(Signal::STOP)?;
            case.wait_for_queue(0).await?;
            case.driver.signal(Signal::CONT)?;
            wait_for_new_claim(case, &waiter.claim).await?;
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
async fn c4_a_wait_ends_when_a_node_rejects_it_or_the_programs_session_ends() -> Result<()> {
    for_each_holder(async |case| {
        let _rival = case.take_over().await?;
        let forbid = async {
            case.wait_for_queue(1).await?;
            case.tap.on(CLAIMS, Action::problem(ErrorCode::Forbidden));
            case.tap.disconnect();
            Ok(())
        };
        during(case.expect_error("lock", json!({ "forever": true }), "forbidden"), forbid).await?;
        case.wait_for_queue(0).await.context("the claim of the failed call was not deleted")?;
        if case.is_lock_run() {
            return Ok(());
        }

        case.tap.reset();
        let session = case.session(LONG_MS, 0).await?;
        let end_session = async {
            case.wait_for_queue(1).await?;
            Ok(case.admin.delete_session(&session).await?)
        };
        let wait = case.expect_failure("lock", json!({ "session": "s", "forever": true }));
        during(wait, end_session).await.context("after the end of the program's session").map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_many_waits_for_one_lock_are_all_queued_and_renewed() -> Result<()> {
    const WORKERS: usize = 40;
    const TTL_MS: u64 = 9_000;
    for_each_client(async |case| {
        let rival = case.take_over().await?;
        for worker in 0..WORKERS {
            let work =
                json!({ "worker": worker.to_string(), "rounds": 1, "ttl_ms": TTL_MS, "wait_ms": LONG_MS });
            case.call("work", work).await?;
        }
        let before = case.wait_for_queue(WORKERS).await?;
        sleep(Duration::from_millis(TTL_MS + 500)).await;
        let after = case.status().await?.lock.queue;
        let kept = before.iter().zip(&after).filter(|(before, after)| before.claim == after.claim).count();
        ensure!(kept == WORKERS, "after one TTL, {kept} of {WORKERS} waits have their places");
        rival.release().await?;
        for worker in 0..WORKERS {
            case.driver.event(&worker.to_string(), "done").await?;
        }
        let grants = check_no_overlap(&case.driver.events())?;
        ensure!(grants == WORKERS, "{grants} of {WORKERS} waits were granted");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_a_lock_set_outlasts_a_maintenance_hold_and_leaves_its_other_lock_free() -> Result<()> {
    for_each_client(async |case| {
        let other = case.below("other");
        let maintenance = json!({ "for_ms": LONG_MS, "reason": "test" });
        let hold = case.api(Method::POST, &format!("holds/{}", case.name), maintenance).await?;
        let pass_twice = async {
            let set = case.wait_for_queue(1).await?.remove(0);
            Box::pin(case.admin.lock("default", &other).acquire()).await?.release().await?;
            ensure!(case.wait_for_queue(1).await?[0].claim == set.claim, "the set has lost its place");

            // After the hold, the set gives way to a session that holds one of its locks and waits behind it for the other.
            let session = case.admin.session(Duration::from_millis(LONG_MS)).start().await?;
            let claim = json!({ "session": session.id(), "wait_ms": 1, "keep_waiting": true });
            for lock in [case.name, &other.replace('/', "%2F")] {
                case.api(Method::PUT, &format!("locks/{lock}/claims/rival"), claim.clone()).await?;
            }
            let lift = json!({ "fencing_token": hold["token"], "reason": "done" });
            case.api(Method::POST, &format!("locks/{}/force-release", case.name), lift).await?;
            wait_for_new_claim(case, &set.claim).await?;
            Ok(session.end().await?)
        };
        during(case.call("lock", json!({ "forever": true, "also": [other] })), pass_twice).await?;
        case.expect_holding(1).await
    })
    .await
}
