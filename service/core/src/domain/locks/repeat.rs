//! Recognizes the repeated request of a waiter, which needs no log entry.

use super::claim;
use crate::domain::tables::{key, record};
use crate::domain::{ClaimRef, Command, Fault, LockCommand, Table, Tables, View};

impl<T: Tables> View<'_, T> {
    /// Returns whether a command asks for a live claim again, so that applying it would only return that claim's state.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command makes a claim")]
    pub fn is_repeated_claim(&self, command: &Command) -> Result<bool, Fault> {
        let tables = self.tables();
        let unchanged = |claim_ref: &ClaimRef| {
            let live = claim::live(tables, claim_ref)?;
            Ok::<_, Fault>(live.filter(|claim| !claim.waits_with_other_holding(command.holding())))
        };
        Ok(match command.inner() {
            Command::Acquire(acquire) => {
                unchanged(&acquire.claim)?.is_some_and(|claim| claim.is_asked_by(acquire))
            }
            // Only a queued claim has that row. For a held one, the command could still extend the hold.
            Command::Lock(
                LockCommand::Acquire { acquire, min_hold_ms }
                | LockCommand::AcquireProvisionally { acquire, min_hold_ms },
            ) => {
                unchanged(&acquire.claim)?.is_some_and(|claim| claim.is_asked_by(acquire))
                    && record::read(tables, Table::QueuedHold, &key::claim(&acquire.claim))?
                        == Some(*min_hold_ms)
            }
            Command::AcquireSet(set) => {
                let set_ref = ClaimRef::lock_set(set.namespace.clone(), set.claim.clone());
                unchanged(&set_ref)?.is_some_and(|claim| claim.is_set_asked_by(set))
            }
            _ => false,
        })
    }
}
