//! Namespaces: created explicitly, deleted when empty.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::namespaces::{NamespaceList, NamespaceView};
use holdfast_core::{NamespaceName, domain};
use holdfast_node::service::{GetNamespace, ListNamespaces, Revised};
use http::StatusCode;

use crate::error::ApiError;
use crate::read::{self, PageParams};
use crate::request::{self, Context};
use crate::{App, respond};

/// `PUT /v1/namespaces/{ns}`: creates the namespace unless it exists.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let name = request::namespace(name)?;
    let (context, body) = Context::without_query(request)?;
    request::json::<NoFields>(&context, body).await?;
    let replay = context.replay_key(name.as_str(), b"")?;
    let Revised { value: (create_revision, created), revision } =
        app.service.create_namespace(&context.caller, name.clone(), replay).await?;
    let view = NamespaceView { name: name.into(), create_revision: create_revision.as_u64() };
    Ok(respond::json(if created { StatusCode::CREATED } else { StatusCode::OK }, &view, revision))
}

/// `DELETE /v1/namespaces/{ns}`: delete an empty one.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let name = request::namespace(name)?;
    let (context, _) = Context::without_query(request)?;
    let replay = context.replay_key(name.as_str(), b"")?;
    Ok(respond::no_content(app.service.delete_namespace(&context.caller, name, replay).await?))
}

/// An empty JSON object. The request has no parameters other than its path.
#[derive(serde::Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NoFields {}

fn view(namespace: domain::NamespaceView) -> NamespaceView {
    NamespaceView {
        name: namespace.name.as_str().to_owned(),
        create_revision: namespace.create_revision.as_u64(),
    }
}

/// `GET /v1/namespaces/{ns}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let name = request::namespace(name)?;
    let read = app.service.read(&context.caller, read::mode(&context)?, GetNamespace(name)).await?;
    Ok(respond::json(StatusCode::OK, &view(read.value), read.revision))
}

/// `GET /v1/namespaces`.
pub(crate) async fn list(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let page = PageParams::of(&context)?;
    let query = ListNamespaces(page.request(NamespaceName::new)?);
    let Revised { value, revision } = app.service.read(&context.caller, page.mode, query).await?;
    let items = value.items.into_iter().map(view).collect();
    let next_cursor = read::next_cursor(value.next, revision);
    respond::page(&context, NamespaceList { items, revision: revision.as_u64(), next_cursor }, revision).await
}
