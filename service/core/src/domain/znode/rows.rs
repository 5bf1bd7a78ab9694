//! The rows of a tree, and the form of paths.

use serde::{Deserialize, Serialize};

use crate::domain::tables::key::{self, KeyRange};
use crate::domain::{Fault, Table, Tables, View, tables::record};
use crate::limits::ANY_KEY_BYTES_MAX;
use crate::znode::{Acl, Stat};
use crate::{LogTime, NamespaceName, Revision};

/// It stays empty, because clients would replace their servers with the addresses in it.
pub(super) const CONFIG: &str = "/zookeeper/config";
/// The znodes that always exist.
pub(crate) const SYSTEM: [&str; 4] = ["/", "/zookeeper", CONFIG, "/zookeeper/quota"];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tree {
    /// Unix time less the replicated clock.
    pub(super) clock_offset_ms: i64,
    /// The revision that began the unfinished import.
    pub(super) import: Option<Revision>,
    /// The low-water mark of [`Table::DueContainer`], so that scans skip deleted rows. Invariant: no row is due earlier.
    pub(crate) containers_from: LogTime,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Znode {
    pub(crate) stat: Stat,
    pub(crate) acl: Vec<Acl>,
    pub(super) is_null: bool,
    /// The children that were ever created, which is the next sequence number.
    pub(crate) creations: i32,
    /// The size of the children's names, each with a separator.
    pub(crate) name_bytes: usize,
    pub(crate) container: Option<Container>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    /// When it may be deleted, if it has lost its last child, or has a [`Ttl`] and no child.
    pub(crate) expires: Option<LogTime>,
    /// The time of its row in [`Table::DueContainer`]. That row stays until it is due, because the parent of a lock becomes
    /// empty all the time. Invariant: at most `expires`.
    pub(crate) indexed: Option<LogTime>,
}

impl Container {
    /// Sets the time of its deletion.
    pub(super) fn expire_at(&mut self, time: LogTime) {
        self.expires = Some(time);
        self.indexed = Some(self.indexed.map_or(time, |indexed| indexed.min(time)));
    }
}

/// The lifetime of a TTL node. Such a znode is a [`Container`] that is deleted once it has no children and has not been written
/// for that long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ttl {
    pub(super) ms: u64,
    /// The end of the TTL since the last write.
    pub(crate) until: LogTime,
}

/// The part of a ZooKeeper session that other sessions lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TreeSession {
    pub(crate) namespace: NamespaceName,
    pub(super) password_hash: [u8; 32],
    pub(super) connection: Revision,
}

/// Splits a path into that of its parent and its name. The root has no parent.
pub(crate) fn parent_and_name(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = path.rsplit_once('/').filter(|_| path != "/")?;
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

pub(super) fn is_valid_path(path: &str) -> bool {
    let is_forbidden = |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let has_names =
        |names: &str| names.is_empty() || names.split('/').all(|name| !matches!(name, "" | "." | ".."));
    path.len() <= ANY_KEY_BYTES_MAX
        && !path.contains(is_forbidden)
        && path.strip_prefix('/').is_some_and(has_names)
}

/// Returns the key of a valid path, which sorts with its siblings.
pub(crate) fn znode_key(namespace: &NamespaceName, path: &str) -> Vec<u8> {
    let (parent, name) = parent_and_name(path).unwrap_or_default();
    key::znode(namespace, parent, name)
}

impl<T: Tables> View<'_, T> {
    pub(crate) fn tree(&self, namespace: &NamespaceName) -> Result<Option<Tree>, Fault> {
        record::read(self.tables(), Table::Tree, &key::namespace(namespace))
    }

    pub(super) fn znode(&self, namespace: &NamespaceName, path: &str) -> Result<Option<Znode>, Fault> {
        if is_valid_path(path) {
            record::read(self.tables(), Table::Znode, &znode_key(namespace, path))
        } else {
            Ok(None)
        }
    }

    pub(super) fn tree_session(
        &self,
        namespace: &NamespaceName,
        id: i64,
    ) -> Result<Option<TreeSession>, Fault> {
        let found = record::read::<TreeSession>(self.tables(), Table::TreeSession, &id.to_be_bytes())?;
        Ok(found.filter(|session| session.namespace == *namespace))
    }

    /// Returns the names of a znode's children, each followed by a slash, if they are few enough for one row.
    pub(super) fn listed_children(
        &self,
        namespace: &NamespaceName,
        path: &str,
    ) -> Result<Option<String>, Fault> {
        record::read(self.tables(), Table::ZnodeChildren, &key::text_prefix(namespace, path))
    }

    /// Visits the text that follows a prefix in the keys of a table.
    pub(super) fn each_suffix<E: From<Fault>>(
        &self,
        table: Table,
        prefix: Vec<u8>,
        mut visit: impl FnMut(&str) -> Result<(), E>,
    ) -> Result<(), E> {
        let length = prefix.len();
        record::scan(self.tables(), table, &KeyRange::prefix(prefix), |row, value| {
            let text = std::str::from_utf8(&row[length..])
                .ok()
                .filter(|_| record::actual_checksum(table, row, value).1);
            visit(text.ok_or_else(|| Fault::damaged(table, row, "checksum mismatch"))?).map(|()| true)
        })
    }
}

impl Tree {
    /// Returns the rows of the containers that are due.
    pub(super) fn due_containers(&self, namespace: &NamespaceName, now: LogTime) -> KeyRange {
        KeyRange::at_or_after(key::due_container(namespace, self.containers_from, ""))
            .up_to(key::due_container(namespace, now.max(self.containers_from).after_ms(1), ""))
    }
}
