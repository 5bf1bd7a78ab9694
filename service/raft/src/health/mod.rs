//! Whether this node, its leader and the other members are alive and make progress.
//!
//! ```text
//!   status, messages, log ──┐                          ┌─▶ `Liveness`: readiness, routing, quiet, the election timer
//!   polls of the members ───┼─▶ `driver` ─▶ `monitor` ─┤
//!   the awake clock ────────┘                          └─▶ actions: ping, probe, campaign
//! ```
//!
//! The monitor is pure, and `timeouts` has its thresholds. `quorum`, `progress` and `verdict` are its parts.

mod bad_disk;
mod clock;
pub(crate) mod consistency;
mod driver;
pub(crate) mod fast_failover;
pub(crate) mod hash_tracker;
pub(crate) mod integrity_scan;
mod leader_contact;
pub(crate) mod leader_regression;
pub(crate) mod log_regression;
mod members;
mod monitor;
#[cfg(test)]
mod monitor_test;
mod progress;
mod quorum;
mod seeded;
mod timeouts;
mod verdict;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_runtime::awake::AwakeClock;
use holdfast_runtime::serving::Serving;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::leader_contact::LeaderContact;
pub(crate) use self::members::KIND_HEALTH;
use self::members::{MemberReports, ProcessClock, condition};
pub(crate) use self::monitor::Liveness;
use self::progress::transfer_time;
use self::timeouts::Timeouts;
use self::verdict::{Condition, FAST_SYNC_MAX, Impairment};
use crate::{Handle, RaftConfig};

/// The size of a jumbo frame.
const PACKET_BYTES_MAX: usize = 9_000;

/// A fault of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthProblem {
    /// The member.
    pub node: NodeId,
    /// One word: `disk`, `apply`, `commit`, `replication`, `certificate` or `clock`.
    pub cause: String,
    /// A description that follows the member's name.
    pub detail: String,
}

/// The observations that other tasks leave for the monitor, and its findings.
#[derive(Debug)]
pub(super) struct Health {
    /// Until when a large request of this node may hold up its calls to the leader.
    uploading_until: Mutex<Option<Instant>>,
    /// The responses to large forwarded requests. A poll can wait behind many of those.
    forward_responses: AtomicU64,
    /// The highest commit index that a leader has sent.
    leader_commit: AtomicU64,
    leader_contact: LeaderContact,
    /// Asks for a tick ahead of its time.
    changed: Notify,
    /// Only the driver sends.
    liveness: watch::Sender<Liveness>,
    timeouts: Timeouts,
    awake_clock: Arc<AwakeClock>,
    members: Mutex<MemberReports>,
    clock: ProcessClock,
}

impl Health {
    pub(crate) fn new(config: &RaftConfig, liveness: watch::Sender<Liveness>) -> Self {
        let timeouts = Timeouts::new(config);
        Self {
            uploading_until: Mutex::default(),
            forward_responses: AtomicU64::new(0),
            leader_commit: AtomicU64::new(0),
            leader_contact: LeaderContact::new(timeouts.fast_failover),
            changed: Notify::new(),
            liveness,
            timeouts,
            awake_clock: Arc::new(AwakeClock::new(Instant::now())),
            members: Mutex::default(),
            clock: ProcessClock::default(),
        }
    }

    /// Records the commit index in a leader's message.
    pub(crate) fn record_leader_commit(&self, index: u64) {
        self.leader_commit.fetch_max(index, Ordering::Relaxed);
    }

    pub(super) fn leader_commit(&self) -> u64 {
        self.leader_commit.load(Ordering::Relaxed)
    }

    /// Returns the other members that report a stall of their own, or a full disk.
    pub(super) fn impaired_members(&self) -> BTreeSet<NodeId> {
        let mut members = self.members.lock().conditions();
        members
            .retain(|_, member| matches!(member.impairment, Some(Impairment::Stalled)) || !member.has_space);
        members.into_keys().collect()
    }
}

impl Handle {
    /// Returns the findings of the monitor. Drop the result at once.
    pub(crate) fn liveness(&self) -> watch::Ref<'_, Liveness> {
        self.inner.health.liveness.borrow()
    }

    /// Returns the clock that knows the pauses of this process.
    pub fn awake_clock(&self) -> Arc<AwakeClock> {
        Arc::clone(&self.inner.health.awake_clock)
    }

    /// Returns the silence after which the contact with a leader, a quorum or a member counts as lost.
    pub fn contact_timeout(&self) -> Duration {
        self.inner.health.timeouts.contact
    }

    /// Whether this node leads and no quorum has acknowledged it for longer than an election takes.
    pub fn has_lost_quorum(&self) -> bool {
        self.liveness().has_lost_quorum
    }

    /// Whether this node knows that it was removed from its cluster. It then serves no clients and never campaigns, but the
    /// process keeps running so that it can report the removal.
    pub fn is_removed(&self) -> bool {
        self.liveness().serving == Serving::Removed
    }

    /// Returns the stall that keeps this node from applying the log, if other members would serve its clients better.
    pub fn stall(&self) -> Option<HealthProblem> {
        self.liveness().stall.clone()
    }

    /// Waits until this node has a [stall](Handle::stall).
    pub async fn stalled(&self) {
        // The channel cannot close, because this handle has its sender.
        drop(self.inner.health.liveness.subscribe().wait_for(|found| found.stall.is_some()).await);
    }

    /// Whether this node's leader is unreachable, and has not been replaced in time.
    pub fn lacks_fit_leader(&self) -> bool {
        self.liveness().lacks_fit_leader
    }

    /// Returns the problems of this node, and those that it knows of the other members.
    pub fn problems(&self) -> Vec<HealthProblem> {
        let health = &self.inner.health;
        let own = self.liveness().reported_stall.clone();
        own.into_iter().chain(health.members.lock().problems()).collect()
    }

    /// Returns whether a member reports a stall, or has stopped following for lack of space.
    pub fn is_member_stalled(&self, node: NodeId) -> bool {
        let health = &self.inner.health;
        if node == self.status().node {
            return self.liveness().reported_stall.is_some();
        }
        let has_stall = health.members.lock().get(node).is_some_and(|member| member.stall.is_some());
        has_stall || self.is_stuck_for_space(node)
    }

    /// Returns how far the median of the voters' wall clocks is ahead of this node's, in milliseconds. Small offsets count as
    /// zero.
    pub fn median_clock_offset_ms(&self) -> i64 {
        self.inner.health.members.lock().median_clock_offset_ms(&self.status())
    }

    /// Whether a quorum of the voters has reported its wall clocks, and all agree with this node's.
    pub fn clocks_agree(&self) -> bool {
        let status = self.status();
        let offsets = self.inner.health.members.lock().clock_offsets_ms(&status);
        status.membership.voters().len() < 2 * offsets.len() && offsets.iter().all(|offset| *offset == 0)
    }

    /// Describes the slowest disk, if slow disks hold up the writes of a quorum or of the leader.
    pub fn slow_disk(&self) -> Option<String> {
        let health = &self.inner.health;
        let status = self.status();
        let mut members = health.members.lock().conditions();
        members.insert(status.node, condition(None, self.disk_report()));
        let is_quorum_slow = !self.liveness().election_delay.is_zero();
        members.retain(|node, member| {
            member.sync > FAST_SYNC_MAX && (is_quorum_slow || status.leader == Some(*node))
        });
        let (node, Condition { sync, .. }) = members.into_iter().max_by_key(|(_, member)| member.sync)?;
        let name = &status.membership.members.get(&node)?.name;
        Some(format!("the disk of member {name} takes {:.1} s for a sync", sync.as_secs_f64()))
    }

    /// Whether this node may campaign once its election timeout has passed.
    pub(super) fn may_campaign(&self) -> bool {
        !self.is_withdrawn() && !self.is_removed() && !self.liveness().defers_campaign
    }

    /// Turns openraft's election timer on or off, after a change of [`Self::may_campaign`].
    pub(super) fn update_election_timer(&self) {
        loop {
            let is_on = self.may_campaign();
            self.raft.runtime_config().elect(is_on);
            // A concurrent change is either seen here, or sets the timer afterwards.
            if is_on == self.may_campaign() {
                return;
            }
        }
    }

    /// Notes a request that this node sends to the leader. The responses to later calls follow it, and
    /// other members may share its link.
    pub(crate) fn note_upload(&self, bytes: usize) {
        if !transfer_time(bytes as u64).is_zero() {
            let until = Instant::now() + crate::handle::PROPOSE_TIMEOUT;
            *self.inner.health.uploading_until.lock() = Some(until);
        }
    }

    /// Notes that the leader has responded to a forwarded request of this size. A small one shows nothing, because it also passes a
    /// link that drops full packets.
    pub(crate) fn note_forward_response(&self, bytes: usize) {
        if bytes > PACKET_BYTES_MAX {
            self.inner.health.forward_responses.fetch_add(1, Ordering::Relaxed);
        }
    }
}
