//! Lock guards: acquiring and holding a lock, or the leadership of an election.

use std::{future::Future, sync::Arc, time::Duration};

use reqwest::Method;
use tokio::task::JoinHandle;

use crate::{
    ErrorCode,
    claims::{ClaimMode, ClaimRequest, ClaimView, HeldClaim},
    client::{
        Call, Client, ClientError, LeaseTime, ProtocolError, Session,
        claims::LockTarget,
        lease::{Lease, Lost, WatchedClaim},
        millis, random_id, read_json,
        session::{ClaimAddress, KeepaliveHandle, lease_ran_out},
        transport::CallResponse,
        turns::SessionTurn,
    },
    error::{Applied, Problem},
};

/// The default TTL of a guard's own session.
const TTL_DEFAULT: Duration = Duration::from_secs(15);
/// The timeout for deleting a claim after an acquire that failed or had an unknown outcome.
const CLEAN_UP_MAX: Duration = Duration::from_secs(5);

/// A builder for acquiring a lock or campaigning in an election. Created by [`Client::lock`] and
/// [`Client::campaign`].
#[derive(Debug, Clone)]
#[must_use]
pub struct LockRequest {
    client: Client,
    path: ClaimAddress,
    /// Whether the caller chose the claim id, and so can resume a wait.
    is_resumable: bool,
    session: Option<Session>,
    ttl: Duration,
    wait: Duration,
    label: Option<String>,
    min_hold: Duration,
    max_hold: Option<Duration>,
    /// The mode, the number of permits and the semaphore size.
    share: (Option<ClaimMode>, Option<u32>, Option<u32>),
}

/// A held lock, or the leadership of an election.
///
/// Check [`is_held`](Self::is_held) immediately before each side effect, and send the
/// [`fencing_token`](Self::fencing_token) with it.
///
/// Dropping the guard without calling [`release`](Self::release) gives up the lock without waiting. If the
/// guard has its own session, its keepalives stop and the server frees the lock when the TTL expires. If it
/// uses the caller's session, that session's keepalive task releases the lock, unless the session has been dropped too.
#[derive(Debug)]
pub struct LockGuard {
    client: Client,
    claim: Arc<WatchedClaim>,
    owner: LeaseOwner,
    /// Whether dropping the guard still has to give up the lock.
    armed: bool,
    /// The end of the maximum hold, and the task that gives the lock up then.
    max_hold: Option<(LeaseTime, JoinHandle<()>)>,
    _turn: Option<SessionTurn>,
}

/// The session whose lease a guard depends on.
#[derive(Debug)]
enum LeaseOwner {
    /// A session that the server created for this claim, and that ends with it.
    Own { session: String, handle: KeepaliveHandle },
    /// The caller's session.
    Given(Session),
}

impl Client {
    /// Starts building a lock request. By default the request is exclusive, does not wait, and creates its
    /// own session.
    pub fn lock(&self, namespace: impl Into<String>, lock: impl Into<String>) -> LockRequest {
        self.lock_request(LockTarget::lock(namespace, lock))
    }

    /// Starts building a campaign in an election. The resulting guard represents the leadership; otherwise
    /// this works like [`lock`](Self::lock).
    pub fn campaign(&self, namespace: impl Into<String>, election: impl Into<String>) -> LockRequest {
        self.lock_request(LockTarget::election(namespace, election))
    }

    fn lock_request(&self, target: LockTarget) -> LockRequest {
        LockRequest {
            client: self.clone(),
            path: ClaimAddress { target, claim: random_id() },
            is_resumable: false,
            session: None,
            ttl: TTL_DEFAULT,
            wait: Duration::ZERO,
            label: None,
            min_hold: Duration::ZERO,
            max_hold: None,
            share: (None, None, None),
        }
    }
}

impl LockRequest {
    /// Sets the claim id, which is random by default. An id can be used only once.
    pub fn claim(mut self, claim: impl Into<String>) -> Self {
        self.path.claim = claim.into();
        self.is_resumable = true;
        self
    }

    /// Acquires the lock with an existing session, whose TTL then applies. Tasks that share a session take turns.
    pub fn session(mut self, session: &Session) -> Self {
        self.session = Some(session.clone());
        self
    }

    /// Sets the TTL of the guard's own session. The default is 15 s.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how long to wait for the lock. The default is not to wait.
    pub const fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Requests the lock in shared mode.
    pub const fn shared(mut self) -> Self {
        self.share = (Some(ClaimMode::Shared), None, None);
        self
    }

    /// Uses the lock as a semaphore of size `of`, and requests `permits` of its permits.
    pub const fn permits(mut self, permits: u32, of: u32) -> Self {
        self.share = (Some(ClaimMode::Permits), Some(permits), Some(of));
        self
    }

    /// Keeps others from acquiring the lock until this long after the grant, however early it is released or lost. A short job
    /// then runs once, although its replicas start at different times. It is for locks, not elections, and at most 1 h.
    pub const fn min_hold(mut self, time: Duration) -> Self {
        self.min_hold = time;
        self
    }

    /// Gives up the lock this long after the grant, so that a job that hangs does not keep it. The guard then reports a loss.
    /// With [`session`](Self::session), the whole session is given up, and its lock delay applies.
    pub const fn max_hold(mut self, time: Duration) -> Self {
        self.max_hold = Some(time);
        self
    }

    /// Sets a human-readable label for the claim. Without a session or a claim id, the default has the host and the program.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Acquires the lock.
    ///
    /// If the call fails and an attempt may still acquire the lock, the client tries to delete the claim
    /// before it returns the error, so that the lock is not held without a guard.
    ///
    /// Dropping the future cancels the wait. The claim is then deleted in the background, unless it has an id
    /// from [`claim`](Self::claim) and its own session: that claim keeps its position until its TTL expires.
    ///
    /// # Errors
    /// `lock-held` without a wait, `wait-timeout` with one, or the errors of [`Client::put_claim`].
    pub async fn acquire(self) -> Result<LockGuard, ClientError> {
        self.acquire_releasing(None).await
    }

    /// Releases `held` as [`LockGuard::release`] does, and then [acquires](Self::acquire). For the same lock that is one
    /// request, so workers that take turns pass the lock on faster.
    ///
    /// # Errors
    /// Those of both calls.
    pub async fn acquire_after(self, mut held: LockGuard) -> Result<LockGuard, ClientError> {
        if held.claim.path.target != self.path.target
            || !Arc::ptr_eq(&held.client.transport, &self.client.transport)
            || self.session.as_ref().is_some_and(|session| session.users().has_waiter(&self.path.target))
        {
            held.release().await?;
            return self.acquire().await;
        }
        held.stop_timer();
        if let LeaseOwner::Own { handle, .. } = &held.owner {
            handle.stop().await;
        }
        let mut acquiring = Box::pin(self.clone().acquire_releasing(Some(held.claim().to_owned())));
        let (acquired, released) =
            match tokio::time::timeout(self.client.timeouts.overdue, &mut acquiring).await {
                Ok(Ok(guard)) => {
                    held.armed = false;
                    return Ok(guard);
                }
                Ok(failed) => (failed, held.release().await),
                // An overloaded node admits a release, but not this request.
                Err(_) => tokio::join!(acquiring, held.release()),
            };
        match acquired {
            // An earlier release of the server rejects the parameter.
            Err(error) if error.code() == Some(ErrorCode::InvalidField) => {
                released?;
                self.acquire().await
            }
            acquired => acquired,
        }
    }

    async fn acquire_releasing(self, release: Option<String>) -> Result<LockGuard, ClientError> {
        let Self { client, path, is_resumable, session, ttl, wait, label, min_hold, max_hold, share } = self;
        let (mode, permits, of) = share;
        let label =
            label.or_else(|| (session.is_none() && !is_resumable).then(|| super::client_name().to_owned()));
        let request = ClaimRequest {
            session: session.as_ref().map(|session| session.id().to_owned()),
            ttl_ms: session.is_none().then(|| millis(ttl)),
            label,
            mode,
            permits,
            of,
            ..ClaimRequest::default()
        };
        let mut pending = PendingClaim::new(&client, path.clone(), session.clone(), is_resumable);
        let send = |wait| {
            let request = ClaimRequest { wait_ms: millis(wait), ..request.clone() };
            Box::pin(grant(&client, &path, request, release.as_deref(), min_hold))
        };
        let turn = session.as_ref().map(|session| session.users().join(path.target.clone()));
        let granted = match &turn {
            Some(turn) => turn.take(wait, send).await.inspect(|_| turn.mark_held()),
            None => send(wait).await,
        };
        let (held, reply) = match granted {
            Ok(granted) => granted,
            Err(error) => return pending.settle(Err(error)).await,
        };
        let fencing_token = held.fencing_token;
        let claim = WatchedClaim { path, fencing_token, known_at: client.clock().now() };
        // Only a grant without a wait or a retry shows when the session was last renewed.
        let fresh = wait.is_zero() && reply.wire.status == 201 && !reply.repeated;
        match Box::pin(ensure_lease(&client, &claim, held.session, session, ttl, fresh.then_some(&reply)))
            .await
        {
            Ok(owner) => {
                pending.path = None;
                let mut guard = LockGuard {
                    client,
                    claim: Arc::new(claim),
                    owner,
                    armed: true,
                    max_hold: None,
                    _turn: turn,
                };
                guard.max_hold = max_hold.map(|time| guard.give_up_after(time));
                Ok(guard)
            }
            Err(error) => {
                pending.delete().await;
                Err(error)
            }
        }
    }
}

async fn grant(
    client: &Client,
    path: &ClaimAddress,
    request: ClaimRequest,
    release: Option<&str>,
    min_hold: Duration,
) -> Result<(HeldClaim, CallResponse), ClientError> {
    let reply = client.send_claim_with_hold(release, path, &request, min_hold).await?;
    match read_json(&reply)?.value {
        ClaimView::Held(held) => Ok((held, reply)),
        ClaimView::Queued(_) | ClaimView::Released(_) | ClaimView::Lost(_) => {
            Err(ClientError::Protocol { status: reply.wire.status, detail: ProtocolError::State })
        }
    }
}

/// Ensures that the granted claim has a lease with a known start, sending a keepalive if necessary.
async fn ensure_lease(
    client: &Client,
    claim: &WatchedClaim,
    session_id: String,
    session: Option<Session>,
    ttl: Duration,
    fresh: Option<&CallResponse>,
) -> Result<LeaseOwner, ClientError> {
    if let Some(session) = session {
        if fresh.is_none() {
            ensure_held(claim, &session.renew().await?.claims)?;
        }
        return if session.is_live() { Ok(LeaseOwner::Given(session)) } else { Err(lease_ran_out()) };
    }
    let handle = match fresh {
        Some(reply) => KeepaliveHandle::start(client, &session_id, ttl, reply.sent_at),
        None => {
            let (handle, view) = KeepaliveHandle::start_by_keepalive(client, &session_id, ttl).await?;
            ensure_held(claim, &view.claims)?;
            handle
        }
    };
    if handle.holds(claim) {
        Ok(LeaseOwner::Own { session: session_id, handle })
    } else {
        Err(lease_ran_out())
    }
}

fn ensure_held(claim: &WatchedClaim, claims: &[crate::sessions::ClaimRef]) -> Result<(), ClientError> {
    if claim.is_held_in(claims) {
        return Ok(());
    }
    let detail = "the claim was granted, but ended before the next keepalive";
    Err(Problem::new(ErrorCode::ClaimEnded, detail).into())
}

/// A claim that may exist on the server but has no guard yet.
pub(super) struct PendingClaim {
    client: Client,
    session: Option<Session>,
    path: Option<ClaimAddress>,
    is_resumable: bool,
}

impl PendingClaim {
    pub(super) fn new(
        client: &Client,
        path: ClaimAddress,
        session: Option<Session>,
        is_resumable: bool,
    ) -> Self {
        Self { client: client.clone(), session, path: Some(path), is_resumable }
    }

    /// Passes on the result of the request, after deleting the claim if a failed attempt may have created it.
    pub(super) async fn settle<T>(&mut self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if result.as_ref().is_err_and(|error| error.applied() != Applied::No) {
            self.delete().await;
        } else {
            self.path = None;
        }
        result
    }

    /// Deletes the claim, so that it is not held and cannot be granted later.
    async fn delete(&mut self) {
        let Some(ClaimAddress { target, claim }) = &self.path else { return };
        let client = self.client.with_deadline(CLEAN_UP_MAX);
        if client.end_claim(target, claim).await.is_ok() {
            self.path = None;
        }
    }
}

impl Drop for PendingClaim {
    fn drop(&mut self) {
        let Some(path) = self.path.take() else { return };
        if let Some(session) = &self.session {
            session.abandon(path);
        } else if !self.is_resumable
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let client = self.client.with_deadline(CLEAN_UP_MAX);
            // If this fails, the claim ends with its session.
            runtime.spawn(async move { client.end_claim(&path.target, &path.claim).await.is_ok() });
        }
    }
}

impl LockGuard {
    /// Returns the fencing token of this grant, which is larger than that of every earlier grant. The
    /// protected resource should reject tokens smaller than the largest that it has seen.
    #[must_use]
    pub fn fencing_token(&self) -> u64 {
        self.claim.fencing_token
    }

    /// Returns the claim id.
    #[must_use]
    pub fn claim(&self) -> &str {
        &self.claim.path.claim
    }

    /// Returns the id of the session that owns the claim.
    #[must_use]
    pub fn session(&self) -> &str {
        match &self.owner {
            LeaseOwner::Own { session, .. } => session,
            LeaseOwner::Given(session) => session.id(),
        }
    }

    /// Returns whether the lock is still held according to the local lease, assuming that clock rates differ
    /// by at most 1 %. Sends no request, so a forced release is detected only at the next keepalive.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns the time left on the lease if no further keepalive succeeds, or zero if the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        if self.max_hold.as_ref().is_some_and(|(end, _)| *end <= self.client.clock().now()) {
            return Duration::ZERO;
        }
        self.lease().remaining_of(&self.claim)
    }

    /// Returns a future that resolves when the next keepalive succeeds and extends
    /// [`remaining`](Self::remaining), or when the lease ends.
    pub fn renewed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease().renewed()
    }

    /// Returns a future that resolves with the reason when the lock is lost.
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + use<> {
        self.lease().lost_claim(Arc::clone(&self.claim))
    }

    /// Releases the lock and waits for the server to confirm it. Treat the lock as released from the start of
    /// this call, whatever the result.
    ///
    /// # Errors
    /// See [`Client::delete_claim`]. After an error, a guard's own session expires one TTL after its last
    /// keepalive, which frees the lock. With the caller's session, the keepalive task releases the lock as
    /// soon as it reaches the server.
    pub async fn release(mut self) -> Result<(), ClientError> {
        if let LeaseOwner::Own { handle, .. } = &self.owner {
            handle.stop().await;
        }
        let ClaimAddress { target, claim } = &self.claim.path;
        self.client.end_claim(target, claim).await?;
        self.armed = false;
        Ok(())
    }

    /// Turns an exclusive lock into a shared one, with no writer in between. The fencing token stays. Finish all writes
    /// before this call, whatever its result.
    ///
    /// # Errors
    /// `lock-mode-conflict` for permits, `claim-ended` after a loss, or any other [`ClientError`].
    pub async fn downgrade(&self) -> Result<(), ClientError> {
        let result =
            self.client.empty(Call::by_id(Method::POST, self.claim.path.path() + "/downgrade")).await;
        if result.as_ref().is_err_and(|error| error.code() == Some(crate::ErrorCode::ClaimEnded)) {
            // The keepalive signals the loss. If it fails, the lease runs out.
            let _ = super::session::keep_alive_once(&self.client, self.session(), self.lease()).await;
        }
        result.map(drop)
    }

    fn give_up_after(&self, max_hold: Duration) -> (LeaseTime, JoinHandle<()>) {
        let end = self.claim.known_at + max_hold;
        let lock_delay = match &self.owner {
            LeaseOwner::Own { .. } => Duration::ZERO,
            LeaseOwner::Given(session) => session.lock_delay(),
        };
        let client = self.client.clone();
        let lease = Arc::clone(self.lease());
        let path = self.claim.path.clone();
        let timer = tokio::spawn(async move {
            client.clock().sleep_until(end).await;
            lease.end(Lost::GivenUp);
            // The work may still be running, and a release would skip the lock delay.
            client.clock().sleep_until(client.clock().now() + lock_delay).await;
            // If this fails, the session expires.
            let _ = client.end_claim(&path.target, &path.claim).await;
        });
        (end, timer)
    }

    fn stop_timer(&self) {
        // Once the session is given up, only the timer is left to release a guard that is dropped.
        if let Some((end, timer)) = &self.max_hold
            && self.client.clock().now() < *end
        {
            timer.abort();
        }
    }

    fn lease(&self) -> &Arc<Lease> {
        match &self.owner {
            LeaseOwner::Own { handle, .. } => &handle.lease,
            LeaseOwner::Given(session) => session.lease(),
        }
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.stop_timer();
        if !self.armed {
            return;
        }
        // A guard's own session needs no action: its keepalive task stops when the guard is dropped.
        if let LeaseOwner::Given(session) = &self.owner {
            session.abandon(self.claim.path.clone());
        }
    }
}
