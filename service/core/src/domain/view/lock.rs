//! Reads of locks and claims.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Page, View};
use crate::domain::locks::claim::{self, Claim, ClaimStatus, ClaimTarget, KnownClaim};
use crate::domain::locks::election::ElectionValue;
use crate::domain::locks::lock::{Lock, PositionRow, holders_of, position_of};
use crate::domain::sessions::session::Session;
use crate::domain::sessions::tombstone::ClaimTombstone;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    ClaimRef, EndReason, Fault, Holder, LockMode, LockRef, Meta, Table, Tables, tables::key, tables::record,
};
use crate::limits::{HOLDERS_SHOWN_MAX, PAGE_ROWS_MAX};
use crate::{ClaimId, FencingToken, LockName, NamespaceName, Revision, SessionId};

/// The state of a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimState {
    /// It holds its lock.
    Held {
        session: SessionId,
        mode: LockMode,
        label: String,
        /// The grant's token.
        token: FencingToken,
        /// The time since the grant, in replicated milliseconds.
        held_ms: u64,
    },
    /// It waits.
    Queued {
        session: SessionId,
        mode: LockMode,
        label: String,
        /// The revision that queued it.
        enqueued: Revision,
        /// Claims before it in the queue, not counting holders.
        position: u64,
        /// The first few holders of the lock.
        holders: Vec<Holder>,
        /// The time since it was queued, in replicated milliseconds.
        waited_ms: u64,
        /// How long a request waits for it, in milliseconds.
        wait_ms: u64,
        /// Whether it stays queued while no request is waiting.
        keep_waiting: bool,
    },
    Ended {
        /// Its session; none when it was never seen.
        session: Option<SessionId>,
        reason: EndReason,
        /// The token it had, if it was ever held.
        token: Option<FencingToken>,
        /// The revision that ended it.
        revision: Revision,
    },
}

/// The state of a lock set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockSetState {
    /// It holds all its locks.
    Held {
        session: SessionId,
        label: String,
        /// Its locks, each with its mode.
        locks: BTreeMap<LockName, LockMode>,
        /// The token of each lock's grant.
        tokens: BTreeMap<LockName, FencingToken>,
    },
    /// It waits.
    Queued {
        session: SessionId,
        label: String,
        /// Its locks, each with its mode.
        locks: BTreeMap<LockName, LockMode>,
        /// The revision that queued it.
        enqueued: Revision,
        /// Claims before it in the queue of each lock, not counting holders.
        positions: BTreeMap<LockName, u64>,
    },
    Ended {
        reason: EndReason,
    },
}

/// The value that the leader of an election published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionValueView {
    /// The leader's token.
    pub token: FencingToken,
    pub value: Bytes,
    /// Their media type.
    pub content_type: String,
    /// The revision that published it.
    pub revision: Revision,
}

/// A lock with its holders and waiters. A lock that was never used is free and has token 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockView {
    /// The mode in which it is held, with the permits of all holders summed; `None` without
    /// holders.
    pub mode: Option<LockMode>,
    pub holders: Vec<Holder>,
    /// Number of waiters.
    pub queued: u64,
    /// The first waiters.
    pub queue: Vec<Waiter>,
    /// The newest grant since the namespace was created; 0 when it was never granted or is forgotten.
    pub last_token: FencingToken,
    /// The remaining lock delay, in replicated milliseconds; 0 without one.
    pub delay_remaining_ms: u64,
}

/// A claim in a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    pub claim: ClaimId,
    pub session: SessionId,
    pub session_name: String,
    pub mode: LockMode,
    /// The claim's label.
    pub label: String,
    /// The revision that queued it.
    pub enqueued: Revision,
    /// The time since it was queued, in replicated milliseconds.
    pub waited_ms: u64,
}

/// A lock in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockSummary {
    pub lock: LockName,
    /// Number of holders.
    pub holders: u64,
    /// Number of waiters.
    pub queued: u64,
    /// The newest grant; 0 when there was none.
    pub last_token: FencingToken,
    /// The remaining lock delay, in replicated milliseconds; 0 without one.
    pub delay_remaining_ms: u64,
}

impl<T: Tables> View<'_, T> {
    /// Reads a live claim or its tombstone. A tombstone outlives its namespace.
    pub fn claim(&self, claim_ref: &ClaimRef) -> Result<Option<ClaimState>, Fault> {
        let claim = match claim::known(self.0, claim_ref)? {
            Some(KnownClaim::Live(claim)) => claim,
            Some(KnownClaim::Ended(ended)) => {
                let ClaimTombstone { reason, token, session, revision, .. } = ended;
                return Ok(Some(ClaimState::Ended { session, reason, token, revision }));
            }
            None => return Ok(None),
        };
        let now = self.meta()?.time;
        let Claim { session, own_ttl_ms: _, target, label, status, holding: _ } = claim;
        let mode = target.mode();
        Ok(Some(match status {
            ClaimStatus::Held { token, since } => {
                ClaimState::Held { session, mode, label, token, held_ms: now.ms_since(since) }
            }
            ClaimStatus::Queued { enqueued, since, wait_ms, keep_waiting } => {
                let lock_ref = &claim_ref.lock;
                let lock = self.lock_row(&claim_ref.lock)?;
                ClaimState::Queued {
                    session,
                    mode,
                    label,
                    enqueued,
                    position: position_of(self.0, lock_ref, &lock, enqueued)?,
                    holders: holders_of(self.0, lock_ref, &lock, now, HOLDERS_SHOWN_MAX)?,
                    waited_ms: now.ms_since(since),
                    wait_ms,
                    keep_waiting,
                }
            }
        }))
    }

    /// Reads a live lock set or its tombstone.
    pub fn lock_set(
        &self,
        namespace: &NamespaceName,
        claim: &ClaimId,
    ) -> Result<Option<LockSetState>, Fault> {
        let set_ref = ClaimRef::lock_set(namespace.clone(), claim.clone());
        let set = match claim::known(self.0, &set_ref)? {
            Some(KnownClaim::Live(set)) => set,
            Some(KnownClaim::Ended(ended)) => return Ok(Some(LockSetState::Ended { reason: ended.reason })),
            None => return Ok(None),
        };
        let Claim { session, own_ttl_ms: _, target: ClaimTarget::Set(locks), label, status, holding: _ } =
            set
        else {
            return Err(Fault::damaged(Table::Claim, &key::claim(&set_ref), "the claim is not a lock set"));
        };
        Ok(Some(match status {
            ClaimStatus::Held { .. } => {
                let mut tokens = BTreeMap::new();
                for name in locks.keys() {
                    let part_ref = set_ref.of_lock(name);
                    let ClaimStatus::Held { token, since: _ } = self.claim_row(&part_ref)?.status else {
                        let key = key::claim(&part_ref);
                        return Err(Fault::damaged(
                            Table::Claim,
                            &key,
                            "the claim is queued but its lock set is held",
                        ));
                    };
                    tokens.insert(name.clone(), token);
                }
                LockSetState::Held { session, label, locks, tokens }
            }
            ClaimStatus::Queued { enqueued, .. } => {
                let mut positions = BTreeMap::new();
                for name in locks.keys() {
                    let lock_ref = set_ref.of_lock(name).lock;
                    let position = position_of(self.0, &lock_ref, &self.lock_row(&lock_ref)?, enqueued)?;
                    positions.insert(name.clone(), position);
                }
                LockSetState::Queued { session, label, locks, enqueued, positions }
            }
        }))
    }

    /// Reads the value of an election; `None` if it has no leader or the leader published none.
    pub fn election_value(&self, election: &LockRef) -> Result<Option<ElectionValueView>, Fault> {
        let value: Option<ElectionValue> = record::read(self.0, Table::ElectionValue, &key::lock(election))?;
        Ok(value.map(|ElectionValue { token, value, content_type, revision }| ElectionValueView {
            token,
            value,
            content_type,
            revision,
        }))
    }

    /// Reads a lock with up to `queue_limit` waiters.
    pub fn lock(&self, lock_ref: &LockRef, queue_limit: usize) -> Result<LockView, Fault> {
        let lock: Option<Lock> = record::read(self.0, Table::Lock, &key::lock(lock_ref))?;
        let create_revision = self.namespace(&lock_ref.namespace)?.map(|namespace| namespace.create_revision);
        let (Some(lock), Some(create_revision)) = (lock, create_revision) else {
            return Ok(LockView::default());
        };
        let meta = self.meta()?;
        let holders = holders_of(self.0, lock_ref, &lock, meta.time, PAGE_ROWS_MAX)?;
        Ok(LockView {
            mode: lock.mode_of(&holders),
            holders,
            queued: lock.queued,
            queue: self.queue(lock_ref, &lock, queue_limit.min(PAGE_ROWS_MAX), &meta)?,
            last_token: visible(lock.last_token, create_revision),
            delay_remaining_ms: lock.delay_remaining_ms(meta.time),
        })
    }

    /// The lock of a claim that exists.
    fn lock_row(&self, lock_ref: &LockRef) -> Result<Lock, Fault> {
        let key = key::lock(lock_ref);
        let missing = || Fault::damaged(Table::Lock, &key, "the lock is missing but is still in use");
        record::read(self.0, Table::Lock, &key)?.ok_or_else(missing)
    }

    fn queue(
        &self,
        lock_ref: &LockRef,
        lock: &Lock,
        limit: usize,
        meta: &Meta,
    ) -> Result<Vec<Waiter>, Fault> {
        // Limit the scan to the known number of rows, so that it need not skip deleted rows after
        // the last.
        let limit = usize::try_from(lock.queued).unwrap_or(limit).min(limit);
        let mut queue = Vec::new();
        for (key, value) in record::rows(self.0, Table::Queue, &lock.queue_range(lock_ref), limit)? {
            let PositionRow { claim } = record::open(Table::Queue, &key, &value)?;
            let claim_ref = ClaimRef { lock: lock_ref.clone(), claim };
            let Claim { session, own_ttl_ms: _, target, label, status, holding: _ } =
                self.claim_row(&claim_ref)?;
            let ClaimStatus::Queued { enqueued, since, .. } = status else {
                let key = key::claim(&claim_ref);
                return Err(Fault::damaged(
                    Table::Claim,
                    &key,
                    "the claim is marked as held but is in the queue",
                ));
            };
            let row: Option<Session> = record::read(self.0, Table::Session, &key::session(&session))?;
            queue.push(Waiter {
                claim: claim_ref.claim,
                session,
                session_name: row.map(|row| row.spec.name).unwrap_or_default(),
                mode: target.mode(),
                label,
                enqueued,
                waited_ms: meta.time.ms_since(since),
            });
        }
        Ok(queue)
    }

    /// The locks of a namespace that are used or were recently, by name, those that begin with `prefix`. Elections are not
    /// among them.
    pub fn locks(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Page<LockSummary, LockName>, Fault> {
        let Some(create_revision) = self.namespace(namespace)?.map(|namespace| namespace.create_revision)
        else {
            return Ok(Page { items: Vec::new(), next: None });
        };
        let now = self.meta()?.time;
        let mut range = KeyRange::prefix(key::text_prefix(namespace, prefix));
        if *prefix < *LockName::after_elections() {
            range = range.starting_at(key::text_prefix(namespace, &LockName::after_elections()));
        }
        if let Some(after) = after {
            range = range.after(key::text_prefix(namespace, after.as_str()));
        }
        let page = self.page(Table::Lock, &range, limit, |key, value| {
            let LockRef { namespace: _, lock: name } = KeyReader::new(Table::Lock, key).last_lock()?;
            let lock: Lock = record::open(Table::Lock, key, value)?;
            Ok(LockSummary {
                lock: name,
                holders: lock.holders.count(),
                queued: lock.queued,
                last_token: visible(lock.last_token, create_revision),
                delay_remaining_ms: lock.delay_remaining_ms(now),
            })
        })?;
        let mut page = page.continued(|last| last.lock.clone());
        // An idle lock from before the namespace was created again was never granted in this one.
        page.items.retain(|lock| {
            let LockSummary { lock: _, holders, queued, last_token, delay_remaining_ms } = lock;
            *holders != 0
                || *delay_remaining_ms != 0
                || *queued != 0
                || *last_token != FencingToken::default()
        });
        Ok(page)
    }
}

/// A token as it is shown: grants from before the namespace was created belong to another namespace of that name.
fn visible(token: FencingToken, create_revision: Revision) -> FencingToken {
    if token.revision() < create_revision { FencingToken::default() } else { token }
}
