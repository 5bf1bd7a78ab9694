//! Tests of the quotas that apply enforces, and of their counters.

use super::access::{binding, by, lock_set, permissive, put_op, put_record, requester, txn};
use super::{
    CheckedStore, config_key, create, create_delayed, default_ns, end, expire, put, release, rev, scope,
    try_lock, try_own,
};
use crate::access::{Quota, QuotaLimits, Spec, SubjectPattern};
use crate::domain::{Command, Compare, KeyTest, Precondition, Rejection, RollbackConfig, Success, TxnOp};
use crate::limits::{ACCOUNT_REPLAY_BYTES_MAX, COUNTED_KEYS_PER_ENTRY_MAX, REPLAY_MS_DEFAULT};

fn quota(limits: QuotaLimits) -> Quota {
    let account = SubjectPattern::new("sa:team/*").ok();
    Quota { namespace: Some(default_ns()), account, limits, ..Quota::default() }
}

impl CheckedStore {
    pub(super) fn limit(&mut self, limits: QuotaLimits) {
        self.run(put_record("quota", Spec::Quota(quota(limits))));
    }

    /// Asserts that a command of `a` exceeds a quota, both in apply and in the check of a view.
    pub(super) fn exceeds(&mut self, command: Command, usage: &str) {
        let exceeded = self.view().check_quota(self.machine.policy(), &requester("a"), &command);
        let exceeded = exceeded.unwrap().expect(usage);
        assert_eq!(exceeded.to_string(), format!("the request would exceed the quota of {usage} are in use"));
        assert_eq!(self.refusal(by("a", command)), Rejection::QuotaExceeded(Box::new(exceeded)));
    }

    fn bytes(&self) -> u64 {
        self.view().namespace_usage(&default_ns()).unwrap().unwrap().bytes
    }
}

#[test]
fn only_writes_that_grow_a_namespace_are_limited() {
    let mut store = CheckedStore::with_users(&["a"]);
    store.limit(QuotaLimits { bytes: Some(10), keys: Some(2), ..QuotaLimits::default() });
    let large = store.apply(by("a", put("a", "1234567"))).revision;
    store.exceeds(put("b", "12"), "default: 8 of 10 bytes");
    store.run(by("a", put("b", "1")));
    store.run(by("a", put("a", "1")));
    store.run(by("a", put("b", "12")));
    store.exceeds(put("c", ""), "default: 2 of 2 keys");
    let namespace = default_ns();
    let key = config_key("a");
    let precondition = Precondition::None;
    let rollback =
        RollbackConfig { namespace, key, to: large, managed_by: String::new(), precondition, guard: None };
    store.exceeds(Command::RollbackConfig(rollback), "default: 5 of 10 bytes");

    let exists = |exists| vec![Compare::Key { key: config_key("a"), test: KeyTest::Exists(exists) }];
    let rename = |from, to| vec![put_op(to, "", None), TxnOp::Delete { key: config_key(from) }];
    store.exceeds(txn(exists(false), vec![], vec![put_op("c", "", None)]), "default: 2 of 2 keys");
    store.run(by("a", txn(exists(true), rename("b", "c"), vec![put_op("d", "", None)])));

    store.limit(QuotaLimits { bytes: Some(0), keys: Some(0), ..QuotaLimits::default() });
    store.run(by("a", put("a", "2")));
    store.run(by("a", txn(vec![], rename("a", "e"), vec![])));
    assert_eq!(store.bytes(), 2);
}

#[test]
fn claims_and_sessions_are_limited_but_retries_and_releases_pass() {
    let mut store = CheckedStore::with_users(&["a", "b"]);
    store.limit(QuotaLimits { claims: Some(3), sessions: Some(2), ..QuotaLimits::default() });
    let created = store.apply(by("b", create_delayed("delayed", 1_000))).revision.as_u64();
    store.run(by("b", try_lock("l", "c", "delayed")));
    store.run(by("a", try_own("m", "own")));
    store.exceeds(create("s"), "sa:team/*: 2 of 2 sessions");
    store.exceeds(try_own("n", "own"), "sa:team/*: 2 of 2 sessions");
    store.run(by("a", try_own("m", "own")));

    store.run(expire(&[("delayed", created)], &[]));
    store.run(by("a", create("s")));
    store.run(by("a", create("s")));
    // One claim and one lock delay are in use, and a set of one lock has two claims.
    store.exceeds(lock_set("set", "s", &["n"]), "default: 2 of 3 claims");
    store.run(by("a", try_lock("n", "c", "s")));
    store.exceeds(try_lock("o", "c", "s"), "default: 3 of 3 claims");
    store.run(by("a", release("m", "own")));
    store.run(by("a", try_lock("o", "c", "s")));
    store.run(by("a", end("s")));
    assert_eq!(store.view().account_sessions(&SubjectPattern::new("sa:team/*").unwrap()), Ok(0));
}

#[test]
fn admins_unlimited_accounts_and_unenforced_requests_are_counted_but_not_limited() {
    let mut store = CheckedStore::with_users(&["a"]);
    let keys = |keys| QuotaLimits { keys: Some(keys), ..QuotaLimits::default() };
    store.limit(keys(0));
    store.run(put_record("root", binding("root", "admin")));
    for command in [put("1", ""), by("root", put("2", "")), permissive("a", put("3", ""))] {
        store.run(command);
    }
    let rejected = store.apply_keyed(scope(1), by("a", put("4", ""))).outcome;
    assert!(matches!(rejected, Err(Rejection::QuotaExceeded(_))), "{rejected:?}");
    // The highest limit applies, and the rejection was not stored.
    store.run(put_record("more", Spec::Quota(quota(keys(4)))));
    let written = store.apply_keyed(scope(1), by("a", put("4", ""))).outcome;
    assert!(matches!(written, Ok(Success::ConfigPut { .. })), "{written:?}");
    store.exceeds(put("5", ""), "default: 4 of 4 keys");
    let exempt = Quota { namespace: None, unlimited: true, ..quota(QuotaLimits::default()) };
    store.run(put_record("exempt", Spec::Quota(exempt)));
    store.run(by("a", put("5", "")));
    assert_eq!(store.bytes(), 5);
}

#[test]
fn keys_from_before_level_2_are_counted_in_slices_while_they_change() {
    let mut store = CheckedStore::founded_at(1);
    let slice = COUNTED_KEYS_PER_ENTRY_MAX as u64;
    let keys = 2 * COUNTED_KEYS_PER_ENTRY_MAX as u64 + 10;
    store.apply_all((0..keys).map(|number| put(&format!("{number:04}"), "v")));
    store.level = crate::domain::FLOOR;
    store.run(put_record("a", binding("a", "user")));
    assert_eq!(store.bytes(), 5 * slice);
    store.run(put("0000", "vv"));
    assert_eq!(store.bytes(), 5 * 2 * slice + 1);
    // The first key is counted already, and the last is not.
    store.run(txn(
        vec![],
        vec![TxnOp::Delete { key: config_key("0001") }, put_op("2005", "vvv", None)],
        vec![],
    ));
    store.run(put("0999", "vvvvv"));
    assert_eq!(store.bytes(), 5 * (keys - 1) + 1 + 2 + 4);
}

#[test]
fn an_account_above_its_bound_loses_only_its_own_oldest_idempotency_records() {
    const VALUE_BYTES: u64 = 60_000;
    let mut store = CheckedStore::with_users(&["a"]);
    store.run(put("large", &"x".repeat(usize::try_from(VALUE_BYTES).unwrap())));
    let keyed = |number: u64| {
        let mut key = scope(0);
        key.scope[..8].copy_from_slice(&number.to_be_bytes());
        key
    };
    let others = put("others", "");
    let own = by("a", put("own", ""));
    let first = store.apply_keyed(scope(1), others.clone()).outcome;
    assert_eq!(store.apply_keyed(scope(2), own.clone()).revision, rev(5));

    let read = by("a", txn(vec![], vec![TxnOp::Get { key: config_key("large") }], vec![]));
    let reads = (0..=ACCOUNT_REPLAY_BYTES_MAX / VALUE_BYTES)
        .map(|number| store.proposal(read.clone(), Some(keyed(number))));
    let reads: Vec<_> = reads.collect();
    store.apply_batch(&reads);
    let bytes = store.machine.meta().counters.replay_bytes;
    assert!((ACCOUNT_REPLAY_BYTES_MAX / 2..ACCOUNT_REPLAY_BYTES_MAX).contains(&bytes), "{bytes}");
    assert_eq!(store.apply_keyed(scope(1), others).outcome, first);
    assert_eq!(store.apply_keyed(scope(2), own).revision, rev(6));

    store.at(REPLAY_MS_DEFAULT).apply_all(vec![Command::Tick; 5]);
    assert_eq!(store.machine.meta().counters.replay_records, 0);
}
