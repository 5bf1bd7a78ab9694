//! The changes of one revision to a tree, before any of them is written. Later operations see earlier ones.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::rows::{CONFIG, Container, SYSTEM, Tree, Ttl, Znode, is_valid_path, parent_and_name, znode_key};
use super::{OpError, ZnodeAccess, ZnodeEvent, ZnodeOp, require, zxid};
use crate::domain::etcd::CONTENT_TYPE;
use crate::domain::key_write::KeyChange;
use crate::domain::keys::config::NewValue;
use crate::domain::sessions::session::Session;
use crate::domain::tables::{key, record};
use crate::domain::{Fault, Level, Meta, Table, Tables, View};
use crate::limits::{LEASE_KEYS_MAX, SESSION_OWNED_MAX};
use crate::znode::{Acl, Code, EventKind, Stat, flags};
use crate::{ConfigKey, LogTime, NamespaceName, Revision, SessionId};

/// The time for which a container stays after it has lost its last child.
const CONTAINER_MS: u64 = 30_000;
/// The names of children that one row lists. A scan would pass the deletion markers of all former waiters for a lock.
pub(super) const CHILD_LIST_BYTES_MAX: usize = 8 << 10;
/// The paths, ACLs and lists that one request may touch, and those of one session's ephemeral znodes.
const TOUCHED_BYTES_MAX: usize = 32 << 20;
/// The expected version that matches every version.
pub(super) const ANY_VERSION: i32 = -1;
/// The longest TTL that ZooKeeper accepts.
const TTL_MS_MAX: u64 = 1_099_511_627_775;
/// The digits of the number that a sequential znode's name ends with.
const SEQUENCE_DIGITS: usize = 10;

/// A znode that a draft has read.
#[derive(Debug)]
pub(super) struct DraftNode {
    pub(super) stored: Option<Znode>,
    pub(super) now: Option<Znode>,
    pub(super) stored_ttl: Option<Ttl>,
    pub(super) ttl: Option<Ttl>,
    /// The data, if it was written.
    data: Option<Bytes>,
}

pub(super) struct Draft<'a, T: Tables> {
    view: View<'a, T>,
    namespace: &'a NamespaceName,
    pub(super) revision: Revision,
    pub(super) level: Level,
    time: LogTime,
    unix_ms: i64,
    nodes: BTreeMap<String, DraftNode>,
    events: Vec<ZnodeEvent>,
    ephemerals: u64,
    touched_bytes: usize,
}

/// The net effect of a draft.
pub(super) struct TreeWrite {
    pub(super) revision: Revision,
    pub(super) nodes: BTreeMap<String, DraftNode>,
    pub(super) keys: Vec<KeyChange>,
    pub(super) events: Vec<ZnodeEvent>,
}

const fn check_version(expected: i32, version: i32) -> Result<(), Code> {
    require(expected == ANY_VERSION || expected == version, Code::BAD_VERSION)
}

/// Versions wrap, and skip the one that matches any.
const fn next_version(version: i32) -> i32 {
    let next = version.wrapping_add(1);
    if next == ANY_VERSION { 0 } else { next }
}

impl Znode {
    pub(super) const fn count_children(&mut self, created: i32, added: i32) {
        self.creations = self.creations.wrapping_add(created);
        self.stat.num_children += added;
        // `cversion` counts creations and deletions, and the deletions are the creations less the remaining children.
        self.stat.cversion = self.creations.wrapping_mul(2).wrapping_sub(self.stat.num_children);
    }
}

impl<'a, T: Tables> Draft<'a, T> {
    pub(super) fn new(view: View<'a, T>, namespace: &'a NamespaceName, tree: &Tree, meta: &Meta) -> Self {
        Self {
            view,
            namespace,
            revision: meta.revision.next(),
            level: meta.level,
            time: meta.time,
            unix_ms: tree.clock_offset_ms.saturating_add_unsigned(meta.time.as_ms()),
            nodes: BTreeMap::new(),
            events: Vec::new(),
            ephemerals: 0,
            touched_bytes: 0,
        }
    }

    fn load(&mut self, path: &str) -> Result<&mut DraftNode, Fault> {
        if !self.nodes.contains_key(path) {
            let stored = self.view.znode(self.namespace, path)?;
            let size = |node: &Znode| Acl::bytes(&node.acl) + node.name_bytes.min(CHILD_LIST_BYTES_MAX);
            self.touched_bytes += path.len() + stored.as_ref().map_or(0, size);
            let is_container = stored.as_ref().is_some_and(|node| node.container.is_some());
            let ttl = if is_container {
                record::read(self.view.tables(), Table::ZnodeTtl, &znode_key(self.namespace, path))?
            } else {
                None
            };
            let node = DraftNode { now: stored.clone(), stored, stored_ttl: ttl, ttl, data: None };
            self.nodes.insert(path.to_owned(), node);
        }
        Ok(self.nodes.get_mut(path).expect("it was inserted"))
    }

    pub(super) fn get(&mut self, path: &str) -> Result<Option<&mut Znode>, Fault> {
        Ok(self.load(path)?.now.as_mut())
    }

    /// Returns a znode that must exist.
    pub(super) fn known(&mut self, path: &str) -> Result<&mut Znode, Fault> {
        self.get(path)?.ok_or_else(|| Fault::damaged(Table::Znode, path.as_bytes(), "the znode is missing"))
    }

    fn permitted(
        &mut self,
        path: &str,
        access: &ZnodeAccess,
        permission: i32,
    ) -> Result<&mut Znode, OpError> {
        let node = self.get(path)?.ok_or(Code::NO_NODE)?;
        require(path != CONFIG || permission == Acl::READ, Code::NO_AUTH)?;
        access.check(&node.acl, permission)?;
        Ok(node)
    }

    fn emit(&mut self, kind: EventKind, path: &str) -> Result<(), Fault> {
        let acl = self.known(path)?.acl.clone();
        self.touched_bytes += path.len() + Acl::bytes(&acl);
        self.events.push(ZnodeEvent { kind, path: path.to_owned(), acl });
        Ok(())
    }

    /// Runs an operation. The order of its checks decides the error, and is that of ZooKeeper.
    pub(super) fn run(&mut self, op: &ZnodeOp, access: &ZnodeAccess) -> Result<(String, Stat), OpError> {
        require(self.touched_bytes <= TOUCHED_BYTES_MAX, Code::BAD_ARGUMENTS)?;
        let is_valid = || require(is_valid_path(op.path()), Code::BAD_ARGUMENTS);
        let stat = match op {
            ZnodeOp::Create { path, data, acl, flags } => {
                return self.create(path, data.as_ref(), acl, *flags, access);
            }
            ZnodeOp::CreateTtl { path, data, acl, is_sequential, ttl_ms } => {
                let ms = u64::try_from(*ttl_ms).ok().filter(|ms| (1..=TTL_MS_MAX).contains(ms));
                let ms = ms.ok_or(Code::BAD_ARGUMENTS)?;
                let mode = if *is_sequential { flags::SEQUENTIAL } else { 0 };
                let (path, stat) = self.create(path, data.as_ref(), acl, mode, access)?;
                self.restart_ttl(&path, ms)?;
                return Ok((path, stat));
            }
            ZnodeOp::Delete { path, version } => {
                require(!SYSTEM.contains(&&**path) && !path.contains('\0'), Code::BAD_ARGUMENTS)?;
                let (parent, _) = parent_and_name(path).ok_or(Code::BAD_ARGUMENTS)?;
                self.permitted(parent, access, Acl::DELETE)?;
                let stat = self.get(path)?.ok_or(Code::NO_NODE)?.stat;
                check_version(*version, stat.version)?;
                require(stat.num_children == 0, Code::NOT_EMPTY)?;
                self.remove(path).map(|()| Stat::default())?
            }
            ZnodeOp::SetData { path, data, version } => {
                is_valid()?;
                let mzxid = zxid(self.revision);
                let mtime = self.unix_ms;
                let stat = &mut self.permitted(path, access, Acl::WRITE)?.stat;
                check_version(*version, stat.version)?;
                *stat = Stat { mzxid, mtime, version: next_version(stat.version), ..*stat };
                self.emit(EventKind::DataChanged, path)?;
                if let Some(ttl) = self.load(path)?.ttl {
                    self.restart_ttl(path, ttl.ms)?;
                }
                self.write_data(path, data.as_ref())?
            }
            ZnodeOp::SetAcl { path, acl, version } => {
                let acl = is_valid().and_then(|()| access.resolve(acl, self.level))?;
                let node = self.permitted(path, access, Acl::ADMIN)?;
                check_version(*version, node.stat.aversion)?;
                node.acl = acl;
                node.stat.aversion = next_version(node.stat.aversion);
                node.stat
            }
            ZnodeOp::Check { path, version } => {
                is_valid()?;
                check_version(*version, self.permitted(path, access, Acl::READ)?.stat.version)
                    .map(|()| Stat::default())?
            }
        };
        Ok((String::new(), stat))
    }

    fn create(
        &mut self,
        path: &str,
        data: Option<&Bytes>,
        acl: &[Acl],
        mode: i32,
        access: &ZnodeAccess,
    ) -> Result<(String, Stat), OpError> {
        require(!matches!(mode, flags::TTL | flags::SEQUENTIAL_TTL), Code::UNIMPLEMENTED)?;
        require(
            (0..=flags::CONTAINER).contains(&mode) && path.contains('/') && !path.contains('\0'),
            Code::BAD_ARGUMENTS,
        )?;
        let acl = access.resolve(acl, self.level)?;
        let parent_path = parent_and_name(path).map_or("/", |(parent, _)| parent);
        let parent = self.permitted(parent_path, access, Acl::CREATE)?;
        // The path is validated only with its sequence number, so a sequential one may end in a slash.
        let path = if mode & flags::SEQUENTIAL == 0 {
            path.to_owned()
        } else {
            format!("{path}{:0width$}", parent.creations, width = SEQUENCE_DIGITS)
        };
        let is_persistent = parent.stat.ephemeral_owner == 0;
        // Its deletion emits two events, each with a path and an ACL: its own and its parent's.
        let bytes = 2 * path.len() + Acl::bytes(&acl) + Acl::bytes(&parent.acl);
        require(is_valid_path(&path), Code::BAD_ARGUMENTS)?;
        require(self.get(&path)?.is_none(), Code::NODE_EXISTS)?;
        require(is_persistent, Code::EPHEMERAL_PARENT)?;

        let zxid = zxid(self.revision);
        let now = self.unix_ms;
        let mut stat =
            Stat { czxid: zxid, mzxid: zxid, pzxid: zxid, ctime: now, mtime: now, ..Stat::default() };
        if mode & flags::EPHEMERAL != 0 {
            self.count_ephemeral(access.session, bytes)?;
            stat.ephemeral_owner = access.session;
        }
        let container = (mode == flags::CONTAINER).then(Container::default);
        let stat = self.insert(&path, Znode { stat, acl, container, ..Znode::default() }, data)?;

        let parent = self.known(parent_path)?;
        parent.count_children(1, 0);
        parent.stat.pzxid = zxid;
        self.emit(EventKind::Created, &path)?;
        self.emit(EventKind::ChildrenChanged, parent_path)?;
        Ok((path, stat))
    }

    fn restart_ttl(&mut self, path: &str, ms: u64) -> Result<(), Fault> {
        let until = self.time.after_ms(ms);
        self.load(path)?.ttl = Some(Ttl { ms, until });
        let node = self.known(path)?;
        let container = node.container.get_or_insert_default();
        if node.stat.num_children == 0 {
            container.expire_at(until);
        }
        Ok(())
    }

    /// One entry deletes all of a session's znodes, so it may have fewer large ones.
    fn count_ephemeral(&mut self, session: i64, bytes: usize) -> Result<(), OpError> {
        let row = key::session(&SessionId::zookeeper(session));
        let owned = record::read::<Session>(self.view.tables(), Table::Session, &row)?
            .map_or(0, |session| session.owned);
        self.ephemerals += 1;
        let max = ((TOUCHED_BYTES_MAX / bytes) as u64).clamp(SESSION_OWNED_MAX, LEASE_KEYS_MAX);
        Ok(require(owned + self.ephemerals <= max, Code::BAD_ARGUMENTS)?)
    }

    fn write_data(&mut self, path: &str, data: Option<&Bytes>) -> Result<Stat, Fault> {
        let length = self.load(path)?.data.insert(data.cloned().unwrap_or_default()).len();
        let node = self.known(path)?;
        node.is_null = data.is_none();
        node.stat.data_length = i32::try_from(length).unwrap_or(i32::MAX);
        Ok(node.stat)
    }

    /// Adds a znode below an existing parent, without counting that as a creation.
    pub(super) fn insert(&mut self, path: &str, node: Znode, data: Option<&Bytes>) -> Result<Stat, Fault> {
        if let Some((parent, name)) = parent_and_name(path) {
            let parent = self.known(parent)?;
            parent.count_children(0, 1);
            parent.name_bytes += name.len() + 1;
            parent.container.iter_mut().for_each(|container| container.expires = None);
        }
        self.load(path)?.now = Some(node);
        self.write_data(path, data)
    }

    /// Deletes a znode that has no children.
    pub(super) fn remove(&mut self, path: &str) -> Result<(), Fault> {
        self.remove_leaving_parent(path, CONTAINER_MS)
    }

    /// Deletes a container or a TTL node that is due. Recipes keep a container alive by a child with a TTL, so that container has
    /// no further time.
    pub(super) fn expire(&mut self, path: &str) -> Result<(), Fault> {
        let parent_ms = if self.load(path)?.ttl.is_some() { 0 } else { CONTAINER_MS };
        self.remove_leaving_parent(path, parent_ms)
    }

    /// If the parent is a container that is empty now, it stays for `parent_ms`.
    fn remove_leaving_parent(&mut self, path: &str, parent_ms: u64) -> Result<(), Fault> {
        let (parent_path, name) = parent_and_name(path).unwrap_or_default();
        // The event takes the znode's ACL, so it is emitted while the znode exists.
        self.emit(EventKind::Deleted, path)?;
        let node = self.load(path)?;
        node.now = None;
        node.ttl = None;
        let pzxid = zxid(self.revision);
        let now = self.time;
        let expires = self.load(parent_path)?.ttl.map_or(now.after_ms(parent_ms), |ttl| ttl.until.max(now));
        let parent = self.known(parent_path)?;
        parent.count_children(0, -1);
        parent.name_bytes -= name.len() + 1;
        parent.stat.pzxid = pzxid;
        if let Some(container) = parent.container.as_mut().filter(|_| parent.stat.num_children == 0) {
            container.expire_at(expires);
        }
        self.emit(EventKind::ChildrenChanged, parent_path)
    }

    /// Returns the net effect, with at most one new version of each key.
    pub(super) fn finish(self) -> Result<TreeWrite, Fault> {
        let mut keys = Vec::new();
        for (path, node) in &self.nodes {
            let new = node.now.as_ref().zip(node.data.as_ref()).map(|(Znode { stat, .. }, data)| {
                let owner = (stat.ephemeral_owner != 0).then(|| SessionId::zookeeper(stat.ephemeral_owner));
                NewValue::new(data, CONTENT_TYPE, owner.as_ref(), "")
            });
            if new.is_some() || (node.stored.is_some() && node.now.is_none()) {
                let key = ConfigKey::from_bytes(path.as_bytes()).expect("a valid path is a valid key");
                let head = if node.stored.is_some() { self.view.head(self.namespace, &key)? } else { None };
                keys.push(KeyChange { key, head, new, keeps_value: false });
            }
        }
        Ok(TreeWrite { keys, ..self.without_keys() })
    }

    /// Returns the net effect, for a caller that writes the keys itself.
    pub(super) fn without_keys(self) -> TreeWrite {
        TreeWrite { revision: self.revision, nodes: self.nodes, keys: Vec::new(), events: self.events }
    }
}
