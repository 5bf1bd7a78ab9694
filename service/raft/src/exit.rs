//! The exit reason and the remedy for data that a node or a command cannot use.

use std::path::Path;

use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_storage::data_dir::OpenError;
use holdfast_storage::record::FailureKind;

use crate::{ClassifiedError, StartError};

/// The remedy for a node whose data is lost.
const REPLACE_ADVICE: &str = "if the cluster has a quorum without this node, remove it from the cluster and \
                              start a new node with an empty data directory";
/// The same for a standby, which is no member.
const RELOAD_ADVICE: &str = "if its primary is intact, start this standby with an empty data directory";
/// The remedy for a node that lacks an encryption key.
const KEY_ADVICE: &str =
    "the data is intact, so keep it, and start the node with an --encryption-key-file that has this key";

/// Returns the remedy for damaged data.
pub const fn damage_advice(is_standby: bool) -> &'static str {
    if is_standby { RELOAD_ADVICE } else { REPLACE_ADVICE }
}

/// Returns the exit reason for a member's data directory that cannot be used.
pub fn data_refused(error: &OpenError) -> Fatal {
    open_failed(error, REPLACE_ADVICE)
}

/// The same for any node. `if_damaged` is the remedy for damage.
pub fn open_failed(error: &OpenError, if_damaged: &str) -> Fatal {
    let exit = match error {
        OpenError::InUse { .. } => ExitReason::DataInUse,
        OpenError::Unwritable { .. } | OpenError::Io { .. } | OpenError::Create(_) => {
            ExitReason::DataUnwritable
        }
        OpenError::AnotherCluster { .. }
        | OpenError::AnotherNode { .. }
        | OpenError::OtherRole { .. }
        | OpenError::AwaitsHandover { .. }
        | OpenError::NotOurs { .. } => ExitReason::DataForeign,
        OpenError::Newer { .. } => ExitReason::DataNewer,
        OpenError::Older { .. } => ExitReason::DataOlder,
        OpenError::Damaged { .. } | OpenError::Missing { .. } => ExitReason::DataDamaged,
    };
    let advice = if exit == ExitReason::DataDamaged { format!("; {if_damaged}") } else { String::new() };
    Fatal::new(exit, format!("{error}; the data directory was not changed{advice}"))
}

/// Returns the exit reason for data that cannot be opened. `if_damaged` is the remedy for damage.
pub fn start_failed(dir: &Path, error: &StartError, if_damaged: &str) -> Fatal {
    if let StartError::Data(error) = error {
        return open_failed(error, if_damaged);
    }
    let (exit, advice) = match error.failure_kind() {
        FailureKind::Damaged => (ExitReason::DataDamaged, if_damaged),
        FailureKind::Newer => (ExitReason::DataNewer, "run the version that wrote the data, or a later one"),
        FailureKind::KeyMissing => (ExitReason::KeyMissing, KEY_ADVICE),
        FailureKind::Nothing => (
            ExitReason::StorageFailed,
            "the data may be intact: check the disk, its free space and its mount, then restart the node",
        ),
    };
    let dir = dir.display();
    Fatal::new(
        exit,
        format!("cannot start with data directory {dir}: {error}; nothing was changed; {advice}"),
    )
}

/// Returns the exit reason of a node whose storage has failed while it ran.
pub fn storage_failed(ClassifiedError { kind, message, .. }: ClassifiedError) -> Fatal {
    match kind {
        FailureKind::Damaged => stopped_by(ExitReason::DataDamaged, &message),
        FailureKind::Newer => stopped_by(ExitReason::DataNewer, &message),
        FailureKind::KeyMissing => stopped_by(ExitReason::KeyMissing, &format!("{message}; {KEY_ADVICE}")),
        FailureKind::Nothing => stopped_by(ExitReason::StorageFailed, &message),
    }
}

pub fn stopped_by(exit: ExitReason, reason: &str) -> Fatal {
    Fatal::new(exit, format!("node stopped on a fatal error: {reason}"))
}
