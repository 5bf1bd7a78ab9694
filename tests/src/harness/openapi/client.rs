//! Sends `reqwest` requests and validates their responses against the OpenAPI document.

use bytes::Bytes;
use reqwest::header::HeaderMap;
use reqwest::{RequestBuilder, Response, StatusCode};

use crate::harness::openapi::validation::{Exchange, validate_response};

/// A response with its complete body.
#[derive(Clone, Debug)]
pub struct BufferedResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// Sends a request, reads the complete response and validates it.
pub async fn send(request: RequestBuilder) -> reqwest::Result<BufferedResponse> {
    let (sent, response) = send_only(request).await?;
    let status = response.status();
    let headers = response.headers().clone();
    let body = response.bytes().await?;
    sent.validate_response(status, &headers, Some(&body));
    Ok(BufferedResponse { status, headers, body })
}

/// The method and target of a request that was sent.
pub(crate) struct RequestLine {
    method: String,
    pub(crate) target: String,
}

/// Sends a request. The caller reads and validates the response.
pub(crate) async fn send_only(request: RequestBuilder) -> reqwest::Result<(RequestLine, Response)> {
    let (client, request) = request.build_split();
    let request = request?;
    let url = request.url();
    let query = url.query().map_or_else(String::new, |query| format!("?{query}"));
    let sent = RequestLine { method: request.method().to_string(), target: format!("{}{query}", url.path()) };
    Ok((sent, client.execute(request).await?))
}

impl RequestLine {
    /// Validates the response to this request.
    #[track_caller]
    pub(crate) fn validate_response(&self, status: StatusCode, headers: &HeaderMap, body: Option<&[u8]>) {
        let text =
            |value: &reqwest::header::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let headers: Vec<(String, String)> =
            headers.iter().map(|(name, value)| (name.as_str().to_owned(), text(value))).collect();
        let Self { method, target } = self;
        validate_response(&Exchange { method, target, status: status.as_u16(), headers: &headers, body });
    }
}

impl BufferedResponse {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}
