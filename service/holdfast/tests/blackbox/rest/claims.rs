//! Claims: tried, waited for, replayed, released, lost.

use serde_json::{Value, json};

use super::fixture::{NodeClient, RestFixture};
use super::wire::{RawResponse, raw_request};

fn lock(name: &str, node: &NodeClient) -> String {
    format!("/v1/namespaces/default/locks/{name}-{}", node.via)
}

async fn put(node: &NodeClient, claim: &str, body: &Value) -> RawResponse {
    node.send(raw_request("PUT", claim).json(body)).await
}

async fn get(node: &NodeClient, claim: &str) -> Value {
    node.send(raw_request("GET", claim)).await.expect(200).value()
}

#[tokio::test]
async fn a_free_lock_is_granted_and_a_replay_has_the_same_token() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let session = format!("free-{}", node.via);
        node.session(&session).await;
        let claim = format!("{}/claims/a", lock("free", node));
        node.send(raw_request("GET", &claim)).await.rejected(404, "claim-not-found");
        let body = json!({ "session": session, "mode": "exclusive", "permits": 1, "label": "the first" });
        let granted = put(node, &claim, &body).await.expect(201);
        let held = granted.value();
        let token = held["fencing_token"].as_u64().expect("a token");
        assert_eq!(token, granted.revision());
        for (member, expected) in [
            ("state", json!("held")),
            ("claim", json!("a")),
            ("session", json!(session)),
            ("label", json!("the first")),
        ] {
            assert_eq!(held[member], expected, "{held}");
        }
        assert!((1..=3_600_000).contains(&held["remaining_ms"].as_u64().expect("remaining_ms")), "{held}");

        let replayed = put(other_node, &claim, &body).await.expect(200).value();
        assert_eq!(replayed["fencing_token"], token);
        assert_eq!(get(other_node, &claim).await["fencing_token"], token);
        assert_eq!(get(node, &format!("{claim}?consistency=stale")).await["state"], "held");

        let conflict = json!({ "session": session, "mode": "exclusive", "ttl_ms": 1_000 });
        node.send(raw_request("PUT", &claim).json(&conflict)).await.rejected(400, "invalid-field");
        let conflict = json!({ "ttl_ms": 60_000 });
        node.send(raw_request("PUT", &claim).json(&conflict)).await.rejected(409, "claim-conflict");

        // A rejected attempt leaves no state, so its id can be used again.
        let rival = format!("{}/claims/rival", lock("free", node));
        let rival_body = json!({ "ttl_ms": 60_000 });
        for _ in 0..2 {
            let rejected = put(node, &rival, &rival_body).await.rejected(409, "lock-held");
            let [holder] = rejected["holders"].as_array().expect("holders").as_slice() else {
                panic!("one holder expected: {rejected}");
            };
            assert_eq!((&holder["claim"], &holder["session"]), (&json!("a"), &json!(session)));
            assert_eq!((&holder["fencing_token"], &holder["label"]), (&json!(token), &json!("the first")));
            assert!(holder["held_ms"].is_u64(), "{holder}");
        }
        node.send(raw_request("GET", &rival)).await.rejected(404, "claim-not-found");

        for _ in 0..2 {
            node.send(raw_request("DELETE", &claim)).await.expect(204);
        }
        let released =
            json!({ "state": "released", "claim": "a", "reason": "released", "fencing_token": token });
        assert_eq!(get(node, &claim).await, released);
        let ended = put(node, &claim, &body).await.rejected(410, "claim-ended");
        assert_eq!((&ended["reason"], &ended["fencing_token"]), (&json!("released"), &json!(token)));
        let next = put(node, &rival, &rival_body).await.expect(201).value();
        assert!(token < next["fencing_token"].as_u64().expect("a token"), "{next}");
        assert_eq!(next["session"], format!("c-{}", next["fencing_token"]));
        node.send(raw_request("DELETE", &rival)).await.expect(204);
        // The claim's implicit session ended with it.
        let session = format!("/v1/sessions/{}", next["session"].as_str().expect("a session"));
        assert_eq!(
            node.send(raw_request("GET", session)).await.rejected(410, "session-expired")["reason"],
            "released"
        );
    }
}

#[tokio::test]
async fn a_wait_ends_with_a_grant_or_a_timeout() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = lock("wait", &node);
        let first = format!("{lock}/claims/first");
        let own = json!({ "ttl_ms": 600_000 });
        let token = put(&node, &first, &own).await.expect(201).value()["fencing_token"].as_u64();

        let late = format!("{lock}/claims/late");
        let short = json!({ "ttl_ms": 600_000, "wait_ms": 200 });
        put(&node, &late, &short).await.rejected(408, "wait-timeout");
        assert_eq!(
            get(&node, &late).await,
            json!({ "state": "lost", "claim": "late", "reason": "timed-out" })
        );
        assert_eq!(put(&node, &late, &short).await.rejected(410, "claim-ended")["reason"], "timed-out");

        let queued = format!("{lock}/claims/queued");
        let keep = json!({ "ttl_ms": 600_000, "wait_ms": 100, "keep_waiting": true, "label": "patient" });
        let mut seen = put(&node, &queued, &keep).await.expect(202).value();
        for _ in 0..2 {
            assert_eq!((&seen["state"], &seen["position"]), (&json!("queued"), &json!(1)), "{seen}");
            assert_eq!(seen["holders"][0]["claim"], "first", "{seen}");
            assert_eq!(seen["label"], "patient", "{seen}");
            seen = put(&node, &queued, &keep).await.expect(202).value();
        }
        assert_eq!(get(&node, &queued).await["position"], 1);

        let leaver = format!("{lock}/claims/leaver");
        let keep_at_once = json!({ "ttl_ms": 600_000, "keep_waiting": true });
        assert_eq!(put(&node, &leaver, &keep_at_once).await.expect(202).value()["position"], 2);
        for _ in 0..2 {
            node.send(raw_request("DELETE", &leaver)).await.expect(204);
        }
        assert_eq!(
            get(&node, &leaver).await,
            json!({ "state": "released", "claim": "leaver", "reason": "left-queue" })
        );
        assert_eq!(
            put(&node, &leaver, &keep_at_once).await.rejected(410, "claim-ended")["reason"],
            "left-queue"
        );

        let last = format!("{lock}/claims/last");
        let long = json!({ "ttl_ms": 600_000, "wait_ms": 20_000 });
        let (granted, ()) = tokio::join!(put(&node, &last, &long), async {
            // Once the last claim is queued, release the two ahead of it.
            while node.send(raw_request("GET", &lock)).await.value()["queue"].as_array().map_or(0, Vec::len)
                < 2
            {}
            node.send(raw_request("DELETE", &first)).await.expect(204);
            let second = get(&node, &queued).await;
            assert_eq!(second["state"], "held", "{second}");
            assert!(token < second["fencing_token"].as_u64(), "{second}");
            node.send(raw_request("DELETE", &queued)).await.expect(204);
        });
        let granted = granted.expect(201).value();
        assert!(token < granted["fencing_token"].as_u64(), "{granted}");
        node.send(raw_request("DELETE", &last)).await.expect(204);
    }
}

#[tokio::test]
async fn a_claim_needs_a_live_session_and_an_id_that_was_never_deleted() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = lock("needs", &node);
        let unknown = json!({ "session": format!("never-{}", node.via) });
        put(&node, &format!("{lock}/claims/a"), &unknown).await.rejected(404, "session-not-found");
        let session = format!("needs-{}", node.via);
        node.session(&session).await;
        node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
        let ended = put(&node, &format!("{lock}/claims/a"), &json!({ "session": session })).await;
        assert_eq!(ended.rejected(410, "session-expired")["reason"], "released");

        let unseen = format!("{lock}/claims/unseen");
        node.send(raw_request("DELETE", &unseen)).await.expect(204);
        let rejected = put(&node, &unseen, &json!({ "ttl_ms": 60_000 })).await.rejected(410, "claim-ended");
        assert_eq!(
            (&rejected["reason"], &rejected["fencing_token"]),
            (&json!("deleted-unseen"), &Value::Null)
        );
        assert_eq!(get(&node, &unseen).await["reason"], "deleted-unseen");
        assert_eq!(node.send(raw_request("GET", &lock)).await.value()["holders"], json!([]));
    }
}

#[tokio::test]
async fn a_posted_claim_has_a_location_and_its_key_names_it_on_every_node() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let claims = format!("{}/claims", lock("posted", node));
        let body = json!({ "ttl_ms": 600_000 });
        let key = format!("posted-claim-{}", node.via);
        let keyed = raw_request("POST", &claims).header("Idempotency-Key", key.as_str());
        let made = node.send(keyed.clone().json(&body)).await.expect(201);
        let location = made.header("Location").expect("a location").to_owned();
        assert_eq!(location, format!("{claims}/{}", made.value()["claim"].as_str().expect("a claim")));
        let token = made.value()["fencing_token"].clone();
        assert_eq!(get(node, &location).await["fencing_token"], token);
        let again = other_node.send(keyed.clone().json(&body)).await.expect(200);
        assert_eq!(again.header("Location"), Some(location.as_str()));
        assert_eq!(again.value()["fencing_token"], token);
        let other = json!({ "ttl_ms": 500_000 });
        let reused = other_node.send(keyed.json(&other)).await;
        reused.rejected(422, "idempotency-key-reused");

        let held = node.send(raw_request("POST", &claims).json(&body)).await;
        held.rejected(409, "lock-held");
        for rejected in [&reused, &held] {
            assert_eq!(rejected.header("Location"), None, "nothing was made");
        }
        let waiting = json!({ "ttl_ms": 600_000, "keep_waiting": true });
        let queued = node.send(raw_request("POST", &claims).json(&waiting)).await.expect(202);
        let queued_at = queued.header("Location").expect("a location");
        node.send(raw_request("DELETE", &location)).await.expect(204);
        assert_eq!(get(node, queued_at).await["state"], "held");
        node.send(raw_request("DELETE", queued_at)).await.expect(204);
        let fresh = node.send(raw_request("POST", &claims).json(&body)).await.expect(201);
        assert_ne!(fresh.header("Location"), Some(location.as_str()));
        node.send(raw_request("DELETE", fresh.header("Location").expect("a location"))).await.expect(204);
    }
}
