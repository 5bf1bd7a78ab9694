//! The cluster, the hardware and the load that a seed chooses.

use std::ops::Range;
use std::time::Duration;

use rand::{random_bool, random_range};
use strum::VariantArray;

use crate::os::{micros, ms};

pub fn pick<T: Clone>(choices: &[T]) -> T {
    choices[random_range(0..choices.len())].clone()
}

pub fn random_ms(range: Range<u64>) -> Duration {
    ms(random_range(range))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum Feature {
    Keys,
    Prefixes,
    Schemas,
    Locks,
    Holds,
    LockSets,
    /// Requests without the client library, and so without its retries.
    SingleAttempts,
    /// Sessions whose keepalives come irregularly, and often too late.
    LateKeepalives,
    Watches,
    Releases,
    Etcd,
    Zookeeper,
    /// TLS, roles and quotas.
    Tenants,
    Administration,
    /// Encryption at rest, which is turned on and rotated during storms.
    Encryption,
    /// A standby in another region, which most of these seeds promote in the end, or switch to.
    Standby,
    /// A history for the linearizability checker.
    History,
}

/// A rare incident that makes up every round of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum Focus {
    /// The leader dies while all disks are very slow.
    SlowElection,
    /// All disks hang.
    HungDisks,
    /// Schema validation is slow.
    SlowValidation,
    /// All disks are full.
    FullDisks,
    /// The successor dies during a leadership transfer.
    FailedTransfer,
    /// Members join by snapshots that take long to send.
    SlowJoin,
    /// A follower can call the others, but cannot be called.
    UnreachableFollower,
    /// The membership changes while a follower's disk hangs.
    HungFollower,
    /// The leader's disk hangs.
    HungLeader,
    /// The leader's heartbeats arrive, but its entries do not.
    StarvedLeader,
    /// No node reaches the leader, but it still reaches one follower.
    DeafLeader,
    /// A follower restarts, and applies what it has missed in large batches.
    RestartedFollower,
    /// Messages reach a leader in a later term.
    LateMessages,
    /// A follower shuts down while the responses to its forwarded requests are missing.
    StoppedForwarder,
    /// A standby follows for a short while, and is promoted.
    Promotion,
    /// An administrator switches between two regions, by plan and by force.
    Regions,
    /// An administrator restores and recovers, also by mistake, while the old cluster is down or cut off.
    Restores,
}

impl Focus {
    const fn features(self) -> &'static [Feature] {
        match self {
            Self::SlowElection
            | Self::FailedTransfer
            | Self::UnreachableFollower
            | Self::HungFollower
            | Self::HungLeader
            | Self::StarvedLeader
            | Self::DeafLeader => &[Feature::Keys],
            Self::FullDisks | Self::SlowJoin => &[Feature::Keys, Feature::Locks],
            Self::RestartedFollower => {
                &[Feature::Keys, Feature::Prefixes, Feature::Schemas, Feature::Watches]
            }
            Self::LateMessages | Self::StoppedForwarder => &[Feature::SingleAttempts],
            Self::Promotion | Self::Regions | Self::Restores => &[Feature::Keys, Feature::Standby],
            Self::HungDisks => &[Feature::Locks, Feature::LateKeepalives],
            Self::SlowValidation => &[Feature::Locks, Feature::Schemas],
        }
    }
}

#[derive(Debug)]
pub struct Settings {
    pub focus: Option<Focus>,
    /// Every eighth seed has all features and the scripted faults, so that even a short sweep covers them.
    pub is_complete: bool,
    pub voters: usize,
    /// The voters, and a host for observers and new members.
    pub hosts: usize,
    pub features: Vec<Feature>,
    /// The longest pause of a client between two operations, while the cluster is not quiet.
    pub pause_ms: u64,
    pub workers: usize,
    pub preemption: f64,
    pub heartbeat_ms: u64,
    pub snapshot_bytes: u64,
    pub transfer_bytes_per_second: u64,
    pub retention_ms: u64,
    pub latency: Range<Duration>,
    pub sync_time: Range<Duration>,
    /// The largest drift of a node's clock. Leases allow for 1 %.
    pub drift: f64,
}

impl Settings {
    pub fn random(seed: u64) -> Self {
        let voters = pick(&[1, 3, 3, 3, 3, 3, 3, 5]);
        let drift = pick(&[0.0, 0.0, 0.009, 0.009, 0.009, 0.1]);
        let is_complete = seed.is_multiple_of(8);
        let is_chosen = |feature: &Feature| match feature {
            // Its checkers compare TTLs with the clients' clock.
            Feature::History => drift == 0.0 && random_bool(0.3),
            _ if is_complete => true,
            Feature::Holds | Feature::Releases | Feature::Zookeeper => random_bool(0.25),
            // With the complete seeds, a third of all.
            Feature::Encryption => random_bool(0.24),
            // With the complete seeds, a quarter of all.
            Feature::Standby => random_bool(0.143),
            Feature::Tenants => random_bool(0.08),
            _ => random_bool(0.55),
        };
        Self {
            focus: None,
            is_complete,
            voters,
            hosts: voters + 1,
            features: Feature::VARIANTS.iter().copied().filter(is_chosen).collect(),
            pause_ms: pick(&[1_000, 2_000, 2_000, 5_000]),
            workers: pick(&[1, 1, 1, 2]),
            preemption: pick(&[0.0, 0.01, 0.05]),
            heartbeat_ms: pick(&[100, 100, 100, 75]),
            // Far below what the flags allow, so that a short run purges its log and sends snapshots.
            snapshot_bytes: pick(&[16 << 10, 16 << 10, 64 << 10, 1 << 20]),
            // A minority and a new member share this rate. Each needs more than the rate at which the log grows.
            transfer_bytes_per_second: pick(&[20_000 * (voters as u64 / 2 + 1), 100_000_000]),
            retention_ms: pick(&[5_000, 30_000, 3_600_000]),
            latency: micros(50)..micros(pick(&[200, 1_000, 5_000])),
            sync_time: micros(100)..micros(pick(&[500, 3_000, 10_000])),
            drift,
        }
    }

    pub fn focused(seed: u64, focus: Focus) -> Self {
        let voters = pick(&[3, 5]);
        let mut all = std::iter::repeat_with(|| Self::random(seed));
        let joins_slowly = |settings: &Self| {
            settings.snapshot_bytes <= 16 << 10 && settings.transfer_bytes_per_second < 1 << 20
        };
        let fits = |settings: &Self| {
            settings.voters == voters && (focus != Focus::SlowJoin || joins_slowly(settings))
        };
        let settings = all.find(fits).expect("the sequence has no end");
        let features = focus.features().to_vec();
        Self { focus: Some(focus), is_complete: false, features, ..settings }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn has_accurate_clocks(&self) -> bool {
        self.drift < 0.01
    }

    /// The time in which a healthy cluster responds. Work takes no simulated time, so any longer request has waited for nothing.
    pub fn prompt_time(&self) -> Duration {
        ms(100) + 30 * self.latency.end + 10 * self.sync_time.end
    }
}
