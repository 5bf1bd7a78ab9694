//! Batches; the deletion, diff, rollback and history of a prefix; messages; and the watch of one key.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use holdfast_api::client::{Client, PrefixOptions, TxnOptions, Watch, WatchItem};
use holdfast_api::config::{BatchPut, BatchRequest};
use holdfast_api::path::segment;
use holdfast_api::query::{EventsQuery, Initial, WatchQuery};
use holdfast_api::watch::{Change, ChangeEvent};
use holdfast_tests::harness::Cluster;
use serde_json::{Value, json};

use super::fixture::{NodeClient, RestFixture};
use super::wire::{RawRequest, RawResponse, exchange, raw_request};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A namespace of one test, reached through one node.
pub(super) struct TestNamespace {
    pub(super) node: NodeClient,
    pub(super) name: String,
}

impl TestNamespace {
    pub(super) async fn create(node: NodeClient, name: &str) -> Self {
        let name = format!("{name}-{}", node.via);
        node.send(raw_request("PUT", format!("/v1/namespaces/{name}"))).await.expect(201);
        Self { node, name }
    }

    pub(super) fn request(&self, method: &str, target: &str) -> RawRequest {
        raw_request(method, format!("/v1/namespaces/{}/{target}", self.name))
    }

    pub(super) async fn send(&self, method: &str, target: &str) -> RawResponse {
        self.node.send(self.request(method, target)).await
    }

    pub(super) async fn json(&self, method: &str, target: &str, body: Value) -> RawResponse {
        self.node.send(self.request(method, target).json(&body)).await
    }

    pub(super) async fn put(&self, target: &str, value: &str) -> RawResponse {
        self.node.send(self.request("PUT", &format!("config/{target}")).body(value)).await
    }

    /// Returns all items as `key=value`.
    pub(super) async fn items(&self) -> Vec<String> {
        let list = self.send("GET", "config?values=true").await.expect(200).value();
        let item = |item: &Value| format!("{}={}", text(&item["key"]), text(&item["value"]));
        list["items"].as_array().into_iter().flatten().map(item).collect()
    }

    /// Returns the entries of the list `field` on all pages.
    async fn pages(&self, target: &str, field: &str) -> Vec<Value> {
        let mut entries = Vec::new();
        let mut cursor = String::new();
        loop {
            let page =
                self.send("GET", &format!("{target}&limit=1&cursor={cursor}")).await.expect(200).value();
            entries.extend(page[field].as_array().into_iter().flatten().cloned());
            let Some(next) = page["next_cursor"].as_str() else { return entries };
            cursor = segment(next);
        }
    }

    pub(super) fn client(&self) -> Result<Client> {
        Ok(Client::new([self.node.api().to_string()])?.with_attempt_timeout(TIMEOUT).with_deadline(TIMEOUT))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("-")
}

pub(super) fn puts(items: &[(&str, &str)]) -> Value {
    items.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

/// Returns the numbers of created, updated, deleted, unchanged and skipped keys.
fn counts(response: &RawResponse) -> Value {
    assert_eq!(response.status, 200, "{}", response.shown());
    ["created", "updated", "deleted", "unchanged", "skipped"]
        .iter()
        .map(|name| response.value()[name].clone())
        .collect()
}

async fn next_change(watch: &mut Watch<Change>) -> Result<ChangeEvent<Change>> {
    let next = async {
        loop {
            if let WatchItem::Change(event) = watch.next().await? {
                return Ok(event);
            }
        }
    };
    tokio::time::timeout(TIMEOUT, next).await?
}

#[tokio::test]
async fn a_batch_of_2000_keys_and_2_mib_is_one_revision_and_one_event() -> Result<()> {
    let fixture = RestFixture::shared().await;
    let [follower, _] = fixture.both().await;
    let space = TestNamespace::create(follower, "large-batch").await;
    let client = space.client()?;
    let name = &space.name;
    let from_revision = Some(space.node.revision().await);
    let mut watch = client.watch_config(name, &WatchQuery { from_revision, ..WatchQuery::default() });
    // JSON makes six bytes of a control character, and base64 of a byte that is not UTF-8.
    let value = |number: usize| vec![[0x01, 0xff, b'x', 0xfe][number % 4]; 1_049];
    let put = |number| BatchPut {
        key: format!("app/{number:04}"),
        value: value(number),
        content_type: None,
        managed_by: None,
    };
    let batch = BatchRequest { put: (0..2_000).map(put).collect(), ..BatchRequest::default() };
    let written = client.write_batch(name, &batch, &TxnOptions::default()).await?.value;
    let event = next_change(&mut watch).await?;
    ensure!(
        (written.created, event.revision, event.changes.len()) == (2_000, written.revision, 2_000),
        "{written:?}"
    );
    for (change, put) in event.changes.iter().zip(&batch.put) {
        let Change::Put(item) = change else { bail!("{change:?}") };
        ensure!(
            item.key == put.key
                && item.value.as_ref() == Some(&put.value)
                && item.mod_revision == written.revision
        );
    }
    let deleted = client.delete_prefix(name, "app/", &PrefixOptions::default()).await?.value;
    let event = next_change(&mut watch).await?;
    ensure!(
        (deleted.deleted, event.revision, event.changes.len()) == (2_000, deleted.revision, 2_000),
        "{deleted:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_batch_prunes_checks_its_conditions_and_is_applied_once() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let space = TestNamespace::create(node, "batch").await;
        let put = puts(&[("app/a", "1"), ("app/b", "2"), ("app/c", "3"), ("apple", "4"), ("old", "5")]);
        let first =
            space.json("POST", "batch", json!({ "put": put })).await.expect(200).value()["revision"].clone();
        // A change outside the prefix does not fail the condition.
        space.put("apple", "6").await.expect(200);
        let put = puts(&[("app/a", "1"), ("app/b", "7"), ("app/d", "8")]);
        let body = json!({ "put": put, "delete": ["old", "none"], "prefix": "app/", "prune": true, "unchanged_since": first });
        let keyed = space.request("POST", "batch").header("Idempotency-Key", "deploy").json(&body);
        let second = space.node.send(keyed.clone()).await;
        assert_eq!(counts(&second).as_array().expect("a list")[..3], [1, 1, 2]);
        assert_eq!(space.items().await, ["app/a=1", "app/b=7", "app/d=8", "apple=6"]);
        assert_eq!(
            json!(space.send("GET", "config/app/a").await.etag()),
            first,
            "an equal value is not written again"
        );

        assert_eq!(space.node.send(keyed).await.expect(200).value(), second.value());
        let problem = space.json("POST", "batch", body).await.rejected(412, "revision-mismatch");
        assert_eq!(problem["revision"], second.value()["revision"]);

        let claim =
            space.json("PUT", "locks/deploy/claims/mine", json!({ "ttl_ms": 600_000 })).await.expect(201);
        let token = claim.value()["fencing_token"].as_u64().expect("a token");
        let guarded = |token: u64| {
            space
                .request("DELETE", "prefix?prefix=app/")
                .header("Holdfast-Guard", format!("lock=deploy; token={token}"))
        };
        space.node.send(guarded(token - 1)).await.rejected(412, "stale-token");
        assert_eq!(counts(&space.node.send(guarded(token)).await), json!([0, 0, 3, 0, 0]));
        assert_eq!(space.items().await, ["apple=6"]);
    }
}

#[tokio::test]
async fn an_invalid_write_of_many_keys_names_its_mistake_and_changes_nothing() {
    let fixture = RestFixture::shared().await;
    let [follower, _] = fixture.both().await;
    let space = TestNamespace::create(follower, "bad-batch").await;
    space.put("kept", "1").await.expect(201);
    let good = puts(&[("a", "1")]);
    let many: Vec<String> = (0..10_001).map(|number| number.to_string()).collect();
    for (body, status, code, pointer) in [
        (json!({ "put": good, "delete": ["a"] }), 400, "invalid-field", "/delete/0"),
        (json!({ "put": puts(&[("a", "1"), ("b//c", "2")]) }), 400, "invalid-name", "/put/1/key"),
        (json!({ "put": [{ "key": "a" }] }), 400, "invalid-field", "/put/0"),
        (json!({ "put": good, "prune": true }), 400, "invalid-field", "/prefix"),
        (json!({ "put": good, "prefix": "app/" }), 400, "invalid-field", "/prefix"),
        (json!({ "put": good, "delete": many }), 413, "too-large", "/delete"),
    ] {
        assert_eq!(space.json("POST", "batch", body).await.rejected(status, code)["pointer"], pointer);
    }
    for query in ["", "?prefix=", "?all=true", "?prefix=&all=false"] {
        space.send("DELETE", &format!("prefix{query}")).await.rejected(400, "invalid-field");
        space
            .json("POST", &format!("prefix/rollback{query}"), json!({ "to_revision": 1 }))
            .await
            .rejected(400, "invalid-field");
    }
    space.put(&format!("a?message={}", "x".repeat(1_025)), "1").await.rejected(400, "invalid-field");
    assert_eq!(space.items().await, ["kept=1"]);
    assert_eq!(counts(&space.send("DELETE", "prefix?prefix=&all=true").await), json!([0, 0, 1, 0, 0]));
}

#[tokio::test]
async fn a_prefix_with_too_many_keys_is_not_deleted_in_part() {
    let cluster = Cluster::start(1).await.unwrap_or_else(|error| panic!("{error:#}"));
    let send = async |method, target: &str, body: Value| {
        let request = raw_request(method, format!("/v1/namespaces/default/{target}")).json(&body);
        exchange(cluster.nodes()[0].addresses().api, &request.bytes()).await.expect("a response")
    };
    let put: Value =
        (0..10_000).map(|number| json!({ "key": format!("ab/{number}"), "value": "" })).collect();
    send("POST", "batch", json!({ "put": put })).await.expect(200);
    send("PUT", "config/ac", json!({})).await.expect(201);
    send("DELETE", "prefix?prefix=a", json!({})).await.rejected(413, "too-large");
    assert_eq!(counts(&send("DELETE", "prefix?prefix=ab/", json!({})).await), json!([0, 0, 10_000, 0, 0]));
}

#[tokio::test]
async fn a_deployment_is_compared_and_undone_as_one_revision() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let space = TestNamespace::create(node, "deployment").await;
        let deploy = async |message: &str, items: &[(&str, &str)]| {
            let body = json!({ "put": puts(items), "prefix": "app/", "prune": true });
            space.json("POST", &format!("batch?message={message}"), body).await.expect(200).value()["revision"].clone()
        };
        let first = deploy("one", &[("app/a", "1"), ("app/b", "2"), ("app/same", "3")]).await;
        let second = deploy("two", &[("app/b", "4"), ("app/c", "5"), ("app/same", "3")]).await;
        space.put("apple", "6").await.expect(201);
        let changes = space.pages(&format!("prefix/diff?prefix=app/&from={first}"), "changes").await;
        let change = |change: &Value| {
            [&change["key"], &change["from"]["value"], &change["to"]["value"]].map(text).join(" ")
        };
        assert_eq!(changes.iter().map(change).collect::<Vec<_>>(), ["app/a 1 -", "app/b 2 4", "app/c - 5"]);

        let managed =
            space.request("PUT", "config/app/managed").header("Holdfast-Managed-By", "git").body("7");
        let managed = space.node.send(managed).await.expect(201).etag();
        let undone = space
            .json("POST", "prefix/rollback?prefix=app/&message=undo", json!({ "to_revision": first }))
            .await;
        assert_eq!(counts(&undone).as_array().expect("a list")[..3], [1, 1, 1]);
        assert_eq!(undone.value()["skipped"], 1);
        assert_eq!(space.items().await, ["app/a=1", "app/b=2", "app/managed=7", "app/same=3", "apple=6"]);

        let revisions = space.pages("prefix/history?prefix=app/", "revisions").await;
        let row = |row: &Value| {
            json!([row["revision"], row["created"], row["updated"], row["deleted"], row["message"]])
        };
        let expected = [
            json!([undone.value()["revision"], 1, 1, 1, "undo"]),
            json!([managed, 1, 0, 0, null]),
            json!([second, 1, 1, 1, "two"]),
            json!([first, 3, 0, 0, "one"]),
        ];
        assert_eq!(revisions.iter().map(row).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn every_write_of_a_key_records_its_message() {
    const MESSAGE: &str = "Größe 大 🙂 a+b&c=100%\n\n<b>\"second\"</b>\u{1b}";
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let space = TestNamespace::create(node, "messages").await;
        let first = space.put(&format!("a?message={}", segment(MESSAGE)), "1").await.expect(201).etag();
        space.put("a", "2").await.expect(200);
        space.send("DELETE", "config/a?message=delete").await.expect(204);
        space.json("POST", "rollback/a?message=roll+back", json!({ "to_revision": first })).await.expect(200);
        let txn = json!({ "success": [{ "put": { "key": "a", "value": "3" } }] });
        space.json("POST", "txn?message=txn", txn).await.expect(200);
        space.send("DELETE", "prefix?prefix=a&message=prefix").await.expect(200);
        let versions = space.pages("history/a?consistency=linearizable", "versions").await;
        let messages: Vec<&str> = versions.iter().map(|version| text(&version["message"])).collect();
        assert_eq!(messages, ["prefix", "txn", "roll back", "delete", "-", MESSAGE]);
    }
}

#[tokio::test]
async fn a_watch_of_one_key_ignores_the_keys_that_start_with_it() -> Result<()> {
    let fixture = RestFixture::shared().await;
    let [follower, _] = fixture.both().await;
    let space = TestNamespace::create(follower, "exact-watch").await;
    let write = async |value| {
        let put = puts(&[("a+b", value), ("a+b/c", value), ("a+bc", value), ("a", value)]);
        space.json("POST", "batch", json!({ "put": put })).await.expect(200).value()["revision"].clone()
    };
    write("1").await;
    let query = EventsQuery { initial: Some(Initial::State), ..EventsQuery::default() };
    let mut watch = space.client()?.watch_key(&space.name, "a+b", &query);
    let WatchItem::State(state) = watch.next().await? else { bail!("the state is not first") };
    ensure!(state.items.iter().map(|item| &item.key).eq(["a+b"]), "{state:?}");
    space.put("a+bc", "2").await.expect(200);
    let revision = write("3").await;
    // A resumed watch reads the stored events instead of the live ones.
    let position = watch.position().expect("a state has an id");
    for mut watch in [watch, space.client()?.watch_key(&space.name, "a+b", &query).after(position)] {
        let event = next_change(&mut watch).await?;
        ensure!(event.revision == revision && event.changes.iter().map(Change::key).eq(["a+b"]), "{event:?}");
    }
    space.send("GET", "watch?key=a&prefix=b").await.rejected(400, "invalid-field");
    space.send("GET", "watch?key=a/").await.rejected(400, "invalid-name");
    Ok(())
}
