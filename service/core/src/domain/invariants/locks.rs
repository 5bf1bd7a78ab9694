//! Invariants of locks, their holders and queues, and their claims.

use std::collections::{BTreeMap, BTreeSet};

use super::state::DecodedState;
use super::{Invariant, Violations};
use crate::domain::locks::claim::{Claim, ClaimStatus, ClaimTarget};
use crate::domain::locks::lock::Lock;
use crate::domain::tables::key;
use crate::domain::{ClaimRef, LockKind, LockRef};
use crate::{ClaimId, FencingToken, LockName, Revision};

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    check_holders(state, violations);
    check_claims(state, violations);
    check_places(state, violations);
    check_locks(state, violations);
    check_holds(state, violations);
    check_revocations(state, violations);
    check_reach(state, violations);
    check_heads(state, violations);
    check_sets(state, violations);
    check_values(state, violations);
    check_tokens(state, violations);
}

/// The units that the holders of each lock take.
fn taken(state: &DecodedState) -> BTreeMap<&LockRef, u64> {
    let mut taken: BTreeMap<&LockRef, u64> = BTreeMap::new();
    for (lock, token) in state.holders.keys() {
        let claim = state.holders.get(&(lock.clone(), *token));
        let claim = claim.and_then(|claim| state.claims.get(&of_lock(lock, claim)));
        *taken.entry(lock).or_default() += claim.map_or(0, |claim| claim.target.mode().units());
    }
    taken
}

fn of_lock(lock: &LockRef, claim: &ClaimId) -> ClaimRef {
    ClaimRef { lock: lock.clone(), claim: claim.clone() }
}

fn check_holders(state: &DecodedState, violations: &mut Violations) {
    for (lock_ref, taken) in taken(state) {
        let units = state.locks.get(lock_ref).map_or(0, |lock| lock.kind.units());
        violations.expect(taken <= units, Invariant::WithinUnits, || {
            format!("the holders of {lock_ref:?} take {taken} of {units}")
        });
    }
    for (claim_ref, claim) in &state.claims {
        if matches!(claim.target, ClaimTarget::Set(_)) {
            continue;
        }
        let kind = state.locks.get(&claim_ref.lock).map(|lock| lock.kind);
        violations.expect(kind == Some(claim.target.mode().kind()), Invariant::KindKept, || {
            format!("{claim_ref:?} takes a lock of the kind {kind:?} with {:?}", claim.target)
        });
    }
    for (lock_ref, lock) in &state.locks {
        let kept = lock.claims() != 0 || lock.kind == LockKind::default();
        violations.expect(kept, Invariant::KindKept, || format!("{lock_ref:?} is unused: {lock:?}"));
    }
}

fn check_claims(state: &DecodedState, violations: &mut Violations) {
    for (claim_ref, claim) in &state.claims {
        violations.expect(state.sessions.contains_key(&claim.session), Invariant::OwnerLive, || {
            format!("{claim_ref:?} is of {}, which is not live", claim.session)
        });
        if matches!(claim.target, ClaimTarget::Set(_)) {
            continue;
        }
        let lock = claim_ref.lock.clone();
        let at = match claim.status {
            ClaimStatus::Held { token, .. } => state.holders.get(&(lock, token)),
            ClaimStatus::Queued { enqueued, .. } => state.queues.get(&(lock, enqueued)),
        };
        violations.expect(at == Some(&claim_ref.claim), Invariant::ClaimHasPlace, || {
            format!("{claim_ref:?} stands at {:?}, where {at:?} is", claim.status)
        });
    }
}

fn check_places(state: &DecodedState, violations: &mut Violations) {
    for ((lock, token), claim) in &state.holders {
        let claim_ref = of_lock(lock, claim);
        let stands = state.claims.get(&claim_ref).is_some_and(|claim| match claim.status {
            ClaimStatus::Held { token: held, .. } => held == *token,
            ClaimStatus::Queued { .. } => false,
        });
        violations.expect(stands, Invariant::PlaceHasClaim, || {
            format!("{claim_ref:?} does not hold with token {token}")
        });
    }
    for ((lock, enqueued), claim) in &state.queues {
        let claim_ref = of_lock(lock, claim);
        let stands = state.claims.get(&claim_ref).is_some_and(|claim| claim.waits_since(*enqueued));
        violations.expect(stands, Invariant::PlaceHasClaim, || {
            format!("{claim_ref:?} does not wait since {enqueued}")
        });
    }
}

fn check_locks(state: &DecodedState, violations: &mut Violations) {
    let placed = state.holders.keys().map(|(lock, _)| lock);
    let placed = placed.chain(state.queues.keys().map(|(lock, _)| lock));
    let used: BTreeSet<&LockRef> = placed.chain(state.locks.keys()).collect();
    let taken = taken(state);
    for lock_ref in used {
        let none = Lock::default();
        let lock = state.locks.get(lock_ref).unwrap_or(&none);
        let rows =
            (DecodedState::rows_of(&state.holders, lock_ref), DecodedState::rows_of(&state.queues, lock_ref));
        let taken = taken.get(lock_ref).copied().unwrap_or_default();
        let counted = (lock.holders.count(), lock.queued) == rows && lock.taken == taken;
        violations.expect(counted, Invariant::LockCounted, || {
            format!("{lock_ref:?} counts {lock:?}, there are {rows:?}, and {taken} are taken")
        });
    }
    for (lock_ref, lock) in &state.locks {
        violations.expect(lock.is_idle() == lock.idle.is_some(), Invariant::IdleMarked, || {
            format!("{lock_ref:?} is marked wrongly: {lock:?}")
        });
        let indexed: Vec<_> = state.lock_delays.iter().filter(|(_, of)| of == lock_ref).collect();
        let same = indexed.iter().map(|(due, _)| *due).eq(lock.delay_until);
        violations.expect(same, Invariant::DelayIndexed, || {
            format!("{lock_ref:?} is closed until {:?}, indexed {indexed:?}", lock.delay_until)
        });
    }
    for (due, lock) in &state.lock_delays {
        violations.expect(state.locks.contains_key(lock), Invariant::DelayIndexed, || {
            format!("a delay until {due:?} runs for {lock:?}, which has no row")
        });
    }
}

fn check_holds(state: &DecodedState, violations: &mut Violations) {
    for (lock_ref, holds) in &state.holds {
        let until = state.locks.get(lock_ref).and_then(|lock| lock.delay_until);
        violations.expect(until.is_some() && until == holds.end(), Invariant::DelayIndexed, || {
            format!("{lock_ref:?} is closed until {until:?}, and has {holds:?}")
        });
    }
    for claim_ref in state.queued_holds.keys() {
        let is_queued =
            matches!(state.claims.get(claim_ref), Some(Claim { status: ClaimStatus::Queued { .. }, .. }));
        violations.expect(is_queued, Invariant::PlaceHasClaim, || {
            format!("{claim_ref:?} has a minimum hold for its grant, but does not wait")
        });
    }
}

fn check_revocations(state: &DecodedState, violations: &mut Violations) {
    let mut ends = BTreeMap::new();
    let mut by_session = BTreeMap::new();
    for grant in state.revocations.values() {
        let end = ends.entry(&grant.claim.lock).or_insert(grant.until);
        *end = grant.until.max(*end);
        by_session.insert(key::session_revocation(&grant.session, &grant.claim), grant.clone());
    }
    let closed: BTreeMap<_, _> =
        state.holds.iter().filter_map(|(lock, holds)| Some((lock, holds.revoked_until?))).collect();
    violations.expect(ends == closed, Invariant::DelayIndexed, || {
        format!("revoked grants end at {ends:?}, but their locks are closed until {closed:?}")
    });
    violations.expect(by_session == state.session_revocations, Invariant::DelayIndexed, || {
        format!("the revoked grants {by_session:?} are indexed as {:?}", state.session_revocations)
    });
}

fn check_reach(state: &DecodedState, violations: &mut Violations) {
    for (lock_ref, lock) in &state.locks {
        let in_order = lock.holders.first.is_sorted_by(|a, b| a.token < b.token);
        violations.expect(in_order, Invariant::InReach, || format!("the holders of {lock_ref:?}: {lock:?}"));
    }
    for (lock_ref, token) in &state.holder_rows {
        let behind = state.locks.get(lock_ref).is_some_and(|lock| lock.holders.reaches(*token));
        violations.expect(behind, Invariant::InReach, || {
            format!("the holder of {lock_ref:?} with token {token} should be in the lock's row or behind it")
        });
    }
    for (lock_ref, enqueued) in state.queues.keys() {
        let from = state.locks.get(lock_ref).map_or(Revision::ZERO, |lock| lock.queue_from);
        violations.expect(from <= *enqueued, Invariant::InReach, || {
            format!("the queue of {lock_ref:?} begins at {from}, and {enqueued} is in it")
        });
    }
}

/// Returns the head of a lock's queue if it is compatible with the holders.
fn head_that_fits<'s>(state: &'s DecodedState, lock_ref: &LockRef) -> Option<(ClaimRef, &'s Claim)> {
    let lock = state.locks.get(lock_ref)?;
    let from = (lock_ref.clone(), Revision::ZERO);
    let ((of, _), claim) = state.queues.range(from..).next()?;
    let claim_ref = of_lock(of, claim);
    let claim = state.claims.get(&claim_ref)?;
    (of == lock_ref && lock.admits(claim.target.mode())).then_some((claim_ref, claim))
}

fn check_heads(state: &DecodedState, violations: &mut Violations) {
    for lock_ref in state.locks.keys() {
        let Some((claim_ref, claim)) = head_that_fits(state, lock_ref) else { continue };
        let set = state.claims.get(&claim_ref.of_lock(&LockName::lock_sets())).map(|set| &set.target);
        let waits_elsewhere = match set {
            Some(ClaimTarget::Set(locks)) if claim.target.is_part() => locks.keys().any(|name| {
                let part_ref = claim_ref.of_lock(name);
                head_that_fits(state, &part_ref.lock).is_none_or(|(head, _)| head != part_ref)
            }),
            Some(_) | None => false,
        };
        violations.expect(waits_elsewhere, Invariant::NoneWaitsForFree, || {
            format!("{claim_ref:?} waits and could be let in")
        });
    }
}

fn check_sets(state: &DecodedState, violations: &mut Violations) {
    for (claim_ref, claim) in &state.claims {
        let whole = match &claim.target {
            ClaimTarget::Lock(_) => !claim_ref.lock.lock.is_lock_sets(),
            ClaimTarget::Part(mode) => {
                let set = state.claims.get(&claim_ref.of_lock(&LockName::lock_sets()));
                set.is_some_and(|set| match &set.target {
                    ClaimTarget::Set(locks) => locks.get(&claim_ref.lock.lock) == Some(mode),
                    ClaimTarget::Lock(_) | ClaimTarget::Part(_) => false,
                })
            }
            ClaimTarget::Set(locks) => {
                let parts = locks.keys().map(|name| state.claims.get(&claim_ref.of_lock(name)));
                claim_ref.lock.lock.is_lock_sets()
                    && parts.into_iter().all(|part| {
                        part.is_some_and(|part| {
                            part.target.is_part()
                                && part.session == claim.session
                                && have_same_status(&part.status, &claim.status)
                        })
                    })
            }
        };
        violations.expect(whole, Invariant::SetWhole, || format!("{claim_ref:?} is not whole: {claim:?}"));
    }
}

fn have_same_status(part: &ClaimStatus, set: &ClaimStatus) -> bool {
    match (part, set) {
        (ClaimStatus::Held { since: part, .. }, ClaimStatus::Held { since: set, .. }) => part == set,
        (ClaimStatus::Queued { enqueued: part, .. }, ClaimStatus::Queued { enqueued: set, .. }) => {
            part == set
        }
        (ClaimStatus::Held { .. }, ClaimStatus::Queued { .. })
        | (ClaimStatus::Queued { .. }, ClaimStatus::Held { .. }) => false,
    }
}

fn check_values(state: &DecodedState, violations: &mut Violations) {
    for (election, value) in &state.election_values {
        let leads = state.holders.contains_key(&(election.clone(), value.token));
        violations.expect(leads && election.lock.as_election().is_some(), Invariant::ValueOfLeader, || {
            format!("{election:?} has a value of token {}, which does not lead", value.token)
        });
    }
}

fn check_tokens(state: &DecodedState, violations: &mut Violations) {
    let mut seen: BTreeMap<FencingToken, &ClaimRef> = BTreeMap::new();
    let of_locks = state.claims.iter().filter(|(_, claim)| !matches!(claim.target, ClaimTarget::Set(_)));
    let live = of_locks.filter_map(|(claim_ref, claim)| match claim.status {
        ClaimStatus::Held { token, .. } => Some((token, claim_ref)),
        ClaimStatus::Queued { .. } => None,
    });
    let ended =
        state.claim_tombstones.iter().filter_map(|(claim_ref, ended)| Some((ended.token?, claim_ref)));
    for (token, claim_ref) in live.chain(ended) {
        violations.expect(token.revision() <= state.meta.revision, Invariant::TokenWithinRevision, || {
            format!("{claim_ref:?} has token {token}, the store is at {}", state.meta.revision)
        });
        // A tombstone and a live claim with the same id are a different violation.
        let other = seen.insert(token, claim_ref).filter(|other| *other != claim_ref);
        violations.expect(other.is_none(), Invariant::TokenUnique, || {
            format!("{claim_ref:?} and {other:?} have token {token}")
        });
    }
    for (lock_ref, token) in state.holders.keys() {
        let last = state.locks.get(lock_ref).map(|lock| lock.last_token).unwrap_or_default();
        violations.expect(*token <= last, Invariant::LastToken, || {
            format!("{lock_ref:?} is held with {token} after its last token {last}")
        });
    }
    for (lock_ref, lock) in &state.locks {
        let within = lock.last_token.revision() <= state.meta.revision;
        violations.expect(within, Invariant::TokenWithinRevision, || {
            format!("{lock_ref:?} had token {}, the store is at {}", lock.last_token, state.meta.revision)
        });
    }
}
