//! The commands for holds, downgrades, revocations, provisional claims and lost sessions.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::{Acquire, ClaimRef, EndReason, Fault, LockRef, Outcome, Tables};
use crate::{ClaimId, FencingToken, SessionId};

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
    /// Like [`Command::ForceRelease`](crate::domain::Command::ForceRelease), but the lock stays closed for the holder's TTL, or
    /// until the holder releases the claim or ends its session.
    Revoke { lock: LockRef, token: FencingToken, reason: String },
    /// Ends a session, and does the same for all its locks.
    RevokeSession { session: SessionId },
    /// Like [`Self::Acquire`]. If the claim is queued, its grant can be withdrawn until it is confirmed.
    AcquireProvisionally { acquire: Acquire, min_hold_ms: u64 },
    /// Makes a provisional claim an ordinary one. It takes no revision.
    Confirm { claim: ClaimRef },
    /// Ends a claim if it is still provisional. Only the leader proposes it.
    Withdraw { claim: ClaimRef },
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
            LockCommand::Forfeit { session } => self.leave_session(session, EndReason::Expired),
            LockCommand::Revoke { lock, token, reason: _ } => self.revoke(lock, *token),
            LockCommand::RevokeSession { session } => self.revoke_session(session),
            LockCommand::AcquireProvisionally { acquire, min_hold_ms } => {
                self.acquire_provisionally(acquire, *min_hold_ms, holding)
            }
            LockCommand::Confirm { claim } => self.confirm_claim(claim),
            LockCommand::Withdraw { claim } => self.withdraw_claim(claim),
        }
    }
}
