//! The commands for holds, downgrades and lost sessions.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::{Acquire, ClaimRef, EndReason, Fault, LockRef, Outcome, Tables};
use crate::{ClaimId, SessionId};

/// A command for locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockCommand {
    /// Acquires a lock or queues for it. The entry that grants it also starts its minimum hold.
    Acquire { acquire: Acquire, min_hold_ms: u64 },
    /// Closes a lock for maintenance.
    Close(Maintenance),
    /// Turns a held exclusive claim into a shared one.
    Downgrade { claim: ClaimRef },
    /// Ends a session as an expiry does, because the work under its locks may still run.
    Forfeit { session: SessionId },
}

/// A request for a maintenance hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    pub lock: LockRef,
    pub for_ms: u64,
    /// The name of the caller.
    pub by: String,
    pub reason: String,
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn lock_command(
        &mut self,
        command: &LockCommand,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Outcome, Fault> {
        match command {
            LockCommand::Acquire { acquire, min_hold_ms } => {
                self.acquire_with_hold(acquire, *min_hold_ms, holding)
            }
            LockCommand::Close(maintenance) => self.close_for_maintenance(maintenance),
            LockCommand::Downgrade { claim } => self.downgrade(claim),
            LockCommand::Forfeit { session } => self.end_session(session, EndReason::Expired),
        }
    }
}
