//! Requests within the size limits, whose parsing, error or events would take many times their size.

use anyhow::{Result, ensure};
use holdfast_tests::harness::Cluster;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

use crate::rest::wire::{exchange, raw_request, unchecked};

const NAMESPACE: &str = "/v1/namespaces/default";
const WATCHERS: usize = 100;

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_body_of_many_values_is_not_parsed_and_an_error_does_not_repeat_a_large_body() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = cluster.nodes()[0].addresses().api;
    let post = |route: &str| raw_request("POST", format!("{NAMESPACE}/{route}"));
    let many = vec![""; 300_000];
    let long = "~".repeat(1 << 20);
    let compare = json!({ "compare": [{ "key": "a", "target": "value", "op": "=", "value": many }] });
    for request in [post("batch").json(&json!({ "delete": many })), post("txn").json(&compare)] {
        let problem = exchange(api, &request.bytes()).await?.rejected(413, "too-large");
        ensure!(problem["detail"].to_string().contains("JSON values"), "{problem}");
    }
    let unknown_field = post("txn").json(&json!({ long.as_str(): 1 }));
    let wrong_type = post("batch").header("Content-Type", "text/xml").body(long);
    for (request, status) in [(unknown_field, 400), (wrong_type, 415)] {
        let bytes = exchange(api, &request.bytes()).await?.expect(status).text().len();
        ensure!(bytes < 16 << 10, "the error {status} has {bytes} bytes");
    }
    let fields: Vec<_> = (0..1_000).map(|number| format!("{number}=")).collect();
    let form = raw_request("GET", format!("/console/?{}", fields.join("&")));
    ensure!(unchecked(api, &form).await.status == 413);
    Ok(())
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn watchers_that_do_not_read_share_a_large_change_and_a_budget_for_the_state() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = cluster.nodes()[0].addresses().api;
    let watch = async |query: &str| {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(4 << 10)?;
        let mut stream = socket.connect(api).await?;
        stream.write_all(&raw_request("GET", format!("{NAMESPACE}/watch{query}")).bytes()).await?;
        stream.read_u8().await?;
        anyhow::Ok(stream)
    };
    let mut streams = Vec::new();
    for _ in 0..WATCHERS {
        streams.push(watch("").await?);
    }
    let before = cluster.metric(0, "process_resident_memory_bytes").await?;
    // In JSON, each of these bytes takes six, so an event exceeds the buffers of a socket.
    let put = raw_request("PUT", format!("{NAMESPACE}/config/large")).body(vec![1; 1 << 20]);
    exchange(api, &put.bytes()).await?.expect(201);
    for _ in 0..WATCHERS {
        streams.push(watch("?initial=state").await?);
    }
    // Each watcher has begun its event, or waits for the memory to read the state.
    for stream in &mut streams[..WATCHERS + 10] {
        stream.read_exact(&mut [0; 16 << 10]).await?;
    }
    let grown_mib = (cluster.metric(0, "process_resident_memory_bytes").await? - before) / f64::from(1 << 20);
    ensure!(grown_mib < 350.0, "the node has grown by {grown_mib} MiB");
    Ok(())
}
