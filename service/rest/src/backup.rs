//! `GET /v1/cluster/snapshot`: a backup as one streamed response.
//!
//! A backup that cannot be completed leaves the body without its end, so no client takes it for a whole one.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use holdfast_api::header;
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_core::Revision;
use holdfast_node::service::Backup;
use http::HeaderValue;

use crate::error::ApiError;
use crate::request::Context;
use crate::{App, read, respond};

pub(crate) async fn get(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let reader = app.service.backup_reader(&context.caller).await?;
    let SnapshotQuery { consistency } = read::query(&context)?;
    let Backup { manifest, parts } = reader.backup(consistency == Some(Consistency::Stale)).await?;
    let mut response = Response::new(Body::from_stream(parts));
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(header::BACKUP));
    headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::APPLIED_INDEX, HeaderValue::from(manifest.applied_index));
    headers.insert(header::TERM, HeaderValue::from(manifest.term));
    Ok(respond::with_revision(response, Revision::new(manifest.revision)))
}
