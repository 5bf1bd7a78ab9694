//! Tests of batches and prefix rollbacks: their limits, rights and quotas, and the notes of changes.

use super::access::{by, requester};
use super::{CheckedStore, config_key, default_ns, put, rev};
use crate::Revision;
use crate::access::{Actor, Denial, QuotaLimits, Requester};
use crate::domain::{
    Annotation, BatchLimit, BatchOutcome, BatchValue, ChangeNote, Command, HistoryCommand, Rejection,
    RollbackPrefix, Success, Trim, WriteBatch,
};
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, PREFIX_SCAN_MAX, ROLLBACK_BYTES_MAX};

pub(super) fn batch<K: AsRef<str>>(keys: impl IntoIterator<Item = K>, value: &str) -> WriteBatch {
    let value = value.to_owned().into();
    let content_type = "text/plain".to_owned();
    let new = BatchValue { value, content_type, managed_by: String::new() };
    let changes = keys.into_iter().map(|key| (config_key(key.as_ref()), Some(new.clone()))).collect();
    let namespace = default_ns();
    let prefix = String::new();
    WriteBatch { namespace, changes, prefix, prune: false, unchanged_since: None, guard: None }
}

pub(super) fn rollback(prefix: &str, to: Revision) -> Command {
    let namespace = default_ns();
    let prefix = prefix.to_owned();
    Command::RollbackPrefix(RollbackPrefix { namespace, prefix, to, unchanged_since: None, guard: None })
}

fn delete_prefix(prefix: &str) -> Command {
    Command::WriteBatch(WriteBatch { prefix: prefix.to_owned(), prune: true, ..batch([""; 0], "") })
}

fn numbered(prefix: &str, count: usize, value: &str) -> Command {
    Command::WriteBatch(batch((0..count).map(|number| format!("{prefix}{number}")), value))
}

fn with_message(command: Command, message: &str) -> Command {
    command.annotated(Annotation { message: message.to_owned(), validated_at: None })
}

impl CheckedStore {
    /// Applies a batch or a prefix rollback without a check of the invariants, which is slow for a large state.
    fn counts(&mut self, command: Command) -> Result<BatchOutcome, Rejection> {
        let proposal = self.proposal(command, None);
        let mut batch = self.machine.batch(&self.tables);
        let outcome = batch.apply(super::leader(), &proposal).unwrap().outcome;
        let changes = batch.finish();
        self.tables.write(changes);
        outcome
            .map(|success| if let Success::Batch(counts) = success { counts } else { panic!("{success:?}") })
    }
}

#[test]
fn the_numbers_of_puts_deletes_and_scanned_keys_are_limited() {
    let mut store = CheckedStore::founded();
    let max = BATCH_KEYS_MAX;
    let too_large = |limit| Err(Rejection::BatchTooLarge(limit));
    assert_eq!(store.counts(numbered("a/", max + 1, "")), too_large(BatchLimit::Puts));
    let full = BatchOutcome { revision: Some(rev(2)), created: max as u64, ..BatchOutcome::default() };
    assert_eq!(store.counts(numbered("a/", max, "")), Ok(full));
    store.counts(numbered("b/", 1, "")).unwrap();
    assert_eq!(store.counts(delete_prefix("")), too_large(BatchLimit::Deletes));
    assert_eq!(store.counts(rollback("", rev(1))), too_large(BatchLimit::Deletes));
    assert_eq!(store.counts(delete_prefix("a/")).unwrap().deleted, max as u64);
    store.counts(numbered("c/", max, "")).unwrap();
    store.counts(numbered("d/", PREFIX_SCAN_MAX - 2 * max, "")).unwrap();

    // The store has too many changes to scan, so these search the keys of their prefix.
    assert_eq!(store.counts(rollback("", rev(1))), too_large(BatchLimit::Scan));
    assert_eq!(store.counts(rollback("a/", rev(2))).unwrap().created, max as u64);
    assert_eq!(store.counts(rollback("b/", rev(3))), Ok(BatchOutcome::default()));
    assert_eq!(store.counts(rollback("b/", rev(2))).unwrap().deleted, 1);

    // A page of history ends after its scan, in whole revisions, even if it is empty.
    let page = store.view().prefix_history(&default_ns(), "b/", Some(rev(8)), 10).unwrap();
    assert_eq!((page.items, page.next), (vec![], Some(rev(5))));
}

#[test]
fn the_bytes_of_a_batch_and_of_a_rollback_are_limited() {
    let mut store = CheckedStore::founded();
    let value = "x".repeat(BATCH_BYTES_MAX / 3 - 3);
    assert_eq!(store.counts(numbered("abc", 3, &value)), Err(Rejection::BatchTooLarge(BatchLimit::Bytes)));
    for number in 0..=ROLLBACK_BYTES_MAX / BATCH_BYTES_MAX {
        store.counts(numbered(&format!("{number}/"), 3, &value)).unwrap();
    }
    let before = store.machine.meta().revision;
    store.counts(delete_prefix("")).unwrap();
    assert_eq!(store.counts(rollback("", before)), Err(Rejection::BatchTooLarge(BatchLimit::RestoredBytes)));
    assert_eq!(store.counts(rollback("0/", before)).unwrap().created, 3);
}

#[test]
fn a_batch_needs_the_right_to_each_key_and_to_the_prefix_that_it_prunes_or_tests() {
    let mut store = CheckedStore::founded();
    store.grant("a", &["write keys/app/*", "read keys/db/*"]);
    let since = |prefix: &str| {
        let prefix = prefix.to_owned();
        let unchanged_since = Some(rev(1));
        Command::WriteBatch(WriteBatch { prefix, unchanged_since, ..batch(["app/y"], "") })
    };
    let mixed = Command::WriteBatch(batch(["app/x", "db/x"], ""));
    for denied in [mixed, delete_prefix("app"), delete_prefix("db/"), rollback("db/", rev(1)), since("")] {
        let rejection = store.refusal(by("a", with_message(denied, "why")));
        assert!(
            matches!(&rejection, Rejection::Denied(denial) if matches!(**denial, Denial::Missing { .. }))
        );
    }
    for allowed in [numbered("app/", 2, ""), since("db/"), delete_prefix("app/"), rollback("app/", rev(1))] {
        store.run(by("a", allowed));
    }
}

#[test]
fn only_the_growth_by_a_batch_or_a_rollback_counts_against_a_quota() {
    let mut store = CheckedStore::with_users(&["a"]);
    store.limit(QuotaLimits { keys: Some(2), ..QuotaLimits::default() });
    let three = store.apply(numbered("a", 3, "")).revision;
    store.run(by("a", Command::WriteBatch(WriteBatch { prune: true, ..batch(["b", "c"], "") })));
    store.exceeds(numbered("d", 1, ""), "default: 2 of 2 keys");
    store.exceeds(rollback("", three), "default: 2 of 2 keys");
    let future = WriteBatch { unchanged_since: Some(rev(u64::MAX)), ..batch(["b"], "") };
    let checked =
        store.view().check_quota(store.machine.policy(), &requester("a"), &Command::WriteBatch(future));
    assert_eq!(checked, Ok(None));
}

#[test]
fn a_note_is_kept_until_the_last_version_of_its_revision_is_trimmed() {
    let mut store = CheckedStore::with_users(&["a"]);
    let note = |store: &CheckedStore, revision| store.view().change_note(revision).unwrap();
    let expected = |caller: Option<&str>, message: &str| {
        Some(ChangeNote { caller: caller.map(str::to_owned), message: message.to_owned() })
    };
    let trim = |store: &mut CheckedStore| {
        let keys = ["k0", "k1"].map(|key| (config_key(key), store.machine.meta().revision)).into();
        store.run(Command::History(HistoryCommand::Trim(Trim {
            namespace: default_ns(),
            keys,
            keep: 0,
            generation: 0,
        })));
    };
    let first = store.apply(by("a", with_message(numbered("k", 2, "1"), "deploy"))).revision;
    assert_eq!(store.apply(with_message(numbered("k", 2, "1"), "no change")).revision, first);
    let anonymous = store.apply(put("k0", "2")).revision;
    assert_eq!(note(&store, anonymous), None);
    trim(&mut store);
    assert_eq!(note(&store, first), expected(Some("sa:team/a"), "deploy"));

    let requester = Requester { actor: Actor::AdminToken, is_enforced: true };
    let last = store.apply(Command::As { requester, command: Box::new(delete_prefix("k")) }).revision;
    assert_eq!(note(&store, last), expected(Some("admin"), ""));
    trim(&mut store);
    assert_eq!([note(&store, first), note(&store, last)], [None, None]);
}

#[test]
fn a_write_without_a_message_is_not_wrapped() {
    assert_eq!(with_message(put("k", "v"), ""), put("k", "v"));
    assert_ne!(with_message(put("k", "v"), "why"), put("k", "v"));
}
