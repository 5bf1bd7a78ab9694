//! Finds the leader for an operation, and retries the operation where that is safe.
//!
//! The node that received a request keeps it through a change of leader. It retries after an error that certainly changed
//! nothing, and after a lost response only if the operation is idempotent, by its id or by an idempotency key. When it has
//! no contact with a leader, it tries once the one that gossip names.
//!
//! An isolated node keeps no request: it ends those in flight and does not wait for a leader, so that the client can try
//! another node. A retired cluster still has its leader, which knows each outcome, so it ends only the waits for locks.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::access::Requester;
use holdfast_core::{LeaderId, NodeId};
use holdfast_error::REMOVED;
use holdfast_raft::{Handle, ProposeError, ReadError, Status};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_runtime::serving::{Serving, Work};
use tokio::time::Instant;

use crate::service::attempts::{Attempts, Effect, Failure};
use crate::service::forward::{NO_RESPONSE, Operation, Ping};
use crate::service::{Caller, Result, Service, ServiceError};

/// How long one attempt may take, besides its wait for a lock.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(10_000);
/// How long a deposed leader may take to respond to a request that cannot be retried. After a leadership transfer it
/// usually does.
const DEPOSED_LEADER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// How long the leader that gossip names may take to confirm that it leads.
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before a retry, unless the leader changes meanwhile.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause doubles up to this, because thousands of requests may wait for the same leader.
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// The leader that executes one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Executor {
    /// This node.
    Local(LeaderId),
    /// Another node.
    Remote {
        node: NodeId,
        /// The term in which it leads.
        term: u64,
        /// Whether this node receives its log. If not, only gossip named it.
        replicates: bool,
    },
}

impl Executor {
    const fn term(self) -> u64 {
        match self {
            Self::Local(leader) => leader.term.0,
            Self::Remote { term, .. } => term,
        }
    }
}

/// Returns why a state has ended a request.
fn retired_or(state: Serving, detail: &'static str) -> &'static str {
    if state == Serving::Retired { "the cluster was retired during the request" } else { detail }
}

impl Service {
    /// Executes an operation on the leader.
    ///
    /// The future's type is erased, because rustc otherwise proves it `Send` again for every handler of a front end.
    pub(super) fn on_leader<'a, O: Operation>(
        &'a self,
        caller: &'a Caller,
        operation: &'a O,
    ) -> BoxFuture<'a, Result<O::Output>> {
        Box::pin(
            self.route(caller, operation.effect(), move |executor| self.call(caller, executor, operation)),
        )
    }

    /// Executes an operation of this node's own on the leader. It makes one attempt, and the caller decides about another.
    pub(super) async fn on_leader_once<O: Operation>(&self, operation: &O) -> Result<O::Output> {
        let status = self.raft.status();
        let requester = Requester::ANONYMOUS;
        // The job of a deposed leader fails here. Its successor runs the same job, and plans from its own state.
        if status.leading.is_some() || Handle::bound_term().is_some() {
            return Box::pin(operation.execute(self, &requester)).await;
        }
        let (leader, _) = self.find_leader(&status, &mut false).await?;
        let term = status.term;
        let detail = tokio::select! {
            biased;
            (result, _) = self.forward(leader, term, operation, &requester, None) => return result,
            () = self.raft.leader_replaced(term) => "the leader changed during the request",
            () = tokio::time::sleep(ATTEMPT_TIMEOUT) => NO_RESPONSE,
        };
        Err(match operation.effect() {
            Effect::ReadOnly => ServiceError::no_leader(detail),
            effect @ (Effect::Idempotent | Effect::WaitsUntil(_) | Effect::Once) => {
                ServiceError::unknown(detail, effect != Effect::Once)
            }
        })
    }

    /// Runs `attempt` with the current leader until it has a result, or must not be retried.
    pub(super) async fn route<T, F, Fut>(&self, caller: &Caller, effect: Effect, attempt: F) -> Result<T>
    where
        F: Fn(Executor) -> Fut,
        Fut: Future<Output = Result<T>>,
    {
        let base = if let Effect::WaitsUntil(until) = effect { until } else { Instant::now() };
        let mut attempts = Attempts::new(effect);
        let last_term = AtomicU64::new(0);
        let attempt = |executor: Executor| {
            last_term.store(executor.term(), Ordering::Relaxed);
            attempt(executor)
        };
        let mut pause = PAUSE_MIN;
        let mut may_use_gossip = true;

        loop {
            let now = self.raft.status();
            if let Some(error) = self.unavailable() {
                return Err(attempts.or_unknown(error));
            }

            *caller.server() = None;
            let result = if let Some(leader) = now.leading {
                self.until_isolated(effect, pin!(attempt(Executor::Local(leader)))).await
            } else {
                // Boxed, so that a request on the leader needs no memory for this case.
                Box::pin(self.attempt_remote(effect, &now, &mut may_use_gossip, &attempt)).await
            };

            let error = match result {
                Err(error) => self.naming_slow_disk(error),
                result => return result,
            };

            let is_unknown = matches!(error, ServiceError::OutcomeUnknown { .. });
            if is_unknown && seeded_bugs::active(SeededBug::UnknownReportedAsRefused) {
                self.check_open()?;
            }
            // The grant would not reach the state of a stalled node.
            let waits_in_vain = matches!(effect, Effect::WaitsUntil(_)) && self.raft.stall().is_some();
            let may_replay = is_unknown && !waits_in_vain && !self.sends_clients_away();
            let Failure { error, retry_within } =
                attempts.failed(error, last_term.load(Ordering::Relaxed), may_replay);
            let Some(timeout) = retry_within else { return Err(error) };

            // The deadline is checked again after the pause: regaining the work permit takes time, and a late replay is unsafe.
            let may_retry = || Instant::now() < base + timeout;
            // The pause is limited, because the cause of the error may also have been a broken connection.
            let new_leader = self.raft.wait_for_leadership(|next| next.leadership() != now.leadership());
            let paused = caller
                .permit
                .while_waiting(async move { tokio::time::timeout(pause, new_leader).await.is_ok() });
            let is_new = if may_retry() && !self.sends_clients_away() { paused.await.ok() } else { None };
            let Some(is_new) = is_new.filter(|_| may_retry()) else {
                return Err(error);
            };
            // A new leader is tried at once, and again soon: it may not serve yet.
            pause = if is_new { PAUSE_MIN } else { PAUSE_MAX.min(pause * 2) };
        }
    }

    /// Puts the cause in front of an error that would otherwise blame the quorum or the leader.
    fn naming_slow_disk(&self, mut error: ServiceError) -> ServiceError {
        if let ServiceError::NoLeader(detail) | ServiceError::OutcomeUnknown { detail, .. } = &mut error
            && let Some(cause) = self.raft.slow_disk()
        {
            *detail = format!("{cause}: {detail}");
        }
        error
    }

    /// Returns whether a client should use another node rather than wait for a retry. The end of an isolation is detected a
    /// moment after the first message from a leader.
    fn sends_clients_away(&self) -> bool {
        let status = self.raft.status();
        let hears_leader =
            || self.raft.leader_in_contact(&status).is_some_and(|leader| leader != self.node_id);
        let state = self.drain.serving();
        // No election gives a leader to a node that waits to be added.
        let expects_leader =
            state.admits(Work::LeaderWait) && status.membership.members.contains_key(&self.node_id);
        !state.admits(Work::Request) || !(expects_leader || hears_leader())
    }

    /// Returns the error of a node on which waiting for a leader would not help.
    pub(super) fn unavailable(&self) -> Option<ServiceError> {
        if let Err(error) = self.check_is_member() {
            return Some(error);
        }
        if self.raft.is_removed() {
            return Some(ServiceError::no_leader(REMOVED));
        }
        self.raft.has_lost_quorum().then(|| ServiceError::of_proposal(ProposeError::NoQuorum, false))
    }

    /// Runs an attempt on this node as the leader, until it loses its quorum. A future by value would be stored twice.
    pub(super) async fn until_isolated<T>(
        &self,
        effect: Effect,
        attempt: Pin<&mut impl Future<Output = Result<T>>>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            result = attempt => result,
            state = self.interruption(effect) => Err(if effect == Effect::ReadOnly {
                ReadError::NoQuorum.into()
            } else {
                let detail = retired_or(state, "the leader lost contact with a quorum during the request");
                ServiceError::unknown(detail, effect != Effect::Once)
            }),
        }
    }

    /// Resolves when the node's state no longer admits an attempt. One that starts in such a state has found a leader after all,
    /// so it is left alone.
    async fn interruption(&self, effect: Effect) -> Serving {
        let work = if matches!(effect, Effect::WaitsUntil(_)) { Work::LockWait } else { Work::Attempt };
        if !self.drain.admits(work) {
            std::future::pending::<()>().await;
        }
        self.drain.refusal(work).await
    }

    /// Runs an attempt with another node as the leader, for as long as a response can be expected.
    async fn attempt_remote<T, Fut: Future<Output = Result<T>>>(
        &self,
        effect: Effect,
        status: &Status,
        may_use_gossip: &mut bool,
        attempt: &impl Fn(Executor) -> Fut,
    ) -> Result<T> {
        let (node, gossiped_term) = self.find_leader(status, may_use_gossip).await?;
        let term = gossiped_term.unwrap_or(status.term);
        let replicates = gossiped_term.is_none();
        let until = if let Effect::WaitsUntil(until) = effect { Some(until) } else { None };

        let attempt = pin!(attempt(Executor::Remote { node, term, replicates }));
        let deposed = async {
            self.raft.leader_replaced(term).await;
            if effect == Effect::Once {
                tokio::time::sleep(DEPOSED_LEADER_TIMEOUT).await;
            }
        };
        let deadline = until.map_or_else(Instant::now, |until| until.max(Instant::now())) + ATTEMPT_TIMEOUT;
        let detail = tokio::select! {
            // A response that has arrived takes precedence, because every other branch leaves the outcome unknown.
            biased;
            result = attempt => return result,
            state = self.interruption(effect) => retired_or(state, "this node lost contact with the leader during the request"),
            // The grant would not reach this node's state.
            () = self.raft.stalled(), if until.is_some() => "this node is stalled",
            () = deposed => "the leader changed during the request",
            () = tokio::time::sleep_until(deadline) => NO_RESPONSE,
            _ = self.drain.refusal(Work::Request), if until.is_some() => "this node is going out of service",
        };
        Err(ServiceError::unknown(detail, effect != Effect::Once))
    }

    /// Returns another node that leads, and its term if only gossip names it.
    ///
    /// Nothing is sent to a silent leader, because the outcome would be unknown. For the same reason, the one that gossip
    /// names must first confirm that it leads.
    pub(super) async fn find_leader(
        &self,
        status: &Status,
        may_use_gossip: &mut bool,
    ) -> Result<(NodeId, Option<u64>)> {
        self.check_is_member()?;
        let is_other_member =
            |node: &NodeId| *node != self.node_id && status.membership.members.contains_key(node);
        if let Some(leader) = self.raft.leader_in_contact(status).filter(is_other_member) {
            return Ok((leader, None));
        }
        let named = self.gossip_snapshot().leader.filter(|leader| status.term <= leader.term.0);
        if let Some(LeaderId { node, term }) = named.filter(|leader| is_other_member(&leader.node))
            && std::mem::take(may_use_gossip)
            && self.confirms_leadership(node, term.0).await
        {
            return Ok((node, Some(term.0)));
        }
        Err(if status.membership.members.is_empty() {
            ServiceError::NotBootstrapped
        } else {
            ServiceError::no_leader("the cluster currently has no leader; nothing was changed")
        })
    }

    /// Asks a node whether it leads in this term. It may be unreachable, so the wait also ends when a later leader is known.
    async fn confirms_leadership(&self, node: NodeId, term: u64) -> bool {
        tokio::select! {
            biased;
            (result, _) = self.forward(node, term, &Ping, &Requester::ANONYMOUS, None) => result.is_ok(),
            () = self.raft.leader_replaced(term) => false,
            () = tokio::time::sleep(PING_TIMEOUT) => false,
        }
    }

    /// Returns the address that a member advertises to clients.
    pub fn api_address(&self, member: NodeId) -> Option<String> {
        self.raft.status().membership.members.get(&member).map(|member| member.api.clone())
    }
}
