//! Lock requests: acquiring a lock, a lock set or the leadership of an election.

mod acquisition;

use std::{sync::Arc, time::Duration};

use self::acquisition::Acquisition;
use crate::{
    claims::{ClaimMode, QueuedClaim},
    client::{
        Client, ClientError, LockGuard, Session, SessionBuilder, acquire::OnQueued, claims::LockTarget,
    },
};

/// The default TTL of a guard's own session.
const TTL_DEFAULT: Duration = Duration::from_secs(15);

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
            return Box::pin(Acquisition::new(&self, None).run()).await.map(|(_, guard)| guard);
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
        let (session, guard) =
            Box::pin(Acquisition::new(&self, Some(settings.with_default_name())).run()).await?;
        Ok((session.expect("it has started one"), guard))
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
}
