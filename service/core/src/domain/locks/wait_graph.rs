//! The reduction of a general resource graph (Holt, "Some Deadlock Properties of Computer Systems", 1972).
//!
//! A wait keeps claims of its session from being released: those that it names, or else all. Every other claim will
//! eventually be released, so it is removed. The queues then advance, which ends waits and so frees further claims, until
//! nothing changes. Any remaining wait is deadlocked. Queues are FIFO, so claims ahead in a queue block a claim just as
//! holders do. The set of granted claims only grows as others release, so the order of the steps does not matter.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::locks::lock::Lock;
use crate::domain::locks::suspension::Suspensions;
use crate::domain::{ClaimRef, LockMode, LockRef};
use crate::limits::STUCK_SHOWN_MAX;
use crate::{ClaimId, Revision, SessionId};

/// The part of the wait-for graph that one wait depends on.
#[derive(Debug, Default)]
pub(super) struct WaitGraph {
    pub(super) locks: BTreeMap<LockRef, GraphLock>,
    pub(super) sessions: BTreeMap<SessionId, GraphSession>,
    pub(super) waits: Vec<GraphWait>,
    pub(super) wait_of: BTreeMap<ClaimRef, usize>,
    pub(super) suspensions: Suspensions,
    /// Number of visited claims.
    pub(super) visited: u64,
    /// The claims that the reduction may be able to release.
    unchecked_claims: Vec<(SessionId, ClaimId)>,
    /// The locks whose queues it may be able to advance.
    unchecked_locks: BTreeSet<LockRef>,
}

#[derive(Debug)]
pub(super) struct GraphLock {
    units: u64,
    taken: u64,
    /// Indexes of the waits, in queue order.
    pub(super) queue: Vec<usize>,
    /// Number of those waits that the reduction has granted.
    granted: usize,
    /// The enqueue revision of the last visited wait.
    pub(super) visited_to: Option<Revision>,
}

impl GraphLock {
    pub(super) fn of(lock: &Lock) -> Self {
        let units = lock.kind.units();
        let taken = lock.taken;
        Self { units, taken, queue: Vec::new(), granted: 0, visited_to: None }
    }

    fn head(&self) -> Option<usize> {
        self.queue.get(self.granted).copied()
    }
}

#[derive(Debug, Default)]
pub(super) struct GraphSession {
    /// Number of its waits that keep all its claims.
    waits_keeping_all: usize,
    /// Number of its waits that name each claim.
    waits_keeping: BTreeMap<ClaimId, usize>,
    /// The locks that each claim holds, with the units that it takes of each.
    holds: BTreeMap<ClaimId, Vec<(LockRef, u64)>>,
}

impl GraphSession {
    fn keep(&mut self, holding: Option<&BTreeSet<ClaimId>>) {
        self.waits_keeping_all += usize::from(holding.is_none());
        for claim in holding.into_iter().flatten() {
            *self.waits_keeping.entry(claim.clone()).or_default() += 1;
        }
    }

    fn stop_keeping(&mut self, holding: Option<&BTreeSet<ClaimId>>) {
        self.waits_keeping_all -= usize::from(holding.is_none());
        for claim in holding.into_iter().flatten() {
            *self.waits_keeping.entry(claim.clone()).or_default() -= 1;
        }
    }

    fn is_kept(&self, claim: &ClaimId) -> bool {
        self.waits_keeping_all > 0 || self.waits_keeping.get(claim).is_some_and(|waits| *waits > 0)
    }
}

#[derive(Debug)]
pub(super) struct GraphWait {
    /// The revision that queued it; `None` for the new wait, which is the last.
    pub(super) enqueued: Option<Revision>,
    pub(super) session: SessionId,
    pub(super) claim: ClaimId,
    pub(super) parts: BTreeMap<LockRef, LockMode>,
    /// The claims of its session that it keeps; `None` means all.
    pub(super) holding: Option<BTreeSet<ClaimId>>,
    pub(super) is_over: bool,
}

impl GraphWait {
    fn keeps(&self, claim: &ClaimId) -> bool {
        !self.is_over && self.holding.as_ref().is_none_or(|claims| claims.contains(claim))
    }
}

impl WaitGraph {
    pub(super) fn add_hold(&mut self, session: SessionId, ClaimRef { lock, claim }: ClaimRef, units: u64) {
        self.sessions.entry(session).or_default().holds.entry(claim).or_default().push((lock, units));
    }

    /// Adds a wait at the end of one queue. A set is added once for each of its locks.
    pub(super) fn add_queued_wait(&mut self, wait_ref: ClaimRef, wait: GraphWait, at: &LockRef) {
        let index = self.wait_of.get(&wait_ref).copied().unwrap_or_else(|| self.begin_wait(wait));
        self.wait_of.insert(wait_ref, index);
        if let Some(lock) = self.locks.get_mut(at) {
            lock.queue.push(index);
        }
    }

    /// Adds the new wait at the end of each of its queues, and returns its index.
    pub(super) fn add_new_wait(&mut self, wait: GraphWait) -> usize {
        let index = self.begin_wait(wait);
        for (lock, mode) in &self.waits[index].parts {
            if let Some(lock) = self.locks.get_mut(lock) {
                lock.units = mode.kind().units();
                lock.queue.push(index);
            }
        }
        index
    }

    fn begin_wait(&mut self, wait: GraphWait) -> usize {
        self.sessions.entry(wait.session.clone()).or_default().keep(wait.holding.as_ref());
        self.waits.push(wait);
        self.waits.len() - 1
    }

    /// Changes the claims that a wait keeps, before the reduction.
    pub(super) fn replace_holding(&mut self, wait: usize, holding: Option<BTreeSet<ClaimId>>) {
        let wait = &mut self.waits[wait];
        let session = self.sessions.entry(wait.session.clone()).or_default();
        session.stop_keeping(wait.holding.as_ref());
        session.keep(holding.as_ref());
        wait.holding = holding;
    }

    fn end_wait(&mut self, wait: usize) {
        let GraphWait { session: id, holding, is_over, .. } = &mut self.waits[wait];
        *is_over = true;
        let session = self.sessions.entry(id.clone()).or_default();
        session.stop_keeping(holding.as_ref());
        let of_session = |claim: &ClaimId| (id.clone(), claim.clone());
        if let Some(claims) = holding {
            self.unchecked_claims.extend(claims.iter().map(of_session));
        } else if session.waits_keeping_all == 0 {
            self.unchecked_claims.extend(session.holds.keys().map(of_session));
        }
    }

    /// Moves the last wait of some queues to their front, for a seeded bug.
    pub(super) fn move_to_front(&mut self, wait: usize) {
        for lock in self.locks.values_mut().filter(|lock| lock.queue.last() == Some(&wait)) {
            lock.queue.rotate_right(1);
        }
    }

    /// Reduces the graph until nothing changes.
    pub(super) fn reduce(&mut self) {
        for (id, session) in &self.sessions {
            self.unchecked_claims.extend(session.holds.keys().map(|claim| (id.clone(), claim.clone())));
        }
        self.unchecked_locks.extend(self.locks.keys().cloned());
        self.reduce_unchecked();
    }

    /// Returns whether the reduction has not granted a wait, or has not released it afterwards.
    pub(super) fn is_deadlocked(&self, wait: usize) -> bool {
        let GraphWait { session, claim, is_over, .. } = &self.waits[wait];
        !is_over || self.sessions[session].is_kept(claim)
    }

    /// Removes a deadlocked wait from the reduced graph, and reduces that further.
    pub(super) fn withdraw(&mut self, wait: usize) {
        let GraphWait { session, claim, parts, is_over, .. } = &self.waits[wait];
        let holds = self.sessions.entry(session.clone()).or_default().holds.entry(claim.clone()).or_default();
        for (name, mode) in parts {
            let Some(lock) = self.locks.get_mut(name) else { continue };
            if !is_over {
                lock.queue.retain(|queued| *queued != wait);
            } else if let Some(at) = holds.iter().position(|(held, _)| held == name) {
                holds.swap_remove(at);
                lock.taken -= mode.units();
            }
            self.unchecked_locks.insert(name.clone());
        }
        if !is_over {
            self.end_wait(wait);
        }
        self.reduce_unchecked();
    }

    fn reduce_unchecked(&mut self) {
        loop {
            if let Some((session, claim)) = self.unchecked_claims.pop() {
                self.release_unless_kept(&session, &claim);
            } else if let Some(lock) = self.unchecked_locks.pop_first() {
                while let Some(wait) = self.head_that_fits(&lock) {
                    self.grant(wait);
                }
            } else {
                return;
            }
        }
    }

    fn release_unless_kept(&mut self, session: &SessionId, claim: &ClaimId) {
        let session = self.sessions.get_mut(session).filter(|session| !session.is_kept(claim));
        for (name, units) in session.and_then(|session| session.holds.remove(claim)).into_iter().flatten() {
            if let Some(lock) = self.locks.get_mut(&name) {
                lock.taken = lock.taken.saturating_sub(units);
                self.unchecked_locks.insert(name);
            }
        }
    }

    fn head_that_fits(&self, lock: &LockRef) -> Option<usize> {
        let head = self.locks.get(lock)?.head()?;
        let fits = self.waits[head].parts.iter().all(|(lock, mode)| self.fits(head, lock, *mode));
        fits.then_some(head)
    }

    fn fits(&self, wait: usize, lock: &LockRef, mode: LockMode) -> bool {
        let lock = self.locks.get(lock);
        lock.is_some_and(|lock| lock.head() == Some(wait) && lock.taken + mode.units() <= lock.units)
    }

    fn grant(&mut self, wait: usize) {
        let GraphWait { session, claim, parts, .. } = &self.waits[wait];
        let holds = self.sessions.entry(session.clone()).or_default().holds.entry(claim.clone()).or_default();
        for (name, mode) in parts {
            if let Some(lock) = self.locks.get_mut(name) {
                lock.granted += 1;
                lock.taken += mode.units();
            }
            holds.push((name.clone(), mode.units()));
            self.unchecked_locks.insert(name.clone());
        }
        self.unchecked_claims.push((session.clone(), claim.clone()));
        self.end_wait(wait);
    }

    /// Follows the blocking waits from this one until the path closes a cycle.
    pub(super) fn cycle_from(&self, first: usize) -> Vec<(SessionId, LockRef)> {
        let mut path = Vec::new();
        let mut passed = BTreeSet::new();
        let mut at = Some(first);
        while let Some(wait) = at.filter(|wait| passed.insert(*wait) && path.len() < STUCK_SHOWN_MAX) {
            let GraphWait { session, parts, .. } = &self.waits[wait];
            let closed = parts.iter().find(|(lock, mode)| !self.fits(wait, lock, **mode));
            let Some((lock, _)) = closed else { break };
            path.push((session.clone(), lock.clone()));
            at = self.blocker_of(wait, lock);
        }
        path
    }

    /// Returns a wait that blocks `wait` at a lock: the head of the queue, or else the oldest wait that keeps the lock in the
    /// first session that holds it.
    fn blocker_of(&self, wait: usize, lock: &LockRef) -> Option<usize> {
        let head = self.locks.get(lock)?.head()?;
        if head != wait {
            return Some(head);
        }
        let (holder, claims) = self.sessions.iter().find_map(|(id, session)| {
            let on_lock =
                session.holds.iter().filter(|(_, holds)| holds.iter().any(|(held, _)| held == lock));
            let claims: Vec<_> = on_lock.map(|(claim, _)| claim).collect();
            (!claims.is_empty()).then_some((id, claims))
        })?;
        let keeps_lock =
            |wait: &GraphWait| wait.session == *holder && claims.iter().any(|claim| wait.keeps(claim));
        let keeping = self.waits.iter().enumerate().filter(|(_, wait)| keeps_lock(wait));
        keeping.min_by_key(|(_, wait)| (wait.enqueued.is_none(), wait.enqueued)).map(|(index, _)| index)
    }
}
