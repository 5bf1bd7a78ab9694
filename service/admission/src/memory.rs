//! Charges bodies, open calls and results to the memory budget.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{EtcdLimit, Rejection};
use holdfast_core::limits::ETCD_RESPONSE_BYTES_MAX;
use holdfast_error::Result;

use super::account::Usage;
use super::pool::{Flow, MEMORY_BYTES_MAX, Pool, Purpose};
use super::{Account, Admission, Charge, Limit, Permit, Priority, SMALL_BYTES_MAX};

/// A larger body of a lock or session request counts as an ordinary one.
const LOCK_BODY_BYTES_MAX: usize = 64 << 10;
/// The largest result that is read before it is charged.
const ORDINARY_BYTES_MAX: usize = 16 << 20;
/// The time without any progress of the watches that wait for memory, after which slow readers must be holding it.
const WATCH_STALL_TIMEOUT: Duration = Duration::from_secs(10);

#[expect(clippy::missing_errors_doc, reason = "see the type")]
impl Permit {
    pub(crate) fn body_flow(&self) -> Flow {
        let is_urgent = self.demand.is_for_locks && self.demand.body_bytes <= LOCK_BODY_BYTES_MAX;
        self.flow(Pool::Memory, if is_urgent { Purpose::Lock } else { Purpose::Body })
    }

    pub fn try_take_memory(&self, purpose: Purpose, bytes: usize) -> Option<Charge> {
        self.flow(Pool::Memory, purpose).try_take(bytes)
    }

    /// Waits for the memory of a watch's page, for as long as other watches get theirs.
    pub fn take_watch_memory(&self, bytes: usize) -> impl Future<Output = Option<Charge>> + use<> {
        self.flow(Pool::Memory, Purpose::Watch).take_in_turn(bytes, WATCH_STALL_TIMEOUT)
    }

    /// Waits for memory, unless it is too little to count.
    async fn take_memory(&self, purpose: Purpose, bytes: usize) -> Result<Option<Charge>> {
        Ok(if bytes > SMALL_BYTES_MAX {
            Some(Box::pin(self.take(Pool::Memory, purpose, bytes)).await?)
        } else {
            None
        })
    }

    /// Raises the charge for a body of unknown size to the bytes `received` so far. Returns whether there was capacity.
    pub fn charge_body(&self, received: usize) -> bool {
        let held = &mut *self.held();
        let body = held.body.get_or_insert_with(|| self.body_flow().empty());
        held.is_body_rejected |= SMALL_BYTES_MAX.max(body.units()) < received && !body.try_resize(received);
        !held.is_body_rejected
    }

    /// Returns whether [`Self::charge_body`] has failed.
    pub fn is_body_rejected(&self) -> bool {
        self.held().is_body_rejected
    }

    /// Returns the memory of the large requests that the account has in flight, this one included.
    pub fn account_body_bytes(&self) -> usize {
        self.flow(Pool::Memory, Purpose::Body).held().load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Waits for the memory that decoding the request will allocate, in place of an earlier reservation.
    pub async fn reserve_decoded(&self, bytes: usize) -> Result<()> {
        self.held().decoded = None;
        self.take_memory(Purpose::Decoded, bytes).await.map(|charge| self.held().decoded = charge)
    }

    /// Waits for the memory of a response that is yet to be read, in place of an earlier reservation.
    pub async fn reserve_response(&self, bytes: usize) -> Result<()> {
        // The old reservation is returned first, or the request could wait for memory that it holds itself.
        self.held().response = None;
        self.take_memory(Purpose::Response, bytes).await.map(|charge| self.held().response = charge)
    }

    /// Like [`Self::reserve_response`], but does not wait. Returns whether there was capacity.
    pub fn try_reserve_response(&self, bytes: usize) -> bool {
        self.held()
            .response
            .get_or_insert_with(|| self.flow(Pool::Memory, Purpose::Response).empty())
            .try_resize(bytes)
    }

    /// Waits for the memory of a response, and counts it until the result is dropped.
    pub async fn take_response(&self, bytes: usize) -> Result<Charge> {
        self.take(Pool::Memory, Purpose::Response, bytes).await
    }

    /// Like [`Self::take_response`], but uses the reservation, and returns `None` rather than wait.
    pub fn charge_response(&self, bytes: usize) -> Option<Charge> {
        self.try_reserve_response(bytes).then(|| self.take_result())?
    }

    /// Returns whether the request has reserved memory for its response.
    pub fn has_large_response(&self) -> bool {
        self.held().response.is_some()
    }

    /// Hands over the reservation or the charge for the last large result, to be held until the response is sent.
    pub fn take_result(&self) -> Option<Charge> {
        self.held().response.take().filter(|charge| charge.units() > 0)
    }

    /// Returns the memory and the scan permit of a request that has dropped its body and its last result.
    pub fn release_memory(&self) {
        let mut held = self.held();
        held.body = None;
        held.decoded = None;
        held.response = None;
        held.scan = None;
    }

    /// Reads and charges a result of unknown size. Without memory for it, the request drops it, waits, and reads again.
    ///
    /// `read` returns the result and its size, or `None` if that exceeds the given bytes.
    pub async fn read_result<T, F>(&self, mut read: impl FnMut(usize) -> F) -> Result<T>
    where
        F: Future<Output = Result<Option<(T, usize)>>>,
    {
        self.held().response = None;
        while let Some((result, bytes)) = read(ORDINARY_BYTES_MAX).await? {
            if bytes <= SMALL_BYTES_MAX || self.try_reserve_response(bytes) {
                return Ok(result);
            }
            // The result is not charged, so it must not stay in memory during the wait.
            drop(result);
            self.end_scan();
            // The result may grow meanwhile.
            self.reserve_response(bytes + bytes / 4).await?;
        }

        // The size is unknown until the result is read, so only one request at a time may read one this large.
        self.end_scan();
        self.held().response = None;
        let turn = Box::pin(self.take(Pool::LargeResult, Purpose::Response, 1)).await?;
        let found = Box::pin(read(usize::try_from(ETCD_RESPONSE_BYTES_MAX).unwrap_or(usize::MAX))).await?;
        let (result, bytes) = found.ok_or(Rejection::EtcdTooLarge(EtcdLimit::Bytes))?;
        if bytes > MEMORY_BYTES_MAX / 3 || !self.try_reserve_response(bytes) {
            // A result that is not charged keeps the turn until it is sent, so at most one exists outside the budget.
            self.held().response = Some(turn);
        }
        Ok(result)
    }
}

/// The purpose of an [`Allowance`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AllowanceKind {
    /// An ordinary call.
    Call,
    /// A call for a lock or a lease.
    LockCall,
    /// A call whose caller is not known yet.
    Login,
    /// A keepalive or a release.
    Renewal,
}

/// The memory that a call of HTTP/2 holds before it is admitted. It is there already, so it cannot be waited for.
#[derive(Debug)]
pub struct Allowance(Arc<Admission>, Charge);

fn empty(usage: Arc<Usage>, kind: AllowanceKind) -> Charge {
    let purpose = match kind {
        AllowanceKind::Call => Purpose::Ordinary,
        AllowanceKind::LockCall => Purpose::Lock,
        AllowanceKind::Login => Purpose::Body,
        AllowanceKind::Renewal => Purpose::Renewal,
    };
    Flow { usage, pool: Pool::Memory, purpose }.empty()
}

impl Admission {
    /// Returns an empty allowance of an account.
    pub fn allowance(self: &Arc<Self>, account: Option<&Account>, kind: AllowanceKind) -> Allowance {
        Allowance(Arc::clone(self), empty(self.usage(account, Priority::Normal), kind))
    }
}

impl Allowance {
    /// Returns another, empty allowance of the same account and kind.
    #[must_use]
    pub fn another(&self) -> Self {
        Self(Arc::clone(&self.0), self.1.flow.clone().empty())
    }

    /// Returns another, empty allowance of the same account.
    #[must_use]
    pub fn of_kind(&self, kind: AllowanceKind) -> Self {
        Self(Arc::clone(&self.0), empty(Arc::clone(&self.1.flow.usage), kind))
    }

    /// Sets its size. Returns `false`, and keeps the old size, if there is no capacity.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        self.1.try_resize(bytes)
    }

    /// Like [`Self::try_resize`], for a request that is rejected without the memory.
    ///
    /// # Errors
    /// There is no capacity.
    pub fn resize(&mut self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) { Ok(()) } else { Err(self.0.reject(Limit::Waits)) }
    }
}
