//! Waits: their short calls, and what does not end them.

use std::time::Duration;

use serde_json::json;

use crate::{
    Applied, ErrorCode, Problem,
    claims::{ClaimRequest, EndReason},
    client::tests::{
        TEST_TIMEOUT, client,
        credentials::unauthenticated,
        held, json, keepalive_view, listed,
        mock_server::{MockAction, MockResponse, MockServer},
        problem, with_timeout,
    },
};

const SHORT: Duration = Duration::from_millis(50);

fn queued() -> MockAction {
    let view = json!({ "state": "queued", "claim": "mine", "session": "c-42", "position": 1, "holders": [] });
    MockAction::Respond(json(202, &view))
}

fn granted() -> MockAction {
    MockAction::Respond(json(201, &held("mine", "c-42")))
}

fn rejected(code: ErrorCode) -> MockAction {
    MockAction::Respond(problem(Problem::new(code, "no")))
}

fn ended(reason: EndReason) -> MockAction {
    MockAction::Respond(problem(Problem::new(ErrorCode::ClaimEnded, "ended").with_end(reason, None)))
}

fn waiting(ttl_ms: u64, wait_ms: u64) -> ClaimRequest {
    ClaimRequest { ttl_ms: Some(ttl_ms), wait_ms, ..ClaimRequest::default() }
}

#[tokio::test]
async fn a_wait_of_any_length_repeats_its_claim_in_short_calls() {
    for (ttl_ms, wait_ms) in [(60_000, 5_000), (3_000, 1_000)] {
        let server = MockServer::start([queued(), queued(), granted()]).await;
        client(&[&server]).put_claim("default", "a", "mine", &waiting(ttl_ms, u64::MAX)).await.unwrap();
        assert_eq!(server.lines(), ["PUT /v1/namespaces/default/locks/a/claims/mine"; 3]);
        for (request, wait_ms) in server.requests().into_iter().zip([1_000, wait_ms, wait_ms]) {
            assert_eq!(request.json(), json!({ "ttl_ms": ttl_ms, "wait_ms": wait_ms, "keep_waiting": true }));
        }
    }
}

#[tokio::test]
async fn the_first_call_that_waits_is_short_also_after_one_that_reports_the_position() {
    let server = MockServer::start([queued(), queued(), rejected(ErrorCode::Forbidden)]).await;
    let request = client(&[&server]).lock("default", "a").wait(Duration::MAX).on_queued(|_| {});
    with_timeout(request.acquire()).await.unwrap_err();
    let waits = Vec::from_iter(server.requests().iter().take(3).map(|it| it.json()["wait_ms"].as_u64()));
    assert_eq!(waits, [None, Some(1_000), Some(5_000)]);
}

#[tokio::test]
async fn a_wait_on_a_silent_node_is_repeated_when_its_response_is_overdue() {
    let silent = MockServer::start([MockAction::Hang]).await;
    let healthy = MockServer::start([granted()]).await;
    let mut client = client(&[&silent, &healthy]).with_attempt_timeout(TEST_TIMEOUT * 2);
    client.timeouts.overdue = SHORT;
    let began = std::time::Instant::now();
    with_timeout(client.put_claim("default", "a", "mine", &waiting(1_000, 600_000))).await.unwrap();
    assert!(Duration::from_millis(333) + SHORT <= began.elapsed());
    assert_eq!(healthy.lines(), ["PUT /v1/namespaces/default/locks/a/claims/mine"]);
}

#[tokio::test]
async fn an_outage_beyond_the_deadline_ends_neither_a_wait_nor_the_confirmation_of_its_grant() {
    let no_leader = Problem::new(ErrorCode::NoLeader, "no quorum").with_retry_after_ms(100);
    let no_leader = || MockAction::Respond(problem(no_leader.clone()));
    let server = MockServer::start([
        queued(),
        no_leader(),
        MockAction::Respond(MockResponse::foreign(404)),
        rejected(ErrorCode::DiskReserve),
        granted(),
        no_leader(),
        MockAction::Respond(json(200, &keepalive_view(vec![listed("mine")]))),
    ])
    .await;
    let request = client(&[&server]).with_deadline(SHORT).lock("default", "jobs/a").claim("mine");
    assert!(with_timeout(request.wait(Duration::MAX).acquire()).await.unwrap().is_held());
}

#[tokio::test]
async fn a_wait_queues_again_with_a_new_id_after_its_claim_has_ended() {
    let server = MockServer::start([ended(EndReason::Expired), rejected(ErrorCode::Forbidden)]).await;
    let error = client(&[&server]).lock("default", "a").wait(Duration::MAX).acquire().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::Forbidden));
    let lines = server.lines();
    assert!(lines.len() == 2 && lines[0] != lines[1], "{lines:?}");
}

#[tokio::test]
async fn a_wait_that_is_rejected_after_it_was_queued_deletes_its_claim() {
    let server =
        MockServer::start([queued(), unauthenticated(), MockAction::Respond(MockResponse::new(204))]).await;
    let error = client(&[&server]).lock("default", "a").wait(Duration::MAX).acquire().await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::Unauthenticated), Applied::Unknown));
    assert_eq!(server.lines()[2], server.lines()[0].replace("PUT", "DELETE"));
}

#[tokio::test]
async fn a_timeout_whose_response_was_lost_is_still_a_timeout() {
    let server = MockServer::start([MockAction::Close, ended(EndReason::TimedOut)]).await;
    let error =
        client(&[&server]).put_claim("default", "a", "mine", &waiting(60_000, 1_000)).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::WaitTimeout), Applied::No));
}

#[tokio::test]
async fn a_wait_in_a_long_quiet_period_ends_at_its_limit() {
    let quiet = Problem::new(ErrorCode::NoLeader, "quiet").with_retry_after_ms(60_000);
    let quiet = || MockAction::Respond(problem(quiet.clone().with_delay_remaining_ms(3_600_000)));
    let server = MockServer::start([quiet(), quiet()]).await;
    let request = client(&[&server]).with_deadline(Duration::from_secs(600)).lock("default", "a").wait(SHORT);
    let began = std::time::Instant::now();
    let error = with_timeout(request.acquire()).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NoLeader));
    assert!(SHORT <= began.elapsed());
}
