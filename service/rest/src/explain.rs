//! The service around the router: restores the path before routing, and completes every response after it.
//!
//! Responses are completed here because they come from many places: handlers, middleware, the router and the leader.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use holdfast_api::{ErrorCode, Problem, header};
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Collected};
use hyper::body::Incoming;
use tower::Service;

use crate::error::ApiError;
use crate::request::target;

/// Wraps the router. It cannot be a layer of it, because the router adds `Allow` after its layers have run.
#[derive(Clone)]
pub(crate) struct Explaining(Router);

impl Explaining {
    /// The service of these routes.
    pub(super) fn new(routes: Router) -> Self {
        Self(routes)
    }
}

impl Service<Request<Incoming>> for Explaining {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Incoming>) -> Self::Future {
        target::restore(&mut request);
        let prefix = public_prefix(request.headers()).map(str::to_owned);
        let method = request.method().clone();
        let responding = self.0.call(request);
        Box::pin(async move {
            let response = responding.await?;
            let is_bad_method = response.status() == StatusCode::METHOD_NOT_ALLOWED;
            let response = if is_bad_method { explain(&method, &response) } else { response };
            Ok(complete(response, prefix.as_deref()).await)
        })
    }
}

/// Returns the path under which a proxy publishes the API, from `X-Forwarded-Prefix`.
///
/// Only a plain path counts, so that a link cannot lead to another host.
pub(super) fn public_prefix(headers: &HeaderMap) -> Option<&str> {
    let prefix = headers.get("x-forwarded-prefix")?.to_str().ok()?.trim_end_matches('/');
    let is_plain = prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%:".contains(&byte));
    (is_plain && prefix.starts_with('/') && !prefix.starts_with("//")).then_some(prefix)
}

/// Forbids caching, puts the proxy's prefix before links, and adds the request id to a problem document.
async fn complete(response: Response, prefix: Option<&str>) -> Response {
    let (mut parts, mut body) = response.into_parts();
    let headers = &mut parts.headers;
    // A cached response would not be linearizable.
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    if let Some(prefix) = prefix
        && let Some(path) =
            headers.get(LOCATION).map(HeaderValue::as_bytes).filter(|path| path.starts_with(b"/"))
        && let Ok(location) = HeaderValue::from_bytes(&[prefix.as_bytes(), path].concat())
    {
        headers.insert(LOCATION, location);
    }
    // A stored value can have the media type of a problem document too.
    if !parts.status.is_success()
        && headers.get(CONTENT_TYPE).is_some_and(|kind| kind == header::PROBLEM_JSON)
    {
        let mut bytes = body.collect().await.map(Collected::to_bytes).unwrap_or_default();
        // A leader's document that is complete stays as it is: it may have fields that this version lacks.
        if let Ok(mut problem) = serde_json::from_slice::<Problem>(&bytes)
            && (problem.request_id.is_none() || prefix.is_some())
        {
            problem.request_id =
                headers.get(header::REQUEST_ID).and_then(|id| id.to_str().ok()).map(str::to_owned);
            let problem = problem.with_type_prefix(prefix.unwrap_or_default());
            bytes = serde_json::to_vec(&problem).expect("a problem holds only plain data").into();
        }
        headers.remove(CONTENT_LENGTH);
        body = Body::from(bytes);
    }
    Response::from_parts(parts, body)
}

/// Converts the router's own 405 to a problem document.
fn explain(method: &Method, response: &Response) -> Response {
    let allow = response.headers().get(http::header::ALLOW).and_then(|value| value.to_str().ok());
    let detail = format!(
        "{method} is not allowed on this path; allowed: {}",
        allow.unwrap_or("nothing").replace(',', ", ")
    );
    let mut problem = ApiError::new(ErrorCode::MethodNotAllowed, detail).into_response();
    for (name, value) in response.headers() {
        if !problem.headers().contains_key(name) && name != CONTENT_LENGTH {
            problem.headers_mut().insert(name, value.clone());
        }
    }
    problem
}
