//! A torn write, of which one page did not reach the disk: truncated at startup if it is the last write, otherwise by
//! `holdfast repair`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Shell};

const PAGE: usize = 4_096;
const VALUE_BYTES: usize = 5 * PAGE;
const NOT_FOUND: i32 = 3;
const CONFLICT: i32 = 4;
const DATA_IN_USE: i32 = 10;
const DATA_DAMAGED: i32 = 14;

/// Writes `keys`, and leaves the files as a power failure during their sync would: a page in the value of the first is zero,
/// and the watermark does not count them. Returns the write-ahead log and its content.
fn tear(cluster: &mut Cluster, shell: &Shell, keys: &[&str]) -> Result<(PathBuf, Vec<u8>)> {
    let watermark = cluster.nodes()[0].data_dir().join("log.synced");
    let synced = std::fs::read(&watermark)?;
    for key in keys {
        shell.text(&["config", "put", key, &"x".repeat(VALUE_BYTES)])?;
    }
    cluster.node_mut(0).kill()?;
    std::fs::write(watermark, synced)?;
    let files =
        std::fs::read_dir(cluster.nodes()[0].data_dir().join("log"))?.flatten().map(|file| file.path());
    let wal = files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max();
    let wal = wal.context("find the write-ahead log")?;
    let mut bytes = std::fs::read(&wal)?;
    let page = (bytes.len() - keys.len() * VALUE_BYTES).next_multiple_of(PAGE);
    bytes[page..page + PAGE].fill(0);
    std::fs::write(&wal, &bytes)?;
    Ok((wal, bytes))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_torn_write_is_cut_off_at_startup_or_by_repair() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let dir = cluster.nodes()[0].data_dir().to_str().context("a path in UTF-8")?.to_owned();
    let repair = ["repair", "--data-dir", &dir];
    let force = ["repair", "--data-dir", &dir, "--force"];
    shell.refusal(DATA_IN_USE, &force)?;
    shell.refusal(NOT_FOUND, &["repair", "--data-dir", &format!("{dir}/nowhere")])?;
    shell.text(&["config", "put", "kept", "value"])?;

    tear(&mut cluster, &shell, &["last"])?;
    cluster.node_mut(0).start()?;
    cluster.wait_serving().await?;
    shell.refusal(NOT_FOUND, &["config", "get", "last"])?;
    let log = cluster.nodes()[0].log_tail();
    ensure!(log.contains("cut off an incomplete last write") && log.contains("after log entry"), "{log}");

    let (wal, torn) = tear(&mut cluster, &shell, &["first", "second"])?;
    cluster.node_mut(0).start()?;
    let status = cluster.node_mut(0).wait_exit(Duration::from_secs(20)).await?;
    let log = cluster.nodes()[0].log_tail();
    ensure!(status.code() == Some(DATA_DAMAGED) && log.contains("`holdfast repair`"), "{status}: {log}");
    let planned = shell.run(&repair)?;
    let report = String::from_utf8(planned.stdout)?;
    ensure!(planned.status.code() == Some(CONFLICT), "{}: {report}", planned.status);
    ensure!(
        report.contains("readable entries from") && report.contains("lose acknowledged writes"),
        "{report}"
    );
    ensure!(std::fs::read(&wal)? == torn, "the file changed without --force");

    let report = shell.text(&force)?;
    let copy = report.lines().find_map(|line| line.strip_prefix("kept")?.split_whitespace().next());
    let copy = std::fs::read(copy.with_context(|| format!("no copy is named: {report}"))?)?;
    ensure!([std::fs::read(&wal)?, copy].concat() == torn, "the copy is not what was cut off");
    ensure!(shell.text(&repair)?.starts_with("nothing to cut off"), "the repair is incomplete");
    cluster.node_mut(0).start()?;
    cluster.wait_serving().await?;
    ensure!(shell.text(&["config", "get", "kept"])? == "value", "an earlier write was lost");
    shell.refusal(NOT_FOUND, &["config", "get", "second"]).map(drop)
}
