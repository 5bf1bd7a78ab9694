//! Errors of `backup` and `restore`: each names its cause and changes nothing.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Scratch, Shell};

/// Exit codes.
const FAILED: i32 = 1;
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONFLICT: i32 = 4;
const DATA_IN_USE: i32 = 10;

fn utf8(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

fn check_contains(stderr: &str, of: &str) -> Result<()> {
    ensure!(stderr.contains(of), "not about {of:?}: {stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_backup_is_rejected_with_the_cause() -> Result<()> {
    let scratch = Scratch::new()?;
    let [whole, other, dir] = ["whole", "other", "data"].map(|name| scratch.path().join(name));
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "put", "app/color", "blue"])?;
    let url = format!("{}/v1/cluster/snapshot", cluster.endpoints()[0]);
    let response = send(cluster.http().get(url)).await?;
    ensure!(
        response.status.as_u16() == 200 && response.headers.contains_key("applied-index"),
        "{response:?}"
    );
    let bytes = response.body;
    std::fs::write(&whole, &bytes)?;
    check_contains(&shell.text(&["backup", "verify", utf8(&whole)?])?, "1 config keys")?;

    let mut altered = bytes.to_vec();
    altered[bytes.len() / 2] ^= 1;
    let longer = [&bytes[..], b"\n"].concat();
    for (wrong, stderr) in [
        (&altered[..], "backup is damaged at byte "),
        (&bytes[..bytes.len() - 1], "backup is truncated after "),
        (&longer[..], "unexpected data after the end of the backup"),
        (&b"{}"[..], "not a Holdfast backup"),
    ] {
        std::fs::write(&other, wrong)?;
        check_contains(&shell.refusal(FAILED, &["backup", "verify", utf8(&other)?])?, stderr)?;
        check_contains(
            &shell.refusal(FAILED, &["restore", utf8(&other)?, "--data-dir", utf8(&dir)?])?,
            stderr,
        )?;
        ensure!(!dir.exists(), "something was made of a backup with a fault");
    }
    let exhausting =
        ["restore", utf8(&whole)?, "--data-dir", utf8(&dir)?, "--min-revision", "9007199254740989"];
    check_contains(&shell.refusal(USAGE, &exhausting)?, "would leave the new cluster too few")?;
    shell.refusal(NOT_FOUND, &["backup", "verify", "nowhere"])?;
    check_contains(&shell.refusal(CONFLICT, &["backup", utf8(&other)?])?, "use --force to replace it")?;
    ensure!(std::fs::read(&other)? == b"{}", "a file was replaced");
    shell.text(&["backup", utf8(&other)?, "--force"])?;
    shell.text(&["backup", "verify", utf8(&other)?])?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_replaces_data_only_with_force_and_keeps_a_copy() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("backup");
    let file = utf8(&file)?;
    let mut cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "put", "app/color", "blue"])?;
    shell.text(&["backup", file])?;
    shell.text(&["config", "put", "app/color", "green"])?;
    let dir = cluster.nodes()[0].data_dir().to_owned();
    let restore = ["restore", file, "--data-dir", utf8(&dir)?];
    let forced = [&restore[..], &["--force"]].concat();
    check_contains(&shell.refusal(CONFLICT, &restore)?, "it contains the data of node ")?;
    check_contains(&shell.refusal(DATA_IN_USE, &forced)?, "in use")?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "green", "the running node was affected");

    cluster.node_mut(0).stop().await?;
    check_contains(&shell.refusal(CONFLICT, &restore)?, "--force")?;
    let kept = format!("{}.before-restore-1", dir.display());
    check_contains(&shell.text(&forced)?, ".before-restore-1 (the previous data)")?;
    ensure!(Path::new(&kept).join("identity").exists(), "the old data is gone");
    check_contains(&shell.text(&restore)?, "was already restored from this backup")?;

    cluster.node_mut(0).start()?;
    cluster.wait_node_serving(0).await?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "blue", "it is not the backup's");
    cluster.node_mut(0).restart()?;
    cluster.wait_node_serving(0).await?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "blue", "it is lost with the first restart");
    cluster.node_mut(0).stop().await?;
    check_contains(&shell.refusal(CONFLICT, &restore)?, "it contains the data of node ")
}
