//! Reading locks, and forced releases by an administrator.

use serde_json::{Value, json};

use super::fixture::RestFixture;
use super::wire::raw_request;

const LOCKS: &str = "/v1/namespaces/default/locks";

#[tokio::test]
async fn an_unused_lock_is_free() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        for query in ["", "?consistency=stale", "?consistency=linearizable", "?min_revision=1"] {
            let seen =
                node.send(raw_request("GET", format!("{LOCKS}/unused{query}"))).await.expect(200).value();
            assert_eq!(seen["holders"], json!([]), "{seen}");
            assert_eq!(seen["queue"], json!([]), "{seen}");
            assert_eq!(seen["last_token"], 0, "{seen}");
        }
    }
}

#[tokio::test]
async fn a_lock_shows_its_holders_and_its_queue() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let lock = format!("{LOCKS}/shown%2F{}", node.via);
        let session = format!("shown-{}", node.via);
        let named = json!({ "ttl_ms": 600_000, "name": "a worker" });
        node.send(raw_request("PUT", format!("/v1/sessions/{session}")).json(&named)).await.expect(201);
        let body = json!({ "session": session, "label": "mine" });
        let held =
            node.send(raw_request("PUT", format!("{lock}/claims/a")).json(&body)).await.expect(201).value();
        let waits = json!({ "ttl_ms": 600_000, "keep_waiting": true, "label": "next" });
        for claim in ["b", "c"] {
            node.send(raw_request("PUT", format!("{lock}/claims/{claim}")).json(&waits)).await.expect(202);
        }
        let seen = other_node.send(raw_request("GET", &lock)).await.expect(200).value();
        assert_eq!(
            (&seen["name"], &seen["mode"]),
            (&json!(format!("shown/{}", node.via)), &json!("exclusive"))
        );
        assert_eq!(seen["last_token"], held["fencing_token"]);
        assert_eq!(seen["holders"].as_array().map(Vec::len), Some(1), "{seen}");
        let holder = &seen["holders"][0];
        assert_eq!(
            (&holder["claim"], &holder["session"], &holder["session_name"], &holder["label"]),
            (&json!("a"), &json!(session), &json!("a worker"), &json!("mine"))
        );
        assert_eq!(holder["fencing_token"], held["fencing_token"]);
        let queue = seen["queue"].as_array().expect("a queue");
        let positions: Vec<_> = queue.iter().map(|waiter| (&waiter["claim"], &waiter["position"])).collect();
        assert_eq!(positions, [(&json!("b"), &json!(1)), (&json!("c"), &json!(2))], "{seen}");
        assert!(
            queue.iter().all(|waiter| waiter["waiting_ms"].is_u64() && waiter["label"] == "next"),
            "{seen}"
        );

        for claim in ["b", "c"] {
            node.send(raw_request("DELETE", format!("{lock}/claims/{claim}"))).await.expect(204);
        }
        node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
        let free = other_node.send(raw_request("GET", &lock)).await.expect(200).value();
        assert_eq!((&free["holders"], &free["queue"]), (&json!([]), &json!([])));
        assert_eq!(free["last_token"], held["fencing_token"], "no claim was granted at the session's end");
    }
}

#[tokio::test]
async fn a_forced_release_needs_the_token_of_the_hold() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = format!("{LOCKS}/forced-{}", node.via);
        let force = |token: u64| {
            let body = json!({ "fencing_token": token, "reason": "its pod is gone", "now": true });
            raw_request("POST", format!("{lock}/force-release")).json(&body)
        };
        node.send(force(1)).await.rejected(412, "token-mismatch");
        let claim = format!("{lock}/claims/a");
        let own = json!({ "ttl_ms": 600_000 });
        let held = node.send(raw_request("PUT", &claim).json(&own)).await.expect(201).value();
        let token = held["fencing_token"].as_u64().expect("a token");
        let heir = format!("{lock}/claims/heir");
        node.send(raw_request("PUT", &heir).json(&json!({ "ttl_ms": 600_000, "keep_waiting": true })))
            .await
            .expect(202);
        for wrong in [0, token - 1, token + 1, u64::MAX] {
            node.send(force(wrong)).await.rejected(412, "token-mismatch");
        }
        assert_eq!(node.send(raw_request("GET", &claim)).await.value()["state"], "held");

        let forced = node.send(force(token)).await.expect(200);
        let expected = json!({
            "claim": "a", "session": held["session"], "fencing_token": token, "revision": forced.value()["revision"],
        });
        assert_eq!(forced.value(), expected);
        let lost = json!({ "state": "lost", "claim": "a", "reason": "forced", "fencing_token": token });
        assert_eq!(node.send(raw_request("GET", &claim)).await.expect(200).value(), lost);
        let rejected = node.send(raw_request("PUT", &claim).json(&own)).await.rejected(410, "claim-ended");
        assert_eq!(rejected["reason"], "forced");
        let next = node.send(raw_request("GET", &heir)).await.expect(200).value();
        assert_eq!(next["state"], "held");
        assert!(Some(token) < next["fencing_token"].as_u64(), "{next}");
        node.send(force(token)).await.rejected(412, "token-mismatch");
        node.send(raw_request("DELETE", &heir)).await.expect(204);
    }
}

#[tokio::test]
async fn a_lock_delay_blocks_grants_after_a_loss() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let lock = format!("{LOCKS}/delayed-{}", node.via);
        let session = format!("delayed-{}", node.via);
        let body = json!({ "ttl_ms": 600_000, "lock_delay_ms": 2_000 });
        node.send(raw_request("PUT", format!("/v1/sessions/{session}")).json(&body)).await.expect(201);
        let held = raw_request("PUT", format!("{lock}/claims/a")).json(&json!({ "session": session }));
        let token = node.send(held).await.expect(201).value()["fencing_token"].clone();
        let force = json!({ "fencing_token": token, "reason": "a test", "now": true });
        node.send(raw_request("POST", format!("{lock}/force-release")).json(&force)).await.expect(200);
        let try_it = raw_request("PUT", format!("{lock}/claims/b")).json(&json!({ "ttl_ms": 600_000 }));
        let rejected = node.send(try_it).await.rejected(409, "lock-held");
        let left = rejected["delay_remaining_ms"].as_u64().unwrap_or_else(|| panic!("{rejected}"));
        assert!((1..=2_000).contains(&left), "{rejected}");
        let seen = node.send(raw_request("GET", &lock)).await.expect(200).value();
        assert!((1..=2_000).contains(&seen["delay_remaining_ms"].as_u64().unwrap_or_default()), "{seen}");
        let wait = json!({ "ttl_ms": 600_000, "wait_ms": 20_000 });
        let began = std::time::Instant::now();
        let granted =
            node.send(raw_request("PUT", format!("{lock}/claims/c")).json(&wait)).await.expect(201).value();
        assert!(began.elapsed().as_millis() < 10_000, "the end of the delay grants the lock");
        assert!(token.as_u64() < granted["fencing_token"].as_u64());
        assert_eq!(node.send(raw_request("GET", &lock)).await.value()["delay_remaining_ms"], Value::Null);
        node.send(raw_request("DELETE", format!("{lock}/claims/c"))).await.expect(204);
    }
}
