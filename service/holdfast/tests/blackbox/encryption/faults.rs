//! A missing or wrong key loses nothing, and the message names it.

use std::io::Write as _;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::encryption::EncryptionState;
use holdfast_tests::harness::{Cluster, Polled, Shell, poll};

use super::{
    KeyFile, TIMEOUT, check_value, client, fingerprint, key, put, random_text, restart_with, wait_complete,
    wait_state,
};

const KEY_MISSING: &str = "holdfast_encryption_key_missing";

/// Waits until a node exits with this code, and returns its last line.
async fn last_words(cluster: &mut Cluster, node: usize, code: i32) -> Result<String> {
    let status = cluster.node_mut(node).wait_exit(TIMEOUT).await?;
    let log = std::fs::read_to_string(cluster.nodes()[node].log())?;
    let last = log.lines().last().unwrap_or_default();
    ensure!(status.code() == Some(code), "{status}: {last}");
    Ok(last.to_owned())
}

async fn fails_to_start(cluster: &mut Cluster, node: usize, args: Vec<String>, code: i32) -> Result<String> {
    cluster.node_mut(node).set_args(args);
    cluster.node_mut(node).restart()?;
    last_words(cluster, node, code).await
}

#[tokio::test]
async fn a_node_without_its_key_names_it_and_keeps_its_data() -> Result<()> {
    let file = KeyFile::with(&[1])?;
    let mut cluster = Cluster::start_with(1, &file.options()).await?;
    wait_complete(&cluster, 1).await?;
    put(&client(&cluster)?, "password", "secret").await?;

    let wrong = KeyFile::with(&[2, 3])?;
    for args in [Vec::new(), vec![wrong.flag()]] {
        let message = fails_to_start(&mut cluster, 0, args, 17).await?;
        ensure!(message.contains("key-missing") && message.contains(&fingerprint(1)), "{message}");
    }
    std::fs::write(wrong.path(), &key(1)[1..])?;
    let message = fails_to_start(&mut cluster, 0, vec![wrong.flag()], 2).await?;
    ensure!(message.contains("line 1") && !message.contains(&key(1)[1..20]), "{message}");
    ensure!(message.contains("a new key cannot read"), "{message}");
    let inside = cluster.nodes()[0].data_dir().join("keys");
    std::fs::copy(file.path(), &inside)?;
    let message =
        fails_to_start(&mut cluster, 0, vec![format!("--encryption-key-file={}", inside.display())], 2)
            .await?;
    ensure!(message.contains("inside the data directory"), "{message}");

    restart_with(&mut cluster, 0, vec![file.flag()]).await?;
    check_value(&client(&cluster)?, "password", "secret").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_file_that_loses_a_needed_key_raises_an_alarm_and_changes_nothing() -> Result<()> {
    let file = KeyFile::with(&[1])?;
    let cluster = Cluster::start_with(1, &file.options()).await?;
    wait_complete(&cluster, 1).await?;
    let client = client(&cluster)?;

    for is_deleted in [false, true] {
        if is_deleted {
            std::fs::remove_file(file.path())?;
        } else {
            file.write(&[2])?;
        }
        wait_state(&cluster, 0, EncryptionState::KeyMissing).await?;
        ensure!(cluster.metric(0, KEY_MISSING).await? == 1.0);
        put(&client, "key", "value").await?;
        check_value(&client, "key", "value").await?;
        let shell = Shell::at(&cluster.endpoints())?;
        let cause =
            if is_deleted { "is missing or invalid (see its log), and its data needs" } else { "lacks" };
        let cause = format!("its key file {cause} {}", fingerprint(1));
        let text = shell.text(&["cluster", "encryption"])?;
        ensure!(text.contains("Remove no key") && text.contains(&cause), "{text}");
        let health = shell.run(&["cluster", "health"])?;
        let text = String::from_utf8(health.stdout)?;
        ensure!(!health.status.success() && text.contains(&cause), "{text}");

        file.write(&[1])?;
        wait_complete(&cluster, 1).await?;
        ensure!(cluster.metric(0, KEY_MISSING).await? == 0.0);
    }
    let log = std::fs::read_to_string(cluster.nodes()[0].log())?;
    ensure!(
        log.contains("cannot restart") && log.matches("changed the cluster's encryption key").count() == 1,
        "{log}"
    );
    Ok(())
}

#[tokio::test]
async fn nothing_changes_while_members_differ_or_one_is_down_and_a_new_member_needs_the_key() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let file = KeyFile::with(&[1])?;
    let other = KeyFile::with(&[2])?;
    for node in [0, 1] {
        restart_with(&mut cluster, node, vec![file.flag()]).await?;
    }
    wait_state(&cluster, 2, EncryptionState::NoKey).await?;
    restart_with(&mut cluster, 2, vec![other.flag()]).await?;
    wait_state(&cluster, 2, EncryptionState::KeyDiffers).await?;
    cluster.node_mut(2).kill()?;
    let view = wait_state(&cluster, 2, EncryptionState::Unreachable).await?;
    ensure!(view.key.is_none() && view.keys_in_use.is_empty(), "{view:?}");
    restart_with(&mut cluster, 1, Vec::new()).await?;
    ensure!(client(&cluster)?.cluster_encryption().await?.value.key.is_none());

    for node in [1, 2] {
        restart_with(&mut cluster, node, vec![file.flag()]).await?;
    }
    wait_complete(&cluster, 1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let new = cluster.start_another(&other.options()).await?;
    let refused = shell.run(&["cluster", "add", &cluster.nodes()[new].api_url()])?;
    let message = String::from_utf8(refused.stderr)?;
    ensure!(!refused.status.success() && message.contains(&format!("lacks {}", fingerprint(1))), "{message}");

    // Its empty log does not keep the key that it started with.
    restart_with_key_of(&mut cluster, new, &file).await?;
    cluster.add_voter(new).await?;
    wait_complete(&cluster, 1).await
}

async fn restart_with_key_of(cluster: &mut Cluster, node: usize, file: &KeyFile) -> Result<()> {
    cluster.node_mut(node).set_args(vec![file.flag()]);
    cluster.node_mut(node).restart()?;
    let responds = poll("the node to respond", TIMEOUT, async || match cluster.status(node).await {
        Ok(_) => Polled::Ready(()),
        Err(error) => Polled::NotYet(error.to_string()),
    });
    responds.await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_new_member_that_has_lost_its_key_exits_at_the_snapshot_and_recovers() -> Result<()> {
    let file = KeyFile::with(&[1])?;
    let mut options = file.options();
    options.args.push("--snapshot-mb-per-s=1".to_owned());
    let mut cluster = Cluster::start_with(1, &options).await?;
    let client = client(&cluster)?;
    let value = random_text(200_000);
    for number in 0..15 {
        put(&client, &number.to_string(), &value).await?;
    }
    // The rotation purges the log.
    file.write(&[2, 1])?;
    wait_complete(&cluster, 2).await?;
    let new = cluster.start_another(&file.options()).await?;
    Shell::at(&cluster.endpoints()[..1])?.text(&["cluster", "add", &cluster.nodes()[new].api_url()])?;

    let message = fails_to_start(&mut cluster, new, Vec::new(), 17).await?;
    ensure!(message.contains(&fingerprint(2)) && message.contains("state"), "{message}");
    fails_to_start(&mut cluster, new, Vec::new(), 17).await?;

    restart_with_key_of(&mut cluster, new, &file).await?;
    wait_complete(&cluster, 2).await
}

#[tokio::test]
async fn a_restore_does_not_silently_replace_encrypted_data_with_plaintext() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let file = KeyFile::with(&[1])?;
    let backup = file.path().with_file_name("plain.backup").display().to_string();
    Shell::at(&cluster.endpoints())?.text(&["backup", &backup])?;
    restart_with(&mut cluster, 0, vec![file.flag()]).await?;
    wait_complete(&cluster, 1).await?;
    cluster.node_mut(0).kill()?;

    let dir = cluster.nodes()[0].data_dir().display().to_string();
    let restore = ["restore", &backup, "--data-dir", &dir, "--force"];
    ensure!(Shell::without_endpoint()?.refusal(2, &restore)?.contains("--plaintext"));
    Ok(())
}

#[tokio::test]
async fn a_restore_without_the_old_key_needs_a_quiet_period_and_its_repetition_reads_the_old_data()
-> Result<()> {
    let file = KeyFile::with(&[1])?;
    let mut cluster = Cluster::start_with(1, &file.options()).await?;
    wait_complete(&cluster, 1).await?;
    let backup = file.path().with_file_name("backup").display().to_string();
    Shell::at(&cluster.endpoints())?.text(&["backup", &backup, "--plaintext"])?;
    let _session = client(&cluster)?.session(std::time::Duration::from_secs(900)).start().await?;
    cluster.node_mut(0).kill()?;

    let shell = Shell::without_endpoint()?;
    let dir = cluster.nodes()[0].data_dir().display().to_string();
    let restore = ["restore", &backup, "--data-dir", &dir, "--force", "--quiet-period=auto", "--plaintext"];
    let unchosen = shell.refusal(2, &[&restore[..5], &["--plaintext"]].concat())?;
    ensure!(unchosen.contains("needs another key"), "{unchosen}");
    ensure!(shell.refusal(2, &restore)?.contains("needs another key"));
    let blind = shell.run(&[&restore[..5], &["--plaintext", "--quiet-period=1m"]].concat())?;
    let warning = String::from_utf8(blind.stderr)?;
    ensure!(blind.status.success() && warning.contains("repeat the restore with the old key"), "{warning}");

    let informed = shell.run(&[&restore[..], &[&file.flag()]].concat())?;
    let text = String::from_utf8(informed.stdout)?;
    ensure!(text.contains("in the first 15m0s after"), "{text}");
    ensure!(!String::from_utf8(informed.stderr)?.contains("old key"));
    Ok(())
}

#[tokio::test]
async fn repair_cuts_an_encrypted_log_without_the_key() -> Result<()> {
    let file = KeyFile::with(&[1])?;
    let mut cluster = Cluster::start_with(1, &file.options()).await?;
    wait_complete(&cluster, 1).await?;
    put(&client(&cluster)?, "password", "secret").await?;
    cluster.node_mut(0).kill()?;
    let dir = cluster.nodes()[0].data_dir().to_owned();
    let files = std::fs::read_dir(dir.join("log"))?.flatten().map(|file| file.path());
    let newest = files.filter(|path| path.extension().is_some_and(|end| end == "log")).max();
    let mut log = std::fs::OpenOptions::new().append(true).open(newest.context("no write-ahead log")?)?;
    // A whole record of RocksDB, with a wrong checksum.
    log.write_all(b"\x01\x02\x03\x04\x04\x00\x01junk")?;
    fails_to_start(&mut cluster, 0, vec![file.flag()], 14).await?;

    Shell::without_endpoint()?.text(&["repair", "--data-dir", &dir.display().to_string(), "--force"])?;

    restart_with(&mut cluster, 0, vec![file.flag()]).await?;
    check_value(&client(&cluster)?, "password", "secret").await
}

#[tokio::test]
async fn a_member_that_only_had_the_flag_starts_without_it() -> Result<()> {
    let file = KeyFile::with(&[1])?;
    let mut cluster = Cluster::start(2).await?;
    restart_with(&mut cluster, 0, vec![file.flag()]).await?;
    put(&client(&cluster)?, "password", "secret").await?;
    restart_with(&mut cluster, 0, Vec::new()).await?;
    restart_with(&mut cluster, 1, vec![file.flag()]).await?;
    let second = Client::builder([cluster.nodes()[1].api_url()]).build()?;
    let view = second.cluster_encryption().await?.value;
    ensure!(view.unfinished()[0].state == EncryptionState::NoKey, "{view:?}");

    restart_with(&mut cluster, 0, vec![file.flag()]).await?;
    wait_complete(&cluster, 1).await?;
    check_value(&second, "password", "secret").await
}
