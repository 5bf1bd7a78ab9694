//! Ephemeral keys, which are deleted when their session ends.

use std::time::Duration;

use holdfast_tests::harness::{Polled, poll};
use serde_json::{Value, json};

use super::fixture::{NodeClient, RestFixture};
use super::wire::raw_request;

const NAMESPACE: &str = "/v1/namespaces/default";

async fn item(node: &NodeClient, key: &str) -> Value {
    let list = node.send(raw_request("GET", format!("{NAMESPACE}/config?prefix={key}&values=true"))).await;
    list.expect(200).value()["items"][0].clone()
}

async fn owned_keys(node: &NodeClient, session: &str) -> Value {
    node.send(raw_request("GET", format!("/v1/sessions/{session}"))).await.expect(200).value()["keys"].clone()
}

#[tokio::test]
async fn an_ephemeral_key_is_deleted_with_its_session() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let session = format!("owner-{}", node.via);
        node.session(&session).await;
        let key = format!("owned/{}", node.via);
        let target = format!("{NAMESPACE}/config/{key}");
        node.send(raw_request("PUT", format!("{target}?session={session}")).body("x")).await.expect(201);
        assert_eq!(item(other_node, &key).await["session"], session);
        assert_eq!(owned_keys(other_node, &session).await, 1);
        let claim = format!("{NAMESPACE}/locks/{session}/claims/a");
        node.send(raw_request("PUT", claim).json(&json!({ "session": session }))).await.expect(201);
        assert_eq!(owned_keys(node, &session).await, 1, "a claim is no key");

        let ended =
            node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204).revision();
        other_node.send(raw_request("GET", &target)).await.rejected(404, "key-not-found");
        let history = raw_request("GET", format!("{NAMESPACE}/history/{key}"));
        let history = other_node.send(history).await.expect(200).value();
        let first = &history["versions"][0];
        assert_eq!(
            (&first["deleted"], &first["expired"], &first["mod_revision"]),
            (&json!(true), &json!(true), &json!(ended))
        );
        assert_eq!(history["versions"][1]["session"], session);

        let late = raw_request("PUT", format!("{target}?session={session}")).body("late");
        node.send(late).await.rejected(410, "session-expired");
        let never = raw_request("PUT", format!("{target}?session=never-{}", node.via)).body("x");
        node.send(never).await.rejected(404, "session-not-found");
        node.send(raw_request("PUT", format!("{target}?session=no%20good")).body("x"))
            .await
            .rejected(400, "invalid-name");
        node.send(raw_request("PUT", format!("{target}?session=")).body("x"))
            .await
            .rejected(400, "invalid-name");
        node.send(raw_request("GET", &target)).await.rejected(404, "key-not-found");
    }
}

#[tokio::test]
async fn every_write_replaces_the_owner_and_the_manager() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let sessions = ["one", "two"].map(|name| format!("moves-{}-{name}", node.via));
        for session in &sessions {
            node.session(session).await;
        }
        let key = format!("moves/{}", node.via);
        let target = format!("{NAMESPACE}/config/{key}");
        let owned = |session: &str| raw_request("PUT", format!("{target}?session={session}")).body("x");
        node.send(owned(&sessions[0]).header("Holdfast-Managed-By", "  a manager ")).await.expect(201);
        let first = item(&node, &key).await;
        assert_eq!((&first["session"], &first["managed_by"]), (&json!(sessions[0]), &json!("a manager")));
        node.send(owned(&sessions[1])).await.expect(200);
        let second = item(&node, &key).await;
        assert_eq!((&second["session"], second.get("managed_by")), (&json!(sessions[1]), None));
        for (session, keys) in sessions.iter().zip([0, 1]) {
            assert_eq!(owned_keys(&node, session).await, keys, "{session}");
        }
        node.send(raw_request("DELETE", format!("/v1/sessions/{}", sessions[0]))).await.expect(204);
        assert_eq!(item(&node, &key).await["session"], json!(sessions[1]));
        node.send(raw_request("PUT", &target).body("stays")).await.expect(200);
        assert_eq!(owned_keys(&node, &sessions[1]).await, 0);
        node.send(raw_request("DELETE", format!("/v1/sessions/{}", sessions[1]))).await.expect(204);
        let stays = item(&node, &key).await;
        assert_eq!((&stays["value"], stays.get("session")), (&json!("stays"), None));
        let long = "m".repeat(257);
        for manager in [long.as_str(), "a\u{85}b"] {
            let bad = raw_request("PUT", &target).header("Holdfast-Managed-By", manager).body("x");
            node.send(bad).await.rejected(400, "invalid-header");
        }
    }
}

#[tokio::test]
async fn an_expired_session_deletes_its_keys() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let session = format!("silent-{}", node.via);
        let body = json!({ "ttl_ms": 1_000 });
        node.send(raw_request("PUT", format!("/v1/sessions/{session}")).json(&body)).await.expect(201);
        let key = format!("{NAMESPACE}/config/silent/{}", node.via);
        let written = json!({ "success": [{ "put": { "key": format!("silent/{}", node.via), "value": "x", "session": session } }] });
        node.send(raw_request("POST", format!("{NAMESPACE}/txn")).json(&written)).await.expect(200);
        let gone = poll("the key to go", Duration::from_secs(20), async || {
            let reply = node.send(raw_request("GET", &key)).await;
            if reply.status == 404 { Polled::Ready(()) } else { Polled::NotYet(reply.shown()) }
        });
        gone.await.unwrap_or_else(|error| panic!("{error:#}"));
        node.send(raw_request("GET", format!("/v1/sessions/{session}")))
            .await
            .rejected(410, "session-expired");
    }
}

#[tokio::test]
async fn the_keys_per_session_are_limited() {
    const OWNED_MAX: usize = 4_096;
    const AT_A_TIME: usize = 128;
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    let namespace = "/v1/namespaces/many-owned";
    leader.send(raw_request("PUT", namespace)).await.expect(201);
    leader.session("owner-of-many").await;
    let put =
        |n: usize| json!({ "put": { "key": format!("k/{n}"), "value": "", "session": "owner-of-many" } });
    let txn =
        |ops: Vec<Value>| raw_request("POST", format!("{namespace}/txn")).json(&json!({ "success": ops }));
    for first in (0..OWNED_MAX).step_by(AT_A_TIME) {
        leader.send(txn((first..first + AT_A_TIME).map(put).collect())).await.expect(200);
    }
    assert_eq!(owned_keys(&leader, "owner-of-many").await, OWNED_MAX);
    let one_more = leader
        .send(raw_request("PUT", format!("{namespace}/config/more?session=owner-of-many")).body("x"))
        .await;
    assert!(one_more.rejected(429, "overloaded")["retry_after_ms"].is_u64());
    leader.send(txn(vec![put(0), put(OWNED_MAX)])).await.rejected(429, "overloaded");
    // A session at the limit may still overwrite its own keys.
    leader.send(txn(vec![put(0)])).await.expect(200);
    // An idempotency key stores the rejection, so the response must not invite a retry with that key.
    let more = raw_request("PUT", format!("{namespace}/config/more?session=owner-of-many")).body("x");
    let keyed =
        [more.clone(), txn(vec![put(OWNED_MAX)])].map(|request| request.header("Idempotency-Key", "full"));
    for _ in 0..2 {
        for request in &keyed {
            let response = follower.send(request.clone()).await;
            assert_eq!(response.rejected(429, "overloaded")["retryable"], false);
            assert_eq!(response.header("Retry-After"), None);
        }
        leader.send(raw_request("DELETE", format!("{namespace}/config/k/0"))).await.expect(204);
    }
    follower.send(more.header("Idempotency-Key", "new")).await.expect(201);
    leader.send(raw_request("DELETE", namespace)).await.rejected(409, "namespace-not-empty");
    leader.send(raw_request("DELETE", "/v1/sessions/owner-of-many")).await.expect(204);
    leader.send(raw_request("DELETE", namespace)).await.expect(204);
}
