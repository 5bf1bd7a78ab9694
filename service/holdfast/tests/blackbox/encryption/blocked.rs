//! A change of the key that cannot go ahead is visible, and so is a key that others can read.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, ensure};
use holdfast_api::encryption::EncryptionState;
use holdfast_tests::harness::{Cluster, Polled, Shell, poll};

use super::{KeyFile, TIMEOUT, fingerprint, restart_with, wait_complete, wait_state};

const UNUSED: &str = "holdfast_encryption_key_unused";

/// Waits until `cluster health` has this result and mentions a text.
async fn wait_health(cluster: &Cluster, status: &str, mentioned: &str) -> Result<()> {
    let shell = Shell::at(&cluster.endpoints())?;
    let health = || Ok::<_, anyhow::Error>(String::from_utf8(shell.run(&["cluster", "health"])?.stdout)?);
    poll(mentioned, TIMEOUT, async || match health() {
        Ok(text) if text.starts_with(status) && text.contains(mentioned) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
async fn health_and_a_metric_show_a_blocked_change_and_a_member_that_is_down_keeps_its_keys() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let file = KeyFile::with(&[1])?;
    let other = KeyFile::with(&[2])?;
    for node in [0, 1] {
        restart_with(&mut cluster, node, vec![file.flag()]).await?;
    }
    // A rolling restart goes on.
    wait_health(&cluster, "healthy", "stores plaintext: n2 has no key file").await?;
    ensure!(cluster.metric(0, UNUSED).await? == 1.0);
    restart_with(&mut cluster, 2, vec![other.flag()]).await?;
    wait_health(&cluster, "degraded", "stores plaintext: the first key of n2").await?;

    other.write(&[1])?;
    wait_complete(&cluster, 1).await?;
    ensure!(cluster.metric(0, UNUSED).await? == 0.0);
    file.write(&[3, 1])?;
    wait_health(&cluster, "healthy", "the change of the encryption key is not complete").await?;
    cluster.wait_metric_above(0, UNUSED, 0.0, TIMEOUT).await?;

    other.write(&[3, 1])?;
    wait_complete(&cluster, 3).await?;
    // No other member can know that its conversion is complete.
    cluster.node_mut(2).kill()?;
    let view = wait_state(&cluster, 2, EncryptionState::Unreachable).await?;
    ensure!(view.keys_in_use.contains(&fingerprint(1)), "{view:?}");
    Ok(())
}

#[tokio::test]
async fn a_key_file_that_every_user_can_read_gets_a_warning() -> Result<()> {
    let folder = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir_in("/tmp")?;
    let path = folder.path().join("keys");
    std::fs::write(&path, super::key(1))?;
    std::fs::set_permissions(&path, Permissions::from_mode(0o640))?;
    let mut cluster = Cluster::start(2).await?;
    restart_with(&mut cluster, 1, vec![format!("--encryption-key-file={}", path.display())]).await?;
    let other = Shell::at(&cluster.endpoints()[..1])?;
    for (mode, warns) in [(0o644, true), (0o640, false)] {
        std::fs::set_permissions(&path, Permissions::from_mode(mode))?;
        poll("the warning to follow the mode", TIMEOUT, async || match other.text(&["cluster", "health"]) {
            Ok(text) if text.contains("--encryption-key-file that every user") == warns => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await?;
    }
    Ok(())
}
