//! Holds: closing a lock for maintenance, and reading why a lock is closed.

use holdfast_api::holds::{self as api, HoldView};
use holdfast_auth::Identity;
use holdfast_core::LogTime;
use holdfast_core::access::{Actor, Need, Requester, Verb};
use holdfast_core::domain::{Command, Hold, HoldKind, LockCommand, LockRef, Maintenance, ReplayKey, Success};
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::route::Executor;
use crate::service::{Caller, LockInfo, Query, Result, Revised, Service, ServiceError};

/// Returns the view of a hold at the replicated time `now`.
pub fn hold_view(hold: Hold, now: LogTime) -> HoldView {
    let (kind, reason) = match hold.kind {
        HoldKind::Minimum { .. } => (api::HoldKind::Minimum, None),
        HoldKind::Maintenance { reason } => (api::HoldKind::Maintenance, Some(reason)),
    };
    // Only an entry ends a hold, so it is not reported as over before then.
    HoldView::new(kind, hold.token.as_u64(), hold.by, reason, hold.until.ms_since(now).max(1))
}

/// A hold as it was read at the replicated time `now`.
#[derive(Serialize, Deserialize)]
pub(super) struct HoldAt {
    hold: Hold,
    delay_until: Option<LogTime>,
    now: LogTime,
}

impl HoldAt {
    fn view(self) -> HoldView {
        let mut view = hold_view(self.hold, self.now);
        view.lock_delay_ms = self.delay_until.filter(|end| *end > self.now).map(|end| end.ms_since(self.now));
        view
    }
}

impl StateAt<'_> {
    fn read_hold(&self, lock: &LockRef) -> Result<Option<HoldAt>> {
        let Some(hold) = self.view.hold(lock)? else { return Ok(None) };
        Ok(Some(HoldAt { hold, delay_until: self.view.delay_beside_hold(lock)?, now: self.now }))
    }

    pub(super) fn hold(&self, lock: &LockRef) -> Result<Option<HoldView>> {
        Ok(self.read_hold(lock)?.map(HoldAt::view))
    }
}

fn close_request(lock: &LockRef) -> AccessRequest<'static> {
    let resource = AccessRequest::Lock(lock).to_string();
    AccessRequest::Privileged {
        need: Need::lock(Verb::Break, lock),
        action: "hold-for-maintenance",
        resource,
    }
}

impl Service {
    /// Checks that the caller may close a lock, so that a front end can do that before it reads a request body.
    pub async fn check_may_close(&self, caller: &Caller, lock: &LockRef) -> Result<()> {
        self.require(caller, close_request(lock)).await
    }

    /// Closes a lock for maintenance. The name that the caller gives counts only if it has no subject.
    pub async fn close_lock(
        &self,
        caller: &Caller,
        mut maintenance: Maintenance,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<HoldView>> {
        let audited = self.authorize(caller, close_request(&maintenance.lock)).await?;
        match &caller.requester().actor {
            Actor::Principal(principal) => maintenance.by = principal.subject.to_string(),
            _ if !maintenance.by.is_empty() => {}
            Actor::AdminToken => maintenance.by.push_str("admin"),
            Actor::Anonymous => maintenance.by.push_str("anonymous"),
        }
        let operation = CloseLock { identity: caller.authenticated.identity.clone(), maintenance, replay };
        let Revised { value: (hold, now), revision } =
            audited.finish(self.on_leader(caller, &operation).await)?;
        Ok(Revised { value: hold_view(hold, now), revision })
    }

    /// Returns the hold of a lock as far as this node knows, to explain to a waiter why it has timed out.
    pub fn known_hold(&self, lock: &LockRef) -> Option<HoldView> {
        self.read_state(None, |state| state.hold(lock)).ok()?.value
    }

    /// Adds their holds to locks that the leader has read. The encoding of those results is frozen without them.
    pub(super) async fn fetch_holds(
        &self,
        caller: &Caller,
        leader: Executor,
        mut locks: Vec<&mut LockInfo>,
    ) -> Result<()> {
        locks.retain(|info| info.state.delay_remaining_ms != 0);
        if locks.is_empty() {
            return Ok(());
        }
        let query = GetHolds(locks.iter().map(|info| info.lock.clone()).collect());
        let holds = self.call(caller, leader, &query).await?.value;
        for (info, hold) in locks.into_iter().zip(holds) {
            info.hold = hold.map(HoldAt::view);
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CloseLock {
    /// The leader checks it against its own admin tokens, which may differ from those of the forwarding node.
    identity: Identity,
    maintenance: Maintenance,
    replay: Option<ReplayKey>,
}

impl Operation for CloseLock {
    type Output = Revised<(Hold, LogTime)>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        let effect = if self.replay.is_some() { Effect::Idempotent } else { Effect::Once };
        (effect, Lane::Write)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let Maintenance { lock, for_ms, by, reason } = &self.maintenance;
        let requester = leader.lock_breaker(&self.identity, requester, lock)?;
        let command = Command::Lock(LockCommand::Close(self.maintenance.clone()));
        let Revised { value, revision } =
            leader.propose(&requester, command, self.replay, self.effect()).await?;
        let Success::Closed { hold, now } = value else { return Err(ServiceError::unexpected(&value)) };
        tracing::info!(
            namespace = lock.namespace.as_str(),
            lock = lock.lock.as_str(),
            token = hold.token.as_u64(),
            for_ms,
            by = by.as_str(),
            reason = reason.as_str(),
            "lock closed for maintenance"
        );
        // The response to a retry has the time that is left by then.
        Ok(Revised { value: (*hold, now.max(leader.raft.log_time())), revision })
    }
}

/// Reads the holds of locks.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct GetHolds(Vec<LockRef>);

impl Query for GetHolds {
    type Output = Vec<Option<HoldAt>>;

    /// It only follows a read of the same locks, which was authorized.
    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Own("locks")
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<Option<HoldAt>>> {
        self.0.iter().map(|lock| state.read_hold(lock)).collect()
    }
}
