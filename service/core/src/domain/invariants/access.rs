//! Invariants of the policy, the owners of sessions, and the counters behind quotas.

use std::collections::{BTreeMap, BTreeSet};

use super::state::DecodedState;
use super::{Invariant, Violations};
use crate::access::SubjectPattern;
use crate::domain::access::policy::PolicyRow;
use crate::domain::access::usage::{AccountReplay, key_bytes};
use crate::domain::tables::key;

/// The sessions, idempotency records and bytes of those records that each account has.
type Totals = BTreeMap<Vec<u8>, [u64; 3]>;

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    for (name, floor) in &state.etcd_floors {
        let what = || format!("{name} is compacted at {floor}");
        violations.expect(state.namespaces.contains_key(name), Invariant::NamespaceExists, what);
        violations.expect(*floor <= state.meta.revision, Invariant::RevisionWithinStore, what);
    }
    check_policy(state, violations);
    check_namespace_bytes(state, violations);
    let mut totals = Totals::new();
    check_owners(state, &mut totals, violations);
    check_replays(state, &mut totals, violations);
    let counted = state.accounts.iter().map(|(account, usage)| {
        (account.clone(), [usage.sessions, usage.replay_records, usage.replay_bytes])
    });
    violations.expect(counted.eq(totals.clone()), Invariant::UsageCounted, || {
        format!("accounts count {:?}, there are {totals:?}", state.accounts)
    });
}

fn check_policy(state: &DecodedState, violations: &mut Violations) {
    let revision = match state.policy.get(key::POLICY_REVISION) {
        Some(PolicyRow::Revision(revision)) => Some(*revision),
        Some(PolicyRow::Record(_) | PolicyRow::Keys(..)) | None => None,
    };
    for (key, row) in &state.policy {
        let is_valid = match row {
            PolicyRow::Revision(revision) => *revision <= state.meta.revision,
            PolicyRow::Record(stored) => {
                stored.record.validate().is_ok() && Some(stored.revision) <= revision
            }
            PolicyRow::Keys(..) => revision.is_some(),
        };
        violations.expect(is_valid && *key == row.key(), Invariant::PolicyValid, || {
            format!("{row:?} is at {} in the policy of {revision:?}", key.escape_ascii())
        });
    }
}

fn check_namespace_bytes(state: &DecodedState, violations: &mut Violations) {
    for (name, counted) in &state.namespace_bytes {
        let heads =
            state.heads.iter().filter(|((namespace, key), _)| namespace == name && counted.counts(key));
        let bytes: u64 = heads.map(|((_, key), head)| key_bytes(key, Some(head.value_bytes))).sum();
        let holds = bytes == counted.bytes && state.namespaces.contains_key(name);
        violations.expect(holds, Invariant::UsageCounted, || {
            format!("{name} counts {counted:?}, there are {bytes} bytes")
        });
    }
}

fn check_owners(state: &DecodedState, totals: &mut Totals, violations: &mut Violations) {
    let mut live = BTreeSet::new();
    for (id, owner) in &state.owners {
        if state.sessions.contains_key(id) {
            live.insert(key::owned_session(owner, id));
            totals.entry(key::account(&owner.account())).or_default()[0] += 1;
        } else {
            violations.expect(state.session_tombstones.contains_key(id), Invariant::OwnerIndexed, || {
                format!("{owner} owns the unknown session {id}")
            });
        }
    }
    for row in live.symmetric_difference(&state.owned_sessions) {
        violations.expect(false, Invariant::OwnerIndexed, || {
            format!("{} is missing from the index by owner, or does not belong there", row.escape_ascii())
        });
    }
}

fn check_replays(state: &DecodedState, totals: &mut Totals, violations: &mut Violations) {
    let low_water_mark = |account: &SubjectPattern| {
        state.accounts.get(&key::account(account)).map_or(0, |usage| usage.replay_from)
    };
    let mut expected = BTreeMap::new();
    for (scope, replay) in &state.replays {
        let Some(account) = state.replay_accounts.get(&replay.sequence) else { continue };
        let bytes = replay.answer_bytes();
        expected
            .insert(key::account_replay(account, replay.sequence), AccountReplay { scope: *scope, bytes });
        let [_, records, total] = totals.entry(key::account(account)).or_default();
        *records += 1;
        *total += bytes;
        violations.expect(low_water_mark(account) <= replay.sequence, Invariant::ReplayCharged, || {
            format!("record {} is below the low-water mark of {account}", replay.sequence)
        });
    }
    let holds = expected == state.account_replays && expected.len() == state.replay_accounts.len();
    violations.expect(holds, Invariant::ReplayCharged, || {
        format!("the records of {:?} are indexed as {:?}", state.replay_accounts, state.account_replays)
    });
}
