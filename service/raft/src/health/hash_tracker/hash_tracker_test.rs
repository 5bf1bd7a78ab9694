//! Tests of the hash encodings, the hash history, full scans and the inconsistency marker.

use std::collections::BTreeMap;

use holdfast_core::agreement::Testimony;
use holdfast_core::domain::{Machine, StateHash, Table};
use holdfast_core::testing::{history, members};
use holdfast_storage::state_db::{StateDb, StateHandle};
use tempfile::TempDir;

use super::{
    COMPARISON_INTERVAL, HASH_KEY, HashHistory, HashReport, HashTracker, LATEST_HASHES_MAX,
    PERIODIC_HASHES_MAX, StoredHash, is_comparison_index, verify_rows,
};
use crate::codec;
use crate::tables::{LiveReader, RAFT_ROWS, rows};

fn open(dir: &TempDir, name: &str) -> StateDb {
    let path = dir.path().join(name);
    if !path.exists() {
        StateDb::create(&path).unwrap();
    }
    StateDb::open(&path).unwrap()
}

/// Applies a random history, and returns the state and its incremental hash.
fn state_after_history(dir: &TempDir, seed: u64) -> (StateDb, StoredHash) {
    let state = open(dir, "state");
    let mut machine = Machine::load(&LiveReader::new(&state)).unwrap();
    let mut stored = StoredHash::default();
    for (at, (leader, proposal)) in history(seed, 200).iter().enumerate() {
        let reader = LiveReader::new(&state);
        let mut batch = machine.batch(&reader);
        let _ = batch.apply(*leader, proposal).unwrap();
        if let Some(members) = members(seed, at) {
            batch.note_membership(&members).unwrap();
        }
        let own = batch.hash();
        let changes = batch.finish();
        stored.follow(&reader, own, &changes).unwrap();
        state.write(rows(changes)).unwrap();
        state.write([(HASH_KEY, Some(codec::encode(&HASH_KEY, &stored)))]).unwrap();
    }
    (state, stored)
}

fn bytes(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

#[test]
fn golden_bytes_of_the_stored_hash_and_the_report() {
    let hash = StateHash { rows: 2, written: 3 };
    let stored = StoredHash { base_index: 1, hash };
    let record = codec::encode(&HASH_KEY, &stored);
    assert_eq!((record[0], &record[5..]), (1, bytes(&[1, 2, 3]).as_slice()));
    assert_eq!(codec::decode::<StoredHash>(&HASH_KEY, &record).unwrap(), stored);

    let report = HashReport {
        base_index: 1,
        testimony: Testimony { is_damaged: true, hashes: BTreeMap::from([(7, hash)]) },
    };
    let record = codec::encode(&[], &report);
    let payload = [bytes(&[1]), vec![1], bytes(&[7, 2, 3])].concat();
    assert_eq!((record[0], &record[5..]), (1, payload.as_slice()));
    assert_eq!(codec::decode::<HashReport>(&[], &record).unwrap(), report);

    let hashes = (0..100).map(|index| (index, hash)).collect();
    let endless = HashReport { base_index: 1, testimony: Testimony { is_damaged: false, hashes } };
    assert!(codec::decode::<HashReport>(&[], &codec::encode(&[], &endless)).is_err());
}

#[test]
fn the_history_keeps_periodic_and_latest_hashes() {
    let mut hashes = HashHistory::default();
    let last = COMPARISON_INTERVAL * 40;
    for index in 1..=last {
        hashes.record(index, StateHash { rows: index, written: 0 });
    }
    assert_eq!((hashes.periodic.len(), hashes.latest.len()), (PERIODIC_HASHES_MAX, LATEST_HASHES_MAX));
    assert!(hashes.periodic.iter().all(|(index, _)| is_comparison_index(*index)));
    for queue in [&hashes.periodic, &hashes.latest] {
        assert_eq!(queue.back(), Some(&(last, StateHash { rows: last, written: 0 })));
    }
}

#[test]
fn a_scan_detects_every_lost_or_changed_row() {
    let dir = TempDir::new().unwrap();
    let (state, _) = state_after_history(&dir, 4);
    let sound = || state.read(|view| verify_rows(view, || true)).unwrap();
    assert_eq!(sound(), Some(true));
    assert_eq!(state.read(|view| verify_rows(view, || false)).unwrap(), None, "the scan was stopped");

    let rows = state.range(&[], &[RAFT_ROWS], usize::MAX).unwrap();
    assert!(rows.len() > 50);
    // The hash does not cover prunable rows.
    let counted = rows.iter().filter(|(key, _)| key[0] != Table::Prunable.number());
    for (key, value) in counted.step_by(7) {
        let mut flipped = value.clone();
        *flipped.last_mut().unwrap() ^= 1;
        for wrong in [None, Some(&flipped)] {
            state.write([(key, wrong)]).unwrap();
            assert_eq!(sound(), Some(false), "{key:?} as {wrong:?}");
        }
        state.write([(key, Some(value))]).unwrap();
    }
    assert_eq!(sound(), Some(true));
}

#[test]
fn a_missing_hash_is_recomputed() {
    let dir = TempDir::new().unwrap();
    let (state, stored) = state_after_history(&dir, 2);
    assert_eq!(StoredHash::load(&state, Some(200)).unwrap(), stored);
    state.write([(HASH_KEY, None::<Vec<u8>>)]).unwrap();
    let counted = StoredHash::load(&state, Some(200)).unwrap();
    assert_eq!((counted.base_index, counted.hash.rows), (200, stored.hash.rows));
    assert_eq!(StoredHash::load(&open(&dir, "empty"), None).unwrap(), StoredHash::default());
}

#[test]
fn the_inconsistency_marker_survives_a_restart_but_not_a_state_replacement() {
    let dir = TempDir::new().unwrap();
    let begin = |handle: &StateHandle| {
        let hash_tracker = HashTracker::new(handle.clone());
        hash_tracker.load(&handle.current(), Some(1), StoredHash::default()).unwrap();
        hash_tracker
    };
    let handle = StateHandle::new(open(&dir, "wrong"));
    let hash_tracker = begin(&handle);
    let (generation, _) = hash_tracker.report();
    assert!(!hash_tracker.is_withdrawn());
    assert!(hash_tracker.withdraw(generation).unwrap() && hash_tracker.is_withdrawn());
    assert!(!hash_tracker.withdraw(generation).unwrap(), "already withdrawn");
    drop((hash_tracker, handle));

    let handle = StateHandle::new(open(&dir, "wrong"));
    let hash_tracker = begin(&handle);
    assert!(hash_tracker.is_withdrawn(), "the marker survives a restart");

    // A check of the old state is still running while the state is replaced.
    let (generation, _) = hash_tracker.report();
    hash_tracker.reset();
    handle.replace(open(&dir, "right"));
    assert!(hash_tracker.is_withdrawn(), "still withdrawn until the new state is loaded");
    hash_tracker.load(&handle.current(), Some(1), StoredHash::default()).unwrap();
    assert!(!hash_tracker.is_withdrawn());
    assert!(!hash_tracker.mark_damaged(generation) && !hash_tracker.withdraw(generation).unwrap());
    assert!(!hash_tracker.is_withdrawn() && !hash_tracker.report().1.testimony.is_damaged);
}
