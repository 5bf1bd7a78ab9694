//! The follower's side of pipelining: appends reach openraft in the order in which they were sent.
//!
//! An append can wait before that, for instance for disk space. One that overtook it would conflict with the log. If it is rejected,
//! those that continue it are rejected at once, so that they do not each wait in vain ahead of the leader's next attempt.

use futures_util::FutureExt as _;
use futures_util::future::Shared;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::probe::{self, AppendFault, RaftStep};
use crate::replication::append_window::last_entry;
use crate::types::{AppendEntriesRequest, LogId};

/// Completes when an append has left its place in line: with an error, unless all its entries went to openraft.
type Passed = Shared<oneshot::Receiver<()>>;

/// The last append with entries that has arrived, and its last entry.
#[derive(Default)]
pub(crate) struct AppendOrder(Mutex<Option<(Option<LogId>, Passed)>>);

/// The place of an append in line. Dropping it counts as a rejection.
pub(crate) struct Turn {
    previous: Option<Passed>,
    passed: oneshot::Sender<()>,
}

impl AppendOrder {
    /// Puts an append behind the one that it continues. Call it in the order of arrival.
    pub(crate) fn arrive(&self, request: &AppendEntriesRequest) -> Turn {
        let mut last = self.0.lock();
        let previous = last.as_ref().filter(|(entry, _)| *entry == request.prev_log_id);
        let previous = previous.map(|(_, passed)| passed.clone());
        let (passed, receiver) = oneshot::channel();
        if !request.entries.is_empty() {
            *last = Some((last_entry(request), receiver.shared()));
        }
        Turn { previous, passed }
    }
}

impl Turn {
    /// Waits for the append that this one continues. Returns `false` if that was rejected.
    pub(crate) async fn wait(&mut self) -> bool {
        let Some(mut previous) = self.previous.take() else { return true };
        if let Some(passed) = (&mut previous).now_or_never() {
            return passed.is_ok();
        }
        probe::report(|| RaftStep::InWindow(AppendFault::Delayed));
        previous.await.is_ok()
    }

    /// Lets the next append continue, once all entries of this one are in openraft's queue.
    pub(crate) fn pass(self) {
        // No append may be waiting.
        let _ = self.passed.send(());
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::NodeId;

    use super::*;
    use crate::types::{Entry, Payload, Vote, log_id};

    /// The append of the entries after `previous`, up to `last`.
    fn append(previous: u64, last: u64) -> AppendEntriesRequest {
        let node = NodeId::new(1).unwrap();
        let entry = |index| Entry { log_id: log_id(1, node, index), payload: Payload::Blank };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, node),
            prev_log_id: Some(log_id(1, node, previous)),
            entries: (previous + 1..=last).map(entry).collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn an_append_waits_for_the_one_that_it_continues() {
        let order = AppendOrder::default();
        let [mut first, mut notice, mut second] =
            [(0, 2), (2, 2), (2, 3)].map(|(previous, last)| order.arrive(&append(previous, last)));
        assert_eq!(first.wait().now_or_never(), Some(true));
        let mut waiting = [notice.wait().boxed(), second.wait().boxed()];
        assert!(waiting.iter_mut().all(|wait| wait.now_or_never().is_none()));
        first.pass();
        assert_eq!(waiting.map(|wait| wait.now_or_never()), [Some(true); 2]);
    }

    #[test]
    fn a_rejection_reaches_the_rest_of_its_window_but_not_the_next_attempt() {
        let order = AppendOrder::default();
        drop(order.arrive(&append(0, 2)));
        assert_eq!(order.arrive(&append(2, 3)).wait().now_or_never(), Some(false));
        assert_eq!(order.arrive(&append(3, 4)).wait().now_or_never(), Some(false));
        assert_eq!(order.arrive(&append(0, 4)).wait().now_or_never(), Some(true));
    }
}
