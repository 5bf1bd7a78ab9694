//! A running cluster turns encryption on and rotates its key, whatever happens meanwhile.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use holdfast_api::client::Client;
use holdfast_api::cluster::TransferRequest;
use holdfast_api::config::EraseRequest;
use holdfast_api::encryption::EncryptionState;
use holdfast_tests::harness::{Binary, Cluster, Polled, Shell, poll, soak};
use serde_json::json;

use super::{
    KeyFile, NAMESPACE, TIMEOUT, check_value, client, fingerprint, put, random_text, restart_with,
    wait_complete, wait_state, wait_until,
};

async fn load(cluster: &Cluster, keys: usize, value: impl Fn(usize) -> String) -> Result<()> {
    let url = format!("{}/v1/namespaces/{NAMESPACE}/txn", cluster.nodes()[0].api_url());
    for numbers in Vec::from_iter(0..keys).chunks(100) {
        let put =
            |number: &usize| json!({ "put": { "key": format!("k/{number}"), "value": value(*number) } });
        let request = json!({ "success": Vec::from_iter(numbers.iter().map(put)) });
        cluster.http().post(&url).json(&request).send().await?.error_for_status()?;
    }
    Ok(())
}

/// Writes ascending numbers, and counts those that were acknowledged.
async fn keep_writing(client: &Client, written: &AtomicU64) -> Result<()> {
    loop {
        let number = written.load(Ordering::Relaxed);
        put(client, &format!("live/{number}"), &format!("value {number}")).await?;
        written.store(number + 1, Ordering::Relaxed);
    }
}

/// Waits until the leader has compared the hashes of all members, and each has verified its rows since its start.
async fn check_hashes(cluster: &Cluster) -> Result<()> {
    // The scan of all rows gets 2 % of a core, so its time grows with the keys.
    let scan_timeout = soak::amount(TIMEOUT, Duration::from_secs(480));
    for node in 0..cluster.nodes().len() {
        cluster.wait_metric_above(node, "holdfast_state_counts", 0.0, scan_timeout).await?;
        ensure!(cluster.metric(node, "holdfast_state_disputed").await? == 0.0);
    }
    let leader = Client::builder([cluster.nodes()[cluster.wait_leader().await?].api_url()]).build()?;
    let agreed = poll("the hashes to agree", TIMEOUT, async || match leader.cluster().await {
        Ok(view) if view.value.members.iter().all(|member| member.state_hash_ok == Some(true)) => {
            Polled::Ready(())
        }
        other => Polled::NotYet(format!("{other:?}")),
    });
    agreed.await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_cluster_under_load_turns_it_on_and_rotates_through_an_erase_and_changes_of_leader() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let keys = soak::amount(6_000, 100_000);
    let value = |number: usize| format!("{number:0100}");
    load(&cluster, keys, value).await?;
    let client = client(&cluster)?;
    let lock = client.lock(NAMESPACE, "held").ttl(Duration::from_secs(15)).acquire().await?;
    let file = KeyFile::with(&[1])?;
    let written = AtomicU64::new(0);

    let changes = async {
        for node in 0..3 {
            ensure!(client.cluster_encryption().await?.value.key.is_none());
            restart_with(&mut cluster, node, vec![file.flag()]).await?;
        }
        wait_complete(&cluster, 1).await?;

        put(&client, "erased", "old").await?;
        put(&client, "erased", "new").await?;
        file.write(&[2, 1])?;
        let view = wait_until(&cluster, "the new key", |view| view.key == Some(fingerprint(2))).await?;
        ensure!(!view.complete && view.keys_in_use.contains(&fingerprint(1)), "{view:?}");
        ensure!(client.erase(NAMESPACE, &EraseRequest::key("erased")).await?.value.erased == 1);
        client.transfer_leader(&TransferRequest { to: None }).await?;
        let leader = cluster.wait_leader().await?;
        cluster.node_mut(leader).restart()?;

        let shell = Shell::at(&cluster.endpoints())?;
        let path = file.path().display().to_string();
        let waiting =
            move || shell.text(&["cluster", "encryption", "--wait", "--encryption-key-file", &path]);
        let text = tokio::task::spawn_blocking(waiting).await??;
        ensure!(text.contains(&format!("You may remove {} ", fingerprint(1))), "{text}");
        file.write(&[2])?;
        for node in 0..3 {
            restart_with(&mut cluster, node, vec![file.flag()]).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = Box::pin(changes) => result?,
        result = keep_writing(&client, &written) => bail!("the writer stopped: {result:?}"),
        lost = lock.lost() => bail!("the lock was lost: {lost:?}"),
    }

    for number in (0..written.into_inner()).rev().step_by(7) {
        check_value(&client, &format!("live/{number}"), &format!("value {number}")).await?;
    }
    for number in (0..keys).step_by(keys / 100) {
        check_value(&client, &format!("k/{number}"), &value(number)).await?;
    }
    check_hashes(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_rotation_waits_for_disk_space_before_it_starts_and_while_it_runs() -> Result<()> {
    let file = KeyFile::with(&[1])?;
    let mut cluster = Cluster::start_on_disks(&Binary::locate()?, 3, &file.options(), 512 << 20).await?;
    wait_complete(&cluster, 1).await?;
    let value = random_text(4_000);
    let keys = soak::amount(1_500, 5_000);
    load(&cluster, keys, |_| value.clone()).await?;
    let client = client(&cluster)?;
    let full = (cluster.wait_leader().await? + 1) % 3;

    // That is too little even for one step. A node that runs while its disk fills could free enough by itself.
    cluster.node_mut(full).stop().await?;
    cluster.nodes()[full].keep_files()?;
    cluster.nodes()[full].disk()?.fill("filler", 12 << 20)?;
    cluster.node_mut(full).start()?;
    cluster.wait_serving().await?;
    file.write(&[2, 1])?;
    let view = wait_state(&cluster, full, EncryptionState::NoSpace).await?;
    ensure!(view.key == Some(fingerprint(1)), "{view:?}");

    cluster.nodes()[full].disk()?.remove_file("filler")?;
    wait_until(&cluster, "the new key", |view| view.key == Some(fingerprint(2))).await?;
    cluster.nodes()[full].disk()?.exhaust("filler")?;
    cluster.node_mut(full).restart()?;
    let view = wait_until(&cluster, "the others", |view| view.unfinished().len() == 1).await?;
    ensure!(!view.complete && view.unfinished()[0].name == cluster.nodes()[full].name(), "{view:?}");
    put(&client, "meanwhile", "served").await?;

    cluster.nodes()[full].disk()?.remove_file("filler")?;
    wait_complete(&cluster, 2).await?;
    file.write(&[2])?;
    cluster.cut_power(&[0, 1, 2])?;
    cluster.wait_serving().await?;
    check_value(&client, &format!("k/{}", keys - 1), &value).await?;
    // The scan of these values takes about 40 s. The test above has the short form of this check.
    if soak::amount(false, true) {
        check_hashes(&cluster).await?;
    }
    Ok(())
}
