//! Rollouts of config releases: which consumer gets which release, and when a step passes or a release is withdrawn.
//!
//! ```text
//!   consumer ── report ──▶ any node ── forwards it ──▶ leader: `registry`, in memory ──▶ `driver`, `decision`
//!       ▲                     │ waits for its `assignment`                                 │ advance, abort
//!       └───── release ───────┴──────────────────── replicated state ◀─────────────────────┘
//! ```
//!
//! The service layer authorizes and forwards the reports.

mod assignment;
mod consumer;
mod decision;
mod driver;
mod fleet;
mod places;
mod registry;

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_api::releases::ConsumerReport;
use holdfast_auth::audit::Audit;
use holdfast_core::{LeaderId, LogTime, NamespaceName, Revision};
use holdfast_raft::Handle;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::assignment::Assigned;
pub use self::consumer::{Consumer, UNREADABLE};
pub use self::decision::CONTINUE;
pub use self::driver::RolloutCounters;
pub use self::places::{Gate, Places, assigned};
use self::registry::Registry;

/// The prefix that releases and consumers belong to.
pub type PrefixId = (NamespaceName, String);

/// Returns the pause of a rollout that names none. Without steps, all consumers have the release at once, so it is short.
pub const fn default_pause_ms(has_steps: bool) -> u64 {
    if has_steps { 60_000 } else { 5_000 }
}

/// The rollouts and their consumers, as one node knows them.
pub struct Rollouts {
    raft: Handle,
    audit: Arc<Audit>,
    registry: Mutex<Registry>,
    /// Wakes the driver after a report that it must see.
    reported: Notify,
    /// For each prefix on which reports wait, the revision of the last change to its releases.
    waiters: Mutex<BTreeMap<PrefixId, watch::Sender<Revision>>>,
    counters: RolloutCounters,
}

/// What only the leader knows of a prefix.
pub struct Observed {
    /// The consumers that are present.
    pub consumers: Vec<Arc<Consumer>>,
    /// Whether all of them have had the time to report.
    pub is_complete: bool,
    /// The reason for the last withdrawal and the consumer that caused it, if that was an error.
    pub failure: Option<(String, Arc<Consumer>)>,
    /// What the step of its rollout waits for, and its deadline.
    pub step: Option<(Option<String>, LogTime)>,
}

impl Rollouts {
    pub fn new(raft: Handle, audit: Arc<Audit>) -> Self {
        Self {
            raft,
            audit,
            registry: Mutex::default(),
            reported: Notify::new(),
            waiters: Mutex::default(),
            counters: RolloutCounters::default(),
        }
    }

    /// Records that a leadership begins the store, so that no consumer can have reported to another.
    pub fn founded_by(&self, leadership: LeaderId) {
        *self.registry.lock() = Registry::of_leader(Some(leadership));
    }

    /// Records an authorized report. The caller must have confirmed that this node leads.
    pub fn record(&self, namespace: &NamespaceName, report: &ConsumerReport, has_vote: bool) {
        if self.registry().record(namespace, report, has_vote, Instant::now()) {
            self.reported.notify_one();
        }
    }

    /// Returns what this node has learned of a prefix as the leader.
    pub fn observed(&self, id: &PrefixId) -> Observed {
        let registry = self.registry();
        let now = Instant::now();
        let mut consumers = registry.of(id);
        consumers.retain(|it| it.is_present(registry.listens_since, now));
        Observed {
            consumers,
            is_complete: registry.is_complete(&id.0),
            failure: registry.failures.get(id).cloned(),
            step: registry.rollouts.get(id).map(|driven| (driven.waiting_for.clone(), driven.deadline)),
        }
    }

    pub const fn counters(&self) -> &RolloutCounters {
        &self.counters
    }

    /// Returns the consumers that have reported during this node's current leadership.
    fn registry(&self) -> MutexGuard<'_, Registry> {
        let mut registry = self.registry.lock();
        // The leadership is read under the lock, so a caller with an outdated one cannot reset a newer registry.
        let leadership = self.raft.status().leading;
        if registry.leadership != leadership {
            *registry = Registry::of_leader(leadership);
            registry.listen_anew();
        }
        registry
    }

    /// Returns the number of rollouts that this node drives.
    pub fn rollout_count(&self) -> usize {
        self.registry().rollouts.len()
    }

    /// Returns the number of consumers that report to this node.
    pub fn consumer_count(&self) -> usize {
        let registry = self.registry();
        let now = Instant::now();
        let all = registry.by_prefix.values().flat_map(BTreeMap::values);
        all.filter(|it| it.is_present(registry.listens_since, now)).count()
    }
}
