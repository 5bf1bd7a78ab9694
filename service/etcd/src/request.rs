//! Receives the messages of a call, and counts their memory from the first byte.

use bytes::{Buf as _, Bytes, BytesMut};
use h2::RecvStream;
use holdfast_node::service::Allowance;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::error::{Code, Result, Status};
use crate::format::{FRAME_HEAD_BYTES, Format, malformed};
use crate::gzip;
use crate::limits::{BODY_TIMEOUT, MESSAGE_EXTRA_BYTES, STREAMED_BYTES_MAX, WINDOW_BYTES};

/// The bytes of a request that the charge for the call itself covers.
const COVERED_BYTES: usize = 128;
/// The requests of a stream that are received ahead of their handler.
const QUEUED_REQUESTS_MAX: usize = 16;

/// The body of a request.
pub(crate) enum RequestBody {
    Http1(Incoming),
    Http2(RecvStream),
}

/// The messages in the body of a request.
pub(crate) struct Requests {
    format: Format,
    body: RequestBody,
    /// The bytes that were received, and for which the window is still closed.
    withheld: usize,
    buffer: BytesMut,
    is_stream: bool,
    /// The largest message.
    bytes_max: usize,
    /// Counts the buffer. `None` if something else does.
    memory: Option<Allowance>,
}

async fn within_timeout<T>(reading: impl Future<Output = Result<T>>) -> Result<T> {
    let slow = |_| Status::new(Code::DeadlineExceeded, "timed out receiving the request");
    tokio::time::timeout(BODY_TIMEOUT, reading).await.map_err(slow)?
}

impl Requests {
    /// Begins to receive, within the limit of a stream's request.
    pub(crate) fn new(format: Format, body: RequestBody) -> Self {
        Self {
            format,
            body,
            withheld: 0,
            buffer: BytesMut::new(),
            is_stream: true,
            bytes_max: STREAMED_BYTES_MAX,
            memory: None,
        }
    }

    /// Continues as an authenticated call, whose data counts against `memory`. A stream has no `write_bytes_max`.
    pub(crate) fn counted(self, write_bytes_max: Option<usize>, memory: Allowance) -> Result<Self> {
        let bytes_max = match (write_bytes_max, self.format) {
            (None, _) => STREAMED_BYTES_MAX,
            (Some(max), Format::Grpc) => max + MESSAGE_EXTRA_BYTES,
            (Some(max), Format::Json) => (max + MESSAGE_EXTRA_BYTES) / 2 * 3,
        };
        let mut counted =
            Self { is_stream: write_bytes_max.is_none(), bytes_max, memory: Some(memory), ..self };
        counted.count(0).map(|()| counted)
    }

    fn within_limit(&self, bytes: usize) -> Result<usize> {
        let max = self.bytes_max;
        if bytes <= max {
            return Ok(bytes);
        }
        Err(Status::new(
            Code::ResourceExhausted,
            format_args!("the request exceeds the limit of {max} bytes"),
        ))
    }

    /// Counts the buffer and some more bytes.
    fn count(&mut self, more: usize) -> Result<()> {
        let bytes = (self.buffer.len() + more).saturating_sub(COVERED_BYTES);
        Ok(self.memory.as_mut().map_or(Ok(()), |memory| memory.resize(bytes))?)
    }

    /// Waits for something else, while the client can send no more than its window.
    pub(crate) async fn paused<T>(&mut self, waiting: impl Future<Output = T>) -> Result<T> {
        let mut waiting = std::pin::pin!(waiting);
        while let RequestBody::Http2(body) = &mut self.body {
            let data = tokio::select! {
                biased;
                output = &mut waiting => return Ok(output),
                data = body.data() => data,
            };
            let Some(data) = data.transpose().map_err(malformed)? else { break };
            self.withheld += data.len();
            self.push(&data)?;
        }
        Ok(waiting.await)
    }

    fn push(&mut self, data: &[u8]) -> Result<()> {
        self.count(data.len())?;
        self.buffer.extend_from_slice(data);
        Ok(())
    }

    /// Stops counting, because the request is admitted with its size.
    pub(crate) fn admitted(self) -> Self {
        Self { memory: None, ..self }
    }

    /// Reads more of the body, and returns whether there was more.
    async fn fill(&mut self) -> Result<bool> {
        if self.is_stream {
            // An idle stream keeps no large buffer.
            if 2 * self.buffer.len() + COVERED_BYTES < self.buffer.capacity() || self.buffer.is_empty() {
                self.buffer = BytesMut::from(&*self.buffer);
            }
            self.count(0)?;
        }
        let data = match &mut self.body {
            RequestBody::Http1(body) => body
                .frame()
                .await
                .transpose()
                .map_err(malformed)?
                .map(|frame| frame.into_data().unwrap_or_default()),
            RequestBody::Http2(body) => {
                // The window opens only when more data is wanted.
                if self.withheld > 0 {
                    body.flow_control()
                        .release_capacity(std::mem::take(&mut self.withheld))
                        .map_err(malformed)?;
                }
                body.data().await.transpose().map_err(malformed)?.inspect(|data| self.withheld = data.len())
            }
        };
        let Some(data) = data else { return Ok(false) };
        self.push(&data)?;
        Ok(true)
    }

    /// Returns the size of the only message. One of unknown size that is not small counts as the largest.
    pub(crate) async fn size(&mut self) -> Result<usize> {
        if self.format == Format::Grpc {
            return within_timeout(self.content_size()).await;
        }
        if let RequestBody::Http1(body) = &self.body
            && let Some(declared) = body.size_hint().exact()
        {
            return self.within_limit(usize::try_from(declared).unwrap_or(usize::MAX));
        }
        within_timeout(async {
            while self.buffer.len() <= WINDOW_BYTES {
                if !self.fill().await? {
                    return Ok(self.buffer.len());
                }
            }
            Ok(self.bytes_max)
        })
        .await
    }

    /// Returns the size of the next gRPC message.
    async fn frame_size(&mut self) -> Result<usize> {
        while self.buffer.len() < FRAME_HEAD_BYTES && self.fill().await? {}
        match self.buffer.first_chunk::<FRAME_HEAD_BYTES>() {
            Some(&[_, a, b, c, d]) => self.within_limit(u32::from_be_bytes([a, b, c, d]) as usize),
            None => Ok(0),
        }
    }

    fn is_compressed(&self) -> bool {
        self.format == Format::Grpc && self.buffer.first().is_some_and(|flag| *flag != 0)
    }

    /// Returns the size of the next gRPC message once it is decompressed.
    async fn content_size(&mut self) -> Result<usize> {
        let size = self.frame_size().await?;
        if !self.is_compressed() {
            return Ok(size);
        }
        if size > WINDOW_BYTES {
            return Ok(self.bytes_max);
        }
        let end = FRAME_HEAD_BYTES + size;
        while self.buffer.len() < end && self.fill().await? {}
        let message = self.buffer.get(FRAME_HEAD_BYTES..end).ok_or_else(|| malformed("it is incomplete"))?;
        self.within_limit(gzip::stated_size(message)?)
    }

    /// Returns the only message with what counts it, and discards the rest of the body.
    pub(crate) async fn receive(mut self) -> Result<(Bytes, Option<Allowance>)> {
        let request = within_timeout(self.next()).await?;
        Ok((request.ok_or_else(|| Status::new(Code::Internal, "the call has no request"))?, self.memory))
    }

    /// Returns the next message, or `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            let (skipped, end) = match self.format {
                Format::Grpc => {
                    let end = FRAME_HEAD_BYTES + self.frame_size().await?;
                    (FRAME_HEAD_BYTES, Some(end).filter(|end| *end <= self.buffer.len()))
                }
                Format::Json if self.is_stream => (0, self.json_end()?),
                Format::Json => (0, None),
            };
            if let Some(end) = end {
                let is_compressed = self.is_compressed();
                self.buffer.advance(skipped);
                let message = self.buffer.split_to(end - skipped);
                if is_compressed {
                    let size = self.within_limit(gzip::stated_size(&message)?)?;
                    self.count(size)?;
                    return gzip::inflate(&message, size).map(Some);
                }
                // A slice would keep the whole buffer.
                return Ok(Some(if self.is_stream {
                    Bytes::copy_from_slice(&message)
                } else {
                    message.freeze()
                }));
            }
            self.within_limit(self.buffer.len().saturating_sub(skipped))?;
            if !self.fill().await? {
                return match self.format {
                    Format::Json if !self.is_stream => Ok(Some(self.buffer.split().freeze())),
                    Format::Json if self.buffer.trim_ascii().is_empty() => Ok(None),
                    Format::Grpc if self.buffer.is_empty() => Ok(None),
                    Format::Grpc | Format::Json => Err(malformed("it is incomplete")),
                };
            }
        }
    }

    /// Returns the end of the first JSON value in the buffer, if it is complete.
    fn json_end(&self) -> Result<Option<usize>> {
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<&RawValue>();
        match values.next() {
            Some(Ok(_)) => Ok(Some(values.byte_offset())),
            Some(Err(error)) if !error.is_eof() => Err(malformed(error)),
            Some(Err(_)) | None => Ok(None),
        }
    }

    /// Passes the messages on until the body ends.
    async fn forward(mut self, queue: &mpsc::Sender<Queued>) -> Result<()> {
        while let Some(request) = self.next().await? {
            let mut memory = self.memory.as_ref().map(Allowance::another);
            if let Some(memory) = &mut memory {
                memory.resize(request.len().saturating_sub(COVERED_BYTES))?;
            }
            if self.paused(queue.send(Ok((request, memory)))).await?.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Receives the messages in a task. The handler does not run while its client reads nothing, and the client could then
    /// fill the window of HTTP/2 uncounted.
    pub(crate) fn into_stream(self) -> RequestStream {
        let (sender, queue) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let receiving = tokio::spawn(async move {
            if let Err(error) = self.forward(&sender).await {
                // The handler may have ended.
                let _ = sender.send(Err(error)).await;
            }
        });
        RequestStream { queue, _receiving: AbortOnDropHandle::new(receiving) }
    }
}

type Queued = Result<(Bytes, Option<Allowance>)>;

/// The requests of a watch or keepalive stream.
pub(crate) struct RequestStream {
    queue: mpsc::Receiver<Queued>,
    _receiving: AbortOnDropHandle<()>,
}

impl RequestStream {
    /// Returns the next request, or `None` after the last. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        Ok(self.queue.recv().await.transpose()?.map(|(request, _)| request))
    }
}
