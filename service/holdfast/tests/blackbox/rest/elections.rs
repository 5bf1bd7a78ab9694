//! Elections: exclusive locks in a separate name space.

use serde_json::{Value, json};

use super::fixture::{NodeClient, RestFixture};
use super::wire::raw_request;

const NAMESPACE: &str = "/v1/namespaces/default";

fn election(name: &str, node: &NodeClient) -> String {
    format!("{NAMESPACE}/elections/{name}%2F{}", node.via)
}

#[tokio::test]
async fn candidates_lead_one_after_the_other() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let election = election("campaign", node);
        let name = format!("campaign/{}", node.via);
        let free =
            json!({ "namespace": "default", "name": name, "leader": null, "queue": [], "last_token": 0 });
        assert_eq!(node.send(raw_request("GET", &election)).await.expect(200).value(), free);

        let session = format!("candidates-{}", node.via);
        node.session(&session).await;
        let candidate = |id: &str| format!("{election}/candidates/{id}");
        let body = json!({ "session": session, "label": "a label" });
        let led = node.send(raw_request("PUT", candidate("a")).json(&body)).await.expect(201).value();
        assert_eq!((&led["state"], &led["claim"]), (&json!("held"), &json!("a")));
        let replayed =
            other_node.send(raw_request("PUT", candidate("a")).json(&body)).await.expect(200).value();
        assert_eq!(replayed["fencing_token"], led["fencing_token"]);
        let busy = node.send(raw_request("PUT", candidate("b")).json(&body)).await.rejected(409, "lock-held");
        assert_eq!(busy["holders"][0]["claim"], "a");
        let waits = json!({ "ttl_ms": 600_000, "keep_waiting": true });
        let queued = node.send(raw_request("PUT", candidate("b")).json(&waits)).await.expect(202).value();
        assert_eq!((&queued["state"], &queued["position"]), (&json!("queued"), &json!(1)));

        let view = other_node.send(raw_request("GET", &election)).await.expect(200).value();
        assert_eq!((&view["name"], &view["last_token"]), (&json!(name), &led["fencing_token"]));
        let shown = &view["leader"];
        assert_eq!(
            (&shown["claim"], &shown["session"], &shown["label"]),
            (&json!("a"), &json!(session), &json!("a label"))
        );
        assert_eq!(shown["fencing_token"], led["fencing_token"]);
        assert_eq!((&view["queue"][0]["claim"], &view["queue"][0]["position"]), (&json!("b"), &json!(1)));

        node.send(raw_request("DELETE", candidate("a"))).await.expect(204);
        let next = other_node.send(raw_request("GET", candidate("b"))).await.expect(200).value();
        assert_eq!(next["state"], "held");
        assert!(led["fencing_token"].as_u64() < next["fencing_token"].as_u64(), "{next}");
        let over = node.send(raw_request("GET", candidate("a"))).await.expect(200).value();
        assert_eq!((&over["state"], &over["reason"]), (&json!("released"), &json!("released")));
        node.send(raw_request("PUT", candidate("a")).json(&body)).await.rejected(410, "claim-ended");
        node.send(raw_request("GET", candidate("never"))).await.rejected(404, "claim-not-found");
        let short = json!({ "session": session, "wait_ms": 50 });
        node.send(raw_request("PUT", candidate("c")).json(&short)).await.rejected(408, "wait-timeout");
        node.send(raw_request("DELETE", candidate("b"))).await.expect(204);
        node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
        assert_eq!(node.send(raw_request("GET", &election)).await.expect(200).value()["leader"], Value::Null);
    }
}

#[tokio::test]
async fn a_candidate_with_a_generated_id_gets_a_location() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let candidates = format!("{}/candidates", election("chosen", node));
        let request = |ttl_ms: u64| {
            let request = raw_request("POST", &candidates).json(&json!({ "ttl_ms": ttl_ms }));
            request.header("Idempotency-Key", format!("candidate-{}", node.via))
        };
        let created = node.send(request(600_000)).await.expect(201);
        let location = created.header("Location").expect("a location").to_owned();
        assert!(location.starts_with(&format!("{candidates}/")), "{location}");
        let found = other_node.send(raw_request("GET", &location)).await.expect(200).value();
        assert_eq!((&found["state"], &found["claim"]), (&json!("held"), &created.value()["claim"]));
        assert_eq!(other_node.send(request(600_000)).await.header("Location"), Some(location.as_str()));
        node.send(request(500_000)).await.rejected(422, "idempotency-key-reused");
        node.send(raw_request("DELETE", location)).await.expect(204);
    }
}

#[tokio::test]
async fn an_election_and_a_lock_of_the_same_name_are_independent() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let name = format!("twins/{}", node.via);
        let session = format!("twins-{}", node.via);
        node.session(&session).await;
        let body = json!({ "session": session });
        let lock = format!("{NAMESPACE}/locks/twins%2F{}", node.via);
        let led = raw_request("PUT", format!("{}/candidates/a", election("twins", &node))).json(&body);
        let led = node.send(led).await.expect(201).value();
        let unused = node.send(raw_request("GET", &lock)).await.expect(200).value();
        assert_eq!((&unused["holders"], &unused["last_token"]), (&json!([]), &json!(0)));
        let held =
            node.send(raw_request("PUT", format!("{lock}/claims/a")).json(&body)).await.expect(201).value();
        assert_ne!(held["fencing_token"], led["fencing_token"]);

        let claims = json!([
            { "namespace": "default", "election": name, "claim": "a", "state": "held", "fencing_token": led["fencing_token"] },
            { "namespace": "default", "lock": name, "claim": "a", "state": "held", "fencing_token": held["fencing_token"] },
        ]);
        let seen = node.send(raw_request("GET", format!("/v1/sessions/{session}"))).await.expect(200).value();
        assert_eq!(seen["claims"], claims);
        let kept = node
            .send(raw_request("POST", format!("/v1/sessions/{session}/keepalive")))
            .await
            .expect(200)
            .value();
        assert_eq!(kept["claims"], claims);
        let listed =
            node.send(raw_request("GET", format!("/v1/sessions?prefix={session}"))).await.expect(200).value();
        assert_eq!(listed["items"][0]["claims"], claims);

        for prefix in ["", "twins", "!", "!twins", "%21t"] {
            let locks =
                node.send(raw_request("GET", format!("{NAMESPACE}/locks?prefix={prefix}"))).await.expect(200);
            let locks = locks.value();
            let items = locks["items"].as_array().expect("items");
            assert!(
                items.iter().all(|lock| !lock["name"].as_str().expect("a name").contains('!')),
                "{locks}"
            );
            let twins = items.iter().filter(|lock| lock["name"] == name).count();
            assert_eq!(twins, usize::from(!prefix.starts_with(['!', '%'])), "{prefix}: {locks}");
        }
        for place in
            ["locks/!twins", "elections/!twins", "locks/%21twins/claims/a", "elections/%21twins/candidates/a"]
        {
            node.send(raw_request("GET", format!("{NAMESPACE}/{place}"))).await.rejected(400, "invalid-name");
        }
        node.send(raw_request("GET", "/v1/namespaces/nowhere/elections/a"))
            .await
            .rejected(404, "namespace-not-found");
        node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
    }
}

#[tokio::test]
async fn a_write_is_guarded_by_the_leadership_of_an_election() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let candidate = format!("{}/candidates/a", election("guards", &node));
        let key = format!("{NAMESPACE}/config/guarded-by-election/{}", node.via);
        let led = raw_request("PUT", &candidate).json(&json!({ "ttl_ms": 600_000 }));
        let token = node.send(led).await.expect(201).value()["fencing_token"].as_u64().expect("a token");
        let guarded = |method: &str, kind: &str, token: u64| {
            let guard = format!("{kind}=guards/{}; token={token}", node.via);
            raw_request(method, &key).header("Holdfast-Guard", guard).body("x")
        };
        node.send(guarded("PUT", "election", token)).await.expect(201);
        node.send(guarded("PUT", "lock", token)).await.rejected(412, "stale-token");
        let stale = node.send(guarded("PUT", "election", token + 1)).await.rejected(412, "stale-token");
        assert_eq!(stale["fencing_token"], token);
        node.send(guarded("PUT", "leader", token)).await.rejected(400, "invalid-header");
        node.send(raw_request("DELETE", &candidate)).await.expect(204);
        node.send(guarded("DELETE", "election", token)).await.rejected(412, "stale-token");
        node.send(raw_request("DELETE", &key)).await.expect(204);
    }
}

#[tokio::test]
async fn only_the_leader_publishes_a_value_and_it_is_cleared_on_resignation() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let election = election("value", node);
        let name = format!("value/{}", node.via);
        let own = json!({ "ttl_ms": 600_000 });
        let led = node
            .send(raw_request("PUT", format!("{election}/candidates/a")).json(&own))
            .await
            .expect(201)
            .value();
        let token = led["fencing_token"].as_u64().expect("a token");
        let value = format!("{election}/value");
        let publish = |token: u64, value_bytes: &[u8]| {
            let guard = format!("election={name}; token={token}");
            raw_request("PUT", &value).header("Holdfast-Guard", guard).body(value_bytes)
        };
        let view = other_node.send(raw_request("GET", &election)).await.expect(200).value();
        assert_eq!(view.get("published"), None);
        let written = node.send(publish(token, b"10.0.0.7:80").header("Content-Type", "text/plain")).await;
        let revision = written.expect(204).revision();
        let view = other_node.send(raw_request("GET", &election)).await.expect(200).value();
        let published = json!({ "value": "10.0.0.7:80", "content_type": "text/plain", "revision": revision });
        assert_eq!(view["published"], published);
        node.send(publish(token, &[0xff, 0])).await.expect(204);
        let view = other_node.send(raw_request("GET", &election)).await.expect(200).value();
        assert_eq!(view["published"]["value_base64"], "/wA=");

        node.send(publish(token - 1, b"x")).await.rejected(412, "stale-token");
        node.send(raw_request("PUT", &value).body("x")).await.rejected(412, "stale-token");
        let lock = raw_request("PUT", &value)
            .header("Holdfast-Guard", format!("lock={name}; token={token}"))
            .body("x");
        node.send(lock).await.rejected(400, "invalid-header");
        node.send(publish(token, &[b'x'; 4_097])).await.rejected(413, "too-large");
        let shown = other_node.send(raw_request("GET", &election)).await.expect(200).value();
        assert_eq!(shown["published"], view["published"]);

        let waits = json!({ "ttl_ms": 600_000, "keep_waiting": true });
        node.send(raw_request("PUT", format!("{election}/candidates/b")).json(&waits)).await.expect(202);
        node.send(raw_request("DELETE", format!("{election}/candidates/a"))).await.expect(204);
        let next = other_node.send(raw_request("GET", &election)).await.expect(200).value();
        assert_eq!((&next["leader"]["claim"], next.get("published")), (&json!("b"), None));
        node.send(publish(token, b"late")).await.rejected(412, "stale-token");
        node.send(raw_request("DELETE", format!("{election}/candidates/b"))).await.expect(204);
    }
}
