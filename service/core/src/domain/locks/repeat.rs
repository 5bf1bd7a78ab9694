//! Recognizes the repeated request of a waiter, which needs no log entry.

use super::claim;
use crate::domain::tables::{key, record};
use crate::domain::{ClaimRef, Command, Fault, LockCommand, Table, Tables, View};

impl<T: Tables> View<'_, T> {
    /// Returns whether a command asks for a live claim again, so that applying it would only return that claim's state.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command makes a claim")]
    pub fn is_repeated_claim(&self, command: &Command) -> Result<bool, Fault> {
        let tables = self.tables();
        Ok(match command {
            Command::Acquire(acquire) => {
                claim::live(tables, &acquire.claim)?.is_some_and(|claim| claim.is_asked_by(acquire))
            }
            // Only a queued claim has that row. For a held one, the command could still extend the hold.
            Command::Lock(LockCommand::Acquire { acquire, min_hold_ms }) => {
                claim::live(tables, &acquire.claim)?.is_some_and(|claim| claim.is_asked_by(acquire))
                    && record::read(tables, Table::QueuedHold, &key::claim(&acquire.claim))?
                        == Some(*min_hold_ms)
            }
            Command::AcquireSet(set) => {
                let set_ref = ClaimRef::lock_set(set.namespace.clone(), set.claim.clone());
                claim::live(tables, &set_ref)?.is_some_and(|claim| claim.is_set_asked_by(set))
            }
            _ => false,
        })
    }
}
