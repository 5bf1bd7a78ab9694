//! Cluster levels: the commands, formats and `apply` behavior that every member must support.
//!
//! A proposal carries the level that its command needs, and the cluster's level is the highest level of any applied
//! proposal. A [`Command::Tick`] with a higher level therefore raises the cluster's level and does nothing else.

use crate::domain::{Acquire, Proclaim, WaitRef};
use serde::{Deserialize, Serialize};

use crate::access::{AccessChange, Record, Spec};
use crate::domain::{Command, Compare, DeleteConfig, Fault, PutConfig, RollbackConfig};

/// A cluster level. A node that meets data of a higher level than it supports stops before it decodes that data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

/// The highest level that this build supports.
pub const LEVEL: Level = Level::HISTORY;

impl Level {
    /// The level of the first release, and of every new cluster.
    pub const FIRST: Self = Self(1);
    /// The level of access control (the policy, the owners of sessions, and quotas), and of batches, change notes and
    /// schemas.
    pub const ACCESS: Self = Self(2);
    /// The level of the etcd API, and of keys that are not paths.
    pub const ETCD: Self = Self(3);
    /// The level of retention for each namespace, erasing, releases, minimum hold times, lock names that are not plain,
    /// and the ZooKeeper API.
    pub const HISTORY: Self = Self(4);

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
    pub fn level(&self) -> Level {
        let (level, has_only_paths) = match self {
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
            | Self::Proclaim(_) => (Level::FIRST, true),
            Self::PutConfig(PutConfig { key, .. })
            | Self::DeleteConfig(DeleteConfig { key, .. })
            | Self::RollbackConfig(RollbackConfig { key, .. }) => (Level::FIRST, key.is_path()),
            Self::Txn(txn) => {
                let compares_any =
                    |compare: &Compare| matches!(compare, Compare::Key { key, .. } if !key.is_path());
                let mut ops = txn.success.iter().chain(&txn.failure);
                (Level::FIRST, !txn.compare.iter().any(compares_any) && ops.all(|op| op.key().is_path()))
            }
            Self::As { command, .. } | Self::Annotated { command, .. } => {
                (command.level().max(Level::ACCESS), true)
            }
            Self::Access(AccessChange::Put(record)) => (record.level(), true),
            Self::WriteBatch(batch) => (Level::ACCESS, batch.changes.keys().all(crate::ConfigKey::is_path)),
            Self::Access(AccessChange::Delete { .. } | AccessChange::SetKeys { .. })
            | Self::RollbackPrefix(_)
            | Self::SetSchema(_) => (Level::ACCESS, true),
            Self::Etcd(_) => (Level::ETCD, true),
            Self::History(_) | Self::Tree(_) | Self::HoldLock { .. } => (Level::HISTORY, true),
        };
        if !self.has_plain_lock_names() {
            Level::HISTORY
        } else if has_only_paths {
            level
        } else {
            Level::ETCD
        }
    }

    /// Earlier releases cannot decode any other name. An expiry names only claims that exist.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a new command has at least level 4")]
    fn has_plain_lock_names(&self) -> bool {
        let names = match self {
            Self::Acquire(Acquire { claim, .. })
            | Self::Release { claim }
            | Self::CancelWait(WaitRef { claim, .. }) => claim.lock.lock.is_plain(),
            Self::ForceRelease { lock, .. } | Self::Proclaim(Proclaim { election: lock, .. }) => {
                lock.lock.is_plain()
            }
            Self::AcquireSet(set) => set.locks.keys().all(crate::LockName::is_plain),
            Self::Txn(txn) => !txn
                .compare
                .iter()
                .any(|compare| matches!(compare, Compare::Lock { lock, .. } if !lock.is_plain())),
            _ => true,
        };
        names && self.key_write().and_then(|write| write.scope().1).is_none_or(|guard| guard.lock.is_plain())
    }
}

impl Record {
    /// Returns the level that the cluster must have before the policy has this record.
    pub(crate) fn level(&self) -> Level {
        if matches!(&self.spec, Spec::Role(role) if role.rules.iter().any(|rule| rule.needs_level_4())) {
            return Level::HISTORY;
        }
        let is_any_key =
            matches!(&self.spec, Spec::Role(role) if role.rules.iter().any(|rule| rule.names_any_key()));
        if is_any_key { Level::ETCD } else { Level::ACCESS }
    }
}
