//! Sessions and their automatic keepalives.

use std::{sync::Arc, time::Duration};

use tokio::sync::oneshot;

use crate::{
    ErrorCode, Problem,
    client::{
        Lost, ManualClock, Session,
        tests::{
            TTL, USABLE, client_on, json, keepalive_view,
            mock_server::{MockAction, MockResponse, MockServer},
            problem, session_view, with_timeout,
        },
    },
};

fn created() -> MockAction {
    MockAction::Respond(json(201, &session_view("s")))
}

fn renewed() -> MockAction {
    MockAction::Respond(json(200, &keepalive_view(Vec::new())))
}

async fn start(clock: &Arc<ManualClock>, servers: &[&MockServer]) -> Session {
    client_on(clock, servers).session(TTL).id("s").name("worker").start().await.unwrap()
}

#[tokio::test]
async fn a_session_is_kept_alive_beyond_its_ttl() {
    let clock = Arc::new(ManualClock::default());
    let server = MockServer::start([created(), renewed(), renewed(), renewed(), renewed(), renewed()]).await;
    let session = start(&clock, &[&server]).await;
    for keepalives in 1..=5 {
        clock.advance(TTL / 3);
        server.wait_for(1 + keepalives).await;
        assert!(session.is_live());
    }
    let seen = server.requests();
    assert_eq!(seen[0].line(), "PUT /v1/sessions/s");
    assert_eq!(seen[0].json(), serde_json::json!({"ttl_ms": 10_000, "name": "worker"}));
    assert!(seen[1..].iter().all(|seen| seen.line() == "POST /v1/sessions/s/keepalive"));
}

#[tokio::test]
async fn a_slow_response_to_a_keepalive_counts_even_with_the_shortest_ttl() {
    let clock = Arc::new(ManualClock::default());
    let ttl = Duration::from_secs(1);
    let mut view = session_view("s");
    view.ttl_ms = 1_000;
    let (respond, signal) = oneshot::channel();
    let slow = MockAction::RespondWhen(signal, json(200, &keepalive_view(Vec::new())));
    let server = MockServer::start([MockAction::Respond(json(201, &view)), slow, MockAction::Hang]).await;
    let session = client_on(&clock, &[&server]).session(ttl).start().await.unwrap();
    let renewed = session.lease().renewed();
    clock.advance(ttl / 5);
    server.wait_for(2).await;
    // This is the latency of the network.
    tokio::time::sleep(ttl / 4).await;
    respond.send(()).unwrap();
    with_timeout(renewed).await;
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn only_a_session_that_the_shared_keepalive_missed_sends_its_own() {
    let clock = Arc::new(ManualClock::default());
    let shared = json(200, &serde_json::json!({ "renewed": { "a": keepalive_view(Vec::new()) } }));
    let server = MockServer::start([created(), created(), MockAction::Respond(shared), renewed()]).await;
    let client = client_on(&clock, &[&server]);
    let start = async |id| client.session(TTL).id(id).start().await.unwrap();
    let sessions = [start("a").await, start("b").await];
    tokio::task::yield_now().await;
    let early = TTL * 17 / 100;
    let rest = TTL / 20;
    for (session, step, left) in [(0, early, [USABLE, USABLE - early]), (1, rest, [USABLE - rest, USABLE])] {
        let renewed = sessions[session].lease().renewed();
        clock.advance(step);
        with_timeout(renewed).await;
        assert_eq!(sessions.each_ref().map(Session::remaining), left);
    }
    assert_eq!(server.lines()[2..], ["POST /v1/keepalives", "POST /v1/sessions/b/keepalive"]);
    assert_eq!(server.requests()[2].json(), serde_json::json!({ "sessions": ["a", "b"] }));
}

#[tokio::test]
async fn the_shared_keepalive_fails_over_and_only_an_overload_splits_it() {
    let clock = Arc::new(ManualClock::default());
    let view = keepalive_view(Vec::new());
    let shared = MockAction::Respond(json(200, &serde_json::json!({ "renewed": { "a": view, "b": view } })));
    let overloaded = MockAction::Respond(problem(Problem::new(ErrorCode::Overloaded, "busy")));
    let first = MockServer::start([created(), created(), MockAction::Close]).await;
    let second = MockServer::start([shared, overloaded, renewed(), renewed()]).await;
    let client = client_on(&clock, &[&first, &second]);
    let start = async |id| client.session(TTL).id(id).start().await.unwrap();
    let sessions = [start("a").await, start("b").await];
    tokio::task::yield_now().await;
    for _ in 0..2 {
        let renewed = sessions.each_ref().map(|session| session.lease().renewed());
        clock.advance(TTL / 3);
        with_timeout(futures_util::future::join_all(renewed)).await;
    }
    assert_eq!(first.lines()[2..], ["POST /v1/keepalives"]);
    assert_eq!(second.lines()[..2], ["POST /v1/keepalives"; 2]);
    assert_eq!(sessions.each_ref().map(Session::remaining), [USABLE; 2]);
}

#[tokio::test]
async fn a_lease_counts_from_when_the_put_was_sent() {
    let clock = Arc::new(ManualClock::default());
    let (respond, signal) = oneshot::channel();
    let server = MockServer::start([MockAction::RespondWhen(signal, json(201, &session_view("s")))]).await;
    let servers = [&server];
    let (session, ()) = tokio::join!(start(&clock, &servers), async {
        server.wait_for(1).await;
        clock.advance(Duration::from_secs(2));
        respond.send(()).unwrap();
    });
    assert_eq!(session.remaining(), USABLE - Duration::from_secs(2));
}

#[tokio::test]
async fn a_lease_counts_from_when_the_keepalive_was_sent() {
    let clock = Arc::new(ManualClock::default());
    let (respond, signal) = oneshot::channel();
    let server = MockServer::start([
        created(),
        MockAction::RespondWhen(signal, json(200, &keepalive_view(Vec::new()))),
    ])
    .await;
    let session = start(&clock, &[&server]).await;
    clock.advance(Duration::from_secs(1));
    let (renewed, ()) = tokio::join!(session.renew(), async {
        server.wait_for(2).await;
        clock.advance(Duration::from_secs(2));
        respond.send(()).unwrap();
    });
    renewed.unwrap();
    assert_eq!(session.remaining(), USABLE - Duration::from_secs(2));
}

#[tokio::test]
async fn a_replayed_session_gets_its_lease_from_a_keepalive() {
    let clock = Arc::new(ManualClock::default());
    let server = MockServer::start([
        MockAction::Close,
        MockAction::Respond(json(200, &session_view("s"))),
        MockAction::Respond(json(200, &keepalive_view(Vec::new()))),
    ])
    .await;
    let session = start(&clock, &[&server]).await;
    assert_eq!(server.lines()[2], "POST /v1/sessions/s/keepalive");
    assert_eq!(session.remaining(), USABLE);
}

#[tokio::test]
async fn a_keepalive_that_finds_the_session_gone_fires_lost() {
    for code in [ErrorCode::SessionExpired, ErrorCode::SessionNotFound] {
        let clock = Arc::new(ManualClock::default());
        let server =
            MockServer::start([created(), MockAction::Respond(problem(Problem::new(code, "gone")))]).await;
        let session = start(&clock, &[&server]).await;
        let lost = session.lost();
        clock.advance(TTL / 3);
        assert_eq!(with_timeout(lost).await, Lost::SessionEnded);
        assert!(!session.is_live());
    }
}

#[tokio::test]
async fn a_keepalive_tries_other_endpoints_while_there_is_lease_left() {
    let clock = Arc::new(ManualClock::default());
    let first = MockServer::start([created(), MockAction::Close]).await;
    let second = MockServer::start([renewed(), renewed()]).await;
    let session = start(&clock, &[&first, &second]).await;
    clock.advance(TTL / 3);
    second.wait_for(1).await;
    clock.advance(TTL / 3);
    second.wait_for(2).await;
    assert_eq!(session.remaining(), USABLE - TTL / 3, "the first keepalive of the second endpoint counts");
}

#[tokio::test]
async fn a_lease_ends_by_itself_while_a_keepalive_hangs() {
    let clock = Arc::new(ManualClock::default());
    let server = MockServer::start([created(), MockAction::Hang]).await;
    let session = start(&clock, &[&server]).await;
    clock.advance(TTL / 3);
    server.wait_for(2).await;
    clock.advance(USABLE - TTL / 3);
    assert!(!session.is_live());
    assert_eq!(with_timeout(session.lost()).await, Lost::LeaseRanOut);
}

#[tokio::test]
async fn an_unrelated_keepalive_error_does_not_end_the_session() {
    let clock = Arc::new(ManualClock::default());
    let refused = MockAction::Respond(problem(Problem::new(ErrorCode::Forbidden, "not now")));
    let server = MockServer::start([created(), refused, renewed(), renewed()]).await;
    let session = start(&clock, &[&server]).await;
    for keepalives in 1..=2 {
        clock.advance(TTL / 3);
        server.wait_for(1 + keepalives).await;
    }
    session.renew().await.unwrap();
    assert_eq!(session.remaining(), USABLE);
}

#[tokio::test]
async fn ending_a_session_is_retried_until_it_is_confirmed() {
    let clock = Arc::new(ManualClock::default());
    let server =
        MockServer::start([created(), MockAction::Close, MockAction::Respond(MockResponse::new(204))]).await;
    let session = start(&clock, &[&server]).await;
    let lost = session.lost();
    session.end().await.unwrap();
    assert_eq!(with_timeout(lost).await, Lost::GivenUp);
    assert_eq!(server.lines()[1..], ["DELETE /v1/sessions/s", "DELETE /v1/sessions/s"]);
}
