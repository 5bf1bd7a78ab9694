//! Acquiring, holding, losing and releasing locks.

use std::{sync::Arc, time::Duration};

use tokio::sync::oneshot;

use crate::{
    Applied, ErrorCode, Problem,
    client::{
        ClientError, Lost, ManualClock,
        tests::{
            TTL, USABLE, client_on, held, json, keepalive_view, listed,
            mock_server::{MockAction, MockResponse, MockServer},
            problem, session_view, with_timeout,
        },
    },
};

const WAIT: Duration = Duration::from_secs(3);

fn granted(status: u16) -> MockAction {
    MockAction::Respond(json(status, &held("mine", "c-42")))
}

fn renewed() -> MockAction {
    MockAction::Respond(json(200, &keepalive_view(vec![listed("mine")])))
}

fn deleted() -> MockAction {
    MockAction::Respond(MockResponse::new(204))
}

const PUT: &str = "PUT /v1/namespaces/default/locks/jobs%2Fa/claims/mine";
const DELETE: &str = "DELETE /v1/namespaces/default/locks/jobs%2Fa/claims/mine";
const KEEPALIVE: &str = "POST /v1/sessions/c-42/keepalive";

struct LockFixture {
    clock: Arc<ManualClock>,
    server: MockServer,
}

impl LockFixture {
    async fn new(script: impl IntoIterator<Item = MockAction>) -> Self {
        Self { clock: Arc::new(ManualClock::default()), server: MockServer::start(script).await }
    }

    fn request(&self) -> crate::client::LockRequest {
        client_on(&self.clock, &[&self.server]).lock("default", "jobs/a").claim("mine").ttl(TTL)
    }
}

#[tokio::test]
async fn a_lock_that_was_not_waited_for_counts_from_when_the_put_was_sent() {
    let (respond, signal) = oneshot::channel();
    let fixture = LockFixture::new([MockAction::RespondWhen(signal, json(201, &held("mine", "c-42")))]).await;
    let (guard, ()) = tokio::join!(fixture.request().label("nightly").acquire(), async {
        fixture.server.wait_for(1).await;
        fixture.clock.advance(Duration::from_secs(2));
        respond.send(()).unwrap();
    });
    let guard = guard.unwrap();
    assert_eq!(guard.remaining(), USABLE - Duration::from_secs(2));
    assert_eq!((guard.fencing_token(), guard.claim(), guard.session()), (42, "mine", "c-42"));
    assert_eq!(fixture.server.lines(), [PUT]);
    assert_eq!(
        fixture.server.requests()[0].json(),
        serde_json::json!({"ttl_ms": 10_000, "label": "nightly"})
    );
}

#[tokio::test]
async fn after_a_wait_a_keepalive_comes_before_the_guard() {
    let fixture = LockFixture::new([granted(201), renewed()]).await;
    let guard = fixture.request().wait(WAIT).acquire().await.unwrap();
    assert!(guard.is_held());
    assert_eq!(guard.remaining(), USABLE);
    assert_eq!(fixture.server.lines(), [PUT, KEEPALIVE]);
    assert_eq!(fixture.server.requests()[0].json(), serde_json::json!({"ttl_ms": 10_000, "wait_ms": 3_000}));
}

#[tokio::test]
async fn a_waiting_put_is_sent_again_to_another_endpoint() {
    let clock = Arc::new(ManualClock::default());
    let first = MockServer::start([MockAction::Close]).await;
    let second = MockServer::start([granted(200), renewed()]).await;
    let client = client_on(&clock, &[&first, &second]);
    let guard = client.lock("default", "jobs/a").claim("mine").ttl(TTL).wait(WAIT).acquire().await.unwrap();
    assert_eq!(guard.fencing_token(), 42);
    assert_eq!(first.requests()[0].content(), second.requests()[0].content());
    assert_eq!(second.lines(), [PUT, KEEPALIVE]);
}

#[tokio::test]
async fn a_claim_that_ended_before_the_keepalive_yields_no_guard() {
    let fixture = LockFixture::new([
        granted(201),
        MockAction::Respond(json(200, &keepalive_view(Vec::new()))),
        deleted(),
    ])
    .await;
    let error = fixture.request().wait(WAIT).acquire().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::ClaimEnded));
    assert_eq!(fixture.server.lines(), [PUT, KEEPALIVE, DELETE]);
}

#[tokio::test]
async fn a_rejected_acquire_needs_no_cleanup() {
    let fixture =
        LockFixture::new([MockAction::Respond(problem(Problem::new(ErrorCode::LockHeld, "held")))]).await;
    let error = fixture.request().acquire().await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::LockHeld), Applied::No));
    assert_eq!(fixture.server.lines(), [PUT]);
}

#[tokio::test]
async fn a_rejection_after_a_lost_response_deletes_the_claim() {
    let refused = MockAction::Respond(problem(Problem::new(ErrorCode::LockHeld, "held")));
    let fixture = LockFixture::new([MockAction::Close, refused, deleted()]).await;
    let error = fixture.request().acquire().await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Some(ErrorCode::LockHeld), Applied::Unknown));
    assert_eq!(fixture.server.lines(), [PUT, PUT, DELETE]);
}

#[tokio::test]
async fn a_queued_response_fails_the_acquire_and_deletes_the_claim() {
    let queued = serde_json::json!({
        "state": "queued", "claim": "mine", "session": "s", "position": 1, "holders": [],
    });
    let fixture = LockFixture::new([MockAction::Respond(json(202, &queued)), deleted()]).await;
    let error = fixture.request().wait(WAIT).acquire().await.unwrap_err();
    assert!(matches!(error, ClientError::Protocol { status: 202, .. }), "{error}");
    assert_eq!(fixture.server.lines(), [PUT, DELETE]);
}

#[tokio::test]
async fn a_release_is_retried_until_it_is_confirmed() {
    let unknown = Problem::new(ErrorCode::OutcomeUnknown, "lost").with_replayable(true);
    let fixture =
        LockFixture::new([granted(201), MockAction::Close, MockAction::Respond(problem(unknown)), deleted()])
            .await;
    let guard = fixture.request().acquire().await.unwrap();
    let lost = guard.lost();
    guard.release().await.unwrap();
    assert_eq!(with_timeout(lost).await, Lost::GivenUp);
    assert_eq!(fixture.server.lines(), [PUT, DELETE, DELETE, DELETE]);
}

#[tokio::test]
async fn a_forced_release_is_detected_at_the_next_keepalive() {
    let fixture = LockFixture::new([
        granted(201),
        renewed(),
        MockAction::Respond(json(200, &keepalive_view(Vec::new()))),
    ])
    .await;
    let guard = fixture.request().acquire().await.unwrap();
    let lost = guard.lost();
    fixture.clock.advance(TTL / 3);
    fixture.server.wait_for(2).await;
    assert!(guard.is_held());
    fixture.clock.advance(TTL / 3);
    assert_eq!(with_timeout(lost).await, Lost::ClaimEnded);
    assert!(!guard.is_held());
}

#[tokio::test]
async fn a_guard_is_lost_when_its_lease_runs_out() {
    let fixture = LockFixture::new([granted(201), MockAction::Hang]).await;
    let guard = fixture.request().acquire().await.unwrap();
    fixture.clock.advance(USABLE);
    assert!(!guard.is_held());
    assert_eq!(with_timeout(guard.lost()).await, Lost::LeaseRanOut);
}

async fn given_session(fixture: &LockFixture) -> crate::client::Session {
    client_on(&fixture.clock, &[&fixture.server]).session(TTL).id("s").start().await.unwrap()
}

fn session_created() -> MockAction {
    MockAction::Respond(json(201, &session_view("s")))
}

#[tokio::test]
async fn a_guard_shares_the_lease_of_a_given_session() {
    let fixture = LockFixture::new([
        session_created(),
        MockAction::Respond(json(201, &held("mine", "s"))),
        deleted(),
        deleted(),
    ])
    .await;
    let session = given_session(&fixture).await;
    fixture.clock.advance(Duration::from_secs(1));
    let guard = fixture.request().session(&session).acquire().await.unwrap();
    assert_eq!(guard.remaining(), session.remaining());
    assert_eq!(fixture.server.requests()[1].json(), serde_json::json!({"session": "s"}));
    guard.release().await.unwrap();
    assert!(session.is_live());
    let guard_lines = &fixture.server.lines()[1..];
    assert_eq!(guard_lines, [PUT, DELETE]);
}

#[tokio::test]
async fn a_dropped_guard_of_a_given_session_is_released_by_that_session() {
    let fixture = LockFixture::new([
        session_created(),
        MockAction::Respond(json(201, &held("mine", "s"))),
        MockAction::Close,
        deleted(),
        MockAction::Respond(json(200, &keepalive_view(Vec::new()))),
    ])
    .await;
    let session = given_session(&fixture).await;
    drop(fixture.request().session(&session).acquire().await.unwrap());
    fixture.server.wait_for(4).await;
    assert_eq!(fixture.server.lines()[1..], [PUT, DELETE, DELETE]);
    assert!(session.is_live());
}

#[tokio::test]
async fn a_cancelled_wait_leaves_the_queue() {
    let fixture = LockFixture::new([session_created(), MockAction::Hang, deleted()]).await;
    let session = given_session(&fixture).await;
    tokio::select! {
        _ = fixture.request().session(&session).wait(WAIT).acquire() => unreachable!("the server never responds"),
        _ = fixture.server.wait_for(2) => {}
    }
    fixture.server.wait_for(3).await;
    assert_eq!(fixture.server.lines()[1..], [PUT, DELETE]);
}

#[tokio::test]
async fn a_dropped_guard_of_its_own_session_releases_its_lock() {
    let fixture = LockFixture::new([granted(201), deleted()]).await;
    let guard = fixture.request().acquire().await.unwrap();
    let lost = guard.lost();
    // That thread has no runtime.
    std::thread::spawn(move || drop(guard)).join().unwrap();
    assert_eq!(with_timeout(lost).await, Lost::GivenUp);
    fixture.server.wait_for(2).await;
    assert_eq!(fixture.server.lines(), [PUT, DELETE]);
}

#[test]
fn guards_and_acquires_can_be_dropped_during_and_after_the_shutdown_of_their_runtime() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let guard = runtime.block_on(async {
        let fixture = LockFixture::new([granted(201), granted(201), MockAction::Hang]).await;
        let guard = fixture.request().acquire().await.unwrap();
        let other = fixture.request().acquire().await.unwrap();
        let waiting = client_on(&fixture.clock, &[&fixture.server]).lock("default", "b").wait(Duration::MAX);
        tokio::spawn(async move { (waiting.acquire().await, other) });
        fixture.server.wait_for(3).await;
        guard
    });
    drop(runtime);
    let lost = guard.lost();
    drop(guard);
    assert_eq!(futures_util::FutureExt::now_or_never(lost), Some(Lost::GivenUp));
}

#[tokio::test]
async fn a_detached_guard_of_its_own_session_only_stops_its_keepalives() {
    let fixture = LockFixture::new([granted(201), renewed()]).await;
    let guard = fixture.request().acquire().await.unwrap();
    let lost = guard.lost();
    guard.detach();
    // The lease outlives the guard only in this future; without keepalives it runs out.
    fixture.clock.advance(USABLE);
    assert_eq!(with_timeout(lost).await, Lost::LeaseRanOut);
    assert_eq!(fixture.server.lines(), [PUT]);
}

#[tokio::test]
async fn a_maximum_hold_ends_only_its_own_lock() {
    let grant = || MockAction::Respond(json(201, &held("mine", "s")));
    let fixture = LockFixture::new([session_created(), grant(), grant(), deleted()]).await;
    let session = given_session(&fixture).await;
    let limited =
        fixture.request().session(&session).max_hold(Duration::from_secs(1)).acquire().await.unwrap();
    let other = fixture.request().claim("other").session(&session).acquire().await.unwrap();
    fixture.clock.advance(Duration::from_secs(1));
    assert!(!limited.is_held() && limited.is_overdue());
    assert_eq!(with_timeout(limited.lost()).await, Lost::GivenUp);
    assert_eq!(fixture.server.wait_for(4).await[3].line(), DELETE);
    assert!(other.is_held() && session.is_live());
}

#[tokio::test]
async fn a_claim_creates_its_new_session() {
    let fixture = LockFixture::new(vec![granted(201)]).await;
    let client = client_on(&fixture.clock, &[&fixture.server]);
    let acquired = client.lock("default", "jobs/a").acquire_in_new_session(client.session(TTL)).await;
    assert!(acquired.is_ok(), "{acquired:?}");
    assert!(fixture.server.wait_for(1).await[0].json()["new_session"].is_object());
}
