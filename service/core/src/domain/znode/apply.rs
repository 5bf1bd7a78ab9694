//! Applies the commands for a tree.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::draft::{CHILD_LIST_BYTES_MAX, Draft, DraftNode, TreeWrite};
use super::rows::{CONFIG, SYSTEM, Tree, TreeSession, Znode, parent_and_name, znode_key};
use super::{
    TreeAction, TreeChange, TreeCommand, TreeRejection, ZnodeAccess, ZnodeOp, ZnodeOutcome, split, zxid,
};
use crate::access::Requester;
use crate::domain::access::usage::NamespaceBytes;
use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::keys::prefix::PlanError;
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::tables::{overlay::Overlay, record};
use crate::domain::{Change, Fault, Rejection, Success, Table, Tables};
use crate::limits::PAGE_ROWS_MAX;
use crate::znode::{Acl, Code, Stat};
use crate::{NamespaceName, Revision, SessionId};

/// A tree's clock is corrected once it differs from the leader's by more than this.
const CLOCK_ERROR_MS_MAX: u64 = 100;

impl From<TreeRejection> for PlanError {
    fn from(rejection: TreeRejection) -> Self {
        Rejection::Tree(rejection).into()
    }
}

impl<'a, T: Tables> Entry<'_, 'a, T> {
    pub(crate) fn change_tree(
        &mut self,
        command: &TreeCommand,
        requester: &Requester,
    ) -> Result<Success, PlanError> {
        let TreeCommand { namespace, unix_ms, action } = command;
        let stored = self.view().tree(namespace)?;
        let mut tree = stored.clone().unwrap_or_default();
        // The wall clock comes from the entry, so that all members store the same times.
        let offset = unix_ms.saturating_sub_unsigned(self.meta.time.as_ms());
        if offset.abs_diff(tree.clock_offset_ms) > CLOCK_ERROR_MS_MAX {
            tree.clock_offset_ms = offset;
        }

        let success = match action {
            TreeAction::Create if stored.is_some() => Success::Done,
            TreeAction::Create => self.create_tree(namespace, &tree)?,
            _ if stored.is_none() && self.namespace(namespace)?.is_none() => {
                return Err(Rejection::NamespaceNotFound.into());
            }
            _ if stored.is_none() => return Err(TreeRejection::NoTree.into()),
            TreeAction::Import(step) => self.import(namespace, &mut tree, step)?,
            TreeAction::DeleteContainers => self.delete_containers(namespace, &mut tree)?,
            // The order of the arms matters: an unfinished import blocks all actions below.
            _ if tree.import.is_some() => return Err(TreeRejection::Importing.into()),
            TreeAction::Connect { .. } | TreeAction::Open { .. }
                if !earlier::allows_several_trees(self.meta.level)
                    && self.view().other_tree_in_use(namespace)?.is_some() =>
            {
                return Err(TreeRejection::OtherTreeInUse.into());
            }
            TreeAction::Connect { timeout_ms, password_hash } => {
                let session = zxid(self.meta.revision.next());
                self.grant_lease(&SessionId::zookeeper(session), *timeout_ms)??;
                self.connect(namespace, session, *password_hash)
            }
            TreeAction::Open { session, timeout_ms, password_hash, credential } => {
                // Any other id could also be the revision of a later session.
                if *session <= zxid(Revision::MAX) {
                    return Err(Rejection::SessionExists.into());
                }
                self.grant_lease(&SessionId::zookeeper(*session), *timeout_ms)??;
                self.rows.put(Table::TreeCredential, session.to_be_bytes().to_vec(), credential);
                self.connect(namespace, *session, *password_hash)
            }
            TreeAction::Identify { session, connection, credential } => {
                self.view().check_connection(namespace, *session, *connection)??;
                self.adopt_session(&SessionId::zookeeper(*session), requester)?;
                self.rows.put(Table::TreeCredential, session.to_be_bytes().to_vec(), credential);
                Success::Done
            }
            TreeAction::Resume { session, password_hash, last_zxid } => {
                let known = self.view().tree_session(namespace, *session)?;
                // A client that has seen a later zxid knows a history that this store lacks.
                if known.is_none_or(|known| known.password_hash != *password_hash)
                    || zxid(self.meta.revision) < *last_zxid
                {
                    return Err(Rejection::SessionNotFound.into());
                }
                // This revision numbers the new connection, and so fences the writes that the old one still has in flight.
                let revision = self.take_revision();
                self.emit(
                    revision,
                    Change::Tree { namespace: namespace.clone(), change: TreeChange::Resumed(*session) },
                );
                self.connect(namespace, *session, *password_hash)
            }
            TreeAction::Write { session, connection, identities, requests } => {
                self.view().check_connection(namespace, *session, *connection)??;
                let access = ZnodeAccess::new(*session, identities, requester, self.policy);
                let has_quota = self.policy.account_limits(requester).is_some();
                let outcomes =
                    requests.iter().map(|ops| self.run_request(namespace, &tree, ops, &access, has_quota));
                Success::Znodes(outcomes.collect::<Result<_, _>>()?)
            }
        };

        if stored.as_ref() != Some(&tree) {
            self.rows.put(Table::Tree, key::namespace(namespace), &tree);
        }
        Ok(success)
    }

    /// Starts the draft of the next revision.
    pub(super) fn draft<'d>(
        &'d self,
        namespace: &'d NamespaceName,
        tree: &Tree,
    ) -> Draft<'d, Overlay<'a, T>> {
        Draft::new(self.view(), namespace, tree, self.meta)
    }

    fn create_tree(&mut self, namespace: &NamespaceName, tree: &Tree) -> Result<Success, PlanError> {
        if self.namespace(namespace)?.is_some_and(|found| found.keys > 0)
            || !self.view().schema_revisions(namespace)?.is_empty()
        {
            return Err(TreeRejection::NamespaceInUse.into());
        }
        self.create_namespace(namespace)??;
        self.rows.put(Table::NamespaceBytes, key::namespace(namespace), &NamespaceBytes::default());
        let mut draft = self.draft(namespace, tree);
        for path in SYSTEM {
            let (permissions, aversion) = if path == CONFIG { (Acl::READ, -1) } else { (Acl::ALL, 0) };
            let node = Znode {
                acl: Acl::world(permissions),
                stat: Stat { aversion, ..Stat::default() },
                ..Znode::default()
            };
            draft.insert(path, node, Some(&Bytes::new()))?;
        }
        self.write_tree(namespace, draft.finish()?)?;
        Ok(Success::Done)
    }

    fn connect(&mut self, namespace: &NamespaceName, session: i64, password_hash: [u8; 32]) -> Success {
        let row = TreeSession { namespace: namespace.clone(), password_hash, connection: self.meta.revision };
        self.rows.put(Table::TreeSession, session.to_be_bytes().to_vec(), &row);
        Success::Connected { session, connection: row.connection }
    }

    fn run_request(
        &mut self,
        namespace: &NamespaceName,
        tree: &Tree,
        ops: &[ZnodeOp],
        access: &ZnodeAccess,
        has_quota: bool,
    ) -> Result<ZnodeOutcome, Fault> {
        let failed = |at, code| Ok(ZnodeOutcome { revision: self.meta.revision, result: Err((at, code)) });
        let mut draft = self.draft(namespace, tree);
        let mut results = Vec::with_capacity(ops.len());
        for op in ops {
            match split(draft.run(op, access))? {
                Ok(result) => results.push(result),
                Err(code) => return failed(results.len(), code),
            }
        }

        let write = draft.finish()?;
        if has_quota && self.view().exceeded_by_changes(self.policy, namespace, &write.keys)?.is_some() {
            return failed(0, Code::QUOTA_EXCEEDED);
        }
        self.write_tree(namespace, write)?;
        Ok(ZnodeOutcome { revision: self.meta.revision, result: Ok(results) })
    }

    fn delete_containers(&mut self, namespace: &NamespaceName, tree: &mut Tree) -> Result<Success, Fault> {
        let mut draft = self.draft(namespace, tree);
        let now = self.meta.time;
        for (row, _) in
            record::rows(self.rows, Table::DueContainer, &tree.due_containers(namespace, now), PAGE_ROWS_MAX)?
        {
            let mut reader = KeyReader::new(Table::DueContainer, &row);
            reader.text()?;
            tree.containers_from = reader.time()?;
            let path = reader.last()?;
            let container = draft.known(path)?.container.as_mut().ok_or_else(|| reader.damaged())?;
            // The index row may be outdated: the container can have had children since. It then moves or is dropped.
            container.indexed = container.expires;
            if container.expires.is_some_and(|expires| expires <= now) {
                draft.expire(path)?;
            }
        }
        self.write_tree(namespace, draft.finish()?).map(|()| Success::Done)
    }

    /// Writes a draft, and takes its revision.
    pub(super) fn write_tree(&mut self, namespace: &NamespaceName, write: TreeWrite) -> Result<(), Fault> {
        let TreeWrite { revision, nodes, keys, events } = write;
        // At the end of a session, the caller has taken the revision already.
        self.meta.revision = self.meta.revision.max(revision);
        for change in keys {
            self.make_change(namespace, change, &mut Some(revision))?;
        }

        for (path, node) in nodes.iter().filter(|(_, node)| node.stored_ttl != node.ttl) {
            self.set_row(Table::ZnodeTtl, znode_key(namespace, path), node.ttl)?;
        }

        let mut toggled: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (path, DraftNode { stored, now, .. }) in nodes.iter().filter(|(_, node)| node.stored != node.now)
        {
            self.set_row(Table::Znode, znode_key(namespace, path), now.as_ref())?;
            let [old, new] = [stored, now]
                .map(|node| Some(key::due_container(namespace, node.as_ref()?.container?.indexed?, path)));
            if old != new {
                old.into_iter().for_each(|row| self.rows.delete(Table::DueContainer, row));
                new.into_iter().for_each(|row| self.rows.put(Table::DueContainer, row, &()));
            }
            if let Some((parent, name)) = parent_and_name(path).filter(|_| stored.is_some() != now.is_some())
            {
                toggled.entry(parent).or_default().insert(name);
            }
        }

        // The lists follow the rows of the znodes, because rebuilding one scans those rows.
        for (path, names) in toggled {
            let list = self.list_children(namespace, path, &nodes[path], names)?;
            self.set_row(Table::ZnodeChildren, key::text_prefix(namespace, path), list)?;
        }

        for event in events {
            self.emit(
                revision,
                Change::Tree { namespace: namespace.clone(), change: TreeChange::Znode(event) },
            );
        }
        Ok(())
    }

    /// Returns the list of a znode's children after some were created or deleted. One that outgrew its row returns there at
    /// half of the limit, because that takes a scan.
    fn list_children(
        &self,
        namespace: &NamespaceName,
        path: &str,
        node: &DraftNode,
        mut toggled: BTreeSet<&str>,
    ) -> Result<Option<String>, Fault> {
        let Some(now) = node.now.as_ref().filter(|now| (1..=CHILD_LIST_BYTES_MAX).contains(&now.name_bytes))
        else {
            return Ok(None);
        };
        let had_none = node.stored.as_ref().is_none_or(|stored| stored.name_bytes == 0);
        let old =
            if had_none { Some(String::new()) } else { self.view().listed_children(namespace, path)? };
        let mut list = String::with_capacity(now.name_bytes);
        let mut add = |name: &str| list.extend([name, "/"]);
        if let Some(old) = old {
            // A toggled name that is in the old list was deleted. The remaining ones were created.
            old.split_terminator('/').filter(|name| !toggled.remove(*name)).for_each(&mut add);
            toggled.into_iter().for_each(add);
        } else if now.name_bytes <= CHILD_LIST_BYTES_MAX / 2 {
            let prefix = key::znode(namespace, path, "");
            for (row, _) in
                record::rows(self.rows, Table::Znode, &KeyRange::prefix(prefix.clone()), now.name_bytes)?
            {
                add(KeyReader::new(Table::Znode, &row[prefix.len()..]).last()?);
            }
        }
        Ok(Some(list).filter(|list| !list.is_empty()))
    }
}
