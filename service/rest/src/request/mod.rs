//! Reading requests: bodies within their limits, and headers and names as validated types.

pub(super) mod conditions;
pub(super) mod idempotency;
mod json;
pub(super) mod target;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use holdfast_api::config::WriteGuard;
use holdfast_api::{ErrorCode, Problem, header};
use holdfast_core::domain::Guard;
use holdfast_core::{ConfigKey, FencingToken, InvalidName, NamespaceName, Revision, limits};
use holdfast_node::auth::Authenticated;
use holdfast_node::service::{Caller, Permit};
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, HeaderValue, Method, Uri};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use self::idempotency::RegisteredKey;
use crate::error::{self, ApiError};
use crate::{lock_names, respond};
pub(crate) use json::{json, json_text, json_up_to, parse_json, parsed_bytes};

/// The media type of a value that was sent without one, or with the form type that `curl -d` sends by
/// default.
pub(crate) const OCTETS: &str = "application/octet-stream";
const FORM: &str = "application/x-www-form-urlencoded";

/// The largest JSON body, except for a transaction or a batch. No valid request comes near it.
const JSON_BYTES_MAX: usize = 64 << 10;
/// The largest body of a transaction: an entry of the largest size in base64, with the names around it.
pub(crate) const TXN_BODY_BYTES_MAX: usize = limits::ENTRY_BYTES_MAX / 3 * 4 + (256 << 10);
const _: () = assert!(limits::VALUE_BYTES_MAX.div_ceil(3) * 4 < TXN_BODY_BYTES_MAX);
/// The largest body of a batch: JSON escapes a byte as up to six, and the rest is for the fields around keys and values.
pub(crate) const BATCH_BODY_BYTES_MAX: usize = 22 << 20;
const _: () = assert!(limits::BATCH_BYTES_MAX * 6 + limits::BATCH_ENTRY_BYTES_MAX <= BATCH_BODY_BYTES_MAX);
/// The largest body of a request that takes none: some clients always send one.
const PLACEHOLDER_BYTES_MAX: usize = 256;
/// The timeout for receiving a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// A request whose body takes longer than this gives up its admission permit while it waits.
const BODY_SLOW_AFTER: Duration = Duration::from_millis(250);
/// The largest idempotency key: a UUID with a prefix is far shorter.
pub(super) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;

/// The request extension of an admitted request.
#[derive(Clone)]
pub(crate) struct Admitted {
    pub(crate) caller: Arc<Caller>,
}

impl Admitted {
    pub(crate) fn new(request: &Request, identity: Authenticated, permit: Arc<Permit>) -> Self {
        // The router has set it.
        let id =
            request.headers().get(respond::REQUEST_ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
        Self { caller: Arc::new(Caller::new(identity, permit).with_request_id(id)) }
    }
}

/// The parameter that [`Context::with_keys`] reads, for the OpenAPI document.
#[derive(utoipa::IntoParams)]
#[expect(dead_code, reason = "it is removed from the query before that is parsed")]
pub(crate) struct AnyKeyQuery {
    /// Accept keys that are not paths, such as `/registry/pods`: 1 to 4,096 bytes of any kind. In a URL path, encode each
    /// `/` as `%2F`. Write a byte that is not UTF-8 as U+001A and two hex digits.
    any_key: Option<bool>,
}

/// The parts of a request besides its path parameters and body.
pub(crate) struct Context {
    pub(crate) caller: Arc<Caller>,
    pub(crate) method: Method,
    /// The path and query, as sent.
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    registered_key: Option<RegisteredKey>,
    /// Whether a key of the request need not be a path.
    any_key: bool,
}

impl Context {
    /// Returns the context of a request, and its body.
    pub(crate) fn split(request: Request) -> (Self, Body) {
        let (mut parts, body) = request.into_parts();
        let Admitted { caller } =
            parts.extensions.remove().expect("every request is admitted before it is handled");
        let registered_key = parts.extensions.remove();
        (
            Self {
                caller,
                method: parts.method,
                uri: parts.uri,
                headers: parts.headers,
                registered_key,
                any_key: false,
            },
            body,
        )
    }

    /// Like [`Self::split`], for a request that names config keys. It takes `any_key` out of the query.
    pub(crate) fn with_keys(request: Request) -> (Self, Body) {
        let (mut context, body) = Self::split(request);
        let is_flag = |pair: &&str| matches!(*pair, "any_key=true" | "any_key=false");
        if let Some(query) = context.uri.query().filter(|query| query.contains("any_key=")) {
            let (flags, others): (Vec<_>, Vec<_>) = query.split('&').partition(is_flag);
            context.any_key = flags.contains(&"any_key=true");
            let target = format!("{}?{}", context.uri.path(), others.join("&"));
            context.uri = target.parse().expect("a target is valid without some of its parameters");
        }
        (context, body)
    }

    /// Validates a config key of the request.
    pub(crate) fn key(&self, text: String) -> Result<ConfigKey, InvalidName> {
        if self.any_key { ConfigKey::from_text(text) } else { ConfigKey::new(text) }
    }

    /// The context of a request that takes no query parameters, and its body.
    ///
    /// A parameter is rejected rather than ignored: a client that sends `?ttl_ms=1000` expects it to take
    /// effect.
    pub(crate) fn without_query(request: Request) -> Result<(Self, Body), ApiError> {
        let (context, body) = Self::split(request);
        match context.uri.query() {
            None | Some("") => Ok((context, body)),
            Some(query) => {
                let why = format!("this request does not accept query parameters, got {query:?}");
                Err(ApiError::new(ErrorCode::InvalidField, why))
            }
        }
    }

    /// The text of an ASCII header, if it is there.
    pub(crate) fn header(&self, name: &str) -> Result<Option<&str>, ApiError> {
        let text = single_header(&self.headers, name)?.map(HeaderValue::to_str).transpose();
        text.map_err(|_| invalid_header(name, "must contain only visible ASCII characters"))
    }

    /// Returns the `Holdfast-Managed-By` header, or an empty string if it is absent.
    pub(crate) fn managed_by(&self) -> Result<String, ApiError> {
        let Some(text) = text_header(&self.headers, header::MANAGED_BY)? else { return Ok(String::new()) };
        let text = text.trim();
        if text.len() > limits::MANAGED_BY_BYTES_MAX {
            let why = format!("must be at most {} bytes long", limits::MANAGED_BY_BYTES_MAX);
            return Err(invalid_header(header::MANAGED_BY, &why));
        }
        Ok(text.to_owned())
    }

    /// The guard of a write.
    pub(crate) fn guard(&self) -> Result<Option<Guard>, ApiError> {
        let Some(text) = text_header(&self.headers, header::GUARD)? else { return Ok(None) };
        let WriteGuard { kind, name, token } = text
            .parse::<WriteGuard>()
            .map_err(|invalid| invalid_header(header::GUARD, &invalid.to_string()))?;
        let token = FencingToken::of_grant(Revision::new(token));
        Ok(Some(Guard { lock: lock_names::lock_name(kind, name)?, token }))
    }
}

/// The value of a header that may be sent at most once.
fn single_header<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h HeaderValue>, ApiError> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        (_, Some(_)) => Err(invalid_header(name, "must not be sent more than once")),
    }
}

/// A header of free text, in UTF-8 (curl, Go) or else in Latin-1 (Python, JavaScript).
fn text_header(headers: &HeaderMap, name: &str) -> Result<Option<String>, ApiError> {
    let Some(bytes) = single_header(headers, name)?.map(HeaderValue::as_bytes) else { return Ok(None) };
    let latin_1 = |_| bytes.iter().copied().map(char::from).collect();
    let text: String = std::str::from_utf8(bytes).map_or_else(latin_1, str::to_owned);
    if text.chars().any(|c| c.is_control() && c != '\t') {
        return Err(invalid_header(name, "must be UTF-8 or Latin-1 text without control characters"));
    }
    Ok(Some(text))
}

/// Hashes the parts with SHA-256, each prefixed with its length so that the encoding is unambiguous.
pub(crate) fn digest(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// The problem of a header.
pub(crate) fn invalid_header(name: &str, why: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidHeader, format!("header {name}: {why}"))
}

/// The body, which must not be compressed: the encoding would be lost when it is stored.
pub(crate) async fn body(context: &Context, body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let bytes = receive(context, body, bytes_max).await?;
    let is_identity =
        |coding: &HeaderValue| coding.is_empty() || coding.as_bytes().eq_ignore_ascii_case(b"identity");
    if bytes.is_empty() || context.headers.get_all(CONTENT_ENCODING).iter().all(is_identity) {
        return Ok(bytes);
    }
    let detail = "Content-Encoding is not supported; send the body uncompressed";
    Err(ApiError::new(ErrorCode::UnsupportedMediaType, detail))
}

/// Returns whether a request that takes no body has one that may carry parameters: a JSON object with a field, or anything
/// longer than a placeholder such as `{}`.
pub(crate) async fn has_parameters(context: &Context, body: Body) -> Result<bool, ApiError> {
    match receive(context, body, PLACEHOLDER_BYTES_MAX).await {
        Ok(bytes) => {
            Ok(serde_json::from_slice(&bytes).is_ok_and(|fields: Map<String, Value>| !fields.is_empty()))
        }
        Err(failure) if failure.code() == ErrorCode::Overloaded => Err(failure),
        Err(_) => Ok(true),
    }
}

/// Receives the body, and fails before more than `bytes_max` is buffered.
async fn receive(context: &Context, body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let too_large = || {
        ApiError::new(ErrorCode::TooLarge, format!("the request body exceeds the limit of {bytes_max} bytes"))
    };
    if let Some(length) = context.header("content-length")? {
        let length: usize =
            length.parse().map_err(|_| invalid_header("Content-Length", "must be a non-negative integer"))?;
        if bytes_max < length {
            return Err(too_large());
        }
    }
    let until = Instant::now() + BODY_TIMEOUT;
    let collecting = http_body_util::BodyExt::collect(http_body_util::Limited::new(body, bytes_max));
    tokio::pin!(collecting);
    let collected = match tokio::time::timeout(BODY_SLOW_AFTER, &mut collecting).await {
        Ok(collected) => collected,
        Err(_) => {
            let rest =
                Box::pin(context.caller.permit().while_waiting(tokio::time::timeout_at(until, collecting)))
                    .await?;
            let late = |_| error::overloaded("timed out reading the request body; nothing was changed");
            rest.map_err(late)?
        }
    };
    match collected {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(too_large()),
        Err(error) => {
            Err(ApiError::new(ErrorCode::InvalidJson, format!("failed to read the request body: {error}")))
        }
    }
}

/// The body of a config value.
pub(crate) async fn value_body(context: &Context, raw: Body) -> Result<Bytes, ApiError> {
    body(context, raw, limits::VALUE_BYTES_MAX).await
}

pub(crate) fn content_type(context: &Context) -> Result<String, ApiError> {
    match context.header("content-type")? {
        None => Ok(OCTETS.to_owned()),
        Some(text) if text.trim().is_empty() || text.trim().eq_ignore_ascii_case(FORM) => {
            Ok(OCTETS.to_owned())
        }
        Some(text) if text.len() > limits::CONTENT_TYPE_BYTES_MAX => {
            Err(invalid_header("Content-Type", "the media type is too long"))
        }
        Some(text) => Ok(text.to_owned()),
    }
}

/// The problem of a field of a JSON body.
pub(crate) fn invalid_field(pointer: &str, why: impl Into<String>) -> ApiError {
    Problem::new(ErrorCode::InvalidField, why).with_pointer(pointer).into()
}

/// A number within its range.
pub(crate) fn in_range(pointer: &str, number: u64, min: u64, max: u64) -> Result<u64, ApiError> {
    if min <= number && number <= max {
        return Ok(number);
    }
    Err(Problem::new(
        ErrorCode::OutOfRange,
        format!("{} must be between {min} and {max}, got {number}", &pointer[1..]),
    )
    .with_pointer(pointer)
    .into())
}

/// Validates a display text: its length, and that it has no control characters.
pub(crate) fn short_text(pointer: &str, text: String, bytes_max: usize) -> Result<String, ApiError> {
    if text.len() <= bytes_max && !text.chars().any(char::is_control) {
        return Ok(text);
    }
    Err(invalid_field(
        pointer,
        format!("{} must be at most {bytes_max} bytes long and contain no control characters", &pointer[1..]),
    ))
}

/// A namespace in a path.
pub(crate) fn namespace(text: String) -> Result<NamespaceName, ApiError> {
    Ok(NamespaceName::new(text)?)
}
