//! Compaction of history, and the errors of reads below it. Each test has its own cluster with a short retention.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_tests::harness::{Cluster, Metrics, NodeOptions, Polled, poll};
use serde_json::{Value, json};

use super::wire::{RawRequest, RawResponse, exchange, raw_request};

const NAMESPACE: &str = "/v1/namespaces/default";
/// A compaction is due at once; a loaded machine needs a while for it.
const TIMEOUT: Duration = Duration::from_secs(30);

async fn cluster(size: usize, kept: &[&str]) -> Cluster {
    let often = ["--compaction-period-ms", "100"];
    let args = often.iter().chain(kept).map(|arg| (*arg).to_owned()).collect();
    let options = NodeOptions { args, env: vec![] };
    Cluster::start_with(size, &options).await.unwrap_or_else(|error| panic!("{error:#}"))
}

async fn send(api: SocketAddr, request: RawRequest) -> RawResponse {
    exchange(api, &request.bytes()).await.unwrap_or_else(|error| panic!("{request:?}: {error}"))
}

async fn put(api: SocketAddr, key: &str, value: &str) -> u64 {
    let reply = send(api, raw_request("PUT", format!("{NAMESPACE}/config/{key}")).body(value)).await;
    assert!([200, 201].contains(&reply.status), "{}", reply.shown());
    reply.etag()
}

/// The revisions of a key's versions, the oldest first; empty if it has no history.
async fn versions_of(api: SocketAddr, key: &str) -> Vec<u64> {
    let reply = send(api, raw_request("GET", format!("{NAMESPACE}/history/{key}"))).await;
    if reply.status == 404 {
        reply.rejected(404, "key-not-found");
        return Vec::new();
    }
    let body = reply.expect(200).value();
    let versions = body["versions"].as_array().expect("versions").iter().rev();
    versions.map(|version| version["mod_revision"].as_u64().expect("a revision")).collect()
}

async fn wait_versions(api: SocketAddr, key: &str, expected: &[u64]) {
    let reached = poll("the compaction", TIMEOUT, async || {
        let found = versions_of(api, key).await;
        if found == expected { Polled::Ready(()) } else { Polled::NotYet(format!("{found:?}")) }
    });
    reached.await.unwrap_or_else(|error| panic!("{error:#}"));
}

fn at(key: &str, revision: u64) -> RawRequest {
    raw_request("GET", format!("{NAMESPACE}/config/{key}?at_revision={revision}"))
}

#[tokio::test]
async fn compacted_reads_report_the_oldest_revision_and_retained_versions_stay_readable() {
    let cluster = cluster(3, &["--found-history-versions", "2", "--found-history-ms", "1"]).await;
    let nodes = cluster.nodes();
    let api = nodes[0].addresses().api;
    let kept = put(api, "kept", "for ever").await;
    put(api, "gone", "soon").await;
    let mut busy = Vec::new();
    for n in 1..=6 {
        busy.push(put(api, "busy", &format!("v{n}")).await);
    }
    send(api, raw_request("DELETE", format!("{NAMESPACE}/config/gone"))).await.expect(204);
    // The newest two versions are retained by count; those of a deleted key only by age.
    wait_versions(api, "busy", &busy[4..]).await;
    wait_versions(api, "gone", &[]).await;
    let compacted =
        send(api, at("busy", busy[0])).await.rejected(410, "revision-compacted")["revision"].clone();
    let compacted = compacted.as_u64().expect("the oldest readable revision");
    assert!(busy[5] < compacted, "the delete was dropped with what it deleted");

    for node in nodes {
        let api = node.addresses().api;
        let gone =
            |reply: RawResponse| assert_eq!(reply.rejected(410, "revision-compacted")["revision"], compacted);
        for revision in [1, busy[0], busy[3]] {
            gone(send(api, at("busy", revision)).await);
        }
        gone(send(api, at("gone", busy[0])).await);
        // Below the compacted revision, the absence of a key cannot be confirmed, but a retained version can still be
        // read.
        gone(send(api, at("never", busy[0])).await);
        send(api, at("never", compacted)).await.rejected(404, "key-not-found");
        for (key, revision, value) in
            [("kept", kept, "for ever"), ("busy", busy[4], "v5"), ("busy", compacted, "v6")]
        {
            let read = send(api, at(key, revision)).await.expect(200);
            assert_eq!(read.text(), value, "{key} at {revision}");
        }
        gone(send(api, raw_request("GET", format!("{NAMESPACE}/config?at_revision={}", busy[5]))).await);
        gone(send(api, raw_request("GET", format!("{NAMESPACE}/config?cursor={}.a", busy[5]))).await);
        let list = send(api, raw_request("GET", format!("{NAMESPACE}/config?at_revision={compacted}"))).await;
        assert_eq!(list.expect(200).value()["items"].as_array().map(Vec::len), Some(2));
        let diff =
            |from: u64, to: u64| raw_request("GET", format!("{NAMESPACE}/diff/busy?from={from}&to={to}"));
        gone(send(api, diff(busy[0], busy[5])).await);
        gone(send(api, diff(busy[5], busy[0])).await);
        assert_eq!(send(api, diff(busy[4], busy[5])).await.expect(200).value()["equal"], false);
        let rollback = |to: u64| {
            let body = json!({ "to_revision": to });
            raw_request("POST", format!("{NAMESPACE}/rollback/busy")).json(&body).header("If-Match", "*")
        };
        gone(send(api, rollback(busy[0])).await);
    }
    let rolled =
        raw_request("POST", format!("{NAMESPACE}/rollback/kept")).json(&json!({ "to_revision": kept }));
    let rolled = send(api, rolled).await.expect(200);
    assert_eq!(rolled.value()["version"], 2);

    let mut slices = 0.0;
    for node in nodes {
        let caught_up = format!("{NAMESPACE}/config/kept?min_revision={}", rolled.etag());
        send(node.addresses().api, raw_request("GET", caught_up)).await.expect(200);
        let metrics = Metrics::scrape(cluster.http(), &node.ops_url()).await.expect("metrics");
        let gauge = |name: &str| metrics.value(name, &[]).unwrap_or_else(|| panic!("no {name}"));
        slices += gauge("holdfast_compaction_slices_total");
        let revision = gauge("holdfast_config_compacted_revision");
        assert!(f64::from(u32::try_from(compacted).expect("a small revision")) <= revision, "{revision}");
        assert!(gauge("holdfast_config_superseded_versions") >= 1.0);
        assert!(gauge("holdfast_config_history_bytes") >= 1.0);
    }
    assert!(slices >= 1.0, "no node proposed a compaction");
}

#[tokio::test]
async fn the_oldest_versions_are_compacted_first_at_the_byte_limit() {
    let cluster = cluster(1, &["--found-history-bytes", "2000"]).await;
    let api = cluster.nodes()[0].addresses().api;
    let value = "v".repeat(500);
    let mut written = Vec::new();
    for n in 0..10 {
        written.push(put(api, if n % 2 == 0 { "even" } else { "odd" }, &value).await);
    }
    // Three superseded values with their keys fit into 2,000 bytes, beside the two that are not superseded.
    wait_versions(api, "even", &[written[6], written[8]]).await;
    wait_versions(api, "odd", &[written[5], written[7], written[9]]).await;
    let read = |key: &'static str, revision: u64| send(api, at(key, revision));
    assert_eq!(read("odd", written[5]).await.expect(200).text(), value);
    let oldest: Value =
        read("even", written[4]).await.rejected(410, "revision-compacted")["revision"].clone();
    assert_eq!(oldest, written[6], "where the newest of the dropped ones was superseded");
}

#[tokio::test]
async fn a_backlog_of_history_is_deleted_in_small_entries() {
    let cluster = cluster(1, &[]).await;
    let post = async |path: &str, body: Value| {
        let url = format!("{}{NAMESPACE}/{path}", cluster.nodes()[0].api_url());
        cluster.http().post(url).json(&body).send().await.unwrap().error_for_status().unwrap();
    };
    for value in ["a", "b", "c", "d"] {
        let puts: Vec<_> = (0..1_000).map(|key| json!({ "key": key.to_string(), "value": value })).collect();
        post("batch", json!({ "put": puts })).await;
    }
    let applied = async || cluster.metric(0, "holdfast_raft_applied_index").await.unwrap();
    let before = applied().await;
    post("retention", json!({ "bytes": 1 })).await;
    let deleted = poll("30 trims of 100 versions", TIMEOUT, async || {
        let left = cluster.metric(0, "holdfast_config_superseded_versions").await.unwrap();
        let entries = applied().await - before;
        if left == 0.0 && entries >= 30.0 {
            Polled::Ready(())
        } else {
            Polled::NotYet(format!("{left} left after {entries}"))
        }
    });
    deleted.await.unwrap();
}
