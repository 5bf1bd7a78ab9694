//! Metrics of locks, sessions and config, derived from the events of applied entries.
//!
//! Counters and histograms count only the entries that this process proposed as the leader. Their sum over all nodes
//! therefore has each event at most once, whatever is replayed after a restart. Gauges describe this node's state.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::LogTime;
use holdfast_core::domain::{Change, EndReason, Event};
use holdfast_raft::{AppliedEntry, Handle};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use crate::metrics::claims::{ClaimIndex, Status};
use crate::metrics::sample::{gauge, register};

/// The bucket bounds of wait and hold times, in seconds.
const BUCKETS: [f64; 16] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0, 60.0, 300.0, 900.0, 3600.0, 21600.0];

/// The activity of the whole cluster, as far as this node has applied the log. Totals count from process start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// Total grants.
    pub grants: u64,
    /// Total releases, for any reason.
    pub releases: u64,
    /// Total sessions that expired.
    pub session_expiries: u64,
    /// Total config keys that were written or deleted.
    pub config_changes: u64,
    /// Locks that have a holder.
    pub locks_held: u64,
    /// Queued claims.
    pub waiters: u64,
    /// The time for which the oldest queued claim has waited.
    pub longest_wait: Duration,
}

/// Follows the events of one node.
pub(crate) struct ActivityMetrics {
    raft: Handle,
    tracked: Mutex<Tracked>,
    grants: Counter,
    releases: Labeled<3>,
    abandoned_waits: Labeled<3>,
    session_expiries: Counter,
    config_changes: Labeled<3>,
    wait_times: Histogram,
    hold_times: Histogram,
}

#[derive(Default)]
struct Tracked {
    totals: Activity,
    claims: ClaimIndex,
    /// The number of loads begun. Only the result of the last one is used.
    loads: u64,
}

/// A counter for each value of one label. All exist from the start, so that `increase` sees the first event.
pub(super) struct Labeled<const N: usize> {
    pub(super) family: Family<[(&'static str, &'static str); 1], Counter>,
    pub(super) counters: [Counter; N],
}

impl<const N: usize> Labeled<N> {
    pub(super) fn new(label: &'static str, values: [&'static str; N]) -> Self {
        let family = Family::<_, Counter>::default();
        let counters = values.map(|value| family.get_or_create(&[(label, value)]).clone());
        Self { family, counters }
    }
}

impl ActivityMetrics {
    pub(crate) fn new(raft: Handle) -> Self {
        Self {
            raft,
            tracked: Mutex::default(),
            grants: Counter::default(),
            releases: Labeled::new("reason", ["released", "expired", "forced"]),
            abandoned_waits: Labeled::new("reason", ["timeout", "expired", "cancelled"]),
            session_expiries: Counter::default(),
            config_changes: Labeled::new("kind", ["put", "delete", "session-end"]),
            wait_times: Histogram::new(BUCKETS),
            hold_times: Histogram::new(BUCKETS),
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        register! { registry,
            /// Number of lock grants; a lock set has one for each lock. Counted by the leader
            "lock_grants" => self.grants.clone(),
            /// Number of grants that ended. `reason` is `released` (by the holder), `expired` (its session expired) or `forced`
            /// (by a forced release). Counted by the leader
            "lock_releases" => self.releases.family.clone(),
            /// Number of claims that left a queue without a grant. `reason` is `timeout` (the wait timed out), `expired` (its
            /// session expired) or `cancelled` (the claim or its session was deleted). Counted by the leader
            "lock_waits_abandoned" => self.abandoned_waits.family.clone(),
            /// Number of sessions that ended because their TTL ran out. Counted by the leader
            "session_expiries" => self.session_expiries.clone(),
            /// Number of changes of config keys; a transaction has one for each key. `kind` is `put`, `delete` or `session-end`
            /// (deleted with the session that owned it). Counted by the leader
            "config_changes" => self.config_changes.family.clone(),
        }
        registry.register_with_unit(
            "lock_wait_duration",
            "Time from queueing to the grant, for claims that had to wait. Counted by the leader",
            Unit::Seconds,
            self.wait_times.clone(),
        );
        registry.register_with_unit(
            "lock_hold_duration",
            "Time from a grant to its end, for any reason. Counted by the leader",
            Unit::Seconds,
            self.hold_times.clone(),
        );
    }

    /// Reloads the live claims in the background, at startup and after a snapshot replaced the state.
    pub(crate) fn reload(self: &Arc<Self>) {
        let mut tracked = self.tracked.lock();
        tracked.loads += 1;
        let metrics = Arc::clone(self);
        let load = tracked.loads;
        let empty = tracked.claims.begin_load();
        tokio::task::spawn_blocking(move || {
            let loaded = metrics.raft.read(|view| empty.load(view));
            let mut tracked = metrics.tracked.lock();
            if tracked.loads == load {
                tracked.claims.finish_load(loaded.unwrap_or_else(|error| {
                    tracing::error!(%error, "failed to load claims; the lock gauges omit the existing ones");
                    ClaimIndex::default()
                }));
            }
        });
    }

    /// Counts the events of a batch of entries.
    pub(crate) fn on_applied(&self, entries: &[AppliedEntry], events: &[Event]) {
        let mut tracked = self.tracked.lock();
        let mut events = events.iter();
        for entry in entries {
            for event in events.by_ref().take(entry.events) {
                self.on_change(&mut tracked, entry, &event.change);
            }
        }
    }

    fn on_change(&self, Tracked { totals, claims, .. }: &mut Tracked, entry: &AppliedEntry, change: &Change) {
        let count = |counter: &Counter| {
            if entry.is_own {
                counter.inc();
            }
        };
        let time = |histogram: &Histogram, since| {
            if entry.is_own {
                histogram.observe(Duration::from_millis(entry.time.ms_since(since)).as_secs_f64());
            }
        };
        let [released, expired, forced] = &self.releases.counters;
        let [timeout, wait_expired, cancelled] = &self.abandoned_waits.counters;
        let [put, delete, session_end] = &self.config_changes.counters;
        match change {
            Change::ClaimQueued { claim, .. } => {
                claims.queue(claim, entry.time);
            }
            Change::ClaimGranted { claim, .. } => {
                totals.grants += 1;
                count(&self.grants);
                if let Some(Status::Queued { since }) = claims.grant(claim, entry.time) {
                    time(&self.wait_times, since);
                }
            }
            Change::ClaimEnded { claim, reason, token: Some(_), .. } => {
                totals.releases += 1;
                count(match reason {
                    EndReason::Expired => expired,
                    EndReason::Forced => forced,
                    EndReason::Released
                    | EndReason::TimedOut
                    | EndReason::LeftQueue
                    | EndReason::DeletedUnseen => released,
                });
                if let Some(Status::Held { since, .. }) = claims.end(claim) {
                    time(&self.hold_times, since);
                }
            }
            // Neither a claim that was never seen nor a lock set's own claim was in a queue.
            Change::ClaimEnded { claim, reason, session: Some(_), .. } if !claim.lock.lock.is_lock_sets() => {
                claims.end(claim);
                count(match reason {
                    EndReason::TimedOut => timeout,
                    EndReason::Expired => wait_expired,
                    EndReason::Released
                    | EndReason::LeftQueue
                    | EndReason::Forced
                    | EndReason::DeletedUnseen => cancelled,
                });
            }
            Change::SessionEnded { reason: EndReason::Expired, .. } => {
                totals.session_expiries += 1;
                count(&self.session_expiries);
            }
            Change::ConfigPut { .. } => {
                totals.config_changes += 1;
                count(put);
            }
            Change::ConfigDeleted { expired, .. } => {
                totals.config_changes += 1;
                count(if *expired { session_end } else { delete });
            }
            Change::ClaimEnded { .. }
            | Change::SetQueued { .. }
            | Change::SetGranted { .. }
            | Change::ClaimDowngraded { .. }
            | Change::Proclaimed { .. }
            | Change::SessionCreated { .. }
            | Change::SessionEnded { .. }
            | Change::SessionOwns { .. }
            | Change::NamespaceCreated { .. }
            | Change::NamespaceDeleted { .. }
            | Change::Tree { .. }
            | Change::PolicyChanged => {}
        }
    }

    pub(super) fn activity(&self) -> Activity {
        let Tracked { totals, claims, .. } = &*self.tracked.lock();
        let longest_wait = self.age(claims.oldest_wait());
        Activity { locks_held: claims.locks_held(), waiters: claims.waiters(), longest_wait, ..*totals }
    }

    pub(crate) fn observe(&self, registry: &mut Registry) {
        let claims = &self.tracked.lock().claims;
        register! { registry,
            /// Number of locks that have a holder
            "locks_held" => gauge(claims.locks_held()),
            /// Number of queued claims, including the standbys of elections; a lock set has one for each lock
            "lock_waiters" => gauge(claims.waiters()),
            /// Seconds for which the oldest queued claim has waited; 0 if there is none
            "lock_longest_wait_seconds" => ConstGauge::new(self.age(claims.oldest_wait()).as_secs_f64()),
            /// Seconds since the oldest grant that is still held; 0 if there is none
            "lock_longest_hold_seconds" => ConstGauge::new(self.age(claims.oldest_hold()).as_secs_f64()),
        }
    }

    /// Returns the time since a moment of the replicated clock, which stands still between entries.
    fn age(&self, since: Option<LogTime>) -> Duration {
        let applied = self.raft.applied();
        let idle = applied.at.map(|at| at.elapsed()).unwrap_or_default();
        since.map_or(Duration::ZERO, |since| Duration::from_millis(applied.time.ms_since(since)) + idle)
    }
}
