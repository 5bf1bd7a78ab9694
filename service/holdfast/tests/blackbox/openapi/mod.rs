//! Checks the OpenAPI document against the router, and provokes the documented responses that no other test receives.
//!
//! Each error code is provoked on every route that documents it: by the route's example request with one defect, or by
//! putting the cluster into the state that the code reports.

mod acquire;
mod compaction;
mod conditions;
mod full_disk;
mod inputs;
mod outages;
mod overload;
mod routes;

use std::net::SocketAddr;

use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest, document};
use tokio::task::JoinSet;

use crate::rest::wire::{RawRequest, exchange, raw_request};

/// Converts a sample into a raw request.
fn request(sample: &SampleRequest<'_>) -> RawRequest {
    let mut request = raw_request(&sample.operation.method, sample.target());
    for (name, value) in &sample.headers {
        request = request.header(name, value);
    }
    match &sample.body {
        Some((media_type, body)) => request.header("Content-Type", media_type).body(body.clone()),
        None => request,
    }
}

/// Makes a write of many keys conditional on a revision. Returns false if the route has no such condition.
fn set_unchanged_since(sample: &mut SampleRequest<'_>, revision: u64) -> bool {
    if sample.takes("query", "unchanged_since") {
        sample.query.push(format!("unchanged_since={revision}"));
    } else if sample.operation.path.ends_with("/batch") {
        let body = serde_json::json!({ "prefix": "app/", "unchanged_since": revision });
        sample.body = Some(("application/json".to_owned(), body.to_string().into_bytes()));
    } else {
        return false;
    }
    true
}

/// The routes that a node in mode `open` has.
fn open_routes() -> impl Iterator<Item = &'static ApiOperation> {
    document().operations.iter().filter(|route| !route.is_secure_only())
}

/// The routes that can fail with the error `code` in mode `open`. Panics if there is none, because the calling test would be
/// vacuous.
pub(crate) fn routes_with_error(code: &str) -> Vec<&'static ApiOperation> {
    let can_fail = |route: &&ApiOperation| match code {
        "unauthenticated" => route.needs_admin_token(),
        // These do not depend on whether the node has the route.
        "overloaded" | "shutting-down" | "route-not-found" => route.refuses(code),
        _ => route.refuses(code) && !route.is_secure_only(),
    };
    let operations: Vec<_> = document().operations.iter().filter(can_fail).collect();
    assert!(!operations.is_empty(), "no route is refused with {code}");
    operations
}

/// Sends the example requests of these routes concurrently, and checks that each fails with `status` and `code`.
pub(crate) async fn all_rejected(
    address: SocketAddr,
    operations: Vec<&'static ApiOperation>,
    status: u16,
    code: &'static str,
) {
    let mut asked = JoinSet::new();
    for operation in operations {
        asked.spawn(async move {
            let mut sample = SampleRequest::of(operation);
            if code == "outcome-unknown" && operation.path.ends_with("/erase") {
                // The first request of an erasure reads before it writes, and so would fail definitely.
                sample.body =
                    Some(("application/json".to_owned(), br#"{"prefix":"a","from":"key:a"}"#.to_vec()));
            }
            let response = exchange(address, &request(&sample).bytes()).await;
            let response = response.unwrap_or_else(|error| panic!("{}: {error}", operation.name()));
            assert_eq!(response.value()["code"], code, "{}: {}", operation.name(), response.shown());
            assert_eq!(response.status, status, "{}: {}", operation.name(), response.shown());
        });
    }
    while let Some(ended) = asked.join_next().await {
        ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    }
}
