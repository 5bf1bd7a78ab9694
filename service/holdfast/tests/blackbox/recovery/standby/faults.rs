//! Whatever is wrong with its primary, a standby keeps its data and names the cause.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Relay, Scratch, Security, Shell};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::following::wait_gone;
use super::switchover::switchover;
use super::{flags, restart, start, status, stores, wait_caught_up, wait_cause, wait_status};
use crate::recovery::{TIMEOUT, client, cluster_id, get, put, refusal, run, stale, wait_value};

/// Starts a primary of one node with one key, and a standby that has it.
async fn following() -> Result<(Cluster, Cluster)> {
    let primary = Cluster::start(1).await?;
    put(&client(&primary)?, "key", "kept").await?;
    let standby = start(&primary.endpoints(), &[]).await?;
    wait_caught_up(&client(&standby)?).await?;
    Ok((primary, standby))
}

async fn check_stopped(standby: &Cluster, cause: &str) -> Result<String> {
    let near = client(standby)?;
    let detail = wait_cause(&near, cause).await.map_err(|error| standby.explain(error))?;
    ensure!(get(&near, "key", &stale()).await? == "kept", "its data has changed");
    Ok(detail)
}

fn seeded(bug: &str) -> Vec<(String, String)> {
    vec![("HOLDFAST_SEEDED_BUG".to_owned(), bug.to_owned())]
}

#[tokio::test]
async fn an_emptied_primary_never_changes_its_standby() -> Result<()> {
    let (mut primary, standby) = following().await?;
    let far = client(&primary)?;
    let id = cluster_id(&far).await?;
    let shell = Shell::at(&primary.endpoints())?;
    for (new_id, cause) in [("another", "other-cluster"), (&*id, "diverged")] {
        primary.node_mut(0).kill()?;
        primary.node_mut(0).wipe()?;
        primary.node_mut(0).start()?;
        run(&shell, &["cluster", "bootstrap", "--cluster-id", new_id]).await?;
        put(&far, "key", "other").await?;
        check_stopped(&standby, cause).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rolled_back_primary_never_changes_its_standby_even_after_it_has_purged_its_log() -> Result<()> {
    const SECRET: &str = "q7Zk2LmX9vTb4Rw8Ny1C";
    let (mut primary, mut standby) = following().await?;
    let far = client(&primary)?;
    let copy = copy_disk(&mut primary).await?;
    put(&far, "later", "write").await?;
    wait_value(&client(&standby)?, "later", "write").await?;

    roll_back_disk(&mut primary, &copy)?;
    // The restarts give its entries another term than those that it has lost.
    for _ in 0..2 {
        primary.node_mut(0).start()?;
        primary.wait_serving().await?;
        primary.node_mut(0).kill()?;
    }
    primary.node_mut(0).start()?;
    put(&far, "key", "other").await?;
    check_stopped(&standby, "diverged").await?;

    standby.node_mut(0).kill()?;
    // An erase purges the log.
    put(&far, "password", SECRET).await?;
    put(&far, "password", "replaced").await?;
    run(&Shell::at(&primary.endpoints())?, &["config", "erase", "password", "--yes"]).await?;
    wait_gone(&primary, SECRET).await?;
    standby.node_mut(0).start()?;
    check_stopped(&standby, "diverged").await?;
    wait_value(&client(&standby)?, "later", "write").await
}

/// The primary has also lost its vote, so its new entries get the ids of those that the standby has.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rolled_back_primary_with_the_same_term_never_changes_its_standby() -> Result<()> {
    const SECRET: &str = "q7Zk2LmX9vTb4Rw8Ny1C";
    for is_purged in [false, true] {
        let (mut primary, mut standby) = following().await?;
        let far = client(&primary)?;
        let copy = copy_disk(&mut primary).await?;
        put(&far, "later", "write").await?;
        wait_value(&client(&standby)?, "later", "write").await?;
        standby.node_mut(0).kill()?;

        roll_back_disk(&mut primary, &copy)?;
        primary.node_mut(0).start()?;
        for value in [SECRET, "two", "three"] {
            put(&far, "key", value).await?;
        }
        if is_purged {
            run(&Shell::at(&primary.endpoints())?, &["config", "erase", "key", "--yes"]).await?;
            wait_gone(&primary, SECRET).await?;
        }
        standby.node_mut(0).start()?;
        check_stopped(&standby, "diverged").await?;
        wait_value(&client(&standby)?, "later", "write").await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_unsupported_level_stops_it_until_it_is_upgraded() -> Result<()> {
    let newer = Binary::locate_seeded()?;
    let primary = Cluster::start_binary(
        &newer,
        1,
        &NodeOptions { args: Vec::new(), env: seeded("next-level") }
            .with_level_max(holdfast_core::domain::FLOOR.0),
    )
    .await?;
    put(&client(&primary)?, "key", "kept").await?;
    let mut standby = start(&primary.endpoints(), &[]).await?;
    wait_caught_up(&client(&standby)?).await?;

    run(&Shell::at(&primary.endpoints())?, &["cluster", "raise-level"]).await?;
    put(&client(&primary)?, "key", "newer").await?;
    ensure!(check_stopped(&standby, "level-unsupported").await?.contains("upgrade this standby"));
    wait_cause(&client(&start(&primary.endpoints(), &[]).await?)?, "level-unsupported").await?;

    standby.node_mut(0).set_binary(&newer);
    standby.node_mut(0).set_env("HOLDFAST_SEEDED_BUG", "next-level");
    standby.node_mut(0).restart()?;
    wait_value(&client(&standby)?, "key", "newer").await
}

#[tokio::test]
async fn the_status_names_a_bad_certificate_a_bad_token_and_a_missing_role() -> Result<()> {
    let primary = Cluster::start_secure(1, AccessMode::Enforced).await?;
    primary.wait_policy_ready().await?;
    put(&primary.admin()?, "key", "kept").await?;
    let scratch = Scratch::new()?;
    let token = scratch.path().join("token");
    std::fs::write(&token, "hf_unknown")?;
    let flags = |security: &Security| {
        [
            format!("--standby-token-file={}", token.display()),
            format!("--standby-ca-file={}", security.ca_file().display()),
            format!("--standby-tls-name={}", Security::TLS_NAME),
        ]
    };
    let other = Security::generate()?;
    let args = super::flags(&primary.endpoints(), &flags(&other).each_ref().map(String::as_str));
    let options = NodeOptions { args, env: Vec::new() };
    let mut standby =
        Cluster::launch_secured(&Binary::locate()?, 1, AccessMode::Enforced, &other, &options).await?;
    let near = standby.admin()?;
    ensure!(wait_cause(&near, "unreachable").await?.contains("certificate"));

    restart(&mut standby, &primary.endpoints(), &flags(primary.security()).each_ref().map(String::as_str))?;
    wait_cause(&near, "denied").await?;
    std::fs::write(&token, primary.create_token("standby").await?)?;
    let lacks_role = |view: &holdfast_api::operating::StandbyView| {
        view.detail.as_ref().is_some_and(|it| it.contains("token:standby"))
    };
    wait_status(&near, "the missing role", lacks_role).await?;
    let binding = primary.bind("token:standby", "backup", None).await?;
    wait_value(&near, "key", "kept").await?;

    let admin = primary.shell()?.with_env("HOLDFAST_TOKEN", primary.security().admin_token());
    run(&admin, &["access", "binding", "rm", &binding]).await?;
    put(&primary.admin()?, "key", "secret").await?;
    wait_cause(&near, "denied").await?;
    ensure!(get(&near, "key", &stale()).await? == "kept", "its data has changed");
    Ok(())
}

/// Responds to every request with this head, and then with this many bytes. Returns its URL.
async fn serve_bytes(head: &'static str, bytes: usize, tasks: &mut JoinSet<()>) -> Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    tasks.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            // The standby may close the connection at any point.
            let _ = stream.read(&mut [0; 4_096]).await;
            let _ = stream.write_all(&[head.as_bytes(), &vec![1; bytes]].concat()).await;
        }
    });
    Ok(url)
}

#[tokio::test]
async fn a_missing_route_and_bad_responses_are_reported_and_the_next_endpoint_is_tried() -> Result<()> {
    let (primary, mut standby) = following().await?;
    let mut tasks = JoinSet::new();
    let bad = [
        (format!("{}/older", primary.nodes()[0].api_url()), "unreachable", "route-not-found"),
        (
            serve_bytes("HTTP/1.1 200 OK\r\ncluster-id: c\r\ncontent-length: 90\r\n\r\n", 50, &mut tasks)
                .await?,
            "unreachable",
            "body",
        ),
        (
            serve_bytes("HTTP/1.1 200 OK\r\ncluster-id: c\r\ncontent-length: 50\r\n\r\n", 50, &mut tasks)
                .await?,
            "invalid-response",
            "damaged",
        ),
        (
            serve_bytes("HTTP/1.1 200 OK\r\ncluster-id: c\r\n\r\n", 30 << 20, &mut tasks).await?,
            "invalid-response",
            "exceeds",
        ),
    ];
    for (url, cause, word) in &bad {
        restart(&mut standby, std::slice::from_ref(url), &[])?;
        let detail = check_stopped(&standby, cause).await?;
        ensure!(detail.contains(word), "{detail}");
    }
    restart(&mut standby, &[bad.map(|(url, ..)| url).to_vec(), primary.endpoints()].concat(), &[])?;
    put(&client(&primary)?, "key", "newer").await?;
    wait_value(&client(&standby)?, "key", "newer").await
}

#[tokio::test]
async fn without_a_quorum_the_applied_entries_arrive_but_the_time_stands_still() -> Result<()> {
    let mut primary = Cluster::start(3).await?;
    let leader = primary.wait_leader().await?;
    let mut standby = start(&[primary.nodes()[leader].api_url()], &[]).await?;
    let near = client(&standby)?;
    wait_caught_up(&near).await?;
    standby.node_mut(0).kill()?;
    let before = format!("{:.3}", jiff::Timestamp::now());
    put(&client(&primary)?, "key", "kept").await?;
    primary.node_mut((leader + 1) % 3).kill()?;
    primary.node_mut((leader + 2) % 3).kill()?;

    standby.node_mut(0).start()?;
    check_stopped(&standby, "no-quorum").await?;
    let time = status(&near).await?.complete_as_of;
    ensure!(time.as_ref().is_some_and(|time| *time < before), "{time:?} is not before {before}");
    Ok(())
}

#[tokio::test]
async fn a_state_that_differs_is_neither_served_nor_promoted_until_it_is_loaded_again() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let relay = Relay::balance(listener, vec![primary.nodes()[0].addresses().api], 0);
    let mut standby = start(&[url], &[]).await?;
    standby.node_mut(0).set_binary(&Binary::locate_seeded()?);
    standby.node_mut(0).set_env("HOLDFAST_SEEDED_BUG", "row-lost");
    standby.node_mut(0).restart()?;
    let near = client(&standby)?;
    wait_caught_up(&near).await?;

    let hold = relay.hold("/log/base", usize::MAX);
    // The seeded bug drops the keys that end with the node's name.
    put(&client(&primary)?, "of-n0", "value").await?;
    hold.wait_held(TIMEOUT).await?;
    ensure!(standby.metric(0, "holdfast_state_differs").await? == 1.0);
    ensure!(
        get(&near.with_deadline(Duration::from_secs(1)), "of-n0", &stale())
            .await
            .is_err_and(|error| error.to_string().contains("differs"))
    );
    let error =
        refusal(&Shell::without_endpoint()?, 4, &switchover(&standby.endpoints(), &["--force"])).await?;
    ensure!(error.contains("differs"), "{error}");

    drop(hold);
    wait_value(&near, "of-n0", "value").await?;
    put(&client(&primary)?, "key", "later").await?;
    standby.node_mut(0).restart()?;
    wait_value(&near, "key", "later").await?;
    wait_value(&near, "of-n0", "value").await
}

#[tokio::test]
async fn a_directory_keeps_its_role_and_an_empty_standby_is_not_promoted() -> Result<()> {
    let (mut primary, mut standby) = following().await?;
    let promote =
        async |url: String| refusal(&Shell::without_endpoint()?, 4, &switchover(&[url], &["--force"])).await;
    ensure!(promote(primary.nodes()[0].api_url()).await?.contains("not a standby"));

    let nowhere = flags(&standby.endpoints(), &[]);
    for (cluster, args) in [(&mut primary, nowhere), (&mut standby, Vec::new())] {
        let node = cluster.node_mut(0);
        node.set_args(args);
        node.restart()?;
        ensure!(node.wait_exit(TIMEOUT).await?.code() == Some(12), "{}", node.log_tail());
    }

    let empty = start(&primary.endpoints(), &[]).await?;
    ensure!(promote(empty.nodes()[0].api_url()).await?.contains("has not loaded"));
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_encrypted_primary_needs_a_key_on_its_standby_or_consent_to_plaintext() -> Result<()> {
    const SECRET: &str = "q7Zk2LmX9vTb4Rw8Ny1C";
    let scratch = Scratch::new()?;
    let key_flag = |letter: &str| {
        let file = scratch.path().join(letter);
        std::fs::write(&file, letter.repeat(43) + "=")
            .map(|()| format!("--encryption-key-file={}", file.display()))
    };
    let (mut primary, mut standby) = following().await?;
    primary.node_mut(0).set_args(vec![key_flag("A")?]);
    primary.node_mut(0).restart()?;
    check_stopped(&standby, "encryption-key-missing").await?;
    put(&client(&primary)?, "password", SECRET).await?;

    let own_key = key_flag("E")?;
    let new = start(&primary.endpoints(), &[&own_key]).await?;
    restart(&mut standby, &primary.endpoints(), &[&own_key])?;
    for encrypted in [&new, &standby] {
        wait_value(&client(encrypted)?, "password", SECRET).await?;
        run(&Shell::at(&encrypted.endpoints())?, &["cluster", "encryption", "--wait"]).await?;
        ensure!(!stores(encrypted, SECRET)?, "the value is stored in plaintext");
    }
    let plain = start(&primary.endpoints(), &["--standby-plaintext"]).await?;
    wait_value(&client(&plain)?, "password", SECRET).await?;
    ensure!(stores(&plain, SECRET)?, "the search does not find the value");
    Ok(())
}

#[tokio::test]
async fn a_damaged_standby_is_not_told_to_leave_a_cluster() -> Result<()> {
    let (_primary, mut standby) = following().await?;
    let node = standby.node_mut(0);
    node.kill()?;
    for file in ["log/CURRENT", "CURRENT_STATE"] {
        std::fs::write(node.data_dir().join(file), "damaged")?;
        node.start()?;
        ensure!(node.wait_exit(TIMEOUT).await?.code() == Some(14), "{}", node.log_tail());
        let log = std::fs::read_to_string(node.log())?;
        let message = log.lines().last().unwrap_or_default();
        ensure!(message.contains("start this standby with an empty"), "{message}");
        let dir = node.data_dir().display().to_string();
        let message = refusal(&Shell::without_endpoint()?, 14, &["repair", "--data-dir", &dir]).await?;
        ensure!(message.contains("start this standby with an empty"), "{message}");
    }
    Ok(())
}

#[tokio::test]
async fn a_repaired_standby_is_not_complete_until_it_has_caught_up_again() -> Result<()> {
    let (mut primary, mut standby) = following().await?;
    let near = client(&standby)?;
    // The time of the first poll is stored before the next one begins.
    wait_caught_up(&near).await?;
    primary.node_mut(0).kill()?;
    let node = standby.node_mut(0);
    node.kill()?;
    for file in std::fs::read_dir(node.data_dir().join("log"))? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            std::fs::remove_file(path)?;
        }
    }
    let dir = node.data_dir().display().to_string();
    let report = Shell::without_endpoint()?.text(&["repair", "--data-dir", &dir, "--force"])?;
    node.start()?;
    let view = wait_status(&near, "a failed poll", |view| view.cause.is_some()).await?;
    ensure!(view.complete_as_of.is_none(), "{view:?}");
    ensure!(!report.contains("this member"), "{report}");

    primary.node_mut(0).start()?;
    wait_caught_up(&near).await?;
    wait_value(&near, "key", "kept").await
}

#[tokio::test]
async fn a_standby_that_cannot_prove_its_log_whole_has_an_unknown_lag() -> Result<()> {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let (mut primary, mut standby) = following().await?;
    let near = client(&standby)?;
    wait_caught_up(&near).await?;
    primary.node_mut(0).kill()?;
    let node = standby.node_mut(0);
    node.stop().await?;
    std::fs::remove_file(node.data_dir().join("log.synced"))?;
    // The second start finds the new file that the first has written.
    for _ in 0..2 {
        node.start()?;
        let view = wait_status(&near, "a failed poll", |view| view.cause.is_some()).await?;
        ensure!(view.complete_as_of.is_none() && YEAR_MS < view.lag_ms, "{view:?}");
        node.kill()?;
    }

    node.start()?;
    primary.node_mut(0).start()?;
    wait_caught_up(&near).await?;
    ensure!(status(&near).await?.lag_ms < YEAR_MS);
    Ok(())
}

/// Stops a cluster's only node, copies its data directory, and starts it again.
async fn copy_disk(cluster: &mut Cluster) -> Result<Scratch> {
    let copy = Scratch::new()?;
    cluster.node_mut(0).stop().await?;
    copy_folder(cluster.nodes()[0].data_dir(), &copy.path().join("data"))?;
    cluster.node_mut(0).start()?;
    Ok(copy)
}

/// Kills that node, and puts the copy in place of its data directory.
fn roll_back_disk(cluster: &mut Cluster, copy: &Scratch) -> Result<()> {
    cluster.node_mut(0).kill()?;
    let dir = cluster.nodes()[0].data_dir();
    std::fs::remove_dir_all(dir)?;
    copy_folder(&copy.path().join("data"), dir)
}

fn copy_folder(from: &std::path::Path, to: &std::path::Path) -> Result<()> {
    ensure!(std::process::Command::new("cp").arg("-a").args([from, to]).status()?.success());
    Ok(())
}
