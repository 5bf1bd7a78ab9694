//! Lock requests: acquiring a lock, a lock set or the leadership of an election.

use std::{sync::Arc, time::Duration};

use serde_json::json;

use crate::{
    ErrorCode, Problem,
    claims::{ClaimMode, ClaimRequest, ClaimView, ContestKind, QueuedClaim},
    client::{
        Client, ClientError, LockGuard, ProtocolError, Session, SessionBuilder,
        acquire::{AcquireCall, OnQueued},
        claims::{ClaimAddress, LockTarget},
        clean_up::{CleanUp, OnDrop},
        client_name,
        guard::LeaseOwner,
        holds::undecided,
        lease::WatchedClaim,
        millis, random_id, read_json,
        replaced::cluster_of,
        session::{KeepaliveHandle, lease_ended},
        transport::CallResponse,
        turns::SessionTurn,
        wait::Wait,
    },
    lock_sets::{HeldLock, LockSetRequest, LockSetView, SetLock},
    path,
    sessions::ClaimRef,
};

/// The default TTL of a guard's own session.
const TTL_DEFAULT: Duration = Duration::from_secs(15);
/// The pause before a waiter whose claim or session has ended queues again.
const REQUEUE_PAUSE: Duration = Duration::from_millis(50);

/// A builder for acquiring a lock or campaigning in an election. Created by [`Client::lock`] and
/// [`Client::campaign`].
#[derive(Debug, Clone)]
#[must_use]
pub struct LockRequest {
    client: Client,
    target: LockTarget,
    /// The further locks of a set.
    also: Vec<String>,
    /// The claim id, if the caller chose it and so can resume a wait.
    claim: Option<String>,
    session: Option<Session>,
    ttl: Duration,
    wait: Duration,
    label: Option<String>,
    min_hold: Duration,
    max_hold: Option<Duration>,
    /// The mode, the number of permits and the semaphore size.
    share: (Option<ClaimMode>, Option<u32>, Option<u32>),
    /// The claim that the request releases first.
    release: Option<String>,
    on_queued: Option<OnQueued>,
}

/// A response that reports a claim as held.
struct Grant {
    session: String,
    locks: Vec<HeldLock>,
    reply: CallResponse,
}

/// A claim that was created with its session.
struct SentClaim {
    address: ClaimAddress,
    /// `None` while it is queued.
    grant: Option<Grant>,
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
            target,
            also: Vec::new(),
            claim: None,
            session: None,
            ttl: TTL_DEFAULT,
            wait: Duration::ZERO,
            label: None,
            min_hold: Duration::ZERO,
            max_hold: None,
            share: (None, None, None),
            release: None,
            on_queued: None,
        }
    }
}

impl LockRequest {
    /// Sets the claim id, which is random by default. An id can be used only once, so the wait fails if this claim ends.
    pub fn claim(mut self, claim: impl Into<String>) -> Self {
        self.claim = Some(claim.into());
        self
    }

    /// Acquires the lock with an existing session, whose TTL then applies. Tasks that share a session take turns.
    pub fn session(mut self, session: &Session) -> Self {
        self.session = Some(session.clone());
        self
    }

    /// Makes this a lock set, which acquires these locks too, in the same mode: all or none. A set cannot have a minimum hold.
    pub fn also(mut self, locks: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.also.extend(locks.into_iter().map(Into::into));
        self
    }

    /// Sets the TTL of the guard's own session. The default is 15 s.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how long to wait for the lock. The default is not to wait, and [`Duration::MAX`] means no limit.
    ///
    /// Only a grant, this limit or a rejection ends a wait. It outlasts outages, and queues again if its claim ends.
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
    /// then runs once, although its replicas start at different times. It is for locks, not elections, and at most 30 days.
    pub const fn min_hold(mut self, time: Duration) -> Self {
        self.min_hold = time;
        self
    }

    /// Gives up the lock this long after the grant, so that a job that hangs does not keep it. The guard then reports a loss.
    /// The claim stays until the guard is released or the session's lock delay has passed. Other locks of the session are not affected.
    pub const fn max_hold(mut self, time: Duration) -> Self {
        self.max_hold = Some(time);
        self
    }

    /// Sets a human-readable label for the claim. Without a session or a claim id, the default has the host and the program.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Sets a callback that gets the position and the holders when the claim joins the queue, and then every few seconds. It
    /// must not block, and is not called for a lock set.
    pub fn on_queued(mut self, callback: impl Fn(&QueuedClaim) + Send + Sync + 'static) -> Self {
        self.on_queued = Some(OnQueued(Arc::new(callback)));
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
        if self.also.is_empty() || self.session.is_some() {
            return Box::pin(self.acquire_in(self.session.as_ref(), None, Wait::start(self.wait))).await;
        }
        // The server creates no session for a lock set.
        let session = self.client.session(self.ttl);
        let (_, guard) = self.acquire_in_new_session(session).await?;
        Ok(guard.owning_its_session())
    }

    /// Starts a session with these settings and a random id, and [acquires](Self::acquire) the lock in it. Starting it is part
    /// of the wait, and if it ends during the wait, a new one takes its place. It is deleted unless the call succeeds.
    ///
    /// # Errors
    /// Those of [`SessionBuilder::start`] and [`acquire`](Self::acquire).
    pub async fn acquire_in_new_session(
        self,
        settings: SessionBuilder,
    ) -> Result<(Session, LockGuard), ClientError> {
        let mut wait = Wait::start(self.wait);
        let mut previous = None;
        loop {
            let is_last = wait.is_over();
            let id = random_id();
            let mut clean_up = CleanUp::new(&self.client, path::session(&id), OnDrop::Delete);
            let acquired = match Box::pin(self.start_session(settings.clone(), id, wait)).await {
                Ok((session, first)) => {
                    // The previous session may have survived an outage, with its claim. Only now can it be deleted.
                    drop(previous.take());
                    wait.update();
                    Box::pin(self.acquire_in(Some(&session), first, wait)).await.map(|guard| (session, guard))
                }
                // The session stays when its claim is rejected.
                Err(error) if error.code().is_some_and(|code| (402..500).contains(&code.status())) => {
                    Err(error)
                }
                Err(error) => {
                    clean_up.settle(&error).await;
                    Err(error)
                }
            };
            match acquired {
                Ok(acquired) => {
                    clean_up.disarm();
                    return Ok(acquired);
                }
                // Its first claim has ended unseen. Deleting the session also opens a lock that was forced.
                Err(error)
                    if !is_last && self.claim.is_none() && error.code() == Some(ErrorCode::ClaimEnded) =>
                {
                    drop(clean_up)
                }
                Err(error) if is_last || self.claim.is_some() || !has_session_ended(&error) => {
                    return Err(error);
                }
                Err(_) => previous = previous.or(Some(clean_up)),
            }
            tokio::time::sleep(REQUEUE_PAUSE).await;
            wait.update();
        }
    }

    /// Creates a session, and in the same request the claim of a single lock. That request does not wait for the lock, because
    /// nothing renews the session yet.
    async fn start_session(
        &self,
        settings: SessionBuilder,
        id: String,
        wait: Wait,
    ) -> Result<(Session, Option<SentClaim>), ClientError> {
        let settings = settings.with_default_name();
        if !self.also.is_empty() || self.claim.is_some() {
            return Ok((settings.start_generated(id, wait).await?, None));
        }
        let address = ClaimAddress::new(self.target.clone(), random_id());
        let mut call = self.call(&address, Some(&id));
        call.body["new_session"] = json!(settings.request());
        let reply = self.client.during(wait).send(call.call(Duration::ZERO, wait.is_try())).await?;
        let session = settings.start_after(id, &reply, wait).await?;
        let grant = (reply.wire.status != 202).then(|| self.grant_of(&address, reply)).transpose()?;
        Ok((session, Some(SentClaim { address, grant })))
    }

    /// Releases `held` as [`LockGuard::release`] does, and then [acquires](Self::acquire). For the same lock that is one
    /// request, so workers that take turns pass the lock on faster.
    ///
    /// # Errors
    /// Those of both calls.
    pub async fn acquire_after(self, held: LockGuard) -> Result<LockGuard, ClientError> {
        if !held.is_only_for(&self.client, &self.target)
            || !self.also.is_empty()
            || self.session.as_ref().is_some_and(|session| session.users().has_waiter(&self.target))
        {
            held.release().await?;
            return self.acquire().await;
        }
        held.give_up();
        let overdue = self.client.timeouts.overdue;
        let combined = Self { release: Some(held.claim().to_owned()), ..self };
        let mut acquiring = Box::pin(combined.acquire());
        let (acquired, _released) = match tokio::time::timeout(overdue, &mut acquiring).await {
            Ok(Ok(guard)) => {
                held.mark_released();
                return Ok(guard);
            }
            Ok(failed) => (failed, held.release().await),
            // An overloaded node admits a release, but not this request.
            Err(_) => tokio::join!(acquiring, held.release()),
        };
        acquired
    }

    /// Acquires the lock in this session or in one that the claim creates, and queues again whenever the claim has ended.
    async fn acquire_in(
        &self,
        session: Option<&Session>,
        mut sent: Option<SentClaim>,
        mut wait: Wait,
    ) -> Result<LockGuard, ClientError> {
        if !self.also.is_empty() && (self.target.kind != ContestKind::Lock || !self.min_hold.is_zero()) {
            let detail = "a lock set cannot have a minimum hold or contain an election";
            return Err(Problem::new(ErrorCode::InvalidField, detail).into());
        }
        let is_exclusive = self.share.0.is_none();
        let turn =
            session.map(|session| session.users().join(self.target.with_siblings(&self.also), is_exclusive));
        loop {
            let is_last = wait.is_over();
            let error = match self.claim_once(session, turn.as_ref(), sent.take(), wait).await {
                Ok(guard) => return Ok(guard.with_turn(turn)),
                Err(error) => error,
            };
            let has_ended = error.code() == Some(ErrorCode::ClaimEnded)
                || (session.is_none() && has_session_ended(&error));
            if is_last || self.claim.is_some() || !has_ended {
                return Err(error);
            }
            tokio::time::sleep(REQUEUE_PAUSE).await;
            wait.update();
        }
    }

    /// Takes one claim from its first request to a guard, or else deletes it.
    async fn claim_once(
        &self,
        session: Option<&Session>,
        turn: Option<&SessionTurn>,
        sent: Option<SentClaim>,
        wait: Wait,
    ) -> Result<LockGuard, ClientError> {
        let SentClaim { address, grant } = sent.unwrap_or_else(|| {
            let claim = self.claim.clone().unwrap_or_else(random_id);
            let address =
                ClaimAddress { also: self.also.clone(), ..ClaimAddress::new(self.target.clone(), claim) };
            SentClaim { address, grant: None }
        });
        let on_drop = match session {
            Some(session) => OnDrop::DeleteIn(session.clone()),
            None if self.claim.is_some() => OnDrop::Keep,
            None => OnDrop::Delete,
        };
        let mut clean_up = CleanUp::new(&self.client, address.path(), on_drop);
        let send = |left| Box::pin(self.send(&address, session, turn, left));
        let granted = match (grant, session.zip(turn)) {
            (Some(grant), _) => Ok(grant),
            (None, Some((session, turn))) => while_live(session, turn.take(wait.left, send)).await,
            (None, None) => send(wait.left).await,
        };
        let grant = match granted {
            Ok(grant) => grant,
            Err(error) => {
                clean_up.settle(&error).await;
                return Err(error);
            }
        };
        let claim = WatchedClaim::new(address, grant.locks.clone(), self.client.clock().now(), self.max_hold);
        let cluster = cluster_of(&grant.reply.wire.headers).map(ToOwned::to_owned);
        match Box::pin(self.ensure_lease(&claim, grant, session, wait)).await {
            Ok(owner) => {
                clean_up.disarm();
                Ok(LockGuard::new(&self.client, claim, owner).granted_by(cluster.as_deref()))
            }
            Err(error) => {
                clean_up.delete_briefly().await;
                Err(error)
            }
        }
    }

    async fn send(
        &self,
        address: &ClaimAddress,
        session: Option<&Session>,
        turn: Option<&SessionTurn>,
        wait: Duration,
    ) -> Result<Grant, ClientError> {
        let call = AcquireCall {
            release: self.release.clone(),
            wait: Wait::start(wait),
            holding: turn.filter(|_| !wait.is_zero()).map(SessionTurn::holding),
            is_queued: turn.map(SessionTurn::queued_flag).unwrap_or_default(),
            ttl: Some(session.map_or(self.ttl, |session| session.lease().ttl())),
            ..self.call(address, session.map(Session::id))
        };
        self.grant_of(address, self.client.send_acquire(call).await?)
    }

    fn grant_of(&self, address: &ClaimAddress, reply: CallResponse) -> Result<Grant, ClientError> {
        if self.also.is_empty() {
            if let ClaimView::Held(held) = read_json(&reply)?.value {
                let lock = HeldLock { name: self.target.name.clone(), fencing_token: held.fencing_token };
                return Ok(Grant { session: held.session, locks: vec![lock], reply });
            }
        } else if let LockSetView::Held(held) = read_json(&reply)?.value
            && address.names().all(|name| held.locks.iter().any(|lock| lock.name == *name))
        {
            return Ok(Grant { session: held.session, locks: held.locks, reply });
        }
        Err(ClientError::Protocol { status: reply.wire.status, detail: ProtocolError::State })
    }

    fn call(&self, address: &ClaimAddress, session: Option<&str>) -> AcquireCall {
        let (mode, permits, of) = self.share;
        let session = session.map(ToOwned::to_owned);
        if let Some(session) = session.clone().filter(|_| !self.also.is_empty()) {
            let locks =
                address.names().map(|name| SetLock { name: name.clone(), mode, permits, of }).collect();
            let request =
                LockSetRequest { session, locks, label: self.label.clone(), ..LockSetRequest::default() };
            return AcquireCall::of_set(address.path(), &request);
        }
        let is_anonymous = session.is_none() && self.claim.is_none();
        let request = ClaimRequest {
            ttl_ms: session.is_none().then(|| millis(self.ttl)),
            session,
            label: self.label.clone().or_else(|| is_anonymous.then(|| client_name().to_owned())),
            mode,
            permits,
            of,
            ..ClaimRequest::default()
        };
        let call = AcquireCall::of_claim(address.path(), &request).with_min_hold(self.min_hold);
        AcquireCall { on_queued: self.on_queued.clone(), ..call }
    }

    /// Ensures that the granted claim has a lease with a known start, sending a keepalive if necessary.
    async fn ensure_lease(
        &self,
        claim: &WatchedClaim,
        grant: Grant,
        session: Option<&Session>,
        wait: Wait,
    ) -> Result<LeaseOwner, ClientError> {
        let owner = match session {
            Some(session) => {
                if !grant.reply.is_fresh() {
                    ensure_held(claim, &while_live(session, session.renew_during(wait)).await?.claims)?;
                }
                LeaseOwner::Given(session.clone())
            }
            None if grant.reply.is_fresh() => {
                let handle =
                    KeepaliveHandle::start(&self.client, &grant.session, self.ttl, grant.reply.sent_at);
                LeaseOwner::Own { session: grant.session, handle }
            }
            None => {
                let (handle, view) =
                    KeepaliveHandle::start_by_keepalive(&self.client, &grant.session, self.ttl, wait).await?;
                ensure_held(claim, &view.claims)?;
                LeaseOwner::Own { session: grant.session, handle }
            }
        };
        if owner.lease().remaining().is_zero() { Err(lease_ended()) } else { Ok(owner) }
    }
}

/// Runs the calls of an acquire until its session is lost.
async fn while_live<T>(
    session: &Session,
    calls: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    if !session.is_live() {
        return Err(lease_ended());
    }
    tokio::select! {
        biased;
        result = calls => result,
        _ = session.lost() => Err(undecided(lease_ended())),
    }
}

fn has_session_ended(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::SessionExpired | ErrorCode::SessionNotFound))
}

fn ensure_held(claim: &WatchedClaim, claims: &[ClaimRef]) -> Result<(), ClientError> {
    if claim.is_held_in(claims) {
        return Ok(());
    }
    let detail = "the claim was granted, but ended before the next keepalive";
    Err(Problem::new(ErrorCode::ClaimEnded, detail).into())
}
