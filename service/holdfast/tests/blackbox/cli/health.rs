//! `cluster health` and `cluster status` while a cluster loses its members one by one.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, Polled, Shell, poll};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Repeats a command until it exits with `code` and its output starts with `start`. Returns the output.
async fn wait_for(shell: &Shell, args: &[&str], code: i32, start: &str) -> Result<String> {
    poll(start, TIMEOUT, async || match shell.run(args) {
        Ok(output) if output.status.code() == Some(code) && output.stdout.starts_with(start.as_bytes()) => {
            Polled::Ready(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn health_has_an_exit_code_for_each_state_and_status_leads_with_a_lost_quorum() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.wait_leader().await?;
    let first = (leader + 1) % 3;
    let last = (leader + 2) % 3;
    let endpoint = cluster.nodes()[last].api_url();
    let shell = Shell::at(std::slice::from_ref(&endpoint))?;
    wait_for(&shell, &["cluster", "health"], 0, "healthy\n").await?;
    ensure!(shell.text(&["cluster", "status"])?.starts_with("cluster "));

    // A node that accepts connections and never responds does not make the cluster look unavailable.
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let both = Shell::at(&[silent.local_addr()?.to_string(), endpoint])?;
    wait_for(&both, &["cluster", "health", "--timeout", "1s"], 0, "healthy\n").await?;

    let stays = shell.run(&["cluster", "transfer", "--to", cluster.nodes()[leader].name()])?;
    ensure!(String::from_utf8(stays.stderr)?.contains("not transferred: that member is already the leader"));
    let log = std::fs::read_to_string(cluster.nodes()[leader].log())?;
    let committed = log.lines().rfind(|line| line.contains("membership committed")).unwrap_or_default();
    ensure!(["n0 (", "n1 (", "n2 ("].iter().all(|name| committed.contains(name)), "{log}");

    cluster.node_mut(first).kill()?;
    let degraded = wait_for(&shell, &["cluster", "health"], 1, "degraded\n").await?;
    ensure!(degraded.contains(&format!("  {} (", cluster.nodes()[first].name())), "{degraded}");

    cluster.node_mut(leader).kill()?;
    let health = ["cluster", "health", "--timeout", "300ms"];
    let output = shell.run(&[&health[..], &["-o", "json"]].concat())?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(output.status.code() == Some(5) && report["status"] == "unavailable", "{output:?}");
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    ensure!(shell.command(&health).stdout(writer).output()?.status.code() == Some(5));

    let status = wait_for(&shell, &["cluster", "status"], 0, "NO QUORUM: ").await?;
    ensure!(status.contains("2 of 3 voters"), "{status}");
    let output = shell.run(&["cluster", "status", "-o", "json"])?;
    ensure!(output.status.success() && output.stderr.starts_with(b"warning: NO QUORUM: "), "{output:?}");
    ensure!(serde_json::from_slice::<Value>(&output.stdout)?["leader"].is_null(), "{output:?}");
    Ok(())
}
