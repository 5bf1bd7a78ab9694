//! The JSON Schemas that are bound to key prefixes.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::config::{ConfigSchema, SchemaList, SchemaReport, SchemaViolation};
use holdfast_api::query::Consistency;
use holdfast_core::domain::Schema;
use holdfast_core::limits;
use holdfast_node::service::{GetSchema, ListSchemas, Revised, SchemaBound, Violation};
use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;

use crate::error::ApiError;
use crate::request::{self, Context};
use crate::{App, read, respond};

#[derive(Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct SchemaQuery {
    /// Prefix that the schema is bound to. It is plain text, and the empty prefix is the whole namespace.
    prefix: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadSchemaQuery {
    prefix: String,
    consistency: Option<Consistency>,
    min_revision: Option<u64>,
}

/// `PUT …/schema?prefix=`.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let prefix = read::prefix(read::query::<SchemaQuery>(&context)?.prefix)?;
    let (_, document) = request::json_up_to::<Value>(&context, body, limits::SCHEMA_BYTES_MAX).await?;
    if document.is_empty() {
        return Err(ApiError::new(ErrorCode::InvalidJson, "the body is empty; send a JSON Schema"));
    }
    let replay = context.replay_key(namespace.as_str(), &document)?;
    let Revised { value, revision } =
        app.service.put_schema(&context.caller, namespace, prefix.clone(), document, replay).await?;
    let SchemaBound { revision: bound_at, created, violations, is_complete } = value;
    let violations = violations.into_iter().map(violation).collect();
    let report = SchemaReport { prefix, revision: bound_at.as_u64(), violations, complete: is_complete };
    Ok(respond::json(if created { StatusCode::CREATED } else { StatusCode::OK }, &report, revision))
}

/// `DELETE …/schema?prefix=`.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let prefix = read::prefix(read::query::<SchemaQuery>(&context)?.prefix)?;
    let replay = context.replay_key(namespace.as_str(), b"")?;
    let Revised { value: existed, revision } =
        app.service.delete_schema(&context.caller, namespace, prefix.clone(), replay).await?;
    if !existed {
        return Err(ApiError::new(
            ErrorCode::KeyNotFound,
            format!("no schema is bound to the prefix {prefix:?}"),
        ));
    }
    Ok(respond::no_content(revision))
}

/// `GET …/schema?prefix=`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let ReadSchemaQuery { prefix, consistency, min_revision } = read::query(&context)?;
    let prefix = read::prefix(prefix)?;
    let mode = read::mode_of(consistency, min_revision)?;
    let Revised { value, revision } =
        app.service.read(&context.caller, mode, GetSchema { namespace, prefix }).await?;
    Ok(respond::json(StatusCode::OK, &view(value), revision))
}

/// `GET …/schemas`.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let query = ListSchemas { namespace: request::namespace(namespace)? };
    let Revised { value, revision } = app.service.read(&context.caller, read::mode(&context)?, query).await?;
    let list = SchemaList { items: value.into_iter().map(view).collect(), revision: revision.as_u64() };
    respond::page(&context, list, revision).await
}

fn view(Schema { prefix, revision, document }: Schema) -> ConfigSchema {
    // A document is parsed before it is stored.
    ConfigSchema {
        prefix,
        revision: revision.as_u64(),
        schema: serde_json::from_slice(&document).unwrap_or_default(),
    }
}

pub(crate) fn violation(Violation { key, prefix, pointer, message }: Violation) -> SchemaViolation {
    SchemaViolation { key: key.into(), prefix, pointer, message }
}
