//! The port: accepts connections, and serves HTTP/2 or HTTP/1.1 on each, with or without TLS.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node::front_end::{Acceptor, Activity, PendingConnection};
use holdfast_node::service::Service;
use holdfast_runtime::serving::Work;
use holdfast_runtime::tls::Stream;
use http_body_util::BodyExt as _;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::limits::{ANONYMOUS_TIMEOUT, HEAD_BYTES_MAX};
use crate::request::RequestBody;
use crate::{EtcdApi, call, http2};

/// The time that a client may be silent before its first request, and between two requests of HTTP/1.1.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time for which an overflow connection accepts calls, and for which a connection that was asked to close may stay
/// without a call.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The time for which a node that sends calls elsewhere delays the handshake of HTTP/2. It is below etcdctl's dial timeout of 2 s.
const HANDSHAKE_DELAY: Duration = Duration::from_secs(1);
/// The start of the preface of HTTP/2. No method of HTTP/1.1 that this port has starts like that.
const HTTP2_START: &[u8] = b"PR";

impl EtcdApi {
    /// Serves calls until `stop` is cancelled, and then for a limited time those in flight.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let acceptor = Acceptor::new(self.service.tls().cloned()).with_http2();
        let serving = acceptor.serve(listener, &self.connections, &stop, |socket, pending, slot| {
            Arc::clone(&self).serve_connection(
                pending,
                socket,
                slot.is_overflow,
                slot.activity().close().clone(),
            )
        });
        serving.await;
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
            Connection::new(client, is_overflow, self.service.config().access.mode.is_enforced());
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
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        // Later reads bypass a buffer this small.
        let mut stream = BufReader::with_capacity(HTTP2_START.len(), stream);
        let start = stop.run_until_cancelled(tokio::time::timeout(IDLE_TIMEOUT, stream.fill_buf()));
        let Some(Ok(Ok(start))) = start.await else { return Ok(()) };
        let is_http2 = start == HTTP2_START;
        let node = Arc::clone(&self.service);
        // A gRPC client keeps using every connection that it can open, and does not repeat a write elsewhere.
        if is_http2 && !node.is_open_member() {
            return Ok(());
        }
        if is_http2 {
            // A client that lists both regions then begins with nodes that serve. etcd's Go client pauses for 500 ms after each
            // refused keepalive, and gives a lease up if the first response takes a second more than its dial timeout.
            let serves = tokio::time::timeout(HANDSHAKE_DELAY, node.drain().admission(Work::EtcdCall));
            stop.run_until_cancelled(serves).await;
        }
        let stopping = CancellationToken::new();
        let closing = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = connection.stays_anonymous(ANONYMOUS_TIMEOUT) => {}
                () = tokio::time::sleep(CLOSE_TIMEOUT), if connection.is_overflow => {}
                () = sends_clients_away(&node), if is_http2 => {}
                () = connection.certificate_expires(), if node.config().access.mode.is_enforced() => connection.expiring.cancel(),
            }
            stopping.cancel();
            // HTTP/2 would wait for the client to acknowledge.
            stays_idle(connection.client.activity()).await;
        };
        let serving = async {
            if is_http2 {
                Box::pin(http2::serve(self, stream, connection, stopping.cancelled())).await?;
            } else {
                Box::pin(self.serve_http1(stream, Arc::clone(connection), &stopping)).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            () = closing => Ok(()),
            ended = serving => ended,
        }
    }

    async fn serve_http1(
        self: Arc<Self>,
        stream: BufReader<Stream>,
        shared: Arc<Connection>,
        stop: &CancellationToken,
    ) -> hyper::Result<()> {
        let service = hyper::service::service_fn(move |request: http::Request<_>| {
            let exchange = shared.client.activity().begin_exchange();
            let response = Box::pin(call::handle(
                Arc::clone(&self),
                Arc::clone(&shared),
                request.map(RequestBody::Http1),
            ));
            async move {
                // The exchange ends with the body. Unlike a mapping of frames, this keeps its length.
                let with_exchange = move |never: Infallible| {
                    let _open = &exchange;
                    never
                };
                Ok::<_, Infallible>(response.await.map(|body| body.map_err(with_exchange)))
            }
        });
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX.into());
        let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        if let Some(ended) = stop.run_until_cancelled(serving.as_mut()).await {
            return ended;
        }
        serving.as_mut().graceful_shutdown();
        serving.await
    }
}

/// Resolves once a client should connect again, which behind a load balancer leads it to another node. A retired node still
/// serves snapshots, so it leaves a new connection the time to ask for one.
async fn sends_clients_away(node: &Service) {
    if node.drain().refusal(Work::EtcdStream).await.admits(Work::Request) {
        tokio::time::sleep(CLOSE_TIMEOUT).await;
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
