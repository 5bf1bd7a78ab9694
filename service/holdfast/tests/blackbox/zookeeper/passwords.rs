//! A token as the `digest` password identifies a client.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine as _;
use holdfast_tests::harness::{AccessMode, Cluster, NodeOptions, Security, four_letter_word};
use holdfast_zookeeper_wire::{Code, ConnectRequest, Op, Request, flags};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::access::{connect_tls, only, start_secured};
use super::{TIMEOUT, connect, expect_logged};

fn login(token: &str) -> Request {
    Request::digest(format!("user:{token}"))
}

fn new_session() -> ConnectRequest {
    ConnectRequest::new(60_000)
}

fn read_root() -> Request {
    Request::new(Op::GetData, "/")
}

async fn user(cluster: &Cluster, name: &str) -> Result<String> {
    cluster.token_with_role(name, "user", Some("zookeeper")).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_client_without_a_valid_token_gets_nothing_and_is_closed() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    let token = user(&cluster, "app").await?;
    let unbound = cluster.create_token("unbound").await?;
    let revision = cluster.status(0).await?.revision;
    let open = async || connect_tls(&cluster, 0, None, new_session()).await;

    let mut silent = connect_tls(&cluster, 0, None, ConnectRequest::new(10_000)).await?;
    let mut anonymous = open().await?;
    for request in [read_root(), Request::create("/a", "", 0), Request::new(Op::AddWatch, "/")] {
        ensure!(anonymous.call(request).await?.error == Code::NO_AUTH);
    }
    anonymous.call(login(&token[1..])).await?;
    ensure!(anonymous.call(read_root()).await?.error == Code::AUTH_FAILED);
    ensure!(open().await?.call(login(&unbound)).await?.error == Code::AUTH_FAILED);
    expect_logged(&cluster, 0, &["refused a ZooKeeper client", "token:unbound"]).await?;
    let mut large = open().await?;
    large.stream.write_u32(100_000).await?;
    ensure!(timeout(Duration::from_secs(4), large.receive()).await?.is_err());

    let pinging = async { while anonymous.call(Request::new(Op::Ping, "")).await.is_ok() {} };
    timeout(TIMEOUT, pinging).await?;
    ensure!(timeout(Duration::from_secs(10), silent.receive()).await?.is_err());
    let resumed = connect_tls(&cluster, 0, None, silent.resume).await.map(drop);
    ensure!(
        resumed.expect_err("it had no session").downcast::<std::io::Error>()?.kind() == ErrorKind::NotFound
    );
    ensure!(cluster.status(0).await?.revision == revision, "an anonymous client has changed the state");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_client_that_only_pings_has_the_time_to_type_its_token() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    let token = user(&cluster, "app").await?;
    let mut client = connect_tls(&cluster, 0, None, new_session()).await?;
    // A third of its timeout.
    tokio::time::sleep(Duration::from_secs(20)).await;
    client.run(Request::new(Op::Ping, "")).await?;
    client.run(login(&token)).await?;
    client.run(read_root()).await?;
    Ok(())
}

#[tokio::test]
async fn an_acl_has_the_subject_in_place_of_the_token() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    let token = user(&cluster, "app").await?;
    let mut app = connect_tls(&cluster, 0, None, new_session()).await?;
    app.run(login(&token)).await?;
    let mut other = connect_tls(&cluster, 0, None, new_session()).await?;
    other.run(Request::digest("first:another password")).await?;
    other.run(login(&format!("{}\n", user(&cluster, "other").await?))).await?;
    other.run(read_root()).await?;

    // Solr computes the digest itself.
    let hash =
        ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, format!("user:{token}").as_bytes());
    let digest = format!("user:{}", base64::prelude::BASE64_STANDARD.encode(hash));
    for (path, acl) in [("/auth", only("auth", "")), ("/computed", only("digest", &digest))] {
        app.run(Request { acl, ..Request::create(path, "", 0) }).await?;
        ensure!(app.run(Request::new(Op::GetAcl, path)).await?.acl == only("holdfast", "token:app"));
        ensure!(other.call(Request::set(path, "")).await?.error == Code::NO_AUTH);
    }
    Ok(())
}

#[tokio::test]
async fn a_session_moves_only_with_a_valid_token_of_its_subject() -> Result<()> {
    let mut cluster = start_secured(3, AccessMode::Enforced, &[]).await?;
    let token = user(&cluster, "app").await?;
    let foreign = user(&cluster, "other").await?;
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    let mut old = connect_tls(&cluster, leader, None, new_session()).await?;
    old.run(login(&token)).await?;
    old.run(Request::create("/lock", "", flags::EPHEMERAL)).await?;

    let mut thief = connect_tls(&cluster, follower, None, old.resume.clone()).await?;
    thief.call(login(&foreign)).await?;
    ensure!(thief.call(Request::new(Op::CloseSession, "")).await?.error == Code::AUTH_FAILED);
    old.run(Request::set("/lock", "")).await?;

    cluster.node_mut(leader).restart()?;
    cluster.wait_serving().await?;
    cluster.wait_zookeeper().await?;
    let mut new = connect_tls(&cluster, follower, None, old.resume).await?;
    new.run(login(&token)).await?;
    ensure!(new.run(Request::new(Op::GetEphemerals, "/")).await?.names == ["/lock"]);

    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    shell.text(&["access", "token", "delete", "app"])?;
    ensure!(new.run(Request::set("/lock", "")).await.is_err());
    // The response to a handshake would make its client believe that it still has the lock.
    ensure!(connect_tls(&cluster, follower, None, new.resume).await.is_err());
    Ok(())
}

#[tokio::test]
async fn a_session_of_a_permissive_cluster_outlasts_the_enforcement() -> Result<()> {
    let mut cluster = start_secured(1, AccessMode::Permissive, &[]).await?;
    let token = user(&cluster, "app").await?;
    let mut old = connect_tls(&cluster, 0, None, new_session()).await?;
    old.run(login(&token)).await?;
    old.run(Request::create("/lock", "", flags::EPHEMERAL)).await?;
    cluster.restart_in(0, AccessMode::Enforced).await?;
    cluster.wait_zookeeper().await?;
    let mut new = connect_tls(&cluster, 0, None, old.resume).await?;
    new.run(login(&token)).await?;
    new.run(Request::set("/lock", "")).await?;
    Ok(())
}

#[tokio::test]
async fn a_setting_allows_a_token_without_tls() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &["--zookeeper-allow-plaintext"]).await?;
    let token = user(&cluster, "app").await?;
    let address = cluster.nodes()[0].zookeeper_address();
    let mut client = connect(address).await?;
    ensure!(client.call(read_root()).await?.error == Code::NO_AUTH);
    client.run(login(&token)).await?;
    client.run(read_root()).await?;
    ensure!(four_letter_word(address, "mntr").await?.contains("zk_server_state"));
    Ok(())
}

#[tokio::test]
async fn the_admin_token_repairs_an_acl_on_an_open_cluster() -> Result<()> {
    let security = Security::generate()?;
    let args = vec![format!("--admin-token-file={}", security.admin_token_file().display())];
    let mut cluster = Cluster::start_with(1, &NodeOptions::default().with_zookeeper()).await?;
    let create = Request { acl: only("digest", "lost:password"), ..Request::create("/locked", "", 0) };
    connect(cluster.wait_zookeeper().await?[0]).await?.run(create).await?;
    cluster.node_mut(0).set_args(NodeOptions { args, env: Vec::new() }.with_zookeeper().args);
    cluster.node_mut(0).restart()?;

    let mut client = connect(cluster.wait_zookeeper().await?[0]).await?;
    let repair = Request { acl: only("world", "anyone"), ..Request::new(Op::SetAcl, "/locked") };
    client.run(login("a guess")).await?;
    ensure!(client.call(repair.clone()).await?.error == Code::NO_AUTH);
    client.run(login(security.admin_token())).await?;
    client.run(repair).await?;
    Ok(())
}

#[tokio::test]
async fn an_acl_names_the_certificate_of_a_client_that_has_a_token_too() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    let token = user(&cluster, "app").await?;
    let mut client = connect_tls(&cluster, 0, Some("app"), new_session()).await?;
    client.run(login(&token)).await?;
    client.run(Request { acl: only("world", "anyone"), ..Request::create("/open", "", 0) }).await?;
    client.run(Request { acl: only("auth", ""), ..Request::create("/own", "", 0) }).await?;
    ensure!(client.run(Request::new(Op::GetAcl, "/own")).await?.acl == only("holdfast", "cn:app"));
    Ok(())
}
