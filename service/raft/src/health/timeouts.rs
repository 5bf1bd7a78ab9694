//! The times after which a node suspects its leader, its quorum or itself. All follow from the election timeouts.

use std::time::Duration;

use crate::RaftConfig;

/// The least time without progress that counts as a stall.
const STALL_MIN: Duration = Duration::from_millis(2_400);

/// The thresholds, in ascending order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// A follower campaigns against a silent leader whose messages were regular.
    pub(crate) fast_failover: Duration,
    /// The lease of a leader. One that no quorum has acknowledged for this long stops sending.
    pub(crate) lease: Duration,
    /// The contact with a leader, or with a quorum, counts as lost. A normal election can take one lease.
    pub(crate) contact: Duration,
    /// A member without a leader is isolated. That leaves time for an election with one split vote.
    pub(crate) isolation: Duration,
    /// A leader without a quorum is quiet, and then sends again. Each phase covers a follower's lease and its election timeout.
    pub(crate) quiet_phase: Duration,
    /// A stage of the log that does not advance is stalled.
    pub(crate) stall: Duration,
    /// A leader that sends heartbeats but responds to no call is unfit. That leaves time to connect again after a short outage.
    pub(crate) unreachable: Duration,
}

impl Timeouts {
    pub(crate) fn new(config: &RaftConfig) -> Self {
        Self::of_election(
            Duration::from_millis(config.election_ms_min),
            Duration::from_millis(config.election_ms_max),
        )
    }

    pub(super) fn of_election(election_min: Duration, lease: Duration) -> Self {
        let stall = STALL_MIN.max(3 * lease);
        let timeouts = Self {
            fast_failover: (election_min + lease) / 2,
            lease,
            contact: 2 * lease,
            isolation: 3 * lease,
            quiet_phase: 3 * lease,
            stall,
            unreachable: stall * 4 / 3,
        };
        let Self { fast_failover, contact, isolation, unreachable, .. } = timeouts;
        assert!(fast_failover <= lease, "a fast failover must not wait for the lease");
        assert!(
            contact < isolation,
            "a removed node must ask its members before it reports that it is isolated"
        );
        assert!(
            isolation <= stall && stall < unreachable,
            "a silent leader must be replaced before it counts as unfit"
        );
        timeouts
    }
}
