//! The command line of `holdfast-bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::scenario::Scenario;

/// Benchmarks Holdfast, and etcd if it is available: three processes on this host, with every write synced to
/// disk. Data goes to a new directory below `CARGO_TARGET_TMPDIR` or the system's temporary directory, which must
/// not be in memory, and is removed at the end.
#[derive(Clone, Debug, Parser)]
#[command(name = "holdfast-bench")]
pub(super) struct BenchOptions {
    /// Scenarios to run [default: all]
    #[arg(value_enum)]
    pub(super) scenarios: Vec<Scenario>,
    /// Numbers of clients, for the scenarios that take several
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    pub(super) clients: Vec<usize>,
    /// Duration of each measurement
    #[arg(long, default_value = "10", value_parser = parse_seconds)]
    seconds: Duration,
    /// Duration of the load before each measurement
    #[arg(long, default_value = "2", value_parser = parse_seconds)]
    warmup_seconds: Duration,
    /// Repetitions of each scenario; the systems alternate in order
    #[arg(long, default_value_t = 3)]
    pub(super) repeats: usize,
    /// Leaders killed by `failover`
    #[arg(long, default_value_t = 30)]
    pub(super) kills: usize,
    /// Keys written by `million`
    #[arg(long, default_value_t = 1_000_000)]
    pub(super) keys: usize,
    /// The nodes that the clients connect to; several are measured in turn on the same cluster
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [TargetNodes::Leader])]
    pub(super) target: Vec<TargetNodes>,
    /// The clusters to measure; `enforced` applies to put, get, mixed, lock-cycle and flood
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [AccessControl::Open, AccessControl::Enforced])]
    pub(super) access: Vec<AccessControl>,
    /// The systems to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [SystemKind::Holdfast, SystemKind::Etcd])]
    pub(super) systems: Vec<SystemKind>,
    /// The `holdfast` binary [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    pub(super) holdfast: Option<PathBuf>,
    /// The `etcd` binary; without one, only Holdfast is measured [default: the one on the PATH]
    #[arg(long, value_name = "PATH")]
    pub(super) etcd: Option<PathBuf>,
    /// Print every run and the medians as JSON
    #[arg(long)]
    pub(super) json: bool,
}

fn parse_seconds(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// The nodes that the clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TargetNodes {
    /// The leader only, like a client library that tracks the leader.
    Leader,
    /// All nodes in turn, as behind a load balancer.
    All,
}

impl TargetNodes {
    /// Returns the name of a case whose clients connect to these nodes.
    pub(super) fn name_case(self, case: &str) -> String {
        match self {
            Self::Leader => case.to_owned(),
            Self::All => format!("{case}, all nodes"),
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
    /// etcd, version 3.
    Etcd,
}

impl SystemKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Holdfast => "holdfast",
            Self::Etcd => "etcd",
        }
    }
}

impl BenchOptions {
    /// Returns each number of clients with each target.
    pub(super) fn loads(&self, clients: &[usize]) -> Vec<(usize, TargetNodes)> {
        clients.iter().flat_map(|number| self.target.iter().map(|target| (*number, *target))).collect()
    }

    pub(super) const fn measured(&self) -> Duration {
        self.seconds
    }

    pub(super) const fn warmup(&self) -> Duration {
        self.warmup_seconds
    }
}
