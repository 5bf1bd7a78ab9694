//! Many config keys at once: batches, and the deletion, rollback, diff and history of a prefix.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::config::{
    BatchPut, BatchRequest, BatchResult, KeyChange, PrefixDiff, PrefixHistory, PrefixRevision,
    RollbackRequest,
};
use holdfast_api::query::{ListQuery, PrefixDiffQuery, PrefixHistoryQuery, PrefixWriteQuery};
use holdfast_core::domain::{self, BatchOutcome, BatchValue, KeyDiff, RollbackPrefix, WriteBatch};
use holdfast_core::{ConfigKey, NamespaceName, Revision, limits};
use holdfast_node::service::{DiffPrefix, GetPrefixHistory, Revised};
use http::StatusCode;

use crate::error::{self, ApiError};
use crate::read::{self, PageParams};
use crate::request::conditions::{self, MessageQuery};
use crate::request::{self, Context, invalid_field};
use crate::txn::{self, named};
use crate::{App, item, respond};

/// `POST …/batch`.
pub(crate) async fn batch(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::with_keys(request);
    let namespace = request::namespace(namespace)?;
    let MessageQuery { message } = read::query(&context)?;
    let text = request::json_text(&context, body, request::BATCH_BODY_BYTES_MAX).await?;
    let caller = Arc::clone(&context.caller);
    caller.permit().reserve_decoded(request::parsed_bytes(text.len())).await?;
    // Parsing and hashing megabytes would block the runtime.
    let parsed = tokio::task::spawn_blocking(move || {
        let (sent, text) = request::parse_json(text)?;
        let options = conditions::options(&context, &namespace, &text, message)?;
        Ok::<_, ApiError>((validate(namespace, sent, &context)?, options))
    });
    let failed = |_| error::overloaded("failed to parse the batch; nothing was changed");
    let (batch, options) = parsed.await.map_err(failed)??;
    // What is left counts as the body.
    caller.permit().reserve_decoded(0).await?;
    Ok(result(app.service.write_batch(&caller, batch, options).await?))
}

fn validate(namespace: NamespaceName, sent: BatchRequest, context: &Context) -> Result<WriteBatch, ApiError> {
    let guard = context.guard()?;
    let BatchRequest { put, delete, prefix, prune, unchanged_since } = sent;
    if prefix.is_some() != (prune || unchanged_since.is_some()) {
        let why = if prefix.is_some() {
            "prefix is only the scope of prune and unchanged_since; give complete keys in put and delete"
        } else {
            "prune and unchanged_since require a prefix; the empty prefix is the whole namespace"
        };
        return Err(invalid_field("/prefix", why));
    }
    let prefix =
        read::prefix(prefix.unwrap_or_default()).map_err(|error| error.map(|p| p.with_pointer("/prefix")))?;
    for (pointer, length) in [("/put", put.len()), ("/delete", delete.len())] {
        if length > limits::BATCH_KEYS_MAX {
            let why = format!("the list has {length} keys; the limit is {}", limits::BATCH_KEYS_MAX);
            return Err(ApiError::new(ErrorCode::TooLarge, why).map(|p| p.with_pointer(pointer)));
        }
    }
    let mut changes = BTreeMap::new();
    let mut add = |pointer: String, key: String, value: Option<BatchValue>| {
        let key = named(&pointer, context.key(key))?;
        if changes.contains_key(&key) {
            return Err(invalid_field(
                &pointer,
                format!("the key {key} appears more than once in this batch"),
            ));
        }
        changes.insert(key, value);
        Ok(())
    };
    for (at, BatchPut { key, value, content_type, managed_by }) in put.into_iter().enumerate() {
        // An import must take every value that an etcd client can have written.
        let value =
            txn::value(&format!("/put/{at}"), value, limits::BATCH_BYTES_MAX, content_type, managed_by)?;
        add(format!("/put/{at}/key"), key, Some(value))?;
    }
    for (at, key) in delete.into_iter().enumerate() {
        add(format!("/delete/{at}"), key, None)?;
    }
    Ok(WriteBatch {
        namespace,
        changes,
        prefix,
        prune,
        unchanged_since: unchanged_since.map(Revision::new),
        guard,
    })
}

fn result(Revised { value, revision }: Revised<BatchOutcome>) -> Response {
    let BatchOutcome { revision: written_at, created, updated, deleted, unchanged, skipped } = value;
    let written_at = written_at.unwrap_or(revision).as_u64();
    let result = BatchResult { revision: written_at, created, updated, deleted, unchanged, skipped };
    respond::json(StatusCode::OK, &result, revision)
}

/// Parses the query of a write. An empty prefix needs confirmation, because it is often an unset variable.
fn write_query(context: &Context) -> Result<(String, Option<Revision>, Option<String>), ApiError> {
    let PrefixWriteQuery { prefix, all, unchanged_since, message } = read::query(context)?;
    if prefix.is_empty() && !all {
        let why =
            "the prefix is empty, which matches every key of the namespace; add all=true if that is intended";
        return Err(ApiError::new(ErrorCode::InvalidField, why));
    }
    Ok((read::prefix(prefix)?, unchanged_since.map(Revision::new), message))
}

/// `DELETE …/prefix?prefix=`.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let (prefix, unchanged_since, message) = write_query(&context)?;
    let guard = context.guard()?;
    let options = conditions::options(&context, &namespace, b"", message)?;
    let batch =
        WriteBatch { namespace, changes: BTreeMap::new(), prefix, prune: true, unchanged_since, guard };
    Ok(result(app.service.write_batch(&context.caller, batch, options).await?))
}

/// `POST …/prefix/rollback?prefix=`.
pub(crate) async fn rollback(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let (prefix, unchanged_since, message) = write_query(&context)?;
    let (RollbackRequest { to_revision }, sent) = request::json(&context, body).await?;
    let guard = context.guard()?;
    let options = conditions::options(&context, &namespace, &sent, message)?;
    let rollback =
        RollbackPrefix { namespace, prefix, to: Revision::new(to_revision), unchanged_since, guard };
    Ok(result(app.service.rollback_prefix(&context.caller, rollback, options).await?))
}

/// `GET …/prefix/diff?prefix=`: a page of the keys that differ, all pages up to the revision of the first.
pub(crate) async fn diff(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let PrefixDiffQuery { prefix, from, to, limit, cursor, consistency, min_revision } =
        read::query(&context)?;
    let list = ListQuery {
        prefix: Some(prefix),
        limit,
        cursor,
        values: true,
        at_revision: to,
        consistency,
        min_revision,
    };
    let page = PageParams::from_parameters(list)?;
    let query = DiffPrefix {
        namespace,
        page: page.request(ConfigKey::from_text)?,
        from: Revision::new(from),
        to: page.at,
    };
    let Revised { value, revision } = app.service.read(&context.caller, page.mode, query).await?;
    let to = page.at.unwrap_or(revision);
    let change = |KeyDiff { key, from, to }| KeyChange {
        key: key.into(),
        from: from.map(item::of_item),
        to: to.map(item::of_item),
    };
    let changes = value.items.into_iter().map(change).collect();
    let next_cursor = read::next_cursor(value.next, to);
    let diff = PrefixDiff { prefix: page.prefix, from, to: to.as_u64(), changes, next_cursor };
    respond::page(&context, diff, revision).await
}

/// `GET …/prefix/history?prefix=`: the revisions that are kept, the newest first.
pub(crate) async fn history(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let PrefixHistoryQuery { prefix, limit, cursor, consistency, min_revision } = read::query(&context)?;
    let prefix = read::prefix(prefix)?;
    let mode = read::mode_of(consistency, min_revision)?;
    let before = cursor.map(|text| read::revision_cursor(&text)).transpose()?;
    let query =
        GetPrefixHistory { namespace, prefix: prefix.clone(), before, limit: read::row_limit(limit)? };
    let Revised { value, revision } = app.service.read(&context.caller, mode, query).await?;
    let history = PrefixHistory {
        prefix,
        revisions: value.items.into_iter().map(revision_view).collect(),
        revision: revision.as_u64(),
        next_cursor: value.next.map(|before| before.to_string()),
    };
    respond::page(&context, history, revision).await
}

fn revision_view(changes: domain::PrefixRevision) -> PrefixRevision {
    let domain::PrefixRevision { revision, age_ms, created, updated, deleted, first_key, note } = changes;
    let revision = revision.as_u64();
    let first_key = first_key.into();
    let note = item::of_note(note);
    PrefixRevision { revision, age_ms, created, updated, deleted, first_key, note }
}
