//! Whatever takes locks goes through the same things: taken, refused, waited for, given up, replayed, ended. Each route that
//! does is taken through all of them.

use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest};
use holdfast_tests::harness::{Cluster, NodeOptions};
use serde_json::{Value, json};

use super::{refusing, request};
use crate::rest::fixture::{Door, Fixture};
use crate::rest::wire::{Reply, ask, exchange};

/// A route that takes locks.
struct Taker<'a> {
    operation: &'a ApiOperation,
    /// Sets this run apart from others.
    mark: String,
}

impl Taker<'_> {
    /// Whether the caller names the claim, or the server does.
    fn names_claims(&self) -> bool {
        self.operation.method == "PUT"
    }

    /// Whether one leads, which is the only way to hold an election.
    fn is_election(&self) -> bool {
        self.operation.path.contains("/elections/")
    }

    fn session(&self, name: &str) -> String {
        format!("{}-{name}", self.mark)
    }

    /// The sample that claims a lock for a session. A claim that the server names is told by its idempotency key.
    fn claim(&self, lock: &str, claim: &str, session: &str, more: &Value) -> SampleRequest<'_> {
        let mut sample = SampleRequest::of(self.operation);
        let lock = format!("{}-{lock}", self.mark);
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
        let claim = format!("{}-{claim}", self.mark);
        match sample.path.get_mut("claim") {
            Some(parameter) => *parameter = claim,
            None => sample.headers.push(("Idempotency-Key".to_owned(), claim)),
        }
        sample.body = Some(("application/json".to_owned(), body.to_string().into_bytes()));
        sample
    }

    async fn ask(&self, door: &Door, lock: &str, claim: &str, session: &str, more: Value) -> Reply {
        door.send(request(&self.claim(lock, claim, session, &more))).await
    }
}

#[tokio::test]
async fn every_route_that_takes_locks_says_how_it_went() {
    let fixture = Fixture::shared().await;
    let takers = refusing("lock-held");
    assert_eq!(takers.len(), 5, "locks and elections in two ways, and lock sets");
    for (number, operation) in takers.into_iter().enumerate() {
        for door in fixture.both().await {
            let taker = Taker { operation, mark: format!("taker-{number}-{}", door.via) };
            for session in ["one", "two"] {
                door.session(&taker.session(session)).await;
            }
            go_through(&taker, &door).await;
            for session in ["one", "two"] {
                door.send(ask("DELETE", format!("/v1/sessions/{}", taker.session(session))))
                    .await
                    .expect(204);
            }
        }
    }
}

async fn go_through(taker: &Taker<'_>, door: &Door) {
    let none = || json!({});
    let taken = taker.ask(door, "a", "first", "one", none()).await.expect(201);
    let again = taker.ask(door, "a", "first", "one", none()).await.expect(200);
    assert_eq!(again.value()["claim"], taken.value()["claim"]);
    taker.ask(door, "a", "second", "two", none()).await.refused(409, "lock-held");
    taker.ask(door, "a", "third", "two", json!({ "wait_ms": 50 })).await.refused(408, "wait-timeout");
    if taker.names_claims() {
        taker.ask(door, "a", "first", "two", none()).await.refused(409, "claim-conflict");
    }
    if !taker.is_election() {
        let semaphore = json!({ "mode": "permits", "of": 3 });
        taker.ask(door, "a", "fourth", "two", semaphore).await.refused(409, "lock-mode-conflict");
    }

    // The second session holds what the first one asks for, and waits for what the first one holds.
    taker.ask(door, "b", "fifth", "two", none()).await.expect(201);
    let patient = json!({ "wait_ms": 50, "keep_waiting": true });
    taker.ask(door, "a", "sixth", "two", patient.clone()).await.expect(202);
    taker.ask(door, "b", "seventh", "one", patient).await.refused(409, "would-deadlock");

    let claim = match taken.header("Location") {
        Some(location) => location.to_owned(),
        None => taker.claim("a", "first", "one", &none()).target(),
    };
    door.send(ask("DELETE", claim)).await.expect(204);
    taker.ask(door, "a", "first", "one", none()).await.refused(410, "claim-ended");
}

#[tokio::test]
async fn every_route_that_takes_locks_finds_a_full_queue() {
    let options = NodeOptions { args: vec!["--found-queue".to_owned(), "1".to_owned()], env: vec![] };
    let cluster = Cluster::start_with(1, &options).await.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[0].addresses().api;
    let send = async |sample: &SampleRequest<'_>| {
        let answer = exchange(api, &request(sample).bytes()).await;
        answer.unwrap_or_else(|error| panic!("{}: {error}", sample.operation.name()))
    };
    for (number, operation) in refusing("queue-full").into_iter().enumerate() {
        let taker = Taker { operation, mark: format!("full-{number}") };
        let session = ask("PUT", format!("/v1/sessions/{}", taker.session("one")));
        let made = exchange(api, &session.json(&json!({ "ttl_ms": 600_000 })).bytes()).await;
        made.unwrap_or_else(|error| panic!("{error}")).expect(201);
        send(&taker.claim("a", "first", "one", &json!({}))).await.expect(201);
        let answer = send(&taker.claim("a", "second", "one", &json!({ "wait_ms": 50 }))).await;
        answer.refused(429, "queue-full");
    }
}
