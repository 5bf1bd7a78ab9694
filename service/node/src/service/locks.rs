//! Locks, lock sets and elections: releases, the published value, and reads. `acquire` and `force` have the rest.

use holdfast_api::holds::HoldView;
use holdfast_core::access::Resource;
use holdfast_core::domain::{
    ClaimRef, ClaimState, Command, ElectionValueView, LockCommand, LockRef, LockSetState, LockView, Page,
    Proclaim, Rejection, ReplayKey,
};
use holdfast_core::{ClaimId, LockName, NamespaceName, Revision, limits};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::write::Propose;
use crate::service::{Caller, PageRequest, Query, Result, Service};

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

    /// Publishes the value of an election's leader.
    pub async fn proclaim(
        &self,
        caller: &Caller,
        proclaim: Proclaim,
        replay: Option<ReplayKey>,
    ) -> Result<Revision> {
        Ok(self.write(caller, Propose::new(Command::Proclaim(proclaim), replay)).await?.revision)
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
