//! The clusters that may serve beside this one: those that it has replaced, their other successors, and its own successor.
//!
//! | Module | Purpose |
//! |---|---|
//! | `notices` | Retires the old clusters and lesser rivals, whenever they return. |
//! | `ranking` | Decides between two successors. |
//! | `wait` | Grants no lock until the old leases have run out. |

mod notices;
mod ranking;
mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_config::NodeConfig;
use holdfast_core::domain::{Command, LockCommand, Rejection};
use holdfast_error::Result;
use holdfast_raft::Handle;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::Standby;

/// What this process has found out about those clusters.
pub struct Rivals {
    config: Arc<NodeConfig>,
    raft: Handle,
    /// It has the token that an administrator has given for the old primary.
    standby: Arc<Standby>,
    started: Instant,
    /// Whether this is the first start of a restored node that must not run beside another successor.
    heeds_successors: bool,
    /// The clusters that have confirmed their retirement.
    retired: Mutex<BTreeSet<String>>,
    /// The reasons why some may still serve, by their id and endpoint.
    serving: Mutex<BTreeMap<(String, String), String>>,
    /// The warning of one that has served after the quiet period.
    overlap: Mutex<Option<String>>,
    /// Once this cluster has ended for good: its longest lease in milliseconds, and the time of the first notice since.
    last_lease: OnceCell<(u64, Instant)>,
}

impl Rivals {
    pub fn new(config: Arc<NodeConfig>, raft: Handle, standby: Arc<Standby>, heeds_successors: bool) -> Self {
        Self {
            config,
            raft,
            standby,
            started: Instant::now(),
            heeds_successors,
            retired: Mutex::default(),
            serving: Mutex::default(),
            overlap: Mutex::default(),
            last_lease: OnceCell::new(),
        }
    }

    /// Returns whether a cluster has confirmed its retirement.
    pub fn has_retired(&self, cluster_id: &str) -> bool {
        self.retired.lock().contains(cluster_id)
    }

    /// Returns the warning that a rival has served after the quiet period.
    pub fn overlap(&self) -> Option<String> {
        self.overlap.lock().clone()
    }

    /// Returns the reason why another cluster may serve beside this one, if one was met and not retired.
    pub fn still_serving(&self) -> Option<String> {
        let reached = self.serving.lock().values().next().cloned();
        reached.or_else(|| {
            Some(format!(
                "grants no lock: member {} of the cluster that it has replaced calls, so that may still serve; stop all members \
                 of that cluster, or stop this one",
                self.raft.calling_old_member()?
            ))
        })
    }

    /// Refuses a claim while a rival serves. The quiet period stops only new sessions.
    pub fn check_command(&self, command: &Command) -> Result<()> {
        let is_claim = matches!(
            command.inner(),
            Command::Acquire(_)
                | Command::AcquireSet(_)
                | Command::Lock(LockCommand::Acquire { .. } | LockCommand::AcquireProvisionally { .. })
        );
        if is_claim && self.still_serving().is_some() {
            return Err(Rejection::Quiet { remaining_ms: self.raft.quiet_remaining_ms().max(1) }.into());
        }
        Ok(())
    }
}
