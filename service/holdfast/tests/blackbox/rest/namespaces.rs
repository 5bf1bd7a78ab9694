//! Namespaces: created, found again, deleted when empty.

use serde_json::json;

use super::fixture::RestFixture;
use super::wire::raw_request;

#[tokio::test]
async fn a_namespace_is_created_found_again_and_deleted_once_it_is_empty() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let namespace = format!("/v1/namespaces/ns-{}", node.via);
        node.send(raw_request("GET", &namespace)).await.rejected(404, "namespace-not-found");
        let created = node.send(raw_request("PUT", &namespace)).await.expect(201);
        let view = json!({ "name": format!("ns-{}", node.via), "create_revision": created.revision() });
        assert_eq!(created.value(), view);
        assert_eq!(created.header("Content-Type"), Some("application/json"));
        let again = node.send(raw_request("PUT", &namespace).json(&json!({}))).await.expect(200);
        assert_eq!(again.value(), view);
        assert_eq!(node.send(raw_request("GET", &namespace)).await.expect(200).value(), view);
        let listed = node.send(raw_request("GET", "/v1/namespaces")).await.expect(200).value();
        let items = listed["items"].as_array().expect("items");
        assert!(items.contains(&view) && items.iter().any(|item| item["name"] == "default"), "{listed}");

        let key = format!("{namespace}/config/a");
        node.send(raw_request("PUT", &key).body("1")).await.expect(201);
        node.send(raw_request("DELETE", &namespace)).await.rejected(409, "namespace-not-empty");
        node.send(raw_request("DELETE", &key)).await.expect(204);

        let claim = format!("{namespace}/locks/l/claims/a");
        node.send(raw_request("PUT", &claim).json(&json!({ "ttl_ms": 60_000 }))).await.expect(201);
        node.send(raw_request("DELETE", &namespace)).await.rejected(409, "namespace-not-empty");
        node.send(raw_request("DELETE", &claim)).await.expect(204);

        let gone = node.send(raw_request("DELETE", &namespace)).await.expect(204);
        assert!(gone.body.is_empty() && created.revision() < gone.revision(), "{}", gone.shown());
        node.send(raw_request("DELETE", &namespace)).await.rejected(404, "namespace-not-found");
        node.send(raw_request("GET", &namespace)).await.rejected(404, "namespace-not-found");
        node.send(raw_request("PUT", &key).body("1")).await.rejected(404, "namespace-not-found");
        node.send(raw_request("GET", format!("{namespace}/config")))
            .await
            .rejected(404, "namespace-not-found");
        node.send(raw_request("GET", format!("{namespace}/locks")))
            .await
            .rejected(404, "namespace-not-found");
        node.send(raw_request("GET", format!("{namespace}/locks/l")))
            .await
            .rejected(404, "namespace-not-found");
        node.send(raw_request("GET", &claim)).await.rejected(404, "namespace-not-found");
        node.send(raw_request("DELETE", &claim)).await.rejected(404, "namespace-not-found");
        node.send(raw_request("PUT", &claim).json(&json!({ "ttl_ms": 60_000 })))
            .await
            .rejected(404, "namespace-not-found");

        // A recreated namespace is a new one, without the key's history.
        let reborn = node.send(raw_request("PUT", &namespace)).await.expect(201);
        assert!(gone.revision() < reborn.revision());
        node.send(raw_request("GET", format!("{key}?at_revision={}", reborn.revision())))
            .await
            .rejected(404, "key-not-found");
        node.send(raw_request("GET", format!("{key}?at_revision={}", created.revision() + 1)))
            .await
            .rejected(404, "key-not-found");
        // The claim's id still cannot be reused.
        let ended = node.send(raw_request("PUT", &claim).json(&json!({ "ttl_ms": 60_000 }))).await;
        assert_eq!(ended.rejected(410, "claim-ended")["reason"], "released");
    }
}

#[tokio::test]
async fn the_default_namespace_cannot_be_deleted() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        node.send(raw_request("GET", "/v1/namespaces/default")).await.expect(200);
        node.send(raw_request("PUT", "/v1/namespaces/default")).await.expect(200);
        node.send(raw_request("DELETE", "/v1/namespaces/default")).await.rejected(409, "namespace-not-empty");
    }
}
