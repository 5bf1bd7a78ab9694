//! A node serves and stops whatever happens to its output, and a panic ends it with the reason.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, Metrics, NodeOptions, Polled, Scratch, Shell, poll};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A one-node cluster whose output goes to `target`, which has served a write.
async fn serve_into(scratch: &Scratch, target: &str) -> Result<Cluster> {
    let binary = Binary::locate()?.prepared(scratch.path(), &format!("exec >{target} 2>&1"))?;
    let cluster = Cluster::start_binary(&binary, 1, &NodeOptions::default()).await?;
    Shell::at(&cluster.endpoints())?.text(&["config", "put", "key", "value"])?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_lines_that_cannot_be_written_are_counted() -> Result<()> {
    let scratch = Scratch::new()?;
    let mut cluster = serve_into(&scratch, "/dev/full").await?;
    poll("dropped lines to be counted", TIMEOUT, async || {
        let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[0].ops_url()).await;
        match metrics.map(|metrics| metrics.value("holdfast_log_lines_dropped_total", &[])) {
            Ok(Some(dropped)) if dropped > 0.0 => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    ensure!(cluster.node_mut(0).stop().await?.success(), "the node did not shut down cleanly");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_serves_and_exits_although_its_output_is_never_read() -> Result<()> {
    let scratch = Scratch::new()?;
    let path = scratch.path().join("pipe");
    mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR)?;
    let flags = i32::try_from(OFlags::NONBLOCK.bits())?;
    let mut pipe = OpenOptions::new().read(true).write(true).custom_flags(flags).open(&path)?;
    let full = std::iter::repeat_with(|| pipe.write(&[b'\n'; 4_096])).find_map(Result::err);
    ensure!(full.is_some_and(|error| error.kind() == ErrorKind::WouldBlock), "the pipe is not full");

    let mut cluster = serve_into(&scratch, &format!("'{}'", path.display())).await?;
    ensure!(cluster.node_mut(0).stop().await?.success(), "the node did not shut down cleanly");
    std::fs::remove_file(cluster.nodes()[0].data_dir().join("identity"))?;
    cluster.node_mut(0).start()?;
    let status = cluster.node_mut(0).wait_exit(TIMEOUT).await?;
    ensure!(status.code() == Some(14), "{status} after a fatal error");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_a_background_task_ends_the_node_with_its_reason() -> Result<()> {
    let args = ["--compaction-period-ms", "100"].map(str::to_owned).into();
    let options = NodeOptions { args, env: Vec::new() };
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 1, &options).await?;
    let node = cluster.node_mut(0);
    ensure!(node.stop().await?.success(), "the node did not shut down cleanly");
    ensure!(node.log_tail().contains("stopped"), "the last line is missing: {}", node.describe());

    node.set_env("HOLDFAST_SEEDED_BUG", "task-panics");
    node.start()?;
    let status = node.wait_exit(TIMEOUT).await?;
    let log = std::fs::read_to_string(node.log())?;
    let last: serde_json::Value = serde_json::from_str(log.lines().last().context("an empty log")?)?;
    let message = last["message"].as_str().unwrap_or_default();
    ensure!(status.code() == Some(21) && last["level"] == "FATAL", "{status}: {last}");
    ensure!(message.contains("compaction.rs") && message.contains("seeded panic"), "{message}");
    Ok(())
}
