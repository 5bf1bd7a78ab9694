//! The stylesheet, the script and the icon, which are part of the binary.

use std::sync::LazyLock;

use axum::extract::{Path, RawQuery};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};

use crate::format::digest;

const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// The query of every asset's URL, which changes with their contents.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| digest(&ASSETS.map(|(_, _, text)| text)));

pub(crate) async fn show(Path(name): Path<String>, RawQuery(version): RawQuery) -> Response {
    let Some((_, media_type, text)) = ASSETS.into_iter().find(|(known, ..)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // During an upgrade, the page may be from a node with other assets.
    let caching =
        if version.as_ref() == Some(&*VERSION) { "max-age=31536000, immutable" } else { "no-store" };
    ([(CONTENT_TYPE, media_type), (CACHE_CONTROL, caching)], text).into_response()
}
