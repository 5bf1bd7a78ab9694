//! Sessions expire, move and are fenced as their clients assume.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Shell};
use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, EventKind, Op, Request, Session, flags};
use tokio::time::{sleep, timeout};

use super::{TIMEOUT, connect, expect_closed, read, start, start_with_bug};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn requests_keep_a_session_alive_and_events_do_not() -> Result<()> {
    let (_cluster, servers) = start(3).await?;
    let mut busy = Client::connect(servers[1], ConnectRequest::new(1)).await?;
    let mut silent = Client::connect(servers[2], ConnectRequest::new(1)).await?;
    ensure!(silent.resume.session.timeout_ms == 4_000);
    silent.run(Request::new(Op::AddWatch, "/")).await?;
    let last_frame = Instant::now();
    silent.run(Request::create("/silent", "", flags::EPHEMERAL)).await?;
    while read(&mut busy, Op::Exists, "/silent").await?.error == Code::OK {
        ensure!(last_frame.elapsed() < TIMEOUT, "the silent session lives on");
        busy.run(Request::set("/", "")).await?;
        sleep(Duration::from_millis(50)).await;
    }
    ensure!(last_frame.elapsed() >= Duration::from_secs(4));
    expect_closed(&mut silent).await?;
    ensure!(
        Client::connect(servers[0], silent.resume)
            .await
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
    );
    Client::connect(servers[0], busy.resume).await?;
    Ok(())
}

#[tokio::test]
async fn a_session_moves_with_its_password_and_outlives_a_restart_of_all_nodes() -> Result<()> {
    let (mut cluster, servers) = start(3).await?;
    let mut old = connect(servers[0]).await?;
    old.run(Request::create("/mine", "", flags::EPHEMERAL)).await?;
    let with = |session, last_zxid| ConnectRequest { protocol: 0, last_zxid, session };
    let session = old.resume.session.clone();
    let zxid = old.resume.last_zxid;
    for wrong in [
        with(Session { password: None, ..session }, 0),
        with(Session { id: -7, ..session.clone() }, 0),
        with(session.clone(), 1 << 40),
    ] {
        ensure!(
            Client::connect(servers[1], wrong).await.is_err_and(|error| error.kind() == ErrorKind::NotFound)
        );
    }
    old.run(Request::set("/mine", "changed")).await?;
    let new =
        Client::connect(servers[1], with(Session { is_read_only: None, ..session.clone() }, zxid)).await?;
    ensure!(new.resume.session == Session { is_read_only: None, ..session });
    expect_closed(&mut old).await?;

    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_serving().await?;
    let mut new = Client::connect(cluster.wait_zookeeper().await?[2], new.resume).await?;
    new.run(Request { zxid, data_watches: vec!["/mine".to_owned()], ..Request::new(Op::SetWatches, "") })
        .await?;
    ensure!(new.events.pop_front().map(|event| event.kind) == Some(EventKind::DataChanged));
    ensure!(new.run(Request::new(Op::GetEphemerals, "/")).await?.names == ["/mine"]);
    Ok(())
}

/// Delays a write on its way to the leader until its session has moved.
async fn applies_a_late_write(bug: Option<&str>) -> Result<bool> {
    let (mut cluster, relays) =
        Cluster::start_relayed(2, 1, &NodeOptions::default().with_zookeeper()).await?;
    Shell::at(&cluster.endpoints()[..1])?.text(&["cluster", "add", "--observer", &cluster.endpoints()[1]])?;
    if let Some(bug) = bug {
        cluster.node_mut(1).set_binary(&Binary::locate_seeded()?);
        cluster.node_mut(1).set_env("HOLDFAST_SEEDED_BUG", bug);
        cluster.node_mut(1).restart()?;
    }
    cluster.wait_serving().await?;
    let servers = cluster.wait_zookeeper().await?;
    let mut old = connect(servers[1]).await?;
    let hold = relays.peers[0].hold("/arrives-late", 1);
    old.send(&[Request::create("/arrives-late", "", 0)]).await?;
    hold.wait_held(TIMEOUT).await?;
    ensure!(old.run(Request::new(Op::Ping, "")).await?.op == Op::Ping, "a ping overtakes a write");
    let mut new = Client::connect(servers[0], old.resume.clone()).await?;
    drop(hold);
    // This follows the delayed write on the connection between the nodes.
    connect(servers[1]).await?.run(Request::set("/", "")).await?;
    Ok(read(&mut new, Op::Exists, "/arrives-late").await?.error == Code::OK)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_from_a_former_connection_is_never_applied() -> Result<()> {
    ensure!(!applies_a_late_write(None).await?);
    ensure!(
        applies_a_late_write(Some("zookeeper-no-connection-number")).await?,
        "the seeded bug was not noticed"
    );
    Ok(())
}

/// Returns whether a node responds when the last renewal is over a third of the timeout ago, and no other is possible.
async fn responds_without_renewal(bug: Option<&str>) -> Result<bool> {
    let (mut cluster, servers) = start_with_bug(2, bug).await?;
    let leader = cluster.wait_leader().await?;
    let mut client = Client::connect(servers[1 - leader], ConnectRequest::new(4_000)).await?;
    sleep(Duration::from_millis(1_400)).await;
    cluster.node_mut(leader).pause()?;
    // A signal takes effect a moment after it is sent.
    while timeout(Duration::from_millis(100), cluster.status(leader)).await.is_ok() {}
    client.send(&[Request::new(Op::Exists, "/"), Request::new(Op::Ping, "")]).await?;
    Ok(timeout(TIMEOUT, client.receive()).await?.is_ok())
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_node_that_cannot_renew_a_session_is_silent_and_closes_its_connection() -> Result<()> {
    ensure!(!responds_without_renewal(None).await?);
    ensure!(
        responds_without_renewal(Some("zookeeper-reply-without-renewal")).await?,
        "the seeded bug was not noticed"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_last_frame_before_a_connection_closes_renews_its_session() -> Result<()> {
    let (cluster, servers) = start(3).await?;
    let follower = servers[(cluster.wait_leader().await? + 1) % 3];
    let mut clients = Vec::new();
    for _ in 0..20 {
        clients.push(Client::connect(follower, ConnectRequest::new(16_000)).await?);
    }
    // A busy machine may be 8 s late here, and 7 s below, before a session ends.
    sleep(Duration::from_secs(8)).await;
    let mut sessions = Vec::new();
    for mut client in clients {
        client.send(&[Request::new(Op::Ping, "")]).await?;
        sessions.push(client.resume);
    }
    // This is beyond the timeout since their start, and within that since their pings.
    sleep(Duration::from_secs(9)).await;
    for session in sessions {
        Client::connect(follower, session).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_ttl_node_ends_by_itself() -> Result<()> {
    let ttl_node = Request { ttl_ms: 300, ..Request::create("/ttl", "", flags::TTL) };
    let (_cluster, servers) = start(2).await?;
    let mut client = connect(servers[1]).await?;
    client.run(Request::new(Op::AddWatch, "/ttl")).await?;
    let began = Instant::now();
    client.run(ttl_node.clone()).await?;
    for kind in [EventKind::Created, EventKind::Deleted] {
        ensure!(timeout(TIMEOUT, client.event()).await??.kind == kind);
    }
    ensure!(began.elapsed() >= Duration::from_millis(300));
    Ok(())
}
