//! The rules for a release, and for the clean-up after an interruption.

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_tests::harness::{Polled, poll, soak};
use reqwest::Method;
use serde_json::{Value, json};

use super::{Action, ContractCase, EVENT_TIMEOUT, LONG_MS, TTL_MS, for_each_client, for_each_holder};

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c8_a_release_is_repeated_and_skips_the_lock_delay() -> Result<()> {
    for_each_client(async |case| {
        case.session(3_000, LONG_MS).await?;
        case.call("lock", json!({ "session": "s" })).await?;
        case.tap.on("DELETE", Action::problem(ErrorCode::Unauthenticated));
        case.expect_error("release", json!({}), "unauthenticated").await?;
        case.expect_holding(0).await?;
        case.tap.clear();
        case.take_over().await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c8_the_session_of_a_claim_expires_if_its_release_fails() -> Result<()> {
    for_each_holder(async |case| {
        case.session(LONG_MS, LONG_MS).await?;
        case.call("lock", json!({ "session": "s" })).await?;
        case.call("release", json!({})).await?;
        case.take_over().await.context("after a release with a lock delay")?.release().await?;

        case.call("lock", json!({ "ttl_ms": 3_000 })).await?;
        case.tap.on("DELETE", Action::problem(ErrorCode::Forbidden));
        case.send("release", json!({})).await?;
        case.expect_holding(0).await?;
        case.take_over().await.context("after a release that failed").map(drop)
    })
    .await
}

/// Interrupts many blocks that have these claim fields. Afterwards, no claim may be left, and the client must work.
async fn interrupt(case: &ContractCase, claim: Value) -> Result<()> {
    // Each command must end within the timeout of a driver.
    const ROUNDS: u64 = 50;
    let commands = soak::amount(1, 20);
    let mut interrupted = 0;
    for number in 0..commands {
        let mut fields = claim.clone();
        fields["rounds"] = json!(ROUNDS);
        fields["seed"] = json!(soak::seed(1)? + number);
        interrupted += case.call("interrupt", fields).await?["interrupted"].as_u64().context("no count")?;
    }
    ensure!(interrupted >= commands * ROUNDS / 10, "only {interrupted} of {} rounds", commands * ROUNDS);

    let list = format!("locks?prefix={}", case.below(""));
    let is_in_use = |lock: &&Value| lock["holders"] != json!([]) || lock["queue"] != json!([]);
    poll("the claims of the interrupted rounds to end", EVENT_TIMEOUT, async || {
        let locks = case.api(Method::GET, &list, json!(null)).await;
        match locks.as_ref().map(|locks| locks["items"].as_array().map(|items| items.iter().find(is_in_use)))
        {
            Ok(Some(None)) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    // A place in the client's own queue could be left too.
    for number in 0..10 {
        let mut fields = claim.clone();
        fields["lock"] = json!(case.below(number));
        fields["wait_ms"] = json!(EVENT_TIMEOUT.as_millis());
        case.call("lock", fields).await.context("after the interruptions")?;
        case.call("release", json!({ "lock": case.below(number) })).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c8_interruptions_leave_no_lock_renewed() -> Result<()> {
    for_each_holder(async |case| interrupt(case, json!({ "ttl_ms": TTL_MS, "wait_ms": LONG_MS })).await).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c8_interruptions_leave_no_claim_in_a_shared_session() -> Result<()> {
    for_each_client(async |case| {
        case.session(TTL_MS, 0).await?;
        interrupt(case, json!({ "session": "s", "wait_ms": LONG_MS })).await
    })
    .await
}
