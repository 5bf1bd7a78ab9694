//! Reads of a tree.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::rows::{Tree, TreeSession};
use super::{OpError, SessionCredential, TreeRejection, ZnodeAccess, require, split};
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::{Fault, Rejection, Table, Tables, View, tables::record};
use crate::znode::{Acl, Code, Stat};
use crate::{ConfigKey, LogTime, NamespaceName, Revision, SessionId};

/// The memory of a name besides its bytes.
const NAME_BYTES: usize = 32;

/// The part of a znode to read, besides its Stat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZnodeRead {
    Stat,
    /// The ACL, whether or not the client may read it, to find the events that a client has missed.
    Unchecked,
    Data,
    Acl,
    Children,
    /// The number of its descendants.
    Descendants,
    /// The paths of the session's ephemeral znodes that start with the given text.
    Ephemerals,
}

/// The result of a read. The parts that it did not ask for are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZnodeView {
    pub stat: Stat,
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    pub names: Vec<String>,
    pub descendants: i32,
}

impl<T: Tables> View<'_, T> {
    /// Reads a znode, and subtracts the size of the result from `budget`. A result that exceeds it uses all of it.
    pub fn read_znode(
        &self,
        namespace: &NamespaceName,
        access: &ZnodeAccess,
        read: ZnodeRead,
        path: &str,
        budget: &mut usize,
    ) -> Result<Result<ZnodeView, Code>, Fault> {
        let spend = |bytes| {
            *budget = budget.saturating_sub(bytes);
            require(*budget > 0, Code::BAD_ARGUMENTS)
        };
        split(self.read_within(namespace, access, read, if path.is_empty() { "/" } else { path }, spend))
    }

    fn read_within(
        &self,
        namespace: &NamespaceName,
        access: &ZnodeAccess,
        read: ZnodeRead,
        path: &str,
        mut spend: impl FnMut(usize) -> Result<(), Code>,
    ) -> Result<ZnodeView, OpError> {
        let mut found = ZnodeView::default();
        spend(size_of::<ZnodeView>())?;
        let mut add =
            |name: String| Ok::<_, OpError>(spend(NAME_BYTES + name.len()).map(|()| found.names.push(name))?);
        if read == ZnodeRead::Ephemerals {
            let rows = [
                key::session_prefix(&SessionId::zookeeper(access.session)),
                key::config_prefix(namespace, path.as_bytes()),
            ];
            self.each_suffix(Table::SessionKey, rows.concat(), |rest| add([path, rest].concat()))?;
            return Ok(found);
        }

        let mut node = self.znode(namespace, path)?.ok_or(Code::NO_NODE)?;
        if read != ZnodeRead::Unchecked {
            access
                .check(&node.acl, if read == ZnodeRead::Acl { Acl::READ | Acl::ADMIN } else { Acl::READ })?;
        }
        match read {
            ZnodeRead::Data if !node.is_null => {
                spend(node.stat.data_length.unsigned_abs() as usize)?;
                let key = ConfigKey::from_bytes(path.as_bytes()).or(Err(Code::NO_NODE))?;
                let missing =
                    || Fault::damaged(Table::ConfigHead, path.as_bytes(), "the key of a znode is missing");
                found.data = Some(self.config_get(namespace, &key)?.ok_or_else(missing)?.value);
            }
            ZnodeRead::Acl => {
                // A digest allows guessing its password offline, so only a client that may change the ACL sees it.
                if access.check(&node.acl, Acl::ADMIN).is_err() {
                    let digests = node
                        .acl
                        .iter_mut()
                        .map(|entry| &mut entry.identity)
                        .filter(|it| it.scheme == "digest");
                    digests.for_each(|identity| identity.id = format!("{}:x", identity.user()));
                }
                found.acl = node.acl;
            }
            ZnodeRead::Children if node.stat.num_children > 0 => {
                match self.listed_children(namespace, path)? {
                    Some(list) => list.split_terminator('/').try_for_each(|name| add(name.to_owned()))?,
                    None => self.each_suffix(Table::Znode, key::znode(namespace, path, ""), |name| {
                        add(name.to_owned())
                    })?,
                }
                found.names.sort_unstable();
            }
            ZnodeRead::Descendants => {
                let below = key::text_prefix(namespace, &format!("{}/", path.trim_end_matches('/')));
                self.each_suffix::<Fault>(Table::ConfigHead, below, |rest| {
                    found.descendants += i32::from(!rest.is_empty());
                    Ok(())
                })?;
            }
            ZnodeRead::Unchecked => found.acl = node.acl,
            ZnodeRead::Stat | ZnodeRead::Data | ZnodeRead::Children | ZnodeRead::Ephemerals => {}
        }
        Ok(ZnodeView { stat: node.stat, ..found })
    }

    /// Returns whether a namespace is a tree, and if so whether it accepts sessions.
    pub fn is_tree_open(&self, namespace: &NamespaceName) -> Result<Option<bool>, Fault> {
        Ok(self.tree(namespace)?.map(|tree| tree.import.is_none()))
    }

    /// Returns another tree that has sessions. Nodes admit those of only one tree at a time, so the first session shows it.
    pub fn other_tree_in_use(&self, namespace: &NamespaceName) -> Result<Option<NamespaceName>, Fault> {
        if record::rows(self.tables(), Table::Tree, &KeyRange::all(), 2)?.len() < 2 {
            return Ok(None);
        }
        let Some((row, value)) = record::rows(self.tables(), Table::TreeSession, &KeyRange::all(), 1)?.pop()
        else {
            return Ok(None);
        };
        let first: TreeSession = record::open(Table::TreeSession, &row, &value)?;
        Ok(Some(first.namespace).filter(|other| other != namespace))
    }

    /// Checks that a session is live and has this password. Returns its credential, if its client has presented a token.
    pub fn session_credential(
        &self,
        namespace: &NamespaceName,
        session: i64,
        password_hash: &[u8; 32],
    ) -> Result<Result<Option<SessionCredential>, Rejection>, Fault> {
        if self.tree_session(namespace, session)?.is_none_or(|known| known.password_hash != *password_hash) {
            return Ok(Err(Rejection::SessionNotFound));
        }
        record::read(self.tables(), Table::TreeCredential, &session.to_be_bytes()).map(Ok)
    }

    /// Checks that a session is live, and has no newer connection.
    pub fn check_connection(
        &self,
        namespace: &NamespaceName,
        session: i64,
        connection: Revision,
    ) -> Result<Result<(), Rejection>, Fault> {
        Ok(match self.tree_session(namespace, session)? {
            None => Err(Rejection::SessionNotFound),
            Some(known) if connection < known.connection => Err(Rejection::Tree(TreeRejection::SessionMoved)),
            Some(_) => Ok(()),
        })
    }

    /// Returns a tree that has containers to examine.
    pub fn tree_with_due_containers(&self, now: LogTime) -> Result<Option<NamespaceName>, Fault> {
        let trees = self.collect_all(Table::Tree, |row, value| {
            Ok((
                KeyReader::new(Table::Tree, row).last_namespace()?,
                record::open::<Tree>(Table::Tree, row, value)?,
            ))
        })?;
        for (namespace, tree) in trees {
            if !record::rows(self.tables(), Table::DueContainer, &tree.due_containers(&namespace, now), 1)?
                .is_empty()
            {
                return Ok(Some(namespace));
            }
        }
        Ok(None)
    }
}
