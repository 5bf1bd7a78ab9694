//! Calls on many config keys at once, and on the schemas of prefixes.

use reqwest::Method;
use serde_json::Value;

use crate::{
    client::{Answer, Call, Client, ClientError, IdempotencyKey, TxnOptions, WriteOptions},
    config::{
        BatchRequest, BatchResult, ConfigSchema, PrefixDiff, PrefixHistory, RollbackRequest, SchemaList,
        SchemaReport, WriteGuard, ZnodeImport, ZnodeImportId,
    },
    path,
    query::{PrefixDiffQuery, PrefixHistoryQuery, with_parameter},
};

/// Options for the deletion or rollback of a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PrefixOptions {
    /// Confirms an empty prefix, which matches every key of the namespace and is rejected otherwise.
    pub all: bool,
    /// Write only if no key with the prefix was written or deleted after this revision.
    pub unchanged_since: Option<u64>,
    /// Write only while this lock or election is held with this fencing token.
    pub guard: Option<WriteGuard>,
    /// The idempotency key, which makes the call safe to retry.
    pub idempotency_key: IdempotencyKey,
}

impl Client {
    /// Sends one step of the import of a ZooKeeper tree.
    ///
    /// # Errors
    /// `namespace-not-empty` if the namespace is no unused tree, or any other [`ClientError`].
    pub async fn import_znodes(
        &self,
        namespace: &str,
        step: &ZnodeImport,
    ) -> Result<Answer<ZnodeImportId>, ClientError> {
        self.json(
            Call::new(Method::POST, format!("{}/znodes", path::namespace(namespace)), super::Replay::Never)
                .with_json(step),
        )
        .await
    }

    /// Writes and deletes many keys atomically, in one revision.
    ///
    /// # Errors
    /// `invalid-field` with a pointer to the field or with a schema violation, `revision-mismatch`,
    /// `revision-compacted`, `stale-token`, `too-large`, or any other [`ClientError`].
    pub async fn write_batch(
        &self,
        namespace: &str,
        request: &BatchRequest,
        options: &TxnOptions,
    ) -> Result<Answer<BatchResult>, ClientError> {
        let TxnOptions { guard, idempotency_key } = options.clone();
        let options = WriteOptions { guard, idempotency_key, ..WriteOptions::default() };
        let target = self.for_keys(path::batch(namespace));
        self.json(self.config_write(namespace, Method::POST, target, &options)?.with_json(request)).await
    }

    /// Deletes all keys that start with a prefix atomically, in one revision.
    ///
    /// # Errors
    /// `revision-mismatch`, `stale-token`, `too-large`, or any other [`ClientError`].
    pub async fn delete_prefix(
        &self,
        namespace: &str,
        prefix: &str,
        options: &PrefixOptions,
    ) -> Result<Answer<BatchResult>, ClientError> {
        self.json(self.prefix_write(namespace, Method::DELETE, path::prefix(namespace), prefix, options)?)
            .await
    }

    /// Restores the keys that start with a prefix to an earlier revision atomically, as one new revision.
    /// Ephemeral and managed keys are left as they are.
    ///
    /// # Errors
    /// `revision-compacted`, `future-revision`, `revision-mismatch`, `stale-token`, `too-large`,
    /// `invalid-field` with a schema violation, or any other [`ClientError`].
    pub async fn rollback_prefix(
        &self,
        namespace: &str,
        prefix: &str,
        request: &RollbackRequest,
        options: &PrefixOptions,
    ) -> Result<Answer<BatchResult>, ClientError> {
        let call =
            self.prefix_write(namespace, Method::POST, path::prefix_rollback(namespace), prefix, options)?;
        self.json(call.with_json(request)).await
    }

    fn prefix_write(
        &self,
        namespace: &str,
        method: Method,
        path: String,
        prefix: &str,
        options: &PrefixOptions,
    ) -> Result<Call, ClientError> {
        let PrefixOptions { all, unchanged_since, guard, idempotency_key } = options.clone();
        let path = with_parameter(with_prefix(path, prefix), "all", all.then_some(true));
        let path = with_parameter(path, "unchanged_since", unchanged_since);
        self.config_write(
            namespace,
            method,
            path,
            &WriteOptions { guard, idempotency_key, ..WriteOptions::default() },
        )
    }

    /// Returns one page of the keys with a prefix that differ between two revisions.
    ///
    /// # Errors
    /// `revision-compacted`, `future-revision`, or any other [`ClientError`].
    pub async fn diff_prefix(
        &self,
        namespace: &str,
        query: &PrefixDiffQuery,
    ) -> Result<Answer<PrefixDiff>, ClientError> {
        self.json(Call::get(path::prefix_diff(namespace) + &query.to_query_string())).await
    }

    /// Returns one page of the revisions that changed keys with a prefix, newest first.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn prefix_history(
        &self,
        namespace: &str,
        query: &PrefixHistoryQuery,
    ) -> Result<Answer<PrefixHistory>, ClientError> {
        self.json(Call::get(path::prefix_history(namespace) + &query.to_query_string())).await
    }

    /// Binds a JSON Schema to a prefix, and reports the existing values that do not fit it.
    ///
    /// # Errors
    /// `invalid-field` if the schema is invalid, `too-large`, or any other [`ClientError`].
    pub async fn put_schema(
        &self,
        namespace: &str,
        prefix: &str,
        schema: &Value,
    ) -> Result<Answer<SchemaReport>, ClientError> {
        self.json(Call::keyed(Method::PUT, with_prefix(path::schema(namespace), prefix)).with_json(schema))
            .await
    }

    /// Returns the schema that is bound to exactly this prefix.
    ///
    /// # Errors
    /// `key-not-found` if there is none, or any other [`ClientError`].
    pub async fn get_schema(
        &self,
        namespace: &str,
        prefix: &str,
    ) -> Result<Answer<ConfigSchema>, ClientError> {
        self.json(Call::get(with_prefix(path::schema(namespace), prefix))).await
    }

    /// Returns the schemas of a namespace.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_schemas(&self, namespace: &str) -> Result<Answer<SchemaList>, ClientError> {
        self.json(Call::get(path::schemas(namespace))).await
    }

    /// Removes the schema of a prefix.
    ///
    /// # Errors
    /// `key-not-found` if there is none, or any other [`ClientError`].
    pub async fn delete_schema(&self, namespace: &str, prefix: &str) -> Result<Answer<()>, ClientError> {
        self.empty(Call::keyed(Method::DELETE, with_prefix(path::schema(namespace), prefix))).await
    }
}

fn with_prefix(target: String, prefix: &str) -> String {
    with_parameter(target, "prefix", Some(prefix))
}
