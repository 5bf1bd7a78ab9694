//! Serves `/openapi.json`, and Swagger UI at `/docs/`. The UI is embedded in the binary, so it needs no
//! internet access.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_api::ErrorCode;
use utoipa_swagger_ui::Config;

use crate::error::ApiError;

/// The page loads nothing from other origins. Its scripts set some styles inline.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:";

/// The script that configures Swagger UI. It replaces the bundled one, which cannot add a header to requests.
const INITIALIZER: &str = include_str!("swagger-initializer.js");

/// `GET /openapi.json`.
pub(crate) async fn show() -> Response {
    // Generating it takes a tenth of a second, for which a worker would send no heartbeat.
    static TEXT: tokio::sync::OnceCell<&str> = tokio::sync::OnceCell::const_new();
    let generate = async || tokio::task::spawn_blocking(super::text).await.unwrap_or_else(|_| super::text());
    ([(header::CONTENT_TYPE, "application/json")], *TEXT.get_or_init(generate).await).into_response()
}

/// `GET /docs`: the page's relative links need the trailing slash. The target is relative, because a proxy
/// may add a sub-path.
pub(crate) async fn to_page() -> Redirect {
    Redirect::permanent("docs/")
}

/// `GET /docs/`.
pub(crate) async fn index() -> Result<Response, ApiError> {
    asset("index.html")
}

/// `GET /docs/{file}`.
pub(crate) async fn file(Path(name): Path<String>) -> Result<Response, ApiError> {
    if name == "swagger-initializer.js" {
        return Ok(([(header::CONTENT_TYPE, "text/javascript; charset=utf-8")], INITIALIZER).into_response());
    }
    asset(&name)
}

fn asset(name: &str) -> Result<Response, ApiError> {
    let found = utoipa_swagger_ui::serve(name, Arc::new(Config::default())).ok().flatten();
    let absent =
        || ApiError::new(ErrorCode::RouteNotFound, format!("the API documentation has no file {name:?}"));
    let found = found.ok_or_else(absent)?;
    let charset = if found.content_type.starts_with("text/") { "; charset=utf-8" } else { "" };
    let media_type =
        HeaderValue::from_str(&format!("{}{charset}", found.content_type)).expect("a media type is ASCII");
    let mut response = found.bytes.into_owned().into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, media_type);
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    if found.gzpipped {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}
