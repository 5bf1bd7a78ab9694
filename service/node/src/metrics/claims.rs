//! An index of the live claims, with the time at which each was queued or granted.
//!
//! Events carry no times, and the state has no totals of holders and waiters. With this index, a scrape reads no lock.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};

use holdfast_core::LogTime;
use holdfast_core::domain::{ClaimRef, Fault, Tables, View};

/// The status of a live claim.
#[derive(Debug, Clone, Copy)]
pub(super) enum Status {
    Queued { since: LogTime },
    Held { since: LogTime, lock: u64 },
}

/// Locks and claims are identified by keyed 64-bit hashes, so that the index copies no names.
#[derive(Default)]
pub(super) struct ClaimIndex {
    hasher: RandomState,
    claims: HashMap<u64, Status>,
    holders: Multiset<u64>,
    held_since: Multiset<LogTime>,
    queued_since: Multiset<LogTime>,
    /// While the index is being loaded: the updates since the load began.
    backlog: Option<Vec<(u64, Option<Status>)>>,
}

impl ClaimIndex {
    /// Empties the index and starts to record updates. Returns the empty index to load.
    pub(super) fn begin_load(&mut self) -> Self {
        *self = Self { backlog: Some(Vec::new()), ..Self::default() };
        Self { hasher: self.hasher.clone(), ..Self::default() }
    }

    /// Adds all claims of a state.
    pub(super) fn load(mut self, view: &View<'_, impl Tables>) -> Result<Self, Fault> {
        let now = view.meta()?.time;
        for session in view.live_sessions()? {
            for claim in view.session_claims(&session.id)? {
                let since = LogTime::from_ms(now.as_ms().saturating_sub(claim.since_ms));
                match claim.token {
                    Some(_) => self.grant(&claim.claim, since),
                    None => self.queue(&claim.claim, since),
                };
            }
        }
        Ok(self)
    }

    /// Switches to the loaded index. It may already include some updates; repeating them in order gives the same result.
    pub(super) fn finish_load(&mut self, mut loaded: Self) {
        for (claim, status) in self.backlog.take().unwrap_or_default() {
            loaded.set(claim, status);
        }
        *self = loaded;
    }

    /// Records that a claim was queued. Like the next two methods, it returns the claim's previous status.
    pub(super) fn queue(&mut self, claim: &ClaimRef, since: LogTime) -> Option<Status> {
        self.set(self.hasher.hash_one(claim), Some(Status::Queued { since }))
    }

    pub(super) fn grant(&mut self, claim: &ClaimRef, since: LogTime) -> Option<Status> {
        let lock = self.hasher.hash_one(&claim.lock);
        self.set(self.hasher.hash_one(claim), Some(Status::Held { since, lock }))
    }

    pub(super) fn end(&mut self, claim: &ClaimRef) -> Option<Status> {
        self.set(self.hasher.hash_one(claim), None)
    }

    fn set(&mut self, claim: u64, status: Option<Status>) -> Option<Status> {
        if let Some(backlog) = &mut self.backlog {
            backlog.push((claim, status));
        }
        let previous = match status {
            Some(status) => self.claims.insert(claim, status),
            None => self.claims.remove(&claim),
        };
        for (status, change) in [(previous, -1), (status, 1)] {
            match status {
                Some(Status::Queued { since }) => self.queued_since.add(since, change),
                Some(Status::Held { since, lock }) => {
                    self.held_since.add(since, change);
                    self.holders.add(lock, change);
                }
                None => {}
            }
        }
        previous
    }

    pub(super) fn locks_held(&self) -> u64 {
        self.holders.counts.len() as u64
    }

    pub(super) const fn waiters(&self) -> u64 {
        self.queued_since.total
    }

    pub(super) fn oldest_wait(&self) -> Option<LogTime> {
        self.queued_since.counts.keys().next().copied()
    }

    pub(super) fn oldest_hold(&self) -> Option<LogTime> {
        self.held_since.counts.keys().next().copied()
    }
}

#[derive(Default)]
struct Multiset<T> {
    counts: BTreeMap<T, u64>,
    total: u64,
}

impl<T: Ord + Copy> Multiset<T> {
    fn add(&mut self, value: T, change: i64) {
        self.total = self.total.saturating_add_signed(change);
        let count = self.counts.entry(value).or_default();
        *count = count.saturating_add_signed(change);
        if *count == 0 {
            self.counts.remove(&value);
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::{ClaimRef, LockRef};
    use holdfast_core::{ClaimId, LockName, LogTime, NamespaceName};

    use super::ClaimIndex;

    /// Applies one step of a history in which two readers share lock `a`, and a third claim waits for it.
    fn apply(index: &mut ClaimIndex, step: u64) {
        let claim = |lock, id| ClaimRef {
            lock: LockRef {
                namespace: NamespaceName::default_namespace(),
                lock: LockName::new(lock).unwrap(),
            },
            claim: ClaimId::new(id).unwrap(),
        };
        let time = LogTime::from_ms(step);
        match step {
            0 => index.grant(&claim("b", "1"), time),
            1 => index.queue(&claim("a", "1"), time),
            2 => index.grant(&claim("a", "1"), time),
            3 => index.grant(&claim("a", "2"), time),
            4 => index.queue(&claim("a", "3"), time),
            _ => index.end(&claim("b", "1")),
        };
    }

    #[test]
    fn updates_that_overlap_a_load_are_counted_once() {
        for begun in 0..=6 {
            for (read, finished) in (begun..=6).flat_map(|read| (begun..=6).map(move |end| (read, end))) {
                let mut index = ClaimIndex::default();
                let mut loaded = index.begin_load();
                (0..read).for_each(|step| apply(&mut loaded, step));
                (begun..finished).for_each(|step| apply(&mut index, step));
                index.finish_load(loaded);
                (finished..6).for_each(|step| apply(&mut index, step));
                assert_eq!(
                    (index.locks_held(), index.waiters(), index.oldest_hold(), index.oldest_wait()),
                    (1, 1, Some(LogTime::from_ms(2)), Some(LogTime::from_ms(4))),
                    "load begun at step {begun}, read at {read}, finished at {finished}"
                );
            }
        }
    }
}
