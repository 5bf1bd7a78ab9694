//! Paces the background work that goes through the log: retention, compactions by etcd clients, erasing, expiry, containers and
//! the conversion of the history.
//!
//! While clients write, a backlog gets a fifth of the time of apply. On top of that, each step may delete as many versions as clients
//! have written since the previous one, so that it keeps up at any rate. Without clients there are no pauses.
//! On a full disk, deleting history waits only for compactions.

use std::time::Duration;

use holdfast_core::domain::{Change, Event};

use crate::Handle;

/// The versions of a backlog that one step deletes.
const STEP_VERSIONS: u64 = 100;
/// The most versions of one step.
const STEP_VERSIONS_MAX: u64 = 20_000;
/// The pause after a step is this many times as long as its apply.
const PAUSES: u32 = 4;
/// A timer cannot wait less.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The work of apply.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ApplyLoad {
    /// The time of the entries that are paced.
    pub(crate) background: Duration,
    /// The number of the other entries.
    pub(crate) client_entries: u64,
    /// The number of puts and deletes of keys.
    changes: u64,
}

impl ApplyLoad {
    pub(crate) fn count_changes(&mut self, events: &[Event]) {
        let is_change =
            |event: &&Event| matches!(event.change, Change::ConfigPut { .. } | Change::ConfigDeleted { .. });
        self.changes += events.iter().filter(is_change).count() as u64;
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.background += other.background;
        self.client_entries += other.client_entries;
        self.changes += other.changes;
    }
}

/// The pace of one job. It counts the steps of concurrent jobs too, so that they share the fifth.
#[derive(Debug)]
#[non_exhaustive]
pub struct Pacer {
    seen: ApplyLoad,
    versions: u64,
}

impl Pacer {
    /// Starts a job.
    pub fn new(raft: &Handle) -> Self {
        Self { seen: raft.inner.counters.apply_load(), versions: STEP_VERSIONS }
    }

    /// Returns the number of versions that the next step may delete.
    pub const fn versions(&self) -> u64 {
        self.versions
    }

    /// Returns the part of [`Self::versions`] that makes up for the changes of clients since the previous step.
    pub const fn written(&self) -> u64 {
        self.versions - STEP_VERSIONS
    }

    /// Waits after a step that has deleted history.
    pub async fn pause(&mut self, raft: &Handle) {
        // On a full disk, the clients' deletes wait for the space that this job frees.
        self.pause_at_most(raft, if raft.is_full() { Duration::ZERO } else { PAUSE_MAX }).await;
        raft.wait_for_reclaiming().await;
        if raft.is_full() {
            self.versions = STEP_VERSIONS;
        }
    }

    /// Waits after a step of a job that need not keep up with the clients, so that all of it counts as backlog.
    pub async fn pause_fully(&mut self, raft: &Handle) {
        self.versions = STEP_VERSIONS;
        self.pause_at_most(raft, PAUSE_MAX).await;
    }

    /// Waits after a step of a job that must not be late.
    pub async fn pause_at_most(&mut self, raft: &Handle, longest: Duration) {
        let pause = self.advance(raft.inner.counters.apply_load(), raft.proposals_pending() > 0);
        if pause >= PAUSE_MIN {
            tokio::time::sleep(pause.min(longest)).await;
        }
    }

    /// Sizes the next step, and returns the pause before it.
    fn advance(&mut self, now: ApplyLoad, has_waiting_clients: bool) -> Duration {
        let before = std::mem::replace(&mut self.seen, now);
        let backlog_share = STEP_VERSIONS as f64 / self.versions as f64;
        self.versions = STEP_VERSIONS_MAX.min(STEP_VERSIONS + now.changes - before.changes);
        if now.client_entries == before.client_entries && !has_waiting_clients {
            return Duration::ZERO;
        }
        (now.background - before.background).mul_f64(backlog_share) * PAUSES
    }
}

#[cfg(test)]
mod tests {
    use super::{ApplyLoad, Duration, Pacer, STEP_VERSIONS};

    #[test]
    fn only_the_backlog_causes_pauses_and_only_beside_clients() {
        let mut load = ApplyLoad::default();
        let mut pacer = Pacer { seen: load, versions: STEP_VERSIONS };
        let mut step = |background_ms, changes| {
            load.add(ApplyLoad {
                background: Duration::from_millis(background_ms),
                client_entries: changes,
                changes,
            });
            (pacer.advance(load, false).as_millis(), pacer.versions())
        };
        assert_eq!(step(10, 0), (0, 100));
        assert_eq!(step(10, 300), (40, 400));
        assert_eq!(step(40, 1), (40, 101));
    }
}
