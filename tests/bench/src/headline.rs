//! `--headline`: the loads of the published comparison with etcd, and no others.
//!
//! Both systems keep their default settings, so no load runs on an aged store, whose retention is shortened.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::aged::AgedClusters;
use crate::figures::{Figure, Measurement, median_of};
use crate::holdfast::ClusterShape;
use crate::options::{AccessControl, BenchOptions, SystemKind};
use crate::report::{self, HostInfo};
use crate::scenario::Scenario;
use crate::schedule;
use crate::summary::{self, Comparison, Summary};
use crate::system::Binaries;

const MILLION: &str = "load and restart, 1000000 keys";
const SECOND_DAY_PUT: &str = "second day: put, 64 clients";
const SECOND_DAY_LOCKS: &str = "second day: lock and unlock, 64 clients";
/// The round trip between zones.
const ZONES_MS: u64 = 2;

/// The rows of the table: the published names of the load and of the figure, then the case and the figure that supply it.
#[rustfmt::skip]
const ROWS: [(&str, &str, &str, Figure); 31] = [
    ("Writes", "writes/s", "put, 64 clients", Figure::PerSecond),
    ("Writes", "p99 ms", "put, 64 clients", Figure::P99Ms),
    ("Linearizable reads", "reads/s", "get, 64 clients", Figure::PerSecond),
    ("Lock cycles", "cycles/s", "lock and unlock, 64 clients", Figure::PerSecond),
    ("Lock cycles", "p99 ms", "lock and unlock, 64 clients", Figure::P99Ms),
    ("Second day: writes", "writes/s", SECOND_DAY_PUT, Figure::PerSecond),
    ("Second day: writes", "p99 ms", SECOND_DAY_PUT, Figure::P99Ms),
    ("Second day: lock cycles", "cycles/s", SECOND_DAY_LOCKS, Figure::PerSecond),
    ("Second day: lock cycles", "p99 ms", SECOND_DAY_LOCKS, Figure::P99Ms),
    ("2 ms apart: writes", "writes/s", "put, 64 clients, 2 ms apart", Figure::PerSecond),
    ("2 ms apart: lock cycles", "cycles/s", "lock and unlock, 64 clients, 2 ms apart", Figure::PerSecond),
    ("40 ms apart: a write on the leader", "p50 ms", "a put among 8 writers, leader only", Figure::MedianMs),
    ("40 ms apart: a write on a follower", "p50 ms", "a put among 8 writers, one follower", Figure::MedianMs),
    ("40 ms apart: a handoff on the leader", "p50 ms", "a handoff among 6, leader only", Figure::MedianMs),
    ("Writes of one client", "p50 ms", "put, 1 clients", Figure::MedianMs),
    ("Lock cycles of one client", "p50 ms", "lock and unlock, 1 clients", Figure::MedianMs),
    ("One lock, 16 clients", "handoffs/s", "one lock, 16 clients", Figure::PerSecond),
    ("1,000 watchers", "events/s", "1000 watchers, as fast as they follow", Figure::EventsPerSecond),
    ("10,000 sessions", "CPU of all nodes, % of a core", "10000 sessions", Figure::ServersCpuPercent),
    ("Leader killed", "median ms to the next write", "leader killed", Figure::MedianMs),
    ("Leader silent", "median ms to the next write", "leader silent", Figure::MedianMs),
    ("Idle", "CPU of the busiest node, % of a core", "idle", Figure::NodeCpuPercent),
    ("Idle", "memory of the largest node, MB", "idle", Figure::MemoryMb),
    ("etcd API: writes", "writes/s", "put, 64 clients", Figure::PerSecond),
    ("etcd API: linearizable reads", "reads/s", "get, 64 clients", Figure::PerSecond),
    ("etcd API: loading a million keys", "keys/s", MILLION, Figure::PerSecond),
    ("etcd API: a million keys", "memory of the largest node, MB", MILLION, Figure::MemoryMb),
    ("etcd API: a million keys", "seconds from a crash to the first read", MILLION, Figure::RestartSeconds),
    ("Enforced: writes", "writes/s", "put, 64 clients, enforced", Figure::PerSecond),
    ("Enforced: linearizable reads", "reads/s", "get, 64 clients, enforced", Figure::PerSecond),
    ("Enforced: lock cycles", "cycles/s", "lock and unlock, 64 clients, enforced", Figure::PerSecond),
];

/// Measures the rows, prints the table, and writes the files of `--summary`. Returns all measurements.
pub(super) async fn run(
    options: &BenchOptions,
    binaries: &Binaries,
    machine: &HostInfo,
) -> Result<Vec<Measurement>> {
    ensure!(binaries.etcd.is_some(), "--headline needs etcd");
    let with = |access: AccessControl, clients: &[usize]| BenchOptions {
        access: vec![access],
        clients: clients.to_vec(),
        contenders: vec![16],
        new_store: true,
        watchers: 1_000,
        sessions: 10_000,
        ..options.clone()
    };
    let open = with(AccessControl::Open, &[64]);
    let alone = with(AccessControl::Open, &[1]);
    // Two runs, so that each system is first once.
    let sustained =
        BenchOptions { seconds: options.sustained_seconds, repeats: options.repeats.min(2), ..open.clone() };
    let enforced = with(AccessControl::Enforced, &[64]);
    let network_delay = Duration::from_millis(ZONES_MS) / 2;
    let across_zones = BenchOptions {
        round_trip_ms: vec![ZONES_MS],
        shape: ClusterShape { network_delay, ..open.shape },
        ..open.clone()
    };
    // The delay decides these figures, so they hardly vary.
    let across_regions = BenchOptions { repeats: 1, ..open.clone() };
    let over_grpc =
        BenchOptions { systems: vec![SystemKind::HoldfastEtcd, SystemKind::Etcd], ..open.clone() };
    let both_apis = |options: &BenchOptions| {
        let mut options = options.clone();
        options.systems.push(SystemKind::HoldfastEtcd);
        options
    };
    let mut runs = Vec::new();
    let mut aged = AgedClusters::default();
    for (scenario, options) in [
        (Scenario::Put, &both_apis(&sustained)),
        (Scenario::Put, &alone),
        (Scenario::Get, &both_apis(&open)),
        (Scenario::LockCycle, &sustained),
        (Scenario::LockCycle, &alone),
        (Scenario::SecondDayPut, &sustained),
        (Scenario::SecondDayLocks, &sustained),
        (Scenario::Put, &across_zones),
        (Scenario::LockCycle, &across_zones),
        (Scenario::RoundTrips, &across_regions),
        (Scenario::Contended, &open),
        (Scenario::Watch, &open),
        (Scenario::Sessions, &open),
        (Scenario::Failover, &open),
        (Scenario::SilentLeader, &open),
        (Scenario::Idle, &open),
        (Scenario::Million, &over_grpc),
        (Scenario::Put, &enforced),
        (Scenario::Get, &enforced),
        (Scenario::LockCycle, &enforced),
    ] {
        runs.extend(schedule::measure(scenario, options, binaries, &mut aged).await?);
    }
    let selection = format!("--headline --sustained-seconds {}", options.sustained_seconds.as_secs_f64());
    let command = format!("{} --kills {}", options.arguments(&selection), options.kills);
    let command = format!("make bench BENCH=\"{command}\"");
    let summary = Summary { command, machine: machine.line(), rows: comparisons(&runs)? };
    report::output(&summary.markdown())?;
    if let Some(path) = &options.summary {
        summary.write(path)?;
        summary::render(path)?;
    }
    Ok(runs)
}

fn comparisons(runs: &[Measurement]) -> Result<Vec<Comparison>> {
    let mut rows = Vec::new();
    for (load, name, case, figure) in ROWS {
        let of = |system: SystemKind, figure: Figure| {
            median_of(runs.iter().filter(|run| run.case == case && run.system == system), figure)
                .map(|median| (median * 1e3).round() / 1e3)
                .with_context(|| format!("{} has no valid measurement of {case:?}", system.name()))
        };
        let holdfast =
            if load.starts_with("etcd API") { SystemKind::HoldfastEtcd } else { SystemKind::Holdfast };
        let cpu_us = |system| of(system, Figure::ServersCpuPerThousand).map(|ms| (ms * 1e3).round());
        rows.push(Comparison {
            cpu_us: if figure == Figure::PerSecond {
                Some([cpu_us(holdfast)?, cpu_us(SystemKind::Etcd)?])
            } else {
                None
            },
            load: load.to_owned(),
            figure: name.to_owned(),
            higher_is_better: matches!(figure, Figure::PerSecond | Figure::EventsPerSecond),
            holdfast: of(holdfast, figure)?,
            etcd: of(SystemKind::Etcd, figure)?,
        });
    }
    Ok(rows)
}
