//! Third-party programs read what a node serves: the scripts in `tests/consumers`.

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::{Cluster, Scratch, in_checkout};
use tokio::process::Command;

/// Runs a script, and returns its output.
async fn consume(script: &str, args: &[&str]) -> Result<String> {
    let mut command = Command::new(in_checkout(".ci/consumer-python"));
    command.arg(in_checkout("tests/consumers").join(script)).args(args).env("no_proxy", "127.0.0.1");
    let output = command.kill_on_drop(true).output().await?;
    let printed = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{script}: {printed}{}", String::from_utf8_lossy(&output.stderr));
    Ok(printed)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_generated_client_works_and_prometheus_parses_the_metrics() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let scratch = Scratch::new()?;
    let directory = scratch.path().to_str().context("a path in UTF-8")?;
    consume("generated_client.py", &[&cluster.nodes()[0].api_url(), directory]).await?;
    for node in cluster.nodes() {
        let page = cluster.http().get(format!("{}/metrics", node.ops_url())).send().await?.text().await?;
        let file = format!("{directory}/metrics");
        std::fs::write(&file, page)?;
        let samples = consume("parse_metrics.py", &[&file]).await?;
        for histogram in ["raft_log_fsync", "http_request"] {
            let name = format!("holdfast_{histogram}_duration_seconds_bucket");
            ensure!(samples.lines().any(|sample| sample == name), "{name} is not among {samples}");
        }
    }
    Ok(())
}
