//! Acquires a lock or a lock set, and renders the state of its claim.

use std::collections::BTreeMap;

use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::claims::{ClaimView, HeldClaim, QueuedClaim};
use holdfast_api::lock_sets::{HeldLock, HeldSet, LockSetView, QueuedLock, QueuedSet};
use holdfast_core::domain::{ClaimRef, Holder, LockRef};
use holdfast_core::{ClaimId, FencingToken, LockName, SessionId};
use holdfast_node::service::{Acquired, Acquisition, Positions, Revised, Tokens};
use http::StatusCode;

use crate::error::{self, ApiError};
use crate::new_session::NewSession;
use crate::request::Context;
use crate::{App, respond};

/// The kinds of requests for a claim.
pub(super) enum AcquireKind {
    /// Its client can repeat it.
    Repeatable,
    /// The same, and it first releases this claim.
    After(ClaimRef),
    /// Only its response has the claim's id.
    Once,
}

/// Acquires the locks of a request.
pub(super) async fn acquire(
    app: &App,
    context: &Context,
    mut acquisition: Acquisition,
    kind: AcquireKind,
    new_session: Option<NewSession>,
) -> Result<Response, ApiError> {
    let claim = acquisition.claim().claim;
    let label = acquisition.label().to_owned();
    let locks = acquisition.locks();
    let kind = &kind;
    let send = |acquisition| async move {
        match kind {
            AcquireKind::Repeatable => app.service.acquire(&context.caller, acquisition).await,
            AcquireKind::After(released) => {
                Box::pin(app.service.requeue(&context.caller, released.clone(), acquisition)).await
            }
            AcquireKind::Once => Box::pin(app.service.acquire_once(&context.caller, acquisition)).await,
        }
    };
    let acquired = if let Some(session) = new_session {
        let send_in = |session| {
            let mut acquisition = acquisition.clone();
            if let Some(id) = acquisition.session_mut() {
                *id = session;
            }
            send(acquisition)
        };
        Box::pin(session.create_with(app, context, send_in)).await
    } else {
        if let Some(id) = acquisition.session_mut() {
            *id = app.service.session_id(&context.caller, id.clone()).await;
        }
        send(acquisition).await.map_err(ApiError::from)
    };
    let Revised { value, revision } = acquired.map_err(|error| naming_hold(app, &locks, error))?;
    Ok(match value {
        Acquired::Held { session, remaining_ms, tokens, is_new } => {
            let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
            let live = LiveClaim { claim, session, label };
            match tokens {
                Tokens::One(token) => respond::json(status, &live.held(token, remaining_ms), revision),
                Tokens::Each(tokens) => respond::json(status, &live.held_set(tokens, remaining_ms), revision),
            }
        }
        Acquired::Queued { session, positions, .. } => {
            let status = StatusCode::ACCEPTED;
            let live = LiveClaim { claim, session, label };
            match positions {
                Positions::One(position, holders) => {
                    respond::json(status, &live.queued(position, &holders), revision)
                }
                Positions::Each(positions) => respond::json(status, &live.queued_set(positions), revision),
            }
        }
    })
}

/// Adds to the error of a wait that timed out the hold of one of its locks, if any has one.
fn naming_hold(app: &App, locks: &[LockRef], mut error: ApiError) -> ApiError {
    if error.code() == ErrorCode::WaitTimeout
        && let Some((lock, hold)) = locks.iter().find_map(|lock| Some((lock, app.service.known_hold(lock)?)))
    {
        error.0.detail = format!("{}; lock {} has a {hold}", error.0.detail, lock.lock);
        error.0.hold = Some(Box::new(hold));
    }
    error
}

/// The fields that all views of a held or queued claim have. In the API, the head of a queue is at position 1.
pub(super) struct LiveClaim {
    pub(super) claim: ClaimId,
    pub(super) session: SessionId,
    pub(super) label: String,
}

impl LiveClaim {
    fn fields(self) -> (String, String, Option<String>) {
        (self.claim.into(), self.session.into(), respond::non_empty(self.label))
    }

    pub(super) fn held(self, token: FencingToken, remaining_ms: Option<u64>) -> ClaimView {
        let (claim, session, label) = self.fields();
        let fencing_token = token.as_u64();
        let revision = token.revision().as_u64();
        ClaimView::Held(HeldClaim { claim, session, fencing_token, revision, remaining_ms, label })
    }

    pub(super) fn queued(self, position: u64, holders: &[Holder]) -> ClaimView {
        let (claim, session, label) = self.fields();
        let holders = holders.iter().map(error::holder_view).collect();
        ClaimView::Queued(QueuedClaim { claim, session, position: position + 1, holders, label })
    }

    pub(super) fn held_set(
        self,
        tokens: BTreeMap<LockName, FencingToken>,
        remaining_ms: Option<u64>,
    ) -> LockSetView {
        let (claim, session, label) = self.fields();
        let revision = tokens.values().max().map_or(0, |token| token.as_u64());
        let locks = tokens
            .into_iter()
            .map(|(name, token)| HeldLock { name: name.into(), fencing_token: token.as_u64() });
        LockSetView::Held(HeldSet { claim, session, locks: locks.collect(), revision, remaining_ms, label })
    }

    pub(super) fn queued_set(self, positions: BTreeMap<LockName, u64>) -> LockSetView {
        let (claim, session, label) = self.fields();
        let locks = positions
            .into_iter()
            .map(|(name, position)| QueuedLock { name: name.into(), position: position + 1 });
        LockSetView::Queued(QueuedSet { claim, session, locks: locks.collect(), label })
    }
}
