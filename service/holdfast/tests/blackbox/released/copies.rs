//! New clusters from the backups, exports and surviving members of the releases.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_storage::data_dir::{record_access_mode, recorded_access_mode};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, Node, Scratch, Shell};
use serde_json::Value;

use super::exchanges::RecordedExchange;
use super::{Fixture, RELEASES, check_newest_level, recover};

/// Parts of the paths whose responses a restore keeps.
const RESTORED: [&str; 7] =
    ["/history/", "/config?", "/releases", "/release?", "/rollout?", "/retention", "/secrets"];

#[tokio::test]
async fn a_backup_is_restored_with_its_keys_and_their_history() -> Result<()> {
    for release in RELEASES {
        restore(release).await.context(release.0)?;
    }
    Ok(())
}

async fn restore(release: Fixture) -> Result<()> {
    let scratch = Scratch::durable()?;
    let backup = release.file("cluster.backup")?;
    let node = Node::new(&Binary::locate()?, scratch.path(), "restored", release.options())?;
    let backup = backup.to_string_lossy();
    let data_dir = node.data_dir().to_string_lossy().into_owned();
    Shell::without_endpoint()?.text(&["backup", "verify", &backup])?;
    let key = release.options().args;
    // Another test may run the cluster of this backup, at its recorded addresses.
    let mut restore = vec!["restore", &backup, "--copy", "--data-dir", &data_dir];
    restore.extend(key.iter().map(String::as_str));
    Shell::without_endpoint()?.text(&restore)?;
    let inherited = if has_policy(release)? { AccessMode::Enforced } else { AccessMode::Open };
    ensure!(recorded_access_mode(node.data_dir())? == Some(inherited));
    record_access_mode(node.data_dir(), AccessMode::Open)?;
    check_copy(release, &Cluster::resume(vec![node], scratch).await?).await
}

fn has_policy(release: Fixture) -> Result<bool> {
    Ok(release.exchanges()?.iter().any(RecordedExchange::reads_policy))
}

#[tokio::test]
async fn a_store_with_bindings_does_not_start_as_open() -> Result<()> {
    let mut refused = 0;
    for release in RELEASES {
        if has_policy(release)? {
            let scratch = Scratch::new()?;
            release.unpack_unchanged(scratch.path())?;
            let mut node = Node::new(&Binary::locate()?, scratch.path(), "n0", release.options())?;
            node.start()?;
            let status = node.wait_exit(Duration::from_secs(60)).await?;
            ensure!(
                status.code() == Some(2) && node.log_tail().contains("secured cluster"),
                "{}",
                node.describe()
            );
            refused += 1;
        }
    }
    ensure!(refused > 0);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_recovery_from_a_killed_member_keeps_the_writes_in_its_log() -> Result<()> {
    for release in RELEASES {
        recover_from_first(release).await.context(release.0)?;
    }
    Ok(())
}

async fn recover_from_first(release: Fixture) -> Result<()> {
    // A recovery is refused while the old voters respond.
    let store = release.unpack_at_recorded_addresses().await?;
    recover(&store.node("n0")?, release)?;
    check_copy(release, &store.resume(&["n0"]).await?).await
}

/// A new cluster has no sessions, none of their keys, and no rollout in progress. Its revision is far ahead.
async fn check_copy(release: Fixture, cluster: &Cluster) -> Result<()> {
    check_newest_level(cluster).await?;
    let mut compared = 0;
    for mut exchange in release.exchanges()? {
        if RESTORED.iter().any(|part| exchange.path.contains(part)) && !exchange.path.contains("-manual/") {
            if let Some(items) = exchange.response.get_mut("items").and_then(Value::as_array_mut) {
                items.retain(|item| item["session"].is_null());
            }
            exchange.repeat(&cluster.nodes()[0], cluster.http(), &["revision"]).await?;
            compared += 1;
        }
    }
    let recorded = match release.0 {
        "7091c85" | "eb45051" => 7,
        "eb45051-level-3" | "21fffc84" => 8,
        _ => 21,
    };
    ensure!(compared == recorded, "{compared} responses were compared");
    Ok(())
}

#[tokio::test]
async fn an_export_is_imported_with_all_its_values() -> Result<()> {
    for release in RELEASES {
        import(release).await.context(release.0)?;
    }
    Ok(())
}

async fn import(release: Fixture) -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let export = release.file("export.ndjson")?;
    shell.text(&["config", "import", &export.to_string_lossy()])?;
    let values = |export: &str| -> Result<Vec<[Value; 4]>> {
        let lines: Vec<Value> = export.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        // An import leaves out the keys of sessions.
        let items = lines.iter().filter(|line| line["key"].is_string() && line["session"].is_null());
        Ok(items
            .map(|item| ["key", "value", "value_base64", "content_type"].map(|name| item[name].clone()))
            .collect())
    };
    let expected = values(&std::fs::read_to_string(&export)?)?;
    assert_eq!(values(&shell.text(&["config", "export"])?)?, expected);
    assert_eq!(expected.len(), 15);
    Ok(())
}
