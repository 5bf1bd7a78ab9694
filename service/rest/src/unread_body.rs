//! Deals with the request body that remains when a response is ready early, as after a 401, 404, 413, 429 or 503.
//!
//! A short remainder is discarded, so that the connection can be reused. Otherwise the response says `Connection: close`, and
//! [`connection`](super::connection) lingers until the client has sent the rest and read the response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;

/// The most that is discarded to keep a connection.
const DISCARD_BYTES_MAX: usize = 64 << 10;
/// How long the response is held back for that.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(200);

/// Receives the part of a request body that its handler did not read.
pub(super) struct UnreadBody {
    /// `None` for a request without a body.
    returned: Option<oneshot::Receiver<Body>>,
    /// Reading would then send `100 Continue`, and ask for a body that is not wanted.
    expects_continue: bool,
}

impl UnreadBody {
    pub(super) fn track(request: &mut Request) -> Self {
        let returned = (!request.body().is_end_stream()).then(|| {
            let (owner, returned) = oneshot::channel();
            let body = std::mem::take(request.body_mut());
            *request.body_mut() = Body::new(BorrowedBody { body, owner: Some(owner) });
            returned
        });
        Self { returned, expects_continue: request.headers().contains_key(header::EXPECT) }
    }

    /// Discards the unread part, or else announces the end of the connection.
    pub(super) async fn discard_or_close(self, response: &mut Response) {
        if let Some(Ok(rest)) = self.returned.map(|mut returned| returned.try_recv())
            && (self.expects_continue || !Box::pin(discard(rest)).await)
        {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Reads a short body, and returns whether it reached the end.
async fn discard(body: Body) -> bool {
    if body.size_hint().lower() >= DISCARD_BYTES_MAX as u64 {
        return false;
    }
    let read = Limited::new(body, DISCARD_BYTES_MAX).collect();
    matches!(tokio::time::timeout(DISCARD_TIMEOUT, read).await, Ok(Ok(_)))
}

/// A body that goes back to its owner if it is dropped before its end.
struct BorrowedBody {
    body: Body,
    owner: Option<oneshot::Sender<Body>>,
}

impl HttpBody for BorrowedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() {
            self.owner = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for BorrowedBody {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take() {
            // The owner is gone if the request was cancelled.
            let _ = owner.send(std::mem::take(&mut self.body));
        }
    }
}
