//! The model of deadlock detection, which recomputes the result from the whole state each time.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::{ClaimRef, LockMode, LockRef, Rejection, StuckWait};
use crate::{ClaimId, Revision, SessionId, limits};

use super::Model;
use super::claims::fits_beside;

/// A waiting claim or set.
#[derive(Debug, Clone)]
struct PendingWait {
    enqueued: Revision,
    session: SessionId,
    claim: ClaimId,
    parts: BTreeMap<LockRef, LockMode>,
    holding: Option<BTreeSet<ClaimId>>,
}

#[derive(Debug, Clone)]
struct PendingHold {
    lock: LockRef,
    session: SessionId,
    claim: ClaimId,
    mode: LockMode,
}

/// The holders and waiters that remain during the reduction.
#[derive(Debug, Clone, Default)]
struct Reduction {
    holds: Vec<PendingHold>,
    waits: Vec<PendingWait>,
}

impl PendingWait {
    fn keeps(&self, hold: &PendingHold) -> bool {
        self.session == hold.session
            && self.holding.as_ref().is_none_or(|claims| claims.contains(&hold.claim))
    }
}

impl Reduction {
    fn head(&self, lock: &LockRef) -> Option<usize> {
        self.waits.iter().position(|w| w.parts.contains_key(lock))
    }

    fn fits(&self, wait: usize, lock: &LockRef) -> bool {
        let held: Vec<_> =
            self.holds.iter().filter(|hold| hold.lock == *lock).map(|hold| hold.mode).collect();
        self.head(lock) == Some(wait) && fits_beside(&held, self.waits[wait].parts[lock])
    }

    /// Releases and grants until nothing changes.
    fn reduce(&mut self) {
        loop {
            let before = self.holds.len() + self.waits.len();
            self.holds.retain(|hold| self.waits.iter().any(|wait| wait.keeps(hold)));
            let next = (0..self.waits.len())
                .find(|wait| self.waits[*wait].parts.keys().all(|lock| self.fits(*wait, lock)));
            if let Some(next) = next {
                let PendingWait { session, claim, parts, .. } = self.waits.remove(next);
                for (lock, mode) in parts {
                    self.holds.push(PendingHold {
                        lock,
                        session: session.clone(),
                        claim: claim.clone(),
                        mode,
                    });
                }
            } else if before == self.holds.len() + self.waits.len() {
                return;
            }
        }
    }

    /// Returns the wait that blocks `wait` at a lock: the head of the queue, or the oldest wait that
    /// keeps the lock in the first session that holds it.
    fn held_up_by(&self, wait: usize, lock: &LockRef) -> Option<usize> {
        if self.head(lock) != Some(wait) {
            return self.head(lock);
        }
        let holds = || self.holds.iter().filter(|hold| hold.lock == *lock);
        let first = holds().map(|hold| &hold.session).min()?;
        self.waits.iter().position(|wait| wait.session == *first && holds().any(|hold| wait.keeps(hold)))
    }
}

impl Model {
    fn pending_wait(
        &self,
        enqueued: Revision,
        session: &SessionId,
        claim: &ClaimId,
        parts: BTreeMap<LockRef, LockMode>,
    ) -> PendingWait {
        let holding = self.holding.get(&enqueued).cloned().flatten();
        PendingWait { enqueued, session: session.clone(), claim: claim.clone(), parts, holding }
    }

    fn rest(&self) -> Reduction {
        let mut rest = Reduction::default();
        for live in &self.claims {
            let ClaimRef { lock, claim } = live.claim.clone();
            let mode = live.mode;
            match live.enqueued() {
                None => rest.holds.push(PendingHold { lock, session: live.session.clone(), claim, mode }),
                Some(_) if live.in_set => {}
                Some(enqueued) => {
                    let parts = BTreeMap::from([(lock, mode)]);
                    rest.waits.push(self.pending_wait(enqueued, &live.session, &claim, parts));
                }
            }
        }
        for set in &self.sets {
            let Some(enqueued) = set.enqueued else { continue };
            let parts = set.locks.iter().map(|(name, mode)| (set.claim.of_lock(name).lock, *mode)).collect();
            rest.waits.push(self.pending_wait(enqueued, &set.session, &set.claim.claim, parts));
        }
        rest.waits.sort_by_key(|w| w.enqueued);
        rest
    }

    /// Refuses a wait that would never end.
    pub(super) fn check_deadlock(
        &mut self,
        session: &SessionId,
        claim: &ClaimId,
        wanted: &BTreeMap<LockRef, LockMode>,
    ) -> Result<(), Rejection> {
        let enqueued = self.revision.next();
        let mut rest = self.rest();
        rest.waits.push(self.pending_wait(enqueued, session, claim, wanted.clone()));
        self.set_holding(rest, enqueued)
    }

    /// Gives a claim that is asked for again the claims of the new request, if it is queued.
    pub(super) fn update_holding(&mut self, enqueued: Option<Revision>) -> Result<(), Rejection> {
        enqueued.map_or(Ok(()), |enqueued| self.set_holding(self.rest(), enqueued))
    }

    fn set_holding(&mut self, mut rest: Reduction, enqueued: Revision) -> Result<(), Rejection> {
        for wait in rest.waits.iter_mut().filter(|wait| wait.enqueued == enqueued) {
            wait.holding.clone_from(&self.asked_holding);
        }
        rest.reduce();
        let mut at = rest.waits.iter().position(|w| w.enqueued == enqueued);
        if at.is_none() {
            self.holding.insert(enqueued, self.asked_holding.clone());
            return Ok(());
        }
        let mut stuck = Vec::new();
        let mut passed = BTreeSet::new();
        while let Some(wait) = at.filter(|wait| passed.insert(*wait)) {
            let PendingWait { session, parts, .. } = &rest.waits[wait];
            let closed = parts.keys().find(|lock| !rest.fits(wait, lock));
            let Some(lock) = closed.filter(|_| stuck.len() < limits::STUCK_SHOWN_MAX) else { break };
            stuck.push(StuckWait {
                session: session.clone(),
                session_name: self.session(session).map(|s| s.spec.name.clone()).unwrap_or_default(),
                lock: lock.lock.clone(),
                namespace: lock.namespace.clone(),
            });
            at = rest.held_up_by(wait, lock);
        }
        Err(Rejection::WouldDeadlock { stuck })
    }
}
