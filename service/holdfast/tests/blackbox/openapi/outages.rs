//! The errors of every route when there is no cluster, no leader or no response, and during shutdown.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest};
use holdfast_tests::harness::{Binary, Cluster, Node, NodeOptions, Polled, Relay, Scratch, poll};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::{all_rejected, request, routes_with_error};
use crate::rest::wire::{RawRequest, RawResponse, connect, exchange, raw_request, read_response};

const LOG_PATH: &str = "/v1/cluster/log";

fn api(cluster: &Cluster, index: usize) -> SocketAddr {
    cluster.nodes()[index].addresses().api
}

#[tokio::test]
async fn a_node_without_a_cluster_returns_not_bootstrapped_on_every_route() {
    let cluster = Cluster::launch(1, &NodeOptions::default()).await;
    let cluster = cluster.unwrap_or_else(|error| panic!("{error:#}"));
    all_rejected(api(&cluster, 0), routes_with_error("not-bootstrapped"), 503, "not-bootstrapped").await;
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn every_read_distinguishes_an_unknown_outcome_from_no_leader() {
    check_unknown_outcome_and_no_leader(|route| route.method.eq_ignore_ascii_case("GET")).await;
}

/// Apart from the reads: lists that wait for the leader hold all scan permits, and some writes need one before they are sent.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn every_write_distinguishes_an_unknown_outcome_from_no_leader() {
    check_unknown_outcome_and_no_leader(|route| !route.method.eq_ignore_ascii_case("GET")).await;
}

async fn check_unknown_outcome_and_no_leader(is_selected: fn(&ApiOperation) -> bool) {
    let routes_with_error = |code| {
        let mut routes = routes_with_error(code);
        routes.retain(|route| is_selected(route));
        routes
    };
    // A follower forwards to a paused leader only until its election timeout, so all requests must arrive within that.
    let args = ["--raft-election-ms-min=2000", "--raft-election-ms-max=2100"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(3, &NodeOptions { args, env: vec![] })
        .await
        .unwrap_or_else(|error| panic!("{error:#}"));
    let leader = cluster.wait_leader().await.unwrap_or_else(|error| panic!("{error:#}"));
    let asked = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.node_mut(other).kill().unwrap_or_else(|error| panic!("{error:#}"));
    // This opens the connection for forwarding, whose handshake a paused leader would not complete.
    sent(api(&cluster, asked), raw_request("GET", "/v1/namespaces")).await.expect(200);
    // The paused leader accepts forwarded requests and never responds, so their outcome is unknown.
    cluster.node_mut(leader).pause().unwrap_or_else(|error| panic!("{error:#}"));
    all_rejected(api(&cluster, asked), routes_with_error("outcome-unknown"), 504, "outcome-unknown").await;
    // With the leader dead, no node accepts a request, so each is definitely not applied.
    cluster.node_mut(leader).kill().unwrap_or_else(|error| panic!("{error:#}"));
    // A member serves its log without a leader.
    let mut needing_leader = routes_with_error("no-leader");
    needing_leader.retain(|route| !route.path.starts_with(LOG_PATH));
    all_rejected(api(&cluster, asked), needing_leader, 503, "no-leader").await;
}

#[tokio::test]
async fn a_standby_does_not_serve_the_log() -> anyhow::Result<()> {
    let primary = Cluster::start(1).await?;
    let args = vec![format!("--standby-of={}", primary.endpoints().join(","))];
    let standby = Cluster::launch(1, &NodeOptions { args, env: vec![] }).await?;
    let mut routes = routes_with_error("no-leader");
    routes.retain(|route| route.path.starts_with(LOG_PATH));
    assert_eq!(routes.len(), 2);
    all_rejected(api(&standby, 0), routes, 503, "no-leader").await;
    Ok(())
}

#[tokio::test]
async fn a_retired_cluster_renews_no_session() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let leader = cluster.wait_leader().await?;
    let address = api(&cluster, leader);
    let id = sent(address, raw_request("GET", "/v1/cluster")).await.value()["cluster_id"].clone();
    for request in [
        raw_request("POST", "/v1/cluster/revision").json(&json!({ "cluster_id": id, "revision": 1_000 })),
        raw_request("POST", "/v1/cluster/state").json(&json!({ "cluster_id": id, "change": "retire" })),
    ] {
        sent(address, request).await.expect(200);
    }
    let keepalives = raw_request("POST", "/v1/keepalives").json(&json!({ "sessions": ["a", "b"] }));
    sent(address, keepalives).await.rejected(503, "no-leader");
    Ok(())
}

/// The number of connections to an address and the bytes on them that the server has not read, from proc_net_tcp(5).
fn unread(address: SocketAddr) -> (usize, u64) {
    let table = std::fs::read_to_string("/proc/net/tcp").expect("read /proc/net/tcp");
    let port = format!(":{:04X}", address.port());
    let of_server = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let established = of_server.filter(|fields| fields[1].ends_with(&port) && fields[3] == "01");
    let waiting = established.map(|fields| {
        let (_, received) = fields[4].split_once(':').expect("two queues");
        u64::from_str_radix(received, 16).expect("a number in hex")
    });
    waiting.fold((0, 0), |(connections, bytes), more| (connections + 1, bytes + more))
}

#[tokio::test]
async fn a_node_that_shuts_down_rejects_new_requests_on_every_route() {
    let mut cluster = Cluster::start(1).await.unwrap_or_else(|error| panic!("{error:#}"));
    let api = api(&cluster, 0);
    // Send only the first bytes of each request: the node must respond to it, but does not know its route yet.
    let mut begun = Vec::new();
    for operation in routes_with_error("shutting-down") {
        let bytes = request(&SampleRequest::of(operation)).bytes();
        let mut stream = connect(api).await;
        stream.write_all(&bytes[..4]).await.expect("it goes out");
        begun.push((operation, stream, bytes));
    }
    let read = poll("the node to read them", Duration::from_secs(20), async || match unread(api) {
        (connections, 0) if begun.len() <= connections => Polled::Ready(()),
        other => Polled::NotYet(format!("connections and bytes: {other:?}")),
    });
    read.await.unwrap_or_else(|error| panic!("{error:#}"));
    cluster.node_mut(0).terminate().unwrap_or_else(|error| panic!("{error:#}"));
    let closed = poll("the node to take no connection", Duration::from_secs(5), async || {
        match TcpStream::connect(api).await {
            Ok(_) => Polled::NotYet("it takes one".to_owned()),
            Err(_) => Polled::Ready(()),
        }
    });
    closed.await.unwrap_or_else(|error| panic!("{error:#}"));
    for (operation, mut stream, bytes) in begun {
        stream.write_all(&bytes[4..]).await.unwrap_or_else(|error| panic!("{}: {error}", operation.name()));
        let response = read_response(&mut stream).await;
        let response = response.unwrap_or_else(|error| panic!("{}: {error}", operation.name()));
        response.validate_response(&operation.method, &SampleRequest::of(operation).target());
        response.rejected(503, "shutting-down");
        assert!(response.header("Retry-After").is_some(), "{}", response.shown());
    }
    let ended = cluster.node_mut(0).wait_exit(Duration::from_secs(30)).await;
    assert!(ended.unwrap_or_else(|error| panic!("{error:#}")).success());
}

/// The relay address at which the leader reaches the node. All of 127.0.0.0/8 is loopback.
const OTHER_HOST: &str = "127.0.0.2";

async fn sent(address: SocketAddr, request: RawRequest) -> RawResponse {
    let response = exchange(address, &request.bytes()).await;
    response.unwrap_or_else(|error| panic!("{} {}: {error}", request.method, request.target))
}

#[tokio::test]
async fn a_stream_does_not_start_on_a_node_that_cannot_catch_up() {
    let cluster = Cluster::start(1).await.unwrap_or_else(|error| panic!("{error:#}"));
    let leader = api(&cluster, 0);
    let scratch = Scratch::durable().unwrap_or_else(|error| panic!("{error:#}"));
    let binary = Binary::locate().unwrap_or_else(|error| panic!("{error:#}"));
    let args = ["--advertise-host", OTHER_HOST].map(str::to_owned).to_vec();
    let options = NodeOptions { args, env: vec![] };
    let mut node =
        Node::new(&binary, scratch.path(), "far", options).unwrap_or_else(|error| panic!("{error:#}"));
    node.start().unwrap_or_else(|error| panic!("{error:#}"));
    let near = node.addresses();
    let seen_at = SocketAddr::new(OTHER_HOST.parse().expect("an address"), near.peer.port());
    let relay = Relay::start(seen_at, near.peer).await.unwrap_or_else(|error| panic!("{error:#}"));

    let up = poll("the node to respond", Duration::from_secs(20), async || {
        match exchange(near.api, &raw_request("GET", "/v1/cluster").bytes()).await {
            Ok(response) => Polled::Ready(response.value()["self"].clone()),
            Err(error) => Polled::NotYet(error.to_string()),
        }
    });
    let own = up.await.unwrap_or_else(|error| panic!("{error:#}"));
    let view = sent(leader, raw_request("GET", "/v1/cluster")).await.value();
    let body = json!({
        "id": own["id"], "name": own["name"], "api": own["api"], "peer": own["peer"], "gossip": own["gossip"],
        "role": "voter", "expected_membership_log_id": view["membership_log_id"],
    });
    sent(leader, raw_request("POST", "/v1/cluster/members").json(&body)).await.expect(200);
    sent(leader, raw_request("PUT", "/v1/sessions/worker-7").json(&json!({ "ttl_ms": 600_000 })))
        .await
        .expect(201);
    let revision = |view: &Value| view["revision"].as_u64().unwrap_or_default();
    let newest = revision(&sent(leader, raw_request("GET", "/v1/cluster")).await.value());
    let joined = poll("the node to have everything", Duration::from_secs(20), async || {
        let view = sent(near.api, raw_request("GET", "/v1/cluster")).await.value();
        if newest <= revision(&view) { Polled::Ready(()) } else { Polled::NotYet(view.to_string()) }
    });
    joined.await.unwrap_or_else(|error| panic!("{error:#}"));

    // Cut only the leader's connection to the node. The node still reaches the leader, and learns that it is behind.
    drop(relay);
    sent(leader, raw_request("PUT", "/v1/namespaces/default/config/news").body("x")).await.expect(201);
    let streams = routes_with_error("revision-not-reached").into_iter();
    let streams =
        streams.filter(|operation| !SampleRequest::of(operation).takes("query", "min_revision")).collect();
    all_rejected(near.api, streams, 503, "revision-not-reached").await;
}
