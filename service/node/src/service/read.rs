//! Reads: linearizable by default, or from this node's state as it is.
//!
//! For a linearizable read, the leader confirms its leadership with a quorum and returns a read index. A follower or observer
//! waits until it has applied that index, and reads its own state. Concurrent reads share one round.
//!
//! The leader executes the read itself if the result has the remaining time of a session, which only the leader knows, or if
//! this node lags.
//!
//! Every query has a [`Meter`]. One that exceeds the budget of an async worker starts again as a scan, and a scan ends with
//! its request.

use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_admission::{Meter, Metered};
use holdfast_auth::LeaderSync;
use holdfast_core::access::{KeySource, Policy, Requester};
use holdfast_core::domain::{Rejection, View};
use holdfast_core::{LeaderId, LogTime, NamespaceName, NodeId, Revision, SessionId};
use holdfast_runtime::serving::Work;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation, Tagged};
use crate::service::request::AccessRequest;
use crate::service::route::Executor;
use crate::service::{Caller, LockInfo, Result, Revised, Service, ServiceError, ValueVisitor};

/// How long a node waits to apply the read index before it lets the leader execute the read.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(50);

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// The read reflects every write that was acknowledged before it.
    Linearizable,
    /// The read is local, once this node has applied a revision. A client reads its own writes on any node.
    AtLeast(u64),
    /// The read is local and immediate. It may go back in time after a restart.
    Stale,
}

/// The selection of one page of a list.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PageRequest<K> {
    /// The prefix of the names.
    pub prefix: String,
    /// The last name of the previous page.
    pub after: Option<K>,
    /// The maximum number of rows.
    pub limit: usize,
}

/// This node's state at one moment.
pub struct StateAt<'a> {
    pub(super) service: &'a Service,
    pub(super) view: &'a View<'a, Metered<'a>>,
    /// The replicated clock.
    pub(super) now: LogTime,
    /// The reader, if the policy is enforced for it.
    reader: Option<(&'a Policy, &'a Requester)>,
}

impl StateAt<'_> {
    /// Decides a request on this state, and then reads as its requester.
    pub(super) fn read_as<T>(
        &self,
        requester: &Requester,
        request: &AccessRequest<'_>,
        read: impl FnOnce(&StateAt<'_>) -> Result<T>,
    ) -> Result<T> {
        if !requester.is_enforced {
            return read(self);
        }
        let policy = self.service.policy();
        self.service.check_request(self.view, &policy, requester, request)??;
        read(&StateAt { reader: Some((&policy, requester)), ..*self })
    }

    /// Returns the reader, if lists must show it only what it has a right to.
    pub(super) fn restricted_reader(&self) -> Option<(&Policy, &Requester)> {
        self.reader.filter(|(policy, requester)| !policy.is_admin(requester))
    }

    /// Returns the time that a session has left, if this node is the leader.
    pub(super) fn remaining_ms(&self, session: &SessionId) -> Option<u64> {
        self.service.leases.remaining_ms(session)
    }

    pub(super) fn check_namespace(&self, name: &NamespaceName) -> Result<()> {
        self.view.namespace(name)?.map(drop).ok_or_else(|| Rejection::NamespaceNotFound.into())
    }
}

/// A read of the replicated state, for [`Service::read`].
pub trait Query: Tagged + Clone + 'static {
    /// The result.
    type Output: Serialize + DeserializeOwned + Send;
    /// Whether it usually reads many rows, or its result is expensive to render.
    const IS_SCAN: bool = false;
    /// The bytes that it may read, if it does not limit its result itself.
    const READ_BYTES_MAX: usize = usize::MAX;
    /// Whether its result has the remaining time of a session.
    const NEEDS_DEADLINES: bool = false;
    /// Whether its result can have config values, which [`Self::visit_values`] must then visit.
    const HAS_VALUES: bool = false;

    /// Returns whether it is a scan in the present state of a node.
    fn is_scan(&self, _node: &Service) -> bool {
        Self::IS_SCAN
    }

    /// Returns what it reads.
    fn request(&self) -> AccessRequest<'_>;

    /// Computes the result, without waiting for anything.
    ///
    /// # Errors
    /// The subject does not exist, or the state cannot be read.
    fn run(&self, state: &StateAt<'_>) -> Result<Self::Output>;

    /// Visits the config values in a result, so that secret ones can be kept from a viewer.
    fn visit_values(&self, _result: &mut Self::Output, _visit: &mut ValueVisitor<'_>) {}

    /// Returns the locks in a result, which lack their holds if the leader has sent them.
    fn locks(_result: &mut Self::Output) -> Vec<&mut LockInfo> {
        Vec::new()
    }
}

impl<Q: Query> Operation for Q {
    type Output = Revised<<Q as Query>::Output>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Query)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        leader.raft.confirm_leadership().await?;
        if let Some(result) = leader.run_inline(requester, None, self) {
            return result;
        }
        let permit = leader.admission.forwarded(leader.account(requester).as_ref());
        Box::pin(permit.scan_until_cancelled(leader.deferred_query(requester, None, self))).await?
    }
}

/// Confirms the leadership, and returns a position that includes everything committed before.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadIndex;

#[derive(Serialize, Deserialize)]
pub(super) struct LogPosition {
    index: u64,
    pub(super) revision: Revision,
    /// The leader's reading of the replicated clock.
    now: LogTime,
}

impl LogPosition {
    fn of(leader: &Service) -> Self {
        let applied = leader.raft.applied();
        // The follower is about to wait for this index, and must not wait for a heartbeat to learn that it is committed.
        leader.raft.announce_commit();
        Self { index: applied.index.unwrap_or(0), revision: applied.revision, now: leader.raft.log_time() }
    }
}

impl Operation for ReadIndex {
    type Output = LogPosition;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::ReadIndex)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<LogPosition> {
        leader.raft.confirm_leadership().await?;
        Ok(LogPosition::of(leader))
    }
}

/// The [`ReadIndex`] of a batch of reads, with the vote that their node had after they arrived. In a cluster of three, that
/// vote replaces the heartbeat round.
#[derive(Serialize, Deserialize)]
pub(super) struct FollowerReadIndex {
    pub(super) follower: NodeId,
    pub(super) vote: LeaderId,
}

impl Operation for FollowerReadIndex {
    type Output = LogPosition;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::ReadIndex)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<LogPosition> {
        leader.raft.confirm_for_follower(self.follower, self.vote).await?;
        Ok(LogPosition::of(leader))
    }
}

/// Fetches an issuer's keys unless that was done recently, and then acts as [`ReadIndex`].
#[derive(Serialize, Deserialize)]
pub(super) struct RefreshKeys(KeySource);

impl Operation for RefreshKeys {
    type Output = LogPosition;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Query)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<LogPosition> {
        leader.auth.refresh_keys(&self.0).await;
        ReadIndex.execute(leader, requester).await
    }
}

impl LeaderSync for Service {
    fn sync_with_leader(&self, refresh: Option<KeySource>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let position = match refresh {
                Some(source) => self.on_leader_once(&RefreshKeys(source)).await,
                None => self.on_leader_once(&ReadIndex).await,
            };
            self.reach(position.map_err(access_undecided)?.revision).await.map_err(access_undecided)
        })
    }
}

impl Service {
    /// Executes a query.
    ///
    /// # Errors
    /// The query's own error, or the reason why the read cannot have this consistency.
    pub fn read<'a, Q: Query>(
        &'a self,
        caller: &'a Caller,
        mode: ReadMode,
        query: Q,
    ) -> BoxFuture<'a, Result<Revised<Q::Output>>> {
        Box::pin(async move {
            let audited = self.begin(caller, query.request());
            let mut result = match mode {
                ReadMode::Linearizable => {
                    self.route(caller, Effect::ReadOnly, |executor| {
                        self.read_linearizable(caller, executor, &query)
                    })
                    .await
                }
                ReadMode::AtLeast(revision) => Box::pin(self.read_at_least(caller, revision, &query)).await,
                ReadMode::Stale => self.read_local(caller, None, &query).await,
            };
            if let Ok(read) = &mut result {
                self.report_secret_values(caller, &query, &mut read.value);
            }
            audited.finish(result)
        })
    }

    /// In mode `permissive`, records a result that a viewer would not get.
    fn report_secret_values<Q: Query>(&self, caller: &Caller, query: &Q, result: &mut Q::Output) {
        let requester = caller.requester();
        if Q::HAS_VALUES
            && !requester.is_enforced
            && self.config.access.mode.is_secure()
            && let Ok(Revised { value: Err(denial), .. }) =
                self.read_state(None, |state| state.check_values(requester, query, result))
        {
            self.report_denial(caller, &query.request(), denial.to_string());
        }
    }

    async fn read_at_least<Q: Query>(
        &self,
        caller: &Caller,
        revision: u64,
        query: &Q,
    ) -> Result<Revised<Q::Output>> {
        if caller.requester().is_enforced {
            // This confirms a denial with the leader, and keeps a denied request from waiting.
            self.check(caller, &query.request(), false).await?;
        }
        if self.revision().as_u64() < revision {
            caller.permit.while_waiting(self.reach(Revision::new(revision))).await??;
        }
        self.read_local(caller, None, query).await
    }

    async fn read_linearizable<Q: Query>(
        &self,
        caller: &Caller,
        executor: Executor,
        query: &Q,
    ) -> Result<Revised<Q::Output>> {
        let Executor::Remote { replicates, .. } = executor else {
            self.raft.confirm_leadership().await?;
            return self.read_local(caller, None, query).await;
        };

        if replicates && !Q::NEEDS_DEADLINES {
            let LogPosition { index, now, .. } = self.call(caller, executor, &ReadIndex).await?;
            // The state of a withdrawn node differs from that of the quorum, even at the right index.
            if self.raft.wait_applied_for(index, CATCH_UP_TIMEOUT).await && !self.raft.is_withdrawn() {
                return self.read_local(caller, Some(now), query).await;
            }
        }

        // This also bounds the memory for results in transit.
        if query.is_scan(self) {
            caller.permit.begin_scan().await?;
        }
        let mut read = self.call(caller, executor, query).await.inspect_err(|_| caller.permit.end_scan())?;
        // A leader of the previous release returns secret values to a viewer.
        if let Some(namespace) = query.request().keys_namespace().filter(|_| Q::HAS_VALUES) {
            self.check_values(caller.requester(), namespace, |guard| {
                guard.check_result(query, &mut read.value)
            })?;
        }
        Box::pin(self.fetch_holds(caller, executor, Q::locks(&mut read.value))).await?;
        Ok(read)
    }

    async fn read_local<Q: Query>(
        &self,
        caller: &Caller,
        now: Option<LogTime>,
        query: &Q,
    ) -> Result<Revised<Q::Output>> {
        self.check_has_state()?;
        if let Some(result) = self.run_inline(caller.requester(), now, query) {
            return result;
        }
        Box::pin(caller.permit.scan_until_cancelled(self.deferred_query(caller.requester(), now, query)))
            .await?
    }

    /// An empty node would report that nothing exists, which no revision of the store does, and clients would not try another node.
    pub(super) fn check_has_state(&self) -> Result<()> {
        if self.revision() == Revision::default() { Err(ServiceError::NotBootstrapped) } else { Ok(()) }
    }

    /// Returns a function that runs the query on another thread.
    fn deferred_query<Q: Query>(
        &self,
        requester: &Requester,
        now: Option<LogTime>,
        query: &Q,
    ) -> impl FnOnce(&CancellationToken) -> Result<Revised<Q::Output>> + use<Q> {
        let service = self.this.clone();
        let requester = requester.clone();
        let query = query.clone();
        move |cancelled| {
            let service = service.upgrade().ok_or_else(ServiceError::shutting_down)?;
            let meter = Meter::new(usize::MAX, Q::READ_BYTES_MAX).until(cancelled);
            service.run_query(&meter, &requester, now, &query).unwrap_or_else(|| {
                Err(ServiceError::TooLarge(format!("the result exceeds {} bytes", Q::READ_BYTES_MAX)))
            })
        }
    }

    /// Runs a query on this thread, unless it is or turns out to be a scan.
    fn run_inline<Q: Query>(
        &self,
        requester: &Requester,
        now: Option<LogTime>,
        query: &Q,
    ) -> Option<Result<Revised<Q::Output>>> {
        if query.is_scan(self) { None } else { self.run_query(&Meter::inline(), requester, now, query) }
    }

    /// Runs a query on this node's state. Returns `None` if it exceeds its budget.
    fn run_query<Q: Query>(
        &self,
        meter: &Meter,
        requester: &Requester,
        now: Option<LogTime>,
        query: &Q,
    ) -> Option<Result<Revised<Q::Output>>> {
        let request = query.request();
        let result = self.read_metered(meter, now, |state| {
            let mut result = state.read_as(requester, &request, |state| query.run(state))?;
            if requester.is_enforced {
                state.check_values(requester, query, &mut result)??;
            }
            Ok(result)
        });
        // A query that ran out of budget has not read everything, so its result is discarded even if it is an error.
        (!meter.is_exceeded()).then_some(result)
    }

    /// Like [`Self::read_state`], but first decides the request on that same state.
    pub(super) fn read_as<T>(
        &self,
        requester: &Requester,
        request: &AccessRequest<'_>,
        now: Option<LogTime>,
        read: impl FnOnce(&StateAt<'_>) -> Result<T>,
    ) -> Result<Revised<T>> {
        self.read_state(now, |state| state.read_as(requester, request, read))
    }

    /// Reads a few rows of this node's state at one moment. `now` is the leader's reading of the replicated clock, if it
    /// sent one.
    pub(super) fn read_state<T>(
        &self,
        now: Option<LogTime>,
        read: impl FnOnce(&StateAt<'_>) -> Result<T>,
    ) -> Result<Revised<T>> {
        self.read_metered(&Meter::unlimited(), now, read)
    }

    /// Like [`Self::read_state`], within a budget.
    pub(super) fn read_metered<T>(
        &self,
        meter: &Meter,
        now: Option<LogTime>,
        read: impl FnOnce(&StateAt<'_>) -> Result<T>,
    ) -> Result<Revised<T>> {
        let now = now.unwrap_or_else(|| self.raft.current_time());
        self.raft.read(|view| {
            // The revision comes from the same view as the rows, so a watch that starts after it misses no change.
            let meta = view.meta()?;
            let result = meter.read(view, |view| {
                read(&StateAt {
                    service: self,
                    view: &View::with_meta(view.tables(), &meta),
                    now,
                    reader: None,
                })
            });
            Ok(result.map(|value| Revised { value, revision: meta.revision }))
        })?
    }

    /// Returns a log index that includes every write that was acknowledged before this call.
    pub(super) async fn read_index(&self, caller: &Caller, executor: Executor) -> Result<u64> {
        match executor {
            // The confirmation also waits until the leader has applied all committed entries, so index 0 suffices.
            Executor::Local(_) => Ok(self.raft.confirm_leadership().await.map(|()| 0)?),
            Executor::Remote { .. } => Ok(self.call(caller, executor, &ReadIndex).await?.index),
        }
    }

    /// Returns a revision that includes every write that was acknowledged before this call.
    pub(super) fn confirmed_revision<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Result<Revision>> {
        Box::pin(async move {
            let confirmed = self.on_leader(caller, &ReadIndex).await.map(|position| position.revision);
            // This node serves the request that needs the revision.
            *caller.server() = None;
            confirmed
        })
    }

    /// Waits until this node has every policy change that was acknowledged before this call.
    pub(super) async fn catch_up(&self, caller: &Caller) -> Result<()> {
        let revision = self.confirmed_revision(caller).await.map_err(access_undecided)?;
        self.reach(revision).await.map_err(access_undecided)
    }

    /// Waits until this node has applied a revision. A node that receives no entries fails at once, so that the client can try
    /// another one before its own timeout.
    pub(super) async fn reach(&self, revision: Revision) -> Result<()> {
        if self.raft.status().membership.members.is_empty() && !self.raft.is_standby() {
            return Err(ServiceError::NotBootstrapped);
        }
        let wanted = revision.as_u64();
        tokio::select! {
            // A node that has the revision succeeds even if it is behind or closing.
            biased;
            reached = self.raft.wait_revision(wanted) => return Ok(reached?),
            _ = self.drain.refusal(Work::Following) => {}
        }
        Err(ServiceError::from(holdfast_raft::ReadError::NotReached {
            wanted,
            revision: self.revision().as_u64(),
        }))
    }
}

/// Keeps the error of an access check from being taken for that of the request, which was not executed.
fn access_undecided(error: ServiceError) -> ServiceError {
    if matches!(
        error,
        ServiceError::OutcomeUnknown { .. }
            | ServiceError::RevisionNotReached { .. }
            | ServiceError::Unsupported
    ) {
        let detail = "this node cannot get the current access policy from the leader; nothing was changed";
        return ServiceError::no_leader(detail);
    }
    error
}
