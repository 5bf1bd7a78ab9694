//! The commands of `scaling.md` that split a cluster and move a namespace, as they are written.

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::query::{HistoryQuery, ReadQuery};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Scratch, in_checkout};

use super::{Successor, client};

/// Runs a shell block of a section, by its number.
async fn run_block(section: &str, number: usize, variables: &[(&str, &str)]) -> Result<()> {
    let page = std::fs::read_to_string(in_checkout("docs/reference/scaling.md"))?;
    let text = page.split("\n### ").find(|text| text.starts_with(section)).context("no such section")?;
    let block = text.split("\n```sh\n").nth(number + 1).and_then(|rest| rest.split("\n```").next());
    let script = format!("holdfast() {{ \"$HOLDFAST\" \"$@\"; }}\n{}", block.context("no such block")?);
    let scratch = Scratch::new()?;
    let mut command = tokio::process::Command::new("bash");
    command.args(["-euo", "pipefail", "-c", &script]).current_dir(scratch.path()).kill_on_drop(true);
    let output =
        command.env("HOLDFAST", Binary::locate()?.path()).envs(variables.iter().copied()).output().await?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Gives a namespace a key with two versions, and returns a fencing token of its lock.
async fn fill(client: &Client, namespace: &str) -> Result<u64> {
    client.put_namespace(namespace).await?;
    for value in ["old", "new"] {
        client.put_config(namespace, "key", value, "text/plain", &WriteOptions::default()).await?;
    }
    token(client, namespace).await
}

async fn token(client: &Client, namespace: &str) -> Result<u64> {
    let lock = client.lock(namespace, "job").acquire().await?;
    let token = lock.fencing_token();
    lock.release().await?;
    Ok(token)
}

async fn check_moved(namespace: &str, from: &Client, to: &Client, old_token: u64) -> Result<()> {
    ensure!(to.get_config(namespace, "key", &ReadQuery::default()).await?.value.bytes == "new");
    ensure!(old_token < token(to, namespace).await?);
    let refused = from.lock(namespace, "job").acquire().await.err().and_then(|error| error.code());
    ensure!(refused == Some(ErrorCode::NamespaceNotFound), "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn a_namespace_moves_into_a_younger_cluster_with_rising_tokens() -> Result<()> {
    let clusters = [Cluster::start(1).await?, Cluster::start(1).await?];
    let source = client(&clusters[0])?;
    let target = client(&clusters[1])?;
    fill(&source, "billing").await?;
    let old_token = fill(&source, "shop").await?;
    ensure!(token(&target, "default").await? < old_token, "the target's tokens are higher anyway");

    let urls = clusters.each_ref().map(|cluster| cluster.nodes()[0].api_url());
    run_block("Move a namespace", 0, &[("SOURCE", &urls[0]), ("TARGET", &urls[1])]).await?;

    check_moved("shop", &source, &target, old_token).await
}

#[tokio::test]
async fn a_cluster_is_split_with_its_history_and_rising_tokens() -> Result<()> {
    let old = Cluster::start(1).await?;
    let source = client(&old)?;
    fill(&source, "billing").await?;
    let old_token = fill(&source, "shop").await?;
    let successor = Successor::new(NodeOptions::default())?;
    let data_dir = successor.data_dir();
    let source_url = old.nodes()[0].api_url();
    let target_url = successor.node.api_url();
    let variables = [("SOURCE", &*source_url), ("TARGET", &*target_url), ("DATA_DIR", &*data_dir)];

    run_block("Split a cluster", 0, &variables).await?;
    let new = successor.start().await?;
    run_block("Split a cluster", 1, &variables).await?;

    let target = client(&new)?;
    check_moved("shop", &source, &target, old_token).await?;
    ensure!(target.config_history("shop", "key", &HistoryQuery::default()).await?.value.versions.len() == 2);
    ensure!(target.get_namespace("billing", &ReadQuery::default()).await.is_err());
    token(&source, "billing").await.map(drop)
}
