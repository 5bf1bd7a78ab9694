//! Config items: raw bytes with their media type, guarded by revisions and fencing tokens.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::config::{ConfigList, ETag};
use holdfast_api::query::ReadQuery;
use holdfast_core::domain::{self, DeleteConfig, PutConfig};
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use holdfast_node::service::{GetConfig, ListConfig, Revised, SMALL_BYTES_MAX};
use http::{HeaderValue, StatusCode};
use serde::Deserialize;

use crate::error::ApiError;
use crate::read::{self, PageParams};
use crate::request::conditions::{self, MessageQuery, ReadCondition};
use crate::request::{self, Context, OCTETS, content_type};
use crate::{App, item, respond};

/// The namespace and key of a path.
pub(crate) fn parse_path(
    context: &Context,
    Path((namespace, key)): Path<(String, String)>,
) -> Result<(NamespaceName, ConfigKey), ApiError> {
    Ok((request::namespace(namespace)?, context.key(key)?))
}

/// The entity tag of a write.
pub(crate) fn etag(revision: Revision) -> HeaderValue {
    HeaderValue::from_str(&ETag(revision.as_u64()).to_string()).expect("an entity tag is ASCII")
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutParameters {
    session: Option<String>,
    message: Option<String>,
}

/// `PUT …/config/{key…}`.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    path: Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::with_keys(request);
    let (namespace, key) = parse_path(&context, path)?;
    let PutParameters { session, message } = read::query(&context)?;
    let session = match session {
        Some(id) => Some(crate::sessions::named(&app, &context, id).await?),
        None => None,
    };
    let value = request::value_body(&context, body).await?;
    let content_type = content_type(&context)?;
    let managed_by = context.managed_by()?;
    let (precondition, guard, options) = conditions::of_write(&context, &namespace, &value, message)?;
    let put = PutConfig { namespace, key, value, content_type, session, managed_by, precondition, guard };
    let Revised { value: written, revision } = app.service.put_config(&context.caller, put, options).await?;
    let mut response =
        respond::empty(if written.version == 1 { StatusCode::CREATED } else { StatusCode::OK }, revision);
    response.headers_mut().insert(http::header::ETAG, etag(written.mod_revision));
    Ok(response)
}

/// `DELETE …/config/{key…}`.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    path: Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::with_keys(request);
    let MessageQuery { message } = read::query(&context)?;
    let (namespace, key) = parse_path(&context, path)?;
    let (precondition, guard, options) = conditions::of_write(&context, &namespace, b"", message)?;
    let delete = DeleteConfig { namespace, key, precondition, guard };
    Ok(respond::no_content(app.service.delete_config(&context.caller, delete, options).await?))
}

/// `GET …/config/{key…}`: the raw value.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    path: Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::with_keys(request);
    let (namespace, key) = parse_path(&context, path)?;
    let query: ReadQuery = read::query(&context)?;
    let mode = read::mode_of(query.consistency, query.min_revision)?;
    let at = query.at_revision.map(Revision::new);
    let condition = ReadCondition::of(&context)?;
    let query = GetConfig { namespace, key, at };
    let permit = context.caller.permit();
    let mut read = app.service.read(&context.caller, mode, query.clone()).await?;
    let bytes = read.value.value.len();
    if bytes > SMALL_BYTES_MAX
        && condition.needs_value(read.value.mod_revision)?
        && !permit.try_reserve_response(bytes)
    {
        // A request that waits for memory holds none.
        drop(read);
        Box::pin(permit.reserve_response(bytes)).await?;
        read = app.service.read(&context.caller, mode, query).await?;
    }
    value(&condition, read.value, read.revision)
}

fn value(
    condition: &ReadCondition,
    item: domain::ConfigItem,
    revision: Revision,
) -> Result<Response, ApiError> {
    let mut response = if condition.needs_value(item.mod_revision)? {
        let media_type =
            HeaderValue::from_str(&item.content_type).unwrap_or(HeaderValue::from_static(OCTETS));
        let mut response = respond::empty(StatusCode::OK, revision).map(|_| Body::from(item.value));
        response.headers_mut().insert(http::header::CONTENT_TYPE, media_type);
        response
    } else {
        respond::empty(StatusCode::NOT_MODIFIED, revision)
    };
    response.headers_mut().insert(http::header::ETAG, etag(item.mod_revision));
    Ok(response)
}

/// `GET …/config`: a page of the keys, all pages at the revision of the first.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let page = PageParams::at_any_revision(&context)?;
    let query = ListConfig {
        namespace,
        page: page.request(ConfigKey::from_text)?,
        at: page.at,
        with_values: page.values,
    };
    let Revised { value, revision } = app.service.read(&context.caller, page.mode, query).await?;
    let at = page.at.unwrap_or(revision);
    let items = value.items.into_iter().map(item::of_entry).collect();
    let list = ConfigList { items, revision: at.as_u64(), next_cursor: read::next_cursor(value.next, at) };
    respond::page(&context, list, revision).await
}
