//! The revocations that the leader has proposed, and not applied yet.
//!
//! A revocation closes its lock for one TTL from the time of its proposal. A keepalive that arrives later, but does not wait
//! for the disk, would give the holder a lease beyond that. So its response already omits the claim.

use std::time::Duration;

use holdfast_core::domain::{ClaimView, LockRef};
use holdfast_core::{FencingToken, SessionId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The time for which a revocation counts if its request is gone, or its outcome is unknown.
const UNSETTLED_MAX: Duration = Duration::from_secs(60);

/// The target of a revocation.
#[derive(Debug, Clone)]
pub(crate) enum Revoked {
    Grant(LockRef, FencingToken),
    Session(SessionId),
}

impl Revoked {
    pub(crate) fn ends(&self, session: &SessionId, claim: &ClaimView) -> bool {
        match self {
            Self::Grant(lock, token) => claim.token == Some(*token) && claim.claim.lock == *lock,
            Self::Session(id) => id == session,
        }
    }
}

struct Pending {
    id: u64,
    revoked: Revoked,
    began: Instant,
}

#[derive(Default)]
pub(crate) struct Revoking(Mutex<Vec<Pending>>);

impl Revoking {
    /// Adds a revocation before it is proposed, and returns its id.
    pub(crate) fn begin(&self, revoked: Revoked) -> u64 {
        let id = rand::random();
        self.0.lock().push(Pending { id, revoked, began: Instant::now() });
        id
    }

    /// Removes a revocation that was applied or rejected.
    pub(crate) fn end(&self, id: u64) {
        self.0.lock().retain(|pending| pending.id != id);
    }

    /// Returns the revocations that the state may lack. Call it before reading that state.
    pub(crate) fn pending(&self) -> Vec<Revoked> {
        let mut all = self.0.lock();
        all.retain(|pending| pending.began.elapsed() < UNSETTLED_MAX);
        all.iter().map(|pending| pending.revoked.clone()).collect()
    }
}
