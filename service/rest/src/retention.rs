//! The retention of the config history, and erasing from it.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::config::{self as api, EraseRequest, EraseResult, RetentionChange};
use holdfast_core::domain::{Erase, EraseCursor, KeySpan, Retention, RetentionRules};
use holdfast_core::{ConfigKey, NamespaceName, limits};
use holdfast_node::service::{GetRetention, Revised};
use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::Deserialize;

use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::txn::named;
use crate::{App, read, respond};

fn scope(namespace: Option<Path<String>>) -> Result<Option<NamespaceName>, ApiError> {
    namespace.map(|Path(name)| request::namespace(name)).transpose()
}

fn view(
    app: &App,
    namespace: Option<&NamespaceName>,
    Revised { value, revision }: Revised<RetentionRules>,
) -> Result<Response, ApiError> {
    let is_set = value.own.etcd_compact_frees.is_some();
    let mut view = retention_of(value);
    view.etcd_compact_refused =
        !is_set && !view.etcd_compact_frees && app.service.lacks_compaction_mode(namespace)?;
    Ok(respond::json(StatusCode::OK, &view, revision))
}

fn retention_of(value: RetentionRules) -> api::Retention {
    let RetentionRules { versions, age_ms, bytes, etcd_compact_frees, own } = value;
    let mut view = api::Retention::default();
    view.versions = versions;
    view.age_ms = age_ms;
    view.bytes = bytes;
    view.etcd_compact_frees = etcd_compact_frees;
    let own = [
        ("versions", own.versions),
        ("age_ms", own.age_ms),
        ("bytes", own.bytes),
        ("etcd_compact_frees", own.etcd_compact_frees.map(u64::from)),
    ];
    view.inherited =
        own.into_iter().filter(|(_, own)| own.is_none()).map(|(name, _)| name.to_owned()).collect();
    view
}

/// `GET …/retention`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    namespace: Option<Path<String>>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = scope(namespace)?;
    let rules =
        app.service.read(&context.caller, read::mode(&context)?, GetRetention(namespace.clone())).await?;
    view(&app, namespace.as_ref(), rules)
}

/// `POST …/retention`.
pub(crate) async fn set(
    State(app): State<Arc<App>>,
    namespace: Option<Path<String>>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let namespace = scope(namespace)?;
    if namespace.is_none() {
        app.service.cluster_admin(&context.caller).await?;
    }
    let (RetentionChange { versions, age_ms, bytes, etcd_compact_frees, dry_run, .. }, _) =
        request::json(&context, body).await?;
    let checked = |pointer, number: Option<u64>, max| {
        number.map(|number| request::in_range(pointer, number, 1, max)).transpose()
    };
    let retention = Retention {
        versions: checked("/versions", versions, limits::RETAINED_VERSIONS_MAX)?,
        age_ms: checked("/age_ms", age_ms, limits::RETAINED_MS_MAX)?,
        bytes: checked("/bytes", bytes, limits::RETAINED_BYTES_MAX)?,
        etcd_compact_frees,
    };
    if dry_run {
        let Revised { value: (rules, due), revision } =
            app.service.preview_retention(&context.caller, namespace, retention).await?;
        let mut preview = retention_of(rules);
        preview.due_versions = Some(due.versions);
        preview.due_bytes = Some(due.bytes);
        return Ok(respond::json(StatusCode::OK, &preview, revision));
    }
    let rules = app.service.set_retention(&context.caller, namespace.clone(), Some(retention)).await?;
    view(&app, namespace.as_ref(), rules)
}

/// `DELETE …/retention`.
pub(crate) async fn reset(
    State(app): State<Arc<App>>,
    namespace: Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let namespace = scope(Some(namespace))?;
    let rules = app.service.set_retention(&context.caller, namespace.clone(), None).await?;
    view(&app, namespace.as_ref(), rules)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EraseQuery {}

/// `POST …/erase`.
pub(crate) async fn erase(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::with_keys(request);
    let namespace = request::namespace(namespace)?;
    let EraseQuery {} = read::query(&context)?;
    let (EraseRequest { key, prefix, all, from, dry_run, .. }, _) = request::json(&context, body).await?;
    let span = match (key, prefix) {
        (Some(key), None) => KeySpan::single(named("/key", context.key(key))?.as_bytes().to_vec().into()),
        (None, Some(prefix)) if all || !prefix.is_empty() => KeySpan::prefix(read::prefix(prefix)?.into()),
        (None, Some(_)) => {
            return Err(invalid_field(
                "/prefix",
                "the empty prefix matches every key of the namespace; confirm it with all",
            ));
        }
        _ => return Err(invalid_field("/key", "give either a key or a prefix")),
    };
    let from = from
        .map(|text| {
            parse_cursor(&text)
                .ok_or_else(|| invalid_field("/from", "it must be the next of an earlier response"))
        })
        .transpose()?;
    let erase = Erase { namespace, span, from };
    let Revised { value, revision } = if dry_run {
        app.service.preview_erase(&context.caller, erase).await?
    } else {
        app.service.erase(&context.caller, erase).await?
    };
    let mut result = EraseResult::default();
    result.erased = value.versions;
    result.existing = value.existing;
    result.next = value.next.map(|cursor| match cursor {
        EraseCursor::Key(key) => format!("key:{key}"),
        EraseCursor::Record(row) => format!("record:{}", percent_encode(&row, NON_ALPHANUMERIC)),
    });
    Ok(respond::json(StatusCode::OK, &result, revision))
}

fn parse_cursor(text: &str) -> Option<EraseCursor> {
    match text.split_once(':')? {
        ("key", key) => ConfigKey::from_text(key).ok().map(EraseCursor::Key),
        ("record", row) => Some(EraseCursor::Record(percent_decode_str(row).collect())),
        _ => None,
    }
}
