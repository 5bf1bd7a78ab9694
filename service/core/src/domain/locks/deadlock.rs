//! Deadlock prevention: a claim that would wait forever is rejected.
//!
//! The check reduces a general resource graph (Holt, "Some Deadlock Properties of Computer
//! Systems", 1972). Sessions that wait for nothing will eventually release their locks, so they are
//! removed. The queues then advance, which may end all waits of further sessions, until nothing
//! changes. Any remaining wait is deadlocked. Queues are FIFO, so claims ahead in a queue block a
//! claim just as holders do. The set of granted claims only grows as others release, so the order
//! of the steps does not matter.
//!
//! A claim that starts to wait can close a cycle only through its own session. The graph is
//! therefore built only if some claim waits for that session, which is rare. Lock delays and holds
//! end by themselves, so the graph has none. A suspended lock set waits only for its closed locks,
//! and is checked again when it resumes.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{Claim, ClaimStatus, ClaimTarget};
use crate::domain::locks::holders::Grant;
use crate::domain::locks::lock::{Lock, PositionRow};
use crate::domain::locks::suspension::Suspensions;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::KeyReader;
use crate::domain::{
    ClaimRef, Fault, LockMode, LockRef, Rejection, StuckWait, Table, Tables, tables::key, tables::record,
};
use crate::limits::{DEADLOCK_VISITED_MAX, PAGE_ROWS_MAX, STUCK_SHOWN_MAX};
use crate::{LockName, NamespaceName, Revision, SessionId};

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns a rejection if the session would deadlock by waiting for these locks.
    pub(crate) fn check_deadlock(
        &self,
        session: &SessionId,
        namespace: &NamespaceName,
        wanted: &BTreeMap<LockName, LockMode>,
    ) -> Result<Option<Rejection>, Fault> {
        let of = |name: &LockName| LockRef { namespace: namespace.clone(), lock: name.clone() };
        let wanted = wanted.iter().map(|(name, mode)| (of(name), *mode)).collect();
        if !self.is_waited_for(session, &wanted)? {
            return Ok(None);
        }
        let wanted = self.awaited_parts(wanted, &mut Suspensions::default())?;
        // If the graph is too large, the claim is admitted unchecked. The limit is a count, so all members decide alike.
        let Some(mut graph) = self.wait_graph(&BTreeSet::from([session]), &wanted)? else {
            return Ok(None);
        };
        // `stuck` relies on the new wait being the last one.
        graph.add_wanted(session, wanted);
        if self.bugs().deadlock_by_holders {
            graph.forget_queues();
        }
        graph.reduce();
        if graph.waits.last().is_none_or(|wanted| wanted.over) {
            return Ok(None);
        }

        let mut stuck = Vec::new();
        for (session, LockRef { namespace, lock }) in graph.stuck() {
            let session_name = self.session(&session)?.map(|row| row.spec.name).unwrap_or_default();
            stuck.push(StuckWait { session, session_name, lock, namespace });
        }
        Ok(Some(Rejection::WouldDeadlock { stuck }))
    }

    /// Returns those of these queued sets that must end: each whose session is still deadlocked without the earlier ones that
    /// do. If the graph is too large to tell, that is all of them.
    pub(super) fn deadlocked_sets(
        &self,
        sets: Vec<(ClaimRef, Claim)>,
    ) -> Result<Vec<(ClaimRef, Claim)>, Fault> {
        let sessions = sets.iter().map(|(_, set)| &set.session).collect();
        let Some(mut graph) = self.wait_graph(&sessions, &BTreeMap::new())? else {
            return Ok(sets);
        };
        graph.reduce();
        let mut deadlocked = Vec::new();
        for (set_ref, set) in sets {
            if graph.sessions[&set.session].waits > 0 {
                graph.withdraw(graph.wait_of[&set_ref]);
                deadlocked.push((set_ref, set));
            }
        }
        Ok(deadlocked)
    }

    /// Returns whether any claim, including the new one, may wait for a claim of this session.
    fn is_waited_for(&self, id: &SessionId, wanted: &BTreeMap<LockRef, LockMode>) -> Result<bool, Fault> {
        for claim_ref in self.claims_of(id)? {
            let claim = self.live(&claim_ref)?;
            if matches!(claim.target, ClaimTarget::Set(_)) {
                continue;
            }
            if wanted.contains_key(&claim_ref.lock) {
                return Ok(true);
            }
            let behind = match claim.status {
                ClaimStatus::Held { .. } => self.used_lock(&claim_ref.lock)?.queued != 0,
                ClaimStatus::Queued { enqueued, .. } => {
                    let lock = self.used_lock(&claim_ref.lock)?;
                    let later =
                        lock.queue_range(&claim_ref.lock).after(key::queue(&claim_ref.lock, enqueued));
                    lock.queued > 1 && !record::rows(self.rows, Table::Queue, &later, 1)?.is_empty()
                }
            };
            if behind {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn live(&self, claim_ref: &ClaimRef) -> Result<Claim, Fault> {
        let missing = || {
            Fault::damaged(
                Table::Claim,
                &key::claim(claim_ref),
                "the claim is missing but is listed as a holder or waiter",
            )
        };
        self.claim(claim_ref)?.ok_or_else(missing)
    }

    /// Builds the graph of all claims on which the waits of these sessions, and a new wait for `wanted`, may depend. Returns
    /// `None` if it exceeds `DEADLOCK_VISITED_MAX`.
    fn wait_graph(
        &self,
        sessions: &BTreeSet<&SessionId>,
        wanted: &BTreeMap<LockRef, LockMode>,
    ) -> Result<Option<WaitGraph>, Fault> {
        let mut graph = WaitGraph::default();
        let mut todo: Vec<(LockRef, Option<Revision>)> =
            wanted.keys().map(|lock| (lock.clone(), None)).collect();
        for session in sessions {
            self.visit_session(session, &mut graph, &mut todo)?;
            if graph.visited > DEADLOCK_VISITED_MAX {
                return Ok(None);
            }
        }
        while let Some((lock, up_to)) = todo.pop() {
            self.visit_lock(&lock, up_to, &mut graph, &mut todo)?;
            if graph.visited > DEADLOCK_VISITED_MAX {
                return Ok(None);
            }
        }
        Ok(Some(graph))
    }

    /// Adds the locks that a session waits for to `todo`, once per session.
    fn visit_session(
        &self,
        id: &SessionId,
        graph: &mut WaitGraph,
        todo: &mut Vec<(LockRef, Option<Revision>)>,
    ) -> Result<(), Fault> {
        let known = graph.sessions.contains_key(id);
        graph.sessions.entry(id.clone()).or_default();
        // A session that owns only one item was reached through it. Most sessions are like that.
        let only = |session: Session| session.owned <= 1;
        if known || self.session(id)?.is_none_or(only) {
            return Ok(());
        }
        for claim_ref in self.claims_of(id)? {
            let claim = self.live(&claim_ref)?;
            graph.visited += 1;
            if let (ClaimTarget::Lock(_) | ClaimTarget::Part(_), ClaimStatus::Queued { enqueued, .. }) =
                (&claim.target, &claim.status)
            {
                todo.push((claim_ref.lock, Some(*enqueued)));
            }
        }
        Ok(())
    }

    /// Adds a lock's holders, and its queue up to the revision `up_to` or entirely.
    fn visit_lock(
        &self,
        lock_ref: &LockRef,
        up_to: Option<Revision>,
        graph: &mut WaitGraph,
        todo: &mut Vec<(LockRef, Option<Revision>)>,
    ) -> Result<(), Fault> {
        let lock = self.lock(lock_ref)?.unwrap_or_default();
        if !graph.locks.contains_key(lock_ref) {
            graph.locks.insert(lock_ref.clone(), GraphLock::of(&lock));
            self.visit_holders(lock_ref, &lock, graph, todo)?;
        }

        let mut range = lock.queue_range(lock_ref);
        let mut unseen = lock.queued;
        if let Some(last) = up_to {
            range = range.up_to(key::queue(lock_ref, last));
        }
        // A later visit continues where the last one ended, so that each waiter is added once and in queue order.
        if let Some(GraphLock { queue, visited_to: Some(last), .. }) = graph.locks.get(lock_ref) {
            if up_to.is_some_and(|up_to| up_to <= *last) {
                return Ok(());
            }
            range = range.after(key::queue(lock_ref, *last));
            unseen -= queue.len() as u64;
        }
        loop {
            // Limit the scan to the known number of rows, so that it need not skip deleted rows
            // after the last.
            let limit = usize::try_from(unseen).unwrap_or(PAGE_ROWS_MAX).min(PAGE_ROWS_MAX);
            let rows = record::rows(self.rows, Table::Queue, &range, limit)?;
            unseen -= rows.len() as u64;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            range = range.after(last.clone());
            for (row, value) in rows {
                if graph.visited > DEADLOCK_VISITED_MAX {
                    return Ok(());
                }
                let PositionRow { claim } = record::open(Table::Queue, &row, &value)?;
                let mut reader = KeyReader::new(Table::Queue, &row);
                reader.lock()?;
                let enqueued = reader.revision()?;
                let claim_ref = ClaimRef { lock: lock_ref.clone(), claim };
                self.visit_queued((claim_ref, enqueued), graph, todo)?;
                if let Some(lock) = graph.locks.get_mut(lock_ref) {
                    lock.visited_to = Some(enqueued);
                }
            }
        }
    }

    fn visit_holders(
        &self,
        lock_ref: &LockRef,
        lock: &Lock,
        graph: &mut WaitGraph,
        todo: &mut Vec<(LockRef, Option<Revision>)>,
    ) -> Result<(), Fault> {
        // One more than the limit shows that it is exceeded.
        let limit = usize::try_from(DEADLOCK_VISITED_MAX).unwrap_or(usize::MAX).saturating_add(1);
        for Grant { token: _, claim } in lock.holders.up_to(limit, self.rows, lock_ref)? {
            if graph.visited > DEADLOCK_VISITED_MAX {
                return Ok(());
            }
            let claim = self.live(&ClaimRef { lock: lock_ref.clone(), claim })?;
            graph.visited += 1;
            self.visit_session(&claim.session, graph, todo)?;
            graph.add_hold(&claim.session, lock_ref, claim.target.mode().units());
        }
        Ok(())
    }

    fn visit_queued(
        &self,
        (claim_ref, enqueued): (ClaimRef, Revision),
        graph: &mut WaitGraph,
        todo: &mut Vec<(LockRef, Option<Revision>)>,
    ) -> Result<(), Fault> {
        let lock_ref = claim_ref.lock.clone();
        let claim = self.live(&claim_ref)?;
        graph.visited += 1;
        let mode = claim.target.mode();
        let (wait_ref, parts) = if claim.target.is_part() {
            let (set_ref, set) = self.set_of(&claim_ref)?;
            let locks = set.locks(&set_ref)?;
            let parts = locks.iter().map(|(name, mode)| (set_ref.of_lock(name).lock, *mode)).collect();
            let parts = self.awaited_parts(parts, &mut graph.suspensions)?;
            if !parts.contains_key(&lock_ref) {
                return Ok(());
            }
            (set_ref, parts)
        } else {
            (claim_ref, BTreeMap::from([(lock_ref.clone(), mode)]))
        };
        if !graph.wait_of.contains_key(&wait_ref) {
            let others = parts.keys().filter(|lock| **lock != lock_ref);
            todo.extend(others.map(|lock| (lock.clone(), Some(enqueued))));
        }
        self.visit_session(&claim.session, graph, todo)?;
        graph.add_wait((wait_ref, enqueued), claim.session, parts, &lock_ref);
        Ok(())
    }
}

/// The part of the wait-for graph that one wait depends on.
#[derive(Debug, Default)]
struct WaitGraph {
    locks: BTreeMap<LockRef, GraphLock>,
    sessions: BTreeMap<SessionId, GraphSession>,
    waits: Vec<GraphWait>,
    wait_of: BTreeMap<ClaimRef, usize>,
    suspensions: Suspensions,
    /// Number of visited claims.
    visited: u64,
}

#[derive(Debug)]
struct GraphLock {
    units: u64,
    taken: u64,
    /// Indexes of the waits, in queue order.
    queue: Vec<usize>,
    /// Number of those waits that the reduction has granted.
    let_in: usize,
    /// The enqueue revision of the last visited wait.
    visited_to: Option<Revision>,
}

impl GraphLock {
    fn of(lock: &Lock) -> Self {
        let units = lock.kind.units();
        let taken = lock.taken;
        Self { units, taken, queue: Vec::new(), let_in: 0, visited_to: None }
    }

    fn head(&self) -> Option<usize> {
        self.queue.get(self.let_in).copied()
    }
}

#[derive(Debug, Default)]
struct GraphSession {
    /// Number of its waits that are not yet granted.
    waits: usize,
    /// Locks that it holds, with the units that it takes of each.
    holds: Vec<(LockRef, u64)>,
}

#[derive(Debug)]
struct GraphWait {
    /// The revision that queued it; `None` for the new wait, which is the last.
    enqueued: Option<Revision>,
    session: SessionId,
    parts: BTreeMap<LockRef, LockMode>,
    over: bool,
}

impl WaitGraph {
    fn add_hold(&mut self, session: &SessionId, lock: &LockRef, units: u64) {
        self.sessions.entry(session.clone()).or_default().holds.push((lock.clone(), units));
    }

    fn add_wait(
        &mut self,
        (wait_ref, enqueued): (ClaimRef, Revision),
        session: SessionId,
        parts: BTreeMap<LockRef, LockMode>,
        at: &LockRef,
    ) {
        let next = self.waits.len();
        let wait = *self.wait_of.entry(wait_ref).or_insert(next);
        if wait == next {
            self.sessions.entry(session.clone()).or_default().waits += 1;
            self.waits.push(GraphWait { enqueued: Some(enqueued), session, parts, over: false });
        }
        if let Some(lock) = self.locks.get_mut(at) {
            lock.queue.push(wait);
        }
    }

    /// Adds the new wait at the end of each of its queues.
    fn add_wanted(&mut self, session: &SessionId, parts: BTreeMap<LockRef, LockMode>) {
        let wait = self.waits.len();
        for (lock, mode) in &parts {
            if let Some(lock) = self.locks.get_mut(lock) {
                lock.units = mode.kind().units();
                lock.queue.push(wait);
            }
        }
        self.sessions.entry(session.clone()).or_default().waits += 1;
        self.waits.push(GraphWait { enqueued: None, session: session.clone(), parts, over: false });
    }

    /// Moves the new wait to the front of its queues, for a seeded bug.
    fn forget_queues(&mut self) {
        let wanted = self.waits.len() - 1;
        for lock in self.locks.values_mut().filter(|lock| lock.queue.last() == Some(&wanted)) {
            lock.queue.rotate_right(1);
        }
    }

    /// Reduces the graph until nothing changes.
    fn reduce(&mut self) {
        let free = self.sessions.iter().filter(|(_, session)| session.waits == 0);
        self.reduce_from(free.map(|(id, _)| id.clone()).collect(), self.locks.keys().cloned().collect());
    }

    /// Removes a wait of a deadlocked session from the reduced graph, and reduces that further.
    fn withdraw(&mut self, wait: usize) {
        let GraphWait { enqueued: _, session: id, parts, over } = &mut self.waits[wait];
        let session = self.sessions.entry(id.clone()).or_default();
        let was_granted = std::mem::replace(over, true);
        for (name, mode) in &*parts {
            let Some(lock) = self.locks.get_mut(name) else { continue };
            if !was_granted {
                lock.queue.retain(|queued| *queued != wait);
            } else if let Some(at) =
                session.holds.iter().position(|(held, units)| held == name && *units == mode.units())
            {
                session.holds.swap_remove(at);
                lock.taken -= mode.units();
            }
        }
        session.waits -= usize::from(!was_granted);
        let free = Vec::from_iter((session.waits == 0).then(|| id.clone()));
        let changed = parts.keys().cloned().collect();
        self.reduce_from(free, changed);
    }

    /// Releases the locks of the sessions in `free`, advances the queues in `changed`, and goes on with what that enables.
    fn reduce_from(&mut self, mut free: Vec<SessionId>, mut changed: BTreeSet<LockRef>) {
        loop {
            if let Some(id) = free.pop() {
                let holds = self.sessions.get_mut(&id).map(|session| std::mem::take(&mut session.holds));
                for (lock, units) in holds.into_iter().flatten() {
                    if let Some(graph_lock) = self.locks.get_mut(&lock) {
                        graph_lock.taken = graph_lock.taken.saturating_sub(units);
                        changed.insert(lock);
                    }
                }
            } else if let Some(lock) = changed.pop_first() {
                while let Some(wait) = self.head_that_fits(&lock) {
                    self.let_in(wait, &mut free, &mut changed);
                }
            } else {
                return;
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

    fn let_in(&mut self, wait: usize, free: &mut Vec<SessionId>, changed: &mut BTreeSet<LockRef>) {
        let GraphWait { enqueued: _, session: id, parts, over } = &mut self.waits[wait];
        *over = true;
        let session = self.sessions.entry(id.clone()).or_default();
        session.waits -= 1;
        for (name, mode) in parts {
            if let Some(lock) = self.locks.get_mut(name) {
                lock.let_in += 1;
                lock.taken += mode.units();
            }
            session.holds.push((name.clone(), mode.units()));
            changed.insert(name.clone());
        }
        if session.waits == 0 {
            free.push(id.clone());
        }
    }

    /// Follows the blocking waits from the new one until the path closes a cycle.
    fn stuck(&self) -> Vec<(SessionId, LockRef)> {
        let mut path = Vec::new();
        let mut passed = BTreeSet::new();
        let mut at = self.waits.len().checked_sub(1);
        while let Some(wait) = at.filter(|wait| passed.insert(*wait) && path.len() < STUCK_SHOWN_MAX) {
            let GraphWait { session, parts, .. } = &self.waits[wait];
            let closed = parts.iter().find(|(lock, mode)| !self.fits(wait, lock, **mode));
            let Some((lock, _)) = closed else { break };
            path.push((session.clone(), lock.clone()));
            at = self.held_up_by(wait, lock);
        }
        path
    }

    /// Returns a wait that blocks `wait` at a lock: the head of the queue, or a wait of a session
    /// that holds the lock.
    fn held_up_by(&self, wait: usize, lock: &LockRef) -> Option<usize> {
        let head = self.locks.get(lock)?.head()?;
        if head != wait {
            return Some(head);
        }
        let holds = |session: &GraphSession| session.holds.iter().any(|(held, _)| held == lock);
        let (holder, _) = self.sessions.iter().find(|(_, session)| session.waits > 0 && holds(session))?;
        let of_holder = |wait: &usize| !self.waits[*wait].over && self.waits[*wait].session == *holder;
        let order = |wait: &usize| (self.waits[*wait].enqueued.is_none(), self.waits[*wait].enqueued);
        (0..self.waits.len()).filter(of_holder).min_by_key(order)
    }
}
