//! The priorities of routes, and the counting of bodies and responses.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use holdfast_api::ErrorCode;
use holdfast_node::service::{Admission, Priority};
use http::Method;
use http_body_util::BodyExt as _;

use super::body::{self, SLICE_BYTES};
use super::{TXN_BODY_BYTES_MAX, body_bytes, count_response, is_for_locks, priority};

#[test]
fn keepalives_and_releases_are_exempt_and_administration_has_its_own_priority() {
    let priority_of = |method: &str, route| priority(&method.parse().unwrap(), route);
    for (method, route) in [
        ("POST", "/v1/sessions/{session}/keepalive"),
        ("DELETE", "/v1/sessions/{session}"),
        ("DELETE", "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}"),
        ("DELETE", "/v1/namespaces/{namespace}/elections/{election}/candidates/{claim}"),
        ("DELETE", "/v1/namespaces/{namespace}/lock-sets/{claim}"),
    ] {
        assert_eq!(priority_of(method, route), Priority::Exempt, "{method} {route}");
    }
    for (method, route) in [
        ("POST", "/v1/namespaces/{namespace}/locks/{lock}/force-release"),
        ("POST", "/v1/sessions/{session}/force-end"),
        ("GET", "/v1/cluster"),
        ("POST", "/v1/cluster/transfer-leader"),
        ("DELETE", "/v1/access/bindings/{name}"),
    ] {
        assert_eq!(priority_of(method, route), Priority::Admin, "{method} {route}");
    }
    for (method, route) in [
        ("PUT", "/v1/sessions/{session}"),
        ("GET", "/v1/sessions/{session}"),
        ("PUT", "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}"),
        ("DELETE", "/v1/namespaces/{namespace}/config/{*key}"),
        ("DELETE", "/v1/namespaces/{namespace}"),
        ("POST", "/v1/namespaces/{namespace}/txn"),
        ("POST", "/v1/access/check"),
        ("GET", "unmatched"),
    ] {
        assert_eq!(priority_of(method, route), Priority::Normal, "{method} {route}");
    }
}

#[test]
fn the_reserve_for_locks_is_for_the_routes_of_one_lock_election_lock_set_or_session() {
    for (route, _) in crate::router::routes() {
        let names_one = ["{lock}", "{election}", "{claim}", "{session}", "/keepalives"]
            .iter()
            .any(|name| route.contains(name));
        assert_eq!(is_for_locks(&route), names_one, "{route}");
    }
}

fn chunked(sizes: &[usize]) -> Body {
    let chunks: Vec<_> = sizes.iter().map(|size| Ok::<_, axum::Error>(Bytes::from(vec![0; *size]))).collect();
    Body::from_stream(futures_util::stream::iter(chunks))
}

#[test]
fn a_body_is_charged_in_advance_if_its_length_is_known_and_it_will_be_read() {
    let bytes = |route, body| body_bytes(&Request::new(body), priority(&Method::POST, route));
    let txn = "/v1/namespaces/{namespace}/txn";
    let keepalive = "/v1/sessions/{session}/keepalive";
    assert_eq!(bytes(txn, vec![0; 70_000].into()), Some(70_000));
    assert_eq!(bytes(txn, vec![0; TXN_BODY_BYTES_MAX + 1].into()), Some(0), "too large, and never buffered");
    let batch = Request::post("/v1/namespaces/a/batch").body(vec![0; TXN_BODY_BYTES_MAX + 1].into()).unwrap();
    assert_eq!(body_bytes(&batch, Priority::Normal), Some(TXN_BODY_BYTES_MAX + 1));
    assert_eq!(bytes(txn, chunked(&[1])), None);
    assert_eq!(bytes(txn, Body::empty()), Some(0));
    assert_eq!(bytes(keepalive, chunked(&[])), Some(0));
    assert_eq!(bytes(keepalive, vec![0; 70_000].into()), Some(0));
}

#[tokio::test]
async fn a_chunked_body_is_charged_by_its_real_size() {
    let admission = Arc::new(Admission::default());
    let permit = Arc::new(admission.admit(Priority::Normal, 0).await.unwrap());
    body::metered(chunked(&[5_000, 5_000, 1]), Arc::clone(&permit)).collect().await.unwrap();
    assert_eq!(admission.body_bytes(), 10_001);
    let _all: Vec<_> = std::iter::from_fn(|| permit.charge_response(1 << 20)).collect();
    assert!(body::metered(chunked(&[4 << 20]), Arc::clone(&permit)).collect().await.is_err());
    assert!(permit.is_body_rejected());
}

#[tokio::test]
async fn a_large_response_counts_until_it_is_read_and_arrives_whole() {
    let admission = Arc::new(Admission::default());
    let permit = admission.admit(Priority::Normal, 0).await.unwrap();
    let value: Vec<u8> = (0..=u8::MAX).cycle().take(3 * SLICE_BYTES + 5).collect();
    let response =
        count_response(&admission, &permit, Response::new(Body::from(value.clone())), true).await.unwrap();
    drop(permit);
    assert_eq!(admission.response_bytes(), value.len());
    let mut body = response.into_body();
    let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!((first.len(), admission.response_bytes()), (SLICE_BYTES, value.len()));
    let rest = body.collect().await.unwrap().to_bytes();
    assert_eq!([first, rest].concat(), value);
    assert_eq!(admission.response_bytes(), 0);
}

#[tokio::test]
async fn without_capacity_for_responses_reads_are_rejected_and_writes_respond() {
    let admission = Arc::new(Admission::default());
    let permit = admission.admit(Priority::Normal, 0).await.unwrap();
    let _all: Vec<_> = std::iter::from_fn(|| permit.charge_response(1 << 20)).collect();
    let send =
        |only_reads| count_response(&admission, &permit, Response::new(vec![1; 1 << 20].into()), only_reads);
    assert_eq!(send(true).await.unwrap_err().code(), ErrorCode::Overloaded);
    assert!(send(false).await.is_ok());
}

#[tokio::test]
async fn the_result_of_a_scan_waits_for_capacity_and_that_of_a_write_keeps_its_reservation() {
    let admission = Arc::new(Admission::default());
    let admit = async || admission.admit(Priority::Normal, 0).await.unwrap();
    let list = admit().await;
    let write = admit().await;
    write.reserve_response(1 << 20).await.unwrap();
    let mut others: Vec<_> = std::iter::from_fn(|| list.charge_response(1 << 20)).collect();
    let large = |bytes| Response::new(vec![1; bytes].into());
    let _unread = count_response(&admission, &write, large(2 << 20), false).await.unwrap();
    drop(write);
    list.scan(|| ()).await.unwrap();
    let mut listed = Box::pin(count_response(&admission, &list, large(1 << 20), true));
    assert!(futures_util::poll!(listed.as_mut()).is_pending());
    drop(others.pop());
    listed.await.unwrap();
}
