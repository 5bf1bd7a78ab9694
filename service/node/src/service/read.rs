//! Reads: linearizable by default, or from this node's state as it is.
//!
//! For a linearizable read, the leader confirms its leadership with a quorum and returns a read index. A follower or observer
//! waits until it has applied that index, and reads its own state. Concurrent reads share one round.
//!
//! The leader executes the read itself if the result has the remaining time of a session, which only the leader knows, or if
//! this node lags.

use std::time::Duration;

use holdfast_core::domain::{Rejection, View};
use holdfast_core::{LogTime, NamespaceName, Revision, SessionId};
use holdfast_raft::StateReader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::auth::{Resource, Verb};
use crate::service::forward::{Lane, Operation, Tagged};
use crate::service::route::{Effect, Executor};
use crate::service::{Caller, Result, Revised, Service, ServiceError};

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
    service: &'a Service,
    pub(super) view: &'a View<'a, StateReader<'a>>,
    /// The replicated clock.
    pub(super) now: LogTime,
}

impl StateAt<'_> {
    /// Returns the time that a session has left, if this node is the leader.
    pub(super) fn remaining_ms(&self, session: &SessionId) -> Option<u64> {
        self.service.leases.remaining_ms(session)
    }

    pub(super) fn check_namespace(&self, name: &NamespaceName) -> Result<()> {
        self.view.namespace(name)?.map(drop).ok_or_else(|| Rejection::NamespaceNotFound.into())
    }
}

/// A read of the replicated state, for [`Service::read`].
pub trait Query: Tagged {
    /// The result.
    type Output: Serialize + DeserializeOwned + Send;
    /// Whether it reads many rows, or its result is expensive to render.
    const IS_SCAN: bool = false;
    /// Whether its result has the remaining time of a session.
    const NEEDS_DEADLINES: bool = false;

    /// Returns what the caller must be allowed to read.
    fn resource(&self) -> Resource;

    /// Computes the result, without waiting for anything.
    ///
    /// # Errors
    /// The subject does not exist, or the state cannot be read.
    fn run(&self, state: &StateAt<'_>) -> Result<Self::Output>;
}

impl<Q: Query> Operation for Q {
    type Output = Revised<<Q as Query>::Output>;

    fn effect(&self) -> Effect {
        Effect::ReadOnly
    }

    fn lane(&self) -> Lane {
        Lane::Query
    }

    async fn execute(&self, leader: &Service) -> Result<Self::Output> {
        leader.raft.confirm_leadership().await?;
        let _scan = if Q::IS_SCAN { Some(leader.admission.begin_scan().await?) } else { None };
        leader.read_state(None, |state| self.run(state))
    }
}

/// Confirms the leadership, and returns a position that includes everything committed before.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadIndex;

#[derive(Serialize, Deserialize)]
pub(super) struct LogPosition {
    index: u64,
    revision: Revision,
    /// The leader's reading of the replicated clock.
    now: LogTime,
}

impl Operation for ReadIndex {
    type Output = LogPosition;

    fn effect(&self) -> Effect {
        Effect::ReadOnly
    }

    fn lane(&self) -> Lane {
        Lane::ReadIndex
    }

    async fn execute(&self, leader: &Service) -> Result<LogPosition> {
        leader.raft.confirm_leadership().await?;
        let applied = leader.raft.applied();
        Ok(LogPosition {
            index: applied.index.unwrap_or(0),
            revision: applied.revision,
            now: leader.raft.log_time(),
        })
    }
}

impl Service {
    /// Executes a query.
    ///
    /// # Errors
    /// The query's own error, or the reason why the read cannot have this consistency.
    pub async fn read<Q: Query>(
        &self,
        caller: &Caller,
        mode: ReadMode,
        query: Q,
    ) -> Result<Revised<Q::Output>> {
        self.authorize(&caller.identity, Verb::Read, &[query.resource()])?;
        match mode {
            ReadMode::Linearizable => {
                self.route(caller, Effect::ReadOnly, |executor| {
                    self.read_linearizable(caller, executor, &query)
                })
                .await
            }
            ReadMode::AtLeast(revision) => {
                if self.revision().as_u64() < revision {
                    caller.permit.while_waiting(self.raft.wait_revision(revision)).await??;
                }
                self.read_local(caller, None, &query).await
            }
            ReadMode::Stale => self.read_local(caller, None, &query).await,
        }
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
            if self.raft.wait_applied_for(index, CATCH_UP_TIMEOUT).await && !self.raft.is_withdrawn() {
                return self.read_local(caller, Some(now), query).await;
            }
        }
        // One at a time, which also bounds the memory for results in transit.
        let scan = if Q::IS_SCAN { Some(self.admission.begin_scan().await?) } else { None };
        let result = self.call(caller, executor, query).await?;
        caller.permit.keep_scan(scan);
        Ok(result)
    }

    async fn read_local<Q: Query>(
        &self,
        caller: &Caller,
        now: Option<LogTime>,
        query: &Q,
    ) -> Result<Revised<Q::Output>> {
        if Q::IS_SCAN {
            caller.permit.begin_scan().await?;
        }
        self.read_state(now, |state| query.run(state))
    }

    /// Reads this node's state at one moment. `now` is the leader's reading of the replicated clock, if it sent one.
    pub(super) fn read_state<T>(
        &self,
        now: Option<LogTime>,
        read: impl FnOnce(&StateAt<'_>) -> Result<T>,
    ) -> Result<Revised<T>> {
        let now = now.unwrap_or_else(|| self.log_time());
        self.raft.read(|view| {
            let revision = view.meta()?.revision;
            Ok(read(&StateAt { service: self, view, now }).map(|value| Revised { value, revision }))
        })?
    }

    /// Returns the replicated clock. The leader reads the one that it stamps entries with. Other nodes count from when they
    /// applied the last entry.
    fn log_time(&self) -> LogTime {
        if self.raft.status().leading.is_some() {
            return self.raft.log_time();
        }
        let applied = self.raft.applied();
        let elapsed_ms = applied.at.map_or(0, |at| at.elapsed().as_millis());
        applied.time.after_ms(u64::try_from(elapsed_ms).unwrap_or(u64::MAX))
    }

    /// Returns a revision that includes every write that was acknowledged before this call.
    pub(super) async fn confirmed_revision(&self, caller: &Caller) -> Result<Revision> {
        let confirmed = self.route(caller, Effect::ReadOnly, |executor| async move {
            match (self.call(caller, executor, &ReadIndex).await, executor, &caller.relay) {
                (Err(ServiceError::Unsupported), Executor::Remote { node, .. }, Some(relay)) => {
                    relay.revision(&self.relay_target(node)).await
                }
                (position, ..) => Ok(position?.revision),
            }
        });
        let confirmed = confirmed.await;
        // This node serves the request that needs the revision.
        *caller.server() = None;
        confirmed
    }

    /// Waits until this node has applied a revision.
    pub(super) async fn reach(&self, revision: Revision) -> Result<()> {
        Ok(self.raft.wait_revision(revision.as_u64()).await?)
    }
}
