//! Conditions of requests. A route either evaluates a condition or rejects the request; it never ignores one.

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use headers::{HeaderMapExt as _, IfNoneMatch};
use holdfast_api::ErrorCode;
use holdfast_api::config::ETag;
use holdfast_core::domain::{Guard, Precondition, Rejection};
use holdfast_core::{NamespaceName, Revision, limits};
use holdfast_node::service::WriteOptions;
use http::{HeaderName, HeaderValue, Method};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::error::{self, ApiError};
use crate::openapi;
use crate::request::{Context, has_parameters, invalid_header};

/// Rejects the parts of a request that its handler would ignore or misread. One without a handler gets the router's error.
pub(crate) async fn reject_unsupported(request: &mut Request, route: &str) -> Result<(), ApiError> {
    let method = request.method().clone();
    let reject = |error| if openapi::has_operation(&method, route) { Err(error) } else { Ok(()) };
    for (name, value) in request.headers() {
        if let Some(why) = unsupported(&method, route, name, value) {
            return reject(invalid_header(name.as_str(), why));
        }
    }
    if !route.starts_with("/v1/") {
        return Ok(());
    }
    // The query parser would replace invalid bytes, and so select other keys.
    if percent_decode_str(request.uri().query().unwrap_or_default()).decode_utf8().is_err() {
        return reject(ApiError::new(
            ErrorCode::InvalidField,
            "the percent-decoded query is not valid UTF-8",
        ));
    }
    let takes_no_body = method.is_safe() || method == Method::DELETE || route.ends_with("/rebuild");
    if takes_no_body && !request.body().is_end_stream() && Box::pin(take_parameters(request)).await? {
        return reject(ApiError::new(
            ErrorCode::InvalidField,
            "this request takes no parameters in its body",
        ));
    }
    Ok(())
}

/// Removes the body of a request, and returns whether it had parameters.
async fn take_parameters(request: &mut Request) -> Result<bool, ApiError> {
    let (parts, body) = std::mem::take(request).into_parts();
    *request = Request::from_parts(parts.clone(), Body::empty());
    let (context, body) = Context::split(Request::from_parts(parts, body));
    has_parameters(&context, body).await
}

/// Returns why a route cannot honour a header, if it cannot.
fn unsupported(method: &Method, route: &str, name: &HeaderName, value: &HeaderValue) -> Option<&'static str> {
    const ETAG_ONLY: &str = "only reads, writes, deletes and rollbacks of one config key support it; in a \
                             transaction, use `compare`, and for a prefix, `unchanged_since`";
    let is_read = method.is_safe();
    let has_etag = route.ends_with("/config/{*key}") || route.ends_with("/rollback/{*key}");
    let fenced = ["/txn", "/value", "/batch", "/prefix", "/prefix/rollback"];
    let is_fenced = !is_read && (has_etag || fenced.iter().any(|end| route.ends_with(end)));
    match name.as_str() {
        "if-match" => (!has_etag).then_some(ETAG_ONLY),
        // A resource without an entity tag matches no tag, so a complete response is correct.
        "if-none-match" => (!has_etag && (!is_read || value == "*")).then_some(ETAG_ONLY),
        "holdfast-guard" => (!is_fenced).then_some(
            "only writes of config keys, rollbacks, transactions, batches and election values support a guard",
        ),
        // These only offer to shorten a response, so a complete one is correct.
        "if-modified-since" | "if-range" | "range" if is_read => None,
        "range" | "content-range" => Some("partial writes are not supported; send the whole value"),
        "transfer-encoding" => {
            (!value.as_bytes().eq_ignore_ascii_case(b"chunked")).then_some("only `chunked` is supported")
        }
        "x-http-method-override" => Some("not supported; send the request with that method"),
        // `target::restore` removes it if it agrees with the request line.
        "holdfast-path" => Some("differs from the path that arrived; a proxy may have changed the path"),
        "holdfast-managed-by" => None,
        name if name.starts_with("holdfast-") => Some("this version of Holdfast has no such header"),
        name if name == "if" || name.starts_with("if-") => {
            Some("this condition is not supported; use If-Match with the ETag of a config key")
        }
        _ => None,
    }
}

/// The `If-Match` header.
///
/// An entity tag is a revision, which identifies the value exactly. So a tag that a compressing proxy has marked as
/// weak still matches, unlike in `headers::IfMatch`.
#[derive(Debug, PartialEq, Eq)]
enum IfMatch {
    Any,
    OneOf(Vec<Revision>),
}

impl IfMatch {
    fn of(context: &Context) -> Result<Option<Self>, ApiError> {
        context.header("if-match")?.map(Self::parse).transpose()
    }

    fn parse(text: &str) -> Result<Self, ApiError> {
        if text == "*" {
            return Ok(Self::Any);
        }
        let revisions =
            text.split(',').map(str::trim).map(|tag| match tag.strip_prefix("W/").unwrap_or(tag).parse() {
                Ok(ETag(revision)) => Ok(Revision::new(revision)),
                Err(invalid) => Err(invalid_header("If-Match", &invalid.to_string())),
            });
        revisions.collect::<Result<_, _>>().map(Self::OneOf)
    }
}

/// The query of a config write that has no other parameter.
#[derive(Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct MessageQuery {
    /// Text that the history shows with this change.
    pub(crate) message: Option<String>,
}

/// Parses the idempotency key of a config write, and validates its message.
pub(crate) fn options(
    context: &Context,
    namespace: &NamespaceName,
    body: &[u8],
    message: Option<String>,
) -> Result<WriteOptions, ApiError> {
    let message = message.unwrap_or_default();
    if message.len() > limits::MESSAGE_BYTES_MAX {
        let why =
            format!("the message has {} bytes; the limit is {}", message.len(), limits::MESSAGE_BYTES_MAX);
        return Err(ApiError::new(ErrorCode::InvalidField, why));
    }
    Ok(WriteOptions { replay: context.replay_key(namespace.as_str(), body)?, one_of: Vec::new(), message })
}

/// Parses the precondition, the guard and the options of a write of one key.
pub(crate) fn of_write(
    context: &Context,
    namespace: &NamespaceName,
    body: &[u8],
    message: Option<String>,
) -> Result<(Precondition, Option<Guard>, WriteOptions), ApiError> {
    let mut one_of = Vec::new();
    let precondition = match (IfMatch::of(context)?, context.header("if-none-match")?) {
        (None, None) => Precondition::None,
        (Some(IfMatch::Any), None) => Precondition::Exists,
        (Some(IfMatch::OneOf(revisions)), None) => {
            // There is at least one.
            let first = Precondition::ModRevision(revisions.first().copied().unwrap_or(Revision::ZERO));
            if revisions.len() > 1 {
                one_of = revisions;
            }
            first
        }
        (None, Some("*")) => Precondition::Absent,
        (None, Some(_)) => {
            let why = "a write supports only `*` (the key must not exist)";
            return Err(invalid_header("If-None-Match", why));
        }
        (Some(_), Some(_)) => {
            return Err(invalid_header("If-None-Match", "cannot be combined with If-Match on a write"));
        }
    };
    let guard = context.guard()?;
    Ok((precondition, guard, WriteOptions { one_of, ..options(context, namespace, body, message)? }))
}

/// `If-Match` and `If-None-Match` of a read.
#[derive(Debug)]
pub(crate) struct ReadCondition {
    if_match: Option<IfMatch>,
    if_none_match: Option<IfNoneMatch>,
}

impl ReadCondition {
    /// Parses the headers of a read. A malformed `If-None-Match` matches nothing.
    pub(crate) fn of(context: &Context) -> Result<Self, ApiError> {
        // A debug assertion in `headers` panics on whitespace inside a tag.
        let has_blank_in_tag =
            |tags: &str| tags.split('"').skip(1).step_by(2).any(|tag| tag.contains([' ', '\t']));
        let tags = context.header("if-none-match")?.filter(|tags| !has_blank_in_tag(tags));
        Ok(Self {
            if_match: IfMatch::of(context)?,
            if_none_match: tags.and_then(|_| context.headers.typed_get()),
        })
    }

    /// Returns whether the client needs the value at this revision, or has it already (304).
    ///
    /// # Errors
    /// `revision-mismatch` if `If-Match` fails.
    pub(crate) fn needs_value(&self, revision: Revision) -> Result<bool, ApiError> {
        if matches!(&self.if_match, Some(IfMatch::OneOf(revisions)) if !revisions.contains(&revision)) {
            return Err(error::from_rejection(Rejection::RevisionMismatch { current: Some(revision) }));
        }
        Ok(self.if_none_match.as_ref().is_none_or(|tags| {
            let current =
                ETag(revision.as_u64()).to_string().parse().expect("a quoted number is an entity tag");
            tags.precondition_passes(&current)
        }))
    }
}
