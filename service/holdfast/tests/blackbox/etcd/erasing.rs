//! Erased and compacted values leave the history, new backups, and the files of every member.

use std::path::Path;

use anyhow::{Result, ensure};
use holdfast_etcd_wire::{CompactionRequest, Empty, PutRequest, PutResponse, WatchCreateRequest};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, Shell, poll};
use tokio::process::Command;

use super::{COMPACT, PUT, TIMEOUT, client, follower, next, put, start, start_enforced, watch, watching};

/// Compression cannot hide its middle from a search.
fn secret() -> String {
    use rand::distr::{Alphanumeric, SampleString as _};
    Alphanumeric.sample_string(&mut rand::rng(), 40)
}

async fn files_with(path: &Path, secret: &str) -> Result<String> {
    let found = Command::new("grep")
        .args(["-rlF", "--exclude=*reserve*", &secret[10..30]])
        .arg(path)
        .output()
        .await?;
    Ok(String::from_utf8(found.stdout)?)
}

async fn backup_has(shell: &Shell, secret: &str) -> Result<bool> {
    let scratch = Scratch::new()?;
    shell.text(&["backup", &scratch.path().join("backup").to_string_lossy()])?;
    Ok(!files_with(scratch.path(), secret).await?.is_empty())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_erased_value_is_in_no_file_even_of_a_member_that_was_down() -> Result<()> {
    let options =
        NodeOptions { args: vec!["--raft-snapshot-entries=100".to_owned()], env: Vec::new() }.with_etcd();
    let mut cluster = Cluster::start_with(3, &options).await?;
    cluster.wait_etcd().await?;
    let down = follower(&cluster).await?;
    let [erased, kept] = [secret(), secret()];
    let up = (down + 1) % 3;
    let shell = Shell::at(&cluster.endpoints())?;
    let etcd = client(&cluster, up)?;
    put(&etcd, "db/password", &erased, 0).await?;
    put(&etcd, "db/user", &kept, 0).await?;
    let read = serde_json::json!({"success": [{"get": {"key": "db/password"}}, {"put": {"key": "other", "value": ""}}]});
    let url = format!("{}/v1/namespaces/default/txn", cluster.nodes()[up].api_url());
    cluster
        .http()
        .post(url)
        .header("Idempotency-Key", "read")
        .json(&read)
        .send()
        .await?
        .error_for_status()?;
    for _ in 0..220 {
        put(&etcd, "db/user", "", 0).await?;
    }
    for (index, node) in cluster.nodes().iter().enumerate() {
        cluster.wait_metric_above(index, "holdfast_raft_snapshot_index", 50.0, TIMEOUT).await?;
        let files = files_with(node.data_dir(), &erased).await?;
        ensure!(["/log/", "/state/", "/snapshots/"].iter().all(|kind| files.contains(kind)), "{files}");
    }
    cluster.node_mut(down).kill()?;
    put(&etcd, "db/password", "new", 0).await?;
    ensure!(backup_has(&shell, &erased).await?);

    let result = shell.json(&["config", "erase", "db/password"])?;

    ensure!(result == serde_json::json!({"erased": 1, "existing": 1}), "{result}");
    ensure!(!backup_has(&shell, &erased).await? && backup_has(&shell, &kept).await?);
    for index in [up, (up + 1) % 3, down] {
        if index == down {
            cluster.node_mut(down).start()?;
        }
        let node = &cluster.nodes()[index];
        let scrubbed = poll("the scrub", TIMEOUT, async || match std::fs::read_to_string(node.log()) {
            Ok(log) if log.contains("removed erased values") => Polled::Ready(()),
            _ => Polled::NotYet(node.log_tail()),
        });
        scrubbed.await?;
        let files = files_with(node.data_dir(), &erased).await?;
        ensure!(files.is_empty() && cluster.metric(index, "holdfast_erase_pending").await? == 0.0, "{files}");
    }
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_serving().await?;
    ensure!(shell.text(&["config", "get", "db/password"])? == "new" && backup_has(&shell, &kept).await?);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_erase_costs_no_write_its_result_and_no_live_watcher_its_stream() -> Result<()> {
    const WRITERS: usize = 6;
    const WRITES: usize = 100;
    let cluster = start(3).await?;
    let etcd = client(&cluster, follower(&cluster).await?)?;
    let mut stream =
        watch(&etcd, WatchCreateRequest { prev_kv: true, ..watching("/pods/", "/pods0", 0) }).await?;
    let write = async |writer| {
        for version in 0..WRITES {
            let put =
                PutRequest { key: format!("/pods/{writer}").into(), prev_kv: true, ..PutRequest::default() };
            let response: PutResponse = etcd.call(PUT, put).await?;
            ensure!(response.prev_kv.map_or(0, |previous| previous.version) == i64::try_from(version)?);
        }
        Ok(())
    };
    let watching = async {
        let mut events = 0;
        while events < WRITERS * WRITES {
            let response = next(&mut stream).await?;
            ensure!(!response.canceled, "{response:?}");
            events += response.events.len();
        }
        Ok(())
    };
    let erasing = async {
        let url = format!("{}/v1/namespaces/default/erase", cluster.nodes()[0].api_url());
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(100));
        loop {
            pace.tick().await;
            cluster
                .http()
                .post(&url)
                .json(&serde_json::json!({ "prefix": "/pods/" }))
                .send()
                .await?
                .error_for_status()?;
        }
    };
    let writing = futures_util::future::try_join_all((0..WRITERS).map(write));
    tokio::select! {
        result = futures_util::future::try_join(writing, watching) => result.map(drop),
        result = erasing => result,
    }
}

#[tokio::test]
async fn compactions_free_old_values_as_soon_as_bootstrap_has_returned() -> Result<()> {
    for _ in 0..5 {
        let cluster = Cluster::launch(1, &NodeOptions::default().with_etcd()).await?;
        let url = format!("{}/v1/cluster", cluster.nodes()[0].api_url());
        let request = serde_json::json!({ "node_id": cluster.status(0).await?.this.id });
        cluster.http().post(format!("{url}/bootstrap")).json(&request).send().await?.error_for_status()?;
        let retention: serde_json::Value =
            cluster.http().get(format!("{url}/retention")).send().await?.json().await?;
        ensure!(retention["etcd_compact_frees"] == true, "{retention}");
    }
    Ok(())
}

#[tokio::test]
async fn compact_and_defragment_remove_old_values_unless_the_retention_keeps_them() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let shell = Shell::at(&cluster.endpoints())?;
    for (flag, is_kept) in [("--etcd-compact=keep", true), ("--reset", false), ("--age=30d", false)] {
        ensure!(shell.json(&["config", "retention", flag])?["etcd_compact_frees"] == !is_kept);
        let secret = secret();
        put(&etcd, "/secret", &secret, 0).await?;
        let revision = put(&etcd, "/secret", "", 0).await?;
        etcd.call::<_, Empty>(COMPACT, CompactionRequest { revision, physical: true }).await?;
        etcd.call::<_, Empty>("/etcdserverpb.Maintenance/Defragment", Empty {}).await?;
        let files = files_with(cluster.nodes()[0].data_dir(), &secret).await?;
        ensure!(
            backup_has(&shell, &secret).await? == is_kept && files.is_empty() != is_kept,
            "{flag}: {files}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn only_an_owner_erases_or_changes_the_retention_and_both_are_audited() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    for (role, may) in [("user", false), ("owner", true)] {
        let shell = cluster
            .shell()?
            .with_env("HOLDFAST_TOKEN", &cluster.token_with_role(role, role, Some("default")).await?);
        for (args, is_allowed) in [
            ("put db/password leaked", true),
            ("erase --prefix db/", may),
            ("retention --versions 3", may),
            ("retention", true),
            ("retention --cluster --versions 3", false),
        ] {
            let output = shell.run(&Vec::from_iter(["config"].into_iter().chain(args.split(' '))))?;
            ensure!(output.status.success() == is_allowed, "{role} {args}: {output:?}");
        }
    }
    let audited = poll("the audit log", TIMEOUT, async || {
        let log = std::fs::read_to_string(cluster.nodes()[0].log()).unwrap_or_default();
        let has = |parts: [&str; 3]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        if has(["erase", "token:owner", "default/keys/db/*"])
            && has(["set-retention", "token:owner", "namespaces/default"])
        {
            Polled::Ready(())
        } else {
            Polled::NotYet(log)
        }
    });
    audited.await
}
