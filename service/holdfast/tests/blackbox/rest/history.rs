//! The history of a key: its versions, diffs between them, and rollback.

use serde_json::{Value, json};

use super::fixture::{NodeClient, RestFixture};
use super::wire::{RawRequest, RawResponse, raw_request};

const NAMESPACE: &str = "/v1/namespaces/default";

/// A key that is unique to a test and a node, with its routes.
struct TestKey(String);

impl TestKey {
    fn new(name: &str, node: &NodeClient) -> Self {
        Self(format!("{name}/{}", node.via))
    }

    fn config(&self) -> String {
        format!("{NAMESPACE}/config/{}", self.0)
    }

    fn history(&self) -> String {
        format!("{NAMESPACE}/history/{}", self.0)
    }

    fn diff(&self, from: u64, to: u64) -> RawRequest {
        raw_request("GET", format!("{NAMESPACE}/diff/{}?from={from}&to={to}", self.0))
    }

    fn rollback(&self, to: u64) -> RawRequest {
        let target = format!("{NAMESPACE}/rollback/{}", self.0);
        raw_request("POST", target).json(&json!({ "to_revision": to }))
    }

    /// Writes a value, and returns its revision.
    async fn put(&self, node: &NodeClient, value: impl Into<Vec<u8>>) -> u64 {
        let put = raw_request("PUT", self.config()).header("Content-Type", "text/plain").body(value);
        let reply = node.send(put).await;
        assert!([200, 201].contains(&reply.status), "{}", reply.shown());
        reply.etag()
    }
}

fn versions(reply: &RawResponse) -> Vec<Value> {
    reply.value()["versions"].as_array().expect("versions").clone()
}

fn revisions(versions: &[Value]) -> Vec<u64> {
    versions.iter().map(|version| version["mod_revision"].as_u64().expect("a revision")).collect()
}

#[tokio::test]
async fn the_versions_of_a_key_are_listed_newest_first() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let key = TestKey::new("past", node);
        let mut expected = vec![key.put(node, "one").await, key.put(node, &b"\xff\x00"[..]).await];
        let managed =
            raw_request("PUT", key.config()).header("Holdfast-Managed-By", "a controller").body("three");
        expected.push(node.send(managed).await.expect(200).etag());
        expected.push(node.send(raw_request("DELETE", key.config())).await.expect(204).revision());
        expected.push(key.put(node, "again").await);
        expected.reverse();

        let reported = other_node.send(raw_request("GET", key.history())).await.expect(200);
        let body = reported.value();
        assert_eq!((&body["key"], &body["revision"]), (&json!(key.0), &json!(reported.revision())));
        assert_eq!(body.get("next_cursor"), None, "{body}");
        let reported = versions(&reported);
        assert_eq!(revisions(&reported), expected);
        let numbers: Vec<_> = reported.iter().map(|version| &version["version"]).collect();
        assert_eq!(numbers, [&json!(1), &Value::Null, &json!(3), &json!(2), &json!(1)]);
        let deleted = json!({ "deleted": true, "mod_revision": expected[1], "age_ms": reported[1]["age_ms"], "expired": false });
        assert_eq!(reported[1], deleted);
        assert_eq!(
            (&reported[0]["value"], &reported[0]["create_revision"]),
            (&json!("again"), &json!(expected[0]))
        );
        assert_eq!(
            (&reported[2]["managed_by"], reported[0].get("managed_by")),
            (&json!("a controller"), None)
        );
        assert_eq!((&reported[3]["value_base64"], reported[3].get("value")), (&json!("/wA="), None));
        assert_eq!(
            (&reported[4]["content_type"], &reported[4]["key"]),
            (&json!("text/plain"), &json!(key.0))
        );
        let ages: Vec<u64> =
            reported.iter().map(|version| version["age_ms"].as_u64().expect("an age")).collect();
        assert!(ages.is_sorted(), "{ages:?}");

        // In pages, from any node that has applied the revision.
        let mut paged = Vec::new();
        let mut cursor = String::new();
        loop {
            let target = format!("{}?limit=2&min_revision={}{cursor}", key.history(), expected[0]);
            let page = other_node.send(raw_request("GET", target)).await.expect(200);
            let part = versions(&page);
            assert!(part.len() <= 2);
            paged.extend(part);
            let Some(next) = page.value()["next_cursor"].as_str().map(str::to_owned) else { break };
            cursor = format!("&cursor={next}");
        }
        assert_eq!(revisions(&paged), expected);
    }
}

#[tokio::test]
async fn an_unknown_key_and_invalid_queries_are_rejected() {
    let fixture = RestFixture::alone().await;
    for node in fixture.both().await {
        let never = TestKey::new("never-written", &node);
        node.send(raw_request("GET", never.history())).await.rejected(404, "key-not-found");
        let nowhere = raw_request("GET", "/v1/namespaces/nowhere/history/a");
        node.send(nowhere).await.rejected(404, "namespace-not-found");
        for query in ["limit=x", "cursor=a", "cursor=1.a", "cursor=-1", "prefix=a", "at_revision=1"] {
            let target = format!("{}?{query}", never.history());
            node.send(raw_request("GET", target)).await.rejected(400, "invalid-field");
        }
        for query in ["limit=0", "limit=1001"] {
            let target = format!("{}?{query}", never.history());
            node.send(raw_request("GET", target)).await.rejected(422, "out-of-range");
        }
        for query in ["", "?from=x", "?to=1", "?from=1&limit=1"] {
            let target = format!("{NAMESPACE}/diff/a{query}");
            node.send(raw_request("GET", target)).await.rejected(400, "invalid-field");
        }
    }
}

#[tokio::test]
async fn two_versions_are_compared_line_by_line() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let key = TestKey::new("compared", node);
        let before = node.revision().await;
        let old = key.put(node, "1\n2\n3\n4\nfive\n6\n7\n8\n9\n").await;
        let new = key.put(node, "1\n2\n3\n4\n5\n6\n7\n8\n9\n").await;
        let diff = other_node.send(key.diff(old, new)).await.expect(200).value();
        let name = &key.0;
        let unified = format!(
            "--- {name}@{old}\n+++ {name}@{new}\n@@ -2,7 +2,7 @@\n 2\n 3\n 4\n-five\n+5\n 6\n 7\n 8\n"
        );
        assert_eq!(diff["unified"], unified);
        assert_eq!((&diff["key"], &diff["from"], &diff["to"]), (&json!(name), &json!(old), &json!(new)));
        assert_eq!(diff["equal"], false);
        assert_ne!(diff["from_sha256"], diff["to_sha256"]);
        assert_eq!(diff["to_sha256"].as_str().map(str::len), Some(64), "{diff}");

        // Between two writes the key has the earlier value. Without `to`, the diff is against the newest value.
        let now = raw_request("GET", format!("{NAMESPACE}/diff/{name}?from={new}"));
        let now = other_node.send(now).await.expect(200);
        assert_eq!((&now.value()["equal"], &now.value()["unified"]), (&json!(true), &json!("")));
        assert_eq!(now.value()["to"], now.revision());
        let backwards = node.send(key.diff(new, old)).await.expect(200).value();
        assert!(
            backwards["unified"].as_str().is_some_and(|text| text.contains("-5\n+five\n")),
            "{backwards}"
        );

        let made = node.send(key.diff(before, old)).await.expect(200).value();
        assert_eq!((&made["from_sha256"], &made["equal"]), (&Value::Null, &json!(false)));
        assert!(made["unified"].as_str().is_some_and(|text| text.contains("@@ -0,0 +1,9 @@")), "{made}");
        let deleted = node.send(raw_request("DELETE", key.config())).await.expect(204).revision();
        let removed = node.send(key.diff(old, deleted)).await.expect(200).value();
        assert_eq!((&removed["to_sha256"], &removed["equal"]), (&Value::Null, &json!(false)));
        node.send(key.diff(before, deleted)).await.rejected(404, "key-not-found");
        let future = node.send(key.diff(old, (1 << 53) - 1)).await.rejected(400, "future-revision");
        assert!(deleted <= future["revision"].as_u64().expect("a revision"), "{future}");
    }
}

#[tokio::test]
async fn binary_and_large_values_are_compared_by_digest() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = TestKey::new("no-text", &node);
        let text = key.put(&node, "text").await;
        let bytes = key.put(&node, &b"\xff"[..]).await;
        let large = key.put(&node, "x\n".repeat(140_000)).await;
        let again = key.put(&node, "x\n".repeat(140_000)).await;
        for (from, to, equal) in
            [(text, bytes, false), (bytes, text, false), (text, large, false), (large, again, true)]
        {
            let diff = node.send(key.diff(from, to)).await.expect(200).value();
            assert_eq!((&diff["unified"], &diff["equal"]), (&Value::Null, &json!(equal)), "{from} {to}");
            assert_eq!(diff["from_sha256"] == diff["to_sha256"], equal, "{diff}");
        }
    }
}

#[tokio::test]
async fn a_key_is_rolled_back_to_a_version_and_that_is_a_new_version() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let key = TestKey::new("rolled-back", node);
        let before = node.revision().await;
        let old = node.send(raw_request("PUT", key.config()).header("Content-Type", "text/old").body("old"));
        let old = old.await.expect(201).etag();
        let new = key.put(node, "new").await;

        let rolled = node.send(key.rollback(old).header("Holdfast-Managed-By", "me")).await.expect(200);
        let expected =
            json!({ "key": key.0, "create_revision": old, "mod_revision": rolled.etag(), "version": 3 });
        assert_eq!(rolled.value(), expected);
        assert!(new < rolled.etag() && rolled.etag() <= rolled.revision());
        let read = other_node.send(raw_request("GET", key.config())).await.expect(200);
        assert_eq!((read.text().as_str(), read.header("Content-Type")), ("old", Some("text/old")));
        let reported = versions(&other_node.send(raw_request("GET", key.history())).await.expect(200));
        assert_eq!((&reported[0]["managed_by"], reported[1].get("managed_by")), (&json!("me"), None));

        let mismatch = key.rollback(new).header("If-Match", format!("\"{new}\""));
        let mismatch = node.send(mismatch).await.rejected(412, "revision-mismatch");
        assert_eq!(mismatch["revision"], rolled.etag());
        let absent = key.rollback(new).header("If-None-Match", "*");
        node.send(absent).await.rejected(412, "revision-mismatch");
        let matching = key.rollback(new).header("If-Match", format!("\"{}\"", rolled.etag()));
        node.send(matching).await.expect(200);
        assert_eq!(node.send(raw_request("GET", key.config())).await.expect(200).text(), "new");
        let guarded = key.rollback(old).header("Holdfast-Guard", "lock=nobodys; token=1");
        node.send(guarded).await.rejected(412, "stale-token");

        let deleted = node.send(raw_request("DELETE", key.config())).await.expect(204).revision();
        for never in [before, deleted] {
            node.send(key.rollback(never)).await.rejected(404, "key-not-found");
        }
        node.send(key.rollback((1 << 53) - 1)).await.rejected(400, "future-revision");
        let reborn = node.send(key.rollback(new)).await.expect(200);
        assert_eq!(
            (&reborn.value()["version"], &reborn.value()["create_revision"]),
            (&json!(1), &json!(reborn.etag()))
        );
        assert_eq!(other_node.send(raw_request("GET", key.config())).await.expect(200).text(), "new");
        let nowhere =
            raw_request("POST", "/v1/namespaces/nowhere/rollback/a").json(&json!({ "to_revision": 1 }));
        node.send(nowhere).await.rejected(404, "namespace-not-found");
    }
}

#[tokio::test]
async fn a_replayed_rollback_returns_the_original_response_and_changes_nothing() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let key = TestKey::new("rolled-back-once", node);
        let old = key.put(node, "old").await;
        key.put(node, "new").await;
        let keyed = || key.rollback(old).header("Idempotency-Key", "roll");
        let first = node.send(keyed()).await.expect(200);
        let newest = key.put(node, "newest").await;
        let again = other_node.send(keyed()).await.expect(200);
        assert_eq!((again.etag(), again.body), (first.etag(), first.body));
        let read = node.send(raw_request("GET", key.config())).await.expect(200);
        assert_eq!((read.text().as_str(), read.etag()), ("newest", newest));
        for other in [
            key.rollback(newest),
            key.rollback(old).header("Holdfast-Managed-By", "another"),
            key.rollback(old).header("If-Match", "*"),
        ] {
            node.send(other.header("Idempotency-Key", "roll")).await.rejected(422, "idempotency-key-reused");
        }
    }
}

#[tokio::test]
async fn a_list_is_read_at_any_revision_that_is_kept() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = TestKey::new("listed-then", &node);
        let first = key.put(&node, "one").await;
        let second = key.put(&node, "two").await;
        let deleted = node.send(raw_request("DELETE", key.config())).await.expect(204).revision();
        for (at, values) in
            [(first - 1, vec![]), (first, vec!["one"]), (second, vec!["two"]), (deleted, vec![])]
        {
            let target = format!("{NAMESPACE}/config?prefix={}&values=true&at_revision={at}", key.0);
            let list = node.send(raw_request("GET", target)).await.expect(200).value();
            let items = list["items"].as_array().expect("items");
            let seen: Vec<_> = items.iter().map(|item| item["value"].as_str().expect("a value")).collect();
            assert_eq!((seen, &list["revision"]), (values, &json!(at)));
        }
        let future = format!("{NAMESPACE}/config?at_revision={}", (1_u64 << 53) - 1);
        node.send(raw_request("GET", future)).await.rejected(400, "future-revision");
    }
}
