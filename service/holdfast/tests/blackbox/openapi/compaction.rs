//! Every route that reads history reports when that history is compacted.

use std::time::Duration;

use holdfast_tests::harness::openapi::SampleRequest;
use holdfast_tests::harness::{Cluster, EventStream, NodeOptions, Polled, poll};
use serde_json::json;

use super::{request, routes_with_error, set_unchanged_since};
use crate::rest::wire::{RawRequest, RawResponse, exchange, raw_request};

/// Flags for minimal retention and frequent compaction.
const MINIMAL_RETENTION: [&str; 10] = [
    "--compaction-period-ms",
    "100",
    "--found-history-versions",
    "1",
    "--found-history-ms",
    "1",
    "--found-events",
    "1",
    "--found-events-ms",
    "1",
];

#[tokio::test]
async fn every_route_rejects_a_compacted_revision() {
    let options = NodeOptions { args: MINIMAL_RETENTION.map(str::to_owned).to_vec(), env: vec![] };
    let cluster = Cluster::start_with(1, &options).await.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[0].addresses().api;
    let send = async |request: RawRequest| -> RawResponse {
        let response = exchange(api, &request.bytes()).await;
        response.unwrap_or_else(|error| panic!("{} {}: {error}", request.method, request.target))
    };
    // Create the objects that the samples name, each with some history: an item, a session, a lock and an election.
    send(raw_request("PUT", "/v1/sessions/worker-7").json(&json!({ "ttl_ms": 600_000 }))).await.expect(201);
    let item = "/v1/namespaces/default/config/app%2Fsettings";
    let first = send(raw_request("PUT", item).body("0")).await.expect(201).etag();
    for round in 0..5 {
        send(raw_request("PUT", item).body(round.to_string())).await.expect(200);
        for claims in ["locks/jobs%2Fnightly/claims", "elections/scheduler/candidates"] {
            let claim = format!("/v1/namespaces/default/{claims}/c{round}");
            send(raw_request("PUT", &claim).json(&json!({ "session": "worker-7" }))).await.expect(201);
            send(raw_request("DELETE", &claim)).await.expect(204);
        }
    }
    for operation in routes_with_error("revision-compacted") {
        let mut sample = SampleRequest::of(operation);
        let query =
            ["at_revision", "from_revision", "from"].into_iter().find(|name| sample.takes("query", name));
        match query {
            Some(name) => sample.query = vec![format!("{name}={first}")],
            None if set_unchanged_since(&mut sample, first) => {}
            None => {
                let body = json!({ "to_revision": first }).to_string();
                sample.body = Some(("application/json".to_owned(), body.into_bytes()));
            }
        }
        // Compaction is due at once; a loaded machine needs a while for it.
        let gone = poll("the history to be compacted", Duration::from_secs(30), async || {
            let problem = if operation.path.ends_with("/events") || operation.path.ends_with("/watch") {
                let url = format!("http://{api}{}", sample.target());
                let opened = EventStream::open(cluster.http(), &url, None).await;
                match opened.unwrap_or_else(|error| panic!("{}: {error:#}", operation.name())) {
                    Ok(_) => return Polled::NotYet("the stream begins".to_owned()),
                    Err(rejected) => rejected.problem,
                }
            } else {
                let reply = send(request(&sample)).await;
                if reply.status < 300 {
                    return Polled::NotYet(reply.shown());
                }
                reply.value()
            };
            if problem["code"] == "revision-compacted" {
                Polled::Ready(())
            } else {
                Polled::NotYet(problem.to_string())
            }
        });
        gone.await.unwrap_or_else(|error| panic!("{}: {error:#}", operation.name()));
    }
}

#[tokio::test]
async fn the_history_of_a_namespace_can_be_limited_and_erased() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    for (route, body) in [("retention", json!({ "versions": 200 })), ("erase", json!({ "prefix": "app/" }))] {
        let request = raw_request("POST", format!("/v1/namespaces/default/{route}")).json(&body);
        exchange(cluster.nodes()[0].addresses().api, &request.bytes()).await?.expect(200);
    }
    Ok(())
}

#[tokio::test]
async fn the_retention_of_the_cluster_can_be_set() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let address = cluster.nodes()[0].addresses().api;
    let set = raw_request("POST", "/v1/cluster/retention").json(&json!({ "versions": 200 }));
    for request in [set, raw_request("GET", "/v1/cluster/retention")] {
        let response = exchange(address, &request.bytes()).await?;
        assert_eq!(response.expect(200).value()["versions"], 200);
    }
    Ok(())
}
