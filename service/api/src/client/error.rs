//! The error types of the client.

use std::{fmt, path::Path, time::Duration};

use crate::{
    client::sse::StreamFault,
    error::{Applied, ErrorCode, Problem},
};

/// The error of a client call. [`applied`](Self::applied) reports whether the call took effect.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server rejected the request, or kept returning a retryable error until the deadline.
    #[error("{0}")]
    Problem(Box<Problem>),
    /// At least one attempt may have been applied, and no retry gave a definite result.
    #[error("outcome unknown after {attempts} attempts: {last}")]
    OutcomeUnknown {
        /// The number of attempts made.
        attempts: u32,
        /// The error of the last attempt.
        last: AttemptError,
    },
    /// No endpoint responded before the deadline, and no attempt was applied.
    #[error("no endpoint responded after {attempts} attempts: {last}")]
    Unreachable {
        /// The number of attempts made.
        attempts: u32,
        /// The error of the last attempt.
        last: AttemptError,
    },
    /// The response is not valid for this API. It may come from a proxy, another service or an incompatible
    /// version.
    #[error("unexpected response with status {status}: {detail}")]
    Protocol {
        /// The HTTP status.
        status: u16,
        /// The reason why the response is invalid.
        detail: ProtocolError,
    },
    /// The request is invalid and was not sent.
    #[error("cannot send the request: {0}")]
    InvalidRequest(InvalidRequest),
}

/// The reason why a response is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ProtocolError {
    /// The body cannot be parsed as the response to this call.
    #[error("cannot parse the body: {0}")]
    Body(#[from] serde_json::Error),
    /// A required header is missing or malformed.
    #[error("header {0} is missing or malformed")]
    Header(&'static str),
    /// The response has an error status, but its body is not a Holdfast problem document.
    #[error("the body is not a Holdfast problem document")]
    NotAProblem,
    /// The status is not valid for this call.
    #[error("the status is not valid for this request")]
    Status,
    /// The claim is in a state that this call does not expect.
    #[error("the reported state is not valid for this request")]
    State,
    /// The event stream is malformed.
    #[error("invalid event stream: {0}")]
    Stream(#[from] StreamFault),
}

/// The reason why a request cannot be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidRequest {
    /// A name would change the URL path, because it is empty or has an empty, `.` or `..` segment.
    Path,
    /// The value of this header contains bytes that are not allowed in HTTP headers.
    Header(&'static str),
    /// [`WriteOptions::session`](crate::client::WriteOptions::session) is set for a write other than a put.
    Session,
}

impl fmt::Display for InvalidRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path => f.write_str("a name is empty, or has an empty, `.` or `..` path segment"),
            Self::Header(name) => write!(f, "the value of header {name} contains invalid characters"),
            Self::Session => f.write_str("a session can be set only for a put"),
        }
    }
}

/// The error of a single attempt.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    /// The connection failed, so the request was not sent.
    #[error("cannot connect: {}{}", .0, tls_fault(.0).map(|fault| format!(": {fault}")).unwrap_or_default())]
    Connect(#[source] reqwest::Error),
    /// The connection broke or timed out. The request may have been sent.
    #[error("no response: {0}")]
    NoAnswer(#[source] reqwest::Error),
    /// The server returned a retryable error, or reported that the outcome is unknown. A response of a cluster that has
    /// been replaced is discarded, and reported as `no-leader` with the cause `cluster-replaced`.
    #[error("{0}")]
    Problem(Box<Problem>),
    /// A response that is not from a node, but for example from a proxy. It counts as no response.
    #[error("status {} without {}", .0, if *.0 < 300 { "the headers of a Holdfast node" } else { "a problem document" })]
    Status(u16),
    /// The response exceeds the client's size limit.
    #[error("the response is larger than {limit} bytes")]
    TooLarge {
        /// The size limit, in bytes.
        limit: usize,
    },
    /// The deadline passed before an attempt could be made.
    #[error("the deadline passed before a request could be sent")]
    NoTime,
    /// The event stream ended without an error event.
    #[error("the event stream ended unexpectedly")]
    StreamEnded,
    /// A stream delivered no data for this long.
    #[error("no data received for {0:?}")]
    Silent(Duration),
}

/// A TLS misconfiguration, which retries do not fix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsFault {
    /// The endpoint is `https://`, but the server speaks plain HTTP.
    #[error("the server does not speak TLS; for plain HTTP, start the endpoint with http://")]
    NotTls,
    /// No trusted CA has signed the server's certificate.
    #[error("the server's certificate is not signed by a trusted CA")]
    UnknownCa,
    /// The server's certificate lacks the expected name.
    #[error("the server's certificate is for another name")]
    WrongName,
    /// The server's certificate has expired, or is not valid yet.
    #[error("the server's certificate has expired, or is not valid yet")]
    Expired,
    /// The server's certificate is unacceptable for another reason.
    #[error("the server's certificate is invalid")]
    InvalidCertificate,
}

impl AttemptError {
    /// Returns the TLS misconfiguration that made this attempt fail, if there is one.
    #[must_use]
    pub fn tls_fault(&self) -> Option<TlsFault> {
        if let Self::Connect(error) = self { tls_fault(error) } else { None }
    }
}

#[cfg(feature = "tls")]
fn tls_fault(error: &reqwest::Error) -> Option<TlsFault> {
    super::tls::fault_of(error)
}

#[cfg(not(feature = "tls"))]
const fn tls_fault(_error: &reqwest::Error) -> Option<TlsFault> {
    None
}

impl ClientError {
    /// Returns whether the call took effect.
    #[must_use]
    pub fn applied(&self) -> Applied {
        match self {
            Self::Problem(problem) => problem.applied,
            Self::OutcomeUnknown { .. } => Applied::Unknown,
            Self::Unreachable { .. } | Self::InvalidRequest(_) => Applied::No,
            Self::Protocol { status, .. } if (200..300).contains(status) => Applied::Yes,
            Self::Protocol { .. } => Applied::Unknown,
        }
    }

    /// Returns whether the node rejected the call because its version lacks the route or a parameter.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        let Self::Problem(problem) = self else { return false };
        let code = problem.code();
        let detail = &problem.detail;
        // No code identifies an unknown parameter, so these are the texts that nodes send.
        let is_unknown_parameter = (detail.starts_with("query: ") && detail.contains("unknown field"))
            || detail.contains("unknown field `now`")
            || detail.starts_with("this request takes no query parameters");
        matches!(code, ErrorCode::RouteNotFound | ErrorCode::MethodNotAllowed)
            || (code == ErrorCode::InvalidField && is_unknown_parameter)
    }

    /// Returns whether it says that the claim or the session was ended by force.
    pub(crate) fn is_forced(&self) -> bool {
        matches!(self, Self::Problem(problem) if problem.reason == Some(crate::claims::EndReason::Forced))
    }

    /// Returns whether the call was not applied and may succeed later unchanged.
    ///
    /// This is `false` for [`OutcomeUnknown`](Self::OutcomeUnknown): a new call could be applied a second
    /// time, so check the outcome first.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Problem(problem) => problem.retryable && problem.applied == Applied::No,
            Self::Unreachable { .. } => true,
            Self::OutcomeUnknown { .. } | Self::Protocol { .. } | Self::InvalidRequest(_) => false,
        }
    }

    /// Returns the server's error code, if this is a [`Problem`](Self::Problem) with a code that this version
    /// knows. [`Problem::code_text`] returns any code.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Problem(problem) => problem.known_code(),
            Self::OutcomeUnknown { .. }
            | Self::Unreachable { .. }
            | Self::Protocol { .. }
            | Self::InvalidRequest(_) => None,
        }
    }
}

impl From<Problem> for ClientError {
    fn from(problem: Problem) -> Self {
        Self::Problem(Box::new(problem))
    }
}

const ENDPOINT_FORMS: &str = if cfg!(feature = "tls") {
    "expected http://host:port or host:port, with an optional path; or https:// for TLS"
} else {
    "expected http://host:port, with an optional path; https://, which host:port means with a token, requires the feature `tls` of holdfast-api"
};

/// The error returned when a client cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The list of endpoints is empty.
    #[error("at least one endpoint is required")]
    NoEndpoint,
    /// An endpoint is not of the form `http://host:port`, `https://host:port` or `host:port`, with an optional
    /// path; or it is `https://` and the feature `tls` is off.
    #[error("invalid endpoint {0:?}: {ENDPOINT_FORMS}")]
    Endpoint(String),
    /// The token contains characters that are not allowed.
    #[error("the token must contain only visible ASCII characters")]
    Token,
    /// The HTTP client could not be created.
    #[error("cannot create the HTTP client: {0}")]
    Http(#[from] reqwest::Error),
}

/// An unusable client setting. The message names the file or variable, and never quotes a credential.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SetupError {
    message: String,
}

impl SetupError {
    pub(super) const fn new(message: String) -> Self {
        Self { message }
    }

    pub(super) fn file(kind: &str, path: &Path, why: impl fmt::Display) -> Self {
        Self::new(format!("{kind} {}: {why}", path.display()))
    }
}

impl From<BuildError> for SetupError {
    fn from(error: BuildError) -> Self {
        Self::new(error.to_string())
    }
}
