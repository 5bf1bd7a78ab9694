//! A leader's contact with its quorum.
//!
//! openraft does not step down a leader without a quorum, because its pending entries may still commit. So after a lease, the leader
//! stops sending, and the followers that it still reaches can elect another. After two, it rejects new requests, which would only
//! time out.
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

use holdfast_runtime::awake::AwakeTime;

use super::timeouts::Timeouts;

/// Whether a leader sends appends and heartbeats. Each state but the first has its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sending {
    /// A quorum has acknowledged it within a lease, or it needs none.
    Acknowledged,
    /// It is quiet, and waits for a quorum to respond to pings.
    Pinging(AwakeTime),
    /// It sends, to get an acknowledgement.
    Trying(AwakeTime),
    Quiet(AwakeTime),
}

impl Sending {
    /// Returns the next state of a leader whose lease has expired.
    pub(super) fn next(self, now: AwakeTime, has_pinged_quorum: bool, timeouts: &Timeouts) -> Self {
        match self {
            Self::Acknowledged => Self::Pinging(now + timeouts.quiet_phase),
            // Pings count only once: a voter may respond to them and still acknowledge nothing.
            Self::Pinging(_) if has_pinged_quorum => Self::Trying(now + timeouts.lease),
            Self::Pinging(end) | Self::Trying(end) | Self::Quiet(end) if now < end => self,
            Self::Pinging(_) | Self::Quiet(_) => Self::Trying(now + timeouts.quiet_phase),
            Self::Trying(_) => Self::Quiet(now + timeouts.quiet_phase),
        }
    }

    pub(super) const fn is_quiet(self) -> bool {
        matches!(self, Self::Pinging(_) | Self::Quiet(_))
    }
}
