//! The HTTP server: connections with bounds on what a slow or silent client may cost.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use futures_util::StreamExt as _;
use holdfast_node::front_end::{Accepted, Acceptor, ConnectionLimit, OverflowConnection};
use holdfast_runtime::tls::{Stream, Tls};
use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::{Service, ServiceExt as _};

use crate::connection::{self, ConnectionTimeouts};

/// The idle timeout between requests. Common clients keep an idle connection for at most 90 s. A client that
/// keeps it longer than the server occasionally gets a reset, when it sends a request just as the server
/// closes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for a request head, from its first byte.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a client may read none of its response. A dead client that waits for a lock is detected
/// within the same time.
const CLIENT_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for an event stream, whose reader may be paused and then catches up.
const STREAM_STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The time that requests in flight get to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The service that handles the requests of a port.
pub(crate) trait HttpService:
    Service<http::Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static
{
}

impl<S> HttpService for S where
    S: Service<http::Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static
{
}

/// Serves plaintext requests until `stop` fires, then lets the requests in flight end.
pub(crate) async fn serve(
    listener: TcpListener,
    service: impl HttpService,
    limit: Arc<ConnectionLimit>,
    stop: CancellationToken,
) {
    serve_with(None, listener, service, limit, stop).await;
}

/// Like [`serve`]. With `tls`, it also serves connections that start with a TLS handshake.
pub(crate) async fn serve_with(
    tls: Option<Tls>,
    listener: TcpListener,
    service: impl HttpService,
    limit: Arc<ConnectionLimit>,
    stop: CancellationToken,
) {
    let acceptor = Acceptor::new(tls);
    let mut incoming = acceptor.incoming(listener, &limit, &stop);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = incoming.next() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Some(Accepted { socket, pending, slot, .. }) = accepted else { break };
        // A socket that cannot be prepared is dead; its connection notices that.
        let _ = holdfast_runtime::socket::prepare(&socket, CLIENT_STALL_TIMEOUT);
        let is_overflow = slot.is_overflow;
        let activity = slot.activity().clone();
        let service = service.clone();
        let regular = ConnectionTimeouts { idle: IDLE_TIMEOUT, head: HEAD_TIMEOUT };
        let timeouts = if is_overflow { ConnectionTimeouts::OVERFLOW } else { regular };
        // Boxed, because each future around it would hold another copy.
        connections.spawn(slot.hold(Box::pin(async move {
            let established =
                activity.close().run_until_cancelled(pending.establish(socket, timeouts.idle)).await;
            let Some((stream, client)) = established.flatten() else { return };
            let extension = client.clone();
            let service = service.map_request(move |mut request: http::Request<Incoming>| {
                request.extensions_mut().insert(extension.clone());
                if is_overflow {
                    request.extensions_mut().insert(OverflowConnection);
                }
                request
            });
            let serving =
                std::pin::pin!(connection::serve(stream, service, timeouts, activity, allow_pauses));
            client.close_if_anonymous(serving).await;
        })));
    }
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, all_ended).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "shutdown timeout reached; closing connections with requests in flight"
        );
    }
}

fn allow_pauses(stream: &Stream) {
    // The write that follows notices a dead socket.
    let _ = holdfast_runtime::socket::prepare(stream.socket(), STREAM_STALL_TIMEOUT);
}
