//! The operations behind etcd's API. The node that receives one reads its own state.

mod cluster;
mod leases;
mod locks;
mod own_writes;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::access::Requester;
use holdfast_core::domain::{
    Command, EtcdCommand, EtcdOp, EtcdOutcome, EtcdResult, EtcdTxn, ReadBudget, Rejection, Success,
};
use holdfast_core::{NamespaceName, NodeId, Revision};
use serde::{Deserialize, Serialize};

pub use self::cluster::{EtcdMember, EtcdStatus};
pub use self::leases::{GetLease, LeaseInfo, ListLeases};
pub use self::locks::ListEtcdLocks;
pub(crate) use self::own_writes::OwnWrites;
use self::own_writes::{has_only_plain_puts, result_of_puts};
use crate::service::forward::{Lane, Operation};
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::route::{Effect, Executor};
use crate::service::write::{Propose, is_release};
use crate::service::{Caller, ReadMode, Result, Revised, Service, ServiceError};
use crate::watch::{EtcdWatch, EtcdWatcher, EtcdWatchers};

/// The timeout for applying an entry that the leader has applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The work that a read may do on an async worker. A larger one starts again as a scan.
const INLINE_BUDGET: ReadBudget = ReadBudget { keys: 512, bytes: 2 << 20 };

/// Proposes a command for another node, and returns a log index that includes it.
#[derive(Serialize, Deserialize)]
pub(super) struct ProposeForFollower {
    propose: Propose,
    follower: NodeId,
}

impl Operation for ProposeForFollower {
    type Output = (Revised<Success>, u64);

    fn effect(&self) -> Effect {
        self.propose.effect()
    }

    fn lane(&self) -> Lane {
        self.propose.lane()
    }

    fn needs_preparation(&self, node: &Service) -> bool {
        self.propose.needs_preparation(node)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let applied_index = || leader.raft.applied().index.unwrap_or(0);
        // If the entry is the next one, the follower applies it at the same time as the leader.
        leader.raft.announce_commit_to(self.follower, applied_index() + 1);
        let applied = self.propose.execute(leader, requester).await?;
        let index = applied_index();
        leader.raft.announce_commit_to(self.follower, index);
        leader.announce_release(&self.propose.command);
        Ok((applied, index))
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
            if !txn.is_read_only() && has_only_plain_puts(&txn) {
                return self.etcd_puts(caller, namespace.clone(), txn).await;
            }
            let mut read = ResultRead { namespace: namespace.clone(), txn, applied: None };
            if read.txn.is_read_only() {
                let audited = self.begin(caller, AccessRequest::EtcdRead(namespace, &read.txn));
                let result = async {
                    if mode == ReadMode::Linearizable {
                        self.apply_committed(caller).await?;
                    } else {
                        self.apply_own_writes(caller).await?;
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

    /// Executes a transaction of plain puts, and returns before this node has applied it.
    async fn etcd_puts(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        txn: EtcdTxn,
    ) -> Result<Revised<EtcdResult>> {
        let (success, failure) = (txn.success.len(), txn.failure.len());
        let write = Propose::new(Command::Etcd(EtcdCommand::Txn { namespace, txn }), None);
        let outcome = self.write(caller, write).await?.value;
        let Success::EtcdTxn(outcome) = outcome else { return Err(ServiceError::unexpected(&outcome)) };
        self.etcd_writes.record(outcome.revision);
        Ok(Revised { value: result_of_puts(&outcome, success, failure), revision: outcome.revision })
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
            let propose = Propose::new(Command::Etcd(command), None);
            let write = &ProposeForFollower { propose, follower: self.node_id() };
            let audited = self.authorize(caller, AccessRequest::Write(&write.propose.command)).await?;
            let written = self.route(caller, Effect::Once, |executor| async move {
                match executor {
                    Executor::Local(_) => {
                        let applied = self.call(caller, executor, &write.propose).await?;
                        self.announce_release(&write.propose.command);
                        Ok((applied, 0))
                    }
                    Executor::Remote { .. } => self.call(caller, executor, write).await,
                }
            });
            let (applied, index) =
                audited.finish_with(written.await, |(applied, _)| Some(applied.revision))?;
            self.wait_applied(index).await?;
            Ok(applied)
        })
    }

    /// Sends the commit of a command to all followers at once, if it may have released a lock that has waiters there.
    fn announce_release(&self, command: &Command) {
        let deletes = |txn: &EtcdTxn| txn.ops().iter().any(|op| matches!(op, EtcdOp::Delete { .. }));
        if is_release(command)
            || matches!(command, Command::Etcd(EtcdCommand::Txn { txn, .. }) if deletes(txn))
        {
            self.raft.announce_commit();
        }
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
        self.apply_own_writes(caller).await?;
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
