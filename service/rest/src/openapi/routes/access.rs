//! The routes of `/v1/access`.

use holdfast_api::ErrorCode;
use holdfast_api::access::{
    AccessReport, Binding, CheckRequest, CheckView, Issuer, Quota, RecordWrite, Revocation, Role, SelfView,
    Token,
};
use holdfast_api::path;
use holdfast_api::query::RecordsQuery;
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::openapi::route::Route;

/// Describes the four operations of one kind of record.
macro_rules! records {
    ($type:ident, $noun:literal, $about:literal, $example:expr) => {{
        const ONE: &str = concat!("/v1/access/", $noun, "s/{name}");
        record_routes::<$type>(
            [
                Route::get(
                    concat!("/v1/access/", $noun, "s"),
                    concat!("list", stringify!($type), "s"),
                    concat!("List ", $noun, "s"),
                ),
                Route::get(ONE, concat!("get", stringify!($type)), concat!("Get one ", $noun)),
                Route::put(ONE, concat!("put", stringify!($type)), concat!("Create or replace one ", $noun))
                    .about($about),
                Route::delete(ONE, concat!("delete", stringify!($type)), concat!("Delete one ", $noun)),
            ],
            $example,
        )
    }};
}

fn record_routes<T: ToSchema>([list, get, put, delete]: [Route; 4], example: Value) -> [Route; 4] {
    let change = |route: Route| {
        route.asks_the_leader().replays().response::<RecordWrite>(
            200,
            "The change is committed.",
            &[("write", r#"{"revision": 812}"#)],
        )
    };
    let routes = [
        list.queries::<RecordsQuery>(&[]).records_response::<T>(&example),
        get.errors(&[ErrorCode::KeyNotFound]).response::<T>(
            200,
            "The record.",
            &[("record", &example.to_string())],
        ),
        change(put.takes::<T>(example)),
        change(delete.errors(&[ErrorCode::KeyNotFound])),
    ];
    routes.map(|route| route.needs("admin"))
}

const SELF: &str = r#"{
    "subject": "sa:billing/worker", "groups": [], "pod": "worker-0", "expires_at": 1798761600, "mode": "enforced",
    "grants": [{"binding": "reports", "role": "reports", "namespace": "billing",
                "rules": [{"verb": "acquire", "resource": "locks", "name": "reports/*"}]}],
    "quotas": [{"name": "billing", "resource": "keys", "used": 12, "limit": 100000}]
}"#;
const REPORT: &str = r#"{
    "denials": [{"subject": "anonymous", "address": "10.0.0.7", "reason": "no credential", "count": 40, "last_at": 1798761600}],
    "unmanaged": [{"kind": "bindings", "name": "reports"}],
    "unreachable": []
}"#;

pub(super) fn routes() -> Vec<Route> {
    let mut routes = vec![
        Route::get(path::ACCESS_SELF, "getSelf", "Get the caller's identity, rights and quotas")
            .needs("authenticated")
            .response::<SelfView>(200, "The caller.", &[("self", SELF)]),
        Route::post(path::ACCESS_CHECK, "checkAccess", "Check whether a subject has a right")
            .about("Checks the caller, or with the role `admin` any `subject`. The groups of another subject are not known.")
            .needs("authenticated")
            .takes::<CheckRequest>(
                json!({ "verb": "acquire", "resource": "locks", "namespace": "default", "name": "nightly" }),
            )
            .response::<CheckView>(
                200,
                "The decision.",
                &[("allowed", r#"{"allowed": true, "subject": "token:ci", "binding": "ci"}"#)],
            ),
        Route::get(path::ACCESS_REPORT, "getAccessReport", "List the requests that the policy denies")
            .about("Read it in mode `permissive` to see who would lose access in mode `enforced`.")
            .needs("admin")
            .response::<AccessReport>(200, "The report.", &[("report", REPORT)]),
    ];
    routes.extend(records!(
        Role,
        "role",
        "The built-in roles cannot be replaced, and are not listed. The bindings of a deleted role grant nothing.",
        json!({ "rules": [{ "verb": "acquire", "resource": "locks", "name": "reports/*" }] })
    ));
    routes.extend(records!(
        Binding,
        "binding",
        "Rights add up: a subject has those of all its bindings.",
        json!({ "role": "viewer", "subjects": ["sa:shop/reports"], "namespace": "billing" })
    ));
    let out_of_range =
        |[list, get, put, delete]: [Route; 4]| [list, get, put.errors(&[ErrorCode::OutOfRange]), delete];
    routes.extend(out_of_range(records!(
        Token,
        "token",
        "Generate the token from at least 256 random bits, and send only its digest. `holdfast access token create` does both.",
        json!({ "sha256": "5f".repeat(32) })
    )));
    routes.extend(records!(
        Issuer,
        "issuer",
        "The leader fetches the issuer's keys by OIDC discovery.",
        json!({ "url": "https://login.example.org", "audience": "holdfast", "groups_claim": "groups" })
    ));
    routes.extend(out_of_range(records!(
        Revocation,
        "revocation",
        "The subject's credentials fail at once. It keeps its bindings, so a credential that is issued later works.",
        json!({ "revoked_at": 1_798_761_600 })
    )));
    routes.extend(records!(
        Quota,
        "quota",
        "Quotas apply in mode `enforced`, to every subject without the role `admin`.",
        json!({ "namespace": "billing", "keys": 500_000 })
    ));
    // A node in mode `open` has none of them, and any other needs the leader for the current policy.
    let errors = [ErrorCode::RouteNotFound, ErrorCode::NoLeader, ErrorCode::NotBootstrapped];
    routes.into_iter().map(|route| route.errors(&errors)).collect()
}
