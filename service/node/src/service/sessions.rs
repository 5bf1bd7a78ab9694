//! Sessions, which own claims and ephemeral keys and expire unless they are renewed.

use std::collections::BTreeSet;

use futures_util::future::{BoxFuture, join_all};
use holdfast_core::access::{Denial, Requester};
use holdfast_core::domain::{
    ClaimView, Command, LockCommand, Page, Rejection, SessionSpec, SessionState, SessionView, Success,
};
use holdfast_core::{Revision, SessionId};
use serde::{Deserialize, Serialize};

use crate::leases::Renewed;
use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::write::Propose;
use crate::service::{Caller, PageRequest, Query, Result, Revised, Service, ServiceError};

/// Claims and keys of all sessions on one page. The first session is always listed in full.
const LISTED_OWNED_MAX: u64 = 10_000;
/// A session that owns more claims and keys than this is not read on an async worker.
const INLINE_OWNED_MAX: u64 = 128;

/// One that owns more than this is not renewed together with others, which bounds the cost of such a request.
const SHARED_OWNED_MAX: u64 = 16;

/// A live session and what it owns.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SessionInfo {
    pub id: SessionId,
    /// Its settings.
    pub spec: SessionSpec,
    /// The revision that created it.
    pub create_revision: Revision,
    /// The time that it has left. Only the leader knows it.
    pub remaining_ms: Option<u64>,
    /// Its held and queued claims.
    pub claims: Vec<ClaimView>,
    /// The number of its ephemeral keys.
    pub keys: u64,
}

impl StateAt<'_> {
    pub(super) fn session_info(&self, session: SessionView) -> Result<SessionInfo> {
        let SessionView { id, spec, create_revision, .. } = session;
        let claims = self.view.session_claims(&id)?;
        let keys = self.view.session_key_count(&id)?;
        Ok(SessionInfo { remaining_ms: self.remaining_ms(&id), id, spec, create_revision, claims, keys })
    }
}

/// Returns the claims of a live session that the requester may renew, and their revision.
fn renewable(
    leader: &Service,
    requester: &Requester,
    session: &SessionId,
) -> Result<(Vec<ClaimView>, Revision)> {
    leader.raft.read(|view| {
        if requester.is_enforced
            && let Err(denial) = view.check_renewal(&leader.raft.policy(), requester, session)?
        {
            return Ok(Err(denial.into()));
        }
        Ok(match view.session(session)? {
            Some(SessionState::Live(_)) => Ok((view.session_claims(session)?, view.meta()?.revision)),
            Some(SessionState::Ended { reason, .. }) => Err(Rejection::SessionExpired { reason }.into()),
            None => Err(Rejection::SessionNotFound.into()),
        })
    })?
}

impl Service {
    /// On the leader, renews a session. See [`Leases::keepalive`](crate::leases::Leases::keepalive).
    pub(super) async fn renew_here(
        &self,
        requester: &Requester,
        session: &SessionId,
        received_at_ms: u64,
        may_wait_for_disk: bool,
    ) -> Result<Option<Renewed>> {
        let read_claims = || self.read_owned(requester, session, renewable);
        self.leases.keepalive(&self.raft, read_claims, session, received_at_ms, may_wait_for_disk).await
    }

    /// Reads what a session owns: on a blocking thread if that is much, but without waiting for the scans of its account.
    pub(crate) async fn read_owned<T: Send + 'static>(
        &self,
        requester: &Requester,
        id: &SessionId,
        read: fn(&Self, &Requester, &SessionId) -> Result<T>,
    ) -> Result<T> {
        // A lease has no claims, and only an access check looks at its keys.
        if (id.owns_only_keys() && !requester.is_enforced) || !self.is_large_session(id) {
            return read(self, requester, id);
        }
        let permit = Box::new(self.admission.forwarded(self.account(requester).as_ref()));
        let service = self.shared()?;
        let requester = requester.clone();
        let id = id.clone();
        Box::pin(permit.offload(move || read(&service, &requester, &id))).await?
    }

    fn is_large_session(&self, id: &SessionId) -> bool {
        self.owns_more(id, INLINE_OWNED_MAX)
    }

    fn owns_more(&self, id: &SessionId, than: u64) -> bool {
        matches!(self.raft.read(|view| view.session(id)), Ok(Some(SessionState::Live(live))) if than < live.owned)
    }

    /// Creates a session, or renews it if it exists with these settings. Also returns whether this call created it.
    pub async fn create_session(
        &self,
        caller: &Caller,
        chosen: &SessionId,
        spec: SessionSpec,
    ) -> Result<Revised<(SessionInfo, bool)>> {
        let id = self.new_session_id(caller, chosen);
        if self.is_others_session(caller, &id) {
            return Err(Rejection::SessionExists.into());
        }
        let created = self.create_session_as(caller, id.clone(), spec.clone()).await;
        let is_taken = |rejection: &Rejection| matches!(rejection, Rejection::Denied(denial) if matches!(**denial, Denial::NotOwner { .. }));
        if !matches!(&created, Err(ServiceError::Rejected(rejection)) if is_taken(rejection)) {
            return created;
        }
        // Another subject has taken the id, which this node did not know yet.
        Box::pin(self.catch_up(caller)).await?;
        match self.new_session_id(caller, chosen) {
            same if same == id => created,
            other => Box::pin(self.create_session_as(caller, other, spec)).await,
        }
    }

    async fn create_session_as(
        &self,
        caller: &Caller,
        id: SessionId,
        spec: SessionSpec,
    ) -> Result<Revised<(SessionInfo, bool)>> {
        let command = Command::CreateSession { id: id.clone(), spec: spec.clone() };
        let audited = self.authorize(caller, AccessRequest::Write(&command)).await?;
        audited.finish(self.on_leader(caller, &CreateSession { id, spec }).await)
    }

    /// Returns whether this node has applied the creation of a session, which may have ended since.
    pub fn knows_session(&self, id: &SessionId) -> bool {
        matches!(self.raft.read(|view| view.session(id)), Ok(Some(_)))
    }

    /// Renews a session. This adds no log entry.
    pub async fn keepalive(&self, caller: &Caller, id: SessionId) -> Result<Renewed> {
        // A stream of keepalives was authenticated when it began.
        self.auth.recheck(&caller.authenticated)?;
        let id = &id;
        let audited = self.begin(caller, AccessRequest::Renew(id));
        let attempt = |executor| async move {
            let send = |may_wait_for_disk| async move {
                self.call(caller, executor, &Keepalive { id: id.clone(), may_wait_for_disk }).await
            };
            let renewed = match send(false).await? {
                None => Box::pin(send(true)).await?,
                renewed => renewed,
            };
            renewed.ok_or_else(ServiceError::not_leading)
        };
        audited.finish_with(self.route(caller, Effect::Idempotent, attempt).await, |renewed| {
            Some(renewed.revision)
        })
    }

    /// Renews those of the sessions that can be renewed at once, and returns them. For any other, [`Self::keepalive`] does
    /// it or gives the reason.
    pub async fn keepalive_many(
        &self,
        caller: &Caller,
        ids: BTreeSet<SessionId>,
    ) -> Result<Vec<(SessionId, Renewed)>> {
        self.auth.recheck(&caller.authenticated)?;
        let Some(_turn) = self.leases.admit_shared(ids.len()).await else { return Ok(Vec::new()) };
        let small = ids.into_iter().filter(|id| !self.owns_more(id, SHARED_OWNED_MAX));
        let keepalives: &Vec<_> = &small.map(|id| Keepalive { id, may_wait_for_disk: false }).collect();
        let attempt = |executor| async move {
            let mut calls = Vec::with_capacity(keepalives.len());
            for keepalive in keepalives {
                calls.push(self.call(caller, executor, keepalive));
            }
            let mut results = join_all(calls).await;
            // Any error but the rejection of a session concerns the leader, and with it the whole request.
            let is_general =
                |error: &ServiceError| error.is_retired() || !matches!(error, ServiceError::Rejected(_));
            let failed = results.iter().position(|result| result.as_ref().is_err_and(is_general));
            failed.map(|at| results.swap_remove(at)).transpose()?;
            Ok(results)
        };
        let routed: BoxFuture<'_, _> = Box::pin(self.route(caller, Effect::Idempotent, attempt));
        let results = routed.await?;
        let renewed = keepalives.iter().zip(results).filter_map(|(Keepalive { id, .. }, result)| {
            let result = result.transpose()?;
            let audited = self.begin(caller, AccessRequest::Renew(id));
            Some((id.clone(), audited.finish_with(result, |renewed| Some(renewed.revision)).ok()?))
        });
        Ok(renewed.collect())
    }

    /// Ends a session as if it had expired, so that its lock delay applies.
    pub async fn forfeit_session(&self, caller: &Caller, session: SessionId) -> Result<Revision> {
        let command = Command::Lock(LockCommand::Forfeit { session });
        Ok(self.write(caller, Propose::new(command, None)).await?.revision)
    }

    /// Ends a session, and with it everything that it owns.
    pub async fn end_session(&self, caller: &Caller, id: SessionId) -> Result<Revision> {
        Ok(self.write(caller, Propose::new(Command::EndSession { id }, None)).await?.revision)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CreateSession {
    id: SessionId,
    spec: SessionSpec,
}

impl Operation for CreateSession {
    type Output = Revised<(SessionInfo, bool)>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Write)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let id = self.id.clone();
        let received_at_ms = leader.leases.now_ms();
        let command = Command::CreateSession { id: id.clone(), spec: self.spec.clone() };
        let Revised { value, revision } = leader.propose(requester, command, None, self.effect()).await?;
        let Success::Session { create_revision, spec, created } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        let mut existing = None;
        if !created {
            // A client counts its lease from when it sent the request, even a repeated one.
            leader.renew_here(requester, &id, received_at_ms, true).await?;
            let read = leader.read_owned(requester, &id, |leader, _, id| {
                leader.read_state(None, |state| match state.view.session(id)? {
                    Some(SessionState::Live(session)) => state.session_info(session).map(Some),
                    Some(SessionState::Ended { .. }) | None => Ok(None),
                })
            });
            existing = read.await?.value;
        }
        let remaining_ms = leader.leases.remaining_ms(&id);
        let new = || SessionInfo { id, spec, create_revision, remaining_ms, claims: Vec::new(), keys: 0 };
        Ok(Revised { value: (existing.unwrap_or_else(new), created), revision })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Keepalive {
    id: SessionId,
    /// The rare keepalive that must wait for the leader's disk is sent again with this, so that it delays no other one.
    may_wait_for_disk: bool,
}

impl Operation for Keepalive {
    type Output = Option<Renewed>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, if self.may_wait_for_disk { Lane::Release } else { Lane::Lease })
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Option<Renewed>> {
        // The TTL counts from the receipt at the leader, which is no earlier than when the client sent the request.
        let received_at_ms = leader.received_at_ms();
        leader.renew_here(requester, &self.id, received_at_ms, self.may_wait_for_disk).await
    }
}

/// Reads one live session.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetSession(pub SessionId);

impl Query for GetSession {
    type Output = SessionInfo;
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Session(&self.0)
    }

    fn is_scan(&self, node: &Service) -> bool {
        node.is_large_session(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<SessionInfo> {
        match state.view.session(&self.0)?.ok_or(Rejection::SessionNotFound)? {
            SessionState::Live(session) => state.session_info(session),
            SessionState::Ended { reason, .. } => Err(Rejection::SessionExpired { reason }.into()),
        }
    }
}

/// Lists live sessions by id: where the policy is enforced, the caller's own.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListSessions(pub PageRequest<SessionId>);

impl Query for ListSessions {
    type Output = Page<SessionInfo, SessionId>;
    const IS_SCAN: bool = true;
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Own("sessions")
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<SessionInfo, SessionId>> {
        let after = self.0.after.as_ref();
        let limit = self.0.limit;
        let found = match state.restricted_reader().map(|(_, requester)| requester.subject()) {
            None => state.view.sessions(after, limit)?,
            Some(Some(owner)) => state.view.sessions_of(owner, after, limit)?,
            Some(None) => Page { items: Vec::new(), next: None },
        };
        let mut items = Vec::new();
        let mut owned = 0;
        let mut last = None;
        for session in found.items {
            owned += session.owned;
            if owned > LISTED_OWNED_MAX && last.is_some() {
                return Ok(Page { items, next: last });
            }
            last = Some(session.id.clone());
            if super::session_ids::has_prefix(&session.id, &self.0.prefix) {
                items.push(state.session_info(session)?);
            }
        }
        Ok(Page { items, next: found.next })
    }
}
