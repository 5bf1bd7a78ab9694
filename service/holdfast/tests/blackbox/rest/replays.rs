//! `Idempotency-Key`: a retry returns the original response, whatever has happened since.

use serde_json::json;

use super::fixture::RestFixture;
use super::wire::{RawRequest, RawResponse, raw_request};

const CONFIG: &str = "/v1/namespaces/default/config";

fn keyed(request: RawRequest, key: &str) -> RawRequest {
    request.header("Idempotency-Key", key)
}

/// The parts of a response that a replay must repeat.
fn replayed_parts(reply: &RawResponse) -> (u16, Option<&str>, Vec<u8>) {
    (reply.status, reply.header("ETag"), reply.body.clone())
}

#[tokio::test]
async fn a_replayed_config_write_returns_the_original_response_and_changes_nothing() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let key = format!("{CONFIG}/replayed-{}", node.via);
        let create = format!("create-{}", node.via);
        let delete = format!("delete-{}", node.via);
        let put = || keyed(raw_request("PUT", &key).body("one"), &create);
        let first = node.send(put()).await.expect(201);
        assert_eq!(replayed_parts(&other_node.send(put()).await), replayed_parts(&first));
        let changed = node.send(raw_request("PUT", &key).body("two")).await.expect(200).etag();
        assert_eq!(replayed_parts(&other_node.send(put()).await), replayed_parts(&first));
        assert_eq!(node.send(raw_request("GET", &key)).await.text(), "two");

        let remove = || keyed(raw_request("DELETE", &key), &delete);
        let deleted = node.send(remove()).await.expect(204);
        let reborn = node.send(raw_request("PUT", &key).body("three")).await.expect(201).etag();
        assert_eq!(replayed_parts(&other_node.send(remove()).await), replayed_parts(&deleted));
        assert_eq!(replayed_parts(&node.send(put()).await), replayed_parts(&first));
        let read = node.send(raw_request("GET", &key)).await;
        assert_eq!((read.text().as_str(), read.etag()), ("three", reborn));
        assert!(first.etag() < changed && changed < reborn);

        for other in [
            raw_request("PUT", &key).body("another value"),
            raw_request("PUT", &key).body("one").header("If-None-Match", "*"),
            raw_request("PUT", &key).body("one").header("Content-Type", "text/plain"),
            raw_request("PUT", &key).body("one").header("Holdfast-Guard", "lock=a; token=1"),
        ] {
            node.send(keyed(other, &create)).await.rejected(422, "idempotency-key-reused");
        }
        node.send(keyed(raw_request("DELETE", &key).header("If-Match", "*"), &delete))
            .await
            .rejected(422, "idempotency-key-reused");
        assert_eq!(node.send(raw_request("GET", &key)).await.etag(), reborn);
        // An idempotency key is scoped to its resource.
        let elsewhere = format!("{CONFIG}/replayed-elsewhere-{}", node.via);
        node.send(keyed(raw_request("PUT", elsewhere).body("one"), &create)).await.expect(201);
    }
}

#[tokio::test]
async fn an_error_is_replayed_too() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = format!("{CONFIG}/refused-{}", node.via);
        let id = format!("refused-{}", node.via);
        let put = || keyed(raw_request("PUT", &key).header("If-Match", "*").body("x"), &id);
        node.send(put()).await.rejected(412, "revision-mismatch");
        node.send(raw_request("PUT", &key).body("there now")).await.expect(201);
        node.send(put()).await.rejected(412, "revision-mismatch");
        assert_eq!(node.send(raw_request("GET", &key)).await.text(), "there now");
    }
}

#[tokio::test]
async fn namespaces_and_forced_releases_are_replayed() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let namespace = format!("/v1/namespaces/replayed-{}", node.via);
        let create = format!("ns-create-{}", node.via);
        let delete = format!("ns-delete-{}", node.via);
        let created = node.send(keyed(raw_request("PUT", &namespace), &create)).await.expect(201);
        assert_eq!(
            replayed_parts(&other_node.send(keyed(raw_request("PUT", &namespace), &create)).await),
            replayed_parts(&created)
        );
        node.send(keyed(raw_request("DELETE", &namespace), &delete)).await.expect(204);
        other_node.send(keyed(raw_request("DELETE", &namespace), &delete)).await.expect(204);
        assert_eq!(
            replayed_parts(&node.send(keyed(raw_request("PUT", &namespace), &create)).await),
            replayed_parts(&created)
        );
        node.send(raw_request("GET", &namespace)).await.rejected(404, "namespace-not-found");

        let lock = format!("/v1/namespaces/default/locks/replayed-{}", node.via);
        let own = json!({ "ttl_ms": 600_000 });
        let held =
            node.send(raw_request("PUT", format!("{lock}/claims/a")).json(&own)).await.expect(201).value();
        let force = |reason: &str| {
            let body = json!({ "fencing_token": held["fencing_token"], "reason": reason });
            keyed(raw_request("POST", format!("{lock}/force-release")).json(&body), "forced")
        };
        let forced = node.send(force("a test")).await.expect(200);
        node.send(raw_request("DELETE", format!("{lock}/claims/a"))).await.expect(204);
        let next = node.send(raw_request("PUT", format!("{lock}/claims/b")).json(&own)).await.expect(201);
        assert_eq!(replayed_parts(&other_node.send(force("a test")).await), replayed_parts(&forced));
        node.send(force("another reason")).await.rejected(422, "idempotency-key-reused");
        let still = node.send(raw_request("GET", format!("{lock}/claims/b"))).await.value();
        assert_eq!(still["fencing_token"], next.value()["fencing_token"]);
        node.send(raw_request("DELETE", format!("{lock}/claims/b"))).await.expect(204);
    }
}

#[tokio::test]
async fn concurrent_requests_with_one_key_have_one_effect() {
    let fixture = RestFixture::shared().await;
    let nodes = fixture.nodes().await;
    for round in 0..10 {
        let request = keyed(raw_request("PUT", format!("{CONFIG}/once")).body("x"), &format!("once-{round}"));
        let sends = |index: usize| nodes[index].send(request.clone());
        let (a, b, c, d) = tokio::join!(sends(0), sends(1), sends(2), sends(1));
        let responses: Vec<_> =
            [&a, &b, &c, &d].into_iter().map(|reply| (reply.status, reply.etag())).collect();
        assert!(responses.windows(2).all(|pair| pair[0] == pair[1]), "{responses:?}");
        let listed =
            nodes[0].send(raw_request("GET", "/v1/namespaces/default/config?prefix=once")).await.value();
        assert_eq!(listed["items"][0]["version"], round + 1);
    }
}
