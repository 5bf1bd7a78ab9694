//! Lock sets: several locks, all or none.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::claims::EndedClaim;
use holdfast_api::lock_sets::{LockSetView, SetLock};
use holdfast_api::sessions::SessionRequest;
use holdfast_core::domain::{AcquireSet, ClaimRef, LockMode, LockSetState};
use holdfast_core::{ClaimId, LockName, NamespaceName, SessionId, limits};
use holdfast_node::service::{Acquisition, GetLockSet, Revised};
use http::StatusCode;

use crate::acquire::{self, LiveClaim};
use crate::claims::{held_claims, if_held, lock_mode, reserved};
use crate::error::{self, ApiError};
use crate::new_session::NewSession;
use crate::request::{self, Context, in_range, invalid_field, short_text};
use crate::{App, read, respond};

/// A [`LockSetRequest`](holdfast_api::lock_sets::LockSetRequest) and the later fields, for which that public type has no room.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields, expecting = "struct LockSetRequest")]
struct LockSetBody {
    session: String,
    locks: Vec<SetLock>,
    #[serde(default)]
    wait_ms: u64,
    #[serde(default)]
    keep_waiting: bool,
    label: Option<String>,
    holding: Option<Vec<String>>,
    new_session: Option<SessionRequest>,
}

fn parse_path((namespace, claim): (String, String)) -> Result<(NamespaceName, ClaimId), ApiError> {
    Ok((request::namespace(namespace)?, ClaimId::new(claim)?))
}

/// Validates the locks of a set. Each may appear only once.
fn locks(sent: Vec<SetLock>) -> Result<BTreeMap<LockName, LockMode>, ApiError> {
    in_range("/locks", sent.len() as u64, 1, limits::LOCK_SET_MAX)?;
    let mut locks = BTreeMap::new();
    for (at, SetLock { name, mode, permits, of }) in sent.into_iter().enumerate() {
        let at = format!("/locks/{at}");
        let mode = lock_mode(mode.unwrap_or_default(), permits, of, &at)?;
        let name = LockName::new(name)?;
        if locks.insert(name, mode).is_some() {
            return Err(invalid_field(
                &format!("{at}/name"),
                "a lock must not appear more than once in a lock set",
            ));
        }
    }
    Ok(locks)
}

/// `PUT …/lock-sets/{claim}`: acquires all locks, or returns the state of an earlier attempt.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    Path(path): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let (namespace, claim) = parse_path(path)?;
    if claim.is_reserved() {
        return Err(reserved("claim"));
    }
    let (sent, _) = request::json::<LockSetBody>(&context, body).await?;
    let LockSetBody { session, locks: named, wait_ms, keep_waiting, label, holding, new_session } = sent;
    let new_session = NewSession::parse(Some(&session), new_session)?;
    let acquire = AcquireSet {
        namespace,
        claim,
        session: SessionId::new(session)?,
        locks: locks(named)?,
        if_held: if_held(wait_ms, keep_waiting)?,
        label: short_text("/label", label.unwrap_or_default(), limits::LABEL_BYTES_MAX)?,
    };
    let acquisition = Acquisition::Set(acquire).while_holding(holding.map(held_claims).transpose()?);
    acquire::acquire(&app, &context, acquisition, acquire::AcquireKind::Repeatable, new_session).await
}

/// `GET …/lock-sets/{claim}`: the set's state, for example after a lost response.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path(path): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let (namespace, claim) = parse_path(path)?;
    let Revised { value: (state, remaining_ms), revision } = app
        .service
        .read(&context.caller, read::mode(&context)?, GetLockSet(namespace, claim.clone()))
        .await?;
    let view = match state {
        LockSetState::Held { session, label, tokens, .. } => {
            LiveClaim { claim, session, label }.held_set(tokens, remaining_ms)
        }
        LockSetState::Queued { session, label, positions, .. } => {
            LiveClaim { claim, session, label }.queued_set(positions)
        }
        LockSetState::Ended { reason } => LockSetView::ended(EndedClaim {
            claim: claim.into(),
            reason: error::end_reason(reason),
            fencing_token: None,
        }),
    };
    Ok(respond::json(StatusCode::OK, &view, revision))
}

/// `DELETE …/lock-sets/{claim}`: release all locks, or leave all queues.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Path(path): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let (namespace, claim) = parse_path(path)?;
    Ok(respond::no_content(app.service.release(&context.caller, ClaimRef::lock_set(namespace, claim)).await?))
}
