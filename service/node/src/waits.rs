//! The requests that wait for a claim to be granted or to end.
//!
//! A [`Waiter`] is on the node that holds the connection. It registers before the claim is proposed, and reads the state
//! whenever it is woken, so it misses no change. The queue itself is in the replicated state.
//!
//! The leader also counts the waiting requests of all nodes. Each counts for a limited time, because its node may fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{Change, ClaimRef, Event};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::leases::OpenWait;

/// The longest time between two renewals of a waiting request at the leader.
pub(crate) const RENEW_PERIOD: Duration = Duration::from_secs(1);
/// How long the leader counts a waiting request without a renewal.
const RENEW_TIMEOUT: Duration = Duration::from_secs(3);

/// The waiting requests of one node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Waits {
    waiters: Arc<Mutex<BTreeMap<ClaimRef, Vec<Arc<Notify>>>>>,
    /// Dropping a request locks the deadlines in `Leases`, so this must never be locked while those are.
    counted: Arc<Mutex<BTreeMap<ClaimRef, Vec<CountedRequest>>>>,
}

/// A waiting request, on the leader.
struct CountedRequest {
    id: u64,
    until: Instant,
    _wait: OpenWait,
}

/// A waiting request, on the node that received it.
#[must_use = "a waiter that is dropped is not woken"]
pub(crate) struct Waiter {
    waits: Waits,
    claim: ClaimRef,
    notify: Arc<Notify>,
}

/// Removes some of the values of a claim, and the claim with its last one.
fn remove<T>(map: &Mutex<BTreeMap<ClaimRef, Vec<T>>>, claim: &ClaimRef, is_it: impl Fn(&T) -> bool) {
    let mut map = map.lock();
    if let Some(values) = map.get_mut(claim) {
        values.retain(|value| !is_it(value));
        if values.is_empty() {
            map.remove(claim);
        }
    }
}

impl Waits {
    /// Returns a waiter that is woken when the claim is granted or ends.
    pub(crate) fn register(&self, claim: ClaimRef) -> Waiter {
        let notify = Arc::new(Notify::new());
        self.waiters.lock().entry(claim.clone()).or_default().push(Arc::clone(&notify));
        Waiter { waits: self.clone(), claim, notify }
    }

    /// Counts a request on the leader, or renews it.
    pub(crate) fn open(&self, claim: ClaimRef, id: u64, wait: OpenWait) {
        let mut counted = self.counted.lock();
        let requests = counted.entry(claim).or_default();
        // `wait` is open before the old one is dropped, so the claim's wait time does not start to run during a renewal.
        requests.retain(|request| request.id != id);
        requests.push(CountedRequest { id, until: Instant::now() + RENEW_TIMEOUT, _wait: wait });
    }

    /// Stops counting a request.
    pub(crate) fn close(&self, claim: &ClaimRef, id: u64) {
        remove(&self.counted, claim, |request| request.id == id);
    }

    /// Stops counting all requests, because the leadership changed.
    pub(crate) fn close_all(&self) {
        self.counted.lock().clear();
    }

    /// Stops counting the requests that are not renewed. A job of the leader.
    pub(crate) async fn close_expired(&self) {
        loop {
            tokio::time::sleep(RENEW_PERIOD).await;
            let now = Instant::now();
            self.counted.lock().retain(|_, requests| {
                requests.retain(|request| now < request.until);
                !requests.is_empty()
            });
        }
    }

    /// Returns the number of requests that this node counts as the leader.
    pub(crate) fn count(&self) -> usize {
        self.counted.lock().values().map(Vec::len).sum()
    }

    /// Returns whether this node, as the leader, counts a request for another claim of the same lock.
    pub(crate) fn has_rival(&self, claim: &ClaimRef) -> bool {
        let counted = self.counted.lock();
        // Claims sort by their lock first, so those of one lock are adjacent.
        let neighbors = [counted.range(..claim).next_back(), counted.range(claim..).next()];
        neighbors.into_iter().flatten().any(|(other, _)| other.lock == claim.lock && other != claim)
    }

    /// Wakes the waiters whose claims were granted or ended. Returns whether a counted request waited for one of them.
    pub(crate) fn on_events(&self, events: &[Event]) -> bool {
        let mut is_awaited = false;
        for event in events {
            if let Change::ClaimGranted { claim, .. }
            | Change::SetGranted { claim, .. }
            | Change::ClaimEnded { claim, .. } = &event.change
            {
                // `notify_one` stores the wakeup for a waiter that is not waiting yet. `notify_waiters` would lose it.
                self.waiters.lock().get(claim).into_iter().flatten().for_each(|notify| notify.notify_one());
                is_awaited |= self.counted.lock().remove(claim).is_some();
            }
        }
        is_awaited
    }

    /// Wakes all waiters, because the whole state was replaced.
    pub(crate) fn on_replaced(&self) {
        self.waiters.lock().values().flatten().for_each(|notify| notify.notify_one());
    }
}

impl Waiter {
    /// Waits for a change since the last call. A change that came before the call counts.
    pub(crate) async fn changed(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        remove(&self.waits.waiters, &self.claim, |notify| Arc::ptr_eq(notify, &self.notify));
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::{Change, ClaimRef, Event, LockMode, LockRef};
    use holdfast_core::{ClaimId, FencingToken, LockName, NamespaceName, Revision, SessionId};

    use super::Waits;

    fn claim(id: &str) -> ClaimRef {
        let lock =
            LockRef { namespace: NamespaceName::default_namespace(), lock: LockName::new("l").unwrap() };
        ClaimRef { lock, claim: ClaimId::new(id).unwrap() }
    }

    fn granted(id: &str) -> Event {
        let revision = Revision::new(7);
        let change = Change::ClaimGranted {
            claim: claim(id),
            session: SessionId::new("s").unwrap(),
            mode: LockMode::Exclusive,
            token: FencingToken::of_grant(revision),
        };
        Event { revision, change }
    }

    #[tokio::test]
    async fn a_change_before_the_wait_is_not_lost() {
        let waits = Waits::default();
        let waiter = waits.register(claim("a"));
        waits.on_events(&[granted("a")]);
        waiter.changed().await;
    }

    #[tokio::test]
    async fn another_claims_change_wakes_no_waiter_and_a_replaced_state_wakes_all() {
        let waits = Waits::default();
        let waiter = waits.register(claim("a"));
        waits.on_events(&[granted("b")]);
        let mut wait = Box::pin(waiter.changed());
        assert!(futures_util::poll!(wait.as_mut()).is_pending());
        waits.on_replaced();
        wait.await;
    }

    #[test]
    fn a_dropped_waiter_leaves_nothing() {
        let waits = Waits::default();
        let one = waits.register(claim("a"));
        let two = waits.register(claim("a"));
        drop(one);
        assert_eq!(waits.waiters.lock()[&claim("a")].len(), 1);
        drop(two);
        assert!(waits.waiters.lock().is_empty());
    }
}
