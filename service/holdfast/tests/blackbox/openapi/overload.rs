//! Every route is rejected at its deadline when a node is overloaded.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest};
use holdfast_tests::harness::{Cluster, Metrics, NodeOptions, Polled, poll, raise_open_files};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;

use super::{all_rejected, request, routes_with_error};
use crate::rest::wire::{connect, exchange, raw_request};

/// The most permits that ordinary, administrative, and lock and session requests each get. The last two share a pool, and leave
/// each other a part of it.
const WORK_PERMITS: usize = 512;
const URGENT_PERMITS: usize = 512;
const LOCK_PERMITS: usize = 512;
const SHARED_PERMITS_MIN: usize = 768 * 4 / 5;
/// Extra requests of each kind, so that a permit that is released after a timeout is acquired again at once.
const SPARE: usize = 128;

fn is_stream(operation: &ApiOperation) -> bool {
    operation.path.ends_with("/events") || operation.path.ends_with("/watch")
}

/// Repeats a request on its own connection, whatever the response.
async fn repeat_forever(mut stream: tokio::net::TcpStream, request: Vec<u8>) {
    let mut response = [0; 4_096];
    while stream.write_all(&request).await.is_ok() {
        // All of these responses are short, and their content does not matter.
        if stream.read(&mut response).await.is_ok_and(|count| count == 0) {
            return;
        }
    }
}

/// Retries until the request is rejected as overloaded, because an attempt may get a permit that was just released. That one ends
/// together with the flood's requests, and so would its successor. So the attempts start on a schedule of their own.
async fn wait_overloaded(api: SocketAddr, operation: &'static ApiOperation) {
    let mut attempts = JoinSet::new();
    let mut schedule = tokio::time::interval(Duration::from_millis(1_500));
    let mut deadline = std::pin::pin!(tokio::time::sleep(Duration::from_secs(40)));
    let mut last = None;
    let rejected = loop {
        tokio::select! {
            _ = schedule.tick() => {
                attempts.spawn(async move { exchange(api, &request(&SampleRequest::of(operation)).bytes()).await });
            }
            Some(result) = attempts.join_next() => match result.expect("it does not panic") {
                Ok(response) if response.status == 429 => break response,
                other => last = Some(other),
            },
            () = &mut deadline => panic!("{} is not refused: {last:?}", operation.name()),
        }
    };
    rejected.rejected(429, "overloaded");
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_node_without_free_permits_rejects_everything_but_keepalives_and_releases() {
    raise_open_files();
    // A leader without its followers stays leader for three of these timeouts: long enough to try every route.
    let args =
        ["--raft-election-ms-min", "10000", "--raft-election-ms-max", "30000"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(2, &NodeOptions { args, env: vec![] })
        .await
        .unwrap_or_else(|error| panic!("{error:#}"));
    let leader = cluster.wait_leader().await.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[leader].addresses().api;
    let keep_alive = |bytes: Vec<u8>| {
        String::from_utf8(bytes).expect("it is text").replace("Connection: close\r\n", "").into_bytes()
    };
    let writes = WORK_PERMITS + SPARE;
    let releases = URGENT_PERMITS + SPARE;
    let mut connections = Vec::new();
    for number in 0..writes + releases + LOCK_PERMITS + SPARE {
        let request = if number < writes {
            raw_request("PUT", format!("/v1/namespaces/default/config/flood-{number}")).body("x")
        } else if writes + releases <= number {
            raw_request("PUT", format!("/v1/sessions/flood-{number}")).json(&serde_json::json!({}))
        } else {
            raw_request("POST", "/v1/namespaces/default/locks/flood/force-release")
                .json(&serde_json::json!({ "fencing_token": 1, "reason": "flood" }))
        };
        connections.push((connect(api).await, keep_alive(request.bytes())));
    }
    // Without a quorum no write completes, so none releases its permit.
    cluster.node_mut(1 - leader).pause().unwrap_or_else(|error| panic!("{error:#}"));
    let mut flood = JoinSet::new();
    for (connection, request) in connections {
        flood.spawn(repeat_forever(connection, request));
    }
    let http = cluster.http().clone();
    let ops = cluster.nodes()[leader].ops_url();
    let permits = f64::from(u32::try_from(WORK_PERMITS + SHARED_PERMITS_MIN).expect("they are few"));
    let full = poll("all permits to be in use", Duration::from_secs(30), async || {
        match Metrics::scrape(&http, &ops).await {
            Ok(metrics) => match metrics.value("holdfast_raft_proposals_pending", &[]) {
                Some(pending) if (permits..=1_280.0).contains(&pending) => Polled::Ready(()),
                pending => Polled::NotYet(format!("{pending:?} of {permits}")),
            },
            Err(error) => Polled::NotYet(format!("{error:#}")),
        }
    });
    full.await.unwrap_or_else(|error| panic!("{error:#}"));
    let operations = routes_with_error("overloaded").into_iter();
    join_all(operations.map(|operation| wait_overloaded(api, operation))).await;
    // Releases are admitted even beyond the leader's limit for other writes, and wait for the quorum.
    const RELEASES: u32 = 5_200;
    for number in 0..RELEASES {
        let release = raw_request("DELETE", format!("/v1/namespaces/default/locks/flood/claims/c{number}"));
        flood.spawn(repeat_forever(connect(api).await, keep_alive(release.bytes())));
    }
    let pending = "holdfast_raft_proposals_pending";
    let limit = Duration::from_secs(30);
    let admitted = cluster.wait_metric_above(leader, pending, RELEASES.into(), limit);
    admitted.await.unwrap_or_else(|error| panic!("{error:#}"));
}

#[tokio::test]
async fn a_node_at_its_stream_limit_rejects_new_streams() {
    let options = NodeOptions { args: ["--streams-max", "2"].map(str::to_owned).to_vec(), env: vec![] };
    let cluster = Cluster::start_with(1, &options).await.unwrap_or_else(|error| panic!("{error:#}"));
    let api = cluster.nodes()[0].addresses().api;
    let mut streams = Vec::new();
    for _ in 0..2 {
        let mut stream = connect(api).await;
        stream
            .write_all(&raw_request("GET", "/v1/namespaces/default/watch").bytes())
            .await
            .expect("it goes out");
        let mut first = [0; 12];
        stream.read_exact(&mut first).await.expect("it begins");
        assert_eq!(&first, b"HTTP/1.1 200");
        streams.push(stream);
    }
    let further =
        routes_with_error("overloaded").into_iter().filter(|operation| is_stream(operation)).collect();
    all_rejected(api, further, 429, "overloaded").await;
    drop(streams);
}
