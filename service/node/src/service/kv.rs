//! Config keys: writes, transactions, and reads of the present and of the history.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::access::Resource;
use holdfast_core::domain::{
    Annotation, ChangeNote, Command, ConfigAt, ConfigEntry, ConfigHistory, ConfigItem, ConfigQuery,
    ConfigVersionView, DeleteConfig, Meta, Page, PutConfig, Rejection, ReplayKey, RollbackConfig, Success,
    Txn, TxnOp, TxnResult,
};
use holdfast_core::limits::{TXN_ANSWER_BYTES_MAX, VALUE_BYTES_MAX};
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::secrets::{ValueVisitor, visit_entries, visit_items};
use crate::service::write::Propose;
use crate::service::{Caller, PageRequest, Query, Result, Revised, Service, ServiceError};

/// The parts of a config write that are not in its command.
#[derive(Debug, Default)]
pub struct WriteOptions {
    /// The idempotency key.
    pub replay: Option<ReplayKey>,
    /// If not empty, the key must be at one of these revisions. This replaces the command's precondition.
    pub one_of: Vec<Revision>,
    /// The message for the history.
    pub message: String,
}

impl WriteOptions {
    pub(super) fn propose(self, command: Command) -> Propose {
        let command = command.annotated(Annotation { message: self.message, validated_at: None });
        Propose { command, replay: self.replay, one_of: self.one_of }
    }
}

/// A key after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyWrite {
    /// The revision that created the key.
    pub create_revision: Revision,
    pub mod_revision: Revision,
    /// The number of writes since the key was created.
    pub version: u64,
}

/// The result of a transaction.
#[derive(Debug)]
pub struct TxnOutcome {
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// The revision of its writes, if it made any.
    pub written_at: Option<Revision>,
    /// One result for each executed operation.
    pub results: Vec<TxnResult>,
}

fn key_write(Revised { value, revision }: Revised<Success>) -> Result<Revised<KeyWrite>> {
    let Success::ConfigPut { create_revision, mod_revision, version } = value else {
        return Err(ServiceError::unexpected(&value));
    };
    Ok(Revised { value: KeyWrite { create_revision, mod_revision, version }, revision })
}

impl Service {
    /// Writes a key.
    pub async fn put_config(
        &self,
        caller: &Caller,
        put: PutConfig,
        options: WriteOptions,
    ) -> Result<Revised<KeyWrite>> {
        key_write(self.write(caller, options.propose(Command::PutConfig(put))).await?)
    }

    /// Deletes a key.
    pub async fn delete_config(
        &self,
        caller: &Caller,
        delete: DeleteConfig,
        options: WriteOptions,
    ) -> Result<Revision> {
        Ok(self.write(caller, options.propose(Command::DeleteConfig(delete))).await?.revision)
    }

    /// Writes again the value that a key had at a revision.
    pub async fn rollback_config(
        &self,
        caller: &Caller,
        rollback: RollbackConfig,
        options: WriteOptions,
    ) -> Result<Revised<KeyWrite>> {
        key_write(self.write(caller, options.propose(Command::RollbackConfig(rollback))).await?)
    }

    /// Executes a transaction. The caller needs access to everything that either branch could touch.
    pub async fn txn(&self, caller: &Caller, txn: Txn, options: WriteOptions) -> Result<Revised<TxnOutcome>> {
        // Once it is applied, its response cannot be rejected.
        let bytes = |ops| self.bytes_of_gets(caller, &txn.namespace, ops);
        caller.permit.reserve_response(bytes(&txn.success)?.max(bytes(&txn.failure)?)).await?;
        let write = options.propose(Command::Txn(txn));
        let audited = self.authorize(caller, AccessRequest::Write(&write.command)).await?;
        let written = async {
            let written = self.on_leader(caller, &write).await?;
            if let Command::Txn(txn) = write.command.inner()
                && self.is_guarded(caller.requester(), &txn.namespace)
            {
                Box::pin(self.check_applied_txn(caller, txn, &written)).await?;
            }
            Ok(written)
        };
        let Revised { value, revision } = audited.finish(written.await)?;
        let Success::Txn { succeeded, revision: written_at, results } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        Ok(Revised { value: TxnOutcome { succeeded, written_at, results }, revision })
    }

    /// Checks the transaction of a viewer again, because a key may have become secret just before it was applied.
    async fn check_applied_txn(&self, caller: &Caller, txn: &Txn, applied: &Revised<Success>) -> Result<()> {
        let checked = self.reach(applied.revision).await.and_then(|()| {
            self.check_values(caller.requester(), &txn.namespace, |guard| guard.check_txn(txn))
        });
        if checked.is_err() && matches!(applied.value, Success::Txn { revision: Some(_), .. }) {
            return Err(ServiceError::unknown("the write was applied, but its result cannot be read", false));
        }
        checked
    }

    /// Estimates the values that operations will return. Writes in flight may enlarge them first.
    fn bytes_of_gets(&self, caller: &Caller, namespace: &NamespaceName, ops: &[TxnOp]) -> Result<usize> {
        let in_flight = caller.permit.account_body_bytes().min(VALUE_BYTES_MAX);
        let mut bytes = 0;
        for op in ops {
            let TxnOp::Get { key } = op else { continue };
            let stored = self
                .raft
                .read(|view| view.config_entry(namespace, key.clone()))?
                .map_or(0, |entry| entry.value_bytes);
            bytes += usize::try_from(stored).unwrap_or(VALUE_BYTES_MAX).max(in_flight);
        }
        Ok(bytes.min(TXN_ANSWER_BYTES_MAX))
    }
}

/// Checks that a namespace can be read at a revision, and returns the store's metadata.
fn check_readable(state: &StateAt<'_>, namespace: &NamespaceName, at: Option<Revision>) -> Result<Meta> {
    let meta = state.view.meta()?;
    if at.is_some_and(|at| meta.revision < at) {
        return Err(Rejection::FutureRevision { revision: meta.revision }.into());
    }
    state.check_namespace(namespace)?;
    Ok(meta)
}

fn item_at(
    state: &StateAt<'_>,
    namespace: &NamespaceName,
    key: &ConfigKey,
    at: Revision,
) -> Result<Option<ConfigItem>> {
    let oldest = state.view.compacted_revision(namespace)?;
    match state.view.config_at(namespace, key, at, oldest)? {
        ConfigAt::Item(item) => Ok(Some(item)),
        ConfigAt::Absent => Ok(None),
        ConfigAt::Compacted => Err(Rejection::RevisionCompacted { oldest }.into()),
    }
}

/// Reads one key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetConfig {
    /// The key's namespace.
    pub namespace: NamespaceName,
    pub key: ConfigKey,
    /// An earlier revision to read at.
    pub at: Option<Revision>,
}

impl Query for GetConfig {
    type Output = ConfigItem;
    const HAS_VALUES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Key(&self.namespace, &self.key)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<ConfigItem> {
        let Self { namespace, key, at } = self;
        check_readable(state, namespace, *at)?;
        let item = match at {
            None => state.view.config_get(namespace, key)?,
            Some(at) => item_at(state, namespace, key, *at)?,
        };
        item.ok_or_else(|| ServiceError::KeyNotFound(format!("the key {key} does not exist")))
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        visit_items([result], visit);
    }
}

/// Lists keys in order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListConfig {
    pub namespace: NamespaceName,
    pub page: PageRequest<ConfigKey>,
    /// An earlier revision to read at.
    pub at: Option<Revision>,
    /// Whether to include the values.
    pub with_values: bool,
}

impl Query for ListConfig {
    type Output = Page<ConfigEntry, ConfigKey>;
    const HAS_VALUES: bool = true;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.page.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<ConfigEntry, ConfigKey>> {
        let Self { namespace, page: PageRequest { prefix, after, limit }, at, with_values } = self;
        let meta = check_readable(state, namespace, *at)?;
        let at = at.unwrap_or(meta.revision);
        state.view.check_complete_under(namespace, prefix, at)??;
        let after = after.as_ref();
        let limit = *limit;
        let with_values = *with_values;
        Ok(state.view.config_list(&ConfigQuery {
            namespace,
            prefix,
            after,
            limit,
            at: Some(at),
            with_values,
        })?)
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        visit_entries(&mut result.items, visit);
    }
}

/// Lists the retained versions of a key, the newest first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetHistory {
    /// The key's namespace.
    pub namespace: NamespaceName,
    pub key: ConfigKey,
    /// The version before which the page begins. It pins nothing: versions that are compacted meanwhile are gone.
    pub before: Option<Revision>,
    /// The maximum number of versions.
    pub limit: usize,
}

/// A page of the versions of a key.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The versions.
    pub history: ConfigHistory,
    /// The callers and messages of those that have one, by revision.
    pub notes: BTreeMap<Revision, ChangeNote>,
}

impl Query for GetHistory {
    type Output = KeyHistory;
    const HAS_VALUES: bool = true;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Key(&self.namespace, &self.key)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<KeyHistory> {
        let Self { namespace, key, before, limit } = self;
        state.check_namespace(namespace)?;
        let history = state.aged(state.view.config_history(namespace, key, *before, *limit)?)?;
        if history.versions.is_empty() && before.is_none() {
            return Err(ServiceError::KeyNotFound(format!(
                "the key {key} has no versions in the retained history"
            )));
        }
        let mut notes = BTreeMap::new();
        for version in &history.versions {
            let (ConfigVersionView::Put { item: ConfigItem { mod_revision: revision, .. }, .. }
            | ConfigVersionView::Deleted { revision, .. }) = version;
            notes.extend(state.view.change_note(*revision)?.map(|note| (*revision, note)));
        }
        Ok(KeyHistory { history, notes })
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        for version in &mut result.history.versions {
            if let ConfigVersionView::Put { item, .. } = version {
                visit_items([item], visit);
            }
        }
    }
}

/// Reads the values of a key at two revisions, for a diff. A value is `None` if the key did not exist then.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ConfigVersions {
    /// The key's namespace.
    pub namespace: NamespaceName,
    pub key: ConfigKey,
    /// The first revision.
    pub from: Revision,
    /// The second revision, by default the current one.
    pub to: Option<Revision>,
}

impl Query for ConfigVersions {
    type Output = [Option<Bytes>; 2];
    const HAS_VALUES: bool = true;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Key(&self.namespace, &self.key)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<[Option<Bytes>; 2]> {
        let Self { namespace, key, from, to } = self;
        let meta = check_readable(state, namespace, Some(*from).max(*to))?;
        let value = |at| Ok::<_, ServiceError>(item_at(state, namespace, key, at)?.map(|item| item.value));
        match [value(*from)?, value(to.unwrap_or(meta.revision))?] {
            [None, None] => {
                Err(ServiceError::KeyNotFound(format!("the key {key} did not exist at either revision")))
            }
            values => Ok(values),
        }
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        for (value, at) in result.iter_mut().zip([self.from, self.to.unwrap_or(Revision::MAX)]) {
            value.iter_mut().for_each(|value| visit(&self.key, at, value));
        }
    }
}
