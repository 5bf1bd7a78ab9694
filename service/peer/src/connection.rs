//! One outgoing RPC connection: writes requests and matches responses by request id.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::frame::{Frame, FrameError, FrameReader, FrameType, FrameWriter, FramedStream};
use crate::limits::arrival_time;
use crate::metrics::PeerMetrics;
use crate::rpc_channel::{CallError, NoResponse, NotSent, QueuedRequest};

/// Number of tracked calls at which those whose callers have gone are pruned.
const PRUNE_THRESHOLD: usize = 1_024;

/// The options of a connection.
pub(super) struct ConnectionOptions {
    /// Longest time without data from the peer while a call is in flight.
    pub(super) silence_max: Duration,
    /// The metrics in which round trip times are recorded, if any.
    pub(super) rtt: Option<Arc<PeerMetrics>>,
    /// Ends the connection.
    pub(super) stop: CancellationToken,
}

/// The way in which a connection ended.
#[derive(Debug)]
pub(super) struct ConnectionEnd {
    /// The error, or `None` if this side closed the connection.
    pub(super) cause: Option<Arc<FrameError>>,
    /// Whether the peer ever responded on this connection.
    pub(super) has_responded: bool,
}

/// The calls that await a response, shared by the writer, the reader and the watchdog.
#[derive(Default)]
struct InFlight {
    waiting: HashMap<u64, InFlightCall>,
    /// The start of the peer's silence while a call is in flight.
    silent_since: Option<Instant>,
    has_responded: bool,
}

struct InFlightCall {
    reply: oneshot::Sender<Result<Bytes, CallError>>,
    since: Instant,
    bytes: usize,
}

/// Runs the connection until it breaks, `options.stop` fires or all handles to the channel are
/// dropped. All sent and queued calls have failed when this returns.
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
    // Poll the reader first: after a pause of this process, responses that have arrived must be
    // read before the watchdog checks for silence.
    let cause = tokio::select! {
        biased;
        cause = read(reader, &in_flight, options) => Some(cause),
        cause = write(writer, first, requests, &in_flight) => cause,
        cause = watchdog(&in_flight, options.silence_max) => Some(cause),
        () = options.stop.cancelled() => None,
    };
    let cause = cause.map(Arc::new);
    // The queue is emptied first, so that a call that reacts to a lost response stays in it for the next connection.
    while let Ok(request) = requests.try_recv() {
        request.refuse(cause.as_ref().map_or(NotSent::Closed, |cause| NotSent::Broken(Arc::clone(cause))));
    }
    let InFlight { waiting, has_responded, .. } = std::mem::take(&mut *lock(&in_flight));
    for (_, call) in waiting {
        let lost = cause.as_ref().map_or(NoResponse::Closed, |cause| NoResponse::Broken(Arc::clone(cause)));
        // The caller may have gone.
        let _ = call.reply.send(Err(CallError::NoResponse(lost)));
    }
    ConnectionEnd { cause, has_responded }
}

/// Returns the error when the connection fails, or `None` when all handles to the channel are
/// dropped.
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
        register_call(in_flight, id, claimed.payload.len(), claimed.reply);
        if let Err(error) = writer.write(FrameType::Request, id, &[claimed.kind], &claimed.payload).await {
            return Some(error);
        }
    }
}

fn register_call(
    in_flight: &Mutex<InFlight>,
    id: u64,
    bytes: usize,
    reply: oneshot::Sender<Result<Bytes, CallError>>,
) {
    let mut in_flight = lock(in_flight);
    let since = Instant::now();
    if in_flight.waiting.len() >= PRUNE_THRESHOLD {
        in_flight.waiting.retain(|_, call| !call.reply.is_closed());
    }
    in_flight.waiting.insert(id, InFlightCall { reply, since, bytes });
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

/// Removes the call that a response belongs to. Returns `None` if it was abandoned and pruned.
fn take_waiting(in_flight: &Mutex<InFlight>, id: u64) -> Option<InFlightCall> {
    let mut in_flight = lock(in_flight);
    let call = in_flight.waiting.remove(&id);
    in_flight.has_responded = true;
    in_flight.silent_since = if in_flight.waiting.is_empty() { None } else { Some(Instant::now()) };
    call
}

/// Returns once the peer has been silent for `silence_max` with a call in flight, which has had the time to arrive.
async fn watchdog(in_flight: &Mutex<InFlight>, silence_max: Duration) -> FrameError {
    loop {
        let now = Instant::now();
        let (since, after) = {
            let in_flight = lock(in_flight);
            let largest = in_flight.waiting.values().map(|call| call.bytes).max().unwrap_or(0);
            (in_flight.silent_since.unwrap_or(now), silence_max + arrival_time(largest))
        };
        if since + after <= now {
            return FrameError::Silent { after };
        }
        // The large call may get its response meanwhile.
        tokio::time::sleep_until((since + after).min(now + silence_max)).await;
    }
}

/// Ignores poisoning: no critical section can leave the data half updated.
fn lock(in_flight: &Mutex<InFlight>) -> MutexGuard<'_, InFlight> {
    in_flight.lock()
}
