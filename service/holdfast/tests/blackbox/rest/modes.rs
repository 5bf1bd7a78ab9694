//! Shared locks, semaphores, lock sets and deadlock detection.

use std::time::Duration;

use serde_json::{Value, json};

use super::fixture::{NodeClient, RestFixture};
use super::wire::{RawRequest, RawResponse, raw_request};

const NAMESPACE: &str = "/v1/namespaces/default";

/// The claims of one lock, whose name includes the role of the node in use.
struct TestLock<'d> {
    node: &'d NodeClient,
    path: String,
}

impl<'d> TestLock<'d> {
    fn new(node: &'d NodeClient, name: &str) -> Self {
        Self { node, path: format!("{NAMESPACE}/locks/{name}%2F{}", node.via) }
    }

    fn claim(&self, id: &str) -> String {
        format!("{}/claims/{id}", self.path)
    }

    fn put(&self, id: &str, body: &Value) -> RawRequest {
        raw_request("PUT", self.claim(id)).json(body)
    }

    async fn acquire(&self, id: &str, body: &Value) -> Value {
        self.node.send(self.put(id, body)).await.expect(201).value()
    }

    async fn enqueue(&self, id: &str, body: &Value) -> Value {
        let mut body = body.clone();
        body["keep_waiting"] = json!(true);
        self.node.send(self.put(id, &body)).await.expect(202).value()
    }

    async fn release(&self, id: &str) {
        self.node.send(raw_request("DELETE", self.claim(id))).await.expect(204);
    }

    async fn state(&self, id: &str) -> Value {
        self.node.send(raw_request("GET", self.claim(id))).await.expect(200).value()["state"].clone()
    }

    async fn view(&self) -> Value {
        self.node.send(raw_request("GET", &self.path)).await.expect(200).value()
    }
}

fn shared() -> Value {
    json!({ "ttl_ms": 600_000, "mode": "shared" })
}

fn permits(permits: u64, of: u64) -> Value {
    json!({ "ttl_ms": 600_000, "mode": "permits", "permits": permits, "of": of })
}

fn exclusive() -> Value {
    json!({ "ttl_ms": 600_000 })
}

fn tokens(view: &Value) -> Vec<u64> {
    let holders = view["holders"].as_array().expect("holders");
    holders.iter().map(|holder| holder["fencing_token"].as_u64().expect("a token")).collect()
}

#[tokio::test]
async fn shared_holders_share_and_never_pass_an_exclusive_one_that_waits() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = TestLock::new(&node, "shared");
        lock.acquire("a", &shared()).await;
        lock.acquire("b", &shared()).await;
        let view = lock.view().await;
        assert_eq!(view["mode"], "shared");
        let tokens = tokens(&view);
        assert!(tokens.len() == 2 && tokens[0] < tokens[1], "{view}");
        node.send(lock.put("x", &exclusive())).await.rejected(409, "lock-held");

        assert_eq!(lock.enqueue("x", &exclusive()).await["position"], 1);
        // A compatible claim queues behind the exclusive one, so shared claims cannot starve it.
        let rejected = node.send(lock.put("c", &shared())).await.rejected(409, "lock-held");
        assert!(rejected["detail"].as_str().is_some_and(|detail| detail.contains("1 wait")), "{rejected}");
        assert_eq!(lock.enqueue("c", &shared()).await["position"], 2);
        assert_eq!(lock.enqueue("d", &shared()).await["position"], 3);
        let queue = lock.view().await["queue"].clone();
        assert_eq!((&queue[0]["mode"], &queue[1]["mode"]), (&json!("exclusive"), &json!("shared")));
        lock.release("a").await;
        assert_eq!(lock.state("x").await, "queued");
        lock.release("b").await;
        assert_eq!(lock.state("x").await, "held");
        assert_eq!(lock.view().await["mode"], "exclusive");
        lock.release("x").await;
        let view = lock.view().await;
        assert_eq!((view["holders"].as_array().map(Vec::len), &view["queue"]), (Some(2), &json!([])));
        lock.release("c").await;
        lock.release("d").await;
    }
}

#[tokio::test]
async fn permits_are_counted_and_their_number_is_fixed_while_they_are_used() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = TestLock::new(&node, "permits");
        lock.acquire("a", &permits(2, 3)).await;
        let busy = node.send(lock.put("b", &permits(2, 3))).await.rejected(409, "lock-held");
        let holder = &busy["holders"][0];
        assert_eq!((&holder["mode"], &holder["permits"]), (&json!("permits"), &json!(2)));
        lock.acquire("c", &permits(1, 3)).await;
        let view = lock.view().await;
        assert_eq!((&view["mode"], &view["permits"], &view["of"]), (&json!("permits"), &json!(3), &json!(3)));
        for other in [permits(1, 4), shared(), exclusive()] {
            let rejected = node.send(lock.put("d", &other)).await.rejected(409, "lock-mode-conflict");
            assert!(
                rejected["detail"].as_str().is_some_and(|detail| detail.contains("3 permits")),
                "{rejected}"
            );
        }
        // A small claim that would fit does not overtake a large one that queued first.
        lock.enqueue("large", &permits(3, 3)).await;
        lock.enqueue("small", &permits(1, 3)).await;
        lock.release("c").await;
        assert_eq!(
            (lock.state("large").await, lock.state("small").await),
            (json!("queued"), json!("queued"))
        );
        lock.release("a").await;
        assert_eq!((lock.state("large").await, lock.state("small").await), (json!("held"), json!("queued")));
        lock.release("large").await;
        lock.release("small").await;
        // Once unused, the lock forgets its mode.
        lock.acquire("e", &exclusive()).await;
        lock.release("e").await;
    }
}

#[tokio::test]
async fn a_claim_replayed_with_another_mode_is_another_claim() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = TestLock::new(&node, "replayed-mode");
        let first = lock.acquire("a", &permits(2, 3)).await;
        let again = node.send(lock.put("a", &permits(2, 3))).await.expect(200).value();
        assert_eq!(again["fencing_token"], first["fencing_token"]);
        node.send(lock.put("a", &permits(1, 3))).await.rejected(409, "claim-conflict");
        node.send(lock.put("a", &shared())).await.rejected(409, "claim-conflict");
        lock.release("a").await;
    }
}

#[tokio::test]
async fn a_deadlocking_wait_is_rejected_with_the_cycle() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let one = TestLock::new(&node, "circle-one");
        let two = TestLock::new(&node, "circle-two");
        let [ann, bob] = ["ann", "bob"].map(|name| format!("{name}-{}", node.via));
        for session in [&ann, &bob] {
            node.session(session).await;
        }
        let of = |session: &str| json!({ "session": session });
        one.acquire("ann", &of(&ann)).await;
        two.acquire("bob", &of(&bob)).await;
        two.enqueue("ann", &of(&ann)).await;
        let waiting = json!({ "session": bob, "wait_ms": 60_000 });
        let rejected = node.send(one.put("bob", &waiting)).await.rejected(409, "would-deadlock");
        let stuck: Vec<_> = rejected["stuck"].as_array().expect("who is stuck").clone();
        let wait = |session: &str, lock: &str| {
            json!({
                "session": session,
                "namespace": "default",
                "waits_for": { "lock": format!("{lock}/{}", node.via) },
            })
        };
        assert_eq!(stuck, [wait(&bob, "circle-one"), wait(&ann, "circle-two")]);
        // A session cannot wait for itself either.
        let again = json!({ "session": bob, "keep_waiting": true });
        let own = node.send(two.put("again", &again)).await.rejected(409, "would-deadlock");
        assert_eq!(own["stuck"].as_array().map(Vec::len), Some(2));
        // The rejected claim left no state, so its id works once the cycle is gone.
        one.release("ann").await;
        one.acquire("bob", &of(&bob)).await;
        for session in [&ann, &bob] {
            node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
        }
    }
}

#[tokio::test]
async fn a_set_gets_all_of_its_locks_at_once_or_waits_without_any() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let one = TestLock::new(node, "set-one");
        let two = TestLock::new(node, "set-two");
        let [own, other] = ["set-own", "set-other"].map(|name| format!("{name}-{}", node.via));
        for session in [&own, &other] {
            node.session(session).await;
        }
        let set = |id: &str| format!("{NAMESPACE}/lock-sets/{id}-{}", node.via);
        let [name_one, name_two] = ["set-one", "set-two"].map(|name| format!("{name}/{}", node.via));
        let locks = json!([{ "name": name_two, "mode": "shared" }, { "name": name_one }]);
        let body = json!({ "session": own, "locks": locks });
        let taken = |reply: RawResponse| {
            let view = reply.value();
            let locks = view["locks"].as_array().expect("locks").clone();
            assert_eq!((&locks[0]["name"], &locks[1]["name"]), (&json!(name_one), &json!(name_two)));
            [0, 1].map(|at| locks[at]["fencing_token"].as_u64().expect("a token"))
        };

        let first = taken(node.send(raw_request("PUT", set("first")).json(&body)).await.expect(201));
        assert!(first[0] < first[1]);
        let again = taken(other_node.send(raw_request("PUT", set("first")).json(&body)).await.expect(200));
        assert_eq!(again, first);
        assert_eq!(taken(other_node.send(raw_request("GET", set("first"))).await.expect(200)), first);
        let another = json!({ "session": own, "locks": [{ "name": name_one }] });
        node.send(raw_request("PUT", set("first")).json(&another)).await.rejected(409, "claim-conflict");

        // Each part is a claim of its lock, with the set's id.
        let part = format!("first-{}", node.via);
        assert_eq!(
            (one.state(&part).await, two.view().await["mode"].clone()),
            (json!("held"), json!("shared"))
        );
        two.acquire("beside", &json!({ "session": other, "mode": "shared" })).await;
        let of_other = json!({ "session": other, "locks": [{ "name": name_one }, { "name": name_two }] });
        let rejected =
            node.send(raw_request("PUT", set("second")).json(&of_other)).await.rejected(409, "lock-held");
        assert!(
            rejected["detail"].as_str().is_some_and(|reported| reported.contains(&name_one)),
            "{rejected}"
        );

        // A waiting set holds no lock, but keeps its queue positions.
        two.release("beside").await;
        let mut waits = of_other.clone();
        waits["wait_ms"] = json!(60_000);
        let waiting = {
            let request = raw_request("PUT", set("second")).json(&waits);
            let node = (*node).clone();
            tokio::spawn(async move { node.send(request).await })
        };
        loop {
            let queued = other_node.send(raw_request("GET", set("second"))).await;
            if queued.status == 200 {
                let view = queued.value();
                assert_eq!(view["state"], "queued");
                assert_eq!(
                    (&view["locks"][0]["position"], &view["locks"][1]["position"]),
                    (&json!(1), &json!(1))
                );
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // Releasing one part ends the set, and the waiting set gets both locks at once.
        one.release(&part).await;
        assert_eq!(two.state(&part).await, "released");
        let over = node.send(raw_request("GET", set("first"))).await.expect(200).value();
        assert_eq!((&over["state"], &over["reason"]), (&json!("released"), &json!("released")));
        node.send(raw_request("PUT", set("first")).json(&body)).await.rejected(410, "claim-ended");
        let second = taken(waiting.await.expect("the request ends").expect(201));
        assert!(first[1] < second[0] && second[0] < second[1]);
        node.send(raw_request("DELETE", set("second"))).await.expect(204);
        node.send(raw_request("DELETE", set("second"))).await.expect(204);
        node.send(raw_request("GET", set("never"))).await.rejected(404, "claim-not-found");

        let short = json!({ "session": own, "locks": locks, "wait_ms": 50 });
        one.acquire("holder", &json!({ "session": other })).await;
        node.send(raw_request("PUT", set("short")).json(&short)).await.rejected(408, "wait-timeout");
        assert_eq!(two.view().await["queue"], json!([]));
        let keeps = json!({ "session": own, "locks": locks, "keep_waiting": true });
        let kept = node.send(raw_request("PUT", set("kept")).json(&keeps)).await.expect(202).value();
        assert_eq!(kept["locks"][1], json!({ "name": name_two, "position": 1 }));
        // The keepalive response lists each part.
        let alive =
            node.send(raw_request("POST", format!("/v1/sessions/{own}/keepalive"))).await.expect(200).value();
        assert_eq!(alive["claims"].as_array().map(Vec::len), Some(2), "{alive}");
        for session in [&own, &other] {
            node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
        }
        let left = node.send(raw_request("GET", set("kept"))).await.expect(200).value();
        assert_eq!((&left["state"], &left["reason"]), (&json!("released"), &json!("left-queue")));
    }
}
