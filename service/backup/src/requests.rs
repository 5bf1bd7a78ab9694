//! Adapts the requests of a multipart upload, for which the S3 client has no options.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use reqwest::header::{HeaderValue, IF_NONE_MATCH};
use reqwest::{Method, StatusCode};

/// Sends the requests of an S3 client.
#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) client: HttpClient,
    /// The client for parts, which has a longer time limit.
    pub(crate) for_parts: HttpClient,
    /// Whether completing an upload must not replace an object.
    pub(crate) is_exclusive: Arc<AtomicBool>,
}

impl Requests {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_of_upload = query.split('&').any(|parameter| parameter.starts_with("uploadId="));
        if is_of_upload && request.method() == Method::PUT {
            return self.for_parts.execute(request).await;
        }
        if is_of_upload && request.method() == Method::POST && self.is_exclusive.load(Ordering::Relaxed) {
            let mut conditional = request.clone();
            conditional.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
            let response = self.client.execute(conditional).await?;
            // A store without conditional writes either ignores the header or responds with one of these.
            if ![StatusCode::BAD_REQUEST, StatusCode::NOT_IMPLEMENTED].contains(&response.status()) {
                return Ok(response);
            }
        }
        self.client.execute(request).await
    }
}

impl HttpService for Requests {
    fn call<'s, 'f>(&'s self, request: HttpRequest) -> BoxFuture<'f, Result<HttpResponse, HttpError>>
    where
        's: 'f,
    {
        Box::pin(self.send(request))
    }
}
