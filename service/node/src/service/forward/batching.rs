//! The follower's side of forwarding: operations that wait are sent to the leader as one batch.
//!
//! A batch has one response, so it takes as long as its slowest operation. Each kind of work therefore has its own lane,
//! and lock and session traffic never waits for another kind of request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::domain::Level;
use holdfast_core::{NodeId, Revision};
use holdfast_peer::CallChannel;
use holdfast_raft::{ForwardError, Handle};
use holdfast_runtime::batch_window::{BatchLimits, BatchWindow};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::service::forward::{BatchResults, ForwardedCall, ResponseChunk, encode, encode_operation};
use crate::service::read::{FollowerReadIndex, ReadIndex};
use crate::service::route::ATTEMPT_TIMEOUT;

/// Operations in one batch.
const BATCH_OPERATIONS_MAX: usize = 256;
/// The batches of small writes that overlap in one lane.
const OVERLAPPING_BATCHES_MAX: usize = 64;
/// A batch takes no further operation once it has this many bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// A larger operation shares no batch with small writes.
const SMALL_OPERATION_BYTES_MAX: usize = 64 << 10;
/// Bytes in flight of such operations. The small ones have the rest of the peer connection's window.
const BULK_BYTES_MAX: usize = 4 << 20;
/// How often a batch yields to the requests that are ready to join it.
const GATHER_YIELDS_MAX: usize = 16;
/// Renewals without a response are repeated on the control connection after this time.
const RENEWAL_REPEAT_DELAY: Duration = Duration::from_millis(250);
/// The level from which the leader recognizes such a copy.
const LEVEL_OF_RENEWALS: Level = Level(7);

/// A kind of work with a queue of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::service) enum Lane {
    /// Read-index rounds. All requests in a batch share one operation.
    ReadIndex,
    /// Renewals, which need no disk, and may be executed twice.
    Lease,
    /// Writes that free something, which the leader prefers under overload.
    Release,
    /// Other writes to locks and sessions.
    Lock,
    /// Other writes that only wait for their commit.
    Write,
    /// Writes that are large, or that the leader must first validate, or ask its members about.
    Bulk,
    /// Reads of one lock or session on the leader. They are not batched.
    LockQuery,
    /// Other reads on the leader, whose results can be large. They are not batched.
    Query,
    /// Cluster administration, which can be slow. It is not batched.
    Admin,
}

impl Lane {
    const COUNT: usize = Self::Admin as usize + 1;

    /// Returns the batches that start without waiting, and the limit on operations per batch. Together the lanes fit the window of
    /// one peer connection, in calls and in bytes.
    const fn limits(self) -> (usize, usize) {
        match self {
            Self::ReadIndex => (1, usize::MAX),
            Self::Lease => (8, BATCH_OPERATIONS_MAX),
            Self::Release | Self::Lock | Self::Write => (2, BATCH_OPERATIONS_MAX),
            Self::Bulk => (4, BATCH_OPERATIONS_MAX),
            Self::LockQuery => (12, 1),
            Self::Query => (24, 1),
            Self::Admin => (8, 1),
        }
    }

    fn batch_limits(self) -> BatchLimits {
        let (immediate, _) = self.limits();
        let overlaps = matches!(self, Self::Release | Self::Lock | Self::Write);
        BatchLimits::new(immediate, if overlaps { OVERLAPPING_BATCHES_MAX } else { immediate })
    }

    /// Returns the lane that an operation of this lane takes for a lock or session request.
    pub(super) const fn for_locks(self) -> Self {
        match self {
            Self::Write => Self::Lock,
            Self::Query => Self::LockQuery,
            Self::ReadIndex
            | Self::Lease
            | Self::Release
            | Self::Lock
            | Self::Bulk
            | Self::LockQuery
            | Self::Admin => self,
        }
    }
}

/// The encoded result of one operation, and the leader's revision.
type Forwarded = Result<(Bytes, Revision), ForwardError>;

/// An encoded operation, the id of its request, and the receiver of its result.
type Queued = (Bytes, Option<String>, Option<oneshot::Sender<Forwarded>>);

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Queued>,
    /// Whether a task is about to take a batch. Invariant: operations wait only while one is.
    has_sender: bool,
}

/// The queues to one leader.
pub(super) struct LeaderLink {
    raft: Handle,
    pub(super) leader: NodeId,
    pub(super) term: u64,
    /// Not bounded here: each operation belongs to an admitted request.
    lanes: [Mutex<LaneQueue>; Lane::COUNT],
    windows: [BatchWindow; Lane::COUNT],
    bulk_bytes: Semaphore,
}

impl LeaderLink {
    pub(super) fn new(raft: Handle, leader: NodeId, term: u64) -> Self {
        Self {
            raft,
            leader,
            term,
            lanes: Default::default(),
            windows: Default::default(),
            bulk_bytes: Semaphore::new(BULK_BYTES_MAX),
        }
    }

    /// Sends an operation in a batch that starts after this call. If the future is dropped before that, nothing is sent.
    pub(super) async fn call(
        self: Arc<Self>,
        lane: Lane,
        operation: Bytes,
        request_id: Option<String>,
    ) -> Forwarded {
        let is_large = operation.len() > SMALL_OPERATION_BYTES_MAX;
        let lane = if is_large && matches!(lane, Lane::Lock | Lane::Write) { Lane::Bulk } else { lane };
        // The permit is held until the response arrives. Its size is capped, or a larger operation would never get one.
        let mut _window = None;
        if is_large {
            let bytes = u32::try_from(operation.len().min(BULK_BYTES_MAX)).unwrap_or(u32::MAX);
            _window = self.bulk_bytes.acquire_many(bytes).await.ok();
        }

        let (sender, result) = oneshot::channel();
        Arc::clone(&self).enqueue(lane, (operation, request_id, Some(sender)));
        result.await.unwrap_or(Err(ForwardError::NoResponse))
    }

    pub(super) fn enqueue(self: Arc<Self>, lane: Lane, queued: Queued) {
        let mut queue = self.lanes[lane as usize].lock();
        queue.waiting.push_back(queued);
        self.start_sender(lane, &mut queue);
    }

    /// Starts a sender if operations wait and none is about to take them.
    fn start_sender(self: &Arc<Self>, lane: Lane, queue: &mut LaneQueue) {
        if !queue.waiting.is_empty() && !queue.has_sender {
            queue.has_sender = true;
            tokio::spawn(Arc::clone(self).send_batch(lane));
        }
    }

    async fn send_batch(self: Arc<Self>, lane: Lane) {
        let window = &self.windows[lane as usize];
        window.wait(lane.batch_limits()).await;
        self.gather(lane).await;
        let (mut operations, request_ids, results): (Vec<_>, Vec<_>, Vec<_>) =
            self.take_batch(lane).into_iter().collect();
        let _in_flight = window.start(operations.len(), operations.iter().map(Bytes::len).sum());
        self.pass_on(lane);
        if operations.is_empty() {
            return;
        }

        let is_shared = lane == Lane::ReadIndex;
        if is_shared {
            // The vote must be read after the batch is closed: it confirms the leader only for reads that arrived before it.
            operations = vec![match self.raft.last_vote() {
                Some((follower, vote)) => encode_operation(&FollowerReadIndex { follower, vote }),
                None => encode_operation(&ReadIndex),
            }];
        }
        let request_ids = request_ids.into_iter().flatten().collect();
        let call = if lane == Lane::Lease && self.raft.cluster_level() >= LEVEL_OF_RENEWALS {
            ForwardedCall::Renewals { id: rand::random(), operations, request_ids }
        } else {
            ForwardedCall::Batch { operations, request_ids }
        };
        let response = self.exchange(lane, &call).await;
        for (at, result) in results.into_iter().enumerate() {
            let forwarded = response.as_ref().map_err(|error| *error).and_then(|batch| {
                let encoded = batch.results.get(if is_shared { 0 } else { at });
                Ok((encoded.ok_or(ForwardError::NoResponse)?.clone(), batch.revision))
            });
            // The request may be gone.
            drop(result.map(|result| result.send(forwarded)));
        }
    }

    /// Leaves the operations that still wait to another sender.
    fn pass_on(self: &Arc<Self>, lane: Lane) {
        let mut queue = self.lanes[lane as usize].lock();
        queue.has_sender = false;
        self.start_sender(lane, &mut queue);
    }

    /// Lets the requests that are ready to be read join the next batch.
    async fn gather(&self, lane: Lane) {
        let waiting = || self.lanes[lane as usize].lock().waiting.len();
        for _ in 0..GATHER_YIELDS_MAX {
            let before = waiting();
            if lane.limits().1 <= before {
                return;
            }
            tokio::task::yield_now().await;
            if waiting() == before {
                return;
            }
        }
    }

    fn take_batch(&self, lane: Lane) -> Vec<Queued> {
        let mut queue = self.lanes[lane as usize].lock();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < lane.limits().1
            && bytes < BATCH_BYTES_MAX
            && let Some((operation, request_id, result)) = queue.waiting.pop_front()
        {
            // The operation of a cancelled request is dropped. A notification has no receiver, and is always sent.
            if !result.as_ref().is_some_and(oneshot::Sender::is_closed) {
                bytes += operation.len();
                batch.push((operation, request_id, result));
            }
        }
        batch
    }

    async fn exchange(&self, lane: Lane, batch: &ForwardedCall) -> Result<BatchResults, ForwardError> {
        // It takes seconds to notice that a connection has gone silent, and a short session would expire meanwhile.
        let repeated = async {
            tokio::time::sleep(RENEWAL_REPEAT_DELAY).await;
            self.send(CallChannel::Control, batch).await
        };
        let first = tokio::select! {
            biased;
            result = self.send(CallChannel::Append, batch) => result,
            Ok(chunk) = repeated, if lane == Lane::Lease => Ok(chunk),
        };
        let ResponseChunk { bytes, mut remainder } = first?;
        let mut response = Vec::from(bytes);
        while let Some(id) = remainder {
            // The batch was executed, whatever happens to this call.
            let next = self.send(CallChannel::Append, &ForwardedCall::Remainder(id)).await;
            let next = next.map_err(|_| ForwardError::NoResponse)?;
            response.extend_from_slice(&next.bytes);
            remainder = next.remainder;
        }
        postcard::from_bytes(&response).map_err(|_| ForwardError::NoResponse)
    }

    async fn send(&self, channel: CallChannel, call: &ForwardedCall) -> Result<ResponseChunk, ForwardError> {
        let response = self.raft.forward(self.leader, channel, encode(call), ATTEMPT_TIMEOUT).await?;
        postcard::from_bytes(&response).map_err(|_| ForwardError::NoResponse)
    }
}
