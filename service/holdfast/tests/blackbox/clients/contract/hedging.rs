//! The rules of C2 for nodes that accept requests and do not respond.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::time::sleep;

use super::case::during;
use super::{Action, CLAIMS, KEEPALIVES, at, for_each_holder};

/// The time that an attempt has.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_frozen_endpoint_is_left_before_its_attempt_times_out() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on(at(0, ""), Action::Freeze);
        let began = Instant::now();
        case.call("lock", json!({})).await?;
        ensure!(began.elapsed() < ATTEMPT_TIMEOUT, "the acquire took {:?}", began.elapsed());
        let hedged_after = case.tap.wait_request(at(1, "")).await?.arrived_at - began;
        ensure!(hedged_after > Duration::from_millis(900), "a write was hedged after {hedged_after:?}");
        case.call("release", json!({})).await?;
        ensure!(case.tap.count(at(0, "DELETE")) == 0, "the next call began at the frozen endpoint");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_an_attempt_stays_in_flight_when_it_is_hedged() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on_next(1, CLAIMS, Action::HoldResponse);
        case.tap.on(CLAIMS, Action::Freeze);
        let respond_to_first = async {
            case.tap.wait_for("a further attempt", 2, CLAIMS, |_| true).await?;
            case.tap.clear();
            case.tap.on(CLAIMS, Action::Freeze);
            Ok(())
        };
        let (granted, ()) = during(case.call("lock", json!({})), respond_to_first).await?;
        case.expect_grant(&granted).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_response_that_is_arriving_is_not_hedged() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on(CLAIMS, Action::SlowBody);
        let send_body_late = async {
            let head_at = case.tap.wait_success(CLAIMS).await?.responded_at.context("it has succeeded")?;
            sleep(Duration::from_millis(3_300)).await;
            case.tap.clear();
            Ok(head_at)
        };
        let (_, head_at) = during(case.call("lock", json!({})), send_body_late).await?;
        // An attempt may have been on its way when the head arrived, and the first one times out in the end.
        let attempts = case.tap.requests(CLAIMS);
        let forbidden =
            head_at + Duration::from_millis(1_500)..attempts[0].arrived_at + ATTEMPT_TIMEOUT * 3 / 4;
        let hedge = attempts.iter().find(|it| forbidden.contains(&it.arrived_at));
        ensure!(hedge.is_none(), "it sent {hedge:?} while a response was arriving");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_keepalive_is_hedged_with_at_most_12_attempts_in_flight() -> Result<()> {
    for_each_holder(async |case| {
        case.call("lock", json!({ "ttl_ms": 9_000 })).await?;
        case.tap.reset();
        case.tap.on(KEEPALIVES, Action::Freeze);
        case.tap.wait_request(KEEPALIVES).await?;
        // Without the limit, 16 attempts would start in this time.
        sleep(Duration::from_secs(4)).await;
        let attempts = case.tap.requests(KEEPALIVES);
        // The tap may notice a new connection before the end of an old one.
        let margin = Duration::from_millis(200);
        let in_flight_at = |time: Instant| {
            let is_open = |end: Option<Instant>| end.unwrap_or_else(Instant::now) > time + margin;
            attempts.iter().filter(|it| it.arrived_at <= time && is_open(it.abandoned_at)).count()
        };

        let most = attempts.iter().map(|it| in_flight_at(it.arrived_at)).max().unwrap_or(0);
        ensure!((3..=12).contains(&most), "at most {most} attempts were in flight");
        Ok(())
    })
    .await
}
