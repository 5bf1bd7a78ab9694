//! Known bugs that tests enable one at a time, to show that the checkers detect them.
//!
//! Only the test programs `holdfast-seeded` and `holdfast-sim` call [`choose_seeded_bug`], so `holdfast` has no way to
//! enable one. In a release build [`active`] is the constant `false`.

use std::sync::OnceLock;

use clap::ValueEnum;

/// A bug of a kind that real lock services have had, or an injected fault. Its name is that of the variant in kebab case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SeededBug {
    /// The vote is written without the write-ahead log, so a crash loses it.
    VoteNotFsynced,
    /// An append is reported durable before it is.
    AnswerBeforeFsync,
    /// The response to the oldest append in flight counts for the newest one.
    AppendsConfirmedOutOfOrder,
    /// A claim is granted without checking its session.
    SessionCheckDropped,
    /// An expiry takes effect although another node has led since it was decided.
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
    /// An injected fault: the leader promotes a member by joint consensus, as in an old log, and crashes after the first entry.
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
    /// An etcd watcher does not get the last event of a response that has several.
    EtcdWatchLosesEvent,
    /// A follower responds to the put of an etcd client before it has applied it.
    EtcdResponseBeforeApply,
    /// A range of an etcd client at an earlier revision returns the current keys.
    EtcdRangeIgnoresRevision,
    /// The checks of a rollback depend on where a node's apply batch began.
    ResultDependsOnBatch,
    /// An expiry with an unknown outcome is not proposed again.
    ExpiryOutcomeForgotten,
    /// A node that stops refuses a request whose earlier attempt may have been applied.
    UnknownReportedAsRefused,
    /// A membership change counts on voters that do not store the log.
    RemovalIgnoresLag,
    /// A follower acknowledges a heartbeat only once its log is durable.
    HeartbeatWaitsForDisk,
    /// A leader whose successor has died never campaigns, and a restarted voter waits for its heartbeat without a deadline.
    TransferNeverEnds,
    /// The probe for a removal displaces the connection that carries forwarded requests.
    ProbeDisplacesAppends,
    /// A leader whose sync hangs is not replaced.
    HungLeaderStays,
    /// A leader that sends heartbeats but cannot replicate is not replaced.
    StarvedLeaderStays,
    /// A stalled follower stays ready.
    StalledFollowerReady,
    /// A revision without an event wakes nothing that waits for it.
    RevisionWithoutNotice,
    /// A forwarded write can execute in a later term than the one that it was sent in.
    ForwardNotBoundToTerm,
    /// Forwarded lock requests share their batches with slow writes.
    LocksShareWriteLane,
    /// A slow disk counts as a failed one, even if all disks are slow.
    SlowDiskIsDead,
    /// A scan keeps its thread during a pause, even on an idle node.
    ScansPause,
    /// A write from a former connection of a ZooKeeper session is applied.
    ZookeeperNoConnectionNumber,
    /// A ZooKeeper client gets a response before the events that precede it.
    ZookeeperReplyBeforeEvent,
    /// A ZooKeeper client gets responses although its session is not renewed.
    ZookeeperReplyWithoutRenewal,
    /// A node stops listing an old encryption key before it has encrypted its rows with the new one.
    KeyListShortenedEarly,
    /// A restore or a forced switch grants locks at once, although it was asked for a quiet period.
    QuietPeriodSkipped,
    /// A restore or a recovery does not ask whether the old cluster or a successor still runs.
    RestoreIgnoresOldCluster,
    /// The automatic quiet period covers only the sessions in the copy.
    QuietPeriodTooShort,
    /// A primary that nothing has reached for a while serves at once.
    IsolationUnnoticed,
    /// A leader renews sessions until it has applied its retirement.
    RenewalDuringRetirement,
    /// A standby counts as complete up to the time at which it got a response, not that at which it asked.
    StandbyTimeFromResponse,
    /// A standby takes over after any planned handover, also one that names another standby.
    EveryStandbySucceeds,
    /// Responses do not name the clusters that this one has replaced, so clients return to them.
    PredecessorsHidden,
}

static CHOSEN: OnceLock<SeededBug> = OnceLock::new();

/// Enables the bug of this name for the rest of the process.
///
/// # Panics
/// If no bug has the name, or one was chosen before: a checker's test must not pass because of a typing error.
pub fn choose_seeded_bug(name: &str) {
    let bug = SeededBug::from_str(name, false).unwrap_or_else(|_| panic!("there is no seeded bug {name:?}"));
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
