//! Patroni runs PostgreSQL on Holdfast. That takes minutes, so outside `make soak` only its command line runs.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{
    Cluster, Node, NodeOptions, Polled, PortReservation, Scratch, Shell, poll, soak,
};
use holdfast_zookeeper_wire::{Client, ConnectRequest, Request};
use serde_json::json;

use crate::etcd::installed;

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
    fn start(name: &str, store: &Store, programs: &str, dir: &Path) -> Result<Self> {
        let ports = PortReservation::take(2)?.release()?;
        let api = ports[0];
        let postgres = ports[1];
        let config = json!({
            "scope": "db",
            "name": name,
            store.name: {"hosts": store.hosts},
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
        let file = dir.join(format!("{name}.yaml"));
        let log = dir.join(format!("{name}.log"));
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

/// The API that Patroni uses.
struct Store {
    /// Patroni's name for it.
    name: &'static str,
    hosts: Vec<SocketAddr>,
    /// Reaches the same keys.
    shell: Shell,
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn etcd_is_replaced() -> Result<()> {
    let cluster = Cluster::start_with(3, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    let hosts = cluster.nodes().iter().map(Node::etcd_address).collect();
    let shell = Shell::at(&cluster.endpoints())?;
    check(cluster, &Store { name: "etcd3", hosts, shell }).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn zookeeper_is_replaced() -> Result<()> {
    let cluster = Cluster::start_with(3, &NodeOptions::default().with_zookeeper()).await?;
    let hosts = cluster.wait_zookeeper().await?;
    let shell = Shell::at(&cluster.endpoints())?.with_env("HOLDFAST_NAMESPACE", "zookeeper");
    let parents =
        ["/service", "/service/other", "/service/other/config"].map(|path| Request::create(path, "", 0));
    Client::connect(hosts[0], ConnectRequest::new(10_000)).await?.run(Request::multi(parents)).await?;
    check(cluster, &Store { name: "zookeeper", hosts, shell }).await
}

async fn check(mut cluster: Cluster, store: &Store) -> Result<()> {
    let programs = installed(".ci/tools/get-patroni", &[]).await?.display().to_string();
    store.shell.text(&["config", "put", "--any-key", "/service/other/config", r#"{"ttl": 77}"#])?;
    let mut patronictl = tokio::process::Command::new("patronictl");
    let url = format!("{}://{}", store.name, store.hosts[1]);
    let shown = patronictl
        .env_clear()
        .env("PATH", &programs)
        .args(["--dcs-url", &url, "show-config", "other"])
        .output()
        .await?;
    ensure!(shown.stdout.trim_ascii() == b"ttl: 77", "{shown:?}");
    if soak::amount(false, true) {
        fail_over(&mut cluster, store, &programs, &Scratch::new()?).await
    } else {
        Ok(())
    }
}

/// Patroni demotes nothing when Holdfast's leader dies, and promotes the replica when the primary does.
async fn fail_over(cluster: &mut Cluster, store: &Store, programs: &str, scratch: &Scratch) -> Result<()> {
    let primary = Member::start("one", store, programs, scratch.path())?;
    primary.expect("create table t as select 1 as n", "").await?;
    let replica = Member::start("two", store, programs, scratch.path())?;
    replica.expect("select pg_is_in_recovery(), sum(n) from t", "t|1").await?;

    let leader = cluster.wait_leader().await?;
    let leader_key = || store.shell.json(&["config", "get", "/service/db/leader"]);
    let held = leader_key()?;
    cluster.node_mut(leader).kill()?;
    // A lease that is no longer renewed ends in this time.
    tokio::time::sleep(TTL * 2).await;
    ensure!(held["value"] == "one" && leader_key()? == held, "{held}");
    let log = std::fs::read_to_string(&primary.log)?;
    ensure!(!log.to_lowercase().contains("demot"), "{log}");
    primary.expect("insert into t values (2)", "").await?;
    replica.expect("select pg_is_in_recovery(), sum(n) from t", "t|3").await?;

    drop(primary);
    replica.expect("insert into t values (4); select sum(n) from t", "7").await?;
    ensure!(leader_key()?["value"] == "two");
    Ok(())
}
