//! A node leads, and is ready, only while it makes progress or no other does better. Its log and `cluster health` name the cause when it does not.

mod clocks;
mod disks;
mod links;
mod slow_disks;

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::path;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, EventStream, Polled, Shell, http_client, poll, poll_every};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Writes a key through a node, and returns the status. It is 0 if there was no response within a second.
async fn write(cluster: &Cluster, node: usize, key: &str) -> u16 {
    let url = cluster.nodes()[node].api_url() + &path::config_key("default", key);
    let put = cluster.http().put(url).header("Content-Type", "text/plain").body("x");
    send(put.timeout(Duration::from_secs(1))).await.map_or(0, |response| response.status.as_u16())
}

async fn wait_write(cluster: &Cluster, node: usize) -> Result<()> {
    poll(&format!("a write through n{node}"), TIMEOUT, async || match write(cluster, node, "key").await {
        200 | 201 => Polled::Ready(()),
        status => Polled::NotYet(status.to_string()),
    })
    .await
}

/// Waits until the readiness probe of a node responds with this text.
async fn wait_readyz(cluster: &Cluster, node: usize, text: &str) -> Result<()> {
    let url = cluster.nodes()[node].ops_url() + "/readyz";
    let probe = async || {
        let response = cluster.http().get(&url).send().await?;
        anyhow::Ok((response.status().is_success(), response.text().await?))
    };
    poll(&format!("/readyz of n{node} to say {text:?}"), TIMEOUT, async || match probe().await {
        Ok((is_ready, body)) if is_ready == (text == "ok") && body.contains(text) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

/// Waits until `cluster health` has this status, and a line about a member with this text.
async fn wait_health(shell: &Shell, status: &str, member: usize, text: &str) -> Result<()> {
    let names_it = |line: &str| line.contains(&format!(" n{member} (")) && line.contains(text);
    let what = format!("cluster health to be {status} with {text:?} for n{member}");
    poll_every(Duration::from_millis(200), &what, TIMEOUT, async || {
        let output = shell.run(&["cluster", "health"]).map(|output| output.stdout);
        match output.map(|stdout| String::from_utf8_lossy(&stdout).into_owned()) {
            Ok(output) if output.starts_with(status) && output.lines().any(names_it) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}

async fn wait_logged(cluster: &Cluster, node: usize, cause: &str) -> Result<()> {
    let field = format!("\"cause\":\"{cause}\"");
    poll(&format!("n{node} to log {field}"), TIMEOUT, async || {
        match std::fs::read_to_string(cluster.nodes()[node].log()) {
            Ok(log) if log.contains(&field) => Polled::Ready(()),
            other => Polled::NotYet(format!("{:?}", other.err())),
        }
    })
    .await
}

async fn open_watch(cluster: &Cluster, node: usize) -> Result<EventStream> {
    let url = cluster.nodes()[node].api_url() + &path::watch("default");
    // The timeout of the cluster's client would end the stream.
    EventStream::open(&http_client(), &url, None).await?.map_err(|rejected| anyhow::anyhow!("{rejected:?}"))
}

async fn expect_end(mut watch: EventStream) -> Result<()> {
    let event = tokio::time::timeout(TIMEOUT, watch.next_non_progress(TIMEOUT)).await??;
    ensure!(event.kind == "error" && event.data.contains("resume on another node"), "{event:?}");
    Ok(())
}
