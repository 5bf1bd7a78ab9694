//! Claim routes: acquire, read and release. Election candidates use the same handlers.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, post, put};
use holdfast_api::claims::{ClaimMode, ClaimView, ContestKind, EndedClaim};
use holdfast_api::sessions::SessionRequest;
use holdfast_api::{ErrorCode, path};
use holdfast_core::domain::{Acquire, ClaimOwner, ClaimRef, ClaimState, IfHeld, LockMode};
use holdfast_core::{ClaimId, FencingToken, RESERVED_ID_PREFIX, SessionId, limits};
use holdfast_node::service::{Acquisition, GetClaim, Revised};
use http::StatusCode;

use crate::abandoned::ReleaseOnDrop;
use crate::acquire::{self, AcquireKind, LiveClaim};
use crate::error::{self, ApiError};
use crate::lock_names::{claim_ref, kind_and_name, lock_ref};
use crate::new_session::NewSession;
use crate::request::{self, Context, in_range, invalid_field, short_text};
use crate::{App, read, respond};

/// Namespace, lock or election, and claim of a path.
type ClaimPath = Path<(String, String, String)>;

#[derive(serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClaimQuery {
    /// Id of another claim of this lock or election, to release first and in the same commit. An error says nothing about
    /// that claim, so delete it after one.
    #[param(pattern = "^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}$")]
    release: Option<String>,
}

/// A [`ClaimRequest`](holdfast_api::claims::ClaimRequest) and the later fields, for which that public type has no room.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields, expecting = "struct ClaimRequest")]
struct ClaimBody {
    session: Option<String>,
    ttl_ms: Option<u64>,
    mode: Option<ClaimMode>,
    permits: Option<u32>,
    of: Option<u32>,
    #[serde(default)]
    wait_ms: u64,
    #[serde(default)]
    keep_waiting: bool,
    label: Option<String>,
    min_hold_ms: Option<u64>,
    holding: Option<Vec<String>>,
    new_session: Option<SessionRequest>,
}

impl ClaimBody {
    fn take_new_session(&mut self) -> Result<Option<NewSession>, ApiError> {
        NewSession::parse(self.session.as_deref(), self.new_session.take())
    }
}

/// The route of all claims of a lock, or of all candidates of an election.
pub(crate) fn all(kind: ContestKind) -> MethodRouter<Arc<App>> {
    post(move |app, path, request| create(kind, app, path, request))
}

/// The route of one claim of a lock, or of one candidate of an election.
pub(crate) fn one(kind: ContestKind) -> MethodRouter<Arc<App>> {
    put(move |app, path, request| put_claim(kind, app, path, request))
        .get(move |app, path, request| get(kind, app, path, request))
        .delete(move |app, path, request| delete(kind, app, path, request))
}

/// `PUT …/claims/{claim}`: acquires the lock, or returns the state of an earlier attempt.
async fn put_claim(
    kind: ContestKind,
    State(app): State<Arc<App>>,
    Path(path): ClaimPath,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::split(request);
    let ClaimQuery { release } = read::query(&context)?;
    let claim = claim_ref(kind, path)?;
    if claim.claim.is_reserved() {
        return Err(reserved("claim"));
    }
    let released =
        release.map(ClaimId::new).transpose()?.map(|id| ClaimRef { lock: claim.lock.clone(), claim: id });
    if released.as_ref() == Some(&claim) {
        return Err(ApiError::new(
            ErrorCode::InvalidField,
            "query: release names the new claim, but an id can be used only once",
        ));
    }
    let (mut sent, _) = request::json::<ClaimBody>(&context, body).await?;
    let session = sent.take_new_session()?;
    let request = released.map_or(AcquireKind::Repeatable, AcquireKind::After);
    acquire::acquire(&app, &context, acquisition(claim, sent)?, request, session).await
}

/// `POST …/claims`: acquires the lock with an id that this node chooses before it forwards the request.
async fn create(
    kind: ContestKind,
    State(app): State<Arc<App>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let claim = ClaimId::new(context.chosen_id()?)?;
    let claim = ClaimRef { lock: lock_ref(kind, namespace, name)?, claim };
    let location = claim_path(&claim);
    let keyed = context.idempotency_key()?.is_some();
    let (mut sent, _) = request::json::<ClaimBody>(&context, body).await?;
    let session = sent.take_new_session()?;
    // Such a client asks to stay queued without a request, and can find the claim through its session.
    let outlives_request = sent.keep_waiting && sent.session.is_some();
    let acquisition = acquisition(claim.clone(), sent)?;
    let result = if keyed || outlives_request {
        acquire::acquire(&app, &context, acquisition, AcquireKind::Repeatable, session).await
    } else {
        let release_on_drop = ReleaseOnDrop::new(&app, &context, claim, &location);
        let result =
            Box::pin(acquire::acquire(&app, &context, acquisition, AcquireKind::Once, session)).await;
        release_on_drop.settle(result).await
    };
    // The id is derived from the idempotency key, so a claim conflict means that the key was reused.
    respond::created_at(result, &location, keyed.then_some(ErrorCode::ClaimConflict))
}

fn claim_path(claim: &ClaimRef) -> String {
    let (kind, name) = kind_and_name(&claim.lock.lock);
    path::contest_claim(kind, claim.lock.namespace.as_str(), name, claim.claim.as_str())
}

pub(super) fn reserved(what: &str) -> ApiError {
    ApiError::new(
        ErrorCode::InvalidName,
        format!("{what} ids that start with {RESERVED_ID_PREFIX} are reserved for the server"),
    )
}

/// Validates the body of an acquire request.
fn acquisition(claim: ClaimRef, sent: ClaimBody) -> Result<Acquisition, ApiError> {
    let ClaimBody {
        session,
        ttl_ms,
        mode,
        permits,
        of,
        wait_ms,
        keep_waiting,
        label,
        min_hold_ms,
        holding,
        new_session: _,
    } = sent;
    if session.is_none() && holding.is_some() {
        return Err(invalid_field(
            "/holding",
            "holding names claims of an existing session, so it requires session",
        ));
    }
    let owner = match (session, ttl_ms) {
        (Some(session), None) => ClaimOwner::Session(SessionId::new(session)?),
        (None, Some(ttl_ms)) => ClaimOwner::OwnSession {
            ttl_ms: in_range("/ttl_ms", ttl_ms, limits::TTL_MS_MIN, limits::TTL_MS_MAX)?,
        },
        (None, None) => {
            return Err(invalid_field(
                "/session",
                "either session or ttl_ms is required; ttl_ms creates a session for this claim",
            ));
        }
        (Some(_), Some(_)) => {
            return Err(invalid_field("/ttl_ms", "session and ttl_ms cannot be used together"));
        }
    };
    let mode = lock_mode(mode.unwrap_or_default(), permits, of, "")?;
    if mode != LockMode::Exclusive && claim.lock.lock.as_election().is_some() {
        return Err(invalid_field(
            "/mode",
            "an election has one leader, so a candidate's mode must be exclusive",
        ));
    }
    let if_held = if_held(wait_ms, keep_waiting)?;
    let label = short_text("/label", label.unwrap_or_default(), limits::LABEL_BYTES_MAX)?;
    let acquire = Acquire { claim, owner, mode, if_held, label };
    let acquisition = match in_range("/min_hold_ms", min_hold_ms.unwrap_or(0), 0, limits::MIN_HOLD_MS_MAX)? {
        0 => Acquisition::Claim(acquire),
        _ if acquire.claim.lock.lock.as_election().is_some() => {
            return Err(invalid_field("/min_hold_ms", "a minimum hold is only for locks, not for elections"));
        }
        min_hold_ms => Acquisition::WithHold(acquire, min_hold_ms),
    };
    Ok(acquisition.while_holding(holding.map(held_claims).transpose()?))
}

/// Validates the field `holding`. The ids need not be live: a claim can end while the request is on its way.
pub(super) fn held_claims(ids: Vec<String>) -> Result<BTreeSet<ClaimId>, ApiError> {
    in_range("/holding", ids.len() as u64, 0, limits::HOLDING_MAX)?;
    let claim_id = |(at, id)| {
        ClaimId::new(id).map_err(|invalid| invalid_field(&format!("/holding/{at}"), invalid.to_string()))
    };
    ids.into_iter().enumerate().map(claim_id).collect()
}

/// Validates the mode of a claim, or of the entry of a lock set at the JSON pointer `at`.
pub(super) fn lock_mode(
    mode: ClaimMode,
    permits: Option<u32>,
    of: Option<u32>,
    at: &str,
) -> Result<LockMode, ApiError> {
    let plain = match mode {
        ClaimMode::Exclusive => LockMode::Exclusive,
        ClaimMode::Shared => LockMode::Shared,
        ClaimMode::Permits => {
            let missing =
                || invalid_field(&format!("{at}/of"), "mode permits requires `of`, the semaphore size");
            let in_u32 = |field: &str, value: u32, max: u64| {
                let value = in_range(&format!("{at}/{field}"), u64::from(value), 1, max)?;
                Ok::<u32, ApiError>(u32::try_from(value).unwrap_or(u32::MAX))
            };
            let of = in_u32("of", of.ok_or_else(missing)?, limits::PERMITS_MAX)?;
            let permits = in_u32("permits", permits.unwrap_or(1), u64::from(of))?;
            return Ok(LockMode::Permits { permits, of });
        }
    };
    // `permits: 1` is the default of every claim, so it is accepted in any mode.
    for (field, value) in [("permits", permits.filter(|permits| *permits != 1)), ("of", of)] {
        if value.is_some() {
            let why = format!("{field} is not valid with mode {mode}; use mode permits for a semaphore");
            return Err(invalid_field(&format!("{at}/{field}"), why));
        }
    }
    Ok(plain)
}

/// Returns whether a claim fails or queues if the lock is not free.
pub(super) fn if_held(wait_ms: u64, keep_waiting: bool) -> Result<IfHeld, ApiError> {
    let wait_ms = in_range("/wait_ms", wait_ms, 0, limits::WAIT_MS_MAX)?;
    let tries = wait_ms == 0 && !keep_waiting;
    Ok(if tries { IfHeld::Refuse } else { IfHeld::Queue { wait_ms, keep_waiting } })
}

/// `GET …/claims/{claim}`: the claim's state, for example after a lost response.
async fn get(
    kind: ContestKind,
    State(app): State<Arc<App>>,
    Path(path): ClaimPath,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let claim = claim_ref(kind, path)?;
    let read = app.service.read(&context.caller, read::mode(&context)?, GetClaim(claim.clone())).await?;
    let Revised { value: (state, remaining_ms), revision } = read;
    let claim = claim.claim;
    let view = match state {
        ClaimState::Held { token, session, label, .. } => {
            LiveClaim { claim, session, label }.held(token, remaining_ms)
        }
        ClaimState::Queued { session, position, holders, label, .. } => {
            LiveClaim { claim, session, label }.queued(position, &holders)
        }
        ClaimState::Ended { reason, token, .. } => ClaimView::ended(EndedClaim {
            claim: claim.into(),
            reason: error::end_reason(reason),
            fencing_token: token.map(FencingToken::as_u64),
        }),
    };
    Ok(respond::json(StatusCode::OK, &view, revision))
}

/// `DELETE …/claims/{claim}`: release, or leave the queue.
async fn delete(
    kind: ContestKind,
    State(app): State<Arc<App>>,
    Path(path): ClaimPath,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let claim = claim_ref(kind, path)?;
    Ok(respond::no_content(app.service.release(&context.caller, claim).await?))
}

/// `POST …/claims/{claim}/hold`.
pub(crate) async fn hold(
    State(app): State<Arc<App>>,
    Path(path): ClaimPath,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let claim = claim_ref(ContestKind::Lock, path)?;
    let (holdfast_api::locks::HoldRequest { min_hold_ms, .. }, _) = request::json(&context, body).await?;
    let min_hold_ms = request::in_range("/min_hold_ms", min_hold_ms, 0, limits::MIN_HOLD_MS_MAX)?;
    Ok(respond::no_content(app.service.hold_lock(&context.caller, claim, min_hold_ms).await?))
}

/// `POST …/claims/{claim}/downgrade`.
pub(crate) async fn downgrade(
    State(app): State<Arc<App>>,
    Path(path): ClaimPath,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let claim = claim_ref(ContestKind::Lock, path)?;
    if request::has_parameters(&context, body).await? {
        return Err(ApiError::new(ErrorCode::InvalidField, "a downgrade has no fields"));
    }
    Ok(respond::no_content(app.service.downgrade(&context.caller, claim).await?))
}
