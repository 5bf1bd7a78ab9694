//! The peer key.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, Metrics, Node, Polled, Scratch, Shell, poll};

use super::{TIMEOUT, with_file};
use crate::rest::wire::{exchange, raw_request};

/// Keys in the format of `openssl rand -base64 32`, but easier to distinguish.
const OLD: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const NEW: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

/// How often each node has logged `text`.
fn logged<'a>(nodes: impl IntoIterator<Item = &'a Node>, text: &str) -> Result<Vec<usize>> {
    let count =
        |node: &Node| -> Result<usize> { Ok(std::fs::read_to_string(node.log())?.matches(text).count()) };
    nodes.into_iter().map(count).collect()
}

fn lost_connections(cluster: &Cluster) -> Result<Vec<usize>> {
    logged(cluster.nodes(), "lost connection to peer")
}

/// Rewrites the key file of all nodes, and waits until each has reloaded it `times` times in total.
async fn distribute_keys(cluster: &Cluster, file: &Path, keys: &[&str], times: usize) -> Result<()> {
    std::fs::write(file, keys.join("\n"))?;
    poll("all nodes to take over the file", TIMEOUT, async || {
        match logged(cluster.nodes(), "reloaded secret file") {
            Ok(taken) if taken.iter().all(|taken| times <= *taken) => Polled::Ready(()),
            taken => Polled::NotYet(format!("{taken:?}")),
        }
    })
    .await
}

/// The number of handshakes rejected for a wrong key, by this node (`here`) or by its peers (`there`).
async fn wrong_keys(cluster: &Cluster, node: &Node, by: &str) -> Result<f64> {
    let metrics = Metrics::scrape(cluster.http(), &node.ops_url()).await?;
    let labels = [("by", by), ("reason", "wrong-key")];
    metrics.value("holdfast_raft_peer_refusals", &labels).context("the metric is there")
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_peer_key_rotates_without_an_election_and_a_removed_or_wrong_key_is_rejected() -> Result<()> {
    // A connection that is silent for a second is dropped whatever its key, so other load on the CPUs can disturb this
    // test.
    let scratch = Scratch::new()?;
    let file = scratch.path().join("peer.key");
    std::fs::write(&file, OLD)?;
    let mut cluster = Cluster::start_with(3, &with_file("--peer-key-file", &file)?).await?;
    let before = lost_connections(&cluster)?;
    let term = cluster.status(0).await?.term;
    for (times, keys) in (1..).zip([&[OLD, NEW][..], &[NEW, OLD], &[NEW]]) {
        ensure!(lost_connections(&cluster)? == before, "{}", cluster.nodes()[0].describe());
        distribute_keys(&cluster, &file, keys, times).await?;
        for endpoint in cluster.endpoints() {
            Shell::at(&[endpoint])?.text(&["config", "put", "app/written", &times.to_string()])?;
        }
    }
    // The connections that the removed key has authenticated are made again.
    poll("every node to lose its old connections", TIMEOUT, async || match lost_connections(&cluster) {
        Ok(lost) if lost.iter().zip(&before).all(|(lost, before)| before < lost) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    ensure!(cluster.status(0).await?.term == term, "{}", cluster.nodes()[0].describe());
    // A restarted node authenticates with the new key alone.
    let follower = (cluster.wait_leader().await? + 1) % 3;
    cluster.node_mut(follower).restart()?;
    cluster.wait_serving().await?;

    let late = scratch.path().join("late.key");
    std::fs::write(&late, OLD)?;
    let mut outsider =
        Node::new(&Binary::locate()?, scratch.path(), "stranger", with_file("--peer-key-file", &late)?)?;
    outsider.start()?;
    let shell = Shell::at(&cluster.endpoints())?;
    let add = ["cluster", "add", &outsider.api_url()];
    let refused = poll("the add to name the wrong key", TIMEOUT, async || match shell.text(&add) {
        Err(error) if format!("{error:#}").contains("peer key") => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    refused.await.with_context(|| outsider.describe())?;
    let rejected = poll("both sides to count the wrong key", TIMEOUT, async || {
        let here = wrong_keys(&cluster, &outsider, "here").await;
        let mut there = Vec::new();
        for node in cluster.nodes() {
            there.push(wrong_keys(&cluster, node, "there").await.unwrap_or_default());
        }
        let is_counted =
            here.as_ref().is_ok_and(|here| *here >= 1.0) && there.iter().any(|there| *there >= 1.0);
        if is_counted { Polled::Ready(()) } else { Polled::NotYet(format!("{here:?} {there:?}")) }
    });
    rejected.await?;
    let view = async || exchange(outsider.addresses().api, &raw_request("GET", "/v1/cluster").bytes()).await;
    let waiting = view().await?.value();
    ensure!(waiting["phase"] == "waiting" && waiting["cluster_id"].is_null(), "{waiting}");

    // It reloads the correct key without a restart.
    std::fs::write(&late, NEW)?;
    let added =
        poll("the node with the corrected key to be added", TIMEOUT, async || match shell.text(&add) {
            Ok(_) => Polled::Ready(()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        });
    added.await.with_context(|| outsider.describe())?;
    let joined = poll("the node with the corrected key to join", TIMEOUT, async || match view().await {
        Ok(reply) if reply.value()["phase"] == "serving" => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    joined.await.with_context(|| outsider.describe())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_running_cluster_gets_its_peer_key_with_a_quorum_at_every_step() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("peer.key");
    std::fs::write(&file, OLD)?;
    let required = with_file("--peer-key-file", &file)?.args;
    let optional = [&required[..], &["--peer-key-optional=true".to_owned()]].concat();
    let mut cluster = Cluster::start(3).await?;
    for args in [optional, required] {
        for node in 0..3 {
            cluster.node_mut(node).set_args(args.clone());
            cluster.node_mut(node).restart()?;
            cluster.wait_serving().await?;
            for endpoint in cluster.endpoints() {
                Shell::at(&[endpoint])?.text(&["config", "put", "app/written", "value"])?;
            }
        }
        let shell = Shell::at(&cluster.endpoints())?;
        let warned = if args.len() > 2 { 3 } else { 0 };
        poll("a warning for each member that has the flag", TIMEOUT, async || {
            match shell.text(&["cluster", "health"]) {
                Ok(text) if text.matches("accepts peers without a key").count() == warned => {
                    Polled::Ready(())
                }
                other => Polled::NotYet(format!("{other:?}")),
            }
        })
        .await?;
    }
    Ok(())
}
