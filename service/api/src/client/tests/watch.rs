//! Watches: the items delivered across broken connections, and the resume position.

use std::time::Duration;

use serde_json::json;
use tokio::sync::oneshot;

use crate::claims::ClaimMode;
use crate::{
    ErrorCode, Problem,
    claims::EndReason,
    client::{
        AttemptError, Client, ClientError, ProtocolError, StreamFault, Watch, WatchError, WatchItem, Watched,
        tests::{
            client,
            mock_server::{MockAction, MockResponse, MockServer, RecordedRequest, StreamChunk, StreamEnd},
            problem, refusing, unhedged, with_timeout,
        },
    },
    query::{EventsQuery, Initial, WatchQuery},
    watch::{Change, EventId, LockChange, SessionChange},
};

/// Longer than a busy machine needs to send a frame, short enough to wait for.
const SILENCE: Duration = Duration::from_secs(1);

fn change(revision: u64) -> String {
    let data =
        json!({"revision": revision, "changes": [{"op": "delete", "key": "a", "mod_revision": revision}]});
    format!("id: ab-{revision}\nevent: change\ndata: {data}\n\n")
}

fn progress(revision: u64) -> String {
    format!("id: ab-{revision}\nevent: progress\ndata: {{\"revision\":{revision}}}\n\n")
}

fn error(problem: &Problem) -> String {
    format!("event: error\ndata: {}\n\n", serde_json::to_string(problem).unwrap())
}

fn state(revision: u64, keys: &[&str], more: bool) -> String {
    let items = keys.iter().map(|key| {
        json!({"key": key, "value": "v", "content_type": "text/plain", "create_revision": 1, "mod_revision": 1, "version": 1})
    });
    let data = json!({"revision": revision, "items": items.collect::<Vec<_>>(), "more": more});
    let id = if more { String::new() } else { format!("id: ab-{revision}\n") };
    format!("{id}event: state\ndata: {data}\n\n")
}

fn stream(text: impl AsRef<str>, end: StreamEnd) -> MockAction {
    MockAction::Stream(vec![StreamChunk::text(text.as_ref())], end)
}

fn position(revision: u64) -> EventId {
    EventId { history_id: 0xab, revision }
}

fn watch_of(client: &Client) -> Watch<Change> {
    client.watch_config("default", &WatchQuery { prefix: vec!["a/".to_owned()], ..WatchQuery::default() })
}

/// Summarizes an item: `change 5`, `progress 5`, `state 5 a,b`.
fn short(item: &WatchItem<Change>) -> String {
    match item {
        WatchItem::State(state) => {
            assert!(!state.more, "a state is delivered complete");
            let keys: Vec<&str> = state.items.iter().map(|item| item.key.as_str()).collect();
            format!("state {} {}", state.revision, keys.join(","))
        }
        WatchItem::Change(event) => format!("change {}", event.revision),
        WatchItem::Progress(progress) => format!("progress {}", progress.revision),
    }
}

async fn items(watch: &mut Watch<Change>, count: usize) -> Vec<String> {
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(short(&with_timeout(watch.next()).await.unwrap()));
    }
    items
}

fn last_event_id(seen: &RecordedRequest) -> Option<&str> {
    seen.headers.get("last-event-id").map(String::as_str)
}

#[tokio::test]
async fn events_are_ordered_and_state_batches_are_merged() {
    let text = [state(4, &["a", "b"], true), state(4, &["c"], false), change(5), progress(7)].concat();
    let server = MockServer::start([stream(text, StreamEnd::Stay)]).await;
    let query = WatchQuery { initial: Some(Initial::State), ..WatchQuery::default() };
    let mut watch = client(&[&server]).watch_config("default", &query);
    assert_eq!(items(&mut watch, 3).await, ["state 4 a,b,c", "change 5", "progress 7"]);
    assert_eq!(watch.position(), Some(position(7)));
    let seen = &server.requests()[0];
    assert_eq!(seen.line(), "GET /v1/namespaces/default/watch?initial=state");
    assert_eq!((seen.headers["accept"].as_str(), last_event_id(seen)), ("text/event-stream", None));
}

#[tokio::test]
async fn a_watch_resumes_after_the_last_complete_frame() {
    let whole = change(6);
    for cut in 1..whole.len() {
        let text = change(5) + &whole[..cut];
        let first = MockServer::start([stream(text, StreamEnd::Break)]).await;
        let second = MockServer::start([stream([change(6), change(7)].concat(), StreamEnd::Stay)]).await;
        let query = WatchQuery {
            prefix: vec!["a/".to_owned(), "b/".to_owned()],
            from_revision: Some(5),
            ..WatchQuery::default()
        };
        let mut watch = client(&[&first, &second]).watch_config("default", &query);
        assert_eq!(items(&mut watch, 3).await, ["change 5", "change 6", "change 7"], "cut at {cut}");
        assert_eq!(
            first.lines(),
            ["GET /v1/namespaces/default/watch?prefix=a%2F&prefix=b%2F&from_revision=5"]
        );
        assert_eq!(second.lines(), ["GET /v1/namespaces/default/watch?prefix=a%2F&prefix=b%2F"]);
        assert_eq!(last_event_id(&second.requests()[0]), Some("ab-5"));
    }
}

#[tokio::test]
async fn duplicates_after_a_reconnect_are_dropped() {
    let again = [progress(4), change(4), change(5), progress(5), change(6)].concat();
    let server = MockServer::start([
        stream([change(4), change(5)].concat(), StreamEnd::Finish),
        stream(again, StreamEnd::Stay),
    ])
    .await;
    let mut watch = watch_of(&client(&[&server]));
    assert_eq!(items(&mut watch, 4).await, ["change 4", "change 5", "progress 5", "change 6"]);
}

#[tokio::test]
async fn a_partial_state_is_requested_again() {
    let server = MockServer::start([
        stream(state(4, &["a"], true), StreamEnd::Break),
        stream([state(9, &["b"], true), state(9, &["c"], false)].concat(), StreamEnd::Stay),
    ])
    .await;
    let query = WatchQuery { initial: Some(Initial::State), ..WatchQuery::default() };
    let mut watch = client(&[&server]).watch_config("default", &query);
    assert_eq!(items(&mut watch, 1).await, ["state 9 b,c"]);
    let seen = server.requests();
    assert_eq!(seen[0].line(), seen[1].line());
    assert_eq!(last_event_id(&seen[1]), None);
}

#[tokio::test]
async fn a_retryable_stream_error_resumes_on_another_endpoint() {
    let leaving =
        Problem::new(ErrorCode::ShuttingDown, "going").with_resume(position(5)).with_retry_after_ms(60_000);
    let first = MockServer::start([stream(change(5) + &error(&leaving), StreamEnd::Finish)]).await;
    let second = MockServer::start([stream(change(6), StreamEnd::Stay)]).await;
    let mut watch = watch_of(&client(&[&first, &second]));
    assert_eq!(items(&mut watch, 2).await, ["change 5", "change 6"]);
    assert_eq!(last_event_id(&second.requests()[0]), Some("ab-5"));
}

#[tokio::test]
async fn a_slow_reader_resumes_at_the_reported_position() {
    let slow = Problem::new(ErrorCode::Overloaded, "slow reader").with_resume(position(7));
    let server = MockServer::start([
        stream(error(&slow), StreamEnd::Finish),
        stream(change(8), StreamEnd::Break),
        stream(error(&slow), StreamEnd::Finish),
        stream(change(9), StreamEnd::Stay),
    ])
    .await;
    let mut watch = watch_of(&client(&[&server]));
    assert_eq!(items(&mut watch, 2).await, ["change 8", "change 9"]);
    let seen = server.requests();
    let asked: Vec<_> = seen.iter().map(last_event_id).collect();
    assert_eq!(asked, [None, Some("ab-7"), Some("ab-8"), Some("ab-8")], "a position never goes back");
}

#[tokio::test]
async fn a_resume_position_within_the_state_is_ignored() {
    let slow = Problem::new(ErrorCode::Overloaded, "slow reader").with_resume(position(4));
    let server = MockServer::start([
        stream(state(4, &["a"], true) + &error(&slow), StreamEnd::Finish),
        stream(state(5, &["a"], false), StreamEnd::Stay),
    ])
    .await;
    let query = WatchQuery { initial: Some(Initial::State), ..WatchQuery::default() };
    let mut watch = client(&[&server]).watch_config("default", &query);
    assert_eq!(items(&mut watch, 1).await, ["state 5 a"]);
    assert_eq!(last_event_id(&server.requests()[1]), None);
}

#[tokio::test]
async fn an_unavailable_node_is_skipped() {
    let electing = Problem::new(ErrorCode::NoLeader, "electing").with_retry_after_ms(1);
    let server = MockServer::start([
        MockAction::Respond(problem(electing.clone())),
        MockAction::Respond(MockResponse::new(502)),
        stream(change(5), StreamEnd::Break),
        MockAction::Respond(problem(electing)),
        stream(change(6), StreamEnd::Stay),
    ])
    .await;
    let (_socket, refusing) = refusing();
    let mut watch = watch_of(&unhedged(Client::builder([refusing, server.address()])));
    assert_eq!(items(&mut watch, 2).await, ["change 5", "change 6"]);
}

/// Returns the errors of two watches that get this problem: as the response, and as an event.
async fn ends_with(rejection: &Problem) -> [WatchError; 2] {
    let at_once = MockServer::start([MockAction::Respond(problem(rejection.clone()))]).await;
    let within = MockServer::start([stream(change(5) + &error(rejection), StreamEnd::Finish)]).await;
    let mut watch = watch_of(&client(&[&within]));
    assert_eq!(items(&mut watch, 1).await, ["change 5"]);
    [
        with_timeout(watch_of(&client(&[&at_once])).next()).await.unwrap_err(),
        with_timeout(watch.next()).await.unwrap_err(),
    ]
}

#[tokio::test]
async fn compaction_is_returned_to_the_caller() {
    let compacted = Problem::new(ErrorCode::RevisionCompacted, "gone").with_revision(42);
    for error in ends_with(&compacted).await {
        assert!(matches!(&error, WatchError::Compacted(problem) if problem.revision == Some(42)), "{error}");
        assert_eq!(error.code(), Some(ErrorCode::RevisionCompacted));
    }
}

#[tokio::test]
async fn a_changed_history_is_returned_to_the_caller() {
    for error in ends_with(&Problem::new(ErrorCode::HistoryChanged, "restored")).await {
        assert!(matches!(error, WatchError::HistoryChanged(_)), "{error}");
    }
    let text = change(5) + &change(6).replace("ab-6", "ac-6");
    let server = MockServer::start([stream(text, StreamEnd::Stay)]).await;
    let mut watch = watch_of(&client(&[&server]));
    assert_eq!(items(&mut watch, 1).await, ["change 5"]);
    let error = with_timeout(watch.next()).await.unwrap_err();
    assert!(matches!(error, WatchError::HistoryChanged(_)), "{error}");
}

#[tokio::test]
async fn a_missing_namespace_or_session_is_returned_to_the_caller() {
    for code in [ErrorCode::NamespaceNotFound, ErrorCode::SessionNotFound, ErrorCode::SessionExpired] {
        for error in ends_with(&Problem::new(code, "gone")).await {
            assert!(matches!(&error, WatchError::Gone(problem) if problem.code() == code), "{error}");
        }
    }
}

#[tokio::test]
async fn a_rejected_request_is_returned_to_the_caller() {
    for error in ends_with(&Problem::new(ErrorCode::FutureRevision, "not yet")).await {
        assert!(matches!(error, WatchError::Failed(ClientError::Problem(_))), "{error}");
        assert_eq!(error.code(), Some(ErrorCode::FutureRevision));
    }
}

#[tokio::test]
async fn a_watch_resumes_after_an_error_and_from_a_given_position() {
    let missing = problem(Problem::new(ErrorCode::NamespaceNotFound, "gone"));
    let server = MockServer::start([MockAction::Respond(missing), stream(change(8), StreamEnd::Stay)]).await;
    let query = WatchQuery { from_revision: Some(3), ..WatchQuery::default() };
    let mut watch = client(&[&server]).watch_config("default", &query).after(position(7));
    assert!(matches!(with_timeout(watch.next()).await, Err(WatchError::Gone(_))));
    assert_eq!(items(&mut watch, 1).await, ["change 8"]);
    for seen in server.requests() {
        assert_eq!(
            (seen.line().as_str(), last_event_id(&seen)),
            ("GET /v1/namespaces/default/watch", Some("ab-7"))
        );
    }
}

#[tokio::test]
async fn comments_do_not_keep_a_silent_connection_alive() {
    let silent = vec![StreamChunk::text(change(5)), StreamChunk::text(": still here\n\n: still here")];
    let first = MockServer::start([MockAction::Stream(silent, StreamEnd::Stay)]).await;
    let second = MockServer::start([stream(change(6), StreamEnd::Stay)]).await;
    let client = unhedged(Client::builder([first.address(), second.address()]).silence_limit(SILENCE));
    let mut watch = watch_of(&client);
    assert_eq!(items(&mut watch, 2).await, ["change 5", "change 6"]);
    first.wait_for_closed_streams(1).await;
}

#[tokio::test]
async fn buffered_events_are_delivered_to_a_late_caller() {
    let (resume, wait) = oneshot::channel();
    let chunks = vec![StreamChunk::text(change(5)), StreamChunk::Wait(wait), StreamChunk::text(change(6))];
    let server = MockServer::start([MockAction::Stream(chunks, StreamEnd::Stay)]).await;
    let client = unhedged(Client::builder([server.address()]).silence_limit(SILENCE));
    let mut watch = watch_of(&client);
    assert_eq!(items(&mut watch, 1).await, ["change 5"]);
    resume.send(()).unwrap();
    tokio::time::sleep(SILENCE * 5 / 4).await;
    assert_eq!(items(&mut watch, 1).await, ["change 6"]);
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn before_the_first_item_the_deadline_ends_a_watch() {
    let (_socket, refusing) = refusing();
    let client = Client::builder([refusing]).deadline(Duration::from_millis(60)).build().unwrap();
    let mut watch = watch_of(&client);
    for _ in 0..2 {
        let error = with_timeout(watch.next()).await.unwrap_err();
        let unreachable = matches!(error, WatchError::Failed(ClientError::Unreachable { attempts: 1.., .. }));
        assert!(unreachable, "{error}");
    }
}

#[tokio::test]
async fn after_the_first_item_a_watch_retries_forever_and_reports_the_error() {
    let server = MockServer::start([stream(change(5), StreamEnd::Break)]).await;
    let client = unhedged(Client::builder([server.address()]).deadline(Duration::from_millis(1)));
    let mut watch = watch_of(&client);
    assert_eq!(items(&mut watch, 1).await, ["change 5"]);
    assert!(watch.trouble().is_none());
    tokio::select! {
        item = watch.next() => panic!("{item:?}"),
        _ = server.wait_for(4) => {}
    }
    assert!(matches!(watch.trouble(), Some(AttemptError::NoAnswer(_))), "{:?}", watch.trouble());
}

#[tokio::test]
async fn next_is_cancel_safe() {
    let (resume, wait) = oneshot::channel();
    let text = change(6);
    let (begin, rest) = text.split_at(20);
    let chunks = vec![
        StreamChunk::text(change(5) + begin),
        StreamChunk::Wait(wait),
        StreamChunk::text(rest),
        StreamChunk::text(change(7)),
    ];
    let server = MockServer::start([MockAction::Stream(chunks, StreamEnd::Stay)]).await;
    let mut watch = watch_of(&client(&[&server]));
    assert_eq!(items(&mut watch, 1).await, ["change 5"]);
    assert!(tokio::time::timeout(Duration::from_millis(20), watch.next()).await.is_err());
    resume.send(()).unwrap();
    assert_eq!(items(&mut watch, 2).await, ["change 6", "change 7"]);
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn dropping_a_watch_closes_its_connection() {
    let server = MockServer::start([stream(change(5), StreamEnd::Stay)]).await;
    let mut watch = watch_of(&client(&[&server]));
    assert_eq!(items(&mut watch, 1).await, ["change 5"]);
    drop(watch);
    server.wait_for_closed_streams(1).await;
}

#[tokio::test]
async fn changes_before_from_revision_are_skipped() {
    let server =
        MockServer::start([stream([progress(5), change(6), change(9)].concat(), StreamEnd::Stay)]).await;
    let query = WatchQuery { from_revision: Some(9), ..WatchQuery::default() };
    let mut watch = client(&[&server]).watch_config("default", &query);
    assert_eq!(items(&mut watch, 2).await, ["progress 5", "change 9"]);
}

async fn fault(text: &str, initial: Option<Initial>) -> ProtocolError {
    let server = MockServer::start([stream(text, StreamEnd::Stay)]).await;
    let query = WatchQuery { initial, ..WatchQuery::default() };
    let error = with_timeout(client(&[&server]).watch_config("default", &query).next()).await.unwrap_err();
    let WatchError::Failed(ClientError::Protocol { status: 200, detail }) = error else { panic!("{error}") };
    detail
}

#[tokio::test]
async fn a_malformed_stream_ends_the_watch() {
    let is = |expected: StreamFault, found: ProtocolError| {
        assert!(matches!(&found, ProtocolError::Stream(fault) if *fault == expected), "{found}");
    };
    is(StreamFault::UnknownEvent, fault("data: 1\n\n", None).await);
    is(StreamFault::Id, fault(&change(5).replace("ab-5", "ab-6"), None).await);
    is(StreamFault::Id, fault(&change(5).replace("id: ab-5\n", ""), None).await);
    is(StreamFault::State, fault(&state(5, &["a"], false), None).await);
    is(StreamFault::State, fault(&change(5), Some(Initial::State)).await);
    let moved = state(5, &["a"], true) + &state(6, &["b"], false);
    is(StreamFault::State, fault(&moved, Some(Initial::State)).await);
    let data = fault("id: ab-5\nevent: change\ndata: {}\n\n", None).await;
    assert!(matches!(data, ProtocolError::Body(_)), "{data}");
    let page = MockResponse::new(200).header("Content-Type", "text/html").body("<html>");
    let server = MockServer::start([MockAction::Respond(page)]).await;
    let error = with_timeout(watch_of(&client(&[&server])).next()).await.unwrap_err();
    let header = ProtocolError::Header("Content-Type").to_string();
    assert!(error.to_string().contains(&header), "{error}");
}

fn event<C: Watched>(item: WatchItem<C>) -> Vec<C> {
    let WatchItem::Change(event) = item else { panic!("{item:?}") };
    event.changes
}

#[tokio::test]
async fn locks_and_elections_are_watched_in_the_same_way() {
    let data = json!({"revision": 5, "changes": [{"op": "queued", "claim": "c", "session": "s"}]});
    let text = format!("id: ab-5\nevent: change\ndata: {data}\n\n");
    let server =
        MockServer::start([stream(&text, StreamEnd::Finish), stream(&text, StreamEnd::Finish)]).await;
    let client = client(&[&server]);
    let query = EventsQuery { from_revision: Some(5), ..EventsQuery::default() };
    let queued = LockChange::Queued {
        claim: "c".to_owned(),
        session: "s".to_owned(),
        mode: ClaimMode::Exclusive,
        permits: None,
    };
    let mut lock = client.watch_lock("default", "jobs/a", &query);
    assert_eq!(event(with_timeout(lock.next()).await.unwrap()), std::slice::from_ref(&queued));
    let mut election = client.watch_election("default", "jobs/a", &query);
    assert_eq!(event(with_timeout(election.next()).await.unwrap()), [queued]);
    let path_prefix =
        |kind: &str| format!("GET /v1/namespaces/default/{kind}/jobs%2Fa/events?from_revision=5");
    assert_eq!(server.lines(), [path_prefix("locks"), path_prefix("elections")]);
}

#[tokio::test]
async fn the_watch_of_a_session_ends_with_it() {
    let data =
        json!({"revision": 5, "changes": [{"op": "session-ended", "session": "s", "reason": "expired"}]});
    let server =
        MockServer::start([stream(format!("id: ab-5\nevent: change\ndata: {data}\n\n"), StreamEnd::Finish)])
            .await;
    let mut watch = client(&[&server]).watch_session("s", &EventsQuery::default());
    let ended = SessionChange::SessionEnded { session: "s".to_owned(), reason: EndReason::Expired };
    assert_eq!(event(with_timeout(watch.next()).await.unwrap()), [ended]);
    for _ in 0..2 {
        assert!(matches!(with_timeout(watch.next()).await, Err(WatchError::Ended)));
    }
    assert_eq!(server.lines(), ["GET /v1/sessions/s/events"]);
}

fn expired_after(revision: u64) -> MockAction {
    let expired = Problem::new(ErrorCode::Unauthenticated, "the token has expired");
    stream(change(revision) + &error(&expired), StreamEnd::Finish)
}

#[tokio::test]
async fn a_watch_waits_for_its_token_file_to_be_renewed() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "old").unwrap();
    let (respond, signal) = oneshot::channel();
    let rejected =
        MockAction::RespondWhen(signal, problem(Problem::new(ErrorCode::Unauthenticated, "expired")));
    let server = MockServer::start([expired_after(5), rejected, stream(change(6), StreamEnd::Stay)]).await;
    let mut watch = watch_of(&unhedged(Client::builder([server.url()]).token_file(file.path()).unwrap()));
    let (items, ()) = tokio::join!(items(&mut watch, 2), async {
        server.wait_for(2).await;
        std::fs::write(&file, "new").unwrap();
        respond.send(()).unwrap();
    });
    assert_eq!(items, ["change 5", "change 6"]);
    let resumed = &server.requests()[2];
    assert_eq!(
        (resumed.headers["authorization"].as_str(), last_event_id(resumed)),
        ("Bearer new", Some("ab-5"))
    );
}

#[tokio::test]
async fn a_watch_fails_if_its_token_is_fixed_or_is_not_renewed_in_time() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "old").unwrap();
    for is_fixed in [true, false] {
        let rejections = (0..10).map(|_| super::credentials::unauthenticated());
        let server = MockServer::start(std::iter::once(expired_after(5)).chain(rejections)).await;
        let builder = Client::builder([server.url()]).deadline(Duration::from_millis(200));
        let builder = if is_fixed { builder.token("old") } else { builder.token_file(file.path()).unwrap() };
        let mut watch = watch_of(&unhedged(builder));
        assert_eq!(items(&mut watch, 1).await, ["change 5"]);
        assert_eq!(with_timeout(watch.next()).await.unwrap_err().code(), Some(ErrorCode::Unauthenticated));
        assert_eq!(server.requests().len() == 2, is_fixed);
    }
}
