//! A restore never leaves two clusters that grant the same locks, and a copy never disturbs its source.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_tests::harness::{AccessMode, Cluster, NodeOptions, Polled, Scratch, Security, Shell, poll};

use super::quiet::back_up;
use super::{
    NAMESPACE, Successor, TIMEOUT, age_log, check_value, client, cluster_id, impatient, put, refusal,
    rejected, run,
};

pub(super) async fn wait_health(node: &Client, text: &str) -> Result<()> {
    let shown = poll(text, TIMEOUT, async || {
        let health = format!("{:?}", node.cluster_health().await);
        if health.contains(text) { Polled::Ready(()) } else { Polled::NotYet(health) }
    });
    shown.await
}

#[tokio::test]
async fn a_restore_on_one_member_is_refused_while_the_others_run_and_so_is_its_first_start() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    put(&client(&cluster)?, "key", "after the backup").await?;
    cluster.node_mut(2).kill()?;
    let dir = cluster.nodes()[2].data_dir().display().to_string();
    let shell = Shell::without_endpoint()?;
    let restore = ["restore", &file, "--data-dir", &dir, "--force"];
    ensure!(refusal(&shell, 4, &restore).await?.contains("still runs"));

    cluster.node_mut(0).kill()?;
    cluster.node_mut(1).kill()?;
    run(&shell, &restore).await?;
    cluster.node_mut(0).start()?;
    cluster.node_mut(1).start()?;
    check_value(&client(&cluster)?, "key", "after the backup").await?;
    let node = cluster.node_mut(2);
    node.start()?;
    ensure!(node.wait_exit(TIMEOUT).await?.code() == Some(4) && node.log_tail().contains("still runs"));
    check_value(&client(&cluster)?, "key", "after the backup").await?;

    // A supervisor repeats the start, also while the others are down.
    cluster.node_mut(0).kill()?;
    cluster.node_mut(1).kill()?;
    let node = cluster.node_mut(2);
    node.start()?;
    ensure!(node.wait_exit(TIMEOUT).await?.code() == Some(4) && node.log_tail().contains("is repeated"));
    Ok(())
}

#[tokio::test]
async fn a_restore_is_refused_beside_a_cluster_whose_members_have_changed() -> Result<()> {
    let mut cluster = Cluster::start(2).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    for _ in 0..2 {
        let added = cluster.start_another(&NodeOptions::default()).await?;
        cluster.add_voter(added).await?;
    }
    cluster.node_mut(0).kill()?;
    put(&Client::new([cluster.nodes()[1].api_url()])?, "key", "later").await?;
    let dir = scratch.path().join("drill").display().to_string();
    let refused = refusal(&Shell::without_endpoint()?, 4, &["restore", &file, "--data-dir", &dir]).await?;
    ensure!(refused.contains("still runs"), "{refused}");
    Ok(())
}

#[tokio::test]
async fn a_restore_is_refused_if_only_the_peer_ports_of_the_voters_are_open() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    cluster.node_mut(0).kill()?;
    let peer = cluster.nodes()[0].addresses().peer;
    let _member = tokio::net::TcpListener::bind(peer).await?;
    let dir = scratch.path().join("restored").display().to_string();
    let refused = refusal(&Shell::without_endpoint()?, 4, &["restore", &file, "--data-dir", &dir]).await?;
    ensure!(refused.contains(&format!("still runs, at {peer}")), "{refused}");
    Ok(())
}

#[tokio::test]
async fn a_restored_node_grants_no_lock_while_a_later_member_of_the_old_cluster_calls() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    for _ in 0..2 {
        let added = cluster.start_another(&NodeOptions::default()).await?;
        cluster.add_voter(added).await?;
    }
    let node = cluster.node_mut(0);
    node.kill()?;
    let dir = node.data_dir().display().to_string();
    std::fs::remove_dir_all(&dir)?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &dir, "--quiet-period=0s"]).await?;
    node.start()?;
    let restored = Client::new([node.api_url()])?;
    wait_health(&restored, "grants no lock").await?;
    let shell = Shell::at(&[node.api_url()])?;
    ensure!(refusal(&shell, 4, &["cluster", "resume"]).await?.contains("grants no lock"));
    rejected(impatient(&restored).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    wait_quiet_period(&restored, 30_000).await
}

#[tokio::test]
async fn neither_does_the_leader_while_such_a_member_calls_a_follower() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    for _ in 0..2 {
        let added = cluster.start_another(&NodeOptions::default()).await?;
        cluster.add_voter(added).await?;
    }
    cluster.kill_all()?;
    let dir = cluster.nodes()[0].data_dir().display().to_string();
    std::fs::remove_dir_all(&dir)?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &dir, "--quiet-period=0s"]).await?;
    cluster.node_mut(0).start()?;
    let added = cluster.start_another(&NodeOptions::default()).await?;
    cluster.add_voter(added).await?;
    run(&Shell::at(&[cluster.nodes()[0].api_url()])?, &["cluster", "transfer"]).await?;

    cluster.node_mut(1).start()?;
    cluster.node_mut(2).start()?;
    let leader = Client::new([cluster.nodes()[added].api_url()])?;
    wait_health(&leader, "grants no lock").await?;
    rejected(impatient(&leader).lock(NAMESPACE, "job").acquire().await, "quiet-period")
}

#[tokio::test]
async fn a_recovery_is_refused_while_a_member_with_more_writes_responds() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let id = cluster_id(&client(&cluster)?).await?;
    cluster.node_mut(2).kill()?;
    put(&client(&cluster)?, "key", "later").await?;
    let newer = Client::new([cluster.nodes()[0].api_url()])?;
    check_value(&newer, "key", "later").await?;
    cluster.node_mut(1).kill()?;
    let dir = cluster.nodes()[2].data_dir().display().to_string();
    let shell = Shell::without_endpoint()?;
    // It is refused at all times, first because that member still has a leader.
    let refused = poll("the reason", TIMEOUT, async || {
        match refusal(&shell, 4, &["recover", "--data-dir", &dir, "--cluster-id", &id]).await {
            Ok(text) if text.contains("still runs") => Polled::NotYet(text),
            other => Polled::Ready(other),
        }
    });
    ensure!(refused.await??.contains("has writes that this data lacks"));
    Ok(())
}

#[tokio::test]
async fn a_move_over_data_that_has_served_needs_a_quiet_period() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    let _held = client(&cluster)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(900)).acquire().await?;
    cluster.node_mut(0).kill()?;
    let dir = cluster.nodes()[0].data_dir().display().to_string();
    let shell = Shell::without_endpoint()?;
    let restore = ["restore", &file, "--data-dir", &dir, "--force", "--move", "--quiet-period=auto"];
    for _ in 0..2 {
        ensure!(refusal(&shell, 2, &restore[..6]).await?.contains("may still be held"));
        let text = run(&shell, &restore).await?;
        ensure!(text.contains("in the first 15m0s"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn of_two_restores_of_one_backup_the_second_does_not_start() -> Result<()> {
    let mut cluster = Cluster::start(2).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    cluster.kill_all()?;
    for node in cluster.nodes() {
        let dir = node.data_dir().display().to_string();
        run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &dir, "--force"]).await?;
    }
    cluster.node_mut(0).start()?;
    put(&Client::new([cluster.nodes()[0].api_url()])?, "key", "first").await?;
    let node = cluster.node_mut(1);
    node.start()?;
    ensure!(node.wait_exit(TIMEOUT).await?.code() == Some(4) && node.log_tail().contains("has a successor"));
    Ok(())
}

#[tokio::test]
async fn a_copy_replaces_nothing_even_at_the_address_of_a_member() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&cluster, &scratch).await?;
    cluster.node_mut(2).kill()?;
    let dir = cluster.nodes()[2].data_dir().display().to_string();
    let shell = Shell::without_endpoint()?;
    let copy = ["restore", &file, "--data-dir", &dir, "--copy"];
    ensure!(refusal(&shell, 4, &copy).await?.contains("use an empty directory"));
    std::fs::remove_dir_all(&dir)?;
    run(&shell, &copy).await?;
    cluster.node_mut(2).start()?;

    let drill = Client::new([cluster.nodes()[2].api_url()])?;
    let _held = drill.lock(NAMESPACE, "job").acquire().await?;
    ensure!(drill.succession().await?.value.predecessors.is_empty());
    // It dials the copy at its start.
    cluster.node_mut(0).restart()?;
    for node in &cluster.nodes()[..2] {
        put(&Client::new([node.api_url()])?, "key", "source").await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_old_cluster_that_returns_is_retired_and_its_leases_lengthen_the_quiet_period() -> Result<()> {
    let mut old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    let _held = client(&old)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(3_000)).acquire().await?;
    old.node_mut(0).kill()?;
    let successor = Successor::new(NodeOptions::default())?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    let mut new = successor.start().await?;
    new.node_mut(0).kill()?;
    old.node_mut(0).start()?;
    put(&client(&old)?, "key", "served").await?;

    new.node_mut(0).start()?;
    wait_health(&client(&old)?, "retired: true").await?;
    wait_quiet_period(&client(&new)?, 2_900_000).await
}

#[tokio::test]
async fn so_do_those_of_an_old_cluster_that_is_retired_before_it_serves_again() -> Result<()> {
    let mut old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    client(&old)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(3_000)).acquire().await?.detach();
    old.node_mut(0).kill()?;
    let successor = Successor::new(NodeOptions::default())?;
    run(&Shell::without_endpoint()?, &["restore", &file, "--data-dir", &successor.data_dir()]).await?;
    let new = successor.start().await?;
    age_log(&old)?;
    old.node_mut(0).start()?;
    wait_quiet_period(&client(&new)?, 2_900_000).await
}

pub(super) async fn wait_quiet_period(new: &Client, above_ms: u64) -> Result<()> {
    let lengthened = poll("a longer quiet period", TIMEOUT, async || {
        match new.cluster_health().await.map(|health| health.value.operating) {
            Ok(Some(state)) if state.quiet_remaining_ms > above_ms => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    lengthened.await
}

#[tokio::test]
async fn an_overlap_after_the_quiet_period_is_reported() -> Result<()> {
    let old = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = back_up(&old, &scratch).await?;
    let _held = client(&old)?.lock(NAMESPACE, "job").ttl(Duration::from_secs(600)).acquire().await?;
    let successor = Successor::new(NodeOptions::default())?;
    let restore =
        ["restore", &file, "--data-dir", &successor.data_dir(), "--quiet-period=0s", "--ignore=primary"];
    run(&Shell::without_endpoint()?, &restore).await?;
    let new = successor.start().await?;
    wait_health(&client(&new)?, "may have had two holders").await
}

#[tokio::test]
async fn a_backup_alone_retires_no_cluster_and_grants_no_lock_beside_it() -> Result<()> {
    let old = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("backup").display().to_string();
    run(&old.shell()?.with_env("HOLDFAST_TOKEN", old.security().admin_token()), &["backup", &file]).await?;
    let mut successor = Successor::new(NodeOptions::default())?;
    let restore =
        ["restore", &file, "--data-dir", &successor.data_dir(), "--quiet-period=0s", "--ignore=primary"];
    run(&Shell::without_endpoint()?, &restore).await?;

    let security = Security::generate()?;
    successor.node.secure(&security, AccessMode::Enforced);
    successor.node.start()?;
    let new = Client::builder([successor.node.tls_url()])
        .tls(security.tls()?)
        .token(security.admin_token())
        .build()?;
    put(&new, "key", "new").await?;
    wait_health(&new, "grants no lock").await?;
    rejected(impatient(&new).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    let end = OperatingRequest::new(cluster_id(&new).await?, OperatingChange::EndQuietPeriod);
    ensure!(
        new.change_operating_state(&end).await.is_err_and(|it| it.to_string().contains("grants no lock"))
    );
    old.admin()?.lock(NAMESPACE, "job").acquire().await?;
    Ok(())
}

#[tokio::test]
async fn a_rival_that_rejects_the_admin_token_stops_counting_once_it_is_retired() -> Result<()> {
    let old = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let scratch = Scratch::new()?;
    let [file, token] = ["backup", "token"].map(|name| scratch.path().join(name).display().to_string());
    run(&old.shell()?.with_env("HOLDFAST_TOKEN", old.security().admin_token()), &["backup", &file]).await?;
    let mut successor = Successor::new(NodeOptions::default())?;
    let restore = ["restore", &file, "--data-dir", &successor.data_dir(), "--ignore=primary"];
    run(&Shell::without_endpoint()?, &restore).await?;
    let other = Security::generate()?;
    std::fs::copy(other.admin_token_file(), &token)?;
    successor.node.secure(old.security(), AccessMode::Enforced);
    successor.node.set_args(vec!["--admin-token-file".to_owned(), token]);
    successor.node.start()?;
    let new = Client::builder([successor.node.tls_url()]).tls(old.security().tls()?);
    let new = new.token(other.admin_token()).build()?;
    wait_health(&new, "grants no lock").await?;

    let retire = OperatingRequest::new(cluster_id(&old.admin()?).await?, OperatingChange::Retire);
    old.admin()?.change_operating_state(&retire).await?;
    let end = OperatingRequest::new(cluster_id(&new).await?, OperatingChange::EndQuietPeriod);
    let ended =
        poll("the end of the quiet period", TIMEOUT, async || match new.change_operating_state(&end).await {
            Ok(_) => Polled::Ready(()),
            Err(error) => Polled::NotYet(error.to_string()),
        });
    ended.await?;
    Ok(new.lock(NAMESPACE, "job").acquire().await.map(drop)?)
}
