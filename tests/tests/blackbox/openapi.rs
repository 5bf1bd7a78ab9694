//! The description of the API, held against the router, and everything in it that other tests do not happen to meet.
//!
//! What a route can be refused with is read from the description itself, and provoked on every route that has it: by a
//! request made of its own examples and spoilt in one place, or by a cluster that is in the state that the code tells of.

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

/// The request of a sample.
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

/// The routes that can be refused with a code. There are some, else the test that asks proves nothing.
pub(crate) fn routes_with_error(code: &str) -> Vec<&'static ApiOperation> {
    let operations: Vec<_> = document().operations.iter().filter(|route| route.refuses(code)).collect();
    assert!(!operations.is_empty(), "no route is refused with {code}");
    operations
}

/// Sends what the description shows for each of these routes, all at once, and fails unless each is refused with the code.
pub(crate) async fn all_rejected(
    address: SocketAddr,
    operations: Vec<&'static ApiOperation>,
    status: u16,
    code: &'static str,
) {
    let mut asked = JoinSet::new();
    for operation in operations {
        asked.spawn(async move {
            let response = exchange(address, &request(&SampleRequest::of(operation)).bytes()).await;
            let response = response.unwrap_or_else(|error| panic!("{}: {error}", operation.name()));
            assert_eq!(response.value()["code"], code, "{}: {}", operation.name(), response.shown());
            assert_eq!(response.status, status, "{}: {}", operation.name(), response.shown());
        });
    }
    while let Some(ended) = asked.join_next().await {
        ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    }
}
