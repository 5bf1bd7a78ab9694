//! A fourth node joins a cluster with many keys, by a snapshot: what those who write notice of it, and how long it takes.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use holdfast_tests::harness::{Cluster, Metrics, NodeOptions};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::closed_loop::{AsyncWork as _, Tally, Window, drive, run, spent};
use crate::figures::{Figure, Run, count};
use crate::options::{Options, Target};
use crate::scenario::requests::{Mix, Requests};
use crate::scenario::{load, value};
use crate::system::System;

/// Keys that are there before: their snapshot takes more than a second on its way.
const KEYS: usize = 500_000;
const LOADERS: usize = 8;
/// Who writes while the log grows until it begins anew, so that the node has to get a snapshot.
const FILLERS: usize = 256;
const FILL_STEP: Duration = Duration::from_secs(2);
const FILL_STEPS_MAX: usize = 60;
/// Who writes meanwhile.
const WRITERS: usize = 16;
/// A join that takes longer has failed.
const JOIN_MAX: Duration = Duration::from_secs(120);

/// Measures writes before and while the node joins.
pub(super) async fn measure(system: &mut System, options: &Options) -> Result<Vec<Run>> {
    load(system, KEYS, LOADERS).await?;
    fill_log(system).await?;
    let joining = cluster_of(system)?.start_another(&NodeOptions::default()).await?;

    let clients = system.clients(WRITERS, Target::Leader).await?;
    let window = Window::after(options.warmup(), options.measured());
    let (tally, spent) = tokio::try_join!(drive(clients, window, puts()), spent(system, window))?;
    let quiet = run(format!("put, {WRITERS} clients"), system, window, tally, &spent);

    let clients = system.clients(WRITERS, Target::Leader).await?;
    let joined = CancellationToken::new();
    let began = Instant::now();
    let join = async {
        let added = cluster_of(system)?.add_voter(joining).await;
        joined.cancel();
        added.map(|()| began.elapsed())
    };
    let (took, tally) = tokio::join!(join, write_until(clients, joined.clone()));
    let (took, mut tally) = (took.context("let the node join")?, tally?);
    let installed = metric(cluster_of(system)?, joining, "holdfast_raft_snapshots_installed").await?;
    ensure!(0.5 < installed, "the node got no snapshot, only the log");
    let [median, p99, worst] = tally.latencies.quantiles_ms([0.5, 0.99, 1.0]);
    let mut figures = vec![
        (Figure::PerSecond, count(tally.latencies.len()) / took.as_secs_f64()),
        (Figure::MedianMs, median),
        (Figure::P99Ms, p99),
        (Figure::WorstMs, worst),
        (Figure::JoinSeconds, took.as_secs_f64()),
    ];
    figures.extend(quiet.figure(Figure::P99Ms).map(|before| (Figure::P99Growth, p99 / before)));
    let (succeeded, Tally { latencies: _, failed, first_failure }) = (tally.latencies.len(), tally);
    let case = format!("put, {WRITERS} clients while a node joins {KEYS} keys");
    Ok(vec![quiet, Run { case, system: system.kind(), figures, succeeded, failed, first_failure }])
}

fn cluster_of(system: &mut System) -> Result<&mut Cluster> {
    match system {
        System::Holdfast(cluster) => Ok(cluster),
        System::Etcd(_) => bail!("only Holdfast is joined"),
    }
}

fn puts() -> Requests {
    Requests { mix: Mix::Put, value: Bytes::copy_from_slice(value().as_bytes()) }
}

/// Writes until the leader has dropped the beginning of its log.
async fn fill_log(system: &mut System) -> Result<()> {
    for _ in 0..FILL_STEPS_MAX {
        let clients = system.clients(FILLERS, Target::Leader).await?;
        drive(clients, Window::after(Duration::ZERO, FILL_STEP), puts()).await?;
        let leader = system.leader().await?;
        if 0.5 < metric(cluster_of(system)?, leader, "holdfast_raft_purged_index").await? {
            return Ok(());
        }
    }
    bail!("the log still has its first entry")
}

async fn metric(cluster: &Cluster, node: usize, name: &str) -> Result<f64> {
    // A connection that idled since the last look may just be closed by the node.
    let http = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0).build()?;
    let metrics = Metrics::scrape(&http, &cluster.nodes()[node].ops_url()).await?;
    metrics.value(name, &[]).with_context(|| format!("no metric {name}"))
}

/// Lets every client write until `stop`.
async fn write_until(clients: Vec<Client>, stop: CancellationToken) -> Result<Tally> {
    let window = Window::after(Duration::ZERO, JOIN_MAX);
    let mut running = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        let (mut work, stop) = (puts(), stop.clone());
        running.spawn(async move {
            let mut tally = Tally::default();
            while !stop.is_cancelled() && Instant::now() < window.end {
                let began = Instant::now();
                let result = work.once(&mut client, number).await;
                tally.count(window, began, result);
            }
            tally
        });
    }
    let mut all = Tally::default();
    while let Some(tally) = running.join_next().await {
        all.add(tally?);
    }
    Ok(all)
}
