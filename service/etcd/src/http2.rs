//! Serves HTTP/2 with the `h2` crate itself.
//!
//! hyper opens the flow control window whenever it hands over data, so a call could only pause by leaving its frames in `h2`. Each
//! takes hundreds of bytes there, however small it is. Here a paused call copies its data, and keeps the window closed.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::server::{Builder, SendResponse};
use h2::{Reason, SendStream};
use holdfast_node::front_end::paced;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::coop::{consume_budget, unconstrained};

use crate::connection::Connection;
use crate::format::Response;
use crate::limits::{CALLS_PER_CONNECTION_MAX, HEAD_BYTES_MAX, WINDOW_BYTES};
use crate::request::RequestBody;
use crate::socket::{Http2Socket, Turn};
use crate::{EtcdApi, call};

/// The window of a connection. The calls that wait for admission cannot fill it, so they never block the others.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// The memory of the small frames that their calls have yet to copy. Above it, the connection is closed.
const FRAME_BYTES_MAX: usize = 8 << 20;
/// Calls that a client has cancelled before the server saw them. Healthy clients exceed the default.
const PENDING_RESETS_MAX: usize = 1_000;
/// The calls that ended before their request had arrived, and the time for which its rest is ignored. Any other late frame counts as
/// an error of the client, and 1,024 of those close the connection.
const ENDED_CALLS_MAX: usize = 4_096;
const LATE_FRAME_TIME: Duration = Duration::from_secs(5);

/// Serves calls until the client closes the connection, or until those in flight have ended after `stop`.
pub(crate) async fn serve(
    api: Arc<EtcdApi>,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    connection: &Arc<Connection>,
    stop: impl Future<Output = ()>,
) -> Result<(), h2::Error> {
    let turn = Turn::default();
    let mut calls = Builder::new()
        .max_concurrent_streams(CALLS_PER_CONNECTION_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_concurrent_reset_streams(ENDED_CALLS_MAX)
        .reset_stream_duration(LATE_FRAME_TIME)
        .initial_window_size(u32::try_from(WINDOW_BYTES).unwrap_or(u32::MAX))
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .data_frame_budget(FRAME_BYTES_MAX)
        .max_header_list_size(HEAD_BYTES_MAX.into())
        .handshake::<_, Bytes>(Http2Socket::new(stream, &turn))
        .await?;
    let mut stop = pin!(stop);
    let mut is_stopping = false;
    loop {
        let accept = poll_fn(|context| {
            let polled = calls.poll_accept(context);
            // Every call of the input so far has been charged or refused.
            if polled.is_pending() {
                turn.restart(context);
            }
            polled
        });
        let accepted = tokio::select! {
            biased;
            () = &mut stop, if !is_stopping => {
                is_stopping = true;
                calls.graceful_shutdown();
                continue;
            }
            accepted = accept => accepted,
        };
        let Some((request, mut responder)) = accepted.transpose()? else { return Ok(()) };
        if !connection.admits_call() {
            return Ok(());
        }
        let exchange = connection.client.activity().begin_exchange();
        let handling =
            Box::pin(call::handle(Arc::clone(&api), Arc::clone(connection), request.map(RequestBody::Http2)));
        start(async move {
            let response = tokio::select! {
                biased;
                response = handling => response,
                _ = poll_fn(|context| responder.poll_reset(context)) => return,
            };
            if let Err(error) = send(responder, response).await {
                tracing::debug!(%error, "etcd response was not sent");
            }
            drop(exchange);
        });
        consume_budget().await;
    }
}

/// Runs a call up to its first wait, by which it is charged or refused, and only then makes it a task.
fn start(call: impl Future<Output = ()> + Send + 'static) {
    let mut call = Box::pin(call);
    if unconstrained(&mut call).now_or_never().is_none() {
        tokio::spawn(paced(call));
    }
}

async fn send(mut responder: SendResponse<Bytes>, response: Response) -> Result<(), h2::Error> {
    let (head, mut body) = response.into_parts();
    let is_empty = body.is_end_stream();
    let mut stream = responder.send_response(http::Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(());
    }
    loop {
        let frame = tokio::select! {
            biased;
            reset = poll_fn(|context| stream.poll_reset(context)) => return Err(reset?.into()),
            frame = body.frame() => frame,
        };
        let Some(Ok(frame)) = frame else { return stream.send_data(Bytes::new(), true) };
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => {
                writable(&mut stream).await?;
                stream.send_data(data, false)?;
            }
            Err(trailers) => return stream.send_trailers(trailers.into_trailers().unwrap_or_default()),
        }
    }
}

/// Waits until the client's window and the send buffer have space beyond the data that is queued.
async fn writable(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    poll_fn(|context| {
        while stream.capacity() == 0 {
            std::task::ready!(stream.poll_capacity(context)).ok_or(Reason::CANCEL)??;
        }
        Poll::Ready(Ok(()))
    })
    .await
}
