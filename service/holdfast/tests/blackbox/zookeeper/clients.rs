//! The usual clients work unchanged: kazoo with its own tests, Curator, and zkCli.

use std::net::SocketAddr;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::{Scratch, Zookeeper, in_checkout, soak};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use super::start;

fn hosts(servers: &[SocketAddr]) -> String {
    servers.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_kazoo_pass() -> Result<()> {
    let (_cluster, servers) = start(3).await?;
    let scratch = Scratch::new()?;
    let (selection, passed) = soak::amount(
        ("TestClientTransactions or TestAuthentication or test_election", "22 passed"),
        ("test", "228 passed"),
    );
    let mut pytest = Command::new(Zookeeper::tools()?.join("python/bin/python"));
    pytest.args([
        "-Bm",
        "pytest",
        "-q",
        "--tb=short",
        "-pno:cacheprovider",
        "-pkazoo_servers",
        "--pyargs",
        "kazoo.tests",
        "-k",
        selection,
    ]);
    pytest
        .env_clear()
        .env("PYTHONPATH", in_checkout("tests/consumers"))
        .env("SERVERS", hosts(&servers))
        .current_dir(scratch.path());
    let output = pytest.kill_on_drop(true).output().await?;
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && text.contains(passed), "{text}");
    Ok(())
}

/// Runs the program with Curator's recipes. It names the port of its holder whenever it is ready for a fault.
pub(super) async fn curator(
    servers: &[SocketAddr],
    mut fault: impl AsyncFnMut(u16) -> Result<()>,
) -> Result<()> {
    let mut java = Command::from(Zookeeper::java(false)?);
    java.arg(in_checkout("tests/consumers/Recipes.java"))
        .arg(hosts(servers))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut program = java.kill_on_drop(true).spawn()?;
    let (mut input, output) = program.stdin.take().zip(program.stdout.take()).context("no pipes")?;
    let mut lines = BufReader::new(output).lines();
    while let Some(port) = lines.next_line().await? {
        fault(port.parse()?).await?;
        input.write_all(b"\n").await?;
    }
    ensure!(program.wait().await?.success());
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_curator_mutex_keeps_its_holder_when_the_leader_and_then_its_own_node_are_killed() -> Result<()> {
    let (mut cluster, servers) = start(3).await?;
    let mut killed = Vec::new();
    let kill = async |port| {
        let node = if let Some(first) = killed.first() {
            cluster.node_mut(*first).start()?;
            cluster.wait_serving().await?;
            servers.iter().position(|server| server.port() == port).context("an unknown port")?
        } else {
            cluster.wait_leader().await?
        };
        killed.push(node);
        cluster.node_mut(node).kill()?;
        // A session that is no longer renewed ends in this time.
        tokio::time::sleep(std::time::Duration::from_secs(soak::amount(0, 20))).await;
        Ok(())
    };
    curator(&servers, kill).await?;
    ensure!(killed.len() == 2);
    Ok(())
}

pub(super) async fn zkcli(server: SocketAddr) -> Result<()> {
    let steps = [
        ("create /cli first", "Created /cli"),
        ("create -s -e /cli/n-", "Created /cli/n-0000000000"),
        ("get -w /cli", "\nfirst\n"),
        ("set -s -v 0 /cli second", "type:NodeDataChanged path:/cli"),
        ("ls /cli", "[n-0000000000]"),
        ("addauth digest ann:secret\nwhoami", "digest: ann"),
        ("setAcl /cli auth::r,world:anyone:cdrwa\ngetAcl /cli", "'digest,'ann:"),
        ("delete /cli", "Node not empty: /cli"),
        ("create /tmp\ncreate -c /tmp/a\ndeleteall /tmp\nstat /tmp", "Node does not exist: /tmp"),
        ("config\nstat /cli\nquit", "dataVersion = 1"),
    ];
    let mut java = Command::from(Zookeeper::java(false)?);
    java.args(["org.apache.zookeeper.ZooKeeperMain", "-server", &server.to_string()]).kill_on_drop(true);
    let mut program = java.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    program
        .stdin
        .take()
        .context("no input")?
        .write_all(steps.map(|(command, _)| command).join("\n").as_bytes())
        .await?;
    let output = program.wait_with_output().await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(steps.iter().all(|(_, expected)| text.contains(expected)), "{text}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn zkcli_works_through_a_follower() -> Result<()> {
    let (cluster, servers) = start(3).await?;
    zkcli(servers[(cluster.wait_leader().await? + 1) % 3]).await
}
