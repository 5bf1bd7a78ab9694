//! Cluster levels: the commands, formats and `apply` behavior that every member must support.
//!
//! A proposal carries the level that its command needs, and the cluster's level is the highest level of any applied
//! proposal. A [`Command::Tick`] with a higher level therefore raises the cluster's level and does nothing else.

use serde::{Deserialize, Serialize};

use crate::access::{AccessChange, Record, Spec};
use crate::domain::{Command, Fault, LockCommand};

/// A cluster level. A node that meets data of a higher level than it supports stops before it decodes that data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

/// The highest level that this build supports. A new command needs a level above [`FLOOR`].
pub const LEVEL: Level = Level(7);

/// The lowest level at which a cluster runs: the highest of the previous release. Lower ones occur only in stored data.
pub const FLOOR: Level = Level(6);

impl Level {
    /// The lowest level of any stored data, which is also that of a log entry without a command.
    pub const FIRST: Self = Self(1);

    /// Checks that a build that supports levels up to `supported` can use data of this level.
    ///
    /// # Errors
    /// [`Fault::LevelTooHigh`] if it cannot.
    pub const fn check(self, supported: Self) -> Result<(), Fault> {
        if supported.0 < self.0 {
            return Err(Fault::LevelTooHigh { needed: self.0, known: supported.0 });
        }
        Ok(())
    }

    /// Returns the format byte of a record that states this level: the meta row, or the log row of a proposal.
    ///
    /// Every build checks that byte at startup and before it decodes the record.
    #[must_use]
    pub fn format(self) -> u8 {
        u8::try_from(self.max(Self::FIRST).0).unwrap_or(u8::MAX)
    }
}

impl Command {
    /// Returns the level that the cluster must have before this command enters the log. A new variant, also of a nested command,
    /// needs an arm with its level.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::As { command, .. } | Self::Annotated { command, .. } | Self::Holding { command, .. } => {
                command.level()
            }
            Self::Access(AccessChange::Put(Record { spec: Spec::SuspendedToken(_), .. }))
            | Self::NoteLease(_)
            | Self::Lock(
                LockCommand::Revoke { .. }
                | LockCommand::RevokeSession { .. }
                | LockCommand::Confirm { .. }
                | LockCommand::Withdraw { .. }
                | LockCommand::AcquireProvisionally { .. },
            ) => Level(7),
            Self::Found { .. }
            | Self::Tick
            | Self::CreateNamespace { .. }
            | Self::DeleteNamespace { .. }
            | Self::CreateSession { .. }
            | Self::EndSession { .. }
            | Self::Acquire(_)
            | Self::CancelWait(_)
            | Self::Release { .. }
            | Self::ForceRelease { .. }
            | Self::Expire(_)
            | Self::Compact(_)
            | Self::AcquireSet(_)
            | Self::Proclaim(_)
            | Self::PutConfig(_)
            | Self::DeleteConfig(_)
            | Self::RollbackConfig(_)
            | Self::Txn(_)
            | Self::Access(_)
            | Self::WriteBatch(_)
            | Self::RollbackPrefix(_)
            | Self::SetSchema(_)
            | Self::Etcd(_)
            | Self::History(_)
            | Self::HoldLock { .. }
            | Self::Tree(_)
            | Self::Lock(_)
            | Self::SetEncryptionKey { .. }
            | Self::Operate(_)
            | Self::Succession(_) => FLOOR,
        }
    }
}
