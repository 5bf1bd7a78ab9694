//! Holders with default TTLs keep their locks, and waiters their places, through a switch of regions and the switch back.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::{Client, TxnOptions, WriteCondition, WriteOptions};
use holdfast_api::config::{BatchPut, BatchRequest, ETag};
use holdfast_api::query::{ListQuery, ReadQuery};
use holdfast_tests::harness::{
    Binary, Cluster, Node, NodeOptions, Polled, Zookeeper, in_checkout, poll, soak,
};
use rustix::process::{Signal, kill_process};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::driver::{CLIENTS, Connection, Driver, LOCK_RUN, TIMEOUT, run_all};
use super::{pid_of, run, without_settings};
use crate::etcd::installed;

const NAMESPACE: &str = "default";
/// Half of the round trip between the regions.
const DELAY: Duration = Duration::from_millis(50);
const DEFAULT_TTL_MS: u64 = 15_000;
const BATCH_KEYS: usize = 5_000;
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Filling a standby with a million keys takes minutes in a development build.
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);

fn options(primary: &[String]) -> NodeOptions {
    let mut options = NodeOptions::default().with_etcd().with_zookeeper();
    options.args.extend((!primary.is_empty()).then(|| format!("--standby-of={}", primary.join(","))));
    options
}

/// Returns the URLs at which the other region reaches a cluster.
async fn from_afar(cluster: &Cluster, links: &mut Vec<JoinSet<()>>) -> Result<Vec<String>> {
    let mut urls = Vec::new();
    for index in 0..cluster.nodes().len() {
        let (url, link) = cluster.distant_api(index, DELAY).await?;
        urls.push(url);
        links.push(link);
    }
    Ok(urls)
}

async fn fill(client: &Client, keys: usize) -> Result<()> {
    for first in (0..keys).step_by(BATCH_KEYS) {
        let put = |number| BatchPut {
            key: format!("filler/{number:07}"),
            value: vec![b'x'; 100],
            content_type: None,
            managed_by: None,
        };
        let batch =
            BatchRequest { put: (first..first + BATCH_KEYS).map(put).collect(), ..BatchRequest::default() };
        client.write_batch(NAMESPACE, &batch, &TxnOptions::default()).await?;
    }
    Ok(())
}

async fn wait_following(standbys: &Cluster) -> Result<()> {
    for endpoint in standbys.endpoints() {
        let standby = Client::new([endpoint])?;
        let now = format!("{:.3}", jiff::Timestamp::now());
        let following = poll("the standby to catch up", LOAD_TIMEOUT, async || {
            match standby.cluster_health().await.map(|health| health.value.standby) {
                Ok(Some(view)) if view.cause.is_none() && view.complete_as_of.as_ref() > Some(&now) => {
                    Polled::Ready(())
                }
                other => Polled::NotYet(format!("{other:?}")),
            }
        });
        following.await?;
    }
    Ok(())
}

/// Returns the commands of `lock run`, `etcdctl lock` and kazoo. Each prints a line once it holds its lock, and ends on SIGINT.
async fn programs(nodes: &[&Node]) -> Result<[Command; 3]> {
    let list = |address: fn(&Node) -> SocketAddr| {
        Vec::from_iter(nodes.iter().map(|node| address(node).to_string())).join(",")
    };
    let mut lock_run = without_settings(Binary::locate()?.path());
    lock_run.env("HOLDFAST_ENDPOINT", Vec::from_iter(nodes.iter().map(|node| node.api_url())).join(","));
    lock_run.args([
        "lock",
        "run",
        LOCK_RUN,
        "--wait=forever",
        "--",
        "sh",
        "-c",
        "echo held; exec sleep 3600",
    ]);
    let mut etcdctl = without_settings(installed(".ci/tools/get-etcd", &[]).await?.with_file_name("etcdctl"));
    etcdctl.args(["--endpoints", &list(Node::etcd_address), "lock", "job"]);
    let mut kazoo = without_settings(Zookeeper::tools()?.join("python/bin/python"));
    kazoo.arg("-B").arg(in_checkout("tests/consumers/kazoo_lock.py")).arg(list(Node::zookeeper_address));
    Ok([lock_run, etcdctl, kazoo])
}

async fn start_programs(nodes: &[&Node]) -> Result<Vec<Child>> {
    let start = |mut command: Command| Ok(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?);
    programs(nodes).await?.into_iter().map(start).collect()
}

async fn wait_held(program: &mut Child) -> Result<()> {
    let mut lines = BufReader::new(program.stdout.as_mut().context("the output is piped")?).lines();
    tokio::time::timeout(TIMEOUT, lines.next_line()).await??.context("the program has ended").map(drop)
}

async fn interrupt(mut program: Child) -> Result<()> {
    ensure!(program.try_wait()?.is_none(), "{program:?} has ended");
    kill_process(pid_of(&program)?, Signal::INT)?;
    Ok(tokio::time::timeout(TIMEOUT, program.wait()).await?.map(drop)?)
}

/// Returns the identities of all holders and waiters, in their order.
async fn claimants(client: &Client) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for name in CLIENTS.into_iter().chain([LOCK_RUN]) {
        let lock = client.get_lock_status(NAMESPACE, name, &ReadQuery::default()).await?.value.lock;
        found.extend(lock.holders.iter().map(|it| format!("{name}: {} {}", it.claim, it.fencing_token)));
        found.extend(lock.queue.iter().map(|it| format!("{name}: {}", it.claim)));
    }
    for (namespace, prefix) in [(NAMESPACE, "job/"), ("zookeeper", "/job/")] {
        let query = ListQuery { prefix: Some(prefix.to_owned()), ..ListQuery::default() };
        let keys = client.list_config(namespace, &query).await?.value.items;
        found.extend(keys.iter().map(|it| format!("{namespace}: {} {}", it.key, it.create_revision)));
    }
    Ok(found)
}

async fn wait_claimants(client: &Client, count: usize) -> Result<Vec<String>> {
    let listed = poll("the claims", TIMEOUT, async || match claimants(client).await {
        Ok(found) if found.len() == count => Polled::Ready(found),
        other => Polled::NotYet(format!("{other:?}")),
    });
    listed.await
}

/// Writes until `done`, each time on the condition that the last write is still there. Returns the longest time that one took.
async fn write(client: Client, key: String, done: watch::Receiver<bool>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    let mut options = WriteOptions::default();
    while !*done.borrow() {
        let began = Instant::now();
        let written = client.put_config(NAMESPACE, &key, "value", "text/plain", &options).await?;
        longest = longest.max(began.elapsed());
        options.condition = WriteCondition::Revision(ETag(written.value.mod_revision));
    }
    Ok(longest)
}

/// Switches to the standbys under writes, and returns the longest pause of those.
async fn switch(standbys: &Cluster, endpoints: &[String]) -> Result<Duration> {
    let done = watch::Sender::new(false);
    let mut writers = JoinSet::new();
    for writer in 0..4 {
        writers.spawn(write(Client::new(endpoints)?, format!("writer/{writer}"), done.subscribe()));
    }
    wait_following(standbys).await?;
    let mut command = without_settings(Binary::locate()?.path());
    run(command.args(["standby", "switchover"]).args(standbys.endpoints())).await?;
    done.send_replace(true);
    writers.join_all().await.into_iter().try_fold(Duration::ZERO, |longest, own| Ok(longest.max(own?)))
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn all_holders_and_waiters_outlast_a_switch_there_and_back() -> Result<()> {
    let keys = soak::amount(BATCH_KEYS, 1_000_000);
    let mut links = Vec::new();
    let mut active = Cluster::start_with(3, &options(&[])).await?;
    active.wait_etcd().await?;
    active.wait_zookeeper().await?;
    fill(&Client::new(active.endpoints())?, keys).await?;
    let mut passive = Cluster::launch(3, &options(&from_afar(&active, &mut links).await?)).await?;
    wait_following(&passive).await?;
    let endpoints = [active.endpoints(), passive.endpoints()].concat();
    let admin = Client::new(&endpoints)?;

    let nodes = Vec::from_iter(active.nodes().iter().chain(passive.nodes()));
    let connection = Connection::Endpoints(&endpoints);
    let (holders, waiters) = tokio::try_join!(Driver::start_all(connection), Driver::start_all(connection))?;
    let acquire = async |driver: &Driver| {
        let command = json!({ "op": "lock", "lock": driver.name, "ttl_ms": DEFAULT_TTL_MS, "forever": true });
        driver.call_within(command, 3 * LOAD_TIMEOUT).await.map(drop)
    };
    try_join_all(holders.iter().map(acquire)).await?;
    let mut holding = start_programs(&nodes).await?;
    try_join_all(holding.iter_mut().map(wait_held)).await?;
    let mut waiting = start_programs(&nodes).await?;
    let waits = run_all(waiters.iter().map(|driver| (driver.name, acquire(driver))));

    let switches = async {
        let before = wait_claimants(&admin, 2 * (holders.len() + holding.len())).await?;
        for way in ["there", "back"] {
            let pause = switch(&passive, &endpoints).await?;
            writeln!(std::io::stdout(), "with {keys} keys, the switch {way} paused writes for {pause:.2?}")?;
            ensure!(!soak::is_too_slow(pause, PAUSE_MAX), "the pause was {pause:?}");
            std::mem::swap(&mut active, &mut passive);
            // Whoever has not found the successor loses its session in this time.
            tokio::time::sleep(Duration::from_millis(DEFAULT_TTL_MS + 1_000)).await;
            let after = claimants(&admin).await?;
            ensure!(after == before, "after the switch {way}: {after:#?}, and before: {before:#?}");
            if way == "there" {
                let args = options(&from_afar(&active, &mut links).await?).args;
                for index in 0..passive.nodes().len() {
                    passive.node_mut(index).set_args(args.clone());
                    passive.node_mut(index).restart()?;
                }
                wait_following(&passive).await?;
            }
        }
        for driver in &holders {
            ensure!(driver.holding().await? == 1, "{} has lost its lock", driver.name);
            driver.call(json!({ "op": "release", "lock": driver.name })).await?;
        }
        try_join_all(holding.into_iter().map(interrupt)).await?;
        try_join_all(waiting.iter_mut().map(wait_held)).await?;
        try_join_all(waiting.into_iter().map(interrupt)).await.map(drop)
    };
    tokio::try_join!(waits, Box::pin(switches)).map(drop)
}
