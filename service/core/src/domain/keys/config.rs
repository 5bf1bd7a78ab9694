//! Config keys: their newest versions and the retained older ones.
//!
//! Every write goes through `write_value` or `remove_value`, which keep a key's rows consistent:
//! its head, its versions, the change row for watches, the superseded version (see `compaction`)
//! and the index of its owning session.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::keys::compaction::Superseded;
use crate::domain::keys::prefix::PlanError;
use crate::domain::tables::record;
use crate::domain::versions::Revisions;
use crate::domain::{
    Change, ConfigItem, Fault, Guard, LockRef, Precondition, Rejection, Success, Table, Tables, tables::key,
};
use crate::{ConfigKey, LogTime, NamespaceName, Revision, SessionId};

/// The newest version of a key that exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfigHead {
    /// The revision at which the key was last created.
    pub(crate) create_revision: Revision,
    /// Its newest write. Invariant: the newest row among the key's versions, and it is a put.
    pub(crate) mod_revision: Revision,
    /// Writes since it was created.
    pub(crate) version: u64,
    /// The media type.
    pub(crate) content_type: String,
    /// The length of the value.
    pub(crate) value_bytes: u64,
    /// The session whose end deletes it. Invariant: that session lives and has the key in its index.
    pub(crate) session: Option<SessionId>,
    /// The manager of the key; empty if it has none.
    pub(crate) managed_by: String,
    /// The oldest version that the compaction below level 4 retains by count.
    /// Invariant: no version from here on is prunable.
    pub(crate) window: Revision,
    /// Its newest revisions, which are in no page. Empty while its newest version is not in the version log.
    #[serde(skip_serializing_if = "Revisions::is_empty", deserialize_with = "record::appended")]
    pub(crate) recent: Revisions,
}

impl ConfigHead {
    pub(crate) fn of(item: &ConfigItem, window: Revision, recent: Revisions) -> Self {
        Self {
            create_revision: item.create_revision,
            mod_revision: item.mod_revision,
            version: item.version,
            content_type: item.content_type.clone(),
            value_bytes: item.value.len() as u64,
            session: item.session.clone(),
            managed_by: item.managed_by.clone(),
            window,
            recent,
        }
    }
}

/// One version of a key, at its revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConfigVersion {
    /// A write.
    Put {
        /// The revision at which the key was created, by this write or an earlier one.
        create_revision: Revision,
        /// Writes since then, this one included.
        version: u64,
        /// The media type.
        content_type: String,
        /// The session that owned the key since this write.
        session: Option<SessionId>,
        /// The manager of the key as of this write; empty if it has none.
        managed_by: String,
        /// When it was written.
        time: LogTime,
        value: Bytes,
    },
    /// A delete.
    Deleted {
        /// When it was deleted.
        time: LogTime,
        /// Whether the end of its session deleted it.
        expired: bool,
    },
}

impl ConfigVersion {
    pub(crate) fn of(item: &ConfigItem, time: LogTime) -> Self {
        Self::Put {
            create_revision: item.create_revision,
            version: item.version,
            content_type: item.content_type.clone(),
            session: item.session.clone(),
            managed_by: item.managed_by.clone(),
            time,
            value: item.value.clone(),
        }
    }
}

/// The value and metadata of a write.
#[derive(Debug)]
pub(crate) struct NewValue {
    pub(crate) value: Bytes,
    pub(crate) content_type: String,
    pub(crate) session: Option<SessionId>,
    pub(crate) managed_by: String,
}

impl NewValue {
    pub(crate) fn new(
        value: &Bytes,
        content_type: &str,
        session: Option<&SessionId>,
        managed_by: &str,
    ) -> Self {
        Self {
            value: value.clone(),
            content_type: content_type.to_owned(),
            session: session.cloned(),
            managed_by: managed_by.to_owned(),
        }
    }
}

/// The result of a write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteResult {
    pub(crate) create_revision: Revision,
    pub(crate) mod_revision: Revision,
    pub(crate) version: u64,
}

impl From<WriteResult> for Success {
    fn from(written: WriteResult) -> Self {
        let WriteResult { create_revision, mod_revision, version } = written;
        Self::ConfigPut { create_revision, mod_revision, version }
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn config_head(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
    ) -> Result<Option<ConfigHead>, Fault> {
        self.rows.read(Table::ConfigHead, &key::config(namespace, key))
    }

    /// Writes a new version of a key. The caller has done all checks.
    pub(crate) fn write_value(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        mut head: Option<ConfigHead>,
        new: NewValue,
        revision: Revision,
    ) -> Result<WriteResult, Fault> {
        let NewValue { value, content_type, session, managed_by } = new;
        let value_bytes = value.len() as u64;
        let owner = head.as_ref().and_then(|head| head.session.as_ref());
        self.change_owner(namespace, key, owner, session.as_ref())?;
        self.resize_key(namespace, key, head.as_ref().map(|head| head.value_bytes), Some(value_bytes))?;
        let (create_revision, version) = match &head {
            Some(head) => (head.create_revision, head.version + 1),
            None => {
                self.update_namespace(namespace, |namespace| namespace.keys += 1)?;
                (revision, 1)
            }
        };
        let item = ConfigItem {
            key: key.clone(),
            value,
            content_type,
            create_revision,
            mod_revision: revision,
            version,
            session,
            managed_by,
        };
        if let Some(head) = &head {
            self.supersede(namespace, key, revision, &Superseded::by_put(key, head, self.meta.time));
        }
        let recent = head.as_mut().map(|head| std::mem::take(&mut head.recent));
        let recent =
            self.add_version(namespace, key, revision, &ConfigVersion::of(&item, self.meta.time), recent);
        let window = match &head {
            Some(head) if earlier::compacts_versions(self.meta.level) => {
                self.slide_window(namespace, key, head)?
            }
            Some(head) => head.window,
            None => revision,
        };
        self.rows.put(Table::ConfigHead, key::config(namespace, key), &ConfigHead::of(&item, window, recent));
        self.emit(revision, Change::ConfigPut { namespace: namespace.clone(), item });
        Ok(WriteResult { create_revision, mod_revision: revision, version })
    }

    /// Deletes an existing key. The caller has removed it from its session.
    pub(crate) fn remove_value(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        head: &ConfigHead,
        revision: Revision,
        expired: bool,
    ) -> Result<(), Fault> {
        self.rows.delete(Table::ConfigHead, key::config(namespace, key));
        self.resize_key(namespace, key, Some(head.value_bytes), None)?;
        let deleted = ConfigVersion::Deleted { time: self.meta.time, expired };
        self.add_version(namespace, key, revision, &deleted, Some(head.recent.clone()));
        let superseded = Superseded::by_delete(key, head, self.meta.time);
        self.supersede(namespace, key, revision, &superseded);
        self.update_namespace(namespace, |namespace| namespace.keys -= 1)?;
        self.emit(
            revision,
            Change::ConfigDeleted { namespace: namespace.clone(), key: key.clone(), expired },
        );
        Ok(())
    }

    /// Moves a key from the session that owns it to another one.
    pub(crate) fn change_owner(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        from: Option<&SessionId>,
        to: Option<&SessionId>,
    ) -> Result<(), Fault> {
        if from == to {
            return Ok(());
        }
        if let Some(id) = from {
            self.rows.delete(Table::SessionKey, key::session_key(id, namespace, key));
            self.count_owned(id, |owned| owned - 1)?;
        }
        if let Some(id) = to {
            self.rows.put(Table::SessionKey, key::session_key(id, namespace, key), &());
            self.count_owned(id, |owned| owned + 1)?;
        }
        Ok(())
    }

    /// Checks that the lock is held with the guard's token. The last token of a free lock never matches.
    pub(crate) fn check_guard(
        &self,
        namespace: &NamespaceName,
        guard: Option<&Guard>,
    ) -> Result<(), PlanError> {
        let Some(Guard { lock, token }) = guard else { return Ok(()) };
        let lock = LockRef { namespace: namespace.clone(), lock: lock.clone() };
        if self.claim_with_token(&lock, *token)?.is_some() {
            return Ok(());
        }
        Err(Rejection::StaleToken { held: self.tokens_of(&lock)?.first().copied() }.into())
    }
}

impl Precondition {
    /// Checks it against the revision of a key's last write, which an absent key lacks.
    pub(crate) fn check(self, current: Option<Revision>) -> Result<(), Rejection> {
        let holds = match self {
            Self::None => true,
            Self::ModRevision(revision) => current == Some(revision),
            Self::Exists => current.is_some(),
            Self::Absent => current.is_none(),
        };
        if holds { Ok(()) } else { Err(Rejection::RevisionMismatch { current }) }
    }
}
