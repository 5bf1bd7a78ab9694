//! Takes every route that acquires locks through all outcomes: granted, held by another claim, queued, timed out,
//! replayed and ended.

use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest};
use holdfast_tests::harness::{Cluster, NodeOptions};
use serde_json::{Value, json};

use super::{request, routes_with_error};
use crate::rest::fixture::{NodeClient, RestFixture};
use crate::rest::wire::{RawResponse, exchange, raw_request};

/// A route that acquires locks.
struct AcquireRoute<'a> {
    operation: &'a ApiOperation,
    /// The prefix of all names in this run.
    prefix: String,
}

impl AcquireRoute<'_> {
    /// Whether the client chooses the claim id, and not the server.
    fn names_claims(&self) -> bool {
        self.operation.method == "PUT"
    }

    /// Whether the route is for an election, which is always exclusive.
    fn is_election(&self) -> bool {
        self.operation.path.contains("/elections/")
    }

    fn session(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// Builds the request that claims a lock for a session. If the server chooses the id, the idempotency key
    /// identifies the claim.
    fn claim(&self, lock: &str, claim: &str, session: &str, more: &Value) -> SampleRequest<'_> {
        let mut sample = SampleRequest::of(self.operation);
        let lock = format!("{}-{lock}", self.prefix);
        let mut body = json!({ "session": self.session(session) });
        if self.operation.path.contains("/lock-sets/") {
            let mut part = json!({ "name": lock });
            for member in ["mode", "of"] {
                if let Some(value) = more.get(member) {
                    part[member] = value.clone();
                }
            }
            body["locks"] = json!([part]);
        }
        for (member, value) in more.as_object().into_iter().flatten() {
            let is_of_part = ["mode", "of"].contains(&member.as_str()) && body["locks"].is_array();
            if !is_of_part {
                body[member] = value.clone();
            }
        }
        for name in ["lock", "election"] {
            if let Some(parameter) = sample.path.get_mut(name) {
                parameter.clone_from(&lock);
            }
        }
        let claim = format!("{}-{claim}", self.prefix);
        match sample.path.get_mut("claim") {
            Some(parameter) => *parameter = claim,
            None => sample.headers.push(("Idempotency-Key".to_owned(), claim)),
        }
        sample.body = Some(("application/json".to_owned(), body.to_string().into_bytes()));
        sample
    }

    async fn acquire(
        &self,
        node: &NodeClient,
        lock: &str,
        claim: &str,
        session: &str,
        more: Value,
    ) -> RawResponse {
        node.send(request(&self.claim(lock, claim, session, &more))).await
    }
}

#[tokio::test]
async fn every_acquire_route_returns_each_documented_outcome() {
    let fixture = RestFixture::shared().await;
    let routes = routes_with_error("wait-timeout");
    assert_eq!(routes.len(), 5, "locks and elections in two ways, and lock sets");
    for (number, operation) in routes.into_iter().enumerate() {
        for node in fixture.both().await {
            let route = AcquireRoute { operation, prefix: format!("taker-{number}-{}", node.via) };
            for session in ["one", "two"] {
                node.session(&route.session(session)).await;
            }
            check_outcomes(&route, &node).await;
            for session in ["one", "two"] {
                node.send(raw_request("DELETE", format!("/v1/sessions/{}", route.session(session))))
                    .await
                    .expect(204);
            }
        }
    }
}

async fn check_outcomes(route: &AcquireRoute<'_>, node: &NodeClient) {
    let none = || json!({});
    let taken = route.acquire(node, "a", "first", "one", none()).await.expect(201);
    let again = route.acquire(node, "a", "first", "one", none()).await.expect(200);
    assert_eq!(again.value()["claim"], taken.value()["claim"]);
    route.acquire(node, "a", "second", "two", none()).await.rejected(409, "lock-held");
    route.acquire(node, "a", "third", "two", json!({ "wait_ms": 50 })).await.rejected(408, "wait-timeout");
    if route.names_claims() {
        route.acquire(node, "a", "first", "two", none()).await.rejected(409, "claim-conflict");
    }
    if !route.is_election() {
        let semaphore = json!({ "mode": "permits", "of": 3 });
        route.acquire(node, "a", "fourth", "two", semaphore).await.rejected(409, "lock-mode-conflict");
    }

    // The second session holds one lock and waits for the other, so a wait of the first session would deadlock.
    route.acquire(node, "b", "fifth", "two", none()).await.expect(201);
    let queueing = json!({ "wait_ms": 50, "keep_waiting": true });
    route.acquire(node, "a", "sixth", "two", queueing.clone()).await.expect(202);
    route.acquire(node, "b", "seventh", "one", queueing).await.rejected(409, "would-deadlock");

    let claim = match taken.header("Location") {
        Some(location) => location.to_owned(),
        None => route.claim("a", "first", "one", &none()).target(),
    };
    node.send(raw_request("DELETE", claim)).await.expect(204);
    route.acquire(node, "a", "first", "one", none()).await.rejected(410, "claim-ended");
}

#[tokio::test]
async fn every_acquire_route_rejects_when_the_queue_is_full() {
    let options = NodeOptions { args: vec!["--found-queue".to_owned(), "1".to_owned()], env: vec![] };
    let cluster = Cluster::start_with(1, &options).await.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[0].addresses().api;
    let send = async |sample: &SampleRequest<'_>| {
        let response = exchange(api, &request(sample).bytes()).await;
        response.unwrap_or_else(|error| panic!("{}: {error}", sample.operation.name()))
    };
    for (number, operation) in routes_with_error("queue-full").into_iter().enumerate() {
        let route = AcquireRoute { operation, prefix: format!("full-{number}") };
        let session = raw_request("PUT", format!("/v1/sessions/{}", route.session("one")));
        let made = exchange(api, &session.json(&json!({ "ttl_ms": 600_000 })).bytes()).await;
        made.unwrap_or_else(|error| panic!("{error}")).expect(201);
        send(&route.claim("a", "first", "one", &json!({}))).await.expect(201);
        let response = send(&route.claim("a", "second", "one", &json!({ "wait_ms": 50 }))).await;
        response.rejected(429, "queue-full");
    }
}
