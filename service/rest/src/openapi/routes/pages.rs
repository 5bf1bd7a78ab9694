//! The documentation routes.

use holdfast_api::ErrorCode;
use serde_json::json;

use crate::openapi::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::get("/errors/{code}", "getErrorPage", "Get the causes and remedies of an error code")
            .about("Returns Markdown, or HTML if the `Accept` header prefers it.")
            .refuses(&[ErrorCode::RouteNotFound])
            .gives_text(
                200,
                "The requested page.",
                "text/*",
                "# lock-held\n\n409 · Lock is held · applied: no\n",
            ),
        Route::get("/errors/", "listErrorPages", "List all error codes").gives_text(
            200,
            "The list of error codes.",
            "text/*",
            "# Error codes\n",
        ),
        Route::get("/errors", "toErrorPages", "Redirect to the list of error codes")
            .gives_nothing(308, "Redirect to `/errors/`.")
            .with_headers(308, &["Location"]),
        Route::get("/openapi.json", "getDescription", "Get this OpenAPI document").gives_json(
            200,
            "The OpenAPI 3.1 document.",
            json!({ "openapi": "3.1.0" }),
        ),
        Route::get("/docs", "toDescriptionPage", "Redirect to the interactive API documentation")
            .gives_nothing(308, "Redirect to `/docs/`.")
            .with_headers(308, &["Location"]),
        Route::get("/docs/", "getDescriptionPage", "Get the interactive API documentation")
            .about("A Swagger UI page. The node serves all of its assets, so it needs no internet access.")
            .gives_text(200, "The requested page.", "text/html", "<!DOCTYPE html>"),
        Route::get(
            "/docs/{file}",
            "getDescriptionPageFile",
            "Get an asset of the interactive API documentation",
        )
        .refuses(&[ErrorCode::RouteNotFound])
        .gives_bytes(200, "The file, usually compressed.", "*/*"),
    ]
}
