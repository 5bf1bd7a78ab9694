//! The capacity that one request holds, from its admission to its response.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::service::Result;
use crate::service::admission::account::{AccountUsage, Counted};
use crate::service::admission::{
    Account, Admission, Charge, Limit, Pool, Priority, QUEUE_TIMEOUT, RESUME_TIMEOUT, SMALL_BYTES_MAX, Share,
    run_holding,
};

/// The capacity of an admitted request.
#[derive(Debug)]
#[must_use = "dropping it returns the capacity"]
pub struct Permit {
    admission: Arc<Admission>,
    account: Option<(Account, Arc<AccountUsage>)>,
    priority: Priority,
    held: Mutex<Held>,
}

/// Invariant: unless it is exempt, a request has a work permit, a wait permit, or both.
#[derive(Debug, Default)]
struct Held {
    work: Option<Charge>,
    wait: Option<Charge>,
    scan: Option<Arc<Charge>>,
    body: Option<Charge>,
    /// Whether a body of unknown size outgrew the free capacity.
    is_body_rejected: bool,
    /// Bytes for a response that is being fetched from another node.
    response: Option<Charge>,
}

impl Permit {
    pub(super) async fn admit(
        admission: Arc<Admission>,
        account: Option<(Account, Arc<AccountUsage>)>,
        priority: Priority,
        body_bytes: usize,
    ) -> Result<Self> {
        let permit = Self { admission, account, priority, held: Mutex::default() };
        let (mut held, mut timeout) = (Held::default(), QUEUE_TIMEOUT);
        // Bytes first, so that no request holds a work permit while it queues for them.
        if SMALL_BYTES_MAX < body_bytes {
            let began = Instant::now();
            held.body = Some(permit.take(Pool::Bodies, body_bytes, timeout).await?);
            timeout = timeout.saturating_sub(began.elapsed());
        }
        if let Some(pool) = Pool::of(priority) {
            held.work = Some(permit.take(pool, 1, timeout).await?);
        }
        Ok(Self { held: Mutex::new(held), ..permit })
    }

    /// Takes units of the account's share, and then of the node's pool. It queues for each for at most `timeout`.
    async fn take(&self, pool: Pool, units: usize, timeout: Duration) -> Result<Charge> {
        let account = match &self.account {
            Some((account, usage)) => {
                let taken = usage.pools.take(pool, units, timeout).await;
                Some(taken.ok_or_else(|| {
                    self.admission.reject_account(account, "its share of this node's capacity")
                })?)
            }
            None => None,
        };
        let node = self.admission.pools.take(pool, units, timeout).await;
        Ok(Charge { node: node.ok_or_else(|| self.admission.reject(pool.limit().1))?, account })
    }

    fn try_take(&self, pool: Pool, units: usize) -> Option<Charge> {
        let account = match &self.account {
            Some((_, usage)) => Some(usage.pools.try_take(pool, units)?),
            None => None,
        };
        Some(Charge { node: self.admission.pools.try_take(pool, units)?, account })
    }

    /// Charges a write to the account's rates, and delays it briefly if that keeps it within them.
    pub(in crate::service) async fn charge_write(&self, bytes: usize, is_release: bool) -> Result<()> {
        let Some((account, usage)) = &self.account else { return Ok(()) };
        let delay = usage.schedule_write(account, bytes, is_release, Instant::now());
        if delay != Some(Duration::ZERO) {
            Box::pin(tokio::time::sleep(delay.unwrap_or(QUEUE_TIMEOUT))).await;
        }
        delay.map(drop).ok_or_else(|| {
            let Account { writes_per_second: writes, write_bytes_per_second: bytes, .. } = account;
            self.admission
                .reject_account(account, &format!("its quota of {writes} writes or {bytes} bytes per second"))
        })
    }

    /// Counts a watch of the account, on a node that serves `streams_max` in all.
    pub(in crate::service) fn share_stream(&self, streams_max: usize) -> Result<Option<Share>> {
        let Some((account, usage)) = &self.account else { return Ok(None) };
        let share = usage.count(Counted::Stream, streams_max).map(Some);
        share.ok_or_else(|| self.admission.reject_account(account, "its share of this node's watches"))
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        crate::lock(&self.held)
    }

    /// Raises the charge for a body of unknown size to the bytes `received` so far. Returns whether there was capacity.
    pub fn charge_body(&self, received: usize) -> bool {
        if received <= SMALL_BYTES_MAX {
            return true;
        }
        let mut held = self.held();
        let charged = held.body.as_ref().map_or(0, Charge::units);
        match (self.try_take(Pool::Bodies, received - charged), &mut held.body) {
            (Some(more), Some(body)) => body.merge(more),
            (Some(first), body @ None) => *body = Some(first),
            (None, _) => held.is_body_rejected = true,
        }
        !held.is_body_rejected
    }

    /// Returns whether [`Self::charge_body`] has failed.
    pub fn is_body_rejected(&self) -> bool {
        self.held().is_body_rejected
    }

    /// Reserves a wait permit while the request can still be rejected. Its body, which is parsed and dropped by then, stops
    /// counting: the wait can last an hour.
    pub(in crate::service) fn reserve_wait(&self) -> Result<()> {
        let mut held = self.held();
        if held.wait.is_none() {
            let wait = self.try_take(Pool::Waits, 1);
            held.wait = Some(wait.ok_or_else(|| self.admission.reject(Limit::Waits))?);
        }
        held.body = None;
        Ok(())
    }

    /// Returns the work permit, because the request only waits from here on. It keeps the permit if too many requests wait.
    pub fn begin_wait(&self) {
        let mut held = self.held();
        if held.work.is_some() && held.wait.is_none() {
            held.wait = self.try_take(Pool::Waits, 1);
        }
        if held.wait.is_some() {
            held.work = None;
        }
    }

    /// Awaits a future without a work permit, and then takes one again.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`](crate::service::ServiceError::Overloaded) if no work permit becomes free in time.
    pub async fn while_waiting<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        self.begin_wait();
        let value = waiting.await;
        let has_permit = self.held().work.is_some();
        if !has_permit && let Some(pool) = Pool::of(self.priority) {
            let work = self.take(pool, 1, RESUME_TIMEOUT).await?;
            self.held().work = Some(work);
        }
        Ok(value)
    }

    /// Reads many rows or compares texts on a blocking thread. The request keeps the scan permit until it ends, which
    /// includes rendering the result.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`](crate::service::ServiceError::Overloaded) if the permit does not become free in time.
    pub async fn scan<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let held = self.held().scan.clone();
        let permit = match held {
            Some(permit) => permit,
            None => Arc::new(self.take_scan().await?),
        };
        self.held().scan = Some(Arc::clone(&permit));
        run_holding(permit, work).await
    }

    /// Returns the scan permit, so that a request with several reads does not hold it between them.
    pub fn end_scan(&self) {
        self.held().scan = None;
    }

    /// Waits for the scan permit. An account has at most one request in the node's queue, so accounts take turns.
    pub(in crate::service) async fn take_scan(&self) -> Result<Charge> {
        self.take(Pool::Scans, 1, RESUME_TIMEOUT).await
    }

    /// Keeps a scan permit that was taken for this request.
    pub(in crate::service) fn keep_scan(&self, scan: Option<Charge>) {
        self.held().scan = scan.map(Arc::new);
    }

    /// Reserves the bytes of a response before it is fetched from another node.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`](crate::service::ServiceError::Overloaded) if they do not become free in time.
    pub async fn reserve_response(&self, bytes: usize) -> Result<()> {
        if SMALL_BYTES_MAX < bytes {
            let reserved = self.take(Pool::Responses, bytes, QUEUE_TIMEOUT).await?;
            self.held().response = Some(reserved);
        }
        Ok(())
    }

    /// Counts a large response until the returned permit is dropped. Returns `None` if there is no capacity.
    pub fn charge_response(&self, bytes: usize) -> Option<Charge> {
        let reserved = self.held().response.take().filter(|reserved| bytes <= reserved.units());
        reserved.or_else(|| self.try_take(Pool::Responses, bytes))
    }
}
