//! One HTTP connection and its timeouts.
//!
//! ```text
//!   idle ──first byte──► request head ──complete──► exchange ──response sent──► idle
//!   long: clients        short: a client that       the handlers' own limits
//!   pool connections     has started must finish
//! ```
//!
//! hyper has one timeout for the idle period and the head together. It gets the long one, and the short one
//! is enforced on the stream.
//!
//! Closing a socket with unread input resets it, and a client that is still sending then loses the response. So a connection that
//! the server ends lingers first: it discards input until the client closes (RFC 9112 §9.6).

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use holdfast_node::front_end::{Activity, Exchange};
use http::{Request, header};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use crate::server::HttpService;

/// The largest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The time for which a closing connection discards input.
const LINGER_TIMEOUT: Duration = Duration::from_secs(20);
/// The most input that a closing connection discards.
const LINGER_BYTES_MAX: u64 = 32 << 20;
/// The timeout of each step on an overflow connection, whose slot other clients need: the headers, the body,
/// and closing.
pub(super) const OVERFLOW_TIMEOUT: Duration = Duration::from_millis(500);

/// The timeouts of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectionTimeouts {
    /// The time without input before and between requests.
    pub(super) idle: Duration,
    /// The time from the first byte of a request head to the last.
    pub(super) head: Duration,
}

impl ConnectionTimeouts {
    /// The timeouts of a connection beyond the limit. They are short, so that slow clients cannot keep keepalives out.
    pub(super) const OVERFLOW: Self = Self { idle: OVERFLOW_TIMEOUT, head: OVERFLOW_TIMEOUT };
}

/// Serves a connection until the client closes it or times out, or until it is asked to close and the request in flight
/// has ended. `on_streaming` is called when it first carries an event stream.
pub(super) async fn serve<S>(
    mut stream: S,
    handler: impl HttpService,
    timeouts: ConnectionTimeouts,
    activity: Activity,
    on_streaming: fn(&S),
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let stop = activity.close().clone();
    let timed = HeadTimeoutStream {
        stream: &mut stream,
        activity: activity.clone(),
        on_streaming: Some(on_streaming),
        head_timeout: timeouts.head,
        head: None,
        timer: None,
    };
    let announced_close = Arc::new(AtomicBool::new(false));
    let closes = Arc::clone(&announced_close);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let exchange = activity.begin_exchange();
        let responding = handler.clone().oneshot(request);
        let closes = Arc::clone(&closes);
        async move {
            let response = responding.await?;
            if response.headers().get(header::CONNECTION).is_some_and(|value| value == "close") {
                closes.store(true, Ordering::Relaxed);
            }
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, _exchange: exchange }))
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(timeouts.idle).max_buf_size(HEAD_BYTES_MAX);
    let ended = {
        let serving = builder.serve_connection(TokioIo::new(timed), service);
        tokio::pin!(serving);
        tokio::select! {
            ended = serving.as_mut() => ended,
            () = stop.cancelled() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        }
    };
    if let Err(error) = &ended {
        // A client that disconnects during a request is not a fault of this node.
        tracing::debug!(%error, "connection closed with an error");
    }
    // hyper itself responds to headers that it cannot parse.
    if announced_close.load(Ordering::Relaxed) || ended.is_err_and(|error| error.is_parse()) {
        linger(stream, LINGER_TIMEOUT.min(timeouts.idle), &stop).await;
    }
}

/// Ends the output, and discards input until the client closes or a bound is reached.
async fn linger(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    timeout: Duration,
    stop: &CancellationToken,
) {
    let discard = async {
        // A failure means that the client is gone, or that hyper has ended the output already.
        let _ = stream.shutdown().await;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    let stopped = async {
        stop.cancelled().await;
        tokio::time::sleep(OVERFLOW_TIMEOUT).await;
    };
    tokio::select! {
        _ = tokio::time::timeout(timeout, discard) => {}
        () = stopped => {}
    }
}

/// A response body that keeps its exchange open until it is dropped.
struct ResponseBody {
    body: Body,
    _exchange: Exchange,
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream that fails if a request head arrives too slowly.
struct HeadTimeoutStream<'a, S> {
    stream: &'a mut S,
    activity: Activity,
    on_streaming: Option<fn(&S)>,
    head_timeout: Duration,
    /// The exchange count at which the current head started, and its deadline.
    head: Option<(u64, Instant)>,
    /// The timer for that deadline, created only if the head does not arrive at once.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for HeadTimeoutStream<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
        // Input during an exchange is a body or a pipelined request.
        let Some(count) = this.activity.idle_count() else { return read };
        let begun = this.head.filter(|(began, _)| *began == count);
        if read.is_ready() {
            if begun.is_none() && before < buffer.filled().len() {
                this.head = Some((count, Instant::now() + this.head_timeout));
                this.timer = None;
            }
            return read;
        }
        let Some((_, until)) = begun else { return Poll::Pending };
        let timer = this.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "timed out reading the request headers")))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeadTimeoutStream<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.activity.is_streaming()
            && let Some(on_streaming) = self.on_streaming.take()
        {
            on_streaming(self.stream);
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::Router;
    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio_util::sync::CancellationToken;

    use super::{Activity, ConnectionTimeouts, LINGER_BYTES_MAX, linger, serve};

    const GET_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    /// Shorter than the pauses that the tests make where a timeout must not apply.
    const SHORT: Duration = Duration::from_millis(200);
    /// Longer than any test takes.
    const LONG: Duration = Duration::from_secs(600);

    /// Returns a connection to a server with three routes: one that responds `ok`, one that does so slowly,
    /// and an echo.
    fn client(timeouts: ConnectionTimeouts) -> DuplexStream {
        let slowly = get(async || {
            tokio::time::sleep(SHORT * 3).await;
            "ok"
        });
        let repeated = post(async |body: String| body);
        let router = Router::new().route("/", get("ok")).route("/slow", slowly).route("/repeat", repeated);
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve(server, router, timeouts, Activity::default(), |_| ()));
        client
    }

    async fn read_response(client: &mut DuplexStream) -> String {
        let mut bytes = Vec::new();
        while !bytes.ends_with(b"ok") {
            assert_ne!(client.read_buf(&mut bytes).await.unwrap(), 0, "closed after {bytes:?}");
        }
        String::from_utf8(bytes).unwrap()
    }

    async fn send_request(client: &mut DuplexStream, request: &[u8]) {
        client.write_all(request).await.unwrap();
        assert!(read_response(client).await.starts_with("HTTP/1.1 200 "));
    }

    #[tokio::test]
    async fn an_idle_connection_outlives_the_head_timeout() {
        let mut client = client(ConnectionTimeouts { idle: LONG, head: SHORT });
        for _ in 0..3 {
            tokio::time::sleep(SHORT * 3).await;
            send_request(&mut client, GET_REQUEST).await;
        }
    }

    #[tokio::test]
    async fn an_idle_connection_is_closed_after_the_idle_timeout() {
        let mut client = client(ConnectionTimeouts { idle: SHORT, head: LONG });
        send_request(&mut client, GET_REQUEST).await;
        assert_eq!(client.read(&mut [0; 1]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn an_incomplete_head_times_out_on_every_request() {
        for earlier_requests in [0, 1, 2] {
            let mut client = client(ConnectionTimeouts { idle: LONG, head: SHORT });
            for _ in 0..earlier_requests {
                send_request(&mut client, GET_REQUEST).await;
            }
            client.write_all(&GET_REQUEST[..10]).await.unwrap();
            let mut rest = Vec::new();
            client.read_to_end(&mut rest).await.unwrap();
            assert!(!rest.starts_with(b"HTTP/1.1 2"), "{rest:?}");
        }
    }

    #[tokio::test]
    async fn headers_that_are_too_large_get_their_response_after_they_are_sent() {
        let mut client = client(ConnectionTimeouts { idle: LONG, head: LONG });
        let request = [b"GET / HTTP/1.1\r\nLong: ".as_slice(), &vec![b'x'; 1 << 20], b"\r\n\r\n"].concat();
        client.write_all(&request).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 431 "), "{response}");
    }

    #[tokio::test]
    async fn lingering_is_bounded_in_bytes_in_time_and_by_shutdown() {
        const BUFFER: u16 = u16::MAX;
        let running = CancellationToken::new();
        let stopped = CancellationToken::new();
        stopped.cancel();
        let (mut client, server) = tokio::io::duplex(BUFFER.into());
        let mut endless = tokio::io::repeat(0).take(LINGER_BYTES_MAX + 2 * u64::from(BUFFER));
        let (sent, ()) =
            tokio::join!(tokio::io::copy(&mut endless, &mut client), linger(server, LONG, &running));
        assert_eq!(sent.unwrap_err().kind(), std::io::ErrorKind::BrokenPipe);
        for (timeout, stop) in [(SHORT, &running), (LONG, &stopped)] {
            let (mut silent, server) = tokio::io::duplex(BUFFER.into());
            tokio::time::timeout(LONG / 10, linger(server, timeout, stop)).await.unwrap();
            assert!(silent.write_all(b"x").await.is_err());
        }
    }

    #[tokio::test]
    async fn the_head_timeout_does_not_limit_a_body_or_a_response() {
        let mut client = client(ConnectionTimeouts { idle: LONG, head: SHORT });
        send_request(&mut client, b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await;
        client.write_all(b"POST /repeat HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\no").await.unwrap();
        tokio::time::sleep(SHORT * 3).await;
        send_request(&mut client, b"k").await;
    }
}
