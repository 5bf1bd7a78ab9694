//! The reads that a standby serves, and its replication.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::client::{Client, WatchItem};
use holdfast_api::query::{Consistency, EventsQuery, ReadQuery};
use holdfast_etcd_wire::{RangeRequest, RangeResponse};
use holdfast_tests::harness::soak::is_too_slow;
use holdfast_tests::harness::{Cluster, GrpcClient, NodeOptions, Polled, Scratch, Shell, poll, soak};

use super::{flags, start, status, stores, wait_caught_up, wait_cause};
use crate::recovery::{
    NAMESPACE, TIMEOUT, check_value, client, get, impatient, put, refusal, rejected, run, wait_value,
};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn it_serves_stale_reads_and_watches_even_without_its_primary_and_nothing_else() -> Result<()> {
    let mut primary = Cluster::start(3).await?;
    put(&client(&primary)?, "key", "first").await?;
    let mut standby = start(&primary.endpoints(), &[]).await?;
    let near = client(&standby)?;
    wait_value(&near, "key", "first").await?;
    let query = EventsQuery { consistency: Some(Consistency::Stale), ..EventsQuery::default() };
    let mut watch = near.watch_key(NAMESPACE, "key", &query);
    watch.next().await?;

    primary.node_mut(0).kill()?;
    let both = Client::new([standby.endpoints(), primary.endpoints()].concat())?;
    let revision = put(&both, "key", "second").await?;
    check_value(&both, "key", "second").await?;
    while !matches!(watch.next().await?, WatchItem::Change(event) if event.revision == revision) {}
    rejected(put(&impatient(&near), "key", "third").await, "standby")?;
    rejected(get(&impatient(&near), "key", &ReadQuery::default()).await, "standby")?;
    rejected(impatient(&near).lock(NAMESPACE, "job").acquire().await, "standby")?;
    let shell = Shell::at(&standby.endpoints())?;
    refusal(&shell, 5, &["cluster", "bootstrap", "--timeout=1s"]).await?;
    let add = ["cluster", "add", &standby.nodes()[0].api_url()];
    ensure!(refusal(&Shell::at(&primary.endpoints())?, 4, &add).await?.contains("is a standby"));
    let watch_once = ["config", "watch", "--stale", "--initial", "--exec", "--exit-on-error", "--", "false"];
    ensure!(String::from_utf8(shell.run(&watch_once)?.stderr)?.contains("false"), "the handler did not run");
    ensure!(std::net::TcpStream::connect(standby.nodes()[0].addresses().peer).is_err(), "it has a peer port");

    let before = wait_caught_up(&near).await?;
    ensure!(run(&shell, &["cluster", "health", "--timeout=1s"]).await?.starts_with("healthy"));
    primary.node_mut(1).kill()?;
    primary.node_mut(2).kill()?;
    standby.node_mut(0).restart()?;
    wait_cause(&near, "unreachable").await?;
    wait_value(&near, "key", "second").await?;
    let after = status(&near).await?;
    ensure!(after.complete_as_of.is_some(), "{before:?} became {after:?}");
    standby
        .http()
        .get(format!("{}/readyz", standby.nodes()[0].ops_url()))
        .send()
        .await?
        .error_for_status()?;
    standby.wait_metric_above(0, "holdfast_standby_lag_seconds", 1.0, TIMEOUT).await.map(drop)
}

#[tokio::test]
async fn a_stale_sync_follows_it() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let far = client(&primary)?;
    put(&far, "app/color", "first").await?;
    let standby = start(&primary.endpoints(), &[]).await?;
    wait_value(&client(&standby)?, "app/color", "first").await?;
    let scratch = Scratch::new()?;
    let command = Shell::at(&standby.endpoints())?.command(&["config", "sync", "--stale", "app/"]);
    let _sync = tokio::process::Command::from(command).arg(scratch.path()).kill_on_drop(true).spawn()?;
    for value in ["first", "second", "third"] {
        put(&far, "app/color", value).await?;
        let synced =
            poll(value, TIMEOUT, async || match std::fs::read_to_string(scratch.path().join("color")) {
                Ok(found) if found == value => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            });
        synced.await?;
    }
    Ok(())
}

#[tokio::test]
async fn it_serves_the_serializable_reads_of_etcd_clients() -> Result<()> {
    let primary = Cluster::start_with(1, &NodeOptions::default().with_etcd()).await?;
    primary.wait_etcd().await?;
    put(&client(&primary)?, "key", "value").await?;
    let options = NodeOptions { args: flags(&primary.endpoints(), &[]), env: Vec::new() };
    let standby = Cluster::launch(1, &options.with_etcd()).await?;
    wait_caught_up(&client(&standby)?).await?;

    let etcd = GrpcClient::plain(standby.nodes()[0].etcd_address())?;
    let range = |serializable| {
        let request = RangeRequest { key: "key".into(), serializable, ..RangeRequest::default() };
        etcd.call::<_, RangeResponse>("/etcdserverpb.KV/Range", request)
    };
    let began = Instant::now();
    ensure!(range(true).await?.count == 1);
    ensure!(Duration::from_secs(1) <= began.elapsed(), "a client would not prefer the primary's connection");
    ensure!(range(false).await.is_err(), "it served a linearizable read");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn it_loads_the_state_again_after_a_purge_and_an_erased_value_leaves_its_files() -> Result<()> {
    const SECRETS: [&str; 2] = ["q7Zk2LmX9vTb4Rw8Ny1C", "h3Jd6Fs0Pa5Ge8Ui2OxB"];
    let primary = Cluster::start(1).await?;
    let far = client(&primary)?;
    let shell = Shell::at(&primary.endpoints())?;
    let mut standby = start(&primary.endpoints(), &[]).await?;
    let near = client(&standby)?;

    for (secret, is_down) in SECRETS.into_iter().zip([false, true]) {
        put(&far, "password", secret).await?;
        wait_value(&near, "password", secret).await?;
        ensure!(stores(&standby, secret)?, "the search does not find the value");
        if is_down {
            standby.node_mut(0).kill()?;
        }
        put(&far, "password", "replaced").await?;
        run(&shell, &["config", "erase", "password", "--yes"]).await?;
        wait_gone(&primary, secret).await?;
        if is_down {
            standby.node_mut(0).start()?;
        }
        put(&far, "later", secret[..3].as_ref()).await?;
        wait_value(&near, "later", &secret[..3]).await?;
        wait_gone(&standby, secret).await?;
    }
    let log = std::fs::read_to_string(standby.nodes()[0].log())?;
    ensure!(log.matches("loaded the primary's state").count() >= 2, "the primary's log was not purged");
    Ok(())
}

pub(super) async fn wait_gone(node: &Cluster, text: &str) -> Result<()> {
    let gone = poll("the erasure", TIMEOUT, async || match stores(node, text) {
        Ok(false) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    gone.await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn it_keeps_up_with_a_thousand_writes_a_second_over_a_round_trip_of_100_ms() -> Result<()> {
    const WRITERS: u32 = 100;
    let seconds = soak::amount(3, 30);
    let primary = Cluster::start_with(1, &NodeOptions::default()).await?;
    let (url, _relay) = primary.distant_api(0, Duration::from_millis(50)).await?;
    let standby = start(&[url], &[]).await?;
    let far = client(&primary)?;
    let near = client(&standby)?;
    wait_caught_up(&near).await?;

    let began = Instant::now();
    let write = async |writer: u32| {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) * WRITERS / 1_000);
        for number in 0..seconds * 1_000 / WRITERS {
            ticks.tick().await;
            put(&far, &format!("key/{writer}"), &format!("{number:0100}")).await?;
        }
        anyhow::Ok(())
    };
    let mut lag_ms_max = 0;
    let sample = async {
        loop {
            lag_ms_max = lag_ms_max.max(status(&near).await?.lag_ms);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        written = futures_util::future::try_join_all((0..WRITERS).map(write)) => written.map(drop),
        failed = sample => failed,
    }?;
    let rate = f64::from(seconds * 1_000) / began.elapsed().as_secs_f64();
    writeln!(std::io::stdout(), "{rate:.0} writes a second, and a lag of at most {lag_ms_max} ms")?;
    ensure!(
        !is_too_slow(Duration::from_millis(lag_ms_max), Duration::from_secs(2)),
        "the lag reached {lag_ms_max} ms"
    );
    wait_value(&near, "key/0", &format!("{:0100}", seconds * 1_000 / WRITERS - 1)).await
}
