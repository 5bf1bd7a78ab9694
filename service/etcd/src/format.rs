//! The two formats of a call: gRPC's frames of protobuf, and the gateway's JSON.

use std::convert::Infallible;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use holdfast_etcd_wire::Message;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};

use crate::error::{Code, Result, Status};
use crate::limits::{JSON_BYTES_MAX, MESSAGE_BYTES_MAX, STREAMED_BYTES_MAX};

pub(crate) type Response = http::Response<UnsyncBoxBody<Bytes, Infallible>>;

/// The start of a gRPC message: whether it is compressed, and its length.
const FRAME_HEAD_BYTES: usize = 5;

/// The format of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Grpc,
    Json,
}

/// The encoded messages of a successful call.
pub(crate) enum Reply {
    One(Bytes),
    /// An error ends the stream.
    Many(BoxStream<'static, Result<Bytes>>),
}

fn malformed(cause: impl std::fmt::Display) -> Status {
    Status::new(Code::InvalidArgument, format_args!("cannot decode the request: {cause}"))
}

impl Format {
    pub(crate) fn decode<M: Message>(self, bytes: Bytes) -> Result<M> {
        match self {
            // gRPC servers report a message that they cannot parse as an internal error.
            Self::Grpc => {
                M::decode(bytes).map_err(|error| Status { code: Code::Internal, ..malformed(error) })
            }
            Self::Json if bytes.is_empty() => Ok(M::default()),
            Self::Json => {
                M::read(&serde_json::from_slice(&bytes).map_err(malformed)?, &[]).map_err(malformed)
            }
        }
    }

    pub(crate) fn encode(self, message: &impl Message) -> Bytes {
        match self {
            Self::Grpc => {
                let length = message.encoded_len();
                let mut frame = Vec::with_capacity(FRAME_HEAD_BYTES + length);
                frame.push(0);
                frame.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
                message.encode_raw(&mut frame);
                frame.into()
            }
            Self::Json => message.write(&[]).to_string().into(),
        }
    }

    pub(crate) fn respond(self, reply: Result<Reply>) -> Response {
        match (self, reply) {
            (Self::Grpc, Ok(Reply::One(message))) => {
                let frames = [Frame::data(message), Frame::trailers(trailers(None))];
                grpc_response(StreamBody::new(stream::iter(frames.map(Ok))).boxed_unsync())
            }
            (Self::Grpc, Ok(Reply::Many(messages))) => {
                grpc_response(streamed(messages, Frame::data, |error| {
                    Some(Frame::trailers(trailers(error.as_ref())))
                }))
            }
            (Self::Grpc, Err(error)) => {
                let mut response = grpc_response(UnsyncBoxBody::default());
                response.headers_mut().extend(trailers(Some(&error)));
                response
            }
            (Self::Json, Ok(Reply::One(message))) => json_response(200, Full::new(message).boxed_unsync()),
            (Self::Json, Ok(Reply::Many(messages))) => {
                // Some clients take each chunk for one message.
                let result =
                    |message: Bytes| Frame::data([b"{\"result\":", &*message, b"}\n"].concat().into());
                let error = |Status { code, message }| {
                    let (number, http_code) = (code as u8, code.http());
                    let error = json!({"grpc_code": number, "code": number, "http_code": http_code, "message": message});
                    Frame::data(format!("{}\n", json!({ "error": error })).into())
                };
                json_response(200, streamed(messages, result, move |end| end.map(error)))
            }
            (Self::Json, Err(Status { code, message })) => {
                json_value(code.http(), &json!({"error": message, "message": message, "code": code as u8}))
            }
        }
    }
}

/// Returns a body with one frame for each message, and one for the end.
fn streamed(
    messages: BoxStream<'static, Result<Bytes>>,
    data: impl Fn(Bytes) -> Frame<Bytes> + Copy + Send + 'static,
    end: impl Fn(Option<Status>) -> Option<Frame<Bytes>> + Copy + Send + 'static,
) -> UnsyncBoxBody<Bytes, Infallible> {
    let frames = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        match messages.next().await.transpose() {
            Ok(Some(message)) => Some((Ok(data(message)), Some(messages))),
            ended => Some((Ok(end(ended.err())?), None)),
        }
    });
    StreamBody::new(frames.fuse()).boxed_unsync()
}

fn trailers(error: Option<&Status>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    trailers.insert("grpc-status", error.map_or(0, |error| error.code as u16).into());
    if let Some(error) = error {
        let message = utf8_percent_encode(&error.message, &const { CONTROLS.add(b'%') }).to_string();
        trailers.insert("grpc-message", message.try_into().expect("percent-encoded text is visible ASCII"));
    }
    trailers
}

fn grpc_response(body: UnsyncBoxBody<Bytes, Infallible>) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

fn json_response(status: u16, body: UnsyncBoxBody<Bytes, Infallible>) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(crate) fn json_value(status: u16, value: &Value) -> Response {
    json_response(status, Full::new(value.to_string().into()).boxed_unsync())
}

/// The messages in the body of a request.
pub(crate) struct Requests {
    format: Format,
    body: Incoming,
    buffer: BytesMut,
    is_stream: bool,
}

impl Requests {
    pub(crate) fn new(format: Format, body: Incoming, is_stream: bool) -> Self {
        Self { format, body, buffer: BytesMut::new(), is_stream }
    }

    fn within_limit(&self, bytes: usize) -> Result<usize> {
        let max = match self.format {
            _ if self.is_stream => STREAMED_BYTES_MAX,
            Format::Grpc => MESSAGE_BYTES_MAX,
            Format::Json => JSON_BYTES_MAX,
        };
        if bytes <= max {
            return Ok(bytes);
        }
        Err(Status::new(
            Code::ResourceExhausted,
            format_args!("the request exceeds the limit of {max} bytes"),
        ))
    }

    /// Reads more of the body, and returns whether there was more.
    async fn fill(&mut self) -> Result<bool> {
        let Some(frame) = self.body.frame().await else { return Ok(false) };
        self.buffer.extend_from_slice(&frame.map_err(malformed)?.into_data().unwrap_or_default());
        Ok(true)
    }

    /// Returns the size of the next message, as far as it is known before the message has arrived.
    pub(crate) async fn next_size(&mut self) -> Result<usize> {
        if self.format == Format::Json {
            let declared =
                self.body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
            return self.within_limit(declared.unwrap_or(JSON_BYTES_MAX));
        }
        while self.buffer.len() < FRAME_HEAD_BYTES && self.fill().await? {}
        match self.buffer.first_chunk::<FRAME_HEAD_BYTES>() {
            Some(&[0, a, b, c, d]) => self.within_limit(u32::from_be_bytes([a, b, c, d]) as usize),
            Some(_) => Err(Status::new(
                Code::Unimplemented,
                "compression is not supported; turn it off in the client",
            )),
            None => Ok(0),
        }
    }

    /// Returns the next message, or `None` at the end of the body. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            let (skipped, end) = match self.format {
                Format::Grpc => {
                    let end = FRAME_HEAD_BYTES + self.next_size().await?;
                    (FRAME_HEAD_BYTES, Some(end).filter(|end| *end <= self.buffer.len()))
                }
                Format::Json if self.is_stream => (0, self.json_end()?),
                Format::Json => (0, None),
            };
            if let Some(end) = end {
                self.buffer.advance(skipped);
                return Ok(Some(self.buffer.split_to(end - skipped).freeze()));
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
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<Value>();
        match values.next() {
            Some(Ok(_)) => Ok(Some(values.byte_offset())),
            Some(Err(error)) if !error.is_eof() => Err(malformed(error)),
            Some(Err(_)) | None => Ok(None),
        }
    }
}
