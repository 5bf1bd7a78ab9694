//! The rules for threads and processes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{LockGuard, Session};
use holdfast_tests::harness::{Polled, poll};
use reqwest::Method;
use serde_json::{Value, json};

use super::case::{ContractCase, during};
use super::{
    Action, CLAIMS, EVENT_TIMEOUT, LONG_MS, TTL_MS, TappedRequest, for_each, for_each_client, paths,
};
use crate::clients::journal::check_no_overlap;

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_the_users_of_a_session_take_turns() -> Result<()> {
    const WORKERS: [&str; 4] = ["a", "b", "c", "d"];
    const ROUNDS: usize = 8;
    for_each_client(async |case| {
        case.session(LONG_MS, 0).await?;
        for worker in WORKERS {
            let work = json!({ "worker": worker, "session": "s", "rounds": ROUNDS, "work_ms": 40, "wait_ms": LONG_MS });
            case.call("work", work).await?;
        }
        for worker in WORKERS {
            case.driver.event(worker, "done").await?;
        }
        let mut events = case.driver.events();
        ensure!(check_no_overlap(&events)? == WORKERS.len() * ROUNDS, "{events:?}");
        events.retain(|event| event.event == "end");
        let order: String = events.iter().map(|event| event.worker.as_str()).collect();
        for worker in WORKERS {
            // One more round may pass before a worker that has released asks again.
            let is_fair = order.split(worker).take(ROUNDS).all(|others| others.len() <= 2 * (WORKERS.len() - 1));
            ensure!(is_fair, "{order}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_an_acquire_is_not_sent_behind_a_wait_of_its_session() -> Result<()> {
    for_each_client(async |case| {
        let rival = case.take_over().await?;
        case.session(TTL_MS, 0).await?;
        case.call("work", json!({ "worker": "w", "session": "s", "rounds": 1, "wait_ms": LONG_MS })).await?;
        // The second call shows that the client knows that its claim is queued.
        case.tap.wait_success(CLAIMS).await?;
        case.tap.wait_for("the next call of the wait", 2, CLAIMS, |_| true).await?;
        case.expect_error("lock", json!({ "session": "s" }), "lock-held").await?;
        case.expect_error("lock", json!({ "session": "s", "wait_ms": 700 }), "wait-timeout").await?;
        let sent = case.tap.requests(CLAIMS);
        ensure!(paths(&sent).len() == 1, "it has sent the claims {:?}", paths(&sent));
        rival.release().await?;
        case.driver.event("w", "step").await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_a_cycle_through_the_lock_of_another_user_is_only_a_warning() -> Result<()> {
    for_each_client(async |case| {
        // The rival holds the client's lock, and waits for that of the worker.
        let of_worker = case.below("worker");
        let rivals_session = case.admin.session(Duration::from_millis(LONG_MS)).start().await?;
        let rival = Box::pin(case.rival().session(&rivals_session).acquire()).await?;
        case.session(LONG_MS, 0).await?;
        let work =
            json!({ "worker": "w", "lock": of_worker, "session": "s", "rounds": 1, "work_ms": LONG_MS });
        case.call("work", work).await?;
        case.driver.event("w", "step").await?;
        let claim = format!("locks/{}/claims/rival", of_worker.replace('/', "%2F"));
        let wait = json!({ "session": rivals_session.id(), "wait_ms": 1, "keep_waiting": true });
        case.api(Method::PUT, &claim, wait).await?;

        let end_cycle = async {
            case.wait_for_queue(1).await?;
            if case.name != "rust" {
                poll("a warning", EVENT_TIMEOUT, async || match case.driver.file("warnings") {
                    warnings if warnings.contains("unreported deadlock") => Polled::Ready(()),
                    warnings => Polled::NotYet(warnings),
                })
                .await?;
            }
            Ok(rival.release().await?)
        };
        let (granted, ()) =
            during(case.call("lock", json!({ "session": "s", "wait_ms": LONG_MS })), end_cycle).await?;
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_a_wait_does_not_keep_the_lock_of_another_user() -> Result<()> {
    for_each_client(async |case| {
        let of_worker = case.below("worker");
        let rivals_session = case.admin.session(Duration::from_millis(LONG_MS)).start().await?;
        let rival = Box::pin(case.rival().session(&rivals_session).acquire()).await?;
        case.session(LONG_MS, 0).await?;
        let work =
            json!({ "worker": "w", "lock": of_worker, "session": "s", "rounds": 1, "work_ms": LONG_MS });
        case.call("work", work).await?;
        case.driver.event("w", "step").await?;

        // The sessions then wait for each other, but the worker does not wait.
        let close_cycle = async {
            case.wait_for_queue(1).await?;
            let claim = format!("locks/{}/claims/rival", of_worker.replace('/', "%2F"));
            let wait = json!({ "session": rivals_session.id(), "wait_ms": 1, "keep_waiting": true });
            case.api(Method::PUT, &claim, wait).await?;
            Ok(rival.release().await?)
        };
        let (granted, ()) =
            during(case.call("lock", json!({ "session": "s", "wait_ms": LONG_MS })), close_cycle).await?;
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_the_first_waiter_names_the_locks_of_those_behind_it_only_for_an_instant() -> Result<()> {
    for_each_client(async |case| {
        let (_rivals_session, rival) = queue_two_workers(case).await?;
        let names_one =
            |it: &TappedRequest| it.body()["holding"].as_array().is_some_and(|ids| ids.len() == 1);
        let watch_calls = async {
            case.tap.wait_for("a probe", 1, CLAIMS, |it| names_one(it) && it.has_succeeded()).await?;
            let since_probe = || case.tap.requests(CLAIMS).into_iter().skip_while(|it| !names_one(it));
            let next = poll("the next call", EVENT_TIMEOUT, async || {
                since_probe().find(|it| !names_one(it)).map_or(Polled::NotYet(String::new()), Polled::Ready)
            })
            .await?;
            ensure!(next.body()["holding"] == json!([]), "{next:?}");
            ensure!(since_probe().filter(names_one).all(|it| it.body()["wait_ms"] == 1), "a probe waits");
            Ok(rival.release().await?)
        };
        during(case.call("nest", nest_behind_workers(case)), watch_calls).await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_a_wait_names_at_most_64_claims() -> Result<()> {
    for_each_client(async |case| {
        let _rival = case.take_over().await?;
        case.session(LONG_MS, 0).await?;
        for number in 0..70 {
            case.call("lock", json!({ "session": "s", "lock": case.below(number) })).await?;
        }
        case.tap.reset();
        case.expect_error("lock", json!({ "session": "s", "wait_ms": 500 }), "wait-timeout").await?;
        // Without the field, the wait would keep all claims of the session.
        let named = case.tap.wait_request(CLAIMS).await?.body()["holding"].as_array().map(Vec::len);
        ensure!(named.is_some_and(|count| count <= 64), "it has named {named:?} claims");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_a_wait_behind_other_users_is_refused_if_it_closes_a_cycle() -> Result<()> {
    for_each_client(async |case| {
        let (rivals_session, rival) = queue_two_workers(case).await?;
        let queued = case.wait_for_queue(1).await?;
        case.tap.on("PUT outer", Action::HoldResponse);
        let wait_first = async {
            case.tap
                .wait_for("the grant of the outer lock", 1, "PUT outer", |it| it.status.is_some())
                .await?;
            let response = wait_for_outer(case, &rivals_session).await?;
            ensure!(response["state"] == "queued", "{response}");
            case.tap.clear();
            Ok(())
        };
        during(case.expect_error("nest", nest_behind_workers(case), "would-deadlock"), wait_first).await?;
        ensure!(
            case.wait_for_queue(1).await?[0].claim == queued[0].claim,
            "the first worker has lost its place"
        );
        rival.release().await?;
        case.driver.event("a", "end").await?;
        case.driver.event("b", "end").await.map(drop)
    })
    .await
}

/// Lets two workers of the session `s` wait for the client's lock, and returns the session and the guard of its holder.
async fn queue_two_workers(case: &ContractCase) -> Result<(Session, LockGuard)> {
    let rivals_session = case.admin.session(Duration::from_millis(LONG_MS)).start().await?;
    let rival = Box::pin(case.rival().session(&rivals_session).acquire()).await?;
    case.session(LONG_MS, 0).await?;
    for worker in ["a", "b"] {
        case.call("work", json!({ "worker": worker, "session": "s", "rounds": 1, "wait_ms": LONG_MS }))
            .await?;
    }
    case.tap.wait_success(CLAIMS).await?;
    Ok((rivals_session, rival))
}

fn nest_behind_workers(case: &ContractCase) -> Value {
    json!({ "lock": case.below("outer"), "inner": case.name, "session": "s", "wait_ms": LONG_MS })
}

/// Queues a session for the outer lock of [`nest_behind_workers`], and returns the response.
async fn wait_for_outer(case: &ContractCase, session: &Session) -> Result<Value> {
    let claim = format!("locks/{}%2Fouter/claims/rival", case.name);
    let wait = json!({ "session": session.id(), "wait_ms": 1, "keep_waiting": true });
    Ok(case.request(Method::PUT, &claim, &wait).await?.json().await?)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_a_nested_acquire_does_not_queue_behind_those_that_wait_for_its_caller() -> Result<()> {
    for_each_client(async |case| {
        case.session(LONG_MS, 0).await?;
        for worker in ["a", "b"] {
            let work = json!({ "worker": worker, "session": "s", "rounds": LONG_MS, "work_ms": 100, "wait_ms": LONG_MS });
            case.call("work", work).await?;
        }
        let nest = case.expect_error("nest", json!({ "session": "s", "wait_ms": LONG_MS }), "would-deadlock");
        during(nest, case.driver.event("b", "step")).await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c14_only_a_wait_that_cannot_succeed_is_refused() -> Result<()> {
    for_each_client(async |case| {
        case.session(LONG_MS, 0).await?;
        let nest = |fields| case.command("nest", fields);
        case.driver
            .expect_error(nest(json!({ "session": "s", "wait_ms": LONG_MS })), "would-deadlock")
            .await?;
        case.driver.call(nest(json!({ "shared": true, "wait_ms": LONG_MS }))).await?;
        if case.name != "rust" {
            case.driver.expect_error(nest(json!({ "wait_ms": LONG_MS })), "would-deadlock").await?;
            case.driver.expect_error(nest(json!({ "forever": true })), "would-deadlock").await?;
        }
        // Another thread could release a handle.
        case.call("lock", json!({})).await?;
        case.driver.expect_error(case.command("lock", json!({ "wait_ms": 2_500 })), "wait-timeout").await?;
        let warnings = case.driver.file("warnings");
        ensure!(warnings.lines().count() == usize::from(case.name != "rust"), "{warnings}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c15_a_forked_child_has_only_its_own_sessions() -> Result<()> {
    // The runtimes of the other languages do not survive a fork.
    for_each(&["python", "python-async"], async |case| {
        case.session(LONG_MS, 0).await?;
        let granted = case.call("lock", json!({ "session": "s" })).await?;
        let child = case.call("fork", json!({ "session": "s" })).await?;
        ensure!(child["held"] == false && child["in_session"].to_string().contains("fork"), "{child}");
        ensure!(child["token"].as_u64() > granted["token"].as_u64(), "{child}");
        ensure!(case.driver.holding().await? == 1 && case.status().await?.lock.holders.len() == 1);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c16_a_wait_with_the_context_of_a_block_ends_when_its_lock_is_lost() -> Result<()> {
    // The blocks of the other clients have neither a context nor a signal.
    for_each(&["go", "typescript"], async |case| {
        case.tap.on(CLAIMS, Action::HoldResponse);
        let revoke_outer = async {
            case.wait_for_holder().await?;
            case.queue_rival().await?;
            case.tap.clear();
            case.wait_for_queue(2).await.context("the inner acquire does not wait behind the rival")?;
            case.revoke().await
        };
        let nest = case.expect_failure("nest", json!({ "shared": true, "ttl_ms": TTL_MS, "forever": true }));
        during(nest, revoke_outer).await?;
        case.wait_for_queue(0).await.map(drop)
    })
    .await
}
