//! An interrupted backup or restore leaves nothing that appears complete but is not.

use std::io::Read as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_tests::harness::{Cluster, Polled, Scratch, Shell, poll};

/// Values of 1 MiB each; together they exceed all buffers between the node and the reader.
const VALUES: usize = 32;
/// When a restore is killed, in milliseconds after its start.
const KILLED_AFTER_MS: [u64; 7] = [1, 10, 30, 60, 120, 240, 480];
const TIMEOUT: Duration = Duration::from_secs(30);
/// Exit codes of the CLI.
const FAILED: i32 = 1;
const UNAVAILABLE: i32 = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn interrupted_backups_and_restores_never_appear_complete() -> Result<()> {
    let scratch = Scratch::new()?;
    let mut cluster = Cluster::start(1).await?;
    let client = Client::new(cluster.endpoints())?;
    let value = vec![b'x'; 1 << 20];
    for number in 0..VALUES {
        let key = format!("large/{number}");
        let options = WriteOptions::default();
        client.put_config("default", &key, value.clone(), "text/plain", &options).await?;
    }
    let shell = Shell::at(&cluster.endpoints())?;
    too_many(&cluster).await?;
    killed_backup(&mut cluster, &shell, scratch.path()).await?;
    killed_restores(&shell, scratch.path())?;
    killed_reader(&shell)?;
    killed_node(&mut cluster, &shell, scratch.path())
}

/// Two stalled downloads make the node reject a third.
async fn too_many(cluster: &Cluster) -> Result<()> {
    let url = format!("{}/v1/cluster/snapshot", cluster.endpoints()[0]);
    let first = cluster.http().get(&url).send().await?;
    let second = cluster.http().get(&url).send().await?;
    ensure!(first.status().is_success() && second.status().is_success(), "{first:?} {second:?}");
    let third = cluster.http().get(&url).send().await?;
    ensure!(third.status().as_u16() == 429, "{third:?}");
    Ok(())
}

/// A killed backup leaves no file under its final name, and does not block the next backup.
async fn killed_backup(cluster: &mut Cluster, shell: &Shell, folder: &Path) -> Result<()> {
    let file = folder.join("backup");
    let partial = folder.join("backup.partial");
    let file = file.to_str().context("a path in UTF-8")?;
    cluster.node_mut(0).pause()?;
    let mut backup = shell.command(&["backup", file]).stderr(Stdio::null()).spawn()?;
    let begun = poll("the backup to begin", TIMEOUT, async || {
        if partial.exists() { Polled::Ready(()) } else { Polled::NotYet("no file".to_owned()) }
    });
    let begun = begun.await;
    backup.kill()?;
    backup.wait()?;
    cluster.node_mut(0).resume()?;
    begun?;
    ensure!(!Path::new(file).exists(), "a killed backup left a file under its final name");
    let screen = shell.screen(&["backup", file])?;
    ensure!(screen.contains("] received: "), "no bar shows how far it is: {screen:?}");
    ensure!(!partial.exists(), "it is left");
    shell.text(&["backup", "verify", file])?;
    Ok(())
}

/// A killed restore leaves nothing or everything. With `--force`, the directory always has the old data or the new.
fn killed_restores(shell: &Shell, folder: &Path) -> Result<()> {
    let [file, new, used] = ["backup", "new", "used"].map(|name| folder.join(name));
    let text = |path: &Path| path.to_str().map(ToOwned::to_owned).context("a path in UTF-8");
    let file = text(&file)?;
    let new_dir = text(&new)?;
    let used_dir = text(&used)?;
    // None of these is started, so the source goes on.
    let shell = shell.clone().with_env("HOLDFAST_RESTORE_IGNORE", "primary");
    shell.text(&["restore", &file, "--data-dir", &used_dir])?;
    let mut killed = 0;
    for after in KILLED_AFTER_MS {
        for args in [
            &["restore", &file, "--data-dir", &new_dir][..],
            &["restore", &file, "--data-dir", &used_dir, "--force"],
        ] {
            let mut restore = shell.command(args).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
            std::thread::sleep(Duration::from_millis(after));
            // It may have exited already.
            restore.kill()?;
            killed += usize::from(restore.wait()?.signal().is_some());
        }
        let unused = used.join("FIRST_START").exists() || !used.join("identity").exists();
        ensure!(!unused, "killed after {after} ms: neither the old data nor the new");
        shell.text(&["restore", &file, "--data-dir", &new_dir])?;
        std::fs::remove_dir_all(&new)?;
    }
    ensure!(killed >= 4, "only {killed} restores were killed");
    Ok(())
}

/// A backup fails when its output pipe is closed.
fn killed_reader(shell: &Shell) -> Result<()> {
    let mut backup = shell.command(&["backup", "-"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    drop(backup.stdout.take());
    let ended = backup.wait()?;
    ensure!(ended.code() == Some(FAILED), "{ended}");
    Ok(())
}

/// A backup fails when its node dies, and `verify` reports the partial output as truncated.
fn killed_node(cluster: &mut Cluster, shell: &Shell, folder: &Path) -> Result<()> {
    let mut backup = shell.command(&["backup", "-"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut output = backup.stdout.take().context("it is piped")?;
    // Stop reading until the node is dead.
    let mut bytes = vec![0; 16];
    output.read_exact(&mut bytes)?;
    cluster.node_mut(0).kill()?;
    output.read_to_end(&mut bytes)?;
    let ended = backup.wait()?;
    ensure!(ended.code() == Some(UNAVAILABLE), "{ended}");
    let file = folder.join("broken");
    std::fs::write(&file, &bytes)?;
    let message = shell.refusal(FAILED, &["backup", "verify", file.to_str().context("a path in UTF-8")?])?;
    ensure!(message.contains("backup is truncated after "), "{message}");
    Ok(())
}
