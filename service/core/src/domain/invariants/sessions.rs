//! Invariants of sessions, the items that they own, and tombstones.

use std::collections::BTreeSet;

use super::state::{DecodedState, SessionGroup};
use super::{Invariant, Violations};
use crate::SessionId;
use crate::domain::ClaimRef;
use crate::domain::sessions::session_claims::group_of;
use crate::domain::sessions::tombstone::{Age, AgedItem, KeptBy};
use crate::domain::{EndReason, LockRef};

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    check_owned(state, violations);
    check_reach(state, violations);
    check_own_sessions(state, violations);
    check_reserved_ids(state, violations);
    check_tombstones_of_sessions(state, violations);
    check_ages(state, violations);
}

fn check_owned(state: &DecodedState, violations: &mut Violations) {
    for (claim_ref, claim) in &state.claims {
        let owned = (claim.session.clone(), claim_ref.clone());
        violations.expect(state.session_claims.contains(&owned), Invariant::ClaimIsOwned, || {
            format!("{claim_ref:?} is not among the claims of {}", claim.session)
        });
    }
    for (id, claim_ref) in &state.session_claims {
        let owned = state.claims.get(claim_ref).is_some_and(|claim| claim.session == *id);
        violations.expect(owned, Invariant::OwnedIsClaim, || format!("{id} does not own {claim_ref:?}"));
    }
    for (id, session) in &state.sessions {
        let claims = state.session_claims.iter().filter(|(owner, _)| owner == id).count() as u64;
        let keys = state.session_keys.iter().filter(|(owner, _)| owner == id).count() as u64;
        let rows = claims + keys;
        let counted = session.owned == rows && session.claims.count() == claims && rows <= id.owned_max();
        violations.expect(counted, Invariant::OwnedCounted, || {
            format!("{id} counts {} with the claims {:?}, owns {rows}", session.owned, session.claims)
        });
        violations.expect(!state.session_tombstones.contains_key(id), Invariant::SessionOnce, || {
            format!("{id} is live and ended")
        });
    }
}

fn check_reach(state: &DecodedState, violations: &mut Violations) {
    for SessionGroup { row, session, claims } in &state.session_groups {
        let right = !claims.is_empty() && claims.iter().all(|claim| group_of(session, claim) == *row);
        violations
            .expect(right, Invariant::InReach, || format!("{session} has the group {row:?} of {claims:?}"));
    }
    for (id, ended, _) in &state.session_claim_tombstones {
        let live = state.sessions.get(id).map(|session| session.tombstones_from);
        let from = live.or_else(|| state.session_tombstones.get(id).map(|session| session.claims_from));
        violations.expect(from.is_none_or(|from| from <= *ended), Invariant::InReach, || {
            format!("the tombstones of {id} begin at {from:?}, and {ended} is one of them")
        });
    }
}

fn check_own_sessions(state: &DecodedState, violations: &mut Violations) {
    for (id, session) in &state.sessions {
        let Some(claim_ref) = &session.made_by else { continue };
        let mutual = state
            .claims
            .get(claim_ref)
            .is_some_and(|claim| claim.session == *id && claim.own_ttl_ms == Some(session.spec.ttl_ms));
        violations.expect(mutual, Invariant::OwnSession, || {
            format!("{id} was made by {claim_ref:?}, which is not its claim")
        });
    }
    for (claim_ref, claim) in &state.claims {
        // A session that is not live is a different violation.
        let Some(session) = state.sessions.get(&claim.session) else { continue };
        let made_it = session.made_by.as_ref() == Some(claim_ref);
        violations.expect(claim.own_ttl_ms.is_none() || made_it, Invariant::OwnSession, || {
            format!("{claim_ref:?} says that it made {}, which says {:?}", claim.session, session.made_by)
        });
    }
}

fn check_reserved_ids(state: &DecodedState, violations: &mut Violations) {
    for (id, session) in &state.sessions {
        let right = match session.made_by {
            Some(_) => *id == SessionId::claim_made(session.create_revision),
            None if id.owns_only_keys() => session.claims.count() == 0,
            None => !id.is_reserved(),
        };
        violations.expect(right, Invariant::ReservedId, || {
            format!("{id} was created at {} by {:?}", session.create_revision, session.made_by)
        });
    }
    for (id, tombstone) in &state.session_tombstones {
        let unseen = tombstone.reason == EndReason::DeletedUnseen;
        violations.expect(
            !(id.owns_only_keys() || (id.is_reserved() && unseen)),
            Invariant::ReservedId,
            || format!("{id} is a lease or was never given out, and has a tombstone"),
        );
    }
}

fn check_tombstones_of_sessions(state: &DecodedState, violations: &mut Violations) {
    let invariant = Invariant::SessionTombstonesIndexed;
    for (id, ended, claim_ref) in &state.session_claim_tombstones {
        let kept = state.claim_tombstones.get(claim_ref).is_some_and(|tombstone| {
            tombstone.kept_by == KeptBy::Session
                && tombstone.session.as_ref() == Some(id)
                && tombstone.revision == *ended
        });
        violations.expect(kept, invariant, || format!("{id} does not keep {claim_ref:?}, ended at {ended}"));
        let known = state.sessions.contains_key(id) || state.session_tombstones.contains_key(id);
        violations.expect(known, invariant, || format!("{id} is forgotten and keeps {claim_ref:?}"));
    }
    for (claim_ref, tombstone) in &state.claim_tombstones {
        let indexed = match (tombstone.kept_by, &tombstone.session) {
            (KeptBy::Session, Some(id)) => {
                let row = (id.clone(), tombstone.revision, claim_ref.clone());
                state.session_claim_tombstones.contains(&row)
            }
            (KeptBy::Session, None) => false,
            (KeptBy::Age, _) => true,
        };
        violations
            .expect(indexed, invariant, || format!("{claim_ref:?} is kept by no session: {tombstone:?}"));
    }
    for (id, session) in &state.sessions {
        let rows = kept_by(state, id);
        violations.expect(session.tombstones == rows, invariant, || {
            format!("{id} counts {} tombstones, keeps {rows}", session.tombstones)
        });
    }
}

fn check_ages(state: &DecodedState, violations: &mut Violations) {
    for age in &state.ages {
        let right = match &age.aged {
            AgedItem::SessionClaims(id) => {
                let ended = state.session_tombstones.get(id);
                ended.is_some_and(|ended| (ended.time, ended.revision) == (age.time, age.revision))
            }
            AgedItem::Claim(claim) => state.claim_tombstones.get(claim).is_some_and(|ended| {
                ended.kept_by == KeptBy::Age && (ended.time, ended.revision) == (age.time, age.revision)
            }),
            AgedItem::Session(id) => {
                let ended = state.session_tombstones.get(id);
                ended.is_some_and(|ended| (ended.time, ended.revision) == (age.time, age.revision))
            }
            AgedItem::Lock(lock) => {
                let aged = state.locks.get(lock).and_then(|lock| lock.aged);
                aged.is_some_and(|aged| (aged.time, aged.revision) == (age.time, age.revision))
            }
        };
        violations.expect(right, Invariant::AgeIndexed, || format!("{age:?} is of nothing that ages"));
    }
    for missing in unaged(state) {
        violations.expect(false, Invariant::AgeIndexed, || format!("{missing} does not age"));
    }
}

/// Describes the items that are missing from the age index.
fn unaged(state: &DecodedState) -> Vec<String> {
    let mut session_claims: BTreeSet<&SessionId> = BTreeSet::new();
    let mut claims: BTreeSet<&ClaimRef> = BTreeSet::new();
    let mut sessions: BTreeSet<&SessionId> = BTreeSet::new();
    let mut locks: BTreeSet<&LockRef> = BTreeSet::new();
    for Age { aged, .. } in &state.ages {
        match aged {
            AgedItem::SessionClaims(id) => drop(session_claims.insert(id)),
            AgedItem::Claim(claim) => drop(claims.insert(claim)),
            AgedItem::Session(id) => drop(sessions.insert(id)),
            AgedItem::Lock(lock) => drop(locks.insert(lock)),
        }
    }
    let mut missing = Vec::new();
    for id in state.session_tombstones.keys() {
        if kept_by(state, id) != 0 && !session_claims.contains(id) {
            missing.push(format!("what {id} keeps"));
        }
        if !sessions.contains(id) {
            missing.push(format!("{id}"));
        }
    }
    for (claim, tombstone) in &state.claim_tombstones {
        if tombstone.kept_by == KeptBy::Age && !claims.contains(claim) {
            missing.push(format!("{claim:?}"));
        }
    }
    for (lock_ref, lock) in &state.locks {
        let in_time = lock.idle.is_none_or(|idle| lock.aged.is_some_and(|aged| aged <= idle));
        if !in_time || lock.aged.is_some() && !locks.contains(lock_ref) {
            missing.push(format!("{lock_ref:?}"));
        }
    }
    missing
}

fn kept_by(state: &DecodedState, id: &SessionId) -> u64 {
    state.session_claim_tombstones.iter().filter(|(of, _, _)| of == id).count() as u64
}
