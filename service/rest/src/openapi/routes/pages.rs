//! The documentation routes.

use holdfast_api::ErrorCode;
use serde_json::json;

use crate::openapi::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::get("/errors/{code}", "getErrorPage", "Get the causes and remedies of an error code")
            .about("Returns Markdown, or HTML if the `Accept` header prefers it.")
            .errors(&[ErrorCode::RouteNotFound])
            .text_response(
                200,
                "The requested page.",
                "text/*",
                "# lock-held\n\n409 · Lock is held · applied: no\n",
            ),
        Route::get("/errors/", "listErrorPages", "List all error codes").text_response(
            200,
            "The list of error codes.",
            "text/*",
            "# Error codes\n",
        ),
        Route::get("/errors", "toErrorPages", "Redirect to the list of error codes")
            .empty_response(308, "Redirect to `/errors/`.")
            .with_headers(308, &["Location"]),
        Route::get("/openapi.json", "getDescription", "Get this OpenAPI document").json_response(
            200,
            "The OpenAPI 3.1 document.",
            json!({ "openapi": "3.1.0" }),
        ),
        Route::get("/docs", "toDescriptionPage", "Redirect to the interactive API documentation")
            .empty_response(308, "Redirect to `/docs/`.")
            .with_headers(308, &["Location"]),
        Route::get("/docs/", "getDescriptionPage", "Get the interactive API documentation")
            .about("A Swagger UI page. The node serves all of its assets, so it needs no internet access.")
            .text_response(200, "The requested page.", "text/html", "<!DOCTYPE html>"),
        Route::get(
            "/docs/{file}",
            "getDescriptionPageFile",
            "Get an asset of the interactive API documentation",
        )
        .errors(&[ErrorCode::RouteNotFound])
        .bytes_response(200, "The file, usually compressed.", "*/*"),
    ]
}
