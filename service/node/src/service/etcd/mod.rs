//! The operations behind etcd's API. The node that receives one reads its own state.

mod cluster;
mod leases;
mod locks;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::access::{Checked, Requester, authorize};
use holdfast_core::domain::{
    Command, EtcdCommand, EtcdOp, EtcdOutcome, EtcdRange, EtcdResult, EtcdTxn, RangeResult, ReadBudget,
    Rejection, Success, Tables, View,
};
use holdfast_core::{NamespaceName, Revision};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_watch::{EtcdEvent, EtcdWatch, EtcdWatcher, EtcdWatchers, StreamPermit};

pub use self::cluster::{EtcdMember, EtcdStatus};
pub use self::leases::{GetLease, LeaseInfo, ListLeases};
pub use self::locks::ListEtcdLocks;
use crate::service::request::AccessRequest;
use crate::service::secrets::SecretGuard;
use crate::service::write::Propose;
use crate::service::{Api, Caller, Meter, ReadMode, Result, Revised, Service, ServiceError, Share};

/// The work that a read may do on an async worker. A larger one starts again as a scan.
const INLINE_BUDGET: ReadBudget = ReadBudget { keys: 512, bytes: 2 << 20 };
/// The rows that the result of several operations may examine, besides two for each key of the namespace and each operation at
/// the top. So it limits only nested transactions.
const TXN_ROWS_MAX: usize = 1_000_000;
/// The size at which a page of a streamed range ends.
const PAGE_BYTES: u64 = 1 << 20;
/// The interval at which a stream or a wait checks its credential.
const CREDENTIAL_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// A stream without a watcher, which counts as one until this is dropped.
#[derive(Debug)]
pub struct WatchSlot {
    _counted: (StreamPermit, Option<Share>),
}

/// A transaction whose result is to be read.
#[derive(Clone)]
struct ResultRead {
    namespace: NamespaceName,
    txn: EtcdTxn,
    /// `None` if it does not write.
    applied: Option<EtcdOutcome>,
    /// Whether it is one page of a range.
    is_page: bool,
}

impl ResultRead {
    /// Returns `None` if the result exceeds `budget`.
    fn run(
        &self,
        service: &Service,
        requester: &Requester,
        meter: &Meter,
        budget: ReadBudget,
    ) -> Result<Option<Revised<EtcdResult>>> {
        let Self { namespace, txn, applied, is_page: _ } = self;
        let result = service.read_metered(meter, None, |state| match applied {
            // Apply has authorized it.
            Some(_) => self.read(state.view, &budget),
            None => state.read_as(requester, &AccessRequest::EtcdRead(namespace, txn), |state| {
                self.read(state.view, &budget)
            }),
        });
        if let (Err(ServiceError::Rejected(_)), Some(applied)) = (&result, applied)
            && let Some(earlier) = service.raft.untrimmed_since(applied.revision)
        {
            return earlier.read(|view| meter.read(view, |view| self.read(view, &budget)));
        }
        Ok(result?.value)
    }

    fn read(&self, view: &View<'_, impl Tables>, budget: &ReadBudget) -> Result<Option<Revised<EtcdResult>>> {
        let Self { namespace, txn, applied, is_page } = self;
        let page_bytes = is_page.then_some(PAGE_BYTES);
        match view.etcd_result_or_page(
            namespace,
            txn,
            applied.as_ref(),
            ReadBudget { ..*budget },
            page_bytes,
        )? {
            Ok((revision, value)) => Ok(Some(Revised { value, revision })),
            Err(Rejection::EtcdTooLarge(_)) => Ok(None),
            Err(rejection) => Err(rejection.into()),
        }
    }

    fn rows_max(&self, service: &Service) -> Result<usize> {
        if self.txn.ops().len() + self.txn.compare.len() <= 1 {
            return Ok(usize::MAX);
        }
        let ranges = self.txn.compare.len() + self.txn.success.len().max(self.txn.failure.len());
        let keys = service.raft.read(|view| view.namespace(&self.namespace))?.map_or(0, |found| found.keys);
        Ok(usize::try_from(keys * 2 * ranges as u64).map_or(usize::MAX, |rows| TXN_ROWS_MAX + rows))
    }

    /// Reads the result on a blocking thread, and returns it with its size. Returns `None` if it exceeds `bytes_max`.
    async fn scan(
        self: Arc<Self>,
        service: Arc<Service>,
        caller: &Caller,
        bytes_max: usize,
    ) -> Result<Option<(Revised<EtcdResult>, usize)>> {
        let requester = caller.requester().clone();
        let scanned = caller.permit.scan_until_cancelled(move |cancelled| {
            let rows_max = self.rows_max(&service)?;
            let meter = Meter::new(rows_max, usize::MAX).until(cancelled);
            let budget = ReadBudget { keys: u64::MAX, bytes: bytes_max as u64 };
            let result = self.run(&service, &requester, &meter, budget);
            if meter.is_exceeded() {
                return Err(ServiceError::TooLarge(format!(
                    "one transaction can examine at most {rows_max} rows; use fewer or smaller ranges"
                )));
            }
            Ok(result?.map(with_size))
        });
        scanned.await?
    }
}

fn has_only_plain_puts(txn: &EtcdTxn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| matches!(op, EtcdOp::Put(put) if !put.prev_kv))
}

/// Checks the values that the ranges of a transaction have read. A previous value needs the right to write, which includes it.
fn check_ranges(guard: &SecretGuard<'_>, txn: &EtcdTxn, result: &EtcdResult) -> Checked {
    let EtcdResult::Txn(succeeded, results) = result else { return Ok(()) };
    txn.branch(*succeeded).iter().zip(results).try_for_each(|pair| match pair {
        (EtcdOp::Txn(nested), result) => check_ranges(guard, nested, result),
        (EtcdOp::Range(range), EtcdResult::Range(_, RangeResult { items, .. })) if !range.keys_only => {
            items.iter().try_for_each(|item| guard.check(&item.key))
        }
        _ => Ok(()),
    })
}

fn with_size(result: Revised<EtcdResult>) -> (Revised<EtcdResult>, usize) {
    let bytes = result.value.memory_bytes();
    (result, bytes)
}

impl Service {
    /// Runs a transaction. One that cannot write makes no log entry, and is read with the consistency `mode`.
    pub fn etcd_txn<'a>(
        &'a self,
        caller: &'a Caller,
        namespace: &'a NamespaceName,
        txn: EtcdTxn,
        mode: ReadMode,
    ) -> BoxFuture<'a, Result<Revised<EtcdResult>>> {
        Box::pin(async move {
            self.check_agreement(Api::Etcd).await?;
            if !txn.is_read_only() && has_only_plain_puts(&txn) {
                return self.etcd_puts(caller, namespace.clone(), txn).await;
            }
            let mut read = ResultRead { namespace: namespace.clone(), txn, applied: None, is_page: false };
            if read.txn.is_read_only() {
                return self.etcd_read(caller, read, mode).await;
            }
            let command = EtcdCommand::Txn { namespace: namespace.clone(), txn: read.txn.clone() };
            let outcome = self.etcd_write(caller, command).await?.value;
            let Success::EtcdTxn(outcome) = outcome else { return Err(ServiceError::unexpected(&outcome)) };
            read.applied = Some(outcome);
            // No error may now suggest that nothing was changed.
            let unread =
                |_| ServiceError::unknown("the write was applied, but its result cannot be read", false);
            self.etcd_result(caller, &Arc::new(read)).await.map_err(unread)
        })
    }

    /// Reads one page of a range in the order of the keys. The result has no count.
    ///
    /// Only the first page has a `mode`, and is audited. The others name a revision that this node has applied.
    pub async fn etcd_page(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
        range: EtcdRange,
        mode: Option<ReadMode>,
    ) -> Result<Revised<RangeResult>> {
        self.check_agreement(Api::Etcd).await?;
        let is_page = !range.count_only;
        let txn = EtcdTxn::of(EtcdOp::Range(range));
        let read = ResultRead { namespace: namespace.clone(), txn, applied: None, is_page };
        let Revised { value, revision } = match mode {
            Some(mode) => self.etcd_read(caller, read, mode).await?,
            None => self.etcd_result(caller, &Arc::new(read)).await?,
        };
        if let EtcdResult::Txn(_, mut results) = value
            && let Some(EtcdResult::Range(_, value)) = results.pop()
        {
            return Ok(Revised { value, revision });
        }
        unreachable!("a transaction has one result for each operation")
    }

    async fn etcd_read(
        &self,
        caller: &Caller,
        read: ResultRead,
        mode: ReadMode,
    ) -> Result<Revised<EtcdResult>> {
        let read = Arc::new(read);
        let audited = self.begin(caller, AccessRequest::EtcdRead(&read.namespace, &read.txn));
        let result = async {
            if mode == ReadMode::Linearizable {
                self.apply_committed(caller).await?;
            } else {
                self.apply_earlier_writes(caller).await?;
            }
            self.etcd_result(caller, &read).await
        };
        audited.finish(result.await)
    }

    /// Waits until this node has applied the writes that it acknowledged before its start. Its state is not synced, and clients of
    /// etcd expect that a node's own reads are never behind those writes.
    async fn apply_earlier_writes(&self, caller: &Caller) -> Result<()> {
        // A standby has never acknowledged a write.
        if self.has_caught_up.load(Ordering::SeqCst) || self.raft.is_standby() {
            return Ok(());
        }
        Box::pin(self.apply_committed(caller)).await
    }

    /// Executes a transaction of plain puts, whose result follows from its outcome alone.
    async fn etcd_puts(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        txn: EtcdTxn,
    ) -> Result<Revised<EtcdResult>> {
        let success = txn.success.len();
        let failure = txn.failure.len();
        let command = EtcdCommand::Txn { namespace, txn };
        let written = if seeded_bugs::active(SeededBug::EtcdResponseBeforeApply) {
            Box::pin(self.write(caller, Propose::new(Command::Etcd(command), None))).await
        } else {
            self.etcd_write(caller, command).await
        };
        let outcome = written?.value;
        let Success::EtcdTxn(outcome) = outcome else { return Err(ServiceError::unexpected(&outcome)) };
        let succeeded = outcome.branches == [true];
        let puts = vec![EtcdResult::Put(outcome.revision, None); if succeeded { success } else { failure }];
        Ok(Revised { value: EtcdResult::Txn(succeeded, puts), revision: outcome.revision })
    }

    /// Reads a result once the node has memory for it.
    async fn etcd_result(&self, caller: &Caller, read: &Arc<ResultRead>) -> Result<Revised<EtcdResult>> {
        let reading = caller.permit.read_result(|bytes_max| async move {
            {
                let meter = Meter::inline();
                let inline = read.run(self, caller.requester(), &meter, INLINE_BUDGET);
                if !meter.is_exceeded()
                    && let Some(result) = inline?
                {
                    return Ok(Some(with_size(result)));
                }
            }
            let found = Arc::clone(read).scan(self.shared()?, caller, bytes_max).await;
            caller.permit.end_scan();
            found
        });
        let result = reading.await?;
        self.check_values(caller.requester(), &read.namespace, |guard| {
            guard.check_etcd_txn(&read.txn).and_then(|()| check_ranges(guard, &read.txn, &result.value))
        })?;
        Ok(result)
    }

    /// Resolves when the credential of a stream or a long wait expires, is revoked, or leaves the admin token file.
    pub async fn credential_ended(&self, caller: &Caller) -> ServiceError {
        if !caller.requester().is_enforced {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(CREDENTIAL_CHECK_PERIOD).await;
            let checked = self.auth.recheck(&caller.authenticated);
            if let Err(error) = checked.and_then(|()| Ok(authorize(&self.policy(), caller.requester(), &[])?))
            {
                return error;
            }
        }
    }

    /// Sets the oldest revision at which etcd clients may read a namespace. Returns the store's revision.
    /// If `is_physical`, it does not leave the old versions to the next periodic compaction.
    pub async fn etcd_compact(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        revision: Revision,
        is_physical: bool,
    ) -> Result<Revision> {
        let compact = Command::Etcd(EtcdCommand::Compact { namespace: namespace.clone(), revision });
        // The mode may have been chosen or reset on another node just now.
        Box::pin(self.apply_committed(caller)).await?;
        if self.lacks_compaction_mode(Some(&namespace))? {
            self.require(caller, AccessRequest::Write(&compact)).await?;
            return Err(ServiceError::NeedsChoice(format!(
                "Compact would keep the old values, because REST may share their history; choose with `holdfast config \
                 retention -n {namespace} --etcd-compact free`, or `keep`"
            )));
        }
        let applied = self.write_and_apply(caller, compact).await?;
        if is_physical {
            let unfinished = |_| {
                ServiceError::unknown("the compaction was applied, but has not freed all versions yet", false)
            };
            Box::pin(self.free_compacted(&namespace, false)).await.map_err(unfinished)?;
        }
        Ok(applied.revision)
    }

    async fn etcd_write(&self, caller: &Caller, command: EtcdCommand) -> Result<Revised<Success>> {
        self.write_and_apply(caller, Command::Etcd(command)).await
    }

    /// Returns an empty set of watchers.
    pub fn etcd_watchers(&self) -> EtcdWatchers {
        EtcdWatchers::new(self.feed.clone(), self.raft.clone())
    }

    /// Counts a stream that has no watcher against the limits on watches.
    ///
    /// # Errors
    /// The node or the account has no capacity.
    pub fn watch_slot(&self, caller: &Caller) -> Result<WatchSlot> {
        Ok(WatchSlot { _counted: self.admit_watch(caller)? })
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
        self.check_agreement(Api::Etcd).await?;
        self.apply_earlier_writes(caller).await?;
        let (permit, share) = self.admit_watch(caller)?;
        let budget = Arc::clone(&caller.permit);
        let service = Arc::clone(self);
        let caller = caller.authenticated.clone();
        let watched = watch.clone();
        let mut checked_at = None;
        let check = Box::new(move |events: &[EtcdEvent]| {
            // The watcher counts for the node and the account as long as it has this check.
            let _counted = (&permit, &share);
            service.auth.recheck(&caller)?;
            let policy = Some(service.policy().revision());
            if caller.requester.is_enforced && std::mem::replace(&mut checked_at, policy) != policy {
                service.decide(&caller.requester, &AccessRequest::EtcdWatch(&watched))??;
            }
            if events.is_empty() {
                return Ok(());
            }
            service.check_values(&caller.requester, &watched.namespace, |guard| {
                let mut with_values = events
                    .iter()
                    .filter(|event| event.previous.is_some() || event.key_and_item().1.is_some());
                with_values.try_for_each(|event| guard.check(event.key_and_item().0))
            })
        });
        let replaced = self.feed.replaced();
        self.read_state(None, |state| EtcdWatcher::new(state.view, watch.clone(), replaced, check, budget))
    }
}
