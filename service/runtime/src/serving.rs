//! The serving state of a node, and the one table of what each state admits. Every route, port and probe asks it.

/// The state that decides what a node serves. If several apply, it has the last of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Serving {
    /// It is a member of an active cluster, or waits to become one.
    #[default]
    Member,
    /// It follows another cluster, and serves only its own state.
    Standby,
    /// It has stopped applying the log, while the other members may go on.
    Stalled,
    /// It has had no contact with a leader, or as the leader with a quorum, for longer than an election takes.
    Isolated,
    /// Its cluster is retired, so a successor may have newer data.
    Retired,
    /// It is shutting down.
    Closing,
    /// Its state is known to be wrong, and has not been replaced yet.
    Withdrawn,
    /// It was removed from its cluster, or its cluster was recovered without it. That is permanent.
    Removed,
}

/// Something that a client can have at a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// A new request, other than for cluster administration. That includes stale reads and backups.
    Request,
    /// A request that has reached the leader, and waits for its outcome.
    Attempt,
    /// A wait for a lock, which its client can resume at another node.
    LockWait,
    /// A wait for a leader.
    LeaderWait,
    /// Anything that relies on this node's state to advance: a watch, a wait for a revision, a ZooKeeper session, and a
    /// connection that a client keeps.
    Following,
    /// A stream of an etcd client that does not require a leader, and its connection. As in etcd, it outlasts an outage.
    EtcdStream,
    /// The call of an etcd client that needs a leader. If it is refused, the client is sent to its next endpoint.
    EtcdCall,
}

impl Serving {
    /// Returns whether a node in this state begins such work, and lets it go on.
    #[must_use]
    pub const fn admits(self, work: Work) -> bool {
        use Serving::{Closing, Isolated, Member, Removed, Retired, Stalled, Standby, Withdrawn};
        match work {
            Work::Request => matches!(self, Member | Standby | Stalled | Isolated | Retired),
            Work::Attempt => {
                matches!(self, Member | Standby | Stalled | Retired | Closing | Withdrawn | Removed)
            }
            Work::LockWait => matches!(self, Member | Standby | Stalled | Closing | Withdrawn | Removed),
            Work::LeaderWait => matches!(self, Member | Stalled),
            Work::Following => matches!(self, Member | Standby),
            Work::EtcdStream => matches!(self, Member | Standby | Stalled | Isolated),
            Work::EtcdCall => matches!(self, Member | Stalled | Isolated),
        }
    }
}
