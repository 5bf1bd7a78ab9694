//! The calls on one channel to one peer: a bounded window of calls, and one task that owns the
//! connection.
//!
//! The task dials on demand, fails calls immediately during backoff, and reconnects after the
//! connection breaks. It never sends a call twice. Retrying is left to the caller, which alone
//! knows whether a call is idempotent.

use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::connection::{self, ConnectionEnd, ConnectionOptions};
use crate::frame::FrameError;
use crate::handshake::{CallChannel, Channel};
use crate::limits::{
    APPEND_SILENCE_MAX, BACKOFF_MAX, BACKOFF_MIN, CALL_BYTES_MAX, CALLS_IN_FLIGHT_MAX, CONTROL_SILENCE_MAX,
    IN_FLIGHT_BYTES_MAX,
};
use crate::metrics::PeerMetrics;
use crate::pool::{DialError, Dialer};

/// A failed call, classified by whether the peer may have received it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// No byte of the request left this node.
    #[error("request not sent: {0}")]
    NotSent(NotSent),
    /// The request was passed to the connection, but no response arrived. The peer may or may not
    /// have acted on it.
    #[error("request sent but no response received: {0}")]
    NoResponse(NoResponse),
}

/// The reason why a request was not sent.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NotSent {
    /// No connection could be established. During backoff this is returned immediately, with the
    /// error of the last dial.
    #[error("{0}")]
    Unreachable(DialError),
    /// The connection broke while the request was queued, or the peer dropped it before any
    /// response.
    #[error("{0}")]
    Broken(Arc<FrameError>),
    /// The limit of calls or bytes in flight is reached.
    #[error("too many requests to the peer are in flight")]
    WindowFull,
    /// The payload does not fit a frame.
    #[error("payload of {bytes} bytes exceeds the limit of {CALL_BYTES_MAX} bytes")]
    TooLarge { bytes: usize },
    /// The call timed out while it was queued.
    #[error("timed out in the send queue")]
    TimedOut,
    /// The pool is closed.
    #[error("peer transport is closed")]
    Closed,
}

/// The reason why no response arrived.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NoResponse {
    /// The call timed out.
    #[error("timed out")]
    TimedOut,
    /// The connection broke.
    #[error("{0}")]
    Broken(Arc<FrameError>),
    /// The pool was closed.
    #[error("peer transport is closed")]
    Closed,
}

/// The initial state of a request. Exactly one side moves it to another state.
const QUEUED: u8 = 0;
/// The connection took the request, so it counts as sent.
const SENT: u8 = 1;
/// The caller gave up first, so the request will never be sent.
const ABANDONED: u8 = 2;

/// A request in the channel's queue.
pub(super) struct QueuedRequest {
    kind: u8,
    payload: Bytes,
    reply: oneshot::Sender<Result<Bytes, CallError>>,
    state: Arc<AtomicU8>,
    /// Shared with the caller: an abandoned request occupies the window until it leaves the queue.
    _window: Arc<WindowShare>,
}

/// A request that counts as sent.
pub(super) struct SentRequest {
    pub(super) kind: u8,
    pub(super) payload: Bytes,
    pub(super) reply: oneshot::Sender<Result<Bytes, CallError>>,
}

struct WindowShare {
    _call: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl QueuedRequest {
    /// Marks the request as sent. Returns `None` if its caller abandoned it.
    pub(super) fn claim(self) -> Option<SentRequest> {
        let Self { kind, payload, reply, state, _window } = self;
        leave_queue(&state, SENT).then_some(SentRequest { kind, payload, reply })
    }

    /// Fails the request without sending it.
    pub(super) fn refuse(self, why: NotSent) {
        // The caller may have gone.
        let _ = self.reply.send(Err(CallError::NotSent(why)));
    }

    fn is_abandoned(&self) -> bool {
        self.state.load(Ordering::Acquire) == ABANDONED
    }
}

fn leave_queue(state: &AtomicU8, to: u8) -> bool {
    state.compare_exchange(QUEUED, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
}

/// A started call. Dropping it abandons the call, which is not sent if it is still queued.
#[must_use = "a call that is dropped may never be sent"]
pub struct PendingCall {
    reply: oneshot::Receiver<Result<Bytes, CallError>>,
    state: Arc<AtomicU8>,
    deadline: Instant,
    _window: Arc<WindowShare>,
    /// Keeps the channel's task alive until the response arrives.
    _requests: mpsc::UnboundedSender<QueuedRequest>,
}

impl PendingCall {
    /// Waits for the response until the call's deadline.
    pub async fn response(mut self) -> Result<Bytes, CallError> {
        match tokio::time::timeout_at(self.deadline, &mut self.reply).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_task_ended)) => Err(self.give_up(NotSent::Closed, NoResponse::Closed)),
            Err(_elapsed) => Err(self.give_up(NotSent::TimedOut, NoResponse::TimedOut)),
        }
    }

    /// Waits for the response, with a new deadline that counts from the first poll.
    pub async fn response_within(mut self, timeout: Duration) -> Result<Bytes, CallError> {
        self.deadline = Instant::now() + timeout;
        self.response().await
    }

    fn give_up(&self, not_sent: NotSent, lost: NoResponse) -> CallError {
        if leave_queue(&self.state, ABANDONED) {
            CallError::NotSent(not_sent)
        } else {
            CallError::NoResponse(lost)
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        // This has no effect if the request was already sent.
        let _ = leave_queue(&self.state, ABANDONED);
    }
}

/// The callers' handle to a channel.
#[derive(Debug)]
pub(super) struct RpcChannel {
    requests: mpsc::UnboundedSender<QueuedRequest>,
    calls: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    /// Asks the task to end its backoff.
    reset: Arc<AtomicBool>,
}

impl RpcChannel {
    /// Creates a channel and its task, which the pool spawns.
    pub(super) fn new(channel: CallChannel, dialer: Dialer) -> (Self, RpcChannelTask) {
        // The window bounds this queue.
        let (requests, queue) = mpsc::unbounded_channel();
        let calls = Arc::new(Semaphore::new(CALLS_IN_FLIGHT_MAX));
        let bytes = Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX));
        let reset = Arc::<AtomicBool>::default();
        let rpc = Self { requests, calls, bytes, reset: Arc::clone(&reset) };
        (
            rpc,
            RpcChannelTask { channel, dialer, queue, backoff: Backoff::default(), reset, unreachable: None },
        )
    }

    /// Ends the backoff after failed dials: the next call dials again.
    pub(super) fn reset_backoff(&self) {
        self.reset.store(true, Ordering::Relaxed);
    }

    /// Queues a call. Calls are sent in the order in which they are started.
    ///
    /// # Errors
    /// `NotSent` when the window is full, the payload too large or the pool closed.
    pub(super) fn start(
        &self,
        kind: u8,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<PendingCall, CallError> {
        let bytes = payload.len();
        let too_large = CallError::NotSent(NotSent::TooLarge { bytes });
        if bytes > CALL_BYTES_MAX {
            return Err(too_large);
        }
        let share = u32::try_from(bytes.min(IN_FLIGHT_BYTES_MAX / 2)).map_err(|_| too_large)?;
        let full = |_| CallError::NotSent(NotSent::WindowFull);
        let window = Arc::new(WindowShare {
            _call: Arc::clone(&self.calls).try_acquire_owned().map_err(full)?,
            _bytes: Arc::clone(&self.bytes).try_acquire_many_owned(share).map_err(full)?,
        });
        let (reply, answer) = oneshot::channel();
        let state = Arc::new(AtomicU8::new(QUEUED));
        let request =
            QueuedRequest { kind, payload, reply, state: Arc::clone(&state), _window: Arc::clone(&window) };
        self.requests.send(request).map_err(|_| CallError::NotSent(NotSent::Closed))?;
        let deadline = Instant::now() + timeout;
        Ok(PendingCall { reply: answer, state, deadline, _window: window, _requests: self.requests.clone() })
    }
}

/// The task that owns a channel's connection.
pub(super) struct RpcChannelTask {
    channel: CallChannel,
    dialer: Dialer,
    queue: mpsc::UnboundedReceiver<QueuedRequest>,
    backoff: Backoff,
    reset: Arc<AtomicBool>,
    /// The kind of error with which the last dial failed. A warning was logged for it.
    unreachable: Option<Discriminant<DialError>>,
}

impl RpcChannelTask {
    /// Serves the channel until the pool closes or all handles are dropped.
    pub(super) async fn run(mut self) {
        let stop = self.dialer.stop().clone();
        while let Some(Some(request)) = stop.run_until_cancelled(self.queue.recv()).await {
            if request.is_abandoned() {
                continue;
            }
            if self.reset.swap(false, Ordering::Relaxed) {
                self.backoff = Backoff::default();
            }
            match self.backoff.failure(Instant::now()) {
                Some(why) => request.refuse(why),
                None => self.connect_and_serve(request).await,
            }
        }
        self.queue.close();
        self.refuse_queued(&NotSent::Closed);
    }

    async fn connect_and_serve(&mut self, first: QueuedRequest) {
        let stop = self.dialer.stop().clone();
        let channel = Channel::from(self.channel);
        let Some(dialed) = stop.run_until_cancelled(self.dialer.dial(channel)).await else {
            first.refuse(NotSent::Closed);
            return;
        };
        let link = match dialed {
            Ok(link) => link,
            Err(error) => {
                self.log_unreachable(&error);
                let why = NotSent::Unreachable(error);
                first.refuse(why.clone());
                self.refuse_queued(&why);
                self.backoff.failed(why, Instant::now());
                return;
            }
        };
        self.unreachable = None;
        tracing::info!(peer = %self.dialer.peer(), channel = channel.name(), "connected to peer");
        let options =
            ConnectionOptions { silence_max: silence_max(self.channel), rtt: self.rtt_metrics(), stop };
        let ConnectionEnd { cause, has_responded } =
            connection::run(link, first, &mut self.queue, &options).await;
        let Some(cause) = cause else { return };
        let peer = self.dialer.peer();
        tracing::info!(%peer, channel = channel.name(), %cause, "lost connection to peer");
        if has_responded {
            self.backoff = Backoff::default();
        } else {
            // A peer that accepts and then drops us must not be dialed in a tight loop.
            self.backoff.failed(NotSent::Broken(cause), Instant::now());
        }
    }

    fn rtt_metrics(&self) -> Option<Arc<PeerMetrics>> {
        match self.channel {
            CallChannel::Append => None,
            CallChannel::Control => Some(Arc::clone(self.dialer.metrics())),
        }
    }

    fn refuse_queued(&mut self, why: &NotSent) {
        while let Ok(request) = self.queue.try_recv() {
            request.refuse(why.clone());
        }
    }

    /// Warns once per outage and kind of error, so that a peer that is down for a day does not flood the log.
    fn log_unreachable(&mut self, error: &DialError) {
        let peer = self.dialer.peer();
        let address = self.dialer.address();
        let channel = Channel::from(self.channel).name();
        if self.unreachable.replace(discriminant(error)) == Some(discriminant(error)) {
            tracing::debug!(%peer, address, channel, %error, "peer is still unreachable");
        } else {
            tracing::warn!(%peer, address, channel, %error, "peer is unreachable");
        }
    }
}

const fn silence_max(channel: CallChannel) -> Duration {
    match channel {
        CallChannel::Append => APPEND_SILENCE_MAX,
        CallChannel::Control => CONTROL_SILENCE_MAX,
    }
}

/// The backoff after failed dials.
#[derive(Default)]
struct Backoff {
    failures: u32,
    pause: Option<(Instant, NotSent)>,
}

impl Backoff {
    /// Returns the last failure while its backoff lasts.
    fn failure(&self, now: Instant) -> Option<NotSent> {
        self.pause.as_ref().filter(|(until, _)| now < *until).map(|(_, why)| why.clone())
    }

    fn failed(&mut self, why: NotSent, now: Instant) {
        let doubled = BACKOFF_MIN.saturating_mul(1 << self.failures.min(16)).min(BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
        self.pause = Some((now + doubled.mul_f64(rand::random_range(0.5..=1.0)), why));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use tokio::sync::{Semaphore, mpsc};
    use tokio::time::Instant;
    use tokio_util::sync::CancellationToken;

    use super::{Backoff, CallError, NoResponse, NotSent, RpcChannel};
    use crate::connection::{self, ConnectionOptions};
    use crate::frame::FramedStream;
    use crate::limits::{BACKOFF_MAX, BACKOFF_MIN};

    #[tokio::test]
    async fn a_broken_connection_distinguishes_sent_from_queued_calls() {
        let long = Duration::from_secs(60);
        let (requests, mut queue) = mpsc::unbounded_channel();
        let [calls, bytes] = [10, 100_000].map(|permits| Arc::new(Semaphore::new(permits)));
        let rpc = RpcChannel { requests, calls, bytes, reset: Arc::default() };
        // The first request exceeds all buffers, so the second is never sent.
        let taken = rpc.start(1, Bytes::from(vec![0; 90_000]), long).unwrap();
        let queued = rpc.start(1, Bytes::new(), long).unwrap();
        let first = queue.recv().await.unwrap();

        let (near, mut far) = tokio::io::duplex(1 << 10);
        let options = ConnectionOptions { silence_max: long, rtt: None, stop: CancellationToken::new() };
        let breaking = async move {
            let mut start = [0; 100];
            tokio::io::AsyncReadExt::read_exact(&mut far, &mut start).await.unwrap();
        };
        let running = connection::run(FramedStream::new(near, long), first, &mut queue, &options);
        let (ended, ()) = tokio::join!(running, breaking);
        assert!(ended.cause.is_some() && !ended.has_responded);
        let (taken, queued) = tokio::join!(taken.response(), queued.response());
        assert!(matches!(taken, Err(CallError::NoResponse(NoResponse::Broken(_)))), "{taken:?}");
        assert!(matches!(queued, Err(CallError::NotSent(NotSent::Broken(_)))), "{queued:?}");
    }

    #[test]
    fn the_backoff_doubles_is_jittered_and_stays_bounded() {
        let now = Instant::now();
        let mut backoff = Backoff::default();
        let mut expected = BACKOFF_MIN;
        for _ in 0..40 {
            backoff.failed(NotSent::Closed, now);
            let (until, _) = backoff.pause.clone().unwrap();
            let pause = until - now;
            assert!(expected.mul_f64(0.49) <= pause && pause <= expected, "{pause:?} of {expected:?}");
            assert!(backoff.failure(until - BACKOFF_MIN.mul_f64(0.01)).is_some());
            assert!(backoff.failure(until).is_none());
            expected = (expected * 2).min(BACKOFF_MAX);
        }
    }
}
