//! The replacement of one cluster by another.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use holdfast_api::succession::{
    HandoverRequest, JoinRequest, ReplacedNotice, SwitchCheck, SwitchoverRequest,
};
use holdfast_core::limits::{QUIET_MS_MAX, RAISED_REVISION_MAX};
use holdfast_node::service::Revised;
use http::{HeaderMap, StatusCode};
use serde::Serialize;

use crate::error::ApiError;
use crate::operating::check_range;
use crate::request::{self, Context, invalid_field};
use crate::{App, respond};

fn ok(view: &Revised<impl Serialize>) -> Response {
    respond::json(StatusCode::OK, &view.value, view.revision)
}

fn check_names(ignored: &[SwitchCheck]) -> Result<(), ApiError> {
    if ignored.iter().any(|check| matches!(check, SwitchCheck::Unknown(_))) {
        return Err(invalid_field(
            "/ignore",
            format!("ignore can have only {}", SwitchCheck::NAMES.join(", ")),
        ));
    }
    Ok(())
}

/// `GET /v1/cluster/succession`: the predecessors and the successor, as far as this node knows them.
pub(crate) async fn get(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    Ok(ok(&app.service.backup_reader(&context.caller).await?.succession()?))
}

/// `POST /v1/cluster/succession`: name the successor.
pub(crate) async fn hand_over(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let reader = app.service.backup_reader(&context.caller).await?;
    let (request, _) = request::json::<HandoverRequest>(&context, body).await?;
    Ok(ok(&reader.hand_over(&request).await?))
}

/// `POST /v1/cluster/replaced`: retire the cluster with a standby's secret.
pub(crate) async fn replaced(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let (notice, _) = request::json::<ReplacedNotice>(&context, body).await?;
    Ok(ok(&app.service.accept_replacement(&context.caller, &notice).await))
}

/// `POST /v1/cluster/switchover`: make this standby the successor of its primary.
pub(crate) async fn switch_over(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    app.service.check_may_switch(&context.caller).await?;
    let (request, _) = request::json::<SwitchoverRequest>(&context, body).await?;
    check_names(&request.ignore)?;
    for (field, value, max) in [
        ("quiet_ms", request.quiet_ms, QUIET_MS_MAX),
        ("min_revision", request.min_revision, RAISED_REVISION_MAX),
    ] {
        check_range(field, value, 0..=max)?;
        if value.is_some() && !request.force {
            return Err(invalid_field(&format!("/{field}"), format!("{field} needs force")));
        }
    }
    Ok(ok(&app.service.switch_over(&context.caller, request).await?))
}

/// `POST /v1/cluster/join`: make this standby wait to be added as a member.
pub(crate) async fn join(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    app.service.check_may_switch(&context.caller).await?;
    let (request, _) = request::json::<JoinRequest>(&context, body).await?;
    Ok(ok(&app.service.prepare_to_join(&context.caller, &request).await?))
}

/// Returns the cluster that a request names beside its guard.
pub(crate) fn guard_cluster(headers: &HeaderMap) -> Option<String> {
    let named =
        headers.get(respond::GUARD_CLUSTER).filter(|_| headers.contains_key(holdfast_api::header::GUARD))?;
    Some(String::from_utf8_lossy(named.as_bytes()).into_owned())
}
