//! Reads frames into the worker's queue. While that is full, or the account has no memory, the socket is not read.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::limits::{BATCH_ENTRY_BYTES_MAX, ZNODE_OPS_MAX};
use holdfast_node::service::{Allowance, AllowanceKind, Caller, Demand, Priority, SMALL_BYTES_MAX};
use holdfast_runtime::tls::Stream;
use holdfast_zookeeper_wire::{Code, Field as _, Op, Request};
use tokio::io::{AsyncReadExt as _, BufReader, ReadHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

use crate::Result;
use crate::client::Client;
use crate::output::Output;

/// The requests that one connection may have without a response, and so also those of one log entry. A larger one is alone.
const WINDOW_BYTES_MAX: u32 = 1 << 20;
/// The memory of a request besides its frame.
const REQUEST_BYTES: u32 = 1_024;
/// The most by which a frame grows when it is decoded, apart from the parts of a multi.
const DECODED_FACTOR: usize = 6;
/// Each part of a large frame is a sign of life.
const PART_BYTES: usize = 64 << 10;
/// The xid and the operation code at the start of a request.
const HEADER_BYTES: u32 = 8;
const READ_BUFFER_BYTES: usize = 4 << 10;
/// The time to receive one frame, or to send a response.
pub(crate) const FRAME_TIMEOUT: Duration = Duration::from_secs(20);

/// A request, with the capacity that it holds until its response.
pub(crate) struct Frame {
    pub(crate) xid: i32,
    pub(crate) request: Result<Request, Code>,
    pub(crate) received_at: Instant,
    pub(crate) bytes: usize,
    _counted: [Arc<()>; 2],
    _held: (OwnedSemaphorePermit, Option<Allowance>, Option<Box<Caller>>),
}

pub(crate) async fn read(
    reader: ReadHalf<Stream>,
    client: &Client<'_>,
    output: &Output<'_>,
    queue: mpsc::UnboundedSender<Box<Frame>>,
) -> Result<Infallible> {
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
    let window = Arc::new(Semaphore::new(WINDOW_BYTES_MAX as usize));
    loop {
        let length = reader.read_u32().await?;
        if client.api.config.frame_bytes_max < length as usize {
            // The client sees only a lost connection.
            tracing::warn!(
                bytes = length,
                "closing a connection whose request exceeds --zookeeper-max-request-bytes"
            );
            return Err("a frame is too large".into());
        }
        let bytes = length.checked_sub(HEADER_BYTES).ok_or("a frame has no header")? as usize;
        let header = &mut Bytes::from_owner(reader.read_u64().await?.to_be_bytes());
        let xid = i32::take(header)?;
        let op = Op::from_repr(i32::take(header)?);
        // A ping takes no share of the window, so it does not wait for the responses to earlier requests.
        if op == Some(Op::Ping) && bytes == 0 {
            output.ping();
            continue;
        }

        // The socket is not read while this waits for capacity, so the node renews the session without the client's pings.
        let waiting = output.begin_wait();
        // Only a request that waits behind others is counted. Without memory, it waits until it is alone.
        let is_alone = window.available_permits() == WINDOW_BYTES_MAX as usize;
        let mut memory = (!is_alone)
            .then(|| client.service.admission().allowance(client.account().as_ref(), AllowanceKind::Call));
        let fits = memory.as_mut().is_none_or(|memory| {
            memory.try_resize(REQUEST_BYTES as usize + DECODED_FACTOR * bytes.min(SMALL_BYTES_MAX))
        });
        let share = if fits { WINDOW_BYTES_MAX.min(length + REQUEST_BYTES) } else { WINDOW_BYTES_MAX };
        let share = Arc::clone(&window).acquire_many_owned(share).await.or(Err("the window is closed"))?;
        let large = if bytes > SMALL_BYTES_MAX {
            Some(Box::pin(admit_large(client, op, bytes)).await?)
        } else {
            None
        };
        // Now it is the node that waits for the client.
        drop(waiting);

        // One deadline covers all parts, so that a slow sender cannot hold the memory indefinitely.
        let mut body = vec![0; bytes];
        let deadline = Instant::now() + FRAME_TIMEOUT;
        for part in body.chunks_mut(PART_BYTES) {
            output.saw_input();
            timeout_at(deadline, reader.read_exact(part)).await??;
        }

        let request = op.ok_or(Code::UNIMPLEMENTED).and_then(|op| Request::take_body(op, &mut body.into()));
        let frame = Frame {
            xid,
            request,
            received_at: Instant::now(),
            bytes,
            _counted: [output.begin_wait(), client.api.traffic.receive()],
            _held: (share, memory, large),
        };
        queue.send(Box::new(frame)).or(Err("the worker has ended"))?;
    }
}

/// Waits for the memory of a large request.
async fn admit_large(client: &Client<'_>, op: Option<Op>, bytes: usize) -> Result<Box<Caller>> {
    let decoded = match op {
        Some(Op::SetData) => 0,
        Some(Op::Multi | Op::MultiRead) => {
            DECODED_FACTOR * bytes + (bytes / 16).min(ZNODE_OPS_MAX) * REQUEST_BYTES as usize
        }
        _ => DECODED_FACTOR * bytes,
    };
    // The charge for a body includes the copies of the log, replication and apply only up to the size of other entries.
    let decoded = decoded + 3 * bytes.saturating_sub(BATCH_ENTRY_BYTES_MAX);
    let admitted = client.run(Demand::new(Priority::Normal, bytes), |caller| async move {
        caller.permit().reserve_decoded(decoded).await?;
        caller.permit().begin_wait();
        Ok(Box::new(caller))
    });
    Ok(admitted.await?)
}
