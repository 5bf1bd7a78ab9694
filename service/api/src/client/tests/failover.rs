//! One endpoint that is a load balancer: each connection may lead to a node that is frozen or cannot serve.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use reqwest::Method;
use tokio::sync::oneshot;

use crate::{
    Applied, ErrorCode, Problem,
    claims::ClaimRequest,
    client::{
        Call, Client, WatchItem,
        tests::{
            TEST_TIMEOUT, client, json, keepalive_view,
            mock_server::{MockAction, MockResponse, MockServer, StreamChunk, StreamEnd},
            problem, refusing, unhedged, with_timeout,
        },
    },
    query::WatchQuery,
};

const SHORT: Duration = Duration::from_millis(50);
const CLAIM: &str = "/v1/namespaces/default/locks/a/claims/mine";

/// Returns a client that can get past a silent node only by hedging.
fn hedging(server: &MockServer) -> Client {
    let mut client = client(&[server]).with_attempt_timeout(TEST_TIMEOUT * 2).with_deadline(TEST_TIMEOUT * 2);
    client.timeouts.hedge = SHORT;
    client
}

fn renewed() -> MockAction {
    MockAction::Respond(json(200, &keepalive_view(Vec::new())))
}

fn connections(server: &MockServer) -> usize {
    server.requests().iter().map(|seen| seen.connection).collect::<BTreeSet<_>>().len()
}

fn waiting() -> ClaimRequest {
    ClaimRequest { ttl_ms: Some(10_000), wait_ms: 600_000, ..ClaimRequest::default() }
}

#[tokio::test]
async fn a_retry_uses_a_new_connection_even_if_the_node_keeps_the_old_one_open() {
    let no_leader = problem(Problem::new(ErrorCode::NoLeader, "cut off").with_retry_after_ms(1));
    let server = MockServer::start([
        MockAction::Respond(no_leader),
        MockAction::Respond(MockResponse::new(502)),
        renewed(),
    ])
    .await;
    client(&[&server]).keepalive("s").await.unwrap();
    assert_eq!(connections(&server), 3);
}

#[tokio::test]
async fn three_connections_are_tried_before_the_pause_that_a_closing_node_asks_for() {
    let no_leader = Problem::new(ErrorCode::NoLeader, "cut off").with_retry_after_ms(60_000);
    let closing = || MockAction::Respond(problem(no_leader.clone()).header("Connection", "close"));
    let server = MockServer::start([closing(), closing(), closing(), renewed()]).await;
    let error = client(&[&server]).keepalive("s").await.unwrap_err();
    assert_eq!((error.code(), connections(&server)), (Some(ErrorCode::NoLeader), 3));
}

#[tokio::test]
async fn a_keepalive_gets_past_several_silent_connections() {
    let server = MockServer::start([MockAction::Hang, MockAction::Hang, MockAction::Hang, renewed()]).await;
    with_timeout(hedging(&server).keepalive("s")).await.unwrap();
    assert!(connections(&server) >= 4);
}

#[tokio::test]
async fn a_slow_attempt_still_wins_when_its_hedges_fail() {
    let (respond, signal) = oneshot::channel();
    let server =
        MockServer::start([MockAction::RespondWhen(signal, json(200, &keepalive_view(Vec::new())))]).await;
    let client = hedging(&server);
    let (renewed, ()) = tokio::join!(with_timeout(client.keepalive("s")), async {
        server.wait_for(3).await;
        respond.send(()).unwrap();
    });
    renewed.unwrap();
}

#[tokio::test]
async fn a_watch_opens_past_a_silent_connection() {
    let progress = StreamChunk::text("id: ab-5\nevent: progress\ndata: {\"revision\":5}\n\n");
    let server =
        MockServer::start([MockAction::Hang, MockAction::Stream(vec![progress], StreamEnd::Stay)]).await;
    let mut watch = hedging(&server).watch_config("default", &WatchQuery::default());
    assert!(matches!(with_timeout(watch.next()).await.unwrap(), WatchItem::Progress(_)));
}

#[tokio::test]
async fn a_response_that_is_not_from_a_node_is_no_response() {
    let progress = StreamChunk::text("id: ab-5\nevent: progress\ndata: {\"revision\":5}\n\n");
    let stream = MockAction::Stream(vec![progress], StreamEnd::Stay);
    let deleted = MockAction::Respond(MockResponse::new(204));
    let node = MockServer::start([renewed(), renewed(), deleted, stream]).await;
    let page = |status| MockAction::Respond(MockResponse::foreign(status).body("<html>"));
    let proxy = MockServer::start([page(404), page(302), page(200), page(200)]).await;
    client(&[&proxy, &node]).keepalive("s").await.unwrap();
    client(&[&proxy, &node]).keepalive("s").await.unwrap();
    client(&[&proxy, &node]).delete_claim("default", "a", "mine").await.unwrap();
    let mut watch = client(&[&proxy, &node]).watch_config("default", &WatchQuery::default());
    assert!(matches!(with_timeout(watch.next()).await.unwrap(), WatchItem::Progress(_)));
    assert_eq!((proxy.lines(), node.lines().len()), (node.lines(), 4));
}

#[tokio::test]
async fn a_rejection_is_not_definite_while_a_silent_node_has_the_same_request() {
    let rejected = |code| MockAction::Respond(problem(Problem::new(code, "no")));
    let script = [MockAction::Hang, rejected(ErrorCode::LockHeld)];
    let server = MockServer::start(script).await;
    let mut client = client(&[&server]);
    client.timeouts.overdue = SHORT * 4;
    let error =
        with_timeout(client.put_claim("default", "a", "mine", &ClaimRequest::default())).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::LockHeld), Applied::Unknown));
}

#[test]
fn a_retry_waits_only_for_the_time_that_is_left() {
    let call = Call::by_id(Method::PUT, CLAIM.to_owned()).with_json(&waiting());
    let call = call.with_wait(Duration::from_secs(600));
    for (elapsed_ms, wait_ms) in [(999, 600_000), (100_500, 500_000), (700_000, 1)] {
        let (request, _) = call.attempt_at(Duration::from_millis(elapsed_ms));
        let sent: ClaimRequest = serde_json::from_slice(&request.body.unwrap()).unwrap();
        assert_eq!(sent, ClaimRequest { wait_ms, ..waiting() });
    }
}

#[tokio::test]
async fn a_dropped_wait_with_a_generated_id_deletes_its_claim() {
    let deleted = || MockAction::Respond(MockResponse::new(204));
    let server = MockServer::start([MockAction::Hang, deleted(), MockAction::Hang, deleted()]).await;
    let client = client(&[&server]);
    let request = waiting();
    tokio::select! {
        result = client.lock("default", "a").wait(TEST_TIMEOUT).acquire() => panic!("{result:?}"),
        _ = server.wait_for(1) => {}
    }
    server.wait_for(2).await;
    tokio::select! {
        result = client.post_claim("default", "a", &request) => panic!("{result:?}"),
        _ = server.wait_for(3) => {}
    }
    for pair in server.wait_for(4).await.chunks(2) {
        assert_eq!(pair[1].line(), format!("DELETE {}", pair[0].path));
    }
}

#[tokio::test]
async fn the_retry_callback_gets_the_endpoint_of_each_failed_attempt() {
    let server = MockServer::start([renewed()]).await;
    let (_socket, refusing) = refusing();
    let failures = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&failures);
    let builder = Client::builder([refusing.clone(), server.address()])
        .on_retry(move |endpoint, _| seen.lock().unwrap().push(endpoint.to_owned()));
    unhedged(builder).with_deadline(Duration::MAX).keepalive("s").await.unwrap();
    assert_eq!(*failures.lock().unwrap(), [format!("http://{refusing}")]);
}
