//! One request on the wire, and what its answer allows to conclude.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::{Method, StatusCode, Url, header::HeaderMap};

use crate::{
    client::{
        compat::ResponseDecoder,
        error::{AttemptError, ClientError, ProtocolError},
    },
    error::{Applied, ErrorCode, Problem},
};

/// The largest answer that is read. The service's pages and values are far smaller; this bounds what anything else that
/// listens there can make the client hold.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A request as it goes out, the same at every attempt.
#[derive(Debug, Clone)]
pub(crate) struct WireRequest {
    pub(crate) method: Method,
    pub(crate) path_and_query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Option<Bytes>,
}

impl WireRequest {
    /// Starts a request with its headers. A path with `%2F` is repeated in a header, because a proxy may decode it.
    fn builder(&self, http: &reqwest::Client, url: Url) -> reqwest::RequestBuilder {
        let builder = http.request(self.method.clone(), url).headers(self.headers.clone());
        let path = self.path_and_query.split('?').next().unwrap_or_default();
        if path.contains("%2F") { builder.header(crate::header::PATH, path) } else { builder }
    }
}

/// A success as it came in.
#[derive(Debug)]
pub(crate) struct WireResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// What a failed attempt allows to conclude about the call.
#[derive(Debug)]
pub(crate) enum FailedAttempt {
    /// It failed, and trying again would not change that.
    Final(ClientError),
    /// This attempt certainly had no effect; another one may succeed.
    NotApplied { error: AttemptError, retry_after: Option<Duration>, retry_target: RetryTarget },
    /// This attempt may have had its effect.
    Uncertain { error: AttemptError, retry_after: Option<Duration>, replays: bool },
}

/// Where the next attempt goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryTarget {
    SameEndpoint,
    OtherEndpoint,
    /// The other endpoint need not be spared: the condition is this node's alone.
    OtherEndpointImmediately,
    /// The node closed the connection because it cannot serve. Even the same endpoint may lead to another node.
    NewConnection,
}

/// Sends the request once. Never longer than `timeout`.
pub(crate) async fn attempt(
    http: &reqwest::Client,
    url: Url,
    request: &WireRequest,
    timeout: Duration,
) -> Result<WireResponse, FailedAttempt> {
    let mut builder = request.builder(http, url).timeout(timeout);
    if let Some(body) = &request.body {
        builder = builder.body(body.clone());
    }
    read_response(send(builder).await?).await
}

/// Asks for a stream once. `timeout` is for the head of a success, which has no end, and for all of any other answer.
///
/// # Errors
/// What an answer without a stream allows to conclude.
pub(crate) async fn open(
    http: &reqwest::Client,
    url: Url,
    request: &WireRequest,
    timeout: Duration,
) -> Result<reqwest::Response, FailedAttempt> {
    let builder = request.builder(http, url);
    let opened = async {
        let response = send(builder).await?;
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        let status = read_response(response).await?.status;
        Err(FailedAttempt::Final(ClientError::Protocol { status, detail: ProtocolError::Status }))
    };
    match tokio::time::timeout(timeout, opened).await {
        Ok(opened) => opened,
        Err(_) => Err(uncertain(AttemptError::Silent(timeout))),
    }
}

async fn send(builder: reqwest::RequestBuilder) -> Result<reqwest::Response, FailedAttempt> {
    builder.send().await.map_err(|error| {
        if error.is_connect() {
            FailedAttempt::NotApplied {
                error: AttemptError::Connect(error),
                retry_after: None,
                retry_target: RetryTarget::OtherEndpointImmediately,
            }
        } else {
            uncertain(AttemptError::NoAnswer(error))
        }
    })
}

async fn read_response(response: reqwest::Response) -> Result<WireResponse, FailedAttempt> {
    let status = response.status().as_u16();
    let headers = response.headers().clone();
    // Without its body a success cannot be told from another: the token or the revision is in it.
    let body = read_body(response).await.map_err(uncertain)?;
    let response = WireResponse { status, headers, body };
    if matches!(status, 200..300 | 304) { Ok(response) } else { Err(classify(&response)) }
}

fn uncertain(error: AttemptError) -> FailedAttempt {
    FailedAttempt::Uncertain { error, retry_after: None, replays: true }
}

async fn read_body(mut response: reqwest::Response) -> Result<Bytes, AttemptError> {
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await.map_err(AttemptError::NoAnswer)? {
        if RESPONSE_BYTES_MAX < body.len() + chunk.len() {
            return Err(AttemptError::TooLarge { limit: RESPONSE_BYTES_MAX });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}

/// The status law, read from the client's side.
fn classify(response: &WireResponse) -> FailedAttempt {
    let status = response.status;
    let problem = ResponseDecoder::default().decode::<Problem>(&response.body).ok().filter(|problem| {
        problem.status() == status && problem.known_code().is_none_or(|code| code.status() == status)
    });
    let Some(problem) = problem else { return classify_foreign(status) };
    let retry_after = retry_after(&problem, &response.headers);
    let mut boxed = Box::new(problem);
    if status == 504 && boxed.applied == Applied::No {
        boxed.applied = Applied::Unknown;
    }
    let is_known = boxed.known_code().is_some();
    match status {
        _ if boxed.applied == Applied::Yes || !(is_known || boxed.retryable) => {
            FailedAttempt::Final(ClientError::Problem(boxed))
        }
        _ if boxed.applied == Applied::Unknown && (!is_known || matches!(status, 429 | 503 | 504)) => {
            let replays = boxed.replayable != Some(false);
            FailedAttempt::Uncertain { error: AttemptError::Problem(boxed), retry_after, replays }
        }
        500.. if status == 503 || !is_known => {
            let connection = response.headers.get(reqwest::header::CONNECTION);
            let retry_target =
                if connection.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close")) {
                    RetryTarget::NewConnection
                } else if boxed.code() == ErrorCode::ShuttingDown {
                    RetryTarget::OtherEndpointImmediately
                } else {
                    RetryTarget::OtherEndpoint
                };
            FailedAttempt::NotApplied { error: AttemptError::Problem(boxed), retry_after, retry_target }
        }
        429 if boxed.retryable => FailedAttempt::NotApplied {
            error: AttemptError::Problem(boxed),
            retry_after,
            retry_target: RetryTarget::SameEndpoint,
        },
        // An earlier attempt with the same key is still under way: its outcome is this call's.
        409 if boxed.code() == ErrorCode::IdempotencyInFlight => {
            FailedAttempt::Uncertain { error: AttemptError::Problem(boxed), retry_after, replays: true }
        }
        _ => FailedAttempt::Final(ClientError::Problem(boxed)),
    }
}

/// An error status that did not come from this service. A proxy may answer 502, 503 or 504 for a request that it had
/// already passed on, so none of them is taken as "not applied".
fn classify_foreign(status: u16) -> FailedAttempt {
    if status < 500 {
        FailedAttempt::Final(ClientError::Protocol { status, detail: ProtocolError::NotAProblem })
    } else {
        uncertain(AttemptError::Status(status))
    }
}

fn retry_after(problem: &Problem, headers: &HeaderMap) -> Option<Duration> {
    if let Some(millis) = problem.retry_after_ms {
        return Some(Duration::from_millis(millis));
    }
    let seconds = headers.get(reqwest::header::RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}
