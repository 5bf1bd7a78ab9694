//! The HTTP server: connections with bounds on what a slow or silent client may cost.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::response::Response;
use holdfast_node::front_end::{Acceptor, ConnectionLimit, OverflowConnection};
use holdfast_runtime::tls::Tls;
use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::{Service, ServiceExt as _};

use crate::connection::{self, ConnectionTimeouts, ExchangeCounter};

/// The idle timeout between requests. Common clients keep an idle connection for at most 90 s. A client that
/// keeps it longer than the server occasionally gets a reset, when it sends a request just as the server
/// closes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The idle timeout at the connection limit. A connection is closed after one to two times this period.
const IDLE_TIMEOUT_AT_LIMIT: Duration = Duration::from_secs(1);
/// The timeout for a request head, from its first byte.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a client may read none of its response. A dead client that waits for a lock is detected
/// within the same time.
const CLIENT_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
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
    let timeouts = ConnectionTimeouts { idle: IDLE_TIMEOUT, head: HEAD_TIMEOUT };
    let mut connections = JoinSet::new();
    let mut tracker = IdleTracker::default();
    loop {
        let accepted = tokio::select! {
            // At the limit, new connections wait in the backlog: overflow connections end within moments.
            accepted = listener.accept(), if !limit.is_full() => accepted,
            () = stop.cancelled() => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
        };
        match accepted {
            Ok((socket, address)) => {
                let Some(pending) = acceptor.admit(address) else { continue };
                let slot = limit.admit();
                if slot.as_ref().is_none_or(|slot| slot.is_overflow) {
                    tracker.close_idle(Instant::now());
                }
                let Some(slot) = slot else { continue };
                // A socket that cannot be prepared is dead; its connection notices that.
                let _ = holdfast_runtime::socket::prepare(&socket, CLIENT_STALL_TIMEOUT);
                let is_overflow = slot.is_overflow;
                let timeouts = if is_overflow { ConnectionTimeouts::OVERFLOW } else { timeouts };
                let service = service.clone();
                let (exchanges, close) = (ExchangeCounter::default(), stop.child_token());
                tracker.add(exchanges.clone(), close.clone());
                connections.spawn(async move {
                    let established =
                        close.run_until_cancelled(pending.establish(socket, timeouts.idle)).await;
                    let Some((stream, client)) = established.flatten() else { return };
                    let service = service.map_request(move |mut request: http::Request<Incoming>| {
                        request.extensions_mut().insert(client.clone());
                        if is_overflow {
                            request.extensions_mut().insert(OverflowConnection);
                        }
                        request
                    });
                    connection::serve(stream, service, timeouts, exchanges, close).await;
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, all_ended).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "shutdown timeout reached; closing connections with requests in flight"
        );
    }
}

/// Tracks the open connections, to find the idle ones.
#[derive(Default)]
struct IdleTracker {
    all: Vec<TrackedConnection>,
    /// The length at which closed connections are pruned.
    prune_at: usize,
    last_scan: Option<Instant>,
}

struct TrackedConnection {
    exchanges: ExchangeCounter,
    /// The exchange count at the last scan, if the connection was idle then.
    idle_count: Option<u64>,
    /// Closes the connection after the current response.
    close: CancellationToken,
}

impl IdleTracker {
    fn add(&mut self, exchanges: ExchangeCounter, close: CancellationToken) {
        if self.prune_at <= self.all.len() {
            self.all.retain(|connection| !connection.exchanges.is_closed());
            self.prune_at = 2 * self.all.len().max(32);
        }
        self.all.push(TrackedConnection { exchanges, idle_count: None, close });
    }

    /// Closes the connections that have been idle since the last scan.
    fn close_idle(&mut self, now: Instant) {
        if self.last_scan.is_some_and(|last_scan| now < last_scan + IDLE_TIMEOUT_AT_LIMIT) {
            return;
        }
        self.last_scan = Some(now);
        self.all.retain_mut(|connection| {
            let before = std::mem::replace(&mut connection.idle_count, connection.exchanges.idle_count());
            let is_idle = before.is_some() && before == connection.idle_count;
            if is_idle {
                connection.close.cancel();
            }
            !is_idle
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio_util::sync::CancellationToken;

    use super::{IDLE_TIMEOUT_AT_LIMIT, IdleTracker};
    use crate::connection::ExchangeCounter;

    #[test]
    fn a_connection_that_is_idle_between_two_scans_is_closed() {
        let mut tracker = IdleTracker::default();
        let clients = [(); 3].map(|()| (ExchangeCounter::default(), CancellationToken::new()));
        for (exchanges, close) in &clients {
            tracker.add(exchanges.clone(), close.clone());
        }
        let [_, (asks, _), (waits, _)] = &clients;
        let begun = Instant::now();
        tracker.close_idle(begun);
        drop(asks.begin_exchange());
        let waiting = waits.begin_exchange();
        let left = || clients.each_ref().map(|(_, close)| close.is_cancelled());
        tracker.close_idle(begun + IDLE_TIMEOUT_AT_LIMIT / 2);
        assert_eq!(left(), [false; 3], "too soon to tell");
        tracker.close_idle(begun + IDLE_TIMEOUT_AT_LIMIT);
        assert_eq!(left(), [true, false, false]);
        drop(waiting);
    }

    #[test]
    fn closed_connections_are_pruned() {
        let mut tracker = IdleTracker::default();
        for _ in 0..1_000 {
            tracker.add(ExchangeCounter::default(), CancellationToken::new());
        }
        assert!(tracker.all.len() <= 64, "{} are remembered", tracker.all.len());
    }
}
