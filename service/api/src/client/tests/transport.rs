//! Failover and idempotent retries.

use std::time::Duration;

use crate::{
    Applied, ErrorCode, Problem,
    claims::ClaimRequest,
    client::{
        Answer, Client, ClientError, ConfigWritten, IdempotencyKey, WriteCondition, WriteOptions,
        tests::{
            client, held, json,
            mock_server::{MockAction, MockResponse, MockServer},
            problem, refusing,
        },
    },
    config::{ETag, WriteGuard},
    namespaces::NamespaceView,
    query::ReadQuery,
};

const SHORT: Duration = Duration::from_millis(60);

fn written() -> MockResponse {
    MockResponse::new(201).header("ETag", "\"9\"").header("Revision", "9").header("Served-By", "n1")
}

fn namespace() -> MockResponse {
    json(200, &NamespaceView { name: "default".to_owned(), create_revision: 1 })
}

fn no_leader(retry_after_ms: u64) -> MockResponse {
    problem(Problem::new(ErrorCode::NoLeader, "electing").with_retry_after_ms(retry_after_ms))
}

fn unknown(replayable: bool) -> MockResponse {
    problem(Problem::new(ErrorCode::OutcomeUnknown, "the leader went away").with_replayable(replayable))
}

fn options(idempotency_key: IdempotencyKey) -> WriteOptions {
    WriteOptions { idempotency_key, ..WriteOptions::default() }
}

async fn put(client: &Client, key: IdempotencyKey) -> Result<Answer<ConfigWritten>, ClientError> {
    client.put_config("default", "app/a", "value", "text/plain", &options(key)).await
}

#[tokio::test]
async fn an_endpoint_that_refuses_the_connection_is_skipped() {
    let server = MockServer::start([MockAction::Respond(namespace())]).await;
    let (_socket, refusing) = refusing();
    let client = Client::new([refusing, server.address()]).unwrap();
    let response = client.get_namespace("default", &ReadQuery::default()).await.unwrap();
    assert_eq!(response.value.name, "default");
    assert_eq!(server.lines(), ["GET /v1/namespaces/default"]);
}

#[tokio::test]
async fn an_admin_token_goes_with_every_call_and_is_never_shown() {
    let server = MockServer::start([MockAction::Respond(namespace()), MockAction::Respond(written())]).await;
    let builder = Client::builder([server.url()]).admin_token("a-token-of-some-length");
    let shown = format!("{builder:?}");
    let client = builder.build().unwrap();
    client.get_namespace("default", &ReadQuery::default()).await.unwrap();
    put(&client, IdempotencyKey::Random).await.unwrap();
    for seen in server.requests() {
        assert_eq!(seen.headers["authorization"], "Bearer a-token-of-some-length");
    }
    for shown in [shown, format!("{client:?}")] {
        assert!(!shown.contains("a-token"), "{shown}");
    }
    let error = Client::builder(["127.0.0.1:1"]).admin_token("two\nlines").build().unwrap_err();
    assert!(!error.to_string().contains("two"), "{error}");
}

#[tokio::test]
async fn calls_stay_with_the_endpoint_that_responded_last() {
    let leaving = problem(Problem::new(ErrorCode::ShuttingDown, "going").with_retry_after_ms(60_000));
    let first = MockServer::start([MockAction::Respond(leaving)]).await;
    let second =
        MockServer::start([MockAction::Respond(namespace()), MockAction::Respond(namespace())]).await;
    let client = client(&[&first, &second]);
    for _ in 0..2 {
        client.get_namespace("default", &ReadQuery::default()).await.unwrap();
    }
    assert_eq!((first.requests().len(), second.requests().len()), (1, 2));
    assert_eq!(second.requests()[0].connection, second.requests()[1].connection, "the connection is reused");
}

#[tokio::test]
async fn a_call_ends_as_unreachable_when_no_endpoint_listens() {
    let (_socket, refusing) = refusing();
    let client = Client::builder([refusing]).deadline(SHORT).build().unwrap();
    let error = put(&client, IdempotencyKey::Random).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { attempts: 1.., .. }), "{error}");
    assert_eq!((error.applied(), error.is_retryable()), (Applied::No, true));
}

#[tokio::test]
async fn a_503_is_tried_again_with_the_same_key_and_each_call_has_its_own() {
    let server = MockServer::start([
        MockAction::Respond(no_leader(1)),
        MockAction::Respond(written()),
        MockAction::Respond(written()),
    ])
    .await;
    let client = client(&[&server]);
    let response = put(&client, IdempotencyKey::Random).await.unwrap();
    assert_eq!(response.value, ConfigWritten { mod_revision: 9, created: true });
    assert_eq!(
        (response.revision, response.served_by.as_deref(), response.status),
        (Some(9), Some("n1"), 201)
    );
    put(&client, IdempotencyKey::Random).await.unwrap();
    let seen = server.requests();
    assert_eq!(seen[0].content(), seen[1].content());
    assert_eq!(seen[0].headers["idempotency-key"].len(), 32);
    assert_ne!(seen[1].headers["idempotency-key"], seen[2].headers["idempotency-key"]);
}

#[tokio::test]
async fn a_503_until_the_deadline_is_reported_as_not_applied() {
    let server = MockServer::start([MockAction::Respond(no_leader(60_000))]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Without).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NoLeader));
    assert_eq!((error.applied(), error.is_retryable()), (Applied::No, true));
    assert_eq!(server.requests().len(), 1, "the deadline comes before the time that the server asked for");
}

#[tokio::test]
async fn no_retry_starts_so_late_that_the_deadline_would_hide_the_cause() {
    let server = MockServer::start([MockAction::Respond(no_leader(2_800)), MockAction::Hang]).await;
    let client = client(&[&server]).with_deadline(Duration::from_secs(3));
    let error = put(&client, IdempotencyKey::Random).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::NoLeader), Applied::No));
}

#[tokio::test]
async fn the_retry_after_header_applies_without_retry_after_ms() {
    let response = problem(Problem::new(ErrorCode::Overloaded, "busy")).header("Retry-After", "60");
    let server = MockServer::start([MockAction::Respond(response)]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Random).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::Overloaded));
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_lost_response_is_retried_with_the_identical_request() {
    let first = MockServer::start([MockAction::Close]).await;
    let second = MockServer::start([MockAction::Respond(written())]).await;
    put(&client(&[&first, &second]), IdempotencyKey::Random).await.unwrap();
    assert_eq!(first.requests()[0].content(), second.requests()[0].content());
    assert_eq!(first.requests().len(), 1);
}

#[tokio::test]
async fn a_hanging_endpoint_causes_a_failover() {
    let first = MockServer::start([MockAction::Hang]).await;
    let second = MockServer::start([MockAction::Respond(written())]).await;
    let client = client(&[&first, &second]).with_attempt_timeout(SHORT);
    put(&client, IdempotencyKey::Given("mine".to_owned())).await.unwrap();
    assert_eq!(first.requests()[0].content(), second.requests()[0].content());
    assert_eq!(second.requests()[0].headers["idempotency-key"], "mine");
}

#[tokio::test]
async fn a_replayable_504_is_retried() {
    let server =
        MockServer::start([MockAction::Respond(unknown(true)), MockAction::Respond(written())]).await;
    put(&client(&[&server]), IdempotencyKey::Random).await.unwrap();
    assert_eq!(server.requests()[0].content(), server.requests()[1].content());
}

#[tokio::test]
async fn a_504_that_is_not_replayable_ends_the_call() {
    let server = MockServer::start([MockAction::Respond(unknown(false))]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Random).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { attempts: 1, .. }), "{error}");
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_write_without_a_key_is_never_retried_after_a_lost_response() {
    for step in
        [MockAction::Close, MockAction::Respond(unknown(true)), MockAction::Respond(MockResponse::new(502))]
    {
        let first = MockServer::start([step]).await;
        let second = MockServer::start([MockAction::Respond(written())]).await;
        let error = put(&client(&[&first, &second]), IdempotencyKey::Without).await.unwrap_err();
        assert!(matches!(error, ClientError::OutcomeUnknown { attempts: 1, .. }), "{error}");
        assert_eq!((error.applied(), error.is_retryable()), (Applied::Unknown, false));
        assert_eq!((first.requests().len(), second.requests().len()), (1, 0));
        assert!(!first.requests()[0].headers.contains_key("idempotency-key"));
    }
}

#[tokio::test]
async fn a_write_without_a_key_is_tried_again_after_a_503() {
    let server = MockServer::start([MockAction::Respond(no_leader(1)), MockAction::Respond(written())]).await;
    put(&client(&[&server]), IdempotencyKey::Without).await.unwrap();
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn a_503_from_a_proxy_leaves_the_outcome_unknown() {
    let proxy = MockResponse::foreign(503).body("upstream reset");
    let server = MockServer::start([MockAction::Respond(proxy), MockAction::Respond(written())]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Without).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { attempts: 1, .. }), "{error}");
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_503_after_a_lost_response_leaves_the_outcome_unknown() {
    let server = MockServer::start([MockAction::Close, MockAction::Respond(no_leader(60_000))]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Random).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { attempts: 2, .. }), "{error}");
}

#[tokio::test]
async fn a_read_without_a_response_fails_as_unreachable() {
    let server = MockServer::start([MockAction::Hang]).await;
    let client = client(&[&server]).with_deadline(SHORT);
    let error = client.get_namespace("default", &ReadQuery::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
}

#[tokio::test]
async fn a_key_that_is_still_in_flight_is_waited_for() {
    let in_flight = problem(Problem::new(ErrorCode::IdempotencyInFlight, "wait").with_retry_after_ms(1));
    let server = MockServer::start([
        MockAction::Close,
        MockAction::Respond(in_flight),
        MockAction::Respond(written()),
    ])
    .await;
    put(&client(&[&server]), IdempotencyKey::Random).await.unwrap();
    assert_eq!(server.requests().len(), 3);
}

#[tokio::test]
async fn a_rejected_retry_with_an_idempotency_key_is_definite() {
    let mismatch = problem(Problem::new(ErrorCode::RevisionMismatch, "other").with_revision(3));
    let server = MockServer::start([MockAction::Close, MockAction::Respond(mismatch)]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Random).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::RevisionMismatch), Applied::No));
}

#[tokio::test]
async fn a_full_disk_after_a_lost_response_leaves_the_outcome_unknown() {
    let full = problem(Problem::new(ErrorCode::DiskReserve, "full"));
    let server = MockServer::start([MockAction::Close, MockAction::Respond(full)]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Random).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::DiskReserve), Applied::Unknown));
}

#[tokio::test]
async fn an_older_node_or_a_new_schema_after_a_lost_response_leaves_the_outcome_unknown() {
    let invalid = |detail| Problem::new(ErrorCode::InvalidField, detail);
    let mut unfit = invalid("the value does not fit");
    unfit.violation = Some(Box::new(crate::config::SchemaViolation {
        key: String::new(),
        prefix: String::new(),
        pointer: String::new(),
        message: String::new(),
    }));
    for (rejection, is_unsupported) in [
        (Problem::new(ErrorCode::RouteNotFound, "no route matches"), true),
        (invalid("query: Failed to deserialize query string: message: unknown field `message`"), true),
        (invalid("this request takes no query parameters, it has \"message=a\""), true),
        (unfit, false),
    ] {
        let server = MockServer::start([MockAction::Close, MockAction::Respond(problem(rejection))]).await;
        let error = put(&client(&[&server]).with_message("a"), IdempotencyKey::Random).await.unwrap_err();
        assert_eq!((error.is_unsupported(), error.applied()), (is_unsupported, Applied::Unknown), "{error}");
    }
}

#[tokio::test]
async fn a_rejected_claim_after_a_lost_response_leaves_the_outcome_unknown() {
    let lock_held = Problem::new(ErrorCode::LockHeld, "held");
    let server =
        MockServer::start([MockAction::Close, MockAction::Respond(problem(lock_held.clone()))]).await;
    let request = ClaimRequest { session: Some("s".to_owned()), ..ClaimRequest::default() };
    let error = client(&[&server]).put_claim("default", "a", "mine", &request).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::LockHeld), Applied::Unknown));

    let server = MockServer::start([MockAction::Respond(problem(lock_held))]).await;
    let error = client(&[&server]).put_claim("default", "a", "mine", &request).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::LockHeld), Applied::No));
}

#[tokio::test]
async fn a_foreign_response_is_a_protocol_error() {
    let server = MockServer::start([
        MockAction::Respond(MockResponse::foreign(404).body("not here")),
        MockAction::Respond(MockResponse::new(200).body("<html>")),
    ])
    .await;
    let client = client(&[&server]);
    // A write without a key is not retried.
    let error = put(&client, IdempotencyKey::Without).await.unwrap_err();
    assert!(matches!(error, ClientError::Protocol { status: 404, .. }), "{error}");
    assert_eq!(error.applied(), Applied::Unknown);
    let error = client.put_namespace("default").await.unwrap_err();
    assert!(matches!(error, ClientError::Protocol { status: 200, .. }), "{error}");
    assert_eq!(error.applied(), Applied::Yes);
}

#[tokio::test]
async fn a_name_that_would_reach_another_resource_is_not_sent() {
    let server = MockServer::start([]).await;
    let client = client(&[&server]);
    for key in ["..", "a/../b", "a//b", "", "%2e%2e/x/."] {
        let error = client.delete_config("default", key, &WriteOptions::default()).await.unwrap_err();
        assert!(matches!(error, ClientError::InvalidRequest(_)), "{key:?}: {error}");
        assert_eq!(error.applied(), Applied::No);
    }
    assert!(client.put_namespace("..").await.is_err());
    assert_eq!(server.requests(), []);
}

#[tokio::test]
async fn conditions_and_guards_of_a_write_become_headers() {
    let server = MockServer::start([
        MockAction::Respond(written()),
        MockAction::Respond(MockResponse::new(204)),
        MockAction::Respond(MockResponse::new(204)),
    ])
    .await;
    let client = client(&[&server]);
    let guarded = WriteOptions {
        condition: WriteCondition::Revision(ETag(8)),
        guard: Some(WriteGuard::lock("jobs/a", 7)),
        managed_by: Some("git".to_owned()),
        idempotency_key: IdempotencyKey::Random,
        ..WriteOptions::default()
    };
    client.put_config("default", "app/a b", vec![0_u8, 255], "image/png", &guarded).await.unwrap();
    for condition in [WriteCondition::Absent, WriteCondition::Present] {
        let options = WriteOptions { condition, ..WriteOptions::default() };
        client.delete_config("default", "app/a", &options).await.unwrap();
    }
    let seen = server.requests();
    assert_eq!(seen[0].line(), "PUT /v1/namespaces/default/config/app/a%20b");
    assert_eq!(seen[0].body, [0, 255]);
    for (name, value) in [
        ("if-match", "\"8\""),
        ("holdfast-path", "/v1/namespaces/default/config/app/a%20b"),
        ("holdfast-guard", "lock=jobs/a; token=7"),
        ("holdfast-managed-by", "git"),
        ("content-type", "image/png"),
    ] {
        assert_eq!(seen[0].headers[name], value);
    }
    assert_eq!(seen[1].headers["if-none-match"], "*");
    assert_eq!(seen[2].headers["if-match"], "*");
}

#[tokio::test]
async fn a_value_is_read_with_its_type_and_revision_unless_it_is_unchanged() {
    let value =
        MockResponse::new(200).header("ETag", "\"9\"").header("Content-Type", "text/plain").body("abc");
    let server = MockServer::start([
        MockAction::Respond(value),
        MockAction::Respond(MockResponse::new(304).header("ETag", "\"9\"")),
    ])
    .await;
    let client = client(&[&server]);
    let read = ReadQuery { min_revision: Some(9), ..ReadQuery::default() };
    let value = client.get_config("default", "app/a", &read).await.unwrap().value;
    assert_eq!((value.bytes.as_ref(), value.content_type.as_deref()), (&b"abc"[..], Some("text/plain")));
    assert_eq!(value.mod_revision, 9);
    let unchanged = client
        .get_config_if_changed("default", "app/a", ETag(value.mod_revision), &ReadQuery::default())
        .await
        .unwrap();
    assert_eq!(unchanged.value, None);
    let seen = server.requests();
    assert_eq!(seen[0].path, "/v1/namespaces/default/config/app/a?min_revision=9");
    assert_eq!(seen[1].headers["if-none-match"], "\"9\"");
}

#[tokio::test]
async fn a_waiting_claim_gets_its_waiting_time_on_top_of_every_limit() {
    let (respond, signal) = tokio::sync::oneshot::channel();
    let server = MockServer::start([MockAction::RespondWhen(signal, json(201, &held("mine", "s")))]).await;
    let client = client(&[&server]).with_attempt_timeout(SHORT).with_deadline(SHORT);
    let request = ClaimRequest { wait_ms: 60_000, ..ClaimRequest::default() };
    let claim = tokio::spawn(async move { client.put_claim("default", "a", "mine", &request).await });
    server.wait_for(1).await;
    tokio::time::sleep(SHORT * 3).await;
    respond.send(()).unwrap();
    assert_eq!(claim.await.unwrap().unwrap().value, held("mine", "s"));
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn the_path_of_an_endpoint_precedes_every_request() {
    for path in ["/a/holdfast", "/a/holdfast/"] {
        let server = MockServer::start([MockAction::Respond(written())]).await;
        let client = Client::new([server.address() + path]).unwrap();
        put(&client, IdempotencyKey::Random).await.unwrap();
        let escape = client.delete_config("default", "../../../../../x", &WriteOptions::default()).await;
        assert!(matches!(escape, Err(ClientError::InvalidRequest(_))), "{escape:?}");
        assert_eq!(server.lines(), ["PUT /a/holdfast/v1/namespaces/default/config/app/a"]);
    }
}

#[tokio::test]
async fn a_weak_etag_names_the_revision() {
    let server =
        MockServer::start([MockAction::Respond(MockResponse::new(200).header("ETag", "W/\"7\"").body("a"))])
            .await;
    let value = client(&[&server]).get_config("default", "a", &ReadQuery::default()).await.unwrap().value;
    assert_eq!(value.mod_revision, 7);
}

#[tokio::test]
async fn a_429_that_is_not_retryable_ends_the_call() {
    let mut stored = Problem::new(ErrorCode::Overloaded, "limit reached");
    stored.retryable = false;
    let server = MockServer::start([MockAction::Respond(problem(stored))]).await;
    let error = put(&client(&[&server]), IdempotencyKey::Random).await.unwrap_err();
    assert_eq!((error.code(), server.requests().len()), (Some(ErrorCode::Overloaded), 1));
}

#[test]
fn an_endpoint_is_a_host_with_an_optional_port_and_path() {
    for good in ["127.0.0.1:7700", "http://localhost:7700", "http://[::1]:7700/", "localhost/api"] {
        assert!(Client::new([good]).is_ok(), "{good}");
    }
    for bad in ["", "ftp://localhost:7700", "http://localhost/?a", "http://user@localhost", "localhost:x"] {
        assert!(Client::new([bad]).is_err(), "{bad}");
    }
    assert_eq!(Client::new(["https://localhost:7700"]).is_ok(), cfg!(feature = "tls"));
    assert!(Client::new(Vec::<String>::new()).is_err());
}
