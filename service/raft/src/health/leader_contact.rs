//! Detects a silent leader: one whose process is frozen, whose host has lost power, or that is partitioned.
//!
//! openraft waits for the lease and then for an election timeout. A follower starts a [fast failover](crate::health::fast_failover)
//! after half of that time, provided that the leader's messages have been regular. After a long gap between two of them, a
//! stall is more likely than a failure, and the full time applies for a while.

use std::time::Duration;

use holdfast_core::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::Vote;
use crate::{Handle, RaftConfig};

/// How long the full timeout applies after a long gap.
const IRREGULAR_PERIOD: Duration = Duration::from_secs(30);

/// The appends and heartbeats that this node has received.
#[derive(Debug)]
pub(crate) struct LeaderContact {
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

impl LeaderContact {
    pub(crate) fn new(config: &RaftConfig) -> Self {
        let timeout = Duration::from_millis(config.election_ms_min + config.election_ms_max) / 2;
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

    /// Returns the leader and the time from which it counts as silent, if its messages are regular.
    fn deadline(&self) -> Option<(NodeId, Instant)> {
        let ContactHistory { last, last_gap } = *self.history.lock();
        let (leadership, at) = last?;
        let is_regular = last_gap.is_none_or(|gap| gap + IRREGULAR_PERIOD < at);
        is_regular.then_some((leadership.leader_id.node_id, at + self.timeout))
    }
}

impl Handle {
    /// Records an append or heartbeat from a leader.
    pub(crate) fn record_leader_contact(&self, leadership: Vote) {
        self.inner
            .leader_contact
            .record(leadership, Instant::now(), || self.raft.metrics().borrow_watched().vote);
    }

    /// Returns the time since the last contact from a leader. [`Status::leader`](crate::Status::leader) does not show this:
    /// openraft reports a dead leader until it learns of another.
    pub fn leader_silence(&self) -> Option<Duration> {
        self.inner.leader_contact.history.lock().last.map(|(_, at)| at.elapsed())
    }

    /// Starts a fast failover each time that the leader goes silent. Runs for the life of the node.
    pub async fn replace_silent_leaders(self) {
        // openraft renews the lease of the last leader at a restart, also if that one has exited meanwhile.
        self.replace_exited_leader().await;
        let contact = &self.inner.leader_contact;
        let mut handled = None;
        loop {
            let deadline = contact.deadline();
            let Some((leader, due)) = deadline.filter(|_| deadline != handled) else {
                tokio::time::sleep(contact.timeout / 2).await;
                continue;
            };
            tokio::time::sleep_until(due).await;
            if contact.timeout / 8 < due.elapsed() {
                // This process was stalled, and has yet to read its connections.
                tokio::time::sleep(contact.timeout / 2).await;
            }
            if contact.deadline() == deadline {
                handled = deadline;
                self.start_fast_failover(leader, "leader is silent").await;
            }
        }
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
        contact.deadline().map(|(_, due)| due - now)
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
