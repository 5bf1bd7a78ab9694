//! One open connection of the dialer, for calls: writes requests, matches answers by request id.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::frame::{Frame, FrameError, FrameReader, FrameType, FrameWriter, FramedStream};
use crate::metrics::PeerMetrics;
use crate::rpc_channel::{CallError, Lost, NotSent, QueuedRequest};

/// Answers that nobody waits for are kept until there are this many, then forgotten together.
const PRUNE_THRESHOLD: usize = 1_024;

/// How a connection is used and when it is given up.
pub(super) struct ConnectionOptions {
    /// Longest time without a byte from the peer while it owes an answer.
    pub(super) silence_max: Duration,
    /// Where round trips are counted, when they are.
    pub(super) rtt: Option<Arc<PeerMetrics>>,
    /// Ends the connection.
    pub(super) stop: CancellationToken,
}

/// How a connection ended.
#[derive(Debug)]
pub(super) struct ConnectionEnd {
    /// Why; nothing when this side wanted it.
    pub(super) cause: Option<Arc<FrameError>>,
    /// Whether the peer ever answered on it.
    pub(super) has_responded: bool,
}

/// What writer, reader and watchdog of one connection share.
#[derive(Default)]
struct InFlight {
    waiting: HashMap<u64, InFlightCall>,
    /// Since when the peer owes an answer and has sent nothing.
    silent_since: Option<Instant>,
    has_responded: bool,
}

struct InFlightCall {
    reply: oneshot::Sender<Result<Bytes, CallError>>,
    since: Instant,
}

/// Runs the connection until it breaks, `options.stop` fires or every handle to the line is gone. All calls on
/// it and all that are queued have failed when this returns.
pub(super) async fn run<S>(
    link: FramedStream<S>,
    first: QueuedRequest,
    requests: &mut mpsc::UnboundedReceiver<QueuedRequest>,
    options: &ConnectionOptions,
) -> ConnectionEnd
where
    S: AsyncRead + AsyncWrite,
{
    let in_flight = Mutex::new(InFlight::default());
    let FramedStream { reader, writer } = link;
    // The reader goes first: after a pause of this process, answers that have arrived count before the
    // watchdog looks.
    let cause = tokio::select! {
        biased;
        cause = read(reader, &in_flight, options) => Some(cause),
        cause = write(writer, first, requests, &in_flight) => cause,
        cause = watchdog(&in_flight, options.silence_max) => Some(cause),
        () = options.stop.cancelled() => None,
    };
    let cause = cause.map(Arc::new);
    let InFlight { waiting, has_responded, .. } = std::mem::take(&mut *lock(&in_flight));
    for (_, call) in waiting {
        let lost = cause.as_ref().map_or(Lost::Closed, |cause| Lost::Broken(Arc::clone(cause)));
        // The caller may have gone.
        let _ = call.reply.send(Err(CallError::Lost(lost)));
    }
    while let Ok(request) = requests.try_recv() {
        request.refuse(cause.as_ref().map_or(NotSent::Closed, |cause| NotSent::Broken(Arc::clone(cause))));
    }
    ConnectionEnd { cause, has_responded }
}

/// Returns only when the connection failed, or nothing when every handle to the line is gone.
async fn write<W: AsyncWrite + Unpin>(
    mut writer: FrameWriter<W>,
    first: QueuedRequest,
    requests: &mut mpsc::UnboundedReceiver<QueuedRequest>,
    in_flight: &Mutex<InFlight>,
) -> Option<FrameError> {
    let mut next_id = 1;
    let mut next = Some(first);
    loop {
        let request = match next.take() {
            Some(request) => request,
            None => match requests.try_recv() {
                Ok(request) => request,
                Err(mpsc::error::TryRecvError::Empty) => {
                    if let Err(error) = writer.flush().await {
                        return Some(error);
                    }
                    requests.recv().await?
                }
                Err(mpsc::error::TryRecvError::Disconnected) => return None,
            },
        };
        let id = next_id;
        next_id += 1;
        let Some(claimed) = request.claim() else { continue };
        register_call(in_flight, id, claimed.reply);
        if let Err(error) = writer.write(FrameType::Request, id, &[claimed.kind], &claimed.payload).await {
            return Some(error);
        }
    }
}

fn register_call(in_flight: &Mutex<InFlight>, id: u64, reply: oneshot::Sender<Result<Bytes, CallError>>) {
    let mut in_flight = lock(in_flight);
    let since = Instant::now();
    if PRUNE_THRESHOLD <= in_flight.waiting.len() {
        in_flight.waiting.retain(|_, call| !call.reply.is_closed());
    }
    in_flight.waiting.insert(id, InFlightCall { reply, since });
    in_flight.silent_since.get_or_insert(since);
}

/// Returns only when the connection failed.
async fn read<R>(
    mut reader: FrameReader<R>,
    in_flight: &Mutex<InFlight>,
    options: &ConnectionOptions,
) -> FrameError
where
    R: AsyncRead + Unpin,
{
    loop {
        let Frame { kind, id, payload } = match reader.next().await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        if kind != FrameType::Response {
            return FrameError::Unexpected { kind: kind.code() };
        }
        let Some(call) = take_waiting(in_flight, id) else { continue };
        if let Some(metrics) = &options.rtt {
            metrics.record_control_rtt(call.since.elapsed());
        }
        // The caller may have gone.
        let _ = call.reply.send(Ok(payload));
    }
}

/// The call that an answer is for; nothing when it was given up and forgotten.
fn take_waiting(in_flight: &Mutex<InFlight>, id: u64) -> Option<InFlightCall> {
    let mut in_flight = lock(in_flight);
    let call = in_flight.waiting.remove(&id);
    in_flight.has_responded = true;
    in_flight.silent_since = if in_flight.waiting.is_empty() { None } else { Some(Instant::now()) };
    call
}

/// Returns when the peer owed an answer and sent nothing for `silence_max`.
async fn watchdog(in_flight: &Mutex<InFlight>, silence_max: Duration) -> FrameError {
    loop {
        let now = Instant::now();
        let due = lock(in_flight).silent_since.map_or(now, |since| since) + silence_max;
        if due <= now {
            return FrameError::Silent { after: silence_max };
        }
        tokio::time::sleep_until(due).await;
    }
}

/// The data stays whole when a holder panics: every section is one step.
fn lock(in_flight: &Mutex<InFlight>) -> MutexGuard<'_, InFlight> {
    in_flight.lock().unwrap_or_else(PoisonError::into_inner)
}
