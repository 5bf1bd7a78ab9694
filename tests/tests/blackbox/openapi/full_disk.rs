//! Every route that adds data says that there is no room for it, and what frees something goes on.

use holdfast_tests::harness::{Cluster, Metrics, NodeOptions};
use serde_json::json;

use super::{all_refused, refusing};
use crate::rest::wire::{Ask, ask, exchange};

/// More than any disk has, so that everything that is free is kept back. Such a reserve takes no room: it is never made.
const MORE_THAN_THERE_IS: &str = "1125899906842624";

#[tokio::test]
async fn a_node_without_room_refuses_what_adds_data_and_nothing_else() {
    let args = ["--disk-reserve-bytes", MORE_THAN_THERE_IS].map(str::to_owned).to_vec();
    let cluster = Cluster::start_with(1, &NodeOptions { args, env: vec![] }).await;
    let cluster = cluster.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[0].addresses().api;
    all_refused(api, refusing("disk-reserve"), 507, "disk-reserve").await;

    let sent = async |request: Ask| {
        exchange(api, &request.bytes()).await.unwrap_or_else(|error| panic!("{}: {error}", request.target))
    };
    let deletes = json!({ "success": [{ "delete": { "key": "a" } }] });
    sent(ask("POST", "/v1/namespaces/default/txn").json(&deletes)).await.expect(200);
    sent(ask("DELETE", "/v1/namespaces/default/config/a")).await.expect(204);
    sent(ask("DELETE", "/v1/namespaces/default/locks/l/claims/c")).await.expect(204);
    sent(ask("DELETE", "/v1/sessions/s")).await.expect(204);
    sent(ask("GET", "/v1/namespaces/default/config/a")).await.refused(404, "key-not-found");
    assert_eq!(sent(ask("GET", "/v1/cluster")).await.value()["disk"]["room"], "reserve");
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[0].ops_url()).await;
    let metrics = metrics.unwrap_or_else(|error| panic!("{error:#}"));
    assert_eq!(metrics.value("holdfast_disk_is_full", &[]), Some(1.0));
}
