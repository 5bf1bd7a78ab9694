//! The prefixes whose values the console and the CLI mask.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::config::{SecretMark, SecretPrefixes};
use holdfast_node::service::{ListSecretPrefixes, Revised};

use crate::error::ApiError;
use crate::request::{self, Context};
use crate::{App, read, respond};

/// `GET …/secrets`.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let mut list = SecretPrefixes::default();
    let query = ListSecretPrefixes(request::namespace(namespace)?);
    let Revised { value, revision } = app.service.read(&context.caller, read::mode(&context)?, query).await?;
    list.prefixes = value;
    respond::page(&context, list, revision).await
}

/// `POST …/secrets`.
pub(crate) async fn mark(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let namespace = request::namespace(namespace)?;
    let (SecretMark { prefix, secret, .. }, body) = request::json(&context, body).await?;
    let replay = context.replay_key(namespace.as_str(), &body)?;
    Ok(respond::no_content(
        app.service.mark_secret(&context.caller, namespace, read::prefix(prefix)?, secret, replay).await?,
    ))
}
