//! Detects that this node was removed from the cluster, even if it was down or partitioned at the time.
//!
//! The entry that removes a node is not replicated to it. A node that has had no leader for long therefore probes the
//! members that it knows, and any member that has applied the removal rejects the handshake with that reason.
//!
//! ```text
//!   no leader contact ─▶ probe every member ─┬─ accepted: the leader is down or slow
//!                                            └─ rejected as removed: permanent
//! ```

use futures_util::future::join_all;

use crate::handle::Handle;

impl Handle {
    /// Whether a member has reported the removal, or it is in this node's own state: it led during its removal, or has received a
    /// snapshot since.
    pub(crate) fn knows_of_its_removal(&self) -> bool {
        let status = self.status();
        let is_listed = status.membership.members.contains_key(&status.node);
        self.inner.pool.is_removed()
            || (!is_listed && self.read(|view| view.is_removed(status.node)) == Ok(true))
    }

    /// Makes a handshake with every other member.
    pub(crate) async fn probe_members(&self) {
        let status = self.status();
        let others = status.membership.members.iter().filter(|(node, _)| **node != status.node);
        join_all(others.map(|(node, member)| self.inner.pool.probe(*node, &member.peer))).await;
    }
}
