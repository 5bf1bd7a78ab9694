//! Ten times the clients that saturate the cluster write for a minute, while a thousand sessions must stay alive.
//!
//! ```text
//!   sessions  ├──────────────────── renewed all the time ────────────────────┤
//!   writers   ├ 256 clients ┤├ 2,560 clients, and bursts of 1 MiB ┤ 1 s ├ 256 clients ┤
//! ```
//!
//! Half of the clients wait for `retry_after_ms` after a rejection; the others retry immediately.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use holdfast_tests::harness::{Access, Metrics};
use http::{Method, StatusCode};
use rand::RngExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::BenchClient;
use crate::closed_loop::{RequestStats, Window, drive, measurement, sample_counters};
use crate::figures::{Figure, Measurement, count};
use crate::holdfast_client::HoldfastClient;
use crate::http::HttpConnection;
use crate::options::{BenchOptions, TargetNodes};
use crate::scenario::requests::{RequestMix, Requests};
use crate::scenario::sessions::{SessionGroup, open, renew};
use crate::scenario::{KEYS, key, load, value};
use crate::system::System;

/// Enough writers to saturate the cluster.
const WRITERS: usize = 256;
const OVERLOAD_WRITERS: usize = 10 * WRITERS;
const OVERLOAD_DURATION: Duration = Duration::from_secs(60);
/// Writers of large values. Their simultaneous bursts are twice the bytes that a node admits.
const LARGE: usize = 64;
const LARGE_BYTES: usize = 1 << 20;
const LARGE_PERIOD: Duration = Duration::from_secs(8);
/// The time that the cluster gets to recover.
const PAUSE: Duration = Duration::from_secs(1);

const SESSIONS: usize = 1_000;
const TTL_SECONDS: u32 = 10;
/// Connections that the sessions share. On each of them, one session holds a lock.
const CONNECTIONS: usize = 200;
/// Keepalives continue for this long after the last measurement.
const MARGIN: Duration = Duration::from_secs(3);

/// Measures the writes before, during and after the overload, and its effect on the sessions.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    load(system, KEYS, 4).await?;
    let leader = system.address(system.leader().await?);
    let length =
        options.warmup() + options.measured() + OVERLOAD_DURATION + PAUSE + options.measured() + MARGIN;
    let sessions = keep_sessions(leader, length).await?;
    let changes = metric(system, "holdfast_raft_leader_changes").await?;

    let window = Window::after(options.warmup(), options.measured());
    let before = writes(system, window, "put, 256 clients before an overload").await?;
    let window = Window::after(Duration::ZERO, OVERLOAD_DURATION);
    let (overload, memory, samples) = tokio::try_join!(
        overload(leader, window),
        largest_memory(system, window),
        sample_counters(system, window)
    )?;
    let mut overloaded = measurement(
        "put, 2,560 clients and large values".to_owned(),
        system,
        window,
        overload.served,
        &samples,
    );
    tokio::time::sleep(PAUSE).await;
    let window = Window::after(Duration::ZERO, options.measured());
    let mut after = writes(system, window, "put, 256 clients a second after an overload").await?;
    if let (Some(before), Some(after_rate)) =
        (before.figure(Figure::PerSecond), after.figure(Figure::PerSecond))
    {
        after.figures.push((Figure::RateKept, after_rate / before));
    }

    let renewals = sessions.await.context("the sessions' thread ended early")??;
    let alive = metric(system, "holdfast_sessions").await?;
    let changes = metric(system, "holdfast_raft_leader_changes").await? - changes;
    overloaded.figures.extend([
        (Figure::Refused, count(overload.refused)),
        (Figure::PeakMemoryMb, memory),
        (Figure::LeaderChanges, changes),
    ]);
    Ok(vec![before, overloaded, after, renewed(system, renewals, alive)])
}

async fn writes(system: &System, window: Window, case: &str) -> Result<Measurement> {
    let clients = system.clients(WRITERS, TargetNodes::Leader).await?;
    let work = Requests::new(RequestMix::Put, KEYS);
    let (stats, samples) = tokio::try_join!(drive(clients, window, work), sample_counters(system, window))?;
    Ok(measurement(case.to_owned(), system, window, stats, &samples))
}

/// Summarizes the keepalives. `alive` is the number of sessions at the end, summed over all nodes.
fn renewed(system: &System, mut renewals: RequestStats, alive: f64) -> Measurement {
    let [median, p99, worst] = renewals.latencies.quantiles_ms([0.5, 0.99, 1.0]);
    let nodes = count(system.pids().len());
    let figures = vec![
        (Figure::MedianMs, median),
        (Figure::P99Ms, p99),
        (Figure::WorstMs, worst),
        (Figure::ExpiredSessions, count(SESSIONS) - alive / nodes),
    ];
    let succeeded = renewals.latencies.len();
    let RequestStats { failed, first_failure, .. } = renewals;
    let case = "keepalives of 1,000 sessions all the while".to_owned();
    Measurement { case, system: system.kind(), figures, succeeded, failed, first_failure }
}

/// A metric summed over all nodes.
async fn metric(system: &System, name: &str) -> Result<f64> {
    let System::Holdfast(holdfast) = system else {
        return Err(anyhow!("the overload scenario supports only Holdfast"));
    };
    let http = holdfast_tests::harness::http_builder().pool_max_idle_per_host(0).build()?;
    let mut sum = 0.0;
    for node in holdfast.cluster.nodes() {
        let metrics = Metrics::scrape(&http, &node.ops_url()).await?;
        sum += metrics.value(name, &[]).with_context(|| format!("no metric {name}"))?;
    }
    Ok(sum)
}

async fn largest_memory(system: &System, window: Window) -> Result<f64> {
    let mut largest = 0.0_f64;
    while Instant::now() < window.end {
        largest = largest.max(system.memory_mb()?);
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    Ok(largest)
}

/// Opens the sessions and renews them for `length`. They get their own thread, so that the overload clients in this
/// process cannot delay the keepalives. Returns once all sessions are open and the locks are held.
async fn keep_sessions(
    leader: SocketAddr,
    length: Duration,
) -> Result<oneshot::Receiver<Result<RequestStats>>> {
    let (ready, all_open) = oneshot::channel();
    let (ended, stats) = oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || {
        let kept = runtime.block_on(async {
            let groups = open_groups(leader).await?;
            // The caller may have been cancelled.
            let _ = ready.send(());
            let window = Window::after(Duration::ZERO, length);
            let mut renewing = JoinSet::new();
            groups.into_iter().for_each(|group| drop(renewing.spawn(renew(group, window))));
            let mut all = RequestStats::default();
            while let Some(stats) = renewing.join_next().await {
                all.add(stats?);
            }
            Ok(all)
        });
        let _ = ended.send(kept);
    });
    match all_open.await {
        Ok(()) => Ok(stats),
        Err(_) => Err(stats.await?.err().unwrap_or_else(|| anyhow!("no session was opened"))),
    }
}

async fn open_groups(leader: SocketAddr) -> Result<Vec<SessionGroup>> {
    let mut opening = JoinSet::new();
    for number in 0..CONNECTIONS {
        let client = BenchClient::Holdfast(Box::new(HoldfastClient::new(Access::default().to(leader))?));
        opening.spawn(async move {
            let mut group = open(client, SESSIONS / CONNECTIONS, TTL_SECONDS).await?;
            group.client.lock(&format!("held-{number}")).await?;
            anyhow::Ok(group)
        });
    }
    let mut groups = Vec::new();
    while let Some(group) = opening.join_next().await {
        groups.push(group??);
    }
    Ok(groups)
}

/// The served and rejected requests of the overload clients.
#[derive(Debug, Default)]
struct OverloadStats {
    served: RequestStats,
    refused: usize,
}

/// One overload client.
struct OverloadWriter {
    server: SocketAddr,
    connection: HttpConnection,
    value: Bytes,
    backs_off: bool,
    period: Option<Duration>,
}

async fn overload(leader: SocketAddr, window: Window) -> Result<OverloadStats> {
    let small = Bytes::from(value());
    let large = Bytes::from(vec![b'x'; LARGE_BYTES]);
    let mut running = JoinSet::new();
    for number in 0..OVERLOAD_WRITERS + LARGE {
        let is_large = number >= OVERLOAD_WRITERS;
        let writer = OverloadWriter {
            server: leader,
            connection: HttpConnection::new(Access::default().to(leader))?,
            value: if is_large { large.clone() } else { small.clone() },
            backs_off: number.is_multiple_of(2),
            period: is_large.then_some(LARGE_PERIOD),
        };
        running.spawn(writer.write(window));
    }
    let mut all = OverloadStats::default();
    while let Some(one) = running.join_next().await {
        let OverloadStats { served, refused } = one?;
        all.served.add(served);
        all.refused += refused;
    }
    ensure!(all.served.latencies.len() > 0, "no request was served");
    Ok(all)
}

impl OverloadWriter {
    async fn write(mut self, window: Window) -> OverloadStats {
        let mut overload = OverloadStats::default();
        let mut round = window.begin;
        while Instant::now() < window.end {
            let began = Instant::now();
            let pause = match self.put().await {
                Ok(None) => {
                    overload.served.count(window, began, Ok(()));
                    Duration::ZERO
                }
                Ok(Some(retry_after)) => {
                    overload.refused += 1;
                    if self.backs_off { retry_after } else { Duration::ZERO }
                }
                Err(failure) => {
                    overload.served.count(window, began, Err(failure));
                    Duration::from_millis(10)
                }
            };
            round += self.period.unwrap_or_default();
            let next = if self.period.is_some() { round } else { Instant::now() + pause };
            tokio::time::sleep_until(next.min(window.end)).await;
        }
        overload
    }

    /// Writes once. Returns the retry delay if the write is rejected.
    async fn put(&mut self) -> Result<Option<Duration>> {
        if self.period.is_some() {
            // The server closes connections that are idle for a whole period.
            self.connection = HttpConnection::new(Access::default().to(self.server))?;
        }
        let number = rand::rng().random_range(0..KEYS);
        let path = format!("/v1/namespaces/default/config/{}", key(number));
        let (status, response) = self.connection.call(Method::PUT, &path, false, self.value.clone()).await?;
        match status {
            StatusCode::OK | StatusCode::CREATED => Ok(None),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                let problem: serde_json::Value = serde_json::from_slice(&response)?;
                ensure!(problem["applied"] == "no", "refused with {problem}");
                let retry_after_ms =
                    problem["retry_after_ms"].as_u64().context("the rejection has no retry_after_ms")?;
                Ok(Some(Duration::from_millis(retry_after_ms)))
            }
            other => Err(anyhow!("{path} returned {other}: {}", String::from_utf8_lossy(&response))),
        }
    }
}
