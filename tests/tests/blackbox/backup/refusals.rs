//! What is wrong is named, and nothing changes.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Scratch, Shell};

/// Exit codes.
const REFUSED: i32 = 1;
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONFLICT: i32 = 4;
const DATA_IN_USE: i32 = 10;

fn utf8(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

fn complains(complaint: &str, of: &str) -> Result<()> {
    ensure!(complaint.contains(of), "not about {of:?}: {complaint}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_not_whole_is_refused_and_names_what_is_wrong() -> Result<()> {
    let scratch = Scratch::new()?;
    let [whole, other, dir] = ["whole", "other", "data"].map(|name| scratch.path().join(name));
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "put", "app/color", "blue"])?;
    let url = format!("{}/v1/cluster/snapshot", cluster.endpoints()[0]);
    let answer = send(cluster.http().get(url)).await?;
    ensure!(answer.status.as_u16() == 200 && answer.headers.contains_key("applied-index"), "{answer:?}");
    let bytes = answer.body;
    std::fs::write(&whole, &bytes)?;
    complains(&shell.text(&["backup", "verify", utf8(&whole)?])?, "1 config keys")?;

    let mut altered = bytes.to_vec();
    altered[bytes.len() / 2] ^= 1;
    let longer = [&bytes[..], b"\n"].concat();
    for (wrong, complaint) in [
        (&altered[..], "backup is damaged at byte "),
        (&bytes[..bytes.len() - 1], "backup is truncated after "),
        (&longer[..], "unexpected data after the end of the backup"),
        (&b"{}"[..], "not a Holdfast backup"),
    ] {
        std::fs::write(&other, wrong)?;
        complains(&shell.refusal(REFUSED, &["backup", "verify", utf8(&other)?])?, complaint)?;
        complains(
            &shell.refusal(REFUSED, &["restore", utf8(&other)?, "--data-dir", utf8(&dir)?])?,
            complaint,
        )?;
        ensure!(!dir.exists(), "something was made of a backup with a fault");
    }
    let exhausting =
        ["restore", utf8(&whole)?, "--data-dir", utf8(&dir)?, "--min-revision", "9007199254740989"];
    complains(&shell.refusal(USAGE, &exhausting)?, "would leave the new cluster too few")?;
    shell.refusal(NOT_FOUND, &["backup", "verify", "nowhere"])?;
    complains(&shell.refusal(CONFLICT, &["backup", utf8(&other)?])?, "use --force to replace it")?;
    ensure!(std::fs::read(&other)? == b"{}", "a file was replaced");
    shell.text(&["backup", utf8(&other)?, "--force"])?;
    shell.text(&["backup", "verify", utf8(&other)?])?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_is_replaced_only_on_demand_and_kept() -> Result<()> {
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
    complains(&shell.refusal(CONFLICT, &restore)?, "it contains the data of node ")?;
    complains(&shell.refusal(DATA_IN_USE, &forced)?, "in use")?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "green", "the node goes on");

    cluster.node_mut(0).stop().await?;
    complains(&shell.refusal(CONFLICT, &restore)?, "--force")?;
    let kept = format!("{}.before-restore-1", dir.display());
    complains(&shell.text(&forced)?, ".before-restore-1 (the previous data)")?;
    ensure!(Path::new(&kept).join("identity").exists(), "the old data is gone");
    complains(&shell.text(&restore)?, "was already restored from this backup")?;

    cluster.node_mut(0).start()?;
    cluster.wait_node_serving(0).await?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "blue", "it is not the backup's");
    cluster.node_mut(0).restart()?;
    cluster.wait_node_serving(0).await?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "blue", "it is lost with the first restart");
    cluster.node_mut(0).stop().await?;
    complains(&shell.refusal(CONFLICT, &restore)?, "it contains the data of node ")
}
