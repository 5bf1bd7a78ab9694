//! Log regression: a voter restarts on an older copy of its disk, as after the restore of a volume snapshot. It has its
//! old id, but lacks entries that it has acknowledged since.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Node, Polled, Scratch, Shell, poll};

use crate::membership::admin::{MembershipAdmin, TargetRole};
use crate::membership::scaling::wait_responding;

/// Timeout for an exit that takes a second, generous enough for a loaded machine.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// The exit code that signals to an operator that the node must be replaced.
const DATA_DAMAGED: i32 = 14;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_on_an_older_copy_of_its_disk_exits_and_no_write_is_lost() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = revert_one(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn revert_one(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let reverted = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let admin = MembershipAdmin::of(cluster);
    let lost = admin.view(reverted).await?;
    let scratch = Scratch::new()?;
    let older = scratch.path().join("older");
    let node = cluster.node_mut(reverted);
    node.kill()?;
    copy(node.data_dir(), &older)?;
    node.start()?;
    cluster.wait_serving().await?;

    // With the third node down, a commit needs the acknowledgements of both others.
    cluster.node_mut(third).kill()?;
    write(cluster, leader, "promised").await?;
    cluster.node_mut(third).start()?;
    cluster.wait_serving().await?;

    let node = cluster.node_mut(reverted);
    node.kill()?;
    node.wipe()?;
    copy(&older, node.data_dir())?;
    // The leader then has entries for the node as well as heartbeats.
    write(cluster, leader, "meanwhile").await?;
    exits_as_damaged(cluster.node_mut(reverted), "node stopped on a fatal error").await?;
    write(cluster, leader, "after").await?;

    // A restart makes the leader forget the node's match index, so the node itself must remember the regression.
    cluster.node_mut(leader).restart()?;
    exits_as_damaged(cluster.node_mut(reverted), "cannot start with data directory").await?;

    cluster.wait_leader().await?;
    let node = cluster.node_mut(reverted);
    node.wipe()?;
    node.start()?;
    admin.converge(&lost, TargetRole::Removed).await?;
    wait_responding(cluster, reverted).await?;
    admin.make(reverted, TargetRole::Voter).await?;
    cluster.wait_serving().await?;
    for key in ["promised", "meanwhile", "after"] {
        let read = send(cluster.http().get(url(cluster, reverted, key))).await?;
        ensure!(read.status.is_success(), "{key} reads as {}: {}", read.status, read.text());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_intact_node_blames_the_quorum_that_lost_its_entries_and_can_be_backed_up() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = revert_unnoticed(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn revert_unnoticed(cluster: &mut Cluster) -> Result<()> {
    let intact = cluster.wait_leader().await?;
    let reverted = (intact + 1) % 3;
    let third = (intact + 2) % 3;
    let scratch = Scratch::new()?;
    let older = scratch.path().join("older");
    cluster.node_mut(third).kill()?;
    let node = cluster.node_mut(reverted);
    node.pause()?;
    copy(node.data_dir(), &older)?;
    node.resume()?;
    // The later writes make the commit index of the first durable, and this log longer than the next leader's.
    for key in ["promised", "a", "b", "c", "d", "e"] {
        retry("a write", async || write(cluster, intact, key).await).await?;
    }

    // The only node that knows what the other acknowledged is down when that one returns.
    cluster.node_mut(intact).kill()?;
    let node = cluster.node_mut(reverted);
    node.kill()?;
    node.wipe()?;
    copy(&older, node.data_dir())?;
    node.start()?;
    cluster.node_mut(third).start()?;
    retry("a write without the intact node", async || write(cluster, third, "diverged").await).await?;

    cluster.node_mut(intact).start()?;
    let blamed = retry("the cause to be logged", async || {
        let log = std::fs::read_to_string(cluster.nodes()[intact].log())?;
        ensure!(log.contains("or one that voted for it, was rolled back"), "no such line");
        ensure!(log.contains("this node's data is intact") && !log.contains("panicked"), "another cause");
        Ok(())
    });
    blamed.await?;
    let promised = url(cluster, intact, "promised");
    let read = send(cluster.http().get(&promised)).await?.status;
    ensure!(!read.is_success(), "a linearizable read was served from another history than the leader's");
    let unready = retry("the node to be unready", async || {
        let probe = cluster.http().get(format!("{}/readyz", cluster.nodes()[intact].ops_url()));
        let status = probe.send().await?.status();
        ensure!(status == 503, "the probe returned {status}");
        Ok(())
    });
    unready.await?;
    let kept = send(cluster.http().get(format!("{promised}?consistency=stale"))).await?;
    ensure!(kept.status.is_success(), "the committed key reads as {}", kept.status);
    let rebuild = ["cluster", "rebuild", cluster.nodes()[intact].name()];
    let refused = Shell::at(&[cluster.nodes()[third].api_url()])?.run(&rebuild)?;
    let message = String::from_utf8(refused.stderr)?;
    ensure!(!refused.status.success() && message.contains("was rolled back"), "a rebuild returned {message}");
    let backup = scratch.path().join("backup").display().to_string();
    Shell::at(&[cluster.nodes()[intact].api_url()])?.text(&["backup", "--stale", &backup]).map(drop)
}

async fn retry(what: &str, attempt: impl AsyncFn() -> Result<()>) -> Result<()> {
    let attempt =
        async || attempt().await.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready);
    poll(what, END_TIMEOUT, attempt).await
}

/// Starts a node, which must exit by itself and log the cause and the remedy.
async fn exits_as_damaged(node: &mut Node, when: &str) -> Result<()> {
    node.start()?;
    let ended = node.wait_exit(END_TIMEOUT).await?;
    ensure!(ended.code() == Some(DATA_DAMAGED), "the node ended with {ended}");
    let log = std::fs::read_to_string(node.log())?;
    let exit_line = log.lines().rfind(|line| line.contains("FATAL")).unwrap_or_default();
    for words in [when, "although this node acknowledged it", "remove it from the cluster"] {
        ensure!(exit_line.contains(words), "{words:?} is not in {exit_line}");
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-aT").args([from, to]).status()?;
    ensure!(copied.success(), "cp ended with {copied}");
    Ok(())
}

fn url(cluster: &Cluster, node: usize, key: &str) -> String {
    format!("{}/v1/namespaces/default/config/{key}", cluster.nodes()[node].api_url())
}

async fn write(cluster: &Cluster, node: usize, key: &str) -> Result<()> {
    let put = cluster.http().put(url(cluster, node, key)).header("Content-Type", "text/plain");
    let response = send(put.body("x")).await?;
    ensure!(response.status.is_success(), "{key} returned {}: {}", response.status, response.text());
    Ok(())
}
