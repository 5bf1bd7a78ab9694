//! Check-quorum: a leader that no quorum acknowledges stops sending, so that the followers that it still reaches can elect another.
//!
//! ```text
//!   lease expired ─▶ quiet ─┬─ a quorum responds to pings ─▶ send for one lease ─┐
//!                           └─ it does not, for one phase ─▶ send for one phase ─┴─▶ alternate quiet and sending phases
//! ```
//!
//! An acknowledgement by a quorum ends this at any point. openraft's `quorum_loss_probe_interval` has no pings, so with it every
//! stall that outlasts the lease ends in an election, also when all nodes have recovered. A ping renews no lease.
//!
//! Only liveness depends on this module: to Raft, a message that is held back is a slow message.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use holdfast_core::NodeId;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::disk::disk_report_of;
use crate::handle::Handle;
use crate::status::{Role, Status, is_quorum};

/// The length of a phase, in leases. It covers a follower's lease and its election timeout.
const LEASES_PER_PHASE: u32 = 3;
/// The pause after a ping that failed.
const PING_PAUSE: Duration = Duration::from_millis(100);

impl Handle {
    /// Holds back this node's appends and heartbeats while it leads without a quorum. Runs for the life of the node.
    pub async fn check_quorum(self) {
        let mut status = self.watch_status();
        let leads = |now: &Status| now.role == Role::Leader && !now.leads_alone();
        while let Ok(term) = status.wait_for(|now| leads(now)).await.map(|now| now.term) {
            // Winning the election counts as an acknowledgement by a quorum.
            let mut acked_at = Instant::now();
            loop {
                sleep_until(acked_at + self.lease()).await;
                let has_ended = |now: &Status| now.term != term || !leads(now);
                let renewal = |now: &Status| now.quorum_acked.filter(|acked| acked.elapsed() < self.lease());
                let changed = async {
                    let now = status.wait_for(|now| has_ended(now) || renewal(now).is_some()).await.ok()?;
                    now.quorum_acked.filter(|_| !has_ended(&now))
                };
                let renewed_at = tokio::select! {
                    biased;
                    renewed_at = changed => renewed_at,
                    never = self.alternate_phases() => match never {},
                };
                let Some(renewed_at) = renewed_at else { break };
                acked_at = renewed_at;
            }
        }
    }

    fn lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }

    async fn alternate_phases(&self) -> Infallible {
        let phase = LEASES_PER_PHASE * self.lease();
        // Pings count only once: a voter may respond to them and still acknowledge nothing.
        let has_quorum = self.quiet_during(timeout(phase, self.ping_quorum())).await.is_ok();
        sleep(if has_quorum { self.lease() } else { phase }).await;
        loop {
            self.quiet_during(sleep(phase)).await;
            sleep(phase).await;
        }
    }

    async fn quiet_during<T>(&self, wait: impl Future<Output = T>) -> T {
        self.inner.is_quiet.send_replace(true);
        scopeguard::defer! {
            self.inner.is_quiet.send_replace(false);
        }
        wait.await
    }

    /// Returns when a quorum has responded.
    async fn ping_quorum(&self) {
        let status = self.status();
        let membership = &status.membership;
        let is_other_voter = |node: NodeId| node != status.node && membership.is_voter(node);
        let mut pings = FuturesUnordered::new();
        for (&node, member) in membership.members.iter().filter(|(node, _)| is_other_voter(**node)) {
            let peer = self.inner.pool.peer(node, &member.peer);
            pings.push(async move {
                while disk_report_of(&peer).await.is_none() {
                    sleep(PING_PAUSE).await;
                }
                node
            });
        }
        let mut reached = BTreeSet::from([status.node]);
        while !is_quorum(&membership.voter_sets, |node| reached.contains(node))
            && let Some(node) = pings.next().await
        {
            reached.insert(node);
        }
    }
}
