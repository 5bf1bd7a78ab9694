//! Deadlock prevention: a claim that would wait forever is rejected.
//!
//! This file reads the part of the wait-for graph on which a wait depends, and [`WaitGraph`] reduces it. A claim that starts
//! to wait can close a cycle only through the claims that it keeps from being released. The graph is therefore built only if
//! some claim waits for its session, which is rare. Lock delays and holds end by themselves, so the graph has none. A
//! suspended lock set waits only for its closed locks, and is checked again when it resumes.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{Claim, ClaimStatus, ClaimTarget};
use crate::domain::locks::holders::Grant;
use crate::domain::locks::lock::{Lock, PositionRow};
use crate::domain::locks::suspension::Suspensions;
use crate::domain::locks::wait_graph::{GraphLock, GraphWait, WaitGraph};
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::KeyReader;
use crate::domain::{
    ClaimRef, Fault, LockMode, LockRef, Rejection, StuckWait, Table, Tables, tables::key, tables::record,
};
use crate::limits::{DEADLOCK_VISITED_MAX, PAGE_ROWS_MAX};
use crate::{ClaimId, LockName, Revision, SessionId};

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns a rejection if a new claim or set would deadlock by waiting for these locks.
    pub(crate) fn check_deadlock(
        &self,
        session: &SessionId,
        claim_ref: &ClaimRef,
        wanted: &BTreeMap<LockName, LockMode>,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Option<Rejection>, Fault> {
        let wanted = wanted.iter().map(|(name, mode)| (claim_ref.of_lock(name).lock, *mode)).collect();
        if holding.is_some_and(BTreeSet::is_empty) || !self.is_waited_for(session, &wanted)? {
            return Ok(None);
        }
        let wanted = self.awaited_parts(wanted, &mut Suspensions::default())?;
        // If the graph is too large, the claim is admitted unchecked. The limit is a count, so all members decide alike.
        let Some(mut graph) = self.wait_graph(&BTreeSet::from([session]), &wanted)? else {
            return Ok(None);
        };
        let new = graph.add_new_wait(GraphWait {
            enqueued: None,
            session: session.clone(),
            claim: claim_ref.claim.clone(),
            parts: wanted,
            holding: holding.cloned(),
            is_over: false,
        });
        if self.bugs().deadlock_by_holders {
            graph.move_to_front(new);
        }
        graph.reduce();
        self.rejection_of(&graph, new)
    }

    /// Replaces the claims that a queued claim or set keeps, unless that would deadlock it. It keeps its place either way.
    pub(super) fn update_holding(
        &mut self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Option<Rejection>, Fault> {
        if !claim.waits_with_other_holding(holding) {
            return Ok(None);
        }
        // The graph lacks the wait if its session has nothing else.
        if let Some(mut graph) = self.wait_graph(&BTreeSet::from([&claim.session]), &BTreeMap::new())?
            && let Some(wait) = graph.wait_of.get(claim_ref).copied()
        {
            graph.replace_holding(wait, holding.cloned());
            graph.reduce();
            if let Some(rejection) = self.rejection_of(&graph, wait)? {
                return Ok(Some(rejection));
            }
        }
        self.put_claim(claim_ref, &Claim { holding: holding.cloned(), ..claim.clone() });
        Ok(None)
    }

    /// Returns the rejection of a wait that is left in a reduced graph.
    fn rejection_of(&self, graph: &WaitGraph, wait: usize) -> Result<Option<Rejection>, Fault> {
        if graph.waits[wait].is_over {
            return Ok(None);
        }
        let mut stuck = Vec::new();
        for (session, LockRef { namespace, lock }) in graph.cycle_from(wait) {
            let session_name = self.session(&session)?.map(|row| row.spec.name).unwrap_or_default();
            stuck.push(StuckWait { session, session_name, lock, namespace });
        }
        Ok(Some(Rejection::WouldDeadlock { stuck }))
    }

    /// Returns those of these queued sets that must end: each that is still part of a deadlock without the earlier ones that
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
            let wait = graph.wait_of[&set_ref];
            if graph.is_deadlocked(wait) {
                graph.withdraw(wait);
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

    pub(super) fn live(&self, claim_ref: &ClaimRef) -> Result<Claim, Fault> {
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
            let claim_ref = ClaimRef { lock: lock_ref.clone(), claim };
            let claim = self.live(&claim_ref)?;
            graph.visited += 1;
            self.visit_session(&claim.session, graph, todo)?;
            graph.add_hold(claim.session, claim_ref, claim.target.mode().units());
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
        let (wait_ref, parts, holding) = if claim.target.is_part() {
            let (set_ref, set) = self.set_of(&claim_ref)?;
            let locks = set.locks(&set_ref)?;
            let parts = locks.iter().map(|(name, mode)| (set_ref.of_lock(name).lock, *mode)).collect();
            let parts = self.awaited_parts(parts, &mut graph.suspensions)?;
            if !parts.contains_key(&lock_ref) {
                return Ok(());
            }
            (set_ref, parts, set.holding)
        } else {
            (claim_ref, BTreeMap::from([(lock_ref.clone(), mode)]), claim.holding)
        };
        if !graph.wait_of.contains_key(&wait_ref) {
            let others = parts.keys().filter(|lock| **lock != lock_ref);
            todo.extend(others.map(|lock| (lock.clone(), Some(enqueued))));
        }
        self.visit_session(&claim.session, graph, todo)?;
        let wait = GraphWait {
            enqueued: Some(enqueued),
            session: claim.session,
            claim: wait_ref.claim.clone(),
            parts,
            holding,
            is_over: false,
        };
        graph.add_queued_wait(wait_ref, wait, &lock_ref);
        Ok(())
    }
}
