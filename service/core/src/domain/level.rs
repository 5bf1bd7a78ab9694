//! Cluster levels: the commands, formats and `apply` behavior that every member must support.
//!
//! A proposal carries the level that its command needs, and the cluster's level is the highest level of any applied
//! proposal. A [`Command::Tick`] with a higher level therefore raises the cluster's level and does nothing else.

use crate::domain::{Acquire, Proclaim, WaitRef};
use serde::{Deserialize, Serialize};

use crate::LockName;
use crate::access::{AccessChange, InvalidAccess, Record, Rule, Spec};
use crate::domain::{Command, Compare, DeleteConfig, Fault, HistoryCommand, PutConfig, RollbackConfig};

/// A cluster level. A node that meets data of a higher level than it supports stops before it decodes that data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

/// The highest level that this build supports. A new command or a new result of apply needs a level above [`RELEASED_LEVEL`].
pub const LEVEL: Level = Level::SUSPENSION;

/// The highest level of the last release. A cluster reaches it by itself, because that keeps the way back to that release open.
pub const RELEASED_LEVEL: Level = Level::HOLDS;

/// The level of the previous release. No cluster runs below it.
pub const FLOOR: Level = Level(6);

impl Level {
    /// The level of the first release.
    pub const FIRST: Self = Self(1);
    /// The level of access control (the policy, the owners of sessions, and quotas), and of batches, change notes and
    /// schemas.
    pub const ACCESS: Self = Self(2);
    /// The level of the etcd API, and of keys that are not paths.
    pub const ETCD: Self = Self(3);
    /// The level of retention for each namespace, erasing, releases, minimum hold times, lock names that are not plain,
    /// and the ZooKeeper API.
    pub const HISTORY: Self = Self(4);
    /// The level of holds, downgrades, sessions that end as lost, and lock names that are not paths. In the ZooKeeper
    /// API, that of tokens as passwords, the scheme `x509`, and requests of over 4 MB. Also that of the cohorts,
    /// deadlines and history of rollouts, of the version log, of encryption at rest, and of the operating state.
    pub const HOLDS: Self = Self(5);
    /// The level at which claims pass a lock set that waits for a maintenance hold, and a wait can name the claims that it keeps.
    pub const SUSPENSION: Self = Self(6);
    /// The level at which a cluster records its predecessors and its successor. It is the same one.
    pub const SUCCESSION: Self = Self::SUSPENSION;
    /// The level of znodes with a TTL, of the replicated namespace of the etcd API, and of restored leases. It is the same one.
    pub const TTL_NODES: Self = Self::SUSPENSION;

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
            Self::Holding { command, .. } => (command.level().max(Level::SUSPENSION), true),
            Self::Access(AccessChange::Put(record)) => (record.level(), true),
            Self::WriteBatch(batch) => (Level::ACCESS, batch.changes.keys().all(crate::ConfigKey::is_path)),
            Self::Access(AccessChange::Delete { .. } | AccessChange::SetKeys { .. })
            | Self::RollbackPrefix(_)
            | Self::SetSchema(_) => (Level::ACCESS, true),
            Self::Etcd(crate::domain::EtcdCommand::Serve { .. }) => (Level::TTL_NODES, true),
            Self::Etcd(_) => (Level::ETCD, true),
            Self::History(HistoryCommand::Release(release)) => (release.action.level(), true),
            Self::History(HistoryCommand::Convert { .. }) => (Level::HOLDS, true),
            Self::History(_) | Self::HoldLock { .. } => (Level::HISTORY, true),
            Self::Tree(tree) => (tree.level(), true),
            Self::Lock(_) | Self::SetEncryptionKey { .. } | Self::Operate(_) => (Level::HOLDS, true),
            Self::Succession(_) => (Level::SUCCESSION, true),
        };
        let level = if has_only_paths { level } else { Level::ETCD };
        level.max(self.level_of_lock_names().unwrap_or(Level::FIRST))
    }

    /// Earlier releases cannot decode the names of a later level. An expiry names only claims that exist.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a new command has at least level 5")]
    fn level_of_lock_names(&self) -> Option<Level> {
        let named = match self {
            Self::Acquire(Acquire { claim, .. })
            | Self::Release { claim }
            | Self::HoldLock { claim, .. }
            | Self::CancelWait(WaitRef { claim, .. }) => Some(level_of_name(&claim.lock.lock)),
            Self::ForceRelease { lock, .. } | Self::Proclaim(Proclaim { election: lock, .. }) => {
                Some(level_of_name(&lock.lock))
            }
            Self::AcquireSet(set) => set.locks.keys().map(level_of_name).max(),
            Self::Txn(txn) => {
                let level = |compare: &Compare| match compare {
                    Compare::Lock { lock, .. } => level_of_name(lock),
                    Compare::Key { .. } => Level::FIRST,
                };
                txn.compare.iter().map(level).max()
            }
            _ => None,
        };
        let guard = self.key_write().and_then(|write| write.scope().1);
        named.max(guard.map(|guard| level_of_name(&guard.lock)))
    }
}

fn level_of_name(name: &LockName) -> Level {
    if name.is_plain() {
        Level::FIRST
    } else if name.is_path() {
        Level::HISTORY
    } else {
        Level::HOLDS
    }
}

impl Record {
    /// Returns the error of the first rule that needs level 5.
    pub(crate) fn error_below_level_5(&self) -> Option<InvalidAccess> {
        let Spec::Role(role) = &self.spec else { return None };
        role.rules.iter().find_map(Rule::error_below_level_5)
    }

    /// Returns the level that the cluster must have before the policy has this record.
    pub(crate) fn level(&self) -> Level {
        if matches!(&self.spec, Spec::Role(role) if role.rules.iter().any(|rule| rule.verb == crate::access::Verb::Report))
        {
            return Level::SUCCESSION;
        }
        if self.error_below_level_5().is_some() {
            return Level::HOLDS;
        }
        if matches!(&self.spec, Spec::Role(role) if role.rules.iter().any(|rule| rule.needs_level_4())) {
            return Level::HISTORY;
        }
        let is_any_key =
            matches!(&self.spec, Spec::Role(role) if role.rules.iter().any(|rule| rule.names_any_key()));
        if is_any_key { Level::ETCD } else { Level::ACCESS }
    }
}
