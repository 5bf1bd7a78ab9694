//! The command line of `holdfast-bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::holdfast::ClusterShape;
use crate::scenario::Scenario;

/// The options that `--headline` and `--scaling` set themselves or do not use.
const FIXED_OPTIONS: [&str; 15] = [
    "round_trip_ms",
    "loaders",
    "separate",
    "new_store",
    "clients",
    "contenders",
    "watchers",
    "sessions",
    "session_ttl",
    "keys",
    "target",
    "access",
    "systems",
    "json",
    "baseline",
];

/// Benchmarks Holdfast, and etcd if it is available: three processes on this host, with every write synced to
/// disk. Data goes to a new directory below `CARGO_TARGET_TMPDIR` or the system's temporary directory, which must
/// not be in memory, and is removed at the end.
#[derive(Clone, Debug, Parser)]
#[command(name = "holdfast-bench")]
pub(super) struct BenchOptions {
    /// Scenarios to run [default: all]
    #[arg(value_enum, group = "selection")]
    pub(super) scenarios: Vec<Scenario>,
    /// Measure the published comparison with etcd, and print it as a Markdown table
    #[arg(long, group = "selection", conflicts_with_all = FIXED_OPTIONS)]
    pub(super) headline: bool,
    /// Save the results of `--headline` in a JSON file, and render that file like `--render`
    #[arg(long, value_name = "PATH", requires = "headline", conflicts_with_all = ["scenarios", "scaling", "render"])]
    pub(super) summary: Option<PathBuf>,
    /// Measure nothing: from a file of `--summary`, write the SVG chart of the same name, and update the table in the
    /// Markdown page of the same name if there is one
    #[arg(long, value_name = "PATH", group = "selection")]
    pub(super) render: Option<PathBuf>,
    /// Measure Holdfast at ten times the size, with five voters and with added delays, and print Markdown tables
    #[arg(long, group = "selection", conflicts_with_all = FIXED_OPTIONS)]
    pub(super) scaling: bool,
    /// Measure the ZooKeeper API beside ZooKeeper, and print a Markdown table. Java needs a warm-up of 15 s
    #[arg(long, group = "selection", conflicts_with_all = FIXED_OPTIONS)]
    pub(super) zookeeper: bool,
    /// The handoffs after which `--zookeeper` measures a lock again
    #[arg(long, default_value_t = 100_000, requires = "zookeeper")]
    pub(super) handoffs: usize,
    /// Numbers of clients, for the scenarios that take several
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    pub(super) clients: Vec<usize>,
    /// Numbers of clients that want the lock of `contended`
    #[arg(long, value_delimiter = ',', default_values_t = [2, 16, 100])]
    pub(super) contenders: Vec<usize>,
    /// Watchers of `watch` and `watch-lag`
    #[arg(long, default_value_t = 1_000)]
    pub(super) watchers: usize,
    /// Sessions of `sessions`
    #[arg(long, default_value_t = 10_000)]
    pub(super) sessions: usize,
    /// Their TTL; each is renewed after 30 % of it
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) session_ttl: u32,
    /// Duration of each measurement; `sessions` and `idle` take at least 20 s
    #[arg(long, default_value = "10", value_parser = parse_seconds)]
    pub(super) seconds: Duration,
    /// Duration of the writes and lock cycles of 64 clients in `--headline`
    #[arg(long, default_value = "20", value_parser = parse_seconds, requires = "headline")]
    pub(super) sustained_seconds: Duration,
    /// Duration of the load before each measurement
    #[arg(long, default_value = "2", value_parser = parse_seconds)]
    pub(super) warmup_seconds: Duration,
    /// Repetitions of each scenario; the systems alternate in order
    #[arg(long, default_value_t = 3)]
    pub(super) repeats: usize,
    /// Give every measurement a new cluster. By default, put, get, mixed, lock-cycle, contended and sessions share aged ones
    #[arg(long)]
    pub(super) new_store: bool,
    /// Send each keepalive of `sessions` and each release of `contended` by itself, as a client without batches does
    #[arg(long)]
    pub(super) separate: bool,
    /// Leaders killed by `failover`, and stopped by `silent-leader`
    #[arg(long, default_value_t = 30)]
    pub(super) kills: usize,
    /// Keys written by `million` and `large`
    #[arg(long, default_value_t = 1_000_000)]
    pub(super) keys: usize,
    /// The clients that write them, each in ascending order
    #[arg(long, default_value = "8")]
    pub(super) loaders: std::num::NonZeroUsize,
    /// The nodes that the clients connect to; several are measured in turn on the same cluster. `hostile`,
    /// `overload` and `join` always use the leader
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [TargetNodes::All])]
    pub(super) target: Vec<TargetNodes>,
    /// Round trips that are added between the nodes of both systems; several are measured in turn
    #[arg(long, value_name = "MS", value_delimiter = ',', default_values_t = [0])]
    pub(super) round_trip_ms: Vec<u64>,
    /// The clusters to measure; `enforced` applies to put, get, mixed, lock-cycle, flood, ordinary and distant
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [AccessControl::Open, AccessControl::Enforced])]
    pub(super) access: Vec<AccessControl>,
    /// The systems to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [SystemKind::Holdfast, SystemKind::Etcd])]
    pub(super) systems: Vec<SystemKind>,
    /// The `holdfast` binary [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    pub(super) holdfast: Option<PathBuf>,
    /// Another `holdfast` binary, such as an earlier release, to measure in place of etcd
    #[arg(long, value_name = "PATH", conflicts_with = "systems")]
    pub(super) baseline: Option<PathBuf>,
    /// The `etcd` binary; without one, only Holdfast is measured [default: the one on the PATH]
    #[arg(long, value_name = "PATH")]
    pub(super) etcd: Option<PathBuf>,
    /// Print every run and the medians as JSON
    #[arg(long)]
    pub(super) json: bool,
    /// Append each measurement to this file as soon as it ends, as a line of JSON
    #[arg(long, value_name = "PATH", env = "HOLDFAST_BENCH_SAVE")]
    pub(super) save: Option<PathBuf>,
    /// The size and the delays of the cluster.
    #[arg(skip)]
    pub(super) shape: ClusterShape,
}

fn parse_seconds(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// The nodes that the clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TargetNodes {
    /// The leader only, like a client library that tracks the leader.
    Leader,
    /// One follower.
    Follower,
    /// All nodes in turn, as behind a load balancer. The leader comes last, so a single client is on a follower.
    All,
}

impl TargetNodes {
    /// Returns the name of a case whose clients connect to these nodes.
    pub(super) fn name_case(self, case: &str) -> String {
        match self {
            Self::Leader => format!("{case}, leader only"),
            Self::Follower => format!("{case}, one follower"),
            Self::All => case.to_owned(),
        }
    }
}

/// The security of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum AccessControl {
    /// No TLS and no authentication.
    Open,
    /// TLS for clients, mutual TLS between nodes, and a token and a role for each request.
    Enforced,
}

/// A system to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub(super) enum SystemKind {
    /// Holdfast.
    Holdfast,
    /// Holdfast through its etcd API, with the client of etcd. It takes the column of Holdfast.
    HoldfastEtcd,
    /// etcd, version 3.
    Etcd,
    /// The binary of `--baseline`. It takes the column of etcd.
    #[value(skip)]
    Baseline,
}

impl SystemKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Holdfast => "holdfast",
            Self::HoldfastEtcd => "holdfast-etcd",
            Self::Etcd => "etcd",
            Self::Baseline => "baseline",
        }
    }
}

impl BenchOptions {
    /// Returns whether a scenario runs on an aged store.
    pub(super) fn ages(&self, scenario: Scenario) -> bool {
        scenario.is_aged() && !self.new_store
    }

    /// Returns each number of clients with each target.
    pub(super) fn loads(&self, clients: &[usize]) -> Vec<(usize, TargetNodes)> {
        clients.iter().flat_map(|number| self.target.iter().map(|target| (*number, *target))).collect()
    }

    /// Returns the arguments that repeat a selection with the same durations.
    pub(super) fn arguments(&self, selection: &str) -> String {
        let seconds = self.seconds.as_secs_f64();
        let warmup = self.warmup_seconds.as_secs_f64();
        format!("{selection} --seconds {seconds} --warmup-seconds {warmup} --repeats {}", self.repeats)
    }

    pub(super) const fn measured(&self) -> Duration {
        self.seconds
    }

    pub(super) const fn warmup(&self) -> Duration {
        self.warmup_seconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_selection_rejects_options_that_it_would_ignore() {
        let parses = |line: &str| BenchOptions::try_parse_from(format!("bench {line}").split(' ')).is_ok();
        for line in ["put get --clients 4", "--headline --summary a.json --kills 9", "--scaling --seconds 1"]
        {
            assert!(parses(line), "{line}");
        }
        for line in
            ["--headline put", "--headline --scaling", "--scaling --target leader", "put --summary a.json"]
        {
            assert!(!parses(line), "{line}");
        }
    }
}
