//! A restored cluster meets another successor of its source, or that source, only after it has begun to serve.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, Shell, poll};

use super::old_cluster::{wait_health, wait_quiet_period};
use super::quiet::back_up;
use super::{NAMESPACE, Successor, TIMEOUT, client, cluster_id, impatient, put, rejected, run};

/// Restores one backup twice, without a quiet period: at a new address, and then at the old one.
async fn restore_twice(scratch: &Scratch) -> Result<(Successor, Cluster)> {
    let mut old = Cluster::start(1).await?;
    let file = back_up(&old, scratch).await?;
    old.node_mut(0).kill()?;
    let earlier = Successor::new(NodeOptions::default())?;
    for dir in [earlier.data_dir(), old.nodes()[0].data_dir().display().to_string()] {
        let restore = ["restore", &file, "--data-dir", &dir, "--force", "--quiet-period=0s"];
        run(&Shell::without_endpoint()?, &restore).await?;
    }
    Ok((earlier, old))
}

#[tokio::test]
async fn a_restored_node_retires_itself_if_an_unknown_successor_calls_at_its_first_start() -> Result<()> {
    let scratch = Scratch::new()?;
    let (earlier, mut later) = restore_twice(&scratch).await?;
    let earlier = earlier.start().await?;
    later.node_mut(0).start()?;
    wait_health(&client(&later)?, "retired: true").await?;
    Ok(client(&earlier)?.lock(NAMESPACE, "job").acquire().await.map(drop)?)
}

#[tokio::test]
async fn a_lower_rival_retires_itself_if_the_higher_one_does_not_know_it() -> Result<()> {
    let scratch = Scratch::new()?;
    let (earlier, mut later) = restore_twice(&scratch).await?;
    later.node_mut(0).start()?;
    put(&client(&later)?, "key", "served").await?;
    later.node_mut(0).kill()?;
    let earlier = earlier.start().await?;
    later.node_mut(0).start()?;
    wait_health(&client(&earlier)?, "retired: true").await?;
    rejected(put(&impatient(&client(&earlier)?), "key", "lost").await, "cluster-retired")?;
    Ok(client(&later)?.lock(NAMESPACE, "job").acquire().await.map(drop)?)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_restore_that_starts_long_after_a_later_one_has_higher_tokens() -> Result<()> {
    let scratch = Scratch::new()?;
    let (earlier, mut later) = restore_twice(&scratch).await?;
    // By default, the later one would grant its first lock no sooner.
    tokio::time::sleep(Duration::from_secs(30)).await;
    later.node_mut(0).start()?;
    let held = client(&later)?.lock(NAMESPACE, "job").acquire().await?;
    later.node_mut(0).kill()?;
    let mut earlier = earlier.start().await?;
    let next = client(&earlier)?.lock(NAMESPACE, "job").acquire().await?;
    ensure!(held.fencing_token() < next.fencing_token());
    earlier.node_mut(0).restart()?;
    let last = client(&earlier)?.lock(NAMESPACE, "other").acquire().await?;
    ensure!(next.fencing_token() < last.fencing_token());
    Ok(())
}

#[tokio::test]
async fn the_revisions_rise_above_those_of_a_cluster_that_is_retired() -> Result<()> {
    let mut old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    let ahead = 1_000_000_000_000_000_u64;
    let raise = ["cluster", "raise-revision", &ahead.to_string(), "--force"];
    run(&Shell::at(&old.endpoints())?, &raise).await?;
    old.node_mut(0).kill()?;
    let successor = Successor::new(NodeOptions::default())?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    let successor = successor.start().await?;
    let new = client(&successor)?;
    old.node_mut(0).start()?;
    let risen = poll("a higher revision", TIMEOUT, async || match put(&new, "key", "value").await {
        Ok(revision) if ahead < revision => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    risen.await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_restart_does_not_bring_back_a_wait_that_an_administrator_has_ended() -> Result<()> {
    let old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    let _held = client(&old)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(3_000)).acquire().await?;
    let successor = Successor::new(NodeOptions::default())?;
    let restore = ["restore", &file, "--data-dir", &successor.data_dir(), "--ignore=primary"];
    run(&Shell::without_endpoint()?, &restore).await?;
    let mut new = successor.start().await?;
    wait_quiet_period(&client(&new)?, 2_900_000).await?;
    let asked = client(&new)?;
    let confirmed = poll("the confirmed retirement", TIMEOUT, async || {
        match asked.succession().await.map(|answer| answer.value.predecessors) {
            Ok(all) if all.iter().any(|old| old.retired) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    confirmed.await?;
    // For this long, the old cluster's leases count as news.
    tokio::time::sleep(Duration::from_secs(30)).await;
    let end = OperatingRequest::new(cluster_id(&client(&new)?).await?, OperatingChange::EndQuietPeriod);
    client(&new)?.change_operating_state(&end).await?;
    new.node_mut(0).restart()?;
    client(&new)?.lock(NAMESPACE, "job").acquire().await?;
    ensure!(!format!("{:?}", client(&new)?.cluster_health().await?).contains("two holders"));
    Ok(())
}

#[tokio::test]
async fn a_restored_node_that_restarts_beside_its_revived_source_waits_for_its_leases() -> Result<()> {
    let mut old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    old.node_mut(0).kill()?;
    let successor = Successor::new(NodeOptions::default())?;
    let restore = ["restore", &file, "--data-dir", &successor.data_dir(), "--quiet-period=0s"];
    run(&Shell::without_endpoint()?, &restore).await?;
    let mut new = successor.start().await?;
    new.node_mut(0).kill()?;
    old.node_mut(0).start()?;
    let _held = client(&old)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(3_000)).acquire().await?;

    new.node_mut(0).start()?;
    let patient = client(&new)?.with_deadline(Duration::from_secs(10));
    rejected(patient.lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    wait_quiet_period(&client(&new)?, 2_900_000).await
}
