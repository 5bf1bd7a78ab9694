//! The port: accepts connections, and serves HTTP/2 or HTTP/1.1 on each, with or without TLS.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use holdfast_node::front_end::{Accepted, Acceptor, Activity, PendingConnection};
use holdfast_runtime::tls::Stream;
use http_body_util::BodyExt as _;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::connection::{CallExecutor, Connection};
use crate::limits::{ANONYMOUS_TIMEOUT, CALLS_PER_CONNECTION_MAX, HEAD_BYTES_MAX, WINDOW_BYTES};
use crate::{EtcdApi, call};

/// The time that a client may be silent before its first request, and between two requests of HTTP/1.1.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The window of an HTTP/2 connection. The calls that wait for admission cannot fill it, so they never block the others; each
/// is charged its own window.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// The time for which an overflow connection accepts calls, and for which a connection that was asked to close may stay
/// without a call.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The time that calls in flight get to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Calls that a client has cancelled before the server saw them. Healthy clients exceed hyper's default.
const PENDING_RESETS_MAX: usize = 1_000;
/// The start of the preface of HTTP/2. No method of HTTP/1.1 that this port has starts like that.
const HTTP2_START: &[u8] = b"PR";

impl EtcdApi {
    /// Serves calls until `stop` is cancelled, and then for a limited time those in flight.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let acceptor = Acceptor::new(self.service.tls().cloned()).with_http2();
        let mut incoming = acceptor.incoming(listener, &self.connections, &stop);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            let Some(Accepted { socket, pending, slot, .. }) = accepted else { break };
            let close = slot.activity().close().clone();
            let serving = Arc::clone(&self).serve_connection(pending, socket, slot.is_overflow, close);
            connections.spawn(slot.hold(Box::pin(serving)));
        }
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, connections.join_all()).await.is_err() {
            tracing::warn!("shutdown timeout reached; closing etcd connections with calls in flight");
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        pending: PendingConnection,
        socket: TcpStream,
        is_overflow: bool,
        stop: CancellationToken,
    ) {
        // A socket that cannot be prepared is dead, which the first read notices. A client may stop reading for any time.
        let _ = holdfast_runtime::socket::prepare(&socket, Duration::ZERO);
        let established = stop.run_until_cancelled(pending.establish(socket, IDLE_TIMEOUT));
        let Some((stream, client)) = established.await.flatten() else { return };
        let connection =
            Connection::new(client, is_overflow, self.service.config().access_mode.is_enforced());
        tokio::select! {
            // A poll of the connection may close it, which must take effect before any other task runs.
            biased;
            ended = self.serve_http(stream, &connection, &stop) => if let Err(error) = ended {
                tracing::debug!(%error, "etcd connection closed with an error");
            },
            () = connection.closing.cancelled() => {}
            () = connection.stays_anonymous(2 * ANONYMOUS_TIMEOUT) => {}
        }
    }

    async fn serve_http(
        self: Arc<Self>,
        stream: Stream,
        connection: &Arc<Connection>,
        stop: &CancellationToken,
    ) -> hyper::Result<()> {
        // Later reads bypass a buffer this small.
        let mut stream = BufReader::with_capacity(HTTP2_START.len(), stream);
        let start = stop.run_until_cancelled(tokio::time::timeout(IDLE_TIMEOUT, stream.fill_buf()));
        let Some(Ok(Ok(start))) = start.await else { return Ok(()) };
        let (is_http2, shared) = (start == HTTP2_START, Arc::clone(connection));
        let service = hyper::service::service_fn(move |request| {
            let exchange = shared.client.activity().begin_exchange();
            let response = Box::pin(call::handle(Arc::clone(&self), Arc::clone(&shared), request));
            async move {
                // The exchange ends with the body. Unlike a mapping of frames, this keeps its length.
                let with_exchange = move |never: Infallible| {
                    let _open = &exchange;
                    never
                };
                Ok::<_, Infallible>(response.await.map(|body| body.map_err(with_exchange)))
            }
        });
        // The two kinds of connections have no trait in common.
        macro_rules! until_stopped {
            ($builder:expr) => {{
                let mut serving = std::pin::pin!($builder.serve_connection(TokioIo::new(stream), service));
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    () = connection.stays_anonymous(ANONYMOUS_TIMEOUT) => {}
                    () = tokio::time::sleep(CLOSE_TIMEOUT), if connection.is_overflow => {}
                    ended = serving.as_mut() => return ended,
                }
                serving.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = serving => ended,
                    // HTTP/2 would wait for the client to acknowledge.
                    () = stays_idle(connection.client.activity()) => Ok(()),
                }
            }};
        }
        if is_http2 {
            let mut builder = http2::Builder::new(CallExecutor(Arc::clone(connection)));
            builder
                .max_concurrent_streams(CALLS_PER_CONNECTION_MAX)
                .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
                .initial_stream_window_size(u32::try_from(WINDOW_BYTES).ok())
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_header_list_size(HEAD_BYTES_MAX.into())
                .auto_date_header(false);
            until_stopped!(builder)
        } else {
            let mut builder = http1::Builder::new();
            builder
                .timer(TokioTimer::new())
                .header_read_timeout(IDLE_TIMEOUT)
                .max_buf_size(HEAD_BYTES_MAX.into());
            until_stopped!(builder)
        }
    }
}

/// Resolves once a connection has had no call for some time.
async fn stays_idle(activity: &Activity) {
    loop {
        let before = activity.idle_count();
        tokio::time::sleep(CLOSE_TIMEOUT).await;
        if before.is_some() && before == activity.idle_count() {
            return;
        }
    }
}
