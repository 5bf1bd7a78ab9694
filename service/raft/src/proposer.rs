//! Proposals on their way into the log: those that wait go together.
//!
//! ```text
//!   request ─┐
//!   request ─┼─▶ queue ──▶ group ──▶ one append, one sync and one message to each follower
//!   request ─┘     ▲
//!                  └── whoever comes while a group is under way waits for the next one
//! ```
//!
//! An entry costs little, a group of them costs a round of the whole cluster. So the next group begins when the last one has its
//! answers, and load makes groups larger instead of more. Only a group that could not be larger goes beside another one, for
//! disks and networks where a round takes long. There is no timer: a lone proposal goes at once.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::StreamExt;
use holdfast_core::domain::Applied;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::WriteResult;
use tokio::sync::oneshot;

use crate::types::{ProposalBytes, Response, TypeConfig};
use crate::{HoldfastRaft, ProposeError};

/// Groups under way, when there is enough for more than one.
const GROUPS_MAX: usize = 2;
/// Proposals of a group: more would make the first of them wait for the last.
const GROUP_PROPOSALS_MAX: usize = 256;
/// A group is closed when it has so many bytes; its last proposal may be a large one.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// The clients of the last group ask again at the same time. While requests come in, a group waits for them: so many times it
/// lets everything else run that is ready, ...
const GATHERING_MAX: usize = 32;
/// ... and no longer once so many times in a row nothing came.
const GATHERING_IN_VAIN_MAX: usize = 3;

/// The way into the log.
#[derive(Debug, Default)]
pub(super) struct Proposer {
    queue: Mutex<Queue>,
}

/// When a proposal's turn comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// Before new work: it frees something that others may wait for.
    First,
    /// In the order in which proposals came.
    InOrder,
}

/// Invariant: proposals wait only while a group is under way, or a task is about to take them.
#[derive(Debug, Default)]
struct Queue {
    first: VecDeque<Waiting>,
    in_order: VecDeque<Waiting>,
    /// Bytes of those that wait.
    bytes: usize,
    groups: usize,
    next_ticket: u64,
}

impl Queue {
    fn waiting(&self) -> usize {
        self.first.len() + self.in_order.len()
    }

    /// Whether those that wait fill a group.
    fn fills_group(&self) -> bool {
        GROUP_PROPOSALS_MAX <= self.waiting() || GROUP_BYTES_MAX <= self.bytes
    }

    /// Whether one more group may begin, beside so many others.
    fn may_begin(&self, others: usize) -> bool {
        others == 0 || (others < GROUPS_MAX && self.fills_group())
    }
}

#[derive(Debug)]
struct Waiting {
    ticket: u64,
    proposal: Bytes,
    answer: oneshot::Sender<Result<Applied, ProposeError>>,
}

/// A proposal that was handed in. Dropping it gives it up: it does not enter the log if it has not yet.
#[must_use = "a proposal that is dropped may never be made"]
pub(super) struct Proposed<'a> {
    proposer: &'a Proposer,
    ticket: u64,
    answer: oneshot::Receiver<Result<Applied, ProposeError>>,
}

impl Proposer {
    /// Hands in an encoded proposal.
    pub(super) fn propose(
        self: &Arc<Self>,
        raft: &HoldfastRaft,
        proposal: Bytes,
        turn: Turn,
    ) -> Proposed<'_> {
        let (sender, answer) = oneshot::channel();
        let mut queue = self.queue();
        let ticket = queue.next_ticket;
        queue.next_ticket += 1;
        let line = match turn {
            Turn::First => &mut queue.first,
            Turn::InOrder => &mut queue.in_order,
        };
        let bytes = proposal.len();
        line.push_back(Waiting { ticket, proposal, answer: sender });
        queue.bytes += bytes;
        if queue.may_begin(queue.groups) {
            queue.groups += 1;
            drop(queue);
            tokio::spawn(make_groups(Arc::clone(self), raft.clone()));
        }
        Proposed { proposer: self, ticket, answer }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets requests that are ready to be read join the next group.
    async fn gather(&self) {
        let (mut waiting, mut in_vain) = (0, 0);
        for _ in 0..GATHERING_MAX {
            tokio::task::yield_now().await;
            let before = std::mem::replace(&mut waiting, self.queue().waiting());
            in_vain = if before < waiting { 0 } else { in_vain + 1 };
            if in_vain == GATHERING_IN_VAIN_MAX || GROUP_PROPOSALS_MAX <= waiting {
                return;
            }
        }
    }

    /// Refuses all that wait, because those before them get no answers: none of them enters the log.
    pub(super) fn refuse_waiting(&self) {
        let refused: Vec<Waiting> = {
            let mut queue = self.queue();
            queue.bytes = 0;
            let first = std::mem::take(&mut queue.first);
            first.into_iter().chain(std::mem::take(&mut queue.in_order)).collect()
        };
        for waiting in refused {
            // Whoever asked may be gone.
            let _ = waiting.answer.send(Err(ProposeError::NoQuorum));
        }
    }

    /// The next group; nothing when nobody waits or another group will take them, and then the caller makes no more.
    fn next_group(&self) -> Option<Vec<Waiting>> {
        let mut queue = self.queue();
        if queue.waiting() == 0 || !queue.may_begin(queue.groups - 1) {
            queue.groups -= 1;
            return None;
        }
        let (mut group, mut bytes) = (Vec::new(), 0);
        while group.len() < GROUP_PROPOSALS_MAX && bytes < GROUP_BYTES_MAX {
            let Some(next) = queue.first.pop_front().or_else(|| queue.in_order.pop_front()) else { break };
            bytes += next.proposal.len();
            group.push(next);
        }
        queue.bytes -= bytes;
        Some(group)
    }
}

impl Proposed<'_> {
    /// The outcome, once a majority has the entry and it is applied here.
    ///
    /// # Errors
    /// [`ProposeError`] tells whether it can still happen.
    pub(super) async fn outcome(&mut self) -> Result<Applied, ProposeError> {
        let stopped = || ProposeError::Unknown { reason: "Raft has stopped".to_owned() };
        (&mut self.answer).await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Takes the proposal back; whether it has certainly not entered the log.
    pub(super) fn take_back(&self) -> bool {
        let mut queue = self.proposer.queue();
        let Queue { first, in_order, bytes, .. } = &mut *queue;
        let taken = [first, in_order].into_iter().find_map(|line| {
            let place = line.binary_search_by_key(&self.ticket, |waiting| waiting.ticket);
            place.ok().and_then(|place| line.remove(place))
        });
        *bytes -= taken.as_ref().map_or(0, |waiting| waiting.proposal.len());
        taken.is_some()
    }
}

impl Drop for Proposed<'_> {
    fn drop(&mut self) {
        // An answered proposal has left the queue long ago.
        if !self.answer.is_terminated() {
            self.take_back();
        }
    }
}

/// Makes one group after another until nobody waits.
async fn make_groups(proposer: Arc<Proposer>, raft: HoldfastRaft) {
    loop {
        proposer.gather().await;
        let Some(group) = proposer.next_group() else { return };
        let (answers, proposals): (Vec<_>, Vec<_>) =
            group.into_iter().map(|waiting| (waiting.answer, ProposalBytes(waiting.proposal))).unzip();
        let written = raft.client_write_many(proposals).await;
        // A consensus that stops ends it early, and then it is asked again for each answer that is left.
        let mut results =
            written.unwrap_or_else(|fatal| futures_util::stream::once(async { Err(fatal) }).boxed()).fuse();
        for answer in answers {
            let result = results.next().await.unwrap_or(Err(Fatal::Stopped));
            // Whoever asked may be gone.
            let _ = answer.send(outcome(result));
        }
    }
}

/// Converts the result of a Raft write.
pub(super) fn outcome(
    result: Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>,
) -> Result<Applied, ProposeError> {
    let unknown = |reason: String| Err(ProposeError::Unknown { reason });
    match result {
        Ok(Ok(written)) => match written.response {
            Response::Applied(applied) => Ok(*applied),
            Response::Nothing => unknown("the entry was applied but produced no result".to_owned()),
        },
        // Only this very error says that nothing was appended; every other one leaves it open.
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
    use std::sync::Arc;

    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::{
        GROUP_BYTES_MAX, GROUP_PROPOSALS_MAX, GROUPS_MAX, ProposeError, Proposed, Proposer, Waiting,
    };

    /// A proposer with one group under way, so that whoever comes waits.
    fn busy() -> Arc<Proposer> {
        let proposer = Arc::new(Proposer::default());
        proposer.queue().groups = 1;
        proposer
    }

    fn wait(proposer: &Proposer, ticket: u64, bytes: usize, frees: bool) -> Proposed<'_> {
        let (sender, answer) = oneshot::channel();
        let waiting = Waiting { ticket, proposal: Bytes::from(vec![0; bytes]), answer: sender };
        let mut queue = proposer.queue();
        queue.bytes += bytes;
        if frees {
            queue.first.push_back(waiting)
        } else {
            queue.in_order.push_back(waiting)
        }
        Proposed { proposer, ticket, answer }
    }

    fn tickets(proposer: &Proposer) -> Option<Vec<u64>> {
        proposer.next_group().map(|group| group.iter().map(|waiting| waiting.ticket).collect())
    }

    #[test]
    fn what_frees_something_goes_first_and_all_else_in_order() {
        let proposer = busy();
        let waiting: Vec<_> = (0..6).map(|ticket| wait(&proposer, ticket, 1, ticket % 3 == 2)).collect();
        assert_eq!(tickets(&proposer), Some(vec![2, 5, 0, 1, 3, 4]));
        assert_eq!(tickets(&proposer), None);
        assert_eq!(proposer.queue().groups, 0);
        assert!(waiting.iter().all(|proposed| !proposed.take_back()), "they are on their way");
    }

    #[test]
    fn a_group_is_bounded_in_number_and_bytes() {
        let proposer = busy();
        let many = GROUP_PROPOSALS_MAX as u64 + 1;
        let _small: Vec<_> = (0..many).map(|ticket| wait(&proposer, ticket, 1, false)).collect();
        assert_eq!(tickets(&proposer).unwrap().len(), GROUP_PROPOSALS_MAX);
        assert_eq!(tickets(&proposer), Some(vec![many - 1]));
        let _large: Vec<_> = (0..3).map(|ticket| wait(&proposer, ticket, GROUP_BYTES_MAX, false)).collect();
        assert_eq!(tickets(&proposer), Some(vec![0]), "one that fills a group goes alone");
    }

    #[test]
    fn only_a_full_group_goes_beside_another_one() {
        for (number, bytes) in [(GROUP_PROPOSALS_MAX as u64, 1), (2, GROUP_BYTES_MAX / 2)] {
            let proposer = busy();
            let mut waiting: Vec<_> =
                (1..number).map(|ticket| wait(&proposer, ticket, bytes, false)).collect();
            assert!(!proposer.queue().may_begin(1));
            waiting.push(wait(&proposer, number, bytes, true));
            assert!(proposer.queue().may_begin(1) && !proposer.queue().may_begin(GROUPS_MAX));
            proposer.queue().groups = 2;
            assert_eq!(tickets(&proposer).unwrap().len(), waiting.len());
            // What came since is left to the group that is still under way.
            let _late = wait(&proposer, number + 1, bytes, false);
            assert_eq!((tickets(&proposer), proposer.queue().groups), (None, 1));
            assert_eq!((tickets(&proposer), proposer.queue().bytes), (Some(vec![number + 1]), 0));
        }
    }

    #[test]
    fn those_that_wait_for_a_lost_majority_are_refused_and_never_enter_the_log() {
        let proposer = busy();
        let waiting: Vec<_> = (0..4).map(|ticket| wait(&proposer, ticket, 9, ticket % 2 == 0)).collect();
        proposer.refuse_waiting();
        for mut proposed in waiting {
            assert_eq!(proposed.answer.try_recv(), Ok(Err(ProposeError::NoQuorum)));
        }
        assert_eq!(proposer.queue().bytes, 0);
        assert_eq!(tickets(&proposer), None);
    }

    #[test]
    fn who_gives_up_in_the_queue_never_enters_the_log() {
        let proposer = busy();
        let [kept, taken_back, dropped, freeing] =
            [0, 1, 2, 3].map(|ticket| wait(&proposer, ticket, 1, ticket == 3));
        assert!(taken_back.take_back() && !taken_back.take_back());
        drop(dropped);
        drop(freeing);
        assert_eq!(tickets(&proposer), Some(vec![0]));
        drop(kept);
    }
}
