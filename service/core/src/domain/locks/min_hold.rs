//! The minimum hold time of a lock, which is a lock delay that starts while the lock is held.

use super::claim::{self, ClaimStatus};
use crate::domain::entry::Entry;
use crate::domain::{ClaimRef, Fault, Outcome, Rejection, Success, Tables};

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn hold_lock(&mut self, claim: &ClaimRef, min_hold_ms: u64) -> Result<Outcome, Fault> {
        if self.namespace(&claim.lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let live = claim::live(self.rows, claim)?.filter(|_| !claim.lock.lock.is_lock_sets());
        let Some(ClaimStatus::Held { since, .. }) = live.map(|live| live.status) else {
            return Ok(Err(Rejection::ClaimNotFound));
        };
        let left_ms = since.after_ms(min_hold_ms).ms_since(self.meta.time);
        if 0 < left_ms {
            let mut lock = self.used_lock(&claim.lock)?;
            self.close_lock(&claim.lock, &mut lock, left_ms)?;
            self.put_lock(&claim.lock, &lock);
        }
        Ok(Ok(Success::Done))
    }
}
