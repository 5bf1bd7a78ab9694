//! Keeps a tree in step with the commands that know only keys and sessions.

use super::draft::ANY_VERSION;
use super::{TreeRejection, ZnodeAccess, ZnodeOp, split};
use crate::domain::entry::Entry;
use crate::domain::key_write::{KeyChange, KeyWrite};
use crate::domain::keys::prefix::PlanError;
use crate::domain::{Fault, PutConfig, Table, Tables};
use crate::{ConfigKey, NamespaceName, Revision};

impl<T: Tables> Entry<'_, '_, T> {
    /// If the namespace is a tree, makes a write of keys a `setData` or rejects it. Returns the revision that it took.
    /// No other check may follow.
    pub(crate) fn write_as_znode(
        &mut self,
        write: KeyWrite<'_>,
        changes: &[KeyChange],
    ) -> Result<Option<Revision>, PlanError> {
        let namespace = write.namespace();
        let Some(tree) = self.view().tree(namespace)?.filter(|_| !changes.is_empty()) else {
            return Ok(None);
        };
        let (
            KeyWrite::Put(PutConfig { session: None, .. }) | KeyWrite::Rollback(_),
            [KeyChange { key, new: Some(new), .. }],
        ) = (write, changes)
        else {
            return Err(TreeRejection::OtherWriter.into());
        };
        let op =
            ZnodeOp::SetData { path: key.to_string(), data: Some(new.value.clone()), version: ANY_VERSION };
        let mut draft = self.draft(namespace, &tree);
        if !split(draft.run(&op, &ZnodeAccess::SERVER))?.is_ok_and(|(_, stat)| stat.ephemeral_owner == 0) {
            return Err(TreeRejection::OtherWriter.into());
        }
        self.write_tree(namespace, draft.without_keys())?;
        Ok(Some(self.meta.revision))
    }

    /// Deletes the rows of a ZooKeeper session that ends, and those of its znodes. The caller deletes their keys.
    pub(crate) fn end_tree_session(
        &mut self,
        session: i64,
        keys: &[(NamespaceName, ConfigKey)],
        revision: Revision,
    ) -> Result<(), Fault> {
        self.rows.delete(Table::TreeSession, session.to_be_bytes().to_vec());
        if self.rows.get(Table::TreeCredential, &session.to_be_bytes())?.is_some() {
            self.rows.delete(Table::TreeCredential, session.to_be_bytes().to_vec());
        }
        // It can own no other keys.
        let Some((namespace, _)) = keys.first() else { return Ok(()) };
        let mut draft = self.draft(namespace, &self.view().tree(namespace)?.unwrap_or_default());
        // The znodes go at the revision that ends the session, like their keys.
        draft.revision = revision;
        keys.iter().try_for_each(|(_, key)| draft.remove(key.as_str()))?;
        self.write_tree(namespace, draft.without_keys())
    }
}
