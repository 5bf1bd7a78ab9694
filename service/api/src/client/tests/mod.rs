//! Tests of the client against a mock server: its requests, its retries and the results that it reports.

mod backup;
mod caches;
mod compat;
mod config;
mod credentials;
mod failover;
mod guard;
mod mock_server;
mod session;
mod succession;
mod transport;
mod waiting;
mod watch;

use std::{sync::Arc, time::Duration};

use serde::Serialize;

use crate::{
    Problem,
    claims::{ClaimView, ContestName, HeldClaim},
    client::{Client, ClientBuilder, ManualClock, tests::mock_server::MockServer},
    sessions::{ClaimRef, KeepaliveView, LiveState, SessionView},
};
use mock_server::MockResponse;

const TTL: Duration = Duration::from_secs(10);
/// The local lease of a session with `TTL`.
const USABLE: Duration = Duration::from_millis(9_890);

/// The time allowed for an expected event on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Awaits the future, and panics after `TEST_TIMEOUT`.
async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("this must happen soon")
}

fn client(servers: &[&MockServer]) -> Client {
    client_on(&Arc::new(ManualClock::default()), servers)
}

fn client_on(clock: &Arc<ManualClock>, servers: &[&MockServer]) -> Client {
    unhedged(Client::builder(servers.iter().map(|server| server.address())).clock(Arc::clone(clock) as _))
}

/// Builds a client that sends one attempt at a time, however busy the machine is.
fn unhedged(mut builder: ClientBuilder) -> Client {
    builder.timeouts.hedge = TEST_TIMEOUT;
    builder.timeouts.overdue = TEST_TIMEOUT;
    builder.build().unwrap()
}

/// Returns an address that refuses connections while the socket exists. The socket is bound, so that no other
/// process gets the port, but does not listen.
fn refusing() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

fn json(status: u16, body: &impl Serialize) -> MockResponse {
    MockResponse::new(status)
        .header("Content-Type", "application/json")
        .body(serde_json::to_vec(body).unwrap())
}

fn problem(problem: Problem) -> MockResponse {
    MockResponse::new(problem.status())
        .header("Content-Type", "application/problem+json")
        .body(serde_json::to_vec(&problem).unwrap())
}

fn session_view(id: &str) -> SessionView {
    SessionView {
        id: id.to_owned(),
        ttl_ms: 10_000,
        remaining_ms: Some(10_000),
        name: None,
        labels: std::collections::BTreeMap::new(),
        lock_delay_ms: 0,
        create_revision: 5,
        claims: Vec::new(),
        keys: 0,
    }
}

fn keepalive_view(claims: Vec<ClaimRef>) -> KeepaliveView {
    KeepaliveView { ttl_ms: 10_000, remaining_ms: 10_000, claims }
}

/// Returns a granted claim.
fn held(claim: &str, session: &str) -> ClaimView {
    ClaimView::Held(HeldClaim {
        claim: claim.to_owned(),
        session: session.to_owned(),
        fencing_token: 42,
        revision: 42,
        remaining_ms: Some(10_000),
        label: None,
    })
}

/// Returns the entry of that claim in its session's list.
fn listed(claim: &str) -> ClaimRef {
    ClaimRef {
        namespace: "default".to_owned(),
        contest: ContestName::Lock("jobs/a".to_owned()),
        claim: claim.to_owned(),
        state: LiveState::Held,
        fencing_token: Some(42),
    }
}
