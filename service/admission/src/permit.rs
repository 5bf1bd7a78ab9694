//! The capacity that one request holds, from its admission to its response.

use std::sync::Arc;
use std::time::Duration;

use holdfast_error::{Result, ServiceError};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::account::Usage;
use super::pool::{Flow, Pool, Purpose};
use super::{Admission, Charge, Demand, Limit, Priority, SMALL_BYTES_MAX};
use crate::Account;

/// The least time for which an admitted request queues for anything further.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);

/// The capacity of an admitted request.
///
/// A method that waits for capacity fails with [`ServiceError::Overloaded`] if that does not become free in time.
#[derive(Debug)]
#[must_use = "dropping it returns the capacity"]
pub struct Permit {
    pub(crate) admission: Arc<Admission>,
    pub(crate) account: Option<Account>,
    pub(crate) usage: Arc<Usage>,
    pub demand: Demand,
    /// The end of the time to queue for admission and for the write rates.
    pub(crate) deadline: Instant,
    pub(crate) held: Mutex<Held>,
}

#[derive(Debug, Default)]
pub(crate) struct Held {
    work: Option<Charge>,
    wait: Option<Charge>,
    waiting: Option<Arc<()>>,
    pub(crate) scan: Option<Arc<Charge>>,
    pub(crate) body: Option<Charge>,
    pub(crate) is_body_rejected: bool,
    pub(crate) decoded: Option<Charge>,
    pub(crate) response: Option<Charge>,
}

#[expect(clippy::missing_errors_doc, reason = "see the type")]
impl Permit {
    pub(crate) async fn admit(self) -> Result<Self> {
        // Memory first, so that no request holds a work permit while it queues for that.
        if self.demand.body_bytes > SMALL_BYTES_MAX {
            self.held().body =
                Some(self.queue(self.body_flow(), self.demand.body_bytes, self.deadline).await?);
        }
        self.begin_work(self.deadline).await.map(|()| self)
    }

    pub(crate) fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }

    pub(crate) fn flow(&self, pool: Pool, purpose: Purpose) -> Flow {
        Flow { usage: Arc::clone(&self.usage), pool, purpose }
    }

    async fn queue(&self, flow: Flow, units: usize, until: Instant) -> Result<Charge> {
        if let Some(charge) = flow.clone().try_take(units) {
            return Ok(charge);
        }
        // The work permit is returned before queuing: the requests that hold these units may need one to finish.
        self.begin_wait();
        let taken = Box::pin(tokio::time::timeout_at(until, flow.clone().take(units))).await;
        taken.ok().flatten().ok_or_else(|| match (&self.account, flow.pool, flow.purpose) {
            (Some(account), ..) if flow.account_held() > 0 => {
                self.admission.reject_account(account, "its share of this node's capacity")
            }
            (_, Pool::Work | Pool::LockWork | Pool::Threads, _) => self.admission.reject(Limit::Work),
            (.., Purpose::Response | Purpose::Watch) => self.admission.reject(Limit::Responses),
            _ => self.admission.reject(Limit::Bodies),
        })
    }

    /// Takes further units, and queues for them without the work permit.
    pub(crate) async fn take(&self, pool: Pool, purpose: Purpose, units: usize) -> Result<Charge> {
        let charge = self.queue(self.flow(pool, purpose), units, self.resume_deadline()).await?;
        self.begin_work(self.resume_deadline()).await.map(|()| charge)
    }

    fn resume_deadline(&self) -> Instant {
        Instant::now() + RESUME_TIMEOUT.max(self.demand.timeout)
    }

    async fn begin_work(&self, until: Instant) -> Result<()> {
        let Demand { priority, is_for_locks, .. } = self.demand;
        if priority != Priority::Exempt && self.held().work.is_none() {
            let pool = if is_for_locks || priority == Priority::Admin { Pool::LockWork } else { Pool::Work };
            self.held().work = Some(self.queue(self.flow(pool, Purpose::Ordinary), 1, until).await?);
        }
        self.held().waiting = None;
        Ok(())
    }

    fn take_wait(&self) -> bool {
        let mut held = self.held();
        held.wait = held.wait.take().or_else(|| self.flow(Pool::Waits, Purpose::Ordinary).try_take(1));
        held.wait.is_some()
    }

    /// Reserves the wait for a lock, which can last an hour, while the request can still be rejected.
    pub fn reserve_wait(&self) -> Result<()> {
        self.release_memory();
        if self.take_wait() { Ok(()) } else { Err(self.admission.reject(Limit::Waits)) }
    }

    /// Returns the work permit, because the request only waits from here on. A lock request keeps it if too many wait.
    pub fn begin_wait(&self) {
        if !self.demand.is_for_locks || self.held().work.is_none() || self.take_wait() {
            let mut held = self.held();
            held.work = None;
            held.waiting = Some(Arc::clone(&self.admission.waiting));
        }
    }

    /// Awaits a future without a work permit, and then takes one again.
    pub async fn while_waiting<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        self.begin_wait();
        let value = waiting.await;
        self.begin_work(self.resume_deadline()).await.map(|()| value)
    }

    /// Reads many rows or compares texts on a blocking thread. The request keeps the thread's permit to render the result.
    pub async fn scan<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        self.scan_until_cancelled(|_| work()).await
    }

    /// Like [`Self::scan`], for work that can stop early. Its token is cancelled when the request is.
    pub async fn scan_until_cancelled<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T> {
        let permit = self.begin_scan().await?;
        let cancelled = CancellationToken::new();
        let _on_drop = cancelled.clone().drop_guard();
        run_holding(permit, move || work(&cancelled)).await
    }

    pub async fn begin_scan(&self) -> Result<Option<Arc<Charge>>> {
        if !self.has_scan() {
            // Other scans may hold threads while they wait for the memory that this one has reserved. A separate purpose keeps
            // this one from waiting for their threads in turn.
            let purpose = if self.held().response.is_some() { Purpose::Response } else { Purpose::Decoded };
            self.held().scan = Some(Arc::new(self.take(Pool::Threads, purpose, 1).await?));
        }
        Ok(self.held().scan.clone())
    }

    /// Returns whether the request has a scan permit.
    pub fn has_scan(&self) -> bool {
        self.held().scan.is_some()
    }

    /// Returns the scan permit, so that a request with several reads does not hold it between them.
    pub fn end_scan(&self) {
        self.held().scan = None;
    }

    /// Runs milliseconds of work on a blocking thread. It waits only for such work of its own account and class.
    pub async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let purpose = if self.demand.priority == Priority::Exempt { Purpose::Renewal } else { Purpose::Lock };
        run_holding(self.take_thread(purpose).await, work).await
    }

    /// Waits for a thread's permit without a deadline.
    pub async fn take_thread(&self, purpose: Purpose) -> Option<Charge> {
        self.flow(Pool::Threads, purpose).take(1).await
    }
}

/// Runs `work` on a blocking thread. The thread owns `permit`, because it goes on when the request is cancelled.
pub async fn run_holding<T: Send + 'static>(
    permit: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let running = tokio::task::spawn_blocking(move || {
        let output = work();
        if seeded_bugs::active(SeededBug::ScansPause) {
            std::thread::sleep(Duration::from_millis(50));
        }
        drop(permit);
        output
    });
    running.await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => ServiceError::shutting_down(),
    })
}
