//! Bodies with the limits that admission cannot check from the headers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use holdfast_node::service::{Charge, Permit};
use hyper::body::{Frame, SizeHint};

/// The part of a large response that is sent at once. A connection buffers no more than this beside what is counted.
pub(super) const SLICE_BYTES: usize = 64 << 10;

/// Charges a body of unknown length to `permit` as it arrives. Reading it fails when the node's budget is exhausted.
pub(super) fn metered(body: Body, permit: Arc<Permit>) -> Body {
    let mut received = 0;
    Body::from_stream(body.into_data_stream().map(move |chunk| {
        let chunk = chunk?;
        received += chunk.len();
        if permit.charge_body(received) { Ok(chunk) } else { Err(axum::Error::new("memory limit reached")) }
    }))
}

/// Makes reading a body fail unless all of it arrives within `timeout`.
pub(super) fn within(body: Body, timeout: Duration) -> Body {
    let mut chunks = body.into_data_stream();
    let mut deadline = Box::pin(tokio::time::sleep(timeout));
    Body::from_stream(stream::poll_fn(move |context| match chunks.poll_next_unpin(context) {
        Poll::Pending => deadline
            .as_mut()
            .poll(context)
            .map(|()| Some(Err(axum::Error::new("timed out at the connection limit")))),
        ready @ Poll::Ready(_) => ready,
    }))
}

/// Sends a response body slice by slice, and keeps its charge until the last one.
pub(super) fn sliced(body: Body, charge: Charge) -> Body {
    Body::new(Sliced { body, rest: Bytes::new(), _charge: charge })
}

struct Sliced {
    body: Body,
    /// The bytes that were taken from the body and are not sent yet.
    rest: Bytes,
    _charge: Charge,
}

impl HttpBody for Sliced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match std::task::ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                ended => return Poll::Ready(ended),
            }
        }
        let bytes = self.rest.len().min(SLICE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let whole = self.body.size_hint().exact().map(|bytes| bytes + self.rest.len() as u64);
        whole.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
