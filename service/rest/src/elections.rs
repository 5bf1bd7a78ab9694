//! Election routes: the leader and its published value. Candidates are handled as claims.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::claims::ContestKind;
use holdfast_api::elections::{ElectionView, Published};
use holdfast_api::locks::LockView;
use holdfast_core::domain::{ElectionValueView, Guard, Proclaim};
use holdfast_core::limits;

use crate::App;
use crate::error::ApiError;
use crate::lock_names::lock_ref;
use crate::locks;
use crate::request::{self, Context, content_type, invalid_header};
use crate::respond;

/// `GET …/elections/{name}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let election = lock_ref(ContestKind::Election, namespace, name)?;
    locks::show(&app, request, election, |mut info| {
        let published = info.published.take().map(published);
        let LockView { namespace, name, holders, queue, last_token, delay_remaining_ms, .. } =
            locks::view(info);
        // At most one claim holds an election.
        let leader = holders.into_iter().next();
        ElectionView { namespace, name, leader, published, queue, last_token, delay_remaining_ms }
    })
    .await
}

fn published(value: ElectionValueView) -> Published {
    let ElectionValueView { token: _, value, content_type, revision } = value;
    Published { value: value.into(), content_type, revision: revision.as_u64() }
}

/// `PUT …/elections/{name}/value`: the leader publishes a value.
pub(crate) async fn proclaim(
    State(app): State<Arc<App>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let election = lock_ref(ContestKind::Election, namespace, name)?;
    let token = match context.guard()? {
        Some(Guard { lock, token }) if lock == election.lock => token,
        Some(_) => {
            let why = "must name the election in the request path";
            return Err(invalid_header(holdfast_api::header::GUARD, why));
        }
        None => {
            let why = "only the election's leader can publish a value: send its fencing token as \
                       `Holdfast-Guard: election=NAME; token=N`";
            return Err(ApiError::new(ErrorCode::StaleToken, why));
        }
    };
    let value = request::body(&context, body, limits::ELECTION_VALUE_BYTES_MAX).await?;
    let content_type = content_type(&context)?;
    let proclaim = Proclaim { election, token, value: value.clone(), content_type };
    let replay = context.replay_key(proclaim.election.namespace.as_str(), &value)?;
    Ok(respond::no_content(app.service.proclaim(&context.caller, proclaim, replay).await?))
}
