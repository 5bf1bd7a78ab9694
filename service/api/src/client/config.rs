//! Calls on config items.

use bytes::Bytes;
use reqwest::{
    Method,
    header::{CONTENT_TYPE, ETAG},
};

use crate::{
    claims::ContestKind,
    client::{
        Answer, Call, Client, ClientError, InvalidRequest, ProtocolError, Replay, read_headers,
        transport::CallResponse,
    },
    config::{
        AnnotatedHistory, ConfigDiff, ConfigHistory, ConfigList, ConfigWrite, ETag, RollbackRequest,
        TxnAnswer, TxnRequest, WriteGuard,
    },
    header, path,
    query::{DiffQuery, HistoryQuery, ListQuery, PutQuery, ReadQuery, with_parameter},
};

/// The value of a config item, with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigValue {
    /// The value, exactly as it was written.
    pub bytes: Bytes,
    /// The media type of the value.
    pub content_type: Option<String>,
    /// The revision at which this version was written.
    pub mod_revision: u64,
}

/// The result of [`Client::put_config`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigWritten {
    /// The revision of the write.
    pub mod_revision: u64,
    /// Whether the write created the item.
    pub created: bool,
}

/// A precondition on the item, for compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WriteCondition {
    /// Write unconditionally.
    #[default]
    None,
    /// Write only if the item does not exist.
    Absent,
    /// Write only if the item exists.
    Present,
    /// Write only if the item exists and has this `mod_revision`.
    Revision(ETag),
}

/// The idempotency key of a write, which makes it safe to retry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum IdempotencyKey {
    /// The client generates a random key for this call.
    #[default]
    Random,
    /// The caller supplies the key, and can use it to repeat the call even after a crash.
    Given(String),
    /// No key. If a response is lost, the call is not retried and fails with [`ClientError::OutcomeUnknown`].
    Without,
}

/// Options for a config write, delete or rollback.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WriteOptions {
    /// The precondition on the item.
    pub condition: WriteCondition,
    /// Write only while this lock or election is held with this fencing token.
    pub guard: Option<WriteGuard>,
    /// The manager of the item, such as a controller. `None` leaves the item unmanaged.
    pub managed_by: Option<String>,
    /// Makes the item ephemeral: it is deleted when this session ends. Only valid for
    /// [`put_config`](Client::put_config).
    pub session: Option<String>,
    /// The idempotency key, which makes the call safe to retry.
    pub idempotency_key: IdempotencyKey,
}

/// Options for a transaction or a batch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TxnOptions {
    /// Run the transaction only while this lock or election is held with this fencing token. Otherwise
    /// neither branch runs.
    pub guard: Option<WriteGuard>,
    /// The idempotency key, which makes the call safe to retry.
    pub idempotency_key: IdempotencyKey,
}

/// Returns whether the server accepts a key without the parameter `any_key`.
fn is_path(key: &str) -> bool {
    key.len() <= 1_024
        && !key.contains(char::is_control)
        && !key.split('/').any(|segment| matches!(segment, "" | "." | ".."))
}

impl Client {
    /// Returns a client that also accepts keys that are not paths, as etcd clients write them, and shares this client's
    /// connections.
    #[must_use]
    pub fn with_any_key(&self) -> Self {
        Self { any_key: true, ..self.clone() }
    }

    /// Adds `any_key` to the target of a request that names keys, if this client allows any key.
    pub(super) fn for_keys(&self, target: String) -> String {
        with_parameter(target, "any_key", self.any_key.then_some(true))
    }

    /// Returns the target of a route for one key.
    fn key_target(&self, route: fn(&str, &str) -> String, namespace: &str, key: &str, query: &str) -> String {
        if !self.any_key || is_path(key) {
            return route(namespace, key) + query;
        }
        // One segment, which no URL parser or proxy normalizes. They would also resolve dots that are percent-encoded.
        let key = if matches!(key, "." | "..") { key.replace('.', "\u{1a}2e") } else { key.to_owned() };
        with_parameter(route(namespace, "") + &path::segment(&key) + query, "any_key", Some(true))
    }

    /// Publishes a value, such as an address, as the leader of an election. The value is removed when that
    /// leadership ends.
    ///
    /// # Errors
    /// `stale-token` if the token is not the current leader's, `too-large`, or any other [`ClientError`].
    pub async fn publish(
        &self,
        namespace: &str,
        election: &str,
        fencing_token: u64,
        value: impl Into<Bytes>,
        content_type: &str,
    ) -> Result<Answer<()>, ClientError> {
        let guard =
            WriteGuard { kind: ContestKind::Election, name: election.to_owned(), token: fencing_token };
        let options = WriteOptions { guard: Some(guard), ..WriteOptions::default() };
        let path = path::election_value(namespace, election);
        let mut call = self
            .guarded_write(namespace, Method::PUT, path, &options)?
            .with_header("Content-Type", content_type)?;
        call.wire.body = Some(value.into());
        self.empty(call).await
    }

    /// Reads a config item.
    ///
    /// # Errors
    /// `key-not-found`, `revision-compacted`, `future-revision`, or any other [`ClientError`].
    pub async fn get_config(
        &self,
        namespace: &str,
        key: &str,
        query: &ReadQuery,
    ) -> Result<Answer<ConfigValue>, ClientError> {
        let call = Call::get(self.key_target(path::config_key, namespace, key, &query.to_query_string()));
        read_value(&self.send(call).await?)
    }

    /// Reads a config item if it has changed. The value is `None` if its revision is still `known`.
    ///
    /// # Errors
    /// See [`get_config`](Self::get_config).
    pub async fn get_config_if_changed(
        &self,
        namespace: &str,
        key: &str,
        known: ETag,
        query: &ReadQuery,
    ) -> Result<Answer<Option<ConfigValue>>, ClientError> {
        let call = Call::get(self.key_target(path::config_key, namespace, key, &query.to_query_string()))
            .with_header("If-None-Match", &known.to_string())?;
        let reply = self.send(call).await?;
        if reply.wire.status == 304 {
            return Ok(read_headers(&reply).map(|()| None));
        }
        Ok(read_value(&reply)?.map(Some))
    }

    /// Writes a config item.
    ///
    /// # Errors
    /// `revision-mismatch`, `stale-token`, `too-large`, or any other [`ClientError`]. For an ephemeral item
    /// also `session-not-found`, `session-expired`, and `overloaded` if the session cannot own more items.
    pub async fn put_config(
        &self,
        namespace: &str,
        key: &str,
        value: impl Into<Bytes>,
        content_type: &str,
        options: &WriteOptions,
    ) -> Result<Answer<ConfigWritten>, ClientError> {
        let query = PutQuery { session: options.session.clone() };
        let path = self.key_target(path::config_key, namespace, key, &query.to_query_string());
        let mut call = self
            .config_write(namespace, Method::PUT, path, options)?
            .with_header("Content-Type", content_type)?;
        call.wire.body = Some(value.into());
        let reply = self.send(call).await?;
        let mod_revision = etag(&reply)?.0;
        let created = reply.wire.status == 201;
        Ok(read_headers(&reply).map(|()| ConfigWritten { mod_revision, created }))
    }

    /// Deletes a config item. Deleting an item that does not exist succeeds, unless the condition requires it
    /// to exist.
    ///
    /// # Errors
    /// `revision-mismatch`, `stale-token`, or any other [`ClientError`].
    pub async fn delete_config(
        &self,
        namespace: &str,
        key: &str,
        options: &WriteOptions,
    ) -> Result<Answer<()>, ClientError> {
        refuse_session(options)?;
        self.empty(self.config_write(
            namespace,
            Method::DELETE,
            self.key_target(path::config_key, namespace, key, ""),
            options,
        )?)
        .await
    }

    /// Returns one page of a key's versions, newest first.
    ///
    /// # Errors
    /// `key-not-found` if no version is retained, or any other [`ClientError`].
    pub async fn config_history(
        &self,
        namespace: &str,
        key: &str,
        query: &HistoryQuery,
    ) -> Result<Answer<ConfigHistory>, ClientError> {
        self.json(Call::get(self.key_target(path::history, namespace, key, &query.to_query_string()))).await
    }

    /// Returns one page of a key's versions, newest first, each with its caller and message.
    ///
    /// # Errors
    /// See [`config_history`](Self::config_history).
    pub async fn annotated_history(
        &self,
        namespace: &str,
        key: &str,
        query: &HistoryQuery,
    ) -> Result<Answer<AnnotatedHistory>, ClientError> {
        self.json(Call::get(self.key_target(path::history, namespace, key, &query.to_query_string()))).await
    }

    /// Returns the difference between two versions of a key.
    ///
    /// # Errors
    /// `key-not-found` if the key existed at neither revision, `revision-compacted`, `future-revision`, or
    /// any other [`ClientError`].
    pub async fn diff_config(
        &self,
        namespace: &str,
        key: &str,
        query: &DiffQuery,
    ) -> Result<Answer<ConfigDiff>, ClientError> {
        self.json(Call::get(self.key_target(path::diff, namespace, key, &query.to_query_string()))).await
    }

    /// Restores the value and content type that a key had at an earlier revision, as a new version.
    ///
    /// # Errors
    /// `key-not-found` if the key did not exist at that revision, `revision-compacted`, `future-revision`,
    /// `revision-mismatch`, `stale-token`, or any other [`ClientError`].
    pub async fn rollback_config(
        &self,
        namespace: &str,
        key: &str,
        request: &RollbackRequest,
        options: &WriteOptions,
    ) -> Result<Answer<ConfigWrite>, ClientError> {
        refuse_session(options)?;
        let call = self.config_write(
            namespace,
            Method::POST,
            self.key_target(path::rollback, namespace, key, ""),
            options,
        )?;
        self.json(call.with_json(request)).await
    }

    /// Runs a transaction: atomically evaluates the compares and executes one of the two branches.
    ///
    /// A failed compare is not an error; check [`TxnAnswer::succeeded`].
    ///
    /// # Errors
    /// `invalid-field` with a pointer to the field, `stale-token`, `too-large`, `session-not-found`,
    /// `session-expired`, or any other [`ClientError`].
    pub async fn txn(
        &self,
        namespace: &str,
        request: &TxnRequest,
        options: &TxnOptions,
    ) -> Result<Answer<TxnAnswer>, ClientError> {
        let TxnOptions { guard, idempotency_key } = options.clone();
        let options = WriteOptions { guard, idempotency_key, ..WriteOptions::default() };
        let call =
            self.config_write(namespace, Method::POST, self.for_keys(path::txn(namespace)), &options)?;
        self.json(call.with_json(request)).await
    }

    /// Returns one page of config items.
    ///
    /// # Errors
    /// `revision-compacted` if the list's revision has been compacted, or any other [`ClientError`].
    pub async fn list_config(
        &self,
        namespace: &str,
        query: &ListQuery,
    ) -> Result<Answer<ConfigList>, ClientError> {
        self.json(Call::get(path::config(namespace) + &query.to_query_string())).await
    }

    /// Returns a write with this client's message. It is a query parameter, because a header could be dropped silently.
    pub(super) fn config_write(
        &self,
        namespace: &str,
        method: Method,
        path: String,
        options: &WriteOptions,
    ) -> Result<Call, ClientError> {
        self.guarded_write(
            namespace,
            method,
            with_parameter(path, "message", self.message.as_deref()),
            options,
        )
    }

    /// Builds a write that names the cluster of its guard, if this client has that grant.
    fn guarded_write(
        &self,
        namespace: &str,
        method: Method,
        path: String,
        options: &WriteOptions,
    ) -> Result<Call, ClientError> {
        let call = write_call(method, path, options)?;
        match options.guard.as_ref().and_then(|guard| self.transport.grants.cluster_of(namespace, guard)) {
            Some(cluster) => call.with_header(header::GUARD_CLUSTER, &cluster),
            None => Ok(call),
        }
    }
}

/// Rejects a session on a write other than a put, instead of ignoring it.
fn refuse_session(options: &WriteOptions) -> Result<(), ClientError> {
    match options.session {
        None => Ok(()),
        Some(_) => Err(ClientError::InvalidRequest(InvalidRequest::Session)),
    }
}

fn write_call(method: Method, path: String, options: &WriteOptions) -> Result<Call, ClientError> {
    // The session is part of the path of a put.
    let WriteOptions { condition, guard, managed_by, idempotency_key, session: _ } = options;
    let mut call = match idempotency_key {
        IdempotencyKey::Random => Call::keyed(method, path),
        IdempotencyKey::Given(key) => {
            Call::new(method, path, Replay::ByKey).with_header(header::IDEMPOTENCY_KEY, key)?
        }
        IdempotencyKey::Without => Call::new(method, path, Replay::Never),
    };
    call = match condition {
        WriteCondition::None => call,
        WriteCondition::Absent => call.with_header("If-None-Match", "*")?,
        WriteCondition::Present => call.with_header("If-Match", "*")?,
        WriteCondition::Revision(etag) => call.with_header("If-Match", &etag.to_string())?,
    };
    if let Some(guard) = guard {
        call = call.with_header(header::GUARD, &guard.to_string())?;
    }
    if let Some(managed_by) = managed_by {
        call = call.with_header(header::MANAGED_BY, managed_by)?;
    }
    Ok(call)
}

fn read_value(reply: &CallResponse) -> Result<Answer<ConfigValue>, ClientError> {
    let value = ConfigValue {
        bytes: reply.wire.body.clone(),
        content_type: reply
            .wire
            .headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .map(ToOwned::to_owned),
        mod_revision: etag(reply)?.0,
    };
    Ok(read_headers(reply).map(|()| value))
}

fn etag(reply: &CallResponse) -> Result<ETag, ClientError> {
    reply
        .wire
        .headers
        .get(ETAG)
        .and_then(|value| value.to_str().ok())
        // A proxy that compresses the body weakens the tag, which still names the revision.
        .and_then(|text| text.strip_prefix("W/").unwrap_or(text).parse().ok())
        .ok_or(ClientError::Protocol { status: reply.wire.status, detail: ProtocolError::Header("ETag") })
}
