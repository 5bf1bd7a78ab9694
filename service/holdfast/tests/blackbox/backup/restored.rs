//! A cluster that is started from a backup.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::cluster::Phase;
use holdfast_tests::harness::{Binary, Node, NodeOptions, Polled, Scratch, Shell, poll};

use super::writers::NAMESPACE;

/// Attempts at a first start, each with new addresses, in case one is in use.
const START_ATTEMPTS: usize = 5;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A revision or token that the source cluster may already have issued.
#[derive(Debug, thiserror::Error)]
#[error("{given} comes after {earlier}")]
pub(super) struct RevisionReused {
    earlier: u64,
    given: u64,
}

/// The restored node and the nodes that joined it.
pub(super) struct RestoredCluster {
    // Declared before `scratch`, so that the processes exit before their data is removed.
    nodes: Vec<Node>,
    binary: Binary,
    scratch: Scratch,
}

impl RestoredCluster {
    /// Restores a backup, optionally with a seeded bug, and starts the node.
    pub(super) async fn with(binary: Binary, backup: &Path, bug: Option<&str>) -> Result<Self> {
        let scratch = Scratch::durable()?;
        let node = Node::new(&binary, scratch.path(), "r0", NodeOptions::default())?;
        let mut restore = Command::new(binary.path());
        restore.arg("restore").arg(backup).args(["--copy", "--data-dir"]).arg(node.data_dir());
        restore.envs(bug.map(|bug| ("HOLDFAST_SEEDED_BUG", bug)));
        let output = restore.output().context("run holdfast restore")?;
        ensure!(output.status.success(), "{output:?}");
        let mut restored = Self { nodes: vec![node], binary, scratch };
        restored.start(0, Phase::Serving).await?;
        Ok(restored)
    }

    /// Adds an empty node, and waits until it is a voter.
    pub(super) async fn join(&mut self) -> Result<()> {
        let index = self.nodes.len();
        let name = format!("r{index}");
        self.nodes.push(Node::new(&self.binary, self.scratch.path(), &name, NodeOptions::default())?);
        self.start(index, Phase::Waiting).await?;
        let new = self.nodes[index].api_url();
        Shell::at(&[self.nodes[0].api_url()])?.text(&["cluster", "add", "--wait", &new])?;
        Ok(())
    }

    async fn start(&mut self, index: usize, phase: Phase) -> Result<()> {
        let node = &mut self.nodes[index];
        for _ in 0..START_ATTEMPTS {
            node.start()?;
            let client = Client::new([node.api_url()])?.with_deadline(STATUS_TIMEOUT);
            let up = poll("the node to be up, or to end", START_TIMEOUT, async || {
                if !node.is_running().unwrap_or(false) {
                    return Polled::Ready(false);
                }
                match client.cluster().await {
                    Ok(view) if view.value.phase == phase => Polled::Ready(true),
                    other => Polled::NotYet(format!("{other:?}")),
                }
            });
            if up.await.with_context(|| node.describe())? {
                return Ok(());
            }
            node.pick_other_addresses()?;
        }
        bail!("start failed {START_ATTEMPTS} times: {}", node.describe())
    }

    /// Kills a node.
    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        self.nodes[index].kill()
    }

    /// The endpoints of the nodes from index `from` on.
    pub(super) fn endpoints(&self, from: usize) -> Vec<String> {
        self.nodes[from..].iter().map(Node::api_url).collect()
    }

    /// Writes a key and acquires a lock, and checks that the revision and the token are above `earlier`. Returns the
    /// larger one.
    pub(super) async fn check_no_reuse(&self, earlier: u64) -> Result<u64> {
        let client = Client::new(self.endpoints(0))?;
        let written = client
            .put_config(NAMESPACE, "load/again", "again", "text/plain", &WriteOptions::default())
            .await?
            .value;
        let request = ClaimRequest { ttl_ms: Some(60_000), ..ClaimRequest::default() };
        let claim = client.post_claim(NAMESPACE, "jobs", &request).await?.value;
        let ClaimView::Held(held) = claim else { bail!("the lock is not free: {claim:?}") };
        let written = written.mod_revision;
        let token = held.fencing_token;
        let given = written.min(token);
        if given <= earlier {
            return Err(RevisionReused { earlier, given }.into());
        }
        Ok(written.max(token))
    }
}
