//! The config routes.

use holdfast_api::ErrorCode;
use holdfast_api::config::{
    CompareOp, ConfigDiff, ConfigHistory, ConfigList, ConfigWrite, RevisionTarget, RollbackRequest,
    TxnAnswer, TxnCompare, TxnKey, TxnOp, TxnPut, TxnRequest,
};
use holdfast_api::query::{DiffQuery, HistoryQuery, ListQuery, PutQuery, ReadQuery, WatchQuery};
use holdfast_api::watch::{Change, StateEvent};
use holdfast_core::limits;
use serde_json::json;

use super::{golden, sent, stream};
use crate::openapi::parameters::RequestHeader;
use crate::openapi::route::Route;
use crate::watch::KeyWatchQuery;

const ONE: &str = "/v1/namespaces/{namespace}/config/{key}";

pub(super) fn routes() -> Vec<Route> {
    let mut routes = item_routes();
    routes.extend(history_routes());
    let watch = Route::get("/v1/namespaces/{namespace}/watch", "watchConfig", "Watch config items")
        .needs("read keys")
        .takes_any_key()
        .about(
            "Delivers every change exactly once and in order, with one event per revision. `prefix` can be \
             repeated, and `key` selects one key instead. With `initial=state`, the stream starts with the current items.",
        )
        .queries::<WatchQuery>(&[])
        .queries::<KeyWatchQuery>(&["from_revision", "initial", "consistency"]);
    routes.push(stream::<StateEvent, Change>(
        watch,
        "id: 1f03a9-812\nevent: change\ndata: {\"revision\":812,\"changes\":[{\"op\":\"delete\",\"key\":\"app/old\",\
         \"mod_revision\":812}]}\n\n",
    ));
    routes
}

fn item_routes() -> Vec<Route> {
    let conditions = [RequestHeader::IfMatch, RequestHeader::IfNoneMatch, RequestHeader::Guard];
    let unmet = [ErrorCode::RevisionMismatch, ErrorCode::StaleToken];
    vec![
        Route::put(ONE, "putConfig", "Write a config item")
            .needs("write keys")
            .takes_any_key()
            .about(
                "The request body is stored as the value, together with its `Content-Type`. Use `If-Match` \
                 or `If-None-Match` for a compare-and-swap, and `Holdfast-Guard` to write only while a lock \
                 is held. With `session`, the item is deleted when that session ends.",
            )
            .queries::<PutQuery>(&[])
            .takes_message()
            .request_headers(&conditions)
            .request_headers(&[RequestHeader::ManagedBy])
            .takes_bytes("The value.", limits::VALUE_BYTES_MAX, &json!({ "color": "blue" }))
            .adds_data()
            .replays()
            .errors(&unmet)
            .errors(&[ErrorCode::SessionNotFound, ErrorCode::SessionExpired])
            .empty_response(201, "The item was created.")
            .empty_response(200, "The item was updated.")
            .with_headers(201, &["ETag"])
            .with_headers(200, &["ETag"]),
        Route::get(ONE, "getConfig", "Read a config item")
            .needs("read keys")
            .takes_any_key()
            .about(
                "The response body is the raw value, with its media type. Use `at_revision` to read an \
                 earlier version.",
            )
            .queries::<ReadQuery>(&[])
            .consistency_errors()
            .request_headers(&[RequestHeader::IfMatch, RequestHeader::IfChanged])
            .errors(&[ErrorCode::RevisionMismatch])
            .errors(&[ErrorCode::KeyNotFound, ErrorCode::FutureRevision, ErrorCode::RevisionCompacted])
            .bytes_response(200, "The value.", "*/*")
            .empty_response(304, "Not modified: the item matches `If-None-Match`.")
            .with_headers(200, &["ETag"])
            .with_headers(304, &["ETag"]),
        Route::delete(ONE, "deleteConfig", "Delete a config item")
            .needs("write keys")
            .takes_any_key()
            .request_headers(&conditions)
            .takes_message()
            .replays()
            .errors(&unmet)
            .empty_response(204, "The item was deleted, or did not exist."),
        Route::get("/v1/namespaces/{namespace}/config", "listConfig", "List config items")
            .needs("read keys")
            .about(
                "All pages of a list are read at the same revision. Set `values=true` to include the values.",
            )
            .queries::<ListQuery>(&[])
            .consistency_errors()
            .errors(&[ErrorCode::OutOfRange, ErrorCode::FutureRevision, ErrorCode::RevisionCompacted])
            .response::<ConfigList>(200, "A page of items, sorted by key.", &[golden!("config_list")]),
        Route::post("/v1/namespaces/{namespace}/txn", "transact", "Run a transaction")
            .needs("write keys")
            .takes_any_key()
            .about(
                "Runs `success` if all conditions in `compare` are true, and `failure` otherwise. The \
                 chosen operations are applied atomically, in one revision. Add a condition on a lock's \
                 fencing token to write only while that lock is held.",
            )
            .request_headers(&[RequestHeader::Guard])
            .takes_message()
            .takes::<TxnRequest>(sent(&txn()))
            .adds_data()
            .replays()
            .errors(&[
                ErrorCode::StaleToken,
                ErrorCode::OutOfRange,
                ErrorCode::SessionNotFound,
                ErrorCode::SessionExpired,
            ])
            .response::<TxnAnswer>(
                200,
                "The results. `succeeded` indicates which list of operations ran.",
                &[golden!("txn_answer")],
            ),
    ]
}

fn txn() -> TxnRequest {
    let put = |key: &str, value: &str| {
        TxnOp::Put(TxnPut {
            key: key.to_owned(),
            value: value.into(),
            content_type: Some("text/plain".to_owned()),
            session: None,
            managed_by: None,
        })
    };
    let unchanged = TxnCompare::Revision {
        key: "app/settings".to_owned(),
        target: RevisionTarget::ModRevision,
        op: CompareOp::Equal,
        value: 812,
    };
    TxnRequest {
        compare: vec![unchanged],
        success: vec![put("app/settings", "blue"), put("app/changed-by", "worker-7")],
        failure: vec![TxnOp::Get(TxnKey { key: "app/settings".to_owned() })],
    }
}

fn history_routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/namespaces/{namespace}/history/{key}",
            "getConfigHistory",
            "Get the history of a config item",
        )
        .needs("read keys")
        .takes_any_key()
        .queries::<HistoryQuery>(&[])
        .consistency_errors()
        .errors(&[ErrorCode::KeyNotFound, ErrorCode::OutOfRange])
        .response::<ConfigHistory>(
            200,
            "The retained versions, newest first.",
            &[golden!("config_history"), golden!("config_history_annotated")],
        ),
        Route::get(
            "/v1/namespaces/{namespace}/diff/{key}",
            "diffConfig",
            "Compare two revisions of a config item",
        )
        .needs("read keys")
        .takes_any_key()
        .queries::<DiffQuery>(&[])
        .consistency_errors()
        .errors(&[ErrorCode::KeyNotFound, ErrorCode::FutureRevision, ErrorCode::RevisionCompacted])
        .response::<ConfigDiff>(
            200,
            "The diff.",
            &[golden!("config_diff"), golden!("config_diff_absent")],
        ),
        Route::post(
            "/v1/namespaces/{namespace}/rollback/{key}",
            "rollBackConfig",
            "Roll back a config item to an earlier revision",
        )
        .needs("write keys")
        .takes_any_key()
        .about("A rollback writes a new version, so it can itself be rolled back.")
        .request_headers(&[
            RequestHeader::IfMatch,
            RequestHeader::IfNoneMatch,
            RequestHeader::Guard,
            RequestHeader::ManagedBy,
        ])
        .takes_message()
        .takes::<RollbackRequest>(sent(&RollbackRequest { to_revision: 1 }))
        .adds_data()
        .replays()
        .errors(&[
            ErrorCode::KeyNotFound,
            ErrorCode::RevisionMismatch,
            ErrorCode::StaleToken,
            ErrorCode::FutureRevision,
            ErrorCode::RevisionCompacted,
        ])
        .response::<ConfigWrite>(200, "The version that was written.", &[golden!("config_write")])
        .with_headers(200, &["ETag"]),
    ]
}
