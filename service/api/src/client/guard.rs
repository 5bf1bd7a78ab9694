//! Lock guards: holding a lock, a lock set or the leadership of an election.

use std::{future::Future, sync::Arc, time::Duration};

use reqwest::Method;
use tokio::task::JoinHandle;

use crate::{
    ErrorCode,
    client::{
        Call, Client, ClientError, LeaseTime, Session,
        claims::LockTarget,
        clean_up::{CleanUp, OnDrop},
        grants::GrantRecord,
        lease::{Lease, Lost, WatchedClaim},
        session::{KeepaliveHandle, keep_alive_once},
        turns::SessionTurn,
    },
    path,
};

/// A held lock, or the leadership of an election.
///
/// Check [`is_held`](Self::is_held) immediately before each side effect, and send the
/// [`fencing_token`](Self::fencing_token) with it. While the guard exists, even after a loss, a write of the same client with
/// that token in its [`WriteGuard`](crate::config::WriteGuard) also names the cluster that granted it.
///
/// Dropping the guard releases the lock in the background, so work that can outlive its task, such as that of
/// `spawn_blocking`, must own the guard. If the guard has the last clone of the caller's session, that session expires
/// instead. Call [`release`](Self::release) to wait for the release, or [`detach`](Self::detach) to prevent it.
#[derive(Debug)]
pub struct LockGuard {
    client: Client,
    claim: Arc<WatchedClaim>,
    /// Dropped before `clean_up`, which must see whether anything else keeps the session alive.
    owner: LeaseOwner,
    clean_up: CleanUp,
    /// The task that gives the lock up at the end of its maximum hold.
    timer: Option<JoinHandle<()>>,
    /// The task that releases the claim after a forced release, for which its lock waits.
    acknowledger: JoinHandle<()>,
    turn: Option<SessionTurn>,
    /// Makes the client's guarded writes name the cluster of the grant.
    record: Option<GrantRecord>,
    is_detached: bool,
}

/// The session whose lease a guard depends on.
#[derive(Debug)]
pub(super) enum LeaseOwner {
    /// A session that the server created for this claim, and that ends with it.
    Own { session: String, handle: KeepaliveHandle },
    /// A session that the client started for this lock set, and deletes to release it.
    Started(Session),
    /// The caller's session.
    Given(Session),
}

impl LeaseOwner {
    pub(super) fn lease(&self) -> &Arc<Lease> {
        match self {
            Self::Own { handle, .. } => &handle.lease,
            Self::Started(session) | Self::Given(session) => session.lease(),
        }
    }
}

fn acknowledge_revocation(client: &Client, lease: &Arc<Lease>, claim: &Arc<WatchedClaim>) -> JoinHandle<()> {
    let client = client.clone();
    let lease = Arc::clone(lease);
    let claim = Arc::clone(claim);
    tokio::spawn(async move {
        lease.revoked(&claim).await;
        drop(CleanUp::new(&client, claim.path.path(), OnDrop::Delete));
    })
}

impl LockGuard {
    pub(super) fn new(client: &Client, claim: WatchedClaim, owner: LeaseOwner) -> Self {
        let on_drop = match &owner {
            LeaseOwner::Own { .. } | LeaseOwner::Started(_) => OnDrop::Delete,
            LeaseOwner::Given(session) => OnDrop::DeleteIn(session.clone()),
        };
        let claim = Arc::new(claim);
        let mut guard = Self {
            acknowledger: acknowledge_revocation(client, owner.lease(), &claim),
            client: client.clone(),
            clean_up: CleanUp::new(client, claim.path.path(), on_drop),
            claim,
            owner,
            timer: None,
            turn: None,
            record: None,
            is_detached: false,
        };
        guard.timer = guard.claim.ends_at.map(|end| guard.give_up_at(end));
        guard
    }

    /// Records the cluster that granted the claim.
    pub(super) fn granted_by(mut self, cluster: Option<&str>) -> Self {
        let target = |name: &String| LockTarget { name: name.clone(), ..self.claim.path.target.clone() };
        let keys = self.claim.locks.iter().map(|lock| (target(&lock.name), lock.fencing_token)).collect();
        self.record = cluster.map(|cluster| self.client.transport.grants.record(keys, cluster));
        self
    }

    /// Keeps the place among the users of the session, as a holder.
    pub(super) fn with_turn(mut self, turn: Option<SessionTurn>) -> Self {
        self.turn = turn.inspect(|turn| turn.mark_held(self.claim()));
        self
    }

    /// Makes the session end with the guard.
    pub(super) fn owning_its_session(mut self) -> Self {
        if let LeaseOwner::Given(session) = &self.owner {
            self.clean_up.disarm();
            self.clean_up = CleanUp::new(&self.client, path::session(session.id()), OnDrop::Delete);
            self.owner = LeaseOwner::Started(session.clone());
        }
        self
    }

    /// Returns the fencing token of this grant, which is larger than that of every earlier grant. The
    /// protected resource should reject tokens smaller than the largest that it has seen.
    ///
    /// For a lock set, it is the token of the lock that [`Client::lock`] named.
    #[must_use]
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token_of(&self.claim.path.target.name)
            .expect("a grant has a token for each of its locks")
    }

    /// Returns the fencing token of one lock of a [set](super::LockRequest::also), or `None` if the guard is not for that lock.
    #[must_use]
    pub fn fencing_token_of(&self, lock: &str) -> Option<u64> {
        self.claim.locks.iter().find(|held| held.name == lock).map(|held| held.fencing_token)
    }

    /// Returns the id of the cluster that granted the lock. An unrelated cluster can issue the same fencing token.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.record.as_ref().map(|record| record.cluster.as_str())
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
            LeaseOwner::Started(session) | LeaseOwner::Given(session) => session.id(),
        }
    }

    /// Returns whether the lock is still held according to the local lease, assuming that clock rates differ
    /// by at most 1 %. Sends no request, so a forced release is detected only at the next keepalive.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns whether the [maximum hold](super::LockRequest::max_hold) has passed.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.claim.is_overdue(self.client.clock().now())
    }

    /// Returns the time left on the lease if no further keepalive succeeds, or zero if the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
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
        self.give_up();
        let released = self.clean_up.delete().await;
        if released.is_ok() || !self.shares_session() {
            self.clean_up.disarm();
        }
        // The holder has finished, so a maximum hold that has passed need not delay a retry.
        self.stop_timer();
        released
    }

    /// Drops the guard without releasing the lock, which stays held until its session ends. A guard's own session is no
    /// longer renewed, so it expires after its TTL unless another process renews it.
    pub fn detach(mut self) {
        self.is_detached = true;
        self.clean_up.disarm();
        if let Some(turn) = self.turn.take() {
            turn.keep();
        }
    }

    /// After a forced release, keeps the lock closed until this guard is released or dropped, for at most the TTL. By default,
    /// the client releases the lock as soon as it reports the loss.
    pub fn keep_closed_until_released(&self) {
        self.acknowledger.abort();
    }

    /// Turns an exclusive lock into a shared one, with no writer in between. The fencing token stays. Finish all writes
    /// before this call, whatever its result.
    ///
    /// # Errors
    /// `lock-mode-conflict` for permits, `claim-ended` after a loss, or any other [`ClientError`].
    pub async fn downgrade(&self) -> Result<(), ClientError> {
        let result =
            self.client.empty(Call::by_id(Method::POST, self.claim.path.path() + "/downgrade")).await;
        if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::ClaimEnded)) {
            // The keepalive signals the loss. If it fails, the lease runs out.
            let _ = keep_alive_once(&self.client, self.session(), self.lease()).await;
        }
        result.map(drop)
    }

    /// Returns whether the guard is for just this lock, and was acquired through these connections.
    pub(super) fn is_only_for(&self, client: &Client, target: &LockTarget) -> bool {
        self.claim.path.target == *target
            && self.claim.path.also.is_empty()
            && Arc::ptr_eq(&self.client.transport, &client.transport)
    }

    /// Makes the lock count as not held, and stops renewing a session that is only for it.
    pub(super) fn give_up(&self) {
        self.lease().give_up(&self.claim);
        if !self.shares_session() {
            self.lease().end(Lost::GivenUp);
        }
    }

    /// Drops a guard whose claim another request has released.
    pub(super) fn mark_released(mut self) {
        self.clean_up.disarm();
        self.stop_timer();
    }

    /// Starts the task that reports the loss at `end`, and deletes the claim after the lock delay.
    fn give_up_at(&self, end: LeaseTime) -> JoinHandle<()> {
        let client = self.client.clone();
        let lease = Arc::clone(self.lease());
        let claim = Arc::clone(&self.claim);
        // Not the session itself, which the task must not keep alive.
        let shared = match &self.owner {
            LeaseOwner::Own { .. } => None,
            LeaseOwner::Started(session) | LeaseOwner::Given(session) => {
                Some((session.lock_delay(), session.abandoned_claims()))
            }
        };
        tokio::spawn(async move {
            let clock = client.clock();
            clock.sleep_until(end).await;
            lease.give_up(&claim);
            if let Some((lock_delay, abandoned)) = shared {
                // The work may still be running, and a release would skip the lock delay.
                clock.sleep_until(clock.now() + lock_delay).await;
                abandoned.push(claim.path.path());
            } else {
                lease.end(Lost::GivenUp);
                drop(CleanUp::new(&client, claim.path.path(), OnDrop::Delete));
            }
        })
    }

    fn stop_timer(&mut self) {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
    }

    const fn shares_session(&self) -> bool {
        matches!(self.owner, LeaseOwner::Given(_))
    }

    fn lease(&self) -> &Arc<Lease> {
        self.owner.lease()
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.acknowledger.abort();
        if self.is_detached {
            return;
        }
        self.give_up();
        if self.timer.is_some() && self.is_overdue() && self.shares_session() {
            // The loss may have cancelled the work, which does not show that it has ended. The timer applies the lock delay.
            self.clean_up.disarm();
        } else {
            self.stop_timer();
        }
    }
}
