//! The history of a config key: its versions, diffs and rollbacks.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::config::{
    AnnotatedHistory, AnnotatedVersion, ConfigVersion, DeletedVersion, RollbackRequest, WrittenVersion,
};
use holdfast_api::query::{DiffQuery, HistoryQuery};
use holdfast_core::Revision;
use holdfast_core::domain::{ConfigVersionView, RollbackConfig};
use holdfast_node::service::{ConfigVersions, GetHistory, KeyHistory, KeyWrite, Revised};
use http::StatusCode;

use crate::config::{etag, parse_path};
use crate::error::ApiError;
use crate::request::conditions::{self, MessageQuery};
use crate::request::{self, Context};
use crate::text_diff::{self, DiffSide};
use crate::{App, item, read, respond};

/// `GET …/history/{key…}`: the versions that are kept, the newest first.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    path: Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::with_keys(request);
    let (namespace, key) = parse_path(&context, path)?;
    let HistoryQuery { limit, cursor, consistency, min_revision } = read::query(&context)?;
    let mode = read::mode_of(consistency, min_revision)?;
    let limit = read::row_limit(limit)?;
    let before = cursor.map(|text| read::revision_cursor(&text)).transpose()?;
    let query = GetHistory { namespace, key: key.clone(), before, limit };
    let Revised { value: KeyHistory { history: value, mut notes }, revision } =
        app.service.read(&context.caller, mode, query).await?;
    let annotated = |version: ConfigVersion| {
        let note = notes.remove(&Revision::new(version.mod_revision())).unwrap_or_default();
        AnnotatedVersion { version, note: item::of_note(note) }
    };
    let history = AnnotatedHistory {
        key: key.into(),
        versions: value.versions.into_iter().map(version).map(annotated).collect(),
        revision: revision.as_u64(),
        next_cursor: value.next.map(|before| before.to_string()),
    };
    respond::page(&context, history, revision).await
}

fn version(version: ConfigVersionView) -> ConfigVersion {
    match version {
        ConfigVersionView::Put { item, age_ms } => {
            ConfigVersion::Written(Box::new(WrittenVersion { item: item::of_item(item), age_ms }))
        }
        ConfigVersionView::Deleted { revision, age_ms, expired } => {
            ConfigVersion::Deleted(DeletedVersion { mod_revision: revision.as_u64(), age_ms, expired })
        }
    }
}

/// `GET …/diff/{key…}`: the difference between two revisions.
pub(crate) async fn diff(
    State(app): State<Arc<App>>,
    path: Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::with_keys(request);
    let (namespace, key) = parse_path(&context, path)?;
    let DiffQuery { from, to, consistency, min_revision } = read::query(&context)?;
    let from = Revision::new(from);
    let to = to.map(Revision::new);
    let mode = read::mode_of(consistency, min_revision)?;
    let query = ConfigVersions { namespace, key: key.clone(), from, to };
    let Revised { value: [old, new], revision } = app.service.read(&context.caller, mode, query).await?;
    let from = DiffSide { at: from, value: old };
    let to = DiffSide { at: to.unwrap_or(revision), value: new };
    // A diff of large texts would block the runtime.
    let diff = context.caller.permit().scan(move || text_diff::compare(key.into(), &from, &to)).await?;
    respond::page(&context, diff, revision).await
}

/// `POST …/rollback/{key…}`: writes the key's value at an earlier revision as a new version.
pub(crate) async fn rollback(
    State(app): State<Arc<App>>,
    path: Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::with_keys(request);
    let MessageQuery { message } = read::query(&context)?;
    let (namespace, key) = parse_path(&context, path)?;
    let (RollbackRequest { to_revision }, sent) = request::json(&context, body).await?;
    let managed_by = context.managed_by()?;
    let (precondition, guard, options) = conditions::of_write(&context, &namespace, &sent, message)?;
    let to = Revision::new(to_revision);
    let rollback = RollbackConfig { namespace, key: key.clone(), to, managed_by, precondition, guard };
    let Revised { value, revision } = app.service.rollback_config(&context.caller, rollback, options).await?;
    let KeyWrite { create_revision, mod_revision, version } = value;
    let written = item::of_write(&key, create_revision, mod_revision, version);
    let mut response = respond::json(StatusCode::OK, &written, revision);
    response.headers_mut().insert(http::header::ETAG, etag(mod_revision));
    Ok(response)
}
