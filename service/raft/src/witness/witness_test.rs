//! What is known of a state lasts as long as the state and no longer, and a count finds what no write meets.

use std::collections::BTreeMap;

use holdfast_core::agreement::Testimony;
use holdfast_core::domain::{Machine, StateHash, Table};
use holdfast_core::testing::{history, members};
use holdfast_storage::state_db::{StateDb, StateHandle};
use tempfile::TempDir;

use super::{
    Account, HASH_KEY, KeptHash, LATEST_MAX, MARK_ENTRIES, REGULAR_MAX, Said, Witness, is_mark, is_sound,
};
use crate::codec;
use crate::recent::Recent;
use crate::tables::{LiveReader, RAFT_ROWS, rows};

fn open(dir: &TempDir, name: &str) -> StateDb {
    let path = dir.path().join(name);
    if !path.exists() {
        StateDb::create(&path).unwrap();
    }
    StateDb::open(&path).unwrap()
}

/// The state that a random history leaves, and the hash that was kept along.
fn lived(dir: &TempDir, seed: u64) -> (StateDb, KeptHash) {
    let (state, recent) = (open(dir, "state"), Recent::default());
    let mut machine = Machine::load(&LiveReader::new(&state, &recent)).unwrap();
    let mut kept = KeptHash::default();
    for (at, (leader, proposal)) in history(seed, 200).iter().enumerate() {
        let reader = LiveReader::new(&state, &recent);
        let mut batch = machine.batch(&reader);
        let _ = batch.apply(*leader, proposal).unwrap();
        if let Some(members) = members(seed, at) {
            batch.note_membership(&members).unwrap();
        }
        let own = batch.hash();
        let changes = batch.finish();
        kept.follow(&reader, own, &changes).unwrap();
        let written: Vec<_> = rows(changes).collect();
        state.write(written.clone()).unwrap();
        state.write([(HASH_KEY, Some(codec::encode(&HASH_KEY, &kept)))]).unwrap();
        recent.note(written);
    }
    (state, kept)
}

fn bytes(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

#[test]
fn golden_bytes_of_what_is_kept_and_of_what_is_said() {
    let hash = StateHash { rows: 2, written: 3 };
    let kept = KeptHash { begun: 1, hash };
    let record = codec::encode(&HASH_KEY, &kept);
    assert_eq!((record[0], &record[5..]), (1, bytes(&[1, 2, 3]).as_slice()));
    assert_eq!(codec::decode::<KeptHash>(&HASH_KEY, &record).unwrap(), kept);

    let said =
        Said { begun: 1, testimony: Testimony { is_damaged: true, hashes: BTreeMap::from([(7, hash)]) } };
    let record = codec::encode(&[], &said);
    let payload = [bytes(&[1]), vec![1], bytes(&[7, 2, 3])].concat();
    assert_eq!((record[0], &record[5..]), (1, payload.as_slice()));
    assert_eq!(codec::decode::<Said>(&[], &record).unwrap(), said);

    let hashes = (0..100).map(|index| (index, hash)).collect();
    let endless = Said { begun: 1, testimony: Testimony { is_damaged: false, hashes } };
    assert!(codec::decode::<Said>(&[], &codec::encode(&[], &endless)).is_err());
}

#[test]
fn hashes_are_remembered_where_all_members_have_one_and_where_this_one_is() {
    let mut account = Account::default();
    let last = MARK_ENTRIES * 40;
    for index in 1..=last {
        account.note(index, StateHash { rows: index, written: 0 });
    }
    assert_eq!((account.regular.len(), account.latest.len()), (REGULAR_MAX, LATEST_MAX));
    assert!(account.regular.iter().all(|(index, _)| is_mark(*index)));
    for line in [&account.regular, &account.latest] {
        assert_eq!(line.back(), Some(&(last, StateHash { rows: last, written: 0 })));
    }
}

#[test]
fn a_count_finds_every_row_that_is_lost_or_changed() {
    let dir = TempDir::new().unwrap();
    let (state, _) = lived(&dir, 1);
    let sound = || state.read(|view| is_sound(view, || true)).unwrap();
    assert_eq!(sound(), Some(true));
    assert_eq!(state.read(|view| is_sound(view, || false)).unwrap(), None, "it was broken off");

    let rows = state.range(&[], &[RAFT_ROWS], usize::MAX).unwrap();
    assert!(50 < rows.len());
    // Whether a prunable row is there does not count.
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
fn a_hash_that_is_not_there_is_counted() {
    let dir = TempDir::new().unwrap();
    let (state, kept) = lived(&dir, 2);
    assert_eq!(KeptHash::load(&state, Some(200)).unwrap(), kept);
    state.write([(HASH_KEY, None::<Vec<u8>>)]).unwrap();
    let counted = KeptHash::load(&state, Some(200)).unwrap();
    assert_eq!((counted.begun, counted.hash.rows), (200, kept.hash.rows));
    assert_eq!(KeptHash::load(&open(&dir, "empty"), None).unwrap(), KeptHash::default());
}

#[test]
fn a_verdict_stays_with_its_state_and_falls_on_no_other() {
    let dir = TempDir::new().unwrap();
    let begin = |handle: &StateHandle| {
        let witness = Witness::new(handle.clone());
        witness.begin(&handle.current(), Some(1), KeptHash::default()).unwrap();
        witness
    };
    let handle = StateHandle::new(open(&dir, "wrong"));
    let witness = begin(&handle);
    let (generation, _) = witness.says();
    assert!(!witness.is_withdrawn());
    assert!(witness.withdraw(generation).unwrap() && witness.is_withdrawn());
    assert!(!witness.withdraw(generation).unwrap(), "that is no news");
    drop((witness, handle));

    let handle = StateHandle::new(open(&dir, "wrong"));
    let witness = begin(&handle);
    assert!(witness.is_withdrawn(), "a restart does not make it right");

    // Somebody still judges the state that was, while another one takes its place.
    let (generation, _) = witness.says();
    witness.forget();
    handle.replace(open(&dir, "right"));
    assert!(witness.is_withdrawn(), "nothing is served from a state that has not begun");
    witness.begin(&handle.current(), Some(1), KeptHash::default()).unwrap();
    assert!(!witness.is_withdrawn());
    assert!(!witness.doubt(generation) && !witness.withdraw(generation).unwrap());
    assert!(!witness.is_withdrawn() && !witness.says().1.testimony.is_damaged);
}
