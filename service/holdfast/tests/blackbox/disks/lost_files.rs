//! Every file and folder of a stopped voter's data directory goes missing, is emptied, is cut short, or is replaced by an
//! older copy. The node then exits with code 14 and names the remedy, or it has lost nothing.
//!
//! The node is the only voter, so that no other member can hide a loss by repairing it.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, Shell, poll, soak};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const CONFLICT: i32 = 4;
const DATA_DAMAGED: i32 = 14;
const STORAGE_FAILED: i32 = 20;
const REMEDY: &str = "remove it from the cluster and start a new node with an empty data directory";
/// Quick elections, and a log that is purged after a few large values.
const NODE_ARGS: [&str; 4] = [
    "--raft-heartbeat-ms=10",
    "--raft-election-ms-min=30",
    "--raft-election-ms-max=40",
    "--raft-snapshot-bytes=1048576",
];
const LARGE_BYTES: usize = 256 << 10;

#[derive(Debug)]
enum Harm {
    Missing,
    Empty,
    CutTo(u64),
    Older(PathBuf),
}

impl Harm {
    /// Every harm that changes `path` in the data directory `intact`.
    fn all_of(path: &Path, intact: &Path, older: &[PathBuf]) -> Result<Vec<Self>> {
        let found = intact.join(path).metadata()?;
        let mut harms = vec![Self::Missing];
        let len = found.len();
        if len > 0 {
            harms.push(Self::Empty);
        }
        if found.is_file() && len > 1 {
            let cuts = soak::amount(vec![len / 2], vec![1, len / 4, len / 2, len - len / 4, len - 1]);
            harms.extend(cuts.into_iter().map(Self::CutTo));
        }
        let mut seen = vec![fs::read(intact.join(path)).ok()];
        for copy in older.iter().map(|older| older.join(path)).filter(|copy| copy.exists()) {
            let content = fs::read(&copy).ok();
            if copy.is_dir() || !seen.contains(&content) {
                seen.push(content);
                harms.push(Self::Older(copy));
            }
        }
        Ok(harms)
    }

    fn apply(&self, path: &Path) -> Result<()> {
        let remove = || if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        // In place, so that a table file is also damaged in the snapshots that link to it.
        let cut = |len| fs::File::options().write(true).open(path)?.set_len(len);
        match self {
            Self::Missing => remove()?,
            Self::Empty if path.is_dir() => remove().and_then(|()| fs::create_dir(path))?,
            Self::Empty => cut(0)?,
            Self::CutTo(len) => cut(*len)?,
            Self::Older(older) => {
                remove()?;
                copy(older, path)?;
            }
        }
        Ok(())
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-aT").args([from, to]).status()?;
    ensure!(copied.success(), "cp ended with {copied}");
    Ok(())
}

/// Every file and folder below `root`, relative to it.
fn paths_below(root: &Path) -> Result<Vec<PathBuf>> {
    let found = Command::new("find").arg(root).args(["-mindepth", "1", "-printf", "%P\\n"]).output()?;
    Ok(String::from_utf8(found.stdout)?.lines().map(PathBuf::from).collect())
}

/// A voter, and everything that it has acknowledged.
struct Voter {
    cluster: Cluster,
    scratch: Scratch,
    /// Earlier copies of its data directory.
    older: Vec<PathBuf>,
    keys: usize,
    token: Value,
    term: Option<u64>,
    cluster_id: Value,
}

impl Voter {
    async fn new() -> Result<Self> {
        let options = NodeOptions { args: NODE_ARGS.map(str::to_owned).into(), env: Vec::new() };
        let cluster = Cluster::launch(1, &options).await?;
        let scratch = Scratch::new()?;
        let token = Value::Null;
        let cluster_id = Value::Null;
        let mut voter = Self { cluster, scratch, older: Vec::new(), keys: 0, token, term: None, cluster_id };
        voter.keep_copy()?;
        voter.cluster.bootstrap().await?;
        voter.cluster.wait_serving().await?;
        voter.cluster_id = voter.get("cluster").await?["cluster_id"].take();
        Ok(voter)
    }

    /// A voter with table files, snapshots and a purged log, whose last write is the grant of a lock.
    async fn used() -> Result<Self> {
        let mut voter = Self::new().await?;
        for _ in 0..10 {
            voter.put(LARGE_BYTES).await?;
        }
        let purged = poll("a purge", TIMEOUT, async || {
            match voter.cluster.metric(0, "holdfast_disk_log_bytes").await {
                Ok(bytes) if bytes < (9 * LARGE_BYTES) as f64 => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            }
        });
        purged.await?;
        voter.keep_copy()?;
        voter.restart().await?;
        voter.put(1).await?;
        voter.keep_copy()?;
        voter.put(1).await?;
        let claim = voter.cluster.http().post(voter.url("namespaces/default/locks/job/claims"));
        let granted = send(claim.json(&json!({"ttl_ms": 600_000}))).await?;
        voter.token = serde_json::from_slice::<Value>(&granted.body)?["fencing_token"].take();
        ensure!(!voter.token.is_null(), "no grant: {}", granted.text());
        voter.term = voter.cluster.status(0).await?.term;
        Ok(voter)
    }

    fn dir(&self) -> PathBuf {
        self.cluster.nodes()[0].data_dir().to_owned()
    }

    fn wal(&self) -> Result<PathBuf> {
        let paths = paths_below(&self.dir().join("log"))?.into_iter();
        let newest = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max();
        Ok(self.dir().join("log").join(newest.context("find the write-ahead log")?))
    }

    fn url(&self, path: &str) -> String {
        format!("{}/v1/{path}", self.cluster.nodes()[0].api_url())
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let response = send(self.cluster.http().get(self.url(path))).await?;
        ensure!(response.status.is_success(), "{path} returned {}: {}", response.status, response.text());
        Ok(serde_json::from_slice(&response.body).unwrap_or_default())
    }

    async fn put(&mut self, bytes: usize) -> Result<()> {
        let put = self.cluster.http().put(self.url(&format!("namespaces/default/config/key-{}", self.keys)));
        let response = send(put.header("Content-Type", "text/plain").body("x".repeat(bytes))).await?;
        ensure!(response.status.is_success(), "a put returned {}: {}", response.status, response.text());
        self.keys += 1;
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.cluster.node_mut(0).restart()?;
        self.cluster.wait_serving().await
    }

    fn keep_copy(&mut self) -> Result<()> {
        let older = self.scratch.path().join(format!("older-{}", self.older.len()));
        self.cluster.node_mut(0).pause()?;
        copy(&self.dir(), &older)?;
        self.older.push(older);
        self.cluster.node_mut(0).resume()
    }

    /// Waits until the node exits with `code`, and returns its last message.
    async fn exit_message(&mut self, code: i32) -> Result<String> {
        let status = self.cluster.node_mut(0).wait_exit(TIMEOUT).await?;
        ensure!(status.code() == Some(code), "the node ended with {status}");
        Ok(self.last_line())
    }

    fn last_line(&self) -> String {
        let log = fs::read_to_string(self.cluster.nodes()[0].log()).unwrap_or_default();
        log.lines().last().unwrap_or_default().to_owned()
    }

    async fn check_nothing_is_lost(&self) -> Result<()> {
        for key in 0..self.keys {
            self.get(&format!("namespaces/default/config/key-{key}")).await?;
        }
        let lock = self.get("namespaces/default/locks/job").await?;
        ensure!(lock["holders"][0]["fencing_token"] == self.token, "the grant is lost: {lock}");
        ensure!(self.term < self.cluster.status(0).await?.term, "the vote is lost: a term is used again");
        ensure!(self.get("cluster").await?["cluster_id"] == self.cluster_id, "the cluster id is lost");
        Ok(())
    }

    /// Starts the node. Returns `true` if it refuses as it should, and `false` if it serves all its data.
    async fn refuses(&mut self) -> Result<bool> {
        self.cluster.node_mut(0).start()?;
        let ended = poll("the node to serve or exit", TIMEOUT, async || {
            if let Ok(status) = self.cluster.node_mut(0).wait_exit(Duration::ZERO).await {
                return Polled::Ready(Some(status));
            }
            match self.cluster.status(0).await {
                Ok(status) if status.phase == "serving" => Polled::Ready(None),
                other => Polled::NotYet(format!("{other:?}")),
            }
        });
        let Some(status) = ended.await? else {
            self.check_nothing_is_lost().await?;
            return self.cluster.node_mut(0).kill().map(|()| false);
        };
        let line = self.last_line();
        ensure!(status.code() == Some(DATA_DAMAGED) && line.contains(REMEDY), "{status}: {line}");
        Ok(true)
    }

    /// Tries every harm to each path of the stopped node that `is_wanted`.
    async fn try_every_harm(&mut self, is_wanted: impl Fn(&Path) -> bool) -> Result<()> {
        let dir = self.dir();
        let intact = self.scratch.path().join("intact");
        let wal = self.wal()?;
        copy(&dir, &intact)?;
        let mut refused_wal = 0;
        let mut started = 0;
        for path in paths_below(&intact)?.into_iter().filter(|path| is_wanted(path)) {
            for harm in Harm::all_of(&path, &intact, &self.older)? {
                self.cluster.node_mut(0).wipe()?;
                copy(&intact, &dir)?;
                harm.apply(&dir.join(&path))?;
                let refuses = self.refuses().await.map_err(|error| self.cluster.explain(error));
                if !refuses.with_context(|| format!("{}: {harm:?}", path.display()))? {
                    started += 1;
                } else if dir.join(&path) == wal {
                    refused_wal += 1;
                } else {
                    let is_needless = ["log.synced", "reserve", "LOCK"].map(Path::new).contains(&&*path);
                    ensure!(!is_needless, "{}: {harm:?} loses nothing, but is refused", path.display());
                }
            }
        }
        ensure!(refused_wal >= 4 && started >= 4, "vacuous: {refused_wal} refusals, {started} starts");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of disks::lost_files::after_a_clean_stop, and endurance::power_cuts: make soak"]
async fn after_a_kill_every_harm_to_every_file_is_refused_or_loses_nothing() -> Result<()> {
    let mut voter = Voter::used().await?;
    voter.cluster.node_mut(0).kill()?;
    voter.try_every_harm(|_| true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn after_a_clean_stop_every_harm_to_every_file_is_refused_or_loses_nothing() -> Result<()> {
    let mut voter = Voter::used().await?;
    ensure!(voter.cluster.node_mut(0).stop().await?.success(), "the node did not stop cleanly");
    // The short form leaves out the files that a stop does not write.
    let is_written = |path: &Path| {
        let name = path.to_string_lossy();
        let is_appended_to = name.ends_with(".log") || name.contains("MANIFEST");
        name == "log.synced" || is_appended_to && !name.starts_with("snapshots")
    };
    voter.try_every_harm(|path| soak::amount(is_written(path), true)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn an_older_state_without_a_snapshot_is_damage() -> Result<()> {
    let mut voter = Voter::used().await?;
    voter.cluster.node_mut(0).kill()?;
    Harm::Older(voter.older[0].join("state")).apply(&voter.dir().join("state"))?;
    Harm::Empty.apply(&voter.dir().join("snapshots"))?;
    ensure!(voter.refuses().await?, "the node started");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_running_node_saves_a_deleted_write_ahead_log_and_stops_for_any_deleted_log_file() -> Result<()> {
    let mut voter = Voter::used().await?;
    fs::remove_file(voter.wal()?)?;
    let message = voter.exit_message(STORAGE_FAILED).await?;
    ensure!(message.contains("another program deleted"), "{message}");
    voter.restart().await?;
    voter.check_nothing_is_lost().await?;

    fs::remove_file(voter.dir().join("log/CURRENT"))?;
    let message = voter.exit_message(DATA_DAMAGED).await?;
    ensure!(message.contains("log/CURRENT was deleted") && message.contains(REMEDY), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_stopping_node_saves_a_write_ahead_log_that_was_just_cut() -> Result<()> {
    let mut voter = Voter::used().await?;
    let wal = voter.wal()?;
    // Paused, so that the signal finds it running even if a periodic check is due.
    voter.cluster.node_mut(0).pause()?;
    Harm::CutTo(wal.metadata()?.len() / 2).apply(&wal)?;
    voter.cluster.node_mut(0).terminate()?;
    voter.cluster.node_mut(0).resume()?;
    voter.exit_message(STORAGE_FAILED).await?;
    ensure!(!voter.refuses().await?, "{}", voter.last_line());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_running_node_saves_records_that_are_overwritten_after_their_check() -> Result<()> {
    let mut voter = Voter::used().await?;
    // After two checks, the next one begins at the last record.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    fs::File::options().write(true).open(voter.wal()?)?.write_all_at(b"not a record", 10)?;
    voter.exit_message(STORAGE_FAILED).await?;
    voter.restart().await?;
    voter.check_nothing_is_lost().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn repair_gives_up_a_lost_log_only_when_forced_and_keeps_what_the_state_has() -> Result<()> {
    let mut voter = Voter::used().await?;
    voter.cluster.node_mut(0).stop().await?;
    fs::remove_file(voter.wal()?)?;
    let shell = Shell::without_endpoint()?;
    let dir = voter.dir().display().to_string();
    let planned = shell.run(&["repair", "--data-dir", &dir])?;
    let report = String::from_utf8(planned.stdout)?;
    ensure!(planned.status.code() == Some(CONFLICT), "{}: {report}", planned.status);
    ensure!(report.contains("*.log is missing") && report.contains("grant a lock twice"), "{report}");
    ensure!(voter.refuses().await?, "the node started without --force");

    let report = shell.text(&["repair", "--data-dir", &dir, "--force"])?;
    ensure!(report.contains("backed up the cluster and restored it"), "{report}");
    ensure!(!voter.refuses().await?, "the node still refuses: {}", voter.last_line());
    Ok(())
}
