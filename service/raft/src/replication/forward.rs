//! The peer call that carries forwarded client requests. Its payload is opaque here: the service layer encodes it.
//!
//! It normally uses the sender's append connection, which is idle on every node but the leader, so that it delays no vote.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_core::NodeId;
use holdfast_peer::{CallChannel, CallError};

use crate::Handle;

pub(crate) const KIND_FORWARD: u8 = 0x40;
/// The first byte of a response.
const ACCEPTED: u8 = 0;

/// Executes the requests that a peer forwarded, and returns the response.
pub type ForwardHandler = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// The reason why a forwarded call has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForwardError {
    /// No byte was sent.
    NotSent,
    /// The peer may have executed the call.
    NoResponse,
}

/// Returns the response to a forwarded call.
pub(crate) async fn serve(handler: &ForwardHandler, payload: &Bytes) -> Bytes {
    [&[ACCEPTED][..], &handler(payload.clone()).await].concat().into()
}

impl Handle {
    /// Sends a payload to the [`ForwardHandler`] of a member, once, and returns its response.
    pub async fn forward(
        &self,
        to: NodeId,
        channel: CallChannel,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ForwardError> {
        let status = self.status();
        let member = status.membership.members.get(&to).ok_or(ForwardError::NotSent)?;
        // The pool may know a newer address than the membership does.
        let peer = self.inner.pool.latest(to).unwrap_or_else(|| self.inner.pool.peer(to, &member.peer));
        // The caller has just heard from the member, so an earlier failed dial says nothing. It paces its own retries.
        peer.reset_backoff();
        let bytes = payload.len();
        self.note_upload(bytes);
        let result = peer.call(channel, KIND_FORWARD, payload, timeout).await;
        if result.is_ok() && status.leader == Some(to) {
            self.note_forward_response(bytes);
        }
        match result {
            Ok(response) if response.first() == Some(&ACCEPTED) => Ok(response.slice(1..)),
            Err(CallError::NotSent(_)) => Err(ForwardError::NotSent),
            Ok(_) | Err(CallError::NoResponse(_)) => Err(ForwardError::NoResponse),
        }
    }
}
