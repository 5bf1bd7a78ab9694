//! `GET /v1/cluster/snapshot`: a backup as one streamed response; and `/v1/cluster/log`: the same data for a standby.
//!
//! A backup that cannot be completed leaves the body without its end, so no client takes it for a whole one.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use holdfast_api::operating::LogQuery;
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_api::{ErrorCode, header};
use holdfast_core::{NodeId, Revision};
use holdfast_node::service::{Backup, EntryId};
use http::HeaderValue;

use crate::error::ApiError;
use crate::request::Context;
use crate::{App, read, respond};

pub(crate) async fn get(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let reader = app.service.backup_reader(&context.caller).await?;
    let SnapshotQuery { consistency } = read::query(&context)?;
    Ok(streamed(reader.backup(consistency == Some(Consistency::Stale)).await?))
}

pub(crate) async fn base(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let reader = app.service.backup_reader(&context.caller).await?;
    let query: LogQuery = read::query(&context)?;
    if query.after.is_some() {
        return Err(invalid("a base has no parameter `after`"));
    }
    Ok(streamed(reader.base_for(standby(&query)?).await?))
}

pub(crate) async fn log(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let reader = app.service.backup_reader(&context.caller).await?;
    let query: LogQuery = read::query(&context)?;
    let after = query.after.as_deref().and_then(EntryId::parse);
    let after = after.ok_or_else(|| invalid("`after` must be the ID of an entry, as TERM-LEADER-INDEX"))?;
    let address = context.header(header::STANDBY_ADDRESS)?;
    let milestone = context.header(header::STANDBY_MILESTONE)?;
    let digest = context.header(header::STANDBY_SECRET_DIGEST)?;
    let batch = reader.log_after(standby(&query)?, address, digest, after, milestone).await?;
    Ok(binary(Body::from(batch.value), header::LOG_BATCH, batch.revision))
}

fn standby(query: &LogQuery) -> Result<NodeId, ApiError> {
    NodeId::new(query.standby.0).map_err(|error| invalid(&format!("`standby`: {error}")))
}

fn invalid(why: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidField, format!("query: {why}"))
}

fn streamed(Backup { manifest, parts }: Backup) -> Response {
    let mut response = binary(Body::from_stream(parts), header::BACKUP, Revision::new(manifest.revision));
    let headers = response.headers_mut();
    headers.insert(header::APPLIED_INDEX, HeaderValue::from(manifest.applied_index));
    headers.insert(header::TERM, HeaderValue::from(manifest.term));
    response
}

fn binary(body: Body, media_type: &'static str, revision: Revision) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    respond::with_revision(response, revision)
}
