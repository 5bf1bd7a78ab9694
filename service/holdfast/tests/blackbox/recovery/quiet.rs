//! A restored cluster waits out the leases of the old one.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::error::Applied;
use holdfast_api::query::ReadQuery;
use holdfast_etcd_wire::{
    LeaseGrantRequest, LeaseId, LeaseResponse, PutRequest, PutResponse, SnapshotResponse,
};
use holdfast_tests::harness::{Cluster, GrpcClient, NodeOptions, Scratch, Shell};

use super::{
    NAMESPACE, Successor, check_value, client, cluster_id, get, impatient, problem_of, put, refusal,
    rejected, run,
};

/// Backs up a cluster, and returns the file.
pub(super) async fn back_up(cluster: &Cluster, scratch: &Scratch) -> Result<String> {
    let file = scratch.path().join("backup").display().to_string();
    run(&Shell::at(&cluster.endpoints())?, &["backup", &file]).await?;
    Ok(file)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn config_is_served_at_once_and_a_lock_only_after_the_period_even_across_a_restart() -> Result<()> {
    const PERIOD: Duration = Duration::from_secs(8);
    let old = Cluster::start(1).await?;
    put(&client(&old)?, "kept", "value").await?;
    let held = client(&old)?.lock(NAMESPACE, "job").acquire().await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    drop(old);
    let successor = Successor::new(NodeOptions::default())?;
    let restore = ["restore", &file, "--data-dir", &successor.data_dir(), "--quiet-period", "8s"];
    run(&Shell::without_endpoint()?, &restore).await?;

    let started = Instant::now();
    let mut new = successor.start().await?;
    let client = client(&new)?;
    check_value(&client, "kept", "value").await?;
    put(&client, "new", "value").await?;
    let problem = problem_of(impatient(&client).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    ensure!(problem.applied == Applied::No && problem.detail.contains(" s, until 20"), "{problem:?}");
    ensure!(problem.delay_remaining_ms.is_some_and(|rest| rest <= 8_000), "{problem:?}");

    new.node_mut(0).restart()?;
    let lock = client.lock(NAMESPACE, "job").acquire().await?;
    ensure!(PERIOD <= started.elapsed(), "the lock was granted after {:?}", started.elapsed());
    ensure!(held.fencing_token() < lock.fencing_token());
    Ok(())
}

#[tokio::test]
async fn the_automatic_period_is_the_longest_recent_lease_and_an_administrator_can_end_it() -> Result<()> {
    let old = Cluster::start(1).await?;
    let session = client(&old)?.session(Duration::from_secs(700)).lock_delay(Duration::from_secs(20));
    session.id("long").start().await?.end().await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    drop(old);
    let successor = Successor::new(NodeOptions::default())?;
    let text =
        run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    ensure!(text.contains("in the first 12m0s after") && text.contains("session long"), "{text}");

    let new = successor.start().await?;
    let shell = Shell::at(&new.endpoints())?;
    let rest = new.metric(0, "holdfast_quiet_period_remaining_seconds").await?;
    ensure!((660.0..=720.0).contains(&rest), "{rest}");
    ensure!(run(&shell, &["cluster", "status"]).await?.contains("quiet after a restore"));

    let id = cluster_id(&client(&new)?).await?;
    ensure!(refusal(&shell, 4, &["cluster", "resume"]).await?.contains(&format!("--cluster-id {id}")));
    rejected(impatient(&client(&new)?).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    run(&shell, &["cluster", "resume", "--cluster-id", &id]).await?;
    client(&new)?.lock(NAMESPACE, "job").acquire().await?;
    Ok(())
}

#[tokio::test]
async fn a_restore_without_flags_waits_for_the_default_lease_of_a_script() -> Result<()> {
    let options = NodeOptions::default();
    let old = Cluster::start_with(1, &options).await?;
    let _held = client(&old)?.lock(NAMESPACE, "job").acquire().await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    drop(old);
    let successor = Successor::new(options)?;
    let shell = Shell::without_endpoint()?;
    let data_dir = successor.data_dir();
    let restore = ["restore", &file, "--data-dir", &data_dir];

    for bad in ["soon", "31d", "-1s"] {
        refusal(&shell, 2, &[&restore[..], &[&format!("--quiet-period={bad}")]].concat()).await?;
    }
    let text = run(&shell, &restore).await?;
    ensure!(
        text.contains("in the first 10m0s after") && text.contains("cluster resume --cluster-id"),
        "{text}"
    );
    // Another period is no retry, so it must not report success.
    refusal(&shell, 4, &[&restore[..], &["--quiet-period=1h"]].concat()).await?;

    let new = successor.start().await?;
    rejected(impatient(&client(&new)?).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    Ok(())
}

#[tokio::test]
async fn the_automatic_period_covers_the_sessions_of_the_replaced_directory() -> Result<()> {
    // After a kill, only the log has them.
    for is_killed in [false, true] {
        let mut old = Cluster::start(1).await?;
        let scratch = Scratch::new()?;
        let file = back_up(&old, &scratch).await?;
        let session = client(&old)?.session(Duration::from_secs(600)).lock_delay(Duration::from_secs(20));
        let _session = session.id("later").start().await?;
        if is_killed {
            old.node_mut(0).kill()?;
        } else {
            old.node_mut(0).stop().await?;
        }
        let dir = old.nodes()[0].data_dir().display().to_string();
        let restore = ["restore", &file, "--data-dir", &dir, "--force", "--quiet-period", "auto"];
        let text = run(&Shell::without_endpoint()?, &restore).await?;
        ensure!(text.contains("in the first 10m20s after") && text.contains("session later"), "{text}");
        // The same command, and then the same after one that has taken over no period.
        for between in [None, Some("0s")] {
            if let Some(period) = between {
                run(&Shell::without_endpoint()?, &[&restore[..6], &[period]].concat()).await?;
            }
            let text = run(&Shell::without_endpoint()?, &restore).await?;
            ensure!(text.contains("in the first 10m20s after"), "a repeated restore shortens it: {text}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_recovery_from_an_etcd_snapshot_ends_its_leases_and_waits_for_them() -> Result<()> {
    let options = NodeOptions::default().with_etcd();
    let mut old = Cluster::start_with(1, &options).await?;
    old.wait_etcd().await?;
    let etcd = GrpcClient::plain(old.nodes()[0].etcd_address())?;
    let grant = LeaseGrantRequest { ttl: 900, id: 0 };
    let id = etcd.call::<_, LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", grant).await?.id;
    for (key, lease) in [("leased", id), ("kept", 0)] {
        let put = PutRequest { key: key.into(), value: "yes".into(), lease, ..PutRequest::default() };
        etcd.call::<_, PutResponse>("/etcdserverpb.KV/Put", put).await?;
    }
    let mut parts = etcd.stream::<_, SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", ()).await?;
    let mut snapshot = Vec::new();
    while let Ok(part) = parts.next().await {
        snapshot.extend(part.blob);
    }
    let scratch = Scratch::new()?;
    let file = scratch.path().join("snapshot.db").display().to_string();
    std::fs::write(&file, snapshot)?;

    let successor = Successor::new(options)?;
    let old_id = cluster_id(&client(&old)?).await?;
    old.node_mut(0).kill()?;
    let dir = successor.data_dir();
    let recover = ["recover", "--data-dir", &dir, "--cluster-id", &old_id, "--from-backup", &file];
    let text = run(&Shell::without_endpoint()?, &recover).await?;
    ensure!(text.contains("in the first 15m0s after"), "{text}");
    let new = successor.start().await?;
    new.wait_etcd().await?;
    check_value(&client(&new)?, "kept", "yes").await?;
    let leased = get(&client(&new)?, "leased", &ReadQuery::default()).await;
    ensure!(leased.is_err_and(|error| error.code() == Some(ErrorCode::KeyNotFound)));
    let etcd = GrpcClient::plain(new.nodes()[0].etcd_address())?;
    let mut renewals =
        etcd.stream::<_, LeaseResponse>("/etcdserverpb.Lease/LeaseKeepAlive", LeaseId { id }).await?;
    ensure!(renewals.next().await?.ttl <= 0, "the lease is still renewed");
    Ok(())
}
