//! Fills an unused tree with the znodes of another server.

use super::draft::Draft;
use super::rows::{SYSTEM, Tree, Znode, is_valid_path, parent_and_name};
use super::{
    ImportStep, ImportedZnode, OpError, TreeChange, TreeRejection, ZnodeAccess, require, split, zxid,
};
use crate::domain::entry::Entry;
use crate::domain::keys::prefix::PlanError;
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::{Change, Success, Table, Tables};
use crate::limits::PAGE_ROWS_MAX;
use crate::znode::{Code, Stat};
use crate::{NamespaceName, Revision};

/// The part of a path that a rejection quotes.
const QUOTED_PATH_CHARS: usize = 256;

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn import(
        &mut self,
        namespace: &NamespaceName,
        tree: &mut Tree,
        step: &ImportStep,
    ) -> Result<Success, PlanError> {
        let (import, znodes, is_last) = match step {
            ImportStep::Begin { zxid } => return self.begin_import(namespace, tree, *zxid),
            ImportStep::Add { import, znodes, is_last } => (*import, znodes, is_last),
        };
        if tree.import != Some(import) {
            return Err(TreeRejection::ImportEnded.into());
        }
        let mut draft = self.draft(namespace, tree);
        for znode in znodes {
            let invalid = |code| TreeRejection::InvalidZnode {
                path: znode.path.chars().take(QUOTED_PATH_CHARS).collect(),
                code,
            };
            split(draft.import(znode, import))?.map_err(invalid)?;
        }
        self.write_tree(namespace, draft.finish()?)?;
        tree.import = Some(import).filter(|_| !is_last);
        Ok(Success::Import { import, more: false })
    }

    fn begin_import(
        &mut self,
        namespace: &NamespaceName,
        tree: &mut Tree,
        zxid: u64,
    ) -> Result<Success, PlanError> {
        // The revision never goes back, so an import must leave enough revisions for later writes.
        if Revision::MAX.as_u64() / 2 < zxid {
            return Err(TreeRejection::ZxidTooHigh.into());
        }
        // Backwards, so that children come before their parents.
        let all = KeyRange::prefix(key::config_prefix(namespace, b""));
        let rows = self.rows.range_back(Table::ConfigHead, all.from(), all.to(), PAGE_ROWS_MAX)?;
        if tree.import.is_none() && SYSTEM.len() < rows.len() {
            return Err(TreeRejection::NotEmpty.into());
        }

        // Every later zxid must exceed the imported ones, which clients may use as fencing tokens.
        self.meta.revision = self.meta.revision.max(Revision::new(zxid));
        let mut draft = self.draft(namespace, tree);
        for (row, _) in &rows {
            let (_, key) = KeyReader::new(Table::ConfigHead, row).last_config()?;
            if !SYSTEM.contains(&key.as_str()) {
                draft.remove(key.as_str())?;
            }
        }
        self.write_tree(namespace, draft.finish()?)?;
        let import = *tree.import.insert(self.meta.revision);
        self.emit(import, Change::Tree { namespace: namespace.clone(), change: TreeChange::ImportBegan });
        Ok(Success::Import { import, more: rows.len() == PAGE_ROWS_MAX })
    }
}

impl<T: Tables> Draft<'_, T> {
    fn import(&mut self, znode: &ImportedZnode, import: Revision) -> Result<(), OpError> {
        let ImportedZnode { path, data, acl, stat } = znode;
        let is_past = [stat.czxid, stat.mzxid, stat.pzxid].iter().all(|it| (0..zxid(import)).contains(it));
        require(is_valid_path(path) && is_past && stat.ephemeral_owner == 0, Code::BAD_ARGUMENTS)?;
        // `cversion` has overflowed from 2^30 creations on.
        let creations = (stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2).cast_signed();
        // The children are counted again as they are inserted.
        let stat = Stat { num_children: 0, ..*stat };
        let acl = ZnodeAccess::SERVER.resolve(acl, self.level)?;
        let mut node = Znode { stat, acl, creations, ..Znode::default() };
        if let Some((parent, _)) = parent_and_name(path) {
            self.get(parent)?.ok_or(Code::NO_NODE)?;
            require(self.get(path)?.is_none(), Code::NODE_EXISTS)?;
            node.count_children(0, 0);
        } else {
            // The root exists already, and keeps its children.
            let root = self.known(path)?;
            node.name_bytes = root.name_bytes;
            node.count_children(0, root.stat.num_children);
        }
        Ok(self.insert(path, node, data.as_ref()).map(drop)?)
    }
}
