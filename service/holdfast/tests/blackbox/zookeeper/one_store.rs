//! Znodes are keys, and their sessions are sessions.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Shell, soak};
use holdfast_zookeeper_wire::{Code, EventKind, Op, Request, flags};
use tokio::time::timeout;

use super::{TIMEOUT, connect, expect_closed, read, start};

#[tokio::test]
async fn the_cli_and_the_console_read_znodes_and_change_only_their_data() -> Result<()> {
    let (cluster, servers) = start(3).await?;
    let mut app = connect(servers[1]).await?;
    let mut owner = connect(servers[2]).await?;
    let shell = Shell::at(&cluster.endpoints())?.with_env("HOLDFAST_NAMESPACE", "zookeeper");
    let created = app.run(Request::create("/app", "one", flags::CONTAINER)).await?.stat;
    ensure!(
        SystemTime::now()
            .duration_since(UNIX_EPOCH)?
            .as_secs()
            .abs_diff(created.ctime.unsigned_abs() / 1_000)
            < 10
    );
    owner.run(Request::create("/app/lock", "", flags::EPHEMERAL)).await?;
    ensure!(shell.text(&["config", "get", "/app"])?.trim() == "one");
    let first = created.mzxid.to_string();
    for (command, data, version) in [
        (&["put", "--any-key", "/app", "two"][..], "two", 1),
        (&["rollback", "--any-key", "/app", "--to", &first], "one", 2),
    ] {
        app.run(Request::watching(Op::GetData, "/app")).await?;
        shell.text(&[&["config"], command].concat())?;
        ensure!(timeout(TIMEOUT, app.event()).await??.kind == EventKind::DataChanged);
        let found = app.run(Request::new(Op::GetData, "/app")).await?;
        ensure!((found.data, found.stat.version) == (Some(data.into()), version));
    }
    for command in [
        &["put", "--any-key", "/new", "x"][..],
        &["put", "--any-key", "/app/lock", "x"],
        &["put", "--any-key", "/zookeeper/config", "x"],
        &["delete", "/app"],
    ] {
        let output = shell.run(&[&["config"], command].concat())?;
        ensure!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("ZooKeeper tree"),
            "{output:?}"
        );
    }
    let page = cluster
        .http()
        .get(format!("{}/console/config?ns=zookeeper&key=/app", cluster.endpoints()[1]))
        .send()
        .await?
        .text()
        .await?;
    ensure!(page.contains("world:anyone:cdrwa") && page.contains("numChildren"), "{page}");

    let session = format!("{}/v1/sessions/c-zk-{:x}", cluster.endpoints()[0], owner.resume.session.id);
    cluster.http().delete(session).send().await?.error_for_status()?;
    expect_closed(&mut owner).await?;
    let parent = read(&mut app, Op::GetChildren2, "/app").await?;
    ensure!(parent.error == Code::OK && parent.names.is_empty() && parent.stat.cversion == 2);
    if soak::amount(false, true) {
        // Nothing else moves the clock of this quiet cluster.
        app.run(Request::watching(Op::Exists, "/app")).await?;
        ensure!(timeout(TIMEOUT * 9 / 10, app.event()).await.is_err());
        app.run(Request::new(Op::Ping, "")).await?;
        ensure!(timeout(TIMEOUT / 3, app.event()).await??.kind == EventKind::Deleted);
    }
    Ok(())
}
