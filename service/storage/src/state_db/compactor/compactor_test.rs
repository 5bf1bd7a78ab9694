//! Tests of the compactor and its survey, on real databases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_rocksdb::{Output, compact_files, table_files};
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rocksdb::{DB, Options, properties};
use tempfile::TempDir;

use super::survey::MERGED_FILES;
use super::{Compaction, CompactionError, ROOMY_STEP_FILES, StateDb, Survey};
use crate::LAST_LEVEL;
use crate::maintenance::{Compactions, number};

const FILE_BYTES: u64 = 32 << 10;

fn new_state(dir: &TempDir) -> StateDb {
    StateDb::create(&dir.path().join("state")).unwrap();
    StateDb::open(&dir.path().join("state")).unwrap()
}

fn key(number: u32) -> Vec<u8> {
    [&[5][..], &number.to_be_bytes()].concat()
}

/// Returns bytes that do not compress.
fn value(number: u32, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    StdRng::seed_from_u64(number.into()).fill_bytes(&mut value);
    value
}

fn delete(state: &StateDb, numbers: impl IntoIterator<Item = u32>) {
    state.write(numbers.into_iter().map(|number| (key(number), None::<&str>))).unwrap();
}

fn flush_to(state: &StateDb, level: i32) {
    state.flush().unwrap();
    let flushed = table_files(&state.db).remove(0).name;
    compact_files(&state.db, &[&flushed], Output::at(level, u64::MAX)).unwrap();
}

fn names(state: &StateDb) -> BTreeSet<String> {
    table_files(&state.db).into_iter().map(|file| file.name).collect()
}

fn is_in_files(state: &StateDb, value: &[u8]) -> bool {
    let paths = std::fs::read_dir(state.path()).unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter_map(|path| std::fs::read(path).ok())
        .any(|file| file.windows(32).any(|it| *it == value[..32]))
}

/// Compacts the backlog, and returns the size of the largest output of a step.
fn largest_step(state: &StateDb) -> u64 {
    let mut known = names(state);
    let mut largest = 0;
    let measure = || {
        let new = table_files(&state.db).into_iter().filter(|file| known.insert(file.name.clone()));
        largest = largest.max(new.map(|file| file.bytes).sum());
    };
    state.compact_into(FILE_BYTES, &Compaction::backlog(), measure).unwrap();
    largest
}

#[test]
fn steps_stay_small_keep_every_row_and_free_the_deleted_ones() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    let mut random = StdRng::seed_from_u64(1);
    let mut model = BTreeMap::new();
    for (puts, flushes) in [(1.0, 12), (0.5, 1), (0.0, 12)] {
        for _ in 0..flushes {
            for _ in 0..400 {
                let key = vec![random.random_range(1..3), random.random(), random.random_range(0..6)];
                let value = random.random_bool(puts).then(|| value(random.random(), 1_000));
                state.write([(&key, value.as_ref())]).unwrap();
                model.remove(&key);
                model.extend(value.map(|value| (key, value)));
            }
            state.flush().unwrap();
        }
        if flushes == 1 {
            // RocksDB's own compactions leave files that overlap many below them.
            flush_to(&state, 5);
        }
        assert!(largest_step(&state) <= (ROOMY_STEP_FILES + 2) * FILE_BYTES);
        assert_eq!(state.uncompacted_files(), 0);
        assert_eq!(state.range(&[], &[9], usize::MAX).unwrap(), Vec::from_iter(model.clone()));
        assert!(state.maintenance().space_demand().files < 1_100 * model.len() as u64);
    }
}

#[test]
fn a_range_leaves_the_other_files_of_the_last_level_alone() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    for numbers in [0..100, 100..200] {
        state.write(numbers.map(|number| (key(number), Some(value(number, 1_000))))).unwrap();
        flush_to(&state, LAST_LEVEL);
    }
    delete(&state, [7, 107]);
    state.compact_into(FILE_BYTES, &Compaction::range(key(100)..=key(150)), || ()).unwrap();
    assert_eq!([7, 107].map(|number| is_in_files(&state, &value(number, 1_000))), [true, false]);
    assert_eq!(state.range(&[], &[9], usize::MAX).unwrap().len(), 198);
}

#[test]
fn everything_ends_beside_writes_and_other_compactions_and_leaves_no_deleted_value() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    state.maintenance().set_compactions(Compactions::Usual);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            let mut random = StdRng::seed_from_u64(1);
            while !is_done.load(Ordering::Relaxed) {
                let rows = (0..20).map(|_| (key(2 * random.random_range(0..500) + 1), Some([1; 100])));
                state.write(rows).and_then(|()| state.flush()).unwrap();
            }
        });
        let rounds = threads.spawn(|| {
            for round in 0..10 {
                let secret = value(round, 100);
                state.write([(key(100 * round), Some(&secret))]).unwrap();
                // The view keeps the value in the same file as its delete.
                state.read(|_| {
                    delete(&state, [100 * round]);
                    state.flush().unwrap();
                });
                state.compact_into(FILE_BYTES, &Compaction::everything(), || ()).unwrap();
                let live = names(&state).into_iter().map(|name| state.path().join(&name[1..]));
                let mut contents = live.filter_map(|path| std::fs::read(path).ok());
                assert!(!contents.any(|file| file.windows(100).any(|it| it == secret)), "round {round}");
            }
        });
        let result = rounds.join();
        is_done.store(true, Ordering::Relaxed);
        result.unwrap();
    });
}

#[test]
fn a_failed_step_fails_the_compaction_although_every_old_file_could_be_rewritten() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    state.write((0..1_000).map(|number| (key(number), Some(value(number, 1_000))))).unwrap();
    flush_to(&state, LAST_LEVEL);
    delete(&state, [7]);
    flush_to(&state, 5);

    let volume = Arc::new(crate::volume::Volume::new(dir.path()));
    volume.manage();
    volume.fail_next_compaction();
    let error = state.compact(&Compaction::everything(), || ()).unwrap_err();
    assert!(matches!(&error, CompactionError::Step(why) if why.contains("No space left")), "{error}");
    assert!(is_in_files(&state, &value(7, 1_000)));

    state.compact(&Compaction::everything(), || ()).unwrap();
    assert!(!is_in_files(&state, &value(7, 1_000)));
}

/// Runs the survey until it rests, and returns the number of its compactions.
fn reclaim(state: &StateDb, survey: &mut Survey) -> usize {
    let found = (0..10).filter_map(|_| state.dead_files(survey).unwrap());
    found.map(|compaction| state.compact(&compaction, || ()).unwrap()).count()
}

#[test]
fn files_are_reclaimed_once_half_of_their_bytes_are_dead_however_few_rows_that_is() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    let bytes = |number: u32| if number.is_multiple_of(1_000) { 1 << 20 } else { 10 };
    state.ingest((0..20_000).map(|number| (key(number), Some(value(number, bytes(number)))))).unwrap();

    let mut survey = Survey::default();
    let mut delete_large = |numbers: Range<u32>| {
        delete(&state, numbers.map(|number| 1_000 * number));
        (reclaim(&state, &mut survey), state.maintenance().space_demand().files >> 20)
    };
    assert_eq!(delete_large(0..8), (0, 20));
    assert_eq!(delete_large(8..14), (1, 6));
    assert_eq!(delete_large(14..20), (1, 0));
    assert_eq!(state.range(&[], &[9], usize::MAX).unwrap().len(), 19_980);
}

#[test]
fn the_survey_waits_for_a_view_that_sees_the_deleted_rows() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    state.ingest((0..10).map(|number| (key(number), Some(value(number, 100_000))))).unwrap();
    let mut survey = Survey::default();
    state.read(|_| {
        delete(&state, 0..10);
        assert_eq!(reclaim(&state, &mut survey), 0);
    });
    assert_eq!(reclaim(&state, &mut survey), 1);
    assert_eq!(state.maintenance().space_demand().files, 0);
}

#[test]
fn a_table_that_grows_slowly_keeps_few_files() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    for number in 0..20 {
        state.write([(key(number), Some("value"))]).unwrap();
        flush_to(&state, LAST_LEVEL);
    }
    state.compact(&state.small_files().unwrap(), || ()).unwrap();
    assert!(state.small_files().is_none());
    assert!(names(&state).len() < MERGED_FILES);
    assert_eq!(state.range(&[], &[9], usize::MAX).unwrap().len(), 20);
}

#[test]
fn no_file_has_both_the_deletes_at_the_start_of_a_table_and_its_new_rows() {
    let dir = TempDir::new().unwrap();
    let state = new_state(&dir);
    for (deleted, added, level) in [(0..0, 0..100, LAST_LEVEL), (0..10, 100..110, 1)] {
        state.write([([1], Some("meta")), ([9], Some("applied"))]).unwrap();
        delete(&state, deleted);
        state.write(added.map(|number| (key(number), Some("value")))).unwrap();
        flush_to(&state, level);
    }
    let files = table_files(&state.db).into_iter().filter(|file| file.level == 1);
    let firsts: Vec<_> = files.map(|file| file.first_key).collect();
    assert_eq!(firsts, [vec![1], key(0), key(100), vec![9]]);
}

#[test]
fn long_keys_take_no_memory_outside_the_cache_also_in_files_of_an_earlier_release() {
    let dir = TempDir::new().unwrap();
    let earlier = "create_if_missing=true;compression=kLZ4Compression;block_based_table_factory={block_size_deviation=99;\
                   index_type=kBinarySearchWithFirstKey;index_shortening=kNoShortening;index_block_restart_interval=16}";
    let db = DB::open(&Options::default().get_options_from_string(earlier).unwrap(), dir.path()).unwrap();
    let mut random = StdRng::seed_from_u64(1);
    let mut keys = vec![vec![1; 4_000]; 2_000];
    for (file, keys) in keys.chunks_mut(1_000).enumerate() {
        for key in keys {
            random.fill_bytes(&mut key[1..]);
            db.put(key, "value").unwrap();
        }
        db.flush().unwrap();
        if file == 0 {
            db.compact_range::<&[u8], &[u8]>(None, None);
        }
    }
    assert!(number(&db, properties::ESTIMATE_TABLE_READERS_MEM) > 8 << 20);
    drop(db);
    let state = StateDb::open(dir.path()).unwrap();
    assert!(keys.iter().all(|key| state.get(key).unwrap().is_some()));
    assert!(number(&state.db, properties::ESTIMATE_TABLE_READERS_MEM) < 64 << 10);
    let indexes: u64 = holdfast_rocksdb::table_sizes(&state.db).iter().map(|table| table.index_bytes).sum();
    assert!((1..300_000).contains(&indexes), "{indexes}");
}
