//! `/openapi.json`, and `/docs/`, the page on which the description is read and tried. The page is a part of the binary, so
//! it works without any network but the cluster's.

use std::sync::{Arc, LazyLock};

use axum::extract::Path;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_api::ErrorCode;
use utoipa_swagger_ui::Config;

use crate::http::error::ApiError;

/// Nothing that the page shows or runs comes from elsewhere. Its styles are partly set by its scripts.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:";

/// How the page shows the description.
static CONFIG: LazyLock<Arc<Config<'static>>> = LazyLock::new(|| {
    let config = Config::from("/openapi.json")
        .use_base_layout()
        .try_it_out_enabled(true)
        .default_models_expand_depth(0)
        // Else the page asks a server on the Internet whether the description is one.
        .validator_url("none");
    Arc::new(config)
});

/// `GET /openapi.json`.
pub(in crate::http) async fn show() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], super::text()).into_response()
}

/// `GET /docs`: what the page loads is found from the slash on.
pub(in crate::http) async fn to_page() -> Redirect {
    Redirect::permanent("/docs/")
}

/// `GET /docs/`.
pub(in crate::http) async fn index() -> Result<Response, ApiError> {
    answer("index.html")
}

/// `GET /docs/{file}`.
pub(in crate::http) async fn file(Path(name): Path<String>) -> Result<Response, ApiError> {
    answer(&name)
}

fn answer(name: &str) -> Result<Response, ApiError> {
    let found = utoipa_swagger_ui::serve(name, Arc::clone(&CONFIG)).ok().flatten();
    let absent =
        || ApiError::new(ErrorCode::RouteNotFound, format!("the API documentation has no file {name:?}"));
    let found = found.ok_or_else(absent)?;
    let media_type = HeaderValue::from_str(&found.content_type).expect("a media type is ASCII");
    let mut response = found.bytes.into_owned().into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, media_type);
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    if found.gzpipped {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    headers.insert(HeaderName::from_static("x-content-type-options"), HeaderValue::from_static("nosniff"));
    Ok(response)
}
