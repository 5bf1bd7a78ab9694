//! Responses of a newer server: unknown error codes, events, enum values and fields.

use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    Applied, ErrorCode, Problem,
    claims::{ClaimRequest, ClaimView, EndReason},
    client::{
        Client, ClientError, IdempotencyKey, Lost, ManualClock, TxnOptions, WatchError, WatchItem,
        WriteOptions,
        tests::{
            TTL, USABLE, client, client_on, held, json, keepalive_view, listed,
            mock_server::{MockAction, MockResponse, MockServer, StreamChunk, StreamEnd},
            session_view, unhedged, with_timeout,
        },
    },
    config::TxnRequest,
    query::{EventsQuery, Initial, ListQuery, ReadQuery, WatchQuery},
    watch::{EventId, Progress, SessionChange},
};

fn problem(status: u16, applied: &str, retryable: bool) -> Value {
    json!({
        "type": "/errors/brand-new", "title": "Brand new", "status": status, "detail": "why", "code": "brand-new",
        "applied": applied, "retryable": retryable, "retry_after_ms": 1,
    })
}

fn rejected(status: u16, applied: &str, retryable: bool) -> MockAction {
    MockAction::Respond(json(status, &problem(status, applied, retryable)))
}

fn ok(body: &impl Serialize) -> MockAction {
    MockAction::Respond(json(200, body))
}

fn no_content() -> MockAction {
    MockAction::Respond(MockResponse::new(204))
}

/// Sends a write, and returns its result and the number of attempts.
async fn write(script: Vec<MockAction>, idempotency_key: IdempotencyKey) -> (Result<(), ClientError>, usize) {
    let server = MockServer::start(script).await;
    let options = WriteOptions { idempotency_key, ..WriteOptions::default() };
    let result = client(&[&server]).delete_config("default", "a", &options).await;
    (result.map(drop), server.requests().len())
}

#[tokio::test]
async fn an_unknown_code_keeps_its_text_and_matches_no_specific_code() {
    for (status, applied, retryable, expected, generic) in [
        (404, "no", false, Applied::No, ErrorCode::InvalidField),
        (409, "no", true, Applied::No, ErrorCode::InvalidField),
        (403, "no", false, Applied::No, ErrorCode::Forbidden),
        (503, "no", false, Applied::No, ErrorCode::Overloaded),
        (503, "yes", true, Applied::Yes, ErrorCode::OutcomeUnknown),
        (500, "partly", false, Applied::Unknown, ErrorCode::OutcomeUnknown),
        (504, "no", false, Applied::Unknown, ErrorCode::OutcomeUnknown),
    ] {
        let (result, attempts) =
            write(vec![rejected(status, applied, retryable)], IdempotencyKey::Random).await;
        let error = result.unwrap_err();
        assert_eq!((attempts, error.code(), error.applied()), (1, None, expected), "{status} {applied}");
        assert_eq!(error.is_retryable(), status == 409);
        assert_eq!(error.to_string(), "Brand new (brand-new): why");
        let ClientError::Problem(problem) = error else { panic!("{error}") };
        assert_eq!((problem.code_text(), problem.status(), problem.code()), ("brand-new", status, generic));
        assert_eq!(json!(problem)["code"], "brand-new");
    }
}

#[tokio::test]
async fn an_unknown_code_is_retried_only_if_that_cannot_apply_the_write_twice() {
    for (status, applied) in
        [(429, "no"), (503, "no"), (500, "no"), (503, "unknown"), (409, "partly"), (504, "no")]
    {
        let script = || vec![rejected(status, applied, true), no_content()];
        assert!(matches!(write(script(), IdempotencyKey::Random).await, (Ok(()), 2)), "{status} {applied}");
        let unkeyed = write(script(), IdempotencyKey::Without).await;
        if applied == "no" && status != 504 {
            assert!(matches!(unkeyed, (Ok(()), 2)), "{status}: {unkeyed:?}");
        } else {
            assert!(matches!(unkeyed, (Err(ClientError::OutcomeUnknown { .. }), 1)), "{status}: {unkeyed:?}");
        }
    }
}

#[tokio::test]
async fn an_unknown_code_does_not_settle_an_earlier_attempt() {
    let (result, _) =
        write(vec![MockAction::Close, rejected(409, "no", false)], IdempotencyKey::Random).await;
    assert_eq!(result.unwrap_err().applied(), Applied::Unknown);
}

#[tokio::test]
async fn a_known_code_survives_unknown_details() {
    let mut body = json!(Problem::new(ErrorCode::ClaimEnded, "over"));
    body["reason"] = json!("preempted");
    body["stuck"] = json!([{"session": "s", "namespace": "default", "waits_for": {"barrier": "b"}}]);
    let (result, _) = write(vec![MockAction::Respond(json(410, &body))], IdempotencyKey::Random).await;
    let Err(ClientError::Problem(problem)) = result else { panic!("{result:?}") };
    assert_eq!(*problem, Problem::new(ErrorCode::ClaimEnded, "over"));
}

/// Gives every object an unknown field, except the maps that hold user data.
fn add_fields(value: &mut Value) {
    if let Value::Array(entries) = value {
        entries.iter_mut().for_each(add_fields);
    } else if let Value::Object(object) = value {
        object.iter_mut().filter(|(field, _)| *field != "labels").for_each(|(_, nested)| add_fields(nested));
        object.insert("added".to_owned(), json!({"mode": 1}));
    }
}

/// Serves a golden file with unknown fields, and an unknown value at each pointer. Checks that the call
/// returns the file with the given substitutes, and that it reports each unknown value.
async fn check<T: Serialize>(
    file: &str,
    substitutes: &[(&str, &str)],
    call: impl AsyncFnOnce(Client) -> Result<crate::client::Answer<T>, ClientError>,
) {
    let package =
        std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").to_owned());
    let path = format!("{package}/tests/golden/{file}.json");
    let mut sent: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let mut expected = sent.clone();
    add_fields(&mut sent);
    for (pointer, substitute) in substitutes {
        *sent.pointer_mut(pointer).expect(pointer) = json!("brand-new");
        *expected.pointer_mut(pointer).unwrap() = json!(substitute);
    }
    let server = MockServer::start([ok(&sent)]).await;
    let reported = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&reported);
    let builder = Client::builder([server.address()])
        .on_unknown(move |_, value| sink.lock().unwrap().push(value.to_owned()));
    assert_eq!(json!(call(unhedged(builder)).await.unwrap().value), expected, "{file}");
    assert_eq!(*reported.lock().unwrap(), vec!["brand-new"; substitutes.len()], "{file}");
}

#[tokio::test]
async fn unknown_cluster_values_read_as_neither_healthy_nor_lost() {
    let member = [("/members/0/role", "observer"), ("/members/0/health", "lagging")];
    let node = [("/phase", "synchronizing"), ("/policy", "open"), ("/disk/room", "reserve")];
    check("cluster", &[&member[..], &node].concat(), async |client| client.cluster().await).await;
    let gossip = [("/nodes/0/status", "suspect"), ("/nodes/0/record/role", "idle")];
    check("gossip", &gossip, async |client| client.gossip().await).await;
}

#[tokio::test]
async fn unknown_modes_reasons_and_fields_do_not_fail_a_call() {
    let read = ReadQuery::default();
    let list = ListQuery::default();
    let modes = ["/mode", "/holders/0/mode", "/queue/0/mode"].map(|pointer| (pointer, "exclusive"));
    check("lock", &modes, async |client| client.get_lock("n", "a", &read).await).await;
    let leader = [("/leader/mode", "exclusive")];
    check("election", &leader, async |client| client.get_election("n", "a", &read).await).await;
    for (file, reason) in [("claim_lost", "expired"), ("claim_released", "released")] {
        check(file, &[("/reason", reason)], async |client| client.get_claim("n", "a", "c", &read).await)
            .await;
    }
    check("session_list", &[], async |client| client.list_sessions(&list).await).await;
    check("config_list", &[], async |client| client.list_config("n", &list).await).await;
    let request = TxnRequest::default();
    let options = TxnOptions::default();
    check("txn_answer", &[], async |client| client.txn("n", &request, &options).await).await;
}

#[test]
fn the_types_are_decoded_strictly_outside_the_client() {
    assert!(serde_json::from_value::<ClaimRequest>(json!({"mode": "brand-new"})).is_err());
    assert!(
        serde_json::from_value::<ClaimView>(json!({"state": "lost", "claim": "c", "reason": "new"})).is_err()
    );
}

#[tokio::test]
async fn a_claim_in_an_unknown_state_yields_no_guard_and_is_deleted() {
    let mut claim = json!(held("mine", "s"));
    claim["state"] = json!("reserved");
    let server = MockServer::start([ok(&claim), no_content()]).await;
    let error = client(&[&server]).lock("default", "a").claim("mine").acquire().await.unwrap_err();
    assert!(matches!(error, ClientError::Protocol { status: 200, .. }), "{error}");
    assert_eq!(server.lines()[1], "DELETE /v1/namespaces/default/locks/a/claims/mine");
}

#[tokio::test]
async fn a_keepalive_with_unknown_claims_renews_the_lease_but_confirms_only_held_ones() {
    let mut renewed = json!(keepalive_view(vec![listed("mine")]));
    let barrier = json!({"namespace": "default", "barrier": "b", "claim": "other", "state": "held"});
    renewed["claims"].as_array_mut().unwrap().push(barrier);
    let mut suspended = renewed.clone();
    suspended["claims"][0]["state"] = json!("suspended");
    let created = [json(201, &session_view("s")), json(201, &held("mine", "s"))].map(MockAction::Respond);
    let server = MockServer::start(created.into_iter().chain([ok(&renewed), ok(&suspended)])).await;
    let clock = Arc::new(ManualClock::default());
    let client = client_on(&clock, &[&server]);
    let session = client.session(TTL).id("s").start().await.unwrap();
    let guard = client.lock("default", "jobs/a").claim("mine").session(&session).acquire().await.unwrap();
    clock.advance(TTL / 10);
    assert_eq!(session.renew().await.unwrap().claims, [listed("mine")]);
    assert_eq!(guard.remaining(), USABLE);
    clock.advance(TTL / 10);
    session.renew().await.unwrap();
    assert_eq!((with_timeout(guard.lost()).await, session.remaining()), (Lost::ClaimEnded, USABLE));
}

fn changes(revision: u64, changes: &[Value]) -> String {
    format!(
        "id: ab-{revision}\nevent: change\ndata: {}\n\n",
        json!({"revision": revision, "changes": changes})
    )
}

fn stream(events: &[&str]) -> MockAction {
    MockAction::Stream(vec![StreamChunk::text(events.concat())], StreamEnd::Finish)
}

#[tokio::test]
async fn unknown_events_advance_every_kind_of_watch() {
    let unknown_op = changes(6, &[json!({"op": "brand-new", "key": "a"})]);
    let end = |retryable| format!("event: error\ndata: {}\n\n", problem(410, "no", retryable));
    let script = || {
        let first =
            ["event: hello\ndata: no id\n\n", "id: ab-5\nx-trace: 1\nevent: audit\ndata: ?\n\n", &end(true)];
        [stream(&first), stream(&["id: ab-4\nevent: audit\ndata: old\n\n", &unknown_op, &end(false)])]
    };
    async fn follow<C: crate::client::Watched>(server: &MockServer, mut watch: crate::client::Watch<C>) {
        for expected in [5, 6] {
            let item = with_timeout(watch.next()).await.unwrap();
            assert!(
                matches!(item, WatchItem::Progress(Progress { revision }) if revision == expected),
                "{item:?}"
            );
            assert_eq!(watch.position(), Some(EventId { history_id: 0xab, revision: expected }));
        }
        assert_eq!(server.requests().last().unwrap().headers["last-event-id"], "ab-5");
        let error = with_timeout(watch.next()).await.unwrap_err();
        assert!(
            matches!(&error, WatchError::Failed(ClientError::Problem(end)) if end.code_text() == "brand-new")
        );
    }
    let server = MockServer::start((0..4).flat_map(|_| script())).await;
    let client = client(&[&server]);
    let query = EventsQuery::default();
    follow(&server, client.watch_config("default", &WatchQuery::default())).await;
    follow(&server, client.watch_lock("default", "a", &query)).await;
    follow(&server, client.watch_election("default", "a", &query)).await;
    follow(&server, client.watch_session("s", &query)).await;
}

#[tokio::test]
async fn an_unknown_event_does_not_replace_the_initial_state() {
    let state = "id: ab-5\nevent: state\ndata: {\"revision\":5,\"items\":[],\"more\":false}\n\n";
    let server =
        MockServer::start([stream(&["id: ab-5\nevent: hello\ndata: 1\n\n"]), stream(&[state])]).await;
    let query = WatchQuery { initial: Some(Initial::State), ..WatchQuery::default() };
    let item = with_timeout(client(&[&server]).watch_config("default", &query).next()).await.unwrap();
    assert!(matches!(item, WatchItem::State(_)), "{item:?}");
    assert!(!server.requests()[1].headers.contains_key("last-event-id"));
}

#[tokio::test]
async fn known_changes_are_delivered_beside_unknown_ones_and_malformed_ones_are_not_skipped() {
    let barrier = json!({"op": "queued", "namespace": "default", "barrier": "b", "claim": "c"});
    let ended = json!({"op": "session-ended", "session": "s", "reason": "preempted"});
    let malformed = changes(5, &[json!({"op": "session-ended"})]);
    let mixed = changes(5, &[json!({"op": "brand-new"}), barrier, ended]);
    let server = MockServer::start([stream(&[&malformed]), stream(&[&mixed])]).await;
    let mut watch = client(&[&server]).watch_session("s", &EventsQuery::default());
    assert!(matches!(
        with_timeout(watch.next()).await,
        Err(WatchError::Failed(ClientError::Protocol { .. }))
    ));
    let WatchItem::Change(event) = with_timeout(watch.next()).await.unwrap() else {
        panic!("expected a change")
    };
    assert_eq!(
        event.changes,
        [SessionChange::SessionEnded { session: "s".to_owned(), reason: EndReason::Expired }]
    );
    assert!(matches!(with_timeout(watch.next()).await, Err(WatchError::Ended)));
}
