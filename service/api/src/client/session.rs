//! Sessions with automatic keepalives.
//!
//! One task sends a keepalive every fifth of the TTL, unless the shared one has renewed the session, and tries
//! every endpoint while the lease lasts.
//!
//! It also releases the claims of dropped guards, so that no other task has to be spawned for them.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{sync::Notify, task::JoinHandle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    ErrorCode,
    client::{
        Client, ClientError, LeaseTime,
        keepalives::{self, Participant},
        lease::{Lease, Lost},
        millis, random_id, read_json,
        transport::CallResponse,
        turns::SessionUsers,
        wait::Wait,
    },
    error::Problem,
    sessions::{KeepaliveView, SessionRequest, SessionView},
};

/// The minimum timeout of a keepalive attempt. Hedges get past a node that hangs, so a shorter one would only discard slow responses.
const KEEPALIVE_ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// The shortest interval of keepalives.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A builder for a [`Session`]. Created by [`Client::session`].
#[derive(Debug, Clone)]
#[must_use]
pub struct SessionBuilder {
    client: Client,
    id: Option<String>,
    ttl: Duration,
    name: Option<String>,
    labels: BTreeMap<String, String>,
    lock_delay: Duration,
}

/// A session that a background task keeps alive.
///
/// Clones refer to the same session. When the last clone is dropped, keepalives stop and the server expires
/// the session after its TTL. Call [`end`](Self::end) to end it immediately.
#[derive(Debug, Clone)]
pub struct Session {
    inner: Arc<SessionInner>,
}

#[derive(Debug)]
struct SessionInner {
    client: Client,
    id: String,
    handle: KeepaliveHandle,
    lock_delay: Duration,
    users: SessionUsers,
}

impl Client {
    /// Starts building a session with this TTL.
    pub fn session(&self, ttl: Duration) -> SessionBuilder {
        SessionBuilder {
            client: self.clone(),
            id: None,
            ttl,
            name: None,
            labels: BTreeMap::new(),
            lock_delay: Duration::ZERO,
        }
    }
}

impl SessionBuilder {
    /// Sets the session id, which is random by default. An id can be used only once.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Sets a human-readable name, which is shown with the locks that the session holds.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Adds a key-value label.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Sets the lock delay: how long a lock cannot be granted again after this session loses it in any
    /// other way than by its holder's release.
    pub const fn lock_delay(mut self, lock_delay: Duration) -> Self {
        self.lock_delay = lock_delay;
        self
    }

    /// Has no effect: the check for deadlocks always tells apart the tasks that share a session.
    pub const fn independent(self) -> Self {
        self
    }

    /// Sends keepalives at this interval, of at least 100 ms, if that is less than a fifth of the TTL. The session then
    /// outlasts a longer outage, because more of its lease is left when one begins.
    pub fn renew_every(mut self, interval: Duration) -> Self {
        self.client.timeouts.renewal = interval.max(RENEWAL_INTERVAL_MIN);
        self
    }

    /// Creates the session and starts sending keepalives.
    ///
    /// # Errors
    /// See [`Client::put_session`].
    pub async fn start(mut self) -> Result<Session, ClientError> {
        let no_wait = Wait::start(Duration::ZERO);
        match self.id.take() {
            // Another process may repeat a session with a chosen id, and must send the same body, so it has no default name.
            Some(id) => self.start_as(id, no_wait).await,
            None => self.start_generated(random_id(), no_wait).await,
        }
    }

    /// Starts the session with an id that the client has generated, as part of a wait.
    pub(super) async fn start_generated(self, id: String, wait: Wait) -> Result<Session, ClientError> {
        self.with_default_name().start_as(id, wait).await
    }

    pub(super) fn with_default_name(mut self) -> Self {
        self.name.get_or_insert_with(|| super::client_name().to_owned());
        self
    }

    /// Returns the body that creates the session.
    pub(super) fn request(&self) -> SessionRequest {
        SessionRequest {
            ttl_ms: Some(millis(self.ttl)),
            name: self.name.clone(),
            labels: self.labels.clone(),
            lock_delay_ms: (!self.lock_delay.is_zero()).then(|| millis(self.lock_delay)),
        }
    }

    async fn start_as(mut self, id: String, wait: Wait) -> Result<Session, ClientError> {
        let reply = self.client.during(wait).send_session(&id, &self.request()).await?;
        self.ttl = Duration::from_millis(read_json::<SessionView>(&reply)?.value.ttl_ms);
        self.start_after(id, &reply, wait).await
    }

    /// Starts the keepalives of the session that `reply` has created.
    pub(super) async fn start_after(
        self,
        id: String,
        reply: &CallResponse,
        wait: Wait,
    ) -> Result<Session, ClientError> {
        let Self { client, ttl, lock_delay, .. } = self;
        let ttl = Duration::from_millis(millis(ttl));
        let handle = if reply.is_fresh() {
            KeepaliveHandle::start(&client, &id, ttl, reply.sent_at)
        } else {
            KeepaliveHandle::start_by_keepalive(&client, &id, ttl, wait).await?.0
        };
        Ok(Session {
            inner: Arc::new(SessionInner { client, id, handle, lock_delay, users: SessionUsers::default() }),
        })
    }
}

impl Session {
    /// Returns the session id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.inner.id
    }

    /// Returns whether the session is still alive according to the local lease. Sends no request.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns the time left on the lease if no further keepalive succeeds, or zero if the session is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.inner.handle.lease.remaining()
    }

    /// Returns a future that resolves when the session is lost: its local lease expired, the server reported
    /// that it has ended, or this process ended it.
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + use<> {
        self.inner.handle.lease.lost()
    }

    /// Sends a keepalive immediately, in addition to those sent every fifth of the TTL.
    ///
    /// # Errors
    /// See [`Client::keepalive`].
    pub async fn renew(&self) -> Result<KeepaliveView, ClientError> {
        self.renew_during(Wait::start(Duration::ZERO)).await
    }

    pub(super) async fn renew_during(&self, wait: Wait) -> Result<KeepaliveView, ClientError> {
        let SessionInner { client, id, handle, .. } = self.inner.as_ref();
        keep_alive_once(&client.during(wait), id, &handle.lease).await
    }

    /// Ends the session for all clones, releasing its claims and deleting its ephemeral keys. The session
    /// counts as lost from the start of this call, whatever the result.
    ///
    /// If it still has a guard, that work may be running, so the lock delay applies. Release or drop the guards first to skip it.
    ///
    /// # Errors
    /// See [`Client::delete_session`]. After an error, the session expires one TTL after its last keepalive.
    pub async fn end(self) -> Result<(), ClientError> {
        let SessionInner { client, id, handle, lock_delay, users } = self.inner.as_ref();
        handle.stop().await;
        if lock_delay.is_zero() || !users.has_holder() {
            return client.delete_session(id).await.map(drop);
        }
        client.delete_session_as_lost(id).await.map(drop)
    }

    pub(super) fn lock_delay(&self) -> Duration {
        self.inner.lock_delay
    }

    pub(super) fn users(&self) -> &SessionUsers {
        &self.inner.users
    }

    pub(crate) fn lease(&self) -> &Arc<Lease> {
        &self.inner.handle.lease
    }

    pub(super) fn abandoned_claims(&self) -> Arc<AbandonedClaims> {
        Arc::clone(&self.inner.handle.abandoned)
    }

    /// Queues the claim at this path for release by the keepalive task, before this clone is dropped.
    pub(crate) fn abandon(&self, claim: String) {
        // The last clone stops the task, and leaves the session to expire. A release would race with that.
        if Arc::strong_count(&self.inner) > 1 {
            self.inner.handle.abandoned.push(claim);
        }
    }
}

/// The paths of the claims that await release. Their number is bounded by the limit on claims per session.
#[derive(Debug, Default)]
pub(super) struct AbandonedClaims {
    claims: Mutex<Vec<String>>,
    added: Notify,
}

impl AbandonedClaims {
    pub(super) fn push(&self, claim: String) {
        self.put_back(claim);
        self.added.notify_one();
    }

    /// Queues the claim without waking the task.
    fn put_back(&self, claim: String) {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner).push(claim);
    }

    fn pop(&self) -> Option<String> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner).pop()
    }
}

/// The handle of the task that keeps one session alive until the handle is dropped or stopped.
#[derive(Debug)]
pub(crate) struct KeepaliveHandle {
    pub(crate) lease: Arc<Lease>,
    abandoned: Arc<AbandonedClaims>,
    stop: CancellationToken,
    /// Stops the task when the handle is dropped.
    _stop_on_drop: DropGuard,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl KeepaliveHandle {
    /// Starts the task for a session that was created or renewed by a request sent at `sent_at`.
    pub(crate) fn start(client: &Client, id: &str, ttl: Duration, sent_at: LeaseTime) -> Self {
        let lease = Arc::new(Lease::new(Arc::clone(client.clock()), ttl, sent_at));
        let abandoned = Arc::new(AbandonedClaims::default());
        let stop = CancellationToken::new();
        let task = KeepaliveTask {
            client: client.clone(),
            id: id.to_owned(),
            lease: Arc::clone(&lease),
            abandoned: Arc::clone(&abandoned),
        };
        let task = tokio::spawn(task.run(sent_at, stop.clone()));
        let stop_on_drop = stop.clone().drop_guard();
        Self { lease, abandoned, stop, _stop_on_drop: stop_on_drop, task: Mutex::new(Some(task)) }
    }

    /// Renews a session whose last renewal is unknown, and starts the task.
    pub(super) async fn start_by_keepalive(
        client: &Client,
        id: &str,
        ttl: Duration,
        wait: Wait,
    ) -> Result<(Self, KeepaliveView), ClientError> {
        // No lease can run out yet. Attempts that are given up early would keep the session and its locks for the whole wait.
        let reply = keepalive_client(client, ttl, Duration::MAX).during(wait).send_keepalive(id).await?;
        let view = read_json::<KeepaliveView>(&reply)?.value;
        let handle = Self::start(client, id, ttl, reply.sent_at);
        handle.lease.renew(reply.sent_at, view.claims.clone());
        Ok((handle, view))
    }

    /// Ends the local lease and waits for the task to stop.
    pub(crate) async fn stop(&self) {
        self.lease.end(Lost::GivenUp);
        self.stop.cancel();
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            // The task ends by itself or with the runtime, which has already reported any panic in it.
            let _ = task.await;
        }
    }
}

/// Returns a client whose timeouts suit these TTLs. About ten hedges fit into a quarter of the shortest, and a slow response
/// still counts for the longest.
pub(super) fn keepalive_client(client: &Client, shortest: Duration, longest: Duration) -> Client {
    let attempt = client.timeouts.attempt.min((longest / 6).max(KEEPALIVE_ATTEMPT_MIN));
    let mut client = client.with_attempt_timeout(attempt);
    client.timeouts.hedge = client.timeouts.hedge.max(shortest / 40);
    client
}

/// The state of the keepalive task.
struct KeepaliveTask {
    client: Client,
    id: String,
    lease: Arc<Lease>,
    abandoned: Arc<AbandonedClaims>,
}

impl KeepaliveTask {
    async fn run(self, last_sent_at: LeaseTime, stop: CancellationToken) {
        tokio::select! {
            // A keepalive that is due at the same moment must not be sent any more.
            biased;
            () = stop.cancelled() => {}
            _ = self.lease.lost() => {}
            () = self.keep_alive(last_sent_at) => {}
        }
    }

    async fn keep_alive(&self, mut last_sent_at: LeaseTime) {
        let clock = self.client.clock();
        let participant = Participant::new(&self.client, &self.id, &self.lease);
        let interval = self.client.timeouts.renewal.min(self.lease.ttl() / 5);
        loop {
            let due = async {
                clock.sleep_until(last_sent_at + keepalives::period(&self.lease).min(interval)).await;
                if let Some(shared) = participant.renew_all() {
                    shared.cancelled().await;
                }
                clock.sleep_until(last_sent_at + interval).await;
            };
            tokio::select! {
                // Releases must never starve keepalives.
                biased;
                () = due => if last_sent_at < self.lease.renewed_at() {
                    last_sent_at = self.lease.renewed_at();
                } else {
                    let _turn = self.client.transport.keepalives.single.acquire().await;
                    last_sent_at = clock.now();
                    let mut client = keepalive_client(&self.client, participant.shortest_ttl(), self.lease.ttl());
                    // Retrying beyond the lease is pointless, because the session is lost by then.
                    client.timeouts.overall = self.lease.remaining();
                    client.timeouts.is_persistent = true;
                    // An error that does not end the session may be transient, and the next keepalive is due
                    // soon enough.
                    let _ = keep_alive_once(&client, &self.id, &self.lease).await;
                },
                () = self.abandoned.added.notified() => {}
            }
            self.release_abandoned(last_sent_at + interval).await;
        }
    }

    /// Releases abandoned claims until one fails or a keepalive is due. The rest wait until after that
    /// keepalive.
    async fn release_abandoned(&self, until: LeaseTime) {
        let clock = self.client.clock();
        // A release must not hold up the next keepalive for long.
        let client =
            self.client.with_deadline(self.client.timeouts.attempt.min(keepalives::period(&self.lease)));
        while clock.now() < until
            && let Some(path) = self.abandoned.pop()
        {
            match client.delete_path(path.clone()).await {
                Ok(_) => {}
                Err(error) if is_definite(&error) => {}
                Err(_) => {
                    self.abandoned.put_back(path);
                    return;
                }
            }
        }
    }
}

/// Returns whether retrying a request that failed with this error is pointless.
fn is_definite(error: &ClientError) -> bool {
    match error {
        ClientError::Problem(problem) => !problem.retryable && problem.code() != ErrorCode::Unauthenticated,
        ClientError::InvalidRequest(_) => true,
        ClientError::Protocol { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Unreachable { .. } => false,
    }
}

/// Sends one keepalive and updates the lease with the result.
pub(super) async fn keep_alive_once(
    client: &Client,
    id: &str,
    lease: &Lease,
) -> Result<KeepaliveView, ClientError> {
    match client.send_keepalive(id).await {
        Ok(reply) => {
            let view = read_json::<KeepaliveView>(&reply)?.value;
            lease.renew(reply.sent_at, view.claims.clone());
            Ok(view)
        }
        Err(error) => {
            if matches!(error.code(), Some(ErrorCode::SessionNotFound | ErrorCode::SessionExpired)) {
                lease.end_with_session(error.is_forced());
            }
            Err(error)
        }
    }
}

/// Returns the error for a session whose local lease has ended.
pub(super) fn lease_ended() -> ClientError {
    Problem::new(ErrorCode::SessionExpired, "the session was ended, or no keepalive succeeded within its TTL")
        .into()
}
