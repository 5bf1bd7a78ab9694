//! The capacity that one request holds, from its admission to its response.

pub(super) mod results;

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::service::admission::account::{AccountUsage, Counted};
use crate::service::admission::pool::Pool;
use crate::service::admission::rate::WriteKind;
use crate::service::admission::{
    Account, Admission, Charge, Demand, LOCK_BODY_BYTES_MAX, Limit, Priority, REJECTION_DELAY,
    RESUME_TIMEOUT, SMALL_BYTES_MAX, Share, run_holding,
};
use crate::service::{Result, ServiceError};

/// The capacity of an admitted request.
#[derive(Debug)]
#[must_use = "dropping it returns the capacity"]
pub struct Permit {
    admission: Arc<Admission>,
    account: Option<Account>,
    usage: Arc<AccountUsage>,
    demand: Demand,
    /// The end of the time to queue for admission and for the write rates.
    deadline: Instant,
    held: Mutex<Held>,
}

/// Invariant: unless it is exempt, a request has at least one of `work`, `wait` and `queued`.
#[derive(Debug, Default)]
struct Held {
    work: Option<Charge>,
    /// Reserved for a wait for a lock.
    wait: Option<Charge>,
    /// For any other wait.
    queued: Option<Charge>,
    scan: Option<Arc<Charge>>,
    body: Option<Charge>,
    /// Whether a body of unknown size outgrew the free capacity.
    is_body_rejected: bool,
    decoded: Option<Charge>,
    /// Bytes for a response that is yet to be read or fetched.
    response: Option<Charge>,
}

impl Permit {
    /// Returns a permit that holds nothing yet.
    pub(super) fn new(admission: &Arc<Admission>, account: Option<&Account>, demand: Demand) -> Self {
        Self {
            admission: Arc::clone(admission),
            account: account.cloned(),
            usage: admission.accounts.usage(account),
            demand,
            deadline: Instant::now() + demand.timeout,
            held: Mutex::default(),
        }
    }

    pub(super) async fn admit(self) -> Result<Self> {
        let (mut held, body_bytes) = (Held::default(), self.demand.body_bytes);
        // Bytes first, so that no request holds a work permit while it queues for them.
        if SMALL_BYTES_MAX < body_bytes {
            let is_reserved = self.demand.is_for_locks && body_bytes <= LOCK_BODY_BYTES_MAX;
            let pool = if is_reserved { Pool::LockBodies } else { Pool::Bodies };
            held.body = Some(self.take_first(pool, body_bytes).await?);
        }
        if let Some(pool) = self.work_pool() {
            held.work = Some(self.take_first(pool, 1).await?);
        }
        Ok(Self { held: Mutex::new(held), ..self })
    }

    pub(in crate::service) const fn is_for_locks(&self) -> bool {
        self.demand.is_for_locks
    }

    const fn work_pool(&self) -> Option<Pool> {
        match self.demand.priority {
            Priority::Exempt => None,
            Priority::Admin => Some(Pool::Admin),
            Priority::Normal if self.demand.is_for_locks => Some(Pool::LockWork),
            Priority::Normal => Some(Pool::Work),
        }
    }

    const fn queue_pool(&self) -> Pool {
        if self.demand.is_for_locks { Pool::Waits } else { Pool::Queue }
    }

    /// Takes units for a request that is not admitted yet.
    async fn take_first(&self, pool: Pool, units: usize) -> Result<Charge> {
        if let Some(charge) = self.try_take(pool, units) {
            return Ok(charge);
        }
        let queued = self.try_take(self.queue_pool(), 1);
        let until = if queued.is_some() { self.deadline } else { Instant::now() + REJECTION_DELAY };
        Box::pin(self.take(pool, units, until)).await
    }

    /// Takes further units for an admitted request, which queues for them without its work permit.
    async fn take_more(&self, pool: Pool, units: usize) -> Result<Charge> {
        match self.try_take(pool, units) {
            Some(charge) => Ok(charge),
            None => Box::pin(self.while_waiting(self.take(pool, units, self.resume_deadline()))).await?,
        }
    }

    /// Takes bytes. At most half of the pool is charged, so that any size can pass and leaves room for others.
    async fn take_bytes(&self, pool: Pool, bytes: usize) -> Result<Charge> {
        self.take_more(pool, bytes.min(pool.limit().0 / 2)).await
    }

    fn resume_deadline(&self) -> Instant {
        Instant::now() + RESUME_TIMEOUT.max(self.demand.timeout)
    }

    /// Takes units of the account's share, and then of the node's pool.
    async fn take(&self, pool: Pool, units: usize, until: Instant) -> Result<Charge> {
        let exhausted = || self.admission.reject(pool.limit().1);
        let Some(account) = self.usage.pools.take(pool, units, until).await else {
            let over_share =
                |account| self.admission.reject_account(account, "its share of this node's capacity");
            return Err(self.account.as_ref().map_or_else(exhausted, over_share));
        };
        Ok(Charge {
            node: self.admission.pools.take(pool, units, until).await.ok_or_else(exhausted)?,
            account,
        })
    }

    fn try_take(&self, pool: Pool, units: usize) -> Option<Charge> {
        let account = self.usage.pools.try_take(pool, units)?;
        Some(Charge { node: self.admission.pools.try_take(pool, units)?, account })
    }

    /// Charges a write to the account's rates, and delays it until it is within them.
    pub(in crate::service) async fn charge_write(&self, bytes: usize, is_release: bool) -> Result<()> {
        let Some(account) = &self.account else { return Ok(()) };
        let kind = match (is_release, self.demand.is_for_locks) {
            (true, _) => WriteKind::Release,
            (false, true) => WriteKind::Lock,
            (false, false) => WriteKind::Ordinary,
        };
        let rates = &self.usage.rates;
        if !is_release && (account.writes_per_second == 0 || account.write_bytes_per_second == 0) {
            Box::pin(tokio::time::sleep(REJECTION_DELAY)).await;
            return Err(self.reject_write(account));
        }
        if rates.try_charge(account, kind, bytes, Instant::now()) {
            return Ok(());
        }
        let delayed = async {
            let until = self.deadline.max(Instant::now() + REJECTION_DELAY);
            let charged = tokio::time::timeout_at(until, rates.charge(account, kind, bytes));
            self.while_waiting(charged).await?.map_err(|_| self.reject_write(account))
        };
        Box::pin(delayed).await
    }

    fn reject_write(&self, account: &Account) -> ServiceError {
        let Account { writes_per_second: writes, write_bytes_per_second: bytes, .. } = account;
        self.admission
            .reject_account(account, &format!("its quota of {writes} writes or {bytes} bytes per second"))
    }

    /// Counts a watch of the account, on a node that serves `streams_max` in all.
    pub(in crate::service) fn share_stream(&self, streams_max: usize) -> Result<Option<Share>> {
        let Some(account) = &self.account else { return Ok(None) };
        let share = self.usage.count(Counted::Stream, streams_max).map(Some);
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
        let more = received.saturating_sub(held.body.as_ref().map_or(0, Charge::units));
        let is_reserved = self.demand.is_for_locks && self.demand.body_bytes <= LOCK_BODY_BYTES_MAX;
        match (self.try_take(if is_reserved { Pool::LockBodies } else { Pool::Bodies }, more), &mut held.body)
        {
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

    /// Waits for the memory to receive one message of a stream, and counts it until the result is dropped.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if it does not become free in time.
    pub async fn take_body(&self, bytes: usize) -> Result<Charge> {
        self.take_bytes(Pool::Bodies, bytes).await
    }

    /// Waits for the memory that decoding the request will allocate, and counts it until the request ends or waits for a
    /// lock. It replaces an earlier reservation.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if it does not become free in time.
    pub async fn reserve_decoded(&self, bytes: usize) -> Result<()> {
        self.held().decoded = None;
        if SMALL_BYTES_MAX < bytes {
            let reserved = self.take_bytes(Pool::Decoded, bytes).await?;
            self.held().decoded = Some(reserved);
        }
        Ok(())
    }

    /// Reserves a wait permit while the request can still be rejected. Its body, which is parsed and dropped by then, stops
    /// counting: the wait can last an hour.
    pub(in crate::service) fn reserve_wait(&self) -> Result<()> {
        let mut held = self.held();
        if held.wait.is_none() {
            let wait = self.try_take(Pool::Waits, 1);
            held.wait = Some(wait.ok_or_else(|| self.admission.reject(Limit::Waits))?);
        }
        (held.queued, held.body, held.decoded) = (None, None, None);
        Ok(())
    }

    /// Returns the work permit, because the request only waits from here on. It keeps the permit if too many requests wait.
    pub fn begin_wait(&self) {
        let mut held = self.held();
        if held.work.is_some() && held.wait.is_none() {
            held.queued = self.try_take(self.queue_pool(), 1);
        }
        if held.wait.is_some() || held.queued.is_some() {
            held.work = None;
        }
    }

    /// Awaits a future without a work permit, and then takes one again.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if no work permit becomes free in time.
    pub async fn while_waiting<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        self.begin_wait();
        let value = waiting.await;
        let has_permit = self.held().work.is_some();
        if !has_permit && let Some(pool) = self.work_pool() {
            let work = Box::pin(self.take(pool, 1, self.resume_deadline())).await?;
            let mut held = self.held();
            (held.work, held.queued) = (Some(work), None);
        }
        Ok(value)
    }

    /// Reads many rows or compares texts on a blocking thread. The request keeps the scan permit until it ends, which
    /// includes rendering the result.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if the permit does not become free in time.
    pub async fn scan<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        self.scan_until_cancelled(|_| work()).await
    }

    /// Like [`Self::scan`], for work that can stop early. Its token is cancelled when the request is, as when its client
    /// disconnects.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if the permit does not become free in time.
    pub async fn scan_until_cancelled<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T> {
        let held = self.held().scan.clone();
        let permit = match held {
            Some(permit) => permit,
            None => Arc::new(self.take_scan().await?),
        };
        self.held().scan = Some(Arc::clone(&permit));
        let cancelled = CancellationToken::new();
        let _on_drop = cancelled.clone().drop_guard();
        run_holding(permit, move || work(&cancelled)).await
    }

    /// Runs milliseconds of work on a blocking thread, such as encoding a large response. It is never rejected, and waits only
    /// while other such work of its account runs.
    ///
    /// # Errors
    /// The node is shutting down.
    pub async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        run_holding(self.usage.pools.semaphore(Pool::Offloaded).acquire_owned().await, work).await
    }

    /// Returns the bytes of the large requests that the account has in flight, this one included.
    pub(in crate::service) fn account_body_bytes(&self) -> usize {
        self.usage.pools.used(Pool::Bodies)
    }

    /// Returns whether the request has a scan permit.
    pub fn has_scan(&self) -> bool {
        self.held().scan.is_some()
    }

    /// Returns the scan permit, so that a request with several reads does not hold it between them.
    pub fn end_scan(&self) {
        self.held().scan = None;
    }

    /// Waits for a scan permit. An account has at most one, so a long scan delays only the scans of its own account.
    pub(in crate::service) async fn take_scan(&self) -> Result<Charge> {
        self.take_more(Pool::Scans, 1).await
    }

    /// Keeps a scan permit that was taken for this request.
    pub(in crate::service) fn keep_scan(&self, scan: Option<Charge>) {
        self.held().scan = scan.map(Arc::new);
    }

    /// Waits for the memory of a response before it is read or fetched, for [`Self::charge_response`] to take over. It
    /// replaces an earlier reservation.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if it does not become free in time.
    pub async fn reserve_response(&self, bytes: usize) -> Result<()> {
        self.held().response = None;
        if SMALL_BYTES_MAX < bytes {
            let reserved = self.take_response(bytes).await?;
            self.held().response = Some(reserved);
        }
        Ok(())
    }

    /// Like [`Self::reserve_response`], but does not wait. Returns whether there was capacity.
    pub fn try_reserve_response(&self, bytes: usize) -> bool {
        let Some(reserved) = self.charge_response(bytes) else { return false };
        self.held().response = Some(reserved);
        true
    }

    /// Waits for the memory of a response or a message that is yet to be made, and counts it until the result is dropped.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if it does not become free in time.
    pub async fn take_response(&self, bytes: usize) -> Result<Charge> {
        self.take_bytes(Pool::Responses, bytes).await
    }

    /// Counts a large response until the result is dropped, from the reservation as far as that goes. Returns `None` if
    /// there is no capacity. It never waits, so a scan can call it as its result grows.
    pub fn charge_response(&self, bytes: usize) -> Option<Charge> {
        let bytes = bytes.min(Pool::Responses.limit().0 / 2);
        let mut held = self.held();
        let Some(reserved) = &mut held.response else { return self.try_take(Pool::Responses, bytes) };
        if reserved.units() < bytes {
            // A charge that is larger than the account's share takes all of that, and no more.
            let share = self.usage.pools.size(Pool::Responses);
            let account = bytes.min(share).saturating_sub(reserved.account.num_permits());
            let account = self.usage.pools.try_take(Pool::Responses, account)?;
            let node = self.admission.pools.try_take(Pool::Responses, bytes - reserved.units())?;
            reserved.merge(Charge { node, account });
        }
        reserved.shrink_to(bytes);
        held.response.take()
    }

    /// Returns the reservation, for a response that must be sent although it has outgrown the capacity.
    pub fn take_reserved_response(&self) -> Option<Charge> {
        self.held().response.take()
    }

    /// Counts a page that a watch has read. Returns `None` if there is no capacity.
    pub(crate) fn charge_page(&self, bytes: usize) -> Option<Charge> {
        self.try_take(Pool::Pages, bytes.min(Pool::Pages.limit().0 / 2))
    }

    /// Waits for the capacity that [`Self::charge_page`] lacked.
    pub(crate) async fn take_page(&self, bytes: usize) -> Result<Charge> {
        self.take_bytes(Pool::Pages, bytes).await
    }
}
