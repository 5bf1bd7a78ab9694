//! How a node learns that it was removed, also when it was down or cut off at that time.
//!
//! The entry that removes a node is not sent to it any more. So a node that hears no leader for long knocks at the members that
//! it knows; whoever has applied its removal refuses it in these words.
//!
//! ```text
//!   no leader is heard ─▶ knock at every member ─┬─ taken for a member: the leader is gone, or slow
//!                                                └─ refused as removed: for ever
//! ```

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_peer::PeerPool;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::handle::Handle;
use crate::status::Role;

/// Between two looks whether there is a reason to knock. Knocking costs a member one handshake.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Handle {
    /// Whether this node knows that it was removed from its cluster.
    pub fn is_removed(&self) -> bool {
        *self.inner.removed.borrow()
    }

    /// The same, and its change.
    pub fn watch_removed(&self) -> watch::Receiver<bool> {
        self.inner.removed.subscribe()
    }

    /// Finds out whether this node was removed from its cluster. If so, it answers no client and stands for no election from
    /// there on; the process stays, so that whoever looks is told. `silence_max` is how long a leader may be silent.
    pub async fn learn_removal(self, peers: PeerPool, silence_max: Duration) {
        let started = Instant::now();
        let mut interval = tokio::time::interval(CHECK_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = peers.removed() => break,
                _ = interval.tick() => {}
            }
            if self.has_applied_its_removal() {
                break;
            }
            if silence_max < self.leader_silence().unwrap_or_else(|| started.elapsed()) {
                self.probe(&peers).await;
            }
        }
        tracing::warn!(
            "this node was permanently removed from the cluster; it no longer serves requests and can be \
             stopped"
        );
        self.inner.removed.send_replace(true);
        self.raft.runtime_config().elect(false);
    }

    /// A node that leads while it is removed, and one that got a snapshot since, have it in their own state.
    fn has_applied_its_removal(&self) -> bool {
        let status = self.status();
        !status.membership.members.contains_key(&status.node)
            && self.read(|view| view.is_removed(status.node)).is_ok_and(|removed| removed)
    }

    /// Asks all other members whether they take this node for one.
    async fn probe(&self, peers: &PeerPool) {
        let status = self.status();
        if status.role == Role::Leader {
            return;
        }
        let others = status.membership.members.iter().filter(|(node, _)| **node != status.node);
        join_all(others.map(|(node, member)| peers.probe(*node, &member.peer))).await;
    }
}
