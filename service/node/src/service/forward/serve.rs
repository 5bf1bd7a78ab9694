//! The leader's side of forwarding: executes a batch, and sends its results in chunks that fit a frame.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use holdfast_core::access::Requester;
use holdfast_raft::{ForwardHandler, Handle};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::service::forward::{
    BatchResults, ForwardedCall, Lane, Operation, ResponseChunk, dispatch, encode,
};
use crate::service::route::ATTEMPT_TIMEOUT;
use crate::service::{Result, Service, ServiceError};

/// The largest part of a response that one peer call carries. Renewals share the connection, and wait for no more than this.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The parts of large responses that their followers have not fetched yet.
#[derive(Default, Clone)]
pub(super) struct Remainders(Arc<Mutex<HashMap<u64, Remainder>>>);

/// The bytes, and the task that drops them if they are not fetched.
type Remainder = (Bytes, AbortOnDropHandle<()>);

impl Remainders {
    /// Returns the first chunk of a response, and keeps the remainder for a limited time.
    pub(super) fn first_chunk(&self, mut response: Bytes) -> ResponseChunk {
        let bytes = response.split_to(response.len().min(CHUNK_BYTES_MAX));
        let remainder = (!response.is_empty()).then(|| {
            let id = rand::random();
            let remainders = self.clone();
            let expiry = AbortOnDropHandle::new(tokio::spawn(async move {
                tokio::time::sleep(ATTEMPT_TIMEOUT).await;
                remainders.take(id);
            }));
            self.0.lock().insert(id, (response, expiry));
            id
        });
        ResponseChunk { bytes, remainder }
    }

    pub(super) fn take(&self, id: u64) -> Option<Bytes> {
        self.0.lock().remove(&id).map(|(bytes, _)| bytes)
    }
}

impl Service {
    /// Returns the handler for the operations that other nodes forward to this one.
    pub(crate) fn forward_handler(self: &Arc<Self>) -> ForwardHandler {
        let service = Arc::clone(self);
        Arc::new(move |payload| {
            let service = Arc::clone(&service);
            // In a task of its own, so that a long read does not delay the other calls on the connection.
            let task = AbortOnDropHandle::new(tokio::spawn(async move { service.serve(&payload).await }));
            // The follower cannot decode an empty response, and reports an unknown outcome.
            Box::pin(async { task.await.ok().flatten().unwrap_or_default() })
        })
    }

    async fn serve(&self, payload: &[u8]) -> Option<Bytes> {
        let remainders = &self.forwarder.remainders;
        let response = match postcard::from_bytes(payload).ok()? {
            ForwardedCall::Batch { operations, request_ids } => {
                self.serve_batch(operations, request_ids).await
            }
            ForwardedCall::Renewals { id, operations, request_ids } => {
                let batch = self.serve_batch(operations, request_ids);
                self.forwarder.receipts.execute(id, self.leases.now_ms(), batch).await
            }
            ForwardedCall::Remainder(id) => remainders.take(id)?,
        };
        Some(encode(&remainders.first_chunk(response)))
    }

    async fn serve_batch(&self, operations: Vec<Bytes>, request_ids: Vec<String>) -> Bytes {
        // A follower matches results to operations by position. Running them concurrently lets writes share a commit.
        let running: FuturesOrdered<_> =
            operations.iter().map(|operation| dispatch(self, operation)).collect();
        let results = running.collect().await;
        for request_id in request_ids {
            tracing::debug!(request_id, node = %self.node_id, "forwarded request completed");
        }
        encode(&BatchResults { revision: self.revision(), results })
    }
}

/// Decodes and executes one operation, and encodes its result. A forwarded operation is never forwarded again.
///
/// It executes only in the term that it was sent in, or else in the one in which it arrived.
pub(super) async fn execute<O: Operation>(
    leader: &Service,
    sent_in: Option<u64>,
    requester: Requester,
    body: &[u8],
) -> Bytes {
    let result: Result<O::Output> = async {
        let operation: O = postcard::from_bytes(body).map_err(|_| ServiceError::Unsupported)?;
        if !O::NEEDS_LEADER {
            return operation.execute(leader, &requester).await;
        }

        if operation.lane() != Lane::Admin {
            leader.check_open()?;
        }
        if let Some(error) = leader.unavailable() {
            return Err(error);
        }

        // The term is checked here and again at each proposal, because the leadership can change while the operation waits.
        let term = leader.raft.status().leading.map(|leadership| leadership.term.0);
        let term = term.filter(|term| sent_in.is_none_or(|sent_in| sent_in == *term));
        let term = term.ok_or_else(ServiceError::not_leading)?;
        let executing = std::pin::pin!(Handle::only_in_term(term, operation.execute(leader, &requester)));
        leader.until_isolated(operation.effect(), executing).await
    }
    .await;
    encode(&result)
}
