//! Config items: written, read, compared, guarded, deleted.

use serde_json::json;

use super::fixture::{NodeClient, RestFixture};
use super::wire::raw_request;

const CONFIG: &str = "/v1/namespaces/default/config";
const VALUE_BYTES_MAX: usize = 1 << 20;

fn key(name: &str, node: &NodeClient) -> String {
    format!("{CONFIG}/{name}/{}", node.via)
}

#[tokio::test]
async fn a_value_is_created_replaced_read_and_deleted() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, other_node) in [(&follower, &leader), (&leader, &follower)] {
        let key = key("life", node);
        node.send(raw_request("GET", &key)).await.rejected(404, "key-not-found");
        let created = node
            .send(raw_request("PUT", &key).header("Content-Type", "text/plain; charset=utf-8").body("one"));
        let created = created.await.expect(201);
        assert_eq!(created.etag(), created.revision());
        let read = other_node.send(raw_request("GET", &key)).await.expect(200);
        assert_eq!((read.text().as_str(), read.etag()), ("one", created.etag()));
        assert_eq!(read.header("Content-Type"), Some("text/plain; charset=utf-8"));

        let replaced =
            node.send(raw_request("PUT", &key).header("Content-Type", "application/json").body("{not json"));
        let replaced = replaced.await.expect(200);
        assert!(created.etag() < replaced.etag());
        let read = other_node.send(raw_request("GET", &key)).await.expect(200);
        assert_eq!((read.text().as_str(), read.etag()), ("{not json", replaced.etag()));
        assert_eq!(read.header("Content-Type"), Some("application/json"));

        for (tags, status) in [
            (format!("\"{}\"", replaced.etag()), 304),
            (format!("W/\"{}\"", replaced.etag()), 304),
            (format!("\"1\", \"{}\"", replaced.etag()), 304),
            ("*".to_owned(), 304),
            (format!("\"{}\"", created.etag()), 200),
            ("\"1 2\"".to_owned(), 200),
            (replaced.etag().to_string(), 200),
        ] {
            let seen = node
                .send(raw_request("GET", &key).header("If-None-Match", tags.as_str()))
                .await
                .expect(status);
            assert_eq!(seen.etag(), replaced.etag(), "{tags}");
            assert_eq!(seen.body.is_empty(), status == 304, "{tags}");
        }

        let deleted = node.send(raw_request("DELETE", &key)).await.expect(204);
        assert!(replaced.etag() < deleted.revision());
        other_node.send(raw_request("GET", &key)).await.rejected(404, "key-not-found");
        let gone = raw_request("GET", &key).header("If-None-Match", format!("\"{}\"", replaced.etag()));
        other_node.send(gone).await.rejected(404, "key-not-found");
        let reborn = node.send(raw_request("PUT", &key).body("two")).await.expect(201);
        assert!(deleted.revision() < reborn.etag());
    }
}

#[tokio::test]
async fn a_missing_or_form_media_type_is_stored_as_octet_stream() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = key("typeless", &node);
        for media_type in [None, Some("application/x-www-form-urlencoded"), Some("")] {
            let put = raw_request("PUT", &key).body("a=b");
            let put = match media_type {
                None => put,
                Some(media_type) => put.header("Content-Type", media_type),
            };
            node.send(put).await;
            let read = node.send(raw_request("GET", &key)).await.expect(200);
            assert_eq!(read.header("Content-Type"), Some("application/octet-stream"), "{media_type:?}");
            assert_eq!(read.text(), "a=b");
        }
        let own =
            raw_request("PUT", &key).header("Content-Type", "application/vnd.example+yaml").body("a: b");
        node.send(own).await.expect(200);
        let read = node.send(raw_request("GET", &key)).await.expect(200);
        assert_eq!(read.header("Content-Type"), Some("application/vnd.example+yaml"));
    }
}

#[tokio::test]
async fn a_write_happens_only_at_the_revision_that_it_names() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = key("cas", &node);
        let mismatch = node.send(raw_request("PUT", &key).header("If-Match", "\"7\"").body("x")).await;
        assert_eq!(mismatch.rejected(412, "revision-mismatch")["revision"], 0);
        let mismatch = node.send(raw_request("PUT", &key).header("If-Match", "*").body("x")).await;
        assert_eq!(mismatch.rejected(412, "revision-mismatch")["revision"], 0);
        let first = node
            .send(raw_request("PUT", &key).header("If-None-Match", "*").body("1"))
            .await
            .expect(201)
            .etag();
        let mismatch = node.send(raw_request("PUT", &key).header("If-None-Match", "*").body("2")).await;
        assert_eq!(mismatch.rejected(412, "revision-mismatch")["revision"], first);
        let at = |revision: u64| format!("\"{revision}\"");
        let second = node
            .send(raw_request("PUT", &key).header("If-Match", at(first)).body("2"))
            .await
            .expect(200)
            .etag();
        for stale in [at(first), at(second + 1), at(0), at(u64::MAX)] {
            for method in ["PUT", "DELETE"] {
                let rejected = node.send(raw_request(method, &key).header("If-Match", stale.as_str())).await;
                assert_eq!(
                    rejected.rejected(412, "revision-mismatch")["revision"],
                    second,
                    "{method} {stale}"
                );
            }
        }
        let third =
            node.send(raw_request("PUT", &key).header("If-Match", "*").body("3")).await.expect(200).etag();
        assert_eq!(node.send(raw_request("GET", &key)).await.text(), "3");
        node.send(raw_request("DELETE", &key).header("If-Match", at(third))).await.expect(204);
        for condition in ["*".to_owned(), at(third)] {
            let rejected = node.send(raw_request("DELETE", &key).header("If-Match", condition)).await;
            assert_eq!(rejected.rejected(412, "revision-mismatch")["revision"], 0);
        }
    }
}

#[tokio::test]
async fn if_match_accepts_weak_tags_and_lists_on_reads_and_writes() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = key("tags", &node);
        let first = node.send(raw_request("PUT", &key).body("1")).await.expect(201).etag();
        let rollback =
            raw_request("POST", key.replace("/config/", "/rollback/")).json(&json!({ "to_revision": first }));
        let mut current = first;
        for (request, status) in [
            (raw_request("GET", &key), 200),
            (raw_request("PUT", &key), 200),
            (rollback, 200),
            (raw_request("DELETE", &key), 204),
        ] {
            let with = |tags: String| request.clone().header("If-Match", tags);
            for stale in ["W/\"1\"".to_owned(), format!("\"1\", \"{}\"", u64::MAX)] {
                assert_eq!(
                    node.send(with(stale)).await.rejected(412, "revision-mismatch")["revision"],
                    current
                );
            }
            let mut matching = with(format!("\"{}\", W/\"{current}\",\"1\"", u64::MAX));
            matching = matching.header("Idempotency-Key", "tags");
            let done = node.send(matching.clone()).await.expect(status);
            // After the write no tag matches, but a retry gets the stored response.
            let repeated = node.send(matching).await.expect(status);
            assert_eq!(repeated.header("ETag"), done.header("ETag"));
            current = done.header("ETag").map_or(0, |_| done.etag());
        }
        let absent = node.send(raw_request("PUT", &key).header("If-Match", "\"0\", \"1\"")).await;
        assert_eq!(absent.rejected(412, "revision-mismatch")["revision"], 0);
    }
}

#[tokio::test]
async fn deleting_an_absent_key_uses_no_revision() {
    let fixture = RestFixture::alone().await;
    for node in fixture.both().await {
        let key = key("absent", &node);
        let before = node.revision().await;
        for _ in 0..3 {
            let deleted = node.send(raw_request("DELETE", &key)).await.expect(204);
            assert_eq!(deleted.revision(), before);
        }
        node.send(raw_request("DELETE", &key).header("If-Match", "\"1\""))
            .await
            .rejected(412, "revision-mismatch");
        assert_eq!(node.revision().await, before);
    }
}

#[tokio::test]
async fn a_guarded_write_needs_the_token_that_holds_the_lock() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = key("guarded", &node);
        let lock = format!("guarded/{}", node.via);
        let claims = format!("/v1/namespaces/default/locks/guarded%2F{}/claims", node.via);
        let guard = |token: u64| format!("lock={lock}; token={token}");
        let own = json!({ "ttl_ms": 600_000 });
        let put = |guard: String| raw_request("PUT", &key).header("Holdfast-Guard", guard).body("x");
        node.send(put(guard(1))).await.rejected(412, "stale-token");

        let held = node.send(raw_request("PUT", format!("{claims}/a")).json(&own)).await.expect(201).value();
        let first = held["fencing_token"].as_u64().expect("a token");
        node.send(put(guard(first))).await.expect(201);
        node.send(put(format!("lock={lock};token={first}"))).await.expect(200);
        let rejected = node.send(put(guard(first + 1))).await.rejected(412, "stale-token");
        assert_eq!(rejected["fencing_token"], first, "the token that holds the lock");
        node.send(raw_request("DELETE", format!("{claims}/a"))).await.expect(204);
        // The last token of a free lock matches nothing.
        node.send(put(guard(first))).await.rejected(412, "stale-token");
        let held = node.send(raw_request("PUT", format!("{claims}/b")).json(&own)).await.expect(201).value();
        let second = held["fencing_token"].as_u64().expect("a token");
        for method in ["PUT", "DELETE"] {
            let stale = raw_request(method, &key).header("Holdfast-Guard", guard(first));
            node.send(stale).await.rejected(412, "stale-token");
        }
        // The lock of another namespace is another lock.
        let elsewhere = format!("/v1/namespaces/guarded-{}", node.via);
        node.send(raw_request("PUT", &elsewhere)).await.expect(201);
        let foreign =
            raw_request("PUT", format!("{elsewhere}/config/a")).header("Holdfast-Guard", guard(second));
        node.send(foreign.body("x")).await.rejected(412, "stale-token");
        let both = put(guard(second)).header("If-Match", "\"1\"");
        node.send(both).await.rejected(412, "revision-mismatch");
        node.send(raw_request("DELETE", &key).header("Holdfast-Guard", guard(second))).await.expect(204);
        node.send(raw_request("DELETE", format!("{claims}/b"))).await.expect(204);
    }
}

#[tokio::test]
async fn a_value_is_any_bytes_up_to_one_mebibyte() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = key("bytes", &node);
        let all: Vec<u8> = (0..=255).collect();
        let mut largest = vec![0xa5; VALUE_BYTES_MAX];
        for value in [Vec::new(), all, largest.clone()] {
            node.send(raw_request("PUT", &key).body(value.clone())).await;
            let read = node.send(raw_request("GET", &key)).await.expect(200);
            assert!(read.body == value, "{} bytes came back as {}", value.len(), read.body.len());
        }
        largest.push(0);
        node.send(raw_request("PUT", &key).body(largest)).await.rejected(413, "too-large");
        assert_eq!(node.send(raw_request("GET", &key)).await.body.len(), VALUE_BYTES_MAX);
        node.send(raw_request("DELETE", &key)).await.expect(204);
    }
}

#[tokio::test]
async fn keys_are_paths_of_any_text() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        for (sent, name) in [
            ("a%2Fb/c", "a/b/c"),
            ("%C3%B6%20%3F%23%25+&=", "ö ?#%+&="),
            ("...", "..."),
            (".a/..b", ".a/..b"),
            ("a:b;c@d,e'f(g)*", "a:b;c@d,e'f(g)*"),
            ("%F0%9F%94%92", "🔒"),
        ] {
            let target = format!("{CONFIG}/odd/{}/{sent}", node.via);
            node.send(raw_request("PUT", &target).body(name)).await.expect(201);
            assert_eq!(node.send(raw_request("GET", &target)).await.expect(200).text(), name);
            let prefix = format!("{CONFIG}?prefix=odd/{}/", node.via);
            let listed = node.send(raw_request("GET", prefix)).await.expect(200).value();
            assert_eq!(listed["items"].as_array().map(Vec::len), Some(1), "{listed}");
            assert_eq!(listed["items"][0]["key"], format!("odd/{}/{name}", node.via));
            node.send(raw_request("DELETE", &target)).await.expect(204);
        }
        let longest = format!("{CONFIG}/{}", "k".repeat(1_024));
        node.send(raw_request("PUT", &longest).body("x")).await;
        assert_eq!(node.send(raw_request("GET", &longest)).await.expect(200).text(), "x");
    }
}
