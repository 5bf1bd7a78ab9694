//! The rules for endpoints, failover and retries.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_tests::harness::Cluster;
use serde_json::json;

use super::{Action, CLAIMS, CLIENTS, at, for_each_at, for_each_client, for_each_holder, paths};
use crate::clients::lossy_proxy::LossyProxy;

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_a_busy_client_stays_on_its_endpoints() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let follower = cluster.nodes()[(cluster.wait_leader().await? + 1) % 3].addresses().api;
    for_each_at(follower, &CLIENTS, async |case| {
        for _ in 0..150 {
            case.driver.call(json!({ "op": "put", "key": "busy", "value": "v" })).await?;
        }
        case.call("lock", json!({})).await?;
        ensure!(case.tap.count("/config/busy") >= 150 && case.tap.count(CLAIMS) >= 1);
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_no_address_from_a_response_is_used() -> Result<()> {
    for_each_holder(async |case| {
        let location = format!("Location: {}/v1/sessions/moved", case.tap.url(2));
        case.tap.on(at(0, ""), Action::response(307, &[&location], ""));
        case.tap.on(at(1, ""), Action::AddHeader(format!("Leader-Address: {}", case.tap.address(2))));
        case.call("lock", json!({})).await?;
        case.call("release", json!({})).await?;
        ensure!(case.tap.count(at(2, "")) == 0, "it has followed a redirect or Leader-Address");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_call_goes_on_at_the_next_endpoint_and_the_next_call_starts_there() -> Result<()> {
    for_each_client(async |case| {
        for (name, fault) in [
            ("a closed connection", Action::Close),
            ("a 503", Action::problem(ErrorCode::NoLeader)),
            ("a 502 of a proxy", Action::page(502)),
            ("a timeout", Action::Freeze),
        ] {
            let failing = case.tap.current();
            case.tap.reset();
            case.tap.on(at(failing, ""), fault);
            case.driver.call(case.put_command()).await?;
            ensure!(
                case.tap.requests("")[0].endpoint == failing,
                "{name}: the call began at another endpoint"
            );
            case.tap.reset();
            case.driver.call(case.put_command()).await?;
            ensure!(
                case.tap.requests("")[0].endpoint != failing,
                "after {name}, the next call began there again"
            );
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_retries_use_new_connections_and_pause_after_each_round() -> Result<()> {
    // Eight rounds of three attempts. Their pauses add up to 3.5 s before the jitter, which may halve them.
    const FAILURES: usize = 24;
    for_each_client(async |case| {
        case.tap.on_next(FAILURES, "", Action::problem(ErrorCode::NoLeader));
        let began = Instant::now();
        case.driver.call(case.put_command()).await?;
        ensure!(began.elapsed() > Duration::from_secs(1), "{FAILURES} attempts in {:?}", began.elapsed());
        let connections: BTreeSet<_> = case.tap.requests("").iter().map(|it| it.connection).collect();
        ensure!(connections.len() > FAILURES, "{FAILURES} retries on {} connections", connections.len());

        case.tap.on_next(4, "", Action::retry_after(3));
        let began = Instant::now();
        case.driver.call(case.put_command()).await?;
        ensure!(began.elapsed() >= Duration::from_millis(1_500), "Retry-After: 3, but {:?}", began.elapsed());
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_other_errors_are_left_to_the_program() -> Result<()> {
    for_each_client(async |case| {
        let unknown = |is_replayable: bool| {
            Action::problem_with(ErrorCode::OutcomeUnknown, &[], |problem| {
                problem["replayable"] = json!(is_replayable);
                problem["retryable"] = json!(is_replayable);
            })
        };
        case.tap.on_next(1, "", unknown(true));
        case.driver.call(case.put_command()).await?;
        for (name, error) in [
            ("a 504 that is not replayable", unknown(false)),
            ("a retryable 409", Action::problem(ErrorCode::NotCaughtUp)),
        ] {
            case.tap.on_next(1, "", error);
            let result = case.driver.send(&case.put_command()).await?;
            ensure!(!result["error"].is_null(), "the client has retried {name}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c3_a_retry_has_no_second_effect() -> Result<()> {
    for_each_holder(async |case| {
        let proxy = LossyProxy::start(case.node).await?;
        let driver = case.driver_with(&[("HOLDFAST_ENDPOINT", &proxy.endpoint)]).await?;
        let granted = driver.call(case.command("lock", json!({}))).await?;
        ensure!(granted["token"] == case.status().await?.lock.last_token);
        ensure!(proxy.lost("/claims/") == 1);
        if !case.is_lock_run() {
            let first = driver.call(json!({ "op": "put", "key": case.name, "value": "1" })).await?;
            let second =
                json!({ "op": "put", "key": case.name, "value": "2", "if_revision": first["revision"] });
            driver.call(second).await?;
            ensure!(proxy.lost("/config/") == 2);
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c3_each_call_has_an_id_of_its_own() -> Result<()> {
    for_each_holder(async |case| {
        for calls in 1..=2 {
            case.tap.on_next(2, CLAIMS, Action::LoseResponse);
            case.call("lock", json!({})).await?;
            case.call("release", json!({})).await?;
            let attempts = case.tap.requests(CLAIMS);
            ensure!(paths(&attempts).len() == calls, "{calls} acquires have the ids {:?}", paths(&attempts));
            if !case.is_lock_run() {
                case.tap.on_next(2, "/config/", Action::LoseResponse);
                case.driver.call(case.put_command()).await?;
                let attempts = case.tap.requests("/config/");
                let keys: BTreeSet<_> = attempts.iter().map(|it| it.header("Idempotency-Key")).collect();
                ensure!(
                    keys.len() == calls && !keys.contains(&None),
                    "{calls} writes have the keys {keys:?}"
                );
            }
        }
        Ok(())
    })
    .await
}
