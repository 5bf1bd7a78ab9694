//! Group commit: proposals that are queued together are appended together.
//!
//! ```text
//!   request ─┐
//!   request ─┼─▶ queue ──▶ group ──▶ one append, one sync and one message to each follower
//!   request ─┘     ▲
//!                  └── proposals that arrive while a group is in flight wait for the next one
//! ```
//!
//! [`BatchWindow`] decides when the next group starts. A proposal that finds none in flight is appended immediately.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use holdfast_core::domain::{Applied, Class};
use holdfast_runtime::batch_window::{BatchLimits, BatchWindow};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::ProgressResponder;
use openraft::raft::WriteResult;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::replication::revision_rate::{RevisionRate, revisions_of};
use crate::types::{ApplyResponse, LeaderId, ProposalBytes, TypeConfig};
use crate::{HoldfastRaft, ProposeError};

/// Groups are limited by their proposals and bytes in flight, not by their number.
const GROUP_LIMITS: BatchLimits = BatchLimits::new(1, usize::MAX);
/// The maximum number of proposals in a group, which bounds the latency of its first one.
const GROUP_PROPOSALS_MAX: usize = 256;
/// A group is closed at this size. Its last proposal may exceed it.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// The maximum number of times that a group yields to other tasks to collect requests. The clients of the previous
/// group tend to send their next requests together.
const GATHER_YIELDS_MAX: usize = 32;
/// Collecting stops after this many consecutive yields without a new proposal.
const IDLE_YIELDS_MAX: usize = 3;

/// Queues proposals and appends them in groups.
#[derive(Debug, Default)]
pub(crate) struct Proposer {
    queue: Mutex<ProposalQueue>,
    window: BatchWindow,
    rate: RevisionRate,
    /// Notified when a proposal is queued.
    pub(crate) queued: Notify,
}

/// Invariant: proposals are queued only while a task is about to take them.
#[derive(Debug, Default)]
struct ProposalQueue {
    high: VecDeque<QueuedProposal>,
    normal: VecDeque<QueuedProposal>,
    /// The total size of the queued proposals.
    bytes: usize,
    /// Whether a task is about to take the next group, or is passing one to openraft.
    has_writer: bool,
    next_ticket: u64,
    /// The proposals of the previous group.
    last_group: usize,
}

impl ProposalQueue {
    fn waiting(&self) -> usize {
        self.high.len() + self.normal.len()
    }
}

#[derive(Debug)]
struct QueuedProposal {
    ticket: u64,
    proposal: Bytes,
    /// The only term in which it may be appended.
    term: u64,
    response: oneshot::Sender<Result<Applied, ProposeError>>,
}

/// A submitted proposal. Dropping it removes it from the queue, if it is still there.
#[must_use = "a proposal that is dropped may never be made"]
pub(crate) struct PendingProposal<'a> {
    proposer: &'a Proposer,
    ticket: u64,
    response: oneshot::Receiver<Result<Applied, ProposeError>>,
}

impl Proposer {
    /// Queues an encoded proposal.
    pub(crate) fn propose(
        self: &Arc<Self>,
        raft: &HoldfastRaft,
        proposal: Bytes,
        class: Class,
        term: u64,
    ) -> PendingProposal<'_> {
        let (sender, response) = oneshot::channel();
        let mut queue = self.queue.lock();
        let ticket = queue.next_ticket;
        queue.next_ticket += 1;
        let lane = if class.is_urgent { &mut queue.high } else { &mut queue.normal };
        let bytes = proposal.len();
        lane.push_back(QueuedProposal { ticket, proposal, term, response: sender });
        queue.bytes += bytes;
        let had_writer = std::mem::replace(&mut queue.has_writer, true);
        drop(queue);
        self.queued.notify_waiters();
        if !had_writer {
            self.spawn_writer(raft);
        }
        PendingProposal { proposer: self, ticket, response }
    }

    fn spawn_writer(self: &Arc<Self>, raft: &HoldfastRaft) {
        tokio::spawn(write_group(Arc::clone(self), raft.clone()));
    }

    /// Leaves the proposals that are still queued to another task.
    fn pass_on(self: &Arc<Self>, raft: &HoldfastRaft) {
        let mut queue = self.queue.lock();
        queue.has_writer = queue.waiting() > 0;
        if queue.has_writer {
            self.spawn_writer(raft);
        }
    }

    /// Lets requests that are ready to be read join the next group.
    async fn gather(&self) {
        let mut waiting = 0;
        let mut idle_yields = 0;
        // Each yield is a system call, which a lone writer would pay for in vain.
        let idle_yields_max = if self.queue.lock().last_group <= 2 { 0 } else { IDLE_YIELDS_MAX };
        for _ in 0..GATHER_YIELDS_MAX {
            tokio::task::yield_now().await;
            let before = std::mem::replace(&mut waiting, self.queue.lock().waiting());
            idle_yields = if before < waiting { 0 } else { idle_yields + 1 };
            if idle_yields_max <= idle_yields || waiting >= GROUP_PROPOSALS_MAX {
                return;
            }
        }
    }

    /// Rejects all queued proposals after a quorum loss. None of them is appended.
    pub(crate) fn reject_queued(&self) {
        let refused: Vec<QueuedProposal> = {
            let mut queue = self.queue.lock();
            queue.bytes = 0;
            let high = std::mem::take(&mut queue.high);
            high.into_iter().chain(std::mem::take(&mut queue.normal)).collect()
        };
        for waiting in refused {
            // The caller may have gone.
            let _ = waiting.response.send(Err(ProposeError::NoQuorum));
        }
    }

    /// Takes the next group, which is empty if all proposals were cancelled.
    fn next_group(&self) -> Vec<QueuedProposal> {
        let mut queue = self.queue.lock();
        let mut group = Vec::new();
        let mut bytes = 0;
        while group.len() < GROUP_PROPOSALS_MAX && bytes < GROUP_BYTES_MAX {
            let Some(next) = queue.high.pop_front().or_else(|| queue.normal.pop_front()) else { break };
            bytes += next.proposal.len();
            group.push(next);
        }
        queue.bytes -= bytes;
        queue.last_group = group.len();
        group
    }
}

impl PendingProposal<'_> {
    /// Waits until the entry is committed and applied on this node.
    pub(crate) async fn outcome(&mut self) -> Result<Applied, ProposeError> {
        let stopped = || ProposeError::Unknown { reason: "Raft has stopped".to_owned() };
        (&mut self.response).await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Removes the proposal from the queue. Returns `true` if it was still queued, and so will never be appended.
    pub(crate) fn cancel(&self) -> bool {
        let mut queue = self.proposer.queue.lock();
        let ProposalQueue { high, normal, bytes, .. } = &mut *queue;
        let taken = [high, normal].into_iter().find_map(|lane| {
            let position = lane.binary_search_by_key(&self.ticket, |waiting| waiting.ticket);
            position.ok().and_then(|position| lane.remove(position))
        });
        *bytes -= taken.as_ref().map_or(0, |waiting| waiting.proposal.len());
        taken.is_some()
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        // A proposal with a result has already left the queue.
        if !self.response.is_terminated() {
            self.cancel();
        }
    }
}

/// Appends the next group, and delivers its results.
async fn write_group(proposer: Arc<Proposer>, raft: HoldfastRaft) {
    proposer.window.wait(GROUP_LIMITS).await;
    proposer.rate.wait().await;
    proposer.gather().await;
    let group = proposer.next_group();
    let bytes = group.iter().map(|queued| queued.proposal.len()).sum();
    let _in_flight = proposer.window.start(group.len(), bytes);
    let node_id = raft.metrics().borrow_watched().id;
    let mut pending = Vec::with_capacity(group.len());
    for QueuedProposal { proposal, term, response, .. } in group {
        let (responder, result) = ProgressResponder::complete_only();
        // The sender of a proposal from an earlier term may have retried it since, and reported a rejection. openraft
        // checks the term together with the append.
        let write =
            raft.write(ProposalBytes(proposal)).with_leader(LeaderId { term, node_id }).responder(responder);
        // Without a yield, so that openraft finds the whole group and merges it. An error drops the responder.
        let _ = tokio::task::unconstrained(write.into_future()).await;
        pending.push((response, result, term));
    }
    proposer.pass_on(&raft);

    let unix_ms =
        UNIX_EPOCH.elapsed().map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX));
    for (response, result, term) in pending {
        let result = match result.await {
            Ok(written) => Ok(written.map(Into::into)),
            Err(_) => Err(Fatal::Stopped),
        };
        let outcome = outcome(result);
        if let Ok(applied) = &outcome {
            proposer.rate.count(term, revisions_of(applied), unix_ms);
        }
        // The caller may have gone.
        let _ = response.send(outcome);
    }
}

/// Converts the result of a Raft write.
pub(crate) fn outcome(
    result: Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>,
) -> Result<Applied, ProposeError> {
    let unknown = |reason: String| Err(ProposeError::Unknown { reason });
    match result {
        Ok(Ok(written)) => match written.response {
            ApplyResponse::Applied(applied) => Ok(*applied),
            ApplyResponse::Nothing => unknown("the entry was applied but produced no result".to_owned()),
        },
        // Only this error proves that nothing was appended.
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeading),
        Ok(Err(ClientWriteError::LogEntryDiscarded(_))) => {
            unknown("the leader changed before the entry was replicated to a quorum".to_owned())
        }
        Ok(Err(error)) => unknown(error.to_string()),
        Err(fatal) => unknown(fatal.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::{
        GROUP_BYTES_MAX, GROUP_PROPOSALS_MAX, PendingProposal, ProposeError, Proposer, QueuedProposal,
    };

    fn wait(proposer: &Proposer, ticket: u64, bytes: usize, frees: bool) -> PendingProposal<'_> {
        let (sender, response) = oneshot::channel();
        let waiting =
            QueuedProposal { ticket, proposal: Bytes::from(vec![0; bytes]), term: 1, response: sender };
        let mut queue = proposer.queue.lock();
        queue.bytes += bytes;
        if frees {
            queue.high.push_back(waiting)
        } else {
            queue.normal.push_back(waiting)
        }
        PendingProposal { proposer, ticket, response }
    }

    fn tickets(proposer: &Proposer) -> Vec<u64> {
        proposer.next_group().iter().map(|waiting| waiting.ticket).collect()
    }

    #[test]
    fn high_priority_proposals_go_first_and_each_priority_is_fifo() {
        let proposer = Proposer::default();
        let waiting: Vec<_> = (0..6).map(|ticket| wait(&proposer, ticket, 1, ticket % 3 == 2)).collect();
        assert_eq!(tickets(&proposer), [2, 5, 0, 1, 3, 4]);
        assert!(tickets(&proposer).is_empty());
        assert!(waiting.iter().all(|proposed| !proposed.cancel()), "they are in flight");
    }

    #[test]
    fn a_group_is_bounded_in_number_and_bytes() {
        let proposer = Proposer::default();
        let many = GROUP_PROPOSALS_MAX as u64 + 1;
        let _small: Vec<_> = (0..many).map(|ticket| wait(&proposer, ticket, 1, false)).collect();
        assert_eq!(tickets(&proposer).len(), GROUP_PROPOSALS_MAX);
        assert_eq!(tickets(&proposer), [many - 1]);
        let _large: Vec<_> = (0..3).map(|ticket| wait(&proposer, ticket, GROUP_BYTES_MAX, false)).collect();
        assert_eq!(tickets(&proposer), [0], "one that fills a group goes alone");
    }

    #[test]
    fn queued_proposals_are_rejected_on_quorum_loss_and_never_appended() {
        let proposer = Proposer::default();
        let waiting: Vec<_> = (0..4).map(|ticket| wait(&proposer, ticket, 9, ticket % 2 == 0)).collect();
        proposer.reject_queued();
        for mut proposed in waiting {
            assert_eq!(proposed.response.try_recv(), Ok(Err(ProposeError::NoQuorum)));
        }
        assert_eq!(proposer.queue.lock().bytes, 0);
        assert!(tickets(&proposer).is_empty());
    }

    #[test]
    fn a_cancelled_proposal_is_never_appended() {
        let proposer = Proposer::default();
        let [kept, cancelled, dropped, freeing] =
            [0, 1, 2, 3].map(|ticket| wait(&proposer, ticket, 1, ticket == 3));
        assert!(cancelled.cancel() && !cancelled.cancel());
        drop(dropped);
        drop(freeing);
        assert_eq!(tickets(&proposer), [0]);
        drop(kept);
    }
}
