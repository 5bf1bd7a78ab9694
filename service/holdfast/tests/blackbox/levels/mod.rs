//! The cluster level: when it rises, and how builds that lack it are kept out.
//!
//! The new build is `holdfast-seeded` with `next-level`: it supports the level `NEXT`, which a put below `next-level/` needs. The old
//! build is the release in `HOLDFAST_RELEASE_DIR`, or else the plain binary.

mod joining;
mod rules;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_core::domain::LEVEL;
use holdfast_tests::harness::{Binary, Cluster, Metrics, NodeOptions, Polled, Scratch, Shell, poll};
use holdfast_types::Random;
use serde_json::{Value, json};

use crate::rest::wire::{RawRequest, RawResponse, exchange, raw_request, unchecked};

const NEXT: u32 = LEVEL.0 + 1;
const TIMEOUT: Duration = Duration::from_secs(30);
const LEVEL_PATH: &str = "/v1/cluster/level";
const NEXT_LEVEL_KEY: &str = "/v1/namespaces/default/config/next-level/key";
const EXIT_CONFLICT: i32 = 4;
const EXIT_DATA_NEWER: i32 = 13;

/// A cluster whose nodes switch between the two builds.
struct LevelCluster {
    cluster: Cluster,
    options: NodeOptions,
    old: Binary,
    /// The highest level of the old build, at which the cluster starts.
    old_level: u32,
    new: Binary,
}

impl LevelCluster {
    /// Starts voters of the old build, which stay at its level unless an administrator raises it.
    async fn start(voters: usize, env: &[(&str, &str)]) -> Result<Self> {
        let old = match std::env::var_os("HOLDFAST_RELEASE_DIR") {
            Some(dir) => Binary::at(PathBuf::from(dir).join("debug/holdfast"))?,
            None => Binary::locate()?,
        };
        let old_level = old.supported_level()?;
        // Settings are variables, because a build ignores those that it does not know.
        let env = env.iter().chain(&[("HOLDFAST_SEEDED_BUG", "next-level")]);
        let env = env.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let options = NodeOptions { args: Vec::new(), env };
        let cluster = Cluster::start_binary(&old, voters, &options).await?;
        Ok(Self { cluster, options, old, old_level, new: Binary::locate_seeded()? })
    }

    /// Kills a node, if it runs, and starts it with the new or the old build.
    fn restart(&mut self, index: usize, is_new: bool) -> Result<()> {
        let node = self.cluster.node_mut(index);
        if node.is_running()? {
            node.kill()?;
        }
        node.set_binary(if is_new { &self.new } else { &self.old });
        node.start()
    }

    async fn upgrade(&mut self, index: usize) -> Result<()> {
        self.restart(index, true)?;
        self.cluster.wait_node_serving(index).await
    }

    /// Restarts a node with the old build, which must exit with `data-newer`. Returns its message.
    async fn failed_downgrade(&mut self, index: usize) -> Result<String> {
        self.restart(index, false)?;
        let node = self.cluster.node_mut(index);
        let status = node.wait_exit(TIMEOUT).await?;
        ensure!(status.code() == Some(EXIT_DATA_NEWER), "{status}: {}", node.log_tail());
        let log = std::fs::read_to_string(node.log())?;
        let line: Value =
            serde_json::from_str(log.lines().rfind(|line| line.contains("FATAL")).context("an exit")?)?;
        let message = line["message"].as_str().context("a message")?;
        let cause = format!("cluster level {NEXT} is newer than {}", self.old_level);
        ensure!(message.contains(&cause), "{message}");
        Ok(message.to_owned())
    }

    /// Starts a node that is not a member yet, and returns its index.
    async fn start_waiting(&mut self, is_new: bool) -> Result<usize> {
        let index = self.cluster.start_another(&self.options).await?;
        self.restart_waiting(index, is_new).await?;
        Ok(index)
    }

    async fn restart_waiting(&mut self, index: usize, is_new: bool) -> Result<()> {
        self.restart(index, is_new)?;
        poll("the node to respond", TIMEOUT, async || match self.cluster.status(index).await {
            Ok(_) => Polled::Ready(()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await
    }

    fn shell(&self, index: usize) -> Result<Shell> {
        Shell::at(&[self.url(index)])
    }

    fn url(&self, index: usize) -> String {
        self.cluster.nodes()[index].api_url()
    }

    async fn send(&self, index: usize, request: RawRequest) -> RawResponse {
        let response = exchange(self.cluster.nodes()[index].addresses().api, &request.bytes()).await;
        response.unwrap_or_else(|error| panic!("{} {}: {error}", request.method, request.target))
    }

    async fn raise(&self, index: usize, level: u32) -> RawResponse {
        self.send(index, raw_request("POST", LEVEL_PATH).json(&json!({ "level": level }))).await
    }

    /// Waits until a node reports the cluster's level and these supported levels, in the order of the members' names.
    async fn wait_levels(&self, index: usize, level: u32, supported: Value) -> Result<()> {
        poll(&format!("level {level} and members at {supported}"), TIMEOUT, async || {
            let view = self.send(index, raw_request("GET", LEVEL_PATH)).await.expect(200).value();
            let mut members = view["members"].as_array().cloned().unwrap_or_default();
            members.sort_by_key(|member| member["name"].to_string());
            let found: Value = members.iter().map(|member| member["supported_level"].clone()).collect();
            if view["level"] == level && found == supported {
                Polled::Ready(())
            } else {
                Polled::NotYet(view.to_string())
            }
        })
        .await
    }

    /// Sends the command of the next level to the leader `n0`, which must reject it. Returns the detail.
    async fn rejected_command(&self) -> String {
        // The OpenAPI document does not describe a command that only the test program has.
        let leader = self.cluster.nodes()[0].addresses().api;
        let put = raw_request("PUT", NEXT_LEVEL_KEY);
        let problem = unchecked(leader, &put.body("x")).await.rejected(409, "not-caught-up");
        self.send(0, raw_request("GET", NEXT_LEVEL_KEY)).await.rejected(404, "key-not-found");
        problem["detail"].as_str().expect("a detail").to_owned()
    }

    async fn transfer_to_first(&self) -> Result<()> {
        let shell = self.shell(0)?;
        poll("n0 to lead", TIMEOUT, async || match shell.text(&["cluster", "transfer", "--to", "n0"]) {
            Ok(_) => Polled::Ready(()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await?;
        self.cluster.wait_node_serving(0).await
    }
}

#[tokio::test]
async fn an_administrator_raises_the_level_only_when_every_member_supports_it() -> Result<()> {
    let mut nodes = LevelCluster::start(3, &[]).await?;
    let observer = nodes.cluster.start_another(&nodes.options).await?;
    let shell = nodes.shell(0)?;
    shell.text(&["cluster", "add", "--observer", &nodes.url(observer)])?;
    ensure!(shell.text(&["cluster", "status"])?.contains(" observer "));
    shell.refusal(EXIT_CONFLICT, &["cluster", "raise-level", &NEXT.to_string()])?;
    let old = nodes.old_level;

    nodes.upgrade(0).await?;
    nodes.upgrade(1).await?;
    nodes.transfer_to_first().await?;
    nodes.wait_levels(0, old, json!([NEXT, NEXT, old, old])).await?;
    let detail = nodes.rejected_command().await;
    let named = ["n0 (", "n1 (", "n2 (", "n3 ("].map(|name| detail.contains(name));
    ensure!(
        named == [false, false, true, true] && detail.contains(&format!("supports only level {old}")),
        "{detail}"
    );
    let problem = nodes.raise(1, NEXT).await.rejected(409, "not-caught-up");
    ensure!(problem["detail"].to_string().contains("n2 ("), "{problem}");
    let table = shell.text(&["cluster", "status"])?;
    let version = shell.json(&["cluster", "status"])?["version"].as_str().context("a version")?.to_owned();
    let last_columns = |name: &str| {
        let row = table.lines().find(|line| line.split_whitespace().next() == Some(name));
        row.unwrap_or_default().split_whitespace().skip(1).collect::<Vec<_>>()
    };
    ensure!(
        table.contains(&format!("\nlevel     {old}\n"))
            && last_columns("n1") == [&version, &NEXT.to_string()],
        "{table}"
    );
    ensure!(last_columns("n2").get(1) == Some(&old.to_string().as_str()), "{table}");

    // A member that is down may be an old one.
    nodes.upgrade(2).await?;
    nodes.cluster.node_mut(observer).kill()?;
    nodes.wait_levels(0, old, json!([NEXT, NEXT, NEXT, null])).await?;
    let detail = nodes.rejected_command().await;
    ensure!(
        detail.contains("n3 (") && detail.contains("did not respond") && !detail.contains("n2 ("),
        "{detail}"
    );

    shell.refusal(EXIT_CONFLICT, &["cluster", "raise-level"])?;

    // The upgrade raises nothing, so a member can still go back.
    nodes.upgrade(observer).await?;
    nodes.wait_levels(0, old, json!([NEXT, NEXT, NEXT, NEXT])).await?;
    nodes.restart(1, false)?;
    nodes.cluster.wait_node_serving(1).await?;
    nodes.upgrade(1).await?;
    nodes.transfer_to_first().await?;
    nodes.wait_levels(0, old, json!([NEXT, NEXT, NEXT, NEXT])).await?;

    // No request raises it.
    ensure!(nodes.rejected_command().await.contains(&format!("`holdfast cluster raise-level {NEXT}`")));
    ensure!(
        shell
            .text(&["cluster", "status"])?
            .contains(&format!("\nupgrade   every member supports level {NEXT};"))
    );
    ensure!(shell.text(&["cluster", "raise-level"])?.trim() == format!("the cluster level is {NEXT}"));
    ensure!(!shell.text(&["cluster", "status"])?.contains("\nupgrade "));
    nodes.send(0, raw_request("PUT", NEXT_LEVEL_KEY).body("x")).await.expect(201);
    for index in 0..=observer {
        nodes.wait_levels(index, NEXT, json!([NEXT, NEXT, NEXT, NEXT])).await?;
    }
    let metrics = Metrics::scrape(nodes.cluster.http(), &nodes.cluster.nodes()[0].ops_url()).await?;
    ensure!(metrics.value("holdfast_cluster_level", &[]) == Some(f64::from(NEXT)));
    ensure!(metrics.sum("holdfast_cluster_member_supported_level", &[]) == Some(f64::from(4 * NEXT)));

    // The kill loses the applied state, which was never flushed: only the log has the level.
    let message = nodes.failed_downgrade(1).await?;
    ensure!(message.starts_with("cannot start") && message.contains("the version that wrote"), "{message}");
    nodes.upgrade(1).await?;
    ensure!(nodes.send(1, raw_request("GET", NEXT_LEVEL_KEY)).await.expect(200).text() == "x");
    Ok(())
}

#[tokio::test]
async fn a_raised_level_keeps_old_builds_from_joining_snapshots_and_backups() -> Result<()> {
    let env = [
        ("HOLDFAST_RAFT_SNAPSHOT_ENTRIES", "5"),
        ("HOLDFAST_RAFT_SNAPSHOT_BYTES", "1048576"),
        ("HOLDFAST_SNAPSHOT_MB_PER_S", "1"),
    ];
    let mut nodes = LevelCluster::start(1, &env).await?;
    nodes.upgrade(0).await?;
    let shell = nodes.shell(0)?;
    nodes.raise(0, NEXT + 1).await.rejected(409, "not-caught-up");
    let old = nodes.old_level;
    ensure!(shell.text(&["cluster", "raise-level", "2"])?.trim() == format!("the cluster level is {old}"));
    ensure!(nodes.raise(0, old).await.expect(200).value()["level"] == old);
    ensure!(nodes.raise(0, NEXT).await.expect(200).value()["level"] == NEXT);
    ensure!(nodes.raise(0, 1).await.expect(200).value()["level"] == NEXT);
    nodes.raise(0, 0).await.rejected(400, "invalid-field");

    // Purges the raise from the log, and makes a snapshot that takes two seconds to send.
    let raised_at = nodes.cluster.metric(0, "holdfast_raft_applied_index").await?;
    let mut random = Random::new(1);
    for key in 0..32 {
        let value: Vec<u8> = (0..8 << 10).flat_map(|_| random.next_u64().to_le_bytes()).collect();
        nodes
            .send(0, raw_request("PUT", format!("/v1/namespaces/default/config/{key}")).body(value))
            .await
            .expect(201);
    }
    nodes.cluster.wait_metric_above(0, "holdfast_raft_purged_index", raised_at, TIMEOUT).await?;

    let joining = nodes.start_waiting(false).await?;
    let add = ["cluster", "add", &nodes.url(joining)];
    let rejected = shell.run(&add)?;
    let message = String::from_utf8_lossy(&rejected.stderr);
    ensure!(
        !rejected.status.success()
            && message.contains(&format!("must support cluster level {NEXT}, but n1 (")),
        "{message}"
    );
    nodes.wait_levels(0, NEXT, json!([NEXT])).await?;

    // The node is downgraded after the check, while the snapshot is still on its way.
    nodes.restart_waiting(joining, true).await?;
    shell.text(&add)?;
    nodes.failed_downgrade(joining).await?;
    nodes.upgrade(joining).await?;
    nodes.wait_levels(joining, NEXT, json!([NEXT, NEXT])).await?;
    // Only its state has the level: no entry of its log needs it.
    let message = nodes.failed_downgrade(joining).await?;
    ensure!(message.starts_with("cannot start") && message.contains("load the state"), "{message}");

    let scratch = Scratch::durable()?;
    let backup = scratch.path().join("backup");
    let restored = scratch.path().join("restored");
    let backup = backup.to_str().context("a path")?;
    let restored = restored.to_str().context("a path")?;
    let new_build = |args: &[&str]| {
        let mut command = std::process::Command::new(nodes.new.path());
        command.args(args).env("HOLDFAST_SEEDED_BUG", "next-level").env("HOLDFAST_ENDPOINT", nodes.url(0));
        let output = command.output()?;
        ensure!(output.status.success(), "{args:?}: {output:?}");
        Ok(())
    };
    new_build(&["backup", backup])?;
    let restore = ["restore", backup, "--copy", "--data-dir", restored];
    let message = shell.refusal(EXIT_DATA_NEWER, &restore)?;
    ensure!(
        message.contains(&format!("at cluster level {NEXT}")) && !scratch.path().join("restored").exists(),
        "{message}"
    );
    new_build(&restore)
}
