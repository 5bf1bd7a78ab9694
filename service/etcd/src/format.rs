//! The two formats of a call: gRPC's frames of protobuf, and the gateway's JSON.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use holdfast_etcd_wire::Message;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};

use crate::error::{Code, Result, Status};

pub(crate) type Response = http::Response<UnsyncBoxBody<Bytes, Infallible>>;

/// The start of a gRPC message: whether it is compressed, and its length.
pub(crate) const FRAME_HEAD_BYTES: usize = 5;

/// The format of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Grpc,
    Json,
}

/// The body of a successful call.
pub(crate) enum Reply {
    /// A small response.
    One(Bytes),
    /// The chunks of a large response, or of a stream. An error ends them.
    Many(BoxStream<'static, Result<Bytes>>),
}

pub(crate) fn malformed(cause: impl std::fmt::Display) -> Status {
    Status::new(Code::InvalidArgument, format_args!("cannot decode the request: {cause}"))
}

pub(crate) fn frame_head(length: usize) -> [u8; FRAME_HEAD_BYTES] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [0, a, b, c, d]
}

impl Format {
    /// gRPC servers report a message that they cannot parse as an internal error.
    pub(crate) fn undecodable(self, cause: impl std::fmt::Display) -> Status {
        Status {
            code: if self == Self::Grpc { Code::Internal } else { Code::InvalidArgument },
            ..malformed(cause)
        }
    }

    pub(crate) fn decode<M: Message>(self, bytes: Bytes) -> Result<M> {
        match self {
            Self::Grpc => M::decode(bytes).map_err(|error| self.undecodable(error)),
            Self::Json if bytes.is_empty() => Ok(M::default()),
            Self::Json => {
                M::read(&serde_json::from_slice(&bytes).map_err(malformed)?, &[]).map_err(malformed)
            }
        }
    }

    /// Encodes a small message in its frame.
    pub(crate) fn encode(self, message: &impl Message, is_in_stream: bool) -> Bytes {
        match self {
            Self::Grpc => {
                let length = message.encoded_len();
                let mut frame = Vec::with_capacity(FRAME_HEAD_BYTES + length);
                frame.extend(frame_head(length));
                message.encode_raw(&mut frame);
                frame.into()
            }
            Self::Json if is_in_stream => format!("{{\"result\":{}}}\n", message.write(&[])).into(),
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
                grpc_response(streamed(messages, |error| Some(Frame::trailers(trailers(error.as_ref())))))
            }
            (Self::Grpc, Err(error)) => {
                let mut response = grpc_response(UnsyncBoxBody::default());
                response.headers_mut().extend(trailers(Some(&error)));
                response
            }
            (Self::Json, Ok(Reply::One(message))) => json_response(200, Full::new(message).boxed_unsync()),
            (Self::Json, Ok(Reply::Many(messages))) => {
                let error = |Status { code, message }| {
                    let number = code as u8;
                    let http_code = code.http();
                    let error = json!({"grpc_code": number, "code": number, "http_code": http_code, "message": message});
                    Frame::data(format!("{}\n", json!({ "error": error })).into())
                };
                json_response(200, streamed(messages, move |end| end.map(error)))
            }
            (Self::Json, Err(Status { code, message })) => {
                json_value(code.http(), &json!({"error": message, "message": message, "code": code as u8}))
            }
        }
    }
}

/// Returns a body with one frame for each chunk, and one for the end.
fn streamed(
    messages: BoxStream<'static, Result<Bytes>>,
    end: impl Fn(Option<Status>) -> Option<Frame<Bytes>> + Copy + Send + 'static,
) -> UnsyncBoxBody<Bytes, Infallible> {
    let frames = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        match messages.next().await.transpose() {
            Ok(Some(message)) => Some((Ok(Frame::data(message)), Some(messages))),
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

pub(crate) fn text(status: u16, media_type: &'static str, body: String) -> Response {
    let mut response = json_response(status, Full::new(body.into()).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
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
