//! Schemas that are bound to key prefixes.
//!
//! The state machine stores a schema as opaque bytes, and never validates a value. The leader does that before it proposes,
//! and states the revision whose schemas it used. Apply rejects a write to a key with a schema that is newer than that.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::key_write::{KeyWrite, WritePlan};
use crate::domain::{
    Command, ConfigItem, Fault, Outcome, Rejection, Success, Table, Tables, View, tables::key, tables::record,
};
use crate::limits::SCHEMAS_MAX;
use crate::{ConfigKey, NamespaceName, Revision};

/// Binds a schema to a key prefix, or removes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSchema {
    pub namespace: NamespaceName,
    /// The key prefix; may be empty.
    pub prefix: String,
    /// The schema; `None` removes it.
    pub document: Option<Bytes>,
}

/// A bound schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The prefix of the keys that it applies to.
    pub prefix: String,
    /// The revision that bound it.
    pub revision: Revision,
    /// The schema, as it was sent.
    pub document: Bytes,
}

/// The prefixes of a namespace that have a schema, each with the revision that bound it.
pub type SchemaRevisions = BTreeMap<String, Revision>;

/// A value that a command may write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenValue {
    pub key: ConfigKey,
    pub value: Bytes,
    /// Their media type.
    pub content_type: String,
}

impl WrittenValue {
    pub(crate) fn of(item: &ConfigItem) -> Self {
        Self { key: item.key.clone(), value: item.value.clone(), content_type: item.content_type.clone() }
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the bound prefixes of a namespace.
    pub fn schema_revisions(&self, namespace: &NamespaceName) -> Result<SchemaRevisions, Fault> {
        Ok(record::read(self.tables(), Table::Schemas, &key::namespace(namespace))?.unwrap_or_default())
    }

    /// Returns the schema that is bound to exactly this prefix.
    pub fn schema(&self, namespace: &NamespaceName, prefix: &str) -> Result<Option<Schema>, Fault> {
        record::read(self.tables(), Table::SchemaDocument, &key::text_prefix(namespace, prefix))
    }

    /// Returns the values to validate for a command: those of both branches of a transaction, and those that a rollback
    /// would restore. A rollback that this state rejects has none.
    pub fn written_values(&self, command: &Command) -> Result<Vec<WrittenValue>, Fault> {
        let Some(plan) = self.plan(command)? else { return Ok(Vec::new()) };
        let values = plan.values().map(|(key, value, content_type)| WrittenValue {
            key: key.clone(),
            value: value.clone(),
            content_type: content_type.to_owned(),
        });
        Ok(values.collect())
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Binds or removes a schema. A command that changes nothing takes no revision.
    pub(crate) fn set_schema(&mut self, set: &SetSchema) -> Result<Outcome, Fault> {
        let SetSchema { namespace, prefix, document } = set;
        if self.namespace(namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let view = self.view();
        if view.tree(namespace)?.is_some() {
            return Ok(Err(Rejection::Tree(crate::domain::TreeRejection::OtherWriter)));
        }
        let mut bound = view.schema_revisions(namespace)?;
        let old = view.schema(namespace, prefix)?;
        let existed = old.is_some();
        if old.as_ref().map(|old| &old.document) == document.as_ref() {
            return Ok(Ok(Success::SchemaSet { revision: old.map(|old| old.revision), existed }));
        }
        if !existed && bound.len() >= SCHEMAS_MAX {
            return Ok(Err(Rejection::TooManySchemas { max: SCHEMAS_MAX as u64 }));
        }
        let revision = self.take_revision();
        let row = key::text_prefix(namespace, prefix);
        if let Some(document) = document.clone() {
            bound.insert(prefix.clone(), revision);
            self.rows.put(Table::SchemaDocument, row, &Schema { prefix: prefix.clone(), revision, document });
        } else {
            bound.remove(prefix);
            self.rows.delete(Table::SchemaDocument, row);
        }
        if bound.is_empty() {
            self.rows.delete(Table::Schemas, key::namespace(namespace));
        } else {
            self.rows.put(Table::Schemas, key::namespace(namespace), &bound);
        }
        Ok(Ok(Success::SchemaSet { revision: Some(revision), existed }))
    }

    /// Deletes the schemas of a namespace that is deleted.
    pub(crate) fn forget_schemas(&mut self, namespace: &NamespaceName) -> Result<(), Fault> {
        let bound = self.view().schema_revisions(namespace)?;
        for prefix in bound.keys() {
            self.rows.delete(Table::SchemaDocument, key::text_prefix(namespace, prefix));
        }
        if !bound.is_empty() {
            self.rows.delete(Table::Schemas, key::namespace(namespace));
        }
        Ok(())
    }

    /// Returns whether the leader validated every value that the command may write against the current schemas.
    pub(crate) fn is_validated(&self, plan: &WritePlan<'_>, command: &Command) -> Result<bool, Fault> {
        let namespace = plan.write.namespace();
        let bound = self.view().schema_revisions(namespace)?;
        if bound.is_empty() {
            return Ok(true);
        }
        let validated =
            command.annotation().and_then(|annotation| annotation.validated_at).unwrap_or_default();
        for (key, ..) in plan.values() {
            let applying = bound.iter().filter(|(prefix, _)| key.has_prefix(prefix));
            let Some(newest) = applying.map(|(_, revision)| *revision).max() else { continue };
            // The values of a rollback depend on the state, so the leader must have seen this one.
            let was_seen = match plan.write {
                KeyWrite::Rollback(rollback) => rollback.to <= validated,
                KeyWrite::RollbackPrefix(rollback) => {
                    Some(rollback.to) < self.view().newest_version(namespace, key, validated)?
                }
                KeyWrite::Put(_)
                | KeyWrite::Delete(_)
                | KeyWrite::Txn(_)
                | KeyWrite::Batch(_)
                | KeyWrite::Etcd(..) => true,
            };
            if validated < newest || !was_seen {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
