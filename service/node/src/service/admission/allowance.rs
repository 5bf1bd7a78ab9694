//! Memory that a call or a stream holds outside of a `Permit`: it is there already, so it cannot be waited for.
//!
//! One HTTP/2 connection carries thousands of calls, and each brings data before it is admitted. The number of connections
//! therefore bounds neither.

use std::sync::Arc;

use crate::service::Result;
use crate::service::admission::account::AccountUsage;
use crate::service::admission::pool::Pool;
use crate::service::admission::{Account, Admission, Charge, Limit};

/// Bytes of the open calls on multiplexed connections, with the data that they have received and not yet processed.
pub(super) const CALLS_BYTES_MAX: usize = 128 << 20;
/// The same for keepalives, locks and releases, in addition.
pub(super) const LOCK_CALLS_BYTES_MAX: usize = 64 << 20;
/// The same for calls whose caller is not known yet.
pub(super) const LOGINS_BYTES_MAX: usize = 32 << 20;

/// The purpose of an [`Allowance`]. Each has its own pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AllowanceKind {
    /// An ordinary call.
    Call,
    /// A call for a lock or a lease.
    LockCall,
    /// A call whose caller is not known yet.
    Login,
}

/// A number of bytes of one pool, which return to it when this is dropped.
#[derive(Debug)]
pub struct Allowance {
    admission: Arc<Admission>,
    usage: Arc<AccountUsage>,
    kind: AllowanceKind,
    charge: Option<Charge>,
}

impl Admission {
    /// Returns an empty allowance within the share of an account.
    pub fn allowance(self: &Arc<Self>, account: Option<&Account>, kind: AllowanceKind) -> Allowance {
        Allowance { admission: Arc::clone(self), usage: self.accounts.usage(account), kind, charge: None }
    }
}

impl Allowance {
    /// Returns another, empty allowance of the same account and kind.
    #[must_use]
    pub fn another(&self) -> Self {
        self.of_kind(self.kind)
    }

    /// Returns another, empty allowance of the same account.
    #[must_use]
    pub fn of_kind(&self, kind: AllowanceKind) -> Self {
        Self { admission: Arc::clone(&self.admission), usage: Arc::clone(&self.usage), kind, charge: None }
    }

    /// Sets its size. Returns `false`, and keeps the old size, if there is no capacity.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let held = self.charge.as_ref().map_or(0, Charge::units);
        if bytes <= held {
            self.charge.iter_mut().for_each(|charge| charge.shrink_to(bytes));
            return true;
        }
        let pool = match self.kind {
            AllowanceKind::Call => Pool::Calls,
            AllowanceKind::LockCall => Pool::LockCalls,
            AllowanceKind::Login => Pool::Logins,
        };
        let Some(account) = self.usage.pools.try_take(pool, bytes - held) else { return false };
        let Some(node) = self.admission.pools.try_take(pool, bytes - held) else { return false };
        match &mut self.charge {
            Some(charge) => charge.merge(Charge { node, account }),
            None => self.charge = Some(Charge { node, account }),
        }
        true
    }

    /// Like [`Self::try_resize`], for a request that is rejected without the memory.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`](crate::service::ServiceError::Overloaded) if there is no capacity.
    pub fn resize(&mut self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) { Ok(()) } else { Err(self.admission.reject(Limit::Waits)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calls_of_one_account_leave_room_for_its_keepalives_and_for_other_accounts() {
        let admission = Arc::<Admission>::default();
        let calls = |name: &str| {
            let account = Account { name: name.to_owned(), writes_per_second: 1, write_bytes_per_second: 1 };
            admission.allowance(Some(&account), AllowanceKind::Call)
        };
        let mut all = calls("shop");
        assert!(all.try_resize(CALLS_BYTES_MAX / 8) && all.try_resize(CALLS_BYTES_MAX / 4));
        assert!(calls("shop").resize(1).is_err() && !all.try_resize(CALLS_BYTES_MAX / 2));
        assert!(all.of_kind(AllowanceKind::LockCall).try_resize(1) && calls("other").try_resize(1));
        assert!(all.try_resize(CALLS_BYTES_MAX / 4 - 1) && calls("shop").try_resize(1));
    }
}
