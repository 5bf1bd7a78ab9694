//! Known bugs that tests enable one at a time, to show that the checkers detect them.
//!
//! Only the test program `holdfast-seeded` calls [`choose_seeded_bug`], so `holdfast` has no way to
//! enable one. In a release build [`active`] is the constant `false`.

use std::sync::OnceLock;

/// A bug of a kind that real lock services have had, or an injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeededBug {
    /// The vote is written without the write-ahead log, so a crash loses it.
    VoteNotFsynced,
    /// An append is reported durable before it is.
    AnswerBeforeFsync,
    /// A claim is granted without checking its session.
    SessionCheckDropped,
    /// An expiry takes effect although another node leads.
    ExpiryWithoutLeaderCheck,
    /// A queue is ordered by the arrival of requests instead of by the log.
    FifoByArrival,
    /// A release names the lock instead of the claim.
    ReleaseByLockName,
    /// A retried request is evaluated again instead of returning its stored response.
    ReplayReevaluated,
    /// A guard is checked when its request is proposed instead of when it is applied.
    GuardBeforePropose,
    /// A keepalive is acknowledged from the leader's memory, without a leadership check.
    KeepaliveFromMemory,
    /// The guard of `lock run` keeps the command running after the lease has ended.
    GuardIgnoresDeadline,
    /// A watch that is behind the ring skips to the ring's oldest revision.
    WatchPastSkipped,
    /// A resumed watch delivers its last event again.
    WatchResumeInclusive,
    /// Nothing is written while the membership changes.
    ChangeStopsWrites,
    /// An injected fault: the leader crashes between the two entries of a membership change.
    ChangeLeftHalfDone,
    /// The log is purged below each new snapshot, even while a member installs the previous one.
    LogDroppedUnderJoin,
    /// An injected fault: every fsync of the log takes 400 ms.
    SlowDisk,
    /// A row that an entry writes is missing on one node, as after an applied index that was stored without its rows.
    RowLost,
    /// A row that was written is not on the disk of one node.
    RowUnwritten,
    /// A restored store continues from the revision of its backup.
    RestoreKeepsRevision,
    /// A leader serves linearizable requests without confirming its leadership, however long it has
    /// had no quorum.
    LeadershipUnconfirmed,
    /// The compaction task panics once its node leads.
    TaskPanics,
    /// Not a bug but a later release: the node supports one more cluster level, which a put of a key below `next-level/` needs.
    NextLevel,
    /// A write is authorized only before it is proposed, not when it is applied.
    NoCheckInApply,
    /// Apply does not check who owns a session.
    NoOwnerCheck,
    /// A watch is authorized only when it opens.
    WatchNotRechecked,
    /// A progress request of an etcd client gets its response before the events that precede it.
    EtcdProgressEarly,
    /// A follower responds to the put of an etcd client before it has applied it, and its stale reads do not wait for it.
    EtcdResponseBeforeApply,
}

impl SeededBug {
    const ALL: [Self; 27] = [
        Self::VoteNotFsynced,
        Self::AnswerBeforeFsync,
        Self::SessionCheckDropped,
        Self::ExpiryWithoutLeaderCheck,
        Self::FifoByArrival,
        Self::ReleaseByLockName,
        Self::ReplayReevaluated,
        Self::GuardBeforePropose,
        Self::KeepaliveFromMemory,
        Self::GuardIgnoresDeadline,
        Self::WatchPastSkipped,
        Self::WatchResumeInclusive,
        Self::ChangeStopsWrites,
        Self::ChangeLeftHalfDone,
        Self::LogDroppedUnderJoin,
        Self::SlowDisk,
        Self::RowLost,
        Self::RowUnwritten,
        Self::RestoreKeepsRevision,
        Self::LeadershipUnconfirmed,
        Self::TaskPanics,
        Self::NextLevel,
        Self::NoCheckInApply,
        Self::NoOwnerCheck,
        Self::WatchNotRechecked,
        Self::EtcdProgressEarly,
        Self::EtcdResponseBeforeApply,
    ];

    /// The value of `HOLDFAST_SEEDED_BUG` that chooses it.
    const fn name(self) -> &'static str {
        match self {
            Self::VoteNotFsynced => "vote-not-fsynced",
            Self::AnswerBeforeFsync => "answer-before-fsync",
            Self::SessionCheckDropped => "session-check-dropped",
            Self::ExpiryWithoutLeaderCheck => "expiry-without-leader-check",
            Self::FifoByArrival => "fifo-by-arrival",
            Self::ReleaseByLockName => "release-by-lock-name",
            Self::ReplayReevaluated => "replay-reevaluated",
            Self::GuardBeforePropose => "guard-before-propose",
            Self::KeepaliveFromMemory => "keepalive-from-memory",
            Self::GuardIgnoresDeadline => "guard-ignores-deadline",
            Self::WatchPastSkipped => "watch-past-skipped",
            Self::WatchResumeInclusive => "watch-resume-inclusive",
            Self::ChangeStopsWrites => "change-stops-writes",
            Self::ChangeLeftHalfDone => "change-left-half-done",
            Self::LogDroppedUnderJoin => "log-dropped-under-join",
            Self::SlowDisk => "slow-disk",
            Self::RowLost => "row-lost",
            Self::RowUnwritten => "row-unwritten",
            Self::RestoreKeepsRevision => "restore-keeps-revision",
            Self::LeadershipUnconfirmed => "leadership-unconfirmed",
            Self::TaskPanics => "task-panics",
            Self::NextLevel => "next-level",
            Self::NoCheckInApply => "no-check-in-apply",
            Self::NoOwnerCheck => "no-owner-check",
            Self::WatchNotRechecked => "watch-not-rechecked",
            Self::EtcdProgressEarly => "etcd-progress-early",
            Self::EtcdResponseBeforeApply => "etcd-response-before-apply",
        }
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|bug| bug.name() == name)
    }
}

static CHOSEN: OnceLock<SeededBug> = OnceLock::new();

/// Enables the bug of this name for the rest of the process.
///
/// # Panics
/// If no bug has the name, or one was chosen before: a checker's test must not pass because of a typing error.
pub fn choose_seeded_bug(name: &str) {
    let bug = SeededBug::named(name).unwrap_or_else(|| panic!("there is no seeded bug {name:?}"));
    CHOSEN.set(bug).expect("a process has one seeded bug");
}

/// Whether `bug` is enabled in this process.
pub fn active(bug: SeededBug) -> bool {
    cfg!(debug_assertions) && CHOSEN.get() == Some(&bug)
}

/// Ends this process as a crash does.
pub fn die() {
    use rustix::process::{Signal, getpid, kill_process};
    kill_process(getpid(), Signal::KILL).expect("a process may kill itself");
}

#[cfg(test)]
mod tests {
    use super::SeededBug;

    #[test]
    fn every_bug_has_a_name_of_its_own() {
        for bug in SeededBug::ALL {
            assert_eq!(SeededBug::named(bug.name()), Some(bug));
        }
        assert_eq!(SeededBug::named("vote-fsynced"), None);
    }
}
