//! Detects a silent leader: one whose process is frozen, whose host has lost power, or that is partitioned.
//!
//! openraft waits for the lease and then for an election timeout. A follower starts a [fast failover](crate::health::fast_failover)
//! after half of that time, provided that the leader's messages have been regular. After a long gap between two of them, a
//! stall is more likely than a failure, and the full time applies for a while.

use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_runtime::serving::Serving;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::Vote;
use crate::{Handle, Status};

/// How long the full timeout applies after a long gap.
const IRREGULAR_PERIOD: Duration = Duration::from_secs(30);

/// The appends and heartbeats that this node has received.
#[derive(Debug)]
pub(super) struct LeaderContact {
    timeout: Duration,
    history: Mutex<ContactHistory>,
}

#[derive(Debug, Default, Clone, Copy)]
struct ContactHistory {
    /// The sender and the time of the last message.
    last: Option<(Vote, Instant)>,
    /// The end of the last gap of more than half the timeout.
    last_gap: Option<Instant>,
}

/// The last message from a leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contact {
    pub(super) leader: NodeId,
    /// The real time since then.
    pub(super) silence: Duration,
    /// Whether the messages before it had no long gap.
    pub(super) is_regular: bool,
}

impl LeaderContact {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, history: Mutex::default() }
    }

    /// Records an append or heartbeat. The gap of a leader that was replaced meanwhile says nothing about its successor.
    fn record(&self, leadership: Vote, now: Instant, own_vote: impl FnOnce() -> Vote) {
        let mut history = self.history.lock();
        if let Some((before, at)) = history.last.replace((leadership, now))
            && before == leadership
            && at + self.timeout / 2 < now
            && own_vote() == leadership
        {
            history.last_gap = Some(now);
        }
    }

    pub(super) fn last(&self, now: Instant) -> Option<Contact> {
        let ContactHistory { last, last_gap } = *self.history.lock();
        let (leadership, at) = last?;
        let is_regular = last_gap.is_none_or(|gap| gap + IRREGULAR_PERIOD < at);
        Some(Contact { leader: leadership.leader_id.node_id, silence: now - at, is_regular })
    }
}

impl Handle {
    /// Records an append or heartbeat from a leader.
    pub(crate) fn record_leader_contact(&self, leadership: Vote) {
        let health = &self.inner.health;
        health
            .leader_contact
            .record(leadership, Instant::now(), || self.raft.metrics().borrow_watched().vote);
        // A heartbeat need not change the status, and clients must not be turned away until the next tick.
        if self.liveness().serving == Serving::Isolated {
            health.changed.notify_one();
        }
    }

    /// Returns the time since the last contact from a leader. [`Status::leader`](crate::Status::leader) does not show this:
    /// openraft reports a dead leader until it learns of another.
    pub fn leader_silence(&self) -> Option<Duration> {
        self.inner.health.leader_contact.last(Instant::now()).map(|contact| contact.silence)
    }

    /// Returns the leader of a status, if that is this node or is in contact with it.
    ///
    /// It counts real time, and is no finding of the monitor: a write that a thawed node sent to a dead leader would have an
    /// unknown outcome.
    pub fn leader_in_contact(&self, status: &Status) -> Option<NodeId> {
        let is_heard = || self.leader_silence().is_some_and(|silence| silence <= self.contact_timeout());
        status.leader.filter(|leader| *leader == status.node || is_heard())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_core::NodeId;
    use tokio::time::Instant;

    use super::LeaderContact;
    use crate::types::Vote;

    const TIMEOUT: Duration = Duration::from_millis(600);

    /// Returns the time from the last of these messages to the deadline. Each is the gap before it, and its leader's term.
    fn timeout_after(own_term: u64, messages: impl IntoIterator<Item = (u64, u64)>) -> Option<Duration> {
        let contact = LeaderContact { timeout: TIMEOUT, history: Default::default() };
        let vote = |term| Vote::new_committed(term, NodeId::new(term).unwrap());
        let mut now = Instant::now();
        for (gap_ms, term) in messages {
            now += Duration::from_millis(gap_ms);
            contact.record(vote(term), now, || vote(own_term.max(term)));
        }
        contact.last(now).filter(|last| last.is_regular).map(|last| TIMEOUT - last.silence)
    }

    #[test]
    fn only_silence_after_regular_messages_starts_a_fast_failover() {
        let regular = |count| std::iter::repeat_n((100, 1), count);
        assert_eq!(timeout_after(1, regular(0)), None);
        assert_eq!(timeout_after(1, regular(20)), Some(TIMEOUT));
        assert_eq!(timeout_after(1, regular(5).chain([(300, 1)])), Some(TIMEOUT));
        assert_eq!(timeout_after(1, regular(5).chain([(700, 2)])), Some(TIMEOUT), "an election is no stall");
        assert_eq!(
            timeout_after(2, regular(5).chain([(700, 1), (100, 3)])),
            Some(TIMEOUT),
            "it was replaced"
        );
        let after_gap = |count| regular(5).chain([(301, 1)]).chain(regular(count));
        assert_eq!(timeout_after(1, after_gap(0)), None);
        assert_eq!(timeout_after(1, after_gap(300)), None);
        assert_eq!(timeout_after(1, after_gap(301)), Some(TIMEOUT));
    }
}
