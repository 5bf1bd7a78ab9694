//! A single HTTP attempt, and the classification of its failure.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::{Method, StatusCode, Url, header::HeaderMap};

use crate::{
    client::{
        compat::ResponseDecoder,
        error::{AttemptError, ClientError, ProtocolError},
        hedge::Arrivals,
        replaced::{ReplacedClusters, cluster_of, is_refusal},
    },
    error::{Applied, ErrorCode, Problem},
    header,
};

/// The largest response that is read. The server's pages and values are far smaller; this bounds the memory
/// that a foreign service at the endpoint can make the client use.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// An HTTP request, which is reused for every attempt.
#[derive(Debug, Clone)]
pub(crate) struct WireRequest {
    pub(crate) method: Method,
    pub(crate) path_and_query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Option<Bytes>,
}

impl WireRequest {
    /// Starts a request with its headers. A path with an encoded character is repeated in a header, because a proxy may decode it.
    fn builder(&self, http: &reqwest::Client, url: Url) -> reqwest::RequestBuilder {
        let builder = http.request(self.method.clone(), url).headers(self.headers.clone());
        let path = self.path_and_query.split('?').next().unwrap_or_default();
        if path.contains('%') { builder.header(header::PATH, path) } else { builder }
    }
}

/// An HTTP response with its complete body.
#[derive(Debug)]
pub(crate) struct WireResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// A failed attempt, classified by its meaning for the call.
#[derive(Debug)]
pub(crate) enum FailedAttempt {
    /// The call has failed and is not retried.
    Final(ClientError),
    /// The attempt was definitely not applied, and a retry may succeed.
    NotApplied { error: AttemptError, retry_after: Option<Duration>, retry_target: RetryTarget },
    /// The attempt may have been applied.
    Uncertain { error: AttemptError, retry_after: Option<Duration>, replays: bool },
}

impl FailedAttempt {
    /// Makes a 401 retryable: the credential may be renewed, or another node may already know its key.
    pub(crate) fn retrying_unauthenticated(self) -> Self {
        match self {
            Self::Final(ClientError::Problem(problem)) if problem.code() == ErrorCode::Unauthenticated => {
                let error = AttemptError::Problem(problem);
                Self::NotApplied { error, retry_after: None, retry_target: RetryTarget::OtherEndpoint }
            }
            Self::Final(_) | Self::NotApplied { .. } | Self::Uncertain { .. } => self,
        }
    }

    /// Makes a server error retryable that only time can mend, such as a full disk.
    pub(crate) fn retrying_server_errors(self) -> Self {
        match self {
            Self::Final(ClientError::Problem(problem))
                if 500 <= problem.status() && problem.applied == Applied::No =>
            {
                let retry_after = problem.retry_after_ms.map(Duration::from_millis);
                let error = AttemptError::Problem(problem);
                Self::NotApplied { error, retry_after, retry_target: RetryTarget::OtherEndpoint }
            }
            Self::Final(_) | Self::NotApplied { .. } | Self::Uncertain { .. } => self,
        }
    }
}

/// The destination of the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryTarget {
    SameEndpoint,
    OtherEndpoint,
    /// No backoff is needed, because the failure concerns only this node.
    OtherEndpointImmediately,
    /// The node closed the connection because it cannot serve. Even the same endpoint may lead to another node.
    NewConnection,
}

/// Sends the request once, and waits at most `timeout` for the whole response.
pub(crate) async fn attempt(
    http: &reqwest::Client,
    url: Url,
    request: &WireRequest,
    timeout: Duration,
    arrivals: &Arrivals,
    replaced: &ReplacedClusters,
) -> Result<WireResponse, FailedAttempt> {
    let mut builder = request.builder(http, url).timeout(timeout);
    if let Some(body) = &request.body {
        builder = builder.body(body.clone());
    }
    let response = send(builder, replaced).await?;
    arrivals.during(read_response(response, replaced)).await
}

/// Requests a stream once. `timeout` covers the head of a successful response, whose body is endless, and the
/// whole of any other response.
///
/// # Errors
/// [`FailedAttempt`] if the response is not a stream.
pub(crate) async fn open(
    http: &reqwest::Client,
    url: Url,
    request: &WireRequest,
    timeout: Duration,
    replaced: &ReplacedClusters,
) -> Result<reqwest::Response, FailedAttempt> {
    let builder = request.builder(http, url);
    let opened = async {
        let response = send(builder, replaced).await?;
        if response.status() == StatusCode::OK && is_from_node(response.headers()) {
            return Ok(response);
        }
        let status = read_response(response, replaced).await?.status;
        Err(FailedAttempt::Final(ClientError::Protocol { status, detail: ProtocolError::Status }))
    };
    match tokio::time::timeout(timeout, opened).await {
        Ok(opened) => opened,
        Err(_) => Err(uncertain(AttemptError::Silent(timeout))),
    }
}

async fn send(
    mut builder: reqwest::RequestBuilder,
    replaced: &ReplacedClusters,
) -> Result<reqwest::Response, FailedAttempt> {
    if let Some(ids) = replaced.header() {
        builder = builder.header(header::REPLACED, ids);
    }
    let response = builder.send().await.map_err(|error| {
        if error.is_connect() {
            FailedAttempt::NotApplied {
                error: AttemptError::Connect(error),
                retry_after: None,
                retry_target: RetryTarget::OtherEndpointImmediately,
            }
        } else {
            uncertain(AttemptError::NoAnswer(error))
        }
    })?;
    replaced.learn(response.headers());
    // The body of a 503 may say that the request was not executed.
    if response.status() != StatusCode::SERVICE_UNAVAILABLE {
        replaced.check(cluster_of(response.headers())).map_err(uncertain)?;
    }
    Ok(response)
}

async fn read_response(
    response: reqwest::Response,
    replaced: &ReplacedClusters,
) -> Result<WireResponse, FailedAttempt> {
    let status = response.status().as_u16();
    let headers = response.headers().clone();
    let is_success = matches!(status, 200..300 | 304);
    if is_success && !is_from_node(&headers) {
        return Err(uncertain(AttemptError::Status(status)));
    }
    // A success without its body is an unknown outcome, because the token or revision is in the body.
    let body = read_body(response).await.map_err(uncertain)?;
    let response = WireResponse { status, headers, body };
    let failure = (!is_success).then(|| classify(&response));
    let is_refused = matches!(&failure, Some(FailedAttempt::NotApplied { error: AttemptError::Problem(problem), .. }) if is_refusal(problem));
    if !is_refused {
        replaced.check(cluster_of(&response.headers)).map_err(uncertain)?;
    }
    failure.map_or(Ok(response), Err)
}

/// Returns whether a node has sent these headers. One that belongs to no cluster yet can name only itself.
fn is_from_node(headers: &HeaderMap) -> bool {
    headers.contains_key(header::CLUSTER_ID) || headers.contains_key(header::SERVED_BY)
}

fn uncertain(error: AttemptError) -> FailedAttempt {
    FailedAttempt::Uncertain { error, retry_after: None, replays: true }
}

async fn read_body(mut response: reqwest::Response) -> Result<Bytes, AttemptError> {
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await.map_err(AttemptError::NoAnswer)? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(AttemptError::TooLarge { limit: RESPONSE_BYTES_MAX });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}

/// Classifies an error response by its status and by the `applied` and `retryable` fields. An unknown code is
/// retried only if the server calls it retryable.
fn classify(response: &WireResponse) -> FailedAttempt {
    let status = response.status;
    let problem = ResponseDecoder::default().decode::<Problem>(&response.body).ok().filter(|problem| {
        problem.status() == status && problem.known_code().is_none_or(|code| code.status() == status)
    });
    let Some(problem) = problem else { return classify_without_problem(response) };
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
        // An earlier attempt with the same key is still in progress, and its outcome is that of this call.
        409 if boxed.code() == ErrorCode::IdempotencyInFlight => {
            FailedAttempt::Uncertain { error: AttemptError::Problem(boxed), retry_after, replays: true }
        }
        _ => FailedAttempt::Final(ClientError::Problem(boxed)),
    }
}

/// Classifies an error status without a problem document. Unless a node sent it, it counts as no response. A proxy may
/// return it for a request that it has already forwarded, so it never counts as "not applied".
fn classify_without_problem(response: &WireResponse) -> FailedAttempt {
    let status = response.status;
    // These reject the request itself, so a retry is useless even if a proxy has sent them.
    let is_too_large = matches!(status, 413 | 414 | 431);
    if is_too_large || (status < 500 && is_from_node(&response.headers)) {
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
