//! The scenarios. Each one runs on a cluster and returns its measurements.

mod consumers;
mod contended;
mod failover;
mod flood;
mod hostile;
mod idle;
mod join;
mod large;
mod lock_cycle;
mod million;
mod ordinary;
mod overload;
mod ranges;
mod requests;
mod round_trips;
mod second_day;
mod sessions;
mod watchers;

use std::sync::LazyLock;

use anyhow::Result;
use clap::ValueEnum;
use rand::RngExt as _;

pub(super) use self::lock_cycle::age_locks;
use crate::aged::AgedCluster;
use crate::figures::Measurement;
use crate::holdfast::ClusterShape;
use crate::options::{AccessControl, BenchOptions, SystemKind};
use crate::scenario::failover::LeaderFault;
use crate::scenario::lock_cycle::LockCycle;
use crate::scenario::requests::{RequestMix, Requests};
use crate::scenario::watchers::WriteRate;
use crate::system::System;

/// The length of every value.
pub(super) const VALUE_BYTES: usize = 256;
/// The keys that reads and writes choose from.
const KEYS: usize = 10_000;
/// The versions of each key in an aged store: more than Holdfast retains by count.
const AGED_VERSIONS: usize = 101;
/// Holdfast's limit on their size. They just exceed it, so that every further write also deletes a version.
const AGED_HISTORY_BYTES: u64 = 256 << 20;
/// Keys per transaction when keys are preloaded.
const TXN_KEYS: usize = 100;

/// A scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Scenario {
    /// Writes of 256 bytes
    Put,
    /// Linearizable reads
    Get,
    /// As many reads as writes
    Mixed,
    /// Each client acquires and releases its own lock
    LockCycle,
    /// All clients contend for one lock
    Contended,
    /// Writes as the client libraries send them, on a cluster with all defaults on which the ids of the day before expire
    SecondDayPut,
    /// The same for lock cycles
    SecondDayLocks,
    /// The round trips between the nodes that a write, a lock and a handoff take; they last 40 ms unless another time is given
    RoundTrips,
    /// A thousand watchers, and one writer that is as fast as they can follow
    Watch,
    /// A thousand watchers, and 50 writes per second
    WatchLag,
    /// Ten thousand sessions that only send keepalives
    Sessions,
    /// Time from killing the leader to the first write
    Failover,
    /// Time from stopping the leader with SIGSTOP to the first write
    SilentLeader,
    /// A million keys: memory, disk, restart, reads and writes
    Million,
    /// An idle cluster
    Idle,
    /// Writes beside idle, slow and malformed connections
    Hostile,
    /// One tenant's requests while another floods an enforced cluster
    Flood,
    /// Lists, a rollout and an export of one tenant, beside another that reads a key now and then
    Ordinary,
    /// Transactions and large sessions of one tenant, with round trips of 40 ms between the nodes
    Distant,
    /// Ten times the clients that saturate the cluster, for a minute
    Overload,
    /// A fourth node joins a cluster with half a million keys while clients write
    Join,
    /// Like million, followed by a backup and by a node that joins
    Large,
    /// CPU for pages, old revisions, and puts beside unrelated watchers, through the etcd API
    Ranges,
    /// A release for 5,000 consumers, and their status
    Consumers,
}

impl Scenario {
    /// Returns whether the scenario ignores `--repeats`, because it repeats itself or takes too long.
    pub(super) fn is_measured_once(self) -> bool {
        match self {
            Self::Sessions
            | Self::Failover
            | Self::SilentLeader
            | Self::Million
            | Self::Idle
            | Self::Consumers
            | Self::Overload
            | Self::Join
            | Self::Large => true,
            Self::Put
            | Self::Get
            | Self::Mixed
            | Self::LockCycle
            | Self::Contended
            | Self::SecondDayPut
            | Self::SecondDayLocks
            | Self::RoundTrips
            | Self::Watch
            | Self::WatchLag
            | Self::Hostile
            | Self::Flood
            | Self::Ordinary
            | Self::Ranges
            | Self::Distant => false,
        }
    }

    /// Returns whether the scenario runs on an aged store by default.
    pub(super) fn is_aged(self) -> bool {
        matches!(
            self,
            Self::Put | Self::Get | Self::Mixed | Self::LockCycle | Self::Contended | Self::Sessions
        )
    }

    /// Returns whether the scenario ignores `--target`, because it tests what the leader withstands.
    pub(super) fn uses_only_the_leader(self) -> bool {
        matches!(self, Self::Hostile | Self::Overload | Self::Join | Self::Large)
    }

    /// Returns whether the scenario applies to a system. The malformed requests and overload errors are specific to the REST
    /// API, etcd has no quotas per tenant, and the benchmark cannot add members to it.
    pub(super) fn is_for(self, system: SystemKind, control: AccessControl) -> bool {
        let has_tenants = matches!(self, Self::Flood | Self::Ordinary | Self::Distant);
        let has_control = match control {
            AccessControl::Open => !has_tenants,
            AccessControl::Enforced if system == SystemKind::HoldfastEtcd => false,
            AccessControl::Enforced => {
                matches!(self, Self::Put | Self::Get | Self::Mixed | Self::LockCycle) || has_tenants
            }
        };
        let is_general = !has_tenants
            && !matches!(self, Self::Consumers | Self::Hostile | Self::Overload | Self::Join | Self::Large);
        has_control && (is_general || matches!(system, SystemKind::Holdfast | SystemKind::Baseline))
    }

    /// Returns the cluster that the scenario runs on.
    pub(super) fn shape(self, usual: ClusterShape) -> ClusterShape {
        let needs_delay = matches!(self, Self::Distant | Self::RoundTrips) && usual.network_delay.is_zero();
        ClusterShape {
            network_delay: if needs_delay { ordinary::NETWORK_DELAY } else { usual.network_delay },
            has_movable_clock: matches!(self, Self::SecondDayPut | Self::SecondDayLocks),
            ..usual
        }
    }

    /// Measures a cluster.
    pub(super) async fn measure(
        self,
        AgedCluster { system, has_keys, sessions }: &mut AgedCluster,
        options: &BenchOptions,
    ) -> Result<Vec<Measurement>> {
        if matches!(self, Self::Put | Self::Get | Self::Mixed) && !*has_keys {
            load(system, KEYS, 4).await?;
        }
        match self {
            Self::Put => requests::measure(system, options, RequestMix::Put).await,
            Self::Get => requests::measure(system, options, RequestMix::Get).await,
            Self::Mixed => requests::measure(system, options, RequestMix::Both).await,
            Self::LockCycle => lock_cycle::measure(system, options, sessions).await,
            Self::Contended => contended::measure(system, options).await,
            Self::SecondDayPut => {
                let puts = Requests::new(RequestMix::Put, KEYS);
                Box::pin(second_day::measure(system, options, "put", puts)).await
            }
            Self::SecondDayLocks => {
                Box::pin(second_day::measure(system, options, "lock and unlock", LockCycle)).await
            }
            Self::RoundTrips => {
                let round_trip = 2 * self.shape(options.shape).network_delay;
                Box::pin(round_trips::measure(system, options, round_trip)).await
            }
            Self::Watch => watchers::measure(system, options, WriteRate::Adaptive).await,
            Self::WatchLag => watchers::measure(system, options, WriteRate::Fixed).await,
            Self::Sessions => sessions::measure(system, options).await,
            Self::Failover => failover::measure(system, options, LeaderFault::Killed).await,
            Self::SilentLeader => failover::measure(system, options, LeaderFault::Silent).await,
            Self::Large => large::measure(system, options).await,
            Self::Million => million::measure(system, options).await,
            Self::Idle => idle::measure(system, options).await,
            Self::Hostile => hostile::measure(system, options).await,
            Self::Flood => flood::measure(system, options).await,
            Self::Ordinary => ordinary::reads(system).await,
            Self::Distant => ordinary::distant(system).await,
            Self::Overload => overload::measure(system, options).await,
            Self::Ranges => Box::pin(ranges::measure(system)).await,
            Self::Consumers => Box::pin(consumers::measure(system)).await,
            Self::Join => join::measure(system, options).await,
        }
    }
}

/// The name of a key.
fn key(number: usize) -> String {
    format!("bench/{number:08}")
}

/// Returns a random value, so that no system can compress it together with its neighbors. It is text, so that none has to encode it.
pub(super) fn value() -> &'static str {
    static LETTERS: LazyLock<String> = LazyLock::new(|| {
        let mut random = rand::rng();
        (0..1 << 20).map(|_| char::from(random.random_range(b'a'..=b'z'))).collect()
    });
    let start = rand::rng().random_range(0..LETTERS.len() - VALUE_BYTES);
    &LETTERS[start..start + VALUE_BYTES]
}

/// Writes all versions of the keys of an aged store.
pub(super) async fn age_keys(system: &System) -> Result<()> {
    if let System::Holdfast(holdfast) = system {
        holdfast.limit_history(AGED_HISTORY_BYTES).await?;
    }
    for _ in 0..AGED_VERSIONS {
        load(system, KEYS, 10).await?;
    }
    Ok(())
}

/// Preloads keys, in transactions.
async fn load(system: &System, keys: usize, writers: usize) -> Result<()> {
    let leader = system.leader().await?;
    let mut running = tokio::task::JoinSet::new();
    for writer in 0..writers {
        let mut client = system.client(leader)?;
        running.spawn(async move {
            let mut first = writer * TXN_KEYS;
            while first < keys {
                let names: Vec<String> = (first..keys.min(first + TXN_KEYS)).map(key).collect();
                client.put_all(&names).await?;
                first += writers * TXN_KEYS;
            }
            anyhow::Ok(())
        });
    }
    while let Some(written) = running.join_next().await {
        written??;
    }
    Ok(())
}
