//! Applies `Expire`: ends the sessions and waits whose deadlines passed, if their proposer was
//! still the leader.

use crate::LeaderId;
use crate::Revision;
use crate::domain::entry::Entry;
use crate::domain::locks::claim::Claim;
use crate::domain::{ClaimRef, EndReason, Expire, Fault, Outcome, SessionRef, Success, Tables, WaitRef};
use crate::limits::{EXPIRE_OWNED_MAX, EXPIRE_SESSIONS_MAX, EXPIRE_WAITS_MAX};

/// The revision that all effects of one command share, allocated by the first of them.
#[derive(Debug, Default)]
struct SharedRevision(Option<Revision>);

impl<T: Tables> Entry<'_, '_, T> {
    /// Ends the listed sessions and waits that still have the listed revisions, up to the limits of
    /// one entry; the leader proposes the rest again. All of them leave their locks before any
    /// waiter is granted.
    pub(crate) fn expire(&mut self, leader: LeaderId, expire: &Expire) -> Result<Outcome, Fault> {
        let Expire { leader: proposer, sessions, waits } = expire;
        let leader = if self.bugs().expiry_without_leader_check { *proposer } else { leader };
        // Deadlines are in the memory of one leadership. Under another, these sessions may have been renewed since.
        if *proposer != leader {
            return Ok(Ok(Success::ExpireVoid));
        }

        let mut revision = SharedRevision::default();
        let ended = self.expire_sessions(sessions, &mut revision)?;
        let timed_out = self.expire_waits(waits, &mut revision)?;
        Ok(Ok(Success::Expired { sessions: ended, waits: timed_out }))
    }

    fn expire_sessions(
        &mut self,
        sessions: &[SessionRef],
        revision: &mut SharedRevision,
    ) -> Result<u64, Fault> {
        let mut ended = 0;
        let mut owned = 0;
        for SessionRef { id, create_revision } in sessions {
            let Some(session) = self.session(id)? else { continue };
            let create_revision = if self.bugs().expiry_without_leader_check {
                &session.create_revision
            } else {
                create_revision
            };
            // The id may have been reused by a newer session, which has its own deadline.
            if session.create_revision != *create_revision {
                continue;
            }
            owned += session.owned;
            let full = ended >= EXPIRE_SESSIONS_MAX as u64 || owned > EXPIRE_OWNED_MAX;
            // The first session always ends, or one that exceeds the limit by itself would never expire.
            if full && ended > 0 {
                break;
            }
            let revision = revision.take(self);
            self.close_session(id, session, EndReason::Expired, revision)?;
            ended += 1;
        }
        Ok(ended)
    }

    fn expire_waits(&mut self, waits: &[WaitRef], revision: &mut SharedRevision) -> Result<u64, Fault> {
        let mut ended = 0;
        for WaitRef { claim: claim_ref, enqueued } in waits.iter().take(EXPIRE_WAITS_MAX) {
            if let Some(claim) = self.waiting(claim_ref, *enqueued)? {
                let revision = revision.take(self);
                self.end_claim(claim_ref, &claim, EndReason::TimedOut, revision)?;
                ended += 1;
            }
        }
        Ok(ended)
    }

    fn waiting(&self, claim: &ClaimRef, enqueued: Revision) -> Result<Option<Claim>, Fault> {
        Ok(self.claim(claim)?.filter(|claim| claim.waits_since(enqueued)))
    }
}

impl SharedRevision {
    fn take<T: Tables>(&mut self, entry: &mut Entry<'_, '_, T>) -> Revision {
        *self.0.get_or_insert_with(|| entry.take_revision())
    }
}
