//! Erasing past values.

use super::retention::{delete, put_in};
use super::{CheckedStore, config_key, default_ns, ns, put, scope};
use crate::domain::{Command, Erase, EraseCursor, HistoryCommand, KeySpan, Rejection, Success, Txn, TxnOp};

/// Returns the erased versions, the keys that exist, and the steps.
fn erase(store: &mut CheckedStore, span: KeySpan) -> [u64; 3] {
    let mut erase = Erase { namespace: default_ns(), span, from: None };
    let mut total = [0; 3];
    loop {
        let outcome = store.outcome(Command::History(HistoryCommand::Erase(erase.clone())));
        let Ok(Success::Erased(step)) = outcome else { panic!("{outcome:?}") };
        erase.from = step.next;
        total = [total[0] + step.versions, total[1] + step.existing, total[2] + 1];
        if erase.from.is_none() {
            return total;
        }
    }
}

fn read(namespace: &str) -> Command {
    let success = vec![TxnOp::Get { key: config_key("a") }];
    Command::Txn(Txn {
        namespace: ns(namespace),
        guard: None,
        compare: Vec::new(),
        success,
        failure: Vec::new(),
    })
}

#[test]
fn no_row_has_an_erased_value_and_all_other_values_stay() {
    let mut store = CheckedStore::founded();
    store.apply_all([
        Command::CreateNamespace { name: ns("other") },
        put_in("other", "a", "old"),
        put("a/b", "old"),
        put("a", "secret"),
    ]);
    store.apply_keyed(scope(1), read("default")).outcome.unwrap();
    let foreign = store.apply_keyed(scope(2), read("other")).outcome;
    store.apply_all([
        put_in("other", "a", "new"),
        put("a/b", "new"),
        delete("a"),
        put("a", "secret"),
        put("a", "new"),
    ]);
    let current = store.apply_keyed(scope(3), read("default")).outcome;

    assert_eq!(erase(&mut store, KeySpan::single("a".into())), [2, 1, 1]);

    assert!(!store.tables.rows().any(|(_, _, value)| value.windows(6).any(|part| part == b"secret")));
    assert_eq!(
        [store.kept("default", "a"), store.kept("default", "a/b"), store.kept("other", "a")],
        [1, 2, 2]
    );
    assert_eq!(store.apply_keyed(scope(1), read("default")).outcome, Err(Rejection::ReplayAnswerNotKept));
    assert_eq!(store.apply_keyed(scope(2), read("other")).outcome, foreign);
    assert_eq!(store.apply_keyed(scope(3), read("default")).outcome, current);
}

#[test]
fn a_large_erasure_takes_bounded_steps_and_counts_once() {
    let mut store = CheckedStore::founded();
    store.apply_all((0..2_501).map(|_| put("a/0", "v")));
    store.apply_all((0..2_400).map(|number| put(&format!("a/k{}", number / 2), "v")).chain([
        delete("a/k7"),
        put("b", "1"),
        put("b", "2"),
    ]));
    assert_eq!(erase(&mut store, KeySpan::prefix("a/".into())), [3_701, 1_200, 3]);
    assert_eq!((store.machine.meta().counters.superseded, store.view().erasures()), (1, Ok(1)));
}

#[test]
fn an_erasure_that_has_caught_up_with_the_writers_of_a_key_does_not_return_to_it() {
    let mut store = CheckedStore::founded();
    store.apply_all((0..301).map(|_| put("a", "v")));
    let from = Some(EraseCursor::Key(config_key("a")));
    let erase = Erase { namespace: default_ns(), span: KeySpan::single("a".into()), from };

    let (part, trim) = store.view().next_to_erase(&erase, Some(200), 1_000).unwrap();

    assert_eq!((part.versions, part.existing, part.next), (300, 1, Some(EraseCursor::Record(Vec::new()))));
    store.outcome(Command::History(HistoryCommand::Trim(trim))).unwrap();
    assert_eq!(store.kept("default", "a"), 1);
}
