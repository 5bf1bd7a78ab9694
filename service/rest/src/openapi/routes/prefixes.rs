//! The config routes for many keys at once, and for schemas.

use holdfast_api::ErrorCode;
use holdfast_api::config::{
    BatchRequest, BatchResult, ConfigSchema, PrefixDiff, PrefixHistory, RollbackRequest, SchemaList,
    SchemaReport,
};
use holdfast_api::query::{PrefixDiffQuery, PrefixHistoryQuery, PrefixWriteQuery};
use serde_json::json;

use super::{golden, sent};
use crate::openapi::parameters::RequestHeader;
use crate::openapi::route::Route;
use crate::schemas::SchemaQuery;

const UNREADABLE: [ErrorCode; 2] = [ErrorCode::FutureRevision, ErrorCode::RevisionCompacted];

/// Adds what all writes of many keys share.
fn atomic(route: Route) -> Route {
    route
        .needs("write keys")
        .request_headers(&[RequestHeader::Guard])
        .replays()
        .asks_the_leader()
        .errors(&UNREADABLE)
        .errors(&[ErrorCode::RevisionMismatch, ErrorCode::StaleToken, ErrorCode::TooLarge])
        .response::<BatchResult>(200, "The revision, and the numbers of keys.", &[golden!("batch_result")])
}

pub(super) fn routes() -> Vec<Route> {
    let batch = json!({
        "put": [{ "key": "app/color", "value": "blue", "content_type": "text/plain" }],
        "delete": ["app/old"],
    });
    vec![
        atomic(Route::post("/v1/namespaces/{namespace}/batch", "writeBatch", "Write and delete many config items"))
            .takes_any_key()
            .about(
                "All changes are applied atomically, in one revision, and a watch delivers them in one event. With \
                 `prune`, the keys in `put` become the only keys with the prefix.",
            )
            .takes_message()
            .takes::<BatchRequest>(batch)
            .adds_data(),
        atomic(Route::delete("/v1/namespaces/{namespace}/prefix", "deletePrefix", "Delete all config items with a prefix"))
            .about("The items are deleted atomically, in one revision. This includes ephemeral and managed items.")
            .queries::<PrefixWriteQuery>(&[]),
        atomic(Route::post(
            "/v1/namespaces/{namespace}/prefix/rollback",
            "rollBackPrefix",
            "Roll back all config items with a prefix",
        ))
        .about(
            "Restores the items that were changed or deleted after `to_revision`, and deletes those that were \
             created, in one new revision. Items that are ephemeral or managed, now or at that revision, are skipped.",
        )
        .queries::<PrefixWriteQuery>(&[])
        .takes::<RollbackRequest>(sent(&RollbackRequest { to_revision: 1 }))
        .adds_data(),
        Route::get("/v1/namespaces/{namespace}/prefix/diff", "diffPrefix", "Compare a prefix at two revisions")
            .needs("read keys")
            .queries::<PrefixDiffQuery>(&[])
            .consistency_errors()
            .errors(&UNREADABLE)
            .errors(&[ErrorCode::OutOfRange])
            .response::<PrefixDiff>(200, "A page of the keys that differ.", &[golden!("prefix_diff")]),
        Route::get("/v1/namespaces/{namespace}/prefix/history", "getPrefixHistory", "Get the history of a prefix")
            .needs("read keys")
            .queries::<PrefixHistoryQuery>(&[])
            .consistency_errors()
            .errors(&[ErrorCode::OutOfRange])
            .response::<PrefixHistory>(200, "The retained revisions, newest first.", &[golden!("prefix_history")]),
    ]
}

pub(super) fn schema_routes() -> Vec<Route> {
    const ONE: &str = "/v1/namespaces/{namespace}/schema";
    let example = json!({ "properties": { "port": { "type": "integer" } } });
    vec![
        Route::put(ONE, "putSchema", "Bind a JSON Schema to a prefix")
            .needs("own namespace")
            .about(
                "From the revision of the binding on, a write whose value does not fit fails with `invalid-field`, and \
                 the problem's `violation` has the path of the mistake. Every schema whose prefix matches a key \
                 applies. Existing values that do not fit are kept, and reported.",
            )
            .queries::<SchemaQuery>(&[])
            .takes_object(example)
            .adds_data()
            .replays()
            .asks_the_leader()
            .response::<SchemaReport>(201, "The schema was bound.", &[golden!("schema_report")])
            .response::<SchemaReport>(200, "The prefix already had a schema, which was replaced.", &[golden!("schema_report")]),
        Route::get(ONE, "getSchema", "Read the schema of a prefix")
            .needs("read keys")
            .queries::<SchemaQuery>(&[])
            .reads()
            .errors(&[ErrorCode::KeyNotFound])
            .response::<ConfigSchema>(200, "The schema that is bound to exactly this prefix.", &[golden!("config_schema")]),
        Route::delete(ONE, "deleteSchema", "Remove the schema of a prefix")
            .needs("own namespace")
            .queries::<SchemaQuery>(&[])
            .replays()
            .asks_the_leader()
            .errors(&[ErrorCode::KeyNotFound])
            .empty_response(204, "The schema was removed."),
        Route::get("/v1/namespaces/{namespace}/schemas", "listSchemas", "List schemas")
            .needs("namespace")
            .reads()
            .response::<SchemaList>(200, "The schemas, sorted by prefix.", &[golden!("schema_list")]),
    ]
}
