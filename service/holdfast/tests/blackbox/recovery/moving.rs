//! The commands of `scaling.md` that split a cluster and move a namespace, as they are written.

use std::process::Output;

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::query::{HistoryQuery, ReadQuery};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Scratch, in_checkout};

use super::{Successor, client};

/// Runs a shell block of a section, by its number, which must succeed.
async fn run_block(section: &str, number: usize, variables: &[(&str, &str)]) -> Result<()> {
    let output = run_block_with("", section, number, variables).await?;
    ensure!(output.status.success(), "{section}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Runs a block as if it were pasted into a shell. The commands in `hook` precede each call of `holdfast`.
async fn run_block_with(
    hook: &str,
    section: &str,
    number: usize,
    variables: &[(&str, &str)],
) -> Result<Output> {
    let page = std::fs::read_to_string(in_checkout("docs/reference/scaling.md"))?;
    let text = page.split("\n### ").find(|text| text.starts_with(section)).context("no such section")?;
    let block = text.split("\n```sh\n").nth(number + 1).and_then(|rest| rest.split("\n```").next());
    let script =
        format!("holdfast() {{ {hook}\n\"$HOLDFAST\" \"$@\"; }}\n{}", block.context("no such block")?);
    let scratch = Scratch::new()?;
    let mut command = tokio::process::Command::new("bash");
    command.args(["-c", &script]).current_dir(scratch.path()).kill_on_drop(true);
    Ok(command.env("HOLDFAST", Binary::locate()?.path()).envs(variables.iter().copied()).output().await?)
}

/// Makes one command of a block fail, and checks that the block fails without calling another.
async fn check_stops_at(step: &str, section: &str, number: usize, variables: &[(&str, &str)]) -> Result<()> {
    let hook = format!("echo \"call $*\" >&2; case \"$*\" in '{step}'*) return 1;; esac");
    let output = run_block_with(&hook, section, number, variables).await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let calls: Vec<_> = errors.lines().filter_map(|line| line.strip_prefix("call ")).collect();
    let failed_at = calls
        .iter()
        .position(|call| call.starts_with(step))
        .with_context(|| format!("no {step}: {errors}"))?;
    ensure!(!output.status.success() && failed_at + 1 == calls.len(), "it went on after {step}: {errors}");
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
async fn a_move_stops_at_its_first_failure_and_loses_no_key() -> Result<()> {
    let clusters = [Cluster::start(1).await?, Cluster::start(1).await?];
    let source = client(&clusters[0])?;
    let target = client(&clusters[1])?;
    let urls = clusters.each_ref().map(|cluster| cluster.nodes()[0].api_url());
    let variables = [("SOURCE", &*urls[0]), ("TARGET", &*urls[1])];
    for (step, keeper) in [
        ("namespace create", &source),
        ("config export", &source),
        ("config import", &source),
        ("config rm", &source),
        ("namespace delete", &target),
        ("cluster status", &target),
    ] {
        fill(&source, "shop").await?;
        check_stops_at(step, "Move a namespace", 0, &variables).await?;
        ensure!(keeper.get_config("shop", "key", &ReadQuery::default()).await?.value.bytes == "new");
    }

    fill(&source, "shop").await?;
    let late_write = r#"[ "$2" != import ] || "$HOLDFAST" config put late v -n shop --endpoint "$SOURCE""#;
    ensure!(!run_block_with(late_write, "Move a namespace", 0, &variables).await?.status.success());
    run_block("Move a namespace", 0, &variables).await?;
    ensure!(target.get_config("shop", "late", &ReadQuery::default()).await?.value.bytes == "v");
    Ok(())
}

#[tokio::test]
async fn a_split_stops_at_its_first_failure() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let url = cluster.nodes()[0].api_url();
    let variables = [("SOURCE", &*url), ("TARGET", &*url), ("DATA_DIR", "data")];
    check_stops_at("backup", "Split a cluster", 0, &variables).await?;
    check_stops_at("config rm", "Split a cluster", 1, &variables).await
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
