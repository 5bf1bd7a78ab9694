//! A fourth node joins a large cluster by snapshot. Measures the duration of the join and its effect on writes.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_tests::harness::{Cluster, Metrics, NodeOptions, PeakMemory};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client::BenchClient;
use crate::closed_loop::{Operation as _, RequestStats, Window, drive, measurement, sample_counters};
use crate::figures::{Figure, Measurement, count};
use crate::options::{BenchOptions, TargetNodes};
use crate::scenario::requests::{RequestMix, Requests};
use crate::scenario::{self, load};
use crate::system::System;

/// The number of preloaded keys, enough for a snapshot transfer of more than a second.
const KEYS: usize = 500_000;
const LOADERS: usize = 8;
/// Clients that write until the log is purged, so that the new node needs a snapshot.
const FILLERS: usize = 256;
const FILL_STEP: Duration = Duration::from_secs(2);
const FILL_STEPS_MAX: usize = 60;
/// Clients that write during the join.
const WRITERS: usize = 16;
/// A join that takes longer has failed.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// Measures writes before and while the node joins.
pub(super) async fn measure(system: &mut System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    load(system, KEYS, LOADERS).await?;
    measure_loaded(system, options, KEYS).await
}

/// Like [`measure`], for a cluster that has `keys` already.
pub(super) async fn measure_loaded(
    system: &mut System,
    options: &BenchOptions,
    keys: usize,
) -> Result<Vec<Measurement>> {
    fill_log(system).await?;
    let joining = cluster_of(system)?.start_another(&NodeOptions::default()).await?;
    let memory = PeakMemory::watch(cluster_of(system)?);

    let clients = system.clients(WRITERS, TargetNodes::Leader).await?;
    let window = Window::after(options.warmup(), options.measured());
    let (stats, samples) = tokio::try_join!(drive(clients, window, puts()), sample_counters(system, window))?;
    let quiet =
        measurement(format!("put, {WRITERS} clients before a node joins"), system, window, stats, &samples);

    let clients = system.clients(WRITERS, TargetNodes::Leader).await?;
    let joined = CancellationToken::new();
    let began = Instant::now();
    let join = async {
        let added = cluster_of(system)?.add_voter(joining).await;
        joined.cancel();
        added.map(|()| began.elapsed())
    };
    let (took, stats) = tokio::join!(join, write_until(clients, joined.clone()));
    let took = took.context("let the node join")?;
    let mut stats = stats?;
    let installed = metric(cluster_of(system)?, joining, "holdfast_raft_snapshots_installed").await?;
    ensure!(installed > 0.5, "the node got no snapshot, only the log");
    let [median, p99, worst] = stats.latencies.quantiles_ms([0.5, 0.99, 1.0]);
    let mut figures = vec![
        (Figure::PerSecond, count(stats.latencies.len()) / took.as_secs_f64()),
        (Figure::MedianMs, median),
        (Figure::P99Ms, p99),
        (Figure::WorstMs, worst),
        (Figure::JoinSeconds, took.as_secs_f64()),
        (Figure::PeakMemoryMib, memory.mib() as f64),
    ];
    figures.extend(quiet.figure(Figure::P99Ms).map(|before| (Figure::P99Growth, p99 / before)));
    let succeeded = stats.latencies.len();
    let RequestStats { failed, first_failure, .. } = stats;
    let case = format!("put, {WRITERS} clients while a node joins {keys} keys");
    Ok(vec![quiet, Measurement { case, system: system.kind(), figures, succeeded, failed, first_failure }])
}

pub(super) fn cluster_of(system: &mut System) -> Result<&mut Cluster> {
    match system {
        System::Holdfast(holdfast) => Ok(&mut holdfast.cluster),
        System::Etcd(_) => bail!("the join scenario supports only Holdfast"),
    }
}

fn puts() -> Requests {
    Requests::new(RequestMix::Put, scenario::KEYS)
}

/// Writes until the leader has purged the beginning of its log.
async fn fill_log(system: &mut System) -> Result<()> {
    for _ in 0..FILL_STEPS_MAX {
        let clients = system.clients(FILLERS, TargetNodes::Leader).await?;
        drive(clients, Window::after(Duration::ZERO, FILL_STEP), puts()).await?;
        let leader = system.leader().await?;
        if metric(cluster_of(system)?, leader, "holdfast_raft_purged_index").await? > 0.5 {
            return Ok(());
        }
    }
    bail!("the log still has its first entry")
}

async fn metric(cluster: &Cluster, node: usize, name: &str) -> Result<f64> {
    // No pooling: the node may close an idle connection just as it is reused.
    let http = holdfast_tests::harness::http_builder().pool_max_idle_per_host(0).build()?;
    let metrics = Metrics::scrape(&http, &cluster.nodes()[node].ops_url()).await?;
    metrics.value(name, &[]).with_context(|| format!("no metric {name}"))
}

/// Lets every client write until `stop`.
async fn write_until(clients: Vec<BenchClient>, stop: CancellationToken) -> Result<RequestStats> {
    let window = Window::after(Duration::ZERO, JOIN_TIMEOUT);
    let mut running = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        let mut work = puts();
        let stop = stop.clone();
        running.spawn(async move {
            let mut stats = RequestStats::default();
            while !stop.is_cancelled() && Instant::now() < window.end {
                let began = Instant::now();
                let result = work.once(&mut client, number).await;
                stats.count(window, began, result);
            }
            stats
        });
    }
    let mut all = RequestStats::default();
    while let Some(stats) = running.join_next().await {
        all.add(stats?);
    }
    Ok(all)
}
