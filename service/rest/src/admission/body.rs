//! Request bodies with the bounds that admission cannot check from the headers.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use futures_util::{StreamExt as _, stream};

use super::Pass;

/// Charges a body of unknown length to `pass` as it arrives. Reading it fails when the node's budget is exhausted.
pub(super) fn metered(body: Body, pass: Arc<Pass>) -> Body {
    let mut received = 0;
    Body::from_stream(body.into_data_stream().map(move |chunk| {
        let chunk = chunk?;
        received += chunk.len();
        if pass.charge_body(received) { Ok(chunk) } else { Err(axum::Error::new("memory limit reached")) }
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
