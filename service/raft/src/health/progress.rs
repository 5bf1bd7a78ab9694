//! Finds out whether this node is stalled: whether work waits at one stage of its log, and that stage does not advance.
//!
//! A backlog that shrinks, however slowly, is no stall.

use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_runtime::awake::AwakeTime;

use crate::health::HealthProblem;

/// The stall timeouts for which one batch may be applied before the node stops serving. Unlike the other stages, apply can
/// be slow only for lack of CPU time.
const APPLY_TIMEOUTS: u32 = 4;
/// The size that the stall timeout is meant for. Each further such size adds a second to it.
const USUAL_ENTRY_BYTES: u64 = 1 << 20;

/// Returns the time that an entry of this size may need beyond that of a usual one.
pub(super) const fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes.saturating_sub(1) / USUAL_ENTRY_BYTES)
}

/// The time for which something has waited at one position.
#[derive(Debug, Default)]
pub(super) struct Wait<P> {
    waiting: Option<(P, AwakeTime)>,
    time: Duration,
}

impl<P: PartialEq> Wait<P> {
    /// Returns the time since the first of the ticks that found it waiting at this position.
    pub(super) fn measure(&mut self, now: AwakeTime, is_waiting: bool, position: P) -> Duration {
        self.waiting.take_if(|(before, _)| !is_waiting || *before != position);
        self.time =
            if is_waiting { now - self.waiting.get_or_insert((position, now)).1 } else { Duration::ZERO };
        self.time
    }
}

/// The state of a node's log at one tick.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogPositions {
    /// The number of completed syncs.
    pub(super) syncs: u64,
    /// Whether the sync of an idle log is pending.
    pub(super) is_syncing: bool,
    /// The shorter of the last two syncs, unless this node leads.
    pub(super) usual_sync: Duration,
    pub(super) last: Option<u64>,
    pub(super) flushed: Option<u64>,
    pub(super) committed: Option<u64>,
    pub(super) applied: Option<u64>,
    /// On a member that hears a leader: the leader's commit index.
    pub(super) leader_commit: Option<u64>,
    /// Whether this node leads, and a quorum acknowledges its heartbeats.
    pub(super) leads_quorum: bool,
    /// The further time that its largest uncommitted entry may need to reach a quorum.
    pub(super) transfer_time: Duration,
    /// Whether it receives or installs a snapshot.
    pub(super) awaits_snapshot: bool,
    /// Whether it rejects entries for lack of space.
    pub(super) is_full: bool,
}

/// The stage that does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stall {
    Sync,
    Space,
    Commit,
    Replication,
    Apply,
}

impl Stall {
    pub(super) fn problem(self, node: NodeId) -> HealthProblem {
        let (cause, detail) = match self {
            Self::Sync => ("disk", "is stalled: a sync of its Raft log does not complete; check its disk"),
            Self::Space => ("disk", "is stalled: it has no disk space for more entries in its Raft log"),
            Self::Commit => (
                "commit",
                "is stalled: it leads, but no quorum stores its entries; check the other voters, and the connections \
                 to them",
            ),
            Self::Replication => (
                "replication",
                "is stalled: it receives the leader's heartbeats, but not the committed entries; it needs a snapshot \
                 and the disk space for it, or the leader's connection to it fails",
            ),
            Self::Apply => {
                ("apply", "is stalled: it does not apply committed entries; check its disk and CPU")
            }
        };
        HealthProblem { node, cause: cause.to_owned(), detail: detail.to_owned() }
    }
}

/// The waits at all stages.
#[derive(Debug, Default)]
pub(super) struct Progress {
    sync: Wait<u64>,
    usual_sync: Duration,
    commit: Wait<Option<u64>>,
    transfer_time: Duration,
    replication: Wait<(Option<u64>, Option<u64>)>,
    apply: Wait<Option<u64>>,
    is_full: bool,
}

impl Progress {
    pub(super) fn check(&mut self, now: AwakeTime, log: &LogPositions) {
        self.sync.measure(now, log.is_syncing || log.flushed < log.last, log.syncs);
        self.commit.measure(now, log.leads_quorum && log.committed < log.last, log.committed);
        let known = log.committed.max(log.applied);
        self.replication.measure(now, known < log.leader_commit, (known, log.last));
        self.apply.measure(
            now,
            log.applied < log.committed.min(log.flushed) && !log.awaits_snapshot,
            log.applied,
        );
        self.transfer_time = log.transfer_time;
        self.is_full = log.is_full;
        self.usual_sync = log.usual_sync;
    }

    /// Whether this node has waited for its own disk or state machine for half of the timeout.
    pub(super) fn is_slow(&self, timeout: Duration) -> bool {
        timeout / 2 <= self.sync.time.max(self.apply.time)
    }

    /// Returns the stall that makes this node unfit to lead.
    pub(super) fn stall(&self, timeout: Duration) -> Option<Stall> {
        self.blocking_stall(timeout).or((timeout <= self.apply.time).then_some(Stall::Apply))
    }

    /// Returns the stall that keeps this node from serving. One stage holds up the later ones, so the first is the cause.
    pub(super) fn blocking_stall(&self, timeout: Duration) -> Option<Stall> {
        let stages = [
            // Otherwise a node whose every sync is a stall would be ready for most of the time, and end all watches at each.
            (Stall::Sync, self.sync.time.max(self.usual_sync)),
            (Stall::Commit, self.commit.time.saturating_sub(self.transfer_time)),
            (if self.is_full { Stall::Space } else { Stall::Replication }, self.replication.time),
            (Stall::Apply, self.apply.time / APPLY_TIMEOUTS),
        ];
        stages.into_iter().find(|(_, waited)| timeout <= *waited).map(|(stall, _)| stall)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_runtime::awake::{AwakeClock, AwakeTime, READ_PERIOD};

    use super::{APPLY_TIMEOUTS, Duration, LogPositions, Progress, Stall};

    const CHECKS: u32 = 24;
    const TIMEOUT: Duration = READ_PERIOD.saturating_mul(CHECKS);

    /// A log whose stages are all at one index.
    fn idle(index: u64) -> LogPositions {
        let at = Some(index);
        LogPositions { syncs: index, last: at, flushed: at, committed: at, applied: at, ..Default::default() }
    }

    /// For each stall, a log in which entries wait for that stage.
    fn backlogs(index: u64) -> [(Stall, LogPositions); 6] {
        let log = idle(index);
        let ahead = Some(index + 5_000);
        [
            (Stall::Sync, LogPositions { is_syncing: true, ..log }),
            (Stall::Sync, LogPositions { last: ahead, leads_quorum: true, ..log }),
            (Stall::Commit, LogPositions { last: ahead, flushed: ahead, leads_quorum: true, ..log }),
            (Stall::Replication, LogPositions { leader_commit: ahead, ..log }),
            (Stall::Space, LogPositions { leader_commit: ahead, is_full: true, ..log }),
            (Stall::Apply, LogPositions { applied: Some(index), ..idle(index + 5_000) }),
        ]
    }

    /// Checks a log at each tick after `now`.
    fn repeat(progress: &mut Progress, now: &mut AwakeTime, log: &LogPositions, checks: u32) {
        for _ in 0..checks {
            *now = *now + READ_PERIOD;
            progress.check(*now, log);
        }
    }

    fn start() -> AwakeTime {
        AwakeClock::new(tokio::time::Instant::now()).read().awake
    }

    #[test]
    fn a_stage_that_does_not_advance_is_a_stall_until_it_does() {
        for (stall, log) in backlogs(7) {
            let mut progress = Progress::default();
            let mut now = start();
            repeat(&mut progress, &mut now, &log, CHECKS);
            assert_eq!(progress.stall(TIMEOUT), None, "{log:?}");
            assert_eq!(progress.is_slow(TIMEOUT), matches!(stall, Stall::Sync | Stall::Apply), "{log:?}");
            repeat(&mut progress, &mut now, &log, 1);
            assert_eq!(progress.stall(TIMEOUT), Some(stall));
            assert_eq!(progress.blocking_stall(TIMEOUT), Some(stall).filter(|stall| *stall != Stall::Apply));
            repeat(&mut progress, &mut now, &log, CHECKS * (APPLY_TIMEOUTS - 1));
            assert_eq!(progress.blocking_stall(TIMEOUT), Some(stall));
            repeat(&mut progress, &mut now, &idle(8), 1);
            assert!(progress.stall(TIMEOUT).is_none() && !progress.is_slow(TIMEOUT));
        }
    }

    #[test]
    fn a_node_stays_stalled_between_syncs_that_are_all_stalls() {
        let mut progress = Progress::default();
        let mut now = start();
        repeat(&mut progress, &mut now, &LogPositions { usual_sync: TIMEOUT, ..idle(7) }, 1);
        assert_eq!(progress.blocking_stall(TIMEOUT), Some(Stall::Sync));
        repeat(&mut progress, &mut now, &LogPositions { usual_sync: TIMEOUT / 2, ..idle(8) }, 1);
        assert_eq!(progress.stall(TIMEOUT), None);
    }

    #[test]
    fn a_backlog_that_advances_slowly_is_no_stall() {
        for stage in 0..backlogs(0).len() {
            let mut progress = Progress::default();
            let mut now = start();
            for index in 0..10 {
                repeat(&mut progress, &mut now, &backlogs(index)[stage].1, CHECKS);
                assert_eq!(progress.stall(TIMEOUT), None, "stage {stage}");
            }
        }
    }

    #[test]
    fn waiting_for_nothing_a_quorum_or_a_snapshot_is_no_stall() {
        let uncommitted = LogPositions { last: Some(9), flushed: Some(9), ..idle(7) };
        for log in [
            LogPositions::default(),
            LogPositions { leads_quorum: true, ..idle(7) },
            LogPositions { leader_commit: Some(7), is_full: true, ..idle(7) },
            LogPositions { leader_commit: Some(7), ..uncommitted },
            uncommitted,
            LogPositions { applied: Some(3), awaits_snapshot: true, ..idle(7) },
        ] {
            let mut progress = Progress::default();
            let mut now = start();
            repeat(&mut progress, &mut now, &log, 10 * CHECKS);
            assert!(progress.stall(TIMEOUT).is_none() && !progress.is_slow(TIMEOUT), "{log:?}");
        }
    }
}
