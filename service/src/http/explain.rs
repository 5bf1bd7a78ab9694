//! The routes as the server calls them, with an explanation where the router refuses a method.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Router;
use axum::response::{IntoResponse, Response};
use holdfast_api::ErrorCode;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use tower::Service;

use crate::http::error::ApiError;

/// It is outside the router and no layer of it, because the router writes `Allow` last.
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

    fn call(&mut self, request: Request<Incoming>) -> Self::Future {
        let method = request.method().clone();
        let answering = self.0.call(request);
        Box::pin(async move {
            let response = answering.await?;
            let refused = response.status() == StatusCode::METHOD_NOT_ALLOWED;
            Ok(if refused { explain(&method, &response) } else { response })
        })
    }
}

/// The router's own refusal of a method as a problem document.
fn explain(method: &Method, response: &Response) -> Response {
    let allow = response.headers().get(http::header::ALLOW).and_then(|value| value.to_str().ok());
    let detail = format!(
        "{method} is not allowed on this path; allowed: {}",
        allow.unwrap_or("nothing").replace(',', ", ")
    );
    let mut problem = ApiError::new(ErrorCode::MethodNotAllowed, detail).into_response();
    for (name, value) in response.headers() {
        if !problem.headers().contains_key(name) && name != http::header::CONTENT_LENGTH {
            problem.headers_mut().insert(name, value.clone());
        }
    }
    problem
}
