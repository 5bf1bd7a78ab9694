//! The end of a leader's process, noticed at once.
//!
//! A follower honours the lease of its leader: it neither stands for election nor votes before that is over, so that a node
//! with a bad connection cannot disturb a healthy cluster. When a leader's process dies, its kernel closes its connections,
//! and refuses new ones because nobody listens. A follower that sees both need not wait for the lease.
//!
//! ```text
//!   connection closed ─▶ dial: refused? ─▶ forget the lease ─▶ a moment ─▶ pre-vote ─▶ election
//!                             └─ connected, silence, no route: it may live, so the lease stays
//! ```
//!
//! This only ends the waiting. Whoever wants to lead still needs a majority, and each voter decides by what it saw itself: a
//! follower that alone lost its leader changes nothing. Nothing else rests on the lease: reads are confirmed by a majority.
//!
//! A living leader's port can be closed for a moment too, by a proxy or a firewall. openraft then ignores the lease for the
//! rest of the term, so [`SuspendedLease`] enforces it from the leader's next heartbeat on.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_core::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use crate::handle::Handle;
use crate::types::{Vote, VoteRequest, VoteResponse};

/// Followers notice it at the same moment; each waits a part of this, so that one of them is first.
const ELECTION_JITTER_MS_MAX: u64 = 40;

/// The leadership whose lease openraft was told to forget, and the time of its last heartbeat since then.
#[derive(Debug, Default)]
pub(super) struct SuspendedLease(Mutex<Option<(Vote, Option<Instant>)>>);

impl SuspendedLease {
    fn lock(&self) -> MutexGuard<'_, Option<(Vote, Option<Instant>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a heartbeat. Appends do not count: those of a dead leader may still be in the socket's buffer.
    pub(super) fn renew(&self, leadership: Vote) {
        if let Some((_, renewed)) = self.lock().as_mut().filter(|(suspended, _)| *suspended == leadership) {
            *renewed = Some(Instant::now());
        }
    }

    /// Ends the lease, because the leader transfers its leadership.
    pub(super) fn end(&self) {
        *self.lock() = None;
    }
}

impl Handle {
    /// Rejects a vote or pre-vote while a leader whose lease was suspended is sending heartbeats.
    pub(super) fn reject_under_lease(&self, request: &VoteRequest) -> Option<VoteResponse> {
        let (vote, renewed) = (*self.inner.suspended_lease.lock())?;
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let is_valid = renewed?.elapsed() < lease && self.raft.metrics().borrow_watched().vote == vote;
        (is_valid && !request.leadership_transfer).then(|| VoteResponse::new(vote, None, false))
    }

    /// Stands for election, because the process of the leader is gone. Does nothing when another node leads.
    pub(super) async fn start_fast_failover(&self, gone: NodeId) {
        let led_by = |handle: &Self| {
            let metrics = handle.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_leader == Some(gone)).then_some(metrics.vote)
        };
        let Some(vote) = led_by(self) else { return };
        *self.inner.suspended_lease.lock() = Some((vote, None));
        // The library's words for it: the leadership goes to somebody else than this node, whatever the lease.
        let forget_lease = TransferLeaderRequest::new(vote, gone, None);
        if self.raft.handle_transfer_leader(forget_lease).await.is_err() {
            return;
        }
        tracing::info!(leader = %gone, "leader's process has ended; starting fast failover");
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..=ELECTION_JITTER_MS_MAX))).await;
        if led_by(self) == Some(vote) && self.may_lead() {
            // It only fails while this node ends.
            let _ = self.raft.trigger().elect(true).await;
        }
    }
}
