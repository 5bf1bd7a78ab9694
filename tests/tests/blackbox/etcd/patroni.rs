//! Patroni runs PostgreSQL on Holdfast. That takes minutes, so outside `make soak` only its command line runs.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Polled, PortReservation, Scratch, poll, soak};
use serde_json::json;

use super::{client, get, installed, put, start};

/// The TTL of Patroni's leader key: the shortest that it accepts.
const TTL: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(180);

/// Patroni and its PostgreSQL, in a PID namespace: dropping this ends all their processes at once.
struct Member {
    process: Child,
    postgres: SocketAddr,
    log: std::path::PathBuf,
    programs: String,
}

impl Member {
    fn start(name: &str, cluster: &Cluster, programs: &str, dir: &Path) -> Result<Self> {
        let ports = PortReservation::take(2)?.release()?;
        let (api, postgres) = (ports[0], ports[1]);
        let hosts: Vec<_> = cluster.nodes().iter().map(holdfast_tests::harness::Node::etcd_address).collect();
        let config = json!({
            "scope": "db",
            "name": name,
            "etcd3": {"hosts": hosts},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": {"ttl": TTL.as_secs(), "loop_wait": 2, "retry_timeout": 9}},
            "postgresql": {
                "listen": postgres,
                "connect_address": postgres,
                "data_dir": dir.join(name),
                "pgpass": dir.join(format!("{name}.pgpass")),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "postgres"}},
                "parameters": {"unix_socket_directories": "", "dynamic_shared_memory_type": "mmap"},
            },
        });
        let (file, log) = (dir.join(format!("{name}.yaml")), dir.join(format!("{name}.log")));
        std::fs::write(&file, config.to_string())?;
        // PostgreSQL does not run as root.
        let mut command = Command::new("unshare");
        command.args([
            "--map-user=65534",
            "--map-group=65534",
            "--pid",
            "--ipc",
            "--mount-proc",
            "--kill-child",
            "patroni",
        ]);
        command.arg(file).env_clear().env("PATH", format!("{programs}:/usr/bin:/bin")).current_dir(dir);
        let output = std::fs::File::create(&log)?;
        let process = command.stdout(output.try_clone()?).stderr(output).spawn()?;
        Ok(Self { process, postgres, log, programs: programs.to_owned() })
    }

    /// Waits until a statement gives this output.
    async fn expect(&self, statement: &str, expected: &str) -> Result<()> {
        let seen = poll(statement, TIMEOUT, async || {
            let mut psql = tokio::process::Command::new("psql");
            psql.env("PATH", &self.programs).args([
                "-qAtc",
                statement,
                &format!("postgresql://postgres@{}", self.postgres),
            ]);
            match psql.output().await {
                Ok(output)
                    if output.status.success() && output.stdout.trim_ascii() == expected.as_bytes() =>
                {
                    Polled::Ready(())
                }
                other => Polled::NotYet(format!("{other:?}")),
            }
        });
        seen.await.with_context(|| std::fs::read_to_string(&self.log).unwrap_or_default())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // An error means that it has exited.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[tokio::test]
async fn patroni_uses_the_gateway() -> Result<()> {
    let programs = installed(".ci/tools/get-patroni", &[]).await?.display().to_string();
    let (mut cluster, scratch) = (start(3).await?, Scratch::new()?);
    put(&client(&cluster, 0)?, "/service/other/config", r#"{"ttl": 77}"#, 0).await?;
    let mut patronictl = tokio::process::Command::new("patronictl");
    let url = format!("etcd3://{}", cluster.nodes()[1].etcd_address());
    let shown = patronictl
        .env_clear()
        .env("PATH", &programs)
        .args(["--dcs-url", &url, "show-config", "other"])
        .output()
        .await?;
    ensure!(shown.stdout.trim_ascii() == b"ttl: 77", "{shown:?}");
    if soak::amount(false, true) { fail_over(&mut cluster, &programs, &scratch).await } else { Ok(()) }
}

/// Patroni demotes nothing when Holdfast's leader dies, and promotes the replica when the primary does.
async fn fail_over(cluster: &mut Cluster, programs: &str, scratch: &Scratch) -> Result<()> {
    let primary = Member::start("one", cluster, programs, scratch.path())?;
    primary.expect("create table t as select 1 as n", "").await?;
    let replica = Member::start("two", cluster, programs, scratch.path())?;
    replica.expect("select pg_is_in_recovery(), sum(n) from t", "t|1").await?;

    let leader = cluster.wait_leader().await?;
    let etcd = client(cluster, (leader + 1) % 3)?;
    let held = get(&etcd, "/service/db/leader").await?.context("no leader key")?;
    cluster.node_mut(leader).kill()?;
    // A lease that is no longer renewed ends in this time.
    tokio::time::sleep(TTL * 2).await;
    ensure!(held.value == "one" && get(&etcd, "/service/db/leader").await? == Some(held));
    let log = std::fs::read_to_string(&primary.log)?;
    ensure!(!log.to_lowercase().contains("demot"), "{log}");
    primary.expect("insert into t values (2)", "").await?;
    replica.expect("select pg_is_in_recovery(), sum(n) from t", "t|3").await?;

    drop(primary);
    replica.expect("insert into t values (4); select sum(n) from t", "7").await?;
    ensure!(get(&etcd, "/service/db/leader").await?.is_some_and(|key| key.value == "two"));
    Ok(())
}
