//! Builds responses with their common headers.

use axum::body::Body;
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_core::domain::Rejection;
use holdfast_core::{NodeId, Revision};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use crate::error::{self, ApiError};
use crate::request::Context;

// The names that every request needs. A text would be parsed and copied at each use.
pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("cluster-id");
pub(crate) const CLUSTER_REPLACES: HeaderName = HeaderName::from_static("cluster-replaces");
pub(crate) const NODE_STATE: HeaderName = HeaderName::from_static("node-state");
pub(crate) const REPLACED: HeaderName = HeaderName::from_static("replaced-clusters");
pub(crate) const GUARD_CLUSTER: HeaderName = HeaderName::from_static("guard-cluster");
pub(crate) const PREFER: HeaderName = HeaderName::from_static("prefer");
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");
pub(crate) const REVISION: HeaderName = HeaderName::from_static("revision");
pub(crate) const SERVED_BY: HeaderName = HeaderName::from_static("served-by");

/// The headers of a usual response, once it is complete.
const HEADERS: usize = 12;

/// Returns a JSON response that reflects a revision.
pub(crate) fn json(status: StatusCode, value: &impl Serialize, revision: Revision) -> Response {
    let body = serde_json::to_vec(value).expect("views hold only plain data");
    let mut response = empty(status, revision).map(|_| Body::from(body));
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Returns the result of a read as JSON. That of a scan is rendered as part of it, because that can take as long as reading it.
pub(crate) async fn page(
    context: &Context,
    value: impl Serialize + Send + 'static,
    revision: Revision,
) -> Result<Response, ApiError> {
    rendered(context, 0, move || json(StatusCode::OK, &value, revision)).await
}

/// Renders a response with a number of items, on a blocking thread if they are many or come from a scan.
pub(crate) async fn rendered(
    context: &Context,
    items: usize,
    render: impl FnOnce() -> Response + Send + 'static,
) -> Result<Response, ApiError> {
    const INLINE_ITEMS_MAX: usize = 128;
    let permit = context.caller.permit();
    if permit.has_scan() {
        Ok(Box::pin(permit.scan(render)).await?)
    } else if items > INLINE_ITEMS_MAX {
        Ok(Box::pin(permit.offload(render)).await?)
    } else {
        Ok(render())
    }
}

/// Returns a 204.
pub(crate) fn no_content(revision: Revision) -> Response {
    empty(StatusCode::NO_CONTENT, revision)
}

/// Returns a response without a body.
pub(crate) fn empty(status: StatusCode, revision: Revision) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    *response.headers_mut() = HeaderMap::with_capacity(HEADERS);
    with_revision(response, revision)
}

/// Returns the response to a `POST` whose id this node chose, with the `Location` of what it created.
///
/// `reused` is the error code by which an id from an idempotency key shows that the key belongs to another request.
pub(crate) fn created_at(
    result: Result<Response, ApiError>,
    location: &str,
    reused: Option<ErrorCode>,
) -> Result<Response, ApiError> {
    let is_reuse = |error: &ApiError| reused == Some(error.code());
    let mut response = result.map_err(|error| {
        if is_reuse(&error) { error::from_rejection(Rejection::ReplayKeyReused) } else { error }
    })?;
    let location = HeaderValue::from_str(location).expect("an encoded path is ASCII");
    response.headers_mut().insert(http::header::LOCATION, location);
    Ok(response)
}

/// Returns a node id as a header value.
pub(crate) fn node_header(node: NodeId) -> HeaderValue {
    hex_header(node.as_u64())
}

/// Returns 16 hex digits.
pub(crate) fn hex_header(number: u64) -> HeaderValue {
    let digits = number
        .to_be_bytes()
        .map(|byte| [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
    HeaderValue::from_bytes(digits.as_flattened()).expect("hex digits are ASCII")
}

/// Returns a text for an optional field, in which empty means absent.
pub(crate) fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// Sets the revision that the response reflects.
pub(crate) fn with_revision(mut response: Response, revision: Revision) -> Response {
    response.headers_mut().insert(REVISION, HeaderValue::from(revision.as_u64()));
    response
}
