//! The local lease: the time for which a client may assume that its session is alive.
//!
//! The server ends a session no earlier than one TTL after it *received* the last keepalive that it
//! acknowledged. A request is sent before it is received, so a lease that starts at the send time ends first,
//! whatever the network delay:
//!
//! ```text
//!   client   send ─────────────── response ──────── local lease ends
//!              ╲                  ╱                  ↓  (send + TTL − 1 % − 10 ms)
//!   server      receive ─────────────────────────────────── earliest end (receive + TTL)
//! ```

use std::{future::Future, sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    claims::ContestName,
    client::{LeaseClock, LeaseTime, claims::ClaimAddress},
    lock_sets::HeldLock,
    sessions::{ClaimRef, LiveState},
};

/// Subtracted from every lease, in addition to 1 % of its TTL, for the delay between checking the clock and
/// acting.
const MARGIN: Duration = Duration::from_millis(10);

/// The reason why a session or lock was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lost {
    /// No keepalive succeeded before the local lease expired. The server may keep the session slightly
    /// longer.
    LeaseRanOut,
    /// The server reported that the session has ended.
    SessionEnded,
    /// The session is alive, but the claim has ended, for example by a forced release.
    ClaimEnded,
    /// This process ended the session or released the lock, or the maximum hold has passed.
    GivenUp,
}

/// Returns the part of a TTL that a holder may use: all but 1 % for clock drift, and the margin.
fn usable(ttl: Duration) -> Duration {
    (ttl - ttl / 100).saturating_sub(MARGIN)
}

#[derive(Debug)]
struct LeaseState {
    /// Invariant: once this time has passed or `end` is set, the lease never becomes live again.
    expires_at: LeaseTime,
    /// The send time of the request that renewed it last.
    renewed_at: LeaseTime,
    end: Option<Lost>,
    /// Whether the server has reported that the session was ended by force.
    is_forced: bool,
    /// The claims that the latest acknowledged keepalive listed, and its send time.
    listed: Option<ClaimList>,
}

#[derive(Debug, Clone)]
struct ClaimList {
    sent_at: LeaseTime,
    claims: Vec<ClaimRef>,
}

/// The lease of one session, shared by all guards that use the session.
#[derive(Debug)]
pub(crate) struct Lease {
    clock: Arc<dyn LeaseClock>,
    ttl: Duration,
    state: watch::Sender<LeaseState>,
}

impl Lease {
    /// Creates a lease that was granted or renewed by a request sent at `sent_at`.
    pub(crate) fn new(clock: Arc<dyn LeaseClock>, ttl: Duration, sent_at: LeaseTime) -> Self {
        let state = LeaseState {
            expires_at: sent_at + usable(ttl),
            renewed_at: sent_at,
            end: None,
            is_forced: false,
            listed: None,
        };
        Self { clock, ttl, state: watch::Sender::new(state) }
    }

    pub(crate) const fn ttl(&self) -> Duration {
        self.ttl
    }

    pub(crate) fn renewed_at(&self) -> LeaseTime {
        self.state.borrow().renewed_at
    }

    /// Records an acknowledged keepalive. An expired lease stays expired, because the loss may already have
    /// been reported.
    pub(crate) fn renew(&self, sent_at: LeaseTime, claims: Vec<ClaimRef>) {
        let expires_at = sent_at + usable(self.ttl);
        self.state.send_modify(|state| {
            expire_if_due(state, self.clock.now());
            if state.end.is_none() {
                state.expires_at = state.expires_at.max(expires_at);
                state.renewed_at = state.renewed_at.max(sent_at);
                if state.listed.as_ref().is_none_or(|listed| listed.sent_at < sent_at) {
                    state.listed = Some(ClaimList { sent_at, claims });
                }
            }
        });
    }

    /// Ends the lease, if it has not ended before.
    pub(crate) fn end(&self, reason: Lost) {
        self.state.send_modify(|state| {
            expire_if_due(state, self.clock.now());
            state.end.get_or_insert(reason);
        });
    }

    /// Ends the lease, because the server has reported the end of the session.
    pub(crate) fn end_with_session(&self, is_forced: bool) {
        self.state.send_modify(|state| {
            expire_if_due(state, self.clock.now());
            state.end.get_or_insert(Lost::SessionEnded);
            state.is_forced |= is_forced;
        });
    }

    /// Resolves when the server has reported that a claim was taken away, and never after any other loss.
    pub(crate) async fn revoked(&self, claim: &WatchedClaim) {
        let mut changes = self.state.subscribe();
        // The lease owns the sender.
        drop(changes.wait_for(|state| state.is_forced || claim.ended(state).is_some()).await);
    }

    /// Returns the remaining time, or zero if the lease has ended.
    pub(crate) fn remaining(&self) -> Duration {
        self.remaining_unless(|_| None)
    }

    pub(crate) fn remaining_of(&self, claim: &WatchedClaim) -> Duration {
        if claim.given_up.is_cancelled() || claim.is_overdue(self.clock.now()) {
            return Duration::ZERO;
        }
        self.remaining_unless(|state| claim.ended(state))
    }

    /// Ends one claim, unless it was lost before. The session goes on.
    pub(crate) fn give_up(&self, claim: &WatchedClaim) {
        if !self.remaining_unless(|state| claim.ended(state)).is_zero() {
            claim.given_up.cancel();
        }
    }

    fn remaining_unless(&self, also: impl Fn(&LeaseState) -> Option<Lost>) -> Duration {
        // The clock is read under the lock, so that no renewal can intervene and a result of zero is final.
        let state = self.state.borrow();
        if state.end.is_some() || also(&state).is_some() {
            return Duration::ZERO;
        }
        state.expires_at.saturating_since(self.clock.now())
    }

    /// Resolves when a keepalive is acknowledged after this call, or the lease ends.
    pub(crate) fn renewed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.state.subscribe();
        async move {
            // An error means that the lease was dropped, so no renewal will come.
            let _ = changes.changed().await;
        }
    }

    /// Resolves when the lease ends.
    pub(crate) fn lost(self: &Arc<Self>) -> impl Future<Output = Lost> + Send + use<> {
        Arc::clone(self).lost_when(|_| None)
    }

    /// Resolves when the lease or the claim ends.
    pub(crate) fn lost_claim(
        self: &Arc<Self>,
        claim: Arc<WatchedClaim>,
    ) -> impl Future<Output = Lost> + Send + use<> {
        let given_up = claim.given_up.clone();
        let lost = Arc::clone(self).lost_when(move |state| claim.ended(state));
        async move {
            tokio::select! {
                biased;
                () = given_up.cancelled() => Lost::GivenUp,
                reason = lost => reason,
            }
        }
    }

    async fn lost_when(self: Arc<Self>, also: impl Fn(&LeaseState) -> Option<Lost> + Send) -> Lost {
        let mut changes = self.state.subscribe();
        loop {
            self.state.send_if_modified(|state| expire_if_due(state, self.clock.now()));
            let expires_at = {
                let state = changes.borrow_and_update();
                if let Some(reason) = state.end.or_else(|| also(&state)) {
                    return reason;
                }
                state.expires_at
            };
            tokio::select! {
                () = self.clock.sleep_until(expires_at) => {}
                changed = changes.changed() => changed.expect("the lease owns the sender"),
            }
        }
    }
}

/// Marks the lease as ended if it has expired. Returns whether that changed the state.
fn expire_if_due(state: &mut LeaseState, now: LeaseTime) -> bool {
    let due = state.end.is_none() && state.expires_at <= now;
    if due {
        state.end = Some(Lost::LeaseRanOut);
    }
    due
}

/// A held claim, which every keepalive response must list.
#[derive(Debug)]
pub(crate) struct WatchedClaim {
    pub(crate) path: ClaimAddress,
    /// Its locks, with their fencing tokens.
    pub(crate) locks: Vec<HeldLock>,
    /// The time at which the client learned of the grant. A keepalive sent earlier may have been processed
    /// before the grant.
    known_at: LeaseTime,
    /// The end of its maximum hold.
    pub(crate) ends_at: Option<LeaseTime>,
    given_up: CancellationToken,
}

impl WatchedClaim {
    pub(crate) fn new(
        path: ClaimAddress,
        locks: Vec<HeldLock>,
        now: LeaseTime,
        max_hold: Option<Duration>,
    ) -> Self {
        let ends_at = max_hold.map(|time| now + time);
        Self { path, locks, known_at: now, ends_at, given_up: CancellationToken::new() }
    }

    pub(crate) fn is_overdue(&self, now: LeaseTime) -> bool {
        self.ends_at.is_some_and(|end| end <= now)
    }

    /// Returns whether the list has this claim as held, with the fencing token of each of its locks.
    pub(crate) fn is_held_in(&self, claims: &[ClaimRef]) -> bool {
        let ClaimAddress { target, claim, .. } = &self.path;
        self.locks.iter().all(|lock| {
            claims.iter().any(|listed| {
                listed.state == LiveState::Held
                    && listed.fencing_token == Some(lock.fencing_token)
                    && listed.claim == *claim
                    && listed.contest == ContestName::new(target.kind, &*lock.name)
                    && listed.namespace == target.namespace
            })
        })
    }

    fn ended(&self, state: &LeaseState) -> Option<Lost> {
        let listed = state.listed.as_ref()?;
        let gone = self.known_at <= listed.sent_at && !self.is_held_in(&listed.claims);
        gone.then_some(Lost::ClaimEnded)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::client::{ManualClock, claims::LockTarget};

    const TTL: Duration = Duration::from_secs(10);
    const USABLE: Duration = Duration::from_millis(9_890);

    fn lease() -> (Arc<ManualClock>, Arc<Lease>) {
        let clock = Arc::new(ManualClock::default());
        let lease = Arc::new(Lease::new(Arc::clone(&clock) as _, TTL, clock.now()));
        (clock, lease)
    }

    fn watched(clock: &ManualClock) -> (WatchedClaim, ClaimRef) {
        let path = ClaimAddress::new(LockTarget::lock("default", "a"), "mine".to_owned());
        let lock = HeldLock { name: "a".to_owned(), fencing_token: 7 };
        let watched = WatchedClaim::new(path, vec![lock], clock.now(), None);
        let listed = ClaimRef {
            namespace: "default".to_owned(),
            contest: ContestName::Lock("a".to_owned()),
            claim: "mine".to_owned(),
            state: LiveState::Held,
            fencing_token: Some(7),
        };
        (watched, listed)
    }

    #[test]
    fn a_lease_ends_one_percent_and_the_margin_before_its_ttl() {
        let (clock, lease) = lease();
        assert_eq!(lease.remaining(), USABLE);
        clock.advance(USABLE - Duration::from_millis(1));
        assert_eq!(lease.remaining(), Duration::from_millis(1));
        clock.advance(Duration::from_millis(1));
        assert_eq!(lease.remaining(), Duration::ZERO);
    }

    #[test]
    fn a_renewal_counts_from_when_it_was_sent_and_never_shortens_the_lease() {
        let (clock, lease) = lease();
        let start = clock.now();
        let sent_at = start + Duration::from_secs(2);
        clock.advance(Duration::from_secs(5));
        lease.renew(sent_at, Vec::new());
        assert_eq!(lease.remaining(), USABLE - Duration::from_secs(3));
        lease.renew(start, Vec::new());
        assert_eq!(lease.remaining(), USABLE - Duration::from_secs(3));
    }

    #[test]
    fn a_renewal_that_comes_after_the_end_does_not_revive_the_lease() {
        let (clock, lease) = lease();
        clock.advance(USABLE);
        lease.renew(clock.now(), Vec::new());
        assert_eq!(lease.remaining(), Duration::ZERO);
        assert_eq!(lease.lost().now_or_never(), Some(Lost::LeaseRanOut));
    }

    #[tokio::test]
    async fn renewed_fires_for_a_renewal_after_the_call_and_not_before() {
        let (clock, lease) = lease();
        lease.renew(clock.now(), Vec::new());
        let mut renewed = Box::pin(lease.renewed());
        assert_eq!((&mut renewed).now_or_never(), None);
        lease.renew(clock.now(), Vec::new());
        renewed.await;
    }

    #[tokio::test]
    async fn lost_fires_when_the_lease_runs_out() {
        let (clock, lease) = lease();
        let mut lost = Box::pin(lease.lost());
        assert_eq!((&mut lost).now_or_never(), None);
        clock.advance(USABLE);
        assert_eq!(lost.await, Lost::LeaseRanOut);
    }

    #[tokio::test]
    async fn the_first_reason_of_an_end_stays() {
        let (_clock, lease) = lease();
        let lost = lease.lost();
        lease.end(Lost::SessionEnded);
        lease.end(Lost::GivenUp);
        assert_eq!(lost.await, Lost::SessionEnded);
    }

    #[tokio::test]
    async fn a_claim_is_lost_when_a_later_keepalive_does_not_list_it() {
        let (clock, lease) = lease();
        let before = clock.now();
        clock.advance(Duration::from_secs(1));
        let (claim, listed) = watched(&clock);
        lease.renew(before, Vec::new());
        assert_ne!(lease.remaining_of(&claim), Duration::ZERO, "an older keepalive says nothing about it");
        lease.renew(clock.now(), vec![listed]);
        assert_ne!(lease.remaining_of(&claim), Duration::ZERO);
        clock.advance(Duration::from_secs(1));
        lease.renew(clock.now(), Vec::new());
        assert_eq!(lease.remaining_of(&claim), Duration::ZERO);
        assert_eq!(lease.lost_claim(Arc::new(claim)).await, Lost::ClaimEnded);
        assert_ne!(lease.remaining(), Duration::ZERO, "the session itself lives");
    }
}
