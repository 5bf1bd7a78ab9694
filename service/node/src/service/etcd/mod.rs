//! The operations behind etcd's API. The node that receives one reads its own state, and responds to a write only after it
//! has applied it, so that its next stale read or new watch is not behind.

mod cluster;
mod leases;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::access::Requester;
use holdfast_core::domain::{
    Command, EtcdCommand, EtcdOutcome, EtcdResult, EtcdTxn, ReadBudget, Rejection, Success,
};
use holdfast_core::{NamespaceName, Revision};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use serde::{Deserialize, Serialize};

pub use self::cluster::{EtcdMember, EtcdStatus};
pub use self::leases::{GetLease, LeaseInfo, ListLeases};
use crate::service::forward::{Lane, Operation};
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::route::{Effect, Executor};
use crate::service::write::Propose;
use crate::service::{Caller, ReadMode, Result, Revised, Service, ServiceError};
use crate::watch::{EtcdWatch, EtcdWatcher, EtcdWatchers};

/// The timeout for applying an entry that the leader has applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The work that a read may do on an async worker. A larger one starts again as a scan.
const INLINE_BUDGET: ReadBudget = ReadBudget { keys: 512, bytes: 2 << 20 };

/// Proposes a command for another node, and returns a log index that includes it.
#[derive(Serialize, Deserialize)]
pub(super) struct ProposeForFollower(Propose);

impl Operation for ProposeForFollower {
    type Output = (Revised<Success>, u64);

    fn effect(&self) -> Effect {
        self.0.effect()
    }

    fn lane(&self) -> Lane {
        self.0.lane()
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let applied = self.0.execute(leader, requester).await?;
        leader.raft.announce_commit();
        Ok((applied, leader.raft.applied().index.unwrap_or(0)))
    }
}

/// A transaction whose result is to be read.
#[derive(Clone)]
struct ResultRead {
    namespace: NamespaceName,
    txn: EtcdTxn,
    /// `None` if it does not write.
    applied: Option<EtcdOutcome>,
}

impl ResultRead {
    fn run(
        &self,
        service: &Service,
        requester: &Requester,
        budget: ReadBudget,
    ) -> Result<Revised<EtcdResult>> {
        let Self { namespace, txn, applied } = self;
        let read =
            |state: &StateAt<'_>| Ok(state.view.etcd_result(namespace, txn, applied.as_ref(), budget)??);
        let (revision, value) = match applied {
            // Apply has authorized it.
            Some(_) => service.read_state(None, read)?.value,
            None => service.read_as(requester, &AccessRequest::EtcdRead(namespace, txn), None, read)?.value,
        };
        Ok(Revised { value, revision })
    }
}

impl Service {
    /// Runs a transaction. One that cannot write makes no log entry, and is read with the consistency `mode`.
    ///
    /// # Errors
    /// See [`ServiceError`].
    pub fn etcd_txn<'a>(
        &'a self,
        caller: &'a Caller,
        namespace: &'a NamespaceName,
        txn: EtcdTxn,
        mode: ReadMode,
    ) -> BoxFuture<'a, Result<Revised<EtcdResult>>> {
        Box::pin(async move {
            let mut read = ResultRead { namespace: namespace.clone(), txn, applied: None };
            if read.txn.is_read_only() {
                let audited = self.begin(caller, AccessRequest::EtcdRead(namespace, &read.txn));
                let result = async {
                    if mode == ReadMode::Linearizable {
                        self.apply_committed(caller).await?;
                    }
                    self.etcd_result(caller, &read).await
                };
                return audited.finish(result.await);
            }
            let command = EtcdCommand::Txn { namespace: namespace.clone(), txn: read.txn.clone() };
            let outcome = self.etcd_write(caller, command).await?.value;
            let Success::EtcdTxn(outcome) = outcome else { return Err(ServiceError::unexpected(&outcome)) };
            read.applied = Some(outcome);
            // No error may now suggest that nothing was changed.
            let unread =
                |_| ServiceError::unknown("the write was applied, but its result cannot be read", false);
            self.etcd_result(caller, &read).await.map_err(unread)
        })
    }

    async fn etcd_result(&self, caller: &Caller, read: &ResultRead) -> Result<Revised<EtcdResult>> {
        match read.run(self, caller.requester(), INLINE_BUDGET) {
            Err(ServiceError::Rejected(rejection)) if matches!(*rejection, Rejection::EtcdTooLarge(_)) => {}
            result => return result,
        }
        let (service, requester, read) = (self.shared()?, caller.requester().clone(), read.clone());
        caller.permit.scan(move || read.run(&service, &requester, ReadBudget::response())).await?
    }

    /// Sets the oldest revision at which etcd clients may read a namespace. Returns the store's revision.
    ///
    /// # Errors
    /// See [`ServiceError`].
    pub async fn etcd_compact(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        revision: Revision,
    ) -> Result<Revision> {
        Ok(self.etcd_write(caller, EtcdCommand::Compact { namespace, revision }).await?.revision)
    }

    /// Executes a write, and waits until this node has applied it.
    fn etcd_write<'a>(
        &'a self,
        caller: &'a Caller,
        command: EtcdCommand,
    ) -> BoxFuture<'a, Result<Revised<Success>>> {
        Box::pin(async move {
            let write = &ProposeForFollower(Propose::new(Command::Etcd(command), None));
            let audited = self.authorize(caller, AccessRequest::Write(&write.0.command)).await?;
            let written = self.route(caller, Effect::Once, |executor| async move {
                match executor {
                    Executor::Local(_) => Ok((self.call(caller, executor, &write.0).await?, 0)),
                    Executor::Remote { .. } => self.call(caller, executor, write).await,
                }
            });
            let (applied, index) =
                audited.finish_with(written.await, |(applied, _)| Some(applied.revision))?;
            if !seeded_bugs::active(SeededBug::EtcdResponseBeforeApply) {
                self.wait_applied(index).await?;
            }
            Ok(applied)
        })
    }

    /// Waits until this node has applied every write that was acknowledged before this call.
    async fn apply_committed(&self, caller: &Caller) -> Result<()> {
        let confirmed = self.route(caller, Effect::ReadOnly, |executor| self.read_index(caller, executor));
        self.wait_applied(confirmed.await?).await
    }

    async fn wait_applied(&self, index: u64) -> Result<()> {
        if self.raft.wait_applied_for(index, APPLY_TIMEOUT).await && !self.raft.is_withdrawn() {
            return Ok(());
        }
        Err(ServiceError::unknown("this node lags behind the leader", false))
    }

    /// Returns an empty set of watchers.
    pub fn etcd_watchers(&self) -> EtcdWatchers {
        EtcdWatchers::new(self.feed.clone(), self.raft.clone())
    }

    /// Creates a watcher, and returns this node's revision with it.
    ///
    /// # Errors
    /// The caller may not read the keys, or the node has no capacity.
    pub async fn etcd_watch(
        self: &Arc<Self>,
        caller: &Caller,
        watch: EtcdWatch,
    ) -> Result<Revised<EtcdWatcher>> {
        let audited = self.begin(caller, AccessRequest::EtcdWatch(&watch));
        audited.finish(self.create_watcher(caller, &watch).await)
    }

    async fn create_watcher(
        self: &Arc<Self>,
        caller: &Caller,
        watch: &EtcdWatch,
    ) -> Result<Revised<EtcdWatcher>> {
        if caller.requester().is_enforced {
            self.check(caller, &AccessRequest::EtcdWatch(watch), false).await?;
        }
        let (permit, share) = self.admit_watch(caller)?;
        let (service, caller, watched) = (Arc::clone(self), caller.authenticated.clone(), watch.clone());
        let mut checked_at = None;
        let check = Box::new(move || {
            // The watcher counts for the node and the account as long as it has this check.
            let _counted = (&permit, &share);
            service.recheck(&caller)?;
            let policy = Some(service.policy().revision());
            if caller.requester.is_enforced && std::mem::replace(&mut checked_at, policy) != policy {
                service.decide(&caller.requester, &AccessRequest::EtcdWatch(&watched))??;
            }
            Ok(())
        });
        let replaced = self.feed.replaced();
        self.read_state(None, |state| EtcdWatcher::new(state.view, watch.clone(), replaced, check))
    }
}
