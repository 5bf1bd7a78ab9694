//! Sessions: created, replayed, kept alive, ended, expired.

use std::time::Duration;

use holdfast_tests::harness::{Polled, poll};
use serde_json::{Value, json};

use super::fixture::RestFixture;
use super::wire::raw_request;

const LOCKS: &str = "/v1/namespaces/default/locks";

#[tokio::test]
async fn a_session_is_created_found_again_and_ended_with_all_it_owns() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let id = format!("life-{}", node.via);
        let session = format!("/v1/sessions/{id}");
        node.send(raw_request("GET", &session)).await.rejected(404, "session-not-found");
        node.send(raw_request("POST", format!("{session}/keepalive")))
            .await
            .rejected(404, "session-not-found");

        let body =
            json!({ "ttl_ms": 600_000, "name": "a test", "labels": { "pod": "p-1" }, "lock_delay_ms": 7 });
        let created = node.send(raw_request("PUT", &session).json(&body)).await.expect(201);
        let view = created.value();
        for member in ["ttl_ms", "name", "labels", "lock_delay_ms"] {
            assert_eq!(view[member], body[member], "{view}");
        }
        assert_eq!((&view["id"], &view["claims"]), (&json!(id), &json!([])));
        assert_eq!(view["create_revision"], created.revision());
        let again = node.send(raw_request("PUT", &session).json(&body)).await.expect(200).value();
        assert_eq!(again["create_revision"], view["create_revision"]);
        let other = json!({ "ttl_ms": 600_000 });
        node.send(raw_request("PUT", &session).json(&other)).await.rejected(409, "session-exists");

        let held = format!("{LOCKS}/life-{}/claims/a", node.via);
        let token = node
            .send(raw_request("PUT", &held).json(&json!({ "session": id })))
            .await
            .expect(201)
            .value()["fencing_token"]
            .clone();
        let busy = format!("{LOCKS}/busy-{}/claims/holder", node.via);
        node.send(raw_request("PUT", &busy).json(&json!({ "ttl_ms": 600_000 }))).await.expect(201);
        let blocked = format!("{LOCKS}/busy-{}/claims/b", node.via);
        let waiting = json!({ "session": id, "keep_waiting": true });
        node.send(raw_request("PUT", &blocked).json(&waiting)).await.expect(202);
        let mut claims = vec![
            json!({ "namespace": "default", "lock": format!("life-{}", node.via), "claim": "a", "state": "held", "fencing_token": token }),
            json!({ "namespace": "default", "lock": format!("busy-{}", node.via), "claim": "b", "state": "queued" }),
        ];
        let sorted = |view: &Value| {
            let mut claims = view["claims"].as_array().expect("claims").clone();
            claims.sort_by_key(|claim| claim["claim"].to_string());
            claims
        };
        claims.sort_by_key(|claim| claim["claim"].to_string());
        let kept = node.send(raw_request("POST", format!("{session}/keepalive"))).await.expect(200).value();
        assert_eq!(sorted(&kept), claims);
        assert_eq!(kept["ttl_ms"], 600_000);
        let remaining = kept["remaining_ms"].as_u64().expect("remaining_ms");
        assert!((590_000..=600_000).contains(&remaining), "{kept}");
        assert_eq!(sorted(&node.send(raw_request("GET", &session)).await.expect(200).value()), claims);
        let listed =
            node.send(raw_request("GET", format!("/v1/sessions?prefix={id}"))).await.expect(200).value();
        assert_eq!(listed["items"].as_array().map(Vec::len), Some(1), "{listed}");
        assert_eq!(sorted(&listed["items"][0]), claims);

        for _ in 0..2 {
            assert!(node.send(raw_request("DELETE", &session)).await.expect(204).body.is_empty());
        }
        for request in [
            raw_request("PUT", &session).json(&body),
            raw_request("GET", &session),
            raw_request("POST", format!("{session}/keepalive")),
        ] {
            assert_eq!(node.send(request).await.rejected(410, "session-expired")["reason"], "released");
        }
        let lock =
            node.send(raw_request("GET", format!("{LOCKS}/life-{}", node.via))).await.expect(200).value();
        assert_eq!((&lock["holders"], &lock["queue"]), (&json!([]), &json!([])));
    }
}

#[tokio::test]
async fn a_session_deleted_before_its_creation_cannot_be_created() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let session = format!("/v1/sessions/unseen-{}", node.via);
        node.send(raw_request("DELETE", &session)).await.expect(204);
        let refusal = node.send(raw_request("PUT", &session).json(&json!({}))).await;
        assert_eq!(refusal.rejected(410, "session-expired")["reason"], "deleted-unseen");
    }
}

#[tokio::test]
async fn an_empty_body_asks_for_the_documented_defaults() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let session = format!("/v1/sessions/defaults-{}", node.via);
        let view = node.send(raw_request("PUT", &session)).await.expect(201).value();
        assert_eq!((&view["ttl_ms"], &view["lock_delay_ms"]), (&json!(15_000), &json!(0)));
        node.send(raw_request("PUT", &session).json(&json!({ "ttl_ms": 15_000 }))).await.expect(200);
        node.send(raw_request("DELETE", &session)).await.expect(204);
    }
}

#[tokio::test]
async fn a_posted_session_has_a_location_and_its_key_names_it_on_every_node() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    let body = json!({ "ttl_ms": 60_000 });
    for node in [&follower, &leader] {
        let first = node.send(raw_request("POST", "/v1/sessions").json(&body)).await.expect(201);
        let location = first.header("Location").expect("a location").to_owned();
        assert_eq!(location, format!("/v1/sessions/{}", first.value()["id"].as_str().expect("an id")));
        node.send(raw_request("GET", &location)).await.expect(200);
        let second = node.send(raw_request("POST", "/v1/sessions").json(&body)).await.expect(201);
        assert_ne!(second.header("Location"), Some(location.as_str()));
        for made in [&location, second.header("Location").expect("a location")] {
            node.send(raw_request("DELETE", made)).await.expect(204);
        }
    }
    let keyed = raw_request("POST", "/v1/sessions").header("Idempotency-Key", "posted-session").json(&body);
    let first = follower.send(keyed.clone()).await.expect(201);
    let again = leader.send(keyed).await.expect(201);
    assert_eq!(first.header("Location"), again.header("Location"));
    assert_eq!(first.value()["create_revision"], again.value()["create_revision"]);
    let other = raw_request("POST", "/v1/sessions").header("Idempotency-Key", "posted-session");
    let other = other.json(&json!({ "ttl_ms": 61_000 }));
    for node in [&follower, &leader] {
        let rejected = node.send(other.clone()).await;
        rejected.rejected(422, "idempotency-key-reused");
        assert_eq!(rejected.header("Location"), None, "nothing was made");
    }
    follower.send(raw_request("DELETE", first.header("Location").expect("a location"))).await.expect(204);
}

#[tokio::test]
async fn a_session_that_is_not_kept_alive_expires_and_its_claims_are_lost() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for node in [&follower, &leader] {
        let id = format!("mortal-{}", node.via);
        node.send(raw_request("PUT", format!("/v1/sessions/{id}")).json(&json!({ "ttl_ms": 1_000 })))
            .await
            .expect(201);
        let claim = format!("{LOCKS}/mortal-{}/claims/a", node.via);
        let body = json!({ "session": id });
        let held = node.send(raw_request("PUT", &claim).json(&body)).await.expect(201).value();
        let own = format!("{LOCKS}/mortal-own-{}/claims/a", node.via);
        let own_held =
            node.send(raw_request("PUT", &own).json(&json!({ "ttl_ms": 1_000 }))).await.expect(201).value();
        let waiter = format!("{LOCKS}/mortal-own-{}/claims/heir", node.via);
        let wait = json!({ "ttl_ms": 600_000, "wait_ms": 20_000 });
        let heir = node.send(raw_request("PUT", &waiter).json(&wait)).await.expect(201).value();
        assert!(own_held["fencing_token"].as_u64() < heir["fencing_token"].as_u64(), "{heir}");

        let ended = poll("the session to expire", Duration::from_secs(10), async || {
            let response = node.send(raw_request("GET", format!("/v1/sessions/{id}"))).await;
            if response.status == 410 { Polled::Ready(response) } else { Polled::NotYet(response.shown()) }
        });
        let ended = ended.await.expect("a session without keepalives ends");
        assert_eq!(ended.rejected(410, "session-expired")["reason"], "expired");
        let lost = |claim: &str, held: &Value| json!({ "state": "lost", "claim": claim, "reason": "expired", "fencing_token": held["fencing_token"] });
        assert_eq!(node.send(raw_request("GET", &own)).await.expect(200).value(), lost("a", &own_held));
        assert_eq!(node.send(raw_request("GET", &claim)).await.expect(200).value(), lost("a", &held));
        let rejected = node.send(raw_request("PUT", &claim).json(&body)).await.rejected(410, "claim-ended");
        assert_eq!(
            (&rejected["reason"], &rejected["fencing_token"]),
            (&json!("expired"), &held["fencing_token"])
        );
        let late = format!("{LOCKS}/mortal-{}/claims/late", node.via);
        let rejected =
            node.send(raw_request("PUT", &late).json(&body)).await.rejected(410, "session-expired");
        assert_eq!(rejected["reason"], "expired");
    }
}
