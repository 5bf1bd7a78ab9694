//! Cluster levels: the commands, formats and `apply` behavior that every member must support.
//!
//! A proposal carries the level that its command needs, and the cluster's level is the highest level of any applied
//! proposal. A [`Command::Tick`] with a higher level therefore raises the cluster's level and does nothing else.

use serde::{Deserialize, Serialize};

use crate::domain::{Command, Fault};

/// A cluster level. A node that meets data of a higher level than it supports stops before it decodes that data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

/// The highest level that this build supports.
pub const LEVEL: Level = Level::ACCESS;

impl Level {
    /// The level of the first release, and of every new cluster.
    pub const FIRST: Self = Self(1);
    /// The level of access control (the policy, the owners of sessions, and quotas), and of batches, change notes and
    /// schemas.
    pub const ACCESS: Self = Self(2);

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
    /// Every build, the first release included, checks that byte at startup and before it decodes the record.
    #[must_use]
    pub fn format(self) -> u8 {
        u8::try_from(self.max(Self::FIRST).0).unwrap_or(u8::MAX)
    }
}

impl Command {
    /// Returns the level that the cluster must have before this command enters the log.
    #[must_use]
    pub const fn level(&self) -> Level {
        match self {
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
            | Self::PutConfig(_)
            | Self::DeleteConfig(_)
            | Self::Expire(_)
            | Self::RollbackConfig(_)
            | Self::Txn(_)
            | Self::Compact(_)
            | Self::AcquireSet(_)
            | Self::Proclaim(_) => Level::FIRST,
            Self::As { .. }
            | Self::Access(_)
            | Self::WriteBatch(_)
            | Self::RollbackPrefix(_)
            | Self::SetSchema(_)
            | Self::Annotated { .. } => Level::ACCESS,
        }
    }
}
