//! Acquires a lock or a lock set, and waits for the grant.
//!
//! The node that received the request holds the wait, and learns of the grant when it applies that entry. Meanwhile it
//! renews the wait at the leader, which keeps the claim from timing out there and renews the session that the claim created.
//! The response to a renewal also reports a grant that this node has not applied yet, so a lagging node misses none.
//!
//! A wait whose caller may no longer renew its session is cancelled, unless the claim was granted first.

mod leader;
mod provisional;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::access::Policy;
use holdfast_core::domain::{
    Acquire, AcquireSet, ClaimOwner, ClaimRef, ClaimState, Command, EndReason, Holder, IfHeld, LockCommand,
    LockRef, LockSetState, Rejection, WaitRef,
};
use holdfast_core::{ClaimId, FencingToken, LockName, Revision, SessionId};
use holdfast_runtime::serving::Work;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) use self::leader::{DropWait, EndWait, Enqueue, RenewWait, Requeue};
use self::leader::{OpenRequest, WaitProgress};
use crate::service::attempts::Effect;
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::route::Executor;
use crate::service::{Caller, Result, Revised, Service, ServiceError};
use crate::waits::{RENEW_PERIOD, Waiter};

/// How long a claim that no client can resume stays queued once its request is gone. That is enough to find a new leader.
const UNATTENDED_MS_MAX: u64 = 10_000;

/// The locks that a request acquires.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Acquisition {
    /// One lock, or the leadership of an election.
    Claim(Acquire),
    /// Several locks, all or none.
    Set(AcquireSet),
    /// One lock, with a minimum hold in milliseconds.
    WithHold(Acquire, u64),
    /// One of the others, with the claims of its session that are not released while it waits.
    Holding(Box<Self>, BTreeSet<ClaimId>),
    /// Like [`Self::WithHold`], and its grant must be confirmed.
    Provisional(Acquire, u64),
}

/// The state of a claim that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acquired {
    /// The claim holds its locks.
    Held {
        /// The claim's session.
        session: SessionId,
        /// The session lasts at least this long.
        remaining_ms: Option<u64>,
        /// The fencing tokens.
        tokens: Tokens,
        /// Whether the claim was granted during this request.
        is_new: bool,
    },
    /// The claim is queued.
    Queued {
        /// The claim's session.
        session: SessionId,
        /// The session lasts at least this long.
        remaining_ms: Option<u64>,
        /// The revision that queued the claim.
        enqueued: Revision,
        /// Its positions in the queues.
        positions: Positions,
    },
}

/// The fencing tokens of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tokens {
    /// That of one lock.
    One(FencingToken),
    /// Those of a lock set.
    Each(BTreeMap<LockName, FencingToken>),
}

/// The positions of a queued claim. The head of a queue is 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Positions {
    /// The position in one queue, and the holders of that lock.
    One(u64, Vec<Holder>),
    /// The positions of a lock set.
    Each(BTreeMap<LockName, u64>),
}

impl Acquisition {
    /// Adds the claims that a wait in an existing session keeps. Without them, it keeps all claims of the session.
    #[must_use]
    pub fn while_holding(self, claims: Option<BTreeSet<ClaimId>>) -> Self {
        match claims {
            Some(claims) => Self::Holding(Box::new(self), claims),
            None => self,
        }
    }

    /// Returns its session, unless it makes one of its own.
    pub fn session_mut(&mut self) -> Option<&mut SessionId> {
        match self {
            Self::Claim(acquire) | Self::WithHold(acquire, _) | Self::Provisional(acquire, _) => {
                match &mut acquire.owner {
                    ClaimOwner::Session(id) => Some(id),
                    ClaimOwner::OwnSession { .. } => None,
                }
            }
            Self::Set(acquire) => Some(&mut acquire.session),
            Self::Holding(inner, _) => inner.session_mut(),
        }
    }

    /// Returns the claim; for a lock set, the one that stands for the whole set.
    pub fn claim(&self) -> ClaimRef {
        match self {
            Self::Claim(acquire) | Self::WithHold(acquire, _) | Self::Provisional(acquire, _) => {
                acquire.claim.clone()
            }
            Self::Set(acquire) => ClaimRef::lock_set(acquire.namespace.clone(), acquire.claim.clone()),
            Self::Holding(inner, _) => inner.claim(),
        }
    }

    /// Returns its locks.
    pub fn locks(&self) -> Vec<LockRef> {
        let claim = self.claim();
        match self {
            Self::Claim(_) | Self::WithHold(..) | Self::Provisional(..) => vec![claim.lock],
            Self::Set(set) => set.locks.keys().map(|name| claim.of_lock(name).lock).collect(),
            Self::Holding(inner, _) => inner.locks(),
        }
    }

    /// Returns the label of its claim.
    pub fn label(&self) -> &str {
        match self {
            Self::Claim(Acquire { label, .. })
            | Self::WithHold(Acquire { label, .. }, _)
            | Self::Provisional(Acquire { label, .. }, _)
            | Self::Set(AcquireSet { label, .. }) => label,
            Self::Holding(inner, _) => inner.label(),
        }
    }

    fn command(&self) -> Command {
        match self {
            Self::Claim(acquire) => Command::Acquire(acquire.clone()),
            Self::WithHold(acquire, min_hold_ms) => {
                Command::Lock(LockCommand::Acquire { acquire: acquire.clone(), min_hold_ms: *min_hold_ms })
            }
            Self::Provisional(acquire, min_hold_ms) => Command::Lock(LockCommand::AcquireProvisionally {
                acquire: acquire.clone(),
                min_hold_ms: *min_hold_ms,
            }),
            Self::Set(acquire) => Command::AcquireSet(acquire.clone()),
            Self::Holding(inner, claims) => {
                Command::Holding { claims: claims.clone(), command: Box::new(inner.command()) }
            }
        }
    }

    /// Returns how long the request waits, and whether the claim stays queued after that.
    fn wait(&self) -> (Duration, bool) {
        let if_held = match self {
            Self::Claim(Acquire { if_held, .. })
            | Self::WithHold(Acquire { if_held, .. }, _)
            | Self::Provisional(Acquire { if_held, .. }, _)
            | Self::Set(AcquireSet { if_held, .. }) => if_held,
            Self::Holding(inner, _) => return inner.wait(),
        };
        match if_held {
            IfHeld::Refuse => (Duration::ZERO, false),
            IfHeld::Queue { wait_ms, keep_waiting } => (Duration::from_millis(*wait_ms), *keep_waiting),
        }
    }

    /// Returns it with a grant that must be confirmed. A lock set always has an id that its client knows.
    fn provisional(self) -> Self {
        match self {
            Self::Claim(acquire) => Self::Provisional(acquire, 0),
            Self::WithHold(acquire, min_hold_ms) => Self::Provisional(acquire, min_hold_ms),
            Self::Holding(inner, claims) => Self::Holding(Box::new(inner.provisional()), claims),
            Self::Set(_) | Self::Provisional(..) => self,
        }
    }

    /// Shortens the time for which the leader keeps the claim queued without a request.
    fn limit_unattended_wait(&mut self) {
        let if_held = match self {
            Self::Claim(Acquire { if_held, .. })
            | Self::WithHold(Acquire { if_held, .. }, _)
            | Self::Provisional(Acquire { if_held, .. }, _)
            | Self::Set(AcquireSet { if_held, .. }) => if_held,
            Self::Holding(inner, _) => return inner.limit_unattended_wait(),
        };
        if let IfHeld::Queue { wait_ms, .. } = if_held {
            *wait_ms = UNATTENDED_MS_MAX.min(*wait_ms);
        }
    }

    /// Returns the TTL of the session that the claim creates, if it creates one.
    const fn own_ttl_ms(&self) -> Option<u64> {
        match self {
            Self::Claim(Acquire { owner: ClaimOwner::OwnSession { ttl_ms }, .. })
            | Self::WithHold(Acquire { owner: ClaimOwner::OwnSession { ttl_ms }, .. }, _)
            | Self::Provisional(Acquire { owner: ClaimOwner::OwnSession { ttl_ms }, .. }, _) => Some(*ttl_ms),
            Self::Claim(_)
            | Self::WithHold(..)
            | Self::Provisional(..)
            | Self::Set(_)
            | Self::Holding(..) => None,
        }
    }
}

impl StateAt<'_> {
    /// Reads a claim or lock set that was queued.
    fn acquired(&self, claim: &ClaimRef) -> Result<Acquired> {
        let held = |session, tokens| {
            Ok(Acquired::Held { remaining_ms: self.remaining_ms(&session), session, tokens, is_new: true })
        };
        let queued = |session, enqueued, positions| {
            Ok(Acquired::Queued { remaining_ms: self.remaining_ms(&session), session, enqueued, positions })
        };
        // A claim that is not there lost its tombstone together with its session.
        let gone = || Err(ended(EndReason::Expired, None));
        if claim.lock.lock == LockName::lock_sets() {
            return match self.view.lock_set(&claim.lock.namespace, &claim.claim)? {
                Some(LockSetState::Held { session, tokens, .. }) => held(session, Tokens::Each(tokens)),
                Some(LockSetState::Queued { session, enqueued, positions, .. }) => {
                    queued(session, enqueued, Positions::Each(positions))
                }
                Some(LockSetState::Ended { reason }) => Err(ended(reason, None)),
                None => gone(),
            };
        }
        match self.claim(claim)? {
            Some(ClaimState::Held { token, session, .. }) => held(session, Tokens::One(token)),
            Some(ClaimState::Queued { session, enqueued, position, holders, .. }) => {
                queued(session, enqueued, Positions::One(position, holders))
            }
            Some(ClaimState::Ended { reason, token, .. }) => Err(ended(reason, token)),
            None => gone(),
        }
    }
}

/// Returns the error of a wait that ended without a grant.
fn ended(reason: EndReason, token: Option<FencingToken>) -> ServiceError {
    if reason == EndReason::TimedOut {
        ServiceError::WaitTimeout
    } else {
        Rejection::ClaimEnded { reason, token }.into()
    }
}

impl Service {
    /// Acquires locks, or returns what became of an earlier request with the same claim id. Waits as long as the acquisition
    /// asks for. The result is [`Acquired::Queued`] only if it also asks to keep waiting.
    pub async fn acquire(&self, caller: &Caller, acquisition: Acquisition) -> Result<Revised<Acquired>> {
        let (wait, _) = acquisition.wait();
        self.acquire_within(caller, acquisition, wait).await
    }

    /// Like [`Self::acquire`], for a claim whose id its client does not know. If this node fails, the leader ends it soon,
    /// even if it was granted meanwhile.
    pub async fn acquire_once(
        &self,
        caller: &Caller,
        mut acquisition: Acquisition,
    ) -> Result<Revised<Acquired>> {
        let (wait, keep_waiting) = acquisition.wait();
        acquisition.limit_unattended_wait();
        let provisional = acquisition.clone().provisional();
        let is_provisional =
            !wait.is_zero() && !keep_waiting && self.raft.has_level_for(&provisional.command());
        let claim = acquisition.claim();
        let acquired =
            self.acquire_within(caller, if is_provisional { provisional } else { acquisition }, wait).await?;
        if is_provisional { self.confirm_grant(caller, claim, acquired).await } else { Ok(acquired) }
    }

    async fn acquire_within(
        &self,
        caller: &Caller,
        acquisition: Acquisition,
        wait: Duration,
    ) -> Result<Revised<Acquired>> {
        let command = acquisition.command();
        let audited = self.authorize(caller, AccessRequest::Write(&command)).await?;
        audited.finish(self.acquire_authorized(caller, acquisition, wait, None).await)
    }

    /// Like [`Self::release`] and then [`Self::acquire`], in one commit. An error says nothing about the release.
    pub async fn requeue(
        &self,
        caller: &Caller,
        released: ClaimRef,
        acquisition: Acquisition,
    ) -> Result<Revised<Acquired>> {
        let release = Command::Release { claim: released.clone() };
        let acquire = acquisition.command();
        let release = self.authorize(caller, AccessRequest::Write(&release)).await?;
        let acquire = self.authorize(caller, AccessRequest::Write(&acquire)).await?;
        let (wait, _) = acquisition.wait();
        let acquired =
            acquire.finish(self.acquire_authorized(caller, acquisition, wait, Some(&released)).await)?;
        release.finish_with(Ok(acquired), |_| None)
    }

    /// Sends a claim to the leader once, after the release that precedes it, if any.
    async fn enqueue(
        &self,
        caller: &Caller,
        executor: Executor,
        enqueue: Enqueue,
        released: Option<&ClaimRef>,
    ) -> Result<Revised<Acquired>> {
        if let Some(released) = released.cloned() {
            return Box::pin(self.call(caller, executor, &Requeue { released, enqueue })).await;
        }
        self.call(caller, executor, &enqueue).await
    }

    async fn acquire_authorized(
        &self,
        caller: &Caller,
        acquisition: Acquisition,
        wait: Duration,
        released: Option<&ClaimRef>,
    ) -> Result<Revised<Acquired>> {
        if wait.is_zero() {
            let attempt = |executor| {
                let enqueue = Enqueue { acquisition: acquisition.clone(), request: None };
                self.enqueue(caller, executor, enqueue, released)
            };
            let tried: BoxFuture<'_, _> = Box::pin(self.route(caller, Effect::Idempotent, attempt));
            return tried.await;
        }

        // Once its claim is queued, the request cannot be rejected.
        caller.permit.reserve_wait()?;
        // The deadline is fixed before the first attempt, so a change of leader does not restart the wait.
        let until = Instant::now() + wait;
        let acquisition = &acquisition;
        let attempt = |executor| self.acquire_and_wait(caller, executor, acquisition, released, until);
        let waited: BoxFuture<'_, _> = Box::pin(self.route(caller, Effect::WaitsUntil(until), attempt));
        tokio::select! {
            biased;
            result = waited => result,
            // The client keeps its position if it repeats the request with a new credential.
            reason = self.end_of_credential(caller), if caller.requester().is_enforced => {
                Err(ServiceError::unknown(format!("{reason}; the claim stays queued"), true))
            }
        }
    }

    /// Resolves within a renewal period after the caller's credential has expired or was removed, with the reason.
    async fn end_of_credential(&self, caller: &Caller) -> String {
        loop {
            tokio::time::sleep(RENEW_PERIOD).await;
            if let Err(error) = self.auth.recheck(&caller.authenticated) {
                return error.denial_reason().unwrap_or_default();
            }
        }
    }

    async fn acquire_and_wait(
        &self,
        caller: &Caller,
        executor: Executor,
        acquisition: &Acquisition,
        released: Option<&ClaimRef>,
        until: Instant,
    ) -> Result<Revised<Acquired>> {
        let claim = acquisition.claim();
        let id = rand::random();
        // This is read before the request is sent, so that the remaining time derived from it is never too long.
        let asked_at = Instant::now();
        // Both subscriptions precede the proposal, so that no grant or policy change is missed while it is in flight.
        let waiter = self.waits.register(claim.clone());
        let mut policy = self.raft.watch_policy();
        policy.mark_unchanged();

        let enqueue = Enqueue { acquisition: acquisition.clone(), request: Some(id) };
        let first = self.enqueue(caller, executor, enqueue, released).await?;
        let Acquired::Queued { session, enqueued, remaining_ms, .. } = first.value else { return Ok(first) };

        caller.permit.begin_wait();
        let is_own_session = acquisition.own_ttl_ms().is_some();
        let request = OpenRequest { id, wait: WaitRef { claim, enqueued }, session, is_own_session };
        let mut wait =
            LockWait { service: self, caller, executor, waiter, policy, request, is_settled: false };
        let leadership = if let Executor::Local(leader) = executor { Some(leader) } else { None };
        let detail = tokio::select! {
            biased;
            result = Box::pin(wait.run(acquisition, until, (asked_at, remaining_ms))) => return result,
            _ = self.raft.wait_for_leadership(|now| now.leading != leadership) => {
                "the leader changed; the claim stays queued"
            }
            _ = self.drain.refusal(Work::Request) => "node is shutting down; the claim stays queued",
        };
        // The claim is queued, so this must not be a rejection. A retry with the same claim id keeps its position.
        Err(ServiceError::unknown(detail, true))
    }
}

/// A request that waits for its queued claim. When it is dropped, the leader stops counting it.
struct LockWait<'a> {
    service: &'a Service,
    caller: &'a Caller,
    executor: Executor,
    waiter: Waiter,
    policy: watch::Receiver<Arc<Policy>>,
    request: OpenRequest,
    /// Whether the claim has left its queue, which the leader knows without a message.
    is_settled: bool,
}

impl LockWait<'_> {
    /// Waits until the claim is granted or ends, or the time is over. `lease` is the session's remaining time as the leader
    /// last reported it, and when this node asked for that.
    async fn run(
        &mut self,
        acquisition: &Acquisition,
        until: Instant,
        mut lease: (Instant, Option<u64>),
    ) -> Result<Revised<Acquired>> {
        let Self { service, caller, executor, .. } = *self;
        let own_ttl = acquisition.own_ttl_ms().map(Duration::from_millis);
        // Only these renewals keep the claim's own session alive, so several must fit in its TTL.
        let period = own_ttl.map_or(RENEW_PERIOD, |ttl| RENEW_PERIOD.min(ttl / 3));
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.policy.changed(), if caller.requester().is_enforced => {
                    // An older policy than the claim's is not the current one. The leader checks each renewal, too.
                    if self.request.wait.enqueued < service.policy().revision()
                        && let Ok(Err(denial)) = service.decide(caller.requester(), &AccessRequest::Renew(&self.request.session))
                    {
                        return self.cancel(denial.into()).await;
                    }
                    continue;
                }
                () = self.waiter.changed() => {
                    if let Some(result) = self.applied_result(lease) {
                        self.is_settled = true;
                        return result;
                    }
                }
                () = tokio::time::sleep_until(until.min(lease.0 + period)) => {}
            }

            // Only the leader can end the wait, because it may have granted the claim in an entry that this node lacks.
            let asked_at = Instant::now();
            if until <= asked_at {
                let end = EndWait { wait: self.request.wait.clone(), cancel: !acquisition.wait().1 };
                return service.call(caller, executor, &end).await.map_err(interrupted);
            }

            let renew = RenewWait(self.request.clone());
            match service.call(caller, executor, &renew).await {
                Ok(WaitProgress::Queued { remaining_ms }) => lease = (asked_at, remaining_ms),
                Ok(WaitProgress::Granted(held)) => {
                    self.is_settled = true;
                    return Ok(held);
                }
                Err(error) if error.denial_reason().is_some() => return self.cancel(error).await,
                Err(error) => return Err(interrupted(error)),
            }
        }
    }

    /// Takes the claim out of its queues, and returns the denial. A grant that came first is returned instead: the lock is held.
    async fn cancel(&self, denial: ServiceError) -> Result<Revised<Acquired>> {
        let end = EndWait { wait: self.request.wait.clone(), cancel: true };
        match self.service.call(self.caller, self.executor, &end).await {
            Err(ServiceError::WaitTimeout | ServiceError::Rejected(_)) => Err(denial),
            result => result.map_err(interrupted),
        }
    }

    /// Returns the result of the wait, if this node's own state has it.
    fn applied_result(
        &self,
        (asked_at, reported_ms): (Instant, Option<u64>),
    ) -> Option<Result<Revised<Acquired>>> {
        let WaitRef { claim, enqueued } = &self.request.wait;
        // Until then, the claim is missing because this node lags.
        if self.service.revision() < *enqueued {
            return None;
        }
        let mut result = self.service.read_state(None, |state| state.acquired(claim));
        match result.as_mut().map(|acquired| &mut acquired.value) {
            Ok(Acquired::Queued { .. }) => return None,
            Ok(Acquired::Held { remaining_ms: unknown @ None, .. }) => {
                // Renewals only extend a session, so this is a lower bound. If it is used up, the leader must be asked.
                let elapsed_ms = u64::try_from(asked_at.elapsed().as_millis()).ok()?;
                *unknown = Some(reported_ms?.checked_sub(elapsed_ms + 1)?);
            }
            Ok(Acquired::Held { .. }) | Err(_) => {}
        }
        Some(result)
    }
}

/// Keeps an error from saying that nothing was changed while the claim is queued.
fn interrupted(error: ServiceError) -> ServiceError {
    if matches!(
        error,
        ServiceError::Rejected(_) | ServiceError::WaitTimeout | ServiceError::OutcomeUnknown { .. }
    ) {
        return error;
    }
    ServiceError::unknown("the leader changed or cannot be reached; the claim stays queued", true)
}

impl Drop for LockWait<'_> {
    fn drop(&mut self) {
        let OpenRequest { id, wait, .. } = &self.request;
        match self.executor {
            Executor::Local(_) => self.service.waits.close(&wait.claim, *id),
            Executor::Remote { .. } if self.is_settled => {}
            Executor::Remote { node, term, .. } => {
                self.service.notify(node, term, &DropWait { claim: wait.claim.clone(), id: *id });
            }
        }
    }
}
