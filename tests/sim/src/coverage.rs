//! The commands and the rare states that a sweep must reach.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_core::domain::{
    Command, EtcdCommand, HistoryCommand, LockCommand, OperatingCommand, SuccessionCommand, TreeAction,
};
use serde::{Deserialize, Serialize};
use strum::VariantArray;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray)]
pub enum Goal {
    Found,
    Tick,
    CreateNamespace,
    DeleteNamespace,
    CreateSession,
    EndSession,
    Acquire,
    CancelWait,
    Release,
    ForceRelease,
    PutConfig,
    DeleteConfig,
    Expire,
    RollbackConfig,
    Txn,
    AcquireSet,
    Proclaim,
    As,
    Access,
    WriteBatch,
    RollbackPrefix,
    SetSchema,
    Annotated,
    Holding,
    EtcdTxn,
    EtcdGrantLease,
    EtcdRevokeLease,
    EtcdCompact,
    EtcdAdvertise,
    EtcdServe,
    SetRetention,
    Trim,
    Convert,
    Erase,
    ConfigRelease,
    MarkSecret,
    HoldLock,
    AcquireWithHold,
    CloseLock,
    Downgrade,
    Forfeit,
    Revoke,
    RevokeSession,
    AcquireProvisionally,
    ConfirmClaim,
    CreateTree,
    ConnectToTree,
    ResumeTreeSession,
    OpenWithToken,
    ReplaceSessionToken,
    WriteZnodes,
    CreateTtlNode,
    DeleteContainers,
    ImportZnodes,
    SetEncryptionKey,
    RaiseRevision,
    NoteLease,

    // The rare states begin here.
    SnapshotInstalled,
    LogTruncated,
    AppendFailedInWindow,
    AppendRejectedInWindow,
    AppendDelayedInWindow,
    UnsyncedLogLost,
    DirectoryChangeLost,
    NoSpace,
    SuccessorDied,
    ExpiryProposedAgain,
    IdempotencyKeyReplayed,
    OutcomeUnknown,
    /// An old encryption key was removed from the file.
    KeyRemoved,
    /// The changes from before a forced switch were dropped.
    Compact,
    Retired,
    Resumed,
    QuietPeriodEnded,
    StandbyNoted,
    HandedOver,
    TookOverByPlan,
    TookOverByForce,
    LeasesLimited,
    /// A node of a replaced cluster became a standby by itself.
    StartedOver,
    /// A replaced cluster served again, while its successor was down.
    OldPrimaryServed,
    /// A standby needed another base.
    StandbyReloaded,
    LockKeptInSwitchover,
    WriteLostInForcedPromotion,
    MemberAdded,
    MemberRemoved,
    MemberRebuilt,
    LeaderChangedAfterMembership,
    NodeExited,
    LeaseLost,
    /// A node failed before it had confirmed a grant.
    GrantWithdrawn,
    HoldSpannedLeaders,
    SuspendedSetPassed,
    StaleToken,
    DeadlockPrevented,
    DeniedInApply,
    QuotaExceeded,
    SchemaChangedDuringWrite,
    WatchResumed,
    ZnodeWatchFired,
    WatchCompacted,
    ReleaseReceived,
    GoodReleaseCompleted,
    BadReleaseWithdrawn,
    BackupTaken,
    HistoryChecked,
}

static COUNTS: [AtomicU64; Goal::VARIANTS.len()] = [const { AtomicU64::new(0) }; Goal::VARIANTS.len()];

pub fn counts() -> BTreeMap<Goal, u64> {
    Goal::VARIANTS.iter().map(|goal| (*goal, COUNTS[*goal as usize].load(Ordering::Relaxed))).collect()
}

impl Goal {
    pub fn is_command(self) -> bool {
        self < Self::SnapshotInstalled
    }

    pub fn reach(self) {
        self.reach_if(true);
    }

    pub fn reach_if(self, is_reached: bool) {
        COUNTS[self as usize].fetch_add(is_reached.into(), Ordering::Relaxed);
    }
}

/// Counts a command that succeeded. A new command needs a goal here, and every sweep then fails until a workload sends it.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
pub fn count_command(command: &Command) {
    if let Command::As { command, .. }
    | Command::Annotated { command, .. }
    | Command::Holding { command, .. } = command
    {
        count_command(command);
    }
    let goal = match command {
        Command::Found { .. } => Goal::Found,
        Command::Tick => Goal::Tick,
        Command::CreateNamespace { .. } => Goal::CreateNamespace,
        Command::DeleteNamespace { .. } => Goal::DeleteNamespace,
        Command::CreateSession { .. } => Goal::CreateSession,
        Command::EndSession { .. } => Goal::EndSession,
        Command::Acquire { .. } => Goal::Acquire,
        Command::CancelWait { .. } => Goal::CancelWait,
        Command::Release { .. } => Goal::Release,
        Command::ForceRelease { .. } => Goal::ForceRelease,
        Command::PutConfig { .. } => Goal::PutConfig,
        Command::DeleteConfig { .. } => Goal::DeleteConfig,
        Command::Expire { .. } => Goal::Expire,
        Command::RollbackConfig { .. } => Goal::RollbackConfig,
        Command::Txn { .. } => Goal::Txn,
        Command::Compact { .. } => Goal::Compact,
        Command::AcquireSet { .. } => Goal::AcquireSet,
        Command::Proclaim { .. } => Goal::Proclaim,
        Command::As { .. } => Goal::As,
        Command::Access { .. } => Goal::Access,
        Command::WriteBatch { .. } => Goal::WriteBatch,
        Command::RollbackPrefix { .. } => Goal::RollbackPrefix,
        Command::SetSchema { .. } => Goal::SetSchema,
        Command::Annotated { .. } => Goal::Annotated,
        Command::Holding { .. } => Goal::Holding,
        Command::Etcd(EtcdCommand::Txn { .. }) => Goal::EtcdTxn,
        Command::Etcd(EtcdCommand::GrantLease { .. }) => Goal::EtcdGrantLease,
        Command::Etcd(EtcdCommand::RevokeLease { .. }) => Goal::EtcdRevokeLease,
        Command::Etcd(EtcdCommand::Compact { .. }) => Goal::EtcdCompact,
        Command::Etcd(EtcdCommand::Advertise { .. }) => Goal::EtcdAdvertise,
        Command::Etcd(EtcdCommand::Serve { .. }) => Goal::EtcdServe,
        Command::History(HistoryCommand::SetRetention { .. }) => Goal::SetRetention,
        Command::History(HistoryCommand::Trim(_)) => Goal::Trim,
        Command::History(HistoryCommand::Convert { .. }) => Goal::Convert,
        Command::History(HistoryCommand::Erase(_)) => Goal::Erase,
        Command::History(HistoryCommand::Release(_)) => Goal::ConfigRelease,
        Command::History(HistoryCommand::MarkSecret { .. }) => Goal::MarkSecret,
        Command::HoldLock { .. } => Goal::HoldLock,
        Command::Lock(LockCommand::Acquire { .. }) => Goal::AcquireWithHold,
        Command::Lock(LockCommand::Close { .. }) => Goal::CloseLock,
        Command::Lock(LockCommand::Downgrade { .. }) => Goal::Downgrade,
        Command::Lock(LockCommand::Forfeit { .. }) => Goal::Forfeit,
        Command::Lock(LockCommand::Revoke { .. }) => Goal::Revoke,
        Command::Lock(LockCommand::RevokeSession { .. }) => Goal::RevokeSession,
        Command::Lock(LockCommand::AcquireProvisionally { .. }) => Goal::AcquireProvisionally,
        Command::Lock(LockCommand::Confirm { .. }) => Goal::ConfirmClaim,
        Command::Lock(LockCommand::Withdraw { .. }) => Goal::GrantWithdrawn,
        Command::SetEncryptionKey { .. } => Goal::SetEncryptionKey,
        Command::Operate(OperatingCommand::RaiseRevision { .. }) => Goal::RaiseRevision,
        Command::Operate(OperatingCommand::Retire) => Goal::Retired,
        Command::Operate(OperatingCommand::Resume) => Goal::Resumed,
        Command::Operate(OperatingCommand::Quiet { .. }) => Goal::QuietPeriodEnded,
        Command::NoteLease(_) => Goal::NoteLease,
        Command::Succession(step) => match step {
            SuccessionCommand::NoteStandby { .. } => Goal::StandbyNoted,
            SuccessionCommand::HandOver(_) => Goal::HandedOver,
            SuccessionCommand::TakeOver(takeover) if takeover.forced.is_some() => Goal::TookOverByForce,
            SuccessionCommand::TakeOver(_) => Goal::TookOverByPlan,
            SuccessionCommand::LimitLeases { .. } => Goal::LeasesLimited,
        },
        Command::Tree(tree) => match tree.action {
            TreeAction::Create => Goal::CreateTree,
            TreeAction::Connect { .. } => Goal::ConnectToTree,
            TreeAction::Resume { .. } => Goal::ResumeTreeSession,
            TreeAction::Open { .. } => Goal::OpenWithToken,
            TreeAction::Identify { .. } => Goal::ReplaceSessionToken,
            TreeAction::Write { .. } if tree.ops().any(holdfast_core::domain::ZnodeOp::has_ttl) => {
                Goal::CreateTtlNode
            }
            TreeAction::Write { .. } => Goal::WriteZnodes,
            TreeAction::DeleteContainers => Goal::DeleteContainers,
            TreeAction::Import(_) => Goal::ImportZnodes,
        },
    };
    goal.reach();
}
