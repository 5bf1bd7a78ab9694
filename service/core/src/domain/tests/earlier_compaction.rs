//! The compaction of config versions in log entries below level 4.

use super::history::{at, delete, rollback, rows};
use super::{CheckedStore, config_key, default_ns, put, rev};
use crate::LogTime;
use crate::domain::{Command, Compact, ConfigVersionView, Level, Rejection, Settings, Success, Table};

/// Retains two versions of a key regardless of age, and all versions for a second.
fn small() -> Settings {
    Settings { history_versions: 2, history_ms: 1_000, ..Settings::default() }
}

/// Runs one compaction batch of at most `rows` rows. Returns the deleted rows, the compacted
/// revision, and whether more is left.
fn compact(store: &mut CheckedStore, rows: u64) -> (u64, u64, bool) {
    let settings = &store.machine.meta().settings;
    let superseded_before = LogTime::from_ms(store.now_ms.saturating_sub(settings.history_ms));
    let compact = Compact { superseded_before, history_bytes: settings.history_bytes_max, rows };
    let outcome = store.outcome(Command::Compact(compact));
    let Ok(Success::Compacted { rows, compacted_revision, more }) = outcome else { panic!("{outcome:?}") };
    (rows, compacted_revision.as_u64(), more)
}

/// The revisions of a key's kept versions, the newest first.
fn kept(store: &CheckedStore, key: &str) -> Vec<u64> {
    let history = store.view().config_history(&default_ns(), &config_key(key), None, 100).unwrap();
    let revision = |version: &ConfigVersionView| match version {
        ConfigVersionView::Put { item, .. } => item.mod_revision.as_u64(),
        ConfigVersionView::Deleted { revision, .. } => revision.as_u64(),
    };
    history.versions.iter().map(revision).collect()
}

#[test]
fn a_version_is_compacted_once_it_is_old_and_has_enough_newer_ones() {
    let mut store = CheckedStore::at_level(Level::FIRST, small());
    for value in ["one", "two", "three", "four"] {
        store.outcome(put("k", value)).unwrap();
    }
    assert_eq!(compact(&mut store, 100), (0, 0, false), "everything is young");
    store.at(1_000);
    assert_eq!(compact(&mut store, 100), (0, 0, false), "the boundary itself is young");
    store.at(1_001);
    // Versions 2 and 3 were superseded by 3 and 4; the two newest stay whatever their age.
    assert_eq!(compact(&mut store, 100).1, 4);
    assert_eq!(kept(&store, "k"), [5, 4]);
    assert_eq!(at(&store, "k", 4), Ok(Some("three".to_owned())));
    assert_eq!(at(&store, "k", 3), Err(rev(4)));
    assert_eq!(compact(&mut store, 100), (0, 4, false), "nothing is due twice");
}

#[test]
fn a_kept_version_is_readable_below_the_compacted_revision_and_can_be_rolled_back_to() {
    let mut store = CheckedStore::at_level(Level::FIRST, small());
    store.outcome(put("calm", "old")).unwrap();
    store.outcome(put("calm", "new")).unwrap();
    for value in ["one", "two", "three", "four"] {
        store.outcome(put("busy", value)).unwrap();
    }
    store.at(2_000);
    assert_eq!(compact(&mut store, 100).1, 6);
    assert_eq!(at(&store, "calm", 2), Ok(Some("old".to_owned())));
    assert_eq!(at(&store, "calm", 1), Err(rev(6)), "nothing tells that it did not exist then");
    let back = store.outcome(rollback("calm", 2)).unwrap();
    assert_eq!(back, Success::ConfigPut { create_revision: rev(2), mod_revision: rev(8), version: 3 });
    assert_eq!(at(&store, "calm", 8), Ok(Some("old".to_owned())));
    assert_eq!(store.refusal(rollback("busy", 4)), Rejection::RevisionCompacted { oldest: rev(6) });
    assert_eq!(store.refusal(rollback("none", 7)), Rejection::KeyNotFound);
    assert_eq!(store.refusal(rollback("calm", 9)), Rejection::FutureRevision { revision: rev(8) });
}

#[test]
fn a_deleted_key_is_compacted_entirely_once_its_delete_is_old() {
    let mut store = CheckedStore::at_level(Level::FIRST, small());
    store.outcome(put("k", "one")).unwrap();
    store.outcome(put("k", "two")).unwrap();
    store.at(500).outcome(delete("k")).unwrap();
    store.outcome(put("k", "again")).unwrap();
    store.at(1_500);
    assert_eq!(compact(&mut store, 100), (0, 0, false));
    store.at(1_501);
    assert_eq!(compact(&mut store, 100).1, 4);
    assert_eq!(kept(&store, "k"), [5]);
    assert_eq!(at(&store, "k", 4), Ok(None));
    assert_eq!(at(&store, "k", 3), Err(rev(4)));
    assert_eq!((rows(&store, Table::Superseded), rows(&store, Table::Prunable)), (0, 0));
}

#[test]
fn versions_above_the_size_limit_are_compacted_regardless_of_age() {
    // A key of one byte and values of nine: each superseded version has ten bytes.
    let mut store =
        CheckedStore::at_level(Level::FIRST, Settings { history_bytes_max: 20, ..Settings::default() });
    for value in ["aaaaaaaaa", "bbbbbbbbb", "ccccccccc", "ddddddddd"] {
        store.outcome(put("k", value)).unwrap();
    }
    assert_eq!(compact(&mut store, 100).1, 3);
    assert_eq!(kept(&store, "k"), [5, 4, 3]);
    assert_eq!(store.view().meta().unwrap().counters.history_bytes, 20);
}

#[test]
fn each_compaction_batch_leaves_a_valid_store() {
    let mut store = CheckedStore::at_level(Level::FIRST, Settings { history_versions: 1, ..small() });
    for value in 0..6 {
        store.outcome(put("a", &value.to_string())).unwrap();
        store.outcome(put("b", &value.to_string())).unwrap();
    }
    store.outcome(delete("b")).unwrap();
    store.at(5_000);
    let mut slices = 0;
    let mut dropped = 0;
    loop {
        let (rows, _, more) = compact(&mut store, 3);
        slices += 1;
        dropped += rows;
        if !more {
            break;
        }
        assert!(rows >= 3, "a slice uses its limit");
    }
    assert!(slices > 4, "{slices} slices");
    assert_eq!((kept(&store, "a"), kept(&store, "b")), (vec![12], vec![]));
    assert_eq!(rows(&store, Table::ConfigVersion), 1);
    assert_eq!(rows(&store, Table::ConfigChange), 0, "nothing up to the delete can be watched");
    // Ten versions of both keys, the last version of the deleted one with its delete, and thirteen changes.
    assert_eq!(dropped, 10 + 2 + 13);
    assert_eq!(compact(&mut store, 100), (0, 14, false));
}
