//! An administrator errs around a switch. That loses no write, and leaves one active cluster.

use anyhow::{Result, ensure};
use futures_util::future::{join_all, try_join_all};
use holdfast_api::ErrorCode;
use holdfast_api::client::Client;
use holdfast_api::cluster::NodeId;
use holdfast_api::query::ReadQuery;
use holdfast_api::succession::{HandoverRequest, SuccessorView, SwitchoverRequest};
use holdfast_storage::data_dir::{DataDir, StandbyMarker};
use holdfast_tests::harness::{Cluster, NodeOptions, Scratch, Shell};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::switchover::{check_returns_retired, following, switchover, wait_ended};
use super::{flags, start, stores, wait_caught_up, wait_cause};
use crate::recovery::{check_value, client, cluster_id, get, impatient, put, refusal, run, wait_value};

/// Kills a primary, and switches to its standby by force.
async fn forced(primary: &mut Cluster) -> Result<Cluster> {
    let standby = following(&primary.endpoints(), &[]).await?;
    primary.node_mut(0).kill()?;
    run(&Shell::without_endpoint()?, &switchover(&standby.endpoints(), &["--force"])).await?;
    Ok(standby)
}

#[tokio::test]
async fn a_forced_successor_retires_the_old_primary_without_its_standby_flags() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let mut successor = forced(&mut primary).await?;
    successor.node_mut(0).set_args(Vec::new());
    successor.node_mut(0).restart()?;
    put(&client(&successor)?, "key", "value").await?;
    check_returns_retired(&mut primary).await
}

#[tokio::test]
async fn the_successor_of_a_forced_successor_retires_the_first_primary() -> Result<()> {
    let mut first = Cluster::start(1).await?;
    let mut second = forced(&mut first).await?;
    let _third = forced(&mut second).await?;
    check_returns_retired(&mut first).await
}

#[tokio::test]
async fn a_forced_switch_goes_to_the_newest_standby_and_the_others_keep_what_it_lacks() -> Result<()> {
    const LATER: &str = "w8Hn3KdQ6zRb1VfT9xMa";
    let mut primary = Cluster::start(1).await?;
    let endpoints = primary.endpoints();
    let (mut behind, ahead) = tokio::try_join!(following(&endpoints, &[]), following(&endpoints, &[]))?;
    wait_caught_up(&client(&behind)?).await?;
    behind.node_mut(0).kill()?;
    put(&client(&primary)?, "later", LATER).await?;
    wait_value(&client(&ahead)?, "later", LATER).await?;
    primary.node_mut(0).kill()?;
    behind.node_mut(0).start()?;
    wait_cause(&client(&behind)?, "unreachable").await?;

    let shell = Shell::without_endpoint()?;
    let both = [behind.endpoints(), ahead.endpoints()].concat();
    for listed in [&both[..1], &both] {
        ensure!(refusal(&shell, 4, &switchover(listed, &["--force"])).await?.contains("--ignore newest"));
    }
    let text = run(&shell, &switchover(&both, &["--force", "--ignore=newest"])).await;
    ensure!(text.map_err(|error| ahead.explain(error))?.contains("is a voter"));
    ensure!(stores(&ahead, LATER)?, "the write was not kept");
    Ok(())
}

#[tokio::test]
async fn a_node_that_cannot_join_stops_the_command_before_the_switch() -> Result<()> {
    let (primary, other) = tokio::try_join!(Cluster::start(1), Cluster::start(1))?;
    let standby = following(&primary.endpoints(), &[]).await?;
    let foreign = following(&other.endpoints(), &[]).await?;
    let shell = Shell::without_endpoint()?;
    let options = NodeOptions { args: flags(&primary.endpoints(), &[]), env: Vec::new() }.with_etcd();
    let with_etcd = Cluster::launch(1, &options).await?;
    wait_caught_up(&client(&with_etcd)?).await?;
    for wrong in [&primary, &other, &foreign, &with_etcd] {
        refusal(&shell, 4, &switchover(&[standby.endpoints(), wrong.endpoints()].concat(), &[])).await?;
    }
    put(&client(&primary)?, "key", "still").await?;

    let mut empty = Cluster::launch(1, &NodeOptions::default()).await?;
    let both = [standby.endpoints(), empty.endpoints()].concat();
    run(&shell, &switchover(&both, &[])).await?;
    empty.node_mut(0).kill()?;
    empty.node_mut(0).wipe()?;
    empty.node_mut(0).start()?;
    ensure!(refusal(&shell, 4, &switchover(&both, &[])).await?.contains("cluster remove"));
    Ok(())
}

#[tokio::test]
async fn a_restore_in_the_old_region_never_replaces_the_successor() -> Result<()> {
    let mut old = Cluster::start(1).await?;
    let old_id = cluster_id(&client(&old)?).await?;
    let mut new = following(&old.endpoints(), &[]).await?;
    let shell = Shell::at(&new.endpoints())?;
    run(&shell, &switchover(&new.endpoints(), &[])).await?;
    wait_ended(&old, 0).await?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("backup").display().to_string();
    run(&shell, &["backup", &file]).await?;
    put(&client(&new)?, "key", "after the backup").await?;

    old.node_mut(0).stop().await?;
    let dir = old.nodes()[0].data_dir().display().to_string();
    ensure!(
        refusal(&shell, 4, &["recover", "--data-dir", &dir, "--cluster-id", &old_id])
            .await?
            .contains("has a successor")
    );
    let restore = ["restore", &file, "--data-dir", &dir, "--force", "--quiet-period=auto"];
    ensure!(refusal(&shell, 4, &restore).await?.contains("has a successor"));
    ensure!(
        refusal(&shell, 4, &[&restore[..], &["--ignore=successor"]].concat()).await?.contains("still runs")
    );
    let forced = ["recover", "--data-dir", &dir, "--cluster-id", &old_id, "--force"];
    ensure!(refusal(&shell, 4, &forced).await?.contains("has a successor, says the node at"));
    std::fs::remove_dir_all(&dir)?;
    run(&shell, &["restore", &file, "--data-dir", &dir, "--copy"]).await?;
    old.node_mut(0).start()?;
    put(&client(&old)?, "key", "drill").await?;
    new.node_mut(0).restart()?;
    check_value(&client(&new)?, "key", "after the backup").await
}

#[tokio::test]
async fn a_move_over_a_forced_successor_stays_above_the_revisions_that_only_its_log_has() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("backup").display().to_string();
    run(&Shell::at(&primary.endpoints())?, &["backup", &file]).await?;
    let mut successor = forced(&mut primary).await?;
    let before = put(&client(&successor)?, "key", "before").await?;

    let node = successor.node_mut(0);
    node.kill()?;
    let dir = node.data_dir().display().to_string();
    run(
        &Shell::without_endpoint()?,
        &["restore", &file, "--data-dir", &dir, "--force", "--move", "--quiet-period=0s"],
    )
    .await?;
    node.set_args(Vec::new());
    node.start()?;
    let after = put(&client(&successor)?, "key", "after").await?;
    ensure!(before < after, "the revision fell from {before} to {after}");
    Ok(())
}

#[tokio::test]
async fn a_successor_without_an_address_stops_a_forced_switch_to_its_source() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    let shell = Shell::at(&primary.endpoints())?;
    let id = cluster_id(&client(&primary)?).await?;
    run(&shell, &["cluster", "retire", "--cluster-id", &id]).await?;
    let successor = SuccessorView::new("copy".to_owned(), NodeId(7));
    client(&primary)?.hand_over(&HandoverRequest::new(id, successor)).await?;
    wait_cause(&client(&standby)?, "replaced").await?;
    let error = refusal(&shell, 4, &switchover(&standby.endpoints(), &["--force"])).await?;
    ensure!(error.contains("--ignore primary"), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_forced_switch_asks_the_members_that_its_flag_does_not_name() -> Result<()> {
    let mut primary = Cluster::start(3).await?;
    let named = (primary.wait_leader().await? + 1) % 3;
    let standby = start(&[primary.nodes()[named].api_url()], &[]).await?;
    wait_caught_up(&client(&standby)?).await?;
    primary.node_mut(named).kill()?;
    let error =
        refusal(&Shell::without_endpoint()?, 4, &switchover(&standby.endpoints(), &["--force"])).await?;
    ensure!(error.contains("still serves"), "{error}");
    Ok(())
}

/// No command makes such a copy any more, but a stored marker can name one.
#[tokio::test]
async fn a_standby_remembers_its_forced_copy_until_its_primary_serves_again() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let id = cluster_id(&client(&primary)?).await?;
    let mut standby = following(&primary.endpoints(), &[]).await?;
    primary.node_mut(0).kill()?;
    let shell = Shell::without_endpoint()?;
    standby.node_mut(0).kill()?;
    let data = DataDir::open(standby.nodes()[0].data_dir(), "n0", &Default::default())?;
    data.store_standby_marker(StandbyMarker { was_promoted: true, ..data.standby_marker()? })?;
    drop(data);

    let dir = standby.nodes()[0].data_dir().display().to_string();
    let error = refusal(&shell, 4, &["recover", "--data-dir", &dir, "--cluster-id", &id]).await?;
    ensure!(error.contains("a copy of this standby"), "{error}");
    standby.node_mut(0).start()?;
    wait_cause(&client(&standby)?, "unreachable").await?;
    let endpoints = standby.endpoints();
    let error = refusal(&shell, 4, &switchover(&endpoints, &["--force"])).await?;
    ensure!(error.contains("a copy of this standby"), "{error}");

    primary.node_mut(0).start()?;
    wait_caught_up(&client(&standby)?).await?;
    primary.node_mut(0).kill()?;
    run(&shell, &switchover(&endpoints, &["--force"])).await.map(drop)
}

#[tokio::test]
async fn of_two_forced_switches_at_once_at_most_one_succeeds() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let endpoints = primary.endpoints();
    let (one, other) = tokio::try_join!(following(&endpoints, &[]), following(&endpoints, &[]))?;
    let standbys = [client(&one)?, client(&other)?];
    try_join_all(standbys.iter().map(wait_caught_up)).await?;
    primary.node_mut(0).kill()?;
    let mut request = SwitchoverRequest::default();
    request.force = true;
    let results = join_all(standbys.iter().map(|standby| standby.switch_over(&request))).await;
    let refusals = Vec::from_iter(results.into_iter().filter_map(Result::err).map(|error| error.to_string()));
    ensure!(!refusals.is_empty(), "both have taken over");
    ensure!(refusals.iter().all(|text| text.contains("check `primary` failed")), "{refusals:?}");
    Ok(())
}

#[tokio::test]
async fn no_source_is_recovered_while_its_cluster_or_an_unnoticed_successor_serves() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let id = cluster_id(&client(&primary)?).await?;
    let endpoints = primary.endpoints();
    let (successor, mut spare) = tokio::try_join!(following(&endpoints, &[]), following(&endpoints, &[]))?;
    wait_caught_up(&client(&spare)?).await?;
    spare.node_mut(0).kill()?;
    let scratch = Scratch::durable()?;
    let [file, empty] = ["backup", "empty"].map(|name| scratch.path().join(name).display().to_string());
    let shell = Shell::at(&endpoints)?;
    run(&shell, &["backup", &file]).await?;
    let [of_member, of_spare] = [&primary, &spare].map(|it| it.nodes()[0].data_dir().display().to_string());
    let sources = [
        &["--data-dir", &of_spare][..],
        &["--data-dir", &empty, "--from-backup", &file],
        &["--data-dir", &of_member],
    ];
    let check_refused = async |sources: &[&[&str]], why: &str| {
        for source in sources {
            let error = refusal(&shell, 4, &[&["recover", "--cluster-id", &id], *source].concat()).await?;
            ensure!(error.contains(why), "{error}");
        }
        Ok(())
    };
    check_refused(&sources[..2], "still runs").await?;
    wait_caught_up(&client(&successor)?).await?;
    primary.node_mut(0).kill()?;
    run(&shell, &switchover(&successor.endpoints(), &["--force"])).await?;
    check_refused(&sources, "has a successor, says the node at").await
}

#[tokio::test]
async fn a_lost_revision_is_neither_read_nor_rolled_back_to() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let mut standby = following(&primary.endpoints(), &[]).await?;
    let kept = put(&client(&primary)?, "app/key", "kept").await?;
    wait_value(&client(&standby)?, "app/key", "kept").await?;
    standby.node_mut(0).kill()?;
    let lost = put(&client(&primary)?, "app/key", "lost").await?;
    primary.node_mut(0).kill()?;
    standby.node_mut(0).start()?;
    let shell = Shell::at(&standby.endpoints())?;
    run(&shell, &switchover(&standby.endpoints(), &["--force"])).await?;

    let at = |revision| ReadQuery { at_revision: Some(revision), ..ReadQuery::default() };
    ensure!(get(&client(&standby)?, "app/key", &at(kept)).await? == "kept");
    let read = get(&client(&standby)?, "app/key", &at(lost)).await;
    ensure!(read.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::RevisionCompacted)), "{read:?}");
    let lost = lost.to_string();
    for command in
        [&["diff", "--prefix", "app/", &lost][..], &["rollback", "--prefix", "app/", "--to", &lost]]
    {
        let output = shell.run(&[&["config"], command].concat())?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(!output.status.success() && error.contains("revision-compacted"), "{command:?}: {error}");
    }
    Ok(())
}

#[tokio::test]
async fn a_client_of_a_forced_successor_never_uses_an_earlier_one_that_it_did_not_know() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let mut planned = following(&primary.endpoints(), &[]).await?;
    let mut forced = following(&primary.endpoints(), &[]).await?;
    let shell = Shell::without_endpoint()?;
    forced.node_mut(0).kill()?;
    run(&shell, &switchover(&planned.endpoints(), &[])).await?;
    primary.node_mut(0).kill()?;
    planned.node_mut(0).kill()?;
    forced.node_mut(0).start()?;
    run(&shell, &switchover(&forced.endpoints(), &["--force"])).await?;
    let both = Client::new([forced.endpoints(), planned.endpoints()].concat())?;
    put(&both, "key", "new").await?;

    forced.node_mut(0).kill()?;
    planned.node_mut(0).start()?;
    put(&client(&planned)?, "other", "old").await?;
    ensure!(put(&impatient(&both), "key", "wrong").await.is_err(), "the earlier successor took the write");

    forced.node_mut(0).start()?;
    wait_ended(&planned, 0).await?;
    check_value(&both, "key", "new").await
}

#[tokio::test]
async fn a_forced_switch_is_refused_while_an_old_connection_to_the_primary_works() -> Result<()> {
    // Nothing listens at the address that the standby finds in the state.
    let args = vec!["--advertise-host".to_owned(), "127.0.0.77".to_owned()];
    let primary = Cluster::start_with(1, &NodeOptions { args, env: Vec::new() }).await?;
    let target = primary.nodes()[0].api_url().replace("http://", "");
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = format!("http://{}", listener.local_addr()?);
    let accepts = async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let mut to = TcpStream::connect(&target).await?;
            tokio::spawn(async move { copy_bidirectional(&mut from, &mut to).await });
        }
        anyhow::bail!("the relay has failed")
    };
    let standby = tokio::select! {
        standby = following(std::slice::from_ref(&endpoint), &[]) => standby,
        failed = accepts => failed,
    }?;
    let error =
        refusal(&Shell::without_endpoint()?, 4, &switchover(&standby.endpoints(), &["--force"])).await?;
    ensure!(error.contains("still follows"), "{error}");
    Ok(())
}
