//! The port: accepts connections, and serves HTTP/2 or HTTP/1.1 on each, with or without TLS.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node::front_end::{Acceptor, PendingConnection};
use holdfast_node::service::Limit;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::limits::CALLS_PER_CONNECTION_MAX;
use crate::{EtcdApi, call};

/// The time that a client may be silent before its first request, and between two requests of HTTP/1.1.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time for which a client may accept no data.
const CLIENT_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The time that calls in flight get to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Calls that a client has cancelled before the server saw them. Healthy clients exceed hyper's default.
const PENDING_RESETS_MAX: usize = 1_000;
/// The largest head of a request. A token of a few kilobytes fits.
const HEAD_BYTES_MAX: u16 = u16::MAX;
/// The start of the preface of HTTP/2. No method of HTTP/1.1 that this port has starts like that.
const HTTP2_START: &[u8] = b"PR";

impl EtcdApi {
    /// Serves calls until `stop` is cancelled, and then for a limited time those in flight.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let acceptor = Acceptor::new(self.service.tls().cloned()).with_http2();
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
            };
            let Ok((socket, address)) =
                accepted.inspect_err(|error| tracing::warn!(%error, "failed to accept a connection"))
            else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // The overflow slots are for single requests, and these connections last.
            let Some(slot) = self.connections.admit().filter(|slot| !slot.is_overflow) else {
                self.service.admission().reject(Limit::Connections);
                continue;
            };
            if let Some(pending) = acceptor.admit(address) {
                let serving = Arc::clone(&self).serve_connection(pending, socket, stop.child_token());
                connections.spawn(async move {
                    Box::pin(serving).await;
                    drop(slot);
                });
            }
        }
        drop(listener);
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, connections.join_all()).await.is_err() {
            tracing::warn!("shutdown timeout reached; closing etcd connections with calls in flight");
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        pending: PendingConnection,
        socket: TcpStream,
        stop: CancellationToken,
    ) {
        // A socket that cannot be prepared is dead, which the first read notices.
        let _ = holdfast_runtime::socket::prepare(&socket, CLIENT_STALL_TIMEOUT);
        let started = stop.run_until_cancelled(async {
            let (stream, client) = pending.establish(socket, IDLE_TIMEOUT).await?;
            // Later reads bypass a buffer this small.
            let mut stream = BufReader::with_capacity(HTTP2_START.len(), stream);
            let is_http2 =
                tokio::time::timeout(IDLE_TIMEOUT, stream.fill_buf()).await.ok()?.ok()? == HTTP2_START;
            Some((TokioIo::new(stream), client, is_http2))
        });
        let Some((stream, client, is_http2)) = started.await.flatten() else { return };
        let service = hyper::service::service_fn(move |request| {
            let response = Box::pin(call::handle(Arc::clone(&self), client.clone(), request));
            async move { Ok::<_, Infallible>(response.await) }
        });
        // The two kinds of connections have no trait in common.
        macro_rules! until_stopped {
            ($connection:expr) => {{
                let mut connection = std::pin::pin!($connection);
                match stop.run_until_cancelled(connection.as_mut()).await {
                    Some(ended) => ended,
                    None => {
                        connection.as_mut().graceful_shutdown();
                        connection.await
                    }
                }
            }};
        }
        let ended = if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .max_concurrent_streams(CALLS_PER_CONNECTION_MAX)
                .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
                .max_local_error_reset_streams(None)
                .max_header_list_size(HEAD_BYTES_MAX.into())
                .auto_date_header(false);
            until_stopped!(builder.serve_connection(stream, service))
        } else {
            let mut builder = http1::Builder::new();
            builder
                .timer(TokioTimer::new())
                .header_read_timeout(IDLE_TIMEOUT)
                .max_buf_size(HEAD_BYTES_MAX.into());
            until_stopped!(builder.serve_connection(stream, service))
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "etcd connection closed with an error");
        }
    }
}
