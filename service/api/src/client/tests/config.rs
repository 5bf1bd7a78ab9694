//! The requests and responses of config history, transaction and election calls.

use serde_json::json;

use crate::{
    claims::{ClaimRequest, ClaimView},
    client::{
        ClientError, IdempotencyKey, InvalidRequest, TxnOptions, WriteCondition, WriteOptions,
        tests::{
            client, held, json,
            mock_server::{MockAction, MockResponse, MockServer},
            with_timeout,
        },
    },
    config::{
        ConfigDiff, ConfigHistory, ConfigWrite, ETag, RollbackRequest, TxnAnswer, TxnKey, TxnOp, TxnRequest,
        WriteGuard,
    },
    elections::ElectionView,
    query::{DiffQuery, HistoryQuery, ReadQuery},
};

#[tokio::test]
async fn history_and_diff_requests_have_the_key_in_their_path() {
    let history =
        ConfigHistory { key: "a/b c".to_owned(), versions: Vec::new(), revision: 9, next_cursor: None };
    let diff = ConfigDiff {
        key: "a/b c".to_owned(),
        from: 3,
        to: 9,
        equal: true,
        unified: Some(String::new()),
        from_sha256: None,
        to_sha256: None,
    };
    let server =
        MockServer::start([MockAction::Respond(json(200, &history)), MockAction::Respond(json(200, &diff))])
            .await;
    let client = client(&[&server]);
    let query = HistoryQuery { limit: Some(2), ..HistoryQuery::default() };
    assert_eq!(client.config_history("default", "a/b c", &query).await.unwrap().value, history);
    let query = DiffQuery { from: 3, to: None, consistency: None, min_revision: None };
    assert_eq!(client.diff_config("default", "a/b c", &query).await.unwrap().value, diff);
    assert_eq!(
        server.lines(),
        [
            "GET /v1/namespaces/default/history/a/b%20c?limit=2",
            "GET /v1/namespaces/default/diff/a/b%20c?from=3"
        ]
    );
}

#[tokio::test]
async fn a_rollback_is_a_guarded_write_that_replays() {
    let write = ConfigWrite { key: "a".to_owned(), create_revision: 1, mod_revision: 9, version: 3 };
    let server = MockServer::start([MockAction::Close, MockAction::Respond(json(200, &write))]).await;
    let options = WriteOptions {
        condition: WriteCondition::Revision(ETag(8)),
        guard: Some(WriteGuard::election("leader", 7)),
        managed_by: Some("git".to_owned()),
        ..WriteOptions::default()
    };
    let client = client(&[&server]);
    let request = RollbackRequest { to_revision: 3 };
    let response = client.rollback_config("default", "a", &request, &options).await.unwrap();
    assert_eq!(response.value, write);
    let seen = server.requests();
    assert_eq!(seen[0].content(), seen[1].content());
    assert_eq!(seen[1].line(), "POST /v1/namespaces/default/rollback/a");
    assert_eq!(seen[1].json(), json!({"to_revision": 3}));
    let header = |name: &str| seen[1].headers[name].as_str();
    assert_eq!(header("if-match"), "\"8\"");
    assert_eq!(header("holdfast-guard"), "election=leader; token=7");
    assert_eq!(header("holdfast-managed-by"), "git");
    assert_eq!(header("idempotency-key").len(), 32);
}

#[tokio::test]
async fn a_transaction_replays_under_the_callers_key() {
    let response = TxnAnswer { succeeded: false, revision: 9, results: Vec::new() };
    let server = MockServer::start([MockAction::Close, MockAction::Respond(json(200, &response))]).await;
    let request =
        TxnRequest { success: vec![TxnOp::Delete(TxnKey { key: "a".to_owned() })], ..TxnRequest::default() };
    let options = TxnOptions {
        guard: Some(WriteGuard::lock("jobs", 7)),
        idempotency_key: IdempotencyKey::Given("mine".to_owned()),
    };
    let value = client(&[&server]).txn("default", &request, &options).await.unwrap().value;
    assert_eq!(value, response);
    let seen = server.requests();
    assert_eq!(seen[0].content(), seen[1].content());
    assert_eq!(seen[1].line(), "POST /v1/namespaces/default/txn");
    assert_eq!(seen[1].json(), json!({"success": [{"delete": {"key": "a"}}]}));
    assert_eq!(seen[1].headers["idempotency-key"], "mine");
    assert_eq!(seen[1].headers["holdfast-guard"], "lock=jobs; token=7");
}

#[tokio::test]
async fn only_a_put_accepts_a_session() {
    let written = MockResponse::new(201).header("ETag", "\"9\"");
    let server = MockServer::start([MockAction::Respond(written)]).await;
    let client = client(&[&server]);
    let options = WriteOptions { session: Some("s:1".to_owned()), ..WriteOptions::default() };
    client.put_config("default", "a", "v", "text/plain", &options).await.unwrap();
    let refused = |error: ClientError| {
        let session = matches!(error, ClientError::InvalidRequest(InvalidRequest::Session));
        assert!(session, "{error}");
    };
    refused(client.delete_config("default", "a", &options).await.unwrap_err());
    let request = RollbackRequest { to_revision: 3 };
    refused(client.rollback_config("default", "a", &request, &options).await.unwrap_err());
    assert_eq!(server.lines(), ["PUT /v1/namespaces/default/config/a?session=s:1"]);
}

#[tokio::test]
async fn candidate_calls_use_the_election_paths() {
    let claim = held("me", "s-1");
    let view = ElectionView {
        namespace: "default".to_owned(),
        name: "a/b".to_owned(),
        leader: None,
        published: None,
        queue: Vec::new(),
        last_token: 0,
        delay_remaining_ms: None,
    };
    let server = MockServer::start([
        MockAction::Respond(json(201, &claim)),
        MockAction::Respond(json(201, &claim)),
        MockAction::Respond(json(200, &claim)),
        MockAction::Respond(json(200, &view)),
        MockAction::Respond(MockResponse::new(204)),
    ])
    .await;
    let client = client(&[&server]);
    let request = ClaimRequest::default();
    let query = ReadQuery::default();
    assert_eq!(client.put_candidate("default", "a/b", "me", &request).await.unwrap().value, claim);
    assert_eq!(client.post_candidate("default", "a/b", &request).await.unwrap().value, claim);
    assert!(matches!(
        client.get_candidate("default", "a/b", "me", &query).await.unwrap().value,
        ClaimView::Held(_)
    ));
    assert_eq!(client.get_election("default", "a/b", &query).await.unwrap().value, view);
    client.delete_candidate("default", "a/b", "me").await.unwrap();
    let path_prefix = "/v1/namespaces/default/elections/a%2Fb";
    assert_eq!(
        server.lines(),
        [
            format!("PUT {path_prefix}/candidates/me"),
            format!("POST {path_prefix}/candidates"),
            format!("GET {path_prefix}/candidates/me"),
            format!("GET {path_prefix}"),
            format!("DELETE {path_prefix}/candidates/me"),
        ]
    );
}

#[tokio::test]
async fn a_campaign_returns_a_lock_guard() {
    let server = MockServer::start([
        MockAction::Respond(json(201, &held("me", "c-42"))),
        MockAction::Respond(MockResponse::new(204)),
    ])
    .await;
    let guard =
        with_timeout(client(&[&server]).campaign("default", "a").claim("me").acquire()).await.unwrap();
    assert!(guard.is_held());
    with_timeout(guard.release()).await.unwrap();
    let path_prefix = "/v1/namespaces/default/elections/a/candidates/me";
    assert_eq!(server.lines(), [format!("PUT {path_prefix}"), format!("DELETE {path_prefix}")]);
}
