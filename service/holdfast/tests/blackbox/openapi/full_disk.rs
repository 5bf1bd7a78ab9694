//! On a full disk, every route that adds data fails with `disk-reserve`, and requests that free data succeed.

use holdfast_tests::harness::{Cluster, Metrics, NodeOptions};
use serde_json::json;

use super::{all_rejected, routes_with_error};
use crate::rest::wire::{RawRequest, exchange, raw_request};

/// Larger than any disk, so that all free space counts as reserved. A reserve of this size is never allocated.
const HUGE_RESERVE: &str = "1125899906842624";

#[tokio::test]
async fn a_node_without_free_space_rejects_only_requests_that_add_data() {
    let args = ["--disk-reserve-bytes", HUGE_RESERVE].map(str::to_owned).to_vec();
    let cluster = Cluster::start_with(1, &NodeOptions { args, env: vec![] }).await;
    let cluster = cluster.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[0].addresses().api;
    all_rejected(api, routes_with_error("disk-reserve"), 507, "disk-reserve").await;

    let sent = async |request: RawRequest| {
        exchange(api, &request.bytes()).await.unwrap_or_else(|error| panic!("{}: {error}", request.target))
    };
    let deletes = json!({ "success": [{ "delete": { "key": "a" } }] });
    sent(raw_request("POST", "/v1/namespaces/default/txn").json(&deletes)).await.expect(200);
    sent(raw_request("DELETE", "/v1/namespaces/default/config/a")).await.expect(204);
    sent(raw_request("DELETE", "/v1/namespaces/default/locks/l/claims/c")).await.expect(204);
    sent(raw_request("DELETE", "/v1/sessions/s")).await.expect(204);
    sent(raw_request("GET", "/v1/namespaces/default/config/a")).await.rejected(404, "key-not-found");
    assert_eq!(sent(raw_request("GET", "/v1/cluster")).await.value()["disk"]["room"], "reserve");
    let reserved = cluster.nodes()[0].data_dir().join("reserve").metadata().expect("a reserve file").len();
    assert!(reserved <= 1 << 30, "the reserve has taken {reserved} bytes");
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[0].ops_url()).await;
    let metrics = metrics.unwrap_or_else(|error| panic!("{error:#}"));
    assert_eq!(metrics.value("holdfast_disk_is_full", &[]), Some(1.0));
}
