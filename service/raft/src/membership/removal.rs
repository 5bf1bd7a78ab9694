//! Detects that this node was removed from the cluster, even if it was down or partitioned at the time.
//!
//! The entry that removes a node is not replicated to it. A node that has had no leader for long therefore probes the
//! members that it knows, and any member that has applied the removal rejects the handshake with that reason.
//!
//! ```text
//!   no leader contact ─▶ probe every member ─┬─ accepted: the leader is down or slow
//!                                            └─ rejected as removed: permanent
//! ```

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_peer::PeerPool;
use tokio::sync::watch;

use crate::handle::Handle;
use crate::status::Role;

/// The longest time between two checks, and the time between two probes. A probe costs each member one handshake.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(10);

impl Handle {
    /// Whether this node knows that it was removed from its cluster.
    pub fn is_removed(&self) -> bool {
        *self.inner.removed.borrow()
    }

    /// Subscribes to [`Handle::is_removed`].
    pub fn watch_removed(&self) -> watch::Receiver<bool> {
        self.inner.removed.subscribe()
    }

    /// Waits until this node is found to be removed. It then serves no clients and never campaigns, but the process
    /// keeps running so that it can report the removal. Probing starts after `silence_max` without contact from a
    /// leader.
    pub async fn detect_removal(self, peers: PeerPool, silence_max: Duration) {
        let started = Instant::now();
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                () = peers.removed() => break,
                () = tokio::time::sleep(pause) => {}
            }
            if self.has_applied_its_removal() {
                break;
            }
            // The first probe must not be late, or the node would first tell its clients that it is isolated.
            let left = silence_max.saturating_sub(self.leader_silence().unwrap_or_else(|| started.elapsed()));
            if left.is_zero() {
                self.probe(&peers).await;
                pause = CHECK_INTERVAL;
            } else {
                pause = left.clamp(PAUSE_MIN, CHECK_INTERVAL);
            }
        }
        tracing::warn!(
            "this node was permanently removed from the cluster, or a recovery has replaced that cluster; it no \
             longer serves requests and can be stopped"
        );
        self.inner.removed.send_replace(true);
        self.raft.runtime_config().elect(false);
    }

    /// Whether the removal is in this node's own state: it led during its removal, or has received a snapshot since.
    fn has_applied_its_removal(&self) -> bool {
        let status = self.status();
        !status.membership.members.contains_key(&status.node)
            && self.read(|view| view.is_removed(status.node)).is_ok_and(|removed| removed)
    }

    /// Makes a handshake with every other member.
    async fn probe(&self, peers: &PeerPool) {
        let status = self.status();
        if status.role == Role::Leader {
            return;
        }
        let others = status.membership.members.iter().filter(|(node, _)| **node != status.node);
        join_all(others.map(|(node, member)| peers.probe(*node, &member.peer))).await;
    }
}
