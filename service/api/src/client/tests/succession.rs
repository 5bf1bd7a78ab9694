//! A cluster that replaces another, or repeats its fencing tokens.

use std::time::Duration;

use crate::{
    Applied, ErrorCode, Problem,
    client::{
        ClientError, WriteOptions,
        tests::{
            TEST_TIMEOUT, client, held,
            mock_server::{MockAction, MockResponse, MockServer},
            problem,
        },
        transport::not_applied_error,
    },
    config::WriteGuard,
};

fn deleted_in(cluster: &str) -> MockResponse {
    MockResponse::foreign(204).header("Cluster-Id", cluster)
}

fn granted_in(cluster: &str) -> MockResponse {
    let body = serde_json::to_vec(&held("mine", "c-42")).unwrap();
    MockResponse::foreign(201).header("Cluster-Id", cluster).body(body)
}

#[tokio::test]
async fn only_a_refusal_of_a_replaced_cluster_shows_that_a_write_was_not_applied() {
    let mut refusal = Problem::new(ErrorCode::NoLeader, "this cluster has been replaced");
    refusal.cause = Some("cluster-replaced".to_owned());
    // Its pause outlasts the call.
    let refusal = problem(refusal.with_retry_after_ms(600_000));
    let no_leader = problem(Problem::new(ErrorCode::NoLeader, "cut off"));
    for (responses, applied) in [
        (vec![refusal.clone()], Applied::No),
        (vec![no_leader, refusal.clone()], Applied::Unknown),
        (vec![deleted_in("c1"), refusal], Applied::Unknown),
    ] {
        let successor = deleted_in("c2").header("Cluster-Replaces", "c1");
        let server =
            MockServer::start([successor].into_iter().chain(responses).map(MockAction::Respond)).await;
        let client = client(&[&server]);
        client.delete_config("default", "k", &WriteOptions::default()).await.unwrap();
        let derived = client.with_deadline(TEST_TIMEOUT);
        let error = derived.delete_config("default", "k", &WriteOptions::default()).await.unwrap_err();
        assert_eq!(error.applied(), applied, "{error}");

        let discarded = not_applied_error(1, client.transport.replaced.check(Some("c1")).unwrap_err());
        assert!(matches!(discarded, ClientError::Unreachable { .. }));
        assert!(discarded.to_string().contains("cluster c1, which has been replaced"), "{discarded}");
    }
}

#[tokio::test]
async fn a_token_that_two_clusters_have_issued_names_the_earlier_while_its_guard_exists() {
    let responses = [granted_in("c1"), granted_in("c2")].into_iter().chain(vec![deleted_in("c2"); 6]);
    let server = MockServer::start(responses.map(MockAction::Respond)).await;
    let client = client(&[&server]);
    let request = client.lock("default", "jobs/a").claim("mine").ttl(Duration::from_secs(600));
    let earlier = request.clone().acquire().await.unwrap();
    let later = request.acquire().await.unwrap();
    let options = WriteOptions { guard: Some(WriteGuard::lock("jobs/a", 42)), ..WriteOptions::default() };
    let named = async |namespace: &str| {
        client.delete_config(namespace, "k", &options).await.unwrap();
        server.requests().pop().unwrap().headers.remove("guard-cluster")
    };
    assert_eq!(named("default").await.as_deref(), Some("c1"));
    assert_eq!(named("other").await, None);
    earlier.release().await.unwrap();
    assert_eq!(named("default").await.as_deref(), Some("c2"));
    later.release().await.unwrap();
    assert_eq!(named("default").await, None);
}
