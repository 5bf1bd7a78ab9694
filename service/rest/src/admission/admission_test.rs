//! What finds room and what is refused, and that every place is given back.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use tokio::time::Instant;

use super::{
    ANSWERS_BYTES_MAX, Admission, BODIES_BYTES_MAX, Demand, LINE_PATIENCE, Pass, SLICE_BYTES,
    SMALL_BYTES_MAX, Scarce, URGENT_MAX, Urgency, WAITING_MAX, WORK_MAX, body,
};
use crate::txn;

const WORK: Demand = Demand { urgency: Urgency::Work, body_bytes: Some(0), lists: false };
const URGENT: Demand = Demand { urgency: Urgency::Urgent, ..WORK };
const EXEMPT: Demand = Demand { urgency: Urgency::Exempt, ..WORK };

async fn enter_many(admission: &Arc<Admission>, demand: Demand, number: usize) -> Vec<Pass> {
    let mut passes = Vec::new();
    for _ in 0..number {
        passes.push(admission.enter(demand, false).await.unwrap());
    }
    passes
}

#[test]
fn keepalives_and_releases_are_exempt_and_administration_is_urgent() {
    let urgency = |method: &str, route| Urgency::of(&method.parse().unwrap(), route);
    for (method, route) in [
        ("POST", "/v1/sessions/{session}/keepalive"),
        ("DELETE", "/v1/sessions/{session}"),
        ("DELETE", "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}"),
        ("DELETE", "/v1/namespaces/{namespace}/elections/{election}/candidates/{claim}"),
        ("DELETE", "/v1/namespaces/{namespace}/lock-sets/{claim}"),
    ] {
        assert_eq!(urgency(method, route), Urgency::Exempt, "{method} {route}");
    }
    for (method, route) in [
        ("POST", "/v1/namespaces/{namespace}/locks/{lock}/force-release"),
        ("GET", "/v1/cluster"),
        ("POST", "/v1/cluster/transfer-leader"),
    ] {
        assert_eq!(urgency(method, route), Urgency::Urgent, "{method} {route}");
    }
    for (method, route) in [
        ("PUT", "/v1/sessions/{session}"),
        ("GET", "/v1/sessions/{session}"),
        ("PUT", "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}"),
        ("DELETE", "/v1/namespaces/{namespace}/config/{*key}"),
        ("DELETE", "/v1/namespaces/{namespace}"),
        ("POST", "/v1/namespaces/{namespace}/txn"),
        ("GET", "unmatched"),
    ] {
        assert_eq!(urgency(method, route), Urgency::Work, "{method} {route}");
    }
}

fn chunked(sizes: &[usize]) -> Body {
    let chunks: Vec<_> = sizes.iter().map(|size| Ok::<_, axum::Error>(Bytes::from(vec![0; *size]))).collect();
    Body::from_stream(futures_util::stream::iter(chunks))
}

#[test]
fn a_body_is_charged_in_advance_if_its_length_is_known_and_it_will_be_read() {
    let bytes = |route, body| {
        Demand::of(&Request::builder().method(Method::POST).body(body).unwrap(), route).body_bytes
    };
    let (txn, keepalive) = ("/v1/namespaces/{namespace}/txn", "/v1/sessions/{session}/keepalive");
    assert_eq!(bytes(txn, vec![0; 70_000].into()), Some(70_000));
    assert_eq!(bytes(txn, vec![0; txn::BODY_BYTES_MAX + 1].into()), Some(0), "too large, and never buffered");
    assert_eq!(bytes(txn, chunked(&[1])), None);
    assert_eq!(bytes(txn, Body::empty()), Some(0));
    assert_eq!(bytes(keepalive, chunked(&[])), Some(0));
    assert_eq!(bytes(keepalive, vec![0; 70_000].into()), Some(0));
}

#[tokio::test]
async fn a_chunked_body_is_charged_by_its_real_size_until_the_request_waits() {
    let admission = Arc::new(Admission::default());
    let read = async |sizes: &[usize]| {
        let pass = Arc::new(admission.enter(Demand { body_bytes: None, ..WORK }, false).await.unwrap());
        let is_read = body::metered(chunked(sizes), Arc::clone(&pass)).collect().await.is_ok();
        assert_eq!(pass.held().is_body_refused, !is_read);
        is_read.then_some(pass)
    };
    let waiter = read(&[5_000, 5_000, 1]).await.unwrap();
    assert_eq!(admission.body_bytes(), 10_001);
    waiter.reserve_wait().unwrap();
    assert_eq!(admission.body_bytes(), 0);
    let all = Demand { body_bytes: Some(BODIES_BYTES_MAX), ..WORK };
    let _all = admission.enter(all, false).await.unwrap();
    assert!(read(&[SMALL_BYTES_MAX]).await.is_some());
    assert!(read(&[SMALL_BYTES_MAX, 1]).await.is_none());
}

#[tokio::test]
async fn keepalives_and_releases_are_admitted_when_every_budget_is_exhausted() {
    let admission = Arc::new(Admission::default());
    let Admission { work, urgent, waiting, lists, backups, bodies, answers, refused: _ } = &*admission;
    for budget in [work, urgent, waiting, lists, backups, bodies, answers] {
        budget.forget_permits(usize::MAX);
    }
    let mut passes = enter_many(&admission, EXEMPT, WAITING_MAX).await;
    passes.push(admission.enter(EXEMPT, true).await.unwrap());
    for pass in passes.iter().rev().take(2) {
        pass.outside(async {}).await.unwrap();
        let response = pass.send_off(Response::new(Body::from(vec![1; 1 << 20])), false);
        assert_eq!(response.status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn new_work_never_takes_the_places_of_administrators() {
    let admission = Arc::new(Admission::default());
    let mut passes = enter_many(&admission, WORK, WORK_MAX).await;
    let began = Instant::now();
    assert_eq!(admission.enter(WORK, false).await.unwrap_err(), Scarce::Places);
    assert!(LINE_PATIENCE <= began.elapsed(), "whoever asks again at once is held up");
    let urgent = enter_many(&admission, URGENT, URGENT_MAX).await;
    assert_eq!(admission.enter(URGENT, false).await.unwrap_err(), Scarce::Places);
    drop((urgent, passes.pop()));
    drop(admission.enter(WORK, false).await.unwrap());
}

#[tokio::test]
async fn a_place_that_becomes_free_goes_to_whoever_came_first() {
    let admission = Arc::new(Admission::default());
    let mut passes = enter_many(&admission, WORK, WORK_MAX).await;
    let mut first = Box::pin(admission.enter(WORK, false));
    assert!(futures_util::poll!(first.as_mut()).is_pending());
    drop(passes.pop());
    assert_eq!(admission.enter(WORK, false).await.unwrap_err(), Scarce::Places);
    drop(first.await.unwrap());
}

#[tokio::test]
async fn large_bodies_share_their_bytes_and_small_ones_need_none() {
    let admission = Arc::new(Admission::default());
    let large = Demand { body_bytes: Some(1 << 20), ..WORK };
    let passes = enter_many(&admission, large, BODIES_BYTES_MAX >> 20).await;
    assert_eq!(admission.body_bytes(), BODIES_BYTES_MAX);
    assert_eq!(admission.enter(large, false).await.unwrap_err(), Scarce::Bodies);
    let small = Demand { body_bytes: Some(1_000), ..WORK };
    drop(admission.enter(small, false).await.unwrap());
    drop(passes);
    assert_eq!(admission.body_bytes(), 0);
}

#[tokio::test]
async fn whoever_merely_waits_leaves_its_place_to_others_and_gets_one_again() {
    let admission = Arc::new(Admission::default());
    let mut passes = enter_many(&admission, WORK, WORK_MAX).await;
    let waiter = passes.pop().unwrap();
    let came_back = waiter.outside(async {
        assert_eq!(admission.waiting(), 1);
        let other = admission.enter(WORK, false).await.unwrap();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            drop(other);
        });
    });
    came_back.await.unwrap();
    assert_eq!(
        admission.enter(WORK, false).await.unwrap_err(),
        Scarce::Places,
        "the waiter has its place again"
    );
}

#[tokio::test]
async fn a_request_that_will_wait_is_refused_before_it_does_anything() {
    let admission = Arc::new(Admission::default());
    let mut waiting = Vec::new();
    for _ in 0..WAITING_MAX {
        let pass = admission.enter(WORK, false).await.unwrap();
        pass.reserve_wait().unwrap();
        pass.leave();
        waiting.push(pass);
    }
    let one_more = admission.enter(WORK, false).await.unwrap();
    let refused = one_more.reserve_wait().unwrap_err();
    assert_eq!((refused.0.status(), refused.0.retry_after_ms.is_some()), (429, true));
    assert_eq!(admission.refused(Scarce::Waits), 1);
    drop(waiting.pop());
    one_more.reserve_wait().unwrap();
}

#[tokio::test]
async fn a_spare_connection_is_for_what_keeps_or_frees_something() {
    let admission = Arc::new(Admission::default());
    assert_eq!(admission.enter(WORK, true).await.unwrap_err(), Scarce::Connections);
    drop(admission.enter(URGENT, true).await.unwrap());
}

#[tokio::test]
async fn a_large_answer_counts_until_it_is_taken_and_comes_whole() {
    let admission = Arc::new(Admission::default());
    let pass = admission.enter(WORK, false).await.unwrap();
    let value: Vec<u8> = (0..=u8::MAX).cycle().take(3 * SLICE_BYTES + 5).collect();
    let answer = pass.send_off(Response::new(Body::from(value.clone())), true);
    drop(pass);
    assert_eq!(admission.answer_bytes(), value.len());
    let mut body = answer.into_body();
    let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!((first.len(), admission.answer_bytes()), (SLICE_BYTES, value.len()));
    let rest = body.collect().await.unwrap().to_bytes();
    assert_eq!([first, rest].concat(), value);
    assert_eq!(admission.answer_bytes(), 0);
}

#[tokio::test]
async fn without_room_for_answers_reads_are_refused_and_writes_are_told() {
    let admission = Arc::new(Admission::default());
    let pass = admission.enter(WORK, false).await.unwrap();
    pass.reserve_answer(ANSWERS_BYTES_MAX as u64).await.unwrap();
    let other = admission.enter(WORK, false).await.unwrap();
    assert!(other.reserve_answer(1 << 20).await.is_err());
    let answer = || Response::new(Body::from(vec![1; 1 << 20]));
    assert_eq!(other.send_off(answer(), true).status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(other.send_off(answer(), false).status(), StatusCode::OK);
    let reserved = pass.send_off(answer(), true);
    assert_eq!(reserved.status(), StatusCode::OK);
}

#[tokio::test]
async fn lists_are_made_one_after_another_and_nobody_else_waits_for_them() {
    let admission = Arc::new(Admission::default());
    let lists = Demand { lists: true, ..WORK };
    let (first, second) =
        (admission.enter(lists, false).await.unwrap(), admission.enter(lists, false).await.unwrap());
    let turn = first.turn().await.unwrap();
    assert!(turn.is_some());
    let mut next = Box::pin(second.turn());
    assert!(futures_util::poll!(next.as_mut()).is_pending());
    assert!(admission.enter(WORK, false).await.unwrap().turn().await.unwrap().is_none());
    drop(turn);
    assert!(next.await.unwrap().is_some());
}
