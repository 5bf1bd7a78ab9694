//! Releases, reports and minimum hold times.

use serde_json::json;

use super::fixture::RestFixture;
use super::wire::raw_request;

#[tokio::test]
async fn a_release_ignores_edits_and_a_report_takes_no_revision() {
    let fixture = RestFixture::own().await;
    let [node, _] = fixture.both().await;
    let route = |method, path| raw_request(method, format!("/v1/namespaces/default/{path}"));
    node.send(route("PUT", "config/a/k").body("old")).await.expect(201);
    node.send(route("POST", "releases").json(&json!({ "prefixes": ["a/"] }))).await.expect(201);
    node.send(route("PUT", "config/a/k").body("new")).await.expect(200);
    let revision = node.revision().await;
    let release = "release?prefix=a/&name=v1";
    node.send(route("POST", "consumers").json(&json!({ "id": "1", "name": "web", "prefixes": ["a/"] })))
        .await
        .expect(200);
    assert_eq!(node.send(route("GET", "rollout?prefix=a/")).await.value()["consumers"][0]["name"], "web");
    assert_eq!(node.revision().await, revision);
    assert_eq!(node.send(route("GET", release)).await.value()["items"][0]["value"], "old");
    node.send(route("DELETE", release)).await.expect(204);
    node.send(route("GET", release)).await.rejected(404, "key-not-found");

    let claim = json!({ "ttl_ms": 60_000 });
    node.send(route("PUT", "locks/a%20b/claims/1").json(&claim)).await.expect(201);
    node.send(route("POST", "locks/a%20b/claims/1/hold").json(&json!({ "min_hold_ms": 600_000 })))
        .await
        .expect(204);
    node.send(route("DELETE", "locks/a%20b/claims/1")).await.expect(204);
    node.send(route("PUT", "locks/a%20b/claims/2").json(&claim)).await.rejected(409, "lock-held");
}
