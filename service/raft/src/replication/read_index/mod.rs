//! Batches read-index requests: all reads that arrive before a heartbeat round starts share that round.
//!
//! ```text
//!   read ─┐
//!   read ─┼─▶ queue ──▶ one round of heartbeats to a quorum ──▶ all reads proceed
//!   read ─┘     ▲
//!               └── reads that arrive during a round wait for the next one
//! ```
//!
//! A read must never join a round that has started: it would miss entries committed between that start and its arrival.

mod follower;

use tokio::sync::{mpsc, oneshot};

use crate::ReadError;
use crate::handle::stopped;

/// The result of a round.
type ReadIndexResult<T> = Result<T, ReadError>;

/// The reads that wait for a round. The queue needs no bound of its own: each read belongs to a waiting client request.
pub(crate) type ReadIndexRequests<T> = mpsc::UnboundedReceiver<oneshot::Sender<ReadIndexResult<T>>>;

/// Queues reads for the next round.
#[derive(Debug)]
pub(crate) struct ReadIndexBatcher<T> {
    sender: mpsc::UnboundedSender<oneshot::Sender<ReadIndexResult<T>>>,
}

impl<T: Copy> ReadIndexBatcher<T> {
    /// Returns the batcher and the queue to pass to [`run`].
    pub(crate) fn new() -> (Self, ReadIndexRequests<T>) {
        let (sender, requests) = mpsc::unbounded_channel();
        (Self { sender }, requests)
    }

    /// Waits for a round that begins after this call.
    pub(crate) async fn confirm(&self) -> ReadIndexResult<T> {
        let (response, confirmed) = oneshot::channel();
        self.sender.send(response).map_err(|_| stopped())?;
        confirmed.await.unwrap_or_else(|_| Err(stopped()))
    }
}

/// Runs rounds back to back while reads are waiting. Returns when the [`ReadIndexBatcher`] is dropped.
pub(crate) async fn run<T: Copy>(
    mut requests: ReadIndexRequests<T>,
    round: impl AsyncFn() -> ReadIndexResult<T>,
) {
    let mut waiting = Vec::new();
    while let Some(first) = requests.recv().await {
        waiting.push(first);
        while let Ok(next) = requests.try_recv() {
            waiting.push(next);
        }
        let confirmed = round().await;
        for response in waiting.drain(..) {
            // The caller may have gone.
            let _ = response.send(confirmed.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::future::join_all;
    use tokio::sync::Semaphore;

    use super::{ReadIndexBatcher, run};
    use crate::ReadError;

    #[tokio::test]
    async fn reads_that_arrive_during_a_round_share_the_next_one() {
        let (rounds, requests) = ReadIndexBatcher::new();
        let begun = Arc::new(AtomicU64::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let counted = Arc::clone(&begun);
        let passed = Arc::clone(&gate);
        let running = tokio::spawn(run(requests, async move || {
            let number = counted.fetch_add(1, Ordering::SeqCst);
            passed.acquire().await.unwrap().forget();
            Ok(number)
        }));
        let first = async {
            let confirmed = rounds.confirm().await;
            // The second round has begun by now, or begins without this read.
            gate.add_permits(1);
            confirmed
        };
        let later = async {
            while begun.load(Ordering::SeqCst) == 0 {
                tokio::task::yield_now().await;
            }
            let later = join_all((0..10).map(|_| rounds.confirm()));
            gate.add_permits(1);
            later.await
        };
        let (first, later) = tokio::join!(first, later);
        assert_eq!(first, Ok(0));
        assert_eq!(later, vec![Ok(1); 10]);
        assert_eq!(begun.load(Ordering::SeqCst), 2);
        drop(rounds);
        running.await.unwrap();
    }

    #[tokio::test]
    async fn a_read_fails_after_the_task_has_stopped() {
        let (rounds, requests) = ReadIndexBatcher::<u64>::new();
        drop(requests);
        assert!(matches!(rounds.confirm().await, Err(ReadError::Failed { .. })));
    }
}
