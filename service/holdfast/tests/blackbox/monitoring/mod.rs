//! The metrics of locks, sessions and config, and the chart's dashboard and alerts.

mod alerts;
mod counters;
mod dashboard;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, NodeOptions};
use serde_json::Value;
use tokio::process::Command;

const NAMESPACE: &str = "/v1/namespaces/default";

/// Returns a command for a program that `.ci/tools/get-prometheus` provides.
fn prometheus_tool(name: &str) -> Result<Command> {
    let path = std::env::var("PATH")?;
    let home = std::env::var("HOME")?;
    let mut command = Command::new(name);
    command.env("PATH", format!("{path}:{home}/.cache/holdfast/prometheus")).kill_on_drop(true);
    Ok(command)
}

/// Sends a request such as `PUT locks/a` to the second node, and checks its status. A relative path is below the default
/// namespace, and a null body is omitted.
async fn send(cluster: &Cluster, request: &str, body: Value, status: u16) -> Result<Value> {
    let (method, path) = request.split_once(' ').context("a method and a path")?;
    let base = if path.starts_with('/') { String::new() } else { format!("{NAMESPACE}/") };
    let builder =
        cluster.http().request(method.parse()?, format!("{}{base}{path}", cluster.nodes()[1].api_url()));
    let response = if body.is_null() { builder } else { builder.json(&body) }.send().await?;
    let found = response.status();
    let text = response.text().await?;
    ensure!(found == status, "{request}: {found} {text}");
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn events_are_counted_once_and_prometheus_serves_the_dashboard() -> Result<()> {
    let options = NodeOptions { args: vec!["--raft-snapshot-bytes=1048576".to_owned()], env: vec![] };
    let mut cluster = Cluster::start_with(2, &options).await?;
    cluster.start_another(&options).await?;
    // Started first, because it takes seconds to begin scraping.
    let prometheus = dashboard::Prometheus::start(&cluster)?;
    counters::every_kind_of_event_is_counted_once(&cluster).await?;
    counters::a_replay_and_a_snapshot_restore_the_gauges_and_count_nothing(&mut cluster).await?;
    counters::the_process_is_measured(&cluster).await?;
    prometheus.returns_series_for_every_query(&cluster).await
}
