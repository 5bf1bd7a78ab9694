//! Locks, lock sets and elections: releases, the published value, and reads. `acquire` has the rest.

use holdfast_api::holds::HoldView;
use holdfast_core::access::{Need, Requester, Resource, Verb};
use holdfast_core::domain::{
    ClaimRef, ClaimState, Command, ElectionValueView, LockCommand, LockRef, LockSetState, LockView, Page,
    Proclaim, Rejection, ReplayKey, Success,
};
use holdfast_core::{ClaimId, FencingToken, LockName, NamespaceName, Revision, SessionId, limits};
use serde::{Deserialize, Serialize};

use crate::audit;
use crate::auth::Identity;
use crate::service::forward::{Lane, Operation};
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::route::Effect;
use crate::service::write::Propose;
use crate::service::{Caller, PageRequest, Query, Result, Revised, Service, ServiceError};

/// Waiters shown with one lock.
pub(super) const QUEUE_SHOWN_MAX: usize = limits::PAGE_ROWS_MAX;

impl Service {
    /// Releases a claim or a whole lock set, or takes it out of its queues.
    pub async fn release(&self, caller: &Caller, claim: ClaimRef) -> Result<Revision> {
        Ok(self.write(caller, Propose::new(Command::Release { claim }, None)).await?.revision)
    }

    /// Keeps the lock of a held claim from other claims until some time after its grant.
    pub async fn hold_lock(&self, caller: &Caller, claim: ClaimRef, min_hold_ms: u64) -> Result<Revision> {
        Ok(self.write(caller, Propose::new(Command::HoldLock { claim, min_hold_ms }, None)).await?.revision)
    }

    /// Turns a held exclusive claim into a shared one.
    pub async fn downgrade(&self, caller: &Caller, claim: ClaimRef) -> Result<Revision> {
        let command = Command::Lock(LockCommand::Downgrade { claim });
        Ok(self.write(caller, Propose::new(command, None)).await?.revision)
    }

    /// Checks the right to break a lock on the leader, and returns the requester that apply checks.
    pub(super) fn lock_breaker(
        &self,
        identity: &Identity,
        requester: &Requester,
        lock: &LockRef,
    ) -> Result<Requester> {
        self.check_privilege(identity, requester, Need::lock(Verb::Break, lock))?;
        // The right is enforced in mode `permissive` too.
        Ok(Requester { is_enforced: requester.principal().is_some(), actor: requester.actor.clone() })
    }

    /// Publishes the value of an election's leader.
    pub async fn proclaim(
        &self,
        caller: &Caller,
        proclaim: Proclaim,
        replay: Option<ReplayKey>,
    ) -> Result<Revision> {
        Ok(self.write(caller, Propose::new(Command::Proclaim(proclaim), replay)).await?.revision)
    }

    /// Checks that the caller may administer a lock, so that a front end can do that before it reads a request body.
    ///
    /// # Errors
    /// The caller has neither the admin token nor the right `break`.
    pub async fn lock_admin<'a>(&'a self, caller: &'a Caller, lock: LockRef) -> Result<LockAdmin<'a>> {
        self.require(caller, force_release_request(&lock)).await?;
        Ok(LockAdmin { service: self, caller, lock })
    }
}

fn force_release_request(lock: &LockRef) -> AccessRequest<'static> {
    let resource = AccessRequest::Lock(lock).to_string();
    AccessRequest::Privileged { need: Need::lock(Verb::Break, lock), action: "force-release", resource }
}

/// The operations of a caller that may administer a lock.
pub struct LockAdmin<'a> {
    service: &'a Service,
    caller: &'a Caller,
    lock: LockRef,
}

impl LockAdmin<'_> {
    /// Ends the claim that holds the lock with this token.
    pub async fn force_release(
        self,
        token: FencingToken,
        reason: String,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<ForceReleased>> {
        let Self { service, caller, lock } = self;
        let audited = service.authorize(caller, force_release_request(&lock)).await?;
        let operation =
            ForceRelease { identity: caller.authenticated.identity.clone(), lock, token, reason, replay };
        audited.finish(service.on_leader(caller, &operation).await)
    }
}

/// A claim that an administrator ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForceReleased {
    pub claim: ClaimId,
    pub session: SessionId,
    /// The revision of the release.
    pub revision: Revision,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ForceRelease {
    /// The leader checks it against its own admin tokens, which may differ from those of the forwarding node.
    identity: Identity,
    lock: LockRef,
    token: FencingToken,
    reason: String,
    replay: Option<ReplayKey>,
}

impl Operation for ForceRelease {
    type Output = Revised<ForceReleased>;

    fn effect(&self) -> Effect {
        if self.replay.is_some() { Effect::Idempotent } else { Effect::Once }
    }

    fn lane(&self) -> Lane {
        Lane::Release
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let Self { identity, lock, token, reason, replay } = self;
        let requester = leader.lock_breaker(identity, requester, lock)?;
        let audit = audit::ForceRelease::prepare(&leader.raft, lock, *token, reason);
        let command = Command::ForceRelease { lock: lock.clone(), token: *token, reason: reason.clone() };
        let applied = leader.propose(&requester, command, *replay, self.effect()).await?;
        let Success::ForceReleased { claim, session, revision } = applied.value else {
            return Err(ServiceError::unexpected(&applied.value));
        };
        audit.log(&claim, &session);
        Ok(Revised {
            value: ForceReleased { claim: claim.claim, session, revision },
            revision: applied.revision,
        })
    }
}

/// A lock or an election.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LockInfo {
    /// Its name.
    pub lock: LockRef,
    /// Its holders and waiters.
    pub state: LockView,
    /// The value that the leader of an election has published.
    pub published: Option<ElectionValueView>,
    /// The hold that closes it. A forwarded read gets it with [`Query::locks`].
    #[serde(skip)]
    pub hold: Option<HoldView>,
}

impl StateAt<'_> {
    pub(super) fn lock_info(&self, lock: &LockRef, queue_max: usize) -> Result<LockInfo> {
        let published =
            if lock.lock.as_election().is_some() { self.view.election_value(lock)? } else { None };
        let state = self.lock(lock, queue_max)?;
        let hold = if state.delay_remaining_ms == 0 { None } else { self.hold(lock)? };
        Ok(LockInfo { lock: lock.clone(), state, published, hold })
    }
}

/// Reads one lock or election.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetLock(pub LockRef);

impl Query for GetLock {
    type Output = LockInfo;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Lock(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<LockInfo> {
        state.check_namespace(&self.0.namespace)?;
        state.lock_info(&self.0, QUEUE_SHOWN_MAX)
    }

    fn locks(info: &mut LockInfo) -> Vec<&mut LockInfo> {
        vec![info]
    }
}

/// The holders after which a page of locks takes no further lock.
const LISTED_HOLDERS_MAX: usize = 10_000;

/// Lists the locks that are in use or recently were, by name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListLocks {
    pub namespace: NamespaceName,
    pub page: PageRequest<LockName>,
    /// The number of waiters to show with each lock.
    pub queue_max: usize,
}

impl Query for ListLocks {
    type Output = Page<LockInfo, LockName>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Locks, &self.page.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<LockInfo, LockName>> {
        let Self { namespace, page: PageRequest { prefix, after, limit }, queue_max } = self;
        state.check_namespace(namespace)?;
        // Elections are stored beside the locks, under names that no lock can have.
        if !LockName::can_start_with(prefix) {
            return Ok(Page { items: Vec::new(), next: None });
        }
        let Page { items, next } = state.view.locks(namespace, prefix, after.as_ref(), *limit)?;
        let mut listed = Vec::<LockInfo>::new();
        let mut holders = 0;
        for summary in items {
            if holders >= LISTED_HOLDERS_MAX {
                return Ok(Page { next: listed.last().map(|last| last.lock.lock.clone()), items: listed });
            }
            let lock = LockRef { namespace: namespace.clone(), lock: summary.lock };
            let info = state.lock_info(&lock, *queue_max)?;
            holders += info.state.holders.len();
            listed.push(info);
        }
        Ok(Page { items: listed, next })
    }

    fn locks(page: &mut Page<LockInfo, LockName>) -> Vec<&mut LockInfo> {
        page.items.iter_mut().collect()
    }
}

/// Reads one claim, and if it is held, the time that its session has left.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetClaim(pub ClaimRef);

impl Query for GetClaim {
    type Output = (ClaimState, Option<u64>);
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Claim(self.0.clone())
    }

    fn run(&self, state: &StateAt<'_>) -> Result<(ClaimState, Option<u64>)> {
        state.check_namespace(&self.0.lock.namespace)?;
        let claim = state.claim(&self.0)?.ok_or(Rejection::ClaimNotFound)?;
        let remaining_ms =
            if let ClaimState::Held { session, .. } = &claim { state.remaining_ms(session) } else { None };
        Ok((claim, remaining_ms))
    }
}

/// Reads one lock set, and if it is held, the time that its session has left.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetLockSet(pub NamespaceName, pub ClaimId);

impl Query for GetLockSet {
    type Output = (LockSetState, Option<u64>);
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Claim(ClaimRef::lock_set(self.0.clone(), self.1.clone()))
    }

    fn run(&self, state: &StateAt<'_>) -> Result<(LockSetState, Option<u64>)> {
        state.check_namespace(&self.0)?;
        let set = state.view.lock_set(&self.0, &self.1)?.ok_or(Rejection::ClaimNotFound)?;
        let remaining_ms =
            if let LockSetState::Held { session, .. } = &set { state.remaining_ms(session) } else { None };
        Ok((set, remaining_ms))
    }
}
