//! Fast failover: starts an election without waiting for the lease, when the leader has exited or is silent.
//!
//! A follower neither campaigns nor votes while its leader's lease lasts, so that a badly connected node cannot disrupt
//! a healthy cluster. When the leader's process exits, its kernel closes its connections and refuses new ones. A
//! follower that observes both does not wait for the lease, nor does one that finds the leader [silent](crate::health::leader_contact).
//!
//! ```text
//!   connection closed ─▶ dial: refused? ─▶ suspend the lease ─▶ jitter ─▶ pre-vote ─▶ election
//!                             └─ connected, timed out or unroutable: the leader may be alive, so the lease stays
//! ```
//!
//! This only shortens the wait. A candidate still needs a quorum, and each voter acts on its own observation, so one
//! follower that loses the leader changes nothing. Safety does not depend on the lease: a quorum confirms every
//! linearizable read.
//!
//! A living leader can stall too, or a proxy can close its port for a moment. openraft then ignores the lease for the
//! rest of the term, so [`SuspendedLease`] enforces it from the leader's next heartbeat on.

use std::time::{Duration, Instant};

use holdfast_core::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use parking_lot::{Mutex, MutexGuard};

use crate::handle::Handle;
use crate::types::{Vote, VoteRequest, VoteResponse};

/// The maximum random delay before campaigning. Followers notice the failure simultaneously, and would split the vote.
const ELECTION_JITTER_MS_MAX: u64 = 40;

/// The leadership whose lease is disabled in openraft, and the time of its last heartbeat since then.
#[derive(Debug, Default)]
pub(crate) struct SuspendedLease(Mutex<Option<(Vote, Option<Instant>)>>);

impl SuspendedLease {
    fn lock(&self) -> MutexGuard<'_, Option<(Vote, Option<Instant>)>> {
        self.0.lock()
    }

    /// Records a heartbeat. Appends do not count: those of a dead leader may still be in the socket's buffer.
    pub(crate) fn renew(&self, leadership: Vote) {
        if let Some((_, renewed)) = self.lock().as_mut().filter(|(suspended, _)| *suspended == leadership) {
            *renewed = Some(Instant::now());
        }
    }

    /// Ends the lease, because the leader transfers its leadership.
    pub(crate) fn end(&self) {
        *self.lock() = None;
    }
}

impl Handle {
    /// Rejects a vote or pre-vote while a leader whose lease was suspended is sending heartbeats, unless it is unfit.
    pub(crate) fn reject_under_lease(&self, request: &VoteRequest) -> Option<VoteResponse> {
        let (vote, renewed) = (*self.inner.suspended_lease.lock())?;
        let is_valid = renewed?.elapsed() < self.inner.health.timeouts.lease
            && self.raft.metrics().borrow_watched().vote == vote;
        let is_unfit = self.liveness().unfit_leader == Some(vote.leader_id.node_id);
        (is_valid && !is_unfit && request.leadership_transfer_from.is_none())
            .then(|| VoteResponse::new(vote, None, false))
    }

    /// Starts a fast failover if the leader's host refuses connections to it.
    pub(crate) async fn replace_exited_leader(&self) {
        let status = self.status();
        let Some(leader) = status.leader.filter(|leader| *leader != status.node) else { return };
        let Some(member) = status.membership.members.get(&leader) else { return };
        if self.inner.pool.is_refused_by(leader, &member.peer).await {
            self.start_fast_failover(leader, "leader's process has ended").await;
        }
    }

    /// Campaigns because the leader `gone` seems to have failed. Does nothing if another node leads.
    pub(crate) async fn start_fast_failover(&self, gone: NodeId, reason: &str) {
        if let Some(vote) = self.suspend_lease(gone).await {
            tracing::info!(leader = %gone, "{reason}; starting fast failover");
            self.campaign_against(vote).await;
        }
    }

    /// Returns this node's vote, if it follows `leader`.
    fn vote_for(&self, leader: NodeId) -> Option<Vote> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_leader == Some(leader)).then_some(metrics.vote)
    }

    /// Suspends the lease of `leader`, and returns its leadership. Does nothing if another node leads.
    pub(crate) async fn suspend_lease(&self, leader: NodeId) -> Option<Vote> {
        let vote = self.vote_for(leader)?;
        *self.inner.suspended_lease.lock() = Some((vote, None));
        // openraft disables the lease when it handles a transfer to another node.
        let forget_lease = TransferLeaderRequest::new(vote, leader, None);
        self.raft.handle_transfer_leader(forget_lease).await.is_ok().then_some(vote)
    }

    /// Starts a pre-vote after a random delay, unless the leadership has changed by then.
    pub(crate) async fn campaign_against(&self, leadership: Vote) {
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..=ELECTION_JITTER_MS_MAX))).await;
        if self.vote_for(leadership.leader_id.node_id) == Some(leadership) && self.may_lead() {
            // Fails only during shutdown.
            let _ = self.raft.trigger().elect(true).await;
        }
    }
}
