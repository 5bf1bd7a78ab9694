//! Ten times as many clients as make sense, for a minute, while a thousand sessions stay alive.
//!
//! ```text
//!   sessions  ├──────────────────── renewed all the time ────────────────────┤
//!   writers   ├ 256 clients ┤├ 2,560 clients, and bursts of 1 MiB ┤ 1 s ├ 256 clients ┤
//! ```
//!
//! Half of the refused clients wait as they are told, the others ask again at once.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use holdfast_tests::harness::Metrics;
use http::{Method, StatusCode};
use rand::Rng as _;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::Client;
use crate::closed_loop::{Tally, Window, drive, run, spent};
use crate::figures::{Figure, Run, count};
use crate::holdfast_client::HoldfastClient;
use crate::http::Connection;
use crate::options::{Options, Target};
use crate::scenario::requests::{Mix, Requests};
use crate::scenario::sessions::{Group, open, renew};
use crate::scenario::{KEYS, key, load, value};
use crate::system::System;

/// As many writers as bring the cluster to its limit.
const WRITERS: usize = 256;
/// And ten times as many.
const CROWD: usize = 10 * WRITERS;
const CROWDED: Duration = Duration::from_secs(60);
/// Writers of large values, all at the same moments: twice the bytes that a node holds.
const LARGE: usize = 64;
const LARGE_BYTES: usize = 1 << 20;
const LARGE_PERIOD: Duration = Duration::from_secs(8);
/// What the cluster gets to recover.
const REST: Duration = Duration::from_secs(1);

const SESSIONS: usize = 1_000;
/// Connections that they share. On each of them one session holds a lock.
const CONNECTIONS: usize = 200;
/// How long they are renewed after everything else is over.
const MARGIN: Duration = Duration::from_secs(3);

/// Measures the writes before and after the crowd, and what the crowd did to everybody else.
pub(super) async fn measure(system: &System, options: &Options) -> Result<Vec<Run>> {
    load(system, KEYS, 4).await?;
    let leader = system.address(system.leader().await?);
    let length = options.warmup() + options.measured() + CROWDED + REST + options.measured() + MARGIN;
    let sessions = keep_sessions(leader, length).await?;
    let changes = metric(system, "holdfast_raft_leader_changes").await?;

    let window = Window::after(options.warmup(), options.measured());
    let before = writes(system, window, "put, 256 clients before an overload").await?;
    let window = Window::after(Duration::ZERO, CROWDED);
    let (crowd, memory, spent) =
        tokio::try_join!(crowd(leader, window), largest_memory(system, window), spent(system, window))?;
    let mut crowded =
        run("put, 2,560 clients and large values".to_owned(), system, window, crowd.served, &spent);
    tokio::time::sleep(REST).await;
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
    crowded.figures.extend([
        (Figure::Refused, count(crowd.refused)),
        (Figure::MemoryMb, memory),
        (Figure::LeaderChanges, changes),
    ]);
    Ok(vec![before, crowded, after, renewed(system, renewals, alive)])
}

async fn writes(system: &System, window: Window, case: &str) -> Result<Run> {
    let clients = system.clients(WRITERS, Target::Leader).await?;
    let work = Requests { mix: Mix::Put, value: Bytes::copy_from_slice(value().as_bytes()) };
    let (tally, spent) = tokio::try_join!(drive(clients, window, work), spent(system, window))?;
    Ok(run(case.to_owned(), system, window, tally, &spent))
}

/// The run of the keepalives; `alive` is the number of sessions at the end, of all nodes together.
fn renewed(system: &System, mut renewals: Tally, alive: f64) -> Run {
    let [median, p99, worst] = renewals.latencies.quantiles_ms([0.5, 0.99, 1.0]);
    let nodes = count(system.pids().len());
    let figures = vec![
        (Figure::MedianMs, median),
        (Figure::P99Ms, p99),
        (Figure::WorstMs, worst),
        (Figure::ExpiredSessions, count(SESSIONS) - alive / nodes),
    ];
    let (succeeded, Tally { latencies: _, failed, first_failure }) = (renewals.latencies.len(), renewals);
    let case = "keepalives of 1,000 sessions all the while".to_owned();
    Run { case, system: system.kind(), figures, succeeded, failed, first_failure }
}

/// A metric summed over all nodes.
async fn metric(system: &System, name: &str) -> Result<f64> {
    let System::Holdfast(cluster) = system else { return Err(anyhow!("only Holdfast is overloaded")) };
    let http = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0).build()?;
    let mut sum = 0.0;
    for node in cluster.nodes() {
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

/// Opens the sessions and renews them for a while, on a thread of its own: the crowd shares this program, and its clients
/// must not keep those of the sessions waiting. Returns once all are open and the locks are held.
async fn keep_sessions(leader: SocketAddr, length: Duration) -> Result<oneshot::Receiver<Result<Tally>>> {
    let (ready, all_open) = oneshot::channel();
    let (ended, tally) = oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || {
        let kept = runtime.block_on(async {
            let groups = open_groups(leader).await?;
            // Whoever waits for them may have given up.
            let _ = ready.send(());
            let window = Window::after(Duration::ZERO, length);
            let mut renewing = JoinSet::new();
            groups.into_iter().for_each(|group| drop(renewing.spawn(renew(group, window))));
            let mut all = Tally::default();
            while let Some(tally) = renewing.join_next().await {
                all.add(tally?);
            }
            Ok(all)
        });
        let _ = ended.send(kept);
    });
    match all_open.await {
        Ok(()) => Ok(tally),
        Err(_) => Err(tally.await?.err().unwrap_or_else(|| anyhow!("no session was opened"))),
    }
}

async fn open_groups(leader: SocketAddr) -> Result<Vec<Group>> {
    let mut opening = JoinSet::new();
    for number in 0..CONNECTIONS {
        let client = Client::Holdfast(HoldfastClient::new(leader)?);
        opening.spawn(async move {
            let mut group = open(client, SESSIONS / CONNECTIONS).await?;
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

/// What became of the requests of many.
#[derive(Debug, Default)]
struct Crowd {
    served: Tally,
    refused: usize,
}

/// One of the crowd.
struct Writer {
    server: SocketAddr,
    connection: Connection,
    value: Bytes,
    waits_as_told: bool,
    period: Option<Duration>,
}

async fn crowd(leader: SocketAddr, window: Window) -> Result<Crowd> {
    let (small, large) = (Bytes::copy_from_slice(value().as_bytes()), Bytes::from(vec![b'x'; LARGE_BYTES]));
    let mut running = JoinSet::new();
    for number in 0..CROWD + LARGE {
        let is_large = CROWD <= number;
        let writer = Writer {
            server: leader,
            connection: Connection::new(leader)?,
            value: if is_large { large.clone() } else { small.clone() },
            waits_as_told: number.is_multiple_of(2),
            period: is_large.then_some(LARGE_PERIOD),
        };
        running.spawn(writer.write(window));
    }
    let mut all = Crowd::default();
    while let Some(one) = running.join_next().await {
        let Crowd { served, refused } = one?;
        all.served.add(served);
        all.refused += refused;
    }
    ensure!(0 < all.served.latencies.len(), "nobody was served");
    Ok(all)
}

impl Writer {
    async fn write(mut self, window: Window) -> Crowd {
        let mut crowd = Crowd::default();
        let mut round = window.begin;
        while Instant::now() < window.end {
            let began = Instant::now();
            let pause = match self.put().await {
                Ok(None) => {
                    crowd.served.count(window, began, Ok(()));
                    Duration::ZERO
                }
                Ok(Some(told)) => {
                    crowd.refused += 1;
                    if self.waits_as_told { told } else { Duration::ZERO }
                }
                Err(failure) => {
                    crowd.served.count(window, began, Err(failure));
                    Duration::from_millis(10)
                }
            };
            round += self.period.unwrap_or_default();
            let next = if self.period.is_some() { round } else { Instant::now() + pause };
            tokio::time::sleep_until(next.min(window.end)).await;
        }
        crowd
    }

    /// Writes once; when that is refused, how long to wait.
    async fn put(&mut self) -> Result<Option<Duration>> {
        if self.period.is_some() {
            // The server closes connections that are silent for so long.
            self.connection = Connection::new(self.server)?;
        }
        let number = rand::rng().random_range(0..KEYS);
        let path = format!("/v1/namespaces/default/config/{}", key(number));
        let (status, answer) = self.connection.call(Method::PUT, &path, false, self.value.clone()).await?;
        match status {
            StatusCode::OK | StatusCode::CREATED => Ok(None),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                let problem: serde_json::Value = serde_json::from_slice(&answer)?;
                ensure!(problem["applied"] == "no", "refused with {problem}");
                let told_ms =
                    problem["retry_after_ms"].as_u64().context("a refusal says when to come back")?;
                Ok(Some(Duration::from_millis(told_ms)))
            }
            other => Err(anyhow!("{path} answered {other}: {}", String::from_utf8_lossy(&answer))),
        }
    }
}
