//! A restore and a switch know of each other, and of the cluster that both replace.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, Shell, poll};

use super::switchover::{check_returns_retired, following, switchover};
use super::wait_cause;
use crate::recovery::old_cluster::wait_quiet_period;
use crate::recovery::quiet::back_up;
use crate::recovery::{NAMESPACE, Successor, TIMEOUT, age_log, client, put, refusal, run, wait_value};

async fn check_refused(file: &str, scratch: &Scratch) -> Result<()> {
    let dir = scratch.path().join("restored").display().to_string();
    let refused = refusal(&Shell::without_endpoint()?, 4, &["restore", file, "--data-dir", &dir]).await?;
    ensure!(refused.contains("has a successor"), "{refused}");
    Ok(())
}

#[tokio::test]
async fn the_backup_of_a_standby_is_refused_beside_that_standby_once_it_has_taken_over() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&standby, &scratch).await?;
    primary.node_mut(0).kill()?;
    wait_cause(&client(&standby)?, "unreachable").await?;
    run(&Shell::without_endpoint()?, &switchover(&standby.endpoints(), &["--force"])).await?;
    check_refused(&file, &scratch).await
}

#[tokio::test]
async fn a_backup_that_knows_no_standby_is_refused_if_an_old_member_knows_the_successor() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&primary, &scratch).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    run(&Shell::without_endpoint()?, &switchover(&standby.endpoints(), &[])).await?;
    check_refused(&file, &scratch).await?;

    super::restart(&mut primary, &standby.endpoints(), &[])?;
    super::wait_caught_up(&client(&primary)?).await?;
    check_refused(&file, &scratch).await
}

#[tokio::test]
async fn a_forced_switch_is_refused_if_an_old_member_has_followed_a_successor() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let endpoints = primary.endpoints();
    let (mut successor, mut stale) =
        tokio::try_join!(following(&endpoints, &[]), following(&endpoints, &[]))?;
    stale.node_mut(0).kill()?;
    let shell = Shell::without_endpoint()?;
    run(&shell, &switchover(&successor.endpoints(), &[])).await?;
    super::restart(&mut primary, &successor.endpoints(), &[])?;
    super::wait_caught_up(&client(&primary)?).await?;
    successor.node_mut(0).kill()?;
    stale.node_mut(0).start()?;
    let refused = refusal(&shell, 4, &switchover(&stale.endpoints(), &["--force"])).await?;
    ensure!(refused.contains("has writes that this one lacks"), "{refused}");
    Ok(())
}

#[tokio::test]
async fn a_forced_switch_is_refused_beside_a_restored_successor() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&primary, &scratch).await?;
    primary.node_mut(0).kill()?;
    let shell = Shell::without_endpoint()?;
    let successor = Successor::new(NodeOptions::default())?;
    run(&shell, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    let restored = successor.start().await?;

    let endpoints = standby.endpoints();
    let refused = poll("the restored cluster's notice", TIMEOUT, async || {
        match run(&shell, &switchover(&endpoints, &["--force", "--dry-run"])).await {
            Ok(text) => Polled::NotYet(text),
            Err(error) => Polled::Ready(format!("{error:#}")),
        }
    });
    let refused = refused.await?;
    ensure!(refused.contains(&format!("still serves at {}", restored.endpoints()[0])), "{refused}");
    Ok(())
}

#[tokio::test]
async fn a_cluster_without_standbys_waits_for_a_notice_after_a_long_downtime() -> Result<()> {
    let mut old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    old.node_mut(0).kill()?;
    let successor = Successor::new(NodeOptions::default())?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    let _restored = successor.start().await?;
    age_log(&old)?;
    check_returns_retired(&mut old).await
}

#[tokio::test]
async fn a_restore_waits_for_a_longer_lease_that_only_a_standby_knows() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&standby, &scratch).await?;
    let _held = client(&primary)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(3_000)).acquire().await?;
    put(&client(&primary)?, "key", "later").await?;
    wait_value(&client(&standby)?, "key", "later").await?;
    primary.node_mut(0).kill()?;
    let successor = Successor::new(NodeOptions::default())?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    let new = successor.start().await?;
    wait_quiet_period(&client(&new)?, 2_900_000).await
}
